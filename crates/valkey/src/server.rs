//! Client for one valkey-server, logged in as the charm.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use redis::cmd;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::configuration::{BUFFER_LIMIT, TLS_REPLICATION, buffer_limits};
use crate::connection::{Connection, list_of, pairs_of, text_of};
use crate::limits::{CLIENT_LIST_BYTES_MAX, COMMAND_TIMEOUT, SHUTDOWN_RETRY};
use crate::server_info::RoleReply;
use crate::{Endpoint, InternalUser, Password, ServerInfo, ValkeyError};

/// Whether a server saves its data set when it stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ShutdownSave {
    /// Write a final snapshot. The shutdown fails if the snapshot fails.
    Save,
    /// Leave the files as they are.
    NoSave,
}

/// A connection to one valkey-server. Every command has a timeout.
#[derive(Clone)]
pub struct ServerClient {
    connection: Connection,
}

impl ServerClient {
    /// Connects to a server and logs in.
    ///
    /// # Errors
    ///
    /// [`ValkeyError::Unreachable`] if there is no connection within `CONNECT_TIMEOUT`, [`ValkeyError::Auth`] if the
    /// user name or password is rejected.
    pub async fn connect(
        endpoint: &Endpoint,
        user: InternalUser,
        password: &Password,
    ) -> Result<Self, ValkeyError> {
        Ok(Self {
            connection: Connection::open(endpoint, user.name(), password).await?,
        })
    }

    /// Returns the address of the server.
    #[must_use]
    pub const fn endpoint(&self) -> &Endpoint {
        self.connection.endpoint()
    }

    pub(super) const fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Checks that the server answers. A server that is loading its data set answers with an error.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn ping(&self) -> Result<(), ValkeyError> {
        self.connection.ask("PING", &cmd("PING")).await.map(drop)
    }

    /// Reads the server's information about itself. This also works while it is loading its data set.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`]; [`ValkeyError::Shape`] if the reply has no role.
    pub async fn info(&self) -> Result<ServerInfo, ValkeyError> {
        let mut info = cmd("INFO");
        info.arg(&[
            "server",
            "clients",
            "memory",
            "persistence",
            "stats",
            "replication",
        ]);
        self.read_info(&info).await
    }

    /// Reads only the replication section, which is the cheapest way to poll a server.
    ///
    /// # Errors
    ///
    /// As [`ServerClient::info`].
    pub async fn replication(&self) -> Result<ServerInfo, ValkeyError> {
        self.read_info(cmd("INFO").arg("replication")).await
    }

    /// Reads the server's information with all counters. Returns the reply, too, which has more than is parsed.
    ///
    /// # Errors
    ///
    /// As [`ServerClient::info`].
    pub async fn statistics(&self) -> Result<(ServerInfo, String), ValkeyError> {
        let mut info = cmd("INFO");
        info.arg(&["default", "commandstats"]);
        let text = self.connection.ask_text("INFO", &info).await?;
        Ok((self.parse_info(&text)?, text))
    }

    async fn read_info(&self, info: &redis::Cmd) -> Result<ServerInfo, ValkeyError> {
        self.parse_info(&self.connection.ask_text("INFO", info).await?)
    }

    fn parse_info(&self, text: &str) -> Result<ServerInfo, ValkeyError> {
        ServerInfo::parse(text)
            .ok_or_else(|| self.connection.misfit("INFO", "the reply has no role"))
    }

    /// Keeps this connection open when clients together exceed the memory for their buffers.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn exempt_from_eviction(&self) -> Result<(), ValkeyError> {
        self.connection.exempt_from_eviction().await
    }

    /// Starts a rewrite of the append-only file.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`], also if one is running.
    pub async fn rewrite_log(&self) -> Result<(), ValkeyError> {
        self.connection
            .ask("BGREWRITEAOF", &cmd("BGREWRITEAOF"))
            .await
            .map(drop)
    }

    /// Reads the role of the server.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn role(&self) -> Result<RoleReply, ValkeyError> {
        let value = self.connection.ask("ROLE", &cmd("ROLE")).await?;
        RoleReply::parse(&value)
            .ok_or_else(|| self.connection.misfit("ROLE", "not the role of a server"))
    }

    /// Reads settings. Settings that this version does not have are missing in the result. The limit for the output
    /// buffers of each class of clients is a setting of its own.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn config_get(
        &self,
        names: &[&str],
    ) -> Result<BTreeMap<String, String>, ValkeyError> {
        let value = self
            .connection
            .ask("CONFIG GET", cmd("CONFIG").arg("GET").arg(names))
            .await?;
        let mut settings: BTreeMap<String, String> = pairs_of(&value).into_iter().collect();
        if let Some(classes) = settings.remove(BUFFER_LIMIT) {
            settings.extend(buffer_limits(&classes));
        }
        Ok(settings)
    }

    /// Returns all sections of `INFO` as the server writes them.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn info_text(&self) -> Result<String, ValkeyError> {
        self.connection
            .ask_text("INFO", cmd("INFO").arg("everything"))
            .await
    }

    /// Changes settings at run time: either all of them or none.
    ///
    /// # Errors
    ///
    /// [`ValkeyError::Refused`] if a name is unknown or a value is invalid; then nothing changes.
    pub async fn config_set(&self, settings: &[(&str, &str)]) -> Result<(), ValkeyError> {
        if settings.is_empty() {
            return Ok(());
        }
        let mut set = cmd("CONFIG");
        set.arg("SET");
        for (name, value) in settings {
            // The name of a buffer limit may include the class of clients, which belongs to its value.
            match name.split_once(' ') {
                Some((name, class)) => set.arg(name).arg(format!("{class} {value}")),
                None => set.arg(name).arg(value),
            };
        }
        self.connection.ask("CONFIG SET", &set).await.map(drop)
    }

    /// Makes the server a replica of `primary`, or a primary if that is `None`.
    ///
    /// A full synchronisation replaces the server's data set. The caller has to make sure that this loses nothing.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn replicaof(&self, primary: Option<&Endpoint>) -> Result<(), ValkeyError> {
        let mut replicaof = cmd("REPLICAOF");
        match primary {
            Some(primary) => {
                let own = self.config_get(&[TLS_REPLICATION]).await?;
                let tls = own.get(TLS_REPLICATION).is_some_and(|value| value == "yes");
                let port = primary.as_primary_of(self.endpoint(), tls).port();
                replicaof.arg(primary.host()).arg(port)
            }
            None => replicaof.arg("NO").arg("ONE"),
        };
        self.connection.ask("REPLICAOF", &replicaof).await.map(drop)
    }

    /// Resumes writes if their pause is over. By itself, the server checks that only ten times a second.
    ///
    /// Unlike [`ServerClient::client_unpause`], this does not end a longer pause that somebody else relies on.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn end_expired_pause(&self) -> Result<(), ValkeyError> {
        let mut pause = cmd("CLIENT");
        pause.arg(&["PAUSE", "0", "WRITE"]);
        self.connection.ask("CLIENT PAUSE", &pause).await.map(drop)
    }

    /// Pauses writes of all clients for `at_most`. Reads continue.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn client_pause_write(&self, at_most: Duration) -> Result<(), ValkeyError> {
        let mut pause = cmd("CLIENT");
        pause.arg("PAUSE").arg(millis(at_most)).arg("WRITE");
        self.connection.ask("CLIENT PAUSE", &pause).await.map(drop)
    }

    /// Resumes paused clients.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn client_unpause(&self) -> Result<(), ValkeyError> {
        self.connection
            .ask("CLIENT UNPAUSE", cmd("CLIENT").arg("UNPAUSE"))
            .await
            .map(drop)
    }

    /// Starts the server's own planned failover to one of its replicas. `target` has the port that the replica announces.
    ///
    /// The command returns immediately. The server pauses writes, waits at most `within` until the target is in sync,
    /// and aborts the failover if that does not happen. [`ServerInfo::failover`] shows the progress.
    ///
    /// # Errors
    ///
    /// [`ValkeyError::Refused`] if the target is not an online replica or a failover is already in progress.
    pub async fn failover_to(
        &self,
        target: &Endpoint,
        within: Duration,
    ) -> Result<(), ValkeyError> {
        let mut failover = cmd("FAILOVER");
        failover.arg("TO").arg(target.host()).arg(target.port());
        failover.arg("TIMEOUT").arg(millis(within));
        self.connection.ask("FAILOVER", &failover).await.map(drop)
    }

    /// Aborts the server's own planned failover. Does nothing if none is in progress.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn failover_abort(&self) -> Result<(), ValkeyError> {
        match self
            .connection
            .ask("FAILOVER ABORT", cmd("FAILOVER").arg("ABORT"))
            .await
        {
            Err(err)
                if err
                    .refusal()
                    .is_some_and(|t| t.contains("No failover in progress")) =>
            {
                Ok(())
            }
            other => other.map(drop),
        }
    }

    /// Waits at most `within` until `replicas` have acknowledged the last write of this connection.
    ///
    /// Returns the number of replicas that acknowledged it.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn wait_replicas(&self, replicas: u64, within: Duration) -> Result<u64, ValkeyError> {
        let mut wait = cmd("WAIT");
        wait.arg(replicas).arg(millis(within));
        let seen = self
            .connection
            .ask_number("WAIT", &wait, within + COMMAND_TIMEOUT)
            .await?;
        Ok(u64::try_from(seen).unwrap_or(0))
    }

    /// Ends the script or function that keeps the server busy.
    ///
    /// # Errors
    ///
    /// [`ValkeyError::Refused`] if none runs, or if it has written.
    pub async fn kill_script(&self) -> Result<(), ValkeyError> {
        match self
            .connection
            .ask("SCRIPT KILL", cmd("SCRIPT").arg("KILL"))
            .await
        {
            Err(err) if err.is_busy() => self
                .connection
                .ask("FUNCTION KILL", cmd("FUNCTION").arg("KILL"))
                .await
                .map(drop),
            other => other.map(drop),
        }
    }

    /// Applies an ACL file to the running server without closing connections.
    ///
    /// Users that the file does not name are deleted. The caller has to write the file too, for the next start. This
    /// does not use `ACL LOAD`, because that crashes Valkey 8.0.1 on a replica.
    ///
    /// # Errors
    ///
    /// [`ValkeyError::Refused`] if a rule is invalid. The users before it are already changed; it is safe to call
    /// this again.
    pub async fn apply_users(&self, file: &str) -> Result<(), ValkeyError> {
        self.connection.apply_users(file).await
    }

    /// Applies an ACL file to the users that it names. Other users stay as they are.
    ///
    /// # Errors
    ///
    /// As [`Self::apply_users`].
    pub async fn set_users(&self, file: &str) -> Result<(), ValkeyError> {
        // The rest of the append-only file needs the rights that `default` has now.
        let others = crate::configuration::without_default(file);
        let replays = others != file && self.info().await?.loading.is_some();
        let file = if replays { &others } else { file };
        self.connection.set_users(file).await.map(drop)
    }

    /// Returns the commands that Sentinel needs but its user may not run.
    ///
    /// The check uses `ACL DRYRUN`. Without it, a missing permission would only show during a failover.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn sentinel_rights_missing(&self) -> Result<Vec<String>, ValkeyError> {
        let mut missing = Vec::new();
        for command in SENTINEL_COMMANDS {
            let mut dry = cmd("ACL");
            dry.arg("DRYRUN")
                .arg(InternalUser::CharmedSentinelValkey.name())
                .arg(*command);
            match self.connection.ask_text("ACL DRYRUN", &dry).await {
                Ok(text) if text == "OK" => {}
                Ok(text) => missing.push(text),
                // Sentinel cannot depend on a command that this version does not have.
                Err(err) if err.refusal().is_some_and(|text| text.contains("not found")) => {}
                Err(err) => return Err(err),
            }
        }
        Ok(missing)
    }

    /// Starts a snapshot in the background. Does nothing if one is already in progress.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn bgsave(&self) -> Result<(), ValkeyError> {
        match self
            .connection
            .ask("BGSAVE", cmd("BGSAVE").arg("SCHEDULE"))
            .await
        {
            Err(err)
                if err
                    .refusal()
                    .is_some_and(|t| t.contains("already in progress")) =>
            {
                Ok(())
            }
            other => other.map(drop),
        }
    }

    /// Returns the time of the last snapshot in Unix seconds.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn lastsave(&self) -> Result<u64, ValkeyError> {
        let at = self
            .connection
            .ask_number("LASTSAVE", &cmd("LASTSAVE"), COMMAND_TIMEOUT)
            .await?;
        Ok(u64::try_from(at).unwrap_or(0))
    }

    /// Stops the server. Waits at most `within` for its replicas to catch up and its data to be saved.
    ///
    /// The server confirms the shutdown by closing the connection. After a full synchronisation it refuses to stop
    /// until it has rewritten its append-only file; then this function retries.
    ///
    /// # Errors
    ///
    /// [`ValkeyError::Refused`] if the server does not stop, for example because the snapshot failed;
    /// [`ValkeyError::Timeout`] if it is still stopping.
    pub async fn shutdown(&self, save: ShutdownSave, within: Duration) -> Result<(), ValkeyError> {
        let how = match save {
            ShutdownSave::Save => "SAVE",
            ShutdownSave::NoSave => "NOSAVE",
        };
        let start = Instant::now();
        let mut seen_idle = false;
        loop {
            let left = within.saturating_sub(start.elapsed());
            let asked = self
                .connection
                .ask_within("SHUTDOWN", cmd("SHUTDOWN").arg(how), left)
                .await;
            match asked {
                Ok(_) | Err(ValkeyError::Unreachable { .. }) => return Ok(()),
                Err(err) if err.refusal().is_none() || start.elapsed() >= within => {
                    return Err(err);
                }
                Err(err) => {
                    let info = self.info().await;
                    let busy = info.is_ok_and(|info| info.persistence.aof_rewrite_in_progress);
                    // The rewrite may have finished right after the server refused.
                    if !busy && seen_idle {
                        return Err(err);
                    }
                    seen_idle = !busy;
                    sleep(SHUTDOWN_RETRY).await;
                }
            }
        }
    }

    /// Closes the connections of all users except the charm's internal users.
    ///
    /// After a demotion these clients would otherwise continue to read from the replica as if it were the primary.
    /// Returns the number of closed connections, at most [`CLIENTS_KILLED_MAX`](crate::limits::CLIENTS_KILLED_MAX).
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn kill_clients(&self) -> Result<usize, ValkeyError> {
        let text = self.client_list().await?;
        let ids: Vec<u64> = text.lines().filter_map(external_client).collect();
        let killed = self.connection.kill(&ids).await?;
        Ok(usize::try_from(killed).unwrap_or(usize::MAX))
    }

    /// Returns the users that are connected, except the charm's own, each with the addresses from which they are.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn client_origins(&self) -> Result<BTreeSet<(String, IpAddr)>, ValkeyError> {
        let origin = |line: &str| {
            let address: SocketAddr = field_of(line, "addr")?.parse().ok()?;
            Some((field_of(line, "user")?.to_owned(), address.ip()))
        };
        let text = self.client_list().await?;
        let external = text.lines().filter(|line| external_client(line).is_some());
        Ok(external.filter_map(origin).collect())
    }

    async fn client_list(&self) -> Result<String, ValkeyError> {
        let mut list = cmd("CLIENT");
        list.arg("LIST").arg("TYPE").arg("normal");
        self.connection.expect_long_answer(CLIENT_LIST_BYTES_MAX);
        self.connection.ask_text("CLIENT LIST", &list).await
    }

    /// Closes a replica's connection to its primary.
    ///
    /// The replica reconnects, announces itself again and resumes where it was. A primary has no such connection.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn reconnect_to_primary(&self) -> Result<(), ValkeyError> {
        let mut kill = cmd("CLIENT");
        kill.arg("KILL").arg("TYPE").arg("master");
        self.connection.ask("CLIENT KILL", &kill).await.map(drop)
    }

    /// Returns the number of keys in all databases.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn key_count(&self) -> Result<u64, ValkeyError> {
        let databases = self.keyspace().await?;
        Ok(databases.into_values().fold(0, u64::saturating_add))
    }

    /// Returns the number of keys in each database that has some.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn keyspace(&self) -> Result<BTreeMap<u32, u64>, ValkeyError> {
        let text = self
            .connection
            .ask_text("INFO", cmd("INFO").arg("keyspace"))
            .await?;
        let keys = |line: &str| {
            let (database, counts) = line.strip_prefix("db")?.split_once(":keys=")?;
            Some((
                database.parse().ok()?,
                counts.split(',').next()?.parse().ok()?,
            ))
        };
        Ok(text.lines().filter_map(keys).collect())
    }

    /// Returns the number of databases.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn databases(&self) -> Result<u32, ValkeyError> {
        let found = self.config_get(&["databases"]).await?;
        let number = found.get("databases").and_then(|it| it.parse().ok());
        number.ok_or_else(|| {
            self.connection
                .misfit("CONFIG GET", "no number of databases")
        })
    }

    /// Returns how many bytes a replica may be behind before the server disconnects it; `None` without a limit.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn replica_buffer_bytes(&self) -> Result<Option<u64>, ValkeyError> {
        let found = self.config_get(&[BUFFER_LIMIT]).await?;
        let bytes = found
            .get(BUFFER_LIMIT)
            .and_then(|it| it.split(' ').nth(1)?.parse().ok());
        Ok(bytes.filter(|bytes| *bytes > 0))
    }

    /// Returns all users with their rules, in the format of an ACL file.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn acl_list(&self) -> Result<String, ValkeyError> {
        self.connection.acl_list().await
    }

    /// Deletes a user and closes its connections.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn delete_user(&self, name: &str) -> Result<(), ValkeyError> {
        self.connection
            .ask("ACL DELUSER", cmd("ACL").arg("DELUSER").arg(name))
            .await
            .map(drop)
    }

    /// Returns the names of all users.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn acl_users(&self) -> Result<Vec<String>, ValkeyError> {
        let value = self
            .connection
            .ask("ACL USERS", cmd("ACL").arg("USERS"))
            .await?;
        Ok(list_of(&value).iter().filter_map(text_of).collect())
    }
}

/// All commands that a Sentinel sends to a server, with valid arguments.
const SENTINEL_COMMANDS: &[&[&str]] = &[
    &["PING"],
    &["INFO"],
    &["SUBSCRIBE", "__sentinel__:hello"],
    &["PUBLISH", "__sentinel__:hello", "x"],
    &["REPLICAOF", "NO", "ONE"],
    &["SLAVEOF", "NO", "ONE"],
    &["CONFIG", "REWRITE"],
    &["CLIENT", "KILL", "TYPE", "normal"],
    &["CLIENT", "SETNAME", "x"],
    &["SCRIPT", "KILL"],
    &["FAILOVER"],
    &["MULTI"],
    &["EXEC"],
];

/// Returns the client id in a line of `CLIENT LIST`, or `None` if the client is an internal user.
fn external_client(line: &str) -> Option<u64> {
    let own = field_of(line, "user").is_some_and(|user| user.starts_with("charmed-"));
    field_of(line, "id").filter(|_| !own)?.parse().ok()
}

fn field_of<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ')
        .find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

/// Returns a duration in milliseconds, at least 1, because the server reads 0 as "no limit".
pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis())
        .unwrap_or(u64::MAX)
        .clamp(1, i64::MAX.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_of_internal_users_are_not_closed() {
        for (line, expected) in [
            ("id=7 addr=1.2.3.4:5 user=relation-1 cmd=get", Some(7)),
            (
                "id=8 addr=1.2.3.4:5 user=charmed-sentinel-valkey cmd=ping",
                None,
            ),
            ("id=9 addr=1.2.3.4:5", Some(9)),
            ("id=x user=app", None),
            ("", None),
        ] {
            assert_eq!(external_client(line), expected, "{line}");
        }
    }
}
