//! Adds and removes relations on request of the user.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::Response;
use crate::charm;

use super::find;
use super::model::{Endpoint, Life, Model, Relation};
use super::remote::Remote;

/// An endpoint that the user may mean.
struct Candidate {
    application: String,
    name: String,
    interface: String,
    role: charm::EndpointRole,
    limit: Option<u64>,
}

/// Returns the endpoints that `application[:endpoint]` may mean; peers are none.
fn candidates(model: &Model, text: &str) -> Result<Vec<Candidate>, String> {
    let (application, endpoint) = match text.split_once(':') {
        Some((application, endpoint)) => (application, Some(endpoint)),
        None => (text, None),
    };
    let saas = model.saas.get(application);
    let declared = match saas {
        Some(saas) => &saas.endpoints,
        None => {
            &find::application(model, application)?
                .charm
                .metadata
                .endpoints
        }
    };
    let mut found: Vec<Candidate> = declared
        .iter()
        .filter(|(name, end)| {
            end.role != charm::EndpointRole::Peer
                && endpoint.is_none_or(|wanted| wanted == name.as_str())
        })
        .map(|(name, end)| Candidate {
            application: application.to_owned(),
            name: name.clone(),
            interface: end.interface.clone(),
            role: end.role,
            limit: end.limit,
        })
        .collect();
    if saas.is_none() && endpoint.is_none_or(|wanted| wanted == "juju-info") {
        found.push(Candidate {
            application: application.to_owned(),
            name: "juju-info".to_owned(),
            interface: "juju-info".to_owned(),
            role: charm::EndpointRole::Provider,
            limit: None,
        });
    }
    match (found.is_empty(), endpoint) {
        (true, Some(endpoint)) => Err(format!(
            "application {application:?} has no {endpoint:?} relation"
        )),
        _ => Ok(found),
    }
}

/// Relates two endpoints.
///
/// # Errors
///
/// If none or several pairs of endpoints fit, or the limit of one is reached.
pub fn integrate(model: &mut Model, ends: &[String; 2]) -> Result<Response, String> {
    let [one, other] = [candidates(model, &ends[0])?, candidates(model, &ends[1])?];
    let mut pairs = Vec::new();
    for left in &one {
        for right in &other {
            let fits = left.interface == right.interface && left.role != right.role;
            if fits && left.application != right.application {
                let left_first = left.role == charm::EndpointRole::Provider;
                pairs.push(if left_first {
                    (left, right)
                } else {
                    (right, left)
                });
            }
        }
    }
    let explicit: Vec<_> = pairs
        .iter()
        .filter(|(provider, _)| provider.name != "juju-info")
        .collect();
    let (provider, requirer) = match (explicit.as_slice(), pairs.as_slice()) {
        ([only], _) => **only,
        ([], [only]) => *only,
        ([], []) => return Err("no relations found".to_owned()),
        (several, all) => {
            let several: Vec<_> = if several.is_empty() {
                all.iter().collect()
            } else {
                several.to_vec()
            };
            let shown: Vec<_> = several
                .iter()
                .map(|(p, r)| {
                    format!(
                        "\"{}:{} {}:{}\"",
                        p.application, p.name, r.application, r.name
                    )
                })
                .collect();
            return Err(format!(
                "ambiguous relation: {:?} could refer to {}",
                ends.join(" "),
                shown.join("; ")
            ));
        }
    };
    for end in [provider, requirer] {
        if is_full(model, &end.application, &end.name, end.limit) {
            let tail = if model.variant.is_four() {
                ""
            } else {
                " (quota limit exceeded)"
            };
            return Err(format!(
                "establishing a new relation for {}:{} would exceed its maximum relation limit of {}{tail}",
                end.application,
                end.name,
                end.limit.unwrap_or_default()
            ));
        }
    }
    let remote = match (
        model.saas.get(&provider.application),
        model.saas.get(&requirer.application),
    ) {
        (Some(_), Some(_)) => {
            return Err("providing more than one remote endpoints not supported".to_owned());
        }
        (Some(saas), None) => Some((provider, saas)),
        (None, Some(saas)) => Some((requirer, saas)),
        (None, None) => None,
    };
    let remote = remote.map(|(end, saas)| Remote {
        model: saas.model.clone(),
        application: end.application.clone(),
        offer: saas.offer.clone(),
        number: None,
        ended: false,
    });
    let end = |candidate: &Candidate| Endpoint {
        application: candidate.application.clone(),
        name: candidate.name.clone(),
        interface: candidate.interface.clone(),
    };
    let endpoints = vec![end(provider), end(requirer)];
    check_new(model, &endpoints).map_err(|why| {
        format!(
            "cannot add relation \"{}:{} {}:{}\": {why}",
            provider.application, provider.name, requirer.application, requirer.name
        )
    })?;
    add_relation(model, endpoints, remote);
    Ok(Response::Done)
}

/// Checks that there is no such relation yet, and that one between units on the same machine has a subordinate end.
fn check_new(model: &Model, ends: &[Endpoint]) -> Result<(), &'static str> {
    let is_subordinate = |end: &Endpoint| {
        let application = model.applications.get(&end.application);
        application.is_some_and(|app| app.charm.metadata.subordinate)
    };
    let mut present = model.relations.values();
    if present.any(|relation| relation.endpoints == ends) {
        return Err("relation already exists");
    }
    if is_contained(model, ends) && !ends.iter().any(is_subordinate) {
        return Err("container scoped relation requires at least one subordinate application");
    }
    Ok(())
}

/// Returns whether an endpoint has as many relations as it may have.
#[must_use]
pub fn is_full(model: &Model, application: &str, endpoint: &str, limit: Option<u64>) -> bool {
    let present = model.relations.values().filter(|relation| {
        let own = relation.own(application);
        own.is_some_and(|own| own.name == endpoint)
    });
    let present = u64::try_from(present.count()).unwrap_or(u64::MAX);
    limit.is_some_and(|limit| present >= limit)
}

/// Returns whether one of two endpoints sees only units on the same machine. Then this holds for the relation.
fn is_contained(model: &Model, ends: &[Endpoint]) -> bool {
    ends.iter().any(|end| {
        let application = model.applications.get(&end.application);
        let declared = application.and_then(|app| app.charm.metadata.endpoints.get(&end.name));
        declared.is_some_and(|end| end.scope == charm::Scope::Container)
    })
}

/// Adds a relation; `remote` is its other side if that is in another model.
pub fn add_relation(model: &mut Model, endpoints: Vec<Endpoint>, remote: Option<Remote>) {
    let id = model.next_relation;
    model.next_relation += 1;
    let relation = Relation {
        id,
        container: is_contained(model, &endpoints),
        endpoints,
        life: Life::Alive,
        scope: BTreeSet::new(),
        untold: BTreeMap::new(),
        units: BTreeMap::new(),
        applications: BTreeMap::new(),
        remote,
    };
    model.relations.insert(id, relation);
}

/// Marks a relation as no longer wanted. With `force`, it is deleted at once, and no hook runs.
///
/// # Errors
///
/// If there is none, or several.
pub fn remove_relation(
    model: &mut Model,
    ends: &[String; 2],
    force: bool,
) -> Result<Response, String> {
    for end in ends {
        candidates(model, end)?;
    }
    let means = |relation: &Relation, text: &str| {
        let (application, endpoint) = text.split_once(':').unwrap_or((text, ""));
        let own = relation.own(application);
        own.is_some_and(|own| endpoint.is_empty() || own.name == endpoint)
    };
    let found: Vec<u64> = model
        .relations
        .values()
        .filter(|relation| !relation.is_peer() && ends.iter().all(|end| means(relation, end)))
        .map(|relation| relation.id)
        .collect();
    let [id] = found.as_slice() else {
        let shown = ends.join(" ");
        return Err(if found.is_empty() {
            format!("relation {shown:?} not found")
        } else {
            format!("{shown:?} could refer to several relations; name the endpoints")
        });
    };
    if force {
        model.force_out(*id);
    } else if let Some(relation) = model.relations.get_mut(id) {
        relation.life = Life::Dying;
    }
    Ok(Response::Done)
}
