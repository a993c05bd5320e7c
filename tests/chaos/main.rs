//! Chaos tests: units in network namespaces are isolated, killed, frozen and run out of disk space, while clients write
//! on both sides of the fault. Each case measures the lost writes, the time without writes and the time to full
//! redundancy, and checks them against limits.
//!
//! `scripts/chaos` runs cases and prints the figures. Needs root.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests panic on failure"
)]

mod alerts;
mod crashes;
mod disk;
mod durable;
mod history;
mod net;
mod net_tests;
mod partitions;
mod planned;
mod preserved;
mod report;
mod storm;
mod world;
mod writers;
