//! Shows in the unit's status what a long reconcile waits for.

use tokio::time::Instant;

use crate::{
    status,
    unit::{context::Context, limits::PROGRESS_SHOWN_EVERY},
};
use juju::hook_tools::Status;
use planner::{Observation, Plan, Reason};

use super::Failure;

/// The status that a reconcile has shown last.
#[derive(Default)]
pub(super) struct Progress(Option<Shown>);

struct Shown {
    status: Status,
    progress: bool,
    at: Instant,
}

impl Progress {
    /// Shows what is awaited: at once if it is something else than before, every few seconds if only its progress is.
    pub(super) async fn show(
        &mut self,
        ctx: &Context,
        seen: &Observation,
        plan: &Plan,
        failure: Option<&Failure>,
    ) -> anyhow::Result<()> {
        let status = match (plan.reason(), failure) {
            (Some(reason), _) => status::of_wait(seen, reason),
            (None, Some(failure)) => status::with_role(seen, status::of_failure(&failure.error)),
            (None, None) => return Ok(()),
        };
        let progress = plan.reason().is_some_and(Reason::is_progress);
        let enough = self.0.as_ref().is_some_and(|shown| {
            let lately = shown.at.elapsed() < PROGRESS_SHOWN_EVERY;
            shown.status == status || (progress && shown.progress && lately)
        });
        if !enough {
            ctx.tools.status_set(&status).await?;
            self.0 = Some(Shown {
                status,
                progress,
                at: Instant::now(),
            });
        }
        Ok(())
    }
}
