//! Runs services through systemd, with unit files that the charm writes.
//!
//! The services outlive the hooks, start at boot, and run as a user of their own. Every start of
//! the server passes the pre-start check, which decides whether the server may start and in which
//! role. A hook that has just decided this itself gives a permission to skip the check once.

#![allow(
    clippy::disallowed_methods,
    reason = "the system's own files, where only root writes"
)]

mod journal_log;
mod kernel;
mod names;
mod permit;
mod systemctl;
mod unit_file;
mod user;

#[cfg(test)]
mod tests;

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

pub use journal_log::LogEntry;
#[doc(hidden)]
pub use journal_log::LogEntry as Said;
pub use kernel::complaints as kernel_complaints;
pub use names::Names;
pub use systemctl::run as run_tool;

use self::systemctl::{Shown, journal, show, systemctl};
use self::unit_file::{Readiness, UnitFile, of_process};
use super::files::{self, blocking};
use super::owner;
use super::pid_file::PidFile;
use super::process::{end_in_time, ended_at_once, send};
use super::server::{self, ServerBinary};
use super::{
    Backend, Build, Launch, Layout, ProcessWorkload, Running, Service, ServiceStatus, Signal, Stop,
    Stopped, WorkloadError,
};
use crate::limits::{KILL_WAIT, SERVICE_POLL, SERVICE_START_LIMIT, START_SETTLE};

/// Exists if systemd runs this machine.
const SYSTEMD_RUNS: &str = "/run/systemd/system";

/// Runs services through systemd.
#[derive(Debug, Clone)]
pub struct SystemdWorkload {
    names: Names,
    pre_start: Option<Launch>,
    graceful_shutdown: Option<Launch>,
    /// Handles everything that does not involve systemd: files, data, the server's binary, signals.
    plain: ProcessWorkload,
}

impl SystemdWorkload {
    /// Returns whether systemd runs this machine and this process may control it.
    #[must_use]
    pub fn is_possible() -> bool {
        Path::new(SYSTEMD_RUNS).is_dir() && rustix::process::geteuid().is_root()
    }

    /// Uses these paths for the Juju unit `unit`.
    #[must_use]
    pub fn new(layout: Layout, unit: &str) -> Self {
        Self {
            names: Names::of(unit),
            pre_start: None,
            graceful_shutdown: None,
            plain: ProcessWorkload::new(layout),
        }
    }

    /// Runs `pre_start` before every start of the server, except for a start by a hook.
    #[must_use]
    pub fn with_pre_start(mut self, pre_start: Launch) -> Self {
        self.pre_start = Some(pre_start);
        self
    }

    /// Runs `graceful_shutdown` when the server's service stops, while the server still runs.
    #[must_use]
    pub fn with_graceful_shutdown(mut self, graceful_shutdown: Launch) -> Self {
        self.graceful_shutdown = Some(graceful_shutdown);
        self
    }

    /// Uses up a hook's permission to start the server. Returns whether there was a valid one.
    #[must_use]
    pub fn take_permit(&self) -> bool {
        permit::take(self.plain.layout())
    }

    /// Returns what the pre-start check, the graceful shutdown and the watcher
    /// have logged since the last call, oldest first.
    ///
    /// # Errors
    ///
    /// [`WorkloadError`] if the journal cannot be read.
    pub async fn new_service_logs(&self) -> Result<Vec<LogEntry>, WorkloadError> {
        journal_log::since_last(&self.names).await
    }

    /// Returns what the server's service has logged since then, on one line.
    pub(crate) async fn log(&self, service: Service, since: jiff::Timestamp) -> String {
        use crate::limits::{START_LOG_BYTES_MAX, START_LOG_LINES_MAX};
        let unit = self.names.service(service);
        let since_s = since.as_second().unsigned_abs();
        systemctl::journal_end(&unit, since_s, START_LOG_LINES_MAX, START_LOG_BYTES_MAX).await
    }

    /// Writes the unit file if it has changed, and enables the service at boot.
    async fn install(&self, service: Service, launch: &Launch) -> Result<(), WorkloadError> {
        // The link is only read at the next boot, so systemd need not reload.
        link(&self.names, service)?;
        let text = self.render(service, launch).await?;
        self.write_unit(service, &text).await.map(drop)
    }

    /// Rewrites the unit file of a service if its content has changed, for instance
    /// after an upgrade of the charm or the server. Returns whether it has.
    ///
    /// The running process is not affected. Time limits, the restart policy and the graceful shutdown apply
    /// at once; settings of the process apply from its next start. A service without a unit file gets none.
    ///
    /// # Errors
    ///
    /// [`WorkloadError`] if the unit file cannot be written or systemd cannot reload it.
    pub async fn renew_unit(
        &self,
        service: Service,
        launch: &Launch,
    ) -> Result<bool, WorkloadError> {
        if !self.names.unit_file(service).exists() {
            return Ok(false);
        }
        let text = self.render(service, launch).await?;
        self.write_unit(service, &text).await
    }

    /// Returns the text of a service's unit file.
    async fn render(&self, service: Service, launch: &Launch) -> Result<String, WorkloadError> {
        let mut launch = launch.clone();
        if service.is_charm()
            && let Ok(path) = std::env::var("PATH")
        {
            // The watcher needs it to find Juju's tools.
            launch.environment.push(("PATH".to_owned(), path));
        }
        let build = self.server().await.ok().and_then(|binary| binary.build);
        let readiness = match service {
            Service::Server if build.is_some_and(|build| build.notifies) => Readiness::Notify,
            Service::Server
            | Service::Sentinel
            | Service::Watch
            | Service::Backup
            | Service::Gateway => Readiness::Exec,
        };
        let unit = UnitFile {
            names: &self.names,
            layout: self.plain.layout(),
            service,
            launch: &launch,
            pre_start: self
                .pre_start
                .as_ref()
                .filter(|_| service == Service::Server),
            graceful_shutdown: self
                .graceful_shutdown
                .as_ref()
                .filter(|_| service == Service::Server),
            readiness,
        };
        Ok(unit.render())
    }

    /// Writes a unit file and makes systemd reload it, if it has changed. Returns whether it has.
    async fn write_unit(&self, service: Service, text: &str) -> Result<bool, WorkloadError> {
        let path = self.names.unit_file(service);
        if files::read(&path)?.as_deref() == Some(text.as_bytes()) {
            return Ok(false);
        }
        files::write_atomic(&path, text.as_bytes(), 0o644)?;
        systemctl(&["daemon-reload"]).await?;
        Ok(true)
    }

    /// Writes a pid file for the process that systemd has started for a service.
    async fn adopt(&self, service: Service) -> Result<Shown, WorkloadError> {
        let shown = show(&self.names.service(service)).await?;
        if let Some(found) = shown.main_pid.and_then(PidFile::of) {
            found.write(&self.plain.layout().pid_file(service))?;
        }
        Ok(shown)
    }

    /// Waits until the new service has run for a short moment.
    async fn settled(&self, service: Service, since_s: u64) -> Result<Running, WorkloadError> {
        let unit = self.names.service(service);
        let deadline = Instant::now() + SERVICE_START_LIMIT;
        let mut first_seen: Option<(u32, Instant)> = None;
        loop {
            let shown = show(&unit).await?;
            match shown.main_pid {
                Some(pid) => {
                    let since = match first_seen {
                        Some((known, since)) if known == pid => since,
                        _ => {
                            first_seen = Some((pid, Instant::now()));
                            Instant::now()
                        }
                    };
                    if since.elapsed() >= START_SETTLE
                        && let Some(pid_file) = PidFile::of(pid).filter(PidFile::is_alive)
                    {
                        pid_file.write(&self.plain.layout().pid_file(service))?;
                        return Ok(pid_file.running());
                    }
                }
                None if shown.has_failed() || shown.is_down() => {
                    let log = journal(&unit, since_s).await;
                    let status = ExitStatus::from_raw(shown.exit << 8);
                    // Otherwise systemd would restart it in the background although the caller gets an error now.
                    systemctl(&["stop", "--no-block", "--", &unit]).await?;
                    return Err(ended_at_once(service, status, log));
                }
                None => {}
            }
            if Instant::now() >= deadline {
                return Err(WorkloadError::Tool {
                    command: format!("systemctl start {unit}"),
                    reason: format!(
                        "it is {} ({}) after {} s. Its log: {}",
                        shown.active,
                        shown.sub,
                        SERVICE_START_LIMIT.as_secs(),
                        journal(&unit, since_s).await
                    ),
                });
            }
            sleep(SERVICE_POLL).await;
        }
    }

    /// Waits until a service is down and systemd has no pending job for it.
    async fn down(&self, service: Service, limit: Duration) -> Result<bool, WorkloadError> {
        let deadline = Instant::now() + limit;
        loop {
            if show(&self.names.service(service)).await?.is_down() {
                return Ok(true);
            }
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(SERVICE_POLL).await;
        }
    }
}

/// Returns whether the machine is shutting down or rebooting.
///
/// # Errors
///
/// [`WorkloadError::Tool`] if systemd does not report its state.
pub async fn machine_goes_down() -> Result<bool, WorkloadError> {
    Ok(systemctl::state().await? == "stopping")
}

/// Enables a service at boot.
fn link(names: &Names, service: Service) -> Result<(), WorkloadError> {
    let link = names.boot_link(service);
    if let Some(directory) = link.parent() {
        std::fs::create_dir_all(directory)
            .map_err(WorkloadError::file("create the directory", directory))?;
    }
    match std::os::unix::fs::symlink(names.unit_file(service), &link) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Ok(()) => Ok(()),
        Err(error) => Err(WorkloadError::file("create the link", &link)(error)),
    }
}

/// Masks a service of a package: systemd cannot start it as long as the Juju unit exists.
///
/// # Errors
///
/// [`WorkloadError::File`] if the link cannot be created.
pub fn mask(names: &Names, service: &str) -> Result<(), WorkloadError> {
    let link = names::package_override(service);
    let record = names.masked();
    match std::os::unix::fs::symlink("/dev/null", &link) {
        Ok(()) => {
            let place = names.installed();
            std::fs::create_dir_all(&place)
                .map_err(WorkloadError::file("create the directory", &place))?;
            // Recorded, so that only a mask of the charm is removed later.
            files::write_atomic(&record, service.as_bytes(), 0o644)
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(WorkloadError::file("create the link", &link)(error)),
    }
}

/// Unmasks the package's service. It stays disabled until an administrator enables it.
async fn unmask(names: &Names) -> Result<(), WorkloadError> {
    let Some(service) = files::read(&names.masked())? else {
        return Ok(());
    };
    let service = String::from_utf8_lossy(&service).into_owned();
    let link = names::package_override(&service);
    if std::fs::read_link(&link).is_ok_and(|target| target == Path::new("/dev/null")) {
        files::remove(&link)?;
    }
    systemctl(&["daemon-reload"]).await?;
    // The package may have been removed.
    if let Err(error) = systemctl(&["disable", "--", &service]).await {
        warn!(
            error = format!("{error:#}"),
            "Cannot disable the package's service"
        );
    }
    Ok(())
}

/// Changes the kernel settings, as far as this is permitted.
///
/// # Errors
///
/// [`WorkloadError::File`] if the sysctl file cannot be written.
pub async fn tune_kernel(names: &Names) -> Result<(), WorkloadError> {
    let names = names.clone();
    blocking(move || kernel::apply(&names)).await
}

/// Removes everything that the charm created on the machine for a unit: services, user,
/// kernel settings, and what was installed from a resource. Does not touch the data.
///
/// # Errors
///
/// The first [`WorkloadError`]. The rest is removed all the same.
pub async fn remove_all(names: &Names) -> Result<(), WorkloadError> {
    let mut first = Ok(());
    let mut keep_first = |result: Result<(), WorkloadError>| {
        if let Err(error) = result {
            warn!(
                error = format!("{error:#}"),
                "Cannot remove a part of the unit"
            );
            if first.is_ok() {
                first = Err(error);
            }
        }
    };
    let mut known = false;
    for service in Service::ALL {
        let (file, link) = (names.unit_file(service), names.boot_link(service));
        if file.exists() {
            known = true;
            keep_first(
                systemctl(&["stop", "--", &names.service(service)])
                    .await
                    .map(drop),
            );
        }
        keep_first(files::remove(&link));
        keep_first(files::remove(&file));
    }
    if known {
        keep_first(systemctl(&["daemon-reload"]).await.map(drop));
        for service in Service::ALL {
            // Fails if systemd has already forgotten the unit, which does not matter.
            let _ = systemctl(&["reset-failed", "--", &names.service(service)]).await;
        }
    }
    keep_first(kernel::undo(names));
    keep_first(unmask(names).await);
    keep_first(user::remove(&names.user()).await);
    let installed = names.installed();
    keep_first(match std::fs::remove_dir_all(&installed) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(WorkloadError::file("remove", &installed)(error))
        }
        _ => Ok(()),
    });
    first
}

/// Returns whether a service has no control group and therefore no process.
///
/// This is much cheaper than a query to systemd, and the watcher checks several times a second.
fn has_no_process(unit: &str) -> bool {
    let groups = ["/sys/fs/cgroup", "/sys/fs/cgroup/systemd"].map(Path::new);
    let slices: Vec<PathBuf> = groups
        .iter()
        .map(|group| group.join("system.slice"))
        .filter(|slice| slice.is_dir())
        .collect();
    !slices.is_empty() && slices.iter().all(|slice| !slice.join(unit).exists())
}

fn now_s() -> u64 {
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |since| since.as_secs())
}

impl Backend for SystemdWorkload {
    fn layout(&self) -> &Layout {
        self.plain.layout()
    }

    async fn make_dirs(&self) -> Result<(), WorkloadError> {
        let owner = user::ensure(&self.names.user()).await?;
        self.plain.make_dirs().await?;
        owner::change_owner_of_dirs(self.plain.layout(), owner).await
    }

    async fn start(&self, service: Service, launch: &Launch) -> Result<Running, WorkloadError> {
        if let ServiceStatus::Running(running) = self.status(service).await? {
            return Ok(running);
        }
        self.install(service, launch).await?;
        let checked = service == Service::Server && self.pre_start.is_some();
        if checked {
            permit::give(self.plain.layout())?;
        }
        let since_s = now_s();
        let unit = self.names.service(service);
        let started = match systemctl(&["start", "--no-block", "--", &unit]).await {
            Ok(_) => self.settled(service, since_s).await,
            Err(error) => Err(error),
        };
        if checked {
            permit::withdraw(self.plain.layout())?;
        }
        if let Ok(running) = &started {
            info!(%service, unit, pid = running.pid, "Started");
        }
        started
    }

    async fn status(&self, service: Service) -> Result<ServiceStatus, WorkloadError> {
        // If the recorded process still runs, systemd need not be asked. If not, systemd may have started another one.
        if let found @ ServiceStatus::Running(_) = self.plain.status(service).await? {
            return Ok(found);
        }
        if has_no_process(&self.names.service(service)) {
            return Ok(ServiceStatus::Stopped);
        }
        self.adopt(service).await?;
        self.plain.status(service).await
    }

    async fn stop(&self, service: Service, how: Stop) -> Result<Stopped, WorkloadError> {
        // A service that was stopped on purpose must not start at boot.
        files::remove(&self.names.boot_link(service))?;
        let unit = self.names.service(service);
        let shown = self.adopt(service).await?;
        if shown.is_down() {
            files::remove(&self.plain.layout().pid_file(service))?;
            return Ok(Stopped::Before);
        }
        let process = self.plain.open(service)?;
        if how.signal != Signal::Terminate
            && let Some((_, handle)) = &process
        {
            send(service, handle, how.signal)?;
        }
        systemctl(&["stop", "--no-block", "--", &unit]).await?;
        let Some((pid_file, handle)) = process else {
            // Only the pre-start check was running, or systemd was waiting to restart the service.
            return if self.down(service, how.grace).await? {
                Ok(Stopped::Before)
            } else {
                Err(WorkloadError::StillRunning {
                    service,
                    pid: None,
                    waited: how.grace,
                })
            };
        };
        let kill = async |_: &OwnedFd| {
            systemctl(&["kill", "--signal=SIGKILL", "--", &unit])
                .await
                .map(drop)
        };
        let stopped = end_in_time(service, pid_file.pid, handle, how, kill).await?;
        if !self.down(service, KILL_WAIT).await? {
            return Err(WorkloadError::StillRunning {
                service,
                pid: Some(pid_file.pid),
                waited: how.grace + KILL_WAIT,
            });
        }
        files::remove(&self.plain.layout().pid_file(service))?;
        info!(%service, unit, pid = pid_file.pid, "Stopped");
        Ok(stopped)
    }

    async fn signal(&self, service: Service, signal: Signal) -> Result<(), WorkloadError> {
        self.status(service).await?;
        self.plain.signal(service, signal).await
    }

    async fn exited(&self, service: Service) -> Result<(), WorkloadError> {
        self.status(service).await?;
        self.plain.exited(service).await
    }

    async fn write(&self, path: &Path, bytes: &[u8], mode: u32) -> Result<(), WorkloadError> {
        if !owner::is_in_service_dirs(self.plain.layout(), path) {
            return self.plain.write(path, bytes, mode).await;
        }
        let owner = user::ensure(&self.names.user()).await?;
        owner::write(path, bytes, mode, owner).await
    }

    async fn server(&self) -> Result<ServerBinary, WorkloadError> {
        // A server from a resource takes precedence. It may have been installed since the last call.
        let own = self.names.installed_server();
        server::find(own.is_file().then_some(own.as_path()), self.layout()).await
    }

    async fn fingerprint(
        &self,
        service: Service,
        build: &Build,
        launch: &Launch,
    ) -> Result<String, WorkloadError> {
        // Without a pre-start command, this process is the pre-start check
        // itself, and systemd has read the unit file as it is written.
        let written = match &self.pre_start {
            None => files::read(&self.names.unit_file(service))?,
            Some(_) => None,
        };
        let text = match written {
            Some(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            None => self.render(service, launch).await?,
        };
        let process = of_process(&text, &self.names, self.layout());
        let digest = Sha256::digest([build.digest.as_bytes(), process.as_bytes()].concat());
        Ok(files::hex(&digest))
    }

    async fn bound_logs(&self) -> Result<(), WorkloadError> {
        // The journal limits its own size.
        Ok(())
    }
}
