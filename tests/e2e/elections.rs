//! With durable writes, service comes back by itself, and a person can see what has happened.

use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::Value;
use testkit::{
    gateway::{self, DURABLE, through},
    hooks::{self, signal},
    model::{A_UNIT, Model, Unit, call, number},
    oracles::{self, Settled},
    prometheus::scrape,
    rescue, timing,
    writers::{Kind, Writers},
};

/// A gateway that hangs is restarted within this time.
const RESTARTED: Duration = Duration::from_secs(10);

fn deployed(units: usize, more: &[(&str, &str)]) -> (Model, Settled) {
    let model = Model::new();
    model.deploy(
        units,
        &[&DURABLE[..], &[("metrics-port", "9121")], more].concat(),
    );
    let settled = gateway::durable(&model, units);
    (model, settled)
}

fn await_metric(model: &Model, unit: &Unit, line: &str) {
    model.wait_until(&format!("{} reports {line}", unit.name), A_UNIT, || {
        let page = scrape(unit.address)?;
        page.contains(&format!("\n{line}"))
            .then_some(())
            .ok_or(page)
    });
}

fn document(model: &Model, unit: &Unit, action: &str) -> Value {
    let ended = model.run(&unit.name, action, &["format=json"]);
    serde_json::from_str(ended.results["result"].as_str().unwrap()).unwrap()
}

/// Waits until the history's latest change is an election of a successor for `old`, and returns its reason.
fn elected_because(model: &Model, old: &Unit, asked: &Unit) -> Value {
    model.wait_until("the history has the election", A_UNIT, || {
        let mut change = document(model, asked, "failover-history")[0].take();
        let is_it = change["from"] == old.name.as_str() && change["planned"] == false;
        assert!(!is_it || change["path"] == "election", "{change}");
        is_it
            .then(|| change["reason"].take())
            .ok_or(change.to_string())
    })
}

fn storage(model: &Model, unit: &Unit) -> std::path::PathBuf {
    model
        .state()
        .join(format!("storage/data-{}", number(&unit.name)))
}

#[test]
fn a_gateway_that_hangs_is_restarted_and_votes_in_the_next_election() {
    let (model, before) = deployed(3, &[]);
    let (primary, replica) = (&before.primary, &before.replicas[0]);
    // The child alone, and then its parent, too.
    for first in [1, 0] {
        let (hung, begun) = (gateway::processes(&model, &replica.name), Instant::now());
        hung[first..]
            .iter()
            .for_each(|it| signal(*it, Signal::STOP));
        through(&model, replica, &["SET", "k", "v"]);
        timing::at_most("a gateway hangs for", begun.elapsed(), RESTARTED);
        assert_ne!(gateway::processes(&model, &replica.name)[1], hung[1]);
    }
    gateway::durable(&model, 3);
    model.handle(&["kill", &primary.name]);
    assert_eq!(through(&model, replica, &["GET", "k"]).text().unwrap(), "v");
    assert_eq!(
        elected_because(&model, primary, replica),
        "the primary did not answer"
    );
    await_metric(
        &model,
        replica,
        "valkey_last_primary_change_timestamp_seconds{kind=\"failover\"}",
    );
}

#[test]
fn a_gateway_that_stays_hung_shows_everywhere() {
    let (model, before) = deployed(3, &[]);
    let (primary, hung) = (&before.primary, &before.replicas[0]);
    let healthy = model.run(&primary.name, "show-topology", &[]).all();
    for line in [
        "Fault tolerance  1 more",
        "Durability       durable writes since",
        "Term             1, with the voters valkey/0, valkey/1, valkey/2",
    ] {
        assert!(healthy.contains(line), "{healthy}");
    }
    let application = &model.status()["applications"]["valkey"]["application-status"]["message"];
    assert!(
        application
            .as_str()
            .unwrap()
            .contains("; durable writes since 20"),
        "{application}"
    );

    // Its watcher hangs, too, so nobody restarts it.
    let watcher = hooks::agent(&model, &hung.name).join("valkey/watch.pid");
    let watcher =
        serde_json::from_slice::<Value>(&fs::read(watcher).unwrap()).unwrap()["pid"].take();
    let watcher = fs::read_to_string(format!("/proc/{watcher}/task/{watcher}/children")).unwrap();
    let stopped = [
        watcher.trim().parse().unwrap(),
        gateway::processes(&model, &hung.name)[1],
    ];
    for process in &stopped {
        signal(*process, Signal::STOP);
    }
    let cannot_vote = format!("{} cannot vote: its gateway does not respond", hung.name);
    hooks::says(&model, &primary.name, &[&cannot_vote]);
    await_metric(&model, primary, "valkey_fault_tolerance 0");
    let verified = model.run(&primary.name, "verify", &[]).all();
    let silent = format!("the gateway of {} answers no request", hung.name);
    assert!(
        verified.contains("DEGRADED") && verified.contains(&silent),
        "{verified}"
    );
    let topology = document(&model, primary, "show-topology");
    assert_eq!(topology["fault-tolerance"]["may-be-lost"], 0);
    assert_eq!(topology["fault-tolerance"]["voters"], 2);

    model.handle(&["kill", &primary.name]);
    let other = &before.replicas[1];
    hooks::says(
        &model,
        &other.name,
        &["waiting for the election", &cannot_vote],
    );
    let advice = model.run(&other.name, "status-detail", &[]).all();
    assert!(!advice.contains("confirm-data-source"), "{advice}");
    signal(stopped[0], Signal::CONT);
    through(&model, other, &["SET", "k", "v"]);
}

#[test]
fn one_unit_restarts_and_two_go_on_without_their_replica() {
    let (model, one) = deployed(1, &[]);
    let primary = &one.primary;
    through(&model, primary, &["SET", "k", "v"]);
    for threads in ["2", "3"] {
        model.configure(&[("io-threads", threads)]);
        model.wait_until("it has restarted", A_UNIT, || {
            let now = oracles::setting(&model, primary, "io-threads")?;
            (now == threads).then_some(()).ok_or(now)
        });
        assert_eq!(through(&model, primary, &["GET", "k"]).text().unwrap(), "v");
    }
    model.add_units(1);
    let two = gateway::durable(&model, 2);
    model.handle(&["kill", &two.replicas[0].name]);
    through(&model, &two.primary, &["SET", "k", "w"]);
}

#[test]
fn with_appendfsync_always_no_write_is_acknowledged_without_the_log() {
    let (model, before) = deployed(3, &[("aof-appendfsync", "always")]);
    let (primary, done) = (&before.primary, model.state().join("done"));
    std::thread::scope(|scope| {
        scope.spawn(|| hooks::hold(&model, &primary.name, &done));
        hooks::await_held(&model, &done);
        // No hook runs, as after a restart without Juju.
        call(&model, primary, &["CONFIG", "SET", "appendonly", "no"]);
        model.wait_until("the elector switches the log on", A_UNIT, || {
            let log = oracles::setting(&model, primary, "appendonly")?;
            (log == "yes").then_some(()).ok_or(log)
        });
        through(&model, primary, &["SET", "k", "told"]);
        fs::remove_file(&done).unwrap();
    });
    model.lose_power();
    assert_eq!(
        through(&model, primary, &["GET", "k"]).text().unwrap(),
        "told"
    );

    // The data of the unit that is elected goes on, so there is nothing to preserve. The charm can tell that once it has
    // pinned the files of the latest rewrite.
    let elected = gateway::durable(&model, 3).primary;
    let folder = storage(&model, &elected);
    model.wait_until("the present log is pinned", A_UNIT, || {
        let manifest = |set: &str| {
            fs::read(
                folder
                    .join(set)
                    .join("appendonlydir/appendonly.aof.manifest"),
            )
            .ok()
        };
        let info = call(&model, &elected, &["INFO", "persistence"]).to_string();
        let is_pinned = info.contains("aof_rewrite_in_progress:0")
            && manifest("data") == manifest("kept/.held")
            && folder.join("kept/.held/about.json").exists();
        is_pinned.then_some(()).ok_or(info)
    });
    let before = rescue::kept(&folder);
    model.lose_power();
    assert_eq!(gateway::durable(&model, 3).primary.name, elected.name);
    assert_eq!(rescue::kept(&folder), before);
}

#[test]
fn a_primary_whose_writes_stay_paused_is_replaced() {
    let (model, before) = deployed(3, &[]);
    let (paused, other) = (&before.primary, &before.replicas[0]);
    call(&model, paused, &["CLIENT", "PAUSE", "600000", "WRITE"]);
    assert!(
        scrape(paused.address)
            .unwrap()
            .contains("\nvalkey_accepts_writes 0")
    );
    through(&model, other, &["SET", "k", "v"]);
    assert_eq!(
        elected_because(&model, paused, other),
        "the primary's writes were paused"
    );
    hooks::says(&model, &other.name, &["are paused; run CLIENT UNPAUSE"]);
    let topology = document(&model, other, "show-topology");
    assert_eq!(topology["fault-tolerance"]["voters"], 2, "{topology}");
    call(&model, paused, &["CLIENT", "UNPAUSE"]);
    gateway::durable(&model, 3);
}

#[test]
fn a_primary_whose_clients_are_all_paused_is_replaced() {
    let (model, before) = deployed(3, &[]);
    let (paused, other) = (&before.primary, &before.replicas[0]);
    // Nothing ends this pause, and the replicas keep their links.
    call(&model, paused, &["CLIENT", "PAUSE", "3600000", "ALL"]);
    through(&model, other, &["SET", "k", "v"]);
    model.handle(&["kill", &paused.name]);
    model.handle(&["reboot", &paused.name]);
    gateway::durable(&model, 3);
}

#[test]
fn a_gateway_has_no_primary_while_that_is_silent() {
    let (model, two) = deployed(2, &[]);
    let replica = &two.replicas[0];
    await_metric(&model, replica, "valkey_gateway_has_primary 1");
    model.handle(&["freeze", &two.primary.name]);
    await_metric(&model, replica, "valkey_gateway_has_primary 0");
    model.handle(&["thaw", &two.primary.name]);
    await_metric(&model, replica, "valkey_gateway_has_primary 1");
}

#[test]
fn a_unit_that_restarts_without_a_majority_names_the_missing_votes() {
    let (model, before) = deployed(3, &[]);
    for unit in &before.replicas {
        model.handle(&["kill", &unit.name]);
    }
    let alone = &before.primary.name;
    model.handle(&["reboot", alone]);
    hooks::says(
        &model,
        alone,
        &[
            "waiting for the election of a primary",
            "may have the newest durable writes",
        ],
    );
    let verified = model.run(alone, "verify", &[]).all();
    let is_named = verified.contains(&format!("{alone} follows no primary"));
    assert!(is_named, "{verified}");
}

#[test]
fn an_unreadable_record_is_reported_and_left_alone() {
    let (model, before) = deployed(3, &[]);
    let unit = &before.replicas[0];
    let path = storage(&model, unit).join("term.json");
    let newer = fs::read_to_string(&path)
        .unwrap()
        .replace("\"version\":1,", "\"version\":9,");
    fs::write(&path, &newer).unwrap();
    hooks::kill(gateway::processes(&model, &unit.name)[0]);
    hooks::says(
        &model,
        &unit.name,
        &["cannot read term.json", "in format 9"],
    );
    hooks::says(
        &model,
        &before.primary.name,
        &[&unit.name, "cannot vote: it cannot read its record"],
    );
    through(&model, unit, &["SET", "k", "v"]);
    assert_eq!(fs::read_to_string(&path).unwrap(), newer);
    fs::remove_file(&path).unwrap();
    gateway::durable(&model, 3);
}

#[test]
fn fifty_switchovers_on_busy_cores_take_one_election_each_and_preserve_nothing() {
    let (model, before) = deployed(3, &[]);
    let writers = Writers::start(
        &model,
        &[Kind::Gateway, Kind::Gateway, Kind::FollowsSentinel],
    );
    let (units, done) = (model.units(), AtomicBool::new(false));
    let term = |unit: &Unit| gateway::voters(&model, unit).unwrap()["version"][0]["round"].as_u64();
    let mut primary = units
        .iter()
        .position(|it| it.name == before.primary.name)
        .unwrap();
    let first = term(&before.primary).unwrap();
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let switched = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for count in 1..=50 {
                primary = (primary + 1) % units.len();
                model.switch_over(Some(&units[primary].name));
                assert_eq!(model.settled(3, A_UNIT).primary.name, units[primary].name);
                assert_eq!(term(&units[primary]), Some(first + count));
            }
        }));
        done.store(true, Ordering::Relaxed);
        switched.unwrap();
    });
    for unit in &units {
        assert_eq!(
            rescue::kept(&storage(&model, unit)),
            [] as [std::path::PathBuf; 0]
        );
    }
    writers.expect_nothing_lost(&model, &gateway::durable(&model, 3).primary);
}
