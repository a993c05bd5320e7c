//! The main job of the charm, under writes. These run in `scripts/test`, and on the release with each version of Valkey.
//!
//! They need no root and no library, and nothing in them depends on the machine's speed.

use std::time::Instant;

use testkit::{
    drills::IN_FLIGHT,
    model::{A_UNIT, Model},
    writers::Writers,
};

use crate::example::{deploy_counter, visit, wait_for_store};

#[test]
fn three_units_switch_over_grow_and_lose_their_primary_by_removal() {
    let model = Model::deployed(3);
    let writers = Writers::start_usual(&model);
    let first = model.settled(3, A_UNIT).primary;

    model.switch_over(None);
    let second = model.settled(3, A_UNIT).primary;
    assert_ne!(second.name, first.name);
    writers.flowing(&model);

    model.add_units(1);
    assert_eq!(model.settled(4, A_UNIT * 2).primary.name, second.name);

    model.remove_units(&[&second.name]);
    let third = model.settled(3, A_UNIT * 2).primary;
    writers.refresh(&model);
    writers.expect_nothing_lost(&model, &third);
}

#[test]
fn a_killed_primary_is_replaced_and_returns_as_a_replica() {
    let model = Model::new().awaiting_failover().with_units(3);
    let lost = model.settled(3, A_UNIT).primary;
    let writers = Writers::start_usual(&model);
    writers.write_enough(&model);

    let killed = Instant::now();
    model.handle(&["kill", &lost.name]);
    let promoted = model.promoted(&lost);
    writers.flowing(&model);
    println!("writes paused for {:?}", writers.longest_gap(killed));

    model.handle(&["reboot", &lost.name]);
    let settled = model.settled(3, A_UNIT * 2);
    assert_eq!(settled.primary.name, promoted.name);
    writers.expect_lost_at_most(IN_FLIGHT, &model, &promoted);
}

#[test]
fn a_related_application_uses_tls_and_follows_the_primary() {
    let model = Model::new();
    model.deploy(3, &[("tls", "true")]);
    model.settled(3, A_UNIT * 3);
    let writers = Writers::start_usual(&model);
    deploy_counter(&model);
    wait_for_store(&model, ":6380");
    let first = model.wait_until("the page counts", A_UNIT, || visit(&model));

    model.switch_over(None);
    let primary = model.settled(3, A_UNIT).primary;
    wait_for_store(&model, &format!("{}:6380", primary.address));
    let second = visit(&model).expect("the page counts");
    assert!(second > first, "visitor {second} after visitor {first}");
    writers.expect_nothing_lost(&model, &primary);
}

#[test]
fn all_units_return_from_a_full_outage_with_their_data() {
    let model = Model::deployed(3);
    // The primary is not the first unit, so that a default choice would be wrong.
    model.switch_over(Some("valkey/1"));
    let writers = Writers::start_usual(&model);
    writers.write_enough(&model);
    writers.paused_on_disk(&model, || model.lose_power());
    let primary = model.settled(3, A_UNIT * 3).primary;
    writers.expect_nothing_lost(&model, &primary);
}
