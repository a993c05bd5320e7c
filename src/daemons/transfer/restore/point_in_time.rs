//! Restores a moment of the log.

use anyhow::ensure;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::sleep;

use crate::{
    daemons::{
        backups::{
            download::{content, reader},
            drill::free_memory,
            worker::Worker,
        },
        transfer::files::Files,
    },
    data::throwaway::with_server,
    unit::limits::{BACKUP_PAUSE_MIN, BACKUP_POLL, LOG_DOWNLOADS},
};
use backup::{Catalog, Checksum, Facts, Log, Moment, Store, limits::PART_BYTES};
use planner::bytes;
use valkey::{aof::Times, import::PrivateClient, limits::DATABASES_MAX};
use workload::{DataFile, Layout, Scratch, machine::now};

use super::{check_space, replace};

/// Restores a moment. A throw-away server turns the log into a snapshot, and ends before the primary needs the memory.
pub(crate) async fn restore(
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
    let file = Files::of_one(DataFile::open(&scratch.path(Layout::SNAPSHOT))?)?;
    drop(scratch);
    let size = file.size_bytes();
    let snapshot = |verb| reader(worker, verb, size, file.bytes());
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
