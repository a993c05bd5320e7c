//! Slows writes down before a primary loses the replicas that it needs.
//!
//! Valkey never waits for replicas. It disconnects one that falls too far behind, and that replica copies all data
//! again. Without enough replicas, the write fence then refuses all writes for minutes.

use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use crate::unit::limits::{FLOW_CONTROL_PAUSE, FLOW_CONTROL_REPORT};
use planner::limits::TARGET_SILENCE_MAX_S;
use valkey::ServerInfo;

use super::local_server::{Heard, News};

/// Listens to the news from the local server for as long as this future is polled.
pub(super) async fn guard(mut news: News) {
    let mut next_report = Instant::now();
    loop {
        let Heard::Answer(answer) = news.next().await else {
            continue;
        };
        // The buffer is at least as large as the backlog, so the server is rarely asked for it.
        if excessive_lag(&answer.info, answer.fence, answer.info.backlog_bytes).is_none() {
            continue;
        }
        let buffer_bytes = answer.client.replica_buffer_bytes().await.ok().flatten();
        let Some(behind_bytes) =
            buffer_bytes.and_then(|it| excessive_lag(&answer.info, answer.fence, it))
        else {
            continue;
        };
        if Instant::now() >= next_report {
            warn!(
                behind_bytes,
                "Slowing writes down, because the replicas cannot keep up"
            );
            next_report = Instant::now() + FLOW_CONTROL_REPORT;
        }
        let paused = answer.client.client_pause_write(FLOW_CONTROL_PAUSE).await;
        sleep(FLOW_CONTROL_PAUSE).await;
        // The waiting writes get through before the next pause begins.
        if let Err(error) = paused.and(answer.client.end_expired_pause().await) {
            debug!(error = %error, "Cannot pause writes");
        }
    }
}

/// Returns how many bytes the slowest of the `needed` best replicas is behind, if that fills a quarter of its buffer:
/// half of what it may fill for long. Replicas that are silent or not needed slow nobody down.
fn excessive_lag(info: &ServerInfo, needed: u64, buffer_bytes: u64) -> Option<u64> {
    let mut lags: Vec<u64> = info
        .replicas
        .iter()
        .filter(|replica| replica.is_streaming() && replica.lag_s <= TARGET_SILENCE_MAX_S)
        .map(|replica| info.offset.saturating_sub(replica.offset))
        .collect();
    lags.sort_unstable();
    let lag = *lags.get(usize::try_from(needed).ok()?.checked_sub(1)?)?;
    (lag > buffer_bytes / 4).then_some(lag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_living_replicas_that_the_fence_needs_slow_writes_down() {
        // Each replica with the MiB that it is behind and the seconds since its last acknowledgement.
        for (replicas, needed, expected) in [
            ([(100, 0), (100, 0)], 1, None),
            ([(300, 0), (200, 0)], 1, Some(200)),
            ([(300, 0), (0, 0)], 1, None),
            ([(300, 0), (0, 0)], 2, Some(300)),
            ([(300, 0), (0, 9)], 1, Some(300)),
            ([(300, 9), (300, 9)], 1, None),
            ([(300, 0), (300, 0)], 0, None),
            ([(300, 0), (300, 0)], planner::limits::FENCE_ENGAGED, None),
        ] {
            let end = 1_u64 << 30;
            let lines = replicas.map(|(mib, lag)| {
                let offset = end - (mib << 20);
                format!("slave0:ip=10.0.0.1,port=6379,state=online,offset={offset},lag={lag}\n")
            });
            let text = format!("role:master\nmaster_repl_offset:{end}\n{}", lines.concat());
            let lag = excessive_lag(&ServerInfo::parse(&text).unwrap(), needed, 512 << 20);
            assert_eq!(
                lag.map(|bytes| bytes >> 20),
                expected,
                "{replicas:?} {needed}"
            );
        }
    }
}
