//! Slows writes down before a switchover.
//!
//! A saturated primary can outrun its replicas. Clients would then wait for the whole difference at once, or in vain.
//! Many short pauses cost them less. Each one ends by itself, and the steps that follow report any trouble.
//!
//! The last of these pauses becomes the switchover's own. A pause that does not suit only ends, and the next one is tried.

use std::{ops::Range, time::Duration};

use futures::future::join_all;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::ServerClient;
use crate::limits::{
    SWITCHOVER_BEHIND_BYTES, SWITCHOVER_BRAKE_MAX, SWITCHOVER_BRAKE_MIN, SWITCHOVER_BRAKE_TRIAL,
    SWITCHOVER_DISK_PATIENCE, SWITCHOVER_PAUSE_LIMIT, SWITCHOVER_POLL, SWITCHOVER_SYNC_LIMIT,
};

/// Pauses the writes of a primary while the target of a switchover is behind.
pub(super) struct Brake<'a> {
    from: &'a ServerClient,
    to: &'a ServerClient,
    pace: Pace,
    /// The last pause, until the waiting writes were let through.
    paused: Option<Range<Instant>>,
}

impl<'a> Brake<'a> {
    pub(super) const fn new(from: &'a ServerClient, to: &'a ServerClient) -> Self {
        Self {
            from,
            to,
            pace: Pace::SHORTEST,
            paused: None,
        }
    }

    /// Keeps the target close while `work` runs.
    pub(super) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);
        loop {
            let round = async {
                self.release().await;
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

    /// If the target is far behind, slows writes down until it has them all, makes no progress, or `limit` is over.
    ///
    /// Writes may still wait then, so [`Self::during`] or [`Self::hold`] should follow.
    pub(super) async fn catch_up(&mut self, limit: Duration) {
        let _ = timeout(limit, Box::pin(self.pause_while_behind())).await;
    }

    /// Returns during a pause in which the target has all writes and no disk is busy, so that `FAILOVER` has nothing to
    /// wait for. Gives up like [`Self::catch_up`]. Returns how long clients have been waiting.
    ///
    /// A Sentinel stores its configuration before it tells clients of a new primary. Behind the append-only file of a
    /// saturated server, that was measured to take up to a second.
    pub(super) async fn hold(
        &mut self,
        others: &[Option<ServerClient>],
        limit: Duration,
    ) -> Duration {
        let servers = [self.from, self.to].into_iter();
        let servers: Vec<_> = servers.chain(others.iter().flatten()).collect();
        let _ = timeout(limit, Box::pin(self.pause_until_synced(&servers))).await;
        let waited = |it: &Range<Instant>| it.end.min(Instant::now()) - it.start;
        self.paused.as_ref().map_or(Duration::ZERO, waited)
    }

    /// Returns `None` if it gives up.
    async fn pause_while_behind(&mut self) -> Option<()> {
        self.release().await?;
        let (old, new) = tokio::try_join!(self.from.replication(), self.to.replication()).ok()?;
        if old.offset.saturating_sub(new.offset) > SWITCHOVER_BEHIND_BYTES {
            self.pause_until_synced(&[]).await?;
        }
        Some(())
    }

    /// Pauses again and again until the target has all writes, and the disks of `servers` are idle or have had their
    /// time. Returns `None` if it gives up.
    async fn pause_until_synced(&mut self, servers: &[&ServerClient]) -> Option<()> {
        let patience = Instant::now() + SWITCHOVER_DISK_PATIENCE;
        let mut target = Progress::new(Instant::now());
        loop {
            self.release().await?;
            let (mut end, sent) = self.pause(self.pace.pause).await?;
            target.begin_pause(Instant::now(), sent);
            loop {
                let offset = self.to.replication().await.ok()?.offset;
                if offset >= sent {
                    self.pace = Pace::SHORTEST;
                    if end > patience || !is_any_disk_busy(servers).await {
                        return Some(());
                    }
                }
                let now = Instant::now();
                target.observe(now, offset);
                if now < end {
                    sleep(SWITCHOVER_POLL).await;
                } else if target.is_about_to_finish(now) {
                    (end, _) = self.pause(SWITCHOVER_BRAKE_MIN).await?;
                } else {
                    break;
                }
            }
            if target.moved.elapsed() >= SWITCHOVER_PAUSE_LIMIT {
                return None;
            }
            self.pace.adapt(Instant::now(), target.outrun_by());
        }
    }

    /// Begins or extends a pause. Returns its end, and the primary's offset during it.
    async fn pause(&mut self, length: Duration) -> Option<(Instant, u64)> {
        // Also before the request, because this future may be dropped during it.
        let start = self
            .paused
            .as_ref()
            .map_or_else(Instant::now, |it| it.start);
        self.paused = Some(start..Instant::now() + length);
        // One after the other on one connection, without a round trip between them.
        let (paused, info) = tokio::join!(
            biased;
            self.from.client_pause_write(length),
            self.from.replication()
        );
        paused.ok()?;
        let end = self.paused.insert(start..Instant::now() + length).end;
        Some((end, info.ok()?.offset))
    }

    /// Waits for the end of the last pause and lets the waiting writes through, so that pauses do not add up.
    async fn release(&mut self) -> Option<()> {
        if let Some(paused) = &self.paused {
            sleep_until(paused.end).await;
            self.from.end_expired_pause().await.ok()?;
            self.paused = None;
        }
        Some(())
    }
}

/// How the target's offset follows the primary's from pause to pause.
struct Progress {
    /// The target's offset.
    applied: u64,
    /// When the target last advanced or had all writes.
    moved: Instant,
    /// When this pause began.
    begun: Instant,
    /// The primary's offset during this pause.
    sent: u64,
    /// The primary's offset during the pause before; the highest possible one if there was none.
    sent_before: u64,
}

impl Progress {
    const fn new(now: Instant) -> Self {
        Self {
            applied: 0,
            moved: now,
            begun: now,
            sent: u64::MAX,
            sent_before: u64::MAX,
        }
    }

    const fn begin_pause(&mut self, now: Instant, sent: u64) {
        (self.begun, self.sent_before, self.sent) = (now, self.sent, sent);
    }

    const fn observe(&mut self, now: Instant, offset: u64) {
        if offset > self.applied || offset >= self.sent {
            (self.applied, self.moved) = (offset, now);
        }
    }

    /// Returns whether only the writes since the last pause are missing, and they arrive. No later pause would be
    /// shorter than an extension of this one.
    fn is_about_to_finish(&self, now: Instant) -> bool {
        (self.sent_before..self.sent).contains(&self.applied)
            && now - self.moved < SWITCHOVER_BRAKE_MIN
            && now - self.begun < SWITCHOVER_BRAKE_MAX
    }

    /// Returns how many bytes the target is behind, if longer pauses would help. They do not if it stands still.
    fn outrun_by(&self) -> Option<u64> {
        let is_outrun = self.applied < self.sent_before && self.moved >= self.begun;
        is_outrun.then(|| self.sent.saturating_sub(self.applied))
    }
}

/// The shortest pauses with which the target catches up in time.
struct Pace {
    pause: Duration,
    /// Since when pauses of this length are being tried, and how many bytes the target was behind then.
    trial: Option<(Instant, u64)>,
}

impl Pace {
    const SHORTEST: Self = Self {
        pause: SWITCHOVER_BRAKE_MIN,
        trial: None,
    };

    /// Takes note of how far the target is behind after a pause; `None` if the length of pauses is not the reason.
    fn adapt(&mut self, now: Instant, behind_bytes: Option<u64>) {
        let Some(behind) = behind_bytes else {
            self.trial = None;
            return;
        };
        let (since, before) = *self.trial.get_or_insert((now, behind));
        let tried = now - since;
        let gained = u128::from(before.saturating_sub(behind));
        let is_in_time = gained * (SWITCHOVER_SYNC_LIMIT / 2).as_millis()
            >= u128::from(behind) * tried.as_millis();
        if tried >= SWITCHOVER_BRAKE_TRIAL && !is_in_time {
            self.pause = (self.pause * 2).min(SWITCHOVER_BRAKE_MAX);
            self.trial = Some((now, behind));
        }
    }
}

/// Returns whether a server says that it waits for its disk. One that is silent or far away holds nobody up.
async fn is_any_disk_busy(servers: &[&ServerClient]) -> bool {
    let asked = servers
        .iter()
        .map(|server| timeout(SWITCHOVER_BRAKE_MIN, server.info()));
    let answers = join_all(asked).await;
    let mut infos = answers.iter().flatten().flatten();
    infos.any(|info| info.persistence.aof_fsync_pending)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the longest pause in ms, and the seconds until a target that is 100 MB behind has caught up. Between
    /// two pauses, the primary takes 100 ms for 10 MB.
    fn brake(target_bytes_per_ms: u64) -> (u128, u64) {
        let (mut pace, start) = (Pace::SHORTEST, Instant::now());
        let (mut behind, mut elapsed) = (100_000_000_u64, Duration::ZERO);
        while behind > 0 && elapsed < SWITCHOVER_SYNC_LIMIT * 2 {
            let round = pace.pause + Duration::from_millis(100);
            let applied = target_bytes_per_ms * u64::try_from(round.as_millis()).unwrap();
            (behind, elapsed) = (
                (behind + 10_000_000).saturating_sub(applied),
                elapsed + round,
            );
            pace.adapt(start + elapsed, Some(behind));
        }
        (pace.pause.as_millis(), elapsed.as_secs())
    }

    #[test]
    fn a_pause_is_extended_for_the_last_writes_and_lengthened_for_a_target_that_is_outrun() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        for (case, offset, seen_ms, now_ms, extended, outrun_by) in [
            ("the last writes arrive", 150, 110, 115, true, None),
            ("they have stopped", 150, 110, 130, false, None),
            ("they take too long", 150, 340, 345, false, None),
            ("all have arrived", 200, 110, 115, false, None),
            ("older writes arrive", 80, 110, 115, false, Some(120)),
            ("nothing arrives", 50, 110, 115, false, None),
        ] {
            let mut target = Progress::new(start);
            target.begin_pause(at(0), 100);
            target.observe(at(10), 50);
            target.begin_pause(at(100), 200);
            target.observe(at(seen_ms), offset);
            assert_eq!(target.is_about_to_finish(at(now_ms)), extended, "{case}");
            assert_eq!(target.outrun_by(), outrun_by, "{case}");
        }
    }

    #[test]
    fn pauses_are_as_short_as_the_speed_of_the_target_allows() {
        for (bytes_per_ms, longest_ms) in
            [(200_000, 15), (100_000, 30), (70_000, 120), (50_000, 240)]
        {
            let (pause_ms, seconds) = brake(bytes_per_ms);
            assert_eq!(pause_ms, longest_ms, "{bytes_per_ms}");
            assert!(
                seconds < SWITCHOVER_SYNC_LIMIT.as_secs(),
                "{bytes_per_ms}: {seconds} s"
            );
        }
    }
}
