//! How long a primary may be silent, and how it knows that the other units still hear it.
//!
//! A silent server may only be busy, so Sentinel gives it several seconds. A machine whose Sentinel is silent, too, is
//! replaced sooner ([`crate::fast_failover`]). That is safe because its watcher engages the write fence even sooner,
//! when it has lost [`Contact`].

use std::{fmt, time::Duration};

use crate::limits::{
    CONTACT_CHECK, CONTACT_DOUBTED, CONTACT_MARGIN, DETECTION_MAX, FORK_PER_GIB, HEARTBEAT_PERIOD,
    PAUSE_REMEMBERED, SERVER_DETECTION_MIN,
};

/// The length of a `PING` in the replication stream.
const PING_BYTES: u64 = 14;

/// Returns whether a replica has received only a `PING` between two offsets. A primary whose clients are paused still
/// sends those, so they show that its machine runs, and not that it serves.
#[must_use]
pub const fn is_only_ping(before: u64, after: u64) -> bool {
    after.saturating_sub(before) == PING_BYTES
}

/// The silences that a primary asks the other units to tolerate. It sends them with every heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Detection {
    /// Silence of the whole machine. The primary refuses writes before it is over.
    pub machine: Duration,
    /// Silence of the server alone. The option may ask for more.
    pub server: Duration,
}

impl Detection {
    /// Reads a heartbeat; `None` if this version would not send it. Later versions may add words.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        let mut times = text.split(' ').map(|word| {
            let time = Duration::from_millis(word.parse().ok()?);
            (time <= DETECTION_MAX).then_some(time)
        });
        Some(Self {
            machine: times.next()??,
            server: times.next()??,
        })
    }
}

impl fmt::Display for Detection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {}",
            self.machine.as_millis(),
            self.server.as_millis()
        )
    }
}

/// Returns the silence to tolerate from a server: three times a fork plus a second, rounded up to seconds.
///
/// A server answers nobody while it forks, and its data may double from one fork to the next. Its size stands in for a
/// fork that has not happened yet.
#[must_use]
pub fn of_server(latest_fork: Duration, used_bytes: u64) -> Duration {
    let expected = FORK_PER_GIB.saturating_mul(u32::try_from(used_bytes >> 30).unwrap_or(u32::MAX));
    let fork = latest_fork.max(expected).min(DETECTION_MAX);
    whole_seconds(fork * 3 + Duration::from_secs(1)).clamp(SERVER_DETECTION_MIN, DETECTION_MAX)
}

fn whole_seconds(time: Duration) -> Duration {
    Duration::from_secs(time.as_secs() + u64::from(time.subsec_nanos() > 0))
}

/// Whether enough other units hear a primary's machine. All times are from one monotonic clock.
///
/// Replicas prove it by acknowledging a heartbeat. If they are slow, or the server is busy, their Sentinels prove it
/// instead. A proof counts from when it was asked for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Contact {
    /// The shortest detection time, from the option.
    minimum: Duration,
    proved_at: Duration,
    /// When the next check is due.
    due: Duration,
    /// By how much checks were late since the last proof. Answers may have waited unread in that time.
    excused: Duration,
    /// Whether contact was lost since [`Contact::take_lapse`].
    lapsed: bool,
    /// The detection time that a recent pause asks for, and until when.
    raised: Option<(Duration, Duration)>,
}

impl Contact {
    /// Begins to track the contact, before the first heartbeat.
    #[must_use]
    pub fn new(now: Duration, minimum: Duration) -> Self {
        Self {
            minimum,
            proved_at: now,
            due: now + CONTACT_DOUBTED,
            excused: Duration::ZERO,
            lapsed: false,
            raised: None,
        }
    }

    /// Records a proof that was asked for at `asked`.
    pub fn prove(&mut self, now: Duration, asked: Duration) {
        let Some(pause) = asked.checked_sub(self.proved_at) else {
            return;
        };
        self.lapsed |= self.is_lost(now);
        self.remember_pause(now, pause);
        self.excused = self.late(now).min(now.saturating_sub(asked));
        self.due = self.due.max(now);
        self.proved_at = asked;
    }

    /// Begins to track the contact again. A recent pause still counts.
    pub fn restart(&mut self, now: Duration) {
        *self = Self {
            raised: self.raised,
            ..Self::new(now, self.minimum)
        };
    }

    /// Records a pause of this machine, also one in which it was replaced or was no primary.
    pub fn remember_pause(&mut self, now: Duration, pause: Duration) {
        let wanted = whole_seconds(pause * 2);
        // Anything longer was an outage, which no detection time should hide.
        if pause < SERVER_DETECTION_MIN && wanted > self.minimum && wanted >= self.detection(now) {
            self.raised = Some((wanted, now + PAUSE_REMEMBERED));
        }
    }

    /// Records a check of the contact, and returns the time until the next one.
    pub fn check(&mut self, now: Duration) -> Duration {
        self.excused = self.late(now);
        self.due = now;
        let pause = if self.is_lost(now) {
            self.lapsed = true;
            HEARTBEAT_PERIOD
        } else if self.is_doubted(now) {
            CONTACT_CHECK
        } else {
            (self.proved_at + CONTACT_DOUBTED).saturating_sub(now)
        };
        self.due = now + pause;
        pause
    }

    fn late(&self, now: Duration) -> Duration {
        self.excused + now.saturating_sub(self.due)
    }

    /// Returns whether a proof is overdue, so that the Sentinels have to be asked.
    #[must_use]
    pub fn is_doubted(&self, now: Duration) -> bool {
        now >= self.proved_at + CONTACT_DOUBTED
    }

    /// Returns whether the primary has to refuse writes: after two fifths of the shortest detection time.
    ///
    /// A watcher that was held up gets more time, but never so much that another unit could be promoted.
    #[must_use]
    pub fn is_lost(&self, now: Duration) -> bool {
        let age = now.saturating_sub(self.proved_at);
        age.saturating_sub(self.late(now)) >= self.minimum * 2 / 5
            || age + CONTACT_MARGIN >= self.minimum
    }

    /// Returns whether contact was lost at any time since the last call. Another unit may have won an election then.
    pub fn take_lapse(&mut self, now: Duration) -> bool {
        std::mem::take(&mut self.lapsed) || self.is_lost(now)
    }

    /// Returns the silence to tolerate from this machine: at least twice the longest recent time without a proof.
    #[must_use]
    pub fn detection(&self, now: Duration) -> Duration {
        let raised = self.raised.filter(|(_, until)| now < *until);
        raised.map_or(self.minimum, |(wanted, _)| wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_that_caused_a_failover_counts_when_the_unit_is_the_primary_again() {
        let seconds = Duration::from_secs;
        let mut contact = Contact::new(seconds(0), seconds(2));
        contact.remember_pause(seconds(10), Duration::from_millis(2500));
        contact.restart(seconds(30));
        assert_eq!(contact.detection(seconds(30)), seconds(5));
        assert!(!contact.is_lost(seconds(30)));
        assert_eq!(
            contact.detection(seconds(10) + PAUSE_REMEMBERED),
            seconds(2)
        );
    }

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn contact_is_lost_in_time_even_if_the_watcher_is_held_up() {
        for (minimum, held_up, expected) in [
            (2000, 0, 800),
            (2000, 500, 1300),
            (2000, 900, 1400),
            (10_000, 0, 4000),
        ] {
            let mut contact = Contact::new(ms(0), ms(minimum));
            let mut now = contact.check(ms(0)) + ms(held_up);
            while !contact.take_lapse(now) {
                now += contact.check(now);
            }
            assert_eq!(now, ms(expected), "{minimum} {held_up}");
        }
    }

    #[test]
    fn a_late_proof_does_not_hide_a_lapse() {
        let mut contact = Contact::new(ms(0), ms(2000));
        contact.prove(ms(3000), ms(3000));
        assert!(contact.take_lapse(ms(3000)));
        assert!(!contact.take_lapse(ms(3000)));
        contact.prove(ms(6000), ms(3250));
        assert!(contact.is_lost(ms(6000)), "it counts from the question");
    }

    #[test]
    fn a_pause_raises_the_detection_time_for_a_while() {
        for (pause, expected) in [(250, 2), (1000, 2), (1200, 3), (1900, 4), (60_000, 2)] {
            let mut contact = Contact::new(ms(0), ms(2000));
            let later = ms(pause + 250);
            contact.prove(ms(pause), ms(pause));
            contact.prove(later, later);
            assert_eq!(contact.detection(later).as_secs(), expected, "{pause}");
            assert_eq!(contact.detection(later + PAUSE_REMEMBERED), ms(2000));
        }
    }

    #[test]
    fn slow_forks_and_large_data_raise_the_detection_time_of_the_server() {
        for (fork, gib, expected) in [
            (0, 0, 5),
            (500, 3, 5),
            (1500, 3, 6),
            (0, 100, 7),
            (u64::MAX, 0, 300),
        ] {
            assert_eq!(
                of_server(ms(fork), gib << 30).as_secs(),
                expected,
                "{fork} {gib}"
            );
        }
    }

    #[test]
    fn only_sound_heartbeats_are_read() {
        let sent = Detection {
            machine: ms(2000),
            server: ms(7000),
        };
        assert_eq!(Detection::read(&sent.to_string()), Some(sent));
        assert_eq!(Detection::read("2000 7000 more"), Some(sent));
        for text in ["", "2000", "2000 x", "-1 5000", "2000 300001"] {
            assert_eq!(Detection::read(text), None, "{text:?}");
        }
    }
}
