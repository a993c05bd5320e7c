//! Serves the metrics.
//!
//! The thread shares nothing with the rest of the watcher. It keeps its connections to the local server and the local
//! Sentinel, asks only when somebody scrapes, and never asks another unit.

use std::{future::pending, sync::Arc};

use hyper::{StatusCode, Uri, body::Bytes};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};
use tracing::debug;

use crate::{
    daemons::metrics::{self, Facts, Sample},
    data::{
        backup_files::{File as _, State},
        gateway_files::{self, GatewayState},
        import_files::ImportState,
    },
    observe,
    unit::{
        connections::{sentinel_client, server_client},
        limits::{METRICS_PAUSE, METRICS_WAIT, PAUSE_NOTICED},
        watch_file::WatchFile,
    },
};
use valkey::{Credentials, SentinelClient, ServerClient};
use workload::{Backend as _, Service};
use workload::{Workload, machine};

use super::{
    gateway,
    http::{self, Pages, Reply},
    local_server::Answer,
};

/// Answers scrapes for as long as this future is polled, if anybody wants metrics.
pub(super) async fn serve(file: &WatchFile, workload: &Workload, credentials: &Credentials) {
    let Some((host, port)) = file.metrics.clone() else {
        return pending().await;
    };
    let (workload, address, credentials) =
        (workload.clone(), file.address.clone(), credentials.clone());
    let _thread = http::spawn("metrics", async move || {
        let page = Page::default();
        tokio::join!(
            http::listen(&host, port, page.clone()),
            Box::pin(collect(&workload, &address, &credentials, &page))
        );
    });
    pending::<()>().await;
}

/// Connects scrapes with the collection, which goes on if a scraper disconnects.
#[derive(Clone, Default)]
struct Page {
    wanted: Arc<Notify>,
    text: watch::Sender<Bytes>,
}

impl Pages for Page {
    const OPTION: &str = "metrics-port";

    async fn get(self, uri: Uri) -> Reply {
        if uri.path() != "/metrics" {
            return http::refuse(StatusCode::NOT_FOUND, "use /metrics");
        }
        let mut text = self.text.subscribe();
        self.wanted.notify_one();
        // This cannot fail while `self` has a sender.
        let _ = text.changed().await;
        let text = text.borrow().clone();
        http::reply(
            StatusCode::OK,
            "text/plain; version=0.0.4; charset=utf-8",
            text,
        )
    }
}

/// Writes the page each time that it is wanted.
async fn collect(workload: &Workload, address: &str, credentials: &Credentials, page: &Page) {
    let (mut to_server, mut to_sentinel, mut to_primary) = (None, None, None);
    let mut facts = Facts::default();
    loop {
        page.wanted.notified().await;
        let (mut server, sentinel, recorded, free, backups, import, gateway) = tokio::join!(
            ask(
                &mut to_server,
                address,
                server_client(address, credentials),
                ask_server
            ),
            ask(
                &mut to_sentinel,
                address,
                sentinel_client(address, credentials),
                ask_sentinel
            ),
            timeout(METRICS_WAIT, Facts::read(workload)),
            timeout(METRICS_WAIT, workload.free_space_bytes()),
            timeout(METRICS_WAIT, State::read(workload)),
            timeout(METRICS_WAIT, ImportState::current(workload)),
            timeout(METRICS_WAIT, of_gateway(workload, credentials)),
        );
        let gateway = gateway.ok().flatten();
        if let Some(server) = server.as_mut().filter(|it| it.accepts_writes()) {
            server.rejects_writes = is_paused(&mut to_primary, address, credentials).await;
        }
        facts = recorded.ok().flatten().unwrap_or(facts);
        let sample = Sample {
            server,
            sentinel,
            free_bytes: free.ok().and_then(Result::ok),
            backups: backups.ok().flatten(),
            spare_voters: gateway
                .as_ref()
                .and_then(|(state, up)| metrics::gateway::spare_voters(state, *up)),
            now: machine::now(),
        };
        let mut text = metrics::render(&sample, &facts);
        text.extend(import.ok().flatten().as_ref().map(metrics::import::render));
        text.extend(gateway.map(|(state, works)| metrics::gateway::render(&state, works)));
        page.text.send_replace(text.into());
        sleep(METRICS_PAUSE).await;
    }
}

/// Returns the gateway's state and whether it works, if the unit should have one.
async fn of_gateway(
    workload: &Workload,
    credentials: &Credentials,
) -> Option<(GatewayState, bool)> {
    let file = gateway_files::read(&workload.layout().gateway_file()).await?;
    let state: Option<GatewayState> = gateway_files::read(&workload.layout().gateway_state()).await;
    let status = workload.status(Service::Gateway).await;
    let works = status.is_ok_and(workload::ServiceStatus::is_running)
        && (state.as_ref().is_some_and(GatewayState::is_fresh)
            || gateway::is_alive(workload, credentials, &file).await);
    Some((state.unwrap_or_default(), works))
}

/// Returns whether the local primary holds writes back, which none of its settings shows. The question blocks its
/// connection then, so it has one of its own.
async fn is_paused(
    kept: &mut Option<ServerClient>,
    address: &str,
    credentials: &Credentials,
) -> bool {
    let question = async |client: &ServerClient| Ok(client.is_paused(PAUSE_NOTICED).await?);
    let answer = ask(kept, address, server_client(address, credentials), question).await;
    kept.take_if(|_| answer != Some(false));
    answer == Some(true)
}

/// Asks through the connection that was `kept`, or through a new one if that has ended.
async fn ask<C, T>(
    kept: &mut Option<C>,
    address: &str,
    connect: impl Future<Output = anyhow::Result<C>>,
    question: impl AsyncFn(&C) -> anyhow::Result<T>,
) -> Option<T> {
    let asked = async {
        if let Some(client) = kept.as_ref()
            && let Ok(answer) = question(client).await
        {
            return Ok(answer);
        }
        *kept = None;
        // After a reboot, another machine may have this address.
        anyhow::ensure!(
            observe::is_of_this_machine(address),
            "another machine has the address"
        );
        question(kept.insert(connect.await?)).await
    };
    let answer = timeout(METRICS_WAIT, asked).await.ok()?;
    answer
        .inspect_err(|error| debug!(error = format!("{error:#}"), "Cannot collect metrics"))
        .ok()
}

async fn ask_server(client: &ServerClient) -> anyhow::Result<metrics::Server> {
    let ((info, text), fence) = tokio::try_join!(client.statistics(), Answer::fence_of(client))?;
    let answer = Answer {
        client: client.clone(),
        info,
        fence,
    };
    Ok(metrics::Server {
        rejects_writes: answer.rejects_writes(),
        info: answer.info,
        text,
        fence,
    })
}

async fn ask_sentinel(client: &SentinelClient) -> anyhow::Result<metrics::Sentinel> {
    let (primary, replicas, others, tilted) = tokio::try_join!(
        client.primary(),
        client.replicas(),
        client.sentinels(),
        client.is_tilted()
    )?;
    Ok(metrics::Sentinel {
        primary,
        replicas,
        others,
        tilted,
    })
}
