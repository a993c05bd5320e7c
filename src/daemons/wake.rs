//! Wakes the charm through `juju-exec`: one run at a time, retried until it succeeds.

use std::time::Duration;

use anyhow::Context as _;
use tokio::{sync::Notify, time::sleep};
use tracing::{debug, info, warn};

use crate::unit::backoff::Backoff;
use crate::unit::{
    context::unix_now,
    limits::{WAKE_RETRY_MAX, WAKE_SPACING, WATCH_PERIOD},
    schedule::ScheduledReconcile,
    watch_file::WatchFile,
};
use juju::{JujuExec, UnitName};
use workload::{Backend as _, Workload};

/// Why the charm is woken without any news.
pub(super) const DUE: &str = "a scheduled reconcile is due";

/// Wakes the charm. Several requests at the same time cause one run.
pub(crate) struct Waker {
    unit: UnitName,
    command: String,
    exec: JujuExec,
    wanted: Notify,
}

impl Waker {
    pub(crate) fn new(file: &WatchFile) -> anyhow::Result<Self> {
        let dispatch = file.charm_dir.join("dispatch");
        let dispatch = dispatch
            .to_str()
            .context("cannot wake the charm: the path of its directory is not valid UTF-8")?;
        let quoted = shlex::try_quote(dispatch)
            .context("cannot wake the charm: the path of its directory cannot be quoted")?;
        Ok(Self {
            unit: file
                .unit
                .parse()
                .context("cannot wake the charm: the name of its unit is invalid")?,
            command: format!("JUJU_DISPATCH_PATH=hooks/topology_changed {quoted}"),
            exec: JujuExec::new(),
            wanted: Notify::new(),
        })
    }

    /// Requests a run of the charm.
    pub(crate) fn wake(&self, why: &str) {
        info!(reason = why, "Waking the charm");
        self.wanted.notify_one();
    }

    /// Runs the charm after each request.
    pub(crate) async fn serve(&self) {
        loop {
            self.wanted.notified().await;
            // Related changes come within moments, and one hook can handle all of them.
            sleep(WAKE_SPACING).await;
            let mut backoff = Backoff::new(Duration::from_secs(1), WAKE_RETRY_MAX);
            loop {
                match self.exec.run(&self.unit, &self.command).await {
                    Ok(output) if output.status.success() => break,
                    Ok(output) => {
                        warn!(status = %output.status, stderr = output.stderr, "The run of the charm failed");
                    }
                    Err(error) => warn!(error = %error, "Cannot wake the charm"),
                }
                sleep(backoff.pause()).await;
            }
        }
    }
}

/// Tracks the charm's scheduled reconciles. Each one is due once, until a hook schedules the next.
#[derive(Default)]
pub(super) struct Schedule {
    handled: Option<String>,
}

impl Schedule {
    /// Returns whether something is pending, and whether a reconcile is due.
    pub(super) async fn check(&mut self, workload: &Workload) -> Pending {
        let bytes = workload.read(&workload.layout().wake()).await;
        let text = bytes
            .ok()
            .flatten()
            .and_then(|it| String::from_utf8(it).ok());
        let Some((scheduled, text)) =
            text.and_then(|text| Some((ScheduledReconcile::read(&text)?, text)))
        else {
            return Pending::Nothing;
        };
        if !scheduled.is_due(unix_now()) || self.handled.as_ref() == Some(&text) {
            return if scheduled.is_pending() {
                Pending::Something
            } else {
                Pending::Nothing
            };
        }
        self.handled = Some(text);
        Pending::Due
    }
}

/// Wakes the charm whenever a scheduled reconcile is due, and does nothing else.
pub(super) async fn on_schedule(workload: &Workload, waker: &Waker) {
    let mut schedule = Schedule::default();
    loop {
        if schedule.check(workload).await == Pending::Due {
            waker.wake(DUE);
        }
        // This has an effect only if systemd watches the service.
        if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Watchdog]) {
            debug!(error = %error, "Cannot notify the watchdog of systemd");
        }
        sleep(WATCH_PERIOD).await;
    }
}

/// What the charm is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pending {
    /// Nothing is pending.
    Nothing,
    /// Something is pending, but no reconcile is due.
    Something,
    /// Something is pending, and a reconcile is due.
    Due,
}
