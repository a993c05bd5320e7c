//! What hooks and actions know of the electors: which of them work, and why there is no election.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Era, Memory, Statement, Trouble};
use crate::{
    UnitName,
    limits::{DURABLE_UNITS_MIN, PULSE_LASTS},
    numbers::majority,
    observation::Observation,
    reason::Reason,
};

/// The elector of a unit, as its server's statement shows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Elector {
    /// Whether it has stopped renewing its statement, or has made none since the server started.
    pub hangs: bool,
    /// Why its unit cannot vote, or would be a poor primary.
    pub trouble: Option<Trouble>,
    /// The era of its record, if it has one.
    pub era: Option<Era>,
    /// The era that its unit's hooks know.
    pub ordered: Era,
    /// Whether its server has crashed, and has not caught up since.
    pub has_crashed: bool,
}

impl Elector {
    /// Describes the elector of a server that has run for `uptime_s` seconds. Returns `None` if the server has just
    /// started.
    #[must_use]
    pub fn of(statement: Option<&Statement>, uptime_s: u64) -> Option<Self> {
        let is_old = |pulse: u64| uptime_s.saturating_sub(pulse) > PULSE_LASTS.as_secs();
        let Some(statement) = statement else {
            return is_old(0).then(|| Self {
                hangs: true,
                ..Self::default()
            });
        };
        let record = statement.record.as_ref();
        Some(Self {
            hangs: statement.pulse.is_some_and(is_old),
            trouble: statement.trouble,
            era: record.map(|it| it.era),
            ordered: statement.era,
            has_crashed: record.is_some_and(|it| it.memory != Memory::Kept),
        })
    }
}

/// Why a unit whose server answers takes no part in an election. None of these costs any data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Obstacle {
    /// Its elector does not run, or hangs.
    Elector,
    /// Its storage takes no writes.
    Storage,
    /// It cannot read its record.
    Record,
    /// It has lost its record, and waits for an answer from every member.
    NoRecord,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Elector => "its gateway does not respond",
            Self::Storage => "its storage is full or read-only",
            Self::Record => "it cannot read its record; see its status",
            Self::NoRecord => "it has lost its record, and needs an answer from every member",
        })
    }
}

impl Observation {
    fn elector(&self, unit: &UnitName) -> Option<&Elector> {
        let server = self.server(unit).filter(|it| it.loading.is_none())?;
        server.elector.as_ref().filter(|_| self.is_elected())
    }

    /// Returns whether the era in this hook's databags has ended, and no other has begun. A long hook never sees that
    /// the option was switched. The next era needs every member, so it waits for this hook.
    pub(super) fn era_is_over(&self) -> bool {
        let members = self.members();
        let electors = || members.iter().map(|it| self.server(it)?.elector.as_ref());
        self.local.term_record.is_none()
            && members.contains(&self.me)
            && electors().all(|it| it.is_some_and(|it| it.era.is_none() && !it.hangs))
            && electors().flatten().any(|it| it.ordered > self.app.era())
    }

    /// Returns why `unit` cannot vote although its server answers, while electors choose the primary.
    #[must_use]
    pub fn obstacle(&self, unit: &UnitName) -> Option<Obstacle> {
        let elector = self.elector(unit)?;
        if elector.hangs {
            Some(Obstacle::Elector)
        } else if elector.trouble == Some(Trouble::Storage) {
            Some(Obstacle::Storage)
        } else if elector.trouble == Some(Trouble::Record) {
            Some(Obstacle::Record)
        } else {
            let is_settled = self
                .local
                .term_record
                .as_ref()
                .is_none_or(|it| it.voters.settled);
            let is_due = is_settled && self.app.era().is_on();
            (is_due && elector.era.is_none()).then_some(Obstacle::NoRecord)
        }
    }

    /// Returns whether somebody has paused the writes of `unit`, as far as its elector says.
    #[must_use]
    pub fn is_paused(&self, unit: &UnitName) -> bool {
        self.elector(unit)
            .is_some_and(|it| !it.hangs && it.trouble == Some(Trouble::Paused))
    }

    /// Returns whether the server of `unit` has crashed and has not caught up since, as far as its elector says.
    #[must_use]
    pub fn has_crashed(&self, unit: &UnitName) -> bool {
        self.elector(unit).is_some_and(|it| it.has_crashed)
    }

    /// Returns the members that could vote and take over now; `None` while Sentinel chooses the primary.
    #[must_use]
    pub fn available_voters(&self) -> Option<Vec<UnitName>> {
        let mut members = self.members();
        members.retain(|unit| {
            (self.is_voter(unit) || self.local.term_record.is_none())
                && self.server(unit).is_some_and(|it| it.loading.is_none())
                && self.obstacle(unit).is_none()
                && self.elector(unit).is_none_or(|it| it.trouble.is_none())
                && !self.has_crashed(unit)
        });
        self.is_elected().then_some(members)
    }

    /// Returns how many votes an election needs.
    #[must_use]
    pub fn votes_needed(&self) -> usize {
        let record = self.local.term_record.as_ref();
        record.map_or_else(|| majority(self.members().len()), |it| it.voters.majority())
    }

    /// Returns whether `primary` and the voters that work could elect a successor, if it stepped down.
    pub(crate) fn could_elect_after(&self, primary: &UnitName) -> bool {
        // A long hook does not see the databag of a voter that has joined since it began.
        let mut voting = self.effective_members();
        // The votes of units that have crashed help the old primary, which then gets its role back.
        let helps = |unit: &UnitName| self.obstacle(primary).is_none() || !self.has_crashed(unit);
        voting.retain(|it| {
            self.is_voter(it)
                && self.server(it).is_some()
                && self.obstacle(it).is_none()
                && helps(it)
        });
        !self.is_elected() || voting.len() >= self.votes_needed()
    }

    pub(super) fn silent_members(&self) -> Vec<UnitName> {
        let mut members = self.members();
        members.retain(|unit| self.server(unit).is_none());
        members
    }

    /// Returns why this unit waits while the electors have not chosen a primary. The mildest cause comes first.
    pub(crate) fn no_election(&self) -> Reason {
        if !self.serving().is_empty() {
            return Reason::FailingOver;
        }
        let (members, silent) = (self.members(), self.silent_members());
        let available = self.available_voters().unwrap_or_default().len();
        if available >= self.votes_needed() {
            return Reason::NoElection(Vec::new());
        }
        let mut hindered = members
            .iter()
            .filter_map(|it| Some((it, self.obstacle(it)?)));
        // A unit without a record only waits for the silent ones.
        match hindered.find(|it| it.1 != Obstacle::NoRecord || silent.is_empty()) {
            Some((unit, obstacle)) => Reason::CannotVote(unit.clone(), obstacle),
            None if members.len() < DURABLE_UNITS_MIN && !silent.is_empty() => {
                Reason::VoterMissing(silent)
            }
            None => Reason::NoElection(silent),
        }
    }
}
