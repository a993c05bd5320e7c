//! Keeps the gateway with one primary, and passes the barriers there.
//!
//! A session has a connection of its own to that server. It is older than those of the clients, and answers after they
//! have, so they all lead to the same process. When the session ends, so do they.

use anyhow::{Context as _, bail, ensure};
use tokio::time::{Instant, sleep};
use tracing::{debug, info};

use crate::{
    data::terms::StatementCache,
    unit::{
        connections::server_client,
        limits::{
            GATEWAY_BARRIER_RETRY, GATEWAY_HOLD_LIMIT, GATEWAY_HURRIED_PERIOD, GATEWAY_PERIOD,
        },
    },
};
use planner::durable::{Ballot, Era, Verdict, verdict};
use valkey::{Role, ServerClient, ValkeyError, durable::Passed};

use super::{Gateway, route::Finder};

/// Has a session with the primary whenever there is one, for as long as this future is polled.
pub(super) async fn keep(gateway: &Gateway) {
    let mut finder = Finder::new(gateway);
    let mut doubted: Option<String> = None;
    loop {
        let Some(host) = finder.primary(doubted.as_deref()).await else {
            gateway.pause().await;
            continue;
        };
        let replaced = async {
            loop {
                gateway.pause().await;
                let doubted = gateway.hub.primary().is_none().then_some(host.as_str());
                if let Some(other) = finder.primary(doubted).await.filter(|it| *it != host) {
                    return anyhow::anyhow!("{other} is the primary now");
                }
            }
        };
        let reason = tokio::select! {
            biased;
            Err(error) = Session::run(gateway, &host) => error,
            error = replaced => error,
        };
        let reason = format!("{reason:#}");
        if gateway.hub.primary().is_some() {
            let closed = gateway.hub.end_session();
            info!(primary = host, closed, reason, "Left the primary");
            gateway.hurry();
        } else {
            debug!(host, reason, "Cannot use this server as the primary");
            gateway.pause().await;
        }
        doubted = Some(host);
    }
}

struct Session<'a> {
    gateway: &'a Gateway,
    server: ServerClient,
    /// The term in which the first reply was held.
    term: Option<(Era, Ballot)>,
    statement: StatementCache,
}

impl Session<'_> {
    async fn run(gateway: &Gateway, host: &str) -> anyhow::Result<std::convert::Infallible> {
        let hub = &gateway.hub;
        let server = server_client(host, &gateway.credentials()).await?;
        let mut session = Session {
            gateway,
            server,
            term: None,
            statement: StatementCache::default(),
        };
        session.pass(hub.holds.get()).await?;
        info!(
            primary = host,
            durable = hub.holds.get(),
            "Leading clients to the primary"
        );
        hub.begin_session(host);
        let mut idle = std::pin::pin!(sleep(GATEWAY_PERIOD));
        loop {
            if let Some(barrier) = hub.begin_barrier() {
                session.pass(hub.holds.get()).await?;
                hub.pass(barrier);
                continue;
            }
            tokio::select! {
                biased;
                () = hub.wanted.notified() => {}
                () = &mut idle => {
                    // Clients that only wait must also learn that their server is no longer the primary.
                    session.pass(false).await?;
                    idle.as_mut().reset(Instant::now() + GATEWAY_PERIOD);
                }
            }
        }
    }

    /// Waits until the server has shown that it is the primary. If replies are held, a majority also has to have
    /// everything that it has done so far.
    async fn pass(&mut self, holds: bool) -> anyhow::Result<()> {
        let begun = Instant::now();
        let mut last = None;
        loop {
            let left = GATEWAY_HOLD_LIMIT
                .checked_sub(begun.elapsed())
                .context("no proof came in time")?;
            // The option may be switched off because there is no majority.
            let is_durable = self.gateway.hub.holds.get();
            self.term = self.term.filter(|_| is_durable);
            let holds = holds && is_durable;
            let result = if holds {
                self.barrier(&mut last, left).await
            } else {
                self.server.role().await.map(|role| match role {
                    valkey::server_info::RoleReply::Primary { .. } => Verdict::Release,
                    valkey::server_info::RoleReply::Replica { .. } => Verdict::Close,
                })
            };
            match result {
                Ok(Verdict::Release) => break,
                Ok(Verdict::Close) => bail!("it is not the primary, or its term has ended"),
                Ok(Verdict::Wait) => {}
                // Somebody may want to end the script.
                Err(error) if error.is_busy() && !holds => return Ok(()),
                Err(error) => {
                    ensure!(
                        error.is_busy() || matches!(error, ValkeyError::Timeout { .. }),
                        error
                    );
                    last = None;
                    sleep(GATEWAY_HURRIED_PERIOD).await;
                }
            }
        }
        self.gateway.hub.confirmed_at.set(Instant::now());
        if holds {
            let took = u64::try_from(begun.elapsed().as_micros()).unwrap_or(0);
            self.gateway.hub.count(|it| {
                it.barriers += 1;
                it.barrier_us += took;
            });
        }
        Ok(())
    }

    /// Sends a marker, or waits again for the `last` one, of which it knows the offset.
    async fn barrier(
        &mut self,
        last: &mut Option<u64>,
        left: std::time::Duration,
    ) -> Result<Verdict, ValkeyError> {
        let record = self.statement.last().and_then(|it| it.record.as_ref());
        let needed = record.map_or(1, |it| it.voters.copies_needed()) as u64 - 1;
        let passed = match *last {
            None => self.server.barrier(needed, left).await?,
            Some(offset) => {
                // `WAIT` also counts replicas that are no voters, so it may return at once.
                sleep(GATEWAY_BARRIER_RETRY).await;
                self.server.barrier_again(offset, needed, left).await?
            }
        };
        *last = Some(passed.offset);
        Ok(self.judge(passed))
    }

    fn judge(&mut self, Passed { offset, report }: Passed) -> Verdict {
        let Some(statement) = self.statement.read(&report.statement) else {
            return Verdict::Close;
        };
        self.term = self
            .term
            .or(statement.office().map(|it| (statement.era, it.ballot)));
        let Some(term) = self.term.filter(|_| report.info.role == Role::Primary) else {
            return Verdict::Close;
        };
        let having = report
            .info
            .replicas
            .iter()
            .filter(|it| it.is_online() && it.offset >= offset);
        let having: Vec<&str> = having.map(|it| it.address.host()).collect();
        verdict(statement, term, &report.info.replid, &having)
    }
}
