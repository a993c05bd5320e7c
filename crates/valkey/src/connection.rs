//! One connection with a deadline on everything, shared by the clients of server and Sentinel.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use redis::aio::{MultiplexedConnection, PubSub};
use redis::{AsyncConnectionConfig, Cmd, Pipeline, RedisConnectionInfo, RedisResult, Value, cmd};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::rustls::ClientConfig;

use crate::limits::{
    COMMAND_TIMEOUT, CONNECT_TIMEOUT, FULL_RETRY, IMPORT_CONNECT_LIMIT, REPLY_WORD_MAX_BYTES,
};
use crate::stream::{Allowance, Bounded};

use crate::{Endpoint, Network, Password, ValkeyError, names};

/// As whom to log in.
#[derive(Clone, Default)]
pub struct Login {
    user: Option<String>,
    password: Option<String>,
    /// Where it may be sent, if it is one of the charm's own.
    network: Option<Network>,
    /// How to encrypt the connection to a server outside of the application.
    pub(crate) tls: Option<Arc<ClientConfig>>,
}

impl Login {
    /// Logs in with a password, as a user where the server knows several.
    #[must_use]
    pub const fn new(user: Option<String>, password: String) -> Self {
        Self {
            user,
            password: Some(password),
            network: None,
            tls: None,
        }
    }

    /// Logs in as one of the charm's own users.
    pub(super) fn of(user: &str, password: &Password) -> Self {
        let login = Self::new(Some(user.to_owned()), password.expose().to_owned());
        Self {
            network: Some(password.network()),
            ..login
        }
    }

    const fn is_foreign(&self) -> bool {
        self.network.is_none()
    }

    fn may_go_to(&self, endpoint: &Endpoint) -> bool {
        (self.network.as_ref()).is_none_or(|network| network.is_trusted(endpoint.host()))
    }

    /// Returns the first command. Without a password, it finds out whether the server talks to this client at all.
    fn command(&self) -> Vec<u8> {
        match &self.password {
            Some(password) => cmd("AUTH")
                .arg(&self.user)
                .arg(password)
                .get_packed_command(),
            None => cmd("PING").get_packed_command(),
        }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(…)")
    }
}

/// An authenticated connection; cheap to clone, the clones share it.
#[derive(Clone)]
pub(super) struct Connection {
    endpoint: Endpoint,
    link: Link,
}

/// What a connection goes over.
#[derive(Clone)]
enum Link {
    /// A socket.
    Socket {
        inner: MultiplexedConnection,
        allowance: Allowance,
        _reader: Arc<ReplyTask>,
    },
    /// The models of a simulation, and how the process greeted.
    #[cfg(feature = "simulation")]
    Simulated(Endpoint, Value),
}

impl Link {
    async fn over(stream: Bounded) -> RedisResult<Self> {
        // The library's own time limits are off: every call below has one that names the command.
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(None)
            .set_response_timeout(None);
        let allowance = stream.allowance();
        let (inner, reader) =
            MultiplexedConnection::new_with_config(&unnamed(), stream, config).await?;
        Ok(Self::Socket {
            inner,
            allowance,
            _reader: Arc::new(ReplyTask(tokio::spawn(reader))),
        })
    }

    /// Sends a command and returns its reply.
    async fn send(&self, cmd: &Cmd) -> RedisResult<Value> {
        match self {
            Self::Socket {
                inner, allowance, ..
            } => {
                allowance.renew();
                inner.clone().send_packed_command(cmd).await
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(endpoint, greeting) => crate::simulation::ask(endpoint, greeting, cmd)
                .await
                .ok_or_else(broken_pipe),
        }
    }

    /// Sends several commands at once and returns all replies.
    async fn send_all(&self, all: &Pipeline) -> RedisResult<Vec<Value>> {
        match self {
            Self::Socket {
                inner, allowance, ..
            } => {
                allowance.renew();
                let count = all.cmd_iter().count();
                inner.clone().send_packed_commands(all, 0, count).await
            }
            #[cfg(feature = "simulation")]
            Self::Simulated(endpoint, greeting) => {
                let mut replies = Vec::new();
                for cmd in all.cmd_iter() {
                    let reply = crate::simulation::ask(endpoint, greeting, cmd).await;
                    replies.push(reply.ok_or_else(broken_pipe)?);
                }
                Ok(replies)
            }
        }
    }
}

/// Returns what a command gets whose connection ends.
#[cfg(feature = "simulation")]
fn broken_pipe() -> redis::RedisError {
    std::io::Error::from(std::io::ErrorKind::BrokenPipe).into()
}

/// Why the charm does not log in to a host that is no unit's.
const NOT_A_UNIT: &str = "no unit of this application is known to have this address";

/// What reads the answers; it ends with the connection, whatever is still on its way.
struct ReplyTask(JoinHandle<()>);

impl Drop for ReplyTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Makes a connection to `endpoint` within [`CONNECT_TIMEOUT`], resolving its name and logging in included.
///
/// The addresses of a name are tried in turn, each with its part of the time. Everything that the charm asks a server
/// or a Sentinel goes through here, so that nobody can send more than an answer. `use_it` gets one that is logged in.
pub(super) async fn connected<C, F: Future<Output = RedisResult<C>>>(
    endpoint: &Endpoint,
    login: &Login,
    use_it: impl Fn(Bounded) -> F,
) -> Result<C, ValkeyError> {
    let unreachable = |reason: String| ValkeyError::Unreachable {
        endpoint: endpoint.clone(),
        reason,
    };
    if !login.may_go_to(endpoint) {
        return Err(unreachable(NOT_A_UNIT.to_owned()));
    }
    let limit = if login.is_foreign() {
        IMPORT_CONNECT_LIMIT
    } else {
        CONNECT_TIMEOUT
    };
    let begun = Instant::now();
    let hosts = timeout(limit, names::resolve(endpoint.host()))
        .await
        .map_err(|_| {
            let within = limit.as_millis();
            unreachable(format!("its name is not resolved within {within} ms"))
        })?
        .map_err(|reason| unreachable(format!("its name is not resolved: {reason}")))?;
    let mut last = unreachable("its name has no address".to_owned());
    for (tried, host) in hosts.iter().enumerate() {
        let left = limit.saturating_sub(begun.elapsed());
        let part = left / u32::try_from(hosts.len() - tried).unwrap_or(1);
        let mut full = None;
        let attempts = async {
            loop {
                match logged_in(endpoint, host, login).await {
                    // The watcher over there makes room again and again: who keeps trying gets in.
                    Err(error @ ValkeyError::Full { .. }) => full = Some(error),
                    other => return other,
                }
                sleep(FULL_RETRY).await;
            }
        };
        let stream = match timeout(part, attempts).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                last = error;
                continue;
            }
            Err(_) => {
                let within = limit.as_millis();
                last = full
                    .unwrap_or_else(|| unreachable(format!("no connection within {within} ms")));
                continue;
            }
        };
        match use_it(stream).await {
            Ok(connection) => return Ok(connection),
            Err(err) => last = ValkeyError::sort(endpoint, "AUTH", &err),
        }
    }
    Err(last)
}

/// Connects to `endpoint` at `host`, its own or one that its name stands for, and logs in.
///
/// Not left to the library, which takes every refusal for a wrong password.
async fn logged_in(endpoint: &Endpoint, host: &str, login: &Login) -> Result<Bounded, ValkeyError> {
    let broken = |error: std::io::Error| ValkeyError::Unreachable {
        endpoint: endpoint.clone(),
        reason: error.to_string(),
    };
    let network = login.network.clone().unwrap_or_default();
    let opened = match &login.tls {
        Some(tls) => network.open_foreign(endpoint, host, tls).await,
        None => network.open(endpoint, host).await,
    };
    let mut stream = match opened {
        Ok(stream) => stream,
        // A server that has no room says so only without TLS; with TLS, it ends the handshake.
        Err(error) if error.kind() == ErrorKind::UnexpectedEof && !login.is_foreign() => {
            return Err(ValkeyError::Full {
                endpoint: endpoint.clone(),
            });
        }
        Err(error) => return Err(broken(error)),
    };

    // Who is refused at the door finds it closed here; what was said before can still be read.
    let sent = stream.write_all(&login.command()).await;
    let line = first_line(&mut stream).await.map_err(broken)?;
    match line.strip_prefix('-') {
        None if line == "+OK" || line == "+PONG" => Ok(stream),
        Some(refusal) if refusal.starts_with("NOPERM") => Ok(stream),
        Some(refusal) => Err(ValkeyError::of_refusal(endpoint, "AUTH", refusal)),
        None => Err(sent.err().map_or_else(
            || ValkeyError::Shape {
                endpoint: endpoint.clone(),
                command: "AUTH",
                problem: "neither yes nor no".to_owned(),
            },
            broken,
        )),
    }
}

/// Reads up to the end of the first line, which is all that follows a login.
async fn first_line(stream: &mut Bounded) -> std::io::Result<String> {
    let mut line = Vec::new();
    while !line.ends_with(b"\r\n") && line.len() < REPLY_WORD_MAX_BYTES {
        match stream.read_u8().await {
            Ok(byte) => line.push(byte),
            Err(error) if line.is_empty() => return Err(error),
            Err(_) => break,
        }
    }
    Ok(String::from_utf8_lossy(&line).trim_end().to_owned())
}

/// As [`connected`], for subscriptions. The caller renews the allowance as messages arrive.
pub(super) async fn subscriber(
    endpoint: &Endpoint,
    login: &Login,
) -> Result<(PubSub, Allowance), ValkeyError> {
    let begin = |stream: Bounded| async move {
        let allowance = stream.allowance();
        Ok((PubSub::new(&unnamed(), stream).await?, allowance))
    };
    connected(endpoint, login, begin).await
}

/// Returns what the library has to do on a connection that is logged in: nothing.
fn unnamed() -> RedisConnectionInfo {
    // One round trip less; the name of a library tells a person nothing here.
    RedisConnectionInfo::default().set_skip_set_lib_name()
}

impl Connection {
    /// Connects and logs in within [`CONNECT_TIMEOUT`].
    pub(super) async fn open(
        endpoint: &Endpoint,
        user: &str,
        password: &Password,
    ) -> Result<Self, ValkeyError> {
        Self::open_as(endpoint, &Login::of(user, password)).await
    }

    /// As [`Connection::open`], also for a server that is none of the charm's.
    pub(super) async fn open_as(endpoint: &Endpoint, login: &Login) -> Result<Self, ValkeyError> {
        #[cfg(feature = "simulation")]
        if crate::simulation::is_on() {
            return Self::open_simulated(endpoint, login).await;
        }
        // In a box of its own: everybody who asks a server would carry it along.
        let link = Box::pin(connected(endpoint, login, Link::over)).await?;
        Ok(Self {
            endpoint: endpoint.clone(),
            link,
        })
    }

    /// Uses a socket that needs no login.
    pub(super) async fn over(
        socket: tokio::net::UnixStream,
        endpoint: Endpoint,
    ) -> Result<Self, ValkeyError> {
        let link = Link::over(Bounded::new(socket)).await;
        let link = link.map_err(|error| ValkeyError::sort(&endpoint, "AUTH", &error))?;
        Ok(Self { endpoint, link })
    }

    /// Connects to a model, with the same checks and the same time limit.
    #[cfg(feature = "simulation")]
    async fn open_simulated(endpoint: &Endpoint, login: &Login) -> Result<Self, ValkeyError> {
        let unreachable = |reason: &str| ValkeyError::Unreachable {
            endpoint: endpoint.clone(),
            reason: reason.to_owned(),
        };
        if !login.may_go_to(endpoint) {
            return Err(unreachable(NOT_A_UNIT));
        }
        let user = login.user.as_deref().unwrap_or("default");
        let password = login.password.as_deref().unwrap_or_default();
        let logged_in = crate::simulation::log_in(endpoint, user, password);
        match timeout(CONNECT_TIMEOUT, logged_in).await {
            Ok(Some(Value::ServerError(error))) => {
                Err(ValkeyError::sort(endpoint, "AUTH", &error.into()))
            }
            Ok(Some(greeting)) => Ok(Self {
                endpoint: endpoint.clone(),
                link: Link::Simulated(endpoint.clone(), greeting),
            }),
            Ok(None) => Err(unreachable("connection refused")),
            Err(_) => Err(unreachable("no connection in time")),
        }
    }

    /// Allows the next answer to be as long as `bytes`.
    pub(super) fn expect_long_answer(&self, bytes: usize) {
        match &self.link {
            Link::Socket { allowance, .. } => allowance.raise(bytes),
            #[cfg(feature = "simulation")]
            Link::Simulated(..) => {}
        }
    }

    pub(super) const fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Keeps this connection open when clients together exceed the memory for their buffers.
    pub(super) async fn exempt_from_eviction(&self) -> Result<(), ValkeyError> {
        let exempt = cmd("CLIENT").arg("NO-EVICT").arg("on").to_owned();
        self.ask("CLIENT NO-EVICT", &exempt).await.map(drop)
    }

    /// Sends a command and waits [`COMMAND_TIMEOUT`] for its answer.
    pub(super) async fn ask(&self, name: &'static str, cmd: &Cmd) -> Result<Value, ValkeyError> {
        self.ask_within(name, cmd, COMMAND_TIMEOUT).await
    }

    /// Sends a command and waits for its answer.
    pub(super) async fn ask_within(
        &self,
        name: &'static str,
        cmd: &Cmd,
        within: Duration,
    ) -> Result<Value, ValkeyError> {
        match timeout(within, self.link.send(cmd)).await {
            Ok(Ok(Value::ServerError(err))) => {
                Err(ValkeyError::sort(&self.endpoint, name, &err.into()))
            }
            Ok(Ok(value)) => Ok(value),
            Ok(Err(err)) => Err(ValkeyError::sort(&self.endpoint, name, &err)),
            Err(_) => Err(ValkeyError::Timeout {
                endpoint: self.endpoint.clone(),
                command: name,
                after: within,
            }),
        }
    }

    /// Sends several commands at once, and waits for all answers; the first refusal is an error.
    pub(super) async fn ask_all(
        &self,
        name: &'static str,
        all: &Pipeline,
        within: Duration,
    ) -> Result<Vec<Value>, ValkeyError> {
        let values = self.ask_each(name, all, within).await?;
        match self.first_refusal(name, &values) {
            Some((_, error)) => Err(error),
            None => Ok(values),
        }
    }

    /// As [`Connection::ask_all`], with the refusals among the replies.
    pub(super) async fn ask_each(
        &self,
        name: &'static str,
        all: &Pipeline,
        within: Duration,
    ) -> Result<Vec<Value>, ValkeyError> {
        if all.cmd_iter().next().is_none() {
            return Ok(Vec::new());
        }
        match timeout(within, self.link.send_all(all)).await {
            Ok(values) => values.map_err(|err| ValkeyError::sort(&self.endpoint, name, &err)),
            Err(_) => Err(ValkeyError::Timeout {
                endpoint: self.endpoint.clone(),
                command: name,
                after: within,
            }),
        }
    }

    /// Returns the first refusal among the replies to several commands, and the number of its command.
    pub(super) fn first_refusal(
        &self,
        name: &'static str,
        values: &[Value],
    ) -> Option<(usize, ValkeyError)> {
        // What a transaction did stands in the answer to its end.
        let inside = values.iter().enumerate().flat_map(|(end, value)| {
            let replies = list_of(value);
            (end.saturating_sub(replies.len())..).zip(replies)
        });
        let mut all = values.iter().enumerate().chain(inside);
        all.find_map(|(at, value)| match value {
            Value::ServerError(err) => Some((
                at,
                ValkeyError::sort(&self.endpoint, name, &err.clone().into()),
            )),
            _ => None,
        })
    }

    /// As [`Connection::ask`], for commands that answer a text.
    pub(super) async fn ask_text(
        &self,
        name: &'static str,
        cmd: &Cmd,
    ) -> Result<String, ValkeyError> {
        let value = self.ask(name, cmd).await?;
        text_of(&value).ok_or_else(|| self.misfit(name, "no text"))
    }

    /// As [`Connection::ask`], for commands that answer a number.
    pub(super) async fn ask_number(
        &self,
        name: &'static str,
        cmd: &Cmd,
        within: Duration,
    ) -> Result<i64, ValkeyError> {
        let value = self.ask_within(name, cmd, within).await?;
        number_of(&value).ok_or_else(|| self.misfit(name, "no number"))
    }

    /// Returns all users with their rules, in the format of an ACL file.
    pub(super) async fn acl_list(&self) -> Result<String, ValkeyError> {
        let value = self.ask("ACL LIST", cmd("ACL").arg("LIST")).await?;
        let lines: Vec<String> = list_of(&value).iter().filter_map(text_of).collect();
        Ok(lines.join("\n"))
    }

    /// Brings the users of a running process to what the text of a file of users says.
    ///
    /// Not by `ACL LOAD`: Valkey 8.0.1 crashes at it on a replica, and it closes the connections
    /// of all users that it changes.
    pub(super) async fn apply_users(&self, file: &str) -> Result<(), ValkeyError> {
        let named = self.set_users(file).await?;
        let users = self.ask("ACL USERS", cmd("ACL").arg("USERS")).await?;
        for user in list_of(&users).iter().filter_map(text_of) {
            if !named.is_empty() && !named.contains(user.as_str()) && user != "default" {
                self.ask("ACL DELUSER", cmd("ACL").arg("DELUSER").arg(user))
                    .await?;
            }
        }
        Ok(())
    }

    /// Brings the users that a file of users names to what it says; returns their names.
    pub(super) async fn set_users<'a>(
        &self,
        file: &'a str,
    ) -> Result<BTreeSet<&'a str>, ValkeyError> {
        let mut named = BTreeSet::new();
        for line in file.lines() {
            let mut words = line.split_ascii_whitespace();
            let (Some("user"), Some(name)) = (words.next(), words.next()) else {
                continue;
            };
            let mut set = cmd("ACL");
            // Everything from before goes in the same step as what is new comes.
            set.arg("SETUSER").arg(name).arg("reset");
            for rule in words {
                set.arg(rule);
            }
            self.ask("ACL SETUSER", &set).await?;
            named.insert(name);
        }
        Ok(named)
    }

    pub(super) fn misfit(&self, command: &'static str, problem: impl Into<String>) -> ValkeyError {
        ValkeyError::Shape {
            endpoint: self.endpoint.clone(),
            command,
            problem: problem.into(),
        }
    }
}

/// Reads a text out of a reply; bytes that are no UTF-8 are replaced.
pub(super) fn text_of(value: &Value) -> Option<String> {
    text_in(value).map(Cow::into_owned)
}

/// As [`text_of`], without a copy where the reply has the text as it is.
pub(super) fn text_in(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::BulkString(bytes) => Some(String::from_utf8_lossy(bytes)),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => Some(text.into()),
        Value::Okay => Some("OK".into()),
        Value::Int(number) => Some(number.to_string().into()),
        _ => None,
    }
}

/// Returns what is kept of a word that a server or Sentinel says of itself.
pub(super) fn word_of(text: &str) -> String {
    if text.len() <= REPLY_WORD_MAX_BYTES {
        return text.to_owned();
    }
    let fits = |(at, letter): &(usize, char)| at + letter.len_utf8() <= REPLY_WORD_MAX_BYTES;
    text.char_indices()
        .take_while(fits)
        .map(|(_, letter)| letter)
        .collect()
}

/// Reads a number out of a reply, be it sent as one or as its text.
pub(super) fn number_of(value: &Value) -> Option<i64> {
    match value {
        Value::Int(number) => Some(*number),
        other => text_of(other)?.parse().ok(),
    }
}

/// Returns the elements of a list, or nothing for any other reply.
pub(super) fn list_of(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) | Value::Set(items) => items,
        _ => &[],
    }
}

/// Reads pairs: a map, or a flat list of names and values in turn.
pub(super) fn pairs_of(value: &Value) -> Vec<(String, String)> {
    let pair = |(name, value): (&Value, &Value)| Some((text_of(name)?, text_of(value)?));
    match value {
        Value::Map(pairs) => pairs.iter().filter_map(|(n, v)| pair((n, v))).collect(),
        other => list_of(other)
            .chunks_exact(2)
            .filter_map(|two| pair((&two[0], &two[1])))
            .collect(),
    }
}
