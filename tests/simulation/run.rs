//! One simulation run, from the first unit to the result of the checks.

use std::{collections::BTreeMap, panic::resume_unwind, rc::Rc, thread};

use planner::decorated::{decide_by, undecorated};
use testkit::models::{Acknowledged, Cluster, Millis, Timings};
use tokio::{runtime::Builder, task::LocalSet};

use crate::{
    clients::{self, CLIENT_HOST},
    faults,
    injected::{Decisions, Wrong},
    juju::{self, Juju, Life},
    losses, machine,
    oracles::{self, Oracles, Violation},
    person,
    promises::{Patience, State},
    script::Script,
    trace::Trace,
    world::{Ctx, World},
};

/// Maximum time from the end of the last fault until the application is stable.
///
/// The longest known case is a departure that reaches its limit of ten minutes and then continues with a new
/// observation.
pub const SETTLE_LIMIT: Millis = 800_000;

/// How long clients continue to write after the application has become stable.
const AFTERMATH: Millis = 8_000;

/// Time between two checks of whether the application is stable.
const INTERVAL: Millis = 2_000;

/// How long the application has to be stable before quiet time is skipped, and how much quiet time remains.
const CALM: Millis = 6_000;

/// The result of a simulation run.
#[derive(Debug)]
pub struct Outcome {
    /// Violated guarantees.
    pub violations: Vec<Violation>,
    /// A digest of everything that happened.
    pub digest: u64,
    /// When the run ended, on the script's clock.
    pub ended_at: Millis,
    /// The log, if requested.
    pub text: Vec<String>,
    /// Number of acknowledged writes.
    pub writes: usize,
    /// These writes.
    pub acknowledged: Vec<Acknowledged>,
    /// Those that the primary lacks in the end, also where the guarantees allow that.
    pub lost: Vec<Acknowledged>,
    /// Number of writes that the promise of durable writes covers.
    pub promised: usize,
    /// When each fault began that may cost writes.
    pub harmed_at: Vec<Millis>,
    /// Number of observations in all hooks.
    pub observations: u64,
    /// Number of hooks.
    pub hooks: u64,
}

/// Stack size of the thread that runs a script. The futures of whole hooks are large in builds without optimisation.
const STACK_BYTES: usize = 64 << 20;

/// Runs a script. The run lasts at least until `until`.
pub fn play(script: &Script, wrong: Wrong, verbose: bool, until: Millis) -> Outcome {
    thread::scope(|scope| {
        let thread = thread::Builder::new().stack_size(STACK_BYTES);
        let played = thread.spawn_scoped(scope, || play_here(script, wrong, verbose, until));
        played
            .unwrap()
            .join()
            .unwrap_or_else(|panic| resume_unwind(panic))
    })
}

fn play_here(script: &Script, wrong: Wrong, verbose: bool, until: Millis) -> Outcome {
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    let tasks = LocalSet::new();
    let outcome = tasks.block_on(&runtime, live(script, wrong, verbose, until));
    decide_by(None);
    outcome
}

async fn live(script: &Script, wrong: Wrong, verbose: bool, until: Millis) -> Outcome {
    let timings = Timings {
        base_bytes: script.mib << 20,
        ..Timings::charm()
    };
    let world = World {
        now: 0,
        cluster: Cluster::new(timings, script.seed ^ 0x5eed),
        juju: Juju::new(script.variant),
        machines: BTreeMap::new(),
        shelf: Vec::new(),
        cuts: BTreeMap::new(),
        addresses: 0,
        deletions: Vec::new(),
        rng: fastrand::Rng::with_seed(script.seed),
        wrong,
        trace: Trace::new(verbose),
        oracles: Oracles::default(),
        script: script.clone(),
        pending_faults: 0,
    };
    let ctx = Ctx::new(world);
    decide_by(Some(Rc::new(Decisions {
        ctx: ctx.clone(),
        wrong,
    })));
    begin(&ctx, script);
    run(&ctx, script, until).await;
    let outcome = ctx.with(|world| {
        crate::durable::check(world);
        let lost = losses::check(world);
        oracles::gaps(world);
        let digest = world.trace.digest()
            ^ world.cluster.digest()
            ^ (world.cluster.acknowledged().len() as u64) << 32;
        Outcome {
            violations: std::mem::take(&mut world.oracles.violations),
            digest,
            ended_at: ctx.script_now(),
            text: world.trace.text.take().unwrap_or_default(),
            writes: world.cluster.acknowledged().len(),
            acknowledged: world.cluster.acknowledged().to_vec(),
            lost,
            promised: world.oracles.durable.promised.len(),
            harmed_at: world.oracles.harmful.iter().map(|it| it.begin).collect(),
            observations: world.oracles.observations,
            hooks: world.oracles.hooks,
        }
    });
    // They refer to each other, so they have to be dropped explicitly.
    let (machines, units) = ctx.with(|world| {
        (
            std::mem::take(&mut world.machines),
            std::mem::take(&mut world.juju.units),
        )
    });
    drop((machines, units));
    outcome
}

fn begin(ctx: &Ctx, script: &Script) {
    ctx.with(|world| {
        world.cluster.add_host(CLIENT_HOST);
    });
    for _ in 0..script.units {
        faults::add_unit(ctx, None);
    }
    ctx.with(|world| {
        let first = world.rng.u8(0..script.units.max(1));
        world.lead(first);
    });
    let own = ctx.clone();
    machine::spawn(async move { own.live().await });
    machine::spawn(juju::controller(ctx.clone()));
    machine::spawn(faults::play(ctx.clone()));
    machine::spawn(person::run(ctx.clone()));
    machine::spawn(clients::run(ctx.clone()));
}

/// Runs until the application is stable after the last fault, and `until` is reached.
async fn run(ctx: &Ctx, script: &Script, until: Millis) {
    let ends = script
        .faults
        .iter()
        .map(|(at, fault)| at + fault.duration());
    let last = ends.max().unwrap_or(0).max(oracles::DEPLOYED) + 5_000;
    let mut settled_since: Option<Millis> = None;
    let mut unsettled_since = 0;
    let mut patience = Patience::default();
    loop {
        ctx.sleep(INTERVAL).await;
        if let Some(why) = machine::panicked() {
            std::panic::resume_unwind(why);
        }
        // Only the first violation counts, because others may result from it.
        if ctx.with(|world| !world.oracles.violations.is_empty()) {
            return;
        }
        let (now, script_now) = (ctx.now(), ctx.script_now());
        if script_now >= last.max(until) + 2 * SETTLE_LIMIT {
            ctx.with(|world| world.report("unsettled", "the application does not stay stable"));
            return;
        }
        let why = undecorated(|| oracles::unsettled_for_any_unit(ctx));
        if script_now < last {
            unsettled_since = now;
        }
        if why.is_none() || script_now >= oracles::DEPLOYED {
            ctx.with(|world| {
                world.oracles.deployed_at.get_or_insert(now);
            });
        }
        let Some(why) = why else {
            unsettled_since = now;
            ctx.with(crate::availability::is_stable);
            let since = *settled_since.get_or_insert(now);
            let end = match ctx.with(|world| patience.check(world, script_now)) {
                State::Kept => last.max(until),
                State::Unannounced => Millis::MAX,
                State::Open => continue,
            };
            if script_now >= end && now >= since + AFTERMATH {
                return;
            }
            if now >= since + CALM {
                leave_out_quiet_time(ctx, script, end);
            }
            continue;
        };
        settled_since = None;
        patience = Patience::default();
        if now >= unsettled_since + SETTLE_LIMIT {
            ctx.with(|world| world.report("unsettled", why));
            return;
        }
    }
}

/// Skips time until shortly before the next event of the script, if nothing is going on.
///
/// In the skipped time, the same questions would only get the same answers. The result is a run in which the next fault
/// comes sooner.
fn leave_out_quiet_time(ctx: &Ctx, script: &Script, end: Millis) {
    let now = ctx.script_now();
    let next = ctx.with(|world| {
        let to_come = script.faults.iter().filter(|(at, _)| *at > now).count();
        let units = world.juju.units.values();
        let mut living = units.filter(|unit| unit.life < Life::Dead);
        let quiet = world.pending_faults <= to_come
            && living.all(|unit| unit.busy.is_none() && unit.exec.is_empty());
        quiet.then(|| {
            let units = world.juju.units.values();
            let hooks = units
                .filter(|unit| unit.life == Life::Alive)
                .map(|unit| unit.update_at);
            let faults = script.faults.iter().map(|(at, _)| *at);
            let next = hooks.chain(faults).filter(|at| *at > now).min();
            next.unwrap_or(end).min(end.max(now))
        })
    });
    let next = next.filter(|next| *next < Millis::MAX);
    if let Some(next) = next.filter(|next| *next > now + 2 * CALM) {
        ctx.skip(next - now - CALM);
    }
}
