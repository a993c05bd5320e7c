//! The relation `redis`, for applications that know only the old interface of this name.
//!
//! They send neither a user nor a password. So while one of them is related and option `access-without-password` allows
//! it, everybody who reaches the servers has the rights of a client, as the user `default`
//! ([`Context::is_open`]). Sentinels stay closed.
//!
//! Each unit keeps its own server open or closed ([`crate::users::added`]). Each publishes the primary's address,
//! because these applications ask any of them.

use tracing::warn;

use crate::{
    pods::services::Services,
    unit::{
        context::{Context, REDIS, shown},
        note::{Note, Recheck},
    },
    users::grant::give_to_all,
};
use planner::{
    Observation,
    peer_data::{Databag, changed_keys},
};
use valkey::{configuration::open_default_user, limits::SERVER_PORT};

use super::endpoints::{gateway_port, primary_host};

/// Tells related applications where the primary is, if they may use it.
///
/// # Errors
///
/// When the leadership was lost.
pub async fn reconcile(
    ctx: &Context,
    seen: &Observation,
    services: Services,
) -> anyhow::Result<Option<Note>> {
    let trouble = match publish(ctx, seen, services).await {
        Err(error) if ctx.tools.was_deposed() => return Err(error),
        Err(error) => format!("{error:#}"),
        Ok(()) if ctx.is_open() && ctx.closes_plain_ports() && seen.leader => {
            "no access with option tls-only".to_owned()
        }
        // The leader says it for all units.
        Ok(()) if ctx.juju.redis_relations.is_empty() || ctx.is_open() || !seen.leader => {
            return Ok(None);
        }
        Ok(()) if ctx.options.access_without_password => {
            "no access while option users declares `default`".to_owned()
        }
        Ok(()) => "no access without option access-without-password".to_owned(),
    };
    let trouble = shown(&format!("endpoint {REDIS}: {trouble}"));
    warn!(reason = trouble, "An application cannot use the servers");
    Ok(Some(if seen.leader {
        Note::problem(trouble).until_solved()
    } else {
        Note::unshown(trouble, Recheck::Later)
    }))
}

/// Returns whether this unit has published another primary than the current one; `None` if that cannot be known now.
pub(super) async fn names_previous_primary(ctx: &Context, seen: &Observation) -> Option<bool> {
    let Some(relation) = ctx.juju.redis_relations.first() else {
        return Some(false);
    };
    let primary = primary_host(ctx, seen, Services::Unknown)?;
    let known = ctx.tools.relation_get(relation, &ctx.env.unit).await.ok()?;
    Some(known.get("hostname").is_some_and(|named| *named != primary))
}

/// Returns the host that this unit has published as the primary.
pub(super) async fn published_host(ctx: &Context) -> Option<String> {
    let relation = ctx.juju.redis_relations.first().filter(|_| ctx.is_open())?;
    let mut known = ctx.tools.relation_get(relation, &ctx.env.unit).await.ok()?;
    known.remove("hostname")
}

/// Publishes the address of the primary while the servers are open, and withdraws it otherwise.
pub(super) async fn publish(
    ctx: &Context,
    seen: &Observation,
    services: Services,
) -> anyhow::Result<()> {
    let (mut host, mut port) = (String::new(), String::new());
    if ctx.is_open() {
        // While no primary is certain, the applications keep the last one: it may come back.
        let Some(primary) = primary_host(ctx, seen, services) else {
            return Ok(());
        };
        let gateway = seen.primary().and_then(|it| gateway_port(ctx, seen, &it));
        (host, port) = (primary, gateway.unwrap_or(SERVER_PORT).to_string());
    }
    let of_application = Databag::from([("leader-host".to_owned(), host.clone())]);
    let of_unit = Databag::from([("hostname".to_owned(), host), ("port".to_owned(), port)]);
    for relation in &ctx.juju.redis_relations {
        let known = ctx.tools.relation_get(relation, &ctx.env.unit).await?;
        if ctx.is_open() && !known.contains_key("hostname") {
            // The application connects at once, perhaps before the primary's own hook.
            give_to_all(ctx, seen, &open_default_user(), "").await?;
        }
        let changes = changed_keys(&known, &of_unit);
        ctx.tools.relation_set(relation, &changes).await?;
        if ctx.juju.leads_still() {
            let own = &ctx.juju.application;
            let known = ctx.tools.relation_get_app(relation, own).await?;
            let changes = changed_keys(&known, &of_application);
            ctx.tools.relation_set_app(relation, &changes).await?;
        }
    }
    Ok(())
}
