//! Metrics of the backup service. Whether something is late is decided here, so that it also shows if the service hangs.

use jiff::Timestamp;

use crate::data::backup_files::State;

use super::page::Page;

pub(super) fn write(page: &mut Page, state: &State, now: Timestamp) {
    let (newest, bytes) = state.newest.unzip();
    page.known(
        "valkey_backup_timestamp_seconds",
        "When the newest backup began.",
        newest.map(Timestamp::as_second),
    );
    page.known(
        "valkey_backup_size_bytes",
        "Size of the newest backup.",
        bytes,
    );
    page.known(
        "valkey_backup_verified_timestamp_seconds",
        "When a drill last succeeded.",
        state.verified.map(Timestamp::as_second),
    );
    page.flag(
        "valkey_backup_broken",
        "Whether the last drill found a backup that cannot be restored.",
        state.broken.is_some(),
    );
    page.flag(
        "valkey_backup_late",
        "Whether the scheduled backup is late.",
        state.is_late(now),
    );
    page.flag(
        "valkey_backup_failing",
        "Whether the store cannot be read or scheduled work fails.",
        state.trouble.is_some(),
    );
    page.known(
        "valkey_backup_log_timestamp_seconds",
        "The last second of the primary's log that the store has.",
        state.log_until.map(Timestamp::as_second),
    );
    page.flag(
        "valkey_backup_log_late",
        "Whether that is longer ago than the option allows.",
        state.is_log_late(now),
    );
}
