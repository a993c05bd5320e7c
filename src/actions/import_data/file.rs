//! Imports a snapshot or an append-only file. It is read twice: all is checked before anything is copied.

use anyhow::{Context as _, bail, ensure};

use crate::{actions::answer::Answer, daemons::backups::memory_of};
use valkey::{
    import::{DataFacts, FileContent, Import},
    rdb::{RdbError, Reader},
};

use super::{
    Primary,
    copy::Copy,
    parts::{ONLY_A_PART, Parts},
    request::ImportRequest,
    room,
};

pub(super) async fn import(
    primary: &Primary<'_>,
    request: &ImportRequest,
) -> anyhow::Result<Answer> {
    let origin = &request.origin;
    let parts = Parts::open(primary, origin).await?;
    let mut reader = Reader::new(parts.bytes());
    let file = match Box::pin(FileContent::check(&mut reader)).await {
        Err(RdbError::Damaged(what)) if reader.is_in_commands() => bail!(
            "the append-only file {origin} is damaged, so nothing was changed: {what}; found {}. Copy it again, or cut it there with `valkey-check-aof --fix`",
            parts.place(reader.bytes_read())
        ),
        Err(RdbError::Damaged(what)) if what.contains("does not begin") => bail!(
            "{origin} is neither a snapshot nor an append-only file: {what}, or with a command; unpack it if it is compressed"
        ),
        Err(RdbError::Damaged(what)) => bail!(
            "{origin} is damaged, so nothing was changed: {what}; found {}",
            reader.place()
        ),
        other => other.with_context(|| format!("cannot import {origin}"))?,
    };
    drop(reader);
    let content = &file.summary;
    ensure!(
        !content.is_log_part || parts.has_manifest || file.commands > 0,
        "{origin} {ONLY_A_PART}"
    );
    ensure!(
        !content.is_partial || content.is_moved_copy,
        "{origin} was saved during a restore or an import, and has only a part of the data"
    );
    primary.tell(&format!("{origin} is intact")).await;

    let copy = Copy::new(primary, request).await?;
    let memory = memory_of(&copy.ours, primary.workload.memory_bytes());
    let theirs = DataFacts {
        keys: content.keys.clone(),
        bytes: memory.data_of(content.memory_bytes, None, content.plain_bytes),
        ..DataFacts::default()
    };
    room::check(request, &theirs, &copy.ours, primary.workload).await?;
    let databases = primary.databases().await?;
    let import =
        Import::of_snapshot(content, &primary.target, databases, copy.limit_bytes()).await?;
    let keys = Box::pin(import.copy_file(&file, Reader::new(parts.bytes()))).await;
    copy.finish(
        &import,
        keys,
        async { Ok(false) },
        import.copy_snapshot_functions(),
    )
    .await
}
