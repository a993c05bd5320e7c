//! Records the position of the local data once per second, so that units can compare their data after a full outage.

use serde::{Deserialize, Serialize};

use crate::unit::{connections::sentinel_client, context::unix_now};
use planner::{
    facts::{Watched, watched},
    peer_data::{Identity, Position},
};
use valkey::{Credentials, Role, ServerInfo, configuration::Persistence};
use workload::{Backend as _, DataPresence, LogMark, Workload, WorkloadError};

use super::last_start::LastStart;

/// The watcher's file.
#[derive(Serialize, Deserialize)]
struct Record {
    #[serde(flatten)]
    position: Position,
    /// The last position at which the append-only file was complete.
    logged: Option<Position>,
    /// Whether writes reached no append-only file. The files do not show that.
    #[serde(default)]
    lacks_log: bool,
    /// The start of the process that this is about.
    #[serde(default)]
    process: Option<LogMark>,
}

fn path(workload: &Workload) -> std::path::PathBuf {
    workload.layout().storage().join("position.json")
}

async fn read(workload: &Workload) -> Option<Record> {
    let bytes = workload.read(&path(workload)).await.ok().flatten()?;
    serde_json::from_slice(&bytes).ok()
}

/// Returns the last recorded position.
pub async fn recorded(workload: &Workload) -> Option<Position> {
    read(workload).await.map(|record| record.position)
}

/// Returns whether the last recorded position is that of the process that was started last.
pub async fn is_of_last_start(workload: &Workload) -> bool {
    let process = LastStart::mark(workload).await;
    read(workload).await.is_some_and(|it| it.process == process)
}

/// Returns whether the server wrote an append-only file when its position was last recorded.
pub async fn was_logged(workload: &Workload) -> bool {
    read(workload).await.is_some_and(|it| !it.lacks_log)
}

/// Notes in `identity` if a stopped server would load less from its files than its position says.
pub async fn compare_with_files(
    workload: &Workload,
    identity: &mut Identity,
    data: &DataPresence,
    persistence: Persistence,
) {
    let record = read(workload).await;
    let loads_log = data.append_only && persistence == Persistence::Aof;
    if data.log_is_outdated || loads_log && record.as_ref().is_some_and(|it| it.lacks_log) {
        identity.fall_back_to(record.and_then(|record| record.logged));
    }
}

/// Records the position of the local data.
///
/// # Errors
///
/// When Sentinel does not answer, or the file cannot be written.
pub async fn record(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
    info: &ServerInfo,
) -> anyhow::Result<()> {
    let seen = Watched {
        history: &info.replid,
        offset: info.offset,
        primary: info.role == Role::Primary,
        cut_off: info.role == Role::Replica && !info.link.as_ref().is_some_and(|link| link.up),
        loading: info.loading.is_some(),
    };
    if seen.loading || seen.cut_off {
        return Ok(());
    }
    // Before any question that may take long, so that this is the process that has answered.
    let process = LastStart::mark(workload).await;
    let view = sentinel_client(address, credentials)
        .await?
        .primary()
        .await?;
    let named = view
        .as_ref()
        .map(|view| (view.address.host(), view.config_epoch));
    let known = read(workload).await;
    let last = known.as_ref().map(|known| &known.position);
    let Some(position) = watched(&seen, address, named, last, unix_now()) else {
        return Ok(());
    };
    let logged = if info.persistence.aof_enabled && !info.persistence.rewrites_log() {
        Some(position.clone())
    } else {
        known.and_then(|known| known.logged)
    };
    let record = serde_json::to_vec(&Record {
        position,
        logged,
        lacks_log: info.persistence.lacks_log(),
        process,
    })?;
    workload.write(&path(workload), &record, 0o600).await?;
    Ok(())
}

/// Updates `identity` with the recorded position if that is newer.
///
/// Two processes write positions. Each has its own file, so that neither overwrites what the other one knows.
///
/// # Errors
///
/// When the record cannot be read.
pub async fn merge(workload: &Workload, identity: &mut Identity) -> Result<(), WorkloadError> {
    let Some(bytes) = workload.read(&path(workload)).await? else {
        return Ok(());
    };
    let Ok(recorded) = serde_json::from_slice::<Position>(&bytes) else {
        return Ok(());
    };
    identity.take_later(recorded);
    Ok(())
}

/// Reads the identity file next to the data, updated with the latest recorded position.
pub(crate) async fn identity(workload: &Workload) -> Option<Identity> {
    let mut identity = workload.read_identity::<Identity>().await.ok().flatten()?;
    // If the record cannot be read, the older position is still true.
    let _ = merge(workload, &mut identity).await;
    Some(identity)
}
