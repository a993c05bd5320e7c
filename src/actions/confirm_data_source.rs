//! Action `confirm-data-source`: a person decides whose data the application uses after an outage.
//!
//! This is the only order that may discard data on purpose. It is therefore refused as long as the charm can continue
//! without it, and it is logged.

use serde::Serialize;

use crate::{
    apply, observe,
    relations::peers,
    unit::context::{Context, unix_now},
};
use juju::hook_tools::LogLevel;
use planner::{Intent, Observation, Step, UnitName, observation::Process};
use workload::Backend as _;

use super::answer::{Answer, with_unit_names};

// Earlier releases had these here.
#[doc(hidden)]
pub use planner::data_source::{Order, decide};

/// The result of the action.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Confirmed<'a> {
    /// Unit whose data the application uses.
    unit: &'a UnitName,
    /// `promoted`, `decided` or `refused`.
    result: &'static str,
    /// What happens next, or why the decision was refused.
    text: String,
}

/// Runs the action.
///
/// # Errors
///
/// When a hook tool fails.
pub async fn run(ctx: &mut Context, unit: &UnitName, empty: bool) -> anyhow::Result<Answer> {
    let seen = observe::observe(ctx, Intent::Observe).await;
    let order = match decide(&seen, unit, empty) {
        Ok(order) => order,
        Err(why) => return refusal(unit, why),
    };
    let decision = if empty {
        format!("{unit} starts with an empty database")
    } else {
        format!("the application uses the data of {unit}")
    };
    let line = format!(
        "Action confirm-data-source: {decision}; data that only missing units have is discarded"
    );
    ctx.tools.juju_log(LogLevel::Warning, &line).await?;
    let (result, text) = match order {
        Order::Promote(to) => {
            let step = Step::Promote { to };
            if let Err(error) = apply::step(ctx, &seen, &step).await {
                return refusal(unit, with_unit_names(&seen, &format!("{error:#}")));
            }
            ("promoted", format!("{unit} is now the primary"))
        }
        Order::Write(bootstrap) => {
            apply::step(ctx, &seen, &Step::NameBootstrapUnit(bootstrap)).await?;
            ("decided", next_steps(&seen, unit))
        }
        Order::Written(_) => ("decided", next_steps(&seen, unit)),
    };
    peers::flush(ctx).await?;
    if *unit == seen.me {
        schedule_hook(ctx, &seen).await?;
    }
    let document = Confirmed {
        unit,
        result,
        text: text.clone(),
    };
    Answer::new(format!("{text}\n"), &document)
}

/// Makes the watcher run a hook after this action. Juju does not notify a unit of its own changes.
pub(super) async fn schedule_hook(ctx: &mut Context, seen: &Observation) -> anyhow::Result<()> {
    if let Some(workload) = &ctx.workload {
        let now = unix_now().to_string();
        let path = workload.layout().wake();
        workload.write(&path, now.as_bytes(), 0o600).await?;
    }
    if seen.local.watch == Process::Stopped {
        apply::step(ctx, seen, &Step::StartWatch).await?;
    }
    Ok(())
}

/// Describes what happens next, and what the user may have to do.
fn next_steps(seen: &Observation, unit: &UnitName) -> String {
    let there = seen.server(unit).is_some() || seen.sentinel(unit).is_some();
    let mut text = if there {
        format!("decided: {unit} becomes the primary within seconds")
    } else {
        format!(
            "decided: {unit} starts as the primary: within seconds if its machine is up, otherwise when it is back"
        )
    };
    let members = seen.members();
    let fence = seen.settings.fence(members.len());
    if fence > 0 {
        use std::fmt::Write as _;
        // Writing to a `String` cannot fail.
        let _ = write!(
            text,
            "; it accepts writes when {fence} of the other {} units are in sync with it: remove units that will not come back with `juju remove-unit --force`",
            members.len().saturating_sub(1)
        );
    }
    text
}

fn refusal(unit: &UnitName, why: String) -> anyhow::Result<Answer> {
    let failure = format!("cannot use the data of {unit}: {why}");
    let document = Confirmed {
        unit,
        result: "refused",
        text: why,
    };
    Ok(Answer::new(String::new(), &document)?.failed(failure))
}
