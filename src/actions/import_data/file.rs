//! Imports a snapshot or an append-only file. It is read twice: all is checked before anything is copied.

use anyhow::{Context as _, bail, ensure};

use crate::{
    actions::answer::Answer,
    daemons::transfer::files::{Files, ONLY_A_PART},
    data::memory::memory_of,
};
use valkey::{
    import::{DataFacts, FileContent, Import},
    rdb::{RdbError, Reader},
};

use super::{Primary, copy::Copy, request::ImportRequest, room};

pub(super) async fn import(
    primary: &Primary<'_>,
    request: &ImportRequest,
) -> anyhow::Result<Answer> {
    let source = &request.source;
    let files = Files::open(primary.workload, primary.seen.me.as_str(), source).await?;
    let mut reader = Reader::new(files.bytes());
    let file = match Box::pin(FileContent::check(&mut reader)).await {
        Err(RdbError::Damaged(what)) if reader.is_in_commands() => bail!(
            "the append-only file {source} is damaged, so nothing was changed: {what}; found {}. Copy it again, or cut it there with `valkey-check-aof --fix`",
            files.place(reader.bytes_read())
        ),
        Err(RdbError::Damaged(what)) if what.contains("does not begin") => bail!(
            "{source} is neither a snapshot nor an append-only file: {what}, or with a command; unpack it if it is compressed"
        ),
        Err(RdbError::Damaged(what)) => bail!(
            "{source} is damaged, so nothing was changed: {what}; found {}",
            reader.place()
        ),
        other => other.with_context(|| format!("cannot import {source}"))?,
    };
    drop(reader);
    let content = &file.summary;
    ensure!(
        !content.is_log_part || files.has_manifest || file.commands > 0,
        "{source} {ONLY_A_PART}"
    );
    ensure!(
        !content.is_partial || content.is_imported_copy,
        "{source} was saved during a restore or an import, and has only a part of the data"
    );
    primary.tell(&format!("{source} is intact")).await;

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
    let keys = Box::pin(import.copy_file(&file, Reader::new(files.bytes()))).await;
    copy.finish(
        &import,
        keys,
        async { Ok(false) },
        import.copy_snapshot_functions(),
    )
    .await
}
