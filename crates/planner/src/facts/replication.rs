//! Which servers are active, which ones follow them, and which copy has the most data.

use std::cmp::Ordering;

use crate::{
    limits::FOLLOW_LIMIT,
    names::UnitName,
    observation::{Observation, Role},
    peer_data::Position,
};

impl Observation {
    /// Returns whether the local server still has to change to TLS for its connection to the primary, or back.
    #[must_use]
    pub fn changes_ports(&self) -> bool {
        let name = "tls-replication";
        let current = self.local.runtime.get(name);
        current.is_some() && current != self.settings.runtime.get(name)
    }

    /// Returns the units whose server is a primary and has loaded its data.
    #[must_use]
    pub fn serving(&self) -> Vec<UnitName> {
        self.servers
            .iter()
            .filter_map(|(unit, seen)| Some((unit, seen.known()?)))
            .filter(|(_, server)| server.role == Role::Primary && server.loading.is_none())
            .map(|(unit, _)| unit.clone())
            .collect()
    }

    /// Returns a member whose server is still connected to that of `unit`. That server is alive then, even if it does
    /// not answer this unit.
    #[must_use]
    pub fn follower_of(&self, unit: &UnitName) -> Option<UnitName> {
        let host = self.host_of(unit)?;
        let follows = |other: &UnitName| {
            let role = self.server(other).map(|server| &server.role);
            matches!(role, Some(Role::Replica { of, link_up: true, .. }) if of == host)
        };
        self.members().into_iter().find(follows)
    }

    /// Returns the host of the primary that `to` replaces: the one that the Sentinels report, or the one that `to`
    /// follows.
    #[must_use]
    pub fn previous_primary(&self, to: &UnitName) -> Option<String> {
        let following = self.server(to).and_then(|server| match &server.role {
            Role::Replica { of, .. } => Some(of.clone()),
            Role::Primary => None,
        });
        self.members()
            .iter()
            .find_map(|unit| self.monitor(unit).map(|monitor| monitor.primary.clone()))
            .filter(|host| self.host_of(to) != Some(host.as_str()))
            .or(following)
    }

    /// Returns whether one of `remaining` will probably follow the primary within seconds.
    ///
    /// Right after a switchover, the other replicas are still connecting to the new primary. A replica that makes a
    /// full copy needs longer. This unit stopped its own server after the switchover, and waits at most
    /// [`FOLLOW_LIMIT`] from then on.
    #[must_use]
    pub fn is_followed_soon(&self, remaining: &[UnitName]) -> bool {
        let stopped = self.recorded().map(|position| position.recorded_at);
        let since = stopped.and_then(|stopped| self.now.checked_sub(stopped));
        let lately = since.is_some_and(|seconds| seconds < FOLLOW_LIMIT.as_secs());
        let mut servers = remaining.iter().filter_map(|unit| self.server(unit));
        lately && servers.any(|server| matches!(server.role, Role::Replica { syncing: None, .. }))
    }

    /// Returns whether one of `remaining` follows the primary and has acknowledged recently, or only the primary
    /// remains.
    ///
    /// After a reset, a Sentinel learns the replicas from the primary. It would not know a replica that is disconnected
    /// at that moment, and could not promote it.
    #[must_use]
    pub fn is_followed_by(&self, remaining: &[UnitName]) -> bool {
        let Some(primary) = self.primary() else {
            return false;
        };
        let others: Vec<&str> = remaining
            .iter()
            .filter(|unit| **unit != primary)
            .filter_map(|unit| self.host_of(unit))
            .collect();
        let follows = |host: &str| others.contains(&host);
        others.is_empty()
            || self.server(&primary).is_some_and(|server| {
                server
                    .replicas
                    .iter()
                    .any(|replica| replica.is_current() && follows(replica.host.as_str()))
            })
    }

    /// Returns the replicas that have a full copy of the data and may be promoted.
    ///
    /// Departing units count too. They stay while they have the newest data, which only a primary can pass on.
    pub(crate) fn copies(&self) -> Vec<UnitName> {
        let whole = |unit: &UnitName| {
            self.server(unit).is_some_and(|server| {
                server.loading.is_none()
                    && matches!(server.role, Role::Replica { syncing: None, .. })
            })
        };
        let mut members = self.members();
        members.retain(|unit| whole(unit) && !self.lacks_data(unit));
        members
    }

    /// Returns whether the server of `unit` has been empty since its start, while a member may have data.
    ///
    /// Its recorded position says nothing then: it is that of files which were lost, unreadable or skipped.
    #[must_use]
    pub fn lacks_data(&self, unit: &UnitName) -> bool {
        let may_have_data = |member: &UnitName| match self.server(member) {
            Some(server) if server.skipped_files => true,
            Some(server) => !server.is_empty() || server.loading.is_some(),
            None => self.keeps_data() && (*member != self.me || self.local.has_data),
        };
        self.server(unit)
            .is_some_and(|server| server.is_empty() && server.priority == 0)
            && self.members().iter().any(may_have_data)
    }

    /// Returns the best replica to promote when the primary is gone: a promotable one with the highest offset, or else
    /// the one with the newest recorded position. Of equal ones, it is one that stays.
    #[must_use]
    pub fn best_replica(&self) -> Option<UnitName> {
        self.copies()
            .into_iter()
            .filter_map(|unit| {
                let server = self.server(&unit)?;
                // A replica that has not been promotable since it started may lack data that a promotable one has. Its
                // recorded position tells how far it got.
                let recorded = self
                    .units
                    .get(&unit)
                    .and_then(|known| known.data.position.clone())
                    .map(|mut position| {
                        // A replica that has kept running knows better than its last hook did.
                        if position.history == server.history {
                            position.offset = position.offset.max(server.offset);
                        }
                        position
                    });
                Some((unit, server.priority > 0, recorded, server.offset))
            })
            .max_by(|one, other| {
                one.1
                    .cmp(&other.1)
                    .then_with(|| {
                        if one.1 {
                            one.3.cmp(&other.3)
                        } else {
                            compare(one.2.as_ref(), other.2.as_ref())
                        }
                    })
                    .then_with(|| self.compare_equal_copies(&one.0, &other.0))
            })
            .map(|(unit, ..)| unit)
    }

    /// Returns the replica to promote when the primary is gone: the best one, or one that has more of the same history,
    /// promotable or not.
    #[must_use]
    pub fn fullest_replica(&self) -> Option<UnitName> {
        let best = self.best_replica()?;
        let server = self.server(&best)?;
        self.copies()
            .into_iter()
            .filter_map(|unit| Some((self.server(&unit)?, unit)))
            .filter(|(other, _)| other.history == server.history && other.offset > server.offset)
            .max_by(|one, other| {
                let names = self.compare_equal_copies(&one.1, &other.1);
                one.0.offset.cmp(&other.0.offset).then(names)
            })
            .map(|(_, unit)| unit)
            .or(Some(best))
    }

    /// Ranks two units with the same data: one that stays is greater, then the one with the lower name.
    fn compare_equal_copies(&self, one: &UnitName, other: &UnitName) -> Ordering {
        let stays = |unit| self.units.get(unit).is_some_and(|known| !known.dying);
        stays(one).cmp(&stays(other)).then_with(|| other.cmp(one))
    }

    /// Returns the fullest replica, promotable or not, that has everything up to the last record of a primary that
    /// crashed.
    ///
    /// A server that crashes loses what it had acknowledged but not logged yet: up to two seconds of writes while the
    /// disk is slow, and the last second when the machine loses power. Such a replica has nearly always received them.
    pub(crate) fn replica_beyond(&self, last: &Position) -> Option<UnitName> {
        // An earlier record says nothing about the writes that the unit has accepted as the current primary.
        if last.clean || !last.primary || last.epoch < self.epoch() {
            return None;
        }
        let offset = |unit| self.server(unit).map(|server| server.offset);
        let copies = self.copies();
        let beyond = copies.iter().filter(|unit| self.covers(unit, last));
        let fullest = beyond.max_by(|one, other| {
            let offsets = offset(one).cmp(&offset(other));
            offsets.then_with(|| self.compare_equal_copies(one, other))
        });
        fullest.cloned()
    }

    /// Returns whether the server of `unit` has all the data up to `position`.
    pub(crate) fn covers(&self, unit: &UnitName, position: &Position) -> bool {
        self.server(unit).is_some_and(|server| {
            let same = server.history == position.history && position.offset <= server.offset;
            let before = server.earlier.as_ref().is_some_and(|(history, until)| {
                *history == position.history && position.offset <= *until
            });
            same || before
        })
    }
}

/// Compares what the files of two units hold. The higher epoch wins, then the primary of that epoch. Then the higher
/// offset wins if both have the same history, or else the later record.
#[must_use]
pub fn compare(one: Option<&Position>, other: Option<&Position>) -> Ordering {
    match (one.map(Position::of_files), other.map(Position::of_files)) {
        (None, None) => Ordering::Equal,
        (None, Some(_)) => Ordering::Less,
        (Some(_), None) => Ordering::Greater,
        (Some(one), Some(other)) => one
            .epoch
            .cmp(&other.epoch)
            .then_with(|| one.primary.cmp(&other.primary))
            .then_with(|| {
                if one.history == other.history {
                    one.offset.cmp(&other.offset)
                } else {
                    one.recorded_at.cmp(&other.recorded_at)
                }
            }),
    }
}
