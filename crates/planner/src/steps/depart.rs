//! Steps of a unit that loses its storage: it switches over, saves and stops, and has the others prune it.
//!
//! The hook may be interrupted after any step and run again, so the plan depends only on what is observed. A dead
//! member is skipped, not waited for.

use super::{member, sentinel, start};
use crate::{
    Plan,
    facts::Consensus,
    locking,
    names::UnitName,
    numbers::{majority, sentinel_quorum},
    observation::{Lease, Monitor, Observation, Process, Role, Server},
    peer_data::UnitState,
    reason::Reason,
    step::Step,
    succession::{Succession, failover_overdue, unfinished_switchover},
    target::can_be_active,
};

/// Plans how a member leaves the set of members, while others stay.
pub(super) fn plan(seen: &Observation) -> Plan {
    let mut remaining = seen.effective_members();
    remaining.retain(|unit| *unit != seen.me);
    restart_with_newest_data(seen)
        .or_else(|| await_successor(seen))
        .or_else(|| await_lease(seen))
        .or_else(|| {
            // The Sentinels might elect another unit until they know the primary.
            let to = unfinished_switchover(seen)?;
            let why = "the Sentinels do not know the new primary yet";
            Some(Plan::act(vec![Step::CompleteSwitchover { to }], why))
        })
        .or_else(|| stop_processes(seen, &remaining))
        .or_else(|| prune(seen, &remaining))
        .unwrap_or_else(|| finish(seen))
}

/// Plans to start the stopped server again: it may have the newest data, and there is no active primary.
fn restart_with_newest_data(seen: &Observation) -> Option<Plan> {
    let last = seen.recorded();
    let saved = !seen.local.has_data || last.is_some_and(|position| position.clean);
    if seen.local.server == Process::Running || saved || !seen.serving().is_empty() {
        return None;
    }
    let plan = start::plan(seen);
    if last.is_some_and(|position| position.primary) {
        return Some(plan);
    }
    // What a replica waits for may never happen, and starting Sentinel does not help a replica that would stop it
    // again: the checks that follow decide.
    let only_sentinel = matches!(plan.steps(), [] | [Step::StartSentinel { .. }]);
    (!only_sentinel && !matches!(plan, Plan::ActAndWait { .. })).then_some(plan)
}

/// Plans to keep the last member active until `joining` has copied the data. Otherwise that unit would start empty,
/// while the data leaves with this one.
pub(super) fn keep_until_copied(seen: &Observation, joining: &UnitName) -> Plan {
    if seen.mine().data.state != UnitState::Member {
        let why = "the storage is back, with data that other units need";
        return Plan::act(vec![Step::SetState(UnitState::Member)], why);
    }
    if seen.local.server == Process::Stopped {
        // Only the last primary has the data: it becomes active again so that the joining unit can copy it.
        return match start::plan(seen) {
            plan @ Plan::Act { .. } if can_be_active(seen) => plan,
            _ => stop(seen),
        };
    }
    if seen.lease == Lease::Mine {
        return Plan::act(
            locking::release_lease(seen),
            "a joining unit needs the lease",
        );
    }
    // A unit can join only while there is an active primary.
    if let Some(server) = seen.server(&seen.me)
        && let Some(plan @ Plan::Act { .. }) = member::take_role(seen, server)
    {
        return plan;
    }
    // Juju shows a hook the databags as they were when the hook first read them. A Sentinel that belongs to no known
    // unit is that of the joining unit. Only the next run of the hook can switch over to it.
    let unknown_peer = seen.monitor(&seen.me).is_some_and(|monitor| {
        let mut others = monitor.others.iter();
        others.any(|other| !other.down && seen.unit_at(&other.host).is_none())
    });
    if unknown_peer && seen.host_of(joining).is_none() {
        return Plan::Refuse(Reason::LastCopy(format!(
            "{joining} joined after this hook started; the next run of the hook switches over to it"
        )));
    }
    let progress = seen.server(joining).and_then(|server| match &server.role {
        Role::Replica { syncing, .. } => *syncing,
        Role::Primary => None,
    });
    let copies = progress.map_or_else(
        || "has not copied the data yet".to_owned(),
        |progress| format!("is still copying the data ({progress})"),
    );
    Plan::Poll(Reason::LastCopy(format!(
        "{joining} {copies}; wait until it has joined, or remove it too"
    )))
}

/// Plans a clean shutdown without notifying other units.
pub(super) fn stop(seen: &Observation) -> Plan {
    let mut steps = Vec::new();
    if seen.local.sentinel == Process::Running {
        steps.push(Step::StopSentinel);
    }
    if seen.local.server == Process::Running {
        steps.push(Step::StopServer);
    }
    if !steps.is_empty() {
        return Plan::act(steps, "no member remains");
    }
    match seen.mine().data.state {
        UnitState::Left | UnitState::Detached => Plan::Done,
        UnitState::New | UnitState::Member => finish(seen),
    }
}

/// Plans the last databag writes.
fn finish(seen: &Observation) -> Plan {
    let state = if seen.mine().dying {
        UnitState::Left
    } else {
        UnitState::Detached
    };
    let mut steps = vec![Step::SetState(state)];
    steps.extend(locking::release(seen));
    Plan::act(steps, "this unit has left")
}

/// Returns a plan to wait if this unit is the primary and no replica can take over; it releases the lease meanwhile,
/// because a joining unit that could take over needs it.
fn await_successor(seen: &Observation) -> Option<Plan> {
    let server = seen.server(&seen.me)?;
    let is_primary = server.role == Role::Primary
        && server.loading.is_none()
        && seen.primary().is_none_or(|primary| primary == seen.me);
    if !is_primary || unfinished_switchover(seen).is_some() {
        return None;
    }
    let why = seen.takeover_target(&seen.me).err()?;
    // The data stays on the storage, and no unit is there to take over, so waiting would only keep the storage
    // attached. The other units may have been detached too, which this hook is not notified of.
    let silent = |unit: &UnitName| seen.server(unit).is_none() && seen.sentinel(unit).is_none();
    if !seen.mine().dying && seen.other_members().iter().all(silent) {
        let steps = vec![Step::StopSentinel, Step::StopServer];
        let why = "no other unit answers, and the data stays on the storage";
        return Some(Plan::act(steps, why));
    }
    let reason = Reason::LastCopy(format!(
        "no remaining unit has all the data ({why}); bring one in sync, or use --force and lose the data that only this unit has"
    ));
    Some(locking::wait_without_lease(seen, reason))
}

/// Returns a plan to get the membership lease, or to wait for it.
///
/// If no primary can grant it, members must still be able to leave. They leave in order of their names then, and not
/// while another unit joins.
fn await_lease(seen: &Observation) -> Option<Plan> {
    if seen.lease != Lease::Unknown {
        return locking::acquire_lease(seen);
    }
    // The primary may be a unit whose address this hook does not know; the next hook reads it.
    if seen.may_have_unknown_unit() {
        return Some(Plan::Poll(Reason::NoPrimary));
    }
    if seen.failing_over() {
        return Some(Plan::Poll(Reason::FailingOver));
    }
    // A unit that has saved and stopped changes nothing more. As a member, it could keep the others from a majority,
    // while the unit before it waits for that majority.
    let stopped = seen.local.server == Process::Stopped && seen.local.sentinel == Process::Stopped;
    if stopped && seen.serving().is_empty() && seen.recorded().is_some_and(|last| last.clean) {
        return None;
    }
    // The holder of the lock may have joined since this hook read the databags.
    let effective_members = seen.effective_members();
    let joins = |unit: &&UnitName| {
        **unit != seen.me
            && !seen.is_copying(unit)
            && !effective_members.contains(unit)
            && seen.server(unit).is_some()
            && seen
                .units
                .get(*unit)
                .is_some_and(|known| known.data.state == UnitState::New)
    };
    let leaves_before_me = |unit: &UnitName| {
        *unit < seen.me
            && seen.units.get(unit).is_some_and(|known| known.dying)
            && seen.sentinel(unit).is_some()
    };
    let others = seen.other_members();
    let first = seen.lock_holder().filter(joins);
    let first = first.or_else(|| others.iter().find(|unit| leaves_before_me(unit)))?;
    Some(Plan::Poll(Reason::LeaseHeld(first.to_string())))
}

/// Plans how this unit stops its processes; `None` if they are stopped.
fn stop_processes(seen: &Observation, remaining: &[UnitName]) -> Option<Plan> {
    if seen.local.server == Process::Running {
        return Some(stop_server(seen, remaining));
    }
    if seen.local.sentinel == Process::Stopped {
        return None;
    }
    let stops = || Plan::act(vec![Step::StopSentinel], "the server is stopped");
    Some(pending_notification(seen, remaining).unwrap_or_else(stops))
}

/// Plans how this unit stops its server, after a switchover if it is the primary.
fn stop_server(seen: &Observation, remaining: &[UnitName]) -> Plan {
    let primary = seen.primary().filter(|primary| *primary != seen.me);
    let Some(server) = seen.server(&seen.me) else {
        // The server runs but does not answer. A replica can be stopped, but a primary might have the only copy.
        if primary.is_some() {
            let steps = vec![Step::StopSentinel, Step::StopServer];
            return Plan::act(steps, "another unit is primary");
        }
        // It may be starting, or Sentinel is about to replace it.
        return Plan::Poll(Reason::LastCopy(
            "the server does not answer, and no other unit is primary; see the server's log"
                .to_owned(),
        ));
    };
    if let Some(progress) = server.loading {
        return Plan::Poll(Reason::Loading(progress));
    }
    if server.role == Role::Primary {
        if primary.is_some() && seen.is_elected() {
            return Plan::Poll(Reason::FailingOver);
        }
        if let Some(host) = primary.and_then(|primary| seen.host_of(&primary)) {
            return member::step_down(host);
        }
        let Ok(to) = seen.takeover_target(&seen.me) else {
            return Plan::Poll(Reason::NoPrimary);
        };
        let step = Step::Switchover {
            from: seen.me.clone(),
            to,
            leaving: true,
        };
        return Plan::act(vec![step], "the primary leaves");
    }
    if seen.is_voter(&seen.me) {
        return Plan::Poll(Reason::StillVoter);
    }
    if primary.is_none()
        && let Some(plan) =
            start::load_skipped_files(seen, server).or_else(|| without_primary(seen, server))
    {
        return plan;
    }
    if let Some(wait) = pending_notification(seen, remaining) {
        return wait;
    }
    // Lower `min-replicas-to-write` first: without this replica, the primary could refuse writes.
    let value = seen.settings.fence(remaining.len());
    let on = with_fence(seen, remaining, |current| current > as_u64(value));
    let mut steps = Vec::new();
    if !on.is_empty() {
        steps.push(Step::SetMinReplicas { on, value });
    }
    steps.extend([Step::StopSentinel, Step::StopServer]);
    Plan::act(steps, "a replica leaves")
}

fn as_u64(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

/// Returns those of `units` whose `min-replicas-to-write` is known and `matches`.
fn with_fence(
    seen: &Observation,
    units: &[UnitName],
    matches: impl Fn(u64) -> bool,
) -> Vec<UnitName> {
    let current = |unit: &&UnitName| {
        let value = seen.server(unit).and_then(|server| server.min_replicas);
        value.is_some_and(&matches)
    };
    units.iter().filter(current).cloned().collect()
}

/// Returns a plan to wait while most of the remaining Sentinels still report this unit as primary after a switchover.
///
/// The local Sentinel notifies them. If it stopped too early, they would wait for this unit forever.
fn pending_notification(seen: &Observation, remaining: &[UnitName]) -> Option<Plan> {
    let primary = seen.primary().filter(|primary| *primary != seen.me)?;
    // The local Sentinel has nothing to notify, or is stopped.
    let knows = seen
        .monitor(&seen.me)
        .is_some_and(|mine| Some(mine.primary.as_str()) == seen.host_of(&primary));
    let monitors: Vec<&Monitor> = remaining
        .iter()
        .filter_map(|unit| seen.monitor(unit))
        .collect();
    let unaware = monitors
        .iter()
        .filter(|monitor| monitor.primary == seen.local.address)
        .count();
    (knows && unaware >= majority(monitors.len())).then_some(Plan::Poll(Reason::FailingOver))
}

/// Returns a plan for a replica while there is no active primary; `None` if it may leave.
///
/// While a majority of Sentinels answers, one of them will promote a replica. If this unit left before that, its vote
/// and perhaps the newest data would be missing.
fn without_primary(seen: &Observation, server: &Server) -> Option<Plan> {
    if !matches!(seen.consensus(), Consensus::NoMajority { .. }) {
        return Some(match Succession::of(seen) {
            Succession::Promote { to, why } if to == seen.me || failover_overdue(seen) => {
                Plan::act(vec![Step::Promote { to }], why)
            }
            _ => member::allow_promotion(seen, server).unwrap_or(Plan::Poll(Reason::FailingOver)),
        });
    }
    let is_held_by = |other: &Server| {
        other.loading.is_none()
            && match &other.role {
                Role::Primary => true,
                Role::Replica { syncing, .. } => {
                    syncing.is_none()
                        && other.priority > 0
                        && other.history == server.history
                        && other.offset >= server.offset
                }
            }
    };
    let staying = seen.staying_members();
    let mut others = staying.iter().filter_map(|unit| seen.server(unit));
    if others.any(is_held_by) {
        return None;
    }
    // Its vote may be the missing one for a promotion.
    if seen.local.sentinel == Process::Stopped && seen.local.has_sentinel_file {
        let step = sentinel::of_this_unit(seen, false);
        return Some(Plan::act(vec![step], "Sentinel's vote is needed"));
    }
    Some(Plan::Poll(Reason::LastCopy(
        "this unit may have the only copy of the newest data; bring another unit back, or use --force".to_owned(),
    )))
}

/// Plans how the remaining Sentinels prune this unit; `None` if that is done, or left to the leader of the remaining
/// units.
fn prune(seen: &Observation, remaining: &[UnitName]) -> Option<Plan> {
    // A unit that this hook does not know may have joined.
    if seen.may_have_unknown_unit() || seen.may_have_moved() {
        return None;
    }
    let monitors: Vec<(&UnitName, &Monitor)> = remaining
        .iter()
        .filter_map(|unit| Some((unit, seen.monitor(unit)?)))
        .collect();
    let me = seen.local.address.as_str();
    let lists_me = |monitor: &Monitor| monitor.knows_sentinel(me) || monitor.knows_replica(me);
    if monitors.iter().any(|(_, monitor)| lists_me(monitor)) {
        return prune_entries(seen, remaining, &monitors);
    }
    let quorum = sentinel_quorum(remaining.len());
    let wrong = monitors.iter().filter(|(_, it)| it.quorum != quorum);
    let wrong: Vec<UnitName> = wrong.map(|(unit, _)| (*unit).clone()).collect();
    let value = seen.settings.fence(remaining.len());
    let on = with_fence(seen, remaining, |current| current != as_u64(value));
    let mut steps = Vec::new();
    if !wrong.is_empty() {
        steps.push(Step::SetQuorum { on: wrong, quorum });
    }
    if !on.is_empty() {
        steps.push(Step::SetMinReplicas { on, value });
    }
    (!steps.is_empty()).then(|| Plan::act(steps, "there are fewer members now"))
}

/// Plans how the entries of this unit are pruned, while some Sentinels still have them.
fn prune_entries(
    seen: &Observation,
    remaining: &[UnitName],
    monitors: &[(&UnitName, &Monitor)],
) -> Option<Plan> {
    let is_busy = |it: &Monitor| it.down || it.agreed_down || it.failing_over;
    if monitors.iter().any(|(_, monitor)| is_busy(monitor)) {
        // Do not wait for a primary that stays away: a `SENTINEL RESET` now would only make the remaining Sentinels
        // lose each other.
        let hopeless = seen.primary().is_none()
            && !seen.failing_over()
            && (matches!(seen.consensus(), Consensus::NoMajority { .. }) || failover_overdue(seen));
        return (!hopeless).then_some(Plan::Poll(Reason::FailingOver));
    }
    if seen.primary().is_none() {
        return Some(Plan::Poll(Reason::NoPrimary));
    }
    if !seen.is_followed_by(remaining) {
        let reason = Reason::Degraded("waiting for a replica to follow the primary".to_owned());
        return seen
            .is_followed_soon(remaining)
            .then_some(Plan::Poll(reason));
    }
    let mut steps = locking::take_lease(seen);
    steps.push(Step::Prune {
        remaining: remaining.to_vec(),
    });
    Some(Plan::act(steps, "the Sentinels still list this unit"))
}
