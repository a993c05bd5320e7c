//! Carries out an import that follows its source, for as long as the local server is the primary.
//!
//! Nothing is kept between two attempts: each one begins with the [record](Move) in the data.

use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    path::Path,
    time::Duration,
};

use anyhow::ensure;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::{
    daemons::wake::Waker,
    data::{
        backup_files::File as _,
        import_files::{ImportState, SourceLogin},
        shut_out::{confirm, streaming_replicas},
    },
    unit::{
        backoff::Backoff,
        connections::server_client,
        limits::{BACKUP_POLL, IMPORT_COPIES_MAX, IMPORT_LOOK_PERIOD, IMPORT_RETRY_MAX},
        watch_file::WatchFile,
    },
};
use valkey::{
    Credentials, Network, Role, ServerClient,
    import::{DataClient, ImportError, InPlace, Move, Phase, Progress, Reached, Secret},
};
use workload::Workload;

use super::service::text_of;

/// What the attempts tell the status and the metrics.
#[derive(Default)]
struct Report {
    /// `None` unless this unit works on an import.
    state: RefCell<Option<ImportState>>,
    progress: Cell<Progress>,
}

impl Report {
    fn change(&self, change: impl FnOnce(&mut ImportState)) {
        change(self.state.borrow_mut().get_or_insert_default());
    }
}

/// Works on imports until the future is dropped. `path` is the watcher's configuration.
pub(super) async fn run(workload: &Workload, path: &Path, waker: &Waker) {
    let report = Report::default();
    let work = async {
        let mut backoff = Backoff::new(BACKUP_POLL, IMPORT_RETRY_MAX);
        loop {
            let result = Box::pin(attempt(workload, path, &report)).await;
            if matches!(report.progress.take(), Progress::Applied(_)) || result.is_ok() {
                backoff.restart();
            }
            let trouble = result.unwrap_or_else(|error| {
                warn!(error = format!("{error:#}"), "The import was interrupted");
                Some(text_of(&error))
            });
            report.state.replace(trouble.map(|why| ImportState {
                trouble: Some(why),
                ..ImportState::default()
            }));
            sleep(backoff.pause()).await;
        }
    };
    tokio::join!(work, publish(workload, waker, &report));
}

/// Keeps the file up to date, and wakes the charm when the status would change.
async fn publish(workload: &Workload, waker: &Waker, report: &Report) {
    let mut saved = ImportState::read(workload).await;
    loop {
        let state = report.state.borrow().clone();
        let written = match &state {
            _ if state == saved => Ok(()),
            Some(state) => state.write(workload).await,
            None => ImportState::remove(workload).await,
        };
        if written.is_ok() {
            if state.as_ref().map(ImportState::progress)
                != saved.as_ref().map(ImportState::progress)
            {
                waker.wake("there is news of the import");
            }
            saved = state;
        }
        sleep(BACKUP_POLL).await;
    }
}

/// Does what the record asks for. Returns the reason of an import that has failed for good.
async fn attempt(
    workload: &Workload,
    path: &Path,
    report: &Report,
) -> anyhow::Result<Option<String>> {
    let Some(login) = SourceLogin::read(workload).await else {
        return Ok(None);
    };
    let file = WatchFile::read(path).await?;
    let credentials =
        Credentials::from_secret(&file.credentials)?.within(&Network::of_unit(&file.address));
    // Without a server, the status has more urgent things to say.
    let Ok(server) = server_client(&file.address, &credentials).await else {
        return Ok(None);
    };
    let info = server.info().await?;
    if info.role != Role::Primary || info.loading.is_some() {
        return Ok(None);
    }
    match server.current_move().await?.map(|it| it.phase) {
        None => return Ok(None),
        Some(Phase::Failed(why)) => return Ok(Some(why)),
        Some(_) => {}
    }
    let target = DataClient::of_server(&server);
    let Some(claim) = InPlace::take_over(&target).await? else {
        return Ok(None);
    };
    let Some(record) = claim.current_move().await? else {
        return Ok(None);
    };
    let work = async {
        match record.phase {
            // The action that began it was interrupted.
            Phase::Closing => claim.end_move(&record).await?,
            Phase::Completing => finish(&claim, &server, &record).await?,
            // The next hook brings the right login.
            Phase::Copying | Phase::Following(_) if login.uri != record.secret => {}
            Phase::Copying | Phase::Following(_) => {
                follow(&claim, &record, &login.secret, report).await?;
            }
            Phase::Failed(_) => {}
        }
        anyhow::Ok(None)
    };
    claim.holding(Box::pin(work)).await
}

/// Makes the data ready for clients, and lets them in once the replicas have it.
pub(crate) async fn finish(
    claim: &InPlace<'_>,
    primary: &ServerClient,
    record: &Move,
) -> anyhow::Result<()> {
    let record = Move {
        phase: Phase::Completing,
        ..record.clone()
    };
    let replicas = streaming_replicas(primary).await?;
    claim.complete_move(&record).await?;
    confirm(&DataClient::of_server(primary), replicas).await?;
    claim.end_move(&record).await?;
    info!(source = %record.source, "Completed the import");
    Ok(())
}

/// Follows the source. Ends without an error only if the import has failed for good, and the record says so.
async fn follow(
    claim: &InPlace<'_>,
    record: &Move,
    secret: &Secret,
    report: &Report,
) -> anyhow::Result<()> {
    let source = record.source.reach(secret).await?;
    info!(source = %source.endpoint, phase = ?record.phase, "Following the source of the import");
    let Err(error) = tokio::select! {
        ended = Box::pin(claim.follow(&source, record.clone(), &report.progress)) => ended,
        Err(error) = Box::pin(measure(record, secret, &source, report)) => return Err(error),
    };
    let (is_lasting, was_copying) = (
        error.is_lasting(),
        matches!(report.progress.get(), Progress::Copied(_)),
    );
    let error = match error {
    ImportError::Link(_) if was_copying => anyhow::Error::new(error).context(
        "the copy broke off; if that recurs, raise `client-output-buffer-limit` for replicas on the source"),
    _ => error.into(),
};
    ensure!(is_lasting || was_copying, error);
    let current = match claim.current_move().await {
        // Each copy costs the source a snapshot.
        Ok(Some(current)) if is_lasting || current.copies >= IMPORT_COPIES_MAX => current,
        _ => return Err(error),
    };
    Ok(claim
        .record(&Move {
            phase: Phase::Failed(text_of(&error)),
            ..current
        })
        .await?)
}

/// Measures progress and lag. Ends when the source's Sentinels name another primary.
async fn measure(
    record: &Move,
    secret: &Secret,
    source: &Reached,
    report: &Report,
) -> anyhow::Result<Infallible> {
    let mut client = None;
    let source_keys = source.client.content().await.ok().map(|it| it.total());
    // An offset that the source had, and when. It stays until it is applied.
    let mut awaited: Option<(u64, Instant)> = None;
    loop {
        if let Ok(named) = record.source.find(secret).await {
            ensure!(
                named == source.endpoint,
                "the source's primary has moved to {named}"
            );
        }
        // The link does not depend on this connection, which the source may close.
        let standing = client.as_ref().unwrap_or(&source.client).standing().await;
        if standing.is_err() {
            client = record.source.reach(secret).await.ok().map(|it| it.client);
        }
        let state = ImportState {
            source_keys,
            ..ImportState::default()
        };
        match (report.progress.get(), standing) {
            (Progress::Copied(keys), _) => report.change(|it| {
                *it = ImportState {
                    copied_keys: Some(keys),
                    ..state
                }
            }),
            (Progress::Applied(applied), Ok(standing)) => {
                awaited = awaited.filter(|it| it.0 > applied);
                let lag = awaited.map_or(Duration::ZERO, |it| it.1.elapsed());
                awaited.get_or_insert((standing.offset, Instant::now()));
                let lag_bytes = Some(standing.offset.saturating_sub(applied));
                report.change(|it| {
                    *it = ImportState {
                        lag_bytes,
                        lag_s: Some(lag.as_secs()),
                        ..state
                    }
                });
            }
            (Progress::Applied(_), Err(error)) => {
                report.change(|it| it.trouble = Some(error.to_string()));
            }
            (Progress::Connecting, _) => report.change(|_| {}),
        }
        sleep(IMPORT_LOOK_PERIOD).await;
    }
}
