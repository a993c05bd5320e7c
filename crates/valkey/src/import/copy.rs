//! Copies the keys of another server with `SCAN` and `DUMP`, or those of a snapshot.

use redis::{Value, cmd, pipe};
use tokio::time::Instant;

use crate::connection::{list_of, number_of, text_of};
use crate::limits::{
    IMPORT_ANSWER_BYTES_MAX, IMPORT_BATCH_BYTES, IMPORT_CALL_LIMIT, IMPORT_KEYS_MAX,
    IMPORT_REPORT_PERIOD,
};
use crate::rdb::{RdbError, Reader, Summary, functions_of, key_name};

use super::memory::{too_large, value_bytes_max};
use super::staging::Staging;
use super::target::memory_limit;
use super::{
    DataClient, DataFacts, ImportError, expiry, loader::Loader, restore, translate::is_internal,
};

/// An import in progress, from a server or from a snapshot with a [`Summary`].
pub struct Import<'a, Source = DataClient> {
    source: &'a Source,
    /// The databases of the source server that have data.
    databases: Vec<u64>,
    pub(super) staging: Staging<'a>,
}

impl<'a> Import<'a> {
    /// As [`Self::begin_within`], with the primary's `maxmemory` as the limit.
    ///
    /// # Errors
    ///
    /// As [`Self::begin_within`].
    pub async fn begin(
        source: &'a DataClient,
        target: &'a DataClient,
        from: &DataFacts,
        databases: u64,
    ) -> Result<Self, ImportError> {
        let limit = memory_limit(target.content().await?.limit_bytes, None);
        Self::begin_within(source, target, from, databases, limit.unwrap_or(u64::MAX)).await
    }

    /// Selects the databases for the copy, and deletes what an interrupted import left behind. The import fails rather
    /// than let the primary use more memory than the limit.
    ///
    /// # Errors
    ///
    /// [`ImportError::Busy`], [`ImportError::Unfinished`], [`ImportError::NoDatabase`] or [`ImportError::Target`].
    pub async fn begin_within(
        source: &'a DataClient,
        target: &'a DataClient,
        from: &DataFacts,
        databases: u64,
        memory_limit_bytes: u64,
    ) -> Result<Self, ImportError> {
        let mut staging =
            Staging::beside(target, &from.keys, databases, memory_limit_bytes).await?;
        staging.begin().await?;
        Ok(Self {
            source,
            databases: from.keys.keys().copied().collect(),
            staging,
        })
    }

    /// Copies all keys and returns how many the copy has. Regularly calls `report` with the number of keys so far.
    ///
    /// # Errors
    ///
    /// Any [`ImportError`]. The application's data set has not changed then.
    pub async fn copy(&self, mut report: impl AsyncFnMut(u64)) -> Result<u64, ImportError> {
        let (mut loader, mut copied) = (Loader::new(&self.staging, true).await?, 0);
        let mut last_report = Instant::now();
        for from in &self.databases {
            self.source
                .select(*from)
                .await
                .map_err(ImportError::Source)?;
            let mut cursor = "0".to_owned();
            // The first few keys show how large the values are.
            let mut count = 10;
            loop {
                let mut scan = cmd("SCAN");
                scan.arg(&cursor).arg("COUNT").arg(count);
                self.source
                    .connection
                    .expect_long_answer(IMPORT_ANSWER_BYTES_MAX);
                let page = self
                    .source
                    .connection
                    .ask_within("SCAN", &scan, IMPORT_CALL_LIMIT)
                    .await
                    .map_err(ImportError::Source)?;
                let [next, keys] = list_of(&page) else {
                    let misfit = self.source.connection.misfit("SCAN", "no page of keys");
                    return Err(ImportError::Source(misfit));
                };
                // If the source is another application of this charm, it has internal keys of its own.

                let keys = list_of(keys).iter().filter_map(bytes_of);
                let keys: Vec<&[u8]> = keys.filter(|key| !is_internal(key)).collect();
                let (some, bytes) = self.copy_keys(&mut loader, *from, &keys).await?;
                copied += some;
                count = next_count(some, bytes);
                if last_report.elapsed() >= IMPORT_REPORT_PERIOD {
                    last_report = Instant::now();
                    report(copied).await;
                }
                cursor = text_of(next).unwrap_or_else(|| "0".to_owned());
                if cursor == "0" {
                    break;
                }
            }
        }
        loader.flush().await?;
        self.staging.check(0).await?;
        self.staging.keys().await
    }

    /// Copies some keys, large ones alone. Returns their number and size in bytes.
    async fn copy_keys(
        &self,
        loader: &mut Loader<'_>,
        database: u64,
        mut keys: &[&[u8]],
    ) -> Result<(u64, u64), ImportError> {
        let mut ask = pipe();
        for key in keys {
            ask.cmd("MEMORY").arg("USAGE").arg(*key);
        }
        // A source that refuses to tell the sizes gets one request for all keys.
        let sizes = self
            .source
            .connection
            .ask_each("MEMORY USAGE", &ask, IMPORT_CALL_LIMIT)
            .await;
        let sizes = sizes.map_err(ImportError::Source)?;
        let sizes = sizes
            .iter()
            .map(|it| number_of(it).unwrap_or(0).unsigned_abs());
        let (mut count, mut bytes) = (0, 0);
        for length in group_lengths(sizes) {
            let group = keys.split_off(..length).unwrap_or_default();
            let copied = self.copy_group(loader, database, group).await?;
            (count, bytes) = (count + copied.0, bytes + copied.1);
        }
        Ok((count, bytes))
    }

    async fn copy_group(
        &self,
        loader: &mut Loader<'_>,
        database: u64,
        keys: &[&[u8]],
    ) -> Result<(u64, u64), ImportError> {
        let mut read = pipe();
        for key in keys {
            read.cmd("PTTL").arg(*key).cmd("DUMP").arg(*key);
        }
        let connection = &self.source.connection;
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
        let (now_ms, mut some, mut bytes) = (expiry::now_ms(), 0, 0);
        let mut values = values.into_iter();
        for key in keys {
            // Otherwise the key has expired or was deleted in the meantime.
            if let (Some(left), Some(Value::BulkString(dump))) = (values.next(), values.next()) {
                (some, bytes) = (some + 1, bytes + dump.len() as u64);
                let expiry = number_of(&left)
                    .filter(|it| *it >= 0)
                    .map(|it| now_ms.saturating_add(it));
                let mut value =
                    Reader::of_dump(database, key, expiry, &dump.into()).map_err(unfit)?;
                while let Some(piece) = value.next_of_dump().await.map_err(unfit)? {
                    loader.put(&piece).await?;
                }
            }
        }
        Ok((some, bytes))
    }

    /// Copies the functions of the source server, which do not belong to a database.
    ///
    /// # Errors
    ///
    /// Any [`ImportError`], also if the user lacks the permission to read functions. Old versions without functions
    /// are not an error.
    pub async fn copy_functions(&self) -> Result<(), ImportError> {
        self.source
            .connection
            .expect_long_answer(IMPORT_ANSWER_BYTES_MAX);
        let dump = cmd("FUNCTION").arg("DUMP").to_owned();
        let dump = self.source.connection.ask("FUNCTION DUMP", &dump).await;
        let dump = match dump {
            Err(error) if error.refusal().is_some_and(|text| text.contains("nknown")) => {
                return Ok(());
            }
            other => other.map_err(ImportError::Source)?,
        };
        self.add_functions(&functions_of(bytes_of(&dump).unwrap_or_default()))
            .await
    }
}

impl<'a> Import<'a, Summary> {
    /// As [`Import::begin_within`], for a snapshot that has been checked.
    ///
    /// # Errors
    ///
    /// As [`Import::begin_within`].
    pub async fn of_snapshot(
        content: &'a Summary,
        target: &'a DataClient,
        databases: u64,
        memory_limit_bytes: u64,
    ) -> Result<Self, ImportError> {
        content.check_sizes()?;
        let mut staging =
            Staging::beside(target, &content.keys, databases, memory_limit_bytes).await?;
        staging.begin().await?;
        Ok(Self {
            source: content,
            databases: Vec::new(),
            staging,
        })
    }

    /// Copies all keys and returns how many the copy has.
    ///
    /// # Errors
    ///
    /// Any [`ImportError`]. The application's data set has not changed then.
    pub async fn copy_snapshot(&self, mut snapshot: Reader<'_>) -> Result<u64, ImportError> {
        restore::copy(&self.staging, self.source, &mut snapshot).await?;
        self.staging.keys().await
    }

    /// Copies the functions of the snapshot.
    ///
    /// # Errors
    ///
    /// [`ImportError::Target`].
    pub async fn copy_snapshot_functions(&self) -> Result<(), ImportError> {
        self.add_functions(&self.source.functions()).await
    }
}

impl<Source> Import<'_, Source> {
    /// Returns the connection to the application's primary.
    #[must_use]
    pub const fn target(&self) -> &DataClient {
        self.staging.target
    }

    /// Swaps the copy and the application's data set atomically.
    ///
    /// The replaced data is then in the databases that held the copy, where it stays until [`Self::forget_replaced`].
    ///
    /// # Errors
    ///
    /// Any [`ImportError`]. The data set is then either completely the old or completely the new one.
    pub async fn switch(&self) -> Result<(), ImportError> {
        self.staging.swap(|_, _| {}).await
    }

    /// Returns pairs of a database number and the database that now holds its replaced data.
    ///
    /// # Errors
    ///
    /// [`ImportError::Target`].
    pub async fn replaced(&self) -> Result<Vec<(u64, u64)>, ImportError> {
        let now = self.target().content().await?;
        let places = self.staging.places.clone().into_iter();
        Ok(places
            .filter(|(_, place)| now.keys.contains_key(place))
            .collect())
    }

    /// Deletes the replaced data. The caller has to preserve it first.
    ///
    /// # Errors
    ///
    /// [`ImportError::Target`]; the replaced data may still be there.
    pub async fn forget_replaced(&self) -> Result<(), ImportError> {
        for place in self.staging.places.values() {
            self.target().select(*place).await?;
            let flush = cmd("FLUSHDB").arg("ASYNC").to_owned();
            self.target().connection.ask("FLUSHDB", &flush).await?;
        }
        Ok(())
    }

    /// Deletes an unfinished copy.
    ///
    /// # Errors
    ///
    /// [`ImportError::Target`]; the next import tries again.
    pub async fn clear(&self) -> Result<(), ImportError> {
        for place in self.staging.places.values() {
            self.target().clear(*place).await?;
        }
        Ok(())
    }

    async fn add_functions(&self, dump: &[u8]) -> Result<(), ImportError> {
        let mut restore = pipe();
        restore
            .cmd("FUNCTION")
            .arg("RESTORE")
            .arg(dump)
            .arg("REPLACE");
        self.target().write(&restore).await.map(drop)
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
