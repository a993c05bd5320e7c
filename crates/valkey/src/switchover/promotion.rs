//! The promotion: pause writes, wait until the target is in sync, change the roles.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{Instant, timeout};

use super::acknowledgement::AckRequester;
use super::{SwitchoverError, SwitchoverPath, SwitchoverPlan, valkey};
use crate::limits::{COMMAND_TIMEOUT, SWITCHOVER_OBSERVE_LIMIT, SWITCHOVER_POLL};
use crate::server_info::FailoverState;
use crate::{Endpoint, Role, ServerClient, ServerInfo, ValkeyError};

/// Result of a promotion.
pub(super) struct Promoted {
    pub(super) path: SwitchoverPath,
    pub(super) fallback_reason: Option<String>,
    /// Offset of the old primary after it paused writes, if it was read.
    pub(super) old_offset: Option<u64>,
    pub(super) pause: Duration,
    /// Whether the old primary has given up its role. Otherwise its clients must stay paused.
    pub(super) demoted: bool,
}

/// Why the server's own failover did not promote the target.
enum NotPromoted {
    /// The failover did not start, or the target refused it. Pausing writes may work.
    Refused(String),
    /// The target was not in sync in time. Pausing writes would not help.
    TooSlow(String),
    /// It is unknown which server is the primary. Nothing may be changed.
    Unknown(String),
}

/// Promotes the target, which the primary knows as `listed`. After any error except [`SwitchoverError::Unknown`], the
/// old primary stays active and accepts writes.
pub(super) async fn promote(
    plan: &SwitchoverPlan,
    listed: &Endpoint,
    from: &ServerClient,
    to: &ServerClient,
    acks: &mut AckRequester,
) -> Result<Promoted, SwitchoverError> {
    let aborted = |reason| SwitchoverError::Aborted {
        from: plan.from.clone(),
        reason,
    };
    let reason = match promote_by_failover(plan, listed, from, to, acks).await {
        Ok(promoted) => return Ok(promoted),
        Err(NotPromoted::TooSlow(why)) => {
            demote_target(plan, from, to).await;
            return Err(aborted(why));
        }
        Err(NotPromoted::Unknown(why)) => {
            return Err(SwitchoverError::Unknown {
                to: plan.to.clone(),
                reason: why,
            });
        }
        Err(NotPromoted::Refused(why)) => why,
    };
    tracing::warn!(server = %plan.from, reason, "The server refuses FAILOVER; pausing writes instead");
    match promote_by_pausing_writes(plan, from, to, acks).await {
        Ok(mut promoted) => {
            promoted.fallback_reason = Some(reason);
            Ok(promoted)
        }
        Err(why) => {
            resume_clients(from).await;
            demote_target(plan, from, to).await;
            Err(aborted(format!("{why} (before that: {reason})")))
        }
    }
}

/// Ends a pause of writes at once. A server that is a replica by now refuses the writes that were waiting.
pub(super) async fn resume_clients(server: &ServerClient) {
    if let Err(err) = server.client_unpause().await {
        tracing::warn!(server = %server.endpoint(), error = %err, "Cannot resume clients; the pause ends after its timeout");
    }
}

/// Uses the server's own failover: the primary pauses writes, waits for the target, and then both change their roles.
async fn promote_by_failover(
    plan: &SwitchoverPlan,
    listed: &Endpoint,
    from: &ServerClient,
    to: &ServerClient,
    acks: &mut AckRequester,
) -> Result<Promoted, NotPromoted> {
    acks.request().await;
    let start = Instant::now();
    match from.failover_to(listed, plan.pause_limit).await {
        Ok(()) => {}
        Err(err) if err.is_silent() => {
            // The failover may have started. The state of the servers decides below.
            tracing::warn!(server = %plan.from, error = %err, "No answer to FAILOVER");
        }
        Err(err) => return Err(NotPromoted::Refused(err.to_string())),
    }
    let limit = plan.pause_limit + SWITCHOVER_OBSERVE_LIMIT;
    let mut old_offset = None;
    let mut last = String::from("its progress is unknown");
    let (mut old, mut new) = (Poller::new(from), Poller::new(to));
    while start.elapsed() < limit {
        acks.request().await;
        match observe(plan, &mut old, &mut new, SWITCHOVER_OBSERVE_LIMIT).await {
            State::Promoted => {
                return Ok(Promoted {
                    path: SwitchoverPath::ServerFailover,
                    fallback_reason: None,
                    old_offset,
                    pause: start.elapsed(),
                    demoted: true,
                });
            }
            State::InProgress(offset) => old_offset = Some(offset),
            State::StillPrimary => {
                // Either its timeout has passed, or the target refused.
                let why = "the primary aborted its failover".to_owned();
                return Err(if start.elapsed() + SWITCHOVER_POLL >= plan.pause_limit {
                    NotPromoted::TooSlow(format!("the target was not in sync in time: {why}"))
                } else {
                    NotPromoted::Refused(why)
                });
            }
            State::Unknown(why) => last = why,
        }
        tokio::time::sleep(SWITCHOVER_POLL).await;
    }
    if let Err(err) = from.failover_abort().await {
        last = err.to_string();
    }
    // The failover may have completed right before it was aborted.
    match observe_patiently(plan, from, to).await {
        State::Promoted => Ok(Promoted {
            path: SwitchoverPath::ServerFailover,
            fallback_reason: None,
            old_offset,
            pause: start.elapsed(),
            demoted: true,
        }),
        State::StillPrimary => Err(NotPromoted::TooSlow(format!(
            "not complete within {} ms: {last}",
            limit.as_millis()
        ))),
        State::InProgress(_) => Err(NotPromoted::Unknown(last)),
        State::Unknown(why) => Err(NotPromoted::Unknown(why)),
    }
}

/// State of a failover according to both servers.
enum State {
    /// The target is the primary, and the old primary follows it or is down.
    Promoted,
    /// The failover is in progress. Holds the offset of the old primary.
    InProgress(u64),
    /// The old primary is still active, whatever the target reports.
    StillPrimary,
    /// The state is unknown, for this reason.
    Unknown(String),
}

/// A server that is polled.
///
/// A request stays pending until it is answered, even across polls. Otherwise a busy server would never answer in
/// time.
struct Poller<'a> {
    server: &'a ServerClient,
    pending: Option<BoxFuture<'a, Result<ServerInfo, ValkeyError>>>,
}

impl<'a> Poller<'a> {
    const fn new(server: &'a ServerClient) -> Self {
        Self {
            server,
            pending: None,
        }
    }

    /// Returns the answer of the server, if it arrives within `limit`.
    async fn poll(&mut self, limit: Duration) -> Option<Result<ServerInfo, ValkeyError>> {
        let server = self.server;
        let ask = || -> BoxFuture<'a, _> { Box::pin(server.replication()) };
        let pending = self.pending.get_or_insert_with(ask);
        let answer = timeout(limit, pending).await.ok()?;
        self.pending = None;
        Some(answer)
    }
}

/// Reads the state with the regular timeout. No client is waiting at this point, so a busy server gets the time that
/// it needs.
async fn observe_patiently(plan: &SwitchoverPlan, from: &ServerClient, to: &ServerClient) -> State {
    let (mut old, mut new) = (Poller::new(from), Poller::new(to));
    observe(plan, &mut old, &mut new, COMMAND_TIMEOUT).await
}

async fn observe(
    plan: &SwitchoverPlan,
    from: &mut Poller<'_>,
    to: &mut Poller<'_>,
    limit: Duration,
) -> State {
    // Query both servers concurrently with a short timeout, because clients are waiting.
    let (old, new) = tokio::join!(from.poll(limit), to.poll(limit));
    let target_is_primary = matches!(&new, Some(Ok(info)) if info.role == Role::Primary);
    match old {
        Some(Ok(info)) if info.failover != FailoverState::None => State::InProgress(info.offset),
        Some(Ok(info)) if info.role == Role::Primary => State::StillPrimary,
        // The old primary has completed its failover and follows the target. So the target is the primary, even if it
        // does not answer now. If it were demoted, both servers would follow each other.
        Some(Ok(info)) if info.follows() == Some(&plan.to) => State::Promoted,
        Some(Err(ValkeyError::Unreachable { .. })) if target_is_primary => State::Promoted,
        Some(Ok(_)) => State::Unknown("the old primary follows another server".to_owned()),
        Some(Err(err)) => State::Unknown(err.to_string()),
        None => State::Unknown("the old primary does not answer".to_owned()),
    }
}

/// Demotes a target that was promoted after the old primary had aborted the failover.
///
/// No client was directed to the target, so it has no writes of its own. If it does not answer now, Sentinel demotes
/// it later.
///
/// This only happens if the old primary reports that it is active. Otherwise the two servers could follow each other,
/// and none would accept writes.
async fn demote_target(plan: &SwitchoverPlan, from: &ServerClient, to: &ServerClient) {
    let target = to.replication().await;
    if matches!(target, Ok(info) if info.role == Role::Primary)
        && matches!(observe_patiently(plan, from, to).await, State::StillPrimary)
        && let Err(err) = to.replicaof(Some(&plan.from)).await
    {
        tracing::warn!(server = %plan.to, error = %err, "Cannot make the target a replica again");
    }
}

/// Promotes the target without `FAILOVER`: pauses writes, waits until the offsets are equal, and uses `REPLICAOF`.
async fn promote_by_pausing_writes(
    plan: &SwitchoverPlan,
    from: &ServerClient,
    to: &ServerClient,
    acks: &mut AckRequester,
) -> Result<Promoted, String> {
    let start = Instant::now();
    let paused = pause_until_in_sync(plan, from, to, acks).await?;
    if let Err(err) = to.replicaof(None).await
        && !is_primary(to).await
    {
        return Err(err.to_string());
    }
    let pause = start.elapsed();
    // There is no way back from here. The old primary pauses writes until it is a replica.
    let mut demoted = from.replicaof(Some(&plan.to)).await;
    while demoted.is_err() && start.elapsed() < plan.pause_limit {
        tokio::time::sleep(SWITCHOVER_POLL).await;
        demoted = from.replicaof(Some(&plan.to)).await;
    }
    if let Err(err) = &demoted {
        tracing::error!(server = %plan.from, error = %err, "Cannot demote the old primary");
    }
    Ok(Promoted {
        path: SwitchoverPath::PauseAndReplicaof,
        fallback_reason: None,
        old_offset: Some(paused.offset),
        pause,
        demoted: demoted.is_ok(),
    })
}

/// Pauses writes, and waits until the target has them all. Returns the state of the paused primary.
pub(super) async fn pause_until_in_sync(
    plan: &SwitchoverPlan,
    from: &ServerClient,
    to: &ServerClient,
    acks: &mut AckRequester,
) -> Result<ServerInfo, String> {
    let text = |err: ValkeyError| err.to_string();
    let start = Instant::now();
    from.client_pause_write(plan.pause_limit)
        .await
        .map_err(text)?;
    let paused = from.replication().await.map_err(text)?;
    if paused.role != Role::Primary {
        return Err(format!("{} is no longer the primary", plan.from));
    }
    // A third of the pause is reserved for the steps after this one, so that it does not end before them.
    let limit = plan.pause_limit * 2 / 3;
    let mut target = Poller::new(to);
    loop {
        acks.request().await;
        let at = match target.poll(SWITCHOVER_OBSERVE_LIMIT).await {
            Some(Ok(target)) if is_in_sync(&target, &paused) => break,
            Some(Ok(target)) => format!("has {} of {} bytes", target.offset, paused.offset),
            Some(Err(err)) => return Err(err.to_string()),
            None => "does not answer".to_owned(),
        };
        if start.elapsed() >= limit {
            return Err(format!("the target {at} after {} ms", limit.as_millis()));
        }
        tokio::time::sleep(SWITCHOVER_POLL).await;
    }
    Ok(paused)
}

/// Returns whether the target has all data of the paused primary, in the same history.
fn is_in_sync(target: &ServerInfo, paused: &ServerInfo) -> bool {
    target.is_synced_replica() && target.replid == paused.replid && target.offset >= paused.offset
}

async fn is_primary(server: &ServerClient) -> bool {
    server
        .replication()
        .await
        .is_ok_and(|info| info.role == Role::Primary)
}

/// Promotes a replica whose primary is down.
pub(super) async fn promote_orphan(to: &ServerClient) -> Result<Duration, SwitchoverError> {
    let start = Instant::now();
    to.replicaof(None)
        .await
        .map_err(valkey("promoting the replica"))?;
    Ok(start.elapsed())
}
