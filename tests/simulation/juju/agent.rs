//! A unit's agent: it runs one hook after another, commits the successful ones, and retries the failed ones.

use std::{cell::RefCell, rc::Rc};

use juju::Environment;
use planner::peer_data::{AppData, UnitData};
use serde_json::json;
use testkit::models::Millis;
use tokio::task::AbortHandle;

use super::{
    Attachment, Failed, Hook, Life, RelatedUnit, UPDATE_STATUS,
    relations::{self, ENDPOINT},
    secrets::{self, CHOSEN},
    tools::{RELATION, Staged, apply},
};
use crate::{
    losses,
    machine::{self, CHARM, STORAGE},
    oracles,
    process::{Process, Purpose},
    script::Variant,
    world::{Ctx, World},
};

/// The result of a run of the charm.
enum Ended {
    /// Exit status 0.
    Well,
    /// Another exit status, and the error.
    Failed(String),
    /// Killed from outside.
    Killed,
}

/// First pause after a failed hook.
const RETRY_MIN: Millis = 5_000;
/// Longest pause after a failed hook.
const RETRY_MAX: Millis = 300_000;

/// A running agent.
pub struct Agent {
    task: AbortHandle,
    hook: Rc<RefCell<Option<Rc<Process>>>>,
}

impl Agent {
    /// Ends the agent and its running hook.
    pub fn kill(&self) {
        if let Some(process) = &*self.hook.borrow() {
            process.kill();
        }
        self.task.abort();
    }
}

/// Starts the agent of a unit.
pub fn start(ctx: &Ctx, unit: u8) -> Agent {
    let hook = Rc::default();
    let run = run(ctx.clone(), unit, Rc::clone(&hook));
    Agent {
        task: machine::spawn_on(ctx, unit, run),
        hook,
    }
}

/// Runs the hooks of a unit until it is dead.
async fn run(ctx: Ctx, unit: u8, running: Rc<RefCell<Option<Rc<Process>>>>) {
    let bell = ctx.with(|world| world.juju.units[&unit].bell.clone());
    loop {
        let script_now = ctx.script_now();
        let (next, check_in) = ctx.with(|world| {
            let now = world.now;
            (
                world.juju.next_hook(unit, now, script_now),
                world.juju.next_check(unit, now, script_now),
            )
        });
        let Some(hook) = next else {
            if ctx.with(|world| world.juju.units[&unit].life >= Life::Dead) {
                return;
            }
            tokio::select! {
                biased;
                () = bell.notified() => {}
                () = ctx.reach(script_now + check_in.max(1)) => {}
            }
            continue;
        };
        // The time that the agent needs to start the hook.
        let latency = ctx.draw(20, 150);
        ctx.with(|world| {
            let now = world.now;
            if let Some(known) = world.juju.units.get_mut(&unit) {
                known.busy = Some((hook, now));
            }
        });
        ctx.sleep(latency).await;
        let callers = ctx.with(|world| begin(world, unit, hook));
        let process = Process::new(&ctx, unit, Purpose::Hook(hook));
        running.replace(Some(process.clone()));
        let dispatched = valkey_operator::dispatch::dispatch(environment(unit, hook, &ctx));
        let run = process.clone().run(Box::pin(dispatched));
        let ended = tokio::select! {
            biased;
            () = process.killed.notified() => Ended::Killed,
            ended = run => match ended {
                // The process may have been killed by its last action.
                _ if process.is_dead() => Ended::Killed,
                Ok(()) => Ended::Well,
                Err(error) => Ended::Failed(format!("{error:#}")),
            },
        };
        process.kill();
        let staged = process.staged.take();
        let status = ctx.with(|world| {
            let status = conclude(world, unit, hook, ended, &staged, ctx.script_now());
            world.wake_agents();
            status
        });
        for caller in callers {
            // The caller may be gone.
            let _ = caller.send(status);
        }
    }
}

/// Returns the environment variables that Juju sets for the charm.
pub fn environment(unit: u8, hook: Hook, ctx: &Ctx) -> Environment {
    let relation = |what: &str| format!("hooks/valkey-peers-relation-{what}");
    let simple = |name: &str| format!("hooks/{name}");
    let (path, remote) = match hook {
        Hook::StorageAttached => (simple("data-storage-attached"), None),
        Hook::StorageDetaching => (simple("data-storage-detaching"), None),
        Hook::Install => (simple("install"), None),
        Hook::RelationCreated => (relation("created"), None),
        Hook::LeaderElected => (simple("leader-elected"), None),
        Hook::ConfigChanged => (simple("config-changed"), None),
        Hook::Start => (simple("start"), None),
        Hook::Joined(other) => (relation("joined"), Some(other)),
        Hook::Changed(other) => (relation("changed"), Some(other)),
        Hook::AppChanged => (relation("changed"), None),
        Hook::Departed(other) => (relation("departed"), Some(other)),
        Hook::Client(_, stage) => (format!("hooks/{ENDPOINT}-relation-{}", stage.word()), None),
        Hook::SecretChanged => (simple("secret-changed"), None),
        Hook::UpdateStatus => (simple("update-status"), None),
        Hook::Stop => (simple("stop"), None),
        Hook::Remove => (simple("remove"), None),
        Hook::Exec => (simple("topology_changed"), None),
        Hook::Confirm(_) => ("actions/confirm-data-source".to_owned(), None),
    };
    let mut variables = vec![
        ("JUJU_UNIT_NAME", format!("valkey/{unit}")),
        ("JUJU_MODEL_NAME", "simulated".to_owned()),
        ("JUJU_MODEL_UUID", "model".to_owned()),
        ("JUJU_CHARM_DIR", CHARM.to_owned()),
        ("JUJU_DISPATCH_PATH", path),
        // Nothing may be installed on the machine that runs the simulation.
        ("VALKEY_OPERATOR_WORKLOAD", "process".to_owned()),
    ];
    match hook {
        Hook::StorageAttached | Hook::StorageDetaching => {
            let id = ctx.with(|world| world.storage_of(unit));
            variables.extend([
                ("JUJU_STORAGE_ID", id.unwrap_or_default()),
                ("JUJU_STORAGE_LOCATION", STORAGE.to_owned()),
            ]);
        }
        Hook::RelationCreated
        | Hook::Joined(_)
        | Hook::Changed(_)
        | Hook::AppChanged
        | Hook::Departed(_) => {
            let remote = remote.map(|other| format!("valkey/{other}"));
            variables.extend([
                ("JUJU_RELATION", "valkey-peers".to_owned()),
                ("JUJU_RELATION_ID", RELATION.to_owned()),
                ("JUJU_REMOTE_APP", "valkey".to_owned()),
                ("JUJU_REMOTE_UNIT", remote.unwrap_or_default()),
            ]);
        }
        Hook::Client(id, stage) => {
            variables.extend(ctx.with(|world| world.juju.relations[&id].variables(id, stage)));
        }
        Hook::SecretChanged => variables.push(("JUJU_SECRET_ID", CHOSEN.to_owned())),
        Hook::Confirm(_) => {
            variables.push(("JUJU_ACTION_NAME", "confirm-data-source".to_owned()));
        }
        _ => {}
    }
    let variables = variables
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value));
    Environment::from_vars(variables).expect("the environment is one of a hook")
}

/// Starts a hook. From here on, the charm reads the databag that the hook announces as it is now. Returns the callers
/// that wait for this run.
fn begin(world: &mut World, unit: u8, hook: Hook) -> Vec<tokio::sync::oneshot::Sender<i32>> {
    world.note_of(unit, 30, || format!("valkey/{unit} begins {hook:?}"));
    if hook == Hook::StorageDetaching {
        oracles::departure_begins(world, unit);
    }
    relations::hook_begins(&mut world.juju, unit, hook);
    if hook == Hook::SecretChanged {
        world.juju.announce_revision(unit);
    }
    let of = |world: &World, other: u8| {
        let known = &world.juju.units[&other];
        (known.bag.clone(), known.version)
    };
    let announced = match hook {
        Hook::Joined(other) | Hook::Changed(other) => Some((other, of(world, other))),
        _ => None,
    };
    let versions = (world.juju.app_version, world.juju.config_version);
    let Some(known) = world.juju.units.get_mut(&unit) else {
        return Vec::new();
    };
    known.begun_with = versions;
    match (hook, announced) {
        (Hook::Joined(_), Some((other, (cached, seen)))) => {
            let member = RelatedUnit {
                cached,
                seen,
                changed_due: true,
            };
            known.members.insert(other, member);
        }
        (Hook::Changed(_), Some((other, (cached, seen)))) => {
            if let Some(member) = known.members.get_mut(&other) {
                member.cached = cached;
                member.seen = seen;
            }
        }
        (Hook::Departed(other), _) => {
            known.members.remove(&other);
        }
        (Hook::RelationCreated, _) => known.entered = true,
        (Hook::Exec, _) => return std::mem::take(&mut known.exec),
        (Hook::Confirm(source), _) => {
            known.action = Some(json!({"unit": format!("valkey/{source}"), "empty": known.empty}));
            losses::order_begins(world, source);
        }
        _ => {}
    }
    Vec::new()
}

/// Processes the end of a run. Returns its exit status.
fn conclude(
    world: &mut World,
    unit: u8,
    hook: Hook,
    ended: Ended,
    staged: &Staged,
    script_now: Millis,
) -> i32 {
    let now = world.now;
    let begun = world.juju.units[&unit].busy.map_or(now, |(_, at)| at);
    world.oracles.hook_took(unit, hook, begun, now);
    let is_action = matches!(hook, Hook::Confirm(_));
    if let Some(known) = world.juju.units.get_mut(&unit) {
        known.busy = None;
        if is_action {
            known.confirm = None;
            known.action = None;
        }
    }
    if let Ended::Failed(why) = &ended {
        oracles::hook_failed(world, unit, hook, why);
    }
    let (well, why) = match ended {
        Ended::Well => commit(world, unit, staged),
        // Juju commits the changes of such a run, whatever its exit status.
        Ended::Failed(why) if hook == Hook::Exec => {
            commit(world, unit, staged);
            (false, why)
        }
        Ended::Failed(why) => (false, why),
        Ended::Killed => {
            world.note_of(unit, 31, || format!("valkey/{unit} {hook:?} killed"));
            if hook != Hook::Exec
                && !is_action
                && let Some(known) = world.juju.units.get_mut(&unit)
            {
                // Juju simply queues a killed hook again.
                known.failed = Some(Failed {
                    hook,
                    until: now,
                    pause: RETRY_MIN,
                });
            }
            return 137;
        }
    };
    if hook == Hook::Exec {
        world.note_of(unit, 32, || format!("valkey/{unit} Exec ends {why}"));
        oracles::hook_ended(world, unit, hook, &why);
        return i32::from(!well);
    }
    if is_action {
        let failed = staged.failed.clone();
        if let Some(known) = world.juju.units.get_mut(&unit) {
            // If the charm reports that there is no data, the next action allows an empty start.
            known.empty = failed.is_some() && !known.empty;
        }
        if well && failed.is_none() {
            losses::order_accepted(world);
        }
        world.note_of(unit, 36, || {
            format!("valkey/{unit} action ends {why} {failed:?}")
        });
        return i32::from(!well);
    }
    oracles::hook_ended(world, unit, hook, &why);
    if well {
        world.note_of(unit, 33, || format!("valkey/{unit} commits {hook:?}"));
        take_effect(world, unit, hook, script_now);
    } else {
        world.note_of(unit, 34, || format!("valkey/{unit} {hook:?} fails: {why}"));
        if let Some(known) = world.juju.units.get_mut(&unit) {
            let pause = known
                .failed
                .map_or(RETRY_MIN, |failed| (failed.pause * 2).min(RETRY_MAX));
            known.failed = Some(Failed {
                hook,
                until: now + pause,
                pause,
            });
        }
    }
    i32::from(!well)
}

/// Makes the changes of a run visible to all units at the same time.
fn commit(world: &mut World, unit: u8, staged: &Staged) -> (bool, String) {
    let of_leader =
        !staged.app.is_empty() || !staged.answers.is_empty() || staged.secrets.changes_any();
    if of_leader && !world.juju.is_leader(unit) {
        return (
            false,
            "the leadership was lost before the commit".to_owned(),
        );
    }
    if let Some(why) = relations::refusal(&world.juju, staged) {
        return (false, why);
    }
    secrets::commit(&mut world.juju, unit, &staged.secrets);
    relations::commit(world, staged);
    if let Some(known) = world.juju.units.get_mut(&unit) {
        let before = known.bag.clone();
        apply(&mut known.bag, &staged.unit);
        if known.bag != before {
            known.version += 1;
            known.data = UnitData::from_databag(&known.bag).0;
        }
    }
    let before = world.juju.app_bag.clone();
    apply(&mut world.juju.app_bag, &staged.app);
    if world.juju.app_bag != before {
        world.juju.app_version += 1;
        world.juju.app = AppData::from_databag(&world.juju.app_bag).0;
        let app = world.juju.app.clone();
        world.note_of(unit, 35, || {
            format!(
                "application: bootstrap {:?} lock {:?}",
                app.bootstrap.as_ref().map(|bootstrap| (
                    bootstrap.unit.to_string(),
                    bootstrap.reason,
                    bootstrap.done
                )),
                app.lock
            )
        });
    }
    (true, String::new())
}

fn take_effect(world: &mut World, unit: u8, hook: Hook, script_now: Millis) {
    let now = world.now;
    let pause = match world.juju.variant {
        Variant::Juju36 => world.rng.u64(100..2_000),
        Variant::Juju40 | Variant::Silent => world.rng.u64(500..10_000),
    };
    relations::hook_succeeded(&mut world.juju, unit, hook);
    let Some(known) = world.juju.units.get_mut(&unit) else {
        return;
    };
    known.failed = None;
    match hook {
        Hook::StorageAttached => known.storage = Attachment::Attached,
        Hook::StorageDetaching => known.storage = Attachment::None,
        Hook::Install => known.installed = true,
        Hook::RelationCreated => known.created = true,
        Hook::LeaderElected => known.notified_leader = true,
        Hook::ConfigChanged => known.config_seen = known.begun_with.1,
        Hook::Start => {
            known.started = true;
            known.rebooted = false;
        }
        Hook::Changed(other) => {
            if let Some(member) = known.members.get_mut(&other) {
                member.changed_due = false;
            }
        }
        Hook::AppChanged => known.app_seen = known.begun_with.0,
        Hook::UpdateStatus => known.update_at = script_now + UPDATE_STATUS,
        Hook::Stop => known.stopped = true,
        Hook::Remove => {
            known.life = Life::Dead;
        }
        Hook::Joined(_)
        | Hook::Departed(_)
        | Hook::Client(..)
        | Hook::SecretChanged
        | Hook::Exec
        | Hook::Confirm(_) => {}
    }
    match hook {
        Hook::StorageDetaching => crate::faults::shelve(world, unit),
        Hook::Remove => {
            let at = now + pause;
            world.delete_later(unit, at);
        }
        _ => {}
    }
}
