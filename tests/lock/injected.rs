//! Wrong versions of the decision logic. The checker must find each of them, through the named property.

use std::collections::BTreeMap;

use planner::{
    self, Intent, Observation, Plan, Step,
    lock::{self, Claim},
    observation::Lease,
    peer_data::{Grant, UnitState},
};
use stateright::{Checker as _, HasDiscoveries, Model as _};

use crate::{
    bootstrap::deployed,
    hook::Rules,
    model::Lock,
    scenarios::{lock, real, removing, world},
    world::Budget,
};

/// Asserts that the checker finds a violation of `property` if `rules` decide.
fn must_break(property: &'static str, rules: Rules, scenario: Lock) {
    let checker = Lock { rules, ..scenario }
        .checker()
        .threads(2)
        .finish_when(HasDiscoveries::AnyOf(std::iter::once(property).collect()))
        .spawn_bfs()
        .join();
    let path = checker.discovery(property);
    println!(
        "{property}: {} states, {} events",
        checker.unique_state_count(),
        path.as_ref()
            .map_or(0, |path| path.clone().into_actions().len()),
    );
    assert!(path.is_some(), "not found: {property}");
}

fn two_join() -> Lock {
    lock(world(
        1,
        2,
        Budget {
            moves: 2,
            ..Budget::default()
        },
    ))
}

/// Grants the rolling-ops lock to any unit that requests it, although another one holds it.
fn grant_two_locks(seen: &Observation) -> Vec<Step> {
    let claims: BTreeMap<_, _> = seen
        .units
        .iter()
        .map(|(name, unit)| {
            let request = unit.data.lock.clone();
            let dying = unit.dying;
            (name.clone(), Claim { request, dying })
        })
        .collect();
    let wanted = lock::next_grant(None, &claims);
    if !seen.leader || wanted == seen.app_wanted.lock {
        return Vec::new();
    }
    vec![Step::GrantLock(wanted)]
}

#[test]
fn two_turns_are_found() {
    let rules = Rules {
        duties: grant_two_locks,
        ..real()
    };
    must_break(
        "at most one unit holds the rolling-ops lock",
        rules,
        two_join(),
    );
}

/// Treats every grant to this unit as one for its current request.
fn ignore_the_number(seen: &Observation) -> Plan {
    let mut seen = seen.clone();
    let number = seen.mine().data.lock.number;
    let me = seen.me.clone();
    if let Some(grant) = &mut seen.app.lock
        && grant.holder == me
    {
        *grant = Grant { holder: me, number };
    }
    planner::plan(&seen)
}

#[test]
fn a_number_that_is_ignored_is_found() {
    let rules = Rules {
        plan: ignore_the_number,
        ..real()
    };
    let budget = Budget {
        failures: 1,
        ..Budget::default()
    };
    must_break(
        "no unit starts without the lock",
        rules,
        lock(world(1, 2, budget)),
    );
}

#[test]
fn a_write_of_a_former_leader_is_found() {
    let rules = Rules {
        commit_is_checked: false,
        tenure_is_checked: false,
        ..real()
    };
    must_break(
        "at most one unit holds the rolling-ops lock",
        rules,
        two_join(),
    );
}

#[test]
fn a_temporary_loss_of_the_leadership_is_found() {
    let rules = Rules {
        tenure_is_checked: false,
        ..real()
    };
    must_break(
        "at most one unit holds the rolling-ops lock",
        rules,
        two_join(),
    );
}

/// One unit joins and one departs, and the lease may be lost meanwhile.
fn lease_is_lost() -> Lock {
    let budget = Budget {
        flushes: 1,
        ..Budget::default()
    };
    removing(lock(world(2, 1, budget)), [1])
}

#[test]
fn a_lease_that_is_not_checked_is_found() {
    let rules = Rules {
        lease_is_checked: false,
        ..real()
    };
    must_break(
        "no membership change is based on an old observation",
        rules,
        lease_is_lost(),
    );
}

#[test]
fn deleting_the_lease_of_another_is_found() {
    let rules = Rules {
        release_is_checked: false,
        ..real()
    };
    must_break(
        "no unit deletes the lease of another",
        rules,
        lease_is_lost(),
    );
}

/// Ignores that another unit holds the lease.
fn ignore_the_lease(seen: &Observation) -> Plan {
    let mut seen = seen.clone();
    if let Lease::Other(_) = seen.lease {
        seen.lease = Lease::Unknown;
    }
    planner::plan(&seen)
}

#[test]
fn a_departure_without_the_lease_is_found() {
    let rules = Rules {
        plan: ignore_the_lease,
        ..real()
    };
    must_break(
        "no membership change while another unit holds the lease",
        rules,
        lease_is_lost(),
    );
}

/// Also grants the rolling-ops lock to units that are being removed.
fn grant_to_the_dying(seen: &Observation) -> Vec<Step> {
    let mut seen = seen.clone();
    for unit in seen.units.values_mut() {
        unit.dying = false;
    }
    planner::duties(&seen)
}

#[test]
fn a_grant_to_a_dying_unit_is_found() {
    let rules = Rules {
        duties: grant_to_the_dying,
        ..real()
    };
    let scenario = removing(lock(world(1, 2, Budget::default())), [2]);
    must_break("no grant to a departing or removed unit", rules, scenario);
}

/// Prunes every unit that is not a member according to the databags.
fn prune_by_the_databags(seen: &Observation) -> Plan {
    let mut plan = planner::plan(seen);
    let mut members = seen.members();
    members.retain(|unit| seen.intent != Intent::Leave || *unit != seen.me);
    if let Plan::Act { steps, .. } = &mut plan {
        for step in steps {
            if let Step::Prune { remaining } = step {
                remaining.clone_from(&members);
            }
        }
    }
    plan
}

#[test]
fn pruning_a_new_member_is_found() {
    let rules = Rules {
        plan: prune_by_the_databags,
        ..real()
    };
    must_break("no member is pruned", rules, lease_is_lost());
}

#[test]
fn a_leader_that_decides_without_the_goal_state_is_found() {
    let rules = Rules {
        blind_leaders_wait: false,
        ..real()
    };
    let budget = Budget {
        blind: 1,
        ..Budget::default()
    };
    let scenario = removing(lock(world(1, 2, budget)), [1]);
    must_break(
        "at most one unit holds the rolling-ops lock",
        rules,
        scenario,
    );
}

/// Bootstraps as soon as the unit holds the rolling-ops lock, although another one may be active already.
fn bootstrap_without_observing(seen: &Observation) -> Plan {
    let mut seen = seen.clone();
    let me = seen.me.clone();
    if seen.mine().data.state == UnitState::New {
        seen.servers.retain(|unit, _| *unit == me);
        seen.sentinels.retain(|unit, _| *unit == me);
        if let Some(bootstrap) = &mut seen.app.bootstrap {
            bootstrap.unit = me;
            bootstrap.done = false;
        }
    }
    planner::plan(&seen)
}

#[test]
fn a_bootstrap_without_observing_is_found() {
    let rules = Rules {
        plan: bootstrap_without_observing,
        ..real()
    };
    must_break(
        "there are never two bootstrap units",
        rules,
        deployed(2, Budget::default()),
    );
}

#[test]
fn the_real_rules_are_those_of_the_planner() {
    let real = real();
    assert!(std::ptr::fn_addr_eq(
        real.plan,
        planner::plan as fn(&Observation) -> Plan
    ));
    assert!(std::ptr::fn_addr_eq(
        real.duties,
        planner::duties as fn(&Observation) -> Vec<Step>
    ));
}
