//! Reads a backup from the store, and checks it against its description.

use std::{collections::BTreeMap, io};

use anyhow::{bail, ensure};
use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};

use backup::{Backup, Checksum, Store};
use planner::bytes;
use valkey::rdb::{Reader, Summary};

use super::worker::Worker;

/// Why a snapshot with only a part of the data is refused.
pub(crate) const PARTIAL: &str = "it is from the middle of a restore in place or of an import, and has only a part of the data: choose another time";

/// Reads a backup from the store.
pub(crate) struct Download<'a> {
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
pub(crate) fn reader<'a>(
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
pub(crate) fn mismatch(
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

/// Reads a snapshot to its end, and returns its content if that is whole.
pub(crate) async fn content(mut reader: Reader<'_>) -> anyhow::Result<Summary> {
    reader.check().await?;
    ensure!(!reader.summary.is_partial, PARTIAL);
    Ok(reader.summary)
}
