//! The Valkey charm as a library. The binary only parses arguments; everything else is here, where tests can use it.
//!
//! Start reading in `reconcile`: nearly every event leads there. `docs/development/architecture.md` gives an overview.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod actions;
pub mod apply;
pub mod begin;
pub mod daemons;
pub mod data;
pub mod dispatch;
#[doc(hidden)]
mod former_paths;
mod install;
pub mod observe;
pub mod package;
pub mod pods;
pub mod reconcile;
pub mod relations;
mod removal;
pub mod settings;
pub mod status;
pub mod tls;
pub mod unit;
pub mod users;

#[doc(hidden)]
pub use former_paths::{
    backups, charm, clients, context, executor, handlers, history, integrations, juju, kubernetes,
    limits_at_root as limits, logging, observer, offline, planner, position, schedule,
    stale_primary, valkey, watch, watcher, workload,
};
