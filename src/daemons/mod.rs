//! What runs without a hook: the watcher, the gateway, the backup service, and the commands before a start and at a shutdown.

mod backup_service;
pub mod backups;
pub mod gateway;
pub(crate) mod metrics;
pub mod offline;
pub(crate) mod supervise;
pub(crate) mod transfer;
pub(crate) mod units;
pub(crate) mod wake;
pub mod watcher;
