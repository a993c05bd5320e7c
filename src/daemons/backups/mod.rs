//! The backup service: a process on each unit that makes, verifies and restores backups and ships the log, so that no
//! hook waits for a store. `docs/explanation/backups.md` explains the design.

mod chores;
mod create;
mod drill;
mod fit;
mod in_place;
mod restore;
mod service;
mod shipping;

pub(crate) use crate::daemons::backups::fit::memory_of;
pub use crate::daemons::backups::service::run;
