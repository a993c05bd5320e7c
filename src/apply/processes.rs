//! Steps that start and stop the charm's own services, and the files that they need.

use std::{collections::BTreeMap, os::unix::fs::MetadataExt as _};

use anyhow::Context as _;
use tracing::info;

use crate::data::import_files::SourceLogin;
use crate::{
    data::backup_files::{File as _, Settings},
    settings,
    tls::peer_tls,
    unit::{
        context::{Context, PRIVATE, unix_now},
        schedule::ScheduledReconcile,
        watch_file::WatchFile,
    },
};
use valkey::Credentials;
use workload::{
    Backend as _, Launch, Layout, Service, ServiceStatus, Stop, Workload, limits::SMALL_STOP_LIMIT,
};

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
        metrics: settings::listener(ctx).await,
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
pub async fn record_units(ctx: &Context) -> anyhow::Result<()> {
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
    record_units(ctx).await?;
    let workload = ctx.require_workload()?;
    let path = workload.layout().watch_file();
    // If the secret cannot be read now, the file may be the last place that has the passwords.
    if ctx.credentials.is_some() || workload.read(&path).await?.is_none() {
        workload
            .write(&path, &watch_content(ctx, &workload).await?, PRIVATE)
            .await?;
    }
    start_charm_service(&workload, Service::Watch).await
}

/// Starts one of the charm's own services, unless it runs.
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
pub async fn ensure_watcher_if_active(ctx: &Context) -> anyhow::Result<()> {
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
        if service == Service::Gateway {
            layout.gateway_file()
        } else {
            layout.watch_file()
        }
        .into(),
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
        for service in [Service::Watch, Service::Gateway] {
            launches.push((service, charm_launch(service, layout)?));
        }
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
    stop_backup(ctx).await?;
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

/// Stops the backup service, if it runs.
///
/// # Errors
///
/// When it does not exit.
pub async fn stop_backup(ctx: &Context) -> anyhow::Result<()> {
    let Some(workload) = &ctx.workload else {
        return Ok(());
    };
    for name in [Settings::NAME, SourceLogin::NAME] {
        if workload
            .read(&workload.layout().backup_file(name))
            .await
            .is_ok_and(|it| it.is_some())
        {
            workload
                .stop(Service::Backup, Stop::surely(SMALL_STOP_LIMIT))
                .await?;
            break;
        }
    }
    Ok(())
}
