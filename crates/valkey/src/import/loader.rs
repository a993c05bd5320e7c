//! Turns pieces of values into transactions, and names the key of one that the primary cannot take.

use std::collections::BTreeSet;

use redis::Pipeline;

use super::{
    ImportError,
    staging::{Batch, Staging},
};
use crate::Version;
use crate::rdb::{Piece, Reader, key_name};

/// Holds a piece of a large value within one transaction.
pub(super) const PIECE: &str = "__valkey-operator__:piece";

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

/// Adds the commands that write a piece. With `replaces`, its key may exist.
pub(super) fn add(commands: &mut Pipeline, piece: &Piece, replaces: bool) {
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
            .arg(&piece.payload);
        commands.arg("ABSTTL").arg(replaces.then_some("REPLACE"));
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
        .arg(piece.has_field_expiry);
    if let Some(expiry) = expiry {
        commands.cmd("PEXPIREAT").arg(&piece.key).arg(expiry);
    }
}

/// Returns whether a server of this version has fields that expire.
pub(super) fn expires_fields(version: Option<Version>) -> bool {
    version >= Some(Version::new(9, 0, 0))
}

pub(super) fn needs_valkey_9(database: u64, key: &[u8]) -> ImportError {
    ImportError::Unfit(format!(
        "{} has fields that expire, which needs Valkey 9: upgrade this application first",
        key_name(database, key)
    ))
}

pub(super) fn lacks_database(database: u64) -> ImportError {
    let wanted = database.saturating_add(1);
    ImportError::Unfit(format!(
        "the source uses database {database}: raise option `databases` to {wanted}"
    ))
}

/// The values of a source, in pieces: from a server's keys, from its replication stream or from a file.
pub(super) trait Pieces {
    /// Returns the next piece; `None` at the end.
    async fn next_piece(&mut self) -> Result<Option<Piece>, ImportError>;
}

impl Pieces for Reader<'_> {
    async fn next_piece(&mut self) -> Result<Option<Piece>, ImportError> {
        Ok(self.next().await?)
    }
}

/// Writes those pieces of a source to a copy that are `wanted`. With `replaces`, a key may come twice.
pub(super) async fn load(
    staging: &Staging<'_>,
    source: &mut impl Pieces,
    replaces: bool,
    mut wanted: impl AsyncFnMut(&Piece) -> bool,
) -> Result<(), ImportError> {
    let mut loader = Loader::new(staging, replaces).await?;
    while let Some(piece) = source.next_piece().await? {
        if wanted(&piece).await {
            loader.put(&piece).await?;
        }
    }
    loader.flush().await
}

/// Gathers pieces into transactions.
struct Loader<'s> {
    staging: &'s Staging<'s>,
    batch: Batch,
    /// Whether a key can come twice, as it can with `SCAN`.
    replaces: bool,
    expires_fields: bool,
    /// The types of modules that the primary has taken.
    module_types: BTreeSet<String>,
}

impl<'s> Loader<'s> {
    async fn new(staging: &'s Staging<'s>, replaces: bool) -> Result<Self, ImportError> {
        Ok(Self {
            staging,
            batch: staging.batch(),
            replaces,
            expires_fields: expires_fields(staging.target.state().await?.0.version),
            module_types: BTreeSet::new(),
        })
    }

    async fn put(&mut self, piece: &Piece) -> Result<(), ImportError> {
        if piece.has_field_expiry && !self.expires_fields {
            return Err(needs_valkey_9(piece.database, &piece.key));
        }
        if !self.staging.places.contains_key(&piece.database) {
            return Err(lacks_database(piece.database));
        }
        // A server does not say which value it refuses, so the first one of each module goes alone.
        let new_type = piece
            .module_type()
            .filter(|it| self.module_types.insert(it.clone()));
        if new_type.is_some() {
            self.flush().await?;
        }
        let bytes = piece.key.len() + piece.payload.len();
        let commands = self
            .staging
            .add(&mut self.batch, piece.database, bytes, piece.plain_bytes);
        add(commands, piece, self.replaces);
        if new_type.is_none() && piece.remaining == 0 && !self.staging.is_full(&self.batch) {
            return Ok(());
        }
        match (self.flush().await, new_type) {
            (Err(ImportError::Refused { .. }), Some(name)) => Err(ImportError::Unfit(format!(
                "{} has the type `{name}` of a module: load that with option `server-settings` first, or delete such keys",
                key_name(piece.database, &piece.key)
            ))),
            (result, _) => result,
        }
    }

    async fn flush(&mut self) -> Result<(), ImportError> {
        let batch = std::mem::replace(&mut self.batch, self.staging.batch());
        self.staging.send(batch).await
    }
}
