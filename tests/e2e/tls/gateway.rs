//! TLS passes through the gateways, and the units change to it while writes are durable.

use std::net::{SocketAddr, TcpStream};

use testkit::{
    gateway::{self, PORT},
    hooks,
    model::{A_UNIT, Model, Unit},
    prometheus,
    wire::Wire,
};

use super::{authority, handshake_at};

/// Runs a command as a client that checks the certificate against the address that it has used.
fn call(model: &Model, unit: &Unit, command: &[&str]) -> String {
    model.wait_until(
        &format!("TLS passes through {}", unit.name),
        A_UNIT * 2,
        || {
            let at = SocketAddr::new(unit.address, PORT + 1);
            let reply = handshake_at(&authority(model)?, at, unit.address.into(), None)
                .and_then(|it| Wire::log_in(it, "charmed-operator", &model.passwords().server))
                .and_then(|mut it| it.call(command));
            let reply = reply.map_err(|it| it.to_string())?;
            reply
                .refusal()
                .is_none()
                .then(|| reply.text())
                .flatten()
                .ok_or(format!("{reply:?}"))
        },
    )
}

#[test]
fn any_units_address_works_with_tls_and_the_plain_port_closes() {
    let model = Model::new();
    model.deploy(
        3,
        &[&gateway::DURABLE[..], &[("metrics-port", "9121")]].concat(),
    );
    gateway::durable(&model, 3);
    model.configure(&[("tls-only", "true")]);
    let units = model.units();
    for unit in &units {
        model.wait_until("the plain ports are closed", A_UNIT * 3, || {
            let open = [PORT, 6379].map(|port| TcpStream::connect((unit.address, port)).is_ok());
            (open == [false; 2])
                .then_some(())
                .ok_or(format!("{open:?}"))
        });
        assert_eq!(call(&model, unit, &["SET", &unit.name, "told"]), "OK");
    }
    let primary = model.settled(3, A_UNIT * 2).primary;
    hooks::kill(model.server_process(primary.address));
    for unit in &units {
        assert_eq!(call(&model, unit, &["GET", &unit.name]), "told");
    }
    // A server that connects to its own port for TLS hangs. Those that have voted were detached.
    let connects_to_itself = |port: u16| {
        units.iter().any(|unit| {
            let log = std::fs::read_to_string(model.server_log(&unit.name)).unwrap();
            let own = format!(" {}:{port}", unit.address);
            log.lines()
                .any(|it| it.contains("Connecting to") && it.ends_with(&own))
        })
    };
    assert!(connects_to_itself(6379) && !connects_to_itself(6380));
    model.wait_until("the metrics show it", A_UNIT, || {
        let page = prometheus::scrape(primary.address)?;
        let lines = [
            "valkey_gateway_up 1\n",
            "valkey_gateway_durable 1\n",
            "valkey_gateway_barriers_total ",
        ];
        let is_right =
            lines.iter().all(|it| page.contains(it)) && !page.contains("barriers_total 0\n");
        is_right.then_some(()).ok_or(page)
    });
}
