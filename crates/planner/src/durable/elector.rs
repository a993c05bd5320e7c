//! What an elector does next. It takes one step, looks at its server again, and tells the others.
//!
//! Times only decide when an election begins. Nothing that is safe depends on them.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    Ballot, Era, Held, Memory, Rank, Record, Start, Statement, Term, Vote, Voter, Voters, choose,
};
use crate::limits::{BALLOT_PATIENCE, DURABLE_UNITS_MIN, VOTES_PATIENCE};

/// Whether a unit wants to be a voter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Standing {
    /// It has never been a member, and so never a voter.
    Joining,
    /// It is a member.
    Member,
    /// It is leaving, or has left.
    #[default]
    Leaving,
}

/// What the last hook has told the elector.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Orders {
    /// The era in the application's databag.
    pub era: Era,
    /// This unit.
    pub unit: Voter,
    /// Whether it wants to be a voter.
    pub standing: Standing,
    /// Whether Sentinel and hooks leave the server's role to the elector.
    pub ready: bool,
    /// Whether a databag says that the voters of this era are settled.
    pub settled: bool,
    /// The members.
    pub members: Vec<Voter>,
    /// Voters that are no units any more, or that have given up their storage.
    pub gone: Vec<Voter>,
    /// The version of the set of voters that the hook has checked for that.
    pub gone_from: (Ballot, u64),
}

impl Orders {
    /// Returns those of `voters` that are gone. A unit that was added since the hook may have the number of one.
    pub(super) fn gone_of(&self, voters: &Voters) -> &[Voter] {
        if voters.grown <= self.gone_from {
            &self.gone
        } else {
            &[]
        }
    }
}

/// Whom a server follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Follows {
    /// It is a primary.
    Nobody,
    /// It is detached: it accepts no writes and acknowledges none.
    Itself,
    /// Another unit.
    Unit(Voter),
    /// A host that is not known as a unit.
    Other,
}

/// The local server.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "facts that are independent of each other"
)]
pub struct Server {
    /// Whom it follows.
    pub follows: Follows,
    /// Replication id.
    pub history: String,
    /// Replication offset.
    pub offset: u64,
    /// Whether it has an earlier replication id, as after a promotion.
    pub has_earlier: bool,
    /// The offsets that other units have acknowledged to it.
    pub acknowledged: BTreeMap<Voter, u64>,
    /// Whether it can write to its disk.
    pub fit: bool,
    /// Whether it is set to bring each write to its disk before the reply.
    pub syncs_always: bool,
    /// Whether it is known that its append-only file is on and has all of its data.
    pub has_whole_log: bool,
}

/// Another unit whose server has answered lately, and after the local one was started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Its host.
    pub host: String,
    /// Whether its server is a primary.
    pub primary: bool,
    /// Replication id of its server.
    pub history: String,
    /// Replication offset of its server.
    pub offset: u64,
    /// What its elector says.
    pub statement: Option<Statement>,
}

impl Peer {
    /// Returns the term in which it is the primary.
    fn office(&self, era: Era) -> Option<&Term> {
        let statement = self.statement.as_ref().filter(|it| it.era == era)?;
        let term = statement.office()?;
        (self.primary && term.history == self.history).then_some(term)
    }
}

/// What the elector's clock says.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Waited {
    /// Whether the primary has ended, or has been silent for the detection time.
    pub primary_is_lost: bool,
    /// Whether the local server has been unable to write to its disk for the detection time.
    pub disk_is_lost: bool,
    /// How long this unit has had no primary.
    pub without_primary: Duration,
    /// Time since its last promise.
    pub since_promise: Duration,
}

/// Everything that an elector knows.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    /// What the last hook has told it.
    pub orders: &'a Orders,
    /// Its record.
    pub record: Option<&'a Record>,
    /// The last start of its server, read after the server has answered.
    pub start: &'a Start,
    /// Its server.
    pub server: &'a Server,
    /// The other units that answer.
    pub peers: &'a BTreeMap<Voter, Peer>,
    /// What its clock says.
    pub waited: Waited,
    /// The target of a switchover.
    pub preferred: Option<Voter>,
    /// Seconds since 1970.
    pub now: u64,
}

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
}

/// Where a gateway leads its clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Route {
    /// To the primary that the Sentinels name. It holds no replies.
    BySentinel,
    /// To the elected primary at this host, once there is one. It holds the replies.
    Elected(Option<String>),
}

impl Route {
    /// Decides from all `units` that answer, the local one included.
    pub fn of<'a>(
        orders: &Orders,
        record: Option<&Record>,
        units: impl Iterator<Item = &'a Peer> + Clone,
    ) -> Self {
        let statements = units.clone().filter_map(|it| it.statement.as_ref());
        let eras = statements.clone().map(|it| it.era);
        let era = eras
            .chain(record.map(|it| it.era))
            .fold(orders.era, Era::max);
        let mut records = statements.filter_map(|it| it.record.as_ref()).chain(record);
        if !(records.any(|it| it.era == era) || orders.era == era && orders.settled) {
            return Self::BySentinel;
        }
        let primaries = units.filter_map(|it| Some((it.office(era)?.ballot, &it.host)));
        Self::Elected(primaries.max().map(|(_, host)| host.clone()))
    }
}

fn write(record: Record) -> Act {
    Act::Write(Box::new(record))
}

impl View<'_> {
    /// Returns the next step, if there is one.
    #[must_use]
    pub fn next(&self) -> Option<Act> {
        let mut statements = self.peers.values().filter_map(|it| it.statement.as_ref());
        let is_over = !self.era().is_on() || statements.any(|it| it.era > self.era());
        let Some(record) = self.record else {
            return self.first_record().filter(|_| !is_over).map(write);
        };
        if is_over || record.era != self.era() || record.unit != self.orders.unit {
            return Some(Act::Forget);
        }
        if let Some(record) = self.learn(record) {
            return Some(write(record));
        }
        if !record.voters.settled && self.was_overruled(record) {
            return Some(Act::Forget);
        }
        let promises = self.records().map(|(_, _, it)| it.promised);
        let highest = promises.fold(record.promised, Ballot::max);
        if let Some((peer, term)) = self.primary().filter(|(_, it)| it.ballot == highest) {
            return self.follow(record, peer, term);
        }
        if highest > record.promised {
            return Some(write(Record {
                promised: highest,
                ..record.clone()
            }));
        }
        if self.leads(record) {
            return self.lead(record);
        }
        let is_detached = self.server.follows == Follows::Itself;
        if record.has_won() {
            return Some(if is_detached {
                Act::Promote
            } else {
                Act::Detach
            });
        }
        if !is_detached && (record.is_pending() || self.server.follows == Follows::Nobody) {
            return Some(Act::Detach);
        }
        self.elect(record).map(write)
    }

    /// Returns what the elector says now. The caller adds [`Statement::fulfilled`].
    #[must_use]
    pub fn statement(&self) -> Statement {
        let record = self
            .record
            .filter(|it| it.era == self.era() && it.unit == self.orders.unit);
        let knows_server = |it: &&Record| it.crashes == self.start.crashes;
        let mut statement = Statement {
            era: self.era(),
            unit: self.orders.unit,
            standing: self.orders.standing,
            ready: self.orders.ready && record.is_some(),
            record: record.cloned(),
            vote: record.filter(knows_server).and_then(|it| self.vote(it)),
            ..Statement::default()
        };
        if let Some(record) = record.filter(|it| self.leads(it)) {
            statement.serves = !self.server.syncs_always || record.logged == Some(record.promised);
            statement.counted = (self.followers(record))
                .filter(|(unit, ..)| record.voters.has(*unit))
                .filter_map(|(unit, ..)| Some(self.peers.get(&unit)?.host.clone()))
                .collect();
        }
        statement
    }

    /// Returns whether the local server is the primary, and a majority has all of its earlier terms.
    #[must_use]
    pub fn is_established(&self) -> bool {
        let record = self.record.filter(|it| self.leads(it));
        record.is_some_and(|it| self.in_step(it).len() >= it.voters.majority())
    }

    /// Returns the era. A damaged databag does not bring an earlier one back.
    fn era(&self) -> Era {
        let recorded = self.record.filter(|it| it.unit == self.orders.unit);
        recorded.map_or(self.orders.era, |it| it.era.max(self.orders.era))
    }

    fn statements(&self) -> impl Iterator<Item = (Voter, &Statement)> {
        self.peers.iter().filter_map(|(unit, peer)| {
            let statement = peer.statement.as_ref()?;
            (statement.era == self.era() && statement.unit == *unit).then_some((*unit, statement))
        })
    }

    pub(super) fn records(&self) -> impl Iterator<Item = (Voter, &Statement, &Record)> {
        self.statements()
            .filter_map(|(unit, it)| Some((unit, it, it.record.as_ref()?)))
    }

    /// Returns the other unit that is the primary of the latest term.
    fn primary(&self) -> Option<(&Peer, &Term)> {
        let offices = self.peers.iter().filter_map(|(unit, peer)| {
            let term = peer.office(self.era())?;
            (term.ballot.unit == *unit).then_some((peer, term))
        });
        offices.max_by_key(|(_, term)| term.ballot)
    }

    fn leads(&self, record: &Record) -> bool {
        self.server.follows == Follows::Nobody
            && (record.office()).is_some_and(|term| term.history == self.server.history)
    }

    /// Returns the record with which this unit begins to take part, if it may.
    ///
    /// A unit without a record may have lost it with its disk. It has to hear from all others what it may have
    /// promised. That includes members that are no voters any more: a candidate may not know that yet.
    fn first_record(&self) -> Option<Record> {
        let (me, server) = (self.orders.unit, self.server);
        let sets = self.records().map(|(_, _, it)| &it.voters);
        let Some(voters) = sets.max_by_key(|it| it.version) else {
            return self.found();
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
    fn found(&self) -> Option<Record> {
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
    fn learn(&self, record: &Record) -> Option<Record> {
        let (history, offset) = (&self.server.history, self.server.offset);
        if record.crashes != self.start.crashes {
            return Some(record.after_crash(self.start, history, offset));
        }
        if record.logged.is_some() && !self.server.syncs_always {
            return Some(Record {
                logged: None,
                ..record.clone()
            });
        }
        if self.server.follows == Follows::Nobody {
            // The promotion gives the server a new replication id. So does its first replica, which cannot have
            // acknowledged anything before.
            let is_renamed = !self.server.has_earlier
                && record.office().is_some_and(|it| it.history != *history);
            if record.has_won() || is_renamed {
                let term = Term {
                    ballot: record.promised,
                    history: history.clone(),
                    start: offset,
                };
                return Some(Record {
                    term: Some(term),
                    voters: record.voters.issued(record.promised, offset),
                    ..record.clone()
                });
            }
        }
        // A winner was detached again before it had recorded its promotion. Its data has only got another id.
        let was_promoted = record.term.as_ref().is_some_and(|it| it.history.is_empty())
            && self.server.has_earlier
            && record.before.history != *history;
        if was_promoted && self.server.follows == Follows::Itself {
            let mut record = record.clone();
            record.before.history.clone_from(history);
            return Some(record);
        }
        let sets = self.records().map(|(_, _, it)| &it.voters);
        let newest = sets.max_by_key(|it| it.version);
        if let Some(voters) = newest.filter(|it| it.version > record.voters.version) {
            return Some(Record {
                promised: record.promised.max(voters.version.0),
                voters: voters.clone(),
                ..record.clone()
            });
        }
        // A replica reconnects by itself, also to a unit that has been elected again.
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

    /// Returns whether Sentinel or a hook has chosen a primary, as they may until all voters are ready.
    fn was_overruled(&self, record: &Record) -> bool {
        let is_unelected = |(unit, peer): (&Voter, &Peer)| {
            peer.primary && record.voters.has(*unit) && !self.records().any(|it| it.0 == *unit)
        };
        let has_led = record
            .term
            .as_ref()
            .is_some_and(|it| it.ballot.unit == record.unit);
        self.peers.iter().any(is_unelected) || self.server.follows == Follows::Nobody && !has_led
    }

    /// Returns the next step towards following `peer`, which is the primary of `term`.
    fn follow(&self, record: &Record, peer: &Peer, term: &Term) -> Option<Act> {
        let (history, offset) = (&self.server.history, self.server.offset);
        let is_attached = self.server.follows == Follows::Unit(term.ballot.unit);
        if record.term.as_ref() != Some(term) {
            let is_renamed = record
                .term
                .as_ref()
                .is_some_and(|it| it.ballot == term.ballot);
            return Some(
                if self.server.follows == Follows::Itself || is_renamed && is_attached {
                    write(record.entering(term.clone(), history, offset))
                } else {
                    Act::Detach
                },
            );
        }
        let memory = match record.memory {
            // The primary has everything that this server has acknowledged before its crash.
            Memory::Lost => Memory::Until(peer.offset.max(term.start)),
            Memory::Until(_) if record.is_whole(history, offset) => Memory::Kept,
            other => other,
        };
        if memory != record.memory {
            return Some(write(Record {
                memory,
                ..record.clone()
            }));
        }
        if self.server.follows == Follows::Nobody {
            return Some(Act::Detach);
        }
        (!is_attached).then_some(Act::Follow(term.ballot.unit))
    }

    /// Returns the next step of the primary.
    fn lead(&self, record: &Record) -> Option<Act> {
        let voters = &record.voters;
        let remaining = voters
            .units
            .iter()
            .filter(|it| !self.orders.gone_of(voters).contains(it));
        let can_be_replaced = voters.units.len() >= DURABLE_UNITS_MIN
            && self.in_step(record).len() > voters.majority();
        // Only an election among the remaining units can do without a majority.
        if remaining.count() < voters.majority() || self.waited.disk_is_lost && can_be_replaced {
            return Some(Act::Detach);
        }
        let is_logged = self.server.syncs_always && self.server.has_whole_log;
        if is_logged && record.logged != Some(record.promised) {
            return Some(write(Record {
                logged: Some(record.promised),
                ..record.clone()
            }));
        }
        self.next_voters(record).map(|voters| {
            write(Record {
                voters,
                ..record.clone()
            })
        })
    }

    /// Returns this unit's vote, if it has no primary.
    fn vote(&self, record: &Record) -> Option<Vote> {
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
        let is_detached = server.follows == Follows::Itself;
        is_orphaned.then(|| {
            Vote::of(
                record,
                &server.history,
                server.offset,
                is_detached,
                server.fit,
            )
        })
    }

    /// Returns the record of a candidate or a winner, if this unit should be one.
    ///
    /// A unit stands only if the votes so far would elect it. So one that is cut off alone disturbs nobody.
    fn elect(&self, record: &Record) -> Option<Record> {
        let (me, voters) = (record.unit, &record.voters);
        let others = self
            .records()
            .filter_map(|(unit, it, _)| Some((unit, it.vote?)));
        let mut given: BTreeMap<Voter, Vote> = others.chain([(me, self.vote(record)?)]).collect();
        let pick = |given: &_| choose(voters, given, self.orders.gone_of(voters), self.preferred);
        let choice = pick(&given).filter(|it| it.unit == me)?;
        // A unit that joins or leaves may have the only copy. It cannot be elected, so a person has to choose.
        let has_data = |vote: &Vote| vote.rank > Some(Rank::default());
        let would_erase = !given.get(&me).is_some_and(has_data)
            && (given.values().any(has_data) || self.peers.values().any(|it| it.offset > 1));
        if would_erase && !choice.certain {
            return None;
        }
        if record.is_pending() && record.promised.unit == me {
            given.retain(|_, vote| vote.ballot == Some(record.promised));
            let choice = pick(&given).filter(|it| it.unit == me)?;
            return Some(self.win(record, choice.certain));
        }
        // A better unit may be about to miss the primary, too.
        let is_awaited = |unit| voters.has(unit) && !given.contains_key(&unit);
        let waits = self.records().any(|(unit, ..)| is_awaited(unit));
        // Candidates that interrupt each other could do so for ever. One may be out of this unit's reach only.
        let patience = if self.peers.contains_key(&record.promised.unit) {
            VOTES_PATIENCE
        } else {
            BALLOT_PATIENCE
        };
        if waits && self.waited.without_primary < VOTES_PATIENCE
            || record.is_pending() && self.waited.since_promise < patience
        {
            return None;
        }
        Some(Record {
            promised: Ballot {
                round: record.promised.round.saturating_add(1),
                unit: me,
            },
            ..record.clone()
        })
    }

    fn win(&self, record: &Record, certain: bool) -> Record {
        let term = Term {
            ballot: record.promised,
            history: String::new(),
            start: 0,
        };
        let mut won = record.entering(term, &self.server.history, self.server.offset);
        if !certain {
            won.voters
                .units
                .retain(|unit| !self.orders.gone_of(&record.voters).contains(unit));
            // The promise begins anew.
            won.voters.since = None;
        }
        Record {
            memory: Memory::Kept,
            voters: won.voters.issued(record.promised, 0),
            ..won
        }
    }
}
