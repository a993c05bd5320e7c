//! What the charm of a unit would observe now, if it knew the current databags and nothing took time.

use std::{
    future::Future as _,
    pin::pin,
    task::{Context, Poll, Waker},
};

use juju::HookTools;
use planner::{Intent, Observation};
use tokio::task::unconstrained;
use valkey_operator::observe;

use crate::{
    juju::{Hook, agent},
    process::{Process, Purpose},
    world::Ctx,
};

/// Observes with the charm's own code; `None` if a process does not answer at once.
pub fn observation(ctx: &Ctx, unit: u8) -> Option<Observation> {
    let process = Process::new(ctx, unit, Purpose::Spectator);
    let environment = agent::environment(unit, Hook::UpdateStatus, ctx);
    let observation = unconstrained(async {
        let context = observe::begin(environment, HookTools::new()).await.ok()?;
        Some(observe::observe(&context, Intent::Reconcile).await)
    });
    let observation = pin!(process.run(observation));
    match observation.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(seen) => seen,
        Poll::Pending => None,
    }
}
