//! The beginning of every run of the charm.

use std::collections::BTreeSet;

use crate::data::{
    gateway_files::{self, GatewayState},
    terms,
};
use crate::{
    apply, observe, settings, tls,
    unit::{context::Context, note::Note},
};
use juju::{Environment, HookTools};
use workload::Layout;

/// Reads Juju's state and prepares the storage.
///
/// # Errors
///
/// When a hook tool fails.
pub async fn run(env: Environment, tools: HookTools) -> anyhow::Result<Context> {
    let state = Layout::new("", observe::run_dir(&env)).gateway_state();
    let gateway: Option<GatewayState> = gateway_files::read(&state).await;
    let (mut ctx, rest) = observe::read_juju(env, tools).await?;
    ctx.voters = gateway.map(|it| it.voters).unwrap_or_default();
    apply::prepare_storage(&mut ctx).await;
    ctx.option_notes
        .extend(tls::check_extra_hosts(&ctx).map(Note::rejected));
    observe::read_rest(&mut ctx, rest).await;
    ctx.is_elected = terms::is_elected(&ctx).await;
    // Not every action observes before it asks another unit.
    observe::trust_units(&ctx, &ctx.juju.peers, &BTreeSet::new()).await;
    settings::modules::check(&mut ctx).await;
    Ok(ctx)
}
