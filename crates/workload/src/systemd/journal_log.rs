//! Reads what the charm's programs logged to the journal while no hook ran: the
//! pre-start check, the graceful shutdown and the watcher.
//!
//! Juju's log only contains the output of hooks. Each hook therefore copies the new lines of the journal into it.

#![allow(
    clippy::disallowed_methods,
    reason = "the system's own files, where only root writes"
)]

use super::names::Names;
use super::systemctl::journalctl;
use crate::limits::JOURNAL_LINES_MAX;
use crate::{Service, WorkloadError, files};

/// Journal filter by the name of the process. It excludes the lines of Valkey in the same service.
const PROGRAM: &str = "_COMM=valkey-operator";

/// One line of the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// Time of the line, by the machine's clock.
    pub at: String,
    /// Whether it is a warning or an error.
    pub warning: bool,
    /// The message without its level.
    pub text: String,
}

impl LogEntry {
    /// Parses a line of `journalctl --output=short-iso --no-hostname`; `None` if it continues another line.
    fn parse(line: &str) -> Option<Self> {
        let (head, said) = line.split_once("]: ")?;
        Self::of(head.split(' ').next()?, said)
    }

    /// Parses a line of a service's log file, which begins with its time.
    pub(crate) fn of_file(line: &str) -> Option<Self> {
        let (at, said) = line.split_once(' ')?;
        match at.parse::<jiff::Timestamp>() {
            Ok(_) => Self::of(at, said),
            // The last words of a process that failed.
            Err(_) => Self::of("unknown", line),
        }
    }

    fn of(at: &str, said: &str) -> Option<Self> {
        if at.is_empty() {
            return None;
        }
        let said = said.trim();
        let (level, rest) = said.split_once(' ').unwrap_or((said, ""));
        let (warning, text) = match level {
            "ERROR" | "WARN" => (true, rest),
            "INFO" | "DEBUG" | "TRACE" => (false, rest),
            _ => (false, said),
        };
        Some(Self {
            at: at.to_owned(),
            warning,
            text: text.trim().to_owned(),
        })
    }
}

/// Returns the lines since the last call, oldest first and at most [`JOURNAL_LINES_MAX`].
///
/// # Errors
///
/// [`WorkloadError`] if the journal cannot be read. The next call then starts from the beginning.
pub(super) async fn since_last(names: &Names) -> Result<Vec<LogEntry>, WorkloadError> {
    let cursor = names.journal_cursor();
    if let Some(place) = cursor.parent() {
        std::fs::create_dir_all(place)
            .map_err(WorkloadError::file("create the directory", place))?;
    }
    let [server, watch, backup, gateway] = [
        Service::Server,
        Service::Watch,
        Service::Backup,
        Service::Gateway,
    ]
    .map(|it| format!("--unit={}", names.service(it)));
    let read_on = format!("--cursor-file={}", cursor.display());
    let lines = format!("--lines={JOURNAL_LINES_MAX}");
    let arguments = [
        &read_on,
        &lines,
        "--output=short-iso",
        "--no-hostname",
        "--no-pager",
        "--quiet",
        &server,
        &watch,
        &backup,
        &gateway,
        PROGRAM,
    ];
    match journalctl(&arguments).await {
        Ok(text) => Ok(text.lines().filter_map(LogEntry::parse).collect()),
        Err(error) => {
            // If the stored position is no longer in the journal, every later call would fail, too.
            files::remove(&cursor)?;
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_the_journal_are_parsed() {
        let said = |at: &str, warning, text: &str| {
            Some(LogEntry {
                at: at.to_owned(),
                warning,
                text: text.to_owned(),
            })
        };
        for (line, expected) in [
            (
                "2026-11-23T08:43:05+0000 valkey-operator[42]:  INFO The machine goes down",
                said("2026-11-23T08:43:05+0000", false, "The machine goes down"),
            ),
            (
                "2026-11-23T08:43:05+00:00 valkey-operator[42]:  WARN Cannot save: [x]: y",
                said("2026-11-23T08:43:05+00:00", true, "Cannot save: [x]: y"),
            ),
            (
                "2026-11-23T08:43:05+00:00 valkey-operator[42]: ERROR",
                said("2026-11-23T08:43:05+00:00", true, ""),
            ),
            (
                "2026-11-23T08:43:05+00:00 valkey-operator[42]: thread 'main' panicked",
                said("2026-11-23T08:43:05+00:00", false, "thread 'main' panicked"),
            ),
            ("    at src/main.rs:1", None),
            ("-- Boot 0123 --", None),
            ("]: x", None),
            ("", None),
        ] {
            assert_eq!(LogEntry::parse(line), expected, "{line}");
        }
    }
}
