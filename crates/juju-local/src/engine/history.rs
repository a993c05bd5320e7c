//! The past statuses of units. They are in a file of their own, so that the model stays quick to save.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use jiff::Timestamp;

use super::log::Log;
use super::model::{Model, Unit};
use super::paths::Paths;
use super::status::{shown, since};
use crate::api::PastStatus;
use crate::limits::STATUS_LOG_MAX;

/// A unit's name and machine. The machine tells it from an earlier unit of the same name.
type Owner = (String, u64);

/// Word and message of the latest status, by unit and kind.
#[derive(Default)]
struct Latest(BTreeMap<(Owner, String), (String, String)>);

impl Latest {
    /// Notes a status, and returns whether it differs from the previous one.
    fn update(&mut self, owner: &Owner, past: &PastStatus) -> bool {
        let now = (past.status.clone(), past.message.clone());
        self.0
            .insert((owner.clone(), past.kind.clone()), now.clone())
            != Some(now)
    }
}

/// The record of all changes of status.
pub struct History {
    log: Log,
    latest: Mutex<Latest>,
}

impl History {
    /// Continues the history of a model.
    #[must_use]
    pub fn new(paths: &Paths) -> Self {
        let log = Log::new(paths.status_log(), STATUS_LOG_MAX);
        let mut latest = Latest::default();
        for (owner, past) in entries(&log) {
            latest.update(&owner, &past);
        }
        Self {
            log,
            latest: Mutex::new(latest),
        }
    }

    /// Records the statuses that have changed.
    pub fn record(&self, model: &Model) {
        let mut latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let now = since(Timestamp::now());
        for unit in model.units.values() {
            let owner = (unit.name.clone(), unit.machine);
            let (workload, agent) = shown(model, unit);
            for (kind, status) in [("juju-unit", agent), ("workload", workload)] {
                let past = PastStatus {
                    kind: kind.to_owned(),
                    status: status.current,
                    message: status.message,
                    since: now.clone(),
                };
                if latest.update(&owner, &past)
                    && let Ok(line) = serde_json::to_string(&(&owner, past))
                {
                    self.log.append(&(line + "\n"));
                }
            }
        }
    }

    /// Returns the statuses of a unit, the oldest first.
    pub fn of(&self, unit: &Unit) -> Vec<PastStatus> {
        let wanted = (unit.name.clone(), unit.machine);
        let all = entries(&self.log).into_iter();
        all.filter_map(|(owner, past)| (owner == wanted).then_some(past))
            .collect()
    }
}

/// Reads the log, without lines that a crash or a full disk has cut off.
fn entries(log: &Log) -> Vec<(Owner, PastStatus)> {
    log.read()
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect()
}
