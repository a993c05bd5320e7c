//! Rewrites the commands that a source sends to its replicas into those that have the same effect here.
//!
//! A source sends only what has succeeded. So conditions on a whole command are left out, and with them those that only
//! Redis has. The test `differential` compares the result with a replica of the source.

use bytes::Bytes;

use super::expiry::Times;
use crate::commands::Command;
use crate::limits::CHARM_KEYS;

/// Beginning of the key with which Canonical's charm locks the removal of units.
const OTHER_CHARM_KEY: &str = "scale_down_lock_";

/// Returns whether a key belongs to a charm and not to the data.
pub(super) fn is_internal(key: &[u8]) -> bool {
    key.starts_with(CHARM_KEYS.as_bytes()) || key.starts_with(OTHER_CHARM_KEY.as_bytes())
}

/// Why a command cannot be repeated here.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// It gives fields an expiry, which this server lacks.
    FieldExpiry,
    /// It has this option, which this server lacks.
    Option(&'static str),
    /// Valkey has nothing like it.
    Unknown,
}

/// What a translation depends on.
#[derive(Clone, Copy)]
pub(super) struct Terms {
    /// The time from which a duration counts. It is later than on the source, so nothing expires early.
    pub now_ms: i64,
    pub times: Times,
    /// Whether this server is Valkey 9, which adds fields that expire and searches by polygon.
    pub expires_fields: bool,
}

/// Returns the key that a command changes, or the first one.
pub(super) fn key_of<'a>(
    name: &str,
    mut arguments: impl Iterator<Item = &'a [u8]>,
) -> Option<&'a [u8]> {
    match name {
        "FUNCTION" | "SELECT" | "SWAPDB" | "FLUSHDB" | "FLUSHALL" => None,
        "BITOP" | "XGROUP" | "MSETEX" | "PFDEBUG" => arguments.nth(1),
        "EVAL" | "EVALSHA" | "FCALL" => {
            arguments.nth(1).filter(|keys| *keys != b"0")?;
            arguments.next()
        }
        _ => arguments.next(),
    }
}

/// Returns the option of a command that this server lacks, if it has one.
fn lacking(name: &str, arguments: &[Bytes], is_valkey_9: bool) -> Option<&'static str> {
    let is = |at: usize, word: &str| arguments.get(at).is_some_and(|it| upper(it) == word);
    match name {
        "BITOP" => ["DIFF", "DIFF1", "ANDOR", "ONE"]
            .into_iter()
            .find(|it| is(0, it)),
        "ZUNIONSTORE" | "ZINTERSTORE" => {
            let options = usize::try_from(number(arguments.get(1)?)?)
                .ok()?
                .saturating_add(2);
            let mut places = options..arguments.len();
            places
                .any(|at| is(at, "COUNT"))
                .then_some("AGGREGATE COUNT")
        }
        "GEOSEARCHSTORE" if !is_valkey_9 => {
            let mut places = 2..arguments.len();
            let found = places.any(|at| is(at, "BYPOLYGON") && !is(at - 1, "FROMMEMBER"));
            found.then_some("BYPOLYGON")
        }
        _ => None,
    }
}

pub(super) fn upper(word: &[u8]) -> String {
    String::from_utf8_lossy(&word[..word.len().min(64)]).to_ascii_uppercase()
}

pub(super) fn number(word: &[u8]) -> Option<i64> {
    str::from_utf8(word).ok()?.parse().ok()
}

fn build(name: &'static str, parts: &[&[Bytes]]) -> Command {
    std::iter::once(name.into()).chain(parts.concat()).collect()
}

impl Terms {
    /// Returns the time for an option such as `EX` and its value.
    fn time(self, unit: &str, value: &[u8]) -> Option<Bytes> {
        let scale = if unit.starts_with('P') { 1 } else { 1000 };
        let from = if unit.ends_with("AT") { 0 } else { self.now_ms };
        let at = number(value)?.saturating_mul(scale).saturating_add(from);
        Some(self.times.of(at).to_string().into())
    }

    /// Returns what remains of the options of `SET` and its relatives, and the arguments from `FIELDS` on.
    fn options(self, mut rest: &[Bytes]) -> Option<(Command, &[Bytes])> {
        let mut kept = Vec::new();
        while let Some(word) = rest.first().map(|it| upper(it)).filter(|it| it != "FIELDS") {
            let taken = match word.as_str() {
                "EX" | "PX" | "EXAT" | "PXAT" => {
                    kept.extend(["PXAT".into(), self.time(&word, rest.get(1)?)?]);
                    2
                }
                "KEEPTTL" => {
                    kept.push("KEEPTTL".into());
                    1
                }
                "IFEQ" | "IFNE" | "IFDEQ" | "IFDNE" => 2,
                "NX" | "XX" | "GET" | "FNX" | "FXX" => 1,
                _ => return None,
            };
            rest = rest.get(taken..)?;
        }
        Some((kept, rest))
    }

    /// Returns the commands that stand for one whose name is `name`.
    pub(super) fn translate(self, name: &str, command: Command) -> Result<Vec<Command>, Refusal> {
        if let Some(option) = lacking(name, &command[1..], self.expires_fields) {
            return Err(Refusal::Option(option));
        }
        let translated = match (name, &command[1..]) {
            // Messages are no data, and those of Sentinels would mislead ours. Scripts arrive as their effects.
            ("PUBLISH" | "SPUBLISH" | "SCRIPT" | "XCFGSET" | "XIDMPRECORD", _) => Some(Vec::new()),
            ("DEL" | "UNLINK", keys) if keys.iter().any(|it| is_internal(it)) => {
                let keys = keys.chunks(1).filter(|it| !is_internal(&it[0]));
                Some(keys.map(|key| build("UNLINK", &[key])).collect())
            }
            (_, [key, ..]) if is_internal(key) => Some(Vec::new()),
            ("EVAL" | "EVALSHA" | "FCALL", _) => None,
            ("DELEX" | "DELIFEQ", [_, ..]) => Some(vec![build("DEL", &[&command[1..2]])]),
            ("HGETDEL", [_, _, _, fields @ ..]) => {
                Some(vec![build("HDEL", &[&command[1..2], fields])])
            }
            ("SET", [_, _, _, ..])
            | (
                "SETEX" | "PSETEX" | "MSETEX" | "EXPIRE" | "PEXPIRE" | "EXPIREAT" | "PEXPIREAT",
                _,
            ) => self.of_keys(name, &command[1..]),
            ("HSETEX" | "HPERSIST" | "HEXPIRE" | "HPEXPIRE" | "HEXPIREAT" | "HPEXPIREAT", rest) => {
                return self.of_fields(name, rest);
            }
            ("XADD" | "XTRIM" | "XDELEX" | "XACKDEL", rest) => return of_streams(name, rest),
            _ => Some(vec![command]),
        };
        translated.ok_or(Refusal::Unknown)
    }

    fn of_keys(self, name: &str, arguments: &[Bytes]) -> Option<Vec<Command>> {
        Some(match (name, arguments) {
            ("SET", [_, _, options @ ..]) => {
                vec![build("SET", &[&arguments[..2], &self.options(options)?.0])]
            }
            ("SETEX" | "PSETEX", [key, time, value]) => {
                let time = self.time(name, time)?;
                vec![build(
                    "SET",
                    &[&[key.clone(), value.clone(), "PXAT".into(), time]],
                )]
            }
            ("MSETEX", [count, rest @ ..]) => {
                let (pairs, options) =
                    rest.split_at_checked(usize::try_from(number(count)?).ok()?.checked_mul(2)?)?;
                let options = self.options(options)?.0;
                pairs
                    .chunks(2)
                    .map(|pair| build("SET", &[pair, &options]))
                    .collect()
            }
            (_, [key, time, ..]) => vec![build(
                "PEXPIREAT",
                &[&[key.clone(), self.time(name, time)?]],
            )],
            _ => return None,
        })
    }

    fn of_fields(self, name: &str, arguments: &[Bytes]) -> Result<Vec<Command>, Refusal> {
        let (key, rest) = arguments.split_at_checked(1).ok_or(Refusal::Unknown)?;
        let command = match name {
            "HPERSIST" if !self.expires_fields => return Ok(Vec::new()),
            "HPERSIST" => build("HPERSIST", &[arguments]),
            "HSETEX" => match self.options(rest).ok_or(Refusal::Unknown)? {
                (options, fields) if self.expires_fields => {
                    build("HSETEX", &[key, &options, fields])
                }
                // Redis sends `HINCRBYFLOAT` like this.
                (options, [_, _, pairs @ ..]) if options.len() < 2 => build("HSET", &[key, pairs]),
                _ => return Err(Refusal::FieldExpiry),
            },
            _ if !self.expires_fields => return Err(Refusal::FieldExpiry),
            _ => {
                // Valkey sends the condition with all fields, also with those for which it did not hold.
                let time = rest.first().and_then(|it| self.time(&name[1..], it));
                build(
                    "HPEXPIREAT",
                    &[key, &[time.ok_or(Refusal::Unknown)?], &rest[1..]],
                )
            }
        };
        Ok(vec![command])
    }
}

/// Leaves out the options of Redis that change nothing. Those that depend on the consumers' groups cannot be repeated.
fn of_streams(name: &str, arguments: &[Bytes]) -> Result<Vec<Command>, Refusal> {
    let mut lacking = None;
    let commands = without_options(name, arguments, &mut lacking);
    commands.ok_or(lacking.map_or(Refusal::Unknown, Refusal::Option))
}

fn without_options(
    name: &str,
    arguments: &[Bytes],
    lacking: &mut Option<&'static str>,
) -> Option<Vec<Command>> {
    let (head, mut rest) = arguments.split_at_checked(if name == "XACKDEL" { 2 } else { 1 })?;
    let (mut kept, mut ids) = (Vec::new(), &[][..]);
    while let Some(word) = rest.first().map(|it| upper(it)) {
        *lacking = ["DELREF", "ACKED"].into_iter().find(|it| *it == word);
        let (taken, is_kept) = match word.as_str() {
            _ if lacking.is_some() => return None,
            "KEEPREF" => (1, false),
            // The source has replaced `~` and its bound by the exact result, for which a client may give no limit.
            "IDMPAUTO" | "LIMIT" => (2, false),
            "IDMP" => (3, false),
            "IDS" => {
                let count = usize::try_from(number(rest.get(1)?)?).ok()?;
                ids = rest.get(2..)?.get(..count)?;
                (2 + count, false)
            }
            "NOMKSTREAM" => (1, true),
            "MAXLEN" | "MINID" if matches!(rest.get(1)?.as_ref(), b"=" | b"~") => (3, true),
            "MAXLEN" | "MINID" => (2, true),
            // The id of a new entry, and its fields.
            _ => (rest.len(), true),
        };
        kept.extend_from_slice(
            rest.split_off(..taken)?
                .get(..if is_kept { taken } else { 0 })?,
        );
    }
    Some(match name {
        "XADD" => vec![build("XADD", &[head, &kept])],
        "XTRIM" => vec![build("XTRIM", &[head, &kept])],
        "XDELEX" => vec![build("XDEL", &[head, ids])],
        // Redis deletes only the entries that the group has had pending.
        _ => ids
            .chunks(1)
            .map(|id| {
                build(
                    "EVAL",
                    &[&[ACKNOWLEDGE_AND_DELETE.into(), "1".into()], head, id],
                )
            })
            .collect(),
    })
}

const ACKNOWLEDGE_AND_DELETE: &str = "if redis.call('XACK', KEYS[1], ARGV[1], ARGV[2]) == 1 then redis.call('XDEL', KEYS[1], ARGV[2]) end";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_rewritten_left_out_or_refused() {
        for (sent, expires_fields, expected) in [
            ("rpush l a", false, "rpush l a"),
            ("SET k EX", false, "SET k EX"),
            ("set k v nx ex 2 get", false, "SET k v PXAT @3000"),
            ("SET k v IFEQ PX KEEPTTL", false, "SET k v KEEPTTL"),
            ("SET k v PXAT 7", false, "SET k v PXAT @7"),
            ("SET k v NEWOPTION", false, "Unknown"),
            ("SETEX k 2 v", false, "SET k v PXAT @3000"),
            ("PSETEX k 2 v", false, "SET k v PXAT @1002"),
            (
                "MSETEX 2 a 1 b 2 PXAT 7",
                false,
                "SET a 1 PXAT @7; SET b 2 PXAT @7",
            ),
            ("EXPIRE k 2", false, "PEXPIREAT k @3000"),
            ("EXPIREAT k 2", false, "PEXPIREAT k @2000"),
            ("PEXPIREAT k 7 GT", false, "PEXPIREAT k @7"),
            (
                "PEXPIREAT k 9223372036854775807",
                false,
                "PEXPIREAT k 9223372036854775807",
            ),
            (
                "HPEXPIREAT h 7 NX FIELDS 1 a",
                true,
                "HPEXPIREAT h @7 NX FIELDS 1 a",
            ),
            ("HPEXPIREAT h 7 FIELDS 1 a", false, "FieldExpiry"),
            (
                "HSETEX h FNX PXAT 7 FIELDS 1 a b",
                true,
                "HSETEX h PXAT @7 FIELDS 1 a b",
            ),
            ("HSETEX h PXAT 7 FIELDS 1 a b", false, "FieldExpiry"),
            ("HSETEX h KEEPTTL FIELDS 1 a b", false, "HSET h a b"),
            (
                "XADD s KEEPREF MAXLEN = 1 IDMP p i 1-1 ACKED b",
                false,
                "XADD s MAXLEN = 1 1-1 ACKED b",
            ),
            ("XTRIM s MINID 5 ACKED", false, r#"Option("ACKED")"#),
            (
                "XADD s MAXLEN = 7 LIMIT 9 1-1 LIMIT b",
                false,
                "XADD s MAXLEN = 7 1-1 LIMIT b",
            ),
            ("HGETDEL h FIELDS 2 a b", false, "HDEL h a b"),
            ("ZUNIONSTORE d 1 COUNT", false, "ZUNIONSTORE d 1 COUNT"),
            ("DEL scale_down_lock_valkey a", false, "UNLINK a"),
            ("XDELEX s IDS 2 1-1 1-2 KEEPREF", false, "XDEL s 1-1 1-2"),
            ("BITOP DIFF d a b", false, r#"Option("DIFF")"#),
            ("EVAL return 0", false, "Unknown"),
            ("PUBLISH __sentinel__:hello x", false, ""),
            ("DEL __valkey-operator__:closed", false, ""),
            ("SET scale_down_lock_valkey valkey/1", false, ""),
        ] {
            let command: Command = sent.split(' ').map(Bytes::from).collect();
            let terms = Terms {
                now_ms: 1000,
                times: Times::Held,
                expires_fields,
            };
            let held = |at| Times::Held.of(at);
            let word = |word: &Bytes| match number(word) {
                Some(at) if (held(1)..held(1) + 9000).contains(&at) => {
                    format!("@{}", at - held(1) + 1)
                }
                _ => String::from_utf8_lossy(word).into_owned(),
            };
            let text = |command: &Command| command.iter().map(word).collect::<Vec<_>>().join(" ");
            let found = match terms.translate(&upper(&command[0]), command) {
                Ok(commands) => commands.iter().map(text).collect::<Vec<_>>().join("; "),
                Err(refusal) => format!("{refusal:?}"),
            };
            assert_eq!(found, expected, "{sent}");
        }
    }
}
