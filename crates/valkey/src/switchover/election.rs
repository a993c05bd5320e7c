//! A switchover while electors choose the primary, and how an elected primary tells the Sentinels.
//!
//! Only electors may promote a server then. The switchover brings the target up to date and detaches the old primary, which
//! is always safe. The electors then find that no unit has more data than the target.

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::acknowledgement::AckRequester;
use super::brake::Brake;
use super::checks::{check_servers, history_start};
use super::promotion::{pause_until_in_sync, resume_clients};
use super::sentinels::Sentinels;
use super::{
    Phases, SwitchoverError, SwitchoverPath, SwitchoverPlan, SwitchoverRecord, Tally, clean_up,
    connect, connect_all, finish, ms, valkey,
};
use crate::limits::{ELECTION_LIMIT, PROCLAIM_PATIENCE, SWITCHOVER_POLL};
use crate::{Credentials, Endpoint, InternalUser, Role, SentinelClient, ServerClient, ServerInfo};

/// Makes `plan.to` the primary instead of `plan.from`, by an election.
///
/// `prepare` gets the primary and the replicas that answer, right before writes pause. It tells the electors the target.
///
/// # Errors
///
/// As [`super::switch_over`].
pub async fn switch_over_by_election(
    plan: &SwitchoverPlan,
    credentials: &Credentials,
    prepare: impl AsyncFnOnce(&ServerClient, &[&ServerClient]),
) -> Result<SwitchoverRecord, SwitchoverError> {
    let start = Instant::now();
    let (from, to, others, mut acks) = tokio::join!(
        connect(&plan.from, credentials),
        connect(&plan.to, credentials),
        connect_all(&plan.others, credentials),
        AckRequester::connect(&plan.to, credentials),
    );
    let from = from.map_err(valkey("connecting to the primary"))?;
    let to = to.map_err(valkey("connecting to the target"))?;
    check_servers(plan, &from, &to, &mut acks, &mut Brake::new(&from, &to)).await?;
    let replicas: Vec<_> = others.iter().flatten().chain([&to]).collect();
    prepare(&from, &replicas).await;
    let mut phases = Phases {
        check_ms: ms(start.elapsed()),
        ..Phases::default()
    };

    let pausing = Instant::now();
    let paused = match pause_until_in_sync(plan, &from, &to, &mut acks).await {
        Ok(paused) => paused,
        Err(reason) => {
            resume_clients(&from).await;
            return Err(SwitchoverError::Aborted {
                from: plan.from.clone(),
                reason,
            });
        }
    };
    let unknown = |reason: String| SwitchoverError::Unknown {
        to: plan.to.clone(),
        reason,
    };
    from.replicaof(Some(&plan.from))
        .await
        .map_err(|error| unknown(error.to_string()))?;
    let elected = timeout(ELECTION_LIMIT, elected(&to)).await;
    phases.pause_ms = ms(pausing.elapsed());
    let notifying = Instant::now();
    let tally = match &elected {
        Ok(Some(_)) => await_sentinels(plan, credentials).await,
        _ => Tally::default(),
    };
    phases.notify_ms = ms(notifying.elapsed());
    // Clients that ask Sentinel find the new primary now.
    resume_clients(&from).await;
    let Ok(Some(info)) = elected else {
        return Err(unknown("the units have not elected it".to_owned()));
    };
    let record = SwitchoverRecord {
        at: jiff::Timestamp::now(),
        from: plan.from.clone(),
        to: plan.to.clone(),
        path: SwitchoverPath::Election,
        fallback_reason: None,
        old_offset: Some(paused.offset),
        new_offset: history_start(&info),
        tally,
        not_following: Vec::new(),
        clients_closed: clean_up(plan, Some(&from), &to, &others).await,
        phases,
    };
    finish(plan, record)
}

/// Waits until the server is a primary; `None` if it stops answering, or has joined another one.
async fn elected(server: &ServerClient) -> Option<ServerInfo> {
    let before = server.replication().await.ok()?.replid;
    loop {
        let info = server.replication().await.ok()?;
        if info.role == Role::Primary {
            return Some(info);
        }
        if info.replid != before {
            return None;
        }
        sleep(SWITCHOVER_POLL).await;
    }
}

/// Waits until the Sentinels that answer name the target.
async fn await_sentinels(plan: &SwitchoverPlan, credentials: &Credentials) -> Tally {
    let deadline = Instant::now() + ELECTION_LIMIT;
    let epochs = join_all(plan.sentinels.iter().map(async |endpoint| {
        let client = sentinel(endpoint, credentials).await?;
        while Instant::now() < deadline {
            let view = client.primary().await.ok()??;
            if view.address == plan.to {
                return Some(view.config_epoch);
            }
            sleep(SWITCHOVER_POLL).await;
        }
        None
    }));
    let mut tally = Tally {
        needed: plan.sentinels.len() / 2 + 1,
        attempts: 1,
        ..Tally::default()
    };
    for (endpoint, epoch) in plan.sentinels.iter().zip(epochs.await) {
        tally.epoch = tally.epoch.max(epoch.unwrap_or(0));
        match epoch {
            Some(_) => tally.notified.push(endpoint.clone()),
            None => tally.pending.push(endpoint.clone()),
        }
    }
    Tally {
        votes: tally.notified.len(),
        ..tally
    }
}

async fn sentinel(endpoint: &Endpoint, credentials: &Credentials) -> Option<SentinelClient> {
    let user = InternalUser::CharmedSentinelOperator;
    SentinelClient::connect(endpoint, user, credentials.password(user))
        .await
        .ok()
}

/// Tells the Sentinels that answer of an elected `primary`, unless they name it. The election counts more than what
/// they think.
///
/// # Errors
///
/// When no Sentinel answers, or one is running a failover and refuses its vote.
pub async fn proclaim(
    primary: &Endpoint,
    sentinels: &[Endpoint],
    credentials: &Credentials,
) -> Result<Tally, SwitchoverError> {
    let reached = join_all(sentinels.iter().map(async |it| {
        timeout(PROCLAIM_PATIENCE, sentinel(it, credentials))
            .await
            .ok()?
    }))
    .await;
    let reached: Vec<Endpoint> = reached
        .iter()
        .flatten()
        .map(|it| it.endpoint().clone())
        .collect();
    let gathered = Sentinels::gather(&reached, credentials).await;
    if gathered.other_primaries(primary).is_empty() {
        return Ok(Tally::default());
    }
    let mut tally = gathered.win_votes(true, &[primary]).await?;
    gathered.notify(primary, &mut tally, credentials).await;
    Ok(tally)
}
