//! The replication topology is repaired when somebody changes it by hand, and the primary can change at any time.
//!
//! These are scenarios of `docs/development/scenarios.md` that need whole units and that no other test covers.

use testkit::{
    drills::IN_FLIGHT,
    model::{A_UNIT, Model, Unit},
    writers::Writers,
};

fn execute(model: &Model, unit: &Unit, command: &[&str]) {
    let mut wire = model.server(unit.address).expect("the server answers");
    let reply = wire.call(command).expect("the server answers");
    assert_eq!(reply.text().as_deref(), Some("OK"), "{command:?}");
}

/// Kills the primary's unit, waits for another primary, and starts the unit again. Shows that a failover works.
fn failover_drill(model: &Model, writers: &Writers) {
    let lost = model.settled(3, A_UNIT).primary;
    model.handle(&["kill", &lost.name]);
    model.promoted(&lost);
    writers.flowing(model);
    model.handle(&["reboot", &lost.name]);
    model.settled(3, A_UNIT * 2);
}

#[test]
fn replicas_that_follow_the_wrong_server_are_corrected() {
    let model = Model::deployed(3);
    let settled = model.settled(3, A_UNIT);
    let writers = Writers::start_usual(&model);
    // The first replica follows itself, as after a raw address where a name belongs. The second one follows a host that
    // does not exist.
    let own = settled.replicas[0].address.to_string();
    execute(&model, &settled.replicas[0], &["REPLICAOF", &own, "6379"]);
    let after = model.settled(3, A_UNIT * 2);
    assert_eq!(after.primary.name, settled.primary.name);
    let unused = format!(
        "{}.254",
        own.rsplit_once('.')
            .map_or("127.0.0", |(network, _)| network)
    );
    execute(
        &model,
        &settled.replicas[1],
        &["REPLICAOF", &unused, "6379"],
    );
    let after = model.settled(3, A_UNIT * 2);
    assert_eq!(
        after.primary.name, settled.primary.name,
        "the elected primary stays"
    );
    writers
        .verify(&model, after.primary.address)
        .expect_nothing_lost();
}

#[test]
fn sentinels_without_a_monitor_are_configured_again() {
    let model = Model::new().detecting().with_units(3);
    let writers = Writers::start_usual(&model);
    let before = model.settled(3, A_UNIT);
    for unit in model.units() {
        let mut wire = model.sentinel(unit.address).expect("the Sentinel answers");
        let reply = wire.call(&["SENTINEL", "REMOVE", "primary"]);
        assert_eq!(
            reply.expect("the Sentinel answers").text().as_deref(),
            Some("OK")
        );
    }
    let after = model.settled(3, A_UNIT * 3);
    assert_eq!(
        after.primary.name, before.primary.name,
        "no failover takes place"
    );
    writers
        .verify(&model, after.primary.address)
        .expect_nothing_lost();
    // All settings are restored, including the credentials: a failover works.
    for unit in model.units() {
        let mut wire = model.sentinel(unit.address).expect("the Sentinel answers");
        let view = wire
            .call(&["SENTINEL", "MASTER", "primary"])
            .expect("the Sentinel answers");
        for (name, wanted) in [
            ("down-after-milliseconds", "5000"),
            ("failover-timeout", "10000"),
            ("parallel-syncs", "16"),
        ] {
            assert_eq!(
                view.field(name).as_deref(),
                Some(wanted),
                "{name} of {}",
                unit.name
            );
        }
    }
    let writers = Writers::start_usual(&model);
    failover_drill(&model, &writers);
    let last = model.settled(3, A_UNIT);
    writers
        .verify(&model, last.primary.address)
        .expect_lost_at_most(IN_FLIGHT);
}

#[test]
fn switchovers_right_after_a_failover_work() {
    let model = Model::new().detecting().with_units(3);
    let writers = Writers::start_usual(&model);
    failover_drill(&model, &writers);
    // `SENTINEL FAILOVER` would refuse silently for twice the failover timeout.
    for _ in 0..3 {
        let settled = model.settled(3, A_UNIT * 2);
        let target = settled.replicas[0].name.clone();
        model.switch_over(Some(&target));
        let after = model.settled(3, A_UNIT);
        assert_eq!(after.primary.name, target);
        writers.flowing(&model);
    }
    let last = model.settled(3, A_UNIT);
    writers
        .verify(&model, last.primary.address)
        .expect_lost_at_most(IN_FLIGHT);
}

/// The role is state, not configuration: no file of a unit makes it the primary or a replica permanently.
#[test]
fn no_file_makes_a_unit_the_primary() {
    let model = Model::new().awaiting_failover().with_units(3);
    let first = model.settled(3, A_UNIT);
    let target = first.replicas[0].name.clone();
    model.switch_over(Some(&target));
    let writers = Writers::start_usual(&model);
    let switched = model.settled(3, A_UNIT);
    assert_eq!(switched.primary.name, target);
    // The machine of the first primary reboots, then that of the new one.
    for unit in [&first.primary.name, &target] {
        model.handle(&["reboot", unit]);
        writers.flowing(&model);
        let settled = model.settled(3, A_UNIT * 2);
        if *unit == first.primary.name {
            assert_eq!(settled.primary.name, target, "it returns as a replica");
        }
    }
    let last = model.settled(3, A_UNIT).primary;
    execute(&model, &last, &["SET", "last", "1"]);
}
