//! Decides what is due and what has expired. The store is the only memory, so any unit can take over at any time.
//!
//! An application looks only at what it has made itself. A clone can share the folder of its original.

use std::time::Duration;

use croner::Cron;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{Backup, Catalog, Log, Occasion, limits::LATE_AFTER_MAX};

/// An interval such as `6h`, or a cron expression in UTC. Empty means never.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule(String);

impl Schedule {
    fn read(text: &str) -> Self {
        let text = input::words(input::bare(text))
            .collect::<Vec<_>>()
            .join(" ");
        Self(match input::keyword(&text).as_str() {
            "never" | "none" | "off" => String::new(),
            "hourly" => "1h".to_owned(),
            "daily" => "1d".to_owned(),
            "weekly" => "7d".to_owned(),
            _ => text,
        })
    }

    /// Says what it means if people probably intend something else. Somebody may rely on that meaning, so it stays.
    fn doubt(&self) -> Option<String> {
        let first = self.after(Timestamp::UNIX_EPOCH)?;
        let every = self.after(first)?.duration_since(first);
        if self.0.contains(':') {
            Some(format!(
                "means every {every:#}; for a time of day, write a cron expression such as `30 2 * * *`"
            ))
        } else if self.0.split(' ').count() > 5
            && input::duration(&self.0).is_none()
            && every < SignedDuration::from_hours(1)
        {
            Some(format!(
                "begins with seconds, and means every {every:#}; the usual form has five fields"
            ))
        } else {
            None
        }
    }

    /// Returns the first time after `last`; `None` if there is none.
    #[must_use]
    pub fn after(&self, last: Timestamp) -> Option<Timestamp> {
        if let Some(interval) = input::duration(&self.0) {
            return last
                .checked_add(interval)
                .ok()
                .filter(|_| interval.as_secs() > 0);
        }
        let last = chrono::DateTime::from_timestamp(last.as_second(), 0)?;
        let next = self
            .0
            .parse::<Cron>()
            .ok()?
            .find_next_occurrence(&last, false)
            .ok()?;
        Timestamp::from_second(next.timestamp()).ok()
    }

    /// As [`Self::after`], but something that has never happened is due at `first`.
    fn due(&self, last: Option<Timestamp>, first: Timestamp) -> Option<Timestamp> {
        match last {
            Some(last) => self.after(last),
            None => (!self.0.is_empty()).then_some(first),
        }
    }
}

/// The options for backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// The application, as [`crate::Facts::source`] names it.
    pub source: String,
    schedule: Schedule,
    drill: Schedule,
    keep: u16,
    keep_days: u16,
    /// How far the log in the store may be behind; `None` if it is not shipped.
    pub log_lag_max: Option<Duration>,
}

impl Policy {
    /// Reads the charm's options.
    ///
    /// # Errors
    ///
    /// Which option is invalid, and what it expects.
    pub fn read(source: String, options: &Map<String, Value>) -> Result<Self, String> {
        let invalid =
            |name: &str, expected: &str| format!("invalid option `{name}`: expected {expected}");
        let schedule = |name| {
            let text = options.get(name).and_then(Value::as_str);
            Some(Schedule::read(text.unwrap_or_default()))
                .filter(|it| it.0.is_empty() || it.after(Timestamp::UNIX_EPOCH).is_some())
                .ok_or_else(|| {
                    invalid(
                        name,
                        "an interval such as 6h, or a cron expression such as `30 2 * * *`",
                    )
                })
        };
        let number = |name, valid: fn(&u16) -> bool, expected| {
            let number = options.get(name).and_then(Value::as_u64);
            number
                .and_then(|it| it.try_into().ok())
                .filter(valid)
                .ok_or_else(|| invalid(name, expected))
        };
        let lag = number(
            "backup-log-seconds",
            |it| matches!(it, 0 | 5..=3600),
            "0, or 5 to 3600",
        )?;
        Ok(Self {
            source,
            schedule: schedule("backup-schedule")?,
            drill: schedule("backup-verify-schedule")?,
            keep: number("backup-keep", |it| *it > 0, "1 to 65535")?,
            keep_days: number("backup-keep-days", |_| true, "0 to 65535")?,
            log_lag_max: (lag > 0).then(|| Duration::from_secs(lag.into())),
        })
    }

    /// Says which schedule probably does not mean what people intend.
    #[must_use]
    pub fn doubt(&self) -> Option<String> {
        let all = [
            ("backup-schedule", &self.schedule),
            ("backup-verify-schedule", &self.drill),
        ];
        all.iter()
            .find_map(|(name, it)| Some(format!("option `{name}` {}", it.doubt()?)))
    }

    /// Returns the newest backup. One from a clock that was far ahead would stop the schedule, and does not count.
    #[must_use]
    pub fn newest<'a>(&'a self, catalog: &'a Catalog, now: Timestamp) -> Option<&'a Backup> {
        catalog
            .finished(&self.source)
            .find(|it| it.id < now + LATE_AFTER_MAX)
    }

    /// Returns when the next backup is due, and when it is late. The first one is due at `since`; one backup makes up
    /// for all that were missed.
    #[must_use]
    pub fn backup_due(
        &self,
        catalog: &Catalog,
        since: Timestamp,
        now: Timestamp,
    ) -> Option<(Timestamp, Timestamp)> {
        let due = self
            .schedule
            .due(self.newest(catalog, now).map(|it| it.id), since)?;
        let latest = due.checked_add(LATE_AFTER_MAX).ok()?;
        Some((
            due,
            self.schedule
                .after(due)
                .map_or(latest, |next| next.min(latest)),
        ))
    }

    /// Returns when the newest backup is to be verified. After a failed drill, that is as soon as there is another one.
    #[must_use]
    pub fn drill_due(&self, catalog: &Catalog, now: Timestamp) -> Option<Timestamp> {
        let newest = self.newest(catalog, now)?;
        let last = match &newest.facts.drill {
            Some(drill) => Some(drill.at),
            None => self.last_drilled(catalog).and_then(Backup::verified),
        };
        self.drill.due(last, newest.id)
    }

    /// Returns the newest backup that had a drill.
    #[must_use]
    pub fn last_drilled<'a>(&'a self, catalog: &'a Catalog) -> Option<&'a Backup> {
        catalog
            .finished(&self.source)
            .find(|it| it.facts.drill.is_some())
    }

    /// Returns what can be deleted. The newest verified backup stays, and so does the newest log that has caught up, for
    /// as long as logs are shipped.
    #[must_use]
    pub fn expired<'a>(
        &'a self,
        catalog: &'a Catalog,
        now: Timestamp,
    ) -> (Vec<&'a Backup>, Vec<&'a Log>) {
        let kept = SignedDuration::from_hours(i64::from(self.keep_days) * 24);
        let own = || catalog.finished(&self.source);
        let verified = own().find(|it| it.verified().is_some());
        let backups = own()
            .filter(|it| it.facts.occasion == Occasion::Scheduled)
            .skip(self.keep.into())
            .filter(|it| now.duration_since(it.id) > kept && Some(*it) != verified);
        let logs = catalog.logs.iter().filter(|it| it.source == self.source);
        let current = logs
            .clone()
            .position(Log::has_caught_up)
            .map_or(usize::MAX, |at| at + 1);
        // A previous primary may still add to its log.
        let kept = kept.max(SignedDuration::from_hours(1));
        let logs = logs
            .skip(self.log_lag_max.map_or(0, |_| current))
            .filter(|it| {
                now.duration_since(it.window.map_or(it.started, |(_, until)| until)) > kept
            });
        (backups.collect(), logs.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Drill, Facts};
    use serde_json::json;

    fn policy(name: &str, value: Value) -> Result<Policy, String> {
        let mut options = json!({
            "backup-schedule": "1d", "backup-verify-schedule": "1w",
            "backup-keep": 2, "backup-keep-days": 3, "backup-log-seconds": 60,
        });
        options[name] = value;
        Policy::read("me".to_owned(), options.as_object().unwrap())
    }

    fn day(number: i64) -> Timestamp {
        Timestamp::from_second(number * 86_400).unwrap()
    }

    /// One letter a day: scheduled, verified, failed in a drill, manual, of another source, unfinished.
    fn catalog(days: &str) -> Catalog {
        let backups = (0..).zip(days.chars()).map(|(number, letter)| Backup {
            id: day(number),
            bytes: (letter != 'u').then_some(1),
            facts: Facts {
                source: if letter == 'o' { "other" } else { "me" }.to_owned(),
                occasion: if letter == 'm' {
                    Occasion::Manual
                } else {
                    Occasion::Scheduled
                },
                drill: "vf".contains(letter).then(|| Drill {
                    way: None,
                    at: day(number),
                    problem: (letter == 'f').then(String::new),
                }),
                ..Facts::default()
            },
        });
        let mut backups: Vec<_> = backups.collect();
        backups.reverse();
        Catalog {
            backups,
            ..Catalog::default()
        }
    }

    #[test]
    fn schedules_are_intervals_or_cron_expressions() {
        for (text, seconds) in [
            ("90m", Some(5400)),
            ("30 2 * * *", Some(9000)),
            ("@daily", Some(86_400)),
            ("", None),
        ] {
            let next = policy("backup-schedule", json!(text))
                .unwrap()
                .schedule
                .after(day(0));
            assert_eq!(next.map(Timestamp::as_second), seconds, "{text}");
        }
        for text in ["often", "0s", "-1h", "61 * * * *", "0 0 30 2 *"] {
            assert!(policy("backup-schedule", json!(text)).is_err(), "{text}");
        }
        assert!(policy("backup-keep", json!(0)).is_err());
    }

    #[test]
    fn missed_backups_and_drills_are_caught_up() {
        let policy = policy("", json!(0)).unwrap();
        for (days, now, backup, drill) in [
            ("", 9, 5, None),
            ("s", 9, 1, Some(0)),
            ("vsou", 9, 2, Some(7)),
            ("vf", 9, 2, Some(8)),
            ("vfs", 9, 3, Some(2)),
            // The last one is from a clock that was ahead.
            ("voos", 1, 1, Some(7)),
        ] {
            let due = policy.backup_due(&catalog(days), day(5), day(now));
            assert_eq!(
                due,
                Some((day(backup), day(backup) + LATE_AFTER_MAX)),
                "{days}"
            );
            assert_eq!(
                policy.drill_due(&catalog(days), day(now)),
                drill.map(day),
                "{days}"
            );
        }
    }

    #[test]
    fn only_old_scheduled_backups_of_this_application_expire() {
        let policy = policy("", json!(0)).unwrap();
        for (days, now, expected) in [
            ("ssssss", 5, &[1, 0][..]),
            ("sssuu", 99, &[0]),
            ("vvmofss", 99, &[4, 0]),
        ] {
            let catalog = catalog(days);
            let expired = policy.expired(&catalog, day(now)).0;
            assert!(
                expired
                    .iter()
                    .map(|it| it.id)
                    .eq(expected.iter().copied().map(day)),
                "{days}"
            );
        }
    }

    #[test]
    fn the_last_usable_log_stays_while_logs_are_shipped() {
        let logs = [
            ("me", 9, None),
            ("me", 5, Some(8)),
            ("other", 1, Some(2)),
            ("me", 0, Some(5)),
        ];
        let logs = logs.map(|(source, started, until)| Log {
            source: source.to_owned(),
            started: day(started),
            window: until.map(|until| (day(started), day(until))),
            ..Log::default()
        });
        let catalog = Catalog {
            logs: logs.into(),
            ..Catalog::default()
        };
        for (lag, now, expected) in [(60, 8, &[][..]), (60, 99, &[0]), (0, 99, &[9, 5, 0])] {
            let policy = policy("backup-log-seconds", json!(lag)).unwrap();
            let expired = policy.expired(&catalog, day(now)).1;
            assert!(
                expired
                    .iter()
                    .map(|it| it.started)
                    .eq(expected.iter().copied().map(day)),
                "{lag} {now}"
            );
        }
    }

    #[test]
    fn a_doubtful_schedule_keeps_its_meaning_and_gets_a_note() {
        let next = |text| {
            Schedule::read(text)
                .after(Timestamp::UNIX_EPOCH)
                .map(Timestamp::as_second)
        };
        for (text, seconds, doubt) in [
            ("02:30:00", Some(9000), Some("every 2h 30m")),
            ("0 * * ? * *", Some(60), Some("every 1m")),
            ("'30  2 * * *'", Some(9000), None),
            ("Daily", Some(86_400), None),
            ("6H", Some(21_600), None),
            ("never", None, None),
        ] {
            assert_eq!(next(text), seconds, "{text}");
            let found = Schedule::read(text).doubt();
            assert_eq!(found.is_some(), doubt.is_some(), "{text}");
            assert!(
                found
                    .unwrap_or_default()
                    .contains(doubt.unwrap_or_default()),
                "{text}"
            );
        }
    }
}
