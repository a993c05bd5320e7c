//! Resources that the charm manages in addition to replication, one file each. Every reconcile compares the desired
//! with the actual state and changes only what differs. A problem with one resource never affects replication, failover
//! or the other resources.

pub mod backup_store;
pub mod credentials;
pub(crate) mod data_files;
pub mod disruption_budget;
pub mod exposed_passwords;
pub mod kubernetes_services;
pub mod manual_changes;
pub(crate) mod memory;
pub mod monitoring;
pub mod name_service;
pub mod peers;
pub mod place;
pub mod redis_interface;
pub mod rolling_update;
pub mod tls;
pub mod valkey_client;

use juju::{
    SecretId, ToolError,
    hook_tools::{SecretContent, SecretOwner, SecretSpec},
};

use crate::context::Context;

/// Replaces the content of the application's `known` secret, or creates one with this label and description.
async fn put_secret(
    ctx: &Context,
    known: Option<SecretId>,
    label: &str,
    description: &str,
    content: &SecretContent,
) -> Result<SecretId, ToolError> {
    let spec = SecretSpec {
        content: Some(content),
        ..SecretSpec::default()
    };
    if let Some(id) = known {
        return ctx.tools.secret_set(&id, &spec).await.map(|()| id);
    }
    let spec = SecretSpec {
        label: Some(label),
        description: Some(description),
        owner: Some(SecretOwner::Application),
        ..spec
    };
    ctx.tools.secret_add(&spec).await
}
