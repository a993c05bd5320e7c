//! Resources that the charm manages in addition to replication, one file each. Every reconcile compares the desired
//! with the actual state and changes only what differs. A problem with one resource never affects replication, failover
//! or the other resources.

pub mod backup_store;
pub mod credentials;
pub mod exposed_passwords;
pub mod kubernetes_services;
pub mod manual_changes;
pub mod monitoring;
pub mod peers;
pub mod redis_interface;
pub mod tls;
pub mod valkey_client;
