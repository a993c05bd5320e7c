//! Wakes the charm when a local process exits, and notices if the kernel has killed the server for lack of memory.

use std::{pin::pin, time::Duration};

use tokio::time::{Instant, sleep, timeout};
use tracing::{error, warn};

use crate::{
    last_start::{Kills, LastStart},
    limits::WATCH_PERIOD,
};
use planner::starting::Killer;
use workload::{Backend as _, Service, ServiceStatus, Workload, machine::memory_kills};

use super::wake::Waker;

/// How long after a kill by the kernel the end of the server counts as that kill. The kernel does not say whom it has
/// killed, and a large process takes seconds to end.
const KILL_TO_EXIT: Duration = Duration::from_secs(10);

/// Watches one service, for as long as this future is polled.
pub(super) async fn watch(workload: &Workload, service: Service, waker: &Waker) {
    loop {
        let status = workload.status(service).await;
        if status.is_ok_and(ServiceStatus::is_running) {
            let exited = match service {
                Service::Server => server_exited(workload).await,
                _ => workload.exited(service).await.is_ok(),
            };
            if exited {
                waker.wake("a local process has exited");
            }
        }
        sleep(WATCH_PERIOD / 4).await;
    }
}

/// Waits for the end of the server. Returns `false` if it cannot be watched.
async fn server_exited(workload: &Workload) -> bool {
    let mut exited = pin!(workload.exited(Service::Server));
    let Some(mut kills) = memory_kills() else {
        return exited.await.is_ok();
    };
    let mark = LastStart::mark(workload).await;
    let mut killed_at = None;
    loop {
        let ended = timeout(WATCH_PERIOD, &mut exited).await;
        if let Some(now) = memory_kills().filter(|now| *now != kills) {
            (kills, killed_at) = (now, Some(Instant::now()));
        }
        let Ok(result) = ended else {
            continue;
        };
        // A server that ends by itself says so last.
        if result.is_ok()
            && killed_at.is_some_and(|at: Instant| at.elapsed() < KILL_TO_EXIT)
            && !workload
                .log_since(mark.unwrap_or_default())
                .await
                .ends_with("bye bye...")
        {
            error!("The kernel has killed the server for lack of memory");
            if let Err(error) = Kills::add(workload, mark, Killer::Kernel).await {
                warn!(error = format!("{error:#}"), "Cannot record the kill");
            }
        }
        return result.is_ok();
    }
}
