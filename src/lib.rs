//! The Valkey charm as a library. The binary only parses arguments; everything else is here, where tests can use it.
//!
//! Start reading in `reconcile`: nearly every event leads there. `docs/development/architecture.md` gives an overview.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod actions;
pub mod apply;
pub mod backups;
mod certificate;
pub mod clients;
pub mod context;
pub mod dispatch;
#[doc(hidden)]
mod former_paths;
pub mod history;
mod install;
pub mod integrations;
mod last_start;
pub mod limits;
pub mod logging;
mod metrics;
pub mod observe;
pub mod offline;
mod peer_tls;
pub mod position;
pub mod reconcile;
mod removal;
pub mod schedule;
pub mod settings;
pub mod stale_primary;
mod standing;
pub mod status;
pub mod watcher;

#[doc(hidden)]
pub use former_paths::{
    charm, executor, handlers, juju, kubernetes, observer, planner, valkey, watch, workload,
};
