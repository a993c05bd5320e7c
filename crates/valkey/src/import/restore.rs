//! Loads a snapshot through a connection: into the primary, as an import does, or into a private server for a drill.

use std::collections::BTreeMap;

use redis::{Pipeline, cmd, pipe};
use tokio::net::UnixStream;

use super::{DataClient, ImportError, staging::Staging};
use crate::connection::{Connection, number_of};
use crate::limits::{IMPORT_KEYS_MAX, RESTORE_BATCH_BYTES, SNAPSHOT_START_LIMIT};
use crate::rdb::{Piece, Reader, Summary};
use crate::{Endpoint, ServerInfo, ValkeyError};

/// Holds a piece of a large value within one transaction.
const PIECE: &str = "__valkey-operator__:piece";

/// Moves the elements of the second key to the first.
const APPEND: &str = "#!lua
local kind = redis.call('TYPE', KEYS[2]).ok
local add, all = nil, {}
if kind == 'list' then add, all = 'RPUSH', redis.call('LRANGE', KEYS[2], 0, -1) end
if kind == 'set' then add, all = 'SADD', redis.call('SMEMBERS', KEYS[2]) end
if kind == 'hash' then add, all = 'HSET', redis.call('HGETALL', KEYS[2]) end
if kind == 'zset' then
  add, all = 'ZADD', redis.call('ZRANGE', KEYS[2], 0, -1, 'WITHSCORES')
  for i = 1, #all, 2 do all[i], all[i + 1] = all[i + 1], all[i] end
end
for i = 1, #all, 500 do redis.call(add, KEYS[1], unpack(all, i, math.min(i + 499, #all))) end
for i = 1, ARGV[1] == '1' and #all or 0, 2 do
  local at = redis.call('HPEXPIRETIME', KEYS[2], 'FIELDS', 1, all[i])[1]
  if at > 0 then redis.call('HPEXPIREAT', KEYS[1], string.format('%.0f', at), 'FIELDS', 1, all[i]) end
end
return redis.call('UNLINK', KEYS[2])";

/// Reads as many pieces as a server handles in a few milliseconds. Returns whether the snapshot has more.
async fn batch(
    snapshot: &mut Reader<'_>,
    mut each: impl FnMut(Piece),
) -> Result<bool, ImportError> {
    let mut bytes = 0;
    for _ in 0..IMPORT_KEYS_MAX {
        let Some(piece) = snapshot.next().await? else {
            return Ok(false);
        };
        bytes += piece.key.len() + piece.payload.len();
        let full = bytes >= RESTORE_BATCH_BYTES || piece.remaining > 0;
        each(piece);
        if full {
            break;
        }
    }
    Ok(true)
}

fn add(commands: &mut Pipeline, piece: &Piece) {
    // A key that expired between its pieces would come back in part. 0 stands for no expiry.
    let expiry = piece
        .expiry_ms
        .filter(|_| piece.remaining == 0)
        .map(|it| it.max(1));
    if !piece.continues {
        commands
            .cmd("RESTORE")
            .arg(&piece.key)
            .arg(expiry.unwrap_or(0))
            .arg(&piece.payload)
            .arg("ABSTTL");
        return;
    }
    commands
        .cmd("RESTORE")
        .arg(PIECE)
        .arg(0)
        .arg(&piece.payload);
    commands
        .cmd("EVAL")
        .arg(APPEND)
        .arg(2)
        .arg(&piece.key)
        .arg(PIECE)
        .arg(piece.has_field_expiry());
    if let Some(expiry) = expiry {
        commands.cmd("PEXPIREAT").arg(&piece.key).arg(expiry);
    }
}

/// Writes all values of a snapshot, which must have the `content` that was checked before.
pub(super) async fn copy(
    staging: &Staging<'_>,
    content: &Summary,
    mut snapshot: Reader<'_>,
) -> Result<(), ImportError> {
    let mut batch = staging.batch();
    while let Some(piece) = snapshot.next().await? {
        if !content.keys.contains_key(&piece.database) {
            continue;
        }
        let bytes = piece.key.len() + piece.payload.len();
        add(
            staging.add(&mut batch, piece.database, bytes, piece.plain_bytes),
            &piece,
        );
        if staging.is_full(&batch) || piece.remaining > 0 {
            staging
                .send(std::mem::replace(&mut batch, staging.batch()))
                .await?;
        }
    }
    staging.send(batch).await?;
    if snapshot.summary != *content {
        return Err(ImportError::Disturbed("the snapshot was replaced"));
    }
    staging.check(0).await.map(drop)
}

/// A restore into the primary, beside its data. Until [`Self::switch`], that does not change.
///
/// After a failure, [`DataClient::clear_remains`] deletes the copy.
pub struct Restore<'a> {
    content: &'a Summary,
    staging: Staging<'a>,
}

impl<'a> Restore<'a> {
    /// Checks that the primary can take a snapshot with this content, and excludes other restores and imports.
    ///
    /// # Errors
    ///
    /// [`ImportError::Busy`], [`ImportError::Unfinished`], [`ImportError::Newer`], [`ImportError::NoDatabase`] or
    /// [`ImportError::Target`].
    pub async fn prepare(
        target: &'a DataClient,
        content: &'a Summary,
        databases: u64,
        memory_limit_bytes: u64,
    ) -> Result<Self, ImportError> {
        target.check_format(content).await?;
        let staging = Staging::beside(target, &content.keys, databases, memory_limit_bytes).await?;
        Ok(Self { content, staging })
    }

    /// Copies the snapshot to unused databases, no faster than the replicas follow.
    ///
    /// # Errors
    ///
    /// Any [`ImportError`].
    pub async fn copy(&mut self, snapshot: Reader<'_>) -> Result<(), ImportError> {
        self.staging.begin().await?;
        copy(&self.staging, self.content, snapshot).await
    }

    /// Counts the keys of the copy. Those that have expired since the snapshot are not among them.
    ///
    /// # Errors
    ///
    /// [`ImportError::Target`].
    pub async fn keys(&self) -> Result<u64, ImportError> {
        self.staging.keys().await
    }

    /// Replaces all databases and functions with the copy, in one transaction.
    ///
    /// # Errors
    ///
    /// Any [`ImportError`]. After [`ImportError::Target`], the transaction may have happened.
    pub async fn switch(&self) -> Result<(), ImportError> {
        self.staging
            .swap(|all, replaced| {
                for database in replaced {
                    all.cmd("SELECT").arg(database).cmd("FLUSHDB").arg("ASYNC");
                }
                all.cmd("FUNCTION").arg("RESTORE");
                all.arg(self.content.functions()).arg("FLUSH");
            })
            .await
    }

    /// As [`DataClient::wait`].
    ///
    /// # Errors
    ///
    /// [`ImportError::Target`].
    pub async fn wait(&self, replicas: usize) -> Result<bool, ImportError> {
        self.staging.target.wait(replicas).await
    }
}

/// A connection to a server that only the charm uses, for a short time.
pub struct PrivateClient(DataClient);

#[allow(
    clippy::missing_errors_doc,
    reason = "each command can fail with any `ValkeyError`"
)]
impl PrivateClient {
    /// Uses a socket that needs no login. Errors call the server `name`.
    pub async fn over(socket: UnixStream, name: Endpoint) -> Result<Self, ValkeyError> {
        Ok(Self(DataClient {
            connection: Connection::over(socket, name).await?,
        }))
    }

    /// Reads the server's information about itself, also while it is loading.
    pub async fn info(&self) -> Result<ServerInfo, ValkeyError> {
        Ok(self.0.state().await?.0)
    }

    /// Writes a snapshot.
    pub async fn save(&self) -> Result<(), ValkeyError> {
        self.0
            .connection
            .ask_within("SAVE", &cmd("SAVE"), SNAPSHOT_START_LIMIT)
            .await
            .map(drop)
    }

    /// Loads each value and function of a snapshot, and deletes each value at once. Returns how many keys the server has
    /// had for each database.
    pub async fn try_out(
        &self,
        snapshot: &mut Reader<'_>,
    ) -> Result<BTreeMap<u64, u64>, ImportError> {
        let (mut keys, mut more) = (BTreeMap::new(), true);
        while more {
            let (mut commands, mut databases) = (pipe(), Vec::new());
            more = batch(snapshot, |piece| {
                commands
                    .cmd("RESTORE")
                    .arg(PIECE)
                    .arg(0)
                    .arg(&piece.payload)
                    .cmd("DEL")
                    .arg(PIECE);
                // A hash ends with its last field, which may have expired.
                databases
                    .push((!piece.continues).then_some((piece.database, piece.has_field_expiry())));
            })
            .await?;
            let replies = self.0.write(&commands).await?;
            for (first, replies) in databases.into_iter().zip(replies.chunks_exact(2)) {
                if let Some((database, may_be_gone)) = first {
                    *keys.entry(database).or_default() +=
                        u64::from(may_be_gone || number_of(&replies[1]) == Some(1));
                }
            }
        }
        self.0
            .write(
                pipe()
                    .cmd("FUNCTION")
                    .arg("RESTORE")
                    .arg(snapshot.summary.functions())
                    .arg("FLUSH"),
            )
            .await?;
        keys.retain(|database, _| snapshot.summary.keys.contains_key(database));
        Ok(keys)
    }
}
