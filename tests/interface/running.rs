//! The parts of the interface that only a running application shows: results of actions, the answers to related
//! applications, secrets, and the page of metrics.

use std::{fs, os::unix::fs::PermissionsExt as _, time::Duration};

use serde_json::Value;
use testkit::foreign::{Foreign, run};
use testkit::{
    hooks::exec,
    model::{A_UNIT, Model, Unit},
    programs::repository,
    prometheus,
    valkey_cluster::server_program,
};

use crate::list::{self, Found};

/// How long a condition may take before the test counts as stuck.
pub const PATIENCE: Duration = A_UNIT.saturating_mul(5);

/// A charm that does nothing. The test writes its requests.
const CLIENT: &str = "\
name: client
summary: Relates to Valkey.
description: Relates to Valkey.
requires:
  listed: {interface: valkey_client}
  flat: {interface: valkey_client}
  redis: {interface: redis}
";

/// A request in version 1 of the interface.
const LISTED: &str =
    r#"version=v1 'requests=[{"resource": "app:*", "request-id": "1", "salt": "s"}]'"#;

/// A request in the interface without a version.
const FLAT: &str = r#"'database=app:*' 'requested-secrets=["username", "password"]'"#;

#[test]
fn results_relations_secrets_and_metrics_stay() {
    let model = Model::new();
    let port = prometheus::PORT.to_string();
    model.deploy(
        3,
        &[
            ("failure-detection-seconds", "30"),
            ("metrics-port", &port),
            ("access-without-password", "true"),
        ],
    );
    let primary = model.settled(3, PATIENCE).primary;
    let mut found = Found::default();
    reports(&mut found, &model, &primary);
    import(&mut found, &model, &primary);
    clients(&mut found, &model);
    clients_of_other_models(&mut found, &model);
    tls(&mut found, &model);
    metrics(&model);
    found.expect("running");
}

/// Runs an action, adds its result keys, and returns its document.
pub fn act(found: &mut Found, model: &Model, unit: &str, words: &str) -> Value {
    let words: Vec<&str> = words.split(' ').chain(["format=json"]).collect();
    found.results(words[0], &model.run(unit, words[0], &words[1..]))
}

/// Does the same, and adds the fields of the document.
pub fn act_with_fields(found: &mut Found, model: &Model, unit: &str, words: &str) -> Value {
    let document = act(found, model, unit, words);
    found.fields(
        &format!("field {}", words.split(' ').next().unwrap()),
        &document,
    );
    document
}

/// Runs a command with JSON output in the context of a unit.
fn ask(model: &Model, unit: &str, command: &str) -> Value {
    let text = exec(model, unit, command);
    serde_json::from_str(&text)
        .unwrap_or_else(|error| panic!("`{command}` printed no JSON ({error}): {text}"))
}

fn reports(found: &mut Found, model: &Model, primary: &Unit) {
    // What these contain depends on the moment, so the module `declared` has their fields.
    for action in [
        "show-topology",
        "verify",
        "pre-check",
        "pre-refresh-check",
        "failover-history",
    ] {
        act(found, model, &primary.name, action);
    }
    // The last two are refused, and have the same fields as when they succeed.
    for words in [
        "status-detail",
        "switchover target=valkey/9",
        "confirm-data-source unit=valkey/9",
    ] {
        act_with_fields(found, model, &primary.name, words);
    }
    found.keys(
        "field valkey-operator plan",
        &ask(model, &primary.name, "bin/valkey-operator plan"),
    );
    secret(
        found,
        model,
        "valkey-peers.valkey.app.internal_users_secret",
    );
}

/// Adds the keys of the secret with a label.
fn secret(found: &mut Found, model: &Model, label: &str) {
    let content = ask(
        model,
        "valkey/leader",
        &format!("secret-get --label {label} --peek --format json"),
    );
    found.keys(&format!("secret {label}"), &content);
}

fn import(found: &mut Found, model: &Model, primary: &Unit) {
    let source = Foreign::start(model, &server_program(), 6390, "");
    run(&mut source.wire(model), "SET key value");
    let mut act = |words: &str| act_with_fields(found, model, &primary.name, words);
    act(&source.import(""));
    for end in ["cancel-import", "complete-import"] {
        act(&source.import("follow=true replace=true"));
        if end == "complete-import" {
            testkit::hooks::says(model, &primary.name, &["in sync"]);
        }
        act(end);
    }
}

fn deploy_client(model: &Model) {
    let charm = tempfile::tempdir().unwrap();
    let file = |name: &str| charm.path().join(name);
    fs::write(file("metadata.yaml"), CLIENT).unwrap();
    fs::copy(repository().join("manifest.yaml"), file("manifest.yaml")).unwrap();
    fs::write(file("dispatch"), "#!/bin/sh\nstatus-set active\n").unwrap();
    fs::set_permissions(file("dispatch"), fs::Permissions::from_mode(0o755)).unwrap();
    model.juju(&["deploy", charm.path().to_str().unwrap(), "client", "--wait"]);
}

/// Relates an endpoint of the client, and returns the id of the relation.
fn relate(model: &Model, endpoint: &str, to: &str) -> String {
    model.juju(&["integrate", &format!("client:{endpoint}"), to]);
    model.wait_until("the client knows the relation", PATIENCE, || {
        let ids = ask(
            model,
            "client/0",
            &format!("relation-ids {endpoint} --format json"),
        );
        ids[0]
            .as_str()
            .map(str::to_owned)
            .ok_or_else(|| ids.to_string())
    })
}

/// Waits until Valkey has written to a databag. One hook writes all of its keys.
fn answer(model: &Model, relation: &str, whose: &str) -> Value {
    model.wait_until(&format!("{whose} answers in {relation}"), PATIENCE, || {
        // Juju refuses to show the databag of a unit that has not joined yet.
        let read =
            format!("relation-get --format json -r {relation} {whose} 2>/dev/null || echo {{}}");
        let mut bag = ask(model, "client/0", &read);
        let keys = bag.as_object_mut().ok_or("there is no databag")?;
        // These are Juju's own.
        for key in ["egress-subnets", "ingress-address", "private-address"] {
            keys.remove(key);
        }
        if keys.is_empty() {
            Err("the databag is empty".to_owned())
        } else {
            Ok(bag)
        }
    })
}

/// Makes a request, and returns the answer with its JSON values parsed.
fn request(model: &Model, endpoint: &str, to: &str, request: &str) -> Value {
    let relation = relate(model, endpoint, to);
    exec(
        model,
        "client/0",
        &format!("relation-set --app -r {relation} {request}"),
    );
    let mut bag = answer(model, &relation, "--app - valkey");
    for value in bag.as_object_mut().unwrap().values_mut() {
        if let Ok(parsed) = serde_json::from_str(value.as_str().unwrap()) {
            *value = parsed;
        }
    }
    bag
}

/// Adds the keys of the secret that a key of an answer names.
fn shared_secret(found: &mut Found, model: &Model, answer: &Value, key: &str) {
    let id = answer[key]
        .as_str()
        .unwrap_or_else(|| panic!("`{key}` is gone: {answer}"));
    let content = ask(
        model,
        "client/0",
        &format!("secret-get {id} --peek --format json"),
    );
    found.keys(&format!("secret {key}"), &content);
}

fn clients(found: &mut Found, model: &Model) {
    deploy_client(model);
    let listed = request(model, "listed", "valkey:valkey-client", LISTED);
    found.fields("valkey-client v1", &listed);
    let flat = request(model, "flat", "valkey:valkey-client", FLAT);
    found.fields("valkey-client v0", &flat);
    for answer in [&listed["requests"][0], &flat] {
        shared_secret(found, model, answer, "secret-user");
        shared_secret(found, model, answer, "secret-tls");
    }
    let relation = relate(model, "redis", "valkey:redis");
    found.fields(
        "redis application",
        &answer(model, &relation, "--app - valkey"),
    );
    found.fields("redis unit", &answer(model, &relation, "- valkey/0"));
    act_with_fields(found, model, "valkey/leader", "rotate-client-passwords");
}

fn clients_of_other_models(found: &mut Found, model: &Model) {
    model.juju(&["offer", "valkey:valkey-client"]);
    let other = model.beside();
    deploy_client(&other);
    let listed = request(&other, "listed", &model.offer_url("valkey"), LISTED);
    found.fields("valkey-client v1", &listed);
    shared_secret(found, &other, &listed, "encryption-secret");
}

fn tls(found: &mut Found, model: &Model) {
    model.configure(&[("tls", "true")]);
    let relation = ask(model, "client/0", "relation-ids flat --format json");
    let flat = model.wait_until("clients get the port for TLS", PATIENCE, || {
        let flat = answer(model, relation[0].as_str().unwrap(), "--app - valkey");
        let has_tls = flat["endpoints"]
            .as_str()
            .is_some_and(|it| it.ends_with(":6380"));
        if has_tls {
            Ok(flat)
        } else {
            Err(flat.to_string())
        }
    });
    shared_secret(found, model, &flat, "secret-tls");
    secret(found, model, "valkey-peers.valkey.app.tls_authority");
    act_with_fields(found, model, "valkey/leader", "get-ca-certificate");
}

/// Checks that the list has every metric and label on the pages. Which of them a page has depends on the moment.
fn metrics(model: &Model) {
    let listed = list::read("metrics");
    for unit in model.units() {
        let page = model.wait_until("the unit serves metrics", PATIENCE, || {
            prometheus::scrape(unit.address)
        });
        assert!(page.contains("\nredis_up "), "{page}");
        for line in page.lines().filter(|line| !line.starts_with('#')) {
            let (name, rest) = line.split_once(['{', ' ']).unwrap();
            // Values of labels have no quotes inside.
            let labels = rest
                .split('"')
                .step_by(2)
                .filter_map(|it| it.strip_suffix('='));
            let labels = labels
                .map(|label| format!("metric {name} label {}", label.trim_start_matches(',')));
            for entry in labels.chain([format!("metric {name}")]) {
                assert!(
                    listed.contains(&entry),
                    "new or changed: {entry}; docs/reference/metrics.md and the list lack it"
                );
            }
        }
    }
}
