//! How an elector gets its first record, and how it takes up what has happened without it.

use super::{
    Ballot, Follows, Held, Memory, Peer, Rank, Record, Standing, Term, View, Voter, Voters,
};

impl View<'_> {
    /// Returns the record with which this unit begins to take part, if it may.
    ///
    /// A unit without a record may have lost it with its disk. It has to hear from all others what it may have
    /// promised. That includes members that are no voters any more: a candidate may not know that yet.
    pub(super) fn first_record(&self) -> Option<Record> {
        let (me, server) = (self.orders.unit, self.server);
        let sets = self.records().map(|(_, _, it)| &it.voters);
        let Some(voters) = sets.max_by_key(|it| it.version) else {
            return self.first_term();
        };
        let is_new = self.orders.standing == Standing::Joining && !voters.has(me);
        let is_heard = |unit: &Voter| {
            *unit == me
                || self.orders.gone_of(voters).contains(unit)
                || self.statements().any(|(of, _)| of == *unit)
        };
        // Until the voters are settled, Sentinel may have chosen another primary than the one in the records.
        let mut terms = self.records().filter_map(|(_, _, it)| it.term.as_ref());
        let agrees = voters.settled || terms.any(|it| it.history == server.history);
        let may = if is_new {
            self.primary().is_some()
        } else {
            voters
                .units
                .iter()
                .chain(&self.orders.members)
                .all(is_heard)
                && agrees
        };
        let promised = self.records().map(|(_, _, it)| it.promised).max()?;
        let has_data = self.start.loaded.is_some() || server.offset > 1;
        may.then(|| Record {
            era: self.era(),
            unit: me,
            promised,
            reach: promised,
            before: Held {
                history: server.history.clone(),
                offset: server.offset,
                rank: Some(if has_data {
                    Rank::UNNUMBERED
                } else {
                    Rank::default()
                }),
            },
            crashes: self.start.crashes,
            voters: voters.clone(),
            ..Record::default()
        })
    }

    /// Returns the first term of an era, if this unit is the primary and all members follow it.
    fn first_term(&self) -> Option<Record> {
        let (me, server) = (self.orders.unit, self.server);
        let follows = |unit: &Voter| {
            let peer = self.peers.get(unit);
            peer.is_some_and(|it| !it.primary && it.history == server.history)
                && self.statements().any(|(of, _)| of == *unit)
        };
        let members = &self.orders.members;
        let may = server.follows == Follows::Nobody
            && self.orders.standing == Standing::Member
            && members.iter().all(|unit| *unit == me || follows(unit));
        let ballot = Ballot { round: 1, unit: me };
        may.then(|| Record {
            era: self.era(),
            unit: me,
            promised: ballot,
            reach: ballot,
            term: Some(Term {
                ballot,
                history: server.history.clone(),
                start: server.offset,
            }),
            memory: Memory::Kept,
            crashes: self.start.crashes,
            voters: Voters {
                units: members.iter().copied().chain([me]).collect(),
                ..Voters::default()
            }
            .issued(ballot, server.offset),
            ..Record::default()
        })
    }

    /// Returns the record with what has happened without this elector, if anything has.
    pub(super) fn learn(&self, record: &Record) -> Option<Record> {
        if record.crashes != self.start.crashes {
            return Some(record.after_crash(self.start, &self.server.history, self.server.offset));
        }
        self.learn_own_id(record)
            .or_else(|| self.learn_voters(record))
            .or_else(|| self.learn_term(record))
            .or_else(|| self.learn_other_id(record))
    }

    /// The promotion gives the server a new replication id. So does its first replica, which cannot have acknowledged
    /// anything before.
    fn learn_own_id(&self, record: &Record) -> Option<Record> {
        let (history, offset) = (&self.server.history, self.server.offset);
        let is_renamed = self.server.earlier.is_none()
            && record.office().is_some_and(|it| it.history != *history);
        (self.server.follows == Follows::Nobody && (record.has_won() || is_renamed)).then(|| {
            Record {
                term: Some(Term {
                    ballot: record.promised,
                    history: history.clone(),
                    start: offset,
                }),
                voters: record.voters.issued(record.promised, offset),
                ..record.clone()
            }
        })
    }

    fn learn_voters(&self, record: &Record) -> Option<Record> {
        let sets = self.records().map(|(_, _, it)| &it.voters);
        let newest = sets.max_by_key(|it| it.version)?;
        (newest.version > record.voters.version).then(|| Record {
            promised: record.promised.max(newest.version.0),
            voters: newest.clone(),
            ..record.clone()
        })
    }

    /// A replica reconnects by itself, also to a unit that has been elected again.
    fn learn_term(&self, record: &Record) -> Option<Record> {
        let (history, offset) = (&self.server.history, self.server.offset);
        let mut terms = self.records().filter_map(|(_, _, it)| it.term.as_ref());
        let is_news = |term: &Term| {
            let known = record.term.as_ref();
            known.is_none_or(|it| it.history != term.history && it.ballot <= term.ballot)
        };
        let term = terms.find(|it| it.history == *history && it.start <= offset && is_news(it))?;
        let mut entered = record.entering(term.clone(), history, offset);
        if record.memory == Memory::Kept {
            entered.memory = Memory::Kept;
        }
        Some(entered)
    }

    /// A detached server may have the same data as before under a replication id that no record names.
    fn learn_other_id(&self, record: &Record) -> Option<Record> {
        let server = self.server;
        if server.follows != Follows::Itself || record.knows(&server.history) {
            return None;
        }
        let own_term = record
            .term
            .as_ref()
            .filter(|it| it.ballot.unit == record.unit);
        let (rank, is_whole) = match (&server.earlier, own_term) {
            // It was promoted, or it resumed with a primary, and was detached before that was recorded.
            (Some((id, offset)), _) => (record.rank(id, *offset)?, record.is_whole(id, *offset)),
            // A primary without replicas saves no replication id. It has all of its term, and has followed nobody since.
            (None, Some(term)) if record.memory == Memory::Kept => {
                let all = term.is_promoted().then(|| Rank::all_of(term.ballot));
                (all.or(record.before.rank)?, true)
            }
            (None, _) => return None,
        };
        Some(Record {
            before: Held {
                history: server.history.clone(),
                offset: server.offset,
                rank: Some(rank),
            },
            memory: if is_whole { Memory::Kept } else { Memory::Lost },
            ..record.clone()
        })
    }

    /// Returns whether Sentinel or a hook has chosen a primary, as they may until all voters are ready.
    pub(super) fn was_overruled(&self, record: &Record) -> bool {
        let is_unelected = |(unit, peer): (&Voter, &Peer)| {
            peer.primary && record.voters.has(*unit) && !self.records().any(|it| it.0 == *unit)
        };
        let has_led = (record.term.as_ref()).is_some_and(|it| it.ballot.unit == record.unit);
        self.peers.iter().any(is_unelected) || self.server.follows == Follows::Nobody && !has_led
    }
}
