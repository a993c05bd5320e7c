//! Random faults in quick succession, drawn from a seed.
//!
//! `CHAOS_SEED=N` sets the seed. The same seed draws the same faults at the same times, as far as real processes keep
//! time.

use std::{env, fmt, thread, time::Duration};

use rustix::process::Signal;

use crate::{
    net::{Action, Direction, v4},
    report::Limits,
    world::{World, signal_if_there},
};
use testkit::{model::Unit, oracles};

/// Number of faults.
const FAULTS: usize = 9;

/// Seed of the normal test run.
const SEED: u64 = 1;

/// Stands for the unit that is the primary when the fault begins.
const PRIMARY: usize = 3;

/// A fault, on units by their place in the list, or on [`PRIMARY`].
#[derive(Debug, Clone, Copy)]
enum Fault {
    Cut(usize, Direction, Action),
    CutBetween(usize, Direction, Action),
    KillServer(usize),
    KillSentinel(usize),
    KillUnit(usize),
    FreezeServer(usize),
    FreezeSentinel(usize),
    FreezeUnit(usize),
}

/// A fault, its duration, and the pause after it.
#[derive(Debug, Clone, Copy)]
struct TimedFault {
    fault: Fault,
    duration: Duration,
    pause: Duration,
}

impl fmt::Display for TimedFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{:?} for {:?}, then a pause of {:?}",
            self.fault, self.duration, self.pause
        )
    }
}

/// A random number generator (splitmix64).
struct Draw(u64);

impl Draw {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn unit(&mut self) -> usize {
        usize::try_from(self.below(6)).unwrap().min(PRIMARY)
    }

    fn direction(&mut self) -> Direction {
        [
            Direction::Both,
            Direction::Both,
            Direction::Out,
            Direction::In,
        ][usize::try_from(self.below(4)).unwrap()]
    }

    fn action(&mut self) -> Action {
        if self.below(2) == 0 {
            Action::Drop
        } else {
            Action::Reject
        }
    }

    fn timed_fault(&mut self) -> TimedFault {
        let one = self.unit();
        let fault = match self.below(9) {
            0 | 1 => Fault::Cut(one, self.direction(), self.action()),
            2 => Fault::CutBetween(one, self.direction(), self.action()),
            3 => Fault::KillServer(one),
            4 => Fault::KillSentinel(one),
            5 => Fault::KillUnit(one),
            6 => Fault::FreezeServer(one),
            7 => Fault::FreezeSentinel(one),
            _ => Fault::FreezeUnit(one),
        };
        TimedFault {
            fault,
            duration: Duration::from_millis(200 + self.below(9000)),
            pause: Duration::from_millis(self.below(5000)),
        }
    }
}

/// Injects a fault and ends it.
fn inject(world: &mut World, units: &[Unit], timed: TimedFault) {
    let primary = oracles::primaries(&world.model)
        .first()
        .and_then(|primary| units.iter().position(|unit| unit.name == primary.name))
        .unwrap_or(0);
    let at = |unit: usize| if unit == PRIMARY { primary } else { unit };
    let name = |unit: usize| units[at(unit)].name.as_str();
    let wait = || thread::sleep(timed.duration);
    match timed.fault {
        Fault::Cut(unit, direction, action) => {
            world.isolate(&units[at(unit)], direction, action);
            wait();
            world.rejoin(&units[at(unit)]);
        }
        Fault::CutBetween(one, direction, action) => {
            let one = at(one);
            let (one, other) = (v4(units[one].address), v4(units[(one + 1) % 3].address));
            world.net.cut(one, &[other], direction, action);
            wait();
            world.net.heal();
        }
        Fault::KillServer(unit) => {
            signal_if_there(world.process(&units[at(unit)], "server"), Signal::KILL);
            wait();
        }
        Fault::KillSentinel(unit) => {
            signal_if_there(world.process(&units[at(unit)], "sentinel"), Signal::KILL);
            wait();
        }
        Fault::KillUnit(unit) => {
            world.model.handle(&["kill", name(unit)]);
            wait();
            world.model.handle(&["reboot", name(unit)]);
        }
        Fault::FreezeServer(unit) | Fault::FreezeSentinel(unit) => {
            let service = match timed.fault {
                Fault::FreezeServer(_) => "server",
                _ => "sentinel",
            };
            let process = world.process(&units[at(unit)], service);
            signal_if_there(process, Signal::STOP);
            wait();
            signal_if_there(process, Signal::CONT);
        }
        Fault::FreezeUnit(unit) => {
            world.model.handle(&["freeze", name(unit)]);
            wait();
            world.model.handle(&["thaw", name(unit)]);
        }
    }
    thread::sleep(timed.pause);
}

#[test]
fn storm() {
    let seed =
        env::var("CHAOS_SEED").map_or(SEED, |text| text.parse().expect("CHAOS_SEED is a number"));
    println!("CHAOS_SEED={seed}");
    let mut draw = Draw(seed);
    let mut world = World::new("storm");
    let units = world.model.units();
    let began = world.begin();
    for _ in 0..FAULTS {
        let timed = draw.timed_fault();
        println!("{:?}: {timed}", began.elapsed());
        inject(&mut world, &units, timed);
    }
    world.end();
    let mut report = world.report(3);
    report.note = format!("seed {seed}");
    report.check(&Limits {
        // Failovers follow one another so quickly that preserved data sets are replaced before anybody could look at
        // them.
        unpreserved_allowed: true,
        confirmed_allowed: true,
        ..Limits::default()
    });
}
