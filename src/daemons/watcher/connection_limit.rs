//! Reserves connections for the charm on the local server and Sentinel; see [`valkey::connection_limit`].

use tokio::time::sleep;
use tracing::{debug, info, warn};

use crate::{
    daemons::wake::Waker,
    observe,
    unit::{
        connections::{sentinel_client, server_client},
        limits::WATCH_PERIOD,
    },
};
use valkey::{Credentials, ValkeyError, connection_limit::Room};
use workload::Service;

/// Reserves connections on the local `service` for as long as this future is polled.
///
/// The connection of this function stays open, so that the charm has access even when no new connections are possible.
pub(super) async fn guard(
    service: Service,
    address: &str,
    credentials: &Credentials,
    waker: &Waker,
) {
    let mut room = None;
    let mut was_full = false;
    loop {
        sleep(WATCH_PERIOD).await;
        let open = match &mut room {
            Some(open) => open,
            None => match connect(service, address, credentials).await {
                Ok(new) => room.insert(new),
                Err(error) => {
                    debug!(
                        service = service.name(),
                        error = format!("{error:#}"),
                        "Cannot reserve connections yet"
                    );
                    continue;
                }
            },
        };
        let kept = match open.keep().await {
            Ok(kept) => kept,
            Err(error) => {
                debug!(service = service.name(), error = %error, "Cannot reserve connections");
                // A server that is only busy answers later. It may not accept new connections then, so keep this one.
                if !matches!(error, ValkeyError::Timeout { .. }) {
                    room = None;
                }
                continue;
            }
        };
        if kept.full != was_full {
            was_full = kept.full;
            if kept.full {
                warn!(
                    service = service.name(),
                    ended = kept.ended,
                    "Clients use all of their connections"
                );
                waker.wake("clients use all of their connections");
            } else {
                info!(
                    service = service.name(),
                    "Clients have free connections again"
                );
                waker.wake("clients have free connections again");
            }
        }
    }
}

async fn connect(
    service: Service,
    address: &str,
    credentials: &Credentials,
) -> anyhow::Result<Room> {
    // After a reboot, another machine may have this address.
    anyhow::ensure!(
        observe::is_of_this_machine(address),
        "another machine has the address"
    );
    Ok(if service == Service::Sentinel {
        Room::of_sentinel(&sentinel_client(address, credentials).await?)
    } else {
        Room::of_server(&server_client(address, credentials).await?)
    })
}
