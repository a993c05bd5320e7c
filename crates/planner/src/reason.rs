//! Why a unit waits: the reasons that `juju status` shows.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{names::UnitName, peer_data::LockPurpose, progress::Progress};

/// How urgent a reason is; decides which Juju status shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Severity {
    /// Work is in progress.
    Working,
    /// The unit waits for something that happens without user action.
    Waiting,
    /// Action required: a person has to do something.
    Blocked,
}

/// Why a unit waits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reason {
    /// The storage is not attached yet.
    NoStorage,
    /// The storage is attached but unusable.
    StorageProblem(String),
    /// The peer relation does not exist yet.
    NoPeerRelation,
    /// valkey-server is not installed.
    NoServerBinary,
    /// The installed valkey-server is older than the one that runs or that wrote the data.
    Downgrade {
        /// Version that runs or that wrote the data.
        runs: String,
        /// Installed version.
        found: String,
    },
    /// The leader has not created the deployment id, the bootstrap unit or the internal users' passwords yet.
    NotBootstrapped,
    /// The internal users' passwords exist but cannot be read.
    UsersUnreadable(String),
    /// The data on the storage belongs to another deployment or is of unknown origin.
    ForeignData {
        /// Description of the data.
        found: String,
        /// This unit.
        unit: UnitName,
        /// Whether the application has data of its own, which must not be replaced.
        needed: bool,
    },
    /// Another unit holds the rolling-ops lock, or the leader has not granted it yet.
    Lock {
        /// Unit that holds the lock.
        holder: Option<UnitName>,
        /// What that unit holds it for.
        kind: LockPurpose,
    },
    /// Another unit holds the membership lease.
    LeaseHeld(String),
    /// No primary can grant the membership lease.
    LeaseUnavailable,
    /// The bootstrap unit has not started yet.
    BootstrapUnitNotReady(UnitName),
    /// The newest data is on storage that no unit has attached.
    DataAway {
        /// Last unit that had the storage.
        unit: UnitName,
        /// Juju's id of the storage; `None` on Kubernetes, where a pod gets its storage back by its ordinal.
        storage: Option<String>,
    },
    /// The newest data is on storage that this unit had as a pod. Juju has not given it back to the new pod.
    DataLeftBehind(UnitName),
    /// With durable writes, no primary is elected yet. These members do not answer.
    NoElection(Vec<UnitName>),
    /// The election needs a unit whose server answers, but which cannot vote.
    CannotVote(UnitName, crate::durable::Obstacle),
    /// With fewer than three members, the election needs these units, which do not answer.
    VoterMissing(Vec<UnitName>),
    /// This unit leaves, and its vote still counts for durable writes.
    StillVoter,
    /// There is no primary to follow.
    NoPrimary,
    /// Too few Sentinels answer to determine the primary.
    TooFewSentinels {
        /// Number of Sentinels that answer.
        answering: usize,
        /// Number of Sentinels that are needed.
        needed: usize,
    },
    /// The unit that may have the newest data is not back yet.
    CopyAwaited(UnitName),
    /// The unit that may have the newest data has been away so long that a person may decide to continue without it.
    BestCopyMissing(UnitName),
    /// The local server does not answer.
    ServerSilent(String),
    /// The local server is loading its data from disk.
    Loading(Progress),
    /// The local server is copying the data from the primary.
    Syncing {
        /// Unit that it copies from.
        from: String,
        /// Amount of data copied so far.
        progress: Option<Progress>,
    },
    /// The Sentinels have not discovered each other yet.
    Discovery {
        /// Number of Sentinels that are done.
        done: usize,
        /// Number of Sentinels in total.
        of: usize,
    },
    /// A failover is in progress.
    FailingOver,
    /// No replica can take over as primary.
    NoTarget(String),
    /// Removing this unit would remove the last copy of the newest data.
    LastCopy(String),
    /// The server cannot write its data to disk.
    DiskTrouble(String),
    /// Option `databases` would remove a database that is in use.
    HidesData {
        /// Value of the option.
        wanted: u32,
        /// The highest database with keys, if that is one of them.
        with_keys: Option<u32>,
    },
    /// A refresh waits until a person resumes it on this unit.
    Paused(UnitName),
    /// The application has less redundancy than it should.
    Degraded(String),
    /// This unit is leaving the application.
    Leaving,
    /// This unit's storage was detached.
    Detached,
}

impl Reason {
    /// Returns how urgent the reason is.
    #[must_use]
    pub const fn severity(&self) -> Severity {
        match self {
            Self::StorageProblem(_)
            | Self::NoServerBinary
            | Self::Downgrade { .. }
            | Self::UsersUnreadable(_)
            | Self::ForeignData { .. }
            | Self::LastCopy(_)
            | Self::DataAway { .. }
            | Self::DataLeftBehind(_)
            | Self::DiskTrouble(_)
            | Self::HidesData { .. }
            | Self::Paused(_)
            | Self::Detached => Severity::Blocked,
            Self::NoStorage
            | Self::NoPeerRelation
            | Self::NotBootstrapped
            | Self::Lock { .. }
            | Self::LeaseHeld(_)
            | Self::LeaseUnavailable
            | Self::BootstrapUnitNotReady(_)
            | Self::NoPrimary
            | Self::NoElection(_)
            | Self::CannotVote(..)
            | Self::VoterMissing(_)
            | Self::StillVoter
            | Self::TooFewSentinels { .. }
            | Self::CopyAwaited(_)
            | Self::BestCopyMissing(_)
            | Self::NoTarget(_)
            | Self::Degraded(_) => Severity::Waiting,
            Self::ServerSilent(_)
            | Self::Loading(_)
            | Self::Syncing { .. }
            | Self::Discovery { .. }
            | Self::FailingOver
            | Self::Leaving => Severity::Working,
        }
    }
}

impl Reason {
    /// Returns whether the wait usually ends within seconds, so that the hook waits for it.
    ///
    /// Everything else depends on other units or on people. A later hook continues then, so that this one does not
    /// block Juju's other events.
    #[must_use]
    pub const fn comes_soon(&self) -> bool {
        matches!(
            self,
            Self::ServerSilent(_)
                | Self::Loading(_)
                | Self::Syncing { .. }
                | Self::Discovery { .. }
                | Self::FailingOver
                | Self::LeaseHeld(_)
        )
    }

    /// Returns whether a hook that waits would only be in the way. The missing voter may be back at an address that
    /// the next hook brings, and the watcher tells of an election.
    #[must_use]
    pub const fn needs_another_hook(&self) -> bool {
        match self {
            Self::NoElection(silent) => !silent.is_empty(),
            other => matches!(other, Self::VoterMissing(_) | Self::CannotVote(..)),
        }
    }
}

impl Reason {
    /// Returns whether the text of this reason changes with progress.
    #[must_use]
    pub const fn is_progress(&self) -> bool {
        matches!(
            self,
            Self::Loading(_) | Self::Syncing { .. } | Self::Discovery { .. }
        )
    }
}

/// Formats a number of bytes for people.
#[must_use]
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if count < 1024 {
        return format!("{count} B");
    }
    let mut unit = 0;
    let mut divisor: u64 = 1024;
    while count / divisor >= 1024 && unit + 1 < UNITS.len() {
        divisor = divisor.saturating_mul(1024);
        unit += 1;
    }
    let tenths = u128::from(count) * 10 / u128::from(divisor);
    format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit])
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.total {
            Some(total) => write!(f, "{} of {}", bytes(self.done), bytes(total)),
            None => f.write_str(&bytes(self.done)),
        }
    }
}

#[allow(clippy::too_many_lines, reason = "one text for each reason")]
impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoStorage => f.write_str("waiting for storage `data` to be attached"),
            Self::StorageProblem(problem) => write!(f, "cannot use the storage: {problem}"),
            Self::NoPeerRelation => f.write_str("waiting for the peer relation"),
            Self::NoElection(silent) if silent.is_empty() => f.write_str("waiting for the election of a primary"),
            Self::NoElection(silent) => {
                let names: Vec<&str> = silent.iter().map(UnitName::as_str).collect();
                write!(f, "waiting for the election of a primary: {} may have the newest durable writes", names.join(", "))
            }
            Self::CannotVote(unit, obstacle) => write!(f, "waiting for the election of a primary: {unit} cannot vote: {obstacle}"),
            Self::VoterMissing(silent) => {
                let names: Vec<&str> = silent.iter().map(UnitName::as_str).collect();
                write!(f, "waiting for the election of a primary: it needs the vote of {}", names.join(", "))
            }
            Self::StillVoter => f.write_str("waiting until durable writes no longer need this unit"),
            Self::NoServerBinary => f.write_str(
                "cannot find valkey-server: install it on this machine; the charm then continues by itself",
            ),
            Self::Downgrade { runs, found } => write!(
                f,
                "cannot use valkey-server {found}: the data is from {runs}; provide {runs} or newer"
            ),
            Self::NotBootstrapped => {
                f.write_str("waiting for the leader to prepare the deployment")
            }
            Self::UsersUnreadable(why) => {
                write!(f, "cannot read the internal users' passwords: {why}")
            }
            // Never advise to empty the storage: it may hold the only copy of the data.
            Self::ForeignData {
                found,
                unit,
                needed: false,
            } => write!(
                f,
                "the storage holds {found}: to use it, run `juju run {}/leader confirm-data-source unit={unit}`; otherwise remove this unit",
                unit.application()
            ),
            Self::ForeignData { found, .. } => write!(
                f,
                "the storage holds {found}, but this application has its own data: remove this unit; a new application can use the data on the storage"
            ),
            Self::Lock {
                holder: Some(holder),
                kind,
            } => write!(f, "waiting for {holder} to {kind}"),
            Self::Lock { holder: None, .. } => {
                f.write_str("waiting for the leader to grant the rolling-ops lock")
            }
            Self::LeaseHeld(holder) => {
                write!(f, "waiting for {holder} to finish a membership change")
            }
            Self::LeaseUnavailable => {
                f.write_str("waiting for a primary to grant the membership lease")
            }
            Self::BootstrapUnitNotReady(unit) => {
                write!(f, "waiting for {unit} to start as the first primary")
            }
            Self::DataAway { unit, storage } => {
                let application = unit.application();
                let way = match storage {
                    Some(id) => format!("run `juju add-unit {application} --attach-storage {id}`"),
                    None => format!("add units until {unit} is back"),
                };
                write!(
                    f,
                    "the newest data is on the storage of {unit}: {way}; if that storage is lost, see action `confirm-data-source`"
                )
            }
            Self::DataLeftBehind(unit) => write!(
                f,
                "Juju has given {unit} a new volume, and the newest data is on the former one: start with an empty database with action `confirm-data-source`, then import the data from the former volume"
            ),
            Self::NoPrimary => f.write_str("waiting for a primary"),
            Self::TooFewSentinels { answering, needed } => {
                write!(
                    f,
                    "waiting for Sentinels to answer: {answering} of {needed} needed"
                )
            }
            Self::CopyAwaited(unit) => {
                write!(f, "waiting for {unit}, which may hold the newest data")
            }
            Self::BestCopyMissing(unit) => write!(
                f,
                "waiting for {unit}, which may hold the newest data; to continue without it, see action `confirm-data-source`"
            ),
            Self::ServerSilent(why) => write!(f, "waiting for the server to answer: {why}"),
            Self::Loading(progress) => write!(f, "loading data: {progress}"),
            Self::Syncing {
                from,
                progress: Some(progress),
            } => write!(f, "syncing from {from}: {progress}"),
            Self::Syncing {
                from,
                progress: None,
            } => write!(f, "syncing from {from}"),
            Self::Discovery { done, of } => write!(
                f,
                "waiting for Sentinels to discover this unit: {done} of {of}"
            ),
            Self::FailingOver => f.write_str("waiting for a failover to finish"),
            Self::NoTarget(why) => write!(f, "waiting for a unit that can take over: {why}"),
            Self::LastCopy(why) => write!(f, "removal blocked: {why}"),
            Self::DiskTrouble(why) => write!(f, "cannot write data to disk: {why}"),
            Self::HidesData { wanted, with_keys: Some(database) } => write!(
                f,
                "cannot use option databases={wanted}: database {database} has keys; move or delete them, or raise the option"
            ),
            Self::HidesData { wanted, with_keys: None } => write!(
                f,
                "cannot use option databases={wanted}: clients write to a higher database; raise the option"
            ),
            Self::Paused(unit) => write!(
                f,
                "refresh paused: check the refreshed units, then `juju run {unit} resume-refresh`"
            ),
            Self::Degraded(what) => f.write_str(what),
            Self::Leaving => f.write_str("leaving"),
            Self::Detached => {
                f.write_str("storage detached: attach storage to start this unit again, or remove the unit")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_readable() {
        for (done, total, expected) in [
            (0, None, "0 B"),
            (1_288_490_188, Some(3_006_477_107), "1.1 GiB of 2.7 GiB"),
            (1536, Some(1024 * 1024), "1.5 KiB of 1.0 MiB"),
            (u64::MAX, None, "16777216.0 TiB"),
        ] {
            assert_eq!(
                Progress { done, total }.to_string(),
                expected.replace("16777216.0", "16777215.9")
            );
        }
    }
}
