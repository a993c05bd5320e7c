//! The steps of a plan. Each one is a single call of an adapter and safe to repeat.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{
    names::UnitName,
    peer_data::{Bootstrap, DataCopy, Grant, LockPurpose, UnitState},
};

/// One step of a plan. It leaves no choice to the code that applies it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// Creates the passwords of the internal users and stores them in a Juju secret.
    CreateUsers,
    /// Creates the id of this deployment.
    NameDeployment,
    /// Records which unit may start as primary without an election.
    NameBootstrapUnit(Bootstrap),
    /// Records which unit has the newest data, for units that are added after all others are gone.
    NoteCopy(DataCopy),
    /// Grants the rolling-ops lock, or frees it.
    GrantLock(Option<Grant>),
    /// Requests the rolling-ops lock.
    RequestLock(LockPurpose),
    /// Releases the rolling-ops lock, or withdraws the request.
    ReleaseLock,
    /// Writes this unit's state to its databag.
    SetState(UnitState),
    /// Writes the position of this unit's data to its databag and next to the data.
    RecordPosition,
    /// Marks the data directory as belonging to this deployment: an empty one, or one that a decision assigned to it.
    ClaimData {
        /// Generation of the bootstrap decision that this follows.
        generation: u64,
    },
    /// Takes or renews the membership lease.
    TakeLease,
    /// Releases the membership lease.
    ReleaseLease,
    /// Preserves a copy of the data set before it may be overwritten.
    PreserveData,
    /// Starts the local server.
    StartServer {
        /// Host of the primary to follow; `None` starts a primary.
        follow: Option<String>,
        /// Value of `min-replicas-to-write`.
        min_replicas: usize,
        /// Which of its files it loads.
        load: Load,
    },
    /// Saves the data and stops the local server.
    StopServer,
    /// Starts the local Sentinel, with its own file if it has one.
    StartSentinel {
        /// Host of the primary to monitor, if there is no file.
        monitor: String,
        /// Quorum, if there is no file.
        quorum: usize,
        /// Whether to discard Sentinel's file and write a new one.
        fresh: bool,
        /// Configuration epoch of a new file.
        epoch: u64,
    },
    /// Stops the local Sentinel.
    StopSentinel,
    /// Configures a Sentinel that lost its state to monitor the primary again.
    Monitor {
        /// Host of the primary.
        primary: String,
        /// Quorum.
        quorum: usize,
    },
    /// Announces the local Sentinel to all others, and them to it.
    Announce,
    /// Starts the watcher.
    StartWatch,
    /// Sets whether Sentinel may promote the local server.
    SetPromotable(bool),
    /// Sets the quorum of these units' Sentinels.
    SetQuorum {
        /// Units to configure.
        on: Vec<UnitName>,
        /// Quorum.
        quorum: usize,
    },
    /// Sets `min-replicas-to-write` on these units' servers.
    SetMinReplicas {
        /// Units to configure.
        on: Vec<UnitName>,
        /// Number of replicas.
        value: usize,
    },
    /// Applies settings to the running server and Sentinel.
    ApplySettings,
    /// Makes the local server a replica of the primary.
    Follow {
        /// Host of the primary.
        primary: String,
    },
    /// Switches the primary over without losing a write.
    Switchover {
        /// Current primary.
        from: UnitName,
        /// Next primary.
        to: UnitName,
        /// Whether `from` leaves the set of members afterwards.
        leaving: bool,
    },
    /// Promotes a replica after the primary is gone.
    Promote {
        /// Next primary.
        to: UnitName,
    },
    /// Notifies the Sentinels of a switchover that was interrupted before they knew about it.
    CompleteSwitchover {
        /// Primary since that switchover.
        to: UnitName,
    },
    /// Prunes departed members from the Sentinels, one Sentinel after another.
    Prune {
        /// Members that remain.
        remaining: Vec<UnitName>,
    },
}

/// Which of its files a server loads when it starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Load {
    /// Those with the latest writes: the append-only file if there is one.
    Latest,
    /// The snapshot of a clean shutdown, so that replication can resume with a partial sync.
    Snapshot,
    /// None: it copies the primary's data. The append-only file stays as it is until the copy is complete.
    Nothing,
}

fn join(units: &[UnitName]) -> String {
    units
        .iter()
        .map(UnitName::as_str)
        .collect::<Vec<_>>()
        .join(", ")
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateUsers => f.write_str("create the passwords of the internal users"),
            Self::NameDeployment => f.write_str("create the deployment id"),
            Self::NameBootstrapUnit(bootstrap) => {
                write!(
                    f,
                    "choose {} as bootstrap unit (generation {})",
                    bootstrap.unit, bootstrap.generation
                )
            }
            Self::NoteCopy(copy) => write!(f, "record that {} has the newest data", copy.unit),
            Self::GrantLock(Some(grant)) => {
                write!(f, "grant the rolling-ops lock to {}", grant.holder)
            }
            Self::GrantLock(None) => f.write_str("free the rolling-ops lock"),
            Self::RequestLock(purpose) => {
                write!(f, "request the rolling-ops lock to {purpose}")
            }
            Self::ReleaseLock => f.write_str("release the rolling-ops lock"),
            Self::SetState(state) => write!(f, "set the state to {state:?}"),
            Self::RecordPosition => f.write_str("record the position of the data"),
            Self::ClaimData { generation } => {
                write!(f, "claim the data for bootstrap generation {generation}")
            }
            Self::TakeLease => f.write_str("take the membership lease"),
            Self::ReleaseLease => f.write_str("release the membership lease"),
            Self::PreserveData => f.write_str("preserve the data set"),
            Self::StartServer {
                follow: Some(host),
                load: Load::Nothing,
                ..
            } => write!(f, "start the server as an empty replica of {host}"),
            Self::StartServer {
                follow: Some(host), ..
            } => write!(f, "start the server as a replica of {host}"),
            Self::StartServer { follow: None, .. } => f.write_str("start the server as primary"),
            Self::StopServer => f.write_str("save and stop the server"),

            Self::StartSentinel { monitor, .. } => {
                write!(f, "start Sentinel for primary {monitor}")
            }
            Self::StopSentinel => f.write_str("stop Sentinel"),
            Self::Monitor { primary, quorum } => {
                write!(
                    f,
                    "configure Sentinel to monitor {primary} with quorum {quorum}"
                )
            }
            Self::Announce => f.write_str("announce Sentinel to its peers"),
            Self::StartWatch => f.write_str("start the watcher"),
            Self::SetPromotable(true) => f.write_str("make the server promotable"),
            Self::SetPromotable(false) => f.write_str("make the server not promotable"),
            Self::SetQuorum { on, quorum } => write!(f, "set quorum {quorum} on {}", join(on)),
            Self::SetMinReplicas { on, value } => {
                write!(f, "set min-replicas-to-write {value} on {}", join(on))
            }
            Self::ApplySettings => f.write_str("apply the settings"),
            Self::Follow { primary } => write!(f, "follow {primary}"),
            Self::Switchover { from, to, .. } => write!(f, "switch over from {from} to {to}"),
            Self::Promote { to } => write!(f, "promote {to}"),
            Self::CompleteSwitchover { to } => write!(f, "complete the switchover to {to}"),
            Self::Prune { remaining } => write!(
                f,
                "prune departed members from the Sentinels of {}",
                join(remaining)
            ),
        }
    }
}
