//! The guarantees of a run. Some are checked while it goes on, others at its end.

use std::collections::{BTreeMap, BTreeSet};

use planner::{
    Observation, Plan, Step,
    invariants::{permit, violations},
    lock,
    numbers::sentinel_quorum,
    observation::{Lease, Role},
    peer_data::UnitState,
};
use redis::Value;
use testkit::models::{Acknowledged, Millis, WriteId};
use valkey::{Endpoint, limits::FAILOVER_TIMEOUT, simulation::Reply};
use valkey_operator::limits::{LEASE_TTL, LEAVE_LIMIT, RECONCILE_LIMIT};

use crate::{
    juju::{Attachment, Hook, Life},
    script::Fault,
    spectator,
    trace::seconds,
    world::{Ctx, World, ms, number},
};

/// A violated guarantee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// When it was noticed.
    pub at: Millis,
    /// The oracle that noticed it.
    pub oracle: &'static str,
    /// What is wrong.
    pub what: String,
}

/// A period in which acknowledged writes can be lost.
#[derive(Debug, Clone, Copy)]
pub struct Harmful {
    /// When it began.
    pub begin: Millis,
    /// When it ended.
    pub end: Millis,
    /// Whether there were enough members for the write fence to stop a primary that is cut off.
    pub fenced: bool,
}

/// The state of the checks.
#[derive(Default)]
pub struct Oracles {
    /// All violations. Only the first one counts.
    pub violations: Vec<Violation>,
    /// Unplanned faults.
    pub harmful: Vec<Harmful>,
    /// When a user last emptied the database.
    pub flushed: Option<Millis>,
    /// When a user last reset a Sentinel.
    pub user_reset: Millis,
    /// When a user ordered a failover from a Sentinel, which does not pause writes.
    pub manual_failovers: Vec<Millis>,
    /// When the deployment was complete.
    pub deployed_at: Option<Millis>,
    /// When a client's write was last acknowledged.
    pub written_at: Millis,
    /// When the data of all machines was last lost through actions of people. The loss of all earlier writes is
    /// excused.
    pub gone_at: Option<Millis>,
    /// The same, if a unit has started empty since then, without the data on detached storage.
    pub abandoned_at: Option<Millis>,
    /// Each time at which a server became the primary, and its address.
    pub promoted: Vec<(Millis, String)>,
    /// Servers that were primary at the last check.
    primaries: Vec<String>,
    /// Whether a disk was slow at any time.
    pub slow_disk: bool,
    /// Servers that were cut off from all others: address, start and end.
    pub isolated: Vec<(String, Millis, Millis)>,
    /// Writes that no promotable server had when another one was promoted.
    unreplicated: BTreeSet<WriteId>,
    /// Writes that were lost with the only disk that had them, where there is no guarantee that another one has them.
    vanished: BTreeSet<WriteId>,
    /// When a disk was last lost.
    disk_lost_at: Option<Millis>,
    /// Writes that no remaining unit had when a person was about to decide.
    given_up: Vec<WriteId>,
    /// The unit that took the lease last, and when.
    lease: Option<(u8, Millis)>,
    /// Units whose running hook acts under the rolling-ops lock.
    acting: BTreeSet<u8>,
    /// Number of observations.
    pub observations: u64,
    /// Number of hooks.
    pub hooks: u64,
}

/// Maximum number of violations that are kept.
const VIOLATIONS_MAX: usize = 20;

/// How much longer than its limit a reconcile may take, because of the last step that it has started.
const HOOK_SLACK: Millis = 150_000;

/// How long a primary still acknowledges writes after a fault begins: the maximum lag, and the check once per second.
const FENCE: Millis = 4_000;

/// How long before a crash the lost writes can begin: those that had not reached a replica or the disk.
const BEFORE: Millis = 2_500;

/// How long after a fault Sentinel may still act on it. It repeats a failed election after 20 s.
const CONSEQUENCES: Millis = 60_000;

/// Time between two checks of which servers are primary.
pub const INTERVAL: Millis = 100;

/// How long the last unit continues after its removal. It no longer observes a unit that is added within that time.
const LAST_MOMENT: Millis = 1_000;

/// Additional time until a write reaches a slow disk.
const SLOW: Millis = 5_000;

/// How long a stale primary without a write fence can continue after the end of a network cut.
const CONVERTED: Millis = 14_000;

impl Oracles {
    /// Records a violation.
    pub fn report(&mut self, at: Millis, oracle: &'static str, what: String) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(Violation { at, oracle, what });
        }
    }

    /// Records how long a hook took.
    pub fn hook_took(&mut self, unit: u8, hook: Hook, begun: Millis, now: Millis) {
        self.hooks += 1;
        self.acting.remove(&unit);
        let limit = if hook == Hook::StorageDetaching {
            ms(LEAVE_LIMIT)
        } else {
            ms(RECONCILE_LIMIT)
        };
        if now - begun > limit + HOOK_SLACK {
            self.report(
                now,
                "time",
                format!(
                    "{hook:?} of valkey/{unit} took {:.1} s",
                    seconds(now - begun)
                ),
            );
        }
    }

    /// Records that a hook failed. Only departing units and units that have lost the leadership may fail.
    pub fn hook_failed(&mut self, now: Millis, unit: u8, hook: Hook, why: &str) {
        if hook == Hook::StorageDetaching || why.contains("leader") {
            return;
        }
        self.report(
            now,
            "failed-hook",
            format!("{hook:?} of valkey/{unit}: {why}"),
        );
    }
}

/// Checks a decision: a unit counts as a member only when every active Sentinel knows it.
pub fn decided(world: &mut World, seen: &Observation, plan: &Plan) {
    world.oracles.observations += 1;
    let unit = number(&seen.me);
    note_plan(world, seen, plan);
    if let Err(violation) = permit(seen, plan) {
        world.report("permit", format!("{}: {violation}", seen.me));
    }
    holds_lock(world, unit, seen);
    let me = seen.local.address.as_str();
    let member = seen.mine().data.state == UnitState::Member;
    let unaware = seen
        .other_members()
        .into_iter()
        .filter(|unit| {
            seen.monitor(unit).is_some_and(|monitor| {
                let sentinel = monitor.knows_sentinel(me);
                let replica = monitor.knows_replica(me);
                !sentinel || !(replica || monitor.primary == me)
            })
        })
        .collect::<Vec<_>>();
    let joined = member || unaware.is_empty();
    let belong = seen.claimed_members() + usize::from(!member && joined);
    for step in plan.steps() {
        match step {
            Step::SetQuorum { quorum, .. } if *quorum > sentinel_quorum(belong) => {
                world.report(
                    "quorum",
                    format!("{} sets quorum {quorum} for {belong} Sentinels", seen.me),
                );
            }
            Step::SetState(UnitState::Member) if !joined => {
                let why = format!(
                    "{} counts itself as a member, but {} does not know it",
                    seen.me, unaware[0]
                );
                world.report("joined", why);
            }
            _ => {}
        }
    }
}

/// Checks that two units never act under the rolling-ops lock at the same time.
fn holds_lock(world: &mut World, unit: u8, seen: &Observation) {
    if !seen.holds_lock() {
        world.oracles.acting.remove(&unit);
        return;
    }
    let other = world.oracles.acting.iter().copied().find(|other| {
        let there = world.juju.units.get(other);
        *other != unit && there.is_some_and(|known| known.life == Life::Alive)
    });
    if let Some(other) = other {
        world.report(
            "lock",
            format!("valkey/{unit} and valkey/{other} both act under the rolling-ops lock"),
        );
    }
    world.oracles.acting.insert(unit);
}

/// Records a decision.
fn note_plan(world: &mut World, seen: &Observation, plan: &Plan) {
    let count = u64::try_from(plan.steps().len()).unwrap_or_default();
    let me = number(&seen.me);
    world.note_of(me, 500 + count, || {
        let steps: Vec<String> = plan.steps().iter().map(ToString::to_string).collect();
        let steps = steps.join("; ");
        match plan {
            Plan::Act { why, .. } => format!("{} plans ({why}): {steps}", seen.me),
            other => {
                let reason = other.reason().map(ToString::to_string);
                let reason = reason.unwrap_or_else(|| "done".to_owned());
                format!("{} {reason} {steps}", seen.me)
            }
        }
    });
}

/// Checks how a hook ended, and the status that it leaves: the unit is never `active` while two servers are primary.
pub fn hook_ended(world: &mut World, unit: u8, hook: Hook, why: &str) {
    if why.contains("every observation led to another plan") {
        world.report("endless", format!("{hook:?} of valkey/{unit}: {why}"));
    }
    let shown = &world.juju.units[&unit].shown.kind;
    if hook == Hook::StorageDetaching || shown != "active" || !why.is_empty() {
        return;
    }
    let on = |host: &&str| {
        let mut machines = world.machines.values();
        machines.any(|machine| machine.host == *host && machine.on)
    };
    let primaries = world.cluster.each_primary().filter(on).count();
    // The world may have changed since the observation. Then the watcher has been notified.
    let now = world.now;
    world.oracles.suspicious(now, primaries);
}

impl Oracles {
    fn suspicious(&mut self, now: Millis, primaries: usize) {
        let recent = self
            .harmful
            .iter()
            .any(|harm| now >= harm.begin && now <= harm.end + CONVERTED);
        if primaries > 1 && !recent {
            self.report(
                now,
                "O6",
                format!("a unit is active while {primaries} servers are primary"),
            );
        }
    }
}

/// Checks a command before it is applied.
pub fn before(world: &mut World, unit: u8, to: &Endpoint, command: &[&[u8]]) {
    if let [b"SENTINEL", b"RESET", _] = command {
        reset(world, unit, to.host());
    }
}

/// Checks a command that was applied, and its reply.
pub fn after(world: &mut World, unit: u8, command: &[&[u8]], reply: &Reply) {
    let ([b"EVAL", ..], Reply::Value(_, value)) = (command, reply) else {
        return;
    };
    match value {
        Value::Array(outcome) if matches!(outcome.first(), Some(Value::Int(1 | 2))) => {
            leased(world, unit);
        }
        Value::Int(1) => lease_released(world, unit),
        _ => {}
    }
}

/// Checks the start of a server.
pub fn server_starts(world: &mut World, unit: u8, follow: Option<&str>) {
    let host = world.host(unit).unwrap_or_default().to_owned();
    let has_data = world.cluster.local(&host).has_data;
    world.note_of(unit, 96, || {
        format!(
            "valkey/{unit} starts its server {} data, {}",
            if has_data { "with" } else { "without" },
            follow.map_or_else(
                || "as a primary".to_owned(),
                |host| format!("following {host}")
            )
        )
    });
    if follow.is_some() || has_data || world.cluster.acknowledged().is_empty() {
        return;
    }
    let oracles = &mut world.oracles;
    oracles.abandoned_at = oracles.gone_at.max(oracles.abandoned_at);
    let hosts: Vec<(u8, String)> = world
        .machines
        .iter()
        .filter(|(other, _)| **other != unit)
        .map(|(other, machine)| (*other, machine.host.clone()))
        .collect();
    for (other, host) in hosts {
        let alive = world
            .juju
            .units
            .get(&other)
            .is_some_and(|known| known.life == Life::Alive);
        if alive && world.cluster.local(&host).has_data {
            world.report(
                "O7",
                format!("valkey/{unit} starts empty as a primary while valkey/{other} has data"),
            );
        }
    }
}

/// Checks that a unit does not take the lease from another one that has neither released nor lost it.
pub fn leased(world: &mut World, unit: u8) {
    world.note(u64::from(unit) << 8 | 0x61, || {
        format!("valkey/{unit} holds the lease")
    });
    let now = world.now;
    if let Some((other, at)) = world.oracles.lease.replace((unit, now)) {
        let ended = now >= at + ms(LEASE_TTL);
        // A failover, or a user's `FLUSHALL`, may have deleted the key.
        let lost = world
            .oracles
            .promoted
            .last()
            .is_some_and(|(moment, _)| *moment >= at)
            || world.oracles.flushed.is_some_and(|moment| moment >= at);
        let left = || {
            let other = world.juju.units.get(&other);
            other.is_none_or(|unit| unit.data.state == UnitState::Left)
        };
        if other != unit && !ended && !lost && !left() {
            world.report(
                "lease",
                format!("valkey/{unit} takes the lease that valkey/{other} holds"),
            );
        }
    }
}

/// Records that the lease was released.
pub fn lease_released(world: &mut World, unit: u8) {
    if world
        .oracles
        .lease
        .is_some_and(|(holder, _)| holder == unit)
    {
        world.oracles.lease = None;
    }
}

/// Checks a reset: no other Sentinel may be without its replicas at that moment.
pub fn reset(world: &mut World, unit: u8, host: &str) {
    let now = world.now;
    let members: Vec<(u8, String)> = world
        .machines
        .iter()
        .filter(|(other, machine)| {
            machine.on
                && machine.host != host
                && world
                    .juju
                    .units
                    .get(other)
                    .is_some_and(|known| known.data.state == UnitState::Member)
        })
        .map(|(other, machine)| (*other, machine.host.clone()))
        .collect();
    let bare: Vec<u8> = members
        .iter()
        .filter(|(_, other)| {
            world
                .cluster
                .observe_sentinel(other, other)
                .ok()
                .and_then(|sentinel| sentinel.monitor)
                .is_some_and(|monitor| monitor.replicas.is_empty())
        })
        .map(|(other, _)| *other)
        .collect();
    world.note_of(unit, 98, || {
        format!("valkey/{unit} resets the Sentinel at {host}")
    });
    // A primary without replicas has none to report.
    let attached = world
        .cluster
        .primaries()
        .first()
        .map(|&primary| primary.to_owned())
        .and_then(|primary| world.cluster.observe_server(&primary, &primary).ok())
        .is_some_and(|primary| {
            primary.replicas.iter().any(|replica| {
                replica.online
                    && (replica.host == host
                        || members.iter().any(|(_, member)| *member == replica.host))
            })
        });
    if attached && members.len() >= 2 && !bare.is_empty() && now > world.oracles.user_reset + 20_000
    {
        world.report(
            "reset",
            format!(
                "the Sentinel at {host} is reset while that of valkey/{} knows no replica",
                bare[0]
            ),
        );
    }
}

/// Returns why the application is not stable; `None` if it is.
pub fn unsettled(world: &mut World) -> Option<String> {
    let now = world.now;
    let alive = world.juju.alive();
    if now > world.oracles.written_at + 3_000 && !alive.is_empty() {
        return Some("no write is acknowledged".to_owned());
    }
    for (number, unit) in &world.juju.units {
        match unit.life {
            Life::Dying | Life::Dead => return Some(format!("valkey/{number} is not gone yet")),
            Life::Gone => continue,
            Life::Alive => {}
        }
        if unit.failed.is_some() {
            return Some(format!("a hook of valkey/{number} failed"));
        }
        if unit.storage != Attachment::Attached {
            return Some(format!("valkey/{number} has no storage"));
        }
        if unit.data.state != UnitState::Member {
            return Some(format!("valkey/{number} is {:?}", unit.data.state));
        }
        if unit.data.lock.wants.is_some() {
            return Some(format!("valkey/{number} requests the rolling-ops lock"));
        }
    }
    if alive.is_empty() {
        return None;
    }
    if let Some(grant) = &world.juju.app.lock
        && lock::in_force(
            grant,
            world
                .known(&grant.holder)
                .map(|unit| &world.juju.units[&unit].data.lock),
        )
    {
        return Some(format!("{} holds the rolling-ops lock", grant.holder));
    }
    let watched = alive.iter().find(|unit| !world.machines[*unit].watches());
    watched.map(|unit| format!("no watcher runs on valkey/{unit}"))
}

/// Like [`unsettled`], but also checks what each unit observes.
pub fn unsettled_for_any_unit(ctx: &Ctx) -> Option<String> {
    if let Some(why) = ctx.with(unsettled) {
        return Some(why);
    }
    for unit in ctx.with(|world| world.juju.alive()) {
        let Some(seen) = spectator::observation(ctx, unit) else {
            return Some(format!("a process does not answer valkey/{unit} at once"));
        };
        if let Some(first) = violations(&seen).first() {
            return Some(format!("according to valkey/{unit}: {first}"));
        }
        let plan = planner::plan(&seen);
        if plan != Plan::Done {
            return Some(format!("valkey/{unit} still plans {plan:?}"));
        }
        if seen.lease != Lease::Free {
            return Some(format!("the lease is {:?}", seen.lease));
        }
    }
    None
}

/// Longest time that clients may be without an answer if there are only planned operations.
///
/// A switchover takes milliseconds, and a client needs half a second to find the new primary. The rest is for a write
/// fence that is lowered just in time.
const PLANNED_GAP: Millis = 1_500;

/// Checks at the end how long clients could not write, if there were only planned operations.
pub fn gaps(world: &mut World) {
    let planned = world.script.faults.iter().all(|(_, fault)| {
        matches!(
            fault,
            Fault::AddUnit {}
                | Fault::RemoveUnit { .. }
                | Fault::MoveLeader { .. }
                | Fault::StartOption { .. }
                | Fault::AgentAway { .. }
                | Fault::LoseWakeups { .. }
                | Fault::KillWatcher { .. }
        )
    });
    // After all units have left, no unit answers until another one is added.
    let gone = world.oracles.gone_at.max(world.oracles.abandoned_at);
    if !planned || world.script.units < 3 || gone.is_some() {
        return;
    }
    let deployed_at = world.oracles.deployed_at.unwrap_or(DEPLOYED);
    let writes = world.cluster.acknowledged();
    let worst = writes
        .windows(2)
        .filter(|pair| pair[0].at >= deployed_at)
        .map(|pair| (pair[1].at.saturating_sub(pair[0].at), pair[0].at))
        .max();
    if let Some((gap, at)) = worst.filter(|(gap, _)| *gap > PLANNED_GAP) {
        world.report(
            "O5",
            format!(
                "no write was acknowledged for {gap} ms from {:.3} s on",
                seconds(at)
            ),
        );
    }
}

/// Time at which every deployment is complete.
pub const DEPLOYED: Millis = 45_000;

/// Checks at the end which acknowledged writes were lost, and whether that is allowed. Returns them.
pub fn losses(world: &mut World) -> Vec<Acknowledged> {
    let primaries: Vec<String> = world
        .cluster
        .primaries()
        .into_iter()
        .map(str::to_owned)
        .collect();
    let [primary] = primaries.as_slice() else {
        if !world.juju.alive().is_empty() {
            world.report("O2", format!("{} servers are primary", primaries.len()));
        }
        return Vec::new();
    };
    let lost: Vec<Acknowledged> = world.cluster.missing_on(primary);
    let mut unexcused: BTreeMap<usize, Vec<Acknowledged>> = BTreeMap::new();
    for write in &lost {
        if !world
            .oracles
            .excuses(write, world.cluster.host_name(write.by))
        {
            unexcused.entry(write.by).or_default().push(*write);
        }
    }
    for (by, writes) in unexcused {
        let host = world.cluster.host_name(by).to_owned();
        let (begin, end) = (writes[0].at, writes[writes.len() - 1].at);
        world.report(
            "O1",
            format!(
                "{} acknowledged writes of {host} are lost, from {:.3} to {:.3} s",
                writes.len(),
                seconds(begin),
                seconds(end)
            ),
        );
    }
    lost
}

impl Oracles {
    /// Returns whether the guarantees allow the loss of a write that `host` has acknowledged.
    fn excuses(&self, write: &Acknowledged, host: &str) -> bool {
        if self.flushed.is_some_and(|at| write.at <= at + BEFORE)
            || self
                .gone_at
                .max(self.abandoned_at)
                .is_some_and(|at| write.at <= at + LAST_MOMENT)
            || self.vanished.contains(&write.write)
            || self.lost_by_manual_failover(write, host)
        {
            return true;
        }
        let before = if self.slow_disk {
            BEFORE + SLOW
        } else {
            BEFORE
        };
        let near = |moment: Millis| write.at + before >= moment && write.at <= moment + FENCE;
        self.harmful.iter().any(|harm| {
            let consequences = harm.begin..harm.end + CONSEQUENCES;
            // The fault itself caused the loss, or the server was frozen and resumed.
            let direct = near(harm.begin) || near(harm.end) && write.late;
            // Another server was promoted because of the fault. The stale primary stops soon after.
            let replaced = self
                .promoted
                .iter()
                .any(|(at, other)| other != host && consequences.contains(at) && near(*at));
            let unfenced =
                !harm.fenced && write.at >= harm.begin && write.at <= harm.end + CONVERTED;
            let unlucky = write.at + BEFORE >= harm.begin.saturating_sub(CONSEQUENCES)
                && self.unreplicated.contains(&write.write);
            direct || replaced || unfenced || unlucky
        })
    }

    /// Returns whether a manual failover caused the loss of a write: the old primary acknowledged it between the order
    /// and the time at which it could learn about the new one.
    ///
    /// Only the first promotion after an order is its consequence.
    fn lost_by_manual_failover(&self, write: &Acknowledged, host: &str) -> bool {
        self.manual_failovers.iter().any(|ordered| {
            let ends = ordered + ms(FAILOVER_TIMEOUT) + INTERVAL;
            let first = self.promoted.iter().find(|(at, _)| at >= ordered);
            let Some((promoted, _)) = first.filter(|(at, to)| *at <= ends && to != host) else {
                return false;
            };
            let meanwhile = |harm: &&Harmful| harm.begin <= *promoted && harm.end >= *ordered;
            let faults = self.harmful.iter().filter(meanwhile);
            let heard = faults.map(|harm| harm.end).fold(*promoted, Millis::max);
            write.at + BEFORE >= *ordered && write.at <= heard + FENCE
        })
    }

    /// Records which servers are primary now.
    fn primaries_are(&mut self, now: Millis, primaries: &[&str]) {
        for host in primaries {
            if !self.primaries.iter().any(|known| known == host) {
                self.promoted.push((now, (*host).to_owned()));
            }
        }
        self.primaries = primaries.iter().map(|&host| host.to_owned()).collect();
    }
}

/// Records which acknowledged writes no server had that could have been promoted instead of `host`.
fn record_unreplicated(world: &mut World, host: &str) {
    let now = world.now;
    let missing = world.cluster.missing_on(host);
    if missing.is_empty() {
        return;
    }
    let others: Vec<String> = world
        .machines
        .values()
        .filter(|machine| machine.on && !machine.gate.is_closed() && machine.host != host)
        .map(|machine| machine.host.clone())
        .collect();
    let promotable: Vec<String> = others
        .into_iter()
        .filter(|other| {
            world
                .cluster
                .observe_server(other, other)
                .is_ok_and(|server| {
                    server.priority > 0 && matches!(server.role, Role::Replica { .. })
                })
        })
        .collect();
    for write in missing {
        let isolated = world.oracles.isolated.iter().any(|(by, begin, end)| {
            *by == world.cluster.host_name(write.by) && write.at > begin + FENCE && write.at < *end
        });
        let had = promotable
            .iter()
            .any(|other| world.cluster.contains(other, write.write));
        if !had && !isolated && write.at <= now {
            world.oracles.unreplicated.insert(write.write);
        }
    }
}

/// Records which writes are lost with the disk of a unit.
///
/// Three or more units have a write fence, so another unit has all writes of a single lost disk. There is no such
/// guarantee with fewer units, or if a second disk is lost before the first one is filled again.
pub fn disk_lost(world: &mut World, unit: u8) {
    let now = world.now;
    let Some(host) = world.host(unit).map(str::to_owned) else {
        return;
    };
    let fenced = world
        .oracles
        .harmful
        .last()
        .is_some_and(|harm| harm.fenced && harm.begin == now);
    let second = world
        .oracles
        .disk_lost_at
        .replace(now)
        .is_some_and(|at| now <= at + CONSEQUENCES);
    if second || !fenced {
        let only = world.cluster.only_on(&host);
        let only = only.into_iter().map(|write| write.write);
        world.oracles.vanished.extend(only);
    }
}

/// Records that a unit is removed right after the detachment of its storage, which alone had the data. No other unit
/// knows about it, so another one may start empty.
pub fn taken_away(world: &mut World, unit: u8) {
    let now = world.now;
    let taken = world.script.faults.iter().any(|(at, fault)| {
        matches!(fault, Fault::DetachStorage { unit: other, .. } if *other == unit)
            && (*at..=at + LAST_MOMENT).contains(&now)
    });
    let away = world
        .machines
        .get(&unit)
        .is_some_and(|machine| machine.storage.is_none());
    let others = world
        .juju
        .alive()
        .into_iter()
        .filter(|other| *other != unit);
    let mut hosts = others.filter_map(|other| world.host(other));
    if taken && away && !hosts.any(|host| world.cluster.local(host).has_data) {
        world.oracles.gone_at = Some(now);
    }
}

/// Records which writes no remaining unit has. A person is about to decide.
pub fn may_be_given_up(world: &mut World) {
    let staying: Vec<String> = world
        .juju
        .alive()
        .iter()
        .filter_map(|unit| world.host(*unit).map(str::to_owned))
        .collect();
    let lost = world.cluster.missing_on_all(&staying);
    world.oracles.given_up = lost.into_iter().map(|write| write.write).collect();
}

/// Records that the person's order to continue without these writes was accepted.
pub fn given_up(world: &mut World) {
    let lost = std::mem::take(&mut world.oracles.given_up);
    world.oracles.vanished.extend(lost);
}

/// Checks at intervals what does not depend on a hook.
pub fn watch(world: &mut World) {
    let now = world.now;
    if world.juju.none_alive() {
        world.oracles.gone_at = Some(now);
    }
    let known = world.oracles.primaries.iter().map(String::as_str);
    if known.eq(world.cluster.each_primary()) {
        return;
    }
    let World {
        cluster,
        oracles,
        trace,
        ..
    } = world;
    let before = oracles.promoted.len();
    oracles.primaries_are(now, &cluster.primaries());
    if before != oracles.promoted.len() {
        trace.note(now, 110, || format!("primaries: {:?}", cluster.primaries()));
        let promoted: Vec<String> = oracles.promoted[before..]
            .iter()
            .map(|(_, host)| host.clone())
            .collect();
        for host in promoted {
            record_unreplicated(world, &host);
        }
    }
}
