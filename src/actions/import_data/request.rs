//! The parameters of action `import-data`.

use serde_json::{Map, Value};

use crate::daemons::transfer::source::Source;
use valkey::{
    Endpoint,
    import::Source as Server,
    limits::{SENTINEL_PORT, SERVER_PORT},
};

/// Most Sentinels that can be named. Each one that is silent costs time.
const SENTINELS_MAX: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ImportRequest {
    pub source: Source,
    pub secret: Option<String>,
    pub replace: bool,
    pub missing_writes: bool,
}

fn text<'a>(parameters: &'a Map<String, Value>, name: &str) -> Option<&'a str> {
    let value = parameters
        .get(name)
        .and_then(Value::as_str)
        .map(input::bare);
    value.filter(|value| !value.is_empty())
}

pub(super) fn is(parameters: &Map<String, Value>, name: &str) -> bool {
    parameters.get(name) == Some(&Value::Bool(true))
}

impl ImportRequest {
    pub fn read(parameters: &Map<String, Value>) -> Result<Self, String> {
        let source = match ["host", "file", "object"].map(|name| text(parameters, name)) {
            [Some(hosts), None, None] if is(parameters, "follow") => {
                Source::Stream(server(hosts, parameters)?)
            }
            [Some(hosts), None, None] => Source::Server(server(hosts, parameters)?),
            [None, Some(file), None] if file.starts_with('/') => Source::File(file.into()),
            [None, Some(_), None] => {
                return Err("parameter `file` must be a path that begins with /".to_owned());
            }
            [None, None, Some(object)] => Source::Object(object.trim_matches('/').to_owned()),
            [None, None, None] => {
                return Err(
                    "parameter `host` is missing; for a file, give `file` or `object`".to_owned(),
                );
            }
            _ => {
                return Err(
                    "give only one of the parameters `host`, `file` and `object`".to_owned(),
                );
            }
        };
        let of_servers = [
            "secret",
            "sentinel",
            "tls",
            "tls-any-name",
            "follow",
            "allow-missing-writes",
        ];
        let given = of_servers
            .into_iter()
            .find(|name| is(parameters, name) || text(parameters, name).is_some());
        if let (Some(name), Source::File(_) | Source::Object(_)) = (given, &source) {
            return Err(format!(
                "parameter `{name}` is for a server, not for a file"
            ));
        }
        Ok(Self {
            source,
            secret: text(parameters, "secret").map(str::to_owned),
            replace: is(parameters, "replace"),
            missing_writes: is(parameters, "allow-missing-writes"),
        })
    }
}

fn server(hosts: &str, parameters: &Map<String, Value>) -> Result<Server, String> {
    let sentinel = text(parameters, "sentinel").map(str::to_owned);
    let port = |name: &str, default| match parameters.get(name) {
        None | Some(Value::Null) => Ok(default),
        Some(port) => (port
            .as_u64()
            .and_then(|port| u16::try_from(port).ok())
            .filter(|port| *port > 0))
        .ok_or(format!(
            "parameter `{name}` must be a number from 1 to 65535"
        )),
    };
    let (port, hosts): (u16, Vec<&str>) = match sentinel {
        Some(_) => (
            port("sentinel-port", SENTINEL_PORT)?,
            input::list(hosts).collect(),
        ),
        None => (port("port", SERVER_PORT)?, vec![hosts]),
    };
    if sentinel.is_some()
        && parameters
            .get("port")
            .is_some_and(|it| it != SERVER_PORT && it != port)
    {
        return Err(
            "the Sentinels tell the server's port: give theirs as `sentinel-port`".to_owned(),
        );
    }
    if !(1..=SENTINELS_MAX).contains(&hosts.len()) {
        return Err(format!(
            "parameter `host` must name 1 to {SENTINELS_MAX} Sentinels"
        ));
    }
    for host in &hosts {
        Endpoint::new(*host, port).map_err(|error| {
            format!("parameter `host` must be an address or a name, without the port: {error}")
        })?;
    }
    let any_name = is(parameters, "tls-any-name");
    Ok(Server {
        hosts: hosts.into_iter().map(str::to_owned).collect(),
        port,
        sentinel,
        tls: is(parameters, "tls") || any_name,
        any_name,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn parameters_are_read_or_refused() {
        for (parameters, expected) in [
            (json!({"host": "10.0.0.9"}), "10.0.0.9:6379"),
            (
                json!({"host": "a, b", "sentinel": "m", "port": 6379}),
                "m at a:26379",
            ),
            (
                json!({"host": "a", "sentinel": "m", "port": 5000}),
                "give theirs as `sentinel-port`",
            ),
            (
                json!({"object": "/old/dump.rdb", "follow": false}),
                "old/dump.rdb",
            ),
            (json!({}), "`host` is missing"),
            (json!({"host": " "}), "`host` is missing"),
            (json!({"host": "a b"}), "must be an address"),
            (json!({"host": "a", "port": 0}), "`port` must be"),
            (json!({"host": "a", "port": 70_000}), "`port` must be"),
            (json!({"host": "a", "file": "/a"}), "only one of"),
            (json!({"file": "dump.rdb"}), "begins with /"),
            (
                json!({"file": "/a", "follow": true}),
                "`follow` is for a server",
            ),
        ] {
            let read = ImportRequest::read(parameters.as_object().unwrap());
            let found = read.map_or_else(|why| why, |it| it.source.to_string());
            assert!(found.contains(expected), "{parameters}: {found}");
        }
    }
}
