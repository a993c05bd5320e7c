//! Measures how far a live import is behind its source.

use std::{convert::Infallible, time::Duration};

use anyhow::ensure;
use tokio::time::{Instant, sleep};

use crate::{data::import_files::ImportState, unit::limits::IMPORT_LOOK_PERIOD};
use valkey::import::{Move, Progress, Reached, Secret};
use workload::machine;

use super::Report;

/// Measures progress and lag. Ends when the source's Sentinels name another primary.
pub(super) async fn measure(
    record: &Move,
    secret: &Secret,
    source: &Reached,
    report: &Report,
) -> anyhow::Result<Infallible> {
    let mut client = None;
    let source_keys = source.client.content().await.ok().map(|it| it.total());
    // An offset that the source had, and when. It stays until it is applied.
    let mut awaited: Option<(u64, Instant)> = None;
    loop {
        if let Ok(named) = record.source.find(secret).await {
            ensure!(
                named == source.endpoint,
                "the source's primary has moved to {named}"
            );
        }
        // The link does not depend on this connection, which the source may close.
        let asked_at = machine::now();
        let standing = client.as_ref().unwrap_or(&source.client).standing().await;
        if standing.is_err() {
            client = record.source.reach(secret).await.ok().map(|it| it.client);
        }
        let state = ImportState {
            source_keys,
            ..ImportState::default()
        };
        match (report.progress.get(), standing) {
            (Progress::Copied(keys), _) => report.change(|it| {
                *it = ImportState {
                    copied_keys: Some(keys),
                    ..state
                }
            }),
            (Progress::Applied(applied), Ok(standing)) => {
                awaited = awaited.filter(|it| it.0 > applied);
                let lag = awaited.map_or(Duration::ZERO, |it| it.1.elapsed());
                if awaited.is_none() {
                    awaited = Some((standing.offset, Instant::now()));
                    source.was_at(standing.clone(), asked_at.as_millisecond());
                }
                let lag_bytes = Some(standing.offset.saturating_sub(applied));
                report.change(|it| {
                    *it = ImportState {
                        lag_bytes,
                        lag_s: Some(lag.as_secs()),
                        ..state
                    }
                });
            }
            (Progress::Applied(_), Err(error)) => {
                report.change(|it| it.trouble = Some(error.to_string()));
            }
            (Progress::Connecting, _) => report.change(|_| {}),
        }
        sleep(IMPORT_LOOK_PERIOD).await;
    }
}
