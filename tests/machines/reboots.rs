//! Reboots of one machine, of the primary's and of all at once, with old and with new addresses.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use crate::world::{IN_FLIGHT, WITHOUT_JUJU, World, service_of};
use testkit::{
    gateway,
    model::Unit,
    oracles,
    timing::{self, PLANNED_GAP},
};

/// Longest until a replica that started without Juju can be promoted, on a busy machine.
const PROMOTABLE: Duration = Duration::from_secs(40);

#[test]
fn the_primary_switches_over_before_its_machine_reboots() {
    let mut world = World::new(3);
    let primary = world.settled(3).primary;
    world.machines.shut_down_next(&primary.name);
    let started = Instant::now();
    world.reboot_without_agents(&[&primary.name], |world| {
        world.wait_for_role(&primary, WITHOUT_JUJU);
        world.writers().flowing(&world.model);
        let gap = world.writers().longest_gap(started);
        timing::at_most("gap of writes", gap, PLANNED_GAP);
        // It is a replica again, from its saved data, and promotable although no hook has run.
        let now = &oracles::primaries(&world.model)[..];
        assert!(now.len() == 1 && now[0].name != primary.name, "{now:?}");
        world.wait_until_promotable(&primary, PROMOTABLE);
    });
    let settled = world.settled(3);
    // Decisions before and after the reboot, made without a hook.
    let messages = [
        "The machine goes down",
        "The server may start",
        "The server may be promoted",
    ];
    // The next hook passes on what was logged since the last one; changing an option causes one.
    world.model.configure(&[("log-level", "verbose")]);
    world.wait_for_juju_log(&primary, &messages);
    // The new primary has sent no full copy: the replica continued from its saved data.
    assert_eq!(world.full_copies(), 0, "{}", world.journal(&primary.name));
    world.verify(&settled.primary).expect_nothing_lost();
}

#[test]
fn units_recover_from_a_power_failure_and_from_new_addresses() {
    let mut world = World::new(3);
    let primary = world.settled(3).primary;
    world.reboot_without_agents(&[&primary.name], |world| {
        world.wait_for_role(&primary, WITHOUT_JUJU);
        world.writers().flowing(&world.model);
    });
    world.settled(3);

    // A replica and then the primary return with another address.
    for (round, host) in [(0, 50_u8), (1, 51)] {
        let settled = world.settled(3);
        let unit = if round == 0 {
            &settled.replicas[0]
        } else {
            &settled.primary
        };
        world.machines.set_next_address(&unit.name, host);
        world.machines.shut_down_next(&unit.name);
        world.reboot(&[&unit.name]);
        let after = world.settled(3);
        let address = world.model.unit(&unit.name).address.to_string();
        assert_eq!(address, format!("10.78.0.{host}"), "{after:?}");
    }
    let settled = world.settled(3);
    world
        .verify(&settled.primary)
        .expect_lost_at_most(IN_FLIGHT);
}

#[test]
fn all_machines_lose_power_and_recover_without_juju() {
    let mut world = World::new(3);
    let before = world.settled(3);
    let names: Vec<String> = world
        .model
        .units()
        .into_iter()
        .map(|unit| unit.name)
        .collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    world.reboot_without_agents(&names, |world| {
        for unit in before.replicas.iter().chain([&before.primary]) {
            world.wait_for_role(unit, WITHOUT_JUJU);
        }
        let primaries = oracles::primaries(&world.model);
        assert_eq!(primaries.len(), 1, "{primaries:?}");
        world.writers().flowing(&world.model);
        // Only Juju is missing. A failover works without it.
        for unit in before.replicas.iter().chain([&before.primary]) {
            if unit.name != primaries[0].name {
                world.wait_until_promotable(unit, PROMOTABLE);
            }
        }
        world.kill_service(&primaries[0].name, "server");
        world.writers().flowing(&world.model);
    });
    world.settled(3);

    // Once more, with addresses that no unit knows: Juju's agents distribute them.
    for (unit, host) in names.iter().zip([60_u8, 61, 62]) {
        world.machines.set_next_address(unit, host);
    }
    world.reboot(&names);
    let settled = world.settled(3);
    // Each server hands its log to the operating system before it acknowledges a write.
    world
        .verify(&settled.primary)
        .expect_lost_at_most(3 * IN_FLIGHT);
}

#[test]
fn machines_that_swap_their_addresses_wait_for_juju() {
    let mut world = World::new(3);
    let before = world.settled(3);
    let (primary, replica) = (&before.primary, &before.replicas[0]);
    let host = |unit: &Unit| match unit.address {
        IpAddr::V4(address) => address.octets()[3],
        IpAddr::V6(address) => panic!("{address}"),
    };
    world
        .machines
        .set_next_address(&primary.name, host(replica));
    world
        .machines
        .set_next_address(&replica.name, host(primary));
    let both = [primary.name.as_str(), replica.name.as_str()];
    world.reboot_without_agents(&both, |world| {
        // Neither server starts under the other's address, and both log the reason.
        for unit in both {
            let journal = format!("journalctl --boot --unit={}", service_of(unit, "server"));
            let logged = format!("{journal} | grep 'no longer has the address'");
            world.machines.until(unit, &logged);
            assert_eq!(world.process(unit, "server"), "0");
        }
    });
    let settled = world.settled(3);
    for (unit, address) in [(primary, replica.address), (replica, primary.address)] {
        assert_eq!(world.model.unit(&unit.name).address, address);
    }
    world
        .verify(&settled.primary)
        .expect_lost_at_most(IN_FLIGHT);
}

#[test]
fn durable_writes_outlast_reboots_without_juju() {
    let mut world = World::new(3);
    world
        .model
        .configure(&[&gateway::DURABLE[..], &[("aof-appendfsync", "always")]].concat());
    let primary = gateway::durable(&world.model, 3).primary;
    let since = |world: &World| gateway::voters(&world.model, &primary).unwrap()["since"].take();
    let promised = since(&world);
    let told = |world: &World, command: &[&str]| {
        world
            .model
            .wait_until("the gateway answers", WITHOUT_JUJU, || {
                let wire = gateway::connect(&world.model, &primary, WITHOUT_JUJU);
                let reply = wire
                    .and_then(|mut it| it.call(command))
                    .map_err(|it| it.to_string())?;
                reply
                    .refusal()
                    .is_none()
                    .then(|| reply.text())
                    .ok_or(format!("{reply:?}"))
            })
    };
    // systemd starts the gateway again, and it still runs during the switchover before a reboot.
    world.kill_service(&primary.name, "gateway");
    told(&world, &["SET", "told", "before the reboot"]);
    // So it does when the watcher has ended one that hangs.
    let hung = world.process(&primary.name, "gateway");
    world.machines.on(
        &primary.name,
        &format!("kill -STOP {hung} $(cat /proc/{hung}/task/{hung}/children)"),
    );
    told(&world, &["GET", "told"]);
    assert_ne!(world.process(&primary.name, "gateway"), hung);
    gateway::durable(&world.model, 3);
    world.machines.shut_down_next(&primary.name);
    world.reboot_without_agents(&[&primary.name], |world| {
        assert_eq!(world.wait_for_role(&primary, WITHOUT_JUJU), "slave");
        assert_eq!(told(world, &["GET", "told"]).unwrap(), "before the reboot");
    });
    gateway::durable(&world.model, 3);
    told(&world, &["SET", "told", "before the power cut"]);
    world.reboot_without_agents(&["valkey/0", "valkey/1", "valkey/2"], |world| {
        assert_eq!(
            told(world, &["GETDEL", "told"]).unwrap(),
            "before the power cut"
        );
    });
    gateway::durable(&world.model, 3);
    assert_eq!(since(&world), promised);
    let settled = world.settled(3);
    world.verify(&settled.primary).expect_nothing_lost();
}
