//! Simulates the whole charm by seed: its hooks, actions and watcher run as they ship, against models of Juju, Valkey,
//! Sentinel and systemd.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    missing_docs,
    reason = "tests panic on failure"
)]

mod availability;
mod clients;
mod durable;
mod failover;
mod faults;
mod generate;
mod injected;
mod juju;
mod losses;
mod machine;
mod oracles;
mod person;
mod process;
mod promises;
mod regressions;
mod run;
mod scenarios;
mod script;
mod seeds;
mod services;
mod shrink;
mod spectator;
mod trace;
mod world;

use injected::Wrong as Deciders;
use seeds::number;

/// Number of seeds in the normal test run.
const SEEDS: u64 = 20;

/// Number of seeds that are run twice, to check that they repeat exactly.
const REPLAYED: u64 = 4;

/// Number of Juju variants for each primary in a scenario. The next primary starts with the next variant.
const VARIANTS: usize = 1;
