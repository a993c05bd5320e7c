//! Keeps the data that an import replaces on the primary's storage.

use std::time::Instant;

use anyhow::Context as _;

use crate::unit::limits::{IMPORT_SAVE_LIMIT, POLL_MAX};
use valkey::{ServerClient, import::Import};
use workload::{Keep, Workload};

/// Label of the data set that an import replaced.
const LABEL: &str = "before-import";

/// Saves the data that the copy has replaced, and deletes it from the server. Returns where it is preserved.
pub(super) async fn preserve_replaced<Source>(
    workload: &Workload,
    server: &ServerClient,
    import: &Import<'_, Source>,
) -> anyhow::Result<Option<String>> {
    let replaced = import.replaced().await?;
    let kept = if replaced.is_empty() {
        None
    } else {
        let path = preserve_snapshot(workload, server).await?;
        let path = path.context("there is no snapshot to keep")?;
        let moved = replaced
            .iter()
            .map(|(was, is)| format!("{was} as database {is}"));
        let moved = moved.collect::<Vec<_>>().join(", ");
        Some(format!("{path} (database {moved})"))
    };
    import.forget_replaced().await?;
    Ok(kept)
}

/// Preserves a snapshot of all current data on the storage. Returns its path.
pub(super) async fn preserve_snapshot(
    workload: &Workload,
    server: &ServerClient,
) -> anyhow::Result<Option<String>> {
    let wait = async || {
        let begun = Instant::now();
        while server.info().await?.persistence.rdb_in_progress {
            anyhow::ensure!(
                begun.elapsed() < IMPORT_SAVE_LIMIT,
                "the data was not saved in time"
            );
            tokio::time::sleep(POLL_MAX).await;
        }
        Ok(())
    };
    // A snapshot that is already running may have started too early.
    wait().await?;
    server.bgsave().await?;
    wait().await?;
    anyhow::ensure!(
        server.info().await?.persistence.rdb_last_save_ok,
        "cannot save the current data; see the server's log and the free space"
    );
    let kept = workload.preserve_data(LABEL, Keep::Snapshot).await?;
    Ok(kept.map(|path| path.display().to_string()))
}
