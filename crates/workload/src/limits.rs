//! Limits of processes, files and installation, each with its unit, reason and source.

use std::time::Duration;

// --- Workload -------------------------------------------------------------------------------

/// How long a new process is watched before it counts as started.
///
/// A wrong setting, a port in use or a missing permission end valkey-server within a few
/// tens of milliseconds. Later failures are noticed when the service is observed next.
pub const START_SETTLE: Duration = Duration::from_millis(200);

/// Longest time a killed process may take to end. Only one that is stuck in the kernel takes longer.
pub const KILL_WAIT: Duration = Duration::from_secs(5);

/// Size in bytes above which a service's log is rotated. One older log is kept.
pub const LOG_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// How much of the end of a log an error message shows, in bytes. The last few lines say why a process ended.
pub const LOG_TAIL_BYTES: u64 = 1024;

/// How much of a service's log one hook copies into Juju's log: some hundred lines.
pub const LOG_FORWARD_BYTES_MAX: u64 = 32 * 1024;

/// Largest file that is read completely, in bytes. Configurations and documents are far smaller.
pub const FILE_READ_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Most that is read of the log of a failed start, in bytes. The report of a crash has about 20 kB.
pub const START_LOG_BYTES_MAX: u64 = 128 * 1024;

/// The same in lines.
pub const START_LOG_LINES_MAX: u32 = 2000;

// Earlier releases had these.
#[doc(hidden)]
pub const LOAD_TRIES_MAX: u32 = 5;
#[doc(hidden)]
pub const LOAD_TRIED_LATELY: Duration = Duration::from_secs(600);

/// Longest part of a server's message that is shown in a status, in characters.
pub const SAID_CHARACTERS_MAX: usize = 200;

/// Most files in a directory of the unit. A directory with more counts as damaged.
///
/// The append-only file has the most, a handful. An attacker who controls the server could create millions.
pub const DIRECTORY_ENTRIES_MAX: usize = 10_000;

/// Deepest nesting of the unit's directories. The append-only file needs two levels.
pub const DIRECTORY_DEPTH_MAX: usize = 8;

/// How often a directory is listed again while it is emptied. Another process may be creating files in it.
pub const DIRECTORY_ROUNDS_MAX: usize = 100;

/// Most preserved data sets on a unit. The oldest is deleted once a newer one is complete.
///
/// With two, a second failover soon after the first does not delete the copy that a
/// person is about to inspect. More could fill the disk that the live data needs.
pub const PRESERVED_SETS_MAX: usize = 2;

/// Space that must stay free in addition to what an operation needs, in bytes.
///
/// The append-only file keeps growing meanwhile, and a full disk stops all writes.
pub const FREE_SPACE_MARGIN_BYTES: u64 = 64 * 1024 * 1024;

/// Longest time `valkey-server --version` may take. It opens no file and no port.
pub const SERVER_VERSION_TIMEOUT: Duration = Duration::from_secs(5);

// --- systemd ----------------------------------------------------------------------------------

/// Longest time one call of `systemctl` or `journalctl` may take.
///
/// None of the calls waits for a service. On a machine that is booting they can take seconds.
pub const SYSTEMCTL_LIMIT: Duration = Duration::from_secs(30);

/// Longest time from the start of a service by a hook until its program runs.
///
/// A start by a hook skips the pre-start check. A busy machine takes a second or two.
pub const SERVICE_START_LIMIT: Duration = Duration::from_secs(20);

/// Time between two queries of a service that is starting or stopping.
pub const SERVICE_POLL: Duration = Duration::from_millis(50);

/// Pause before systemd restarts a service that failed.
///
/// Long enough that a service that fails at once causes no load, and much shorter than a failover.
pub const SERVICE_RESTART_PAUSE: Duration = Duration::from_secs(1);

/// How much longer than [`SERVER_STOP_LIMIT`] systemd waits before it kills a server.
pub const STOP_MARGIN: Duration = Duration::from_secs(30);

/// Most open files and connections of server and Sentinel: the kernel's usual limit.
pub const OPEN_FILES_MAX: u64 = 1_048_576;

/// Most memory of a Sentinel, in bytes. It needs about 10 MiB, and more with many clients.
pub const SENTINEL_MEMORY_MAX_BYTES: u64 = 512 * 1024 * 1024;

/// Most memory of the watcher, in bytes. It needs about 10 MiB, and `juju-exec` about 100 MiB.
pub const WATCH_MEMORY_MAX_BYTES: u64 = 512 * 1024 * 1024;

/// Time without a sign of life after which systemd restarts the watcher.
///
/// The watcher reports every second. A round with unreachable peers takes some
/// ten seconds, and one that reads a hanging disk never ends.
pub const WATCH_SILENCE_MAX: Duration = Duration::from_secs(60);

/// How many of a service's last lines in the journal an error message shows.
pub const JOURNAL_LINES: u32 = 10;

/// Most journal lines that one hook copies into Juju's log. The next hook continues after them.
pub const JOURNAL_LINES_MAX: u32 = 100;

// Earlier releases used this name.
#[doc(hidden)]
pub use self::JOURNAL_LINES_MAX as JOURNAL_LINES_TOLD;

/// How long a hook's permission to start a server is valid. It is used within moments.
pub const START_PERMIT_LIMIT: Duration = Duration::from_secs(60);

/// Longest time a machine that shuts down tries to switch over to another primary.
///
/// A switchover takes well under a second. If it is not possible, the other units elect a new primary
/// some seconds after the shutdown, and everything that was acknowledged until then is saved here.
pub const GRACEFUL_SHUTDOWN_LIMIT: Duration = Duration::from_secs(10);

/// Longest time a stopping pod waits until its server has saved its data and ended.
///
/// Kubernetes gives a pod 30 s, and some of them pass before the hook begins.
/// [`GRACEFUL_SHUTDOWN_LIMIT`] comes before this limit.
pub const POD_STOP_LIMIT: Duration = Duration::from_secs(12);

/// Longest time a stopping pod waits for the charm's switchover before Pebble stops the server.
///
/// It covers [`GRACEFUL_SHUTDOWN_LIMIT`] and the start of the hook. Afterwards the server still has
/// to save its data ([`POD_STOP_LIMIT`]). All of it has to fit into the 30 s that Kubernetes gives.
pub const POD_GRACE_LIMIT: Duration = Duration::from_secs(13);

/// Longest time for creating or removing a system user.
pub const USER_TOOL_LIMIT: Duration = Duration::from_secs(30);

/// Smallest accept queue that the kernel must allow: the server's own backlog.
pub const ACCEPT_QUEUE_MIN: u64 = 511;

// --- Pebble -----------------------------------------------------------------------------------

/// Longest time one call of Pebble may take. It answers over a local socket within milliseconds.
pub const PEBBLE_CALL_LIMIT: Duration = Duration::from_secs(5);

/// How long Pebble waits for an event within one call.
///
/// Shorter than [`PEBBLE_CALL_LIMIT`], so that a Pebble that waits can be told from one that does not answer.
pub const PEBBLE_WAIT_STEP: Duration = Duration::from_secs(4);

/// Largest answer of Pebble that is accepted, in bytes. A plan or a list of changes is far smaller.
pub const PEBBLE_ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Longest pause between two chunks of a file that is sent or received.
///
/// The whole transfer may take as long as its size requires.
pub const PEBBLE_STREAM_LIMIT: Duration = Duration::from_secs(30);

/// Size of the chunks in which a file or the input of a command is sent, in bytes.
pub const PEBBLE_PART_BYTES: usize = 64 * 1024;

/// Most that is kept of stdout and of stderr of a command that Pebble runs, in bytes.
pub const PEBBLE_EXEC_OUTPUT_BYTES_MAX: usize = 1024 * 1024;

/// How much longer than a command's own time limit the charm waits for its end.
///
/// Pebble waits a second for pipes that the command's children hold.
pub const PEBBLE_EXEC_MARGIN: Duration = Duration::from_secs(5);

/// Time between two queries of a Pebble service while waiting for its end.
///
/// The process is in another container, so the kernel cannot notify this one. A query takes some hundred microseconds.
pub const PEBBLE_POLL: Duration = Duration::from_millis(100);

/// Time between two runs of a pod's readiness check.
pub const PEBBLE_CHECK_PERIOD: Duration = Duration::from_secs(5);

/// Longest time one run of the readiness check may take. It connects within the pod.
pub const PEBBLE_CHECK_LIMIT: Duration = Duration::from_secs(2);

/// How many consecutive failures of the readiness check make a pod not ready.
pub const PEBBLE_CHECK_FAILURES: u32 = 2;

/// How many of a service's last lines, as kept by Pebble, an error message shows.
pub const PEBBLE_LOG_LINES: u32 = 10;

// --- Installation -----------------------------------------------------------------------------

/// Longest time for reading the package lists.
///
/// These are some 50 MB, perhaps from a slow mirror and with three attempts each, but a hook has to end.
pub const APT_UPDATE_LIMIT: Duration = Duration::from_secs(300);

/// Longest time for installing a few MB of packages, including the wait for other installations.
pub const APT_INSTALL_LIMIT: Duration = Duration::from_secs(600);

/// Longest time apt waits for another program that is installing packages.
///
/// A new machine upgrades itself for a minute or two after its first boot.
pub const APT_LOCK_LIMIT: Duration = Duration::from_secs(180);

/// How much of apt's output an error message shows, in bytes.
pub const APT_OUTPUT_BYTES: usize = 400;

/// Longest time for unpacking a resource. A build of Valkey has some 20 MB.
pub const UNPACK_LIMIT: Duration = Duration::from_secs(120);

/// Most files of an archive that are inspected. A build of Valkey with its sources has about 2,000.
pub const ARCHIVE_FILES_MAX: usize = 20_000;

/// Deepest nesting of directories that are inspected in an archive.
pub const ARCHIVE_DEPTH_MAX: usize = 8;

// --- Stopping ---------------------------------------------------------------------------------

/// Longest time an orderly stop of the server may take: replicas catch up, and the data is saved.
///
/// Saving a large data set takes minutes, and nothing may kill the server before it is done.
pub const SERVER_STOP_LIMIT: Duration = Duration::from_secs(300);

/// Longest time Sentinel or the watcher may take to stop. They have nothing to save.
pub const SMALL_STOP_LIMIT: Duration = Duration::from_secs(5);

/// Longest life of a throw-away server: enough for a terabyte from a slow store.
pub const SCRATCH_LIMIT: Duration = Duration::from_secs(24 * 3600);
