//! What the servers and Sentinels have refused to programs lately. Otherwise only the charm's own user could see it.

use futures::future::join_all;

use crate::unit::{
    connections::{sentinel_client, server_client, within_limit},
    context::{Context, shown},
    limits::{REFUSAL_AGE_MAX_S, REFUSALS_SHOWN_MAX},
};
use planner::{Observation, UnitName};
use valkey::refusals::Refusal;

/// Returns the latest refusals of all members that answer, and what people can do about them.
pub(super) async fn describe(ctx: &Context, seen: &Observation) -> (Vec<String>, Vec<String>) {
    let members = seen.members();
    let found = join_all(members.iter().map(|unit| of_unit(ctx, seen, unit))).await;
    let mut all: Vec<Refusal> = found
        .into_iter()
        .flatten()
        .filter(|it| it.age_s < REFUSAL_AGE_MAX_S)
        .collect();
    all.sort_by_key(|it| it.age_s);
    let app = &ctx.juju.app;
    let is_known = |user: &str| {
        user == "default"
            || app.declared_users.contains_key(user)
            || app.client_users.contains_key(user)
    };
    let mut merged: Vec<Refusal> = Vec::new();
    for mut refusal in all
        .into_iter()
        .filter(|it| !it.user.starts_with("charmed-"))
    {
        if refusal.kind == "auth" && !is_known(&refusal.user) {
            // A program may have sent its password in place of its name.
            "another user".clone_into(&mut refusal.user);
        }
        let is_same = |it: &&mut Refusal| {
            (&it.user, &it.kind, &it.name) == (&refusal.user, &refusal.kind, &refusal.name)
        };
        match merged.iter_mut().find(is_same) {
            Some(same) => same.count = same.count.saturating_add(refusal.count),
            None => merged.push(refusal),
        }
    }
    merged.truncate(REFUSALS_SHOWN_MAX);
    let advice = merged
        .iter()
        .filter(|it| it.kind == "channel")
        .filter_map(|it| {
            let name = shown(&it.name);
            match app.client_users.get(&it.user) {
                Some(user) => Some(format!(
                    "to allow the channel, add `{}={name}` to option `client-channels`",
                    user.application
                )),
                None => is_known(&it.user).then(|| {
                    format!(
                        "to allow the channel, add `channels={name}` to user {}",
                        it.user
                    )
                }),
            }
        });
    (merged.iter().map(line).collect(), advice.collect())
}

fn line(refusal: &Refusal) -> String {
    let what = match refusal.kind.as_str() {
        "auth" => "login".to_owned(),
        kind => format!("{} {}", shown(kind), shown(&refusal.name)),
    };
    format!(
        "{}: {what} ({} times, last {} s ago)",
        shown(&refusal.user),
        refusal.count,
        refusal.age_s
    )
}

async fn of_unit(ctx: &Context, seen: &Observation, unit: &UnitName) -> Vec<Refusal> {
    let (Some(host), Some(credentials)) = (seen.host_of(unit), &ctx.credentials) else {
        return Vec::new();
    };
    let own = *unit == seen.me;
    let (server, sentinel) = tokio::join!(
        within_limit(own, async {
            Ok(server_client(host, credentials).await?.refusals().await?)
        }),
        within_limit(own, async {
            Ok(sentinel_client(host, credentials).await?.refusals().await?)
        }),
    );
    [server, sentinel].into_iter().flatten().flatten().collect()
}
