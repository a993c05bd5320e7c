//! Calculates how many more units may fail before writes or automatic failover stop working.

use serde::Serialize;

use planner::{
    Observation,
    numbers::{majority, tolerated_failures},
};

/// How many more failures the application tolerates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct FaultTolerance {
    /// Number of members.
    pub members: usize,
    /// Sentinels that answer and agree on the primary.
    pub sentinels: usize,
    /// Sentinels that are required for a failover.
    pub sentinels_needed: usize,
    /// Servers with all data: the primary, and the replicas that could take over.
    pub copies: usize,
    /// Servers with all data that writes and a failover require.
    pub copies_needed: usize,
    /// With durable writes, the voters that could take part in an election.
    pub voters: Option<usize>,
    /// With durable writes, the voters that an election requires.
    pub voters_needed: Option<usize>,
    /// Number of units that may fail, whichever they are.
    pub may_be_lost: usize,
}

impl FaultTolerance {
    /// Calculates the fault tolerance from an observation.
    #[must_use]
    pub fn of(seen: &Observation) -> Self {
        let members = seen.members();
        let primary = seen.primary();
        let host = primary.as_ref().and_then(|unit| seen.host_of(unit));
        let sentinels = members
            .iter()
            .filter_map(|unit| seen.monitor(unit))
            .filter(|monitor| host == Some(monitor.primary.as_str()) && !monitor.down)
            .count();
        let copies = primary.as_ref().map_or(0, |primary| {
            let replicas = members
                .iter()
                .filter(|unit| seen.can_take_over(unit, primary).is_ok());
            1 + replicas.count()
        });
        let sentinels_needed = majority(members.len());
        let copies_needed = seen.settings.fence(members.len()) + 1;
        let voters = seen.available_voters().map(|it| it.len());
        let spare_voters = voters.map_or(usize::MAX, |it| it.saturating_sub(seen.votes_needed()));
        Self {
            voters,
            voters_needed: voters.map(|_| seen.votes_needed()),
            members: members.len(),
            sentinels,
            sentinels_needed,
            copies,
            copies_needed,
            may_be_lost: tolerated_failures(members.len(), sentinels, copies).min(spare_voters),
        }
    }

    /// Describes the fault tolerance in words.
    #[must_use]
    pub fn text(&self) -> String {
        match (self.may_be_lost, self.members) {
            (0, 0) => "0 more failures (no unit has joined yet)".to_owned(),
            (0, 1) => "0 more failures (there is only one unit)".to_owned(),
            (0, 2) => "0 more failures (two units have no automatic failover)".to_owned(),
            (0, _) => {
                let voters = self.voters.zip(self.voters_needed).map(|(voters, needed)| {
                    format!("voters: {voters} available, {needed} required; ")
                });
                format!(
                    "0 more failures ({}Sentinels: {} available, {} required; complete copies: {} available, {} required)",
                    voters.unwrap_or_default(),
                    self.sentinels,
                    self.sentinels_needed,
                    self.copies,
                    self.copies_needed
                )
            }
            (1, _) => "1 more failure".to_owned(),
            (count, _) => format!("{count} more failures"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use planner::fixture::seen;

    #[test]
    fn fault_tolerance_depends_on_size_and_failures() {
        for (case, expected) in [
            ("me=0 0:N", "0 more failures (no unit has joined yet)"),
            ("me=0 0:P", "0 more failures (there is only one unit)"),
            (
                "me=0 0:P 1:R",
                "0 more failures (two units have no automatic failover)",
            ),
            ("me=0 0:P 1:R 2:R", "1 more failure"),
            (
                "me=0 0:P 1:R 2:X",
                "0 more failures (Sentinels: 2 available, 2 required; complete copies: 2 available, 2 required)",
            ),
            // The unit's copy is gone, but its Sentinel still votes.
            (
                "me=0 0:P 1:R 2:Rs",
                "0 more failures (Sentinels: 3 available, 2 required; complete copies: 2 available, 2 required)",
            ),
            ("me=0 0:P 1:R 2:R 3:R", "1 more failure"),
            ("me=0 0:P 1:R 2:R 3:R 4:R", "2 more failures"),
            ("me=0 0:P 1:R 2:R 3:R 4:X", "1 more failure"),
        ] {
            assert_eq!(FaultTolerance::of(&seen(case)).text(), expected, "{case}");
        }
    }
}
