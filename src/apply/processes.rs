//! Steps that start and stop the local processes.

use std::{collections::BTreeMap, os::unix::fs::MetadataExt as _};

use anyhow::Context as _;
use tracing::{info, warn};

use crate::{
    clients::{endpoint, sentinel_client, server_client},
    context::{Context, WatchFile, unix_now},
    integrations::monitoring,
    integrations::tls,
    limits::{FILE_TIME_GRAIN, POLL_MIN, SERVER_START_LIMIT},
    peer_tls, position,
    schedule::ScheduledReconcile,
    settings, stale_primary,
};
use planner::{
    Intent, Load, Observation,
    observation::Seen,
    peer_data::{Identity, UnitState},
};
use valkey::{
    Credentials, InternalUser, Role, ValkeyError,
    configuration::{
        SERVE_STALE, SentinelSettings, StartFrom, epoch_lines, for_replay, is_sentinels_own,
        without_passwords, without_tls,
    },
    hello::{self, Heard, Hello},
    limits::{EPOCH_MAX, REPLICAS_MAX, SENTINEL_PORT, SERVER_PORT},
    needs_no_password,
    server::ShutdownSave,
    trusted::is_trusted,
};
use workload::{
    Backend as _, DataPresence, Keep, Launch, Layout, Service, ServiceStatus, Stop, Workload,
    WorkloadError,
    limits::{SERVER_STOP_LIMIT, SMALL_STOP_LIMIT},
    machine,
};

use super::{
    PRIVATE, credentials, databags,
    sentinel_users::{kept_sentinel_users, write_sentinel_users},
    users_file::{kept_users_with, renew_server_users},
    workload,
};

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
pub(super) fn accepted(ctx: &Context) -> Option<&Credentials> {
    ctx.users_secret.as_ref()?.other.as_ref()
}

/// Writes the server's files, starts the server, and waits for its first answer.
pub(super) async fn start_server(
    ctx: &mut Context,
    follow: Option<&str>,
    min_replicas: usize,
    load: Load,
) -> anyhow::Result<()> {
    let launch = prepare_server(ctx, follow, min_replicas, load).await?;
    let workload = workload(ctx)?;
    let mut started = workload.start(Service::Server, &launch).await;
    if let Err(error) = &started
        && error.is_about_tls()
    {
        warn!(error = %error, "The server does not start with TLS; starting it without");
        let path = workload.layout().server_config();
        let text = workload.read(&path).await?.unwrap_or_default();
        let text = without_tls(&String::from_utf8_lossy(&text));
        workload.write(&path, text.as_bytes(), PRIVATE).await?;
        started = workload.start(Service::Server, &launch).await;
    }
    if let Err(error) = started {
        return Err(explain_start_failure(&workload, error, follow.is_none())
            .await?
            .into());
    }
    wait_for_answer(ctx).await
}

/// Records whether the data set prevents the server from starting. If the server is to be the primary, the error says
/// what to do.
async fn explain_start_failure(
    workload: &Workload,
    error: WorkloadError,
    as_primary: bool,
) -> Result<WorkloadError, WorkloadError> {
    match error.about_data() {
        Some(reason) => {
            workload.note_unreadable(&reason).await?;
            Ok(if as_primary {
                workload.unreadable_error(reason)
            } else {
                error
            })
        }
        // The server failed for another known reason, so the data set is fine.
        None if error.needs_person() => workload.end_loading().await.map(|()| error),
        None => Ok(error),
    }
}

/// Makes room for a copy of the primary's data set, if the local one cannot be read.
///
/// Preserves the local data set, because it may be repairable. Without an active primary, nothing is changed.
async fn replace_unreadable(ctx: &Context, follow: Option<&str>) -> anyhow::Result<()> {
    let workload = workload(ctx)?;
    let Some(why) = workload.unreadable().await? else {
        return Ok(());
    };
    let Some(host) = follow else {
        return Err(workload.unreadable_error(why).into());
    };
    let asked = async {
        let client = server_client(host, credentials(ctx)?).await?;
        anyhow::Ok(client.replication().await?.role == Role::Primary)
    };
    anyhow::ensure!(
        asked.await.unwrap_or(false),
        "cannot read the local data ({why}); waiting for a primary to copy it from"
    );
    if let Some(path) = workload.preserve_data("unreadable", Keep::Move).await? {
        warn!(path = %path.display(), reason = why, "Preserved data that cannot be read; the server copies the primary's data");
    }
    workload.end_loading().await?;
    Ok(())
}

/// Writes the files that the server reads when it starts, and returns the command that starts it.
///
/// # Errors
///
/// When storage, server or passwords are missing, or a file cannot be written.
pub async fn prepare_server(
    ctx: &mut Context,
    follow: Option<&str>,
    min_replicas: usize,
    load: Load,
) -> anyhow::Result<Launch> {
    let workload = workload(ctx)?;
    let binary = workload.server().await?;
    let layout = workload.layout().clone();
    let credentials = credentials(ctx)?.clone();
    let mut settings = settings::server(ctx, &workload, &credentials, &binary.version, follow)?;
    settings.min_replicas_to_write = u16::try_from(min_replicas)?;
    if let Some((file, peers)) = tls::files_for_start(ctx).await {
        settings.tls_file = Some(file);
        settings.peer_tls = peers;
    }
    replace_unreadable(ctx, follow).await?;
    // If append-only files are enabled but do not exist yet, the server would ignore the snapshot and start without
    // data.
    let data = workload.data_presence().await?;
    // A restart plans to load the snapshot before it knows whether the server has saved one.
    let identity = workload.read_identity::<Identity>().await?;
    let is_clean = identity
        .and_then(|it| it.position)
        .is_some_and(|it| it.clean);
    if load == Load::Nothing {
        // The server would load it. After a crash, only the append-only file counts.
        workload.remove(&layout.snapshot()).await?;
        settings.start_from = StartFrom::Nothing;
    } else if data.snapshot.is_some() && (load == Load::Snapshot && is_clean || !data.append_only) {
        settings.start_from = StartFrom::Snapshot;
    }
    let mut users = kept_users_with(ctx, &credentials, accepted(ctx));
    if data.append_only && settings.start_from == StartFrom::Persistence {
        // The first hook after the loading gives `default` its usual rights.
        users = for_replay(&users);
    }
    renew_server_users(&workload, &users).await?;
    workload
        .write(
            &layout.server_config(),
            settings.render()?.as_bytes(),
            PRIVATE,
        )
        .await?;
    mark_start(ctx, &workload, &data).await?;
    workload.begin_loading().await?;
    let launch = settings::server_launch(binary.path, &layout)
        .serving_on(ctx.juju.address.as_str(), SERVER_PORT);
    let fingerprint = settings::fingerprint(&workload, Service::Server).await;
    let digest = settings::start_digest(&settings, fingerprint.as_deref());
    // Also store the digest next to the server: if systemd starts the server, no hook publishes the digest immediately.
    record_start(&workload, Service::Server, &digest).await?;
    ctx.juju.mine.settings = Some(digest);
    ctx.juju.mine.server_version = Some(binary.version);
    Ok(launch)
}

/// Records what a service is about to be started with.
async fn record_start(workload: &Workload, service: Service, what: &str) -> anyhow::Result<()> {
    let path = workload.layout().started(service);
    Ok(workload.write(&path, what.as_bytes(), PRIVATE).await?)
}

/// Records with which files and ports the local Sentinel is about to start, as a digest from [`peer_tls::of_sentinel`].
async fn record_tls(workload: &Workload, digest: &str) -> anyhow::Result<()> {
    let path = workload.layout().sentinel_tls();
    if digest.is_empty() {
        workload.remove(&path).await?;
    } else {
        workload.write(&path, digest.as_bytes(), PRIVATE).await?;
    }
    Ok(())
}

/// Records that the data is no longer that of a clean shutdown, and whether it is outdated: the files of a running server
/// do not show that.
async fn mark_start(ctx: &Context, workload: &Workload, data: &DataPresence) -> anyhow::Result<()> {
    let Some(mut identity) = workload.read_identity::<Identity>().await? else {
        return Ok(());
    };
    let before = identity.clone();
    let mut latest = identity.clone();
    // If the record cannot be read, the older position is still true.
    let _ = position::merge(workload, &mut latest).await;
    position::compare_with_files(workload, &mut latest, data, ctx.options.persistence).await;
    if latest
        .position
        .as_ref()
        .is_some_and(|it| it.outdated.is_some())
    {
        identity = latest;
    }
    if let Some(position) = &mut identity.position {
        position.clean = false;
    }
    if identity != before {
        workload.write_identity(&identity).await?;
    }
    Ok(())
}

/// Waits for the server's first answer. An error because it has no data yet counts as an answer.
async fn wait_for_answer(ctx: &Context) -> anyhow::Result<()> {
    let credentials = credentials(ctx)?;
    let deadline = tokio::time::Instant::now() + SERVER_START_LIMIT;
    loop {
        let asked = async {
            anyhow::Ok(
                server_client(&ctx.juju.address, credentials)
                    .await?
                    .ping()
                    .await?,
            )
        };
        match asked.await {
            Ok(()) => return Ok(workload(ctx)?.end_loading().await?),
            Err(error)
                if matches!(
                    error.downcast_ref(),
                    Some(ValkeyError::Loading { .. } | ValkeyError::PrimaryDown { .. })
                ) =>
            {
                return Ok(());
            }
            Err(error) => {
                let running = workload(ctx)?.status(Service::Server).await?.is_running();
                anyhow::ensure!(
                    running,
                    "the server exited after its start; see its log: {error:#}"
                );
                if tokio::time::Instant::now() >= deadline {
                    return Err(error.context("the server does not answer"));
                }
            }
        }
        tokio::time::sleep(POLL_MIN).await;
    }
}

/// Shuts the server down cleanly: it saves its data, and the identity file records that it did.
pub(super) async fn stop_server(ctx: &mut Context, seen: &Observation) -> anyhow::Result<()> {
    let workload = workload(ctx)?;
    let leaving = seen.intent == Intent::Leave;
    let replicated = leaving && seen.primary().is_some_and(|primary| primary != seen.me);
    let saved = save_and_end(ctx, &workload, replicated).await?;
    // Saving can take minutes. Do not kill the server before it has finished.
    let stop = Stop {
        then_kill: false,
        ..Stop::gently(SERVER_STOP_LIMIT)
    };
    workload.stop(Service::Server, stop).await?;
    match record_end(ctx, seen, saved).await {
        // The older record stays. It is still true, but says less.
        Err(error) if leaving => {
            warn!(
                error = format!("{error:#}"),
                "Cannot record the position of the data"
            );
            Ok(())
        }
        recorded => recorded,
    }
}

/// Makes the server save and exit while another process is stopping its service, and records its final position.
///
/// # Errors
///
/// When the server does not save. It continues to run then, and the older record stays.
pub async fn end_server(ctx: &mut Context, seen: &Observation) -> anyhow::Result<()> {
    let workload = workload(ctx)?;
    // Record a completed switchover first. While the server saves it does not answer, and the watcher must not mistake
    // it for a frozen primary.
    databags::record_position(ctx, seen, false).await?;
    let saved = save_and_end(ctx, &workload, false).await?;
    tokio::time::timeout(SERVER_STOP_LIMIT, workload.exited(Service::Server))
        .await
        .context("the server has not exited in time")??;
    record_end(ctx, seen, saved).await
}

/// Records the final position of a server that has exited. The server accepted writes after it was observed, so the
/// position is read from its last snapshot if it `saved` one.
async fn record_end(ctx: &mut Context, seen: &Observation, saved: bool) -> anyhow::Result<()> {
    let mut seen = seen.clone();
    if saved
        && let Some((history, offset)) = workload(ctx)?.saved_position().await?
        && let Some(Seen::Known(server)) = seen.servers.get_mut(&seen.me)
        && server.history == history
    {
        server.offset = offset.max(server.offset);
    }
    databags::record_position(ctx, &seen, saved).await
}

/// Asks the server to save and exit, and returns whether it did. A server that does not answer is left alone.
///
/// `replicated` means that other units have the same data.
async fn save_and_end(
    ctx: &Context,
    workload: &Workload,
    replicated: bool,
) -> anyhow::Result<bool> {
    let Ok(client) = server_client(&ctx.juju.address, credentials(ctx)?).await else {
        return Ok(false);
    };
    let info = client.info().await.ok();
    if let Some(info) = &info
        && let Err(error) = stale_primary::settle(workload, info).await
    {
        warn!(error = format!("{error:#}"), "Cannot unpin an old data set");
    }
    let mut log_is_off = false;
    if let Some(info) = &info {
        if awaits_first_copy(&client, info).await? {
            // An empty snapshot would take the place of its files.
            shut_down(&client, workload, ShutdownSave::NoSave).await?;
            return Ok(false);
        }
        // After a full sync, the server would refuse to exit until it has written all data twice.
        let aborts = replicated && info.persistence.aof_rewrite_in_progress;
        if aborts {
            client.config_set(&[("appendonly", "no")]).await?;
        }
        log_is_off = aborts || !info.persistence.aof_enabled && info.loading.is_none();
    }
    let asked_at = machine::now();
    // The offset moves until the server exits. The charm records the one that the server itself saves.
    match shut_down(&client, workload, ShutdownSave::Save).await {
        // The closed connection only shows that the server is gone, not that it has saved.
        Ok(()) => {
            let saved = has_saved(workload, asked_at).await;
            if saved && log_is_off {
                // It is outdated, and a primary would prefer it to the snapshot.
                workload.discard_log().await?;
            }
            // A server that could not be asked may have been empty.
            return Ok(saved && info.is_some());
        }
        Err(error) => {
            warn!(error = %error, "The server did not save and exit");
            // A full disk must not prevent the departure of a unit whose data other units have.
            if replicated && !matches!(error, ValkeyError::Timeout { .. }) {
                shut_down(&client, workload, ShutdownSave::NoSave).await?;
            } else if !error.is_silent() {
                // The server said why it continues to run. Waiting for it to exit would only delay the hook.
                return Err(error.into());
            }
        }
    }
    Ok(false)
}

/// Returns whether the server has skipped its files, and does not have the primary's data yet.
async fn awaits_first_copy(
    client: &valkey::ServerClient,
    info: &valkey::ServerInfo,
) -> Result<bool, ValkeyError> {
    if info.role == Role::Primary || info.is_synced_replica() {
        return Ok(false);
    }
    let skipped = client
        .config_get(&[SERVE_STALE])
        .await?
        .values()
        .any(|it| it == "no");
    Ok(skipped && (info.loading.is_some() || client.key_count().await? == 0))
}

/// Asks the server to exit, and waits until it closes the connection or its process is gone.
async fn shut_down(
    client: &valkey::ServerClient,
    workload: &Workload,
    save: ShutdownSave,
) -> Result<(), ValkeyError> {
    let exited = async {
        // Most servers have closed the connection by then, and watching a process costs calls to its service manager.
        tokio::time::sleep(valkey::limits::COMMAND_TIMEOUT).await;
        workload.exited(Service::Server).await
    };
    tokio::select! {
        biased;
        closed = client.shutdown(save, SERVER_STOP_LIMIT) => closed,
        Ok(()) = Box::pin(exited) => Ok(()),
    }
}

/// Returns whether the server has written its snapshot since `asked_at`. Otherwise it was killed before it had saved.
async fn has_saved(workload: &Workload, asked_at: jiff::Timestamp) -> bool {
    // File times are coarser than the clock.
    let since = asked_at
        .checked_sub(FILE_TIME_GRAIN)
        .unwrap_or(jiff::Timestamp::MIN);
    let saved = workload.data_presence().await.is_ok_and(|data| {
        data.snapshot
            .is_some_and(|file| file.modified.is_none_or(|modified| modified >= since))
    });
    if !saved {
        warn!("The server exited without saving");
    }
    saved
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
    let own = own.ok().flatten().unwrap_or_default();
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
        layout.sentinel_users(),
        layout.server_certificate(),
        layout.certificate_request(),
        layout.trusted_authorities(),
        layout.client_authorities(),
        layout.client_certificate(),
    ] {
        workload.remove(&path).await?;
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
    crate::integrations::backup_store::stop(ctx).await?;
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
