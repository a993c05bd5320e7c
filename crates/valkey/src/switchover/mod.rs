//! Switchover: a planned change of the primary that loses no acknowledged write.
//!
//! A switchover has these steps:
//!
//! 1. Check the servers and Sentinels, and slow writes down if the target is far behind.
//! 2. Win the votes of a majority of the Sentinels, so that none of them starts a failover at the same time.
//! 3. Pause writes until the target is in sync and no disk is busy, and run `FAILOVER` on the primary.
//! 4. Publish the new primary to every Sentinel, with the epoch that was won. If they ignore that, they adopt it by
//!    a failover of their own.
//! 5. Reconfigure the other replicas to follow the new primary.
//! 6. Verify the result.
//!
//! If a step before the promotion fails, the old primary stays active. After the promotion there is no way back. If
//! the caller fails then, [`complete_hello`] finishes its work.

mod acknowledgement;
mod adoption;
mod brake;
mod checks;
mod election;
mod promotion;
mod record;
mod sentinels;

use std::time::Duration;

use futures::future::{join, join_all};
use tokio::time::Instant;

pub use election::{proclaim, switch_over_by_election};
pub use record::{
    Phases, SwitchoverError, SwitchoverPath, SwitchoverPlan, SwitchoverRecord, Tally,
};
pub use sentinels::random_id;

use crate::limits::{PRIORITY_NEVER, PRIORITY_PROMOTABLE};
use crate::server_info::FailoverState;
use crate::{Credentials, Endpoint, InternalUser, Role, ServerClient, ValkeyError};
use acknowledgement::AckRequester;
use brake::Brake;
use checks::{check_best_replica, check_servers, history_start, verify};
use promotion::{promote, promote_orphan, resume_clients};
use sentinels::Sentinels;

/// Makes `plan.to` the primary instead of `plan.from`.
///
/// # Errors
///
/// [`SwitchoverError`]; [`SwitchoverError::is_promoted`] returns whether the target is already the primary.
pub async fn switch_over(
    plan: &SwitchoverPlan,
    credentials: &Credentials,
) -> Result<SwitchoverRecord, SwitchoverError> {
    let start = Instant::now();
    let ((from, to), sentinels, others, mut acks) = tokio::join!(
        async {
            tokio::join!(
                connect(&plan.from, credentials),
                connect(&plan.to, credentials)
            )
        },
        Sentinels::gather(&plan.sentinels, credentials),
        connect_all(&plan.others, credentials),
        AckRequester::connect(&plan.to, credentials),
    );
    let from = from.map_err(valkey("connecting to the primary"))?;
    let to = to.map_err(valkey("connecting to the target"))?;
    let mut brake = Brake::new(&from, &to);
    let listed = check_servers(plan, &from, &to, &mut acks, &mut brake).await?;
    sentinels.check_agreement(&[&plan.from])?;
    let mut phases = Phases {
        check_ms: ms(start.elapsed()),
        ..Phases::default()
    };

    let mut tally = brake
        .during(win_votes(plan, &sentinels, &mut phases))
        .await?;
    let held = brake.hold(&others, plan.pause_limit).await;

    // Nothing may come between: clients are waiting.
    let promoted = promote(plan, &listed, &from, &to, &mut acks).await?;
    phases.pause_ms = ms(held + promoted.pause);

    let resume = async {
        if promoted.demoted {
            resume_clients(&from).await;
        }
    };
    let (announced, ()) = tokio::join!(
        announce(
            plan,
            &sentinels,
            &others,
            &mut tally,
            &mut phases,
            credentials
        ),
        resume,
    );
    let (to, others) = announced.reconnect(plan, to, others, credentials).await?;

    let verifying = Instant::now();
    let verified = verify(plan, &from, &to, &promoted).await;
    let clients_closed = clean_up(plan, Some(&from), &to, &others).await;
    let (old_offset, new_offset) = verified?;
    phases.verify_ms = ms(verifying.elapsed());
    finish(
        plan,
        SwitchoverRecord {
            at: jiff::Timestamp::now(),
            from: plan.from.clone(),
            to: plan.to.clone(),
            path: promoted.path,
            fallback_reason: promoted.fallback_reason,
            old_offset: Some(old_offset),
            new_offset,
            tally,
            not_following: announced.not_following,
            clients_closed,
            phases,
        },
    )
}

/// Promotes the replica `plan.to` when the old primary `plan.from` is down. The caller selects the best replica.
///
/// # Errors
///
/// As [`switch_over`]. Also fails if the old primary answers after all, or if another reachable replica has more data
/// of the same history than the target.
pub async fn promote_best(
    plan: &SwitchoverPlan,
    credentials: &Credentials,
) -> Result<SwitchoverRecord, SwitchoverError> {
    let start = Instant::now();
    let (from, to, sentinels, others) = tokio::join!(
        connect(&plan.from, credentials),
        connect(&plan.to, credentials),
        Sentinels::gather(&plan.sentinels, credentials),
        connect_all(&plan.others, credentials),
    );
    if let Ok(from) = from
        && let Ok(info) = from.replication().await
        && info.role == Role::Primary
    {
        return Err(unsuitable(
            &plan.from,
            "it is up and the primary: use a switchover instead",
        ));
    }
    let to = to.map_err(valkey("connecting to the target"))?;
    check_best_replica(plan, &to, &others).await?;
    // The Sentinels may already name the target if an earlier failover did not complete.
    sentinels.check_agreement(&[&plan.from, &plan.to])?;
    let mut phases = Phases {
        check_ms: ms(start.elapsed()),
        ..Phases::default()
    };

    let mut tally = win_votes(plan, &sentinels, &mut phases).await?;
    phases.pause_ms = ms(promote_orphan(&to).await?);

    let announced = announce(
        plan,
        &sentinels,
        &others,
        &mut tally,
        &mut phases,
        credentials,
    )
    .await;
    let (to, others) = announced.reconnect(plan, to, others, credentials).await?;
    let verifying = Instant::now();
    let clients_closed = clean_up(plan, None, &to, &others).await;
    let info = to
        .replication()
        .await
        .map_err(valkey("asking the new primary"))?;
    if info.role != Role::Primary {
        return Err(incomplete(plan, "it reports itself as a replica"));
    }
    phases.verify_ms = ms(verifying.elapsed());
    finish(
        plan,
        SwitchoverRecord {
            at: jiff::Timestamp::now(),
            from: plan.from.clone(),
            to: plan.to.clone(),
            path: SwitchoverPath::Promotion,
            fallback_reason: None,
            old_offset: None,
            new_offset: history_start(&info),
            tally,
            not_following: announced.not_following,
            clients_closed,
            phases,
        },
    )
}

/// Informs the Sentinels that `primary` is the primary, if the caller of an earlier promotion could not.
///
/// This needs the votes of a majority, like a switchover, so that it never overrides a newer election.
///
/// # Errors
///
/// As [`switch_over`]. Also fails if `primary` does not report itself as the primary, if it has a failover in
/// progress, or if a Sentinel names another server that also reports itself as the primary.
pub async fn complete_hello(
    primary: &Endpoint,
    sentinels: &[Endpoint],
    allow_minority: bool,
    credentials: &Credentials,
) -> Result<Tally, SwitchoverError> {
    let gathered = Sentinels::gather(sentinels, credentials).await;
    let server = connect(primary, credentials)
        .await
        .map_err(valkey("connecting to the primary"))?;
    let info = server
        .replication()
        .await
        .map_err(valkey("asking the primary"))?;
    if info.role != Role::Primary || info.failover != FailoverState::None {
        return Err(unsuitable(
            primary,
            "it does not report itself as the primary",
        ));
    }
    let named = gathered.other_primaries(primary);
    for other in &named {
        let Ok(server) = connect(other, credentials).await else {
            continue;
        };
        if server
            .replication()
            .await
            .is_ok_and(|info| info.role == Role::Primary)
        {
            return Err(unsuitable(
                other,
                "Sentinels name it as the primary and it is one too",
            ));
        }
    }
    let mut tally = if named.is_empty() {
        Tally {
            needed: gathered.needed(),
            ..Tally::default()
        }
    } else {
        gathered.win_votes(allow_minority, &[primary]).await?
    };
    gathered.notify(primary, &mut tally, credentials).await;
    if tally.notified.len() >= tally.needed || (allow_minority && !tally.notified.is_empty()) {
        return Ok(tally);
    }
    let reason = format!(
        "only {} of {} required Sentinels name it as the primary",
        tally.notified.len(),
        tally.needed
    );
    Err(SwitchoverError::Incomplete {
        to: primary.clone(),
        reason,
    })
}

/// Sets the priorities of the servers and closes client connections to the old primary. Returns how many were closed.
async fn clean_up(
    plan: &SwitchoverPlan,
    from: Option<&ServerClient>,
    to: &ServerClient,
    others: &[Option<ServerClient>],
) -> usize {
    let servers = from.into_iter().chain([to]).chain(others.iter().flatten());
    join_all(servers.map(async |server| {
        let priority = if plan.leaving.contains(server.endpoint()) {
            PRIORITY_NEVER
        } else if server.endpoint() == &plan.to
            || Some(server.endpoint()) == from.map(ServerClient::endpoint)
        {
            PRIORITY_PROMOTABLE
        } else {
            // The other replicas keep their priority: it is 0 during their first synchronisation.
            return;
        };
        let value = priority.to_string();
        if let Err(err) = server.config_set(&[("replica-priority", &value)]).await {
            tracing::warn!(server = %server.endpoint(), error = %err, "Cannot set replica-priority");
        }
    }))
    .await;
    match from {
        Some(from) if plan.close_clients => from.kill_clients().await.unwrap_or_else(|err| {
            tracing::warn!(server = %plan.from, error = %err, "Cannot close client connections");
            0
        }),
        _ => 0,
    }
}

/// Returns the record, or an error if no Sentinel knows the new primary.
fn finish(
    plan: &SwitchoverPlan,
    record: SwitchoverRecord,
) -> Result<SwitchoverRecord, SwitchoverError> {
    // One informed Sentinel is enough, because it informs the others with its next hello message.
    if record.tally.notified.is_empty() && !plan.sentinels.is_empty() {
        return Err(incomplete(plan, "no Sentinel names it as the primary yet"));
    }
    tracing::info!(
        from = %record.from, to = %record.to, pause_ms = record.phases.pause_ms,
        epoch = record.tally.epoch, "Switchover completed"
    );
    Ok(record)
}

/// Wins the Sentinels' votes for a new configuration.
async fn win_votes(
    plan: &SwitchoverPlan,
    sentinels: &Sentinels,
    phases: &mut Phases,
) -> Result<Tally, SwitchoverError> {
    let voting = Instant::now();
    let tally = sentinels
        .win_votes(plan.allow_minority, &[&plan.from, &plan.to])
        .await?;
    phases.votes_ms = ms(voting.elapsed());
    Ok(tally)
}

/// How the news of the new primary was taken.
struct Announced {
    /// The replicas that do not follow it.
    not_following: Vec<Endpoint>,
    /// Whether Sentinel has closed the connections to the new primary and to the other replicas.
    disconnected: bool,
}

impl Announced {
    /// Returns working connections to the new primary and to the other replicas.
    async fn reconnect(
        &self,
        plan: &SwitchoverPlan,
        to: ServerClient,
        others: Vec<Option<ServerClient>>,
        credentials: &Credentials,
    ) -> Result<(ServerClient, Vec<Option<ServerClient>>), SwitchoverError> {
        if !self.disconnected {
            return Ok((to, others));
        }
        let (to, others) = Box::pin(join(
            connect(&plan.to, credentials),
            connect_all(&plan.others, credentials),
        ))
        .await;
        let to = to.map_err(|err| incomplete(plan, &err.to_string()))?;
        Ok((to, others))
    }
}

/// Tells the Sentinels and the other replicas about the new primary.
async fn announce(
    plan: &SwitchoverPlan,
    sentinels: &Sentinels,
    others: &[Option<ServerClient>],
    tally: &mut Tally,
    phases: &mut Phases,
    credentials: &Credentials,
) -> Announced {
    let notifying = Instant::now();
    let (disconnected, not_following) = tokio::join!(
        sentinels.notify(&plan.to, tally, credentials),
        redirect_replicas(&plan.to, &plan.others, others),
    );
    phases.notify_ms = ms(notifying.elapsed());
    Announced {
        not_following,
        disconnected,
    }
}

/// Makes replicas follow the new primary. Returns those that could not be reconfigured.
async fn redirect_replicas(
    primary: &Endpoint,
    endpoints: &[Endpoint],
    clients: &[Option<ServerClient>],
) -> Vec<Endpoint> {
    let pointed = join_all(clients.iter().map(async |client| match client {
        Some(client) => client.replicaof(Some(primary)).await.is_ok(),
        None => false,
    }))
    .await;
    endpoints
        .iter()
        .zip(pointed)
        .filter(|(_, done)| !done)
        .map(|(e, _)| e.clone())
        .collect()
}

/// Makes a replica acknowledge its offset immediately instead of within a second.
///
/// After a first synchronisation, the primary sends no new writes until it receives this acknowledgement. Does
/// nothing if the replica is unreachable.
pub async fn acknowledge_now(replica: &Endpoint, credentials: &Credentials) {
    AckRequester::connect(replica, credentials)
        .await
        .request()
        .await;
}

async fn connect(
    endpoint: &Endpoint,
    credentials: &Credentials,
) -> Result<ServerClient, ValkeyError> {
    let user = InternalUser::CharmedOperator;
    ServerClient::connect(endpoint, user, credentials.password(user)).await
}

async fn connect_all(
    endpoints: &[Endpoint],
    credentials: &Credentials,
) -> Vec<Option<ServerClient>> {
    join_all(
        endpoints
            .iter()
            .map(async |endpoint| connect(endpoint, credentials).await.ok()),
    )
    .await
}

fn valkey(doing: &'static str) -> impl FnOnce(ValkeyError) -> SwitchoverError {
    move |source| SwitchoverError::Valkey { doing, source }
}

fn unsuitable(server: &Endpoint, reason: &str) -> SwitchoverError {
    SwitchoverError::Unsuitable {
        server: server.clone(),
        reason: reason.to_owned(),
    }
}

fn incomplete(plan: &SwitchoverPlan, reason: &str) -> SwitchoverError {
    SwitchoverError::Incomplete {
        to: plan.to.clone(),
        reason: reason.to_owned(),
    }
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
