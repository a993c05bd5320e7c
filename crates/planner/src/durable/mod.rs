//! Durable writes: which replies the gateway may release, and which unit may become the primary after that.
//!
//! Each unit's gateway has an elector. It alone makes the local server follow another one or take over, and it says what
//! it has done in a [`Statement`] that the others read. `docs/explanation/durable-writes.md` has the whole argument, and
//! `tests/durable_model.rs` checks it.
//!
//! | file | question |
//! |---|---|
//! | `record.rs` | what does a unit remember, and what does its server hold? |
//! | `vote.rs` | whose data is certain to contain every released write? |
//! | `elector.rs` | what does an elector do next? |
//! | `voters.rs` | how does the primary change the set of voters? |
//! | `release.rs` | may held replies go to the clients? |
//! | `request.rs` | what does a switchover ask of the gateways? |
//! | `hooks.rs` | what does all that mean for hooks? |

mod elector;
mod hooks;
mod record;
mod release;
mod request;
#[cfg(test)]
mod tests;
mod vote;
mod voters;

use serde::{Deserialize, Serialize};

pub use self::{
    elector::{Act, Follows, Orders, Peer, Route, Server, Standing, View, Waited},
    hooks::{Promise, is_elected, switches},
    record::{Held, Loaded, Memory, Record, Start},
    release::{Verdict, verdict},
    request::{Phase, Request},
    vote::{Choice, Vote, choose},
    voters::Voters,
};

/// The number of a unit.
pub type Voter = u64;

/// A period in which option `durable-writes` is on, or off. Records of an earlier one are void.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Era {
    /// Generation of the bootstrap decision. A new one chooses the data without an election.
    pub generation: u64,
    /// How often the option was switched.
    pub switches: u64,
}

impl Era {
    /// Returns whether the option is on.
    #[must_use]
    pub const fn is_on(self) -> bool {
        self.switches % 2 == 1
    }
}

/// One attempt of one unit to become the primary. No other unit uses the same.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Ballot {
    /// Higher than any that the candidate has seen.
    pub round: u64,
    /// The candidate.
    pub unit: Voter,
}

/// The time in office of a primary that has won a ballot.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Term {
    /// That ballot.
    pub ballot: Ballot,
    /// Its replication id. It is empty between the victory and the promotion.
    pub history: String,
    /// The offset from which a server has everything of the earlier terms.
    pub start: u64,
}

/// How far a data set has come. A greater one contains every released write of a smaller one.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Rank {
    /// The ballot of the term.
    pub ballot: Ballot,
    /// The replication offset in that term.
    pub offset: u64,
}

/// What an elector tells the others, in a setting of its server. It stays true when it is old.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Statement {
    /// The latest era that its hooks know.
    pub era: Era,
    /// Its unit.
    pub unit: Voter,
    /// Whether the unit wants to be a voter.
    pub standing: Standing,
    /// Whether its Sentinel and its hooks leave the server's role to the elector.
    pub ready: bool,
    /// Its record, once it takes part.
    pub record: Option<Record>,
    /// Its vote, while it has no primary.
    pub vote: Option<Vote>,
    /// On the primary, whether replies may be released. They wait for its append-only file if that has to have them.
    pub serves: bool,
    /// On the primary, the hosts of the voters that have recorded its term. Only their acknowledgements count.
    pub counted: Vec<String>,
    /// The last request of a switchover that its gateway has fulfilled.
    pub fulfilled: Option<String>,
}

impl Statement {
    /// Returns the term in which its unit has taken office, unless it has promised a later ballot.
    #[must_use]
    pub fn office(&self) -> Option<&Term> {
        self.record.as_ref()?.office()
    }
}
