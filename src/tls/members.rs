//! TLS between the units: for replication, and for the Sentinels' connections to the servers and to each other.
//!
//! To change to it, every server and Sentinel first accepts TLS and trusts the authorities of all others. Then the leader
//! decides, and each unit changes its own server and Sentinel. They change back in the reverse order. The ports without TLS
//! stay open meanwhile, so a change that was interrupted can always be continued or undone.

use std::time::Duration;

use anyhow::Context as _;
use tracing::debug;

use crate::unit::{
    connections::sentinel_client,
    context::{Context, PRIVATE},
    limits::TRUSTED_AUTHORITIES_MAX,
    note::{Note, Recheck},
};
use juju::hook_tools::PortRange;
use planner::Observation;
use valkey::{
    configuration::TLS_REPLICATION,
    limits::{FAILOVER_TIMEOUT, SENTINEL_TLS_PORT},
};
use workload::{Backend as _, Workload, machine};

use super::{
    authority,
    certificate::{Certificate, as_anchor, private_key_in},
    peer_tls,
};

/// Writes the files with which the local server and Sentinel connect to the other members. Returns whether they have
/// changed.
pub(super) async fn write_files(ctx: &Context, workload: &Workload) -> anyhow::Result<bool> {
    Ok(write_authorities(ctx, workload).await? | write_client_certificate(ctx, workload).await?)
}

/// Issues the certificate that this unit shows as a client, unless it has one from the current authority. Returns whether
/// it did.
async fn write_client_certificate(ctx: &Context, workload: &Workload) -> anyhow::Result<bool> {
    let tls = ctx.juju.app_wanted.tls.as_ref();
    let tls = tls.context("the leader has to create the certificate authority first")?;
    let path = workload.layout().client_certificate();
    let old = peer_tls::text(workload, &path).await;
    if old.ends_with(&tls.authority) && private_key_in(&old).is_some() {
        return Ok(false);
    }
    let authority = authority::read_authority(ctx, &tls.secret.parse()?).await?;
    let new = authority.issue_to_client(ctx.juju.me.as_str(), machine::now())?;
    workload.write(&path, new.as_bytes(), PRIVATE).await?;
    Ok(true)
}

/// Writes the certificates of the authorities that the other members' certificates can come from. Returns whether they
/// have changed.
async fn write_authorities(ctx: &Context, workload: &Workload) -> anyhow::Result<bool> {
    let path = workload.layout().trusted_authorities();
    let old = peer_tls::text(workload, &path).await;
    let current = peer_tls::trusted(ctx)
        .context("the leader has to create the certificate authority first")?;
    let new = authorities(&current, &old, machine::now());
    if new != old {
        workload.write(&path, new.as_bytes(), PRIVATE).await?;
    }
    Ok(new != old)
}

/// Returns all current authorities, and the `old` ones until they expire: other members may still have certificates from
/// them.
fn authorities(current: &str, old: &str, now: jiff::Timestamp) -> String {
    let each = |text| str::split_inclusive(text, "-----END CERTIFICATE-----\n");
    let mut found: Vec<&str> = Vec::new();
    for one in each(current).chain(each(old)) {
        let marked = one.split_once("-----END TRUSTED CERTIFICATE-----\n");
        let one = marked.map_or(one, |(_, usual)| usual);
        let is_valid = Certificate::read(one).is_some_and(|it| !it.has_ended(now));
        if is_valid && !found.contains(&one) {
            found.push(one);
        }
    }
    found.truncate(TRUSTED_AUTHORITIES_MAX);
    found.into_iter().map(as_anchor).collect()
}

/// Returns a digest of the authorities that every member has to trust.
#[must_use]
pub fn trust(ctx: &Context) -> Option<String> {
    peer_tls::trusted(ctx).map(|text| peer_tls::digest(&[&text]))
}

/// Tells Juju and the other units how the local server and Sentinel use TLS.
pub(super) async fn publish(
    ctx: &mut Context,
    seen: &Observation,
    notes: &mut Vec<Note>,
) -> anyhow::Result<()> {
    let Some(on) = peer_tls::wanted(ctx) else {
        return has_left(ctx, notes).await.map(drop);
    };
    let workload = ctx.workload.clone().context("there is no storage")?;
    let (with_tls, digest) = peer_tls::of_sentinel(ctx, &workload).await;
    let is_current = with_tls.is_some() && peer_tls::started(&workload).await == digest;
    // A unit that has started with TLS trusts the others already, but its port is still closed in Juju.
    let published = ctx.juju.unit_bag.get("trusts");
    if is_current && published.is_none_or(String::is_empty) {
        ctx.tools
            .open_port(PortRange::tcp(SENTINEL_TLS_PORT))
            .await?;
    }
    if is_current {
        ctx.juju.mine.trusts = trust(ctx);
        set_failover_timeout(ctx, &ctx.juju.address, FAILOVER_TIMEOUT, None).await;
    }
    let replicates = seen.local.runtime.get(TLS_REPLICATION);
    let phase = planner::tls::Phase {
        committed: on,
        decided: ctx.juju.app_wanted.tls.as_ref().map(|tls| tls.members),
        sentinel_is_current: is_current,
        server_uses_it: replicates.is_some_and(|value| value == "yes"),
    };
    ctx.juju.mine.uses_tls = phase.is_used(ctx.juju.mine.uses_tls);
    if !phase.is_complete() {
        notes.push(Note::unshown(
            format!("use TLS between the units {on} {is_current}"),
            Recheck::AtOnce,
        ));
    }
    super::plain_ports::reconcile(ctx, seen, phase, notes).await
}

/// Returns whether the local Sentinel uses no TLS any more. Until then, the next hook restarts it.
pub(super) async fn has_left(ctx: &mut Context, notes: &mut Vec<Note>) -> anyhow::Result<bool> {
    let workload = ctx.workload.clone().context("there is no storage")?;
    if ctx.juju.mine.trusts.take().is_some() {
        ctx.tools
            .close_port(PortRange::tcp(SENTINEL_TLS_PORT))
            .await?;
    }
    let has_left = peer_tls::is_sentinel_current(ctx, &workload).await;
    if !has_left {
        notes.push(Note::unshown(
            "restart Sentinel without TLS",
            Recheck::AtOnce,
        ));
    }
    Ok(has_left)
}

/// Sets the time limit for failovers of the Sentinel at `host`; with `only`, if it uses TLS among the members or not.
///
/// A Sentinel that does not answer is no problem here: a restart restores its limit.
pub async fn set_failover_timeout(ctx: &Context, host: &str, limit: Duration, only: Option<bool>) {
    let set = async {
        let client = sentinel_client(host, ctx.require_credentials()?).await?;
        let known = client.primary().await?;
        let limit = limit.as_millis();
        let differs = known.is_some_and(|it| u128::from(it.failover_timeout_ms) != limit);
        if differs && (only.is_none() || only == Some(client.uses_tls().await?)) {
            let limit = limit.to_string();
            client.set(&[("failover-timeout", &limit)]).await?;
        }
        anyhow::Ok(())
    };
    if let Err(error) = set.await {
        debug!(
            host,
            error = format!("{error:#}"),
            "Cannot set Sentinel's time limit"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::certificate::{Authority, certificates_in};

    #[test]
    fn former_authorities_are_trusted_until_they_expire() {
        let now = jiff::Timestamp::from_second(1_800_000_000).unwrap();
        let [own, other] = ["a", "b"].map(|name| Authority::create(name, None, now).unwrap());
        let (own, other) = (own.certificate, other.certificate);
        let both = authorities(&(own.clone() + &other), "", now);
        assert_eq!(both, own.clone() + &other);
        assert_eq!(authorities(&own, &both, now), both);
        assert_eq!(authorities(&own, "damaged", now), own);
        let later = jiff::Timestamp::from_second(3_000_000_000).unwrap();
        assert_eq!(authorities("", &both, later), "");
    }

    #[test]
    fn an_authority_below_another_one_is_marked_as_trusted_once() {
        let now = jiff::Timestamp::from_second(1_800_000_000).unwrap();
        let root = Authority::create("a", None, now).unwrap();
        let chain = certificates_in(&root.issue_to_client("b", now).unwrap()).concat();
        let file = authorities(&chain, "", now);
        assert_eq!(file.matches("BEGIN TRUSTED").count(), 1);
        assert!(file.ends_with(&chain));
        assert_eq!(authorities(&chain, &file, now), file);
        assert_eq!(authorities("", &file, now), file);
    }
}
