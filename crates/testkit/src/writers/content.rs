//! What the writers write, and how to tell whether a server has it.
//!
//! Servers log, replay and replicate each type, transactions, scripts and expiry in their own way. So the writes take
//! turns. Each one has keys of its own and is atomic, and many would leave another value if they were applied twice.

use std::io;

use crate::wire::{Reply, Wire};

/// The databases that take turns. Some tests leave a server only seven.
const DATABASES: [&str; 3] = ["0", "1", "5"];

/// Number of writes that are looked up with one request.
const BATCH: usize = 200;

/// A script with two writes, which a server passes on as a transaction. It is also the body of the function.
const SCRIPT: &str =
    "redis.call('RPUSH', KEYS[1], ARGV[1]) return redis.call('RPUSH', KEYS[1], 'end')";

/// The forms of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    String,
    Transaction,
    Counter,
    Hash,
    List,
    Set,
    SortedSet,
    StreamWithGroup,
    Script,
    Function,
    Expiry,
    Deletion,
    Sketches,
}

const FORMS: [Form; 13] = [
    Form::String,
    Form::Transaction,
    Form::Counter,
    Form::Hash,
    Form::List,
    Form::Set,
    Form::SortedSet,
    Form::StreamWithGroup,
    Form::Script,
    Form::Function,
    Form::Expiry,
    Form::Deletion,
    Form::Sketches,
];

/// One write. Everything about its content follows from these numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Write {
    /// Number of the writer, which no other writer of this process has.
    pub writer: usize,
    /// Number of the write among those of its writer.
    pub number: usize,
    /// Number of the write that loaded the library of functions which this one uses, if it is not this one.
    library: Option<usize>,
}

/// Result of looking up a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// The server has all of it.
    Right,
    /// The server has only a part of it, or something else.
    Wrong(String),
    /// The server has nothing of it.
    Missing,
}

/// A command and the reply that it must get, with nested lists flattened.
type Check = (Vec<String>, String);

impl Write {
    /// Returns the first write of a writer.
    pub const fn first(writer: usize) -> Self {
        Self {
            writer,
            number: 0,
            library: None,
        }
    }

    /// Returns the next write. After a failure the server may be another one, which needs a library of its own.
    #[must_use]
    pub fn next(self, acknowledged: bool) -> Self {
        let loaded = (self.form() == Form::Function).then_some(self.number);
        Self {
            writer: self.writer,
            number: self.number + 1,
            library: self.library.or(loaded).filter(|_| acknowledged),
        }
    }

    /// Returns the key that exists if the write was applied.
    pub fn key(self) -> String {
        format!("w{}:{}", self.writer, self.number)
    }

    /// Sends the write. Returns whether the server acknowledged all of it.
    pub fn send(self, wire: &mut Wire) -> io::Result<bool> {
        let replies = call_all(wire, &self.commands())?;
        Ok(replies.iter().all(|reply| reply.refusal().is_none()))
    }

    const fn form(self) -> Form {
        FORMS[self.number % FORMS.len()]
    }

    fn select(self) -> Vec<String> {
        vec![
            "SELECT".to_owned(),
            DATABASES[self.number % DATABASES.len()].to_owned(),
        ]
    }

    /// Returns a value that is derived from the key, so that the value of another write is detected.
    fn value(self) -> String {
        // FNV-1a, 64 bit.
        let sum = self
            .key()
            .bytes()
            .fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
                (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
            });
        format!("v{sum:016x}")
    }

    fn library(self) -> String {
        format!("w{}_{}", self.writer, self.library.unwrap_or(self.number))
    }

    fn commands(self) -> Vec<Vec<String>> {
        let (key, value, library) = (self.key(), self.value(), self.library());
        let text = match self.form() {
            Form::String => format!("SET {key} {value}"),
            // With a single write, the server would pass it on without the transaction.
            Form::Transaction => format!("MULTI; APPEND {key} {value}; APPEND {key} -end; EXEC"),
            Form::Counter => format!("INCRBY {key} {}", self.number),
            Form::Hash => format!("MULTI; HSET {key} a {value} b 1; HINCRBY {key} b 2; EXEC"),
            Form::List => format!("MULTI; RPUSH {key} first {value} end; LPOP {key}; EXEC"),
            Form::Set => format!("SADD {key} {value} other"),
            Form::SortedSet => {
                format!("MULTI; ZADD {key} 1.5 {value} 2 other; ZINCRBY {key} 1 {value}; EXEC")
            }
            Form::StreamWithGroup => format!(
                "MULTI; XADD {key} 1-1 a done; XADD {key} 2-1 a {value}; XGROUP CREATE {key} group 0; \
                 XREADGROUP GROUP group worker STREAMS {key} >; XACK {key} group 1-1; EXEC"
            ),
            Form::Script => format!("EVAL script 1 {key} {value}"),
            Form::Function if self.library.is_some() => {
                format!("FCALL {library}_write 1 {key} {value}")
            }
            Form::Function => {
                format!("MULTI; FUNCTION LOAD library; FCALL {library}_write 1 {key} {value}; EXEC")
            }
            Form::Expiry => format!("SET {key} {value} EX 86400"),
            Form::Deletion => format!(
                "MULTI; SET {key}:expired 1 PX 1; SET {key}:deleted 1; DEL {key}:deleted; \
                 SET {key}:moved {value}; RENAME {key}:moved {key}; EXEC"
            ),
            Form::Sketches => format!(
                "MULTI; SETBIT {key} 100 1; PFADD {key}:count a b c; GEOADD {key}:place 13.4 52.5 here; EXEC"
            ),
        };
        let code = |word: String| match word.as_str() {
            "script" => SCRIPT.to_owned(),
            "library" => format!(
                "#!lua name={library}\n\
                 redis.register_function('{library}_write', function(KEYS, ARGV) {SCRIPT} end)\n\
                 redis.register_function{{function_name='{library}_read', flags={{'no-writes'}}, \
                 callback=function(KEYS) return redis.call('LRANGE', KEYS[1], 0, -1) end}}"
            ),
            _ => word,
        };
        let commands = text
            .split("; ")
            .map(|command| words(command).into_iter().map(code).collect());
        [self.select()].into_iter().chain(commands).collect()
    }

    /// Returns the checks of the write. The first one asks whether its key exists.
    fn checks(self) -> Vec<Check> {
        let (key, value) = (self.key(), self.value());
        let check = |command: String, reply: &str| (words(&command), reply.to_owned());
        let list = |read: String| vec![check(read, &format!("{value} end"))];
        let mut checks = vec![check(format!("EXISTS {key}"), "1")];
        checks.extend(match self.form() {
            Form::String => vec![
                check(format!("GET {key}"), &value),
                check(format!("TTL {key}"), "-1"),
            ],
            Form::Transaction => vec![check(format!("GET {key}"), &format!("{value}-end"))],
            Form::Counter => vec![check(format!("GET {key}"), &self.number.to_string())],
            Form::Hash => vec![check(format!("HMGET {key} a b"), &format!("{value} 3"))],
            Form::List | Form::Script => list(format!("LRANGE {key} 0 -1")),
            Form::Set => vec![check(format!("SMISMEMBER {key} {value} other"), "1 1")],
            Form::SortedSet => vec![check(
                format!("ZRANGE {key} 0 -1 WITHSCORES"),
                &format!("other 2 {value} 2.5"),
            )],
            Form::StreamWithGroup => vec![
                check(
                    format!("XRANGE {key} - +"),
                    &format!("1-1 a done 2-1 a {value}"),
                ),
                check(format!("XPENDING {key} group"), "1 2-1 2-1 worker 1"),
            ],
            Form::Function => list(format!("FCALL_RO {}_read 1 {key}", self.library())),
            Form::Expiry => {
                let expires =
                    "local left = redis.call('TTL', KEYS[1]) return left > 80000 and left <= 90000";
                let ask = ["EVAL_RO", expires, "1", &key].map(str::to_owned);
                vec![
                    check(format!("GET {key}"), &value),
                    (ask.into(), "1".to_owned()),
                ]
            }
            Form::Deletion => vec![
                check(format!("GET {key}"), &value),
                check(
                    format!("EXISTS {key}:expired {key}:deleted {key}:moved"),
                    "0",
                ),
            ],
            Form::Sketches => vec![
                check(format!("BITPOS {key} 1"), "100"),
                // `PFCOUNT` would write its result into the key.
                check(format!("GETRANGE {key}:count 0 3"), "HYLL"),
                check(
                    format!("GEOSEARCH {key}:place FROMLONLAT 13.4 52.5 BYRADIUS 1 km"),
                    "here",
                ),
            ],
        });
        checks
    }

    fn judge(self, checks: &[Check], replies: &[Reply]) -> Found {
        if replies[0] == Reply::Number(0) {
            return Found::Missing;
        }
        let mut answered = checks.iter().zip(replies.iter().map(flatten));
        match answered.find(|((_, expected), reply)| expected != reply) {
            None => Found::Right,
            Some(((command, expected), reply)) => Found::Wrong(format!(
                "{:?}: `{}` gives {reply:?} instead of {expected:?}",
                self.form(),
                command.join(" ")
            )),
        }
    }
}

/// Looks up writes on a server. The results are in the same order.
///
/// # Panics
///
/// If the server does not answer.
pub fn find(wire: &mut Wire, writes: &[Write]) -> Vec<Found> {
    let mut found = Vec::with_capacity(writes.len());
    for batch in writes.chunks(BATCH) {
        let checks: Vec<Vec<Check>> = batch.iter().map(|write| write.checks()).collect();
        let mut commands = Vec::new();
        for (write, checks) in batch.iter().zip(&checks) {
            commands.push(write.select());
            commands.extend(checks.iter().map(|(command, _)| command.clone()));
        }
        let replies = call_all(wire, &commands).expect("cannot read what was written");
        let mut replies = &replies[..];
        for (write, checks) in batch.iter().zip(&checks) {
            let (own, rest) = replies.split_at(1 + checks.len());
            assert_eq!(own[0].refusal(), None, "cannot select a database");
            found.push(write.judge(checks, &own[1..]));
            replies = rest;
        }
    }
    found
}

fn words(command: &str) -> Vec<String> {
    command.split(' ').map(str::to_owned).collect()
}

fn call_all(wire: &mut Wire, commands: &[Vec<String>]) -> io::Result<Vec<Reply>> {
    let commands = commands
        .iter()
        .map(|words| words.iter().map(String::as_str).collect());
    wire.call_all(&commands.collect::<Vec<_>>())
}

fn flatten(reply: &Reply) -> String {
    match reply {
        Reply::List(list) => list.iter().map(flatten).collect::<Vec<_>>().join(" "),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use valkey::InternalUser;

    use super::*;
    use crate::{
        model::SERVER_PORT,
        valkey_cluster::{Cluster, PATIENCE},
    };

    #[tokio::test]
    async fn every_form_is_found_and_so_are_its_loss_and_its_damage() {
        let cluster = Cluster::servers(1).await;
        let user = InternalUser::CharmedOperator;
        let password = cluster.credentials.password(user).expose();
        let address = (cluster.address(0), SERVER_PORT).into();
        let wire = &mut Wire::connect(address, user.name(), password, PATIENCE).unwrap();
        let writes = std::iter::successors(Some(Write::first(0)), |write| Some(write.next(true)));
        let writes: Vec<Write> = writes.take(FORMS.len() * DATABASES.len()).collect();
        assert_eq!(find(wire, &writes), vec![Found::Missing; writes.len()]);
        for write in &writes {
            assert!(write.send(wire).unwrap(), "{write:?}");
        }
        crate::until::until(
            "every write is there, and its short-lived key is not",
            async || find(wire, &writes) == vec![Found::Right; writes.len()],
        )
        .await;

        for (form, damage) in [
            (Form::String, "EXPIRE KEY 100"),
            (Form::Transaction, "APPEND KEY -end"),
            (Form::Counter, "INCR KEY"),
            (Form::Hash, "HDEL KEY b"),
            (Form::List, "LPUSH KEY first"),
            (Form::Set, "SREM KEY other"),
            (Form::SortedSet, "ZINCRBY KEY 1 other"),
            (Form::StreamWithGroup, "XACK KEY group 2-1"),
            (Form::Script, "RPOP KEY"),
            (Form::Function, "FUNCTION FLUSH"),
            (Form::Expiry, "PERSIST KEY"),
            (Form::Deletion, "SET KEY:deleted 1"),
            (Form::Sketches, "DEL KEY:count"),
        ] {
            let write = *writes.iter().find(|write| write.form() == form).unwrap();
            call_all(
                wire,
                &[write.select(), words(&damage.replace("KEY", &write.key()))],
            )
            .unwrap();
            assert!(
                matches!(find(wire, &[write])[0], Found::Wrong(_)),
                "{form:?}"
            );
        }
    }
}
