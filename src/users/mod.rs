//! The users of servers and Sentinels: the charm's own, those of applications, and those that people add.

pub mod added;
mod declaration;
pub(crate) mod declared;
pub mod exposed;
pub(crate) mod grant;
pub(crate) mod internal;
pub mod rotation;
pub mod sentinel_file;
pub mod server_file;
