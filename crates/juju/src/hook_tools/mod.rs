//! Juju's hook tools: one method per tool, with the arguments in Juju's order. Answers are parsed from JSON.
//!
//! Status, workload version and log lines take effect immediately. Changes of
//! databags, ports, state and secrets take effect when the hook succeeds.

mod actions;
mod error;
mod model;
mod relations;
mod secrets;
mod storage;
mod unit;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use tokio::process::Command;
use tracing::debug;

use super::exchange::exchange;
use crate::limits::{
    HOOK_TOOL_ARGUMENT_BYTES_MAX, HOOK_TOOL_OUTPUT_BYTES_MAX, HOOK_TOOL_STDERR_BYTES_MAX,
    HOOK_TOOL_TIMEOUT,
};

pub use error::ToolError;
pub use model::{
    BindAddress, GoalState, GoalStatus, InterfaceAddress, LogLevel, NetworkInfo, PortError,
    PortRange, Protocol, Status, StatusInfo, StatusKind, StorageInfo,
};
pub use secrets::{
    Revoke, Rotation, SecretContent, SecretInfo, SecretOwner, SecretRead, SecretRef, SecretSpec,
};

/// Runs Juju's hook tools. Cheap to clone; clones share their state.
#[derive(Debug, Clone)]
pub struct HookTools {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// Directory of the tools; `None` to look them up in `PATH`, as in every hook.
    directory: Option<PathBuf>,
    timeout: Duration,
    calls: AtomicU64,
    /// Whether Juju has refused something that only the leader may do.
    deposed: AtomicBool,
    /// The statuses that Juju currently shows, if known.
    shown: Mutex<Statuses>,
    /// Answers of `relation-ids` that the charm has set, by endpoint.
    pinned: Mutex<BTreeMap<String, Vec<String>>>,
}

/// The last known statuses.
#[derive(Debug, Default)]
struct Statuses {
    unit: Option<StatusInfo>,
    application: Option<StatusInfo>,
}

impl Default for HookTools {
    fn default() -> Self {
        Self::new()
    }
}

impl HookTools {
    /// Uses the hook tools in `PATH`, where Juju puts them.
    #[must_use]
    pub fn new() -> Self {
        Self::build(None, HOOK_TOOL_TIMEOUT)
    }

    /// Uses the hook tools in a directory.
    #[must_use]
    pub fn with_path(directory: impl AsRef<Path>) -> Self {
        Self::build(Some(directory.as_ref().to_owned()), HOOK_TOOL_TIMEOUT)
    }

    /// Returns the same tools with another time limit for each call.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self::build(self.inner.directory.clone(), timeout)
    }

    fn build(directory: Option<PathBuf>, timeout: Duration) -> Self {
        Self {
            inner: Arc::new(Inner {
                directory,
                timeout,
                calls: AtomicU64::new(0),
                deposed: AtomicBool::new(false),
                shown: Mutex::default(),
                pinned: Mutex::default(),
            }),
        }
    }

    /// Returns the number of calls so far, including failed ones.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.inner.calls.load(Ordering::Relaxed)
    }

    /// Returns whether Juju has refused something in this hook that only the leader may do.
    ///
    /// This unit is then no longer the leader, and [`HookTools::is_leader`] returns false.
    #[must_use]
    pub fn was_deposed(&self) -> bool {
        self.inner.deposed.load(Ordering::Relaxed)
    }

    /// Runs a tool and parses its output as JSON.
    async fn json<T: DeserializeOwned>(
        &self,
        tool: &'static str,
        args: &[&str],
    ) -> Result<T, ToolError> {
        let output = self.run(tool, args, None).await?;
        serde_json::from_slice(&output).map_err(|error| ToolError::shape(tool, &error))
    }

    /// Runs a tool without using its output.
    async fn call(&self, tool: &'static str, args: &[&str]) -> Result<(), ToolError> {
        self.run(tool, args, None).await.map(drop)
    }

    /// Runs a tool and returns its output as text.
    async fn text(&self, tool: &'static str, args: &[&str]) -> Result<String, ToolError> {
        let output = self.run(tool, args, None).await?;
        let text = String::from_utf8(output).map_err(|_| ToolError::NotText { tool })?;
        Ok(text.trim_end_matches(['\n', '\r']).to_owned())
    }

    /// Runs a tool, with the time limit and the bounds that apply to all of them.
    async fn run(
        &self,
        tool: &'static str,
        args: &[&str],
        stdin: Option<&[u8]>,
    ) -> Result<Vec<u8>, ToolError> {
        if let Some(length) = args
            .iter()
            .map(|arg| arg.len())
            .find(|length| *length > HOOK_TOOL_ARGUMENT_BYTES_MAX)
        {
            return Err(ToolError::ArgumentTooLong { tool, length });
        }
        if args.iter().any(|arg| arg.contains('\0')) {
            return Err(ToolError::ArgumentNul { tool });
        }
        let started = Instant::now();
        self.inner.calls.fetch_add(1, Ordering::Relaxed);
        #[cfg(feature = "simulation")]
        if crate::simulation::is_on() {
            let answer = crate::simulation::run(tool, args, stdin).await;
            let failed = std::os::unix::process::ExitStatusExt::from_raw(1 << 8);
            return answer.map_err(|stderr| self.failed(tool, failed, stderr));
        }
        let program = match &self.inner.directory {
            Some(directory) => directory.join(tool),
            None => tool.into(),
        };
        let child = Command::new(program)
            .args(args)
            .stdin(if stdin.is_some() {
                Stdio::piped()
            } else {
                Stdio::null()
            })
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|source| ToolError::Start { tool, source })?;
        let answer = exchange(
            child,
            stdin,
            HOOK_TOOL_OUTPUT_BYTES_MAX,
            HOOK_TOOL_STDERR_BYTES_MAX,
        );
        let timeout = self.inner.timeout;
        let answer = tokio::time::timeout(timeout, answer)
            .await
            .map_err(|_| ToolError::Timeout { tool, timeout })?
            .map_err(|source: io::Error| ToolError::Exchange { tool, source })?;
        // The line does not contain the arguments, which can be secret.
        // `juju-log` is not logged, because each line would cause another one.
        if tool != "juju-log" {
            debug!(tool, elapsed_ms = started.elapsed().as_millis(), status = %answer.status, "Hook tool answered");
        }
        if !answer.status.success() {
            let stderr = answer.stderr.text();
            let stderr = stderr
                .strip_prefix("ERROR ")
                .map(str::to_owned)
                .unwrap_or(stderr);
            return Err(self.failed(tool, answer.status, stderr));
        }
        if answer.stdout.cut {
            return Err(ToolError::TooMuch { tool });
        }
        Ok(answer.stdout.bytes)
    }

    /// Returns the error of a tool that failed, and remembers if it says that this unit is not the leader.
    fn failed(&self, tool: &'static str, status: ExitStatus, stderr: String) -> ToolError {
        let error = ToolError::Failed {
            tool,
            status,
            stderr,
        };
        if error.leadership_lost() {
            self.inner.deposed.store(true, Ordering::Relaxed);
        }
        error
    }
}

/// Makes a message valid as an argument, because it may contain text from anywhere:
/// replaces NUL bytes and truncates it to [`HOOK_TOOL_ARGUMENT_BYTES_MAX`].
fn message(text: &str) -> Cow<'_, str> {
    const END: &str = " …";
    if text.len() <= HOOK_TOOL_ARGUMENT_BYTES_MAX && !text.contains('\0') {
        return Cow::Borrowed(text);
    }
    let text = text.replace('\0', "\u{fffd}");
    if text.len() <= HOOK_TOOL_ARGUMENT_BYTES_MAX {
        return Cow::Owned(text);
    }
    let room = HOOK_TOOL_ARGUMENT_BYTES_MAX - END.len();
    let fits = |(at, letter): &(usize, char)| at + letter.len_utf8() <= room;
    let kept = text.char_indices().take_while(fits);
    Cow::Owned(kept.map(|(_, letter)| letter).chain(END.chars()).collect())
}
