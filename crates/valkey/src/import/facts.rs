//! Facts about the data set of a server.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redis::{Value, cmd};

use crate::ValkeyError;
use crate::connection::{list_of, text_of, word_of};
use crate::fields::Fields;
use crate::limits::{IMPORT_ANSWER_BYTES_MAX, IMPORT_CALL_LIMIT, LEASE_KEY};

use super::{CLOSED, DataClient, MARK, MOVE, PARTIAL};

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

/// Where a server stands in its history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Standing {
    /// Replication id; empty if the server does not tell.
    pub history: String,
    /// Replication offset, in bytes.
    pub offset: u64,
    /// Whether it is a primary.
    pub is_primary: bool,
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

impl DataClient {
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

    pub(super) async fn info(&self) -> Result<String, ValkeyError> {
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
            let mut own = self.has(LEASE_KEY).await?;
            if database == 0 {
                let (closed, partial) = (self.has(CLOSED).await?, self.has(PARTIAL).await?);
                own += closed + partial + self.has(MOVE).await?;
                facts.is_restoring = closed + partial > 0;
                facts.incomplete |= partial > 0;
            }
            if database > 0 && self.has(MARK).await? > 0 {
                facts.left_behind.insert(database);
                facts.keys.remove(&database);
            } else if let Some(keys) = facts.keys.get_mut(&database) {
                *keys = keys.saturating_sub(own);
            }
        }
        facts.keys.retain(|_, keys| *keys > 0);
        Ok(facts)
    }

    /// Counts a key of the charm. The client of another application may not ask for it, and does not copy it either.
    async fn has(&self, key: &str) -> Result<u64, ValkeyError> {
        match self.count("EXISTS", cmd("EXISTS").arg(key)).await {
            Err(ValkeyError::NoPermission { .. }) => Ok(0),
            other => other,
        }
    }

    /// Reads where the server stands in its history.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn standing(&self) -> Result<Standing, ValkeyError> {
        let text = self
            .connection
            .ask_text("INFO", cmd("INFO").arg("replication"))
            .await?;
        let fields = Fields::of_lines(&text);
        Ok(Standing {
            history: fields.get("master_replid").map(word_of).unwrap_or_default(),
            offset: fields
                .get("master_repl_offset")
                .and_then(|it| it.parse().ok())
                .unwrap_or(0),
            is_primary: fields.get("role") == Some("master"),
        })
    }

    /// Counts the calls of write commands. Returns `None` if the user lacks the permission.
    async fn write_calls(&self) -> Result<Option<u64>, ValkeyError> {
        self.connection.expect_long_answer(IMPORT_ANSWER_BYTES_MAX);
        let commands = match self.connection.ask("COMMAND", &cmd("COMMAND")).await {
            Err(ValkeyError::Refused { .. } | ValkeyError::NoPermission { .. }) => return Ok(None),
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
pub(super) fn facts_in(text: &str) -> DataFacts {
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
