//! Limits that decisions use, each with its unit, reason and source.

use std::time::Duration;

// --- Juju -----------------------------------------------------------------------------------

/// Maximum length of ids and unit names read from a databag or from a file next to the data, in bytes.
///
/// They end up in statuses and in the failover history, which have to stay readable.
pub const WORD_MAX_BYTES: usize = 200;

// --- Valkey and Sentinel --------------------------------------------------------------------

/// Maximum number of replicas and Sentinels read from a reply; many times more than Sentinel is made for.
pub const REPLICAS_MAX: usize = 256;

/// Highest epoch that elections can lead to.
///
/// Each election raises the epoch by one or a few, so a thousand elections per second for a million years stay below
/// this value. Sentinel parses the epoch of a vote request as a signed number and counts no votes above half of its
/// range.
pub const EPOCH_MAX: u64 = 1 << 62;

/// Time limit of each phase of Sentinel's failover.
///
/// A phase takes about a second when it works. Sentinel retries a failed failover after twice this time, and a vote for
/// another Sentinel's failover blocks for as long. 10 s keep both short.
pub const FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);

// --- A reconcile -----------------------------------------------------------------------------

/// Maximum number of observations in one reconcile, regardless of the time.
pub const OBSERVATIONS_MAX: u32 = 5_000;

/// Maximum time that a departing unit waits for a replica to follow the new primary. After that, it leaves its entries
/// in the Sentinels for the others to prune.
///
/// After a switchover, replicas follow the new primary within seconds. What takes longer does not resolve by itself.
pub const FOLLOW_LIMIT: Duration = Duration::from_secs(30);

// --- The actions ------------------------------------------------------------------------------

/// Maximum time in seconds since the last acknowledgement of a replica that can take over.
///
/// Replicas acknowledge once a second. A target that lags would block writes for nothing during the switchover.
pub const TARGET_SILENCE_MAX_S: u64 = 3;

// --- The watcher ------------------------------------------------------------------------------

/// Time without an answer from the primary, or without the watcher running, after which the primary may have been
/// replaced.
///
/// Sentinel replaces no primary within [`SERVER_DETECTION_MIN`]. This limit is shorter, so that the command to refuse
/// writes is already queued when the server wakes up.
pub const FREEZE_NOTICED: Duration = Duration::from_secs(3);

/// `min-replicas-to-write` of a primary whose write fence the watcher has engaged: more replicas than there can ever be
/// ([`REPLICAS_MAX`]), and a value that nothing else sets.
pub const FENCE_ENGAGED: u64 = 9_999;

/// Time for which replicas are missing before the watcher engages the write fence.
///
/// The server alone handles a short interruption of the replicas. The fence still engages at least a second before
/// Sentinel can promote a replica.
pub const FENCE_CLOSED_FOR: Duration = Duration::from_secs(1);

/// Time for which a majority of the Sentinels has to confirm a primary before the watcher lifts its write fence.
///
/// It takes 0.5 s to 1.5 s from the vote for a failover until all Sentinels know about the promotion
/// (`docs/development/measurements.md`). This limit is twice that, because a vote does not show whether a promotion follows.
pub const FENCE_CONFIRMED_FOR: Duration = Duration::from_secs(3);

/// Maximum time for which the write fence stays engaged although enough replicas are back, if the Sentinels do not
/// answer.
///
/// A running failover finishes or is aborted within this time ([`FAILOVER_TIMEOUT`]).
pub const FENCE_ENGAGED_MAX: Duration = Duration::from_secs(10);

// --- Detection and fast failover --------------------------------------------------------------

/// Shortest silence after which Sentinel considers a server down. Without its watcher, a primary that is cut off needs
/// up to 4 s to stop accepting writes.
pub const SERVER_DETECTION_MIN: Duration = Duration::from_secs(5);

/// Longest detection time. A longer one would in effect disable automatic failover.
pub const DETECTION_MAX: Duration = Duration::from_secs(300);

/// Expected duration of a fork for each GiB of memory, until a slower one is seen.
///
/// Source: Valkey documentation, `topics/latency.md`: 9 to 23 ms on most systems.
pub const FORK_PER_GIB: Duration = Duration::from_millis(20);

/// How long a pause of the primary's machine raises its detection time. What causes pauses, such as a backup of the
/// host, often lasts minutes.
pub const PAUSE_REMEMBERED: Duration = Duration::from_secs(600);

/// Interval between two heartbeats of a primary. Three fit into the time after which it has lost contact.
pub const HEARTBEAT_PERIOD: Duration = Duration::from_millis(250);

/// Age of the last proof of contact from which the Sentinels are asked: a heartbeat has had 50 ms without an answer.
/// That leaves them half a second.
pub const CONTACT_DOUBTED: Duration = Duration::from_millis(300);

/// Interval at which the contact is checked while a proof is overdue. The write fence is late by at most this time.
pub const CONTACT_CHECK: Duration = Duration::from_millis(50);

/// Silence of a machine below which a Sentinel still counts as hearing it: two of its pings.
pub const HEARD_WITHIN: Duration = Duration::from_millis(500);

/// Least time by which a primary loses contact before its detection time is over: [`HEARD_WITHIN`], a check, and the
/// command that engages the write fence.
pub const CONTACT_MARGIN: Duration = Duration::from_millis(600);

/// Least time before Sentinel's own election at which a watcher still asks for votes. Two elections at once can split
/// the votes, and Sentinel then waits for twice [`FAILOVER_TIMEOUT`].
pub const ELECTION_HEAD_START: Duration = Duration::from_millis(500);

/// Maximum time from a watcher's last check of the silent primary until it announces the new one.
///
/// It is a second less than [`FENCE_CONFIRMED_FOR`], for which a returning primary waits if it finds votes.
pub const PROMOTION_LIMIT: Duration = Duration::from_secs(2);

// --- After a failure -------------------------------------------------------------------------

/// How long a primary may be down without a failover before the charm promotes a replica, in milliseconds.
///
/// Sentinel needs the detection time and a few seconds. If it takes longer, Sentinel cannot fail over: after an outage
/// of all units no replica is promotable, because none has synced since it started. The wait gives the missing unit,
/// which may have newer data, time to come back.
pub const OUTAGE_PATIENCE_MS: u64 = 60_000;

/// Maximum time from the decision to start until the server answers the Sentinels, in milliseconds.
///
/// The server accepts connections before it loads its data. Most of this time is for the check itself on a busy
/// machine.
pub(crate) const COMING_UP_MS: u64 = 2_000;

/// Maximum number of databases of a server.
pub const DATABASES_MAX: u32 = 10_000;

/// Number of failed starts in a row after which the next one waits.
pub const STARTS_WITHOUT_PAUSE: u32 = 3;

/// How long it waits. Nothing announces that the machine has more free memory.
pub const START_PAUSE: Duration = Duration::from_secs(30);

/// How long the disruption budget may keep every pod from being evicted. Hosted clusters wait an hour, too.
pub const DRAIN_PATIENCE: Duration = Duration::from_secs(3600);

/// How long a member may be unable to take over before its pod is not ready. A switchover takes less.
pub const UNREADY_AFTER: Duration = Duration::from_secs(5);

/// How long a pod that sees no primary holds a rolling update by not being ready. Far longer than a failover, or than
/// the cluster's resolver needs to know a new pod.
pub const NO_PRIMARY_PATIENCE: Duration = Duration::from_secs(300);

/// Fewest units with which durable writes survive the loss of one.
pub const DURABLE_UNITS_MIN: usize = 3;

/// How long a candidate waits for the votes of units that answer but still have a primary.
///
/// All replicas miss a primary at about the same time, and each looks four times a second.
pub const VOTES_PATIENCE: Duration = Duration::from_millis(400);

/// How long a unit leaves an election to a candidate that it does not reach. An election takes some milliseconds.
pub const BALLOT_PATIENCE: Duration = Duration::from_secs(1);

/// How long a unit leaves an election to a candidate that works and could win. A winner gets twice that.
///
/// With [`FAVOURITE_PATIENCE`], it keeps an election within 5 s also if the first candidate hangs.
pub(crate) const CANDIDATE_PATIENCE: Duration = Duration::from_secs(2);

/// How long a unit waits for each better one to become a candidate. On a busy machine, that takes some hundred
/// milliseconds.
pub(crate) const FAVOURITE_PATIENCE: Duration = Duration::from_millis(1_200);

/// The most that chance adds to these waits, so that two units do not keep standing at the same moment.
pub(crate) const BALLOT_JITTER: Duration = Duration::from_millis(300);

/// The wait for a candidate grows with each ballot that brings no primary, up to this multiple.
pub(crate) const BALLOT_GROWTH_MAX: u32 = 8;

/// For how long an elector's statement shows that the elector works. It renews the statement once a second.
pub const PULSE_LASTS: Duration = Duration::from_secs(3);

/// The longest time between two looks of an elector that was not paused. It looks ten times a second.
pub(crate) const LOOK_GAP_MAX: Duration = Duration::from_secs(1);
