//! Drift correction for a healthy member: numbers, settings, restarts, and departed members.

use std::collections::BTreeSet;

use super::{restart, sentinel};
use crate::{
    Plan, fence, locking,
    names::UnitName,
    numbers::sentinel_quorum,
    observation::{Known, Monitor, Observation, Role, Server, Unit},
    pause,
    peer_data::UnitState,
    reason::Reason,
    refresh, starting,
    step::Step,
};

/// Plans the drift correction of this unit.
pub(super) fn plan(seen: &Observation, server: &Server) -> Plan {
    let mut steps = Vec::new();
    // An interrupted switchover can leave a priority behind with which Sentinel would pass over the fullest replica.
    if !(1..=100).contains(&server.priority) {
        steps.push(Step::SetPromotable(true));
    }
    // A restart applies all settings. A running server may refuse one of them because of how it was started, for
    // example more clients than its limit of open files allows.
    let restart = restart::plan(seen, server);
    let restarts_now = matches!(restart, Some(Plan::Act { .. }));
    if settings_differ(seen) && !restarts_now {
        steps.push(Step::ApplySettings);
    }
    if !seen.membership_busy() {
        steps.extend(quorum_and_fence(seen, server));
    }
    if record_differs(seen, server) {
        steps.push(Step::RecordPosition);
    }
    if !steps.is_empty() {
        return Plan::act(steps, "drift correction");
    }
    sentinel::change_tls(seen)
        .or(restart)
        .or_else(|| announce_sentinel(seen))
        .or_else(|| prune_departed(seen))
        .or_else(|| {
            let steps = locking::release(seen);
            let why = "the lock and the lease are not needed anymore";
            (!steps.is_empty()).then(|| Plan::act(steps, why))
        })
        .or_else(|| refresh::downgrade(seen).map(Plan::Wait))
        .or_else(|| {
            let trouble = server.disk_trouble.clone();
            trouble.map(|trouble| Plan::Wait(Reason::DiskTrouble(trouble)))
        })
        .or_else(|| starting::hidden_data(seen).map(Plan::Wait))
        .or_else(|| pause::paused(seen).map(|unit| Plan::Wait(Reason::Paused(unit))))
        .unwrap_or(Plan::Done)
}

fn settings_differ(seen: &Observation) -> bool {
    let server = seen.settings.runtime.iter().any(|(name, value)| {
        let current = seen.local.runtime.get(name);
        current.is_some_and(|current| current != value)
    });
    // An invalid option changes nothing that runs.
    let sentinel = seen.settings.problems.is_empty()
        && seen
            .monitor(&seen.me)
            .is_some_and(|monitor| monitor.down_after_ms != seen.settings.down_after_ms);
    server || sentinel
}

/// Returns the steps that set this unit's quorum and `min-replicas-to-write` to the values for the number of members.
fn quorum_and_fence(seen: &Observation, server: &Server) -> Vec<Step> {
    let on = vec![seen.me.clone()];
    let members = seen.members().len();
    let mut steps = Vec::new();
    let quorum = sentinel_quorum(members);
    if seen
        .monitor(&seen.me)
        .is_some_and(|monitor| monitor.quorum != quorum)
    {
        let on = on.clone();
        steps.push(Step::SetQuorum { on, quorum });
    }
    let value = seen.settings.fence(members);
    let current = server
        .min_replicas
        .and_then(|current| usize::try_from(current).ok());
    // The watcher lifts its own write fence as soon as that is safe.
    let engaged = fence::is_engaged(seen, server, value);
    if !engaged && current.is_some_and(|current| current != value) {
        steps.push(Step::SetMinReplicas { on, value });
    }
    steps
}

/// Returns whether the published record of this unit's data has another history, role or version than the server.
fn record_differs(seen: &Observation, server: &Server) -> bool {
    let mine = &seen.mine().data;
    // systemd may have started another version since the last hook.
    let version = server.version.is_some() && server.version != mine.server_version;
    let sentinel = seen
        .sentinel(&seen.me)
        .is_some_and(|it| Some(&it.id) != mine.sentinel.as_ref());
    version
        || sentinel
        || mine.position.as_ref().is_none_or(|position| {
            position.history != server.history
                || position.primary != (server.role == Role::Primary)
                || position.epoch != seen.epoch()
                || position.clean
                || position.outdated.is_some()
        })
}

/// Plans the announcement of the local Sentinel to members whose Sentinel does not know it.
fn announce_sentinel(seen: &Observation) -> Option<Plan> {
    let member = seen
        .undiscovered_member()
        .filter(|_| !seen.membership_busy())?;
    let reason = Reason::Degraded(format!(
        "Sentinel of {member} and the local one do not know each other yet"
    ));
    let steps = vec![Step::Announce];
    Some(Plan::ActAndPoll { steps, reason })
}

/// Plans the pruning of departed members from the Sentinels. Only the leader does this.
fn prune_departed(seen: &Observation) -> Option<Plan> {
    let works = |holder: &UnitName| *holder != seen.me && !seen.is_copying(holder);
    if !seen.leader || seen.lock_holder().is_some_and(works) {
        return None;
    }
    let stale_entries = stale_entries(seen)?;
    let members = seen.members();
    let is_busy = |it: &Monitor| it.down || it.agreed_down || it.failing_over;
    let busy = members
        .iter()
        .any(|unit| seen.monitor(unit).is_some_and(is_busy));
    let remaining = seen.effective_members();
    if busy || !seen.is_followed_by(&remaining) {
        let hosts: Vec<&str> = stale_entries.into_iter().collect();
        return Some(Plan::Poll(Reason::Degraded(format!(
            "the Sentinels still list departed member {}",
            hosts.join(", ")
        ))));
    }
    match locking::acquire_lease(seen) {
        None => {}
        // Nothing is urgent about it: a later hook prunes.
        Some(Plan::Poll(reason)) => return Some(Plan::Wait(reason)),
        take => return take,
    }
    let mut answering = remaining.clone();
    answering.retain(|unit| seen.monitor(unit).is_some());
    let quorum = sentinel_quorum(remaining.len());
    let mut steps = vec![
        Step::Prune { remaining },
        Step::SetQuorum {
            on: answering,
            quorum,
        },
    ];
    steps.extend(locking::release_lease(seen));
    Some(Plan::act(steps, "prune departed members"))
}

/// Returns the hosts that the members' Sentinels list although no unit is there; `None` if there are none, or if one may
/// belong to a unit that is not known yet.
fn stale_entries(seen: &Observation) -> Option<BTreeSet<&str>> {
    // A unit that has requested the lock but whose address is unreadable may be the unknown peer. A unit that has never
    // written anything has not started anything.
    let nameless = |unit: &Unit| {
        unit.data.address.is_none()
            && (unit.data.lock.number > 0 || unit.data.state != UnitState::New)
    };
    if !seen.malformed.is_empty() || seen.units.values().any(nameless) {
        return None;
    }
    let members = seen.members();
    let hosts: BTreeSet<&str> = seen
        .units
        .iter()
        .filter(|(_, unit)| unit.data.state != UnitState::Left)
        .filter(|(name, unit)| !unit.dying || members.contains(name))
        .filter_map(|(name, _)| seen.host_of(name))
        .collect();
    let monitors: Vec<&Monitor> = members
        .iter()
        .filter_map(|unit| seen.monitor(unit))
        .collect();
    let unknown = |known: &&Known| !hosts.contains(known.host.as_str());
    let sentinels = || monitors.iter().flat_map(|it| &it.others).filter(unknown);
    let replicas = || monitors.iter().flat_map(|it| &it.replicas).filter(unknown);
    // Do not prune an unknown peer that answers: it would announce itself again. It may be a member at a new address or
    // a new unit, so wait until its databag is readable before pruning any other entry.
    let answers = sentinels().any(|known| !known.down)
        || replicas().any(|known| !known.down && !seen.is_raw_replica(known));
    let stale: BTreeSet<&str> = sentinels()
        .chain(replicas())
        .map(|known| known.host.as_str())
        .collect();
    (!answers && !stale.is_empty()).then_some(stale)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::seen;

    #[test]
    fn a_priority_that_a_switchover_left_behind_is_restored() {
        let seen = seen("me=1 0:P 1:R 2:R");
        let mut server = seen.server(&seen.me).unwrap().clone();
        for (priority, expected) in [(100, false), (101, true), (0, true)] {
            server.priority = priority;
            let plan = plan(&seen, &server);
            let restores = plan.steps().contains(&Step::SetPromotable(true));
            assert_eq!(restores, expected, "{priority}");
        }
    }
}
