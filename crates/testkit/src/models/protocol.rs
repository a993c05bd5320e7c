//! The models speak the protocol: commands as the crate `valkey` sends them, replies as it reads them.
//!
//! A simulation hands these functions to [`valkey::simulation::Network`], once time in the models has come to the
//! present. Replies hold what the charm's parsers read and nothing else. A command that the models do not know is a
//! panic with its name: nothing is silently accepted. Whoever waits for a message or for a late reply has to be woken
//! when [`Cluster::stirred`] has risen.
//!
//! Passwords are checked at a login, rights are not. Connections are never used up,
//! and no client but the charm's has one that could be listed.

mod sentinel;
mod server;
mod text;

use std::time::Duration;

use redis::Value;
use valkey::Endpoint;
use valkey::limits::{HEARTBEAT_CHANNEL, SENTINEL_PORT};
use valkey::simulation::{Closed, Reply};

use super::api::{Failure, Millis};
use super::cluster::{Cluster, Contact};
use super::server::{Host, Queued};
use super::settings::Users;
use super::waiting::{Open, Wait};

/// How long a command takes to another machine and back. On the same one it takes less than the models can tell.
const WAY: Millis = 1;

/// What a process does with a command.
enum Outcome {
    /// It replies at once.
    Reply(Value),
    /// It replies after so many milliseconds.
    Late(Millis, Value),
    /// It ends instead, after so many milliseconds.
    Ends(Millis),
    /// It cannot reply yet.
    Waits,
}

/// Connects to a server or a Sentinel, whatever users it has. The reply's value is for [`is_open`].
pub fn connect(cluster: &mut Cluster, from: &str, to: &Endpoint) -> Reply {
    ask(cluster, from, to, &[b"AUTH"])
}

/// As [`connect`], with a login that the process checks.
pub fn log_in(
    cluster: &mut Cluster,
    from: &str,
    to: &Endpoint,
    user: &str,
    password: &str,
) -> Reply {
    ask(
        cluster,
        from,
        to,
        &[b"AUTH", user.as_bytes(), password.as_bytes()],
    )
}

/// Returns whether the process that greeted a connection still runs, as far as the caller is told.
pub fn is_open(cluster: &Cluster, from: &str, to: &Endpoint, greeting: &Value) -> bool {
    let Value::Int(process) = greeting else {
        return true;
    };
    let Some((from, addr)) = cluster.find(from).zip(cluster.number(to.host())) else {
        return true;
    };
    let Some(host) = cluster.reached(from, addr) else {
        return true;
    };
    cluster.process_at(host, to) == Some(*process)
}

/// Sends a command to a server or a Sentinel, over a connection that is open.
///
/// # Panics
///
/// When the models do not know the command.
pub fn ask(cluster: &mut Cluster, from: &str, to: &Endpoint, words: &[&[u8]]) -> Reply {
    let Some((from, addr)) = cluster.find(from).zip(cluster.number(to.host())) else {
        return Reply::Silence;
    };
    let is_sentinel = to.port() == SENTINEL_PORT;
    let contact = if is_sentinel {
        cluster.contact_sentinel(from, addr)
    } else {
        cluster.contact_server(from, addr)
    };
    let host = match contact {
        Contact::Answers(host) => host,
        Contact::Refused => return Reply::Closed(way(cluster.at[addr], from)),
        // Nobody waits for the reply to this, since there is none.
        Contact::Silent if words[0] == b"REPLCONF" => {
            return Reply::Value(Duration::ZERO, Value::Nil);
        }
        Contact::Silent => return cluster.leave(from, cluster.reached(from, addr), to, words),
    };
    if words[0] == b"AUTH" {
        let greeting = if is_sentinel {
            cluster.sentinel_greeting(host, words)
        } else {
            cluster.server_greeting(host, words)
        };
        return Reply::Value(way(Some(host), from), greeting);
    }
    if is_sentinel {
        let outcome = cluster.ask_sentinel(host, words);
        return reply(outcome, way(Some(host), from)).unwrap_or(Reply::Silence);
    }
    let mut wait = Wait::default();
    let outcome = cluster.ask_server(host, words, &mut wait);
    let reply = reply(outcome, way(Some(host), from)).unwrap_or_else(|| {
        let open = cluster.open(from, words, wait);
        let number = open.number;
        cluster.wait_on(host, open);
        Reply::Waiting(number)
    });
    cluster.react();
    reply
}

/// Returns the reply to a command that was left [`Reply::Waiting`], once there is one.
pub fn late_reply(cluster: &mut Cluster, number: u64) -> Option<Reply> {
    cluster.late_reply(number)
}

/// Returns the next message that a Sentinel published since `heard`; see [`valkey::simulation::Network::next_message`].
///
/// For a server, it returns the latest heartbeat.
///
/// # Errors
///
/// [`Closed`] once the process that was listened to has ended.
pub fn next_message(
    cluster: &mut Cluster,
    from: &str,
    to: &Endpoint,
    heard: &mut Option<u64>,
) -> Result<Option<(String, String)>, Closed> {
    let known = cluster.find(from).zip(cluster.number(to.host()));
    let Some(host) = known.and_then(|(from, addr)| cluster.reached(from, addr)) else {
        // It may be back before anybody gives the connection up.
        return if heard.is_some() {
            Ok(None)
        } else {
            Err(Closed)
        };
    };
    let process = cluster.process_at(host, to).ok_or(Closed)?;
    let process = u64::try_from(process).unwrap_or_default();
    if to.port() != SENTINEL_PORT {
        let (count, text) = &cluster.hosts[host].server.heartbeat;
        let latest = process << 32 | u64::from(*count);
        return match heard.replace(latest) {
            Some(before) if before >> 32 != process => Err(Closed),
            Some(before) if before != latest => {
                Ok(Some((HEARTBEAT_CHANNEL.to_owned(), text.clone())))
            }
            _ => Ok(None),
        };
    }
    let place = |number: usize| process << 32 | u64::try_from(number).unwrap_or_default();
    let Some(before) = *heard else {
        *heard = Some(place(cluster.hosts[host].said_in_all));
        return Ok(None);
    };
    if before >> 32 != process {
        return Err(Closed);
    }
    let next = usize::try_from(before & u64::from(u32::MAX)).unwrap_or(usize::MAX);
    let Some((number, message)) = cluster.message(host, next) else {
        return Ok(None);
    };
    *heard = Some(place(number + 1));
    Ok(Some(message))
}

/// Returns the hello messages that a client hears in each round of the Sentinels that listens to a server.
pub fn hellos(cluster: &Cluster, from: &str, to: &Endpoint) -> Vec<String> {
    let known = cluster.find(from).zip(cluster.number(to.host()));
    let reached = known.and_then(|(from, addr)| cluster.reached(from, addr));
    reached.map_or_else(Vec::new, |on| cluster.hellos_on(on))
}

/// Returns how long a command from one machine to another takes, with its reply.
const fn way(to: Option<Host>, from: Host) -> Duration {
    match to {
        Some(to) if to == from => Duration::ZERO,
        _ => Duration::from_millis(WAY),
    }
}

/// Turns what a process does into what the caller gets; nothing if it cannot reply yet.
fn reply(outcome: Outcome, way: Duration) -> Option<Reply> {
    Some(match outcome {
        Outcome::Reply(value) => Reply::Value(way, value),
        Outcome::Late(after, value) => Reply::Value(way + Duration::from_millis(after), value),
        Outcome::Ends(after) => Reply::Closed(way + Duration::from_millis(after)),
        Outcome::Waits => return None,
    })
}

/// Returns the error reply for what the models refuse.
fn refusal(failure: &Failure) -> Value {
    match failure {
        Failure::Loading => text::error("LOADING Valkey is loading the dataset in memory"),
        Failure::ReadOnly => text::error("READONLY You can't write against a read only replica."),
        Failure::NoReplicas => text::error("NOREPLICAS Not enough good replicas to write."),
        Failure::Misconf => {
            text::error("MISCONF Errors writing to the AOF file: No space left on device")
        }
        Failure::Error(words) => {
            let codes = ["INPROG ", "NOGOODSLAVE ", "NOQUORUM "];
            if codes.iter().any(|code| words.starts_with(code)) {
                text::error(words)
            } else {
                text::error(&format!("ERR {words}"))
            }
        }
        Failure::Refused | Failure::Unreachable | Failure::Silent | Failure::Paused => {
            panic!("{failure:?} is no reply")
        }
    }
}

/// Reads a number that the charm wrote.
fn number<T: std::str::FromStr>(word: &[u8]) -> T {
    let number = text_in(word).parse().ok();
    number.unwrap_or_else(|| panic!("{:?} is no number", text_in(word)))
}

/// Reads a text that the charm wrote.
fn text_in(word: &[u8]) -> &str {
    std::str::from_utf8(word).expect("the charm sends text")
}

/// Stops the simulation at a command that the models do not know.
fn unknown(words: &[&[u8]]) -> ! {
    let words: Vec<_> = words
        .iter()
        .map(|word| String::from_utf8_lossy(word))
        .collect();
    panic!("the models do not know the command {}", words.join(" "))
}

/// Returns the reply to `AUTH`: the number of the process, unless it refuses the login.
fn greeting(process: Option<u32>, users: &Users, words: &[&[u8]]) -> Value {
    match words {
        [_, user, password] if !users.accepts(text_in(user), text_in(password)) => {
            text::error("WRONGPASS invalid username-password pair or user is disabled.")
        }
        _ => Value::Int(process.unwrap_or_default().into()),
    }
}

impl Cluster {
    fn server_greeting(&self, host: Host, words: &[&[u8]]) -> Value {
        let server = &self.hosts[host].server;
        greeting(server.process, &server.users, words)
    }

    fn sentinel_greeting(&self, host: Host, words: &[&[u8]]) -> Value {
        let sentinel = self.hosts[host].sentinel.as_deref();
        sentinel.map_or(Value::Int(0), |it| greeting(it.process, &it.users, words))
    }

    /// Returns the number of the process that an endpoint of a machine is served by.
    fn process_at(&self, host: Host, to: &Endpoint) -> Option<i64> {
        let machine = &self.hosts[host];
        let process = if to.port() == SENTINEL_PORT {
            machine.sentinel.as_deref()?.process
        } else {
            machine.server.process
        };
        process.map(i64::from)
    }

    /// Leaves a command in the connection to a process that does not answer.
    fn leave(&mut self, from: Host, to: Option<Host>, at: &Endpoint, words: &[&[u8]]) -> Reply {
        let Some(host) = to else {
            return Reply::Silence;
        };
        let open = self.open(from, words, Wait::default());
        let number = open.number;
        if at.port() == SENTINEL_PORT {
            if let Some(sentinel) = self.hosts[host].sentinel.as_deref_mut() {
                sentinel.open.push(open);
            }
        } else {
            self.hosts[host].server.queued.push(Queued::Command(open));
        }
        Reply::Waiting(number)
    }

    /// Runs a command that waited for a server.
    pub(super) fn try_on_server(&mut self, host: Host, mut open: Open) {
        let words: Vec<&[u8]> = open.words.iter().map(Vec::as_slice).collect();
        let outcome = if words[0] == b"AUTH" {
            Outcome::Reply(self.server_greeting(host, &words))
        } else {
            self.ask_server(host, &words, &mut open.wait)
        };
        match reply(outcome, way(Some(host), open.from)) {
            Some(reply) => self.answer_late(open.number, reply),
            None => self.wait_on(host, open),
        }
    }

    /// Runs a command that waited for a frozen Sentinel.
    pub(super) fn try_on_sentinel(&mut self, host: Host, open: &Open) {
        let words: Vec<&[u8]> = open.words.iter().map(Vec::as_slice).collect();
        let outcome = if words[0] == b"AUTH" {
            Outcome::Reply(self.sentinel_greeting(host, &words))
        } else {
            self.ask_sentinel(host, &words)
        };
        if let Some(reply) = reply(outcome, way(Some(host), open.from)) {
            self.answer_late(open.number, reply);
        }
    }
}

#[cfg(test)]
mod tests;
