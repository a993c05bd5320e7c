//! Regular files: replaced atomically, read up to a bound.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use sha2::{Digest as _, Sha256};
use tokio::time::{sleep, timeout};

use super::{WorkloadError, beneath};
use crate::limits::{FILE_READ_BYTES_MAX, SERVICE_POLL};

/// Mode of files that only this user may read.
pub(super) const PRIVATE: u32 = 0o600;

/// Waits up to `limit` until no other process has locked `file`. The lock lasts while the result is open.
pub(super) async fn lock(file: File, limit: Duration) -> io::Result<File> {
    let locked = async {
        loop {
            match flock(&file, FlockOperation::NonBlockingLockExclusive) {
                Err(Errno::WOULDBLOCK | Errno::INTR) => sleep(SERVICE_POLL).await,
                result => return result,
            }
        }
    };
    timeout(limit, locked).await??;
    Ok(file)
}

/// Runs file operations on a blocking thread, so that a slow disk does not delay network I/O.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, WorkloadError> + Send + 'static,
) -> Result<T, WorkloadError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(join) => match join.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(cancelled) => Err(WorkloadError::file("work on", Path::new("files"))(
                io::Error::other(cancelled),
            )),
        },
    }
}

/// Creates a directory and its missing parents, and removes all permissions of group and others.
pub(super) fn make_dir(path: &Path) -> Result<(), WorkloadError> {
    beneath::create_dir_all(path)
        .and_then(|()| beneath::change_mode(path, |mode| mode & !0o077))
        .map_err(WorkloadError::file("create the directory", path))
}

/// Replaces a file atomically.
pub(super) fn write_atomic(path: &Path, bytes: &[u8], mode: u32) -> Result<(), WorkloadError> {
    write_atomic_for(path, bytes, mode, None)
}

/// Replaces a file atomically. The new file belongs to `owner` (user and group), if given.
pub(super) fn write_atomic_for(
    path: &Path,
    bytes: &[u8],
    mode: u32,
    owner: Option<(u32, u32)>,
) -> Result<(), WorkloadError> {
    beneath::replace(path, bytes, mode, owner).map_err(WorkloadError::file("write", path))
}

/// Syncs a directory, so that new and renamed files in it survive a power loss.
pub(super) fn sync_dir(path: &Path) -> io::Result<()> {
    beneath::sync_dir(path)
}

/// Reads a file; `None` if it does not exist.
///
/// # Errors
///
/// [`WorkloadError::TooLarge`] above [`FILE_READ_BYTES_MAX`].
pub(super) fn read(path: &Path) -> Result<Option<Vec<u8>>, WorkloadError> {
    let file = match beneath::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(WorkloadError::file("read", path)(error)),
    };
    let mut bytes = Vec::new();
    file.take(FILE_READ_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(WorkloadError::file("read", path))?;
    if u64::try_from(bytes.len()).is_ok_and(|length| length <= FILE_READ_BYTES_MAX) {
        Ok(Some(bytes))
    } else {
        Err(WorkloadError::TooLarge {
            path: path.to_owned(),
            limit_bytes: FILE_READ_BYTES_MAX,
        })
    }
}

/// Returns the SHA-256 digest of a file of any size, as hexadecimal digits.
pub(super) fn digest(path: &Path) -> io::Result<String> {
    let mut file = beneath::open(path)?;
    let mut hash = Sha256::new();
    let mut buffer = vec![0_u8; 1024 * 1024];
    loop {
        let read = file.read(&mut buffer)?;
        if read == 0 {
            return Ok(hex(&hash.finalize()));
        }
        hash.update(&buffer[..read]);
    }
}

/// Returns bytes as hexadecimal digits.
pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Removes a file if it exists.
pub(super) fn remove(path: &Path) -> Result<(), WorkloadError> {
    match beneath::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(WorkloadError::file("remove", path)(error))
        }
        _ => Ok(()),
    }
}

/// Opens a file for appending, readable by this user only.
pub(super) fn open_append(path: &Path) -> Result<File, WorkloadError> {
    beneath::open_to_append(path).map_err(WorkloadError::file("open", path))
}

/// Returns how many bytes this user can still write below `path`.
pub(super) fn free_space_bytes(path: &Path) -> Result<u64, WorkloadError> {
    let found = rustix::fs::statvfs(path)
        .map_err(|errno| WorkloadError::file("measure the free space of", path)(errno.into()))?;
    Ok(found.f_bavail.saturating_mul(found.f_frsize))
}
