//! Measures how long a failover took, on the unit that it promotes.
//!
//! Even without clients, a primary sends its replicas the Sentinels' messages more than once per second. The offset of a
//! replica therefore stands still from the failure on.

use tracing::warn;

use crate::{context::unix_now, history::Promotion};
use valkey::Role;
use workload::{Backend as _, Workload, machine::running_time};

use super::local_server::{Heard, News};

/// Records each promotion of the local server for the failover history, for as long as this future is polled.
pub(super) async fn measure(workload: &Workload, mut news: News) {
    // The offset of the replica, and when it got there.
    let mut received = None;
    loop {
        let Heard::Answer(answer) = news.next().await else {
            continue;
        };
        let (info, now) = (&answer.info, running_time());
        if info.role == Role::Replica {
            if received.is_none_or(|(offset, _)| offset != info.offset) {
                received = Some((info.offset, now));
            }
        } else if let Some((_, since)) = received.take() {
            let promotion = Promotion {
                history: info.replid.clone(),
                at: unix_now(),
                silence_ms: u64::try_from(now.saturating_sub(since).as_millis())
                    .unwrap_or(u64::MAX),
            };
            let bytes = serde_json::to_vec(&promotion).unwrap_or_default();
            if let Err(error) = workload
                .write(&workload.layout().promotion(), &bytes, 0o600)
                .await
            {
                warn!(error = %error, "Cannot record how long the failover took");
            }
        }
    }
}
