//! The charm on booted machines: containers with systemd as their first process, each with a network namespace and an
//! address of its own. `scripts/machine-root` builds their root file system from the distribution's packages.
//!
//! The machines have the release of this system, or the one that `MACHINES_RELEASE` names, such as `ubuntu-noble`.
//!
//! Needs root and what `scripts/setup` installs. A missing prerequisite fails the test.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests panic on failure"
)]

mod backups;
mod faults;
mod harness_tests;
mod install;
mod machines;
mod reboots;
mod refresh;
mod releases;
mod scaling;
mod storage;
mod systemd_units;
mod world;
