//! Juju's hook tools: what they print, and the changes that are committed later.

use std::collections::BTreeMap;

use juju::Databag;
use serde_json::{Map, Value, json};

use super::{Secret, Shown};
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
    /// Secrets that were created or changed.
    pub secrets: BTreeMap<String, Secret>,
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
fn after<'a>(arguments: &[&'a str], flag: &str) -> Option<&'a str> {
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
    let value = match tool {
        "relation-ids" => {
            let there = last == "valkey-peers" && known.entered;
            json!(if there { vec![RELATION] } else { vec![] })
        }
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
        "config-get" => json!({"databases": 16 + world.juju.option}),
        "goal-state" => {
            let units: Map<String, Value> = world
                .juju
                .goal_state()
                .map(|(unit, dying)| {
                    let status = if dying { "dying" } else { "active" };
                    (format!("valkey/{unit}"), json!({"status": status}))
                })
                .collect();
            json!({"units": units, "relations": {}})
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
        "network-get" => json!({
            "bind-addresses": [{"interface-name": "eth0", "addresses": [{"value": process.host}]}],
            "ingress-addresses": [process.host],
        }),
        "secret-add" | "secret-set" => return write_secret(world, process, tool, arguments),
        "secret-get" => {
            let staged = process.staged.borrow();
            let secret = staged
                .secrets
                .get(last)
                .or_else(|| world.juju.secrets.get(last))
                .ok_or_else(|| format!("secret {last:?} not found"))?;
            json!(secret.content)
        }
        "secret-info-get" => {
            let label = after(arguments, "--label");
            let secrets = &world.juju.secrets;
            let found = secrets
                .iter()
                .find(|(id, secret)| *id == last || Some(secret.label.as_str()) == label);
            let (id, secret) = found.ok_or_else(|| format!("secret {last:?} not found"))?;
            let id = id.trim_start_matches("secret:");
            json!({id: {"revision": secret.revision, "label": secret.label, "owner": "application"}})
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
        | "action-log"
        | "secret-remove" => return Ok(Vec::new()),
        other => return Err(format!("unknown command {other:?}")),
    };
    Ok(value.to_string().into_bytes())
}

fn json_of(bag: &Databag) -> Vec<u8> {
    serde_json::to_vec(bag).expect("texts are JSON")
}

fn write_secret(
    world: &mut World,
    process: &Process,
    tool: &str,
    arguments: &[&str],
) -> Result<Vec<u8>, String> {
    if !world.juju.is_leader(process.unit) {
        return Err("permission denied: this unit is not the leader".to_owned());
    }
    let file = after(arguments, "--file").ok_or("a secret needs content")?;
    let content = std::fs::read(file).map_err(|error| error.to_string())?;
    let content = serde_json::from_slice(&content).map_err(|error| error.to_string())?;
    let mut staged = process.staged.borrow_mut();
    let (id, before) = if tool == "secret-set" {
        let id = arguments[0].to_owned();
        let known = world.juju.secrets.get(&id);
        (id.clone(), Some(known.ok_or("secret not found")?.clone()))
    } else {
        world.juju.secrets_made += 1;
        (format!("secret:simulated{}", world.juju.secrets_made), None)
    };
    let secret = Secret {
        revision: before.as_ref().map_or(1, |before| before.revision + 1),
        label: before.map_or_else(
            || after(arguments, "--label").unwrap_or_default().to_owned(),
            |before| before.label,
        ),
        content,
    };
    staged.secrets.insert(id.clone(), secret);
    Ok(id.into_bytes())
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
