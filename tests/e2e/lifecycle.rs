//! The life of an application: bootstrap, switchover, restart, options, actions.

use std::time::Instant;

use serde_json::Value;
use testkit::{
    drills::IN_FLIGHT,
    model::{A_UNIT, Model},
    oracles, starts,
    timing::{self, MEDIAN_SWITCHOVER, PLANNED_GAP},
    wire::Wire,
    writers::Writers,
};

#[test]
fn three_units_start_one_at_a_time_and_agree() {
    let model = Model::new();
    model.deploy(3, &[]);
    let settled = starts::one_at_a_time(&model, || model.settled(3, A_UNIT * 3));
    let version = model.status()["applications"]["valkey"]["version"].clone();
    assert!(
        version
            .as_str()
            .is_some_and(|version| version.contains('.')),
        "workload version: {version}"
    );
    let primary = model.unit(&settled.primary.name);
    assert!(
        primary.message.to_lowercase().contains("primary"),
        "the primary says {:?}",
        primary.message
    );
}

#[test]
fn a_single_unit_works_and_stays_primary_when_a_second_one_joins() {
    let alone = Model::deployed(1);
    let writers = Writers::start_usual(&alone);
    alone.wait_until("enough is written", A_UNIT, || {
        match writers.acknowledged() {
            written if written > 500 => Ok(()),
            written => Err(format!("{written} writes")),
        }
    });
    // Only its log has the data then. A busy disk would delay the writing of that.
    let unit = alone.unit("valkey/0");
    testkit::model::call(&alone, &unit, &["CONFIG", "SET", "appendfsync", "no"]);
    alone.handle(&["kill", &unit.name]);
    alone.handle(&["reboot", &unit.name]);
    writers.expect_nothing_lost(&alone, &alone.settled(1, A_UNIT).primary);
    alone.add_units(1);
    let settled = alone.settled(2, A_UNIT * 2);
    assert_eq!(
        settled.primary.name, "valkey/0",
        "the unit with the data stays primary"
    );
    drop(alone);
}

#[test]
fn five_and_seven_units_start_one_at_a_time_and_agree() {
    let model = Model::new();
    model.deploy(5, &[]);
    starts::one_at_a_time(&model, || {
        model.settled(5, A_UNIT * 5);
        model.add_units(2);
        model.settled(7, A_UNIT * 4);
    });
}

#[test]
fn ten_switchovers_in_a_row_lose_nothing() {
    let model = Model::deployed(3);
    let writers = Writers::start_usual(&model);
    let mut primary = model.settled(3, A_UNIT).primary.name;
    let mut gaps = Vec::new();
    for round in 0..10 {
        let before = oracles::primaries(&model);
        assert_eq!(before.len(), 1, "one primary before round {round}");
        let target = model
            .units()
            .into_iter()
            .map(|unit| unit.name)
            .find(|name| *name != primary)
            .expect("a target");
        let started = Instant::now();
        // Every second time the charm chooses the target.
        model.switch_over((round % 2 == 0).then_some(target.as_str()));
        writers.flowing(&model);
        gaps.push(writers.longest_gap(started));
        let after = model.settled(3, A_UNIT).primary.name;
        assert_ne!(after, primary, "round {round} moved the primary");
        if round % 2 == 0 {
            assert_eq!(after, target, "round {round} promoted the target");
        }
        primary = after;
    }
    gaps.sort();
    timing::at_most(
        "median gap of writes",
        gaps[gaps.len() / 2],
        MEDIAN_SWITCHOVER,
    );
    timing::at_most("longest gap of writes", gaps[gaps.len() - 1], PLANNED_GAP);
    // One immediately after another: the replicas have not acknowledged anything to the new primary yet.
    for _ in 0..3 {
        model.switch_over(None);
    }
    primary = model.settled(3, A_UNIT).primary.name;
    let history = model.run(&primary, "failover-history", &["format=json"]);
    assert!(history.completed(), "{}", history.all());
    let address = model.unit(&primary).address;
    writers.verify(&model, address).expect_nothing_lost();
}

#[test]
fn rebooting_all_units_in_turn_loses_at_most_writes_in_flight() {
    let model = Model::deployed(3);
    let writers = Writers::start_usual(&model);
    for unit in ["valkey/0", "valkey/1", "valkey/2"] {
        model.handle(&["reboot", unit]);
        writers.flowing(&model);
        model.settled(3, A_UNIT * 2);
    }
    let primary = model.settled(3, A_UNIT).primary;
    // A reboot ends the processes without warning; the last writes may not have been replicated yet.
    writers
        .verify(&model, primary.address)
        .expect_lost_at_most(IN_FLIGHT);
}

#[test]
fn options_apply_at_run_time_or_by_a_rolling_restart() {
    let model = Model::deployed(3);
    let writers = Writers::start_usual(&model);
    let processes = || -> Vec<i32> {
        model
            .units()
            .iter()
            .map(|unit| model.server_process(unit.address))
            .collect()
    };
    let before = processes();
    model.configure(&[
        ("maxmemory", "64mb"),
        ("maxmemory-policy", "allkeys-lru"),
        ("maxclients", "500"),
        ("failure-detection-seconds", "6"),
        ("repl-backlog-size", "32mb"),
    ]);
    model.wait_until("the options apply on all units", A_UNIT, || {
        for unit in model.units() {
            for (name, wanted) in [
                ("maxmemory", "67108864"),
                ("maxmemory-policy", "allkeys-lru"),
                ("maxclients", "628"),
                ("repl-backlog-size", "33554432"),
            ] {
                let value = oracles::setting(&model, &unit, name)?;
                if value != wanted {
                    return Err(format!("{}: {name} is {value}", unit.name));
                }
            }
            let mut sentinel = model
                .sentinel(unit.address)
                .map_err(|error| error.to_string())?;
            let view = sentinel
                .call(&["SENTINEL", "MASTER", "primary"])
                .map_err(|error| error.to_string())?;
            let detection = view.field("down-after-milliseconds");
            if detection.as_deref() != Some("6000") {
                return Err(format!(
                    "{}: down-after-milliseconds is {detection:?}",
                    unit.name
                ));
            }
        }
        Ok(())
    });
    assert_eq!(processes(), before, "no server was restarted");

    model.configure(&[
        ("databases", "32"),
        ("maxmemory", ""),
        ("maxmemory-policy", "noeviction"),
    ]);
    model.wait_until(
        "the servers were restarted with 32 databases",
        A_UNIT * 3,
        || {
            for unit in model.units() {
                let value = oracles::setting(&model, &unit, "databases")?;
                if value != "32" {
                    return Err(format!("{}: databases is {value}", unit.name));
                }
            }
            Ok(())
        },
    );
    let primary = model.settled(3, A_UNIT).primary;
    assert!(
        processes().iter().all(|process| !before.contains(process)),
        "every server was restarted"
    );
    writers.expect_nothing_lost(&model, &primary);
}

#[test]
fn invalid_option_values_are_reported_and_change_nothing() {
    let model = Model::deployed(1);
    for (option, wrong, right) in [
        ("maxmemory", "lots", ""),
        ("maxmemory-policy", "forget-everything", "noeviction"),
        ("persistence", "paper", "aof"),
        ("failure-detection-seconds", "1", "5"),
        ("log-level", "chatty\nrequirepass x", "notice"),
    ] {
        model.configure(&[(option, wrong)]);
        model.wait_until(&format!("the status names {option}"), A_UNIT, || {
            let unit = model.unit("valkey/0");
            if unit.workload == "blocked" && unit.message.contains(option) {
                Ok(())
            } else {
                Err(format!("{}: {}", unit.workload, unit.message))
            }
        });
        model.configure(&[(option, right)]);
        model.settled(1, A_UNIT);
    }
    let refused = model.try_juju(&["config", "valkey", "no-such-option=1"]);
    assert!(
        !refused.status.success() && refused.stderr.contains("no-such-option"),
        "{refused:?}"
    );
}

#[test]
fn while_an_option_is_invalid_the_others_apply_on_old_and_new_units() {
    let model = Model::new();
    model.deploy(
        1,
        &[("failure-detection-seconds", "13"), ("databases", "7")],
    );
    model.settled(1, A_UNIT * 2);
    model.configure(&[("maxmemory", "lots")]);
    model.wait_until("the status names the option", A_UNIT, || {
        let unit = model.unit("valkey/0");
        let named = unit.message.contains("maxmemory");
        named.then_some(()).ok_or(unit.message)
    });
    model.add_units(1);
    let value = |wire: std::io::Result<Wire>, command: &[&str], name: &str| {
        let reply = wire.and_then(|mut wire| wire.call(command));
        let reply = reply.map_err(|error| error.to_string())?;
        Ok::<_, String>(reply.field(name).unwrap_or_default())
    };
    model.wait_until("both units have joined", A_UNIT * 2, || {
        for unit in model.units() {
            let (server, sentinel) = (model.server(unit.address), model.sentinel(unit.address));
            let databases = value(server, &["CONFIG", "GET", "databases"], "databases")?;
            let monitor = ["SENTINEL", "MASTER", "primary"];
            let silence = value(sentinel, &monitor, "down-after-milliseconds")?;
            if (databases.as_str(), silence.as_str()) != ("7", "13000") {
                return Err(format!("{}: {databases} {silence}", unit.name));
            }
        }
        (model.units().len() == 2)
            .then_some(())
            .ok_or("one unit".to_owned())
    });
    model.configure(&[("maxmemory", "")]);
    model.settled(2, A_UNIT);
}

#[test]
fn actions_answer_as_text_and_as_json() {
    let model = Model::deployed(3);
    let primary = model.settled(3, A_UNIT).primary.name;
    for (action, parameters) in [
        ("show-topology", &[][..]),
        ("verify", &[]),
        ("status-detail", &[]),
        ("pre-check", &["operation=switchover"]),
        ("pre-check", &["operation=remove"]),
        ("pre-check", &["operation=restart"]),
        ("failover-history", &[]),
    ] {
        let table = model.run(&primary, action, parameters);
        assert!(
            table.completed(),
            "{action} {parameters:?}: {}",
            table.all()
        );
        let json = model.run(&primary, action, &[parameters, &["format=json"]].concat());
        assert!(
            json.completed(),
            "{action} {parameters:?} as JSON: {}",
            json.all()
        );
        assert!(
            returns_json(&json.results),
            "{action} {parameters:?} returns no JSON: {}",
            json.results
        );
    }
    let topology = model.run(&primary, "show-topology", &[]);
    for unit in model.units() {
        assert!(
            topology.all().contains(&unit.name),
            "{} is not in the topology: {}",
            unit.name,
            topology.all()
        );
    }
    assert!(
        model.run(&primary, "verify", &[]).all().contains("OK"),
        "a settled application is OK"
    );
}

/// Returns whether any text among the results is a JSON document.
fn returns_json(results: &Value) -> bool {
    match results {
        Value::String(text) => serde_json::from_str::<Value>(text)
            .is_ok_and(|value| value.is_object() || value.is_array()),
        Value::Object(map) => map.values().any(returns_json),
        _ => false,
    }
}

#[test]
fn the_newest_valkey_runs_and_switches_over_too() {
    let model = Model::with_newest();
    model.deploy(3, &[]);
    let mut primary = model.settled(3, A_UNIT * 3).primary;
    let version = model.status()["applications"]["valkey"]["version"].clone();
    assert!(
        version
            .as_str()
            .is_some_and(|version| !version.starts_with('8')),
        "the newest is {version}"
    );
    let writers = Writers::start_usual(&model);
    for round in 0..3 {
        model.switch_over(None);
        writers.flowing(&model);
        let after = model.settled(3, A_UNIT).primary;
        assert_ne!(after.name, primary.name, "round {round} moved the primary");
        primary = after;
    }
    model.remove_units(&[&primary.name]);
    let survivor = model.settled(2, A_UNIT * 2).primary;
    writers.expect_nothing_lost(&model, &survivor);
}

#[test]
fn normal_operation_logs_no_warning_and_blocks_nothing() {
    let model = Model::deployed(3);
    crate::example::deploy_counter(&model);
    crate::example::wait_for_store(&model, ":6379");
    model.configure(&[("tls", "true"), ("io-threads", "2")]);
    crate::example::wait_for_store(&model, ":6380");
    model.wait_until("all servers have restarted", A_UNIT * 3, || {
        model.units().iter().try_for_each(|unit| {
            let asked = model
                .server(unit.address)
                .and_then(|mut it| it.call(&["CONFIG", "GET", "io-threads"]));
            let threads = asked.map_err(|it| it.to_string())?.field("io-threads");
            (threads.as_deref() == Some("2"))
                .then_some(())
                .ok_or(unit.name.clone())
        })
    });
    model.juju(&["remove-relation", "counter", "valkey"]);
    model.add_units(1);
    model.settled(4, A_UNIT * 2);
    model.remove_units(&[&testkit::hooks::leader(&model)]);
    model.settled(3, A_UNIT * 2);
    let rest: Vec<String> = model.units().into_iter().map(|unit| unit.name).collect();
    model.remove_units(&rest.iter().map(String::as_str).collect::<Vec<_>>());
    model.wait_until("all units are gone", A_UNIT * 2, || {
        model.units().is_empty().then_some(()).ok_or(String::new())
    });

    let log = model.juju(&["debug-log", "-n", "100000"]);
    let is_trouble = |line: &&str| {
        line.starts_with("unit-valkey-") && (line.contains(" WARNING ") || line.contains(" ERROR "))
    };
    assert!(log.contains("Step done"), "{log}");
    assert_eq!(log.lines().filter(is_trouble).collect::<Vec<_>>(), [""; 0]);
    let status = model.status();
    assert_ne!(
        status["applications"]["valkey"]["application-status"]["current"],
        "blocked"
    );
}
