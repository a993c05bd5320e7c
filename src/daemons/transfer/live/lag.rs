//! Measures how far a live import is behind its source.

use std::{convert::Infallible, time::Duration};

use anyhow::ensure;
use tokio::time::{Instant, sleep};

use crate::{data::import_files::ImportState, unit::limits::IMPORT_LOOK_PERIOD};
use valkey::import::{Move, Progress, Reached, Secret};
use workload::machine;

use super::Report;

/// The age of the oldest write that may be missing.
struct Lag {
    /// An offset that the source has had. It stays until it is applied.
    awaited: Option<u64>,
    /// The writes up to that offset may be missing since then.
    since: Instant,
}

impl Lag {
    fn new() -> Self {
        Self {
            awaited: None,
            since: Instant::now(),
        }
    }

    /// Takes the source's present offset as the next to await, if the last one is `applied`. Returns whether it has.
    fn observe(&mut self, applied: u64, of_source: u64) -> bool {
        match self.awaited {
            Some(offset) if offset > applied => return false,
            Some(_) => self.since = Instant::now(),
            // The writes that the source has kept during the copy are as old as the attempt.
            None => {}
        }
        self.awaited = Some(of_source);
        true
    }

    fn behind(&self, applied: u64) -> Duration {
        let missing = self.awaited.filter(|offset| *offset > applied);
        missing.map_or(Duration::ZERO, |_| self.since.elapsed())
    }
}

/// Measures progress and lag. Ends when the source's Sentinels name another primary.
pub(super) async fn measure(
    record: &Move,
    secret: &Secret,
    source: &Reached,
    report: &Report,
) -> anyhow::Result<Infallible> {
    let mut client = None;
    let source_keys = source.client.content().await.ok().map(|it| it.total());
    let mut lag = Lag::new();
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
                if lag.observe(applied, standing.offset) {
                    source.was_at(standing.clone(), asked_at.as_millisecond());
                }
                let lag_bytes = Some(standing.offset.saturating_sub(applied));
                report.change(|it| {
                    *it = ImportState {
                        lag_bytes,
                        lag_s: Some(lag.behind(applied).as_secs()),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_writes_from_during_the_copy_count_as_lag() {
        let (mut lag, mut idle) = (Lag::new(), Lag::new());
        sleep(Duration::from_secs(60)).await;
        idle.observe(100, 100);
        assert_eq!(idle.behind(100), Duration::ZERO);
        for (applied, of_source, expected_s) in
            [(100, 900, 60), (500, 910, 61), (900, 920, 0), (910, 930, 1)]
        {
            lag.observe(applied, of_source);
            assert_eq!(lag.behind(applied).as_secs(), expected_s, "{applied}");
            sleep(Duration::from_secs(1)).await;
        }
    }
}
