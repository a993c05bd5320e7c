//! Writes a copy to the primary, for imports and restores alike, and notices everything that could leave it incomplete.

use std::collections::{BTreeMap, BTreeSet};

use redis::{Pipeline, Value, cmd, pipe};
use tokio::time::{Instant, sleep};

use super::{DataClient, DataFacts, ImportError, MARK, PARTIAL, facts::facts_in};
use crate::connection::list_of;
use crate::fields::Fields;
use crate::limits::{
    COPY_BATCHES_MIN, COPY_FREE_LIMIT, IMPORT_ANSWER_BYTES_MAX, IMPORT_CALL_LIMIT, IMPORT_KEYS_MAX,
    IMPORT_RETRY, LEASE_KEY, RESTORE_BATCH_BYTES, RESTORE_REPLICA_WAIT,
};
use crate::server::millis;
use crate::{ServerInfo, ValkeyError};

const FLUSHED: ImportError = ImportError::Disturbed("a client deleted the copy");

/// What must stay the same for a copy to be complete: the history, and the number of evicted keys.
type Constants = [Option<String>; 2];

/// A copy in the primary.
pub(super) struct Staging<'a> {
    pub(super) target: &'a DataClient,
    /// For each database to be replaced, the database that receives its copy.
    pub(super) places: BTreeMap<u64, u64>,
    /// For a copy in place of the data: the value of [`PARTIAL`].
    previous: Option<&'a str>,
    constants: Constants,
    memory_limit_bytes: u64,
}

/// The commands of one transaction.
pub(super) struct Batch {
    commands: Pipeline,
    /// Number of the first commands, which renew the marks.
    marking: usize,
    selected: Option<u64>,
    values: u64,
    /// Size of the values as they are sent, and without compression.
    bytes: u64,
    plain_bytes: u64,
}

impl<'a> Staging<'a> {
    /// Chooses unused databases for data with these keys, and excludes other copies.
    pub(super) async fn beside(
        target: &'a DataClient,
        keys: &BTreeMap<u64, u64>,
        databases: u64,
        memory_limit_bytes: u64,
    ) -> Result<Self, ImportError> {
        target.claim_for_copy().await?;
        Ok(Self {
            target,
            places: target.places_for(keys, databases).await?,
            previous: None,
            constants: target.state().await?.2,
            memory_limit_bytes,
        })
    }

    /// Prepares a copy into the databases themselves, which the caller has claimed and emptied.
    pub(super) fn in_place(
        target: &'a DataClient,
        keys: &BTreeMap<u64, u64>,
        previous: &'a str,
        memory_limit_bytes: u64,
    ) -> Self {
        Self {
            target,
            places: keys.keys().map(|it| (*it, *it)).collect(),
            previous: Some(previous),
            constants: Constants::default(),
            memory_limit_bytes,
        }
    }

    /// Marks the databases of the copy.
    pub(super) async fn begin(&mut self) -> Result<(), ImportError> {
        if self.previous.is_none() {
            self.check_places().await?;
        }
        self.constants = self.target.state().await?.2;
        self.target.write(self.batch().commands.cmd("EXEC")).await?;
        Ok(())
    }

    /// Begins a transaction that renews the marks. It returns nothing for a mark that was missing.
    pub(super) fn batch(&self) -> Batch {
        let marks = match self.previous {
            Some(previous) => vec![(0, PARTIAL, previous)],
            None => self
                .places
                .values()
                .map(|it| (*it, MARK, "copying"))
                .collect(),
        };
        let mut commands = pipe();
        commands.cmd("MULTI");
        for (database, key, value) in marks {
            commands.cmd("SELECT").arg(database);
            commands.cmd("SET").arg(key).arg(value).arg("GET");
        }
        Batch {
            marking: commands.len() - 1,
            commands,
            selected: None,
            values: 0,
            bytes: 0,
            plain_bytes: 0,
        }
    }

    /// Counts a value of `database`, and returns the transaction to which its commands belong.
    pub(super) fn add<'b>(
        &self,
        batch: &'b mut Batch,
        database: u64,
        bytes: usize,
        plain_bytes: u64,
    ) -> &'b mut Pipeline {
        if batch.selected.replace(database) != Some(database) {
            batch.commands.cmd("SELECT").arg(self.places[&database]);
        }
        batch.values += 1;
        batch.bytes += bytes as u64;
        batch.plain_bytes = batch.plain_bytes.saturating_add(plain_bytes);
        &mut batch.commands
    }

    /// Returns whether a transaction has as much as a server handles in a few milliseconds, and in the memory that the
    /// limit leaves below `maxmemory`.
    pub(super) const fn is_full(&self, batch: &Batch) -> bool {
        batch.values >= IMPORT_KEYS_MAX
            || batch.bytes >= RESTORE_BATCH_BYTES as u64
            || batch.plain_bytes >= self.memory_limit_bytes / COPY_BATCHES_MIN
    }

    /// Writes a transaction if it fits, and waits for the replicas that keep up.
    pub(super) async fn send(&self, mut batch: Batch) -> Result<(), ImportError> {
        // A server that went beyond `maxmemory` would evict the application's keys before anybody could object. It holds
        // the commands, too, while it runs and replicates them.
        let more = match self.previous {
            None => batch.plain_bytes.saturating_add(batch.bytes * 2),
            Some(_) => 0,
        };
        let info = self.check(more).await?;
        // The commands of a file can have long replies.
        self.target
            .connection
            .expect_long_answer(IMPORT_ANSWER_BYTES_MAX);
        let replies = self.target.write(batch.commands.cmd("EXEC")).await?;
        let marks = replies.last().map(list_of).unwrap_or_default();
        if marks.iter().take(batch.marking).any(|it| *it == Value::Nil) {
            return Err(FLUSHED);
        }
        self.target.await_replicas(&info).await
    }

    async fn check_places(&self) -> Result<DataFacts, ImportError> {
        let used = self.target.in_use().await?;
        if self.places.values().any(|it| used.keys.contains_key(it)) {
            return Err(ImportError::Disturbed(
                "a client began to use one of the highest databases",
            ));
        }
        Ok(used)
    }

    /// Checks that nothing of the copy is lost so far, and that `more_bytes` fit.
    pub(super) async fn check(&self, more_bytes: u64) -> Result<ServerInfo, ImportError> {
        let (info, facts, [history, evicted]) = self.target.state().await?;
        if history != self.constants[0] {
            return Err(ImportError::Disturbed("the primary changed"));
        }
        if evicted != self.constants[1] {
            return Err(ImportError::Disturbed(
                "the primary evicted keys for lack of memory",
            ));
        }
        if facts.counted_bytes().saturating_add(more_bytes) > self.memory_limit_bytes {
            return Err(ImportError::NoMemory);
        }
        Ok(info)
    }

    /// Counts the keys that a copy beside the data has. Those that have expired on their way are not among them.
    pub(super) async fn keys(&self) -> Result<u64, ImportError> {
        let all = self.target.state().await?.1.keys;
        let counts = self.places.values().filter_map(|it| all.get(it));
        Ok(counts.map(|with_mark| with_mark.saturating_sub(1)).sum())
    }

    /// Swaps the copy and the data in one transaction, to which `finish` may add. It gets the databases with other data
    /// than the copy.
    pub(super) async fn swap(
        &self,
        finish: impl FnOnce(&mut Pipeline, BTreeSet<u64>),
    ) -> Result<(), ImportError> {
        let connection = &self.target.connection;
        for place in self.places.values() {
            self.target.select(*place).await?;
            connection.ask("WATCH", cmd("WATCH").arg(MARK)).await?;
        }
        let now = self.check_places().await?;
        let mut others: BTreeSet<u64> = self.places.values().copied().collect();
        if !others.is_subset(&now.left_behind) {
            return Err(FLUSHED);
        }
        others.extend(now.keys.keys().filter(|it| !self.places.contains_key(it)));
        self.check(0).await?;
        let mut all = pipe();
        all.cmd("MULTI").cmd("SELECT").arg(0);
        // A unit that joins or departs keeps its lease.
        all.cmd("COPY").arg(LEASE_KEY).arg(LEASE_KEY);
        all.arg("DB").arg(self.places[&0]);
        for (database, place) in &self.places {
            all.cmd("SELECT").arg(place).cmd("DEL").arg(MARK);
            all.cmd("SWAPDB").arg(database).arg(place);
        }
        finish(&mut all, others);
        // Not repeated: a refused transaction ends the watch.
        match connection
            .ask_all("SWAPDB", all.cmd("EXEC"), IMPORT_CALL_LIMIT)
            .await?
            .last()
        {
            Some(Value::Array(_)) => Ok(()),
            _ => Err(FLUSHED),
        }
    }
}

impl DataClient {
    /// Asks once for everything that a copy watches. The facts count the charm's own keys.
    pub(super) async fn state(&self) -> Result<(ServerInfo, DataFacts, Constants), ValkeyError> {
        let text = self.info().await?;
        let info = ServerInfo::parse(&text)
            .ok_or_else(|| self.connection.misfit("INFO", "the reply has no role"))?;
        let fields = Fields::of_lines(&text);
        let constants =
            ["master_replid", "evicted_keys"].map(|it| fields.get(it).map(str::to_owned));
        Ok((info, facts_in(&text), constants))
    }

    /// Waits briefly for the replicas that keep up.
    async fn await_replicas(&self, info: &ServerInfo) -> Result<(), ImportError> {
        let replicas = info
            .replicas
            .iter()
            .filter(|it| it.is_streaming() && it.lag_s <= RESTORE_REPLICA_WAIT.as_secs());
        self.wait(replicas.count()).await.map(drop)
    }

    /// Checks the memory and waits for the replicas, between writes that are no part of a copy.
    pub(super) async fn keep_pace(&self, memory_limit_bytes: u64) -> Result<(), ImportError> {
        let (info, facts, _) = self.state().await?;
        if facts.counted_bytes() > memory_limit_bytes {
            return Err(ImportError::NoMemory);
        }
        self.await_replicas(&info).await
    }

    /// Returns [`DataFacts::overhead_bytes`].
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn overhead_bytes(&self) -> Result<u64, ValkeyError> {
        Ok(self.state().await?.1.overhead_bytes)
    }

    /// Waits until the server has freed the memory of what was deleted. On a busy one, that may never be all.
    pub(super) async fn await_freed(&self) -> Result<(), ValkeyError> {
        let begun = Instant::now();
        while self.state().await?.1.is_freeing && begun.elapsed() < COPY_FREE_LIMIT {
            sleep(IMPORT_RETRY).await;
        }
        Ok(())
    }

    /// Waits briefly until `replicas` have everything that this connection wrote. Returns whether they have.
    ///
    /// # Errors
    ///
    /// [`ImportError::Target`].
    pub async fn wait(&self, replicas: usize) -> Result<bool, ImportError> {
        let wait = cmd("WAIT")
            .arg(replicas)
            .arg(millis(RESTORE_REPLICA_WAIT))
            .to_owned();
        Ok(self.count("WAIT", &wait).await? >= replicas as u64)
    }
}
