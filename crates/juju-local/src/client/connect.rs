//! Connects to the engine of a model, and starts the engine if it does not run.

use std::fs::{self, File, OpenOptions};
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, Result, anyhow, bail};

use crate::api::{Request, Response};
use crate::limits::{
    ANSWER_TIMEOUT, DISK_FREE_MIN, END_TIMEOUT, LINE_MAX, POLL, SOCKET_PATH_MAX, START_TIMEOUT,
};

/// Name of the engine's socket in the state directory.
const SOCKET: &str = "engine.socket";

/// Lines of the engine's log that are shown when it does not start.
const LOG_LINES_SHOWN: usize = 10;

/// A model on this machine, identified by its state directory.
pub struct Model {
    state: PathBuf,
}

impl Model {
    /// Creates the handle; nothing is touched yet.
    #[must_use]
    pub fn new(state: PathBuf) -> Self {
        Self { state }
    }

    /// Returns the state directory.
    #[must_use]
    pub fn state(&self) -> &Path {
        &self.state
    }

    /// Returns whether something was ever deployed here and not destroyed since.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.state.join("model.json").exists() || self.connect().is_ok()
    }

    /// Asks the engine of an existing model, starting it if it does not run.
    ///
    /// # Errors
    ///
    /// If there is no model, the engine cannot be reached, or refuses; the text is for the user.
    pub fn ask(&self, request: &Request) -> Result<Response> {
        if !self.exists() {
            bail!(
                "there is no model in {}: deploy a charm first, with `juju-local deploy PATH`",
                self.state.display()
            );
        }
        self.ask_or_begin(request)
    }

    /// Asks the engine; makes a new model when there is none.
    ///
    /// # Errors
    ///
    /// If the engine cannot be started or reached, or refuses.
    pub fn ask_or_begin(&self, request: &Request) -> Result<Response> {
        answer(self.connect_or_start()?, request)
    }

    /// Destroys the model, and returns when the engine's process has ended.
    ///
    /// # Errors
    ///
    /// Like [`Model::ask_or_begin`], or if the engine does not end.
    pub fn destroy(&self) -> Result<()> {
        let mut stream = self.connect_or_start()?;
        let shared = stream.try_clone().context("cannot share a connection")?;
        answer(shared, &Request::Destroy)?;
        // The engine's socket goes with the state directory, but this connection ends only with its process.
        stream
            .set_read_timeout(Some(END_TIMEOUT))
            .and_then(|()| std::io::copy(&mut stream, &mut std::io::sink()))
            .map(drop)
            .with_context(|| format!("cannot end the engine within {} s", END_TIMEOUT.as_secs()))
    }

    fn connect_or_start(&self) -> Result<UnixStream> {
        self.connect().or_else(|_| self.start())
    }

    /// Asks for something that is only done, not answered with more.
    ///
    /// # Errors
    ///
    /// Like [`Model::ask`].
    pub fn order(&self, request: &Request) -> Result<()> {
        self.ask(request).map(drop)
    }

    /// Returns whether an engine listens.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.connect().is_ok()
    }

    /// Returns a message for the user if the model's disk is full.
    #[must_use]
    pub fn full_disk(&self) -> Option<String> {
        let mut places = self.state.ancestors();
        let disk = places.find_map(|place| rustix::fs::statvfs(place).ok())?;
        let blocks = if rustix::process::geteuid().is_root() {
            disk.f_bfree
        } else {
            disk.f_bavail
        };
        // File systems without a limit report a total of 0.
        let no_bytes = disk.f_blocks > 0 && blocks.saturating_mul(disk.f_frsize) < DISK_FREE_MIN;
        let no_files = disk.f_files > 0 && disk.f_favail == 0;
        (no_bytes || no_files).then(|| format!(
            "the disk of {} is full, so hooks can fail and changes are not saved; free some space there",
            self.state.display()
        ))
    }

    fn connect(&self) -> std::io::Result<UnixStream> {
        let socket = self.state.join(SOCKET);
        if socket.as_os_str().len() <= SOCKET_PATH_MAX {
            return UnixStream::connect(socket);
        }
        // The kernel limits the length of socket paths. A path through an open directory is always short.
        let directory = File::open(&self.state)?;
        UnixStream::connect(format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()))
    }

    /// Starts the engine in the background and waits until it answers.
    fn start(&self) -> Result<UnixStream> {
        let state = &self.state;
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(state)
            .with_context(|| format!("cannot make state directory {}", state.display()))?;
        let log_path = state.join("engine.log");
        let log = OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(&log_path);
        let log = log.with_context(|| format!("cannot open {}", log_path.display()))?;
        let program = std::env::current_exe().context("cannot find the juju-local program")?;
        let mut engine = Command::new(program)
            .arg("--state")
            .arg(state)
            .arg("engine")
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(log.try_clone().context("cannot share the engine's log")?)
            .stderr(log)
            .process_group(0)
            .spawn()
            .context("cannot start the engine")?;
        let begin = Instant::now();
        loop {
            match self.connect() {
                Ok(stream) => return Ok(stream),
                Err(error) if begin.elapsed() > START_TIMEOUT => {
                    return Err(error).with_context(|| {
                        format!(
                            "cannot reach the engine within {} s{}",
                            START_TIMEOUT.as_secs(),
                            last_words(&log_path)
                        )
                    });
                }
                Err(_) => {}
            }
            // If another command has started an engine at the same time, this one ends and the other one answers.
            if let Some(status) = engine.try_wait().context("cannot watch the engine")?
                && !status.success()
                && self.connect().is_err()
            {
                bail!(
                    "cannot start the engine: it ended with {status}{}",
                    last_words(&log_path)
                );
            }
            std::thread::sleep(POLL);
        }
    }
}

/// Says that the engine answered something else.
///
/// # Errors
///
/// Always.
pub fn unexpected() -> super::Done {
    bail!(
        "cannot understand the engine's answer: is it of another version? `juju-local handle crash-engine` ends it"
    )
}

/// Sends one request and reads its answer.
fn exchange(mut stream: UnixStream, request: &Request) -> Result<Response> {
    // `juju-exec` and `destroy` can take any time. All other requests are answered from memory.
    let patience = if matches!(request, Request::JujuExec(_)) {
        None
    } else {
        Some(ANSWER_TIMEOUT)
    };
    stream
        .set_read_timeout(patience)
        .context("cannot set a time limit")?;
    stream
        .set_write_timeout(Some(ANSWER_TIMEOUT))
        .context("cannot set a time limit")?;
    let mut line = serde_json::to_vec(request).context("cannot put the request in words")?;
    line.push(b'\n');
    stream
        .write_all(&line)
        .context("cannot send to the engine")?;
    let mut answer = String::new();
    let mut reader = BufReader::new(stream).take(LINE_MAX);
    let read = reader.read_line(&mut answer);
    match read {
        Ok(0) => bail!("the engine ended before it answered; the next command starts it again"),
        Ok(_) => serde_json::from_str(&answer)
            .context("cannot understand the engine: is it of another version? `juju-local handle crash-engine` ends it"),
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
            bail!("the engine did not answer within {} s", ANSWER_TIMEOUT.as_secs())
        }
        Err(error) => Err(error).context("cannot read the engine's answer"),
    }
}

/// Returns the last lines of the engine's log, to be put behind an error's text.
fn last_words(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    let last = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
    if last.is_empty() {
        String::new()
    } else {
        format!("; its last words:\n{}", last.join("\n"))
    }
}

/// Sends a request, and turns a refusal into an error.
fn answer(stream: UnixStream, request: &Request) -> Result<Response> {
    match exchange(stream, request)? {
        Response::Error(text) => Err(anyhow!(text)),
        response => Ok(response),
    }
}
