//! A data set that takes long to load and to copy.

use crate::{
    model::{A_UNIT, Model, Unit, call},
    oracles::setting,
    wire::Reply,
};

/// Number of keys. Their names are numbers, from 0.
pub const KEYS: u64 = 300;

/// Size of each value. Together, they exceed the 256 MiB from which the charm calls a data set slow to load.
const VALUE_BYTES: usize = 925_000;

/// Writes a large data set, and returns the primary and the replicas. A snapshot of it takes minutes.
pub fn fill(model: &Model) -> (Unit, Vec<Unit>) {
    let settled = model.settled(model.units().len(), A_UNIT);
    let primary = settled.primary;
    for unit in &model.units() {
        wait_for_info(model, unit, "aof_rewrite_in_progress:0");
        call(
            model,
            unit,
            &["CONFIG", "SET", "auto-aof-rewrite-percentage", "0"],
        );
    }
    let value = "x".repeat(VALUE_BYTES);
    for key in 0..KEYS {
        call(model, &primary, &["SET", &key.to_string(), &value]);
    }
    for replica in &settled.replicas {
        wait_for_data(model, replica);
        wait_for_info(model, replica, "aof_buffer_length:0");
    }
    set_delay(model, &primary, "900000");
    (primary, settled.replicas)
}

/// Makes a server wait that many microseconds after each key of a snapshot.
pub fn set_delay(model: &Model, unit: &Unit, delay: &str) {
    call(model, unit, &["CONFIG", "SET", "rdb-key-save-delay", delay]);
}

/// Waits until the `INFO` of a unit's server contains a text.
pub fn wait_for_info(model: &Model, unit: &Unit, part: &str) {
    model.wait_until(part, A_UNIT, || {
        let info = call(model, unit, &["INFO"]).text().unwrap();
        info.contains(part).then_some(()).ok_or(info)
    });
}

fn wait_for_data(model: &Model, unit: &Unit) {
    model.wait_until("the last key has arrived", A_UNIT * 3, || {
        let server = model.server(unit.address);
        match server.and_then(|mut it| it.call(&["EXISTS", &(KEYS - 1).to_string()])) {
            Ok(Reply::Number(1)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

/// Expects that a crashed replica starts without its files, copies the data of [`fill`], and logs its writes again.
pub fn expect_empty_start(model: &Model, replica: &Unit, primary: &Unit) {
    let wait_for = |name, wanted: &str| {
        model.wait_until(name, A_UNIT * 2, || {
            let value = setting(model, replica, name)?;
            (value == wanted).then_some(()).ok_or(value)
        });
    };
    wait_for("replica-serve-stale-data", "no");
    // The slow copy begins again, at full speed.
    set_delay(model, primary, "0");
    call(model, primary, &["CLIENT", "KILL", "TYPE", "replica"]);
    wait_for_data(model, replica);
    wait_for("appendonly", "yes");
    wait_for("replica-serve-stale-data", "yes");
}
