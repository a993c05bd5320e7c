//! Slows writes down before a switchover.
//!
//! A saturated primary can outrun its replicas. Clients would then wait for the whole difference at once, or in vain.
//! Many short pauses cost them less. Each one ends by itself, and the steps that follow report any trouble.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::ServerClient;
use crate::limits::{SWITCHOVER_BEHIND_BYTES, SWITCHOVER_BRAKE_MAX, SWITCHOVER_BRAKE_MIN};

/// Pauses the writes of a primary while the target of a switchover is behind.
pub(super) struct Brake<'a> {
    from: &'a ServerClient,
    to: &'a ServerClient,
    /// Length of the next pause.
    pause: Duration,
}

impl<'a> Brake<'a> {
    pub(super) const fn new(from: &'a ServerClient, to: &'a ServerClient) -> Self {
        Self {
            from,
            to,
            pause: SWITCHOVER_BRAKE_MIN,
        }
    }

    /// Keeps the target close while `work` runs.
    pub(super) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        loop {
            let round = async {
                sleep(SWITCHOVER_BRAKE_MIN).await;
                Box::pin(self.pause_while_behind()).await;
            };
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = round => {}
            }
        }
    }

    /// Slows writes down until the target is close, makes no progress, or `limit` is over.
    pub(super) async fn catch_up(&mut self, limit: Duration) {
        let _ = tokio::time::timeout(limit, Box::pin(self.pause_while_behind())).await;
    }

    /// Returns `None` if it gives up.
    async fn pause_while_behind(&mut self) -> Option<()> {
        let mut now = self.offsets().await?;
        let (mut before, mut since) = (now, Instant::now());
        while now.0.saturating_sub(now.1) > SWITCHOVER_BEHIND_BYTES {
            // Not after each pause: a single stall of the target says nothing about its speed.
            if since.elapsed() >= SWITCHOVER_BRAKE_MAX {
                let (sent, applied) = (
                    now.0.saturating_sub(before.0),
                    now.1.saturating_sub(before.1),
                );
                if applied == 0 && self.pause == SWITCHOVER_BRAKE_MAX {
                    return None;
                }
                if applied.saturating_sub(sent) <= sent / 2 {
                    self.pause = (self.pause * 2).min(SWITCHOVER_BRAKE_MAX);
                }
                (before, since) = (now, Instant::now());
            }
            self.from.client_pause_write(self.pause).await.ok()?;
            sleep(self.pause).await;
            now = self.offsets().await?;
            self.from.end_expired_pause().await.ok()?;
        }
        Some(())
    }

    /// Returns the offsets of the primary and of the target, in bytes.
    async fn offsets(&self) -> Option<(u64, u64)> {
        let (old, new) = tokio::try_join!(self.from.replication(), self.to.replication()).ok()?;
        Some((old.offset, new.offset))
    }
}
