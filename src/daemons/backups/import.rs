//! Carries out an import that follows its source, for as long as the local server is the primary.
//!
//! Nothing is kept between two attempts: each one begins with the [record](Move) in the data.

use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::{
    daemons::wake::Waker,
    data::{
        backup_files::File as _,
        import_files::{ImportState, SourceLogin},
        preserve,
        shut_out::{confirm, streaming_replicas},
    },
    unit::{
        backoff::Backoff,
        connections::server_client,
        limits::{
            BACKUP_POLL, IMPORT_COPIES_MAX, IMPORT_LOOK_PERIOD, IMPORT_PRESERVE_PAUSE,
            IMPORT_RETRY_MAX,
        },
        watch_file::WatchFile,
    },
};
use planner::numbers::imports::{Break, Doubt};
use valkey::{
    Credentials, Network, Role, ServerClient,
    import::{DataClient, ImportError, InPlace, Move, Phase, Preserved, Progress, Reached, Secret},
    limits::IMPORT_REPORT_PERIOD,
    rdb::RdbError,
};
use workload::{Workload, machine};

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
    let Some(record) = server.current_move().await? else {
        return Ok(None);
    };
    if let (Phase::Failed(why), _) | (Phase::Following(_), Some(why)) =
        (record.phase, record.halted)
    {
        return Ok(Some(why));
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
            Phase::Completing => {
                let show = async |percent| report.change(|it| it.released_percent = Some(percent));
                finish(&claim, &server, &record, show).await?;
            }
            // The next hook brings the right login.
            Phase::Copying | Phase::Following(_) if login.uri != record.secret => {}
            Phase::Copying | Phase::Following(_) => {
                let follower = Follower {
                    workload,
                    unit: &file.unit,
                    target: &target,
                    claim: &claim,
                    secret: &login.secret,
                    report,
                };
                Box::pin(follower.run(record.clone())).await?;
            }
            Phase::Failed(_) => {}
        }
        anyhow::Ok(None)
    };
    claim.holding(Box::pin(work)).await
}

/// Makes the data ready for clients, and lets them in once the replicas have it. If that takes long, `show` gets the
/// percentage now and then.
pub(crate) async fn finish(
    claim: &InPlace<'_>,
    primary: &ServerClient,
    record: &Move,
    show: impl AsyncFn(u64),
) -> anyhow::Result<()> {
    let record = Move {
        phase: Phase::Completing,
        ..record.clone()
    };
    let target = DataClient::of_server(primary);
    let (replicas, keys) = (
        streaming_replicas(primary).await?,
        target.content().await?.total(),
    );
    let done = Cell::new(0);
    let showing = async {
        loop {
            sleep(IMPORT_REPORT_PERIOD).await;
            show((done.get() * 100 / keys.max(1)).min(99)).await;
        }
    };
    tokio::select! {
        completed = claim.complete_move_counting(&record, &done) => completed?,
        () = showing => {}
    }
    confirm(&target, replicas).await?;
    claim.end_move(&record).await?;
    info!(source = %record.source, "Completed the import");
    Ok(())
}

/// One attempt to follow the source.
struct Follower<'a> {
    workload: &'a Workload,
    unit: &'a str,
    target: &'a DataClient,
    claim: &'a InPlace<'a>,
    secret: &'a Secret,
    report: &'a Report,
}

impl Follower<'_> {
    /// Ends without an error if the record has changed: the import has stopped for good, or its copy is preserved.
    async fn run(&self, record: Move) -> anyhow::Result<()> {
        let source = record.source.reach(self.secret).await?;
        // The source may lose its data between the check for the last copy and the end of the next one.
        if let Some(last) = record
            .preserved
            .as_ref()
            .filter(|_| !record.needs_preserving())
            && let Some(why) = doubt(&source, assess(&source, last, false).await?)
        {
            return self.stop(record, why).await;
        }
        info!(source = %source.endpoint, phase = ?record.phase, "Following the source of the import");
        let progress = &self.report.progress;
        let Err(error) = tokio::select! {
            ended = Box::pin(self.claim.follow(&source, record.clone(), progress)) => ended,
            Err(error) = Box::pin(measure(&record, self.secret, &source, self.report)) => return Err(error),
        };
        let was_copying = matches!(progress.get(), Progress::Copied(_));
        let is_lasting = error.is_lasting();
        let error = match error {
            ImportError::CopyNeeded => return self.preserve(record, &source).await,
            ImportError::Link(_) | ImportError::Snapshot(RdbError::Source(_)) if was_copying => {
                anyhow::Error::new(error).context(
                    "the copy broke off; if that recurs, raise `client-output-buffer-limit` for replicas on the source",
                )
            }
            _ => error.into(),
        };
        ensure!(is_lasting || was_copying, error);
        match self.claim.current_move().await {
            // Each copy costs the source a snapshot.
            Ok(Some(current)) if is_lasting || current.copies >= IMPORT_COPIES_MAX => {
                self.stop(current, text_of(&error)).await
            }
            _ => Err(error),
        }
    }

    /// Notes that the import cannot go on. A complete copy stays.
    async fn stop(&self, mut record: Move, why: String) -> anyhow::Result<()> {
        warn!(why, "The import has stopped");
        if record.is_complete() {
            record.halted = Some(why);
        } else {
            record.phase = Phase::Failed(why);
        }
        Ok(self.claim.record(&record).await?)
    }

    /// Preserves the copy so that a new one may replace it, unless the source has lost its data.
    async fn preserve(&self, mut record: Move, source: &Reached) -> anyhow::Result<()> {
        let mut copy = Preserved {
            path: String::new(),
            may_be_unique: false,
            unit: self.unit.to_owned(),
            keys: self.target.content().await?.total(),
            position: record
                .position()
                .context("there is no copy to preserve")?
                .clone(),
        };
        let has_unique_copy = record.preserved.as_ref().is_some_and(|it| it.may_be_unique);
        let found = assess(source, &copy, has_unique_copy).await?;
        if let Some(why) = doubt(source, found) {
            return self.stop(record, why).await;
        }
        copy.may_be_unique = !found.is_same_history;
        copy.path = match preserve::moved_copy(self.workload, self.target, &record).await {
            Ok(path) => path,
            Err(error) => {
                let error = error.context("cannot preserve the copy before it is made again");
                self.report.change(|it| it.trouble = Some(text_of(&error)));
                sleep(IMPORT_PRESERVE_PAUSE).await;
                return Err(error);
            }
        };
        record.preserved = Some(copy);
        Ok(self.claim.record(&record).await?)
    }
}

/// Compares the source with a complete copy.
async fn assess(
    source: &Reached,
    copy: &Preserved,
    has_unique_copy: bool,
) -> anyhow::Result<Break> {
    let theirs = source.client.content().await?;
    ensure!(
        !theirs.incomplete,
        "{} does not have all of its data yet",
        source.endpoint
    );
    Ok(Break {
        is_same_history: source.client.standing().await?.history == copy.position.history,
        keys_there: theirs.total(),
        keys_of_copy: copy.keys,
        has_unique_copy,
    })
}

/// Says why the source may not replace the copy, if it may not.
fn doubt(source: &Reached, found: Break) -> Option<String> {
    let (endpoint, there, here) = (&source.endpoint, found.keys_there, found.keys_of_copy);
    found.doubt().map(|doubt| match doubt {
        Doubt::LostData => format!(
            "{endpoint} has restarted or was replaced, and has {there} keys instead of {here}"
        ),
        Doubt::RestartedAgain => {
            format!("{endpoint} has restarted again, and may have lost writes each time")
        }
    })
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
        let asked_at = machine::now();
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
                if awaited.is_none() {
                    awaited = Some((standing.offset, Instant::now()));
                    source.was_at(standing.clone(), asked_at.as_millisecond());
                }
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
