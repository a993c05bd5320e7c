//! Promotes the local replica when the primary's whole machine is silent, as [`planner::fast_failover`] decides.
//!
//! The watcher wins the Sentinels' votes as a Sentinel would. If anything is unusual, it does nothing, and Sentinel
//! fails over some seconds later.

use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use futures::future::join_all;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use crate::data::gateway_files::{self, GatewayFile};
use crate::{
    observe::sentinels::Report,
    unit::{
        connections::{endpoint, sentinel_client, server_client},
        limits::{HEARTBEAT_GAP_MAX, SURVEY_AHEAD, SURVEY_ASK_LIMIT, SURVEY_FOR, SURVEY_PERIOD},
    },
};
use planner::{
    detection::Detection,
    fast_failover::{Replica, Survey, Witness},
    limits::PROMOTION_LIMIT,
    numbers::{majority, min_replicas_to_write},
};
use valkey::{
    Credentials, Endpoint, Role, SentinelClient, SentinelPeer, ServerClient, ServerInfo,
    ValkeyError, heartbeat::Heartbeats, hello::Hello, limits::SERVER_PORT, switchover::random_id,
};
use workload::machine::running_time;
use workload::{Backend as _, Workload};

use super::{
    heartbeat::Heartbeat,
    local_server::{Answer, LocalServer},
    promotion::Outage,
};

/// What the local replica has last received from its primary.
struct Received {
    history: String,
    offset: u64,
    /// When the watcher first saw this offset.
    at: Duration,
    /// When the last heartbeat in this history arrived, and the silence that it asked for.
    heartbeat: Option<(Duration, Duration)>,
}

impl Received {
    fn after(before: Option<Self>, info: &ServerInfo, now: Duration) -> Self {
        match before.filter(|it| it.history == info.replid) {
            Some(same) if same.offset == info.offset => same,
            before => Self {
                history: info.replid.clone(),
                offset: info.offset,
                at: now,
                heartbeat: before.and_then(|it| it.heartbeat),
            },
        }
    }

    /// Returns the detection time if it is nearly or just over, and the primary's watcher ran until the silence began.
    fn due(&self, now: Duration) -> Option<Duration> {
        let (heard_at, detection) = self.heartbeat?;
        let end = self.at + detection;
        let is_due = now + SURVEY_AHEAD >= end && now < end + SURVEY_FOR;
        (is_due && heard_at + HEARTBEAT_GAP_MAX >= self.at).then_some(detection)
    }
}

/// Listens to the primary's heartbeats, and acts when they end, for as long as this future is polled.
pub(super) async fn guard(
    workload: &Workload,
    credentials: &Credentials,
    server: &LocalServer<'_>,
    heartbeat: &Heartbeat,
    outage: &Outage,
) {
    let mut news = server.news();
    let mut subscription = None;
    let mut received = None;
    loop {
        let Some(answer) = news.next_answer().await else {
            continue;
        };
        if answer.info.role == Role::Primary {
            (subscription, received) = (None, None);
            continue;
        }
        let now = running_time();
        let last = Received::after(received.take(), &answer.info, now);
        let last = received.insert(last);
        match subscription.as_mut().map(Heartbeats::latest) {
            Some(Ok(text)) => {
                if let Some(detection) = text.as_deref().and_then(Detection::read) {
                    heartbeat.observe(detection);
                    last.heartbeat = Some((now, detection.machine.max(heartbeat.minimum)));
                }
            }
            None | Some(Err(_)) => {
                subscription = Heartbeats::subscribe(answer.client.endpoint(), credentials)
                    .await
                    .ok();
            }
        }
        if last.due(now).is_none() || has_elector(workload).await {
            continue;
        }
        match Box::pin(Election::prepare(credentials, &answer, last)).await {
            Ok((election, epoch)) => {
                match Box::pin(election.win_and_promote(epoch, outage)).await {
                    Ok(()) => info!(epoch, "Replaced a primary whose machine is silent"),
                    Err(error) => warn!(
                        epoch,
                        error = format!("{error:#}"),
                        "Leaving the failover to Sentinel"
                    ),
                }
                received = None;
                server.ask_now();
            }
            Err(error) => debug!(
                reason = format!("{error:#}"),
                "Not replacing the silent primary"
            ),
        }
    }
}

/// Returns whether durable writes are on. Their rule of promotion is stricter, and the gateway applies it.
async fn has_elector(workload: &Workload) -> bool {
    let layout = workload.layout();
    let Some(file) = gateway_files::read::<GatewayFile>(&layout.gateway_file()).await else {
        return false;
    };
    file.orders.settled || !matches!(workload.read(&layout.term_record()).await, Ok(None))
}

/// Connections to everything except the primary's machine. `None` stands for a process that does not answer.
struct Election<'a> {
    local: &'a Answer,
    last: &'a Received,
    primary: &'a Endpoint,
    detection: Duration,
    /// Each Sentinel, and a peer in whose name it accepts a hello message.
    sentinels: Vec<Option<(SentinelClient, SentinelPeer)>>,
    replicas: Vec<Option<ServerClient>>,
}

/// Returns an answer if it comes in time.
async fn soon<T, E>(answer: impl Future<Output = Result<T, E>>) -> Option<T> {
    timeout(SURVEY_ASK_LIMIT, answer).await.ok()?.ok()
}

impl<'a> Election<'a> {
    /// Connects, and waits until this unit may ask for votes. Returns the epoch for them. Changes nothing.
    async fn prepare(
        credentials: &Credentials,
        local: &'a Answer,
        last: &'a Received,
    ) -> anyhow::Result<(Self, u64)> {
        let election = Self::connect(credentials, local, last).await?;
        let mut survey = election.survey().await?;
        let epoch_before = survey.epoch_before();
        while let Err(why) = survey.may_stand(epoch_before) {
            ensure!(last.due(running_time()).is_some(), why);
            sleep(SURVEY_PERIOD).await;
            survey = election.survey().await?;
        }
        Ok((election, epoch_before.saturating_add(1)))
    }

    async fn connect(
        credentials: &Credentials,
        local: &'a Answer,
        last: &'a Received,
    ) -> anyhow::Result<Self> {
        let detection = last.due(running_time()).context("it is too late")?;
        let primary = local.info.follows().context("the primary is unknown")?;
        let me = local.client.endpoint().host();
        let own = sentinel_client(me, credentials).await?;
        let (peers, listed) = tokio::try_join!(own.sentinels(), own.replicas())?;
        let others = |mut hosts: Vec<_>| {
            hosts.retain(|host| *host != me && *host != primary.host());
            hosts.sort_unstable();
            hosts.dedup();
            hosts.into_iter()
        };
        let peers = || peers.iter().map(|it| it.address.host());
        let listed = listed.iter().map(|it| it.address.host());
        let sentinels = others(peers().collect()).chain([me]).map(|host| {
            soon(async move {
                let client = sentinel_client(host, credentials).await?;
                // The name of a lost pod may not resolve any more, and Sentinel may drop a message with such a name.
                let mut known = client.sentinels().await?.into_iter();
                let peer = known.find(|it| it.address.host() != primary.host());
                anyhow::Ok((client, peer.context("it knows no other Sentinel")?))
            })
        });
        let replicas = others(peers().chain(listed).collect())
            .map(|host| soon(server_client(host, credentials)));
        let (sentinels, replicas) = tokio::join!(join_all(sentinels), join_all(replicas));
        Ok(Self {
            local,
            last,
            primary,
            detection,
            sentinels,
            replicas,
        })
    }

    /// Asks all Sentinels and replicas. Fails if the primary is back, or somebody else is replacing it.
    async fn survey(&self) -> anyhow::Result<Survey> {
        let still_for = running_time().saturating_sub(self.last.at);
        let witnesses = self.sentinels.iter().map(async |it| match it {
            Some((client, _)) => self.witness(client).await,
            None => Ok(None),
        });
        let replicas = self.replicas.iter().map(async |it| match it {
            Some(client) => self.replica(client).await,
            None => Ok(None),
        });
        let (mine, replicas, witnesses) = tokio::join!(
            self.replica(&self.local.client),
            join_all(replicas),
            join_all(witnesses)
        );
        let mine = mine?.context("the local server does not answer")?;
        ensure!(
            mine.offset == self.last.offset && mine.history.as_ref() == Some(&self.last.history),
            "the local server has received data"
        );
        Ok(Survey {
            detection: self.detection,
            fence: min_replicas_to_write(self.sentinels.len() + 1)
                .min(usize::try_from(self.local.fence)?),
            mine,
            still_for,
            replicas: replicas.into_iter().collect::<anyhow::Result<_>>()?,
            witnesses: witnesses.into_iter().collect::<anyhow::Result<_>>()?,
        })
    }

    async fn witness(&self, client: &SentinelClient) -> anyhow::Result<Option<Witness>> {
        let (report, tilted) =
            tokio::join!(soon(Report::with_votes(client)), soon(client.is_tilted()));
        let Some((report, voted_epoch)) = report else {
            return Ok(None);
        };
        let view = &report.view;
        ensure!(
            view.address == *self.primary && !view.flags.failover_in_progress(),
            "the primary is being replaced already"
        );
        let host = self.primary.host();
        let is_reliable = tilted == Some(false)
            && !view.epoch_damaged
            && report.peers.iter().any(|it| it.address.host() == host);
        let quorum = usize::try_from(view.quorum)?;
        Ok(report
            .silence_of(host)
            .filter(|_| is_reliable)
            .map(|silence| Witness {
                silence,
                down_in: Duration::from_millis(view.down_after_ms.saturating_sub(view.silence_ms)),
                config_epoch: view.config_epoch,
                voted_epoch,
                votes_needed: majority(report.peers.len() + 1).max(quorum),
            }))
    }

    async fn replica(&self, client: &ServerClient) -> anyhow::Result<Option<Replica>> {
        let Some(info) = soon(client.info()).await else {
            return Ok(None);
        };
        let host = client.endpoint().host().to_owned();
        ensure!(
            info.follows() == Some(self.primary),
            "{host} does not follow the primary"
        );
        let is_whole = info.loading.is_none() && info.link.is_some_and(|link| link.sync.is_none());
        let can_write = info.persistence.aof_last_write_ok && info.persistence.rdb_last_save_ok;
        Ok(Some(Replica {
            host,
            history: is_whole.then_some(info.replid),
            offset: info.offset,
            priority: info.priority.filter(|_| can_write).unwrap_or(0),
        }))
    }

    /// Wins the votes of `epoch`, promotes the local server, and tells the Sentinels and then the replicas.
    ///
    /// The server accepts no write before replicas follow it, so a failure at any step loses nothing. That includes
    /// Sentinels that ignore the hello message. They are not asked for a failover, as after a switchover: it would end
    /// only after a primary that returns has released its write fence.
    async fn win_and_promote(&self, epoch: u64, outage: &Outage) -> anyhow::Result<()> {
        let candidate = random_id()?;
        let votes = self.count(async |client, _| {
            let vote = client.vote(self.primary, epoch, &candidate).await?;
            Ok(vote.epoch == epoch && vote.leader.as_ref() == Some(&candidate))
        });
        let votes = votes.await;
        // A primary that returns from now on finds the votes, and keeps its write fence engaged.
        let deadline = running_time() + PROMOTION_LIMIT;
        let survey = self.survey().await?;
        let needed = survey.votes_needed();
        survey.may_promote(epoch).map_err(|why| anyhow!(why))?;
        ensure!(votes >= needed, "only {votes} of {needed} votes were given");
        ensure!(running_time() < deadline, "the last check took too long");
        outage.by_watcher.set(true);
        let promoted = self.local.client.replicaof(None).await;
        promoted.inspect_err(|_| outage.by_watcher.set(false))?;
        ensure!(running_time() < deadline, "the promotion took too long");
        let me = endpoint(&survey.mine.host, SERVER_PORT)?;
        let agreeing = self.count(async |client, peer| {
            let hello = Hello {
                sentinel: peer.address.clone(),
                sentinel_id: peer.id.clone(),
                current_epoch: epoch,
                primary: me.clone(),
                config_epoch: epoch,
            };
            client.publish_hello(&hello).await?;
            // From here on, this Sentinel gives no more votes against the old primary.
            let Some(view) = client.primary().await? else {
                return Ok(false);
            };
            Ok(view.address == me && client.known_epoch(&view).await? == epoch)
        });
        let agreeing = agreeing.await;
        ensure!(
            agreeing >= needed,
            "only {agreeing} of {needed} Sentinels confirm the promotion"
        );
        let followers = self.replicas.iter().flatten();
        for followed in join_all(followers.map(|it| it.replicaof(Some(&me)))).await {
            if let Err(error) = followed {
                warn!(error = %error, "Cannot make a replica follow the new primary");
            }
        }
        Ok(())
    }

    /// Asks all Sentinels at once, and returns how many say yes.
    async fn count(
        &self,
        ask: impl AsyncFn(&SentinelClient, &SentinelPeer) -> Result<bool, ValkeyError>,
    ) -> usize {
        let asked = self
            .sentinels
            .iter()
            .flatten()
            .map(|(client, peer)| ask(client, peer));
        join_all(asked)
            .await
            .into_iter()
            .filter(|it| *it == Ok(true))
            .count()
    }
}
