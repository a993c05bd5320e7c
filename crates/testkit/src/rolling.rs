//! Observes a rolling restart from outside: the order of the restarts, the role of each server, how many were down at
//! the same time, and how the replicas resynchronised.

use std::{
    collections::BTreeMap,
    fs,
    net::IpAddr,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use super::{
    meanwhile::meanwhile,
    model::{A_UNIT, Model, Unit},
    wire::{Wire, info_field},
};
use crate::programs::newest_valkey;

/// Interval at which each server is queried.
const POLL: Duration = Duration::from_millis(50);

/// Text in a replica's log when it starts a full synchronisation.
pub const WHOLE_COPY: &str = "Full resync from primary";

/// Last information from a server.
#[derive(Debug, Clone, Default)]
struct ServerState {
    process: String,
    role: String,
    version: String,
    full: u64,
    partial: u64,
}

/// A restart of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restart {
    /// Name of the unit.
    pub unit: String,
    /// Role before the restart: that of the last answer, unless another server had become the primary by then.
    pub role: String,
    /// Version after the restart.
    pub version: String,
}

/// Record of a rolling restart.
#[derive(Debug, Default)]
pub struct Story {
    /// The restarts in order.
    pub restarts: Vec<Restart>,
    /// Number of full synchronisations.
    pub full: u64,
    /// Number of partial resynchronisations.
    pub partial: u64,
    /// Maximum number of servers that were down at the same time.
    pub most_down: usize,
}

impl Story {
    /// Returns the names of the restarted units in order.
    pub fn order(&self) -> Vec<&str> {
        self.restarts.iter().map(|it| it.unit.as_str()).collect()
    }

    /// Asserts that each of `units` servers restarted once, one at a time and as a replica, with `primary` last, and
    /// that there was no full synchronisation.
    pub fn expect_rolled(&self, units: usize, primary: &str) {
        assert_eq!(self.restarts.len(), units, "each restarts once: {self:?}");
        assert_eq!(
            self.order().last(),
            Some(&primary),
            "the primary restarts last: {self:?}"
        );
        assert!(
            self.restarts.iter().all(|it| it.role == "slave"),
            "none restarts as the primary: {self:?}"
        );
        assert!(self.most_down <= 1, "one at a time: {self:?}");
        self.expect_partial(units);
    }

    /// Asserts that there were at least `restarts` partial resynchronisations and no full one.
    pub fn expect_partial(&self, restarts: usize) {
        let restarts = u64::try_from(restarts).expect("a small number");
        assert!(
            self.full == 0 && self.partial >= restarts,
            "replicas resume with partial resynchronisations only: {self:?}"
        );
    }
}

/// Runs `body` and observes the servers meanwhile.
pub fn watched<T>(model: &Model, body: impl FnOnce() -> T) -> (T, Story) {
    let log = |unit: &Unit| {
        let log = model.server_log(&unit.name);
        let text = fs::read(&log).unwrap_or_else(|error| panic!("{}: {error}", log.display()));
        String::from_utf8_lossy(&text).into_owned()
    };
    watched_with(model, log, body)
}

/// Like [`watched`], with a function that reads the log of a unit's server.
pub fn watched_with<T>(
    model: &Model,
    log: impl Fn(&Unit) -> String,
    body: impl FnOnce() -> T,
) -> (T, Story) {
    let before = copies_in_logs(model, &log);
    let (result, mut story) = meanwhile(|done| watch(model, done), body);
    // A primary may have started a synchronisation after its last answer. The logs of the replicas show it.
    story.full = story
        .full
        .max(copies_since(&before, &copies_in_logs(model, &log)));
    (result, story)
}

/// Number of full synchronisations in each server's log by unit, with the address of the unit.
type Copies = BTreeMap<String, (IpAddr, u64)>;

/// Counts the full synchronisations in the servers' logs.
fn copies_in_logs(model: &Model, log: &impl Fn(&Unit) -> String) -> Copies {
    let count = |unit: Unit| {
        let count = log(&unit).matches(WHOLE_COPY).count();
        let count = u64::try_from(count).expect("a small number");
        (unit.name, (unit.address, count))
    };
    model.units().into_iter().map(count).collect()
}

/// Returns the number of full synchronisations between two counts. A pod with a new address has a new log.
fn copies_since(before: &Copies, after: &Copies) -> u64 {
    let new = |(unit, (address, count)): (&String, &(IpAddr, u64))| match before.get(unit) {
        Some((known, seen)) if known == address => count.saturating_sub(*seen),
        Some(_) | None => *count,
    };
    after.iter().map(new).sum()
}

fn watch(model: &Model, done: &AtomicBool) -> Story {
    let mut units = model.units();
    let mut wires: BTreeMap<String, Wire> = BTreeMap::new();
    let mut last: BTreeMap<String, ServerState> = BTreeMap::new();
    let mut story = Story::default();
    let (mut moved, mut listed) = (false, Instant::now());
    loop {
        // Query the servers once more at the end, when they have settled.
        let ends = done.load(Ordering::Relaxed);
        let mut down = Vec::new();
        if (moved || model.are_pods() && units.len() < last.len())
            && (ends || listed.elapsed() >= POLL * 10)
        {
            // A pod that is created again gets another address, and has none until then.
            (units, moved, listed) = (model.units(), false, Instant::now());
        }
        for unit in &units {
            let wire = match wires.remove(&unit.name) {
                Some(wire) => Ok(wire),
                None => model.server(unit.address),
            };
            let answer = wire.ok().and_then(|mut wire| {
                let state = ask(&mut wire)?;
                wires.insert(unit.name.clone(), wire);
                Some(state)
            });
            let Some(state) = answer else {
                down.push(unit);
                moved |= model.are_pods();
                continue;
            };
            let before = last.insert(unit.name.clone(), state.clone());
            let (full, partial) = match before {
                Some(before) if before.process == state.process => (before.full, before.partial),
                Some(before) => {
                    // A switchover can end less than a look before the restart.
                    let replaced = last
                        .iter()
                        .any(|(name, other)| *name != unit.name && other.role == "master");
                    story.restarts.push(Restart {
                        unit: unit.name.clone(),
                        role: if replaced {
                            "slave".to_owned()
                        } else {
                            before.role
                        },
                        version: state.version.clone(),
                    });
                    (0, 0)
                }
                None => (state.full, state.partial),
            };
            story.full += state.full - full;
            story.partial += state.partial - partial;
        }
        if down.len() > 1 {
            // The servers were asked one after another, and one may have returned before the next one stopped.
            down.retain(|unit| {
                let wire = model.server(unit.address).ok();
                wire.and_then(|mut it| ask(&mut it)).is_none()
            });
        }
        story.most_down = story.most_down.max(down.len());
        if ends {
            return story;
        }
        thread::sleep(POLL);
    }
}

fn ask(wire: &mut Wire) -> Option<ServerState> {
    let info = wire
        .call(&["INFO", "server", "replication", "stats"])
        .ok()?
        .text()?;
    let text = |name: &str| info_field(&info, name);
    let number = |name: &str| text(name)?.parse().ok();
    Some(ServerState {
        // Unlike the process id, this is unique for each process.
        process: text("run_id")?,
        role: text("role")?,
        version: text("valkey_version")?,
        full: number("sync_full")?,
        partial: number("sync_partial_ok")?,
    })
}

/// Waits until every server and Sentinel runs `version`.
pub fn all_run(model: &Model, version: &str) {
    model.wait_until(&format!("everything runs {version}"), A_UNIT * 5, || {
        for unit in model.units() {
            for wire in [model.server(unit.address), model.sentinel(unit.address)] {
                let info = wire
                    .and_then(|mut wire| wire.call(&["INFO", "server"]))
                    .map_err(|error| format!("{}: {error}", unit.name))?;
                let info = info.text().unwrap_or_default();
                let runs = info_field(&info, "valkey_version").unwrap_or_default();
                if runs != version {
                    return Err(format!("{} runs {runs}: {}", unit.name, unit.message));
                }
            }
        }
        Ok(())
    });
}

/// Returns the version of the newest valkey-server.
pub fn newest_version() -> String {
    let output = Command::new(newest_valkey())
        .arg("--version")
        .output()
        .expect("the newest server starts");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let version = text
        .split_whitespace()
        .find_map(|word| word.strip_prefix("v="));
    version.expect("it prints its version").to_owned()
}
