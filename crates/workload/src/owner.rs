//! Files that belong to the user that server and Sentinel run as, if that is another user than the charm's.

use std::path::{Path, PathBuf};

use tracing::info;

use super::files::{self, blocking};
use super::{Layout, WorkloadError, beneath};

/// Numeric ids of a user and its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    /// The user.
    pub user: u32,
    /// The group.
    pub group: u32,
}

/// Returns the directories in which the services work.
fn service_dirs(layout: &Layout) -> [PathBuf; 3] {
    [layout.data(), layout.sentinel(), layout.config()]
}

/// Changes the owner of the services' directories to their user.
pub(super) async fn change_owner_of_dirs(
    layout: &Layout,
    owner: Owner,
) -> Result<(), WorkloadError> {
    let layout = layout.clone();
    blocking(move || {
        allow_passing(layout.storage())?;
        service_dirs(&layout)
            .iter()
            .try_for_each(|directory| change_owner(directory, owner))
    })
    .await
}

/// Returns whether a path is in one of the services' directories.
pub(super) fn is_in_service_dirs(layout: &Layout, path: &Path) -> bool {
    service_dirs(layout)
        .iter()
        .any(|directory| path.starts_with(directory))
}

/// Replaces a file atomically. The new file belongs to `owner`.
pub(super) async fn write(
    path: &Path,
    bytes: &[u8],
    mode: u32,
    owner: Owner,
) -> Result<(), WorkloadError> {
    let (path, bytes) = (path.to_owned(), bytes.to_owned());
    blocking(move || files::write_atomic_for(&path, &bytes, mode, Some((owner.user, owner.group))))
        .await
}

/// Changes the owner of a directory and its content, unless the directory has this owner already.
fn change_owner(directory: &Path, owner: Owner) -> Result<(), WorkloadError> {
    let changed = beneath::change_owner(directory, owner.user, owner.group)
        .map_err(WorkloadError::file("change the owner of", directory))?;
    if changed {
        info!(path = %directory.display(), user = owner.user, "Changed the owner of files to the service's user");
    }
    Ok(())
}

/// Lets other users pass through a directory, so that they can reach their own directories below it.
fn allow_passing(directory: &Path) -> Result<(), WorkloadError> {
    beneath::change_mode(directory, |mode| mode | 0o011)
        .map_err(WorkloadError::file("change the mode of", directory))
}
