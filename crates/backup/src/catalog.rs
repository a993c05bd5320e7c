//! What a folder contains.
//!
//! | object | content |
//! |---|---|
//! | `<id>` | a snapshot, as Canonical's charm writes it; the id is a time |
//! | `<id>.json` | its [`Facts`] |
//! | `log/<source>-<time>.json` | a [`Log`] |
//! | `log/<source>-<time>/<number>` | its parts |
//!
//! A description is written before its data and deleted after it, so that no interruption leaves data that nothing names.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Write as _},
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;
use object_store::ObjectMeta;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{
    Store, StoreError,
    limits::{DOCUMENT_BYTES_MAX, REQUESTS_AT_ONCE},
};

const LOGS: &str = "log";

/// Parses the id of a backup: exactly `YYYY-MM-DDTHH:MM:SSZ`.
#[must_use]
pub fn parse_id(text: &str) -> Option<Timestamp> {
    let time: Timestamp = text.parse().ok()?;
    (time.subsec_nanosecond() == 0 && time.to_string() == text).then_some(time)
}

/// Why a backup was made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Occasion {
    /// The schedule asked for it. Only these backups expire.
    Scheduled,
    /// It preserves what a restore replaced.
    BeforeRestore,
    /// A person asked for it.
    #[default]
    #[serde(other)]
    Manual,
}

/// The description of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Facts {
    /// The application that made it, with a part of its deployment id; empty for other programs.
    pub source: String,
    /// The unit that uploaded it.
    pub unit: String,
    /// Why it was made.
    pub occasion: Occasion,
    /// The store's name for the upload.
    pub upload: Option<String>,
    /// When the upload last made progress.
    pub touched: Timestamp,
    /// Size so far.
    pub bytes: u64,
    /// SHA-256 of the snapshot, in hexadecimal digits.
    pub sha256: Option<String>,
    /// Version of the server that wrote it.
    pub version: Option<String>,
    /// Replication id of the data.
    pub history: Option<String>,
    /// Replication offset of the data, in bytes.
    pub offset: Option<u64>,
    /// Number of keys in each database.
    pub keys: Option<BTreeMap<u64, u64>>,
    /// Memory that its server used for other things than data. The snapshot notes only the sum.
    pub overhead_bytes: Option<u64>,
    /// The last attempt to load it.
    pub drill: Option<Drill>,
}

/// The result of loading a backup into a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drill {
    /// When it ended.
    pub at: Timestamp,
    /// Why the backup cannot be restored; `None` if it can.
    pub problem: Option<String>,
    /// How its application could have restored it at that time, if that is known.
    #[serde(default)]
    pub way: Option<String>,
}

/// A backup, finished or not.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Backup {
    /// When it began, in whole seconds.
    pub id: Timestamp,
    /// Size of the snapshot; `None` until it is complete.
    pub bytes: Option<u64>,
    /// Its description; empty if it has no readable one.
    pub facts: Facts,
}

impl Backup {
    /// Returns when a drill showed that it can be restored, unless a later one failed.
    #[must_use]
    pub fn verified(&self) -> Option<Timestamp> {
        let drill = self.facts.drill.as_ref()?;
        drill.problem.is_none().then_some(drill.at)
    }

    /// Deletes the backup, or the parts of its upload.
    ///
    /// # Errors
    ///
    /// Any [`StoreError`].
    pub async fn delete(&self, store: &Store) -> Result<(), StoreError> {
        let name = self.id.to_string();
        match (self.bytes, &self.facts.upload) {
            (Some(_), _) => store.delete(&name).await?,
            (None, Some(upload)) => store.abort(&name, upload).await?,
            (None, None) => {}
        }
        store.delete(&format!("{name}.json")).await
    }
}

/// A snapshot and all writes of one server after it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Log {
    /// As [`Facts::source`].
    pub source: String,
    /// When a primary began to upload it.
    pub started: Timestamp,
    /// The first and the last second that it can restore; `None` until the snapshot is complete.
    pub window: Option<(Timestamp, Timestamp)>,
    /// Number of parts with the snapshot. The others have the writes.
    pub snapshot_parts: u64,
    /// Number of all parts.
    pub parts: u64,
    /// Size of all parts.
    pub bytes: u64,
    /// SHA-256 of all parts, in hexadecimal digits.
    pub sha256: String,
}

impl Log {
    /// Returns its name in the store.
    #[must_use]
    pub fn name(&self) -> String {
        format!(
            "{LOGS}/{}-{}",
            self.source,
            self.started.strftime("%Y%m%dT%H%M%S%.3fZ")
        )
    }

    /// Returns the name of a part, counted from 0.
    #[must_use]
    pub fn part(&self, number: u64) -> String {
        format!("{}/{number:08}", self.name())
    }

    /// Returns whether it has all writes up to its start, so that earlier logs may end.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.window.is_some_and(|(_, until)| until >= self.started)
    }

    /// Deletes the log.
    ///
    /// # Errors
    ///
    /// Any [`StoreError`].
    pub async fn delete(&self, store: &Store) -> Result<(), StoreError> {
        let name = self.name();
        store
            .describe(
                &name,
                &Self {
                    window: None,
                    ..self.clone()
                },
            )
            .await?;
        let parts = store.list(&name).await?;
        stream::iter(&parts)
            .map(async |part| store.delete(&format!("{name}/{}", name_of(part))).await)
            .buffer_unordered(REQUESTS_AT_ONCE)
            .try_collect::<()>()
            .await?;
        store.delete(&format!("{name}.json")).await
    }
}

/// The state to restore from a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Moment {
    /// The end of this second.
    At(Timestamp),
    /// The last write that reached the store.
    Latest,
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(time) => write!(f, "the state of {time}"),
            Self::Latest => f.write_str("the latest state"),
        }
    }
}

/// A running SHA-256, shown as hexadecimal digits.
#[derive(Clone, Default)]
pub struct Checksum(Sha256);

impl Checksum {
    /// Adds bytes.
    pub fn add(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .clone()
            .finalize()
            .iter()
            .try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The backups and logs of a folder.
#[derive(Default)]
pub struct Catalog {
    /// Backups, newest first.
    pub backups: Vec<Backup>,
    /// Logs, newest first.
    pub logs: Vec<Log>,
    /// The descriptions by name, to fetch only those that change.
    pub(crate) documents: BTreeMap<String, (ObjectMeta, Bytes)>,
}

fn name_of(object: &ObjectMeta) -> &str {
    object.location.filename().unwrap_or_default()
}

impl Catalog {
    /// Reads what is in the folder now. Objects of other programs are ignored.
    ///
    /// # Errors
    ///
    /// Any [`StoreError`].
    pub async fn update(&self, store: &Store) -> Result<Self, StoreError> {
        let (objects, logs) = tokio::try_join!(store.list(""), store.list(LOGS))?;
        let stem = |object| name_of(object).strip_suffix(".json");
        let of_backups = objects
            .iter()
            .filter_map(|it| Some((parse_id(stem(it)?)?.to_string(), it)));
        let of_logs = logs
            .iter()
            .filter_map(|it| Some((format!("{LOGS}/{}", stem(it)?), it)));
        let documents: BTreeMap<_, _> = stream::iter(of_backups.chain(of_logs))
            .map(async |(name, object)| {
                let bytes = self.document(store, &name, object).await?;
                Ok::<_, StoreError>((name, (object.clone(), bytes)))
            })
            .buffer_unordered(REQUESTS_AT_ONCE)
            .try_collect()
            .await?;
        let (mut backups, mut logs) = (BTreeMap::new(), Vec::new());
        for (name, (_, bytes)) in &documents {
            match parse_id(name) {
                Some(id) => {
                    let facts = serde_json::from_slice(bytes).ok();
                    backups.extend(facts.map(|facts| {
                        (
                            id,
                            Backup {
                                id,
                                bytes: None,
                                facts,
                            },
                        )
                    }));
                }
                None => logs.extend(
                    serde_json::from_slice(bytes)
                        .ok()
                        .filter(|it: &Log| it.name() == *name),
                ),
            }
        }
        for object in &objects {
            if let Some(id) = parse_id(name_of(object)) {
                let backup = backups.entry(id).or_default();
                (backup.id, backup.bytes) = (id, Some(object.size));
            }
        }
        backups.retain(|_, it| it.bytes.is_some() || !it.facts.source.is_empty());
        logs.sort_by_key(|it| Reverse(it.started));
        Ok(Self {
            backups: backups.into_values().rev().collect(),
            logs,
            documents,
        })
    }

    async fn document(
        &self,
        store: &Store,
        name: &str,
        object: &ObjectMeta,
    ) -> Result<Bytes, StoreError> {
        match self.documents.get(name) {
            Some((known, bytes)) if known == object => Ok(bytes.clone()),
            _ if object.size == 0 => Ok(Bytes::new()),
            _ => match store
                .read(&format!("{name}.json"), 0..DOCUMENT_BYTES_MAX)
                .await
            {
                Err(StoreError::Missing) => Ok(Bytes::new()),
                other => other,
            },
        }
    }

    /// Returns the finished backups of a source, newest first.
    pub fn finished(&self, source: &str) -> impl Iterator<Item = &Backup> {
        self.backups
            .iter()
            .filter(move |it| it.bytes.is_some() && it.facts.source == source)
    }

    /// Finds a finished backup.
    ///
    /// # Errors
    ///
    /// Why there is none.
    pub fn backup(&self, id: Timestamp) -> Result<&Backup, String> {
        match self.backups.iter().find(|it| it.id == id) {
            Some(backup) if backup.bytes.is_some() => Ok(backup),
            Some(_) => Err(format!("backup {id} is not finished")),
            None => Err(format!("there is no backup {id}: see list-backups")),
        }
    }

    /// Returns the periods that can be restored: source, first and last second.
    #[must_use]
    pub fn windows(&self) -> Vec<(&str, Timestamp, Timestamp)> {
        let all = self
            .logs
            .iter()
            .filter_map(|it| Some((it.source.as_str(), it.window?)));
        let mut joined: Vec<(&str, Timestamp, Timestamp)> = Vec::new();
        for (source, (from, until)) in all.collect::<BTreeSet<_>>() {
            match joined.last_mut() {
                Some(last) if last.0 == source && from.as_second() <= last.2.as_second() + 1 => {
                    last.2 = last.2.max(until);
                }
                _ => joined.push((source, from, until)),
            }
        }
        joined
    }

    /// Chooses the log for a moment: that of the server that was the primary then, or else of the next primary.
    ///
    /// # Errors
    ///
    /// When no log has it, or the folder has logs of several sources and `source` names none.
    pub fn log(&self, moment: Moment, source: Option<&str>) -> Result<&Log, String> {
        let has_it = |log: &&Log| match (log.window, moment) {
            (Some((from, until)), Moment::At(time)) => (from..=until).contains(&time),
            (window, _) => window.is_some(),
        };
        let logs = self
            .logs
            .iter()
            .filter(|log| source.is_none_or(|it| it == log.source));
        let sources: BTreeSet<&str> = logs.clone().map(|it| it.source.as_str()).collect();
        if sources.len() > 1 {
            let sources = Vec::from_iter(sources).join(", ");
            return Err(format!(
                "several applications have logs here: add `source`, one of {sources}"
            ));
        }
        let logs = logs.filter(has_it);
        let chosen = match moment {
            Moment::At(time) => logs
                .clone()
                .find(|it| it.started <= time)
                .or(logs.clone().next_back()),
            Moment::Latest => logs.max_by_key(|it| (it.has_caught_up(), it.started)),
        };
        chosen.ok_or_else(|| {
            let mut text = format!("no log has {moment}");
            for (source, from, until) in self.windows().iter().rev().take(3) {
                let _ = write!(text, "; {source} has {from} to {until}");
            }
            text
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn only_the_exact_form_is_an_id() {
        assert!(parse_id("2026-11-18T09:30:00Z").is_some());
        for other in [
            "2026-11-18T09:30:00.5Z",
            "2026-11-18T09:30:00+00:00",
            "2026-11-18T09:30:00Z.json",
            "..",
        ] {
            assert_eq!(parse_id(other), None, "{other}");
        }
    }

    #[test]
    fn the_log_of_the_primary_at_that_time_is_chosen() {
        let logs = [
            ("b", 55, 55, 58),
            ("a", 54, 50, 51),
            ("a", 50, 50, 56),
            ("a", 30, 5, 40),
            ("a", 10, 10, 35),
        ];
        let logs = logs.map(|(source, started, from, until)| Log {
            source: source.to_owned(),
            started: at(started),
            window: Some((at(from), at(until))),
            ..Log::default()
        });
        let catalog = Catalog {
            logs: logs.into(),
            ..Catalog::default()
        };
        assert_eq!(
            catalog.windows(),
            [
                ("a", at(5), at(40)),
                ("a", at(50), at(56)),
                ("b", at(55), at(58))
            ]
        );
        for (moment, source, expected) in [
            (Moment::At(at(20)), Some("a"), "10"),
            (Moment::At(at(32)), Some("a"), "30"),
            (Moment::At(at(7)), Some("a"), "30"),
            (Moment::At(at(45)), Some("a"), "no log has"),
            // That only one of them has a second does not make it the right one.
            (Moment::At(at(58)), None, "several"),
            (Moment::Latest, None, "several"),
            // The newest log has not caught up.
            (Moment::Latest, Some("a"), "50"),
        ] {
            let found = catalog.log(moment, source);
            let found = found.map_or_else(|why| why, |it| it.started.as_second().to_string());
            assert!(found.starts_with(expected), "{moment}: {found}");
        }
    }
}
