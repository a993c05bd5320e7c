//! Steps of a rolling restart: replicas first, the primary last and after a switchover, under the rolling-ops lock.

use super::sentinel;
use crate::{
    Plan,
    facts::Consensus,
    locking,
    names::UnitName,
    observation::{Lease, Observation, Role, Server},
    pause,
    peer_data::LockPurpose,
    reason::Reason,
    refresh::{Standing, Work, obstacle_by_others, older, pending, sentinel_is_outdated, standing},
    starting::hidden_data,
    step::{Load, Step},
};

/// Plans a restart of this member's processes, if one is pending.
pub(super) fn plan(seen: &Observation, server: &Server) -> Option<Plan> {
    let is_safe = |work: &Work| *work == Work::Sentinel || hidden_data(seen).is_none();
    let Some(work) = pending(seen, server).filter(is_safe) else {
        // Others may wait for the lock.
        let requested = seen.mine().data.lock.wants == Some(LockPurpose::Restart);
        let why = "no restart is needed anymore";
        return requested.then(|| Plan::act(locking::release(seen), why));
    };
    if let Some(unit) = pause::paused(seen) {
        // A pause may last for days, so the rest of the drift correction goes on.
        let has_locks = !locking::release(seen).is_empty();
        return has_locks.then(|| locking::wait_without_locks(seen, Reason::Paused(unit)));
    }
    let missing = obstacle_by_others(seen).filter(|_| !pause::is_forced(seen));
    let obstacle = missing.or_else(|| {
        // Without its source, the copy would start again.
        let is_source = server.role == Role::Primary && work != Work::Sentinel;
        let receives = |unit: &UnitName| {
            let mut replicas = server.replicas.iter();
            replicas.any(|it| !it.online && Some(it.host.as_str()) == seen.host_of(unit))
        };
        let unit = seen
            .copying()
            .into_iter()
            .find(receives)
            .filter(|_| is_source && server.large)?;
        Some(format!("{unit} is copying the data"))
    });
    if !seen.holds_lock() {
        // The holder of the lock needs the lease.
        if seen.lease == Lease::Mine {
            let why = "only a unit with the rolling-ops lock needs the lease for a restart";
            return Some(Plan::act(locking::release_lease(seen), why));
        }
        return Some(request_lock(seen, server, work, obstacle));
    }
    if let Some(why) = obstacle {
        // A joining unit restores the redundancy, and needs the lock for that.
        let reason = Reason::Degraded(format!("restart pending: {why}"));
        return Some(locking::wait_without_locks(seen, reason));
    }
    if let Some(plan) = await_lease(seen) {
        return Some(plan);
    }
    if work == Work::Sentinel {
        return Some(restart_sentinel(seen));
    }
    if server.role != Role::Primary || seen.members().len() == 1 {
        return Some(restart_server(seen, server));
    }
    Some(match seen.takeover_target(&seen.me) {
        Ok(to) => {
            let step = Step::Switchover {
                from: seen.me.clone(),
                to,
                leaving: false,
            };
            Plan::act(vec![step], "the primary restarts as a replica")
        }
        Err(why) => locking::wait_without_locks(seen, Reason::NoTarget(why)),
    })
}

/// Plans how to get the membership lease for a restart: while a departing unit is pruned, no replica may be missing.
fn await_lease(seen: &Observation) -> Option<Plan> {
    // A single member needs no lease, unless a departing unit holds it or the databags are out of date.
    if seen.effective_members().len() == 1 && !matches!(seen.lease, Lease::Other(_)) {
        return None;
    }
    match locking::acquire_lease(seen)? {
        // The primary may need a joining unit before it can grant the lease, and that unit needs the lock.
        Plan::Poll(reason @ Reason::LeaseUnavailable) => {
            Some(locking::wait_without_locks(seen, reason))
        }
        plan => Some(plan),
    }
}

/// Plans how a unit without the rolling-ops lock gets it, or why it does not request it yet.
fn request_lock(seen: &Observation, server: &Server, work: Work, obstacle: Option<String>) -> Plan {
    let why = match work {
        Work::Settings => "the settings, build or limits of the server have changed",
        Work::Version => "another version of the server is installed",
        Work::Sentinel => "the version, build or limits of Sentinel have changed",
    };
    if seen.mine().data.lock.wants != Some(LockPurpose::Restart) {
        let first = others_first(seen, server, work);
        let names: Vec<&str> = first.iter().map(UnitName::as_str).collect();
        let obstacle = if names.is_empty() {
            obstacle
        } else {
            Some(format!("{} must restart first", names.join(", ")))
        };
        if let Some(obstacle) = obstacle {
            return Plan::Wait(Reason::Degraded(format!("restart pending: {obstacle}")));
        }
    }
    locking::request(seen, LockPurpose::Restart, why)
}

/// Returns the members whose server restarts before this unit's: replicas come before the primary.
fn others_first(seen: &Observation, server: &Server, work: Work) -> Vec<UnitName> {
    if server.role != Role::Primary {
        return Vec::new();
    }
    let mine = seen.mine().data.settings.as_ref();
    let found = seen.local.server_version.as_deref();
    let before = |unit: &UnitName| {
        let staying = seen.units.get(unit).filter(|known| !known.dying);
        staying.is_some_and(|known| match work {
            Work::Settings => known.data.settings.as_ref() == mine,
            Work::Version => standing(seen.version_of(unit), found) == Standing::Outdated,
            Work::Sentinel => false,
        })
    };
    let mut others = seen.other_members();
    others.retain(|unit| seen.server(unit).is_some() && before(unit));
    others
}

fn restart_server(seen: &Observation, server: &Server) -> Plan {
    let primary = seen.primary().filter(|primary| *primary != seen.me);
    let host = primary.and_then(|primary| seen.host_of(&primary));
    let is_alone = || {
        let other_serves = seen.serving().iter().any(|unit| *unit != seen.me);
        let elsewhere = matches!(seen.consensus(), Consensus::Agreed { host, .. } if host != seen.local.address);
        server.role == Role::Primary && !elsewhere && !other_serves
    };
    if host.is_none() && !is_alone() {
        return Plan::Poll(Reason::NoPrimary);
    }
    let mut steps = vec![
        Step::StopServer,
        Step::StartServer {
            follow: host
                .or(seen.is_elected().then_some(&seen.local.address))
                .map(str::to_owned),
            min_replicas: seen.settings.fence(seen.members().len()),
            load: if host.is_some() || seen.is_elected() {
                Load::Snapshot
            } else {
                Load::Latest
            },
        },
    ];
    // If Sentinel has to restart too, keep the lock until the server is in sync again.
    if !sentinel_is_outdated(seen) {
        steps.extend(locking::release_lock(seen));
    }
    Plan::act(steps, "restart to apply changes")
}

/// Plans the restart of Sentinel, which keeps its id, its votes and the other Sentinels in its own file.
fn restart_sentinel(seen: &Observation) -> Plan {
    let primary = seen.primary();
    let Some(host) = primary.and_then(|primary| seen.host_of(&primary)) else {
        return Plan::Poll(Reason::NoPrimary);
    };
    let mut steps = vec![Step::StopSentinel, sentinel::monitoring(seen, host, false)];
    steps.extend(locking::release_lock(seen));
    Plan::act(steps, "restart Sentinel to apply changes")
}

/// Plans the restart of a replica that cannot sync because its primary is newer.
///
/// It does not wait until all other units are healthy, since it is itself the one that is missing.
pub(super) fn rescue(seen: &Observation, server: &Server) -> Option<Plan> {
    let cut_off = matches!(
        server.role,
        Role::Replica {
            link_up: false,
            syncing: None,
            ..
        }
    );
    let primary = seen.primary()?;
    let too_old = older(server.version.as_deref(), seen.version_of(&primary));
    if !cut_off || !too_old || pending(seen, server) != Some(Work::Version) {
        return None;
    }
    Some(if seen.holds_lock() {
        restart_server(seen, server)
    } else {
        request_lock(seen, server, Work::Version, None)
    })
}
