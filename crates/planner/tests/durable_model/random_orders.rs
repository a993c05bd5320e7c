//! Runs three to five electors in long random orders, with old answers, cuts, crashes, restarts and changes of voters.

use planner::durable::Standing;
use proptest::prelude::*;

use crate::world::World;

fn play(world: &mut World, (kind, one, other): (u8, u8, u8)) {
    let count = world.units.len();
    let [me, peer] = [one, other].map(|it| usize::from(it) % count);
    match kind {
        0..8 => drop(world.step(me, other % 2 == 0)),
        8..12 => world.hear(me, peer),
        12 => drop(world.units[me].heard.remove(&(peer as u64))),
        13..16 => world.replicate(me, usize::from(other % 3)),
        16 | 17 => (0..count).for_each(|it| world.write(it)),
        18 if world.may_crash(me) => world.crash(me, other % 4 == 0),
        18 => {}
        19 if other % 3 == 0 => world.units[me].standing = Standing::Leaving,
        19 => world.units[me].standing = Standing::Member,
        // Anybody may detach a server, as a switchover does.
        20 => world.units[me].follows = Some(me as u64),
        21 if other % 2 == 0 => world.restart(me, true),
        _ => (0..other % 8).for_each(|_| _ = world.round(one, true)),
    }
    world.release();
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_released_write_is_lost_and_a_primary_comes_back(
        count in prop::sample::select(vec![3, 3, 4, 5]),
        events in prop::collection::vec((0..29_u8, any::<u8>(), any::<u8>()), 0..150),
    ) {
        let mut world = World::new(count);
        for event in events {
            play(&mut world, event);
            prop_assert!(world.keeps_released_writes());
        }
        for unit in &mut world.units {
            unit.standing = Standing::Member;
        }
        world.calm_down();
        prop_assert!(world.has_recovered(), "{world:#?}");
        for unit in &world.units {
            prop_assert_eq!(unit.record.as_ref().unwrap().voters.units.len(), count);
        }
    }
}
