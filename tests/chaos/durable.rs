//! Durable writes on real servers in network namespaces. Storms, cuts and lost machines also run without the option, and
//! must lose writes then.
//!
//! `CHAOS_SEED` sets the seed of the storms, and `CHAOS_ROUNDS` the number of faults of the other cases.

use std::{
    env, fs,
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
    gateway, hooks,
    model::{A_UNIT, Model, Unit, call, number},
    oracles, rescue, timing,
    wire::Reply,
};

use crate::{
    history,
    net::{Action, CLIENT, Direction, Namespace, SmallDisk, v4},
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

/// Size in MiB of a disk that a case fills.
const DISK: u32 = 160;

/// The detection time for a silent server, and the 5 s that the guarantees allow after it.
const SERVICE_BACK: Duration = Duration::from_secs(10);

fn deployed(case: &'static str, units: usize, durable: bool, disk_mib: Option<u32>) -> World {
    let world = World::quiet(
        case,
        units,
        disk_mib,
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
    model.wait_until("the electors have noticed it", A_UNIT, || {
        let state = gateway::state(model, &primary.name);
        let have = state["wants_durable"] == false || state["available_voters"] == count;
        have.then_some(()).ok_or(state.to_string())
    });
    primary
}

/// Waits until any gateway answers a command without an error.
fn answered(world: &World, command: &[&str]) -> Reply {
    let units = world.model.units();
    world.model.wait_until("a gateway answers", A_UNIT, || {
        let replies = units.iter().filter_map(|unit| {
            let wire = gateway::connect(&world.model, unit, Duration::from_millis(300));
            wire.and_then(|mut it| it.call(command)).ok()
        });
        let mut answers = replies.filter(|reply| reply.refusal().is_none());
        answers.next().ok_or("none does".to_owned())
    })
}

/// The faults that last.
#[derive(Default)]
struct Faults {
    stopped: Vec<i32>,
    full_disks: Vec<usize>,
    /// Servers that have crashed since all were in sync.
    crashes: usize,
}

impl Faults {
    fn heal(&mut self, world: &mut World) {
        world.net.heal();
        self.stopped.drain(..).for_each(World::wake);
        for disk in self.full_disks.drain(..) {
            world.disks[disk].clear();
        }
    }
}

/// Begins one fault on `unit`. Only a minority crashes.
fn strike(
    world: &mut World,
    units: &[Unit],
    unit: &Unit,
    faults: &mut Faults,
    rng: &mut fastrand::Rng,
) {
    let may_crash = faults.crashes < units.len() / 2;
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
    let kind = rng.u8(0..if world.disks.is_empty() { 10 } else { 13 });
    let disk = usize::try_from(number(&unit.name)).unwrap();
    println!(
        "  {}: fault {kind} ({action:?}, {direction:?}, {}, {service}, may crash: {may_crash})",
        unit.name, other.name
    );
    let (targets, signal) = match kind {
        0..=2 => {
            world.cut(unit, direction, action);
            return;
        }
        3 if other.name != unit.name => {
            world
                .net
                .cut(v4(unit.address), &[v4(other.address)], direction, action);
            return;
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
        // Nothing ends this but the watcher.
        10 => return signal_if_there(processes(&["gateway"]).pop(), Signal::STOP),
        // A replica that cannot write its log exits.
        11 | 12 if may_crash && !faults.full_disks.contains(&disk) => {
            faults.crashes += 1;
            faults.full_disks.push(disk);
            return world.disks[disk].fill();
        }
        _ => (
            processes(&["server", "sentinel", "watch", "gateway"]),
            Signal::STOP,
        ),
    };
    for process in &targets {
        signal_if_there(Some(*process), signal);
    }
    if signal == Signal::STOP {
        faults.stopped.extend(targets);
    }
    faults.crashes += usize::from(matches!(kind, 4 | 5) && may_crash);
}

/// Begins a planned operation, which then meets the faults of a burst. The unit that joins leaves again.
fn begin_operation(model: &Model, burst: usize, units: usize) {
    match burst {
        1 | 6 => drop(model.juju(&["run", "valkey/leader", "switchover", "--background"])),
        2 => model.configure(&[("io-threads", "2")]),
        4 => model.add_units(1),
        5 => model.remove_units(&[&format!("valkey/{units}")]),
        _ => {}
    }
}

/// Runs bursts of faults that overlap, and returns what Porcupine says. With the option, disks fill up, gateways hang and
/// planned operations run, too, and after every other burst one fault stays until writes work again.
fn storm(units: usize, durable: bool) -> String {
    let seed = variable("CHAOS_SEED", 1);
    let mut world = deployed("durable_storm", units, durable, durable.then_some(DISK));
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
            let (primary, mut faults) = (in_sync(&world.model), Faults::default());
            println!(
                "burst {burst} after {:.1?}: {} is the primary",
                zero.elapsed(),
                primary.name
            );
            // A unit that joins or leaves may be the primary, and is left alone.
            let first = all
                .iter()
                .find(|it| it.name == primary.name)
                .unwrap_or(&all[0]);
            if durable {
                begin_operation(&world.model, burst, units);
            }
            for fault in 0..rng.usize(2..=units + 1) {
                let unit = if fault == 0 {
                    first
                } else {
                    &all[rng.usize(0..units)]
                };
                strike(&mut world, &all, unit, &mut faults, &mut rng);
                sleep(Duration::from_millis(
                    [20, 1_000, 2_100, 3_500][rng.usize(0..4)] + rng.u64(0..300),
                ));
                // Half of the faults make way for the next one.
                if rng.bool() {
                    faults.heal(&mut world);
                }
            }
            faults.heal(&mut world);
            if durable {
                world
                    .model
                    .settled(units + usize::from(burst == 4), A_UNIT * 3);
            }
            if durable && burst % 2 == 1 {
                let (primary, mut faults) = (in_sync(&world.model), Faults::default());
                strike(&mut world, &all, &primary, &mut faults, &mut rng);
                let begun = Instant::now();
                // A full disk only shows with the next block that is written.
                for _ in 0..3 {
                    answered(&world, &["SET", "probe", &"x".repeat(5_000)]);
                }
                timing::at_most(
                    "a fault that stays stops writes for",
                    begun.elapsed(),
                    SERVICE_BACK,
                );
                faults.heal(&mut world);
            }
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

#[test]
fn a_switchover_avoids_a_replica_whose_disk_has_just_filled_up() {
    // With snapshots alone, the server does not notice.
    let options = [&gateway::DURABLE[..], &[("persistence", "rdb")]].concat();
    let world = World::quiet("durable_full_replica", 3, Some(DISK), &options);
    let before = gateway::durable(&world.model, 3);
    let (full, healthy) = (&before.replicas[0], &before.replicas[1]);
    world.disks[usize::try_from(number(&full.name)).unwrap()].fill();
    let target = format!("target={}", full.name);
    let refused = world
        .model
        .run(&before.primary.name, "switchover", &[&target]);
    assert!(
        !refused.completed() && refused.all().contains("storage"),
        "{}",
        refused.all()
    );
    assert_eq!(
        oracles::primaries(&world.model)[0].name,
        before.primary.name
    );

    hooks::says(
        &world.model,
        &healthy.name,
        &[&full.name, "cannot vote: its storage is full"],
    );
    let moved = world.model.run(&before.primary.name, "switchover", &[]);
    assert!(moved.completed(), "{}", moved.all());
    assert_eq!(oracles::primaries(&world.model)[0].name, healthy.name);
    answered(&world, &["SET", "k", "v"]);
}

#[test]
fn reads_go_on_while_all_disks_are_full() {
    let world = deployed("durable_full_disks", 3, true, Some(DISK));
    let term = || gateway::state(&world.model, &world.primary.name)["term"].take();
    let before = term();
    answered(&world, &["SET", "k", "v"]);
    world.disks.iter().for_each(SmallDisk::fill);
    let mut wire = gateway::connect(&world.model, &world.replicas[0], A_UNIT).unwrap();
    wire.call(&["SET", "large", &"x".repeat(20_000)]).unwrap();
    // After the detection time, a primary with a full disk would make way.
    let begun = Instant::now();
    while begun.elapsed() < SERVICE_BACK {
        assert_eq!(wire.call(&["GET", "k"]).unwrap().text().unwrap(), "v");
        sleep(Duration::from_millis(100));
    }
    assert!(wire.call(&["SET", "k", "w"]).unwrap().refusal().is_some());
    assert_eq!(term(), before);
    world.disks.iter().for_each(SmallDisk::clear);
    answered(&world, &["SET", "k", "w"]);
}

/// Returns whether the append-only file of a unit has a run of zeros.
fn has_gap(world: &World, unit: &Unit) -> bool {
    let folder = rescue::storage(&world.model, unit).join("data/appendonlydir");
    let parts = fs::read_dir(folder).unwrap().flatten().map(|it| it.path());
    parts
        .filter(|path| path.to_string_lossy().ends_with(".incr.aof"))
        .any(|path| fs::read(path).is_ok_and(|bytes| bytes.contains(&0)))
}

#[test]
fn the_only_log_can_be_loaded_after_its_disk_was_full() {
    let world = deployed("durable_log_gap", 1, true, Some(DISK));
    let (model, unit) = (&world.model, &world.primary);
    let until = |what, is_so: &dyn Fn() -> bool| {
        model.wait_until(what, A_UNIT, || is_so().then_some(()).ok_or(String::new()));
    };
    let reports = |text: &str| {
        let info = call(model, unit, &["INFO", "persistence"]).text();
        info.is_some_and(|it| it.contains(text))
    };
    for (key, crashes_at_once) in [("rewritten", false), ("filled", true)] {
        // The server only loses its place in a file that a rewrite has begun.
        call(model, unit, &["BGREWRITEAOF"]);
        until("the rewrite ends", &|| reports("aof_rewrite_in_progress:0"));
        call(model, unit, &["SET", "before", key]);
        let watcher = world.watcher_processes(unit);
        for process in &watcher {
            signal_if_there(Some(*process), Signal::STOP);
        }
        world.disks[0].fill();
        call(model, unit, &["SET", "large", &"x".repeat(20_000)]);
        until("the write fails", &|| reports("aof_last_write_status:err"));
        world.disks[0].clear();
        until("it is repeated", &|| reports("aof_last_write_status:ok"));
        assert_eq!(call(model, unit, &["SET", key, "after"]).refusal(), None);
        assert!(has_gap(&world, unit), "this Valkey leaves no gap");

        let crash = || signal_if_there(world.process(unit, "server"), Signal::KILL);
        if crashes_at_once {
            crash();
        }
        watcher.into_iter().for_each(World::wake);
        until("the gap is gone", &|| !has_gap(&world, unit));
        if !crashes_at_once {
            crash();
        }
        assert_eq!(answered(&world, &["GET", key]).text().unwrap(), "after");
        gateway::durable(model, 1);
    }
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
    let mut world = deployed(case, 3, durable, None);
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
