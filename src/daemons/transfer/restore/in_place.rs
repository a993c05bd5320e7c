//! Restores without memory for two data sets: shut clients out, preserve, empty, load. Undoes that after an interruption.
//!
//! Keys in the data say how far it has come; see [`valkey::import::InPlace`]. The watcher of each unit shuts its clients
//! out while they exist, and the backup service of any unit can go back to the previous data.

use std::fmt::Write as _;

use anyhow::Context as _;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::data::shut_out::{await_open, close, confirm, streaming_replicas, with_replicas};
use crate::unit::backoff::Backoff;
use crate::{
    data::backup_files::{Closure, File as _},
    unit::limits::{BACKUP_PAUSE_MIN, RESTORE_UNDO_RETRY_MAX},
};
use backup::{Backup, Catalog, Store, parse_id};
use valkey::{
    ServerClient,
    import::{DataClient, InPlace, Stage},
    rdb::{Reader, Summary},
};

use crate::daemons::backups::{
    download::Download,
    fit::Fit,
    worker::{Worker, text_of},
};

/// Replaces the data with a snapshot that has been checked. Returns the end of the report.
pub(super) async fn replace(
    worker: &Worker,
    primary: &ServerClient,
    claim: &InPlace<'_>,
    room: &Fit,
    content: &Summary,
    snapshot: Reader<'_>,
) -> anyhow::Result<String> {
    let target = DataClient::of_server(primary);
    worker.progress("shutting clients out");
    let servers = with_replicas(primary, &worker.setup().credentials).await?;
    close(async || claim.close().await, &servers).await?;
    let previous = match claim.stage().await? {
        // What an interrupted restore has left is worth nothing.
        Some(Stage::Partial(previous)) => {
            worker.job(|job| job.backup = parse_id(&previous));
            previous
        }
        _ => preserve(worker, &target).await?,
    };

    worker.job(|job| job.emptied = true);
    worker.save().await?;
    let limit = room.memory.in_place_limit_bytes(room.data_bytes);
    claim
        .load(&previous, content, Some(snapshot), limit)
        .await?;
    let loaded = target.content().await?;
    worker.job(|job| job.switched = true);
    worker.save().await?;
    let replicas = streaming_replicas(primary).await?;
    claim.complete().await?;
    confirm(&target, replicas).await?;
    claim.open().await?;
    worker.progress("letting clients in");
    await_open(&servers).await;

    let mut report = super::report(loaded.total(), parse_id(&previous));
    // The data is restored, whether or not the primary still answers.
    let now = target.content().await.unwrap_or_else(|_| loaded.clone());
    match now.evicted_keys.saturating_sub(loaded.evicted_keys) {
        0 if now.counted_bytes() <= room.memory.ceiling_bytes => {}
        0 => {
            report
                .push_str("; the data fills `maxmemory`, so writes are refused: raise the option");
        }
        keys => {
            // Writing to a string cannot fail.
            let _ = write!(
                report,
                "; the data fills `maxmemory`, so {keys} keys have been evicted since: raise the option"
            );
        }
    }
    Ok(report)
}

/// Backs up the present data, and reads that backup, which will be its only copy. Returns its id, or nothing without data.
async fn preserve(worker: &Worker, target: &DataClient) -> anyhow::Result<String> {
    let Some(id) = super::preserve(worker, target).await? else {
        return Ok(String::new());
    };
    let checked = async {
        let (store, backup) = find(worker, &id.to_string()).await?;
        Download::new(worker, &store, &backup).check().await
    };
    checked
        .await
        .with_context(|| format!("cannot read backup {id} of the present data"))?;
    Ok(id.to_string())
}

async fn find(worker: &Worker, id: &str) -> anyhow::Result<(Store, Backup)> {
    let store = worker.setup().store.patient()?;
    let id = parse_id(id).context("the name of its backup is damaged")?;
    let catalog = Catalog::default().update(&store).await?;
    let backup = catalog.backup(id).map_err(anyhow::Error::msg)?.clone();
    Ok((store, backup))
}

/// Undoes interrupted restores of any unit, until the future is dropped.
pub(crate) async fn recover(worker: &Worker) {
    let mut backoff = Backoff::new(BACKUP_PAUSE_MIN, RESTORE_UNDO_RETRY_MAX);
    let mut pause = backoff.pause();
    loop {
        sleep(pause).await;
        let trouble = Box::pin(take_over(worker))
            .await
            .err()
            .map(|it| text_of(&it));
        pause = match &trouble {
            None => backoff.restart(),
            Some(error) => {
                warn!(error, "Cannot go back to the previous data");
                backoff.pause()
            }
        };
        let mut state = worker.state.borrow_mut();
        (state.is_undoing, state.undo_trouble) = (false, trouble);
    }
}

async fn take_over(worker: &Worker) -> anyhow::Result<()> {
    if Closure::read(&worker.workload).await.is_none() {
        return Ok(());
    }
    // Without a primary, the status has more urgent things to say.
    let Ok((primary, _)) = worker.primary().await else {
        return Ok(());
    };
    // A live import goes on by itself.
    if primary.restore_stage().await?.is_none() || primary.current_move().await?.is_some() {
        return Ok(());
    }
    let target = DataClient::of_server(&primary);
    match InPlace::take_over(&target).await? {
        Some(claim) => {
            claim
                .holding(Box::pin(undo(worker, &primary, &claim)))
                .await
        }
        None => Ok(()),
    }
}

async fn undo(worker: &Worker, primary: &ServerClient, claim: &InPlace<'_>) -> anyhow::Result<()> {
    if claim.current_move().await?.is_some() {
        return Ok(());
    }
    if let Some(Stage::Partial(previous)) = claim.stage().await? {
        warn!(
            previous,
            "A restore in place was interrupted; going back to the previous data"
        );
        worker.state.borrow_mut().is_undoing = true;
        close(async || claim.close().await, std::slice::from_ref(primary)).await?;
        // No limit: the servers have had this data.
        if previous.is_empty() {
            claim.load("", &Summary::default(), None, u64::MAX).await?;
        } else {
            let (store, backup) = find(worker, &previous).await?;
            let mut download = Download::new(worker, &store, &backup);
            let content = download.check().await?;
            let snapshot = Some(download.reader("copied"));
            claim.load(&previous, &content, snapshot, u64::MAX).await?;
        }
        claim.complete().await?;
    }
    claim.open().await?;
    info!("Ended an interrupted restore in place");
    Ok(())
}
