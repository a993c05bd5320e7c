//! Durable writes on real servers in network namespaces. Each case also runs without the option, and must lose writes
//! then.
//!
//! `CHAOS_SEED` sets the seed of the storms, and `CHAOS_ROUNDS` the number of faults of the other cases.

use std::{
    env,
    net::IpAddr,
    ops::Range,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, sleep},
    time::{Duration, Instant},
};

use rustix::process::Signal;
use testkit::{
    gateway,
    model::{A_UNIT, Model, Unit, number},
    oracles, timing,
    wire::Reply,
};

use crate::{
    history,
    net::{Action, CLIENT, Direction, Namespace, v4},
    world::{World, signal_if_there},
};

fn variable(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Sets a flag when it is dropped, so that clients also end when a case fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn deployed(case: &'static str, units: usize, durable: bool) -> World {
    let world = World::quiet(
        case,
        units,
        None,
        if durable {
            &gateway::DURABLE
        } else {
            &gateway::RELAY
        },
    );
    if durable {
        gateway::durable(&world.model, units);
    } else {
        gateway::relaying(&world.model, units);
    }
    world
}

/// Returns where clients run and which gateways they use: `outside` of them any gateway, and one on each unit its own.
fn places(world: &World, outside: usize) -> Vec<(Namespace, Vec<IpAddr>)> {
    let units = world.model.units();
    let all = (
        world.net.namespace(CLIENT),
        units.iter().map(|it| it.address).collect(),
    );
    let own = units
        .iter()
        .map(|it| (world.net.namespace_of(number(&it.name)), vec![it.address]));
    vec![all; outside].into_iter().chain(own).collect()
}

/// Waits until all servers are in sync with one primary that accepts writes, and returns that.
fn in_sync(model: &Model) -> Unit {
    let count = model.units().len();
    let primary = model.wait_until("all replicas are in sync", A_UNIT * 2, || {
        let [primary] = &oracles::primaries(model)[..] else {
            return Err("there is not one primary".to_owned());
        };
        let info = model
            .replication(primary.address)
            .map_err(|it| it.to_string())?;
        let is_fenced = oracles::setting(model, primary, "min-replicas-to-write")? == "9999";
        let is_whole =
            info.matches("state=online").count() == count - 1 && !info.contains("offset=0,");
        (is_whole && !is_fenced)
            .then(|| primary.clone())
            .ok_or(info)
    });
    // The electors notice it.
    sleep(Duration::from_millis(500));
    primary
}

/// Begins one fault on `unit`. Returns the processes that it has stopped, and whether it has killed a server.
fn strike(
    world: &mut World,
    units: &[Unit],
    unit: &Unit,
    may_crash: bool,
    rng: &mut fastrand::Rng,
) -> (Vec<i32>, bool) {
    let action = [Action::Drop, Action::Reject][rng.usize(0..2)];
    let direction = [
        Direction::Both,
        Direction::Both,
        Direction::Out,
        Direction::In,
    ][rng.usize(0..4)];
    let other = &units[rng.usize(0..units.len())];
    let service = ["server", "server", "sentinel", "gateway"][rng.usize(0..4)];
    let processes = |services: &[&str]| -> Vec<i32> {
        services
            .iter()
            .flat_map(|it| world.processes(unit, it))
            .collect()
    };
    let kind = rng.u8(0..10);
    println!(
        "  {}: fault {kind} ({action:?}, {direction:?}, {}, {service}, may crash: {may_crash})",
        unit.name, other.name
    );
    let (targets, signal) = match kind {
        0..=2 => {
            world.cut(unit, direction, action);
            return (Vec::new(), false);
        }
        3 if other.name != unit.name => {
            world
                .net
                .cut(v4(unit.address), &[v4(other.address)], direction, action);
            return (Vec::new(), false);
        }
        4 | 5 if may_crash => (processes(&["server"]), Signal::KILL),
        // The parents start them again.
        6 => (
            ["watch", "gateway"]
                .iter()
                .filter_map(|it| processes(&[it]).pop())
                .collect(),
            Signal::KILL,
        ),
        7 => (processes(&[service]), Signal::STOP),
        _ => (
            processes(&["server", "sentinel", "watch", "gateway"]),
            Signal::STOP,
        ),
    };
    for process in &targets {
        signal_if_there(Some(*process), signal);
    }
    (
        if signal == Signal::STOP {
            targets
        } else {
            Vec::new()
        },
        matches!(kind, 4 | 5) && may_crash,
    )
}

/// Runs bursts of faults that overlap, and returns what Porcupine says. Only a minority crashes in each burst.
fn storm(units: usize, durable: bool) -> String {
    let seed = variable("CHAOS_SEED", 1);
    let mut world = deployed("durable_storm", units, durable);
    let (all, password) = (world.model.units(), world.model.passwords().server.clone());
    let (zero, stop, mut rng) = (
        Instant::now(),
        AtomicBool::new(false),
        fastrand::Rng::with_seed(seed),
    );
    let mut history: Vec<_> = thread::scope(|scope| {
        let stopping = StopOnDrop(&stop);
        let clients: Vec<_> = (places(&world, 3).into_iter().enumerate())
            .map(|(client, (namespace, gateways))| {
                let (password, stop) = (&password, &stop);
                scope.spawn(move || {
                    namespace.enter();
                    history::record(client, &gateways, password, zero, stop)
                })
            })
            .collect();
        for burst in 0..8 {
            let (primary, mut stopped, mut crashes) = (in_sync(&world.model), Vec::new(), 0);
            println!(
                "burst {burst} after {:.1?}: {} is the primary",
                zero.elapsed(),
                primary.name
            );
            for fault in 0..rng.usize(2..=units + 1) {
                let unit = if fault == 0 {
                    &primary
                } else {
                    &all[rng.usize(0..units)]
                };
                let (processes, has_ended) =
                    strike(&mut world, &all, unit, crashes < units / 2, &mut rng);
                stopped.extend(processes);
                crashes += usize::from(has_ended);
                sleep(Duration::from_millis(
                    [20, 1_000, 2_100, 3_500][rng.usize(0..4)] + rng.u64(0..300),
                ));
                // Half of the faults make way for the next one.
                if rng.bool() {
                    world.net.heal();
                    stopped.drain(..).for_each(World::wake);
                }
            }
            world.net.heal();
            stopped.into_iter().for_each(World::wake);
        }
        world.model.settled(units, A_UNIT * 3);
        drop(stopping);
        clients
            .into_iter()
            .flat_map(|it| it.join().unwrap())
            .collect()
    });
    history.extend(history::read_all(
        &mut gateway::connect(&world.model, &all[0], A_UNIT).unwrap(),
        zero,
    ));
    let open = history.iter().filter(|it| it["end"].is_null()).count();
    assert!(history.len() > 1_000, "only {} operations", history.len());
    let verdict = history::check(&history);
    println!(
        "seed {seed}, {units} units, durable: {durable}: {} operations, {open} without a reply: {verdict}",
        history.len()
    );
    verdict
}

#[test]
fn a_storm_on_three_units_is_linearizable() {
    assert_eq!(storm(3, true), "linearizable");
}

#[test]
fn a_storm_on_five_units_is_linearizable() {
    assert_eq!(storm(5, true), "linearizable");
}

#[test]
fn the_storm_on_three_units_is_not_without_the_option() {
    assert!(storm(3, false).starts_with("not linearizable"));
}

#[test]
fn the_storm_on_five_units_is_not_without_the_option() {
    assert!(storm(5, false).starts_with("not linearizable"));
}

/// Writes that each client has on their way.
const PIPELINE: u64 = 16;

/// Sets one bit after another as fast as it can. Returns those that were acknowledged, and notes when in `times`.
fn flood(
    client: usize,
    gateways: &[IpAddr],
    password: &str,
    times: &Mutex<Vec<Instant>>,
    stop: &AtomicBool,
) -> Vec<Range<u64>> {
    let (key, mut turn, mut next) = (format!("bits:{client}"), client, 0);
    let mut told: Vec<Range<u64>> = Vec::new();
    while let Some(mut wire) = history::connect(gateways, &mut turn, password, stop) {
        // Clients on a unit wait, so that a machine that wakes up finds their requests.
        let patience = if gateways.len() == 1 { 6_000 } else { 500 };
        wire.set_timeout(Duration::from_millis(patience)).unwrap();
        while !stop.load(Ordering::Relaxed) {
            let bits = next..next + PIPELINE;
            next = bits.end;
            let numbers: Vec<String> = bits.clone().map(|it| it.to_string()).collect();
            let commands: Vec<_> = numbers
                .iter()
                .map(|it| vec!["SETBIT", &key, it, "1"])
                .collect();
            let Ok(replies) = wire.call_all(&commands) else {
                break;
            };
            let acknowledged = bits.zip(&replies).filter(|it| it.1.refusal().is_none());
            for (bit, _) in acknowledged {
                match told.last_mut() {
                    Some(last) if last.end == bit => last.end += 1,
                    _ => told.push(bit..bit + 1),
                }
            }
            if replies[0].refusal().is_some() {
                sleep(Duration::from_millis(5));
            } else if gateways.len() > 1 {
                times.lock().unwrap().push(Instant::now());
            }
        }
    }
    told
}

/// Hits the primary again and again under full load. Returns the lost writes, and the median time without writes.
fn under_load(
    case: &'static str,
    durable: bool,
    fault: impl Fn(&mut World, &Unit, u64),
) -> (u64, Duration) {
    let mut world = deployed(case, 3, durable);
    let (password, rounds) = (
        world.model.passwords().server.clone(),
        variable("CHAOS_ROUNDS", 4),
    );
    let (stop, times, mut gaps) = (AtomicBool::new(false), Mutex::new(Vec::new()), Vec::new());
    let told: Vec<_> = thread::scope(|scope| {
        let stopping = StopOnDrop(&stop);
        let clients: Vec<_> = (places(&world, 6).into_iter().enumerate())
            .map(|(client, (namespace, gateways))| {
                let (password, stop, times) = (&password, &stop, &times);
                scope.spawn(move || {
                    namespace.enter();
                    flood(client, &gateways, password, times, stop)
                })
            })
            .collect();
        for round in 0..rounds {
            let primary = in_sync(&world.model);
            *times.lock().unwrap() = vec![Instant::now()];
            fault(&mut world, &primary, round);
            in_sync(&world.model);
            let times = times.lock().unwrap();
            gaps.push(
                times
                    .windows(2)
                    .map(|it| it[1].saturating_duration_since(it[0]))
                    .max()
                    .unwrap(),
            );
        }
        drop(stopping);
        clients.into_iter().map(|it| it.join().unwrap()).collect()
    });
    let mut primary = world.model.server(in_sync(&world.model).address).unwrap();
    let (mut acknowledged, mut lost) = (0, 0);
    for (client, bits) in told
        .iter()
        .enumerate()
        .flat_map(|(client, all)| all.iter().map(move |it| (client, it)))
    {
        let [key, from, to] = [
            format!("bits:{client}"),
            bits.start.to_string(),
            (bits.end - 1).to_string(),
        ];
        let Ok(Reply::Number(found)) = primary.call(&["BITCOUNT", &key, &from, &to, "BIT"]) else {
            panic!("cannot count the bits");
        };
        acknowledged += bits.end - bits.start;
        lost += bits.end - bits.start - found.unsigned_abs();
    }
    gaps.sort_unstable();
    let (median, longest) = (gaps[gaps.len() / 2], gaps[gaps.len() - 1]);
    println!(
        "| {rounds} {case} | {durable} | {acknowledged} | {lost} | {median:.1?} | {longest:.1?} |"
    );
    (lost, median)
}

/// Runs a case with the option and without. Returns the median time without writes with it, and the writes lost without it.
fn compare(case: &'static str, fault: impl Fn(&mut World, &Unit, u64) + Sync) -> (Duration, u64) {
    // A thread stays in the network of its application.
    let run = |durable| {
        thread::scope(|scope| {
            scope
                .spawn(|| under_load(case, durable, &fault))
                .join()
                .unwrap()
        })
    };
    let (lost, gap) = run(true);
    assert_eq!(lost, 0);
    (gap, run(false).0)
}

/// Waits until writes can go on without `old`.
fn await_successor(world: &World, old: &Unit) {
    world.wait_for_failover(old);
    sleep(Duration::from_secs(1));
}

#[test]
fn lost_machines_cost_no_write() {
    let (gap, lost_without) = compare("lost machines", |world, primary, _| {
        // Its packets end first, so nobody is told of the end of its processes.
        world.cut(primary, Direction::Both, Action::Drop);
        world.model.handle(&["kill", &primary.name]);
        await_successor(world, primary);
        world.net.heal();
        world.model.handle(&["reboot", &primary.name]);
    });
    assert!(lost_without > 0);
    timing::at_most("a lost machine stops writes for", gap, timing::MACHINE_LOST);
}

#[test]
fn cuts_cost_no_write() {
    let (_, lost_without) = compare("cuts", |world, primary, _| {
        world.cut(primary, Direction::Both, Action::Drop);
        await_successor(world, primary);
        world.net.heal();
    });
    assert!(lost_without > 0);
}

/// Without the option, a pause costs a write only if the gateway that wakes up relays it before it learns of the next
/// primary. So that count is only printed.
#[test]
fn pauses_cost_no_write() {
    compare("pauses of 2.5 and 4 s", |world, primary, round| {
        world.model.handle(&["freeze", &primary.name]);
        sleep(Duration::from_millis(
            [2_500, 4_000][usize::from(round % 2 == 1)],
        ));
        world.model.handle(&["thaw", &primary.name]);
    });
}
