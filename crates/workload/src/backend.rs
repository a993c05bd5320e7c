//! What each way of running processes implements.

use std::path::Path;

use crate::{
    Build, Launch, Layout, Running, ServerBinary, Service, ServiceStatus, Signal, Stop, Stopped,
    WorkloadError, files, read,
};

/// The interface that all ways of running processes implement.
///
/// Every method is safe to repeat. Paths are those of [`Backend::layout`].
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
