//! A hook: it starts, observes, applies its steps one at a time, and commits or fails.
//!
//! The decisions come from the planner. The model covers what the reconcile loop and Juju make of them.

use planner::{
    Observation, Plan, Step, UnitName, invariants, lock,
    observation::Lease,
    peer_data::{Grant, LockRequest},
};

use crate::{
    memo::{Decision, Memo, Sight},
    observe,
    world::{
        App, Bag, Bootstrap, Broken, Copying, Hook, Id, Life, Lock, Mark, Op, Stage, StalePrimary,
        State, Units, World,
    },
};

/// The decision logic in the model: the planner's own functions, or a wrong version of one of them.
#[derive(Clone)]
pub struct Rules {
    pub plan: fn(&Observation) -> Plan,
    pub duties: fn(&Observation) -> Vec<Step>,
    pub give_up: fn(&Observation) -> Vec<Step>,
    /// Whether Juju rejects the writes of a former leader.
    pub commit_is_checked: bool,
    /// Whether the charm writes application data only while its leadership is guaranteed.
    pub tenure_is_checked: bool,
    /// Whether the lease is checked before each step that needs it.
    pub lease_is_checked: bool,
    /// Whether only its holder can delete the lease.
    pub release_is_checked: bool,
    /// Whether a leader decides nothing if Juju does not report which units are departing.
    pub blind_leaders_wait: bool,
    pub memo: Memo,
}

/// The result of one step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Luck {
    Good,
    Bad,
}

fn set(names: &[UnitName]) -> Units {
    Units::of(names.iter().map(observe::id_of))
}

/// Returns the part of a step that matters in the model.
///
/// Claiming the data is a separate step only if it may matter that the hook is interrupted right after it.
fn op(seen: &Observation, step: &Step, bootstrap: bool) -> Option<Op> {
    Some(match step {
        Step::ClaimData { generation } if bootstrap => Op::Claim {
            generation: u8::try_from(*generation).expect("few decisions"),
        },
        Step::RequestLock(kind) => Op::Request((*kind).into()),
        Step::ReleaseLock => Op::ReleaseLock,
        Step::SetState(state) => Op::SetState((*state).into()),
        Step::TakeLease => Op::TakeLease,
        Step::ReleaseLease => Op::ReleaseLease,
        Step::StartServer { follow, .. } => Op::StartServer {
            replica: follow.is_some(),
        },
        Step::StopServer => Op::StopServer,
        Step::StartSentinel { quorum, .. } => Op::StartSentinel {
            quorum: u8::try_from(*quorum).expect("few units"),
        },
        Step::StopSentinel => Op::StopSentinel,
        Step::Announce => Op::Announce,
        Step::SetQuorum { on, quorum } => Op::SetQuorum {
            on: set(on),
            quorum: u8::try_from(*quorum).expect("few units"),
        },
        Step::Switchover { to, .. } | Step::Promote { to } | Step::CompleteSwitchover { to } => {
            Op::Promote {
                to: observe::id_of(to),
            }
        }
        Step::Prune { remaining } => Op::Prune {
            remaining: set(remaining),
            copying: set(&seen.copying()),
        },
        Step::CreateUsers
        | Step::NameDeployment
        | Step::NameBootstrapUnit(_)
        | Step::NoteCopy(_)
        | Step::GrantLock(_)
        | Step::RecordPosition
        | Step::ClaimData { .. }
        | Step::PreserveData
        | Step::StartWatch
        | Step::SetPromotable(_)
        | Step::SetMinReplicas { .. }
        | Step::ApplySettings
        | Step::Follow { .. }
        | Step::Monitor { .. } => return None,
    })
}

/// Starts a hook of `me`, without its first observation.
pub fn begin(rules: &Rules, world: &World, me: Id, leaves: bool, blind: bool) -> Hook {
    let (mut present, mut dying) = world.goal();
    if blind {
        // These are the members of the relation. Units that are being removed are no longer among them.
        present = Units::of(present.ids().filter(|id| !dying.has(*id) || *id == me));
        dying = Units::default();
    }
    let mine = Bag {
        written: true,
        ..world.unit(me).bag
    };
    Hook {
        leaves,
        leader: world.leader == Some(me) && !(blind && rules.blind_leaders_wait),
        deposed: false,
        app: world.app,
        present,
        dying,
        mine,
        observed: mine,
        stage: Stage::Observe,
        ops: Vec::new(),
        leased: false,
        asked: None,
        refused: false,
        failed: false,
        fresh: true,
    }
}

/// Observes and plans, and applies the steps that have no effect outside of the hook.
pub fn observe_and_plan(rules: &Rules, world: &mut World, me: Id, hook: &mut Hook) {
    if hook.leaves && hook.stage == Stage::Poll {
        let (present, dying) = world.goal();
        hook.present = Units::of(present.ids().filter(|id| hook.present.has(*id)));
        let others = Units::of(dying.ids().filter(|id| *id != me && hook.present.has(*id)));
        hook.dying = if hook.dying.has(me) {
            others.with(me)
        } else {
            others
        };
    }
    let decision = rules
        .memo
        .plan(Sight::new(world, me, hook, hook.leader), || {
            decide(rules, world, me, hook)
        });
    if !decision.permitted {
        world.broken.insert(Broken::Refused);
    }
    hook.leased = decision.leased;
    hook.asked = decision.asked;
    hook.stage = decision.stage;
    hook.ops = decision.ops;
    hook.fresh = true;
    hook.observed = hook.mine;
    private(me, hook);
}

/// Asks the planner for a decision.
fn decide(rules: &Rules, world: &World, me: Id, hook: &Hook) -> Decision {
    let seen = observe::observation(world, me, hook, &hook.mine);
    let plan = (rules.plan)(&seen);
    let then = |poll, end| Stage::Steps { poll, end };
    let bootstrap = hook
        .app
        .bootstrap_unit
        .is_some_and(|bootstrap_unit| !bootstrap_unit.done);
    Decision {
        leased: seen.lease == Lease::Mine,
        permitted: invariants::permit(&seen, &plan).is_ok(),
        ops: plan
            .steps()
            .iter()
            .filter_map(|step| Some((op(&seen, step, bootstrap)?, seen.changes_the_set(step))))
            .collect(),
        asked: seen.primary().as_ref().map(observe::id_of),
        stage: match plan {
            Plan::Act { .. } => then(false, false),
            Plan::ActAndPoll { .. } => then(true, false),
            Plan::ActAndWait { .. } => then(false, true),
            Plan::Poll(_) => Stage::Poll,
            Plan::Wait(_) | Plan::Refuse(_) => Stage::End { settled: false },
            Plan::Done => Stage::End { settled: true },
        },
    }
}

/// Returns the application's databag, as the leader wants it to be.
fn duties(rules: &Rules, world: &World, me: Id, hook: &Hook, leader: bool) -> App {
    let mut seen = observe::observation(world, me, hook, &hook.mine);
    seen.leader = leader;
    let mut wanted = hook.app;
    for step in (rules.duties)(&seen) {
        match step {
            Step::GrantLock(lock) => {
                wanted.lock = lock.map(|grant| {
                    let number = u8::try_from(grant.number).expect("requests are renumbered");
                    (observe::id_of(&grant.holder), number)
                });
            }
            Step::NameDeployment => wanted.deployment = Some(me),
            Step::NameBootstrapUnit(bootstrap) => {
                wanted.bootstrap_unit = Some(Bootstrap {
                    unit: observe::id_of(&bootstrap.unit),
                    generation: u8::try_from(bootstrap.generation).expect("few decisions"),
                    reason: bootstrap.reason.into(),
                    done: bootstrap.done,
                });
            }
            _ => {}
        }
    }
    wanted
}

/// Applies the next steps as long as they have no effect outside of the hook, and continues after the last step.
fn private(me: Id, hook: &mut Hook) {
    let app = hook.app.lock;
    while let Some((op, _)) = hook.ops.first().copied().filter(|(op, _)| op.is_private()) {
        hook.ops.remove(0);
        match op {
            Op::Request(wish) => {
                hook.mine.number = next_number(app, me, &hook.mine);
                hook.mine.wants = Some(wish);
            }
            Op::ReleaseLock => {
                hook.mine.number = next_number(app, me, &hook.mine);
                hook.mine.wants = None;
            }
            Op::SetState(state) => hook.mine.state = state,
            _ => {}
        }
    }
    if let Stage::Steps { poll, end } = hook.stage
        && hook.ops.is_empty()
    {
        hook.stage = if end {
            Stage::End { settled: false }
        } else if poll {
            Stage::Poll
        } else {
            Stage::Observe
        };
        hook.asked = None;
    }
}

fn request(bag: &Bag) -> LockRequest {
    LockRequest {
        number: u64::from(bag.number),
        wants: bag.wants.map(Into::into),
        asked_at: 0,
    }
}

fn grant(lock: Lock) -> Option<Grant> {
    lock.map(|(holder, number)| Grant {
        holder: observe::name(holder),
        number: u64::from(number),
    })
}

fn next_number(app: Lock, me: Id, mine: &Bag) -> u8 {
    let next = lock::next_number(grant(app).as_ref(), &observe::name(me), &request(mine));
    u8::try_from(next).expect("requests are renumbered")
}

/// Returns whether `me` holds the rolling-ops lock under `app`, according to the planner's own rule.
pub fn holds(app: Lock, me: Id, bag: &Bag) -> bool {
    // This check only saves time: a unit never holds a lock that is granted to another one.
    app.is_some_and(|(holder, _)| holder == me)
        && lock::held_by(grant(app).as_ref(), &observe::name(me), &request(bag))
}

/// Applies the next step of the hook of `me`.
pub fn step(rules: &Rules, world: &mut World, me: Id, hook: &mut Hook, luck: Luck) {
    let (op, changes) = hook.ops.remove(0);
    let mut done = luck == Luck::Good;
    if changes && hook.leased && rules.lease_is_checked {
        // A lost lease is not simply taken again, because the plan was made for another set of members. The primary of
        // the observation confirms the lease.
        let lease = |primary: Id| world.unit(primary).lease;
        if world.answers(me, hook.asked) && hook.asked.and_then(lease) == Some(me) {
            hook.fresh = true;
        } else {
            done = false;
        }
    } else if changes && hook.refused && world.answers(me, hook.asked) {
        // A primary with an engaged write fence refuses to write the lease, but another unit may hold it already.
        let holder = hook.asked.and_then(|primary| world.unit(primary).lease);
        done &= holder.is_none_or(|holder| holder == me);
    }
    // A failed step that consists of a single call may have taken effect anyway.
    let single = matches!(op, Op::TakeLease | Op::StartServer { replica: false });
    if done || (luck == Luck::Bad && single) {
        if changes {
            judge(world, me, hook, op);
        }
        let needs_lock = match op {
            Op::StartServer { replica } => replica && hook.mine.state != State::Member,
            Op::StopServer => !hook.leaves,
            _ => false,
        };
        // If all members depart, a joining unit does not have to wait for a leader that departs, too.
        let exempt = hook.dying != Units::default();
        if needs_lock && !exempt && !holds(hook.app.lock, me, &hook.observed) {
            world.broken.insert(Broken::WithoutLock);
        }
        done &= apply(rules, world, me, hook, op, luck);
    }
    if done {
        hook.failed = false;
    } else {
        hook.failed = true;
        hook.ops.clear();
        hook.stage = Stage::Poll;
    }
    private(me, hook);
}

/// Records violations when `me` changes the set of members, and marks the observations of the other hooks as outdated.
fn judge(world: &mut World, me: Id, hook: &Hook, op: Op) {
    if hook.leased && !hook.fresh {
        world.broken.insert(Broken::Stale);
    }
    if let Op::Prune { remaining, .. } = op {
        let belongs = |world: &World, id: Id| {
            let unit = world.unit(id);
            let state = unit
                .hook
                .as_ref()
                .map_or(unit.bag.state, |it| it.mine.state);
            id != me && unit.sentinel && unit.server && state == State::Member
        };
        if world
            .ids()
            .any(|id| world.listed.has(id) && belongs(world, id) && !remaining.has(id))
        {
            world.broken.insert(Broken::Pruned);
        }
    }
    let belongs = hook.mine.state == State::Member;
    let some_stay = world
        .ids()
        .any(|id| world.unit(id).life == Life::Alive && world.unit(id).bag.state == State::Member);
    let intrudes = world.lease().is_some_and(|holder| holder != me);
    if intrudes && (belongs || hook.leased) && some_stay {
        world.broken.insert(Broken::Intrusion);
    }
    for id in world.ids().filter(|id| *id != me) {
        if let Some(other) = &mut world.unit_mut(id).hook {
            other.fresh = false;
        }
    }
}

/// Applies a step. Returns whether it succeeded.
fn apply(rules: &Rules, world: &mut World, me: Id, hook: &mut Hook, op: Op, luck: Luck) -> bool {
    let settings = world.settings;
    let copies = world.budget.copies > 0;
    match op {
        Op::TakeLease => return take_lease(world, me, hook, luck),
        Op::ReleaseLease => release_lease(rules, world, me, hook),
        Op::Claim { generation } => claim(world, me, hook, generation),
        Op::StartServer { replica } => {
            start(world, me, hook, replica);
            let unit = world.unit_mut(me);
            unit.server = true;
            unit.data = true;
            unit.clean = false;
            if replica && hook.mine.state != State::Member && copies {
                unit.copying = Copying::Runs;
                world.budget.copies -= 1;
            }
            hook.mine.settings = settings;
        }
        Op::StopServer => {
            let unit = world.unit_mut(me);
            unit.server = false;
            unit.clean = true;
            unit.copying = Copying::No;
        }
        Op::StartSentinel { quorum } => {
            // The first Sentinel of all, or the one of the bootstrap unit, knows no others.
            if hook.mine.state != State::Member && world.primary == me {
                world.listed = Units::of([me]);
            }
            let unit = world.unit_mut(me);
            unit.sentinel = true;
            unit.copying = Copying::No;
            // A member's Sentinel has its own file.
            if hook.mine.state != State::Member {
                unit.quorum = quorum;
            }
        }
        Op::StopSentinel => world.unit_mut(me).sentinel = false,
        Op::Announce => {
            if !world.answers(me, Some(world.primary)) || !world.unit(me).sentinel {
                return false;
            }
            world.listed = world.listed.with(me);
        }
        Op::Promote { to } => return promote(world, me, to),
        Op::Prune { remaining, copying } => {
            // An attached replica reappears in the lists at once. So a unit that does not know about it prunes in vain.
            let known = |id: &Id| remaining.has(*id) || copying.has(*id);
            let back = |id: &Id| world.unit(*id).copying != Copying::No && !known(id);
            if !world.answers(me, Some(world.primary)) || world.ids().any(|id| back(&id)) {
                return false;
            }
            world.listed = Units::of(world.listed.ids().filter(|id| remaining.has(*id)));
        }
        Op::SetQuorum { on, quorum } => {
            for id in on
                .ids()
                .filter(|id| world.unit(*id).sentinel && world.cut.reaches(me, *id))
                .collect::<Vec<_>>()
            {
                world.unit_mut(id).quorum = quorum;
            }
        }
        Op::Request(_) | Op::ReleaseLock | Op::SetState(_) => {}
    }
    true
}

/// Records the decision that `me` follows in the identity file next to its data.
fn claim(world: &mut World, me: Id, hook: &Hook, generation: u8) {
    if let Some(deployment) = hook.app.deployment {
        world.unit_mut(me).mark = Some(Mark {
            deployment,
            generation,
        });
    }
}

/// Updates the primary when the server of `me` starts.
fn start(world: &mut World, me: Id, hook: &Hook, replica: bool) {
    let starts_empty = !replica && !world.unit(me).data;
    if starts_empty {
        let there = |id: &Id| {
            let unit = world.unit(*id);
            let joined = unit.bag.state == State::Member;
            *id != me && unit.life != Life::Gone && !unit.lost && (unit.server || joined)
        };
        if world.bootstrapped.ids().any(|id| there(&id)) {
            world.broken.insert(Broken::TwoBootstrapUnits);
        }
        world.bootstrapped = world.bootstrapped.with(me);
    }
    if !replica && !world.serves() {
        world.primary = me;
        // If no other Sentinel is running, the unit notifies its own one, which may know another primary.
        if world.ids().all(|id| id == me || !world.unit(id).sentinel) {
            world.listed = Units::of(Some(me).filter(|_| world.unit(me).sentinel));
        }
    }
    if let Some(bootstrap_unit) = hook.app.bootstrap_unit
        && world.unit(me).mark.is_none()
    {
        claim(world, me, hook, bootstrap_unit.generation);
    }
}

/// Makes `to` the primary. A previous primary that cannot be reached learns about it later.
fn promote(world: &mut World, me: Id, to: Id) -> bool {
    let old = world.primary;
    if !world.unit(to).server || !world.cut.reaches(me, to) {
        return false;
    }
    if to != old && world.serves() {
        if world.cut.reaches(old, to) {
            // A switchover loses no data, so the lease remains.
            world.unit_mut(to).lease = world.unit(old).lease;
        }
        if !world.cut.reaches(me, old) {
            record_stale_primary(world);
        }
    }
    world.primary = to;
    world.stale_primary = world.stale_primary.filter(|old| old.unit != to);
    true
}

/// Records that the primary still considers itself the primary although another unit replaces it.
pub fn record_stale_primary(world: &mut World) {
    world.stale_primary = Some(StalePrimary {
        unit: world.primary,
        listed: world.listed,
    });
}

fn follows(world: &World, id: Id, primary: Id) -> bool {
    primary == world.primary
        && !world.leads(id)
        && world.unit(id).server
        && world.cut.reaches(id, primary)
}

/// Takes the lease as the charm does: from the primary of the observation, with the acknowledgement of a majority.
fn take_lease(world: &mut World, me: Id, hook: &Hook, luck: Luck) -> bool {
    let Some(primary) = hook.asked.filter(|_| world.answers(me, hook.asked)) else {
        // The primary of the observation is no longer a primary, or cannot be reached.
        return false;
    };
    if world.unit(primary).lease.is_some_and(|holder| holder != me) {
        return false;
    }
    world.unit_mut(primary).lease = Some(me);
    // If the step succeeds, a majority has the lease.
    if luck == Luck::Good && world.budget.failovers > 0 {
        let running = world.ids().filter(|id| world.unit(*id).server).count();
        let wanted = running / 2;
        let replicas: Vec<Id> = world
            .ids()
            .filter(|id| *id != primary && follows(world, *id, primary))
            .take(wanted)
            .collect();
        for id in replicas {
            world.unit_mut(id).lease = Some(me);
        }
    }
    true
}

fn release_lease(rules: &Rules, world: &mut World, me: Id, hook: &Hook) {
    let Some(primary) = hook.asked.filter(|_| world.answers(me, hook.asked)) else {
        return;
    };
    let holder = world.unit(primary).lease;
    if holder.is_some_and(|holder| holder == me || !rules.release_is_checked) {
        if holder != Some(me) {
            world.broken.insert(Broken::StolenLease);
        }
        world.unit_mut(primary).lease = None;
    }
}

/// Ends the hook of `me`. Its changes become visible to all units, or are discarded.
pub fn commit(rules: &Rules, world: &mut World, me: Id, mut hook: Hook) {
    if hook.failed && !hook.leaves {
        let mut seen = observe::observation(world, me, &hook, &hook.observed.clone());
        seen.lease = if hook.leased {
            Lease::Mine
        } else {
            Lease::Unknown
        };
        for step in (rules.give_up)(&seen) {
            match op(&seen, &step, false) {
                Some(Op::ReleaseLease) => {
                    hook.asked = Some(world.primary);
                    release_lease(rules, world, me, &hook);
                }
                Some(private_op) => {
                    hook.ops.push((private_op, false));
                    private(me, &mut hook);
                }
                None => {}
            }
        }
    }
    let settled = hook.stage == Stage::End { settled: true };
    if hook.leaves && !settled {
        return;
    }
    let leader = hook.leader && !(rules.tenure_is_checked && hook.deposed);
    let wanted = rules.memo.duties(Sight::new(world, me, &hook, leader), || {
        duties(rules, world, me, &hook, leader)
    });
    if wanted != hook.app {
        if rules.commit_is_checked && world.leader != Some(me) {
            return;
        }
        if wanted.lock != hook.app.lock
            && let Some((holder, _)) = wanted.lock
            && (hook.dying.has(holder) || !hook.present.has(holder))
        {
            world.broken.insert(Broken::GrantToTheDead);
        }
        world.app = wanted;
    }
    world.unit_mut(me).bag = hook.mine;
}
