//! The files that connect the backup service with Juju: hooks write the `Settings`, an action writes a `Request`, and the
//! service writes its `State`. During a restore in place, the watcher adds the `Closure`.

use std::{collections::BTreeMap, fmt};

use jiff::Timestamp;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::unit::{
    context::PRIVATE,
    limits::{BACKUP_FAILURE_SHOWN, BACKUP_REASON_MAX},
};
use backup::{Location, Moment, Policy};
use workload::{Backend as _, Workload};

/// One of these files.
pub(crate) trait File: Serialize + DeserializeOwned {
    const NAME: &str;

    /// Reads the file; `None` if it is missing or damaged.
    async fn read(workload: &Workload) -> Option<Self> {
        let bytes = workload
            .read(&workload.layout().backup_file(Self::NAME))
            .await
            .ok()??;
        serde_json::from_slice(&bytes).ok()
    }

    async fn write(&self, workload: &Workload) -> anyhow::Result<()> {
        let path = workload.layout().backup_file(Self::NAME);
        Ok(workload
            .write(&path, &serde_json::to_vec(self)?, PRIVATE)
            .await?)
    }

    async fn remove(workload: &Workload) -> anyhow::Result<()> {
        Ok(workload
            .remove(&workload.layout().backup_file(Self::NAME))
            .await?)
    }
}

/// What the service needs in addition to the watcher's configuration. It contains the store's credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub location: Location,
    pub policy: Policy,
    pub databases: u32,
    /// The lines with which a throw-away server loads the application's modules.
    #[serde(default)]
    pub modules: String,
    /// Memory of the server's machine or container.
    pub memory_bytes: Option<u64>,
}

impl File for Settings {
    const NAME: &str = "settings";
}

/// What the watcher has taken from the local server for a restore in place. It exists for as long as that lasts.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Closure {
    /// The lines of `ACL LIST` by user.
    pub users: BTreeMap<String, String>,
    /// 0 if there was no limit.
    pub max_memory_bytes: u64,
    /// Whether a live import needs `import-mode`.
    #[serde(default)]
    pub import_mode: bool,
}

impl File for Closure {
    const NAME: &str = "closure";
}

/// Returns whether the watcher has shut the clients of the local server out. Hooks leave users and `maxmemory` alone then.
pub(crate) async fn is_closed(workload: Option<&Workload>) -> bool {
    match workload {
        Some(workload) => Closure::read(workload).await.is_some(),
        None => false,
    }
}

/// What an action wants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Task {
    Create,
    Verify(Timestamp),
    Restore(Timestamp),
    /// A restore from the log, of this source if there are several.
    Replay(Moment, Option<String>),
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create => f.write_str("creating a backup"),
            Self::Verify(id) => write!(f, "verifying backup {id}"),
            Self::Restore(id) => write!(f, "restoring backup {id}"),
            Self::Replay(moment, _) => write!(f, "restoring {moment}"),
        }
    }
}

/// A task for the service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub task: Task,
    /// Another folder of the bucket to restore from.
    pub path: Option<String>,
    /// Whether a restore deletes the present data first.
    #[serde(default)]
    pub in_place: bool,
    pub made: Timestamp,
    /// Until when the action waits. A later failure is shown in the status instead.
    pub awaited: Timestamp,
}

impl File for Request {
    const NAME: &str = "request";
}

/// A request that the service has taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Job {
    pub request: Request,
    /// The backup that it makes. For a restore, that is the one with the replaced data.
    pub backup: Option<Timestamp>,
    pub progress: String,
    /// Whether a restore in place may have deleted the data.
    #[serde(default)]
    pub emptied: bool,
    /// Whether the data may have been replaced.
    pub switched: bool,
    /// When it ended, and what it did or why it failed.
    pub end: Option<(Timestamp, Result<String, String>)>,
}

impl Job {
    pub(crate) fn finish(&mut self, result: Result<String, String>, now: Timestamp) {
        let data = match self.request.task {
            Task::Create | Task::Verify(_) => "",
            _ if self.switched => "; the data may or may not have been replaced: restore again",
            _ if self.emptied => "; the application goes back to the previous data by itself",
            Task::Restore(_) | Task::Replay(..) => "; the data was not replaced",
        };
        self.end
            .get_or_insert((now, result.map_err(|why| why + data)));
    }
}

impl fmt::Display for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let task = &self.request.task;
        match &self.end {
            None => write!(f, "{task}: {}", self.progress),
            Some((_, Ok(done))) => f.write_str(done),
            Some((_, Err(why))) => write!(f, "{task} failed: {why}"),
        }
    }
}

/// What the service knows, for statuses, actions and metrics.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct State {
    /// The last request.
    pub job: Option<Job>,
    /// Why the store cannot be read, or scheduled work fails.
    pub trouble: Option<String>,
    /// Whether this unit is undoing an interrupted restore in place.
    pub is_undoing: bool,
    /// Why an interrupted restore in place cannot be undone.
    pub undo_trouble: Option<String>,
    /// Id and size of this application's newest backup.
    pub newest: Option<(Timestamp, u64)>,
    /// From when on the next backup is late.
    pub late_at: Option<Timestamp>,
    /// When a drill last succeeded.
    pub verified: Option<Timestamp>,
    /// The backup of the last drill, if that failed.
    pub broken: Option<Timestamp>,
    /// Since when the local server has had each write at about the time at which it was made.
    pub timely_since: Option<Timestamp>,
    /// On the primary: the last second that the store has.
    pub log_until: Option<Timestamp>,
    /// On the primary: from when on that is too long ago.
    pub log_late_at: Option<Timestamp>,
}

impl File for State {
    const NAME: &str = "state";
}

impl State {
    /// Returns the job that has not ended, if there is one.
    pub fn running(&self) -> Option<&Job> {
        self.job.as_ref().filter(|job| job.end.is_none())
    }

    pub fn is_late(&self, now: Timestamp) -> bool {
        self.late_at.is_some_and(|it| now > it)
    }

    pub fn is_log_late(&self, now: Timestamp) -> bool {
        self.log_late_at.is_some_and(|it| now > it)
    }

    /// Returns what the unit's status says. Each change runs a hook, so it has no progress.
    pub fn note(&self, now: Timestamp) -> Option<String> {
        let job = self.job.as_ref().and_then(|job| match &job.end {
            None => (now > job.request.awaited).then(|| job.request.task.to_string()),
            Some((at, Err(_))) if *at > job.request.awaited && now < *at + BACKUP_FAILURE_SHOWN => {
                Some(format!(
                    "{} failed: see list-backups on this unit",
                    job.request.task
                ))
            }
            Some(_) => None,
        });
        let notes = [
            self.broken
                .map(|id| format!("backup {id} cannot be restored: see list-backups")),
            job,
            self.is_late(now)
                .then(|| "the scheduled backup is late".to_owned()),
            self.is_log_late(now)
                .then(|| "the log in the store is behind".to_owned()),
            (self.trouble.as_ref())
                .map(|why| format!("backups: {}", planner::one_line(why, BACKUP_REASON_MAX))),
        ];
        notes
            .into_iter()
            .flatten()
            .reduce(|all, next| format!("{all}; {next}"))
    }

    /// Returns what the unit's status says while its clients are shut out. Nothing else about backups matters then.
    pub fn note_while_closed(&self) -> String {
        let why = self.undo_trouble.as_ref();
        match why.map(|why| planner::one_line(why, BACKUP_REASON_MAX)) {
            Some(why) => format!("clients are shut out; cannot undo a restore: {why}"),
            None if self.is_undoing => {
                "clients are shut out while an interrupted restore is undone".to_owned()
            }
            None => "clients are shut out during a restore in place".to_owned(),
        }
    }
}
