//! The world: machines with servers and Sentinels, Juju, clients, and the state of the checks.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use planner::UnitName;
use testkit::models::{Cluster, Millis};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until},
};

use crate::{
    injected::Wrong,
    juju::Juju,
    machine::{Machine, Shelved},
    oracles::Oracles,
    script::Script,
    trace::Trace,
};

/// Returns a duration in milliseconds.
pub fn ms(duration: Duration) -> Millis {
    Millis::try_from(duration.as_millis()).unwrap_or(Millis::MAX)
}

/// Time since 1970 at the beginning of a run.
const EPOCH: Duration = Duration::from_secs(1_700_000_000);

/// The complete state of a run.
pub struct World {
    /// The current time.
    pub now: Millis,
    /// Servers, Sentinels, network.
    pub cluster: Cluster,
    /// Juju.
    pub juju: Juju,
    /// The machine of each unit, by the unit's number.
    pub machines: BTreeMap<u8, Machine>,
    /// Storage that no unit uses.
    pub shelf: Vec<Shelved>,
    /// Number of active network cuts from one machine to another.
    pub cuts: BTreeMap<(u8, u8), i8>,
    /// Number of addresses used so far.
    pub addresses: u32,
    /// Scheduled deletions of units.
    pub deletions: Vec<(Millis, u8)>,
    /// Source of all randomness outside of the models.
    pub rng: fastrand::Rng,
    /// What is deliberately wrong with the charm.
    pub wrong: Wrong,
    /// The record of what happened.
    pub trace: Trace,
    /// The state of the checks.
    pub oracles: Oracles,
    /// The script of the run.
    pub script: Script,
    /// Number of faults that are still to come or have not ended.
    pub pending_faults: usize,
}

/// The world, shared by all tasks of a run.
#[derive(Clone)]
pub struct Ctx(Rc<Shared>);

struct Shared {
    world: RefCell<World>,
    begun: Instant,
    /// When the models have to advance next.
    due: Cell<Millis>,
    /// Notified when that time becomes earlier.
    sooner: Notify,
    /// How much quiet time was skipped.
    skipped: Cell<Millis>,
    /// Notified when quiet time is skipped.
    later: Notify,
}

impl Ctx {
    /// Shares a world. Its time begins now.
    pub fn new(world: World) -> Self {
        Self(Rc::new(Shared {
            world: RefCell::new(world),
            begun: Instant::now(),
            due: Cell::new(0),
            sooner: Notify::new(),
            skipped: Cell::new(0),
            later: Notify::new(),
        }))
    }

    /// Returns the current time.
    pub fn now(&self) -> Millis {
        ms(self.0.begun.elapsed())
    }

    /// Returns the current time on the script's clock, which includes the skipped quiet time.
    pub fn script_now(&self) -> Millis {
        self.now() + self.0.skipped.get()
    }

    /// Skips quiet time: all later events of the script come that much sooner.
    pub fn skip(&self, time: Millis) {
        self.0.skipped.set(self.0.skipped.get() + time);
        self.0.later.notify_waiters();
    }

    /// Waits for a time on the script's clock.
    pub async fn reach(&self, at: Millis) {
        loop {
            let now = self.script_now();
            if now >= at {
                return;
            }
            tokio::select! {
                biased;
                () = self.0.later.notified() => {}
                () = self.sleep(at - now) => {}
            }
        }
    }

    /// Reads or changes the current world. Nothing else happens meanwhile.
    pub fn with<T>(&self, act: impl FnOnce(&mut World) -> T) -> T {
        let (result, next) = self.act(act);
        if next < self.0.due.get() {
            self.0.due.set(next);
            self.0.sooner.notify_one();
        }
        result
    }

    fn act<T>(&self, act: impl FnOnce(&mut World) -> T) -> (T, Millis) {
        let now = self.now();
        let mut world = self.0.world.borrow_mut();
        world.now = now;
        world.cluster.advance(now);
        let result = act(&mut world);
        world.spread_news();
        (result, world.cluster.next_tick())
    }

    /// Advances the models whenever something is due in them.
    pub async fn live(&self) {
        loop {
            let ((), next) = self.act(|_| ());
            self.0.due.set(next);
            loop {
                let due = self.0.due.get();
                tokio::select! {
                    biased;
                    () = self.0.sooner.notified() => {}
                    () = sleep_until(self.0.begun + Duration::from_millis(due)) => break,
                }
            }
        }
    }

    /// Waits.
    pub async fn sleep(&self, duration: Millis) {
        sleep(Duration::from_millis(duration)).await;
    }

    /// Returns a random number of at least `begin` and below `end`.
    pub fn draw(&self, begin: Millis, end: Millis) -> Millis {
        self.with(|world| world.rng.u64(begin..end))
    }
}

impl World {
    /// Returns the time since 1970.
    pub fn unix_time(&self) -> Duration {
        EPOCH + Duration::from_millis(self.now)
    }

    /// Notifies the tasks that wait for what has just happened.
    fn spread_news(&mut self) {
        let stirred = self.cluster.take_stirred();
        if stirred.is_empty() {
            return;
        }
        for machine in self.machines.values() {
            if self.cluster.is_stirred(&machine.host, stirred) {
                machine.news.notify_waiters();
            }
        }
    }

    /// Records an event.
    pub fn note(&mut self, what: u64, text: impl FnOnce() -> String) {
        self.trace.note(self.now, what, text);
    }

    /// Records an event of a unit.
    pub fn note_of(&mut self, unit: u8, what: u64, text: impl FnOnce() -> String) {
        self.note(u64::from(unit) * 1_000 + what, text);
    }

    /// Records a violated guarantee.
    pub fn report(&mut self, oracle: &'static str, what: impl Into<String>) {
        let what = what.into();
        if self.oracles.violations.is_empty() {
            self.note(999, || format!("VIOLATION {oracle}: {what}"));
            self.note_electors();
        }
        self.oracles.report(self.now, oracle, what);
    }

    /// Logs what the electors have recorded, and what the last hooks have left open.
    fn note_electors(&mut self) {
        let layout = crate::machine::layout();
        let mut lines = Vec::new();
        for (unit, machine) in &self.machines {
            for path in [layout.term_record(), layout.wake()] {
                let text = machine
                    .files
                    .get(&path)
                    .map(|it| String::from_utf8_lossy(it));
                lines.extend(text.map(|it| format!("valkey/{unit} has {}: {it}", path.display())));
            }
        }
        for line in lines {
            self.note(998, || line);
        }
    }

    /// Returns the host of a unit's machine.
    pub fn host(&self, unit: u8) -> Option<&str> {
        self.machines
            .get(&unit)
            .map(|machine| machine.host.as_str())
    }
}

/// Returns the number of a unit.
pub fn number(unit: &UnitName) -> u8 {
    unit.as_str()
        .rsplit_once('/')
        .and_then(|(_, number)| number.parse().ok())
        .unwrap_or(u8::MAX)
}
