//! Preserves a snapshot of the primary's data on its storage, before an import replaces or deletes the data.

use anyhow::Context as _;

use crate::unit::limits::IMPORT_SAVE_LIMIT;
use valkey::import::{DataClient, Move};
use workload::{Keep, LIVE_MOVE, Workload};

/// Preserves the application's own data. Returns its directory.
pub(crate) async fn before_import(
    workload: &Workload,
    primary: &DataClient,
) -> anyhow::Result<String> {
    primary.save(IMPORT_SAVE_LIMIT).await?;
    keep(workload, "before-import").await
}

/// Preserves the complete copy of a live move. Returns its directory.
pub(crate) async fn moved_copy(
    workload: &Workload,
    primary: &DataClient,
    record: &Move,
) -> anyhow::Result<String> {
    primary.save(IMPORT_SAVE_LIMIT).await?;
    // Otherwise it would count for the limit, and push out a copy that has more.
    if let Some(older) = record.preserved.as_ref().filter(|it| !it.may_be_unique) {
        workload.discard_preserved(&older.path).await?;
    }
    keep(workload, LIVE_MOVE).await
}

async fn keep(workload: &Workload, label: &str) -> anyhow::Result<String> {
    let kept = workload.preserve_data(label, Keep::Snapshot).await?;
    Ok(kept
        .context("there is no snapshot to keep")?
        .display()
        .to_string())
}
