//! The graceful shutdown of the server, when its machine or its pod shuts down.
//!
//! systemd runs it whenever it stops the server's service, while the server is still running. It only acts if the whole
//! machine shuts down. It then switches over, so that the other units do not have to detect a failure, and saves the
//! data, so that a partial resync is sufficient after the reboot. If the service stops for another reason, there is
//! nothing left to decide.

use std::{path::Path, time::Duration};

use anyhow::Context as _;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{info, warn};

use crate::{
    apply,
    daemons::offline,
    observe,
    unit::{context::Context, limits::POLL_MAX},
};
use planner::{
    Intent, Observation,
    shutdown::{self, Decision},
};
use workload::{
    PebbleWorkload, Workload,
    limits::{GRACEFUL_SHUTDOWN_LIMIT, POD_STOP_LIMIT},
    machine,
};

/// Switches over and saves the data, if the machine is shutting down or this is a pod.
///
/// # Errors
///
/// When the state of the last hook cannot be read, or the server does not save. systemd stops the server afterwards in
/// any case.
pub async fn run(file: &Path) -> anyhow::Result<()> {
    if PebbleWorkload::is_possible() {
        return end_pod(file).await;
    }
    if !machine::is_going_down().await? {
        return Ok(());
    }
    info!("The machine goes down");
    let known = offline::read(file).await?;
    let workload = known.workload();
    let mut ctx = known.context(workload)?;
    let deadline = Instant::now() + GRACEFUL_SHUTDOWN_LIMIT;
    let result = timeout_at(deadline, switch_over(&mut ctx, shutdown::of_machine)).await;
    if result.is_err() {
        warn!(
            limit_s = GRACEFUL_SHUTDOWN_LIMIT.as_secs(),
            "Cannot switch over in time"
        );
    }
    match offline::observe_all(&mut ctx).await {
        Ok(seen) => apply::end_server(&mut ctx, &seen).await,
        Err(why) => anyhow::bail!("cannot save the data: {why}"),
    }
}

/// Does what the hook `stop` would do, unless that has begun.
async fn end_pod(file: &Path) -> anyhow::Result<()> {
    let known = offline::read(file).await?;
    let workload = known.workload();
    let Workload::Pebble(pebble) = &workload else {
        return Ok(());
    };
    let Some(_lock) = pebble.lock_end(Duration::ZERO).await else {
        return Ok(());
    };
    Box::pin(of_pod(&mut known.context(workload.clone())?)).await;
    Ok(pebble.let_pod_end().await?)
}

/// Switches over, because a rolling update is about to replace this unit's pod.
///
/// # Errors
///
/// When the state of the last hook cannot be used, or the time is up.
pub async fn hand_over(file: &Path) -> anyhow::Result<()> {
    let known = offline::read(file).await?;
    let workload = known.workload();
    let mut ctx = known.context(workload)?;
    timeout(
        GRACEFUL_SHUTDOWN_LIMIT,
        switch_over(&mut ctx, shutdown::of_machine),
    )
    .await
    .context("cannot switch over in time")
}

/// Switches over and saves the data, when Kubernetes ends this unit's pod.
///
/// Kubernetes stops all containers of a pod at the same time, but Pebble gives the charm some time before it stops the
/// server. During this time, the pod also waits for units that are away, in case nothing has held its eviction.
///
/// If the server has exited anyway, it has paused writes until its replicas had everything, and saved its data. One of
/// the replicas is then promoted immediately, without waiting for the failure to be detected. If the time is not
/// sufficient, the other units and the next pod do the rest.
pub async fn of_pod(ctx: &mut Context) {
    let deadline = Instant::now() + GRACEFUL_SHUTDOWN_LIMIT;
    let result = timeout_at(deadline, switch_over(ctx, shutdown::of_pod)).await;
    if result.is_err() {
        warn!(
            limit_s = GRACEFUL_SHUTDOWN_LIMIT.as_secs(),
            "Cannot switch over in time"
        );
    }
    let ended = async {
        let seen = observe::observe(ctx, Intent::Reconcile).await;
        apply::end_server(ctx, &seen).await
    };
    match timeout(POD_STOP_LIMIT, ended).await {
        Ok(Ok(())) => info!("The server has saved its data and exited"),
        Ok(Err(error)) => warn!(error = format!("{error:#}"), "Cannot save the data"),
        Err(_) => warn!(
            limit_s = POD_STOP_LIMIT.as_secs(),
            "The server has not exited in time"
        ),
    }
}

/// Switches over, if this unit is the primary and another unit can take over.
async fn switch_over(ctx: &mut Context, decide: impl Fn(&Observation) -> Decision) {
    let mut logged = None;
    loop {
        let why = match offline::observe_all(ctx).await {
            Ok(seen) => match decide(&seen) {
                Decision::Nothing(why) => {
                    info!(reason = why, "No switchover needed");
                    return;
                }
                Decision::Wait(why) => why,
                Decision::Apply(step) => match apply::step(ctx, &seen, &step).await {
                    // Observe again to confirm that there is nothing left to do.
                    Ok(_) => continue,
                    Err(error) => format!("{error:#}"),
                },
            },
            Err(why) => why,
        };
        if logged.as_ref() != Some(&why) {
            warn!(reason = why, "Waiting before the shutdown");
            logged = Some(why);
        }
        sleep(POLL_MAX).await;
    }
}
