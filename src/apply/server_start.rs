//! Starts the server. [`planner::starting`] decides from which file, and what a failure means.

use anyhow::Context as _;
use tracing::{info, warn};

use crate::{
    data::{
        last_start::{Failure, Kills, LastStart, record_start},
        memory, position, terms,
    },
    pods::standing,
    settings, tls,
    unit::{
        connections::server_client,
        context::{Context, PRIVATE},
        limits::{POLL_MIN, SERVER_START_LIMIT},
    },
    users::server_file::{
        complete_users, kept_users, read_server_users, renew_server_users, set_users_aside,
    },
};
use planner::{
    Load,
    peer_data::Identity,
    refresh,
    starting::{self, Cause, Databases, Files, Source},
};
use valkey::{
    Role, ServerClient, ValkeyError,
    configuration::{
        Persistence, ServerSettings, StartFrom, databases_in, for_replay, without_tls,
    },
    credentials::hexadecimal,
};
use workload::{
    Backend as _, Complaint, DataPresence, Keep, Launch, Service, Workload, WorkloadError, machine,
};

/// Writes the server's files, starts the server, and waits for its first answer.
pub(super) async fn start_server(
    ctx: &mut Context,
    follow: Option<&str>,
    min_replicas: usize,
    load: Load,
) -> anyhow::Result<()> {
    let launch = prepare_server(ctx, follow, min_replicas, load).await?;
    let workload = ctx.require_workload()?;
    let mut started = workload.start(Service::Server, &launch).await;
    if let Err(error) = &started
        && error.is_about_tls()
        && !ctx.closes_plain_ports()
    {
        warn!(error = %error, "The server does not start with TLS; starting it without");
        let path = workload.layout().server_config();
        let text = workload.read(&path).await?.unwrap_or_default();
        let text = without_tls(&String::from_utf8_lossy(&text));
        workload.write(&path, text.as_bytes(), PRIVATE).await?;
        let mut last = LastStart::read(&workload).await.unwrap_or_default();
        last.mark = workload.log_mark();
        last.write(&workload).await?;
        started = workload.start(Service::Server, &launch).await;
    }
    let error = match started {
        Ok(_) => match wait_for_answer(ctx).await {
            Ok(server) => return complete_users(ctx, &server).await,
            Err(error) if workload.status(Service::Server).await?.is_running() => {
                return Err(error);
            }
            Err(error) => error,
        },
        Err(error @ (WorkloadError::EndedAtOnce { .. } | WorkloadError::NotRunning { .. })) => {
            error.into()
        }
        // The error names a cause outside of the server.
        Err(error) => {
            workload.end_loading().await?;
            return Err(error.into());
        }
    };
    Err(match review(&workload).await?.failure {
        Some(Failure {
            cause,
            message: Some(why),
        }) if cause.sets_data_aside() && follow.is_none() => workload.unreadable_error(why).into(),
        Some(failure) if failure.cause != Cause::Unknown => failure.into(),
        Some(_) | None => error,
    })
}

/// Returns the record of the last start of the stopped server. If it ended before it had loaded its files, this finds
/// out why.
async fn review(workload: &Workload) -> anyhow::Result<LastStart> {
    let Some(mut last) = LastStart::read(workload).await else {
        return Ok(LastStart::default());
    };
    if !workload.is_loading_unfinished().await? {
        (last.failures, last.failure) = (0, None);
    } else if last.failure.is_none() {
        let (complaint, message) = Complaint::in_log(&workload.log_since(last.mark).await).unzip();
        let killer = Kills::read(workload).await.killer_of(last.mark);
        let cause = Cause::of(complaint.map(cause_of), killer);
        if let Some(message) = message.as_deref().filter(|_| cause.sets_data_aside()) {
            workload.record_unreadable(message).await?;
        }
        last.failures += 1;
        last.failure = Some(Failure { cause, message });
        last.write(workload).await?;
    }
    Ok(last)
}

const fn cause_of(complaint: Complaint) -> Cause {
    match complaint {
        Complaint::Data => Cause::Data,
        Complaint::Databases => Cause::Databases,
        Complaint::Version => Cause::Version,
        Complaint::Configuration => Cause::Configuration,
        Complaint::Users => Cause::Users,
        Complaint::Memory => Cause::Memory,
    }
}

/// Repairs what a full disk has left in the append-only file, if a power loss cannot be the cause.
async fn fill_log_gaps(workload: &Workload, last: &LastStart) -> anyhow::Result<()> {
    let has_loaded_in_this_boot =
        last.failures == 0 && last.boot.is_some() && last.boot == machine::boot_id();
    if has_loaded_in_this_boot {
        for path in workload.fill_log_gaps().await? {
            warn!(path = %path.display(), "Filled the gap that a full disk left in the append-only file; no write is missing");
        }
    }
    Ok(())
}

/// Makes room for a copy of the primary's data set, if the local one cannot be read.
///
/// Preserves the local data set, because it may be repairable. Without an active primary, nothing is changed.
async fn replace_unreadable(ctx: &Context, follow: Option<&str>) -> anyhow::Result<()> {
    let workload = ctx.require_workload()?;
    let Some(why) = workload.unreadable().await? else {
        return Ok(());
    };
    let Some(host) = follow else {
        return Err(workload.unreadable_error(why).into());
    };
    let asked = async {
        let client = server_client(host, ctx.require_credentials()?).await?;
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

/// Preserves files of a newer version than the `installed` one, if that can copy the data of `primary` instead.
async fn replace_newer(ctx: &Context, primary: &str, installed: &str) -> anyhow::Result<()> {
    let info = standing::server_info(primary, ctx.require_credentials()?).await;
    let version = info
        .filter(|it| it.role == Role::Primary)
        .and_then(|it| it.version);
    if refresh::can_copy(Some(installed), version.map(|it| it.to_string()).as_deref()) {
        let workload = ctx.require_workload()?;
        if let Some(path) = workload.preserve_data("newer-version", Keep::Move).await? {
            info!(path = %path.display(), "Preserved the files of a newer version; the server copies the primary's data");
        }
        workload.end_loading().await?;
    }
    Ok(())
}

/// Writes the files that the server reads when it starts, and returns the command that starts it.
///
/// # Errors
///
/// When storage, server or passwords are missing, a file cannot be written, or the same start has just failed several
/// times.
pub async fn prepare_server(
    ctx: &mut Context,
    follow: Option<&str>,
    min_replicas: usize,
    load: Load,
) -> anyhow::Result<Launch> {
    let workload = ctx.require_workload()?;
    let is_ending = matches!(&workload, Workload::Pebble(pebble) if pebble.is_ending());
    anyhow::ensure!(
        !is_ending,
        "the pod is ending; the next one starts the server"
    );
    ctx.is_elected = terms::is_elected(ctx).await;
    // A start by systemd has no hook that has checked them.
    settings::modules::check(ctx).await;
    let binary = workload.server().await?;
    let layout = workload.layout().clone();
    let last = review(&workload).await?;
    let cause = last.failure.as_ref().map(|it| it.cause);
    fill_log_gaps(&workload, &last).await?;
    replace_unreadable(ctx, follow).await?;
    if let (Some(Cause::Version), Some(primary)) = (cause, follow) {
        replace_newer(ctx, primary, &binary.version).await?;
    }
    delete_leftovers(&workload, Service::Server).await;
    let data = workload.data_presence().await?;

    let mut settings = settings_at_start(ctx, &workload, &binary.version, follow, &data).await?;
    settings.min_replicas_to_write = u16::try_from(min_replicas)?;
    let databases = known_databases(ctx, &workload, &last, &data, follow).await?;
    settings.options.databases = starting::databases(databases);
    let wants_log = ctx.options.persistence == Persistence::Aof;
    let source = starting::source(load, files(&workload, &data).await?, wants_log);
    settings.start_from = match source {
        Source::Empty => StartFrom::Persistence,
        Source::Primary => StartFrom::Nothing,
        Source::Snapshot => StartFrom::Snapshot,
        Source::Log => StartFrom::Log,
    };

    if cause == Some(Cause::Users) {
        set_users_aside(&workload).await?;
    }
    let mut users = kept_users(ctx)?;
    if source == Source::Log {
        // The first hook after the loading gives `default` its usual rights.
        users = for_replay(&users);
    }
    renew_server_users(&workload, &users).await?;
    let text = settings.render()?;
    let inputs = digest(&[&text, &read_server_users(ctx).await?, &binary.version]);
    let changed = inputs != last.inputs || source == Source::Empty;
    let ago = machine::now().duration_since(last.mark.at).unsigned_abs();
    if let Some(failure) = last
        .failure
        .filter(|_| starting::must_pause(last.failures, ago, changed))
    {
        return Err(failure.into());
    }

    if source == Source::Primary {
        // The server would load it. After a crash, only the append-only file counts.
        workload.remove(&layout.snapshot()).await?;
    }
    workload
        .write(&layout.server_config(), text.as_bytes(), PRIVATE)
        .await?;
    settings::further::record(&workload, ctx.options.further.live().into_keys().collect()).await?;
    terms::record_start(ctx, &workload, source, &data).await?;
    mark_start(ctx, &workload, &data).await?;
    let is_lowered = Some(settings.options.databases) < databases.written_with;
    let start = LastStart {
        mark: workload.log_mark(),
        boot: machine::boot_id(),
        inputs,
        failures: last.failures,
        failure: None,
        databases_before: databases.written_with,
        rewritten_for: last.rewritten_for.filter(|_| is_lowered),
        too_few: last
            .rewritten_for
            .filter(|_| databases.were_too_few)
            .or(last.too_few),
    };
    start.write(&workload).await?;
    workload.begin_loading().await?;
    let launch = settings::server_launch(binary.path, &layout).serving_on(
        ctx.juju.address.as_str(),
        settings.endpoint.for_peer(settings.options.tls_only).port(),
    );
    let fingerprint = settings::fingerprint(&workload, Service::Server).await;
    let digest = settings::start_digest(&settings, fingerprint.as_deref());
    // Also store the digest next to the server: if systemd starts the server, no hook publishes the digest immediately.
    record_start(&workload, Service::Server, &digest).await?;
    ctx.juju.mine.settings = Some(digest);
    ctx.juju.mine.server_version = Some(binary.version);
    Ok(launch)
}

/// Returns the settings of a start, as far as they do not depend on the file that it loads.
async fn settings_at_start(
    ctx: &mut Context,
    workload: &Workload,
    version: &str,
    follow: Option<&str>,
    data: &DataPresence,
) -> anyhow::Result<ServerSettings> {
    let mut settings =
        settings::server(ctx, workload, ctx.require_credentials()?, version, follow)?;
    if ctx.is_elected {
        // It has forgotten its promises. Only the elector, which has them on disk, may attach it.
        settings.replicaof = Some(settings.endpoint.clone());
    }
    if let Some((file, peers)) = tls::files_for_start(ctx).await {
        settings.tls_file = Some(file);
        settings.peer_tls = peers;
    }
    settings.options.tls_only = ctx.closes_plain_ports();
    anyhow::ensure!(
        settings.tls_file.is_some() || !settings.options.tls_only,
        "cannot start the server without a certificate while option tls-only is set"
    );
    settings.options.max_memory = memory::limit_at_start(ctx, workload, data).await?;
    Ok(settings)
}

fn digest(texts: &[&str]) -> String {
    use sha2::{Digest as _, Sha256};
    hexadecimal(&Sha256::digest(texts.join("\n")))
}

/// Deletes what a killed process has left. It only costs space, so a failure does not keep the process from starting.
pub(super) async fn delete_leftovers(workload: &Workload, service: Service) {
    match workload.delete_leftovers(service).await {
        Ok(0) => {}
        Ok(bytes) => info!(%service, bytes, "Deleted the unfinished files of a killed process"),
        Err(error) => {
            warn!(%service, %error, "Cannot delete the unfinished files of a killed process");
        }
    }
}

async fn files(workload: &Workload, data: &DataPresence) -> anyhow::Result<Files> {
    let identity = workload.read_identity::<Identity>().await?;
    Ok(Files {
        snapshot: data.snapshot.is_some(),
        log: data.append_only,
        clean: identity
            .and_then(|it| it.position)
            .is_some_and(|it| it.clean),
        // A snapshot that was finished after the last write may have been begun before it.
        log_is_newer: position::was_logged(workload).await || workload.is_log_newer().await?,
    })
}

async fn known_databases(
    ctx: &Context,
    workload: &Workload,
    last: &LastStart,
    data: &DataPresence,
    follow: Option<&str>,
) -> anyhow::Result<Databases> {
    let wanted = ctx.options.databases;
    let were_too_few = last
        .failure
        .as_ref()
        .is_some_and(|it| it.cause == Cause::Databases);
    let file = workload.read(&workload.layout().server_config()).await;
    let last_count = file
        .ok()
        .flatten()
        .and_then(|it| databases_in(&String::from_utf8_lossy(&it)));
    // A start that failed has written nothing.
    let written_with = if last.failure.is_some() {
        last.databases_before.max(last_count)
    } else {
        last_count
    };
    let of_primary = async |host| {
        let primary = server_client(host, ctx.require_credentials().ok()?)
            .await
            .ok()?;
        let (highest, _) = primary.keyspace().await.ok()?.pop_last()?;
        if highest < wanted {
            None
        } else {
            primary.databases().await.ok()
        }
    };
    Ok(Databases {
        wanted,
        written_with: written_with.filter(|_| !data.is_empty()),
        rewritten: last.rewritten_for == Some(wanted),
        were_too_few,
        of_primary: match follow {
            Some(host) => of_primary(host).await,
            None => None,
        },
    })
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
async fn wait_for_answer(ctx: &Context) -> anyhow::Result<ServerClient> {
    let (credentials, workload) = (ctx.require_credentials()?, ctx.require_workload()?);
    let deadline = tokio::time::Instant::now() + SERVER_START_LIMIT;
    loop {
        let error = match server_client(&ctx.juju.address, credentials).await {
            Ok(server) => match server.ping().await {
                Ok(()) => return Ok(workload.end_loading().await.map(|()| server)?),
                Err(ValkeyError::Loading { .. } | ValkeyError::PrimaryDown { .. }) => {
                    return Ok(server);
                }
                Err(error) => error.into(),
            },
            Err(error) => error,
        };
        if !workload.status(Service::Server).await?.is_running() {
            return Err(error).context("the server exited after its start; see its log");
        }
        if tokio::time::Instant::now() >= deadline {
            return Err(error.context("the server does not answer"));
        }
        tokio::time::sleep(POLL_MIN).await;
    }
}
