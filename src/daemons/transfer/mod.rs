//! Brings data into the application: by an import, a live import or a restore. `docs/explanation/transfers.md` explains the
//! design.
//!
//! All of them write to the primary as a client does, through [`valkey::import`]. An import runs in its action. The others
//! run in the backup service, because they outlast a hook.

pub(crate) mod files;
pub(crate) mod live;
pub(crate) mod preserve;
pub(super) mod restore;
pub(crate) mod source;
