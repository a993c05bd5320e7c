//! The users of Sentinel: its own file, from which it loads them when it starts, and what people have added.

use std::collections::BTreeSet;

use anyhow::Context as _;

use crate::unit::{
    connections::sentinel_client,
    context::{Context, PRIVATE},
};
use valkey::{
    Credentials, Version,
    configuration::{
        added_users, hashes_in, sentinel_client_user, sentinel_declared_user, sentinel_users,
        user_in, with_added_users, with_primary_commands,
    },
};
use workload::{Backend as _, Workload};

use super::server_file::{users_to_delete, with_declared_users};

/// Writes the charm's own users to Sentinel's ACL file. Users that people have added stay in the file.
///
/// # Errors
///
/// When the file cannot be read or written.
pub async fn write_sentinel_users(workload: &Workload, own: &str) -> anyhow::Result<()> {
    let file = read_sentinel_users(workload).await?;
    write(workload, own, &added_users(&file)).await
}

/// Returns the ACL lines of the users that the charm keeps on Sentinel: its own, those of related applications, and
/// those that option `users` declares.
#[must_use]
pub fn kept_sentinel_users(
    ctx: &Context,
    current: &Credentials,
    other: Option<&Credentials>,
) -> String {
    let mut text = sentinel_users(current, other);
    for (name, user) in &ctx.juju.app_wanted.client_users {
        text.push_str(&sentinel_client_user(name, &user.passwords));
        text.push('\n');
    }
    with_declared_users(ctx, text, |name, user| {
        Some(sentinel_declared_user(name, &user.passwords))
    })
}

/// Brings the users of the running Sentinel and its ACL file in line. Users that people have added stay, also after a
/// restart.
///
/// # Errors
///
/// When Sentinel does not answer, or the file cannot be read or written.
pub async fn reconcile_sentinel_users(ctx: &Context) -> anyhow::Result<()> {
    let workload = ctx.require_workload()?;
    let credentials = ctx.require_credentials()?;
    let sentinel = sentinel_client(&ctx.juju.address, credentials).await?;
    let listed = sentinel
        .acl_list()
        .await
        .context("cannot list the users of Sentinel")?;
    let kept = kept_sentinel_users(ctx, credentials, ctx.accepted_credentials());
    // Only the running Sentinel gets these rules. The next one may be of an older version, which would not start with them.
    let for_8 = with_primary_commands(&kept);
    let has_8 = for_8 != kept && sentinel.version().await? >= Some(Version::new(8, 0, 0));
    let is_older =
        |line: &str| line.contains("sentinel|masters") && !line.contains("sentinel|primaries");
    let lacks_8 = has_8
        && listed
            .lines()
            .any(|line| is_older(line) && !added_users(line).contains(&line));
    let text = with_added_users(&kept, &added_users(&listed));
    let file = read_sentinel_users(&workload).await?;
    let login = |line| (user_in(line), hashes_in(line));
    let running: BTreeSet<_> = listed.lines().map(login).collect();
    let ended = users_to_delete(ctx, &file, &listed).await;
    if !lacks_8
        && file == text
        && ended.is_empty()
        && text.lines().all(|line| running.contains(&login(line)))
    {
        return Ok(());
    }
    sentinel
        .set_users(if has_8 { &for_8 } else { &kept })
        .await
        .context("cannot set the users of Sentinel")?;
    for name in ended {
        let deleted = sentinel.delete_user(name).await;
        deleted.context("cannot delete a user of Sentinel")?;
    }
    let path = workload.layout().sentinel_users();
    Ok(workload.write(&path, text.as_bytes(), PRIVATE).await?)
}

/// Reads Sentinel's ACL file.
///
/// # Errors
///
/// When the file cannot be read.
pub async fn read_sentinel_users(workload: &Workload) -> anyhow::Result<String> {
    let file = workload.read(&workload.layout().sentinel_users()).await?;
    Ok(String::from_utf8_lossy(&file.unwrap_or_default()).into_owned())
}

async fn write(workload: &Workload, own: &str, added: &[&str]) -> anyhow::Result<()> {
    let text = with_added_users(own, added);
    let path = workload.layout().sentinel_users();
    Ok(workload.write(&path, text.as_bytes(), PRIVATE).await?)
}
