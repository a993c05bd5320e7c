//! A connection on which a server sends what it sends to a replica: a snapshot, and then its writes.

use std::io;

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, timeout, timeout_at};

use crate::connection::{Login, connected};
use crate::limits::{
    IMPORT_ANSWER_BYTES_MAX, REPL_TIMEOUT, REPLY_LINE_BYTES_MAX, SNAPSHOT_CHUNK_BYTES,
    SNAPSHOT_START_LIMIT,
};
use crate::stream::Bounded;
use crate::{Endpoint, ValkeyError};

/// Otherwise Valkey 9 writes the old format, and fails at the first value that needs the new one.
pub(crate) const ANY_FORMAT: &str = "REPLCONF version 255.0.0";

/// Sentinel remembers every replica that a primary has ever listed, unless its port cannot exist.
pub(crate) const NO_PORT: &str = "REPLCONF listening-port 65536";

/// How a snapshot ends.
pub(crate) enum End {
    /// After so many more bytes.
    After(usize),
    /// Before these random bytes. A server that writes no file does not know the size.
    Mark(Vec<u8>),
}

/// The name and the arguments of a command.
pub(crate) type Command = Vec<Bytes>;

pub(crate) struct Link {
    stream: Bounded,
    buffer: BytesMut,
    heard_at: Instant,
    /// The part of a command that has arrived, its size, and the number of its missing arguments.
    begun: (Command, usize, usize),
}

impl Link {
    pub(crate) async fn open(endpoint: &Endpoint, login: &Login) -> Result<Self, ValkeyError> {
        Ok(Self {
            stream: Box::pin(connected(endpoint, login, |stream| async { Ok(stream) })).await?,
            buffer: BytesMut::new(),
            heard_at: Instant::now(),
            begun: Default::default(),
        })
    }

    pub(crate) async fn send(&mut self, command: &str) -> io::Result<()> {
        let send = async {
            self.stream
                .write_all(format!("{command}\r\n").as_bytes())
                .await?;
            self.stream.flush().await
        };
        timeout(REPL_TIMEOUT, send).await?
    }

    /// Sends a command, and returns the line with which the server answers.
    pub(crate) async fn ask(&mut self, command: &str) -> io::Result<String> {
        self.send(command).await?;
        self.line().await
    }

    async fn line(&mut self) -> io::Result<String> {
        let line = async {
            loop {
                match line_end(&self.buffer)? {
                    // A server that has to finish another snapshot first sends empty lines.
                    Some(1) => self.buffer.advance(1),
                    Some(end) => {
                        return Ok(String::from_utf8_lossy(&self.buffer.split_to(end))
                            .trim()
                            .to_owned());
                    }
                    None => self.read().await?,
                }
            }
        };
        timeout(SNAPSHOT_START_LIMIT, line).await?
    }

    /// Waits for the beginning of a snapshot.
    pub(crate) async fn begin_snapshot(&mut self) -> io::Result<End> {
        let line = self.line().await?;
        let mark = line.strip_prefix("$EOF:").map(|it| End::Mark(it.into()));
        mark.or_else(|| Some(End::After(line.strip_prefix('$')?.parse().ok()?)))
            .ok_or_else(|| io::Error::other(format!("expected a snapshot, but got {line:?}")))
    }

    /// Returns the next bytes of a snapshot; `None` at its end.
    pub(crate) async fn snapshot_chunk(&mut self, end: &mut End) -> io::Result<Option<Bytes>> {
        loop {
            let size = match end {
                End::After(0) => return Ok(None),
                End::After(left) => {
                    let size = self.buffer.len().min(*left);
                    *left -= size;
                    size
                }
                // No write follows before the first acknowledgement.
                End::Mark(mark) if self.buffer == *mark => {
                    self.buffer.clear();
                    return Ok(None);
                }
                End::Mark(mark) => self.buffer.len().saturating_sub(mark.len()),
            };
            if size > 0 {
                return Ok(Some(self.buffer.split_to(size).freeze()));
            }
            self.read().await?;
        }
    }

    /// Returns the next command and its size, if all of it has arrived.
    pub(crate) fn take_command(&mut self) -> io::Result<Option<(Command, usize)>> {
        take_command(&mut self.buffer, &mut self.begun)
    }

    /// Waits for more bytes. The future can be dropped at any time.
    pub(crate) async fn read(&mut self) -> io::Result<()> {
        self.buffer.reserve(SNAPSHOT_CHUNK_BYTES);
        self.stream.allowance().raise(self.buffer.capacity());
        match timeout_at(
            self.heard_at + REPL_TIMEOUT,
            self.stream.read_buf(&mut self.buffer),
        )
        .await
        {
            Ok(Ok(0)) => Err(io::Error::other("the server closed the connection")),
            Ok(read) => read.map(|_| self.heard_at = Instant::now()),
            Err(_) => Err(io::Error::other("the server fell silent")),
        }
    }
}

/// Returns the size of the first line, if it is complete.
fn line_end(bytes: &[u8]) -> io::Result<Option<usize>> {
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

fn take_command(
    buffer: &mut BytesMut,
    begun: &mut (Command, usize, usize),
) -> io::Result<Option<(Command, usize)>> {
    let (command, size, missing) = begun;
    while let Some(end) = line_end(buffer)? {
        let digits = buffer[..end].strip_prefix(if *missing == 0 { b"*" } else { b"$" });
        let number = digits.and_then(|it| str::from_utf8(it).ok()?.trim_end().parse().ok());
        let number: usize = number
            .filter(|it| {
                *it <= IMPORT_ANSWER_BYTES_MAX.saturating_sub(*size) && (*it, *missing) != (0, 0)
            })
            .ok_or_else(|| io::Error::other("the server sent something that is no command"))?;
        if *missing == 0 {
            (*size, *missing) = (end, number);
            buffer.advance(end);
            continue;
        }
        if buffer.len() < end + number + 2 {
            break;
        }
        command.push(
            buffer
                .split_to(end + number + 2)
                .freeze()
                .slice(end..end + number),
        );
        (*size, *missing) = (*size + end + number + 2, *missing - 1);
        if *missing == 0 {
            return Ok(Some((std::mem::take(command), std::mem::take(size))));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_their_sizes_are_the_same_in_any_portions() {
        let sent = b"*1\r\n$4\r\nPING\r\n*3\r\n$3\r\nSET\r\n$0\r\n\r\n$4\r\n*1\r\n\r\n";
        for portion in 1..=sent.len() {
            let (mut buffer, mut begun, mut found) =
                (BytesMut::new(), Default::default(), Vec::new());
            for bytes in sent.chunks(portion) {
                buffer.extend(bytes);
                while let Some(command) = take_command(&mut buffer, &mut begun).unwrap() {
                    found.push(command);
                }
            }
            assert_eq!(
                format!("{found:?}"),
                r#"[([b"PING"], 14), ([b"SET", b"", b"*1\r\n"], 29)]"#
            );
        }
        for wrong in [
            "*0\r\n",
            "+OK\r\n",
            "*1\r\n$-1\r\n",
            "*1\r\n$99999999999\r\n",
        ] {
            assert!(
                take_command(&mut wrong.into(), &mut Default::default()).is_err(),
                "{wrong}"
            );
        }
    }
}
