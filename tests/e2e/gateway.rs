//! The gateway as a relay: one address for clients that know nothing of Sentinel.

use std::{
    net::{SocketAddr, TcpListener, TcpStream},
    time::Duration,
};

use testkit::{
    gateway::{self, PORT, RELAY},
    hooks,
    model::{A_UNIT, Model, Unit},
    related,
    wire::{Reply, Wire},
    writers::{Kind, Writers},
};

fn connect(model: &Model, unit: &Unit) -> Wire {
    gateway::connect(model, unit, A_UNIT).unwrap()
}

fn counter(model: &Model, unit: &Unit, name: &str, wanted: impl Fn(u64) -> bool) {
    model.wait_until(&format!("the gateway counts {name}"), A_UNIT, || {
        let counters = gateway::state(model, &unit.name)["counters"].take();
        counters[name]
            .as_u64()
            .is_some_and(&wanted)
            .then_some(())
            .ok_or(counters.to_string())
    });
}

#[test]
fn every_unit_leads_to_the_primary_through_a_switchover_and_a_refresh() {
    let model = Model::deployed(3);
    let first = model.units().remove(0);
    assert!(TcpStream::connect((first.address, PORT)).is_err());
    assert!(gateway::state(&model, &first.name).is_null());

    let taken = TcpListener::bind((first.address, PORT)).unwrap();
    model.configure(&RELAY);
    hooks::says(
        &model,
        &first.name,
        &["cannot listen on port 6400", "change gateway-port"],
    );
    drop(taken);
    let before = gateway::relaying(&model, 3);
    let writers = Writers::start(&model, &[Kind::Gateway; 3]);

    // More than all buffers hold, a blocking command and a subscription pass unchanged.
    let (mut one, mut other) = (
        connect(&model, &before.replicas[0]),
        connect(&model, &before.replicas[1]),
    );
    let large = "0123456789".repeat(300_000);
    one.send(&["BLPOP", "queue", "0"]).unwrap();
    other.call(&["RPUSH", "queue", &large]).unwrap();
    assert!(one.receive().unwrap().list()[1].text().unwrap() == large);
    one.call(&["SUBSCRIBE", "news"]).unwrap();

    model.juju(&[
        "refresh",
        "valkey",
        "--path",
        &testkit::charm::folder().display().to_string(),
    ]);
    model.settled(3, A_UNIT);
    assert_eq!(
        other.call(&["PUBLISH", "news", "still here"]).unwrap(),
        Reply::Number(1)
    );
    assert_eq!(
        one.receive().unwrap().list()[2].text().unwrap(),
        "still here"
    );

    // The server itself closes neither a subscriber nor a connection of this user.
    model.switch_over(None);
    assert!(
        one.receive()
            .is_err_and(|it| it.kind() == std::io::ErrorKind::UnexpectedEof)
    );
    assert!(other.call(&["PING"]).is_err());
    let after = gateway::relaying(&model, 3);
    assert_ne!(after.primary.name, before.primary.name);
    connect(&model, &first).call(&["DEL", "queue"]).unwrap();
    writers.expect_nothing_lost(&model, &after.primary);

    model.configure(&[("gateway-port", "0")]);
    for unit in model.units() {
        model.wait_until("the gateway is gone", A_UNIT, || {
            let is_gone = TcpStream::connect((unit.address, PORT)).is_err()
                && gateway::state(&model, &unit.name).is_null();
            is_gone.then_some(()).ok_or("it runs".to_owned())
        });
    }
}

#[test]
fn a_new_connection_waits_for_the_next_primary_without_any_hook() {
    let model = Model::new().awaiting_failover();
    model.deploy(3, &RELAY);
    let before = gateway::relaying(&model, 3);
    model.crash_engine();
    let (via, server) = (
        &before.replicas[0],
        model.server_process(before.primary.address),
    );
    hooks::signal(server, rustix::process::Signal::STOP);
    std::thread::scope(|scope| {
        let client = scope.spawn(|| connect(&model, via).call(&["SET", "key", "value"]).unwrap());
        counter(&model, via, "waiting", |it| it == 1);
        assert_eq!(client.join().unwrap().text().unwrap(), "OK");
    });
    let _ = rustix::process::kill_process(
        rustix::process::Pid::from_raw(server).unwrap(),
        rustix::process::Signal::CONT,
    );
}

#[test]
fn connections_and_buffers_have_limits() {
    let model = Model::new();
    model.deploy(1, &[RELAY[0], ("maxclients", "10")]);
    let unit = gateway::relaying(&model, 1).primary;

    // A client that does not read costs the gateway one buffer, and loses nothing.
    let mut slow = connect(&model, &unit);
    slow.call(&["SET", "large", &"x".repeat(1 << 20)]).unwrap();
    for _ in 0..30 {
        slow.send(&["GET", "large"]).unwrap();
    }
    counter(&model, &unit, "buffered_bytes", |it| {
        (1..=256 * 1024).contains(&it)
    });
    assert_eq!(
        connect(&model, &unit)
            .call(&["PING"])
            .unwrap()
            .text()
            .unwrap(),
        "PONG"
    );
    for _ in 0..30 {
        assert_eq!(slow.receive().unwrap().text().unwrap().len(), 1 << 20);
    }
    drop(slow);

    // While the server takes none, the connections pile up in the gateway.
    let server = model.server_process(unit.address);
    hooks::signal(server, rustix::process::Signal::STOP);
    let many: Vec<_> = (0..300)
        .map(|_| TcpStream::connect((unit.address, PORT)).unwrap())
        .collect();
    counter(&model, &unit, "connections", |it| it == 10 + 256);
    counter(&model, &unit, "refused", |it| it >= 300 - 266);
    drop(many);
    hooks::signal(server, rustix::process::Signal::CONT);
    counter(&model, &unit, "connections", |it| it == 0);
}

#[test]
fn a_related_application_gets_an_address_that_outlasts_a_switchover() {
    let model = Model::new();
    model.deploy(3, &RELAY);
    gateway::relaying(&model, 3);
    related::deploy(&model, "shop", &[]);
    let given = related::wait_for_login(&model, "shop");
    let address: SocketAddr = given.endpoints.parse().unwrap();
    assert_eq!(address.port(), PORT);
    let shown = model.juju(&["show-unit", "shop/0", "--format=json"]);
    let all: Vec<String> = model
        .units()
        .iter()
        .map(|it| format!("{}:{PORT}", it.address))
        .collect();
    assert!(
        shown.contains("gateway-endpoints") && shown.contains(&all.join(",")),
        "{shown}"
    );

    model.settled(3, A_UNIT);
    model.switch_over(None);
    let mut wire = Wire::connect(
        address,
        &given.user,
        &given.password,
        Duration::from_secs(30),
    )
    .unwrap();
    assert!(wire.is_primary().unwrap());
}
