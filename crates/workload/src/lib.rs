//! Runs Valkey's processes on one machine or pod, and manages their files.
//!
//! [`Backend`] is the interface that all ways of running processes implement, and [`Workload`] is the enum of
//! them: plain processes, systemd and Pebble. This crate depends neither on Juju nor on Valkey's protocol.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod backend;
mod beneath;
mod complaint;
mod data;
mod data_directory;
mod data_file;
mod error;
mod files;
mod former_names;
pub mod install;
mod layout;
pub mod limits;
mod loading;
mod log_gap;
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
mod service;
#[cfg(feature = "simulation")]
pub mod simulation;
mod snapshot;
mod starts;
pub mod systemd;
mod workload;

use std::path::Path;

use files::blocking;

pub use backend::Backend;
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
pub use service::{Launch, Running, Service, ServiceStatus, Signal, Stop, Stopped};
pub use starts::LogMark;
pub use systemd::SystemdWorkload;
pub use workload::{Kind, Workload};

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
