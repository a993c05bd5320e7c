//! Prepares a machine: installs Valkey and tunes the kernel's settings. Reverts both when the unit is removed.

#![allow(
    clippy::disallowed_methods,
    reason = "only root and Juju write to these directories"
)]

use std::{
    path::{Path, PathBuf},
    time::SystemTime,
};

use tracing::{info, warn};

use crate::{
    observe,
    unit::{context::Context, limits::INSTALL_RETRY_PAUSE},
};
use juju::{
    Environment, Event, HookTools,
    hook_tools::{Status, StatusKind},
};
use workload::{
    Backend as _, Kind, Layout, PebbleWorkload, Workload, WorkloadError,
    install::{self, InstallError},
    pebble::CONTAINER,
    systemd::{self, Names},
};

/// Name of the resource in the charm's metadata.
const RESOURCE: &str = "valkey-server";

/// Makes sure that there is a Valkey server to run, and installs one where that is the charm's task.
///
/// Returns the status to show if there is none. This unit can do nothing else then, and a later hook tries again.
///
/// # Errors
///
/// When a hook tool fails.
pub async fn ensure(ctx: &Context, event: &Event) -> anyhow::Result<Option<Status>> {
    if let Some(Workload::Pebble(pebble)) = &ctx.workload {
        return Ok(container_problem(pebble).await);
    }
    if !uses_systemd(&ctx.env, Some(&ctx.juju.address)) {
        return Ok(None);
    }
    let names = Names::of(ctx.juju.me.as_str());
    let run = observe::run_dir(&ctx.env);
    let reinstall = matches!(event, Event::Install | Event::UpgradeCharm);
    if reinstall || matches!(event, Event::Start | Event::ConfigChanged) {
        // A failure does not stop the hook. The status shows which settings are wrong.
        if let Err(error) = systemd::tune_kernel(&names).await {
            warn!(
                error = format!("{error:#}"),
                "Cannot tune the kernel's settings"
            );
        }
    }
    let failed = run.join("install-failed");
    let problem = match is_installed(&names, &run).await {
        // Juju also runs `upgrade-charm` when a new resource is attached.
        Ok(true) if !reinstall => None,
        Ok(installed_already) => {
            if !reinstall && failed_recently(&failed) {
                return Ok(Some(last_problem(&failed)));
            }
            try_install(ctx, &names, installed_already).await?.err()
        }
        Err(error) => Some(InstallError::from(error)),
    };
    let Some(problem) = problem else {
        let _ = std::fs::remove_file(&failed);
        return Ok(None);
    };
    let text = format!("{:#}", anyhow::Error::new(problem));
    warn!(error = text, "Cannot install Valkey");
    if let Err(error) = record_failure(&failed, &text) {
        warn!(
            error = format!("{error:#}"),
            "Cannot record the failed installation"
        );
    }
    Ok(Some(Status::new(StatusKind::Blocked, one_line(&text))))
}

/// Returns the status to show if the workload container cannot be used yet.
async fn container_problem(pebble: &PebbleWorkload) -> Option<Status> {
    match pebble.server().await {
        Ok(_) => None,
        // Juju sends an event when the container starts or restarts.
        Err(WorkloadError::Pebble(error)) if error.is_absent() => Some(Status::new(
            StatusKind::Waiting,
            format!("waiting for the container `{CONTAINER}` to start"),
        )),
        Err(error) => {
            let kind = if error.needs_person() {
                StatusKind::Blocked
            } else {
                StatusKind::Waiting
            };
            let text = format!("{:#}", anyhow::Error::new(error));
            warn!(error = text, "Cannot use the container");
            Some(Status::new(kind, one_line(&text)))
        }
    }
}

/// Removes everything that the charm set up on this machine for the unit, except the data.
///
/// # Errors
///
/// [`WorkloadError`] names what could not be removed. Everything else is removed.
pub async fn undo(env: &Environment, address: Option<&str>) -> Result<(), WorkloadError> {
    if !uses_systemd(env, address) {
        return Ok(());
    }
    info!("Removing the unit's services and settings from this machine");
    systemd::remove_all(&Names::of(&env.unit.to_string())).await
}

/// Returns whether the charm runs its services on this machine directly, and therefore installs Valkey.
fn uses_systemd(env: &Environment, address: Option<&str>) -> bool {
    observe::kind(env, address) == Ok(Kind::Systemd)
}

/// Returns whether Valkey is installed.
async fn is_installed(names: &Names, run: &Path) -> Result<bool, WorkloadError> {
    // The location of the storage does not matter here.
    let layout = Layout::new(run, run);
    Ok(install::installed(names, &layout).await?.is_some())
}

/// Installs Valkey. If no resource is attached, an existing installation is sufficient.
async fn try_install(
    ctx: &Context,
    names: &Names,
    installed_already: bool,
) -> anyhow::Result<Result<(), InstallError>> {
    let status = Status::new(StatusKind::Maintenance, "installing Valkey");
    let resource = resource(&ctx.tools).await;
    if resource.is_none() && installed_already {
        return Ok(Ok(()));
    }
    ctx.tools.status_set(&status).await?;
    let installed = match resource {
        Some(path) => install::from_resource(names, &path).await,
        None => install::from_distribution(names).await,
    };
    if let Err(error) = installed {
        return Ok(Err(error));
    }
    let run = observe::run_dir(&ctx.env);
    Ok(match is_installed(names, &run).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(InstallError::Resource {
            why: "it does not contain `valkey-server`".to_owned(),
        }),
        Err(error) => Err(error.into()),
    })
}

/// Returns the file of the resource, if one is attached.
async fn resource(tools: &HookTools) -> Option<PathBuf> {
    match tools.resource_get(RESOURCE).await {
        Ok(path) => install::is_attached(&path).then_some(path),
        // Juju reports a failed download if no file is attached.
        Err(error) => {
            info!(error = %error, "No resource is attached");
            None
        }
    }
}

/// Returns whether an installation failed less than [`INSTALL_RETRY_PAUSE`] ago.
fn failed_recently(file: &Path) -> bool {
    let modified = std::fs::metadata(file).and_then(|found| found.modified());
    modified.is_ok_and(|at| {
        // The clock may have been set back. The file's time is meaningless then.
        SystemTime::now()
            .duration_since(at)
            .is_ok_and(|age| age < INSTALL_RETRY_PAUSE)
    })
}

fn last_problem(file: &Path) -> Status {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    Status::new(StatusKind::Blocked, one_line(&text))
}

fn record_failure(file: &Path, text: &str) -> std::io::Result<()> {
    if let Some(parent) = file.parent() {
        std::fs::create_dir_all(parent)?;
    }
    std::fs::write(file, text)
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_installation_is_retried_only_after_a_pause() {
        let place = tempfile::tempdir().unwrap();
        let file = place.path().join("run/install-failed");
        assert!(!failed_recently(&file));
        record_failure(&file, "cannot\n  install").unwrap();
        assert!(failed_recently(&file));
        assert_eq!(last_problem(&file).message, "cannot install");
        let old = SystemTime::now() - INSTALL_RETRY_PAUSE;
        let opened = std::fs::File::options().write(true).open(&file).unwrap();
        opened.set_modified(old).unwrap();
        assert!(!failed_recently(&file));
    }
}
