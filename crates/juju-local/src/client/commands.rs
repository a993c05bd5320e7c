//! Commands that send one request to the engine and print little.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context as _, Result, bail};
use clap::CommandFactory as _;
use serde_json::{Map, Value};

use super::arguments::{
    self, AddUnit, Config, Deploy, Refresh, RemoveApplication, RemoveUnit, ScaleApplication, Wait,
};
use super::connect::{Model, unexpected};
use super::output::{self, Document};
use super::wait::{Goal, wait};
use super::{Done, input, offers};
use crate::api::{self, ConfigReport, Removal, Removing, Request, Response};
use crate::limits::{END_TIMEOUT, WAIT_POLL};

fn waits(model: &Model, given: &Wait, goal: &Goal) -> Done {
    if let Some(longest) = given.wait {
        wait(model, goal, longest)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the absolute path of a charm, since the engine works elsewhere.
fn charm_path(given: &Path) -> Result<PathBuf> {
    let path = std::fs::canonicalize(given)
        .with_context(|| format!("cannot find charm {}", given.display()))?;
    crate::charm::check_built(&path)?;
    Ok(path)
}

/// Deploys a charm.
///
/// # Errors
///
/// If the charm or what is given cannot be used, or the wait fails.
pub fn deploy(model: &Model, given: Deploy) -> Done {
    let path = charm_path(&given.path)?;
    let name_in_file = given
        .name
        .clone()
        .map_or_else(|| charm_name(&path, &given.config), Ok)?;
    let request = Request::Deploy(Box::new(api::Deploy {
        config: input::options(&given.config, &name_in_file)?,
        path,
        name: given.name,
        units: given.num_units,
        env: given.env.into_iter().collect(),
        storage: given.storage.into_iter().collect(),
        resources: input::resources(given.resource)?,
        trust: given.trust,
        bindings: bindings(&given.bind),
        force: given.force,
        attach_storage: given.attach_storage,
    }));
    let Response::Deployed {
        application,
        charm,
        revision,
        base,
    } = model.ask_or_begin(&request)?
    else {
        return unexpected();
    };
    output::note(&format!(
        "Located local charm {charm:?}, revision {revision}"
    ));
    output::note(&format!(
        "Deploying {application:?} from local charm {charm:?}, revision {revision} on {base}"
    ));
    waits(model, &given.wait, &Goal::Ready(vec![application]))
}

/// Returns the charm's own name if a file of options needs it to find its section.
fn charm_name(path: &Path, config: &[String]) -> Result<String> {
    if config.iter().all(|option| option.contains('=')) {
        return Ok(String::new());
    }
    if path.is_file() {
        bail!(
            "cannot tell the application's name in the options file: give the name after the charm"
        );
    }
    let charm = crate::charm::Charm::read(path).context("cannot read the charm's name")?;
    Ok(charm.metadata.name)
}

/// Parses words of the form `[ENDPOINT=]SPACE`.
fn bindings(given: &[String]) -> BTreeMap<String, String> {
    let words = given.iter().flat_map(|text| text.split_whitespace());
    words
        .map(|word| word.split_once('=').unwrap_or(("", word)))
        .map(|(endpoint, space)| (endpoint.to_owned(), space.to_owned()))
        .collect()
}

/// Adds a space, also before the first deployment.
///
/// # Errors
///
/// If the engine refuses.
pub fn add_space(model: &Model, name: String) -> Done {
    model.ask_or_begin(&Request::AddSpace(name))?;
    Ok(ExitCode::SUCCESS)
}

/// Binds endpoints to spaces.
///
/// # Errors
///
/// If the engine refuses.
pub fn bind(model: &Model, application: String, given: &[String]) -> Done {
    model.order(&Request::Bind(application, bindings(given)))?;
    Ok(ExitCode::SUCCESS)
}

/// Adds units.
///
/// # Errors
///
/// If the engine refuses, or the wait fails.
pub fn add_unit(model: &Model, given: AddUnit) -> Done {
    let request = Request::AddUnit {
        application: given.application,
        count: given.num_units,
        attach_storage: given.attach_storage,
    };
    let Response::Names(units) = model.ask(&request)? else {
        return unexpected();
    };
    waits(model, &given.wait, &Goal::Ready(units))
}

fn removal(given: &arguments::Removal) -> Removal {
    Removal {
        force: given.force,
        no_wait: given.no_wait,
        destroy_storage: given.destroy_storage,
    }
}

/// Removes units.
///
/// # Errors
///
/// If the engine refuses, or the wait fails.
pub fn remove_unit(model: &Model, given: RemoveUnit) -> Done {
    if let Some(units) = given.num_units {
        let [application] = given.units.as_slice() else {
            bail!("cannot take --num-units with several names; give one application");
        };
        let request = Request::Scale {
            application: application.clone(),
            units,
            fewer: true,
            how: removal(&given.removal),
        };
        return rescale(model, &request, &given.wait);
    }
    let request = Request::RemoveUnit {
        units: given.units.clone(),
        how: removal(&given.removal),
    };
    remove(model, &request, given.units, &given.wait)
}

/// Gives an application another number of units.
///
/// # Errors
///
/// If the engine refuses, or the wait fails.
pub fn scale(model: &Model, given: &ScaleApplication) -> Done {
    let request = Request::Scale {
        application: given.application.clone(),
        units: given.scale,
        fewer: false,
        how: Removal::default(),
    };
    rescale(model, &request, &given.wait)
}

fn rescale(model: &Model, request: &Request, given: &Wait) -> Done {
    match model.ask(request)? {
        Response::Names(units) if units.is_empty() => Ok(ExitCode::SUCCESS),
        Response::Names(units) => waits(model, given, &Goal::Ready(units)),
        Response::Removing(removing) => {
            output::print(&removing.iter().map(removing_text).collect::<String>())?;
            let names = removing.into_iter().map(|one| one.name).collect();
            waits(model, given, &Goal::Gone(names))
        }
        _ => unexpected(),
    }
}

/// Removes an application.
///
/// # Errors
///
/// If the engine refuses, or the wait fails.
pub fn remove_application(model: &Model, given: RemoveApplication) -> Done {
    let request = Request::RemoveApplication {
        application: given.application.clone(),
        how: removal(&given.removal),
    };
    remove(model, &request, vec![given.application], &given.wait)
}

fn remove(model: &Model, request: &Request, names: Vec<String>, given: &Wait) -> Done {
    let Response::Removing(removing) = model.ask(request)? else {
        return unexpected();
    };
    output::print(&removing.iter().map(removing_text).collect::<String>())?;
    waits(model, given, &Goal::Gone(names))
}

/// Says what goes and what becomes of its storage.
fn removing_text(removing: &Removing) -> String {
    let kind = if removing.is_application {
        "application"
    } else {
        "unit"
    };
    let mut text = format!("will remove {kind} {}\n", removing.name);
    for (what, names) in [
        ("remove unit", &removing.units),
        ("remove storage", &removing.removes),
        ("detach storage", &removing.detaches),
    ] {
        for name in names {
            let _ = writeln!(text, "- will {what} {name}");
        }
    }
    text
}

/// Puts other charm files in place.
///
/// # Errors
///
/// If the charm cannot be used, the engine refuses, or the wait fails.
pub fn refresh(model: &Model, given: Refresh) -> Done {
    let request = Request::Refresh {
        application: given.application.clone(),
        path: Some(charm_path(&given.path)?),
        force_units: given.force_units,
        resources: input::resources(given.resource)?,
    };
    let Response::Deployed {
        charm, revision, ..
    } = model.ask(&request)?
    else {
        return unexpected();
    };
    output::note(&format!(
        "Added local charm {charm:?}, revision {revision}, to the model"
    ));
    waits(model, &given.wait, &Goal::Ready(vec![given.application]))
}

/// Replaces a resource. The units get `upgrade-charm`.
///
/// # Errors
///
/// If the file cannot be used, the engine refuses, or the wait fails.
pub fn attach_resource(model: &Model, given: arguments::AttachResource) -> Done {
    model.order(&Request::Refresh {
        application: given.application.clone(),
        path: None,
        force_units: false,
        resources: input::resources(vec![given.resource])?,
    })?;
    waits(model, &given.wait, &Goal::Ready(vec![given.application]))
}

/// Removes machines. Each has a unit, and ends with it.
///
/// # Errors
///
/// If a machine does not exist, the removal is not forced, or the wait fails.
pub fn remove_machine(model: &Model, given: &arguments::RemoveMachine) -> Done {
    let report = super::status::fetch(model)?;
    let mut units = Vec::new();
    for machine in &given.machines {
        let Some((_, unit, _)) = report.units().find(|(.., unit)| unit.machine == *machine) else {
            bail!("machine {machine} not found; a machine is removed with its unit");
        };
        if !given.removal.force {
            bail!(
                "cannot remove machine {machine}: it has unit {unit}; remove the unit, or add --force"
            );
        }
        units.push(unit.clone());
    }
    let request = Request::RemoveUnit {
        units: units.clone(),
        how: removal(&given.removal),
    };
    remove(model, &request, units, &given.wait)
}

/// Grants or withdraws trust.
///
/// # Errors
///
/// If the engine refuses.
pub fn trust(model: &Model, given: arguments::Trust) -> Done {
    model.order(&Request::SetConfig {
        application: given.application,
        set: [("trust".to_owned(), (!given.remove).to_string())].into(),
        reset: Vec::new(),
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Sets whether an application is exposed.
///
/// # Errors
///
/// If the engine refuses.
pub fn expose(model: &Model, application: String, exposed: bool) -> Done {
    model.order(&Request::Expose(application, exposed))?;
    output::note("There is no firewall here: who can reach the units does not change.");
    Ok(ExitCode::SUCCESS)
}

fn two(endpoints: Vec<String>) -> Result<[String; 2]> {
    endpoints
        .try_into()
        .map_err(|_| anyhow::anyhow!("a relation has two ends"))
}

/// Relates two applications.
///
/// # Errors
///
/// If the engine refuses, or the wait fails.
pub fn integrate(model: &Model, endpoints: Vec<String>, given: &Wait) -> Done {
    let mut ends = two(endpoints)?;
    let mut applications = Vec::new();
    for end in &mut ends {
        if end.contains('.') {
            *end = offers::consumed(model, end)?;
        } else {
            applications.extend(end.split(':').next().map(str::to_owned));
        }
    }
    model.order(&Request::Integrate { endpoints: ends })?;
    waits(model, given, &Goal::Ready(applications))
}

/// Removes a relation.
///
/// # Errors
///
/// If the engine refuses.
pub fn remove_relation(model: &Model, endpoints: Vec<String>, force: bool) -> Done {
    model.order(&Request::RemoveRelation {
        endpoints: two(endpoints)?,
        force,
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Shows, sets or resets options.
///
/// # Errors
///
/// If options are both shown and set, or the engine refuses.
pub fn config(model: &Model, given: Config) -> Done {
    let application = given.application;
    let (setting, keys): (Vec<String>, Vec<String>) = given
        .options
        .into_iter()
        .partition(|option| option.contains('='));
    if setting.is_empty() && given.reset.is_empty() && given.file.is_none() {
        return show_config(model, &application, &keys, given.format);
    }
    if let Some(key) = keys.first() {
        bail!("cannot set and retrieve config values simultaneously: {key:?} has no value");
    }
    let mut set = match &given.file {
        Some(file) => input::options_file(file, &application)?,
        None => BTreeMap::new(),
    };
    set.extend(input::options(&setting, &application)?);
    if let Some(key) = given.reset.iter().find(|key| set.contains_key(*key)) {
        bail!("cannot set and reset key {key:?} simultaneously");
    }
    model.order(&Request::SetConfig {
        application,
        set,
        reset: given.reset,
    })?;
    Ok(ExitCode::SUCCESS)
}

fn show_config(model: &Model, application: &str, keys: &[String], form: Document) -> Done {
    let Response::Config(report) = model.ask(&Request::GetConfig {
        application: application.to_owned(),
    })?
    else {
        return unexpected();
    };
    match keys {
        [] => output::document(&report, form)?,
        [key] => output::print(&one_option(&report, key)?)?,
        _ => bail!("can only retrieve a single value, or all values"),
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the bare value of one option with a line end.
fn one_option(report: &ConfigReport, key: &str) -> Result<String> {
    let option = report
        .settings
        .get(key)
        .or_else(|| report.application_config.get(key));
    let option = option.with_context(|| {
        format!(
            "key {key:?} not found in {:?} application config or charm settings.",
            report.application
        )
    })?;
    Ok(match &option.value {
        None | Some(Value::Null) => String::new(),
        Some(Value::String(text)) => format!("{text}\n"),
        Some(value) => format!("{value}\n"),
    })
}

/// Shows units with their databags.
///
/// # Errors
///
/// If a unit is not there.
pub fn show_unit(model: &Model, units: &[String], form: Document) -> Done {
    let mut shown = Map::new();
    for unit in units {
        match model.ask(&Request::ShowUnit { unit: unit.clone() })? {
            // The engine may answer with the unit's name around it or without.
            Response::Value(Value::Object(map)) if map.contains_key(unit) => shown.extend(map),
            Response::Value(value) => drop(shown.insert(unit.clone(), value)),
            _ => return unexpected(),
        }
    }
    output::document(&shown, form)?;
    Ok(ExitCode::SUCCESS)
}

/// Resolves failed hooks.
///
/// # Errors
///
/// If a unit is not in error.
pub fn resolved(model: &Model, units: Vec<String>, all: bool, no_retry: bool) -> Done {
    model.order(&Request::Resolved {
        units,
        all,
        no_retry,
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Prints the completion script for a shell.
///
/// # Errors
///
/// If it cannot be written.
pub fn completion(shell: clap_complete::Shell) -> Done {
    let mut script = Vec::new();
    clap_complete::generate(
        shell,
        &mut arguments::Arguments::command(),
        "juju-local",
        &mut script,
    );
    // In half of its script for Bash, `clap_complete` 4.6 takes the hyphen in the program's name for a subcommand.
    let script = String::from_utf8_lossy(&script).replace("juju__subcmd__local", "juju__local");
    output::print(&script)?;
    Ok(ExitCode::SUCCESS)
}

/// Uses a handle.
///
/// # Errors
///
/// If the engine refuses.
pub fn handle(model: &Model, given: arguments::Handle) -> Done {
    use arguments::Handle as Given;
    let handle = match given {
        Given::Leader { unit } => api::Handle::Leader(unit),
        Given::Freeze { unit } => api::Handle::Freeze(unit),
        Given::Thaw { unit } => api::Handle::Thaw(unit),
        Given::Kill { unit } => api::Handle::Kill(unit),
        Given::Reboot { unit, lose_disk } => api::Handle::Reboot { unit, lose_disk },
        Given::Cut { unit } => api::Handle::Cut(unit),
        Given::Heal { unit } => api::Handle::Heal(unit),
        Given::Variant { version } => api::Handle::Variant(version),
        Given::Setting { settings } if settings.is_empty() => api::Handle::Settings,
        Given::Setting { settings } => api::Handle::Setting(settings.into_iter().collect()),
        Given::Evict { units, now } => api::Handle::Evict { units, now },
        Given::EndPod { unit } => api::Handle::EndPod(unit),
        Given::Pods => api::Handle::Pods,
        Given::ContainerRestart { unit, container } => {
            api::Handle::ContainerRestart { unit, container }
        }
        Given::AgentRestart { unit } => api::Handle::AgentRestart(unit),
        Given::CrashEngine => return crash_engine(model),
    };
    let form = if matches!(handle, api::Handle::Pods) {
        Document::Json
    } else {
        Document::Yaml
    };
    // Settings may be changed before the first deployment.
    if let Response::Value(value) = model.ask_or_begin(&Request::Handle(handle))? {
        output::document(&value, form)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Kills the engine. It cannot answer, so a broken connection means success.
fn crash_engine(model: &Model) -> Done {
    if model.is_running() {
        let _ = model.order(&Request::Handle(api::Handle::CrashEngine));
        until_stopped(model)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Ends everything.
///
/// # Errors
///
/// If the user does not confirm it, or the engine cannot end a process or remove a file.
pub fn destroy(model: &Model, no_prompt: bool) -> Done {
    if !model.exists() {
        output::note(&format!(
            "Nothing to destroy: there is no model in {}",
            model.state().display()
        ));
        return Ok(ExitCode::SUCCESS);
    }
    // A script has nobody who could answer.
    if !no_prompt && std::io::stdin().is_terminal() {
        confirm_destroy(model)?;
    }
    model.destroy()?;
    Ok(ExitCode::SUCCESS)
}

fn confirm_destroy(model: &Model) -> Result<()> {
    let place = model.state().display();
    output::note(&format!(
        "This ends all applications of the model in {place} and deletes their data."
    ));
    write!(std::io::stderr(), "Continue [y/N]? ").context("cannot ask for confirmation")?;
    let mut answer = String::new();
    std::io::stdin()
        .read_line(&mut answer)
        .context("cannot read the confirmation")?;
    if !matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        bail!("not confirmed; the model is unchanged");
    }
    Ok(())
}

fn until_stopped(model: &Model) -> Result<()> {
    let begin = Instant::now();
    while model.is_running() {
        if begin.elapsed() > END_TIMEOUT {
            bail!(
                "cannot end the engine within {} s; its log is in {}",
                END_TIMEOUT.as_secs(),
                model.state().display()
            );
        }
        std::thread::sleep(WAIT_POLL / 10);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removals_report_the_effect_on_units_and_storage() {
        let removing = Removing {
            name: "a".into(),
            is_application: true,
            units: vec!["a/0".into()],
            detaches: vec!["data/0".into()],
            removes: vec!["logs/1".into()],
        };
        let expected = "will remove application a\n- will remove unit a/0\n- will remove storage logs/1\n- will detach storage data/0\n";
        assert_eq!(removing_text(&removing), expected);
    }
}
