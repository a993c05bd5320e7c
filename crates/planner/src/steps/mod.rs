//! The fourth question: which steps lead there?

mod depart;
mod drift;
mod join;
mod member;
mod restart;
mod sentinel;
pub(crate) mod start;

use super::{
    Plan,
    observation::{Intent, Observation, Process, Role, Seen, Server},
    peer_data::UnitState,
    reason::{Reason, Severity},
    step::Step,
    target::Target,
};
use crate::locking;

/// Plans the next steps that bring this unit closer to what it should be.
pub(crate) fn plan(seen: &Observation) -> Plan {
    // Publish what the files hold before deciding anything based on it.
    if seen.intent == Intent::Reconcile && is_unpublished(seen) {
        let why = "publish the data position for the other units";
        return Plan::act(vec![Step::RecordPosition], why);
    }
    match Target::of(seen) {
        Target::Member => run(seen),
        Target::Blocked(reason) => blocked(seen, reason),
        Target::Departed => depart::plan(seen),
        Target::Source { joining } => depart::keep_until_copied(seen, &joining),
        Target::Stopped => depart::stop(seen),
    }
}

/// Returns whether other units rank this one by the position next to its data, and do not know it yet.
///
/// They do so for a stopped server, and for a replica that has not synced since its start, which may have been without a
/// hook.
fn is_unpublished(seen: &Observation) -> bool {
    let mine = seen.mine();
    let is_ranked_by_record = match seen.server(&seen.me) {
        Some(server) => {
            server.priority == 0 && matches!(server.role, Role::Replica { link_up: false, .. })
        }
        None => seen.local.server == Process::Stopped,
    };
    is_ranked_by_record
        && mine.data.state != UnitState::Left
        && seen.local.identity.as_ref().is_some_and(|identity| {
            seen.app.deployment_id.as_ref() == Some(&identity.deployment_id)
                && identity.position.is_some()
                && identity.position != mine.data.position
        })
}

/// Plans for a unit that cannot continue because of its own problem. It releases the locks, so that others can.
fn blocked(seen: &Observation, reason: Reason) -> Plan {
    let running = seen.local.server == Process::Running;
    if reason.severity() != Severity::Blocked || running {
        return Plan::Wait(reason);
    }
    // A bootstrap unit that never requested the lock raises its number, so that the leader chooses another one.
    let bootstraps = seen
        .app
        .bootstrap
        .as_ref()
        .is_some_and(|bootstrap| !bootstrap.done && bootstrap.unit == seen.me);
    if bootstraps && seen.mine().data.lock.number == 0 {
        return locking::decline(reason);
    }
    locking::wait_without_locks(seen, reason)
}

/// Plans for a unit that is or becomes a member.
fn run(seen: &Observation) -> Plan {
    let running = seen.local.server == Process::Running;
    let member = seen.mine().data.state == UnitState::Member;
    // The watcher wakes the charm when an awaited change happens, so it starts as soon as there is something to watch.
    let has_work = running || member || seen.holds_lock();
    if seen.local.watch == Process::Stopped && has_work {
        return Plan::act(vec![Step::StartWatch], "the watcher is not running");
    }
    if let Some(plan) = sentinel::repair(seen) {
        return plan;
    }
    if !running {
        return start::plan(seen);
    }
    let server = match seen.servers.get(&seen.me) {
        Some(Seen::Known(server)) => server,
        Some(Seen::Unknown(why)) => return Plan::Poll(Reason::ServerSilent(why.clone())),
        None => return Plan::Poll(Reason::ServerSilent("it was not asked".to_owned())),
    };
    if let Some(plan) = await_long_copy(seen, server) {
        plan
    } else if let Some(progress) = server.loading {
        Plan::Poll(Reason::Loading(progress))
    } else if let Some(plan) = start::load_skipped_files(seen, server) {
        plan
    } else if member {
        member::plan(seen, server)
    } else {
        join::plan(seen, server)
    }
}

/// Plans how a joining unit waits for its first copy of a large data set, which can take hours. Other units may join,
/// leave and restart meanwhile, and this one requests the locks again afterwards.
fn await_long_copy(seen: &Observation, server: &Server) -> Option<Plan> {
    let Role::Replica {
        of,
        link_up: false,
        syncing,
    } = &server.role
    else {
        return None;
    };
    let primary = seen.primary()?;
    let is_long = seen.server(&primary)?.large && seen.host_of(&primary)? == of;
    (is_long && seen.is_copying(&seen.me)).then(|| {
        let reason = Reason::Syncing {
            from: primary.to_string(),
            progress: server.loading.or(*syncing),
        };
        locking::wait_without_locks(seen, reason)
    })
}
