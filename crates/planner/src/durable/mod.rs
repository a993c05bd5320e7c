//! Durable writes: which replies the gateway may release, and which unit may become the primary after that.
//!
//! Each unit's gateway has an elector. It alone makes the local server follow another one or take over, and it says what
//! it has done in a [`Statement`] that the others read. `docs/explanation/durable-writes.md` has the whole argument, and
//! `tests/durable_model/` checks it.
//!
//! | file | question |
//! |---|---|
//! | `view.rs` | what does an elector know? |
//! | `record.rs` | what does a unit remember, and what does its server hold? |
//! | `learn.rs` | what has happened without the elector? |
//! | `elector.rs` | which role does it have, and what does that role do next? |
//! | `vote.rs` | whose data is certain to contain every released write? |
//! | `election.rs` | when does a unit become a candidate, and when has it won? |
//! | `clock.rs` | how long has it waited? |
//! | `voters.rs` | how does the primary change the set of voters? |
//! | `invariants.rs` | what may no step do? |
//! | `format.rs` | how are records and statements stored? |
//! | `route.rs` | where do clients go? |
//! | `release.rs` | may held replies go to the clients? |
//! | `request.rs` | what does a switchover ask of the gateways? |
//! | `hooks.rs` | what does all that mean for hooks? |
//! | `health.rs` | which electors work, and why is there no election? |

mod clock;
mod election;
mod elector;
pub mod format;
mod health;
mod hooks;
mod invariants;
mod learn;
mod record;
mod release;
mod request;
mod route;
#[cfg(test)]
mod tests;
mod view;
mod vote;
mod voters;

use std::fmt;

use serde::{Deserialize, Serialize};

use self::elector::Role;
pub use self::{
    clock::Clock,
    elector::Act,
    health::{Elector, Obstacle},
    hooks::{Promise, is_elected, switches},
    record::{Held, Loaded, Memory, Record, Start},
    release::{Verdict, verdict},
    request::{Phase, Request},
    route::Route,
    view::{Follows, Log, Orders, Peer, Server, Standing, View, Waited},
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

/// The time in which the winner of a ballot is the primary.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Term {
    /// That ballot.
    pub ballot: Ballot,
    /// Its replication id. It is empty between the victory and the promotion.
    pub history: String,
    /// The offset from which a server has everything of the earlier terms.
    pub start: u64,
}

impl Term {
    /// Returns whether its winner has been promoted.
    pub(super) const fn is_promoted(&self) -> bool {
        !self.history.is_empty()
    }
}

/// Why a unit cannot vote, or would be a poor primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trouble {
    /// The elector cannot write to the storage, so it can promise nothing.
    Storage,
    /// The elector cannot read its record, so it does nothing.
    Record,
    /// The server cannot write its data.
    Persistence,
    /// Somebody has paused the server's writes.
    Paused,
    /// A later version of the charm names another reason.
    #[serde(other)]
    Unknown,
}

/// Why an election has replaced the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// A switchover has asked for it.
    Switchover,
    /// The primary did not answer.
    Lost,
    /// Its server had crashed, and has started again.
    Crashed,
    /// It could not write to its disk.
    Disk,
    /// Its writes were paused.
    Paused,
    /// It was restarted, or has stepped down for another reason.
    #[serde(other)]
    SteppedDown,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Switchover => "a switchover",
            Self::Lost => "the primary did not answer",
            Self::Crashed => "the primary crashed",
            Self::Disk => "the primary could not write to its disk",
            Self::Paused => "the primary's writes were paused",
            Self::SteppedDown => "the primary restarted or stepped down",
        })
    }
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
#[allow(
    clippy::struct_excessive_bools,
    reason = "facts that are independent of each other"
)]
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
    /// On the primary, whether a majority of the voters has just said that it follows this term.
    pub confirmed: bool,
    /// Why the unit cannot vote, or would be a poor primary.
    pub trouble: Option<Trouble>,
    /// The server's uptime in seconds when the elector last looked. It stands still while the elector hangs.
    pub pulse: Option<u64>,
    /// On a replica whose primary has trouble, whether it reaches a majority that could take over.
    pub could_replace: bool,
}

impl Statement {
    /// Returns whether a majority confirms its primary, which has run for `uptime_s` seconds. A statement from before a
    /// pause of the machine does not count.
    #[must_use]
    pub fn is_confirmed_at(&self, uptime_s: u64) -> bool {
        self.confirmed
            && self
                .pulse
                .is_some_and(|pulse| uptime_s.abs_diff(pulse) <= 1)
    }

    /// Returns whether its unit could record a promise.
    #[must_use]
    pub fn can_vote(&self) -> bool {
        self.record.is_some() && !matches!(self.trouble, Some(Trouble::Storage | Trouble::Record))
    }

    /// Returns the term in which its unit has taken office, unless it has promised a later ballot.
    #[must_use]
    pub fn office(&self) -> Option<&Term> {
        self.record.as_ref()?.office()
    }
}
