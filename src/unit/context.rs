//! The context of one run of the charm: Juju's state, read once at the start, and the changes that the run will write.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::time::Instant;

use crate::{status, tls::certificate};
use juju::{Environment, HookTools, hook_tools::Status};
use kubernetes::Access;
use planner::{
    UnitName, lock,
    observation::{Storage, Unit, Users},
    pause::Pause,
    peer_data::{AppData, Databag, LockRequest, UnitData},
};
use valkey::{
    Credentials, UsersSecret,
    configuration::{Options, option_text},
    flaws::Warning,
    membership::Unproven,
};
use workload::{Kind, Workload, machine};

use super::limits::{LEADERSHIP_ASSURED, SHOWN_MAX};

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
    /// Passwords of the internal users, once the leader has created them.
    pub credentials: Option<Credentials>,
    /// The local processes and files, once storage is attached.
    pub workload: Option<Workload>,
    /// Host of a primary that answered but refused the membership lease. The state of the lease then counts as unknown.
    pub lease_refused: Option<String>,
    /// Sentinels that this run has reset and that have not rediscovered all members yet.
    pub unproven: Unproven,
    /// The status to show if there is no Valkey server that could run.
    pub missing: Option<Status>,
    /// Known vulnerabilities of the installed Valkey, shown if the unit is otherwise active.
    pub warning: Option<Warning>,
    /// Why other options cannot be applied, or parts of them, shown if nothing is more urgent.
    pub rejected_options: Vec<String>,
    /// Names and addresses from option `certificate-extra-sans`.
    pub extra_hosts: BTreeSet<String>,
    /// Why labels and Services on Kubernetes are not up to date, shown if the unit is otherwise active.
    pub services_note: Option<String>,
    /// What is wrong with the relations for monitoring, shown if the unit is otherwise active.
    pub monitoring_note: Option<String>,
    /// What the backup service is doing for a person or cannot do, shown if the unit is otherwise active.
    pub backup_note: Option<String>,
    /// Why a related application gets no user, shown if the unit is otherwise active.
    pub clients_note: Option<String>,
    /// Why TLS for clients is not as the options say, shown if the unit is otherwise active.
    pub tls_note: Option<String>,
    /// What the next hook continues at once while the units change to TLS among themselves, or back.
    pub tls_changing: Option<String>,
    /// Users whose secret this hook has shared with an application.
    pub clients_granted: BTreeSet<String>,
    /// Whether a relation with an application seems to have ended, and Juju has not confirmed it yet.
    pub clients_ending: bool,
    /// Whether Kubernetes has the Services for clients; `None` if that is unknown.
    pub services_exist: Option<bool>,
    /// Settings that were changed by hand on the running server, shown if the unit is otherwise active.
    pub manual_settings: Option<String>,
    /// What else the status has to say.
    pub notes: Vec<status::Note>,
    /// The secret with the passwords, once it exists.
    pub users_secret: Option<UsersSecret>,
    /// Passwords from option `system-users` that differ from those in use. Only the leader knows them.
    pub requested_credentials: Option<Credentials>,
    /// Whether a password rotation is in progress, so that another hook has to follow soon.
    pub credentials_rotating: bool,
    /// Units that the password rotation is waiting for.
    pub credentials_pending: Option<String>,
}

/// Juju's state when the run began, and what this run will write.
#[allow(
    clippy::struct_excessive_bools,
    reason = "facts that are independent of each other"
)]
pub struct JujuState {
    /// This unit.
    pub me: UnitName,
    /// Name of the application.
    pub application: String,
    /// Id of the peer relation, once it exists.
    pub relation: Option<String>,
    /// Whether this unit was the leader when the run began.
    pub leader: bool,
    /// When the leadership was checked, which happens before anything else is read.
    pub leader_asked: Instant,
    /// The options as Juju reported them.
    pub config: Map<String, Value>,
    /// The application's databag.
    pub app_bag: Databag,
    /// The parsed application databag.
    pub app: AppData,
    /// The application's data that Juju commits if this hook succeeds.
    pub app_wanted: AppData,
    /// Whether `app` contains substitutes for lost values, so that the leader has to write them back.
    pub app_damaged: bool,
    /// Whether this run has written the application's databag. A return to the committed values is a change then.
    pub app_written: bool,
    /// This unit's databag.
    pub unit_bag: Databag,
    /// This unit's data that Juju commits if this hook succeeds.
    pub mine: UnitData,
    /// Whether this unit is being removed.
    pub dying: bool,
    /// Whether Juju reported which units exist and which of them are being removed.
    pub complete: bool,
    /// The other units, except those that are certainly gone.
    pub peers: BTreeMap<UnitName, Unit>,
    /// Databag values that could not be read.
    pub malformed: Vec<String>,
    /// Applications that are related to this one, by endpoint; `None` if Juju did not report them.
    ///
    /// Juju hides a relation from a unit that has not entered it yet or has left it already, but not here.
    pub related: Option<BTreeMap<String, BTreeSet<String>>>,
    /// The relations of [`CLIENTS`] by id. Only the leader reads them; `None` if they are not known.
    pub client_relations: Option<BTreeMap<String, Relation>>,
    /// Ids of the relations with applications that send no password.
    pub redis_relations: Vec<String>,
    /// State of this unit's storage.
    pub storage: Storage,
    /// Mount point of the storage.
    pub location: Option<PathBuf>,
    /// Address or DNS name of this unit.
    pub address: String,
    /// Whether the passwords are available.
    pub users: Users,
    /// Credentials generation that this unit has applied.
    pub credentials_generation: u64,
    /// Credentials generations that the other units have applied.
    pub credentials_generations: BTreeMap<UnitName, u64>,
    /// Credentials generation in the application's databag, if this hook succeeds.
    pub app_credentials_generation: u64,
}

/// A relation with another application, as this unit finds it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Relation {
    /// It exists.
    Open {
        /// Name of the other application.
        application: String,
        /// The databag of that application.
        bag: Databag,
    },
    /// It cannot be read now, for this reason.
    Unreadable(String),
    /// This unit leaves it with this hook.
    Broken,
    /// The controller does not have it any more.
    Gone,
}

/// The watcher's configuration. The file contains passwords, so only the charm's user can read it.
#[derive(Serialize, Deserialize)]
pub struct WatchFile {
    /// Unit that the watcher wakes.
    pub unit: String,
    /// Directory of the charm.
    pub charm_dir: PathBuf,
    /// Address of the local server and Sentinel.
    pub address: String,
    /// Mount point of the storage.
    pub storage: PathBuf,
    /// Directory of the pid files.
    pub run: PathBuf,
    /// The workload backend.
    #[serde(default)]
    pub workload: Kind,
    /// How to reach the API server of Kubernetes, if this unit is a pod.
    #[serde(default)]
    pub kubernetes: Option<Access>,
    /// Shortest silence after which the primary's machine counts as lost. Older versions wrote none.
    #[serde(default)]
    pub detection: Option<std::time::Duration>,
    /// Port on which the watcher reports the role of the local server over HTTP, if it does.
    #[serde(default)]
    pub health_port: Option<u16>,
    /// Host and port on which the watcher serves metrics, if it does.
    #[serde(default)]
    pub metrics: Option<(String, u16)>,
    /// Passwords of the internal users.
    pub credentials: BTreeMap<String, String>,
}

impl WatchFile {
    /// Reads the file.
    ///
    /// # Errors
    ///
    /// When it is missing or damaged.
    pub async fn read(path: &Path) -> anyhow::Result<Self> {
        let bytes = workload::read(path).await?;
        let bytes = bytes.with_context(|| format!("{} does not exist", path.display()))?;
        serde_json::from_slice(&bytes).context("cannot parse the watcher's configuration")
    }
}

impl JujuState {
    /// Returns whether an endpoint has a relation, if Juju has reported that. It saves hooks from asking for each one.
    #[must_use]
    pub fn is_related(&self, endpoint: &str) -> Option<bool> {
        let others = self.related.as_ref()?.get(endpoint);
        Some(others.is_some_and(|others| !others.is_empty()))
    }

    /// Returns whether this unit has certainly been the leader since the databags were read.
    ///
    /// On commit, Juju only checks that the writer is the leader at that moment. A decision based on an outdated
    /// application databag would overwrite what another leader has written in between.
    #[must_use]
    pub fn leads_still(&self) -> bool {
        self.leader && self.leader_asked.elapsed() < LEADERSHIP_ASSURED
    }

    /// Returns whether the users of related applications could be read from the databag.
    #[must_use]
    pub fn knows_client_users(&self) -> bool {
        !self.app.client_users.is_empty() || !self.is_given("client-users")
    }

    /// Returns whether the declared users could be read from the databag.
    #[must_use]
    pub fn knows_declared_users(&self) -> bool {
        !self.app.declared_users.is_empty() || !self.is_given("declared-users")
    }

    fn is_given(&self, key: &str) -> bool {
        self.app_bag.get(key).is_some_and(|text| !text.is_empty())
    }

    /// Returns a number above all numbers that this unit has used or was granted, even if its databag was lost.
    #[must_use]
    pub fn next_lock_number(&self) -> u64 {
        lock::next_number(self.app.lock.as_ref(), &self.me, &self.mine.lock)
    }

    /// Releases the rolling-ops lock by raising this unit's number above the granted one.
    pub fn release_lock(&mut self) {
        self.mine.lock = LockRequest {
            number: self.next_lock_number(),
            wants: None,
            asked_at: 0,
        };
    }
}

impl Context {
    /// Puts together what is known before the passwords are read and the storage is opened.
    #[must_use]
    pub fn new(env: Environment, tools: HookTools, juju: JujuState) -> Self {
        valkey::connect_from(&juju.address);
        let (options, option_problem) = match Options::from_config(&juju.config) {
            Ok(options) => (options, None),
            // The other options keep their effect, also on a server that starts now.
            Err(problem) => {
                let valid = juju.app.options.as_deref();
                let valid = valid.and_then(|text| serde_json::from_str(text).ok());
                (valid.unwrap_or_default(), Some(problem.to_string()))
            }
        };
        let extra_hosts = juju.config.get("certificate-extra-sans");
        let extra_hosts = extra_hosts.and_then(Value::as_str).unwrap_or_default();
        let (extra_hosts, invalid) = certificate::hosts_in(extra_hosts, juju.me.as_str());
        let rejected_options = (!invalid.is_empty()).then(|| {
            let invalid = shown(&invalid.join(", "));
            format!("cannot use all of option `certificate-extra-sans`: {invalid}: expected names and addresses")
        });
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
            credentials: None,
            workload: None,
            lease_refused: None,
            unproven: Unproven::default(),
            missing: None,
            warning: None,
            rejected_options: rejected_options.into_iter().chain(invalid_pause).collect(),
            extra_hosts,
            services_note: None,
            monitoring_note: None,
            backup_note: None,
            clients_note: None,
            tls_note: None,
            tls_changing: None,
            clients_granted: BTreeSet::new(),
            clients_ending: false,
            services_exist: None,
            manual_settings: None,
            notes: Vec::new(),
            users_secret: None,
            requested_credentials: None,
            credentials_rotating: false,
            credentials_pending: None,
        }
    }

    /// Returns problems that the planner does not know about.
    ///
    /// Juju sends no event when some of them are solved, for example when an option is reset or a secret is granted.
    /// The charm has to check again by itself.
    #[must_use]
    pub fn troubles(&self) -> Vec<String> {
        let pending = self.credentials_pending.as_ref();
        let rejected = self.rejected_options.iter().cloned().map(Some);
        [
            self.option_problem.clone(),
            self.missing.as_ref().map(ToString::to_string),
            pending.map(|units| format!("waiting for {units} to apply the new passwords")),
            self.monitoring_note.clone(),
            self.clients_note.clone(),
            self.tls_note.clone(),
            // The port closes after the hook that tells related applications to use the other one.
            (!self.options.tls && !self.options.peer_tls && self.juju.mine.tls)
                .then(|| "the port for TLS has to close".to_owned()),
            self.clients_ending
                .then(|| "waiting for a relation to end".to_owned()),
            self.tools
                .was_deposed()
                .then(|| "the leadership changed".to_owned()),
        ]
        .into_iter()
        .chain(rejected)
        .chain(self.notes.iter().map(status::Note::pending))
        .flatten()
        .collect()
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
        let kind = self.workload.as_ref().map(Workload::kind)?;
        Access::from_variables(|name| self.env.extra(name)).filter(|_| kind.is_pod())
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
