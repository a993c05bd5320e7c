//! Wakes the charm when a local process exits, and notices if the kernel has killed the server for lack of memory.

use std::{pin::pin, time::Duration};

use tokio::{
    io::AsyncReadExt as _,
    time::{Instant, sleep, timeout},
};
use tracing::{error, warn};

use crate::{
    daemons::wake::Waker,
    data::last_start::{Kills, LastStart},
    unit::limits::{PEBBLE_QUIET, POLL_MIN, WATCH_PERIOD},
};
use planner::starting::Killer;
use valkey::limits::{SENTINEL_PORT, SERVER_PORT};
use valkey::{Endpoint, Network};
use workload::{Backend as _, Service, ServiceStatus, Workload, machine::memory_kills};

/// How long after a kill by the kernel the end of the server counts as that kill. The kernel does not say whom it has
/// killed, and a large process takes seconds to end.
const KILL_TO_EXIT: Duration = Duration::from_secs(10);

/// Watches one service of the unit at `address`, for as long as this future is polled.
pub(super) async fn watch(
    network: &Network,
    workload: &Workload,
    service: Service,
    address: &str,
    waker: &Waker,
) {
    let port = if service == Service::Server {
        SERVER_PORT
    } else {
        SENTINEL_PORT
    };
    // Pebble logs each request among Valkey's lines. In a pod, a connection therefore says when to ask it.
    let connect = async || {
        let endpoint = Endpoint::new(address, port).ok()?;
        timeout(WATCH_PERIOD, network.idle_connection(&endpoint))
            .await
            .ok()?
            .ok()
    };
    let is_pod = workload.kind().is_pod();
    let is_running = async || {
        workload
            .status(service)
            .await
            .is_ok_and(ServiceStatus::is_running)
    };
    let exited = async || {
        if !is_pod {
            return workload.exited(service).await.is_ok();
        }
        while is_running().await {
            if let Some(mut connection) = connect().await {
                // Nothing was asked, so only the end of the connection comes. A child may keep it open.
                drop(timeout(PEBBLE_QUIET, connection.read_u8()).await);
            }
            sleep(POLL_MIN).await;
        }
        true
    };
    loop {
        if (!is_pod || connect().await.is_some()) && is_running().await {
            let exited = match service {
                Service::Server => server_exited(workload, exited()).await,
                _ => exited().await,
            };
            if exited {
                waker.wake("a local process has exited");
            }
        }
        sleep(WATCH_PERIOD / 4).await;
    }
}

/// Waits for the end of the server. Returns `false` if it cannot be watched.
async fn server_exited(workload: &Workload, exited: impl Future<Output = bool>) -> bool {
    let mut exited = pin!(exited);
    let Some(mut kills) = memory_kills() else {
        return exited.await;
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
        if result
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
        return result;
    }
}
