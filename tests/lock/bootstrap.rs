//! The bootstrap of an application: exactly one unit starts an empty primary, and the others join it.

use crate::{
    model::Lock,
    scenarios::{check, large, lock, removing, world},
    world::{Budget, Id, Units},
};

/// Returns the model of an application of `units` units that has just been deployed.
pub fn deployed(units: Id, budget: Budget) -> Lock {
    let mut lock = lock(world(0, units, budget));
    let world = &mut lock.start[0];
    world.app.bootstrap_unit = None;
    world.app.deployment = None;
    lock
}

#[test]
fn one_unit_bootstraps_whatever_is_killed_and_whoever_leads() {
    let budget = Budget {
        kills: 1,
        moves: 1 + u8::from(large()),
        ..Budget::default()
    };
    check("two units bootstrap", &deployed(2, budget));
}

#[test]
fn one_unit_bootstraps_although_steps_fail() {
    let budget = Budget {
        failures: 1 + u8::from(large()),
        moves: 1,
        ..Budget::default()
    };
    check("two units bootstrap, steps fail", &deployed(2, budget));
}

#[test]
fn one_of_three_founds() {
    let budget = Budget {
        moves: u8::from(large()),
        ..Budget::default()
    };
    check("three units bootstrap", &deployed(3, budget));
}

#[test]
fn a_bootstrap_unit_that_leaves_is_replaced() {
    for frozen in [true, false] {
        let budget = Budget {
            kills: 1,
            moves: u8::from(large()),
            ..Budget::default()
        };
        let lock = removing(deployed(2, budget), [0]);
        let name = format!("the bootstrap unit departs, frozen {frozen}");
        check(&name, &Lock { frozen, ..lock });
    }
}

#[test]
fn a_lost_bootstrap_unit_is_replaced() {
    let budget = Budget {
        losses: 1,
        moves: 1,
        ..Budget::default()
    };
    check("the bootstrap unit is lost", &deployed(2, budget));
    let mut lock = deployed(
        2,
        Budget {
            losses: 0,
            ..budget
        },
    );
    lock.start[0].to_force = Units::of([0]);
    check("the bootstrap unit is removed by force", &lock);
}

#[test]
fn a_bootstrap_unit_with_unusable_storage_is_replaced() {
    let budget = Budget {
        moves: 1,
        kills: 1,
        ..Budget::default()
    };
    let units = 2 + u8::from(large());
    let mut lock = deployed(units, budget);
    lock.start[0].broken_storage = Units::of([0]);
    check("the bootstrap unit has unusable storage", &lock);
}
