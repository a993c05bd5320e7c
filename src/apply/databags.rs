//! Steps that write to the databags, the secret, or the identity file next to the data.

use anyhow::Context as _;

use crate::{
    unit::{
        context::{Context, unix_now},
        secrets::SecretProblem,
    },
    users,
};
use juju::hook_tools::{PortRange, SecretContent, SecretOwner, SecretSpec};
use planner::{
    Observation,
    peer_data::{Identity, LockPurpose, LockRequest, UnitState},
};
use valkey::{
    Credentials,
    credentials::hexadecimal,
    limits::{SENTINEL_PORT, SENTINEL_TLS_PORT, SERVER_PORT, SERVER_TLS_PORT},
};

/// Creates the internal users' passwords and stores them in a secret of the application.
pub(super) async fn create_users(ctx: &mut Context) -> anyhow::Result<()> {
    // If only the secret was lost, keep the passwords that the running processes know.
    let credentials = if let Some(known) = ctx.credentials.clone() {
        known
    } else {
        let generated = Credentials::generate().context("cannot generate passwords")?;
        match users::internal::with_system_users(ctx, generated).await {
            Ok(credentials) => credentials,
            Err(error) if error.is::<SecretProblem>() => {
                // The user has to fix the option. The next hook checks it again.
                ctx.option_problem = Some(format!("{error:#}"));
                return Ok(());
            }
            Err(error) => return Err(error),
        }
    };
    let content: SecretContent = credentials.to_secret().into_iter().collect();
    let label = Context::users_label(&ctx.juju.application);
    let spec = SecretSpec {
        content: Some(&content),
        label: Some(&label),
        description: Some("passwords of the internal users of Valkey and Sentinel"),
        owner: Some(SecretOwner::Application),
        ..SecretSpec::default()
    };
    let id = ctx.tools.secret_add(&spec).await?;
    ctx.juju.app_wanted.users_secret = Some(id.within_model());
    ctx.juju.app_wanted.system_users = users::internal::system_users(ctx).map(str::to_owned);
    Ok(())
}

/// Gives the deployment a random ID.
pub(super) fn name_deployment(ctx: &mut Context) -> anyhow::Result<()> {
    let mut random = [0_u8; 12];
    valkey::random::fill(&mut random).context("cannot generate a random ID")?;
    ctx.juju.app_wanted.deployment_id = Some(hexadecimal(&random));
    Ok(())
}

/// Sets the unit's state, and opens the ports of a member in Juju.
pub(super) async fn set_state(ctx: &mut Context, state: UnitState) -> anyhow::Result<()> {
    let with_tls = ctx.juju.mine.tls.then_some(SERVER_TLS_PORT);
    let sentinel = ctx.juju.mine.trusts.is_some().then_some(SENTINEL_TLS_PORT);
    let with_tls = with_tls.into_iter().chain(sentinel);
    let plain = [SERVER_PORT, SENTINEL_PORT]
        .into_iter()
        .filter(|_| !ctx.closes_plain_ports());
    for port in plain.chain(with_tls) {
        match state {
            UnitState::Member => ctx.tools.open_port(PortRange::tcp(port)).await?,
            UnitState::Detached => ctx.tools.close_port(PortRange::tcp(port)).await?,
            // Juju closes the ports of a removed unit by itself.
            UnitState::New | UnitState::Left => {}
        }
    }
    ctx.juju.mine.state = state;
    Ok(())
}

/// Requests the rolling-ops lock with a number that was never used before.
pub(super) fn request_lock(ctx: &mut Context, kind: LockPurpose) {
    ctx.juju.mine.lock = LockRequest {
        number: ctx.juju.next_lock_number(),
        wants: Some(kind),
        asked_at: unix_now(),
    };
}

/// Marks the data as belonging to this deployment and unit, and records which bootstrap decision it follows.
pub(super) async fn claim_data(
    ctx: &Context,
    seen: &Observation,
    generation: u64,
) -> anyhow::Result<()> {
    let deployment_id = seen
        .app
        .deployment_id
        .clone()
        .context("the deployment has no name yet")?;
    let identity = Identity {
        deployment_id,
        unit: seen.me.clone(),
        generation,
        position: seen.recorded().cloned(),
    };
    ctx.require_workload()?.write_identity(&identity).await?;
    Ok(())
}

/// Records the position of this unit's data, next to the data and in the databag.
///
/// # Errors
///
/// When the identity file cannot be written.
pub async fn record_position(
    ctx: &mut Context,
    seen: &Observation,
    clean: bool,
) -> anyhow::Result<()> {
    let Some(position) = seen.position_to_record(clean, unix_now()) else {
        // The server does not run, so the recorded position is still correct.
        if let Some(known) = seen.recorded() {
            ctx.juju.mine.position = Some(known.clone());
        }
        return Ok(());
    };
    // A full disk must not keep a unit from publishing what is recorded already.
    if let Some(identity) = seen.identity_at(&position)
        && seen.local.identity.as_ref() != Some(&identity)
    {
        ctx.require_workload()?.write_identity(&identity).await?;
    }
    ctx.juju.mine.position = Some(position);
    if let Some(sentinel) = seen.sentinel(&seen.me) {
        ctx.juju.mine.sentinel = Some(sentinel.id.clone());
    }
    if let Some(version) = seen.server(&seen.me).and_then(|it| it.version.clone()) {
        ctx.juju.mine.server_version = Some(version);
    }
    Ok(())
}
