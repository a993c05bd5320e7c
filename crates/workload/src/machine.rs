//! The machine on which the charm runs: its clocks and addresses, and other runs of the charm's own program.

use std::{
    ffi::OsString,
    io,
    net::{IpAddr, UdpSocket},
    process::{ExitStatus, Stdio},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use jiff::Timestamp;
use rustix::time::{ClockId, clock_gettime};
use tokio::process::Command;

use crate::{WorkloadError, systemd};

/// Returns the time since 1970 by this machine's clock.
#[must_use]
pub fn unix_time() -> Duration {
    #[cfg(feature = "simulation")]
    if let Some(time) = crate::simulation::machine(|machine| machine.unix_time()) {
        return time;
    }
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
}

/// Returns the current time by this machine's clock.
#[must_use]
pub fn now() -> Timestamp {
    Timestamp::UNIX_EPOCH
        .checked_add(unix_time())
        .unwrap_or(Timestamp::MAX)
}

/// Returns the time since the machine started, with the time in which it was suspended.
#[must_use]
pub fn running_time() -> Duration {
    #[cfg(feature = "simulation")]
    if let Some(time) = crate::simulation::machine(|machine| machine.running_time()) {
        return time;
    }
    let now = clock_gettime(ClockId::Boottime);
    Duration::new(
        u64::try_from(now.tv_sec).unwrap_or(0),
        u32::try_from(now.tv_nsec).unwrap_or(0),
    )
}

/// Returns the id of the machine's current boot, if the system has one.
#[must_use]
pub fn boot_id() -> Option<String> {
    #[cfg(feature = "simulation")]
    if crate::simulation::machine(|_| ()).is_some() {
        return None;
    }
    Some(crate::pid_file::boot_id()).filter(|id| !id.is_empty())
}

/// Returns the memory that this process can use. On Kubernetes, that is the limit of the charm's container.
#[must_use]
pub fn own_memory_bytes() -> Option<u64> {
    crate::memory::here()
}

/// Returns how many processes the kernel has killed for lack of memory, if it says so.
#[must_use]
pub fn memory_kills() -> Option<u64> {
    #[cfg(feature = "simulation")]
    if crate::simulation::machine(|_| ()).is_some() {
        return None;
    }
    crate::memory::kills()
}

/// Returns whether an address belongs to this machine.
#[must_use]
pub fn has_address(address: IpAddr) -> bool {
    #[cfg(feature = "simulation")]
    if let Some(has) = crate::simulation::machine(|machine| machine.has_address(address)) {
        return has;
    }
    // Only an address of this machine can be bound to.
    !matches!(
        UdpSocket::bind((address, 0)),
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable
    )
}

/// Returns whether systemd stops this process's service because the machine shuts down or reboots.
///
/// # Errors
///
/// [`WorkloadError::Tool`] if systemd does not report its state.
pub async fn is_going_down() -> Result<bool, WorkloadError> {
    #[cfg(feature = "simulation")]
    if crate::simulation::machine(|_| ()).is_some() {
        return Ok(true);
    }
    // systemd does not set this variable if the service has exited by itself.
    Ok(std::env::var_os("MAINPID").is_some() && systemd::machine_goes_down().await?)
}

/// Runs the charm's own program with other arguments, and waits for its end. Dropping the future kills it.
///
/// # Errors
///
/// If the program cannot be found or run.
pub async fn run_charm(arguments: Vec<OsString>) -> io::Result<ExitStatus> {
    #[cfg(feature = "simulation")]
    if let Some(run) = crate::simulation::machine(|machine| machine.run(arguments.clone())) {
        return Ok(run.await);
    }
    Command::new(std::env::current_exe()?)
        .args(arguments)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .status()
        .await
}
