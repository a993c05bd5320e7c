//! The watcher: a process that wakes the charm within a second of a change. It only acts by itself if waiting for a
//! hook would take too long.
//!
//! It wakes the charm when the local Sentinel announces a change, when a local process exits, when users, the link
//! of the local server or the voters of durable writes change, and when a scheduled reconcile is due. In addition, it
//!
//! - records the position of the local data once per second,
//! - keeps the write fence of a primary engaged until the Sentinels confirm the primary,
//! - sends heartbeats from a primary, and engages its write fence when the other units no longer hear it,
//! - promotes a replica when the primary's whole machine is silent,
//! - ends a script that would get a healthy primary replaced,
//! - preserves the data set of a stale primary,
//! - kills a primary that froze and was replaced,
//! - restarts a gateway that hangs or has ended,
//! - has the append-only file rewritten after a full disk,
//! - reserves connections for the charm when clients use all of theirs,
//! - makes a replica promotable if no hook does,
//! - shuts clients out during a restore in place,
//! - measures how long a failover took,
//! - on Kubernetes, directs clients to the new primary, makes rolling updates and drains wait for Valkey, and switches
//!   over when its pod ends,
//! - serves metrics, if anybody wants them, and
//! - reports the role of the local server over HTTP, if the option `health-port` is set.
//!
//! Before the application has passwords, there is nothing to watch, and the watcher only keeps the schedule.
//!
//! A parent process starts the watcher again when it exits.

mod connection_limit;
mod drift;
mod exits;
mod fast_failover;
mod fence;
mod flow_control;
mod frozen;
pub(crate) mod gateway;
mod health;
mod heartbeat;
mod http;
mod local_server;
mod log_gap;
mod metrics;
mod pod_end;
mod promotable;
mod promotion;
mod readiness;
mod restoring;
mod rollout;
mod scripts;
mod services;

use std::path::Path;

use anyhow::Context as _;
use tokio::{
    sync::Notify,
    time::{MissedTickBehavior, interval, sleep},
};
use tracing::{debug, info, warn};

use crate::{
    data::{position, stale_primary::Keeper, terms},
    observe::sentinels,
    unit::{connections::endpoint, limits::WATCH_PERIOD, watch_file::WatchFile},
};
use valkey::Network;
use valkey::{
    Credentials, InternalUser,
    events::{InstanceEvent, InstanceKind, SentinelEvent, SentinelEvents},
    limits::{DETECTION_DEFAULT, EPOCH_MAX, SENTINEL_PORT},
};
use workload::{self, Layout, Service, Workload};

use self::local_server::{LocalServer, News};
use super::{
    supervise, units,
    wake::{self, Pending, Schedule, Waker},
};

/// Runs the watcher with the configuration in `file` until SIGTERM.
///
/// # Errors
///
/// When the watcher cannot be started at all.
pub async fn run(file: &Path) -> anyhow::Result<()> {
    supervise::run(Service::Watch, file, Box::pin(watch(file))).await
}

/// Runs the watcher until it is stopped.
///
/// # Errors
///
/// When the watcher's configuration cannot be read. Later failures are retried.
pub async fn watch(file: &Path) -> anyhow::Result<()> {
    let file = WatchFile::read(file).await?;

    let layout = Layout::new(&file.storage, &file.run);
    let workload = Workload::new(file.workload, layout, &file.unit);
    let waker = Waker::new(&file)?;
    if file.credentials.is_empty() {
        info!(unit = file.unit, "Waiting for the next scheduled reconcile");
        tokio::select! {
            biased;
            () = waker.serve() => {}
            () = wake::on_schedule(&workload, &waker) => {}
            () = supervise::orphaned() => warn!("The parent process is gone"),
        }
        return Ok(());
    }
    let network = Network::of_unit(&file.address);
    let credentials = Credentials::from_secret(&file.credentials)
        .context("cannot use the passwords")?
        .within(&network);
    let switched = Notify::new();
    let replaced = Notify::new();
    let changed = Notify::new();
    let outage = promotion::Outage::default();
    let heartbeat = heartbeat::Heartbeat::new(file.detection.unwrap_or(DETECTION_DEFAULT));
    let server = LocalServer::new(&workload, &file.address, &credentials);
    units::trust(&network, &workload, &file.address).await;
    info!(unit = file.unit, "Watching");
    tokio::select! {
        biased;
        () = waker.serve() => {}
        () = Box::pin(announcements(&workload, &file.address, &credentials, &waker, &outage, [&switched, &replaced, &changed])) => {}
        () = Box::pin(services::guard(&file, &credentials, &workload, [&switched, &changed], server.news())) => {}
        () = Box::pin(rollout::guard(&file, &credentials, &workload, &waker)) => {}
        () = Box::pin(readiness::guard(&workload, &file.address, &credentials, server.news())) => {}
        () = Box::pin(pod_end::guard(&workload)) => {}
        () = Box::pin(exits::watch(&network, &workload, Service::Server, &file.address, &waker)) => {}
        () = Box::pin(exits::watch(&network, &workload, Service::Sentinel, &file.address, &waker)) => {}
        () = Box::pin(drift::guard(&workload, server.news(), &waker)) => {}
        () = Box::pin(log_gap::guard(&workload, server.news())) => {}
        () = heartbeat.notice_pauses() => {}
        () = Box::pin(server.ask_forever()) => {}
        () = check_every_second(&workload, &file.address, &credentials, server.news(), &waker) => {}
        () = frozen::guard(&workload, &file.address, &credentials, server.news(), &waker) => {}
        never = Box::pin(gateway::guard(&workload, &credentials, |why| waker.wake(why))) => match never {},
        () = promotable::guard(&workload, server.news()) => {}
        () = health::report(&file, &server) => {}
        () = Box::pin(heartbeat.exchange(&workload, &file.address, &credentials)) => {}
        () = Box::pin(heartbeat.record(&workload, &waker)) => {}
        () = fence::guard(&workload, &file.address, &credentials, &server, &heartbeat, &waker, &replaced) => {}
        () = Box::pin(fast_failover::guard(&workload, &credentials, &server, &heartbeat, &outage)) => {}
        () = Box::pin(flow_control::guard(server.news())) => {}
        () = scripts::guard(server.news()) => {}
        () = Box::pin(restoring::guard(&workload, server.news(), &waker)) => {}
        () = connection_limit::guard(Service::Server, &file.address, &credentials, &waker) => {}
        () = connection_limit::guard(Service::Sentinel, &file.address, &credentials, &waker) => {}
        () = metrics::serve(&file, &workload, &credentials) => {}
        () = Box::pin(promotion::measure(&workload, &file.address, &credentials, server.news(), &outage)) => {}
        () = supervise::orphaned() => warn!("The parent process is gone"),
    }
    Ok(())
}

/// Wakes the charm when Sentinel announces a change. Notifies `switched` when the primary has changed, `replaced` when
/// the local server is being replaced as the primary, and `changed` of everything.
///
/// If Sentinel names a primary that is not a unit, Sentinel is stopped first. It would make the servers replicas of
/// that host within seconds, and they would discard their data.
async fn announcements(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
    waker: &Waker,
    outage: &promotion::Outage,
    [switched, replaced, changed]: [&Notify; 3],
) {
    let user = InternalUser::CharmedSentinelOperator;
    let Ok(endpoint) = endpoint(address, SENTINEL_PORT) else {
        return;
    };
    let mut was_connected = false;
    loop {
        match SentinelEvents::subscribe(&endpoint, user, credentials.password(user)).await {
            Ok(mut events) => {
                // The watcher may have missed announcements, so the charm has to check.
                if was_connected {
                    waker.wake("Sentinel is back");
                }
                while let Some(event) = events.next().await {
                    outage.observe(&event, address);
                    if let SentinelEvent::SwitchPrimary { to, .. } = &event {
                        units::stop_misled_sentinel(
                            &credentials.network(),
                            workload,
                            address,
                            to.host(),
                        )
                        .await;
                    }
                    if let Some(host) = introduced(&event)
                        && units::record_unknown_peer(
                            &credentials.network(),
                            workload,
                            address,
                            host,
                        )
                        .await
                    {
                        waker.wake("Sentinel has learned of a host that is not a unit");
                    }
                    if is_replacement(workload, &event, address).await {
                        replaced.notify_one();
                    }
                    if matches!(event, SentinelEvent::SwitchPrimary { .. }) {
                        switched.notify_one();
                    }
                    if let Some(why) = reason_to_wake(&event) {
                        changed.notify_one();
                        waker.wake(why);
                    }
                }
                outage.clear();
                was_connected = true;
            }
            Err(_) => sleep(WATCH_PERIOD / 2).await,
        }
    }
}

/// Returns the host of a Sentinel or primary to which the local Sentinel connects because of an announcement.
fn introduced(event: &SentinelEvent) -> Option<&str> {
    match event {
        SentinelEvent::SwitchPrimary { to, .. } => Some(to.host()),
        SentinelEvent::Instance {
            what: InstanceEvent::Found | InstanceEvent::Replaced,
            kind: InstanceKind::Sentinel,
            address,
        } => Some(address.host()),
        _ => None,
    }
}

/// Returns why an announcement matters to the charm, if it does.
fn reason_to_wake(event: &SentinelEvent) -> Option<&'static str> {
    match event {
        SentinelEvent::SwitchPrimary { .. } => Some("the primary has changed"),
        SentinelEvent::Instance { .. } => Some("the state of a member has changed"),
        SentinelEvent::FailoverAborted(_) => Some("a failover was aborted"),
        SentinelEvent::Tilt(_) => Some("Sentinel entered or left TILT mode"),
        SentinelEvent::Epoch(epoch) if *epoch > EPOCH_MAX => Some("the epoch is damaged"),
        SentinelEvent::Failover(_)
        | SentinelEvent::Vote(_)
        | SentinelEvent::Epoch(_)
        | SentinelEvent::Other(_) => None,
    }
}

/// Returns whether an announcement means that the server at `address` is being replaced as the primary.
async fn is_replacement(workload: &Workload, event: &SentinelEvent, address: &str) -> bool {
    let is_failover = match event {
        SentinelEvent::SwitchPrimary { from, .. } => return from.host() == address,
        SentinelEvent::Instance {
            what: InstanceEvent::ObjectivelyDown,
            kind: InstanceKind::Primary,
            address: down,
        } => down.host() == address,
        SentinelEvent::Failover(phase) => phase == "try-failover",
        // The charm also requests votes for a planned switchover, but not as a Sentinel. The switchover pauses writes
        // itself.
        SentinelEvent::Vote(candidate) => sentinels::is_known(workload, candidate).await,
        SentinelEvent::Instance { .. }
        | SentinelEvent::FailoverAborted(_)
        | SentinelEvent::Tilt(_)
        | SentinelEvent::Epoch(_)
        | SentinelEvent::Other(_) => false,
    };
    // A failover of Sentinel's comes to nothing once electors choose the primary.
    is_failover
        && !terms::summary(workload)
            .await
            .is_some_and(|it| it.1.settled)
}

/// Checks the schedule, and records what the local server has, once per second.
async fn check_every_second(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
    mut news: News,
    waker: &Waker,
) {
    let mut clock = interval(WATCH_PERIOD);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut keeper = Keeper::default();
    let mut schedule = Schedule::default();
    let mut before = None;
    let mut voters = terms::summary(workload).await;
    loop {
        clock.tick().await;
        units::trust(&credentials.network(), workload, address).await;
        let pending = schedule.check(workload).await;
        if pending == Pending::Due {
            waker.wake(wake::DUE);
        }
        let known = terms::summary(workload).await;
        if std::mem::replace(&mut voters, known) != voters {
            waker.wake("the voters of durable writes have changed");
        }
        let answer = news.next_answer().await;
        let stage = answer.as_ref().map(|answer| answer.info.stage());
        if stage != before && pending == Pending::Something {
            waker.wake("the server has made progress");
        }
        before = stage;
        if let Some(answer) = answer {
            // Preserve the data of a stale primary before the record of its position changes.
            keeper
                .update(
                    workload,
                    credentials,
                    &answer.client,
                    &answer.info,
                    answer.rejects_writes(),
                )
                .await;
            if let Err(error) = position::record(workload, address, credentials, &answer.info).await
            {
                debug!(
                    error = format!("{error:#}"),
                    "Cannot record the position of the data"
                );
            }
        }
        if std::mem::take(&mut keeper.preserved) {
            waker.wake("the data of a stale primary was preserved");
        }
        // This has an effect only if systemd watches the service. systemd restarts a watcher that hangs.
        if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Watchdog]) {
            debug!(error = %error, "Cannot notify the watchdog of systemd");
        }
    }
}
