//! Makes a replica promotable that has started without Juju, according to the planner's rules.
//!
//! A server starts as not promotable, because its data may be outdated. Once it is in sync, a hook makes it promotable.
//! If all machines reboot while Juju is not available, no hook does this, and no replica could take over from a primary
//! that fails afterwards.

use std::path::Path;

use tracing::info;

use crate::{apply, daemons::offline};
use planner::{self, Plan, Step, invariants};

/// Makes the local server promotable, if a hook would do so now.
///
/// # Errors
///
/// When a hook would not, with the reason, or when the server rejects the setting.
pub async fn run(file: &Path) -> anyhow::Result<()> {
    let known = offline::read(file).await?;
    let workload = known.workload();
    let mut ctx = known.context(workload)?;
    let seen = match offline::observe_all(&mut ctx).await {
        Ok(seen) => seen,
        Err(why) => anyhow::bail!("cannot make the server promotable: {why}"),
    };
    let step = Step::SetPromotable(true);
    let plan = planner::plan(&seen);
    anyhow::ensure!(
        plan.steps().contains(&step),
        "cannot make the server promotable: {}",
        reason(&plan)
    );
    let alone = Plan::Act {
        steps: vec![step.clone()],
        why: "no hook has made the server promotable".to_owned(),
    };
    invariants::permit(&seen, &alone)
        .map_err(|breach| anyhow::anyhow!("refused to break an invariant: {breach}"))?;
    apply::step(&mut ctx, &seen, &step).await?;
    info!("The server may be promoted");
    Ok(())
}

/// Returns what has to happen first.
fn reason(plan: &Plan) -> String {
    match (plan, plan.reason()) {
        (_, Some(reason)) => reason.to_string(),
        (Plan::Act { why, .. }, None) => format!("first: {why}"),
        (_, None) => "there is nothing to do".to_owned(),
    }
}
