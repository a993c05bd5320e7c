//! The relation `valkey-client`: each request of a related application gets a user and the addresses of the servers.
//!
//! The leader creates the password, keeps it in a Juju secret, gives the user to all servers and Sentinels, and then
//! answers. It also publishes the hash of the password to the other units, which keep the user from then on
//! ([`crate::users::added`]). The endpoints in the answer follow the primary.
//!
//! Trouble with one application never stops the others, and never fails a hook.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use fernet::Fernet;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tracing::{info, warn};

use crate::{
    apply::{self, PRIVATE},
    observe::{self, within_limit},
    pods::services::{certain_primary, readable},
    tls,
    unit::{
        connections::{sentinel_client, server_client},
        context::{CLIENTS as ENDPOINT, Context, PEERS, REDIS, Relation, shown, unix_now},
        limits::{CLIENT_REQUESTS_MAX, CLIENT_USERS_MAX, GRANT_PAUSE, GRANT_TRIES},
    },
};
use juju::{
    Event, SecretId, ToolError,
    hook_tools::{SecretContent, SecretRead, SecretRef, SecretSpec},
};
use kubernetes::PodRole;
use planner::{
    Intent, Observation, UnitName,
    client_users::{self, Fate, View},
    peer_data::{ClientUser, Databag, EncryptedPassword, UnitState, changed_keys},
};
use valkey::{
    Password,
    configuration::{client_user, request_id, sentinel_client_user},
    limits::{SENTINEL_PORT, SENTINEL_TLS_PORT, SERVER_PORT, SERVER_TLS_PORT},
};
use workload::{Backend as _, PebbleWorkload};

use super::{peers, put_secret, redis};

/// Keys under which the interface without a version names the requested keys, most common first.
const ALIASES: [&str; 7] = [
    "database",
    "resource",
    "topic",
    "index",
    "subject",
    "prefix",
    "plugin-url",
];

/// A relation with an application that has asked for something.
struct Client {
    /// Juju's id of the relation, for example `valkey-client:7`.
    relation: String,
    /// Name of the application.
    application: String,
    /// What the application asks for.
    asked: Asked,
    /// What this application answered so far.
    answered: Databag,
}

/// What an application asks for.
#[derive(Debug, PartialEq, Eq)]
enum Asked {
    /// Version 1 of the interface: any number of requests.
    Listed(Vec<Request>),
    /// The interface without a version: one request, under one of the [`ALIASES`].
    Flat(&'static str, Request),
}

/// A request for a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
struct Request {
    /// Pattern of the keys and channels.
    #[serde(
        alias = "database",
        alias = "topic",
        alias = "index",
        alias = "subject",
        alias = "prefix",
        alias = "plugin-url"
    )]
    resource: String,
    #[serde(default, rename = "request-id")]
    id: Option<String>,
    #[serde(default)]
    salt: Option<String>,
}

impl Asked {
    /// Reads the databag of an application; `None` if it has not asked yet.
    fn read(bag: &Databag) -> Result<Option<Self>, String> {
        if bag.get("version").is_some_and(|version| version != "v0") {
            let Some(text) = bag.get("requests") else {
                return Ok(None);
            };
            let mut requests: Vec<Request> = serde_json::from_str(text)
                .map_err(|error| shown(&format!("`requests`: {error}")))?;
            if requests.len() > CLIENT_REQUESTS_MAX {
                return Err(format!("it makes more than {CLIENT_REQUESTS_MAX} requests"));
            }
            let mut ids = BTreeSet::new();
            for request in &mut requests {
                request.complete()?;
                if !ids.insert(request.id.clone()) {
                    return Err("it makes two requests with the same ID".to_owned());
                }
            }
            return Ok(Some(Self::Listed(requests)));
        }
        let given = |name: &&&str| bag.get(**name).is_some_and(|value| !value.is_empty());
        let Some(alias) = ALIASES.iter().find(given) else {
            return Ok(None);
        };
        if !bag.contains_key("requested-secrets") {
            return Err("its library is too old for Juju secrets".to_owned());
        }
        let resource = bag.get(*alias).cloned().unwrap_or_default();
        let request = Request {
            resource,
            ..Request::default()
        };
        Ok(Some(Self::Flat(alias, request)))
    }

    fn requests(&self) -> &[Request] {
        match self {
            Self::Listed(requests) => requests,
            Self::Flat(_, request) => std::slice::from_ref(request),
        }
    }
}

impl Request {
    /// Computes the id if the client's library left it out, and checks it, because it becomes part of a user name.
    fn complete(&mut self) -> Result<(), String> {
        let id = self.id.take().filter(|id| !id.is_empty());
        let salt = self.salt.as_deref().unwrap_or_default();
        let id = id.unwrap_or_else(|| request_id(&self.resource, salt));
        if id.len() > 64 || !id.chars().all(|letter| letter.is_ascii_alphanumeric()) {
            return Err(
                "the ID of a request has other characters than letters and digits".to_owned(),
            );
        }
        self.id = Some(id);
        Ok(())
    }
}

/// Keeps users and answers in line with what related applications ask for, as the leader. Other units do nothing.
///
/// # Errors
///
/// When the leadership was lost. Everything else is logged or shown in the status, and the next hook tries again.
pub async fn keep(ctx: &mut Context, seen: &Observation) -> anyhow::Result<()> {
    ctx.clients_note = None;
    if !seen.leader || !ctx.juju.leads_still() || !ctx.juju.knows_client_users() {
        return Ok(());
    }
    let (mut troubles, mut pending) = (Vec::new(), Vec::new());
    let kept = try_keep(ctx, seen, &mut troubles, &mut pending).await;
    if let Err(error) = kept {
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
    troubles.extend(pending);
    ctx.clients_note = (!troubles.is_empty()).then(|| troubles.join("; "));
    Ok(())
}

/// Updates the endpoints after an action has changed the primary, so that the applications need not wait for a hook.
pub async fn follow_primary(ctx: &mut Context) {
    // On Kubernetes, the Services follow the primary.
    let has_clients = ctx.is_open() || !ctx.juju.app_wanted.client_users.is_empty();
    if !has_clients || !ctx.juju.leads_still() || ctx.api_server().is_some() {
        return;
    }
    let seen = observe::observe(ctx, Intent::Observe).await;
    answer_all(ctx, &seen).await;
}

/// Returns whether this unit has published another primary to related applications than the current one; `None` if that
/// cannot be known now.
pub async fn names_previous_primary(ctx: &Context, seen: &Observation) -> Option<bool> {
    let answers = ctx.juju.leads_still() && !ctx.juju.app_wanted.client_users.is_empty();
    if answers {
        let primary = Endpoints::of(ctx, seen)?.primary;
        for relation in ctx.tools.relation_ids(ENDPOINT).await.ok()? {
            let named = published_in(ctx, &relation).await.ok()?;
            if named.is_some_and(|named| named != primary) {
                return Some(true);
            }
        }
    }
    redis::names_previous_primary(ctx, seen).await
}

/// Returns the address and port of the primary in the answer on a relation.
async fn published_in(ctx: &Context, relation: &str) -> Result<Option<String>, ToolError> {
    let own = &ctx.juju.application;
    let bag = ctx.tools.relation_get_app(relation, own).await?;
    let list = bag.get("requests").map_or("", String::as_str);
    let list: Value = serde_json::from_str(list).unwrap_or_default();
    let flat = bag.get("endpoints").map(String::as_str);
    Ok(flat.or(list[0]["endpoints"].as_str()).map(str::to_owned))
}

/// Returns the host that this unit has published as the primary, to the first application that has one.
pub(crate) async fn published_host(ctx: &Context) -> Option<String> {
    if ctx.juju.leads_still() && !ctx.juju.app_wanted.client_users.is_empty() {
        for relation in ctx.tools.relation_ids(ENDPOINT).await.ok()? {
            if let Ok(Some(named)) = published_in(ctx, &relation).await {
                return host_in(&named);
            }
        }
    }
    redis::published_host(ctx).await
}

// Earlier releases used this name.
#[doc(hidden)]
pub use self::names_previous_primary as names_former_primary;

/// Updates the answers outside of the usual order: within an action, or before the rest of a reconcile.
pub(crate) async fn answer_all(ctx: &Context, seen: &Observation) {
    let Some(endpoints) = Endpoints::of(ctx, seen) else {
        return;
    };
    let answered = async {
        if ctx.juju.leads_still() && ctx.juju.knows_client_users() {
            for mut client in requests(ctx, &mut Vec::new()).await {
                answer(ctx, &mut client, &endpoints).await?;
            }
        }
        redis::publish(ctx, seen).await
    };
    if let Err(error) = answered.await {
        warn!(
            error = format!("{error:#}"),
            "Related applications get their new answers only with the next hook"
        );
    }
}

/// Adds what is wrong to `troubles`, and what only takes a few more hooks to `pending`.
async fn try_keep(
    ctx: &mut Context,
    seen: &Observation,
    troubles: &mut Vec<String>,
    pending: &mut Vec<String>,
) -> anyhow::Result<()> {
    anyhow::ensure!(
        ctx.juju.client_relations.is_some(),
        "Juju does not list the relations"
    );
    let mut clients = requests(ctx, troubles).await;
    end_users(ctx, &clients).await;
    // While no primary is certain, the clients keep the last one: it may come back.
    if Endpoints::of(ctx, seen).is_none() {
        return Ok(());
    }
    match tls::announce(ctx, seen).await {
        Ok(waits) => pending.extend(waits),
        Err(error) if ctx.tools.was_deposed() => return Err(error),
        Err(error) => troubles.push(shown(&format!("TLS of related applications: {error:#}"))),
    }
    let Some(endpoints) = Endpoints::of(ctx, seen) else {
        return Ok(());
    };
    // First those that have a user: they may have lost their connection.
    let users = &ctx.juju.app_wanted.client_users;
    clients.sort_by_key(|client| !client.has_users(users));
    for client in &mut clients {
        let users = &ctx.juju.app_wanted.client_users;
        if !client.has_users(users) && !ctx.juju.dying {
            if client.is_outdated(users) {
                // Clients notice a new secret only where there was none. The next hook creates it.
                let application = &client.application;
                pending.push(format!("{application} gets a new user soon"));
            } else {
                begin_users(ctx, seen, client, troubles).await?;
                // The answer must not be committed without the user.
                peers::flush(ctx).await?;
            }
        }
        if let Err(error) = answer(ctx, client, &endpoints).await {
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

/// Reads what the related applications ask for. Adds what cannot be read to `troubles`.
async fn requests(ctx: &Context, troubles: &mut Vec<String>) -> Vec<Client> {
    let relations = || ctx.juju.client_relations.iter().flatten();
    let read = join_all(relations().map(|(id, relation)| request(ctx, id, relation))).await;
    let mut clients = Vec::new();
    for ((id, _), client) in relations().zip(read) {
        match client {
            Ok(client) => clients.extend(client),
            Err(error) => troubles.push(shown(&format!("{id}: {error:#}"))),
        }
    }
    clients
}

async fn request(ctx: &Context, id: &str, relation: &Relation) -> anyhow::Result<Option<Client>> {
    let (application, bag) = match relation {
        Relation::Open { application, bag } => (application, bag),
        Relation::Unreadable(why) => anyhow::bail!("{why}"),
        Relation::Broken | Relation::Gone => return Ok(None),
    };
    let asked =
        Asked::read(bag).map_err(|why| anyhow::anyhow!("{application} gets no user: {why}"))?;
    let Some(asked) = asked else {
        return Ok(None);
    };
    let own = &ctx.juju.application;
    let answered = ctx.tools.relation_get_app(id, own).await?;
    Ok(Some(Client {
        relation: id.to_owned(),
        application: application.clone(),
        asked,
        answered,
    }))
}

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

/// Deletes the users that have ended, and their secrets.
async fn end_users(ctx: &mut Context, clients: &[Client]) {
    let mut users = std::mem::take(&mut ctx.juju.app_wanted.client_users);
    while let Some((name, user)) = users.pop_first() {
        let fate = client_users::fate(relation_of(ctx, clients, &name, &user), view(ctx));
        if fate != Fate::Ends {
            ctx.clients_ending |= fate == Fate::InDoubt;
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
}

/// Creates or updates the users that a client lacks. Adds what does not work to `troubles`.
///
/// # Errors
///
/// When the leadership was lost.
async fn begin_users(
    ctx: &mut Context,
    seen: &Observation,
    client: &Client,
    troubles: &mut Vec<String>,
) -> anyhow::Result<()> {
    for request in client.asked.requests() {
        let name = client.user(request);
        let known = ctx.juju.app_wanted.client_users.get(&name).cloned();
        if known
            .as_ref()
            .is_some_and(|user| user.resource == request.resource)
        {
            continue;
        }
        match begin_user(ctx, seen, client, request, &name, known).await {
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
    ctx: &mut Context,
    seen: &Observation,
    client: &Client,
    request: &Request,
    name: &str,
    known: Option<ClientUser>,
) -> anyhow::Result<ClientUser> {
    let resource = request.resource.clone();
    if let Some(known) = known {
        give_user(ctx, seen, name, &known.passwords, &resource).await?;
        return Ok(ClientUser { resource, ..known });
    }
    anyhow::ensure!(
        ctx.juju.app_wanted.client_users.len() < CLIENT_USERS_MAX,
        "there are {CLIENT_USERS_MAX} users already"
    );
    let password = Password::generate()?;
    let passwords = vec![password.sha256_hex()];
    give_user(ctx, seen, name, &passwords, &resource).await?;
    may_grant(ctx, name).await?;
    let encrypted = encrypt_for(ctx, client, request, &password).await?;
    let login = [("username", name), ("password", password.expose())];
    let (login, tls) = (login.into_iter().collect(), tls::announcement(ctx));
    Ok(ClientUser {
        application: client.application.clone(),
        relation: client.relation.clone(),
        resource,
        passwords,
        secret: share(ctx, client, &format!("{name}.user"), &login).await?,
        tls_secret: share(ctx, client, &format!("{name}.tls"), &tls).await?,
        encrypted,
    })
}

/// Gives the users of related applications new passwords. Returns the names of these users.
///
/// The previous password stays valid until the next change: clients of the interface without a version do not notice a
/// new one until they read the secret again.
///
/// # Errors
///
/// When this unit is not the leader, a server that answers refuses the user, or a hook tool fails.
pub async fn change_passwords(
    ctx: &mut Context,
    application: Option<&str>,
) -> anyhow::Result<Vec<String>> {
    anyhow::ensure!(
        ctx.juju.leads_still(),
        "only the leader can change these passwords: run the action on {}/leader",
        ctx.juju.application
    );
    let mut users = ctx.juju.app_wanted.client_users.clone();
    users.retain(|_, user| application.is_none_or(|name| user.application == name));
    let seen = observe::observe(ctx, Intent::Observe).await;
    let mut changed = Vec::new();
    let mut result = Ok(());
    for (name, user) in users {
        if let Err(error) = change_password(ctx, &seen, &name, user.clone()).await {
            result = Err(error.context(format!("{name} keeps its password")));
            ctx.juju.app_wanted.client_users.insert(name, user);
            break;
        }
        changed.push(name);
    }
    peers::flush(ctx).await?;
    answer_all(ctx, &seen).await;
    result.map(|()| changed)
}

async fn change_password(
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
    give_user(ctx, seen, name, &user.passwords, &user.resource).await?;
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

/// Adds a user to the servers and Sentinels of all members that answer.
async fn give_user(
    ctx: &Context,
    seen: &Observation,
    name: &str,
    passwords: &[String],
    resource: &str,
) -> anyhow::Result<()> {
    let on_server = client_user(name, passwords, resource)?;
    give_to_all(
        ctx,
        seen,
        &on_server,
        &sentinel_client_user(name, passwords),
    )
    .await
}

/// Applies lines of ACL files on all members that answer. The others get them before their server starts.
pub(super) async fn give_to_all(
    ctx: &Context,
    seen: &Observation,
    on_server: &str,
    on_sentinel: &str,
) -> anyhow::Result<()> {
    let credentials = apply::credentials(ctx)?;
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

/// Checks that this hook may share a secret for the user `name`.
///
/// Juju can refuse that at the end of the hook, for example for a relation that is being removed, and then runs the hook
/// again. One such relation must not keep the leader in an error, nor the other applications from getting their users. So
/// after a failed hook, there is only one attempt in each hook, for the user with the fewest.
async fn may_grant(ctx: &mut Context, name: &str) -> anyhow::Result<()> {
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
    let mut failed = attempts
        .keys()
        .filter(|other| !ctx.clients_granted.contains(*other));
    let is_next = failed.clone().all(|other| count(name) <= count(other));
    let first = ctx.clients_granted.is_empty() && is_next;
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
    ctx.clients_granted.insert(name.to_owned());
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
async fn share(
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
async fn encrypt_for(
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
async fn encrypt(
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

fn key_secret(user: &ClientUser) -> Option<&String> {
    user.encrypted.as_ref().map(|it| &it.key_secret)
}

/// Returns the bare id of a secret.
fn bare(id: &str) -> &str {
    id.rsplit(['/', ':']).next().unwrap_or(id)
}

/// Writes the answer to a client, if it has changed.
async fn answer(
    ctx: &Context,
    client: &mut Client,
    endpoints: &Endpoints,
) -> Result<(), ToolError> {
    let users = &ctx.juju.app_wanted.client_users;
    let bag = client.answer(endpoints, users, &ctx.env.model_uuid);
    let changes = changed_keys(&client.answered, &bag);
    ctx.tools
        .relation_set_app(&client.relation, &changes)
        .await?;
    client.answered.extend(changes);
    Ok(())
}

/// Returns the host at which clients find the primary; `None` if no primary is certain.
pub(crate) fn primary_host(ctx: &Context, seen: &Observation) -> Option<String> {
    if !seen.leader {
        // Only the leader knows whether Kubernetes has the Services.
        return seen.host_of(&certain_primary(seen)?).map(str::to_owned);
    }
    host_in(&Endpoints::of(ctx, seen)?.primary)
}

/// Returns the host in the result of [`at`].
fn host_in(address: &str) -> Option<String> {
    let (host, _) = address.rsplit_once(':')?;
    Some(host.trim_matches(['[', ']']).to_owned())
}

/// Where clients find the servers and Sentinels.
#[derive(Debug, PartialEq, Eq)]
struct Endpoints {
    primary: String,
    replicas: String,
    sentinels: String,
    version: String,
}

impl Endpoints {
    /// Returns the endpoints; `None` if no primary is certain.
    fn of(ctx: &Context, seen: &Observation) -> Option<Self> {
        let primary = certain_primary(seen)?;
        let host = seen.host_of(&primary)?;
        let members = seen.members();
        let attached = &seen.server(&primary)?.replicas;
        // The primary knows best which replicas receive its writes.
        let in_sync = |unit: &&UnitName| {
            let host = seen.host_of(unit);
            let online = |host| attached.iter().any(|it| it.online && it.host == host);
            host.is_some_and(online) && seen.server(unit).is_none_or(readable)
        };
        let list = |units: &mut dyn Iterator<Item = &UnitName>, port: u16| {
            let hosts = units.filter_map(|unit| seen.host_of(unit));
            let all: Vec<String> = hosts.map(|host| at(host, port)).collect();
            all.join(",")
        };
        let with_tls = tls::is_announced(ctx);
        let (port, sentinel_port) = if with_tls {
            (SERVER_TLS_PORT, SENTINEL_TLS_PORT)
        } else {
            (SERVER_PORT, SENTINEL_PORT)
        };
        // Sentinels name the port that the members use among themselves, with or without TLS.
        let tls = ctx.juju.app_wanted.tls.as_ref();
        let named_with_tls = tls.is_some_and(|tls| tls.members);
        let sentinels = if with_tls == named_with_tls {
            &members[..]
        } else {
            &[]
        };
        let mut found = Self {
            primary: at(host, port),
            replicas: list(&mut members.iter().filter(in_sync), port),
            sentinels: list(&mut sentinels.iter(), sentinel_port),
            version: seen.version_of(&primary).unwrap_or_default().to_owned(),
        };
        // The Services follow the primary without the charm.
        if ctx.api_server().is_some() && ctx.services_exist? {
            // The host of a pod is `<pod>.<application>-endpoints.<domain>`.
            let domain = host.splitn(3, '.').nth(2)?;
            let service = |role: PodRole| {
                let name = role.service(&ctx.juju.application);
                at(&format!("{name}.{domain}"), port)
            };
            found.primary = service(PodRole::Primary);
            if !found.replicas.is_empty() {
                found.replicas = service(PodRole::Replica);
            }
        }
        Some(found)
    }

    fn fields(&self) -> [(&'static str, &str); 5] {
        let mode = if self.sentinels.is_empty() {
            ""
        } else {
            "sentinel"
        };
        [
            ("endpoints", &self.primary),
            ("read-only-endpoints", &self.replicas),
            ("sentinel-endpoints", &self.sentinels),
            ("version", &self.version),
            ("mode", mode),
        ]
    }
}

fn at(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

impl Client {
    /// Returns the name of the user for a request.
    fn user(&self, request: &Request) -> String {
        let number = self.relation.rsplit(':').next().unwrap_or_default();
        match &request.id {
            Some(id) => format!("relation-{number}-{id}"),
            None => format!("relation-{number}"),
        }
    }

    /// Returns whether all requests have a user with the right keys.
    fn has_users(&self, users: &BTreeMap<String, ClientUser>) -> bool {
        let mut requests = self.asked.requests().iter();
        requests.all(|request| {
            let user = users.get(&self.user(request));
            user.is_some_and(|user| user.resource == request.resource)
        })
    }

    /// Returns whether the last answer has a login for a request that has no user any more.
    fn is_outdated(&self, users: &BTreeMap<String, ClientUser>) -> bool {
        let answered = |key: &str| self.answered.get(key).map_or("", String::as_str);
        let mut requests = self.asked.requests().iter();
        requests.any(|request| {
            let login = match &request.id {
                Some(id) => answered("requests").contains(id.as_str()),
                None => !answered("secret-user").is_empty(),
            };
            login && !users.contains_key(&self.user(request))
        })
    }

    /// Returns the answer: the databag of this application, where an empty value deletes its key.
    ///
    /// Requests without a user are left out: a client fails if it gets an answer without a login.
    fn answer(
        &self,
        endpoints: &Endpoints,
        users: &BTreeMap<String, ClientUser>,
        model: &str,
    ) -> Databag {
        // Everything from before that is not written again disappears.
        let keys = self.answered.keys();
        let mut bag: Databag = keys.map(|key| (key.clone(), String::new())).collect();
        let requests = self.asked.requests().iter();
        let answered: Vec<(&Request, &ClientUser)> = requests
            .filter_map(|request| Some((request, users.get(&self.user(request))?)))
            .collect();
        if answered.is_empty() {
            return bag;
        }
        let uri = |id: &str| format!("secret://{model}/{}", bare(id));
        let mut put = |key: &str, value: String| bag.insert(key.to_owned(), value);
        if let (Asked::Flat(alias, _), [(request, user)]) = (&self.asked, answered.as_slice()) {
            for (key, value) in endpoints.fields() {
                put(key, value.to_owned());
            }
            // Clients know either spelling.
            put("sentinel_endpoints", endpoints.sentinels.clone());
            put(alias, request.resource.clone());
            put("resource", request.resource.clone());
            put("secret-user", uri(&user.secret));
            put("secret-tls", uri(&user.tls_secret));
            put("data", json!({ "resource": request.resource }).to_string());
            return bag;
        }
        let mut responses = Vec::new();
        // The client's library reacts only to requests that are named here.
        let mut data = Map::new();
        for (request, user) in answered {
            let mut response = Map::new();
            let mut add = |key: &str, value: &str| response.insert(key.to_owned(), json!(value));
            let id = request.id.as_deref().unwrap_or_default();
            data.insert(id.to_owned(), json!({}));
            add("resource", &request.resource);
            add("request-id", id);
            if let Some(salt) = &request.salt {
                add("salt", salt);
            }
            for (key, value) in endpoints.fields() {
                if !value.is_empty() {
                    add(key, value);
                }
            }
            add("secret-user", &uri(&user.secret));
            add("secret-tls", &uri(&user.tls_secret));
            if let Some(encrypted) = &user.encrypted {
                add("password", &encrypted.password);
                // A client that sees the key before its answer asks again under another id.
                put("encryption-secret", uri(&encrypted.key_secret));
            }
            responses.push(Value::Object(response));
        }
        put("version", "v1".to_owned());
        put("requests", Value::Array(responses).to_string());
        put("data", Value::Object(data).to_string());
        bag
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unit::limits::SHOWN_MAX;

    fn bag(pairs: &[(&str, &str)]) -> Databag {
        let pairs = pairs.iter();
        pairs
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn both_versions_of_a_request_are_read() {
        assert_eq!(Asked::read(&Databag::new()), Ok(None));
        assert_eq!(Asked::read(&bag(&[("version", "v1")])), Ok(None));
        assert_eq!(
            Asked::read(&bag(&[("requested-secrets", "[]")])),
            Ok(None),
            "the lists may be there before the request"
        );
        let requests = r#"[{"resource": "app:*", "request-id": "ab12", "salt": "s", "entity-type": null}, {"database": "*", "request-id": null, "salt": "s"}]"#;
        let asked = Asked::read(&bag(&[("version", "v1"), ("requests", requests)]));
        let asked = asked.unwrap().unwrap();
        let [first, second] = asked.requests() else {
            panic!("{asked:?}");
        };
        assert_eq!(first.id.as_deref(), Some("ab12"));
        assert_eq!(second.id.as_ref().unwrap().len(), 16);
        let flat = bag(&[("database", "app:*"), ("requested-secrets", "[]")]);
        let flat = Asked::read(&flat).unwrap().unwrap();
        assert!(matches!(&flat, Asked::Flat("database", request) if request.resource == "app:*"));
        for wrong in [
            bag(&[("database", "app:*")]),
            bag(&[("version", "v1"), ("requests", "{")]),
            bag(&[
                ("version", "v1"),
                ("requests", r#"[{"resource": "a", "request-id": "x on"}]"#),
            ]),
            bag(&[
                ("version", "v1"),
                ("requests", r#"[{"resource": "a"}, {"resource": "a"}]"#),
            ]),
            bag(&[
                ("version", "v1"),
                ("requests", &format!("{:?}", "A".repeat(9_999))),
            ]),
        ] {
            let why = Asked::read(&wrong).unwrap_err();
            assert!(why.len() < 2 * SHOWN_MAX, "{why}");
        }
    }

    #[test]
    fn an_answer_names_the_requests_with_a_user_and_replaces_what_was_there() {
        let endpoints = Endpoints {
            primary: at("10.0.0.1", 6379),
            replicas: String::new(),
            sentinels: at("fd00::1", 26379),
            version: "9.0.4".to_owned(),
        };
        assert_eq!(endpoints.sentinels, "[fd00::1]:26379");
        let requests = r#"[{"resource": "b", "request-id": "2", "salt": "s"}, {"resource": "a", "request-id": "1"}, {"resource": "c", "request-id": "3"}]"#;
        let client = Client {
            relation: "valkey-client:7".to_owned(),
            application: "web".to_owned(),
            asked: Asked::read(&bag(&[("version", "v1"), ("requests", requests)]))
                .unwrap()
                .unwrap(),
            answered: bag(&[("secret-user", "secret:old"), ("version", "v1")]),
        };
        let user = ClientUser {
            application: "web".to_owned(),
            relation: client.relation.clone(),
            resource: "a".to_owned(),
            passwords: Vec::new(),
            secret: "secret:u".to_owned(),
            tls_secret: "secret:t".to_owned(),
            encrypted: Some(EncryptedPassword {
                key_secret: "secret:k".to_owned(),
                password: "token".to_owned(),
            }),
        };
        let users = ["relation-7-2", "relation-7-1"].map(|name| (name.to_owned(), user.clone()));
        let bag = client.answer(&endpoints, &BTreeMap::from(users), "m");
        assert_eq!(bag["encryption-secret"], "secret://m/k");
        let responses: Vec<Value> = serde_json::from_str(&bag["requests"]).unwrap();
        assert_eq!(responses.len(), 2);
        assert_eq!(responses[0]["request-id"], "2");
        assert_eq!(responses[0]["endpoints"], "10.0.0.1:6379");
        assert_eq!(responses[0]["secret-user"], "secret://m/u");
        assert_eq!(responses[0]["password"], "token");
        assert!(responses[0].get("read-only-endpoints").is_none());
        assert!(responses[1].get("salt").is_none());
        let data: Value = serde_json::from_str(&bag["data"]).unwrap();
        assert_eq!(data, json!({ "1": {}, "2": {} }));
        assert_eq!(
            bag["secret-user"], "",
            "the answer to an older request is withdrawn"
        );
    }
}
