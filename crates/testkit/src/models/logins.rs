//! The passwords that processes accept, and those with which they log in to each other.

use valkey::InternalUser;

use super::cluster::Cluster;
use super::server::Host;
use super::settings::Users;

/// The passwords with which a Sentinel logs in. The models record them, but no connection depends on them.
#[derive(Debug, Clone, Default)]
pub struct Logins {
    /// `auth-pass`, for servers.
    pub servers: Option<String>,
    /// `sentinel-pass`, for other Sentinels.
    pub peers: Option<String>,
}

impl Cluster {
    /// Returns the users of the server of `name`; none if it does not run.
    pub fn server_users(&self, name: &str) -> &Users {
        &self.hosts[self.host(name)].server.users
    }

    /// Returns the password with which the server of `name` logs in to a primary.
    pub fn replication_password(&self, name: &str) -> &str {
        let settings = &self.hosts[self.host(name)].server.settings;
        settings.get("masterauth").unwrap_or_default()
    }

    /// Returns the users of the Sentinel of `name`, and the passwords with which it logs in.
    pub fn sentinel_logins(&self, name: &str) -> Option<(&Users, &Logins)> {
        let sentinel = self.hosts[self.host(name)].sentinel.as_deref()?;
        Some((&sentinel.users, &sentinel.logins))
    }

    /// Returns whether a primary accepts the password of a replica. One that was started without users asks for none.
    pub(super) fn admits(&self, primary: Host, replica: Host) -> bool {
        let (users, user) = (
            &self.hosts[primary].server.users,
            InternalUser::CharmedReplication.name(),
        );
        let password = self.hosts[replica].server.settings.get("masterauth");
        users.all().all(|(name, _)| name != user)
            || users.accepts(user, password.unwrap_or_default())
    }

    /// Changes the passwords with which a Sentinel logs in. It writes them to its file.
    pub(super) fn change_logins(&mut self, host: Host, change: impl FnOnce(&mut Logins)) {
        let machine = &mut self.hosts[host];
        let Some(sentinel) = machine.sentinel.as_deref_mut() else {
            return;
        };
        change(&mut sentinel.logins);
        if let Some(file) = machine
            .disk
            .sentinel
            .as_mut()
            .filter(|_| !machine.full_disk)
        {
            file.logins.clone_from(&sentinel.logins);
        }
    }
}
