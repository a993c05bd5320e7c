//! Creates, evicts and replaces pods.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use rustix::process::Signal;

use crate::limits::{AGENT_UNCHECKED, POD_POLL, POD_READY_TIMEOUT};

use super::super::model::{Life, Machine, Model};
use super::super::network::next_free;
use super::super::resolver::{Flight, Hook, Kind, Step};
use super::super::state::{Engine, State};
use super::super::{agent, hooks, processes, tasks};
use super::{Pod, cluster_up, readiness, watch};

/// Returns a unit's pod.
fn pod_of(engine: &Engine, name: &str) -> Result<Pod> {
    let state = engine.lock();
    Pod::of(&engine.paths, &state.model, name).with_context(|| format!("unit {name:?} not found"))
}

/// Takes the next address of the pods' network, none that a pod has now.
fn take_address(model: &mut Model) -> Result<Ipv4Addr> {
    let mut next = model.next_pod;
    let used = |host| {
        let address = Some(model.pod_address(host));
        model.units.values().any(|unit| unit.address == address)
    };
    let host = next_free(&mut next, used)
        .context("cannot find a free address for a pod; the model's network is full")?;
    model.next_pod = next;
    Ok(model.pod_address(host))
}

/// Creates a unit's pod, or finds it; returns its address.
///
/// # Errors
///
/// If it cannot be made.
pub fn come_up(engine: &Arc<Engine>, name: &str) -> Result<Ipv4Addr> {
    cluster_up(engine)?;
    watch::start(engine, name);
    let pod = pod_of(engine, name)?;
    if let Some(address) = pod.address() {
        return Ok(address);
    }
    let began = {
        let state = engine.lock();
        let unit = state.model.units.get(name);
        unit.is_some_and(|unit| unit.local.installed || unit.address.is_some())
    };
    // The pod ended while no engine ran.
    if began {
        renew(engine, name)
    } else {
        make(engine, name)
    }
}

/// Creates a pod under another address than before.
fn make(engine: &Arc<Engine>, name: &str) -> Result<Ipv4Addr> {
    cluster_up(engine)?;
    let (pod, address) = {
        let mut state = engine.lock();
        let address = take_address(&mut state.model)?;
        engine.save(&state);
        let pod = Pod::of(&engine.paths, &state.model, name);
        (
            pod.with_context(|| format!("unit {name:?} not found"))?,
            address,
        )
    };
    pod.make(&engine.program, address)?;
    let mut state = engine.lock();
    state.set_address(name, address);
    let first_hook = deadline(state.model.settings.start_delay_seconds);
    state.delayed.insert(name.to_owned(), first_hook);
    let checked = first_hook.max(Instant::now() + AGENT_UNCHECKED);
    state.unchecked.insert(name.to_owned(), checked);
    engine.save(&state);
    Ok(address)
}

/// Recreates a unit's pod with another address, and deploys the charm again.
///
/// # Errors
///
/// If the pod cannot be created or the charm's files cannot be copied.
pub fn renew(engine: &Arc<Engine>, name: &str) -> Result<Ipv4Addr> {
    {
        let mut state = engine.lock();
        hooks::restart_agent(engine, &mut state, name);
        tasks::interrupt(&mut state.model, name);
        forget(&mut state, name);
        engine.save(&state);
    }
    let address = make(engine, name)?;
    agent::place_anew(engine, name)?;
    let mut state = engine.lock();
    state.leaving.remove(name);
    if let Some(unit) = state.model.units.get_mut(name) {
        unit.state = Machine::Up;
        unit.cut = false;
        unit.local.rebooted = unit.local.started;
        if unit.local.installed && unit.local.flight.is_none() {
            // A hook that was in progress is retried first. Only then does a hook announce the new charm directory.
            unit.local.flight = Some(Flight {
                hook: Hook::plain(Kind::UpgradeCharm),
                step: Step::Queued,
                process: None,
            });
        }
    }
    engine.save(&state);
    Ok(address)
}

/// Discards what a unit's agent only has in memory.
fn forget(state: &mut State, name: &str) {
    state.caches.remove(name);
    state.workload.remove(name);
    state.unchecked.remove(name);
    state.boots.retain(|(unit, _), _| unit != name);
}

/// Ends pods, all at the same time, and recreates them if `returns` is set.
///
/// With `grace` like a cluster: all containers get SIGTERM while the charm runs `stop`, and the
/// pod ends when all are done or the grace period is over. Otherwise they are killed at once.
///
/// # Errors
///
/// If a unit does not exist, or a pod cannot be ended or created. The message names all of them.
pub fn evict(
    engine: &Arc<Engine>,
    names: &[String],
    grace: bool,
    returns: bool,
) -> Result<(), String> {
    for name in names {
        pod_of(engine, name).map_err(|error| format!("{error:#}"))?;
    }
    let threads: Vec<_> = names
        .iter()
        .map(|name| {
            let (engine, name) = (Arc::clone(engine), name.clone());
            std::thread::spawn(move || {
                end(&engine, &name, grace)?;
                if returns {
                    renew(&engine, &name)?;
                }
                anyhow::Ok(())
            })
        })
        .collect();
    let failed: Vec<String> = threads
        .into_iter()
        .zip(names)
        .filter_map(|(thread, name)| match thread.join() {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(format!("cannot bring the pod of {name} back: {error:#}")),
            Err(_) => Some(format!("cannot bring the pod of {name} back")),
        })
        .collect();
    if failed.is_empty() {
        Ok(())
    } else {
        Err(failed.join("; "))
    }
}

fn end(engine: &Arc<Engine>, name: &str, grace: bool) -> Result<()> {
    let pod = pod_of(engine, name)?;
    if grace {
        let until = {
            let mut state = engine.lock();
            let grace = state.model.settings.grace_seconds;
            state.leaving.insert(name.to_owned());
            let next_hook = deadline(state.model.settings.stop_delay_seconds);
            state.delayed.insert(name.to_owned(), next_hook);
            interrupt_hook(&state, name);
            engine.wake();
            deadline(grace)
        };
        ask_to_end(&pod);
        wait_for_stop(engine, name, until);
        wait_for_end(&pod, until);
    }
    {
        let mut state = engine.lock();
        if let Some(unit) = state.model.units.get_mut(name) {
            unit.state = Machine::Down;
            unit.boot += 1;
            // Its name does not resolve until the pod exists again.
            unit.address = None;
        }
        engine.save(&state);
    }
    pod.end()
}

/// Ends the hook that a unit runs, as the SIGTERM for its agent does. The agent runs it again.
fn interrupt_hook(state: &State, name: &str) {
    let flight = state
        .model
        .units
        .get(name)
        .and_then(|it| it.local.flight.as_ref());
    if let Some((pid, since)) = flight.and_then(|flight| flight.process)
        && processes::started(pid) == Some(since)
    {
        processes::signal_group(pid, Signal::TERM);
    }
}

/// Returns the moment some seconds from now.
fn deadline(seconds: f64) -> Instant {
    let wait = Duration::try_from_secs_f64(seconds.clamp(0.0, 3600.0)).unwrap_or_default();
    Instant::now() + wait
}

/// Sends SIGTERM to the first processes of the workload containers.
fn ask_to_end(pod: &Pod) {
    for container in pod.workloads() {
        if let Some(first) = pod.first(container) {
            processes::signal(first, Signal::TERM);
        }
    }
}

/// Waits until the workload containers have ended.
fn wait_for_end(pod: &Pod, until: Instant) {
    while Instant::now() < until && pod.workloads().any(|one| pod.first(one).is_some()) {
        std::thread::sleep(POD_POLL);
    }
}

/// Waits until a unit's agent has run the hooks that belong to the end of its pod.
fn wait_for_stop(engine: &Engine, name: &str, until: Instant) {
    while Instant::now() < until {
        let state = engine.lock();
        let Some(unit) = state.model.units.get(name) else {
            return;
        };
        let runs = unit.agent.current == "executing";
        let failed = unit
            .local
            .flight
            .as_ref()
            .is_some_and(|it| it.step == Step::Pending);
        let stopped = unit.local.stopped || !unit.local.started || failed;
        if !runs && stopped && unit.life == Life::Alive {
            return;
        }
        drop(state);
        std::thread::sleep(POD_POLL);
    }
}

/// Ends a pod that does not come back: first gently, then at once.
///
/// # Errors
///
/// If processes would not end.
pub fn terminate(pod: &Pod, grace_seconds: f64) -> Result<()> {
    ask_to_end(pod);
    wait_for_end(pod, deadline(grace_seconds));
    pod.end()
}

/// Ends a container at once; it is started again as after a crash.
///
/// # Errors
///
/// If there is no such container, or it does not run.
pub fn restart_container(engine: &Arc<Engine>, name: &str, container: &str) -> Result<(), String> {
    let pod = pod_of(engine, name).map_err(|error| format!("{error:#}"))?;
    let first = pod
        .first(container)
        .ok_or_else(|| format!("container {container:?} of {name} does not run"))?;
    processes::signal(first, Signal::KILL);
    let until = deadline(crate::limits::POD_END_TIMEOUT.as_secs_f64());
    while pod.first(container) == Some(first) {
        if Instant::now() > until {
            return Err(format!("cannot end container {container:?} of {name}"));
        }
        std::thread::sleep(crate::limits::COMMAND_POLL);
    }
    Ok(())
}

/// Starts a unit's agent again: what it kept in memory is gone, and in a pod `start` runs again.
///
/// # Errors
///
/// If there is no such unit.
pub fn restart_agent(engine: &Arc<Engine>, name: &str) -> Result<(), String> {
    let mut state = engine.lock();
    if !state.model.units.contains_key(name) {
        return Err(format!("unit {name:?} not found"));
    }
    hooks::restart_agent(engine, &mut state, name);
    tasks::interrupt(&mut state.model, name);
    forget(&mut state, name);
    let pods = state.model.settings.has_pods();
    if let Some(unit) = state.model.units.get_mut(name) {
        unit.boot += 1;
        unit.local.rebooted |= pods && unit.local.started;
    }
    engine.save(&state);
    Ok(())
}

/// Continues the replacements that an earlier engine had begun.
pub fn roll_all(engine: &Arc<Engine>) {
    let names: Vec<String> = {
        let state = engine.lock();
        if !state.model.settings.has_pods() {
            return;
        }
        state.model.applications.keys().cloned().collect()
    };
    for name in names {
        roll(engine, &name);
    }
}

/// Replaces the pods of an application that have an old revision of the charm, one after the
/// other. The one with the highest number is first, and each has to be ready before the next one.
pub fn roll(engine: &Arc<Engine>, application: &str) {
    let (engine, application) = (Arc::clone(engine), application.to_owned());
    std::thread::spawn(move || {
        while let Some(name) = next_old(&engine, &application) {
            let told = evict(&engine, std::slice::from_ref(&name), true, true)
                .and_then(|()| ready(&engine, &name).map_err(|error| format!("{error:#}")));
            if let Err(text) = told {
                engine.log.write(&name, "ERROR", "juju.provisioner", &text);
                return;
            }
        }
    });
}

/// Returns the unit of highest number whose pod has another revision of the charm.
fn next_old(engine: &Engine, application: &str) -> Option<String> {
    let state = engine.lock();
    if state.ending || !state.model.settings.rolling_update {
        return None;
    }
    let revision = state.model.applications.get(application)?.revision;
    let old = state
        .model
        .units_of(application)
        .into_iter()
        .rev()
        .find(|unit| {
            unit.life == Life::Alive
                && unit.address.is_some()
                && unit.local.charm_revision != revision
        });
    old.map(|unit| unit.name.clone())
}

/// Waits until a pod is ready.
fn ready(engine: &Engine, name: &str) -> Result<()> {
    let until = Instant::now() + POD_READY_TIMEOUT;
    loop {
        {
            let state = engine.lock();
            if state.ending || !state.model.units.contains_key(name) {
                return Ok(());
            }
        }
        let Some(why) = readiness::why_unready(engine, name) else {
            return Ok(());
        };
        if Instant::now() >= until {
            bail!("cannot go on with the refresh: the pod of {name} does not get ready: {why}");
        }
        std::thread::sleep(POD_POLL);
    }
}
