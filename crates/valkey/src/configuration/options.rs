//! Options of the application with plain values: parsing and validation.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use super::FurtherSettings;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::limits::{
    DETECTION_DEFAULT, DETECTION_MAX, DETECTION_MIN, FENCING_LAG_MAX, FENCING_MARGIN,
    MEMORY_LIMIT_MIN_BYTES, METRICS_PORT, REPL_BACKLOG_MIN_BYTES, SENTINEL_PORT, SENTINEL_TLS_PORT,
    SERVER_PORT, SERVER_TLS_PORT,
};

/// The ports of servers and Sentinels.
const PORTS: [u16; 4] = [
    SERVER_PORT,
    SERVER_TLS_PORT,
    SENTINEL_PORT,
    SENTINEL_TLS_PORT,
];

/// Error for an option with an invalid value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot use option {name}={value:?}: {expected}")]
pub struct InvalidOption {
    /// Name of the option.
    pub name: &'static str,
    /// The value, shortened.
    pub value: String,
    /// What the value should be.
    pub expected: String,
}

/// Options of the application with plain values. All but the ports concern servers and Sentinels.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "they are independent options"
)]
pub struct Options {
    /// Memory limit.
    pub max_memory: MemoryLimit,
    /// What a server does when it reaches the memory limit.
    pub eviction: EvictionPolicy,
    /// How a server saves its data.
    pub persistence: Persistence,
    /// How long a primary must be silent before Sentinel considers it down.
    pub detection: Duration,
    /// How long the primary's whole machine must be silent before a replica's watcher replaces it.
    pub machine_detection: Duration,
    /// Maximum number of client connections.
    pub max_clients: u32,
    /// Number of I/O threads. A change requires a restart.
    pub io_threads: u16,
    /// Number of databases. A change requires a restart.
    pub databases: u32,
    /// Size of the backlog for partial resynchronisations, in bytes. With `None` the charm chooses it.
    pub backlog_bytes: Option<u64>,
    /// Log level.
    pub log_level: LogLevel,
    /// Port on which each unit reports its role over HTTP, if it does.
    pub health_port: Option<u16>,
    /// Port on which each unit serves metrics, also without a relation.
    pub metrics_port: Option<u16>,
    /// Port of each unit's gateway, if there is one. The next port is for clients with TLS.
    pub gateway_port: Option<u16>,
    /// Whether the gateways hold each reply until a majority of the units has what it reflects.
    pub durable_writes: bool,
    /// Whether clients can connect with TLS.
    pub tls: bool,
    /// Whether everybody may use the servers while an application is related that sends no password.
    pub access_without_password: bool,
    /// Whether the units connect to each other with TLS.
    pub peer_tls: bool,
    /// Whether the ports without TLS are closed.
    pub tls_only: bool,
    /// Whether a primary refuses writes while too few replicas are connected.
    pub write_fence: bool,
    /// Further settings of the servers.
    pub further: FurtherSettings,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            max_memory: MemoryLimit::Auto,
            eviction: EvictionPolicy::NoEviction,
            persistence: Persistence::Aof,
            detection: DETECTION_DEFAULT,
            machine_detection: DETECTION_MIN,
            max_clients: 10_000,
            io_threads: 1,
            databases: 16,
            backlog_bytes: None,
            log_level: LogLevel::Notice,
            health_port: None,
            metrics_port: None,
            gateway_port: None,
            durable_writes: false,
            tls: false,
            access_without_password: false,
            peer_tls: false,
            tls_only: false,
            write_fence: true,
            further: FurtherSettings::default(),
        }
    }
}

impl Options {
    /// Parses the output of `config-get --format=json`.
    ///
    /// Missing options get their defaults. Secrets and unknown options are ignored.
    ///
    /// # Errors
    ///
    /// [`InvalidOption`] for the first invalid value. Its text is meant for a status message.
    pub fn from_config(config: &Map<String, Value>) -> Result<Self, InvalidOption> {
        let read = Config(config);
        let defaults = Self::default();
        let detection = read.number(
            "failure-detection-seconds",
            seconds(DETECTION_MIN)..=seconds(DETECTION_MAX),
        )?;
        let health_port = read.other_port("health-port")?;
        let metrics_port = read.other_port("metrics-port")?;
        if let Some(port) = metrics_port.filter(|_| metrics_port == health_port) {
            return Err(InvalidOption {
                name: "metrics-port",
                value: port.to_string(),
                expected: "expected another port than health-port".to_owned(),
            });
        }
        let gateway_port = read.gateway_port([health_port, metrics_port.or(Some(METRICS_PORT))])?;
        let durable_writes = read
            .flag("durable-writes")?
            .unwrap_or(defaults.durable_writes);
        if durable_writes && gateway_port.is_none() {
            return Err(InvalidOption {
                name: "durable-writes",
                value: "true".to_owned(),
                expected: "set gateway-port too, because only the gateway makes writes durable"
                    .to_owned(),
            });
        }
        let persistence = read.persistence()?;
        Ok(Self {
            max_memory: read.text("maxmemory")?.unwrap_or(defaults.max_memory),
            eviction: read.text("maxmemory-policy")?.unwrap_or(defaults.eviction),
            persistence,
            detection: detection.map_or(defaults.detection, |it| {
                Duration::from_secs(it).max(DETECTION_DEFAULT)
            }),
            machine_detection: detection.map_or(defaults.machine_detection, Duration::from_secs),
            max_clients: read
                .number("maxclients", 10..=1_000_000)?
                .and_then(|n| u32::try_from(n).ok())
                .unwrap_or(defaults.max_clients),
            io_threads: read
                .number("io-threads", 1..=128)?
                .and_then(|n| u16::try_from(n).ok())
                .unwrap_or(defaults.io_threads),
            databases: read
                .number("databases", 1..=crate::limits::DATABASES_MAX.into())?
                .and_then(|n| u32::try_from(n).ok())
                .unwrap_or(defaults.databases),
            backlog_bytes: read
                .text::<Bytes>("repl-backlog-size")?
                .map(|bytes| bytes.0),
            log_level: read.text("log-level")?.unwrap_or(defaults.log_level),
            health_port,
            metrics_port,
            gateway_port,
            durable_writes,
            tls: read.flag("tls")?.unwrap_or(defaults.tls),
            access_without_password: read
                .flag("access-without-password")?
                .unwrap_or(defaults.access_without_password),
            peer_tls: read.flag("peer-tls")?.unwrap_or(defaults.peer_tls),
            tls_only: read.flag("tls-only")?.unwrap_or(defaults.tls_only),
            write_fence: read.flag("write-fence")?.unwrap_or(defaults.write_fence),
            further: read.further(persistence)?,
        })
    }
}

/// Returns `min-replicas-max-lag` in seconds for a detection time.
///
/// A primary that was cut off must stop accepting writes before another one is promoted. It stops after this lag plus
/// up to 2 s ([`FENCING_MARGIN`], measured), so the sum has to be less than the detection time.
#[must_use]
pub fn max_lag_seconds(detection: Duration) -> u64 {
    let room = detection.saturating_sub(FENCING_MARGIN).as_secs();
    room.saturating_sub(1).clamp(1, FENCING_LAG_MAX.as_secs())
}

const fn seconds(duration: Duration) -> u64 {
    duration.as_secs()
}

/// Parses a text option that does not concern Valkey as the others are parsed; `None` if it is not set.
///
/// # Errors
///
/// [`InvalidOption`], whose text is meant for a status message.
pub fn option_text<T: FromStr<Err = String>>(
    config: &Map<String, Value>,
    name: &'static str,
) -> Result<Option<T>, InvalidOption> {
    Config(config).text(name)
}

struct Config<'a>(&'a Map<String, Value>);

impl Config<'_> {
    /// Parses a text option. An empty text means that the option is not set.
    fn text<T: FromStr<Err = String>>(
        &self,
        name: &'static str,
    ) -> Result<Option<T>, InvalidOption> {
        let text = match self.0.get(name) {
            None | Some(Value::Null) => return Ok(None),
            Some(Value::String(text)) if input::bare(text).is_empty() => return Ok(None),
            Some(Value::String(text)) => input::bare(text).to_owned(),
            Some(other) => other.to_string(),
        };
        text.parse().map(Some).map_err(|expected| InvalidOption {
            name,
            value: text.chars().take(40).collect(),
            expected,
        })
    }

    /// Returns a text option as it is.
    fn raw(&self, name: &str) -> &str {
        self.0
            .get(name)
            .and_then(Value::as_str)
            .map_or("", input::bare)
    }

    /// Parses option `persistence`, for which Canonical's charm has the name `persistence-mode`.
    fn persistence(&self) -> Result<Persistence, InvalidOption> {
        let of = |name| match input::keyword(self.raw(name)).as_str() {
            "rdb+aof" | "aof+rdb" => Ok(Some(Persistence::Aof)),
            _ => self.text(name),
        };
        match (
            of("persistence")?.unwrap_or(Persistence::Aof),
            of("persistence-mode")?,
        ) {
            (own, None) | (Persistence::Aof, Some(own)) => Ok(own),
            (own, Some(mode)) if own == mode => Ok(own),
            (own, Some(mode)) => Err(InvalidOption {
                name: "persistence-mode",
                value: mode.to_string(),
                expected: format!("option persistence is {own}: reset one of them"),
            }),
        }
    }

    /// Parses option `server-settings`, and the options that stand for one of its lines.
    fn further(&self, persistence: Persistence) -> Result<FurtherSettings, InvalidOption> {
        let invalid = |name, value: &str, expected| InvalidOption {
            name,
            value: value.chars().take(40).collect(),
            expected,
        };
        let mut further = FurtherSettings::read(self.raw("server-settings"))
            .map_err(|(setting, why)| invalid("server-settings", &setting, why))?;
        // As in Canonical's charm, these modes have no use for save points.
        let saves = !matches!(
            input::keyword(self.raw("persistence-mode")).as_str(),
            "aof" | "none"
        );
        for (option, setting) in [
            ("notify-keyspace-events", "notify-keyspace-events"),
            ("aof-appendfsync", "appendfsync"),
            ("rdb-save-points", "save"),
        ] {
            let value = self.raw(option);
            if !value.is_empty() && (saves || setting != "save") {
                further
                    .add(setting, value)
                    .map_err(|why| invalid(option, value, why))?;
            }
        }
        if persistence == Persistence::Rdb && further.save_points() == Some("") {
            let why = "persistence=rdb needs save points; for no snapshots, set persistence=none";
            return Err(invalid("server-settings", "save", why.to_owned()));
        }
        Ok(further)
    }

    fn flag(&self, name: &'static str) -> Result<Option<bool>, InvalidOption> {
        match self.0.get(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::Bool(flag)) => Ok(Some(*flag)),
            Some(value) => Err(InvalidOption {
                name,
                value: value.to_string().chars().take(40).collect(),
                expected: "expected true or false".to_owned(),
            }),
        }
    }

    fn number(
        &self,
        name: &'static str,
        range: std::ops::RangeInclusive<u64>,
    ) -> Result<Option<u64>, InvalidOption> {
        let value = match self.0.get(name) {
            None | Some(Value::Null) => return Ok(None),
            Some(value) => value,
        };
        match value.as_u64().filter(|number| range.contains(number)) {
            Some(number) => Ok(Some(number)),
            None => Err(InvalidOption {
                name,
                value: value.to_string().chars().take(40).collect(),
                expected: format!(
                    "expected a whole number from {} to {}",
                    range.start(),
                    range.end()
                ),
            }),
        }
    }

    /// Parses a port that neither servers nor Sentinels use. 0 means that the option is not set.
    fn other_port(&self, name: &'static str) -> Result<Option<u16>, InvalidOption> {
        let port = self.number(name, 0..=u64::from(u16::MAX))?.unwrap_or(0);
        let port = u16::try_from(port).unwrap_or(0);
        if port == 0 {
            return Ok(None);
        }
        if port < 1024 || PORTS.contains(&port) {
            return Err(InvalidOption {
                name,
                value: port.to_string(),
                expected: format!(
                    "expected a port from 1024 to 65535 except {}, or 0",
                    PORTS.map(|port| port.to_string()).join(", ")
                ),
            });
        }
        Ok(Some(port))
    }

    /// Returns the first of the gateway's two ports, which must not be among those that are `taken`.
    fn gateway_port(&self, taken: [Option<u16>; 2]) -> Result<Option<u16>, InvalidOption> {
        let name = "gateway-port";
        let Some(port) = self.other_port(name)? else {
            return Ok(None);
        };
        let is_free = |port: u16| !PORTS.contains(&port) && !taken.contains(&Some(port));
        if is_free(port) && port.checked_add(1).is_some_and(is_free) {
            return Ok(Some(port));
        }
        Err(InvalidOption {
            name,
            value: port.to_string(),
            expected: "the gateway needs this port and the next one; expected two that Valkey, health-port and the metrics do not use".to_owned(),
        })
    }
}

/// A number of bytes with an optional unit.
struct Bytes(u64);

impl FromStr for Bytes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let expected = || {
            format!(
                "expected bytes with a unit, such as 256mb or 2gb, at least {REPL_BACKLOG_MIN_BYTES} bytes"
            )
        };
        input::size(text)
            .filter(|n| *n >= REPL_BACKLOG_MIN_BYTES)
            .map(Self)
            .ok_or_else(expected)
    }
}

/// Memory limit of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemoryLimit {
    /// The charm chooses.
    Auto,
    /// What the charm has chosen for one unit, in bytes; 0 for no limit.
    Chosen(u64),
    /// No limit.
    None,
    /// A number of bytes.
    Bytes(u64),
    /// A percentage of the unit's memory.
    Percent(u8),
    /// Thousandths of the unit's memory, for a percentage with decimals.
    Permille(u16),
}

impl MemoryLimit {
    /// Returns the limit in bytes on a unit with `total_bytes` of memory, or 0 for no limit.
    ///
    /// If the unit's memory is unknown, a percentage means no limit. [`super::Budget`] says what a server gets.
    #[must_use]
    pub const fn bytes(self, total_bytes: Option<u64>) -> u64 {
        match (self, total_bytes) {
            (Self::Auto | Self::None, _) | (Self::Percent(_) | Self::Permille(_), None) => 0,
            (Self::Permille(share), Some(total)) => total / 1000 * share as u64,
            (Self::Bytes(bytes) | Self::Chosen(bytes), _) => bytes,
            (Self::Percent(percent), Some(total)) => total / 100 * percent as u64,
        }
    }
}

impl FromStr for MemoryLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let limit = match input::permille(text) {
            Some(share @ 10..=950) if share % 10 == 0 => {
                u8::try_from(share / 10).ok().map(Self::Percent)
            }
            Some(share @ 10..=950) => u16::try_from(share).ok().map(Self::Permille),
            Some(_) => None,
            None => match input::size(text) {
                Some(0) => Some(Self::None),
                other => other
                    .filter(|n| *n >= MEMORY_LIMIT_MIN_BYTES)
                    .map(Self::Bytes),
            },
        };
        limit.ok_or_else(|| {
            "expected bytes with a unit, such as 512mb or 4gb (at least 16mb), or a percentage from 1% to 95%"
                .to_owned()
        })
    }
}

/// Defines an enum for an option that accepts a fixed set of words.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
        pub enum $name {
            $($(#[$variant_doc])* #[serde(rename = $word)] $variant,)+
        }

        impl $name {
            /// Returns the word for this value in options and settings.
            #[must_use]
            pub const fn word(self) -> &'static str {
                match self { $(Self::$variant => $word,)+ }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.word())
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                match input::keyword(text).as_str() {
                    $($word => Ok(Self::$variant),)+
                    _ => Err(format!("expected one of: {}", [$($word),+].join(", "))),
                }
            }
        }
    };
}

words! {
    /// What a server does when it reaches the memory limit.
    EvictionPolicy {
        /// Refuse writes.
        NoEviction = "noeviction",
        /// Evict the least recently used key.
        AllKeysLru = "allkeys-lru",
        /// Evict the least frequently used key.
        AllKeysLfu = "allkeys-lfu",
        /// Evict a random key.
        AllKeysRandom = "allkeys-random",
        /// Evict the least recently used key with an expiry.
        VolatileLru = "volatile-lru",
        /// Evict the least frequently used key with an expiry.
        VolatileLfu = "volatile-lfu",
        /// Evict a random key with an expiry.
        VolatileRandom = "volatile-random",
        /// Evict the key that expires next.
        VolatileTtl = "volatile-ttl",
    }
}

words! {
    /// How a server saves its data.
    Persistence {
        /// Append-only file, synced once a second.
        Aof = "aof",
        /// Snapshots only.
        Rdb = "rdb",
        /// Only a snapshot at a graceful shutdown.
        None = "none",
    }
}

words! {
    /// Log level.
    LogLevel {
        /// All messages.
        Debug = "debug",
        /// Many messages.
        Verbose = "verbose",
        /// Messages that are useful in production.
        Notice = "notice",
        /// Problems only.
        Warning = "warning",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn read(config: Value) -> Result<Options, String> {
        let Value::Object(map) = config else {
            panic!("no object")
        };
        Options::from_config(&map).map_err(|err| err.to_string())
    }

    #[test]
    fn missing_and_empty_options_get_their_defaults() {
        let empty = json!({"maxmemory": "", "repl-backlog-size": " ", "health-port": 0, "system-users": "secret:x"});
        assert_eq!(read(empty).unwrap(), Options::default());
    }

    #[test]
    fn valid_options_are_parsed_and_invalid_ones_are_named() {
        let all = read(json!({
            "maxmemory": "75%", "maxmemory-policy": "allkeys-lru", "persistence": "rdb",
            "failure-detection-seconds": 8, "maxclients": 50, "io-threads": 4, "databases": 1,
            "repl-backlog-size": "256mb", "log-level": "debug", "health-port": 8008,
        }))
        .unwrap();
        assert_eq!(all.max_memory.bytes(Some(1000)), 750);
        assert_eq!(all.backlog_bytes, Some(256 << 20));
        assert_eq!((all.detection.as_secs(), all.io_threads), (8, 4));
        assert_eq!(all.health_port, Some(8008));
        for (name, value) in [
            ("maxmemory", json!("1kb")),
            ("maxmemory", json!("0%")),
            ("maxmemory", json!("much")),
            ("maxmemory", json!("99999999999tb")),
            ("maxmemory", json!("1gb\nrequirepass x")),
            ("maxmemory-policy", json!("lru\nsave")),
            ("persistence", json!("yes")),
            ("failure-detection-seconds", json!(1)),
            ("failure-detection-seconds", json!(-5)),
            ("maxclients", json!(0)),
            ("io-threads", json!(129)),
            ("io-threads", json!(1.5)),
            ("databases", json!("16 ")),
            ("repl-backlog-size", json!("1b")),
            ("log-level", json!(7)),
            ("metrics-port", json!(26379)),
            ("health-port", json!(80)),
            ("gateway-port", json!(6378)),
            ("gateway-port", json!(9120)),
            ("gateway-port", json!(65535)),
            ("durable-writes", json!(true)),
            ("health-port", json!(6379)),
            ("health-port", json!(65536)),
        ] {
            let refused = read(json!({ name: value.clone() })).unwrap_err();
            assert!(
                refused.starts_with(&format!("cannot use option {name}=")),
                "{refused}"
            );
            assert!(!refused.contains('\n'), "{refused:?}");
        }
    }

    #[test]
    fn a_primary_that_is_cut_off_stops_writes_before_the_failover() {
        for (detection, lag) in [(4, 1), (5, 2), (6, 3), (10, 7), (30, 10), (120, 10)] {
            assert_eq!(
                max_lag_seconds(Duration::from_secs(detection)),
                lag,
                "{detection}"
            );
            assert!(lag + FENCING_MARGIN.as_secs() < detection);
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in ".{0,40}") {
            for name in ["maxmemory", "maxmemory-policy", "persistence", "repl-backlog-size"] {
                let _ = read(json!({ name: text.clone() }));
            }
        }
    }

    fn options(pairs: &[(&str, &str)]) -> Result<Options, String> {
        let config = pairs
            .iter()
            .map(|(name, value)| ((*name).to_owned(), Value::from(*value)));
        Options::from_config(&config.collect()).map_err(|it| it.to_string())
    }

    #[test]
    fn other_spellings_and_the_names_of_canonicals_charm_mean_the_same() {
        for (typed, clean) in [
            (("maxmemory", "4Gi"), ("maxmemory", "4gb")),
            (("maxmemory", "\"1.5 GB\""), ("maxmemory", "1536mb")),
            (("maxmemory", "75.0 %"), ("maxmemory", "75%")),
            (
                ("maxmemory-policy", "ALLKEYS_LRU"),
                ("maxmemory-policy", "allkeys-lru"),
            ),
            (("persistence-mode", "RDB"), ("persistence", "rdb")),
            (("persistence-mode", "RDB+AOF"), ("persistence", "aof")),
            (
                ("aof-appendfsync", "Always"),
                ("server-settings", "appendfsync always"),
            ),
            (
                ("rdb-save-points", " 60  10"),
                ("server-settings", "save 60 10"),
            ),
        ] {
            assert_eq!(
                options(&[typed]).unwrap(),
                options(&[clean]).unwrap(),
                "{typed:?}"
            );
        }
        let limit = options(&[("maxmemory", "12.5%")]).unwrap().max_memory;
        assert_eq!(limit.bytes(Some(8000)), 1000);
        for (contradiction, expected) in [
            (
                [("persistence", "none"), ("persistence-mode", "RDB")],
                "reset one",
            ),
            (
                [
                    ("server-settings", "appendfsync no"),
                    ("aof-appendfsync", "always"),
                ],
                "twice",
            ),
            (
                [("persistence", "rdb"), ("server-settings", "save \"\"")],
                "persistence=none",
            ),
        ] {
            let why = options(&contradiction).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
    }
}
