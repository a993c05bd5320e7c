//! Network partitions: packets of a whole unit, in one direction, between two units, or of the clients are dropped or
//! rejected.

use std::time::Duration;

use rustix::process::Signal;

use crate::{
    net::{Action, CLIENT_ADDRESS, Direction, v4},
    report::{FENCED, FENCED_BY_WATCHER, Limits},
    world::World,
};
use testkit::{
    hooks::signal,
    model::{A_UNIT, SERVER_PORT},
    timing::{MACHINE_LOST, SERVER_HUNG},
    wire::info_field,
};

/// How long a partition lasts: well beyond the promotion of a replica.
const CUT: Duration = Duration::from_secs(14);

/// How much longer than its network a unit's agent is away.
const AGENT_AWAY: Duration = Duration::from_secs(8);

/// How long a replica follows the stale primary before any Sentinel corrects that. Longer than a correction usually
/// takes, and shorter than the watcher keeps the write fence engaged without a word from the Sentinels.
const STILL_FOLLOWED: Duration = Duration::from_secs(5);

/// Limits for every isolated primary.
const ISOLATED: Limits = Limits {
    lost: None,
    gap: Some(SERVER_HUNG),
    stale_writes_for: Some(FENCED),
    stale_writes_after_heal: Some(0),
    unpreserved_allowed: false,
    confirmed_allowed: false,
};

/// Isolates the primary until a replica was promoted, and for some time after that.
fn isolate_primary(case: &'static str, direction: Direction, action: Action) {
    let mut world = World::new(case);
    let old = world.primary.clone();
    world.begin();
    world.isolate(&old, direction, action);
    world.wait_for_failover(&old);
    world.hold_until(CUT);
    world.rejoin(&old);
    world.report(3).check(&Limits {
        gap: Some(MACHINE_LOST),
        stale_writes_for: Some(FENCED_BY_WATCHER),
        ..ISOLATED
    });
}

/// Without the watcher's heartbeats, the replicas wait until the server has stopped by itself.
#[test]
fn cut_while_the_watcher_is_frozen() {
    let mut world = World::new("cut_while_the_watcher_is_frozen");
    let old = world.primary.clone();
    let watcher = world.watcher_processes(&old);
    world.begin();
    world.hold_until(Duration::from_secs(1));
    for process in &watcher {
        signal(*process, Signal::STOP);
    }
    world.hold_until(Duration::from_secs(5));
    let began = world.begin();
    world.isolate(&old, Direction::Both, Action::Drop);
    world.wait_for_failover(&old);
    let waited = began.elapsed();
    watcher.into_iter().for_each(World::wake);
    // A watcher that has not run yet is still frozen, as far as the server is concerned.
    world
        .model
        .wait_until("the write fence is engaged", testkit::model::A_UNIT, || {
            let fence = testkit::oracles::setting(&world.model, &old, "min-replicas-to-write")?;
            let is_engaged = fence == planner::limits::FENCE_ENGAGED.to_string();
            is_engaged.then_some(()).ok_or(fence)
        });
    world.rejoin(&old);
    world.report(3).check(&ISOLATED);
    assert!(waited > FENCED, "promoted after {waited:?}");
}

#[test]
fn cut_drop_both_ways() {
    isolate_primary("cut_drop_both_ways", Direction::Both, Action::Drop);
}

#[test]
fn cut_reject_both_ways() {
    isolate_primary("cut_reject_both_ways", Direction::Both, Action::Reject);
}

#[test]
fn cut_drop_outgoing() {
    isolate_primary("cut_drop_outgoing", Direction::Out, Action::Drop);
}

#[test]
fn cut_drop_incoming() {
    isolate_primary("cut_drop_incoming", Direction::In, Action::Drop);
}

#[test]
fn cut_reject_outgoing() {
    isolate_primary("cut_reject_outgoing", Direction::Out, Action::Reject);
}

#[test]
fn cut_reject_incoming() {
    isolate_primary("cut_reject_incoming", Direction::In, Action::Reject);
}

#[test]
fn cut_and_the_agent_returns_late() {
    let mut world = World::new("cut_and_the_agent_returns_late");
    let old = world.primary.clone();
    world.begin();
    world.isolate(&old, Direction::Both, Action::Drop);
    world.wait_for_failover(&old);
    world.hold_until(CUT);
    world.net.heal();
    world.end();
    // Sentinel turns the old primary into a replica long before a hook can run there.
    std::thread::sleep(AGENT_AWAY);
    world.model.handle(&["heal", &old.name]);
    world.report(3).check(&ISOLATED);
}

#[test]
fn cut_until_failover() {
    let mut world = World::new("cut_until_failover");
    let old = world.primary.clone();
    let began = world.begin();
    world.isolate(&old, Direction::Both, Action::Drop);
    world.wait_for_failover(&old);
    let away = began.elapsed();
    world.rejoin(&old);
    let mut report = world.report(3);
    report.note = format!("cut off for {away:?}");
    // Both are primary for a moment, and a replica may still follow the old one. Its write fence stays engaged.
    report.check(&ISOLATED);
}

#[test]
fn cut_while_the_agents_keep_running() {
    let mut world = World::new("cut_while_the_agents_keep_running");
    let old = world.primary.clone();
    // Every hook reconciles, and the isolated unit decides by what it can observe.
    world.model.handle(&["setting", "update-status-seconds=2"]);
    world.begin();
    world.cut(&old, Direction::Both, Action::Drop);
    world.wait_for_failover(&old);
    world.hold_until(CUT);
    world.net.heal();
    world.end();
    world.report(3).check(&ISOLATED);
}

#[test]
fn cut_with_one_replica() {
    let mut world = World::new("cut_with_one_replica");
    let (primary, near, far) = (
        v4(world.primary.address),
        v4(world.replicas[0].address),
        v4(world.replicas[1].address),
    );
    world.begin();
    let others = [far, CLIENT_ADDRESS];
    world
        .net
        .cut(primary, &others, Direction::Both, Action::Drop);
    world.net.cut(near, &others, Direction::Both, Action::Drop);
    world.hold_until(CUT);
    world.net.heal();
    world.end();
    let report = world.report(3);
    // The side of the primary has the majority and continues; clients on the other side wait.
    report.check(&Limits {
        lost: Some(0),
        gap: Some(CUT + Duration::from_secs(3)),
        ..Limits::default()
    });
}

#[test]
fn cut_from_one_replica() {
    let mut world = World::new("cut_from_one_replica");
    let (primary, replica) = (v4(world.primary.address), v4(world.replicas[0].address));
    world.begin();
    world
        .net
        .cut(primary, &[replica], Direction::Both, Action::Drop);
    world.hold_until(CUT);
    world.net.heal();
    world.end();
    let report = world.report(3);
    // The majority sees the primary: clients notice nothing.
    report.check(&Limits {
        lost: Some(0),
        gap: Some(Duration::from_secs(1)),
        ..Limits::default()
    });
}

#[test]
fn cut_from_the_clients_only() {
    let mut world = World::new("cut_from_the_clients_only");
    world.begin();
    let primary = v4(world.primary.address);
    world
        .net
        .cut(primary, &[CLIENT_ADDRESS], Direction::Both, Action::Drop);
    world.hold_until(CUT);
    world.net.heal();
    world.end();
    let report = world.report(3);
    report.check(&Limits {
        lost: Some(0),
        gap: Some(CUT + Duration::from_secs(3)),
        ..Limits::default()
    });
}

/// Prolongs the moment in which a stale primary is reachable again and a replica still follows it: the Sentinels that
/// would correct both are frozen for a while.
#[test]
fn cut_and_a_replica_still_follows_it() {
    let mut world = World::new("cut_and_a_replica_still_follows_it");
    let old = world.primary.clone();
    let sentinels = [&world.primary, &world.replicas[0], &world.replicas[1]]
        .map(|unit| world.model.sentinel_process(unit.address));
    world.begin();
    world.isolate(&old, Direction::Both, Action::Drop);
    let new = world.wait_for_failover(&old);
    world.hold_until(CUT);
    for process in sentinels {
        signal(process, Signal::STOP);
    }
    world.rejoin(&old);
    let follower = world.replicas.iter().find(|unit| unit.name != new.name);
    let follower = follower.expect("another replica");
    let mut wire = world.model.server(follower.address).unwrap();
    let address = old.address.to_string();
    let reply = wire.call(&["REPLICAOF", &address, &SERVER_PORT.to_string()]);
    assert_eq!(reply.unwrap().text().as_deref(), Some("OK"));
    world
        .model
        .wait_until("the old primary has a replica again", A_UNIT, || {
            let mut wire = world
                .model
                .server(old.address)
                .map_err(|error| error.to_string())?;
            let info = wire.call(&["INFO", "replication"]);
            let info = info.ok().and_then(|info| info.text()).unwrap_or_default();
            let attached = info_field(&info, "connected_slaves").is_some_and(|count| count != "0");
            let primary = info_field(&info, "role").as_deref() == Some("master");
            match (primary, attached) {
                (true, true) => Ok(()),
                _ => Err(info),
            }
        });
    std::thread::sleep(STILL_FOLLOWED);
    for process in sentinels {
        World::wake(process);
    }
    world.report(3).check(&Limits {
        // No Sentinel can hold an election, and the new primary has no replica either.
        gap: None,
        ..ISOLATED
    });
}
