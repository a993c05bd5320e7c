//! Begins, changes and ends the users of related applications. [`planner::client_users`] decides when one ends.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use tracing::{info, warn};

use crate::{
    relations::peers,
    tls,
    unit::{
        context::{CLIENTS as ENDPOINT, Context, shown},
        juju_state::Relation,
        limits::CLIENT_USERS_MAX,
        note::{Note, Recheck},
    },
    users::grant::give_user,
};
use juju::{
    Event, SecretId,
    hook_tools::{SecretContent, SecretRef, SecretSpec},
};
use planner::{
    Observation,
    client_users::{self, Fate, View},
    peer_data::{ClientUser, UnitState},
};
use valkey::Password;

use super::{
    request::{Client, Request},
    secrets::{bare, encrypt, encrypt_for, key_secret, may_grant, share},
};

/// Returns what the planner has to know about the relation of the user `name`.
fn relation_of(
    ctx: &Context,
    clients: &[Client],
    name: &str,
    user: &ClientUser,
) -> client_users::Relation {
    if let Some(client) = clients.iter().find(|it| it.relation == user.relation) {
        let mut requests = client.asked.requests().iter();
        let mut answers = client.answered.values();
        // No client may read a secret that is gone.
        let names_user = requests.any(|request| client.user(request) == name)
            || answers.any(|text| text.contains(bare(&user.secret)));
        return client_users::Relation::Open { names_user };
    }
    let relations = ctx.juju.client_relations.as_ref();
    match relations.and_then(|relations| relations.get(&user.relation)) {
        Some(Relation::Open { .. } | Relation::Unreadable(_)) => client_users::Relation::Unreadable,
        Some(Relation::Broken) => client_users::Relation::Broken,
        Some(Relation::Gone) => client_users::Relation::Gone,
        None => {
            let again = clients.iter().any(|it| it.application == user.application);
            let names = |all: &BTreeMap<String, BTreeSet<String>>| {
                all.get(ENDPOINT)
                    .is_some_and(|it| it.contains(&user.application))
            };
            let related = ctx.juju.related.as_ref().is_none_or(names);
            let is_proof = !again && !user.application.starts_with("remote-");
            let related = is_proof.then_some(related);
            client_users::Relation::Unlisted { related }
        }
    }
}

fn view(ctx: &Context) -> View {
    if ctx.juju.dying {
        View::Leaving
    } else if ctx.juju.mine.state != UnitState::Member {
        View::Joining
    } else if ctx.env.event() == Event::UpdateStatus {
        // Juju runs this hook only if no other one is due.
        View::Complete
    } else {
        View::Member
    }
}

/// Deletes the users that have ended, and their secrets. Returns a note if Juju has not confirmed an end yet.
pub(super) async fn end_users(ctx: &mut Context, clients: &[Client]) -> Option<Note> {
    let mut in_doubt = false;
    let mut users = std::mem::take(&mut ctx.juju.app_wanted.client_users);
    while let Some((name, user)) = users.pop_first() {
        let fate = client_users::fate(relation_of(ctx, clients, &name, &user), view(ctx));
        if fate != Fate::Ends {
            in_doubt |= fate == Fate::InDoubt;
            ctx.juju.app_wanted.client_users.insert(name, user);
            continue;
        }
        info!(
            user = name,
            "The application does not need its user any more"
        );
        let others = users
            .values()
            .chain(ctx.juju.app_wanted.client_users.values());
        let key =
            key_secret(&user).filter(|key| !others.filter_map(key_secret).any(|it| it == *key));
        for secret in [&user.secret, &user.tls_secret].into_iter().chain(key) {
            let Ok(id) = secret.parse::<SecretId>() else {
                continue;
            };
            // Juju would refuse the whole hook if the secret is gone already.
            let exists = ctx.tools.secret_info_get(SecretRef::Id(&id)).await.is_ok();
            if exists && let Err(error) = ctx.tools.secret_remove(&id, None).await {
                warn!(user = name, error = %error, "Cannot remove a secret");
            }
        }
    }
    in_doubt.then(|| Note::unshown("waiting for a relation to end", Recheck::Later))
}

/// Creates or updates the users that a client lacks. Adds what does not work to `troubles`.
///
/// # Errors
///
/// When the leadership was lost.
pub(super) async fn begin_users(
    ctx: &mut Context,
    seen: &Observation,
    client: &Client,
    granted: &mut BTreeSet<String>,
    troubles: &mut Vec<String>,
) -> anyhow::Result<()> {
    for request in client.asked.requests() {
        let name = client.user(request);
        let known = ctx.juju.app_wanted.client_users.get(&name).cloned();
        if known.as_ref().is_some_and(|user| request.is_met_by(user)) {
            continue;
        }
        match begin_user(ctx, seen, client, request, &name, known, granted).await {
            Ok(user) => {
                info!(user = name, "An application has its user");
                ctx.juju.app_wanted.client_users.insert(name, user);
            }
            Err(error) if ctx.tools.was_deposed() => return Err(error),
            Err(error) => {
                let why = shown(&format!("{error:#}"));
                troubles.push(format!("{} gets no user: {why}", client.application));
            }
        }
    }
    Ok(())
}

/// Gives a user to all servers and Sentinels that answer, and shares its secret with the application if it is new.
async fn begin_user(
    ctx: &Context,
    seen: &Observation,
    client: &Client,
    request: &Request,
    name: &str,
    known: Option<ClientUser>,
    granted: &mut BTreeSet<String>,
) -> anyhow::Result<ClientUser> {
    let (resource, channels) = (request.resource.clone(), request.channels.clone());
    if let Some(known) = known {
        give_user(ctx, seen, name, &known.passwords, [&resource, &channels]).await?;
        return Ok(ClientUser {
            resource,
            channels,
            ..known
        });
    }
    anyhow::ensure!(
        ctx.juju.app_wanted.client_users.len() < CLIENT_USERS_MAX,
        "there are {CLIENT_USERS_MAX} users already"
    );
    let password = Password::generate()?;
    let passwords = vec![password.sha256_hex()];
    give_user(ctx, seen, name, &passwords, [&resource, &channels]).await?;
    may_grant(ctx, name, granted).await?;
    let encrypted = encrypt_for(ctx, client, request, &password).await?;
    let login = [("username", name), ("password", password.expose())];
    let (login, tls) = (
        login.into_iter().collect(),
        tls::announcement::secret_content(ctx),
    );
    Ok(ClientUser {
        application: client.application.clone(),
        relation: client.relation.clone(),
        resource,
        channels,
        passwords,
        secret: share(ctx, client, &format!("{name}.user"), &login).await?,
        tls_secret: share(ctx, client, &format!("{name}.tls"), &tls).await?,
        encrypted,
    })
}

pub(crate) async fn change_password(
    ctx: &mut Context,
    seen: &Observation,
    name: &str,
    mut user: ClientUser,
) -> anyhow::Result<()> {
    let id: SecretId = user.secret.parse().context("the secret has no valid id")?;
    let password = Password::generate()?;
    if let Some(encrypted) = user.encrypted.take() {
        user.encrypted = Some(encrypt(ctx, encrypted.key_secret, &password).await?);
    }
    user.passwords.insert(0, password.sha256_hex());
    user.passwords.truncate(2);
    give_user(
        ctx,
        seen,
        name,
        &user.passwords,
        [&user.resource, &user.channels],
    )
    .await?;
    // Juju commits the secret even if the action fails, and units accept only the passwords that the databag names.
    let users = &mut ctx.juju.app_wanted.client_users;
    users.insert(name.to_owned(), user);
    peers::flush(ctx).await?;
    let login = [("username", name), ("password", password.expose())];
    let content: SecretContent = login.into_iter().collect();
    let spec = SecretSpec {
        content: Some(&content),
        ..SecretSpec::default()
    };
    Ok(ctx.tools.secret_set(&id, &spec).await?)
}
