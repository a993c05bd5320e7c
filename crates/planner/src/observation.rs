//! Everything that the planner knows: one observation of Juju, the servers, the Sentinels and this machine.
//!
//! What did not answer stays unknown, with the reason. Nothing in here is guessed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    names::UnitName,
    peer_data::{AppData, Identity, UnitData},
};
use crate::limits::{EPOCH_MAX, TARGET_SILENCE_MAX_S};
pub use crate::progress::Progress;

/// An observed value, or why it is unknown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Seen<T> {
    /// It answered.
    Known(T),
    /// It did not answer, or the answer could not be parsed.
    Unknown(String),
}

impl<T> Seen<T> {
    /// Returns the value if it is known.
    pub const fn known(&self) -> Option<&T> {
        match self {
            Self::Known(value) => Some(value),
            Self::Unknown(_) => None,
        }
    }
}

/// Everything that matters to this unit, observed at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// This unit.
    pub me: UnitName,
    /// Purpose of this reconcile.
    pub intent: Intent,
    /// Whether this unit is the application's leader.
    pub leader: bool,
    /// The application's databag as it was committed before this hook.
    pub app: AppData,
    /// The application's databag as it will be once this hook succeeds.
    pub app_wanted: AppData,
    /// All units, this one included, except those that are certainly gone.
    pub units: BTreeMap<UnitName, Unit>,
    /// Databag values of other units that could not be read.
    pub malformed: Vec<String>,
    /// Settings that the configuration asks for.
    pub settings: Settings,
    /// Whether the passwords of the internal users are available.
    pub users: Users,
    /// This unit's storage.
    pub storage: Storage,
    /// This unit's processes and data.
    pub local: Local,
    /// Each unit's server, if the unit's address is known.
    pub servers: BTreeMap<UnitName, Seen<Server>>,
    /// Each unit's Sentinel, if the unit's address is known.
    pub sentinels: BTreeMap<UnitName, Seen<Sentinel>>,
    /// The membership lease.
    pub lease: Lease,
    /// Seconds since 1970 by this machine's clock; only for records and fairness.
    pub now: u64,
}

/// Purpose of a reconcile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Intent {
    /// Bring this unit to the state that the application needs.
    Reconcile,
    /// This unit loses its storage: leave the set of members, or only stop if the unit stays.
    Leave,
    /// Only observe.
    Observe,
}

/// A unit as Juju reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unit {
    /// The unit's databag; for this unit, including what this hook has written.
    pub data: UnitData,
    /// Whether it is being removed.
    pub dying: bool,
}

/// Settings that the configuration asks for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Time in milliseconds after which Sentinel considers a silent primary down.
    pub down_after_ms: u64,
    /// Server settings that can change at runtime, in the notation of `CONFIG GET`.
    pub runtime: BTreeMap<String, String>,
    /// Digest of everything that takes effect only when the server starts: settings, the build of its program, and the
    /// limits of its service.
    pub start_digest: String,
    /// Invalid options, each with the problem.
    pub problems: Vec<String>,
    /// Number of databases.
    #[serde(default)]
    pub databases: Option<u32>,
    /// After which units a refresh pauses.
    #[serde(default)]
    pub pause: crate::pause_option::Pause,
    /// Whether a primary accepts writes however few replicas it has.
    #[serde(default)]
    pub unfenced: bool,
    /// Port of the gateways, if there are any.
    #[serde(default)]
    pub gateway_port: Option<u16>,
}

impl Settings {
    /// Returns `min-replicas-to-write` for this number of `members`.
    #[must_use]
    pub const fn fence(&self, members: usize) -> usize {
        if self.unfenced {
            0
        } else {
            crate::numbers::min_replicas_to_write(members)
        }
    }
}

/// Whether the passwords of the internal users are available.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Users {
    /// They are available.
    Ready,
    /// The leader has not created them yet.
    Missing,
    /// They exist but cannot be read.
    Unreadable(String),
}

/// This unit's storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Storage {
    /// Attached and usable.
    Ready,
    /// Not attached yet.
    Missing,
    /// Attached but unusable.
    Problem(String),
}

/// A local process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Process {
    /// It is running.
    Running,
    /// It is not running.
    Stopped,
}

/// This unit's processes and data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "facts that are independent of each other"
)]
pub struct Local {
    /// Address or host name of this unit.
    pub address: String,
    /// The server's process.
    pub server: Process,
    /// Sentinel's process.
    pub sentinel: Process,
    /// The watcher's process.
    pub watch: Process,
    /// Contents of the identity file next to the data, if it exists.
    pub identity: Option<Identity>,
    /// Whether the data directory contains a data set.
    pub has_data: bool,
    /// Whether that data set is complete: saved at a clean shutdown, or logged write by write.
    pub complete_data: bool,
    /// Whether the server had not written a full sync to disk when it crashed. This is only for the output of `plan`:
    /// decisions use the recorded position, which is corrected for it.
    #[serde(default)]
    pub outdated_data: bool,
    /// Whether the data set is so large that loading it takes longer than promoting a replica.
    pub slow_to_load: bool,
    /// Whether Sentinel's own file exists.
    pub has_sentinel_file: bool,
    /// Contents of Sentinel's own file.
    pub sentinel_file: SentinelFile,
    /// Installed version of valkey-server, if there is one. The running server may have another version.
    pub server_version: Option<String>,
    /// Digest of the installed valkey-server, on a machine.
    #[serde(default)]
    pub program: Option<String>,
    /// Version of the running Sentinel, if known.
    pub sentinel_version: Option<String>,
    /// Whether a restart would change the running Sentinel: another build of its program, or other permissions and
    /// limits.
    pub sentinel_differs: bool,
    /// Whether a restart would change how the running Sentinel uses TLS.
    #[serde(default)]
    pub sentinel_tls_differs: bool,
    /// Whether a start with the number of databases in the option has failed, because clients use a higher one.
    #[serde(default)]
    pub needs_more_databases: bool,
    /// Current values of the settings in [`Settings::runtime`], if the server answers.
    pub runtime: BTreeMap<String, String>,
    /// The record of this unit's elector, while durable writes are on.
    #[serde(default)]
    pub term_record: Option<crate::durable::Record>,
}

impl Local {
    /// Returns the state of a machine without storage: only its address is known.
    #[must_use]
    pub const fn bare(address: String) -> Self {
        Self {
            address,
            server: Process::Stopped,
            sentinel: Process::Stopped,
            watch: Process::Stopped,
            identity: None,
            has_data: false,
            complete_data: false,
            outdated_data: false,
            slow_to_load: false,
            has_sentinel_file: false,
            sentinel_file: SentinelFile {
                primary: None,
                epoch: 0,
            },
            server_version: None,
            program: None,
            sentinel_version: None,
            sentinel_differs: false,
            sentinel_tls_differs: false,
            needs_more_databases: false,
            runtime: BTreeMap::new(),
            term_record: None,
        }
    }
}

/// Contents of Sentinel's own file, which it loads when it starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentinelFile {
    /// Host of the primary.
    pub primary: Option<String>,
    /// Highest epoch.
    pub epoch: u64,
}

impl SentinelFile {
    /// Returns whether the epoch is too high to come from elections.
    #[must_use]
    pub const fn has_damaged_epoch(&self) -> bool {
        self.epoch > EPOCH_MAX
    }
}

/// Why a Sentinel that answers cannot replace the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Impairment {
    /// Its clock was set back. It detects no failure until the old time is reached again.
    Clock {
        /// Remaining time in milliseconds.
        back_ms: u64,
    },
    /// Its epoch is so high that votes do not count anymore.
    Epoch,
}

/// State of a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// Role of the server.
    pub role: Role,
    /// Progress of loading its data from disk, while it does.
    pub loading: Option<Progress>,
    /// Replication id.
    pub history: String,
    /// Previous replication id, and the offset up to which both histories are the same.
    pub earlier: Option<(String, u64)>,
    /// Replication offset in bytes.
    pub offset: u64,
    /// `replica-priority`; Sentinel never promotes a server with 0.
    pub priority: u64,
    /// `min-replicas-to-write`, if known.
    pub min_replicas: Option<u64>,
    /// Replicas that are connected to it.
    pub replicas: Vec<Attached>,
    /// Problem with writing its data to disk, if any.
    pub disk_trouble: Option<String>,
    /// Number of keys in all databases.
    pub keys: u64,
    /// The highest database with keys.
    #[serde(default)]
    pub last_database: Option<u32>,
    /// Whether it has so much data that a copy takes seconds or more.
    #[serde(default)]
    pub large: bool,
    /// Whether it was started without loading its files, and has not become promotable since.
    #[serde(default)]
    pub skipped_files: bool,
    /// Version, if known.
    pub version: Option<String>,
    /// Whether the clients use all connections that they may.
    #[serde(default)]
    pub full: bool,
    /// Its elector, which only matters while electors choose the primary.
    #[serde(default)]
    pub elector: Option<crate::durable::Elector>,
}

impl Server {
    /// Returns whether it has neither loaded nor received anything. Such a replica reports the offset 1.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.keys == 0 && self.offset <= 1
    }
}

/// Role of a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// A primary accepts writes.
    Primary,
    /// A replica follows another server.
    Replica {
        /// Host that it follows.
        of: String,
        /// Whether the link to it is up.
        link_up: bool,
        /// Progress of a full sync, while one is running.
        syncing: Option<Progress>,
    },
}

/// A replica as its primary reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attached {
    /// Host that the replica announces.
    pub host: String,
    /// Whether the replica receives the stream of writes.
    pub online: bool,
    /// Last acknowledged replication offset in bytes.
    pub offset: u64,
    /// Seconds since the last acknowledgement.
    pub lag_s: u64,
}

impl Attached {
    /// Returns whether the replica receives the stream of writes and has just acknowledged some of it.
    #[must_use]
    pub const fn is_current(&self) -> bool {
        self.online && self.lag_s <= TARGET_SILENCE_MAX_S
    }
}

/// State of a Sentinel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sentinel {
    /// The Sentinel's id.
    pub id: String,
    /// What it monitors; `None` if it lost its state.
    pub monitor: Option<Monitor>,
    /// Whether the clients use all connections that they may.
    #[serde(default)]
    pub full: bool,
}

/// What a Sentinel monitors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "one flag for each fact that Sentinel reports"
)]
pub struct Monitor {
    /// Host that it reports as primary, to clients and to the other Sentinels.
    pub primary: String,
    /// Configuration epoch of that primary.
    pub epoch: u64,
    /// Whether it cannot reach the primary.
    pub down: bool,
    /// How long it has not reached the primary, in milliseconds.
    pub down_for_ms: u64,
    /// Whether enough Sentinels agree that the primary is down.
    pub agreed_down: bool,
    /// Whether it is running a failover.
    pub failing_over: bool,
    /// Why it could not replace the primary, although it answers.
    #[serde(default)]
    pub impaired: Option<Impairment>,
    /// Whether the running failover has already promoted a server. `primary` is that server then, and `down` tells
    /// whether it answers.
    ///
    /// The failover ends once that server answers. Until then this Sentinel takes part in no other failover.
    #[serde(default)]
    pub promoted: bool,
    /// Quorum.
    pub quorum: usize,
    /// Time in milliseconds after which it considers a silent primary down.
    pub down_after_ms: u64,
    /// Other Sentinels that it lists.
    pub others: Vec<Known>,
    /// Replicas that it lists.
    pub replicas: Vec<Known>,
}

/// A Sentinel or replica that a Sentinel lists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    /// Host.
    pub host: String,
    /// Id.
    pub id: String,
    /// Whether the Sentinel cannot reach it.
    pub down: bool,
}

/// The membership lease, a key in Valkey.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Lease {
    /// Unknown, because no primary answers.
    Unknown,
    /// No unit holds it.
    Free,
    /// This unit holds it.
    Mine,
    /// Another unit holds it.
    Other(String),
}
