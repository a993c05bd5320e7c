//! Connections to servers and Sentinels, authenticated as the charm's own users.

use anyhow::Context as _;
use tokio::time::timeout;

use valkey::{
    Credentials, Endpoint, InternalUser, SentinelClient, ServerClient,
    limits::{SENTINEL_PORT, SERVER_PORT},
};

use super::limits::PEER_OBSERVE_LIMIT;

/// Connects to a server as the charm's user.
///
/// # Errors
///
/// See [`ServerClient::connect`].
pub async fn server_client(host: &str, credentials: &Credentials) -> anyhow::Result<ServerClient> {
    let user = InternalUser::CharmedOperator;
    Ok(ServerClient::connect(
        &endpoint(host, SERVER_PORT)?,
        user,
        credentials.password(user),
    )
    .await?)
}

/// Connects to a Sentinel as the charm's user.
///
/// # Errors
///
/// See [`SentinelClient::connect`].
pub async fn sentinel_client(
    host: &str,
    credentials: &Credentials,
) -> anyhow::Result<SentinelClient> {
    let user = InternalUser::CharmedSentinelOperator;
    Ok(SentinelClient::connect(
        &endpoint(host, SENTINEL_PORT)?,
        user,
        credentials.password(user),
    )
    .await?)
}

/// Builds an endpoint. The host may come from a databag, so it can be invalid.
///
/// # Errors
///
/// When `host` is neither an address nor a DNS name.
pub fn endpoint(host: &str, port: u16) -> anyhow::Result<Endpoint> {
    Endpoint::new(host, port).with_context(|| format!("cannot use the address {host:?}"))
}

/// Waits for the answers of another unit, at most [`PEER_OBSERVE_LIMIT`]. A unit that is slow at every question counts
/// as down.
pub(crate) async fn within_limit<T>(
    own: bool,
    answers: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    if own {
        return answers.await;
    }
    timeout(PEER_OBSERVE_LIMIT, answers)
        .await
        .unwrap_or_else(|_| {
            let seconds = PEER_OBSERVE_LIMIT.as_secs();
            Err(anyhow::anyhow!("no complete answer within {seconds} s"))
        })
}
