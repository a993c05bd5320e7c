//! Invariants: of a healthy set of members, and of every plan before it is applied.

use std::collections::BTreeSet;

use super::{
    Plan,
    facts::Consensus,
    names::UnitName,
    numbers::sentinel_quorum,
    observation::{Known, Observation, Role, Seen},
    step::Step,
};
use crate::limits::FENCE_ENGAGED;

/// Returns the serious violations: writes or the failover do not work, or data is in danger.
///
/// They come first in [`violations`].
#[must_use]
pub fn grave(seen: &Observation) -> Vec<String> {
    let mut found = Vec::new();
    let serving = seen.serving();
    if serving.len() > 1 {
        let names: Vec<_> = serving.iter().map(ToString::to_string).collect();
        found.push(format!(
            "more than one unit accepts writes: {}",
            names.join(", ")
        ));
    }
    for unit in serving.iter().filter(|unit| seen.is_paused(unit)) {
        found.push(format!(
            "writes on primary {unit} are paused; run CLIENT UNPAUSE there"
        ));
    }
    match seen.consensus() {
        Consensus::Agreed { host, .. } => {
            if !seen
                .unit_at(&host)
                .is_some_and(|unit| serving.contains(unit))
            {
                found.push(format!(
                    "primary {} does not accept writes",
                    seen.show_host(&host)
                ));
            }
        }
        Consensus::Conflicting => {
            found.push("the Sentinels disagree about the primary".to_owned());
        }
        Consensus::Unconfigured => found.push("no Sentinel monitors a primary".to_owned()),
        Consensus::NoMajority { answering, needed } => {
            found.push(format!(
                "{answering} of {} Sentinels available, a failover needs {needed}",
                seen.members().len()
            ));
        }
    }
    found
}

/// Returns everything that is wrong with the set of members, as texts for people.
///
/// An empty result means: there is one primary, all Sentinels report it, and all other servers follow it. Every
/// Sentinel lists exactly the other Sentinels and the replicas. Quorum and write fence fit the number of members.
#[must_use]
pub fn violations(seen: &Observation) -> Vec<String> {
    violations_except(seen, &[], false)
}

/// Returns the [`violations`] that have another cause than the `excused` units.
///
/// While the members are `changing`, their number is not settled, and neither is anything that follows from it.
#[must_use]
pub fn violations_except(seen: &Observation, excused: &[&UnitName], changing: bool) -> Vec<String> {
    let members = seen.members();
    let checked = || members.iter().filter(|unit| !excused.contains(unit));
    let mut found = grave(seen);
    if let Consensus::Agreed { votes, .. } = seen.consensus()
        && votes < checked().count()
    {
        found.push(format!(
            "{votes} of {} Sentinels agree on the primary",
            members.len()
        ));
    }
    let settled = (!changing).then_some(members.as_slice());
    for unit in checked() {
        server_violations(seen, unit, settled, &mut found);
        sentinel_violations(seen, unit, settled, &mut found);
    }
    found.extend(seen.raw_addresses());
    found
}

fn server_violations(
    seen: &Observation,
    unit: &UnitName,
    members: Option<&[UnitName]>,
    found: &mut Vec<String>,
) {
    let server = match seen.servers.get(unit) {
        Some(Seen::Known(server)) => server,
        Some(Seen::Unknown(why)) => {
            found.push(format!("server of {unit} does not answer: {why}"));
            return;
        }
        None => {
            found.push(format!("the address of {unit} is unknown"));
            return;
        }
    };
    if let Some(progress) = server.loading {
        found.push(format!("{unit} is loading: {progress}"));
        return;
    }
    if let Some(obstacle) = seen.obstacle(unit) {
        found.push(format!("{unit} cannot vote: {obstacle}"));
    }
    if seen.is_paused(unit) && server.role != Role::Primary {
        found.push(format!(
            "writes on {unit} are paused; run CLIENT UNPAUSE there"
        ));
    }
    if let Role::Replica {
        of,
        link_up,
        syncing,
    } = &server.role
    {
        let is_detached = seen.host_of(unit) == Some(of.as_str());
        if let Some(progress) = syncing {
            found.push(format!("{unit} is syncing: {progress}"));
        } else if is_detached {
            found.push(format!("{unit} follows no primary"));
        } else if !link_up {
            found.push(format!("{unit} has no link to {}", seen.show_host(of)));
        }
        if let Some(primary) = seen.primary().filter(|_| !is_detached)
            && seen.host_of(&primary) != Some(of.as_str())
        {
            found.push(format!(
                "{unit} follows {}, expected {primary}",
                seen.show_host(of)
            ));
        }
    }
    if server.full {
        found.push(format!(
            "{unit} has reached the client limit of option `maxclients`"
        ));
    }
    if server.priority == 0 {
        found.push(format!("{unit} is not promotable yet"));
    }
    let fence = members.and_then(|all| u64::try_from(seen.settings.fence(all.len())).ok());
    if server.min_replicas == Some(FENCE_ENGAGED) {
        found.push(format!(
            "{unit} refuses writes until the Sentinels confirm that it is the primary"
        ));
    } else if let Some((value, fence)) = server.min_replicas.zip(fence)
        && value != fence
    {
        found.push(format!(
            "min-replicas-to-write on {unit} is {value}, expected {fence}"
        ));
    }
}

fn sentinel_violations(
    seen: &Observation,
    unit: &UnitName,
    members: Option<&[UnitName]>,
    found: &mut Vec<String>,
) {
    let monitor = match seen.sentinels.get(unit) {
        Some(Seen::Known(sentinel)) => {
            if sentinel.full {
                found.push(format!("Sentinel of {unit} has reached its client limit"));
            }
            let Some(monitor) = &sentinel.monitor else {
                found.push(format!("Sentinel of {unit} monitors no primary"));
                return;
            };
            monitor
        }
        Some(Seen::Unknown(why)) => {
            found.push(format!("Sentinel of {unit} does not answer: {why}"));
            return;
        }
        None => return,
    };
    if let Some(why) = seen.impairment(unit) {
        found.push(format!(
            "Sentinel of {unit} cannot replace the primary: {why}"
        ));
    }
    if monitor.failing_over {
        found.push(format!("Sentinel of {unit} is running a failover"));
    }
    if monitor.down {
        found.push(format!("Sentinel of {unit} cannot reach the primary"));
    }
    let Some(members) = members else {
        return;
    };
    // A Sentinel that answers the charm may still lack the way, or the password, to a voter or to a replica.
    let unreached = |listed: &[Known], answers: &dyn Fn(&UnitName) -> bool| {
        let down = listed.iter().filter(|it| it.down);
        down.filter_map(|it| seen.unit_at(&it.host))
            .find(|it| members.contains(it) && answers(it))
            .cloned()
    };
    let is_ready = |other: &UnitName| {
        seen.server(other)
            .is_some_and(|it| matches!(it.role, Role::Replica { link_up: true, .. }))
    };
    if let Some(other) = unreached(&monitor.others, &|it| seen.sentinel(it).is_some()) {
        found.push(format!(
            "Sentinel of {unit} cannot reach the Sentinel of {other}"
        ));
    } else if let Some(other) = unreached(&monitor.replicas, &is_ready) {
        found.push(format!(
            "Sentinel of {unit} cannot reach the server of {other}"
        ));
    }
    let quorum = sentinel_quorum(members.len());
    if monitor.quorum != quorum {
        found.push(format!(
            "quorum on {unit} is {}, expected {quorum}",
            monitor.quorum
        ));
    }
    let host = |name: &UnitName| seen.host_of(name).unwrap_or_default().to_owned();
    let others: BTreeSet<String> = members
        .iter()
        .filter(|other| *other != unit)
        .map(host)
        .collect();
    let known: BTreeSet<String> = monitor
        .others
        .iter()
        .map(|other| other.host.clone())
        .collect();
    if others != known || monitor.others.len() != known.len() {
        found.push(wrong_list(
            unit,
            "other Sentinels",
            monitor.others.len(),
            others.len(),
        ));
    }
    let replicas: BTreeSet<String> = members
        .iter()
        .map(host)
        .filter(|replica| *replica != monitor.primary)
        .collect();
    // The Sentinels already list a unit that is copying its first data set.
    let copying: Vec<String> = seen.copying().iter().map(host).collect();
    let known: BTreeSet<String> = monitor
        .replicas
        .iter()
        .map(|other| other.host.clone())
        .filter(|replica| !copying.contains(replica))
        .collect();
    if replicas != known {
        found.push(wrong_list(unit, "replicas", known.len(), replicas.len()));
    }
}

/// Describes a list of a Sentinel that differs from the members.
fn wrong_list(unit: &UnitName, what: &str, listed: usize, expected: usize) -> String {
    if listed == expected {
        format!("Sentinel of {unit} lists the wrong {what}")
    } else {
        format!("Sentinel of {unit} lists {listed} {what}, expected {expected}")
    }
}

/// Checks that a plan breaks no invariant.
///
/// # Errors
///
/// The invariant that the plan would break.
pub fn permit(seen: &Observation, plan: &Plan) -> Result<(), String> {
    let mut leased = seen.lease == super::observation::Lease::Mine;
    for step in plan.steps() {
        if let Step::StartServer {
            follow: Some(host), ..
        }
        | Step::Follow { primary: host } = step
            && !seen.may_be_unit(host)
        {
            return Err(format!(
                "cannot {step}: {host} is not a unit of this application"
            ));
        }
        match step {
            Step::Promote { .. } | Step::Follow { .. } | Step::StartServer { follow: None, .. }
                if seen.is_elected() =>
            {
                return Err(format!(
                    "cannot {step}: with durable writes, only an election changes roles"
                ));
            }
            Step::TakeLease => leased = true,
            Step::ReleaseLease => leased = false,
            Step::NameDeployment
            | Step::CreateUsers
            | Step::NameBootstrapUnit(_)
            | Step::NoteCopy(_)
            | Step::GrantLock(_)
                if !seen.leader =>
            {
                return Err(format!("cannot {step}: only the leader may"));
            }
            Step::StartServer { follow: None, .. } => {
                let other = seen.serving().into_iter().find(|unit| *unit != seen.me);
                if let Some(other) = other {
                    return Err(format!(
                        "cannot {step}: {other} is already active as primary"
                    ));
                }
            }
            // Without a primary there is no lease; the plan then relies on what the Sentinels and servers report.
            Step::Prune { .. } if !leased && seen.lease != super::observation::Lease::Unknown => {
                return Err(format!("cannot {step} without the membership lease"));
            }
            Step::Switchover { from, to, .. } => {
                if let Err(why) = seen.can_take_over(to, from) {
                    return Err(format!("cannot {step}: {to} {why}"));
                }
            }
            _ => {}
        }
    }
    Ok(())
}
