//! Client for one Sentinel, logged in as the charm.

use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, Value, cmd};
use serde::Serialize;
use tokio::sync::OnceCell;

use crate::connection::{Connection, list_of, number_of, pairs_of, text_of};
use crate::connection_limit::Connections;
use crate::hello::{HELLO_CHANNEL, Hello};
use crate::limits::{
    CLIENT_LIST_BYTES_MAX, COMMAND_TIMEOUT, MONITOR_NAME, SENTINEL_HELLO_PERIOD,
    SENTINEL_HELLO_PERIOD_NAMED, SENTINEL_INFO_PERIOD, SENTINEL_PING_PERIOD, SENTINEL_TILT_PERIOD,
    SENTINEL_TLS_PORT, SENTINEL_WRITE_TIMEOUT,
};
use crate::sentinel_view::Vote;
use crate::server::millis;
use crate::server_info::version_in;
use crate::{
    Endpoint, InternalUser, Password, PrimaryView, ReplicaView, SentinelPeer, ValkeyError, Version,
};

/// Kind of a failover that Sentinel is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum SentinelFailover {
    /// Promotes a replica immediately. Writes that the old primary still accepts for a few seconds are lost.
    Plain,
    /// Pauses writes on the old primary first. Requires version 9.0.
    Coordinated,
}

/// Timers of Sentinel whose period can be changed at run time. A restart resets them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SentinelPeriod {
    /// Interval of `INFO` to each server. Determines how fast Sentinel notices replicas, roles and priorities.
    Info,
    /// Interval of hello messages to each server.
    Publish,
    /// Interval of `PING` to each server and Sentinel. Silence counts from the first ping without an answer.
    Ping,
    /// Duration of TILT mode.
    Tilt,
}

impl SentinelPeriod {
    const fn name(self) -> &'static str {
        match self {
            Self::Info => "info-period",
            Self::Publish => "publish-period",
            Self::Ping => "ping-period",
            Self::Tilt => "tilt-period",
        }
    }
}

/// A connection to one Sentinel. Every command has a timeout.
///
/// Commands and fields use the names that all versions understand.
#[derive(Clone)]
pub struct SentinelClient {
    connection: Connection,
    /// Whether this Sentinel connects to the others with TLS, once that was asked. It never changes while it runs.
    uses_tls: Arc<OnceCell<bool>>,
}

impl SentinelClient {
    /// Connects to a Sentinel and logs in.
    ///
    /// # Errors
    ///
    /// As [`crate::ServerClient::connect`].
    pub async fn connect(
        endpoint: &Endpoint,
        user: InternalUser,
        password: &Password,
    ) -> Result<Self, ValkeyError> {
        Ok(Self {
            connection: Connection::open(endpoint, user.name(), password).await?,
            uses_tls: Arc::default(),
        })
    }

    /// Returns whether this Sentinel connects to servers and to the other Sentinels with TLS.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn uses_tls(&self) -> Result<bool, ValkeyError> {
        let ask = async || {
            let mut get = cmd("SENTINEL");
            get.arg("CONFIG").arg("GET").arg("announce-port");
            let value = self.ask("SENTINEL CONFIG GET", &get).await?;
            let own = pairs_of(&value);
            let port = SENTINEL_TLS_PORT.to_string();
            Ok(own.iter().any(|(_, value)| *value == port))
        };
        self.uses_tls.get_or_try_init(ask).await.copied()
    }

    /// Returns the address of the Sentinel.
    #[must_use]
    pub const fn endpoint(&self) -> &Endpoint {
        self.connection.endpoint()
    }

    pub(super) const fn connection(&self) -> &Connection {
        &self.connection
    }

    async fn ask(&self, name: &'static str, cmd: &Cmd) -> Result<Value, ValkeyError> {
        self.connection.ask(name, cmd).await
    }

    /// Sends a command about the monitored primary. Returns `None` if Sentinel monitors none.
    async fn about_primary(
        &self,
        name: &'static str,
        cmd: &Cmd,
    ) -> Result<Option<Value>, ValkeyError> {
        match self.ask(name, cmd).await {
            Err(err) if err.refusal().is_some_and(|text| text.contains("No such")) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Checks that the Sentinel answers.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn ping(&self) -> Result<(), ValkeyError> {
        self.ask("PING", &cmd("PING")).await.map(drop)
    }

    /// Returns Sentinel's view of the primary, or `None` if it monitors none.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn primary(&self) -> Result<Option<PrimaryView>, ValkeyError> {
        let Some(value) = self
            .about_primary("SENTINEL MASTER", &sentinel("MASTER"))
            .await?
        else {
            return Ok(None);
        };
        PrimaryView::parse(&value)
            .map(Some)
            .ok_or_else(|| self.connection.misfit("SENTINEL MASTER", "no address"))
    }

    /// Returns the address of the primary that Sentinel gives to clients, or `None` if it monitors none.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn primary_address(&self) -> Result<Option<Endpoint>, ValkeyError> {
        let name = "SENTINEL GET-MASTER-ADDR-BY-NAME";
        let value = self.ask(name, &sentinel("GET-MASTER-ADDR-BY-NAME")).await?;
        match list_of(&value) {
            [] => Ok(None),
            [host, port, ..] => text_of(host)
                .zip(number_of(port).and_then(|port| u16::try_from(port).ok()))
                .and_then(|(host, port)| Endpoint::reported(host, port).ok())
                .map(Some)
                .ok_or_else(|| self.connection.misfit(name, "no address")),
            [_] => Err(self.connection.misfit(name, "a host without a port")),
        }
    }

    /// Returns Sentinel's view of the replicas. The list is empty if it monitors no primary.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn replicas(&self) -> Result<Vec<ReplicaView>, ValkeyError> {
        let value = self
            .about_primary("SENTINEL REPLICAS", &sentinel("REPLICAS"))
            .await?;
        Ok(value
            .as_ref()
            .map(ReplicaView::parse_all)
            .unwrap_or_default())
    }

    /// Returns Sentinel's view of the other Sentinels. The list is empty if it monitors no primary.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn sentinels(&self) -> Result<Vec<SentinelPeer>, ValkeyError> {
        let value = self
            .about_primary("SENTINEL SENTINELS", &sentinel("SENTINELS"))
            .await?;
        Ok(value
            .as_ref()
            .map(SentinelPeer::parse_all)
            .unwrap_or_default())
    }

    /// Returns Sentinel's id.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn myid(&self) -> Result<String, ValkeyError> {
        self.connection
            .ask_text("SENTINEL MYID", cmd("SENTINEL").arg("MYID"))
            .await
    }

    /// Asks Sentinel whether it can reach the quorum and the majority that a failover needs.
    ///
    /// Returns `Ok(Err(text))` with the reason if it cannot.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn ckquorum(&self) -> Result<Result<String, String>, ValkeyError> {
        match self
            .connection
            .ask_text("SENTINEL CKQUORUM", &sentinel("CKQUORUM"))
            .await
        {
            Ok(text) => Ok(Ok(text)),
            Err(ValkeyError::Refused { text, .. }) => Ok(Err(text)),
            Err(err) => Err(err),
        }
    }

    /// Makes Sentinel clear its entries of replicas and other Sentinels, and rediscover them.
    ///
    /// It cannot fail over until it has rediscovered them. [`crate::membership`] does this safely.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn reset(&self) -> Result<(), ValkeyError> {
        self.ask("SENTINEL RESET", &sentinel("RESET"))
            .await
            .map(drop)
    }

    /// Makes Sentinel monitor a primary. All options except the quorum then have Sentinel's defaults.
    ///
    /// # Errors
    ///
    /// [`ValkeyError::Refused`] if it already monitors a primary with that name.
    pub async fn monitor(&self, primary: &Endpoint, quorum: u64) -> Result<(), ValkeyError> {
        let primary = primary.for_peer(self.uses_tls().await?);
        let mut monitor = sentinel("MONITOR");
        monitor.arg(primary.host()).arg(primary.port()).arg(quorum);
        self.ask("SENTINEL MONITOR", &monitor).await.map(drop)
    }

    /// Makes Sentinel stop monitoring the primary. Does nothing if it monitors none.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn remove(&self) -> Result<(), ValkeyError> {
        self.about_primary("SENTINEL REMOVE", &sentinel("REMOVE"))
            .await
            .map(drop)
    }

    /// Sets options of the monitored primary. Sentinel saves them in its configuration file; they survive `SENTINEL
    /// RESET`.
    ///
    /// # Errors
    ///
    /// [`ValkeyError::Refused`] if an option or value is invalid.
    pub async fn set(&self, options: &[(&str, &str)]) -> Result<(), ValkeyError> {
        if options.is_empty() {
            return Ok(());
        }
        let mut set = sentinel("SET");
        for (name, value) in options {
            set.arg(name).arg(value);
        }
        self.ask("SENTINEL SET", &set).await.map(drop)
    }

    /// Sets the quorum.
    ///
    /// # Errors
    ///
    /// As [`SentinelClient::set`].
    pub async fn set_quorum(&self, quorum: u64) -> Result<(), ValkeyError> {
        self.set(&[("quorum", &quorum.to_string())]).await
    }

    /// Requests a vote for `candidate` (40 hexadecimal digits) in `epoch`.
    ///
    /// Sentinel votes for the first candidate of an epoch and returns its vote to all later ones. After a vote, it
    /// starts no failover of its own for twice the failover timeout. With epoch 0 it only returns its last vote.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn vote(
        &self,
        primary: &Endpoint,
        epoch: u64,
        candidate: &str,
    ) -> Result<Vote, ValkeyError> {
        let name = "SENTINEL IS-MASTER-DOWN-BY-ADDR";
        let primary = primary.for_peer(self.uses_tls().await?);
        let mut vote = cmd("SENTINEL");
        vote.arg("IS-MASTER-DOWN-BY-ADDR")
            .arg(primary.host())
            .arg(primary.port());
        vote.arg(epoch).arg(candidate);
        let value = self
            .connection
            .ask_within(name, &vote, SENTINEL_WRITE_TIMEOUT)
            .await?;
        Vote::parse(&value).ok_or_else(|| {
            self.connection
                .misfit(name, "the reply does not have three elements")
        })
    }

    /// Returns the highest epoch that Sentinel is known to have seen: that of the primary's election or of a vote.
    ///
    /// The current epoch of a Sentinel cannot be read. It can be higher after elections in which this Sentinel did
    /// not vote, so a request for a vote in the next epoch may be refused.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn known_epoch(&self, view: &PrimaryView) -> Result<u64, ValkeyError> {
        let voted = self.vote(&view.address, 0, &"0".repeat(40)).await?.epoch;
        let peers = self.sentinels().await?;
        let reported = peers.iter().map(|peer| peer.voted_epoch).max().unwrap_or(0);
        Ok(view.config_epoch.max(voted).max(reported))
    }

    /// Delivers a hello message to Sentinel as if the sender named in it had published it.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn publish_hello(&self, hello: &Hello) -> Result<(), ValkeyError> {
        let hello = hello.for_peer(self.uses_tls().await?);
        let mut publish = cmd("PUBLISH");
        publish.arg(HELLO_CHANNEL).arg(hello.to_string());
        self.connection
            .ask_within("PUBLISH", &publish, SENTINEL_WRITE_TIMEOUT)
            .await
            .map(drop)
    }

    /// Sets the period of a timer until Sentinel restarts.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn set_period(
        &self,
        period: SentinelPeriod,
        every: Duration,
    ) -> Result<(), ValkeyError> {
        let mut debug = cmd("SENTINEL");
        debug.arg("DEBUG").arg(period.name()).arg(millis(every));
        self.ask("SENTINEL DEBUG", &debug).await.map(drop)
    }

    /// Sets the charm's shorter periods, with which Sentinel notices changes within about a second.
    ///
    /// Call this after each start of the Sentinel. It is safe to call it again.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn shorten_periods(&self) -> Result<(), ValkeyError> {
        self.set_period(SentinelPeriod::Info, SENTINEL_INFO_PERIOD)
            .await?;
        // If this unit has a host name, the other units have one too.
        let hello = if self.endpoint().address().is_some() {
            SENTINEL_HELLO_PERIOD
        } else {
            SENTINEL_HELLO_PERIOD_NAMED
        };
        self.set_period(SentinelPeriod::Publish, hello).await?;
        self.set_period(SentinelPeriod::Ping, SENTINEL_PING_PERIOD)
            .await?;
        self.set_period(SentinelPeriod::Tilt, SENTINEL_TILT_PERIOD)
            .await
    }

    /// Starts a failover by Sentinel.
    ///
    /// # Errors
    ///
    /// [`ValkeyError::Refused`] with `INPROG` or `NOGOODSLAVE`, or if this version does not support the kind.
    pub async fn failover(&self, kind: SentinelFailover) -> Result<(), ValkeyError> {
        let mut failover = sentinel("FAILOVER");
        if kind == SentinelFailover::Coordinated {
            failover.arg("COORDINATED");
        }
        self.ask("SENTINEL FAILOVER", &failover).await.map(drop)
    }

    /// Sets an option of the Sentinel process (`announce-ip`, `resolve-hostnames`, …).
    ///
    /// # Errors
    ///
    /// [`ValkeyError::Refused`] if the option or value is invalid.
    pub async fn config_set(&self, name: &str, value: &str) -> Result<(), ValkeyError> {
        let mut set = cmd("SENTINEL");
        set.arg("CONFIG").arg("SET").arg(name).arg(value);
        self.ask("SENTINEL CONFIG SET", &set).await.map(drop)
    }

    /// Makes Sentinel write its configuration file.
    ///
    /// # Errors
    ///
    /// [`ValkeyError::Refused`] if it cannot write the file.
    pub async fn flush_config(&self) -> Result<(), ValkeyError> {
        let mut flush = cmd("SENTINEL");
        self.ask("SENTINEL FLUSHCONFIG", flush.arg("FLUSHCONFIG"))
            .await
            .map(drop)
    }

    /// Applies an ACL file to the running Sentinel without closing connections.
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
        self.connection.set_users(file).await.map(drop)
    }

    /// Deletes a user. Does nothing if it does not exist.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn delete_user(&self, name: &str) -> Result<(), ValkeyError> {
        let mut delete = cmd("ACL");
        delete.arg("DELUSER").arg(name);
        self.connection.ask("ACL DELUSER", &delete).await.map(drop)
    }

    /// Sets the password with which Sentinel logs in to the other Sentinels. Sentinel saves it in its configuration
    /// file.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn set_peer_password(&self, password: &Password) -> Result<(), ValkeyError> {
        let mut set = cmd("SENTINEL");
        set.arg("CONFIG")
            .arg("SET")
            .arg("sentinel-pass")
            .arg(password.expose());
        self.ask("SENTINEL CONFIG SET", &set).await.map(drop)
    }

    /// Returns whether Sentinel is in TILT mode: it was blocked or its clock jumped, and it takes no decisions.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn is_tilted(&self) -> Result<bool, ValkeyError> {
        let text = self
            .connection
            .ask_text("INFO", cmd("INFO").arg("sentinel"))
            .await?;
        Ok(text
            .lines()
            .any(|line| line.trim_end() == "sentinel_tilt:1"))
    }

    /// Returns the version of Sentinel, if the reply has it.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn version(&self) -> Result<Option<Version>, ValkeyError> {
        let text = self
            .connection
            .ask_text("INFO", cmd("INFO").arg("server"))
            .await?;
        Ok(version_in(&text))
    }

    /// Returns the number and limit of Sentinel's connections.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn connections(&self) -> Result<Connections, ValkeyError> {
        self.connection.connections().await
    }

    /// Returns all users with their rules, in the format of an ACL file.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn acl_list(&self) -> Result<String, ValkeyError> {
        self.connection.acl_list().await
    }

    /// Returns whether another Sentinel of this application is logged in here from `host`.
    ///
    /// This proves that the process at `host` knows the internal passwords, without revealing any to it.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn has_peer_at(&self, host: &str) -> Result<bool, ValkeyError> {
        // The models have no lists of connections, and no unknown peers.
        #[cfg(feature = "simulation")]
        if crate::simulation::is_on() {
            return Ok(true);
        }
        self.connection.expect_long_answer(CLIENT_LIST_BYTES_MAX);
        let mut list = cmd("CLIENT");
        let text = self
            .connection
            .ask_text("CLIENT LIST", list.arg("LIST"))
            .await?;
        Ok(text.lines().any(|line| is_peer_at(line, host)))
    }

    /// Stops the Sentinel process, which confirms this by closing the connection.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`] except [`ValkeyError::Unreachable`].
    pub async fn shutdown(&self) -> Result<(), ValkeyError> {
        match self
            .connection
            .ask_within("SHUTDOWN", &cmd("SHUTDOWN"), COMMAND_TIMEOUT)
            .await
        {
            Ok(_) | Err(ValkeyError::Unreachable { .. }) => Ok(()),
            Err(err) => Err(err),
        }
    }
}

/// Returns whether a line of `CLIENT LIST` is the connection of a Sentinel at `host`.
fn is_peer_at(line: &str, host: &str) -> bool {
    let field = |name: &str| {
        let mut words = line.split(' ');
        words.find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    };
    let from = field("addr").and_then(|address| address.rsplit_once(':'));
    let from = from.map(|(host, _)| host.trim_matches(['[', ']']));
    from == Some(host) && field("user") == Some(InternalUser::CharmedSentinelPeers.name())
}

/// Creates a `SENTINEL` command about the monitored primary.
fn sentinel(subcommand: &str) -> Cmd {
    let mut command = cmd("SENTINEL");
    command.arg(subcommand).arg(MONITOR_NAME);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sentinel_that_has_logged_in_proves_its_address() {
        let peer = "id=7 addr=10.0.0.2:4711 laddr=10.0.0.1:26379 name=sentinel user=charmed-sentinel-peers";
        for (line, host, expected) in [
            (peer.to_owned(), "10.0.0.2", true),
            (peer.to_owned(), "10.0.0.1", false),
            (peer.to_owned(), "10.0.0.22", false),
            (peer.replace("10.0.0.2", "[fd00::2]"), "fd00::2", true),
            // Everybody can connect, and give the connection any name.
            (
                peer.replace("user=charmed-sentinel-peers", "user=default"),
                "10.0.0.2",
                false,
            ),
            (String::new(), "10.0.0.2", false),
        ] {
            assert_eq!(is_peer_at(&line, host), expected, "{line} {host}");
        }
    }
}
