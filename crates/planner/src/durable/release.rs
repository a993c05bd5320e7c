//! Whether the replies that a gateway holds may go to the clients.

use super::{Ballot, Era, Statement};

/// What a gateway does with the replies that it had read before it sent its marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It passes them on.
    Release,
    /// It asks again.
    Wait,
    /// It closes the connections: this server can never prove them.
    Close,
}

/// Decides from what the primary says after the marker.
///
/// `term` is the era and ballot in which the connections were opened, and `history` the server's replication id.
/// `having` are the hosts of the replicas that have acknowledged the marker. The `statement` must not be older than
/// their acknowledgements, so that the set of voters is the one in force.
#[must_use]
pub fn verdict(
    statement: &Statement,
    (era, ballot): (Era, Ballot),
    history: &str,
    having: &[&str],
) -> Verdict {
    if statement.era > era && !statement.era.is_on() {
        return Verdict::Release;
    }
    let Some((record, term)) = statement.record.as_ref().zip(statement.office()) else {
        return Verdict::Close;
    };
    if statement.era != era || term.ballot != ballot {
        return Verdict::Close;
    }
    let counted = statement.counted.iter();
    let copies = 1 + counted.filter(|it| having.contains(&it.as_str())).count();
    // A primary takes a new replication id for its first replica. Its elector has to record that.
    if statement.serves && term.history == history && copies >= record.voters.copies_needed() {
        Verdict::Release
    } else {
        Verdict::Wait
    }
}
