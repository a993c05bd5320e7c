//! The hello messages by which Sentinels announce themselves and the primary to each other.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};

use futures::StreamExt as _;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::connection::{Login, subscriber};
use crate::limits::{COMMAND_TIMEOUT, HELLO_QUIET, HELLO_QUIET_LIMIT, MONITOR_NAME};
use crate::{Endpoint, InternalUser, Password, SentinelClient, ValkeyError};

/// Channel of the hello messages.
pub const HELLO_CHANNEL: &str = "__sentinel__:hello";

/// A Sentinel's hello message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// Address of the sender.
    pub sentinel: Endpoint,
    /// Id of the sender, 40 hexadecimal digits.
    pub sentinel_id: String,
    /// The highest epoch that the sender knows.
    pub current_epoch: u64,
    /// The primary that the sender monitors.
    pub primary: Endpoint,
    /// The epoch in which this primary was elected. Sentinels adopt the primary with the highest one.
    pub config_epoch: u64,
}

/// Error for a text that is not a hello message of this application's Sentinels.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot parse a Sentinel's hello message: {0}")]
pub struct InvalidHello(&'static str);

/// Returns whether `id` has the format of a Sentinel's or server's id: 40 hexadecimal digits.
#[must_use]
pub fn is_run_id(id: &str) -> bool {
    id.len() == 40 && id.bytes().all(|b| b.is_ascii_hexdigit())
}

/// Which hello messages were received.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Heard {
    /// Sender of the last bad message, if bad messages did not stop.
    pub bad: Option<Endpoint>,
    /// Whether there were good messages.
    pub good: bool,
}

/// Waits until a server has relayed no bad hello message for [`HELLO_QUIET`].
///
/// Gives up after [`HELLO_QUIET_LIMIT`].
///
/// # Errors
///
/// Any [`ValkeyError`] of the server.
pub async fn quiet(
    server: &Endpoint,
    password: &Password,
    is_bad: impl Fn(&Hello) -> bool,
) -> Result<Heard, ValkeyError> {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_on() {
        let user = InternalUser::CharmedOperator.name();
        crate::connection::Connection::open(server, user, password).await?;
        return Ok(crate::simulation::quiet(server, is_bad).await);
    }
    let login = Login::of(InternalUser::CharmedOperator.name(), password);
    let (mut hellos, allowance) = subscriber(server, &login).await?;
    let subscribed = timeout(COMMAND_TIMEOUT, hellos.subscribe(HELLO_CHANNEL)).await;
    subscribed
        .map_err(|_| ValkeyError::Timeout {
            endpoint: server.clone(),
            command: "SUBSCRIBE",
            after: COMMAND_TIMEOUT,
        })?
        .map_err(|err| ValkeyError::sort(server, "SUBSCRIBE", &err))?;
    let begun = Instant::now();
    let mut last_bad = begun;
    let mut heard = Heard::default();
    let mut messages = hellos.on_message();
    while begun.elapsed() < HELLO_QUIET_LIMIT {
        let left = HELLO_QUIET.saturating_sub(last_bad.elapsed());
        let Ok(message) = timeout(left, messages.next()).await else {
            heard.bad = None;
            return Ok(heard);
        };
        let Some(message) = message else {
            return Err(ValkeyError::Unreachable {
                endpoint: server.clone(),
                reason: "the connection was closed".to_owned(),
            });
        };
        allowance.renew();
        let text = String::from_utf8_lossy(message.get_payload_bytes()).into_owned();
        match text.parse::<Hello>() {
            Ok(hello) if is_bad(&hello) => {
                last_bad = Instant::now();
                heard.bad = Some(hello.sentinel);
            }
            Ok(_) => heard.good = true,
            Err(_) => {}
        }
    }
    Ok(heard)
}

/// Returns the current epochs of the Sentinels at `hosts`, as far as `server` relays their messages in time.
///
/// Sentinel tells this epoch to nobody who asks, but announces it several times a second. A vote would reveal it, too,
/// but would also delay the next failover.
pub async fn current_epochs(
    server: &Endpoint,
    password: &Password,
    hosts: &BTreeSet<&str>,
) -> BTreeMap<String, u64> {
    let (heard, complete) = (Mutex::new(BTreeMap::new()), Notify::new());
    let note = |hello: &Hello| {
        let host = hello.sentinel.host();
        if hosts.contains(host) {
            let mut heard = heard.lock().unwrap_or_else(PoisonError::into_inner);
            heard.insert(host.to_owned(), hello.current_epoch);
            if heard.len() == hosts.len() {
                complete.notify_one();
            }
        }
        false
    };
    tokio::select! {
        // What was heard before an error or the time limit counts.
        _ = quiet(server, password, note) => {}
        () = complete.notified() => {}
    }
    heard.into_inner().unwrap_or_else(PoisonError::into_inner)
}

impl Hello {
    /// Delivers the message to a Sentinel, which may refuse it or drop it without a word. Only what the Sentinel reports
    /// afterwards tells whether it has taken it.
    pub(crate) async fn offer(&self, to: &SentinelClient) -> Result<(), ValkeyError> {
        match to.publish_hello(self).await {
            Err(err @ (ValkeyError::Refused { .. } | ValkeyError::NoPermission { .. })) => {
                tracing::debug!(error = %err, "Sentinel refuses a hello message");
                Ok(())
            }
            other => other,
        }
    }

    /// Returns the message for a Sentinel that connects to the others with TLS, or without.
    pub(crate) fn for_peer(&self, tls: bool) -> Self {
        Self {
            sentinel: self.sentinel.for_peer(tls),
            primary: self.primary.for_peer(tls),
            ..self.clone()
        }
    }
}

impl fmt::Display for Hello {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{},{},{},{},{MONITOR_NAME},{},{},{}",
            self.sentinel.host(),
            self.sentinel.port(),
            self.sentinel_id,
            self.current_epoch,
            self.primary.host(),
            self.primary.port(),
            self.config_epoch,
        )
    }
}

impl FromStr for Hello {
    type Err = InvalidHello;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let fields: Vec<&str> = text.split(',').take(9).collect();
        let [
            ip,
            port,
            id,
            epoch,
            name,
            primary_ip,
            primary_port,
            config_epoch,
        ] = fields[..]
        else {
            return Err(InvalidHello("it does not have eight fields"));
        };
        if name != MONITOR_NAME {
            return Err(InvalidHello("it is about a primary with another name"));
        }
        if !is_run_id(id) {
            return Err(InvalidHello("the id of the Sentinel is invalid"));
        }
        let number = |text: &str| {
            text.parse()
                .map_err(|_| InvalidHello("an epoch is not a number"))
        };
        let endpoint = |host: &str, port: &str| {
            let port = port
                .parse()
                .map_err(|_| InvalidHello("a port is not a number"))?;
            Endpoint::reported(host, port).map_err(|_| InvalidHello("an address is invalid"))
        };
        Ok(Self {
            sentinel: endpoint(ip, port)?,
            sentinel_id: id.to_owned(),
            current_epoch: number(epoch)?,
            primary: endpoint(primary_ip, primary_port)?,
            config_epoch: number(config_epoch)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_hello_message_round_trips_and_invalid_ones_are_refused() {
        let id = "0123456789abcdef0123456789abcdef01234567";
        let text = format!("127.0.0.1,26379,{id},7,primary,fd00::1,6379,6");
        let hello: Hello = text.parse().unwrap();
        assert_eq!(hello.to_string(), text);
        assert_eq!((hello.current_epoch, hello.config_epoch), (7, 6));
        for bad in [
            String::new(),
            text.replace("primary", "mymaster"),
            text.replace(id, "abc"),
            text.replace(",6379", ",x"),
            format!("{text},1"),
        ] {
            assert!(bad.parse::<Hello>().is_err(), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_read_or_refused(text in "[0-9a-z.,:]{0,200}") {
            let _ = text.parse::<Hello>();
        }
    }
}
