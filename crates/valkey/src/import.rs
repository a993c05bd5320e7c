//! Copies the data set of another server to the application and replaces the application's data set atomically.
//!
//! The import only reads the source server, with `SCAN` and `DUMP`. It writes the copy to unused databases on the
//! primary, like any client: roles do not change, and the Sentinels are not involved. At the end it swaps the
//! databases in one transaction, which replicas and the append-only file also receive as one. If the import fails
//! before that, the data set does not change. [`MARK`] distinguishes the databases of an import from those of
//! applications.

pub mod access;
mod in_place;
mod restore;
mod staging;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redis::{Pipeline, Value, cmd, pipe};
use tokio::time::{Instant, sleep};

use crate::connection::{Connection, Login, list_of, number_of, text_of};
use crate::limits::{
    CHARM_KEYS, CLIENT_LIST_BYTES_MAX, IMPORT_ANSWER_BYTES_MAX, IMPORT_BATCH_BYTES,
    IMPORT_CALL_LIMIT, IMPORT_KEYS_MAX, IMPORT_PATIENCE, IMPORT_REPORT_PERIOD, IMPORT_RETRY,
    LEASE_KEY,
};
use crate::rdb::{RdbError, Summary, plain_bytes_of};
use crate::{Endpoint, InternalUser, ServerClient, ValkeyError, Version};

pub use in_place::{InPlace, Stage};
pub use restore::{PrivateClient, Restore};
use staging::Staging;

/// Name of the one connection that may write to marked databases.
const WRITER: &str = "charm-import";

/// Its name while it undoes an interrupted restore in place.
const UNDOER: &str = "charm-undo";

/// Key in database 0 that exists for as long as a restore in place shuts clients out.
pub const CLOSED: &str = "__valkey-operator__:closed";

/// Key in database 0 that exists for as long as a restore in place has only a part of the data.
pub const PARTIAL: &str = "__valkey-operator__:partial";

/// Key that marks a database with an unfinished copy.
pub const MARK: &str = "__valkey-operator__:import";

/// Why an import failed.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A command to the source server failed.
    #[error("cannot read from the source server")]
    Source(#[source] ValkeyError),
    /// A command to the application's primary failed.
    #[error("cannot write to the primary")]
    Target(#[from] ValkeyError),
    /// A snapshot cannot be read.
    #[error(transparent)]
    Snapshot(#[from] RdbError),
    /// Another connection is writing a copy.
    #[error("another restore or import is running")]
    Busy,
    /// A restore in place has not ended.
    #[error(
        "a restore in place is running or being undone: wait until the status no longer shows it"
    )]
    Unfinished,
    /// The copy would exceed its memory limit.
    #[error("the primary ran out of memory meanwhile: raise option `maxmemory`")]
    NoMemory,
    /// The copy may be incomplete.
    #[error("{0} meanwhile")]
    Disturbed(&'static str),
    /// The primary does not support the data format of the source server.
    #[error("the source server has a newer version, whose data format this version cannot read")]
    Newer,
    /// There are not enough unused databases.
    #[error(
        "the copy needs {needed} unused databases, but there are only {free}: raise option `databases` to {wanted}"
    )]
    NoDatabase {
        /// Number of databases that the copy needs.
        needed: usize,
        /// Number of unused databases.
        free: usize,
        /// Sufficient value for the option `databases`.
        wanted: u64,
    },
}

/// Facts about the data set of a server.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct DataFacts {
    /// Number of keys in each database that is not empty, without the charm's own keys.
    pub keys: BTreeMap<u64, u64>,
    /// Databases that an interrupted import left behind.
    pub left_behind: BTreeSet<u64>,
    /// Used memory in bytes.
    pub bytes: u64,
    /// The part of that which is not data: what an empty server needs, the backlog and buffers.
    pub overhead_bytes: u64,
    /// The part of the overhead that does not count towards the limit.
    pub uncounted_bytes: u64,
    /// By how much the backlog can still grow, in bytes.
    pub backlog_growth_bytes: u64,
    /// Number of keys that the server has evicted since its start.
    pub evicted_keys: u64,
    /// Whether the used memory includes deleted data.
    pub is_freeing: bool,
    /// Whether a restore in place has not ended.
    pub is_restoring: bool,
    /// Memory limit in bytes; 0 if there is none.
    pub limit_bytes: u64,
    /// Whether it has libraries of functions.
    pub has_functions: bool,
    /// Whether cluster mode is enabled. The server then has only a part of the data.
    pub in_cluster: bool,
    /// Whether the data set is incomplete because the server is loading or restoring it, or is a replica out of sync.
    pub incomplete: bool,
    /// Indicates writes: the time of the last snapshot, and the number of changes since. A snapshot changes both.
    pub writes: (u64, u64),
    /// Number of calls of write commands, if available. Some of them may have changed nothing.
    pub write_calls: Option<u64>,
}

impl DataFacts {
    /// Returns the number of keys in all databases.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.keys.values().sum()
    }

    /// Returns the memory that the data takes, in bytes.
    #[must_use]
    pub const fn data_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.overhead_bytes)
    }

    /// Returns the memory that counts towards the limit, in bytes.
    #[must_use]
    pub const fn counted_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.uncounted_bytes)
    }
}

/// A connection to the source server or to the application's primary.
pub struct DataClient {
    connection: Connection,
}

impl DataClient {
    /// Connects to a server outside of the application.
    ///
    /// # Errors
    ///
    /// As [`ServerClient::connect`].
    pub async fn connect(endpoint: &Endpoint, login: &Login) -> Result<Self, ValkeyError> {
        let connection = Connection::open_as(endpoint, login).await?;
        Ok(Self { connection })
    }

    /// Uses the connection of `client`. Nothing else may use that connection from then on.
    #[must_use]
    pub fn of_server(client: &ServerClient) -> Self {
        Self {
            connection: client.connection().clone(),
        }
    }

    /// Reads the facts about the data set.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn facts(&self) -> Result<DataFacts, ValkeyError> {
        let content = self.content().await?;
        Ok(DataFacts {
            write_calls: self.write_calls().await?,
            ..content
        })
    }

    async fn info(&self) -> Result<String, ValkeyError> {
        let reply = self
            .connection
            .ask_within("INFO", &cmd("INFO"), IMPORT_CALL_LIMIT)
            .await?;
        text_of(&reply).ok_or_else(|| self.connection.misfit("INFO", "no text"))
    }

    /// As [`Self::facts`], without the calls of write commands.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn content(&self) -> Result<DataFacts, ValkeyError> {
        let mut facts = facts_in(&self.info().await?);
        for database in facts.keys.clone().into_keys() {
            self.select(database).await?;
            let mut own = self.count("EXISTS", cmd("EXISTS").arg(LEASE_KEY)).await?;
            if database == 0 {
                let closed = self.count("EXISTS", cmd("EXISTS").arg(CLOSED)).await?;
                let partial = self.count("EXISTS", cmd("EXISTS").arg(PARTIAL)).await?;
                own += closed + partial;
                facts.is_restoring = closed + partial > 0;
                facts.incomplete |= partial > 0;
            }
            if database > 0 && self.count("EXISTS", cmd("EXISTS").arg(MARK)).await? > 0 {
                facts.left_behind.insert(database);
                facts.keys.remove(&database);
            } else if let Some(keys) = facts.keys.get_mut(&database) {
                *keys = keys.saturating_sub(own);
            }
        }
        facts.keys.retain(|_, keys| *keys > 0);
        Ok(facts)
    }

    /// Counts the calls of write commands. Returns `None` if the user lacks the permission.
    async fn write_calls(&self) -> Result<Option<u64>, ValkeyError> {
        self.connection.expect_long_answer(IMPORT_ANSWER_BYTES_MAX);
        let commands = match self.connection.ask("COMMAND", &cmd("COMMAND")).await {
            Err(error) if error.refusal().is_some() => return Ok(None),
            other => other?,
        };
        let mut writing = BTreeSet::new();
        writing_commands(&commands, &mut writing);
        let counts = self
            .connection
            .ask_text("INFO", cmd("INFO").arg("commandstats"))
            .await?;
        Ok((!writing.is_empty()).then(|| calls_in(&counts, &writing)))
    }

    async fn count(&self, name: &'static str, cmd: &redis::Cmd) -> Result<u64, ValkeyError> {
        let count = self
            .connection
            .ask_number(name, cmd, IMPORT_CALL_LIMIT)
            .await?;
        Ok(u64::try_from(count).unwrap_or(0))
    }

    async fn select(&self, database: u64) -> Result<(), ValkeyError> {
        self.connection
            .ask("SELECT", cmd("SELECT").arg(database))
            .await
            .map(drop)
    }
}

/// Collects the names of write commands from the reply to `COMMAND`. Newer versions nest subcommands.
fn writing_commands(reply: &Value, found: &mut BTreeSet<String>) {
    for command in list_of(reply) {
        let parts = list_of(command);
        let flags = parts.get(2).map(list_of).unwrap_or_default();
        if flags
            .iter()
            .any(|flag| text_of(flag).as_deref() == Some("write"))
        {
            found.extend(parts.first().and_then(text_of));
        }
        if let Some(group) = parts.get(9) {
            writing_commands(group, found);
        }
    }
}

/// Sums up the calls of the given commands in `INFO commandstats`.
fn calls_in(text: &str, commands: &BTreeSet<String>) -> u64 {
    let calls = text.lines().filter_map(|line| {
        let (name, counts) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
        let calls = counts.split(',').next()?.parse::<u64>().ok()?;
        commands.contains(name).then_some(calls)
    });
    calls.fold(0, u64::saturating_add)
}

/// Parses the facts in the reply to `INFO`.
fn facts_in(text: &str) -> DataFacts {
    let field = |name: &str| {
        let value = |line: &str| {
            Some(
                line.strip_prefix(name)?
                    .strip_prefix(':')?
                    .trim()
                    .to_owned(),
            )
        };
        text.lines().find_map(value)
    };
    let number = |name: &str| field(name).and_then(|value| value.parse::<u64>().ok());
    let is = |name: &str, wanted: &str| field(name).is_some_and(|value| value == wanted);
    let keys = text.lines().filter_map(|line| {
        let (database, counts) = line.strip_prefix("db")?.split_once(":keys=")?;
        let keys = counts.split(',').next()?.trim().parse().ok()?;
        Some((database.parse().ok()?, keys))
    });
    let sum = |names: &[&str]| {
        let numbers = names.iter().filter_map(|name| number(name));
        numbers.fold(0, u64::saturating_add)
    };
    DataFacts {
        keys: keys.collect(),
        left_behind: BTreeSet::new(),
        // This includes overhead such as key tables and expiry times.
        bytes: number("used_memory").unwrap_or(0),
        overhead_bytes: sum(&[
            "used_memory_startup",
            "mem_replication_backlog",
            "mem_clients_slaves",
            "mem_clients_normal",
            "mem_aof_buffer",
        ]),
        uncounted_bytes: sum(&["mem_not_counted_for_evict"]),
        backlog_growth_bytes: sum(&["repl_backlog_size"])
            .saturating_sub(sum(&["mem_replication_backlog"])),
        evicted_keys: sum(&["evicted_keys"]),
        is_freeing: number("lazyfree_pending_objects") > Some(0),
        is_restoring: false,
        limit_bytes: number("maxmemory").unwrap_or(0),
        has_functions: number("number_of_libraries") > Some(0),
        in_cluster: is("cluster_enabled", "1"),
        incomplete: is("loading", "1")
            || is("master_sync_in_progress", "1")
            || is("master_link_status", "down"),
        writes: (
            number("rdb_last_save_time").unwrap_or(0),
            number("rdb_changes_since_last_save").unwrap_or(0),
        ),
        write_calls: None,
    }
}

/// An import in progress.
pub struct Import<'a> {
    source: &'a DataClient,
    /// The databases of the source server that have data.
    databases: Vec<u64>,
    staging: Staging<'a>,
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

    /// Returns the connection to the application's primary.
    #[must_use]
    pub const fn target(&self) -> &DataClient {
        self.staging.target
    }

    /// Copies all keys and returns how many the copy has. Regularly calls `report` with the number of keys so far.
    ///
    /// # Errors
    ///
    /// Any [`ImportError`]. The application's data set has not changed then.
    pub async fn copy(&self, mut report: impl AsyncFnMut(u64)) -> Result<u64, ImportError> {
        let mut copied = 0;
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
                let own = |key: &&[u8]| key.starts_with(CHARM_KEYS.as_bytes());
                let keys = list_of(keys).iter().filter_map(bytes_of);
                let keys: Vec<&[u8]> = keys.filter(|key| !own(key)).collect();
                let (some, bytes) = self.copy_keys(*from, &keys).await?;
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
        self.staging.check(0).await?;
        self.staging.keys().await
    }

    /// Copies some keys. Returns their number and size in bytes.
    async fn copy_keys(&self, database: u64, keys: &[&[u8]]) -> Result<(u64, u64), ImportError> {
        let mut read = pipe();
        for key in keys {
            read.cmd("PTTL").arg(*key).cmd("DUMP").arg(*key);
        }
        self.source
            .connection
            .expect_long_answer(IMPORT_ANSWER_BYTES_MAX);
        let values = self
            .source
            .connection
            .ask_all("DUMP", &read, IMPORT_CALL_LIMIT);
        let values = values.await.map_err(ImportError::Source)?;
        let staging = &self.staging;
        let (mut batch, mut some, mut bytes) = (staging.batch(), 0, 0);
        for (key, pair) in keys.iter().zip(values.chunks_exact(2)) {
            // The key has expired or was deleted in the meantime.
            let Some(dump) = bytes_of(&pair[1]) else {
                continue;
            };
            let ttl = match number_of(&pair[0]) {
                Some(left) if left >= 0 => left.max(1),
                _ => 0,
            };
            if staging.is_full(&batch) {
                staging
                    .send(std::mem::replace(&mut batch, staging.batch()))
                    .await?;
            }
            let plain_bytes = plain_bytes_of(dump).await.saturating_add(key.len() as u64);
            staging
                .add(&mut batch, database, key.len() + dump.len(), plain_bytes)
                .cmd("RESTORE")
                .arg(*key)
                .arg(ttl)
                .arg(dump)
                .arg("REPLACE");
            some += 1;
            bytes += u64::try_from(dump.len()).unwrap_or(0);
        }
        staging.send(batch).await?;
        Ok((some, bytes))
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
        let mut restore = pipe();
        let functions = bytes_of(&dump).unwrap_or_default();
        restore
            .cmd("FUNCTION")
            .arg("RESTORE")
            .arg(functions)
            .arg("REPLACE");
        self.target().write(&restore).await.map(drop)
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
}

impl DataClient {
    /// Writes to the primary. Retries while the primary refuses writes, so a write outside of a transaction may run
    /// twice.
    async fn write(&self, write: &Pipeline) -> Result<Vec<Value>, ImportError> {
        let begun = Instant::now();
        loop {
            let written = self.connection.ask_all("RESTORE", write, IMPORT_CALL_LIMIT);
            match written.await {
                Ok(replies) => return Ok(replies),
                Err(error) if is_fenced(&error) && begun.elapsed() < IMPORT_PATIENCE => {
                    sleep(IMPORT_RETRY).await;
                }
                Err(error)
                    if error
                        .refusal()
                        .is_some_and(|text| text.contains("payload version")) =>
                {
                    return Err(ImportError::Newer);
                }
                Err(error) => return Err(ImportError::Target(error)),
            }
        }
    }

    /// Excludes other imports and restores for as long as this connection exists. Unlike a lease, that cannot end while
    /// its holder still writes. With `overrides`, it closes the connection of one that is being undone.
    async fn claim_as(&self, own: &str, overrides: bool) -> Result<(), ImportError> {
        let name = async |name: &str| {
            self.connection
                .ask("CLIENT SETNAME", cmd("CLIENT").arg("SETNAME").arg(name))
                .await
        };
        name(own).await?;
        let (ended, writers): (Vec<_>, Vec<_>) = (self.writers().await?.into_iter())
            .partition(|line| overrides && field_in(line, "name") == Some(UNDOER));
        if writers.len() > 1 {
            name("").await?;
            return Err(ImportError::Busy);
        }
        for writer in ended {
            self.disconnect(&writer).await?;
        }
        // A large value would exceed the memory that clients may use.
        self.connection
            .ask("CLIENT NO-EVICT", cmd("CLIENT").arg("NO-EVICT").arg("on"))
            .await?;
        Ok(())
    }

    /// Claims a primary whose data is complete, and deletes what interrupted copies have left.
    async fn claim_for_copy(&self) -> Result<(), ImportError> {
        let refuse_unfinished = async || {
            if self.content().await?.is_restoring {
                return Err(ImportError::Unfinished);
            }
            Ok(())
        };
        // Before the claim for the better reason, and after it for certainty.
        refuse_unfinished().await?;
        self.claim_as(WRITER, false).await?;
        refuse_unfinished().await?;
        // After a refused switch, the connection would silently skip its next transaction.
        self.connection.ask("UNWATCH", &cmd("UNWATCH")).await?;
        self.clear_claimed().await
    }

    /// Closes the connection in a line of `CLIENT LIST`.
    async fn disconnect(&self, client: &str) -> Result<(), ValkeyError> {
        let id = field_in(client, "id").unwrap_or_default();
        let kill = cmd("CLIENT").arg("KILL").arg("ID").arg(id).to_owned();
        self.connection.ask("CLIENT KILL", &kill).await.map(drop)
    }

    /// Lists the connections that hold or want the claim.
    async fn writers(&self) -> Result<Vec<String>, ValkeyError> {
        let mut all = self.clients(true).await?;
        all.retain(|line| matches!(field_in(line, "name"), Some(WRITER | UNDOER)));
        Ok(all)
    }

    /// Returns an unused database for each one that a copy with these keys would replace.
    ///
    /// # Errors
    ///
    /// [`ImportError::NoDatabase`] if there are not enough, [`ImportError::Target`] if a command fails.
    pub async fn places_for(
        &self,
        keys: &BTreeMap<u64, u64>,
        databases: u64,
    ) -> Result<BTreeMap<u64, u64>, ImportError> {
        let from = DataFacts {
            keys: keys.clone(),
            ..DataFacts::default()
        };
        Ok(places(&from, &self.in_use().await?, databases)?
            .into_iter()
            .collect())
    }

    /// Checks that the server's version has every type of a snapshot.
    ///
    /// # Errors
    ///
    /// [`ImportError::Newer`] if not, [`ImportError::Target`] if a command fails.
    pub async fn check_format(&self, content: &Summary) -> Result<(), ImportError> {
        if content.has_field_expiry && self.state().await?.0.version < Some(Version::new(9, 0, 0)) {
            return Err(ImportError::Newer);
        }
        Ok(())
    }

    /// Lists the connections of the charm, or all others.
    async fn clients(&self, of_charm: bool) -> Result<Vec<String>, ValkeyError> {
        self.connection.expect_long_answer(CLIENT_LIST_BYTES_MAX);
        let all = self
            .connection
            .ask_text("CLIENT LIST", cmd("CLIENT").arg("LIST"))
            .await?;
        let user = format!(" user={} ", InternalUser::CharmedOperator.name());
        Ok(all
            .lines()
            .filter(|line| line.contains(&user) == of_charm)
            .map(str::to_owned)
            .collect())
    }

    /// Returns the facts in which a database also counts as used if a client has selected it: a queue is often empty.
    /// Database 0 always counts.
    async fn in_use(&self) -> Result<DataFacts, ValkeyError> {
        let mut facts = self.content().await?;
        let selected = |line: String| field_in(&line, "db")?.parse().ok();
        for database in self
            .clients(false)
            .await?
            .into_iter()
            .filter_map(selected)
            .chain([0])
        {
            facts.keys.entry(database).or_default();
        }
        Ok(facts)
    }

    /// Deletes the copy of an import or restore that was interrupted.
    ///
    /// # Errors
    ///
    /// [`ImportError::Busy`] if another connection is still writing it, [`ImportError::Target`] if a command fails.
    pub async fn clear_remains(&self) -> Result<(), ImportError> {
        if self.content().await?.left_behind.is_empty() {
            return Ok(());
        }
        self.claim_as(WRITER, false).await?;
        self.clear_claimed().await
    }

    /// Deletes all unfinished copies, and waits until their memory is free.
    async fn clear_claimed(&self) -> Result<(), ImportError> {
        for database in self.content().await?.left_behind {
            tracing::info!(database, "Deleting an unfinished copy");
            self.clear(database).await?;
        }
        Ok(self.await_freed().await?)
    }

    /// Deletes all keys of a database if it is marked as belonging to an import.
    async fn clear(&self, database: u64) -> Result<(), ValkeyError> {
        self.select(database).await?;
        if self.count("EXISTS", cmd("EXISTS").arg(MARK)).await? > 0 {
            let flush = cmd("FLUSHDB").arg("ASYNC").to_owned();
            self.connection.ask("FLUSHDB", &flush).await?;
        }
        Ok(())
    }
}

/// Returns how much memory a server may use with a copy, given its `maxmemory` and the memory of its machine.
#[must_use]
pub fn memory_limit(max_memory_bytes: u64, machine_bytes: Option<u64>) -> Option<u64> {
    match max_memory_bytes {
        // Leave the rest to the system, and to snapshots, which need memory while clients write.
        0 => machine_bytes.map(|all| all / 4 * 3),
        limit => Some(limit),
    }
}

/// Returns a field of a line of `CLIENT LIST`.
fn field_in<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ')
        .find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

/// Returns whether the write fence refused a command, or the end of a transaction.
fn is_fenced(error: &ValkeyError) -> bool {
    let aborted = |text: &str| text.starts_with("EXECABORT") && text.contains("NOREPLICAS");
    matches!(error, ValkeyError::NoReplicas { .. }) || error.refusal().is_some_and(aborted)
}

/// Selects an unused database for each database that either server uses, starting with the highest number.
fn places(
    from: &DataFacts,
    to: &DataFacts,
    databases: u64,
) -> Result<Vec<(u64, u64)>, ImportError> {
    let used: BTreeSet<u64> = from.keys.keys().chain(to.keys.keys()).copied().collect();
    let free: Vec<u64> = (0..databases)
        .rev()
        .filter(|it| !used.contains(it))
        .collect();
    let highest = used.last().map_or(0, |last| last + 1);
    let wanted = highest.max(u64::try_from(used.len() * 2).unwrap_or(u64::MAX));
    if free.len() < used.len() || highest > databases {
        return Err(ImportError::NoDatabase {
            needed: used.len(),
            free: free.len(),
            wanted: wanted.max(databases + 1),
        });
    }
    Ok(used.into_iter().zip(free).collect())
}

/// Returns the `COUNT` of the next `SCAN`, given the number and size of the last keys.
fn next_count(keys: u64, bytes: u64) -> u64 {
    let each = (bytes / keys.max(1)).max(1);
    (IMPORT_BATCH_BYTES / each).clamp(1, IMPORT_KEYS_MAX)
}

fn bytes_of(value: &Value) -> Option<&[u8]> {
    match value {
        Value::BulkString(bytes) => Some(bytes),
        _ => None,
    }
}

/// Returns whether a server received writes between two readings of its facts.
///
/// An automatic snapshot does not count as a write. It cannot be distinguished from writes if the server does not
/// report the calls of its commands.
#[must_use]
pub fn took_writes(before: &DataFacts, after: &DataFacts) -> bool {
    let called = before.write_calls.is_none() || before.write_calls != after.write_calls;
    before.writes != after.writes && called
}

/// Time between two such readings.
pub const WRITES_SAMPLE: Duration = Duration::from_secs(2);

// Earlier releases used this name.
#[doc(hidden)]
pub use self::WRITES_SAMPLE as WRITES_LOOK;

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(databases: &[u64]) -> DataFacts {
        DataFacts {
            keys: databases.iter().map(|database| (*database, 1)).collect(),
            ..DataFacts::default()
        }
    }

    #[test]
    fn the_copy_uses_unused_databases() {
        for (from, to, databases, expected) in [
            (&[0][..], &[][..], 16, "[(0, 15)]"),
            (&[0, 15], &[3], 16, "[(0, 14), (3, 13), (15, 12)]"),
            (
                &[0],
                &[],
                1,
                "the copy needs 1 unused databases, but there are only 0: raise option `databases` to 2",
            ),
            (
                &[0, 20],
                &[],
                16,
                "the copy needs 2 unused databases, but there are only 15: raise option `databases` to 21",
            ),
        ] {
            let found = match places(&facts(from), &facts(to), databases) {
                Ok(found) => format!("{found:?}"),
                Err(error) => error.to_string(),
            };
            assert_eq!(found, expected, "{from:?} {to:?} {databases}");
        }
    }

    #[test]
    fn facts_about_a_data_set_are_parsed() {
        let text = "used_memory:100\r\nused_memory_dataset:70\r\nmaxmemory:0\r\nloading:0\r\n\
            rdb_changes_since_last_save:5\r\nrdb_last_save_time:9\r\ncluster_enabled:0\r\n\
            # Keyspace\r\ndb0:keys=12,expires=0,avg_ttl=0\r\ndb3:keys=2,expires=1,avg_ttl=9\r\n";
        let found = facts_in(text);
        assert_eq!(found.keys, BTreeMap::from([(0, 12), (3, 2)]));
        assert_eq!(
            (found.total(), found.bytes, found.writes),
            (14, 100, (9, 5))
        );
        assert!(!found.in_cluster && !found.incomplete);
        let memory = facts_in(
            "used_memory:100\r\nused_memory_startup:10\r\nmem_replication_backlog:20\r\nmem_aof_buffer:4\r\n\
             mem_not_counted_for_evict:4\r\nrepl_backlog_size:25\r\n",
        );
        assert_eq!(
            (
                memory.data_bytes(),
                memory.counted_bytes(),
                memory.backlog_growth_bytes
            ),
            (66, 96, 5)
        );
        assert!(facts_in("cluster_enabled:1\r\nloading:1\r\n").incomplete);
    }

    #[test]
    fn a_snapshot_of_the_source_server_is_not_a_write() {
        let facts_with = |writes, write_calls| DataFacts {
            writes,
            write_calls,
            ..DataFacts::default()
        };
        for (before, after, expected) in [
            (
                facts_with((1, 5), Some(7)),
                facts_with((1, 5), Some(7)),
                false,
            ),
            // An automatic snapshot.
            (
                facts_with((1, 5), Some(7)),
                facts_with((2, 0), Some(7)),
                false,
            ),
            (
                facts_with((1, 5), Some(7)),
                facts_with((2, 0), Some(8)),
                true,
            ),
            // A write command that changed nothing.
            (
                facts_with((1, 5), Some(7)),
                facts_with((1, 5), Some(8)),
                false,
            ),
            // The server does not report the calls of its commands.
            (facts_with((1, 5), None), facts_with((2, 0), None), true),
        ] {
            assert_eq!(
                took_writes(&before, &after),
                expected,
                "{before:?} {after:?}"
            );
        }
        let text = "cmdstat_set:calls=2,usec=3\r\ncmdstat_get:calls=9,usec=1\r\n\
            cmdstat_xgroup|create:calls=1,usec=1\r\n";
        let writing = ["set", "xgroup|create"].map(str::to_owned).into();
        assert_eq!(calls_in(text, &writing), 3);
    }

    #[test]
    fn large_values_are_copied_one_by_one() {
        for (keys, bytes, expected) in [
            (0, 0, IMPORT_KEYS_MAX),
            (10, 1000, IMPORT_KEYS_MAX),
            (10, 100 * IMPORT_BATCH_BYTES, 1),
        ] {
            assert_eq!(next_count(keys, bytes), expected, "{keys} {bytes}");
        }
    }
}
