//! Input, result and errors of a switchover.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::limits::SWITCHOVER_PAUSE_LIMIT;
use crate::{Endpoint, ValkeyError};

/// Input of a switchover. The caller selects the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SwitchoverPlan {
    /// The current primary.
    pub from: Endpoint,
    /// The replica to be promoted.
    pub to: Endpoint,
    /// The other replicas, including unreachable ones. They will follow the new primary.
    pub others: Vec<Endpoint>,
    /// All Sentinels of the application, including unreachable ones. They determine the majority.
    pub sentinels: Vec<Endpoint>,
    /// Departing servers, which must not be the target.
    pub leaving: Vec<Endpoint>,
    /// Whether to continue if only a minority of the Sentinels is reachable.
    ///
    /// This is safe, because without a majority no Sentinel can win a failover either.
    pub allow_minority: bool,
    /// Whether to close client connections to the old primary. The clients then look for the new primary instead of
    /// reading stale data.
    pub close_clients: bool,
    /// Longest time for which writes may be paused.
    pub pause_limit: Duration,
}

impl SwitchoverPlan {
    /// Creates a plan with the default limits that closes client connections.
    #[must_use]
    pub const fn new(
        from: Endpoint,
        to: Endpoint,
        others: Vec<Endpoint>,
        sentinels: Vec<Endpoint>,
    ) -> Self {
        Self {
            from,
            to,
            others,
            sentinels,
            leaving: Vec::new(),
            allow_minority: false,
            close_clients: true,
            pause_limit: SWITCHOVER_PAUSE_LIMIT,
        }
    }
}

/// How the new primary was promoted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SwitchoverPath {
    /// By `FAILOVER TO` on the old primary.
    ServerFailover,
    /// By pausing writes, waiting until the offsets are equal, and `REPLICAOF`.
    PauseAndReplicaof,
    /// The old primary was down, and the best replica was promoted.
    Promotion,
    /// With durable writes: the old primary was detached, and the units elected the target.
    Election,
}

/// Votes and notifications of the Sentinels.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// Epoch in which the votes were won.
    pub epoch: u64,
    /// Number of votes received in this epoch.
    pub votes: usize,
    /// Number of votes required: a majority of all Sentinels.
    pub needed: usize,
    /// Number of epochs that were tried.
    pub attempts: usize,
    /// Sentinels that name the new primary.
    pub notified: Vec<Endpoint>,
    /// Sentinels that do not name the new primary yet, because they are down or know no other Sentinel.
    pub pending: Vec<Endpoint>,
}

/// Duration of each phase in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Phases {
    /// Connecting and checking. Nothing has changed yet.
    pub check_ms: u64,
    /// Winning the votes.
    pub votes_ms: u64,
    /// From the last pause of writes to the promotion. Under load, other pauses may come before it.
    pub pause_ms: u64,
    /// Notifying the Sentinels and reconfiguring the other replicas.
    pub notify_ms: u64,
    /// Verifying the result.
    pub verify_ms: u64,
}

/// Result of a completed switchover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchoverRecord {
    /// Time of completion.
    pub at: jiff::Timestamp,
    /// The old primary.
    pub from: Endpoint,
    /// The new primary.
    pub to: Endpoint,
    /// How it was promoted.
    pub path: SwitchoverPath,
    /// Why the preferred method failed, if it was tried.
    pub fallback_reason: Option<String>,
    /// Last replication offset of the old primary in bytes; `None` if it was down.
    pub old_offset: Option<u64>,
    /// Replication offset in bytes at which the history of the new primary starts.
    pub new_offset: u64,
    /// Votes and notifications of the Sentinels.
    pub tally: Tally,
    /// Replicas that could not be reconfigured. Sentinel does that later.
    pub not_following: Vec<Endpoint>,
    /// Number of client connections to the old primary that were closed.
    pub clients_closed: usize,
    /// Duration of each phase.
    pub phases: Phases,
}

/// Why a switchover failed or is incomplete.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SwitchoverError {
    /// A server is not in the required state. Nothing has changed.
    #[error("cannot switch over: {server}: {reason}")]
    Unsuitable {
        /// The server.
        server: Endpoint,
        /// What is wrong with its state.
        reason: String,
    },
    /// The Sentinels do not agree or have a failover in progress. Nothing has changed.
    #[error("cannot switch over: Sentinel {sentinel}: {reason}")]
    Sentinels {
        /// The Sentinel.
        sentinel: Endpoint,
        /// What is wrong.
        reason: String,
    },
    /// There were not enough votes. The old primary is still active.
    #[error(
        "cannot switch over: only {votes} of {needed} required Sentinels voted for it ({reachable} answer)"
    )]
    NoMajority {
        /// Highest number of votes received in an epoch.
        votes: usize,
        /// Number of votes required.
        needed: usize,
        /// Number of Sentinels that answered.
        reachable: usize,
    },
    /// The target was not in sync in time. The old primary is still active.
    #[error(
        "cannot switch over: the promotion was aborted and {from} is still the primary: {reason}"
    )]
    Aborted {
        /// The old primary.
        from: Endpoint,
        /// Why the promotion was aborted.
        reason: String,
    },
    /// The servers stopped answering during the switchover. The caller has to observe the state again before it
    /// changes anything.
    #[error("cannot determine whether {to} is the primary now: {reason}")]
    Unknown {
        /// The target.
        to: Endpoint,
        /// What is unknown.
        reason: String,
    },
    /// The target is the primary, but the steps after the promotion are not complete. The caller has to observe the
    /// state again and continue.
    #[error("{to} is the primary now, but the switchover is not complete: {reason}")]
    Incomplete {
        /// The new primary.
        to: Endpoint,
        /// Which step is not complete.
        reason: String,
    },
    /// The operating system provided no random numbers.
    #[error("cannot switch over: the system provides no random numbers: {0}")]
    Random(String),
    /// A command failed.
    #[error("cannot switch over: error while {doing}: {source}")]
    Valkey {
        /// The step that failed.
        doing: &'static str,
        /// The error.
        source: ValkeyError,
    },
}

impl SwitchoverError {
    /// Returns whether the target is already the primary. Then the caller has to complete the switchover.
    #[must_use]
    pub const fn is_promoted(&self) -> bool {
        matches!(self, Self::Incomplete { .. })
    }
}
