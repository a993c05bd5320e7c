//! Durable writes: a client at each gateway, and the check of the promise.
//!
//! No fault excuses a loss. A write leaves the promise only with its condition: when no majority of the units has its
//! memory any more. The models know that, whatever the charm thinks.

use std::collections::{BTreeMap, BTreeSet};

use planner::{durable::Record, numbers::majority, peer_data::UnitState};
use testkit::models::{Millis, Reply, ServerCommand, WriteId};
use valkey_operator::daemons::gateway::Door;

use crate::{
    Deciders, availability,
    juju::Life,
    losses,
    machine::layout,
    oracles::INTERVAL,
    run,
    script::{Fault, Script},
    trace::seconds,
    world::{Ctx, World},
};

/// How long a unit that was removed by force still counts as one that has lost its memory, once there is a primary.
const FORGOTTEN: Millis = 15_000;

/// What clients were told.
#[derive(Default)]
pub struct Told {
    /// The writes that must not be lost, and when each was released.
    pub promised: Vec<(WriteId, Millis)>,
    /// Units that have lost their memory and have not caught up since, each with the last time without a primary.
    pub forgetful: BTreeMap<u8, Millis>,
    /// Those of them that have also lost their disk.
    pub diskless: BTreeSet<u8>,
    /// The last time at which a gateway released a write.
    pub released_at: Millis,
    /// When a unit began to leave, by the number of its machine. It stops being a voter, and only those are promoted.
    pub retired: BTreeMap<usize, Millis>,
}

/// Returns the number of the client on the machine of `unit`.
pub fn client(unit: u8) -> u32 {
    10 + u32::from(unit)
}

/// Writes through the gateway of `unit`, as a client on that machine.
pub async fn write(ctx: &Ctx, unit: u8, door: &Door) {
    loop {
        let primary = door.admit().await;
        while let Some(may_send) = door.may_send(&primary) {
            let written = ctx.with(|world| {
                let from = world
                    .host(unit)
                    .filter(|_| may_send && world.exists(&primary))?
                    .to_owned();
                let command = ServerCommand::Write {
                    client: client(unit),
                };
                let Ok(Reply::Written(write)) =
                    world.cluster.server_command(&from, &primary, &command)
                else {
                    return None;
                };
                losses::acknowledged(world, &primary, write);
                Some((write, holds(world)))
            });
            // A refused write is a reply, too. It passes a barrier as that to a read does.
            if may_send && door.release(&primary).await {
                ctx.with(|world| {
                    availability::replied(world, &primary, written.is_some());
                    let Some((write, was_promised)) = written else {
                        return;
                    };
                    let is_promised = was_promised && holds(world);
                    let told = &mut world.oracles.durable;
                    told.released_at = world.now;
                    told.promised
                        .extend(is_promised.then_some((write, world.now)));
                });
            }
            ctx.sleep(INTERVAL * 2).await;
        }
    }
}

fn record(world: &World, unit: u8) -> Option<Record> {
    let file = world
        .machines
        .get(&unit)?
        .files
        .get(&layout().term_record())?;
    let record: Record = serde_json::from_slice(file).unwrap();
    (record.era == world.juju.app.era()).then_some(record)
}

/// Returns whether the promise holds: it is due, or the leader's status makes it earlier.
fn holds(world: &World) -> bool {
    let is_claimed = || {
        let says = world.juju.leader.and_then(|unit| record(world, unit));
        says.is_some_and(|it| it.voters.since.is_some())
    };
    world.juju.durable == Some(true) && (availability::has_three_voters(world) || is_claimed())
}

/// Records which units lose their memory with a fault.
pub fn fault_begins(world: &mut World, fault: &Fault) {
    let hit = match *fault {
        Fault::KillServer { unit }
        | Fault::KillUnit { unit }
        | Fault::Reboot { unit, .. }
        | Fault::LoseDisk { unit, .. }
        | Fault::LoseMachine { unit, .. }
        | Fault::MoveAddress { unit, .. }
        | Fault::ForceRemove { unit } => vec![unit],
        Fault::RebootAll { .. } => world.machines.keys().copied().collect(),
        Fault::DurableWrites { on: false } => {
            return end_promise(world, "the option is switched off");
        }
        _ => return,
    };
    let members = members(world);
    let hit = hit.into_iter().filter(|unit| members.contains(unit));
    let takes_disk = matches!(
        fault,
        Fault::LoseDisk { .. } | Fault::LoseMachine { .. } | Fault::ForceRemove { .. }
    );
    let told = &mut world.oracles.durable;
    told.diskless.extend(hit.clone().filter(|_| takes_disk));
    told.forgetful.extend(hit.map(|unit| (unit, world.now)));
    check_condition(world);
}

/// Records that the server of `unit` has ended abruptly. A replica does that by itself when its disk is full.
pub fn server_failed(world: &mut World, unit: u8) {
    if world.machines.get(&unit).is_some_and(|it| it.full) {
        fault_begins(world, &Fault::KillServer { unit });
    }
}

pub fn members(world: &World) -> BTreeSet<u8> {
    let units = world.juju.units.iter();
    let members =
        units.filter(|(_, it)| it.life < Life::Dead && it.data.state == UnitState::Member);
    members.map(|(unit, _)| *unit).collect()
}

/// Notices units that have caught up, and members that have left.
pub fn watch(world: &mut World) {
    if world.juju.durable.is_none() {
        return;
    }
    let (now, members) = (world.now, members(world));
    let told = &world.oracles.durable;
    let (last, serves) = (
        told.promised.last().map(|it| it.0),
        now < told.released_at + 1_000,
    );
    let mut forgetful = std::mem::take(&mut world.oracles.durable.forgetful);
    forgetful.retain(|unit, since| {
        if !serves {
            *since = now;
        }
        let Some(host) = world.host(*unit).filter(|_| members.contains(unit)) else {
            return now < *since + FORGOTTEN;
        };
        // A write that was released after the crash shows that it has caught up with the true primary.
        let is_new = world
            .oracles
            .durable
            .promised
            .last()
            .is_none_or(|it| it.1 > *since);
        !(serves
            && is_new
            && world.cluster.is_current(host)
            && last.is_none_or(|it| world.cluster.remembers(host, it)))
    });
    let told = &mut world.oracles.durable;
    told.diskless.retain(|unit| forgetful.contains_key(unit));
    told.forgetful = forgetful;
    check_condition(world);
    note_retired(world, &members);
}

fn note_retired(world: &mut World, members: &BTreeSet<u8>) {
    let is_leaving = |unit: &&u8| world.juju.units[*unit].life != Life::Alive;
    let hosts = (members.iter().filter(is_leaving)).filter_map(|unit| world.host(*unit));
    let leaving: Vec<_> = hosts.map(|it| world.cluster.machine_number(it)).collect();
    for machine in leaving {
        let retired = &mut world.oracles.durable.retired;
        retired.entry(machine).or_insert(world.now);
    }
}

fn check_condition(world: &mut World) {
    let forgetful = &world.oracles.durable.forgetful;
    let mut all = members(world);
    all.extend(forgetful.keys());
    let is_on_disk = world.juju.syncs_always && world.oracles.durable.diskless.is_empty();
    if all.len() - forgetful.len() < majority(all.len()) && !is_on_disk {
        end_promise(world, "no majority has its memory");
    } else if world.juju.none_alive() {
        end_promise(world, "all units are removed");
    }
}

fn end_promise(world: &mut World, why: &str) {
    if !std::mem::take(&mut world.oracles.durable.promised).is_empty() {
        world.note(120, || {
            format!("earlier writes are no longer promised: {why}")
        });
    }
}

/// Returns what the gateways still have to do.
pub fn unsettled(world: &World) -> Option<String> {
    let (on, alive) = (world.juju.durable?, world.juju.alive());
    if world.now > world.oracles.durable.released_at + 3_000 {
        return Some("no gateway releases a write".to_owned());
    }
    let is_right = |unit: &&u8| match record(world, **unit) {
        Some(it) => {
            it.voters.settled
                && it
                    .voters
                    .units
                    .iter()
                    .copied()
                    .eq(alive.iter().map(|it| u64::from(*it)))
        }
        None => !on,
    };
    let behind = alive.iter().find(|unit| !is_right(unit))?;
    Some(format!(
        "valkey/{behind} has the record {:?}",
        record(world, *behind)
    ))
}

/// Checks at the end that the primary has every promised write.
pub fn check(world: &mut World) {
    let [primary] = world.cluster.primaries()[..] else {
        return;
    };
    let promised = world.oracles.durable.promised.iter();
    let lost: Vec<_> = promised
        .filter(|it| !world.cluster.contains(primary, it.0))
        .collect();
    if let Some((_, at)) = lost.first() {
        let what = format!(
            "{} durable writes are lost, from {:.3} s on",
            lost.len(),
            seconds(*at)
        );
        world.report("durable", what);
    }
}

/// The replicas lag, and each machine loses power in turn.
fn lagging(option: bool) -> Script {
    let text = format!(
        "seed=1 units=3 juju=3.6
         0 durable-writes {option}
         60000 slow-replication 0 900 60000
         60000 slow-replication 1 900 60000
         60000 slow-replication 2 900 60000
         65000 reboot 0 8000
         85000 reboot 1 8000
         105000 reboot 2 8000"
    );
    text.parse().unwrap()
}

#[test]
fn faults_that_cost_writes_without_the_option_cost_no_promised_one() {
    let without = run::play(&lagging(false), Deciders::real(), false, 0);
    assert!(
        without.lost.iter().any(|it| it.client >= 10),
        "{:?}",
        without.violations
    );
    let with = run::play(&lagging(true), Deciders::real(), false, 0);
    assert_eq!(with.violations, []);
    assert!(with.promised > 300, "{}", with.promised);
}

/// Plays `faults` on a stable application with durable writes, and expects that every check passes.
fn heals(units: u8, faults: &[&str]) {
    for seed in 1..=2 {
        let text = format!(
            "seed={seed} units={units} juju=3.6\n0 durable-writes true\n{}",
            faults.join("\n")
        );
        let outcome = run::play(&text.parse().unwrap(), Deciders::real(), false, 0);
        assert_eq!(outcome.violations, [], "{text}");
    }
}

/// Returns the same fault for three units. `UNIT` stands for the number.
fn on_all(fault: &str) -> String {
    ["0", "1", "2"]
        .map(|unit| fault.replace("UNIT", unit))
        .join("\n")
}

#[test]
fn a_primary_that_is_elected_without_juju_logs_before_it_replies() {
    let (restart, away) = (
        on_all("90000 restart UNIT 9000"),
        on_all("90000 agent-away UNIT 60000"),
    );
    heals(
        3,
        &["0 sync-always", &restart, &away, "130000 reboot-all 3000 0"],
    );
}

#[test]
fn snapshots_without_a_replication_id_hold_up_no_election() {
    heals(1, &["90000 start-option 1"]);
    let outage = [
        "90000 reboot 0 40000",
        "90000 reboot 1 3000",
        "90000 reboot 2 3000",
    ];
    heals(3, &[&outage[..], &["105000 restart 1 3000"]].concat());
}

#[test]
fn a_unit_that_cannot_record_a_ballot_holds_up_no_election() {
    heals(
        3,
        &[
            "90000 read-only-disk 1 40000",
            "90100 restart 0 3000",
            "110000 restart 2 3000",
        ],
    );
    heals(5, &["90000 read-only-disk 1 40000", "90100 reboot 0 30000"]);
}

#[test]
fn a_gateway_that_hangs_is_restarted() {
    heals(3, &["90000 hang-gateway 1", "90100 reboot 0 40000"]);
}

#[test]
fn reads_go_on_while_all_disks_are_full() {
    heals(3, &[&on_all("90000 full-disk UNIT 50000")]);
}

#[test]
fn two_units_go_on_without_their_replica() {
    heals(2, &["90000 reboot 1 40000", "150000 reboot 0 40000"]);
}

#[test]
fn slow_disks_cause_no_second_election() {
    let restarts = [
        "92000 restart 0 3000",
        "120000 restart 1 3000",
        "150000 restart 2 3000",
    ];
    heals(
        3,
        &[
            &[on_all("90000 slow-disk UNIT 90000").as_str()],
            &restarts[..],
        ]
        .concat(),
    );
}

#[test]
fn a_primary_whose_writes_stay_paused_is_replaced() {
    heals(
        3,
        &["90000 pause-writes 0 45000", "150000 pause-writes 1 45000"],
    );
}
