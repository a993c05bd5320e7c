//! Restores a backup, or a moment of the log: check, preserve, copy, switch.
//!
//! The data reaches the primary as ordinary writes to unused databases, and one transaction puts it in place. No
//! process restarts and no role changes, so each server has either the old or the restored data at every moment.
//! Where that has no room, `in_place` takes over after the check.

pub(crate) mod in_place;
pub(crate) mod point_in_time;

use anyhow::{Context as _, anyhow, bail, ensure};
use jiff::Timestamp;

use crate::{
    daemons::backups::{create, download::Download, fit, worker::Worker},
    data::shut_out::{confirm, streaming_replicas},
};
use backup::{Backup, Facts, Occasion, Store};
use planner::{bytes, numbers::copies::Way};
use valkey::{
    ServerClient,
    import::{DataClient, ImportError, InPlace, Restore},
    rdb::{Reader, Summary},
};
use workload::limits::FREE_SPACE_MARGIN_BYTES;

/// What an operator can do if two data sets do not fit.
const IN_PLACE: &str = "or add in-place=true, which shuts clients out during the restore";

/// Restores a backup. It is downloaded twice, so that it needs no space on the storage.
pub(crate) async fn from_backup(
    worker: &Worker,
    store: &Store,
    backup: &Backup,
    in_place: bool,
) -> anyhow::Result<String> {
    let mut download = Download::new(worker, store, backup);
    let content = download.check().await?;
    ensure!(
        !content.has_module_types || !worker.setup().settings.modules.is_empty(),
        "it has keys of a module: load that with option `server-settings` first"
    );
    check_space(worker, backup.bytes.unwrap_or(0)).await?;
    let snapshot = download.reader("copied");
    let done = Box::pin(replace(worker, &content, &backup.facts, snapshot, in_place)).await?;
    Ok(format!("restored backup {}{done}", backup.id))
}

/// Checks that there is space for this much in a log, and again in the snapshot that a server makes of it.
async fn check_space(worker: &Worker, size: u64) -> anyhow::Result<()> {
    let needed = size
        .saturating_mul(2)
        .saturating_add(FREE_SPACE_MARGIN_BYTES);
    let free = worker.workload.free_space_bytes().await?;
    ensure!(
        free >= needed,
        "the storage has {} of free space, and {} are required",
        bytes(free),
        bytes(needed)
    );
    Ok(())
}

/// Replaces the application's data with a snapshot that has been checked. Returns the end of the report.
async fn replace(
    worker: &Worker,
    content: &Summary,
    facts: &Facts,
    snapshot: Reader<'_>,
    in_place: bool,
) -> anyhow::Result<String> {
    let (primary, _) = worker.primary().await?;
    let target = DataClient::of_server(&primary);
    target.check_format(content).await?;
    ensure!(
        primary.current_move().await?.is_none(),
        "a live import is running: run complete-import or cancel-import first"
    );
    let claim = InPlace::claim(&target, in_place).await?;
    let room = fit::assess(worker, &target, content, facts).await?;
    match room.way {
        Way::TooLarge => bail!(room.obstacle),
        Way::Beside if !in_place => {
            let limit = room.memory.beside_limit_bytes();
            Box::pin(beside(worker, &primary, content, snapshot, limit)).await
        }
        // Without data, there is nothing that clients could use meanwhile.
        Way::InPlace if !in_place && has_data(&target).await? => {
            bail!("{}, {IN_PLACE}", room.obstacle)
        }
        Way::Beside | Way::InPlace => {
            let work = in_place::replace(worker, &primary, &claim, &room, content, snapshot);
            claim.holding(Box::pin(work)).await
        }
    }
}

async fn beside(
    worker: &Worker,
    primary: &ServerClient,
    content: &Summary,
    snapshot: Reader<'_>,
    memory_limit_bytes: u64,
) -> anyhow::Result<String> {
    let target = DataClient::of_server(primary);
    let databases = worker.setup().settings.databases.into();
    let mut restore = Restore::prepare(&target, content, databases, memory_limit_bytes).await?;
    let previous = preserve(worker, &target).await?;
    restore.copy(snapshot).await.map_err(|error| match error {
        ImportError::NoMemory => anyhow!("{error}, {IN_PLACE}"),
        other => other.into(),
    })?;
    let keys = restore.keys().await?;
    worker.progress("switching");
    worker.job(|job| job.switched = true);
    worker.save().await?;
    let replicas = streaming_replicas(primary).await?;
    restore.switch().await?;
    confirm(&target, replicas).await?;
    Ok(report(keys, previous))
}

async fn has_data(target: &DataClient) -> anyhow::Result<bool> {
    let present = target.content().await?;
    Ok(present.total() > 0 || present.has_functions)
}

/// Backs up the present data, if there is any.
async fn preserve(worker: &Worker, target: &DataClient) -> anyhow::Result<Option<Timestamp>> {
    if !has_data(target).await? {
        return Ok(None);
    }
    let id = Box::pin(create::run(worker, Occasion::BeforeRestore)).await;
    id.map(Some).context("cannot preserve the present data")
}

/// Returns the end of the report.
fn report(keys: u64, previous: Option<Timestamp>) -> String {
    match previous {
        Some(id) => format!(" with {keys} keys; the previous data is in backup {id}"),
        None => format!(" with {keys} keys"),
    }
}
