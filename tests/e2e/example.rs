//! The example application in `examples/counter`, which the tutorial uses.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
};

use testkit::{
    hooks::{agent, kill},
    model::{A_UNIT, Model},
    programs::repository,
};

/// Opens the application's page, as a browser does, and returns the number that it shows.
pub fn visit(model: &Model) -> Result<u32, String> {
    let status = model.status()["applications"]["counter"]["application-status"].clone();
    let message = status["message"].as_str().unwrap_or_default();
    let address = message.strip_prefix("http://").ok_or(message)?;
    let mut page = String::new();
    TcpStream::connect(address)
        .and_then(|mut stream| {
            stream.set_read_timeout(Some(A_UNIT))?;
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut page)
        })
        .map_err(|error| error.to_string())?;
    let number = page.split("You are visitor number ").nth(1);
    let number = number.and_then(|rest| rest.trim_end().trim_end_matches('.').parse().ok());
    number.ok_or(page)
}

/// Deploys the application and relates it to Valkey.
pub fn deploy_counter(model: &Model) {
    let charm = repository().join("examples/counter");
    model.juju(&["deploy", &charm.display().to_string()]);
    model.juju(&["integrate", "counter", "valkey"]);
}

/// Waits until the application's endpoint ends with a text.
pub fn wait_for_store(model: &Model, end: &str) {
    let store = agent(model, "counter/0").join("charm/store.json");
    model.wait_until(&format!("the application uses {end}"), A_UNIT, || {
        let store = fs::read(&store).map_err(|error| error.to_string())?;
        let store: serde_json::Value = serde_json::from_slice(&store).unwrap();
        let endpoint = store["endpoints"].as_str().unwrap();
        endpoint
            .ends_with(end)
            .then_some(())
            .ok_or(endpoint.to_owned())
    });
}

#[test]
fn the_counter_goes_on_through_a_switchover_and_a_failover() {
    let model = Model::new().detecting().with_units(3);
    deploy_counter(&model);
    let first = model.wait_until("the page counts", A_UNIT, || visit(&model));
    assert_eq!(first, 1);
    model.switch_over(None);
    assert_eq!(visit(&model), Ok(2));

    let primary = model.settled(3, A_UNIT).primary;
    kill(model.sentinel_process(primary.address));
    kill(model.server_process(primary.address));
    let third = model.wait_until("the page counts again", A_UNIT, || visit(&model));
    // It may count a visitor twice if an answer was lost.
    assert!(third >= 3, "{third}");

    model.configure(&[("tls", "true")]);
    wait_for_store(&model, ":6380");
    assert!(visit(&model).is_ok_and(|number| number > third));
}
