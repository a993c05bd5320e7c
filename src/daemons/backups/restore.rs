//! Restores a backup, or a moment of the log: check, preserve, copy, switch.
//!
//! The data reaches the primary as ordinary writes to unused databases, and one transaction puts it in place. No
//! process restarts and no role changes, so each server has either the old or the restored data at every moment.
//! Where that has no room, `in_place` takes over after the check.

use std::{collections::BTreeMap, io};

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use tokio::time::sleep;

use crate::data::shut_out::{confirm, streaming_replicas};
use crate::data::throwaway::with_server;
use crate::unit::limits::{BACKUP_PAUSE_MIN, BACKUP_POLL, LOG_DOWNLOADS};
use backup::{Backup, Catalog, Checksum, Facts, Log, Moment, Occasion, Store, limits::PART_BYTES};
use planner::{bytes, numbers::copies::Way};
use valkey::{
    ServerClient,
    aof::Times,
    import::{DataClient, ImportError, InPlace, PrivateClient, Restore},
    limits::DATABASES_MAX,
    rdb::{Reader, Summary},
};
use workload::{DataFile, Layout, Scratch, limits::FREE_SPACE_MARGIN_BYTES, machine::now};

use super::{create, drill::free_memory, fit, in_place, service::Worker};

/// Why a snapshot with only a part of the data is refused.
pub(super) const PARTIAL: &str = "it is from the middle of a restore in place or of an import, and has only a part of the data: choose another time";

/// What an operator can do if two data sets do not fit.
const IN_PLACE: &str = "or add in-place=true, which shuts clients out during the restore";

/// Reads a backup from the store.
pub(super) struct Download<'a> {
    worker: &'a Worker,
    store: &'a Store,
    backup: &'a Backup,
    /// Checksum of what has been read.
    pub checksum: Checksum,
}

impl<'a> Download<'a> {
    pub fn new(worker: &'a Worker, store: &'a Store, backup: &'a Backup) -> Self {
        Self {
            worker,
            store,
            backup,
            checksum: Checksum::default(),
        }
    }

    /// Reads the whole backup, and returns its content if that is intact.
    pub async fn check(&mut self) -> anyhow::Result<Summary> {
        let content = content(self.reader("checked")).await?;
        match mismatch(self.backup, &self.checksum, &content.keys) {
            Some(problem) => bail!(problem),
            None => Ok(content),
        }
    }

    pub fn reader(&mut self, verb: &'static str) -> Reader<'_> {
        let size = self.backup.bytes.unwrap_or(0);
        let parts = self
            .store
            .download(self.backup.id.to_string(), size)
            .map_err(io::Error::other);
        reader(
            self.worker,
            verb,
            size,
            parts.inspect_ok(|part| self.checksum.add(part)),
        )
    }
}

/// Reads a snapshot of this size and reports the progress.
fn reader<'a>(
    worker: &'a Worker,
    verb: &'a str,
    size: u64,
    parts: impl Stream<Item = io::Result<Bytes>> + 'a,
) -> Reader<'a> {
    let mut done = 0;
    Reader::new(parts.inspect_ok(move |part| {
        worker.progress(format!("{} of {} {verb}", bytes(done), bytes(size)));
        done += part.len() as u64;
    }))
}

/// Compares what was read with the description of a backup. Those of other programs have only their CRC.
pub(super) fn mismatch(
    backup: &Backup,
    checksum: &Checksum,
    keys: &BTreeMap<u64, u64>,
) -> Option<&'static str> {
    if backup
        .facts
        .sha256
        .as_ref()
        .is_some_and(|it| *it != checksum.to_string())
    {
        return Some("its SHA-256 differs from the recorded one");
    }
    let differs = backup.facts.keys.as_ref().is_some_and(|it| it != keys);
    differs.then_some("its number of keys differs from the recorded one")
}

async fn content(mut reader: Reader<'_>) -> anyhow::Result<Summary> {
    reader.check().await?;
    ensure!(!reader.summary.is_partial, PARTIAL);
    Ok(reader.summary)
}

/// Restores a backup. It is downloaded twice, so that it needs no space on the storage.
pub(super) async fn from_backup(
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

/// Restores a moment. A throw-away server turns the log into a snapshot, and ends before the primary needs the memory.
pub(super) async fn from_log(
    worker: &Worker,
    store: &Store,
    moment: Moment,
    source: Option<&str>,
    in_place: bool,
) -> anyhow::Result<String> {
    let log = find_log(worker, store, moment, source).await?;
    let scratch = Scratch::new(&worker.workload)?;
    download_log(worker, &store.patient()?, &log, moment, &scratch).await?;
    replay(worker, &scratch).await?;
    let file = &DataFile::open(&scratch.path(Layout::SNAPSHOT))?;
    drop(scratch);
    let size = file.bytes()?;
    let snapshot = |verb| {
        let starts = stream::iter((0..size).step_by(PART_BYTES));
        let parts =
            starts.then(move |start| file.read(start, (size - start).min(PART_BYTES as u64)));
        reader(worker, verb, size, parts.map_ok(Bytes::from))
    };
    let content = content(snapshot("checked")).await?;
    check_space(worker, size).await?;
    let facts = Facts {
        source: log.source.clone(),
        // The throw-away server has neither a backlog nor clients.
        overhead_bytes: Some(0),
        ..Facts::default()
    };
    let done = Box::pin(replace(
        worker,
        &content,
        &facts,
        snapshot("copied"),
        in_place,
    ))
    .await?;
    let reached = log
        .window
        .filter(|_| moment == Moment::Latest)
        .map_or(moment, |(_, until)| Moment::At(until));
    Ok(format!("restored {reached} from {}{done}", log.source))
}

/// Finds the log, and waits for it if the moment is so recent that it may still be on its way.
async fn find_log(
    worker: &Worker,
    store: &Store,
    moment: Moment,
    source: Option<&str>,
) -> anyhow::Result<Log> {
    let lag = worker
        .setup()
        .settings
        .policy
        .log_lag_max
        .unwrap_or_default();
    let mut catalog = Catalog::default();
    loop {
        catalog = catalog.update(store).await?;
        match (catalog.log(moment, source), moment) {
            (Err(_), Moment::At(time)) if (now() - lag..now()).contains(&time) => {
                worker.progress("waiting for the log to reach the store");
                sleep(BACKUP_PAUSE_MIN).await;
            }
            (found, _) => return found.cloned().map_err(anyhow::Error::msg),
        }
    }
}

/// Writes the log up to the moment as an append-only file. The rest is read only for the checksum.
async fn download_log(
    worker: &Worker,
    store: &Store,
    log: &Log,
    moment: Moment,
    scratch: &Scratch<'_>,
) -> anyhow::Result<()> {
    const WRITES: &str = "appendonlydir/writes";
    let manifest = "file snapshot seq 1 type b\nfile writes seq 1 type i\n";
    scratch
        .append("appendonlydir/appendonly.aof.manifest", manifest)
        .await?;
    scratch.append(WRITES, "").await?;
    let (mut checksum, mut times, mut end) = (Checksum::default(), Times::default(), None);
    let (mut done, mut snapshot_bytes) = (0, 0);
    let read = async |number| {
        store
            .read(&log.part(number), 0..PART_BYTES as u64)
            .await
            .map(|part| (number, part))
    };
    let mut parts = stream::iter(0..log.parts).map(read).buffered(LOG_DOWNLOADS);
    while let Some((number, part)) = parts.try_next().await? {
        worker.progress(format!(
            "{} of {} downloaded",
            bytes(done),
            bytes(log.bytes)
        ));

        checksum.add(&part);
        done += part.len() as u64;
        ensure!(done <= log.bytes, "the log is larger than recorded");
        // The unit's own server needs space for a rewrite at any time.
        check_space(worker, snapshot_bytes).await?;
        if number < log.snapshot_parts {
            snapshot_bytes = done;
            scratch.append("appendonlydir/snapshot", part).await?;
        } else if end.is_none() {
            times.read(&part, |second, position| {
                if matches!(moment, Moment::At(time) if second > time.as_second()) {
                    end.get_or_insert(position);
                }
            })?;
            scratch.append(WRITES, part).await?;
        }
    }
    ensure!(
        checksum.to_string() == log.sha256,
        "the SHA-256 of the log differs from the recorded one"
    );
    // The server drops a command or transaction that is cut off, but not always a line.
    Ok(scratch.truncate(WRITES, end.unwrap_or(times.complete_lines()))?)
}

async fn replay(worker: &Worker, scratch: &Scratch<'_>) -> anyhow::Result<()> {
    worker.progress("replaying the log");
    let room = free_memory(worker).await?;
    // The source may have had more databases than this application.
    let settings = format!(
        "appendonly yes\ndatabases {DATABASES_MAX}\n{}",
        worker.setup().settings.modules
    );
    with_server(scratch, &settings, room, async |server: PrivateClient| {
        loop {
            let info = server.info().await?;
            ensure!(
                info.used_memory_bytes <= room,
                "the log needs more than the {} of memory that this unit has free: restore into a new application",
                bytes(room)
            );
            if info.loading.is_none() {
                check_space(worker, info.used_memory_bytes / 2).await?;
                return Ok(server.save().await?);
            }
            sleep(BACKUP_POLL).await;
        }
    })
    .await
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
        "an import follows its source: run complete-import or cancel-import first"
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
pub(super) async fn preserve(
    worker: &Worker,
    target: &DataClient,
) -> anyhow::Result<Option<Timestamp>> {
    if !has_data(target).await? {
        return Ok(None);
    }
    let id = Box::pin(create::run(worker, Occasion::BeforeRestore)).await;
    id.map(Some).context("cannot preserve the present data")
}

/// Returns the end of the report.
pub(super) fn report(keys: u64, previous: Option<Timestamp>) -> String {
    match previous {
        Some(id) => format!(" with {keys} keys; the previous data is in backup {id}"),
        None => format!(" with {keys} keys"),
    }
}
