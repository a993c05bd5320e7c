//! How this unit's server and Sentinel have to use TLS towards the other members, as the leader has decided.
//!
//! [`crate::tls::members`] prepares the decision and tells the others what this unit does.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use sha2::{Digest as _, Sha256};
use tracing::warn;

use crate::unit::context::Context;
use planner::peer_data::{UnitData, UnitState};
use valkey::{
    Network,
    configuration::{PeerTls, SentinelTls},
    credentials::hexadecimal,
};
use workload::{Backend as _, Layout, Workload};

use super::certificate::Certificate;

/// Returns the certificates that clients and units have to trust, in PEM format; `None` before the authority exists.
#[must_use]
pub fn trusted(ctx: &Context) -> Option<String> {
    let tls = ctx.juju.app_wanted.tls.as_ref()?;
    Some(tls.authority.clone() + &tls.others)
}

/// Returns whether the members use TLS among themselves; `None` if they need not even accept it.
#[must_use]
pub fn wanted(ctx: &Context) -> Option<bool> {
    let units = ctx
        .juju
        .peers
        .values()
        .map(|unit| &unit.data)
        .chain([&ctx.juju.mine]);
    planner::tls::between_members(ctx.options.peer_tls, ctx.juju.app.tls.as_ref(), units)
}

/// Returns whether all members have changed to TLS.
#[must_use]
pub fn have_changed(ctx: &Context) -> bool {
    let mut peers = ctx.juju.peers.values();
    wanted(ctx) == Some(true)
        && peers.all(|unit| unit.data.uses_tls || unit.data.state != UnitState::Member)
}

/// Returns whether the local server has to replicate with TLS.
#[must_use]
pub fn is_used(ctx: &Context) -> bool {
    wanted(ctx) == Some(true) && ctx.juju.mine.trusts.is_some()
}

/// Returns whether this process has to use TLS when it connects to a member that published `data`.
#[must_use]
pub fn is_used_to(ctx: &Context, data: &UnitData) -> bool {
    wanted(ctx) == Some(true) && data.trusts.is_some()
}

/// Lets this process use the charm's passwords only for connections to `hosts`, and encrypts those to hosts with `true`.
///
/// `authorities` are used if the unit has no certificates yet.
pub async fn connect_only_to(
    network: &Network,
    hosts: BTreeMap<String, bool>,
    workload: Option<&Workload>,
    authorities: Option<String>,
) {
    let encrypted = hosts.iter().filter(|(_, tls)| **tls);
    let encrypted: BTreeSet<String> = encrypted.map(|(host, _)| host.clone()).collect();
    let mut trusted = String::new();
    if let Some(workload) = workload.filter(|_| !encrypted.is_empty()) {
        trusted = text(workload, &workload.layout().trusted_authorities()).await;
    }
    if trusted.is_empty() {
        trusted = authorities.unwrap_or_default();
    }
    network.trust_only(hosts.into_keys());
    if let Err(error) = network.encrypt(encrypted, &trusted) {
        warn!(error = %error, "Cannot encrypt connections to other units");
    }
}

/// Returns how the local server and Sentinel connect to the other members, if these accept TLS.
#[must_use]
pub fn settings(ctx: &Context, layout: &Layout) -> Option<PeerTls> {
    wanted(ctx).map(|on| PeerTls {
        authorities: layout.trusted_authorities(),
        client_file: layout.client_certificate(),
        on,
    })
}

/// Returns how the local Sentinel has to use TLS, if it does, and a digest of everything about it that Sentinel reads only
/// when it starts, which is empty otherwise.
pub async fn of_sentinel(ctx: &Context, workload: &Workload) -> (Option<SentinelTls>, String) {
    let layout = workload.layout();
    // A Valkey that was built without TLS would not start.
    let can = ctx.juju.mine.tls || ctx.juju.mine.trusts.is_some();
    let Some(mut peers) = settings(ctx, layout).filter(|_| can) else {
        return (None, String::new());
    };
    let file = layout.server_certificate();
    let certificate = text(workload, &file).await;
    let authorities = text(workload, &peers.authorities).await;
    if Certificate::read(&certificate).is_none() || authorities.is_empty() {
        return (None, String::new());
    }
    let client = text(workload, &peers.client_file).await;
    if Certificate::read(&client).is_none() {
        // Sentinel would not start. Until a hook has written the file, it shows the server's certificate.
        peers.client_file.clone_from(&file);
    }
    let only = ctx.closes_plain_ports();
    let mode = if only {
        "only".to_owned()
    } else {
        peers.on.to_string()
    };
    let digest = digest(&[&certificate, &authorities, &client, &mode]);
    (Some(SentinelTls { file, peers, only }), digest)
}

/// Returns whether the local Sentinel was started with the files and ports that it has to use now.
pub async fn is_sentinel_current(ctx: &Context, workload: &Workload) -> bool {
    started(workload).await == of_sentinel(ctx, workload).await.1
}

/// Returns the digest that was recorded at Sentinel's last start; empty if it uses no TLS.
pub async fn started(workload: &Workload) -> String {
    text(workload, &workload.layout().sentinel_tls()).await
}

/// Reads a file; empty if it cannot be read.
pub async fn text(workload: &Workload, path: &Path) -> String {
    let bytes = workload.read(path).await.ok().flatten().unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Returns a digest of texts that is equal only if all are.
#[must_use]
pub fn digest(texts: &[&str]) -> String {
    let mut hash = Sha256::new();
    for text in texts {
        hash.update(text.len().to_le_bytes());
        hash.update(text);
    }
    // Half of it is enough to be unique.
    hexadecimal(&hash.finalize()[..16])
}
