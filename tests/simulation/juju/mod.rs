//! A small model of Juju: units and their lifecycle, databags, leadership, storage, and the order of hooks.

pub mod agent;
pub mod relations;
mod resolver;
pub mod secrets;
pub mod tools;

use std::{collections::BTreeMap, rc::Rc};

use juju::Databag;
use planner::{
    UnitName,
    peer_data::{AppData, UnitData},
};
use serde_json::Value;
use testkit::models::Millis;
use tokio::sync::{Notify, oneshot};

use self::{
    relations::{Progress, Relation, Stage},
    secrets::{Secret, Tracked},
};
use crate::{
    script::Variant,
    world::{Ctx, World, number},
};

/// The lifecycle of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Life {
    /// It is not being removed.
    Alive,
    /// It is being removed.
    Dying,
    /// Its agent has ended.
    Dead,
    /// It is deleted.
    Gone,
}

/// A hook, named as in Juju.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(
    missing_docs,
    clippy::missing_docs_in_private_items,
    reason = "Juju's own names"
)]
pub enum Hook {
    StorageAttached,
    StorageDetaching,
    Install,
    RelationCreated,
    LeaderElected,
    ConfigChanged,
    Start,
    Joined(u8),
    Changed(u8),
    AppChanged,
    Departed(u8),
    /// A hook of the client relation with this number.
    Client(u32, Stage),
    /// The secret of option `system-users` has a new revision.
    SecretChanged,
    UpdateStatus,
    Stop,
    Remove,
    /// A run that the watcher requested.
    Exec,
    /// Action `confirm-data-source` for a unit.
    Confirm(u8),
}

/// A unit's storage, as Juju sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attachment {
    /// None.
    None,
    /// Attached, but the charm has not been notified yet.
    New,
    /// Attached.
    Attached,
    /// To be detached while the unit remains.
    Detaching,
}

/// Another unit, as this unit's charm knows it.
#[derive(Debug, Clone)]
pub struct RelatedUnit {
    /// Its databag as this unit's charm reads it.
    pub cached: Databag,
    /// Version of that databag.
    pub seen: u64,
    /// Whether the guaranteed `changed` after `joined` is still to come.
    pub changed_due: bool,
}

/// A hook that failed.
#[derive(Debug, Clone, Copy)]
pub struct Failed {
    /// Its name.
    pub hook: Hook,
    /// When it is retried.
    pub until: Millis,
    /// The current pause between two retries.
    pub pause: Millis,
}

/// A status.
#[derive(Debug, Clone, Default)]
pub struct Shown {
    /// The status itself, such as `active`.
    pub kind: String,
    /// The message.
    pub message: String,
}

/// A unit.
#[allow(clippy::struct_excessive_bools, reason = "facts of the agent's state")]
pub struct Unit {
    /// Where it is in its lifecycle.
    pub life: Life,
    /// Its committed databag.
    pub bag: Databag,
    /// The same, parsed.
    pub data: UnitData,
    /// Version of the databag. It rises with each change.
    pub version: u64,
    /// Whether its databag exists.
    pub entered: bool,
    /// Its storage.
    pub storage: Attachment,
    /// Whether `install` has succeeded.
    pub installed: bool,
    /// Whether `relation-created` has succeeded.
    pub created: bool,
    /// Whether `start` has succeeded.
    pub started: bool,
    /// Whether `stop` has succeeded.
    pub stopped: bool,
    /// Version of the configuration that the charm has been notified of.
    pub config_seen: u64,
    /// Whether the charm has been notified that it is the leader.
    pub notified_leader: bool,
    /// Peers that the charm has been notified of.
    pub members: BTreeMap<u8, RelatedUnit>,
    /// Version of the application's databag that the charm has been notified of.
    pub app_seen: u64,
    /// The client relations that its agent knows, by number.
    pub relations: BTreeMap<u32, Progress>,
    /// What it knows of the secret of option `system-users`, once it has read that.
    pub tracked: Option<Tracked>,
    /// Whether the machine has rebooted and `start` has not run since.
    pub rebooted: bool,
    /// A hook that failed.
    pub failed: Option<Failed>,
    /// Watchers that wait for the end of a run that they have requested.
    pub exec: Vec<oneshot::Sender<i32>>,
    /// The unit whose data counts, according to an action that is waiting to run.
    pub confirm: Option<u8>,
    /// Whether that unit may start empty if it has no data.
    pub empty: bool,
    /// Parameters of the running action.
    pub action: Option<Value>,
    /// The running hook, and when it started.
    pub busy: Option<(Hook, Millis)>,
    /// Versions of the application's databag and of the configuration when the hook began.
    pub begun_with: (u64, u64),
    /// When `update-status` is due.
    pub update_at: Millis,
    /// The agent.
    pub agent: Option<agent::Agent>,
    /// Notified when the agent has to check whether there is a hook to run.
    pub bell: Rc<Notify>,
    /// Time until which the agent runs nothing.
    pub away_until: Millis,
    /// The status of the unit.
    pub shown: Shown,
}

/// The state of Juju.
pub struct Juju {
    /// The simulated version.
    pub variant: Variant,
    /// All units that have ever existed, by number.
    pub units: BTreeMap<u8, Unit>,
    /// The application's committed databag.
    pub app_bag: Databag,
    /// The same, parsed.
    pub app: AppData,
    /// The status of the application.
    pub shown: Shown,
    /// Its secrets, by id.
    pub secrets: BTreeMap<String, Secret>,
    /// The secret of option `system-users`, if the option is set.
    pub chosen: Option<Secret>,
    /// All client relations that have ever existed, by number.
    pub relations: BTreeMap<u32, Relation>,
    /// Number of secrets created so far.
    pub secrets_made: u32,
    /// Version of the application's databag. It rises with each change.
    pub app_version: u64,
    /// The leader.
    pub leader: Option<u8>,
    /// When the next leader is elected, if there is none.
    pub election_at: Option<Millis>,
    /// Since when the leader's agent has not renewed the leadership.
    pub lease_silent_since: Option<Millis>,
    /// An option that a server reads only at start.
    pub option: u64,
    /// Option `durable-writes`, once there are gateways.
    pub durable: Option<bool>,
    /// Whether option `aof-appendfsync` is `always`.
    pub syncs_always: bool,
    /// Version of the configuration. It rises with each change.
    pub config_version: u64,
    /// Number of the next unit.
    pub next: u8,
}

/// Time between two `update-status` hooks, in milliseconds.
pub const UPDATE_STATUS: Millis = 300_000;

impl Juju {
    /// Returns an empty model.
    pub fn new(variant: Variant) -> Self {
        Self {
            variant,
            units: BTreeMap::new(),
            app_bag: Databag::new(),
            app: AppData::default(),
            shown: Shown::default(),
            secrets: BTreeMap::new(),
            chosen: None,
            relations: BTreeMap::new(),
            secrets_made: 0,
            app_version: 0,
            leader: None,
            election_at: None,
            lease_silent_since: None,
            option: 0,
            durable: None,
            syncs_always: false,
            config_version: 1,
            next: 0,
        }
    }

    /// Adds a unit.
    pub fn add(&mut self, now: Millis) -> u8 {
        let unit = self.next;
        self.next += 1;
        self.units.insert(
            unit,
            Unit {
                life: Life::Alive,
                bag: Databag::new(),
                data: UnitData::default(),
                version: 0,
                entered: false,
                storage: Attachment::New,
                installed: false,
                created: false,
                started: false,
                stopped: false,
                config_seen: 0,
                notified_leader: false,
                members: BTreeMap::new(),
                app_seen: 0,
                relations: BTreeMap::new(),
                tracked: None,
                rebooted: false,
                failed: None,
                exec: Vec::new(),
                confirm: None,
                empty: false,
                action: None,
                busy: None,
                begun_with: (0, 0),
                update_at: now + UPDATE_STATUS,
                agent: None,
                bell: Rc::default(),
                away_until: 0,
                shown: Shown::default(),
            },
        );
        unit
    }

    /// Returns the units that are not dead, and whether each of them is dying, as `goal-state` does.
    pub fn goal_state(&self) -> impl Iterator<Item = (u8, bool)> {
        self.units
            .iter()
            .filter(|(_, unit)| unit.life < Life::Dead)
            .map(|(number, unit)| (*number, unit.life == Life::Dying))
    }

    /// Returns the units that are alive.
    pub fn alive(&self) -> Vec<u8> {
        self.units
            .iter()
            .filter(|(_, unit)| unit.life == Life::Alive)
            .map(|(number, _)| *number)
            .collect()
    }

    /// Returns whether no unit is alive.
    pub fn none_alive(&self) -> bool {
        self.units.values().all(|unit| unit.life != Life::Alive)
    }

    /// Returns a unit's databag as the charm of `reader` reads it; `None` if the unit has not entered the relation yet.
    pub fn read(&self, reader: u8, of: u8) -> Option<Databag> {
        let unit = self.units.get(&of)?;
        if reader != of
            && let Some(member) = self
                .units
                .get(&reader)
                .and_then(|reader| reader.members.get(&of))
        {
            return Some(member.cached.clone());
        }
        unit.entered.then(|| unit.bag.clone())
    }

    /// Returns whether peers can see that `unit` has left the relation.
    pub fn departed(&self, unit: u8) -> bool {
        self.units.get(&unit).is_none_or(|unit| match self.variant {
            Variant::Juju36 => unit.life >= Life::Dying,
            Variant::Juju40 => unit.life >= Life::Gone,
            Variant::Silent => false,
        })
    }

    /// Returns whether a unit is the leader.
    pub fn is_leader(&self, unit: u8) -> bool {
        self.leader == Some(unit)
    }
}

impl World {
    /// Makes every agent check whether there is a hook to run.
    pub fn wake_agents(&self) {
        for unit in self.juju.units.values() {
            unit.bell.notify_one();
        }
    }

    /// Returns the number of a unit, if Juju has a record of it.
    pub fn known(&self, name: &UnitName) -> Option<u8> {
        let unit = number(name);
        self.juju.units.contains_key(&unit).then_some(unit)
    }

    /// Makes another unit the leader.
    pub fn lead(&mut self, unit: u8) {
        if self.juju.leader != Some(unit) {
            self.note(20, || format!("valkey/{unit} becomes the leader"));
            self.juju.leader = Some(unit);
            self.juju.election_at = None;
            self.juju.lease_silent_since = None;
            for (number, other) in &mut self.juju.units {
                if *number != unit {
                    other.notified_leader = false;
                }
            }
            self.wake_agents();
        }
    }
}

/// How long a leader may be silent before it loses the leadership.
const LEASE: Millis = 60_000;

/// Runs the controller: it elects leaders and deletes units.
pub async fn controller(ctx: Ctx) {
    loop {
        ctx.sleep(1_000).await;
        ctx.with(|world| {
            let now = world.now;
            world.delete_units();
            world.delete_relations();
            elect(world, now);
        });
    }
}

fn elect(world: &mut World, now: Millis) {
    let able = |world: &World, unit: u8| {
        world
            .machines
            .get(&unit)
            .is_some_and(|machine| machine.on && !machine.gate.is_closed())
    };
    if let Some(leader) = world.juju.leader {
        let life = world
            .juju
            .units
            .get(&leader)
            .map_or(Life::Gone, |unit| unit.life);
        let revoked = match world.juju.variant {
            Variant::Juju36 => life >= Life::Dead,
            Variant::Juju40 | Variant::Silent => life >= Life::Gone,
        };
        if revoked {
            world.juju.leader = None;
        } else if able(world, leader) {
            world.juju.lease_silent_since = None;
        } else {
            let since = *world.juju.lease_silent_since.get_or_insert(now);
            if now >= since + LEASE {
                world.juju.leader = None;
            }
        }
    }
    if world.juju.leader.is_some() {
        return;
    }
    let Some(at) = world.juju.election_at else {
        world.juju.election_at = Some(now + world.rng.u64(1_000..5_000));
        return;
    };
    if now < at {
        return;
    }
    let able: Vec<u8> = world
        .juju
        .alive()
        .into_iter()
        .filter(|unit| able(world, *unit))
        .collect();
    if !able.is_empty() {
        let unit = able[world.rng.usize(0..able.len())];
        world.lead(unit);
    }
}
