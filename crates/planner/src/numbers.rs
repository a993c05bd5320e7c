//! Numbers that keep a set of Sentinels and replicas safe, depending on the number of members.

pub mod copies;
pub mod imports;

/// Returns how many Sentinels must vote for a failover: more than half of the members.
#[must_use]
pub const fn majority(members: usize) -> usize {
    members / 2 + 1
}

/// Returns the `quorum` argument of `SENTINEL MONITOR` for `members` Sentinels: ⌊n/2⌋+1.
///
/// Counts the Sentinel of every member, running or not: if the quorum shrank with each crash, a minority could declare
/// the primary down. The quorum only detects the failure; the failover itself needs the votes of a majority.
///
/// Source: Valkey documentation, `topics/sentinel.md`.
#[must_use]
pub const fn sentinel_quorum(members: usize) -> usize {
    majority(members)
}

/// Returns `min-replicas-to-write` for `members` servers: ⌈n/2⌉−1.
///
/// With one Sentinel next to each server, the minority side of a network partition then has too few replicas, and its
/// primary stops accepting writes. One and two units get 0: with a higher value they would refuse writes during every
/// restart.
#[must_use]
pub const fn min_replicas_to_write(members: usize) -> usize {
    members.div_ceil(2).saturating_sub(1)
}

/// Returns how many more of the `members` may fail, whichever they are, while writes and failover go on working.
///
/// `sentinels` work and agree on the primary; `copies` are the primary and the replicas that could take over.
#[must_use]
pub fn tolerated_failures(members: usize, sentinels: usize, copies: usize) -> usize {
    let spare_copies = copies.saturating_sub(min_replicas_to_write(members) + 1);
    sentinels
        .saturating_sub(majority(members))
        .min(spare_copies)
}

/// Returns how many Sentinels that report the same primary prove that no majority reports another one.
///
/// Every majority has at least one member in common with a set of this size.
#[must_use]
pub const fn blocking(members: usize) -> usize {
    members + 1 - majority(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_and_fence_fit_every_number_of_members() {
        for (members, quorum, fence, block) in [
            (1, 1, 0, 1),
            (2, 2, 0, 1),
            (3, 2, 1, 2),
            (4, 3, 1, 2),
            (5, 3, 2, 3),
            (6, 4, 2, 3),
            (7, 4, 3, 4),
        ] {
            assert_eq!(sentinel_quorum(members), quorum, "quorum of {members}");
            assert_eq!(min_replicas_to_write(members), fence, "fence of {members}");
            assert_eq!(blocking(members), block, "blocking set of {members}");
        }
    }

    #[test]
    fn a_side_without_a_majority_stops_accepting_writes() {
        for members in 3..20 {
            // The minority side of a partition has at most ⌈n/2⌉−1 units, and one of them is the primary.
            let minority = members - majority(members);
            assert!(
                minority.saturating_sub(1) < min_replicas_to_write(members),
                "{members}"
            );
            assert!(
                majority(members) > min_replicas_to_write(members),
                "{members}"
            );
        }
    }
}
