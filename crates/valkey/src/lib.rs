//! Clients, reply parsers and configuration files for Valkey and Sentinel, and the two procedures that involve
//! several processes: the switchover of the primary and changes of the Sentinels' membership.
//!
//! This crate does not depend on Juju, on how processes run, or on the planner.
#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod aof;
mod commands;
pub mod configuration;
mod connection;
pub mod connection_limit;
pub mod credentials;
pub mod durable;
mod encryption;
pub mod endpoint;
pub mod error;
pub mod events;
mod fields;

mod former_names;
pub mod heartbeat;
pub mod hello;
pub mod import;
pub mod lease;
pub mod limits;
mod link;
pub mod membership;
pub mod names;
mod network;
mod plain_port;
#[cfg(test)]
mod properties;
pub mod random;
pub mod rdb;
pub mod refusals;

pub mod sentinel;
pub mod sentinel_view;
pub mod server;
pub mod server_info;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod snapshot;
mod stream;
pub mod switchover;

pub mod users_secret;
pub mod version;
pub mod vulnerabilities;

pub use connection::Login;
pub use credentials::{Credentials, InternalUser, Password};
pub use network::Network;

pub use endpoint::Endpoint;
pub use error::ValkeyError;
pub use sentinel::SentinelClient;
pub use sentinel_view::{Flags, PrimaryView, ReplicaView, SentinelPeer};
pub use server::ServerClient;
pub use server_info::{Role, ServerInfo};
pub use users_secret::UsersSecret;
pub use version::Version;

#[doc(hidden)]
pub use {
    connection_limit as room,
    former_names::{connect_from, encrypt, needs_no_password, trusted},
    vulnerabilities as flaws,
};
