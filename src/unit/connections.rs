//! Connections to servers and Sentinels, authenticated as the charm's own users.

use anyhow::Context as _;

use valkey::{
    Credentials, Endpoint, InternalUser, SentinelClient, ServerClient,
    limits::{SENTINEL_PORT, SERVER_PORT},
};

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
