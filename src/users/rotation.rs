//! Rotates the internal users' passwords at runtime; see [`rotation`].

use std::collections::BTreeMap;

use anyhow::Context as _;
use tracing::{info, warn};

use crate::{
    data::backup_files,
    unit::{
        connections::{sentinel_client, server_client},
        context::Context,
        note::{Note, Recheck},
    },
};
use juju::{
    SecretId,
    hook_tools::{SecretContent, SecretSpec},
};
use planner::{
    UnitName, lock,
    peer_data::UnitState,
    rotation::{self, Next, Phase},
};
use valkey::{Credentials, InternalUser, UsersSecret};
use workload::{Backend as _, Service};

use super::{
    internal,
    sentinel_file::{kept_sentinel_users, read_sentinel_users, write_sentinel_users},
    server_file::{
        ended_client_users, kept_users_with, offer_users, read_server_users, renew_server_users,
    },
};

/// Applies the passwords in the secret to this unit's processes, if that has not happened yet.
///
/// If a process does not answer, the next hook tries again. The rotation does not continue without this unit.
pub async fn apply_users(ctx: &mut Context) {
    let Some(secret) = ctx.users_secret.clone() else {
        return;
    };
    if ctx.workload.is_none() {
        return;
    }
    if secret.number == ctx.juju.credentials_generation {
        // A server that does not answer gets the login with its next start.
        drop(restore_login(ctx, &secret.current).await);
        return;
    }
    // The users would get their access back. The watcher wakes the charm when the restore has ended.
    if backup_files::is_closed(ctx.workload.as_ref()).await {
        return;
    }
    match apply(ctx, &secret).await {
        Ok(()) => {
            info!(number = secret.number, "Applied the new passwords");
            ctx.juju.credentials_generation = secret.number;
        }
        Err(error) => warn!(
            error = format!("{error:#}"),
            "Cannot apply the new passwords yet"
        ),
    }
}

/// Resets the login for replication, if somebody has changed it. The link would break at its next interruption.
///
/// It is not among the settings that the planner compares, because an observation can be printed.
async fn restore_login(ctx: &Context, credentials: &Credentials) -> anyhow::Result<()> {
    let user = InternalUser::CharmedReplication;
    let wanted = [
        ("masteruser", user.name()),
        ("masterauth", credentials.password(user).expose()),
    ];
    let server = server_client(&ctx.juju.address, credentials).await?;
    let found = server.config_get(&wanted.map(|(name, _)| name)).await?;
    for (name, value) in wanted {
        if found.get(name).is_some_and(|found| found != value) {
            server.config_set(&[(name, value)]).await?;
            warn!(
                setting = name,
                "Restored the login for replication, which had been changed"
            );
        }
    }
    Ok(())
}

async fn apply(ctx: &Context, secret: &UsersSecret) -> anyhow::Result<()> {
    let workload = ctx.require_workload()?;
    let (current, other) = (&secret.current, secret.other.as_ref());
    // A stopped process reads the files when it starts, and the charm writes them again before that.
    if workload.status(Service::Server).await?.is_running() {
        let users = kept_users_with(ctx, current, other);
        let file = read_server_users(ctx).await?;
        renew_server_users(&workload, &users).await?;
        let client = with_either(secret, async |it| {
            server_client(&ctx.juju.address, it).await
        })
        .await?;
        // A client's user that the server refuses is reported elsewhere, and must not stop the rotation.
        let refused = offer_users(&client, users.lines()).await?;
        if let Some((_, why)) = refused
            .iter()
            .find(|(line, _)| line.starts_with("user charmed-"))
        {
            anyhow::bail!("the server refuses an internal user: {why}");
        }
        for name in ended_client_users(ctx, &file) {
            client.delete_user(name).await?;
        }
        let replication = current.password(InternalUser::CharmedReplication);
        client
            .config_set(&[("masterauth", replication.expose())])
            .await?;
    }
    if workload.status(Service::Sentinel).await?.is_running() {
        let users = kept_sentinel_users(ctx, current, other);
        let file = read_sentinel_users(&workload).await?;
        write_sentinel_users(&workload, &users).await?;
        let client = with_either(secret, async |it| {
            sentinel_client(&ctx.juju.address, it).await
        })
        .await?;
        client.set_users(&users).await?;
        for name in ended_client_users(ctx, &file) {
            client.delete_user(name).await?;
        }
        let peers = current.password(InternalUser::CharmedSentinelPeers);
        client.set_peer_password(peers).await?;
        let server = current.password(InternalUser::CharmedSentinelValkey);
        if client.primary().await?.is_some() {
            client.set(&[("auth-pass", server.expose())]).await?;
        }
    }
    Ok(())
}

/// Connects with the passwords in use, or with the other ones if this unit has missed a phase.
async fn with_either<T>(
    secret: &UsersSecret,
    connect: impl AsyncFn(&Credentials) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    match (connect(&secret.current).await, &secret.other) {
        (Err(_), Some(other)) => connect(other).await,
        (result, _) => result,
    }
}

/// Starts the next phase of a password rotation, as the leader, once all units have completed the last one. `wanted`
/// are the passwords for a new rotation.
///
/// # Errors
///
/// When the secret cannot be written.
pub async fn advance(ctx: &mut Context, wanted: Option<Credentials>) -> anyhow::Result<Vec<Note>> {
    let goes_on = |secret: &UsersSecret| {
        Note::unshown(
            format!("change {} of the passwords", secret.number),
            Recheck::AtOnce,
        )
    };
    let unapplied = ctx
        .users_secret
        .iter()
        .filter(|it| it.number != ctx.juju.credentials_generation);
    let mut notes: Vec<Note> = unapplied.map(goes_on).collect();
    let (Some(secret), Some(id), true) = (
        ctx.users_secret.clone(),
        ctx.juju.app_wanted.users_secret.clone(),
        ctx.juju.leads_still(),
    ) else {
        return Ok(notes);
    };
    let number = secret.number;
    let next = rotation::next(
        Phase::of(number),
        number,
        wanted.is_some(),
        &applied_generations(ctx),
    );
    let phase = match next {
        Next::Nothing => return Ok(notes),
        // A unit that has completed the phase publishes this in its databag, which wakes this unit.
        Next::WaitFor(units) => {
            let names: Vec<&str> = units.iter().map(UnitName::as_str).collect();
            notes.push(Note::progress(format!(
                "changing the passwords: waiting for {}",
                names.join(", ")
            )));
            return Ok(notes);
        }
        Next::Begin(phase) => phase,
    };
    let next_hook = goes_on(&secret);
    let number = number.saturating_add(1);
    let next = match (phase, secret.other, wanted) {
        (Phase::Accept, _, wanted) => UsersSecret {
            current: secret.current,
            other: wanted,
            number,
        },
        (Phase::Move, Some(new), _) => UsersSecret {
            current: new,
            other: Some(secret.current),
            number,
        },
        (Phase::Move | Phase::Settled, _, _) => UsersSecret {
            current: secret.current,
            other: None,
            number,
        },
    };
    let id: SecretId = id
        .parse()
        .context("the databag contains no valid secret ID")?;
    let content: SecretContent = next.to_content().into_iter().collect();
    let spec = SecretSpec {
        content: Some(&content),
        ..SecretSpec::default()
    };
    ctx.tools
        .secret_set(&id, &spec)
        .await
        .context("cannot update the secret with the passwords")?;
    info!(
        ?phase,
        number, "Started the next phase of the password rotation"
    );
    ctx.juju.app_credentials_generation = number;
    ctx.juju.app_wanted.system_users = internal::system_users(ctx).map(str::to_owned);
    Ok(vec![next_hook])
}

/// Returns the credentials generation that each unit has applied whose processes may run.
fn applied_generations(ctx: &Context) -> BTreeMap<UnitName, u64> {
    let juju = &ctx.juju;
    let app = &juju.app_wanted;
    let others = juju.peers.iter().filter(|(name, unit)| {
        let runs = matches!(unit.data.state, UnitState::New | UnitState::Member);
        // A unit that may start its server publishes that only when its hook ends, and would be locked out by then.
        let holds_lock = lock::held_by(app.lock.as_ref(), name, &unit.data.lock);
        let bootstraps = app
            .bootstrap
            .as_ref()
            .is_some_and(|it| it.unit == **name && !it.done);
        // The server's version is published when the server starts for the first time.
        runs && unit.data.server_version.is_some() || (holds_lock || bootstraps) && !unit.dying
    });
    let number = |unit: &UnitName| juju.credentials_generations.get(unit).copied().unwrap_or(0);
    let mut done: BTreeMap<UnitName, u64> = others
        .map(|(unit, _)| (unit.clone(), number(unit)))
        .collect();
    done.insert(juju.me.clone(), juju.credentials_generation);
    done
}
