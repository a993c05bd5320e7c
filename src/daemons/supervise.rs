//! Keeps a service of the charm running. A parent process does nothing but start it again when it exits.

use std::{path::Path, process::Stdio, time::Duration};

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process, set_parent_process_death_signal};
use tokio::{
    process::Command,
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep, timeout},
};
use tracing::warn;

use crate::unit::backoff::Backoff;
use crate::unit::limits::{BACKUP_TIDY_LIMIT, WATCH_PERIOD, WATCH_RESTART_MAX};
use workload::Service;

/// Environment variable that is only set for the child. It contains the ID of the parent process.
const CHILD: &str = "VALKEY_OPERATOR_WATCH_PARENT";

/// The service whose child that is. A service that the watcher starts inherits both variables.
const CHILD_OF: &str = "VALKEY_OPERATOR_CHILD_OF";

/// Runs `work` in a child process, which is started as `service` with `file`, until SIGTERM.
///
/// # Errors
///
/// When the child cannot be started at all.
pub async fn run(
    service: Service,
    file: &Path,
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let is_inherited = std::env::var_os(CHILD_OF).is_some_and(|it| it != service.name());
    if std::env::var_os(CHILD).is_some() && !is_inherited {
        if service == Service::Gateway {
            // A gateway that hangs would not notice the end of its parent, and would keep its ports.
            set_parent_process_death_signal(Some(Signal::KILL))
                .context("cannot tie the gateway to its parent process")?;
        }
        return work.await;
    }
    let mut terminated = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut backoff = Backoff::new(WATCH_PERIOD, WATCH_RESTART_MAX);
    // After a refresh, the kernel reports it as deleted.
    let program = std::env::current_exe().context("cannot find the charm's program")?;
    loop {
        let started_at = Instant::now();
        let mut child = Command::new(&program)
            .args([
                std::ffi::OsStr::new(service.name()),
                std::ffi::OsStr::new("--file"),
                file.as_os_str(),
            ])
            .env(CHILD, std::process::id().to_string())
            .env(CHILD_OF, service.name())
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .context("cannot start the service")?;
        tokio::select! {
            _ = terminated.recv() => {
                // The watcher has nothing to finish. The backup service aborts its upload.
                let pid = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
                if service == Service::Backup && pid.is_some_and(|it| kill_process(it, Signal::TERM).is_ok()) {
                    let _ = timeout(BACKUP_TIDY_LIMIT, child.wait()).await;
                }
                let _ = child.kill().await;
                return Ok(());
            }
            status = child.wait() => warn!(%service, status = ?status.ok(), "The service has exited; starting it again"),
        }
        let pause = if started_at.elapsed() > WATCH_RESTART_MAX {
            backoff.restart()
        } else {
            backoff.pause()
        };
        tokio::select! {
            _ = terminated.recv() => return Ok(()),
            () = sleep(pause) => {}
        }
    }
}

/// Returns when the parent process is gone, because nothing would stop this process then.
pub(crate) async fn orphaned() {
    let parent = std::env::var(CHILD)
        .ok()
        .and_then(|text| text.parse::<i32>().ok());
    let Some(parent) = parent else {
        return std::future::pending().await;
    };
    loop {
        let current = rustix::process::getppid().map(|pid| pid.as_raw_nonzero().get());
        if current != Some(parent) {
            return;
        }
        sleep(WATCH_PERIOD.max(Duration::from_secs(1))).await;
    }
}
