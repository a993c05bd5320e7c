//! Reserves a loopback network for each model, and disconnects single addresses for tests.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::limits::{CONTROLLER_PORT, HOST_FIRST, HOST_LAST, NETWORK_TRIES};

use super::model::Model;

/// Returns the name of the packet filter's table for an address.
fn table(address: Ipv4Addr) -> String {
    let [_, second, third, host] = address.octets();
    format!("juju_local_{second}_{third}_{host}")
}

/// Takes a free network 127.a.b.0/24; it stays taken as long as the listener lives.
///
/// The networks of the models next to `state` are not free, even while their engines don't run.
///
/// # Errors
///
/// If no free network is found.
pub fn reserve(state: &Path) -> Result<([u8; 2], TcpListener)> {
    reserve_from(state, || {
        let [second, third, ..] = super::random::random().to_le_bytes();
        // Other programs of the machine use 127.0.x.x.
        [second.max(1), third]
    })
}

fn reserve_from(
    state: &Path,
    mut candidate: impl FnMut() -> [u8; 2],
) -> Result<([u8; 2], TcpListener)> {
    let others = crate::models::next_to(state);
    for _ in 0..NETWORK_TRIES {
        let network = candidate();
        if others
            .values()
            .all(|other| other.network != network && other.spaces.values().all(|it| *it != network))
            && let Ok(listener) = take(network)
        {
            return Ok((network, listener));
        }
    }
    bail!("cannot find a free loopback network 127.a.b.0/24; end other models first")
}

/// Takes a certain network.
///
/// # Errors
///
/// If it is taken already.
pub fn take(network: [u8; 2]) -> Result<TcpListener> {
    let address = Ipv4Addr::new(127, network[0], network[1], 1);
    TcpListener::bind((address, CONTROLLER_PORT))
        .with_context(|| format!("cannot reserve the network of {address}"))
}

/// Takes the next host number of a ring that is free.
#[must_use]
pub fn next_free(next: &mut u8, used: impl Fn(u8) -> bool) -> Option<u8> {
    for _ in HOST_FIRST..=HOST_LAST {
        let host = (*next).clamp(HOST_FIRST, HOST_LAST);
        *next = if host == HOST_LAST {
            HOST_FIRST
        } else {
            host + 1
        };
        if !used(host) {
            return Some(host);
        }
    }
    None
}

/// Takes the next host number for a unit of an application, none that it has had before.
///
/// # Errors
///
/// If all are in use.
pub fn next_host(model: &mut Model, application: &str) -> Result<u8> {
    let had = model.applications.get(application).map(|app| &app.hosts);
    let used = |host| {
        model.units.values().any(|unit| unit.host == host)
            || had.is_some_and(|hosts| hosts.contains(&host))
    };
    next_free(&mut model.next_host, used).with_context(|| {
        format!(
            "cannot find a free address for a unit of {application:?}; the model's network is full"
        )
    })
}

/// Drops, or lets pass again, all traffic between an address and every other one.
///
/// # Errors
///
/// If the caller is not root, or none of `nft`, `iptables`, `tc` and `ip` works.
pub fn cut(address: Ipv4Addr, on: bool) -> Result<()> {
    let ip = address.to_string();
    let tools: [(&str, Vec<Vec<String>>); 3] = [
        ("nft", nft(&ip, &table(address), on)),
        ("iptables", iptables(&ip, on)),
        ("tc", tc(address, on)),
    ];
    let mut refused = Vec::new();
    'tools: for (tool, steps) in tools {
        for (number, arguments) in steps.iter().enumerate() {
            let output = Command::new(tool)
                .args(arguments)
                .stdin(Stdio::null())
                .output();
            match output {
                Ok(output) if output.status.success() => {}
                // The first step of tc creates an object that may exist already.
                Ok(_) if tool == "tc" && number == 0 => {}
                Ok(output) => {
                    let text = String::from_utf8_lossy(&output.stderr);
                    refused.push(format!("{tool}: {}", text.trim()));
                    continue 'tools;
                }
                Err(error) => {
                    refused.push(format!("{tool}: {error}"));
                    continue 'tools;
                }
            }
        }
        return Ok(());
    }
    match rules(&ip, on) {
        Ok(()) => return Ok(()),
        Err(error) => refused.push(format!("{error:#}")),
    }
    bail!(
        "cannot {} the traffic of {ip}: it needs root and one of nft, iptables, tc or ip ({})",
        if on { "cut" } else { "heal" },
        refused.join("; ")
    )
}

/// Splits a command line at its blanks.
fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(ToOwned::to_owned).collect()
}

/// Returns the steps for nft: one table per address.
fn nft(ip: &str, table: &str, on: bool) -> Vec<Vec<String>> {
    if !on {
        return vec![words(&format!("delete table ip {table}"))];
    }
    let mut steps = vec![words(&format!("add table ip {table}"))];
    let mut chain = words(&format!("add chain ip {table} output"));
    chain.push("{ type filter hook output priority 0 ; }".to_owned());
    steps.push(chain);
    steps.push(words(&format!(
        "add rule ip {table} output ip saddr {ip} ip daddr != {ip} drop"
    )));
    steps.push(words(&format!(
        "add rule ip {table} output ip daddr {ip} ip saddr != {ip} drop"
    )));
    steps
}

/// Returns the steps for iptables.
fn iptables(ip: &str, on: bool) -> Vec<Vec<String>> {
    let verb = if on { "-I" } else { "-D" };
    vec![
        words(&format!("-w 5 {verb} OUTPUT -s {ip} ! -d {ip} -j DROP")),
        words(&format!("-w 5 {verb} OUTPUT -d {ip} ! -s {ip} -j DROP")),
    ]
}

/// Returns the steps for tc on the loopback interface; the address gives the filters' numbers.
fn tc(address: Ipv4Addr, on: bool) -> Vec<Vec<String>> {
    let [_, second, third, host] = address.octets();
    let hash = (u32::from(second) * 256 + u32::from(third)) % 80;
    let base = 1 + (hash * 256 + u32::from(host)) * 3;
    let filter = |number: u32, matches: &str, action: &str| {
        words(&format!(
            "filter add dev lo egress protocol ip prio {} u32 {matches} action {action}",
            base + number
        ))
    };
    let mut steps = vec![words("qdisc add dev lo clsact")];
    for number in 0..3 {
        if !on {
            let prio = base + number;
            steps.push(words(&format!(
                "filter del dev lo egress protocol ip prio {prio}"
            )));
        }
    }
    if on {
        let (from, to) = (
            format!("match ip src {address}/32"),
            format!("match ip dst {address}/32"),
        );
        steps.push(filter(0, &format!("{from} {to}"), "ok"));
        steps.push(filter(1, &from, "drop"));
        steps.push(filter(2, &to, "drop"));
    }
    steps
}

/// Priority of the local routing table after other rules have been put before it.
const LOCAL_LATER: &str = "900";

/// Runs `ip` with a line of arguments; returns what it prints.
fn ip(line: &str) -> Result<String> {
    let output = Command::new("ip")
        .args(words(line))
        .stdin(Stdio::null())
        .output()
        .context("cannot run ip")?;
    if !output.status.success() {
        bail!(
            "ip {line}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Disconnects or reconnects an address by routing rules that are evaluated before the local table.
///
/// Unlike with a packet filter, senders get an error at once. The local table keeps
/// its later position until the machine reboots, which does not affect other traffic.
fn rules(address: &str, on: bool) -> Result<()> {
    let lines = [
        format!("pref 100 from {address} to {address} lookup local"),
        format!("pref 101 blackhole from {address}"),
        format!("pref 101 blackhole to {address}"),
    ];
    if !on {
        for line in lines.iter().rev() {
            ip(&format!("rule del {line}"))?;
        }
        return Ok(());
    }
    let local = |pref: &str| -> Result<bool> {
        let start = format!("{pref}:");
        let listing = ip("rule list")?;
        Ok(listing
            .lines()
            .any(|line| line.starts_with(&start) && line.contains("lookup local")))
    };
    if !local(LOCAL_LATER)? {
        ip(&format!("rule add pref {LOCAL_LATER} lookup local"))?;
    }
    // Without the local table the machine would lose its loopback, so check the
    // new rule before the old one is removed.
    if local(LOCAL_LATER)? && local("0")? {
        ip("rule del pref 0 lookup local")?;
    }
    for line in &lines {
        ip(&format!("rule add {line}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::paths::Paths;

    #[test]
    fn the_network_of_a_stopped_model_is_not_given_to_another() {
        let parent = tempfile::tempdir().unwrap();
        let stopped = tempfile::tempdir_in(&parent).unwrap();
        Paths::new(stopped.path())
            .save(&Model::new("m", "u", [77, 1]))
            .unwrap();
        let mut third = 0;
        let next = || {
            third += 1;
            [77, third]
        };
        let (network, _listener) = reserve_from(&parent.path().join("new"), next).unwrap();
        assert_ne!(network, [77, 1]);
    }
}
