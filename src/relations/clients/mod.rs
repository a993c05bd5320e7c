//! The relation `valkey-client`: each request of a related application gets a user and the addresses of the servers.
//!
//! The leader creates the password, keeps it in a Juju secret, gives the user to all servers and Sentinels, and then
//! answers. It also publishes the hash of the password to the other units, which keep the user from then on
//! ([`crate::users::added`]). The endpoints in the answer follow the primary.
//!
//! Trouble with one application never stops the others, and never fails a hook.

pub(crate) mod answer;
pub(crate) mod request;
mod secrets;
pub(crate) mod users;

use std::collections::BTreeSet;

use tracing::warn;

use crate::{
    pods::services::Services,
    tls,
    unit::{
        context::{CLIENTS as ENDPOINT, Context, PEERS, REDIS, shown},
        note::{Note, Recheck},
    },
};
use planner::Observation;
use workload::PebbleWorkload;

use self::{
    answer::write_answer,
    request::requests,
    users::{begin_users, end_users},
};
use super::{endpoints::Endpoints, peers};

/// Keeps users and answers in line with what related applications ask for, as the leader. Other units do nothing.
///
/// # Errors
///
/// When the leadership was lost.
pub async fn reconcile(
    ctx: &mut Context,
    seen: &Observation,
    services: Services,
) -> anyhow::Result<Vec<Note>> {
    if !seen.leader || !ctx.juju.leads_still() || !ctx.juju.knows_client_users() {
        return Ok(Vec::new());
    }
    let (mut troubles, mut notes) = (Vec::new(), Vec::new());
    if let Err(error) = update(ctx, seen, services, &mut troubles, &mut notes).await {
        if ctx.tools.was_deposed() {
            return Err(error);
        }
        troubles.push(shown(&format!("related applications: {error:#}")));
    }
    for trouble in &troubles {
        warn!(
            reason = trouble,
            "An application may be unable to use the servers"
        );
    }
    Ok(troubles.into_iter().map(note).chain(notes).collect())
}

fn note(text: String) -> Note {
    Note::problem(text).until_solved()
}

/// Adds what is wrong to `troubles`, and what only takes a few more hooks to `pending`.
async fn update(
    ctx: &mut Context,
    seen: &Observation,
    services: Services,
    troubles: &mut Vec<String>,
    pending: &mut Vec<Note>,
) -> anyhow::Result<()> {
    anyhow::ensure!(
        ctx.juju.client_relations.is_some(),
        "Juju does not list the relations"
    );
    let mut clients = requests(ctx, troubles).await;
    pending.extend(end_users(ctx, &clients).await);
    pending.extend(request::unused_channels(ctx, &clients).map(Note::problem));
    // While no primary is certain, the clients keep the last one: it may come back.
    if Endpoints::of(ctx, seen, services).is_none() {
        return Ok(());
    }
    match tls::announcement::announce(ctx, seen).await {
        Ok(waits) => pending.extend(waits.map(note)),
        Err(error) if ctx.tools.was_deposed() => return Err(error),
        Err(error) => troubles.push(shown(&format!("TLS of related applications: {error:#}"))),
    }
    let Some(endpoints) = Endpoints::of(ctx, seen, services) else {
        return Ok(());
    };
    if endpoints.sentinels.is_empty()
        && !clients.is_empty()
        && ctx.options.tls
        && !ctx.options.peer_tls
    {
        pending.push(Note::permanent(
            "related applications get Sentinels only with peer-tls=true",
        ));
    }
    // No event announces that a replica has attached to a new primary.
    if endpoints.lacks_replica && !clients.is_empty() {
        pending.push(Note::unshown(
            "related applications lack a replica",
            Recheck::Later,
        ));
    }
    // First those that have a user: they may have lost their connection.
    let users = &ctx.juju.app_wanted.client_users;
    clients.sort_by_key(|client| !client.has_users(users));
    let mut granted = BTreeSet::new();
    for client in &mut clients {
        let users = &ctx.juju.app_wanted.client_users;
        if !client.has_users(users) && !ctx.juju.dying {
            if client.is_outdated(users) {
                // Clients notice a new secret only where there was none. The next hook creates it.
                let application = &client.application;
                pending.push(note(format!("{application} gets a new user soon")));
            } else {
                begin_users(ctx, seen, client, &mut granted, troubles).await?;
                // The answer must not be committed without the user.
                peers::flush(ctx).await?;
            }
        }
        if let Err(error) = write_answer(ctx, client, &endpoints).await {
            anyhow::ensure!(!ctx.tools.was_deposed(), error);
            troubles.push(shown(&format!("{}: {error}", client.relation)));
        }
    }
    if let Some(client) = clients.first() {
        troubles.extend(other_space(ctx, ENDPOINT, &client.relation).await);
    }
    if let Some(relation) = ctx.juju.redis_relations.first().filter(|_| ctx.is_open()) {
        troubles.extend(other_space(ctx, REDIS, relation).await);
    }
    Ok(())
}

/// Returns advice if an endpoint for clients is bound to a space in which the servers don't listen.
///
/// A Sentinel names only one address for each server, so clients get those of the peer relation in any case. They work
/// if there is a route between the spaces, which the charm cannot know.
async fn other_space(ctx: &Context, endpoint: &str, relation: &str) -> Option<String> {
    // Pods have no spaces.
    if PebbleWorkload::is_possible() {
        return None;
    }
    let network = ctx.tools.network_get(endpoint, Some(relation)).await;
    let network = network
        .inspect_err(|error| warn!(endpoint, %error, "Cannot check the space of an endpoint"))
        .ok()?;
    // Not the ingress address: on public clouds it differs from the unit's own within one space.
    let mut bound = network
        .bind_addresses
        .iter()
        .flat_map(|device| &device.addresses);
    let differs = network.bind_address().is_some() && bound.all(|it| it.value != ctx.juju.address);
    differs.then(|| {
        format!(
            "clients must reach the space of {PEERS}: run `juju bind {} {endpoint}=<that space>`",
            ctx.juju.application
        )
    })
}
