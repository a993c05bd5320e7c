//! Has the server rewrite its append-only file after a full disk has left a gap in it.
//!
//! The server does not know of the gap. Until the rewrite, it could not load the file again, backups cannot ship it, and
//! the next full disk would cut commands off. The gap shows as files that are larger than the server believes.

use std::time::Duration;

use anyhow::Context as _;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use crate::unit::limits::WATCH_PERIOD;
use valkey::{ServerClient, aof::Manifest};
use workload::{Backend as _, DataFile, Workload};

use super::local_server::News;

/// The pause after a rewrite doubles between these limits. A rewrite that fails fills the disk for a moment.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// Checks once per second, for as long as this future is polled.
pub(super) async fn guard(workload: &Workload, mut news: News) {
    let (mut whole, mut pause, mut not_before) = (None, PAUSE_MIN, Instant::now());
    loop {
        sleep(WATCH_PERIOD).await;
        let Some(answer) = news.next_answer().await else {
            continue;
        };
        if !answer.info.persistence.aof_enabled || Instant::now() < not_before {
            continue;
        }
        match has_gap(workload, &answer.client, &mut whole).await {
            Ok(Some(true)) => {
                warn!("A full disk has left a gap in the append-only file; the server rewrites it");
                if let Err(error) = answer.client.rewrite_log().await {
                    warn!(%error, "The server does not rewrite its append-only file");
                }
                not_before = Instant::now() + pause;
                pause = PAUSE_MAX.min(pause * 2);
            }
            Ok(Some(false)) => pause = PAUSE_MIN,
            Ok(None) => {}
            Err(error) => debug!(
                error = format!("{error:#}"),
                "Cannot measure the append-only file"
            ),
        }
    }
}

/// Returns whether the file has a gap, if that can be told now. `whole` is the last size at which it had none.
async fn has_gap(
    workload: &Workload,
    server: &ServerClient,
    whole: &mut Option<u64>,
) -> anyhow::Result<Option<bool>> {
    let layout = workload.layout();
    let read_manifest = async || {
        let text = workload.read(&layout.append_only_manifest()).await?;
        let manifest = text.and_then(|it| Manifest::parse(str::from_utf8(&it).ok()?));
        manifest.context("there is no manifest")
    };
    let manifest = read_manifest().await?;
    let mut bytes = 0;
    for name in (manifest.increments.iter().map(|it| &it.1)).chain([&manifest.base]) {
        bytes += DataFile::open(&layout.append_only_dir().join(name))?.bytes()?;
    }
    if *whole == Some(bytes) {
        return Ok(Some(false));
    }
    // The server is asked second, so writes in between can hide a gap for a moment, but cannot feign one.
    let Some(logged) = server.logged_bytes().await? else {
        return Ok(None);
    };
    if read_manifest().await? != manifest {
        return Ok(None);
    }
    *whole = Some(bytes).filter(|bytes| *bytes == logged);
    Ok(Some(bytes > logged))
}
