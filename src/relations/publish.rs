//! Gets a new primary to related applications outside of the usual order of a reconcile.

use serde_json::Value;
use tracing::warn;

use crate::{
    observe,
    pods::services::Services,
    unit::context::{CLIENTS as ENDPOINT, Context},
};
use juju::ToolError;
use planner::{Intent, Observation};

use super::{
    clients::{answer::write_answer, request::requests},
    endpoints::{Endpoints, host_in},
    redis,
};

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
        let primary = Endpoints::of(ctx, seen, Services::Unknown)?.primary;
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

/// Updates the answers outside of the usual order: within an action, or before the rest of a reconcile.
pub(crate) async fn answer_all(ctx: &Context, seen: &Observation) {
    let Some(endpoints) = Endpoints::of(ctx, seen, Services::Unknown) else {
        return;
    };
    let answered = async {
        if ctx.juju.leads_still() && ctx.juju.knows_client_users() {
            for mut client in requests(ctx, &mut Vec::new()).await {
                write_answer(ctx, &mut client, &endpoints).await?;
            }
        }
        redis::publish(ctx, seen, Services::Unknown).await
    };
    if let Err(error) = answered.await {
        warn!(
            error = format!("{error:#}"),
            "Related applications get their new answers only with the next hook"
        );
    }
}
