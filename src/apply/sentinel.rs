//! Steps that start, tune and stop Sentinel.

use tracing::warn;

use crate::{
    data::last_start::record_start,
    observe, settings,
    tls::peer_tls,
    unit::{
        connections::{endpoint, sentinel_client},
        context::{Context, PRIVATE},
        limits::{POLL_MIN, SERVER_START_LIMIT},
    },
    users::sentinel_file::{kept_sentinel_users, write_sentinel_users},
};
use planner::peer_data::UnitState;
use valkey::{
    InternalUser,
    configuration::{SentinelSettings, epoch_lines, is_sentinels_own},
    hello::{self, Heard, Hello},
    limits::{EPOCH_MAX, SENTINEL_PORT, SERVER_PORT},
};
use workload::{
    Backend as _, Service, ServiceStatus, Stop, Workload, WorkloadError, limits::SMALL_STOP_LIMIT,
};

use super::server_start::delete_leftovers;

/// Records with which files and ports the local Sentinel is about to start, as a digest from [`crate::tls::peer_tls::of_sentinel`].
async fn record_tls(workload: &Workload, digest: &str) -> anyhow::Result<()> {
    let path = workload.layout().sentinel_tls();
    if digest.is_empty() {
        workload.remove(&path).await?;
    } else {
        workload.write(&path, digest.as_bytes(), PRIVATE).await?;
    }
    Ok(())
}

/// Starts Sentinel. It keeps its configuration file, unless `new_epoch` is set: then it starts with a new file and this
/// configuration epoch.
pub(super) async fn start_sentinel(
    ctx: &Context,
    primary: &str,
    quorum: usize,
    new_epoch: Option<u64>,
) -> anyhow::Result<()> {
    let workload = ctx.require_workload()?;
    let binary = workload.server().await?;
    let layout = workload.layout().clone();
    let credentials = ctx.require_credentials()?;
    let users = kept_sentinel_users(ctx, credentials, ctx.accepted_credentials());
    write_sentinel_users(&workload, &users).await?;
    // A Sentinel that requires no password is not the one that was started here: its file was replaced or emptied.
    if workload.status(Service::Sentinel).await?.is_running()
        && ctx
            .network
            .needs_no_password(&endpoint(&ctx.juju.address, SENTINEL_PORT)?)
            .await
    {
        warn!("Sentinel runs without a password; restarting it");
        stop_sentinel(ctx).await?;
    }
    let (tls, tls_digest) = peer_tls::of_sentinel(ctx, &workload).await;
    anyhow::ensure!(
        tls.is_some() || !ctx.closes_plain_ports(),
        "cannot start Sentinel without a certificate while option tls-only is set"
    );
    let settings = settings::sentinel(ctx, &workload, credentials, primary, quorum, tls)?;
    let fresh = new_epoch.is_some();
    // A link or a pipe in place of the file is not Sentinel's, and is replaced.
    let own = workload.read(&layout.sentinel_config()).await;
    let mut own = own.ok().flatten().unwrap_or_default();
    if observe::is_copied_sentinel(ctx, &own) {
        warn!("Sentinel's file is a copy of another unit's; starting it with an id of its own");
        stop_sentinel(ctx).await?;
        own.clear();
    }
    let valid = is_sentinels_own(&own);
    let own = String::from_utf8_lossy(&own).into_owned();
    let mut epoch = new_epoch.unwrap_or(0);
    if fresh || !valid {
        epoch = epoch.max(epoch_after_damage(ctx, &own).await?);
    }
    // The Sentinel of a member keeps its identity and its state, as far as the file still contains them.
    let new_file = || match ctx.juju.mine.state {
        UnitState::Member => settings.restored(&own, epoch, |host| ctx.network.is_trusted(host)),
        _ => settings.render().map(|text| text + &epoch_lines(epoch)),
    };
    let text = if valid && !fresh {
        // Keep Sentinel's state. Only its addresses and paths change with the machine.
        settings.readdressed(&own)?
    } else {
        Some(new_file()?)
    };
    if let Some(text) = text {
        workload
            .write(&layout.sentinel_config(), text.as_bytes(), PRIVATE)
            .await?;
    }
    if !workload.status(Service::Sentinel).await?.is_running() {
        if let Some(fingerprint) = settings::fingerprint(&workload, Service::Sentinel).await {
            record_start(&workload, Service::Sentinel, &fingerprint).await?;
        }
        record_tls(&workload, &tls_digest).await?;
        delete_leftovers(&workload, Service::Sentinel).await;
    }
    let launch = settings::sentinel_launch(binary.path, &layout);
    match workload.start(Service::Sentinel, &launch).await {
        // Sentinel cannot read its own file, and would fail again.
        Err(WorkloadError::EndedAtOnce { log, .. }) if valid && !fresh => {
            warn!(
                log,
                "Sentinel exited immediately; writing its configuration file again"
            );
            workload
                .write(&layout.sentinel_config(), new_file()?.as_bytes(), PRIVATE)
                .await?;
            workload.start(Service::Sentinel, &launch).await?;
        }
        started => {
            started?;
        }
    }
    let deadline = tokio::time::Instant::now() + SERVER_START_LIMIT;
    while let Err(error) = tune_sentinel(ctx).await {
        let running = workload.status(Service::Sentinel).await?.is_running();
        anyhow::ensure!(
            running,
            "Sentinel exited after its start; see its log: {error:#}"
        );
        if tokio::time::Instant::now() >= deadline {
            return Err(error.context("Sentinel does not answer"));
        }
        tokio::time::sleep(POLL_MIN).await;
    }
    Ok(())
}

/// Returns the epoch with which Sentinel starts after its own file became unusable, because of a damaged epoch or
/// because of a primary that is not a unit. Returns 0 if the file is fine, or if other Sentinels know the epoch.
///
/// Sentinels pass such values on to each other, so all of them have to be stopped before the first one starts again.
/// The new epoch must not be lower than those that units have recorded with their data.
async fn epoch_after_damage(ctx: &Context, file: &str) -> anyhow::Result<u64> {
    let (named, epoch) = SentinelSettings::remembered(file);
    let is_useful = epoch <= EPOCH_MAX && named.is_none_or(|host| ctx.network.is_trusted(&host));
    if is_useful || ctx.juju.mine.state != UnitState::Member {
        return Ok(0);
    }
    let is_invalid = |hello: &Hello| {
        let epoch = hello.current_epoch.max(hello.config_epoch);
        epoch > EPOCH_MAX || !ctx.network.is_trusted(hello.primary.host())
    };
    let server = endpoint(&ctx.juju.address, SERVER_PORT)?;
    let password = ctx
        .require_credentials()?
        .password(InternalUser::CharmedOperator);
    match hello::quiet(&server, password, is_invalid).await {
        Ok(Heard {
            bad: Some(sentinel),
            ..
        }) => anyhow::bail!(
            "Sentinel at {sentinel} still sends invalid values to the others; stop it"
        ),
        Ok(Heard { good: true, .. }) => return Ok(0),
        Ok(_) => {}
        // A server that does not run does not pass messages on.
        Err(error) if error.is_silent() => {}
        Err(error) => return Err(error.into()),
    }
    let peers = ctx.juju.peers.values().map(|unit| &unit.data);
    let recorded = peers
        .chain([&ctx.juju.mine])
        .filter_map(|data| Some(data.position.as_ref()?.epoch));
    let known = recorded.chain([epoch]).filter(|epoch| *epoch <= EPOCH_MAX);
    Ok(known.max().unwrap_or(0).saturating_add(1))
}

/// Applies the settings that Sentinel does not keep in its file, and all settings for the primary.
pub(super) async fn tune_sentinel(ctx: &Context) -> anyhow::Result<()> {
    let credentials = ctx.require_credentials()?;
    let client = sentinel_client(&ctx.juju.address, credentials).await?;
    client.shorten_periods().await?;
    // Sentinel's file may contain older passwords.
    let peers = credentials.password(InternalUser::CharmedSentinelPeers);
    client.set_peer_password(peers).await?;
    if client.primary().await?.is_some() {
        let workload = ctx.require_workload()?;
        let settings = settings::sentinel(ctx, &workload, credentials, &ctx.juju.address, 1, None)?;
        let profile = settings.profile();
        let profile: Vec<(&str, &str)> = profile
            .iter()
            .map(|(name, value)| (*name, value.as_str()))
            .collect();
        client.set(&profile).await?;
    }
    Ok(())
}

/// Applies the settings of this version of the charm to a Sentinel that was started by an older one.
///
/// The reconcile itself compares the settings that a running server accepts. Settings that are only read at a start
/// take effect with the next one.
pub async fn update_sentinel_settings(ctx: &Context) {
    let (Some(workload), Some(_)) = (&ctx.workload, &ctx.credentials) else {
        return;
    };
    let runs = workload.status(Service::Sentinel).await;
    if !runs.is_ok_and(ServiceStatus::is_running) {
        return;
    }
    if let Err(error) = tune_sentinel(ctx).await {
        warn!(
            error = format!("{error:#}"),
            "Cannot apply the settings of this version to Sentinel"
        );
    }
}

/// Stops Sentinel.
///
/// # Errors
///
/// When it does not exit.
pub async fn stop_sentinel(ctx: &Context) -> anyhow::Result<()> {
    ctx.require_workload()?
        .stop(Service::Sentinel, Stop::surely(SMALL_STOP_LIMIT))
        .await?;
    Ok(())
}
