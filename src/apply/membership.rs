//! Steps that change the members: the membership lease, quorum and write fence, announcements, and pruning.

use anyhow::Context as _;
use futures::future::join_all;

use crate::{
    observe::{lease_owner, sentinels, unit_of_lease},
    unit::{
        connections::{endpoint, sentinel_client, server_client},
        context::Context,
        limits::{LEASE_CONFIRM_LIMIT, LEASE_RENEWAL, LEASE_TTL},
    },
};
use planner::{Observation, UnitName, limits::FENCE_ENGAGED, observation::Lease};
use valkey::{
    Endpoint, ValkeyError,
    lease::LeaseOutcome,
    limits::{SENTINEL_PORT, SERVER_PORT},
    membership,
};

use super::sentinel;

/// Acquires or renews the membership lease, confirmed by a majority of the servers.
pub(super) async fn take_lease(ctx: &mut Context, seen: &Observation) -> anyhow::Result<()> {
    let taken = try_lease(ctx, seen).await;
    // A primary whose write fence is engaged answers and refuses the lease. Waiting would not help, so the planner has
    // to decide without the lease.
    // If the primary is gone or has become a replica, the next observation finds the new one.
    if let Err(error) = &taken
        && matches!(error.downcast_ref(), Some(ValkeyError::NoReplicas { .. }))
    {
        ctx.lease_refused = seen
            .primary()
            .and_then(|primary| seen.host_of(&primary).map(str::to_owned));
        return Ok(());
    }
    taken
}

async fn try_lease(ctx: &Context, seen: &Observation) -> anyhow::Result<()> {
    let credentials = ctx.require_credentials()?;
    let primary = seen.primary().context("no primary answers")?;
    let host = seen
        .host_of(&primary)
        .context("the primary has no address")?;
    let client = server_client(host, credentials).await?;
    let wanted = seen.lease_witnesses();
    let wanted = u64::try_from(wanted).unwrap_or(0);
    if let Some(holder) = client.lease_holder().await?
        && unit_of_lease(ctx, &holder.token).await.is_none()
    {
        tracing::warn!(holder = ?holder.token, "The membership lease names no unit; taking it over");
        client.lease_release(&holder.token).await?;
    }
    let confirmed = client
        .lease_confirm(seen.me.as_str(), LEASE_TTL, wanted, LEASE_CONFIRM_LIMIT)
        .await?;
    anyhow::ensure!(
        confirmed,
        "another unit holds it, or too few replicas acknowledged it"
    );
    Ok(())
}

/// Renews the membership lease right before a step that changes the members.
///
/// If the observation found no lease, because no primary could be asked or its write fence was engaged, this checks
/// that no other unit has acquired the lease since.
///
/// # Errors
///
/// When another unit holds the lease, or this unit has lost it. The members may differ from those in the plan then.
pub(super) async fn verify_lease(ctx: &Context, seen: &Observation) -> anyhow::Result<()> {
    let primary = seen.primary();
    let Some(host) = primary.as_ref().and_then(|primary| seen.host_of(primary)) else {
        // Without a primary, no other unit can have acquired the lease.
        anyhow::ensure!(seen.lease == Lease::Unknown, "no primary answers");
        return Ok(());
    };
    let token = seen.me.as_str();
    let client = server_client(host, ctx.require_credentials()?).await;
    if seen.lease == Lease::Unknown {
        let holder = match client {
            Ok(client) => lease_owner(ctx, &client).await.ok().flatten(),
            Err(_) => None,
        };
        let other = holder.filter(|holder| *holder != seen.me);
        anyhow::ensure!(other.is_none(), "another unit has acquired the lease");
        return Ok(());
    }
    let client = client?;
    match client.lease_renew(token, LEASE_TTL).await {
        Ok(LeaseOutcome::Renewed) => Ok(()),
        Ok(LeaseOutcome::Taken) => anyhow::bail!("this unit has lost the lease"),
        Ok(LeaseOutcome::HeldBy(_)) => anyhow::bail!("another unit has acquired the lease"),
        // A primary whose write fence is engaged rejects writes but still answers questions.
        Err(ValkeyError::NoReplicas { .. }) => {
            let holder = client.lease_holder().await?;
            anyhow::ensure!(
                holder.is_some_and(|holder| holder.token == token),
                "this unit has lost the lease"
            );
            Ok(())
        }
        Err(error) => Err(error.into()),
    }
}

/// Renews the membership lease for as long as this future is polled, if this unit holds the lease.
///
/// Only returns if the lease is lost. If the primary does not answer for a while, it is asked again.
pub(super) fn renew_lease(
    ctx: &Context,
    seen: &Observation,
) -> impl Future<Output = anyhow::Error> + 'static {
    let credentials = ctx.credentials.clone();
    let token = seen.me.as_str().to_owned();
    let hosts = seen.member_hosts();
    let held = seen.lease == Lease::Mine;
    async move {
        let Some(credentials) = credentials.filter(|_| held) else {
            return std::future::pending().await;
        };
        loop {
            let before = tokio::time::Instant::now();
            tokio::time::sleep(LEASE_RENEWAL).await;
            // The machine was frozen. Its server may be a replaced primary by now, which would grant the lease again.
            if before.elapsed() >= LEASE_TTL {
                return anyhow::anyhow!("this unit has lost the lease");
            }
            // A switchover may change the primary in the meantime. Only the current primary accepts the write.
            for host in &hosts {
                let Ok(client) = server_client(host, &credentials).await else {
                    continue;
                };
                match client.lease_renew(&token, LEASE_TTL).await {
                    Ok(LeaseOutcome::HeldBy(_)) => {
                        return anyhow::anyhow!("another unit has acquired the lease");
                    }
                    Ok(_) => break,
                    Err(_) => {}
                }
            }
        }
    }
}

/// Releases the membership lease. If the primary does not answer, the lease expires.
pub(super) async fn release_lease(ctx: &Context, seen: &Observation) -> anyhow::Result<()> {
    let credentials = ctx.require_credentials()?;
    let Some(primary) = seen.primary() else {
        return Ok(());
    };
    let Some(host) = seen.host_of(&primary) else {
        return Ok(());
    };
    match server_client(host, credentials).await {
        Ok(client) => client
            .lease_release(seen.me.as_str())
            .await
            .map(drop)
            .or_else(|error| match error {
                ValkeyError::NoReplicas { .. } | ValkeyError::ReadOnly { .. } => Ok(()),
                error => Err(error.into()),
            }),
        Err(_) => Ok(()),
    }
}

/// Returns the endpoints of `units` on `port`.
pub(super) fn endpoints<'a>(
    seen: &Observation,
    units: impl IntoIterator<Item = &'a UnitName>,
    port: u16,
) -> anyhow::Result<Vec<Endpoint>> {
    units
        .into_iter()
        .filter_map(|unit| seen.host_of(unit))
        .map(|host| endpoint(host, port))
        .collect()
}

/// Sets the quorum on the Sentinels of the units `on`, in parallel.
pub(super) async fn set_quorum(
    ctx: &Context,
    seen: &Observation,
    on: &[UnitName],
    quorum: usize,
) -> anyhow::Result<()> {
    let credentials = ctx.require_credentials()?;
    let quorum = u64::try_from(quorum)?;
    let set = on
        .iter()
        .filter_map(|unit| seen.host_of(unit))
        .map(|host| async move {
            let client = sentinel_client(host, credentials).await?;
            client
                .set_quorum(quorum)
                .await
                .with_context(|| format!("Sentinel at {host}"))
        });
    join_all(set).await.into_iter().collect()
}

/// Sets `min-replicas-to-write` on the servers of the units `on`, in parallel.
pub(super) async fn set_min_replicas(
    ctx: &Context,
    seen: &Observation,
    on: &[UnitName],
    value: usize,
) -> anyhow::Result<()> {
    let credentials = ctx.require_credentials()?;
    let is_engaged = seen
        .server(&seen.me)
        .is_some_and(|it| it.min_replicas == Some(FENCE_ENGAGED));
    if is_engaged && value > 0 && on.contains(&seen.me) && seen.serving().contains(&seen.me) {
        let workload = ctx.require_workload()?;
        Box::pin(sentinels::outwait_election(
            &workload,
            &ctx.juju.address,
            credentials,
        ))
        .await?;
    }
    let value = &value.to_string();
    let set = on
        .iter()
        .filter_map(|unit| seen.host_of(unit))
        .map(|host| async move {
            let client = server_client(host, credentials).await?;
            client
                .config_set(&[("min-replicas-to-write", value)])
                .await
                .with_context(|| format!("server at {host}"))
        });
    join_all(set).await.into_iter().collect()
}

/// Returns the membership with `primary` as its primary. Members count even if they do not answer.
fn effective_members_with(
    seen: &Observation,
    primary: &UnitName,
    members: &[UnitName],
) -> anyhow::Result<membership::Membership> {
    let host = seen
        .host_of(primary)
        .context("the primary has no address")?;
    let replicas = members.iter().filter(|unit| *unit != primary);
    Ok(membership::Membership::new(
        endpoint(host, SERVER_PORT)?,
        endpoints(seen, replicas, SERVER_PORT)?,
        endpoints(seen, members, SENTINEL_PORT)?,
    ))
}

/// Announces the local Sentinel to the others, and the others to the local one.
pub(super) async fn announce(ctx: &Context, seen: &Observation) -> anyhow::Result<()> {
    let mut members = seen.members();
    if !members.contains(&seen.me) {
        members.push(seen.me.clone());
    }
    let primary = seen.primary_or_named().context("no primary answers")?;
    let mut effective_members = effective_members_with(seen, &primary, &members)?;
    let local = endpoint(&seen.local.address, SENTINEL_PORT)?;
    // The local Sentinel may have been started after the observation.
    if !effective_members.sentinels.contains(&local) {
        effective_members.sentinels.push(local.clone());
    }
    let replica = endpoint(&seen.local.address, SERVER_PORT)?;
    if replica != effective_members.primary && !effective_members.replicas.contains(&replica) {
        effective_members.replicas.push(replica);
    }
    membership::announce(&local, &effective_members, ctx.require_credentials()?).await?;
    Ok(())
}

/// Prunes departed members from the Sentinels of `remaining`, one after another.
pub(super) async fn prune(
    ctx: &mut Context,
    seen: &Observation,
    remaining: &[UnitName],
) -> anyhow::Result<()> {
    let primary = seen.primary().context("no primary answers")?;
    let mut effective_members = effective_members_with(seen, &primary, remaining)?;
    effective_members.copying = endpoints(seen, &seen.copying(), SERVER_PORT)?;
    let credentials = ctx.require_credentials()?.clone();
    let report = membership::prune(&effective_members, &credentials, &mut ctx.unproven).await?;
    if !report.skipped.is_empty() {
        let skipped: Vec<String> = report.skipped.iter().map(ToString::to_string).collect();
        tracing::warn!(
            skipped = skipped.join(","),
            "Skipped Sentinels that do not answer"
        );
    }
    Ok(())
}

/// Makes the local Sentinel monitor the primary again after it has lost its state.
pub(super) async fn monitor(ctx: &Context, primary: &str, quorum: usize) -> anyhow::Result<()> {
    let credentials = ctx.require_credentials()?;
    let client = sentinel_client(&ctx.juju.address, credentials).await?;
    client
        .monitor(&endpoint(primary, SERVER_PORT)?, u64::try_from(quorum)?)
        .await?;
    sentinel::tune_sentinel(ctx).await
}
