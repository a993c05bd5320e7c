//! The rule of promotion: whose data is certain to contain every released write?
//!
//! A released write is on a majority of the voters. So a candidate needs a majority of votes that show that it has
//! everything which these voters have acknowledged.

use std::{cmp::Reverse, collections::BTreeMap};

use serde::{Deserialize, Serialize};

use super::{Ballot, Rank, Record, Voter, Voters};

/// What a unit without a primary says about its server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "facts that are independent of each other"
)]
pub struct Vote {
    /// The ballot for which it counts. It has one only after the server was detached, and acknowledges nothing more.
    pub ballot: Option<Ballot>,
    /// What the server holds. Only the electors of format 0 leave it out.
    pub rank: Option<Rank>,
    /// Whether that includes everything that it has acknowledged.
    pub whole: bool,
    /// Whether the server itself reports that rank. Otherwise it was recorded some time before a crash.
    pub exact: bool,
    /// Whether it was the primary of the term of that rank.
    pub led: bool,
    /// The latest term in which its acknowledgements may have counted.
    pub reach: Ballot,
    /// Whether it could take writes as the primary.
    pub fit: bool,
}

impl Vote {
    /// Returns the vote of a server at `history` and `offset`.
    #[must_use]
    pub fn of(record: &Record, history: &str, offset: u64, detached: bool, fit: bool) -> Self {
        let rank = record.estimate(history, offset);
        let whole = record.is_whole(history, offset);
        let in_term = record.term.as_ref().is_some_and(|it| it.history == history);
        Self {
            ballot: (detached && record.is_pending()).then_some(record.promised),
            rank: Some(rank),
            whole,
            exact: whole || in_term,
            led: rank.ballot.round > 0 && rank.ballot.unit == record.unit,
            reach: record.reach,
            fit,
        }
    }

    /// Returns whether this server certainly has every released write that `other` has acknowledged.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let Some(mine) = self.rank.filter(|_| self.whole) else {
            return false;
        };
        match other.rank.filter(|_| other.whole) {
            Some(theirs) => theirs <= mine,
            // It has forgotten how far it had come. Only the primary has all of a term.
            None => other.reach < mine.ballot || self.led && other.reach == mine.ballot,
        }
    }
}

/// The next primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Choice {
    /// Its unit.
    pub unit: Voter,
    /// Whether it certainly has every released write. Otherwise a majority has lost its memory, and it has the best of
    /// all copies that are left.
    pub certain: bool,
}

/// Returns the units that certainly have every released write, by the votes that were `given` so far. Each of them is
/// as safe as the others. The first one is the favourite.
pub(super) fn certain_winners(
    voters: &Voters,
    given: &BTreeMap<Voter, Vote>,
    preferred: Option<Voter>,
) -> Vec<Voter> {
    let cast = || given.iter().filter(|(unit, _)| voters.has(**unit));
    let covered = |vote: &Vote| cast().filter(|(_, other)| vote.covers(other)).count();
    let mut winners: Vec<_> = cast()
        .filter(|(_, vote)| covered(vote) >= voters.majority())
        .collect();
    winners.sort_by_key(|(unit, vote)| {
        let wanted = preferred == Some(**unit);
        Reverse((vote.fit, vote.rank, wanted, !vote.led, Reverse(**unit)))
    });
    winners.into_iter().map(|(unit, _)| *unit).collect()
}

/// Chooses the next primary from the votes that were `given` so far; `None` if they are not enough. The voters in `gone` never vote
/// again. `preferred` wins among equals.
#[must_use]
pub fn choose(
    voters: &Voters,
    given: &BTreeMap<Voter, Vote>,
    gone: &[Voter],
    preferred: Option<Voter>,
) -> Option<Choice> {
    let cast = || given.iter().filter(|(unit, _)| voters.has(**unit));
    if let Some(unit) = certain_winners(voters, given, preferred).first() {
        return Some(Choice {
            unit: *unit,
            certain: true,
        });
    }
    // Time decides nothing: a voter that is missing, or whose data has no rank, may have kept a released write.
    let mut remaining = voters.units.iter().filter(|unit| !gone.contains(unit));
    if !remaining.all(|unit| given.get(unit).is_some_and(|vote| vote.rank.is_some())) {
        return None;
    }
    // Records are made at different moments, but the primary was never behind its replicas.
    let best = |exact: bool| {
        let kind = cast().filter(|(_, vote)| vote.exact == exact);
        kind.max_by_key(|(unit, vote)| {
            let ballot = vote.rank.map(|it| it.ballot);
            (ballot, vote.led && !exact, vote.rank, Reverse(**unit))
        })
    };
    let both = best(false).into_iter().chain(best(true));
    let (unit, _) = both.max_by_key(|(_, vote)| vote.rank)?;
    Some(Choice {
        unit: *unit,
        certain: false,
    })
}
