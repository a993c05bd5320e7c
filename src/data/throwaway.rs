//! Runs a throw-away server, to try out backups and modules.

use anyhow::{bail, ensure};
use tokio::time::{Instant, sleep};

use crate::unit::{
    connections::endpoint,
    limits::{BACKUP_POLL, SCRATCH_MEMORY_MIN_BYTES, SCRATCH_START_LIMIT},
};
use valkey::{import::PrivateClient, limits::SERVER_PORT};
use workload::Scratch;

/// Runs a throw-away server for the duration of `work`.
pub(crate) async fn with_server<T>(
    scratch: &Scratch<'_>,
    settings: &str,
    memory_bytes: u64,
    work: impl AsyncFnOnce(PrivateClient) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let used = async {
        let begun = Instant::now();
        let socket = loop {
            sleep(BACKUP_POLL).await;
            match scratch.connect().await {
                Ok(socket) => break socket,
                Err(error) => ensure!(
                    begun.elapsed() < SCRATCH_START_LIMIT,
                    "the throw-away server does not start: {error}"
                ),
            }
        };
        let result =
            work(PrivateClient::over(socket, endpoint("throw-away-server", SERVER_PORT)?).await?)
                .await;
        if result.is_err() {
            // If the server has ended, its log says more.
            sleep(BACKUP_POLL).await;
        }
        result
    };
    tokio::select! {
        log = Box::pin(scratch.run(settings, memory_bytes.saturating_add(SCRATCH_MEMORY_MIN_BYTES))) => bail!("the throw-away server ended: {}", log?),
        result = Box::pin(used) => result,
    }
}
