//! Limits client connections, so that the charm can always connect to a server or Sentinel.
//!
//! Servers and Sentinels accept a fixed number of connections from all clients together. Applications that leak
//! connections, or clients without a password, could lock out the charm, the replicas and the other Sentinels.
//! Therefore the limit is [`CLIENTS_RESERVED`] higher than the number of client connections that is configured, and
//! the charm closes client connections above that number. It uses a connection that stays open.

use std::cmp::Reverse;

use futures::future::join_all;
use redis::cmd;
use serde::Serialize;
use tokio::time::Instant;

use crate::connection::{Connection, list_of, text_of};
use crate::fields::Fields;
use crate::limits::{
    CHARM_IDLE_MAX, CLIENT_LIST_BYTES_MAX, CLIENTS_KILLED_AT_ONCE, CLIENTS_KILLED_MAX,
    CLIENTS_RESERVED, COMMAND_TIMEOUT, LOGIN_LIMIT, LOGIN_LIMIT_PRESSED, UNREAD_BYTES_MAX,
};
use crate::{SentinelClient, ServerClient, ValkeyError};

/// Number and limit of the connections of a server or Sentinel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Connections {
    /// Open connections, without those of replicas.
    pub open: u64,
    /// Maximum number of connections.
    pub max: u64,
    /// Largest amount of unread replies that one client recently had, in bytes.
    pub unread_bytes: u64,
}

impl Connections {
    /// Parses the reply to `INFO clients`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::read(&Fields::of_lines(text))
    }

    /// As [`Self::parse`], where the lines were taken apart already.
    pub(super) fn read(fields: &Fields<'_>) -> Option<Self> {
        let number = |name: &str| fields.get(name)?.trim().parse().ok();
        Some(Self {
            open: number("connected_clients")?,
            max: number("maxclients")?,
            unread_bytes: number("client_recent_max_output_buffer").unwrap_or(0),
        })
    }

    /// Returns how many connections are available to clients. The rest is reserved for the charm.
    #[must_use]
    pub const fn for_clients(self) -> u64 {
        // The limit is lower than configured if the process may only open few files.
        let half = self.max / 2;
        let rest = self.max.saturating_sub(CLIENTS_RESERVED as u64);
        if rest > half { rest } else { half }
    }

    /// Returns whether the server may be under attack, so that clients get less time to log in.
    const fn is_under_pressure(self) -> bool {
        self.is_full() || self.unread_bytes >= UNREAD_BYTES_MAX
    }

    /// Returns whether clients use all connections that are available to them.
    #[must_use]
    pub const fn is_full(self) -> bool {
        self.open >= self.for_clients()
    }
}

/// Result of one check of the connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RoomReport {
    /// Number of closed connections.
    pub ended: u64,
    /// Whether clients used all connections available to them.
    pub full: bool,
}

/// Keeps connections available on one server or Sentinel.
pub struct Room {
    connection: Connection,
    /// Connections of the charm, the Sentinels and the replicas at the last count.
    own: u64,
    /// Whether the server can close connections by age. Requires version 8.0.
    can_close_by_age: bool,
    /// Time of the last `CLIENT LIST`.
    last_listed: Option<Instant>,
}

impl Room {
    /// Creates a `Room` for the server of `client`.
    #[must_use]
    pub fn of_server(client: &ServerClient) -> Self {
        Self::new(client.connection().clone())
    }

    /// Creates a `Room` for the Sentinel of `client`.
    #[must_use]
    pub fn of_sentinel(client: &SentinelClient) -> Self {
        Self::new(client.connection().clone())
    }

    const fn new(connection: Connection) -> Self {
        Self {
            connection,
            own: 0,
            can_close_by_age: true,
            last_listed: None,
        }
    }

    /// Closes connections that take too long to log in, and client connections above their limit.
    ///
    /// This costs the server a sixth of a millisecond with 10,000 connections. `CLIENT LIST` takes 40 ms, so it only
    /// runs when there are too many connections, and every [`LOGIN_LIMIT`] on servers that cannot close connections
    /// by age.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn keep(&mut self) -> Result<RoomReport, ValkeyError> {
        let before = self.connection.connections().await?;
        let full = before.is_full();
        let login_required = self.default_user_is_disabled().await?;
        let mut ended = 0;
        if login_required && self.can_close_by_age {
            let limit = if before.is_under_pressure() {
                LOGIN_LIMIT_PRESSED
            } else {
                LOGIN_LIMIT
            };
            ended = self.close_by_age(limit.as_secs()).await?;
        }
        let left = before.open.saturating_sub(ended);
        let room = before.for_clients();
        let list_is_due = login_required
            && !self.can_close_by_age
            && is_due(before.is_under_pressure(), self.last_listed);
        if left.saturating_sub(self.own) > room || list_is_due {
            self.last_listed = Some(Instant::now());
            self.connection.expect_long_answer(CLIENT_LIST_BYTES_MAX);
            let text = self
                .connection
                .ask_text("CLIENT LIST", cmd("CLIENT").arg("LIST"))
                .await?;
            let clients: Vec<Client> = text
                .lines()
                .filter_map(|it| Client::of(it, login_required))
                .collect();
            self.own = left.saturating_sub(u64::try_from(clients.len()).unwrap_or(u64::MAX));
            let surplus = surplus(clients, usize::try_from(room).unwrap_or(usize::MAX));
            ended += self.connection.kill(&surplus).await?;
        }
        Ok(RoomReport { ended, full })
    }

    /// Returns whether the default user is disabled. Then a connection that has not logged in is of no use to
    /// anybody.
    async fn default_user_is_disabled(&self) -> Result<bool, ValkeyError> {
        let user = self
            .connection
            .ask("ACL GETUSER", cmd("ACL").arg("GETUSER").arg("default"))
            .await?;
        let mut parts = list_of(&user).iter();
        let flags = parts.find(|part| !list_of(part).is_empty());
        let flags = flags.map(list_of).unwrap_or_default();
        Ok(flags
            .iter()
            .any(|flag| text_of(flag).as_deref() == Some("off")))
    }

    /// Closes connections that are older than `seconds` and have not logged in.
    async fn close_by_age(&mut self, seconds: u64) -> Result<u64, ValkeyError> {
        let mut kill = cmd("CLIENT");
        kill.arg("KILL").arg("TYPE").arg("normal");
        kill.arg("USER").arg("default").arg("MAXAGE").arg(seconds);
        match self
            .connection
            .ask_number("CLIENT KILL", &kill, COMMAND_TIMEOUT)
            .await
        {
            Ok(ended) => Ok(u64::try_from(ended).unwrap_or(0)),
            Err(error) if error.refusal().is_some() => {
                self.can_close_by_age = false;
                Ok(0)
            }
            Err(error) => Err(error),
        }
    }
}

impl Connection {
    /// Returns number and limit of the connections.
    pub(super) async fn connections(&self) -> Result<Connections, ValkeyError> {
        let text = self.ask_text("INFO", cmd("INFO").arg("clients")).await?;
        Connections::parse(&text)
            .ok_or_else(|| self.misfit("INFO", "the reply has no number of clients"))
    }

    /// Closes at most [`CLIENTS_KILLED_MAX`] connections by their ids. Returns how many were still open.
    pub(super) async fn kill(&self, ids: &[u64]) -> Result<u64, ValkeyError> {
        let mut killed = 0;
        let ids = &ids[..ids.len().min(CLIENTS_KILLED_MAX)];
        for some in ids.chunks(CLIENTS_KILLED_AT_ONCE) {
            let counts = join_all(some.iter().map(|id| async move {
                let mut kill = cmd("CLIENT");
                kill.arg("KILL").arg("ID").arg(*id);
                self.ask_number("CLIENT KILL", &kill, COMMAND_TIMEOUT).await
            }));
            for count in counts.await {
                killed += u64::try_from(count?).unwrap_or(0);
            }
        }
        Ok(killed)
    }
}

/// A client connection in `CLIENT LIST`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Client {
    id: u64,
    /// Age in seconds if the client has not logged in.
    unauthenticated_for_s: Option<u64>,
    /// Seconds since the client last sent a command. 0 in a subscription or a blocking command.
    idle_s: u64,
}

impl Client {
    /// Parses a line. Returns `None` for connections of the charm, a Sentinel or a replica.
    ///
    /// `login_required` says whether the default user is disabled.
    fn of(line: &str, login_required: bool) -> Option<Self> {
        let field = |name: &str| {
            line.split(' ')
                .find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
        };
        let number = |name: &str| field(name)?.parse::<u64>().ok();
        let user = field("user").unwrap_or_default();
        let flags = field("flags").unwrap_or_default();
        // Subscribers and clients in a blocking command are idle while they wait.
        let waits = flags.contains(['P', 'b', 'O']);
        let idle_s = if waits { 0 } else { number("idle")? };
        let internal = match user {
            "charmed-replication" | "charmed-sentinel-valkey" | "charmed-sentinel-peers" => true,
            // Administrators also log in as the charm and may leave a connection open.
            _ => user.starts_with("charmed-") && idle_s < CHARM_IDLE_MAX.as_secs(),
        };
        if internal || flags.contains(['S', 'M']) {
            return None;
        }
        let unauthenticated = login_required && user == "default";
        Some(Self {
            id: number("id")?,
            unauthenticated_for_s: if unauthenticated { number("age") } else { None },
            idle_s,
        })
    }
}

/// Returns whether it is time to list the connections of a server that cannot close them by age.
fn is_due(under_pressure: bool, last_listed: Option<Instant>) -> bool {
    under_pressure || last_listed.is_none_or(|at| at.elapsed() >= LOGIN_LIMIT)
}

/// Returns the connections to close: those that take too long to log in, and those above `room`.
///
/// Of the latter, clients that have not logged in go first, then those that have been idle for the longest time, then
/// the newest.
fn surplus(mut clients: Vec<Client>, room: usize) -> Vec<u64> {
    clients.sort_by_key(|it| {
        (
            it.unauthenticated_for_s.is_none(),
            Reverse(it.idle_s),
            Reverse(it.id),
        )
    });
    let beyond = clients.len().saturating_sub(room);
    let late = |it: &Client| {
        it.unauthenticated_for_s
            .is_some_and(|age| age >= LOGIN_LIMIT.as_secs())
    };
    clients
        .iter()
        .enumerate()
        .filter(|(at, client)| *at < beyond || late(client))
        .map(|(_, client)| client.id)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_for_clients_exclude_the_reserved_ones() {
        for (open, max, room, full) in [
            (10, 10_128, 10_000, false),
            (10_000, 10_128, 10_000, true),
            (9, 138, 69, false),
            (0, 0, 0, true),
        ] {
            let text = format!("# Clients\r\nconnected_clients:{open}\r\nmaxclients:{max}\r\n");
            let found = Connections::parse(&text).unwrap();
            assert_eq!(
                (found.for_clients(), found.is_full()),
                (room, full),
                "{text}"
            );
        }
        assert_eq!(Connections::parse("connected_clients:1\r\n"), None);
    }

    #[test]
    fn connections_are_listed_rarely_unless_the_server_is_under_pressure() {
        let now = Instant::now();
        let long_ago = now.checked_sub(LOGIN_LIMIT);
        assert!(is_due(false, None) && is_due(false, long_ago) && is_due(true, Some(now)));
        assert!(!is_due(false, Some(now)));
    }

    #[test]
    fn idle_clients_are_closed_first_and_internal_connections_never() {
        let list = "id=1 age=99 idle=90 flags=N user=app\n\
            id=2 age=99 idle=0 flags=N user=app\n\
            id=3 age=99 idle=80 flags=P user=app\n\
            id=4 age=99 idle=80 flags=b user=app\n\
            id=5 age=1 idle=1 flags=N user=default\n\
            id=6 age=99 idle=0 flags=N user=charmed-operator\n\
            id=7 age=99 idle=60 flags=N user=charmed-operator\n\
            id=8 age=99 idle=99 flags=S user=charmed-replication\n\
            id=9 age=99 idle=99 flags=N user=charmed-sentinel-valkey\n\
            id=10 age=99 idle=99 flags=M user=(superuser)\n\
            id=x\n";
        let clients = |login_required| -> Vec<Client> {
            list.lines()
                .filter_map(|line| Client::of(line, login_required))
                .collect()
        };
        for (room, login_required, expected) in [
            (6, true, &[][..]),
            (5, true, &[5]),
            (3, true, &[5, 1, 7]),
            (1, true, &[5, 1, 7, 4, 3]),
            // Without `login_required`, a client that has not logged in is a regular client.
            (5, false, &[1]),
        ] {
            assert_eq!(
                surplus(clients(login_required), room),
                expected,
                "{room} {login_required}"
            );
        }
        let late = Client::of("id=5 age=60 idle=1 flags=N user=default", true);
        assert_eq!(surplus(late.into_iter().collect(), 9), [5]);
    }
}
