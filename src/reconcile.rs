//! Brings this unit to what the application needs. **Read this page first**: nearly every event leads here.
//!
//! ```text
//! observe ──→ plan ──→ check invariants ──→ apply ──┐
//!    ↑                                              │  until nothing is left to do,
//!    └──────────────────────────────────────────────┘  a later hook is needed, or time is up
//!                                                       ↓
//!                         concerns ──→     leader's decisions ──→ databags ──→ next wake-up ──→ statuses
//! ```
//!
//! The [`planner`] makes the decisions; `observe` only reads, and `apply` only acts. Each concern returns [`Note`]s, from
//! which the statuses and the next wake-up are made.

mod gateway;
mod import;
mod outcome;
pub mod pacing;
mod progress;
mod publisher;

use anyhow::Context as _;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::{
    apply,
    data::{self, memory},
    observe,
    pods::{self, name_service, place, rolling_update},
    relations::{backup_store, clients, monitoring, peers, publish, redis},
    settings, status, tls,
    unit::{
        context::Context,
        limits::RECONCILE_LIMIT,
        note::{Note, Recheck},
    },
    users,
};
use juju::ToolError;
use planner::{
    Intent, Observation, Plan, Reason, Step, invariants,
    observation::{Lease, Process},
};

use self::{
    pacing::{Applied, Next, Pacing},
    progress::Progress,
    publisher::Published,
};

/// How a reconcile ended.
pub struct Outcome {
    /// The last observation.
    pub seen: Observation,
    /// The plan that was made from it.
    pub plan: Plan,
}

/// The last step that failed. Its error is shown if time runs out before it succeeds.
struct Failure {
    step: String,
    error: anyhow::Error,
}

/// How observing, planning and applying ended.
enum Settled {
    /// The rest of the reconcile follows.
    Now(Outcome, Option<Failure>),
    /// A new primary was published. The hook ends, so that Juju passes it on.
    Later(Observation),
}

/// Reconciles once: [`Intent::Reconcile`] for nearly all events, [`Intent::Leave`] when the unit loses its storage.
///
/// # Errors
///
/// When a hook tool fails, a plan would break an invariant, or a unit cannot leave without losing data.
pub async fn run(ctx: &mut Context, intent: Intent) -> anyhow::Result<Outcome> {
    run_with(ctx, intent, Vec::new()).await
}

/// As [`run`], with the `notes` of what has come before.
pub(crate) async fn run_with(
    ctx: &mut Context,
    intent: Intent,
    mut notes: Vec<Note>,
) -> anyhow::Result<Outcome> {
    let leaving = intent == Intent::Leave;
    publisher::claim(ctx);
    notes.extend(Box::pin(gateway::prepare(ctx, &intent)).await);
    let (Outcome { mut seen, plan }, failure) = match Box::pin(settle(ctx, &intent)).await? {
        Settled::Now(outcome, failure) => (outcome, failure),
        Settled::Later(seen) => {
            let plan = Plan::Wait(Reason::FailingOver);
            return Ok(Outcome { seen, plan });
        }
    };
    if leaving && plan != Plan::Done {
        return Err(outcome::refusal(&seen.me, &plan, failure));
    }
    if failure.is_some() && !leaving {
        release_locks(ctx, &seen).await;
    }

    // One line for each concern. Trouble with one is logged and does not stop the next one.
    // First what applications wait for after a change of the primary.
    let again = async || observe::observe(ctx, intent.clone()).await;
    let (services, trouble) = pods::services::reconcile(ctx, &seen, again).await;
    notes.extend(trouble);
    if !leaving {
        notes.extend(tls::reconcile(ctx, &seen).await);
    }
    notes.extend(clients::reconcile(ctx, &seen, services).await?);
    notes.extend(redis::reconcile(ctx, &seen, services).await?);
    outcome::remember(ctx, &seen).await;
    if !leaving {
        place::publish(ctx).await;
        notes.extend(users::added::reconcile(ctx, &seen).await);
        notes.extend(Box::pin(gateway::reconcile(ctx, &seen)).await?);
        notes.extend(settings::further::reconcile(ctx, &seen).await);
        notes.extend(settings::manual::check(ctx, &seen).await);
        notes.extend(limit_memory(ctx, &seen).await);
        notes.extend(data::files::reconcile(ctx, &seen).await);
        notes.extend(rolling_update::reconcile(ctx).await);
        notes.extend(name_service::note(ctx).await);
        notes.extend(monitoring::reconcile(ctx).await?);
        notes.extend(Box::pin(import::reconcile(ctx)).await);
        notes.extend(backup_store::reconcile(ctx).await?);
        let warning = observe::warning(ctx).await.filter(|_| seen.leader);
        notes.extend(warning.map(|it| Note::permanent(it.short())));
    }

    // Last, because Juju refuses the whole hook if the leadership moves between a leader's write and the hook's end.
    lead(ctx, &mut seen).await?;
    if ctx.juju.relation.is_some() && !leaving {
        let replacement = users::exposed::replacement(ctx, &seen, &mut notes).await;
        let wanted = replacement.or_else(|| ctx.requested_credentials.clone());
        notes.extend(users::rotation::advance(ctx, wanted).await?);
    }
    let shown_version = ctx.juju.unit_bag.get("server-version").cloned();
    peers::flush(ctx).await?;

    notes.extend(status::of_deployment(ctx, &seen));
    notes.extend(
        tls::deadline(ctx)
            .await
            .map(|at| Note::unshown("a certificate", Recheck::At(at))),
    );
    notes.extend(
        ctx.tools
            .was_deposed()
            .then(|| Note::unshown("the leadership changed", Recheck::Later)),
    );
    let failure = failure.as_ref();
    outcome::schedule(ctx, &seen, &plan, failure, &notes).await;
    outcome::show(ctx, &seen, &plan, failure, &notes, shown_version).await?;
    Ok(Outcome { seen, plan })
}

/// Chooses the memory limit, and gives it to the server if it has changed.
async fn limit_memory(ctx: &mut Context, seen: &Observation) -> Vec<Note> {
    let (notes, has_changed) = memory::reconcile(ctx, seen).await;
    if has_changed && let Err(error) = apply::step(ctx, seen, &Step::ApplySettings).await {
        warn!(error = format!("{error:#}"), "Cannot set the memory limit");
    }
    notes
}

/// Observes, plans and applies until [`Pacing`] says that the rest is for a later hook.
async fn settle(ctx: &mut Context, intent: &Intent) -> anyhow::Result<Settled> {
    let begun = Instant::now();
    let mut pacing = Pacing::new(intent);
    let mut progress = Progress::default();
    let mut failure: Option<Failure> = None;
    // The primary that related applications are known to have.
    let mut published = None;
    let mut early = Published::read(ctx, intent).await;
    let mut holds_lease = false;
    let mut may_move = *intent == Intent::Reconcile;
    while !pacing.exhausted() {
        if !holds_lease && let Some(seen) = Box::pin(early.update(ctx)).await? {
            return Ok(Settled::Later(seen));
        }
        let seen = observe::observe(ctx, intent.clone()).await;
        let plan = planner::plan(&seen);
        invariants::permit(&seen, &plan)
            .map_err(|breach| anyhow::anyhow!("refused to break an invariant: {breach}"))?;
        holds_lease = seen.lease == Lease::Mine || plan.steps().contains(&Step::TakeLease);
        // Before the integrations, so that a new application gets the address that stays.
        if may_move && plan == Plan::Done && Box::pin(publisher::move_primary(ctx, &seen)).await {
            may_move = false;
            continue;
        }
        if let Plan::Act { steps, why } = &plan {
            info!(unit = %seen.me, reason = why, steps = steps.len(), "Plan");
        }
        let failed = apply_steps(ctx, &seen, plan.steps()).await?;
        let applied = Applied::note(&plan, failed, &mut failure);
        if Pacing::waits(&plan, applied) {
            progress.show(ctx, &seen, &plan, failure.as_ref()).await?;
        }
        match pacing.next(&plan, applied, begun.elapsed()) {
            Next::Observe => {}
            Next::Pause(pause) => {
                // Juju passes a new address on only when the hook ends, so a later hook does the waiting.
                let may_end = *intent == Intent::Reconcile && seen.lease != Lease::Mine;
                let has_moved =
                    ctx.juju.unit_bag.contains_key("address") && !peers::know_address(ctx);
                if may_end && has_moved && seen.local.server == Process::Running {
                    return Ok(Settled::Now(Outcome { seen, plan }, failure));
                }
                if may_end && seen.primary() != published {
                    match Box::pin(publish::names_previous_primary(ctx, &seen)).await {
                        Some(true) => return Ok(Settled::Now(Outcome { seen, plan }, failure)),
                        Some(false) => published = seen.primary(),
                        None => {}
                    }
                }
                tokio::time::sleep(pause).await;
                // A unit can take so long to leave that others begin to leave, or are gone.
                if *intent == Intent::Leave {
                    // The others look for this unit at its old address. If this hook fails while the server runs, the
                    // watcher triggers one that publishes the new address.
                    if begun.elapsed() >= RECONCILE_LIMIT
                        && seen.local.server == Process::Running
                        && !peers::know_address(ctx)
                    {
                        return Ok(Settled::Now(Outcome { seen, plan }, failure));
                    }
                    observe::refresh_departing(ctx).await;
                    Box::pin(gateway::pass_on_units(ctx, &seen)).await;
                }
            }
            Next::End => return Ok(Settled::Now(Outcome { seen, plan }, failure)),
        }
    }
    anyhow::bail!("cannot finish: every observation led to another plan, as often as is allowed")
}

/// Applies steps in order; returns the first one that fails.
async fn apply_steps(
    ctx: &mut Context,
    seen: &Observation,
    steps: &[Step],
) -> anyhow::Result<Option<Failure>> {
    for step in steps {
        if let Err(error) = apply::step(ctx, seen, step).await {
            // Without its hook tools the charm cannot observe either: Juju runs the hook again.
            if error.chain().any(<dyn std::error::Error>::is::<ToolError>) {
                return Err(error);
            }
            warn!(unit = %seen.me, %step, error = format!("{error:#}"), "Step failed");
            return Ok(Some(Failure {
                step: step.to_string(),
                error,
            }));
        }
    }
    Ok(None)
}

/// Releases the locks of a unit whose steps fail, so that other units can go on.
async fn release_locks(ctx: &mut Context, seen: &Observation) {
    for step in planner::give_up(seen) {
        // A primary with a full disk cannot delete the membership lease, which then expires.
        if let Err(error) = apply::step(ctx, seen, &step).await {
            warn!(error = format!("{error:#}"), "Cannot {step}");
        }
    }
}

/// Applies the leader's decisions: the bootstrap unit, the rolling-ops lock, where the newest data is.
async fn lead(ctx: &mut Context, seen: &mut Observation) -> anyhow::Result<()> {
    // What this hook writes counts already for what the leader decides in the same commit.
    if let Some(unit) = seen.units.get_mut(&seen.me) {
        unit.data = ctx.juju.mine.clone();
    }
    // The decisions rest on the databags as they were when the hook began.
    seen.leader = ctx.juju.leads_still();
    if ctx.juju.relation.is_none() {
        return Ok(());
    }
    if seen.leader && ctx.option_problem.is_none() {
        ctx.juju.app_wanted.options = Some(serde_json::to_string(&ctx.options)?);
    }
    for step in planner::duties(seen) {
        apply::step(ctx, seen, &step)
            .await
            .context("cannot decide as the leader")?;
    }
    Ok(())
}
