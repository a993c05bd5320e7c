//! A server outside of the application, from which data is imported.

use std::{
    collections::BTreeMap,
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    hooks::says,
    model::{A_UNIT, Model, Unit},
    stores::{act, own_address},
    valkey_cluster::{Process, server_program},
    wire::{Reply, Wire, info_field},
    writers::Writers,
};

/// It is stopped on drop.
pub struct Foreign {
    pub process: Process,
    pub address: SocketAddr,
    directory: TempDir,
}

impl Foreign {
    /// Starts a server with these lines of configuration. It has the user that the model's writers need.
    pub fn start(model: &Model, program: &Path, port: u16, settings: &str) -> Self {
        let host = match model.units()[0].address {
            // The model owns the whole network of its units, so no other test uses this address.
            IpAddr::V4(unit) if unit.is_loopback() => {
                Ipv4Addr::from_bits(unit.to_bits() & !0xff | 0xfa).into()
            }
            _ => own_address(model),
        };
        let directory = tempfile::tempdir().unwrap();
        let (place, password) = (directory.path(), &model.passwords().server);
        let configuration = format!(
            "bind {host}\nport {port}\ndir {}\nsave \"\"\nprotected-mode no\nrepl-diskless-sync-delay 0\n\
             repl-backlog-size 32mb\nuser charmed-operator on >{password} ~* &* +@all\n{settings}\n",
            place.display()
        );
        let file = place.join("server.conf");
        fs::write(&file, configuration).unwrap();
        let process = Process::start(program, &[file.to_str().unwrap()], &place.join("log"));
        let server = Self {
            process,
            address: (host, port).into(),
            directory,
        };
        model.wait_until("the other server answers", A_UNIT, || {
            let wire = Wire::connect(server.address, "charmed-operator", password, A_UNIT);
            wire.map_err(|error| format!("{error}: {:?}", fs::read_to_string(server.file("log"))))
        });
        server
    }

    pub fn wire(&self, model: &Model) -> Wire {
        Wire::connect(
            self.address,
            "charmed-operator",
            &model.passwords().server,
            A_UNIT,
        )
        .unwrap()
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the action that imports from this server, with further parameters.
    pub fn import(&self, more: &str) -> String {
        let (host, port) = (self.address.ip(), self.address.port());
        format!("import-data host={host} port={port} {more}")
            .trim_end()
            .to_owned()
    }
}

/// Runs commands that are separated by `; ` and must succeed. Returns the last reply.
#[track_caller]
pub fn run(wire: &mut Wire, commands: &str) -> Reply {
    let commands: Vec<Vec<&str>> = commands
        .split("; ")
        .map(|it| it.split(' ').collect())
        .collect();
    let mut replies = wire.call_all(&commands).unwrap();
    for (command, reply) in commands.iter().zip(&replies) {
        assert_eq!(reply.refusal(), None, "{command:?}");
    }
    replies.pop().unwrap()
}

/// Returns a field of `INFO`.
pub fn info(wire: &mut Wire, name: &str) -> String {
    info_field(&run(wire, "INFO").to_string(), name).unwrap()
}

/// Adds a secret that the application can read, and returns the parameter that names it.
pub fn secret(model: &Model, name: &str, content: &Value) -> String {
    let file = model.state().join("source.yaml");
    fs::write(&file, json!(content).to_string()).unwrap();
    let uri = model.juju(&["add-secret", name, "--file", file.to_str().unwrap()]);
    model.juju(&["grant-secret", name, "valkey"]);
    format!("secret={}", uri.trim())
}

/// Returns all keys of a server with their values, and whether they expire.
pub fn content(wire: &mut Wire) -> BTreeMap<String, String> {
    let mut content = BTreeMap::new();
    for database in 0..16 {
        let keys = run(wire, &format!("SELECT {database}; KEYS *"));
        let keys: Vec<String> = keys.list().iter().filter_map(Reply::text).collect();
        let kinds = wire
            .call_all(&keys.iter().map(|key| vec!["TYPE", key]).collect::<Vec<_>>())
            .unwrap();
        let mut reads = Vec::new();
        for (key, kind) in keys.iter().zip(&kinds) {
            reads.push(vec!["TTL", key]);
            reads.push(match kind.to_string().as_str() {
                "list" => vec!["LRANGE", key, "0", "-1"],
                "set" => vec!["SMEMBERS", key],
                "hash" => vec!["HGETALL", key],
                "zset" => vec!["ZRANGE", key, "0", "-1", "WITHSCORES"],
                "stream" => vec!["XRANGE", key, "-", "+"],
                _ => vec!["GET", key],
            });
        }
        let replies = wire.call_all(&reads).unwrap();
        for ((key, kind), read) in keys.iter().zip(kinds).zip(replies.chunks(2)) {
            let kind = kind.to_string();
            let value = match kind.as_str() {
                "set" | "hash" => {
                    let entries = read[1].list().chunks(if kind == "hash" { 2 } else { 1 });
                    let mut entries: Vec<String> = entries.map(|it| format!("{it:?}")).collect();
                    entries.sort();
                    entries.concat()
                }
                // Versions print the same score differently.
                "zset" => {
                    let entry =
                        |it: &[Reply]| format!("{} {:?}", it[0], it[1].to_string().parse::<f64>());
                    read[1]
                        .list()
                        .chunks(2)
                        .map(entry)
                        .collect::<Vec<_>>()
                        .concat()
                }
                _ => format!("{:?}", read[1]),
            };
            // No test gives a key more than a hundred years.
            let expiry = match read[0] {
                Reply::Number(-1) => "stays",
                Reply::Number(0..3_000_000_000) => "expires",
                _ => "has a wrong expiry",
            };
            content.insert(
                format!("{database} {key}"),
                format!("{kind} {expiry} {value}"),
            );
        }
    }
    run(wire, "SELECT 0");
    content.retain(|key, _| !key.contains("__valkey-operator__:") && !key.ends_with(":expired"));
    content
}

/// Asserts that every unit has exactly the content of a server.
#[track_caller]
pub fn expect_same(model: &Model, source: &mut Wire) {
    let expected = content(source);
    assert!(!expected.is_empty());
    for unit in model.units() {
        let found = content(&mut model.server(unit.address).unwrap());
        let keys = expected.keys().chain(found.keys());
        let wrong = keys
            .map(|key| (key, expected.get(key), found.get(key)))
            .find(|it| it.1 != it.2);
        assert!(
            wrong.is_none(),
            "{}: {:.600}",
            unit.name,
            format!("{wrong:?}")
        );
    }
}

/// Moves a server's data into an application of so many units, under writes. `meanwhile` gets the primary.
pub fn move_in(model: &Model, units: usize, meanwhile: impl FnOnce(&Unit)) {
    let primary = model.settled(units, A_UNIT * 3).primary;
    let source = Foreign::start(model, &server_program(), 6390, "");
    let mut writers = Writers::on_server(model, source.address);
    act(
        model,
        &primary.name,
        &source.import("follow=true replace=true"),
    )
    .unwrap();
    says(model, &primary.name, &["in sync"]);
    meanwhile(&primary);
    let primary = model.wait_until("a unit follows the source", A_UNIT * 3, || {
        let [unit] = &crate::oracles::primaries(model)[..] else {
            return Err("there is not one primary".to_owned());
        };
        unit.message
            .contains("in sync")
            .then(|| unit.clone())
            .ok_or(unit.message.clone())
    });
    writers.write_enough(model);
    writers.finish();
    act(model, &primary.name, "complete-import").unwrap();
    let primary = model.settled(units, A_UNIT * 3).primary;
    writers.verify(model, primary.address).expect_nothing_lost();
}
