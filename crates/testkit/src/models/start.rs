//! Starting a server from the files that the charm writes.

use super::cluster::Cluster;
use super::server::Server;
use super::settings::Users;

impl Cluster {
    /// Starts the server with its settings and users, as `valkey-server` reads them from its files.
    ///
    /// Its data set comes from the append-only file if that is on, else from the snapshot.
    ///
    /// # Panics
    ///
    /// As [`Self::start_server`], and when a number among the settings is none.
    pub fn start_server_from(&mut self, name: &str, settings: &str, users: &str) {
        let mut server = Server {
            priority: 100,
            max_lag: 10_000,
            users: Users::read(users),
            ..Server::stopped()
        };
        let mut follow = None;
        let number = |text: &str| text.parse::<u64>().expect("a setting is a number");
        for line in settings.lines() {
            let (name, value) = line.split_once(' ').unwrap_or((line, ""));
            let value = value.trim_matches('"');
            match name {
                "replicaof" => follow = value.split(' ').next(),
                "replica-priority" => server.priority = number(value),
                "min-replicas-to-write" => server.min_replicas = number(value),
                "min-replicas-max-lag" => server.max_lag = number(value) * 1_000,
                "appendonly" => server.append_only = value == "yes",
                "primaryauth" => {
                    server.settings.set("masterauth", value);
                }
                "primaryuser" => {
                    server.settings.set("masteruser", value);
                }
                // What the models do not know changes nothing in them.
                _ => {
                    server.settings.set(name, value);
                }
            }
        }
        let from_snapshot = !server.append_only;
        self.begin_server(name, server, follow, from_snapshot);
    }
}
