//! Steps that prepare the storage, preserve its data and clear it of passwords.

use std::{pin::pin, time::Duration};

use tokio::time::timeout;
use tracing::warn;

use crate::{
    data::stale_primary,
    unit::{
        connections::server_client,
        context::{Context, PRIVATE},
    },
};
use juju::hook_tools::{Status, StatusKind};
use planner::{
    Observation,
    observation::Storage,
    peer_data::{Identity, UnitState},
};
use valkey::{configuration::without_passwords, limits::REPLICAS_MAX};
use workload::{Backend as _, Service, Workload, WorkloadError};

/// Preserves the data set. The step fails if there is no space for the data that replaces it.
pub(super) async fn preserve_data(ctx: &Context, seen: &Observation) -> anyhow::Result<()> {
    let workload = ctx.require_workload()?;
    let running = workload.status(Service::Server).await?.is_running();
    let successor = seen
        .primary()
        .filter(|primary| *primary != seen.me)
        .and_then(|primary| seen.host_of(&primary).map(str::to_owned));
    // The server starts detached, and may be elected again. The watcher preserves its files if a copy replaces them.
    if seen.is_elected()
        && successor.is_none()
        && !running
        && stale_primary::keep_pinned(&workload).await
    {
        return Ok(());
    }
    let kept =
        stale_primary::preserve(&workload, ctx.require_credentials()?, running, successor).await;
    if let Err(error) = &kept
        && let Some(WorkloadError::NoSpaceToPreserve { .. }) = error.downcast_ref()
        && let Ok(client) = server_client(&ctx.juju.address, ctx.require_credentials()?).await
    {
        // Until somebody has freed disk space, a stale primary that is running must not accept more writes.
        let never = REPLICAS_MAX.to_string();
        client
            .config_set(&[("min-replicas-to-write", &never)])
            .await?;
    }
    kept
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

/// Time without an answer from the disk after which the status says so. A small write takes a busy disk a few seconds.
const DISK_SILENCE: Duration = Duration::from_secs(10);

/// As [`prepare`]. If the disk hangs, so does this hook, and no other one can correct the statuses that it leaves.
async fn prepare_or_report(ctx: &Context, workload: &Workload) -> Result<(), WorkloadError> {
    let mut prepared = pin!(prepare(workload));
    if let Ok(result) = timeout(DISK_SILENCE, &mut prepared).await {
        return result;
    }
    warn!("The storage does not respond");
    let unit = Status::new(
        StatusKind::Blocked,
        "the storage does not respond: check its disk",
    );
    // If Juju does not answer either, the hook fails later.
    drop(ctx.tools.status_set(&unit).await);
    if ctx.juju.leader {
        let text = format!(
            "the storage of {} does not respond; see the other units",
            ctx.juju.me
        );
        drop(
            ctx.tools
                .status_set_app(&Status::new(StatusKind::Waiting, text))
                .await,
        );
    }
    prepared.await
}

async fn prepare(workload: &Workload) -> Result<(), WorkloadError> {
    workload.make_dirs().await?;
    workload.check_data_dir().await?;
    workload.bound_logs().await
}

/// Restores the damaged identity file of a member from the databags.
///
/// Without it, the data would look like that of another deployment. Data that really is from another deployment has a
/// readable file.
async fn restore_identity(ctx: &Context, workload: &Workload) {
    let damaged = matches!(
        workload.read_identity::<Identity>().await,
        Err(WorkloadError::Document { .. })
    );
    let Some(deployment_id) = ctx
        .juju
        .app
        .deployment_id
        .clone()
        .filter(|_| damaged && ctx.juju.mine.state == UnitState::Member)
    else {
        return;
    };
    let bootstrap = ctx.juju.app.bootstrap.as_ref();
    let identity = Identity {
        deployment_id,
        unit: ctx.juju.me.clone(),
        generation: bootstrap.map_or(1, |bootstrap| bootstrap.generation),
        position: ctx.juju.mine.position.clone(),
    };
    let written = workload.write_identity(&identity).await;
    warn!(
        error = written.err().map(|error| error.to_string()),
        "The identity file next to the data was damaged; restored it from the databags"
    );
}

/// Creates what is missing on the attached storage, or records why it cannot be used.
pub(crate) async fn prepare_storage(ctx: &mut Context) {
    let Some(workload) = ctx.workload.clone() else {
        return;
    };
    if let Err(problem) = prepare_or_report(ctx, &workload).await {
        // Include the cause, for example that the disk is full.
        let problem = anyhow::Error::new(problem);
        ctx.juju.storage = Storage::Problem(format!("{problem:#}"));
    }
    restore_identity(ctx, &workload).await;
}
