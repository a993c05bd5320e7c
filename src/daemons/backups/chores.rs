//! What happens without a request: scheduled backups, drills, retention, and the removal of what interruptions left.
//!
//! All units read the store. One of them does the work: the first of the servers that may give a snapshot. If two think
//! so for a moment, there is one backup too many.

use std::{rc::Rc, time::Duration};

use anyhow::Context as _;
use jiff::Timestamp;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use crate::unit::backoff::Backoff;
use crate::{
    data::backup_files::{Closure, File as _},
    unit::limits::{BACKUP_PAUSE_MIN, BACKUP_POLL, BACKUP_RETRY_MAX, BACKUP_SURVEY_PERIOD},
};
use backup::{Backup, Catalog, Occasion, StoreError, limits::UPLOAD_ABANDONED};
use valkey::import::DataClient;
use workload::{Scratch, machine::now};

use super::{
    create, drill,
    worker::{Setup, Worker, text_of},
};

/// Does the chores until the future is dropped. The first backup is due at `since`.
pub(crate) async fn run(worker: &Worker, since: Timestamp) {
    Scratch::remove(&worker.workload);
    let mut backoff = Backoff::new(BACKUP_PAUSE_MIN, BACKUP_RETRY_MAX);
    loop {
        let setup = worker.setup();
        let result = Box::pin(round(worker, since)).await;
        worker.state.borrow_mut().trouble = result.as_ref().err().map(text_of);
        let pause = match result {
            Ok(pause) => {
                backoff.restart();
                pause
            }
            Err(error) => {
                warn!(error = format!("{error:#}"), "Backups do not work");
                backoff.pause()
            }
        };
        let reconfigured = async {
            while Rc::ptr_eq(&setup, &worker.setup()) {
                sleep(BACKUP_POLL).await;
            }
        };
        let _ = timeout(pause, reconfigured).await;
    }
}

/// Does what is due, and returns the pause until the next round.
async fn round(worker: &Worker, since: Timestamp) -> anyhow::Result<Duration> {
    clear_primary(worker).await;
    let survey = async || {
        let (setup, catalog) = worker.survey().await?;
        let policy = &setup.settings.policy;
        let (backup, late_at) = policy.backup_due(&catalog, since, now()).unzip();
        worker.state.borrow_mut().late_at = late_at;
        anyhow::Ok(([backup, policy.drill_due(&catalog, now())], setup, catalog))
    };
    let is_due = |at: Option<Timestamp>| at.is_some_and(|at| at <= now());
    let (mut due, mut setup, mut catalog) = survey().await?;
    let aborted = abort_uploads(&setup, &catalog).await;
    if aborted != Ok(0) {
        (due, setup, catalog) = survey().await?;
    }
    // No failure keeps the rest from being done: the credentials may not allow deletions, or the bucket may be full.
    let mut result = aborted.map(drop).context("cannot abort an upload");
    if worker.primary().await.is_ok_and(|(primary, info)| {
        create::sources(&primary, &info).first() == Some(&setup.address)
    }) {
        let is_under_way = |it: &Backup| {
            it.bytes.is_none()
                && it.facts.source == setup.settings.policy.source
                && now().duration_since(it.facts.touched).unsigned_abs() < BACKUP_SURVEY_PERIOD
        };
        // It is made as soon as a restore in place has ended.
        let is_closed = Closure::read(&worker.workload).await.is_some();
        if is_due(due[0]) && !is_closed && !catalog.backups.iter().any(is_under_way) {
            let created = create::run(worker, Occasion::Scheduled).await;
            result = created.context("cannot create one").and(result);
            (due, setup, catalog) = survey().await?;
        }
        if is_due(due[1])
            && let Some(newest) = setup.settings.policy.newest(&catalog, now())
        {
            let drilled = drill::run(worker, &setup.store, newest).await;
            result = result.and(drilled.map(drop).context("cannot verify the newest"));
            (due, setup, catalog) = survey().await?;
        }
        let (backups, logs) = setup.settings.policy.expired(&catalog, now());
        for backup in backups {
            backup
                .delete(&setup.store)
                .await
                .context("cannot delete an expired one")?;
            info!(id = %backup.id, "Deleted an expired backup");
        }
        for log in logs {
            log.delete(&setup.store)
                .await
                .context("cannot delete an expired log")?;
        }
    }
    result?;
    // The other units look more often around that time, to see that it has happened.
    let next = due
        .into_iter()
        .flatten()
        .map(|at| now().duration_until(at).unsigned_abs());
    Ok(next
        .fold(BACKUP_SURVEY_PERIOD, Duration::min)
        .max(BACKUP_PAUSE_MIN))
}

/// Aborts the uploads of this unit, which must not be making a backup, and those that other units have abandoned.
/// Returns their number.
pub(crate) async fn abort_uploads(setup: &Setup, catalog: &Catalog) -> Result<usize, StoreError> {
    let mut aborted = 0;
    for backup in catalog.backups.iter().filter(|it| it.bytes.is_none()) {
        let is_own =
            backup.facts.source == setup.settings.policy.source && backup.facts.unit == setup.unit;
        if is_own || backup.facts.touched < now() - UPLOAD_ABANDONED {
            backup.delete(&setup.store).await?;
            info!(id = %backup.id, "Aborted an unfinished backup");
            aborted += 1;
        }
    }
    Ok(aborted)
}

/// Deletes the copy of an interrupted restore, whose unit may be lost.
pub(crate) async fn clear_primary(worker: &Worker) {
    if let Ok((primary, _)) = worker.primary().await
        && let Err(error) = DataClient::of_server(&primary).clear_remains().await
    {
        debug!(%error, "Cannot delete the remains of a restore");
    }
}
