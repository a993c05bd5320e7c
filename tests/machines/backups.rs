//! The backup service in its sandbox.

use testkit::stores;

use crate::world::World;

#[test]
fn backups_work_under_systemd_and_leave_no_process() {
    stores::programs();
    let mut world = World::new(1);
    let primary = world.settled(1).primary;
    world.verify(&primary).expect_nothing_lost();
    let _store = stores::recover_a_deleted_key(&world.model);
    let no_server = "! systemctl status valkey-0-backup.service --lines=0 | grep valkey-server";
    world.machines.until("valkey/0", no_server);
    world
        .model
        .juju(&["config", "valkey", "--reset", "backup-store"]);
    // Juju sends no event for that.
    testkit::hooks::hook(&world.model, "valkey/0");
    world
        .machines
        .until("valkey/0", "! systemctl is-active valkey-0-backup.service");
}

#[test]
fn a_move_needs_no_store_and_goes_on_after_a_restart_of_the_service() {
    let mut world = World::new(1);
    let primary = world.settled(1).primary;
    world.verify(&primary).expect_nothing_lost();
    testkit::foreign::move_in(&world.model, 1, |unit| {
        world
            .machines
            .until(&unit.name, "systemctl restart valkey-0-backup.service");
    });
    world
        .machines
        .until("valkey/0", "! systemctl is-active valkey-0-backup.service");
}
