//! Whole units with real servers and Sentinels, under clients that write continuously. One file for each kind of change
//! or failure.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests panic on failure"
)]

mod actions;
mod administration;
mod backups;
mod client_relation;
mod connection_limit;
mod damaged_files;
mod declared_users;
mod drift;
mod durable_writes;
mod elections;
mod environment_faults;
mod example;
mod false_alarms;
mod faults;
mod frozen_primary;
mod gateway;
mod health;
mod hooks;
mod imports;
mod large_data;
mod lifecycle;
mod limits;
mod modules;
mod monitoring;
mod partition;
mod pods;
mod publisher;
mod redis_interface;
mod refresh;
mod refusals;
mod removals;
mod scaling;
mod secrets;
mod sentinel_corruption;
mod settings;
mod smoke;
mod stale_primary;
mod starts;
mod storage;
mod tls;
mod topology;
