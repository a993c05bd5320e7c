//! Applies the steps of a plan. Each step is one call of an adapter, and the first failure stops the plan.

mod databags;
pub(crate) mod gateway;
mod membership;
mod processes;
mod replication;
mod sentinel;
mod server_start;
mod server_stop;
mod storage;

use anyhow::Context as _;
use tracing::info;

use crate::{data::history::Entry, unit::context::Context};
use planner::{Observation, Step, observation::Lease};

/// Applies one step. If that changes the primary, it returns the record of the change.
///
/// # Errors
///
/// When the step fails. Applying it again later is safe.
pub async fn step(
    ctx: &mut Context,
    seen: &Observation,
    step: &Step,
) -> anyhow::Result<Option<Entry>> {
    let begun = tokio::time::Instant::now();
    if matches!(seen.lease, Lease::Mine | Lease::Unknown) && seen.changes_the_set(step) {
        membership::verify_lease(ctx, seen)
            .await
            .with_context(|| format!("cannot {step}"))?;
    }
    // A step, for example saving a large data set, can take longer than the lease lasts.
    let renewal = membership::renew_lease(ctx, seen);
    let change = tokio::select! {
        biased;
        lost = renewal => Err(lost),
        done = run(ctx, seen, step) => done,
    }
    .with_context(|| format!("cannot {step}"))?;
    let elapsed_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
    let step = match step {
        // With its own file, Sentinel monitors the primary that the file names.
        Step::StartSentinel { fresh: false, .. } => "start Sentinel".to_owned(),
        _ => step.to_string(),
    };
    info!(unit = %seen.me, %step, elapsed_ms, "Step done");
    Ok(change)
}

async fn run(ctx: &mut Context, seen: &Observation, step: &Step) -> anyhow::Result<Option<Entry>> {
    match step {
        Step::CreateUsers => databags::create_users(ctx).await,
        Step::NameDeployment => databags::name_deployment(ctx),
        Step::NameBootstrapUnit(bootstrap) => {
            ctx.juju.app_wanted.bootstrap = Some(bootstrap.clone());
            Ok(())
        }
        Step::NoteCopy(copy) => {
            ctx.juju.app_wanted.newest_copy = Some(copy.clone());
            Ok(())
        }
        Step::GrantLock(grant) => {
            ctx.juju.app_wanted.lock.clone_from(grant);
            Ok(())
        }
        Step::RequestLock(kind) => {
            databags::request_lock(ctx, *kind);
            Ok(())
        }
        Step::ReleaseLock => {
            ctx.juju.release_lock();
            Ok(())
        }
        Step::SetState(state) => databags::set_state(ctx, *state).await,
        Step::RecordPosition => databags::record_position(ctx, seen, false).await,
        Step::ClaimData { generation } => databags::claim_data(ctx, seen, *generation).await,
        Step::TakeLease => membership::take_lease(ctx, seen).await,
        Step::ReleaseLease => membership::release_lease(ctx, seen).await,
        Step::PreserveData => storage::preserve_data(ctx, seen).await,
        Step::StartServer {
            follow,
            min_replicas,
            load,
        } => server_start::start_server(ctx, follow.as_deref(), *min_replicas, *load).await,
        Step::StopServer => server_stop::stop_server(ctx, seen).await,
        Step::StartSentinel {
            monitor,
            quorum,
            fresh,
            epoch,
        } => sentinel::start_sentinel(ctx, monitor, *quorum, fresh.then_some(*epoch)).await,
        Step::StopSentinel => sentinel::stop_sentinel(ctx).await,
        Step::StartWatch => processes::start_watch(ctx).await,
        Step::Monitor { primary, quorum } => membership::monitor(ctx, primary, *quorum).await,
        Step::Announce => membership::announce(ctx, seen).await,
        Step::SetPromotable(promotable) => replication::set_promotable(ctx, *promotable).await,
        Step::SetQuorum { on, quorum } => membership::set_quorum(ctx, seen, on, *quorum).await,
        Step::SetMinReplicas { on, value } => {
            membership::set_min_replicas(ctx, seen, on, *value).await
        }
        Step::ApplySettings => replication::apply_settings(ctx).await,
        Step::Follow { primary } => replication::follow(ctx, primary).await,
        Step::Switchover { from, to, leaving } => {
            return replication::switch_over(ctx, seen, from, to, *leaving)
                .await
                .map(Some);
        }
        Step::Promote { to } => return replication::promote(ctx, seen, to).await.map(Some),
        Step::CompleteSwitchover { to } => replication::complete(ctx, seen, to).await,
        Step::Prune { remaining } => membership::prune(ctx, seen, remaining).await,
    }?;
    Ok(None)
}

pub(crate) use self::storage::prepare_storage;
pub use self::{
    databags::record_position,
    processes::{
        ensure_watcher_if_active, record_units, refresh_watch, renew_unit_files,
        start_charm_service, start_watch, stop_backup, stop_charm_services,
    },
    sentinel::{stop_sentinel, update_sentinel_settings},
    server_start::prepare_server,
    server_stop::end_server,
    storage::delete_passwords,
};

// Earlier releases had these here.
#[doc(hidden)]
pub use crate::former_paths::apply::*;
