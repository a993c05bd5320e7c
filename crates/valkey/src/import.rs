//! Copies the data set of another server to the application and replaces the application's data set atomically.
//!
//! The import only reads the source server, with `SCAN` and `DUMP`. It writes the copy to unused databases on the
//! primary, like any client: roles do not change, and the Sentinels are not involved. At the end it swaps the
//! databases in one transaction, which replicas and the append-only file also receive as one. If the import fails
//! before that, the data set does not change. [`MARK`] distinguishes the databases of an import from those of
//! applications.
//!
//! An import that follows the source's writes works in place instead; see [`Move`].

pub mod access;
mod compare;
mod copy;
pub(crate) mod expiry;
mod facts;
mod file;
mod follow;
mod in_place;
mod loader;
pub(crate) mod memory;
mod moves;
mod replay;
mod restore;
mod save;
mod scan;
mod source;
mod staging;
mod target;
mod translate;

use redis::cmd;

use crate::connection::{Connection, Login};
use crate::limits::IMPORT_CALL_LIMIT;
use crate::rdb::RdbError;
use crate::{Endpoint, ServerClient, ValkeyError};

pub use copy::Import;
pub use expiry::has_import_mode;
pub use facts::{DataFacts, Standing, WRITES_SAMPLE, took_writes};
pub use file::FileContent;
pub use follow::{Progress, check_followable};
pub use in_place::{InPlace, Stage};
pub use memory::limit_values_to;
pub use moves::{Move, Phase, Position, Preserved};
pub use restore::{PrivateClient, Restore};
pub use source::{Reached, SECRET_KEYS, Secret, Source};
pub use target::memory_limit;

/// Name of the one connection that may write to marked databases.
const WRITER: &str = "charm-import";

/// Its name while it undoes an interrupted restore in place.
const UNDOER: &str = "charm-undo";

/// Key in database 0 that exists for as long as a restore in place shuts clients out.
pub const CLOSED: &str = "__valkey-operator__:closed";

/// Key in database 0 that exists for as long as a restore in place has only a part of the data.
pub const PARTIAL: &str = "__valkey-operator__:partial";

/// Key in database 0 with the [`Move`], for as long as there is one.
pub const MOVE: &str = "__valkey-operator__:move";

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
    /// The primary refused a command for what it is. Trying again does not help.
    #[error("the primary refused {command} ({reply}): {remedy}")]
    Refused {
        /// The command and its key.
        command: String,
        /// The primary's reply.
        reply: String,
        /// What to do.
        remedy: &'static str,
    },
    /// The copy of a live import cannot go on from its position, and has to be preserved before it is replaced.
    #[error("the copy cannot go on from its position")]
    CopyNeeded,
    /// A snapshot cannot be read.
    #[error(transparent)]
    Snapshot(#[from] RdbError),
    /// Another connection is writing a copy.
    #[error("another restore or import is running")]
    Busy,
    /// A restore in place has not ended.
    #[error(
        "a restore in place is running or being undone, or a live import is running: wait until the status no longer shows it"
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
    /// The source has or does something that cannot be repeated here. Trying again does not help.
    #[error("{0}")]
    Unfit(String),
    /// The source cannot be reached or followed; the text says what to do.
    #[error("{0}")]
    Access(String),
    /// The connection on which the source sends its data failed.
    #[error("the link to the source server failed")]
    Link(#[from] std::io::Error),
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

impl ImportError {
    /// Returns whether the same would happen at another attempt.
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        match self {
            Self::Unfit(_)
            | Self::Refused { .. }
            | Self::Newer
            | Self::NoMemory
            | Self::NoDatabase { .. }
            | Self::Snapshot(RdbError::Unsupported(_)) => true,
            // These describe the state of the server, and come before it runs any command of a transaction.
            Self::Target(error) => error.refusal().is_some_and(|text| {
                !["BUSY ", "EXECABORT", "MISCONF", "OOM", "UNBLOCKED"]
                    .iter()
                    .any(|code| text.starts_with(code))
            }),
            _ => false,
        }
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

// Earlier releases used this name.
#[doc(hidden)]
pub use self::WRITES_SAMPLE as WRITES_LOOK;
