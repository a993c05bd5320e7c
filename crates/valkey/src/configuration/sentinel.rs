//! Sentinel's configuration file. The charm writes it for the first start; afterwards Sentinel maintains it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use super::server::add_tls;
use super::{InvalidSetting, Lines, LogLevel, PeerTls};
use crate::limits::{EPOCH_MAX, FAILOVER_TIMEOUT, MONITOR_NAME, PARALLEL_SYNCS, SENTINEL_TLS_PORT};
use crate::{Credentials, Endpoint, InternalUser};

/// The setting that limits the memory of client buffers.
const CLIENTS_MEMORY: &str = "maxmemory-clients";

/// Settings of a Sentinel's initial configuration file.
///
/// Sentinel rewrites the file. It contains the id, the epochs and the known instances, which have to survive
/// restarts. Otherwise the Sentinel would count as another one and could vote twice in an election. Make later
/// changes with `SENTINEL SET` and `SENTINEL CONFIG SET`.
#[derive(Debug, Clone)]
pub struct SentinelSettings {
    /// The unit's own address or host name, and Sentinel's port.
    pub endpoint: Endpoint,
    /// Absolute path of a directory that Sentinel may write to.
    pub data_dir: PathBuf,
    /// Absolute path of the ACL file.
    pub users_file: PathBuf,
    /// The primary.
    pub primary: Endpoint,
    /// Number of Sentinels that must agree that the primary is down.
    pub quorum: u64,
    /// How long the primary must be silent before Sentinel considers it down.
    pub detection: Duration,
    /// Passwords of the internal users.
    pub credentials: Credentials,
    /// Log level.
    pub log_level: LogLevel,
    /// Limit of the buffers of its clients, in bytes. A file that has one keeps it.
    pub clients_bytes: u64,
    /// How Sentinel uses TLS, if it does.
    pub tls: Option<SentinelTls>,
}

/// How a Sentinel uses TLS. It reads its files only when it starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SentinelTls {
    /// Absolute path of the file with the key and the certificates that it shows.
    pub file: PathBuf,
    /// How it connects to servers and to the other Sentinels.
    pub peers: PeerTls,
    /// Whether it has no port without TLS.
    pub only: bool,
}

impl SentinelSettings {
    /// Returns the text of the file.
    ///
    /// The file contains passwords. Write it with mode 0600, owned by Sentinel's system user.
    ///
    /// # Errors
    ///
    /// [`InvalidSetting`] if a path cannot be written to a configuration file.
    pub fn render(&self) -> Result<String, InvalidSetting> {
        let mut lines = Lines::default();
        let named = self.endpoint.address().is_none() || self.primary.address().is_none();
        lines.add_network(&self.endpoint, self.is_tls_only());
        lines.add("daemonize", "no");
        lines.add("logfile", "\"\"");
        lines.add("loglevel", self.log_level);
        lines.add(CLIENTS_MEMORY, self.clients_bytes);
        lines.add_path("dir", &self.data_dir)?;
        lines.add_path("aclfile", &self.users_file)?;
        self.add_tls(&mut lines)?;

        // These settings have to precede the first host name.
        if named {
            lines.add("sentinel resolve-hostnames", "yes");
            lines.add("sentinel announce-hostnames", "yes");
        }
        lines.add("sentinel announce-ip", self.endpoint.host());
        lines.add("sentinel announce-port", self.peer(&self.endpoint).port());
        // A client that may change Sentinel's settings must not be able to make it run programs.
        lines.add("sentinel deny-scripts-reconfig", "yes");
        lines.add(
            "sentinel sentinel-user",
            InternalUser::CharmedSentinelPeers.name(),
        );
        let peers = self
            .credentials
            .password(InternalUser::CharmedSentinelPeers);
        lines.add("sentinel sentinel-pass", peers.expose());
        lines.add(
            "sentinel monitor",
            format_args!(
                "{MONITOR_NAME} {} {} {}",
                self.primary.host(),
                self.peer(&self.primary).port(),
                self.quorum
            ),
        );
        for (name, value) in self.profile() {
            lines.add(&format!("sentinel {name} {MONITOR_NAME}"), value);
        }
        Ok(lines.0)
    }

    fn add_tls(&self, lines: &mut Lines) -> Result<(), InvalidSetting> {
        let Some(SentinelTls { file, peers, .. }) = &self.tls else {
            return Ok(());
        };
        add_tls(lines, file, Some(peers), SENTINEL_TLS_PORT)
    }

    fn is_tls_only(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.only)
    }

    /// Returns the endpoint by which this Sentinel knows a process.
    fn peer(&self, process: &Endpoint) -> Endpoint {
        process.for_peer(self.tls.as_ref().is_some_and(|tls| tls.peers.on))
    }

    /// Returns a new file that keeps the id and the epochs from a damaged one.
    ///
    /// With a new id, the other Sentinels would count one Sentinel too many. With lower epochs, this Sentinel could
    /// vote twice. Epochs below `begin`, the epoch of the new file, are ignored, and so are epochs that are too high
    /// to result from elections. The configuration epoch is only kept if the primary in the damaged file `is_unit`.
    /// Otherwise the other Sentinels would prefer this Sentinel's configuration to their own.
    ///
    /// # Errors
    ///
    /// As [`SentinelSettings::render`].
    pub fn restored(
        &self,
        damaged: &str,
        begin: u64,
        is_unit: impl Fn(&str) -> bool,
    ) -> Result<String, InvalidSetting> {
        let mut text = self.render()? + &epoch_lines(begin);
        let known_primary = Self::remembered(damaged)
            .0
            .is_none_or(|host| is_unit(&host));
        let number = |word: &str| {
            let epoch = word.parse::<u64>();
            epoch.is_ok_and(|epoch| (begin..=EPOCH_MAX).contains(&epoch))
        };
        let id = |word: &str| word.len() == 40 && word.bytes().all(|b| b.is_ascii_hexdigit());
        let mut known = Vec::new();
        for line in damaged.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            let good = match words.as_slice() {
                ["sentinel", "myid", value] => id(value),
                ["sentinel", "current-epoch", value] => number(value),
                [
                    "sentinel",
                    kind @ ("config-epoch" | "leader-epoch"),
                    name,
                    value,
                ] => {
                    *name == MONITOR_NAME
                        && number(value)
                        && (known_primary || *kind != "config-epoch")
                }
                _ => false,
            };
            if good && !known.contains(&words[1]) {
                known.push(words[1]);
                text.push_str(line);
                text.push('\n');
            }
        }
        Ok(text)
    }

    /// Returns the host of the primary and the highest epoch in a file that Sentinel has written.
    #[must_use]
    pub fn remembered(text: &str) -> (Option<String>, u64) {
        let mut primary = None;
        let mut highest = 0;
        for line in text.lines() {
            let words: Vec<&str> = line.split_whitespace().take(4).collect();
            match words[..] {
                ["sentinel", "monitor", MONITOR_NAME, host] => {
                    primary = Some(host.trim_matches('"').to_owned());
                }
                ["sentinel", "current-epoch", epoch]
                | [
                    "sentinel",
                    "config-epoch" | "leader-epoch",
                    MONITOR_NAME,
                    epoch,
                ] => {
                    highest = highest.max(epoch.parse().unwrap_or(0));
                }
                _ => {}
            }
        }
        (primary, highest)
    }

    /// Returns whether Sentinel lists a replica twice, with its port for TLS and the one without.
    ///
    /// It keeps the entry with the port that the replica announced before, but cannot reach it.
    #[must_use]
    pub fn lists_twice(text: &str) -> bool {
        let mut hosts = BTreeSet::new();
        text.lines().any(|line| {
            let mut words = line.split(' ');
            words.nth(1) == Some("known-replica") && !hosts.insert(words.nth(1))
        })
    }

    /// Updates a file that Sentinel has written with this unit's address and directories, which may have changed with
    /// the machine.
    ///
    /// Also adds a setting that older versions of the charm did not write, and changes to TLS or back. Returns `None` if
    /// nothing changes.
    ///
    /// Id, epochs and known instances stay the same, except for a Sentinel that used this unit's new address. This
    /// Sentinel would send its hello messages to itself and treat itself as another Sentinel.
    ///
    /// # Errors
    ///
    /// As [`SentinelSettings::render`].
    pub fn readdressed(&self, text: &str) -> Result<Option<String>, InvalidSetting> {
        let host = self.endpoint.host();
        let [data_dir, users_file] = [&self.data_dir, &self.users_file].map(|it| it.to_str());
        let mut lines = Lines::default();
        let mut changed = !text.lines().any(|line| line.starts_with(CLIENTS_MEMORY));
        if changed {
            lines.add(CLIENTS_MEMORY, self.clients_bytes);
        }
        let own_tls = |line: &&str| line.starts_with("tls-");
        let mut tls = Lines::default();
        self.add_tls(&mut tls)?;
        changed |= !text.lines().filter(own_tls).eq(tls.0.lines());
        lines.0.push_str(&tls.0);
        for old in text.lines().filter(|line| !own_tls(line)) {
            let line = self.with_ports(old);
            let is_replica = line.starts_with("sentinel known-replica ");
            // It was listed with both ports.
            let is_double = is_replica && lines.0.lines().any(|other| other == line);
            changed |= line != old || is_double;
            if is_double {
                continue;
            }
            let line = line.as_str();
            let names = [
                ("bind-source-addr", Some(host)),
                ("bind", Some(host)),
                ("sentinel announce-ip", Some(host)),
                ("dir", data_dir),
                ("aclfile", users_file),
            ];
            let value = |name: &str| line.strip_prefix(name)?.strip_prefix(' ');
            let found = names
                .into_iter()
                .find_map(|(name, wanted)| Some((name, wanted?, value(name)?)));
            let mut words = line.split_whitespace();
            let is_stale = words.next() == Some("sentinel")
                && words.next() == Some("known-sentinel")
                && words.nth(1) == Some(host);
            if is_stale {
                changed = true;
                continue;
            }
            match found {
                Some((name, wanted, value)) if value.trim().trim_matches('"') != wanted => {
                    changed = true;
                    lines.add(name, format_args!("\"{wanted}\""));
                }
                Some(_) | None => {
                    lines.0.push_str(line);
                    lines.0.push('\n');
                }
            }
        }
        Ok(changed.then_some(lines.0))
    }

    /// Returns a line of Sentinel's file with the ports by which it has to know the others.
    fn with_ports(&self, line: &str) -> String {
        let mut words: Vec<&str> = line.split(' ').collect();
        let (at, process) = match words[..] {
            ["port", _] if self.is_tls_only() => return "port 0".to_owned(),
            ["port", _] => return format!("port {}", self.endpoint.port()),
            ["sentinel", "announce-port", _] => (2, &self.endpoint),
            ["sentinel", "known-sentinel", _, _, _, ..] => (4, &self.endpoint),
            ["sentinel", "monitor" | "known-replica", _, _, _, ..] => (4, &self.primary),
            _ => return line.to_owned(),
        };
        let port = self.peer(process).port().to_string();
        words[at] = &port;
        words.join(" ")
    }

    /// Returns the options of the monitored primary for `SENTINEL SET`.
    ///
    /// They have to be set again after `SENTINEL MONITOR`. The quorum is not included.
    #[must_use]
    pub fn profile(&self) -> Vec<(&'static str, String)> {
        let server = self
            .credentials
            .password(InternalUser::CharmedSentinelValkey);
        vec![
            (
                "down-after-milliseconds",
                self.detection.as_millis().to_string(),
            ),
            ("failover-timeout", FAILOVER_TIMEOUT.as_millis().to_string()),
            ("parallel-syncs", PARALLEL_SYNCS.to_string()),
            (
                "auth-user",
                InternalUser::CharmedSentinelValkey.name().to_owned(),
            ),
            ("auth-pass", server.expose().to_owned()),
        ]
    }
}

/// Returns the lines that set the epochs in an initial configuration file.
///
/// The Sentinel announces this epoch, and Sentinels with a lower one adopt its configuration (observed with 8.0.1).
#[must_use]
pub fn epoch_lines(epoch: u64) -> String {
    format!("sentinel config-epoch {MONITOR_NAME} {epoch}\nsentinel current-epoch {epoch}\n")
}

/// Returns whether Sentinel can start with a file: it is complete, requires passwords and has valid epochs.
///
/// Without an ACL file, Sentinel would accept clients without a password. A file that Sentinel has written ends with
/// its epochs. With epochs that are too high to result from elections, no election can succeed any more.
#[must_use]
pub fn is_sentinels_own(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return false;
    };
    let has = |begin: &str| text.lines().any(|line| line.starts_with(begin));
    text.ends_with('\n')
        && !text.contains('\0')
        && has("aclfile ")
        && !has("user ")
        && (!has("sentinel myid ") || has("sentinel current-epoch "))
        && SentinelSettings::remembered(text).1 <= EPOCH_MAX
}

/// Returns a file that Sentinel has written without the passwords with which it logs in elsewhere.
#[must_use]
pub fn without_passwords(text: &str) -> String {
    let secret = |line: &&str| {
        [
            "sentinel sentinel-pass ",
            "sentinel auth-pass ",
            "requirepass ",
        ]
        .iter()
        .any(|begin| line.starts_with(begin))
    };
    let mut kept: String = text
        .lines()
        .filter(|line| !secret(line))
        .collect::<Vec<_>>()
        .join("\n");
    kept.push('\n');
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(host: &str) -> SentinelSettings {
        SentinelSettings {
            clients_bytes: 64 << 20,
            endpoint: Endpoint::new(host, 26379).unwrap(),
            data_dir: "/var/lib/s".into(),
            users_file: "/etc/s.acl".into(),
            primary: Endpoint::new(host, 6379).unwrap(),
            quorum: 2,
            detection: Duration::from_secs(5),
            credentials: Credentials::generate().unwrap(),
            log_level: LogLevel::Notice,
            tls: None,
        }
    }

    #[test]
    fn only_the_units_own_address_changes_in_sentinels_file() {
        let before = "bind 10.0.0.1\nbind-source-addr \"10.0.0.1\"\nport 26379\n\
                      dir /var/lib/s\n\
                      sentinel announce-ip \"10.0.0.1\"\nsentinel myid abc\n\
                      sentinel monitor primary 10.0.0.1 6379 2\n\
                      sentinel known-sentinel primary 10.0.0.2 26379 def\n\
                      sentinel known-sentinel primary 10.0.0.9 26379 ghi\n";
        let moved = settings("10.0.0.9");
        let after = moved.readdressed(before).unwrap().unwrap();
        assert_eq!(
            after,
            "maxmemory-clients 67108864\nbind \"10.0.0.9\"\nbind-source-addr \"10.0.0.9\"\nport 26379\n\
             dir /var/lib/s\nsentinel announce-ip \"10.0.0.9\"\nsentinel myid abc\n\
             sentinel monitor primary 10.0.0.1 6379 2\n\
             sentinel known-sentinel primary 10.0.0.2 26379 def\n"
        );
        assert_eq!(moved.readdressed(&after), Ok(None));
        let limited = format!("{before}maxmemory-clients 64mb\n");
        assert_eq!(settings("10.0.0.1").readdressed(&limited), Ok(None));
    }

    #[test]
    fn a_sentinel_changes_to_tls_and_back_with_its_votes_and_peers() {
        let plain = settings("10.0.0.1");
        let state = "sentinel known-sentinel primary 10.0.0.2 26379 def\n\
                     sentinel known-replica primary 10.0.0.2 6379\n\
                     sentinel current-epoch 7\n";
        let before = plain.render().unwrap() + state;
        let mut with_tls = plain.clone();
        let authorities = "/etc/ca.pem".into();
        with_tls.tls = Some(SentinelTls {
            only: false,
            file: "/etc/s.pem".into(),
            peers: PeerTls {
                authorities,
                client_file: "/etc/client.pem".into(),
                on: true,
            },
        });
        assert!(!SentinelSettings::lists_twice(&before));
        let announced = format!("{before}sentinel known-replica primary 10.0.0.2 6380\n");
        assert!(SentinelSettings::lists_twice(&announced));
        let after = with_tls.readdressed(&before).unwrap().unwrap();
        for expected in [
            "port 26379\n",
            "tls-port 26380\n",
            "tls-replication yes\n",
            "tls-ca-cert-file \"/etc/ca.pem\"\n",
            "sentinel announce-port 26380\n",
            "sentinel monitor primary 10.0.0.1 6380 2\n",
            "sentinel known-sentinel primary 10.0.0.2 26380 def\n",
            // Without a primary, it could not discover this replica again.
            "sentinel known-replica primary 10.0.0.2 6380\n",
            "sentinel current-epoch 7\n",
        ] {
            assert!(after.contains(expected), "{expected} {after}");
        }
        assert_eq!(with_tls.readdressed(&announced), Ok(Some(after.clone())));
        assert_eq!(with_tls.readdressed(&after), Ok(None));
        let back = plain.readdressed(&after).unwrap().unwrap();
        assert_eq!(back, before);
    }

    #[test]
    fn a_truncated_empty_or_foreign_file_is_not_used() {
        let rendered = settings("10.0.0.1").render().unwrap();
        let id = "a1".repeat(20);
        let epochs = format!(
            "sentinel myid {id}\nsentinel config-epoch primary 7\n\
             sentinel leader-epoch primary 8\nsentinel current-epoch 9\n"
        );
        let written = format!("{rendered}{epochs}");
        for (bytes, expected) in [
            (rendered.as_str(), true),
            (written.as_str(), true),
            ("", false),
            ("port 26379\n", false),
            // Sentinel writes this file when it starts with an empty one.
            (
                "port 26379\nuser default on nopass ~* &* +@all\nsentinel current-epoch 0\n",
                false,
            ),
            (&written[..written.len() - 1], false),
            (&written[..written.len() - 25], false),
            (&written.replace("sentinel monitor", "\0\0"), false),
            // The epoch is so high that votes do not count any more.
            (
                &written.replace("epoch 9", &format!("epoch {}", u64::MAX)),
                false,
            ),
        ] {
            assert_eq!(is_sentinels_own(bytes.as_bytes()), expected, "{bytes:?}");
        }
        assert!(!is_sentinels_own(b"\xff\xfe\n"));
        // Only the id and the epochs are kept from a damaged file.
        let damaged =
            format!("nonsense\nuser x on nopass\nsentinel myid short\n{epochs}{epochs}\0");
        let restored = settings("10.0.0.1")
            .restored(&damaged, 0, |_| true)
            .unwrap();
        assert!(restored.ends_with(&epochs), "{restored}");
        assert_eq!(restored.matches("sentinel myid").count(), 1);
        assert!(!restored.contains("nopass") && is_sentinels_own(restored.as_bytes()));
    }

    #[test]
    fn damaged_epochs_and_unknown_primaries_are_not_restored() {
        let settings = settings("10.0.0.1");
        let file = |host: &str, [config, leader, current]: [u64; 3]| {
            format!(
                "sentinel myid {}\nsentinel monitor primary {host} 6379 2\n\
                 sentinel config-epoch primary {config}\nsentinel leader-epoch primary {leader}\n\
                 sentinel current-epoch {current}\n",
                "a1".repeat(20)
            )
        };
        let damaged = [u64::MAX, EPOCH_MAX + 1, u64::MAX];
        for (host, epochs, begin, expected) in [
            ("10.0.0.2", [7, 8, 9], 0, vec!["7", "8", "9"]),
            ("10.0.0.2", [7, 8, 9], 9, vec!["9"]),
            ("10.0.0.2", damaged, 5, vec![]),
            ("10.0.0.2", [7, 8, u64::MAX], 0, vec!["7", "8"]),
            // Other Sentinels would adopt the unknown primary.
            ("10.0.0.200", [1000, 8, 1000], 0, vec!["8", "1000"]),
        ] {
            let text = file(host, epochs);
            let is_unit = |host: &str| host == "10.0.0.2";
            let restored = settings.restored(&text, begin, is_unit).unwrap();
            let first = settings.render().unwrap() + &epoch_lines(begin);
            let kept = restored.strip_prefix(&first).unwrap();
            let values: Vec<&str> = kept
                .lines()
                .filter(|line| line.contains("epoch"))
                .filter_map(|line| line.rsplit(' ').next())
                .collect();
            assert_eq!(values, expected, "{text}");
            assert!(kept.starts_with("sentinel myid "), "{kept}");
            assert!(is_sentinels_own(restored.as_bytes()), "{restored}");
        }
    }

    #[test]
    fn a_file_on_detached_storage_contains_no_passwords() {
        let settings = settings("10.0.0.1");
        let text = without_passwords(&settings.render().unwrap());
        for secret in settings.credentials.to_secret().into_values() {
            assert!(!text.contains(&secret));
        }
        assert!(is_sentinels_own(text.as_bytes()), "{text}");
    }

    #[test]
    fn primary_and_epoch_are_read_from_sentinels_file() {
        let initial = settings("10.0.0.1");
        assert_eq!(
            SentinelSettings::remembered(&initial.render().unwrap()),
            (Some("10.0.0.1".to_owned()), 0)
        );
        let text = initial.render().unwrap() + &epoch_lines(8);
        assert_eq!(SentinelSettings::remembered(&text).1, 8);
        let later = format!("{text}sentinel current-epoch 18446744073709551615\n");
        assert_eq!(SentinelSettings::remembered(&later).1, u64::MAX);
        assert_eq!(SentinelSettings::remembered("sentinel monitor"), (None, 0));
    }

    #[test]
    fn host_names_are_enabled_only_where_they_are_used() {
        for (host, named) in [
            ("10.0.0.1", false),
            ("fd00::1", false),
            ("valkey-0.m", true),
        ] {
            let text = settings(host).render().unwrap();
            assert_eq!(text.contains("resolve-hostnames yes"), named, "{host}");
            assert_eq!(text.contains("bind-source-addr"), !named, "{host}");
            assert!(
                text.contains(&format!("sentinel monitor primary {host} 6379 2\n")),
                "{text}"
            );
            assert!(
                text.contains("sentinel down-after-milliseconds primary 5000\n"),
                "{text}"
            );
        }
    }
}
