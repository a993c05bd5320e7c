//! The pre-start check of the server's service. It decides without Juju whether the server may start, and in which
//! role.
//!
//! systemd runs it before every start that no hook has decided: when the machine boots, or after a crash. The check
//! reads the state that the last hook has written, observes everything else again, and asks the planner, as a hook
//! would. The server only becomes the primary if a hook would allow that, too. As long as too little is known, the
//! check waits. After a time limit it fails, and systemd tries again.

use std::path::Path;

use tokio::time::{Instant, sleep};
use tracing::info;

use crate::unit::backoff::Backoff;
use crate::{
    apply,
    daemons::offline,
    unit::{
        context::Context,
        limits::{POLL_MAX, POLL_MIN, PRE_START_LIMIT},
    },
};
use planner::{self, Observation, Plan, Step, invariants};

/// Decides in which role the server may start, and writes its configuration accordingly.
///
/// # Errors
///
/// When the server must not start, or when there is no decision in time.
pub async fn run(file: &Path) -> anyhow::Result<()> {
    let known = offline::read(file).await?;
    let workload = known.workload();
    // No observation is needed here, because the hook that gave the permit has just made one.
    if workload.take_permit() {
        info!("A hook has permitted the start");
        return Ok(());
    }
    let mut ctx = known.context(workload.clone())?;
    let deadline = Instant::now() + PRE_START_LIMIT;
    let mut last_reason = String::new();
    let mut backoff = Backoff::new(POLL_MIN, POLL_MAX);
    while Instant::now() < deadline {
        let observed = offline::observe_all(&mut ctx).await;
        if workload.take_permit() {
            info!("A hook has permitted the start");
            return Ok(());
        }
        let why = match observed {
            Err(why) => why,
            Ok(seen) => match decide(&seen) {
                Decision::Start(steps, why) => {
                    start(&mut ctx, &seen, &steps).await?;
                    info!(reason = why, "The server may start");
                    return Ok(());
                }
                Decision::Promote(step, why) => match apply::step(&mut ctx, &seen, &step).await {
                    Ok(_) => why,
                    Err(error) => format!("{error:#}"),
                },
                Decision::Wait(why) => why,
            },
        };
        if why != last_reason {
            info!(reason = why, "Waiting");
            last_reason = why;
        }
        sleep(backoff.pause()).await;
    }
    anyhow::bail!(
        "the server does not start: there was no decision within {} s: {last_reason}",
        PRE_START_LIMIT.as_secs()
    )
}

/// The result of the pre-start check.
#[derive(Debug, PartialEq, Eq)]
enum Decision {
    /// Start the server, with these steps.
    Start(Vec<Step>, String),
    /// Promote a replica first.
    Promote(Step, String),
    /// Wait and observe again.
    Wait(String),
}

/// Returns the part of the planner's decision that is possible without Juju.
fn decide(seen: &Observation) -> Decision {
    // A member has an identity file next to its data. If it is missing, the storage is not mounted yet.
    if seen.local.identity.is_none() {
        return Decision::Wait("the data is missing: is the storage mounted?".to_owned());
    }
    let plan = planner::plan_start(seen);
    if let Err(breach) = invariants::permit(seen, &plan) {
        return Decision::Wait(format!("refused to break an invariant: {breach}"));
    }
    match plan {
        Plan::Act { steps, why } => match steps.as_slice() {
            [step @ (Step::Promote { .. } | Step::CompleteSwitchover { .. })] => {
                Decision::Promote(step.clone(), why)
            }
            _ if steps.iter().all(is_local) && steps.iter().any(is_start) => {
                Decision::Start(steps, why)
            }
            // Sentinel's own service starts Sentinel.
            _ => Decision::Wait(why),
        },
        other => Decision::Wait(
            other
                .reason()
                .map_or_else(|| "there is no decision".to_owned(), ToString::to_string),
        ),
    }
}

fn is_start(step: &Step) -> bool {
    matches!(step, Step::StartServer { .. })
}

fn is_local(step: &Step) -> bool {
    is_start(step) || matches!(step, Step::ClaimData { .. } | Step::PreserveData)
}

/// Applies the steps, except for the start itself, which systemd performs.
async fn start(ctx: &mut Context, seen: &Observation, steps: &[Step]) -> anyhow::Result<()> {
    for step in steps {
        if let Step::StartServer {
            follow,
            min_replicas,
            load,
        } = step
        {
            apply::prepare_server(ctx, follow.as_deref(), *min_replicas, *load).await?;
        } else {
            apply::step(ctx, seen, step).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use planner::fixture::seen;

    /// Describes the decision in one line.
    fn shown(seen: &Observation) -> String {
        match decide(seen) {
            Decision::Start(steps, _) => {
                let steps: Vec<String> = steps.iter().map(ToString::to_string).collect();
                format!("start: {}", steps.join("; "))
            }
            Decision::Promote(step, _) => format!("first: {step}"),
            Decision::Wait(why) => format!("wait: {why}"),
        }
    }

    #[test]
    fn without_juju_a_server_starts_only_in_the_role_that_the_planner_allows() {
        for (cluster, expected) in [
            (
                "me=0 clean 0:Ps 1:R 2:R",
                "start: start the server as primary",
            ),
            (
                "me=1 0:P 1:Rs 2:R",
                "start: start the server as a replica of 10.0.0.0",
            ),
            // Another primary was elected in the meantime.
            (
                "me=0 names=1 0:Ps 1:P 2:R",
                "start: preserve the data set; start the server as a replica of 10.0.0.1",
            ),
            ("me=0 0:Ps 1:R 2:R", "first: promote valkey/1"),
            // Too few Sentinels answer.
            ("me=0 0:Ps 1:X 2:X", "wait: waiting for Sentinels"),
            // Sentinel has its own service, which starts first.
            (
                "me=1 0:P 1:Rsz 2:R",
                "wait: Sentinel has to report the primary first",
            ),
            // The identity file is missing because the storage is not mounted.
            ("me=0 0:Pse 1:R 2:R", "wait: the data is missing"),
        ] {
            let found = shown(&seen(cluster));
            assert!(found.starts_with(expected), "{cluster}: {found}");
        }
    }
}
