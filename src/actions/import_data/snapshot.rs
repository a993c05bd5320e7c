//! Imports a snapshot from this unit's disk or from the store. It is read twice: all is checked before anything is copied.

use std::io;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, LocalBoxStream},
};

use crate::{
    actions::answer::Answer,
    daemons::backups::memory_of,
    data::backup_files::{File as _, Settings},
};
use backup::{Store, limits::PART_BYTES};
use valkey::{
    import::{DataFacts, Import},
    rdb::{RdbError, Reader},
};
use workload::DataFile;

use super::{
    Primary,
    copy::Copy,
    request::{ImportRequest, Origin},
    room,
};

/// An open snapshot and its size.
enum Snapshot {
    File(DataFile, u64),
    Object(Store, String, u64),
}

impl Snapshot {
    async fn open(primary: &Primary<'_>, origin: &Origin) -> anyhow::Result<Self> {
        let Origin::Object(path) = origin else {
            let opened =
                DataFile::open(origin.to_string().as_ref()).and_then(|it| Ok((it.bytes()?, it)));
            let (size, file) =
                opened.with_context(|| format!("cannot read {origin} on {}", primary.seen.me))?;
            return Ok(Self::File(file, size));
        };
        let settings = Settings::read(primary.workload).await;
        let settings = settings.context(
            "there is no store for backups: add one, or copy the file to this unit and give `file`",
        )?;
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        let store = Store::open(&settings.location.with_path(Some(folder)))?;
        let size = store
            .size(name)
            .await
            .with_context(|| format!("cannot find {path} in the bucket"))?;
        Ok(Self::Object(store.patient()?, name.to_owned(), size))
    }

    fn parts(&self) -> LocalBoxStream<'_, io::Result<Bytes>> {
        match self {
            Self::File(file, size) => stream::iter((0..*size).step_by(PART_BYTES))
                .then(move |start| file.read(start, (size - start).min(PART_BYTES as u64)))
                .map_ok(Bytes::from)
                .boxed_local(),
            Self::Object(store, name, size) => store
                .download(name.clone(), *size)
                .map_err(io::Error::other)
                .boxed_local(),
        }
    }
}

pub(super) async fn import(
    primary: &Primary<'_>,
    request: &ImportRequest,
) -> anyhow::Result<Answer> {
    let origin = &request.origin;
    let snapshot = Snapshot::open(primary, origin).await?;
    let mut reader = Reader::new(snapshot.parts());
    match reader.check().await {
        Err(RdbError::Damaged(what)) => bail!(
            "{origin} is damaged, so nothing was changed: {what}; found {}",
            reader.place()
        ),
        other => other.with_context(|| format!("cannot import {origin}"))?,
    }
    let content = reader.summary.clone();
    drop(reader);
    ensure!(
        !content.is_partial,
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
        Import::of_snapshot(&content, &primary.target, databases, copy.limit_bytes()).await?;
    let keys = import.copy_snapshot(Reader::new(snapshot.parts())).await;
    copy.finish(
        &import,
        keys,
        async { Ok(false) },
        import.copy_snapshot_functions(),
    )
    .await
}
