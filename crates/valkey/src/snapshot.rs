//! Receives a snapshot from a server as a replica does, without the writes that follow it and without a file.

use std::io;

use bytes::{Bytes, BytesMut};
use futures::{Stream, stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::connection::{Login, connected};
use crate::limits::{
    REPL_TIMEOUT, REPLY_WORD_MAX_BYTES, SNAPSHOT_CHUNK_BYTES, SNAPSHOT_START_LIMIT,
};
use crate::stream::Bounded;
use crate::{Credentials, Endpoint, InternalUser};

/// Only the last answer matters: older servers refuse what they do not need.
const REQUEST: [&str; 4] = [
    "REPLCONF capa eof rdb-only 1",
    // Otherwise Valkey 9 writes the old format, and fails at the first value that needs the new one.
    "REPLCONF version 255.0.0",
    // Sentinel remembers every replica that a primary has ever listed, unless its port cannot exist.
    "REPLCONF listening-port 65536",
    "SYNC",
];

/// Asks a server for a snapshot, and returns its bytes once the server has begun it.
///
/// # Errors
///
/// When the server cannot be reached, refuses, or falls silent.
pub async fn receive(
    endpoint: &Endpoint,
    credentials: &Credentials,
) -> io::Result<impl Stream<Item = io::Result<Bytes>> + use<>> {
    let user = InternalUser::CharmedOperator;
    let login = Login::of(user.name(), credentials.password(user));
    let stream = Box::pin(connected(endpoint, &login, |stream| async { Ok(stream) })).await;
    let mut from = Receiver {
        stream: stream.map_err(io::Error::other)?,
        buffer: BytesMut::new(),
    };
    let mut answer = String::new();
    for command in REQUEST {
        answer = timeout(SNAPSHOT_START_LIMIT, from.ask(command)).await??;
    }
    // Without a file, the server does not know the size. It announces the random bytes that will follow the end.
    let Some(mark) = answer
        .strip_prefix("$EOF:")
        .map(|it| it.as_bytes().to_vec())
    else {
        return Err(io::Error::other(format!(
            "expected a diskless snapshot, but got {answer:?}"
        )));
    };
    Ok(stream::try_unfold(
        (from, mark),
        |(mut from, mark)| async move {
            while from.buffer.len() <= mark.len() {
                if from.buffer == mark {
                    return Ok(None);
                }
                from.read().await?;
            }
            let chunk = from.buffer.split_to(from.buffer.len() - mark.len());
            Ok(Some((chunk.freeze(), (from, mark))))
        },
    ))
}

struct Receiver {
    stream: Bounded,
    buffer: BytesMut,
}

impl Receiver {
    async fn ask(&mut self, command: &str) -> io::Result<String> {
        self.stream
            .write_all(format!("{command}\r\n").as_bytes())
            .await?;
        self.stream.flush().await?;
        loop {
            match self
                .buffer
                .iter()
                .take(REPLY_WORD_MAX_BYTES)
                .position(|it| *it == b'\n')
            {
                // A server that has to finish another snapshot first sends empty lines.
                Some(0) => drop(self.buffer.split_to(1)),
                Some(end) => {
                    return Ok(String::from_utf8_lossy(&self.buffer.split_to(end + 1))
                        .trim()
                        .to_owned());
                }
                None if self.buffer.len() < REPLY_WORD_MAX_BYTES => self.read().await?,
                None => return Err(io::Error::other("the reply exceeds the limit")),
            }
        }
    }

    async fn read(&mut self) -> io::Result<()> {
        self.buffer.reserve(SNAPSHOT_CHUNK_BYTES);
        self.stream.allowance().raise(self.buffer.capacity());
        match timeout(REPL_TIMEOUT, self.stream.read_buf(&mut self.buffer)).await {
            Ok(Ok(0)) => Err(io::Error::other("the server ended the snapshot early")),
            Ok(read) => read.map(drop),
            Err(_) => Err(io::Error::other("the server fell silent")),
        }
    }
}
