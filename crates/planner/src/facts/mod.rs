//! The first question: what holds?
//!
//! Everything here follows from one [`Observation`]. Hosts are resolved to units, so that the rules speak of units.

mod copied_disk;
mod members;
mod newest_copy;
mod raw_addresses;
mod record;
mod replication;
mod sentinels;

pub use self::{
    record::{Watched, watched},
    replication::compare,
    sentinels::Consensus,
};
pub use copied_disk::is_copied_id;

use super::{
    names::UnitName,
    observation::{Intent, Monitor, Observation, Sentinel, Server, Unit},
    peer_data::{LockRequest, UnitData, UnitState},
};

static NO_UNIT: Unit = Unit {
    data: UnitData {
        address: None,
        state: UnitState::New,
        lock: LockRequest {
            number: 0,
            wants: None,
            asked_at: 0,
        },
        position: None,
        settings: None,
        server_version: None,
        sentinel: None,
        last_change: None,
        history: None,
        storage: None,
        foreign: None,
        tls: false,
        issued_by: None,
        trusts: None,
        uses_tls: false,
        plain_ports: crate::peer_data::PlainPorts::Used,
        program: None,
        resumed: None,
        place: crate::peer_data::Place {
            node: None,
            zone: None,
        },
        gateway: None,
        settled: None,
    },
    dying: false,
};

impl Observation {
    /// Returns this unit.
    #[must_use]
    pub fn mine(&self) -> &Unit {
        self.units.get(&self.me).unwrap_or(&NO_UNIT)
    }

    /// Returns the host of a unit.
    #[must_use]
    pub fn host_of(&self, unit: &UnitName) -> Option<&str> {
        if *unit == self.me {
            return Some(&self.local.address);
        }
        self.units.get(unit)?.data.address.as_deref()
    }

    /// Returns the unit whose address is `host`.
    #[must_use]
    pub fn unit_at(&self, host: &str) -> Option<&UnitName> {
        self.units
            .keys()
            .find(|unit| self.host_of(unit) == Some(host))
    }

    /// Returns whether `host` belongs to a unit, so that a server may follow it.
    ///
    /// A departing unit is not notified of databag changes. If the address of any unit is unknown to it, `host` may be
    /// that unit's.
    #[must_use]
    pub fn may_be_unit(&self, host: &str) -> bool {
        let nameless = || self.units.keys().any(|unit| self.host_of(unit).is_none());
        self.unit_at(host).is_some() || self.intent == Intent::Leave && nameless()
    }

    /// Returns the name of the unit at `host`, or `host` itself if no unit is known there.
    #[must_use]
    pub fn show_host(&self, host: &str) -> String {
        self.unit_at(host)
            .map_or_else(|| host.to_owned(), ToString::to_string)
    }

    /// Returns the state of a unit's server, if it answers.
    #[must_use]
    pub fn server(&self, unit: &UnitName) -> Option<&Server> {
        self.servers.get(unit)?.known()
    }

    /// Returns the state of a unit's Sentinel, if it answers.
    #[must_use]
    pub fn sentinel(&self, unit: &UnitName) -> Option<&Sentinel> {
        self.sentinels.get(unit)?.known()
    }

    /// Returns what a unit's Sentinel monitors, if it answers.
    #[must_use]
    pub fn monitor(&self, unit: &UnitName) -> Option<&Monitor> {
        self.sentinel(unit)?.monitor.as_ref()
    }

    /// Returns whether `unit` is this one, or its server or Sentinel answers.
    #[must_use]
    pub fn is_reachable(&self, unit: &UnitName) -> bool {
        *unit == self.me || self.server(unit).is_some() || self.sentinel(unit).is_some()
    }
}
