//! A live import means here what it meant on the source: random sequences of all write commands go to a source, and the
//! copy is compared with a replica of the source's own version. `DIFFERENTIAL_SEED` chooses other sequences.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests and their helpers panic on unexpected results"
)]

mod content;
mod generate;
mod grammar;
mod servers;

use std::path::Path;

use testkit::{
    programs::{newest_valkey, redis},
    valkey_cluster::{server_program, version_of},
};
use valkey::{Version, import::ImportError};

use self::{
    generate::Generator,
    servers::{Moving, run},
};

/// Commands, or options of commands, that the test does not send, and why.
const NOT_SENT: [(&str, &str); 5] = [
    ("CLUSTER FLUSHSLOT", "only a cluster has it"),
    ("TRIMSLOTS", "only a cluster has it"),
    (
        "MIGRATE",
        "it needs another server, and reaches a replica as DEL",
    ),
    ("PFDEBUG", "it is for the developers of a server"),
    (
        "XIDMPRECORD",
        "servers send it by themselves, after XADD with IDMP",
    ),
];

/// What no Valkey can repeat, each with an example that writes to the key `odd`.
const REFUSED: [(&str, &str); 25] = [
    ("ARDEL", ""),
    ("ARDELRANGE", ""),
    ("ARINSERT", "ARINSERT odd a"),
    ("ARMSET", "ARMSET odd 0 a"),
    ("ARRING", "ARRING odd 2 a"),
    ("ARSEEK", ""),
    ("ARSET", "ARSET odd 0 a"),
    ("VADD", "VADD odd VALUES 2 1 2 e"),
    ("VREM", ""),
    ("VSETATTR", ""),
    ("BITOP DIFF", "SET a 1; BITOP DIFF odd a b"),
    ("BITOP DIFF1", "SET a 1; BITOP DIFF1 odd a b"),
    ("BITOP ANDOR", "SET a 1; BITOP ANDOR odd a b"),
    ("BITOP ONE", "SET a 1; BITOP ONE odd a b"),
    (
        "ZUNIONSTORE COUNT",
        "ZADD z 1 a; ZUNIONSTORE odd 1 z AGGREGATE COUNT",
    ),
    (
        "ZINTERSTORE COUNT",
        "ZADD z 1 a; ZINTERSTORE odd 1 z AGGREGATE COUNT",
    ),
    ("XNACK", "%; XNACK odd g FAIL IDS 1 1-1"),
    ("XADD DELREF", "%; XADD odd DELREF MAXLEN 1 2-1 a 1"),
    ("XADD ACKED", "%; XADD odd ACKED MAXLEN 1 2-1 a 1"),
    ("XTRIM DELREF", "%; XTRIM odd MAXLEN 0 DELREF"),
    ("XTRIM ACKED", "%; XACK odd g 1-1; XTRIM odd MAXLEN 0 ACKED"),
    ("XDELEX DELREF", "%; XDELEX odd DELREF IDS 1 1-1"),
    (
        "XDELEX ACKED",
        "%; XACK odd g 1-1; XDELEX odd ACKED IDS 1 1-1",
    ),
    ("XACKDEL DELREF", "%; XACKDEL odd g DELREF IDS 1 1-1"),
    ("XACKDEL ACKED", "%; XACKDEL odd g ACKED IDS 1 1-1"),
];

/// Stands for `%` in the examples. Commands without an example need a key that only a refused one can create.
const PENDING_ENTRY: &str =
    "XADD odd 1-1 a 1; XGROUP CREATE odd g 0; XREADGROUP GROUP g c STREAMS odd >";

/// What only Valkey 9 can repeat.
const NEEDS_9: [&str; 13] = [
    "HEXPIRE",
    "HPEXPIRE",
    "HEXPIREAT",
    "HPEXPIREAT",
    "HGETEX EX",
    "HGETEX PX",
    "HGETEX EXAT",
    "HGETEX PXAT",
    "HSETEX EX",
    "HSETEX PX",
    "HSETEX EXAT",
    "HSETEX PXAT",
    "GEOSEARCHSTORE BYPOLYGON",
];

/// Commands between two comparisons.
const ROUND: usize = 40;

/// Sends at least so many rounds, and goes on until the source has accepted each command and option.
fn compare(source: &Path, target: &Path, rounds: usize) {
    let seed = std::env::var("DIFFERENTIAL_SEED").map_or(1, |it| it.parse().unwrap());
    let mut left_out: Vec<&str> = NOT_SENT.iter().chain(&REFUSED).map(|it| it.0).collect();
    if version_of(target) < Version::new(9, 0, 0) {
        left_out.extend(NEEDS_9);
    }
    let mut moving = Moving::prepare(source, target, &[]);
    let mut generator = Generator::new(seed, grammar::of(&mut moving.source), &left_out);
    // The snapshot has the results of some rounds.
    for _ in 0..5 {
        generator.round(&mut moving.source, ROUND);
    }
    moving.begin();
    let mut round = 0;
    while round < rounds || !generator.unseen().is_empty() {
        assert!(
            round < rounds + 400,
            "teach the generator these commands and options, or list them: {:?}",
            generator.unseen()
        );
        let sent = generator.round(&mut moving.source, ROUND);
        if let Err(difference) = moving.compare() {
            panic!(
                "seed {seed}, round {round}: {difference}\nafter\n{}",
                sent.join("\n")
            );
        }
        round += 1;
    }
    moving.complete_and_compare().unwrap();
}

fn with_both_targets(source: &Path) {
    for target in [server_program(), newest_valkey()] {
        compare(source, &target, 150);
    }
}

#[test]
fn short_form_between_servers_of_one_version() {
    compare(&server_program(), &server_program(), 20);
}

#[test]
fn from_redis_6() {
    with_both_targets(&redis("6.2.6"));
}

#[test]
fn from_the_redis_of_the_distribution() {
    with_both_targets(&redis("distribution"));
}

#[test]
fn from_redis_8() {
    with_both_targets(&redis("8.8.0"));
}

#[test]
fn from_the_valkey_of_the_distribution() {
    with_both_targets(&server_program());
}

#[test]
fn from_the_newest_valkey() {
    with_both_targets(&newest_valkey());
}

/// Returns the error with which a move ends after these commands.
fn error_after(source: &Path, settings: &[&str], commands: &str) -> String {
    let mut moving = Moving::prepare(source, &server_program(), settings);
    moving.begin();
    run(&mut moving.source, &commands.replace('%', PENDING_ENTRY));
    let error = moving.error();
    assert!(
        error.is_lasting() && matches!(error, ImportError::Unfit(_)),
        "{error}"
    );
    error.to_string()
}

#[test]
fn what_cannot_be_repeated_is_named_with_command_key_and_remedy_and_is_in_the_guide() {
    let guide = include_str!("../../../../docs/how-to/migrate.md");
    let mut cases: Vec<_> = REFUSED.iter().map(|it| (redis("8.8.0"), *it)).collect();
    if version_of(&server_program()) < Version::new(9, 0, 0) {
        let example = "GEOADD g 1 1 a; GEOSEARCHSTORE odd g BYPOLYGON 3 0 0 3 0 0 3";
        cases.push((newest_valkey(), ("GEOSEARCHSTORE BYPOLYGON", example)));
    }
    for (source, (name, example)) in cases.into_iter().filter(|it| !it.1.1.is_empty()) {
        let error = error_after(&source, &[], example);
        for part in name
            .split(' ')
            .chain(["the key `odd` of database 0", "a plain import"])
        {
            assert!(error.contains(part), "{name}: {error}");
        }
        let is_type = name.starts_with(['A', 'V']);
        assert!(
            is_type || name.split(' ').all(|it| guide.contains(it)),
            "the guide lacks {name}"
        );
    }
}

#[test]
fn the_name_of_a_renamed_command_stays_secret() {
    let settings = ["--rename-command", "APPEND", "S3CRET"];
    let error = error_after(&server_program(), &settings, "S3CRET odd a");
    assert!(
        error.contains("`rename-command`") && !error.contains("S3CRET"),
        "{error}"
    );
}
