//! Gives the running server the further settings from the options, and resets those that were removed.
//!
//! They are no step of the planner: one that the server refuses must not hold up anything else.

use std::collections::BTreeSet;

use anyhow::Context as _;
use tracing::{debug, warn};

use crate::unit::{
    connections::server_client,
    context::{Context, PRIVATE, shown},
    note::Note,
};
use planner::{
    Observation,
    further_settings::{Change, changes},
};
use valkey::configuration::Allowed;
use workload::{Backend as _, Workload};

/// Applies the settings, and returns a note for each one that this unit's server does not take.
pub(crate) async fn reconcile(ctx: &Context, seen: &Observation) -> Vec<Note> {
    if ctx.option_problem.is_some() || seen.server(&seen.me).is_none_or(|it| it.loading.is_some()) {
        return Vec::new();
    }
    apply(ctx).await.unwrap_or_else(|error| {
        warn!(
            error = format!("{error:#}"),
            "Cannot apply the further settings"
        );
        vec![Note::problem("cannot apply option `server-settings`: see the log").until_solved()]
    })
}

async fn apply(ctx: &Context) -> anyhow::Result<Vec<Note>> {
    let workload = ctx.require_workload()?;
    let (given, applied) = (ctx.options.further.live(), recorded(&workload).await);
    let all: BTreeSet<String> = given.keys().chain(&applied).cloned().collect();
    if all.is_empty() {
        return Ok(Vec::new());
    }
    // First, so that an interrupted hook leaves no setting that is never reset.
    record(&workload, all.clone()).await?;
    let server = server_client(&ctx.juju.address, ctx.require_credentials()?).await?;
    let version = server
        .info()
        .await?
        .version
        .context("the server does not report its version")?;
    // The name of a buffer limit includes the class of clients.
    let names: Vec<&str> = all
        .iter()
        .filter_map(|name| name.split(' ').next())
        .collect();
    let running = server.config_get(&names).await?;
    let mut notes = Vec::new();
    for (name, change) in changes(&given, &applied, &running) {
        let Some(setting) = Allowed::named(name) else {
            continue;
        };
        let value = match change {
            Change::Set(value) => value,
            Change::Reset => setting.default_in(version),
            Change::Unknown => {
                notes.push(format!(
                    "cannot use setting {name}: it needs Valkey {}, and this is {version}",
                    setting.since
                ));
                continue;
            }
        };
        debug!(name, value, "Changing a setting");
        if let Err(error) = server.config_set(&[(name, value)]).await {
            let Some(why) = error.refusal().filter(|_| !error.is_busy()) else {
                return Err(error.into());
            };
            let why = why.split_once(" - ").map_or(why, |(_, cause)| cause);
            notes.push(format!("cannot use setting {name}: {}", shown(why)));
        }
    }
    record(&workload, given.into_keys().collect()).await?;
    Ok(notes.into_iter().map(Note::rejected).collect())
}

async fn recorded(workload: &Workload) -> BTreeSet<String> {
    let file = workload.read(&workload.layout().further_settings()).await;
    file.ok()
        .flatten()
        .and_then(|it| serde_json::from_slice(&it).ok())
        .unwrap_or_default()
}

/// Records which settings the server has from the charm.
pub(crate) async fn record(workload: &Workload, names: BTreeSet<String>) -> anyhow::Result<()> {
    if names != recorded(workload).await {
        let path = workload.layout().further_settings();
        workload
            .write(&path, &serde_json::to_vec(&names)?, PRIVATE)
            .await?;
    }
    Ok(())
}
