//! Relations with client applications: their lifecycle, their hooks, and what the tools say about them.
//!
//! After a forced removal, the controller has no relation any more, but the agents still list it. All variants of Juju
//! behave here as 4.0 does.

use std::collections::BTreeSet;

use juju::Databag;
use serde_json::{Map, Value, json};

use super::{
    Hook, Juju, Life, Unit,
    tools::{Staged, after, apply, json_of},
};
use crate::{
    process::{Process, Purpose},
    script::Variant,
    world::World,
};

/// The endpoint of the charm.
pub const ENDPOINT: &str = "valkey-client";

/// The client application that belongs to another model.
const OF_OTHER_MODEL: u8 = 2;

/// What Juju says about most things of a relation that is gone.
const DENIED: &str = "permission denied (unauthorized access)";

/// A hook of a client relation. The application has one unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    Created,
    Joined,
    Changed,
    /// The application has written its request.
    Asked,
    Departed,
    Broken,
}

impl Stage {
    /// Returns the last word of the hook's name.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Joined => "joined",
            Self::Changed | Self::Asked => "changed",
            Self::Departed => "departed",
            Self::Broken => "broken",
        }
    }
}

/// The hooks of a relation that have succeeded on a unit.
pub type Progress = BTreeSet<Stage>;

/// A user's name and password.
pub type Login = (String, String);

/// A relation with a client application.
pub struct Relation {
    /// Number of the application.
    client: u8,
    /// Where it is in its lifecycle.
    pub life: Life,
    /// Whether it was removed without any hook.
    unannounced: bool,
    /// Whether a leader had a hook in which to learn of its end: `relation-broken`, or else `update-status`.
    pub noticed: bool,
    /// The leader whose running hook is such a one.
    noticing: Option<u8>,
    /// The databag of the client application.
    pub request: Databag,
    /// The databag of the charm's application.
    answer: Databag,
    /// The secrets that the client may read.
    granted: BTreeSet<String>,
    /// The first login that the client could read. It keeps using that.
    pub login: Option<Login>,
}

impl Relation {
    /// Returns the name of the client application.
    pub fn application(&self) -> String {
        match self.client {
            OF_OTHER_MODEL => "remote-0123456789abcdef".to_owned(),
            client => format!("client{client}"),
        }
    }

    /// Returns a field of the answer, as the client reads it.
    pub fn field(&self, name: &str) -> Option<String> {
        if !self.request.contains_key("requests") {
            return self.answer.get(name).cloned();
        }
        let responses: Value = serde_json::from_str(self.answer.get("requests")?).ok()?;
        responses[0][name].as_str().map(str::to_owned)
    }

    /// Returns the login that the client can read now.
    pub fn offered_login(&self, juju: &Juju) -> Option<Login> {
        let (id, secret) = juju.secret(&self.field("secret-user")?)?;
        let value = |key: &str| secret.content.get(key).cloned();
        let login = value("username").zip(value("password"));
        login.filter(|_| self.granted.contains(id))
    }

    /// Returns the environment variables of one of its hooks.
    pub fn variables(&self, id: u32, stage: Stage) -> [(&'static str, String); 5] {
        let unit_if = |is: bool| {
            let unit = is.then(|| format!("{}/0", self.application()));
            unit.unwrap_or_default()
        };
        let of_unit = matches!(stage, Stage::Joined | Stage::Changed | Stage::Departed);
        [
            ("JUJU_RELATION", ENDPOINT.to_owned()),
            ("JUJU_RELATION_ID", format!("{ENDPOINT}:{id}")),
            ("JUJU_REMOTE_APP", self.application()),
            ("JUJU_REMOTE_UNIT", unit_if(of_unit)),
            ("JUJU_DEPARTING_UNIT", unit_if(stage == Stage::Departed)),
        ]
    }

    /// Returns the next hook of a unit that has entered the relation.
    fn next_stage(&self, done: &Progress, unit: Life) -> Option<Stage> {
        let due = |stage: Stage| (!done.contains(&stage)).then_some(stage);
        let joined = done.contains(&Stage::Joined);
        if self.unannounced && unit == Life::Alive {
            None
        } else if joined && !done.contains(&Stage::Changed) {
            Some(Stage::Changed)
        } else if self.life != Life::Alive || unit != Life::Alive {
            due(Stage::Departed)
                .filter(|_| joined)
                .or(Some(Stage::Broken))
        } else {
            let asked = due(Stage::Asked).filter(|_| !self.request.is_empty());
            asked.or_else(|| due(Stage::Joined))
        }
    }
}

impl Juju {
    /// Returns `relation-created` for a relation that a unit has not entered yet.
    pub(super) fn new_relation(&self, unit: &Unit) -> Option<Hook> {
        let mut relations = self.relations.iter();
        let new =
            relations.find(|(id, it)| it.life == Life::Alive && !unit.relations.contains_key(id));
        new.map(|(id, _)| Hook::Client(*id, Stage::Created))
    }

    /// Returns the next hook of the relations that a unit has entered.
    pub(super) fn client_hook(&self, unit: &Unit) -> Option<Hook> {
        unit.relations.iter().find_map(|(id, done)| {
            let stage = self.relations[id].next_stage(done, unit.life)?;
            Some(Hook::Client(*id, stage))
        })
    }

    /// Returns the relation of a client application that still exists.
    fn relation_of(&mut self, client: u8) -> Option<(u32, &mut Relation)> {
        let mut relations = self.relations.iter_mut();
        let found = relations.find(|(_, it)| it.client == client && it.life != Life::Gone);
        found.map(|(id, relation)| (*id, relation))
    }
}

impl World {
    /// Relates a client application, unless it still has a relation. Returns the number of the new one.
    pub fn relate(&mut self, client: u8) -> Option<u32> {
        if self.juju.relation_of(client).is_some() {
            return None;
        }
        // The peer relation has the number 0.
        let id = self.juju.relations.keys().last().map_or(1, |last| last + 1);
        let relation = Relation {
            client,
            life: Life::Alive,
            unannounced: false,
            noticed: false,
            noticing: None,
            request: Databag::new(),
            answer: Databag::new(),
            granted: BTreeSet::new(),
            login: None,
        };
        self.juju.relations.insert(id, relation);
        self.wake_agents();
        Some(id)
    }

    /// Writes the request of a client application.
    pub fn ask(&mut self, id: u32) {
        if let Some(relation) = self.juju.relations.get_mut(&id) {
            let request = if relation.client == 0 {
                [
                    ("version", "v1"),
                    ("requests", r#"[{"resource": "shop:*", "salt": "s"}]"#),
                ]
            } else {
                [
                    ("database", "cache:*"),
                    ("requested-secrets", r#"["username", "password"]"#),
                ]
            };
            let pairs = request.into_iter();
            relation.request = pairs
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect();
        }
        self.wake_agents();
    }

    /// Begins to remove the relation of a client application. Returns its number.
    pub fn remove_relation(&mut self, client: u8) -> Option<u32> {
        let (id, relation) = self.juju.relation_of(client)?;
        relation.life = Life::Dying;
        self.wake_agents();
        Some(id)
    }

    /// Deletes the relation of a client application without telling any agent.
    pub fn force_remove_relation(&mut self, client: u8) {
        if let Some((id, relation)) = self.juju.relation_of(client) {
            relation.unannounced = true;
            self.delete_relation(id);
        }
    }

    /// Deletes a relation on the controller.
    pub fn delete_relation(&mut self, id: u32) {
        if let Some(relation) = self.juju.relations.get_mut(&id) {
            relation.life = Life::Gone;
        }
        self.note(111, || format!("{ENDPOINT}:{id} is gone"));
    }

    /// Deletes the relations that are being removed, and that all units have left.
    pub(super) fn delete_relations(&mut self) {
        let units = self.juju.units.values().filter(|it| it.life < Life::Dead);
        let is_left = |id: &u32| units.clone().all(|it| !it.relations.contains_key(id));
        let relations = self.juju.relations.iter();
        let left = relations.filter(|(id, it)| it.life == Life::Dying && is_left(id));
        for id in left.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.delete_relation(id);
        }
    }
}

/// Makes an agent that ends forget the relations that are gone. It does not forget those that go while it is away.
pub fn agent_ends(juju: &mut Juju, unit: u8) {
    let Some(known) = juju.units.get_mut(&unit) else {
        return;
    };
    // A hook that was interrupted runs again.
    let failed = known.failed.map(|failed| failed.hook);
    known.relations.retain(|id, _| {
        juju.relations[id].life != Life::Gone
            || matches!(failed, Some(Hook::Client(of, _)) if of == *id)
    });
}

/// Records the start of any hook.
pub(super) fn hook_begins(juju: &mut Juju, unit: u8, hook: Hook) {
    let Some(known) = juju.units.get_mut(&unit) else {
        return;
    };
    if let Hook::Client(id, Stage::Created) = hook {
        known.relations.entry(id).or_default();
    }
    if juju.leader != Some(unit) {
        return;
    }
    let stays = known.life == Life::Alive;
    for (id, relation) in &mut juju.relations {
        let tells = hook == Hook::Client(*id, Stage::Broken)
            || hook == Hook::UpdateStatus && relation.life == Life::Gone;
        relation.noticing = (tells && stays).then_some(unit);
    }
}

/// Records that any hook has succeeded.
pub(super) fn hook_succeeded(juju: &mut Juju, unit: u8, hook: Hook) {
    if juju.is_leader(unit) {
        for relation in juju.relations.values_mut() {
            relation.noticed |= relation.noticing.take() == Some(unit);
        }
    }
    if let (Some(known), Hook::Client(id, stage)) = (juju.units.get_mut(&unit), hook) {
        if stage == Stage::Broken {
            known.relations.remove(&id);
        } else {
            known.relations.entry(id).or_default().insert(stage);
        }
    }
}

/// Returns why Juju refuses to commit a run, if a relation is the reason.
pub(super) fn refusal(juju: &Juju, staged: &Staged) -> Option<String> {
    let life = |id: &u32| juju.relations[id].life;
    let written = staged.answers.keys().find(|id| life(id) == Life::Gone);
    let mut granted = staged.secrets.granted.iter().map(|(_, id)| id);
    let id = written.or_else(|| granted.find(|id| life(id) != Life::Alive))?;
    Some(format!("{ENDPOINT}:{id} ended before the commit"))
}

/// Makes the answers and grants of a run visible to the clients.
pub(super) fn commit(world: &mut World, staged: &Staged) {
    let juju = &mut world.juju;
    for (id, relation) in &mut juju.relations {
        if let Some(changes) = staged.answers.get(id) {
            apply(&mut relation.answer, changes);
        }
        let granted = staged.secrets.granted.iter().filter(|(_, to)| to == id);
        relation
            .granted
            .extend(granted.map(|(secret, _)| secret.clone()));
    }
    for id in staged.answers.keys() {
        let offered = world.juju.relations[id].offered_login(&world.juju);
        let relation = world.juju.relations.get_mut(id).unwrap();
        relation.login = relation.login.take().or(offered);
        let primary = relation.field("endpoints");
        world.note(112, || format!("{ENDPOINT}:{id} names {primary:?}"));
    }
}

/// Returns the relations as `goal-state` prints them. It leaves out those with other models.
pub(super) fn goal_state(juju: &Juju) -> Value {
    let mut related = Map::new();
    let shown = |it: &&Relation| it.life != Life::Gone && it.client != OF_OTHER_MODEL;
    for relation in juju.relations.values().filter(shown) {
        let application = relation.application();
        related.insert(format!("{application}/0"), json!({"status": "active"}));
        related.insert(application, json!({"status": "joined"}));
    }
    if related.is_empty() {
        json!({})
    } else {
        json!({ENDPOINT: related})
    }
}

/// Returns the number in the id of a client relation.
pub(super) fn number(id: &str) -> Option<u32> {
    id.strip_prefix(ENDPOINT)?.strip_prefix(':')?.parse().ok()
}

/// Runs a tool if a client relation decides its answer.
pub(super) fn tool(
    juju: &Juju,
    process: &Process,
    tool: &str,
    arguments: &[&str],
    stdin: Option<&[u8]>,
) -> Option<Result<Vec<u8>, String>> {
    let entered = &juju.units[&process.unit].relations;
    let hook = match process.purpose {
        Purpose::Hook(Hook::Client(id, stage)) => Some((id, stage)),
        _ => None,
    };
    let printed = |value: Value| Ok(value.to_string().into_bytes());
    if tool == "relation-ids" && arguments.last() == Some(&ENDPOINT) {
        let is_hidden =
            |id: u32| juju.variant == Variant::Juju36 && hook == Some((id, Stage::Broken));
        let listed = entered.keys().filter(|id| !is_hidden(**id));
        return Some(printed(
            listed.map(|id| format!("{ENDPOINT}:{id}")).collect(),
        ));
    }
    let id = match after(arguments, "-r") {
        Some(id) => number(id)?,
        // Without `-r`, this tool asks about the relation of the hook.
        None if tool == "network-get" => hook?.0,
        None => return None,
    };
    let Some(done) = entered.get(&id) else {
        return Some(Err(format!(
            "invalid value \"{ENDPOINT}:{id}\" for option -r: relation not found"
        )));
    };
    let relation = &juju.relations[&id];
    // Juju finds databags by the names of the endpoints. So a relation that is gone shows those of its successor.
    let mut all = juju.relations.values();
    let successor = all.find(|it| it.client == relation.client && it.life != Life::Gone);
    let relation = successor
        .filter(|_| tool == "relation-get")
        .unwrap_or(relation);
    let (gone, leads) = (relation.life == Life::Gone, juju.is_leader(process.unit));
    let of_application = arguments.contains(&"--app");
    let of_own = arguments
        .last()
        .is_some_and(|last| last.starts_with("valkey"));
    Some(match tool {
        "relation-list" if of_application => printed(json!(relation.application())),
        "relation-list" => {
            let reached = |stage| done.contains(&stage) || hook == Some((id, stage));
            let there = reached(Stage::Joined) && !reached(Stage::Departed);
            let unit = there.then(|| format!("{}/0", relation.application()));
            printed(unit.into_iter().collect())
        }
        "relation-get" if gone && !of_own => {
            Err("getting regular relation by key: relation not found".to_owned())
        }
        "relation-get" | "relation-set" | "network-get" if gone => Err(DENIED.to_owned()),
        "relation-get" if !of_application => printed(json!({})),
        "relation-get" if !of_own => Ok(json_of(&relation.request)),
        "relation-get" if !leads && juju.variant == Variant::Juju36 => {
            Err("permission denied".to_owned())
        }
        "relation-get" => {
            let mut bag = relation.answer.clone();
            if let Some(changes) = process.staged.borrow().answers.get(&id) {
                apply(&mut bag, changes);
            }
            Ok(json_of(&bag))
        }
        "relation-set" if !leads => Err("cannot write relation settings".to_owned()),
        "relation-set" => {
            assert!(of_application, "no client reads the databag of a unit");
            let changes: Databag = serde_json::from_slice(stdin.unwrap_or_default()).unwrap();
            let mut staged = process.staged.borrow_mut();
            staged.answers.entry(id).or_default().extend(changes);
            Ok(Vec::new())
        }
        _ => return None,
    })
}
