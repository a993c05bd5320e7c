//! What action `verify` finds out about the gateways and durable writes.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use tokio::time::timeout;

use crate::{
    pods::services::Findings,
    unit::{
        connections::server_client,
        context::{Context, shown},
        limits::GATEWAY_REPLY_LIMIT,
    },
};
use planner::{Observation, UnitName, durable::Promise};
use valkey::{limits::CONNECT_TIMEOUT, names};

/// Sends a request through the gateway of `unit`. An open port proves nothing: the kernel accepts connections for a
/// process that hangs. Returns `None` if there are no gateways.
pub(super) async fn probe(
    ctx: &Context,
    seen: &Observation,
    unit: &UnitName,
) -> Option<Result<(), String>> {
    let port = port(ctx)?;
    let reply = ctx.network.await_reply(seen.host_of(unit)?, port);
    Some(match timeout(GATEWAY_REPLY_LIMIT, reply).await {
        // A port with TLS may close the connection instead of answering.
        Ok(Ok(reply)) if reply.is_some() || ctx.closes_plain_ports() => Ok(()),
        Ok(Ok(_)) => Err(format!("closes connections on port {port}")),
        Ok(Err(_)) => Err(format!("takes no connection on port {port}")),
        Err(_) if seen.serving().is_empty() => Err("has no primary".to_owned()),
        Err(_) => Err(format!("answers no request on port {port}")),
    })
}

/// Returns a port on which the gateways listen.
fn port(ctx: &Context) -> Option<u16> {
    Some(
        ctx.options
            .gateway_port?
            .saturating_add(ctx.closes_plain_ports().into()),
    )
}

/// Adds a guarantee of durable writes that does not hold, and the clients that go around the gateways.
pub(super) async fn check(ctx: &Context, seen: &Observation, found: &mut Findings) {
    let Some(port) = port(ctx) else {
        return;
    };
    let members = seen.members();
    match seen.promise() {
        Promise::Off => return,
        Promise::Holds(_) => {
            let apart = members.iter().filter(|unit| !seen.is_voter(unit));
            found
                .wrong
                .extend(apart.map(|unit| format!("{unit} does not count for durable writes yet")));
        }
        other => found.wrong.push(other.to_string()),
    }
    match around(ctx, seen).await {
        Ok(around) => found.advice.extend(around.into_iter().map(|(who, from)| {
            let from = shown(&Vec::from_iter(from).join(", "));
            format!("{who} goes around the gateway from {from}, so its writes are not durable: let it connect to port {port}")
        })),
        Err(error) => found.advice.push(format!("cannot list the primary's clients: {error:#}")),
    }
}

/// Returns the applications and users that are connected to the primary from elsewhere than a unit, and from where.
async fn around(
    ctx: &Context,
    seen: &Observation,
) -> anyhow::Result<BTreeMap<String, BTreeSet<String>>> {
    let mut around: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let Some(primary) = seen.primary().and_then(|it| seen.host_of(&it)) else {
        return Ok(around);
    };
    let addresses_of = async |unit: &UnitName| match seen.host_of(unit).map(|it| (it, it.parse())) {
        Some((_, Ok(address))) => vec![address],
        Some((name, Err(_))) => {
            let found = timeout(CONNECT_TIMEOUT, names::addresses(name)).await;
            found.ok().and_then(Result::ok).unwrap_or_default()
        }
        None => Vec::new(),
    };
    let gateways = join_all(seen.units.keys().map(addresses_of)).await.concat();
    let server = server_client(primary, ctx.require_credentials()?).await?;
    for (user, address) in server.client_origins().await? {
        if !gateways.contains(&address) {
            let who = match seen.app.client_users.get(&user) {
                Some(related) => format!("application {}", related.application),
                None => format!("user {}", shown(&user)),
            };
            around.entry(who).or_default().insert(address.to_string());
        }
    }
    Ok(around)
}
