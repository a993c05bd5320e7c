//! The application's own certificate authority, and the others that clients have to trust.

use std::collections::BTreeSet;

use anyhow::Context as _;
use tracing::info;

use crate::unit::{
    context::{Context, PEERS},
    secrets,
};
use juju::{
    SecretId,
    hook_tools::{SecretContent, SecretRead, SecretRef},
};
use planner::peer_data;
use workload::machine;

use super::{
    certificate::{Authority, Certificate},
    issuer::Issuer,
    server::read,
};

/// Keys in the secret of the authority.
const CERTIFICATE: &str = "certificate";
const KEY: &str = "private-key";

/// Creates the authority, as the leader, or renews its certificate.
pub(super) async fn ensure_authority(ctx: &mut Context) -> anyhow::Result<()> {
    let is_good = |certificate: &str| {
        let found = Certificate::read(certificate);
        found.is_some_and(|found| !found.is_authority_due(machine::now()))
    };
    let known = ctx.juju.app_wanted.tls.as_ref();
    if known.is_some_and(|tls| is_good(&tls.authority)) {
        return Ok(());
    }
    let announced = known.and_then(|tls| tls.announced.clone());
    let members = known.is_some_and(|tls| tls.members);
    let others = known.map(|tls| tls.others.clone());
    // The databag can lose what the secret still has.
    let label = format!("{PEERS}.{}.app.tls_authority", ctx.juju.application);
    let id = ctx.tools.secret_with_label(&label).await?;
    let old = match &id {
        Some(id) => Some(read_authority(ctx, id).await?),
        None => None,
    };
    let (id, authority) = match (id, old) {
        (Some(id), Some(old)) if is_good(&old.certificate) => (id, old),
        (id, old) => {
            let deployment = ctx.juju.app_wanted.deployment_id.as_deref();
            let name = format!("Valkey {}", deployment.unwrap_or_default());
            let key = old.as_ref().map(|old| old.key.as_str());
            let new = Authority::create(&name, key, machine::now())?;
            let pairs = [(CERTIFICATE, &new.certificate), (KEY, &new.key)];
            let content: SecretContent = pairs.into_iter().collect();
            let description = "authority that issues the servers' certificates for TLS";
            let id = secrets::put_secret(ctx, id, &label, description, &content).await?;
            info!("Created a certificate for the application's authority");
            (id, new)
        }
    };
    ctx.juju.app_wanted.tls = Some(peer_data::Tls {
        only: ctx.juju.app_wanted.tls.as_ref().is_some_and(|tls| tls.only),
        authority: authority.certificate,
        secret: id.within_model(),
        others: others.unwrap_or_default(),
        announced,
        members,
    });
    Ok(())
}

pub(super) async fn read_authority(ctx: &Context, id: &SecretId) -> anyhow::Result<Authority> {
    let content = ctx
        .tools
        .secret_get(SecretRef::Id(id), SecretRead::Refresh)
        .await
        .context("cannot read the authority's secret")?;
    let value = |key: &str| {
        let value = content.get(key).map(str::to_owned);
        value.with_context(|| format!("the authority's secret has no `{key}`"))
    };
    Ok(Authority {
        certificate: value(CERTIFICATE)?,
        key: value(KEY)?,
    })
}

/// Publishes which authority clients need for the local server, if it is not the application's own.
pub(super) async fn publish_issuer(
    ctx: &mut Context,
    issuer: Option<&Issuer>,
) -> anyhow::Result<()> {
    let served = read(ctx).await?;
    let own = ctx.juju.app.tls.as_ref().map(|tls| &tls.authority);
    if let Some(authority) = issuer.and_then(|issuer| issuer.authority_of(&served)) {
        ctx.juju.mine.issued_by = Some(authority.to_owned());
    } else if own.is_some_and(|own| served.ends_with(own)) {
        ctx.juju.mine.issued_by = None;
    }
    Ok(())
}

/// Returns the certificates of other authorities that clients have to trust: those that issue certificates now, and those
/// from which a server still has one.
pub(super) fn other_authorities(ctx: &Context, issuer: Option<&Issuer>) -> String {
    let now = issuer.into_iter().flat_map(Issuer::authorities);
    let peers = ctx.juju.peers.values().map(|peer| &peer.data);
    let before = peers.chain([&ctx.juju.mine]);
    let before = before.filter_map(|unit| unit.issued_by.as_deref());
    let all: BTreeSet<&str> = now.chain(before).collect();
    all.into_iter().flat_map(|one| [one, "\n"]).collect()
}
