//! Preserved data sets: copies that are kept for a person before something overwrites the data.

use std::io;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use tracing::{info, warn};

use super::files::{free_space_bytes, make_dir, sync_dir};
use super::{Layout, WorkloadError, beneath as fs, data, pinned};
use crate::limits::{FREE_SPACE_MARGIN_BYTES, PRESERVED_SETS_MAX};

/// How a data set is preserved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// Hard links, which cost no time and no space. The live data set stays where it is.
    ///
    /// A running server goes on appending to the last file until its data set is replaced, so the preserved set also
    /// contains those writes.
    Link,
    /// As [`Keep::Link`], but only for the snapshot, which never changes.
    Snapshot,
    /// Moves the files: the data directory is empty afterwards. The server must not run.
    Move,
}

/// Label of the copies of live imports. They have a limit of their own, so that they push out no other set.
pub(super) const LIVE_IMPORT: &str = "live-import";

/// Prefix of the name of an incomplete set.
pub(super) const INCOMPLETE: &str = ".incomplete-";

/// Name of the copy of [`Layout::identity`] in a set.
pub(super) const IDENTITY: &str = "identity.json";

/// Name of the document that describes why a set was preserved.
pub(super) const ABOUT: &str = "about.json";

/// A preserved data set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreservedSet {
    /// Its directory.
    pub path: PathBuf,
    /// The JSON document that describes it, if there is one.
    pub about: Option<Vec<u8>>,
}

/// Longest label, in characters. It has room for a reason and stays far below the file system's limit for names.
const LABEL_CHARACTERS_MAX: usize = 40;

/// Preserves the data set. The set in `outdated` is deleted once the new one is complete, before the limit applies.
pub(super) fn preserve_data(
    layout: &Layout,
    label: &str,
    keep: Keep,
    outdated: Option<&Path>,
) -> Result<Option<PathBuf>, WorkloadError> {
    let mut parts = data::append_only_parts(layout)?;
    let mut found = data::presence(layout)?;
    if keep == Keep::Snapshot {
        parts.clear();
        found.append_only_bytes = 0;
    }
    if found.snapshot.is_none() && parts.is_empty() {
        return Ok(None);
    }
    if keep == Keep::Link
        && let Some(path) = newest_of_same_files(layout)
    {
        return Ok(Some(path));
    }
    // Even a linked set soon takes its full size: the blocks stay in use when the server replaces the live files.
    let size = found.append_only_bytes + found.snapshot.map_or(0, |snapshot| snapshot.bytes);
    let needed_bytes = size.saturating_add(FREE_SPACE_MARGIN_BYTES);
    let free_bytes = free_space_bytes(layout.storage())?;
    if free_bytes < needed_bytes {
        return Err(WorkloadError::NoSpaceToPreserve {
            needed_bytes,
            free_bytes,
        });
    }
    let kept = layout.kept();
    make_dir(&kept)?;
    discard_incomplete(&kept);
    let name = self::name(Timestamp::now(), label);
    let incomplete = kept.join(format!("{INCOMPLETE}{name}"));
    let complete = kept.join(&name);
    let fill = || -> io::Result<()> {
        fs::create_dir(&incomplete)?;
        if found.snapshot.is_some() {
            link(&layout.snapshot(), &incomplete.join(Layout::SNAPSHOT))?;
        }
        if !parts.is_empty() {
            let target = incomplete.join(Layout::APPEND_ONLY_DIR);
            fs::create_dir(&target)?;
            for (part, _) in &parts {
                let Some(name) = part.file_name() else {
                    continue;
                };
                link(part, &target.join(name))?;
            }
            sync_dir(&target)?;
        }
        // The identity names the deployment and the replication offset of the data.
        match copy(&layout.identity(), &incomplete.join(IDENTITY)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        sync_dir(&incomplete)?;
        fs::rename(&incomplete, &complete)?;
        sync_dir(&kept)
    };
    if let Err(error) = fill() {
        discard_incomplete(&kept);
        return Err(WorkloadError::file("preserve the data set in", &complete)(
            error,
        ));
    }
    info!(path = %complete.display(), bytes = size, "Data set preserved");
    if keep == Keep::Move {
        remove_originals(layout).map_err(WorkloadError::file("clear", &layout.data()))?;
    }
    pinned::discard_same(layout, &name);
    // The path comes from a record in the data, so only a set of this directory counts.
    if let Some(set) = outdated.filter(|it| sets(&kept).iter().any(|name| kept.join(name) == *it)) {
        discard(set);
    }
    discard_oldest(&kept, &name);
    Ok(Some(complete))
}

/// Returns the newest preserved set if it consists of the same files as the live data set.
///
/// The operation that follows may fail and be retried. If each attempt added a set, the retries would push out older
/// sets that a person may still need.
fn newest_of_same_files(layout: &Layout) -> Option<PathBuf> {
    let newest = layout.kept().join(sets(&layout.kept()).pop()?);
    let live = pinned::parts(&layout.data()).ok()?;
    (pinned::parts(&newest).ok()? == live).then_some(newest)
}

/// Removes the live files. Called only after the preserved set is complete, so that an interruption never loses data.
fn remove_originals(layout: &Layout) -> io::Result<()> {
    for removed in [
        fs::remove_file(layout.snapshot()),
        fs::remove_dir_all(layout.append_only_dir()),
    ] {
        match removed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    sync_dir(&layout.data())
}

/// Creates a hard link, or copies the file if the file system has no hard links.
fn link(from: &Path, to: &Path) -> io::Result<()> {
    match fs::hard_link(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(error),
        Err(_) => copy(from, to),
        Ok(()) => Ok(()),
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to)
}

/// Returns the name of a set that was preserved at `at`.
pub(super) fn name(at: Timestamp, label: &str) -> String {
    format!(
        "{}-{}",
        at.strftime("%Y%m%dT%H%M%S%.3fZ"),
        safe_label(label)
    )
}

/// Replaces every character that does not belong in a file name.
fn safe_label(label: &str) -> String {
    let fit = |c: char| {
        if c.is_ascii_alphanumeric() {
            c.to_ascii_lowercase()
        } else {
            '-'
        }
    };
    label.chars().take(LABEL_CHARACTERS_MAX).map(fit).collect()
}

fn names(kept: &Path) -> Vec<String> {
    let names = fs::names(kept).unwrap_or_default();
    names
        .into_iter()
        .filter_map(|name| name.into_string().ok())
        .collect()
}

/// Deletes sets that an interruption left incomplete. Their files are still in the data directory.
fn discard_incomplete(kept: &Path) {
    for name in names(kept)
        .iter()
        .filter(|name| name.starts_with(INCOMPLETE))
    {
        discard(&kept.join(name));
    }
}

/// Lists the names of the sets, oldest first.
///
/// The name of a set begins with a time. Everything else in the directory was put there by a person and is ignored.
pub(super) fn sets(kept: &Path) -> Vec<String> {
    let is_set = |name: &String| name.starts_with(|first: char| first.is_ascii_digit());
    names(kept).into_iter().filter(is_set).collect()
}

/// Lists the sets with their descriptions, oldest first.
pub(super) fn list(layout: &Layout) -> Vec<PreservedSet> {
    let kept = layout.kept();
    sets(&kept)
        .into_iter()
        .map(|name| PreservedSet {
            about: super::files::read(&kept.join(&name).join(ABOUT))
                .ok()
                .flatten(),
            path: kept.join(name),
        })
        .collect()
}

/// Deletes sets until only [`PRESERVED_SETS_MAX`] are left, and never the set `newest`.
///
/// Sets whose writes all reached another unit go first, then the oldest.
pub(super) fn discard_oldest(kept: &Path, newest: &str) {
    let mut older = sets(kept);
    older.retain(|name| {
        name != newest && name.ends_with(LIVE_IMPORT) == newest.ends_with(LIVE_IMPORT)
    });
    older.sort_by_key(|name| !lost_nothing(&kept.join(name)));
    let surplus = (older.len() + 1).saturating_sub(PRESERVED_SETS_MAX);
    for name in &older[..surplus] {
        discard(&kept.join(name));
    }
}

/// Returns whether the set's description says that no write in it was lost.
fn lost_nothing(set: &Path) -> bool {
    let about = super::files::read(&set.join(ABOUT)).ok().flatten();
    let about: Option<serde_json::Value> =
        about.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    about.is_some_and(|about| about["lost-bytes"] == 0)
}

/// Deletes a set. A failure is only logged: the next call tries again.
pub(super) fn discard(path: &Path) {
    match fs::remove_dir_all(path) {
        Ok(()) => {
            info!(path = %path.display(), "Deleted an old preserved data set");
        }
        Err(error) => {
            warn!(path = %path.display(), error = format!("{error:#}"), "Cannot delete an old preserved data set");
        }
    }
}
