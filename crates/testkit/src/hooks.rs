//! Signals, commands in the context of a unit, and checks of its status.

use std::path::PathBuf;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::model::{A_UNIT, Model, Unit};

/// Sends a signal to a process that must exist.
pub fn signal(process: i32, what: Signal) {
    let process = Pid::from_raw(process).expect("a process id");
    kill_process(process, what).expect("cannot send a signal");
}

/// Kills a process.
pub fn kill(process: i32) {
    signal(process, Signal::KILL);
}

/// Runs a shell command in the context of a unit.
pub fn exec(model: &Model, unit: &str, text: &str) -> String {
    model.juju(&["exec", "--unit", unit, "--", text])
}

/// Creates `file`, and keeps the unit from running hooks until somebody deletes it, for two minutes at most.
pub fn hold(model: &Model, unit: &str, file: &std::path::Path) {
    let file = file.display();
    let wait = format!(
        "touch '{file}'; for _ in $(seq 1200); do [ -e '{file}' ] || break; sleep 0.1; done"
    );
    exec(model, unit, &wait);
}

/// Waits until [`hold`] has created its `file`.
pub fn await_held(model: &Model, file: &std::path::Path) {
    model.wait_until("the unit's hooks are held", A_UNIT, || {
        file.exists().then_some(()).ok_or("they are not".to_owned())
    });
}

/// Runs the unit's `update-status` hook.
pub fn hook(model: &Model, unit: &str) {
    exec(
        model,
        unit,
        "JUJU_DISPATCH_PATH=hooks/update-status \"$JUJU_CHARM_DIR/dispatch\"",
    );
}

/// Writes to a unit's databag, or to the application's databag with `--app`.
pub fn relation_set(model: &Model, unit: &str, arguments: &str) {
    exec(
        model,
        unit,
        &format!("relation-set -r $(relation-ids valkey-peers) {arguments}"),
    );
}

/// Reads a databag from the point of view of a unit.
pub fn relation_get(model: &Model, unit: &str, whose: &str) -> Value {
    let text = exec(
        model,
        unit,
        &format!("relation-get --format json -r $(relation-ids valkey-peers) {whose}"),
    );
    let json = text
        .lines()
        .find(|line| line.starts_with('{'))
        .unwrap_or_else(|| panic!("no databag: {text}"));
    serde_json::from_str(json).expect("a databag is JSON")
}

/// Waits until a unit is not `active`, and its message contains all `words`.
pub fn says(model: &Model, unit: &str, words: &[&str]) -> Unit {
    model.wait_until(
        &format!("the status of {unit} contains {words:?}"),
        A_UNIT,
        || {
            let mut units = model.units().into_iter();
            let unit = units
                .find(|other| other.name == unit)
                .ok_or("it has no address yet")?;
            let matches_words = ["blocked", "waiting", "maintenance"]
                .contains(&unit.workload.as_str())
                && words.iter().all(|word| unit.message.contains(word));
            if matches_words {
                Ok(unit)
            } else {
                Err(format!("{}: {}", unit.workload, unit.message))
            }
        },
    )
}

/// Waits until a unit is `active`, and its message contains a note.
pub fn notes(model: &Model, unit: &str, note: &str) {
    model.wait_until(
        &format!("{unit} is active and notes {note:?}"),
        A_UNIT,
        || {
            let unit = model.unit(unit);
            let has_it = unit.workload == "active" && unit.message.contains(note);
            has_it
                .then_some(())
                .ok_or(format!("{}: {}", unit.workload, unit.message))
        },
    );
}

/// Waits until a unit has no more hooks to run.
pub fn rests(model: &Model, unit: &str) {
    model.wait_until(&format!("{unit} is idle"), A_UNIT, || {
        let agent = model.unit(unit).agent;
        (agent == "idle").then_some(()).ok_or(agent)
    });
}

/// Returns the name of the leader.
pub fn leader(model: &Model) -> String {
    model
        .units()
        .into_iter()
        .find(|unit| unit.leader)
        .expect("a leader")
        .name
}

/// Returns the directory of a unit's agent.
pub fn agent(model: &Model, unit: &str) -> PathBuf {
    let tag = format!("unit-{}", unit.replace('/', "-"));
    model.state().join("agents").join(tag)
}

/// Returns the process ids of all servers.
pub fn server_processes(model: &Model) -> Vec<i32> {
    model
        .units()
        .iter()
        .map(|unit| model.server_process(unit.address))
        .collect()
}
