//! A throw-away server with a directory of its own, for trying out backups.
//!
//! It reads data from outside, so it runs as the user of the unit's server. It has no port, a low priority, is the
//! kernel's first choice when memory is short, and ends with the process that started it.

use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::net::UnixStream;
use tokio::process::Command;

use crate::files::{self, blocking};
use crate::limits::SCRATCH_LIMIT;
use crate::pebble::Exec;
use crate::{Backend as _, Workload, WorkloadError, beneath, logs};

const SETTINGS: &str = "port 0\nunixsocket socket\nunixsocketperm 600\nlogfile log\nloglevel warning\nsave \"\"\n\
    oom-score-adj absolute\noom-score-adj-values 1000 1000 1000\nsanitize-dump-payload yes\n\
    crash-log-enabled no\nauto-aof-rewrite-percentage 0\npropagation-error-behavior panic\n";

/// Commands that no server logs. One that loads a forged log would run them without any check.
const FORBIDDEN: &str = "ACL CONFIG DEBUG EVAL EVAL_RO EVALSHA EVALSHA_RO FCALL FCALL_RO MIGRATE MODULE REPLICAOF SLAVEOF";

/// Not every image has `nice`.
const START: &str = r#"command -v nice >/dev/null && exec nice "$0" ./conf; exec "$0" ./conf"#;

/// Kills the process group when standard input closes, which it also does if the parent is killed. Pebble does the same
/// by itself.
const END_WITH_PARENT: &str = "exec 3<&0; { read -r _ <&3; kill -9 0; } &";

/// The directory of a throw-away server. Dropping it deletes the directory.
pub struct Scratch<'a> {
    workload: &'a Workload,
    directory: PathBuf,
}

impl<'a> Scratch<'a> {
    /// Creates the directory, or empties it.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`].
    pub fn new(workload: &'a Workload) -> Result<Self, WorkloadError> {
        Self::at(workload, workload.layout().scratch())
    }

    /// As [`Self::new`], in another directory: a backup may be in the usual one.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`].
    pub fn for_modules(workload: &'a Workload) -> Result<Self, WorkloadError> {
        Self::at(
            workload,
            workload.layout().scratch().with_extension("modules"),
        )
    }

    fn at(workload: &'a Workload, directory: PathBuf) -> Result<Self, WorkloadError> {
        let _ = beneath::remove_dir_all(&directory);
        beneath::create_dir(&directory)
            .map_err(WorkloadError::file("create the directory", &directory))?;
        Ok(Self {
            workload,
            directory,
        })
    }

    /// Deletes the directory if it can. The next [`Self::new`] reports a failure.
    pub fn remove(workload: &Workload) {
        let _ = beneath::remove_dir_all(workload.layout().scratch());
    }

    /// Returns the path of a file in the directory.
    #[must_use]
    pub fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.directory.join(name)
    }

    /// Appends to a file, before the server runs.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`].
    pub async fn append(
        &self,
        name: &str,
        bytes: impl AsRef<[u8]> + Send + 'static,
    ) -> Result<(), WorkloadError> {
        let path = self.path(name);
        blocking(move || {
            path.parent().map_or(Ok(()), files::make_dir)?;
            files::open_append(&path)?
                .write_all(bytes.as_ref())
                .map_err(WorkloadError::file("write", &path))
        })
        .await
    }

    /// Shortens a file, before the server runs.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`].
    pub fn truncate(&self, name: &str, bytes: u64) -> Result<(), WorkloadError> {
        let path = self.path(name);
        files::open_append(&path)?
            .set_len(bytes)
            .map_err(WorkloadError::file("shorten", &path))
    }

    /// Runs the server with these additional lines of configuration, until the future is dropped. If it ends by itself,
    /// this returns the end of its log.
    ///
    /// # Errors
    ///
    /// When it cannot be started.
    pub async fn run(&self, settings: &str, memory_bytes: u64) -> Result<String, WorkloadError> {
        let forbidden: Vec<_> = FORBIDDEN
            .split(' ')
            .map(|name| format!("rename-command {name} \"\"\n"))
            .collect();
        self.append("conf", [SETTINGS, &forbidden.concat(), settings].concat())
            .await?;
        // If a container runs out of memory, Kubernetes kills all of its processes.
        let start = format!("ulimit -d {}; {START}", memory_bytes / 1024);
        let program = self.workload.server().await?.path;
        let failed = || WorkloadError::file("start a server in", &self.directory);
        let data = beneath::directory(self.workload.layout().data()).map_err(failed())?;
        let mut command = Command::new("sh");
        if rustix::process::geteuid().is_root() && data.uid() != 0 {
            beneath::change_owner(&self.directory, data.uid(), data.gid()).map_err(failed())?;
            command.uid(data.uid()).gid(data.gid());
        }
        if let Workload::Pebble(pebble) = self.workload {
            let mut exec = Exec::new(
                ["sh", "-c", &start, &program.to_string_lossy()],
                SCRATCH_LIMIT,
            );
            exec.working_dir = Some(self.directory.to_string_lossy().into_owned());
            Box::pin(pebble.client().exec(&exec, b"")).await?;
        } else {
            command
                .arg("-c")
                .arg(format!("{END_WITH_PARENT} {start}"))
                .arg(program);
            command.current_dir(&self.directory).process_group(0);
            let mut child = command
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .spawn()
                .map_err(failed())?;
            let _open = child.stdin.take();
            let _ = tokio::time::timeout(SCRATCH_LIMIT, child.wait()).await;
        }
        Ok(logs::tail(&self.path("log"), 0))
    }

    /// Connects to the server.
    ///
    /// # Errors
    ///
    /// When it does not listen yet.
    pub async fn connect(&self) -> io::Result<UnixStream> {
        // This follows no link, and works with paths that are too long for a socket's address.
        let socket = beneath::socket(self.path("socket"))?;
        UnixStream::connect(format!("/proc/self/fd/{}", socket.as_raw_fd())).await
    }
}

impl Drop for Scratch<'_> {
    fn drop(&mut self) {
        let _ = beneath::remove_dir_all(&self.directory);
    }
}
