//! Models in place of servers and Sentinels, for simulations of the code that ships.
//!
//! Within [`within`], every command of this crate goes to a [`Network`] instead of a socket. Time limits, retries and the
//! parsing of replies stay what they are in production.

use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use redis::{Arg, Cmd, Value};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::Endpoint;
use crate::hello::{Heard, Hello};
use crate::limits::{HELLO_QUIET, HELLO_QUIET_LIMIT, SENTINEL_HELLO_PERIOD};

/// What becomes of an attempt to connect, or of a command.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    /// This reply, after this time; [`Value::ServerError`] is one as well.
    Value(Duration, Value),
    /// Nobody listens, or the process ends before it replies.
    Closed(Duration),
    /// The command waits in the process's connection; [`Network::reply`] has the reply with this number later.
    Waiting(u64),
    /// No reply ever comes.
    Silence,
}

/// The servers and Sentinels as one machine reaches them.
///
/// A method decides at once what happens; the caller waits for as long as the reply says.
pub trait Network {
    /// Connects to a server or a Sentinel; the port says which. Logging in is part of it.
    ///
    /// The value of the reply is the greeting by which [`Network::is_open`] knows the connection.
    fn connect(&self, to: &Endpoint) -> Reply;

    /// As [`Network::connect`], with a login that the process may refuse.
    fn log_in(&self, to: &Endpoint, _user: &str, _password: &str) -> Reply {
        self.connect(to)
    }

    /// Returns whether the process that replied with `greeting` still runs, as far as the caller is told.
    fn is_open(&self, _to: &Endpoint, _greeting: &Value) -> bool {
        true
    }

    /// Runs a command, as words; the first is the command's name in capitals.
    fn ask(&self, to: &Endpoint, command: &[&[u8]]) -> Reply;

    /// Returns the reply to a command that was left [`Reply::Waiting`], once there is one.
    ///
    /// Asked again after each of the [`Network::news`].
    fn reply(&self, _number: u64) -> Option<Reply> {
        None
    }

    /// Returns the next message that the Sentinel at `to` published since `heard`, as channel and payload, and counts it.
    ///
    /// `heard` begins with `None`: what was published before is lost to a new subscriber.
    /// For a server, this returns the latest heartbeat, of which [`Network::news`] does not tell.
    ///
    /// # Errors
    ///
    /// [`Closed`] if the process has ended since, or cannot be reached.
    fn next_message(
        &self,
        to: &Endpoint,
        heard: &mut Option<u64>,
    ) -> Result<Option<(String, String)>, Closed>;

    /// Wakes everybody who waits for a message, for a reply, or for the end of a process.
    fn news(&self) -> Arc<Notify>;

    /// Returns the hello messages that whoever listens to the server at `to` hears in each round of the Sentinels.
    fn hellos(&self, _to: &Endpoint) -> Vec<String> {
        Vec::new()
    }

    /// Fills `bytes` with numbers that are random to the simulated; returns whether it did.
    fn fill(&self, _bytes: &mut [u8]) -> bool {
        false
    }
}

/// The connection has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Closed;

tokio::task_local! {
    static NETWORK: Rc<dyn Network>;
}

/// Runs `future` with `network` in place of sockets.
pub async fn within<F: Future>(network: Rc<dyn Network>, future: F) -> F::Output {
    NETWORK.scope(network, future).await
}

/// Returns whether the caller is part of a simulation.
pub(crate) fn is_on() -> bool {
    NETWORK.try_with(|_| ()).is_ok()
}

/// Calls `ask` with the network of the simulation; nothing outside of one.
pub(crate) fn network<T>(ask: impl FnOnce(&Rc<dyn Network>) -> T) -> Option<T> {
    NETWORK.try_with(ask).ok()
}

/// Waits for a reply as long as it takes; `None` if the connection ended.
async fn wait(mut reply: Reply) -> Option<Value> {
    loop {
        let (after, value) = match reply {
            Reply::Value(after, value) => (after, Some(value)),
            Reply::Closed(after) => (after, None),
            Reply::Waiting(number) => {
                reply = late_reply(number).await?;
                continue;
            }
            Reply::Silence => pending().await,
        };
        if !after.is_zero() {
            sleep(after).await;
        }
        return value;
    }
}

/// Waits for the reply to a command that waits in a connection.
async fn late_reply(number: u64) -> Option<Reply> {
    loop {
        let (reply, news) = network(|network| (network.reply(number), network.news()))?;
        match reply {
            Some(reply) => return Some(reply),
            None => news.notified().await,
        }
    }
}

/// Connects to `to`; `None` if nobody listens there.
pub(crate) async fn connect(to: &Endpoint) -> Option<Value> {
    wait(network(|network| network.connect(to))?).await
}

/// Connects to `to` and logs in; `None` if nobody listens there.
pub(crate) async fn log_in(to: &Endpoint, user: &str, password: &str) -> Option<Value> {
    wait(network(|network| network.log_in(to, user, password))?).await
}

/// Sends a command over the connection to `to` that began with `greeting`; `None` if it has ended.
pub(crate) async fn ask(to: &Endpoint, greeting: &Value, command: &Cmd) -> Option<Value> {
    let reply = {
        let words = command.args_iter().map(|word| match word {
            Arg::Simple(bytes) => bytes,
            _ => &[],
        });
        let words: Vec<&[u8]> = words.collect();
        network(|network| {
            let is_open = network.is_open(to, greeting);
            is_open.then(|| network.ask(to, &words))
        })??
    };
    wait(reply).await
}

/// Waits for the next message of the Sentinel at `to`; `None` once the connection has ended.
pub(crate) async fn next_message(
    to: &Endpoint,
    heard: &mut Option<u64>,
) -> Option<(String, String)> {
    loop {
        let (message, news) = network(|network| (network.next_message(to, heard), network.news()))?;
        match message {
            Ok(Some(message)) => return Some(message),
            Ok(None) => news.notified().await,
            Err(Closed) => return None,
        }
    }
}

/// Begins to listen to the Sentinel at `to`.
pub(crate) async fn begin(to: &Endpoint, heard: &mut Option<u64>) -> Result<(), Closed> {
    let connected = tokio::time::timeout(crate::limits::CONNECT_TIMEOUT, connect(to)).await;
    match connected {
        Ok(Some(value)) if !matches!(value, Value::ServerError(_)) => {
            let begun = network(|network| network.next_message(to, heard)).ok_or(Closed)?;
            begun.map(drop)
        }
        _ => Err(Closed),
    }
}

/// Listens to the hello messages on a server, until there was no bad one for long enough; see [`crate::hello::quiet`].
pub(crate) async fn quiet(server: &Endpoint, is_bad: impl Fn(&Hello) -> bool) -> Heard {
    let begun = Instant::now();
    let mut last_bad = begun;
    let mut heard = Heard::default();
    while begun.elapsed() < HELLO_QUIET_LIMIT {
        if last_bad.elapsed() >= HELLO_QUIET {
            heard.bad = None;
            break;
        }
        let hellos = network(|network| network.hellos(server)).unwrap_or_default();
        for hello in hellos.iter().filter_map(|text| text.parse::<Hello>().ok()) {
            if is_bad(&hello) {
                last_bad = Instant::now();
                heard.bad = Some(hello.sentinel);
            } else {
                heard.good = true;
            }
        }
        sleep(SENTINEL_HELLO_PERIOD).await;
    }
    heard
}
