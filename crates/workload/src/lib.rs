//! Runs Valkey's processes on one machine or pod, and manages their files.
//!
//! [`Backend`] is the interface that all ways of running processes implement, and [`Workload`] is the enum of
//! them: plain processes, systemd and Pebble. This crate depends neither on Juju nor on Valkey's protocol.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod beneath;
mod complaint;
mod data;
mod data_file;
mod error;
mod files;
mod former_names;
pub mod install;
mod layout;
pub mod limits;
mod loading;
mod logs;
pub mod machine;
mod memory;
mod owner;
pub mod pebble;
mod pid_file;
mod pinned;
mod preserved;
mod process;
mod scratch;
mod server;
#[cfg(feature = "simulation")]
pub mod simulation;
mod snapshot;
mod starts;
pub mod systemd;

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use files::blocking;

pub use complaint::Complaint;
pub use data::{DataPresence, FileFact, last_log};
pub use data_file::DataFile;
pub use error::{DataDirError, WorkloadError};
pub use layout::Layout;
pub use pebble::PebbleWorkload;
pub use pinned::Pin;
pub use preserved::{Keep, PreservedSet};
pub use process::ProcessWorkload;
pub use scratch::Scratch;
pub use server::{Build, SERVER_VARIABLE, ServerBinary};
pub use starts::LogMark;
pub use systemd::SystemdWorkload;

/// Reads a file of the unit, safely even if other users can write to its directory; `None` if it does not exist.
///
/// # Errors
///
/// [`WorkloadError::File`] if it cannot be read, [`WorkloadError::TooLarge`] if it exceeds the bound.
pub async fn read(path: &Path) -> Result<Option<Vec<u8>>, WorkloadError> {
    #[cfg(feature = "simulation")]
    if let Some(file) = simulation::machine(|machine| machine.read(path)) {
        return Ok(file);
    }
    let path = path.to_owned();
    blocking(move || files::read(&path)).await
}

/// Runs file operations on a blocking thread, so that a slow disk does not delay network I/O.
///
/// Returns `None` if they panic.
pub async fn on_blocking_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    #[cfg(feature = "simulation")]
    if simulation::machine(|_| ()).is_some() {
        return Some(work());
    }
    tokio::task::spawn_blocking(work).await.ok()
}

/// A service of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Service {
    /// valkey-server.
    Server,
    /// Sentinel, which monitors all servers.
    Sentinel,
    /// The charm's watcher.
    Watch,
    /// The charm's process for backups, which runs only while there is a store.
    Backup,
}

impl Service {
    /// All services, in the order in which they start.
    pub const ALL: [Self; 4] = [Self::Server, Self::Sentinel, Self::Watch, Self::Backup];

    /// Returns whether the service runs the charm's own program, as the charm's user and in its container.
    #[must_use]
    pub const fn is_charm(self) -> bool {
        matches!(self, Self::Watch | Self::Backup)
    }

    /// Returns the name, as used in log and pid files.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Sentinel => "sentinel",
            Self::Watch => "watch",
            Self::Backup => "backup",
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The command of a service. Other users can read its arguments and environment: never put secrets there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Launch {
    /// The program. Without a `/` it is looked up in `PATH`.
    pub program: PathBuf,
    /// Its arguments.
    pub args: Vec<OsString>,
    /// Variables in addition to the inherited ones.
    pub environment: Vec<(String, String)>,
    /// Host name or address, and port, on which the service accepts connections. Used for readiness checks.
    pub serves: Option<(String, u16)>,
}

impl Launch {
    /// Runs `program` with `args`.
    pub fn new(
        program: impl Into<PathBuf>,
        args: impl IntoIterator<Item = impl Into<OsString>>,
    ) -> Self {
        Self {
            program: program.into(),
            args: args.into_iter().map(Into::into).collect(),
            environment: Vec::new(),
            serves: None,
        }
    }

    /// Sets the host and port on which the service accepts connections.
    #[must_use]
    pub fn serving_on(mut self, host: impl Into<String>, port: u16) -> Self {
        self.serves = Some((host.into(), port));
        self
    }
}

/// A signal to a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// SIGTERM: stop in an orderly way.
    Terminate,
    /// SIGINT: stop in an orderly way.
    Interrupt,
    /// SIGHUP. Its meaning depends on the program.
    Hangup,
    /// SIGUSR1. Its meaning depends on the program.
    User1,
    /// SIGKILL: end immediately without saving.
    Kill,
    /// SIGSTOP: freeze.
    Freeze,
    /// SIGCONT: resume after a freeze.
    Thaw,
}

/// How to stop a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stop {
    /// The signal that asks the service to stop.
    pub signal: Signal,
    /// The grace period.
    pub grace: Duration,
    /// Whether to kill the service after the grace period. Unsaved data is lost then.
    pub then_kill: bool,
}

impl Stop {
    /// Stops in an orderly way, and never kills.
    #[must_use]
    pub fn gently(grace: Duration) -> Self {
        Self {
            signal: Signal::Terminate,
            grace,
            then_kill: false,
        }
    }

    /// Stops in an orderly way, and kills after `grace`.
    #[must_use]
    pub fn surely(grace: Duration) -> Self {
        Self {
            signal: Signal::Terminate,
            grace,
            then_kill: true,
        }
    }
}

/// The result of stopping a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stopped {
    /// The service was not running.
    Before,
    /// The service ended after the signal.
    Ended,
    /// The service was killed.
    Killed,
}

/// The running process of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Running {
    /// Its process id; `None` if it runs in another container.
    pub pid: Option<u32>,
    /// When it was started.
    pub since: Timestamp,
}

/// Whether a service runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceStatus {
    /// It runs (or is frozen).
    Running(Running),
    /// It does not run. A zombie counts as stopped.
    Stopped,
}

impl ServiceStatus {
    /// Returns whether the service runs.
    #[must_use]
    pub fn is_running(self) -> bool {
        matches!(self, Self::Running(_))
    }
}

/// The interface that all ways of running processes implement.
///
/// Every method is safe to repeat. Paths are those of [`Backend::layout`].
/// Operations on files only have a default implementation, which all backends share.
#[allow(
    async_fn_in_trait,
    reason = "a contract for this crate's own types, which are used by name"
)]
pub trait Backend {
    /// Returns the paths of the unit.
    fn layout(&self) -> &Layout;

    /// Creates the directories, accessible by this user only.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if one cannot be created.
    async fn make_dirs(&self) -> Result<(), WorkloadError>;

    /// Starts a service, unless it runs already.
    ///
    /// Returns once the process has run for a short moment. It may not accept connections yet.
    ///
    /// # Errors
    ///
    /// [`WorkloadError`] if the service cannot be started or ends at once. The error contains the end of its log.
    async fn start(&self, service: Service, launch: &Launch) -> Result<Running, WorkloadError>;

    /// Returns whether a service runs.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the state cannot be determined.
    async fn status(&self, service: Service) -> Result<ServiceStatus, WorkloadError>;

    /// Stops a service and waits for its end.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::StillRunning`] if it does not end in time.
    async fn stop(&self, service: Service, how: Stop) -> Result<Stopped, WorkloadError>;

    /// Sends a signal to a service.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::NotRunning`] if the service does not run.
    async fn signal(&self, service: Service, signal: Signal) -> Result<(), WorkloadError>;

    /// Waits until a service has ended, without a time limit. Returns at once if it does not run.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::Process`] if the process cannot be watched.
    async fn exited(&self, service: Service) -> Result<(), WorkloadError>;

    /// Replaces a file atomically: after a power loss it has either the old or the new content.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be written.
    async fn write(&self, path: &Path, bytes: &[u8], mode: u32) -> Result<(), WorkloadError>;

    /// Reads a file; `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be read, [`WorkloadError::TooLarge`] if it exceeds the bound.
    async fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, WorkloadError> {
        read(path).await
    }

    /// Removes a file if it exists.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be removed.
    async fn remove(&self, path: &Path) -> Result<(), WorkloadError> {
        files::remove(path)
    }

    /// Preserves the data set under a name with the time and `label`; `None` if there is no data.
    ///
    /// The preserved set becomes visible only when it is complete. Then older sets beyond the limit are deleted.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::NoSpaceToPreserve`] if a second copy would not fit. Nothing has changed then.
    async fn preserve_data(
        &self,
        label: &str,
        keep: Keep,
    ) -> Result<Option<PathBuf>, WorkloadError> {
        let (layout, label) = (self.layout().clone(), label.to_owned());
        blocking(move || preserved::preserve_data(&layout, &label, keep)).await
    }

    /// The name of [`Backend::preserve_data`] in earlier releases.
    #[doc(hidden)]
    async fn keep_aside(&self, label: &str, keep: Keep) -> Result<Option<PathBuf>, WorkloadError> {
        self.preserve_data(label, keep).await
    }

    /// Deletes the append-only file of a stopped server, all parts at once.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be deleted.
    async fn discard_log(&self) -> Result<(), WorkloadError> {
        let layout = self.layout().clone();
        blocking(move || data::discard_log(&layout)).await
    }

    /// Returns how many bytes this user can still write to the storage.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the system does not report it.
    async fn free_space_bytes(&self) -> Result<u64, WorkloadError> {
        files::free_space_bytes(self.layout().storage())
    }

    /// Returns which data is in the data directory.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be read.
    async fn data_presence(&self) -> Result<DataPresence, WorkloadError> {
        let layout = self.layout().clone();
        blocking(move || data::presence(&layout)).await
    }

    /// Checks that a server can use the data directory, by writing a small file among other things.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::DataDir`] with the reason and a remedy.
    async fn check_data_dir(&self) -> Result<(), WorkloadError> {
        let layout = self.layout().clone();
        blocking(move || data::check(&layout).map_err(WorkloadError::from)).await
    }

    /// Records that the server is about to load the data set.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if its files cannot be listed or the record cannot be written.
    async fn begin_loading(&self) -> Result<(), WorkloadError> {
        let layout = self.layout().clone();
        blocking(move || loading::begin(&layout)).await
    }

    /// Records that the server has loaded the data set, or ended for a reason other than its files.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the record cannot be removed.
    async fn end_loading(&self) -> Result<(), WorkloadError> {
        let layout = self.layout().clone();
        blocking(move || loading::end(&layout)).await
    }

    /// Records the server's error message about a data set that it cannot read.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if its files cannot be listed or the record cannot be written.
    async fn note_unreadable(&self, said: &str) -> Result<(), WorkloadError> {
        let (layout, said) = (self.layout().clone(), said.to_owned());
        blocking(move || loading::failed(&layout, &said)).await
    }

    /// Returns why the server cannot read the data set; `None` if it may try.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the files cannot be listed.
    async fn unreadable(&self) -> Result<Option<String>, WorkloadError> {
        let layout = self.layout().clone();
        blocking(move || loading::trouble(&layout)).await
    }

    /// Prepares links to the files of the data set, unless the current files are pinned already.
    ///
    /// The caller checks that the server has been the primary until then, and confirms with [`Backend::confirm_pin`].
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the files cannot be linked or the server is replacing them.
    async fn pin(&self) -> Result<Pin, WorkloadError> {
        let layout = self.layout().clone();
        blocking(move || pinned::prepare(&layout)).await
    }

    /// Replaces the pinned data set with the one that [`Backend::pin`] prepared.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if nothing was prepared.
    async fn confirm_pin(&self) -> Result<(), WorkloadError> {
        let layout = self.layout().clone();
        blocking(move || pinned::confirm(&layout)).await
    }

    /// Returns the replication id and the offset in bytes of the live snapshot;
    /// `None` if there is none or it does not contain them.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the blocking task fails.
    async fn saved_position(&self) -> Result<Option<(String, u64)>, WorkloadError> {
        let path = self.layout().snapshot();
        blocking(move || Ok(snapshot::position(&path))).await
    }

    /// Writes the description of the pinned data set.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if no data set is pinned.
    async fn write_about_pinned(&self, about: &[u8]) -> Result<(), WorkloadError> {
        let (layout, about) = (self.layout().clone(), about.to_owned());
        blocking(move || pinned::describe(&layout, &about)).await
    }

    /// Reads the description of the pinned data set; `None` if there is none.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be read.
    async fn read_about_pinned(&self) -> Result<Option<Vec<u8>>, WorkloadError> {
        let layout = self.layout().clone();
        blocking(move || pinned::about(&layout)).await
    }

    /// Deletes the links of the pinned data set, if there is one.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if they cannot be deleted.
    async fn unpin(&self) -> Result<(), WorkloadError> {
        let layout = self.layout().clone();
        blocking(move || pinned::unpin(&layout)).await
    }

    /// Turns the pinned data set into a preserved one with the description `about`; `None` if no data set is pinned.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be renamed.
    async fn preserve_pinned_as(
        &self,
        label: &str,
        about: &[u8],
    ) -> Result<Option<PathBuf>, WorkloadError> {
        let (layout, label, about) = (self.layout().clone(), label.to_owned(), about.to_owned());
        blocking(move || pinned::preserve(&layout, &label, &about)).await
    }

    /// Lists the preserved data sets, oldest first.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the blocking task fails.
    async fn preserved_sets(&self) -> Result<Vec<PreservedSet>, WorkloadError> {
        let layout = self.layout().clone();
        blocking(move || Ok(preserved::list(&layout))).await
    }

    /// Finds the server's binary and its version.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::MissingBinary`] or [`WorkloadError::Version`].
    async fn server(&self) -> Result<ServerBinary, WorkloadError>;

    /// Returns a fingerprint of the program and the settings with which a service would be started now.
    ///
    /// It changes with the build of the program, its permissions and its limits, and is the same on all machines
    /// with the same ones. If it differs from the fingerprint at the last start, the service needs a restart.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the settings cannot be read.
    async fn fingerprint(
        &self,
        _service: Service,
        build: &Build,
        _launch: &Launch,
    ) -> Result<String, WorkloadError> {
        Ok(build.digest.clone())
    }

    /// Rotates log files that are too large, while the services keep running.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if a log cannot be rotated.
    async fn bound_logs(&self) -> Result<(), WorkloadError>;
}

/// The ways in which processes are run.
#[derive(Debug, Clone)]
#[allow(
    clippy::large_enum_variant,
    reason = "a process has one or two of them, never a list"
)]
pub enum Workload {
    /// Plain processes with pid files.
    Process(ProcessWorkload),
    /// systemd services.
    Systemd(SystemdWorkload),
    /// Pebble services in another container of the same pod.
    Pebble(PebbleWorkload),
    /// The model of a machine.
    #[cfg(feature = "simulation")]
    Simulated(simulation::SimulatedWorkload),
}

/// The kind of a [`Workload`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Plain processes with pid files.
    #[default]
    Process,
    /// systemd services.
    Systemd,
    /// Pebble services in another container of the same pod.
    Pebble,
}

impl Kind {
    /// Returns whether the units are Kubernetes pods.
    #[must_use]
    pub const fn is_pod(self) -> bool {
        match self {
            Self::Process | Self::Systemd => false,
            Self::Pebble => true,
        }
    }
}

/// Forwards a call to the backend in use.
macro_rules! each {
    ($self:ident, $backend:ident => $call:expr) => {
        match $self {
            Workload::Process($backend) => $call,
            Workload::Systemd($backend) => $call,
            Workload::Pebble($backend) => $call,
            #[cfg(feature = "simulation")]
            Workload::Simulated($backend) => $call,
        }
    };
}

impl Backend for Workload {
    fn layout(&self) -> &Layout {
        each!(self, backend => backend.layout())
    }

    async fn make_dirs(&self) -> Result<(), WorkloadError> {
        each!(self, backend => backend.make_dirs().await)
    }

    async fn start(&self, service: Service, launch: &Launch) -> Result<Running, WorkloadError> {
        each!(self, backend => backend.start(service, launch).await)
    }

    async fn status(&self, service: Service) -> Result<ServiceStatus, WorkloadError> {
        each!(self, backend => backend.status(service).await)
    }

    async fn stop(&self, service: Service, how: Stop) -> Result<Stopped, WorkloadError> {
        each!(self, backend => backend.stop(service, how).await)
    }

    async fn signal(&self, service: Service, signal: Signal) -> Result<(), WorkloadError> {
        each!(self, backend => backend.signal(service, signal).await)
    }

    async fn exited(&self, service: Service) -> Result<(), WorkloadError> {
        each!(self, backend => backend.exited(service).await)
    }

    async fn write(&self, path: &Path, bytes: &[u8], mode: u32) -> Result<(), WorkloadError> {
        each!(self, backend => backend.write(path, bytes, mode).await)
    }

    async fn remove(&self, path: &Path) -> Result<(), WorkloadError> {
        each!(self, backend => backend.remove(path).await)
    }

    async fn preserve_data(
        &self,
        label: &str,
        keep: Keep,
    ) -> Result<Option<PathBuf>, WorkloadError> {
        each!(self, backend => backend.preserve_data(label, keep).await)
    }

    async fn discard_log(&self) -> Result<(), WorkloadError> {
        each!(self, backend => backend.discard_log().await)
    }

    async fn free_space_bytes(&self) -> Result<u64, WorkloadError> {
        each!(self, backend => backend.free_space_bytes().await)
    }

    async fn data_presence(&self) -> Result<DataPresence, WorkloadError> {
        each!(self, backend => backend.data_presence().await)
    }

    async fn check_data_dir(&self) -> Result<(), WorkloadError> {
        each!(self, backend => backend.check_data_dir().await)
    }

    async fn begin_loading(&self) -> Result<(), WorkloadError> {
        each!(self, backend => backend.begin_loading().await)
    }

    async fn end_loading(&self) -> Result<(), WorkloadError> {
        each!(self, backend => backend.end_loading().await)
    }

    async fn note_unreadable(&self, said: &str) -> Result<(), WorkloadError> {
        each!(self, backend => backend.note_unreadable(said).await)
    }

    async fn unreadable(&self) -> Result<Option<String>, WorkloadError> {
        each!(self, backend => backend.unreadable().await)
    }

    async fn pin(&self) -> Result<Pin, WorkloadError> {
        each!(self, backend => backend.pin().await)
    }

    async fn confirm_pin(&self) -> Result<(), WorkloadError> {
        each!(self, backend => backend.confirm_pin().await)
    }

    async fn saved_position(&self) -> Result<Option<(String, u64)>, WorkloadError> {
        each!(self, backend => backend.saved_position().await)
    }

    async fn write_about_pinned(&self, about: &[u8]) -> Result<(), WorkloadError> {
        each!(self, backend => backend.write_about_pinned(about).await)
    }

    async fn read_about_pinned(&self) -> Result<Option<Vec<u8>>, WorkloadError> {
        each!(self, backend => backend.read_about_pinned().await)
    }

    async fn unpin(&self) -> Result<(), WorkloadError> {
        each!(self, backend => backend.unpin().await)
    }

    async fn preserve_pinned_as(
        &self,
        label: &str,
        about: &[u8],
    ) -> Result<Option<PathBuf>, WorkloadError> {
        each!(self, backend => backend.preserve_pinned_as(label, about).await)
    }

    async fn preserved_sets(&self) -> Result<Vec<PreservedSet>, WorkloadError> {
        each!(self, backend => backend.preserved_sets().await)
    }

    async fn server(&self) -> Result<ServerBinary, WorkloadError> {
        each!(self, backend => backend.server().await)
    }

    async fn fingerprint(
        &self,
        service: Service,
        build: &Build,
        launch: &Launch,
    ) -> Result<String, WorkloadError> {
        each!(self, backend => backend.fingerprint(service, build, launch).await)
    }

    async fn bound_logs(&self) -> Result<(), WorkloadError> {
        each!(self, backend => backend.bound_logs().await)
    }
}

impl Workload {
    /// Creates the workload of the Juju unit `unit`.
    #[must_use]
    pub fn new(kind: Kind, layout: Layout, unit: &str) -> Self {
        #[cfg(feature = "simulation")]
        if simulation::machine(|_| ()).is_some() {
            return Self::Simulated(simulation::SimulatedWorkload::new(layout));
        }
        match kind {
            Kind::Process => Self::Process(ProcessWorkload::new(layout)),
            Kind::Systemd => Self::Systemd(SystemdWorkload::new(layout, unit)),
            Kind::Pebble => Self::Pebble(PebbleWorkload::new(layout)),
        }
    }

    /// Returns the kind of this workload.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::Process(_) => Kind::Process,
            Self::Systemd(_) => Kind::Systemd,
            Self::Pebble(_) => Kind::Pebble,
            // The model stands for a machine with systemd.
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => Kind::Systemd,
        }
    }

    /// Returns the memory in bytes to which a percentage in the option `maxmemory` refers; `None` if it is unknown.
    ///
    /// This is the machine's memory, or the limit of the control group if that is smaller.
    #[must_use]
    pub fn memory_bytes(&self) -> Option<u64> {
        match self {
            Self::Process(_) | Self::Systemd(_) => memory::here(),
            Self::Pebble(pebble) => pebble.memory_bytes(),
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => None,
        }
    }

    /// Allows the server's pod to end without waiting for the charm any longer. Does nothing outside of a pod.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the marker file cannot be removed.
    pub async fn let_pod_end(&self) -> Result<(), WorkloadError> {
        match self {
            Self::Process(_) | Self::Systemd(_) => Ok(()),
            Self::Pebble(pebble) => pebble.let_pod_end().await,
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => Ok(()),
        }
    }

    /// Uses up a hook's permission to start the server. Returns whether there was a valid one, which only systemd needs.
    #[must_use]
    pub fn take_permit(&self) -> bool {
        match self {
            Self::Systemd(systemd) => systemd.take_permit(),
            Self::Process(_) | Self::Pebble(_) => false,
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => {
                simulation::machine(|machine| machine.take_permit()).unwrap_or(false)
            }
        }
    }

    /// Reads the identity document next to the data; `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::Document`] if it does not have the expected form.
    pub async fn read_identity<T: DeserializeOwned>(&self) -> Result<Option<T>, WorkloadError> {
        let path = self.layout().identity();
        let Some(bytes) = self.read(&path).await? else {
            return Ok(None);
        };
        serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|source| WorkloadError::Document { path, source })
    }

    /// Replaces the identity document next to the data.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::Document`] if it cannot be converted to JSON, [`WorkloadError::File`] if it cannot be written.
    pub async fn write_identity<T: Serialize>(&self, document: &T) -> Result<(), WorkloadError> {
        let path = self.layout().identity();
        match serde_json::to_vec_pretty(document) {
            Ok(bytes) => self.write(&path, &bytes, 0o600).await,
            Err(source) => Err(WorkloadError::Document { path, source }),
        }
    }

    /// Returns the error for a data set that the server cannot read, with a remedy for the user.
    #[must_use]
    pub fn unreadable_error(&self, reason: String) -> WorkloadError {
        let layout = self.layout();
        let manifest = layout.append_only_manifest();
        let log = beneath::metadata(&manifest).is_ok();
        let repair = if !log || reason.contains("RDB") || reason.contains("CRITICAL") {
            "put a backup in its place, or remove what is damaged".to_owned()
        } else {
            format!("run `valkey-check-aof --fix {}`", manifest.display())
        };
        WorkloadError::Unreadable {
            reason,
            data: layout.data(),
            repair,
        }
    }

    /// Returns whether the live snapshot has the replication id `history`.
    ///
    /// If so, the data set continues that history, even if its files have changed since they were pinned.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the blocking task fails.
    pub async fn is_of_history(&self, history: &str) -> Result<bool, WorkloadError> {
        let found = self.saved_position().await?;
        Ok(found.is_some_and(|(of, _)| of == history))
    }

    /// Writes a description of the pinned data set.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if no data set is pinned,
    /// [`WorkloadError::Document`] if `about` cannot be converted to JSON.
    pub async fn describe_pinned<T: Serialize>(&self, about: &T) -> Result<(), WorkloadError> {
        let about = self.document(about)?;
        self.write_about_pinned(&about).await
    }

    /// Reads the description of the pinned data set; `None` if no data set is pinned or it has no description.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be read.
    pub async fn pinned<T: DeserializeOwned>(&self) -> Result<Option<T>, WorkloadError> {
        let about = self.read_about_pinned().await?;
        Ok(about.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Turns the pinned data set into a preserved one, like
    /// [`Backend::preserve_data`]; `None` if no data set is pinned.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if it cannot be renamed,
    /// [`WorkloadError::Document`] if `about` cannot be converted to JSON.
    pub async fn preserve_pinned<T: Serialize>(
        &self,
        label: &str,
        about: &T,
    ) -> Result<Option<PathBuf>, WorkloadError> {
        let about = self.document(about)?;
        self.preserve_pinned_as(label, &about).await
    }

    fn document<T: Serialize>(&self, document: &T) -> Result<Vec<u8>, WorkloadError> {
        serde_json::to_vec_pretty(document).map_err(|source| WorkloadError::Document {
            path: self.layout().kept(),
            source,
        })
    }
}
