//! The settings that people may give to the servers, and why they may not give others.
//!
//! Source of names, ranges and defaults: Valkey's `config.c`. A test compares them with real servers.

use self::Kind::{Buffer, Events, Idle, Number, SavePoints, Size, Switch, Word};
use crate::Version;

/// The highest number that every setting takes.
const MOST: i64 = i32::MAX as i64;

/// Shortest time after which idle connections may be closed, in seconds. The charm's own ones pause, too.
const IDLE_MIN: i64 = 20;

/// The values of a setting.
#[derive(Debug, Clone, Copy)]
enum Kind {
    Switch,
    /// From one number to another.
    Number(i64, i64),
    /// At least so many bytes.
    Size(u64),
    Word(&'static [&'static str]),
    Idle,
    Events,
    SavePoints,
    Buffer,
}

/// A setting that people may give.
#[derive(Debug, Clone, Copy)]
pub struct Allowed {
    /// Its name. That of a buffer limit includes the class of clients.
    pub name: &'static str,
    /// Another name that servers have for it.
    pub alias: Option<&'static str>,
    /// The first version that has it.
    pub since: Version,
    kind: Kind,
    default: &'static str,
}

const fn allow(name: &'static str, kind: Kind, default: &'static str) -> Allowed {
    Allowed {
        name,
        alias: None,
        since: Version::new(7, 2, 0),
        kind,
        default,
    }
}

/// All settings that people may give.
pub const ALLOWED: &[Allowed] = &[
    // Events and clients.
    allow("notify-keyspace-events", Events, ""),
    allow("timeout", Idle, "0"),
    allow("tcp-keepalive", Number(10, 3600), "60"),
    allow("tcp-backlog", Number(128, 65535), "511"),
    allow("client-output-buffer-limit normal", Buffer, "0 0 0"),
    allow(
        "client-output-buffer-limit pubsub",
        Buffer,
        "33554432 8388608 60",
    ),
    allow("client-query-buffer-limit", Size(1 << 20), "1073741824"),
    allow("proto-max-bulk-len", Size(1 << 20), "536870912"),
    allow("tracking-table-max-keys", Number(0, MOST), "1000000"),
    allow("tls-auth-clients-user", Word(&["off", "CN"]), "off").since(9, 0),
    // Persistence.
    allow(
        "appendfsync",
        Word(&["always", "everysec", "no"]),
        "everysec",
    ),
    allow("save", SavePoints, ""),
    allow("no-appendfsync-on-rewrite", Switch, "no"),
    allow("auto-aof-rewrite-percentage", Number(10, 10_000), "100"),
    allow("auto-aof-rewrite-min-size", Size(1 << 20), "67108864"),
    allow("rdbcompression", Switch, "yes"),
    // Diagnosis.
    allow("slowlog-log-slower-than", Number(-1, MOST), "10000")
        .or("commandlog-execution-slower-than"),
    allow("slowlog-max-len", Number(0, 100_000), "128").or("commandlog-slow-execution-max-len"),
    allow(
        "commandlog-request-larger-than",
        Number(-1, MOST),
        "1048576",
    )
    .since(8, 1),
    allow(
        "commandlog-large-request-max-len",
        Number(0, 100_000),
        "128",
    )
    .since(8, 1),
    allow("commandlog-reply-larger-than", Number(-1, MOST), "1048576").since(8, 1),
    allow("commandlog-large-reply-max-len", Number(0, 100_000), "128").since(8, 1),
    allow("latency-monitor-threshold", Number(0, MOST), "0"),
    allow("latency-tracking", Switch, "yes"),
    allow("acllog-max-len", Number(1, 10_000), "128"),
    // Expiry, eviction and freeing.
    allow("hz", Number(10, 500), "10"),
    allow("active-expire-effort", Number(1, 10), "1"),
    allow("maxmemory-samples", Number(1, 64), "5"),
    allow("maxmemory-eviction-tenacity", Number(0, 100), "10"),
    allow("lfu-log-factor", Number(0, MOST), "10"),
    allow("lfu-decay-time", Number(0, MOST), "1"),
    allow("lazyfree-lazy-eviction", Switch, "yes"),
    allow("lazyfree-lazy-expire", Switch, "yes"),
    allow("lazyfree-lazy-server-del", Switch, "yes"),
    allow("lazyfree-lazy-user-del", Switch, "yes"),
    allow("lazyfree-lazy-user-flush", Switch, "yes"),
    allow("replica-lazy-flush", Switch, "yes").or("slave-lazy-flush"),
    // Defragmentation.
    allow("activerehashing", Switch, "yes"),
    allow("activedefrag", Switch, "no"),
    allow("active-defrag-ignore-bytes", Size(1), "104857600"),
    allow("active-defrag-threshold-lower", Number(0, 1000), "10"),
    allow("active-defrag-threshold-upper", Number(0, 1000), "100"),
    allow("active-defrag-cycle-min", Number(1, 99), "1"),
    allow("active-defrag-cycle-max", Number(1, 99), "25"),
    allow("active-defrag-max-scan-fields", Number(1, MOST), "1000"),
    // Encodings.
    allow("hash-max-listpack-entries", Number(0, MOST), "512").or("hash-max-ziplist-entries"),
    allow("hash-max-listpack-value", Size(0), "64").or("hash-max-ziplist-value"),
    allow("zset-max-listpack-entries", Number(0, MOST), "128").or("zset-max-ziplist-entries"),
    allow("zset-max-listpack-value", Size(0), "64").or("zset-max-ziplist-value"),
    allow("set-max-intset-entries", Number(0, MOST), "512"),
    allow("set-max-listpack-entries", Number(0, MOST), "128"),
    allow("set-max-listpack-value", Number(0, MOST), "64"),
    allow("list-max-listpack-size", Number(-5, MOST), "-2").or("list-max-ziplist-size"),
    allow("list-compress-depth", Number(0, MOST), "0"),
    allow("hll-sparse-max-bytes", Size(0), "3000"),
    allow("stream-node-max-bytes", Size(0), "4096"),
    allow("stream-node-max-entries", Number(0, MOST), "100"),
];

/// Settings that the charm owns, by the beginnings of their names, with the reason. The first one that fits counts.
const OWNED: &[(&[&str], &str)] = &[
    (&["maxmemory-policy"], "use option maxmemory-policy"),
    (
        &["maxmemory"],
        "use option maxmemory, from which the charm derives the limits of buffers",
    ),
    (&["maxclients"], "use option maxclients"),
    (&["databases"], "use option databases"),
    (&["io-threads"], "use option io-threads"),
    (&["loglevel"], "use option log-level"),
    (&["repl-backlog-size"], "use option repl-backlog-size"),
    (&["appendonly"], "use option persistence"),
    (
        &["min-replicas", "min-slaves"],
        "the charm fits it to the number of units; see option write-fence",
    ),
    (
        &["busy-reply", "lua-time"],
        "it follows from option failure-detection-seconds",
    ),
    (
        &["tls-", "port"],
        "use the options tls, peer-tls and tls-only",
    ),
    (
        &["requirepass", "user", "aclfile", "acl-", "rename-command"],
        "use option users, whose roles limit the commands",
    ),
    (
        &[
            "repl",
            "slave",
            "master",
            "primary",
            "dual-channel",
            "propagation",
            "client-output-buffer-limit",
        ],
        "replication and failover depend on it",
    ),
    (
        &[
            "appendfilename",
            "appenddirname",
            "aof-",
            "rdbchecksum",
            "rdb-",
            "dbfilename",
            "dir",
            "stop-writes",
            "shutdown",
        ],
        "backups and safe restarts depend on it",
    ),
    (&["cluster"], "the charm uses Sentinel, not cluster mode"),
    (
        &["enable-", "protected-mode", "include", "hide-user-data"],
        "it would let clients take over or read the unit",
    ),
    (
        &[
            "bind",
            "unixsocket",
            "daemonize",
            "supervised",
            "pidfile",
            "log",
            "syslog",
        ],
        "the charm runs the process, and sets it",
    ),
];

/// Says why people may not give a setting.
pub(super) fn refusal(name: &str) -> String {
    let names = ALLOWED.iter().map(|it| it.name).chain(["loadmodule"]);
    let suggestion = input::suggestion(name, names);
    match OWNED
        .iter()
        .find(|(beginnings, _)| beginnings.iter().any(|it| name.starts_with(it)))
    {
        Some((_, why)) => format!("the charm owns this setting: {why}"),
        None => format!("the charm does not know this setting{suggestion}"),
    }
}

impl Allowed {
    const fn or(self, alias: &'static str) -> Self {
        Self {
            alias: Some(alias),
            ..self
        }
    }

    const fn since(self, major: u16, minor: u16) -> Self {
        Self {
            since: Version::new(major, minor, 0),
            ..self
        }
    }

    /// Returns the setting with this name or alias.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        ALLOWED
            .iter()
            .find(|it| it.name == name || it.alias == Some(name))
    }

    /// Returns the value that a server of the charm has unless people give another one.
    #[must_use]
    pub fn default_in(&self, version: Version) -> &'static str {
        let frees_at_once = self.name.contains("lazy") && version < Version::new(8, 0, 0);
        if frees_at_once { "no" } else { self.default }
    }

    /// Returns whether a server reads it only when it starts.
    #[must_use]
    pub fn needs_restart(&self) -> bool {
        self.name == "tcp-backlog"
    }

    /// Returns whether it depends on how the server was built. A server without it would not start.
    pub(super) fn depends_on_build(&self) -> bool {
        self.name == "activedefrag"
    }

    /// Returns a value as `CONFIG GET` reports it, or what was expected instead.
    pub(super) fn value(&self, text: &str) -> Result<String, String> {
        let text = input::bare(text);
        let words: Vec<&str> = input::list(text).collect();
        let number = |text: &str, least, most| {
            text.parse()
                .ok()
                .filter(|it: &i64| (least..=most).contains(it))
        };
        let (value, expected) = match self.kind {
            Switch => (
                input::switch(text).map(|on| if on { "yes" } else { "no" }.to_owned()),
                "yes or no".to_owned(),
            ),
            Number(least, most) => (
                number(text, least, most).map(|it| it.to_string()),
                format!("a whole number from {least} to {most}"),
            ),
            Size(least) => (
                input::size(text)
                    .filter(|it| *it >= least)
                    .map(|it| it.to_string()),
                format!("a size such as 64mb, at least {least} bytes"),
            ),
            Word(all) => (
                all.iter()
                    .find(|it| it.eq_ignore_ascii_case(text))
                    .map(|it| (*it).to_owned()),
                format!("one of: {}", all.join(", ")),
            ),
            Idle => {
                let seconds = text
                    .parse()
                    .ok()
                    .or_else(|| input::duration(text)?.as_secs().try_into().ok());
                let seconds = seconds.filter(|it: &i64| *it == 0 || (IDLE_MIN..=MOST).contains(it));
                (
                    seconds.map(|it| it.to_string()),
                    format!("0, or at least {IDLE_MIN} seconds"),
                )
            }
            Events => {
                let is_complete =
                    text.contains(['K', 'E']) && text.contains(|it| !"KE".contains(it));
                let is_valid = text.is_empty()
                    || is_complete && text.chars().all(|it| "KEAg$lshzxetdmn".contains(it));
                (
                    is_valid.then(|| text.to_owned()),
                    "K or E with classes out of Ag$lshzxetdmn, such as Ex".to_owned(),
                )
            }
            SavePoints => {
                let point = |pair: &[&str]| {
                    Some(format!(
                        "{} {}",
                        number(pair[0], 1, MOST)?,
                        number(pair.get(1)?, 0, MOST)?
                    ))
                };
                let points: Option<Vec<String>> = words.chunks(2).map(point).collect();
                (
                    points.map(|it| it.join(" ")),
                    "pairs of seconds and changes, such as 900 1 300 100".to_owned(),
                )
            }
            Buffer => {
                let limit = |text| input::size(text).filter(|it| *it == 0 || *it >= 1 << 20);
                let limits = || match words[..] {
                    [hard, soft, seconds] => Some(format!(
                        "{} {} {}",
                        limit(hard)?,
                        limit(soft)?,
                        number(seconds, 0, MOST)?
                    )),
                    _ => None,
                };
                (
                    limits(),
                    "two sizes, each 0 or at least 1mb, and seconds, such as 32mb 8mb 60"
                        .to_owned(),
                )
            }
        };
        value.ok_or_else(|| format!("expected {expected}"))
    }
}
