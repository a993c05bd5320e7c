//! Finds out what `INFO` does not tell: whether the storage takes the elector's writes, and whether the server is paused.

use std::cell::Cell;

use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tracing::{info, warn};

use crate::unit::{
    connections::server_client,
    context::PRIVATE,
    limits::{ELECTOR_CHECKUP_PERIOD, PAUSE_NOTICED},
};
use workload::Backend as _;

use super::Gateway;

/// The results of the latest checks.
#[derive(Default)]
pub(super) struct Checkup {
    /// Whether the last write to the storage has failed.
    pub storage_fails: Cell<bool>,
    /// When the check of the storage that has ended last began.
    storage_checked: Cell<Option<Instant>>,
    storage_wanted: Notify,
    /// When the check began that has found the server paused.
    paused: Cell<Option<Instant>>,
}

impl Checkup {
    /// Checks for as long as this future is polled, while the option is on.
    pub(super) async fn run(&self, gateway: &Gateway) {
        tokio::join!(self.check_storage(gateway), self.check_pause(gateway));
    }

    /// Returns whether the storage was checked after `time`. If it was not, that happens at once.
    pub(super) fn has_checked_storage_since(&self, time: Instant) -> bool {
        let has = self.storage_checked.get() >= Some(time);
        if !has {
            self.storage_wanted.notify_one();
        }
        has
    }

    /// Returns whether the server holds back writes. It has answered everything else since `answers_since`, so it was not
    /// frozen.
    pub(super) fn is_paused(&self, answers_since: Instant) -> bool {
        self.paused.get() >= Some(answers_since)
    }

    async fn check_storage(&self, gateway: &Gateway) {
        let path = gateway.workload.layout().term_probe();
        loop {
            let begun = Instant::now();
            let written = if gateway.file().orders.era.is_on() {
                gateway.workload.write(&path, b".", PRIVATE).await
            } else {
                Ok(())
            };
            match (self.storage_fails.replace(written.is_err()), written) {
                (false, Err(error)) => {
                    warn!(%error, "The storage takes no writes, so this unit cannot vote");
                }
                (true, Ok(())) => info!("The storage takes writes again"),
                _ => {}
            }
            self.storage_checked.set(Some(begun));
            tokio::select! {
                biased;
                () = self.storage_wanted.notified() => {}
                () = sleep(ELECTOR_CHECKUP_PERIOD) => {}
            }
        }
    }

    async fn check_pause(&self, gateway: &Gateway) {
        loop {
            let file = gateway.file();
            let client = if file.orders.era.is_on() {
                server_client(&file.address, &gateway.credentials())
                    .await
                    .ok()
            } else {
                None
            };
            let Some(client) = client else {
                self.paused.set(None);
                sleep(ELECTOR_CHECKUP_PERIOD).await;
                continue;
            };
            loop {
                let begun = Instant::now();
                let is_paused = client.is_paused(PAUSE_NOTICED).await;
                self.paused
                    .set(matches!(is_paused, Ok(true)).then_some(begun));
                if is_paused != Ok(true) {
                    sleep(ELECTOR_CHECKUP_PERIOD).await;
                }
                if is_paused != Ok(false) || !gateway.file().orders.era.is_on() {
                    break;
                }
            }
        }
    }
}
