//! Wrong versions of decisions, as a careless change could introduce them. The simulation must find each of them.
//!
//! `scripts/simulate --injected NAME` has found the scripts: it searches for seeds that fail with the wrong version, and
//! reduces them. Each script must violate a guarantee that is named here, and none with the charm's own decisions.

use std::{
    collections::BTreeMap,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use planner::{
    self, Intent, Observation, Plan, Reason, Step, UnitName,
    decorated::Decider,
    lock::{self, Claim},
    numbers::sentinel_quorum,
    observation::{self, Seen},
    peer_data::UnitState,
};

use redis::Value;
use testkit::models::{SentinelCommand, ServerCommand, protocol};
use valkey::{Endpoint, limits::SENTINEL_PORT, simulation::Reply};

use crate::{
    generate, machine, oracles,
    process::{Process, Purpose},
    run,
    script::Script,
    shrink,
    world::Ctx,
};

/// Commands of the charm that are deliberately wrong.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Commands {
    /// None.
    Right,
    /// A switchover only promotes the target, and demotes the old primary later, without pausing writes.
    BlindSwitchover,
    /// All Sentinels are reset at once instead of one after another.
    ResetAll,
    /// The lease is taken from any holder.
    StealLease,
    /// Sentinels get no users of related applications.
    NoClientOnSentinels,
    /// No user is deleted.
    KeepUsers,
    /// A running server keeps the password with which it logs in to a primary.
    KeepReplicationPassword,
}

/// What is deliberately wrong with the charm: its decisions, or the commands that it sends.
#[derive(Clone, Copy)]
pub struct Wrong {
    /// Decides what a unit does next.
    plan: fn(&Observation) -> Plan,
    /// Decides whether a server may start without a hook.
    plan_start: fn(&Observation) -> Plan,
    /// Decides what the leader writes.
    duties: fn(&Observation) -> Vec<Step>,
    /// Which of its commands are wrong.
    commands: Commands,
}

impl Wrong {
    /// Returns the unchanged charm.
    pub fn real() -> Self {
        Self {
            plan: planner::plan,
            plan_start: planner::plan_start,
            duties: planner::duties,
            commands: Commands::Right,
        }
    }
}

/// Sees every decision, and makes the wrong ones.
pub struct Decisions {
    /// The run.
    pub ctx: Ctx,
    /// What is wrong.
    pub wrong: Wrong,
}

impl Decider for Decisions {
    fn plan(&self, seen: &Observation) -> Plan {
        let plan = (self.wrong.plan)(seen);
        let process = Process::current();
        let hook = process.filter(|it| matches!(it.purpose, Purpose::Hook(_)) && !it.is_dead());
        if let Some(process) = hook {
            self.ctx.with(|world| oracles::decided(world, seen, &plan));
            process.changed();
        }
        plan
    }

    fn plan_start(&self, seen: &Observation) -> Plan {
        (self.wrong.plan_start)(seen)
    }

    fn duties(&self, seen: &Observation) -> Vec<Step> {
        (self.wrong.duties)(seen)
    }
}

/// How long the old primary continues after a blind switchover.
const BLIND: Duration = Duration::from_millis(500);

/// Replaces a command of the charm if it is deliberately wrong.
pub fn instead(process: &Process, to: &Endpoint, command: &[&[u8]]) -> Option<Reply> {
    match (process.ctx.with(|world| world.wrong.commands), command) {
        (Commands::BlindSwitchover, [b"CLIENT", b"PAUSE", ..])
        | (
            Commands::KeepReplicationPassword,
            [b"CONFIG", b"SET", b"masterauth" | b"primaryauth", _],
        ) => {}
        (Commands::NoClientOnSentinels, [b"ACL", b"SETUSER", name, ..])
            if to.port() == SENTINEL_PORT && name.starts_with(b"relation-") => {}
        (Commands::KeepUsers, [b"ACL", b"DELUSER", _]) => {
            return Some(Reply::Value(Duration::ZERO, Value::Int(1)));
        }
        (Commands::BlindSwitchover, [b"FAILOVER", b"TO", target, ..]) => {
            switch_blindly(process, to.host(), &String::from_utf8_lossy(target));
        }
        (Commands::ResetAll, [b"SENTINEL", b"RESET", _]) => {
            reset_others(process, to.host());
            return None;
        }
        (Commands::StealLease, [b"EVAL", ..]) => {
            free_lease(process, to, command);
            return None;
        }
        _ => return None,
    }
    Some(Reply::Value(Duration::ZERO, Value::Okay))
}

/// Promotes `target`, and demotes the old primary `at` later.
fn switch_blindly(process: &Process, at: &str, target: &str) {
    let (ctx, from) = (process.ctx.clone(), process.host.clone());
    let (at, target) = (at.to_owned(), target.to_owned());
    let promote = ServerCommand::ReplicaOf(None);
    ctx.with(|world| {
        let _ = world.cluster.server_command(&from, &target, &promote);
    });
    machine::spawn(async move {
        tokio::time::sleep(BLIND).await;
        let demote = ServerCommand::ReplicaOf(Some(target));
        ctx.with(|world| {
            if world.exists(&from) && world.exists(&at) {
                let _ = world.cluster.server_command(&from, &at, &demote);
            }
        });
    });
}

/// Resets all Sentinels except the one at `host`, which the charm resets itself.
fn reset_others(process: &Process, host: &str) {
    process.ctx.with(|world| {
        let machines = world.machines.values();
        let others: Vec<String> = machines.map(|machine| machine.host.clone()).collect();
        for other in others.iter().filter(|other| *other != host) {
            oracles::reset(world, process.unit, other);
            let reset = SentinelCommand::Reset;
            let _ = world.cluster.sentinel_command(&process.host, other, &reset);
        }
    });
}

/// Deletes the lease if another unit holds it, so that the charm can take it.
fn free_lease(process: &Process, to: &Endpoint, take: &[&[u8]]) {
    process.ctx.with(|world| {
        let reply = protocol::ask(&mut world.cluster, &process.host, to, take);
        if let Reply::Value(_, Value::Array(outcome)) = reply
            && let [Value::Int(0), Value::BulkString(holder), _] = outcome.as_slice()
        {
            let token = String::from_utf8_lossy(holder).into_owned();
            let release = ServerCommand::LeaseRelease { token };
            let _ = world
                .cluster
                .server_command(&process.host, to.host(), &release);
        }
    });
}

/// A wrong version of a decision.
pub struct Injected {
    /// What is wrong.
    pub name: &'static str,
    /// Returns the charm with this fault.
    pub wrong: fn() -> Wrong,
    /// A run in which the fault does harm.
    script: &'static str,
    /// The oracles that may find it first.
    breaks: &'static [&'static str],
}

/// All wrong versions.
pub const INJECTED: &[Injected] = &[
    Injected {
        name: "grants the rolling-ops lock twice",
        wrong: || Wrong {
            duties: two_locks,
            ..Wrong::real()
        },
        script: "seed=1 units=3 juju=3.6
            60000 add-unit
            60000 add-unit
            60000 add-unit",
        breaks: &["lock"],
    },
    Injected {
        name: "raises the quorum before the new Sentinel is known",
        wrong: || with_plan(early_quorum),
        script: "seed=1 units=3 juju=3.6
            10000 add-unit",
        breaks: &["quorum"],
    },
    Injected {
        name: "resets all Sentinels at once",
        wrong: || Wrong {
            commands: Commands::ResetAll,
            ..Wrong::real()
        },
        script: "seed=8 units=3 juju=4.0
            10000 add-unit
            90000 remove-unit 1",
        breaks: &["reset"],
    },
    Injected {
        name: "takes the lease from another holder",
        wrong: || Wrong {
            commands: Commands::StealLease,
            ..Wrong::real()
        },
        script: "seed=2 units=5 juju=3.6
            60000 remove-unit 0
            60000 remove-unit 1",
        breaks: &["lease"],
    },
    Injected {
        name: "treats a unit as a member before the Sentinels know it",
        wrong: || with_plan(joined_early),
        script: "seed=17 units=3 juju=3.6",
        breaks: &["joined"],
    },
    Injected {
        name: "switches over to a unit that is also departing",
        wrong: || with_plan(to_a_departing_unit),
        script: "seed=2 units=3 juju=3.6
            60000 remove-unit 0
            60000 remove-unit 1",
        breaks: &["permit"],
    },
    Injected {
        name: "skips the pre-start check",
        wrong: || Wrong {
            plan_start: no_pre_start,
            ..with_plan(no_pre_start)
        },
        script: "seed=2 units=3 juju=3.6
            60000 lose-disk 0 1000",
        breaks: &["O7"],
    },
    Injected {
        name: "never sets the write fence",
        wrong: || with_plan(no_fence),
        script: "seed=1 units=3 juju=3.6
            60000 cut-off 0 20000",
        breaks: &["unsettled", "O1", "O2"],
    },
    Injected {
        name: "doesn't lower the write fence when it departs",
        wrong: || with_plan(late_fence),
        script: "seed=1 units=3 juju=3.6
            58000 agent-away 2 40000
            60000 remove-unit 0
            60000 remove-unit 1",
        breaks: &["O5"],
    },
    Injected {
        name: "promotes without pausing writes",
        wrong: || Wrong {
            commands: Commands::BlindSwitchover,
            ..Wrong::real()
        },
        script: "seed=6 units=3 juju=3.6
            60000 remove-unit 0",
        breaks: &["O1", "O6"],
    },
    Injected {
        name: "counts only the units that answer",
        wrong: || Wrong {
            plan: |seen| planner::plan(&living(seen)),
            duties: |seen| planner::duties(&living(seen)),
            ..Wrong::real()
        },
        script: "seed=2 units=3 juju=3.6
            60000 cut-off 0 30000",
        breaks: &["O1"],
    },
    Injected {
        name: "departs without a switchover",
        wrong: || with_plan(leaves_at_once),
        script: "seed=2 units=3 juju=3.6
            60000 remove-unit 0",
        breaks: &["O5"],
    },
    Injected {
        name: "removes the last copy of the data",
        wrong: || Wrong {
            plan: last_copy_leaves,
            // The leader does not record where the data is, either.
            duties: |seen| {
                let mut steps = planner::duties(seen);
                steps.retain(|step| !matches!(step, Step::NoteCopy(_)));
                steps
            },
            ..Wrong::real()
        },
        script: "seed=1 units=1 juju=3.6
            60000 add-unit
            60000 remove-unit 0",
        breaks: &["O1"],
    },
    Injected {
        name: "gives Sentinels no users of clients",
        wrong: || with_commands(Commands::NoClientOnSentinels),
        script: "seed=1 units=3 juju=3.6
            60000 relate 0",
        breaks: &["client"],
    },
    Injected {
        name: "deletes no user",
        wrong: || with_commands(Commands::KeepUsers),
        script: "seed=1 units=3 juju=3.6
            50000 relate 1
            70000 remove-relation 1",
        breaks: &["revoked"],
    },
    Injected {
        name: "keeps the old password for replication",
        wrong: || with_commands(Commands::KeepReplicationPassword),
        script: "seed=1 units=3 juju=3.6
            60000 change-passwords 63",
        breaks: &["passwords"],
    },
];

fn with_commands(commands: Commands) -> Wrong {
    Wrong {
        commands,
        ..Wrong::real()
    }
}

fn with_plan(plan: fn(&Observation) -> Plan) -> Wrong {
    Wrong {
        plan,
        ..Wrong::real()
    }
}

fn acts(steps: Vec<Step>) -> Plan {
    Plan::Act {
        steps,
        why: "injected fault".to_owned(),
    }
}

/// Grants the rolling-ops lock to any unit that requests it, even if another one holds it.
fn two_locks(seen: &Observation) -> Vec<Step> {
    let claims: BTreeMap<UnitName, Claim> = seen
        .units
        .iter()
        .map(|(name, unit)| {
            let claim = Claim {
                request: unit.data.lock.clone(),
                dying: unit.dying,
            };
            (name.clone(), claim)
        })
        .collect();
    let mut steps = planner::duties(seen);
    steps.retain(|step| !matches!(step, Step::GrantLock(_)));
    let wanted = lock::next_grant(None, &claims);
    let bootstrapped = seen
        .app_wanted
        .bootstrap
        .as_ref()
        .is_some_and(|bootstrap| bootstrap.done);
    if !bootstrapped {
        return planner::duties(seen);
    }
    if seen.leader && wanted != seen.app_wanted.lock {
        steps.push(Step::GrantLock(wanted));
    }
    steps
}

/// Returns the charm's plan with its steps changed.
fn changed(seen: &Observation, change: impl FnOnce(&mut Vec<Step>)) -> Plan {
    let mut plan = planner::plan(seen);
    if let Plan::Act { steps, .. }
    | Plan::ActAndPoll { steps, .. }
    | Plan::ActAndWait { steps, .. } = &mut plan
    {
        change(steps);
    }
    plan
}

fn early_quorum(seen: &Observation) -> Plan {
    changed(seen, |steps| {
        let follows = |step: &Step| {
            matches!(
                step,
                Step::StartServer {
                    follow: Some(_),
                    ..
                }
            )
        };
        if seen.mine().data.state == UnitState::New && steps.iter().any(follows) {
            let on = seen.members();
            let quorum = sentinel_quorum(on.len() + 1);
            steps.insert(0, Step::SetQuorum { on, quorum });
        }
    })
}

fn joined_early(seen: &Observation) -> Plan {
    let plan = planner::plan(seen);
    if seen.mine().data.state == UnitState::New
        && matches!(plan.reason(), Some(Reason::Discovery { .. }))
    {
        return acts(vec![
            Step::SetState(UnitState::Member),
            Step::RecordPosition,
            Step::ReleaseLock,
            Step::ReleaseLease,
        ]);
    }
    plan
}

fn to_a_departing_unit(seen: &Observation) -> Plan {
    let mut blind = seen.clone();
    for (name, unit) in &mut blind.units {
        if *name != seen.me {
            unit.dying = false;
        }
    }
    planner::plan(&blind)
}

/// Starts a unit that was the primary as a primary again, whatever the others report.
fn no_pre_start(seen: &Observation) -> Plan {
    let was_primary = seen
        .mine()
        .data
        .position
        .as_ref()
        .is_some_and(|position| position.primary);
    let member = seen.mine().data.state == UnitState::Member;
    let stopped = seen.local.server == observation::Process::Stopped;
    if seen.intent == Intent::Reconcile
        && member
        && stopped
        && was_primary
        && seen.serving().is_empty()
    {
        return acts(vec![Step::StartServer {
            follow: None,
            min_replicas: 0,
            load: planner::Load::Latest,
        }]);
    }
    planner::plan(seen)
}

fn no_fence(seen: &Observation) -> Plan {
    let mut plan = planner::plan(&without_fence(seen));
    if let Plan::Act { steps, .. } = &mut plan {
        steps.retain(|step| !matches!(step, Step::SetMinReplicas { .. }));
        for step in steps.iter_mut() {
            if let Step::StartServer { min_replicas, .. } = step {
                *min_replicas = 0;
            }
        }
        if steps.is_empty() {
            return Plan::Done;
        }
    }
    plan
}

/// Does not lower the write fence when a unit departs. The remaining units have to correct it.
fn late_fence(seen: &Observation) -> Plan {
    if seen.intent == Intent::Leave {
        return planner::plan(&without_fence(seen));
    }
    planner::plan(seen)
}

/// Hides the write fences of the servers.
fn without_fence(seen: &Observation) -> Observation {
    let mut blind = seen.clone();
    for server in blind.servers.values_mut() {
        if let Seen::Known(server) = server {
            server.min_replicas = None;
        }
    }
    blind
}

/// Shows only the units whose processes answer.
fn living(seen: &Observation) -> Observation {
    let mut living = seen.clone();
    living.units.retain(|name, unit| {
        *name == seen.me
            || unit.data.state != UnitState::Member
            || seen.server(name).is_some()
            || seen.sentinel(name).is_some()
    });
    living
}

fn leaves_at_once(seen: &Observation) -> Plan {
    if seen.intent == Intent::Leave && seen.local.server == observation::Process::Running {
        return acts(vec![Step::StopSentinel, Step::StopServer]);
    }
    planner::plan(seen)
}

fn last_copy_leaves(seen: &Observation) -> Plan {
    match planner::plan(seen) {
        Plan::Poll(Reason::LastCopy(_)) | Plan::Refuse(Reason::LastCopy(_)) => {
            let stopped = seen.local.server == observation::Process::Stopped;
            if stopped {
                acts(vec![Step::SetState(UnitState::Left)])
            } else {
                acts(vec![Step::StopSentinel, Step::StopServer])
            }
        }
        // The unit does not bring the copy back, either.
        plan if seen.intent == Intent::Leave
            && plan.steps().iter().any(|step| {
                matches!(step, Step::StartServer { .. } | Step::StartSentinel { .. })
            }) =>
        {
            acts(vec![Step::SetState(UnitState::Left)])
        }
        plan => plan,
    }
}

/// Searches for a run in which a wrong version does harm, and reduces its script.
pub fn search(name: &str, from: u64, count: u64) {
    let injected = INJECTED.iter().find(|injected| injected.name == name);
    let injected = injected.unwrap_or_else(|| panic!("there is no injected fault {name:?}"));
    for seed in from..from + count {
        // A given script is run with different seeds.
        let script = match std::env::var("SIMULATE_SCRIPT") {
            Ok(path) => {
                let text = std::fs::read_to_string(path).unwrap();
                Script {
                    seed,
                    ..text.parse().unwrap()
                }
            }
            Err(_) => generate::script(seed),
        };
        let wrong = (injected.wrong)();
        if crate::number("SIMULATE_KEEP").is_some() {
            let outcome = run::play(&script, wrong, true, 0);
            println!("{}\n{:?}", outcome.text.join("\n"), outcome.violations);
            return;
        }
        let found = run::play(&script, wrong, false, 0).violations;
        if !found.is_empty()
            && run::play(&script, Wrong::real(), false, 0)
                .violations
                .is_empty()
        {
            let (script, what) = shrink::shrink(&script, wrong);
            println!("{name}: seed {seed}, {what}\n{script}");
            return;
        }
    }
    println!("{name}: not found in {count} seeds from {from}");
}

#[test]
fn every_injected_fault_is_found() {
    if let Ok(name) = std::env::var("SIMULATE_INJECTED") {
        let number = |name: &str, or| crate::number(name).unwrap_or(or);
        for injected in INJECTED
            .iter()
            .filter(|injected| name == "all" || name == injected.name)
        {
            search(
                injected.name,
                number("SIMULATE_FROM", 1),
                number("SIMULATE_SEEDS", 300),
            );
        }
        return;
    }
    let next = AtomicUsize::new(0);
    let missed = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(|| {
                while let Some(injected) = INJECTED.get(next.fetch_add(1, Ordering::Relaxed)) {
                    match injected.found() {
                        Ok(how) => println!("{}: {how}", injected.name),
                        Err(why) => missed
                            .lock()
                            .unwrap()
                            .push(format!("{}: {why}", injected.name)),
                    }
                }
            });
        }
    });
    let missed = missed.into_inner().unwrap();
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}

impl Injected {
    /// Runs the script with the fault and without it. Returns how the fault was found.
    fn found(&self) -> Result<String, String> {
        let script: Script = self.script.parse().unwrap();
        let wrong = run::play(&script, (self.wrong)(), false, 0).violations;
        let violation = wrong.first().ok_or("not found")?;
        if !self.breaks.contains(&violation.oracle) {
            return Err(format!("found by {violation:?}"));
        }
        let right = run::play(&script, Wrong::real(), false, 0).violations;
        if let Some(violation) = right.first() {
            return Err(format!("the charm itself fails, {violation:?}\n{script}"));
        }
        Ok(format!("{} ({})", violation.oracle, violation.what))
    }
}
