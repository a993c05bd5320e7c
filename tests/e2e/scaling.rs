//! Units are added and removed under continuous writes.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Instant,
};

use testkit::{
    drills::IN_FLIGHT,
    model::{A_UNIT, Model},
    oracles, starts,
    timing::{self, PLANNED_GAP},
    wire::{Reply, info_field},
    writers::Writers,
};
use valkey::limits::{LEASE_KEY, LEASE_TTL_MAX};

#[test]
fn units_join_one_at_a_time_under_load_and_lose_nothing() {
    let model = Model::deployed(3);
    let writers = Writers::start_usual(&model);
    starts::one_at_a_time(&model, || {
        model.add_units(2);
        model.settled(5, A_UNIT * 3);
    });
    writers.refresh(&model);
    let primary = oracles::primaries(&model).remove(0);
    writers.expect_nothing_lost(&model, &primary);
}

#[test]
fn removing_units_loses_nothing_when_the_others_are_notified_immediately() {
    shrink("3.6");
}

#[test]
fn removing_units_loses_nothing_when_the_others_are_not_notified() {
    shrink("4.0");
}

/// Starts with five units and removes a replica, then the primary, and then two units at once, including the primary.
///
/// `variant` is the Juju version to imitate: 3.6 notifies the remaining units immediately, 4.0 does not.
fn shrink(variant: &str) {
    let model = Model::new();
    model.deploy(5, &[]);
    model.handle(&["variant", variant]);
    let settled = model.settled(5, A_UNIT * 5);
    let writers = Writers::start_usual(&model);

    let departing_unit = settled.replicas[1].name.clone();
    // After a restart of its agent, Juju breaks even the peer relation of a departing unit.
    model.handle(&["agent-restart", &departing_unit]);
    model.remove_units(&[&departing_unit]);
    let settled = model.settled(4, A_UNIT * 2);
    writers.refresh(&model);
    writers.flowing(&model);

    let started = Instant::now();
    model.remove_units(&[&settled.primary.name]);
    let after = model.settled(3, A_UNIT * 2);
    assert_ne!(after.primary.name, settled.primary.name);
    writers.refresh(&model);
    writers.flowing(&model);
    let gap = writers.longest_gap(started);
    timing::at_most("gap of writes while the primary left", gap, PLANNED_GAP);

    model.remove_units(&[&after.primary.name, &after.replicas[0].name]);
    let last = model.settled(1, A_UNIT * 3).primary;
    assert_eq!(last.name, after.replicas[1].name);
    writers.refresh(&model);
    writers.expect_nothing_lost(&model, &last);
}

#[test]
fn a_unit_is_replaced_during_a_long_copy_and_in_spite_of_a_foreign_lease() {
    let model = Model::deployed(3);
    let writers = Writers::start_usual(&model);
    let settled = model.settled(3, A_UNIT);
    let mut primary = model.server(settled.primary.address).expect("an answer");
    let mut ask = |command: &[&str]| {
        let reply = primary.call(command).expect("an answer");
        assert!(
            !matches!(reply, Reply::Refused(_)),
            "{command:?}: {reply:?}"
        );
    };
    // With the delay after each key, copying 50,000 keys takes four minutes. One script for all of them would keep the
    // server silent for seconds on a busy machine.
    let fill = "for key = 1, 500 do redis.call('SET', ARGV[1] .. key, key) end";
    for part in 0..100 {
        ask(&["EVAL", fill, "0", &format!("copied-{part}-")]);
    }
    ask(&["CONFIG", "SET", "rdb-key-save-delay", "5000"]);
    let before: Vec<String> = model.units().into_iter().map(|unit| unit.name).collect();
    model.add_units(1);
    let copies = || {
        let units = model.units();
        let new = units.iter().find(|unit| !before.contains(&unit.name));
        let new = new.ok_or("no unit was added")?;
        // Asked of the primary, since a replica may not answer while it loads a copy.
        let state = model
            .replication(settled.primary.address)
            .map_err(|error| error.to_string())?;
        let address = format!("ip={},", new.address);
        match state.lines().find(|line| line.contains(&address)) {
            Some(line) if !line.contains("state=online") => Ok(()),
            other => Err(format!("{} does not copy: {other:?}", new.name)),
        }
    };
    model.wait_until("the new unit copies the data", A_UNIT, copies);

    // The holder of this lease does not exist, so no unit will release it.
    let limit = LEASE_TTL_MAX.as_millis().to_string();
    ask(&["SET", LEASE_KEY, "valkey/77", "PX", &limit]);
    let started = Instant::now();
    let departing_unit = &settled.replicas[0].name;
    model.remove_units(&[departing_unit]);
    model.wait_until("the old unit is gone", A_UNIT * 2, || {
        let there = model
            .units()
            .iter()
            .any(|unit| unit.name == *departing_unit);
        if there {
            Err("it is there".to_owned())
        } else {
            Ok(())
        }
    });
    timing::at_most("removal during a copy", started.elapsed(), LEASE_TTL_MAX);
    copies().expect("the copy continues");

    ask(&["CONFIG", "SET", "rdb-key-save-delay", "0"]);
    // The copy starts over and takes a moment.
    ask(&["CLIENT", "KILL", "TYPE", "replica"]);
    let settled = model.settled(3, A_UNIT * 2);
    writers.refresh(&model);
    writers.expect_nothing_lost(&model, &settled.primary);
}

/// Writes large values and deletes all data again and again, on whatever unit is the primary, until `stop` is set.
fn evict_and_flush(model: &Model, stop: &AtomicBool) -> usize {
    let value = "x".repeat(1_000_000);
    let mut flushed = 0;
    while !stop.load(Ordering::Relaxed) {
        let primaries = oracles::primaries(model);
        let Some(Ok(mut wire)) = primaries.first().map(|unit| model.server(unit.address)) else {
            continue;
        };
        // More than the server may keep, then everything goes.
        for number in 0..FULL_MEMORY_KEYS * 2 {
            if wire
                .call(&["SET", &format!("evicted-{number}"), &value])
                .is_err()
            {
                break;
            }
        }
        flushed += usize::from(wire.call(&["FLUSHALL"]).is_ok());
    }
    flushed
}

/// Keys of a megabyte that are more than the memory limit of the next test.
const FULL_MEMORY_KEYS: usize = 40;

#[test]
fn primaries_leave_while_memory_is_full_keys_are_evicted_and_data_is_flushed() {
    let model = Model::new();
    model.deploy(3, &[("maxmemory", "32mb"), ("repl-backlog-size", "1mb")]);
    let primary = model.settled(3, A_UNIT * 3).primary;
    let mut wire = model.server(primary.address).expect("the primary answers");
    let value = "x".repeat(1_000_000);
    let mut refused = false;
    for number in 0..FULL_MEMORY_KEYS {
        let reply = wire.call(&["SET", &format!("full-{number}"), &value]);
        refused |=
            matches!(reply.expect("an answer"), Reply::Refused(why) if why.starts_with("OOM"));
    }
    assert!(refused, "the memory is full");
    model.remove_units(&[&primary.name]);
    let settled = model.settled(2, A_UNIT * 2);
    let mut wire = model
        .server(settled.primary.address)
        .expect("the primary answers");
    assert_eq!(
        wire.call(&["EXISTS", "full-1"]).expect("an answer"),
        Reply::Number(1)
    );

    model.configure(&[("maxmemory-policy", "allkeys-lru")]);
    model.settled(2, A_UNIT);
    let stop = AtomicBool::new(false);
    let last = std::thread::scope(|scope| {
        let harm = scope.spawn(|| evict_and_flush(&model, &stop));
        model.remove_units(&[&settled.primary.name]);
        model.wait_until("one unit is left", A_UNIT * 2, || {
            match model.units().as_slice() {
                [_] => Ok(()),
                units => Err(format!("{} units", units.len())),
            }
        });
        stop.store(true, Ordering::Relaxed);
        let flushed = harm.join().expect("a client");
        println!("all data was deleted {flushed} times");
        model.settled(1, A_UNIT).primary
    });
    assert_eq!(last.name, settled.replicas[0].name);
}

#[test]
fn two_of_three_units_are_removed_at_once() {
    let model = Model::deployed(3);
    let writers = Writers::start_usual(&model);
    let settled = model.settled(3, A_UNIT);
    model.remove_units(&[&settled.primary.name, &settled.replicas[0].name]);
    let last = model.settled(1, A_UNIT * 3).primary;
    writers.refresh(&model);
    writers.expect_nothing_lost(&model, &last);
}

#[test]
fn a_lost_primary_is_replaced_and_its_forced_removal_leaves_no_stale_entry() {
    let model = Model::new().detecting().with_units(3);
    let writers = Writers::start_usual(&model);
    let lost = model.settled(3, A_UNIT).primary;
    model.handle(&["kill", &lost.name]);
    model.promoted(&lost);
    writers.flowing(&model);
    model.force_remove(&lost.name);
    model.settled(2, A_UNIT * 2);
    model.add_units(1);
    let settled = model.settled(3, A_UNIT * 2);
    writers.refresh(&model);
    // The failover was unplanned: writes that had not reached a replica may be lost.
    writers.expect_lost_at_most(IN_FLIGHT, &model, &settled.primary);
}

#[test]
fn detached_storage_is_reused_by_a_new_unit() {
    let model = Model::deployed(3);
    let writers = Writers::start_usual(&model);
    let departing_unit = model.settled(3, A_UNIT).replicas[0].name.clone();
    let storage = model.storage_of(&departing_unit);
    model.remove_units(&[&departing_unit]);
    let primary = model.settled(2, A_UNIT * 2).primary;
    let full_copies = || {
        let mut wire = model.server(primary.address).expect("the server answers");
        let info = wire.call(&["INFO", "stats"]).expect("an answer").text();
        info_field(&info.unwrap_or_default(), "sync_full").expect("a count of full copies")
    };
    let before = full_copies();
    model.juju(&["add-unit", "valkey", "--attach-storage", &storage]);
    let settled = model.settled(3, A_UNIT * 2);
    // The unit continued from its old offset.
    assert_eq!(full_copies(), before, "{}", model.describe());
    writers.refresh(&model);
    writers.expect_nothing_lost(&model, &settled.primary);
}

#[test]
fn removing_the_application_ends_all_its_processes() {
    let model = Model::deployed(3);
    let writers = Writers::start_usual(&model);
    let processes: Vec<i32> = model
        .units()
        .iter()
        .flat_map(|unit| {
            [
                model.server_process(unit.address),
                model.sentinel_process(unit.address),
            ]
        })
        .collect();
    drop(writers);
    let started = Instant::now();
    model.juju(&["remove-application", "valkey"]);
    model.wait_until("the application is gone", A_UNIT * 2, || {
        let applications = model.status()["applications"].clone();
        if applications
            .as_object()
            .is_some_and(serde_json::Map::is_empty)
        {
            Ok(())
        } else {
            Err(format!("{} units are left", model.units().len()))
        }
    });
    println!("gone after {:?}", started.elapsed());
    // Another process may have the same ID by now. The application's own processes run in the model's folder.
    let ours = |process: &i32| {
        std::fs::read_link(format!("/proc/{process}/cwd"))
            .is_ok_and(|folder| folder.starts_with(model.state()))
    };
    let left: Vec<i32> = processes.into_iter().filter(ours).collect();
    assert!(left.is_empty(), "processes were left behind: {left:?}");
}

#[test]
fn a_switchover_does_not_wait_for_the_first_copy_of_a_joining_unit() {
    let model = Model::deployed(2);
    let old = model.settled(2, A_UNIT).primary;
    testkit::load::fill(&model, old.address, 1, 1);
    // A copy from this server takes a quarter of an hour.
    let slow = ["CONFIG", "SET", "rdb-key-save-delay", "900000"];
    model.server(old.address).unwrap().call(&slow).unwrap();
    let writers = Writers::start_usual(&model);
    model.add_units(1);
    model.wait_until("only the copy is running", A_UNIT, || {
        let info = model.replication(old.address).unwrap_or_default();
        if !info.contains("state=wait_bgsave") {
            return Err(info);
        }
        let checked = model.run(&old.name, "pre-check", &[]).all();
        checked
            .contains("SAFE: switchover")
            .then_some(())
            .ok_or(checked)
    });
    model.switch_over(None);
    let fast = ["CONFIG", "SET", "rdb-key-save-delay", "0"];
    model.server(old.address).unwrap().call(&fast).unwrap();
    let new = model.settled(3, A_UNIT * 2).primary;
    assert_ne!(new.name, old.name);
    writers.expect_nothing_lost(&model, &new);
}
