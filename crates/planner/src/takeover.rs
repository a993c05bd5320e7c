//! Which unit takes over from a primary that still works: the one place for this choice.
//!
//! Hooks, `storage-detaching`, a shutdown of the machine and the actions `switchover` and `pre-check` all use it. If the
//! primary is lost, Sentinel or [`crate::fast_failover`] chooses instead.

use super::{
    names::UnitName,
    observation::{Observation, Role},
};
use crate::{durable::Obstacle, limits::TARGET_SILENCE_MAX_S};

impl Observation {
    /// Returns the best unit to take over from the primary `from` without losing a write.
    ///
    /// In this order: a unit that leaves no older replica behind, one that can take over at once, one that related
    /// applications do not depend on (see [`crate::placement`]), the one with the most data.
    ///
    /// # Errors
    ///
    /// Why no unit can take over, as text for people.
    pub fn takeover_target(&self, from: &UnitName) -> Result<UnitName, String> {
        let mut obstacles = Vec::new();
        let mut best: Option<((bool, bool, bool, u64), UnitName)> = None;
        for unit in self
            .effective_members()
            .into_iter()
            .filter(|unit| unit != from)
        {
            match self.can_take_over(&unit, from) {
                Ok(offset) => {
                    // A switchover makes the offsets equal, but not the versions.
                    let compatible = self.left_behind(&unit, from).is_none();
                    let rank = (
                        compatible,
                        self.follows_closely(&unit, from).is_ok(),
                        self.app_wanted.publisher.as_ref() != Some(&unit),
                        offset,
                    );
                    if best.as_ref().is_none_or(|(highest, _)| rank > *highest) {
                        best = Some((rank, unit));
                    }
                }
                Err(obstacle) => obstacles.push(format!("{unit} {obstacle}")),
            }
        }
        best.map(|(_, unit)| unit).ok_or_else(|| {
            if obstacles.is_empty() {
                "no other unit is a member".to_owned()
            } else {
                obstacles.join(", ")
            }
        })
    }

    /// Returns the replication offset of `unit` if it can take over from `from`.
    ///
    /// # Errors
    ///
    /// Why it cannot take over.
    pub fn can_take_over(&self, unit: &UnitName, from: &UnitName) -> Result<u64, &'static str> {
        let Some(known) = self.units.get(unit) else {
            return Err("is not a unit of this application");
        };
        if !self.effective_members().contains(unit) {
            return Err("is not a member yet");
        }
        if known.dying {
            return Err("is leaving");
        }
        if self.is_elected() && !self.is_voter(unit) {
            return Err("does not count for durable writes yet");
        }
        let Some(server) = self.server(unit) else {
            return Err("does not answer");
        };
        match self.obstacle(unit) {
            Some(Obstacle::Elector) => return Err("has a gateway that does not respond"),
            Some(Obstacle::Storage) => return Err("cannot write to its storage"),
            Some(Obstacle::Record | Obstacle::NoRecord) => {
                return Err("has no usable record of the elections");
            }
            None if self.is_elected() && server.disk_trouble.is_some() => {
                return Err("cannot write its data to disk");
            }
            None if self.is_paused(unit) => return Err("has its writes paused"),
            None if !self.could_elect_after(from) => return Err("would get too few votes"),
            None => {}
        }
        if server.loading.is_some() {
            return Err("is loading its data");
        }
        let Role::Replica {
            of,
            link_up,
            syncing,
        } = &server.role
        else {
            return Err("is not a replica");
        };
        if syncing.is_some() {
            return Err("is syncing");
        }
        if !link_up || Some(of.as_str()) != self.host_of(from) {
            return Err("is not in sync with the primary");
        }
        if server.priority == 0 {
            return Err("is not promotable");
        }
        Ok(server.offset)
    }

    /// Checks that the primary `from` has just heard from its replica `unit`. Otherwise a switchover would hold writes
    /// back for nothing.
    ///
    /// # Errors
    ///
    /// What `unit` does instead.
    pub fn follows_closely(&self, unit: &UnitName, from: &UnitName) -> Result<(), String> {
        let replicas = self.server(from).map(|server| server.replicas.iter());
        let attached = replicas
            .into_iter()
            .flatten()
            .find(|replica| Some(replica.host.as_str()) == self.host_of(unit));
        match attached {
            None => Err("is not connected to the primary as a replica".to_owned()),
            Some(replica) if !replica.online => Err("is still copying the data".to_owned()),
            Some(replica) if replica.lag_s > TARGET_SILENCE_MAX_S => Err(format!(
                "lags behind: it has acknowledged nothing for {} s",
                replica.lag_s
            )),
            Some(_) => Ok(()),
        }
    }
}
