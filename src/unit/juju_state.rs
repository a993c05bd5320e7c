//! Juju's state when a run of the charm began, and what the run will write.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use serde_json::{Map, Value};
use tokio::time::Instant;

use planner::{
    UnitName, lock,
    observation::{Storage, Unit, Users},
    peer_data::{AppData, Databag, LockRequest, UnitData},
};

use super::limits::LEADERSHIP_ASSURED;

/// Juju's state when the run began, and what this run will write.
#[allow(
    clippy::struct_excessive_bools,
    reason = "facts that are independent of each other"
)]
pub struct JujuState {
    /// This unit.
    pub me: UnitName,
    /// Name of the application.
    pub application: String,
    /// Id of the peer relation, once it exists.
    pub relation: Option<String>,
    /// Whether this unit was the leader when the run began.
    pub leader: bool,
    /// When the leadership was checked, which happens before anything else is read.
    pub leader_asked: Instant,
    /// The options as Juju reported them.
    pub config: Map<String, Value>,
    /// The application's databag.
    pub app_bag: Databag,
    /// The parsed application databag.
    pub app: AppData,
    /// The application's data that Juju commits if this hook succeeds.
    pub app_wanted: AppData,
    /// Whether `app` contains substitutes for lost values, so that the leader has to write them back.
    pub app_damaged: bool,
    /// Whether this run has written the application's databag. A return to the committed values is a change then.
    pub app_written: bool,
    /// This unit's databag.
    pub unit_bag: Databag,
    /// This unit's data that Juju commits if this hook succeeds.
    pub mine: UnitData,
    /// Whether this unit is being removed.
    pub dying: bool,
    /// Whether Juju reported which units exist and which of them are being removed.
    pub complete: bool,
    /// The other units, except those that are certainly gone.
    pub peers: BTreeMap<UnitName, Unit>,
    /// Databag values that could not be read.
    pub malformed: Vec<String>,
    /// Applications that are related to this one, by endpoint; `None` if Juju did not report them.
    ///
    /// Juju hides a relation from a unit that has not entered it yet or has left it already, but not here.
    pub related: Option<BTreeMap<String, BTreeSet<String>>>,
    /// The relations of `valkey-client` by id. Only the leader reads them; `None` if they are not known.
    pub client_relations: Option<BTreeMap<String, Relation>>,
    /// Ids of the relations with applications that send no password.
    pub redis_relations: Vec<String>,
    /// State of this unit's storage.
    pub storage: Storage,
    /// Mount point of the storage.
    pub location: Option<PathBuf>,
    /// Address or DNS name of this unit.
    pub address: String,
    /// Whether the passwords are available.
    pub users: Users,
    /// Credentials generation that this unit has applied.
    pub credentials_generation: u64,
    /// Credentials generations that the other units have applied.
    pub credentials_generations: BTreeMap<UnitName, u64>,
    /// Credentials generation in the application's databag, if this hook succeeds.
    pub app_credentials_generation: u64,
}

/// A relation with another application, as this unit finds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Relation {
    /// It exists.
    Open {
        /// Name of the other application.
        application: String,
        /// The databag of that application.
        bag: Databag,
    },
    /// It cannot be read now, for this reason.
    Unreadable(String),
    /// This unit leaves it with this hook.
    Broken,
    /// The controller does not have it any more.
    Gone,
}

impl JujuState {
    /// Returns whether an endpoint has a relation, if Juju has reported that. It saves hooks from asking for each one.
    #[must_use]
    pub fn is_related(&self, endpoint: &str) -> Option<bool> {
        let others = self.related.as_ref()?.get(endpoint);
        Some(others.is_some_and(|others| !others.is_empty()))
    }

    /// Returns whether this unit has certainly been the leader since the databags were read.
    ///
    /// On commit, Juju only checks that the writer is the leader at that moment. A decision based on an outdated
    /// application databag would overwrite what another leader has written in between.
    #[must_use]
    pub fn leads_still(&self) -> bool {
        self.leader && self.leader_asked.elapsed() < LEADERSHIP_ASSURED
    }

    /// Returns whether the users of related applications could be read from the databag.
    #[must_use]
    pub fn knows_client_users(&self) -> bool {
        !self.app.client_users.is_empty() || !self.is_given("client-users")
    }

    /// Returns whether the declared users could be read from the databag.
    #[must_use]
    pub fn knows_declared_users(&self) -> bool {
        !self.app.declared_users.is_empty() || !self.is_given("declared-users")
    }

    fn is_given(&self, key: &str) -> bool {
        self.app_bag.get(key).is_some_and(|text| !text.is_empty())
    }

    /// Returns a number above all numbers that this unit has used or was granted, even if its databag was lost.
    #[must_use]
    pub fn next_lock_number(&self) -> u64 {
        lock::next_number(self.app.lock.as_ref(), &self.me, &self.mine.lock)
    }

    /// Releases the rolling-ops lock by raising this unit's number above the granted one.
    pub fn release_lock(&mut self) {
        self.mine.lock = LockRequest {
            number: self.next_lock_number(),
            wants: None,
            asked_at: 0,
        };
    }
}
