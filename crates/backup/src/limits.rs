//! Sizes and time limits, each with its reason.

use std::time::Duration;

/// Size of the parts in which data is sent and fetched. S3 wants at least 5 MiB; two parts are in memory at a time.
pub const PART_BYTES: usize = 8 * 1024 * 1024;

/// Number of parts that a snapshot of the expected size may have: half of what S3 allows, in case it turns out larger.
pub const PARTS_PLANNED: u64 = 5000;

/// Largest description of a backup or log. It has about 20 bytes for each database with keys.
pub const DOCUMENT_BYTES_MAX: u64 = 1024 * 1024;

/// Time to connect to a store, which may be on another continent.
pub const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// Time for one request: a part at 70 kB/s, or the assembly of a large upload.
pub const REQUEST_LIMIT: Duration = Duration::from_secs(120);

/// How long a failed request is repeated while an action or a status waits for the answer.
pub const RETRY_LIMIT: Duration = Duration::from_secs(15);

/// How long a failed request is repeated in the middle of a backup or restore: longer than a store takes to restart, and
/// than one request may hang.
pub const OUTAGE_LIMIT: Duration = Duration::from_secs(150);

/// How often a failed request is repeated: so often that the limits of time end it, even with the shortest pauses.
pub const RETRIES: usize = 750;

/// Shortest pause before a request is repeated. The pauses grow at random.
pub const RETRY_PAUSE_MIN: Duration = Duration::from_millis(200);

/// Longest pause before a request is repeated.
pub const RETRY_PAUSE_MAX: Duration = Duration::from_secs(3);

/// Time between two changes of one object that Google accepts.
pub const CHANGE_SPACING: Duration = Duration::from_secs(1);

/// Time to list a folder with all its pages. A hundred thousand objects take S3 about half a minute.
pub const LIST_LIMIT: Duration = Duration::from_secs(120);

/// Number of small requests at a time, to hide the distance to the store.
pub const REQUESTS_AT_ONCE: usize = 16;

/// After this time without progress, an upload counts as abandoned. It may first wait for another snapshot of its server.
pub const UPLOAD_ABANDONED: Duration = Duration::from_secs(3600);

/// A backup is late when the next one is due as well, or after this time.
pub const LATE_AFTER_MAX: Duration = Duration::from_secs(3600);
