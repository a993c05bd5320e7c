//! Checks whether an application has settled, by querying its servers and Sentinels directly.

use std::{collections::BTreeSet, io};

use super::{
    model::{Model, SERVER_PORT, SERVER_TLS_PORT, Unit},
    wire::{Reply, Wire, info_field},
};

/// Name under which the Sentinels monitor the primary.
const MONITOR: &str = "primary";

/// Roles in a settled application.
#[derive(Debug, Clone)]
pub struct Settled {
    /// The primary.
    pub primary: Unit,
    /// The replicas.
    pub replicas: Vec<Unit>,
}

/// Checks that the application has exactly `expected` units and that they have settled.
///
/// A settled application has one primary. Every replica follows it, has its link up and can be promoted. Every
/// Sentinel names the primary, lists exactly the other members, has the right quorum and could fail over. Every
/// server has the write fence for the number of units. All statuses are active.
///
/// # Errors
///
/// The first check that fails.
pub fn examine(model: &Model, expected: usize) -> Result<Settled, String> {
    let units = model.units();
    if units.len() != expected {
        return Err(format!("{} units instead of {expected}", units.len()));
    }
    // Check the statuses last, because the charm must not report success too early.
    let settled = examine_servers(model, &units)?;
    for unit in &units {
        examine_sentinel(model, unit, &settled, &units)?;
    }
    for unit in &units {
        let misses_one = ["is down", "are down"]
            .iter()
            .any(|words| unit.message.contains(words));
        if unit.workload != "active" || unit.agent != "idle" || misses_one {
            return Err(format!(
                "{} is {}/{}: {}",
                unit.name, unit.workload, unit.agent, unit.message
            ));
        }
    }
    let status = &model.status()["applications"]["valkey"]["application-status"];
    if status["current"] != "active" {
        return Err(format!("the application's status is {status}"));
    }
    Ok(settled)
}

/// Checks that there is one primary and that all others follow it.
fn examine_servers(model: &Model, units: &[Unit]) -> Result<Settled, String> {
    let mut primaries = Vec::new();
    let mut replicas = Vec::new();
    for unit in units {
        let mut wire = reach(model.server(unit.address), unit)?;
        let replication = info(&mut wire, "replication", unit)?;
        match field(&replication, "role", unit)?.as_str() {
            "master" => primaries.push((unit.clone(), replication)),
            _ => replicas.push((unit.clone(), replication)),
        }
        let fence = units.len().div_ceil(2).saturating_sub(1);
        expect_setting(&mut wire, unit, "min-replicas-to-write", &fence.to_string())?;
        expect_setting(&mut wire, unit, "replica-priority", "100")?;
    }
    let [(primary, view)] = &primaries[..] else {
        return Err(format!(
            "{} primaries: {:?}",
            primaries.len(),
            names(primaries.iter().map(|(unit, _)| unit))
        ));
    };
    expect(
        primary,
        "connected_slaves",
        &field(view, "connected_slaves", primary)?,
        &replicas.len().to_string(),
    )?;
    for (unit, view) in &replicas {
        expect(
            unit,
            "master_host",
            &field(view, "master_host", unit)?,
            &primary.host,
        )?;
        expect(
            unit,
            "master_link_status",
            &field(view, "master_link_status", unit)?,
            "up",
        )?;
    }
    Ok(Settled {
        primary: primary.clone(),
        replicas: replicas.into_iter().map(|(unit, _)| unit).collect(),
    })
}

/// Checks that a Sentinel's view matches the actual roles.
fn examine_sentinel(
    model: &Model,
    unit: &Unit,
    settled: &Settled,
    units: &[Unit],
) -> Result<(), String> {
    let sentinel = Unit {
        name: format!("{}'s Sentinel", unit.name),
        ..unit.clone()
    };
    let mut wire = reach(model.sentinel(unit.address), &sentinel)?;
    let view = ask(&mut wire, &["SENTINEL", "MASTER", MONITOR], &sentinel)?;
    let quorum = units.len() / 2 + 1;
    let others = units.len() - 1;
    for (name, wanted) in [
        ("ip", settled.primary.host.clone()),
        ("flags", "master".to_owned()),
        ("quorum", quorum.to_string()),
        ("num-other-sentinels", others.to_string()),
        ("num-slaves", others.to_string()),
    ] {
        expect(
            &sentinel,
            name,
            &view.field(name).unwrap_or_default(),
            &wanted,
        )?;
    }
    let port = view.field("port").unwrap_or_default();
    if port != SERVER_PORT.to_string() && port != SERVER_TLS_PORT.to_string() {
        return Err(format!("{} names port {port:?}", sentinel.name));
    }
    let replicas = ask(&mut wire, &["SENTINEL", "REPLICAS", MONITOR], &sentinel)?;
    expect_members(
        &sentinel,
        "replicas",
        &replicas,
        settled.replicas.iter().map(|unit| &unit.host),
    )?;
    for replica in replicas.list() {
        expect(
            &sentinel,
            "flags of a replica",
            &replica.field("flags").unwrap_or_default(),
            "slave",
        )?;
        expect(
            &sentinel,
            "priority of a replica",
            &replica.field("slave-priority").unwrap_or_default(),
            "100",
        )?;
    }
    let sentinels = ask(&mut wire, &["SENTINEL", "SENTINELS", MONITOR], &sentinel)?;
    let peers = units
        .iter()
        .map(|unit| &unit.host)
        .filter(|host| **host != unit.host);
    expect_members(&sentinel, "Sentinels", &sentinels, peers)?;
    for peer in sentinels.list() {
        // Valkey 9 keeps a peer's last opinion of the primary. Each Sentinel is asked for its present one above.
        let flags = peer.field("flags").unwrap_or_default();
        let flags = flags.replace(",master_down", "");
        expect(&sentinel, "flags of a Sentinel", &flags, "sentinel")?;
    }
    // After a pause of the machine, a Sentinel starts no failover for 30 s.
    let view = info(&mut wire, "sentinel", &sentinel)?;
    let paused = field(&view, "sentinel_tilt", &sentinel)?;
    expect(&sentinel, "sentinel_tilt", &paused, "0")?;
    match ask(&mut wire, &["SENTINEL", "CKQUORUM", MONITOR], &sentinel)? {
        Reply::Text(text) if text.starts_with("OK") => Ok(()),
        other => Err(format!("{}: CKQUORUM: {other}", sentinel.name)),
    }
}

fn expect_members<'a>(
    unit: &Unit,
    what: &str,
    seen: &Reply,
    wanted: impl Iterator<Item = &'a String>,
) -> Result<(), String> {
    let seen: BTreeSet<String> = seen
        .list()
        .iter()
        .filter_map(|member| member.field("ip"))
        .collect();
    let wanted: BTreeSet<String> = wanted.cloned().collect();
    if seen == wanted {
        Ok(())
    } else {
        Err(format!(
            "{} lists the {what} {seen:?} instead of {wanted:?}",
            unit.name
        ))
    }
}

/// Returns the units whose servers report themselves as the primary. Unreachable units are left out.
pub fn primaries(model: &Model) -> Vec<Unit> {
    let is_primary = |unit: &Unit| {
        let wire = model.server(unit.address);
        wire.and_then(|mut wire| wire.is_primary()).unwrap_or(false)
    };
    model.units().into_iter().filter(is_primary).collect()
}

/// Returns a setting of a unit's server.
///
/// # Errors
///
/// If the server does not answer.
pub fn setting(model: &Model, unit: &Unit, name: &str) -> Result<String, String> {
    let mut wire = reach(model.server(unit.address), unit)?;
    read_setting(&mut wire, unit, name)
}

fn read_setting(wire: &mut Wire, unit: &Unit, name: &str) -> Result<String, String> {
    ask(wire, &["CONFIG", "GET", name], unit)?
        .field(name)
        .ok_or_else(|| format!("{} has no setting {name}", unit.name))
}

fn expect_setting(wire: &mut Wire, unit: &Unit, name: &str, wanted: &str) -> Result<(), String> {
    expect(unit, name, &read_setting(wire, unit, name)?, wanted)
}

fn names<'a>(units: impl Iterator<Item = &'a Unit>) -> Vec<&'a str> {
    units.map(|unit| unit.name.as_str()).collect()
}

fn reach(wire: io::Result<Wire>, unit: &Unit) -> Result<Wire, String> {
    wire.map_err(|error| format!("cannot reach {}: {error}", unit.name))
}

fn ask(wire: &mut Wire, command: &[&str], unit: &Unit) -> Result<Reply, String> {
    wire.call(command)
        .map_err(|error| format!("cannot ask {}: {error}", unit.name))
}

fn info(wire: &mut Wire, section: &str, unit: &Unit) -> Result<String, String> {
    ask(wire, &["INFO", section], unit)?
        .text()
        .ok_or_else(|| format!("{} gave no INFO", unit.name))
}

fn field(info: &str, name: &str, unit: &Unit) -> Result<String, String> {
    info_field(info, name).ok_or_else(|| format!("{} does not report {name}", unit.name))
}

fn expect(unit: &Unit, what: &str, seen: &str, wanted: &str) -> Result<(), String> {
    if seen == wanted {
        Ok(())
    } else {
        Err(format!(
            "{}: {what} is {seen:?} instead of {wanted:?}",
            unit.name
        ))
    }
}
