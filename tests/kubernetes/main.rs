//! The charm on a real Kubernetes API server, which `scripts/kubernetes` installs.
//!
//! The tests create the `StatefulSet` as Juju would. Those of labels and Services create the pods, too. Those of
//! refreshes and drains leave that to the real controllers, and `nodes` runs the pods in `juju-local`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests panic on failure"
)]

mod cluster;
mod failover;
#[allow(dead_code, reason = "each test program uses its part")]
mod labels;
mod namespace;
mod nodes;
mod permissions;
mod proxy;
mod routine;
mod services;
