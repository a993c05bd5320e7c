//! Rendering of the configuration files and ACL files for servers and Sentinels.
//!
//! Values from outside are parsed and validated before they get here ([`Options`], [`crate::Endpoint`],
//! [`crate::Password`]). Paths are validated here. A value that could end its line or its quotes is an error; nothing
//! is escaped.

mod allowed;
mod budget;
mod clients;
mod further;
mod options;
mod sentinel;
mod server;
mod users;

use std::path::Path;

use crate::Endpoint;
use crate::limits::TCP_KEEPALIVE;

pub use allowed::{ALLOWED, Allowed};
pub use budget::Budget;
pub use clients::{
    InvalidResource, client_user, client_user_with_channels, declared_user,
    declared_user_with_channels, is_client_user, is_declared, open_default_user, request_id,
    sentinel_client_user, sentinel_declared_user, with_primary_commands,
};
pub use further::{FurtherSettings, module_path, modules_in};
pub use options::{
    EvictionPolicy, InvalidOption, LogLevel, MemoryLimit, Options, Persistence, max_lag_seconds,
    option_text,
};
pub use sentinel::{
    SentinelSettings, SentinelTls, epoch_lines, is_sentinels_own, without_passwords,
};
pub use server::{
    AFTER_SYNC, PeerTls, SERVE_STALE, ServerSettings, StartFrom, TLS_REPLICATION, databases_in,
    replica_buffer_bytes, tls_settings, without_tls,
};
pub(crate) use server::{BUFFER_LIMIT, SANITIZE, buffer_limits};
pub(crate) use users::without_default;
pub use users::{
    DEFAULT_USER, added_users, for_replay, has_role_rights, hashes_in, names_role_right,
    sentinel_users, server_users, user_in, with_added_users, without_role_rights,
};

/// Error for a setting that cannot be written to a configuration file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot write setting {name} to a configuration file: {reason}")]
pub struct InvalidSetting {
    /// Name of the setting.
    pub name: &'static str,
    /// Why its value is invalid. Never includes the value of a secret.
    pub reason: String,
}

/// Builds a configuration file line by line.
#[derive(Default)]
struct Lines(String);

impl Lines {
    /// Adds a setting whose value needs no quotes.
    fn add(&mut self, name: &str, value: impl std::fmt::Display) {
        self.0.push_str(name);
        self.0.push(' ');
        self.0.push_str(&value.to_string());
        self.0.push('\n');
    }

    /// Adds the settings for listening and connecting.
    fn add_network(&mut self, endpoint: &Endpoint, tls_only: bool) {
        self.add("port", if tls_only { 0 } else { endpoint.port() });
        // Listen on the unit's own address only, because several units may share a machine.
        self.add("bind", endpoint.host());
        if endpoint.address().is_some() {
            // Connect from the unit's own address, so that peers see it and not an address that the system chooses.
            // With a host name, only the system can choose.
            self.add("bind-source-addr", endpoint.host());
        }
        // Protected mode is not needed: the default user is disabled and all other users have passwords.
        self.add("protected-mode", "no");
        // The default is 300 s. A shorter interval detects dead clients and dead primaries sooner.
        self.add("tcp-keepalive", TCP_KEEPALIVE.as_secs());
    }

    /// Adds a setting whose value is a path, in quotes.
    fn add_path(&mut self, name: &'static str, path: &Path) -> Result<(), InvalidSetting> {
        let invalid = |reason: &str| InvalidSetting {
            name,
            reason: format!("{}: {reason}", path.display()),
        };
        let text = path
            .to_str()
            .ok_or_else(|| invalid("the path is not valid UTF-8"))?;
        if text.chars().any(|c| c.is_control() || "\"'\\".contains(c)) {
            return Err(invalid(
                "the path contains quotes, backslashes or control characters",
            ));
        }
        if !path.is_absolute() {
            return Err(invalid("the path is not absolute"));
        }
        self.add(name, format_args!("\"{text}\""));
        Ok(())
    }
}
