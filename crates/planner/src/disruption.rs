//! How many pods a drain has to leave running, and when a pod counts as ready.

use std::time::Duration;

use crate::limits::{DRAIN_PATIENCE, NO_PRIMARY_PATIENCE, UNREADY_AFTER};

/// The disruption budget as Kubernetes reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Number of pods that have to stay.
    pub min_available: u32,
    /// Number of pods that are ready and have been members since they started.
    pub healthy: u32,
    /// How long no pod has been allowed to go.
    pub blocked_for: Duration,
}

/// Decides how many of so many `units` have to stay: all but one.
///
/// A unit that does not come back must not block the drains of a cluster for good. After a long wait, one more pod may
/// go, and the budget rises again as pods return.
#[must_use]
pub fn min_available(units: u32, found: Option<Budget>) -> u32 {
    let all_but_one = units.saturating_sub(1);
    let Some(found) = found else {
        return all_but_one;
    };
    let allows_one = found.healthy.saturating_sub(1);
    if found.blocked_for >= DRAIN_PATIENCE {
        allows_one.min(all_but_one)
    } else {
        allows_one.max(found.min_available).min(all_but_one)
    }
}

/// What a pod tells Kubernetes, which waits for it in a rolling update and counts it in the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    /// Ready: it is the primary or could take over.
    Member,
    /// Not ready.
    Waiting,
    /// Ready whatever its server does: the application is down, and only the next pods can repair it.
    NothingToProtect,
}

/// Decides whether a pod is ready; `None` leaves it as it is.
///
/// `missing_for` is the time since it was last a promotable member, and `no_primary_for` the time since it last saw a
/// primary.
#[must_use]
pub fn readiness(missing_for: Option<Duration>, no_primary_for: Duration) -> Option<Readiness> {
    match missing_for {
        None => Some(Readiness::Member),
        Some(_) if no_primary_for >= NO_PRIMARY_PATIENCE => Some(Readiness::NothingToProtect),
        Some(time) => (time >= UNREADY_AFTER).then_some(Readiness::Waiting),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_follows_the_units_and_blocks_no_drain_for_good() {
        for (units, expected) in [(0, 0), (1, 0), (2, 1), (3, 2), (5, 4)] {
            assert_eq!(min_available(units, None), expected, "{units} units");
        }
        // Units, the budget, healthy pods, minutes without an allowed disruption, and the new budget.
        for (units, min, healthy, minutes, expected) in [
            (3, 2, 3, 0, 2),
            (3, 2, 2, 59, 2),
            (3, 2, 0, 59, 2),
            (3, 2, 2, 60, 1),
            (3, 1, 2, 0, 1),
            (3, 1, 3, 0, 2),
            (3, 1, 1, 60, 0),
            (5, 2, 4, 0, 3),
            (5, 3, 5, 0, 4),
            (3, 4, 5, 0, 2),
            (1, 2, 1, 0, 0),
        ] {
            let found = Budget {
                min_available: min,
                healthy,
                blocked_for: Duration::from_secs(minutes * 60),
            };
            assert_eq!(
                min_available(units, Some(found)),
                expected,
                "{units} {found:?}"
            );
        }
    }

    #[test]
    fn a_pod_is_unready_while_waiting_for_it_helps() {
        for (missing_s, no_primary_s, expected) in [
            (None, 0, Some(Readiness::Member)),
            (Some(1), 1, None),
            (Some(86_400), 0, Some(Readiness::Waiting)),
            (Some(299), 299, Some(Readiness::Waiting)),
            (Some(300), 300, Some(Readiness::NothingToProtect)),
        ] {
            let missing_for = missing_s.map(Duration::from_secs);
            let found = readiness(missing_for, Duration::from_secs(no_primary_s));
            assert_eq!(found, expected, "{missing_s:?} {no_primary_s}");
        }
    }
}
