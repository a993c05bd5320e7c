//! Log files of the services: rotation, and their last lines for error messages.

use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use super::files::{self, open_append};
use super::{WorkloadError, beneath};
use crate::limits::{LOG_BYTES_MAX, LOG_FORWARD_BYTES_MAX, LOG_TAIL_BYTES};

/// Rotates a log file that exceeds its bound.
///
/// The log is copied and truncated instead of renamed, because the running process
/// keeps it open and appends. A line that it writes in between can be lost.
pub(super) fn bound(path: &Path) -> Result<(), WorkloadError> {
    let fail = || WorkloadError::file("rotate", path);
    let length = match beneath::metadata(path) {
        Ok(found) => found.len(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(fail()(error)),
    };
    if length <= LOG_BYTES_MAX {
        return Ok(());
    }
    let rotate = || -> io::Result<()> {
        let mut log = beneath::open_to_change(path)?;
        // If the log has grown far beyond the bound, only its end is kept.
        log.seek(SeekFrom::Start(length - LOG_BYTES_MAX))?;
        let older = older(path);
        let _ = beneath::remove_file(&older);
        let mut copy = open_append(&older).map_err(io::Error::other)?;
        io::copy(&mut (&mut log).take(LOG_BYTES_MAX), &mut copy)?;
        log.set_len(0)
    };
    rotate().map_err(fail())
}

fn older(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".1");
    name.into()
}

/// Returns what was written after `offset`, at most the last [`LOG_TAIL_BYTES`], on one line.
pub(super) fn tail(path: &Path, offset: u64) -> String {
    end(path, offset, LOG_TAIL_BYTES)
}

/// As [`tail`], with another bound.
pub(super) fn end(path: &Path, offset: u64, bytes_max: u64) -> String {
    let read = || -> io::Result<Vec<u8>> {
        let mut file = beneath::open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(
            offset.max(length.saturating_sub(bytes_max)),
        ))?;
        let mut bytes = Vec::new();
        file.take(bytes_max).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let bytes = read().unwrap_or_default();
    one_line(&String::from_utf8_lossy(&bytes))
}

/// Returns the whole lines that a log has gained since the last call, at most the last [`LOG_FORWARD_BYTES_MAX`].
pub(super) fn unread(path: &Path) -> Result<String, WorkloadError> {
    let cursor = path.with_extension("read");
    let known = files::read(&cursor)?.and_then(|it| String::from_utf8(it).ok()?.parse().ok());
    let read = || -> io::Result<(u64, Vec<u8>)> {
        let mut file = beneath::open(path)?;
        let length = file.metadata()?.len();
        // The log may have been rotated since.
        let known: u64 = known.filter(|known| *known <= length).unwrap_or(0);
        let start = known.max(length.saturating_sub(LOG_FORWARD_BYTES_MAX));
        file.seek(SeekFrom::Start(start))?;
        let mut bytes = Vec::new();
        file.take(LOG_FORWARD_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok((start, bytes))
    };
    let (start, mut bytes) = match read() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(String::new()),
        other => other.map_err(WorkloadError::file("read", path))?,
    };
    bytes.truncate(
        bytes
            .iter()
            .rposition(|it| *it == b'\n')
            .map_or(0, |last| last + 1),
    );
    let end = start + bytes.len() as u64;
    if known != Some(end) {
        files::write_atomic(&cursor, end.to_string().as_bytes(), 0o600)?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Joins the non-empty lines of a text with ` | `.
pub(super) fn one_line(text: &str) -> String {
    let lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    if lines.is_empty() {
        "(empty)".to_owned()
    } else {
        lines.join(" | ")
    }
}
