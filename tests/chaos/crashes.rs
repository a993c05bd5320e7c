//! Processes and whole units crash, or freeze and wake.

use std::time::Duration;

use rustix::process::Signal;

use crate::{
    report::{FENCED, Limits, SERVER_KILLED},
    world::World,
};
use testkit::{
    drills::IN_FLIGHT,
    hooks::signal,
    model::A_UNIT,
    timing::{MACHINE_LOST, SERVER_HUNG},
};

/// How long a process stays frozen: well beyond the promotion of a replica.
const FROZEN: Duration = Duration::from_secs(20);

/// How long a machine pauses: longer than Sentinel accepts as an ordinary delay.
const PAUSE: Duration = Duration::from_secs(4);

/// How long a Sentinel makes no decisions after such a pause (TILT mode), as the charm sets it.
const SENTINEL_TILT_PERIOD: Duration = Duration::from_secs(10);

/// Limits for a crash or a freeze. Only writes in flight may be lost, none that a replica had confirmed, and the lost
/// ones must be on the unit's disk. A server that was frozen during a failover is killed before it wakes.
const CRASH: Limits = Limits {
    lost: Some(IN_FLIGHT),
    gap: Some(SERVER_HUNG),
    stale_writes_for: Some(FENCED),
    stale_writes_after_heal: Some(0),
    unpreserved_allowed: false,
    confirmed_allowed: false,
};

/// The same when the whole machine is silent, so that the other units need not wait for a server that may be busy.
const MACHINE: Limits = Limits {
    gap: Some(MACHINE_LOST),
    ..CRASH
};

#[test]
fn kill_the_server() {
    let mut world = World::new("kill_the_server");
    let process = world.model.server_process(world.primary.address);
    world.begin();
    signal(process, Signal::KILL);
    world.report(3).check(&Limits {
        gap: Some(SERVER_KILLED),
        ..CRASH
    });
}

#[test]
fn kill_sentinel() {
    let mut world = World::new("kill_sentinel");
    let process = world.model.sentinel_process(world.primary.address);
    world.begin();
    signal(process, Signal::KILL);
    world.report(3).check(&Limits {
        lost: Some(0),
        gap: Some(Duration::from_secs(1)),
        ..Limits::default()
    });
}

#[test]
fn kill_server_and_sentinel() {
    let mut world = World::new("kill_server_and_sentinel");
    let server = world.model.server_process(world.primary.address);
    let sentinel = world.model.sentinel_process(world.primary.address);
    world.begin();
    signal(sentinel, Signal::KILL);
    signal(server, Signal::KILL);
    world.report(3).check(&CRASH);
}

#[test]
fn kill_watcher_and_server() {
    let mut world = World::new("kill_watcher_and_server");
    let server = world.model.server_process(world.primary.address);
    let watcher = world.watcher_processes(&world.primary);
    world.begin();
    for process in watcher {
        signal(process, Signal::KILL);
    }
    signal(server, Signal::KILL);
    let old = world.primary.clone();
    world.wait_for_failover(&old);
    // Only its own timer runs the charm on this unit now; the other units continue without it.
    world.model.handle(&["setting", "update-status-seconds=2"]);
    world.report(3).check(&CRASH);
}

#[test]
fn kill_the_unit() {
    let mut world = World::new("kill_the_unit");
    let lost = world.primary.clone();
    world.begin();
    world.model.handle(&["kill", &lost.name]);
    world.wait_for_failover(&lost);
    world.hold_until(Duration::from_secs(10));
    world.end();
    world.model.handle(&["reboot", &lost.name]);
    world.report(3).check(&MACHINE);
}

#[test]
fn freeze_the_server() {
    let mut world = World::new("freeze_the_server");
    let frozen = world.primary.clone();
    let process = world.model.server_process(frozen.address);
    world.frozen = true;
    world.begin();
    signal(process, Signal::STOP);
    world.wait_for_failover(&frozen);
    world.hold_until(FROZEN);
    world.end();
    World::wake(process);
    world.report(3).check(&CRASH);
}

#[test]
fn freeze_the_server_until_failover() {
    let mut world = World::new("freeze_the_server_until_failover");
    let frozen = world.primary.clone();
    let process = world.model.server_process(frozen.address);
    world.frozen = true;
    let began = world.begin();
    signal(process, Signal::STOP);
    world.wait_for_failover(&frozen);
    let slept = began.elapsed();
    world.end();
    World::wake(process);
    let mut report = world.report(3);
    report.note = format!("frozen for {slept:?}");
    // On waking, the server executes the writes that waited in its sockets, and the replica that still follows it may
    // even confirm them. The command that engages the write fence waited there, too.
    report.check(&Limits {
        lost: Some(2 * IN_FLIGHT),
        stale_writes_for: Some(slept + FENCED),
        stale_writes_after_heal: Some(2 * IN_FLIGHT),
        confirmed_allowed: true,
        ..CRASH
    });
}

#[test]
fn freeze_server_and_sentinel() {
    let mut world = World::new("freeze_server_and_sentinel");
    let frozen = world.primary.clone();
    let server = world.model.server_process(frozen.address);
    let sentinel = world.model.sentinel_process(frozen.address);
    world.frozen = true;
    world.begin();
    signal(sentinel, Signal::STOP);
    signal(server, Signal::STOP);
    world.wait_for_failover(&frozen);
    world.hold_until(FROZEN);
    world.end();
    World::wake(server);
    World::wake(sentinel);
    world.report(3).check(&CRASH);
}

#[test]
fn freeze_watcher_and_kill_server() {
    let mut world = World::new("freeze_watcher_and_kill_server");
    let lost = world.primary.clone();
    let server = world.model.server_process(lost.address);
    let watcher = world.watcher_processes(&lost);
    world.begin();
    for process in &watcher {
        signal(*process, Signal::STOP);
    }
    signal(server, Signal::KILL);
    world.wait_for_failover(&lost);
    world.hold_until(FROZEN / 2);
    world.end();
    for process in watcher {
        World::wake(process);
    }
    world.report(3).check(&CRASH);
}

#[test]
fn freeze_sentinel() {
    let mut world = World::new("freeze_sentinel");
    let process = world.model.sentinel_process(world.primary.address);
    world.begin();
    signal(process, Signal::STOP);
    world.hold_until(FROZEN / 2);
    world.end();
    World::wake(process);
    world.report(3).check(&Limits {
        lost: Some(0),
        gap: Some(Duration::from_secs(1)),
        ..Limits::default()
    });
}

#[test]
fn freeze_the_unit() {
    let mut world = World::new("freeze_the_unit");
    let frozen = world.primary.clone();
    world.frozen = true;
    world.begin();
    world.model.handle(&["freeze", &frozen.name]);
    world.wait_for_failover(&frozen);
    world.hold_until(FROZEN);
    world.end();
    world.model.handle(&["thaw", &frozen.name]);
    world.report(3).check(&Limits {
        // On waking, the server executes the writes that waited in its sockets.
        lost: Some(2 * IN_FLIGHT),
        stale_writes_after_heal: Some(IN_FLIGHT),
        stale_writes_for: None,
        ..MACHINE
    });
}

#[test]
fn kill_the_unit_soon_after_another_froze() {
    let mut world = World::new("kill_the_unit_soon_after_another_froze");
    let frozen = world.replicas[0].name.clone();
    world.model.handle(&["freeze", &frozen]);
    std::thread::sleep(PAUSE);
    world.model.handle(&["thaw", &frozen]);
    let lost = world.primary.clone();
    world.begin();
    world.model.handle(&["kill", &lost.name]);
    world.wait_for_failover(&lost);
    world.end();
    world.model.handle(&["reboot", &lost.name]);
    // The Sentinel that woke makes no decisions for a while, and without it no majority agrees that the primary is
    // down.
    world.report(3).check(&Limits {
        gap: Some(SENTINEL_TILT_PERIOD + Duration::from_secs(3)),
        ..CRASH
    });
}

#[test]
fn kill_two_units_in_a_row() {
    let mut world = World::new("kill_two_units_in_a_row");
    let first = world.primary.clone();
    let began = world.begin();
    world.model.handle(&["kill", &first.name]);
    let second = world.wait_for_failover(&first);
    world.model.handle(&["reboot", &first.name]);
    world.model.settled(3, A_UNIT * 2);
    println!("settled after the first {:?}", began.elapsed());
    world.model.handle(&["kill", &second.name]);
    world.wait_for_failover(&second);
    world.end();
    world.model.handle(&["reboot", &second.name]);
    world.report(3).check(&Limits {
        stale_writes_for: None,
        stale_writes_after_heal: None,
        ..MACHINE
    });
}
