//! The context of one run of the charm: what it has read at the start, and what it will write.

use anyhow::Context as _;

use juju::{Environment, HookTools};
use kubernetes::Access;
use planner::{observation::Storage, pause::Pause};
use valkey::{
    Credentials, Network, UsersSecret,
    configuration::{Options, option_text},
    membership::Unproven,
};
use workload::{Workload, machine};

use super::{juju_state::JujuState, limits::SHOWN_MAX, note::Note};

/// Endpoint of the peer relation.
pub const PEERS: &str = "valkey-peers";

/// Endpoint for applications that get a user of their own.
pub const CLIENTS: &str = "valkey-client";

/// Endpoint for applications that know only the interface `redis`.
pub const REDIS: &str = "redis";

/// Name of the storage in the charm's metadata.
pub const STORAGE: &str = "data";

/// Environment variable that chooses the workload backend.
pub const WORKLOAD_VARIABLE: &str = "VALKEY_OPERATOR_WORKLOAD";

/// The context of one run of the charm.
pub struct Context {
    /// The environment that Juju gave this process.
    pub env: Environment,
    /// Juju's hook tools.
    pub tools: HookTools,
    /// Juju's state when the run began, and what this run will write.
    pub juju: JujuState,
    /// The validated options; the defaults if the options are invalid.
    pub options: Options,
    /// Why the options are invalid, if they are. Running processes then keep their settings.
    pub option_problem: Option<String>,
    /// Option `pause-after-unit-refresh`.
    pub pause: Pause,
    /// The units to which this run may log in. Each observation updates them.
    pub network: Network,
    /// Passwords of the internal users, once the leader has created them.
    pub credentials: Option<Credentials>,
    /// The local processes and files, once storage is attached.
    pub workload: Option<Workload>,
    /// Host of a primary that answered but refused the membership lease. The state of the lease then counts as unknown.
    pub lease_refused: Option<String>,
    /// Sentinels that this run has reset and that have not rediscovered all members yet.
    pub unproven: Unproven,
    /// What was found while reading the other options: why one cannot be applied, or may not mean what people think.
    pub option_notes: Vec<Note>,
    /// The secret with the passwords, once it exists.
    pub users_secret: Option<UsersSecret>,
    /// Passwords from option `system-users` that differ from those in use. Only the leader knows them.
    pub requested_credentials: Option<Credentials>,
    /// Whether electors choose the primary, as they do with durable writes.
    pub is_elected: bool,
    /// The voters that the gateway knew before Juju was asked for the units.
    pub voters: planner::durable::Voters,
}

impl Context {
    /// Puts together what is known before the passwords are read and the storage is opened.
    #[must_use]
    pub fn new(env: Environment, tools: HookTools, juju: JujuState) -> Self {
        let network = Network::of_unit(&juju.address);
        let (mut options, option_problem) = match Options::from_config(&juju.config) {
            Ok(options) => (options, None),
            // The other options keep their effect, also on a server that starts now.
            Err(problem) => {
                let valid = juju.app.options.as_deref();
                let valid = valid.and_then(|text| serde_json::from_str(text).ok());
                (valid.unwrap_or_default(), Some(problem.to_string()))
            }
        };
        let units = juju
            .peers
            .values()
            .map(|unit| &unit.data)
            .chain([&juju.mine]);
        if planner::tls::is_compulsory(options.tls_only, juju.app.tls.as_ref(), units) {
            (options.tls, options.peer_tls) = (true, true);
        }
        let pause = option_text(&juju.config, "pause-after-unit-refresh");
        let invalid_pause = pause.as_ref().err().map(ToString::to_string);
        Self {
            // Whoever has mistyped the option wants a pause.
            pause: pause.map_or(Pause::All, Option::unwrap_or_default),
            env,
            tools,
            juju,
            options,
            option_problem,
            network,
            credentials: None,
            workload: None,
            lease_refused: None,
            unproven: Unproven::default(),
            option_notes: Vec::from_iter(invalid_pause.map(Note::rejected)),
            users_secret: None,
            requested_credentials: None,
            is_elected: false,
            voters: planner::durable::Voters::default(),
        }
    }

    /// Returns the workload, which everything that touches processes or files requires.
    pub(crate) fn require_workload(&self) -> anyhow::Result<Workload> {
        match (&self.workload, &self.juju.storage) {
            // With a broken disk, the planner only plans the departure of this unit, which has to work anyway.
            (Some(workload), _) => Ok(workload.clone()),
            (None, Storage::Problem(problem)) => anyhow::bail!("cannot use the storage: {problem}"),
            (None, _) => anyhow::bail!("cannot use the storage: it is not attached"),
        }
    }

    /// Returns the passwords, which everything that talks to Valkey requires.
    pub(crate) fn require_credentials(&self) -> anyhow::Result<&Credentials> {
        self.credentials
            .as_ref()
            .context("cannot log in: the internal users' passwords have not been created yet")
    }

    /// Returns the passwords that are accepted in addition to those in use, during a password rotation.
    pub(crate) fn accepted_credentials(&self) -> Option<&Credentials> {
        self.users_secret.as_ref()?.other.as_ref()
    }

    /// Returns whether this unit is a pod with its storage attached.
    pub(crate) fn is_pod(&self) -> bool {
        self.workload.as_ref().is_some_and(|it| it.kind().is_pod())
    }

    /// Returns whether this unit's server and Sentinel must have no port without TLS.
    pub(crate) fn closes_plain_ports(&self) -> bool {
        planner::tls::closes_plain_ports(self.options.tls_only, self.juju.app.tls.as_ref())
    }

    /// Returns whether everybody may use the servers, because an application is related that sends no password.
    ///
    /// A password that option `users` declares for `default` counts more.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.options.access_without_password
            && !self.juju.redis_relations.is_empty()
            && !self.juju.app_wanted.declared_users.contains_key("default")
    }

    /// Returns how to reach the API server of Kubernetes, if this unit is a pod.
    ///
    /// A machine can itself be a pod of something else, so the workload backend decides.
    #[must_use]
    pub fn api_server(&self) -> Option<Access> {
        Access::from_variables(|name| self.env.extra(name)).filter(|_| self.is_pod())
    }

    /// Returns the label of the secret with the internal users' passwords. Users of the charm rely on this label.
    #[must_use]
    pub fn users_label(application: &str) -> String {
        format!("{PEERS}.{application}.app.internal_users_secret")
    }
}

/// Returns the current time in seconds since 1970, by this machine's clock.
#[must_use]
pub fn unix_now() -> u64 {
    machine::unix_time().as_secs()
}

/// Returns a text of another application or of a person as one short line for the status.
#[must_use]
pub fn shown(text: &str) -> String {
    planner::one_line(text, SHOWN_MAX)
}

/// Mode of files that contain passwords or the charm's state.
pub(crate) const PRIVATE: u32 = 0o600;

/// Endpoint for an agent that collects metrics and logs on the machine.
pub(crate) const AGENT: &str = "cos-agent";

/// Endpoint for Prometheus.
pub(crate) const METRICS: &str = "metrics-endpoint";
