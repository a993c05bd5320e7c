//! The charm's part of Pebble's plan: a service, its readiness check, and the service `grace`.

use std::collections::BTreeMap;
use std::path::Path;

use super::words::command_line;
use super::{CheckSpec, Layer, Level, Override, PebbleError, Probe, ServiceSpec, Startup, grace};
use crate::limits::{
    PEBBLE_CHECK_FAILURES, PEBBLE_CHECK_LIMIT, PEBBLE_CHECK_PERIOD, SERVER_STOP_LIMIT,
    SMALL_STOP_LIMIT, STOP_MARGIN,
};
use crate::{Launch, Service};

/// Returns the layer for one service, which starts only on request. The end of
/// the pod waits until the file `mark` is gone.
pub(super) fn layer(service: Service, launch: &Launch, mark: &Path) -> Result<Layer, PebbleError> {
    let stop_limit = match service {
        Service::Server => SERVER_STOP_LIMIT + STOP_MARGIN,
        Service::Sentinel | Service::Watch | Service::Backup | Service::Gateway => SMALL_STOP_LIMIT,
    };
    let summary = format!("{service}, started and stopped by the charm");
    let spec = ServiceSpec {
        requires: vec![grace::NAME.to_owned()],
        environment: launch.environment.iter().cloned().collect(),
        ..ServiceSpec::on_request(&summary, command_line(launch)?, stop_limit)
    };
    // Never of level `alive`: Kubernetes would kill a server that is loading its data.
    let check = launch.serves.clone().map(|(host, port)| CheckSpec {
        r#override: Override::Replace,
        level: Some(Level::Ready),
        startup: Startup::Enabled,
        period: PEBBLE_CHECK_PERIOD,
        timeout: PEBBLE_CHECK_LIMIT,
        threshold: PEBBLE_CHECK_FAILURES,
        probe: Probe::Tcp {
            port,
            host: Some(host),
        },
    });
    let name = service.name().to_owned();
    Ok(Layer {
        summary: "services of the charm".to_owned(),
        services: BTreeMap::from([
            (name.clone(), spec),
            (grace::NAME.to_owned(), grace::service(mark)?),
        ]),
        checks: check
            .into_iter()
            .map(|check| (name.clone(), check))
            .collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_start_only_on_request_and_are_not_killed_early() {
        let launch = Launch::new(
            "/usr/bin/valkey-server",
            ["/srv/a b/valkey.conf", "--x=ä'\""],
        )
        .serving_on("valkey-0.valkey-endpoints", 6379);
        let mark = Path::new("/srv/a b/mark");
        for service in [Service::Server, Service::Sentinel] {
            let text = serde_json::to_value(layer(service, &launch, mark).unwrap()).unwrap();
            // Pebble starts the required service together with this one, and stops it first.
            assert_eq!(text["services"][service.name()]["requires"][0], grace::NAME);
            let grace = &text["services"][grace::NAME];
            assert!(
                grace["after"]
                    .as_array()
                    .unwrap()
                    .contains(&service.name().into())
            );
            assert!(grace["requires"].is_null());
            let spec = &text["services"][service.name()];
            for (key, expected) in [
                ("override", "replace"),
                ("startup", "disabled"),
                ("on-success", "ignore"),
                ("on-failure", "ignore"),
            ] {
                assert_eq!(spec[key], expected, "{service}: {key}");
            }
            let command = spec["command"].as_str().unwrap();
            assert_eq!(
                shlex::split(command).unwrap(),
                ["/usr/bin/valkey-server", "/srv/a b/valkey.conf", "--x=ä'\""]
            );
            let check = &text["checks"][service.name()];
            assert_eq!(check["level"], "ready", "never alive: {check}");
            assert_eq!(check["tcp"]["port"], 6379);
        }
        let spec = layer(Service::Server, &launch, mark).unwrap();
        assert!(spec.services["server"].kill_delay >= SERVER_STOP_LIMIT);
    }
}
