//! The guarantees of a run. Some are checked while it goes on, others at its end.

use std::collections::{BTreeMap, BTreeSet};

use planner::{
    Observation, Plan, Step,
    invariants::{permit, violations},
    lock,
    numbers::sentinel_quorum,
    observation::{Lease, Process},
    peer_data::{UnitData, UnitState},
};
use redis::Value;
use testkit::models::{Holding, Millis};
use valkey::{Endpoint, simulation::Reply};
use valkey_operator::limits::{LEASE_TTL, LEAVE_LIMIT, RECONCILE_LIMIT};
use workload::Service;

use crate::{
    availability,
    juju::{Attachment, Hook, Life},
    losses::Excuses,
    script::Fault,
    services, spectator,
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

/// An unplanned fault.
#[derive(Debug, Clone)]
pub struct Harmful {
    /// Which one.
    pub fault: Fault,
    /// When it began.
    pub begin: Millis,
    /// When it ended.
    pub end: Millis,
    /// The machines that it hit, each with what the others held just before.
    pub hit: Vec<(usize, Vec<Holding>)>,
}

impl Harmful {
    /// Returns whether the fault ends a server and leaves its disk.
    pub const fn ends_server(&self) -> bool {
        matches!(
            self.fault,
            Fault::KillServer { .. }
                | Fault::KillUnit { .. }
                | Fault::Reboot { .. }
                | Fault::RebootAll { .. }
                | Fault::MoveAddress { .. }
        )
    }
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
    /// What else allows the loss of writes.
    pub excuses: Excuses,
    /// What clients were told with durable writes.
    pub durable: crate::durable::Told,
    /// Since when the application owes its clients a primary, and replies.
    pub availability: crate::availability::Owed,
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
    /// The unit that took the lease last, and when.
    lease: Option<(u8, Millis)>,
    /// For each departing unit, the units that had published an address when its hook began.
    addressed: BTreeMap<u8, Vec<u8>>,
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

/// Time between two checks of which servers are primary.
pub const INTERVAL: Millis = 100;

/// How long the last unit continues after its removal. It no longer observes a unit that is added within that time.
pub const LAST_MOMENT: Millis = 1_000;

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
}

/// Checks a hook that the charm ended with an error. Only `storage-detaching` may, and only to keep data.
///
/// A unit that loses the leadership in a hook has to go on without it. Juju may refuse to commit that hook, which is no
/// error of the charm.
pub fn hook_failed(world: &mut World, unit: u8, hook: Hook, why: &str) {
    if hook != Hook::StorageDetaching {
        world.report("failed-hook", format!("{hook:?} of valkey/{unit}: {why}"));
    } else if let Some(heir) = heir_of(world, unit) {
        world.report(
            "failed-hook",
            format!("valkey/{unit} does not leave although valkey/{heir} has the data: {why}"),
        );
    }
}

/// Records which units a departing unit can switch over to. Juju shows its hook no later changes of their databags.
pub fn departure_begins(world: &mut World, unit: u8) {
    let has_address = |other: &u8| {
        let bag = world.juju.read(unit, *other);
        bag.is_some_and(|bag| UnitData::from_databag(&bag).0.address.is_some())
    };
    let addressed = world.juju.alive().into_iter().filter(has_address).collect();
    world.oracles.addressed.insert(unit, addressed);
}

/// Returns a member that stays, answers `unit`, and makes its data unnecessary: the only primary, or a promotable
/// replica that has all of it. A primary can only pass its role to a replica that its hook knows.
fn heir_of(world: &World, unit: u8) -> Option<u8> {
    let cluster = &world.cluster;
    let host = world.host(unit)?;
    let around = cluster.holdings_around(cluster.machine_number(host));
    world.juju.alive().into_iter().find(|other| {
        let known = &world.juju.units[other];
        let stays = known.storage == Attachment::Attached && known.data.state == UnitState::Member;
        let Some(theirs) = world.host(*other).filter(|_| stays) else {
            return false;
        };
        let machine = cluster.machine_number(theirs);
        let has_all = || {
            let missing = cluster.missing_on(theirs);
            !missing.iter().any(|it| cluster.contains(host, it.write))
        };
        let is_known = (!cluster.is_primary(host)
            || world.oracles.addressed[&unit].contains(other))
            && !availability::lacks_address(world, *other, unit);
        around.iter().any(|it| {
            it.machine == machine
                && it.answers
                && (cluster.primaries() == [theirs] || it.promotable && is_known && has_all())
        })
    })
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
    // A unit whose hook has failed after it had started its Sentinel votes, although no databag says so.
    let others = seen.units.iter().filter(|(name, _)| **name != seen.me);
    let unclaimed = others
        .filter(|(name, it)| it.data.state != UnitState::Member && votes(world, number(name)));
    let belong = seen.claimed_members() + unclaimed.count() + usize::from(!member && joined);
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

/// Returns whether the Sentinel of `unit` runs, and that of every member that runs knows it.
fn votes(world: &mut World, unit: u8) -> bool {
    if !services::runs(world, unit, Service::Sentinel) {
        return false;
    }
    let host = &world.machines[&unit].host;
    let members = crate::durable::members(world);
    let mut machines = members.iter().filter_map(|it| world.machines.get(it));
    machines.all(|member| {
        let sentinel = world.cluster.observe_sentinel(&member.host, &member.host);
        let monitor = sentinel.ok().and_then(|it| it.monitor);
        monitor.is_none_or(|it| it.knows_sentinel(host))
    })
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
    if matches!(command, [b"REPLICAOF", b"NO", b"ONE"]) && world.cluster.is_detached(to.host()) {
        crate::losses::elected(world);
    }
    if let [b"CLIENT", b"PAUSE", ..] | [b"SHUTDOWN", _] = command {
        crate::availability::handover_begins(world);
    }
    if let [b"CONFIG", b"SET", b"replica-priority", b"100"] = command {
        made_promotable(world, unit, to.host());
    }
}

/// Checks that a server logs its writes before it may become the primary.
fn made_promotable(world: &mut World, unit: u8, host: &str) {
    world.note_of(unit, 99, || {
        format!("valkey/{unit} makes {host} promotable")
    });
    let runs = world.exists(host) && world.cluster.local(host).server == Process::Running;
    if runs && !world.cluster.logs_writes(host) {
        let what = format!("valkey/{unit} makes {host} promotable without an append-only file");
        world.report("promotable", what);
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

/// Checks the charm's kill of a server. Only one that has been the primary since its start can acknowledge writes that
/// would be lost.
pub fn killed(world: &mut World, unit: u8) {
    let machine = &world.machines[&unit];
    let number = world.cluster.machine_number(&machine.host);
    let mut takeovers = world.cluster.takeovers().iter();
    if !takeovers.any(|it| it.by.machine == number && it.at >= machine.server_started_at) {
        let what =
            format!("valkey/{unit} kills a server that has not been the primary since its start");
        world.report("killed", what);
    }
}

/// Checks the charm's kill of a gateway. It cuts the clients, so only one that hangs may be killed.
pub fn gateway_killed(world: &mut World, unit: u8) {
    world.note_of(unit, 75, || format!("valkey/{unit} kills its gateway"));
    let machine = &world.machines[&unit];
    if machine.has_gateway() && machine.gateway_hangs.is_none() {
        world.report(
            "killed",
            format!("valkey/{unit} kills a gateway that works"),
        );
    }
}

/// Reports that a data set is moved away. No fault of the simulation damages one.
pub fn set_aside(world: &mut World, unit: u8) {
    world.report("set-aside", format!("valkey/{unit} sets intact data aside"));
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
            // The lease counts only with the name of a unit that Juju knows, and a forced removal leaves no state.
            other.is_none_or(|unit| unit.data.state == UnitState::Left || unit.life == Life::Gone)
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
    if let Some(why) = crate::durable::unsettled(world) {
        return Some(why);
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
                | Fault::Relate { .. }
                | Fault::RemoveRelation { .. }
                | Fault::ForceRemoveRelation { .. }
                | Fault::ForceRemoveApplication { .. }
                | Fault::ChangePasswords { .. }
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

impl Oracles {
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

/// Checks at intervals what does not depend on a hook.
pub fn watch(world: &mut World) {
    crate::durable::watch(world);
    crate::availability::watch(world);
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
    }
}
