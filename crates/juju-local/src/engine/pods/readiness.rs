//! Whether a pod is ready, as the probes of a node would find.

use std::path::Path;
use std::time::Instant;

use serde_json::{Value, json};

use crate::limits::FIRST_PROBE;

use super::super::model::Machine;
use super::super::state::Engine;
use super::{Pod, pebble};

/// Returns why a unit's pod is not ready; `None` if it is.
///
/// Pebble's checks count as up until they have failed, so a new pod is ready before its charm has run.
pub fn why_unready(engine: &Engine, name: &str) -> Option<String> {
    let pod = {
        let state = engine.lock();
        let unit = state.model.units.get(name);
        let Some(unit) = unit.filter(|it| it.state == Machine::Up && it.address.is_some()) else {
            return Some("it does not run".to_owned());
        };
        let unchecked = state
            .unchecked
            .get(name)
            .is_some_and(|it| Instant::now() < *it);
        if !unchecked && (unit.local.rebooted || !unit.local.started) {
            return Some("its agent has not run `start`".to_owned());
        }
        Pod::of(&engine.paths, &state.model, name)?
    };
    let mut containers = pod.workloads();
    let is_probed = |socket: &Path| {
        let started = socket.metadata().and_then(|it| it.modified());
        started.is_ok_and(|at| at.elapsed().is_ok_and(|age| age >= FIRST_PROBE))
    };
    containers.find_map(|one| {
        match is_probed(&pod.socket(one)).then(|| pebble::healthy(&pod.socket(one))) {
            None => Some(format!("container {one} is starting")),
            Some(Ok(true)) => None,
            Some(Ok(false)) => Some(format!("a check of container {one} fails")),
            Some(Err(error)) => Some(format!("container {one}: {error:#}")),
        }
    })
}

/// Describes the pod of each unit: its address, and whether it is ready.
pub fn describe(engine: &Engine) -> Value {
    let units: Vec<_> = {
        let state = engine.lock();
        let units = state.model.units.values();
        units.map(|it| (it.name.clone(), it.address)).collect()
    };
    let described = units.into_iter().map(|(name, address)| {
        let why = why_unready(engine, &name);
        let pod = json!({ "address": address, "ready": why.is_none(), "reason": why });
        (name, pod)
    });
    Value::Object(described.collect())
}
