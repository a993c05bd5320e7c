//! A connection on which a server sends what it sends to a replica: a snapshot, and then its writes.

use std::io;

use bytes::{Buf as _, Bytes};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, timeout, timeout_at};

use crate::commands::{Commands, line_end};
use crate::connection::{Login, connected};
use crate::limits::{REPL_TIMEOUT, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_START_LIMIT};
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

pub(crate) struct Link {
    stream: Bounded,
    /// What has arrived.
    pub(crate) commands: Commands,
    heard_at: Instant,
}

impl Link {
    pub(crate) async fn open(endpoint: &Endpoint, login: &Login) -> Result<Self, ValkeyError> {
        Ok(Self {
            stream: Box::pin(connected(endpoint, login, |stream| async { Ok(stream) })).await?,
            commands: Commands::default(),
            heard_at: Instant::now(),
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
                match line_end(&self.commands.buffer)? {
                    // A server that has to finish another snapshot first sends empty lines.
                    Some(1) => self.commands.buffer.advance(1),
                    Some(end) => {
                        return Ok(String::from_utf8_lossy(&self.commands.buffer.split_to(end))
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
                    let size = self.commands.buffer.len().min(*left);
                    *left -= size;
                    size
                }
                // No write follows before the first acknowledgement.
                End::Mark(mark) if self.commands.buffer == *mark => {
                    self.commands.buffer.clear();
                    return Ok(None);
                }
                End::Mark(mark) => self.commands.buffer.len().saturating_sub(mark.len()),
            };
            if size > 0 {
                return Ok(Some(self.commands.buffer.split_to(size).freeze()));
            }
            self.read().await?;
        }
    }

    /// Waits for more bytes. The future can be dropped at any time.
    pub(crate) async fn read(&mut self) -> io::Result<()> {
        self.commands.buffer.reserve(SNAPSHOT_CHUNK_BYTES);
        self.stream
            .allowance()
            .raise(self.commands.buffer.capacity());
        match timeout_at(
            self.heard_at + REPL_TIMEOUT,
            self.stream.read_buf(&mut self.commands.buffer),
        )
        .await
        {
            Ok(Ok(0)) => Err(io::Error::other("the server closed the connection")),
            Ok(read) => read.map(|_| self.heard_at = Instant::now()),
            Err(_) => Err(io::Error::other("the server fell silent")),
        }
    }
}
