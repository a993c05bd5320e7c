//! Keeps the write fence of the local primary engaged until the Sentinels confirm the primary, as [`planner::fence`]
//! decides.
//!
//! [`planner::fence`]: planner::fence

use tokio::sync::Notify;
use tracing::{info, warn};

use crate::{
    daemons::wake::Waker,
    data::terms,
    observe::sentinels::{self, opinions},
};
use planner::{
    fence::{Guard, Next, Opinion, Sample},
    limits::FENCE_ENGAGED,
    numbers::min_replicas_to_write,
};
use valkey::{Credentials, Role};
use workload::{Workload, machine::running_time};

use super::{
    heartbeat::Heartbeat,
    local_server::{Answer, Heard, LocalServer},
};

/// Keeps the write fence of the local server as it has to be for as long as this future is polled. `replaced` is
/// notified when a Sentinel announces another primary.
pub(super) async fn guard(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
    server: &LocalServer<'_>,
    heartbeat: &Heartbeat,
    waker: &Waker,
    replaced: &Notify,
) {
    let mut guard = Guard::default();
    let mut news = server.news();
    let mut order = None;
    loop {
        let heard = tokio::select! {
            biased;
            heard = news.next() => Some(heard),
            () = heartbeat.lost.notified() => None,
            () = replaced.notified() => {
                guard.announced();
                server.ask_now();
                continue;
            }
        };
        match heard {
            Some(Heard::Answer(answer)) => {
                heartbeat.adapt(&answer.info);
                let sample = sample(&answer);
                let normal_setting = if sample.setting == FENCE_ENGAGED {
                    normal_setting(workload).await
                } else {
                    0
                };
                let next = guard.observe(running_time(), sample, normal_setting);
                if heartbeat.take_lapse() {
                    guard.lost_contact();
                } else if next == Next::Ask {
                    let opinions = if is_confirmed_by_voters(&answer).await {
                        vec![Opinion::Confirms]
                    } else {
                        opinions(workload, address, credentials).await
                    };
                    guard.heard(running_time(), &opinions);
                }
                if order.is_some_and(|fence| fence == sample.setting && fence != FENCE_ENGAGED) {
                    waker.wake("the write fence was lifted");
                }
            }
            Some(Heard::Silence(silent_for) | Heard::Busy(silent_for)) => {
                guard.lost_touch(silent_for);
            }
            Some(Heard::Ended) => guard.ended(),
            None => {}
        }
        heartbeat.require(guard.needed());
        if heartbeat.take_lapse() {
            guard.lost_contact();
        }
        if guard.order() != order {
            order = guard.order();
            log_order(order);
            server.set_fence(order);
        }
    }
}

/// Returns whether the local elector has just heard from a majority that it follows this primary. What the Sentinels
/// think does not matter then: they cannot replace it.
async fn is_confirmed_by_voters(answer: &Answer) -> bool {
    let Ok(report) = answer.client.report(&["server", "replication"]).await else {
        return false;
    };
    let statement = terms::decode(&report.statement);
    statement.is_some_and(|it| it.is_confirmed_at(report.info.uptime_s))
}

fn log_order(order: Option<u64>) {
    match order {
        None => {}
        Some(FENCE_ENGAGED) => {
            warn!("Engaging the write fence until the Sentinels confirm this primary");
        }
        Some(fence) => info!(fence, "Lifting the write fence"),
    }
}

/// Returns what the fence's rules need to know of an answer.
fn sample(answer: &Answer) -> Sample {
    Sample {
        primary: answer.info.role == Role::Primary,
        setting: answer.fence,
        good: answer.info.good_replicas.unwrap_or(0),
    }
}

/// Returns the normal setting of the fence for the number of known Sentinels.
async fn normal_setting(workload: &Workload) -> u64 {
    let others = sentinels::known(workload).await.unwrap_or_default().len();
    u64::try_from(min_replicas_to_write(others + 1)).unwrap_or(0)
}
