//! Reads the passwords of the internal users: from the application's secret, and from the secret that option
//! `system-users` names.

use anyhow::Context as _;
use tracing::warn;

use crate::unit::note::Note;
use crate::{
    data::position,
    unit::{
        context::Context,
        secrets::{SecretProblem, read_named, secret_in},
        watch_file::WatchFile,
    },
};
use juju::{
    SecretId,
    hook_tools::{SecretRead, SecretRef},
};
use planner::{observation::Users, peer_data::UnitState, rotation::Phase};
use valkey::{Credentials, InternalUser, Password, UsersSecret};
use workload::Backend as _;

use super::declared;

/// Reads the passwords of the internal users, if the leader has created them.
pub(crate) async fn read(ctx: &mut Context) {
    let named = ctx.juju.app.users_secret.clone();
    if let Some(id) = &named {
        match read_secret(ctx, id).await {
            Ok(secret) => use_secret(ctx, secret),
            Err(error) => ctx.juju.users = Users::Unreadable(format!("{error:#}")),
        }
    }
    // A unit that had passwords had the peer relation, and loses it only when it is removed. Juju may say so later.
    if ctx.juju.relation.is_none() && read_watch_file(ctx).await.is_some() {
        ctx.juju.dying = true;
    }
    if ctx.credentials.is_none() && ctx.juju.leader && ctx.juju.app.deployment_id.is_some() {
        recover(ctx, named.as_deref()).await;
    }
    find_requested(ctx).await;
    declared::read(ctx).await;
}

/// Takes from the unit's own files what it needs to stop in order, and what Juju does not give it any more.
///
/// When an application is removed, its peer relation and its secrets can go before its units do.
pub(crate) async fn rely_on_own_files(ctx: &mut Context) {
    if ctx.credentials.is_some() {
        return;
    }
    let (Some(workload), Some(credentials)) = (ctx.workload.clone(), read_watch_file(ctx).await)
    else {
        return;
    };
    ctx.credentials = Some(credentials);
    ctx.juju.users = Users::Ready;
    if ctx.juju.relation.is_none()
        && let Some(identity) = position::identity(&workload).await
        && identity.unit == ctx.juju.me
    {
        // With these, the final position is recorded next to the data, for whoever uses the storage next.
        ctx.juju.app.deployment_id = Some(identity.deployment_id);
        ctx.juju.mine.state = UnitState::Member;
    }
}

fn use_secret(ctx: &mut Context, secret: UsersSecret) {
    ctx.credentials = Some(secret.current.clone());
    ctx.users_secret = Some(secret);
    ctx.juju.users = Users::Ready;
}

async fn read_secret(ctx: &Context, id: &str) -> anyhow::Result<UsersSecret> {
    let id: SecretId = id
        .parse()
        .context("the databag contains no valid secret ID")?;
    let content = ctx
        .tools
        .secret_get(SecretRef::Id(&id), SecretRead::Refresh)
        .await
        .context("cannot read the secret")?;
    let secret = UsersSecret::from_content(&content.0).context("the secret is incomplete")?;
    Ok(secret.within(&ctx.network))
}

/// Recovers the passwords, as the leader, if the databag no longer names their secret or if the secret is gone.
async fn recover(ctx: &mut Context, named: Option<&str>) {
    let label = Context::users_label(&ctx.juju.application);
    match ctx.tools.secret_info_get(SecretRef::Label(&label)).await {
        Ok(info) => {
            let named: Option<SecretId> = named.and_then(|named| named.parse().ok());
            let Some(id) = info.id.filter(|id| Some(id) != named.as_ref()) else {
                return;
            };
            if let Ok(secret) = read_secret(ctx, id.as_str()).await {
                warn!(
                    "The databag did not name the secret with the passwords; found it by its label"
                );
                ctx.juju.app.users_secret = Some(id.within_model());
                ctx.juju.app_wanted.users_secret = Some(id.within_model());
                ctx.juju.app_damaged = true;
                use_secret(ctx, secret);
            }
        }
        // Juju deletes the secrets of an application that it removes. A new one is left to a leader that stays.
        Err(error) if error.not_found() && ctx.juju.dying => {}
        Err(error) if error.not_found() => {
            // Running processes continue with the passwords that they know. New ones would lock them out.
            if let Some(credentials) = read_watch_file(ctx).await {
                warn!(
                    "The secret with the passwords is gone; creating it again from the passwords in use"
                );
                ctx.juju.app_wanted.users_secret = None;
                ctx.credentials = Some(credentials);
                ctx.juju.users = Users::Ready;
            }
        }
        Err(error) => warn!(error = %error, "Cannot look up the secret with the passwords"),
    }
}

/// Returns the passwords in the watcher's configuration.
async fn read_watch_file(ctx: &Context) -> Option<Credentials> {
    let workload = ctx.workload.as_ref()?;
    let bytes = workload
        .read(&workload.layout().watch_file())
        .await
        .ok()
        .flatten()?;
    let file: WatchFile = serde_json::from_slice(&bytes).ok()?;
    Some(
        Credentials::from_secret(&file.credentials)
            .ok()?
            .within(&ctx.network),
    )
}

/// Returns option `system-users`, if it is set.
pub(crate) fn system_users(ctx: &Context) -> Option<&str> {
    secret_in(ctx, "system-users")
}

/// Checks, as the leader, whether option `system-users` requests other passwords than those in use.
async fn find_requested(ctx: &mut Context) {
    let settled = ctx
        .users_secret
        .as_ref()
        .filter(|secret| Phase::of(secret.number) == Phase::Settled);
    let Some(current) = settled.map(|secret| secret.current.clone()) else {
        return;
    };
    if !ctx.juju.leader {
        return;
    }
    match with_system_users(ctx, current.clone()).await {
        Ok(wanted) => ctx.requested_credentials = Some(wanted).filter(|wanted| *wanted != current),
        // Running processes keep their current passwords.
        Err(error) if error.is::<SecretProblem>() => {
            ctx.option_notes.push(Note::rejected(format!("{error:#}")));
        }
        Err(error) => {
            warn!(
                error = format!("{error:#}"),
                "Cannot check option `system-users`"
            );
        }
    }
}

/// Returns `base` with the passwords from the secret that option `system-users` names.
///
/// # Errors
///
/// [`SecretProblem`] when the secret does not exist, was not granted or is invalid.
pub(crate) async fn with_system_users(
    ctx: &Context,
    base: Credentials,
) -> anyhow::Result<Credentials> {
    let option = "system-users";
    let Some(content) = read_named(ctx, option).await? else {
        return Ok(base);
    };
    let problem = |problem: String| anyhow::Error::new(SecretProblem { option, problem });
    let mut credentials = base;
    for (key, value) in &content.0 {
        let user = InternalUser::ALL
            .into_iter()
            .find(|user| user.name() == key || format!("{}-password", user.name()) == *key);
        let Some(user) = user else {
            return Err(problem(format!(
                "the secret names the unknown user `{key}`: remove it with `juju update-secret`{}",
                input::suggestion(key, InternalUser::ALL.map(InternalUser::name))
            )));
        };
        let password = Password::new(input::bare(value))
            .map_err(|error| problem(format!("the password of `{key}` is invalid: {error}")))?;
        credentials.set_password(user, password);
    }
    Ok(credentials)
}
