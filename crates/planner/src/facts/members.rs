//! Which units belong together: members, departing units, and units that may have joined or moved unnoticed.

use crate::{
    names::UnitName,
    numbers::majority,
    observation::{Intent, Known, Observation, Role, Unit},
    peer_data::UnitState,
};

impl Observation {
    /// Returns whether this unit is a member that stays, and whose server answers and has loaded its data.
    #[must_use]
    pub fn is_working_member(&self) -> bool {
        let ready = self
            .server(&self.me)
            .is_some_and(|server| server.loading.is_none());
        ready && self.mine().data.state == UnitState::Member && !self.mine().dying
    }

    /// Returns the members.
    ///
    /// A crashed unit is still a member. A unit that is being removed and whose processes are gone is not, even if its
    /// databag does not say so yet, provided that it is certainly gone and not just unreachable.
    #[must_use]
    pub fn members(&self) -> Vec<UnitName> {
        self.units
            .iter()
            .filter(|(_, unit)| unit.data.state == UnitState::Member)
            .filter(|(name, unit)| !unit.dying || self.is_reachable(name) || !self.has_left(name))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns the members other than this unit.
    #[must_use]
    pub fn other_members(&self) -> Vec<UnitName> {
        self.members()
            .into_iter()
            .filter(|unit| *unit != self.me)
            .collect()
    }

    /// Returns the effective members other than this unit that are not being removed.
    pub(crate) fn staying_members(&self) -> Vec<UnitName> {
        let mut staying = self.effective_members();
        staying.retain(|unit| {
            *unit != self.me && self.units.get(unit).is_some_and(|known| !known.dying)
        });
        staying
    }

    /// Returns the effective members: the members, and units that have joined since this hook read the databags.
    ///
    /// A hook reads the databags once, and a departing unit is not notified of later changes. With the databags alone,
    /// it could prune a unit whose Sentinel already votes.
    #[must_use]
    pub fn effective_members(&self) -> Vec<UnitName> {
        let members = self.members();
        let serving = self.serving();
        let lists = |one: &UnitName, other: &UnitName| {
            self.host_of(other).is_some_and(|host| {
                self.monitor(one)
                    .is_some_and(|monitor| monitor.knows_sentinel(host))
            })
        };
        // One side is enough: the other Sentinel may already be stopped.
        let joined = |unit: &UnitName, known: &Unit| {
            *unit != self.me
                && matches!(known.data.state, UnitState::New | UnitState::Detached)
                && self.monitor(unit).is_some()
                && (serving.contains(unit)
                    || members
                        .iter()
                        .any(|member| lists(member, unit) || lists(unit, member)))
        };
        self.units
            .iter()
            .filter(|(unit, known)| members.contains(unit) || joined(unit, known))
            .map(|(unit, _)| unit.clone())
            .collect()
    }

    /// Returns the number of claimed members: units whose databag says that they are members, including departing ones.
    ///
    /// All of them may have voted without this unit, if it is cut off from them.
    #[must_use]
    pub fn claimed_members(&self) -> usize {
        self.units
            .values()
            .filter(|unit| unit.data.state == UnitState::Member)
            .count()
    }

    /// Returns the members that are being removed, if others stay.
    ///
    /// If no member stays, one of the departing units remains active until another unit has copied the data.
    #[must_use]
    pub fn departing_units(&self) -> Vec<UnitName> {
        let all = self.effective_members();
        let dying = |unit: &&UnitName| self.units.get(*unit).is_some_and(|known| known.dying);
        let departing_units: Vec<UnitName> = all.iter().filter(dying).cloned().collect();
        if departing_units.len() == all.len() {
            return Vec::new();
        }
        departing_units
    }

    /// Returns whether a member that is being removed and does not answer is certainly gone.
    ///
    /// It could also be active as primary while this unit is the one that is cut off. If it did not count as a member
    /// then, quorum and write fence would shrink until this unit is a majority of its own.
    ///
    /// It is gone if a majority of the claimed members answers, or if no Sentinel that answers lists it anymore,
    /// because a departing unit has itself pruned.
    pub(crate) fn has_left(&self, unit: &UnitName) -> bool {
        let says_member = |name: &&UnitName| {
            let known = self.units.get(*name);
            known.is_some_and(|known| known.data.state == UnitState::Member)
        };
        let answering = self
            .units
            .keys()
            .filter(says_member)
            .filter(|name| self.is_reachable(name))
            .count();
        answering >= majority(self.claimed_members()) || !self.is_listed(unit)
    }

    /// Returns whether a Sentinel that answers lists a unit.
    fn is_listed(&self, unit: &UnitName) -> bool {
        let Some(host) = self.host_of(unit) else {
            return false;
        };
        let monitors = self.sentinels.values().filter_map(|seen| {
            let sentinel = seen.known()?;
            sentinel.monitor.as_ref()
        });
        monitors.into_iter().any(|monitor| {
            let mut listed = monitor.others.iter().chain(&monitor.replicas);
            monitor.primary == host || listed.any(|known| known.host == host)
        })
    }

    /// Returns whether a unit is copying its first data set from the primary.
    ///
    /// This may take hours, and the unit does not hold the lease meanwhile. The Sentinels list its server as a replica,
    /// but do not promote it. Its own Sentinel does not run yet, so no vote depends on it.
    #[must_use]
    pub fn is_copying(&self, unit: &UnitName) -> bool {
        let joins = self
            .units
            .get(unit)
            .is_some_and(|known| matches!(known.data.state, UnitState::New | UnitState::Detached));
        let server = self.server(unit);
        let replica = server.is_some_and(|server| matches!(server.role, Role::Replica { .. }));
        joins && replica && self.sentinel(unit).is_none() && self.primary().is_some()
    }

    /// Returns the units that are copying their first data set.
    ///
    /// The Sentinels may list them as replicas although they are not members yet. Pruning them would be useless,
    /// because the Sentinels learn about them from the primary again.
    #[must_use]
    pub fn copying(&self) -> Vec<UnitName> {
        let units = self.units.keys();
        units
            .filter(|unit| self.is_copying(unit))
            .cloned()
            .collect()
    }

    /// Returns whether a unit may have joined whose address this hook does not know.
    ///
    /// This is the case if a unit has no known address and the Sentinels list an unknown peer that answers. Pruning
    /// unknown peers would then prune that unit.
    #[must_use]
    pub fn may_have_unknown_unit(&self) -> bool {
        let mut units = self.units.keys();
        units.any(|unit| self.host_of(unit).is_none()) && self.lists_unknown_peers()
    }

    /// Returns the units that answer at another address than the one in their databag, each with the new address.
    ///
    /// Only a departing unit needs this, because it is not notified of databag changes. A Sentinel keeps its id when
    /// its address changes, and other Sentinels recognize it by that id. All other units wait for the databag, since
    /// anyone with access to the Sentinels could fake such a change.
    #[must_use]
    pub fn moved(&self) -> Vec<(UnitName, String)> {
        if self.intent != Intent::Leave {
            return Vec::new();
        }
        let listed = || {
            let monitors = self
                .sentinels
                .values()
                .filter_map(|seen| seen.known()?.monitor.as_ref());
            monitors
                .flat_map(|monitor| &monitor.others)
                .filter(|known| {
                    !known.down
                        && !self.is_raw_address(&known.host)
                        && self.unit_at(&known.host).is_none()
                })
        };
        let silent = self
            .units
            .iter()
            .filter(|(unit, _)| !self.is_reachable(unit));
        silent
            .filter_map(|(unit, known)| {
                let id = known.data.sentinel.as_ref()?;
                let found = listed().find(|other| other.id == *id)?;
                Some((unit.clone(), found.host.clone()))
            })
            .collect()
    }

    /// Returns whether a member may have moved to an address that this hook does not know.
    ///
    /// This is the case if a member does not answer and the Sentinels list an unknown peer that does. Pruning that peer
    /// would be useless, because it would announce itself again.
    #[must_use]
    pub fn may_have_moved(&self) -> bool {
        let members = self.members();
        members.iter().any(|unit| !self.is_reachable(unit)) && self.lists_unknown_peers()
    }

    /// Returns whether a member's Sentinel lists an unknown peer that answers.
    fn lists_unknown_peers(&self) -> bool {
        let unknown_peer = |known: &Known| !known.down && self.unit_at(&known.host).is_none();
        self.members()
            .iter()
            .filter_map(|unit| self.monitor(unit))
            .any(|monitor| {
                monitor
                    .others
                    .iter()
                    .chain(&monitor.replicas)
                    .any(unknown_peer)
            })
    }
}
