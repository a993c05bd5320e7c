//! Knows which hosts are units, from a file that the last hook has written, and keeps Sentinel from following other
//! hosts.

use std::{collections::BTreeMap, net::IpAddr};

use tracing::{error, warn};

use crate::{tls::peer_tls, users};
use valkey::Network;
use workload::{Backend as _, Service, Stop, Workload, limits::SMALL_STOP_LIMIT};

/// Trusts the hosts of all units, and encrypts connections to them if they use TLS. Without the file, only this unit's
/// own host is trusted.
pub(crate) async fn trust(network: &Network, workload: &Workload, address: &str) {
    let file = workload.read(&workload.layout().units_file()).await;
    let mut units: BTreeMap<String, bool> = file
        .ok()
        .flatten()
        .and_then(|bytes| serde_json::from_slice(&bytes).ok())
        .unwrap_or_default();
    units.insert(address.to_owned(), false);
    peer_tls::connect_only_to(network, units, Some(workload), None).await;
}

/// Records that Sentinel was told of `host`, if that is not a unit. Returns whether the charm has to act.
///
/// Sentinel logs in to every Sentinel and every primary that it is told of, sooner than anything could stop it.
pub(super) async fn record_unknown_peer(
    network: &Network,
    workload: &Workload,
    address: &str,
    host: &str,
) -> bool {
    trust(network, workload, address).await;
    if network.is_trusted(host) || may_be_behind_name(address, host) {
        return false;
    }
    warn!(
        host,
        "Sentinel may have revealed passwords to a host that is not a unit"
    );
    if let Err(error) = users::exposed::record(workload, host).await {
        error!(
            error = format!("{error:#}"),
            "Cannot record that the passwords have to change"
        );
    }
    true
}

/// Returns whether `host` may be the address behind a unit's DNS name, which Sentinel sometimes reports.
fn may_be_behind_name(address: &str, host: &str) -> bool {
    address.parse::<IpAddr>().is_err() && host.parse::<IpAddr>().is_ok()
}

/// Stops the local Sentinel if it has just switched to a primary that is not a unit. The charm starts it again with a
/// new configuration.
pub(super) async fn stop_misled_sentinel(
    network: &Network,
    workload: &Workload,
    address: &str,
    primary: &str,
) {
    trust(network, workload, address).await;
    if network.is_trusted(primary) || may_be_behind_name(address, primary) {
        return;
    }
    let stop = Stop::surely(SMALL_STOP_LIMIT);
    match workload.stop(Service::Sentinel, stop).await {
        Ok(_) => warn!(
            primary,
            "Stopped Sentinel, because it follows a primary that is not a unit"
        ),
        Err(error) => error!(
            primary,
            error = format!("{error:#}"),
            "Cannot stop Sentinel, although it follows a primary that is not a unit"
        ),
    }
}
