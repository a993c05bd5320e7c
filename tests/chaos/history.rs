//! Clients that read, write and swap registers through the gateways, and the check of their history by Porcupine.

use std::{
    io::Write as _,
    net::{IpAddr, SocketAddr},
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use testkit::{
    gateway::PORT,
    programs::repository,
    wire::{Reply, Wire},
};

/// Few enough that clients meet, and so many that each has only some operations without a reply.
const KEYS: u32 = 60;

const SWAP: &str = "if (redis.call('GET', KEYS[1]) or '') ~= ARGV[1] then return 0 end \
                    redis.call('SET', KEYS[1], ARGV[2]) return 1";

/// Logs in through the first gateway that leads to a primary, beginning with another one each time.
pub fn connect(
    gateways: &[IpAddr],
    turn: &mut usize,
    password: &str,
    stop: &AtomicBool,
) -> Option<Wire> {
    while !stop.load(Ordering::Relaxed) {
        *turn += 1;
        let address = SocketAddr::new(gateways[*turn % gateways.len()], PORT);
        match Wire::connect(
            address,
            "charmed-operator",
            password,
            Duration::from_millis(300),
        ) {
            Ok(wire) => return Some(wire),
            Err(_) => thread::sleep(Duration::from_millis(5)),
        }
    }
    None
}

/// Runs operations until `stop` is set, and returns them. Times count from `zero`.
pub fn record(
    client: usize,
    gateways: &[IpAddr],
    password: &str,
    zero: Instant,
    stop: &AtomicBool,
) -> Vec<Value> {
    let (mut rng, mut turn) = (fastrand::Rng::with_seed(client as u64), client);
    let (mut history, mut known) = (Vec::new(), vec![String::new(); KEYS as usize]);
    while let Some(mut wire) = connect(gateways, &mut turn, password, stop) {
        // Long enough for replies that are held through a pause.
        wire.set_timeout(Duration::from_secs(5)).unwrap();
        while !stop.load(Ordering::Relaxed) {
            let (key, value) = (rng.u32(0..KEYS), format!("{client}.{}", history.len()));
            let kind = ["read", "read", "write", "swap"][rng.usize(0..4)];
            let (operation, answered) =
                operate(&mut wire, kind, key, &known[key as usize], &value, zero);
            if let Some(operation) = operation {
                operation["value"]
                    .as_str()
                    .unwrap()
                    .clone_into(&mut known[key as usize]);
                history.push(operation);
            }
            if !answered {
                break;
            }
            thread::sleep(Duration::from_millis(4));
        }
    }
    history
}

/// Reads every register once.
pub fn read_all(wire: &mut Wire, zero: Instant) -> Vec<Value> {
    (0..KEYS)
        .map(|key| operate(wire, "read", key, "", "", zero).0.unwrap())
        .collect()
}

/// Returns the operation, unless it has certainly changed nothing and told nothing, and whether there was a reply.
fn operate(
    wire: &mut Wire,
    kind: &str,
    key: u32,
    expected: &str,
    value: &str,
    zero: Instant,
) -> (Option<Value>, bool) {
    let now = || u64::try_from(zero.elapsed().as_micros()).unwrap();
    let key = format!("register:{key}");
    let mut operation =
        json!({"key": key, "kind": kind, "expected": expected, "value": value, "begin": now()});
    let reply = match kind {
        "read" => wire.call(&["GET", &key]),
        "write" => wire.call(&["SET", &key, value]),
        _ => wire.call(&["EVAL", SWAP, "1", &key, expected, value]),
    };
    let reply = match reply {
        Ok(Reply::Refused(ref why)) if had_no_effect(why) => return (None, true),
        Ok(Reply::Refused(_)) | Err(_) => {
            return ((kind != "read").then_some(operation), reply.is_ok());
        }
        Ok(reply) => reply,
    };
    operation["end"] = now().into();
    match reply {
        Reply::Number(swapped) => operation["swapped"] = (swapped == 1).into(),
        read if kind == "read" => operation["value"] = read.text().unwrap_or_default().into(),
        _ => {}
    }
    (Some(operation), true)
}

/// Returns whether an error is one with which a server refuses a command before it runs. After any other, the operation
/// may have happened.
fn had_no_effect(error: &str) -> bool {
    let code = error
        .trim_start_matches('-')
        .split(' ')
        .next()
        .unwrap_or_default();
    [
        "NOREPLICAS",
        "READONLY",
        "MISCONF",
        "LOADING",
        "MASTERDOWN",
        "BUSY",
    ]
    .contains(&code)
}

/// Returns what Porcupine says about a history.
pub fn check(history: &[Value]) -> String {
    let mut checker = Command::new("go")
        .args(["run", "-mod=readonly", "."])
        .current_dir(repository().join("tests/linearizability"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("Go starts");
    let lines: Vec<String> = history.iter().map(Value::to_string).collect();
    checker
        .stdin
        .take()
        .unwrap()
        .write_all(lines.join("\n").as_bytes())
        .unwrap();
    let output = checker.wait_with_output().unwrap();
    assert!(output.status.success(), "the checker has failed");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

#[test]
fn the_checker_tells_an_undone_write_from_one_without_a_reply() {
    let write = |end: Option<u32>| json!({"key": "k", "kind": "write", "value": "1", "begin": 0, "end": end});
    let read = |value: &str, at: u32| json!({"key": "k", "kind": "read", "value": value, "begin": at, "end": at + 1});
    let swap = |at: u32| json!({"key": "k", "kind": "swap", "expected": "1", "value": "2", "swapped": true, "begin": at, "end": at + 1});
    for (history, is_right) in [
        (vec![write(Some(1)), swap(2), read("2", 4)], true),
        (vec![write(None), read("", 2), read("1", 4)], true),
        (vec![write(Some(1)), read("", 2)], false),
        (vec![write(None), read("1", 2), read("", 4)], false),
        (vec![write(Some(1)), swap(2), swap(4)], false),
    ] {
        assert_eq!(check(&history) == "linearizable", is_right, "{history:?}");
    }
}
