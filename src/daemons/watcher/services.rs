//! Updates labels and Services on Kubernetes within a second of a failover, without waiting for a hook.
//!
//! When the local Sentinel announces a new primary, a majority has voted for that primary. At other times, the
//! Sentinel's view only counts while it is connected to a majority. A Sentinel that is cut off may name a primary that
//! was replaced long ago.

use std::{collections::BTreeMap, future::pending, time::Duration};

use tokio::{sync::Notify, time::sleep};
use tracing::warn;

use crate::data::gateway_files::{self, GatewayFile};
use crate::unit::backoff::Backoff;
use crate::{
    pods::{services::label, standing::server_info},
    unit::{connections::sentinel_client, limits::SERVICES_PERIOD, watch_file::WatchFile},
};
use kubernetes::{self, Access, PodRole, Wanted, application_of_unit, pod_of_host, pod_of_unit};
use planner::{
    limits::TARGET_SILENCE_MAX_S,
    roles::{Clients, State, clients},
};
use valkey::{Credentials, Role as ServerRole, ServerInfo, server_info::Stage};
use workload::{Backend as _, Service, Workload};

use super::local_server::{Heard, News};

/// First pause after a failure. It doubles up to the period.
const RETRY: Duration = Duration::from_secs(1);

/// Keeps labels and Services up to date: at once when `switched` announces a new primary, when a member has `changed`,
/// or when the local server has. Does nothing if there is no API server.
pub(super) async fn guard(
    file: &WatchFile,
    credentials: &Credentials,
    workload: &Workload,
    [switched, changed]: [&Notify; 2],
    mut news: News,
) {
    let Some(access) = &file.kubernetes else {
        return pending().await;
    };
    let mut backoff = Backoff::new(RETRY, SERVICES_PERIOD / 2);
    let mut pause = backoff.pause();
    let (mut logged, mut stage) = (None, None);
    loop {
        let announced = tokio::select! {
            biased;
            () = switched.notified() => true,
            () = changed.notified() => false,
            () = next_stage(&mut news, &mut stage) => false,
            () = sleep(pause) => false,
        };
        let problem = update(file, credentials, workload, access, announced).await;
        pause = if problem.is_none() {
            SERVICES_PERIOD
        } else if pause >= SERVICES_PERIOD {
            // The last update succeeded, or Sentinel announced a change.
            backoff.restart()
        } else {
            backoff.pause()
        };
        if logged != problem {
            if let Some(problem) = &problem {
                warn!(reason = problem, "Labels and Services are not up to date");
            }
            logged = problem;
        }
    }
}

/// Returns when the local server has reached another stage than the `known` one.
async fn next_stage(news: &mut News, known: &mut Option<Stage>) {
    loop {
        let stage = match news.next().await {
            Heard::Answer(answer) => Some(answer.info.stage()),
            Heard::Ended => None,
            Heard::Silence(_) | Heard::Busy(_) => continue,
        };
        if std::mem::replace(known, stage) != *known {
            return;
        }
    }
}

/// Updates labels and Services once. Returns why it should be repeated soon, if so.
async fn update(
    file: &WatchFile,
    credentials: &Credentials,
    workload: &Workload,
    access: &Access,
    announced: bool,
) -> Option<String> {
    let desired_state = async || desired_state(file, credentials, workload, announced).await;
    let first = desired_state().await;
    if first.roles.is_empty() {
        return None;
    }
    match kubernetes::keep(access, first, desired_state).await {
        Ok(report) if report.left.is_empty() => None,
        Ok(report) => Some(report.to_string()),
        Err(error) => Some(format!("{:#}", anyhow::Error::new(error))),
    }
}

/// Returns the desired labels and Services, according to the local server and Sentinel.
async fn desired_state(
    file: &WatchFile,
    credentials: &Credentials,
    workload: &Workload,
    announced: bool,
) -> Wanted {
    let application = application_of_unit(&file.unit);
    let me = pod_of_unit(&file.unit);
    let (primary, info) = tokio::join!(
        primary_of_sentinel(&file.address, credentials, announced),
        server_info(&file.address, credentials)
    );
    let primary = primary.and_then(|host| pod_of_host(application, &host));
    let stopped = info.is_none()
        && workload
            .status(Service::Server)
            .await
            .is_ok_and(|status| !status.is_running());
    let mut wanted = wanted(application, me, primary, info.as_ref(), stopped);
    let gateway = gateway_files::read::<GatewayFile>(&workload.layout().gateway_file()).await;
    wanted.gateway = gateway.and_then(|it| it.port);
    // The Services also lead to pods that are not ready, and a pod that is lost cannot remove its own label.
    if wanted.services {
        let lost = lost_replicas(&file.address, credentials, info.as_ref()).await;
        let pods = lost
            .iter()
            .flatten()
            .filter_map(|host| pod_of_host(application, host));
        for pod in pods {
            wanted.roles.entry(pod).or_insert(None);
        }
    }
    wanted
}

/// Returns the hosts of the replicas that the local Sentinel cannot reach, and that the `primary` does not hear.
async fn lost_replicas(
    address: &str,
    credentials: &Credentials,
    primary: Option<&ServerInfo>,
) -> Option<Vec<String>> {
    let client = sentinel_client(address, credentials).await.ok()?;
    let attached = &primary?.replicas;
    let is_heard = |host: &str| {
        attached
            .iter()
            .any(|it| it.address.host() == host && it.lag_s <= TARGET_SILENCE_MAX_S)
    };
    let replicas = client.replicas().await.ok()?.into_iter();
    let lost = replicas.filter(|it| it.flags.is_down() && !is_heard(it.address.host()));
    Some(lost.map(|it| it.address.host().to_owned()).collect())
}

/// Returns the primary that the local Sentinel names, if its view counts.
async fn primary_of_sentinel(
    address: &str,
    credentials: &Credentials,
    announced: bool,
) -> Option<String> {
    let client = sentinel_client(address, credentials).await.ok()?;
    let is_current = announced || client.ckquorum().await.is_ok_and(|answer| answer.is_ok());
    let view = client.primary().await.ok()??;
    is_current.then(|| view.address.host().to_owned())
}

/// Returns the desired labels and Services, as far as this unit alone can determine them.
fn wanted(
    application: &str,
    me: String,
    primary: Option<String>,
    info: Option<&ServerInfo>,
    stopped: bool,
) -> Wanted {
    let syncing = |info: &ServerInfo| info.link.as_ref().is_some_and(|link| link.sync.is_some());
    let state = match info {
        Some(info) if info.loading.is_some() || syncing(info) => State::Unusable,
        Some(info) if info.role == ServerRole::Primary => State::Primary,
        Some(_) => State::Replica,
        None if stopped => State::Unusable,
        None => State::Unknown,
    };
    let own = clients(state, primary.as_ref().map(|primary| *primary == me));
    let mut roles = BTreeMap::from_iter(own.map(|own| (me.clone(), label(own))));
    if let Some(primary) = primary.filter(|primary| *primary != me) {
        roles.insert(primary, Some(PodRole::Primary));
    }
    let services = own == Some(Clients::Writers);
    Wanted {
        application: application.to_owned(),
        me,
        roles,
        services,
        gateway: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(text: &str) -> Option<ServerInfo> {
        let info = match text {
            "primary" => "role:master\r\n",
            "replica" => {
                "role:slave\r\nmaster_host:a\r\nmaster_port:1\r\nmaster_link_status:up\r\n"
            }
            "cut off" => {
                "role:slave\r\nmaster_host:a\r\nmaster_port:1\r\nmaster_link_status:down\r\n"
            }
            "syncing" => {
                "role:slave\r\nmaster_host:a\r\nmaster_port:1\r\nmaster_link_status:down\r\nmaster_sync_in_progress:1\r\n"
            }
            _ => return None,
        };
        Some(ServerInfo::parse(info).unwrap())
    }

    #[test]
    fn a_unit_only_labels_roles_that_it_is_sure_of() {
        for (named, server, expected) in [
            ("0", "primary", "0 primary +services"),
            ("1", "replica", "0 replica, 1 primary"),
            ("1", "cut off", "0 replica, 1 primary"),
            ("1", "syncing", "0 -, 1 primary"),
            // This server is a stale primary.
            ("1", "primary", "0 -, 1 primary"),
            // This server has not been promoted yet.
            ("0", "replica", "0 replica"),
            // This unit is cut off from the majority, or its Sentinel is down.
            ("-", "primary", ""),
            ("-", "replica", "0 replica"),
            ("1", "stopped", "0 -, 1 primary"),
            ("0", "stopped", "0 -"),
            ("1", "silent", "1 primary"),
            ("-", "silent", ""),
        ] {
            let primary = (named != "-").then(|| format!("valkey-{named}"));
            let found = wanted(
                "valkey",
                "valkey-0".to_owned(),
                primary,
                info(server).as_ref(),
                server == "stopped",
            );
            let roles = found.roles.iter().map(|(pod, role)| {
                let number = pod.strip_prefix("valkey-").unwrap();
                format!("{number} {}", role.map_or("-", PodRole::label))
            });
            let mut text = roles.collect::<Vec<_>>().join(", ");
            if found.services {
                text.push_str(" +services");
            }
            assert_eq!(text, expected, "{named} is named, the server is {server}");
        }
    }
}
