//! The server's configuration file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{Budget, InvalidSetting, Lines, Options, Persistence, max_lag_seconds};
use crate::limits::{
    CLIENTS_RESERVED, REPL_PING_PERIOD, REPL_TIMEOUT, REPLICA_BUFFER_MIN_BYTES,
    REPLICA_BUFFER_SOFT_FOR, SCRIPT_MARGIN, SERVER_PORT, SERVER_TLS_PORT, SHUTDOWN_REPLICA_WAIT,
};
use crate::{Endpoint, InternalUser, Password, Version};

/// The setting with which a replica connects to its primary with TLS.
pub const TLS_REPLICATION: &str = "tls-replication";

/// The setting with which a replica answers clients while it is not in sync. It is off only with [`StartFrom::Nothing`].
pub const SERVE_STALE: &str = "replica-serve-stale-data";

/// The setting with which a server looks into each value that it gets by `RESTORE`.
pub(crate) const SANITIZE: &str = "sanitize-dump-payload";

/// The setting with the limits for each class of clients. The charm sets only that for replicas.
pub(crate) const BUFFER_LIMIT: &str = "client-output-buffer-limit";

/// The settings of [`ServerSettings::run_time`] that may be off at a start, until the server has the current data.
pub const AFTER_SYNC: [&str; 2] = ["appendonly", SERVE_STALE];

/// From which file a server loads its data set when it starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartFrom {
    /// From the append-only file if that is enabled, otherwise from the snapshot.
    Persistence,
    /// From the append-only file, also if the options no longer ask for one. The caller disables it at run time then.
    Log,
    /// From the snapshot of a graceful shutdown.
    ///
    /// Only a snapshot contains the replication offset, so a replica that starts from it can resume with a partial
    /// resynchronisation. The append-only file is disabled in this configuration file. The caller enables it at run
    /// time ([`ServerSettings::run_time`]). Once its first rewrite is complete, the caller writes the configuration
    /// file again with [`StartFrom::Persistence`].
    Snapshot,
    /// From no file: as [`StartFrom::Snapshot`], after the caller has removed the snapshot. The server refuses reads
    /// until it is in sync, instead of reporting all keys as missing.
    Nothing,
}

/// Settings of a server's configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerSettings {
    /// Version of the server.
    pub version: Version,
    /// The unit's own address or host name, and the server's port.
    pub endpoint: Endpoint,
    /// Absolute path of the data directory.
    pub data_dir: PathBuf,
    /// Absolute path of the ACL file.
    pub users_file: PathBuf,
    /// Password of [`InternalUser::CharmedReplication`].
    pub replication_password: Password,
    /// The primary to follow. With `None`, the server starts as a primary. The caller has to make sure that this is
    /// right.
    pub replicaof: Option<Endpoint>,
    /// Number of replicas without which the server refuses writes.
    pub min_replicas_to_write: u16,
    /// From which file the server loads its data set.
    pub start_from: StartFrom,
    /// Memory of the unit in bytes, if known.
    pub memory_total_bytes: Option<u64>,
    /// Options of the application. Its `tls_only` says whether this server has no port without TLS.
    pub options: Options,
    /// Absolute path of the file with the server's key and certificates. With `None`, clients cannot connect with TLS.
    pub tls_file: Option<PathBuf>,
    /// How the server checks the certificate of its primary. With `None`, it replicates without TLS.
    pub peer_tls: Option<PeerTls>,
}

/// How a server or Sentinel connects to the other members with TLS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerTls {
    /// Absolute path of the file with the certificates of the authorities that it trusts.
    pub authorities: PathBuf,
    /// Absolute path of the file with the key and the certificate that it shows as a client. A server that checks its
    /// clients would refuse the usual certificate if that is only for servers, as those of public authorities are.
    pub client_file: PathBuf,
    /// Whether it does connect with TLS, or is only able to.
    pub on: bool,
}

/// Returns the settings with which a server or Sentinel accepts connections with TLS on `port`, in addition to those
/// without.
///
/// `file` contains the key and the certificates. With `client_authorities`, it checks the certificates that clients show;
/// that file also has to contain the authorities of the `peers`, because Valkey has one setting for both.
///
/// A running server accepts these settings only together. It also reads the files again if their paths stay the same.
#[must_use]
pub fn tls_settings(
    file: &Path,
    peers: Option<&PeerTls>,
    client_authorities: Option<&Path>,
    port: u16,
) -> Vec<(&'static str, String)> {
    let text = |path: &Path| path.display().to_string();
    // Never `yes`: clients log in with passwords, and most have no certificate.
    let checks = client_authorities.map_or("no", |_| "optional");
    let mut settings = vec![
        ("tls-key-file", text(file)),
        ("tls-cert-file", text(file)),
        ("tls-auth-clients", checks.to_owned()),
        ("tls-port", port.to_string()),
    ];
    let authorities = client_authorities.or(peers.map(|it| it.authorities.as_path()));
    settings.extend(authorities.map(|it| ("tls-ca-cert-file", text(it))));
    if let Some(peers) = peers {
        settings.push(("tls-client-key-file", text(&peers.client_file)));
        settings.push(("tls-client-cert-file", text(&peers.client_file)));
    }
    settings
}

/// Returns the number of databases in the text of a configuration file.
#[must_use]
pub fn databases_in(file: &str) -> Option<u32> {
    let mut lines = file.lines();
    lines.find_map(|line| line.strip_prefix("databases ")?.parse().ok())
}

/// Returns how many bytes a replica may be behind a primary with this backlog, if the unit has the memory.
#[must_use]
pub fn replica_buffer_bytes(backlog_bytes: u64) -> u64 {
    backlog_bytes
        .saturating_mul(4)
        .max(REPLICA_BUFFER_MIN_BYTES)
}

/// Splits what a server reports for [`BUFFER_LIMIT`] into one setting for each class of clients. That for replicas keeps
/// the name.
pub(crate) fn buffer_limits(classes: &str) -> Vec<(String, String)> {
    let words: Vec<&str> = classes.split(' ').collect();
    let setting = |class: &[&str]| match (class[0], class[1..].join(" ")) {
        ("slave" | "replica", limit) => (BUFFER_LIMIT.to_owned(), format!("replica {limit}")),
        (other, limit) => (format!("{BUFFER_LIMIT} {other}"), limit),
    };
    words.chunks_exact(4).map(setting).collect()
}

/// Adds the settings for TLS to a configuration file.
pub(super) fn add_tls(
    lines: &mut Lines,
    file: &Path,
    peers: Option<&PeerTls>,
    port: u16,
) -> Result<(), InvalidSetting> {
    for (name, value) in tls_settings(file, peers, None, port) {
        if name.ends_with("-file") {
            lines.add_path(name, Path::new(&value))?;
        } else {
            lines.add(name, value);
        }
    }
    if peers.is_some_and(|peers| peers.on) {
        lines.add(TLS_REPLICATION, "yes");
    }
    Ok(())
}

/// Returns the text of a configuration file without the settings for TLS, for a server that was built without it.
#[must_use]
pub fn without_tls(text: &str) -> String {
    let port = format!(" {SERVER_TLS_PORT}");
    let lines = text.lines().filter(|line| !line.starts_with("tls-"));
    let without = lines.map(|line| match line.strip_suffix(&port) {
        // The ports of the primary and of this server.
        Some(rest) if line.starts_with("replica") => format!("{rest} {SERVER_PORT}\n"),
        _ => format!("{line}\n"),
    });
    without.collect()
}

impl ServerSettings {
    /// Returns the text of the file.
    ///
    /// The file contains the replication password. Write it with mode 0600.
    ///
    /// # Errors
    ///
    /// [`InvalidSetting`] if a path cannot be written to a configuration file.
    pub fn render(&self) -> Result<String, InvalidSetting> {
        let mut lines = Lines::default();
        self.add_network(&mut lines);
        self.add_process(&mut lines)?;
        self.add_replication(&mut lines);
        self.add_persistence(&mut lines);
        if let Some(file) = &self.tls_file {
            add_tls(&mut lines, file, self.peer_tls.as_ref(), SERVER_TLS_PORT)?;
        }
        for (name, value) in self.run_time() {
            // The others depend on `start_from`.
            if !AFTER_SYNC.contains(&name) {
                let empty = value.is_empty();
                lines.add(name, if empty { "\"\"" } else { value.as_str() });
            }
        }
        self.options.further.render(&mut lines, self.version);
        Ok(lines.0)
    }

    fn replicates_with_tls(&self) -> bool {
        self.tls_file.is_some() && self.peer_tls.as_ref().is_some_and(|peers| peers.on)
    }

    fn add_network(&self, lines: &mut Lines) {
        lines.add_network(&self.endpoint, self.options.tls_only);
        lines.add("tcp-backlog", 511);
        lines.add("timeout", 0);
    }

    fn add_process(&self, lines: &mut Lines) -> Result<(), InvalidSetting> {
        // The service manager supervises the process and collects its output.
        lines.add("daemonize", "no");
        lines.add("supervised", "no");
        lines.add("logfile", "\"\"");
        lines.add("always-show-logo", "no");
        lines.add_path("dir", &self.data_dir)?;
        lines.add_path("aclfile", &self.users_file)?;
        for (name, value) in self.start_only() {
            lines.add(name, value);
        }
        // How long a graceful shutdown waits for lagging replicas.
        lines.add("shutdown-timeout", SHUTDOWN_REPLICA_WAIT.as_secs());
        // SIGTERM and SIGINT always save a snapshot, whatever `save` says.
        lines.add("shutdown-on-sigterm", "save");
        lines.add("shutdown-on-sigint", "save");
        if self.version >= Version::new(8, 0, 0) {
            // Keep the data of users out of logs and crash reports.
            lines.add("hide-user-data-from-log", "yes");
        }
        Ok(())
    }

    fn add_replication(&self, lines: &mut Lines) {
        let (user, password) = if self.version >= Version::new(8, 0, 0) {
            ("primaryuser", "primaryauth")
        } else {
            ("masteruser", "masterauth")
        };
        lines.add(user, InternalUser::CharmedReplication.name());
        lines.add(password, self.replication_password.expose());
        let tls = self.replicates_with_tls();
        if let Some(primary) = &self.replicaof {
            let primary = primary.as_primary_of(&self.endpoint, tls);
            lines.add(
                "replicaof",
                format_args!("{} {}", primary.host(), primary.port()),
            );
        }
        lines.add("replica-announce-ip", self.endpoint.host());
        lines.add("replica-announce-port", self.endpoint.for_peer(tls).port());
        // Sentinel would promote a replica even during its first synchronisation. Therefore the priority is 0 until
        // the charm sets it to 100 after that synchronisation.
        lines.add("replica-priority", 0);
        let is_empty = self.start_from == StartFrom::Nothing;
        lines.add(SERVE_STALE, if is_empty { "no" } else { "yes" });

        // Send snapshots directly to the replica instead of writing them to the primary's disk first. Do not wait for
        // more replicas, because units join one at a time.
        lines.add("repl-diskless-sync", "yes");
        lines.add("repl-diskless-sync-delay", 0);
        // A replica with data receives the snapshot in a file first, so that an interrupted transfer does not destroy
        // its data. Only an empty replica loads it directly from the socket.
        lines.add("repl-diskless-load", "on-empty-db");
        if self.version >= Version::new(8, 0, 0) {
            // With this feature, Sentinel can list a replica that does not exist (valkey#2338).
            lines.add("dual-channel-replication-enabled", "no");
        }
        // Keep the backlog as long as the process runs, so that replicas can resume even after an hour without any.
        lines.add("repl-backlog-ttl", 0);
        lines.add("repl-ping-replica-period", REPL_PING_PERIOD.as_secs());

        lines.add("repl-disable-tcp-nodelay", "no");
    }

    fn add_persistence(&self, lines: &mut Lines) {
        let aof = match self.start_from {
            StartFrom::Persistence => self.options.persistence == Persistence::Aof,
            StartFrom::Log => true,
            StartFrom::Snapshot | StartFrom::Nothing => false,
        };
        lines.add("appendonly", if aof { "yes" } else { "no" });
        lines.add("appendfsync", "everysec");
        lines.add("appenddirname", "appendonlydir");
        lines.add("dbfilename", "dump.rdb");
        // After a power failure, the file may end in the middle of a command. Everything before that is valid.
        lines.add("aof-load-truncated", "yes");
        lines.add("aof-use-rdb-preamble", "yes");
        lines.add("rdbchecksum", "yes");
        // Otherwise `RESTORE` takes a damaged collection, which ends the server when it is read. Versions that always
        // check ignore the line.
        lines.add(SANITIZE, "clients");
        // The check of all memory takes minutes, in which a crashed server is not started again.
        lines.add("crash-memcheck-enabled", "no");
    }

    /// Returns the settings that can be changed at run time, in the format of `CONFIG GET`.
    ///
    /// `replica-priority` and `replicaof` are not included, because they depend on the state of the server.
    #[must_use]
    pub fn run_time(&self) -> Vec<(&'static str, String)> {
        let options = &self.options;
        let aof = options.persistence == Persistence::Aof;
        let save = match options.persistence {
            // A snapshot in addition to the append-only file, at most an hour old.
            Persistence::Aof => "3600 1",
            Persistence::Rdb => "900 1 300 100 60 10000",
            Persistence::None => "",
        };
        let budget = self.budget();
        let buffer = budget.replicas;
        // A snapshot is only a second copy, unless it is all that the server writes.
        let needs_snapshots = options.persistence == Persistence::Rdb;
        vec![
            ("appendonly", if aof { "yes" } else { "no" }.to_owned()),
            (
                "save",
                options.further.save_points().unwrap_or(save).to_owned(),
            ),
            (SERVE_STALE, "yes".to_owned()),
            // For restores to a point in time. It costs 16 bytes a second.
            (crate::aof::TIMESTAMPS, "yes".to_owned()),
            (
                "stop-writes-on-bgsave-error",
                if needs_snapshots { "yes" } else { "no" }.to_owned(),
            ),
            // A server that goes on after a failed `SELECT` applies the next writes to another database. One that
            // ends instead leaves its files as they are.
            ("propagation-error-behavior", "panic".to_owned()),
            ("replica-read-only", "yes".to_owned()),
            ("repl-timeout", REPL_TIMEOUT.as_secs().to_string()),
            ("maxmemory", budget.data.to_string()),
            ("maxmemory-policy", options.eviction.to_string()),
            (
                "maxclients",
                options
                    .max_clients
                    .saturating_add(CLIENTS_RESERVED)
                    .to_string(),
            ),
            ("maxmemory-clients", budget.clients.to_string()),
            ("repl-backlog-size", budget.backlog.to_string()),
            // A large buffer for the writes during a full sync. If it overflows, the sync starts again.
            (
                BUFFER_LIMIT,
                format!(
                    "replica {buffer} {} {}",
                    buffer / 2,
                    REPLICA_BUFFER_SOFT_FOR.as_secs()
                ),
            ),
            ("loglevel", options.log_level.to_string()),
            (
                "busy-reply-threshold",
                options
                    .detection
                    .saturating_sub(SCRIPT_MARGIN)
                    .as_millis()
                    .to_string(),
            ),
            (
                "min-replicas-to-write",
                self.min_replicas_to_write.to_string(),
            ),
            (
                "min-replicas-max-lag",
                max_lag_seconds(options.detection).to_string(),
            ),
        ]
    }

    /// Returns the settings of [`ServerSettings::run_time`] whose `current` value from `CONFIG GET` is different.
    #[must_use]
    pub fn differing(&self, current: &BTreeMap<String, String>) -> Vec<(&'static str, String)> {
        self.run_time()
            .into_iter()
            .filter(|(name, wanted)| current.get(*name).is_some_and(|is| is != wanted))
            .collect()
    }

    /// Returns the settings from options that a server reads only when it starts.
    ///
    /// An option that is listed here is rendered, and changing it restarts the units one at a time.
    fn start_only(&self) -> Vec<(&'static str, String)> {
        let mut all = vec![
            ("databases", self.options.databases.to_string()),
            ("io-threads", self.options.io_threads.to_string()),
        ];
        all.extend(self.options.further.start_only());
        all
    }

    /// Returns the settings that only a restart applies, as one text to compare.
    #[must_use]
    pub fn restart_digest(&self) -> String {
        let all = self.start_only().into_iter();
        all.map(|(name, value)| format!("{name}={value}"))
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn budget(&self) -> Budget {
        Budget::of(self.memory_total_bytes, &self.options)
    }

    /// Returns the size of the backlog for partial resynchronisations, in bytes.
    #[must_use]
    pub fn backlog_bytes(&self) -> u64 {
        self.budget().backlog
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::{EvictionPolicy, LogLevel, MemoryLimit};
    use std::time::Duration;

    fn settings() -> ServerSettings {
        ServerSettings {
            version: Version::new(8, 0, 1),
            endpoint: Endpoint::new("10.0.0.1", 6379).unwrap(),
            data_dir: "/var/lib/x y".into(),
            users_file: "/etc/users.acl".into(),
            replication_password: Password::new("pw").unwrap(),
            replicaof: None,
            min_replicas_to_write: 1,
            start_from: StartFrom::Persistence,
            memory_total_bytes: Some(8 << 30),
            options: Options::default(),
            tls_file: None,
            peer_tls: None,
        }
    }

    fn line<'a>(text: &'a str, name: &str) -> Option<&'a str> {
        text.lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
    }

    #[test]
    fn a_replica_with_tls_can_start_without_it() {
        let mut settings = settings();
        settings.replicaof = Some(Endpoint::new("10.0.0.2", 6379).unwrap());
        let plain = settings.render().unwrap();
        settings.tls_file = Some("/etc/server.pem".into());
        let authorities = "/etc/authorities.pem".into();
        settings.peer_tls = Some(PeerTls {
            authorities,
            client_file: "/etc/client.pem".into(),
            on: true,
        });
        let text = settings.render().unwrap();
        for (name, expected) in [
            ("replicaof", "10.0.0.2 6380"),
            ("replica-announce-port", "6380"),
            ("tls-replication", "yes"),
            ("port", "6379"),
        ] {
            assert_eq!(line(&text, name), Some(expected), "{name}");
        }
        assert_eq!(without_tls(&text), plain);

        settings.replicaof = Some(settings.endpoint.clone());
        let text = settings.render().unwrap();
        assert!(line(&text, "replicaof").unwrap().ends_with(" 6379"));
    }

    #[test]
    fn the_file_depends_on_version_address_and_start() {
        let text = settings().render().unwrap();
        for (name, expected) in [
            ("dir", Some("\"/var/lib/x y\"")),
            ("bind-source-addr", Some("10.0.0.1")),
            ("primaryauth", Some("pw")),
            ("replica-priority", Some("0")),
            ("appendonly", Some("yes")),
            ("replicaof", None),
            ("min-replicas-max-lag", Some("2")),
            ("repl-backlog-size", Some("160432128")),
            ("dual-channel-replication-enabled", Some("no")),
        ] {
            assert_eq!(line(&text, name), expected, "{name}");
        }

        let mut old = settings();
        old.version = Version::new(7, 2, 5);
        old.endpoint = Endpoint::new("valkey-0.m", 6379).unwrap();
        old.replicaof = Some(Endpoint::new("fd00::2", 6379).unwrap());
        old.start_from = StartFrom::Snapshot;
        old.options.persistence = Persistence::Aof;
        let text = old.render().unwrap();
        for (name, expected) in [
            ("masterauth", Some("pw")),
            ("primaryauth", None),
            ("bind-source-addr", None),
            ("replicaof", Some("fd00::2 6379")),
            ("appendonly", Some("no")),
            ("hide-user-data-from-log", None),
        ] {
            assert_eq!(line(&text, name), expected, "{name}");
        }

        let mut none = settings();
        none.options.persistence = Persistence::None;
        assert_eq!(line(&none.render().unwrap(), "save"), Some("\"\""));
    }

    #[test]
    fn no_setting_is_repeated() {
        let text = settings().render().unwrap();
        let mut names: Vec<_> = text.lines().filter_map(|l| l.split(' ').next()).collect();
        let all = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), all);
    }

    #[test]
    fn a_path_cannot_inject_a_setting() {
        for bad in ["/a\nrequirepass x", "/a\"b", "relative", "/a\\b"] {
            let mut settings = settings();
            settings.data_dir = bad.into();
            assert!(settings.render().is_err(), "{bad:?}");
        }
    }

    #[test]
    fn every_line_that_an_option_changes_is_applied_at_run_time_or_by_a_restart() {
        let mut other = settings();
        // Without `..`, so that a new option has to appear here.
        other.options = Options {
            gateway_port: Some(3),
            durable_writes: true,
            further: super::super::FurtherSettings::read("save 5 5").unwrap(),
            tls_only: false,
            write_fence: false,
            max_memory: MemoryLimit::Bytes(4 << 30),
            eviction: EvictionPolicy::AllKeysLru,
            persistence: Persistence::Rdb,
            detection: Duration::from_secs(30),
            machine_detection: Duration::from_secs(30),
            max_clients: 7,
            io_threads: 4,
            databases: 3,
            backlog_bytes: Some(1 << 30),
            log_level: LogLevel::Debug,
            health_port: Some(1),
            metrics_port: Some(2),
            tls: true,
            access_without_password: true,
            peer_tls: true,
        };
        let applied = [other.run_time(), other.start_only()].concat();
        let before = settings().render().unwrap();
        for changed in other.render().unwrap().lines() {
            let (name, _) = changed.split_once(' ').unwrap();
            let is_same = before.lines().any(|line| line == changed);
            assert!(
                is_same || applied.iter().any(|(known, _)| *known == name),
                "list {name} in `run_time` or in `start_only`"
            );
        }
    }

    #[test]
    fn only_changed_settings_are_applied() {
        let settings = settings();
        let mut current: BTreeMap<String, String> = settings
            .run_time()
            .into_iter()
            .map(|(n, v)| (n.to_owned(), v))
            .collect();
        assert!(settings.differing(&current).is_empty());
        current.insert("maxclients".to_owned(), "7".to_owned());
        current.remove("save");
        assert_eq!(
            settings.differing(&current),
            [("maxclients", "10128".to_owned())]
        );
    }
}
