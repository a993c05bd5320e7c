//! A model of a machine in place of its processes, files and clocks, for simulations of a charm's own code.
//!
//! Within [`within`], [`Workload::new`](crate::Workload::new) returns a backend that asks a [`Machine`], and so do the
//! functions of [`machine`](crate::machine). Which files a data set consists of, the model says with one number that
//! changes when the server replaces them.

use std::{
    ffi::OsString,
    io,
    net::IpAddr,
    path::{Path, PathBuf},
    pin::Pin,
    process::ExitStatus,
    rc::Rc,
    time::Duration,
};

use crate::{
    Backend, Build, DataDirError, DataPresence, Keep, Launch, Layout, PreservedSet, Running,
    ServerBinary, Service, ServiceStatus, Signal, Stop, Stopped, WorkloadError,
    limits::PRESERVED_SETS_MAX, machine, pinned::Pin as PinResult, preserved,
};

/// Something that takes time.
pub type Pending<T> = Pin<Box<dyn Future<Output = T>>>;

/// A machine, as the charm's processes on it reach it.
pub trait Machine {
    /// Returns the time since 1970 by its clock.
    fn unix_time(&self) -> Duration;

    /// Returns the time since it started, with the time in which it stood still.
    fn running_time(&self) -> Duration;

    /// Returns whether it has an address.
    fn has_address(&self, address: IpAddr) -> bool;

    /// Runs the charm's own program with other arguments.
    fn run(&self, arguments: Vec<OsString>) -> Pending<ExitStatus>;

    /// Reads a file.
    fn read(&self, path: &Path) -> Option<Vec<u8>>;

    /// Replaces a file.
    ///
    /// # Errors
    ///
    /// When the disk is full or gone.
    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, path: &Path);

    /// Returns how long it takes to write the file at `path`.
    fn write_time(&self, _path: &Path) -> Duration {
        Duration::ZERO
    }

    /// Lists the files below a directory.
    fn files(&self, directory: &Path) -> Vec<PathBuf>;

    /// Returns which data is in the data directory.
    fn data(&self) -> DataPresence;

    /// Returns a number that changes when the server replaces the files of its data set; `None` without a data set.
    fn data_files(&self) -> Option<u64>;

    /// Removes the data set of a server that is stopped.
    fn remove_data(&self);

    /// Returns the replication id and the offset of the snapshot.
    fn saved_position(&self) -> Option<(String, u64)>;

    /// Uses up a hook's permission to start the server.
    fn take_permit(&self) -> bool;

    /// Returns whether a service runs.
    fn status(&self, service: Service) -> ServiceStatus;

    /// Starts a service.
    fn start(&self, service: Service) -> Pending<Result<Running, WorkloadError>>;

    /// Stops a service.
    fn stop(&self, service: Service, how: Stop) -> Pending<Result<Stopped, WorkloadError>>;

    /// Sends a signal to a service; returns whether it runs.
    fn signal(&self, service: Service, signal: Signal) -> bool;

    /// Waits for the end of a service.
    fn exited(&self, service: Service) -> Pending<()>;
}

tokio::task_local! {
    static MACHINE: Rc<dyn Machine>;
}

/// Runs `future` on `machine`.
pub async fn within<F: Future>(machine: Rc<dyn Machine>, future: F) -> F::Output {
    MACHINE.scope(machine, future).await
}

/// Calls `ask` with the machine of the simulation; nothing outside of one.
pub(crate) fn machine<T>(ask: impl FnOnce(&Rc<dyn Machine>) -> T) -> Option<T> {
    MACHINE.try_with(ask).ok()
}

/// Runs services, and keeps files, on the machine of a simulation.
#[derive(Debug, Clone)]
pub struct SimulatedWorkload {
    layout: Layout,
}

/// What the model calls the program of the server.
const SERVER: &str = "/simulated/valkey-server";

impl SimulatedWorkload {
    pub(crate) const fn new(layout: Layout) -> Self {
        Self { layout }
    }

    /// Returns the file that says which files of a data set are pinned.
    fn pinned(&self) -> PathBuf {
        self.layout.kept().join(".held/files")
    }

    /// Returns the file for those that are to be pinned next.
    fn prepared(&self) -> PathBuf {
        self.layout.kept().join(".prepared/files")
    }

    /// Returns the file that describes the pinned data set.
    fn about_pinned(&self) -> PathBuf {
        self.layout.kept().join(".held/about.json")
    }

    /// Keeps a data set with its description, and only the newest ones.
    fn preserve(&self, label: &str, about: Option<&[u8]>) -> Result<PathBuf, WorkloadError> {
        let set = self
            .layout
            .kept()
            .join(preserved::name(machine::now(), label));
        // A set without a description is a directory with data in it, which has to be found, too.
        let file = set.join(about.map_or("files", |_| preserved::ABOUT));
        write(&file, about.unwrap_or_default())?;
        let sets = self.sets();
        let surplus = sets.len().saturating_sub(PRESERVED_SETS_MAX);
        for old in &sets[..surplus] {
            for file in ask(|machine| machine.files(old)) {
                ask(|machine| machine.remove(&file));
            }
        }
        Ok(set)
    }

    /// Returns the directories of the preserved data sets, oldest first.
    fn sets(&self) -> Vec<PathBuf> {
        let kept = self.layout.kept();
        let is_set = |name: &str| name.starts_with(|first: char| first.is_ascii_digit());
        let mut sets: Vec<PathBuf> = ask(|machine| machine.files(&kept))
            .into_iter()
            .filter_map(|file| file.parent().map(Path::to_owned))
            .filter(|set| {
                set.file_name()
                    .and_then(|name| name.to_str())
                    .is_some_and(is_set)
            })
            .collect();
        sets.sort();
        sets.dedup();
        sets
    }
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), WorkloadError> {
    ask(|machine| machine.write(path, bytes)).map_err(WorkloadError::file("write", path))
}

/// Calls `ask` with the machine.
///
/// # Panics
///
/// Outside of a simulation, where nobody has such a workload.
fn ask<T>(ask: impl FnOnce(&Rc<dyn Machine>) -> T) -> T {
    MACHINE.with(ask)
}

impl Backend for SimulatedWorkload {
    fn layout(&self) -> &Layout {
        &self.layout
    }

    async fn make_dirs(&self) -> Result<(), WorkloadError> {
        Ok(())
    }

    async fn start(&self, service: Service, _launch: &Launch) -> Result<Running, WorkloadError> {
        ask(|machine| machine.start(service)).await
    }

    async fn status(&self, service: Service) -> Result<ServiceStatus, WorkloadError> {
        Ok(ask(|machine| machine.status(service)))
    }

    async fn stop(&self, service: Service, how: Stop) -> Result<Stopped, WorkloadError> {
        ask(|machine| machine.stop(service, how)).await
    }

    async fn signal(&self, service: Service, signal: Signal) -> Result<(), WorkloadError> {
        let runs = ask(|machine| machine.signal(service, signal));
        runs.then_some(())
            .ok_or(WorkloadError::NotRunning { service })
    }

    async fn exited(&self, service: Service) -> Result<(), WorkloadError> {
        ask(|machine| machine.exited(service)).await;
        Ok(())
    }

    async fn write(&self, path: &Path, bytes: &[u8], _mode: u32) -> Result<(), WorkloadError> {
        let takes = ask(|machine| machine.write_time(path));
        if !takes.is_zero() {
            tokio::time::sleep(takes).await;
        }
        write(path, bytes)
    }

    async fn remove(&self, path: &Path) -> Result<(), WorkloadError> {
        ask(|machine| machine.remove(path));
        Ok(())
    }

    async fn server(&self) -> Result<ServerBinary, WorkloadError> {
        Ok(ServerBinary {
            path: SERVER.into(),
            version: "8.0.1".to_owned(),
            build: Some(Build {
                digest: "simulated".to_owned(),
                notifies: true,
            }),
        })
    }

    async fn bound_logs(&self) -> Result<(), WorkloadError> {
        Ok(())
    }
}

#[allow(
    clippy::unnecessary_wraps,
    clippy::unused_self,
    reason = "they answer in place of the data directory"
)]
impl SimulatedWorkload {
    pub(crate) fn preserve_data(
        &self,
        label: &str,
        keep: Keep,
    ) -> Result<Option<PathBuf>, WorkloadError> {
        if ask(|machine| machine.data_files()).is_none() {
            return Ok(None);
        }
        let set = self.preserve(label, None)?;
        if keep == Keep::Move {
            ask(|machine| machine.remove_data());
        }
        Ok(Some(set))
    }

    pub(crate) fn discard_log(&self) -> Result<(), WorkloadError> {
        ask(|machine| machine.remove(&self.layout.append_only_dir()));
        Ok(())
    }

    pub(crate) fn free_space_bytes(&self) -> Result<u64, WorkloadError> {
        Ok(u64::MAX)
    }

    pub(crate) fn data_presence(&self) -> Result<DataPresence, WorkloadError> {
        Ok(ask(|machine| machine.data()))
    }

    pub(crate) fn check_data_dir(&self) -> Result<(), WorkloadError> {
        let data = self.layout.data();
        let probe = data.join(".write-test");
        ask(|machine| machine.write(&probe, b"."))
            .map_err(|error| DataDirError::of(&data, error))?;
        ask(|machine| machine.remove(&probe));
        Ok(())
    }

    pub(crate) fn pin(&self) -> Result<PinResult, WorkloadError> {
        let Some(live) = ask(|machine| machine.data_files()) else {
            return Ok(PinResult::Nothing);
        };
        let live = live.to_le_bytes();
        if ask(|machine| machine.read(&self.pinned())).as_deref() == Some(&live) {
            return Ok(PinResult::Pinned);
        }
        write(&self.prepared(), &live)?;
        Ok(PinResult::Prepared)
    }

    pub(crate) fn confirm_pin(&self) -> Result<(), WorkloadError> {
        if let Some(files) = ask(|machine| machine.read(&self.prepared())) {
            self.unpin()?;
            write(&self.pinned(), &files)?;
        }
        Ok(())
    }

    pub(crate) fn saved_position(&self) -> Result<Option<(String, u64)>, WorkloadError> {
        Ok(ask(|machine| machine.saved_position()))
    }

    pub(crate) fn write_about_pinned(&self, about: &[u8]) -> Result<(), WorkloadError> {
        write(&self.about_pinned(), about)
    }

    pub(crate) fn read_about_pinned(&self) -> Result<Option<Vec<u8>>, WorkloadError> {
        Ok(ask(|machine| machine.read(&self.about_pinned())))
    }

    pub(crate) fn unpin(&self) -> Result<(), WorkloadError> {
        for file in [self.prepared(), self.pinned(), self.about_pinned()] {
            ask(|machine| machine.remove(&file));
        }
        Ok(())
    }

    pub(crate) fn preserve_pinned_as(
        &self,
        label: &str,
        about: &[u8],
    ) -> Result<Option<PathBuf>, WorkloadError> {
        if ask(|machine| machine.read(&self.pinned())).is_none() {
            return Ok(None);
        }
        let set = self.preserve(label, Some(about))?;
        self.unpin()?;
        Ok(Some(set))
    }

    pub(crate) fn preserved_sets(&self) -> Result<Vec<PreservedSet>, WorkloadError> {
        let set = |path: PathBuf| PreservedSet {
            about: ask(|machine| machine.read(&path.join(preserved::ABOUT))),
            path,
        };
        Ok(self.sets().into_iter().map(set).collect())
    }
}
