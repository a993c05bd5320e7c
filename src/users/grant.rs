//! Gives a new user to all members at once, because its application connects before their next hook.

use anyhow::Context as _;
use futures::future::join_all;
use tracing::warn;

use crate::unit::{
    connections::{sentinel_client, server_client, within_limit},
    context::Context,
};
use planner::{Observation, UnitName};
use valkey::configuration::{client_user_with_channels, sentinel_client_user};

/// Adds a user to the servers and Sentinels of all members that answer.
pub(crate) async fn give_user(
    ctx: &Context,
    seen: &Observation,
    name: &str,
    passwords: &[String],
    [resource, channels]: [&str; 2],
) -> anyhow::Result<()> {
    let on_server = client_user_with_channels(name, passwords, resource, channels)?;
    give_to_all(
        ctx,
        seen,
        &on_server,
        &sentinel_client_user(name, passwords),
    )
    .await
}

/// Applies lines of ACL files on all members that answer. The others get them before their server starts.
pub(crate) async fn give_to_all(
    ctx: &Context,
    seen: &Observation,
    on_server: &str,
    on_sentinel: &str,
) -> anyhow::Result<()> {
    let credentials = ctx.require_credentials()?;
    let staying = |unit: &UnitName| seen.units.get(unit).is_some_and(|known| !known.dying);
    let mut members = seen.members();
    members.retain(|unit| staying(unit) && seen.server(unit).is_some());
    let given = members.iter().map(|unit| {
        within_limit(*unit == seen.me, async move {
            let host = seen.host_of(unit).context("it has no address")?;
            let server = server_client(host, credentials).await?;
            server.set_users(on_server).await?;
            if seen.sentinel(unit).is_some() {
                let sentinel = sentinel_client(host, credentials).await?;
                sentinel.set_users(on_sentinel).await?;
            }
            anyhow::Ok(())
        })
    });
    for (unit, given) in members.iter().zip(join_all(given).await) {
        given.with_context(|| format!("{unit} does not take the user yet"))?;
    }
    Ok(())
}

/// Deletes a user on the other members that answer. Each also does that in its next hook, so a failure is only logged.
pub(crate) async fn take_from_others(ctx: &Context, seen: &Observation, name: &str) {
    let mut members = seen.members();
    members.retain(|unit| *unit != seen.me && seen.server(unit).is_some());
    let taken = members.iter().map(|unit| {
        within_limit(false, async move {
            let host = seen.host_of(unit).context("it has no address")?;
            let credentials = ctx.require_credentials()?;
            let server = server_client(host, credentials).await?;
            server.delete_user(name).await?;
            if seen.sentinel(unit).is_some() {
                let sentinel = sentinel_client(host, credentials).await?;
                sentinel.delete_user(name).await?;
            }
            anyhow::Ok(())
        })
    });
    for (unit, taken) in members.iter().zip(join_all(taken).await) {
        if let Err(error) = taken {
            warn!(%unit, user = name, error = format!("{error:#}"), "Cannot delete a user yet");
        }
    }
}
