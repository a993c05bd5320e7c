//! The latest changes of the primary. All units have the same list.
//!
//! No unit knows everything about a change: the one that made it knows how, the new primary how long it took, the old one
//! what was lost. Each unit merges what it knows with what the others have published, keeps the result in a file next to
//! the data, and publishes it if that adds anything. The order of merging does not matter, so the units need no leader
//! to agree, and stop writing once they do.

use std::{cmp::Reverse, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::unit::{context::unix_now, limits::HISTORY_MAX};
use planner::{Observation, UnitName, durable::Cause, limits::WORD_MAX_BYTES};
use valkey::{limits::DETECTION_MIN, switchover::SwitchoverRecord};
use workload::{Backend as _, Workload};

use super::stale_primary::StalePrimary;

/// One change of the primary.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Entry {
    /// Time of the change, in seconds since 1970 by the clock of the unit that recorded it.
    pub at: u64,
    /// The old primary; empty for the first one.
    pub from: String,
    /// The new primary.
    pub to: String,
    /// Whether the change was planned; unknown if the units only observed it.
    pub planned: Option<bool>,
    /// Who moved the role, and how: for example `server-failover`, `sentinel`, `watcher` or `election`.
    pub path: String,
    /// Why, if the one who moved it has said so.
    #[serde(default)]
    pub reason: Option<String>,
    /// How long writes were paused, in milliseconds. For an observed change, this is [`Promotion::silence_ms`].
    pub pause_ms: Option<u64>,
    /// Bytes of writes that the old primary had and the new one did not; unknown if the old primary was gone.
    pub lost_bytes: Option<u64>,
    /// Estimated number of these writes, if the old primary has preserved them.
    #[serde(default)]
    pub lost_writes: Option<u64>,
    /// Name of the data set that was preserved because of this change, on the old primary's storage.
    #[serde(default)]
    pub kept: Option<String>,
    /// Last offset of the old primary in bytes, if it answered.
    #[serde(default)]
    pub old_offset: Option<u64>,
    /// Offset in bytes from which the new primary continued, if it answered.
    #[serde(default)]
    pub new_offset: Option<u64>,
    /// Epoch of the new configuration.
    pub epoch: u64,
    /// Higher than the number of all changes that were known before this one. It orders the history, because clocks
    /// differ and epochs can start again.
    #[serde(default)]
    pub number: u64,
}

/// Why the primary changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The application got its first primary.
    Bootstrap,
    /// The change was planned.
    Switchover,
    /// The old primary had failed.
    Failover,
    /// No unit has reported the reason.
    Unknown,
}

/// What the watcher measured when the local server became the primary.
#[derive(Debug, Serialize, Deserialize)]
pub struct Promotion {
    /// Replication id that the server got then.
    pub history: String,
    /// Time in seconds since 1970.
    pub at: u64,
    /// Milliseconds from the failure of the old primary, or its last data, to the promotion.
    pub silence_ms: u64,
    /// Whether the watcher has promoted the server itself.
    #[serde(default)]
    pub by_watcher: bool,
}

impl Entry {
    /// Parses a change that another unit published. Returns `None` if this charm would not write such an entry.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok().filter(Self::is_sound)
    }

    /// Returns whether the texts are short and printable, so that the history stays small and can be shown.
    fn is_sound(&self) -> bool {
        [&self.from, &self.to, &self.path]
            .into_iter()
            .chain(&self.kept)
            .chain(&self.reason)
            .all(|text| text.len() <= WORD_MAX_BYTES && !text.contains(char::is_control))
    }

    /// Creates the entry for a change that the charm made. `show` converts a host into a readable name.
    #[must_use]
    pub fn of_record(
        record: &SwitchoverRecord,
        planned: bool,
        show: impl Fn(&str) -> String,
    ) -> Self {
        Self {
            at: unix_now(),
            from: show(record.from.host()),
            to: show(record.to.host()),
            planned: Some(planned),
            path: serde_json::to_value(record.path)
                .ok()
                .and_then(|path| path.as_str().map(str::to_owned))
                .unwrap_or_default(),
            reason: Some(
                if planned {
                    Cause::Switchover
                } else {
                    Cause::Lost
                }
                .to_string(),
            ),
            pause_ms: Some(record.phases.pause_ms),
            lost_bytes: record
                .old_offset
                .map(|old| old.saturating_sub(record.new_offset)),
            lost_writes: None,
            kept: None,
            old_offset: record.old_offset,
            new_offset: Some(record.new_offset),
            epoch: record.tally.epoch,
            number: 0,
        }
    }

    /// Returns why the primary changed.
    #[must_use]
    pub fn kind(&self) -> Kind {
        let pause = self.pause_ms.map(Duration::from_millis);
        match self.planned {
            Some(true) => Kind::Switchover,
            Some(false) => Kind::Failover,
            None if self.from.is_empty() => Kind::Bootstrap,
            None if pause >= Some(DETECTION_MIN) => Kind::Failover,
            // A machine that switches over while it shuts down reports that only after its next start.
            None => Kind::Unknown,
        }
    }

    fn is_same_change(&self, other: &Self) -> bool {
        self.epoch == other.epoch && self.to == other.to
    }

    /// Adds another report of the same change.
    ///
    /// The unit that made the change knows best how it went, then the one that measured it, then the first that saw it.
    /// A preserved data set is the best evidence of the loss. The other fields only break ties.
    fn absorb(&mut self, other: &Self) {
        fn course(it: &Entry) -> impl Ord {
            let rest = (&it.from, &it.path, it.old_offset, it.new_offset);
            (it.planned, it.pause_ms, Reverse(it.at), rest)
        }
        let loss = |it: &Self| (it.kept.clone(), it.lost_writes, it.lost_bytes);
        let loss = loss(self).max(loss(other));
        let number = self.number.max(other.number);
        // An older unit passes the report on without its reason.
        let reason = self.reason.clone().max(other.reason.clone());
        if course(other) > course(self) {
            self.clone_from(other);
        }
        (self.kept, self.lost_writes, self.lost_bytes) = loss;
        (self.number, self.reason) = (number, reason);
    }
}

/// Merges reports into one entry for each change, oldest first, and drops the oldest ones above the limit.
fn merged(reports: impl IntoIterator<Item = Entry>) -> Vec<Entry> {
    let mut all: Vec<Entry> = Vec::new();
    for report in reports {
        match all.iter_mut().find(|known| known.is_same_change(&report)) {
            Some(known) => known.absorb(&report),
            None => all.push(report),
        }
    }
    all.sort_by(|a, b| (a.number, a.epoch, &a.to).cmp(&(b.number, b.epoch, &b.to)));
    all.split_off(all.len().saturating_sub(HISTORY_MAX))
}

/// Adds a report. If its change is new, it becomes the latest.
fn with_report(known: Vec<Entry>, mut report: Entry) -> Vec<Entry> {
    if !known.iter().any(|it| it.is_same_change(&report)) {
        report.number = known.last().map_or(0, |last| last.number.saturating_add(1));
    }
    merged(known.into_iter().chain([report]))
}

/// Corrects what units concluded that had missed a change: they name the wrong old primary, or see a change twice.
fn connected(entries: Vec<Entry>) -> Vec<Entry> {
    let mut changes: Vec<Entry> = Vec::new();
    for mut entry in entries {
        if let Some(before) = changes.last().filter(|_| entry.planned.is_none()) {
            if before.to == entry.to {
                continue;
            }
            entry.from.clone_from(&before.to);
            if entry.path != ELECTION {
                OBSERVED.clone_into(&mut entry.path);
            }
        }
        changes.push(entry);
    }
    changes
}

/// Path of a change that no unit has made itself.
const OBSERVED: &str = "sentinel";

/// Path of a change that the electors have made.
const ELECTION: &str = "election";

fn parse(bytes: &[u8]) -> Vec<Entry> {
    serde_json::from_slice::<Vec<serde_json::Value>>(bytes)
        .unwrap_or_default()
        .into_iter()
        .filter_map(|entry| serde_json::from_value(entry).ok())
        .filter(Entry::is_sound)
        .collect()
}

fn path(workload: &Workload) -> PathBuf {
    workload.layout().storage().join("failover-history.json")
}

/// Reads this unit's file, oldest entry first. Skips invalid entries, and treats an unreadable file as empty.
pub async fn read(workload: &Workload) -> Vec<Entry> {
    let bytes = workload.read(&path(workload)).await.ok().flatten();
    parse(&bytes.unwrap_or_default())
}

/// The history according to all units.
#[derive(Debug)]
pub struct History {
    /// The changes, oldest first.
    pub changes: Vec<Entry>,
    /// What this unit has to publish, if it knows more than the databags.
    pub news: Option<String>,
}

/// Merges what this unit has recorded, what it observes and what the units have published, and records the result.
pub async fn update(workload: &Workload, seen: &Observation) -> History {
    let bags = || seen.units.values().map(|unit| &unit.data);
    let mut texts: Vec<&str> = bags().filter_map(|bag| bag.history.as_deref()).collect();
    texts.dedup();
    let published = merged(texts.iter().flat_map(|text| parse(text.as_bytes())));
    if seen.mine().data.foreign.is_some() {
        // The file belongs to another deployment.
        let changes = connected(published);
        return History {
            changes,
            news: None,
        };
    }
    let recorded = read(workload).await;
    let mut all = merged(recorded.iter().chain(&published).cloned());
    // Older versions publish only the last change that they made, and so does a unit whose disk is full.
    for made in bags().filter_map(|bag| Entry::read(bag.last_change.as_deref()?)) {
        let is_latest = all.last().is_none_or(|last| last.epoch <= made.epoch);
        if is_latest || all.iter().any(|it| it.is_same_change(&made)) {
            all = with_report(all, made);
        }
    }
    if let Some(report) = observed(workload, seen, all.last()).await {
        all = with_report(all, report);
    }
    add_preserved(workload, &seen.me, &mut all).await;
    if all != recorded
        && let Err(error) = save(workload, &all).await
    {
        warn!(
            error = format!("{error:#}"),
            "Cannot record a change of the primary"
        );
    }
    let news = Some(&all).filter(|all| **all != published);
    History {
        news: news.and_then(|all| serde_json::to_string(all).ok()),
        changes: connected(all),
    }
}

/// Returns what this unit can see of the change that led to the current primary. `last` is the latest known change.
async fn observed(workload: &Workload, seen: &Observation, last: Option<&Entry>) -> Option<Entry> {
    let primary = seen.primary()?;
    let mut report = match last {
        Some(last) if last.to == primary.as_str() => {
            if last.planned.is_some() || last.from.is_empty() {
                return None;
            }
            last.clone()
        }
        // The Sentinels have not announced the epoch of this change yet.
        Some(last) if last.epoch == seen.epoch() => return None,
        _ => Entry {
            at: seen.now,
            from: last.map(|last| last.to.clone()).unwrap_or_default(),
            to: primary.to_string(),
            path: match last {
                None => "founded",
                Some(_) if seen.is_elected() => ELECTION,
                Some(_) => OBSERVED,
            }
            .to_owned(),
            epoch: seen.epoch(),
            ..Entry::default()
        },
    };
    report.lost_bytes = report.lost_bytes.or_else(|| lost_bytes(seen, &primary));
    if let Some(server) = seen.server(&primary).filter(|_| primary == seen.me) {
        add_promotion(workload, seen, &server.history, &mut report).await;
    }
    Some(report)
}

/// Adds what only the new primary knows: how long the change took, who made it, and why. `id` is its replication id.
async fn add_promotion(workload: &Workload, seen: &Observation, id: &str, report: &mut Entry) {
    let bytes = workload.read(&workload.layout().promotion()).await;
    let promotion = bytes
        .ok()
        .flatten()
        .and_then(|it| serde_json::from_slice::<Promotion>(&it).ok());
    let promotion = promotion.filter(|it| it.history == id);
    let record = seen.local.term_record.as_ref();
    let elected = record.filter(|it| it.office().is_some_and(|term| term.history == id));
    let promoter = match elected.and_then(|it| it.cause) {
        Some(cause) => Some((ELECTION, cause)),
        None => {
            (promotion.as_ref()).and_then(|it| it.by_watcher.then_some(("watcher", Cause::Lost)))
        }
    };
    if let Some((path, cause)) = promoter.filter(|_| !report.from.is_empty()) {
        path.clone_into(&mut report.path);
        report.planned = Some(cause == Cause::Switchover);
        report.reason = Some(cause.to_string());
    }
    // The unit that runs a switchover measures its pause more exactly.
    if let Some(promotion) =
        promotion.filter(|_| report.pause_ms.is_none() && report.planned != Some(true))
    {
        report.at = promotion.at;
        report.pause_ms = Some(promotion.silence_ms);
    }
}

/// Links preserved data sets to the changes that replaced this unit as the primary.
async fn add_preserved(workload: &Workload, me: &UnitName, entries: &mut [Entry]) {
    for set in workload.preserved_sets().await.unwrap_or_default() {
        let stale_primary = set
            .about
            .and_then(|about| serde_json::from_slice::<StalePrimary>(&about).ok());
        let name = set.path.file_name().and_then(|name| name.to_str());
        let (Some(stale_primary), Some(name)) = (stale_primary, name) else {
            continue;
        };
        if entries.len() >= HISTORY_MAX && entries.iter().all(|it| it.epoch > stale_primary.epoch) {
            // Its change may have been dropped.
            continue;
        }
        let change = entries
            .iter_mut()
            .find(|entry| entry.from == me.as_str() && entry.epoch > stale_primary.epoch);
        if let Some(entry) = change.filter(|entry| entry.kept.is_none()) {
            entry.kept = Some(name.to_owned());
            entry.lost_bytes = stale_primary.lost_bytes.or(entry.lost_bytes);
            entry.lost_writes = stale_primary.lost_writes;
        }
    }
}

/// Estimates how much a change has lost, if this unit was the old primary.
///
/// The new primary knows up to which offset it shares the old history. What this unit recorded beyond that offset was
/// never replicated.
fn lost_bytes(seen: &Observation, primary: &UnitName) -> Option<u64> {
    let before = seen
        .local
        .identity
        .as_ref()?
        .position
        .as_ref()
        .filter(|position| position.primary)?;
    let (history, until) = seen.server(primary)?.earlier.as_ref()?;
    (*history == before.history).then(|| before.offset.saturating_sub(*until))
}

/// Records a change that this unit has made.
///
/// # Errors
///
/// When the file cannot be written.
pub async fn append(workload: &Workload, entry: Entry) -> anyhow::Result<()> {
    save(workload, &with_report(read(workload).await, entry)).await
}

async fn save(workload: &Workload, entries: &[Entry]) -> anyhow::Result<()> {
    let bytes = serde_json::to_vec(entries)?;
    Ok(workload.write(&path(workload), &bytes, 0o600).await?)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};

    use super::*;

    fn change(epoch: u64, from: &str, to: &str) -> Entry {
        Entry {
            from: from.to_owned(),
            to: to.to_owned(),
            epoch,
            ..Entry::default()
        }
    }

    fn report() -> impl Strategy<Value = Entry> {
        let few = || 0..3_u64;
        let known = (
            option::of(any::<bool>()),
            option::of(few()),
            option::of(few()),
        );
        ([few(), few(), few(), few()], known).prop_map(
            |([epoch, from, at, number], (planned, pause_ms, lost_bytes))| Entry {
                at,
                planned,
                pause_ms,
                lost_bytes,
                number,
                ..change(epoch, &from.to_string(), "b")
            },
        )
    }

    proptest! {
        #[test]
        fn units_agree_in_whichever_order_and_however_often_they_hear_reports(
            one in vec(report(), 0..6), other in vec(report(), 0..6),
        ) {
            let all = merged([one.clone(), other.clone()].concat());
            prop_assert_eq!(&merged([merged(other), merged(one.clone())].concat()), &all);
            prop_assert_eq!(&merged([all.clone(), one].concat()), &all);
        }
    }

    #[test]
    fn the_new_primary_knows_the_duration_and_the_old_one_the_loss() {
        let seen = |at| Entry {
            at,
            ..change(1, "a", "b")
        };
        let new = Entry {
            pause_ms: Some(6000),
            ..seen(11)
        };
        let old = Entry {
            lost_bytes: Some(70),
            ..seen(99)
        };
        let expected = Entry {
            lost_bytes: Some(70),
            ..new.clone()
        };
        assert_eq!(
            [seen(10).kind(), expected.kind()],
            [Kind::Unknown, Kind::Failover]
        );
        assert_eq!(merged([seen(10), old, new]), [expected]);
    }

    #[test]
    fn each_change_starts_where_the_one_before_ended_even_if_epochs_start_again() {
        let reports = [
            change(5, "", "a"),
            change(6, "a", "b"),
            change(7, "", "b"),
            change(1, "a", "c"),
        ];
        let changes = connected(reports.into_iter().fold(Vec::new(), with_report));
        let shown: Vec<_> = changes
            .iter()
            .map(|it| format!("{}>{}", it.from, it.to))
            .collect();
        assert_eq!(shown, [">a", "a>b", "b>c"]);
    }
}
