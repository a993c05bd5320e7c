//! Offers endpoints to other models, and consumes their offers.

use std::path::Path;

use crate::api::{Request, Response};
use crate::charm::{Endpoint, EndpointRole};

use super::find;
use super::model::Model;
use super::paths::Paths;
use super::remote::{Offer, Saas};

/// Status of a consumed offer that no longer exists.
pub const TERMINATED: &str = "terminated";

/// Returns an offer's URL.
fn url(model: &Model, offer: &str) -> String {
    format!("admin/{}.{offer}", model.name)
}

/// Handles a request about offers.
///
/// # Errors
///
/// With a message for the user.
pub fn answer(model: &mut Model, request: Request) -> Result<Response, String> {
    match request {
        Request::Offer {
            application,
            endpoints,
            name,
        } => offer(model, &application, endpoints, name),
        Request::Admit { offer, consumer } => admit(model, &offer, &consumer),
        Request::Consume {
            offer,
            source,
            alias,
        } => consume(model, &offer, &source, alias),
        _ => Err("cannot answer this request; is the engine of another version?".to_owned()),
    }
}

/// Offers endpoints of an application to other models. Returns the offer's URL.
fn offer(
    model: &mut Model,
    application: &str,
    endpoints: Vec<String>,
    name: Option<String>,
) -> Result<Response, String> {
    let app = find::application(model, application)?;
    for wanted in &endpoints {
        let found = app.charm.metadata.endpoints.get(wanted);
        if found.is_none_or(|found| found.role == EndpointRole::Peer) {
            return Err(format!(
                "application {application:?} has no {wanted:?} relation"
            ));
        }
    }
    let name = name.unwrap_or_else(|| application.to_owned());
    let url = url(model, &name);
    let application = application.to_owned();
    let offer = Offer {
        application,
        endpoints,
    };
    model.offers.insert(name, offer);
    Ok(Response::Names(vec![url]))
}

/// Lets the model in another state directory use an offer of this one.
fn admit(model: &mut Model, offer: &str, consumer: &Path) -> Result<Response, String> {
    if !model.offers.contains_key(offer) {
        let url = url(model, offer);
        return Err(format!("application offer {url:?} not found"));
    }
    let consumer = load(consumer)?;
    model.others.insert(consumer.1.uuid, consumer.0.root);
    Ok(Response::Done)
}

/// Adds an offer of the model in another state directory to this one. Returns its name here.
fn consume(
    model: &mut Model,
    offer: &str,
    source: &Path,
    alias: Option<String>,
) -> Result<Response, String> {
    let (paths, other) = load(source)?;
    let url = url(&other, offer);
    let refused = |why: String| format!("could not consume {url}: {why}");
    let found = other.offers.get(offer);
    let found = found.ok_or_else(|| format!("application offer {url:?} not found"))?;
    let name = alias.unwrap_or_else(|| offer.to_owned());
    crate::charm::names::check_application(&name).map_err(|error| error.to_string())?;
    if model.applications.contains_key(&name) {
        return Err(refused(format!(
            "cannot add saas application {name:?}: local application with same name already exists"
        )));
    }
    if model
        .saas
        .get(&name)
        .filter(|saas| saas.status != TERMINATED)
        .is_some_and(|saas| saas.model != other.uuid || saas.offer != offer)
    {
        return Err(refused(format!(
            "saas application called {name:?} from a different model already exists"
        )));
    }
    let declared = other
        .applications
        .get(&found.application)
        .map(|app| &app.charm.metadata.endpoints);
    let endpoints = declared
        .into_iter()
        .flatten()
        .filter(|(endpoint, _)| found.endpoints.contains(endpoint))
        .map(|(endpoint, facts)| (endpoint.clone(), Endpoint::clone(facts)))
        .collect();
    let saas = Saas {
        model: other.uuid.clone(),
        offer: offer.to_owned(),
        url: format!("local:{url}"),
        endpoints,
        status: "unknown".to_owned(),
    };
    model.saas.insert(name.clone(), saas);
    model.others.insert(other.uuid, paths.root);
    Ok(Response::Names(vec![name]))
}

/// Removes the offers of an application that is being removed.
///
/// # Errors
///
/// If another model uses one, unless it is forced.
pub fn withdraw(model: &mut Model, application: &str, force: bool) -> Result<(), String> {
    let is_used = |name: &String| {
        model.relations.values().any(|relation| {
            let remote = relation.remote.as_ref();
            remote.is_some_and(|remote| remote.number.is_some() && remote.offer == *name)
        })
    };
    let offers = model.offers.iter();
    let mut own = offers.filter(|(_, offer)| offer.application == application);
    let used = own.by_ref().filter(|(name, _)| is_used(name)).count();
    if used > 0 && !force {
        let plural = if used == 1 { "" } else { "s" };
        return Err(format!(
            "cannot destroy application {application:?}: application is used by {used} offer{plural}"
        ));
    }
    model
        .offers
        .retain(|_, offer| offer.application != application);
    Ok(())
}

/// Loads the model in a state directory.
fn load(root: &Path) -> Result<(Paths, Model), String> {
    let paths = Paths::new(root);
    let model = paths.load().map_err(|error| format!("{error:#}"))?;
    let model = model.ok_or_else(|| format!("there is no model in {}", root.display()))?;
    Ok((paths, model))
}
