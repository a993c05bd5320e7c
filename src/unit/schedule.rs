//! Decides when the charm reconciles again without an event. This code is pure, so that the simulation can use it, too.
//!
//! Juju, a Sentinel or the end of a process announces most of the changes that a unit waits for. The scheduled
//! reconcile covers the rest. Its pauses grow while the same thing is pending, so that an application that stays
//! degraded costs its controller next to nothing. While nothing is pending, it waits for the next deadline, if any.

use std::fmt;

use super::limits::{WAKE_PAUSE_MAX, WAKE_PAUSE_MIN};

/// Stands for what is pending while the charm only waits for a deadline.
const DEADLINE: &str = "a deadline";

/// The next reconcile without an event. A hook writes it to a file for the watcher.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduledReconcile {
    /// When to wake the charm, in seconds since 1970.
    pub at: u64,
    /// The pause before that time, in seconds.
    pause: u64,
    /// What is pending, without its progress.
    pending: String,
}

impl ScheduledReconcile {
    /// Schedules the next reconcile after one that left `pending` open at `now`, in seconds since 1970.
    ///
    /// `before` is the previous schedule. Its pause doubles while the same thing is pending. `decided_in` is the time
    /// in seconds after which the planner decides differently even if nothing else has changed.
    #[must_use]
    pub fn next(before: Option<&Self>, pending: &str, decided_in: Option<u64>, now: u64) -> Self {
        let (min, max) = (WAKE_PAUSE_MIN.as_secs(), WAKE_PAUSE_MAX.as_secs());
        let pending = without_progress(pending);
        let pause = before
            .filter(|before| before.pending == pending)
            .map_or(min, |before| before.pause.saturating_mul(2).clamp(min, max));
        let wait = decided_in.map_or(pause, |limit| pause.min(limit.max(1)));
        Self {
            at: now.saturating_add(wait),
            pause,
            pending,
        }
    }

    /// Schedules a reconcile for now, because `pending` can continue immediately. If the same thing was pending before,
    /// the usual pauses apply.
    #[must_use]
    pub fn at_once(before: Option<&Self>, pending: &str, now: u64) -> Self {
        let pending = without_progress(pending);
        if before.is_some_and(|before| before.pending == pending) {
            return Self::next(before, &pending, None, now);
        }
        Self {
            at: now,
            pause: 0,
            pending,
        }
    }

    /// Schedules a reconcile for a deadline, in seconds since 1970. Nothing is pending until then.
    #[must_use]
    pub fn at_deadline(at: u64) -> Self {
        Self {
            at,
            pause: 0,
            pending: DEADLINE.to_owned(),
        }
    }

    /// Returns whether something is pending, as opposed to only a deadline ahead.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        self.pending != DEADLINE
    }

    /// Returns whether the reconcile is due at `now`, in seconds since 1970.
    ///
    /// What is pending is also due if it is further ahead than the longest pause, because the clock was set back then.
    #[must_use]
    pub fn is_due(&self, now: u64) -> bool {
        self.at <= now
            || self.is_pending() && self.at > now.saturating_add(WAKE_PAUSE_MAX.as_secs())
    }

    /// Parses the output of [`fmt::Display`]. Version 0.1.0 wrote only the time.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        let mut words = text.trim().splitn(3, ' ');
        let at = words.next()?.parse().ok()?;
        let pause = words.next().and_then(|word| word.parse().ok()).unwrap_or(0);
        let pending = words.next().unwrap_or_default().to_owned();
        Some(Self { at, pause, pending })
    }
}

impl fmt::Display for ScheduledReconcile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.at, self.pause, self.pending)
    }
}

/// Returns what is pending without its progress, which follows a colon.
///
/// Otherwise each progress message would reset the pauses, and a unit that copies a terabyte would reconcile every few
/// seconds for hours.
fn without_progress(pending: &str) -> String {
    let heads = pending
        .lines()
        .map(|line| line.split_once(": ").map_or(line, |(head, _)| head).trim());
    heads.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates successive reconciles, each at the time that the previous one scheduled. Returns the pauses between
    /// them.
    fn pauses(pending: &[&str]) -> Vec<u64> {
        let mut now = 1_000;
        let mut last: Option<ScheduledReconcile> = None;
        let mut found = Vec::new();
        for pending in pending {
            let next = ScheduledReconcile::next(last.as_ref(), pending, None, now);
            found.push(next.at - now);
            now = next.at;
            // Use the file's format, as between two hooks.
            last = ScheduledReconcile::read(&next.to_string());
            assert_eq!(last.as_ref(), Some(&next));
        }
        found
    }

    #[test]
    fn pauses_grow_while_the_same_thing_is_pending() {
        assert_eq!(pauses(&["a"; 7]), [3, 6, 12, 24, 30, 30, 30]);
        assert_eq!(pauses(&["a", "a", "b", "b", "a"]), [3, 6, 3, 6, 3]);
        let progress = ["valkey/1 is syncing: 1 GiB", "valkey/1 is syncing: 2 GiB"];
        assert_eq!(pauses(&progress), [3, 6]);
        let two = ["a: 1\nvalkey/1 is down: x", "a: 2\nvalkey/2 is down: x"];
        assert_eq!(pauses(&two), [3, 3]);
    }

    #[test]
    fn a_reconcile_is_scheduled_for_when_the_decision_changes() {
        let mut last = None;
        for (decided_in, expected) in [(Some(60), 3), (Some(57), 6), (Some(2), 2), (Some(0), 1)] {
            let next = ScheduledReconcile::next(last.as_ref(), "a", decided_in, 0);
            assert_eq!(next.at, expected);
            last = Some(next);
        }
        let next = ScheduledReconcile::next(last.as_ref(), "a", None, 0);
        assert_eq!(next.at, 30, "the pauses grew meanwhile");
    }

    #[test]
    fn work_continues_immediately_unless_the_same_thing_stays_pending() {
        let mut last = None;
        for (phase, expected) in [("4", 0), ("5", 0), ("5", 3), ("5", 6), ("6", 0)] {
            let next = ScheduledReconcile::at_once(last.as_ref(), phase, 0);
            assert_eq!(next.at, expected, "{phase}");
            last = Some(next);
        }
    }

    #[test]
    fn a_deadline_is_due_only_when_it_has_come() {
        let text = ScheduledReconcile::at_deadline(9_000_000).to_string();
        let read = ScheduledReconcile::read(&text).unwrap();
        assert!(!read.is_pending());
        let due = [0, 8_999_999, 9_000_000].map(|now| read.is_due(now));
        assert_eq!(due, [false, false, true]);
    }

    #[test]
    fn a_reconcile_is_due_even_if_the_clock_was_set_back() {
        let made = ScheduledReconcile::next(None, "a", None, 10_000);
        for (now, expected) in [
            (10_000, false),
            (10_003, true),
            (9_990, false),
            (5_000, true),
        ] {
            assert_eq!(made.is_due(now), expected, "{now}");
        }
        let old = ScheduledReconcile::read("1700000000\n").unwrap();
        assert!(old.is_due(1_700_000_000) && !old.is_due(1_699_999_990));
        assert_eq!(ScheduledReconcile::read("soon"), None);
    }
}
