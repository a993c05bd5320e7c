//! Loads a snapshot through a connection: into the primary, as an import does, or into a private server for a drill.

use std::collections::BTreeMap;

use redis::{cmd, pipe};
use tokio::net::UnixStream;

use super::{
    DataClient, ImportError,
    loader::{PIECE, load},
    staging::Staging,
};
use crate::connection::{Connection, number_of};
use crate::limits::{IMPORT_KEYS_MAX, RESTORE_BATCH_BYTES, SNAPSHOT_START_LIMIT};
use crate::rdb::{Piece, Reader, Summary};
use crate::{Endpoint, ServerInfo, ValkeyError};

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

/// Writes all values of a snapshot, which must have the `content` that was checked before.
pub(super) async fn copy(
    staging: &Staging<'_>,
    content: &Summary,
    snapshot: &mut Reader<'_>,
) -> Result<(), ImportError> {
    let is_data = async |piece: &Piece| content.keys.contains_key(&piece.database);
    load(staging, snapshot, false, is_data).await?;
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
    pub async fn copy(&mut self, mut snapshot: Reader<'_>) -> Result<(), ImportError> {
        self.staging.begin().await?;
        copy(&self.staging, self.content, &mut snapshot).await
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
                    .push((!piece.continues).then_some((piece.database, piece.has_field_expiry)));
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
