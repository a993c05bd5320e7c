//! What a switchover asks of the gateways. No write depends on it.
//!
//! A reply that is still held when the primary changes never reaches its client, which may then repeat a write that has
//! happened. So the gateways first stop passing requests on, and let the last replies through.

use std::fmt;

use super::Voter;

/// How far a switchover has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The gateways look often from now on, so that they all begin the next phase together.
    Ready,
    /// They pass no more requests on.
    Drain,
}

/// The request of a switchover. As a text, it has the form of a host name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request {
    /// How far the switchover has come.
    pub phase: Phase,
    /// The unit that should win the election.
    pub target: Voter,
    /// Tells this switchover from earlier ones.
    pub id: u64,
}

impl Request {
    /// Reads a request; `None` for any other text.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        let (phase, rest) = text.split_once('-')?;
        let (target, id) = rest.split_once('-')?;
        Some(Self {
            phase: match phase {
                "ready" => Phase::Ready,
                "drain" => Phase::Drain,
                _ => return None,
            },
            target: target.parse().ok()?,
            id: id.parse().ok()?,
        })
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let phase = match self.phase {
            Phase::Ready => "ready",
            Phase::Drain => "drain",
        };
        write!(f, "{phase}-{}-{}", self.target, self.id)
    }
}
