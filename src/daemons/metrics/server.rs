//! Metrics of the local server.

use std::collections::BTreeMap;

use crate::unit::limits::METRICS_SERIES_MAX;
use valkey::{Role, ServerInfo, connection_limit::Connections};

use super::{Facts, page::Page};

/// Fields of `INFO` that are metrics as they are: field, metric, help.
#[rustfmt::skip]
const PLAIN: &[[&str; 3]] = &[
    ["uptime_in_seconds", "redis_uptime_in_seconds", "Time since the server started."],
    ["connected_clients", "redis_connected_clients", "Open connections, without those of replicas."],
    ["blocked_clients", "redis_blocked_clients", "Clients that wait in a blocking command."],
    ["maxclients", "redis_config_maxclients", "Limit of connections, with those that the charm reserves."],
    ["total_connections_received", "redis_connections_received_total", "Accepted connections."],
    ["rejected_connections", "redis_rejected_connections_total", "Connections that were refused at the limit."],
    ["acl_access_denied_auth", "redis_acl_access_denied_auth_total", "Failed logins."],
    ["pubsub_channels", "redis_pubsub_channels", "Channels with subscribers."],
    ["pubsub_patterns", "redis_pubsub_patterns", "Patterns with subscribers."],
    ["used_memory", "redis_memory_used_bytes", "Memory that the server has allocated."],
    ["used_memory_rss", "redis_memory_used_rss_bytes", "Memory that the server occupies."],
    ["used_memory_peak", "redis_memory_used_peak_bytes", "Most memory that was ever allocated."],
    ["used_memory_dataset", "redis_memory_used_dataset_bytes", "Memory for keys and values."],
    ["maxmemory", "redis_memory_max_bytes", "The memory limit; 0 without one."],
    ["maxmemory", "redis_config_maxmemory", "The memory limit, by its other name."],
    ["total_system_memory", "redis_total_system_memory_bytes", "Memory of the host."],
    ["mem_fragmentation_ratio", "redis_mem_fragmentation_ratio", "Occupied memory divided by allocated memory."],
    ["total_commands_processed", "redis_commands_processed_total", "Commands of all kinds."],
    ["total_net_input_bytes", "redis_net_input_bytes_total", "Bytes received."],
    ["total_net_output_bytes", "redis_net_output_bytes_total", "Bytes sent."],
    ["keyspace_hits", "redis_keyspace_hits_total", "Reads that found their key."],
    ["keyspace_misses", "redis_keyspace_misses_total", "Reads that did not find their key."],
    ["expired_keys", "redis_expired_keys_total", "Keys that were deleted at the end of their time."],
    ["evicted_keys", "redis_evicted_keys_total", "Keys that were deleted at the memory limit."],
    ["used_cpu_sys", "redis_cpu_sys_seconds_total", "CPU time in the kernel."],
    ["used_cpu_user", "redis_cpu_user_seconds_total", "CPU time outside of the kernel."],
    ["loading", "redis_loading_dump_file", "Whether the server loads its data."],
    ["rdb_changes_since_last_save", "redis_rdb_changes_since_last_save", "Changes that no snapshot has."],
    ["rdb_bgsave_in_progress", "redis_rdb_bgsave_in_progress", "Whether a snapshot is being written."],
    ["rdb_last_save_time", "redis_rdb_last_save_timestamp_seconds", "Time of the last snapshot."],
    ["rdb_last_bgsave_status", "redis_rdb_last_bgsave_status", "Whether the last snapshot succeeded."],
    ["rdb_last_bgsave_time_sec", "redis_rdb_last_bgsave_duration_sec", "Duration of the last snapshot; -1 without one."],
    ["aof_enabled", "redis_aof_enabled", "Whether the server logs its writes."],
    ["aof_rewrite_in_progress", "redis_aof_rewrite_in_progress", "Whether the log is being rewritten."],
    ["aof_last_write_status", "redis_aof_last_write_status", "Whether the last write to the log succeeded."],
    ["aof_last_bgrewrite_status", "redis_aof_last_bgrewrite_status", "Whether the last rewrite of the log succeeded."],
    ["aof_current_size", "redis_aof_current_size_bytes", "Size of the log."],
    ["connected_slaves", "redis_connected_slaves", "Connected replicas."],
    ["master_repl_offset", "redis_master_repl_offset", "Replication offset in bytes."],
    ["repl_backlog_size", "redis_replication_backlog_bytes", "Size of the backlog."],
    ["sync_full", "redis_replica_resyncs_full", "Full copies that were sent to replicas."],
    ["sync_partial_ok", "redis_replica_partial_resync_accepted", "Replicas that continued from the backlog."],
    ["sync_partial_err", "redis_replica_partial_resync_denied", "Replicas that could not continue from the backlog."],
];

/// Parts of the fields `cmdstat_…`: part, metric, help, and by what to divide.
#[rustfmt::skip]
const OF_COMMANDS: &[(&str, &str, &str, f64)] = &[
    ("calls", "redis_commands_total", "Calls of a command.", 1.0),
    ("usec", "redis_commands_duration_seconds_total", "Time spent in a command.", 1e6),
    ("rejected_calls", "redis_commands_rejected_calls_total", "Calls that were refused before they ran.", 1.0),
    ("failed_calls", "redis_commands_failed_calls_total", "Calls that ran and failed.", 1.0),
];

/// Errors that are counted. Scripts can invent others, from any data.
const ERRORS: [&str; 11] = [
    "BUSY",
    "ERR",
    "LOADING",
    "MISCONF",
    "NOAUTH",
    "NOPERM",
    "NOREPLICAS",
    "OOM",
    "READONLY",
    "WRONGPASS",
    "WRONGTYPE",
];

/// The fields of `INFO` by name.
type Fields<'a> = BTreeMap<&'a str, &'a str>;

/// The answers of a server.
pub struct Server {
    /// Its reply to `INFO`.
    pub text: String,
    /// The same, parsed.
    pub info: ServerInfo,
    /// Number of replicas that it needs to accept writes.
    pub fence: u64,
    /// Whether it has fewer, or its writes are paused.
    pub rejects_writes: bool,
}

impl Server {
    pub(crate) fn accepts_writes(&self) -> bool {
        let info = &self.info;
        info.role == Role::Primary
            && !self.rejects_writes
            && info.loading.is_none()
            && info.persistence.aof_last_write_ok
            && !info.persistence.is_failing()
    }

    pub(super) fn write(&self, page: &mut Page, facts: &Facts) {
        let fields: Fields<'_> = self
            .text
            .lines()
            .filter_map(|line| line.split_once(':'))
            .collect();
        let field = |name: &str| fields.get(name).copied().unwrap_or_default();
        let about = [
            "role",
            "redis_version",
            "valkey_version",
            "os",
            "tcp_port",
            "maxmemory_policy",
        ];
        let mut labels = about.map(|name| (name, field(name))).to_vec();
        labels.push(("redis_mode", "standalone"));
        page.labelled(
            "redis_instance_info",
            "Role, version and eviction policy of the server.",
            &labels,
            1,
        );
        for [name, metric, help] in PLAIN {
            page.known(metric, help, number(field(name)));
        }
        page.known(
            "redis_latest_fork_seconds",
            "How long the last fork stopped the server.",
            number(field("latest_fork_usec")).map(|time| time / 1e6),
        );
        page.known(
            "valkey_client_connections_limit",
            "Connections that clients may open.",
            self.info.connections.map(Connections::for_clients),
        );
        page.value(
            "valkey_write_fence_replicas",
            "Replicas that the server needs to accept writes as the primary.",
            self.fence,
        );
        page.flag(
            "valkey_write_fence_engaged",
            "Whether the server is a primary with fewer replicas than that.",
            self.info.role == Role::Primary && self.rejects_writes,
        );
        write_counts(page, &fields);
        self.write_replicas(page, facts);
        self.write_link(page, facts);
    }

    fn write_replicas(&self, page: &mut Page, facts: &Facts) {
        // A replica that connects again can be listed twice for a while. The later entry counts.
        let replicas = self.info.replicas.iter();
        let replicas: BTreeMap<_, _> = replicas
            .filter_map(|it| Some((facts.units.get(it.address.host())?, it)))
            .collect();
        let metrics = [
            (
                "redis_connected_slave_offset_bytes",
                "Offset that a replica has acknowledged.",
            ),
            (
                "redis_connected_slave_lag_seconds",
                "Time since a replica's last acknowledgement.",
            ),
        ];
        for (index, (name, help)) in metrics.into_iter().enumerate() {
            for it in replicas.values() {
                let port = it.address.port().to_string();
                let labels = [
                    ("slave_ip", it.address.host()),
                    ("slave_port", &port),
                    ("slave_state", &it.state),
                ];
                page.labelled(name, help, &labels, [it.offset, it.lag_s][index]);
            }
        }
        // A replica acknowledges nothing before it has loaded its first copy.
        let online = replicas
            .iter()
            .filter(|(_, it)| it.state == "online" && it.offset > 0);
        for (unit, it) in online.clone() {
            page.labelled(
                "valkey_replication_lag_bytes",
                "What a replica has not acknowledged yet.",
                &[("replica", unit)],
                self.info.offset.saturating_sub(it.offset),
            );
        }
        for (unit, it) in online {
            page.labelled(
                "valkey_replication_lag_seconds",
                "Time since a replica's last acknowledgement; up to 1 is normal.",
                &[("replica", unit)],
                it.lag_s,
            );
        }
    }

    fn write_link(&self, page: &mut Page, facts: &Facts) {
        let Some(link) = &self.info.link else {
            return;
        };
        let primary = link
            .primary
            .as_ref()
            .filter(|it| facts.units.contains_key(it.host()));
        let (host, port) = primary.map_or(("unknown", 0), |it| (it.host(), it.port()));
        let labels = [("master_host", host), ("master_port", &port.to_string())];
        for (name, help, value) in [
            (
                "redis_slave_info",
                "The primary that the replica follows.",
                Some(1),
            ),
            (
                "redis_master_link_up",
                "Whether the replica receives its primary's writes.",
                Some(link.up.into()),
            ),
            (
                "redis_master_sync_in_progress",
                "Whether the replica receives a full copy.",
                Some(link.sync.is_some().into()),
            ),
            (
                "redis_master_last_io_seconds_ago",
                "Time since the replica heard from its primary.",
                link.last_io_s,
            ),
            (
                "redis_slave_repl_offset",
                "Offset of the replica in bytes.",
                Some(self.info.offset),
            ),
        ] {
            if let Some(value) = value {
                page.labelled(name, help, &labels, value);
            }
        }
    }
}

/// Writes what is counted by command, database and error.
fn write_counts(page: &mut Page, fields: &Fields<'_>) {
    let starting = |prefix: &'static str| {
        let found = fields
            .range(prefix..)
            .map_while(move |(name, value)| Some((name.strip_prefix(prefix)?, *value)));
        found.take(METRICS_SERIES_MAX)
    };
    for (name, metric, help, divisor) in OF_COMMANDS {
        for (command, parts) in starting("cmdstat_") {
            page.labelled(
                metric,
                help,
                &[("cmd", command)],
                part(parts, name) / divisor,
            );
        }
    }
    for (name, metric, help) in [
        ("keys", "redis_db_keys", "Keys of a database."),
        (
            "expires",
            "redis_db_keys_expiring",
            "Keys of a database that expire.",
        ),
    ] {
        // The server does not list empty databases, but sums need a value.
        let empty = (!fields.contains_key("db0")).then_some(("0", ""));
        for (index, parts) in starting("db").chain(empty) {
            page.labelled(
                metric,
                help,
                &[("db", &format!("db{index}"))],
                part(parts, name),
            );
        }
    }
    for error in ERRORS {
        let parts = fields.get(format!("errorstat_{error}").as_str());
        page.labelled(
            "redis_errors_total",
            "Replies with one of the common errors.",
            &[("err", error)],
            part(parts.unwrap_or(&""), "count"),
        );
    }
}

/// Returns a number from `name=1,other=2`, or 0.
fn part(parts: &str, name: &str) -> f64 {
    let value = parts
        .split(',')
        .find_map(|part| part.strip_prefix(name)?.strip_prefix('='));
    value.and_then(number).unwrap_or(0.0)
}

fn number(text: &str) -> Option<f64> {
    match text {
        "ok" => Some(1.0),
        "err" => Some(0.0),
        _ => text.parse().ok(),
    }
}
