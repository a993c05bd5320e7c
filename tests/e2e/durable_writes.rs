//! Durable writes: what a client was told through a gateway stays, whatever happens to a minority.

use std::{
    io::ErrorKind,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use rustix::process::Signal;
use testkit::{
    gateway::{self, DURABLE, through},
    hooks::{self, signal},
    model::{A_UNIT, Model, Unit, call},
    oracles::Settled,
    writers::{Kind, Writers},
};

fn deployed(model: Model, more: &[(&str, &str)]) -> (Model, Settled) {
    model.deploy(3, &[&DURABLE[..], more].concat());
    let settled = gateway::durable(&model, 3);
    (model, settled)
}

fn since(model: &Model) -> serde_json::Value {
    gateway::state(model, &hooks::leader(model))["voters"]["since"].take()
}

#[test]
fn the_option_is_switched_under_writes_without_a_cut() {
    let model = Model::new();
    model.deploy(3, &gateway::RELAY);
    let before = gateway::relaying(&model, 3);
    let writers = Writers::start(
        &model,
        &[Kind::Gateway, Kind::Gateway, Kind::FollowsSentinel],
    );
    let mut open = gateway::connect(&model, &before.replicas[0], A_UNIT).unwrap();
    let may_demote = || {
        let asked = [
            "ACL",
            "DRYRUN",
            "charmed-sentinel-valkey",
            "REPLICAOF",
            "NO",
            "ONE",
        ];
        model
            .units()
            .iter()
            .filter(|unit| call(&model, unit, &asked).text().as_deref() == Some("OK"))
            .count()
    };
    for _ in 0..2 {
        model.configure(&[("durable-writes", "true")]);
        gateway::durable(&model, 3);
        assert_eq!(may_demote(), 0);
        let verified = model.run("valkey/leader", "verify", &[]).all();
        assert!(
            verified.contains("user e2e-client goes around the gateway from 127."),
            "{verified}"
        );
        assert!(open.is_primary().unwrap());

        model.configure(&[("durable-writes", "false")]);
        model.wait_until("nothing is left of it", A_UNIT, || {
            let holds = |unit: &Unit| {
                gateway::state(&model, &unit.name)["holds"] != false
                    || unit.message.contains("durable")
            };
            let is_off = may_demote() == 3 && !model.units().iter().any(holds);
            is_off.then_some(()).ok_or("something is".to_owned())
        });
        assert!(open.is_primary().unwrap());
    }
    model.settled(3, A_UNIT);
    model.switch_over(None);
    writers.expect_nothing_lost(&model, &gateway::relaying(&model, 3).primary);
}

#[test]
fn the_newest_valkey_holds_replies_and_elects_too() {
    let (model, before) = deployed(Model::with_newest(), &[]);
    let promised = since(&model);
    let writers = Writers::start(&model, &[Kind::Gateway, Kind::Gateway]);
    model.switch_over(None);
    let switched = gateway::durable(&model, 3).primary;
    assert_ne!(switched.name, before.primary.name);
    writers.flowing(&model);
    signal(model.server_process(switched.address), Signal::KILL);
    model.wait_until("another unit is elected", A_UNIT, || {
        let is_primary = |unit: &Unit| {
            let answer = model
                .server(unit.address)
                .and_then(|mut it| it.is_primary());
            unit.name != switched.name && answer.unwrap_or(false)
        };
        let found = model.units().iter().any(is_primary);
        found.then_some(()).ok_or("none is".to_owned())
    });
    writers.flowing(&model);
    writers.expect_nothing_lost(&model, &gateway::durable(&model, 3).primary);
    assert_eq!(since(&model), promised);
}

#[test]
fn without_a_majority_no_reply_comes_and_the_fullest_replica_takes_over() {
    let (model, before) = deployed(Model::new(), &[]);
    let (primary, [behind, ahead]) = (&before.primary, &before.replicas[..]) else {
        panic!()
    };
    let promised = since(&model);
    let mut wire = gateway::connect(&model, primary, A_UNIT).unwrap();
    let [first, second] = [behind, ahead].map(|it| model.server_process(it.address));
    signal(first, Signal::STOP);
    signal(second, Signal::STOP);
    wire.set_timeout(Duration::from_secs(1)).unwrap();
    assert_eq!(
        wire.call(&["PING"]).unwrap_err().kind(),
        ErrorKind::WouldBlock
    );
    signal(second, Signal::CONT);
    wire.set_timeout(A_UNIT).unwrap();
    assert_eq!(wire.receive().unwrap().text().unwrap(), "PONG");

    // The other replica does not even get this into its socket.
    call(&model, primary, &["CLIENT", "KILL", "TYPE", "replica"]);
    model.wait_until("one replica is back", A_UNIT, || {
        let info = model.replication(primary.address).unwrap();
        info.contains("state=online").then_some(()).ok_or(info)
    });
    through(&model, primary, &["SET", "told", "yes"]);
    model.handle(&["kill", &primary.name]);
    signal(first, Signal::CONT);
    assert_eq!(
        through(&model, behind, &["GET", "told"]).text().unwrap(),
        "yes"
    );
    assert!(model.server(ahead.address).unwrap().is_primary().unwrap());
    model.handle(&["reboot", &primary.name]);
    gateway::durable(&model, 3);
    assert_eq!(since(&model), promised);
}

#[test]
fn a_replica_that_has_restarted_does_not_count_until_a_person_decides() {
    let (model, before) = deployed(Model::new(), &[("persistence", "none")]);
    let (primary, behind) = (&before.primary, &before.replicas[0]);
    through(&model, primary, &["SET", "old", "yes"]);
    model.handle(&["kill", &primary.name]);
    model.handle(&["reboot", &primary.name]);
    let now = gateway::durable(&model, 3);
    assert_eq!(
        through(&model, behind, &["GET", "old"]).text().unwrap(),
        "yes"
    );

    // Only the primary may have what the replica has acknowledged before its crash.

    let kept = now
        .replicas
        .iter()
        .find(|it| it.leader)
        .unwrap_or(&now.replicas[0]);
    let forgetful = now.replicas.iter().find(|it| it.name != kept.name).unwrap();
    model.handle(&["kill", &forgetful.name]);
    model.handle(&["kill", &now.primary.name]);
    model.handle(&["reboot", &forgetful.name]);
    hooks::says(
        &model,
        &kept.name,
        &["waiting for the election", &now.primary.name],
    );
    assert!(gateway::connect(&model, kept, Duration::from_secs(3)).is_err());

    let unit = format!("unit={}", kept.name);
    model.wait_until("the order is accepted", A_UNIT * 2, || {
        let ended = model.run("valkey/leader", "confirm-data-source", &[&unit]);
        ended.completed().then_some(()).ok_or(ended.all())
    });
    assert_eq!(
        through(&model, kept, &["GET", "old"]).text().unwrap(),
        "yes"
    );
    model.force_remove(&now.primary.name);
    model.add_units(1);
    gateway::durable(&model, 3);
}

#[test]
fn a_switchover_repeats_no_write_of_a_client_that_retries() {
    let (model, _) = deployed(Model::new(), &[]);
    let (units, done) = (model.units(), AtomicBool::new(false));
    let writers = Writers::start(&model, &[Kind::Gateway, Kind::FollowsSentinel]);
    let count = |unit: &Unit| {
        let (mut told, mut wire) = (0, None);
        while !done.load(Ordering::Relaxed) {
            let mut open = wire
                .take()
                .unwrap_or_else(|| gateway::connect(&model, unit, A_UNIT).unwrap());
            if let Ok(reply) = open.call(&["INCR", &unit.name]) {
                told += i64::from(reply.refusal().is_none());
                wire = Some(open);
            }
        }
        told
    };
    let told: Vec<i64> = std::thread::scope(|scope| {
        let clients: Vec<_> = units
            .iter()
            .map(|unit| scope.spawn(|| count(unit)))
            .collect();
        let switched = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            for _ in 0..3 {
                let target = model.settled(3, A_UNIT).replicas.remove(0).name;
                let ended = model.run(
                    "valkey/leader",
                    "switchover",
                    &[&format!("target={target}")],
                );
                println!("{}", ended.all());
                assert!(ended.completed());
                assert_eq!(model.settled(3, A_UNIT).primary.name, target);
            }
        }));
        done.store(true, Ordering::Relaxed);
        switched.unwrap();
        clients.into_iter().map(|it| it.join().unwrap()).collect()
    });
    for (unit, told) in units.iter().zip(told) {
        assert_eq!(
            through(&model, unit, &["GETDEL", &unit.name])
                .text()
                .unwrap(),
            told.to_string()
        );
    }
    writers.expect_nothing_lost(&model, &gateway::durable(&model, 3).primary);
}

#[test]
fn units_join_restart_and_leave_under_writes() {
    let (model, _) = deployed(Model::new(), &[]);
    let promised = since(&model);
    let writers = Writers::start(
        &model,
        &[Kind::Gateway, Kind::Gateway, Kind::FollowsSentinel],
    );
    model.configure(&[("io-threads", "2")]);
    for unit in model.units() {
        model.wait_until("it has restarted", A_UNIT * 3, || {
            let threads = testkit::oracles::setting(&model, &unit, "io-threads")?;
            (threads == "2").then_some(()).ok_or(threads)
        });
    }
    gateway::durable(&model, 3);
    model.add_units(2);
    let five = gateway::durable(&model, 5);
    writers.refresh(&model);
    model.remove_units(&[&five.primary.name, &five.replicas[0].name]);
    let three = gateway::durable(&model, 3);
    assert_eq!(since(&model), promised);
    writers.refresh(&model);
    model.remove_units(&[&three.primary.name, &three.replicas[0].name]);
    let one = gateway::durable(&model, 1);
    writers.refresh(&model);
    writers.expect_nothing_lost(&model, &one.primary);
}

#[test]
fn with_appendfsync_always_the_primarys_files_win_after_all_units_have_crashed() {
    let (model, before) = deployed(Model::new(), &[("aof-appendfsync", "always")]);
    let promised = since(&model);
    let mut writers = Writers::start(&model, &[Kind::Gateway; 3]);
    let units = model.units();
    for server in hooks::server_processes(&model) {
        signal(server, Signal::STOP);
    }
    for unit in &units {
        model.handle(&["kill", &unit.name]);
    }
    // The replicas' files do not say how far they had come.
    for unit in &before.replicas {
        model.handle(&["reboot", &unit.name]);
    }
    hooks::says(
        &model,
        &before.replicas[0].name,
        &["waiting for the election", &before.primary.name],
    );
    model.handle(&["reboot", &before.primary.name]);
    let after = gateway::durable(&model, 3);
    assert_eq!(after.primary.name, before.primary.name);
    assert_eq!(since(&model), promised);
    writers.flowing(&model);
    writers.finish();
    writers
        .verify(&model, after.primary.address)
        .expect_lost_at_most(0);
}

#[test]
fn a_unit_that_has_lost_its_disk_and_units_that_are_removed_by_force_do_not_stop_the_rest() {
    let (model, before) = deployed(Model::new(), &[]);
    let writers = Writers::start(&model, &[Kind::Gateway; 2]);
    model.handle(&["kill", &before.primary.name]);
    let storage = model.state().join(format!(
        "storage/data-{}",
        testkit::model::number(&before.primary.name)
    ));
    for entry in std::fs::read_dir(storage)
        .unwrap()
        .map(|it| it.unwrap().path())
    {
        std::fs::remove_dir_all(&entry)
            .or_else(|_| std::fs::remove_file(&entry))
            .unwrap();
    }
    model.handle(&["reboot", &before.primary.name]);
    let after = gateway::durable(&model, 3);
    writers.flowing(&model);
    for unit in &after.replicas {
        model.handle(&["kill", &unit.name]);
        model.force_remove(&unit.name);
    }
    let alone = gateway::durable(&model, 1);
    writers.refresh(&model);
    writers.expect_nothing_lost(&model, &alone.primary);
}
