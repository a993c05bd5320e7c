//! The elements of which a snapshot consists: bytes, lengths and strings.

use bytes::{Buf as _, Bytes};
use futures::TryStreamExt as _;

use super::{COMPRESSED, RdbError, Read, Reader};
use crate::import::memory::{too_large, value_bytes_max};
use crate::limits::{RDB_KEY_BYTES_MAX, RDB_VALUE_BYTES_MAX};

/// How a string is stored.
enum Text {
    Plain(u64),
    /// A number of so many bytes.
    Number(u64),
    /// Stored and original length.
    Compressed(u64, u64),
}

impl Reader<'_> {
    /// Reads and decodes a string outside of a value.
    pub(super) async fn text(&mut self) -> Read<Vec<u8>> {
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

    pub(super) async fn strings(&mut self, count: u64) -> Read<()> {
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

    pub(super) async fn lengths(&mut self, count: u64) -> Read<()> {
        for _ in 0..count {
            self.length().await?;
        }
        Ok(())
    }

    pub(super) async fn length(&mut self) -> Read<u64> {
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

    pub(super) async fn array<const N: usize>(&mut self) -> Read<[u8; N]> {
        let mut bytes = [0; N];
        for byte in &mut bytes {
            *byte = self.byte().await?;
        }
        Ok(bytes)
    }

    pub(super) async fn byte(&mut self) -> Read<u8> {
        self.fill().await?;
        let byte = self.chunk[0];
        self.advance(1).map(|()| byte)
    }

    pub(super) async fn skip(&mut self, mut count: u64) -> Read<()> {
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
            if copy.len() + count > value_bytes_max() {
                return Err(RdbError::Unsupported(too_large("a value")));
            }
            copy.extend_from_slice(&self.chunk[..count]);
        }
        self.chunk.advance(count);
        Ok(())
    }

    pub(super) fn position(&self) -> u64 {
        self.arrived - self.chunk.len() as u64
    }

    pub(super) fn plain_position(&self) -> u64 {
        self.position().saturating_add(self.saved_bytes)
    }

    async fn fill(&mut self) -> Read<()> {
        if self.chunk.is_empty() && !self.fetch().await? {
            return Err(RdbError::Damaged("it ends too early"));
        }
        Ok(())
    }

    /// Replaces the chunk with the next one that is not empty. Returns whether there is one.
    pub(super) async fn fetch(&mut self) -> Read<bool> {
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

pub(super) fn fits(value_bytes: u64) -> Read<()> {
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
