//! Data sets that take long to load and to copy.

use std::{
    fs,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use testkit::{
    large_data::{KEYS, fill, set_delay, wait_for_info},
    model::{A_UNIT, Model, Unit, call},
    rescue::storage,
    wire::Reply,
};
use valkey_operator::limits::FLOW_CONTROL_PAUSE;

/// Keeps the primary from beginning a full sync: it makes one snapshot at a time.
fn occupy(model: &Model, primary: &Unit) {
    call(model, primary, &["BGSAVE"]);
}

/// Ends that snapshot, as a server does that no longer needs it.
fn relieve(model: &Model, primary: &Unit) {
    set_delay(model, primary, "0");
    assert!(signal_child(model, primary, Signal::USR1));
}

/// Sends a signal to the process that writes a server's snapshot or log. Returns whether there is one.
fn signal_child(model: &Model, unit: &Unit, signal: Signal) -> bool {
    let server = model.server_process(unit.address);
    let child = fs::read_to_string(format!("/proc/{server}/task/{server}/children")).unwrap();
    let child = child.trim().parse().ok().and_then(Pid::from_raw);
    child.is_some_and(|child| kill_process(child, signal).is_ok())
}

#[test]
fn a_crashed_replica_skips_its_files_and_loads_them_if_the_primary_fails_before_the_copy() {
    let model = Model::new().awaiting_failover().with_units(3);
    let (primary, mut replicas) = fill(&model);
    let replica = replicas.remove(0);
    let all = format!("keys={KEYS},");
    occupy(&model, &primary);
    model.handle(&["kill", &replica.name]);
    model.handle(&["reboot", &replica.name]);
    wait_for_info(&model, &replica, "aof_enabled:0");
    let read = model
        .server(replica.address)
        .unwrap()
        .call(&["EXISTS", "0"])
        .unwrap();
    assert!(
        matches!(read, Reply::Refused(_)),
        "an empty replica answered {read}"
    );

    model.handle(&["kill", &replicas[0].name]);
    model.handle(&["kill", &primary.name]);
    model.handle(&["reboot", &replicas[0].name]);
    wait_for_info(&model, &replica, &all);
    model.handle(&["reboot", &primary.name]);
    model.settled(3, A_UNIT * 2);
    for unit in &model.units() {
        wait_for_info(&model, unit, &all);
    }
}

#[test]
fn a_long_first_copy_delays_no_restart_and_a_first_log_no_removal() {
    let model = Model::deployed(2);
    let (primary, mut replicas) = fill(&model);
    let replica = replicas.remove(0);
    occupy(&model, &primary);
    model.add_units(1);
    wait_for_info(&model, &primary, "state=wait_bgsave");
    let new = model.unit("valkey/2");
    model.configure(&[("databases", "20")]);
    model.wait_until("the replica has restarted", A_UNIT, || {
        let count = call(&model, &replica, &["CONFIG", "GET", "databases"]).field("databases");
        (count.as_deref() == Some("20"))
            .then_some(())
            .ok_or(format!("{count:?}"))
    });
    wait_for_info(&model, &primary, "state=wait_bgsave");
    relieve(&model, &primary);
    let settled = model.settled(3, A_UNIT * 2);
    wait_for_info(&model, &new, &format!("keys={KEYS},"));

    // As after a full sync, the server writes its log from the beginning. That would take minutes.
    let leaving = &settled.replicas[0];
    let data = storage(&model, leaving).join("data");
    call(&model, leaving, &["CONFIG", "SET", "appendonly", "no"]);
    set_delay(&model, leaving, "900000");
    call(&model, leaving, &["CONFIG", "SET", "appendonly", "yes"]);
    set_delay(&model, leaving, "0");
    model.remove_units(&[&leaving.name]);
    model.settled(2, A_UNIT);
    assert!(data.join("dump.rdb").exists());
    assert!(
        !data.join("appendonlydir").exists(),
        "an outdated log is left"
    );
}

#[test]
fn a_primary_that_outruns_its_replicas_slows_down_instead_of_losing_them() {
    let model = Model::new();
    model.deploy(3, &[("repl-backlog-size", "64mb"), ("persistence", "none")]);
    let settled = model.settled(3, A_UNIT * 3);
    // They acknowledge, but apply nothing.
    for replica in &settled.replicas {
        call(&model, replica, &["CLIENT", "PAUSE", "60000", "WRITE"]);
    }
    let value = "x".repeat(1 << 20);
    for _ in 0..130 {
        call(&model, &settled.primary, &["SET", "key", &value]);
    }
    let mut wire = model.server(settled.primary.address).unwrap();
    let mut longest_write = || {
        let (begun, mut longest) = (Instant::now(), Duration::ZERO);
        while begun.elapsed() < FLOW_CONTROL_PAUSE * 4 {
            let asked = Instant::now();
            let reply = wire.call(&["INCR", "counter"]).unwrap();
            assert!(matches!(reply, Reply::Number(_)), "{reply}");
            longest = longest.max(asked.elapsed());
        }
        longest
    };
    model.wait_until("writes are held back", A_UNIT / 2, || {
        let (longest, commands) = (
            longest_write(),
            call(&model, &settled.primary, &["INFO", "commandstats"]),
        );
        let held =
            longest > FLOW_CONTROL_PAUSE / 2 && commands.text().unwrap().contains("client|pause");
        held.then_some(()).ok_or(format!("{longest:?}"))
    });
    call(&model, &settled.replicas[0], &["CLIENT", "UNPAUSE"]);
    model.wait_until("one fast replica is enough", A_UNIT / 2, || {
        let longest = longest_write();
        (longest < FLOW_CONTROL_PAUSE / 2)
            .then_some(())
            .ok_or(format!("{longest:?}"))
    });
}

#[test]
fn a_primary_whose_log_was_not_written_yet_does_not_replace_the_other_copies_after_an_outage() {
    lose_power_before_the_log_is_written(|_, _| {});
}

#[test]
fn a_primary_that_failed_to_write_its_log_does_not_replace_the_other_copies_after_an_outage() {
    lose_power_before_the_log_is_written(|model, primary| {
        // After three failures the server pauses for a minute, and leaves no temporary file.
        model.wait_until("the server gives up", A_UNIT, || {
            let info = call(model, primary, &["INFO", "persistence"])
                .text()
                .unwrap();
            if info.contains("aof_rewrites_consecutive_failures:3") {
                return Ok(());
            }
            signal_child(model, primary, Signal::KILL);
            Err(info)
        });
        model.wait_until("the watcher has noticed", A_UNIT, || {
            let record = fs::read_to_string(storage(model, primary).join("position.json"));
            let record = record.map_err(|error| error.to_string())?;
            record
                .contains(r#""lacks_log":true"#)
                .then_some(())
                .ok_or(record)
        });
    });
}

fn lose_power_before_the_log_is_written(meanwhile: impl Fn(&Model, &Unit)) {
    let model = Model::new().awaiting_failover().with_units(3);
    let settled = model.settled(3, A_UNIT);
    // The replicas log the writes of a script as a transaction, which they have to be allowed to replay.
    let fill = format!("for key = 1, {KEYS} do redis.call('SET', key, key) end");
    // As on a new unit that became the primary right after its copy: its log has none of the data.
    let mut wire = model.server(settled.primary.address).unwrap();
    wire.call_all(&[
        vec![
            "CONFIG",
            "SET",
            "appendonly",
            "no",
            "rdb-key-save-delay",
            "900000",
        ],
        vec!["EVAL", &fill, "0"],
        vec!["CONFIG", "SET", "appendonly", "yes"],
    ])
    .unwrap();
    let all = format!("keys={KEYS},");
    for replica in &settled.replicas {
        wait_for_info(&model, replica, &all);
        wait_for_info(&model, replica, "aof_rewrite_in_progress:0");
        wait_for_info(&model, replica, "aof_buffer_length:0");
    }
    meanwhile(&model, &settled.primary);
    for event in ["kill", "reboot"] {
        for unit in settled.replicas.iter().chain([&settled.primary]) {
            model.handle(&[event, &unit.name]);
        }
    }
    wait_for_info(&model, &model.settled(3, A_UNIT * 3).primary, &all);
}
