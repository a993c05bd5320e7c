//! Looks after the files of a running server: reports snapshots that fail, and deletes an append-only file that is no
//! longer written.

use tracing::{info, warn};

use crate::unit::{connections::server_client, context::Context, note::Note};
use planner::{Observation, stopping::discards_unused_log};
use valkey::configuration::Persistence;

use super::last_start::LastStart;

/// Returns what the status has to say.
pub async fn reconcile(ctx: &Context, seen: &Observation) -> Vec<Note> {
    let server = seen.server(&seen.me);
    if server.is_none_or(|it| it.loading.is_some() || it.disk_trouble.is_some())
        || ctx.option_problem.is_some()
    {
        return Vec::new();
    }
    check(ctx).await.unwrap_or_else(|error| {
        warn!(
            error = format!("{error:#}"),
            "Cannot check the server's files"
        );
        Vec::new()
    })
}

async fn check(ctx: &Context) -> anyhow::Result<Vec<Note>> {
    let workload = ctx.require_workload()?;
    let server = server_client(&ctx.juju.address, ctx.require_credentials()?).await?;
    let info = server.info().await?;
    let files = &info.persistence;
    let mut notes = Vec::new();
    if !files.rdb_last_save_ok && files.aof_enabled {
        notes.push(
            Note::problem("snapshots fail, but writes are logged: check free memory and space")
                .until_solved(),
        );
    }
    let wants_log = ctx.options.persistence == Persistence::Aof;
    // A replica without a link may have less than its files.
    let has_data = info.link.as_ref().is_none_or(|link| link.up);
    if !wants_log && has_data && workload.data_presence().await?.append_only {
        if discards_unused_log(
            wants_log,
            files.aof_enabled,
            !workload.is_log_newer().await?,
        ) {
            workload.discard_log().await?;
            info!("Deleted the append-only file, which the snapshot has replaced");
        } else if ctx.options.persistence == Persistence::Rdb {
            // Until then, the next snapshot could be a quarter of an hour away.
            server.bgsave().await?;
            notes.push(
                Note::problem("saving a snapshot in place of the append-only file").until_solved(),
            );
        }
    }
    // The same number of databases is tried again once the option has been another one.
    if let Some(mut last) = LastStart::read(&workload).await
        && last
            .too_few
            .take_if(|it| *it != ctx.options.databases)
            .is_some()
    {
        last.write(&workload).await?;
    }
    Ok(notes)
}
