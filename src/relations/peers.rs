//! The peer relation: publishes the data of this unit and, on the leader, of the application.

use anyhow::Context as _;

use crate::unit::context::Context;
use planner::{
    peer_data::{Databag, changed_keys},
    rotation::NUMBER_KEY,
};

/// Adds the credentials generation to a databag. The initial passwords have none.
fn put_generation(bag: &mut Databag, generation: u64) {
    if generation > 0 {
        bag.insert(NUMBER_KEY.to_owned(), generation.to_string());
    }
}

/// Returns whether the other units know this unit's address. Juju tells them when a hook succeeds.
#[must_use]
pub fn know_address(context: &Context) -> bool {
    context.juju.unit_bag.get("address") == Some(&context.juju.address)
}

/// Passes this run's changes of the databags to Juju, which commits them when the hook succeeds.
///
/// # Errors
///
/// When a hook tool fails, for example because the leadership was lost.
pub async fn flush(context: &mut Context) -> anyhow::Result<()> {
    let Some(relation) = context.juju.relation.clone() else {
        return Ok(());
    };
    let mut unit = context.juju.mine.to_databag();
    put_generation(&mut unit, context.juju.credentials_generation);
    let changes = changed_keys(&context.juju.unit_bag, &unit);
    context
        .tools
        .relation_set(&relation, &changes)
        .await
        .context("cannot write this unit's databag")?;
    context.juju.unit_bag.extend(changes);
    // Check the leadership again, because a hook can take longer than Juju guarantees it.
    let damaged = context.juju.app_damaged && context.juju.leads_still();
    let mut wanted = context.juju.app_wanted.to_databag();
    put_generation(&mut wanted, context.juju.app_credentials_generation);
    // Users that this run has created are in the databag, although none was read from it.
    if !context.juju.knows_client_users() && context.juju.app_wanted.client_users.is_empty() {
        // It stays as it is until somebody can read it.
        wanted.remove("client-users");
    }
    if !context.juju.knows_declared_users() && context.juju.app_wanted.declared_users.is_empty() {
        wanted.remove("declared-users");
    }
    let rotated = wanted.get(NUMBER_KEY) != context.juju.app_bag.get(NUMBER_KEY);
    let differs = context.juju.app_wanted != context.juju.app;
    if differs || context.juju.app_written || damaged || rotated {
        let changes = changed_keys(&context.juju.app_bag, &wanted);
        context
            .tools
            .relation_set_app(&relation, &changes)
            .await
            .context("cannot write the application's databag")?;
        context.juju.app_bag.extend(changes);
        context.juju.app_written = true;
    }
    Ok(())
}
