//! The record of a live import, and the steps that begin and end one.
//!
//! The record is a key in database 0, and each transaction of followed writes also writes the position into it. So any
//! server that becomes the primary knows exactly which of the source's writes it has, and goes on from there.

use std::cell::Cell;
use std::collections::BTreeMap;

use redis::{Pipeline, cmd, pipe};
use serde::{Deserialize, Serialize};

use super::{CLOSED, DataClient, ImportError, InPlace, MOVE, PARTIAL, Source};
use crate::connection::{Connection, number_of, text_of};
use crate::limits::LEASE_KEY;
use crate::{ServerClient, ValkeyError};

/// Asks for the closure and writes the record, also when the memory is full. Returns 0 if both existed.
const BEGIN: &str = "#!lua flags=allow-oom
local found = redis.call('EXISTS', KEYS[1], KEYS[2])
redis.call('MSET', KEYS[1], 'yes', KEYS[2], ARGV[1])
return 2 - found";

/// Swaps two databases, or empties those from one number to another. The keys, which are the charm's, stay in database 0.
const AROUND_OWN_KEYS: &str = "#!lua flags=allow-oom
redis.call('SELECT', 0)
local own = {}
for i, key in ipairs(KEYS) do
  own[i] = {redis.call('GET', key), redis.call('PTTL', key)}
  redis.call('DEL', key)
end
if ARGV[1] == 'swap' then redis.call('SWAPDB', ARGV[2], ARGV[3]) end
for database = ARGV[2], ARGV[1] == 'empty' and ARGV[3] or -1 do
  if redis.pcall('SELECT', database).err then break end
  redis.call('FLUSHDB', 'ASYNC')
end
redis.call('SELECT', 0)
for i, key in ipairs(KEYS) do
  if own[i][1] then redis.call('SET', key, own[i][1]) end
  if own[i][2] >= 0 then redis.call('PEXPIRE', key, own[i][2]) end
end
return 1";

/// A live import. It has no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The server that it follows.
    pub source: Source,
    /// URI of the secret with the login.
    pub secret: Option<String>,
    /// Number of databases that this application has.
    pub databases: u64,
    /// Used memory at which the import gives up.
    pub memory_limit_bytes: u64,
    /// Where the data is that the application had before.
    pub replaced: Option<String>,
    /// How often the copy has begun.
    pub copies: u64,
    /// Whether fields of hashes may have a held expiry.
    pub has_field_expiry: bool,
    /// How far it has come.
    pub phase: Phase,
    /// Why it no longer follows. The copy stays complete up to its position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub halted: Option<String>,
    /// The copy has every write that the source made before this time, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_at_ms: Option<i64>,
    /// The last complete copy that was preserved, because a new one had to replace it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preserved: Option<Preserved>,
    /// With `import-mode` instead of held times: how many keys had expired on each server before, by its run id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import_mode: Option<BTreeMap<String, u64>>,
}

/// A complete copy on the storage of a unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preserved {
    /// Its directory.
    pub path: String,
    /// The unit that has it.
    pub unit: String,
    /// Its number of keys.
    pub keys: u64,
    /// How far it has the source's writes.
    pub position: Position,
    /// Whether the source had restarted, and may have lost writes that only this copy has.
    pub may_be_unique: bool,
}

/// How far a [`Move`] has come. Clients are shut out in each phase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// The application still has its own data. An interruption ends the import.
    Closing,
    /// The data is worth nothing yet.
    Copying,
    /// The data is that of the source at this position.
    Following(Position),
    /// The data is complete, and the source is no longer needed.
    Completing,
    /// The copy cannot be made, for this reason.
    Failed(String),
}

/// A place in the history of the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Replication id.
    pub history: String,
    /// Replication offset, in bytes.
    pub offset: u64,
    /// The database that the source's writes have selected there.
    pub database: u64,
}

impl Move {
    /// Returns the record with which a live import begins.
    #[must_use]
    pub const fn new(
        source: Source,
        secret: Option<String>,
        databases: u64,
        memory_limit_bytes: u64,
    ) -> Self {
        Self {
            source,
            secret,
            databases,
            memory_limit_bytes,
            replaced: None,
            copies: 0,
            has_field_expiry: false,
            phase: Phase::Closing,
            halted: None,
            current_at_ms: None,
            preserved: None,
            import_mode: None,
        }
    }

    /// Returns how far the copy has the source's writes, while it follows them.
    #[must_use]
    pub const fn position(&self) -> Option<&Position> {
        match &self.phase {
            Phase::Following(position) => Some(position),
            _ => None,
        }
    }

    /// Returns why the import does not go on by itself, if it has stopped.
    #[must_use]
    pub fn stopped(&self) -> Option<&str> {
        match (&self.phase, &self.halted) {
            (Phase::Failed(why), _) | (Phase::Following(_), Some(why)) => Some(why),
            _ => None,
        }
    }

    /// Returns whether the data is a complete copy, which may be the last one.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        matches!(self.phase, Phase::Following(_) | Phase::Completing)
    }

    /// Returns whether the data is a complete copy that no storage has as it is.
    #[must_use]
    pub fn needs_preserving(&self) -> bool {
        let preserved = self.preserved.as_ref().map(|it| &it.position);
        self.is_complete() && (preserved.is_none() || preserved != self.position())
    }

    fn text(&self) -> String {
        // Nothing in it can fail to serialize.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Adds the commands that write the record.
    pub(super) fn add_to<'a>(&self, commands: &'a mut Pipeline) -> &'a mut Pipeline {
        commands
            .cmd("SELECT")
            .arg(0)
            .cmd("SET")
            .arg(MOVE)
            .arg(self.text())
    }
}

/// Adds a command that does `what` to the databases with these numbers: `swap` or `empty`.
pub(super) fn around_own_keys(commands: &mut Pipeline, what: &str, first: u64, second: u64) {
    commands
        .cmd("EVAL")
        .arg(AROUND_OWN_KEYS)
        .arg(4)
        .arg(&[CLOSED, PARTIAL, MOVE, LEASE_KEY]);
    commands.arg(what).arg(first).arg(second);
}

/// Returns an open transaction that deletes all data and functions.
pub(super) fn emptying(record: &Move) -> Pipeline {
    let mut commands = pipe();
    around_own_keys(
        commands.cmd("MULTI"),
        "empty",
        0,
        record.databases.saturating_sub(1),
    );
    commands.cmd("FUNCTION").arg("FLUSH").cmd("SELECT").arg(0);
    commands
}

async fn read(connection: &Connection) -> Result<Option<Move>, ValkeyError> {
    let text = text_of(&connection.ask("GET", cmd("GET").arg(MOVE)).await?);
    let record = text.map(|it| serde_json::from_str(&it)).transpose();
    record.map_err(|_| connection.misfit("GET", "the record of the import is damaged"))
}

#[allow(
    clippy::missing_errors_doc,
    reason = "each command can fail with any `ValkeyError`"
)]
impl ServerClient {
    /// Returns the live import, if there is one. The connection must use database 0.
    pub async fn current_move(&self) -> Result<Option<Move>, ValkeyError> {
        read(self.connection()).await
    }
}

#[allow(
    clippy::missing_errors_doc,
    reason = "each step can fail with any `ImportError`"
)]
impl InPlace<'_> {
    /// Returns the live import, if there is one.
    pub async fn current_move(&self) -> Result<Option<Move>, ImportError> {
        self.target().select(0).await?;
        Ok(read(&self.target().connection).await?)
    }

    /// As [`Self::close`], together with the record.
    pub async fn close_for(&self, record: &Move) -> Result<bool, ImportError> {
        let mut commands = pipe();
        commands
            .cmd("SELECT")
            .arg(0)
            .cmd("EVAL")
            .arg(BEGIN)
            .arg(2)
            .arg(&[CLOSED, MOVE])
            .arg(record.text());
        Ok(self
            .target()
            .write(&commands)
            .await?
            .last()
            .and_then(number_of)
            == Some(0))
    }

    /// Writes the record.
    pub async fn record(&self, record: &Move) -> Result<(), ImportError> {
        self.target()
            .write(record.add_to(&mut pipe()))
            .await
            .map(drop)
    }

    /// Gives the keys their real expiry, and declares the data complete.
    pub async fn complete_move(&self, record: &Move) -> Result<(), ImportError> {
        self.complete_move_counting(record, &Cell::default()).await
    }

    /// As [`Self::complete_move`]. If that has to go through the keys, `done` counts them roughly.
    pub async fn complete_move_counting(
        &self,
        record: &Move,
        done: &Cell<u64>,
    ) -> Result<(), ImportError> {
        self.record(&Move {
            phase: Phase::Completing,
            ..record.clone()
        })
        .await?;
        if record.import_mode.is_none() {
            let target = self.target();
            target
                .release_expiry(record.has_field_expiry, |_| true, done)
                .await?;
        }
        self.complete().await
    }

    /// Ends the import and lets the clients in. Deletes the data unless it is the application's own, or complete.
    pub async fn end_move(&self, record: &Move) -> Result<(), ImportError> {
        let mut commands = pipe();
        match record.phase {
            Phase::Closing | Phase::Completing => _ = commands.cmd("MULTI").cmd("SELECT").arg(0),
            Phase::Copying | Phase::Following(_) | Phase::Failed(_) => commands = emptying(record),
        }
        commands
            .cmd("DEL")
            .arg(&[CLOSED, PARTIAL, MOVE])
            .cmd("EXEC");
        self.target().write(&commands).await.map(drop)
    }

    pub(super) const fn target(&self) -> &DataClient {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_format_3_is_read_and_written_unchanged() {
        let text = r#"{"source":{"hosts":["10.0.0.9"],"port":6379,"sentinel":null,"tls":false,"any_name":false},"secret":null,"databases":16,"memory_limit_bytes":9,"replaced":null,"copies":1,"has_field_expiry":false,"phase":{"following":{"history":"a","offset":7,"database":0}}}"#;
        let record: Move = serde_json::from_str(text).unwrap();
        assert!(record.needs_preserving() && record.import_mode.is_none());
        assert_eq!(record.text(), text);
    }
}
