//! Commands that print one table.

use std::process::ExitCode;

use serde::Serialize;
use serde_json::json;

use super::Done;
use super::arguments::ShowStatusLog;
use super::connect::{Model, unexpected};
use super::output::{self, Format};
use super::table::{Table, colours, plain, status};
use crate::api::{Request, Response};

fn print(table: &Table, document: &impl Serialize, format: Format) -> Done {
    match output::as_document(format) {
        Some(form) => output::document(document, form)?,
        None => output::print(&table.render(colours(false, false)))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Lists the current model and those next to it, without starting their engines.
///
/// # Errors
///
/// If the list cannot be written.
pub fn models(current: &Model, format: Format) -> Done {
    let mut table = Table::new(&["Model", "Status", ">Units", "Applications", "Directory"]);
    let mut models = Vec::new();
    for (state, saved) in crate::models::next_to(current.state()) {
        let name = state.file_name().unwrap_or_default().to_string_lossy();
        let mark = if state == current.state() { "*" } else { "" };
        let word = if Model::new(state.clone()).is_running() {
            "available"
        } else {
            "stopped"
        };
        let applications: Vec<String> = saved.applications.into_keys().collect();
        table.row(vec![
            plain(format!("{name}{mark}")),
            status(word),
            plain(saved.units.len().to_string()),
            plain(applications.join(",")),
            plain(state.to_string_lossy()),
        ]);
        models.push(json!({
            "name": format!("admin/{name}"),
            "short-name": name,
            "status": { "current": word },
            "directory": state.to_string_lossy(),
        }));
    }
    let name = current.state().file_name().unwrap_or_default();
    let document = json!({ "models": models, "current-model": name.to_string_lossy() });
    print(&table, &document, format)
}

/// Lists the spaces.
///
/// # Errors
///
/// If the engine cannot be asked.
pub fn spaces(model: &Model, format: Format) -> Done {
    let Response::Spaces(all) = model.ask(&Request::Spaces)? else {
        return unexpected();
    };
    let mut table = Table::new(&["Name", "Subnets"]);
    let mut spaces = Vec::new();
    for (name, subnet) in all {
        let subnets = subnet
            .as_ref()
            .map_or(json!({}), |it| json!({ it: { "type": "ipv4" } }));
        spaces.push(json!({ "name": name, "subnets": subnets }));
        table.row(vec![plain(name), plain(subnet.unwrap_or_default())]);
    }
    print(&table, &json!({ "spaces": spaces }), format)
}

/// Lists the last statuses of a unit.
///
/// # Errors
///
/// If there is no such unit.
pub fn status_log(model: &Model, given: ShowStatusLog) -> Done {
    let Response::StatusLog(mut all) = model.ask(&Request::StatusLog(given.unit))? else {
        return unexpected();
    };
    all.retain(|past| given.kind == "unit" || past.kind == given.kind);
    let last = &all[all.len().saturating_sub(given.count)..];
    let mut table = Table::new(&["Time", "Type", "Status", "Message"]);
    for past in last {
        table.row(vec![
            plain(&past.since),
            plain(&past.kind),
            status(&past.status),
            plain(&past.message),
        ]);
    }
    print(&table, &last, given.format)
}
