//! Finds out how a snapshot could replace the primary's data. Restores act on that, and drills report it.

use crate::data::{
    backup_files::{Closure, File as _},
    memory::memory_of,
};
use backup::Facts;
use planner::{
    bytes,
    numbers::copies::{Memory, Way},
};
use valkey::{
    import::{DataClient, ImportError},
    rdb::Summary,
};

use super::worker::Worker;

/// How a snapshot can be restored at present.
pub(crate) struct Fit {
    pub way: Way,
    /// What rules out a better way, and what to do about it.
    pub obstacle: String,
    pub memory: Memory,
    /// Memory that the data of the snapshot is expected to take.
    pub data_bytes: u64,
}

/// Assesses a snapshot with this content and description.
pub(crate) async fn assess(
    worker: &Worker,
    target: &DataClient,
    content: &Summary,
    facts: &Facts,
) -> Result<Fit, ImportError> {
    let setup = worker.setup();
    let mut present = target.content().await?;
    if present.limit_bytes == 0
        && let Some(closure) = Closure::read(&worker.workload).await
    {
        present.limit_bytes = closure.max_memory_bytes;
    }
    let memory = memory_of(&present, setup.settings.memory_bytes);
    let data_bytes = memory.data_of(
        content.memory_bytes,
        facts.overhead_bytes,
        content.plain_bytes,
    );
    let is_own = facts.source == setup.settings.policy.source;
    let databases = u64::from(setup.settings.databases);
    let wanted = content.keys.keys().last().map_or(0, |last| last + 1);
    let needs = format!("it needs {} of memory", bytes(data_bytes));
    let (way, obstacle) = match memory.way(data_bytes, is_own) {
        _ if wanted > databases => (
            Way::TooLarge,
            format!(
                "it has more databases than this application: raise option `databases` to {wanted}"
            ),
        ),
        Way::TooLarge => (
            Way::TooLarge,
            format!(
                "{needs}, but the servers have only {}: raise option `maxmemory`, or use larger machines",
                bytes(memory.room_in_place_bytes(is_own))
            ),
        ),
        Way::InPlace => (
            Way::InPlace,
            format!(
                "{needs} in addition to the present data, but only {} are available: raise option `maxmemory`",
                bytes(memory.room_beside_bytes(data_bytes))
            ),
        ),
        Way::Beside => match target.places_for(&content.keys, databases).await {
            Ok(_) => (Way::Beside, String::new()),
            Err(error @ ImportError::NoDatabase { .. }) => (Way::InPlace, error.to_string()),
            Err(error) => return Err(error),
        },
    };
    Ok(Fit {
        way,
        obstacle,
        memory,
        data_bytes,
    })
}

impl Fit {
    /// Returns the way as `list-backups` names it.
    pub const fn name(&self) -> &'static str {
        match self.way {
            Way::Beside => "beside",
            Way::InPlace => "in-place",
            Way::TooLarge => "too-large",
        }
    }

    /// Says what this means for an intact backup, as the end of a sentence about it.
    pub fn verdict(&self) -> String {
        let obstacle = &self.obstacle;
        match self.way {
            Way::Beside => "can be restored while clients use the present data".to_owned(),
            Way::InPlace => format!("can be restored with in-place=true; otherwise {obstacle}"),
            Way::TooLarge => format!("is intact, but does not fit: {obstacle}"),
        }
    }
}
