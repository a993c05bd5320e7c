//! Observes this machine: its processes, files and memory.

use std::{collections::BTreeMap, ffi::OsString, net::IpAddr, path::PathBuf};

use crate::{
    data::{
        last_start::LastStart,
        position::{self, identity},
    },
    settings,
    tls::peer_tls,
    unit::{
        connections::endpoint,
        context::{Context, WORKLOAD_VARIABLE},
        limits::SLOW_TO_LOAD_BYTES,
    },
};
use juju::Environment;
use planner::{
    foreign_data,
    observation::{Local, Process, SentinelFile, Storage},
    peer_data::UnitState,
};
use valkey::{
    configuration::{Persistence, SentinelSettings, is_sentinels_own},
    limits::SENTINEL_PORT,
    vulnerabilities::Warning,
};
use workload::{
    Backend as _, Kind, Launch, Layout, PebbleWorkload, ServerBinary, Service, ServiceStatus,
    SystemdWorkload, Workload, machine,
};

/// Finds out how the processes on the attached storage run.
pub(super) async fn open(ctx: &mut Context) {
    let Some(location) = ctx.juju.location.clone() else {
        return;
    };
    let kind = match kind(&ctx.env, Some(&ctx.juju.address)) {
        Ok(kind) => kind,
        Err(problem) => {
            ctx.juju.storage = Storage::Problem(problem);
            return;
        }
    };
    let layout = Layout::new(location, run_dir(&ctx.env));
    let workload = match Workload::new(kind, layout, ctx.juju.me.as_str()) {
        Workload::Systemd(systemd) => Workload::Systemd(with_service_commands(systemd)),
        Workload::Pebble(pebble) => Workload::Pebble(pebble.with_memory().await),
        ready => ready,
    };
    // systemd may have started the server since the last hook, or an interrupted hook may have.
    if let Some(last_start) = last_start(&workload, Service::Server).await {
        ctx.juju.mine.settings = Some(last_start);
    }

    ctx.workload = Some(workload);
}

/// Returns what a service was last started with, if that is known.
async fn last_start(workload: &Workload, service: Service) -> Option<String> {
    let path = workload.layout().started(service);
    let bytes = workload.read(&path).await.ok().flatten()?;
    String::from_utf8(bytes).ok()
}

/// Returns how the charm runs processes for the unit with this `address`, if that is known.
///
/// # Errors
///
/// When a backend was chosen that is not available.
pub(crate) fn kind(env: &Environment, address: Option<&str>) -> Result<Kind, String> {
    choose_kind(
        env.extra(WORKLOAD_VARIABLE),
        PebbleWorkload::is_possible(),
        SystemdWorkload::is_possible() && !address.is_some_and(is_loopback),
    )
}

/// Juju never gives a unit a loopback address. Such a unit is a trial on somebody's own computer, where the charm must
/// not create services and users or change the kernel's settings.
fn is_loopback(address: &str) -> bool {
    address.parse().is_ok_and(|it: IpAddr| it.is_loopback())
}

/// Chooses the workload backend: the configured one, otherwise Pebble in a pod, systemd on a machine of the unit's own,
/// and plain processes anywhere else.
fn choose_kind(
    chosen: Option<&str>,
    pebble_possible: bool,
    systemd_possible: bool,
) -> Result<Kind, String> {
    match (chosen, pebble_possible, systemd_possible) {
        (Some("process"), _, _) | (None, false, false) => Ok(Kind::Process),
        (Some("pebble") | None, true, _) => Ok(Kind::Pebble),
        (Some("pebble"), false, _) => Err(
            "there is no workload container: Pebble runs services on Kubernetes only".to_owned(),
        ),
        (Some("systemd"), _, true) | (None, false, true) => Ok(Kind::Systemd),
        (Some("systemd"), _, false) => Err(format!(
            "systemd does not run this machine, or the charm may not use it: unset {WORKLOAD_VARIABLE}"
        )),
        (Some(other), _, _) => Err(format!(
            "{WORKLOAD_VARIABLE} is {other:?}; this version supports `systemd`, `pebble` and `process`"
        )),
    }
}

/// Makes the server's service run this program before each start and when it stops.
fn with_service_commands(systemd: SystemdWorkload) -> SystemdWorkload {
    let Ok(program) = std::env::current_exe() else {
        return systemd;
    };
    let known = systemd.layout().offline_state_file();
    let launch = |mode: &str| {
        let args = [
            OsString::from(mode),
            "--file".into(),
            known.clone().into_os_string(),
        ];
        Launch::new(&program, args)
    };
    let (pre_start, graceful_shutdown) = (launch("pre-start"), launch("graceful-shutdown"));
    systemd
        .with_pre_start(pre_start)
        .with_graceful_shutdown(graceful_shutdown)
}

/// Returns whether an address belongs to this machine. This is always assumed for DNS names.
///
/// A machine can come back with a new address, while another machine has its old one.
pub(crate) fn is_of_this_machine(address: &str) -> bool {
    address.parse::<IpAddr>().map_or(true, machine::has_address)
}

/// Returns the directory of pid files and logs. It is next to the charm's directory, because an upgrade replaces that
/// one.
pub(crate) fn run_dir(env: &Environment) -> PathBuf {
    let agent = env.charm_dir.parent().unwrap_or(&env.charm_dir);
    agent.join("valkey")
}

/// Returns whether Sentinel has a configuration file of its own that it can continue with.
pub(super) async fn has_sentinel_file(workload: &Workload) -> bool {
    let own = sentinel_file(workload).await;
    own.is_some_and(|own| is_sentinels_own(&own))
}

/// Returns whether Sentinel's file has the id of another unit's Sentinel, because the disk is a copy.
pub(crate) fn is_copied_sentinel(ctx: &Context, file: &[u8]) -> bool {
    let file = String::from_utf8_lossy(file);
    let id = file
        .lines()
        .find_map(|line| line.strip_prefix("sentinel myid "));
    id.is_some_and(|id| {
        planner::facts::is_copied_id(id, &ctx.juju.me, &ctx.juju.mine, &ctx.juju.peers)
    })
}

/// Reads Sentinel's configuration file, if it can be read.
async fn sentinel_file(workload: &Workload) -> Option<Vec<u8>> {
    let own = workload.read(&workload.layout().sentinel_config()).await;
    own.ok().flatten()
}

/// Describes data on the storage that is not from this deployment, to inform the other units. Returns `None` for a
/// member.
pub(super) async fn foreign(ctx: &Context) -> Option<String> {
    let workload = ctx.workload.as_ref()?;
    let deployment = ctx.juju.app.deployment_id.as_ref()?;
    if ctx.juju.mine.state == UnitState::Member {
        return None;
    }
    let mut local = Local::bare(ctx.juju.address.clone());
    local.identity = identity(workload).await;

    local.has_data = !workload.data_presence().await.ok()?.is_empty();
    foreign_data(&local, deployment)
}

/// Observes the local processes and data.
pub(super) async fn observe(
    ctx: &Context,
    runtime: BTreeMap<String, String>,
    sentinel_version: Option<String>,
) -> Local {
    let mut local = Local {
        sentinel_version,
        runtime,
        ..Local::bare(ctx.juju.address.clone())
    };
    let Some(workload) = &ctx.workload else {
        return local;
    };
    let process = async |service| match workload.status(service).await {
        Ok(ServiceStatus::Running(_)) => Process::Running,
        Ok(ServiceStatus::Stopped) | Err(_) => Process::Stopped,
    };
    local.server = process(Service::Server).await;
    local.sentinel = process(Service::Sentinel).await;
    local.watch = process(Service::Watch).await;
    local.term_record = crate::data::terms::record(ctx).await;
    local.identity = identity(workload).await;
    if let Ok(data) = workload.data_presence().await {
        let snapshot_bytes = data.snapshot.as_ref().map_or(0, |file| file.bytes);
        // Data that no server can read does not count as data. A replica replaces it with a copy of the primary's.
        let unreadable = local.server == Process::Stopped
            && local.identity.is_some()
            && workload.unreadable().await.is_ok_and(|why| why.is_some());
        local.has_data = !data.is_empty() && !unreadable;
        local.slow_to_load = snapshot_bytes.max(data.append_only_bytes) > SLOW_TO_LOAD_BYTES;
        let clean = local
            .identity
            .as_ref()
            .and_then(|identity| identity.position.as_ref())
            .is_some_and(|position| position.clean);
        let logged = data.append_only && ctx.options.persistence == Persistence::Aof;
        local.outdated_data = data.log_is_outdated && !clean;
        if let Some(identity) = &mut local.identity
            && local.server == Process::Stopped
        {
            position::compare_with_files(workload, identity, &data, ctx.options.persistence).await;
        }
        local.complete_data = !unreadable && (clean || logged);
    }
    let last_start_of_server = LastStart::read(workload).await;
    local.needs_more_databases =
        last_start_of_server.is_some_and(|it| it.too_few == Some(ctx.options.databases));
    let own = sentinel_file(workload).await;
    if own.as_ref().is_some_and(|own| is_copied_sentinel(ctx, own)) {
        // The others count both as one. The planner starts it again as after the loss of its file.
        local.sentinel = Process::Stopped;
    } else if let Some(own) = own {
        local.has_sentinel_file = is_sentinels_own(&own);
        let (primary, epoch) = SentinelSettings::remembered(&String::from_utf8_lossy(&own));
        local.sentinel_file = SentinelFile { primary, epoch };
        // While replicas still change, it would only list them twice again.
        local.sentinel_tls_differs = peer_tls::have_changed(ctx)
            && SentinelSettings::lists_twice(&String::from_utf8_lossy(&own));
    }
    if local.sentinel == Process::Running
        && let Ok(own) = endpoint(&ctx.juju.address, SENTINEL_PORT)
        && ctx.network.needs_no_password(&own).await
    {
        // Anybody could change this Sentinel's primary. The planner starts it again with the charm's configuration.
        local.sentinel = Process::Stopped;
    }
    local.sentinel_differs = match last_start(workload, Service::Sentinel).await {
        Some(last_start) => settings::fingerprint(workload, Service::Sentinel)
            .await
            .is_some_and(|now| now != last_start),
        None => false,
    };
    local.sentinel_tls_differs |= !peer_tls::is_sentinel_current(ctx, workload).await;
    if let Ok(server) = workload.server().await {
        local.server_version = Some(server.version);
        local.program = server.build.map(|build| build.digest);
    }
    local
}

/// Returns known vulnerabilities of the installed server.
pub async fn warning(ctx: &Context) -> Option<Warning> {
    let server = installed(ctx).await?;
    Warning::of(server.version.parse().ok()?, &server.package_changes())
}

/// Returns the changelog of the package that the installed server is from, or nothing if it is from no package.
pub async fn package_changes(ctx: &Context) -> String {
    let server = installed(ctx).await;
    server.map_or_else(String::new, |server| server.package_changes())
}

async fn installed(ctx: &Context) -> Option<ServerBinary> {
    ctx.workload.as_ref()?.server().await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_other_machines_are_recognized() {
        for (address, expected) in [
            ("127.0.0.1", true),
            ("127.7.8.9", true),
            // Reserved for documentation.
            ("192.0.2.1", false),
            ("valkey-0.valkey-endpoints", true),
        ] {
            assert_eq!(is_of_this_machine(address), expected, "{address}");
        }
    }

    #[test]
    fn the_environment_chooses_the_workload_backend_unless_one_is_configured() {
        for (chosen, pod, machine, expected) in [
            (None, false, true, Ok(Kind::Systemd)),
            (None, false, false, Ok(Kind::Process)),
            (None, true, false, Ok(Kind::Pebble)),
            (None, true, true, Ok(Kind::Pebble)),
            (Some("process"), false, true, Ok(Kind::Process)),
            (Some("process"), true, false, Ok(Kind::Process)),
            (Some("pebble"), true, true, Ok(Kind::Pebble)),
            (Some("pebble"), false, true, Err("on Kubernetes only")),
            (Some("systemd"), true, true, Ok(Kind::Systemd)),
            (Some("systemd"), false, false, Err("systemd does not run")),
            (Some("systemd"), true, false, Err("systemd does not run")),
            (Some("docker"), true, true, Err("this version supports")),
        ] {
            match (choose_kind(chosen, pod, machine), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{chosen:?}"),
                (Err(found), Err(expected)) => assert!(found.contains(expected), "{found}"),
                (found, expected) => {
                    panic!("{chosen:?} {pod} {machine}: {found:?}, not {expected:?}")
                }
            }
        }
    }
}
