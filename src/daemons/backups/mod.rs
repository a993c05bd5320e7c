//! The backup service: a process on each unit that makes, verifies and restores backups and ships the log, so that no
//! hook waits for a store. It also follows the source of an import. `docs/explanation/backups.md` explains the design.

mod chores;
mod create;
mod drill;
mod fit;
mod import;
mod in_place;
mod restore;
mod service;
mod shipping;

pub use crate::daemons::backups::service::run;
pub(crate) use crate::daemons::backups::{fit::memory_of, import::finish as finish_import};
