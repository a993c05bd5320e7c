//! The databags of the peer relation. During a refresh, units of two releases read each other's.

use planner::{
    peer_data::{AppData, BootstrapReason, Databag, LockPurpose, UnitData, UnitState},
    rotation::NUMBER_KEY,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::members;
use crate::list::Found;

fn position() -> Value {
    let mut position = json!({"history": "h", "offset": 9, "epoch": 3, "primary": true, "clean": true, "recorded_at": 5});
    position["outdated"] = position.clone();
    position
}

/// Returns a databag with plain texts and JSON documents.
fn databag(texts: &[&str], documents: &Value) -> Databag {
    let texts = texts.iter().map(|&key| (key.to_owned(), "text".to_owned()));
    let documents = members(documents).map(|(key, value)| (key.clone(), value.to_string()));
    texts.chain(documents).collect()
}

/// Returns whether `whole` has all that `part` has.
fn contains(whole: &Value, part: &Value) -> bool {
    if part.is_object() {
        members(part).all(|(key, inner)| contains(&whole[key], inner))
    } else {
        whole == part
    }
}

/// Adds the keys that the charm writes, and checks that it has kept every value that it read.
fn add(found: &mut Found, name: &str, read: &Databag, written: &Databag) {
    let parse = |bag: &Databag| -> Value {
        let value = |text: &String| serde_json::from_str(text).unwrap_or_else(|_| json!(text));
        bag.iter()
            .map(|(key, text)| (key.clone(), value(text)))
            .collect()
    };
    let (read, written) = (parse(read), parse(written));
    for (key, value) in members(&read) {
        assert!(
            contains(&written[key], value),
            "{name}: `{key}` is read as {value} and written as {}",
            written[key]
        );
    }
    found.fields(name, &written);
}

#[test]
fn peer_databags_are_written_as_they_are_read() {
    let mut found = Found::default();
    let application = databag(
        &["deployment-id", "users-secret", "system-users", "options"],
        &json!({
            "founding": {"unit": "valkey/0", "generation": 2, "reason": "found", "done": true},
            "turn": {"holder": "valkey/1", "number": 7},
            "newest-copy": {"unit": "valkey/2", "storage": "data/2", "position": position()},
            "client-users": {"USER": {
                "application": "web", "relation": "valkey-client:7", "resource": "app:*", "passwords": ["00"],
                "secret": "secret:1", "tls_secret": "secret:2",
                "encrypted": {"key_secret": "secret:3", "password": "gAAAA"},
            }},
            "declared-users": {"USER": {"role": "read-write", "keys": "shop:*", "passwords": ["00"]}},
            "tls": {"authority": "a", "secret": "secret:4", "others": "b", "announced": "c", "members": true},
            "publisher": "valkey/0",
        }),
    );
    let (data, malformed) = AppData::from_databag(&application);
    assert_eq!(malformed, []);
    add(
        &mut found,
        "peers application",
        &application,
        &data.to_databag(),
    );

    let unit = databag(
        &[
            "address",
            "settings",
            "server-version",
            "sentinel",
            "last-change",
            "failover-history",
            "storage",
            "foreign-data",
            "trusts",
        ],
        &json!({
            "state": "member", "turn": {"number": 4, "wants": "start", "asked_at": 5}, "position": position(),
            "tls": true, "issued-by": "a", "uses-tls": true,
            "program": {"id": "a", "number": 1}, "refresh-resumed": {"number": 1, "forced": true},
            "place": {"node": "a", "zone": "b"},
        }),
    );
    let (data, malformed) = UnitData::from_databag(&unit);
    assert_eq!(malformed, []);
    add(&mut found, "peers unit", &unit, &data.to_databag());

    for whose in ["application", "unit"] {
        found.add(format!("peers {whose} .{NUMBER_KEY}"));
    }
    found.expect("peers");
}

#[test]
fn words_in_peer_databags_stay() {
    fn stay<T: Serialize + DeserializeOwned>(words: &[&str]) {
        for word in words {
            let value: T = serde_json::from_value(json!(word)).unwrap();
            assert_eq!(json!(value), *word);
        }
    }
    stay::<UnitState>(&["new", "member", "detached", "left"]);
    stay::<BootstrapReason>(&["found", "restore", "override"]);
    stay::<LockPurpose>(&["start", "restart"]);
}
