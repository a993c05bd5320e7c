//! Ports, size limits and timeouts of Valkey and Sentinel, each with its unit, reason and source.

use std::time::Duration;

// --- Valkey and Sentinel --------------------------------------------------------------------

/// Port of valkey-server: the default that Valkey clients expect.
pub const SERVER_PORT: u16 = 6379;

/// Port of valkey-server for connections with TLS, next to [`SERVER_PORT`]: the one that clients and other charms use.
pub const SERVER_TLS_PORT: u16 = 6380;

/// Port of Sentinel: the default that Sentinel clients expect.
pub const SENTINEL_PORT: u16 = 26379;

/// Port of Sentinel for connections with TLS, next to [`SENTINEL_PORT`]: as far from it as the server's two ports.
pub const SENTINEL_TLS_PORT: u16 = 26380;

/// Name under which the Sentinels monitor the primary. Clients ask for this name.
pub const MONITOR_NAME: &str = "primary";

/// Timeout for connecting to a server or Sentinel.
///
/// Units of one application are close to each other. A peer that has not answered by then counts as unreachable in
/// this reconcile, so a dead peer never blocks a live one.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Delay before retrying a server or Sentinel that has no free connection, within [`CONNECT_TIMEOUT`].
///
/// The watcher on that unit frees connections about once a second, and other clients compete for them.
pub const FULL_RETRY: Duration = Duration::from_millis(10);

/// Timeout for ordinary commands.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest reply that is read from a server or Sentinel, in bytes.
///
/// The longest ordinary reply is a Sentinel's list of replicas: about 250 KiB for [`REPLICAS_MAX`] of them. In the
/// worst case, elements of four bytes each, a parsed reply takes about twenty times its length in memory.
pub const ANSWER_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Like [`ANSWER_BYTES_MAX`], for `CLIENT LIST`: about 400 bytes for each connection.
pub const CLIENT_LIST_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Maximum number of addresses of a host name that are tried, one after another, within [`CONNECT_TIMEOUT`].
///
/// A pod has one address, or one IPv4 and one IPv6 address. A name with more addresses does not belong to a unit.
pub const ADDRESSES_MAX: usize = 4;

/// Longest host name or address, in bytes: the limit of the Domain Name System.
pub const HOST_NAME_MAX_BYTES: usize = 253;

/// Maximum number of replicas that are read from a reply, far more than Sentinel is designed for.
pub const REPLICAS_MAX: usize = 256;

/// Like [`REPLICAS_MAX`], for the other Sentinels.
pub const SENTINELS_MAX: usize = 256;

/// Longest id, state or flag that is kept from a reply, in bytes.
///
/// An id has 40 characters; a real Valkey never sends more than this limit.
pub const REPLY_WORD_MAX_BYTES: usize = 200;

/// Maximum number of flags that are kept of an instance. Sentinel has about fifteen.
pub const FLAGS_MAX: usize = 64;

/// Length of a generated password: 32 characters from an alphabet of 64 are 192 bits.
pub const PASSWORD_LENGTH: usize = 32;

/// Longest password that the charm accepts from outside, in bytes.
///
/// Valkey's own limit is far higher, but Sentinel's parser has to be able to read the line in its configuration file.
pub const PASSWORD_MAX_BYTES: usize = 512;

/// Maximum number of client connections that one call closes. The next reconcile closes the rest.
pub const CLIENTS_KILLED_MAX: usize = 20_000;

/// Number of `CLIENT KILL` commands that are sent before their replies are awaited.
pub const CLIENTS_KILLED_AT_ONCE: usize = 200;

/// Connections that a server or Sentinel accepts in addition to those reserved for clients.
///
/// They are for the charm, its watcher, the Sentinels and the replicas: about four for each unit, and briefly more.
/// The rest holds client connections until they are closed.
pub const CLIENTS_RESERVED: u32 = 128;

/// Idle time after which a connection that logged in as the charm counts as abandoned by an administrator.
///
/// The charm uses its own connections every second, or only for the few seconds of a hook.
pub const CHARM_IDLE_MAX: Duration = Duration::from_secs(30);

/// Time within which a connection has to log in. Clients log in immediately.
pub const LOGIN_LIMIT: Duration = Duration::from_secs(8);

/// Like [`LOGIN_LIMIT`], while clients use all their connections or a client does not read its replies.
///
/// The server counts the age of a connection in whole seconds. About one in a thousand clients that are just logging
/// in is disconnected and has to retry.
pub const LOGIN_LIMIT_PRESSED: Duration = Duration::from_secs(1);

/// Unread replies of one client, in bytes, from which the server may be under attack by a client without a password.
pub const UNREAD_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Minimum limit on the memory of all client buffers of a server, in bytes.
///
/// A client without a password can make a server buffer replies that nobody reads: 45 MB a second for each
/// connection. Beyond the limit the server closes the connections with the largest buffers. The limit is a quarter of
/// the memory where that is more, to leave room for large values.
pub const CLIENTS_MEMORY_MIN_BYTES: u64 = 128 * 1024 * 1024;

/// Like [`CLIENTS_MEMORY_MIN_BYTES`], for a Sentinel, whose replies are short.
pub const SENTINEL_CLIENTS_MEMORY_BYTES: u64 = 64 * 1024 * 1024;

/// Beginning of the names of the charm's own keys. Clients cannot use them.
pub const CHARM_KEYS: &str = "__valkey-operator__:";

/// Beginning of the names of the channels on which Sentinels announce each other. They believe every message there.
pub const SENTINEL_CHANNELS: &str = "__sentinel__:";

/// Channel of the primary's heartbeats. It is among [`SENTINEL_CHANNELS`], so that clients cannot publish there.
pub const HEARTBEAT_CHANNEL: &str = "__sentinel__:heartbeat";

/// Port of the metrics if option `metrics-port` names none: the one that is registered for `redis_exporter`.
pub const METRICS_PORT: u16 = 9121;

/// Shard channel of the markers with which gateways find out what the replicas have.
pub const BARRIER_CHANNEL: &str = "__sentinel__:barrier";

/// How long one `WAIT` of a gateway lasts. The gateway then looks at the set of voters again.
pub const BARRIER_WAIT: Duration = Duration::from_millis(100);

/// How long a switchover waits for the electors to make its target the primary, and to tell the Sentinels.
///
/// They need some milliseconds, and half a second if one of them does not run.
pub const ELECTION_LIMIT: Duration = Duration::from_secs(10);

/// How long an elected primary waits for a Sentinel before it tells the others without it.
pub const PROCLAIM_PATIENCE: Duration = Duration::from_millis(200);

/// Maximum number of heartbeats that are read at once: those of half a minute.
pub const HEARTBEATS_READ_MAX: usize = 120;

/// Maximum length of the pattern of keys that a related application asks for, in bytes.
pub const CLIENT_RESOURCE_MAX_BYTES: usize = 200;

/// Key of the membership lease, in database 0.
///
/// No application uses this name by accident, but a client that may write any key can write it.
pub const LEASE_KEY: &str = "__valkey-operator__:leave-lease";

/// Longest time for which a switchover pauses writes before it gives up.
///
/// A synced target needs milliseconds. Clients usually time out after a few seconds.
pub const SWITCHOVER_PAUSE_LIMIT: Duration = Duration::from_secs(3);

/// Longest time for which a switchover waits, before it pauses writes, for a target that is behind but makes progress.
///
/// A busy target is behind by what arrives within a second or two. One that needs longer would not be in sync within
/// [`SWITCHOVER_PAUSE_LIMIT`] either.
pub const SWITCHOVER_SYNC_LIMIT: Duration = Duration::from_secs(10);

/// How far a target may be behind before a switchover slows writes down, in bytes. A replica on a busy machine applies
/// that within about 10 ms.
pub const SWITCHOVER_BEHIND_BYTES: u64 = 512 * 1024;

/// Length of the first pause with which a switchover slows writes down: about as long as the switchover itself.
pub const SWITCHOVER_BRAKE_MIN: Duration = Duration::from_millis(15);

/// Longest such pause: well below the timeouts of clients, and longer than a replica needs for the writes between two
/// pauses, even with values of a megabyte.
pub const SWITCHOVER_BRAKE_MAX: Duration = Duration::from_millis(240);

/// How long a switchover tries pauses of one length before it doubles them: several pauses, even with values of a megabyte.
pub const SWITCHOVER_BRAKE_TRIAL: Duration = Duration::from_millis(500);

/// How long a switchover looks for a moment in which no disk is busy. Servers write their append-only files to disk once
/// a second, so each gets two turns.
pub const SWITCHOVER_DISK_PATIENCE: Duration = Duration::from_secs(2);

/// Interval at which a switchover polls the servers. A switchover takes about 10 ms.
pub const SWITCHOVER_POLL: Duration = Duration::from_millis(1);

/// Timeout for one such poll. It is short because clients are waiting and a frozen server has to be detected.
pub const SWITCHOVER_OBSERVE_LIMIT: Duration = Duration::from_millis(300);

/// Longest time that replicas of a dead primary get to read what it had sent them.
pub const ORPHAN_DRAIN_LIMIT: Duration = Duration::from_secs(2);

/// How long a replica's offset must stay the same before its stream counts as fully read, if its link is up.
///
/// This is longer than a busy machine delays a process. A link that was closed is detected immediately instead.
pub const ORPHAN_STILL: Duration = Duration::from_millis(250);

/// Number of epochs in which a switchover asks for votes before it gives up.
pub const SWITCHOVER_VOTE_ATTEMPTS: usize = 4;

/// Timeout for a Sentinel to vote or to process a hello message.
///
/// Sentinel syncs its configuration file to disk up to three times before it answers, which has taken seconds on a
/// busy disk. No client waits for this.
pub const SENTINEL_WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Highest epoch of a Sentinel that elections can have led to.
///
/// Each election raises the epoch by one or a few, so a thousand elections a second stay below this limit for a
/// million years. Sentinel parses epochs in vote requests as signed numbers and counts no vote in the upper half of
/// the range.
pub const EPOCH_MAX: u64 = 1 << 62;

/// How long no Sentinel may have published a damaged epoch or an unknown primary before the charm restarts a Sentinel
/// that had the same damage.
///
/// This is the longest interval between two hello messages of a Sentinel, plus a second for a busy machine.
pub const HELLO_QUIET: Duration = Duration::from_secs(3);

/// Longest wait for [`HELLO_QUIET`]. The charms of the other units stop their Sentinels within seconds.
pub const HELLO_QUIET_LIMIT: Duration = Duration::from_secs(15);

/// How long a switchover waits for a vote before it asks the remaining Sentinels too. A vote takes milliseconds.
pub const VOTE_PATIENCE: Duration = Duration::from_millis(300);

/// Factor by which the distance to the next epoch grows: 4, 16 and 64 beyond the highest known epoch.
///
/// The current epoch of a Sentinel cannot be read, and each failed election has raised it by one.
pub const VOTE_EPOCH_STEP: u64 = 4;

/// Longest time for the old primary to connect to the new one, which proves that a switchover lost nothing.
///
/// Measured: 25 to 30 ms with 8.0. Newer versions may wait for a timer that runs once a second.
pub const SWITCHOVER_PROOF_LIMIT: Duration = Duration::from_secs(5);

/// `replica-priority` of a server that must not be promoted because it is departing or not synced yet.
pub const PRIORITY_NEVER: u16 = 0;

/// `replica-priority` of all other servers. It is the same for all, so that Sentinel promotes the one with the most
/// data.
pub const PRIORITY_PROMOTABLE: u16 = 100;

/// Longest time for all Sentinels together to list exactly their members.
///
/// Measured: at most about 10 s for each Sentinel alone, and less than 3 s when the charm introduces the others to
/// it. That is enough for seven Sentinels.
pub const PRUNE_LIMIT: Duration = Duration::from_secs(90);

/// Longest time for Sentinels to list a Sentinel that was introduced to them. It takes milliseconds.
pub const ANNOUNCE_LIMIT: Duration = Duration::from_secs(10);

/// How long a Sentinel that does not answer after its reset blocks the reset of the next one, because the charm
/// cannot check whether it lists a replica again.
///
/// A Sentinel that was only disconnected is usually back by then. One that is gone must not block the others for
/// longer.
pub const RESET_PROOF_LIMIT: Duration = Duration::from_secs(60);

/// Interval at which the charm polls a Sentinel that rediscovers its members, which takes about a second.
pub const MEMBERSHIP_POLL: Duration = Duration::from_millis(50);

/// Default and minimum for how long a server must be silent before Sentinel considers it down.
///
/// Measured: clients can write again about 6.3 s after it froze. A switchover does not depend on this time.
pub const DETECTION_DEFAULT: Duration = Duration::from_secs(5);

/// Default and minimum for how long the primary's whole machine must be silent before it is replaced. Its watcher
/// needs up to a second to stop writes, and more on a busy machine.
pub const DETECTION_MIN: Duration = Duration::from_secs(2);

/// How long before Sentinel would consider it down a server reports a running script, so that the watcher can end it.
///
/// With the default detection time, a script then has 2 s, and ends before the watcher engages the write fence.
pub const SCRIPT_MARGIN: Duration = Duration::from_secs(3);

/// Longest detection time. A longer one would in effect disable automatic failover.
pub const DETECTION_MAX: Duration = Duration::from_secs(300);

/// How much longer than `min-replicas-max-lag` a primary that was cut off accepts writes.
///
/// Measured: 0.9 to 1.0 s. The server counts its good replicas once a second, so 2 s are safe.
pub const FENCING_MARGIN: Duration = Duration::from_secs(2);

/// Highest `min-replicas-max-lag`: Valkey's own default. A higher value would only lose more writes.
pub const FENCING_LAG_MAX: Duration = Duration::from_secs(10);

/// Timeout for each phase of Sentinel's failover.
///
/// A successful phase takes about a second. Sentinel retries an aborted failover after twice this time, and a vote
/// for another Sentinel's failover blocks its own for as long. With 10 s both stay short.
pub const FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of replicas that Sentinel reconfigures to follow a new primary at the same time: all of them.
///
/// They resume with a partial resynchronisation. The sooner they do, the sooner a new primary that requires replicas
/// accepts writes.
pub const PARALLEL_SYNCS: u16 = 16;

/// Idle time after which TCP keepalive probes a connection. A dead peer is detected after about four times this.
pub const TCP_KEEPALIVE: Duration = Duration::from_secs(60);

/// Interval at which a primary pings its replicas.
pub const REPL_PING_PERIOD: Duration = Duration::from_secs(2);

/// Silence after which primary and replica drop their link and reconnect.
///
/// It is well above the ping interval and the pauses of a slow disk. It is half of Valkey's default, so that a link
/// that hangs after a network failure is replaced soon.
pub const REPL_TIMEOUT: Duration = Duration::from_secs(30);

/// Longest time that a graceful shutdown waits for lagging replicas. The caller of the shutdown has to wait longer.
pub const SHUTDOWN_REPLICA_WAIT: Duration = Duration::from_secs(10);

/// Delay before retrying the shutdown of a server that refused it.
///
/// A server refuses while it rewrites its append-only file after a full synchronisation.
pub const SHUTDOWN_RETRY: Duration = Duration::from_millis(200);

/// Smallest configurable backlog for partial resynchronisations, in bytes.
pub const REPL_BACKLOG_MIN_BYTES: u64 = 1024 * 1024;

/// Smallest backlog that the charm chooses, in bytes: one minute of writes at about 1 MB/s.
pub const REPL_BACKLOG_DEFAULT_MIN_BYTES: u64 = 64 * 1024 * 1024;

/// Largest backlog that the charm chooses, in bytes: one minute of writes at about 17 MB/s.
pub const REPL_BACKLOG_DEFAULT_MAX_BYTES: u64 = 1024 * 1024 * 1024;

/// Smallest hard limit for the output buffer of a replica, in bytes. This is twice Valkey's default.
pub const REPLICA_BUFFER_MIN_BYTES: u64 = 512 * 1024 * 1024;

/// How long the output buffer of a replica may exceed half of its hard limit.
pub const REPLICA_BUFFER_SOFT_FOR: Duration = Duration::from_secs(120);

/// Smallest memory limit that is accepted, in bytes. An empty server uses about 2 MiB.
pub const MEMORY_LIMIT_MIN_BYTES: u64 = 16 * 1024 * 1024;

/// Interval at which a Sentinel sends `INFO` to each server, set at run time.
///
/// The default is 10 s, and 1 s only while an instance is down. Sentinel notices a new replica, a changed priority or
/// a second primary with the next `INFO`. One `INFO` a second costs a server about 0.1 ms of CPU time.
///
/// Source: `docs/development/measurements.md`.
pub const SENTINEL_INFO_PERIOD: Duration = Duration::from_secs(1);

/// How long a Sentinel stays in TILT mode after it was blocked for two seconds or more, set at run time.
///
/// The default is 30 s. A Sentinel in TILT mode takes no decisions, so after a pause of one machine the application
/// does not survive the loss of another one until TILT mode ends. All instances answer their pings again within about
/// a second, so ten seconds are enough to show that the clock runs normally.
pub const SENTINEL_TILT_PERIOD: Duration = Duration::from_secs(10);

/// Interval at which a Sentinel publishes hello messages, set at run time.
///
/// The default is 2 s. Sentinel waits for four intervals before it turns a second primary into a replica.
pub const SENTINEL_HELLO_PERIOD: Duration = Duration::from_millis(500);

/// Like [`SENTINEL_HELLO_PERIOD`], where units have host names: Sentinel's own default.
///
/// A Sentinel resolves every name in every hello message, one after another, and does nothing else meanwhile. It
/// receives each hello message once from every server. With seven units and the shorter interval that makes 2,400
/// queries a second to the cluster's resolver, and no failover succeeds if each answer takes 20 ms.
///
/// Source: `docs/development/measurements.md`.
pub const SENTINEL_HELLO_PERIOD_NAMED: Duration = Duration::from_secs(2);

/// Interval at which a Sentinel sends `PING` to each server and Sentinel, set at run time.
///
/// The default is 1 s. Sentinel counts the silence of an instance that was cut off or frozen from the first ping
/// without an answer, so this interval adds to the detection time. A ping costs a few microseconds.
///
/// Source: `docs/development/measurements.md`.
pub const SENTINEL_PING_PERIOD: Duration = Duration::from_millis(250);

/// Maximum `COUNT` of a `SCAN` during an import.
pub const IMPORT_KEYS_MAX: u64 = 1000;

/// Approximate size of the batches in which an import copies data, in bytes. A single value may be larger.
///
/// The size is a compromise between speed and the latency of the source server's clients.
pub const IMPORT_BATCH_BYTES: u64 = 4 * 1024 * 1024;

/// Longest reply that an import reads from the source server, in bytes: one batch, or one value of at most 512 MiB.
pub const IMPORT_ANSWER_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// Timeout for reading or writing one batch or one large value.
pub const IMPORT_CALL_LIMIT: Duration = Duration::from_secs(60);

/// Longest time that an import waits for a primary that refuses writes because its replicas lag.
pub const IMPORT_PATIENCE: Duration = Duration::from_secs(30);

/// Delay before the import retries the write.
pub const IMPORT_RETRY: Duration = Duration::from_millis(200);

/// Interval between two progress reports of an import.
pub const IMPORT_REPORT_PERIOD: Duration = Duration::from_secs(5);

// Earlier releases used this name.
#[doc(hidden)]
pub use self::IMPORT_REPORT_PERIOD as IMPORT_TELL_PERIOD;

/// Size at which a transaction of a restore is sent. Compressed values are many times larger in the server.
pub const RESTORE_BATCH_BYTES: usize = 256 * 1024;

/// How long a restore waits for the replicas after each transaction. It leaves those behind that lag more.
pub const RESTORE_REPLICA_WAIT: Duration = Duration::from_secs(2);

/// One transaction of a copy has at most this fraction of the memory limit. Tiny keys take ten times their size in a
/// server, and that still fits between the limit of a copy and `maxmemory`.
pub const COPY_BATCHES_MIN: u64 = 250;

/// How long a copy waits for a server to free deleted data: some tens of millions of keys.
pub const COPY_FREE_LIMIT: Duration = Duration::from_secs(60);

/// How often a restore in place shows the primary that it is alive.
pub const CLAIM_PING_PERIOD: Duration = Duration::from_secs(2);

/// Silence after which another unit undoes a restore in place. The primary would notice a lost machine only minutes later.
pub const CLAIM_SILENCE_MAX: Duration = Duration::from_secs(30);

/// Number of elements in a piece of a large value: about ten milliseconds of a server's time.
pub const RDB_PIECE_ELEMENTS: u32 = 5000;

/// Largest value that cannot be cut into pieces. A server accepts arguments of up to 512 MiB.
pub const RDB_VALUE_BYTES_MAX: u64 = 511 * 1024 * 1024;

/// Longest name of a key in a snapshot. Names are held in memory, also during a backup.
pub const RDB_KEY_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Highest value of option `databases`. Each one costs memory even if it is empty.
pub const DATABASES_MAX: u16 = 10_000;

/// Number of databases that a snapshot may have, since keys are counted for each.
pub const RDB_DATABASES_MAX: u64 = 65_536;

/// How much of a snapshot is read from a server at a time.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 * 1024;

/// How long a server may take to write a snapshot to its disk, and so to begin the next one: 150 GB at 50 MB/s.
pub const SNAPSHOT_START_LIMIT: Duration = Duration::from_secs(3000);

// --- Membership lease -------------------------------------------------------------------------

/// Highest time to live with which the lease is valid. A client that may write any key may have set a higher one.
///
/// It is twice the time to live that the charm sets, because Valkey stores the expiry as a point in time: after a
/// failover another machine's clock applies.
pub const LEASE_TTL_MAX: Duration = Duration::from_secs(60);

/// Longest holder name that is read from the lease, in bytes. Juju's unit names are shorter.
pub const LEASE_HOLDER_BYTES_MAX: usize = 256;

/// Maximum length of option `server-settings`, in bytes. All settings together need a tenth of that.
pub const FURTHER_SETTINGS_BYTES_MAX: usize = 32 * 1024;

/// Maximum length of the paths and arguments of all modules, in bytes. Units publish them.
pub const MODULES_BYTES_MAX: usize = 2000;

/// Maximum length of a declared user's patterns of keys, and of those of channels, in bytes.
pub const DECLARED_PATTERNS_MAX_BYTES: usize = 1000;

/// Number of refusals that are read from a server or Sentinel.
pub const REFUSALS_MAX: usize = 20;

/// Longest line that a server sends to a replica outside of a value: an error, or a length.
pub const REPLY_LINE_BYTES_MAX: usize = 1024;

/// Time to connect and log in to the source of an import, which may be far away.
pub const IMPORT_CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// Interval at which an import tells the server that it follows that it is alive.
pub const FOLLOW_ACK_PERIOD: Duration = Duration::from_millis(200);

/// Pause in which a trickle of followed writes gathers. Each transaction also writes the position.
pub const FOLLOW_GATHER_PAUSE: Duration = Duration::from_millis(10);

/// Number of keys in each database that are compared before an import is complete.
pub const FOLLOW_SAMPLE_KEYS: usize = 200;

/// Memory that the charm's processes need beside the values of an import or restore.
pub(crate) const IMPORT_MEMORY_RESERVE_BYTES: u64 = 192 * 1024 * 1024;

/// How often a value is in memory on its way: as it arrives, as a piece, as a command, encoded, and in the socket's buffer.
/// One more is for a buffer that moves while it grows.
pub(crate) const IMPORT_VALUE_COPIES: u64 = 6;

/// Values of this size are accepted however little memory there is.
pub(crate) const IMPORT_VALUE_BYTES_MIN: u64 = 16 * 1024 * 1024;

/// Memory that an argument of a command takes beside its bytes.
pub(crate) const ARGUMENT_OVERHEAD_BYTES: usize = 32;
