//! Reads everything that a server has, in a form that does not depend on its version.

use std::collections::BTreeMap;

use redis::{Connection, Value};

use crate::servers::{field, list, run, text};

/// A held time differs from the true one by a multiple of this.
const HELD_SPAN_MS: i64 = 1 << 44;

/// What a server has under a name, and when that expires.
pub type Content = BTreeMap<String, (String, Option<i64>)>;

#[derive(Clone, Copy)]
pub struct Reading {
    /// Whether times may be held.
    pub is_moving: bool,
    /// Redis 6 passes on durations instead of times, and lets consumers claim entries that are deleted.
    pub is_from_redis_6: bool,
}

fn number(value: &Value) -> i64 {
    text(value).parse().unwrap()
}

impl Reading {
    /// Returns the first difference.
    pub fn compare(self, expected: &Content, found: &Content) -> Result<(), String> {
        // The times of a test are thousands of seconds apart.
        let tolerance_ms = if self.is_from_redis_6 { 60_000 } else { 0 };
        for name in expected.keys().chain(found.keys()) {
            let (there, here) = (expected.get(name), found.get(name));
            let is_same = there.zip(here).is_some_and(|(there, here)| {
                let times = there.1.zip(here.1);
                there.0 == here.0
                    && times.map_or(there.1 == here.1, |it| it.0.abs_diff(it.1) <= tolerance_ms)
            });
            if !is_same {
                return Err(format!(
                    "{name} is {there:?} on the replica, but {here:?} here"
                ));
            }
        }
        Ok(())
    }

    fn time(self, value: &Value) -> Option<i64> {
        let at = Some(number(value)).filter(|it| *it >= 0)?;
        Some(if self.is_moving {
            at % HELD_SPAN_MS
        } else {
            at
        })
    }

    pub fn content(self, server: &mut Connection) -> Content {
        let mut content = Content::new();
        for database in 0..3 {
            let keys = run(server, &format!("SELECT {database}; KEYS ??"));
            for key in list(&keys).iter().map(text) {
                self.add(server, &format!("{database} {key}"), &key, &mut content);
            }
        }
        let libraries = redis::cmd("FUNCTION")
            .arg("LIST")
            .arg("WITHCODE")
            .query(server);
        for library in list(&libraries.unwrap_or(Value::Nil)) {
            content.insert(
                text(field(library, "library_code").unwrap()),
                (String::new(), None),
            );
        }
        content
    }

    fn add(self, server: &mut Connection, name: &str, key: &str, content: &mut Content) {
        let mut ask = |command: &str| run(server, &command.replace('%', key));
        let kind = text(&ask("TYPE %"));
        let mut parts: Vec<String> = match kind.as_str() {
            // Each version chooses the encoding of a HyperLogLog by itself.
            "string" if text(&ask("GETRANGE % 0 3")) == "HYLL" => vec![text(&ask("PFCOUNT %"))],
            "string" => vec![text(&ask("GET %"))],
            "list" => vec![text(&ask("LRANGE % 0 -1"))],
            "set" => list(&ask("SMEMBERS %")).iter().map(text).collect(),
            "hash" => list(&ask("HGETALL %"))
                .chunks(2)
                .map(|it| text(&Value::Array(it.to_vec())))
                .collect(),
            "zset" => {
                // Versions print the same score differently.
                let member = |it: &[Value]| {
                    format!(
                        "{} {}",
                        text(&it[0]),
                        text(&it[1]).parse::<f64>().unwrap() + 0.0
                    )
                };
                list(&ask("ZRANGE % 0 -1 WITHSCORES"))
                    .chunks(2)
                    .map(member)
                    .collect()
            }
            "stream" => self.stream(&ask("XINFO STREAM % FULL COUNT 0")),
            _ => Vec::new(),
        };
        parts.sort();
        if kind == "hash" {
            for field in list(&ask("HKEYS %")).iter().map(text) {
                let time = redis::cmd("HPEXPIRETIME")
                    .arg(&[key, "FIELDS", "1", &field])
                    .query(server);
                let time = time.ok().and_then(|it: Value| self.time(&list(&it)[0]));
                content.insert(format!("{name} field {field}"), (String::new(), time));
            }
        }
        let time = redis::cmd("PEXPIRETIME")
            .arg(key)
            .query(server)
            .unwrap_or_else(|_| {
                let left_ms = number(&run(server, &format!("PTTL {key}")));
                let now_ms = number(&list(&run(server, "TIME"))[0]) * 1000;
                Value::Int(if left_ms < 0 { -1 } else { now_ms + left_ms })
            });
        content.insert(
            name.to_owned(),
            (format!("{kind} {parts:?}"), self.time(&time)),
        );
    }

    /// Describes the entries, groups, consumers and pending entries of a stream.
    fn stream(self, stream: &Value) -> Vec<String> {
        let of = |value: &Value, name| text(field(value, name).unwrap());
        let entries = list(field(stream, "entries").unwrap());
        let mut parts = vec![format!(
            "{} up to {}",
            of(stream, "entries"),
            of(stream, "last-generated-id")
        )];
        for group in list(field(stream, "groups").unwrap()) {
            let name = of(group, "name");
            parts.push(format!("{name} at {}", of(group, "last-delivered-id")));
            for consumer in list(field(group, "consumers").unwrap()) {
                parts.push(format!("{name} has {}", of(consumer, "name")));
            }
            for pending in list(field(group, "pending").unwrap()).iter().map(list) {
                let is_deleted = entries.iter().all(|it| list(it)[0] != pending[0]);
                // The guide names this difference.
                if !(is_deleted && self.is_from_redis_6) {
                    let [id, consumer, deliveries] = [0, 1, 3].map(|at| text(&pending[at]));
                    parts.push(format!("{name} gave {id} to {consumer} {deliveries} times"));
                }
            }
        }
        parts
    }
}
