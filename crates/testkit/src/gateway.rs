//! An application with gateways, and with durable writes.

use std::{io, net::SocketAddr, time::Duration};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::Value;

use crate::{
    hooks,
    model::{A_UNIT, Model, Unit, number},
    oracles::Settled,
    wire::{Reply, Wire},
};

/// Port of the gateways.
pub const PORT: u16 = 6400;

/// The option for gateways that only relay.
pub const RELAY: [(&str, &str); 1] = [("gateway-port", "6400")];

/// The options for durable writes.
pub const DURABLE: [(&str, &str); 2] = [RELAY[0], ("durable-writes", "true")];

/// Logs in through the gateway of a unit.
///
/// # Errors
///
/// When no primary answers through it within `limit`.
pub fn connect(model: &Model, unit: &Unit, limit: Duration) -> io::Result<Wire> {
    let address = SocketAddr::new(unit.address, PORT);
    Wire::connect(
        address,
        "charmed-operator",
        &model.passwords().server,
        limit,
    )
}

/// Sends a command through the gateway of a unit until it is answered without an error.
pub fn through(model: &Model, unit: &Unit, command: &[&str]) -> Reply {
    model.wait_until("the gateway answers", A_UNIT, || {
        let reply = connect(model, unit, A_UNIT).and_then(|mut it| it.call(command));
        let reply = reply.map_err(|it| it.to_string())?;
        reply.refusal().map(str::to_owned).map_or(Ok(reply), Err)
    })
}

/// Returns the processes of a unit's gateway: the parent, which restarts it, and the child.
pub fn processes(model: &Model, unit: &str) -> [i32; 2] {
    model.wait_until("the gateway runs", A_UNIT, || {
        let read =
            |path: std::path::PathBuf| std::fs::read_to_string(path).map_err(|it| it.to_string());
        let file = read(hooks::agent(model, unit).join("valkey/gateway.pid"))?;
        let parent =
            serde_json::from_str::<Value>(&file).map_err(|it| it.to_string())?["pid"].to_string();
        let child = read(format!("/proc/{parent}/task/{parent}/children").into())?;
        let number = |text: &str| {
            text.trim()
                .parse()
                .map_err(|_| format!("{text:?} is no process"))
        };
        Ok([number(&parent)?, number(&child)?])
    })
}

/// Returns what the gateway of a unit reports about itself; `null` if there is none.
pub fn state(model: &Model, unit: &str) -> Value {
    let file = hooks::agent(model, unit).join("valkey/gateway-state.json");
    let text = std::fs::read_to_string(file).unwrap_or_default();
    serde_json::from_str(&text).unwrap_or_default()
}

/// Returns the voters as the elector of a unit has published them.
///
/// # Errors
///
/// When its server does not answer, or has no statement.
pub fn voters(model: &Model, unit: &Unit) -> Result<Value, String> {
    let text = crate::oracles::setting(model, unit, valkey::durable::STATEMENT)?;
    let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|it| it.to_string())?;
    let mut statement: Value = serde_json::from_slice(&bytes).map_err(|it| it.to_string())?;
    Ok(statement["record"]["voters"].take())
}

/// Waits until `units` units have settled, and each one's gateway leads to the primary.
pub fn relaying(model: &Model, units: usize) -> Settled {
    let settled = model.settled(units, A_UNIT * 5);
    for unit in model.units() {
        model.wait_until(
            &format!("{} leads to the primary", unit.name),
            A_UNIT,
            || {
                let reached = connect(model, &unit, Duration::from_secs(2))
                    .and_then(|mut it| it.is_primary());
                reached
                    .map_err(|it| it.to_string())?
                    .then_some(())
                    .ok_or_else(|| "a replica".to_owned())
            },
        );
    }
    settled
}

/// Does the same, and waits until the status says that the promise holds, and exactly these units are voters.
pub fn durable(model: &Model, units: usize) -> Settled {
    relaying(model, units);
    let all = model.units();
    let numbers: Vec<u32> = all.iter().map(|it| number(&it.name)).collect();
    for unit in &all {
        model.wait_until(&format!("{} knows the voters", unit.name), A_UNIT, || {
            let voters = voters(model, unit)?;
            let are_right =
                voters["units"] == serde_json::json!(numbers) && voters["settled"] == true;
            are_right.then_some(()).ok_or_else(|| voters.to_string())
        });
    }
    let says = if units < 3 {
        "that needs three units"
    } else {
        "durable writes since 20"
    };
    hooks::notes(model, &hooks::leader(model), says);
    model.settled(units, A_UNIT)
}
