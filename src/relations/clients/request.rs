//! What a related application asks for.

use std::collections::BTreeSet;

use futures::future::join_all;
use serde::Deserialize;

use crate::unit::{
    context::{Context, shown},
    juju_state::Relation,
    limits::CLIENT_REQUESTS_MAX,
};
use planner::peer_data::{ClientUser, Databag};
use valkey::configuration::request_id;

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
pub(crate) struct Client {
    /// Juju's id of the relation, for example `valkey-client:7`.
    pub(super) relation: String,
    /// Name of the application.
    pub(super) application: String,
    /// What the application asks for.
    pub(super) asked: Asked,
    /// What this application answered so far.
    pub(super) answered: Databag,
}

/// What an application asks for.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Asked {
    /// Version 1 of the interface: any number of requests.
    Listed(Vec<Request>),
    /// The interface without a version: one request, under one of the [`ALIASES`].
    Flat(&'static str, Request),
}

/// A request for a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Request {
    /// Pattern of the keys and channels.
    #[serde(
        alias = "database",
        alias = "topic",
        alias = "index",
        alias = "subject",
        alias = "prefix",
        alias = "plugin-url"
    )]
    pub(super) resource: String,
    /// Further rights; only words like `channels=PATTERN` count.
    #[serde(default, rename = "extra-user-roles")]
    pub(super) roles: Option<String>,
    /// Further patterns of channels, separated by spaces: from `roles`, and from option `client-channels`.
    #[serde(skip)]
    pub(super) channels: String,
    #[serde(default, rename = "request-id")]
    pub(super) id: Option<String>,
    #[serde(default)]
    pub(super) salt: Option<String>,
}

impl Asked {
    /// Reads the databag of an application; `None` if it has not asked yet.
    pub(super) fn read(bag: &Databag) -> Result<Option<Self>, String> {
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
            roles: bag.get("extra-user-roles").cloned(),
            ..Request::default()
        };
        Ok(Some(Self::Flat(alias, request)))
    }

    /// Gives each request its further channels. `granted` are those that option `client-channels` has for the application.
    fn add_channels(&mut self, granted: &[&str]) {
        let requests = match self {
            Self::Listed(requests) => requests.as_mut_slice(),
            Self::Flat(_, request) => std::slice::from_mut(request),
        };
        for request in requests {
            let roles = input::list(request.roles.as_deref().unwrap_or_default());
            let asked = roles.filter_map(|role| role.strip_prefix("channels="));
            request.channels = asked
                .chain(granted.iter().copied())
                .collect::<Vec<_>>()
                .join(" ");
        }
    }

    pub(super) fn requests(&self) -> &[Request] {
        match self {
            Self::Listed(requests) => requests,
            Self::Flat(_, request) => std::slice::from_ref(request),
        }
    }
}

/// Returns the items of option `client-channels`: each an application with a pattern, or the text that is none.
fn granted_channels(ctx: &Context) -> impl Iterator<Item = Result<(&str, &str), &str>> {
    let option = ctx
        .juju
        .config
        .get("client-channels")
        .and_then(|it| it.as_str());
    input::list(option.unwrap_or_default()).map(|item| {
        let pair = item.split_once('=');
        pair.filter(|(application, pattern)| !application.is_empty() && !pattern.is_empty())
            .ok_or(item)
    })
}

/// Says what in option `client-channels` has no effect.
pub(super) fn unused_channels(ctx: &Context, clients: &[Client]) -> Option<String> {
    let names = || clients.iter().map(|it| it.application.as_str());
    let why = granted_channels(ctx).find_map(|item| match item {
        Err(text) => Some(format!(
            "expected APPLICATION=PATTERN instead of {}",
            shown(text)
        )),
        Ok((name, _)) if names().all(|it| it != name) => Some(format!(
            "{} is not related{}",
            shown(name),
            input::suggestion(name, names())
        )),
        Ok(_) => None,
    })?;
    Some(format!("option `client-channels`: {why}"))
}

impl Request {
    /// Returns whether `user` has the keys and channels of this request.
    pub(super) fn is_met_by(&self, user: &ClientUser) -> bool {
        user.resource == self.resource && user.channels == self.channels
    }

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

/// Reads what the related applications ask for. Adds what cannot be read to `troubles`.
pub(crate) async fn requests(ctx: &Context, troubles: &mut Vec<String>) -> Vec<Client> {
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
    let Some(mut asked) = asked else {
        return Ok(None);
    };
    let granted = granted_channels(ctx)
        .flatten()
        .filter(|(name, _)| name == application);
    asked.add_channels(&granted.map(|(_, pattern)| pattern).collect::<Vec<_>>());
    let own = &ctx.juju.application;
    let answered = ctx.tools.relation_get_app(id, own).await?;
    Ok(Some(Client {
        relation: id.to_owned(),
        application: application.clone(),
        asked,
        answered,
    }))
}
