//! The start of a server: from which file, with how many databases, why it failed, and when it is tried again.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    Load, Observation, Reason,
    limits::{DATABASES_MAX, START_PAUSE, STARTS_WITHOUT_PAUSE},
};

/// The files of a stopped server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "facts that are independent of each other"
)]
pub struct Files {
    /// Whether there is a snapshot.
    pub snapshot: bool,
    /// Whether there is an append-only file.
    pub log: bool,
    /// Whether the server saved the snapshot when it exited.
    pub clean: bool,
    /// Whether the append-only file may have writes that the snapshot lacks.
    pub log_is_newer: bool,
}

/// Where a starting server gets its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// There are no files.
    Empty,
    /// From the primary alone, although there are files.
    Primary,
    /// From the snapshot.
    Snapshot,
    /// From the append-only file.
    Log,
}

/// Decides from which file a server starts. `wants_log` is what the option says now. It may have changed since the
/// files were written, and never makes a server load the older one.
#[must_use]
pub fn source(load: Load, files: Files, wants_log: bool) -> Source {
    if load == Load::Nothing {
        return Source::Primary;
    }
    match (files.snapshot, files.log) {
        (false, false) => Source::Empty,
        (true, false) => Source::Snapshot,
        // A restart plans to load the snapshot before it knows whether the server has saved one.
        (true, true) if files.clean && (load == Load::Snapshot || !wants_log) => Source::Snapshot,
        (true, true) if !wants_log && !files.log_is_newer => Source::Snapshot,
        (_, true) => Source::Log,
    }
}

/// What is known about the number of databases before a start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Databases {
    /// The option.
    pub wanted: u32,
    /// The number with which the files were written, if there are files and it is known.
    pub written_with: Option<u32>,
    /// Whether the server wrote all of its files again before it stopped, while the higher databases were empty.
    pub rewritten: bool,
    /// Whether the last start failed because the files name a database that the server lacked.
    pub were_too_few: bool,
    /// The number that the primary has, if it has keys in a database that the option would remove.
    pub of_primary: Option<u32>,
}

/// Decides with how many databases a server starts: never fewer than its files or its primary name.
#[must_use]
pub fn databases(known: Databases) -> u32 {
    let for_files = match known.written_with {
        Some(before) if known.were_too_few && before > known.wanted => before,
        _ if known.were_too_few => DATABASES_MAX,
        Some(before) if !known.rewritten => before,
        Some(_) | None => 0,
    };
    for_files
        .max(known.of_primary.unwrap_or(0))
        .max(known.wanted)
}

/// Returns why the servers keep their databases although the option asks for fewer, if they do.
#[must_use]
pub fn hidden_data(seen: &Observation) -> Option<Reason> {
    let wanted = seen.settings.databases?;
    let servers = seen.units.keys().filter_map(|unit| seen.server(unit));
    let used = servers.filter_map(|server| server.last_database).max();
    let with_keys = used.filter(|last| *last >= wanted);
    (with_keys.is_some() || seen.local.needs_more_databases)
        .then_some(Reason::HidesData { wanted, with_keys })
}

/// Why a server ended before it had loaded its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// Its files are damaged.
    Data,
    /// Its files name a database that it does not have.
    Databases,
    /// Its files are from a newer version.
    Version,
    /// It refuses its configuration.
    Configuration,
    /// It refuses one of its users.
    Users,
    /// It got no memory, or the kernel killed it for lack of memory.
    Memory,
    /// The watcher killed it.
    OwnKill,
    /// Nothing says why. The machine may have lost power.
    Unknown,
}

impl Cause {
    /// Decides from what the server `complained` about and from who `killed` it. Only its own complaint blames the data.
    #[must_use]
    pub fn of(complained: Option<Self>, killed: Option<Killer>) -> Self {
        complained.unwrap_or(match killed {
            Some(Killer::Kernel) => Self::Memory,
            Some(Killer::Watcher) => Self::OwnKill,
            None => Self::Unknown,
        })
    }

    /// Returns whether the files may be replaced by a copy of the primary's data.
    #[must_use]
    pub const fn sets_data_aside(self) -> bool {
        matches!(self, Self::Data)
    }

    /// Returns whether the next start fails in the same way unless a person acts.
    #[must_use]
    pub const fn needs_person(self) -> bool {
        match self {
            Self::Data | Self::Version | Self::Configuration | Self::Memory => true,
            Self::Databases | Self::Users | Self::OwnKill | Self::Unknown => false,
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Data => "it cannot read its data",
            Self::Databases => "its data needs more databases",
            Self::Version => "its data is from a newer Valkey: install that version",
            Self::Configuration => "it refuses its configuration: check the options",
            Self::Users => "it refuses one of its users",
            Self::Memory => "its data does not fit into the memory: give the unit more",
            Self::OwnKill => "the watcher has killed it",
            Self::Unknown => "it ended before it had loaded its data",
        })
    }
}

/// Who killed a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Killer {
    /// The kernel, for lack of memory.
    Kernel,
    /// The watcher, because it was frozen and replaced.
    Watcher,
}

/// Returns whether a start has to wait after so many `failures` in a row, the last of them `ago`.
///
/// Each attempt may read all data and use up the memory. One that has `changed` settings or users never waits.
#[must_use]
pub fn must_pause(failures: u32, ago: Duration, changed: bool) -> bool {
    !changed && failures >= STARTS_WITHOUT_PAUSE && ago < START_PAUSE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_option_makes_a_server_load_the_older_file() {
        for (load, files, wants_log, expected) in [
            (Load::Latest, "", true, Source::Empty),
            (Load::Nothing, "snapshot log", true, Source::Primary),
            (Load::Latest, "snapshot", true, Source::Snapshot),
            (Load::Latest, "snapshot log", true, Source::Log),
            (Load::Latest, "snapshot log clean", true, Source::Log),
            (Load::Snapshot, "snapshot log clean", true, Source::Snapshot),
            (Load::Snapshot, "snapshot log", true, Source::Log),
            // The option changed while the server was down.
            (Load::Latest, "log", false, Source::Log),
            (Load::Latest, "snapshot log newer", false, Source::Log),
            (Load::Latest, "snapshot log", false, Source::Snapshot),
            (
                Load::Latest,
                "snapshot log newer clean",
                false,
                Source::Snapshot,
            ),
        ] {
            let found = Files {
                snapshot: files.contains("snapshot"),
                log: files.contains("log"),
                clean: files.contains("clean"),
                log_is_newer: files.contains("newer"),
            };
            assert_eq!(
                source(load, found, wants_log),
                expected,
                "{load:?} {files} {wants_log}"
            );
        }
    }

    #[test]
    fn a_server_has_every_database_that_its_files_or_its_primary_name() {
        for (written_with, facts, of_primary, expected) in [
            (None, "", None, 8),
            (Some(4), "", None, 8),
            (Some(16), "", None, 16),
            (Some(16), "rewritten", None, 8),
            (Some(16), "rewritten", Some(12), 12),
            (Some(16), "rewritten too few", None, 16),
            (Some(8), "too few", None, DATABASES_MAX),
            (None, "too few", None, DATABASES_MAX),
            (None, "", Some(16), 16),
        ] {
            let known = Databases {
                wanted: 8,
                written_with,
                rewritten: facts.contains("rewritten"),
                were_too_few: facts.contains("too few"),
                of_primary,
            };
            assert_eq!(databases(known), expected, "{known:?}");
        }
    }

    #[test]
    fn only_a_complaint_about_the_files_sets_them_aside() {
        for (complained, killed, expected, aside) in [
            (Some(Cause::Data), None, Cause::Data, true),
            (Some(Cause::Data), Some(Killer::Kernel), Cause::Data, true),
            (Some(Cause::Users), None, Cause::Users, false),
            (Some(Cause::Databases), None, Cause::Databases, false),
            (Some(Cause::Version), None, Cause::Version, false),
            (
                Some(Cause::Configuration),
                None,
                Cause::Configuration,
                false,
            ),
            (None, Some(Killer::Kernel), Cause::Memory, false),
            (None, Some(Killer::Watcher), Cause::OwnKill, false),
            (None, None, Cause::Unknown, false),
        ] {
            let cause = Cause::of(complained, killed);
            assert_eq!((cause, cause.sets_data_aside()), (expected, aside));
        }
    }

    #[test]
    fn a_corrected_cause_is_tried_at_once() {
        for (failures, ago_s, changed, expected) in [
            (2, 0, false, false),
            (3, 0, false, true),
            (3, 0, true, false),
            (9, 29, false, true),
            (9, 30, false, false),
        ] {
            let ago = Duration::from_secs(ago_s);
            assert_eq!(
                must_pause(failures, ago, changed),
                expected,
                "{failures} {ago_s} {changed}"
            );
        }
    }
}
