//! Reads the keys of another server with `SCAN` and `DUMP`.

use std::collections::VecDeque;

use bytes::Bytes;
use redis::{Value, cmd, pipe};

use crate::connection::{list_of, number_of, text_of};
use crate::limits::{
    IMPORT_ANSWER_BYTES_MAX, IMPORT_BATCH_BYTES, IMPORT_CALL_LIMIT, IMPORT_KEYS_MAX,
};
use crate::rdb::{Piece, RdbError, Reader, key_name};

use super::memory::{too_large, value_bytes_max};
use super::{DataClient, ImportError, expiry, loader::Pieces, translate::is_internal};

/// The `COUNT` of the first `SCAN` in a database. These keys show how large the values are.
const FIRST_COUNT: u64 = 10;

/// A walk through the databases of a server.
pub(super) struct Scan<'a> {
    source: &'a DataClient,
    /// The databases that have not been begun.
    databases: std::slice::Iter<'a, u64>,
    database: u64,
    /// `None` between two databases.
    cursor: Option<String>,
    /// Number and size in bytes of the values that the present page has had so far.
    page: (u64, u64),
    /// The remaining keys of the page. Each group takes one request.
    groups: VecDeque<Vec<Vec<u8>>>,
    /// The remaining values of the present group.
    values: VecDeque<Reader<'static>>,
}

impl Pieces for Scan<'_> {
    async fn next_piece(&mut self) -> Result<Option<Piece>, ImportError> {
        loop {
            if let Some(value) = self.values.front_mut() {
                let piece = value.next_of_dump().await.map_err(unfit)?;
                // A large value must not stay in memory once more while its piece is written.
                if !value.has_more_of_dump() {
                    self.values.pop_front();
                }
                if piece.is_some() {
                    return Ok(piece);
                }
            } else if let Some(keys) = self.groups.pop_front() {
                self.read_values(&keys).await?;
            } else if !self.read_page().await.map_err(ImportError::Source)? {
                return Ok(None);
            }
        }
    }
}

impl<'a> Scan<'a> {
    pub(super) fn new(source: &'a DataClient, databases: &'a [u64]) -> Self {
        Self {
            source,
            databases: databases.iter(),
            database: 0,
            cursor: None,
            page: (0, 0),
            groups: VecDeque::new(),
            values: VecDeque::new(),
        }
    }

    /// Reads the next keys, and groups them by their sizes. Returns `false` after the last database.
    async fn read_page(&mut self) -> Result<bool, crate::ValkeyError> {
        let connection = &self.source.connection;
        let (keys, bytes) = std::mem::take(&mut self.page);
        let mut scan = cmd("SCAN");
        if let Some(cursor) = &self.cursor {
            scan.arg(cursor).arg("COUNT").arg(next_count(keys, bytes));
        } else if let Some(database) = self.databases.next() {
            self.database = *database;
            self.source.select(*database).await?;
            scan.arg(0).arg("COUNT").arg(FIRST_COUNT);
        } else {
            return Ok(false);
        }
        connection.expect_long_answer(IMPORT_ANSWER_BYTES_MAX);
        let page = connection
            .ask_within("SCAN", &scan, IMPORT_CALL_LIMIT)
            .await?;
        let [next, keys] = list_of(&page) else {
            return Err(connection.misfit("SCAN", "no page of keys"));
        };
        self.cursor = text_of(next).filter(|it| it != "0");
        // If the source is another application of this charm, it has internal keys of its own.
        let keys = list_of(keys).iter().filter_map(bytes_of);
        let keys: Vec<&[u8]> = keys.filter(|key| !is_internal(key)).collect();

        let mut ask = pipe();
        for key in &keys {
            ask.cmd("MEMORY").arg("USAGE").arg(*key);
        }
        // A source that refuses to tell the sizes gets one request for all keys.
        let sizes = connection
            .ask_each("MEMORY USAGE", &ask, IMPORT_CALL_LIMIT)
            .await?;
        let sizes = sizes
            .iter()
            .map(|it| number_of(it).unwrap_or(0).unsigned_abs());
        let mut keys = keys.into_iter().map(<[u8]>::to_vec);
        for length in group_lengths(sizes) {
            self.groups.push_back(keys.by_ref().take(length).collect());
        }
        Ok(true)
    }

    async fn read_values(&mut self, keys: &[Vec<u8>]) -> Result<(), ImportError> {
        let mut read = pipe();
        for key in keys {
            read.cmd("PTTL").arg(key).cmd("DUMP").arg(key);
        }
        let (connection, database) = (&self.source.connection, self.database);
        connection.expect_long_answer(value_bytes_max());
        let values = connection.ask_all("DUMP", &read, IMPORT_CALL_LIMIT).await;
        let values = values.map_err(|error| match keys {
            [key, others @ ..] if error.to_string().contains("exceeds the limit") => {
                let or = if others.is_empty() {
                    ""
                } else {
                    " or one near it"
                };
                let what = too_large("a value");
                unfit(RdbError::Unsupported(format!(
                    "{what}, in {}{or}",
                    key_name(database, key)
                )))
            }
            _ => ImportError::Source(error),
        })?;
        let (now_ms, mut values) = (expiry::now_ms(), values.into_iter());
        for key in keys {
            // Otherwise the key has expired or was deleted in the meantime.
            if let (Some(left), Some(Value::BulkString(dump))) = (values.next(), values.next()) {
                self.page = (self.page.0 + 1, self.page.1 + dump.len() as u64);
                let expiry = number_of(&left)
                    .filter(|it| *it >= 0)
                    .map(|it| now_ms.saturating_add(it));
                let value = Reader::of_dump(database, key, expiry, &Bytes::from(dump));
                self.values.push_back(value.map_err(unfit)?);
            }
        }
        Ok(())
    }
}

/// Returns the `COUNT` of the next `SCAN`, given the number and size of the last keys.
fn next_count(keys: u64, bytes: u64) -> u64 {
    let each = (bytes / keys.max(1)).max(1);
    (IMPORT_BATCH_BYTES / each).clamp(1, IMPORT_KEYS_MAX)
}

/// Cuts keys of these sizes into groups that are no larger than a batch, or have one key. Returns their lengths.
fn group_lengths(sizes: impl Iterator<Item = u64>) -> Vec<usize> {
    let (mut lengths, mut bytes) = (Vec::new(), 0_u64);
    for size in sizes {
        bytes = bytes.saturating_add(size);
        match lengths.last_mut() {
            Some(length) if bytes <= IMPORT_BATCH_BYTES => *length += 1,
            _ => {
                lengths.push(1);
                bytes = size;
            }
        }
    }
    lengths
}

/// Words the error of a single value, which is no snapshot.
pub(super) fn unfit(error: RdbError) -> ImportError {
    match error {
        RdbError::Unsupported(what) => {
            ImportError::Unfit(format!("the source has {what}: delete such keys"))
        }
        other => other.into(),
    }
}

pub(super) fn bytes_of(value: &Value) -> Option<&[u8]> {
    match value {
        Value::BulkString(bytes) => Some(bytes),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_values_are_copied_one_by_one() {
        for (keys, bytes, expected) in [
            (0, 0, IMPORT_KEYS_MAX),
            (10, 1000, IMPORT_KEYS_MAX),
            (10, 100 * IMPORT_BATCH_BYTES, 1),
        ] {
            assert_eq!(next_count(keys, bytes), expected, "{keys} {bytes}");
        }
        let sizes = [1, 1, 9 * IMPORT_BATCH_BYTES, 1, 0, 1];
        assert_eq!(group_lengths(sizes.into_iter()), [2, 1, 3]);
    }
}
