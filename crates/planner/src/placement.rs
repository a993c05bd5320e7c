//! Should the primary move away from Juju's leader?
//!
//! On machines, only the leader can tell related applications about a new primary. If its machine fails, Juju takes up
//! to a minute to choose another leader. So the two roles should not fail together.

use crate::{
    Observation, Step, UnitName, invariants,
    observation::{Lease, Unit},
    peer_data::UnitState,
};

/// How long the primary stays where it is after a change, or after an attempt to move it, in seconds.
///
/// A person may have chosen it, or its predecessor's failure may not be over. This also bounds how often a leadership
/// that keeps moving, or a switchover that keeps failing, can interrupt clients.
pub const QUIET_S: u64 = 15 * 60;

/// What happened before, in seconds since 1970.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Past {
    /// When this unit became the primary; `None` if it is the application's first.
    pub promoted_at: Option<u64>,
    /// When this unit last tried to move the primary.
    pub tried_at: Option<u64>,
}

/// Returns whether this unit is the primary, and also the one that publishes the primary's address.
#[must_use]
pub fn has_both_roles(seen: &Observation) -> bool {
    let me = Some(&seen.me);
    seen.leader && seen.app_wanted.publisher.as_ref() == me && seen.primary().as_ref() == me
}

/// Returns the switchover that separates the two roles.
///
/// # Errors
///
/// Why the primary stays.
pub fn separate(seen: &Observation, past: Past) -> Result<Step, String> {
    if !has_both_roles(seen) {
        return Err("the primary does not publish its own address".to_owned());
    }
    if seen.members().len() < 3 {
        return Err("there is no automatic failover".to_owned());
    }
    let mut times = past.promoted_at.into_iter().chain(past.tried_at);
    // A time far ahead comes from a wrong clock, and must not hold the primary for ever.
    if times.any(|at| seen.now.abs_diff(at) < QUIET_S) {
        return Err("the primary was changed, or an attempt was made, a short time ago".to_owned());
    }
    if let Some(why) = unrest(seen) {
        return Err(why);
    }
    let to = seen.takeover_target(&seen.me)?;
    seen.follows_closely(&to, &seen.me)
        .map_err(|why| format!("{to} {why}"))?;
    Ok(Step::Switchover {
        from: seen.me.clone(),
        to,
        leaving: false,
    })
}

/// Returns what is wrong with the application or changes in it, if anything.
fn unrest(seen: &Observation) -> Option<String> {
    let rests = |name: &UnitName, unit: &Unit| {
        let server = seen.server(name);
        !unit.dying
            && unit.data.state == UnitState::Member
            && unit.data.lock.wants.is_none()
            && server.is_some_and(|server| server.disk_trouble.is_none())
            && seen.version_of(name) == seen.version_of(&seen.me)
    };
    if let Some((name, _)) = seen.units.iter().find(|(name, unit)| !rests(name, unit)) {
        return Some(format!("{name} is changing or has trouble"));
    }
    if seen.lease != Lease::Free {
        return Some("the members may be changing".to_owned());
    }
    let violations = invariants::violations(seen);
    violations.into_iter().chain(seen.malformed.clone()).next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{seen, server_of, unit};

    const NOW: u64 = 1_000_000;

    fn related(cluster: &str) -> Observation {
        let mut seen = seen(cluster);
        seen.app_wanted.publisher = Some(unit(0));
        seen.now = NOW;
        seen
    }

    fn decide(seen: &Observation, past: Past) -> String {
        separate(seen, past).map_or_else(|why| why, |step| step.to_string())
    }

    #[test]
    fn the_primary_leaves_the_leader_only_while_the_application_is_healthy_and_at_rest() {
        for (cluster, expected) in [
            ("0:P 1:R 2:R", "switch over from valkey/0 to valkey/1"),
            ("0:R 1:P 2:R", "does not publish"),
            ("0:P 1:R", "no automatic failover"),
            ("0:P 1:R 2:X", "valkey/2 is changing or has trouble"),
            ("0:P 1:R 2:Rd", "valkey/2 is changing"),
            ("0:P 1:R 2:Rn", "valkey/2 is changing"),
            ("0:P 1:R 2:R 3:N", "valkey/3 is changing"),
            ("0:P 1:R 2:R restart=1", "valkey/1 is changing"),
            ("0:P 1:R 2:R lease=valkey/2", "members may be changing"),
            ("0:P 1:R 2:Ro", "valkey/2 has no link"),
            ("0:P 1:R 2:Rz", "Sentinel"),
        ] {
            let seen = related(&format!("me=0 leader {cluster} lease=free"));
            let found = decide(&seen, Past::default());
            assert!(found.contains(expected), "{cluster}: {found}");
        }
        let mut full = related("me=0 leader lease=free 0:P 1:R 2:R");
        server_of(&mut full, &unit(1)).disk_trouble = Some("full".to_owned());
        assert!(separate(&full, Past::default()).is_err());
        let unrelated = seen("me=0 leader lease=free 0:P 1:R 2:R");
        assert!(separate(&unrelated, Past::default()).is_err());
    }

    #[test]
    fn a_change_or_an_attempt_is_followed_by_a_quiet_time() {
        let seen = related("me=0 leader lease=free 0:P 1:R 2:R");
        for (at, moves) in [
            (NOW, false),
            (NOW - QUIET_S + 1, false),
            (NOW - QUIET_S, true),
            (NOW + 5, false),
            (NOW * 2, true),
        ] {
            for (promoted_at, tried_at) in [(Some(at), None), (Some(0), Some(at))] {
                let past = Past {
                    promoted_at,
                    tried_at,
                };
                assert_eq!(separate(&seen, past).is_ok(), moves, "{past:?}");
            }
        }
    }

    #[test]
    fn the_leader_takes_over_only_if_no_other_unit_can() {
        for (cluster, expected) in [("0:R 1:P 2:R", 2), ("0:R 1:P 2:X", 0)] {
            let seen = related(&format!("me=1 {cluster}"));
            assert_eq!(seen.takeover_target(&unit(1)), Ok(unit(expected)));
        }
    }
}
