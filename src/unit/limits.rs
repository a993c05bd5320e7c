//! Limits of the charm itself, each with its unit, its reason and its source.

use std::time::Duration;

// Earlier releases had these here.
#[doc(hidden)]
pub use crate::former_paths::limits::*;
#[doc(hidden)]
pub use valkey::limits::METRICS_PORT;

// --- Juju -----------------------------------------------------------------------------------

/// Interval at which a running hook forwards its log lines to Juju.
///
/// Nearly all hooks end earlier and need one or two calls. The log of a long hook stays up to date.
pub const HOOK_LOG_EVERY: Duration = Duration::from_secs(2);

/// Maximum size of one such call, in bytes; well below [`juju::limits::HOOK_TOOL_ARGUMENT_BYTES_MAX`].
pub const HOOK_LOG_MESSAGE_BYTES_MAX: usize = 32 * 1024;

/// Maximum size of the buffered log lines, in bytes. Above it, they go to stderr.
pub const HOOK_LOG_BYTES_MAX: usize = 1024 * 1024;

// --- Valkey and Sentinel --------------------------------------------------------------------

/// Maximum time for all questions of one observation to another unit's server, or to its Sentinel.
///
/// Each answer has its own limit. Without this one, a unit that nearly exhausts each of them would delay every hook of
/// all other units.
pub const PEER_OBSERVE_LIMIT: Duration = Duration::from_secs(4);

/// Smallest change of a clock backwards that matters to a Sentinel.
///
/// The Sentinel detects a failed primary later by this amount. The value is below its shortest detection time.
pub const CLOCK_BACK_MIN: Duration = Duration::from_secs(2);

/// Maximum time that a finished import waits for a joining or departing unit, which may have to copy all data.
pub const IMPORT_LEASE_PATIENCE: Duration = Duration::from_secs(300);

/// Maximum time for saving the data that an import replaces. Valkey saves some hundred MiB per second.
pub const IMPORT_SAVE_LIMIT: Duration = Duration::from_secs(600);

/// How often the backup service reads its files and the append-only file. It has to see each of the server's files, of which
/// a saturated server begins one every second or two.
pub const BACKUP_POLL: Duration = Duration::from_millis(250);

/// How often each unit reads the store, to notice that it is gone or that a backup is missing. Requests cost money.
pub const BACKUP_SURVEY_PERIOD: Duration = Duration::from_secs(60);

/// Shortest pause before the store is asked the same again.
pub const BACKUP_PAUSE_MIN: Duration = Duration::from_secs(2);

/// Longest pause after scheduled work has failed. Each attempt may cost a replica a snapshot.
pub const BACKUP_RETRY_MAX: Duration = Duration::from_secs(300);

/// A request that the service has not taken by then is void, because its action has reported a failure.
pub const BACKUP_REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// How long an action waits for the store itself, while no hook of the unit can run.
pub const BACKUP_ACTION_LIMIT: Duration = Duration::from_secs(30);

/// Time to clean up after a job: less than the service has to stop.
pub const BACKUP_TIDY_LIMIT: Duration = Duration::from_secs(3);

/// How often progress is reported. Google accepts one change of an object per second.
pub const BACKUP_PROGRESS_PERIOD: Duration = Duration::from_secs(5);

/// How long the status shows a failure that no action has reported: until the next working day.
pub const BACKUP_FAILURE_SHOWN: Duration = Duration::from_secs(24 * 3600);

/// How far a replica may lag and still give a snapshot. It acknowledges once a second.
pub const BACKUP_REPLICA_LAG_MAX: Duration = Duration::from_secs(5);

/// Number of seconds that a backup tries as its id: one for each unit of a large application.
pub const BACKUP_ID_TRIES: usize = 16;

/// Longest error text of the backup service, in characters. It may end with lines of a server's log.
pub const BACKUP_TEXT_MAX: usize = 1000;

/// Silence after which the backup service counts as hanging. `complete-import` waits longer, so it outlasts the restart.
pub(crate) const BACKUP_SILENCE_MAX: Duration = Duration::from_secs(20);

/// For how long the state of a live import shows that the service works. It renews the state twice as often.
pub(crate) const IMPORT_STATE_LASTS: Duration = Duration::from_secs(10);

/// Niceness of the backup service: a tenth of the processor time that a busy server gets.
pub const BACKUP_NICENESS: i32 = 10;

/// Time for a throw-away server to open its socket, at its low priority on a busy machine.
pub const SCRATCH_START_LIMIT: Duration = Duration::from_secs(60);

/// Address space of a throw-away server in addition to its data: mostly stacks, which it hardly touches.
pub const SCRATCH_MEMORY_MIN_BYTES: u64 = 192 * 1024 * 1024;

/// Share of the primary's memory limit that a restore may fill. Above the limit, the server would evict keys.
pub const RESTORE_MEMORY_PERCENT: u64 = planner::numbers::copies::BESIDE_PERCENT;

/// How long a restore in place waits for all units to shut their clients out, or to let them in. A watcher looks four
/// times a second, but may just be restarting.
pub const RESTORE_CLOSE_LIMIT: Duration = Duration::from_secs(30);

/// Longest pause before a unit tries again to undo a restore in place. Clients wait for that.
pub const RESTORE_UNDO_RETRY_MAX: Duration = Duration::from_secs(30);

/// How many snapshots one backup may take. A server ends one that waits too long for the store.
pub const BACKUP_SNAPSHOT_TRIES: u32 = 3;

/// Most backups in one answer of `list-backups`. Juju stores each answer.
pub const BACKUP_LIST_MAX: usize = 1000;

/// Most periods of the log in one answer of `list-backups`. Each outage of the store may add one.
pub const BACKUP_WINDOWS_MAX: usize = 100;

/// Longest reason that a status gives for trouble with backups, in characters. The log has all of it.
pub const BACKUP_REASON_MAX: usize = 100;

/// Number of parts of a log that are downloaded at a time. Most are small, but all may be large.
pub const LOG_DOWNLOADS: usize = 4;

/// How long a restore waits for all replicas to confirm its last transaction. By then, a primary drops a silent one.
pub const RESTORE_CONFIRM_LIMIT: Duration = Duration::from_secs(30);

/// Age at which a new log begins, because logs expire only as a whole.
pub const LOG_AGE_MAX: Duration = Duration::from_secs(24 * 3600);

/// Size at which a new log begins, unless its snapshot is large: a server replays this in about half a minute.
pub const LOG_BYTES_LONG: u64 = 1024 * 1024 * 1024;

/// Number of a server's files that a log may hold open while the store is away.
pub const LOG_FILES_MAX: usize = 100;

/// Number of logs that a unit uploads at a time. Each has a part in memory.
pub const LOGS_AT_ONCE: usize = 3;

// --- Workload -------------------------------------------------------------------------------

/// Maximum time between the last recorded offset and the last write to a data set's log. If the log is newer, the
/// offset does not tell how much was lost.
///
/// Offsets are recorded once per second, in whole seconds. If syncs are slow, the log is written up to two seconds
/// late.
pub const RECORD_BEHIND_MAX: Duration = Duration::from_secs(3);

/// Number of bytes at the end of a log that are read to estimate the number of lost writes.
///
/// A primary that is cut off accepts writes for three seconds. For longer logs, the number is extrapolated.
pub const LOST_TAIL_BYTES_MAX: u64 = 4 * 1024 * 1024;

// --- systemd services -------------------------------------------------------------------------

/// Maximum time for the pre-start check to reach a decision before it fails; systemd then tries again.
pub const PRE_START_LIMIT: Duration = Duration::from_secs(60);

/// Maximum number of successive observations that reveal new members. After that, the membership counts as unstable.
///
/// One Sentinel reports all members that it knows at once. The Sentinels of the new members may know a few more.
pub const OFFLINE_OBSERVATIONS: u32 = 3;

/// How often the watcher checks for a replica that is in sync but not promotable.
///
/// If Juju is available, a hook makes the replica promotable within moments. The watcher therefore acts only if two
/// checks in a row find it.
pub const PROMOTABLE_PERIOD: Duration = Duration::from_secs(5);

/// Maximum time for making such a replica promotable: one observation and one command.
pub const PROMOTABLE_LIMIT: Duration = Duration::from_secs(20);

// --- Installation -----------------------------------------------------------------------------

/// Pause before a later hook retries a failed installation.
///
/// Hooks come in bursts. Each attempt may take a minute, and nothing else runs in that time.
pub const INSTALL_RETRY_PAUSE: Duration = Duration::from_secs(60);

// --- Reconcile --------------------------------------------------------------------------------

/// Maximum time that an ordinary hook waits for something before it leaves the rest to a later hook.
///
/// This is long enough for a start, a small sync and its discovery by the Sentinels, and short enough not to delay
/// Juju's other events for long. The watcher wakes the charm again.
pub const RECONCILE_LIMIT: Duration = Duration::from_secs(20);

/// Maximum time that an ordinary hook waits for something that depends on other units or on people.
pub const RECONCILE_LIMIT_OTHERS: Duration = Duration::from_secs(3);

/// How long a unit may write for the application after Juju has confirmed its leadership.
///
/// Juju's `is-leader` guarantees 30 s. After that, another unit may have been the leader and written data in the
/// meantime. Juju does not notice this if the leadership has returned by then. The remaining 5 s are for the commit.
pub const LEADERSHIP_ASSURED: Duration = Duration::from_secs(25);

/// How many times the charm asks Juju which units exist and which are being removed.
///
/// The call can fail for a moment while a unit disappears.
pub const GOAL_STATE_TRIES: u32 = 3;

/// Interval at which the holder renews the membership lease during a step.
pub const LEASE_RENEWAL: Duration = Duration::from_secs(8);

/// Maximum time that a unit works on its departure before the hook fails and Juju runs it again.
///
/// The whole departure is one hook. Several units that depart at the same time wait for each other in it.
pub const LEAVE_LIMIT: Duration = Duration::from_secs(600);

/// First pause between two observations; it doubles up to [`POLL_MAX`].
pub const POLL_MIN: Duration = Duration::from_millis(50);

/// Longest pause between two observations.
pub const POLL_MAX: Duration = Duration::from_millis(500);

/// First pause until the watcher wakes the charm without an event while something is pending. The pause doubles up to
/// [`WAKE_PAUSE_MAX`] as long as the same thing is pending.
pub const WAKE_PAUSE_MIN: Duration = Duration::from_secs(3);

/// Longest such pause.
///
/// Nearly all changes cause an event. The exceptions are `juju config --reset` and `juju grant-secret`, which run no
/// hook, and the end of a removed unit, which the other units are not told about. Two reconciles per minute cost a unit
/// about 0.1 s of CPU time.
pub const WAKE_PAUSE_MAX: Duration = Duration::from_secs(30);

/// Minimum time between two statuses that differ only in their progress. Juju keeps a record of each status.
pub const PROGRESS_SHOWN_EVERY: Duration = Duration::from_secs(10);

/// Lifetime of the membership lease. Its holder renews it while it works.
///
/// This is longer than the longest single step under the lease, so that a slow step does not lose it. It is short
/// enough that a holder that died does not block the others for long.
pub const LEASE_TTL: Duration = Duration::from_secs(30);

/// Maximum time for replicas to acknowledge the membership lease.
pub const LEASE_CONFIRM_LIMIT: Duration = Duration::from_secs(2);

/// Maximum time for a server to answer its first command after a start.
pub const SERVER_START_LIMIT: Duration = Duration::from_secs(10);

/// Size of a data set from which loading takes longer than promoting a replica, in bytes.
///
/// Valkey loads some hundred MiB per second. A promotion takes well under a second.
pub const SLOW_TO_LOAD_BYTES: u64 = 256 * 1024 * 1024;

/// Maximum number of entries in the history of changes of the primary. Units share them in their databags, which
/// every hook reads: these are about 12 kB.
pub const HISTORY_MAX: usize = 50;

// --- Actions ----------------------------------------------------------------------------------

/// Maximum time that action `switchover` waits for a replica that the primary has not heard from yet.
///
/// Replicas acknowledge once per second (Valkey's `replicationCron`). This covers two acknowledgements and the
/// observation itself.
pub const SWITCHOVER_READY_LIMIT: Duration = Duration::from_secs(3);

/// Maximum time that action `switchover` keeps asking a primary that is too busy to answer: three observations of up to
/// [`PEER_OBSERVE_LIMIT`] begin within it.
pub const SWITCHOVER_BUSY_LIMIT: Duration = Duration::from_secs(10);

/// Maximum time that action `switchover` waits until all Sentinels agree on the new primary.
///
/// They are notified immediately. A Sentinel that missed the notification learns of the change from the next hello
/// message, half a second later.
pub const SWITCHOVER_SETTLE_LIMIT: Duration = Duration::from_secs(10);

// --- Watcher ----------------------------------------------------------------------------------

/// How often the watcher checks for changes that nothing announces.
pub const WATCH_PERIOD: Duration = Duration::from_secs(1);

/// How much older than the clock says the time of a new file can be.
///
/// The kernel uses a clock for files that ticks some hundred times per second. Some file systems store only whole
/// seconds.
pub const FILE_TIME_GRAIN: Duration = Duration::from_secs(1);

/// How often the watcher checks whether the server answers, and how long it waits for the answer before it does other
/// work.
///
/// If a frozen primary resumes after another one was promoted, it acknowledges writes that are lost, until the next
/// check. One check costs the server about ten microseconds.
pub const FROZEN_PERIOD: Duration = Duration::from_millis(250);

/// Silence after which a server may be frozen, so that the watcher asks the Sentinels about it.
///
/// Healthy servers under heavy load have needed a second for an answer. No server is replaced within
/// [`valkey::limits::DETECTION_MIN`].
pub const FROZEN_SILENCE: Duration = Duration::from_secs(1);

/// Maximum time for a Sentinel or the new primary to answer the watcher.
pub const FROZEN_ASK_LIMIT: Duration = Duration::from_secs(1);

/// Pause before the watcher tries again to engage the write fence of a server that is busy with a script.
///
/// The server rejects all commands until the script ends, and then continues with its clients' writes. If another
/// primary was promoted just before, the server accepts writes that are lost for at most this long.
pub const FENCE_RETRY: Duration = Duration::from_millis(5);

/// How long a primary waits for the acknowledgements of a heartbeat. Later ones would be too old to prove contact.
pub const HEARTBEAT_WAIT: Duration = Duration::from_millis(500);

/// Longest time from a primary's last heartbeat to its last data with which its watcher counts as running.
///
/// Heartbeats are up to [`HEARTBEAT_WAIT`] apart, and a busy replica reads them at half the speed or less.
pub const HEARTBEAT_GAP_MAX: Duration = Duration::from_secs(2);

/// How long before the end of the detection time a replica's watcher connects to the other units, so that those that
/// do not answer cost no time afterwards.
pub const SURVEY_AHEAD: Duration = Duration::from_secs(1);

/// How long after the end of the detection time a replica's watcher keeps asking. By default, Sentinel acts by then.
pub const SURVEY_FOR: Duration = Duration::from_secs(3);

/// Pause between two rounds of these questions. It adds to the duration of a failover.
pub const SURVEY_PERIOD: Duration = Duration::from_millis(100);

/// Maximum time for one of their answers: half of [`planner::limits::PROMOTION_LIMIT`].
pub const SURVEY_ASK_LIMIT: Duration = Duration::from_secs(1);

/// Age up to which HTTP clients get what the watcher last heard from the local server. After that, it asks again.
///
/// A flood of requests therefore causes at most ten questions per second, whether the server answers or not.
pub const HEALTH_FRESH: Duration = Duration::from_millis(100);

/// Maximum time that an HTTP client waits for a fresher answer. After that, it gets the last one.
pub const HEALTH_WAIT: Duration = Duration::from_millis(100);

/// Age from which an answer from the local server no longer counts for HTTP clients.
///
/// Healthy servers under heavy load have needed a second for an answer, and load balancers close all connections of a
/// server that they consider down. No silent server is replaced within [`valkey::limits::DETECTION_DEFAULT`].
pub const HEALTH_AGE_MAX: Duration = Duration::from_secs(2);

/// Longest silence of its primary with which a replica still counts as healthy, if the HTTP client names no other limit.
///
/// With the default options, a failover takes up to seven seconds. Clients can read from the replicas in that time.
pub const HEALTH_LAG_MAX: Duration = Duration::from_secs(60);

/// Maximum duration of an HTTP connection. Each is for one request.
pub const HTTP_CONNECTION_LIMIT: Duration = Duration::from_secs(5);

/// Maximum number of HTTP connections. A new one ends the oldest, which is the most likely to be dead or hostile.
///
/// Load balancers make one connection per check.
pub const HTTP_CONNECTIONS_MAX: usize = 64;

/// Maximum size of the head of an HTTP request, in bytes; the smallest that hyper supports.
pub const HTTP_HEAD_BYTES_MAX: usize = 8 * 1024;

/// Pause after an HTTP connection could not be accepted, usually because the process has too many open files.
pub const HTTP_ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Maximum number of threads in which the answers of one HTTP port wait for files or names: one for each of the four
/// sources of the metrics. A disk that hangs must not use up the watcher's memory.
pub const HTTP_BLOCKING_THREADS_MAX: usize = 4;

/// Pause between two collections of the metrics. Scrapes that arrive meanwhile share the next one, so a flood of them
/// costs the server no more than the watcher's own questions.
pub const METRICS_PAUSE: Duration = Duration::from_millis(250);

/// Longest that a scrape waits for the server, Sentinel or the disk; what is silent for longer counts as down. Two
/// collections and the pause between them fit into [`HTTP_CONNECTION_LIMIT`].
pub const METRICS_WAIT: Duration = Duration::from_secs(2);

/// Maximum number of commands or databases that have metrics. Valkey has about 400 commands.
pub const METRICS_SERIES_MAX: usize = 512;

/// How long the watcher waits for related changes before it wakes the charm.
pub const WAKE_SPACING: Duration = Duration::from_millis(100);

/// Longest pause before the watcher wakes the charm again after a failed run.
pub const WAKE_RETRY_MAX: Duration = Duration::from_secs(30);

/// Longest pause before a watcher that keeps exiting is started again.
pub const WATCH_RESTART_MAX: Duration = Duration::from_secs(30);

// --- Kubernetes -----------------------------------------------------------------------------

/// How often the watcher compares labels and Services with the desired state without a trigger.
///
/// It reacts immediately to what Sentinel announces. This interval covers manual changes and lost connections.
pub const SERVICES_PERIOD: Duration = Duration::from_secs(20);

/// How often the watcher looks at a rolling update that waits for a unit, or at a budget that waits for a pod.
pub const ROLLOUT_PERIOD: Duration = Duration::from_secs(2);

/// How long a rolling update waits for the primary to switch over. Afterwards the end of its pod makes it do so.
pub const ROLLOUT_SWITCHOVER_PATIENCE: Duration = Duration::from_secs(60);

/// How often the watcher looks whether its pod is ending. Its own container may end moments later.
pub const POD_END_POLL: Duration = Duration::from_millis(100);

/// How often the watcher asks Pebble about a service of which it has other news. Pebble logs each request.
pub const PEBBLE_QUIET: Duration = Duration::from_secs(30);

/// Time for a DNS answer from which the status says so. Sentinel stops working after a stall of two seconds, and it
/// asks for several names in a row.
pub const DNS_SLOW: Duration = Duration::from_secs(1);

// --- Shared between crates ----------------------------------------------------------------------

// Crates that must not depend on each other define these numbers separately. The compiler checks that they are equal.
const _: () = {
    assert!(planner::limits::DATABASES_MAX == valkey::limits::DATABASES_MAX as u32);
    assert!(planner::limits::EPOCH_MAX == valkey::limits::EPOCH_MAX);
    assert!(planner::limits::REPLICAS_MAX == valkey::limits::REPLICAS_MAX);
    assert!(
        planner::limits::FAILOVER_TIMEOUT.as_millis()
            == valkey::limits::FAILOVER_TIMEOUT.as_millis()
    );
    assert!(
        planner::limits::SERVER_DETECTION_MIN.as_millis()
            == valkey::limits::DETECTION_DEFAULT.as_millis()
    );
    assert!(
        planner::limits::DETECTION_MAX.as_millis() == valkey::limits::DETECTION_MAX.as_millis()
    );
    assert!(kubernetes::limits::SERVER_PORT == valkey::limits::SERVER_PORT);
    assert!(kubernetes::limits::SERVER_TLS_PORT == valkey::limits::SERVER_TLS_PORT);
};

// --- Certificates -------------------------------------------------------------------------------

/// Maximum number of authorities that servers and Sentinels trust: the application's own one, those of a related
/// application, and former ones that have not expired. Authorities are replaced every few years.
pub const TRUSTED_AUTHORITIES_MAX: usize = 16;

/// Time limit for failovers of a Sentinel that has not changed to TLS among the members yet, or back, while others have.
///
/// Hooks usually change it within seconds. Until the limit it does not correct replicas, and after an election it starts no
/// second one.
pub const UNCHANGED_PATIENCE: Duration = Duration::from_secs(60 * 60);

/// Validity of the certificate of the application's own authority, in days: ten years. People copy it to their clients.
pub const AUTHORITY_DAYS: i64 = 3650;

/// Validity of a server's certificate, in days. Some clients refuse certificates that are valid for more than 398 days.
pub const CERTIFICATE_DAYS: i64 = 365;

/// Longest time before the end of a certificate in which a server gets a new one, in days. It leaves time to notice and
/// repair what prevents the renewal.
pub const CERTIFICATE_RENEWAL_DAYS: i64 = 30;

/// Time in which an issuer replaces a certificate that it has revoked, in seconds. Until then, the status says nothing.
///
/// An issuer that changes its own certificate revokes all others, and replaces them within the same or the next hook.
pub const REPLACEMENT_SECONDS: u64 = 300;

// --- Related applications -----------------------------------------------------------------------

/// Maximum length of a text from another application or a person in the status, in characters: one line of a terminal.
pub const SHOWN_MAX: usize = 100;

/// Maximum number of requests in one relation. Applications make one or two.
pub const CLIENT_REQUESTS_MAX: usize = 8;

/// Maximum number of users of related applications. All of them are in one value of the peer databag, and each needs at
/// most 900 bytes there.
pub const CLIENT_USERS_MAX: usize = 70;

/// How often a hook may fail after it granted a secret to an application, before the charm stops trying.
///
/// Juju refuses some grants only at the end of the hook, for example for a relation that is being removed, and then runs
/// the hook again.
pub const GRANT_TRIES: u32 = 3;

/// Time after which the charm tries again.
pub const GRANT_PAUSE: Duration = Duration::from_secs(10 * 60);

// --- Declared users -----------------------------------------------------------------------------

/// Minimum length of the password of a user that option `users` declares, in characters.
///
/// Everyone who may read the peer databag can try passwords against its hash. 20 random hexadecimal digits have 80
/// bits: at 10^12 tries per second, that takes 38,000 years.
pub const DECLARED_PASSWORD_MIN: usize = 20;

/// Maximum length of the name of a user that option `users` declares, in characters.
pub const DECLARED_NAME_MAX: usize = 64;

/// Maximum number of users that option `users` declares. All of them are in one value of the peer databag, and each
/// needs at most 500 bytes there.
pub const DECLARED_USERS_MAX: usize = 80;

/// Maximum number of authorities by which a server checks its clients. It reads them all while its clients wait, and the
/// bundle of all public authorities has about 150.
pub const CLIENT_AUTHORITIES_MAX: usize = 256;

/// Length of each pause with which the watcher slows writes down. It is well below the timeouts of clients, and as long
/// as the watcher needs to hear of the effect.
pub const FLOW_CONTROL_PAUSE: Duration = FROZEN_PERIOD;

/// Shortest time between two warnings about that, so that a long overload does not fill the log.
pub const FLOW_CONTROL_REPORT: Duration = Duration::from_secs(60);

/// Maximum size of all declared users, in bytes. They are one value of the peer relation's data, which may have 64 KiB.
pub const DECLARED_BYTES_MAX: usize = 56 * 1024;

/// Maximum number of names in option `certificate-extra-sans`. OpenSSL's clients refuse certificates above 100 KiB, and
/// public authorities allow 100 names.
pub const EXTRA_NAMES_MAX: usize = 250;

/// How long `status-detail` shows that something was refused, in seconds.
pub const REFUSAL_AGE_MAX_S: u64 = 24 * 3600;

/// Number of refusals that `status-detail` shows.
pub const REFUSALS_SHOWN_MAX: usize = 10;

/// Interval at which a restore or an import looks whether the watchers have shut clients out, or let them in.
pub const CLOSURE_POLL: Duration = Duration::from_millis(20);

/// Lag of an import from which on the status no longer calls it in sync.
pub const IMPORT_LAG_SHOWN: Duration = Duration::from_secs(2);

/// Longest reason of an import's trouble in a status, in characters.
pub const IMPORT_REASON_MAX: usize = 400;

/// Interval at which an import measures its lag, and asks the source's Sentinels for their primary.
pub const IMPORT_LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Longest pause between two attempts to follow the source. Its backlog keeps the missed writes only for a while.
pub const IMPORT_RETRY_MAX: Duration = Duration::from_secs(4);

/// Time without a write from which `complete-import` concludes that the source's writers have stopped.
pub const IMPORT_QUIET: Duration = Duration::from_millis(500);

/// Longest time that `complete-import` waits for the source's last write.
pub const IMPORT_CATCH_UP_LIMIT: Duration = Duration::from_secs(30);

/// Number of copies after which an import gives up if the last one has broken off.
pub const IMPORT_COPIES_MAX: u64 = 10;

// --- Gateway --------------------------------------------------------------------------------

/// Raise this when a refresh has to restart running gateways. That cuts their connections, so others leave them alone.
pub const GATEWAY_REVISION: u32 = 2;

/// Interval at which a gateway reads its file, and asks the servers and the local Sentinel.
pub const GATEWAY_PERIOD: Duration = Duration::from_millis(100);

/// The same right after news of a change of primary. An election takes about five rounds.
pub const GATEWAY_HURRIED_PERIOD: Duration = Duration::from_millis(4);

/// How long a gateway hurries after the last news.
pub const GATEWAY_HURRY: Duration = Duration::from_millis(300);

/// Steps that an elector takes without a pause. Taking over needs four.
pub const ELECTOR_STEPS_MAX: usize = 8;

/// How long an answer of another unit counts. Well below the shortest detection time.
pub const GATEWAY_ANSWER_LASTS: Duration = Duration::from_secs(1);

/// Longest wait for a Sentinel, of which a gateway has several to ask.
pub const GATEWAY_ASK_LIMIT: Duration = Duration::from_millis(300);

/// How long a new connection waits for a primary, and a reply for a majority. Longer than the slowest failover with
/// the default detection times.
pub const GATEWAY_HOLD_LIMIT: Duration = Duration::from_secs(30);

/// Pause before a gateway asks again for a marker that too few voters have.
pub const GATEWAY_BARRIER_RETRY: Duration = Duration::from_millis(1);

/// Size of the buffer that all connections read into.
pub const GATEWAY_READ_BYTES: usize = 64 * 1024;

/// Bytes that a gateway keeps for one direction of a connection before it stops reading. With a round trip of a
/// millisecond to the replicas, one client still gets 256 MiB a second.
pub const GATEWAY_CONNECTION_BYTES_MAX: usize = 256 * 1024;

/// The same for all connections together.
pub const GATEWAY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// What a connection may keep beyond that, so that clients that do not read cannot stop the others.
pub const GATEWAY_SPARE_BYTES: usize = 2 * 1024;

/// Connections that the kernel keeps until the gateway accepts them. After a failover, all clients come at once.
pub const GATEWAY_BACKLOG: u32 = 4096;

/// File descriptors that a gateway keeps for its own work.
pub const GATEWAY_OWN_FILES: u64 = 128;

/// How long no reply must have come before a gateway counts as drained for a switchover.
pub const GATEWAY_QUIET: Duration = Duration::from_millis(8);

/// How long a switchover waits for the gateways in each of its two phases. Subscribers may never be quiet.
pub const GATEWAY_DRAIN_LIMIT: Duration = Duration::from_millis(400);

/// How long a gateway obeys a switchover. Its caller may have died.
pub const GATEWAY_REQUEST_LASTS: Duration = Duration::from_secs(4);

/// How long a hook waits for the gateway to report on a new port.
pub const GATEWAY_START_LIMIT: Duration = Duration::from_secs(3);

/// For how long a gateway's state shows that the gateway works. It renews the state once a second.
pub(crate) const GATEWAY_STATE_LASTS: Duration = Duration::from_secs(3);

/// How long a reply through a gateway may take before the gateway counts as hanging. With [`GATEWAY_STATE_LASTS`] and a
/// restart, this stays below 10 s.
pub(crate) const GATEWAY_REPLY_LIMIT: Duration = Duration::from_millis(1_500);

/// Interval at which an elector finds out whether its storage takes writes, and whether its server is paused.
pub(crate) const ELECTOR_CHECKUP_PERIOD: Duration = Duration::from_secs(1);

/// How long a server has to hold back a write to count as paused. A switchover pauses it for milliseconds.
pub(crate) const PAUSE_NOTICED: Duration = Duration::from_millis(800);

/// How long a switchover waits for its target to show that it can write to its storage.
pub(crate) const TARGET_CHECK_LIMIT: Duration = Duration::from_secs(3);

/// Pause after a live import has failed to preserve its copy. Each attempt costs both servers a snapshot.
pub(crate) const IMPORT_PRESERVE_PAUSE: Duration = Duration::from_secs(60);
