//! The services of a unit: how they are started and stopped, and whether they run.

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use jiff::Timestamp;

/// A service of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Service {
    /// valkey-server.
    Server,
    /// Sentinel, which monitors all servers.
    Sentinel,
    /// The charm's watcher.
    Watch,
    /// The charm's process for backups, which runs only while there is a store.
    Backup,
    /// The charm's relay to the primary, which runs only while an option asks for it.
    Gateway,
}

impl Service {
    /// All services, in the order in which they start.
    pub const ALL: [Self; 5] = [
        Self::Server,
        Self::Sentinel,
        Self::Watch,
        Self::Backup,
        Self::Gateway,
    ];

    /// Returns whether the service runs the charm's own program, as the charm's user and in its container.
    #[must_use]
    pub const fn is_charm(self) -> bool {
        matches!(self, Self::Watch | Self::Backup | Self::Gateway)
    }

    /// Returns the name, as used in log and pid files.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Sentinel => "sentinel",
            Self::Watch => "watch",
            Self::Backup => "backup",
            Self::Gateway => "gateway",
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The command of a service. Other users can read its arguments and environment: never put secrets there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Launch {
    /// The program. Without a `/` it is looked up in `PATH`.
    pub program: PathBuf,
    /// Its arguments.
    pub args: Vec<OsString>,
    /// Variables in addition to the inherited ones.
    pub environment: Vec<(String, String)>,
    /// Host name or address, and port, on which the service accepts connections. Used for readiness checks.
    pub serves: Option<(String, u16)>,
}

impl Launch {
    /// Runs `program` with `args`.
    pub fn new(
        program: impl Into<PathBuf>,
        args: impl IntoIterator<Item = impl Into<OsString>>,
    ) -> Self {
        Self {
            program: program.into(),
            args: args.into_iter().map(Into::into).collect(),
            environment: Vec::new(),
            serves: None,
        }
    }

    /// Sets the host and port on which the service accepts connections.
    #[must_use]
    pub fn serving_on(mut self, host: impl Into<String>, port: u16) -> Self {
        self.serves = Some((host.into(), port));
        self
    }
}

/// A signal to a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// SIGTERM: stop in an orderly way.
    Terminate,
    /// SIGINT: stop in an orderly way.
    Interrupt,
    /// SIGHUP. Its meaning depends on the program.
    Hangup,
    /// SIGUSR1. Its meaning depends on the program.
    User1,
    /// SIGKILL: end immediately without saving.
    Kill,
    /// SIGSTOP: freeze.
    Freeze,
    /// SIGCONT: resume after a freeze.
    Thaw,
}

/// How to stop a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stop {
    /// The signal that asks the service to stop.
    pub signal: Signal,
    /// The grace period.
    pub grace: Duration,
    /// Whether to kill the service after the grace period. Unsaved data is lost then.
    pub then_kill: bool,
}

impl Stop {
    /// Stops in an orderly way, and never kills.
    #[must_use]
    pub fn gently(grace: Duration) -> Self {
        Self {
            signal: Signal::Terminate,
            grace,
            then_kill: false,
        }
    }

    /// Stops in an orderly way, and kills after `grace`.
    #[must_use]
    pub fn surely(grace: Duration) -> Self {
        Self {
            signal: Signal::Terminate,
            grace,
            then_kill: true,
        }
    }
}

/// The result of stopping a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stopped {
    /// The service was not running.
    Before,
    /// The service ended after the signal.
    Ended,
    /// The service was killed.
    Killed,
}

/// The running process of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Running {
    /// Its process id; `None` if it runs in another container.
    pub pid: Option<u32>,
    /// When it was started.
    pub since: Timestamp,
}

/// Whether a service runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceStatus {
    /// It runs (or is frozen).
    Running(Running),
    /// It does not run. A zombie counts as stopped.
    Stopped,
}

impl ServiceStatus {
    /// Returns whether the service runs.
    #[must_use]
    pub fn is_running(self) -> bool {
        matches!(self, Self::Running(_))
    }
}
