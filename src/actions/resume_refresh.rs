//! Actions `resume-refresh` and `force-refresh-start`: a person lets the next unit of a refresh go.

use anyhow::{Context as _, bail, ensure};
use serde_json::{Map, Value, json};

use crate::{observe, pods::rolling_update::Pods, relations::peers, unit::context::Context};
use juju::hook_tools::LogLevel;
use kubernetes::Session;
use planner::{
    Intent,
    pause::{self, Refresh},
    peer_data::Resumed,
    refresh,
    rollout::{Hold, Order, Rollout, Verdict},
};

use super::{answer::Answer, confirm_data_source::schedule_hook};

/// What a person has asked for.
#[derive(Debug, Clone, Copy)]
struct Wish {
    /// Whether the next unit goes although other units are missing.
    forced: bool,
    /// The parameter that would force it.
    to_force: &'static str,
}

/// Runs the action with this name.
///
/// # Errors
///
/// If no refresh waits, or if other units are missing and the parameters do not allow that.
pub async fn run(
    ctx: &mut Context,
    name: &str,
    parameters: &Map<String, Value>,
) -> anyhow::Result<Answer> {
    let is_off = |name: &str| parameters.get(name) == Some(&Value::Bool(false));
    ensure!(
        !is_off("check-compatibility"),
        "cannot skip check-compatibility: an older Valkey cannot read the data; provide the version that the status names"
    );
    let to_force = if name == "resume-refresh" {
        "check-health-of-refreshed-units"
    } else {
        "run-pre-refresh-checks"
    };
    let wish = Wish {
        forced: is_off(to_force),
        to_force,
    };
    let next = match Pods::of(ctx) {
        Some(pods) => Box::pin(of_pods(&pods, wish)).await?,
        None => of_this_unit(ctx, wish).await?,
    };
    let level = if wish.forced {
        LogLevel::Warning
    } else {
        LogLevel::Info
    };
    let text = format!("The refresh goes on with {next}");
    ctx.tools
        .juju_log(level, &format!("Action {name}: {text}"))
        .await?;
    Answer::new(
        format!("{text}\n"),
        &json!({ "unit": next, "forced": wish.forced }),
    )
}

fn refusal(obstacle: impl std::fmt::Display, wish: Wish) -> anyhow::Error {
    anyhow::anyhow!(
        "{obstacle}; to go on all the same, which can stop writes, run this again with {}=false",
        wish.to_force
    )
}

/// Releases the next pod, and returns its unit.
async fn of_pods(pods: &Pods<'_>, wish: Wish) -> anyhow::Result<String> {
    let mut before = Verdict::Idle;
    let amend = |rollout: &mut Rollout| {
        before = rollout.verdict();
        if let Verdict::Hold(pod, hold) = &before
            && (wish.forced || matches!(hold, Hold::Paused(_)))
        {
            let (pod, forced) = (*pod, wish.forced);
            rollout.order = Some(Order { pod, forced });
        }
    };
    let mut session = Session::open(&pods.access).await?;
    let application = pods.application;
    match pods.steer(&mut session, amend).await {
        Err(error) if error.is_forbidden() => {
            bail!("cannot steer a refresh without `juju trust {application} --scope=cluster`")
        }
        other => other?.context("Kubernetes is changing the pods; run this again")?,
    };
    match before {
        Verdict::Idle => bail!("no refresh is in progress"),
        Verdict::Hold(_, hold @ Hold::Missing(_)) if !wish.forced => Err(refusal(hold, wish)),
        Verdict::Hold(next, _) => Ok(format!("{application}/{next}")),
        Verdict::Release(next) => {
            bail!("nothing waits: the pod of {application}/{next} is being replaced")
        }
    }
}

/// Lets this unit restart, and returns its name.
async fn of_this_unit(ctx: &mut Context, wish: Wish) -> anyhow::Result<String> {
    let seen = observe::observe(ctx, Intent::Observe).await;
    let me = &seen.me;
    let Some(Refresh { number, .. }) = Refresh::pending(&seen) else {
        bail!("{me} waits for no refresh; run this on the unit that `juju status` names");
    };
    if !wish.forced {
        if let Some(obstacle) = refresh::obstacle(&seen) {
            return Err(refusal(obstacle, wish));
        }
        ensure!(
            pause::paused(&seen).is_some(),
            "nothing waits: {me} restarts in its turn"
        );
    }
    let forced = wish.forced;
    ctx.juju.mine.resumed = Some(Resumed { number, forced });
    peers::flush(ctx).await?;
    schedule_hook(ctx, &seen).await?;
    Ok(me.to_string())
}
