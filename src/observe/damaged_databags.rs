//! Substitutes databag values that were lost or cannot be read.
//!
//! The shared state decides whose data counts and who may change the members. A missing value must therefore never look
//! like a new deployment. The owner of each value restores it from what is stored next to the data: this unit restores
//! its own values, and the leader restores those of the application.

use tracing::warn;

use crate::{data::position, unit::context::Context};
use planner::peer_data::{AppData, Bootstrap, BootstrapReason, Identity, Malformed, UnitState};
use workload::{Backend as _, Service};

use super::machine;

/// Restores the values that this unit and the leader own. `own` and `app` are the values that could not be read.
pub(super) async fn repair(ctx: &mut Context, own: &[Malformed], app: &[Malformed]) {
    if ctx.juju.relation.is_none() {
        return;
    }
    let without_state = !ctx.juju.unit_bag.contains_key("state");
    let incomplete = ctx.juju.app.deployment_id.is_none() || ctx.juju.app.bootstrap.is_none();
    if own.is_empty() && app.is_empty() && !without_state && !incomplete {
        return;
    }
    let (identity, has_sentinel) = stored_identity(ctx).await;
    // A unit with an identity file of its own and a Sentinel has joined before, whatever its databag says.
    let joined = has_sentinel && identity.is_some();
    // A new application has none of this, and nothing to restore.
    let in_use = joined
        || !app.is_empty()
        || ctx.juju.app != AppData::default()
        || ctx.juju.mine.state == UnitState::Member
        || ctx
            .juju
            .peers
            .values()
            .any(|unit| unit.data.state == UnitState::Member);
    if !app.is_empty() || (incomplete && in_use) {
        repair_application(ctx, identity.as_ref());
    }
    if without_state || own.iter().any(|problem| problem.key == "state") {
        let same_deployment = identity.as_ref().is_some_and(|identity| {
            Some(&identity.deployment_id) == ctx.juju.app.deployment_id.as_ref()
        });
        ctx.juju.mine.state = if joined && same_deployment {
            UnitState::Member
        } else {
            UnitState::New
        };
    }
    if own.iter().any(|problem| problem.key == "turn") {
        // This releases the lock if this unit holds it: numbers only rise, and the next one is above the granted one.
        ctx.juju.release_lock();
    }
    if ctx.juju.mine.position.is_none() {
        // The data of another deployment says nothing about this one's.
        let deployment = ctx.juju.app.deployment_id.as_ref();
        let own = identity.filter(|identity| deployment == Some(&identity.deployment_id));
        ctx.juju.mine.position = own.and_then(|identity| identity.position);
    }
    for problem in own {
        warn!(%problem, "Cannot read a value of this unit's databag; writing it again");
    }
    ctx.juju.malformed.drain(..own.len());
    if ctx.juju.app_damaged && ctx.juju.leader {
        warn!("Values of the application's databag were lost; writing them again");
        ctx.juju.malformed.drain(..app.len());
    }
}

/// Returns this unit's identity file, and whether this unit has run a Sentinel before.
///
/// A unit of the same name in an earlier deployment may have left its files on the storage. No process was ever started
/// on this machine then.
async fn stored_identity(ctx: &Context) -> (Option<Identity>, bool) {
    let Some(workload) = &ctx.workload else {
        return (None, false);
    };
    let identity = position::identity(workload)
        .await
        .filter(|identity| identity.unit == ctx.juju.me);
    let started = workload
        .read(&workload.layout().started(Service::Server))
        .await;
    let has_sentinel = machine::has_sentinel_file(workload).await
        && started.is_ok_and(|started| started.is_some());
    (identity, has_sentinel)
}

/// Substitutes values so that everything continues unchanged and no second bootstrap happens.
fn repair_application(ctx: &mut Context, identity: Option<&Identity>) {
    let app = &mut ctx.juju.app;
    if app.deployment_id.is_none() {
        match identity {
            Some(identity) => app.deployment_id = Some(identity.deployment_id.clone()),
            // A new deployment ID would make the data of all units foreign. Leave this to a unit that knows the old ID.
            None => ctx.juju.leader = false,
        }
    }
    if app.bootstrap.is_none() {
        app.bootstrap = Some(Bootstrap {
            unit: ctx.juju.me.clone(),
            generation: identity.map_or(1, |identity| identity.generation),
            reason: BootstrapReason::Initial,
            done: true,
        });
    }
    ctx.juju.app_wanted = ctx.juju.app.clone();
    ctx.juju.app_damaged = true;
}
