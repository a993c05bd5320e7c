//! Steps that start and stop Sentinel and the charm's own services.

use std::{collections::BTreeMap, os::unix::fs::MetadataExt as _};

use anyhow::Context as _;
use tracing::{info, warn};

use crate::{
    data::stale_primary,
    observe,
    relations::{backup_store, monitoring},
    settings,
    tls::peer_tls,
    unit::{
        connections::{endpoint, sentinel_client, server_client},
        context::{Context, WatchFile, unix_now},
        limits::{POLL_MIN, SERVER_START_LIMIT},
        schedule::ScheduledReconcile,
    },
    users::sentinel_file::{kept_sentinel_users, write_sentinel_users},
};
use planner::{Observation, peer_data::UnitState};
use valkey::{
    Credentials, InternalUser,
    configuration::{SentinelSettings, epoch_lines, is_sentinels_own, without_passwords},
    hello::{self, Heard, Hello},
    limits::{EPOCH_MAX, REPLICAS_MAX, SENTINEL_PORT, SERVER_PORT},
    needs_no_password,
    trusted::is_trusted,
};
use workload::{
    Backend as _, Launch, Layout, Service, ServiceStatus, Stop, Workload, WorkloadError,
    limits::SMALL_STOP_LIMIT,
};

use super::{PRIVATE, credentials, server_start::delete_leftovers, workload};

/// Preserves the data set. The step fails if there is no space for the data that replaces it.
pub(super) async fn preserve_data(ctx: &Context, seen: &Observation) -> anyhow::Result<()> {
    let workload = workload(ctx)?;
    let running = workload.status(Service::Server).await?.is_running();
    let successor = seen
        .primary()
        .filter(|primary| *primary != seen.me)
        .and_then(|primary| seen.host_of(&primary).map(str::to_owned));
    let kept = stale_primary::preserve(&workload, credentials(ctx)?, running, successor).await;
    if let Err(error) = &kept
        && let Some(WorkloadError::NoSpaceToPreserve { .. }) = error.downcast_ref()
        && let Ok(client) = server_client(&ctx.juju.address, credentials(ctx)?).await
    {
        // Until somebody has freed disk space, a stale primary that is running must not accept more writes.
        let never = REPLICAS_MAX.to_string();
        client
            .config_set(&[("min-replicas-to-write", &never)])
            .await?;
    }
    kept
}

/// Returns the passwords that are accepted in addition to those in use, during a password rotation.
pub(crate) fn accepted(ctx: &Context) -> Option<&Credentials> {
    ctx.users_secret.as_ref()?.other.as_ref()
}

/// Records what a service is about to be started with.
pub(super) async fn record_start(
    workload: &Workload,
    service: Service,
    what: &str,
) -> anyhow::Result<()> {
    let path = workload.layout().started(service);
    Ok(workload.write(&path, what.as_bytes(), PRIVATE).await?)
}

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
    let workload = workload(ctx)?;
    let binary = workload.server().await?;
    let layout = workload.layout().clone();
    let credentials = credentials(ctx)?;
    let users = kept_sentinel_users(ctx, credentials, accepted(ctx));
    write_sentinel_users(&workload, &users).await?;
    // A Sentinel that requires no password is not the one that was started here: its file was replaced or emptied.
    if workload.status(Service::Sentinel).await?.is_running()
        && needs_no_password(&endpoint(&ctx.juju.address, SENTINEL_PORT)?).await
    {
        warn!("Sentinel runs without a password; restarting it");
        stop_sentinel(ctx).await?;
    }
    let (tls, tls_digest) = peer_tls::of_sentinel(ctx, &workload).await;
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
        UnitState::Member => settings.restored(&own, epoch, is_trusted),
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
    let is_useful = epoch <= EPOCH_MAX && named.is_none_or(|host| is_trusted(&host));
    if is_useful || ctx.juju.mine.state != UnitState::Member {
        return Ok(0);
    }
    let is_invalid = |hello: &Hello| {
        let epoch = hello.current_epoch.max(hello.config_epoch);
        epoch > EPOCH_MAX || !is_trusted(hello.primary.host())
    };
    let server = endpoint(&ctx.juju.address, SERVER_PORT)?;
    let password = credentials(ctx)?.password(InternalUser::CharmedOperator);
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
    let credentials = credentials(ctx)?;
    let client = sentinel_client(&ctx.juju.address, credentials).await?;
    client.shorten_periods().await?;
    // Sentinel's file may contain older passwords.
    let peers = credentials.password(InternalUser::CharmedSentinelPeers);
    client.set_peer_password(peers).await?;
    if client.primary().await?.is_some() {
        let workload = workload(ctx)?;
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

/// Deletes the passwords from the storage of a departing unit, because somebody else may get the storage.
///
/// Sentinel's state stays on the storage. Sentinel gets the passwords again at its next start.
///
/// # Errors
///
/// When a file cannot be changed.
pub async fn delete_passwords(ctx: &Context) -> anyhow::Result<()> {
    let Some(workload) = &ctx.workload else {
        return Ok(());
    };
    let layout = workload.layout();
    for path in [
        layout.server_config(),
        layout.server_users(),
        layout.refused_users(),
        layout.sentinel_users(),
        layout.server_certificate(),
        layout.certificate_request(),
        layout.trusted_authorities(),
        layout.client_authorities(),
        layout.client_certificate(),
    ] {
        workload.remove(&path).await?;
    }
    for service in [Service::Server, Service::Sentinel] {
        workload.delete_leftovers(service).await?;
    }
    let path = layout.sentinel_config();
    if let Some(own) = workload.read(&path).await? {
        let text = without_passwords(&String::from_utf8_lossy(&own));
        workload.write(&path, text.as_bytes(), PRIVATE).await?;
    }
    Ok(())
}

/// Stops Sentinel.
///
/// # Errors
///
/// When it does not exit.
pub async fn stop_sentinel(ctx: &Context) -> anyhow::Result<()> {
    workload(ctx)?
        .stop(Service::Sentinel, Stop::surely(SMALL_STOP_LIMIT))
        .await?;
    Ok(())
}

/// Returns the content of the watcher's configuration file.
async fn watch_content(ctx: &Context, workload: &Workload) -> anyhow::Result<Vec<u8>> {
    let layout = workload.layout();
    let file = WatchFile {
        unit: ctx.juju.me.to_string(),
        charm_dir: ctx.env.charm_dir.clone(),
        address: ctx.juju.address.clone(),
        storage: layout.storage().to_owned(),
        run: layout.run().to_owned(),
        workload: workload.kind(),
        kubernetes: ctx.api_server(),
        detection: Some(ctx.options.machine_detection),
        health_port: ctx.options.health_port,
        metrics: monitoring::listener(ctx).await,
        // Empty until the leader has created the passwords.
        credentials: ctx
            .credentials
            .as_ref()
            .map(Credentials::to_secret)
            .unwrap_or_default(),
    };
    Ok(serde_json::to_vec(&file)?)
}

/// Stops the watcher if its configuration or its program is outdated. The reconcile starts it again.
///
/// # Errors
///
/// When it does not exit.
pub async fn refresh_watch(ctx: &Context) -> anyhow::Result<()> {
    let (Some(workload), Some(_)) = (&ctx.workload, &ctx.credentials) else {
        return Ok(());
    };
    let written = workload.read(&workload.layout().watch_file()).await?;
    let content = watch_content(ctx, workload).await.ok();
    let differs = written
        .zip(content)
        .is_some_and(|(written, content)| written != content);
    if is_watch_outdated(workload).await {
        stop_charm_services(ctx).await?;
    } else if differs {
        stop_watch(ctx).await?;
    }
    Ok(())
}

/// Returns whether the watcher runs a program that an upgrade has replaced. An upgrade that is forced past a failed
/// hook runs no hook of its own.
#[allow(clippy::disallowed_methods, reason = "files of the kernel")]
async fn is_watch_outdated(workload: &Workload) -> bool {
    let Ok(ServiceStatus::Running(watch)) = workload.status(Service::Watch).await else {
        return false;
    };
    // Without its id, leave the watcher alone.
    let Some(pid) = watch.pid else {
        return false;
    };
    let file = |path: &str| {
        let found = std::fs::metadata(path).ok()?;
        Some((found.dev(), found.ino()))
    };
    let runs = file(&format!("/proc/{pid}/exe"));
    runs.is_some_and(|runs| file("/proc/self/exe").is_some_and(|own| runs != own))
}

/// Writes the hosts of all units to a file for the watcher, which sends passwords to no other host, and whether they use
/// TLS.
///
/// # Errors
///
/// When the file cannot be written.
pub async fn note_units(ctx: &Context) -> anyhow::Result<()> {
    let Some(workload) = &ctx.workload else {
        return Ok(());
    };
    let peers = ctx.juju.peers.values();
    let mut hosts: BTreeMap<&str, bool> = peers
        .filter_map(|unit| {
            let tls = peer_tls::is_used_to(ctx, &unit.data);
            Some((unit.data.address.as_deref()?, tls))
        })
        .collect();
    hosts.insert(&ctx.juju.address, false);
    let bytes = serde_json::to_vec(&hosts)?;
    let path = workload.layout().units_file();
    if workload.read(&path).await?.as_deref() != Some(bytes.as_slice()) {
        workload.write(&path, &bytes, PRIVATE).await?;
    }
    Ok(())
}

/// Starts the watcher. Before the application has passwords, it only wakes the charm on schedule.
///
/// # Errors
///
/// When its configuration file cannot be written, or it does not start.
pub async fn start_watch(ctx: &Context) -> anyhow::Result<()> {
    note_units(ctx).await?;
    let workload = workload(ctx)?;
    let path = workload.layout().watch_file();
    // If the secret cannot be read now, the file may be the last place that has the passwords.
    if ctx.credentials.is_some() || workload.read(&path).await?.is_none() {
        workload
            .write(&path, &watch_content(ctx, &workload).await?, PRIVATE)
            .await?;
    }
    start_charm_service(&workload, Service::Watch).await
}

/// Starts the watcher or the backup service, unless it runs.
///
/// # Errors
///
/// When it does not start.
pub async fn start_charm_service(workload: &Workload, service: Service) -> anyhow::Result<()> {
    workload
        .start(service, &charm_launch(service, workload.layout())?)
        .await?;
    Ok(())
}

/// Starts the watcher of a unit whose departure has failed and whose server still runs.
///
/// Juju has discarded what the failed hook wrote to the databag, but units that wait for this unit's data find it by
/// its databag. The hooks that the watcher triggers, the first one at once, write the databag until Juju runs the failed
/// hook again.
///
/// # Errors
///
/// When the watcher's file cannot be written, or the watcher does not start.
pub async fn keep_watching_if_active(ctx: &Context) -> anyhow::Result<()> {
    let Some(workload) = &ctx.workload else {
        return Ok(());
    };
    if workload.status(Service::Server).await?.is_running() {
        let now = ScheduledReconcile::at_once(None, "publish the databag", unix_now());
        let path = workload.layout().wake();
        workload
            .write(&path, now.to_string().as_bytes(), PRIVATE)
            .await?;
        start_watch(ctx).await?;
    }
    Ok(())
}

fn charm_launch(service: Service, layout: &Layout) -> anyhow::Result<Launch> {
    let program = std::env::current_exe().context("cannot find the charm's own program")?;
    let args = [
        std::ffi::OsString::from(service.name()),
        "--file".into(),
        layout.watch_file().into(),
    ];
    Ok(Launch::new(program, args))
}

/// Updates the systemd unit files of this unit's services if they are outdated, and returns the services concerned. The
/// file of the watcher is only updated `with_watch`: it depends on the hook's environment, and is written whenever the
/// watcher starts.
///
/// This restarts nothing. The reconcile restarts processes that would be started differently now.
///
/// # Errors
///
/// When a unit file cannot be written.
pub async fn renew_unit_files(ctx: &Context, with_watch: bool) -> anyhow::Result<Vec<Service>> {
    let Some(Workload::Systemd(systemd)) = &ctx.workload else {
        return Ok(Vec::new());
    };
    let layout = systemd.layout();
    let mut launches = Vec::new();
    if with_watch {
        launches.push((Service::Watch, charm_launch(Service::Watch, layout)?));
    }
    if let Ok(binary) = systemd.server().await {
        launches.extend([
            (
                Service::Server,
                settings::server_launch(binary.path.clone(), layout),
            ),
            (
                Service::Sentinel,
                settings::sentinel_launch(binary.path, layout),
            ),
        ]);
    }
    let mut updated = Vec::new();
    for (service, launch) in launches {
        if systemd.renew_unit(service, &launch).await? {
            info!(%service, "Updated a systemd unit file");
            updated.push(service);
        }
    }
    Ok(updated)
}

/// Stops the watcher and the backup service, if they run.
///
/// # Errors
///
/// When one does not exit.
pub async fn stop_charm_services(ctx: &Context) -> anyhow::Result<()> {
    backup_store::stop(ctx).await?;
    stop_watch(ctx).await
}

async fn stop_watch(ctx: &Context) -> anyhow::Result<()> {
    if let Some(workload) = &ctx.workload {
        workload
            .stop(Service::Watch, Stop::surely(SMALL_STOP_LIMIT))
            .await?;
    }
    Ok(())
}
