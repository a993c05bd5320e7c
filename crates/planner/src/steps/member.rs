//! Steps of a member whose server answers, most urgent first.

use super::{drift, restart, sentinel};
use crate::{
    Plan,
    facts::Consensus,
    limits::{FENCE_ENGAGED, REPLICAS_MAX},
    locking,
    names::UnitName,
    observation::{Observation, Process, Role, Server},
    reason::Reason,
    step::Step,
    succession::Succession,
};

/// Plans the next steps of a member.
pub(super) fn plan(seen: &Observation, server: &Server) -> Plan {
    take_role(seen, server)
        .or_else(|| await_copy(seen, server))
        .unwrap_or_else(|| drift::plan(seen, server))
}

/// Plans how this unit gets its role, and helps the others to a primary; `None` if there is one and this unit is or
/// follows it.
pub(super) fn take_role(seen: &Observation, server: &Server) -> Option<Plan> {
    if let Some(plan) = sentinel::maintain(seen).or_else(|| keep_from_promotion(seen, server)) {
        return Some(plan);
    }
    match Succession::of(seen) {
        Succession::Keep(primary) => follow(seen, server, &primary),
        // The primary may need this replica before it accepts writes.
        Succession::Await(reason @ Reason::TooFewSentinels { .. }) => await_copy(seen, server)
            .or_else(|| give_up_fence(seen, server))
            .or(Some(Plan::Poll(reason))),
        Succession::Await(reason) => Some(meanwhile(seen, server, reason)),
        decided => Some(plan_succession(seen, decided)),
    }
}

/// Plans to remove the write fence of a primary that is left alone. That is when an administrator switches it off.
fn give_up_fence(seen: &Observation, server: &Server) -> Option<Plan> {
    // Any other high value closes the server for another reason.
    let is_fence = |value| value == FENCE_ENGAGED || (1..REPLICAS_MAX as u64).contains(&value);
    let is_fenced = server.role == Role::Primary && server.min_replicas.is_some_and(is_fence);
    (seen.settings.unfenced && is_fenced && !seen.membership_busy()).then(|| {
        let on = vec![seen.me.clone()];
        Plan::act(
            vec![Step::SetMinReplicas { on, value: 0 }],
            "the write fence is switched off",
        )
    })
}

/// Plans what [`Succession`] asks of this unit: to promote, confirm or start a primary.
pub(super) fn plan_succession(seen: &Observation, succession: Succession) -> Plan {
    match succession {
        Succession::Promote { to, why } => Plan::act(vec![Step::Promote { to }], why),
        Succession::Confirm { primary, why } => {
            let mut steps = Vec::new();
            // After the loss of a disk, the local Sentinel is new and can neither notify nor be notified.
            let stopped = seen.local.server == Process::Stopped;
            if stopped && seen.undiscovered_member().is_some() {
                steps.push(Step::Announce);
            }
            steps.push(Step::CompleteSwitchover { to: primary });
            Plan::act(steps, why)
        }
        // It runs as a replica. The pre-start check lets it start as primary.
        Succession::Start { why, .. } => Plan::act(vec![Step::StopServer], why),
        Succession::Vote => {
            let step = sentinel::of_this_unit(seen, true);
            Plan::act(vec![step], "Sentinel's vote is needed")
        }
        Succession::Await(reason) => Plan::Poll(reason),
        Succession::Undecided(reason) => locking::wait_without_locks(seen, reason),
        Succession::Keep(_) | Succession::KeepUnknown(_) => Plan::Poll(Reason::NoPrimary),
    }
}

/// Plans how this server follows the primary; `None` if it does, or if it is the primary.
fn follow(seen: &Observation, server: &Server, primary: &UnitName) -> Option<Plan> {
    let host = seen.host_of(primary).filter(|_| *primary != seen.me)?;
    match &server.role {
        Role::Primary if seen.is_elected() => Some(Plan::Poll(Reason::FailingOver)),
        Role::Replica { of, .. } if of != host && seen.is_elected() => {
            Some(await_elector(seen, primary))
        }
        Role::Primary => Some(step_down(host)),
        Role::Replica { of, .. } if of != host => {
            let step = Step::Follow {
                primary: host.to_owned(),
            };
            Some(Plan::act(
                vec![step],
                "this replica followed another server",
            ))
        }
        Role::Replica { link_up: false, .. } if seen.changes_ports() => {
            let why = "this replica looks for the primary on a port that it cannot use";
            Some(Plan::act(vec![Step::ApplySettings], why))
        }
        Role::Replica { .. } => None,
    }
}

/// Plans the wait until the elector makes this server follow `primary`. It may need to hear from other units first.
pub(super) fn await_elector(seen: &Observation, primary: &UnitName) -> Plan {
    Plan::Poll(match seen.local.term_record {
        Some(_) => Reason::Syncing {
            from: primary.to_string(),
            progress: None,
        },
        None => Reason::Degraded(
            "durable writes: this unit needs an answer from every member".to_owned(),
        ),
    })
}

/// Plans how a stale primary becomes a replica. It may have accepted writes that exist nowhere else, so its data is
/// preserved first.
pub(super) fn step_down(host: &str) -> Plan {
    let follow = Step::Follow {
        primary: host.to_owned(),
    };
    let steps = vec![Step::PreserveData, follow];
    Plan::act(steps, "another unit is primary")
}

/// Plans the wait until this replica has all data; `None` if it has.
fn await_copy(seen: &Observation, server: &Server) -> Option<Plan> {
    let Role::Replica {
        of,
        link_up,
        syncing,
    } = &server.role
    else {
        return None;
    };
    if *link_up && syncing.is_none() {
        return None;
    }
    let reason = Reason::Syncing {
        from: seen.show_host(of),
        progress: *syncing,
    };
    Some(restart::rescue(seen, server).unwrap_or_else(|| await_sync(seen, reason)))
}

/// Plans the wait for a copy of the data.
///
/// A full copy can take hours, but the lease expires. So a copying unit does not keep the lease, and others can leave
/// meanwhile.
pub(super) fn await_sync(seen: &Observation, reason: Reason) -> Plan {
    if matches!(&reason, Reason::Syncing { progress, .. } if progress.is_some()) {
        locking::wait_without_lease(seen, reason)
    } else {
        Plan::Poll(reason)
    }
}

/// Plans to make a replica not promotable while it may lack data.
fn keep_from_promotion(seen: &Observation, server: &Server) -> Option<Plan> {
    let Role::Replica { syncing, .. } = &server.role else {
        return None;
    };
    if server.priority == 0 {
        return None;
    }
    if syncing.is_some() {
        let steps = vec![Step::SetPromotable(false)];
        return Some(Plan::act(steps, "a full sync is in progress"));
    }
    is_cut_off(seen).then(|| {
        let steps = vec![Step::SetPromotable(false), Step::RecordPosition];
        let why = "this unit is cut off, so other units may have newer data";
        Plan::act(steps, why)
    })
}

/// Plans what this unit does while others decide who is the primary.
fn meanwhile(seen: &Observation, server: &Server, reason: Reason) -> Plan {
    if let Some(plan) = allow_promotion(seen, server) {
        return plan;
    }
    if sentinel::has_newest_configuration_alone(seen) {
        let steps = vec![Step::Announce];
        return Plan::ActAndPoll { steps, reason };
    }
    Plan::Poll(reason)
}

/// Plans to make a replica promotable again that was cut off, and turns out to have the newest data.
pub(super) fn allow_promotion(seen: &Observation, server: &Server) -> Option<Plan> {
    (server.priority == 0 && has_newest_data(seen, server))
        .then(|| Plan::act(vec![Step::SetPromotable(true)], "no unit has newer data"))
}

/// Returns whether this unit is a replica that is cut off from its primary and from most of the other units.
///
/// The others continue without it. When the connection is back, its own Sentinel could vote before it sees any other
/// replica, and promote this one. One and two units cannot elect a primary without each other. The link may still look
/// healthy: nothing closes it for a minute.
fn is_cut_off(seen: &Observation) -> bool {
    let silent = seen.monitor(&seen.me).is_some_and(|monitor| monitor.down);
    silent
        && !seen.failing_over()
        && seen.members().len() > 2
        && matches!(seen.consensus(), Consensus::NoMajority { .. })
}

/// Returns whether this unit was considered cut off but has the newest data: all members except the missing primary
/// answer.
fn has_newest_data(seen: &Observation, server: &Server) -> bool {
    let Consensus::Agreed {
        unit: Some(missing),
        ..
    } = seen.consensus()
    else {
        return false;
    };
    // After a restart, a replica has only what it loaded from disk. It waits for units that may have newer data.
    let kept_running = seen
        .recorded()
        .is_some_and(|position| position.history == server.history && !position.clean);
    let mut others = seen.members();
    others.retain(|unit| *unit != missing);
    // A unit that has missed a failover has also missed the records that the others have published since.
    let missed_failover = seen.recorded().is_some_and(|it| it.epoch < seen.epoch());
    let mut copies = seen.copies().into_iter();
    let is_overtaken = missed_failover
        && copies.any(|unit| {
            seen.server(&unit)
                .is_some_and(|it| it.history != server.history)
        });
    kept_running
        && !is_overtaken
        && matches!(server.role, Role::Replica { syncing: None, .. })
        && seen.server(&missing).is_none()
        && others.iter().all(|unit| seen.server(unit).is_some())
        && !seen.failing_over()
        && seen.serving().is_empty()
        && seen.fullest_replica().as_ref() == Some(&seen.me)
}
