//! Carries out a live import, for as long as the local server is the primary.
//!
//! Nothing is kept between two attempts: each one begins with the [record](valkey::import::Move) in the data.

pub(crate) mod completion;
mod lag;
mod link;

use std::{
    cell::{Cell, RefCell},
    path::Path,
};

use tokio::time::sleep;
use tracing::warn;

use crate::{
    daemons::{backups::worker::text_of, wake::Waker},
    data::{
        backup_files::File as _,
        import_files::{ImportState, SourceLogin},
    },
    unit::{
        backoff::Backoff,
        connections::server_client,
        limits::{BACKUP_POLL, IMPORT_RETRY_MAX, IMPORT_STATE_LASTS},
        watch_file::WatchFile,
    },
};
use valkey::{
    Credentials, Network, Role,
    import::{DataClient, InPlace, Phase, Progress},
};
use workload::{Workload, machine};

use self::{completion::finish, link::Link};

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
pub(crate) async fn run(workload: &Workload, path: &Path, waker: &Waker) {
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
        let (now, step) = (
            machine::running_time().as_secs(),
            IMPORT_STATE_LASTS.as_secs() / 2,
        );
        let state = report.state.borrow().clone().map(|it| ImportState {
            at: Some(now - now % step),
            ..it
        });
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
    if let Some(why) = record.stopped() {
        return Ok(Some(why.to_owned()));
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
                let link = Link {
                    workload,
                    unit: &file.unit,
                    target: &target,
                    claim: &claim,
                    secret: &login.secret,
                    report,
                };
                Box::pin(link.run(record.clone())).await?;
            }
            Phase::Failed(_) => {}
        }
        anyhow::Ok(None)
    };
    claim.holding(Box::pin(work)).await
}
