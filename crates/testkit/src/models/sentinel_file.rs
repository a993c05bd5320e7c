//! Sentinel's configuration file as text: what the charm writes there, and what Sentinel adds.

use std::fmt::Write as _;

use valkey::limits::{MONITOR_NAME, SENTINEL_PORT, SERVER_PORT};

use super::cluster::Cluster;
use super::logins::Logins;
use super::sentinel::{FileGroup, SentinelFile};
use super::settings::Users;

/// Settings that Sentinel writes itself, once it has started.
const OWN: [&str; 10] = [
    "auth-pass",
    "sentinel-pass",
    "myid",
    "monitor",
    "down-after-milliseconds",
    "config-epoch",
    "leader-epoch",
    "current-epoch",
    "known-replica",
    "known-sentinel",
];

/// Returns the words of a line about one of [`OWN`], without `sentinel`.
fn own(line: &str) -> Option<Vec<&str>> {
    let words: Vec<&str> = line.strip_prefix("sentinel ")?.split(' ').collect();
    OWN.contains(&words[0]).then_some(words)
}

fn number<T: std::str::FromStr + Default>(word: &str) -> T {
    word.trim_matches('"').parse().unwrap_or_default()
}

impl Cluster {
    /// Starts Sentinel from its file and the file of its users.
    ///
    /// # Panics
    ///
    /// When the machine is off.
    pub fn start_sentinel_from(&mut self, name: &str, text: &str, users: &str) {
        let host = self.host(name);
        assert!(self.hosts[host].on, "{name} is off");
        let file = self.read_sentinel_file(text);
        self.hosts[host].disk.sentinel = Some(file);
        self.begin_sentinel(
            host,
            &super::api::SentinelStart {
                monitor: name.to_owned(),
                quorum: 1,
                fresh: false,
                epoch: 0,
            },
        );
        if let Some(sentinel) = &mut self.hosts[host].sentinel {
            sentinel.users = Users::read(users);
        }
    }

    fn read_sentinel_file(&mut self, text: &str) -> SentinelFile {
        let mut file = SentinelFile {
            id: self.random_id(),
            current_epoch: 0,
            group: None,
            logins: Logins::default(),
        };
        let down_after = 30_000;
        for words in text.lines().filter_map(own) {
            match words[..] {
                ["myid", id] => file.id = self.id_in(id),
                ["sentinel-pass", password] => file.logins.peers = Some(password.to_owned()),
                ["auth-pass", MONITOR_NAME, password] => {
                    file.logins.servers = Some(password.to_owned());
                }
                ["current-epoch", epoch] => file.current_epoch = number(epoch),
                ["monitor", MONITOR_NAME, primary, _, quorum] => {
                    file.group = Some(FileGroup {
                        primary: self.addr(primary.trim_matches('"')),
                        quorum: number(quorum),
                        down_after,
                        config_epoch: 0,
                        leader_epoch: 0,
                        replicas: Vec::new(),
                        others: Vec::new(),
                    });
                }
                _ => {}
            }
            let known = |all: &mut Self, host: &str| all.addr(host.trim_matches('"'));
            let Some(group) = &mut file.group else {
                continue;
            };
            match words[..] {
                ["down-after-milliseconds", MONITOR_NAME, time] => group.down_after = number(time),
                ["config-epoch", MONITOR_NAME, epoch] => group.config_epoch = number(epoch),
                ["leader-epoch", MONITOR_NAME, epoch] => group.leader_epoch = number(epoch),
                ["known-replica", MONITOR_NAME, host, _] => {
                    group.replicas.push(known(self, host));
                }
                ["known-sentinel", MONITOR_NAME, host, _, id] => {
                    let peer = (known(self, host), self.id_in(id));
                    group.others.push(peer);
                }
                _ => {}
            }
        }
        file
    }

    /// Returns Sentinel's file, given what the charm wrote there last.
    pub fn sentinel_file(&self, name: &str, written: &str) -> String {
        let Some(file) = &self.hosts[self.host(name)].disk.sentinel else {
            return written.to_owned();
        };
        let mut text = String::with_capacity(written.len() + 1_024);
        for line in written.lines().filter(|line| own(line).is_none()) {
            text.push_str(line);
            text.push('\n');
        }
        let mut add = |line: std::fmt::Arguments<'_>| {
            let written = writeln!(text, "sentinel {line}");
            debug_assert!(written.is_ok());
        };
        add(format_args!("myid {}", self.id_text(file.id)));
        if let Some(password) = &file.logins.peers {
            add(format_args!("sentinel-pass {password}"));
        }
        if let Some(group) = &file.group {
            let primary = &self.names[group.primary];
            add(format_args!(
                "monitor {MONITOR_NAME} {primary} {SERVER_PORT} {}",
                group.quorum
            ));
            if let Some(password) = &file.logins.servers {
                add(format_args!("auth-pass {MONITOR_NAME} {password}"));
            }
            for (setting, value) in [
                ("down-after-milliseconds", group.down_after),
                ("config-epoch", group.config_epoch),
                ("leader-epoch", group.leader_epoch),
            ] {
                add(format_args!("{setting} {MONITOR_NAME} {value}"));
            }
            for replica in &group.replicas {
                let host = &self.names[*replica];
                add(format_args!(
                    "known-replica {MONITOR_NAME} {host} {SERVER_PORT}"
                ));
            }
            for (addr, id) in &group.others {
                let (host, id) = (&self.names[*addr], self.id_text(*id));
                add(format_args!(
                    "known-sentinel {MONITOR_NAME} {host} {SENTINEL_PORT} {id}"
                ));
            }
        }
        add(format_args!("current-epoch {}", file.current_epoch));
        text
    }
}
