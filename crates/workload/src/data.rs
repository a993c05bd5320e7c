//! The data directory: which data it contains, and whether a server can use it.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

use super::{DataDirError, Layout, WorkloadError, beneath};

/// Size and age of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileFact {
    /// Its size in bytes.
    pub bytes: u64,
    /// When it was last written; `None` if the file system does not record it.
    pub modified: Option<Timestamp>,
}

/// The data in the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DataPresence {
    /// The snapshot.
    pub snapshot: Option<FileFact>,
    /// Whether there is an append-only file with its manifest. The server does not load one without.
    pub append_only: bool,
    /// Size of the append-only file's parts in bytes.
    pub append_only_bytes: u64,
    /// Whether the server has begun to write the append-only file again, as after a full sync, and has not finished.
    /// Until then, the file has only the data from before.
    pub log_is_outdated: bool,
}

impl DataPresence {
    /// Returns whether a server would start without any data.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.snapshot.is_none() && !self.append_only
    }
}

/// Inspects the data directory. A missing directory counts as empty.
pub(super) fn presence(layout: &Layout) -> Result<DataPresence, WorkloadError> {
    let path = layout.snapshot();
    let snapshot = match beneath::metadata(&path) {
        Ok(found) => Some(FileFact {
            bytes: found.len(),
            modified: found
                .modified()
                .ok()
                .and_then(|time| Timestamp::try_from(time).ok()),
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(WorkloadError::file("read the metadata of", &path)(error)),
    };
    let parts = append_only_parts(layout)?;
    // New writes go to a temporary part meanwhile. One that an earlier crash left is not the newest file.
    let newest = parts
        .iter()
        .filter_map(|(path, _)| {
            let modified = beneath::metadata(path).and_then(|found| found.modified());
            Some((modified.ok()?, path.ends_with("temp-appendonly.aof.incr")))
        })
        .max();
    Ok(DataPresence {
        log_is_outdated: newest.is_some_and(|(_, temporary)| temporary),
        snapshot,
        append_only: parts
            .iter()
            .any(|(path, _)| path.extension().is_some_and(|end| end == "manifest")),
        append_only_bytes: parts.iter().map(|(_, bytes)| bytes).sum(),
    })
}

/// Lists the files of the append-only directory with their sizes in bytes.
pub(super) fn append_only_parts(layout: &Layout) -> Result<Vec<(PathBuf, u64)>, WorkloadError> {
    let directory = layout.append_only_dir();
    let list = || -> io::Result<Vec<(PathBuf, u64)>> {
        let names = match beneath::names(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            names => names?,
        };
        let mut parts = Vec::new();
        for name in names {
            let path = directory.join(name);
            match beneath::metadata(&path) {
                Ok(found) if found.is_file() => parts.push((path, found.len())),
                // A rewrite deleted the file since the directory was listed.
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(parts)
    };
    list().map_err(WorkloadError::file("list", &directory))
}

/// Deletes the append-only file. It is renamed first, because a part of it would look like damaged data.
pub(super) fn discard_log(layout: &Layout) -> Result<(), WorkloadError> {
    let (log, outdated) = (layout.append_only_dir(), layout.data().join(".outdated"));
    let unless_missing = |done: io::Result<()>| match done {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done.map_err(WorkloadError::file("delete", &log)),
    };
    unless_missing(beneath::remove_dir_all(&outdated))?;
    unless_missing(beneath::rename(&log, &outdated))?;
    unless_missing(super::files::sync_dir(&layout.data()))?;
    unless_missing(beneath::remove_dir_all(&outdated))
}

/// Opens the last part of the append-only file of the data set in `set`; `None` if there is no such part.
///
/// # Errors
///
/// If the directory of the append-only file cannot be read.
pub fn last_log(set: &Path) -> io::Result<Option<File>> {
    let directory = set.join(Layout::APPEND_ONLY_DIR);
    let number = |name: &OsString| -> Option<u64> {
        let rest = name.to_str()?.strip_suffix(".incr.aof")?;
        rest.rsplit('.').next()?.parse().ok()
    };
    let last = beneath::names(&directory)?
        .into_iter()
        .filter(|name| number(name).is_some())
        .max_by_key(number);
    last.map(|name| beneath::open(directory.join(name)))
        .transpose()
}

/// Checks that a server can use the data directory. Creates the directory if it is missing but the storage is there.
pub(super) fn check(layout: &Layout) -> Result<(), DataDirError> {
    check_directory(layout.storage(), false)?;
    let data = layout.data();
    if let Err(error) = beneath::create_dir(&data)
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(DataDirError::of(&data, error));
    }
    check_directory(&data, true)?;
    let (snapshot, log) = (layout.snapshot(), layout.append_only_dir());
    for (path, opened) in [
        (&snapshot, beneath::open(&snapshot).map(drop)),
        (&log, beneath::names(&log).map(drop)),
    ] {
        match opened {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(DataDirError::of(path, error));
            }
            _ => {}
        }
    }
    // Only a write reveals a read-only or full disk.
    let probe = data.join(".write-test");
    let written = write_probe(&probe);
    let _ = beneath::remove_file(&probe);
    written.map_err(|error| DataDirError::of(&data, error))
}

fn check_directory(path: &Path, ours: bool) -> Result<(), DataDirError> {
    let found = beneath::directory(path).map_err(|error| DataDirError::of(path, error))?;
    let path = path.to_owned();
    if !found.is_dir() {
        return Err(DataDirError::NotADirectory { path });
    }
    if !ours {
        return Ok(());
    }
    let user = rustix::process::geteuid().as_raw();
    // Root may use any directory, and so may a server that root starts.
    if user != 0 && found.uid() != user {
        return Err(DataDirError::WrongOwner {
            path,
            owner: found.uid(),
            user,
        });
    }
    let mode = found.mode() & 0o7777;
    if mode & 0o700 != 0o700 {
        return Err(DataDirError::WrongMode { path, mode });
    }
    Ok(())
}

/// Writes more than a file system stores inline with its metadata, and syncs it to disk.
fn write_probe(path: &Path) -> io::Result<()> {
    const PROBE_BYTES: usize = 16 * 1024;
    // Removed first: the server's user may have put a link there.
    match beneath::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = beneath::create_new(path)?;
    file.write_all(&[b'.'; PROBE_BYTES])?;
    file.sync_all()
}
