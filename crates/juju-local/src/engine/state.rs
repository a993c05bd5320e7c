//! The engine's state: the saved model, and what exists only in memory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sha2::{Digest as _, Sha256};

use crate::api::{JujuExecCall, ToolEnd};
use crate::limits::DEBUG_LOG_MAX;

use super::context::Context;
use super::history::History;
use super::log::{self, Log};
use super::model::{Life, Map, Model, Variant};
use super::paths::Paths;
use super::random::{mix, random};

use super::model::subordinates_of;
use super::resolver::{self, Hook, Next, Remote};
use super::secrets::{self, hex};

/// The engine.
pub struct Engine {
    /// Where everything lies.
    pub paths: Paths,
    /// The program that the tools' links point to.
    pub program: PathBuf,
    /// The model's log.
    pub log: Log,
    /// The past statuses of units.
    pub history: History,
    /// Whether the bridge and the resolver of the pods are there.
    pub cluster: Mutex<bool>,
    /// Whether the last attempt to save the model has failed.
    unsaved: AtomicBool,
    /// Memory.
    state: Mutex<State>,
    /// Notified when the state changes.
    changed: Condvar,
}

/// What the lock guards.
pub struct State {
    /// The model.
    pub model: Model,
    /// Running contexts by id.
    pub contexts: BTreeMap<String, Context>,
    /// Shell commands that wait, by unit.
    pub commands: BTreeMap<String, VecDeque<Command>>,
    /// Timers by unit.
    pub timers: BTreeMap<String, Timers>,
    /// Databags of remote members that an agent caches across hooks: by unit, relation and member.
    pub caches: BTreeMap<String, BTreeMap<(u64, String), Map>>,
    /// Units whose agent runs.
    pub agents: BTreeSet<String>,
    /// Pending Pebble hooks, by unit.
    pub workload: BTreeMap<String, VecDeque<Hook>>,
    /// Boot ids of containers that were announced to the charm, by unit and container.
    pub boots: BTreeMap<(String, String), String>,
    /// Units whose pods are being replaced.
    pub leaving: BTreeSet<String>,
    /// Until when the agent of a pod that starts or ends runs nothing, by unit.
    pub delayed: BTreeMap<String, Instant>,
    /// Until when Pebble's checks of a new pod's agent count as up, by unit.
    pub unchecked: BTreeMap<String, Instant>,
    /// Units whose containers are monitored.
    pub watched: BTreeSet<String>,
    /// Removed units whose machine is still being cleaned up.
    pub clearing: BTreeSet<String>,
    /// Secret revisions whose content is on disk, as last seen.
    pub secret_files: BTreeSet<(String, u64)>,
    /// Listeners that reserve the networks of spaces.
    pub networks: Vec<TcpListener>,
    /// The engine is being ended.
    pub ending: bool,
    /// Counts decisions, for the order among equals.
    pub decisions: u64,
}

/// A shell command of `juju-exec` that is queued.
pub struct Command {
    /// What to run.
    pub call: JujuExecCall,
    /// Channel for its result.
    pub reply: Sender<ToolEnd>,
}

/// Timers of a unit's agent.
#[derive(Debug, Clone, Default)]
pub struct Timers {
    /// When the failed hook runs again.
    pub retry_at: Option<Instant>,
    /// Delay before the next retry, in seconds; 0 is the first.
    pub retry_delay: f64,
    /// When `update-status` is due.
    pub update_status_at: Option<Instant>,
}

impl Engine {
    /// Creates an engine for a model.
    #[must_use]
    pub fn new(paths: Paths, program: PathBuf, model: Model) -> Self {
        let log = Log::new(paths.debug_log(), DEBUG_LOG_MAX);
        let history = History::new(&paths);
        let state = State {
            model,
            contexts: BTreeMap::new(),
            commands: BTreeMap::new(),
            timers: BTreeMap::new(),
            caches: BTreeMap::new(),
            agents: BTreeSet::new(),
            workload: BTreeMap::new(),
            boots: BTreeMap::new(),
            leaving: BTreeSet::new(),
            delayed: BTreeMap::new(),
            unchecked: BTreeMap::new(),
            watched: BTreeSet::new(),
            clearing: BTreeSet::new(),
            secret_files: BTreeSet::new(),
            networks: Vec::new(),
            ending: false,
            decisions: 0,
        };
        Self {
            paths,
            program,
            log,
            history,
            cluster: Mutex::default(),
            unsaved: AtomicBool::new(false),
            state: Mutex::new(state),
            changed: Condvar::new(),
        }
    }

    /// Locks the state. A panic in another thread does not corrupt it, because changes are applied to copies first.
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Saves the model and wakes all agents. A failure to save is logged once, and the clock tries again.
    pub fn save(&self, state: &State) {
        if !state.ending {
            self.history.record(&state.model);
            let saved = self.paths.save(&state.model);
            let known = self.unsaved.swap(saved.is_err(), Ordering::Relaxed);
            if !known && let Err(error) = saved {
                log::note(&format!("cannot save the model: {error:#}"));
            }
        }
        self.changed.notify_all();
    }

    /// Returns whether the model has changes that could not be saved.
    pub fn is_unsaved(&self) -> bool {
        self.unsaved.load(Ordering::Relaxed)
    }

    /// Waits until something changes, at most for `longest`.
    pub fn wait<'a>(
        &self,
        state: MutexGuard<'a, State>,
        longest: Duration,
    ) -> MutexGuard<'a, State> {
        match self.changed.wait_timeout(state, longest) {
            Ok((state, _)) => state,
            Err(poisoned) => poisoned.into_inner().0,
        }
    }

    /// Wakes all agents.
    pub fn wake(&self) {
        self.changed.notify_all();
    }
}

impl State {
    /// Decides a unit's next operation.
    pub fn decide(&mut self, name: &str) -> Next {
        self.decisions += 1;
        let Some(remote) = self.remote(name) else {
            return Next::Idle;
        };
        match self.model.units.get(name) {
            Some(unit) => match resolver::next(&unit.local, &remote) {
                // A principal unit waits for its subordinate ones.
                Next::Die if subordinates_of(&self.model, name).next().is_some() => Next::Stuck,
                next => next,
            },
            None => Next::Idle,
        }
    }

    /// Returns what the controller says to a unit's agent now.
    fn remote(&self, name: &str) -> Option<Remote> {
        let model = &self.model;
        let (unit, application) = model.unit(name)?;
        let now = Instant::now();
        let timers = self.timers.get(name).cloned().unwrap_or_default();
        let mut relations: Vec<_> = model
            .relations
            .values()
            .filter_map(|relation| model.as_seen_by(relation, unit))
            .chain(
                unit.local
                    .relations
                    .values()
                    .filter_map(|it| it.gone.clone()),
            )
            .collect();
        // Juju iterates over a hash map here, so charms must not rely on the order.
        relations.sort_by_key(|relation| {
            mix(model.settings.seed ^ self.decisions ^ relation.id.rotate_left(32))
        });
        Some(Remote {
            me: unit.name.clone(),
            life: unit.life,
            application_life: application.life,
            leader: model.is_leader(name),
            settings_hash: settings_hash(model, name),
            // A pod's charm files come with the pod.
            charm_revision: if model.settings.has_pods() {
                unit.local.charm_revision
            } else {
                application.revision
            },
            workload: self
                .workload
                .get(name)
                .and_then(|queue| queue.front().cloned()),
            pod: model.settings.has_pods(),
            leaving: self.leaving.contains(name) && unit.life == Life::Alive,
            force_charm: application.force_units,
            relations,
            storage: model
                .storage
                .values()
                .filter_map(|storage| {
                    let attachment = storage.attachment.as_ref()?;
                    (attachment.unit == name).then(|| (storage.id.clone(), attachment.life))
                })
                .collect(),
            secrets: secrets::due(model, unit),
            action: model
                .tasks
                .values()
                .find(|task| task.unit == name && task.status == "pending")
                .map(|task| task.id),
            command: self
                .commands
                .get(name)
                .is_some_and(|queue| !queue.is_empty()),
            retry_due: model.settings.automatically_retry_hooks
                && timers.retry_at.is_some_and(|at| at <= now),
            resolution: unit.resolution,
            update_status_due: timers.update_status_at.is_some_and(|at| at <= now),
        })
    }

    /// Restarts a unit's `update-status` timer, with a random variation of 20 %.
    pub fn rearm_update_status(&mut self, name: &str) {
        let seconds = self.model.settings.update_status_seconds;
        let timers = self.timers.entry(name.to_owned()).or_default();
        let share = f64::from(u32::try_from(random() % 1001).unwrap_or(500)) / 1000.0;
        timers.update_status_at = (seconds > 0.0)
            .then(|| Duration::try_from_secs_f64(seconds * (0.8 + 0.4 * share)).ok())
            .flatten()
            .and_then(|wait| Instant::now().checked_add(wait));
    }

    /// Lets a unit enter a relation's scope: others see it from now on.
    pub fn enter_scope(&mut self, name: &str, relation: u64) {
        let Some(fill) = self.addresses_in(name, relation) else {
            return;
        };
        if let Some(relation) = self.model.relations.get_mut(&relation)
            && relation.life == Life::Alive
            && relation.scope.insert(name.to_owned())
        {
            // A new pod with the same number does not inherit the databag of its predecessor.
            for untold in relation.untold.values_mut() {
                untold.remove(name);
            }
            let bag = relation.units.entry(name.to_owned()).or_default();
            bag.values.clear();
            bag.apply(&fill);
        }
        if let Some(unit) = self.model.units.get_mut(name) {
            unit.local.relations.entry(relation).or_default();
        }
    }

    /// Records the address of a unit's machine. Other units see it in the databags.
    pub fn set_address(&mut self, name: &str, address: Ipv4Addr) {
        let Some(unit) = self.model.units.get_mut(name) else {
            return;
        };
        let before = unit.address.replace(address);
        // Other units know the address of the service, not that of the pod.
        if self.model.settings.has_pods() || before.is_none_or(|before| before == address) {
            return;
        }
        self.publish_addresses(name);
    }

    /// Writes a unit's current addresses to its databags.
    pub fn publish_addresses(&mut self, name: &str) {
        let ids: Vec<u64> = self.model.relations.keys().copied().collect();
        for id in ids {
            if let Some(fill) = self.addresses_in(name, id)
                && let Some(relation) = self.model.relations.get_mut(&id)
                && relation.scope.contains(name)
                && let Some(bag) = relation.units.get_mut(name)
            {
                bag.apply(&fill);
            }
        }
    }

    /// Returns the addresses for a unit's databag in a relation.
    fn addresses_in(&self, name: &str, relation: u64) -> Option<Map> {
        let unit = self.model.units.get(name)?;
        let endpoint = self
            .model
            .relations
            .get(&relation)?
            .own(&unit.application)?;
        let address = self.model.ingress(unit, &endpoint.name);
        Some(own_addresses(&address.to_string(), self.model.variant))
    }

    /// Lets a unit leave a relation's scope; its databag stays readable.
    pub fn leave_scope(&mut self, name: &str, relation: u64) {
        if let Some(relation) = self.model.relations.get_mut(&relation) {
            relation.scope.remove(name);
        }
        if let Some(unit) = self.model.units.get_mut(name) {
            unit.local.relations.remove(&relation);
        }
    }
}

/// Returns what Juju itself writes into a unit's databag.
fn own_addresses(address: &str, variant: Variant) -> Map {
    let mut fill = Map::from([
        ("ingress-address".to_owned(), address.to_owned()),
        ("egress-subnets".to_owned(), format!("{address}/32")),
    ]);
    if !variant.is_four() {
        fill.insert("private-address".to_owned(), address.to_owned());
    }
    fill
}

/// Returns the hash whose change raises `config-changed`: options, trust, address and bindings.
#[must_use]
pub fn settings_hash(model: &Model, name: &str) -> String {
    let Some((unit, application)) = model.unit(name) else {
        return String::new();
    };
    let config = unit.told.before.as_ref().unwrap_or(&application.config);
    let effective = application.charm.config.effective(config);
    let sorted: BTreeMap<_, _> = effective.iter().collect();
    let text = serde_json::to_string(&sorted).unwrap_or_default();
    let mut digest = Sha256::new();
    digest.update(text);
    digest.update([u8::from(application.trust)]);
    digest.update(model.address(unit).octets());
    for (endpoint, space) in &application.bindings {
        digest.update(format!("{endpoint}={space} "));
    }
    hex(&digest.finalize())
}
