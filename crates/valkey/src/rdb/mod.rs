//! Reads a snapshot (RDB) as a stream and cuts it into values that `RESTORE` accepts.
//!
//! Values are not decoded: the reader only finds where each one ends. Large lists, sets, sorted sets and hashes come in
//! pieces, so that neither the charm's memory nor the time for which a server blocks grows with them.
//!
//! The format is that of Redis 2.6 to 8 and Valkey up to 9 (`rdb.h`). What only Redis can encode is rebuilt in Valkey's
//! encoding. Values of modules are passed on as they are.

mod input;
mod listpack;
mod log;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::{Buf as _, Bytes};
use crc_fast::{CrcAlgorithm::Crc64Redis, Digest};
use futures::stream::{self, LocalBoxStream};
use futures::{Stream, StreamExt as _};

use crate::commands::Commands;
use crate::import::memory::{too_large, value_bytes_max};
use crate::import::{ImportError, MARK, MOVE, Move, PARTIAL, expiry::Times};
use crate::limits::{CHARM_KEYS, RDB_DATABASES_MAX};

pub(crate) use log::{Libraries, libraries_in, library_name};

/// The first format that ends with a checksum.
const FORMAT_CHECKSUM: u16 = 5;
/// Length of the random bytes with which a server ends a snapshot that it sends. `valkey-cli --rdb -` passes them on.
const END_MARK_BYTES: usize = 40;
/// Size of the format and the checksum at the end of a reply to `DUMP`.
const SEAL_BYTES: usize = 10;
/// The newest format that every supported server reads.
const FORMAT_COMMON: u16 = 11;
/// The format of Valkey 9, which adds hashes whose fields expire.
const FORMAT_9: u16 = 80;

/// The numbers of values end here. Greater ones announce something without a key.
const KINDS_END: u8 = 200;
const SLOT: u8 = 244;
const FUNCTION: u8 = 245;
const MODULE_FIELDS: u8 = 247;
const IDLE: u8 = 248;
const FREQUENCY: u8 = 249;
const FIELD: u8 = 250;
const SIZES: u8 = 251;
const EXPIRY_MS: u8 = 252;
const EXPIRY_S: u8 = 253;
const DATABASE: u8 = 254;
const END: u8 = 255;

/// The first byte of a compressed string.
const COMPRESSED: u8 = 0xc3;

/// Why a snapshot cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RdbError {
    /// Its bytes did not arrive. This says nothing about the snapshot.
    #[error(transparent)]
    Source(#[from] io::Error),
    /// It is not what a server wrote.
    #[error("the snapshot is damaged: {0}")]
    Damaged(&'static str),
    /// It is intact, but the charm cannot restore it.
    #[error("the snapshot has {0}")]
    Unsupported(String),
}

type Read<T> = Result<T, RdbError>;

const WRONG_CRC: RdbError = RdbError::Damaged("its CRC is wrong");

/// What a snapshot contains. It is complete once the whole snapshot has been read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Summary {
    /// Version of the server that wrote it.
    pub version: Option<String>,
    /// When it was begun, in seconds since 1970.
    pub created_s: Option<i64>,
    /// Memory that its server used, in bytes.
    pub memory_bytes: Option<u64>,
    /// Replication id.
    pub history: Option<String>,
    /// Replication offset, in bytes.
    pub offset: Option<u64>,
    /// Number of keys in each database, without the charm's own and without the databases of an unfinished import.
    pub keys: BTreeMap<u64, u64>,
    /// Whether it has hashes whose fields expire, which need Valkey 9.
    pub has_field_expiry: bool,
    /// Whether it has keys whose types come from modules.
    pub has_module_types: bool,
    /// Whether it was made in the middle of a restore in place, and so has only a part of the data.
    pub is_partial: bool,
    /// Whether it has the complete copy of a live import, although it is partial by its keys. Its times may be held.
    pub is_imported_copy: bool,
    /// Whether it was written as the beginning of an append-only file.
    pub begins_log: bool,
    /// Whether that file has the later writes in other files.
    pub is_log_part: bool,
    /// Size that it would have without compression, in bytes.
    pub plain_bytes: u64,
    /// The libraries of functions, as in the snapshot.
    functions: Vec<u8>,
    /// Size of the largest piece in bytes, and the name of its key.
    largest: (u64, String),
}

impl Summary {
    /// Checks that each value can pass through this process.
    pub(crate) fn check_sizes(&self) -> Result<(), ImportError> {
        let (bytes, key) = &self.largest;
        if *bytes > value_bytes_max() as u64 {
            return Err(
                RdbError::Unsupported(format!("{}, in {key}", too_large("a value"))).into(),
            );
        }
        Ok(())
    }

    /// Returns the argument for `FUNCTION RESTORE`.
    pub(crate) fn functions(&self) -> Vec<u8> {
        sealed(self.functions.clone(), FORMAT_COMMON)
    }
}

/// A value, or a piece of one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Piece {
    pub(crate) database: u64,
    pub(crate) key: Vec<u8>,
    /// When the key expires, in milliseconds since 1970.
    pub(crate) expiry_ms: Option<i64>,
    /// The argument for `RESTORE`.
    pub(crate) payload: Vec<u8>,
    /// Size of the key and the value without compression, in bytes.
    pub(crate) plain_bytes: u64,
    /// Whether an earlier piece has created the key.
    pub(crate) continues: bool,
    /// Number of elements in later pieces.
    pub(crate) remaining: u64,
    /// Whether fields of this piece expire, which needs Valkey 9.
    pub(crate) has_field_expiry: bool,
    is_empty: bool,
    kind: u8,
    /// The time from which Redis counts the expiry of a hash's fields.
    earliest_ms: i64,
}

impl Piece {
    /// Returns the name of its type, if that comes from a module.
    pub(crate) fn module_type(&self) -> Option<String> {
        const LETTERS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        let id = self
            .payload
            .get(2..10)
            .filter(|_| self.kind == values::MODULE)?
            .get_u64();
        // Nine letters of six bits each come before ten bits of a version.
        let letter = |at: u64| char::from(LETTERS[(id >> (58 - 6 * at) & 63) as usize]);
        Some((0..9).map(letter).collect())
    }
}

/// Names a key in a message.
pub(crate) fn key_name(database: u64, key: &[u8]) -> String {
    let key = crate::connection::word_of(&String::from_utf8_lossy(key));
    format!("the key `{}` of database {database}", key.escape_debug())
}

/// Appends the format and the checksum that `RESTORE` expects.
fn sealed(mut payload: Vec<u8>, format: u16) -> Vec<u8> {
    payload.extend(format.to_le_bytes());
    payload.extend(crc_fast::checksum(Crc64Redis, &payload).to_le_bytes());
    payload
}

/// Returns a reply to `FUNCTION DUMP` in the format that every supported server accepts.
pub(crate) fn functions_of(dump: &[u8]) -> Vec<u8> {
    sealed(
        dump[..dump.len().saturating_sub(SEAL_BYTES)].to_vec(),
        FORMAT_COMMON,
    )
}

/// Reads one snapshot.
pub struct Reader<'a> {
    source: LocalBoxStream<'a, io::Result<Bytes>>,
    chunk: Bytes,
    /// Number of bytes that have arrived.
    arrived: u64,
    /// The checksum of all bytes before `unchecked`, which ends with `chunk`.
    checksum: Digest,
    unchecked: Bytes,
    /// By how many bytes compression has shortened the values so far.
    saved_bytes: u64,
    /// Receives all bytes that are read, while a value is wanted.
    copy: Option<Vec<u8>>,
    wants_values: bool,
    pub(crate) times: Times,
    /// The commands of an append-only file, if the bytes may be one.
    log: Option<Commands>,
    is_in_commands: bool,
    /// The database to which the writes after the snapshot go, unless they select one.
    pub(crate) stream_database: u64,
    last_key: Vec<u8>,
    format: u16,
    database: u64,
    /// A value of which further pieces follow.
    unfinished: Option<Piece>,
    /// Databases with an unfinished import.
    marked: BTreeSet<u64>,
    /// What has been read so far.
    pub summary: Summary,
}

impl<'a> Reader<'a> {
    /// Prepares to read the bytes of `source`.
    pub fn new(source: impl Stream<Item = io::Result<Bytes>> + 'a) -> Self {
        Self {
            source: source.fuse().boxed_local(),
            chunk: Bytes::new(),
            arrived: 0,
            checksum: Digest::new(Crc64Redis),
            unchecked: Bytes::new(),
            saved_bytes: 0,
            copy: None,
            wants_values: true,
            times: Times::True,
            log: None,
            is_in_commands: false,
            stream_database: 0,
            last_key: Vec::new(),
            format: 0,
            database: 0,
            unfinished: None,
            marked: BTreeSet::new(),
            summary: Summary::default(),
        }
    }

    /// Prepares to read a reply to `DUMP`, with [`Self::next_of_dump`].
    pub(crate) fn of_dump(
        database: u64,
        key: &[u8],
        expiry_ms: Option<i64>,
        dump: &Bytes,
    ) -> Read<Self> {
        let seal = dump.len().checked_sub(SEAL_BYTES).filter(|at| *at > 0);
        let seal = seal.ok_or(RdbError::Damaged("a value is too short"))?;
        let (kind, format) = (dump[0], (&dump[seal..]).get_u16_le());
        if !values::is_known(kind, format) {
            return Err(RdbError::Unsupported(format!(
                "data of a module or a newer server (type {kind}, format {format}) in {}",
                key_name(database, key)
            )));
        }
        let mut reader = Self::new(stream::iter([Ok(dump.slice(1..seal))]));
        reader.unfinished = Some(Piece {
            database,
            key: key.to_vec(),
            expiry_ms,
            kind,
            ..Piece::default()
        });
        Ok(reader)
    }

    /// Returns the next piece of a reply to `DUMP`.
    pub(crate) async fn next_of_dump(&mut self) -> Read<Option<Piece>> {
        match self.unfinished.take() {
            Some(piece) => self.with_value(piece).await.map(Some),
            None => Ok(None),
        }
    }

    /// Returns whether a reply to `DUMP` has another piece.
    pub(crate) const fn has_more_of_dump(&self) -> bool {
        self.unfinished.is_some()
    }

    /// Says how far the snapshot has been read, for example up to its damage.
    #[must_use]
    pub fn place(&self) -> String {
        match self.last_key.as_slice() {
            [] => format!("at byte {}", self.position()),
            key => format!(
                "at byte {}, in or after {}",
                self.position(),
                key_name(self.database, key)
            ),
        }
    }

    /// Reads to the end without keeping values, and checks structure and checksum.
    ///
    /// # Errors
    ///
    /// Any [`RdbError`]. With [`RdbError::Unsupported`], too, all bytes have been read and the checksum is right.
    pub async fn check(&mut self) -> Read<()> {
        self.wants_values = false;
        while self.next().await?.is_some() {}
        Ok(())
    }

    /// Returns the next piece; `None` at the end, if the checksum is right.
    pub(crate) async fn next(&mut self) -> Read<Option<Piece>> {
        loop {
            match self.any_piece().await {
                Ok(Some(piece)) if piece.key.starts_with(CHARM_KEYS.as_bytes()) => {}
                // A server skips a collection without elements.
                Ok(Some(piece)) if piece.is_empty => self.forget_key(piece.database),
                Ok(None) => return self.finish().await.map(|()| None),
                // Damage can look like something new.
                Err(error @ RdbError::Unsupported(_)) if !self.summary.begins_log => {
                    return self.check_rest().await.and(Err(error));
                }
                other => return other,
            }
        }
    }

    fn forget_key(&mut self, database: u64) {
        if let Some(count) = self.summary.keys.get_mut(&database) {
            *count = count.saturating_sub(1);
        }
    }

    /// Checks what follows the last value. Commands belong to the data. A server ignores anything else after the checksum.
    async fn finish(&mut self) -> Read<()> {
        // An append-only file need not have a snapshot.
        if self.position() == 0 {
            return Ok(());
        }
        self.summary.plain_bytes = self.plain_position();
        self.summary
            .keys
            .retain(|database, count| *count > 0 && !self.marked.contains(database));
        let read = self.unchecked.len() - self.chunk.len();
        self.checksum.update(&self.unchecked.split_to(read));
        let computed = self.checksum.finalize();
        // With `rdbchecksum no`, a server writes 0.
        let stored = match self.format {
            ..FORMAT_CHECKSUM => 0,
            _ => u64::from_le_bytes(self.array().await?),
        };
        let end = self.position();
        if self.is_at_command().await? {
            return match self.log {
                _ if stored != 0 && stored != computed => Err(WRONG_CRC),
                Some(_) => Ok(()),
                None => Err(RdbError::Unsupported(
                    "writes after its end, so it is an append-only file, which only import-data reads".to_owned(),
                )),
            };
        }
        while self.fetch().await? {}
        match (stored, self.arrived - end) {
            (_, 1..) if self.summary.begins_log => {
                Err(RdbError::Damaged("no command follows its snapshot"))
            }
            (0, more) if more == 0 || more == END_MARK_BYTES as u64 => Ok(()),
            // Nothing shows that this is the end, rather than damage that looks like it.
            (0, _) => Err(RdbError::Damaged("it goes on after its end")),
            _ if stored == computed => Ok(()),
            _ => Err(WRONG_CRC),
        }
    }

    /// Checks the checksum of a snapshot that cannot be followed to its end.
    async fn check_rest(&mut self) -> Read<()> {
        let mut last = Vec::new();
        loop {
            last.extend_from_slice(&std::mem::take(&mut self.unchecked));
            let certain = last.len().saturating_sub(8 + END_MARK_BYTES);
            self.checksum.update(&last[..certain]);
            last.drain(..certain);
            if !self.fetch().await? {
                break;
            }
        }
        let (before_mark, mark) = last.split_at(last.len().saturating_sub(END_MARK_BYTES));
        let mut is_right = last.ends_with(&[0; 8]);
        for part in [before_mark, mark] {
            // Data that is followed by its own checksum has the checksum 0.
            self.checksum.update(part);
            is_right |= !part.is_empty() && self.checksum.finalize() == 0;
        }
        is_right.then_some(()).ok_or(WRONG_CRC)
    }

    async fn any_piece(&mut self) -> Read<Option<Piece>> {
        if self.position() == 0 && self.unfinished.is_none() {
            if self.log.is_some() && self.is_at_command().await? {
                return Ok(None);
            }
            let magic: [u8; 9] = self.array().await?;
            let digits = magic
                .strip_prefix(b"REDIS")
                .or(magic.strip_prefix(b"VALKEY"));
            let format = digits.and_then(|it| str::from_utf8(it).ok()?.parse().ok());
            self.format =
                format.ok_or(RdbError::Damaged("it does not begin with REDIS or VALKEY"))?;
        }
        let piece = match self.unfinished.take() {
            Some(piece) => piece,
            None => match self.next_key().await? {
                Some(piece) => piece,
                None => return Ok(None),
            },
        };
        if piece.key == MOVE.as_bytes() && (piece.database, piece.kind) == (0, values::STRING) {
            let record = serde_json::from_slice::<Move>(&self.text().await?);
            self.summary.is_imported_copy = record.is_ok_and(|it| it.is_complete());
            return Ok(Some(piece));
        }
        self.with_value(piece).await.map(Some)
    }

    /// Completes a piece with its value, or the next part of that.
    async fn with_value(&mut self, mut piece: Piece) -> Read<Piece> {
        let (start, stored_start) = (self.plain_position(), self.position());
        let payload = self.value(&mut piece).await.map_err(|error| match error {
            RdbError::Unsupported(what) => RdbError::Unsupported(format!(
                "{what}, in {}",
                key_name(piece.database, &piece.key)
            )),
            other => other,
        })?;
        let stored = self.position() - stored_start;
        if stored > self.summary.largest.0 {
            self.summary.largest = (stored, key_name(piece.database, &piece.key));
        }
        piece.plain_bytes = (self.plain_position() - start).saturating_add(piece.key.len() as u64);
        if piece.remaining > 0 {
            self.unfinished = Some(Piece {
                continues: true,
                ..piece.clone()
            });
        }
        let format = if piece.has_field_expiry {
            FORMAT_9
        } else {
            FORMAT_COMMON
        };
        piece.payload = payload.map(|it| sealed(it, format)).unwrap_or_default();
        piece.expiry_ms = piece.expiry_ms.map(|it| self.times.of(it));
        Ok(piece)
    }

    /// Reads everything up to the next value.
    async fn next_key(&mut self) -> Read<Option<Piece>> {
        let mut expiry_ms = None;
        let kind = loop {
            match self.byte().await? {
                END => return Ok(None),
                DATABASE => self.database = self.length().await?,
                EXPIRY_MS => expiry_ms = Some(i64::from_le_bytes(self.array().await?)),
                EXPIRY_S => {
                    expiry_ms = Some(i64::from(i32::from_le_bytes(self.array().await?)) * 1000);
                }
                SIZES => self.lengths(2).await?,
                SLOT => self.lengths(3).await?,
                IDLE => self.lengths(1).await?,
                FREQUENCY => self.skip(1).await?,
                FIELD => self.field().await?,
                MODULE_FIELDS => self.module_fields().await?,
                FUNCTION => {
                    self.summary.functions.push(FUNCTION);
                    self.copy = Some(std::mem::take(&mut self.summary.functions));
                    self.strings(1).await?;
                    self.summary.functions = self.copy.take().unwrap_or_default();
                }
                kind if values::is_known(kind, self.format) => break kind,
                other => {
                    let format = self.format;
                    let mut what = format!(
                        "data of a module or a newer server (type {other}, format {format})"
                    );
                    if other < KINDS_END
                        && let Ok(key) = self.text().await
                    {
                        what = format!("{what} in {}", key_name(self.database, &key));
                    }
                    return Err(RdbError::Unsupported(what));
                }
            }
        };
        let (database, key) = (self.database, self.text().await?);
        if database >= RDB_DATABASES_MAX {
            return Err(RdbError::Unsupported(format!("the database {database}")));
        }
        if database > 0 && key == MARK.as_bytes() {
            self.marked.insert(database);
        } else if !key.starts_with(CHARM_KEYS.as_bytes()) {
            *self.summary.keys.entry(database).or_default() += 1;
        }
        self.summary.is_partial |= database == 0 && key == PARTIAL.as_bytes();
        self.summary.has_module_types |= kind == values::MODULE;
        self.last_key.clone_from(&key);
        Ok(Some(Piece {
            database,
            key,
            expiry_ms,
            kind,
            ..Piece::default()
        }))
    }

    async fn field(&mut self) -> Read<()> {
        let name = self.text().await?;
        let value = crate::connection::word_of(&String::from_utf8_lossy(&self.text().await?));
        let summary = &mut self.summary;
        match name.as_slice() {
            b"valkey-ver" | b"redis-ver" => summary.version = Some(value),
            b"ctime" => summary.created_s = value.parse().ok(),
            b"used-mem" => summary.memory_bytes = value.parse().ok(),
            b"repl-stream-db" => self.stream_database = value.parse().unwrap_or(0),
            b"aof-preamble" => summary.begins_log = value == "1",
            b"aof-base" => (summary.begins_log, summary.is_log_part) = (value == "1", value == "1"),
            b"repl-id" => summary.history = Some(value),
            b"repl-offset" => summary.offset = value.parse().ok(),
            _ => {}
        }
        Ok(())
    }
}
