//! Checks that service comes back with durable writes, within a bound in virtual time.
//!
//! The conditions come from the models alone: who runs, reaches whom, has crashed and can write to its disk. Nothing that
//! the charm has recorded excuses an outage.

use std::collections::{BTreeMap, BTreeSet};

use planner::numbers::majority;
use testkit::models::Millis;

use crate::{
    durable::members,
    juju::{Attachment, Life},
    oracles::INTERVAL,
    script::Fault,
    trace::seconds,
    world::World,
};

/// The detection time for a silent server, and the 5 s that the guarantees allow after it.
const ELECTED: Millis = 10_000;

/// Time for writes to go on. Replicas may need a full copy first.
const WRITABLE: Millis = 30_000;

/// How long a gateway may hang before it is restarted.
pub const HUNG: Millis = 10_000;

/// For how long a member has to take part in a working application until it certainly is a voter, or until a unit that
/// is gone certainly is none.
const PROVEN: Millis = 15_000;

/// The same time, if nothing delays it.
const ADMITTED: Millis = 2_000;

/// How long two units need Juju until one has the new address of the other.
const ADDRESS_TOLD: Millis = 3_000;

/// How long a new primary may acknowledge writes before its append-only file is on.
const LOG_BEGUN: Millis = 1_000;

/// What the application owes, and since when.
#[derive(Default)]
pub struct Owed {
    /// For how long each unit has been a member in sync while writes worked. A unit that is gone counts backwards.
    proven: BTreeMap<u8, Millis>,
    /// When a fault last began or ended.
    disturbed_at: Millis,
    /// When the charm last began to move or stop a primary on purpose.
    handed_over_at: Millis,
    /// Since when a primary, a write and a reply are due.
    due: [Option<Millis>; 3],
    /// When a majority last followed a primary.
    had_primary_at: Millis,
    /// The server that last replied through a gateway, and when.
    replied: Option<(String, Millis)>,
    /// Until when somebody has paused the writes of each unit.
    paused: BTreeMap<u8, Millis>,
    /// For how much longer the first unit needs Juju to learn the address of the second.
    unaware: BTreeMap<(u8, u8), Millis>,
    /// Whether somebody has set the write fence. Only a hook takes that back.
    fenced: bool,
    takeovers: usize,
}

/// Records that a fault begins.
pub fn fault_begins(world: &mut World, fault: &Fault) {
    let owed = &mut world.oracles.availability;
    match *fault {
        Fault::DurableWrites { .. } => owed.proven.clear(),
        Fault::PauseWrites { unit, duration } => {
            let until = owed.paused.entry(unit).or_default();
            *until = (world.now + duration).max(*until);
        }
        Fault::SetMinReplicas { .. } => owed.fenced = true,
        Fault::MoveAddress { unit, .. } => {
            let others = world.machines.keys().filter(|it| **it != unit);
            (owed.unaware).extend(others.map(|it| ((*it, unit), ADDRESS_TOLD)));
        }
        _ => {}
    }
    disturb(world);
}

/// Records that a fault begins or ends. It may hit an election that is under way, so the bounds count from now.
pub const fn disturb(world: &mut World) {
    world.oracles.availability.disturbed_at = world.now;
}

/// Records that the charm begins to move or stop a primary.
pub const fn handover_begins(world: &mut World) {
    world.oracles.availability.handed_over_at = world.now;
}

/// Returns the units that have not been members in a working application for long enough to be voters.
pub fn newcomers(world: &World) -> impl Iterator<Item = u8> {
    let proven = &world.oracles.availability.proven;
    let units = world.machines.keys().copied();
    units.filter(|unit| proven.get(unit).is_none_or(|time| *time < ADMITTED))
}

/// Records that the application is stable. The quiet time that follows is skipped, and counts as service.
pub fn is_stable(world: &mut World) {
    if world.juju.durable == Some(true) {
        let proven = members(world).into_iter().map(|unit| (unit, PROVEN));
        world.oracles.availability.proven = proven.collect();
    }
}

/// Records a reply that a gateway has released, and checks the log of a primary that `wrote`.
pub fn replied(world: &mut World, host: &str, wrote: bool) {
    if !world.exists(host) || !world.cluster.is_primary(host) {
        return;
    }
    world.oracles.availability.replied = Some((host.to_owned(), world.now));
    let last = world.cluster.takeovers().last();
    let is_new = last.is_some_and(|it| world.now < it.at + LOG_BEGUN);
    let is_logged = if world.juju.syncs_always {
        world.cluster.has_whole_log(host)
    } else {
        is_new || world.cluster.logs_writes(host)
    };
    if wrote && !is_logged && is_in_force(world) {
        world.report(
            "log",
            format!("{host} acknowledges writes without its append-only file"),
        );
    }
}

/// Returns whether the option has been on for so long that electors are in charge.
fn is_in_force(world: &World) -> bool {
    let mut times = world.oracles.availability.proven.values();
    world.juju.durable == Some(true) && times.any(|time| *time >= PROVEN)
}

/// Returns whether three units that stay have been members for so long that they are voters.
pub fn has_three_voters(world: &World) -> bool {
    let stays = |unit| (world.juju.units.get(unit)).is_some_and(|it| it.life == Life::Alive);
    let times = world.oracles.availability.proven.iter();
    let voters = times.filter(|(unit, time)| **time >= PROVEN && stays(*unit));
    voters.count() >= 3
}

/// A voter whose server answers.
#[derive(Clone, Copy)]
struct Voter<'a> {
    unit: u8,
    host: &'a str,
    has_crashed: bool,
    can_write: bool,
}

fn voter(world: &World, unit: u8) -> Option<Voter<'_>> {
    let (machine, owed) = (world.machines.get(&unit)?, &world.oracles.availability);
    let agent = &world.juju.units[&unit];
    let works = agent.life == Life::Alive
        && agent.storage == Attachment::Attached
        && machine.on
        && machine.shutdown.is_none()
        && !machine.gate.is_closed()
        && machine
            .gateway_hangs
            .is_none_or(|since| world.now >= since + HUNG)
        && owed
            .paused
            .get(&unit)
            .is_none_or(|until| world.now >= *until)
        && world.cluster.answers(&machine.host);
    works.then(|| Voter {
        unit,
        host: &machine.host,
        has_crashed: world.oracles.durable.forgetful.contains_key(&unit),
        can_write: !machine.full && !machine.read_only,
    })
}

/// Returns whether two voters reach each other, and Juju has had the time to tell them where.
fn is_linked(world: &World, one: &Voter<'_>, other: &Voter<'_>) -> bool {
    let unaware = &world.oracles.availability.unaware;
    world.cluster.reaches(one.host, other.host)
        && !unaware.contains_key(&(one.unit, other.unit))
        && !unaware.contains_key(&(other.unit, one.unit))
}

/// Returns whether `unit` cannot hear the elector of `moved`, because Juju has not passed a new address on.
pub fn lacks_address(world: &World, unit: u8, moved: u8) -> bool {
    let unaware = &world.oracles.availability.unaware;
    world.juju.durable == Some(true) && unaware.contains_key(&(unit, moved))
}

/// Counts the time in which Juju can pass new addresses on.
fn count_news(world: &mut World) {
    let mut unaware = std::mem::take(&mut world.oracles.availability.unaware);
    let has_juju = |unit: &u8| {
        let (agent, machine) = (world.juju.units.get(unit), world.machines.get(unit));
        agent.is_some_and(|it| it.away_until <= world.now)
            && machine.is_some_and(|it| it.on && it.shutdown.is_none() && !it.gate.is_closed())
    };
    unaware.retain(|(told, moved), left| {
        if has_juju(told) && has_juju(moved) {
            *left = left.saturating_sub(INTERVAL);
        }
        *left > 0
    });
    world.oracles.availability.unaware = unaware;
}

/// Returns whether `count` of the `voters` all reach each other.
fn are_connected(world: &World, voters: &[Voter<'_>], count: usize) -> bool {
    let Some((first, rest)) = voters.split_first().filter(|_| count > 0) else {
        return count == 0;
    };
    let mut reached = rest.to_vec();
    reached.retain(|it| is_linked(world, first, it));
    are_connected(world, &reached, count - 1) || are_connected(world, rest, count)
}

/// Counts for how long each unit has taken part, or has been gone.
fn count_service(world: &mut World, members: &BTreeSet<u8>) {
    let has_hooks = |it: &crate::juju::Unit| it.away_until <= world.now;
    let works = world.now < world.oracles.durable.released_at + 1_000
        && world.juju.units.values().all(has_hooks)
        && world.machines.values().all(|it| {
            it.deaf_until <= world.now && !it.full && !it.read_only && it.gateway_hangs.is_none()
        });
    let mut proven = std::mem::take(&mut world.oracles.availability.proven);
    for unit in members {
        let is_current = world
            .host(*unit)
            .is_some_and(|it| world.cluster.is_current(it));
        let time = proven.entry(*unit).or_default();
        *time = PROVEN.min(*time + if works && is_current { INTERVAL } else { 0 });
    }
    proven.retain(|unit, time| {
        if works && !members.contains(unit) {
            *time = time.saturating_sub(INTERVAL);
        }
        members.contains(unit) || *time > 0
    });
    world.oracles.availability.proven = proven;
}

/// Returns whether a primary, a write and a reply are due now.
fn due(world: &World, members: &BTreeSet<u8>) -> [bool; 3] {
    let owed = &world.oracles.availability;
    let proven = members.iter().filter(|unit| owed.proven[*unit] >= PROVEN);
    let working: Vec<Voter> = proven.filter_map(|unit| voter(world, *unit)).collect();
    let (count, needed) = (owed.proven.len(), majority(owed.proven.len()));
    let those =
        |are: fn(&Voter) -> bool| -> Vec<Voter> { working.iter().copied().filter(are).collect() };

    let can_prove = are_connected(world, &those(|it| !it.has_crashed && it.can_write), needed);
    let are_all_back = count > 0
        && world.oracles.durable.diskless.is_empty()
        && are_connected(world, &those(|it| it.can_write), count);
    let lags = working.iter().any(|it| world.cluster.lags(it.host));
    let last = owed.replied.as_ref().map(|(host, _)| host.as_str());
    let last = working
        .iter()
        .find(|it| Some(it.host) == last && !it.has_crashed);
    // With fewer than three units there is no guarantee, so the primary needs nobody.
    let is_unharmed = last.is_some_and(|primary| {
        let mut others = those(|it| !it.has_crashed);
        others.retain(|it| is_linked(world, primary, it));
        count < 3 || are_connected(world, &others, needed)
    });
    let is_replaceable = can_prove || are_all_back;
    [
        is_replaceable,
        is_replaceable && !lags && !owed.fenced,
        is_unharmed && !lags,
    ]
}

/// Returns whether a majority follows a primary that it reaches.
fn has_primary(world: &World, members: &BTreeSet<u8>) -> bool {
    let cluster = &world.cluster;
    cluster.each_primary().any(|primary| {
        let hosts = members.iter().filter_map(|unit| world.host(*unit));
        let followers =
            hosts.filter(|it| cluster.follows(it) == Some(primary) && cluster.reaches(it, primary));
        cluster.answers(primary) && 1 + followers.count() >= majority(members.len())
    })
}

/// Checks at intervals that nothing is overdue.
pub fn watch(world: &mut World) {
    if world.juju.durable != Some(true) {
        return;
    }
    let (now, members) = (world.now, members(world));
    count_service(world, &members);
    count_news(world);
    check_elections(world);
    let is_due = due(world, &members);
    if has_primary(world, &members) {
        world.oracles.availability.had_primary_at = now;
    }
    let replied_at = world.oracles.availability.replied.as_ref().map(|it| it.1);
    let served_at = [
        world.oracles.availability.had_primary_at,
        world.oracles.durable.released_at,
        replied_at.unwrap_or(0),
    ];
    let checks = [
        ("primary", ELECTED),
        ("write", WRITABLE),
        ("reply", WRITABLE),
    ];
    for (index, (what, limit)) in checks.into_iter().enumerate() {
        let owed = &mut world.oracles.availability;
        owed.due[index] = is_due[index].then(|| owed.due[index].unwrap_or(now));
        let since = owed.due[index].map(|it| it.max(served_at[index]).max(owed.disturbed_at));
        if let Some(since) = since.filter(|since| now > since + limit) {
            world.report(
                "available",
                format!("there has been no {what} since {:.3} s", seconds(since)),
            );
        }
    }
}

/// Checks that nobody deposes a new primary that nothing has happened to.
fn check_elections(world: &mut World) {
    let (takeovers, owed) = (world.cluster.takeovers(), &mut world.oracles.availability);
    let is_new = std::mem::replace(&mut owed.takeovers, takeovers.len()) != takeovers.len();
    let Some([first, second]) = takeovers.last_chunk().filter(|_| is_new) else {
        return;
    };
    let (first, second) = (first.at, second.at);
    let is_undisturbed = owed.disturbed_at + INTERVAL < first && owed.handed_over_at < first;
    let is_fit = |it: &crate::machine::Machine| !it.full && !it.read_only;
    let is_fit = world.machines.values().all(is_fit) && owed.paused.values().all(|it| *it < first);
    let is_stable = owed.proven.values().all(|time| *time >= PROVEN);
    if is_undisturbed && is_fit && is_stable && is_in_force(world) {
        let what = format!(
            "the primary of {:.3} s was deposed at {:.3} s",
            seconds(first),
            seconds(second)
        );
        world.report("deposed", what);
    }
}
