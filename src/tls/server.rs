//! The local server's certificate, and its port for TLS.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use jiff::Timestamp;
use tracing::{info, warn};

use crate::unit::limits::EXTRA_NAMES_MAX;
use crate::unit::{
    connections::server_client,
    context::{Context, PRIVATE, shown},
    note::Note,
};
use juju::hook_tools::PortRange;
use kubernetes::PodRole;
use valkey::{
    ServerClient,
    configuration::{PeerTls, tls_settings},
    limits::SERVER_TLS_PORT,
};
use workload::{Backend as _, machine};

use super::{
    authority::read_authority,
    certificate::{Certificate, hosts_in},
    issuer::{Issuer, Progress},
    members, note, peer_tls,
    term::Term,
    transfer,
};

/// Returns whether the servers accept connections with TLS: because of the option, or because related applications
/// still use them.
pub(super) fn is_wanted(ctx: &Context) -> bool {
    planner::tls::servers_accept_it(
        ctx.options.tls,
        ctx.juju.app.tls.as_ref(),
        peer_tls::wanted(ctx),
    )
}

/// Returns the names and addresses by which clients reach the local server.
fn hosts(ctx: &Context) -> BTreeSet<String> {
    let address = &ctx.juju.address;
    let mut hosts = extra_hosts(ctx).0;
    hosts.insert(address.clone());
    // A client reaches this server through the gateway of any unit, and checks the address that it has used.
    let others = ctx
        .juju
        .peers
        .values()
        .filter(|_| ctx.options.gateway_port.is_some());
    hosts.extend(others.filter_map(|it| it.data.address.clone()));
    let is_pod = ctx.is_pod();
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
    ctx: &Context,
    issuer: Option<Issuer>,
    trusted: bool,
    notes: &mut Vec<Note>,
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
        let chosen = extra_hosts(ctx).0;
        let state = match Box::pin(issuer.certificate(ctx, [&hosts, &chosen], &served, notes)).await
        {
            Ok(Progress::Ready(given)) if trusted && issuer.is_trusted(ctx) => {
                let found = Certificate::read(&given);
                if found.is_some_and(|found| !found.hosts.contains(&ctx.juju.address)) {
                    notes.push(note(&format!("the certificate from {name} contains no address; clients have to connect to a name")));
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
        notes.push(note(&state));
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
pub(super) async fn read(ctx: &Context) -> anyhow::Result<String> {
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
            && let Some(text) = renewed(ctx, None, true, &mut Vec::new()).await?
        {
            workload.write(&path, text.as_bytes(), PRIVATE).await?;
        }
        let peers = peer_tls::settings(ctx, workload.layout());
        if peers.is_some() {
            members::write_files(ctx, &workload).await?;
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
pub(super) async fn serve(
    ctx: &mut Context,
    issuer: Option<Issuer>,
    trusted: bool,
    notes: &mut Vec<Note>,
) -> anyhow::Result<()> {
    let workload = ctx.workload.clone().context("there is no storage")?;
    let path = workload.layout().server_certificate();
    let client = server_client(&ctx.juju.address, ctx.require_credentials()?).await?;
    let peers = peer_tls::settings(ctx, workload.layout());
    let changed = peers.is_some() && members::write_files(ctx, &workload).await?;
    let clients = transfer::write_file(ctx, &workload, notes).await?;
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
    if let Some(text) = renewed(ctx, issuer, trusted, notes).await? {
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
pub(super) async fn stop(ctx: &mut Context, notes: &mut Vec<Note>) -> anyhow::Result<()> {
    // Sentinel does not start without the file that it uses.
    if !members::has_left(ctx, notes).await? {
        return Ok(());
    }
    let client = server_client(&ctx.juju.address, ctx.require_credentials()?).await?;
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

/// Returns the names and addresses in option `certificate-extra-sans`, and the parts that are neither.
pub(super) fn extra_hosts(ctx: &Context) -> (BTreeSet<String>, Vec<&str>) {
    let list = ctx
        .juju
        .config
        .get("certificate-extra-sans")
        .and_then(|it| it.as_str());
    hosts_in(list.unwrap_or_default(), ctx.juju.me.as_str())
}

/// Returns what is wrong with option `certificate-extra-sans`.
pub(crate) fn check_extra_hosts(ctx: &Context) -> Option<String> {
    let list = ctx.juju.config.get("certificate-extra-sans")?.as_str()?;
    if input::list(list).nth(EXTRA_NAMES_MAX).is_some() {
        return Some(format!(
            "cannot use all of option `certificate-extra-sans`: only the first {EXTRA_NAMES_MAX} names count; use a wildcard"
        ));
    }
    let (_, invalid) = extra_hosts(ctx);
    let invalid = (!invalid.is_empty()).then(|| shown(&invalid.join(", ")))?;
    Some(format!(
        "cannot use all of option `certificate-extra-sans`: {invalid}: expected names and addresses"
    ))
}
