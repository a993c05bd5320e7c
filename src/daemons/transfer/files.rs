//! Opens the files of a transfer, on this unit's disk or in the store: one file, or those that a manifest lists.

use std::{io, path::Path};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, LocalBoxStream},
};

use crate::data::backup_files::{File as _, Settings};
use backup::{Store, limits::PART_BYTES};
use valkey::aof::Manifest;
use workload::{DataFile, Workload};

use super::source::Source;

const MANIFEST_END: &str = ".manifest";

/// The name of the manifest, unless the server has another `appendfilename`.
const USUAL_MANIFEST: &str = "appendonly.aof.manifest";

/// How the names of the files end that a manifest lists.
const PART_ENDS: [&str; 3] = [".base.rdb", ".base.aof", ".incr.aof"];

/// Says what to do about a file that is only a part.
pub(crate) const ONLY_A_PART: &str = "is only a part of an append-only file: give the whole folder `appendonlydir`, with its manifest";

/// Where the files are.
enum Folder {
    Disk(String),
    Bucket(Store),
}

/// An open file.
struct Part {
    name: String,
    bytes: u64,
    /// `None` for an object.
    file: Option<DataFile>,
}

/// The open files, in the order in which a server loads them.
pub(crate) struct Files {
    folder: Folder,
    parts: Vec<Part>,
    pub has_manifest: bool,
}

impl Folder {
    async fn of(workload: &Workload, source: &Source, path: &str) -> anyhow::Result<Self> {
        if !matches!(source, Source::Object(_)) {
            return Ok(Self::Disk(path.to_owned()));
        }
        let settings = Settings::read(workload).await.context(
            "there is no store for backups: add one, or copy the file to this unit and give `file`",
        )?;
        Ok(Self::Bucket(Store::open(
            &settings.location.with_path(Some(path)),
        )?))
    }

    /// Returns the name of its manifest; `None` if it is no folder.
    async fn manifest(&self) -> anyhow::Result<Option<String>> {
        match self {
            Self::Bucket(store) => Ok(store
                .size(USUAL_MANIFEST)
                .await
                .ok()
                .map(|_| USUAL_MANIFEST.to_owned())),
            Self::Disk(path) => {
                let Ok(mut names) = DataFile::names_in(Path::new(path)) else {
                    return Ok(None);
                };
                names.retain(|name| name.ends_with(MANIFEST_END) && !name.starts_with("temp-"));
                ensure!(
                    names.len() == 1,
                    "the folder {path} has {} manifests: give a file such as its `dump.rdb`, or the folder `appendonlydir` with its manifest",
                    names.len()
                );
                Ok(names.pop())
            }
        }
    }

    async fn open(&self, name: &str) -> anyhow::Result<Part> {
        let (bytes, file) = match self {
            Self::Disk(path) => {
                let file = DataFile::open(format!("{path}/{name}").as_ref())?;
                (file.bytes()?, Some(file))
            }
            Self::Bucket(store) => (store.size(name).await?, None),
        };
        Ok(Part {
            name: name.to_owned(),
            bytes,
            file,
        })
    }

    fn read<'a>(&'a self, part: &'a Part) -> LocalBoxStream<'a, io::Result<Bytes>> {
        let size = part.bytes;
        match (self, &part.file) {
            (_, Some(file)) => stream::iter((0..size).step_by(PART_BYTES))
                .then(move |start| file.read(start, (size - start).min(PART_BYTES as u64)))
                .map_ok(Bytes::from)
                .boxed_local(),
            (Self::Bucket(store), None) if size > 0 => store
                .download(part.name.clone(), size)
                .map_err(io::Error::other)
                .boxed_local(),
            (_, None) => stream::empty().boxed_local(),
        }
    }

    /// Opens the files that a manifest lists.
    async fn listed_in(&self, manifest: &Part) -> anyhow::Result<Vec<Part>> {
        let mut text = Vec::new();
        if manifest.bytes <= PART_BYTES as u64 {
            text = self.read(manifest).map_ok(Vec::from).try_concat().await?;
        }
        let listed = Manifest::parse(&String::from_utf8_lossy(&text));
        let listed =
            listed.with_context(|| format!("{} is no complete manifest", manifest.name))?;
        let mut parts = Vec::new();
        for name in [listed.base]
            .into_iter()
            .chain(listed.increments.into_iter().map(|it| it.1))
        {
            let part = self.open(&name).await;
            parts.push(
                part.with_context(|| format!("cannot read {name}, which {} lists", manifest.name))?,
            );
        }
        Ok(parts)
    }
}

impl Files {
    /// Opens the files of a source on `unit`, which is this one.
    pub async fn open(workload: &Workload, unit: &str, source: &Source) -> anyhow::Result<Self> {
        let path = source.to_string();
        let path = path.trim_end_matches('/');
        let whole = Folder::of(workload, source, path).await?;
        let (mut folder, name) = if let Some(manifest) = whole.manifest().await? {
            (whole, manifest)
        } else {
            let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
            (Folder::of(workload, source, folder).await?, name.to_owned())
        };
        let first = folder.open(&name).await.with_context(|| match source {
            Source::Object(_) => format!("cannot find {path} in the bucket"),
            _ => format!("cannot read {source} on {unit}"),
        })?;
        if PART_ENDS.iter().any(|end| name.ends_with(end)) {
            bail!("{source} {ONLY_A_PART}");
        }
        let has_manifest = name.ends_with(MANIFEST_END);
        let parts = if has_manifest {
            folder.listed_in(&first).await?
        } else {
            vec![first]
        };
        if let Folder::Bucket(store) = &mut folder {
            *store = store.patient()?;
        }
        Ok(Self {
            folder,
            parts,
            has_manifest,
        })
    }

    /// Uses a file that is open already.
    pub fn of_one(file: DataFile) -> io::Result<Self> {
        let part = Part {
            name: String::new(),
            bytes: file.bytes()?,
            file: Some(file),
        };
        Ok(Self {
            folder: Folder::Disk(String::new()),
            parts: vec![part],
            has_manifest: false,
        })
    }

    pub fn size_bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    /// Returns the bytes of all files in a row.
    pub fn bytes(&self) -> LocalBoxStream<'_, io::Result<Bytes>> {
        stream::iter(&self.parts)
            .flat_map(|part| self.folder.read(part))
            .boxed_local()
    }

    /// Names a place in these bytes.
    pub fn place(&self, mut offset: u64) -> String {
        let mut parts = self.parts.iter().peekable();
        while let Some(part) = parts.next() {
            if offset < part.bytes || parts.peek().is_none() {
                return format!("at byte {offset} of {}", part.name);
            }
            offset -= part.bytes;
        }
        String::new()
    }
}
