//! Measures what backups cost, and prints the rows of `docs/benchmarks.md`.
//!
//! ```console
//! $ cargo bench --bench backups -- [MIB]
//! ```
//!
//! The primary and its clients get the first core. The replica, the charm and the store share the second, as a stand-in
//! for their own machines.

#![allow(clippy::expect_used, reason = "a measurement panics on failure")]

use std::{
    fs,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::Value;
use testkit::{
    hooks,
    load::{Load, Shape, fill},
    model::{Model, Unit},
    stores::{self, Server, act, list_until, peak_mib, service_process},
};

const LIMIT: Duration = Duration::from_secs(1800);
const SAMPLE: Duration = Duration::from_secs(10);

fn pin(process: impl std::fmt::Display, core: &str) {
    let pinned = Command::new("taskset")
        .args(["-acp", core, &process.to_string()])
        .output();
    assert!(pinned.expect("taskset runs").status.success());
}

/// Runs an action to its end, without asking Juju meanwhile.
fn finish(model: &Model, unit: &Unit, action: &str) -> Duration {
    let begun = Instant::now();
    act(model, &unit.name, &format!("{action} wait=0")).expect("it begins");
    let file = hooks::agent(model, &unit.name).join("valkey/backup-state.json");
    let end = model.wait_until(action, LIMIT, || {
        let state: Value =
            serde_json::from_slice(&fs::read(&file).expect("a state")).expect("JSON");
        state["job"]["end"]
            .get(1)
            .cloned()
            .ok_or_else(|| state.to_string())
    });
    assert!(end["Ok"].is_string(), "{end}");
    begun.elapsed()
}

fn main() {
    testkit::programs::build_for_benchmark();
    let mib = std::env::args()
        .find_map(|it| it.parse().ok())
        .unwrap_or(2048);
    let model = Model::new().detecting().with_units(2);
    let settled = model.settled(2, LIMIT);
    let (primary, replica) = (&settled.primary, &settled.replicas[0]);
    for unit in [primary, replica] {
        // A rewrite in one of the periods would be measured instead of the backup.
        let set = model
            .server(unit.address)
            .and_then(|mut it| it.call(&["CONFIG", "SET", "auto-aof-rewrite-percentage", "0"]));
        set.expect("the server answers");
    }
    fill(&model, primary.address, 1, mib);
    pin(std::process::id(), "1");
    let server = Server::beside(&model);
    let by_hand = [
        ("backup-schedule", ""),
        ("backup-verify-schedule", ""),
        ("backup-log-seconds", "0"),
    ];
    stores::configure(&model, &server.fields, &by_hand);

    println!("| {mib} MiB, no clients | time | peak memory of the service so far |");
    let row = |what: &str, action: &str| {
        let took = finish(&model, replica, action).as_secs_f64();
        println!(
            "| {what} | {took:.0} s | {} MiB |",
            peak_mib(&model, replica)
        );
    };
    row("backup", "create-backup");
    row("drill", "verify-backup");
    let list = list_until(&model, &replica.name, |_| true);
    let id = list["backups"][0]["backup-id"].as_str().expect("a backup");
    under_load(&model, primary, replica, mib);
    row(
        "restore, with the backup of the present data",
        &format!("restore backup-id={id}"),
    );
    row(
        "restore to a point in time, likewise",
        "restore restore-to-time=latest",
    );
    let keys = model
        .server(replica.address)
        .and_then(|mut it| it.call(&["DBSIZE"]));
    assert!(
        keys.expect("an answer")
            .text()
            .and_then(|it| it.parse().ok())
            > Some(mib * 1024),
        "the load's keys are back"
    );
}

fn under_load(model: &Model, primary: &Unit, replica: &Unit, mib: usize) {
    let service = |unit: &Unit| service_process(model, &unit.name).expect("the service runs");
    let [first, second] = [primary, replica].map(|it| model.server_process(it.address));
    let processes = [
        (first, "0"),
        (second, "1"),
        (service(primary), "1"),
        (service(replica), "1"),
    ];
    pin(std::process::id(), "0");
    for (process, core) in processes {
        pin(process, core);
    }
    let load = Load::start(
        model,
        primary.address,
        Shape {
            batch: 1,
            value_bytes: 100..=100,
            ..Shape::small(mib / 100)
        },
    );
    let row = |what: &str, meanwhile: &dyn Fn() -> Duration| {
        load.period(model);
        let begun = Instant::now();
        let took = meanwhile().as_secs();
        let period = load.period(model);
        let rate = period.writes as u128 * 1000 / begun.elapsed().as_millis();
        println!(
            "| {what} | {took} s | {rate} writes/s | gap {} ms | {} refused |",
            period.gap.as_millis(),
            period.refused
        );
    };
    let wait = || {
        thread::sleep(SAMPLE);
        SAMPLE
    };
    row("before", &wait);
    row("during a backup", &|| {
        finish(model, replica, "create-backup")
    });
    row("after", &wait);
    model.configure(&[("backup-log-seconds", "60")]);
    let begun = stores::time_at(stores::now().as_secs());
    list_until(model, &replica.name, |it| {
        it["windows"][0]["until"].as_str() > Some(&begun)
    });
    // In turns, because the machine's speed drifts. The service also ships what was written while it was frozen.
    for _ in 0..4 {
        hooks::signal(service(primary), Signal::STOP);
        row("while the log is not shipped", &wait);
        hooks::signal(service(primary), Signal::CONT);
        row("while the log is shipped", &wait);
    }
    println!(
        "| peak memory of the primary's service | {} MiB |",
        peak_mib(model, primary)
    );
    model.configure(&[("backup-log-seconds", "0")]);
    let (lost, all) = load.lost();
    println!("| lost | {lost} of {all} writes |");
    assert_eq!(lost, 0);
    for (process, _) in processes {
        pin(process, "0,1");
    }
}
