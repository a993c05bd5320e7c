//! The actions. Each one observes the application once, evaluates the observation in a pure function, and prints a
//! table or JSON.
//!
//! If an action is refused, it fails with the reason but exits with status 0, so that Juju shows the reason instead of
//! a number.

pub mod answer;
pub mod backups;
pub mod client_passwords;
pub mod confirm_data_source;
pub mod failover_history;
pub mod fault_tolerance;
mod gateway;
pub mod import_data;
pub mod pre_check;
pub mod pre_refresh;
pub mod probe;
mod refusals;
pub mod resume_refresh;
pub mod status_detail;
mod support_bundle;
pub mod switchover;
pub mod table;
pub mod topology;
pub mod verify;
mod way_back;

use std::process::ExitCode;

use anyhow::Context as _;
use serde_json::{Map, Value, json};

use crate::{
    begin,
    data::history,
    data::{import_files::ImportState, shut_out},
    observe,
    pods::{self, disruption_budget, name_service},
    relations::publish,
    tls::peer_tls,
    unit::context::Context,
};
use juju::{Environment, HookTools, hook_tools::LogLevel};
use planner::{Intent, Observation};

use self::{
    answer::{Answer, Format, unit_parameter},
    pre_check::Operation,
};

/// Runs an action.
///
/// # Errors
///
/// When the failure of the action cannot be reported to Juju.
pub async fn run(env: Environment, tools: HookTools, name: &str) -> anyhow::Result<()> {
    let result = Box::pin(answer(env, tools.clone(), name)).await;
    if let Err(error) = &result {
        let why = format!("{error:#}");
        tools.action_fail(&why).await?;
        // Not to stderr, which Juju shows next to the reason.
        let line = format!("Action {name} failed: {why}");
        tools.juju_log(LogLevel::Error, &line).await?;
    }
    Ok(())
}

async fn answer(env: Environment, tools: HookTools, name: &str) -> anyhow::Result<()> {
    let parameters = tools
        .action_get()
        .await
        .context("cannot read the parameters")?;
    let format = Format::from_parameters(&parameters).map_err(anyhow::Error::msg)?;
    let mut ctx = begin::run(env, tools.clone())
        .await
        .context("cannot read Juju's state")?;
    let answer = Box::pin(run_action(&mut ctx, name, &parameters)).await?;
    answer.give(&tools, format).await
}

async fn run_action(
    ctx: &mut Context,
    name: &str,
    parameters: &Map<String, Value>,
) -> anyhow::Result<Answer> {
    match name {
        "switchover" => {
            let target = unit_parameter(parameters, "target").map_err(anyhow::Error::msg)?;
            let answer = switchover::run(ctx, target.as_ref()).await?;
            publish::follow_primary(ctx).await;
            Ok(answer)
        }
        "show-topology" => {
            let seen = observe::observe(ctx, Intent::Observe).await;
            let probes = probe::probe(ctx, &seen).await;
            topology::answer(&topology::describe_with_dates(ctx, &seen, &probes).await)
        }
        "verify" => {
            let seen = observe::observe(ctx, Intent::Observe).await;
            let probes = probe::probe(ctx, &seen).await;
            let services = external_findings(ctx, &seen).await;
            verify::answer(&verify::assess(&seen, &probes).with_services(services))
        }
        "status-detail" => {
            let seen = observe::observe(ctx, Intent::Reconcile).await;
            let kept = match &ctx.workload {
                Some(workload) => workload.preserved_sets().await?,
                None => Vec::new(),
            };
            status_detail::answer(&status_detail::of(ctx, &seen, &kept).await)
        }
        "pre-check" => {
            let operation = parameters.get("operation").and_then(Value::as_str);
            let operation = Operation::parse(operation).map_err(anyhow::Error::msg)?;
            let seen = observe::observe(ctx, Intent::Observe).await;
            let probes = probe::probe(ctx, &seen).await;
            pre_check::answer(&pre_check::judge(&seen, &probes, operation))
        }
        "pre-refresh-check" => {
            let seen = observe::observe(ctx, Intent::Observe).await;
            let probes = probe::probe(ctx, &seen).await;
            let mut readiness = pre_refresh::judge(&seen, &probes);
            readiness.way_back = Some(way_back::command(ctx, &seen).await);
            pre_refresh::answer(&readiness)
        }
        "resume-refresh" | "force-refresh-start" => {
            Box::pin(resume_refresh::run(ctx, name, parameters)).await
        }
        "failover-history" => {
            let workload = ctx
                .workload
                .clone()
                .context("cannot read the history: the unit has no storage")?;
            let seen = observe::observe(ctx, Intent::Observe).await;
            failover_history::answer(history::update(&workload, &seen).await.changes)
        }
        "confirm-data-source" => {
            let unit = unit_parameter(parameters, "unit")
                .map_err(anyhow::Error::msg)?
                .context("parameter `unit` is missing")?;
            let empty = parameters.get("empty").and_then(Value::as_bool);
            confirm_data_source::run(ctx, &unit, empty == Some(true)).await
        }
        "create-backup" | "list-backups" | "verify-backup" | "delete-backup" | "restore" => {
            Box::pin(backups::run(ctx, name, parameters)).await
        }
        "create-support-bundle" => Box::pin(support_bundle::run(ctx)).await,
        "import-data" => Box::pin(import_data::run(ctx, parameters)).await,
        "complete-import" => Box::pin(import_data::live::complete(ctx, parameters)).await,
        "cancel-import" => Box::pin(import_data::live::cancel(ctx, parameters)).await,
        "rotate-client-passwords" => {
            let application = parameters.get("application").and_then(Value::as_str);
            match Box::pin(client_passwords::change_passwords(ctx, application)).await {
                Ok(users) if users.is_empty() => {
                    Ok(Answer::new(String::new(), &users)?.failed("no application has a user"))
                }
                Ok(users) => {
                    let text = format!("New passwords for {}\n", users.join(", "));
                    Answer::new(text, &json!({ "users": users }))
                }
                Err(error) => {
                    let why = format!("cannot change the passwords: {error:#}");
                    Ok(Answer::new(String::new(), &json!({ "done": false }))?.failed(why))
                }
            }
        }
        "get-ca-certificate" => {
            let trusted = peer_tls::trusted(ctx)
                .context("there is no certificate: switch TLS on with option `tls`")?;
            let document = json!({ "ca-certificate": trusted });
            Answer::new(trusted, &document)
        }
        other => anyhow::bail!("cannot run action `{other}`: this charm has no such action"),
    }
}

/// Checks what surrounds the members: Kubernetes and its DNS, nodes and zones, and known vulnerabilities.
async fn external_findings(ctx: &Context, seen: &Observation) -> pods::services::Findings {
    let mut found = pods::services::check(ctx, seen).await;
    let changes = observe::package_changes(ctx).await;
    found.advice.extend(verify::vulnerabilities(seen, &changes));
    found.advice.extend(disruption_budget::advice(ctx).await);
    found
        .advice
        .extend(planner::spread::crowded(seen).map(|it| {
            let units: Vec<&str> = it.units.iter().map(planner::UnitName::as_str).collect();
            format!(
                "{it}: it has {}; spread the units with constraints",
                units.join(", ")
            )
        }));
    found
        .wrong
        .extend(shut_out::reason(ctx).await.map(str::to_owned));
    if let Some(workload) = &ctx.workload {
        let trouble = ImportState::current(workload)
            .await
            .and_then(|it| it.trouble);
        found
            .wrong
            .extend(trouble.map(|why| format!("the import does not advance: {why}")));
    }
    found.wrong.extend(name_service::trouble(ctx).await);
    gateway::check(ctx, seen, &mut found).await;
    found
}

/// Verifies the whole application, prints the result and returns 0 for OK, 1 for DEGRADED and 2 for FAIL.
///
/// # Errors
///
/// When Juju's hook tools are not available. Run this through `juju exec --unit`.
pub async fn verify_now(env: Environment) -> anyhow::Result<ExitCode> {
    let ctx = begin::run(env, HookTools::new())
        .await
        .context("cannot read Juju's state; run this through `juju exec --unit NAME -- ./bin/valkey-operator verify`")?;
    let seen = observe::observe(&ctx, Intent::Observe).await;
    let probes = probe::probe(&ctx, &seen).await;
    let services = external_findings(&ctx, &seen).await;
    let verification = verify::assess(&seen, &probes).with_services(services);
    answer::print(&verify::answer(&verification)?.text)?;
    Ok(ExitCode::from(verification.verdict.exit_status()))
}
