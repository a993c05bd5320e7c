//! The two files by which hooks and the gateway talk to each other.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::unit::limits::GATEWAY_STATE_LASTS;
use planner::durable::{Orders, Voter, Voters};
use workload::{Kind, machine};

/// The gateway's configuration. The file contains passwords, so only the charm's user can read it.
///
/// A gateway outlives refreshes of the charm, so it may be older than the hook that writes this.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GatewayFile {
    pub unit: String,
    pub address: String,
    pub storage: PathBuf,
    pub run: PathBuf,
    pub workload: Kind,
    /// The port for clients without TLS. The next one is for those with it.
    pub port: Option<u16>,
    pub tls_only: bool,
    pub connections_max: u32,
    /// The hosts of all units.
    pub hosts: BTreeMap<Voter, String>,
    /// The shortest silence after which the primary's machine counts as lost.
    pub machine_detection: Duration,
    /// The same for its server alone.
    pub server_detection: Duration,
    pub orders: Orders,
    /// Passwords of the internal users.
    pub credentials: BTreeMap<String, String>,
}

/// What the gateway reports: once a second, and whenever anything but its counters changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "facts that are independent of each other"
)]
pub struct GatewayState {
    /// The [`crate::unit::limits::GATEWAY_REVISION`] of its program.
    pub revision: u32,
    /// The port that it has read from its configuration.
    pub port: Option<u16>,
    /// Why it does not listen there.
    pub trouble: Option<String>,
    /// The latest set of voters that it has heard of.
    pub voters: Voters,
    /// Whether it has a primary.
    pub has_primary: bool,
    /// Whether it holds replies.
    pub holds: bool,
    /// Whether the promise of durable writes holds.
    pub durable: bool,
    /// Its counters.
    pub counters: Counters,
    /// When it wrote this, in seconds since the machine's boot. A gateway of revision 1 leaves it out.
    pub at: Option<u64>,
    /// Whether option `durable-writes` is on.
    pub wants_durable: bool,
    /// The round of the latest term that its elector knows.
    pub term: Option<u64>,
    /// How many voters could vote and take over, while its server answers.
    pub available_voters: Option<usize>,
    /// Why its elector cannot read its record.
    pub unreadable_record: Option<String>,
}

impl GatewayState {
    /// Returns whether the gateway has renewed this lately.
    pub(crate) fn is_fresh(&self) -> bool {
        let now = machine::running_time().as_secs();
        (self.at).is_none_or(|at| now.abs_diff(at) <= GATEWAY_STATE_LASTS.as_secs())
    }
}

impl GatewayFile {
    /// Returns a port on which the gateway listens.
    pub(crate) fn open_port(&self) -> Option<u16> {
        Some(self.port?.saturating_add(self.tls_only.into()))
    }
}

/// What a gateway has counted since its start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counters {
    /// Open connections of clients.
    pub connections: u64,
    /// Those of them that wait for a primary.
    pub waiting: u64,
    /// Connections so far.
    pub accepted: u64,
    /// Those that were over the limit, or found no primary.
    pub refused: u64,
    /// Those that it closed because it lost its primary.
    pub cut: u64,
    /// Bytes from clients.
    pub received_bytes: u64,
    /// Bytes from primaries.
    pub replied_bytes: u64,
    /// Bytes that it keeps now.
    pub buffered_bytes: u64,
    /// Barriers that have passed.
    pub barriers: u64,
    /// The time that they took, in microseconds.
    pub barrier_us: u64,
}

/// Reads a file of JSON; `None` if it is missing or damaged.
pub(crate) async fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&workload::read(path).await.ok()??).ok()
}
