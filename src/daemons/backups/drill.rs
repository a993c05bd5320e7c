//! Proves that a backup can be restored: a throw-away server loads every value of it, one at a time.

use tracing::info;

use crate::data::throwaway::with_server;
use backup::{Backup, Drill, Facts, Store};
use valkey::{
    import::{DataClient, ImportError, PrivateClient, memory_limit},
    rdb::{RdbError, Summary},
};
use workload::{Scratch, machine::now};

use super::{
    download::{Download, PARTIAL, mismatch},
    fit::{self, Fit},
    worker::{Worker, text_of},
};

/// Verifies a backup and records the result next to it. Returns how it can be restored, or why not.
///
/// # Errors
///
/// When the drill could not take place, which says nothing about the backup.
pub(crate) async fn run(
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
    let modules = worker.setup().settings.modules.clone();
    let (loaded, content) =
        with_server(&scratch, &modules, free_memory(worker).await?, load).await?;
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
pub(crate) async fn free_memory(worker: &Worker) -> anyhow::Result<u64> {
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
