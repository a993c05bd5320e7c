//! Detects a data set that the server cannot load.
//!
//! After a power loss a disk may return an append-only file with a hole in it.
//! A server that cannot read its files exits, and would do so at every start.
//!
//! Before each start the charm records the files of the data set with their sizes and times. It deletes the
//! record once the server has loaded them. A record that is still there therefore means that these files were
//! never loaded. If the files have changed since, for instance after a repair, the record no longer applies.

use std::fmt::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{Layout, WorkloadError, beneath, data, files};

/// An attempt to load a data set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Attempts {
    /// The files, as they were before the last attempt.
    files: String,

    /// The server's error message, if it was about its files.
    said: Option<String>,
}

/// Describes the files of the data set by name, size and time.
fn files_now(layout: &Layout) -> Result<String, WorkloadError> {
    let mut parts = data::append_only_parts(layout)?;
    parts.push((layout.snapshot(), 0));
    let mut text = String::new();
    for (path, _) in parts {
        let Ok(found) = beneath::metadata(&path) else {
            continue;
        };
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // The server never loads what an interrupted rewrite left.
        if !name.starts_with("temp-") {
            let (bytes, seconds, rest) = (found.len(), found.mtime(), found.mtime_nsec());
            // Writing to a `String` cannot fail.
            let _ = writeln!(text, "{name} {bytes} {seconds}.{rest:09}");
        }
    }
    Ok(text)
}

fn attempts(layout: &Layout) -> Option<Attempts> {
    let bytes = files::read(&layout.loading()).ok()??;
    serde_json::from_slice(&bytes).ok()
}

fn record(layout: &Layout, attempts: &Attempts) -> Result<(), WorkloadError> {
    let path = layout.loading();
    match serde_json::to_vec(attempts) {
        Ok(bytes) => files::write_atomic(&path, &bytes, files::PRIVATE),
        Err(source) => Err(WorkloadError::Document { path, source }),
    }
}

/// Records that the server is about to load the data set.
pub(super) fn begin(layout: &Layout) -> Result<(), WorkloadError> {
    let files = files_now(layout)?;
    let before = attempts(layout).filter(|before| before.files == files);
    let attempts = Attempts {
        said: before.and_then(|before| before.said),
        files,
    };
    record(layout, &attempts)
}

/// Records the error message of a server that could not read its files.
pub(super) fn failed(layout: &Layout, said: &str) -> Result<(), WorkloadError> {
    let attempts = Attempts {
        files: files_now(layout)?,

        said: Some(said.to_owned()),
    };
    record(layout, &attempts)
}

/// Deletes the record: the server has loaded its files, or exited for an unrelated reason.
pub(super) fn end(layout: &Layout) -> Result<(), WorkloadError> {
    files::remove(&layout.loading())
}

/// Returns why the server cannot read its files; `None` if it may try.
pub(super) fn trouble(layout: &Layout) -> Result<Option<String>, WorkloadError> {
    if let Some(empty) = empty_base(layout)? {
        return Ok(Some(empty));
    }
    let Some(attempts) = attempts(layout) else {
        return Ok(None);
    };
    if attempts.files.is_empty() || attempts.files != files_now(layout)? {
        return Ok(None);
    }
    Ok(attempts.said)
}

/// Returns whether a server was started with the present files, and has not loaded them.
pub(super) fn is_unfinished(layout: &Layout) -> Result<bool, WorkloadError> {
    match attempts(layout) {
        Some(attempts) => Ok(attempts.files == files_now(layout)?),
        None => Ok(false),
    }
}

/// Finds an append-only file whose base is empty, or parts without their manifest.
///
/// The server would treat an empty base as a base without data and start with the rest
/// (observed with 8.0.1): it would have the writes since the last rewrite and none from before.
fn empty_base(layout: &Layout) -> Result<Option<String>, WorkloadError> {
    let parts = data::append_only_parts(layout)?;
    let Ok(Some(manifest)) = files::read(&layout.append_only_manifest()) else {
        // With an older snapshot the server would start a new append-only file over these parts.
        let is_part = |path: &Path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            !name.starts_with("temp-") && !name.ends_with(".manifest")
        };
        let left = parts
            .iter()
            .any(|(path, bytes)| *bytes > 0 && is_part(path));
        return Ok(left.then(|| "the manifest of the append-only file is missing".to_owned()));
    };
    let manifest = String::from_utf8_lossy(&manifest).into_owned();
    let base = manifest
        .lines()
        .filter(|line| line.ends_with(" type b"))
        .find_map(|line| line.strip_prefix("file ")?.split(' ').next());
    let empty = parts.iter().find(|(path, bytes)| {
        *bytes == 0 && path.file_name().and_then(|name| name.to_str()) == base
    });
    Ok(empty.and(base).map(|base| format!("{base} is empty")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place() -> (tempfile::TempDir, Layout) {
        let place = tempfile::tempdir().unwrap();
        let layout = Layout::new(place.path().join("storage"), place.path().join("run"));
        std::fs::create_dir_all(layout.append_only_dir()).unwrap();
        std::fs::create_dir_all(layout.run()).unwrap();
        std::fs::write(layout.snapshot(), "data").unwrap();
        (place, layout)
    }

    #[test]
    fn files_count_as_unreadable_until_they_change_or_are_loaded() {
        let (_place, layout) = place();
        assert_eq!(trouble(&layout).unwrap(), None);
        failed(&layout, "bad format").unwrap();
        assert_eq!(trouble(&layout).unwrap().as_deref(), Some("bad format"));
        // Another attempt does not change the answer.
        begin(&layout).unwrap();
        assert_eq!(trouble(&layout).unwrap().as_deref(), Some("bad format"));
        std::fs::write(layout.snapshot(), "repaired").unwrap();
        assert_eq!(trouble(&layout).unwrap(), None);
        assert!(!is_unfinished(&layout).unwrap());

        // Starts that fail without a word about the files say nothing about them.
        for _ in 0..10 {
            begin(&layout).unwrap();
        }
        assert!(is_unfinished(&layout).unwrap());
        assert_eq!(trouble(&layout).unwrap(), None);
        // A damaged record is ignored.
        std::fs::write(layout.loading(), "").unwrap();
        assert_eq!(trouble(&layout).unwrap(), None);
    }

    #[test]
    fn an_append_only_file_with_an_empty_base_is_rejected_although_the_server_would_load_it() {
        let (_place, layout) = place();
        let part = |name: &str| layout.append_only_dir().join(name);
        let manifest = "file a.1.base.rdb seq 1 type b\nfile a.1.incr.aof seq 1 type i\n";
        std::fs::write(layout.append_only_manifest(), manifest).unwrap();
        std::fs::write(part("a.1.base.rdb"), "REDIS").unwrap();
        // The incremental part is empty after each rewrite.
        std::fs::write(part("a.1.incr.aof"), "").unwrap();
        assert_eq!(trouble(&layout).unwrap(), None);
        std::fs::write(part("a.1.base.rdb"), "").unwrap();
        let found = trouble(&layout).unwrap();
        assert_eq!(found.as_deref(), Some("a.1.base.rdb is empty"));
        std::fs::write(part("a.1.base.rdb"), "REDIS").unwrap();
        std::fs::remove_file(layout.append_only_manifest()).unwrap();
        let found = trouble(&layout).unwrap();
        assert!(found.is_some_and(|found| found.contains("manifest")));
    }
}
