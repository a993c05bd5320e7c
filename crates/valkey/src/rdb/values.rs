//! Finds the end of a value, and rebuilds those whose encoding only Redis has.

use super::{FORMAT_9, Piece, RdbError, Read, Reader, input::fits, listpack};
use crate::limits::{RDB_PIECE_ELEMENTS, RESTORE_BATCH_BYTES};

pub(super) const STRING: u8 = 0;
const LIST: u8 = 1;
const SORTED_SET_TEXT: u8 = 3;
const HASH: u8 = 4;
const SORTED_SET: u8 = 5;
pub(super) const MODULE: u8 = 7;
const QUICKLIST: u8 = 14;
const STREAM: u8 = 15;
const QUICKLIST_2: u8 = 18;
const STREAM_2: u8 = 19;
const STREAM_3: u8 = 21;
const HASH_WITH_EXPIRY: u8 = 22;
/// Redis 7.4: hashes whose fields expire, large and small.
const REDIS_HASH: u8 = 24;
const REDIS_SMALL_HASH: u8 = 25;
/// Redis 8: streams that recognize repeated entries, and those with entries that a consumer has given back.
const REDIS_STREAM_4: u8 = 26;
const REDIS_STREAM_5: u8 = 27;

/// Sizes of the id of a stream's entry, and of a time.
const ID: u64 = 16;
const TIME: u64 = 8;

/// Gets the pending entries that have no consumer. Valkey needs one for each, and any other can claim them at once.
const NO_CONSUMER: &[u8] = b"given-back-with-xnack";

/// Returns whether values of this kind can be read in this format. Redis and Valkey use some numbers differently.
pub(super) const fn is_known(kind: u8, format: u16) -> bool {
    match kind {
        STRING..=SORTED_SET | MODULE | 9..=STREAM_3 => true,
        HASH_WITH_EXPIRY => format >= FORMAT_9,
        REDIS_HASH..=REDIS_STREAM_5 => format < FORMAT_9,
        _ => false,
    }
}

/// Appends a length in its longest form.
fn put_length(bytes: &mut Vec<u8>, length: u64) {
    bytes.push(0x81);
    bytes.extend(length.to_be_bytes());
}

pub(super) fn put_string(bytes: &mut Vec<u8>, text: &[u8]) {
    put_length(bytes, text.len() as u64);
    bytes.extend(text);
}

/// The stored name and value of a field, and when it expires.
type Field = (Vec<u8>, Option<i64>);

impl Reader<'_> {
    /// Reads what a module stores, in a key or outside of keys.
    pub(super) async fn module_fields(&mut self) -> Read<()> {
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
    pub(super) async fn value(&mut self, piece: &mut Piece) -> Read<Option<Vec<u8>>> {
        let (kind, start) = (piece.kind, self.position());
        if matches!(kind, HASH_WITH_EXPIRY | REDIS_HASH | REDIS_SMALL_HASH) {
            return self.expiring_hash(piece).await;
        }
        if matches!(kind, LIST..=SORTED_SET | QUICKLIST | QUICKLIST_2) {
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
            // The only later kinds are the streams of Redis.
            self.copy = self.wants_values.then(|| vec![kind.min(STREAM_3)]);
            match kind {
                STREAM | STREAM_2 | STREAM_3 | REDIS_STREAM_4 | REDIS_STREAM_5 => {
                    self.stream(kind).await?;
                }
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
        self.strings(1 + u64::from(kind == HASH)).await?;
        match kind {
            SORTED_SET => self.skip(8).await,
            SORTED_SET_TEXT => match self.byte().await? {
                // Infinite, or not a number.
                253.. => Ok(()),
                digits => self.skip(digits.into()).await,
            },
            _ => Ok(()),
        }
    }

    async fn stream(&mut self, kind: u8) -> Read<()> {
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
            self.consumers(kind).await?;
        }
        if kind >= REDIS_STREAM_4 {
            self.skip_producers().await?;
        }
        Ok(())
    }

    /// Reads a hash whose fields may expire, or its next piece. Without any expiry, it becomes an ordinary one.
    async fn expiring_hash(&mut self, piece: &mut Piece) -> Read<Option<Vec<u8>>> {
        let fields = match piece.kind {
            REDIS_SMALL_HASH => self.small_fields().await?,
            _ => self.next_fields(piece).await?,
        };
        piece.has_field_expiry = fields.iter().any(|(_, expiry)| expiry.is_some());
        piece.is_empty = fields.is_empty();
        self.summary.has_field_expiry |= piece.has_field_expiry;
        let mut payload = vec![if piece.has_field_expiry {
            HASH_WITH_EXPIRY
        } else {
            HASH
        }];
        put_length(&mut payload, fields.len() as u64);
        for (field, expiry) in fields {
            payload.extend(field);
            if piece.has_field_expiry {
                let expiry = expiry.map(|at| self.times.of(at));
                payload.extend(expiry.unwrap_or(-1).to_le_bytes());
            }
        }
        Ok(self.wants_values.then_some(payload))
    }

    async fn next_fields(&mut self, piece: &mut Piece) -> Read<Vec<Field>> {
        if !piece.continues {
            if piece.kind == REDIS_HASH {
                piece.earliest_ms = i64::from_le_bytes(self.array().await?);
            }
            piece.remaining = self.length().await?;
        }
        let (start, mut fields) = (self.position(), Vec::new());
        while piece.remaining > 0
            && fields.len() < RDB_PIECE_ELEMENTS as usize
            && self.position() - start < RESTORE_BATCH_BYTES as u64
        {
            let mut expiry = None;
            if piece.kind == REDIS_HASH {
                // 0 stands for no expiry, and 1 for the earliest one of the hash.
                let later = self.length().await?.checked_sub(1);
                expiry = later.map(|it| piece.earliest_ms.saturating_add_unsigned(it));
            }
            self.copy = self.wants_values.then(Vec::new);
            self.strings(2).await?;
            let field = self.copy.take().unwrap_or_default();
            if piece.kind == HASH_WITH_EXPIRY {
                expiry = Some(i64::from_le_bytes(self.array().await?)).filter(|at| *at >= 0);
            }
            fields.push((field, expiry));
            piece.remaining -= 1;
        }
        Ok(fields)
    }

    async fn small_fields(&mut self) -> Read<Vec<Field>> {
        const DAMAGED: RdbError = RdbError::Damaged("a hash cannot be decoded");
        // The earliest expiry, which the fields repeat.
        self.skip(8).await?;
        let entries = listpack::entries(&self.text().await?).filter(|it| it.len() % 3 == 0);
        let field = |entry: &[Vec<u8>]| {
            let mut stored = Vec::new();
            put_string(&mut stored, &entry[0]);
            put_string(&mut stored, &entry[1]);
            let expiry: i64 = str::from_utf8(&entry[2]).ok()?.parse().ok()?;
            Some((stored, (expiry > 0).then_some(expiry)))
        };
        let fields: Option<Vec<Field>> =
            entries.ok_or(DAMAGED)?.chunks_exact(3).map(field).collect();
        fields.ok_or(DAMAGED)
    }

    /// Reads a length that does not become a part of the value.
    async fn length_aside(&mut self) -> Read<u64> {
        let copy = self.copy.take();
        let length = self.length().await?;
        self.copy = copy;
        Ok(length)
    }

    /// Reads the consumers of a group.
    async fn consumers(&mut self, kind: u8) -> Read<()> {
        let count = self.length_aside().await?;
        let count_ends = self.copy.as_mut().map(|copy| {
            put_length(copy, count);
            copy.len()
        });
        for _ in 0..count {
            self.strings(1).await?;
            self.skip(if kind >= STREAM_3 { 2 * TIME } else { TIME })
                .await?;
            let pending = self.length().await?;
            self.skip(pending.saturating_mul(ID)).await?;
        }
        let given_back = match kind {
            REDIS_STREAM_5 => self.length_aside().await?,
            _ => 0,
        };
        if let Some((copy, end)) = self
            .copy
            .as_mut()
            .zip(count_ends)
            .filter(|_| given_back > 0)
        {
            copy[end - 8..end].copy_from_slice(&(count + 1).to_be_bytes());
            put_string(copy, NO_CONSUMER);
            // When it was last seen, and last active.
            copy.extend([0; 16]);
            put_length(copy, given_back);
        }
        self.skip(given_back.saturating_mul(ID)).await
    }

    /// Skips what a stream remembers of its producers. Only Redis has commands that use it.
    async fn skip_producers(&mut self) -> Read<()> {
        let copy = self.copy.take();
        self.lengths(2).await?;
        for _producer in 0..self.length().await? {
            self.strings(1).await?;
            for _entry in 0..self.length().await? {
                self.strings(1).await?;
                self.lengths(2).await?;
            }
        }
        self.lengths(2).await?;
        self.copy = copy;
        Ok(())
    }
}
