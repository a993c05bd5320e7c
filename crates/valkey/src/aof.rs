//! The append-only file: its manifest, and the times between its commands.

use crate::fields::Fields;
use crate::{Role, ServerClient, ServerInfo, ValkeyError};

/// The setting with which a server notes the time before the first write of each second.
pub const TIMESTAMPS: &str = "aof-timestamp-enabled";

/// Longest line outside of an argument: a time or a length.
const LINE_BYTES_MAX: usize = 64;

/// The files of which an append-only file consists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Manifest {
    /// Name of the snapshot with which it begins.
    pub base: String,
    /// Numbers and names of the files with later writes, in order.
    pub increments: Vec<(u64, String)>,
}

impl Manifest {
    /// Parses a manifest; `None` if it is incomplete or names a file in another directory.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut manifest = Self::default();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let words: Vec<&str> = line.split(' ').collect();
            let field = |name| {
                words
                    .chunks_exact(2)
                    .find(|it| it[0] == name)
                    .map(|it| it[1])
            };
            let name = field("file").filter(|name| !name.contains('/'))?.to_owned();
            match field("type")? {
                "b" => manifest.base = name,
                "i" => manifest
                    .increments
                    .push((field("seq")?.parse().ok()?, name)),
                _ => {}
            }
        }
        (!manifest.base.is_empty() && !manifest.increments.is_empty()).then_some(manifest)
    }
}

/// What a server says about its append-only file.
#[derive(Debug, Clone)]
pub struct Status {
    /// Its information about itself.
    pub info: ServerInfo,
    /// Whether the files of the manifest certainly have all acknowledged writes. They lack some during the rewrite that
    /// follows a full synchronisation, which looks like any other, and while the disk is too slow.
    pub is_on_disk: bool,
    /// The statistics of `CONFIG SET`, which change with every call.
    reconfigured: Option<String>,
}

impl Status {
    /// Returns whether the server has neither restarted nor changed its history or any setting.
    #[must_use]
    pub fn is_unchanged_since(&self, before: &Self) -> bool {
        let (now, then) = (&self.info, &before.info);
        (&now.run_id, &now.replid, now.role, &self.reconfigured)
            == (&then.run_id, &then.replid, then.role, &before.reconfigured)
    }

    /// Returns whether a rewrite in between was an ordinary one, at which one file continues the other.
    #[must_use]
    pub fn has_logged_all_since(&self, before: &Self) -> bool {
        before.is_on_disk && before.info.role == Role::Primary && self.is_unchanged_since(before)
    }
}

impl ServerClient {
    /// Returns how many bytes the server believes the parts of its append-only file to have; `None` unless it is writing
    /// to them, without errors and without a rewrite.
    ///
    /// # Errors
    ///
    /// As [`ServerClient::info`].
    pub async fn logged_bytes(&self) -> Result<Option<u64>, ValkeyError> {
        let (info, text) = self.statistics().await?;
        let files = info.persistence;
        let is_steady = files.aof_enabled && files.aof_last_write_ok && !files.rewrites_log();
        let fields = Fields::of_lines(&text);
        let bytes = fields
            .get("aof_current_size")
            .and_then(|it| it.parse().ok());
        Ok(bytes.filter(|_| is_steady && info.loading.is_none()))
    }

    /// Reads the status of the append-only file.
    ///
    /// # Errors
    ///
    /// As [`ServerClient::info`].
    pub async fn log_status(&self) -> Result<Status, ValkeyError> {
        let (info, text) = self.statistics().await?;
        let fields = Fields::of_lines(&text);
        let number = |name| fields.get(name).and_then(|it| it.parse::<u64>().ok());
        // Only a flush in progress makes a server answer clients before it has written their commands.
        let is_postponed =
            number("aof_pending_bio_fsync") > Some(0) && number("aof_buffer_length") > Some(0);
        let works = info.persistence.aof_enabled
            && info.persistence.aof_last_write_ok
            && info.loading.is_none();
        Ok(Status {
            is_on_disk: works && !is_postponed && !info.persistence.rewrites_log(),
            reconfigured: fields.get("cmdstat_config|set").map(str::to_owned),
            info,
        })
    }
}

/// The bytes are not a sequence of commands.
#[derive(Debug, thiserror::Error)]
#[error("the log of writes is damaged")]
pub struct DamagedLog;

/// Finds the times in a log that arrives in any portions. It follows the commands, because a value can look like a time.
#[derive(Debug, Default)]
pub struct Times {
    line: Vec<u8>,
    /// Bytes of an argument that have not arrived yet.
    skip: usize,
    /// Number of bytes so far.
    position: u64,
}

impl Times {
    /// Returns the number of bytes so far, without a line that has not ended.
    #[must_use]
    pub fn complete_lines(&self) -> u64 {
        self.position - self.line.len() as u64
    }

    /// Calls `found` with each time in seconds since 1970, and the position at which its line begins.
    ///
    /// # Errors
    ///
    /// [`DamagedLog`].
    pub fn read(
        &mut self,
        mut bytes: &[u8],
        mut found: impl FnMut(i64, u64),
    ) -> Result<(), DamagedLog> {
        fn number<T: std::str::FromStr>(digits: &[u8]) -> Result<T, DamagedLog> {
            str::from_utf8(digits)
                .ok()
                .and_then(|it| it.parse().ok())
                .ok_or(DamagedLog)
        }
        self.position += bytes.len() as u64;
        loop {
            let skipped = self.skip.min(bytes.len());
            self.skip -= skipped;
            let Some((&byte, rest)) = bytes[skipped..].split_first() else {
                return Ok(());
            };
            bytes = rest;
            self.line.push(byte);
            if byte != b'\n' && self.line.len() < LINE_BYTES_MAX {
                continue;
            }
            match self.line.strip_suffix(b"\r\n").ok_or(DamagedLog)? {
                [b'$', digits @ ..] => self.skip = number::<usize>(digits)?.saturating_add(2),
                [b'#', b'T', b'S', b':', digits @ ..] => {
                    found(
                        number(digits)?,
                        self.position - (bytes.len() + self.line.len()) as u64,
                    );
                }
                [b'*' | b'#', ..] => {}
                _ => return Err(DamagedLog),
            }
            self.line.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_looks_like_a_time_is_none() {
        let log = b"#TS:5\r\n*1\r\n$9\r\n\r\n#TS:9\r\n\r\n#TS:6\r\n*1\r\n$0\r\n\r\n";
        for size in 1..=log.len() {
            let (mut times, mut found) = (Times::default(), Vec::new());
            for portion in log.chunks(size) {
                times
                    .read(portion, |time, at| found.push((time, at)))
                    .unwrap();
            }
            assert_eq!(found, [(5, 0), (6, 26)], "{size}");
        }
        assert!(Times::default().read(&[0; 100], |_, _| {}).is_err());
    }

    #[test]
    fn a_manifest_names_only_files_beside_it() {
        let text = "file b seq 2 type b\nfile h seq 1 type h\nfile i seq 2 type i\n";
        assert_eq!(
            Manifest::parse(text).unwrap().increments,
            [(2, "i".to_owned())]
        );
        assert_eq!(
            Manifest::parse(&text.replace("file i", "file /etc/shadow")),
            None
        );
    }
}
