//! Measures how many requests per second clients get from the server of a unit, with and without TLS, compared with a
//! plain server with the same persistence. Prints the rows of `docs/benchmarks.md`.
//!
//! ```console
//! $ cargo bench --bench throughput
//! ```

#![allow(clippy::expect_used, reason = "a measurement panics on failure")]

use std::{
    collections::BTreeMap,
    net::{IpAddr, TcpStream},
    process::Command,
};

use testkit::{
    model::{A_UNIT, Model, SERVER_PORT},
    valkey_cluster::{Process, server_program},
};

/// Number of times that each server is measured, in turns, because the speed of a machine changes.
const ROUNDS: usize = 15;

/// Port of the unit's server for connections with TLS.
const TLS_PORT: u16 = 6380;

/// Ports of the plain server, on the unit's address: without and with TLS.
const BARE: [u16; 2] = [7379, 7380];

/// Settings that decide what a request costs. Both servers have the same.
const SETTINGS: [&str; 4] = ["appendonly", "appendfsync", "save", "io-threads"];

fn main() {
    testkit::programs::build_for_benchmark();
    let model = Model::new();
    model.deploy(1, &[("tls", "true")]);
    let address = model.settled(1, A_UNIT).primary.address;
    let mut server = model.server(address).expect("the server answers");
    let mut setting = |name: &str| {
        let found = server.call(&["CONFIG", "GET", name]).expect("an answer");
        found.field(name).expect("the setting exists")
    };
    let file = model.wait_until("the server accepts TLS", A_UNIT, || {
        let file = setting("tls-cert-file");
        let ready = setting("tls-port") == TLS_PORT.to_string() && file.ends_with("server.pem");
        ready.then_some(file.clone()).ok_or(file)
    });

    let [port, tls_port] = BARE.map(|port| port.to_string());
    let (host, folder) = (address.to_string(), model.state().display().to_string());
    let same = SETTINGS.map(|name| [format!("--{name}"), setting(name)]);
    let mut arguments = vec!["--bind", &host, "--port", &port, "--dir", &folder];
    arguments.extend(["--protected-mode", "no"]);
    arguments.extend(["--tls-port", &tls_port, "--tls-auth-clients", "no"]);
    arguments.extend(["--tls-cert-file", &file, "--tls-key-file", &file]);
    arguments.extend(same.iter().flatten().map(String::as_str));
    let log = model.state().join("bare.log");
    let _bare = Process::start(&server_program(), &arguments, &log);
    model.wait_until("the other server answers", A_UNIT, || {
        let connected = TcpStream::connect((address, BARE[0]));
        connected.map(drop).map_err(|error| error.to_string())
    });

    let password = model.passwords().server.clone();
    let login = ["--user", "charmed-operator", "-a", &password];
    let mut measured = BTreeMap::<(String, bool), Vec<[f64; 2]>>::new();
    for round in 0..ROUNDS {
        for (tls, unit, bare) in [(false, SERVER_PORT, BARE[0]), (true, TLS_PORT, BARE[1])] {
            let unit = || rates(address, unit, tls, &login);
            let bare = || rates(address, bare, tls, &[]);
            // Neither is always the first.
            let (unit, bare) = if round % 2 == 0 {
                let unit = unit();
                (unit, bare())
            } else {
                let bare = bare();
                (unit(), bare)
            };
            for (command, rate) in unit {
                let pair = [rate, bare[&command]];
                measured.entry((command, tls)).or_default().push(pair);
            }
        }
    }
    println!(
        "| command | connection | unit | plain server | unit / plain server |\n|---|---|---|---|---|"
    );
    for ((command, tls), pairs) in measured {
        let median = |value: fn(&[f64; 2]) -> f64| {
            let mut values: Vec<f64> = pairs.iter().map(value).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        };
        let connection = if tls { "TLS" } else { "plain" };
        let (unit, bare) = (median(|pair| pair[0]), median(|pair| pair[1]));
        let ratio = median(|pair| pair[0] / pair[1]);
        println!("| {command} | {connection} | {unit:.0}/s | {bare:.0}/s | {ratio:.2} |");
    }
}

/// Returns the requests per second for each command.
fn rates(address: IpAddr, port: u16, tls: bool, login: &[&str]) -> BTreeMap<String, f64> {
    let (host, port) = (address.to_string(), port.to_string());
    let output = Command::new("valkey-benchmark")
        .args(["-h", &host, "-p", &port, "-t", "set,get", "--csv"])
        .args(["-n", "40000", "-d", "100", "-r", "100000"])
        .args(if tls {
            &["--tls", "--insecure"][..]
        } else {
            &[]
        })
        .args(login)
        .output()
        .expect("valkey-benchmark starts");
    let printed = String::from_utf8_lossy(&output.stdout);
    // The first line has the names of the columns.
    let lines = printed.lines().filter(|line| line.starts_with('"')).skip(1);
    let rates: BTreeMap<_, _> = lines
        .filter_map(|line| {
            let mut columns = line.split(',').map(|column| column.trim_matches('"'));
            Some((columns.next()?.to_owned(), columns.next()?.parse().ok()?))
        })
        .collect();
    assert_eq!(rates.len(), 2, "valkey-benchmark printed {printed}");
    rates
}
