//! Makes Sentinels that do not take the charm's hello message adopt the new primary, by a failover of their own.
//!
//! Nothing promises that a Sentinel takes a hello message from a client. Left alone, it would soon replace the old
//! primary, and prefer a replica of the new one: the last offset that it knows of that is higher. So the other replicas
//! get a worse priority, and one Sentinel is asked for a failover as soon as all know that. It promotes the server that
//! is the primary already, which changes no data, and tells the others.
//!
//! The other replicas stay promotable, because the new primary may fail. They keep the worse priority if the Sentinels do
//! not finish in time, so that a later failover has the same result. Each unit restores its own once there is agreement.
//!
//! Source: `sentinelSelectReplica` and `sentinelRefreshInstanceInfo` in Valkey's `sentinel.c`.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::connect;
use crate::limits::{MEMBERSHIP_POLL, PRIORITY_PROMOTABLE};
use crate::sentinel::SentinelFailover;
use crate::{Credentials, Endpoint, PrimaryView, ReplicaView, Role, SentinelClient};

/// Longest wait for the Sentinels. They learn a priority within a second, or within ten right after their start, and
/// the failover takes up to three more.
const ADOPTION_LIMIT: Duration = Duration::from_secs(15);

/// What one Sentinel knows.
struct Knowledge<'a> {
    sentinel: &'a SentinelClient,
    primary: PrimaryView,
    replicas: Vec<ReplicaView>,
}

impl<'a> Knowledge<'a> {
    async fn of(sentinel: &'a SentinelClient) -> Option<Self> {
        let replicas = sentinel.replicas().await.ok()?;
        // This comes last, so that it is newest when a failover is asked for.
        let primary = sentinel.primary().await.ok()??;
        Some(Self {
            sentinel,
            primary,
            replicas,
        })
    }

    /// Returns whether a failover of this Sentinel would promote `server` and no other, given that no priority has changed
    /// for the time `unchanged`.
    fn would_promote(&self, server: &Endpoint, unchanged: Duration) -> bool {
        let up = self.replicas.iter().filter(|it| !it.flags.is_down());
        let (chosen, others): (Vec<_>, Vec<_>) = up.partition(|it| it.address == *server);
        let [chosen] = chosen[..] else { return false };
        let is_worse = |other: &&ReplicaView| {
            let is_current = Duration::from_millis(other.info_age_ms) < unchanged;
            is_current && (other.priority == 0 || other.priority > chosen.priority)
        };
        chosen.priority > 0 && !chosen.flags.is_disconnected() && others.iter().all(is_worse)
    }
}

/// Makes `sentinels` name `primary`. Returns the epoch of that configuration, or `None` if none names it in time.
///
/// Sentinel closes the connections of clients to `primary` and to its replicas, also those of the caller.
pub(super) async fn adopt(
    primary: &Endpoint,
    sentinels: &[&SentinelClient],
    credentials: &Credentials,
) -> Option<u64> {
    let start = Instant::now();
    let mut others = BTreeSet::new();
    let (mut epoch, mut changed_at) = (None, start);
    while start.elapsed() < ADOPTION_LIMIT {
        let unchanged = changed_at.elapsed();
        let known = join_all(sentinels.iter().map(|sentinel| Knowledge::of(sentinel))).await;
        let known: Vec<Knowledge<'_>> = known.into_iter().flatten().collect();
        let mut agreeing = known.iter().filter(|it| it.primary.address == *primary);
        if let Some(first) = agreeing.next() {
            epoch = Some(first.primary.config_epoch);
            if agreeing.count() + 1 == known.len() {
                break;
            }
        } else if !known
            .iter()
            .any(|it| it.primary.flags.failover_in_progress())
        {
            let listed = known.iter().flat_map(|it| &it.replicas);
            let (own, listed): (Vec<_>, Vec<_>) = listed.partition(|it| it.address == *primary);
            // A primary reports no priority, so the Sentinels keep the last one that they know.
            let best = own.iter().map(|it| it.priority).max().unwrap_or_default();
            let best = best.max(PRIORITY_PROMOTABLE.into());
            let listed = listed.into_iter().filter(|it| !it.flags.is_down());
            others.extend(listed.map(|it| it.address.clone()));
            if change_priorities(&others, 1..=best, best.saturating_add(1), credentials).await {
                changed_at = Instant::now();
            } else if known.iter().all(|it| it.would_promote(primary, unchanged))
                && let Some(first) = known.first()
            {
                // Any Sentinel may begin a failover at the same time, and all would make the same choice now.
                fail_over(first, primary, credentials).await?;
            }
        }
        sleep(MEMBERSHIP_POLL).await;
    }
    if epoch.is_some() {
        let usual = u64::from(PRIORITY_PROMOTABLE);
        change_priorities(&others, usual + 1..=u64::MAX, usual, credentials).await;
    }
    epoch
}

/// Asks a Sentinel for a failover, unless it knows more than `before`. Returns `None` if `primary` is none any more.
async fn fail_over(
    before: &Knowledge<'_>,
    primary: &Endpoint,
    credentials: &Credentials,
) -> Option<()> {
    let server = connect(primary, credentials).await.ok()?;
    (server.replication().await.ok()?.role == Role::Primary).then_some(())?;
    // Another unit may do the same. A second failover would replace the new primary.
    let is_unchanged = Knowledge::of(before.sentinel).await.is_some_and(|now| {
        now.primary.address == before.primary.address
            && !now.primary.flags.failover_in_progress()
            && now.would_promote(primary, Duration::MAX)
    });
    if is_unchanged && let Err(err) = before.sentinel.failover(SentinelFailover::Plain).await {
        tracing::info!(sentinel = %before.sentinel.endpoint(), error = %err, "Sentinel begins no failover now");
    }
    Some(())
}

/// Gives the priority `new` to those `servers` that have one of `old`. Returns whether there were any.
///
/// A server that does not answer keeps its priority, which the Sentinels report.
async fn change_priorities(
    servers: &BTreeSet<Endpoint>,
    old: RangeInclusive<u64>,
    new: u64,
    credentials: &Credentials,
) -> bool {
    let new = new.to_string();
    let changed = join_all(servers.iter().map(async |endpoint| {
        let server = connect(endpoint, credentials).await.ok()?;
        let priority = server.replication().await.ok()?.priority?;
        old.contains(&priority).then_some(())?;
        if let Err(err) = server.config_set(&[("replica-priority", &new)]).await {
            tracing::warn!(server = %endpoint, error = %err, "Cannot set replica-priority");
        }
        Some(())
    }));
    changed.await.contains(&Some(()))
}
