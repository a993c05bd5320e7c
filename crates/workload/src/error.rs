//! Errors of processes and files. Each text says what to do, if a person can do something.

use std::io;

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use super::pebble::PebbleError;
use super::{SERVER_VARIABLE, Service};
use crate::complaint::{Complaint, last_message};

/// An error of a process or file.
#[derive(Debug, thiserror::Error)]
pub enum WorkloadError {
    /// The program does not exist.
    #[error(
        "cannot find the program {}: install it, or set {SERVER_VARIABLE} to the server's binary",
        .program.display()
    )]
    MissingBinary {
        /// The program.
        program: PathBuf,
    },
    /// The program exists but cannot be run.
    #[error("cannot run {}: is it an executable program for this machine?", .program.display())]
    NotExecutable {
        /// The program.
        program: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Another process listens on a port that the service needs.
    #[error(
        "cannot start {service}: its port is in use; stop the other process that listens on it. Its log: {log}"
    )]
    PortInUse {
        /// The service.
        service: Service,
        /// The end of its log.
        log: String,
    },
    /// The service may not read or write a file that it needs.
    #[error(
        "cannot start {service}: it lacks a permission; check the owner and mode of its files. Its log: {log}"
    )]
    Forbidden {
        /// The service.
        service: Service,
        /// The end of its log.
        log: String,
    },
    /// There is no disk space left for the service.
    #[error(
        "cannot start {service}: the disk is full; free some space or grow the storage. Its log: {log}"
    )]
    DiskFull {
        /// The service.
        service: Service,
        /// The end of its log.
        log: String,
    },
    /// The server cannot read its data, and no other unit has a copy.
    #[error(
        "cannot start {}: it cannot read its data: {reason}; no other unit has a copy: back up {}, then {repair}",
        Service::Server, .data.display()
    )]
    Unreadable {
        /// The server's message.
        reason: String,
        /// The data directory.
        data: PathBuf,
        /// What a person can do.
        repair: String,
    },
    /// The service ended right after its start for another reason.
    #[error("cannot start {service}: it ended at once ({status}): {}. Its log: {log}", last_message(.log))]
    EndedAtOnce {
        /// The service.
        service: Service,
        /// Its exit status.
        status: ExitStatus,
        /// The end of its log.
        log: String,
    },
    /// The service did not stop in time.
    #[error(
        "cannot stop {service}{}: it still runs after {} s",
        .pid.map_or(String::new(), |pid| format!(" (process {pid})")),
        .waited.as_secs_f64()
    )]
    StillRunning {
        /// The service.
        service: Service,
        /// Its process, if known.
        pid: Option<u32>,
        /// How long the charm waited.
        waited: Duration,
    },
    /// The service does not run.
    #[error("cannot signal {service}: it does not run")]
    NotRunning {
        /// The service.
        service: Service,
    },
    /// The system refuses to start, signal or watch a process.
    #[error("cannot {what} the process of {service}")]
    Process {
        /// The operation.
        what: &'static str,
        /// The service.
        service: Service,
        /// The system's error.
        source: io::Error,
    },
    /// The system refuses to read or change a file.
    #[error("cannot {what} {}", .path.display())]
    File {
        /// The operation.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// A file exceeds the bound for its size.
    #[error("cannot read {}: it is larger than {limit_bytes} bytes", .path.display())]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// The bound in bytes.
        limit_bytes: u64,
    },
    /// A JSON document is damaged, or was written by another version.
    #[error("cannot read or write the JSON document {}", .path.display())]
    Document {
        /// The file.
        path: PathBuf,
        /// The JSON error.
        source: serde_json::Error,
    },
    /// A second copy of the data would not fit on the disk.
    #[error(
        "cannot preserve the data set: it needs {needed_bytes} bytes and {free_bytes} are free; \
         free some space or grow the storage"
    )]
    NoSpaceToPreserve {
        /// Space that the copy needs, including a margin.
        needed_bytes: u64,
        /// Free space.
        free_bytes: u64,
    },
    /// The server cannot use the data directory.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A program of the system failed.
    #[error("cannot run `{command}`: {reason}")]
    Tool {
        /// The command line.
        command: String,
        /// What went wrong.
        reason: String,
    },
    /// Pebble failed or refused a request.
    #[error(transparent)]
    Pebble(#[from] PebbleError),
    /// The server's binary does not report its version.
    #[error("cannot determine the version of {}: {reason}", .program.display())]
    Version {
        /// The binary.
        program: PathBuf,
        /// What went wrong.
        reason: String,
    },
}

impl WorkloadError {
    /// Separates the message from the end of a log in an error text.
    pub const LOG_MARK: &'static str = " Its log:";

    /// Returns whether a person has to change something on this machine before a retry can succeed.
    #[must_use]
    pub fn needs_person(&self) -> bool {
        match self {
            Self::MissingBinary { .. }
            | Self::NotExecutable { .. }
            | Self::PortInUse { .. }
            | Self::Forbidden { .. }
            | Self::DiskFull { .. }
            | Self::NoSpaceToPreserve { .. }
            | Self::Unreadable { .. }
            | Self::DataDir(_)
            | Self::Version { .. } => true,
            Self::EndedAtOnce { .. }
            | Self::StillRunning { .. }
            | Self::NotRunning { .. }
            | Self::Process { .. }
            | Self::Tool { .. }
            | Self::Pebble(_)
            | Self::File { .. }
            | Self::TooLarge { .. }
            | Self::Document { .. } => false,
        }
    }

    /// Returns the server's message about its data set, if that is why it ended.
    #[must_use]
    pub fn about_data(&self) -> Option<String> {
        let Self::EndedAtOnce {
            service: Service::Server,
            log,
            ..
        } = self
        else {
            return None;
        };
        let (complaint, message) = Complaint::in_log(log)?;
        (complaint == Complaint::Data).then_some(message)
    }

    /// Returns whether the server ended because of its settings or certificates for TLS.
    #[must_use]
    pub fn is_about_tls(&self) -> bool {
        // Messages of valkey-server 8.0.1 and 9.1.2: a setting that it does not know, or a file that it cannot use.
        const WORDS: [&str; 2] = [">>> 'tls-", "Failed to configure TLS"];
        matches!(self, Self::EndedAtOnce { service: Service::Server, log, .. } if WORDS.iter().any(|words| log.contains(words)))
    }

    /// Returns a function that adds the operation and the path to an I/O error.
    pub(super) fn file(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::File { what, path, source }
    }
}

/// Why the server cannot use a data directory.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// It does not exist.
    #[error("cannot use {}: it does not exist; is the storage attached and mounted?", .path.display())]
    Missing {
        /// The directory.
        path: PathBuf,
    },
    /// There is something else of this name.
    #[error("cannot use {}: it is not a directory; move it away", .path.display())]
    NotADirectory {
        /// The path.
        path: PathBuf,
    },
    /// There is something else in the place of a file of the data set.
    #[error("cannot use {}: {why}; move it away", .path.display())]
    Unfit {
        /// The path.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// It belongs to another user.
    #[error("cannot use {}: it belongs to user {owner}, the server runs as user {user}; run `chown -R {user}` on it", .path.display())]
    WrongOwner {
        /// The file or directory.
        path: PathBuf,
        /// Numeric id of its owner.
        owner: u32,
        /// Numeric id of this process's user.
        user: u32,
    },
    /// Its mode denies access to its owner.
    #[error("cannot use {}: its mode {mode:o} denies access to its owner; run `chmod u+rwX` on it", .path.display())]
    WrongMode {
        /// The file or directory.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The system denies access for another reason.
    #[error("cannot use {}: permission denied; check the owner, the mode and the security policy", .path.display())]
    Forbidden {
        /// The file or directory.
        path: PathBuf,
    },
    /// The file system is read-only.
    #[error("cannot write to {}: the file system is read-only; check the disk and the mount", .path.display())]
    ReadOnly {
        /// The directory.
        path: PathBuf,
    },
    /// The disk is full, or a quota is exhausted.
    #[error("cannot write to {}: the disk is full; free some space or grow the storage", .path.display())]
    Full {
        /// The directory.
        path: PathBuf,
    },
    /// Another I/O error, for instance of a broken disk.
    #[error("cannot use {}", .path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

impl DataDirError {
    /// Converts an I/O error.
    pub(super) fn of(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        match source.kind() {
            io::ErrorKind::NotFound => Self::Missing { path },
            io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => {
                Self::NotADirectory { path }
            }
            io::ErrorKind::InvalidData => Self::Unfit {
                path,
                why: source.to_string(),
            },
            io::ErrorKind::PermissionDenied => Self::Forbidden { path },
            io::ErrorKind::ReadOnlyFilesystem => Self::ReadOnly { path },
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full { path },
            _ => Self::Io { path, source },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn a_server_that_cannot_use_tls_is_recognised() {
        for (log, expected) in [
            (
                ">>> 'tls-port 6380' | Bad directive or wrong number of arguments",
                true,
            ),
            ("# Failed to configure TLS. Check logs for more info.", true),
            (
                ">>> 'foo 1' | Bad directive or wrong number of arguments",
                false,
            ),
        ] {
            let error = WorkloadError::EndedAtOnce {
                service: Service::Server,
                status: ExitStatus::from_raw(256),
                log: log.to_owned(),
            };
            assert_eq!(error.is_about_tls(), expected, "{log}");
        }
    }

    #[test]
    fn the_servers_message_about_its_files_is_found_in_its_log() {
        let m = "7:M 17 Dec 2026 18:37:05.159";
        for (log, expected, about_data) in [
            (
                format!("{m} * Done loading RDB | {m} # Bad file format reading the append only file a.aof: make a backup"),
                "Bad file format reading the append only file a.aof: make a backup",
                true,
            ),
            (
                format!("{m} # | *** FATAL AOF MANIFEST FILE ERROR *** | {m} # Found an empty AOF manifest"),
                "Found an empty AOF manifest",
                true,
            ),
            (
                format!("{m} # Can't handle RDB format version 99 | {m} # Fatal error loading the DB, check server logs. Exiting."),
                "Fatal error loading the DB, check server logs. Exiting.",
                false,
            ),
            (
                "*** FATAL CONFIG FILE ERROR *** | >>> 'foo 1' | Bad directive or wrong number of arguments".to_owned(),
                "Bad directive or wrong number of arguments",
                false,
            ),
            (
                "[offset 0] Unexpected EOF reading RDB file | [info] 0 keys read".to_owned(),
                "Unexpected EOF reading RDB file",
                true,
            ),
            ("(empty)".to_owned(), "(empty)", false),
        ] {
            let error = WorkloadError::EndedAtOnce {
                service: Service::Server,
                status: ExitStatus::from_raw(256),
                log: log.clone(),
            };
            assert_eq!(last_message(&log), expected, "{log}");
            assert_eq!(error.about_data().is_some(), about_data, "{log}");
            let text = error.to_string();
            let shown = text.split(WorkloadError::LOG_MARK).next().unwrap();
            assert!(shown.contains(expected), "{shown}");
        }
    }

    #[test]
    fn an_io_error_becomes_an_advice() {
        for (kind, expected) in [
            (io::ErrorKind::NotFound, "is the storage attached"),
            (io::ErrorKind::PermissionDenied, "permission denied"),
            (
                io::ErrorKind::ReadOnlyFilesystem,
                "the file system is read-only",
            ),
            (io::ErrorKind::StorageFull, "the disk is full"),
            (io::ErrorKind::QuotaExceeded, "the disk is full"),
            (io::ErrorKind::NotADirectory, "not a directory"),
        ] {
            let text = DataDirError::of(Path::new("/srv/data"), kind.into()).to_string();
            assert!(
                text.contains(expected) && text.contains("/srv/data"),
                "{kind:?}: {text}"
            );
        }
    }
}
