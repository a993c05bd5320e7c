//! Carries relations across models.
//!
//! Each engine reads the saved state of the models that it is related to, and copies the other side of its relations
//! from there: units, databags, grants of secrets. Nothing is sent, so nothing can be lost, and the engines need not
//! run at the same time.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result};

use super::model::{Endpoint, Life, Map, Model, Relation, application_of};
use super::offers::TERMINATED;
use super::paths::Paths;
use super::relations::{add_relation, is_full};
use super::remote::Remote;
use super::secrets::{Consumer, Owner, Secret, checksum};
use super::status::application_word;

/// The other models, as their engines last saved them.
#[derive(Default)]
pub struct OtherModels(BTreeMap<String, SavedModel>);

/// A saved model.
#[derive(Default)]
struct SavedModel {
    /// Identity of the file that was read last.
    file: Option<(u64, i64, i64)>,
    /// The model, as far as it could be read.
    model: Option<Model>,
    /// The model was destroyed.
    is_gone: bool,
}

impl OtherModels {
    /// Reads the models whose state has changed; `known` has the state directory of each.
    pub fn read(&mut self, known: &BTreeMap<String, PathBuf>) {
        for (uuid, root) in known {
            let paths = Paths::new(root);
            let file = fs::metadata(paths.model()).ok();
            let file = file.map(|file| (file.ino(), file.mtime(), file.mtime_nsec()));
            let seen = self.0.entry(uuid.clone()).or_default();
            if file.is_some() && seen.file == file {
                continue;
            }
            seen.file = file;
            match paths.load() {
                Ok(model) => {
                    seen.model = model.filter(|model| model.uuid == *uuid);
                    seen.is_gone = seen.model.is_none();
                }
                Err(error) => super::log::note(&format!("cannot read another model: {error:#}")),
            }
        }
    }

    /// Brings a model's relations with other models up to date. Returns whether something changed.
    pub fn apply(&self, model: &mut Model) -> bool {
        let mut changed = false;
        let mut readers: BTreeMap<String, BTreeMap<String, Consumer>> = BTreeMap::new();
        for (uuid, seen) in &self.0 {
            if seen.model.is_none() && !seen.is_gone {
                continue;
            }
            if let Some(other) = &seen.model {
                changed |= accept(model, other);
                collect_readers(model, other, &mut readers);
            }
            changed |= follow(model, uuid, seen.model.as_ref());
            changed |= show_secrets(model, uuid, seen.model.as_ref());
        }
        if self.0.is_empty() {
            return changed;
        }
        for secret in model.secrets.values_mut() {
            if secret.owner == Owner::OtherModel {
                continue;
            }
            let mut consumers = secret.consumers.clone();
            consumers.retain(|unit, _| model.units.contains_key(unit));
            consumers.extend(readers.remove(&secret.id).unwrap_or_default());
            changed |= set(&mut secret.consumers, consumers);
        }
        changed
    }
}

/// Sets a value. Returns whether it was another one.
fn set<T: PartialEq>(place: &mut T, value: T) -> bool {
    let changed = *place != value;
    if changed {
        *place = value;
    }
    changed
}

/// Returns what an offering model calls an application of a consuming one. It does not learn the real name.
fn alias(consumer: &Model, application: &str) -> String {
    let created = consumer
        .applications
        .get(application)
        .map(|app| app.created);
    let mut token = checksum(&Map::from([
        ("model".to_owned(), consumer.uuid.clone()),
        ("application".to_owned(), application.to_owned()),
        (
            "created".to_owned(),
            created.unwrap_or_default().to_string(),
        ),
    ]));
    token.truncate(32);
    format!("remote-{token}")
}

/// Returns a unit's name with another application.
fn renamed(unit: &str, application: &str) -> String {
    let number = unit.rsplit('/').next().unwrap_or_default();
    format!("{application}/{number}")
}

/// Returns the other side's record of a relation.
fn counterpart<'a>(uuid: &str, own: &Relation, other: &'a Model) -> Option<&'a Relation> {
    let remote = own.remote.as_ref();
    let remote = remote.filter(|remote| remote.model == other.uuid)?;
    let found = match remote.number {
        Some(number) => other.relations.get(&number),
        None => other.relations.values().find(|theirs| {
            let theirs = theirs.remote.as_ref();
            theirs.is_some_and(|remote| remote.model == uuid && remote.number == Some(own.id))
        }),
    };
    found.filter(|theirs| {
        theirs
            .remote
            .as_ref()
            .is_some_and(|remote| remote.model == uuid)
    })
}

/// Adds the relations that a consuming model has begun with offers of this one.
fn accept(model: &mut Model, consumer: &Model) -> bool {
    let mut changed = false;
    for theirs in consumer.relations.values() {
        let (Some(remote), Some(end)) = (&theirs.remote, theirs.local()) else {
            continue;
        };
        let begun = remote.model == model.uuid && remote.number.is_none() && !remote.ended;
        let known = |own: &Relation| {
            let own = own.remote.as_ref();
            own.is_some_and(|own| own.model == consumer.uuid && own.number == Some(theirs.id))
        };
        if !begun || theirs.life != Life::Alive || model.relations.values().any(known) {
            continue;
        }
        let Some(wanted) = theirs.endpoints.iter().find(|one| *one != end) else {
            continue;
        };
        let offer = model.offers.get(&remote.offer);
        let Some(offer) = offer.filter(|offer| offer.endpoints.contains(&wanted.name)) else {
            continue;
        };
        let declared = model.applications.get(&offer.application);
        let facts = declared.and_then(|app| app.charm.metadata.endpoints.get(&wanted.name));
        let Some(facts) = facts else { continue };
        if is_full(model, &offer.application, &wanted.name, facts.limit) {
            continue;
        }
        let (own, far) = (offer.application.clone(), alias(consumer, &end.application));
        let here = |one: &Endpoint| Endpoint {
            application: if one == end { &far } else { &own }.clone(),
            ..one.clone()
        };
        let endpoints = theirs.endpoints.iter().map(here).collect();
        let remote = Remote {
            model: consumer.uuid.clone(),
            application: far.clone(),
            offer: remote.offer.clone(),
            number: Some(theirs.id),
            ended: false,
        };
        add_relation(model, endpoints, Some(remote));
        changed = true;
    }
    changed
}

/// Copies the other side of the relations with a model, which is `None` if it was destroyed.
fn follow(model: &mut Model, uuid: &str, other: Option<&Model>) -> bool {
    let mut changed = false;
    let own_uuid = model.uuid.clone();
    let is_theirs = |relation: &&mut Relation| {
        let remote = relation.remote.as_ref();
        remote.is_some_and(|remote| remote.model == uuid)
    };
    for own in model.relations.values_mut().filter(is_theirs) {
        let theirs = other.and_then(|other| Some((other, counterpart(&own_uuid, own, other)?)));
        if let Some((other, theirs)) = theirs {
            changed |= copy(own, theirs, other);
        }
        // A consuming model waits until the other one has accepted the relation.
        let begins = theirs.is_none()
            && other.is_some()
            && own
                .remote
                .as_ref()
                .is_some_and(|remote| remote.number.is_none());
        let ends = match theirs {
            Some((_, theirs)) => theirs.life != Life::Alive,
            None => !begins || own.life != Life::Alive,
        };
        if ends {
            let life = own.life.max(Life::Dying);
            changed |= set(&mut own.life, life);
        }
        if let Some(remote) = &mut own.remote {
            changed |= set(&mut remote.ended, ends);
        }
    }
    for saas in model.saas.values_mut().filter(|saas| saas.model == uuid) {
        let offer = other.and_then(|other| Some((other, other.offers.get(&saas.offer)?)));
        let status = offer.map(|(other, offer)| application_word(other, &offer.application));
        changed |= set(
            &mut saas.status,
            status.unwrap_or_else(|| TERMINATED.to_owned()),
        );
    }
    changed
}

/// Copies the members and databags of the other side of a relation.
fn copy(own: &mut Relation, theirs: &Relation, other: &Model) -> bool {
    let (Some(remote), Some(end)) = (&own.remote, theirs.local()) else {
        return false;
    };
    let far = &remote.application;
    let is_end = |unit: &str| application_of(unit) == end.application;
    // In 3.6, a unit leaves all relations as soon as it is being removed.
    let is_member = |unit: &&String| {
        let alive = other
            .units
            .get(*unit)
            .is_some_and(|unit| unit.life == Life::Alive);
        is_end(unit) && (other.variant.is_four() || alive)
    };
    let here = own.scope.iter().filter(|unit| application_of(unit) != far);
    let there = theirs.scope.iter().filter(is_member);
    let scope = here
        .cloned()
        .chain(there.map(|unit| renamed(unit, far)))
        .collect();
    let mut changed = set(&mut own.scope, scope);
    for (unit, bag) in theirs.units.iter().filter(|(unit, _)| is_end(unit)) {
        let place = own.units.entry(renamed(unit, far)).or_default();
        changed |= set(place, bag.clone());
    }
    if let Some(bag) = theirs.applications.get(&end.application) {
        let place = own.applications.entry(far.clone()).or_default();
        changed |= set(place, bag.clone());
    }
    changed
}

/// Copies what is known of the secrets that another model has granted to applications of this one.
fn show_secrets(model: &mut Model, uuid: &str, other: Option<&Model>) -> bool {
    let mut granted: BTreeMap<&str, BTreeMap<String, Option<u64>>> = BTreeMap::new();
    for own in model.relations.values() {
        let theirs = other.and_then(|other| counterpart(&model.uuid, own, other));
        let Some((remote, end)) = theirs
            .and_then(|theirs| theirs.remote.as_ref())
            .zip(own.local())
        else {
            continue;
        };
        for secret in other.into_iter().flat_map(|other| other.secrets.values()) {
            if secret.owner != Owner::OtherModel && secret.grants.contains_key(&remote.application)
            {
                let grants = granted.entry(&secret.id).or_default();
                grants.insert(end.application.clone(), Some(own.id));
            }
        }
    }
    let mut changed = false;
    for secret in other.into_iter().flat_map(|other| other.secrets.values()) {
        let name = format!("{uuid}/{}", secret.id);
        let grants = granted.remove(secret.id.as_str()).unwrap_or_default();
        if grants.is_empty() && !model.secrets.contains_key(&name) {
            continue;
        }
        let shown = model
            .secrets
            .entry(name.clone())
            .or_insert_with(|| Secret::new(&name, Owner::OtherModel));
        changed |= set(&mut shown.grants, grants);
        changed |= set(&mut shown.revisions, secret.revisions.clone());
        changed |= set(&mut shown.latest, secret.latest);
    }
    let before = model.secrets.len();
    model.secrets.retain(|name, _| match name.split_once('/') {
        Some((model, id)) if model == uuid => {
            other.is_some_and(|other| other.secrets.contains_key(id))
        }
        _ => true,
    });
    changed || model.secrets.len() != before
}

/// Collects which revisions of this model's secrets the units of a consuming model read.
fn collect_readers(
    model: &Model,
    consumer: &Model,
    readers: &mut BTreeMap<String, BTreeMap<String, Consumer>>,
) {
    for own in model.relations.values() {
        let theirs = counterpart(&model.uuid, own, consumer);
        let Some((remote, end)) = own.remote.as_ref().zip(theirs.and_then(Relation::local)) else {
            continue;
        };
        for (name, secret) in &consumer.secrets {
            let Some(id) = name.strip_prefix(&format!("{}/", model.uuid)) else {
                continue;
            };
            for (unit, consumer) in &secret.consumers {
                if application_of(unit) == end.application {
                    let of_secret = readers.entry(id.to_owned()).or_default();
                    of_secret.insert(renamed(unit, &remote.application), consumer.clone());
                }
            }
        }
    }
}

/// Reads the content of a secret's revision, from the model that owns it.
///
/// # Errors
///
/// If it cannot be read.
pub fn read_secret(model: &Model, paths: &Paths, name: &str, revision: u64) -> Result<Map> {
    let Some((uuid, id)) = name.split_once('/') else {
        return paths.read_secret(name, revision);
    };
    let root = model
        .others
        .get(uuid)
        .context("cannot find the secret's model")?;
    Paths::new(root).read_secret(id, revision)
}
