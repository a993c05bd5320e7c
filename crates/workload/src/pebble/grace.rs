//! Delays the end of a pod until the charm has switched over to another primary.
//!
//! When Kubernetes deletes a pod, it sends SIGTERM to all containers at the same time. Pebble
//! would stop the server at once, before the charm in the other container has even begun. The plan
//! therefore has an additional service, `grace`, which Pebble stops first: server and Sentinel
//! require it, and it is ordered after them, so Pebble waits for its end before it stops them.
//!
//! The service ends as soon as a marker file is gone, or after a time limit. The charm creates the marker when
//! it starts the server and removes it after the switchover. The server itself is an ordinary service of Pebble.

use std::path::Path;

use super::words::command_line;
use super::{PebbleError, ServiceSpec};
use crate::limits::{POD_GRACE_LIMIT, SMALL_STOP_LIMIT};
use crate::{Launch, Service};

/// Name of the service in the plan.
pub(super) const NAME: &str = "grace";

/// Waits for SIGTERM and announces it in a file next to Pebble's socket, which the charm's container sees. Then waits
/// until the file `$1` is gone, for at most `$2` tenths of a second.
///
/// Pebble signals the whole process group, which also ends the long `sleep`.
const SCRIPT: &str = "trap 'asked=1' TERM; echo waiting for the end of the pod; \
    until [ \"$asked\" ]; do sleep 86400 & wait; done; \
    [ \"$PEBBLE_SOCKET\" ] && echo >\"$PEBBLE_SOCKET.ending\"; \
    left=$2; \
    while [ -e \"$1\" ] && [ \"$left\" -gt 0 ]; do sleep 0.1; left=$((left - 1)); done";

/// Returns whether the Pebble that listens on `socket` has been told to end.
#[allow(
    clippy::disallowed_methods,
    reason = "only times are read, and no link is followed"
)]
pub(super) fn is_ending(socket: &Path) -> bool {
    let mut announcement = socket.as_os_str().to_owned();
    announcement.push(".ending");
    let made = |path: &Path| {
        std::fs::symlink_metadata(path)
            .and_then(|it| it.modified())
            .ok()
    };
    // The file outlasts a restart of the container, which makes a new socket.
    made(announcement.as_ref()).is_some_and(|at| made(socket).is_none_or(|started| at >= started))
}

/// Returns the service. It waits until the file `mark` is gone.
pub(super) fn service(mark: &Path) -> Result<ServiceSpec, PebbleError> {
    let tenths = (POD_GRACE_LIMIT.as_millis() / 100).to_string();
    let launch = Launch::new(
        "/bin/sh",
        [
            "-c".as_ref(),
            SCRIPT.as_ref(),
            NAME.as_ref(),
            mark.as_os_str(),
            tenths.as_ref(),
        ],
    );
    let command = command_line(&launch)?;
    let summary = "delays the end of the pod until the charm has switched over";
    Ok(ServiceSpec {
        after: [Service::Server, Service::Sentinel]
            .map(|service| service.name().to_owned())
            .into(),
        ..ServiceSpec::on_request(summary, command, POD_GRACE_LIMIT + SMALL_STOP_LIMIT)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt as _;
    use std::process::{Child, Command};
    use std::time::{Duration, Instant};

    use rustix::process::{Pid, Signal, kill_process_group};

    use super::*;
    use crate::limits::{GRACEFUL_SHUTDOWN_LIMIT, POD_STOP_LIMIT};

    /// Longest time a shell may take on a busy machine.
    const PATIENCE: Duration = Duration::from_secs(20);

    /// The script in a process group of its own, as Pebble runs it.
    struct Group(Child);

    impl Group {
        fn of(mark: &Path, tenths: &str) -> Self {
            let shell = Command::new("/bin/sh")
                .args(["-c", SCRIPT, NAME])
                .arg(mark)
                .arg(tenths)
                .process_group(0)
                .spawn()
                .unwrap();
            let group = Self(shell);
            // Until the forked child has become `sleep`, it still has the shell's trap and would survive the signal.
            let children = format!("/proc/{0}/task/{0}/children", group.0.id());
            let sleeps = || {
                let child = std::fs::read_to_string(&children).unwrap();
                std::fs::read_to_string(format!("/proc/{}/comm", child.trim()))
                    .is_ok_and(|name| name.trim() == "sleep")
            };
            let begun = Instant::now();
            while !sleeps() {
                assert!(begun.elapsed() < PATIENCE, "it does not wait");
                std::thread::sleep(Duration::from_millis(5));
            }
            group
        }

        fn signal(&self, signal: Signal) {
            let pid = Pid::from_raw(self.0.id().try_into().unwrap()).unwrap();
            let _ = kill_process_group(pid, signal);
        }

        fn ends(&mut self) -> bool {
            let begun = Instant::now();
            while begun.elapsed() < PATIENCE {
                if let Some(status) = self.0.try_wait().unwrap() {
                    return status.success();
                }
                std::thread::sleep(Duration::from_millis(5));
            }
            false
        }
    }

    impl Drop for Group {
        fn drop(&mut self) {
            self.signal(Signal::KILL);
            let _ = self.0.wait();
        }
    }

    #[test]
    fn the_service_ends_when_the_marker_is_gone_or_the_time_is_over() {
        let folder = tempfile::tempdir().unwrap();
        let mark = folder.path().join("a mark");
        let mut without = Group::of(&mark, "100000");
        without.signal(Signal::TERM);
        assert!(without.ends(), "nothing to wait for");
        std::fs::write(&mark, "").unwrap();
        let mut in_time = Group::of(&mark, "3");
        in_time.signal(Signal::TERM);
        assert!(in_time.ends(), "the time is over");
        let mut waits = Group::of(&mark, "100000");
        waits.signal(Signal::TERM);
        std::thread::sleep(Duration::from_millis(300));
        assert!(waits.0.try_wait().unwrap().is_none(), "it waits");
        std::fs::remove_file(&mark).unwrap();
        assert!(waits.ends(), "the mark is gone");
    }

    #[test]
    fn the_graceful_shutdown_fits_into_the_grace_period_of_kubernetes() {
        let given = Duration::from_secs(30);
        assert!(GRACEFUL_SHUTDOWN_LIMIT < POD_GRACE_LIMIT);
        assert!(POD_GRACE_LIMIT + POD_STOP_LIMIT < given);
    }
}
