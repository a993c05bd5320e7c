//! Steps that keep the local Sentinel able to replace the primary.

use crate::{
    Plan,
    facts::Consensus,
    limits::FAILOVER_TIMEOUT,
    locking,
    names::UnitName,
    numbers::sentinel_quorum,
    observation::{Impairment, Observation, Process},
    peer_data::UnitState,
    reason::Reason,
    step::Step,
    succession::{is_alone_with_unknown_primary, is_ordered},
};

/// Returns the quorum for the current number of members.
pub(super) fn quorum(seen: &Observation) -> usize {
    sentinel_quorum(seen.members().len())
}

/// Returns the step that starts Sentinel for this unit's own server, with or without its previous state.
pub(super) fn of_this_unit(seen: &Observation, fresh: bool) -> Step {
    monitoring(seen, &seen.local.address, fresh)
}

/// Returns the step that starts Sentinel for the primary at `host`, with or without its previous state.
pub(super) fn monitoring(seen: &Observation, host: &str, fresh: bool) -> Step {
    Step::StartSentinel {
        monitor: host.to_owned(),
        quorum: quorum(seen),
        fresh,
        epoch: 0,
    }
}

/// Plans a restart or reset of a Sentinel that answers but cannot replace the primary, or that monitors a primary which
/// is not a unit.
pub(super) fn repair(seen: &Observation) -> Option<Plan> {
    if let Some(plan) = restart_if_stuck(seen) {
        return Some(plan);
    }
    if seen.mine().data.state != UnitState::Member {
        return None;
    }
    if seen.local.sentinel_file.has_damaged_epoch() {
        return reset(seen, "Sentinel's epoch is damaged");
    }
    if seen.local.sentinel == Process::Stopped {
        seen.unknown_primary_in_file()?;
        return reset(seen, "Sentinel monitors a primary that is not a unit");
    }
    if seen.serving().is_empty() {
        if seen.changes_ports() {
            let why = "the next primary expects this replica to use TLS as decided";
            return Some(Plan::act(vec![Step::ApplySettings], why));
        }
        // Sentinels that use TLS in different ways cannot elect a primary together.
        if let Some(plan) = change_tls(seen) {
            return Some(plan);
        }
    }
    match seen.impairment(&seen.me)? {
        Impairment::Clock { .. } => Some(restart(seen, "Sentinel's clock was set back")),
        Impairment::Epoch => reset(seen, "Sentinel's epoch is damaged"),
    }
}

/// Plans a restart of the local Sentinel if its failover cannot finish.
///
/// Sentinel does not finish a failover while the promoted server is down, and meanwhile takes part in no other
/// failover. If the other Sentinels have no majority without it, no server is ever promoted. After the restart it loads
/// the promoted server as primary, and its votes, from its file.
fn restart_if_stuck(seen: &Observation) -> Option<Plan> {
    let monitor = seen.monitor(&seen.me)?;
    let is_stuck = monitor.promoted
        && monitor.down
        && u128::from(monitor.down_for_ms) >= FAILOVER_TIMEOUT.as_millis();
    let steps = vec![
        Step::StopSentinel,
        monitoring(seen, &monitor.primary, false),
    ];
    is_stuck.then(|| {
        Plan::act(
            steps,
            "Sentinel cannot finish its failover, because the promoted server is down",
        )
    })
}

/// Plans a start of the local Sentinel without its previous state. It monitors the active primary, or the one in its
/// file.
///
/// This does not delay a failover: none was possible with the damaged epoch or the unknown primary. The other Sentinels
/// discover this one as soon as they are back.
fn reset(seen: &Observation, why: &str) -> Option<Plan> {
    let named = || {
        let host = seen.local.sentinel_file.primary.as_deref()?;
        seen.unit_at(host).cloned()
    };
    let primary: UnitName = match seen.serving().as_slice() {
        [only] => only.clone(),
        [] => named()?,
        _ => return None,
    };
    let start = monitoring(seen, seen.host_of(&primary)?, true);
    Some(Plan::act(vec![Step::StopSentinel, start], why))
}

/// Plans a restart of a Sentinel that has to use other certificates, or has to change to TLS or back.
///
/// Until all Sentinels have changed, they do not count each other's votes. So no unit waits for the rolling-ops lock, which
/// takes several hooks.
pub(super) fn change_tls(seen: &Observation) -> Option<Plan> {
    let differs = seen.local.sentinel == Process::Running && seen.local.sentinel_tls_differs;
    (differs && !seen.failing_over())
        .then(|| restart(seen, "Sentinel has to use TLS in another way"))
}

/// Plans a restart of the local Sentinel, one unit after another while there is a primary to grant the lease.
///
/// Sentinel uses the time of day. After the clock was set back, it considers all earlier answers recent until the old
/// time is reached again, and detects no failure. After a restart, it reads its file with the new time.
fn restart(seen: &Observation, why: &str) -> Plan {
    if seen.primary().is_some()
        && let Some(wait) = locking::acquire_lease(seen)
    {
        return wait;
    }
    let mut steps = vec![Step::StopSentinel, of_this_unit(seen, false)];
    steps.extend(locking::release_lease(seen));
    Plan::act(steps, why)
}

/// Plans to start the Sentinel of a member whose server answers, or to give it back its state.
pub(super) fn maintain(seen: &Observation) -> Option<Plan> {
    if seen.local.sentinel == Process::Stopped {
        // Without its file it waits for a primary, which this unit has to become first.
        let order_comes_first =
            !seen.local.has_sentinel_file && seen.primary().is_none() && is_ordered(seen);
        return (!order_comes_first).then(|| start(seen));
    }
    if seen.failing_over() {
        return None;
    }
    if knows_only_a_wrong_primary(seen) {
        let start = Step::StartSentinel {
            monitor: seen.local.address.clone(),
            quorum: quorum(seen),
            fresh: true,
            // Data from before must still count as older.
            epoch: seen.next_epoch(),
        };
        let why = "no other Sentinel can notify this one of the primary";
        return Some(Plan::act(vec![Step::StopSentinel, start], why));
    }
    if seen.monitor(&seen.me).is_some() || seen.sentinel(&seen.me).is_none() {
        return None;
    }
    let primary = match seen.consensus() {
        Consensus::Agreed { unit, .. } => unit,
        _ => seen.primary(),
    };
    let step = Step::Monitor {
        primary: seen.host_of(&primary?)?.to_owned(),
        quorum: quorum(seen),
    };
    let why = "Sentinel lost its state";
    Some(Plan::act(vec![step, Step::Announce], why))
}

fn start(seen: &Observation) -> Plan {
    let why = "Sentinel is not running";
    if seen.local.has_sentinel_file {
        let primary = seen.primary().unwrap_or_else(|| seen.me.clone());
        let host = seen.host_of(&primary).unwrap_or(&seen.local.address);
        return Plan::act(vec![monitoring(seen, host, false)], why);
    }
    let primary = seen.primary();
    let Some(host) = primary.and_then(|primary| seen.host_of(&primary)) else {
        return Plan::Poll(Reason::NoPrimary);
    };
    Plan::act(vec![monitoring(seen, host, true), Step::Announce], why)
}

/// Returns whether this unit is the only active primary, while its Sentinel reports another one and knows no Sentinel
/// that could correct it.
fn knows_only_a_wrong_primary(seen: &Observation) -> bool {
    let Some(mine) = seen.monitor(&seen.me) else {
        return false;
    };
    let is_wrong = |unit: &UnitName| {
        let monitor = seen.monitor(unit);
        monitor.is_some_and(|monitor| monitor.primary != seen.local.address)
    };
    let ordered_alone =
        is_ordered(seen) && mine.others.is_empty() && !seen.other_members().iter().any(is_wrong);
    is_wrong(&seen.me)
        && seen.serving() == [seen.me.clone()]
        && (ordered_alone || is_alone_with_unknown_primary(seen, &mine.primary))
}

/// Returns whether the Sentinels disagree, and one with an older configuration does not know this unit's newer one.
///
/// A Sentinel that was away while other units joined and left may know none of the current ones.
pub(super) fn has_newest_configuration_alone(seen: &Observation) -> bool {
    let newest = seen.epoch();
    let is_unaware = |unit: &UnitName| {
        seen.monitor(unit).is_some_and(|monitor| {
            monitor.epoch < newest && !monitor.knows_sentinel(&seen.local.address)
        })
    };
    seen.consensus() == Consensus::Conflicting
        && seen
            .monitor(&seen.me)
            .is_some_and(|monitor| monitor.epoch == newest)
        && seen.other_members().iter().any(is_unaware)
}
