//! The state of a model's controller, which is saved in one file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::charm::Charm;

use super::committed::{Local, RemoteRelation, Resolution};
pub use super::life::Life;
use super::remote::{Offer, Remote, Saas};
use super::secret::Secret;

/// Key and value of a databag, of a secret, of the charm's state.
pub type Map = BTreeMap<String, String>;

/// The version of Juju that is emulated.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Variant {
    /// Juju 3.6: the remaining units are notified of a departing unit at once.
    #[serde(rename = "3.6")]
    V36,
    /// Juju 4.0: peers are notified only after their own agent restarts, or never.
    #[default]
    #[serde(rename = "4.0", alias = "4.0-bug")]
    V40,
}

impl Variant {
    /// Returns the variant of that name.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "3.6" => Some(Self::V36),
            "4.0" | "4.0-bug" => Some(Self::V40),
            _ => None,
        }
    }

    /// Returns whether this is some 4.0.
    #[must_use]
    pub fn is_four(self) -> bool {
        self == Self::V40
    }

    /// Returns the version number that charms and users see.
    #[must_use]
    pub fn version(self) -> &'static str {
        if self.is_four() { "4.0.15" } else { "3.6.28" }
    }
}

/// A status word with its message.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Status {
    /// Word.
    pub current: String,
    /// Message.
    pub message: String,
    /// Since when.
    pub since: Timestamp,
}

impl Status {
    /// Creates a status that begins now.
    #[must_use]
    pub fn now(current: &str, message: &str) -> Self {
        Self {
            current: current.to_owned(),
            message: message.to_owned(),
            since: Timestamp::now(),
        }
    }
}

/// The model.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Model {
    /// Name.
    pub name: String,
    /// UUID; every process of the model has it in its environment.
    pub uuid: String,
    /// Version of Juju that is shown.
    pub variant: Variant,
    /// Settings.
    pub settings: Settings,
    /// Second and third byte of the model's network 127.a.b.0/24.
    pub network: [u8; 2],
    /// The networks of the spaces that the user has added, in the same form.
    #[serde(default)]
    pub spaces: BTreeMap<String, [u8; 2]>,
    /// Host number that the next unit tries first.
    pub next_host: u8,
    /// Host number that the next pod tries first.
    #[serde(default)]
    pub next_pod: u8,
    /// Machine of the next unit.
    pub next_machine: u64,
    /// Number of the next storage instance, over all names.
    pub next_storage: u64,
    /// Number of the next relation.
    pub next_relation: u64,
    /// Number of the next operation or task.
    pub next_task: u64,
    /// Applications by name.
    pub applications: BTreeMap<String, Application>,
    /// Units by name.
    pub units: BTreeMap<String, Unit>,
    /// Relations by number.
    pub relations: BTreeMap<u64, Relation>,
    /// Storage by id.
    pub storage: BTreeMap<String, Storage>,
    /// Secrets by id.
    pub secrets: BTreeMap<String, Secret>,
    /// Tasks by number.
    pub tasks: BTreeMap<u64, Task>,
    /// Offers to other models, by name.
    #[serde(default)]
    pub offers: BTreeMap<String, Offer>,
    /// Consumed offers of other models, by the name that they have here.
    #[serde(default)]
    pub saas: BTreeMap<String, Saas>,
    /// State directories of the models that consume from this one or are consumed here, by UUID.
    #[serde(default)]
    pub others: BTreeMap<String, PathBuf>,
    /// The boot of this machine in which the last engine ran.
    #[serde(default)]
    pub host_boot: Option<String>,
}

/// Settings of the model; all times in seconds.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default, deny_unknown_fields)]
pub struct Settings {
    /// How long a leadership claim lasts; it is renewed at half of it.
    pub lease_seconds: f64,
    /// First delay before a failed hook runs again; it doubles each time.
    pub retry_seconds: f64,
    /// Longest delay before a failed hook runs again.
    pub retry_max_seconds: f64,
    /// Whether failed hooks run again by themselves.
    pub automatically_retry_hooks: bool,
    /// Mean time between two `update-status` hooks; 0 turns them off.
    pub update_status_seconds: f64,
    /// Period of the removal job (4.0).
    pub removal_seconds: f64,
    /// How long `--force` waits.
    pub force_wait_seconds: f64,
    /// How often a change of options runs `config-changed` twice (4.0), from 0 to 1.
    pub second_config_changed: f64,
    /// Seed for the order of equal choices, which Juju leaves to chance.
    pub seed: u64,
    /// Program that gives each unit a machine of its own; without one they share this machine.
    pub machine_driver: Option<PathBuf>,
    /// What units run on.
    pub substrate: Substrate,
    /// Program that runs in each container of a pod: Pebble.
    pub pebble: Option<PathBuf>,
    /// Period in which an agent looks for containers that have started.
    pub pebble_poll_seconds: f64,
    /// How long a pod may take to end after SIGTERM.
    pub grace_seconds: f64,
    /// Directories of this machine that every charm container sees.
    pub host_paths: Vec<PathBuf>,
    /// `HOST:PORT` of a Kubernetes API server that is announced to charms.
    pub api_server: Option<String>,
    /// Directory of this machine with the files of the pods' service account.
    pub service_account: Option<PathBuf>,
    /// Whether the resolver leaves queries for pods unanswered.
    pub names_silent: bool,
    /// How long the resolver takes for each answer.
    pub names_delay_seconds: f64,
    /// How long after the creation of its pod an agent runs the first hook.
    pub start_delay_seconds: f64,
    /// How long after SIGTERM an agent runs the next hook.
    pub stop_delay_seconds: f64,
    /// Directory with the layers that Pebble finds in the image of each workload container.
    pub pebble_layers: Option<PathBuf>,
    /// Whether a refresh replaces the pods. Otherwise somebody else has to.
    pub rolling_update: bool,
}

/// What the units of a model run on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Substrate {
    /// This machine, or machines that a driver makes.
    #[default]
    Machines,
    /// Pods, as on Kubernetes.
    Kubernetes,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            lease_seconds: 60.0,
            retry_seconds: 5.0,
            retry_max_seconds: 300.0,
            automatically_retry_hooks: true,
            update_status_seconds: 300.0,
            removal_seconds: 10.0,
            force_wait_seconds: 60.0,
            second_config_changed: 0.5,
            seed: 0,
            machine_driver: None,
            substrate: Substrate::Machines,
            pebble: None,
            pebble_poll_seconds: 5.0,
            grace_seconds: 30.0,
            host_paths: Vec::new(),
            api_server: None,
            service_account: None,
            names_silent: false,
            names_delay_seconds: 0.0,
            start_delay_seconds: 0.0,
            stop_delay_seconds: 0.0,
            pebble_layers: None,
            rolling_update: true,
        }
    }
}

impl Settings {
    /// Returns whether units run as pods.
    #[must_use]
    pub fn has_pods(&self) -> bool {
        self.substrate == Substrate::Kubernetes
    }

    /// Returns whether each unit has an address that comes with its machine or pod.
    #[must_use]
    pub fn has_machines(&self) -> bool {
        self.machine_driver.is_some() || self.has_pods()
    }
}

/// An application.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "independent choices of the user"
)]
pub struct Application {
    /// What its charm declares.
    pub charm: Charm,
    /// Charm's revision, counted from 0.
    pub revision: u32,
    /// Alive or Dying.
    pub life: Life,
    /// When it began to die.
    pub dying_since: Option<Timestamp>,
    /// How its units are removed.
    pub destroy_storage: bool,
    /// Whether its removal does not wait for related units.
    #[serde(default)]
    pub forced: bool,
    /// Options that the user has set.
    pub config: serde_json::Map<String, Value>,
    /// Environment that the user has given for all hooks.
    pub env: Map,
    /// Storage name to number of instances per unit.
    pub storage_counts: BTreeMap<String, u32>,
    /// Resource name to the engine's copy of its file.
    pub resources: BTreeMap<String, PathBuf>,
    /// Whether it is trusted.
    pub trust: bool,
    /// Whether it is exposed. There is no firewall that this opens.
    #[serde(default)]
    pub exposed: bool,
    /// Space by endpoint; the empty name stands for all other endpoints.
    #[serde(default)]
    pub bindings: Map,
    /// Number of the next unit.
    pub next_unit: u64,
    /// Host numbers that its units have had.
    pub hosts: BTreeSet<u8>,
    /// Leadership.
    pub lease: Option<Lease>,
    /// Status that the leader has set.
    pub status: Option<Status>,
    /// Workload's version.
    pub version: String,
    /// When it was deployed.
    pub created: Timestamp,
    /// `juju refresh --force-units` was given for the present revision.
    pub force_units: bool,
    /// Host number of the address of its Kubernetes service.
    #[serde(default)]
    pub service_host: u8,
}

/// A leadership claim.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Lease {
    /// Unit that holds it.
    pub holder: String,
    /// When it ends unless renewed.
    pub until: Timestamp,
}

/// Whether a unit's machine runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Machine {
    /// It runs.
    #[default]
    Up,
    /// All its processes are stopped.
    Frozen,
    /// It has vanished.
    Down,
}

/// A unit.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Unit {
    /// Name.
    pub name: String,
    /// Application.
    pub application: String,
    /// Number.
    pub number: u64,
    /// Machine id.
    pub machine: u64,
    /// The unit on whose machine it runs, if its charm is subordinate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// Host number of its address.
    pub host: u8,
    /// Address of the machine that a driver made for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Ipv4Addr>,
    /// Alive, Dying or Dead.
    pub life: Life,
    /// When it was seen dead.
    pub dead_since: Option<Timestamp>,
    /// When `--force` cuts it off.
    pub force_at: Option<Timestamp>,
    /// Whether to remove its storage with it.
    pub destroy_storage: bool,
    /// Whether its machine runs.
    pub state: Machine,
    /// Counts the machine's reboots and kills. Work that began under an earlier count is void.
    pub boot: u64,
    /// A process that its charm has left running, and the time at which that started, in clock ticks.
    #[serde(default)]
    pub process: Option<(u32, u64)>,
    /// When an engine found all its processes gone. Its status is outdated until `start` has run.
    #[serde(default)]
    pub rebooting_since: Option<Timestamp>,
    /// Whether the traffic of its address is dropped.
    pub cut: bool,
    /// Storage that it had: processes may still work there.
    #[serde(default)]
    pub left_storage: BTreeSet<String>,
    /// Workload status.
    pub workload: Status,
    /// Whether the charm has ever set it.
    pub workload_set: bool,
    /// Agent status.
    pub agent: Status,
    /// Open ports.
    pub ports: BTreeSet<(String, String)>,
    /// Charm's state (`state-set`).
    pub charm_state: Map,
    /// What its agent has committed.
    pub local: Local,
    /// What the user wants done with the failed hook.
    pub resolution: Option<Resolution>,
    /// The options that its agent knows, if they differ from the current ones.
    #[serde(default)]
    pub told: Told,
}

/// What an agent knows of its application's options, if that differs from the current ones.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Told {
    /// The options before the user reset some of them. Agents are not notified of that.
    pub before: Option<serde_json::Map<String, Value>>,
    /// The last change is announced twice.
    pub twice: bool,
}

/// An end of a relation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Application.
    pub application: String,
    /// Endpoint's name.
    pub name: String,
    /// Interface.
    pub interface: String,
}

/// A relation: one endpoint for peers, else the provider's and the requirer's.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Relation {
    /// Number.
    pub id: u64,
    /// Endpoints.
    pub endpoints: Vec<Endpoint>,
    /// Alive or Dying.
    pub life: Life,
    /// Whether it has the scope of a container. In 3.6, only units on the same machine see each other then.
    #[serde(default)]
    pub container: bool,
    /// Units in scope.
    pub scope: BTreeSet<String>,
    /// Removed peers, by the unit whose agent was not notified and still counts them as members.
    #[serde(default)]
    pub untold: BTreeMap<String, BTreeSet<String>>,
    /// Databags of units. They stay when a unit has departed.
    pub units: BTreeMap<String, Databag>,
    /// Application databags.
    pub applications: BTreeMap<String, Databag>,
    /// The other side, if it is in another model. Its members and databags are copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote: Option<Remote>,
}

impl Relation {
    /// Returns whether it is a peer relation.
    #[must_use]
    pub fn is_peer(&self) -> bool {
        self.endpoints.len() == 1
    }

    /// Returns the application's own endpoint.
    #[must_use]
    pub fn own(&self, application: &str) -> Option<&Endpoint> {
        self.endpoints
            .iter()
            .find(|end| end.application == application)
    }

    /// Returns the endpoint on the other side; of peers their own.
    #[must_use]
    pub fn other(&self, application: &str) -> Option<&Endpoint> {
        if self.is_peer() {
            return self.own(application);
        }
        self.endpoints
            .iter()
            .find(|end| end.application != application)
    }

    /// Returns this model's end of a relation across models.
    #[must_use]
    pub fn local(&self) -> Option<&Endpoint> {
        let remote = self.remote.as_ref()?;
        self.other(&remote.application)
    }

    /// Returns the id that charms see.
    #[must_use]
    pub fn shown_id(&self, application: &str) -> String {
        let endpoint = self.own(application).map_or("", |end| end.name.as_str());
        format!("{endpoint}:{}", self.id)
    }
}

/// A databag.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Databag {
    /// Content.
    pub values: Map,
    /// Counts the effective changes.
    pub changes: u64,
}

impl Databag {
    /// Applies changes, where an empty value removes the key.
    pub fn apply(&mut self, changes: &Map) {
        let before = self.values.clone();
        for (key, value) in changes {
            if value.is_empty() {
                self.values.remove(key);
            } else {
                self.values.insert(key.clone(), value.clone());
            }
        }
        if self.values != before {
            self.changes += 1;
        }
    }

    /// Returns the version that agents compare: 0 when never written.
    #[must_use]
    pub fn version(&self, variant: Variant) -> u64 {
        if !variant.is_four() || self.changes == 0 {
            return self.changes;
        }
        if self.values.is_empty() {
            return 0;
        }
        let mut digest = Sha256::new();
        for (key, value) in &self.values {
            digest.update(key.len().to_le_bytes());
            digest.update(key);
            digest.update(value.len().to_le_bytes());
            digest.update(value);
        }
        let digest = digest.finalize();
        let mut first = [0_u8; 8];
        for (to, from) in first.iter_mut().zip(digest.iter()) {
            *to = *from;
        }
        u64::from_le_bytes(first)
    }

    /// Returns its size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.values
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum()
    }
}

/// A storage instance.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Storage {
    /// Id such as `data/0`.
    pub id: String,
    /// Storage name in the metadata.
    pub name: String,
    /// `filesystem` or `block`.
    pub kind: String,
    /// Alive or Dying.
    pub life: Life,
    /// Where it is attached.
    pub attachment: Option<Attachment>,
    /// Since when its status is as it is.
    pub since: Timestamp,
    /// Application that it was made for.
    pub application: String,
    /// Unit that it was made for: a pod of that name gets it again.
    #[serde(default)]
    pub made_for: String,
}

/// Where a storage instance is attached.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Attachment {
    /// Unit.
    pub unit: String,
    /// Alive or Dying.
    pub life: Life,
}

/// A task.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Task {
    /// Number.
    pub id: u64,
    /// Operation that it belongs to.
    pub operation: u64,
    /// Unit.
    pub unit: String,
    /// Action's name, or `juju-exec`.
    pub action: String,
    /// Parameters; of `juju-exec` its `command`.
    pub parameters: serde_json::Map<String, Value>,
    /// Status word.
    pub status: String,
    /// Why it failed.
    pub message: String,
    /// Lines of `action-log`.
    pub log: Vec<(Timestamp, String)>,
    /// Results.
    pub results: serde_json::Map<String, Value>,
    /// Its process and the time at which that started, in clock ticks.
    pub process: Option<(u32, u64)>,
    /// When it was queued.
    pub enqueued: Timestamp,
    /// When it began.
    pub started: Option<Timestamp>,
    /// When it ended.
    pub completed: Option<Timestamp>,
}

impl Model {
    /// Creates an empty model.
    #[must_use]
    pub fn new(name: &str, uuid: &str, network: [u8; 2]) -> Self {
        Self {
            name: name.to_owned(),
            uuid: uuid.to_owned(),
            variant: Variant::default(),
            settings: Settings::default(),
            network,
            spaces: BTreeMap::new(),
            next_host: crate::limits::HOST_FIRST,
            next_pod: crate::limits::HOST_FIRST,
            next_machine: 0,
            next_storage: 0,
            next_relation: 0,
            next_task: 0,
            applications: BTreeMap::new(),
            units: BTreeMap::new(),
            relations: BTreeMap::new(),
            storage: BTreeMap::new(),
            secrets: BTreeMap::new(),
            tasks: BTreeMap::new(),
            offers: BTreeMap::new(),
            saas: BTreeMap::new(),
            others: BTreeMap::new(),
            host_boot: None,
        }
    }

    /// Returns a unit's address.
    #[must_use]
    pub fn address(&self, unit: &Unit) -> Ipv4Addr {
        unit.address.unwrap_or(Ipv4Addr::new(
            127,
            self.network[0],
            self.network[1],
            unit.host,
        ))
    }

    /// Returns a unit's address as users see it: empty while its machine is being made.
    #[must_use]
    pub fn shown_address(&self, unit: &Unit) -> String {
        if self.settings.has_machines() && unit.address.is_none() {
            return String::new();
        }
        self.address(unit).to_string()
    }

    /// Returns a unit's address in the space of an endpoint.
    #[must_use]
    pub fn bind_address(&self, unit: &Unit, endpoint: &str) -> Ipv4Addr {
        bound_address(self, unit, endpoint).unwrap_or_else(|| self.address(unit))
    }

    /// Returns the address at which others reach a unit's endpoint.
    ///
    /// On Kubernetes it is that of the application's service, the same for all units.
    #[must_use]
    pub fn ingress(&self, unit: &Unit, endpoint: &str) -> Ipv4Addr {
        match self.applications.get(&unit.application) {
            Some(application) if self.settings.has_pods() => {
                self.pod_address(application.service_host)
            }
            _ => self.bind_address(unit, endpoint),
        }
    }

    /// Returns the address with a host number in the network of the model's pods.
    #[must_use]
    pub fn pod_address(&self, host: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, self.network[0], self.network[1], host)
    }

    /// Returns the engine's own address.
    #[must_use]
    pub fn controller(&self) -> Ipv4Addr {
        Ipv4Addr::new(127, self.network[0], self.network[1], 1)
    }

    /// Returns a unit and its application.
    #[must_use]
    pub fn unit(&self, name: &str) -> Option<(&Unit, &Application)> {
        let unit = self.units.get(name)?;
        Some((unit, self.applications.get(&unit.application)?))
    }

    /// Returns the units of an application, by number.
    #[must_use]
    pub fn units_of(&self, application: &str) -> Vec<&Unit> {
        let mut units: Vec<_> = self
            .units
            .values()
            .filter(|unit| unit.application == application)
            .collect();
        units.sort_by_key(|unit| unit.number);
        units
    }

    /// Returns the unit that leads an application at this moment.
    #[must_use]
    pub fn leader(&self, application: &str) -> Option<&str> {
        let lease = self.applications.get(application)?.lease.as_ref()?;
        (lease.until > Timestamp::now()).then_some(lease.holder.as_str())
    }

    /// Returns whether a unit leads its application at this moment.
    #[must_use]
    pub fn is_leader(&self, unit: &str) -> bool {
        self.units
            .get(unit)
            .is_some_and(|found| self.leader(&found.application) == Some(unit))
    }

    /// Takes the next number of operations and tasks; 4.0 begins at 0.
    pub fn take_task_number(&mut self) -> u64 {
        if self.next_task == 0 && !self.variant.is_four() {
            self.next_task = 1;
        }
        let number = self.next_task;
        self.next_task += 1;
        number
    }

    /// Restarts a unit's agent from the controller's point of view: the agent sees the current state.
    ///
    /// After a restart, the agent treats a peer relation like any other one,
    /// and therefore runs its `relation-broken` hook when the unit is removed.
    pub fn restart_agent(&mut self, unit: &str) {
        self.watch_again(unit);
        if let Some(unit) = self.units.get_mut(unit) {
            // It forgets relations that are gone, except that of a hook which it has to finish.
            let flight = unit.local.flight.as_ref();
            let unfinished = flight
                .and_then(|it| it.hook.relation.as_ref())
                .map(|it| it.id);
            let relations = &mut unit.local.relations;
            relations.retain(|id, known| known.gone.is_none() || unfinished == Some(*id));
            for known in relations.values_mut() {
                known.restored = true;
            }
        }
    }

    /// Notifies a unit's agent of the current state of everything that it
    /// watches, including earlier changes that it missed.
    pub fn watch_again(&mut self, unit: &str) {
        if let Some(unit) = self.units.get_mut(unit) {
            unit.told.before = None;
        }
        for relation in self.relations.values_mut() {
            relation.untold.remove(unit);
        }
    }

    /// Removes a unit that is being removed from a relation's scope.
    ///
    /// In 4.0 the agents of peers are not notified if the controller does this.
    /// They are only notified if the unit's own agent leaves the scope.
    pub fn remove_from_scope(&mut self, relation: u64, name: &str) {
        let silent = self.variant.is_four();
        let Some(relation) = self.relations.get_mut(&relation) else {
            return;
        };
        relation.untold.remove(name);
        if relation.scope.remove(name) && silent && relation.is_peer() {
            for other in &relation.scope {
                let untold = relation.untold.entry(other.clone()).or_default();
                untold.insert(name.to_owned());
            }
        }
    }

    /// Deletes a relation without telling the agents. They go on with the state that they heard of last.
    pub fn force_out(&mut self, id: u64) {
        let Some(relation) = self.relations.remove(&id) else {
            return;
        };
        let views: Vec<_> = self
            .units
            .values()
            .map(|unit| self.as_seen_by(&relation, unit))
            .collect();
        for (unit, view) in self.units.values_mut().zip(views) {
            if let Some(known) = unit.local.relations.get_mut(&id) {
                known.gone = view;
            }
        }
    }

    /// Returns what a unit's agent hears of a relation; `None` if it is not one of its application.
    #[must_use]
    pub fn as_seen_by(&self, relation: &Relation, unit: &Unit) -> Option<RemoteRelation> {
        let own = relation.own(&unit.application)?;
        let other = relation.other(&unit.application)?;
        let bag = relation.applications.get(&other.application);
        Some(RemoteRelation {
            id: relation.id,
            endpoint: own.name.clone(),
            peer: relation.is_peer(),
            life: relation.life,
            application: other.application.clone(),
            members: self.remote_members(relation, unit),
            application_version: bag.map_or(0, |bag| bag.version(self.variant)),
        })
    }

    /// Returns the own endpoint of a relation that a unit knows, even if the relation is gone.
    #[must_use]
    pub fn endpoint_of<'a>(&'a self, unit: &'a Unit, relation: u64) -> Option<&'a str> {
        match self.relations.get(&relation) {
            Some(relation) => Some(&relation.own(&unit.application)?.name),
            None => Some(&unit.local.relations.get(&relation)?.gone.as_ref()?.endpoint),
        }
    }

    /// Returns the members of a relation that a unit's agent knows, with the versions of their databags.
    ///
    /// In 3.6 a clean-up job marks all scopes of a dying unit as departing at once. In 4.0 a unit remains a
    /// member until its agent has left the scope or it is removed, and peers are not notified of the latter.
    #[must_use]
    pub fn remote_members(&self, relation: &Relation, me: &Unit) -> BTreeMap<String, u64> {
        let peer = relation.is_peer();
        let untold = relation.untold.get(&me.name).into_iter().flatten();
        relation
            .scope
            .iter()
            .chain(untold)
            .filter(|name| **name != me.name)
            .filter(|name| peer == (application_of(name) == me.application))
            .filter(|name| {
                let machine = |unit: &Unit| unit.machine == me.machine;
                // 4.0 does not keep the scope of a container.
                !relation.container
                    || self.variant.is_four()
                    || self.units.get(*name).is_some_and(machine)
            })
            .filter(|name| {
                // Units of other models are not in this one.
                self.variant.is_four()
                    || self
                        .units
                        .get(*name)
                        .is_none_or(|unit| unit.life == Life::Alive)
            })
            .map(|name| {
                let version = relation
                    .units
                    .get(name)
                    .map_or(0, |bag| bag.version(self.variant));
                (name.clone(), version)
            })
            .collect()
    }
}

/// Returns the application in a unit's name.
#[must_use]
pub fn application_of(unit: &str) -> &str {
    unit.rsplit_once('/')
        .map_or(unit, |(application, _)| application)
}

/// Returns a unit's tag, which names its directories.
#[must_use]
pub fn tag(unit: &str) -> String {
    format!("unit-{}", unit.replace('/', "-"))
}

/// Adds seconds to a time. The result is limited to the latest representable time.
#[must_use]
pub fn later(from: Timestamp, seconds: f64) -> Timestamp {
    let span =
        std::time::Duration::try_from_secs_f64(seconds.clamp(0.0, 1.0e9)).unwrap_or_default();
    from.checked_add(span).unwrap_or(Timestamp::MAX)
}

/// The space of the model's own network.
pub const DEFAULT_SPACE: &str = "alpha";

/// Returns the space of an endpoint. The endpoint without a name stands for the application's default.
#[must_use]
pub fn space_of<'a>(application: &'a Application, endpoint: &str) -> &'a str {
    let bindings = &application.bindings;
    bindings
        .get(endpoint)
        .or_else(|| bindings.get(""))
        .map_or(DEFAULT_SPACE, String::as_str)
}

/// Returns the address of a unit's endpoint, unless it is the unit's usual one.
#[must_use]
fn bound_address(model: &Model, unit: &Unit, endpoint: &str) -> Option<Ipv4Addr> {
    let application = model.applications.get(&unit.application)?;
    let [second, third] = *model.spaces.get(space_of(application, endpoint))?;
    (!model.settings.has_machines()).then(|| Ipv4Addr::new(127, second, third, unit.host))
}

/// Returns the subordinate units of a principal one.
pub fn subordinates_of<'a>(model: &'a Model, principal: &str) -> impl Iterator<Item = &'a Unit> {
    let units = model.units.values();
    units.filter(move |unit| unit.principal.as_deref() == Some(principal))
}
