//! Everything that an elector knows when it takes a step.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use super::{Ballot, Era, Record, Start, Statement, Term, Trouble, Voter, Voters};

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

/// What the options ask of the primary's append-only file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Log {
    /// There need not be one.
    #[default]
    Off,
    /// It has to be on.
    On,
    /// Each write has to reach the disk before its reply.
    Always,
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
    /// What the options ask of the append-only file.
    pub log: Log,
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
    /// The replication id that it had before a promotion or a partial resync, and its last offset with that id.
    pub earlier: Option<(String, u64)>,
    /// The offsets that other units have acknowledged to it.
    pub acknowledged: BTreeMap<Voter, u64>,
    /// Why the server would take no writes as a primary.
    pub trouble: Option<Trouble>,
    /// Whether the elector can write to the storage.
    pub can_record: bool,
    /// Whether its append-only file is on.
    pub logs: bool,
    /// Whether it is set to bring each write to its disk before the reply. Only a primary is asked.
    pub syncs_always: bool,
    /// Whether it is known that its append-only file is on and has all of its data.
    pub has_whole_log: bool,
}

/// Another unit whose server has answered lately, and after the local one was started.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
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
    /// Whether its elector has stopped renewing that statement.
    pub hangs: bool,
}

impl Peer {
    /// Returns the term in which it is the primary.
    pub(super) fn office(&self, era: Era) -> Option<&Term> {
        let statement = self.statement.as_ref().filter(|it| it.era == era)?;
        let term = statement.office()?;
        (self.primary && term.history == self.history).then_some(term)
    }

    /// Returns whether it could vote and take over, as far as its own statement says.
    pub(super) fn is_fit(&self) -> bool {
        !self.hangs
            && self
                .statement
                .as_ref()
                .is_some_and(|it| it.trouble.is_none())
    }
}

/// What the elector's clock says. Times only decide when an election begins. No write depends on them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Waited {
    /// Whether the primary has ended, or has been silent for the detection time.
    pub primary_is_lost: bool,
    /// Whether the local server has been unable to take writes for the detection time.
    pub server_is_lost: bool,
    /// How long this unit has had no primary.
    pub without_primary: Duration,
    /// How long the votes have been enough to elect it.
    pub electable: Duration,
    /// Time since its last promise.
    pub since_promise: Duration,
    /// How many ballots it has promised since it last had a primary.
    pub ballots: u32,
    /// How long its last write of the record took.
    pub write_time: Duration,
    /// A random number, drawn again for each ballot.
    pub random: u8,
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

impl View<'_> {
    /// Returns the era. A damaged databag does not bring an earlier one back.
    pub(super) fn era(&self) -> Era {
        let recorded = self.record.filter(|it| it.unit == self.orders.unit);
        recorded.map_or(self.orders.era, |it| it.era.max(self.orders.era))
    }

    /// Returns why this unit cannot vote, or would be a poor primary.
    pub(super) fn trouble(&self) -> Option<Trouble> {
        let storage = (!self.server.can_record).then_some(Trouble::Storage);
        storage.or(self.server.trouble)
    }

    /// Returns the record, unless it is of another era or unit.
    pub(super) fn valid_record(&self) -> Option<&Record> {
        self.record
            .filter(|it| it.era == self.era() && it.unit == self.orders.unit)
    }

    pub(super) fn statements(&self) -> impl Iterator<Item = (Voter, &Statement)> {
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
    pub(super) fn primary(&self) -> Option<(&Peer, &Term)> {
        let offices = self.peers.iter().filter_map(|(unit, peer)| {
            let term = peer.office(self.era())?;
            (term.ballot.unit == *unit).then_some((peer, term))
        });
        offices.max_by_key(|(_, term)| term.ballot)
    }

    /// Returns whether the local server is the primary of the term that this unit has promised.
    pub(super) fn leads(&self, record: &Record) -> bool {
        self.server.follows == Follows::Nobody
            && (record.office()).is_some_and(|term| term.history == self.server.history)
    }

    /// Returns the highest ballot that this unit or another one has promised.
    pub(super) fn highest_ballot(&self, record: &Record) -> Ballot {
        let promises = self.records().map(|(_, _, it)| it.promised);
        promises.fold(record.promised, Ballot::max)
    }
}
