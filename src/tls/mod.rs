//! TLS for clients: each server accepts connections with TLS on a port of their own, next to the port without TLS.
//!
//! The leader creates a certificate authority for the application and keeps its key in a Juju secret. With it, each unit
//! issues a certificate to its own server. If another application is related that issues certificates, the server gets
//! one from there as soon as there is one. Related applications change to TLS once all servers that answer accept it,
//! and the servers stop to accept it only after the applications have changed back.
//!
//! Between the units, [`members`] switches TLS on and off. `transfer` brings the authorities of clients' certificates.

pub(crate) mod certificate;
mod deadline;
mod issuer;
pub mod members;
pub(crate) mod peer_tls;
mod term;
mod transfer;
mod wish;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use jiff::Timestamp;
use tracing::{info, warn};

use crate::{
    apply::{self, PRIVATE},
    relations,
    unit::{
        connections::server_client,
        context::{Context, PEERS},
    },
};
use juju::{
    SecretId,
    hook_tools::{PortRange, SecretContent, SecretRead, SecretRef, SecretSpec},
};
use kubernetes::PodRole;
use planner::{
    Observation,
    peer_data::{self, UnitState},
};
use valkey::{
    ServerClient,
    configuration::{PeerTls, tls_settings},
    limits::SERVER_TLS_PORT,
};
use workload::{Backend as _, machine};

use self::{
    certificate::{Authority, Certificate},
    issuer::{Issuer, Progress},
    term::Term,
};

pub use self::deadline::deadline;

/// Keys in the secret of the authority.
const CERTIFICATE: &str = "certificate";
const KEY: &str = "private-key";

/// Makes the local server accept connections with TLS, or stop it, as the options say.
///
/// Failures are logged and shown in the status, and do not stop anything. What served before goes on.
pub async fn keep(ctx: &mut Context, seen: &Observation) {
    ctx.tls_note = None;
    ctx.tls_changing = None;
    let wanted = is_wanted(ctx);
    let ready = seen
        .server(&seen.me)
        .is_some_and(|server| server.loading.is_none());
    let stays = ctx.juju.mine.state == UnitState::Member && !ctx.juju.dying;
    if !stays || !ready {
        return;
    }
    let kept = async {
        if !wanted && ctx.juju.mine.tls {
            stop(ctx).await?;
        }
        let issuer = issuer::find(ctx).await?;
        if !wanted {
            ctx.tls_note = issuer.map(|issuer| {
                let (name, own) = (issuer.application, &ctx.juju.application);
                format!("TLS: off although {name} is related: run `juju config {own} tls=true`")
            });
            return Ok(());
        }
        publish_issuer(ctx, issuer.as_ref()).await?;
        let behind = members::behind(ctx, seen);
        if ctx.juju.leads_still() {
            keep_authority(ctx).await?;
            let others = other_authorities(ctx, issuer.as_ref());
            let on = ctx.options.peer_tls;
            if let Some(tls) = &mut ctx.juju.app_wanted.tls {
                tls.others = others;
                tls.members = on && (tls.members || behind.is_none());
            }
        }
        if ctx.juju.app_wanted.tls.is_none() {
            ctx.tls_note = Some("TLS: waiting for the leader to create the authority".to_owned());
            return Ok(());
        }
        let trusted = peer_tls::wanted(ctx).is_none() || behind.is_none();
        serve(ctx, issuer, trusted).await?;
        if let Some(unit) = behind.filter(|_| peer_tls::wanted(ctx) == Some(false))
            && ctx.options.peer_tls
        {
            let note = || format!("TLS: waiting until {unit} accepts it from other units");
            ctx.tls_note.get_or_insert_with(note);
        }
        members::publish(ctx, seen).await
    };
    if let Err(error) = kept.await {
        let why = format!("{error:#}");
        warn!(error = why, "Cannot update TLS");
        ctx.tls_note = Some(format!("TLS: {why}"));
    }
}

/// Returns whether the servers accept connections with TLS: because of the option, or because related applications
/// still use them.
fn is_wanted(ctx: &Context) -> bool {
    let committed = ctx.juju.app.tls.as_ref();
    ctx.options.tls
        || committed.is_some_and(|tls| tls.announced.is_some())
        || peer_tls::wanted(ctx).is_some()
}

/// Creates the authority, as the leader, or renews its certificate.
async fn keep_authority(ctx: &mut Context) -> anyhow::Result<()> {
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
            let id = relations::put_secret(ctx, id, &label, description, &content).await?;
            info!("Created a certificate for the application's authority");
            (id, new)
        }
    };
    ctx.juju.app_wanted.tls = Some(peer_data::Tls {
        authority: authority.certificate,
        secret: id.within_model(),
        others: others.unwrap_or_default(),
        announced,
        members,
    });
    Ok(())
}

async fn read_authority(ctx: &Context, id: &SecretId) -> anyhow::Result<Authority> {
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
async fn publish_issuer(ctx: &mut Context, issuer: Option<&Issuer>) -> anyhow::Result<()> {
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
fn other_authorities(ctx: &Context, issuer: Option<&Issuer>) -> String {
    let now = issuer.into_iter().flat_map(Issuer::authorities);
    let peers = ctx.juju.peers.values().map(|peer| &peer.data);
    let before = peers.chain([&ctx.juju.mine]);
    let before = before.filter_map(|unit| unit.issued_by.as_deref());
    let all: BTreeSet<&str> = now.chain(before).collect();
    all.into_iter().flat_map(|one| [one, "\n"]).collect()
}

/// Returns the names and addresses by which clients reach the local server.
fn hosts(ctx: &Context) -> BTreeSet<String> {
    let address = &ctx.juju.address;
    let mut hosts = ctx.extra_hosts.clone();
    hosts.insert(address.clone());
    let is_pod = ctx.workload.as_ref().is_some_and(|it| it.kind().is_pod());
    // The host of a pod is `<pod>.<application>-endpoints.<model>.svc.<domain of the cluster>`.
    if let Some(domain) = address.splitn(3, '.').nth(2).filter(|_| is_pod) {
        let model = domain.split('.').next().unwrap_or_default();
        for role in PodRole::ALL {
            let service = role.service(&ctx.juju.application);
            hosts.insert(format!("{service}.{domain}"));
            hosts.insert(format!("{service}.{model}.svc"));
            hosts.insert(format!("{service}.{model}"));
            hosts.insert(service);
        }
    } else if let Ok(name) = rustix::system::uname().nodename().to_str() {
        hosts.insert(name.to_owned());
    }
    hosts
}

/// Returns a new certificate for the local server with its key, if it needs one.
///
/// `trusted` tells whether all other members trust the issuer already, if they use TLS among themselves.
async fn renewed(
    ctx: &mut Context,
    issuer: Option<Issuer>,
    trusted: bool,
) -> anyhow::Result<Option<String>> {
    let tls = ctx.juju.app_wanted.tls.clone();
    let tls = tls.context("the leader has to create the certificate authority first")?;
    let (hosts, now) = (hosts(ctx), machine::now());
    let served = read(ctx).await?;
    let current = Certificate::read(&served);
    let is_own = served.ends_with(&tls.authority);
    if let Some(issuer) = &issuer {
        let name = &issuer.application;
        let term = Term::read(&served).filter(|_| !is_own);
        // What the server has stays until there is another certificate, or until shortly before it ends.
        let kept = term.filter(|term| now.as_second() < term.retires_at());
        let note = match Box::pin(issuer.certificate(ctx, &hosts, &served)).await {
            Ok(Progress::Ready(given)) if trusted && issuer.is_trusted(ctx) => {
                let found = Certificate::read(&given);
                if found.is_some_and(|found| !found.hosts.contains(&ctx.juju.address)) {
                    ctx.tls_note = Some(format!(
                        "TLS: the certificate from {name} contains no address; clients have to connect to a name"
                    ));
                }
                return Ok((given != served).then_some(given));
            }
            // First, clients and the other members get the certificate to trust.
            Ok(Progress::Ready(_) | Progress::Announcing) => {
                format!("changing to the certificate from {name}")
            }
            Ok(Progress::Awaited) => match kept.map(|it| Timestamp::from_second(it.ends)) {
                Some(Ok(ends)) => {
                    format!("waiting for a certificate from {name}; the present one ends {ends}")
                }
                _ => format!("waiting for a certificate from {name}"),
            },
            Err(error) => format!("{error:#}"),
        };
        ctx.tls_note = Some(format!("TLS: {note}"));
        if kept.is_some() {
            return Ok(None);
        }
        if term.is_some() {
            warn!(
                issuer = name,
                "The certificate ends and was not replaced; the charm's own one takes over"
            );
        }
    }
    let is_good = |current: &Certificate| current.hosts == hosts && !current.is_due(now);
    if is_own && current.as_ref().is_some_and(is_good) {
        return Ok(None);
    }
    let authority = read_authority(ctx, &tls.secret.parse()?).await?;
    let name = ctx.juju.me.as_str();
    authority.issue(name, &hosts, now).map(Some)
}

/// Reads the file with the server's key and certificates; empty if there is none.
async fn read(ctx: &Context) -> anyhow::Result<String> {
    let workload = ctx.workload.as_ref().context("there is no storage")?;
    let bytes = workload
        .read(&workload.layout().server_certificate())
        .await?;
    Ok(String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned())
}

/// Returns the file with the server's key and certificates for a server that starts now, if it has to accept TLS, and how
/// it connects to other members with TLS, if it can.
///
/// A new unit accepts TLS before it can become the primary. All others start with the certificate that they had, unless
/// it ends.
pub async fn files_for_start(ctx: &mut Context) -> Option<(PathBuf, Option<PeerTls>)> {
    if !is_wanted(ctx) {
        return None;
    }
    let workload = ctx.workload.clone()?;
    let path = workload.layout().server_certificate();
    let has_authority = ctx.juju.app_wanted.tls.is_some();
    let prepared = async {
        // A server does not start with a damaged certificate. With one that has expired meanwhile, no client connects.
        let term = Term::read(&read(ctx).await?);
        if term.is_none_or(|term| machine::now().as_second() >= term.retires_at())
            && let Some(text) = renewed(ctx, None, true).await?
        {
            workload.write(&path, text.as_bytes(), PRIVATE).await?;
        }
        let peers = peer_tls::settings(ctx, workload.layout());
        if peers.is_some() {
            members::keep_files(ctx, &workload).await?;
            ctx.juju.mine.trusts = members::trust(ctx);
        }
        anyhow::Ok(peers)
    };
    match prepared.await {
        Ok(peers) => Some((path, peers)),
        // The first server starts before the leader creates the authority.
        Err(_) if !has_authority => None,
        Err(error) => {
            let why = format!("{error:#}");
            warn!(error = why, "The server starts without TLS");
            None
        }
    }
}

/// Makes the local server accept connections with TLS, with a valid certificate.
async fn serve(ctx: &mut Context, issuer: Option<Issuer>, trusted: bool) -> anyhow::Result<()> {
    let workload = ctx.workload.clone().context("there is no storage")?;
    let path = workload.layout().server_certificate();
    let client = server_client(&ctx.juju.address, apply::credentials(ctx)?).await?;
    let peers = peer_tls::settings(ctx, workload.layout());
    let changed = peers.is_some() && members::keep_files(ctx, &workload).await?;
    let clients = transfer::keep(ctx, &workload).await?;
    let retrusts = changed || clients.as_ref().is_some_and(|file| file.changed);
    let clients = clients.as_ref().map(|file| file.path.as_path());
    let settings_with = |file: &Path| tls_settings(file, peers.as_ref(), clients, SERVER_TLS_PORT);
    let settings = settings_with(&path);
    let names: Vec<&str> = settings.iter().map(|(name, _)| *name).collect();
    let current = client.config_get(&names).await?;
    if current.is_empty() {
        set_open(ctx, false).await?;
        ctx.juju.mine.trusts = None;
        anyhow::bail!("the installed Valkey was built without it");
    }
    if let Some(text) = renewed(ctx, issuer, trusted).await? {
        // The server reads another file first. So its setting names the usual one only if it has read what is in there,
        // and a certificate that it refuses does not prevent its next start.
        let trial = path.with_extension("new");
        workload.write(&trial, text.as_bytes(), PRIVATE).await?;
        let tried = set(&client, &settings_with(&trial)).await;
        if tried.is_ok() {
            workload.write(&path, text.as_bytes(), PRIVATE).await?;
            set(&client, &settings).await?;
        }
        workload.remove(&trial).await?;
        tried?;
        info!("The server has a new certificate");
    } else if (retrusts
        || settings
            .iter()
            .any(|(name, value)| current.get(*name) != Some(value)))
        && let Err(error) = set(&client, &settings).await
    {
        // The file is damaged. The next hook writes another one.
        workload.remove(&path).await?;
        return Err(error);
    }
    set_open(ctx, true).await
}

async fn set(client: &ServerClient, settings: &[(&str, String)]) -> anyhow::Result<()> {
    let settings: Vec<(&str, &str)> = settings
        .iter()
        .map(|(name, value)| (*name, value.as_str()))
        .collect();
    let applied = client.config_set(&settings).await;
    applied.context("the server refuses its certificate; see its log")
}

/// Closes the port for TLS. Connections that exist stay.
async fn stop(ctx: &mut Context) -> anyhow::Result<()> {
    // Sentinel does not start without the file that it uses.
    if !members::has_left(ctx).await? {
        return Ok(());
    }
    let client = server_client(&ctx.juju.address, apply::credentials(ctx)?).await?;
    client.config_set(&[("tls-port", "0")]).await?;
    let workload = ctx.workload.as_ref().context("there is no storage")?;
    workload
        .remove(&workload.layout().server_certificate())
        .await?;
    ctx.juju.mine.issued_by = None;
    set_open(ctx, false).await
}

/// Tells Juju and the other units whether the local server accepts connections with TLS.
async fn set_open(ctx: &mut Context, open: bool) -> anyhow::Result<()> {
    if ctx.juju.mine.tls != open {
        let port = PortRange::tcp(SERVER_TLS_PORT);
        if open {
            ctx.tools.open_port(port).await?;
        } else {
            ctx.tools.close_port(port).await?;
        }
        ctx.juju.mine.tls = open;
    }
    Ok(())
}

/// Returns whether related applications use TLS.
#[must_use]
pub fn is_announced(ctx: &Context) -> bool {
    let tls = ctx.juju.app_wanted.tls.as_ref();
    tls.is_some_and(|tls| tls.announced.is_some())
}

/// Returns the content of the secret that tells a related application whether it uses TLS.
#[must_use]
pub fn announcement(ctx: &Context) -> SecretContent {
    let announced = ctx.juju.app_wanted.tls.as_ref();
    match announced.and_then(|tls| tls.announced.as_deref()) {
        Some(trusted) => [("tls", "true"), ("tls-ca", trusted)].into_iter().collect(),
        None => [("tls", "false")].into_iter().collect(),
    }
}

/// Tells related applications, as the leader, to use TLS or not, and which certificates to trust. Returns what they wait
/// for, if anything.
///
/// The caller changes the endpoints in the same hook.
///
/// # Errors
///
/// When a secret cannot be changed. The applications keep what they had, and the next hook tries again.
pub async fn announce(ctx: &mut Context, seen: &Observation) -> anyhow::Result<Option<String>> {
    let Some(tls) = ctx.juju.app_wanted.tls.clone() else {
        return Ok(None);
    };
    let on = ctx.options.tls;
    if on && tls.announced.is_none() {
        let accepts = |unit| {
            let known = seen.units.get(unit);
            unit == &seen.me && ctx.juju.mine.tls || known.is_some_and(|known| known.data.tls)
        };
        let mut members = seen.members();
        members.retain(|unit| seen.server(unit).is_some());
        // They never change back because of a unit that joins.
        if let Some(unit) = members.iter().find(|unit| !accepts(unit)) {
            let waits = format!("related applications use TLS when {unit} accepts it");
            return Ok(Some(waits).filter(|_| !ctx.juju.app_wanted.client_users.is_empty()));
        }
    }
    let announced = on.then(|| peer_tls::trusted(ctx)).flatten();
    if announced == tls.announced {
        return Ok(None);
    }
    let before = ctx
        .juju
        .app_wanted
        .tls
        .replace(peer_data::Tls { announced, ..tls });
    let content = announcement(ctx);
    let spec = SecretSpec {
        content: Some(&content),
        ..SecretSpec::default()
    };
    for user in ctx.juju.app_wanted.client_users.values() {
        let set = match user.tls_secret.parse() {
            Ok(id) => ctx.tools.secret_set(&id, &spec).await,
            Err(_) => continue,
        };
        match set {
            // The secret of an application that leaves.
            Err(error) if error.not_found() => {}
            Err(error) => {
                ctx.juju.app_wanted.tls = before;
                return Err(error.into());
            }
            Ok(()) => {}
        }
    }
    info!(tls = on, "Related applications change their connections");
    Ok(None)
}
