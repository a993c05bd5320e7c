//! Tells related applications whether to use TLS, and whom to trust.

use tracing::info;

use crate::unit::context::Context;
use juju::hook_tools::{SecretContent, SecretSpec};
use planner::{Observation, peer_data};

use super::peer_tls;

/// Returns whether related applications use TLS.
#[must_use]
pub fn is_announced(ctx: &Context) -> bool {
    let tls = ctx.juju.app_wanted.tls.as_ref();
    tls.is_some_and(|tls| tls.announced.is_some())
}

/// Returns the content of the secret that tells a related application whether it uses TLS.
#[must_use]
pub fn secret_content(ctx: &Context) -> SecretContent {
    let announced = ctx.juju.app_wanted.tls.as_ref();
    match announced.and_then(|tls| tls.announced.as_deref()) {
        Some(trusted) => [("tls", "true"), ("tls-ca", trusted)].into_iter().collect(),
        None => [("tls", "false")].into_iter().collect(),
    }
}

/// Tells related applications, as the leader, to use TLS or not, and which certificates to trust. Returns what they wait
/// for, if anything.
///
/// The caller changes the endpoints in the same hook.
///
/// # Errors
///
/// When a secret cannot be changed. The applications keep what they had, and the next hook tries again.
pub async fn announce(ctx: &mut Context, seen: &Observation) -> anyhow::Result<Option<String>> {
    let Some(tls) = ctx.juju.app_wanted.tls.clone() else {
        return Ok(None);
    };
    let on = ctx.options.tls;
    if let Some(unit) = planner::tls::delays_applications(seen, &ctx.juju.mine, &tls).filter(|_| on)
    {
        let waits = format!("related applications use TLS when {unit} accepts it");
        return Ok(Some(waits).filter(|_| !ctx.juju.app_wanted.client_users.is_empty()));
    }
    let announced = on.then(|| peer_tls::trusted(ctx)).flatten();
    if announced == tls.announced {
        return Ok(None);
    }
    let before = ctx
        .juju
        .app_wanted
        .tls
        .replace(peer_data::Tls { announced, ..tls });
    let content = secret_content(ctx);
    let spec = SecretSpec {
        content: Some(&content),
        ..SecretSpec::default()
    };
    for user in ctx.juju.app_wanted.client_users.values() {
        let set = match user.tls_secret.parse() {
            Ok(id) => ctx.tools.secret_set(&id, &spec).await,
            Err(_) => continue,
        };
        match set {
            // The secret of an application that leaves.
            Err(error) if error.not_found() => {}
            Err(error) => {
                ctx.juju.app_wanted.tls = before;
                return Err(error.into());
            }
            Ok(()) => {}
        }
    }
    info!(tls = on, "Related applications change their connections");
    Ok(None)
}
