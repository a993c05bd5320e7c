//! Makes and verifies backups, and ships the log. `docs/explanation/backups.md` explains the design.

pub(super) mod chores;
pub(super) mod create;
pub(super) mod download;
pub(super) mod drill;
pub(super) mod fit;
pub(super) mod shipping;
pub(super) mod worker;

pub use super::backup_service::run;
