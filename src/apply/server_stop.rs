//! Stops the server. [`planner::stopping`] decides what it saves.

use anyhow::Context as _;
use tracing::warn;

use crate::{
    data::{last_start::LastStart, stale_primary},
    unit::{
        connections::server_client,
        context::Context,
        limits::{FILE_TIME_GRAIN, POLL_MIN},
    },
};
use planner::{
    Intent, Observation,
    observation::Seen,
    stopping::{self, Log},
};
use valkey::{
    Role, ServerClient, ServerInfo, ValkeyError, configuration::SERVE_STALE, server::ShutdownSave,
};
use workload::{Backend as _, Service, Stop, Workload, limits::SERVER_STOP_LIMIT, machine};

use super::databags;

/// Shuts the server down cleanly: it saves its data, and the identity file records that it did.
pub(super) async fn stop_server(ctx: &mut Context, seen: &Observation) -> anyhow::Result<()> {
    let workload = ctx.require_workload()?;
    let leaving = seen.intent == Intent::Leave;
    let replicated = leaving && seen.primary().is_some_and(|primary| primary != seen.me);
    let databases = seen
        .settings
        .databases
        .filter(|_| !leaving && planner::starting::hidden_data(seen).is_none());
    let saved = save_and_end(ctx, &workload, replicated, databases).await?;
    // Saving can take minutes. Do not kill the server before it has finished.
    let stop = Stop {
        then_kill: false,
        ..Stop::gently(SERVER_STOP_LIMIT)
    };
    workload.stop(Service::Server, stop).await?;
    match record_end(ctx, seen, saved).await {
        // The older record stays. It is still true, but says less.
        Err(error) if leaving => {
            warn!(
                error = format!("{error:#}"),
                "Cannot record the position of the data"
            );
            Ok(())
        }
        recorded => recorded,
    }
}

/// Makes the server save and exit while another process is stopping its service, and records its final position.
///
/// # Errors
///
/// When the server does not save. It continues to run then, and the older record stays.
pub async fn end_server(ctx: &mut Context, seen: &Observation) -> anyhow::Result<()> {
    let workload = ctx.require_workload()?;
    // Record a completed switchover first. While the server saves it does not answer, and the watcher must not mistake
    // it for a frozen primary.
    databags::record_position(ctx, seen, false).await?;
    let saved = save_and_end(ctx, &workload, false, None).await?;
    tokio::time::timeout(SERVER_STOP_LIMIT, workload.exited(Service::Server))
        .await
        .context("the server has not exited in time")??;
    record_end(ctx, seen, saved).await
}

/// Records the final position of a server that has exited. The server accepted writes after it was observed, so the
/// position is read from its last snapshot if it `saved` one.
async fn record_end(ctx: &mut Context, seen: &Observation, saved: bool) -> anyhow::Result<()> {
    let mut seen = seen.clone();
    if saved
        && let Some((history, offset)) = ctx.require_workload()?.saved_position().await?
        && let Some(Seen::Known(server)) = seen.servers.get_mut(&seen.me)
        && server.history == history
    {
        server.offset = offset.max(server.offset);
    }
    databags::record_position(ctx, &seen, saved).await
}

/// Asks the server to save and exit, and returns whether it did. A server that does not answer is left alone.
///
/// `replicated` means that other units have the same data. `databases` is what the next start should get along with.
async fn save_and_end(
    ctx: &Context,
    workload: &Workload,
    replicated: bool,
    databases: Option<u32>,
) -> anyhow::Result<bool> {
    let Ok(client) = server_client(&ctx.juju.address, ctx.require_credentials()?).await else {
        return Ok(false);
    };
    let info = client.info().await.ok();
    if let Some(info) = &info
        && let Err(error) = stale_primary::settle(workload, info).await
    {
        warn!(error = format!("{error:#}"), "Cannot unpin an old data set");
    }
    let (mut log, mut fewer) = (Log::Keep, None);
    if let Some(info) = &info {
        if let Some(wanted) = databases
            && info.loading.is_none()
            && client.databases().await? > wanted
        {
            fewer = Some(wanted);
        }
        let running = stopping::Running {
            awaits_first_copy: awaits_first_copy(&client, info).await?,
            loading: info.loading.is_some(),
            logs: info.persistence.aof_enabled,
            rewrites: info.persistence.aof_rewrite_in_progress,
            replicated,
            has_surplus_databases: fewer.is_some(),
        };
        let stopping::Stop::Save(decided) = stopping::how(running) else {
            shut_down(&client, workload, ShutdownSave::NoSave).await?;
            return Ok(false);
        };
        log = decided;
    }
    match log {
        Log::Abandon => client.config_set(&[("appendonly", "no")]).await?,
        Log::Rewrite => rewrite_log(&client).await?,
        Log::Keep | Log::Discard => {}
    }
    let asked_at = machine::now();
    // The offset moves until the server exits. The charm records the one that the server itself saves.
    match shut_down(&client, workload, ShutdownSave::Save).await {
        // The closed connection only shows that the server is gone, not that it has saved.
        Ok(()) => {
            let saved = has_saved(workload, asked_at).await;
            if saved && matches!(log, Log::Abandon | Log::Discard) {
                workload.discard_log().await?;
            }
            if saved && fewer.is_some() {
                let mut last = LastStart::read(workload).await.unwrap_or_default();
                last.rewritten_for = fewer;
                last.write(workload).await?;
            }
            // A server that could not be asked may have been empty.
            return Ok(saved && info.is_some());
        }
        Err(error) => {
            warn!(error = %error, "The server did not save and exit");
            // A full disk must not prevent the departure of a unit whose data other units have.
            if replicated && !matches!(error, ValkeyError::Timeout { .. }) {
                shut_down(&client, workload, ShutdownSave::NoSave).await?;
            } else if !error.is_silent() {
                // The server said why it continues to run. Waiting for it to exit would only delay the hook.
                return Err(error.into());
            }
        }
    }
    Ok(false)
}

/// Rewrites the append-only file, so that it has only the present keys.
async fn rewrite_log(client: &ServerClient) -> anyhow::Result<()> {
    let finished = async || {
        loop {
            let files = client.info().await?.persistence;
            if !files.rewrites_log() {
                return anyhow::Ok(files.aof_last_rewrite_ok);
            }
            tokio::time::sleep(POLL_MIN).await;
        }
    };
    let rewritten = async {
        // One that is running may have begun too early.
        finished().await?;
        client.rewrite_log().await?;
        finished().await
    };
    let rewritten = tokio::time::timeout(SERVER_STOP_LIMIT, rewritten).await;
    anyhow::ensure!(
        rewritten.unwrap_or(Ok(false))?,
        "the server cannot rewrite its append-only file for fewer databases; see its log"
    );
    Ok(())
}

/// Returns whether the server has skipped its files, and does not have the primary's data yet.
async fn awaits_first_copy(client: &ServerClient, info: &ServerInfo) -> Result<bool, ValkeyError> {
    if info.role == Role::Primary || info.is_synced_replica() {
        return Ok(false);
    }
    let skipped = client
        .config_get(&[SERVE_STALE])
        .await?
        .values()
        .any(|it| it == "no");
    Ok(skipped && (info.loading.is_some() || client.key_count().await? == 0))
}

/// Asks the server to exit, and waits until it closes the connection or its process is gone.
async fn shut_down(
    client: &ServerClient,
    workload: &Workload,
    save: ShutdownSave,
) -> Result<(), ValkeyError> {
    let exited = async {
        // Most servers have closed the connection by then, and watching a process costs calls to its service manager.
        tokio::time::sleep(valkey::limits::COMMAND_TIMEOUT).await;
        workload.exited(Service::Server).await
    };
    tokio::select! {
        biased;
        closed = client.shutdown(save, SERVER_STOP_LIMIT) => closed,
        Ok(()) = Box::pin(exited) => Ok(()),
    }
}

/// Returns whether the server has written its snapshot since `asked_at`. Otherwise it was killed before it had saved.
async fn has_saved(workload: &Workload, asked_at: jiff::Timestamp) -> bool {
    // File times are coarser than the clock.
    let since = asked_at
        .checked_sub(FILE_TIME_GRAIN)
        .unwrap_or(jiff::Timestamp::MIN);
    let saved = workload.data_presence().await.is_ok_and(|data| {
        data.snapshot
            .is_some_and(|file| file.modified.is_none_or(|modified| modified >= since))
    });
    if !saved {
        warn!("The server exited without saving");
    }
    saved
}
