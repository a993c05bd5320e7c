//! Spaces, and the bindings of endpoints to them.
//!
//! Each space is a loopback network, in which every unit has an address with its host number.

use std::net::Ipv4Addr;

use super::model::{DEFAULT_SPACE, Map, Model, Unit};
use super::state::{Engine, State};
use super::{find, network};
use crate::api::Response;

/// Returns a unit's addresses in all spaces.
#[must_use]
pub fn addresses(model: &Model, unit: &Unit) -> Vec<Ipv4Addr> {
    let more = model
        .spaces
        .values()
        .map(|&[second, third]| Ipv4Addr::new(127, second, third, unit.host));
    std::iter::once(model.address(unit)).chain(more).collect()
}

/// Lists the spaces with their subnets.
#[must_use]
pub fn list(model: &Model) -> Response {
    // The subnets of machines and pods are not these loopback networks.
    let subnet = |[second, third]: [u8; 2]| {
        (!model.settings.has_machines()).then(|| format!("127.{second}.{third}.0/24"))
    };
    let mut all = vec![(DEFAULT_SPACE.to_owned(), subnet(model.network))];
    all.extend(
        model
            .spaces
            .iter()
            .map(|(name, network)| (name.clone(), subnet(*network))),
    );
    Response::Spaces(all)
}

/// Adds a space with a free network.
///
/// # Errors
///
/// With a message for the user.
pub fn add(engine: &Engine, state: &mut State, name: &str) -> Result<Response, String> {
    let model = &mut state.model;
    let refuse = |why: &str| Err(format!("cannot add space {name:?}: {why}"));
    let is_word = |word: &str| {
        !word.is_empty()
            && word
                .chars()
                .all(|it| it.is_ascii_lowercase() || it.is_ascii_digit())
    };
    if !name.split('-').all(is_word) {
        return refuse("use lower-case letters and digits, with hyphens between them");
    }
    if name == DEFAULT_SPACE || model.spaces.contains_key(name) {
        return refuse("it exists already");
    }
    if model.settings.has_machines() {
        return refuse(
            "pods and the machines of a driver have only one address; use another model",
        );
    }
    if let Some(unit) = model.units.values().find(|unit| unit.cut) {
        return refuse(&format!("{} is cut off; heal it first", unit.name));
    }
    let (network, listener) =
        network::reserve(&engine.paths.root).map_err(|error| format!("{error:#}"))?;
    model.spaces.insert(name.to_owned(), network);
    state.networks.push(listener);
    Ok(Response::Done)
}

/// Checks that the endpoints and spaces of bindings exist.
///
/// # Errors
///
/// With a message for the user.
pub fn check(model: &Model, charm: &crate::charm::Charm, bindings: &Map) -> Result<(), String> {
    for (endpoint, space) in bindings {
        let metadata = &charm.metadata;
        if !matches!(endpoint.as_str(), "" | "juju-info")
            && !metadata.endpoints.contains_key(endpoint)
            && !metadata.extra_bindings.contains(endpoint)
        {
            return Err(format!(
                "cannot bind {endpoint:?}: the charm has no such endpoint; see its metadata.yaml"
            ));
        }
        if space != DEFAULT_SPACE && !model.spaces.contains_key(space) {
            return Err(format!(
                "cannot bind to space {space:?}: it does not exist; run `juju-local add-space {space}`"
            ));
        }
    }
    Ok(())
}

/// Changes bindings of an application. Its units get `config-changed`, and related ones see the new addresses.
///
/// # Errors
///
/// With a message for the user.
pub fn bind(state: &mut State, name: &str, bindings: Map) -> Result<Response, String> {
    check(
        &state.model,
        &find::application(&state.model, name)?.charm,
        &bindings,
    )?;
    if let Some(application) = state.model.applications.get_mut(name) {
        application.bindings.extend(bindings);
    }
    let units = state.model.units_of(name).into_iter();
    let units: Vec<String> = units.map(|unit| unit.name.clone()).collect();
    for unit in units {
        state.publish_addresses(&unit);
    }
    Ok(Response::Done)
}
