//! Shared code of tests with real servers: the charm in a `juju-local` model, clients that write continuously, checks
//! that query servers and Sentinels directly, and simulation models of Valkey and Sentinel.
//!
//! The checks do not use the charm's own code. They have their own client and their own calculations, so that they
//! detect errors in the charm's.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    clippy::new_without_default,
    missing_docs,
    reason = "tests and their helpers panic on unexpected results"
)]

pub mod again;
pub mod altered;
pub mod charm;
pub mod declared;
pub mod drills;
pub mod failing_starts;
pub mod files;
pub mod foreign;
pub mod gateway;
pub mod hooks;
pub mod large_data;
pub mod load;
pub mod logins;
pub mod meanwhile;
pub mod model;
pub mod models;
pub mod mutate;
pub mod names;
pub mod namespace;
pub mod oracles;
pub mod owners;
pub mod pods;
pub mod programs;
pub mod prometheus;
pub mod python_charm;
pub mod related;
pub mod rescue;
pub mod rolling;
pub mod server_log;
pub mod slots;
pub mod socket;
pub mod starts;
pub mod stores;
pub mod timing;
pub mod until;
pub mod valkey_cluster;
pub mod wire;
pub mod writers;
