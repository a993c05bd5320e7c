//! Keeps the write fence of the local primary engaged until the Sentinels confirm the primary, as [`planner::fence`]
//! decides.
//!
//! [`planner::fence`]: planner::fence

use tokio::sync::Notify;
use tracing::{info, warn};

use planner::{
    fence::{Guard, Next, Opinion, Sample},
    limits::FENCE_ENGAGED,
    numbers::min_replicas_to_write,
};
use valkey::{Credentials, PrimaryView, Role};
use workload::{Workload, machine::running_time};

use super::{
    local_server::{Answer, Heard, LocalServer},
    sentinels,
    wake::Waker,
};

/// Keeps the write fence of the local server as it has to be for as long as this future is polled. `replaced` is
/// notified when a Sentinel announces another primary.
pub(super) async fn guard(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
    server: &LocalServer<'_>,
    waker: &Waker,
    replaced: &Notify,
) {
    let mut guard = Guard::default();
    let mut news = server.news();
    let mut order = None;
    loop {
        let heard = tokio::select! {
            biased;
            heard = news.next() => heard,
            () = replaced.notified() => {
                guard.announced();
                server.ask_now();
                continue;
            }
        };
        match heard {
            Heard::Answer(answer) => {
                let sample = sample(&answer);
                let normal_setting = if sample.setting == FENCE_ENGAGED {
                    normal_setting(workload).await
                } else {
                    0
                };
                if guard.observe(running_time(), sample, normal_setting) == Next::Ask {
                    let opinions = opinions(workload, address, credentials).await;
                    guard.heard(running_time(), &opinions);
                }
                if order.is_some_and(|fence| fence == sample.setting && fence != FENCE_ENGAGED) {
                    waker.wake("the write fence was lifted");
                }
            }
            Heard::Silence(silent_for) | Heard::Busy(silent_for) => guard.lost_touch(silent_for),
            Heard::Ended => guard.ended(),
        }
        if guard.order() != order {
            order = guard.order();
            log_order(order);
            server.set_fence(order);
        }
    }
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

/// Asks all Sentinels for their opinion on the local server.
async fn opinions(workload: &Workload, address: &str, credentials: &Credentials) -> Vec<Opinion> {
    let views = sentinels::views(workload, address, credentials).await;
    let opinion = |view: &Option<_>| match view {
        None => Opinion::Silent,
        Some(view) => opinion_of(view, address),
    };
    views.unwrap_or_default().iter().map(opinion).collect()
}

fn opinion_of(view: &PrimaryView, address: &str) -> Opinion {
    Opinion::of(
        view.address.host() == address,
        view.flags.is_down(),
        view.flags.failover_in_progress(),
    )
}
