//! Reads the commands that a server sends to its replicas and writes to its append-only file.

use std::io;

use bytes::{Buf as _, Bytes, BytesMut};

use crate::limits::{ARGUMENT_OVERHEAD_BYTES, REPLY_LINE_BYTES_MAX};

/// The name and the arguments of a command.
pub(crate) type Command = Vec<Bytes>;

/// Why there is no next command.
#[derive(Debug)]
pub(crate) enum Unreadable {
    /// The bytes are something else.
    NoCommand,
    /// The command that begins like this would take too much memory.
    TooLarge(Command),
}

/// Cuts bytes that arrive in any portions into commands.
#[derive(Default)]
pub(crate) struct Commands {
    /// The bytes that have arrived and are not read yet.
    pub(crate) buffer: BytesMut,
    /// The part of a command that has been read, its size, and the number of its missing arguments.
    begun: Command,
    size: usize,
    missing: usize,
}

impl Commands {
    /// Returns the number of bytes that belong to no complete command yet.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.size + self.buffer.len()
    }

    /// Returns the next command and its size, if all of it has arrived. It takes at most `bytes_max` of memory.
    pub(crate) fn take(
        &mut self,
        bytes_max: usize,
    ) -> Result<Option<(Command, usize)>, Unreadable> {
        while let Some(end) = line_end(&self.buffer).map_err(|_| Unreadable::NoCommand)? {
            let (is_first, line) = (self.missing == 0, &self.buffer[..end]);
            // An append-only file has notes between its commands, such as times.
            if is_first && line.starts_with(b"#") {
                self.size += end;
                self.buffer.advance(end);
                continue;
            }
            let digits = line.strip_prefix(if is_first { b"*" } else { b"$" });
            let number = digits.and_then(|it| str::from_utf8(it).ok()?.trim_end().parse().ok());
            let number: usize = number
                .filter(|it| *it > 0 || !is_first)
                .ok_or(Unreadable::NoCommand)?;
            if is_first {
                (self.size, self.missing) = (self.size + end, number);
                self.buffer.advance(end);
                continue;
            }
            let held = self.size + self.begun.len() * ARGUMENT_OVERHEAD_BYTES;
            if number > bytes_max.saturating_sub(held) || held > bytes_max {
                return Err(Unreadable::TooLarge(std::mem::take(&mut self.begun)));
            }
            let size = end + number + 2;
            if self.buffer.len() < size {
                break;
            }
            let argument = self.buffer.split_to(size).freeze();
            if !argument.ends_with(b"\r\n") {
                return Err(Unreadable::NoCommand);
            }
            self.begun.push(argument.slice(end..end + number));
            (self.size, self.missing) = (self.size + size, self.missing - 1);
            if self.missing == 0 {
                let size = std::mem::take(&mut self.size);
                return Ok(Some((std::mem::take(&mut self.begun), size)));
            }
        }
        Ok(None)
    }

    /// Returns whether a part of a command has arrived.
    pub(crate) fn is_inside(&self) -> bool {
        self.missing > 0 || !self.buffer.is_empty()
    }
}

/// Returns the size of the first line, if it is complete.
pub(crate) fn line_end(bytes: &[u8]) -> io::Result<Option<usize>> {
    match bytes
        .iter()
        .take(REPLY_LINE_BYTES_MAX)
        .position(|it| *it == b'\n')
    {
        None if bytes.len() >= REPLY_LINE_BYTES_MAX => {
            Err(io::Error::other("the reply exceeds the limit"))
        }
        end => Ok(end.map(|it| it + 1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_their_sizes_are_the_same_in_any_portions() {
        let sent = b"*1\r\n$4\r\nPING\r\n#TS:5\r\n*3\r\n$3\r\nSET\r\n$0\r\n\r\n$4\r\n*1\r\n\r\n";
        for portion in 1..=sent.len() {
            let (mut commands, mut found) = (Commands::default(), Vec::new());
            for bytes in sent.chunks(portion) {
                commands.buffer.extend(bytes);
                while let Some(command) = commands.take(1000).unwrap() {
                    found.push(command);
                }
            }
            assert_eq!(
                format!("{found:?}"),
                r#"[([b"PING"], 14), ([b"SET", b"", b"*1\r\n"], 36)]"#
            );
            assert!(!commands.is_inside());
        }
    }

    #[test]
    fn what_is_no_command_or_too_large_is_refused() {
        let empty_arguments = format!("*1073741824\r\n{}", "$0\r\n\r\n".repeat(30));
        for (wrong, expected) in [
            ("*0\r\n", "NoCommand"),
            ("+OK\r\n", "NoCommand"),
            ("*1\r\n$-1\r\n", "NoCommand"),
            ("*1\r\n$1\r\nabc\r\n", "NoCommand"),
            (
                "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$999\r\n",
                r#"TooLarge([b"SET", b"k"])"#,
            ),
            (&empty_arguments, "TooLarge"),
        ] {
            let mut commands = Commands::default();
            commands.buffer.extend(wrong.as_bytes());
            let found = format!("{:?}", commands.take(1000).unwrap_err());
            assert!(found.starts_with(expected), "{wrong}: {found}");
        }
    }
}
