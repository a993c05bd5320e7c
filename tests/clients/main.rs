//! The programs of `docs/how-to/client-libraries.md`, with the real libraries: they write through a switchover and a
//! failover, and lose nothing in the switchover.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "tests panic on failure"
)]

mod frameworks;
mod libraries;

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader},
    process::{Child, Stdio},
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use libraries::Library;
use rustix::process::Signal;
use testkit::{
    declared::{declare, everywhere},
    hooks::{kill, signal},
    model::{A_UNIT, Model},
    wire::{Reply, Wire},
};
use valkey::Password;

const USER: &str = "shop";
/// Longest time without a write during a switchover. Lettuce waits 5 s before it looks for the new primary.
const SWITCHOVER_GAP_MAX: Duration = Duration::from_secs(10);
/// Longest time without a write after the primary is lost: detection, promotion, and what the libraries need to notice.
const FAILOVER_GAP_MAX: Duration = Duration::from_secs(20);

/// A program that runs, and the acknowledged writes that it has printed.
struct Running {
    library: Library,
    process: Child,
    writes: Arc<Mutex<Vec<(u64, Instant)>>>,
}

impl Running {
    fn start(library: Library, environment: &BTreeMap<&str, String>) -> Self {
        let mut process = library
            .command()
            .envs(environment)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {}: {error}", library.name));
        let output = BufReader::new(process.stdout.take().unwrap());
        let writes = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&writes);
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if let Ok(number) = line.parse() {
                    log.lock().unwrap().push((number, Instant::now()));
                }
            }
        });
        Self {
            library,
            process,
            writes,
        }
    }

    /// Returns the longest time without a write since `since`.
    fn gap(&self, since: Instant) -> Duration {
        let writes = self.writes.lock().unwrap();
        let after = writes.iter().map(|(_, at)| *at).filter(|at| *at >= since);
        let mut last = since;
        after.fold(Duration::ZERO, |longest, at| {
            let gap = at - std::mem::replace(&mut last, at);
            longest.max(gap)
        })
    }

    /// Returns how many of the acknowledged writes until `until` are missing.
    fn lost(&self, primary: &mut Wire, until: Instant) -> usize {
        let writes = self.writes.lock().unwrap().clone();
        let numbers: Vec<u64> = writes
            .into_iter()
            .filter(|(_, at)| *at <= until)
            .map(|(number, _)| number)
            .collect();
        let found = numbers.chunks(500).map(|numbers| {
            let key = |number| format!("shop:{}:{number}", self.library.name);
            let keys: Vec<String> = numbers.iter().map(key).collect();
            let mut command = vec!["MGET"];
            command.extend(keys.iter().map(String::as_str));
            let values = primary.call(&command).unwrap();
            let right = |(value, number): &(&Reply, &u64)| value.text() == Some(number.to_string());
            values.list().iter().zip(numbers).filter(right).count()
        });
        numbers.len() - found.sum::<usize>()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Declares the user and waits until all servers and Sentinels have it. Returns its password.
fn declare_user(model: &Model) -> String {
    let password = Password::generate().unwrap().expose().to_owned();
    let line = format!("password={password} keys=shop:*");
    let secret = declare(model, "add-secret", &[(USER, &line)]);
    model.juju(&["grant-secret", "app-users", "valkey"]);
    model.configure(&[("users", &secret)]);
    everywhere(model, USER, &password, true);
    password
}

/// Starts the programs one after another: together, their compilers and virtual machines exceed their own time limits.
fn start(
    model: &Model,
    libraries: &[Library],
    environment: &BTreeMap<&str, String>,
) -> Vec<Running> {
    let start = |library: &Library| {
        let program = Running::start(library.clone(), environment);
        all_write(model, std::slice::from_ref(&program));
        program
    };
    libraries.iter().map(start).collect()
}

/// Waits until every program has written since now.
fn all_write(model: &Model, running: &[Running]) {
    let since = Instant::now();
    model.wait_until("every program writes", Duration::from_secs(120), || {
        let writes = |program: &&Running| {
            let writes = program.writes.lock().unwrap();
            writes.iter().filter(|(_, at)| *at > since).count() < 20
        };
        let silent: Vec<&str> = running
            .iter()
            .filter(writes)
            .map(|it| it.library.name)
            .collect();
        silent
            .is_empty()
            .then_some(())
            .ok_or_else(|| silent.join(", "))
    });
}

#[test]
fn the_documented_programs_go_on_after_a_switchover_and_a_failover() {
    go_on(false);
}

#[test]
fn the_documented_programs_in_java_go_on_after_a_switchover_and_a_failover() {
    go_on(true);
}

fn go_on(java: bool) {
    let libraries = &libraries::prepare(java, None);
    let model = Model::new().detecting().with_units(3);
    let password = declare_user(&model);
    let hosts: Vec<String> = model
        .units()
        .iter()
        .map(|unit| unit.address.to_string())
        .collect();
    let environment = BTreeMap::from([
        ("VALKEY_HOSTS", hosts.join(",")),
        ("VALKEY_USER", USER.to_owned()),
        ("VALKEY_PASSWORD", password),
    ]);
    let running = start(&model, libraries, &environment);

    let begun = Instant::now();
    model.switch_over(None);
    all_write(&model, &running);
    let switched = Instant::now();
    let gaps: Vec<Duration> = running.iter().map(|program| program.gap(begun)).collect();

    let primary = model.settled(3, A_UNIT).primary;
    let mut wire = model.server(primary.address).unwrap();
    for program in &running {
        assert_eq!(
            program.lost(&mut wire, switched),
            0,
            "{}",
            program.library.name
        );
    }
    kill(model.sentinel_process(primary.address));
    kill(model.server_process(primary.address));
    all_write(&model, &running);

    // The connections to a lost machine stay open, so the libraries depend on their time limits. All of them ask the
    // first host first.
    let first = &model.units()[0];
    if model.settled(3, A_UNIT).primary.name != first.name {
        model.switch_over(Some(&first.name));
    }
    all_write(&model, &running);
    let begun = Instant::now();
    let sentinel = model.sentinel_process(first.address);
    signal(sentinel, Signal::STOP);
    signal(model.server_process(first.address), Signal::STOP);
    all_write(&model, &running);
    println!(
        "| library | longest time without a write: switchover | lost primary |\n|---|---|---|"
    );
    for (program, planned) in running.iter().zip(gaps) {
        let (name, unplanned) = (program.library.name, program.gap(begun));
        println!(
            "| {name} | {:.1} s | {:.1} s |",
            planned.as_secs_f64(),
            unplanned.as_secs_f64()
        );
        assert!(planned < SWITCHOVER_GAP_MAX, "{name}: {planned:?}");
        assert!(unplanned < FAILOVER_GAP_MAX, "{name}: {unplanned:?}");
    }
    drop(running);
    // Programs also start while the first host does not answer.
    drop(start(&model, libraries, &environment));
    // The watcher ends a frozen server that was replaced, and the charm starts it again.
    signal(sentinel, Signal::CONT);
    model.settled(3, A_UNIT * 2);
    with_tls(&model, java, &environment);
}

/// The same programs with their documented changes for TLS go on after a switchover and a crash.
fn with_tls(model: &Model, java: bool, environment: &BTreeMap<&str, String>) {
    model.configure(&[("tls", "true"), ("peer-tls", "true")]);
    model.wait_until("the Sentinels name the ports for TLS", A_UNIT * 2, || {
        for unit in model.units() {
            let mut sentinel = model.sentinel(unit.address).map_err(|it| it.to_string())?;
            let primary = sentinel.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "primary"]);
            let primary = primary.map_err(|it| it.to_string())?;
            let port = primary.list().get(1).and_then(Reply::text);
            if port.as_deref() != Some("6380") {
                return Err(format!("{}: {port:?}", unit.name));
            }
        }
        Ok(())
    });
    model.settled(3, A_UNIT * 2);
    let authority = model.juju(&["run", "valkey/leader", "get-ca-certificate"]);
    let libraries = libraries::prepare(java, Some(&authority));
    let running = start(model, &libraries, environment);
    model.switch_over(None);
    all_write(model, &running);
    let primary = model.settled(3, A_UNIT).primary;
    let mut wire = model.server(primary.address).unwrap();
    for program in &running {
        let lost = program.lost(&mut wire, Instant::now());
        assert_eq!(lost, 0, "{} with TLS", program.library.name);
    }
    kill(model.server_process(primary.address));
    all_write(model, &running);
}
