//! Steps that change the primary or what a server replicates from.

use anyhow::Context as _;
use futures::future::join_all;
use tracing::{info, warn};

use crate::{
    data::{history, terms},
    settings,
    tls::members::set_failover_timeout,
    unit::{
        connections::{endpoint, sentinel_client, server_client},
        context::Context,
        limits::UNCHANGED_PATIENCE,
    },
};
use planner::{Observation, UnitName, numbers::majority, peer_data::BootstrapReason};
use valkey::{
    Endpoint, ServerClient, ValkeyError,
    configuration::{AFTER_SYNC, TLS_REPLICATION},
    limits::{SENTINEL_PORT, SERVER_PORT},
    switchover::{self, SwitchoverPlan, SwitchoverRecord},
};

use super::membership::endpoints;

/// Allows or forbids the promotion of the local server.
pub(super) async fn set_promotable(ctx: &Context, promotable: bool) -> anyhow::Result<()> {
    let client = server_client(&ctx.juju.address, ctx.require_credentials()?).await?;
    let mut refusal = Ok(());
    if promotable {
        // After this acknowledgement the primary sends its writes, and no longer only lists the replica as online.
        let server = endpoint(&ctx.juju.address, SERVER_PORT)?;
        switchover::acknowledge_now(&server, ctx.require_credentials()?).await;
        // A server that may become the primary has to log its writes, even if no hook runs. This comes first, because
        // the watcher tries again only until the priority is set.
        refusal = apply_after_sync(ctx, &client).await?;
    }
    let priority = if promotable { "100" } else { "0" };
    client.config_set(&[("replica-priority", priority)]).await?;
    Ok(refusal?)
}

/// Applies the settings that a replica gets once it has its data. Returns the first refusal, and fails if the server is
/// silent.
async fn apply_after_sync(
    ctx: &Context,
    client: &ServerClient,
) -> anyhow::Result<Result<(), ValkeyError>> {
    let mut refusal = Ok(());
    for (name, value) in &settings::wanted(ctx).await.runtime {
        if AFTER_SYNC.contains(&name.as_str()) {
            match client.config_set(&[(name, value)]).await {
                Err(error) if error.is_silent() => return Err(error.into()),
                // A replica without a log is still better than none.
                answer => refusal = refusal.and(answer),
            }
        }
    }
    Ok(refusal)
}

/// Applies the settings that a running server and Sentinel can change.
pub(super) async fn apply_settings(ctx: &Context) -> anyhow::Result<()> {
    let credentials = ctx.require_credentials()?;
    let settings = settings::wanted(ctx).await;
    let client = server_client(&ctx.juju.address, credentials).await?;
    let names: Vec<&str> = settings.runtime.keys().map(String::as_str).collect();
    let before = client.config_get(&names).await?;
    let info = client.replication().await?;
    let has_data = info.link.as_ref().is_none_or(|link| link.up);
    for (name, value) in &settings.runtime {
        if !has_data && AFTER_SYNC.contains(&name.as_str()) {
            continue;
        }
        // A server that was built without TLS does not know its settings.
        if before.get(name).is_none_or(|before| before == value) {
            continue;
        }
        client
            .config_set(&[(name, value)])
            .await
            .with_context(|| format!("the server rejects {name} = {value:?}"))?;
    }
    let announced = settings.runtime.get(settings::ANNOUNCED);
    let with_tls = settings.runtime.get(TLS_REPLICATION).map(|it| it == "yes");
    let info = client.replication().await?;
    let link = info.link.as_ref();
    if let Some((link, primary)) = link.and_then(|link| Some((link, link.primary.as_ref()?)))
        && let Some(with_tls) = with_tls.filter(|it| !link.has_right_port(client.endpoint(), *it))
    {
        calm_sentinels(ctx, with_tls).await;
        // It resumes on the other port where it was. Only the elector may attach a server that it may just have detached.
        let own = endpoint(&ctx.juju.address, SERVER_PORT)?;
        let is_elected = terms::is_elected(ctx).await;
        client
            .replicaof(Some(if is_elected { &own } else { primary }))
            .await?;
    } else if announced.is_some() && before.get(settings::ANNOUNCED) != announced {
        client.reconnect_to_primary().await?;
    }
    let sentinel = sentinel_client(&ctx.juju.address, credentials).await?;
    let down_after = settings.down_after_ms.to_string();
    sentinel
        .set(&[("down-after-milliseconds", &down_after)])
        .await?;
    Ok(())
}

/// Keeps Sentinels that have not changed yet from sending a replica back to the port that it has left.
///
/// A Sentinel does so after its time limit for failovers, and again each time the replica has returned. If no hook runs on
/// its unit, this would never end. The next hook there restores the limit.
async fn calm_sentinels(ctx: &Context, tls: bool) {
    let peers = ctx.juju.peers.values();
    let hosts = peers.filter_map(|unit| unit.data.address.as_deref());
    let calmed = hosts.map(|host| set_failover_timeout(ctx, host, UNCHANGED_PATIENCE, Some(!tls)));
    join_all(calmed).await;
}

/// Makes the local server a replica of `primary`, if that one is still a primary. A stale primary also follows one that
/// does not answer.
pub(super) async fn follow(ctx: &Context, primary: &str) -> anyhow::Result<()> {
    let credentials = ctx.require_credentials()?;
    anyhow::ensure!(primary != ctx.juju.address, "a server cannot follow itself");
    let client = server_client(&ctx.juju.address, credentials).await?;
    let stale = client.replication().await?.role == valkey::Role::Primary;
    // The roles may have changed since the observation. Following a replica would build a chain.
    // A stale primary must stop accepting writes even if the new primary does not answer.
    let other = async {
        let other = server_client(primary, credentials).await?;
        anyhow::Ok(other.replication().await?.role)
    };
    match other.await {
        Ok(role) => anyhow::ensure!(
            role == valkey::Role::Primary,
            "{primary} is no longer a primary"
        ),
        Err(error) if stale => warn!(
            primary,
            error = format!("{error:#}"),
            "The new primary does not answer; following it anyway"
        ),
        Err(error) => return Err(error),
    }
    // The full sync discards what this server has accepted as a stale primary. Until then it must not be promoted.
    client.config_set(&[("replica-priority", "0")]).await?;
    client
        .replicaof(Some(&endpoint(primary, SERVER_PORT)?))
        .await?;
    if stale {
        // Clients that stay connected would read old data, and all their writes would fail. After a reconnect they find
        // the primary.
        match client.kill_clients().await {
            Ok(closed) => info!(closed, "Disconnected the clients of a stale primary"),
            Err(error) => warn!(
                error = format!("{error:#}"),
                "Cannot disconnect the clients of a stale primary"
            ),
        }
    }
    Ok(())
}

/// Builds the plan for a change of the primary.
fn plan(
    seen: &Observation,
    from: Endpoint,
    to: &UnitName,
    leaving: bool,
) -> anyhow::Result<SwitchoverPlan> {
    // Include units that have joined since this hook read the databags: their Sentinels vote and have to be notified.
    let members = seen.effective_members();
    let target = endpoint(
        seen.host_of(to).context("the target has no address")?,
        SERVER_PORT,
    )?;
    let others: Vec<Endpoint> = endpoints(seen, &members, SERVER_PORT)?
        .into_iter()
        .filter(|other| *other != from && *other != target)
        .collect();
    let sentinels = endpoints(seen, &members, SENTINEL_PORT)?;
    let answering = members
        .iter()
        .filter(|unit| seen.monitor(unit).is_some())
        .count();
    let mut plan = SwitchoverPlan::new(from, target, others, sentinels);
    plan.leaving = endpoints(seen, &seen.departing_units(), SERVER_PORT)?;
    // Without a majority, the Sentinels cannot elect another primary either, so there is no competing election. The
    // departure of a unit must not depend on peers that are gone.
    plan.allow_minority = leaving && answering < majority(members.len());
    Ok(plan)
}

/// Switches over from one unit to another, and records the change in the history.
pub(super) async fn switch_over(
    ctx: &mut Context,
    seen: &Observation,
    from: &UnitName,
    to: &UnitName,
    leaving: bool,
) -> anyhow::Result<history::Entry> {
    let source = endpoint(
        seen.host_of(from).context("the primary has no address")?,
        SERVER_PORT,
    )?;
    let plan = plan(seen, source, to, leaving)?;
    let record = if seen.is_elected() {
        Box::pin(super::gateway::switch_over(
            &plan,
            to,
            ctx.require_credentials()?,
        ))
        .await?
    } else {
        switchover::switch_over(&plan, ctx.require_credentials()?).await?
    };
    finish(ctx, seen, &record, true).await
}

/// Promotes a replica of a primary that is gone.
pub(super) async fn promote(
    ctx: &mut Context,
    seen: &Observation,
    to: &UnitName,
) -> anyhow::Result<history::Entry> {
    let old = seen
        .previous_primary(to)
        .context("the old primary is unknown")?;
    let mut plan = plan(seen, endpoint(&old, SERVER_PORT)?, to, false)?;
    // The planner chooses a departing unit only if it has the best copy. It switches over before it leaves.
    plan.leaving.retain(|departing| *departing != plan.to);
    // A replica that was never made promotable may write no log yet, and no hook may come to change that.
    if seen.server(to).is_some_and(|server| server.priority == 0) {
        let client = server_client(plan.to.host(), ctx.require_credentials()?).await?;
        if let Err(error) = apply_after_sync(ctx, &client).await? {
            warn!(unit = %to, %error, "The next primary rejects a setting");
        }
    }
    let record = switchover::promote_best(&plan, ctx.require_credentials()?).await?;
    finish(ctx, seen, &record, false).await
}

/// Notifies the Sentinels of a switchover whose caller died before it was complete.
pub(super) async fn complete(
    ctx: &Context,
    seen: &Observation,
    to: &UnitName,
) -> anyhow::Result<()> {
    let primary = endpoint(
        seen.host_of(to).context("the primary has no address")?,
        SERVER_PORT,
    )?;
    let sentinels = endpoints(seen, &seen.effective_members(), SENTINEL_PORT)?;
    // If too few Sentinels are left for a vote, only the order of a person counts.
    let ordered = seen.app.bootstrap.as_ref().is_some_and(|bootstrap| {
        bootstrap.reason == BootstrapReason::Override && !bootstrap.done && bootstrap.unit == *to
    });
    switchover::complete_hello(&primary, &sentinels, ordered, ctx.require_credentials()?).await?;
    Ok(())
}

async fn finish(
    ctx: &mut Context,
    seen: &Observation,
    record: &SwitchoverRecord,
    planned: bool,
) -> anyhow::Result<history::Entry> {
    info!(
        from = %record.from, to = %record.to, path = ?record.path, pause_ms = record.phases.pause_ms,
        votes = record.tally.votes, epoch = record.tally.epoch, "The primary has changed"
    );
    let entry = history::Entry::of_record(record, planned, |host| seen.show_host(host));
    ctx.juju.mine.last_change = serde_json::to_string(&entry).ok();
    // The primary has changed already. A disk that cannot store the record does not undo that.
    if let Err(error) = history::append(&ctx.require_workload()?, entry.clone()).await {
        warn!(
            error = format!("{error:#}"),
            "Cannot record the change of the primary"
        );
    }
    Ok(entry)
}
