//! Backups in an object store: where they are, what describes them, when they are due and when they expire.
//!
//! This crate knows neither Juju nor Valkey. `docs/explanation/backups.md` describes the objects.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

mod catalog;
pub mod limits;
mod location;
mod policy;
mod ranges;
mod store;

pub use catalog::{Backup, Catalog, Checksum, Drill, Facts, Log, Moment, Occasion, parse_id};
pub use location::{Location, Provider, Proxies};
pub use policy::{Policy, Schedule};
pub use store::{Store, StoreError, Upload};
