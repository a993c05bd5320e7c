//! Receives a snapshot from a server as a replica does, without the writes that follow it and without a file.

use std::io;

use bytes::Bytes;
use futures::{Stream, stream};

use crate::connection::Login;
use crate::link::{ANY_FORMAT, Link, NO_PORT};
use crate::{Credentials, Endpoint, InternalUser};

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
    let mut link = Link::open(endpoint, &login)
        .await
        .map_err(io::Error::other)?;
    // Older servers refuse what they do not need.
    for command in ["REPLCONF capa eof rdb-only 1", ANY_FORMAT, NO_PORT] {
        link.ask(command).await?;
    }
    link.send("SYNC").await?;
    let end = link.begin_snapshot().await?;
    Ok(stream::try_unfold(
        (link, end),
        |(mut link, mut end)| async move {
            let chunk = link.snapshot_chunk(&mut end).await?;
            Ok(chunk.map(|it| (it, (link, end))))
        },
    ))
}
