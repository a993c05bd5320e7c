//! Loads a snapshot through a connection: into the primary, as an import does, or into a private server for a drill.

use std::collections::{BTreeMap, BTreeSet};

use redis::{Pipeline, Value, cmd, pipe};
use tokio::net::UnixStream;

use super::{DataClient, DataFacts, ImportError, MARK};
use crate::connection::{Connection, list_of, number_of};
use crate::fields::Fields;
use crate::limits::{
    IMPORT_CALL_LIMIT, IMPORT_KEYS_MAX, LEASE_KEY, RESTORE_BATCH_BYTES, RESTORE_REPLICA_WAIT,
    SNAPSHOT_START_LIMIT,
};
use crate::rdb::{Piece, Reader, Summary};
use crate::server::millis;
use crate::{Endpoint, ServerInfo, ValkeyError, Version};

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

/// A restore into the primary. Until [`Self::switch`], the application's data does not change.
///
/// After a failure, [`DataClient::clear_remains`] deletes the copy.
pub struct Restore<'a> {
    target: &'a DataClient,
    content: &'a Summary,
    /// For each database to be replaced, the database that receives its copy.
    places: BTreeMap<u64, u64>,
    /// What must stay the same for the copy to be complete: the history, and the number of evicted keys.
    state: [Option<String>; 2],
    memory_limit_bytes: u64,
}

impl<'a> Restore<'a> {
    /// Checks that the primary can take a snapshot with this content, and excludes other restores and imports.
    ///
    /// # Errors
    ///
    /// [`ImportError::Busy`], [`ImportError::Newer`], [`ImportError::NoDatabase`] or [`ImportError::Target`].
    pub async fn prepare(
        target: &'a DataClient,
        content: &'a Summary,
        databases: u64,
        memory_limit_bytes: u64,
    ) -> Result<Self, ImportError> {
        target.claim().await?;
        // After a refused switch, the connection would silently skip its next transaction.
        target.connection.ask("UNWATCH", &cmd("UNWATCH")).await?;
        let (info, state) = target.state().await?;
        if content.has_field_expiry && info.version < Some(Version::new(9, 0, 0)) {
            return Err(ImportError::Newer);
        }
        target.clear_remains().await?;
        let from = DataFacts {
            keys: content.keys.clone(),
            ..DataFacts::default()
        };

        let places = super::places(&from, &target.in_use().await?, databases)?;
        Ok(Self {
            target,
            content,
            places: places.into_iter().collect(),
            state,
            memory_limit_bytes,
        })
    }

    /// Copies the snapshot to unused databases, no faster than the replicas follow.
    ///
    /// # Errors
    ///
    /// Any [`ImportError`].
    pub async fn copy(&mut self, mut snapshot: Reader<'_>) -> Result<(), ImportError> {
        self.check_places().await?;
        self.state = self.target.state().await?.1;
        self.target.write(self.marking().cmd("EXEC")).await?;
        let mut more = true;
        while more {
            let (mut commands, mut selected) = (self.marking(), None);
            more = batch(&mut snapshot, |piece| {
                if self.content.keys.contains_key(&piece.database) {
                    if selected.replace(piece.database) != Some(piece.database) {
                        commands.cmd("SELECT").arg(self.places[&piece.database]);
                    }
                    add(&mut commands, &piece);
                }
            })
            .await?;
            let replies = self.target.write(commands.cmd("EXEC")).await?;
            if replies
                .last()
                .is_some_and(|it| list_of(it).contains(&Value::Nil))
            {
                return Err(FLUSHED);
            }
            let info = self.check().await?;
            let replicas = info
                .replicas
                .iter()
                .filter(|it| it.is_streaming() && it.lag_s <= RESTORE_REPLICA_WAIT.as_secs());
            self.wait(replicas.count()).await?;
        }
        if snapshot.summary != *self.content {
            return Err(ImportError::Disturbed("the snapshot was replaced"));
        }
        Ok(())
    }

    /// Begins a transaction that marks the copy's databases. It returns nothing for a mark that was missing.
    fn marking(&self) -> Pipeline {
        let mut commands = pipe();
        commands.cmd("MULTI");
        for place in self.places.values() {
            commands
                .cmd("SELECT")
                .arg(place)
                .cmd("SET")
                .arg(MARK)
                .arg("copying")
                .arg("GET");
        }
        commands
    }

    async fn check_places(&self) -> Result<DataFacts, ImportError> {
        let used = self.target.in_use().await?;
        if self
            .places
            .values()
            .any(|place| used.keys.contains_key(place))
        {
            return Err(ImportError::Disturbed(
                "a client began to use one of the highest databases",
            ));
        }
        Ok(used)
    }

    async fn check(&self) -> Result<ServerInfo, ImportError> {
        let (info, [history, evicted]) = self.target.state().await?;
        if history != self.state[0] {
            return Err(ImportError::Disturbed("the primary changed"));
        }
        if evicted != self.state[1] {
            return Err(ImportError::Disturbed(
                "the primary evicted keys for lack of memory",
            ));
        }
        if info.used_memory_bytes > self.memory_limit_bytes {
            return Err(ImportError::Disturbed("the primary ran out of memory"));
        }
        Ok(info)
    }

    /// Replaces all databases and functions with the copy, in one transaction.
    ///
    /// # Errors
    ///
    /// Any [`ImportError`]. After [`ImportError::Target`], the transaction may have happened.
    pub async fn switch(&self) -> Result<(), ImportError> {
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
        self.check().await?;
        let mut all = pipe();
        all.cmd("MULTI").cmd("SELECT").arg(0);
        // A unit that joins or departs keeps its lease.
        all.cmd("COPY")
            .arg(LEASE_KEY)
            .arg(LEASE_KEY)
            .arg("DB")
            .arg(self.places[&0]);
        for (database, place) in &self.places {
            all.cmd("SELECT")
                .arg(place)
                .cmd("DEL")
                .arg(MARK)
                .cmd("SWAPDB")
                .arg(database)
                .arg(place);
        }
        for database in others {
            all.cmd("SELECT").arg(database).cmd("FLUSHDB").arg("ASYNC");
        }
        all.cmd("FUNCTION")
            .arg("RESTORE")
            .arg(self.content.functions())
            .arg("FLUSH");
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

    /// Waits briefly until `replicas` have everything so far. Returns whether they have.
    ///
    /// # Errors
    ///
    /// [`ImportError::Target`].
    pub async fn wait(&self, replicas: usize) -> Result<bool, ImportError> {
        let wait = cmd("WAIT")
            .arg(replicas)
            .arg(millis(RESTORE_REPLICA_WAIT))
            .to_owned();
        Ok(self.target.count("WAIT", &wait).await? >= replicas as u64)
    }
}

const FLUSHED: ImportError = ImportError::Disturbed("a client deleted the copy");

impl DataClient {
    async fn state(&self) -> Result<(ServerInfo, [Option<String>; 2]), ValkeyError> {
        let text = self.info().await?;
        let info = ServerInfo::parse(&text)
            .ok_or_else(|| self.connection.misfit("INFO", "the reply has no role"))?;
        let fields = Fields::of_lines(&text);
        Ok((
            info,
            ["master_replid", "evicted_keys"].map(|it| fields.get(it).map(str::to_owned)),
        ))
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
