//! Measures the operations of an application on this machine, with release builds and real processes, and prints the
//! rows of `docs/benchmarks.md`.
//!
//! ```console
//! $ cargo bench --bench operations
//! ```

#![allow(
    clippy::expect_used,
    clippy::panic,
    reason = "a measurement panics on failure"
)]

use std::{
    fs,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant, SystemTime},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use testkit::{
    model::{A_UNIT, Model, Unit},
    oracles, prometheus, related,
    writers::{Kind, Writers},
};

/// Number of measured switchovers.
const SWITCHOVERS: usize = 20;
/// Number of measured kills of the primary's server.
const KILLS: usize = 5;
/// Applications that are related and write to the endpoint that they were given.
const APPLICATIONS: [&str; 3] = ["shop", "blog", "wiki"];
/// Number of measured switchovers and kills with them.
const FOLLOWED: [usize; 2] = [10, 3];
/// Number of measured runs of `update-status`.
const RECONCILES: usize = 10;
/// Number of measured scrapes.
const SCRAPES: u32 = 40;

/// Runs one reconcile of the charm in the hook context and prints its wall time, its CPU time and its memory.
const MEASURE: &str = r#"python3 -c '
import json, os, resource, subprocess, time
environment = dict(os.environ, JUJU_DISPATCH_PATH="hooks/update-status")
started = time.monotonic()
subprocess.run(["./dispatch"], env=environment, check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
wall = time.monotonic() - started
used = resource.getrusage(resource.RUSAGE_CHILDREN)
print(json.dumps({"wall": wall * 1000, "cpu": (used.ru_utime + used.ru_stime) * 1000, "memory": used.ru_maxrss / 1024}))
'"#;

fn main() {
    // Arguments, such as those of `cargo test --benches`, are ignored.
    println!("| what | measured |\n|---|---|");

    // Building the programs does not count.
    testkit::programs::build_for_benchmark();
    let started = Instant::now();
    let model = Model::new().detecting().with_units(3);
    row(
        "deploy three units until all agree",
        &seconds(started.elapsed()),
    );

    let writers = Writers::start(&model, &[Kind::FollowsSentinel; 4]);
    measure_switchovers(&model, &writers);
    measure_reconciles(&model);
    measure_scrapes(&model);
    measure_scaling(&model, &writers);
    measure_kills(&model, &writers);
    measure_applications(&model);
    let primary = model.settled(3, A_UNIT).primary;
    let verdict = writers.verify(&model, primary.address);
    row(
        "acknowledged writes in all of the above, lost",
        &format!("{} of {}", verdict.lost.len(), verdict.acknowledged.len()),
    );
}

fn measure_switchovers(model: &Model, writers: &Writers) {
    let mut gaps = Vec::new();
    for _ in 0..SWITCHOVERS {
        let started = Instant::now();
        let ended = model.run("valkey/leader", "switchover", &[]);
        assert!(ended.completed(), "switchover: {}", ended.all());
        writers.flowing(model);
        gaps.push(writers.longest_gap(started));
        model.settled(3, A_UNIT);
    }
    row(
        &format!("write gap of {SWITCHOVERS} switchovers, min / median / max"),
        &spread(&mut gaps),
    );
}

fn measure_reconciles(model: &Model) {
    let mut samples: Vec<[f64; 3]> = (0..RECONCILES)
        .map(|_| {
            let printed = model.juju(&["exec", "--unit", "valkey/1", "--", MEASURE]);
            let line = printed
                .lines()
                .find(|line| line.starts_with('{'))
                .expect("the measurement prints JSON");
            let sample: Value = serde_json::from_str(line).expect("the measurement prints JSON");
            ["wall", "cpu", "memory"].map(|key| sample[key].as_f64().unwrap_or(f64::NAN))
        })
        .collect();
    samples.sort_by(|one, other| one[0].total_cmp(&other[0]));
    let [wall, cpu, memory] = samples[samples.len() / 2];
    row(
        &format!("idle update-status, median of {RECONCILES}"),
        &format!("{wall:.0} ms wall, {cpu:.0} ms CPU, {memory:.1} MiB"),
    );
}

/// Measures scrapes of the primary. Each of them asks the server and Sentinel again.
fn measure_scrapes(model: &Model) {
    model.configure(&[("metrics-port", "9121")]);
    for unit in model.units() {
        model.wait_until("the unit serves metrics", A_UNIT, || {
            prometheus::scrape(unit.address)
        });
    }
    let primary = model.settled(3, A_UNIT).primary;
    let scrape = || prometheus::scrape(primary.address).expect("the unit serves metrics");
    let series = scrape()
        .lines()
        .filter(|line| !line.starts_with('#'))
        .count();
    let before = metrics_cpu(model, &primary);
    for _ in 0..SCRAPES {
        scrape();
    }
    let each = metrics_cpu(model, &primary).saturating_sub(before) / SCRAPES;
    assert!(!each.is_zero(), "the threads for metrics were not found");
    row(
        &format!("CPU of the watcher for a scrape, mean of {SCRAPES}"),
        &format!("{:.2} ms for {series} series", each.as_secs_f64() * 1000.0),
    );
    model.configure(&[("metrics-port", "0")]);
    model.settled(3, A_UNIT);
}

/// Returns the CPU time of the threads that serve a unit's metrics.
fn metrics_cpu(model: &Model, unit: &Unit) -> Duration {
    let below = |path| {
        fs::read_dir(path)
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| it.path())
    };
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let agent = testkit::hooks::agent(model, &unit.name)
        .display()
        .to_string();
    below(std::path::PathBuf::from("/proc"))
        .filter(|process| read(process.join("cmdline")).contains(&agent))
        .flat_map(|process| below(process.join("task")))
        .filter(|thread| read(thread.join("comm")) == "metrics\n")
        .filter_map(|thread| {
            read(thread.join("schedstat"))
                .split(' ')
                .next()?
                .parse()
                .ok()
        })
        .map(Duration::from_nanos)
        .sum()
}

fn measure_scaling(model: &Model, writers: &Writers) {
    let started = Instant::now();
    model.add_units(1);
    let settled = model.settled(4, A_UNIT);
    row("add-unit until all agree", &seconds(started.elapsed()));
    writers.refresh(model);

    let started = Instant::now();
    model.remove_units(&[&settled.replicas[0].name]);
    let settled = model.settled(3, A_UNIT);
    row(
        "remove a replica of four units until all agree",
        &seconds(started.elapsed()),
    );
    writers.refresh(model);

    model.add_units(1);
    model.settled(4, A_UNIT);
    writers.refresh(model);
    let started = Instant::now();
    model.remove_units(&[&settled.primary.name]);
    model.settled(3, A_UNIT);
    row(
        "remove the primary of four units until all agree",
        &seconds(started.elapsed()),
    );
    writers.refresh(model);
    writers.flowing(model);
    row(
        "write gap while the primary is removed",
        &milliseconds(writers.longest_gap(started)),
    );
}

fn measure_kills(model: &Model, writers: &Writers) {
    let mut gaps = Vec::new();
    for _ in 0..KILLS {
        let primary = oracles::primaries(model).remove(0);
        let started = Instant::now();
        let process = Pid::from_raw(model.server_process(primary.address)).expect("a process id");
        kill_process(process, Signal::KILL).expect("cannot end the process");
        writers.flowing(model);
        gaps.push(writers.longest_gap(started));
        model.settled(3, A_UNIT);
    }
    row(
        &format!("write gap of {KILLS} kills of the primary's server, min / median / max"),
        &spread(&mut gaps),
    );
}

/// Measures how long related applications need to know the next primary, and looks for their writes.
fn measure_applications(model: &Model) {
    for name in APPLICATIONS {
        let keys = format!("resource={name}:*");
        related::deploy(model, name, &[&keys]);
    }
    let known = APPLICATIONS.map(|name| Mutex::new(related::wait_for_login(model, name)));
    let acknowledged = APPLICATIONS.map(|_| Mutex::new(Vec::new()));
    let stop = AtomicBool::new(false);
    let mut lost = 0;
    thread::scope(|scope| {
        for ((name, known), log) in APPLICATIONS.iter().zip(&known).zip(&acknowledged) {
            scope.spawn(|| write_through_endpoint(name, known, log, &stop));
        }
        let [planned, unplanned] = FOLLOWED.map(|count| 0..count);
        let mut delays: Vec<Duration> = planned
            .flat_map(|_| {
                let target = model.settled(3, A_UNIT).replicas[0].clone();
                follow(model, &known, &[&target], || {
                    let target = format!("target={}", target.name);
                    let ended = model.run("valkey/leader", "switchover", &[&target]);
                    assert!(ended.completed(), "switchover: {}", ended.all());
                })
            })
            .collect();
        row(
            "related applications know the next primary after a switchover, min / median / max",
            &spread(&mut delays),
        );
        lost = missing(model, &acknowledged);
        let mut delays: Vec<Duration> = unplanned
            .flat_map(|_| {
                let settled = model.settled(3, A_UNIT);
                let replicas: Vec<&Unit> = settled.replicas.iter().collect();
                let server = model.server_process(settled.primary.address);
                follow(model, &known, &replicas, || {
                    let server = Pid::from_raw(server).expect("a process id");
                    kill_process(server, Signal::KILL).expect("cannot end the process");
                })
            })
            .collect();
        row(
            "the same after the primary's server was killed",
            &spread(&mut delays),
        );
        stop.store(true, Ordering::Relaxed);
    });
    let count: usize = acknowledged
        .iter()
        .map(|log| log.lock().expect("no writer panics").len())
        .sum();
    row(
        "their acknowledged writes, lost in the switchovers",
        &format!("{lost} of {count}"),
    );
}

/// Lets one of `candidates` become the primary. Returns for each application how long it took from the promotion until the
/// hook began that tells it.
fn follow(
    model: &Model,
    known: &[Mutex<related::Given>],
    candidates: &[&Unit],
    change: impl FnOnce() + Send,
) -> Vec<Duration> {
    for name in APPLICATIONS {
        related::wait_until_idle(model, name);
    }
    thread::scope(|scope| {
        let promoted = scope.spawn(|| promotion(model, candidates));
        scope.spawn(change);
        let mut told: Vec<Option<SystemTime>> = vec![None; known.len()];
        let begun = Instant::now();
        while told.contains(&None) {
            assert!(begun.elapsed() < A_UNIT, "an application is not told");
            for ((name, known), told) in APPLICATIONS.iter().zip(known).zip(&mut told) {
                let now = related::given(model, name).expect("the application keeps its user");
                let mut known = known.lock().expect("no writer panics");
                if now.endpoints != known.endpoints {
                    told.get_or_insert(now.told);
                    *known = now;
                }
            }
            thread::sleep(Duration::from_millis(50));
        }
        let promoted = promoted.join().expect("a unit is promoted");
        let told = told.into_iter().flatten();
        told.map(|told| told.duration_since(promoted).unwrap_or_default())
            .collect()
    })
}

/// Waits until one of the units is the primary, and returns when that was.
fn promotion(model: &Model, candidates: &[&Unit]) -> SystemTime {
    let begun = Instant::now();
    loop {
        for unit in candidates {
            let role = model
                .server(unit.address)
                .and_then(|mut it| it.call(&["ROLE"]));
            if role.is_ok_and(|role| role.list()[0].text().as_deref() == Some("master")) {
                return SystemTime::now();
            }
        }
        assert!(begun.elapsed() < A_UNIT, "no unit is promoted");
        thread::sleep(Duration::from_millis(5));
    }
}

fn write_through_endpoint(
    name: &str,
    known: &Mutex<related::Given>,
    log: &Mutex<Vec<String>>,
    stop: &AtomicBool,
) {
    let mut wire = None;
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let key = format!("{name}:{number}");
        wire = wire.or_else(|| known.lock().expect("no one panics").primary().ok());
        let answer = wire.as_mut().map(|wire| wire.call(&["SET", &key, "x"]));
        if answer.is_some_and(|it| it.is_ok_and(|it| it.text().as_deref() == Some("OK"))) {
            log.lock().expect("no one panics").push(key);
        } else {
            wire = None;
        }
        thread::sleep(Duration::from_millis(5));
    }
}

/// Returns how many acknowledged writes the primary does not have.
fn missing(model: &Model, acknowledged: &[Mutex<Vec<String>>]) -> usize {
    let primary = model.settled(3, A_UNIT).primary;
    let mut wire = model.server(primary.address).expect("the primary answers");
    let mut missing = 0;
    for log in acknowledged {
        let keys = log.lock().expect("no one panics").clone();
        for keys in keys.chunks(500) {
            let mut command = vec!["EXISTS"];
            command.extend(keys.iter().map(String::as_str));
            let found = wire.call(&command).expect("the primary answers");
            let found: usize = found.text().and_then(|it| it.parse().ok()).unwrap_or(0);
            missing += keys.len() - found;
        }
    }
    missing
}

fn row(what: &str, measured: &str) {
    println!("| {what} | {measured} |");
}

fn spread(gaps: &mut [Duration]) -> String {
    gaps.sort();
    let [least, median, most] =
        [gaps[0], gaps[gaps.len() / 2], gaps[gaps.len() - 1]].map(milliseconds);
    format!("{least} / {median} / {most}")
}

fn milliseconds(time: Duration) -> String {
    format!("{} ms", time.as_millis())
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}
