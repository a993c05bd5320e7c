//! Measures how long a failover took, on the unit that it promotes.
//!
//! Even without clients, a primary sends its replicas the Sentinels' messages more than once per second. The offset of a
//! replica therefore stands still from the failure on. A primary with a full disk goes on sending them, and only
//! Sentinel knows since when it has failed.

use std::{cell::Cell, time::Duration};

use tracing::warn;

use crate::{
    data::history::Promotion,
    unit::{connections::sentinel_client, context::unix_now},
};
use planner::detection::is_only_ping;
use valkey::{
    Credentials, Role, ServerInfo,
    events::{InstanceEvent, InstanceKind, SentinelEvent},
};
use workload::{Backend as _, Workload, machine::running_time};

use super::local_server::{Heard, News};

/// What the watcher knows of the primary's failure.
#[derive(Default)]
pub(super) struct Outage {
    /// Since when the local Sentinel considers the primary down.
    since: Cell<Option<Duration>>,
    /// Whether the watcher itself is promoting the local server, or has just done so.
    pub(super) by_watcher: Cell<bool>,
}

impl Outage {
    /// Follows an announcement of the Sentinel at `address`.
    pub(super) fn observe(&self, event: &SentinelEvent, address: &str) {
        match event {
            SentinelEvent::Instance {
                what,
                kind: InstanceKind::Primary,
                ..
            } => match what {
                InstanceEvent::SubjectivelyDown => self.since.set(Some(running_time())),
                InstanceEvent::SubjectivelyUp | InstanceEvent::Reset => self.clear(),
                _ => {}
            },
            SentinelEvent::SwitchPrimary { to, .. } if to.host() != address => self.clear(),
            _ => {}
        }
    }

    pub(super) fn clear(&self) {
        self.since.set(None);
    }

    /// Ends the outage, and returns when it began: the detection time before Sentinel announced it.
    async fn take(&self, address: &str, credentials: &Credentials) -> Option<Duration> {
        let announced = self.since.take()?;
        let sentinel = sentinel_client(address, credentials).await.ok()?;
        let detection = Duration::from_millis(sentinel.primary().await.ok()??.down_after_ms);
        announced.checked_sub(detection)
    }
}

/// What the local replica has received from a primary that serves.
#[derive(Default)]
struct Received {
    /// Its replication id and offset at the last look.
    place: Option<(String, u64)>,
    /// When the last data came. It is unknown if the watcher has started during the outage.
    at: Option<Duration>,
}

impl Received {
    fn note(&mut self, info: &ServerInfo, now: Duration) {
        let is_linked = info.link.as_ref().is_some_and(|it| it.up);
        let has_data = match self.place.replace((info.replid.clone(), info.offset)) {
            Some((id, offset)) if id == info.replid => {
                info.offset > offset && !is_only_ping(offset, info.offset)
            }
            // A restart of the server changes its place, too.
            _ => is_linked,
        };
        if has_data || is_linked && self.at.is_none() {
            self.at = Some(now);
        }
    }
}

/// Records each promotion of the local server for the failover history, for as long as this future is polled.
pub(super) async fn measure(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
    mut news: News,
    outage: &Outage,
) {
    let mut received = Received::default();
    loop {
        let Heard::Answer(answer) = news.next().await else {
            continue;
        };
        let (info, now) = (&answer.info, running_time());
        if info.role == Role::Replica {
            received.note(info, now);
        } else if let Some(since) = std::mem::take(&mut received).at {
            let failed = outage.take(address, credentials).await;
            let since = failed.unwrap_or(since).min(since);
            let promotion = Promotion {
                history: info.replid.clone(),
                at: unix_now(),
                by_watcher: outage.by_watcher.take(),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_begins_with_the_last_data_of_a_primary() {
        let cases = [
            (&[("a", 100, "up"), ("a", 300, "down")][..], Some(1)),
            (&[("a", 100, "up"), ("a", 114, "up")], Some(0)),
            (&[("a", 100, "up"), ("b", 1, "down")], Some(0)),
            (&[("a", 100, "down"), ("a", 100, "down")], None),
        ];
        for (looks, expected) in cases {
            let mut received = Received::default();
            for (second, (id, offset, link)) in (0..).zip(looks) {
                let text = format!(
                    "role:slave\nmaster_replid:{id}\nslave_repl_offset:{offset}\nmaster_link_status:{link}\n"
                );
                let info = ServerInfo::parse(&text).unwrap();
                received.note(&info, Duration::from_secs(second));
            }
            assert_eq!(received.at, expected.map(Duration::from_secs), "{looks:?}");
        }
    }
}
