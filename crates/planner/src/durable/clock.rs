//! Measures how long an elector has waited for a primary, a candidate or its own server.

use std::time::Duration;

use super::{Role, Statement, View, Waited};
use crate::limits::LOOK_GAP_MAX;

/// The times at which an elector's waits began. All times are from one monotonic clock that starts with the elector.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Clock {
    looked_at: Duration,
    looks_since: Duration,
    had_primary: Duration,
    was_unelectable: Duration,
    took_writes: Duration,
    promised_at: Duration,
    ballots: u32,
    write_time: Duration,
    random: u8,
}

impl Clock {
    /// Returns a clock that starts now. `random` is a random number.
    #[must_use]
    pub fn new(random: u8) -> Self {
        Self {
            random,
            ..Self::default()
        }
    }

    /// Notes that the server has answered. After a pause of the machine or of the server, what the elector knows is out
    /// of date, so its waits begin again.
    pub fn looks(&mut self, now: Duration) {
        if now.saturating_sub(std::mem::replace(&mut self.looked_at, now)) > LOOK_GAP_MAX {
            (self.looks_since, self.was_unelectable, self.took_writes) = (now, now, now);
        }
    }

    /// Returns since when the elector has seen its server without a gap.
    #[must_use]
    pub const fn looks_since(&self) -> Duration {
        self.looks_since
    }

    /// Returns the waits at the last look. A server that has taken no writes for the `detection` time counts as lost.
    #[must_use]
    pub fn waited(&self, primary_is_lost: bool, detection: Duration) -> Waited {
        let since = |time: Duration| self.looked_at.saturating_sub(time);
        Waited {
            primary_is_lost,
            server_is_lost: since(self.took_writes) >= detection,
            without_primary: since(self.had_primary),
            electable: since(self.was_unelectable),
            since_promise: since(self.promised_at),
            ballots: self.ballots,
            write_time: self.write_time,
            random: self.random,
        }
    }

    /// Takes up what the elector has concluded from the last look.
    pub fn concludes(&mut self, view: &View<'_>, statement: &Statement) {
        let now = self.looked_at;
        if statement.vote.is_none() {
            self.had_primary = now;
        }
        if statement.vote.is_none() || !view.is_electable() {
            self.was_unelectable = now;
        }
        if view.server.trouble.is_none() {
            self.took_writes = now;
        }
        let role = view.valid_record().map(|record| view.role(record));
        if matches!(role, Some(Role::Replica(..))) || view.is_established() {
            self.ballots = 0;
        }
    }

    /// Notes a write of the record that has ended `now`, and whether it was a promise. `random` is a new random number.
    pub fn wrote(&mut self, now: Duration, is_promise: bool, random: u8) {
        self.random = random;
        self.write_time = now.saturating_sub(std::mem::replace(&mut self.looked_at, now));
        if is_promise {
            self.promised_at = now;
            self.ballots = self.ballots.saturating_add(1);
        }
    }
}
