//! Restarts a gateway that hangs or has ended. With durable writes, its unit cannot vote without it.

use std::convert::Infallible;

use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::warn;

use crate::{
    apply::start_charm_service,
    data::{
        gateway_files::{GatewayFile, GatewayState, read},
        terms,
    },
    unit::{
        connections::server_client,
        limits::{GATEWAY_REPLY_LIMIT, GATEWAY_STATE_LASTS, WATCH_PERIOD},
    },
};
use planner::durable::Elector;
use valkey::Credentials;
use workload::{Backend as _, Service, Signal, Workload};

/// Watches the gateway for as long as this future is polled, and calls `wake` when a status may have to change.
pub(crate) async fn guard(
    workload: &Workload,
    credentials: &Credentials,
    wake: impl Fn(&'static str),
) -> Infallible {
    let mut clock = interval(WATCH_PERIOD);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut before, mut unchanged) = (None, 0_u32);
    loop {
        clock.tick().await;
        let state = read::<GatewayState>(&workload.layout().gateway_state()).await;
        let (at, shown) = (state.as_ref().map(|it| it.at), state.map(shown_part));
        // Looks are counted instead of seconds, so that a pause of the whole machine counts for nothing.
        let (was_at, was_shown) = before.replace((at, shown.clone())).unzip();
        unchanged = if was_at == Some(at) {
            unchanged.saturating_add(1)
        } else {
            0
        };
        if was_shown.is_some_and(|it| it != shown) {
            wake("the state of the electors has changed");
        }
        // A gateway of revision 1 does not renew its state.
        if unchanged < 2 || at == Some(None) {
            continue;
        }
        let Some(file) = read::<GatewayFile>(&workload.layout().gateway_file()).await else {
            unchanged = 0;
            continue;
        };
        let is_overdue = WATCH_PERIOD.saturating_mul(unchanged) >= GATEWAY_STATE_LASTS;
        match revive(workload, credentials, &file, is_overdue).await {
            Ok(false) => continue,
            Ok(true) => wake("the gateway was restarted"),
            Err(error) => warn!(error = format!("{error:#}"), "Cannot restart the gateway"),
        }
        unchanged = 0;
    }
}

/// Returns the part of a gateway's state that a status may show.
fn shown_part(state: GatewayState) -> (Option<usize>, Option<String>) {
    (state.available_voters, state.unreadable_record)
}

/// Starts a gateway that has ended, and kills one whose state `is_overdue` and that shows no other sign of life. Returns
/// whether it has done either.
async fn revive(
    workload: &Workload,
    credentials: &Credentials,
    file: &GatewayFile,
    is_overdue: bool,
) -> anyhow::Result<bool> {
    if workload.status(Service::Gateway).await?.is_running() {
        if !is_overdue || is_alive(workload, credentials, file).await {
            return Ok(false);
        }
        warn!("The gateway hangs; restarting it");
        workload.signal(Service::Gateway, Signal::Kill).await?;
        let _ = timeout(GATEWAY_REPLY_LIMIT, workload.exited(Service::Gateway)).await;
    } else if !matches!(workload, Workload::Process(_) | Workload::Pebble(_)) {
        return Ok(false);
    }
    // systemd starts it again by itself. A hook that stops it for good deletes its file right afterwards.
    let is_ours = match workload {
        Workload::Pebble(pebble) => !pebble.is_ending(),
        other => matches!(other, Workload::Process(_)),
    };
    if is_ours
        && workload
            .read(&workload.layout().gateway_file())
            .await?
            .is_some()
    {
        start_charm_service(workload, Service::Gateway).await?;
    }
    Ok(true)
}

/// Returns whether the gateway works: it has renewed its state or its statement, or a request through it is answered.
/// On a full disk, it cannot write its state.
pub(super) async fn is_alive(
    workload: &Workload,
    credentials: &Credentials,
    file: &GatewayFile,
) -> bool {
    let is_fresh = async || {
        let state = read::<GatewayState>(&workload.layout().gateway_state()).await;
        state.is_some_and(|it| it.is_fresh())
    };
    let network = credentials.network();
    let replies = async {
        let reply = network.await_reply(&file.address, file.open_port()?);
        timeout(GATEWAY_REPLY_LIMIT, reply).await.ok()?.ok()
    };
    let has_pulse = timeout(GATEWAY_REPLY_LIMIT, async {
        let server = server_client(&file.address, credentials).await.ok()?;
        let report = server.report(&["server", "replication"]).await.ok()?;
        let statement = terms::decode(&report.statement)?;
        Some(!Elector::of(Some(&statement), report.info.uptime_s)?.hangs)
    });
    let (reply, has_pulse) = tokio::join!(replies, has_pulse);
    reply.is_some() || has_pulse == Ok(Some(true)) || is_fresh().await
}
