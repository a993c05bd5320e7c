//! Reads a large file of a server piece by piece.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::Arc;

use crate::beneath;

/// An open file of a server. It stays readable, and takes its space, after the server has deleted it.
#[derive(Debug, Clone)]
pub struct DataFile(Arc<File>);

#[allow(
    clippy::missing_errors_doc,
    reason = "the errors are those of the system"
)]
impl DataFile {
    /// Opens a file, safely even if other users can write to its directory.
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(Arc::new(beneath::open(path)?)))
    }

    /// Lists the files of a directory, as safely.
    pub fn names_in(directory: &Path) -> io::Result<Vec<String>> {
        let names = beneath::names(directory)?.into_iter();
        Ok(names.filter_map(|name| name.into_string().ok()).collect())
    }

    /// Returns its size.
    pub fn bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    /// Returns the space that would be free if the file were not open.
    #[must_use]
    pub fn held_bytes(&self) -> u64 {
        self.0
            .metadata()
            .ok()
            .filter(|it| it.nlink() == 0)
            .map_or(0, |it| it.len())
    }

    /// Reads exactly `count` bytes from `start`.
    pub async fn read(&self, start: u64, count: u64) -> io::Result<Vec<u8>> {
        let file = Arc::clone(&self.0);
        let mut bytes = vec![0; usize::try_from(count).map_err(io::Error::other)?];
        tokio::task::spawn_blocking(move || file.read_exact_at(&mut bytes, start).map(|()| bytes))
            .await?
    }
}
