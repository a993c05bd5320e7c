//! Notices that units lost their processes while no engine ran, as in a reboot of this machine.

use super::model::Machine;
use super::processes;
use super::removal::unit_marks;
use super::state::{Engine, State};

/// Returns a text that changes when this machine starts again.
///
/// A container shares the kernel's boot id, so the start of the first process is a part of it.
fn host_boot() -> String {
    let kernel = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    format!(
        "{} {}",
        kernel.trim(),
        processes::started(1).unwrap_or_default()
    )
}

/// Records one of the processes that a unit's charm has left running, if there is any.
pub fn record_workload(engine: &Engine, name: &str) {
    let (marks, known) = {
        let model = &engine.lock().model;
        match model.units.get(name) {
            Some(unit) if !model.settings.has_machines() => {
                (unit_marks(engine, model, name), unit.process)
            }
            _ => return,
        }
    };
    // Searching all processes takes milliseconds, which most hooks are spared.
    if known.is_some_and(|(pid, since)| processes::started(pid) == Some(since)) {
        return;
    }
    let mut running = processes::marked(&marks).into_iter();
    let found = running.find_map(|pid| Some((pid, processes::started(pid)?)));
    let mut state = engine.lock();
    if found != known
        && let Some(unit) = state.model.units.get_mut(name)
    {
        unit.process = found;
        engine.save(&state);
    }
}

/// Queues `start` for the units that have lost all their processes. Runs when an engine begins.
pub fn recover(engine: &Engine, state: &mut State) {
    let model = &mut state.model;
    let now = host_boot();
    let rebooted = model
        .host_boot
        .as_ref()
        .is_some_and(|before| *before != now);
    model.host_boot = Some(now);
    let names: Vec<String> = model.units.keys().cloned().collect();
    for name in names {
        let marks = unit_marks(engine, model, &name);
        let Some(unit) = model.units.get_mut(&name) else {
            continue;
        };
        // The rules of the packet filter don't survive a reboot.
        unit.cut &= !rebooted;
        let lost = rebooted || (unit.process.is_some() && processes::marked(&marks).is_empty());
        // A killed unit stays down until the user reboots it.
        if !lost || unit.state == Machine::Down {
            continue;
        }
        unit.state = Machine::Up;
        unit.process = None;
        unit.local.rebooted = unit.local.started;
        unit.rebooting_since = unit.local.started.then(jiff::Timestamp::now);
        engine.log.write(
            &name,
            "INFO",
            "juju.worker.uniter",
            "all processes of the unit have ended; starting it as after a reboot",
        );
    }
}
