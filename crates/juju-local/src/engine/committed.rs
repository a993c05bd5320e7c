//! What a unit's agent has committed, as the model saves it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::hook::Hook;
use super::life::Life;

/// The state that a unit's agent has committed.
///
/// The flags are Juju's own and independent of each other.
#[allow(clippy::struct_excessive_bools)]
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Local {
    /// `install` is done.
    pub installed: bool,
    /// `start` is done.
    pub started: bool,
    /// `stop` is done.
    pub stopped: bool,
    /// `remove` is done.
    pub removed: bool,
    /// `leader-elected` is done and leadership not given up since.
    pub leader: bool,
    /// The machine has rebooted and `start` has not run since.
    pub rebooted: bool,
    /// The hook in progress.
    pub flight: Option<Flight>,
    /// Hash of options, trust and addresses as the last `config-changed` saw them.
    pub settings_hash: String,
    /// Revision of the charm files in place.
    pub charm_revision: u32,
    /// Relations whose scope was entered.
    pub relations: BTreeMap<u64, LocalRelation>,
    /// Storage whose `storage-attached` is done.
    pub storage: BTreeSet<String>,
    /// The latest revision of each secret that was announced to the charm.
    pub secrets: BTreeMap<String, u64>,
}

/// The committed state of a relation.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LocalRelation {
    /// `relation-created` is done.
    pub created: bool,
    /// Members, with the version of their databag that was last announced to the charm.
    pub members: BTreeMap<String, u64>,
    /// Version of the application databag that was last announced to the charm.
    pub application_version: u64,
    /// Member whose `relation-joined` hook has run and whose `relation-changed` hook must follow.
    pub owed: Option<String>,
    /// The agent has restarted since, and no longer knows that this is a peer relation.
    pub restored: bool,
    /// The last state that the agent heard of, if the relation was removed by force since.
    pub gone: Option<RemoteRelation>,
}

/// A hook in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flight {
    /// The hook.
    pub hook: Hook,
    /// Its progress.
    pub step: Step,
    /// Its process and the time at which that started, in clock ticks.
    pub process: Option<(u32, u64)>,
}

/// The progress of a hook.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Decided, not begun.
    Queued,
    /// Started. If no process runs it, it has failed.
    Pending,
    /// Succeeded, but not committed.
    Done,
}

/// The user's decision about a failed hook.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resolution {
    /// Run it again.
    Retry,
    /// Count it as done.
    Skip,
}

/// The controller's state of a relation.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RemoteRelation {
    /// Number.
    pub id: u64,
    /// Own endpoint.
    pub endpoint: String,
    /// Whether it is a peer relation.
    pub peer: bool,
    /// Life.
    pub life: Life,
    /// Application on the other side; of peers the own.
    pub application: String,
    /// Units on the other side with the versions of their databags.
    pub members: BTreeMap<String, u64>,
    /// Version of the other side's application databag.
    pub application_version: u64,
}
