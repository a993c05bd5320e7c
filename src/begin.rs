//! The beginning of every run of the charm.

use crate::{apply, observe, tls, unit::context::Context};
use juju::{Environment, HookTools};

/// Reads Juju's state and prepares the storage.
///
/// # Errors
///
/// When a hook tool fails.
pub async fn run(env: Environment, tools: HookTools) -> anyhow::Result<Context> {
    let (mut ctx, rest) = observe::read_juju(env, tools).await?;
    apply::prepare_storage(&mut ctx).await;
    ctx.rejected_options.extend(tls::check_extra_hosts(&ctx));
    observe::read_rest(&mut ctx, rest).await;
    Ok(ctx)
}
