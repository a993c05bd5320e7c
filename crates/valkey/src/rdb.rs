//! Reads a snapshot (RDB) as a stream and cuts it into values that `RESTORE` accepts.
//!
//! Values are not decoded: the reader only finds where each one ends. Large lists, sets, sorted sets and hashes come in
//! pieces, so that neither the charm's memory nor the time for which a server blocks grows with them.
//!
//! The format is that of Redis 2.6 to 7.2 and Valkey up to 9 (`rdb.h`). Values of modules are passed on as they are.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::{Buf as _, Bytes};
use crc_fast::{CrcAlgorithm::Crc64Redis, Digest};
use futures::stream::{self, LocalBoxStream};
use futures::{Stream, StreamExt as _, TryStreamExt as _};

use crate::import::{MARK, PARTIAL};
use crate::limits::{
    CHARM_KEYS, RDB_DATABASES_MAX, RDB_KEY_BYTES_MAX, RDB_PIECE_ELEMENTS, RDB_VALUE_BYTES_MAX,
    RESTORE_BATCH_BYTES,
};

/// The first format that ends with a checksum.
const FORMAT_CHECKSUM: u16 = 5;
/// Length of the random bytes with which a server ends a snapshot that it sends. `valkey-cli --rdb -` passes them on.
const END_MARK_BYTES: usize = 40;
/// The newest format that every supported server reads.
const FORMAT_COMMON: u16 = 11;
/// The format of Valkey 9, which adds [`HASH_WITH_EXPIRY`].
const FORMAT_9: u16 = 80;

const STRING: u8 = 0;
const LIST: u8 = 1;
const SORTED_SET_TEXT: u8 = 3;
const HASH: u8 = 4;
const SORTED_SET: u8 = 5;
const MODULE: u8 = 7;
const QUICKLIST: u8 = 14;
const STREAM: u8 = 15;
const QUICKLIST_2: u8 = 18;
const STREAM_2: u8 = 19;
const STREAM_3: u8 = 21;
const HASH_WITH_EXPIRY: u8 = 22;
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
    /// Size that it would have without compression, in bytes.
    pub plain_bytes: u64,
    /// The libraries of functions, as in the snapshot.
    functions: Vec<u8>,
}

impl Summary {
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
    is_empty: bool,
    kind: u8,
}

impl Piece {
    pub(crate) const fn has_field_expiry(&self) -> bool {
        self.kind == HASH_WITH_EXPIRY
    }
}

/// Appends the format and the checksum that `RESTORE` expects.
fn sealed(mut payload: Vec<u8>, format: u16) -> Vec<u8> {
    payload.extend(format.to_le_bytes());
    payload.extend(crc_fast::checksum(Crc64Redis, &payload).to_le_bytes());
    payload
}

/// Returns the size of a reply to `DUMP` without compression, as far as it can be read.
pub(crate) async fn plain_bytes_of(dump: &[u8]) -> u64 {
    if !dump.contains(&COMPRESSED) {
        return dump.len() as u64;
    }
    let mut reader = Reader::new(stream::iter([Ok(Bytes::copy_from_slice(dump))]));
    reader.wants_values = false;
    if let Ok(kind) = reader.byte().await {
        let mut piece = Piece {
            kind,
            ..Piece::default()
        };
        while reader.value(&mut piece).await.is_ok() && piece.remaining > 0 {
            piece.continues = true;
        }
    }
    reader.saved_bytes.saturating_add(dump.len() as u64)
}

/// How a string is stored.
enum Text {
    Plain(u64),
    /// A number of so many bytes.
    Number(u64),
    /// Stored and original length.
    Compressed(u64, u64),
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
            format: 0,
            database: 0,
            unfinished: None,
            marked: BTreeSet::new(),
            summary: Summary::default(),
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
                Err(error @ RdbError::Unsupported(_)) => {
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

    /// Checks what follows the last value. A server ignores whatever comes after the checksum.
    async fn finish(&mut self) -> Read<()> {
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
        while self.fetch().await? {}
        match (stored, self.arrived - end) {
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
        if self.arrived == 0 {
            let magic: [u8; 9] = self.array().await?;
            let digits = magic
                .strip_prefix(b"REDIS")
                .or(magic.strip_prefix(b"VALKEY"));
            let format = digits.and_then(|it| str::from_utf8(it).ok()?.parse().ok());
            self.format =
                format.ok_or(RdbError::Damaged("it does not begin with REDIS or VALKEY"))?;
        }
        let mut piece = match self.unfinished.take() {
            Some(piece) => piece,
            None => match self.next_key().await? {
                Some(piece) => piece,
                None => return Ok(None),
            },
        };
        let start = self.plain_position();
        let payload = self.value(&mut piece).await?;
        piece.plain_bytes = (self.plain_position() - start).saturating_add(piece.key.len() as u64);
        if piece.remaining > 0 {
            self.unfinished = Some(Piece {
                continues: true,
                ..piece.clone()
            });
        }
        let format = if piece.has_field_expiry() {
            FORMAT_9
        } else {
            FORMAT_COMMON
        };
        piece.payload = payload.map(|it| sealed(it, format)).unwrap_or_default();
        Ok(Some(piece))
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
                kind @ (STRING..=SORTED_SET | MODULE | 9..=STREAM_3) => break kind,
                // Redis uses this number for something else.
                HASH_WITH_EXPIRY if self.format >= FORMAT_9 => break HASH_WITH_EXPIRY,
                other => {
                    let format = self.format;
                    let what = format!(
                        "data of a module or a newer server (type {other}, format {format})"
                    );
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
        self.summary.has_module_types |= kind == MODULE;
        self.summary.has_field_expiry |= kind == HASH_WITH_EXPIRY;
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
            b"repl-id" => summary.history = Some(value),
            b"repl-offset" => summary.offset = value.parse().ok(),
            _ => {}
        }
        Ok(())
    }

    /// Reads what a module stores, in a key or outside of keys.
    async fn module_fields(&mut self) -> Read<()> {
        self.lengths(1).await?;
        loop {
            match self.length().await? {
                0 => return Ok(()),
                1 | 2 => self.lengths(1).await?,
                3 => self.skip(4).await?,
                4 => self.skip(8).await?,
                _ => self.strings(1).await?,
            }
        }
    }

    /// Reads a value or its next piece, and returns its bytes if they are wanted.
    async fn value(&mut self, piece: &mut Piece) -> Read<Option<Vec<u8>>> {
        let (kind, start) = (piece.kind, self.position());
        if matches!(
            kind,
            LIST..=SORTED_SET | QUICKLIST | QUICKLIST_2 | HASH_WITH_EXPIRY
        ) {
            if !piece.continues {
                piece.remaining = self.length().await?;
                piece.is_empty = piece.remaining == 0;
            }
            // The number of elements is filled in below, in its form with 32 bits.
            self.copy = self.wants_values.then(|| vec![kind, 0x80, 0, 0, 0, 0]);
            // Each element of these is a node with about a thousand entries.
            let most = RDB_PIECE_ELEMENTS
                / if matches!(kind, QUICKLIST | QUICKLIST_2) {
                    1000
                } else {
                    1
                };
            let mut count = 0;
            while piece.remaining > 0
                && count < most
                && self.position() - start < RESTORE_BATCH_BYTES as u64
            {
                self.element(kind).await?;
                piece.remaining -= 1;
                count += 1;
            }
            if let Some(copy) = &mut self.copy {
                copy[2..6].copy_from_slice(&count.to_be_bytes());
            }
        } else {
            self.copy = self.wants_values.then(|| vec![kind]);
            match kind {
                STREAM | STREAM_2 | STREAM_3 => self.stream(kind).await?,
                MODULE => self.module_fields().await?,
                // Small collections are stored as one string.
                _ => self.strings(1).await?,
            }
        }
        fits(self.position() - start)?;
        Ok(self.copy.take())
    }

    async fn element(&mut self, kind: u8) -> Read<()> {
        self.lengths(u64::from(kind == QUICKLIST_2)).await?;
        self.strings(1 + u64::from(matches!(kind, HASH | HASH_WITH_EXPIRY)))
            .await?;
        match kind {
            SORTED_SET | HASH_WITH_EXPIRY => self.skip(8).await,
            SORTED_SET_TEXT => match self.byte().await? {
                // Infinite, or not a number.
                253.. => Ok(()),
                digits => self.skip(digits.into()).await,
            },
            _ => Ok(()),
        }
    }

    async fn stream(&mut self, kind: u8) -> Read<()> {
        const ID: u64 = 16;
        const TIME: u64 = 8;
        let nodes = self.length().await?;
        self.strings(nodes.saturating_mul(2)).await?;
        self.lengths(if kind == STREAM { 3 } else { 8 }).await?;
        for _group in 0..self.length().await? {
            self.strings(1).await?;
            self.lengths(if kind == STREAM { 2 } else { 3 }).await?;
            for _pending in 0..self.length().await? {
                self.skip(ID + TIME).await?;
                self.lengths(1).await?;
            }
            for _consumer in 0..self.length().await? {
                self.strings(1).await?;
                self.skip(if kind == STREAM_3 { 2 * TIME } else { TIME })
                    .await?;
                let pending = self.length().await?;
                self.skip(pending.saturating_mul(ID)).await?;
            }
        }
        Ok(())
    }

    /// Reads and decodes a string outside of a value.
    async fn text(&mut self) -> Read<Vec<u8>> {
        let form = self.form().await?;
        let (stored, length) = match form {
            Text::Plain(length) | Text::Number(length) => (length, length),
            Text::Compressed(stored, length) => (stored, length),
        };
        if stored.max(length) > RDB_KEY_BYTES_MAX {
            return Err(RdbError::Unsupported(format!(
                "a key whose name has {length} bytes"
            )));
        }
        self.copy = Some(Vec::new());
        self.skip(stored).await?;
        let bytes = self.copy.take().unwrap_or_default();
        match form {
            Text::Plain(_) => Ok(bytes),
            Text::Number(_) => Ok(bytes
                .as_slice()
                .get_int_le(bytes.len())
                .to_string()
                .into_bytes()),
            Text::Compressed(..) => {
                expand(&bytes, length).ok_or(RdbError::Damaged("a name cannot be expanded"))
            }
        }
    }

    async fn strings(&mut self, count: u64) -> Read<()> {
        for _ in 0..count {
            let stored = match self.form().await? {
                Text::Plain(stored) | Text::Number(stored) => stored,
                Text::Compressed(stored, length) => {
                    let saved = length.saturating_sub(stored);
                    self.saved_bytes = self.saved_bytes.saturating_add(saved);
                    stored
                }
            };
            self.skip(stored).await?;
        }
        Ok(())
    }

    async fn form(&mut self) -> Read<Text> {
        Ok(match self.byte().await? {
            first @ 0xc0..=0xc2 => Text::Number(1 << (first & 3)),
            COMPRESSED => Text::Compressed(self.length().await?, self.length().await?),
            first => Text::Plain(self.length_from(first).await?),
        })
    }

    async fn lengths(&mut self, count: u64) -> Read<()> {
        for _ in 0..count {
            self.length().await?;
        }
        Ok(())
    }

    async fn length(&mut self) -> Read<u64> {
        let first = self.byte().await?;
        self.length_from(first).await
    }

    async fn length_from(&mut self, first: u8) -> Read<u64> {
        Ok(match first {
            0..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte().await?]).into(),
            0x80 => u32::from_be_bytes(self.array().await?).into(),
            0x81 => u64::from_be_bytes(self.array().await?),
            _ => return Err(RdbError::Damaged("a length is invalid")),
        })
    }

    async fn array<const N: usize>(&mut self) -> Read<[u8; N]> {
        let mut bytes = [0; N];
        for byte in &mut bytes {
            *byte = self.byte().await?;
        }
        Ok(bytes)
    }

    async fn byte(&mut self) -> Read<u8> {
        self.fill().await?;
        let byte = self.chunk[0];
        self.advance(1).map(|()| byte)
    }

    async fn skip(&mut self, mut count: u64) -> Read<()> {
        while count > 0 {
            self.fill().await?;
            let now = self
                .chunk
                .len()
                .min(usize::try_from(count).unwrap_or(usize::MAX));
            self.advance(now)?;
            count -= now as u64;
        }
        Ok(())
    }

    fn advance(&mut self, count: usize) -> Read<()> {
        if let Some(copy) = &mut self.copy {
            fits((copy.len() + count) as u64)?;
            copy.extend_from_slice(&self.chunk[..count]);
        }
        self.chunk.advance(count);
        Ok(())
    }

    fn position(&self) -> u64 {
        self.arrived - self.chunk.len() as u64
    }

    fn plain_position(&self) -> u64 {
        self.position().saturating_add(self.saved_bytes)
    }

    async fn fill(&mut self) -> Read<()> {
        if self.chunk.is_empty() && !self.fetch().await? {
            return Err(RdbError::Damaged("it ends too early"));
        }
        Ok(())
    }

    /// Replaces the chunk with the next one that is not empty. Returns whether there is one.
    async fn fetch(&mut self) -> Read<bool> {
        self.checksum.update(&std::mem::take(&mut self.unchecked));
        self.chunk = Bytes::new();
        while self.chunk.is_empty() {
            let Some(chunk) = self.source.try_next().await? else {
                return Ok(false);
            };
            self.chunk = chunk;
        }
        self.arrived += self.chunk.len() as u64;
        self.unchecked = self.chunk.clone();
        Ok(true)
    }
}

fn fits(value_bytes: u64) -> Read<()> {
    if value_bytes > RDB_VALUE_BYTES_MAX {
        return Err(RdbError::Unsupported(format!(
            "a string or stream of more than {} MiB",
            RDB_VALUE_BYTES_MAX >> 20
        )));
    }
    Ok(())
}

/// Expands LZF: each control byte announces either literal bytes or a repetition of earlier ones.
fn expand(mut stored: &[u8], length: u64) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    while (text.len() as u64) < length {
        let control = usize::from(*stored.split_off_first()?);
        let count = match control >> 5 {
            0 => {
                text.extend(stored.split_off(..=control)?);
                continue;
            }
            7 => 9 + usize::from(*stored.split_off_first()?),
            short => 2 + short,
        };
        let distance = ((control & 0x1f) << 8) + usize::from(*stored.split_off_first()?) + 1;
        let start = text.len().checked_sub(distance)?;
        for at in start..start + count {
            text.push(text[at]);
        }
    }
    (stored.is_empty() && text.len() as u64 == length).then_some(text)
}
