//! Steps that start the server of this unit, in a role that loses no data.
//!
//! Hooks use this, and so does the service itself after a crash or reboot.

use super::{member, sentinel};
use crate::{
    Plan,
    facts::{Consensus, compare},
    fence, locking,
    names::UnitName,
    observation::{Local, Observation, Process, Server},
    peer_data::{LockPurpose, Position, UnitState},
    reason::Reason,
    refresh,
    step::{Load, Step},
    succession::{Succession, is_ordered, pending_decision},
};

/// Plans the start of the stopped server.
pub(crate) fn plan(seen: &Observation) -> Plan {
    let Some(deployment) = &seen.app.deployment_id else {
        return Plan::Wait(Reason::NotBootstrapped);
    };
    let is_chosen = || is_ordered(seen) && pending_decision(seen).is_some();
    if let Some(found) = foreign_data(&seen.local, deployment)
        && !is_chosen()
    {
        return Plan::Wait(Reason::ForeignData {
            found,
            unit: seen.me.clone(),
            needed: has_own_data(seen),
        });
    }
    // Reconcile checks this too, but not every start goes through a hook.
    if let Some(reason) = refresh::downgrade(seen) {
        return Plan::Wait(reason);
    }
    let member = seen.mine().data.state == UnitState::Member;
    // Sentinel's own file contains its vote and the primary it knows, so start Sentinel first.
    if member && seen.local.sentinel == Process::Stopped && seen.local.has_sentinel_file {
        let step = sentinel::of_this_unit(seen, false);
        return Plan::act(vec![step], "Sentinel has to report the primary first");
    }
    if !member && !seen.may_join() {
        return queue(seen);
    }
    match Succession::of(seen) {
        Succession::Keep(primary) => follow(seen, &primary, member),
        Succession::KeepUnknown(host) => Plan::act(as_replica(seen, &host), "start as a replica"),
        Succession::Start { decision, why } => {
            let claim = decision.map(|generation| Step::ClaimData { generation });
            Plan::act(claim.into_iter().chain([as_primary(seen)]).collect(), why)
        }
        Succession::Undecided(reason) if !member => await_primary(seen, reason),
        decided => member::plan_succession(seen, decided),
    }
}

/// Returns a description of the data on the storage if it does not belong to this deployment.
#[must_use]
pub fn foreign_data(local: &Local, deployment: &str) -> Option<String> {
    match &local.identity {
        Some(identity) if identity.deployment_id != deployment => Some(format!(
            "data of another deployment, written by {}",
            identity.unit
        )),
        None if local.has_data => Some("data of unknown origin".to_owned()),
        Some(_) | None => None,
    }
}

/// Returns whether the application has data of its own, which the foreign data would replace.
fn has_own_data(seen: &Observation) -> bool {
    let mut others = seen.units.iter().filter(|(name, _)| **name != seen.me);
    !seen.serving().is_empty()
        || others.any(|(_, unit)| unit.data.position.is_some())
        || seen.copy_elsewhere(&seen.app, &seen.me).is_some()
}

/// Plans how a joining unit without the rolling-ops lock gets it.
pub(super) fn queue(seen: &Observation) -> Plan {
    match (
        locking::request(seen, LockPurpose::Start, "request the rolling-ops lock"),
        seen.data_away(),
    ) {
        (Plan::Wait(_), Some(away)) => Plan::Wait(away),
        (plan, _) => plan,
    }
}

/// Plans how a joining unit waits for a primary. It does not keep the lock if another unit can become the primary.
fn await_primary(seen: &Observation, reason: Reason) -> Plan {
    if delays_bootstrap(seen) {
        return locking::wait_without_locks(seen, reason);
    }
    // After a clean shutdown, the recorded position covers all the data.
    let here = seen.recorded();
    let known = !seen.local.has_data || here.is_some_and(|last| last.clean);
    let has_more = |theirs: &Position| known && compare(Some(theirs), here).is_gt();
    yield_lock(seen, has_more).unwrap_or(Plan::Wait(reason))
}

/// Returns whether this unit, which does not start as primary, holds the lock that the bootstrap unit needs.
pub(super) fn delays_bootstrap(seen: &Observation) -> bool {
    let bootstrap = seen.app.bootstrap.as_ref();
    seen.holds_lock() && bootstrap.is_some_and(|bootstrap| !bootstrap.done)
}

/// Plans to release the lock while there is no active primary and another unit requests it whose data `holds_more`.
///
/// All other units may be waiting for that one. Returns `None` if there is no such unit. Positions have a total order,
/// so two units never release the lock to each other.
pub(super) fn yield_lock(
    seen: &Observation,
    holds_more: impl Fn(&Position) -> bool,
) -> Option<Plan> {
    if !seen.holds_lock() || !seen.serving().is_empty() {
        return None;
    }
    let (fuller, _) = seen.units.iter().find(|(name, unit)| {
        let waits = !unit.dying && unit.data.lock.wants == Some(LockPurpose::Start);
        let position = unit.data.position.as_ref();
        **name != seen.me && waits && position.is_some_and(&holds_more)
    })?;
    let reason = Reason::CopyAwaited(fuller.clone());
    Some(locking::wait_without_locks(seen, reason))
}

/// Plans the start as a replica of `primary`, which does not have to be active yet.
fn follow(seen: &Observation, primary: &UnitName, member: bool) -> Plan {
    let Some(host) = seen.host_of(primary) else {
        return Plan::Wait(Reason::NoPrimary);
    };
    if !member && let Some(wait) = locking::acquire_lease(seen) {
        return wait;
    }
    Plan::act(as_replica(seen, host), "start as a replica")
}

fn as_primary(seen: &Observation) -> Step {
    let members = seen.members().len();
    Step::StartServer {
        follow: None,
        min_replicas: seen.settings.fence(members),
        load: Load::Latest,
    }
}

/// Returns the steps that start the local server as a replica of `host`.
fn as_replica(seen: &Observation, host: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    let identity = seen.local.identity.as_ref();
    let position = seen.recorded();
    let bootstrap = seen.app.bootstrap.as_ref();
    let generation = bootstrap.map_or(1, |bootstrap| bootstrap.generation);
    if identity.is_none_or(|identity| identity.generation < generation || identity.unit != seen.me)
    {
        steps.push(Step::ClaimData { generation });
    }
    if seen.local.has_data && position.is_some_and(|position| may_lose_data(seen, host, position)) {
        steps.push(Step::PreserveData);
    }
    steps.push(Step::StartServer {
        follow: Some(host.to_owned()),
        min_replicas: seen.settings.fence(seen.members().len()),
        load: files_to_load(seen),
    });
    steps
}

/// Decides which files a replica loads.
///
/// The append-only file has no replication offset, so a full sync follows anyway. Loading a large one first is worth
/// the time only while the others may need this copy.
fn files_to_load(seen: &Observation) -> Load {
    if seen.recorded().is_some_and(|position| position.clean) {
        return Load::Snapshot;
    }
    let has_large_log = seen.local.slow_to_load && seen.local.complete_data;
    let needed = seen.settings.fence(seen.members().len());
    let primary = seen.primary().and_then(|primary| seen.server(&primary));
    let others_suffice = primary.is_some_and(|primary| fence::good_replicas(primary) >= needed);
    // While an option is invalid, nothing would switch the append-only file on again.
    let can_skip = seen.settings.problems.is_empty();
    // An election may need these files before the copy is complete.
    if has_large_log && others_suffice && can_skip && !seen.is_elected() {
        Load::Nothing
    } else {
        Load::Latest
    }
}

/// Plans to stop a server that has skipped its files, because they are needed after all: the primary is down, and no
/// replica can be promoted. Its next start loads them.
pub(super) fn load_skipped_files(seen: &Observation, server: &Server) -> Option<Plan> {
    if !server.skipped_files || !server.is_empty() || !seen.serving().is_empty() {
        return None;
    }
    let members = seen.members();
    let mut monitors = members.iter().filter_map(|unit| seen.monitor(unit));
    let reachable = monitors.any(|monitor| !monitor.down);
    let best = seen.best_replica().and_then(|unit| seen.server(&unit));
    let needed = !reachable && best.is_none_or(|best| best.priority == 0);
    let why = "the primary failed before its data was copied";
    // Without a majority it could not start again, and nothing is promoted either.
    let can_start = matches!(seen.consensus(), Consensus::Agreed { .. });
    (needed && can_start).then(|| Plan::act(vec![Step::StopServer], why))
}

/// Returns whether following `host` could overwrite data that exists nowhere else.
fn may_lose_data(seen: &Observation, host: &str, position: &Position) -> bool {
    let primary = seen.unit_at(host);
    let covered = primary.is_some_and(|unit| seen.covers(unit, position));
    // An elector starts it detached. Only a crash among several units can have left writes that the next primary lacks.
    if seen.is_elected()
        && host == seen.local.address
        && (position.clean || seen.other_members().is_empty())
    {
        return false;
    }
    if position.primary {
        return !(position.clean && covered);
    }
    // Storage that comes back may have newer data than what was started without it.
    let theirs = primary
        .and_then(|unit| seen.units.get(unit))
        .and_then(|unit| unit.data.position.as_ref());
    seen.mine().data.state != UnitState::Member
        && !covered
        && compare(Some(position), theirs).is_gt()
}
