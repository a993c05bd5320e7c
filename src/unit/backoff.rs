//! Pauses between attempts, each twice as long as the one before.

use std::time::Duration;

/// The pauses of one loop.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    /// Begins with a pause of `min`; no pause is longer than `max`.
    #[must_use]
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self {
            min,
            max,
            next: min,
        }
    }

    /// Returns the next pause.
    pub fn pause(&mut self) -> Duration {
        let doubled = (self.next * 2).min(self.max);
        std::mem::replace(&mut self.next, doubled)
    }

    /// Begins again, and returns the shortest pause.
    pub fn restart(&mut self) -> Duration {
        self.next = self.min;
        self.pause()
    }
}
