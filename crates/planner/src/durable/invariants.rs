//! What no step of an elector may do, whatever its role. The elector checks each step before it takes it.

use super::{Act, Follows, Record, View};

impl View<'_> {
    /// Checks a step against the invariants of the election.
    ///
    /// # Errors
    ///
    /// The invariant that the step would break.
    pub fn permit(&self, act: &Act) -> Result<(), &'static str> {
        let is_detached = self.server.follows == Follows::Itself;
        match (act, self.valid_record()) {
            (Act::Write(next), before) => {
                is_sound(next)?;
                before.map_or(Ok(()), |before| self.may_replace(before, next))
            }
            (Act::Promote, record) => holds(
                is_detached && record.is_some_and(Record::has_won),
                "only the detached server of a winner is promoted",
            ),
            (Act::Follow(unit), record) => holds(
                record.is_some_and(|it| !it.is_pending() && it.promised.unit == *unit),
                "a server only follows the primary of the term that its unit has promised",
            ),
            (Act::Forget | Act::Detach | Act::StartLog, _) => Ok(()),
        }
    }

    fn may_replace(&self, before: &Record, next: &Record) -> Result<(), &'static str> {
        holds(
            next.promised >= before.promised && next.reach >= before.reach,
            "promises never go back",
        )?;
        holds(
            next.voters.version >= before.voters.version,
            "the set of voters never goes back",
        )?;
        if next.has_won() && !before.has_won() {
            let resumes = before.led_alone() && next.promised == before.next_ballot();
            return holds(
                (next.promised == before.promised || resumes)
                    && self.server.follows == Follows::Itself,
                "only a detached candidate wins, and only its own ballot",
            );
        }
        let issues = next.voters.version.0 == before.promised && self.leads(before);
        let changes = next.voters.units.symmetric_difference(&before.voters.units);
        holds(
            !issues || changes.count() <= 1,
            "a primary changes one voter at a time",
        )
    }
}

fn is_sound(record: &Record) -> Result<(), &'static str> {
    let term = record.term.as_ref().map(|it| it.ballot);
    holds(
        term <= Some(record.reach) && record.reach <= record.promised,
        "a unit has promised every term in which it may have counted",
    )?;
    holds(!record.voters.units.is_empty(), "there is a voter")
}

const fn holds(is_true: bool, invariant: &'static str) -> Result<(), &'static str> {
    if is_true { Ok(()) } else { Err(invariant) }
}
