//! The secrets with which a related application gets its login.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use fernet::Fernet;
use serde::{Deserialize, Serialize};

use crate::unit::{
    context::{CLIENTS as ENDPOINT, Context, PRIVATE, unix_now},
    limits::{GRANT_PAUSE, GRANT_TRIES},
    secrets::put_secret,
};
use juju::{
    SecretId,
    hook_tools::{SecretContent, SecretRead, SecretRef},
};
use planner::peer_data::{ClientUser, EncryptedPassword};
use valkey::Password;
use workload::Backend as _;

use super::request::{Client, Request};

/// Checks that this hook may share a secret for the user `name`, after those that it has `granted`.
///
/// Juju can refuse that at the end of the hook, for example for a relation that is being removed, and then runs the hook
/// again. One such relation must not keep the leader in an error, nor the other applications from getting their users. So
/// after a failed hook, there is only one attempt in each hook, for the user with the fewest.
pub(super) async fn may_grant(
    ctx: &Context,
    name: &str,
    granted: &mut BTreeSet<String>,
) -> anyhow::Result<()> {
    let workload = ctx.workload.clone().context("this unit has no storage")?;
    let path = workload.layout().grants();
    let text = workload.read(&path).await?.unwrap_or_default();
    let mut attempts: BTreeMap<String, Attempts> =
        serde_json::from_slice(&text).unwrap_or_default();
    let now = unix_now();
    attempts.retain(|other, tried| {
        let succeeded = ctx.juju.app.client_users.contains_key(other);
        !succeeded && now.saturating_sub(tried.last) < GRANT_PAUSE.as_secs()
    });
    let count = |name: &str| attempts.get(name).map_or(0, |tried| tried.count);
    let mut failed = attempts.keys().filter(|other| !granted.contains(*other));
    let is_next = failed.clone().all(|other| count(name) <= count(other));
    let first = granted.is_empty() && is_next;
    anyhow::ensure!(
        first || failed.next().is_none(),
        "Juju refused to share a secret; the next hook tries again"
    );
    anyhow::ensure!(
        count(name) < GRANT_TRIES,
        "Juju refuses to share a secret with it; remove the relation and add it again"
    );
    let tried = attempts.entry(name.to_owned()).or_default();
    (tried.count, tried.last) = (tried.count + 1, now);
    let text = serde_json::to_vec(&attempts)?;
    workload.write(&path, &text, PRIVATE).await?;
    granted.insert(name.to_owned());
    Ok(())
}

/// Attempts to share the secret of a user that have not succeeded yet.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Attempts {
    count: u32,
    /// Time of the last one in seconds since 1970.
    last: u64,
}

/// Puts `content` into a secret that the application can read; returns its id.
///
/// An attempt that failed halfway may have left a secret that no databag names. Its label, made from `name`, finds it.
pub(super) async fn share(
    ctx: &Context,
    client: &Client,
    name: &str,
    content: &SecretContent,
) -> anyhow::Result<String> {
    let label = format!("{ENDPOINT}.{name}.secret");
    let description = format!("for the application {}", client.application);
    let known = ctx.tools.secret_with_label(&label).await?;
    let id = put_secret(ctx, known, &label, &description, content).await?;
    ctx.tools.secret_grant(&id, &client.relation, None).await?;
    Ok(id.within_model())
}

/// Encrypts the password of a new user if the application belongs to another model.
///
/// Clients of version 1 of the interface do not read it from the secret then, but from the answer, which more people can
/// read. All users of a relation share one key.
pub(super) async fn encrypt_for(
    ctx: &Context,
    client: &Client,
    request: &Request,
    password: &Password,
) -> anyhow::Result<Option<EncryptedPassword>> {
    // This is how Juju names applications of other models.
    if request.id.is_none() || !client.application.starts_with("remote-") {
        return Ok(None);
    }
    let mut users = ctx.juju.app_wanted.client_users.values();
    let known =
        users.find_map(|user| key_secret(user).filter(|_| user.relation == client.relation));
    let key_secret = if let Some(secret) = known {
        secret.clone()
    } else {
        let key = [("encryption-key", Fernet::generate_key())];
        let name = format!("{}.key", client.user(request));
        share(ctx, client, &name, &key.into_iter().collect()).await?
    };
    encrypt(ctx, key_secret, password).await.map(Some)
}

/// Encrypts a password with the key in a secret. The result differs each time, so it is kept.
pub(super) async fn encrypt(
    ctx: &Context,
    key_secret: String,
    password: &Password,
) -> anyhow::Result<EncryptedPassword> {
    let id: SecretId = key_secret
        .parse()
        .context("the key's secret has no valid id")?;
    let content = ctx.tools.secret_get(SecretRef::Id(&id), SecretRead::Peek);
    let content = content
        .await
        .context("cannot read the key for another model")?;
    let key = content.get("encryption-key").and_then(Fernet::new);
    let key = key.context("the key for another model is damaged")?;
    let password = key.encrypt(password.expose().as_bytes());
    Ok(EncryptedPassword {
        key_secret,
        password,
    })
}

pub(super) fn key_secret(user: &ClientUser) -> Option<&String> {
    user.encrypted.as_ref().map(|it| &it.key_secret)
}

/// Returns the bare id of a secret.
pub(super) fn bare(id: &str) -> &str {
    id.rsplit(['/', ':']).next().unwrap_or(id)
}
