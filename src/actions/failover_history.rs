//! Action `failover-history`: lists the latest changes of the primary, newest first.

use serde::Serialize;

use crate::data::history::{Entry, Kind};
use planner::{bytes, durable::Cause};

use super::{answer::Answer, table::Table};

/// One change, with a readable time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Change {
    /// Time of the change in UTC, by the clock of the unit that recorded it.
    time: String,
    #[serde(flatten)]
    entry: Entry,
}

/// Lists the changes, given oldest first.
///
/// # Errors
///
/// When the result cannot be written as JSON.
pub fn answer(entries: Vec<Entry>) -> anyhow::Result<Answer> {
    let changes: Vec<Change> = entries
        .into_iter()
        .rev()
        .map(|entry| Change {
            time: time(entry.at),
            entry,
        })
        .collect();
    if changes.is_empty() {
        return Answer::new(
            "this unit knows of no changes of the primary\n".to_owned(),
            &changes,
        );
    }
    let mut table = Table::new([
        "Time (UTC)",
        "From",
        "To",
        "Kind",
        "Path",
        "Writes paused",
        "Lost",
        "Epoch",
        "Reason",
    ]);
    for Change { time, entry } in &changes {
        let bootstrap = entry.from.is_empty();
        let kind = match entry.kind() {
            Kind::Switchover => "planned",
            Kind::Failover => "unplanned",
            Kind::Bootstrap => "first",
            Kind::Unknown => "unknown",
        };
        table.row([
            time.clone(),
            entry.from.clone(),
            entry.to.clone(),
            kind.to_owned(),
            path(&entry.path),
            entry
                .pause_ms
                .map_or_else(String::new, |pause| format!("{pause} ms")),
            match (entry.lost_bytes, entry.lost_writes) {
                (Some(lost), Some(writes)) if lost > 0 => {
                    // The bytes include messages, so the number is too high if little was lost.
                    format!("{}, up to about {writes} writes", bytes(lost))
                }
                (Some(lost), _) => bytes(lost),
                (None, _) if bootstrap => String::new(),
                (None, _) => "unknown".to_owned(),
            },
            entry.epoch.to_string(),
            match (&entry.reason, entry.kind()) {
                (Some(reason), _) => reason.clone(),
                // Sentinel has no other.
                (None, Kind::Failover) if entry.path == "sentinel" => Cause::Lost.to_string(),
                (None, _) => String::new(),
            },
        ]);
    }
    Answer::new(table.render(), &changes)
}

/// Returns how a path is shown. The history file calls the bootstrap `founded`, as older versions of the charm do.
fn path(stored: &str) -> String {
    if stored == "founded" {
        "bootstrap"
    } else {
        stored
    }
    .to_owned()
}

fn time(at: u64) -> String {
    i64::try_from(at)
        .ok()
        .and_then(|at| jiff::Timestamp::from_second(at).ok())
        .map_or_else(|| "unknown".to_owned(), |time| time.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(at: u64, planned: Option<bool>) -> Entry {
        Entry {
            at,
            from: "valkey/0".to_owned(),
            to: "valkey/1".to_owned(),
            planned,
            path: "server-failover".to_owned(),
            reason: planned.map(|_| Cause::Switchover.to_string()),
            pause_ms: planned.map(|_| 12),
            lost_bytes: planned.map(|_| 0),
            epoch: at,
            ..Entry::default()
        }
    }

    #[test]
    fn the_newest_comes_first_and_times_are_utc() {
        let text = answer(vec![entry(1, None), entry(1_700_000_000, Some(true))])
            .map(|answer| answer.text)
            .unwrap_or_default();
        assert_eq!(
            text,
            "\
Time (UTC)            From      To        Kind     Path             Writes paused  Lost     Epoch       Reason
2023-11-14T22:13:20Z  valkey/0  valkey/1  planned  server-failover  12 ms          0 B      1700000000  a switchover
1970-01-01T00:00:01Z  valkey/0  valkey/1  unknown  server-failover  -              unknown  1           -
"
        );
    }

    #[test]
    fn the_json_contains_all_fields() {
        let json = answer(vec![entry(1, None)])
            .map(|answer| answer.json)
            .unwrap_or_default();
        assert_eq!(json[0]["time"], "1970-01-01T00:00:01Z");
        assert_eq!(json[0]["from"], "valkey/0");
        assert!(json[0]["pause-ms"].is_null());
    }
}
