//! Asks a unit's server and Sentinel whether it could take over. This needs neither Juju nor the databags.

use crate::unit::connections::{sentinel_client, server_client};
use planner::rollout::Standing;
use valkey::{Credentials, Flags, PrimaryView, Role, ServerInfo, limits::PRIORITY_NEVER};

/// Returns the standing of the unit at `host`.
pub(crate) async fn of(host: &str, credentials: &Credentials) -> Standing {
    let (Some(info), Some(primary)) = tokio::join!(
        server_info(host, credentials),
        agreed_primary(host, credentials)
    ) else {
        return Standing::Missing;
    };
    match judge(host, &info, &primary) {
        Standing::Promotable
            if is_reached(host, primary.address.host(), credentials).await != Some(true) =>
        {
            Standing::Missing
        }
        found => found,
    }
}

/// Returns whether the Sentinel at `by` reaches the server and the Sentinel at `host`. It needs seconds to find a pod
/// at a new address.
async fn is_reached(host: &str, by: &str, credentials: &Credentials) -> Option<bool> {
    let client = sentinel_client(by, credentials).await.ok()?;
    let (replicas, sentinels) = tokio::try_join!(client.replicas(), client.sentinels()).ok()?;
    let server = replicas.iter().find(|it| it.address.host() == host)?;
    let sentinel = sentinels.iter().find(|it| it.address.host() == host)?;
    Some(is_up(&server.flags) && is_up(&sentinel.flags))
}

fn is_up(flags: &Flags) -> bool {
    !flags.is_down() && !flags.is_disconnected()
}

/// Returns the state of the server at `host`, if it answers.
pub(crate) async fn server_info(host: &str, credentials: &Credentials) -> Option<ServerInfo> {
    let client = server_client(host, credentials).await.ok()?;
    client.info().await.ok()
}

/// Returns the primary that the Sentinel at `host` reaches, if it also reaches a majority of the Sentinels.
pub(crate) async fn agreed_primary(host: &str, credentials: &Credentials) -> Option<PrimaryView> {
    let client = sentinel_client(host, credentials).await.ok()?;
    client.ckquorum().await.ok()?.ok()?;
    let primary = client.primary().await.ok()??;
    is_up(&primary.flags).then_some(primary)
}

/// Returns the standing of the server at `host` as far as the unit itself knows, given the primary that its Sentinel reaches.
pub(crate) fn judge(host: &str, info: &ServerInfo, primary: &PrimaryView) -> Standing {
    let primary = primary.address.host();
    let follows = info.follows().is_some_and(|it| it.host() == primary);
    if info.role == Role::Primary && info.loading.is_none() && primary == host {
        Standing::Primary
    } else if follows && info.is_synced_replica() && info.priority != Some(PRIORITY_NEVER.into()) {
        Standing::Promotable
    } else {
        Standing::Missing
    }
}
