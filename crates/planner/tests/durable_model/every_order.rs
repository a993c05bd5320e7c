//! Runs the electors in every order of their steps and of a bounded number of faults.
//!
//! The model follows one write, because the rule treats all alike. Every wait is over at any time, any step may be
//! delayed forever, and an elector hears any set of the others. That covers cuts, pauses and electors that hang.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use planner::durable::Standing;
use stateright::{Checker as _, Model, Property};

use crate::world::{Flaw, World};

/// The service has to come back from every state. That takes hundreds of steps, so one state in this many is tried.
const RECOVERY_SAMPLE: u64 = 64;

/// What may happen.
#[derive(Debug, Clone, Copy, Default)]
struct Bounds {
    units: usize,
    /// Ballots after the first term.
    ballots: u64,
    crashes: u8,
    lost_disks: u8,
    departures: u8,
    /// Whether the first primary's elector takes steps, too. Otherwise its server only goes on as it is.
    with_primary: bool,
    flaw: Option<Flaw>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    world: World,
    crashes: u8,
    lost_disks: u8,
    departures: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    /// An elector takes a step, and hears the units of this mask.
    Step(usize, u8),
    Write(usize),
    Replicate(usize),
    Crash(usize),
    LoseDisk(usize),
    Leave(usize),
}

impl Model for Bounds {
    type State = State;
    type Action = Event;

    fn init_states(&self) -> Vec<State> {
        let mut world = World::new(self.units);
        world.flaw = self.flaw;
        vec![State {
            world,
            crashes: self.crashes,
            lost_disks: self.lost_disks,
            departures: self.departures,
        }]
    }

    fn actions(&self, state: &State, events: &mut Vec<Event>) {
        for (me, unit) in state.world.units.iter().enumerate() {
            if me > 0 || self.with_primary {
                let masks = (1..1 << self.units).filter(|mask| mask >> me & 1 == 0);
                events.extend(masks.map(|heard| Event::Step(me, heard)));
            }
            let is_primary = unit.follows.is_none();
            let possible = [
                (is_primary && state.world.writes == 0, Event::Write(me)),
                (!is_primary, Event::Replicate(me)),
                (state.crashes > 0, Event::Crash(me)),
                (state.lost_disks > 0, Event::LoseDisk(me)),
                (
                    state.departures > 0 && me == self.units - 1,
                    Event::Leave(me),
                ),
            ];
            events.extend(possible.into_iter().filter(|it| it.0).map(|it| it.1));
        }
    }

    fn next_state(&self, before: &State, event: Event) -> Option<State> {
        let mut state = before.clone();
        let world = &mut state.world;
        match event {
            Event::Step(me, heard) => {
                let others = (0..self.units).filter(|it| heard >> it & 1 == 1);
                others.for_each(|other| world.hear(me, other));
                world.step(me, true);
                world.units[me].heard.clear();
                let round = world.units[me].record.as_ref().map(|it| it.promised.round);
                (round <= Some(1 + self.ballots)).then_some(())?;
            }
            Event::Write(me) => world.write(me),
            Event::Replicate(me) => world.replicate(me, 1),
            Event::Crash(me) | Event::LoseDisk(me) => {
                let with_disk = event == Event::LoseDisk(me);
                world.may_crash(me).then(|| world.crash(me, with_disk))?;
                *[&mut state.crashes, &mut state.lost_disks][usize::from(with_disk)] -= 1;
            }
            Event::Leave(me) => {
                world.units[me].standing = Standing::Leaving;
                state.departures -= 1;
            }
        }
        world.release();
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let kept = Property::always(KEPT, |_, state: &State| state.world.keeps_released_writes());
        // A checker ends when it has found an example for each property.
        if self.flaw.is_some() {
            return vec![kept];
        }
        let recovers = Property::always("service comes back", |_, state: &State| {
            let mut hasher = DefaultHasher::new();
            state.hash(&mut hasher);
            !hasher.finish().is_multiple_of(RECOVERY_SAMPLE) || {
                let mut world = state.world.clone();
                world.calm_down();
                world.has_recovered()
            }
        });
        let taken_over = Property::sometimes(
            "another unit takes over with a released write",
            |_, state: &State| {
                let mut others = state.world.units[1..].iter();
                state.world.released.values().any(|it| it.unit == 0)
                    && others.any(|it| it.follows.is_none() && !it.data.is_empty())
            },
        );
        vec![kept, recovers, taken_over]
    }
}

const KEPT: &str = "every later primary has a released write";

/// `faults` are crashes, lost disks and departures.
fn bounds(units: usize, ballots: u64, faults: [u8; 3], with_primary: bool) -> Bounds {
    let [crashes, lost_disks, departures] = faults;
    Bounds {
        units,
        ballots,
        crashes,
        lost_disks,
        departures,
        with_primary,
        flaw: None,
    }
}

#[test]
fn no_order_of_events_loses_a_released_write_or_ends_the_service() {
    let small = [
        bounds(3, 3, [0; 3], false),
        bounds(3, 1, [1, 0, 0], false),
        bounds(3, 1, [0, 1, 0], false),
        bounds(3, 1, [0, 0, 1], false),
    ];
    let large = [
        bounds(3, 1, [0; 3], true),
        bounds(3, 2, [1, 0, 0], false),
        bounds(3, 2, [0, 1, 0], false),
        bounds(3, 1, [0, 1, 1], false),
        bounds(4, 1, [0; 3], false),
    ];
    let is_large = std::env::var("DURABLE_MODEL").is_ok_and(|it| it == "large");
    for bounds in if is_large { &large[..] } else { &small } {
        let checked = bounds.checker().threads(2).spawn_dfs().join();
        println!("{bounds:?}: {} states", checked.unique_state_count());
        checked.assert_properties();
    }
}

#[test]
fn each_flaw_of_the_machinery_loses_a_write() {
    for (flaw, crashes) in [
        (Flaw::NoCopies, 0),
        (Flaw::DetachDoesNothing, 0),
        (Flaw::VotesHideData, 0),
        (Flaw::EarlyVotesCount, 0),
        (Flaw::CrashIsHidden, 1),
        (Flaw::PromiseIsLost, 1),
    ] {
        let flawed = Bounds {
            flaw: Some(flaw),
            ..bounds(3, 1, [crashes, 0, 0], false)
        };
        let Some(loss) = flawed.checker().spawn_bfs().join().discovery(KEPT) else {
            panic!("no write is lost with {flaw:?}");
        };
        println!("{flaw:?}: {:?}", loss.into_actions());
    }
}
