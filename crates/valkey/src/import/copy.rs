//! Copies the keys of another server, or those of a snapshot, to unused databases.

use redis::{cmd, pipe};
use tokio::time::Instant;

use crate::limits::{IMPORT_ANSWER_BYTES_MAX, IMPORT_REPORT_PERIOD};
use crate::rdb::{Piece, Reader, Summary, functions_of};

use super::scan::{Scan, bytes_of};
use super::staging::Staging;
use super::target::memory_limit;
use super::{DataClient, DataFacts, ImportError, loader::load, restore};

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
        let mut scan = Scan::new(self.source, &self.databases);
        let (mut copied, mut last_report) = (0, Instant::now());
        let count = async |piece: &Piece| {
            copied += u64::from(!piece.continues);
            if last_report.elapsed() >= IMPORT_REPORT_PERIOD {
                last_report = Instant::now();
                report(copied).await;
            }
            true
        };
        // `SCAN` can return a key twice.
        load(&self.staging, &mut scan, true, count).await?;
        self.staging.check(0).await?;
        self.staging.keys().await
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
