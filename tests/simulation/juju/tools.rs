//! Juju's hook tools: what they print, and the changes that are committed later.

use std::collections::BTreeMap;

use juju::Databag;
use serde_json::{Map, Value, json};

use super::{
    Shown, relations,
    secrets::{self, CHOSEN},
};
use crate::{
    juju::Life,
    machine::STORAGE,
    process::{Process, Purpose},
    world::World,
};

/// Id of the peer relation.
pub const RELATION: &str = "valkey-peers:0";

/// The changes that a run of the charm has passed to Juju. Juju commits them at the end.
#[derive(Debug, Default, Clone)]
pub struct Staged {
    /// Changes of the unit's databag.
    pub unit: Databag,
    /// Changes of the application's databag.
    pub app: Databag,
    /// Changes of the application's databags in client relations, by their number.
    pub answers: BTreeMap<u32, Databag>,
    /// Changes of secrets.
    pub secrets: secrets::Changes,
    /// Why the running action failed.
    pub failed: Option<String>,
}

/// Applies changes to a databag: an empty value deletes the key.
pub fn apply(bag: &mut Databag, changes: &Databag) {
    for (key, value) in changes {
        if value.is_empty() {
            bag.remove(key);
        } else {
            bag.insert(key.clone(), value.clone());
        }
    }
}

/// Returns the value that follows a flag.
pub fn after<'a>(arguments: &[&'a str], flag: &str) -> Option<&'a str> {
    let at = arguments.iter().position(|argument| *argument == flag)?;
    arguments.get(at + 1).copied()
}

fn unit(name: &str) -> Option<u8> {
    name.strip_prefix("valkey/")?.parse().ok()
}

/// Runs a tool.
#[allow(clippy::too_many_lines, reason = "one short arm for each tool")]
pub fn run(
    world: &mut World,
    process: &Process,
    tool: &str,
    arguments: &[&str],
    stdin: Option<&[u8]>,
) -> Result<Vec<u8>, String> {
    let me = process.unit;
    if process.purpose == Purpose::Service {
        return Err("no hook runs".to_owned());
    }
    let Some(known) = world.juju.units.get(&me) else {
        return Err(format!("unit \"valkey/{me}\" not found"));
    };
    let has = |word: &str| arguments.contains(&word);
    let last = arguments.last().copied().unwrap_or_default();
    if let Some(answer) = relations::tool(&world.juju, process, tool, arguments, stdin) {
        return answer;
    }
    let value = match tool {
        "relation-ids" => {
            let there = last == "valkey-peers" && known.entered;
            json!(if there { vec![RELATION] } else { vec![] })
        }
        "relation-list" if has("--app") => json!("valkey"),
        "relation-list" => {
            let members = known.members.keys();
            members.map(|member| format!("valkey/{member}")).collect()
        }
        "relation-get" if has("--app") => {
            let mut bag = world.juju.app_bag.clone();
            apply(&mut bag, &process.staged.borrow().app);
            return Ok(json_of(&bag));
        }
        "relation-get" => {
            let of = unit(last).ok_or("no such unit")?;
            let known = world.juju.units.get(&of);
            let bag = if process.purpose == Purpose::Spectator {
                known.map(|known| known.bag.clone())
            } else {
                world.juju.read(me, of)
            };
            let mut bag = bag.ok_or_else(|| format!("cannot read settings for unit {last}"))?;
            if of == me {
                apply(&mut bag, &process.staged.borrow().unit);
            }
            return Ok(json_of(&bag));
        }
        "relation-set" => {
            let changes: Databag = serde_json::from_slice(stdin.unwrap_or_default())
                .map_err(|error| error.to_string())?;
            let mut staged = process.staged.borrow_mut();
            if !has("--app") {
                staged.unit.extend(changes);
            } else if world.juju.is_leader(me) {
                staged.app.extend(changes);
            } else {
                return Err("cannot write relation settings".to_owned());
            }
            return Ok(Vec::new());
        }
        "is-leader" => json!(world.juju.is_leader(me)),
        "config-get" => {
            let mut config = json!({"databases": 16 + world.juju.option});
            if let Some(on) = world.juju.durable {
                config["gateway-port"] = json!(testkit::gateway::PORT);
                config["durable-writes"] = json!(on);
            }
            if world.juju.syncs_always {
                config["aof-appendfsync"] = json!("always");
            }
            if world.juju.chosen.is_some() {
                config["system-users"] = json!(CHOSEN);
            }
            config
        }
        "goal-state" => {
            let units: Map<String, Value> = world
                .juju
                .goal_state()
                .map(|(unit, dying)| {
                    let status = if dying { "dying" } else { "active" };
                    (format!("valkey/{unit}"), json!({"status": status}))
                })
                .collect();
            json!({"units": units, "relations": relations::goal_state(&world.juju)})
        }
        "status-get" if has("--application=true") => {
            if !world.juju.is_leader(me) {
                return Err("this unit is not the leader".to_owned());
            }
            let Shown { kind, message } = &world.juju.shown;
            json!({"application-status": {"status": kind, "message": message}})
        }
        "status-get" => json!({"status": known.shown.kind, "message": known.shown.message}),
        "status-set" => {
            let shown = Shown {
                kind: arguments[2].to_owned(),
                message: last.to_owned(),
            };
            if has("--application=true") {
                if !world.juju.is_leader(me) {
                    return Err("this unit is not the leader".to_owned());
                }
                world.juju.shown = shown;
            } else {
                world.note_of(me, 50, || {
                    format!("valkey/{me} shows {}: {}", shown.kind, shown.message)
                });
                if let Some(known) = world.juju.units.get_mut(&me) {
                    known.shown = shown;
                }
            }
            return Ok(Vec::new());
        }
        "storage-list" => {
            let storage = world.storage_of(me);
            json!(storage.into_iter().collect::<Vec<_>>())
        }
        "storage-get" => match world.storage_of(me) {
            Some(id) if id == last => json!({"kind": "filesystem", "location": STORAGE}),
            _ => return Err(format!("storage \"{last}\" not found")),
        },
        "unit-get" => json!(process.host),
        "network-get" => json!({
            "bind-addresses": [{"interface-name": "eth0", "addresses": [{"value": process.host}]}],
            "ingress-addresses": [process.host],
        }),
        _ if tool.starts_with("secret-") => {
            return secrets::tool(&mut world.juju, process, tool, arguments);
        }
        "action-get" => match &known.action {
            Some(parameters) => parameters.clone(),
            None => return Err("not running an action".to_owned()),
        },
        "action-fail" => {
            process.staged.borrow_mut().failed = Some(last.to_owned());
            return Ok(Vec::new());
        }
        "juju-log"
        | "application-version-set"
        | "open-port"
        | "close-port"
        | "action-set"
        | "action-log" => return Ok(Vec::new()),
        other => return Err(format!("unknown command {other:?}")),
    };
    Ok(value.to_string().into_bytes())
}

/// Prints a databag.
pub fn json_of(bag: &Databag) -> Vec<u8> {
    serde_json::to_vec(bag).expect("texts are JSON")
}

impl World {
    /// Returns the ID of a unit's storage, as Juju reports it.
    pub fn storage_of(&self, unit: u8) -> Option<String> {
        let known = self.juju.units.get(&unit)?;
        let attached = known.storage != super::Attachment::None && known.life < Life::Dead;
        let machine = self.machines.get(&unit).filter(|_| attached)?;
        machine.storage.clone()
    }
}
