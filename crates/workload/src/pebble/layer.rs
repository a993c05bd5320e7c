//! The layers of Pebble's plan: services and checks.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Serialize, Serializer};

/// A layer of the plan. It is sent as JSON, which is valid YAML.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Layer {
    /// One line for people.
    pub summary: String,
    /// Services by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub services: BTreeMap<String, ServiceSpec>,
    /// Checks by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub checks: BTreeMap<String, CheckSpec>,
}

/// How a layer combines with an entry of the same name in the layers below.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Override {
    /// Overrides only the fields that are set.
    Merge,
    /// Replaces the whole entry.
    Replace,
}

/// Whether a service or check starts automatically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Startup {
    /// Starts with the next replan.
    Enabled,
    /// Starts only on request.
    Disabled,
}

/// What Pebble does after a service has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum OnExit {
    /// Restarts it, with increasing pauses.
    Restart,
    /// Nothing.
    Ignore,
}

/// A service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct ServiceSpec {
    /// How the entry combines with one of the same name in the layers below.
    pub r#override: Override,
    /// One line for people.
    pub summary: String,
    /// Program and arguments. They are split and unquoted as by a shell, but no shell runs them.
    pub command: String,
    /// Whether it starts automatically.
    pub startup: Startup,
    /// Services that are started together with this one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requires: Vec<String>,
    /// Services that are started before this one and stopped after it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// Variables in addition to Pebble's own.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: BTreeMap<String, String>,
    /// Working directory; `None` for Pebble's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub working_dir: Option<String>,
    /// What Pebble does after a successful end.
    pub on_success: OnExit,
    /// What Pebble does after a failure.
    pub on_failure: OnExit,
    /// Time between SIGTERM and SIGKILL when Pebble stops the service.
    #[serde(serialize_with = "go_duration")]
    pub kill_delay: Duration,
}

impl ServiceSpec {
    /// Returns a service that starts only on request, and is not restarted when it ends.
    #[must_use]
    pub fn on_request(summary: &str, command: String, kill_delay: Duration) -> Self {
        Self {
            r#override: Override::Replace,
            summary: summary.to_owned(),
            command,
            startup: Startup::Disabled,
            requires: Vec::new(),
            after: Vec::new(),
            environment: BTreeMap::new(),
            working_dir: None,
            on_success: OnExit::Ignore,
            on_failure: OnExit::Ignore,
            kill_delay,
        }
    }
}

/// The purpose of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Level {
    /// Kubernetes restarts a container that is not alive.
    Alive,
    /// Kubernetes sends no clients to a pod that is not ready.
    Ready,
}

impl Level {
    /// Returns Pebble's name for the level.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Ready => "ready",
        }
    }
}

/// A periodic check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CheckSpec {
    /// How the entry combines with one of the same name in the layers below.
    pub r#override: Override,
    /// Its purpose; without one, only the charm is notified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    /// Whether it starts automatically. That is the default, and Pebble before 1.19 refuses the field.
    #[serde(skip_serializing_if = "is_enabled")]
    pub startup: Startup,
    /// Time between two runs.
    #[serde(serialize_with = "go_duration")]
    pub period: Duration,
    /// How long one run may take.
    #[serde(serialize_with = "go_duration")]
    pub timeout: Duration,
    /// Number of consecutive failures after which it counts as down.
    pub threshold: u32,
    /// What it checks.
    #[serde(flatten)]
    pub probe: Probe,
}

/// What a check examines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Probe {
    /// Whether something accepts connections on a port.
    Tcp {
        /// The port.
        port: u16,
        /// Host name or address.
        #[serde(skip_serializing_if = "Option::is_none")]
        host: Option<String>,
    },
    /// Whether a command succeeds.
    Exec {
        /// The command, in the form of [`ServiceSpec::command`].
        command: String,
    },
}

#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is_enabled(startup: &Startup) -> bool {
    *startup == Startup::Enabled
}

/// Formats a duration for Pebble.
pub(super) fn go_text(duration: Duration) -> String {
    format!("{}ms", duration.as_millis())
}

fn go_duration<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&go_text(*duration))
}
