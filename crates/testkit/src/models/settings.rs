//! Settings and users of a process: what was set is what is told. Only passwords have an effect in the models.

use valkey::Password;

/// Settings that the charm asks for or changes, with what Valkey 8.0.1 has by default.
///
/// Those that the models live by are kept where they matter: see [`super::server::Server`].
const DEFAULTS: [(&str, &str); 27] = [
    ("appendfsync", "everysec"),
    ("cluster-announce-hostname", ""),
    ("cluster-announce-human-nodename", ""),
    ("no-appendfsync-on-rewrite", "no"),
    ("aof-timestamp-enabled", "no"),
    ("busy-reply-threshold", "5000"),
    ("client-output-buffer-limit", "slave 268435456 67108864 60"),
    ("databases", "16"),
    ("io-threads", "1"),
    ("loglevel", "notice"),
    ("masterauth", ""),
    ("maxclients", "10000"),
    ("maxmemory", "0"),
    ("maxmemory-clients", "0"),
    ("maxmemory-policy", "noeviction"),
    ("repl-backlog-size", "10485760"),
    ("replica-announce-ip", ""),
    ("replica-announce-port", "0"),
    ("replica-serve-stale-data", "yes"),
    ("save", "3600 1 300 100 60 10000"),
    ("timeout", "0"),
    ("masteruser", ""),
    ("propagation-error-behavior", "ignore"),
    ("repl-timeout", "60"),
    ("replica-read-only", "yes"),
    ("stop-writes-on-bgsave-error", "yes"),
    ("tls-replication", "no"),
];

/// What was set, by the place in [`DEFAULTS`].
#[derive(Debug, Clone, Default)]
pub struct Settings(Vec<(usize, String)>);

impl Settings {
    /// Makes settings that nobody has changed.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Returns a setting, or nothing if the models do not know it.
    pub fn get(&self, name: &str) -> Option<&str> {
        let place = place(name)?;
        let changed = self.0.iter().find(|(at, _)| *at == place);
        Some(changed.map_or(DEFAULTS[place].1, |(_, value)| value))
    }

    /// Changes a setting; returns false if the models do not know it.
    pub fn set(&mut self, name: &str, value: &str) -> bool {
        let Some(place) = place(name) else {
            return false;
        };
        self.0.retain(|(at, _)| *at != place);
        self.0.push((place, value.to_owned()));
        true
    }

    /// Returns all settings.
    pub fn all(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let names = DEFAULTS.iter().map(|(name, _)| *name);
        names.filter_map(|name| Some((name, self.get(name)?)))
    }
}

fn place(name: &str) -> Option<usize> {
    DEFAULTS.iter().position(|(known, _)| *known == name)
}

/// Users with their rules, by name, as a file of users has them.
#[derive(Debug, Clone, Default)]
pub struct Users(Vec<(String, String)>);

impl Users {
    /// Makes a list without anybody.
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Reads a file of users.
    pub fn read(file: &str) -> Self {
        let mut users = Self::new();
        for line in file.lines() {
            if let Some((name, rules)) = line
                .strip_prefix("user ")
                .map(|rest| rest.split_once(' ').unwrap_or((rest, "")))
            {
                users.set(name, rules.to_owned());
            }
        }
        users
    }

    /// Makes a user, or replaces its rules.
    pub fn set(&mut self, name: &str, rules: String) {
        match self.0.iter_mut().find(|(known, _)| known == name) {
            Some((_, known)) => *known = rules,
            None => self.0.push((name.to_owned(), rules)),
        }
    }

    /// Deletes a user; returns whether there was one.
    pub fn delete(&mut self, name: &str) -> bool {
        let before = self.0.len();
        self.0.retain(|(known, _)| known != name);
        self.0.len() < before
    }

    /// Returns the hashes of the passwords with which a user can log in.
    pub fn hashes(&self, name: &str) -> Vec<&str> {
        let rules = self.all().find(|(known, _)| *known == name);
        let rules = rules.map_or("", |(_, rules)| rules);
        if !rules.split(' ').any(|rule| rule == "on") {
            return Vec::new();
        }
        rules
            .split(' ')
            .filter_map(|rule| rule.strip_prefix('#'))
            .collect()
    }

    /// Returns whether a user can log in with a password.
    pub fn accepts(&self, name: &str, password: &str) -> bool {
        Password::new(password)
            .is_ok_and(|it| self.hashes(name).contains(&it.sha256_hex().as_str()))
    }

    /// Returns names and rules.
    pub fn all(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .map(|(name, rules)| (name.as_str(), rules.as_str()))
    }
}
