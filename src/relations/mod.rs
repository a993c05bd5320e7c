//! The relations with the other units and with other applications, one module for each endpoint.
//!
//! Every reconcile compares what a relation should have with what it has, and changes only what differs. Trouble with one
//! relation never affects replication, failover or the other relations.

pub mod backup_store;
pub mod clients;
pub(crate) mod endpoints;
pub mod monitoring;
pub mod peers;
pub mod publish;
pub mod redis;
