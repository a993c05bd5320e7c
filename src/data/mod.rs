//! The local data set, and the records that the unit keeps about it.

pub(crate) mod backup_files;
pub(crate) mod files;
pub mod gateway_files;
pub mod history;
pub(crate) mod import_files;
pub(crate) mod last_start;
pub(crate) mod memory;
pub mod position;
pub(crate) mod shut_out;
pub mod stale_primary;
pub mod terms;
pub(crate) mod throwaway;
