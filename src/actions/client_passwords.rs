//! Action `rotate-client-passwords`.

use crate::{
    observe,
    relations::{clients::users::change_password, peers, publish::answer_all},
    unit::context::Context,
};
use planner::Intent;

/// Gives the users of related applications new passwords. Returns the names of these users.
///
/// The previous password stays valid until the next change: clients of the interface without a version do not notice a
/// new one until they read the secret again.
///
/// # Errors
///
/// When this unit is not the leader, a server that answers refuses the user, or a hook tool fails.
pub async fn change_passwords(
    ctx: &mut Context,
    application: Option<&str>,
) -> anyhow::Result<Vec<String>> {
    anyhow::ensure!(
        ctx.juju.leads_still(),
        "only the leader can change these passwords: run the action on {}/leader",
        ctx.juju.application
    );
    let mut users = ctx.juju.app_wanted.client_users.clone();
    users.retain(|_, user| application.is_none_or(|name| user.application == name));
    let seen = observe::observe(ctx, Intent::Observe).await;
    let mut changed = Vec::new();
    let mut result = Ok(());
    for (name, user) in users {
        if let Err(error) = change_password(ctx, &seen, &name, user.clone()).await {
            result = Err(error.context(format!("{name} keeps its password")));
            ctx.juju.app_wanted.client_users.insert(name, user);
            break;
        }
        changed.push(name);
    }
    peers::flush(ctx).await?;
    answer_all(ctx, &seen).await;
    result.map(|()| changed)
}
