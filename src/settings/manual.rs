//! Finds the settings that people have changed on the running server. They last until its next start.

use std::{collections::BTreeMap, path::Path};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::{
    settings,
    unit::{connections::server_client, context::Context, note::Note},
};
use planner::Observation;
use valkey::configuration::{Allowed, PeerTls, tls_settings};
use workload::{Backend as _, Workload};

/// The settings of a server when the charm saw it for the first time after its start.
#[derive(Debug, Serialize, Deserialize)]
struct Started {
    /// ID of the server process.
    run_id: String,
    /// All settings except passwords.
    settings: BTreeMap<String, String>,
}

/// Parts of the names of settings that change during normal operation, and not by hand.
const OPERATIONAL: [&str; 13] = [
    valkey::durable::STATEMENT,
    valkey::durable::REQUEST,
    "auth",
    "pass",
    "user",
    "slave",
    "master",
    "replicaof",
    "replica-priority",
    "min-replicas",
    "appendonly",
    "import-mode",
    // The older name of `busy-reply-threshold`.
    "lua-time-limit",
];

/// Returns the names of settings that were changed since the server started and that no option resets.
async fn changed_settings(ctx: &Context) -> anyhow::Result<Vec<String>> {
    let workload = ctx.workload.as_ref().context("there is no storage")?;
    let server = server_client(&ctx.juju.address, ctx.require_credentials()?).await?;
    let run_id = server.info().await?.run_id;
    let managed = settings::wanted(ctx).await.runtime;
    let given = ctx.options.further.live();
    let path = Path::new("");
    let peers = PeerTls {
        authorities: path.into(),
        client_file: path.into(),
        on: true,
    };
    let of_tls = tls_settings(path, Some(&peers), None, 0);
    let is_operational = |name: &str| {
        of_tls.iter().any(|(it, _)| *it == name)
            // The watcher lifts `maxmemory` while clients are blocked.
            || matches!(name, "port" | "maxmemory")
            || Allowed::named(name).is_some_and(|it| given.contains_key(it.name))
            || OPERATIONAL.iter().any(|part| name.contains(part))
    };
    let mut now = server.config_get(&["*"]).await?;
    now.retain(|name, _| !is_operational(name) && !managed.contains_key(name));
    match started(workload).await {
        Some(started) if started.run_id == run_id => Ok(differing(&started.settings, &now)),
        _ => {
            let started = Started {
                run_id,
                settings: now,
            };
            let path = workload.layout().server_settings();
            workload
                .write(&path, &serde_json::to_vec(&started)?, 0o600)
                .await?;
            Ok(Vec::new())
        }
    }
}

async fn started(workload: &Workload) -> Option<Started> {
    let path = workload.layout().server_settings();
    let bytes = workload.read(&path).await.ok().flatten()?;
    serde_json::from_slice(&bytes).ok()
}

/// Returns the names of settings whose values differ. A setting that only exists on one side has gained or lost an
/// option.
fn differing(before: &BTreeMap<String, String>, now: &BTreeMap<String, String>) -> Vec<String> {
    now.iter()
        .filter(|(name, value)| before.get(*name).is_some_and(|before| before != *value))
        .map(|(name, _)| name.clone())
        .collect()
}

/// Returns what the status says about changed settings.
pub async fn check(ctx: &Context, seen: &Observation) -> Option<Note> {
    if !seen.is_working_member() {
        return None;
    }
    let changed = changed_settings(ctx).await.unwrap_or_else(|error| {
        warn!(
            error = format!("{error:#}"),
            "Cannot check for changed settings"
        );
        Vec::new()
    });
    let names = changed.join(", ");
    (!changed.is_empty()).then(|| {
        Note::problem(format!(
            "set by hand until the server's next start: {names}"
        ))
    })
}
