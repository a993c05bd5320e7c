//! Keeps a service of the charm running. A parent process does nothing but start it again when it exits or hangs.

use std::{convert::Infallible, os::fd::OwnedFd, path::Path, time::Duration};

use anyhow::Context as _;
use rustix::{
    net::{SendFlags, send},
    process::{Pid, Signal, kill_process, set_parent_process_death_signal},
};
use tokio::{
    io::AsyncReadExt as _,
    net::UnixStream,
    process::Command,
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep, timeout},
};
use tracing::warn;

use crate::unit::backoff::Backoff;
use crate::unit::limits::{BACKUP_SILENCE_MAX, BACKUP_TIDY_LIMIT, WATCH_PERIOD, WATCH_RESTART_MAX};
use workload::{Service, limits::WATCH_SILENCE_MAX};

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
        return tokio::select! {
            biased;
            never = send_heartbeats() => match never {},
            ended = work => ended,
        };
    }
    let mut terminated = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut backoff = Backoff::new(WATCH_PERIOD, WATCH_RESTART_MAX);
    // After a refresh, the kernel reports it as deleted.
    let program = std::env::current_exe().context("cannot find the charm's program")?;
    loop {
        let started_at = Instant::now();
        let (heartbeats, of_child) = UnixStream::pair().context("cannot create a socket")?;
        let mut child = Command::new(&program)
            .args([
                std::ffi::OsStr::new(service.name()),
                std::ffi::OsStr::new("--file"),
                file.as_os_str(),
            ])
            .env(CHILD, std::process::id().to_string())
            .env(CHILD_OF, service.name())
            .stdin(OwnedFd::from(of_child.into_std()?))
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
            () = hangs(service, heartbeats) => {
                warn!(%service, "The service hangs; starting it again");
                // A process that waits for a disk may take long to end, and two must never run at once.
                tokio::select! {
                    _ = terminated.recv() => return Ok(()),
                    _ = child.kill() => {}
                }
            }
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

/// Shows the parent that this process works, through the socket that is its standard input.
async fn send_heartbeats() -> Infallible {
    loop {
        // The parent of an earlier release gives no socket, and one that is stopped reads nothing.
        let _ = send(
            std::io::stdin(),
            b".",
            SendFlags::DONTWAIT | SendFlags::NOSIGNAL,
        );
        sleep(WATCH_PERIOD).await;
    }
}

/// Returns when the heartbeats of a child have stopped for too long.
async fn hangs(service: Service, mut heartbeats: UnixStream) {
    let limit = match service {
        Service::Backup => BACKUP_SILENCE_MAX,
        Service::Watch => WATCH_SILENCE_MAX,
        // The watcher notices a gateway that hangs, and sooner.
        Service::Gateway | Service::Server | Service::Sentinel => Duration::MAX,
    };
    // The child of an earlier release sends none, so silence counts from the first. Looks are counted instead of seconds,
    // so that a pause of the whole machine counts for nothing.
    let mut missed: Option<u32> = None;
    while missed.is_none_or(|looks| WATCH_PERIOD.saturating_mul(looks) < limit) {
        missed = match timeout(WATCH_PERIOD, heartbeats.read(&mut [0; 64])).await {
            Ok(Ok(1..)) => Some(0),
            // The child is exiting.
            Ok(_) => std::future::pending().await,
            Err(_) => missed.map(|looks| looks.saturating_add(1)),
        };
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

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silence_counts_only_after_a_heartbeat_and_not_for_a_gateway() {
        for (service, has_sent, expected) in [
            (Service::Backup, true, true),
            (Service::Watch, true, true),
            (Service::Watch, false, false),
            (Service::Gateway, true, false),
        ] {
            let (heartbeats, mut child) = UnixStream::pair().unwrap();
            if has_sent {
                child.write_all(b".").await.unwrap();
                heartbeats.readable().await.unwrap();
            }
            let noticed = timeout(WATCH_SILENCE_MAX * 2, hangs(service, heartbeats)).await;
            assert_eq!(noticed.is_ok(), expected, "{service}");
        }
    }
}
