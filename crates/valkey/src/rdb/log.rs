//! Reads the commands of an append-only file, which follow its snapshot or stand alone.

use std::collections::BTreeMap;

use bytes::{Buf as _, Bytes};
use futures::stream;

use super::{FUNCTION, RdbError, Read, Reader, SEAL_BYTES, Summary, values::put_string};
use crate::commands::{Command, Commands, Unreadable};
use crate::import::memory::{too_large, value_bytes_max};

/// The code of libraries of functions, by their names.
pub(crate) type Libraries = BTreeMap<Vec<u8>, Vec<u8>>;

impl Reader<'_> {
    /// Accepts an append-only file, too. Its commands come from [`Self::next_command`], after the last piece.
    pub(crate) fn accept_log(&mut self) {
        self.log = Some(Commands::default());
    }

    /// Returns whether a command or a note comes next.
    pub(super) async fn is_at_command(&mut self) -> Read<bool> {
        let has_more = !self.chunk.is_empty() || self.fetch().await?;
        Ok(has_more && matches!(self.chunk[0], b'*' | b'#'))
    }

    /// Returns whether the commands of an append-only file have begun.
    #[must_use]
    pub const fn is_in_commands(&self) -> bool {
        self.is_in_commands
    }

    /// Returns the number of bytes up to the end of the last complete command, or as far as the snapshot has been read.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.position() - self.log.as_ref().map_or(0, Commands::pending_bytes) as u64
    }

    /// Returns the next command and its size; `None` at the end.
    pub(crate) async fn next_command(&mut self) -> Read<Option<(Command, usize)>> {
        self.is_in_commands = true;
        loop {
            let Some(log) = &mut self.log else {
                return Ok(None);
            };
            log.buffer
                .extend_from_slice(&std::mem::take(&mut self.chunk));
            match log.take(value_bytes_max()) {
                Ok(None) => {}
                Ok(command) => return Ok(command),
                Err(Unreadable::NoCommand) => {
                    return Err(RdbError::Damaged("a command is invalid"));
                }
                Err(Unreadable::TooLarge(command)) => {
                    let key = command.get(1).map_or(&[][..], AsRef::as_ref);
                    let key = String::from_utf8_lossy(&key[..key.len().min(200)]);
                    let what = too_large("a command");
                    return Err(RdbError::Unsupported(format!(
                        "{what}, for the key `{}`",
                        key.escape_debug()
                    )));
                }
            }
            let is_inside = log.is_inside();
            if !self.fetch().await? {
                return if is_inside {
                    Err(RdbError::Damaged("it ends within a command"))
                } else {
                    Ok(None)
                };
            }
        }
    }
}

/// Returns the name in the first line of a library's code.
pub(crate) fn library_name(code: &[u8]) -> Vec<u8> {
    let line = code.split(|it| *it == b'\n').next().unwrap_or_default();
    let mut words = line.split(u8::is_ascii_whitespace);
    let name = words.find_map(|word| {
        word.split_at_checked(5)
            .filter(|it| it.0.eq_ignore_ascii_case(b"name="))
    });
    let letters = name.map(|it| it.1).unwrap_or_default().iter();
    letters.filter(|it| !b"\"'".contains(it)).copied().collect()
}

/// Decodes a reply to `FUNCTION DUMP`.
pub(crate) async fn libraries_in(dump: &[u8]) -> Read<Libraries> {
    let stored = Bytes::copy_from_slice(&dump[..dump.len().saturating_sub(SEAL_BYTES)]);
    let size = stored.remaining() as u64;
    let (mut reader, mut libraries) = (Reader::new(stream::iter([Ok(stored)])), Libraries::new());
    while reader.position() < size {
        if reader.byte().await? != FUNCTION {
            return Err(RdbError::Damaged("its functions cannot be decoded"));
        }
        let code = reader.text().await?;
        libraries.insert(library_name(&code), code);
    }
    Ok(libraries)
}

impl Summary {
    /// Replaces the functions.
    pub(crate) fn set_libraries(&mut self, libraries: &Libraries) {
        self.functions.clear();
        for code in libraries.values() {
            self.functions.push(FUNCTION);
            put_string(&mut self.functions, code);
        }
    }
}
