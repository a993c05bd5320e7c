//! Option `tls-only`: closes the ports without TLS once nobody needs them, and opens them again.
//!
//! The server changes while it runs. Sentinel reads its ports only when it starts, so the planner restarts it.

use tracing::info;

use crate::unit::{connections::server_client, context::Context, note::Note};
use juju::hook_tools::PortRange;
use planner::{
    Observation,
    peer_data::PlainPorts,
    tls::{Phase, PlainUser},
};
use valkey::limits::{SENTINEL_PORT, SERVER_PORT};
use workload::Workload;

use super::note;

/// Brings the local server's port in line, and publishes how far this unit is. The leader decides the next phase.
pub(super) async fn reconcile(
    ctx: &mut Context,
    seen: &Observation,
    phase: Phase,
    notes: &mut Vec<Note>,
) -> anyhow::Result<()> {
    let (option, closes, before) = (
        ctx.options.tls_only,
        ctx.closes_plain_ports(),
        ctx.juju.mine.plain_ports,
    );
    let connect = async || server_client(&ctx.juju.address, ctx.require_credentials()?).await;
    if closes && let Some(Workload::Pebble(pebble)) = &ctx.workload {
        pebble.stop_probing_server().await?;
    }
    // Also if the databag says that it is open: the hook that closed it may have failed.
    if connect().await?.set_plain_port(!closes).await? {
        info!(open = !closes, "Changed the server's port without TLS");
    }
    if closes {
        // A new connection has TLS, so none is left out.
        connect().await?.close_plain_connections().await?;
    }
    let now = planner::tls::plain_ports(option, closes, phase, before);
    if (now == PlainPorts::Closed) != (before == PlainPorts::Closed) {
        for port in [SERVER_PORT, SENTINEL_PORT].map(PortRange::tcp) {
            if closes {
                ctx.tools.close_port(port).await?;
            } else {
                ctx.tools.open_port(port).await?;
            }
        }
    }
    ctx.juju.mine.plain_ports = now;

    let user = planner::tls::plain_user(
        seen,
        &ctx.juju.mine,
        ctx.juju.app.tls.as_ref(),
        ctx.is_open(),
    );
    if ctx.juju.leads_still()
        && let Some(tls) = &mut ctx.juju.app_wanted.tls
    {
        tls.only = option && user.is_none();
    }
    if option && !(closes && phase.sentinel_is_current) {
        notes.push(note(&match user {
            Some(PlainUser::OldInterface) => {
                "the plain ports stay open for the endpoint `redis`".to_owned()
            }
            Some(PlainUser::Member(unit)) => {
                format!("the plain ports close when {unit} has left them")
            }
            Some(PlainUser::Applications) | None => "closing the plain ports".to_owned(),
        }));
    } else if !option
        && (before == PlainPorts::Closed || ctx.juju.app.tls.as_ref().is_some_and(|tls| tls.only))
    {
        notes.push(note("opening the plain ports"));
    }
    Ok(())
}
