//! Releases of distributions other than this system's own, each with its own systemd and its own Valkey packages.

use std::time::Instant;

use crate::{
    machines::Machines,
    world::{WITHOUT_JUJU, World},
};
use testkit::oracles;

#[test]
fn debian_13_scales_switches_over_and_reboots() {
    let mut world = World::on(Machines::with_release(Some("debian-trixie")), 3);
    let on = |command: &str| world.machines.on("valkey/0", command);
    assert_eq!(on(". /etc/os-release; echo $VERSION_ID"), "13\n");
    println!("{}", on("systemctl --version | head -n 1").trim());
    // From the release's own packages, without another suite.
    let package = on("dpkg-query --show --showformat='${Version}' valkey-server");
    let version = on("valkey-server --version");
    println!("{package}: {}", version.trim());
    assert!(package.contains("deb13"), "{package}");
    assert!(!on("ls /etc/apt/sources.list.d").contains("valkey"));
    for unit in world.model.units() {
        world.expect_services(&unit.name);
    }

    // The restrictions of the watcher's service allow it to serve metrics.
    let model = &world.model;
    model.configure(&[("metrics-port", "9121")]);
    let address = model.unit("valkey/0").address;
    model.wait_until("the unit serves metrics", testkit::model::A_UNIT, || {
        let page = testkit::prometheus::scrape(address)?;
        let is_complete = page.contains("\nvalkey_fault_tolerance 1\n");
        is_complete.then_some(()).ok_or(page)
    });

    let started = Instant::now();
    world.model.add_units(1);
    world.settled(4);
    world.expect_services("valkey/3");
    println!("a fourth unit joined within {:?}", started.elapsed());

    let started = Instant::now();
    world.model.switch_over(Some("valkey/3"));
    let primary = world.settled(4).primary;
    assert_eq!(primary.name, "valkey/3");
    println!(
        "switched over; writes paused for {:?}",
        world.writers().longest_gap(started)
    );

    // Its systemd shuts down in order and starts everything again by itself.
    let before = world.full_copies();
    let started = Instant::now();
    world.machines.shut_down_next(&primary.name);
    world.reboot_without_agents(&[&primary.name], |world| {
        world.wait_for_role(&primary, WITHOUT_JUJU);
        world.writers().flowing(&world.model);
        println!(
            "rebooted; writes paused for {:?}",
            world.writers().longest_gap(started)
        );
        let now = &oracles::primaries(&world.model)[..];
        assert!(now.len() == 1 && now[0].name != primary.name, "{now:?}");
    });
    world.settled(4);
    assert_eq!(
        world.full_copies(),
        before,
        "only partial copies: {}",
        world.journal(&primary.name)
    );

    world.model.remove_units(&[&primary.name]);
    let settled = world.settled(3);
    world.verify(&settled.primary).expect_nothing_lost();
}
