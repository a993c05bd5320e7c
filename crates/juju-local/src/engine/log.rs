//! The model's log, in the format of `juju debug-log`.

use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use jiff::Timestamp;

use super::model::tag;

/// Writes a line to the engine's own log. Unlike `eprintln!`, it does not panic on a full disk.
pub fn note(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// A log file. It is rotated when it exceeds its bound.
#[derive(Debug)]
pub struct Log {
    path: PathBuf,
    bytes_max: u64,
    file: Mutex<Option<(File, u64)>>,
}

impl Log {
    /// Creates a log that opens its file at the first line.
    #[must_use]
    pub fn new(path: PathBuf, bytes_max: u64) -> Self {
        Self {
            path,
            bytes_max,
            file: Mutex::new(None),
        }
    }

    /// Writes lines of a unit. Errors are ignored, because a full disk must not stop the units.
    pub fn write(&self, unit: &str, level: &str, logger: &str, text: &str) {
        let time = Timestamp::now().strftime("%H:%M:%S");
        let entity = tag(unit);
        let line = format!(
            "{entity}: {time} {level} {logger} {}\n",
            text.trim_end_matches('\n')
        );
        self.append(&line);
    }

    /// Returns all text that is kept, the oldest first.
    pub fn read(&self) -> String {
        let files = [&self.path.with_extension("log.1"), &self.path];
        let bytes = files.map(|path| fs::read(path).unwrap_or_default());
        String::from_utf8_lossy(&bytes.concat()).into_owned()
    }

    /// Appends a line that includes its end. Errors are ignored.
    pub fn append(&self, line: &str) {
        let mut slot = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        if slot
            .as_ref()
            .is_some_and(|(_, size)| *size > self.bytes_max)
        {
            *slot = None;
            let _ = fs::rename(&self.path, self.path.with_extension("log.1"));
        }
        if slot.is_none() {
            let Ok(file) = OpenOptions::new()
                .append(true)
                .create(true)
                // Charms may print secrets.
                .mode(0o600)
                .open(&self.path)
            else {
                return;
            };
            let size = file.metadata().map_or(0, |data| data.len());
            *slot = Some((file, size));
        }
        if let Some((file, size)) = slot.as_mut() {
            let _ = file.write_all(line.as_bytes());
            *size += u64::try_from(line.len()).unwrap_or(0);
        }
    }
}
