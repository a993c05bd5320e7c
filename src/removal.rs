//! What happens when a unit loses its storage, its pod or itself: `storage-detaching`, `stop`, `remove`.

use anyhow::Context as _;
use tracing::warn;

use crate::{
    apply, begin,
    daemons::{offline::graceful_shutdown, watcher::gateway},
    install, observe, reconcile,
    relations::peers,
    unit::context::Context,
    users,
};
use juju::{Environment, HookTools};
use planner::{Intent, peer_data::UnitState};
use workload::{
    Backend as _, Service, ServiceStatus, Stop, Workload,
    limits::{GRACEFUL_SHUTDOWN_LIMIT, POD_STOP_LIMIT, SERVER_STOP_LIMIT, SMALL_STOP_LIMIT},
};

/// Handles `storage-detaching`: the unit leaves the application, with a switchover first if it is the primary.
///
/// # Errors
///
/// When the unit cannot leave without losing data. Juju runs the hook again and keeps the storage until it succeeds.
pub async fn leave(ctx: &mut Context) -> anyhow::Result<()> {
    // Without Juju's answer, a removal looks like storage that is detached, and departing units like staying ones.
    anyhow::ensure!(
        ctx.juju.complete,
        "removal blocked: Juju does not say which other units are being removed; it runs this hook again"
    );
    // The watcher would wake a charm that has nothing left to do.
    apply::stop_charm_services(ctx).await?;
    users::internal::rely_on_own_files(ctx).await;
    let none_stays = ctx.juju.dying && ctx.juju.peers.values().all(|unit| unit.dying);
    if ctx.credentials.is_none() && (none_stays || ctx.juju.relation.is_none()) {
        stop_by_signal(ctx).await?;
    }
    // The other units need this one's elector until it has left, so the hook does the watcher's job for that.
    let own = ctx.workload.clone().zip(ctx.credentials.clone());
    let guard = async {
        match &own {
            Some((workload, credentials)) => gateway::guard(workload, credentials, |_| {}).await,
            None => std::future::pending().await,
        }
    };
    let left = tokio::select! {
        biased;
        left = Box::pin(reconcile::run(ctx, Intent::Leave)) => left.map(drop),
        never = Box::pin(guard) => match never {},
    };
    match &left {
        Ok(()) => {
            apply::gateway::stop(ctx).await?;
            if let Err(error) = apply::delete_passwords(ctx).await {
                // A broken disk must not block the removal.
                warn!(
                    error = format!("{error:#}"),
                    "Cannot delete the passwords from the storage"
                );
            }
        }
        Err(_) => {
            if let Err(error) = apply::ensure_watcher_if_active(ctx).await {
                warn!(error = format!("{error:#}"), "Cannot start the watcher");
            }
        }
    }
    left
}

/// Stops Sentinel and the server without logging in. On this signal, a server writes its files as configured.
async fn stop_by_signal(ctx: &Context) -> anyhow::Result<()> {
    let Some(workload) = &ctx.workload else {
        return Ok(());
    };
    for (service, stop) in [
        (Service::Sentinel, Stop::surely(SMALL_STOP_LIMIT)),
        (Service::Server, Stop::gently(SERVER_STOP_LIMIT)),
    ] {
        if workload
            .status(service)
            .await
            .is_ok_and(ServiceStatus::is_running)
        {
            let stopped = workload.stop(service, stop).await;
            stopped.with_context(|| format!("removal blocked: cannot stop {}", service.name()))?;
        }
    }
    Ok(())
}

/// Handles `stop`.
///
/// On machines it comes only when the unit is removed, after `storage-detaching`. In a pod it also comes when the unit
/// moves to another pod.
///
/// # Errors
///
/// When the watcher cannot be stopped, or Juju or Pebble does not answer.
pub async fn stop(ctx: &mut Context) -> anyhow::Result<()> {
    let ended = end_services(ctx).await;
    // Whatever the result: the charm does nothing more for which the pod would have to wait.
    let released = match &ctx.workload {
        Some(workload) => workload.let_pod_end().await,
        None => Ok(()),
    };
    ended.and(released.context("cannot let the pod end"))
}

async fn end_services(ctx: &mut Context) -> anyhow::Result<()> {
    let gone = matches!(ctx.juju.mine.state, UnitState::Left | UnitState::Detached);
    if gone || ctx.juju.dying {
        apply::stop_charm_services(ctx).await?;
        apply::gateway::stop(ctx).await?;
    } else if ctx.juju.mine.state == UnitState::Member
        && let Some(Workload::Pebble(pebble)) = &ctx.workload
    {
        // The watcher has usually begun the same, and must not be stopped in the middle of it.
        let _lock = pebble
            .lock_end(GRACEFUL_SHUTDOWN_LIMIT + POD_STOP_LIMIT)
            .await;
        apply::stop_charm_services(ctx).await?;
        Box::pin(graceful_shutdown::of_pod(ctx)).await;
        peers::flush(ctx).await?;
    }
    Ok(())
}

/// Handles `remove`: stops the watcher and removes what the charm installed on the machine.
///
/// # Errors
///
/// When something that the charm installed cannot be removed.
pub async fn remove(env: Environment, tools: HookTools) -> anyhow::Result<()> {
    let address = observe::unit_address(&env, &tools, None).await.ok();
    Box::pin(end(env.clone(), tools)).await?;
    let left = install::undo(&env, address.as_deref()).await;
    left.context("cannot remove everything that the charm installed on this machine")
}

/// Stops the watcher and names the processes that still run; after an orderly removal there are none.
async fn end(env: Environment, tools: HookTools) -> anyhow::Result<()> {
    let ctx = match begin::run(env, tools).await {
        Ok(ctx) => ctx,
        Err(error) => {
            // In some versions of Juju the relation is gone in this hook. Then there is nothing to clean up.
            warn!(
                error = format!("{error:#}"),
                "Cannot ask Juju while the unit is removed"
            );
            return Ok(());
        }
    };
    apply::stop_charm_services(&ctx).await?;
    apply::gateway::stop(&ctx).await?;
    if let Some(workload) = &ctx.workload {
        for service in [Service::Sentinel, Service::Server] {
            if workload
                .status(service)
                .await
                .is_ok_and(ServiceStatus::is_running)
            {
                warn!(
                    service = service.name(),
                    "Still runs while the unit is removed"
                );
            }
        }
    }
    Ok(())
}
