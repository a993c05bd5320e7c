//! Relations and applications end in the orders that Juju has, also by force. No hook fails, and no access outlives them.

use std::{fs, net::TcpStream};

use serde_json::Value;
use testkit::{
    hooks::{agent, exec, hook, leader, rests},
    model::{A_UNIT, Model, SENTINEL_PORT, SERVER_PORT, call},
    programs::repository,
    related::{deploy, wait_for_login},
};

use crate::{
    client_relation::{replace_tool, wait_until},
    redis_interface::wait_until_open,
};

/// Asserts that the charm has logged neither a warning nor an error, and that no hook failed, after `since` bytes.
fn expect_calm_log(model: &Model, since: usize) {
    let log = log(model);
    let is_loud = |line: &&str| line.contains(" WARNING ") || line.contains(" ERROR ");
    let loud: Vec<&str> = log[since..].lines().filter(is_loud).collect();
    assert!(loud.is_empty(), "{loud:#?}");
}

fn log(model: &Model) -> String {
    model.juju(&["debug-log", "--include", "valkey"])
}

fn deploy_shell_charm(model: &Model, charm: &str, name: &str) {
    let charm = repository().join("tests/charms").join(charm);
    model.juju(&["deploy", &charm.display().to_string(), name]);
}

#[test]
fn a_user_ends_with_its_relation_however_that_is_removed() {
    let model = Model::deployed(2);
    let names = ["plain", "forced", "removed", "stays"];
    for name in names {
        deploy(&model, name, &["flat=true"]);
    }
    let [plain, forced, removed, stays] = names.map(|name| wait_for_login(&model, name));
    model.settled(2, A_UNIT);
    let leader = leader(&model);

    // What cannot be read for a moment has not ended.
    let script = r#"case "$*" in *valkey-client*) echo "ERROR connection is shut down" >&2; exit 1;; esac
        exec bash -c 'exec -a relation-get "$0" "$@"' "$0.real" "$@""#;
    let (tool, real) = replace_tool(&model, &leader, "relation-get", script);
    hook(&model, &leader);
    fs::rename(real, tool).unwrap();
    hook(&model, &leader);
    wait_until(&model, &[&plain, &forced, &removed, &stays], true);
    let since = log(&model).len();

    model.juju(&["remove-relation", "plain", "valkey"]);
    wait_until(&model, &[&plain], false);

    model.juju(&["remove-application", "removed", "--force", "--no-wait"]);
    wait_until(&model, &[&removed], false);

    // No hook tells of this one. The application is related again before the next.
    model.settled(2, A_UNIT);
    model.juju(&["remove-relation", "forced", "valkey", "--force"]);
    model.juju(&["integrate", "forced:valkey", "valkey:valkey-client"]);
    wait_until(&model, &[&forced], false);

    wait_until(&model, &[&stays], true);
    model.settled(2, A_UNIT);
    model.juju(&["remove-relation", "stays", "valkey", "--force"]);
    hook(&model, &leader);
    wait_until(&model, &[&stays], false);
    model.settled(2, A_UNIT);
    assert!(!model.unit(&leader).message.contains("valkey-client"));
    expect_calm_log(&model, since);
}

#[test]
fn servers_close_when_the_relation_without_passwords_is_removed_by_force() {
    let model = Model::new();
    model.deploy(1, &[("access-without-password", "true")]);
    model.settled(1, A_UNIT);
    deploy_shell_charm(&model, "redis-client", "forum");
    model.juju(&["integrate", "forum", "valkey"]);
    wait_until_open(&model, true);
    model.settled(1, A_UNIT);
    model.juju(&["remove-relation", "forum", "valkey", "--force"]);
    hook(&model, "valkey/0");
    wait_until_open(&model, false);
}

#[test]
fn a_relation_on_an_offered_endpoint_counts_until_it_ends() {
    let model = Model::deployed(1);
    let address = (model.unit("valkey/0").address, testkit::prometheus::PORT);
    let serves_metrics = |expected: bool| {
        model.wait_until(&format!("metrics are served: {expected}"), A_UNIT, || {
            let found = TcpStream::connect(address);
            (found.is_ok() == expected)
                .then_some(())
                .ok_or(format!("{found:?}"))
        });
    };
    model.juju(&["offer", "valkey:metrics-endpoint"]);
    let stack = model.beside();
    deploy_shell_charm(&stack, "observer", "observer");
    stack.juju(&["integrate", "observer", &model.offer_url("valkey")]);
    serves_metrics(true);
    assert!(!exec(&model, "valkey/0", "goal-state").contains("metrics-endpoint"));
    stack.wait_until("the other model has the scrape job", A_UNIT, || {
        let read = "relation-get -r $(relation-ids metrics-endpoint) --app - valkey || true";
        let bag = exec(&stack, "observer/0", read);
        bag.contains("scrape_jobs").then_some(()).ok_or(bag)
    });

    // Hooks of other events know of it, too.
    hook(&model, "valkey/0");
    serves_metrics(true);
    stack.juju(&["remove-relation", "observer", "valkey"]);
    serves_metrics(false);
}

#[test]
fn units_stop_with_their_data_after_they_have_lost_their_peers() {
    let model = Model::new();
    model.deploy(2, &[("persistence", "rdb")]);
    let settled = model.settled(2, A_UNIT * 2);
    call(&model, &settled.primary, &["SET", "last-key", "x"]);
    model.wait_until("the replica has the key", A_UNIT, || {
        let reply = call(&model, &settled.replicas[0], &["GET", "last-key"]);
        reply.text().map(drop).ok_or_else(String::new)
    });
    let units = [&settled.primary, &settled.replicas[0]];
    let storage = units.map(|unit| {
        rests(&model, &unit.name);
        model.handle(&["agent-restart", &unit.name]);
        let id = model.storage_of(&unit.name).replace('/', "-");
        model.state().join("storage").join(id)
    });
    // This unit has no passwords at all, from the moment in which it has to stop.
    let file = agent(&model, &units[1].name).join("valkey/watch.json");
    let script = format!(
        r#"case $JUJU_DISPATCH_PATH in *detaching) rm -f {};; esac
        exec bash -c 'exec -a relation-ids "$0" "$@"' "$0.real" "$@""#,
        file.display()
    );
    replace_tool(&model, &units[1].name, "relation-ids", &script);

    model.juju(&["remove-application", "valkey", "--wait=100s"]);
    let log = log(&model);
    assert!(log.contains("valkey-peers-relation-broken"), "{log}");
    assert!(!log.contains("Event failed"), "{log}");
    for (unit, storage) in units.iter().zip(&storage) {
        for port in [SERVER_PORT, SENTINEL_PORT] {
            assert!(TcpStream::connect((unit.address, port)).is_err());
        }
        let snapshot = fs::read(workload::Layout::new(storage, storage).snapshot()).unwrap();
        assert!(
            snapshot.windows(8).any(|it| it == b"last-key"),
            "{}",
            unit.name
        );
    }
    let identity = fs::read(storage[0].join("identity.json")).unwrap();
    let identity: Value = serde_json::from_slice(&identity).unwrap();
    assert_eq!(identity["position"]["clean"], true, "{identity}");
}

#[test]
fn a_failed_action_gives_its_reason_once() {
    let model = Model::deployed(1);
    let printed = model.try_juju(&["run", "valkey/0", "switchover", "target=a-/1"]);
    let all = printed.stdout + &printed.stderr;
    assert_eq!(all.matches("must name a unit").count(), 1, "{all}");
}
