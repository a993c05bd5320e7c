//! What an elector keeps on its disk, and what follows from that for the data of its server.

use serde::{Deserialize, Serialize};

use super::{Ballot, Cause, Era, Rank, Term, Voter, Voters};

/// What an elector keeps on its disk. Each change is written before it has an effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Record {
    /// The era in which it holds.
    pub era: Era,
    /// The unit that wrote it. On another unit's storage it is void.
    pub unit: Voter,
    /// The server follows no primary of an earlier ballot any more.
    pub promised: Ballot,
    /// The latest term in which acknowledgements of this unit may have counted.
    pub reach: Ballot,
    /// The latest term that it has led or followed.
    pub term: Option<Term>,
    /// What the server held before that term, or since its last crash.
    pub before: Held,
    /// Whether the server still has everything that it has acknowledged.
    pub memory: Memory,
    /// The value of [`Start::crashes`] that this record has taken into account.
    pub crashes: u64,
    /// The latest term that it has led while each write reached its disk before the reply.
    pub logged: Option<Ballot>,
    /// The latest set of voters that it knows.
    pub voters: Voters,
    /// Why this unit was elected, in the latest term that it has won.
    #[serde(default)]
    pub cause: Option<Cause>,
}

/// A data set at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Held {
    /// Replication id.
    pub history: String,
    /// Replication offset.
    pub offset: u64,
    /// Its rank; `None` if it is of a term that this unit has not heard of.
    pub rank: Option<Rank>,
}

/// Whether a server still has everything that it has acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Memory {
    /// It has.
    Kept,
    /// It has again once it has reached this offset of its term.
    Until(u64),
    /// It may not.
    #[default]
    Lost,
}

/// The last start of the server. Whoever starts it writes this first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Start {
    /// Number of starts that did not load the snapshot of a clean shutdown.
    pub crashes: u64,
    /// What the last of them loaded.
    pub loaded: Option<Loaded>,
}

/// The files from which a server has started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Loaded {
    /// The replication id that was last recorded for them.
    pub history: String,
    /// The same for the offset.
    pub offset: u64,
    /// Whether they are the append-only file.
    pub is_log: bool,
}

impl Rank {
    /// The rank of data that is older than every term. It is better than none.
    pub(super) const UNNUMBERED: Self = Self {
        ballot: Ballot { round: 0, unit: 0 },
        offset: 1,
    };

    /// Returns the rank of data that has everything of a term.
    pub(super) const fn all_of(ballot: Ballot) -> Self {
        Self {
            ballot,
            offset: u64::MAX,
        }
    }
}

impl Record {
    /// Returns the term in which this unit has taken office, unless it has promised a later ballot.
    #[must_use]
    pub fn office(&self) -> Option<&Term> {
        self.own_term().filter(|term| term.is_promoted())
    }

    /// Returns whether this unit has won the ballot that it promised, and is not promoted yet.
    pub(super) fn has_won(&self) -> bool {
        self.own_term().is_some_and(|term| !term.is_promoted())
    }

    fn own_term(&self) -> Option<&Term> {
        let term = self.term.as_ref()?;
        (term.ballot == self.promised && term.ballot.unit == self.unit).then_some(term)
    }

    /// Returns whether it has promised a ballot of which it knows no term.
    pub(super) fn is_pending(&self) -> bool {
        self.term
            .as_ref()
            .is_none_or(|it| it.ballot < self.promised)
    }

    /// Returns whether it was the last primary of fewer than three voters. No reply has waited for another one, and
    /// nobody can have been elected since without its promise.
    pub(super) fn led_alone(&self) -> bool {
        self.office().is_some() && self.voters.settled && self.voters.copies_needed() == 1
    }

    /// Returns the ballot with which this unit would stand.
    pub(super) const fn next_ballot(&self) -> Ballot {
        Ballot {
            round: self.promised.round.saturating_add(1),
            unit: self.unit,
        }
    }

    /// Returns the record after a promise of `ballot`.
    pub(super) fn promising(&self, ballot: Ballot) -> Self {
        Self {
            promised: ballot,
            ..self.clone()
        }
    }

    /// Returns whether this record names a replication id.
    pub(super) fn knows(&self, history: &str) -> bool {
        self.before.history == history || self.term.as_ref().is_some_and(|it| it.history == history)
    }

    /// Returns the rank of a data set, or an estimate if it has none. So no data set holds up an election for good.
    pub(super) fn estimate(&self, history: &str, offset: u64) -> Rank {
        self.rank(history, offset)
            .unwrap_or(match (self.knows(history), offset) {
                // A copy has failed to load, and has left nothing.
                (true, _) => Rank::default(),
                // The server has restarted from a snapshot without a replication id.
                (false, ..=1) => self.before.rank.unwrap_or(Rank::UNNUMBERED),
                // It has copied from a later primary, which had all of the earlier terms.
                (false, _) => Rank::all_of(self.reach),
            })
    }

    /// Returns the rank of a data set that the server reports.
    ///
    /// A replica that resumes takes the new replication id at once. It has only the rank from before until it has
    /// everything of the earlier terms. One whose copy has failed to load keeps the id, and reports the offset 1.
    #[must_use]
    pub fn rank(&self, history: &str, offset: u64) -> Option<Rank> {
        let term = self.term.as_ref().filter(|term| term.history == history);
        match term {
            Some(term) if offset >= term.start => Some(Rank {
                ballot: term.ballot,
                offset,
            }),
            Some(_) if offset <= 1 => None,
            None if history != self.before.history => None,
            _ => self.before.rank.filter(|_| offset >= self.before.offset),
        }
    }

    /// Returns whether a server at this place has everything that it has acknowledged.
    #[must_use]
    pub fn is_whole(&self, history: &str, offset: u64) -> bool {
        let in_term = self.term.as_ref().is_some_and(|it| it.history == history);
        match self.memory {
            Memory::Kept => self.rank(history, offset).is_some(),
            Memory::Until(floor) => in_term && offset >= floor,
            Memory::Lost => false,
        }
    }

    /// Returns the record for another term. The server is at `history` and `offset`, and receives nothing of an
    /// earlier term any more.
    #[must_use]
    pub fn entering(&self, term: Term, history: &str, offset: u64) -> Self {
        Self {
            promised: self.promised.max(term.ballot),
            reach: self.reach.max(term.ballot),
            term: Some(term),
            before: Held {
                history: history.to_owned(),
                offset,
                rank: Some(self.estimate(history, offset)),
            },
            memory: if self.is_whole(history, offset) {
                Memory::Kept
            } else {
                Memory::Lost
            },
            ..self.clone()
        }
    }

    /// Returns the record after a crash. The new process reports `history` and `offset`.
    #[must_use]
    pub fn after_crash(&self, start: &Start, history: &str, offset: u64) -> Self {
        let rank_of = |history: &str, offset: u64| {
            let older = self.before.rank.filter(|_| history == self.before.history);
            let older = older.map(|it| Rank {
                offset: it.offset.min(offset),
                ..it
            });
            self.rank(history, offset).or(older)
        };
        // A snapshot knows its place. For an append-only file there is only the last record.
        let estimate = start.loaded.as_ref().map(|files| {
            let known = rank_of(history, offset).or_else(|| rank_of(&files.history, files.offset));
            known.or(self.before.rank).unwrap_or(Rank::UNNUMBERED)
        });
        let has_log = start.loaded.as_ref().is_some_and(|it| it.is_log);
        let logged = self.logged.filter(|_| has_log);
        Self {
            term: self.term.clone().filter(Term::is_promoted),
            before: Held {
                history: history.to_owned(),
                offset,
                rank: Some(estimate.max(logged.map(Rank::all_of)).unwrap_or_default()),
            },
            memory: if logged == Some(self.reach) {
                Memory::Kept
            } else {
                Memory::Lost
            },
            crashes: start.crashes,
            logged,
            ..self.clone()
        }
    }
}
