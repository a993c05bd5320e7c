//! Who should be the primary while this unit's machine or pod is away?
//!
//! The unit stays a member and has only seconds, so it takes no lock and changes nothing but the primary.

use crate::{
    Observation, Plan, Reason, Step, facts::Consensus, invariants, observation::Role, refresh,
    succession,
};

/// What a unit does when its machine or pod shuts down.
#[derive(Debug, PartialEq, Eq)]
pub enum Decision {
    /// Nothing: it is not the primary, or no unit can take over.
    Nothing(String),
    /// It waits for other units, as long as there is time.
    Wait(String),
    /// It applies this step, which makes another unit the primary.
    Apply(Step),
}

/// Decides for a unit whose machine shuts down.
#[must_use]
pub fn of_machine(seen: &Observation) -> Decision {
    let is_active = seen
        .server(&seen.me)
        .is_some_and(|server| server.role == Role::Primary && server.loading.is_none());
    if !is_active {
        return Decision::Nothing("this unit is not the primary".to_owned());
    }
    let to = match seen.takeover_target(&seen.me) {
        Ok(to) => to,
        Err(why) => return Decision::Nothing(format!("no unit can take over: {why}")),
    };
    if_permitted(
        seen,
        Step::Switchover {
            from: seen.me.clone(),
            to,
            leaving: false,
        },
    )
}

/// Like [`of_machine`], but the server may have exited before the charm, and other units may be about to return.
#[must_use]
pub fn of_pod(seen: &Observation) -> Decision {
    let why = match of_machine(seen) {
        Decision::Nothing(why) => why,
        other => return other,
    };
    if seen.server(&seen.me).is_some()
        && let Some(obstacle) = refresh::obstacle(seen)
    {
        return Decision::Wait(obstacle.to_string());
    }
    let mine =
        matches!(seen.consensus(), Consensus::Agreed { host, .. } if host == seen.local.address);
    let orphaned =
        mine && seen.server(&seen.me).is_none() && seen.serving().is_empty() && !seen.is_elected();
    match succession::promotable_replica(seen).filter(|_| orphaned) {
        // The vote of this pod's Sentinel may be needed.
        Some(_) if succession::is_left_to_sentinel(seen) => {
            Decision::Wait(Reason::FailingOver.to_string())
        }
        Some(to) => if_permitted(seen, Step::Promote { to }),
        None => Decision::Nothing(why),
    }
}

/// Returns the step if it breaks no invariant.
fn if_permitted(seen: &Observation, step: Step) -> Decision {
    let plan = Plan::Act {
        steps: vec![step.clone()],
        why: "the machine or pod is shutting down".to_owned(),
    };
    match invariants::permit(seen, &plan) {
        Ok(()) => Decision::Apply(step),
        Err(breach) => Decision::Nothing(format!("refused to break an invariant: {breach}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{monitor_of, seen, unit};

    #[test]
    fn only_a_primary_switches_over_and_only_to_a_replica_with_all_data() {
        for (cluster, expected) in [
            ("me=0 0:P 1:R 2:R", "switch over from valkey/0 to valkey/1"),
            ("me=0 0:P 1:Rs 2:R", "to valkey/2"),
            ("me=1 0:P 1:R 2:R", "this unit is not the primary"),
            ("me=0 0:Ps 1:R 2:R", "this unit is not the primary"),
            (
                "me=0 0:P",
                "no unit can take over: no other unit is a member",
            ),
            ("me=0 0:P 1:X 2:X", "no unit can take over"),
        ] {
            let found = match of_machine(&seen(cluster)) {
                Decision::Nothing(why) | Decision::Wait(why) => why,
                Decision::Apply(step) => step.to_string(),
            };
            assert!(found.contains(expected), "{cluster}: {found}");
        }
    }

    #[test]
    fn in_a_pod_a_replica_is_promoted_once_the_server_is_gone() {
        for (cluster, expected) in [
            ("me=0 0:P 1:R 2:R", "switch over from valkey/0 to valkey/1"),
            ("me=0 0:Xs names=0 1:R 2:R", "promote valkey/1"),
            // These replicas have not synced since they started. The pod returns with newer data.
            (
                "me=0 0:Xs names=0 1:Ro 2:Ro",
                "this unit is not the primary",
            ),
            ("me=1 0:P 1:R 2:R", "this unit is not the primary"),
            ("me=1 0:P 1:Rs 2:R", "this unit is not the primary"),
            // Another primary was elected in the meantime.
            ("me=0 0:Xs names=1 1:P 2:R", "this unit is not the primary"),
            // Too few Sentinels confirm who the primary is.
            ("me=0 0:Xs names=0 1:X 2:R", "this unit is not the primary"),
            // Other units are away and may be about to return. Without them, no unit could accept writes.
            ("me=0 0:P 1:X 2:X", "wait: "),
            ("me=1 0:P 1:R 2:X", "wait: "),
            ("me=1 0:P 1:R 2:Rz", "wait: "),
            ("me=0 0:P 1:R 2:X", "switch over from valkey/0 to valkey/1"),
            (
                "me=0 0:P",
                "no unit can take over: no other unit is a member",
            ),
        ] {
            let found = match of_pod(&seen(cluster)) {
                Decision::Nothing(why) => why,
                Decision::Wait(why) => format!("wait: {why}"),
                Decision::Apply(step) => step.to_string(),
            };
            assert!(found.contains(expected), "{cluster}: {found}");
        }
    }

    #[test]
    fn a_pod_stays_to_vote_while_sentinel_replaces_its_server() {
        let mut seen = seen("me=0 0:Ps 1:R");
        assert_eq!(
            of_pod(&seen),
            Decision::Apply(Step::Promote { to: unit(1) })
        );
        for number in [0, 1] {
            monitor_of(&mut seen, &unit(number)).down = true;
        }
        assert!(matches!(of_pod(&seen), Decision::Wait(_)));
    }
}
