//! The users that people add on running servers.
//!
//! A program would be locked out if its user disappeared with a restart or a failover. The charm therefore copies the
//! users that people add on the primary to the other units, and to the ACL file from which each server starts. Users that
//! people add on a Sentinel stay on that one, also after a restart.

use anyhow::Context as _;
use futures::future::join_all;
use tracing::{info, warn};

use crate::unit::{
    connections::{server_client, within_limit},
    context::{self, Context, shown},
    note::Note,
};
use planner::Observation;
use valkey::{InternalUser, configuration::has_role_rights};
use valkey::{
    ServerClient,
    configuration::{added_users, is_client_user, is_declared, user_in},
    import::access::is_restoring,
};
use workload::{Backend as _, Workload};

use super::{grant, server_file};

/// Content of the marker file on a unit that was the primary.
const WAS_PRIMARY: &[u8] = b"yes";

/// Keeps the users that people have added, and restores those of the charm.
///
/// Failures are logged, and do not stop anything.
pub async fn reconcile(ctx: &Context, seen: &Observation) -> Vec<Note> {
    if !seen.is_working_member() {
        return Vec::new();
    }
    let notes = reconcile_users(ctx, seen).await.unwrap_or_else(|error| {
        warn!(
            error = format!("{error:#}"),
            "Cannot update the users of the server"
        );
        vec![Note::problem("cannot update the users: see the log").until_solved()]
    });
    if seen.monitor(&seen.me).is_some()
        && let Err(error) = crate::users::sentinel_file::reconcile_sentinel_users(ctx).await
    {
        warn!(
            error = format!("{error:#}"),
            "Cannot update the users of Sentinel"
        );
    }
    notes
}

/// Restores the charm's own users, and returns a note for each one that the server refuses.
async fn reconcile_users(ctx: &Context, seen: &Observation) -> anyhow::Result<Vec<Note>> {
    let server = server_client(&ctx.juju.address, ctx.require_credentials()?).await?;
    let found = server.acl_list().await?;
    if is_restoring(&found) {
        return Ok(Vec::new());
    }
    server_file::complete_users(ctx, &server).await?;
    let kept = server_file::kept_users(ctx)?;
    let refused = server_file::offer_users(&server, kept.lines()).await?;
    let notes = refused.iter().map(|(line, why)| {
        Note::problem(format!(
            "the server refuses user {}: {}",
            user_in(line),
            shown(why)
        ))
    });
    let notes = notes.collect();
    adopt_added_users(ctx, seen, &server, &found, &kept).await?;
    Ok(notes)
}

/// Deletes the users that no program needs any more. The server lists those in `own`, and its ACL file is `file`.
async fn delete_ended_users(
    ctx: &Context,
    seen: &Observation,
    server: &ServerClient,
    file: &str,
    own: &str,
) -> anyhow::Result<()> {
    for name in server_file::users_to_delete(ctx, file, own).await {
        // This unit may have given it to all in a hook that failed. No change of a databag wakes the others then.
        if seen.leader && is_client_user(name) && !file.lines().any(|it| user_in(it) == name) {
            grant::take_from_others(ctx, seen, name).await;
        }
        server.delete_user(name).await?;
        info!(user = name, "Deleted a user that no program needs any more");
    }
    Ok(())
}

/// Copies the users that people have added on the primary to all units and their ACL files. The server had the users
/// in `found` before it got those in `kept`.
async fn adopt_added_users(
    ctx: &Context,
    seen: &Observation,
    server: &ServerClient,
    found: &str,
    kept: &str,
) -> anyhow::Result<()> {
    let own = server.acl_list().await?;
    if is_restoring(&own) {
        return Ok(());
    }
    let file = server_file::read_server_users(ctx).await?;
    // The first line is that of `default`.
    let changes_default = kept.lines().next() != file.lines().next();
    delete_ended_users(ctx, seen, server, &file, &own).await?;
    let declared = &ctx.juju.app_wanted.declared_users;
    let changed: Vec<&str> = found
        .lines()
        .filter(|line| !own.lines().any(|correct| correct == *line) && !is_declared(line))
        .map(user_in)
        .filter(|name| !is_client_user(name) && !declared.contains_key(*name))
        .filter(|name| *name != "default" || !changes_default)
        .filter(|name| {
            *name != InternalUser::CharmedSentinelValkey.name()
                || has_role_rights(found) == has_role_rights(&own)
        })
        .collect();
    if !changed.is_empty() {
        warn!(
            users = changed.join(", "),
            "Restored users of the charm that had been changed"
        );
    }
    let Some(primary) = seen.primary() else {
        // The next primary has these users in its own ACL file.
        return Ok(());
    };
    let workload = ctx.workload.as_ref().context("there is no storage")?;
    let marker = workload.layout().users_led();
    let was_primary = workload.read(&marker).await?.as_deref() == Some(WAS_PRIMARY);
    let here = added_users(&own);
    let compared = compared_users(workload).await;
    let known = added_users(&compared);
    if primary == seen.me {
        if here != known {
            copy_to_others(ctx, seen, &own, &known).await;
        }
        save(ctx, workload, &here).await?;
        if !was_primary {
            workload.write(&marker, WAS_PRIMARY, 0o600).await?;
        }
        return Ok(());
    }
    let host = seen
        .host_of(&primary)
        .context("the primary has no address")?;
    let (there, theirs) = within_limit(false, async {
        let there = server_client(host, ctx.require_credentials()?).await?;
        let theirs = there.acl_list().await?;
        Ok((there, theirs))
    })
    .await?;
    if is_restoring(&theirs) {
        return Ok(());
    }
    let Merged {
        mut all,
        new,
        mut deleted,
    } = merge(&here, &added_users(&theirs), &known, was_primary);
    // If this takes too long, the next hook goes on with the rest.
    within_limit(false, async {
        for line in new {
            there.set_users(line).await?;
            info!(
                user = user_in(line),
                "Copied a user to the new primary that was added here while this unit was the primary"
            );
        }
        Ok(())
    })
    .await?;
    let mut refused = Vec::new();
    for line in all.iter().filter(|line| !here.contains(line)) {
        // An older server may not support what a newer one writes, and would not start with such a line in its ACL
        // file.
        if let Err(error) = server.set_users(line).await {
            warn!(
                user = user_in(line),
                error = %error,
                "Cannot copy a user from the primary"
            );
            refused.push(*line);
            continue;
        }
        info!(user = user_in(line), "Copied a user from the primary");
    }
    // A user that the primary has may be declared now, and this unit does not know that yet.
    deleted.retain(|name| !theirs.lines().any(|line| user_in(line) == *name));
    delete_users(server, &deleted, &known).await?;
    all.retain(|line| !refused.contains(line));
    save(ctx, workload, &all).await?;
    if was_primary {
        workload.write(&marker, b"", 0o600).await?;
    }
    Ok(())
}

/// Returns the users as the last hook left them. The ACL file says that only if nobody has run `ACL SAVE` since.
pub(crate) async fn compared_users(workload: &Workload) -> String {
    let layout = workload.layout();
    for path in [layout.compared_users(), layout.server_users()] {
        if let Ok(Some(bytes)) = workload.read(&path).await {
            return String::from_utf8_lossy(&bytes).into_owned();
        }
    }
    String::new()
}

/// Writes the users that people have added to the ACL file, and records them as compared.
async fn save(ctx: &Context, workload: &Workload, added: &[&str]) -> anyhow::Result<()> {
    server_file::write_server_users(ctx, added).await?;
    let (path, text) = (workload.layout().compared_users(), added.join("\n"));
    if workload.read(&path).await?.as_deref() != Some(text.as_bytes()) {
        workload
            .write(&path, text.as_bytes(), context::PRIVATE)
            .await?;
    }
    Ok(())
}

/// Deletes users that the primary does not have. The ones that are not `known` were never there.
async fn delete_users(
    server: &ServerClient,
    deleted: &[&str],
    known: &[&str],
) -> anyhow::Result<()> {
    for name in deleted {
        server.delete_user(name).await?;
        if known.iter().any(|line| user_in(line) == *name) {
            info!(user = name, "Deleted a user that the primary does not have");
        } else {
            warn!(
                user = name,
                "Deleted a user that was created on this replica: declare it in the secret of option `users`, or create it \
                 on the primary"
            );
        }
    }
    Ok(())
}

/// Copies changes of users from the primary to the other units immediately, so that the next primary has them.
///
/// Units that do not answer copy the changes in their own next hook.
async fn copy_to_others(ctx: &Context, seen: &Observation, own: &str, known: &[&str]) {
    let members = seen.other_members();
    let here = &added_users(own);
    let copied = members.iter().map(|unit| {
        within_limit(false, async move {
            let host = seen.host_of(unit).context("it has no address")?;
            let server = server_client(host, ctx.require_credentials()?).await?;
            for line in here.iter().filter(|line| !known.contains(line)) {
                server.set_users(line).await?;
            }
            // A user that is declared now is still here.
            let is_here = |name| own.lines().any(|line| user_in(line) == name);
            for name in known.iter().map(|line| user_in(line)) {
                if !is_here(name) {
                    server.delete_user(name).await?;
                }
            }
            Ok(())
        })
    });
    for (unit, copied) in members.iter().zip(join_all(copied).await) {
        if let Err(error) = copied {
            warn!(%unit, error = format!("{error:#}"), "Cannot copy manually added users to this unit yet");
        }
    }
}

/// How to update the users on a unit that is not the primary.
#[derive(Debug, PartialEq, Eq)]
struct Merged<'a> {
    /// ACL lines of all users that should exist.
    all: Vec<&'a str>,
    /// ACL lines of users that the primary lacks and has to get.
    new: Vec<&'a str>,
    /// Names of users that were deleted on the primary.
    deleted: Vec<&'a str>,
}

/// Compares the local users with those on the primary, `theirs`.
///
/// A user that only exists on this unit was deleted on the primary. The exception is a user that was added here after
/// the last check, while this unit was the primary. This user is not among those `known`, and no other unit has it.
fn merge<'a>(
    here: &[&'a str],
    theirs: &[&'a str],
    known: &[&str],
    was_primary: bool,
) -> Merged<'a> {
    let has = |lines: &[&str], name: &str| lines.iter().any(|line| user_in(line) == name);
    let missing = here.iter().filter(|line| !has(theirs, user_in(line)));
    let (new, deleted): (Vec<&str>, Vec<&str>) =
        missing.partition(|line| was_primary && !has(known, user_in(line)));
    Merged {
        all: theirs.iter().chain(&new).copied().collect(),
        new,
        deleted: deleted.into_iter().map(user_in).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_deleted_only_if_the_primary_had_it() {
        let (old, new) = ("user old on", "user new on");
        for (here, theirs, known, was_primary, all, given, deleted) in [
            // Deleted on the primary.
            (
                &[old][..],
                &[][..],
                &[old][..],
                false,
                &[][..],
                &[][..],
                &["old"][..],
            ),
            (&[old], &[], &[old], true, &[], &[], &["old"]),
            // Added here, and then the primary changed before the charm noticed.
            (&[old, new], &[old], &[old], true, &[old, new], &[new], &[]),
            // Copied here by the primary, and deleted there before this unit checked.
            (&[new], &[], &[], false, &[], &[], &["new"]),
            // Changed on the primary.
            (
                &[old],
                &["user old off"],
                &[old],
                true,
                &["user old off"],
                &[],
                &[],
            ),
        ] {
            let expected = Merged {
                all: all.to_vec(),
                new: given.to_vec(),
                deleted: deleted.to_vec(),
            };
            assert_eq!(
                merge(here, theirs, known, was_primary),
                expected,
                "{here:?} {theirs:?}"
            );
        }
    }
}
