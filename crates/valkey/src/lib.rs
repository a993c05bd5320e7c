//! Clients, reply parsers and configuration files for Valkey and Sentinel, and the two procedures that involve
//! several processes: the switchover of the primary and changes of the Sentinels' membership.
//!
//! This crate does not depend on Juju, on how processes run, or on the planner.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod aof;
pub mod configuration;
mod connection;
pub mod credentials;
mod encryption;
pub mod endpoint;
pub mod error;
pub mod events;
mod fields;
pub mod flaws;
mod former_names;
pub mod heartbeat;
pub mod hello;
pub mod import;
pub mod lease;
pub mod limits;
pub mod membership;
pub mod names;
#[cfg(test)]
mod properties;
pub mod random;
pub mod rdb;
pub mod room;
pub mod sentinel;
pub mod sentinel_view;
pub mod server;
pub mod server_info;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod snapshot;
mod stream;
pub mod switchover;
pub mod trusted;
pub mod users_secret;
pub mod version;

pub use connection::{Login, connect_from, needs_no_password};
pub use credentials::{Credentials, InternalUser, Password};
pub use encryption::encrypt;
pub use endpoint::Endpoint;
pub use error::ValkeyError;
pub use sentinel::SentinelClient;
pub use sentinel_view::{Flags, PrimaryView, ReplicaView, SentinelPeer};
pub use server::ServerClient;
pub use server_info::{Role, ServerInfo};
pub use users_secret::UsersSecret;
pub use version::Version;
