//! The ACL file from which the server loads its users when it starts.
//!
//! One line that the server refuses keeps it from starting. So a user that depends on what people or applications have
//! written gets into the file only after a running server has accepted it.

use crate::unit::{
    connections::server_client,
    context::{CLIENTS, Context, PRIVATE},
};
use juju::Event;
use planner::peer_data::DeclaredUser;
use valkey::{
    Credentials, ServerClient, ValkeyError,
    configuration::{
        DEFAULT_USER, added_users, client_user_with_channels, declared_user_with_channels,
        is_client_user, is_declared, open_default_user, server_users, user_in, with_added_users,
        without_role_rights,
    },
};
use workload::{Backend as _, Workload};

/// Writes the charm's own users to the server's ACL file, as far as they are known to be accepted. Users that people
/// have added stay in the file.
///
/// # Errors
///
/// When the file cannot be read or written.
pub async fn renew_server_users(workload: &Workload, own: &str) -> anyhow::Result<()> {
    let path = workload.layout().server_users();
    let file = workload.read(&path).await?.unwrap_or_default();
    let file = String::from_utf8_lossy(&file);
    let own = only(own, |line| is_proven(line, &file));
    let text = with_added_users(&own, &added_users(&file));
    Ok(workload.write(&path, text.as_bytes(), PRIVATE).await?)
}

/// Returns whether a line has the charm's fixed rules, or is in the `file` already.
fn is_proven(line: &str, file: &str) -> bool {
    let is_fixed = !is_declared(line) && !is_client_user(user_in(line));
    is_fixed || file.lines().any(|known| known == line)
}

/// Returns the lines of `users` that are `wanted`. Without a line, `default` would need no password.
fn only(users: &str, wanted: impl Fn(&str) -> bool) -> String {
    let lines = users.lines().filter_map(|line| {
        let otherwise = (user_in(line) == "default").then_some(DEFAULT_USER);
        wanted(line).then_some(line).or(otherwise)
    });
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// Gives users to a server one by one, so that a refused one does not keep out the rest. Returns the refused lines,
/// each with the server's reason.
///
/// # Errors
///
/// When the server does not answer.
pub async fn offer_users<'a>(
    server: &ServerClient,
    lines: impl IntoIterator<Item = &'a str>,
) -> Result<Vec<(&'a str, String)>, ValkeyError> {
    let mut refused = Vec::new();
    for line in lines {
        if let Err(error) = server.set_users(line).await {
            match error.refusal().filter(|_| !error.is_busy()) {
                Some(why) => refused.push((line, why.to_owned())),
                None => return Err(error),
            }
        }
    }
    Ok(refused)
}

/// Empties the ACL file with which the server has refused to start. [`complete_users`] brings its users back.
pub(crate) async fn set_users_aside(workload: &Workload) -> anyhow::Result<()> {
    let (path, aside) = (
        workload.layout().server_users(),
        workload.layout().refused_users(),
    );
    let mut all = workload.read(&aside).await?.unwrap_or_default();
    all.extend(workload.read(&path).await?.unwrap_or_default());
    workload.write(&aside, &all, PRIVATE).await?;
    Ok(workload.remove(&path).await?)
}

/// Gives a running server the users that were not in its ACL file, and writes those that it accepts to the file.
///
/// # Errors
///
/// When the server does not answer, or a file cannot be read or written.
pub async fn complete_users(context: &Context, server: &ServerClient) -> anyhow::Result<()> {
    let workload = context.require_workload()?;
    let aside = workload.read(&workload.layout().refused_users()).await?;
    let aside = aside.map(|it| String::from_utf8_lossy(&it).into_owned());
    let file = read_server_users(context).await?;
    let mut added = added_users(&file);
    if aside.is_none()
        && kept_users(context)?
            .lines()
            .all(|line| is_proven(line, &file))
    {
        return Ok(());
    }
    for line in added_users(aside.as_deref().unwrap_or_default()) {
        if let Some((_, why)) = offer_users(server, [line]).await?.pop() {
            tracing::warn!(
                user = user_in(line),
                why,
                "Dropped a user that the server refuses"
            );
        } else if !added.iter().any(|known| user_in(known) == user_in(line)) {
            added.push(line);
        }
    }
    write_server_users(context, &added).await?;
    Ok(workload.remove(&workload.layout().refused_users()).await?)
}

/// Returns the ACL lines of the users that the charm keeps on the server: its own, those of related applications, and
/// those that option `users` declares.
///
/// # Errors
///
/// When the passwords have not been created yet.
pub fn kept_users(context: &Context) -> anyhow::Result<String> {
    Ok(kept_users_with(
        context,
        context.require_credentials()?,
        context.accepted_credentials(),
    ))
}

/// As [`kept_users`], with the given passwords of the internal users.
#[must_use]
pub fn kept_users_with(
    context: &Context,
    current: &Credentials,
    other: Option<&Credentials>,
) -> String {
    let mut text = server_users(current, other);
    if context.is_elected {
        text = without_role_rights(&text);
    }
    for (name, user) in &context.juju.app_wanted.client_users {
        // The leader has checked the pattern before.
        if let Ok(line) =
            client_user_with_channels(name, &user.passwords, &user.resource, &user.channels)
        {
            text.push_str(&line);
            text.push('\n');
        }
    }
    if context.is_open() {
        text = text.replacen(DEFAULT_USER, &open_default_user(), 1);
    }
    with_declared_users(context, text, |name, user| {
        declared_user_with_channels(
            name,
            &user.passwords,
            &user.role,
            &user.keys,
            &user.channels,
        )
        .ok()
    })
}

/// Adds the users that option `users` declares to an ACL file. `default` replaces the disabled one there.
pub(super) fn with_declared_users(
    context: &Context,
    mut text: String,
    line_of: impl Fn(&str, &DeclaredUser) -> Option<String>,
) -> String {
    for (name, user) in &context.juju.app_wanted.declared_users {
        match line_of(name, user) {
            Some(line) if name == "default" => text = text.replacen(DEFAULT_USER, &line, 1),
            Some(line) => text = text + &line + "\n",
            None => {}
        }
    }
    text
}

/// Returns the users of related applications that are in an ACL file but not needed any more.
///
/// The leader gives a new user to all servers before the other units know about it. So a user that is only on the running
/// server stays.
#[must_use]
pub fn ended_client_users<'a>(context: &Context, file: &'a str) -> Vec<&'a str> {
    if !context.juju.knows_client_users() {
        return Vec::new();
    }
    let wanted = &context.juju.app_wanted.client_users;
    let ended = |name: &&str| is_client_user(name) && !wanted.contains_key(*name);
    file.lines().map(user_in).filter(ended).collect()
}

/// Returns the users that a process still has although no related application and no option needs them.
///
/// `file` is its ACL file, `running` are the users that it lists. Only this unit gives declared users to its own processes,
/// so none of them can be newer than the databag.
#[must_use]
pub fn ended_users<'a>(context: &Context, file: &'a str, running: &'a str) -> Vec<&'a str> {
    let mut ended = ended_client_users(context, file);
    if context.juju.knows_declared_users() {
        let wanted = &context.juju.app_wanted.declared_users;
        let declared = running.lines().filter(|line| is_declared(line));
        let names = declared.map(user_in);
        ended.extend(names.filter(|name| *name != "default" && !wanted.contains_key(*name)));
    }
    ended
}

/// As [`ended_users`], and those whose relation ended before this unit had a hook in which to write them to the file.
pub(crate) async fn users_to_delete<'a>(
    context: &Context,
    file: &'a str,
    running: &'a str,
) -> Vec<&'a str> {
    let mut ended = ended_users(context, file, running);
    for name in ended_client_users(context, running) {
        if !ended.contains(&name) && has_lost_relation(context, name).await {
            ended.push(name);
        }
    }
    ended
}

/// Returns whether the relation of a client's user ends with this hook, or does not exist.
async fn has_lost_relation(context: &Context, user: &str) -> bool {
    let number = user.split('-').nth(1).unwrap_or_default();
    let id = format!("{CLIENTS}:{number}");
    if matches!(context.env.event(), Event::RelationBroken(it) if it.id == id) {
        return true;
    }
    // Only this tool asks the controller by the id of the relation.
    let network = context.tools.network_get(CLIENTS, Some(&id)).await;
    network.is_err_and(|error| error.relation_gone())
}

/// Reads the server's ACL file.
///
/// # Errors
///
/// When the file cannot be read.
pub async fn read_server_users(context: &Context) -> anyhow::Result<String> {
    let workload = context.require_workload()?;
    let file = workload.read(&workload.layout().server_users()).await?;
    Ok(String::from_utf8_lossy(&file.unwrap_or_default()).into_owned())
}

/// Writes the server's ACL file with the users that people have added, if it differs.
///
/// # Errors
///
/// When the file cannot be read or written.
pub async fn write_server_users(context: &Context, added: &[&str]) -> anyhow::Result<()> {
    let (kept, file) = (kept_users(context)?, read_server_users(context).await?);
    let mut unproven: Vec<&str> = kept
        .lines()
        .filter(|line| !is_proven(line, &file))
        .collect();
    if !unproven.is_empty() {
        let server = server_client(&context.juju.address, context.require_credentials()?).await?;
        // A server that replays its append-only file gets no other `default` until it has finished.
        let replays = server.info().await?.loading.is_some();
        let refused = offer_users(&server, unproven.clone()).await?;
        unproven.retain(|line| {
            refused.iter().any(|(it, _)| it == line) || replays && user_in(line) == "default"
        });
    }
    let text = with_added_users(&only(&kept, |line| !unproven.contains(&line)), added);
    if file == text {
        return Ok(());
    }
    let workload = context.require_workload()?;
    let path = workload.layout().server_users();
    Ok(workload.write(&path, text.as_bytes(), PRIVATE).await?)
}
