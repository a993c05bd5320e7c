//! The relations with the other units and with other applications, one module for each endpoint.
//!
//! Every reconcile compares what a relation should have with what it has, and changes only what differs. Trouble with one
//! relation never affects replication, failover or the other relations.

pub mod backup_store;
pub mod clients;
pub mod monitoring;
pub mod peers;
pub mod redis;

use crate::unit::context::Context;
use juju::{
    SecretId, ToolError,
    hook_tools::{SecretContent, SecretOwner, SecretSpec},
};

/// Replaces the content of the application's `known` secret, or creates one with this label and description.
pub(crate) async fn put_secret(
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
