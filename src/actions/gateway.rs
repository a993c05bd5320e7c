//! What action `verify` finds out about the gateways and durable writes.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use tokio::time::timeout;

use crate::{
    pods::services::Findings,
    unit::{
        connections::server_client,
        context::{Context, shown},
    },
};
use planner::{Observation, UnitName, durable::Promise};
use valkey::{limits::CONNECT_TIMEOUT, names};

/// Adds gateways that take no connection, a promise that does not hold, and the clients that go around it.
pub(super) async fn check(ctx: &Context, seen: &Observation, found: &mut Findings) {
    let Some(port) = ctx.options.gateway_port else {
        return;
    };
    let port = port.saturating_add(ctx.closes_plain_ports().into());
    let members = seen.members();
    let closed = join_all(members.iter().map(async |unit| {
        let opened = timeout(
            CONNECT_TIMEOUT,
            ctx.network.relay_to(seen.host_of(unit)?, port),
        )
        .await;
        (!matches!(opened, Ok(Ok(_))))
            .then(|| format!("the gateway of {unit} takes no connection on port {port}"))
    }));
    found.wrong.extend(closed.await.into_iter().flatten());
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
