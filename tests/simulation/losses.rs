//! Decides for each acknowledged write that is lost whether `docs/explanation/guarantees.md` allows that.
//!
//! A write is lost in the moment in which a server without it becomes the primary. The models record what every machine
//! held in that moment, so nearness to a fault excuses nothing.

use std::collections::{BTreeMap, BTreeSet};

use planner::{limits::OUTAGE_PATIENCE_MS, peer_data::UnitState};
use testkit::models::{Acknowledged, Holding, Millis, Takeover, WriteId};
use valkey::limits::FAILOVER_TIMEOUT;
use workload::limits::SERVICE_RESTART_PAUSE;

use crate::{
    availability, durable,
    juju::Life,
    oracles::{Harmful, LAST_MOMENT},
    script::{Fault, Harm},
    trace::seconds,
    world::{World, ms},
};

/// How long a primary that is cut off acknowledges writes while its watcher runs.
const FENCE: Millis = 1_000;

/// The same without the watcher: the maximum lag, and the check once per second.
const FENCE_UNWATCHED: Millis = 4_000;

/// How long Sentinel needs to notice that a replica is back: it pings once a second.
const NOTICED: Millis = 1_000;

/// How long a write takes to reach the disk.
const SYNC: Millis = 1_000;

/// The same on a slow disk.
const SYNC_SLOW: Millis = 5_000;

/// The circumstances, other than faults, under which the guarantees promise less.
#[derive(Default)]
pub struct Excuses {
    /// When a Sentinel accepted a user's order to fail over, which does not pause writes.
    manual_failovers: Vec<Millis>,
    /// Machines with a slow disk: number, start and end.
    slow_disks: Vec<(usize, Millis, Millis)>,
    /// Machines that cannot be elected, because of their gateway, their storage or a pause: number, start and end.
    unelectable: Vec<(usize, Millis, Millis)>,
    /// When a detached server was promoted.
    elections: Vec<Millis>,
    /// When a machine was shut down in an orderly way, and its server kept everything.
    orderly: Vec<(usize, Millis)>,
    /// The value to which a user last set the write fence of a unit.
    manual_fences: BTreeMap<u8, u64>,
    /// Writes that were acknowledged with fewer than three members, or with a user's write fence.
    unfenced: BTreeSet<WriteId>,
    /// When a machine acknowledged a write while its watcher did not run.
    unwatched: BTreeSet<(usize, Millis)>,
    /// The machine whose data a person is choosing, and since when.
    choosing: Option<(usize, Millis)>,
    /// The same for each order that was accepted.
    chosen: Vec<(usize, Millis)>,
}

/// Records a fault that is about to be injected.
pub fn fault_begins(world: &mut World, fault: &Fault) {
    let now = world.now;
    let machine = |unit: &u8| Some(world.cluster.machine_number(world.host(*unit)?));
    let hit: Vec<usize> = units_hit(world, fault).iter().filter_map(machine).collect();
    let unelectable = match *fault {
        _ if world.juju.durable.is_none() => None,
        Fault::HangGateway { unit } => machine(&unit).zip(Some(availability::HUNG)),
        Fault::KillGateway { unit } => machine(&unit).zip(Some(ms(SERVICE_RESTART_PAUSE))),
        Fault::ReadOnlyDisk { unit, duration }
        | Fault::FullDisk { unit, duration }
        | Fault::PauseWrites { unit, duration } => machine(&unit).zip(Some(duration)),
        _ => None,
    };
    let stopped = units_hit(world, fault).into_iter();
    let stopped = stopped.filter(|unit| world.machines.get(unit).is_some_and(|it| !it.on));
    let mut stopped: Vec<usize> = stopped.filter_map(|unit| machine(&unit)).collect();
    stopped.retain(|machine| has_stopped_in_order(world, *machine));
    let excuses = &mut world.oracles.excuses;
    // A server that has stopped cannot crash.
    (excuses.orderly).extend(stopped.into_iter().map(|machine| (machine, now)));
    (excuses.unelectable)
        .extend(unelectable.map(|(machine, lasts)| (machine, now, now + lasts + NOTICED)));
    match *fault {
        Fault::SlowDisk { duration, .. } => {
            let slow = hit.iter().map(|machine| (*machine, now, now + duration));
            excuses.slow_disks.extend(slow);
        }
        Fault::SetMinReplicas { unit, value } => {
            excuses.manual_fences.insert(unit, value);
        }
        _ => {}
    }
    if let Harm::Writes(duration) = fault.harm() {
        let around = |machine| (machine, world.cluster.holdings_around(machine));
        world.oracles.harmful.push(Harmful {
            fault: fault.clone(),
            begin: now,
            end: now + duration,
            hit: hit.into_iter().map(around).collect(),
        });
    }
}

/// Returns whether the last fault that ended the server of a machine was an orderly shutdown.
fn has_stopped_in_order(world: &World, machine: usize) -> bool {
    let hits = |harm: &&Harmful| harm.ends_server() && harm.hit.iter().any(|it| it.0 == machine);
    let last = world.oracles.harmful.iter().rfind(hits);
    last.is_some_and(|it| world.oracles.excuses.orderly.contains(&(machine, it.begin)))
}

/// Returns the units whose server, disk or network a fault hits.
fn units_hit(world: &World, fault: &Fault) -> Vec<u8> {
    match *fault {
        Fault::KillServer { unit }
        | Fault::KillUnit { unit }
        | Fault::FreezeServer { unit, .. }
        | Fault::FreezeMachine { unit, .. }
        | Fault::Reboot { unit, .. }
        | Fault::LoseDisk { unit, .. }
        | Fault::LoseMachine { unit, .. }
        | Fault::MoveAddress { unit, .. }
        | Fault::CutOff { unit, .. }
        | Fault::SlowDisk { unit, .. }
        | Fault::FullDisk { unit, .. }
        | Fault::ReadOnlyDisk { unit, .. }
        | Fault::PauseWrites { unit, .. }
        | Fault::SlowReplication { unit, .. }
        | Fault::ForceRemove { unit } => vec![unit],
        Fault::CutPair { unit, other, .. } | Fault::CutOneWay { unit, other, .. } => {
            vec![unit, other]
        }
        Fault::RebootAll { .. } => world.juju.alive(),
        _ => Vec::new(),
    }
}

/// Records that a detached server is promoted. A unit that joins cannot be elected yet.
pub fn elected(world: &mut World) {
    let (now, cluster) = (world.now, &world.cluster);
    let hosts = availability::newcomers(world).filter_map(|unit| world.host(unit));
    let joining: Vec<_> = hosts
        .map(|it| (cluster.machine_number(it), now, now))
        .collect();
    let excuses = &mut world.oracles.excuses;
    excuses.elections.push(now);
    (excuses.unelectable).extend(joining.into_iter().filter(|_| world.juju.durable.is_some()));
}

/// Records that the machine at `host` loses power after its server has ended with all of its data.
pub fn shut_down(world: &mut World, host: &str) {
    let machine = world.cluster.machine_number(host);
    world.oracles.excuses.orderly.push((machine, world.now));
}

/// Records that a Sentinel has accepted a user's `SENTINEL FAILOVER`.
pub fn failover_ordered(world: &mut World) {
    world.oracles.excuses.manual_failovers.push(world.now);
}

/// Records what could have stopped the server at `host` when it acknowledged a write.
pub fn acknowledged(world: &mut World, host: &str, write: WriteId) {
    let Some((unit, machine)) = world.machines.iter().find(|(_, it)| it.host == host) else {
        return;
    };
    let excuses = &mut world.oracles.excuses;
    if !machine.watches() {
        let number = world.cluster.machine_number(host);
        excuses.unwatched.insert((number, world.now));
    }
    let units = world.juju.units.values();
    let members = units.filter(|it| it.life == Life::Alive && it.data.state == UnitState::Member);
    let manual = excuses.manual_fences.get(unit);
    if members.count() < 3 || manual.is_some_and(|it| *it == world.cluster.min_replicas(host)) {
        excuses.unfenced.insert(write);
    }
}

/// Records that a person's order to continue with the data of `unit` begins to run.
pub fn order_begins(world: &mut World, unit: u8) {
    let machine = world
        .host(unit)
        .map(|host| world.cluster.machine_number(host));
    world.oracles.excuses.choosing = machine.map(|machine| (machine, world.now));
}

/// Records that the order was accepted.
pub fn order_accepted(world: &mut World) {
    let excuses = &mut world.oracles.excuses;
    excuses.chosen.extend(excuses.choosing.take());
}

/// Checks at the end which acknowledged writes were lost, and whether that is allowed. Returns them.
pub fn check(world: &mut World) -> Vec<Acknowledged> {
    let primaries = world.cluster.primaries();
    let [primary] = primaries.as_slice() else {
        let count = primaries.len();
        if !world.juju.alive().is_empty() {
            world.report("O2", format!("{count} servers are primary"));
        }
        return Vec::new();
    };
    let lost = world.cluster.missing_on(primary);
    let mut unexcused: BTreeMap<(usize, String), Vec<Millis>> = BTreeMap::new();
    for write in &lost {
        if let Err(why) = judge(world, primary, write) {
            unexcused.entry((write.by, why)).or_default().push(write.at);
        }
    }
    for ((by, why), times) in unexcused {
        let what = format!(
            "{} acknowledged writes of {} are lost, from {:.3} to {:.3} s: {why}",
            times.len(),
            world.cluster.host_name(by),
            seconds(times[0]),
            seconds(times[times.len() - 1])
        );
        world.report("O1", what);
    }
    lost
}

/// Returns which guarantee is broken if the last `primary` lacks a write.
fn judge(world: &World, primary: &str, write: &Acknowledged) -> Result<(), String> {
    let oracles = &world.oracles;
    let gone = oracles.gone_at.max(oracles.abandoned_at);
    if oracles.flushed.is_some_and(|at| write.at <= at)
        || gone.is_some_and(|at| write.at <= at + LAST_MOMENT)
    {
        return Ok(());
    }
    let takeovers = world.cluster.takeovers_without(primary, write.write);
    let takeover = takeovers.first().ok_or("no other server took over")?;
    let loss = Loss {
        world,
        write,
        takeover,
    };
    if loss.was_chosen() || loss.follows_manual_failover() {
        return Ok(());
    }
    let checked = loss
        .check_fence()
        .and_then(|()| loss.check_failure())
        .and_then(|()| loss.check_choice());
    checked.map_err(|why| {
        let host = world.cluster.host_name(takeover.by.machine);
        format!("{host} took over at {:.3} s, {why}", seconds(takeover.at))
    })
}

/// A lost write, and the takeover that left it behind.
struct Loss<'a> {
    world: &'a World,
    write: &'a Acknowledged,
    takeover: &'a Takeover,
}

impl Loss<'_> {
    fn had(&self, holding: &Holding) -> bool {
        self.world.cluster.had(holding, self.write.write)
    }

    /// Returns whether the server had the write, and its unit still counted for the choice of a primary.
    fn offered(&self, holding: &Holding) -> bool {
        let retired = self.world.oracles.durable.retired.get(&holding.machine);
        let mut unelectable = self.world.oracles.excuses.unelectable.iter();
        self.had(holding)
            && retired.is_none_or(|at| *at > self.takeover.at)
            && !unelectable.any(|(machine, from, until)| {
                *machine == holding.machine && (*from..=*until).contains(&self.takeover.at)
            })
    }

    fn host(&self, holding: &Holding) -> &str {
        self.world.cluster.host_name(holding.machine)
    }

    /// Returns the faults that hit a machine between the write and the takeover.
    fn faults_of(&self, machine: usize) -> impl Iterator<Item = &Harmful> {
        let (written, replaced) = (self.write.at, self.takeover.at);
        self.world.oracles.harmful.iter().filter(move |harm| {
            harm.hit.iter().any(|(hit, _)| *hit == machine)
                && harm.begin <= written.max(replaced)
                && harm.end >= written.min(replaced)
        })
    }

    /// Returns whether no other takeover came between an order and this one.
    fn is_first_after(&self, ordered: Millis) -> bool {
        let mut takeovers = self.world.cluster.takeovers().iter();
        let first = takeovers.find(|takeover| takeover.at >= ordered);
        first.is_some_and(|first| first.at == self.takeover.at)
    }

    /// Returns whether a person chose the data of the new primary with `confirm-data-source`.
    fn was_chosen(&self) -> bool {
        let mut orders = self.world.oracles.excuses.chosen.iter();
        self.write.at <= self.takeover.at
            && orders.any(|(machine, at)| {
                *machine == self.takeover.by.machine && self.is_first_after(*at)
            })
    }

    /// Returns whether a user ordered the takeover, and the old primary acknowledged the write before it could learn
    /// about the new one. A write from before the order counts only if a fault kept it from the new primary.
    fn follows_manual_failover(&self) -> bool {
        let (oracles, at) = (&self.world.oracles, self.takeover.at);
        oracles.excuses.manual_failovers.iter().any(|ordered| {
            let is_ordered = self.is_first_after(*ordered) && at <= ordered + ms(FAILOVER_TIMEOUT);
            let meanwhile = |harm: &&Harmful| harm.begin <= at && harm.end >= *ordered;
            let faults = oracles.harmful.iter().filter(meanwhile);
            let heard = faults.map(|harm| harm.end).fold(at, Millis::max);
            let lagged = self.faults_of(self.takeover.by.machine).next().is_some();
            is_ordered
                && (self.write.at >= *ordered || lagged)
                && self.write.at <= heard + FENCE_UNWATCHED
        })
    }

    /// Checks that the old primary stopped in time: soon after it was cut off, and before another one took over.
    fn check_fence(&self) -> Result<(), String> {
        let (write, excuses) = (self.write, &self.world.oracles.excuses);
        // A server that wakes up executes the requests in its sockets before the one that engages the fence. So it does
        // with one that has waited in the gateway on its own machine.
        let has_waited = self.faults_of(write.by).any(|harm| {
            matches!(harm.fault, Fault::FreezeMachine { unit, .. } if write.client == durable::client(unit))
                && harm.end == write.at
        });
        if write.late || has_waited || excuses.unfenced.contains(&write.write) {
            return Ok(());
        }
        let lately = (write.by, write.at.saturating_sub(FENCE_UNWATCHED))..=(write.by, write.at);
        let watched = excuses.unwatched.range(lately).next().is_none();
        let limit = if watched { FENCE } else { FENCE_UNWATCHED };
        let overdue = self.faults_of(write.by).any(|harm| {
            matches!(harm.fault, Fault::CutOff { .. })
                && (harm.begin + limit + 1..harm.end).contains(&write.at)
        });
        if overdue {
            return Err(format!(
                "and the old primary was cut off for more than {limit} ms"
            ));
        }
        let mut faults = self.faults_of(write.by);
        let unstoppable = !watched && faults.any(|harm| write.at <= harm.begin + limit);
        if write.at > self.takeover.at && !unstoppable {
            return Err("and the old primary went on".to_owned());
        }
        Ok(())
    }

    /// Checks that a primary with the write failed, and so did every promotable replica that had received it by then.
    fn check_failure(&self) -> Result<(), String> {
        let takeovers = self.world.cluster.takeovers().iter();
        let heirs = takeovers.filter(|it| it.at <= self.takeover.at && self.had(&it.by));
        let primaries = heirs.map(|it| it.by.machine).chain([self.write.by]);
        let failures = |machine| {
            let faults = self.faults_of(machine);
            faults.filter(|harm| !matches!(harm.fault, Fault::SlowReplication { .. }))
        };
        let mut why = "although the primary had not failed".to_owned();
        for primary in primaries {
            let hits = failures(primary).flat_map(|harm| &harm.hit);
            for (_, others) in hits.filter(|(hit, _)| *hit == primary) {
                let spared = others.iter().find(|it| {
                    it.promotable && self.offered(it) && failures(it.machine).next().is_none()
                });
                match spared {
                    Some(it) => {
                        why = format!("although {} had them and did not fail", self.host(it));
                    }
                    None => return Ok(()),
                }
            }
        }
        Err(why)
    }

    /// Checks that no better copy could have taken over.
    ///
    /// A promotable replica has to be the best of those that answer. Any other server takes over after an outage, and
    /// has to be the best of all copies whose machine has not stayed away.
    fn check_choice(&self) -> Result<(), String> {
        // Electors ignore priorities. A replica that has not crashed takes over as one that is promotable.
        let (by, excuses) = (&self.takeover.by, &self.world.oracles.excuses);
        let is_election = excuses.elections.contains(&self.takeover.at);
        let is_orderly = |machine, harm: &Harmful| excuses.orderly.contains(&(machine, harm.begin));
        let mut ends = self.faults_of(by.machine).filter(|it| it.ends_server());
        let is_elected = is_election && ends.all(|it| is_orderly(by.machine, it));
        // A server that was stopped first may have less than the files of one that crashed afterwards.
        let may_be_behind = |it: &Holding| {
            let mut faults = self.faults_of(it.machine);
            is_election
                && self.crashed_soon(by.machine)
                && faults.any(|harm| is_orderly(it.machine, harm))
        };
        let after_outage = !by.promotable && !is_elected && !self.crashed_soon(by.machine);
        let is_known = |it: &Holding| !self.crashed_soon(it.machine) && !self.stayed_away(it);
        let is_better = |other: &&Holding| {
            self.offered(other)
                && !may_be_behind(other)
                && (other.promotable && self.was_available(other)
                    || after_outage && is_known(other))
        };
        self.takeover
            .others
            .iter()
            .find(is_better)
            .map_or(Ok(()), |better| {
                let kind = if better.promotable {
                    "promotable"
                } else {
                    "not promotable"
                };
                Err(format!("although {} had them, {kind}", self.host(better)))
            })
    }

    /// Returns whether a server answered the new primary, and had been back for long enough that Sentinel knew it.
    fn was_available(&self, holding: &Holding) -> bool {
        let at = self.takeover.at;
        let just_back = |harm: &Harmful| {
            !matches!(harm.fault, Fault::SlowReplication { .. })
                && harm.end <= at
                && at < harm.end + NOTICED
        };
        holding.answers && !self.faults_of(holding.machine).any(just_back)
    }

    /// Returns whether a server crashed before the write was certain to be on its disk. No record of a position tells
    /// whether its files have such a write.
    fn crashed_soon(&self, machine: usize) -> bool {
        self.faults_of(machine).any(|harm| {
            let mut slow_disks = self.world.oracles.excuses.slow_disks.iter();
            let slow = slow_disks.any(|(slow, begin, end)| {
                *slow == machine && (*begin..=*end).contains(&harm.begin)
            });
            let sync = if slow { SYNC_SLOW } else { SYNC };
            harm.ends_server() && (self.write.at..=self.write.at + sync).contains(&harm.begin)
        })
    }

    /// Returns whether a server had been missing for so long that the others no longer wait for it.
    fn stayed_away(&self, holding: &Holding) -> bool {
        let mut faults = self.faults_of(holding.machine);
        !holding.answers && faults.any(|harm| harm.begin + OUTAGE_PATIENCE_MS <= self.takeover.at)
    }
}
