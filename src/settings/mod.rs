//! Derives the settings of the server and of Sentinel from the options and the charm's state.

pub(crate) mod further;
pub(crate) mod manual;
pub(crate) mod modules;

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

use anyhow::Context as _;

use crate::{
    data::{backup_files, memory},
    tls::peer_tls,
    unit::{
        connections::endpoint,
        context::{AGENT, Context, METRICS},
        watch_file::WatchFile,
    },
};
use planner::{detection::Detection, observation::Settings};
use valkey::limits::METRICS_PORT;
use valkey::{
    Credentials, InternalUser, Version,
    configuration::{
        Budget, SentinelSettings, SentinelTls, ServerSettings, StartFrom, TLS_REPLICATION,
    },
    limits::{SENTINEL_PORT, SERVER_PORT},
};
use workload::{Backend as _, Launch, Layout, Service, Workload};

/// A setting that the planner manages by itself, so that it is not compared with the running server here.
const PLANNED: &str = "min-replicas-to-write";

/// The setting with which a replica announces its address. It takes effect with the next connection to the primary.
pub const ANNOUNCED: &str = "replica-announce-ip";

/// Returns the settings for the start of a server.
///
/// # Errors
///
/// When an address or the version of the server cannot be used.
pub fn server(
    ctx: &Context,
    workload: &Workload,
    credentials: &Credentials,
    version: &str,
    follow: Option<&str>,
) -> anyhow::Result<ServerSettings> {
    let layout = workload.layout();
    Ok(ServerSettings {
        version: version
            .parse()
            .context("cannot read the version of valkey-server")?,
        endpoint: endpoint(&ctx.juju.address, SERVER_PORT)?,
        data_dir: layout.data(),
        users_file: layout.server_users(),
        replication_password: credentials
            .password(InternalUser::CharmedReplication)
            .clone(),
        replicaof: follow.map(|host| endpoint(host, SERVER_PORT)).transpose()?,
        min_replicas_to_write: 0,
        start_from: StartFrom::Persistence,
        memory_total_bytes: workload.memory_bytes(),
        options: ctx.options.clone(),
        tls_file: None,
        peer_tls: None,
    })
}

/// Returns the settings for the first start of a Sentinel.
///
/// # Errors
///
/// When an address cannot be used.
pub fn sentinel(
    ctx: &Context,
    workload: &Workload,
    credentials: &Credentials,
    primary: &str,
    quorum: usize,
    tls: Option<SentinelTls>,
) -> anyhow::Result<SentinelSettings> {
    let layout = workload.layout();
    Ok(SentinelSettings {
        endpoint: endpoint(&ctx.juju.address, SENTINEL_PORT)?,
        data_dir: layout.sentinel(),
        users_file: layout.sentinel_users(),
        primary: endpoint(primary, SERVER_PORT)?,
        quorum: u64::try_from(quorum)?,
        detection: ctx.options.detection,
        credentials: credentials.clone(),
        log_level: ctx.options.log_level,
        clients_bytes: Budget::of(workload.memory_bytes(), &ctx.options).sentinel_clients,
        tls,
    })
}

/// Returns settings with placeholders for paths and addresses, to derive values from the options.
fn sample(ctx: &Context) -> Option<ServerSettings> {
    let version = Version::new(8, 0, 0);
    let password = ctx
        .credentials
        .as_ref()?
        .password(InternalUser::CharmedReplication)
        .clone();
    Some(ServerSettings {
        version,
        endpoint: endpoint(&ctx.juju.address, SERVER_PORT).ok()?,
        data_dir: PathBuf::from("/"),
        users_file: PathBuf::from("/"),
        replication_password: password,
        replicaof: None,
        min_replicas_to_write: 0,
        start_from: StartFrom::Persistence,
        memory_total_bytes: ctx.workload.as_ref().and_then(Workload::memory_bytes),
        options: ctx.options.clone(),
        tls_file: None,
        peer_tls: None,
    })
}

/// Returns the server settings that can be changed at runtime. With `tls`, the server replicates with TLS.
fn runtime(settings: &ServerSettings, tls: bool) -> BTreeMap<String, String> {
    settings
        .run_time()
        .into_iter()
        .filter(|(name, _)| *name != PLANNED)
        .map(|(name, value)| (name.to_owned(), value))
        // Sentinel and the primary know the server by this address. Include it in case somebody changed it.
        .chain([
            (ANNOUNCED.to_owned(), settings.endpoint.host().to_owned()),
            (
                "replica-announce-port".to_owned(),
                settings.endpoint.for_peer(tls).port().to_string(),
            ),
            (
                TLS_REPLICATION.to_owned(),
                if tls { "yes" } else { "no" }.to_owned(),
            ),
        ])
        .collect()
}

/// Separates the settings from the fingerprint in a start digest.
const STARTED_AS: &str = " start=";

/// Number of characters of a fingerprint that are stored in a databag; enough to be unique.
const FINGERPRINT_CHARACTERS: usize = 32;

/// Returns the command that starts the server.
#[must_use]
pub fn server_launch(program: PathBuf, layout: &Layout) -> Launch {
    Launch::new(program, [layout.server_config()])
}

/// Returns the command that starts Sentinel.
#[must_use]
pub fn sentinel_launch(program: PathBuf, layout: &Layout) -> Launch {
    Launch::new(
        program,
        [layout.sentinel_config(), PathBuf::from("--sentinel")],
    )
}

/// Returns a fingerprint of how a service would be started now, if that is known. It changes with the program's build
/// and with the permissions and limits of the service.
pub async fn fingerprint(workload: &Workload, service: Service) -> Option<String> {
    let binary = workload.server().await.ok()?;
    // In a pod the build is unknown, because only a new container can bring another one.
    let build = binary.build?;
    let launch = match service {
        Service::Server => server_launch(binary.path, workload.layout()),
        Service::Sentinel => sentinel_launch(binary.path, workload.layout()),
        Service::Watch | Service::Backup | Service::Gateway => return None,
    };
    let mut found = workload.fingerprint(service, &build, &launch).await.ok()?;
    found.truncate(FINGERPRINT_CHARACTERS);
    Some(found)
}

/// Returns a digest of everything that is fixed from the start of a server.
#[must_use]
pub fn start_digest(settings: &ServerSettings, fingerprint: Option<&str>) -> String {
    let settings = settings.restart_digest();
    fingerprint.map_or_else(
        || settings.clone(),
        |found| format!("{settings}{STARTED_AS}{found}"),
    )
}

/// Returns the fingerprint to compare with the one that was recorded at the last start.
///
/// Older versions of the charm recorded no fingerprint, so there is nothing to compare. A current fingerprint that is
/// unknown counts as unchanged.
fn comparable(recorded: Option<&str>, found: Option<String>) -> Option<String> {
    match recorded {
        None => found,
        Some(recorded) => {
            let (_, started_as) = recorded.split_once(STARTED_AS)?;
            found.or_else(|| Some(started_as.to_owned()))
        }
    }
}

/// Returns the detection times that the primary has last asked for, as the watcher has recorded them.
pub async fn recorded_detection(workload: &Workload) -> Option<Detection> {
    let bytes = workload.read(&workload.layout().detection()).await.ok()??;
    Detection::read(&String::from_utf8_lossy(&bytes))
}

/// Returns the detection times in force: those of the option, unless the primary asks for more.
pub async fn detection(ctx: &Context) -> Detection {
    let (mut machine, mut server) = (ctx.options.machine_detection, ctx.options.detection);
    if let Some(workload) = &ctx.workload
        && let Some(asked) = recorded_detection(workload).await
    {
        server = server.max(asked.server);
        machine = machine.max(asked.machine).min(server);
    }
    Detection { machine, server }
}

/// Returns the settings that the planner compares with the running ones. Invalid options do not change anything that
/// runs.
pub async fn wanted(ctx: &Context) -> Settings {
    let down_after_ms = u64::try_from(detection(ctx).await.server.as_millis()).unwrap_or(u64::MAX);
    let mut sample = sample(ctx);
    if let Some(sample) = &mut sample {
        sample.options.max_memory = memory::limit(ctx).await;
    }
    let found = match &ctx.workload {
        Some(workload) => fingerprint(workload, Service::Server).await,
        None => None,
    };
    let started_as = comparable(ctx.juju.mine.settings.as_deref(), found);
    let digest = sample
        .as_ref()
        .map(|sample| start_digest(sample, started_as.as_deref()))
        .unwrap_or_default();
    let is_closed = backup_files::is_closed(ctx.workload.as_ref()).await;
    let (pause, unfenced) = (ctx.pause, !ctx.options.write_fence);
    match (&ctx.option_problem, &ctx.juju.mine.settings) {
        (Some(problem), running) => Settings {
            down_after_ms,
            runtime: BTreeMap::new(),
            start_digest: running.clone().unwrap_or(digest),
            problems: vec![problem.clone()],
            databases: None,
            pause,
            unfenced,
            gateway_port: ctx.options.gateway_port,
        },
        (None, _) => Settings {
            down_after_ms,
            runtime: sample
                .as_ref()
                .map(|sample| runtime(sample, peer_tls::is_used(ctx)))
                .unwrap_or_default()
                .into_iter()
                .filter(|(name, _)| !is_closed || name != "maxmemory")
                .collect(),
            start_digest: digest,
            problems: Vec::new(),
            databases: Some(ctx.options.databases),
            pause,
            unfenced,
            gateway_port: ctx.options.gateway_port,
        },
    }
}

/// Returns the host and the port on which this unit serves metrics; `None` if nobody wants them.
pub async fn listener(ctx: &Context) -> Option<(String, u16)> {
    let address = ctx.juju.address.as_str();
    if let Some(port) = ctx.options.metrics_port {
        return Some((address.to_owned(), port));
    }
    let host = match ctx.juju.is_related(METRICS).zip(ctx.juju.is_related(AGENT)) {
        Some((false, false)) => return None,
        // The agent runs on this machine. Units that share one have loopback addresses of their own.
        Some((false, true)) if !address.parse().is_ok_and(|it: IpAddr| it.is_loopback()) => {
            "127.0.0.1"
        }
        Some(_) => address,
        // Nothing changes while the relations are unknown.
        None => {
            let workload = ctx.workload.as_ref()?;
            return WatchFile::read(&workload.layout().watch_file())
                .await
                .ok()?
                .metrics;
        }
    };
    Some((host.to_owned(), METRICS_PORT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_are_compared_only_if_one_was_recorded() {
        let some = |text: &str| Some(text.to_owned());
        for (recorded, found, expected) in [
            // Nothing was recorded, so the server restarts anyway.
            (None, some("b"), some("b")),
            (None, None, None),
            (Some("databases=16 start=a"), some("b"), some("b")),
            (Some("databases=16 start=a"), None, some("a")),
            // Recorded by an older version of the charm.
            (Some("databases=16"), some("b"), None),
            (Some("databases=16"), None, None),
        ] {
            assert_eq!(comparable(recorded, found), expected, "{recorded:?}");
        }
    }
}
