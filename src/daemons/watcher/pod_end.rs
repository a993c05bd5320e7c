//! Begins the graceful shutdown as soon as the pod ends. Juju's hook `stop` may come after Pebble has stopped waiting.

use std::future::pending;

use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::unit::limits::POD_END_POLL;
use workload::{
    Backend as _, Workload,
    limits::{POD_GRACE_LIMIT, POD_STOP_LIMIT},
    machine,
};

/// Does nothing outside of a pod.
pub(super) async fn guard(workload: &Workload) {
    let Workload::Pebble(pebble) = workload else {
        return pending().await;
    };
    let mut was_ending = false;
    loop {
        let is_ending = pebble.is_ending();
        if is_ending && !was_ending {
            info!("The pod is ending");
            run_offline(workload, "graceful-shutdown").await;
        }
        was_ending = is_ending;
        sleep(POD_END_POLL).await;
    }
}

/// Runs a command of the charm's program that decides from the state of the last hook.
pub(super) async fn run_offline(workload: &Workload, command: &str) {
    let file = workload.layout().offline_state_file();
    let run = machine::run_charm(vec![command.into(), "--file".into(), file.into()]);
    match timeout(POD_GRACE_LIMIT + POD_STOP_LIMIT, run).await {
        // It logs its own errors.
        Ok(Ok(_)) => {}
        Ok(Err(error)) => warn!(command, %error, "Cannot run the charm's program"),
        Err(_) => warn!(command, "The charm's program has not finished in time"),
    }
}
