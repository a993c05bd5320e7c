//! Steps of a unit that joins, once its server answers.

use super::{member, sentinel, start};
use crate::{
    Plan,
    facts::Consensus,
    locking,
    names::UnitName,
    numbers::sentinel_quorum,
    observation::{Observation, Process, Role, Server},
    peer_data::{Position, UnitState},
    reason::Reason,
    step::Step,
    succession::pending_decision,
};

/// Plans the next steps of a joining unit: it copies the data, then its Sentinel starts, and once all Sentinels know it,
/// it becomes a member.
pub(super) fn plan(seen: &Observation, server: &Server) -> Plan {
    if !seen.may_join() {
        return start::queue(seen);
    }
    let Role::Replica {
        of,
        link_up,
        syncing,
    } = &server.role
    else {
        return as_primary(seen);
    };
    // The unit that it was joining is gone for good: the pre-start check lets this one start as primary.
    if pending_decision(seen).is_some() {
        let steps = vec![Step::StopServer];
        return Plan::act(steps, "the leader chose this unit as primary");
    }
    // Keep the lock unless the other unit certainly has all the data of this one.
    let empty = server.is_empty() && !server.skipped_files;
    let covers = |theirs: &Position| {
        empty || theirs.history == server.history && theirs.offset >= server.offset
    };
    if let Some(yielded) = start::yield_lock(seen, covers) {
        return yielded;
    }
    let primary = seen.primary();
    let Some((primary, host)) = primary.and_then(|primary| {
        let host = seen.host_of(&primary)?.to_owned();
        Some((primary, host))
    }) else {
        if start::delays_bootstrap(seen) {
            return locking::wait_without_locks(seen, Reason::NoPrimary);
        }
        return locking::acquire_lease(seen).unwrap_or(Plan::Poll(Reason::NoPrimary));
    };
    if *of != host && seen.is_elected() {
        return member::await_elector(seen, &primary);
    }
    if *of != host {
        return Plan::act(vec![Step::Follow { primary: host }], "the primary changed");
    }
    if !link_up || syncing.is_some() {
        let reason = Reason::Syncing {
            from: primary.to_string(),
            progress: *syncing,
        };
        return member::await_sync(seen, reason);
    }
    // From here on, this unit changes the set of members; everything slow is done.
    if let Some(wait) = locking::acquire_lease(seen) {
        return wait;
    }
    let mut steps = Vec::new();
    if server.priority == 0 {
        steps.push(Step::SetPromotable(true));
    }
    if seen.local.sentinel == Process::Stopped {
        steps.push(Step::StartSentinel {
            monitor: host,
            quorum: sentinel::quorum(seen),
            fresh: true,
            epoch: 0,
        });
        steps.push(Step::Announce);
    }
    if !steps.is_empty() {
        return Plan::act(steps, "the first sync is complete");
    }
    await_discovery(seen)
        .unwrap_or_else(|| become_member(seen, "every active Sentinel knows this unit"))
}

/// Plans for a joining unit whose server is a primary.
fn as_primary(seen: &Observation) -> Plan {
    let bootstrap = seen.app.bootstrap.as_ref();
    // It was promoted after it had completed every step of joining except the last one. As with a replica, all
    // Sentinels have to discover it first.
    if matches!(seen.consensus(), Consensus::Agreed { unit, .. } if unit.as_ref() == Some(&seen.me))
    {
        let why = "the Sentinels elected this unit";
        if seen.local.sentinel == Process::Stopped {
            let start = sentinel::of_this_unit(seen, !seen.local.has_sentinel_file);
            return Plan::act(vec![start, Step::Announce], why);
        }
        return await_discovery(seen).unwrap_or_else(|| become_member(seen, why));
    }
    if bootstrap.is_some_and(|bootstrap| bootstrap.unit == seen.me) {
        return first_member(seen, "the first primary is running");
    }
    // The members switched over to this unit, the Sentinels promoted it, or it started with the best copy, and all other
    // members are gone by now.
    if seen.members().is_empty() && seen.serving() == [seen.me.clone()] {
        let why = "this unit has all the data, and no other member is left";
        if seen.local.sentinel == Process::Stopped {
            return first_member(seen, why);
        }
        let monitor = seen.monitor(&seen.me);
        if monitor.is_some_and(|monitor| monitor.primary == seen.local.address) {
            return become_member(seen, why);
        }
    }
    Plan::Wait(Reason::NoPrimary)
}

/// Plans the last steps of a primary without other members: its Sentinel starts.
fn first_member(seen: &Observation, why: &str) -> Plan {
    let mut steps = Vec::new();
    if seen.local.sentinel == Process::Stopped {
        steps.push(Step::StartSentinel {
            monitor: seen.local.address.clone(),
            quorum: sentinel_quorum(1),
            fresh: true,
            // Data from before must count as older if it comes back.
            epoch: seen.next_epoch(),
        });
    }
    steps.extend([
        Step::SetPromotable(true),
        Step::SetState(UnitState::Member),
        Step::RecordPosition,
    ]);
    steps.extend(locking::release(seen));
    Plan::act(steps, why)
}

/// Plans the steps that make this unit a member: the others' quorum and write fence count it from now on.
fn become_member(seen: &Observation, why: &str) -> Plan {
    let mut members = seen.members();
    members.push(seen.me.clone());
    let answering = |asked: fn(&Observation, &UnitName) -> bool| {
        let units = members.iter().filter(|unit| asked(seen, unit));
        units.cloned().collect()
    };
    let mut steps = vec![
        Step::SetQuorum {
            on: answering(|seen, unit| seen.sentinel(unit).is_some()),
            quorum: sentinel_quorum(members.len()),
        },
        Step::SetMinReplicas {
            on: answering(|seen, unit| seen.server(unit).is_some()),
            value: seen.settings.fence(members.len()),
        },
        Step::SetState(UnitState::Member),
        Step::RecordPosition,
    ];
    steps.extend(locking::release(seen));
    Plan::act(steps, why)
}

/// Plans the wait until all active Sentinels and the local one know each other; `None` if they do.
///
/// Asks those of the effective members, because a databag may be out of date.
fn await_discovery(seen: &Observation) -> Option<Plan> {
    let me = seen.local.address.as_str();
    let mine = seen.monitor(&seen.me);
    let primary = seen.primary();
    let (mut done, mut of, mut is_unknown) = (0, 0, false);
    for unit in seen.effective_members() {
        let Some(monitor) = seen.monitor(&unit) else {
            continue;
        };
        let knows_me = monitor.knows_sentinel(me);
        let knows_replica = monitor.primary == me || monitor.knows_replica(me);
        let known_here = mine.is_some_and(|mine| {
            seen.host_of(&unit).is_some_and(|host| {
                mine.knows_sentinel(host)
                    && (primary.as_ref() == Some(&unit)
                        || mine.primary == me
                        || mine.knows_replica(host))
            })
        });
        of += 1;
        is_unknown |= !knows_me;
        done += usize::from(knows_me && knows_replica && known_here);
    }
    if done == of && mine.is_some() {
        return None;
    }
    let reason = Reason::Discovery { done, of };
    Some(if is_unknown && mine.is_some() {
        let steps = vec![Step::Announce];
        Plan::ActAndPoll { steps, reason }
    } else {
        Plan::Poll(reason)
    })
}
