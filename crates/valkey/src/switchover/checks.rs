//! Checks before a switchover and verification after it.

use futures::future::join_all;
use tokio::time::Instant;

use super::acknowledgement::AckRequester;
use super::brake::Brake;
use super::promotion::Promoted;
use super::{SwitchoverError, SwitchoverPlan, incomplete, unsuitable, valkey};
use crate::limits::{
    ORPHAN_DRAIN_LIMIT, ORPHAN_STILL, SWITCHOVER_POLL, SWITCHOVER_PROOF_LIMIT,
    SWITCHOVER_SYNC_LIMIT,
};
use crate::server_info::FailoverState;
use crate::{Endpoint, Role, ServerClient, ServerInfo};

/// Checks that both servers are ready for the switchover, and lets the target catch up. Changes nothing that lasts.
///
/// Returns the target with the port by which the primary knows it.
pub(super) async fn check_servers(
    plan: &SwitchoverPlan,
    from: &ServerClient,
    to: &ServerClient,
    acks: &mut AckRequester,
    brake: &mut Brake<'_>,
) -> Result<Endpoint, SwitchoverError> {
    let (old, new) = tokio::join!(from.info(), to.info());
    let old = old.map_err(valkey("asking the primary"))?;
    let new = new.map_err(valkey("asking the target"))?;
    if plan.leaving.contains(&plan.to) {
        return Err(unsuitable(&plan.to, "it is a departing unit"));
    }
    if old.role != Role::Primary {
        return Err(unsuitable(&plan.from, "it is not the primary"));
    }
    if old.failover != FailoverState::None {
        return Err(unsuitable(&plan.from, "it has a failover in progress"));
    }
    if new.follows() != Some(&plan.from) {
        return Err(unsuitable(&plan.to, "it does not follow the primary"));
    }
    if !new.is_synced_replica() {
        return Err(unsuitable(
            &plan.to,
            "its link is down or its synchronisation is not complete",
        ));
    }
    brake.catch_up(SWITCHOVER_SYNC_LIMIT).await;
    brake
        .during(wait_until_target_is_in_sync(plan, from, acks, old.offset))
        .await
}

/// Waits until the target has acknowledged everything up to `offset` to the primary.
///
/// This happens before the vote. It detects a target that does not answer or receives no writes while no client is
/// waiting, instead of by aborting the failover. Before its first acknowledgement, a replica counts as online but
/// receives no new writes. A target that is behind under load gets time for as long as it makes progress.
async fn wait_until_target_is_in_sync(
    plan: &SwitchoverPlan,
    from: &ServerClient,
    acks: &mut AckRequester,
    offset: u64,
) -> Result<Endpoint, SwitchoverError> {
    let start = Instant::now();
    let (mut acknowledged, mut since) = (0, start);
    loop {
        acks.request().await;
        let info = from
            .replication()
            .await
            .map_err(valkey("asking the primary"))?;
        let target = info
            .replicas
            .iter()
            .find(|replica| replica.address == plan.to);
        let reason = match target {
            None => {
                return Err(unsuitable(
                    &plan.to,
                    "the primary does not list it as a replica",
                ));
            }
            Some(replica) if !replica.is_online() => {
                let reason = format!("the primary reports it as {}", replica.state);
                return Err(unsuitable(&plan.to, &reason));
            }
            Some(replica) if replica.is_streaming() && replica.offset >= offset => {
                return Ok(plan.to.for_peer(replica.tls));
            }
            Some(replica) => {
                if replica.offset > acknowledged {
                    (acknowledged, since) = (replica.offset, Instant::now());
                }
                format!(
                    "it has acknowledged {} of {offset} bytes, {} s ago",
                    replica.offset, replica.lag_s
                )
            }
        };
        if since.elapsed() >= plan.pause_limit || start.elapsed() >= SWITCHOVER_SYNC_LIMIT {
            return Err(unsuitable(&plan.to, &reason));
        }
        tokio::time::sleep(SWITCHOVER_POLL).await;
    }
}

/// Waits until the replicas of a dead primary have read everything that it sent them.
///
/// A promotion discards unread data in the replica's connection. When a replica has read everything, it reports its
/// link as down. If the primary's machine disappeared, the connection is not closed, and the stream counts as read
/// when the offset no longer changes.
async fn wait_until_stream_is_read(servers: impl Iterator<Item = &ServerClient>) {
    join_all(servers.map(async |server| {
        let start = Instant::now();
        let mut seen = (0, Instant::now());
        while start.elapsed() < ORPHAN_DRAIN_LIMIT {
            let asked = Instant::now();
            let Ok(info) = server.replication().await else {
                return;
            };
            // A server that took so long to answer was busy and has read nothing, so an unchanged offset means
            // nothing.
            if info.offset != seen.0 || asked.elapsed() >= ORPHAN_STILL / 2 {
                seen = (info.offset, Instant::now());
            }
            if info.link.is_none_or(|link| !link.up) || seen.1.elapsed() >= ORPHAN_STILL {
                return;
            }
            tokio::time::sleep(SWITCHOVER_POLL).await;
        }
    }))
    .await;
}

/// Checks that no other reachable replica has more data than the target.
pub(super) async fn check_best_replica(
    plan: &SwitchoverPlan,
    to: &ServerClient,
    others: &[Option<ServerClient>],
) -> Result<(), SwitchoverError> {
    wait_until_stream_is_read([to].into_iter().chain(others.iter().flatten())).await;
    let target = to.info().await.map_err(valkey("asking the target"))?;
    if plan.leaving.contains(&plan.to) {
        return Err(unsuitable(&plan.to, "it is a departing unit"));
    }
    if target.role != Role::Replica {
        return Err(unsuitable(&plan.to, "it is not a replica"));
    }
    if target.loading.is_some() || target.link.as_ref().is_some_and(|link| link.sync.is_some()) {
        return Err(unsuitable(&plan.to, "its data set is not complete"));
    }
    for other in others.iter().flatten() {
        let Ok(info) = other.replication().await else {
            continue;
        };
        if info.replid == target.replid && info.offset > target.offset {
            let reason = format!(
                "{} has {} bytes of the same history, but it has only {}",
                other.endpoint(),
                info.offset,
                target.offset
            );
            return Err(unsuitable(&plan.to, &reason));
        }
    }
    Ok(())
}

/// Verifies the roles, and that the new primary's history starts at or after the end of the old one.
///
/// Returns the last offset of the old primary and the first one of the new primary, in bytes.
pub(super) async fn verify(
    plan: &SwitchoverPlan,
    from: &ServerClient,
    to: &ServerClient,
    promoted: &Promoted,
) -> Result<(u64, u64), SwitchoverError> {
    let start = Instant::now();
    loop {
        let (old, new) = tokio::join!(from.replication(), to.replication());
        let problem = match (&old, &new) {
            (_, Err(err)) | (Err(err), Ok(_)) => err.to_string(),
            (_, Ok(new)) if new.role != Role::Primary => {
                return Err(incomplete(plan, "it reports itself as a replica"));
            }
            (Ok(old), Ok(new)) if old.follows() == Some(&plan.to) => {
                // If the old primary resumed with a partial resynchronisation, it reports where its own history
                // ended.
                let resumed = old.is_synced_replica() && old.replid == new.replid;
                let ended = if resumed {
                    Some(history_start(old))
                } else {
                    None
                };
                if let Some(ended) = ended.or(promoted.old_offset.filter(|_| resumed)) {
                    return compare(
                        plan,
                        promoted.old_offset.map_or(ended, |o| o.max(ended)),
                        new,
                    );
                }
                "the old primary is not connected to it yet".to_owned()
            }
            (Ok(_), Ok(_)) => "the old primary does not follow it".to_owned(),
        };
        if start.elapsed() >= SWITCHOVER_PROOF_LIMIT {
            // The offset that was read while writes were paused is also a proof.
            return match (promoted.old_offset, &new) {
                (Some(offset), Ok(new)) => {
                    compare(plan, offset, new)?;
                    Err(incomplete(plan, &problem))
                }
                _ => Err(incomplete(plan, &problem)),
            };
        }
        tokio::time::sleep(SWITCHOVER_POLL).await;
    }
}

fn compare(
    plan: &SwitchoverPlan,
    old: u64,
    new: &ServerInfo,
) -> Result<(u64, u64), SwitchoverError> {
    let began = history_start(new);
    if began >= old {
        Ok((old, began))
    } else {
        let reason = format!("its history starts at {began} bytes, but the old primary had {old}");
        Err(incomplete(plan, &reason))
    }
}

/// Returns the offset at which the current history of a server started, in bytes.
pub(super) fn history_start(info: &ServerInfo) -> u64 {
    info.second_repl_offset
        .map_or(info.offset, |first| first.saturating_sub(1))
}
