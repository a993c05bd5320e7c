//! From Juju's event to what the charm does for it: an action, a removal, or a reconcile.

use anyhow::Context as _;
use tokio::sync::Notify;
use tracing::{debug, error, info, warn};

use crate::{
    actions, apply, begin, install, observe, reconcile, removal,
    unit::{
        context::{self, Context, STORAGE},
        logging,
        note::Note,
    },
    users,
};
use juju::{Environment, Event, HookTools, SecretContext, ToolError, hook_tools::SecretRef};
use planner::Intent;
use workload::{Backend as _, Workload, systemd::LogEntry};

/// Handles what Juju dispatched the charm for.
///
/// # Errors
///
/// When the hook must fail, so that Juju runs it again: a hook tool failed, an invariant would break, or going on would
/// lose data.
pub async fn dispatch(env: Environment) -> anyhow::Result<()> {
    let event = env.event();
    let tools = HookTools::new();
    let ended = Notify::new();
    let handled = async {
        let result = log_end(&event, &tools, handle(env, tools.clone(), &event)).await;
        ended.notify_one();
        result
    };
    let (result, ()) = tokio::join!(Box::pin(handled), logging::forward(&tools, &ended));
    result
}

/// Logs how the handling of an event ended. Juju logs an event that led to nothing itself.
async fn log_end(
    event: &Event,
    tools: &HookTools,
    handling: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let begun = tokio::time::Instant::now();
    let result = handling.await;
    let elapsed_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
    let hook_tool_calls = tools.calls();
    match &result {
        Ok(()) if logging::logged_anything() => {
            info!(%event, elapsed_ms, hook_tool_calls, "Event handled");
        }
        Ok(()) => debug!(%event, elapsed_ms, hook_tool_calls, "Event handled"),
        Err(error) => error!(%event, elapsed_ms, error = format!("{error:#}"), "Event failed"),
    }
    result
}

async fn handle(env: Environment, tools: HookTools, event: &Event) -> anyhow::Result<()> {
    match event {
        Event::Unknown(_) | Event::JujuExec => return Ok(()),
        Event::Remove => return Box::pin(removal::remove(env, tools)).await,
        Event::Action(name) => return actions::run(env, tools, name).await,
        _ => {}
    }
    match Box::pin(react(env.clone(), tools.clone(), event)).await {
        // The next leader makes the leader's decisions. The hook tools know now that this unit is not the leader, and
        // everything else still has to be done.
        Err(error) if lost_leadership(&error) => {
            info!(
                reason = format!("{error:#}"),
                "This unit is no longer the leader; reconciling again"
            );
            Box::pin(react(env, tools, event)).await
        }
        result => result,
    }
}

/// Returns whether an error says that this unit is not the leader any more.
fn lost_leadership(error: &anyhow::Error) -> bool {
    error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<ToolError>())
        .any(ToolError::leadership_lost)
}

/// Handles an event once, as the leader or not.
async fn react(env: Environment, tools: HookTools, event: &Event) -> anyhow::Result<()> {
    if let Event::SecretRemove(secret) = event {
        return remove_revision(&tools, secret).await;
    }
    let mut ctx = begin::run(env, tools).await?;
    record_related_endpoints(&ctx).await;
    forward_service_logs(&ctx, event).await;
    match event {
        Event::StorageDetaching(storage) if storage.name == STORAGE => {
            removal::leave(&mut ctx).await
        }
        Event::Stop => {
            let stopped = removal::stop(&mut ctx).await;
            forward_service_logs(&ctx, event).await;
            stopped
        }
        // It would start the server that has just saved its data. The next pod reconciles.
        _ if matches!(&ctx.workload, Some(Workload::Pebble(pebble)) if pebble.is_ending()) => {
            Ok(())
        }
        _ => {
            let notes = prepare(&mut ctx, event).await?;
            reconcile::run_with(&mut ctx, Intent::Reconcile, notes)
                .await
                .map(drop)
        }
    }
}

/// Records which endpoints have relations, so that later runs need not ask for all of them.
async fn record_related_endpoints(ctx: &Context) {
    let Some(workload) = &ctx.workload else {
        return;
    };
    let path = observe::related_endpoints_file(workload);
    if let Some(related) = &ctx.juju.related {
        let related = related.iter().filter(|(_, others)| !others.is_empty());
        let endpoints: Vec<&str> = related.map(|(endpoint, _)| endpoint.as_str()).collect();
        let text = endpoints.join("\n").into_bytes();
        let known = workload.read(&path).await.ok().flatten();
        if known.as_ref() == Some(&text)
            || workload.write(&path, &text, context::PRIVATE).await.is_ok()
        {
            return;
        }
    }
    // Without the file, they ask for all.
    if let Err(error) = workload.remove(&path).await {
        warn!(%error, "Cannot remove the outdated list of related endpoints");
    }
}

/// Brings what runs the processes up to date: the watcher, the installed server, the services, the passwords.
async fn prepare(ctx: &mut Context, event: &Event) -> anyhow::Result<Vec<Note>> {
    let upgraded = matches!(event, Event::UpgradeCharm);
    if upgraded {
        // The watcher would go on as the old program, which the upgrade has replaced.
        apply::stop_charm_services(ctx).await?;
        apply::update_sentinel_settings(ctx).await;
    } else {
        apply::refresh_watch(ctx).await?;
    }
    let missing = install::ensure(ctx, event).await?;
    if let Err(error) = apply::renew_unit_files(ctx, upgraded).await {
        // Running processes are not affected, and each unit file is also written before its next start.
        warn!(
            error = format!("{error:#}"),
            "Cannot update the unit files of systemd"
        );
    }
    users::rotation::apply_users(ctx).await;
    Ok(Vec::from_iter(missing.map(Note::no_server)))
}

/// Removes a revision of a secret that no unit reads any more.
///
/// Juju keeps it otherwise, and tells every new leader about it again.
async fn remove_revision(tools: &HookTools, secret: &SecretContext) -> anyhow::Result<()> {
    let Some(revision) = secret.revision else {
        return Ok(());
    };
    if !tools.is_leader().await? {
        return Ok(());
    }
    let newest = match tools.secret_info_get(SecretRef::Id(&secret.id)).await {
        Ok(info) => info.revision,
        // The secret is gone, with all its revisions.
        Err(error) if error.not_found() => return Ok(()),
        Err(error) => return Err(error).context("cannot read the secret"),
    };
    // Removing the last revision would remove the secret.
    if revision < newest {
        tools
            .secret_remove(&secret.id, Some(revision))
            .await
            .context("cannot remove an old revision of the secret")?;
        info!(revision, "Old revision of a secret removed");
    }
    Ok(())
}

/// Copies into Juju's log what the unit's services logged while no hook ran.
///
/// The journal is only asked in events that do not come in crowds: after a reboot, from the watcher, and every few
/// minutes.
async fn forward_service_logs(ctx: &Context, event: &Event) {
    let is_rare = matches!(
        event,
        Event::Start | Event::ConfigChanged | Event::UpdateStatus | Event::Custom(_)
    );
    let said = match &ctx.workload {
        Some(Workload::Systemd(systemd)) if is_rare => systemd.new_service_logs().await,
        Some(Workload::Pebble(pebble)) => pebble.new_service_logs(),
        _ => return,
    };
    match said {
        Ok(said) => {
            for LogEntry { at, warning, text } in said {
                if warning {
                    warn!(at, "watcher: {text}");
                } else {
                    info!(at, "watcher: {text}");
                }
            }
        }
        Err(error) => warn!(
            error = format!("{error:#}"),
            "Cannot read the services' logs"
        ),
    }
}

/// Prints what the charm observes, what it would do, and why, without doing it.
///
/// # Errors
///
/// When Juju cannot be asked: run it through `juju exec --unit`.
pub async fn explain(env: Environment) -> anyhow::Result<()> {
    let ctx = begin::run(env, HookTools::new()).await.context(
        "cannot ask Juju; run this through `juju exec --unit NAME -- ./bin/valkey-operator plan`",
    )?;
    let seen = observe::observe(&ctx, Intent::Reconcile).await;
    let plan = planner::plan(&seen);
    let document = serde_json::json!({
        "observation": seen,
        "plan": plan,
        "reason": plan.reason().map(ToString::to_string),
        "steps": plan.steps().iter().map(ToString::to_string).collect::<Vec<_>>(),
        "leader-duties": planner::duties(&seen).iter().map(ToString::to_string).collect::<Vec<_>>(),
        "violations": planner::invariants::violations(&seen),
    });
    println!("{}", serde_json::to_string_pretty(&document)?);
    Ok(())
}
