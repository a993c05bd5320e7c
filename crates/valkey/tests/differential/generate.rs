//! Makes random commands from their syntax, on few keys and values so that they meet each other.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use fastrand::Rng;
use redis::{Connection, Value, cmd};

use crate::grammar::{Argument, Syntax};
use crate::servers::{run, text};

/// How often the source has to accept each command and option.
const ACCEPTED_MIN: usize = 4;

/// For each group of commands: the letter of its keys, their type, and the commands that fill the key `%`.
const KEYS: [(&str, char, &str, &str); 8] = [
    ("string", 's', "string", "SET % 7"),
    ("list", 'l', "list", "RPUSH % 1 2 3 a b a 2"),
    ("set", 'e', "set", "SADD % 1 2 3"),
    ("hash", 'h', "hash", "HSET % 1 1 2 2 a a"),
    ("sorted-set", 'z', "zset", "ZADD % 1 1 1 2 1 3 1 a 1 b"),
    (
        "geo",
        'g',
        "zset",
        "GEOADD % 1 1 1 1 2 2 2 1 3 0.5 0.5 a 2 2 b",
    ),
    ("hyperloglog", 'p', "string", "PFADD % 1 2"),
    (
        "stream",
        'x',
        "stream",
        "XADD % 1-1 a 1; XADD % 2-1 a 1; XADD % 3-1 a 1; XADD % 4-1 a 1; XADD % 5-1 a 1; XADD % 6-1 a 1; \
         XADD % 7-1 a 1; XGROUP CREATE % g0 0; XREADGROUP GROUP g0 c0 COUNT 4 STREAMS % >",
    ),
];

pub struct Generator {
    random: Rng,
    commands: Vec<Syntax>,
    left_out: Vec<String>,
    /// How often the source has accepted each command, and each of its options.
    accepted: BTreeMap<String, usize>,
}

/// One command while it is being made.
struct Draft<'a> {
    random: &'a mut Rng,
    source: &'a mut Connection,
    syntax: &'a Syntax,
    left_out: &'a [String],
    /// The length of all its lists, so that they fit each other and their counts.
    count: usize,
    words: Vec<Vec<u8>>,
    used: Vec<String>,
}

impl Generator {
    pub fn new(seed: u64, mut commands: Vec<Syntax>, left_out: &[&str]) -> Self {
        commands.retain(|it| !left_out.contains(&it.name.as_str()));
        let mut accepted = BTreeMap::new();
        for command in &commands {
            let tokens = command.arguments.iter().flat_map(Argument::tokens);
            let options = tokens.map(|token| format!("{} {token}", command.name));
            accepted.extend(options.chain([command.name.clone()]).map(|it| (it, 0)));
        }
        accepted.retain(|name, _| !left_out.contains(&name.as_str()));
        Self {
            random: Rng::with_seed(seed),
            commands,
            left_out: left_out.iter().map(ToString::to_string).collect(),
            accepted,
        }
    }

    /// Returns the commands and options that the source has not accepted often enough.
    pub fn unseen(&self) -> Vec<String> {
        let rare = self.accepted.iter().filter(|it| *it.1 < ACCEPTED_MIN);
        rare.map(|it| it.0.clone()).collect()
    }

    /// Sends so many commands, and returns those that the source has accepted.
    pub fn round(&mut self, source: &mut Connection, count: usize) -> Vec<String> {
        let mut sent = vec![format!("SELECT {}", self.random.u8(..3))];
        run(source, &sent[0]);
        for (_, letter, kind, fill) in KEYS {
            for key in [format!("{letter}0"), format!("{letter}1")] {
                if text(&run(source, &format!("TYPE {key}"))) != kind || self.random.u8(..4) == 0 {
                    run(source, &format!("DEL %; {fill}").replace('%', &key));
                    sent.push(format!("(fills {key})"));
                }
            }
        }
        let unseen = self.unseen();
        // Commands of one group follow each other, because they depend on each other's results.
        let group = self.commands[self.random.usize(..self.commands.len())]
            .group
            .clone();
        for _ in 0..count {
            let (way, wanted) = (self.random.u8(..4), self.random.choice(&unseen));
            let fits = |it: &&Syntax| match (way, wanted) {
                (0, Some(wanted)) => format!("{wanted} ").starts_with(&format!("{} ", it.name)),
                (1, _) => true,
                _ => it.group == group,
            };
            let syntax = self
                .random
                .choice(self.commands.iter().filter(fits).collect::<Vec<_>>())
                .unwrap();
            let mut draft = Draft {
                count: if syntax.name == "GEOSEARCHSTORE" {
                    3
                } else {
                    self.random.usize(1..=2)
                },
                random: &mut self.random,
                source,
                syntax,
                left_out: &self.left_out,
                words: syntax.name.split(' ').map(Vec::from).collect(),
                used: vec![syntax.name.clone()],
            };
            syntax.arguments.iter().for_each(|it| draft.add(it));
            if draft.send() {
                sent.push(
                    String::from_utf8_lossy(&draft.words.join(&b' '))
                        .escape_debug()
                        .to_string(),
                );
                for name in draft.used {
                    *self.accepted.get_mut(&name).unwrap() += 1;
                }
            }
        }
        sent
    }
}

impl Draft<'_> {
    /// Returns whether the source has accepted the command. Nothing blocks within a transaction.
    fn send(&mut self) -> bool {
        let mut all = redis::pipe();
        let is_inside = self.syntax.blocks || self.random.u8(..8) == 0;
        if is_inside {
            all.cmd("MULTI");
        }
        all.add_command(redis::Cmd::new()).arg(&self.words);
        if is_inside {
            all.cmd("EXEC");
        }
        // Redis 8 answers some invalid commands twice, so the replies end with a mark.
        all.cmd("ECHO").arg("end of replies");
        self.source
            .send_packed_command(&all.get_packed_pipeline())
            .unwrap();
        let mut is_accepted = true;
        loop {
            let reply = self.source.recv_response().unwrap();
            if text(&reply) == "end of replies" {
                return is_accepted;
            }
            is_accepted &= reply.extract_error().is_ok();
        }
    }

    fn is_allowed(&self, argument: &Argument) -> bool {
        let name = |token| format!("{} {token}", self.syntax.name);
        argument.kind == "oneof"
            || argument
                .tokens()
                .into_iter()
                .all(|it| !self.left_out.contains(&name(it)))
    }

    fn add(&mut self, argument: &Argument) {
        if argument.is("optional") && (self.random.bool() || !self.is_allowed(argument)) {
            return;
        }
        for time in 0..if argument.is("multiple") {
            self.count
        } else {
            1
        } {
            if let Some(token) = argument
                .token
                .as_ref()
                .filter(|_| time == 0 || argument.is("multiple_token"))
            {
                // Redis 6 knows units of distance only in small letters.
                let is_unit = ["M", "KM", "FT", "MI"].contains(&token.as_str());
                self.words.push(
                    if is_unit {
                        token.to_lowercase()
                    } else {
                        token.clone()
                    }
                    .into(),
                );
                self.used.push(format!("{} {token}", self.syntax.name));
            }
            match argument.kind.as_str() {
                "pure-token" => {}
                "block" => argument.parts.iter().for_each(|it| self.add(it)),
                "oneof" => {
                    let allowed: Vec<_> = argument
                        .parts
                        .iter()
                        .filter(|it| self.is_allowed(it))
                        .collect();
                    let chosen = self.random.choice(allowed).unwrap();
                    self.add(chosen);
                }
                "key" => {
                    let key = self.key(&argument.name);
                    self.words.push(key.into());
                }
                _ if argument.name == "serialized-value" => {
                    let dump = self.dump();
                    self.words.push(dump);
                }
                _ => {
                    let value = self.value(argument);
                    self.words.push(value.into());
                }
            }
        }
    }

    fn key(&mut self, name: &str) -> String {
        let is_stored = self.words.last().is_some_and(|it| it.starts_with(b"STORE"));
        let is_written =
            ["newkey", "destination"].contains(&name) || self.syntax.name.starts_with("RESTORE");
        let letter = match self.syntax.group.as_str() {
            // What has any type, or scores that are no places, stays apart.
            _ if is_stored => 't',
            "geo" | "generic" | "server" if is_written => 't',
            "generic" if self.syntax.name == "SORT" => self.random.choice(['l', 'e', 'z']).unwrap(),
            "generic" => self.random.choice(KEYS).unwrap().1,
            "bitmap" => 's',
            group => KEYS.iter().find(|it| it.0 == group).map_or('t', |it| it.1),
        };
        format!("{letter}{}", self.random.u8(..2))
    }

    fn dump(&mut self) -> Vec<u8> {
        let request = match self.syntax.name.as_str() {
            "FUNCTION RESTORE" => "FUNCTION DUMP".to_owned(),
            _ => format!("DUMP {}0", self.random.choice(KEYS).unwrap().1),
        };
        match run(self.source, &request) {
            Value::BulkString(bytes) => bytes,
            _ => Vec::new(),
        }
    }

    fn one_of(&mut self, words: &str) -> String {
        self.random
            .choice(words.split(' ').collect::<Vec<_>>())
            .unwrap()
            .to_owned()
    }

    fn value(&mut self, argument: &Argument) -> String {
        let now_ms = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_millis();
        // A time is over, over in a moment, or not during the test.
        let far_s = self.random.u128(1..9) * 10_000;
        let (name, command) = (argument.name.as_str(), self.syntax.name.as_str());
        match name {
            "numkeys" | "numfields" | "numids" | "num-vertices" => self.count.to_string(),
            "seconds" => self.one_of(&format!("0 {far_s} {far_s} {far_s}")),
            "milliseconds" => self.one_of(&format!("0 1 3 {far_s}000 {far_s}000 {far_s}000")),
            "unix-time-seconds" => self.one_of(&format!("1 {0} {0}", now_ms / 1000 + far_s)),
            "unix-time-milliseconds" => {
                self.one_of(&format!("1 {} {1} {1}", now_ms + 2, now_ms + far_s * 1000))
            }
            "ttl" => self.one_of(&format!("0 2 {}", now_ms + far_s * 1000)),
            "db" | "destination-db" | "index1" | "index2" => self.one_of("0 1 2"),
            "group" | "groupname" => self.one_of("g0 g0 g0 g1"),
            "consumer" | "consumername" => self.one_of("c0 c1"),
            "min-idle-time" | "lowerbound" => "0".to_owned(),
            "id" if command == "XREADGROUP" => self.one_of("> > 0"),
            "id" if command == "XADD" => format!("{}-1", self.random.u8(8..30)),
            "last-id" => format!("{}-1", self.random.u8(20..40)),
            "entries-added" => "90".to_owned(),
            "id" | "lastid" | "max-deleted-id" | "max-deleted-entry-id" => {
                format!("{}-1", self.random.u8(1..9))
            }
            "threshold" => self.one_of("0 2 4 6"),
            "start" if command == "XAUTOCLAIM" => self.one_of("0 3"),
            "encoding" => self.one_of("u4 i8"),
            "operation" => self.one_of("AND OR XOR NOT"),
            "longitude" | "latitude" => self.one_of("0 1 3"),
            "radius" | "width" | "height" => self.one_of("100 900"),
            "min" | "max" if argument.kind == "string" => self.one_of("0 -1 2 - + [2 [a"),
            // Members of a set that weigh the same have no defined order, not even on a replica.
            "by-pattern" | "pattern" if self.words[1][0] != b'l' => "nosort".to_owned(),
            "by-pattern" | "get-pattern" | "pattern" => self.one_of("s* # nosort h0->1"),
            "library-name" => self.one_of("lib0 lib1"),
            "function-code" => format!(
                "#!lua name=lib{0}\nredis.register_function('f{0}', function() return {far_s} end)",
                self.random.u8(..2)
            ),
            "ifdeq-digest" | "ifdne-digest" => {
                let digest: Option<String> = cmd("DIGEST")
                    .arg(self.key("key"))
                    .query(self.source)
                    .unwrap_or_default();
                digest.unwrap_or_default()
            }
            "upperbound" => "9".to_owned(),
            _ => match argument.kind.as_str() {
                "integer" => self.one_of("-1 0 1 1 2 3 7"),
                "double" => self.one_of("0.5 1 2 -1"),
                _ => self.one_of("1 2 3 7 a b"),
            },
        }
    }
}
