//! Parsers for a server's replies to `INFO` and `ROLE`. They accept replies with missing fields.

use redis::Value;
use serde::Serialize;

use crate::connection::{list_of, number_of, text_of, word_of};
use crate::connection_limit::Connections;
use crate::fields::Fields;
use crate::limits::{REPLICAS_MAX, SERVER_TLS_PORT};
use crate::{Endpoint, Version};

/// The replication role of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Accepts writes.
    Primary,
    /// Follows a primary.
    Replica,
}

/// Progress of a server's own planned failover (`FAILOVER`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailoverState {
    /// No failover is in progress.
    None,
    /// Writes are paused until the target is in sync.
    WaitingForSync,
    /// The target is being promoted.
    InProgress,
}

/// A server's information about itself.
///
/// Fields that are missing in the reply are `None`, empty or 0, as documented for each.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ServerInfo {
    /// Replication role.
    pub role: Role,
    /// Id of the process, which changes with every start; empty if missing.
    pub run_id: String,
    /// Version of Valkey.
    pub version: Option<Version>,
    /// Seconds since the process started.
    pub uptime_s: u64,
    /// Replication id: identifies the history of the data set; empty if missing.
    pub replid: String,
    /// Replication id of the previous history, which is valid up to `second_repl_offset`.
    pub replid2: Option<String>,
    /// First offset of the current history that is not part of `replid2`.
    pub second_repl_offset: Option<u64>,
    /// Replication offset: bytes of the replication stream that the data set contains.
    pub offset: u64,
    /// The offset of its own stream. It stays while a replica receives a full copy, also if that fails to load.
    #[serde(skip)]
    pub stream_offset: u64,
    /// A replica's link to its primary.
    pub link: Option<PrimaryLink>,
    /// Progress of loading the data set from disk; `None` if the server is not loading.
    pub loading: Option<Loading>,
    /// The connected replicas.
    pub replicas: Vec<AttachedReplica>,
    /// Number of replicas that count for `min-replicas-to-write`, if that is set.
    pub good_replicas: Option<u64>,
    /// Progress of a planned failover.
    pub failover: FailoverState,
    /// A replica's `replica-priority`. Sentinel never promotes a replica with priority 0.
    pub priority: Option<u64>,
    /// State of persistence.
    pub persistence: Persistence,
    /// Number and limit of connections, if the reply has them.
    pub connections: Option<Connections>,
    /// Used memory in bytes.
    pub used_memory_bytes: u64,
    /// The part of that which counts towards the limit.
    pub data_memory_bytes: u64,
    /// Memory limit in bytes; 0 if there is none.
    pub max_memory_bytes: u64,
    /// Size of the backlog for partial resynchronisations, in bytes.
    pub backlog_bytes: u64,
    /// Duration of the latest fork in microseconds; 0 if there was none.
    pub latest_fork_us: u64,
}

/// A replica's link to its primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PrimaryLink {
    /// The primary; `None` if its address is invalid.
    pub primary: Option<Endpoint>,
    /// Whether it connects to the primary's port for TLS.
    pub tls: bool,
    /// Whether the link is up.
    pub up: bool,
    /// Seconds since the link went down; `None` if it is up or never was up.
    pub down_s: Option<u64>,
    /// Seconds since the last data from the primary; `None` if there never was any.
    pub last_io_s: Option<u64>,
    /// Progress of a full synchronisation, if one is in progress.
    pub sync: Option<SyncProgress>,
}

/// Progress of a full synchronisation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct SyncProgress {
    /// Bytes received.
    pub done_bytes: u64,
    /// Total bytes; 0 if the primary did not report the size.
    pub total_bytes: u64,
}

/// Progress of loading the data set from disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Loading {
    /// Bytes loaded.
    pub done_bytes: u64,
    /// Total bytes.
    pub total_bytes: u64,
    /// Remaining seconds, as estimated by the server.
    pub eta_s: u64,
}

/// A replica from the point of view of its primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AttachedReplica {
    /// Address that the replica announces.
    pub address: Endpoint,
    /// Whether it announces its port for TLS.
    pub tls: bool,
    /// `online` after the first synchronisation; before that, a phase of it.
    pub state: String,
    /// Last acknowledged offset.
    pub offset: u64,
    /// Seconds since the last acknowledgement.
    pub lag_s: u64,
}

/// State of persistence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "the server reports these facts independently"
)]
pub struct Persistence {
    /// Whether the append-only file is enabled.
    pub aof_enabled: bool,
    /// Whether the last write to the append-only file succeeded.
    pub aof_last_write_ok: bool,
    /// Whether the last snapshot succeeded.
    pub rdb_last_save_ok: bool,
    /// Whether a snapshot is in progress.
    pub rdb_in_progress: bool,
    /// Time of the last snapshot in Unix seconds.
    pub rdb_last_save_at_s: u64,
    /// Whether the server waits in the background for its disk to store the append-only file.
    pub aof_fsync_pending: bool,
    /// Whether a rewrite of the append-only file is in progress.
    pub aof_rewrite_in_progress: bool,
    /// Whether one begins as soon as the current snapshot is written.
    pub aof_rewrite_scheduled: bool,
    /// Whether the last one succeeded.
    pub aof_last_rewrite_ok: bool,
}

impl PrimaryLink {
    /// Returns whether the server at `own` has the right port for its primary, if it replicates with TLS or without.
    #[must_use]
    pub fn has_right_port(&self, own: &Endpoint, tls: bool) -> bool {
        let primary = self.primary.as_ref();
        primary.is_none_or(|it| self.tls == (it.as_primary_of(own, tls).port() == SERVER_TLS_PORT))
    }
}

impl Persistence {
    /// Returns whether the append-only file is being rewritten, or about to be.
    #[must_use]
    pub const fn rewrites_log(&self) -> bool {
        self.aof_rewrite_in_progress || self.aof_rewrite_scheduled
    }

    /// Returns whether the server cannot write the file that it depends on. Beside an append-only file, a snapshot is only
    /// a second copy.
    #[must_use]
    pub const fn is_failing(&self) -> bool {
        if self.aof_enabled {
            !self.aof_last_write_ok
        } else {
            !self.rdb_last_save_ok
        }
    }

    /// Returns whether writes reach no append-only file: it is off, or the server waits to try its first rewrite again.
    /// After any other failed rewrite, the server schedules none and keeps the file that it has.
    #[must_use]
    pub const fn lacks_log(&self) -> bool {
        !self.aof_enabled || self.aof_rewrite_scheduled && !self.aof_last_rewrite_ok
    }
}

impl AttachedReplica {
    /// Returns whether the first synchronisation is complete.
    ///
    /// The primary may not be sending new writes yet; see [`AttachedReplica::is_streaming`].
    #[must_use]
    pub fn is_online(&self) -> bool {
        self.state == "online"
    }

    /// Returns whether the replica receives new writes.
    ///
    /// After a diskless synchronisation, the primary reports a replica as online, and the replica reports its link as
    /// up, before the replica's first acknowledgement. The acknowledgement follows within a second, and only then
    /// does the primary send the writes since the synchronisation. A replica that is promoted earlier lacks all of
    /// them (measured with 8.0.1 and 9.1.2).
    #[must_use]
    pub fn is_streaming(&self) -> bool {
        self.is_online() && self.offset > 0
    }
}

/// Finds the version in the reply to `INFO` of a server or Sentinel.
#[must_use]
pub fn version_in(text: &str) -> Option<Version> {
    ["valkey_version:", "redis_version:"]
        .iter()
        .find_map(|name| {
            let value = text.lines().find_map(|line| line.strip_prefix(name))?;
            value.trim().parse().ok()
        })
}

/// The state of a server without progress figures. Hooks wait for it to change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "these facts change independently"
)]
pub struct Stage {
    role: Role,
    loading: bool,
    syncing: bool,
    link_up: bool,
    writes_to_disk: bool,
    replicas_streaming: usize,
}

impl ServerInfo {
    /// Returns the state to compare with an earlier one, to detect that the server made progress.
    #[must_use]
    pub fn stage(&self) -> Stage {
        let link = self.link.as_ref();
        let streaming = self.replicas.iter().filter(|it| it.is_streaming());
        Stage {
            role: self.role,
            loading: self.loading.is_some(),
            syncing: link.is_some_and(|link| link.sync.is_some()),
            link_up: link.is_some_and(|link| link.up),
            writes_to_disk: self.persistence.aof_last_write_ok && self.persistence.rdb_last_save_ok,
            replicas_streaming: streaming.count(),
        }
    }

    /// Parses the reply to `INFO`.
    ///
    /// Returns `None` if the role is missing. All other fields are optional.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let fields = Fields::of_lines(text);
        let role = match fields.get("role")? {
            "master" | "primary" => Role::Primary,
            "slave" | "replica" => Role::Replica,
            _ => return None,
        };
        let number = |name: &str| fields.get(name).and_then(|text| text.parse::<u64>().ok());
        let is = |name: &str, wanted: &str| fields.get(name) == Some(wanted);
        let word = |name: &str| fields.get(name).map_or_else(String::new, word_of);
        let stream = number("master_repl_offset").unwrap_or(0);
        Some(Self {
            role,
            run_id: word("run_id"),
            version: ["valkey_version", "redis_version"]
                .iter()
                .find_map(|name| fields.get(name)?.trim().parse().ok()),
            uptime_s: number("uptime_in_seconds").unwrap_or(0),
            replid: word("master_replid"),
            replid2: fields
                .get("master_replid2")
                .filter(|id| id.chars().any(|c| c != '0'))
                .map(word_of),
            second_repl_offset: number("second_repl_offset"),
            offset: match role {
                Role::Primary => stream,
                // A replica without a link keeps its offset only in this field.
                Role::Replica => number("slave_repl_offset")
                    .filter(|at| *at > 0)
                    .unwrap_or(stream),
            },
            stream_offset: stream,
            link: (role == Role::Replica).then(|| PrimaryLink {
                primary: fields
                    .get("master_host")
                    .zip(number("master_port"))
                    .and_then(|(host, port)| {
                        Endpoint::reported(host, u16::try_from(port).ok()?).ok()
                    }),
                tls: number("master_port") == Some(SERVER_TLS_PORT.into()),
                up: is("master_link_status", "up"),
                down_s: number("master_link_down_since_seconds"),
                last_io_s: number("master_last_io_seconds_ago"),
                sync: is("master_sync_in_progress", "1").then(|| SyncProgress {
                    done_bytes: number("master_sync_read_bytes").unwrap_or(0),
                    total_bytes: number("master_sync_total_bytes").unwrap_or(0),
                }),
            }),
            loading: is("loading", "1").then(|| Loading {
                done_bytes: number("loading_loaded_bytes").unwrap_or(0),
                total_bytes: number("loading_total_bytes").unwrap_or(0),
                eta_s: number("loading_eta_seconds").unwrap_or(0),
            }),
            replicas: attached_replicas(text),
            good_replicas: number("min_slaves_good_slaves"),
            failover: match fields.get("master_failover_state") {
                Some("waiting-for-sync") => FailoverState::WaitingForSync,
                Some("failover-in-progress") => FailoverState::InProgress,
                _ => FailoverState::None,
            },
            priority: number("slave_priority"),
            persistence: Persistence {
                aof_enabled: is("aof_enabled", "1"),
                aof_last_write_ok: !is("aof_last_write_status", "err"),
                rdb_last_save_ok: !is("rdb_last_bgsave_status", "err"),
                rdb_in_progress: is("rdb_bgsave_in_progress", "1"),
                rdb_last_save_at_s: number("rdb_last_save_time").unwrap_or(0),
                aof_fsync_pending: number("aof_pending_bio_fsync").is_some_and(|jobs| jobs > 0),
                aof_rewrite_in_progress: is("aof_rewrite_in_progress", "1"),
                aof_rewrite_scheduled: is("aof_rewrite_scheduled", "1"),
                aof_last_rewrite_ok: !is("aof_last_bgrewrite_status", "err"),
            },
            connections: Connections::read(&fields),
            used_memory_bytes: number("used_memory").unwrap_or(0),
            data_memory_bytes: number("used_memory")
                .unwrap_or(0)
                .saturating_sub(number("mem_not_counted_for_evict").unwrap_or(0)),
            max_memory_bytes: number("maxmemory").unwrap_or(0),
            backlog_bytes: number("repl_backlog_size").unwrap_or(0),
            latest_fork_us: number("latest_fork_usec").unwrap_or(0),
        })
    }

    /// Returns whether this is a replica whose link is up and whose synchronisation is complete.
    #[must_use]
    pub fn is_synced_replica(&self) -> bool {
        self.link
            .as_ref()
            .is_some_and(|link| link.up && link.sync.is_none())
            && self.loading.is_none()
    }

    /// Returns the primary that this server follows, or `None` on a primary.
    #[must_use]
    pub fn follows(&self) -> Option<&Endpoint> {
        self.link.as_ref()?.primary.as_ref()
    }
}

/// Parses the lines `slaveN:ip=…,port=…,state=…,offset=…,lag=…`.
fn attached_replicas(text: &str) -> Vec<AttachedReplica> {
    let line = |line: &str| {
        let (name, rest) = line.trim_end_matches('\r').split_once(':')?;
        let index = name
            .strip_prefix("slave")
            .or_else(|| name.strip_prefix("replica"))?;
        index.parse::<u32>().ok()?;
        let fields = Fields::of_pairs(rest);
        let number = |name: &str| fields.get(name).and_then(|text| text.parse::<u64>().ok());
        Some(AttachedReplica {
            address: Endpoint::reported(fields.get("ip")?, u16::try_from(number("port")?).ok()?)
                .ok()?,
            tls: number("port") == Some(SERVER_TLS_PORT.into()),
            state: fields.get("state").map_or_else(String::new, word_of),
            offset: number("offset").unwrap_or(0),
            lag_s: number("lag").unwrap_or(0),
        })
    };
    text.lines().filter_map(line).take(REPLICAS_MAX).collect()
}

/// The reply to `ROLE`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RoleReply {
    /// A primary.
    Primary {
        /// Replication offset in bytes.
        offset: u64,
        /// Addresses and acknowledged offsets of the online replicas.
        replicas: Vec<(Endpoint, u64)>,
    },
    /// A replica.
    Replica {
        /// The primary that it follows.
        primary: Option<Endpoint>,
        /// `connect`, `connecting`, `sync` or `connected`.
        state: String,
        /// Replication offset in bytes.
        offset: u64,
    },
}

impl RoleReply {
    /// Parses the reply. Returns `None` if it is not the reply of a server.
    #[must_use]
    pub(super) fn parse(value: &Value) -> Option<Self> {
        let items = list_of(value);
        let number = |index: usize| {
            items
                .get(index)
                .and_then(number_of)
                .and_then(|n| u64::try_from(n).ok())
        };
        let endpoint = |host: &Value, port: &Value| {
            Endpoint::reported(text_of(host)?, u16::try_from(number_of(port)?).ok()?).ok()
        };
        match text_of(items.first()?)?.as_str() {
            "master" | "primary" => Some(Self::Primary {
                offset: number(1).unwrap_or(0),
                replicas: items
                    .get(2)
                    .map(list_of)
                    .unwrap_or_default()
                    .iter()
                    .take(REPLICAS_MAX)
                    .filter_map(|item| match list_of(item) {
                        [host, port, offset, ..] => Some((
                            endpoint(host, port)?,
                            number_of(offset)
                                .and_then(|n| u64::try_from(n).ok())
                                .unwrap_or(0),
                        )),
                        _ => None,
                    })
                    .collect(),
            }),
            "slave" | "replica" => Some(Self::Replica {
                primary: endpoint(items.get(1)?, items.get(2)?),
                state: items
                    .get(3)
                    .and_then(text_of)
                    .map_or_else(String::new, |state| word_of(&state)),
                offset: number(4).unwrap_or(0),
            }),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const PRIMARY: &str = "# Replication\r\nrole:master\r\nconnected_slaves:2\r\n\
        slave0:ip=127.9.0.2,port=6379,state=online,offset=28,lag=1,type=replica\r\n\
        slave1:ip=valkey-2.m,port=6379,state=wait_bgsave,offset=0,lag=0\r\n\
        slave_of_nothing:x\r\nmaster_failover_state:waiting-for-sync\r\nmaster_replid:ab\r\n\
        master_replid2:0000\r\nmaster_repl_offset:42\r\nsecond_repl_offset:-1\r\n\
        valkey_version:8.0.1\r\nredis_version:7.2.4\r\nmin_slaves_good_slaves:1\r\n";
    const REPLICA: &str = "role:slave\nmaster_host:10.0.0.1\nmaster_port:6379\n\
        master_link_status:down\nmaster_last_io_seconds_ago:-1\nmaster_sync_in_progress:1\n\
        slave_repl_offset:0\nmaster_sync_total_bytes:100\nmaster_sync_read_bytes:40\n\
        master_link_down_since_seconds:7\nslave_priority:0\nmaster_repl_offset:9\nloading:0\n\
        rdb_last_bgsave_status:err\nmaster_replid2:0a\nsecond_repl_offset:5\n";

    #[test]
    fn info_of_a_primary_and_of_a_replica_is_parsed() {
        let primary = ServerInfo::parse(PRIMARY).unwrap();
        assert_eq!((primary.role, primary.offset), (Role::Primary, 42));
        assert_eq!(primary.version, Some(Version::new(8, 0, 1)));
        assert_eq!(primary.failover, FailoverState::WaitingForSync);
        assert_eq!((primary.replid2, primary.second_repl_offset), (None, None));
        assert_eq!(primary.good_replicas, Some(1));
        let states: Vec<_> = primary
            .replicas
            .iter()
            .map(|r| format!("{} {} {} {}", r.address, r.is_online(), r.offset, r.lag_s))
            .collect();
        assert_eq!(
            states,
            ["127.9.0.2:6379 true 28 1", "valkey-2.m:6379 false 0 0"]
        );

        let replica = ServerInfo::parse(REPLICA).unwrap();
        assert_eq!(
            (replica.role, replica.offset, replica.priority),
            (Role::Replica, 9, Some(0))
        );
        assert!(!replica.persistence.rdb_last_save_ok && !replica.is_synced_replica());
        assert_eq!(replica.follows().unwrap().to_string(), "10.0.0.1:6379");
        let link = replica.link.unwrap();
        assert_eq!(
            (link.up, link.down_s, link.last_io_s),
            (false, Some(7), None)
        );
        assert_eq!(
            link.sync,
            Some(SyncProgress {
                done_bytes: 40,
                total_bytes: 100
            })
        );
        assert_eq!(
            (replica.replid2.as_deref(), replica.second_repl_offset),
            (Some("0a"), Some(5))
        );
        assert_eq!(ServerInfo::parse("loading:1\n"), None);
    }

    proptest! {
        #[test]
        fn any_text_is_read_without_panic(text in "(role:(master|slave)\n)?(?s).{0,400}") {
            let _ = ServerInfo::parse(&text);
        }

        #[test]
        fn parsing_a_damaged_info_reply_never_panics(at in 0_usize..400, junk in "[^a]{0,9}") {
            let mut text = format!("{PRIMARY}{REPLICA}");
            let at = at.min(text.len());
            text.insert_str(at, &junk);
            let _ = ServerInfo::parse(&text);
        }
    }
}
