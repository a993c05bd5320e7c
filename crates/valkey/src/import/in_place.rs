//! Replaces the data without memory for a second copy. Two keys in database 0 tell how far that has come. Replicas and
//! files have them together with the data, so every server knows what it has, whatever was interrupted.
//!
//! | keys | data | clients |
//! |---|---|---|
//! | none | complete | have access |
//! | [`CLOSED`] | complete: the previous or the restored data | are shut out |
//! | [`CLOSED`] and [`PARTIAL`] | incomplete | are shut out |

use redis::{cmd, pipe};
use tokio::time::sleep;

use super::{
    CLOSED, DataClient, ImportError, PARTIAL, UNDOER, WRITER, restore::copy, staging::Staging,
    target::field_in,
};
use crate::connection::{Connection, list_of, number_of, text_of, word_of};
use crate::limits::{
    CLAIM_PING_PERIOD, CLAIM_SILENCE_MAX, COMMAND_TIMEOUT, IMPORT_CALL_LIMIT, LEASE_KEY,
};
use crate::rdb::{Reader, Summary};
use crate::{ServerClient, ValkeyError};

/// Sets a key unless it exists, also when the memory is full.
const CLOSE: &str = "#!lua flags=allow-oom
if redis.call('EXISTS', KEYS[1]) == 1 then return 0 end
redis.call('SET', KEYS[1], 'yes')
return 1";

/// Empties the databases in the further arguments, keeps the lease and sets both keys.
///
/// `FLUSHALL` would save an empty snapshot before the keys are set. After a crash, that would pass for the data.
const EMPTY: &str = "#!lua flags=allow-oom
if redis.call('EXISTS', KEYS[1]) == 0 then return 0 end
local lease, left = redis.call('MGET', KEYS[3])[1], redis.call('PTTL', KEYS[3])
for i = 2, #ARGV do
  redis.call('SELECT', ARGV[i])
  redis.call('FLUSHDB', 'ASYNC')
end
redis.call('SELECT', 0)
redis.call('MSET', KEYS[1], 'yes', KEYS[2], ARGV[1])
if lease and left > 0 then redis.call('SET', KEYS[3], lease, 'PX', left) end
return 1";

/// How far a restore in place has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stage {
    /// The data is complete, but not for clients.
    Closed,
    /// The data is incomplete. The text names the backup of the previous data; it is empty if there was none.
    Partial(String),
}

async fn stage(connection: &Connection) -> Result<Option<Stage>, ValkeyError> {
    let reply = connection
        .ask("MGET", cmd("MGET").arg(CLOSED).arg(PARTIAL))
        .await?;
    let [closed, partial] = list_of(&reply) else {
        return Err(connection.misfit("MGET", "not two values"));
    };
    let partial = text_of(partial).map(|it| Stage::Partial(word_of(&it)));
    Ok(partial.or(text_of(closed).map(|_| Stage::Closed)))
}

impl ServerClient {
    /// Returns how far a restore in place has come on this server, if there is one. The connection must use database 0.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn restore_stage(&self) -> Result<Option<Stage>, ValkeyError> {
        // Unlike a read, this does not count among the misses of a cache.
        let mut usage = pipe();
        for key in [CLOSED, PARTIAL] {
            usage.cmd("MEMORY").arg("USAGE").arg(key);
        }
        let sizes = self
            .connection()
            .ask_all("MEMORY USAGE", &usage, COMMAND_TIMEOUT)
            .await?;
        if sizes.iter().all(|it| number_of(it).is_none()) {
            return Ok(None);
        }
        stage(self.connection()).await
    }
}

/// The exclusive right to replace the data in place. It ends with its connection.
pub struct InPlace<'a>(pub(super) &'a DataClient);

#[allow(
    clippy::missing_errors_doc,
    reason = "each step can fail with any `ImportError`"
)]
impl<'a> InPlace<'a> {
    /// Excludes other restores and imports, and deletes their remains. With `overrides`, an unfinished restore in place
    /// is no obstacle, and the attempt to undo it ends.
    pub async fn claim(target: &'a DataClient, overrides: bool) -> Result<Self, ImportError> {
        if overrides {
            target.claim_as(WRITER, true).await?;
            target.clear_claimed().await?;
        } else {
            target.claim_for_copy().await?;
        }
        Ok(Self(target))
    }

    /// Takes over what an interrupted restore has left, unless somebody else works on it.
    pub async fn take_over(target: &'a DataClient) -> Result<Option<Self>, ImportError> {
        // Even a claim that fails could make that of somebody else fail, so look first.
        for writer in target.writers().await? {
            let idle_s = field_in(&writer, "idle").and_then(|it| it.parse().ok());
            if idle_s < Some(CLAIM_SILENCE_MAX.as_secs()) {
                return Ok(None);
            }
            target.disconnect(&writer).await?;
        }
        match target.claim_as(UNDOER, false).await {
            Err(ImportError::Busy) => Ok(None),
            other => other.map(|()| Some(Self(target))),
        }
    }

    /// Shows during `work` that the holder is alive. Ends it if the claim is lost.
    pub async fn holding<T, E: From<ImportError>>(
        &self,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let alive = async {
            loop {
                sleep(CLAIM_PING_PERIOD).await;
                let ping = cmd("PING");
                let answer = self
                    .0
                    .connection
                    .ask_within("PING", &ping, IMPORT_CALL_LIMIT);
                if let Err(error) = answer.await
                    && error.is_silent()
                {
                    return ImportError::Target(error);
                }
            }
        };
        tokio::select! {
            biased;
            result = work => result,
            error = alive => Err(error.into()),
        }
    }

    /// Returns how far the restore has come.
    pub async fn stage(&self) -> Result<Option<Stage>, ImportError> {
        self.0.select(0).await?;
        Ok(stage(&self.0.connection).await?)
    }

    /// Asks all units to shut their clients out. Returns whether that had been asked already: until it has happened, a
    /// client or an eviction can delete the request.
    pub async fn close(&self) -> Result<bool, ImportError> {
        Ok(!self.script(CLOSE, &[]).await?)
    }

    async fn script(&self, script: &str, arguments: &[String]) -> Result<bool, ImportError> {
        let mut commands = pipe();
        commands.cmd("SELECT").arg(0).cmd("EVAL").arg(script);
        commands
            .arg(3)
            .arg(&[CLOSED, PARTIAL, LEASE_KEY])
            .arg(arguments);
        let replies = self.0.write(&commands).await?;
        Ok(replies.last().and_then(number_of) == Some(1))
    }

    /// Deletes all data and loads a snapshot with this content, or nothing. `previous` names the backup to return to.
    ///
    /// The data counts as incomplete until [`Self::complete`].
    pub async fn load(
        &self,
        previous: &str,
        content: &Summary,
        snapshot: Option<Reader<'_>>,
        memory_limit_bytes: u64,
    ) -> Result<(), ImportError> {
        self.0.check_format(content).await?;
        let databases = self.0.state().await?.1.keys.into_keys();
        let mut arguments = vec![previous.to_owned()];
        arguments.extend(databases.map(|it| it.to_string()));
        if !self.script(EMPTY, &arguments).await? {
            return Err(ImportError::Disturbed("clients got their access back"));
        }
        self.0.await_freed().await?;
        let mut staging = Staging::in_place(self.0, &content.keys, previous, memory_limit_bytes);
        staging.begin().await?;
        let mut functions = pipe();
        functions.cmd("FUNCTION").arg("RESTORE");
        functions.arg(content.functions()).arg("FLUSH");
        self.0.write(&functions).await?;
        match snapshot {
            Some(mut snapshot) => copy(&staging, content, &mut snapshot).await,
            None => Ok(()),
        }
    }

    /// Declares the data complete. From now on, an interruption keeps it.
    pub async fn complete(&self) -> Result<(), ImportError> {
        self.delete(PARTIAL).await
    }

    /// Lets the clients in again.
    pub async fn open(&self) -> Result<(), ImportError> {
        self.delete(CLOSED).await
    }

    async fn delete(&self, key: &str) -> Result<(), ImportError> {
        let mut commands = pipe();
        commands.cmd("SELECT").arg(0).cmd("DEL").arg(key);
        self.0.write(&commands).await.map(drop)
    }
}
