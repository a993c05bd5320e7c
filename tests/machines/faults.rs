//! Services that are killed: systemd restarts them, and the pre-start check decides in which role a server starts.

use std::time::{Duration, Instant};

use crate::world::{IN_FLIGHT, SERVICES, World};
use testkit::{large_data, model::A_UNIT};

/// Longest until a killed service runs again.
const RESTART: Duration = Duration::from_secs(30);

#[test]
fn killed_services_restart_and_lose_at_most_writes_in_flight() {
    let mut world = World::new(3);
    let settled = world.settled(3);

    // Each service of a replica in turn. The other units must not be affected.
    let replica = &settled.replicas[0].name;
    for service in SERVICES {
        let before = world.process(replica, service);
        world.kill_service(replica, service);
        let what = format!("the {service} of {replica} runs again");
        world.model.wait_until(&what, RESTART, || {
            let now = world.process(replica, service);
            if now == before || now == "0" {
                Err(format!("process {now}"))
            } else {
                Ok(())
            }
        });
        let after = world.settled(3);
        assert_eq!(after.primary.name, settled.primary.name, "{service}");
        world.expect_services(replica);
    }

    // The server of the current primary, twice.
    for _ in 0..2 {
        let primary = world.settled(3).primary;
        let started = Instant::now();
        world.kill_service(&primary.name, "server");
        world.writers().flowing(&world.model);
        println!(
            "the server of {} was killed; writes paused for {:?}",
            primary.name,
            world.writers().longest_gap(started)
        );
        world.model.settled(3, A_UNIT * 2);
    }
    let primary = world.settled(3).primary;
    world.expect_services(&primary.name);
    world.verify(&primary).expect_lost_at_most(2 * IN_FLIGHT);
}

#[test]
fn a_machine_that_loses_power_is_replaced_and_returns_as_a_replica() {
    let mut world = World::new(3);
    let lost = world.settled(3).primary;
    let started = Instant::now();
    world.model.handle(&["kill", &lost.name]);
    let new = world.wait_for_failover(&lost);
    world.writers().flowing(&world.model);
    println!(
        "{} vanished, {} took over; writes paused for {:?}",
        lost.name,
        new.name,
        world.writers().longest_gap(started)
    );
    world.reboot_without_agents(&[&lost.name], |world| {
        assert_eq!(
            world.wait_for_role(&lost, crate::world::WITHOUT_JUJU),
            "slave"
        );
    });
    let after = world.settled(3);
    assert_eq!(after.primary.name, new.name);
    world.expect_services(&lost.name);
    world.verify(&after.primary).expect_lost_at_most(IN_FLIGHT);
}

#[test]
fn a_replica_with_much_data_recovers_from_a_power_failure_without_its_files_and_without_juju() {
    let mut world = World::new(3);
    let (primary, replicas) = large_data::fill(&world.model);
    world.reboot_without_agents(&[&replicas[0].name], |world| {
        large_data::expect_empty_start(&world.model, &replicas[0], &primary);
    });
    let after = world.settled(3);
    world.verify(&after.primary).expect_nothing_lost();
}
