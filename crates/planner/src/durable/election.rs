//! When a unit becomes a candidate, and when it has won.
//!
//! A unit stands only if the votes so far would elect it, so one that is cut off alone disturbs nobody. The favourite
//! stands at once. Each other unit that could win waits for its place in the order, and so passes over a favourite that
//! cannot stand or cannot win.

use std::{collections::BTreeMap, time::Duration};

use super::{
    Act, Cause, Follows, Memory, Rank, Record, Statement, Term, Trouble, View, Vote, Voter,
    vote::{certain_winners, choose},
};
use crate::limits::{
    BALLOT_GROWTH_MAX, BALLOT_JITTER, BALLOT_PATIENCE, CANDIDATE_PATIENCE, FAVOURITE_PATIENCE,
    VOTES_PATIENCE,
};

/// Writes of a record from a candidate's promise to the first statement of its term: its promise, a voter's promise, its
/// victory and its replication id.
const WRITES: u32 = 4;

type Votes = BTreeMap<Voter, Vote>;

/// How a unit could win with some votes.
#[derive(Clone, Copy)]
struct Chance {
    /// Whether it certainly has every released write.
    certain: bool,
    /// How many better units could win, too.
    place: u32,
}

impl View<'_> {
    /// Returns whether the votes so far would elect this unit.
    pub(super) fn is_electable(&self) -> bool {
        let record = self.valid_record();
        record.is_some_and(|it| self.chance(it, &self.votes(it)).is_some())
    }

    /// Returns the votes of all units without a primary. That of an elector that hangs may be long out of date.
    fn votes(&self, record: &Record) -> Votes {
        let others = self.records().filter(|it| !self.peers[&it.0].hangs);
        let others = others.filter_map(|(unit, it, _)| Some((unit, it.vote?)));
        let mine = self.vote(record).map(|it| (record.unit, it));
        others.chain(mine).collect()
    }

    fn chance(&self, record: &Record, given: &Votes) -> Option<Chance> {
        let (me, voters) = (record.unit, &record.voters);
        let winners = certain_winners(voters, given, self.preferred);
        if let Some(place) = winners.iter().position(|unit| *unit == me) {
            // The last candidate has had its turn.
            let has_stood = |unit: &&Voter| record.is_pending() && **unit == record.promised.unit;
            let better = winners[..place].iter().filter(|unit| !has_stood(unit));
            return Some(Chance {
                certain: true,
                place: better.count().try_into().unwrap_or(u32::MAX),
            });
        }
        let choice = choose(voters, given, self.orders.gone_of(voters), self.preferred)?;
        // A unit that joins or leaves may have the only copy. It cannot be elected, so a person has to choose.
        let has_data = |vote: &Vote| vote.rank > Some(Rank::default());
        let would_erase = !given.get(&me).is_some_and(has_data)
            && (given.values().any(has_data) || self.peers.values().any(|it| it.offset > 1));
        (choice.unit == me && !would_erase).then_some(Chance {
            certain: false,
            place: 0,
        })
    }

    /// Becomes a candidate, if this unit could win and its turn has come.
    pub(super) fn stand(&self, record: &Record) -> Option<Act> {
        let (given, waited) = (self.votes(record), self.waited);
        let chance = self.chance(record, &given)?;
        let is_awaited = |unit: Voter| {
            let works = self.peers.get(&unit).is_some_and(|it| !it.hangs);
            works && record.voters.has(unit) && !given.contains_key(&unit)
        };
        // A better unit may be about to miss the primary, too.
        let waits = self.records().any(|(unit, ..)| is_awaited(unit));
        let place = chance.place + u32::from(self.preferred.is_some_and(is_awaited));
        let jitter = BALLOT_JITTER * waited.random.into() / u8::MAX.into();
        let turn = (FAVOURITE_PATIENCE + waited.write_time + jitter).saturating_mul(place);
        let ballot_ends = (self.patience(record, &given) + waited.write_time * WRITES)
            * waited.ballots.clamp(1, BALLOT_GROWTH_MAX);
        let is_early = waits && waited.without_primary < VOTES_PATIENCE
            || waited.electable < turn
            || record.is_pending() && waited.since_promise < ballot_ends + jitter + turn;
        (!is_early).then(|| record.promising(record.next_ballot()).into())
    }

    /// Takes its office up again, if it was the primary of two voters and the other one does not vote.
    pub(super) fn resume(&self, record: &Record) -> Option<Act> {
        let mut given = self.votes(record);
        let has_all = given.remove(&record.unit).is_some_and(|it| it.whole);
        let may = record.led_alone()
            && has_all
            && self.server.follows == Follows::Itself
            && !given.keys().any(|unit| record.voters.has(*unit))
            && self.waited.without_primary >= CANDIDATE_PATIENCE;
        // The promise and the victory are one write. After a promise alone, the record would no longer prove this.
        may.then(|| {
            self.win(&record.promising(record.next_ballot()), true)
                .into()
        })
    }

    /// Returns how long this unit leaves the election to the candidate that it has promised.
    fn patience(&self, record: &Record, given: &Votes) -> Duration {
        let candidate = record.promised.unit;
        let Some(peer) = self.peers.get(&candidate) else {
            // It may be out of this unit's reach only.
            return BALLOT_PATIENCE;
        };
        let theirs = peer.statement.as_ref().and_then(|it| it.record.as_ref());
        let has_won = theirs.is_some_and(|it| it.promised == record.promised && !it.is_pending());
        let can_win = !given.contains_key(&candidate)
            || certain_winners(&record.voters, given, None).contains(&candidate);
        let can_write = peer.statement.as_ref().is_some_and(Statement::can_vote);
        match (!peer.hangs && can_write, has_won, can_win) {
            (true, true, _) => CANDIDATE_PATIENCE * 2,
            (true, false, true) => CANDIDATE_PATIENCE,
            _ => VOTES_PATIENCE,
        }
    }

    /// Wins, if the votes for this unit's ballot are enough.
    pub(super) fn as_candidate(&self, record: &Record) -> Option<Act> {
        let mut given = self.votes(record);
        given.retain(|_, vote| vote.ballot == Some(record.promised));
        if let Some(won) = self.chance(record, &given) {
            return Some(self.win(record, won.certain).into());
        }
        // A unit that has lost its disk may have taken over a ballot that it had won. Nobody votes for that again.
        let is_used = self
            .records()
            .any(|it| it.2.promised == record.promised && !it.2.is_pending());
        self.stand(record).filter(|_| is_used)
    }

    fn win(&self, record: &Record, certain: bool) -> Record {
        let term = Term {
            ballot: record.promised,
            history: String::new(),
            start: 0,
        };
        let mut won = record.entering(term, &self.server.history, self.server.offset);
        if !certain {
            let gone = self.orders.gone_of(&record.voters);
            won.voters.units.retain(|unit| !gone.contains(unit));
            // The guarantee begins again.
            won.voters.since = None;
        }
        Record {
            memory: Memory::Kept,
            voters: won.voters.issued(record.promised, 0),
            cause: Some(self.cause(record)),
            ..won
        }
    }

    /// Returns why the primary of the last term is being replaced.
    fn cause(&self, record: &Record) -> Cause {
        let old = record
            .term
            .as_ref()
            .map_or(record.reach, |it| it.ballot)
            .unit;
        let trouble = self
            .statements()
            .find(|it| it.0 == old)
            .and_then(|it| it.1.trouble);
        match (self.votes(record).get(&old), trouble) {
            // The request outlasts its switchover, whose target may be lost a moment later.
            _ if self.preferred.is_some_and(|it| it != old) => Cause::Switchover,
            (None, _) => Cause::Lost,
            (Some(vote), _) if !vote.whole => Cause::Crashed,
            (Some(_), Some(Trouble::Paused)) => Cause::Paused,
            (Some(_), Some(Trouble::Storage | Trouble::Persistence)) => Cause::Disk,
            (Some(_), Some(Trouble::Record | Trouble::Unknown) | None) => Cause::SteppedDown,
        }
    }
}
