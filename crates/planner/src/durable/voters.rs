//! The set of voters, and how the primary changes it.
//!
//! Majorities of two sets overlap if the sets differ by one unit. So the primary makes one change at a time, and the next
//! only when a majority knows that change and has every write from before it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Ballot, Memory, Record, Standing, Statement, View, Voter};
use crate::{limits::DURABLE_UNITS_MIN, numbers::majority};

/// The units whose acknowledgements and votes count.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Voters {
    /// The ballot of the primary that has issued this set, and a number that rises with each change.
    pub version: (Ballot, u64),
    /// The units.
    pub units: BTreeSet<Voter>,
    /// The version that last added a unit.
    pub grown: (Ballot, u64),
    /// The primary's offset when it issued this set.
    pub from: u64,
    /// Whether all voters have been ready. From then on, only an election can change the primary in this era.
    pub settled: bool,
    /// Since when the promise holds, in seconds since 1970.
    pub since: Option<u64>,
}

impl Voters {
    /// Returns whether `unit` is a voter.
    #[must_use]
    pub fn has(&self, unit: Voter) -> bool {
        self.units.contains(&unit)
    }

    /// Returns how many voters need a write, and how many elect a primary.
    #[must_use]
    pub fn majority(&self) -> usize {
        majority(self.units.len())
    }

    /// Returns on how many voters a write has to be before its reply. Fewer than three give no guarantee, so their
    /// primary waits for nobody.
    #[must_use]
    pub fn copies_needed(&self) -> usize {
        if self.since.is_none() && self.units.len() < DURABLE_UNITS_MIN {
            1
        } else {
            self.majority()
        }
    }

    /// Returns the same set, issued by the primary of `ballot` at `offset`.
    #[must_use]
    pub fn issued(&self, ballot: Ballot, offset: u64) -> Self {
        Self {
            version: (ballot, self.version.1.saturating_add(1)),
            from: offset,
            ..self.clone()
        }
    }
}

impl View<'_> {
    /// Returns the peers that have recorded the term of this primary, and promised nothing later.
    pub(super) fn followers<'s>(
        &'s self,
        record: &'s Record,
    ) -> impl Iterator<Item = (Voter, &'s Statement, &'s Record)> {
        let records = self.records();
        records.filter(|(_, _, it)| it.term == record.term && it.promised == record.promised)
    }

    /// Returns the voters that know the current set and have every write from before it, this primary included.
    pub(super) fn in_step(&self, record: &Record) -> BTreeSet<Voter> {
        let voters = &record.voters;
        let has_all = |unit: &Voter| {
            let acknowledged = self.server.acknowledged.get(unit);
            acknowledged.is_some_and(|offset| *offset >= voters.from)
        };
        self.followers(record)
            .filter(|(unit, _, it)| it.voters.version == voters.version && has_all(unit))
            .map(|(unit, ..)| unit)
            .chain([record.unit])
            .filter(|unit| voters.has(*unit))
            .collect()
    }

    /// Returns the next set of voters, if the primary should and may change it.
    pub(super) fn next_voters(&self, record: &Record) -> Option<Voters> {
        let (voters, in_step) = (&record.voters, self.in_step(record));
        if in_step.len() < voters.majority() {
            return None;
        }
        let mut next = voters.clone();
        let leaves = |unit: &Voter| {
            let mut records = self.records();
            self.orders.gone_of(voters).contains(unit)
                || records.any(|(of, it, _)| of == *unit && it.standing == Standing::Leaving)
        };
        let can_go = |unit: &Voter| {
            let staying = in_step.iter().filter(|it| *it != unit).count();
            *unit != record.unit && staying >= majority(voters.units.len() - 1)
        };
        let joining = self.followers(record).find(|(unit, statement, it)| {
            !voters.has(*unit)
                && statement.standing == Standing::Member
                && statement.ready
                && it.memory == Memory::Kept
        });
        if let Some((unit, ..)) = joining {
            next.units.insert(unit);
            next.grown = voters.issued(record.promised, 0).version;
        } else if let Some(unit) = voters.units.iter().find(|it| leaves(it) && can_go(it)) {
            next.units.remove(unit);
        }
        let is_ready = |unit: &Voter| {
            let mut followers = self.followers(record);
            *unit == record.unit && self.orders.ready
                || followers.any(|(of, it, theirs)| {
                    of == *unit && it.ready && theirs.memory == Memory::Kept
                })
        };
        next.settled |= next.units.iter().all(is_ready);
        // The guarantee ends one change after the third voter has left. Then both remaining ones know that, and neither
        // can be elected without the other.
        let was_enough = voters.since.is_some() && voters.units.len() >= DURABLE_UNITS_MIN;
        let holds = next.settled && (next.units.len() >= DURABLE_UNITS_MIN || was_enough);
        next.since = holds.then_some(next.since.unwrap_or(self.now));
        (next != *voters).then(|| next.issued(record.promised, self.server.offset))
    }
}
