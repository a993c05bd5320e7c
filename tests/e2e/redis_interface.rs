//! Applications that know only the old interface `redis` use the servers without a password, if an option allows it.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use testkit::{
    declared::declare,
    hooks::{kill, leader},
    model::{A_UNIT, Model, SENTINEL_PORT, SERVER_PORT},
    programs::repository,
    wire::{Reply, Wire},
};

const OPTION: &str = "access-without-password";

/// How option `users` declares a user.
const PASSWORD: &str = "password=0123456789abcdef0123";

/// The charm closes connections without a login after 8 s.
const LONGER_THAN_A_LOGIN: Duration = Duration::from_secs(12);

fn anonymous(address: IpAddr, port: u16) -> Wire {
    Wire::anonymous((address, port).into(), Duration::from_secs(2)).expect("the port is open")
}

/// Waits until the application shows an address or, with `None`, that it has none.
fn wait_for_address(model: &Model, address: Option<IpAddr>) {
    let expected = address.map_or_else(
        || "redis://None:None".to_owned(),
        |address| format!("redis://{address}:{SERVER_PORT}"),
    );
    model.wait_until(&format!("the application shows {expected}"), A_UNIT, || {
        let status =
            &model.status()["applications"]["forum"]["units"]["forum/0"]["workload-status"];
        let shown = status["message"].as_str().unwrap_or_default();
        (shown == expected)
            .then_some(())
            .ok_or_else(|| status.to_string())
    });
}

/// Waits until all servers serve clients without a password, or none does. No Sentinel ever does.
pub fn wait_until_open(model: &Model, open: bool) {
    model.wait_until(
        &format!("the servers need no password: {open}"),
        A_UNIT * 2,
        || {
            for unit in model.units() {
                let sentinel =
                    anonymous(unit.address, SENTINEL_PORT).call(&["SENTINEL", "MASTERS"]);
                assert!(
                    is_closed(&sentinel.unwrap()),
                    "{} has an open Sentinel",
                    unit.name
                );
                let reply = anonymous(unit.address, SERVER_PORT).call(&["GET", "x"]);
                let reply = reply.map_err(|error| error.to_string())?;
                if is_closed(&reply) == open {
                    return Err(format!("{}: {reply}", unit.name));
                }
            }
            Ok(())
        },
    );
}

fn is_closed(reply: &Reply) -> bool {
    matches!(reply, Reply::Refused(why) if why.starts_with("NOAUTH"))
}

fn wait_for_note(model: &Model, words: &str) {
    model.wait_until(&format!("the leader says {words:?}"), A_UNIT, || {
        let message = model.unit(&leader(model)).message;
        message.contains(words).then_some(()).ok_or(message)
    });
}

#[test]
fn old_applications_need_no_password_while_the_option_allows_it() {
    let model = Model::deployed(3);
    let charm = repository().join("tests/charms/redis-client");
    model.juju(&["deploy", &charm.display().to_string(), "forum"]);
    model.juju(&["integrate", "forum", "valkey"]);
    wait_for_note(&model, OPTION);
    wait_for_address(&model, None);
    wait_until_open(&model, false);

    model.configure(&[(OPTION, "true")]);
    let first = crate::publisher::wait_for_separate_roles(&model);
    wait_for_address(&model, Some(first.address));
    wait_until_open(&model, true);
    let mut forum = anonymous(first.address, SERVER_PORT);
    let begun = Instant::now();
    while begun.elapsed() < LONGER_THAN_A_LOGIN {
        let reply = forum
            .call(&["SET", "topic", "x"])
            .expect("it stays connected");
        assert_eq!(reply.text().as_deref(), Some("OK"));
        std::thread::sleep(Duration::from_millis(200));
    }
    for command in [
        &["CONFIG", "GET", "*"][..],
        &["PUBLISH", "__sentinel__:hello", "x"],
        &["ACL", "LIST"],
    ] {
        let reply = forum.call(command).expect("an answer");
        assert!(
            matches!(&reply, Reply::Refused(why) if why.starts_with("NOPERM")),
            "{command:?}: {reply}"
        );
    }

    // The address follows the primary; new and restarted units are open, too.
    model.switch_over(None);
    let second = model.settled(3, A_UNIT).primary;
    assert_ne!(second.address, first.address);
    wait_for_address(&model, Some(second.address));
    kill(model.sentinel_process(second.address));
    kill(model.server_process(second.address));
    model.add_units(1);
    let third = model.settled(4, A_UNIT * 3).primary;
    wait_for_address(&model, Some(third.address));
    wait_until_open(&model, true);

    // A password for `default` counts more than the relation.
    let uri = declare(&model, "add-secret", &[("default", PASSWORD)]);
    model.juju(&["grant-secret", "app-users", "valkey"]);
    model.configure(&[("users", &uri)]);
    wait_for_note(&model, "option users");
    wait_for_address(&model, None);
    wait_until_open(&model, false);
    model.configure(&[("users", "")]);
    wait_until_open(&model, true);

    // Without the option, or without a relation, the servers are closed, and so are the connections.
    let mut forum = anonymous(third.address, SERVER_PORT);
    assert_eq!(
        forum.call(&["GET", "topic"]).unwrap().text().as_deref(),
        Some("x")
    );
    model.configure(&[(OPTION, "false")]);
    wait_until_open(&model, false);
    wait_for_address(&model, None);
    model.wait_until("the connection ends", A_UNIT, || {
        forum
            .call(&["GET", "topic"])
            .map_or(Ok(()), |reply| Err(reply.to_string()))
    });
    model.configure(&[(OPTION, "true")]);
    wait_until_open(&model, true);
    model.juju(&["remove-relation", "forum", "valkey"]);
    wait_until_open(&model, false);
}
