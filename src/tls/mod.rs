//! TLS for clients: each server accepts connections with TLS on a port of their own, next to the port without TLS.
//!
//! The leader creates a certificate authority for the application and keeps its key in a Juju secret. With it, each unit
//! issues a certificate to its own server. If another application is related that issues certificates, the server gets
//! one from there as soon as there is one. Related applications change to TLS once all servers that answer accept it,
//! and the servers stop to accept it only after the applications have changed back.
//!
//! Between the units, [`members`] switches TLS on and off. `plain_ports` closes the ports without TLS.
//! `transfer` brings the authorities of clients' certificates.

pub mod announcement;
mod authority;
pub(crate) mod certificate;
mod deadline;
mod issuer;
pub mod members;
pub(crate) mod peer_tls;
mod plain_ports;
mod server;
mod term;
mod transfer;
mod wish;

use tracing::warn;

use crate::unit::{
    context::Context,
    note::{Note, Recheck},
};
use planner::{Observation, peer_data::UnitState};
use workload::{Backend as _, Workload};

use self::{
    authority::{ensure_authority, other_authorities, publish_issuer},
    certificate::Certificate,
    server::{is_wanted, serve, stop},
};

pub(crate) use self::server::check_extra_hosts;
pub use self::{deadline::deadline, server::files_for_start};

// Earlier releases had these here.
#[doc(hidden)]
pub use crate::former_paths::tls::*;

/// Returns the certificates of this unit's server and of its authority, while it serves TLS.
pub(crate) async fn certificates(ctx: &Context, workload: &Workload) -> [Option<Certificate>; 2] {
    if !ctx.juju.mine.tls {
        return [None, None];
    }
    let file = workload.read(&workload.layout().server_certificate()).await;
    let own = ctx.juju.app_wanted.tls.as_ref().map(|tls| &tls.authority);
    let authority = ctx.juju.mine.issued_by.as_ref().or(own);
    [
        (file.ok().flatten()).and_then(|file| Certificate::read(&String::from_utf8_lossy(&file))),
        authority.and_then(|text| Certificate::read(text)),
    ]
}

/// Makes the local server accept connections with TLS, or stop it, as the options say.
///
/// A failure is logged and shown in the status, and does not stop anything. What served before goes on.
pub async fn reconcile(ctx: &mut Context, seen: &Observation) -> Vec<Note> {
    let mut notes = Vec::new();
    let ready = seen
        .server(&seen.me)
        .is_some_and(|server| server.loading.is_none());
    let stays = ctx.juju.mine.state == UnitState::Member && !ctx.juju.dying;
    if stays
        && ready
        && let Err(error) = Box::pin(update(ctx, seen, &mut notes)).await
    {
        let why = format!("{error:#}");
        warn!(error = why, "Cannot update TLS");
        notes.push(note(&why));
    }
    // The port closes after the hook that tells related applications to use the other one.
    if !ctx.options.tls && !ctx.options.peer_tls && ctx.juju.mine.tls {
        notes.push(Note::unshown(
            "the port for TLS has to close",
            Recheck::Later,
        ));
    }
    notes
}

fn note(text: &str) -> Note {
    Note::problem(format!("TLS: {text}")).until_solved()
}

async fn update(
    ctx: &mut Context,
    seen: &Observation,
    notes: &mut Vec<Note>,
) -> anyhow::Result<()> {
    let wanted = is_wanted(ctx);
    if !wanted && ctx.juju.mine.tls {
        stop(ctx, notes).await?;
    }
    let issuer = issuer::find(ctx).await?;
    if !wanted {
        notes.extend(issuer.map(|issuer| {
            let (name, own) = (issuer.application, &ctx.juju.application);
            note(&format!(
                "off although {name} is related: run `juju config {own} tls=true`"
            ))
        }));
        return Ok(());
    }
    publish_issuer(ctx, issuer.as_ref()).await?;
    let behind = planner::tls::behind(seen, &ctx.juju.mine, members::trust(ctx).as_deref());
    if ctx.juju.leads_still() {
        ensure_authority(ctx).await?;
        let others = other_authorities(ctx, issuer.as_ref());
        if let Some(tls) = &mut ctx.juju.app_wanted.tls {
            tls.others = others;
            tls.members =
                planner::tls::members_use_it(ctx.options.peer_tls, tls.members, behind.as_ref());
        }
    }
    if ctx.juju.app_wanted.tls.is_none() {
        notes.push(note("waiting for the leader to create the authority"));
        return Ok(());
    }
    let trusted = peer_tls::wanted(ctx).is_none() || behind.is_none();
    serve(ctx, issuer, trusted, notes).await?;
    if let Some(unit) =
        behind.filter(|_| peer_tls::wanted(ctx) == Some(false) && ctx.options.peer_tls)
    {
        notes.push(note(&format!(
            "waiting until {unit} accepts it from other units"
        )));
    }
    members::publish(ctx, seen, notes).await
}
