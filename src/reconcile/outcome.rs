//! What a reconcile leaves behind: records, the next wake-up, statuses.

use anyhow::Context as _;
use tracing::warn;

use crate::{
    apply,
    daemons::{metrics::Facts, offline},
    data::{backup_files, history, shut_out, stale_primary::StalePrimary},
    settings, status,
    unit::{
        context::{Context, unix_now},
        note::{Note, Recheck},
        schedule::ScheduledReconcile,
    },
};
use juju::hook_tools::{LogLevel, Status, StatusKind};
use planner::{
    Intent, Observation, Plan, Reason, Severity, UnitName, observation::Process,
    peer_data::UnitState,
};
use workload::Backend as _;

use super::{Failure, pacing::left_open};

/// Returns why a unit cannot leave now. The hook fails with it, and Juju runs it again.
pub(super) fn refusal(me: &UnitName, plan: &Plan, failure: Option<Failure>) -> anyhow::Error {
    match (failure, plan.reason()) {
        (Some(failure), _) => failure
            .error
            .context(format!("{me}: removal blocked: cannot {}", failure.step)),
        (None, Some(reason)) => anyhow::anyhow!("{me}: {reason}"),
        (None, None) => anyhow::anyhow!("{me} has not finished leaving in time"),
    }
}

/// Writes down what must be known outside of this hook: changes of the primary, the units, what services may do.
pub(super) async fn remember(ctx: &mut Context, seen: &Observation) {
    if let Some(program) = planner::pause::program_to_publish(seen) {
        ctx.juju.mine.program = Some(program);
    }
    if let Some(workload) = &ctx.workload {
        let history = history::update(workload, seen).await;
        if history.news.is_some() {
            ctx.juju.mine.history = history.news;
        }
        if settings::listener(ctx).await.is_some()
            && let Err(error) = Facts::record(ctx, workload, seen, history.changes.last()).await
        {
            warn!(
                error = format!("{error:#}"),
                "Cannot record what the metrics need to know"
            );
        }
    }
    if let Err(error) = offline::note(ctx).await {
        warn!(
            error = format!("{error:#}"),
            "Cannot record what the server's service needs to know"
        );
    }
    if let Err(error) = apply::record_units(ctx).await {
        warn!(
            error = format!("{error:#}"),
            "Cannot record the units for the watcher"
        );
    }
}

/// Schedules the next reconcile for when no event comes: a problem is looked at again, with growing pauses, until it is
/// gone, and no deadline passes unnoticed.
pub(super) async fn schedule(
    ctx: &Context,
    seen: &Observation,
    plan: &Plan,
    failure: Option<&Failure>,
    notes: &[Note],
) {
    let Some(workload) = &ctx.workload else {
        return;
    };
    let path = workload.layout().wake();
    let texts = |recheck| -> Vec<String> {
        let due = notes.iter().filter(|it| it.recheck == recheck);
        due.map(|it| it.text.clone()).collect()
    };
    let mut own = texts(Recheck::Later);
    let is_blocked = !own.is_empty()
        || plan
            .reason()
            .is_some_and(|reason| reason.severity() == Severity::Blocked);
    own.extend(failure.map(|failure| format!("cannot {}", failure.step)));
    let known = workload.read(&path).await.ok().flatten();
    let known = known.and_then(|bytes| String::from_utf8(bytes).ok());
    let before = known.as_deref().and_then(ScheduledReconcile::read);
    let (before, now) = (before.as_ref(), unix_now());
    let deadlines = notes.iter().filter_map(|it| match it.recheck {
        Recheck::At(time) => Some(time),
        _ => None,
    });
    let deadline = deadlines.min();
    let deadline_in = deadline.map(|at| at.saturating_sub(now));
    let decided_in = [planner::decided_in(seen), deadline_in];
    let decided_in = decided_in.into_iter().flatten().min();
    let changing = Some(texts(Recheck::AtOnce).join("\n")).filter(|it| !it.is_empty());
    let next = match (left_open(seen, plan, own), changing) {
        (Some(open), changing) => {
            let open = format!("{open}\n{}", changing.unwrap_or_default());
            Some(ScheduledReconcile::next(before, &open, decided_in, now))
        }
        (None, Some(changing)) => Some(ScheduledReconcile::at_once(before, &changing, now)),
        (None, None) => deadline.map(ScheduledReconcile::at_deadline),
    };
    let written = match next {
        Some(next) => {
            let text = next.to_string();
            workload.write(&path, text.as_bytes(), 0o600).await
        }
        None => workload.remove(&path).await,
    };
    if let Err(error) = written {
        warn!(error = %error, "Cannot schedule the next reconcile");
    }
    // The planner starts the watcher together with the server. A unit that is blocked before that needs it, too: Juju
    // sends no event when somebody grants a secret, resets an option or installs the server. In a pod, it also decides
    // whether a rolling update goes on.
    let stays = seen.intent == Intent::Reconcile && !seen.mine().dying;
    if (is_blocked || workload.kind().is_pod())
        && stays
        && seen.local.watch == Process::Stopped
        && let Err(error) = apply::start_watch(ctx).await
    {
        warn!(error = format!("{error:#}"), "Cannot start the watcher");
    }
}

/// Sets the statuses of the unit and, as the leader, of the application.
pub(super) async fn show(
    ctx: &Context,
    seen: &Observation,
    plan: &Plan,
    failure: Option<&Failure>,
    notes: &[Note],
    shown_version: Option<String>,
) -> anyhow::Result<()> {
    let leaving = seen.intent == Intent::Leave;
    // No hook may come for long: what is shown now stays.
    let detached = leaving && ctx.juju.mine.state == UnitState::Detached;
    let unit = match (failure, status::without_server(notes)) {
        // The planner knows only that there is no server, not why.
        (_, Some(missing)) => status::with_role(seen, missing),
        (Some(failure), None) if plan.reason().is_none() => status::with_notes(
            status::with_role(seen, status::of_failure(&failure.error)),
            notes,
        ),
        _ if detached => status::of_reason(&Reason::Detached),
        _ if leaving => status::of_reason(&Reason::Leaving),
        _ => {
            let sets = match &ctx.workload {
                Some(workload) => workload.preserved_sets().await.unwrap_or_default(),
                None => Vec::new(),
            };
            let missed = sets.iter().any(StalePrimary::may_be_missed);
            let mut unit = status::after_reconcile(ctx, seen, plan, notes);
            if unit.kind == StatusKind::Active
                && backup_files::is_closed(ctx.workload.as_ref()).await
            {
                unit.kind = StatusKind::Maintenance;
            }
            status::with_preserved(unit, &seen.me, missed)
        }
    };
    let version = async {
        // What runs; before anything does, what is there to be run.
        let runs = seen.server(&seen.me).and_then(|it| it.version.as_ref());
        match runs.or(seen.local.server_version.as_ref()) {
            // Asked of Juju only when it changed: a hook tool costs more than all of the planning.
            Some(version) if shown_version.as_ref() == Some(version) => Ok(()),
            Some(version) => ctx.tools.application_version_set(version).await,
            None => Ok(()),
        }
    };
    // With the last unit the data goes out of sight: the application's status outlives it.
    let away = seen
        .copy_left_on_storage(&ctx.juju.app_wanted)
        .filter(|_| leaving && !detached)
        // Nothing is wrong with an application that is removed, or scaled to zero.
        .map(|copy| Status::new(StatusKind::Waiting, copy.away().to_string()));
    if let Some(away) = &away {
        let line = format!("All units are being removed; {}", away.message);
        ctx.tools.juju_log(LogLevel::Info, &line).await?;
    }
    let application = async {
        match away {
            _ if !seen.leader => Ok(()),
            Some(away) => ctx.tools.status_set_app(&away).await,
            // Also in the hooks after it has left.
            None if ctx.juju.dying => {
                let status = status::of_application_without_leader(ctx, seen);
                ctx.tools.status_set_app(&status).await
            }
            None => {
                let mut status = status::of_application(ctx, seen);
                if let Some(reason) = shut_out::reason(ctx).await {
                    status = status::while_shut_out(&status, reason, notes);
                }
                ctx.tools.status_set_app(&status).await
            }
        }
    };
    let (unit, version, application) =
        tokio::join!(ctx.tools.status_set(&unit), version, application);
    unit.context("cannot set the unit's status")?;
    version.context("cannot set the workload's version")?;
    match application {
        Ok(()) => Ok(()),
        // This unit is no longer the leader; the next one sets the status.
        Err(error) if error.leadership_lost() => Ok(()),
        Err(error) => Err(error).context("cannot set the application's status"),
    }
}
