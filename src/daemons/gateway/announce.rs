//! Tells the Sentinels of an elected primary, so that their clients find it.

use std::{cell::Cell, time::Duration};

use tokio::time::Instant;
use tracing::debug;

use crate::unit::{
    connections::{endpoint, sentinel_client},
    limits::{GATEWAY_ASK_LIMIT, WATCH_PERIOD},
};
use valkey::{
    limits::{SENTINEL_PORT, SERVER_PORT},
    switchover,
};

use super::{Gateway, within};

/// Tells the Sentinels of the local server while it is the `established` primary, for as long as this future is polled.
///
/// Not earlier: the watcher kills a frozen primary that the Sentinels have replaced, and that must not cost a copy.
pub(super) async fn run(gateway: &Gateway, established: &Cell<bool>) {
    let mut due = Instant::now();
    loop {
        gateway.pause().await;
        if !established.get() {
            due = Instant::now();
        }
        if !established.get() || Instant::now() < due {
            continue;
        }
        let (file, credentials) = (gateway.file(), gateway.credentials());
        let named = within(GATEWAY_ASK_LIMIT, async {
            anyhow::Ok(
                sentinel_client(&file.address, &credentials)
                    .await?
                    .primary_address()
                    .await?,
            )
        });
        let mut pause: Duration = WATCH_PERIOD;
        if let Ok(own) = endpoint(&file.address, SERVER_PORT)
            && named.await.flatten().as_ref() != Some(&own)
        {
            let sentinels: Vec<_> = file
                .hosts
                .values()
                .filter_map(|it| endpoint(it, SENTINEL_PORT).ok())
                .collect();
            if let Err(error) = switchover::proclaim(&own, &sentinels, &credentials).await {
                debug!(%error, "Cannot tell the Sentinels of the elected primary");
                pause = GATEWAY_ASK_LIMIT;
            }
        }
        due = Instant::now() + pause;
    }
}
