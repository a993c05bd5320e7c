//! The elector as a state machine. It finds its [`Role`], takes that role's one step, and looks at its server again.
//!
//! ```text
//!              primary lost         votes would elect it       a majority has voted       promoted
//!   Replica ───────────────> Orphan ───────────────────> Candidate ──────────────> Winner ─────────> Primary
//!      ^                                                                                                │
//!      └── a primary has the highest ballot ── Voter <── Superseded <── a higher ballot, in any role ───┘
//! ```

use super::{Ballot, Follows, Log, Memory, Peer, Record, Statement, Term, View, Vote, Voter};
use crate::limits::DURABLE_UNITS_MIN;

/// One step of an elector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Act {
    /// Writes the record.
    Write(Box<Record>),
    /// Deletes the record.
    Forget,
    /// Makes the server follow itself.
    Detach,
    /// Makes the server follow this unit.
    Follow(Voter),
    /// Makes the server a primary.
    Promote,
    /// Switches the server's append-only file on, as the options ask.
    StartLog,
}

impl From<Record> for Act {
    fn from(record: Record) -> Self {
        Self::Write(Box::new(record))
    }
}

/// What a unit with a record is at the moment. It follows from the record, the server and the other units' statements,
/// so it is the same after a restart of the elector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role<'a> {
    /// Another unit is the primary of the highest ballot.
    Replica(&'a Peer, &'a Term),
    /// Another unit has promised this higher ballot, which has no primary yet.
    Superseded(Ballot),
    /// Its server is the primary of the highest ballot.
    Primary,
    /// It has won its ballot, and its server is not promoted yet.
    Winner,
    /// It asks for votes for a ballot of its own.
    Candidate,
    /// It has promised another unit's ballot.
    Voter,
    /// The primary of its term does not answer, or has stepped down.
    Orphan,
}

impl View<'_> {
    /// Returns the next step, if there is one.
    #[must_use]
    pub fn next(&self) -> Option<Act> {
        let act = self.wanted()?;
        if !matches!(act, Act::Write(_)) || self.server.can_record {
            return Some(act);
        }
        // Stepping down needs no record, so a primary makes way even if its storage takes no writes.
        let makes_way = |it: &Record| self.highest_ballot(it) > it.promised;
        let makes_way = self.valid_record().is_some_and(makes_way);
        (makes_way && self.server.follows == Follows::Nobody).then_some(Act::Detach)
    }

    fn wanted(&self) -> Option<Act> {
        let mut statements = self.peers.values().filter_map(|it| it.statement.as_ref());
        let is_over = !self.era().is_on() || statements.any(|it| it.era > self.era());
        if self.record.is_none() {
            return self.first_record().filter(|_| !is_over).map(Act::from);
        }
        let Some(record) = self.valid_record().filter(|_| !is_over) else {
            return Some(Act::Forget);
        };
        if let Some(record) = self.learn(record) {
            return Some(record.into());
        }
        if !record.voters.settled && self.was_overruled(record) {
            return Some(Act::Forget);
        }
        match self.role(record) {
            Role::Replica(peer, term) => self.as_replica(record, peer, term),
            Role::Superseded(ballot) => Some(record.promising(ballot).into()),
            Role::Primary => self.as_primary(record),
            Role::Winner => self.detach().or(Some(Act::Promote)),
            Role::Candidate => self.detach().or_else(|| self.as_candidate(record)),
            Role::Voter => self.detach().or_else(|| self.stand(record)),
            Role::Orphan => self.as_orphan(record),
        }
    }

    pub(super) fn role<'s>(&'s self, record: &Record) -> Role<'s> {
        let highest = self.highest_ballot(record);
        match self.primary() {
            Some((peer, term)) if term.ballot == highest => Role::Replica(peer, term),
            _ if highest > record.promised => Role::Superseded(highest),
            _ if self.leads(record) => Role::Primary,
            _ if record.has_won() => Role::Winner,
            _ if !record.is_pending() => Role::Orphan,
            _ if record.promised.unit == record.unit => Role::Candidate,
            _ => Role::Voter,
        }
    }

    /// Detaches the server, unless it is detached.
    fn detach(&self) -> Option<Act> {
        (self.server.follows != Follows::Itself).then_some(Act::Detach)
    }

    /// Returns the next step towards following `peer`, which is the primary of `term`.
    fn as_replica(&self, record: &Record, peer: &Peer, term: &Term) -> Option<Act> {
        let (history, offset) = (&self.server.history, self.server.offset);
        let is_attached = self.server.follows == Follows::Unit(term.ballot.unit);
        if record.term.as_ref() != Some(term) {
            // A primary that only has a new replication id is still the same one.
            let is_same = (record.term.as_ref()).is_some_and(|it| it.ballot == term.ballot);
            let detach = self.detach().filter(|_| !(is_same && is_attached));
            return detach.or_else(|| Some(record.entering(term.clone(), history, offset).into()));
        }
        let memory = match record.memory {
            // The primary has everything that this server has acknowledged before its crash.
            Memory::Lost => Memory::Until(peer.offset.max(term.start)),
            Memory::Until(_) if record.is_whole(history, offset) => Memory::Kept,
            other => other,
        };
        if memory != record.memory {
            let record = record.clone();
            return Some(Record { memory, ..record }.into());
        }
        if self.server.follows == Follows::Nobody {
            return Some(Act::Detach);
        }
        (!is_attached).then_some(Act::Follow(term.ballot.unit))
    }

    /// An orphan stays attached, so that it goes on at once if the primary returns.
    fn as_orphan(&self, record: &Record) -> Option<Act> {
        let is_unranked = || (record.rank(&self.server.history, self.server.offset)).is_none();
        // Only a detached server can get a rank for data whose term it has not recorded.
        if self.server.follows == Follows::Nobody || self.vote(record).is_some() && is_unranked() {
            return self.detach().or_else(|| self.stand(record));
        }
        self.stand(record).or_else(|| self.resume(record))
    }

    fn as_primary(&self, record: &Record) -> Option<Act> {
        let (voters, server) = (&record.voters, self.server);
        let gone = self.orders.gone_of(voters);
        let remaining = voters.units.iter().filter(|it| !gone.contains(it));
        // Only an election among the remaining units can do without a majority.
        if remaining.count() < voters.majority()
            || self.waited.server_is_lost && self.has_successors(record)
        {
            return Some(Act::Detach);
        }
        let is_logged = server.syncs_always && server.has_whole_log;
        if is_logged != (record.logged == Some(record.promised)) {
            let logged = is_logged.then_some(record.promised);
            let record = record.clone();
            return Some(Record { logged, ..record }.into());
        }
        if let Some(voters) = self.next_voters(record) {
            let record = record.clone();
            return Some(Record { voters, ..record }.into());
        }
        // A server that starts from a snapshot has its log off, and no hook may come to change that.
        let lacks_log = match self.orders.log {
            Log::Off => false,
            Log::On => !server.logs,
            Log::Always => !server.logs || !server.syncs_always,
        };
        (lacks_log && server.can_record).then_some(Act::StartLog)
    }

    /// Returns whether the other voters could elect a primary without trouble. Otherwise stepping down would only end
    /// the reads, too.
    fn has_successors(&self, record: &Record) -> bool {
        let mut others = self.in_step(record);
        others.retain(|unit| self.peers.get(unit).is_some_and(Peer::is_fit));
        // They may reach each other although some of them do not reach this unit.
        let mut followers = self.followers(record);
        let is_told = followers.any(|(unit, it, _)| it.could_replace && others.contains(&unit));
        record.voters.units.len() >= DURABLE_UNITS_MIN
            && (is_told || others.len() >= record.voters.majority())
    }

    /// Returns what the elector says now. The caller adds [`Statement::fulfilled`] and [`Statement::pulse`].
    #[must_use]
    pub fn statement(&self) -> Statement {
        let record = self.valid_record();
        let knows_server = |it: &&Record| it.crashes == self.start.crashes;
        let mut statement = Statement {
            era: self.era(),
            unit: self.orders.unit,
            standing: self.orders.standing,
            ready: self.orders.ready && record.is_some(),
            record: record.cloned(),
            vote: record.filter(knows_server).and_then(|it| self.vote(it)),
            trouble: self.trouble(),
            could_replace: self.primary().is_some_and(|(it, _)| !it.is_fit())
                && record.is_some_and(|it| self.available_voters() >= it.voters.majority()),
            ..Statement::default()
        };
        if let Some(record) = record.filter(|it| self.leads(it)) {
            let must_log =
                self.server.syncs_always && self.server.logs || self.orders.log == Log::Always;
            statement.serves = !must_log || record.logged == Some(record.promised);
            let voters = || self.followers(record).filter(|it| record.voters.has(it.0));
            statement.counted = voters()
                .filter_map(|(unit, ..)| Some(self.peers.get(&unit)?.host.clone()))
                .collect();
            let content = voters().filter(|(_, it, _)| it.vote.is_none());
            statement.confirmed = record.voters.settled
                && self.role(record) == Role::Primary
                && 1 + content.count() >= record.voters.majority();
        }
        statement
    }

    /// Returns whether the local server is the primary, and a majority has all of its earlier terms.
    #[must_use]
    pub fn is_established(&self) -> bool {
        let record = self.record.filter(|it| self.leads(it));
        record.is_some_and(|it| self.in_step(it).len() >= it.voters.majority())
    }

    /// Returns how many voters could vote and take over now, this unit included.
    #[must_use]
    pub fn available_voters(&self) -> usize {
        let Some(record) = self.valid_record() else {
            return 0;
        };
        let others = self.records().filter(|it| self.peers[&it.0].is_fit());
        let me = Some(record).filter(|_| self.trouble().is_none());
        let all = others.map(|(_, _, it)| it).chain(me);
        all.filter(|it| record.voters.has(it.unit) && it.memory == Memory::Kept)
            .count()
    }

    /// Returns this unit's vote, if it has no primary.
    pub(super) fn vote(&self, record: &Record) -> Option<Vote> {
        let server = self.server;
        let has_primary = self
            .primary()
            .is_some_and(|it| it.1.ballot >= record.promised);
        let has_resigned = |unit| self.peers.get(&unit).is_some_and(|it| !it.primary);
        let is_orphaned = match server.follows {
            Follows::Nobody => false,
            Follows::Itself | Follows::Other => !has_primary,
            Follows::Unit(unit) => {
                !has_primary && (self.waited.primary_is_lost || has_resigned(unit))
            }
        };
        let (is_detached, fit) = (server.follows == Follows::Itself, self.trouble().is_none());
        is_orphaned.then(|| Vote::of(record, &server.history, server.offset, is_detached, fit))
    }
}
