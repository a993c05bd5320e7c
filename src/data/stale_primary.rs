//! Preserves the data set of a stale primary, even if no hook runs.
//!
//! Two to three seconds after Sentinel sees a stale primary again, it turns that server into a replica, and the data
//! set is replaced. The charm therefore always pins the files of a primary with hard links, which cost nothing.
//!
//! When the server has become a replica, its replication state shows whether the new primary had all of its data. If
//! replication continued from where the old history ended, the charm removes the links. If the server had to copy the
//! whole data set, the charm preserves the pinned files for the user.

use std::{
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};
use tracing::{debug, warn};

use crate::unit::{
    connections::server_client,
    context::unix_now,
    limits::{LOST_TAIL_BYTES_MAX, RECORD_BEHIND_MAX},
};
use planner::peer_data::Position;
use valkey::{Credentials, Role, ServerClient, ServerInfo};
use workload::{Backend as _, Pin, PreservedSet, Workload, last_log, on_blocking_thread};

use super::position;

/// What is known about the data set of a stale primary.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct StalePrimary {
    /// The replication ID of its history.
    pub history: String,
    /// Its last known offset, in bytes.
    pub offset: Option<u64>,
    /// Epoch of the configuration in which the server was the primary.
    pub epoch: u64,
    /// When the data set was preserved, in seconds since 1970 by this unit's clock; 0 while it is only pinned.
    #[serde(rename = "kept-at")]
    pub preserved_at: u64,
    /// Host of the next primary, if known.
    pub successor: Option<String>,
    /// Offset in bytes up to which the next primary has the same history, if it answered.
    pub shared_until: Option<u64>,
    /// Bytes of writes that exist nowhere else. This is a lower bound, because offsets are recorded once per second.
    /// Unknown if the next primary did not answer, or if the log is newer than the last recorded offset.
    pub lost_bytes: Option<u64>,
    /// Estimated number of these writes.
    pub lost_writes: Option<u64>,
}

impl StalePrimary {
    /// Returns whether a preserved data set is that of a stale primary and may contain writes that exist nowhere else.
    #[must_use]
    pub fn may_be_missed(set: &PreservedSet) -> bool {
        let about = set.about.as_deref();
        about
            .and_then(|about| serde_json::from_slice::<Self>(about).ok())
            .is_some_and(|stale_primary| stale_primary.lost_bytes != Some(0))
    }
}

/// Label of these preserved data sets. It is part of their directories' names.
const LABEL: &str = "former-primary";

/// Pins the data set of the primary, and later preserves or unpins it.
#[derive(Default)]
pub struct Keeper {
    /// Whether a snapshot was requested since the primary lost its replicas.
    saved: bool,
    /// Whether a data set was preserved that the charm has not been told about yet.
    pub preserved: bool,
}

impl Keeper {
    /// Updates the pinned files once. `info` is the latest answer of the local server, and `fenced` whether it rejects
    /// writes because it has too few replicas.
    pub async fn update(
        &mut self,
        workload: &Workload,
        credentials: &Credentials,
        client: &ServerClient,
        info: &ServerInfo,
        fenced: bool,
    ) {
        if info.loading.is_none()
            && let Err(error) = workload.end_loading().await
        {
            debug!(
                error = format!("{error:#}"),
                "Cannot record that the data was loaded"
            );
        }
        let done = if info.loading.is_some() {
            Ok(())
        } else if info.role == Role::Primary {
            self.primary(workload, client, info, fenced).await
        } else {
            let preserved = replica(workload, credentials, info).await;
            preserved.map(|preserved| self.preserved |= preserved)
        };
        if let Err(error) = done {
            debug!(error = format!("{error:#}"), "Cannot pin the data set");
        }
    }

    async fn primary(
        &mut self,
        workload: &Workload,
        client: &ServerClient,
        info: &ServerInfo,
        fenced: bool,
    ) -> anyhow::Result<()> {
        // Without an append-only file, only a new snapshot contains the latest writes.
        if info.persistence.aof_enabled || !fenced {
            self.saved = false;
        } else if !self.saved {
            client.bgsave().await?;
            self.saved = true;
        }
        match workload.pin().await? {
            Pin::Nothing => return Ok(()),
            Pin::Pinned => {}
            Pin::Prepared => {
                let before = workload.pinned::<StalePrimary>().await?;
                // If the server has become a replica in the meantime, its data set may be replaced already. The older
                // links are right then.
                let still_primary = client.replication().await?.role == Role::Primary;
                if !still_primary && before.is_some() {
                    return Ok(());
                }
                workload.confirm_pin().await?;
            }
        }
        let known = workload.pinned::<StalePrimary>().await?;
        if known.is_none_or(|known| known.history != info.replid) {
            let stale_primary = StalePrimary {
                history: info.replid.clone(),
                ..StalePrimary::default()
            };
            workload.describe_pinned(&stale_primary).await?;
        }
        Ok(())
    }
}

/// Unpins the old data set if replication continued from it, and preserves it otherwise. Returns whether it was
/// preserved.
async fn replica(
    workload: &Workload,
    credentials: &Credentials,
    info: &ServerInfo,
) -> anyhow::Result<bool> {
    let Some(held) = workload.pinned::<StalePrimary>().await? else {
        return Ok(false);
    };
    if !info.is_synced_replica() {
        return Ok(false);
    }
    // After two changes of the primary, the server no longer names that id. A full copy would have replaced its files.
    if continues(info, &held.history) || workload.pin().await? == Pin::Pinned {
        workload.unpin().await?;
        return Ok(false);
    }
    let successor = info.follows().map(|primary| primary.host().to_owned());
    preserve_pinned_files(workload, credentials, held, successor).await?;
    Ok(true)
}

/// Returns whether a server's data set continues the history `history`.
fn continues(info: &ServerInfo, history: &str) -> bool {
    info.replid == history || info.replid2.as_deref() == Some(history)
}

/// Preserves the pinned data set, together with what can be found out about it.
async fn preserve_pinned_files(
    workload: &Workload,
    credentials: &Credentials,
    held: StalePrimary,
    successor: Option<String>,
) -> anyhow::Result<()> {
    let last = position::recorded(workload)
        .await
        .filter(|position| position.primary && position.history == held.history);
    let shared_until = match &successor {
        Some(host) => shared_offset(host, credentials, &held.history).await,
        None => None,
    };
    let mut stale_primary = StalePrimary {
        offset: last.as_ref().map(|position| position.offset),
        epoch: last
            .as_ref()
            .map_or(0, |position: &Position| position.epoch),
        preserved_at: unix_now(),
        successor,
        shared_until,
        ..held
    };
    let Some(path) = workload.preserve_pinned(LABEL, &stale_primary).await? else {
        return Ok(());
    };
    if let Some((last, until)) = last.zip(shared_until)
        && is_offset_current(path.clone(), last.recorded_at).await
    {
        let bytes = last.offset.saturating_sub(until);
        stale_primary.lost_bytes = Some(bytes);
        stale_primary.lost_writes = lost_writes(path.clone(), bytes).await;
        let about = serde_json::to_vec_pretty(&stale_primary)?;
        workload
            .write(&path.join("about.json"), &about, 0o600)
            .await?;
    }
    warn!(
        path = %path.display(), lost_bytes = stale_primary.lost_bytes, lost_writes = stale_primary.lost_writes,
        "Preserved the data set of a stale primary, which another server's data set has replaced"
    );
    Ok(())
}

/// Asks the new primary up to which offset it has the history `history`.
async fn shared_offset(host: &str, credentials: &Credentials, history: &str) -> Option<u64> {
    let client = server_client(host, credentials).await.ok()?;
    let info = client.replication().await.ok()?;
    if info.replid == history {
        return Some(info.offset);
    }
    let before = info.replid2.as_deref() == Some(history);
    info.second_repl_offset
        .filter(|_| before)
        .map(|first| first.saturating_sub(1))
}

/// Estimates how many writes the last `bytes` of a data set's log contain. Returns `None` without a log.
async fn lost_writes(set: PathBuf, bytes: u64) -> Option<u64> {
    on_blocking_thread(move || {
        let (tail, of) = tail(&set, bytes).ok()??;
        let counted = writes_in(&tail);
        let read = u64::try_from(tail.len()).ok()?;
        // Only the end of a long tail was read.
        Some(
            counted
                .saturating_mul(of.max(read))
                .checked_div(read)
                .unwrap_or(0),
        )
    })
    .await?
}

/// Returns whether nothing was written to a data set's log after its offset was recorded at `recorded_at`.
///
/// On an overloaded machine the watcher can be late. The recorded offset does not tell how much was lost then.
async fn is_offset_current(set: PathBuf, recorded_at: u64) -> bool {
    on_blocking_thread(move || {
        let Ok(Some(log)) = last_log(&set) else {
            return true;
        };
        let written = log.metadata().and_then(|log| log.modified());
        let recorded = SystemTime::UNIX_EPOCH + Duration::from_secs(recorded_at);
        written.is_ok_and(|written| written <= recorded + RECORD_BEHIND_MAX)
    })
    .await
    .unwrap_or(false)
}

/// Reads the last `bytes` of a data set's latest log file, limited to [`LOST_TAIL_BYTES_MAX`]. Also returns their
/// number without that limit.
fn tail(set: &Path, bytes: u64) -> std::io::Result<Option<(Vec<u8>, u64)>> {
    use std::io::{Read as _, Seek as _, SeekFrom};
    let Some(mut file) = last_log(set)? else {
        return Ok(None);
    };
    let of = bytes.min(file.metadata()?.len());
    let read = of.min(LOST_TAIL_BYTES_MAX);
    file.seek(SeekFrom::End(-i64::try_from(read).unwrap_or(0)))?;
    let mut tail = Vec::new();
    file.take(read).read_to_end(&mut tail)?;
    Ok(Some((tail, of)))
}

/// Counts the commands in a part of a log, without those that change nothing.
fn writes_in(log: &[u8]) -> u64 {
    let mut count = 0;
    let mut lines = log.split(|byte| *byte == b'\n').peekable();
    while let Some(line) = lines.next() {
        let begins = line.len() > 2
            && line[0] == b'*'
            && line.ends_with(b"\r")
            && line[1..line.len() - 1].iter().all(u8::is_ascii_digit)
            && lines.peek().is_some_and(|next| next.starts_with(b"$"));
        if !begins {
            continue;
        }
        let mut ahead = lines.clone();
        let name = ahead.nth(1).unwrap_or_default();
        let ignored = [&b"SELECT\r"[..], b"MULTI\r", b"EXEC\r"]
            .iter()
            .any(|ignored| name.eq_ignore_ascii_case(ignored));
        count += u64::from(!ignored);
    }
    count
}

/// Returns whether the data set of a stopped server continues the pinned one, and pins its latest state if so.
///
/// A clean shutdown writes a snapshot, so the files differ from those that were pinned a moment earlier.
async fn continues_pinned(workload: &Workload, history: &str) -> bool {
    match workload.pin().await {
        Ok(Pin::Pinned) => true,
        Ok(Pin::Prepared) => {
            workload.is_of_history(history).await.unwrap_or(false)
                && workload.confirm_pin().await.is_ok()
        }
        Ok(Pin::Nothing) | Err(_) => false,
    }
}

/// Pins the latest files of a primary that has stopped. Returns false if they are not those of the pinned data set.
pub(crate) async fn keep_pinned(workload: &Workload) -> bool {
    match workload.pinned::<StalePrimary>().await {
        Ok(Some(held)) => continues_pinned(workload, &held.history).await,
        Ok(None) | Err(_) => false,
    }
}

/// Preserves the data set of a server before the server has to follow `successor`.
///
/// A running server uses its files until they are replaced. The preserved set includes what it writes until then.
///
/// # Errors
///
/// When the files cannot be preserved.
pub async fn preserve(
    workload: &Workload,
    credentials: &Credentials,
    running: bool,
    successor: Option<String>,
) -> anyhow::Result<()> {
    use workload::Keep;
    // The pinned files are those of the primary, whatever the data directory contains now.
    if !running && let Some(held) = workload.pinned::<StalePrimary>().await? {
        let same = continues_pinned(workload, &held.history).await;
        preserve_pinned_files(workload, credentials, held, successor).await?;
        // One preserved set is enough. A second one would push out an older set that somebody may need.
        if same {
            return Ok(());
        }
    }
    if let Some(path) = workload.preserve_data(LABEL, Keep::Link).await? {
        warn!(path = %path.display(), "Preserved the data set of a stale primary");
    }
    Ok(())
}

/// Unpins the old data set if the local server is a replica that has all of it.
///
/// Called before a planned stop, because this cannot be determined after the next start.
///
/// # Errors
///
/// When the links cannot be deleted.
pub async fn settle(workload: &Workload, info: &ServerInfo) -> anyhow::Result<()> {
    if info.role == Role::Replica
        && info.is_synced_replica()
        && let Some(held) = workload.pinned::<StalePrimary>().await?
        && continues(info, &held.history)
    {
        workload.unpin().await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_counted_from_any_position_in_a_log() {
        let set = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\nvv\r\n";
        let select = "*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n";
        for (log, expected) in [
            (String::new(), 0),
            (set.repeat(3), 3),
            (format!("{select}{set}{set}"), 2),
            // This starts in the middle of a command, which does not count.
            (format!("{}{set}", &set[9..]), 1),
            // A value that looks like a command.
            ("*1\r\n$7\r\nx\r\n*12\r\n\r\n".to_owned(), 1),
            (
                format!("*1\r\n$5\r\nMULTI\r\n{set}{set}*1\r\n$4\r\nEXEC\r\n"),
                2,
            ),
            ("*\r\n**\r\n*3".to_owned(), 0),
        ] {
            assert_eq!(writes_in(log.as_bytes()), expected, "{log:?}");
        }
    }

    #[tokio::test]
    async fn an_offset_older_than_the_log_is_not_used() {
        let set = tempfile::tempdir().unwrap();
        let of = |at| is_offset_current(set.path().to_owned(), at);
        assert!(of(0).await, "there is no log");
        std::fs::create_dir(set.path().join("appendonlydir")).unwrap();
        std::fs::write(
            set.path().join("appendonlydir/appendonly.aof.1.incr.aof"),
            "",
        )
        .unwrap();
        let now = unix_now();
        for (at, expected) in [(now + 5, true), (now, true), (now - 60, false), (0, false)] {
            assert_eq!(of(at).await, expected, "{now} {at}");
        }
    }

    /// Returns the beginning of a snapshot of the history `history`.
    fn snapshot(history: &str) -> Vec<u8> {
        let length = u8::try_from(history.len()).unwrap();
        [
            b"REDIS0011\xfa\x07repl-id".as_slice(),
            &[length],
            history.as_bytes(),
            b"\xfa\x0brepl-offset\xc0\x07\xfe",
        ]
        .concat()
    }

    #[tokio::test]
    async fn a_data_set_is_preserved_once_even_if_the_shutdown_wrote_a_snapshot() {
        use workload::{Kind, Layout};
        for (stopped_as, expected) in [("one", 1), ("another", 2)] {
            let folder = tempfile::tempdir().unwrap();
            let layout = Layout::new(folder.path().join("storage"), folder.path().join("run"));
            let workload = Workload::new(Kind::Process, layout.clone(), "valkey/0");
            workload.make_dirs().await.unwrap();
            std::fs::create_dir_all(layout.append_only_dir()).unwrap();
            for name in ["appendonly.aof.manifest", "appendonly.aof.1.incr.aof"] {
                std::fs::write(layout.append_only_dir().join(name), name).unwrap();
            }
            workload.pin().await.unwrap();
            workload.confirm_pin().await.unwrap();
            let stale_primary = StalePrimary {
                history: "one".to_owned(),
                ..StalePrimary::default()
            };
            workload.describe_pinned(&stale_primary).await.unwrap();
            std::fs::write(layout.snapshot(), snapshot(stopped_as)).unwrap();
            let credentials = Credentials::generate().unwrap();
            for _ in 0..2 {
                let kept = preserve(&workload, &credentials, false, None).await;
                kept.unwrap();
            }
            let sets = workload.preserved_sets().await.unwrap();
            assert_eq!(sets.len(), expected, "{stopped_as}: {sets:?}");
            let newest = &sets.last().unwrap().path;
            assert!(newest.join(Layout::SNAPSHOT).exists(), "the newest data");
        }
    }

    #[tokio::test]
    async fn only_the_latest_log_file_is_counted() {
        let set = tempfile::tempdir().unwrap();
        let log = set.path().join("appendonlydir");
        assert_eq!(lost_writes(set.path().to_owned(), 10).await, None);
        std::fs::create_dir(&log).unwrap();
        assert_eq!(lost_writes(set.path().to_owned(), 10).await, None);
        let write = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
        std::fs::write(log.join("appendonly.aof.9.incr.aof"), write.repeat(7)).unwrap();
        std::fs::write(log.join("appendonly.aof.10.incr.aof"), write.repeat(4)).unwrap();
        let bytes = u64::try_from(write.len()).unwrap();
        for (lost, expected) in [(0, 0), (bytes * 2, 2), (bytes * 100, 4)] {
            let counted = lost_writes(set.path().to_owned(), lost).await;
            assert_eq!(counted, Some(expected), "{lost} bytes");
        }
    }
}
