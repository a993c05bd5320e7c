//! Proves that a backup can be restored: a throw-away server loads every value of it, one at a time.

use anyhow::{bail, ensure};
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::unit::{
    connections::endpoint,
    limits::{BACKUP_POLL, SCRATCH_MEMORY_MIN_BYTES, SCRATCH_START_LIMIT},
};
use backup::{Backup, Drill, Facts, Store};
use valkey::{
    import::{DataClient, ImportError, PrivateClient, memory_limit},
    limits::SERVER_PORT,
    rdb::{RdbError, Summary},
};
use workload::{Scratch, machine::now};

use super::{
    fit::{self, Fit},
    restore::{Download, PARTIAL, mismatch},
    service::{Worker, text_of},
};

/// Verifies a backup and records the result next to it. Returns how it can be restored, or why not.
///
/// # Errors
///
/// When the drill could not take place, which says nothing about the backup.
pub(super) async fn run(
    worker: &Worker,
    store: &Store,
    backup: &Backup,
) -> anyhow::Result<Result<String, String>> {
    let store = &store.patient()?;
    let mut download = Download::new(worker, store, backup);
    let scratch = Scratch::new(&worker.workload)?;
    let load = async |server: PrivateClient| {
        let mut snapshot = download.reader("loaded");
        Ok((server.try_out(&mut snapshot).await, snapshot.summary))
    };
    let (loaded, content) = with_server(&scratch, "", free_memory(worker).await?, load).await?;
    let problem = match loaded {
        Ok(_) if content.is_partial => Some(PARTIAL.to_owned()),
        Ok(keys) => mismatch(backup, &download.checksum, &keys).map(str::to_owned),
        Err(ImportError::Snapshot(RdbError::Source(error))) => return Err(error.into()),
        Err(ImportError::Target(error)) if error.is_silent() => return Err(error.into()),
        Err(ImportError::Target(error)) => Some(error.to_string()),
        Err(error) => Some(text_of(&error.into())),
    };
    info!(id = %backup.id, problem, "Drill ended");
    let room = match problem {
        None => room_for(worker, backup, &content).await,
        Some(_) => None,
    };
    // A clone may have other servers than the application that made the backup.
    let is_own = backup.facts.source == worker.setup().settings.policy.source;
    let drill = Some(Drill {
        at: now(),
        problem: problem.clone(),
        way: room
            .as_ref()
            .filter(|_| is_own)
            .map(|it| it.name().to_owned()),
    });
    store
        .describe(
            &backup.id.to_string(),
            &Facts {
                drill,
                ..backup.facts.clone()
            },
        )
        .await?;
    let verdict = room.map_or_else(|| "is intact".to_owned(), |it| it.verdict());
    Ok(problem.map_or(Ok(verdict), Err))
}

/// Returns which way a restore would go, if the primary answers.
async fn room_for(worker: &Worker, backup: &Backup, content: &Summary) -> Option<Fit> {
    let target = DataClient::of_server(&worker.primary().await.ok()?.0);
    fit::assess(worker, &target, content, &backup.facts)
        .await
        .ok()
}

/// Returns how much memory the local server leaves for the data of a throw-away server, in bytes.
pub(super) async fn free_memory(worker: &Worker) -> anyhow::Result<u64> {
    let setup = worker.setup();
    let used = worker
        .server(&setup.address)
        .await?
        .info()
        .await?
        .used_memory_bytes;
    Ok(memory_limit(0, setup.settings.memory_bytes)
        .unwrap_or(u64::MAX)
        .saturating_sub(used))
}

/// Runs a throw-away server for the duration of `work`.
pub(super) async fn with_server<T>(
    scratch: &Scratch<'_>,
    settings: &str,
    memory_bytes: u64,
    work: impl AsyncFnOnce(PrivateClient) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let used = async {
        let begun = Instant::now();
        let socket = loop {
            sleep(BACKUP_POLL).await;
            match scratch.connect().await {
                Ok(socket) => break socket,
                Err(error) => ensure!(
                    begun.elapsed() < SCRATCH_START_LIMIT,
                    "the throw-away server does not start: {error}"
                ),
            }
        };
        let result =
            work(PrivateClient::over(socket, endpoint("throw-away-server", SERVER_PORT)?).await?)
                .await;
        if result.is_err() {
            // If the server has ended, its log says more.
            sleep(BACKUP_POLL).await;
        }
        result
    };
    tokio::select! {
        log = Box::pin(scratch.run(settings, memory_bytes.saturating_add(SCRATCH_MEMORY_MIN_BYTES))) => bail!("the throw-away server ended: {}", log?),
        result = Box::pin(used) => result,
    }
}
