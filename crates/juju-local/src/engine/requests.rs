//! Handles the requests of the command line.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::api::{ConfigReport, OptionReport, Removal, Removing, Request, Response, Shell};

use super::commit::add_storage;
use super::deploy;
use super::find;
use super::home::Home;
use super::model::{Life, Machine, Model, Unit};
use super::random::random;
use super::relations::{integrate, remove_relation};
use super::resolver::{Resolution, Step};
use super::scheduling::{cancel, exec, expand, operations, run, some_tasks};
use super::state::{Engine, State};
use super::storage::{attach, detach, make_storage, remove_storage, wanted_storage};
use super::{handles, offers, removal, spaces, status, user_secrets};

/// Answers a request of the user.
///
/// # Errors
///
/// With a message for the user.
pub fn answer(engine: &Arc<Engine>, request: Request) -> Result<Response, String> {
    match request {
        Request::Handle(handle) => return handles::handle(engine, handle),
        Request::Deploy(wanted) => return deploy::deploy(engine, &wanted),
        Request::Refresh {
            application,
            path,
            force_units,
            resources,
        } => {
            return deploy::refresh(
                engine,
                &application,
                path.as_deref(),
                force_units,
                &resources,
            );
        }
        _ => {}
    }
    answer_locked(engine, &mut engine.lock(), request)
}

/// Answers a request that is quick enough to hold the lock throughout.
fn answer_locked(engine: &Engine, state: &mut State, request: Request) -> Result<Response, String> {
    refuse_for_pods(&state.model, &request)?;
    let response = match request {
        Request::Status | Request::Storage => {
            return Ok(Response::Status(Box::new(status::report(
                &state.model,
                &engine.paths,
            ))));
        }
        Request::ShowUnit { unit } => {
            return status::show_unit(&state.model, &unit).map(Response::Value);
        }
        Request::GetConfig { application } => return get_config(&state.model, &application),
        Request::Actions { application } => return actions(&state.model, &application),
        Request::Tasks { ids } => return Ok(Response::Tasks(some_tasks(&state.model, &ids)?)),
        Request::Operations { ids } => return operations(&state.model, &ids),
        Request::SetConfig {
            application,
            set,
            reset,
        } => set_config(&mut state.model, &application, &set, &reset)?,
        Request::AddUnit {
            application,
            count,
            attach_storage,
        } => deploy::add_units(&mut state.model, &application, count, &attach_storage)
            .map(Response::Names)?,
        Request::RemoveUnit { units, how } => remove_units(&mut state.model, &units, how)?,
        Request::Scale {
            application,
            units,
            fewer,
            how,
        } => scale(&mut state.model, &application, units, fewer, how)?,
        Request::RemoveApplication { application, how } => {
            remove_application(&mut state.model, &application, how)?
        }
        Request::Run {
            units,
            action,
            parameters,
        } => run(&mut state.model, &units, &action, &parameters)?,
        Request::Exec {
            units,
            applications,
            all,
            command,
        } => exec(&mut state.model, &units, &applications, all, &command)?,
        Request::Spaces => return Ok(spaces::list(&state.model)),
        Request::AddSpace(name) => spaces::add(engine, state, &name)?,
        Request::Bind(application, bindings) => spaces::bind(state, &application, bindings)?,
        Request::StatusLog(unit) => {
            return Ok(Response::StatusLog(
                engine.history.of(one_unit(&state.model, unit)?),
            ));
        }
        Request::Shell(unit) => return shell(engine, &state.model, unit),
        Request::Expose(application, exposed) => expose(&mut state.model, &application, exposed)?,
        Request::CancelTasks { ids } => cancel(&mut state.model, &ids)?,
        Request::Resolved {
            units,
            all,
            no_retry,
        } => resolved(&mut state.model, &units, all, no_retry)?,
        Request::Integrate { endpoints } => integrate(&mut state.model, &endpoints)?,
        Request::RemoveRelation { endpoints, force } => {
            remove_relation(&mut state.model, &endpoints, force)?
        }
        offer @ (Request::Offer { .. } | Request::Admit { .. } | Request::Consume { .. }) => {
            offers::answer(&mut state.model, offer)?
        }
        Request::AddStorage {
            unit,
            name,
            directive,
        } => {
            let count = wanted_storage(&state.model, &unit, &name, &directive)?;
            let made = add_storage(&mut state.model, &unit, &name, count)?;
            make_storage(engine, &state.model)?;
            Response::Names(made)
        }
        Request::AttachStorage { unit, storage } => {
            attach(&mut state.model, &unit, &storage)?;
            Response::Done
        }
        Request::DetachStorage { storage } => detach(&mut state.model, &storage)?,
        Request::RemoveStorage { storage, force } => {
            remove_storage(engine, state, &storage, force)?
        }
        secret => user_secrets::secret(engine, state, secret)?,
    };
    engine.save(state);
    Ok(response)
}

/// Finds a unit by its name, or as `<application>/leader`.
fn one_unit(model: &Model, name: String) -> Result<&Unit, String> {
    let name = expand(model, &[name])?.concat();
    model
        .units
        .get(&name)
        .ok_or_else(|| format!("unit {name:?} not found"))
}

fn shell(engine: &Engine, model: &Model, unit: String) -> Result<Response, String> {
    let unit = one_unit(model, unit)?;
    let name = &unit.name;
    if unit.state != Machine::Up || unit.cut || unit.agent.current == "allocating" {
        return Err(format!(
            "cannot connect to {name}: its machine does not answer; see `juju-local status`"
        ));
    }
    let (shell, directory) = (Path::new("/bin/sh"), engine.paths.agent(name));
    let home = Home::of(engine, model, name);
    let (program, arguments) = match &home {
        Some(home) => home.wrap(shell, &["-c"], &directory),
        None => (shell.to_owned(), vec!["-c".to_owned()]),
    };
    Ok(Response::Shell(Shell {
        program,
        arguments,
        directory,
        tools: engine.paths.tools(name),
        environment: removal::unit_marks(engine, model, name).environment,
        is_here: home.is_none(),
    }))
}

fn expose(model: &mut Model, name: &str, exposed: bool) -> Result<Response, String> {
    let application = model.applications.get_mut(name);
    application
        .ok_or_else(|| format!("application {name:?} not found"))?
        .exposed = exposed;
    Ok(Response::Done)
}

/// Describes the actions of an application.
fn actions(model: &Model, application: &str) -> Result<Response, String> {
    let app = find::application(model, application)?;
    let actions = app.charm.actions.0.iter();
    let map: serde_json::Map<String, Value> = actions
        .map(|(name, action)| (name.clone(), json!(action.description)))
        .collect();
    Ok(Response::Value(Value::Object(map)))
}

/// Refuses what cannot be done to pods.
fn refuse_for_pods(model: &Model, request: &Request) -> Result<(), String> {
    if !model.settings.has_pods() {
        return Ok(());
    }
    match request {
        Request::RemoveUnit { .. } => Err(
            "cannot remove units by name on Kubernetes: name the application and give --num-units"
                .to_owned(),
        ),
        Request::AddStorage { .. }
        | Request::AttachStorage { .. }
        | Request::DetachStorage { .. } => {
            Err("cannot change the storage of a pod: its set decides it at deployment".to_owned())
        }
        _ => Ok(()),
    }
}

fn get_config(model: &Model, name: &str) -> Result<Response, String> {
    let app = find::application(model, name)?;
    let report =
        |default: Option<Value>, set: Option<&Value>, kind: String, description: String| {
            let source = match (set, &default) {
                (Some(_), _) => "user",
                (None, Some(_)) => "default",
                (None, None) => "unset",
            };
            let value = set.cloned().or_else(|| default.clone());
            OptionReport {
                default,
                description,
                source: source.to_owned(),
                kind,
                value,
            }
        };
    let settings = app
        .charm
        .config
        .options
        .iter()
        .map(|(name, option)| {
            let set = app.config.get(name).filter(|value| !value.is_null());
            let kind = option.kind.to_string();
            (
                name.clone(),
                report(
                    option.default.clone(),
                    set,
                    kind,
                    option.description.clone(),
                ),
            )
        })
        .collect();
    let trusted = json!(true);
    let trust = report(
        Some(json!(false)),
        app.trust.then_some(&trusted),
        "bool".to_owned(),
        "Does this application have access to trusted credentials".to_owned(),
    );
    Ok(Response::Config(Box::new(ConfigReport {
        application: name.to_owned(),
        application_config: BTreeMap::from([("trust".to_owned(), trust)]),
        charm: app.charm.metadata.name.clone(),
        settings,
    })))
}

fn set_config(
    model: &mut Model,
    name: &str,
    set: &BTreeMap<String, String>,
    reset: &[String],
) -> Result<Response, String> {
    let app = find::application(model, name)?;
    let mut config = app.config.clone();
    let mut trust = app.trust;
    for option in reset {
        if option == "trust" {
            trust = false;
            continue;
        }
        if !app.charm.config.options.contains_key(option) {
            return Err(format!("unknown option {option:?}"));
        }
        config.shift_remove(option);
    }
    for (option, text) in set {
        if option == "trust" {
            trust = text
                .parse()
                .map_err(|_| format!("option \"trust\" expected bool, got {text:?}"))?;
            continue;
        }
        let value = app
            .charm
            .config
            .parse_text(option, text)
            .map_err(|error| error.to_string())?;
        config.insert(option.clone(), value);
    }
    let (four, twice) = (
        model.variant.is_four(),
        model.settings.second_config_changed,
    );
    let before = match model.applications.get_mut(name) {
        Some(app) => {
            app.trust = trust;
            std::mem::replace(&mut app.config, config)
        }
        None => return Ok(Response::Done),
    };
    for unit in model.units.values_mut() {
        if unit.application != name {
            continue;
        }
        if !set.is_empty() {
            unit.told.before = None;
            let drawn = f64::from(u32::try_from(random() % 1000).unwrap_or_default()) / 1000.0;
            unit.told.twice = four && drawn < twice;
        } else if four {
            // In 4.0 no agent is notified when an option returns to its default.
            unit.told.before.get_or_insert_with(|| before.clone());
        }
    }
    Ok(Response::Done)
}

/// Returns what is said of a unit's storage: kept, removed. 4.0 says nothing.
fn storage_of(model: &Model, unit: &str, destroy: bool) -> (Vec<String>, Vec<String>) {
    if model.variant.is_four() {
        return (Vec::new(), Vec::new());
    }
    let ids: Vec<String> = model
        .storage
        .values()
        .filter(|storage| {
            storage
                .attachment
                .as_ref()
                .is_some_and(|at| at.unit == unit)
        })
        .map(|storage| storage.id.clone())
        .collect();
    if destroy {
        (Vec::new(), ids)
    } else {
        (ids, Vec::new())
    }
}

fn remove_units(model: &mut Model, units: &[String], how: Removal) -> Result<Response, String> {
    let missing: Vec<_> = units
        .iter()
        .filter(|unit| !model.units.contains_key(*unit))
        .collect();
    if let Some(unit) = missing.first() {
        return Err(format!("unit {unit:?} not found"));
    }
    for unit in units.iter().filter_map(|unit| model.units.get(unit)) {
        if unit.principal.is_some() {
            return Err(format!(
                "unit {:?} is a subordinate, to remove use remove-relation. Note: this will remove all units of {:?}",
                unit.name, unit.application
            ));
        }
    }
    let mut removing = Vec::new();
    for unit in units {
        let (detaches, removes) = storage_of(model, unit, how.destroy_storage);
        removal::destroy_unit(model, unit, force_after(model, how), how.destroy_storage);
        removing.push(Removing {
            name: unit.clone(),
            is_application: false,
            units: Vec::new(),
            detaches,
            removes,
        });
    }
    Ok(Response::Removing(removing))
}

/// Gives an application on Kubernetes another number of units: those of the highest numbers go, or new ones come.
fn scale(
    model: &mut Model,
    name: &str,
    units: u32,
    fewer: bool,
    how: Removal,
) -> Result<Response, String> {
    find::application(model, name)?;
    if !model.settings.has_pods() {
        return Err(format!(
            "cannot scale {name:?}: scaling an application is only for Kubernetes; add or remove units"
        ));
    }
    let present: Vec<String> = model
        .units_of(name)
        .iter()
        .map(|unit| unit.name.clone())
        .collect();
    let count = u32::try_from(present.len()).unwrap_or(u32::MAX);
    let target = if fewer {
        count
            .checked_sub(units)
            .ok_or_else(|| format!("cannot remove {units} units of {name:?}: it has {count}"))?
    } else {
        units
    };
    if target > count {
        return deploy::add_units(model, name, target - count, &[]).map(Response::Names);
    }
    let keep = usize::try_from(target).unwrap_or(usize::MAX);
    let going: Vec<String> = present.into_iter().skip(keep).collect();
    if going.is_empty() {
        return Ok(Response::Names(going));
    }
    remove_units(model, &going, how)
}

/// Returns the delay in seconds after which `--force` removes the unit.
fn force_after(model: &Model, how: Removal) -> Option<f64> {
    let wait = if how.no_wait {
        0.0
    } else {
        model.settings.force_wait_seconds
    };
    how.force.then_some(wait)
}

fn remove_application(model: &mut Model, name: &str, how: Removal) -> Result<Response, String> {
    find::application(model, name)?;
    offers::withdraw(model, name, how.force)?;
    let units: Vec<String> = model
        .units_of(name)
        .iter()
        .map(|unit| unit.name.clone())
        .collect();
    let (mut detaches, mut removes) = (Vec::new(), Vec::new());
    for unit in &units {
        let (kept, gone) = storage_of(model, unit, how.destroy_storage);
        detaches.extend(kept);
        removes.extend(gone);
    }
    if let Some(application) = model.applications.get_mut(name) {
        application.life = Life::Dying;
        application.destroy_storage |= how.destroy_storage;
        application.forced |= how.force;
        application.dying_since.get_or_insert(Timestamp::now());
    }
    for relation in model.relations.values_mut() {
        if relation.own(name).is_some() {
            relation.life = Life::Dying;
        }
    }
    if how.force && how.no_wait {
        removal::force_relations_out(model, name);
    }
    if how.force {
        for unit in &units {
            removal::destroy_unit(model, unit, force_after(model, how), how.destroy_storage);
        }
    }
    let name = name.to_owned();
    Ok(Response::Removing(vec![Removing {
        name,
        is_application: true,
        units,
        detaches,
        removes,
    }]))
}

fn resolved(
    model: &mut Model,
    units: &[String],
    all: bool,
    no_retry: bool,
) -> Result<Response, String> {
    let in_error = |model: &Model, name: &str| {
        let flight = model
            .units
            .get(name)
            .and_then(|unit| unit.local.flight.as_ref());
        flight.is_some_and(|flight| flight.step == Step::Pending && flight.process.is_none())
            && model
                .units
                .get(name)
                .is_some_and(|unit| unit.agent.current != "executing")
    };
    let mut wanted = units.to_vec();
    if all {
        wanted = model
            .units
            .keys()
            .filter(|name| in_error(model, name))
            .cloned()
            .collect();
    }
    for name in &wanted {
        if !model.units.contains_key(name) {
            return Err(format!("unit {name:?} not found"));
        }
        if !in_error(model, name) {
            return Err(if model.variant.is_four() {
                "unit is not in error state".to_owned()
            } else {
                format!("unit {name:?} is not in an error state")
            });
        }
    }
    for name in &wanted {
        if let Some(unit) = model.units.get_mut(name) {
            unit.resolution = Some(if no_retry {
                Resolution::Skip
            } else {
                Resolution::Retry
            });
        }
    }
    Ok(Response::Done)
}
