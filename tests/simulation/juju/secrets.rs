//! Secrets: those of the application, and the one in which a person chooses passwords.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use valkey::InternalUser;

use super::{Juju, Unit, relations, tools::after};
use crate::process::Process;

/// Id of the secret that option `system-users` names.
pub const CHOSEN: &str = "secret:chosen";

/// A secret.
#[derive(Debug, Clone, Default)]
pub struct Secret {
    /// The latest revision.
    pub revision: u32,
    /// Its label.
    pub label: String,
    /// Its content.
    pub content: BTreeMap<String, String>,
}

/// What a unit knows of a secret that it does not own.
#[derive(Debug, Clone, Copy)]
pub struct Tracked {
    /// The latest revision that it has read or was notified of.
    revision: u32,
}

/// What a run of the charm has done to secrets.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// Secrets that were created or changed.
    written: BTreeMap<String, Secret>,
    /// Secrets that were removed.
    removed: BTreeSet<String>,
    /// Secrets that were granted, each with the number of a relation.
    pub granted: Vec<(String, u32)>,
    /// The revision of [`CHOSEN`] that was read.
    read: Option<u32>,
}

impl Changes {
    /// Returns whether only the leader can commit them.
    pub fn changes_any(&self) -> bool {
        !self.written.is_empty() || !self.removed.is_empty() || !self.granted.is_empty()
    }
}

impl Juju {
    /// Chooses new passwords for the internal users whose bits are set. The first time, this also sets the option.
    pub fn choose_passwords(&mut self, users: u8) {
        if self.chosen.is_none() {
            self.config_version += 1;
        }
        let secret = self.chosen.get_or_insert_default();
        secret.revision += 1;
        for (bit, user) in InternalUser::ALL.into_iter().enumerate() {
            if users >> bit & 1 == 1 {
                let password = format!("chosen-{}-{bit}", secret.revision);
                secret.content.insert(user.name().to_owned(), password);
            }
        }
    }

    /// Returns whether `secret-changed` is due. Juju notifies only units that have read the secret.
    pub(super) fn has_new_revision(&self, unit: &Unit) -> bool {
        let both = self.chosen.as_ref().zip(unit.tracked);
        both.is_some_and(|(secret, tracked)| tracked.revision < secret.revision)
    }

    /// Records that a unit is notified of the latest revision.
    pub(super) fn announce_revision(&mut self, unit: u8) {
        self.track(unit, self.chosen.as_ref().map(|secret| secret.revision));
    }

    fn track(&mut self, unit: u8, revision: Option<u32>) {
        if let Some((known, revision)) = self.units.get_mut(&unit).zip(revision) {
            known.tracked = Some(Tracked { revision });
        }
    }

    /// Returns a secret of the application by any form of its URI, with its id.
    pub fn secret(&self, uri: &str) -> Option<(&String, &Secret)> {
        self.secrets.get_key_value(&id_in(uri))
    }
}

/// Returns the id in any form of a URI.
fn id_in(uri: &str) -> String {
    format!("secret:{}", uri.rsplit(['/', ':']).next().unwrap_or(uri))
}

/// Makes the changes of a run visible.
pub(super) fn commit(juju: &mut Juju, unit: u8, changes: &Changes) {
    juju.secrets.extend(changes.written.clone());
    juju.secrets.retain(|id, _| !changes.removed.contains(id));
    juju.track(unit, changes.read);
}

/// Runs one of the tools for secrets.
pub(super) fn tool(
    juju: &mut Juju,
    process: &Process,
    tool: &str,
    arguments: &[&str],
) -> Result<Vec<u8>, String> {
    let changes = &mut process.staged.borrow_mut().secrets;
    let uri = arguments.iter().find(|it| it.starts_with("secret:"));
    let id = uri.map(|uri| id_in(uri)).unwrap_or_default();
    let not_found = || format!("secret {id:?} not found");
    match tool {
        "secret-get" => {
            let chosen = juju.chosen.as_ref().filter(|_| id == CHOSEN);
            changes.read = chosen.map(|secret| secret.revision).or(changes.read);
            let own = || changes.written.get(&id).or_else(|| juju.secrets.get(&id));
            let secret = chosen.or_else(own).ok_or_else(not_found)?;
            return Ok(json!(secret.content).to_string().into_bytes());
        }
        "secret-info-get" => {
            let label = after(arguments, "--label");
            let mut secrets = juju.secrets.iter();
            let found =
                secrets.find(|(known, it)| **known == id || Some(it.label.as_str()) == label);
            let (id, secret) = found.ok_or_else(not_found)?;
            let id = id.trim_start_matches("secret:");
            let info = json!({id: {"revision": secret.revision, "label": secret.label, "owner": "application"}});
            return Ok(info.to_string().into_bytes());
        }
        _ if !juju.is_leader(process.unit) => {
            return Err("permission denied: this unit is not the leader".to_owned());
        }
        "secret-add" => {
            juju.secrets_made += 1;
            let id = format!("secret:simulated{}", juju.secrets_made);
            let secret = Secret {
                revision: 1,
                label: after(arguments, "--label").unwrap_or_default().to_owned(),
                content: content(arguments)?,
            };
            changes.written.insert(id.clone(), secret);
            return Ok(id.into_bytes());
        }
        "secret-set" => {
            let before = juju.secrets.get(&id).ok_or_else(not_found)?;
            let secret = Secret {
                revision: before.revision + 1,
                label: before.label.clone(),
                content: content(arguments)?,
            };
            changes.written.insert(id, secret);
        }
        "secret-grant" => {
            let relation = after(arguments, "-r").and_then(relations::number);
            changes
                .granted
                .push((id, relation.ok_or("relation not found")?));
        }
        // Only the latest revision is kept anyway.
        "secret-remove" if arguments.contains(&"--revision") => {}
        "secret-remove" => {
            changes.removed.insert(id);
        }
        other => return Err(format!("unknown command {other:?}")),
    }
    Ok(Vec::new())
}

/// Reads the content that a tool is given in a file.
fn content(arguments: &[&str]) -> Result<BTreeMap<String, String>, String> {
    let file = after(arguments, "--file").ok_or("a secret needs content")?;
    let content = std::fs::read(file).map_err(|error| error.to_string())?;
    serde_json::from_slice(&content).map_err(|error| error.to_string())
}
