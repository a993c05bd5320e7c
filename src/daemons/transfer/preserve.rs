//! Preserves a snapshot of the primary's data on its storage, before an import replaces or deletes the data.

use std::path::PathBuf;

use anyhow::Context as _;

use crate::unit::limits::IMPORT_SAVE_LIMIT;
use valkey::import::{DataClient, Move};
use workload::{Keep, Workload};

/// Preserves the application's own data. Returns its directory.
pub(crate) async fn before_import(
    workload: &Workload,
    primary: &DataClient,
) -> anyhow::Result<String> {
    primary.save(IMPORT_SAVE_LIMIT).await?;
    directory(
        workload
            .preserve_data("before-import", Keep::Snapshot)
            .await?,
    )
}

/// Preserves the complete copy of a live import. Returns its directory.
pub(crate) async fn live_copy(
    workload: &Workload,
    primary: &DataClient,
    record: &Move,
) -> anyhow::Result<String> {
    primary.save(IMPORT_SAVE_LIMIT).await?;
    let outdated = record.preserved.as_ref().filter(|it| !it.may_be_unique);
    let outdated = outdated.map(|it| PathBuf::from(&it.path));
    directory(workload.preserve_imported(outdated).await?)
}

fn directory(preserved: Option<PathBuf>) -> anyhow::Result<String> {
    let path = preserved.context("there is no snapshot to keep")?;
    Ok(path.display().to_string())
}
