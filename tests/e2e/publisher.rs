//! Related applications hear of a new primary soon: the leader is not the primary, and waits for no dead unit.

use testkit::{
    hooks::{hook, leader},
    model::{A_UNIT, Model, SERVER_PORT, Unit},
    writers::Writers,
};

use crate::example::{deploy_counter, wait_for_store};

/// Waits until three units have settled with a primary that is not the leader, and returns the primary.
pub fn wait_for_separate_roles(model: &Model) -> Unit {
    model.wait_until("the primary is not the leader", A_UNIT, || {
        let primary = model.settled(3, A_UNIT).primary;
        (primary.name != leader(model))
            .then_some(primary)
            .ok_or_else(String::new)
    })
}

/// Runs a hook on the leader, and asserts that it is the primary afterwards.
fn expect_both_roles(model: &Model) {
    let leader = leader(model);
    model.settled(3, A_UNIT);
    hook(model, &leader);
    assert_eq!(model.settled(3, A_UNIT).primary.name, leader);
}

#[test]
fn the_primary_leaves_the_leader_for_related_applications_but_a_persons_choice_stands() {
    let model = Model::deployed(3);
    let first = model.settled(3, A_UNIT).primary;
    model.handle(&["leader", &first.name]);
    expect_both_roles(&model);
    let writers = Writers::start_usual(&model);

    deploy_counter(&model);
    let second = wait_for_separate_roles(&model);
    wait_for_store(&model, &format!("{}:{SERVER_PORT}", second.address));

    // Without a target, the leader is not chosen.
    model.switch_over(None);
    let third = model.settled(3, A_UNIT).primary;
    assert!(third.name != first.name && third.name != second.name);

    // Neither a leadership that follows the primary nor a person's choice causes another switchover now.
    model.handle(&["leader", &third.name]);
    expect_both_roles(&model);
    model.handle(&["leader", &second.name]);
    model.switch_over(Some(&second.name));
    expect_both_roles(&model);
    writers.expect_nothing_lost(&model, &second);
}

#[test]
fn the_leader_publishes_a_new_primary_without_waiting_for_the_old_one() {
    let model = Model::new().awaiting_failover().with_units(3);
    deploy_counter(&model);
    let lost = wait_for_separate_roles(&model);
    wait_for_store(&model, &format!("{}:{SERVER_PORT}", lost.address));
    let log = || model.juju(&["debug-log", "--include", &leader(&model)]);
    let count = || log().matches("Published the new primary first").count();
    let before = count();

    model.handle(&["freeze", &lost.name]);
    let promoted = model.promoted(&lost);
    wait_for_store(&model, &format!("{}:{SERVER_PORT}", promoted.address));
    assert_eq!(count(), before + 1, "{}", log());

    // The rest follows without an event.
    model.wait_until("the leader names the unit that is down", A_UNIT, || {
        let message = model.unit(&leader(&model)).message;
        message
            .contains(&format!("{} is down", lost.name))
            .then_some(())
            .ok_or(message)
    });
    model.handle(&["thaw", &lost.name]);
    model.settled(3, A_UNIT * 2);
}
