//! Full disks.

use std::time::Duration;

use crate::{
    report::{Limits, Report},
    world::World,
};
use testkit::{
    model::{Unit, number},
    timing::SERVER_HUNG,
};

/// Size of each unit's disk in MiB: room for the data, one copy, and the free space that copies require.
const DISK: u32 = 160;

/// Longest until the unit's status reports a full disk.
const NOTICED: Duration = Duration::from_secs(40);

/// Deploys units on small disks and fills the disk of the primary or of a replica.
fn fill_disk(case: &'static str, primary: bool) -> (World, Unit) {
    let mut world = World::with_disks(case, 3, Some(DISK));
    let full = if primary {
        world.primary.clone()
    } else {
        world.replicas[0].clone()
    };
    world.begin();
    world.disks[disk_of(&full)].fill();
    (world, full)
}

fn disk_of(unit: &Unit) -> usize {
    usize::try_from(number(&unit.name)).unwrap()
}

/// Waits until a unit's status reports the full disk; returns the status.
fn wait_until_reported(world: &World, full: &Unit) -> String {
    world
        .model
        .wait_until("the full disk is reported", NOTICED, || {
            let unit = world.model.unit(&full.name);
            let status = format!("{}: {}", unit.workload, unit.message);
            if unit.message.contains("full") {
                Ok(status)
            } else {
                Err(format!("{} is {status}", unit.name))
            }
        })
}

/// Keeps the disk full for a while, clears it, and returns the report.
fn clear_and_report(mut world: World, full: &Unit, status: &str) -> Report {
    world.hold_until(Duration::from_secs(12));
    world.end();
    world.disks[disk_of(full)].clear();
    let mut report = world.report(3);
    report.note = format!("its status: {status}");
    report
}

#[test]
fn full_disk_of_the_primary() {
    let (world, full) = fill_disk("full_disk_of_the_primary", true);
    let status = wait_until_reported(&world, &full);
    world.wait_for_failover(&full);
    clear_and_report(world, &full, &status).check(&Limits {
        lost: Some(0),
        // Sentinel considers a server down that refuses its pings.
        gap: Some(SERVER_HUNG),
        ..Limits::default()
    });
}

#[test]
fn full_disk_of_a_replica() {
    let (world, full) = fill_disk("full_disk_of_a_replica", false);
    let status = wait_until_reported(&world, &full);
    clear_and_report(world, &full, &status).check(&Limits {
        lost: Some(0),
        gap: Some(Duration::from_secs(1)),
        ..Limits::default()
    });
}
