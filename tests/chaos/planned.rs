//! Planned operations during a failure, and an intermittent network.

use std::time::Duration;

use crate::{
    net::{Action, Direction},
    report::Limits,
    world::World,
};

use testkit::timing::{PLANNED_GAP, SERVER_HUNG};

/// Limits for a planned operation.
const PLANNED: Limits = Limits {
    lost: Some(0),
    gap: Some(PLANNED_GAP),
    stale_writes_for: None,
    stale_writes_after_heal: None,
    unpreserved_allowed: false,
    confirmed_allowed: false,
};

#[test]
fn switch_over_while_a_replica_is_cut_off() {
    let mut world = World::new("switch_over_while_a_replica_is_cut_off");
    let cut = world.replicas[0].clone();
    let target = world.replicas[1].clone();
    world.begin();
    world.isolate(&cut, Direction::Both, Action::Drop);
    world.hold_until(Duration::from_secs(2));
    let order = format!("target={}", target.name);
    let ended = world.model.run("valkey/leader", "switchover", &[&order]);
    world.hold_until(Duration::from_secs(12));
    world.rejoin(&cut);
    let mut report = world.report(3);
    report.note = format!("the action: {}", ended.all());
    report.check(&PLANNED);
}

#[test]
fn remove_the_primary() {
    let mut world = World::new("remove_the_primary");
    let departing_unit = world.primary.name.clone();
    world.begin();
    world.model.remove_units(&[&departing_unit]);
    world.report(2).check(&PLANNED);
}

#[test]
fn intermittent_cuts() {
    let mut world = World::new("intermittent_cuts");
    let old = world.primary.clone();
    world.begin();
    // Around every time limit: the write fence, the detection time, and durations between them.
    for (cut, healed) in [
        (800, 500),
        (2500, 700),
        (4500, 300),
        (6000, 1500),
        (300, 300),
    ] {
        world.isolate(&old, Direction::Both, Action::Drop);
        std::thread::sleep(Duration::from_millis(cut));
        world.rejoin(&old);
        std::thread::sleep(Duration::from_millis(healed));
    }
    world.report(3).check(&Limits {
        lost: None,
        // Two cuts that are each too short for a failover add up to more than one that is long enough.
        gap: Some(SERVER_HUNG + Duration::from_secs(8)),
        stale_writes_for: None,
        stale_writes_after_heal: None,
        unpreserved_allowed: false,
        confirmed_allowed: false,
    });
}
