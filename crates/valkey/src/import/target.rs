//! What a copy does on the application's primary: it excludes other copies, finds unused databases, and writes.

use std::collections::{BTreeMap, BTreeSet};

use redis::{Arg, Pipeline, Value, cmd};
use tokio::time::{Instant, sleep};

use crate::configuration::SANITIZE;
use crate::connection::{pairs_of, word_of};
use crate::limits::{CLIENT_LIST_BYTES_MAX, IMPORT_CALL_LIMIT, IMPORT_PATIENCE, IMPORT_RETRY};
use crate::rdb::Summary;
use crate::{InternalUser, ValkeyError};

use super::loader::{PIECE, expires_fields};
use super::translate::{key_of, upper};
use super::{DataClient, DataFacts, ImportError, MARK, UNDOER, WRITER};

/// What errors call a write that they cannot name.
const WRITE: &str = "a write";

/// Returns the error for the refusal of the command with the number `at`.
fn refused(commands: &Pipeline, at: usize, error: ValkeyError) -> ImportError {
    let reply = error.refusal().unwrap_or_default().to_owned();
    if reply.contains("payload version") {
        return ImportError::Newer;
    }
    let error = ImportError::Target(error);
    let mut named = commands.cmd_iter().skip(at).map(|command| {
        let mut words = command.args_iter().filter_map(|it| match it {
            Arg::Simple(word) => Some(word),
            _ => None,
        });
        let name = upper(words.next().unwrap_or_default());
        let key = key_of(&name, words);
        (name, key)
    });
    let Some((name, mut key)) = named.next().filter(|_| error.is_lasting()) else {
        return error;
    };
    // The next command moves a piece to its key.
    if key == Some(PIECE.as_bytes()) {
        key = named
            .next()
            .and_then(|it| it.1)
            .filter(|it| *it != PIECE.as_bytes());
    }
    let key = key.map(|it| word_of(&String::from_utf8_lossy(it)));
    let key = key.map(|it| format!(" for the key `{}`", it.escape_debug()));
    ImportError::Refused {
        remedy: if name == "RESTORE" {
            "the value is damaged; delete it on the source, or use another file"
        } else {
            "stop using that on the source, or use a snapshot or a plain import"
        },
        command: name + &key.unwrap_or_default(),
        reply,
    }
}

impl DataClient {
    /// Writes to the primary. Retries while the primary refuses writes, so a write outside of a transaction may run
    /// twice.
    pub(super) async fn write(&self, write: &Pipeline) -> Result<Vec<Value>, ImportError> {
        let begun = Instant::now();
        loop {
            let replies = self
                .connection
                .ask_each(WRITE, write, IMPORT_CALL_LIMIT)
                .await?;
            match self.connection.first_refusal(WRITE, &replies) {
                None => return Ok(replies),
                Some((_, error)) if is_fenced(&error) && begun.elapsed() < IMPORT_PATIENCE => {
                    sleep(IMPORT_RETRY).await;
                }
                Some((at, error)) => return Err(refused(write, at, error)),
            }
        }
    }

    /// Makes a server that was started by an earlier release check the values that it gets.
    async fn check_values(&self) -> Result<(), ValkeyError> {
        let get = cmd("CONFIG").arg("GET").arg(SANITIZE).to_owned();
        let setting = pairs_of(&self.connection.ask("CONFIG GET", &get).await?);
        if setting.iter().any(|(_, value)| value == "no") {
            let set = cmd("CONFIG")
                .arg("SET")
                .arg(SANITIZE)
                .arg("clients")
                .to_owned();
            self.connection.ask("CONFIG SET", &set).await?;
        }
        Ok(())
    }

    /// Excludes other imports and restores for as long as this connection exists. Unlike a lease, that cannot end while
    /// its holder still writes. With `overrides`, it closes the connection of one that is being undone.
    pub(super) async fn claim_as(&self, own: &str, overrides: bool) -> Result<(), ImportError> {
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
        self.connection.exempt_from_eviction().await?;
        Ok(self.check_values().await?)
    }

    /// Claims a primary whose data is complete, and deletes what interrupted copies have left.
    pub(super) async fn claim_for_copy(&self) -> Result<(), ImportError> {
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
    pub(super) async fn disconnect(&self, client: &str) -> Result<(), ValkeyError> {
        let id = field_in(client, "id").unwrap_or_default();
        let kill = cmd("CLIENT").arg("KILL").arg("ID").arg(id).to_owned();
        self.connection.ask("CLIENT KILL", &kill).await.map(drop)
    }

    /// Lists the connections that hold or want the claim.
    pub(super) async fn writers(&self) -> Result<Vec<String>, ValkeyError> {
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

    /// Checks that the server's version has every type of a snapshot, and that each value can pass through this process.
    ///
    /// # Errors
    ///
    /// [`ImportError::Newer`] or [`ImportError::Unfit`] if not, [`ImportError::Target`] if a command fails.
    pub async fn check_format(&self, content: &Summary) -> Result<(), ImportError> {
        if content.has_field_expiry && !expires_fields(self.state().await?.0.version) {
            return Err(ImportError::Newer);
        }
        content.check_sizes()
    }

    /// Lists the connections of the charm, or all others.
    pub(super) async fn clients(&self, of_charm: bool) -> Result<Vec<String>, ValkeyError> {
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
    pub(super) async fn in_use(&self) -> Result<DataFacts, ValkeyError> {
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
    pub(super) async fn clear_claimed(&self) -> Result<(), ImportError> {
        for database in self.content().await?.left_behind {
            tracing::info!(database, "Deleting an unfinished copy");
            self.clear(database).await?;
        }
        Ok(self.await_freed().await?)
    }

    /// Deletes all keys of a database if it is marked as belonging to an import.
    pub(super) async fn clear(&self, database: u64) -> Result<(), ValkeyError> {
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
pub(super) fn field_in<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ')
        .find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

/// Returns whether the write fence refused a command, or the end of a transaction.
pub(super) fn is_fenced(error: &ValkeyError) -> bool {
    let aborted = |text: &str| text.starts_with("EXECABORT") && text.contains("NOREPLICAS");
    matches!(error, ValkeyError::NoReplicas { .. }) || error.refusal().is_some_and(aborted)
}

/// Selects an unused database for each database that either server uses, starting with the highest number.
pub(super) fn places(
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
}
