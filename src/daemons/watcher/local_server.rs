//! Asks the local server how it is, for every part of the watcher.
//!
//! There is one question at a time. If the watcher dropped a question and asked it again, it would never get an answer
//! from a busy server, although the server would have answered each question in time. The question therefore stays
//! open, and silence counts from when it was asked.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until, timeout},
};
use tracing::debug;

use crate::{
    observe,
    unit::{
        connections::server_client,
        limits::{FENCE_RETRY, FROZEN_PERIOD, PEBBLE_QUIET},
    },
};
use planner::limits::FREEZE_NOTICED;
use valkey::{Credentials, ServerClient, ServerInfo, ValkeyError};
use workload::{Backend as _, Service, ServiceStatus, Workload, machine::running_time};

/// The setting of the server that acts as the write fence.
const FENCE: &str = "min-replicas-to-write";

/// What the watcher heard from the local server.
#[derive(Clone)]
pub(super) enum Heard {
    /// The server answered.
    Answer(Arc<Answer>),
    /// There has been no useful answer for this long. The server is silent, accepts no connections, or rejects the
    /// password; or the whole machine was frozen, and the watcher with it.
    Silence(Duration),
    /// The server rejects all commands because a script is running. It has done so, or been silent, for this long.
    Busy(Duration),
    /// The server does not run.
    Ended,
}

/// An answer of the local server.
pub(super) struct Answer {
    /// The connection that the answer came from.
    pub(super) client: ServerClient,
    pub(super) info: ServerInfo,
    /// Its write fence: the number of replicas that it needs to accept writes.
    pub(super) fence: u64,
}

impl Answer {
    /// Asks a server for its write fence.
    pub(super) async fn fence_of(client: &ServerClient) -> Result<u64, ValkeyError> {
        let settings = client.config_get(&[FENCE]).await?;
        let fence = settings.get(FENCE).and_then(|value| value.parse().ok());
        Ok(fence.unwrap_or(0))
    }

    /// Returns whether the server rejects writes because it has too few replicas.
    pub(super) fn rejects_writes(&self) -> bool {
        let good = self.info.good_replicas;
        self.fence > 0 && good.is_some_and(|good| good < self.fence)
    }
}

/// The local server, as all parts of the watcher see it.
pub(super) struct LocalServer<'a> {
    workload: &'a Workload,
    address: &'a str,
    credentials: &'a Credentials,
    /// The write fence to set, until an answer shows it.
    order: watch::Sender<Option<u64>>,
    /// Ends the pause before the next question.
    wanted: Arc<Notify>,
    /// The latest news, and the time of the machine at which it arrived.
    latest: watch::Sender<(Duration, Heard)>,
}

impl<'a> LocalServer<'a> {
    pub(super) fn new(
        workload: &'a Workload,
        address: &'a str,
        credentials: &'a Credentials,
    ) -> Self {
        Self {
            workload,
            address,
            credentials,
            order: watch::Sender::new(None),
            wanted: Arc::default(),
            latest: watch::Sender::new((running_time(), Heard::Ended)),
        }
    }

    /// Returns what is heard from now on.
    pub(super) fn news(&self) -> News {
        let mut latest = self.latest.subscribe();
        let (heard_at, _) = *latest.borrow_and_update();
        News { latest, heard_at }
    }

    /// Sets the write fence of the server with each question. `None` leaves it as it is.
    pub(super) fn set_fence(&self, fence: Option<u64>) {
        self.order
            .send_if_modified(|order| std::mem::replace(order, fence) != fence);
    }

    /// Asks at once, instead of after the usual pause.
    pub(super) fn ask_now(&self) {
        self.order.send_modify(|_| {});
    }

    /// Returns what ends the pause before the next question, for other threads. However often they do so, it does not
    /// change how an open question ends.
    pub(super) fn wanted(&self) -> Arc<Notify> {
        Arc::clone(&self.wanted)
    }

    /// Asks the server again and again, for as long as this future is polled.
    pub(super) async fn ask_forever(&self) {
        let mut order = self.order.subscribe();
        let mut question = Question::new(self);
        let mut before = running_time();
        loop {
            let now = running_time();
            let frozen_for = now.saturating_sub(before);
            before = now;
            if frozen_for >= FREEZE_NOTICED {
                // Every moment counts after a freeze, so do not wait for the answer.
                self.publish(Heard::Silence(frozen_for));
            }
            let fence = *order.borrow_and_update();
            let asked = Instant::now();
            let heard = tokio::select! {
                biased;
                heard = question.ask(fence) => heard,
                _ = order.changed() => {
                    if *order.borrow() != fence {
                        // The server applies the new order right after the requests that are waiting already.
                        question.open = None;
                    }
                    continue;
                }
            };
            // Repeat an order to a busy server quickly, so that it is applied right after the script.
            let is_urgent = fence.is_some() && matches!(heard, Heard::Busy(_));
            self.publish(heard);
            tokio::select! {
                biased;
                _ = order.changed() => {}
                () = self.wanted.notified() => {}
                () = sleep_until(asked + if is_urgent { FENCE_RETRY } else { FROZEN_PERIOD }) => {}
            }
        }
    }

    fn publish(&self, heard: Heard) {
        self.latest.send_replace((running_time(), heard));
    }
}

/// News from the local server, for one part of the watcher. A part that is busy misses all but the latest.
pub(super) struct News {
    latest: watch::Receiver<(Duration, Heard)>,
    /// When the last news arrived that this part has seen.
    heard_at: Duration,
}

impl News {
    /// Waits for the next news.
    pub(super) async fn next(&mut self) -> Heard {
        if self.latest.changed().await.is_err() {
            // The sender lives as long as the watcher.
            return std::future::pending().await;
        }
        let (heard_at, heard) = self.latest.borrow_and_update().clone();
        let gap = heard_at.saturating_sub(std::mem::replace(&mut self.heard_at, heard_at));
        if gap >= FREEZE_NOTICED && matches!(heard, Heard::Answer(_)) {
            // The machine was frozen, and this part was too busy to hear of it. The answer is repeated soon.
            return Heard::Silence(gap);
        }
        heard
    }

    /// Counts nothing until now as a freeze. For a part that was busy with questions of its own.
    pub(super) fn catch_up(&mut self) {
        self.heard_at = running_time();
    }

    /// Waits for the next news, and returns the answer if there is one. For parts that look only now and then.
    pub(super) async fn next_answer(&mut self) -> Option<Arc<Answer>> {
        self.latest.mark_unchanged();
        self.latest.changed().await.ok()?;
        match &self.latest.borrow_and_update().1 {
            Heard::Answer(answer) => Some(Arc::clone(answer)),
            Heard::Silence(_) | Heard::Busy(_) | Heard::Ended => None,
        }
    }
}

/// The open question and its connection. The connection stays open while the server is silent, because the question
/// waits in it.
struct Question<'a> {
    server: &'a LocalServer<'a>,
    client: Option<ServerClient>,
    open: Option<BoxFuture<'a, Reply>>,
    /// When the first question was asked that has no answer yet.
    since: Option<Duration>,
    /// When Pebble last said that the server does not run.
    stopped_at: Option<Instant>,
}

/// The connection, if there is one, and the answer.
type Reply = (Option<ServerClient>, anyhow::Result<Answer>);

impl<'a> Question<'a> {
    const fn new(server: &'a LocalServer<'a>) -> Self {
        Self {
            server,
            client: None,
            open: None,
            since: None,
            stopped_at: None,
        }
    }

    /// Waits up to [`FROZEN_PERIOD`] for the answer to the open question. If no question is open, asks a new one and
    /// sets the write `fence` with it.
    async fn ask(&mut self, fence: Option<u64>) -> Heard {
        let since = *self.since.get_or_insert_with(running_time);
        let silent_for = || running_time().saturating_sub(since);
        let LocalServer {
            address,
            credentials,
            ..
        } = *self.server;
        // After a reboot, another machine may have this address.
        if self.client.is_none() && !observe::is_of_this_machine(address) {
            self.since = None;
            return Heard::Ended;
        }
        let client = &self.client;
        let open = self.open.get_or_insert_with(|| {
            let client = client.clone();
            Box::pin(async move {
                let client = match client {
                    Some(client) => client,
                    None => match server_client(address, credentials).await {
                        Ok(client) => client,
                        Err(error) => return (None, Err(error)),
                    },
                };
                let answer = ask(&client, fence).await;
                (Some(client), answer.map_err(anyhow::Error::from))
            })
        });
        let Ok((client, answer)) = timeout(FROZEN_PERIOD, open).await else {
            return Heard::Silence(silent_for());
        };
        self.open = None;
        self.client = client;
        let error = match answer {
            Ok(answer) => {
                (self.since, self.stopped_at) = (None, None);
                return Heard::Answer(Arc::new(answer));
            }
            Err(error) => error,
        };
        debug!(
            error = format!("{error:#}"),
            "The server did not answer a question"
        );
        let error = error.downcast_ref();
        if error.is_some_and(ValkeyError::is_busy) {
            return Heard::Busy(silent_for());
        }
        if !matches!(error, Some(ValkeyError::Timeout { .. })) {
            self.client = None;
        }
        let loading = matches!(error, Some(ValkeyError::Loading { .. }));
        if loading || !self.is_running().await {
            self.since = None;
            return Heard::Ended;
        }
        Heard::Silence(silent_for())
    }

    /// Returns whether the server is running.
    async fn is_running(&mut self) -> bool {
        if self
            .stopped_at
            .is_some_and(|at| at.elapsed() < PEBBLE_QUIET)
        {
            return false;
        }
        let workload = self.server.workload;
        let status = workload.status(Service::Server).await;
        let is_running = status.is_ok_and(ServiceStatus::is_running);
        self.stopped_at = (!is_running && workload.kind().is_pod()).then(Instant::now);
        is_running
    }
}

/// Sets the write fence if there is an order, and asks the server about itself.
async fn ask(client: &ServerClient, fence: Option<u64>) -> Result<Answer, ValkeyError> {
    if let Some(fence) = fence {
        client.config_set(&[(FENCE, &fence.to_string())]).await?;
    }
    // Ask both questions at the same time, because a busy server takes long for each one.
    let (info, fence) = tokio::try_join!(client.info(), Answer::fence_of(client))?;
    Ok(Answer {
        client: client.clone(),
        info,
        fence,
    })
}
