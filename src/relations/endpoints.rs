//! Where related applications find the servers and Sentinels.

use crate::{pods::services::Services, tls, unit::context::Context};
use kubernetes::PodRole;
use planner::{
    Observation, UnitName,
    roles::{certain_primary, is_readable},
};
use valkey::limits::{SENTINEL_PORT, SENTINEL_TLS_PORT, SERVER_PORT, SERVER_TLS_PORT};

/// Returns the host at which clients find the primary; `None` if no primary is certain.
pub(crate) fn primary_host(
    ctx: &Context,
    seen: &Observation,
    services: Services,
) -> Option<String> {
    if !seen.leader {
        // Only the leader knows whether Kubernetes has the Services.
        return seen.host_of(&certain_primary(seen)?).map(str::to_owned);
    }
    host_in(&Endpoints::of(ctx, seen, services)?.primary)
}

/// Returns the port of the option, once the gateway of `unit` listens there.
pub(super) fn gateway_port(ctx: &Context, seen: &Observation, unit: &UnitName) -> Option<u16> {
    let listens = seen.units.get(unit)?.data.gateway;
    listens.filter(|_| listens == ctx.options.gateway_port)
}

/// Returns the host in the result of [`at`].
pub(super) fn host_in(address: &str) -> Option<String> {
    let (host, _) = address.rsplit_once(':')?;
    Some(host.trim_matches(['[', ']']).to_owned())
}

/// Where clients find the servers and Sentinels.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Endpoints {
    pub(super) primary: String,
    pub(super) replicas: String,
    /// Whether `replicas` lacks a member that is not in sync.
    pub(super) lacks_replica: bool,
    pub(super) sentinels: String,
    pub(super) gateways: String,
    pub(super) version: String,
}

impl Endpoints {
    /// Returns the endpoints; `None` if no primary is certain.
    pub(super) fn of(ctx: &Context, seen: &Observation, services: Services) -> Option<Self> {
        let primary = certain_primary(seen)?;
        let host = seen.host_of(&primary)?;
        let members = seen.members();
        let attached = &seen.server(&primary)?.replicas;
        // The primary knows best which replicas receive its writes.
        let in_sync = |unit: &&UnitName| {
            let host = seen.host_of(unit);
            let online = |host| attached.iter().any(|it| it.online && it.host == host);
            host.is_some_and(online) && seen.server(unit).is_none_or(is_readable)
        };
        let list = |units: &mut dyn Iterator<Item = &UnitName>, port: u16| {
            let hosts = units.filter_map(|unit| seen.host_of(unit));
            let all: Vec<String> = hosts.map(|host| at(host, port)).collect();
            all.join(",")
        };
        let with_tls = tls::announcement::is_announced(ctx);
        let (port, sentinel_port) = if with_tls {
            (SERVER_TLS_PORT, SENTINEL_TLS_PORT)
        } else {
            (SERVER_PORT, SENTINEL_PORT)
        };
        // Sentinels name the port that the members use among themselves, with or without TLS.
        let tls = ctx.juju.app_wanted.tls.as_ref();
        let named_with_tls = tls.is_some_and(|tls| tls.members);
        let sentinels = if with_tls == named_with_tls {
            &members[..]
        } else {
            &[]
        };
        let gateway =
            gateway_port(ctx, seen, &primary).map(|it| it.saturating_add(with_tls.into()));
        let has_gateway = |unit: &&UnitName| gateway_port(ctx, seen, unit).is_some();
        let mut found = Self {
            primary: at(host, gateway.unwrap_or(port)),
            gateways: gateway
                .map(|port| list(&mut members.iter().filter(has_gateway), port))
                .unwrap_or_default(),
            replicas: list(&mut members.iter().filter(in_sync), port),
            lacks_replica: members.iter().any(|it| *it != primary && !in_sync(&it)),
            sentinels: list(&mut sentinels.iter(), sentinel_port),
            version: seen.version_of(&primary).unwrap_or_default().to_owned(),
        };
        // The Services follow the primary without the charm.
        if ctx.api_server().is_some() && services.exist()? {
            // The host of a pod is `<pod>.<application>-endpoints.<domain>`.
            let domain = host.splitn(3, '.').nth(2)?;
            let service = |role: PodRole, port| {
                let name = role.service(&ctx.juju.application);
                at(&format!("{name}.{domain}"), port)
            };
            found.primary = service(PodRole::Primary, gateway.unwrap_or(port));
            if !found.replicas.is_empty() {
                found.replicas = service(PodRole::Replica, port);
            }
        }
        Some(found)
    }

    pub(super) fn fields(&self) -> [(&'static str, &str); 6] {
        let mode = if self.sentinels.is_empty() {
            ""
        } else {
            "sentinel"
        };
        [
            ("endpoints", &self.primary),
            ("read-only-endpoints", &self.replicas),
            ("sentinel-endpoints", &self.sentinels),
            ("gateway-endpoints", &self.gateways),
            ("version", &self.version),
            ("mode", mode),
        ]
    }
}

pub(super) fn at(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}
