//! Relations across models.

use serde_json::{Value, json};

use super::local::Local;

const OUT: &str = "-r $(relation-ids out)";
const IN: &str = "-r $(relation-ids in)";

fn model_of(local: &Local, unit: &str) -> String {
    local.exec(unit, "echo $JUJU_MODEL_UUID").trim().to_owned()
}

fn connected(local: &Local) -> Value {
    local.status()["offers"]["app"]["total-connected-count"].clone()
}

/// Checks that a model that is destroyed ends its relations.
fn check_destruction(offering: &Local, consuming: &Local, remote: &str) {
    consuming.ok(&["integrate", "web", "app"]);
    offering.until("the relation is back", || connected(offering) == 1);
    let before = offering.events("app/0").len();
    offering.until("a unit has joined again", || {
        let events = offering.events("app/0");
        events
            .iter()
            .filter(|event| event.starts_with("out-relation-joined"))
            .count()
            > 2
    });
    consuming.ok(&["destroy", "--no-prompt"]);
    offering.until("the relation is gone again", || {
        let events = offering.since("app/0", before);
        events.contains(&format!("out-relation-broken {remote}"))
    });
    offering.settle();
    offering.ok(&["remove-application", "app"]);
}

#[test]
fn applications_of_two_models_share_databags_and_granted_secrets_until_the_relation_ends() {
    let offering = Local::deployed("4.0", 1);
    let consuming = offering.beside("shop", "3.6");
    consuming.deploy("web", 2);
    consuming.settle();
    let unknown = consuming.refused(&["integrate", "web", "admin/state.app"]);
    assert!(
        unknown.contains("application offer \"admin/state.app\" not found"),
        "{unknown}"
    );
    offering.ok(&["offer", "app:out"]);
    consuming.ok(&["integrate", "web:in", "admin/state.app"]);

    // The offering side does not learn the application's name.
    offering.until("both units have joined", || {
        let all = offering.exec("app/0", &format!("relation-list {OUT} || true"));
        all.lines().count() == 2
    });
    let remote = offering.exec("app/0", &format!("relation-list {OUT} --app"));
    let remote = remote.trim();
    assert!(
        remote.len() == 39 && remote.starts_with("remote-"),
        "{remote}"
    );
    offering.until_event("app/0", &format!("out-relation-changed {remote}/1"));
    consuming.until_event("web/0", "in-relation-changed app/0");
    consuming.until_event("web/1", "in-relation-changed app/0");
    for (local, unit, relation, other) in [
        (&offering, "app/0", OUT, model_of(&consuming, "web/0")),
        (&consuming, "web/0", IN, model_of(&offering, "app/0")),
    ] {
        let told = local.exec(
            unit,
            &format!("relation-model-get {relation} --format json"),
        );
        assert_eq!(
            serde_json::from_str::<Value>(&told).unwrap(),
            json!({ "uuid": other })
        );
    }

    // Databags and secrets.
    offering.exec("app/0", &format!("uri=$(secret-add password=one); secret-grant $uri {OUT}; relation-set {OUT} --app login=$uri"));
    consuming.until_event("web/1", "in-relation-changed app");
    let uri = consuming.exec("web/1", &format!("relation-get {IN} --app login app/0"));
    let uri = uri.trim();
    let read = format!("secret-get {uri} password");
    assert_eq!(consuming.exec("web/1", &read), "one\n");
    let refused = |unit: &str, command: &str| {
        let ended = consuming.run(&["exec", "--unit", unit, "--", command]);
        assert!(!ended.status.success(), "{command}: {}", ended.stdout);
        ended.stdout + &ended.stderr
    };
    let short = uri.rsplit('/').next().unwrap();
    let found = refused("web/1", &format!("secret-get secret:{short}"));
    assert!(found.contains("not found"), "{found}");
    let found = refused("web/0", &format!("secret-grant $(secret-add a-key=b) {IN}"));
    assert!(
        found.contains("sharing consumer secrets across a cross model relation not supported"),
        "{found}"
    );
    consuming.exec("web/1", &format!("relation-set {IN} wish=more"));
    offering.until("the wish is known", || {
        let wish = format!("relation-get {OUT} wish {remote}/1");
        offering.exec("app/0", &wish) == "more\n"
    });

    // A reader hears of a new revision, and the owner of the one that is no longer read.
    consuming.on(
        "web/1",
        "secret-changed",
        "secret-get \"$JUJU_SECRET_ID\" --refresh >$SHELL_CHARM/changed",
    );
    offering.exec("app/0", &format!("secret-set {uri} password=two"));
    consuming.until_event("web/1", "secret-changed");
    offering.until_event("app/0", "secret-remove revision 1");
    let changed = std::fs::read_to_string(consuming.notes().join("changed")).unwrap();
    assert_eq!(changed, "password: two\n");

    assert_eq!(connected(&offering), 1);
    let used = offering.refused(&["remove-application", "app"]);
    assert!(used.contains("application is used by 1 offer"), "{used}");
    let shown = consuming.status()["application-endpoints"]["app"].clone();
    assert_eq!(shown["url"], "local:admin/state.app");
    assert_eq!(shown["relations"], json!({ "out": ["web"] }));
    let table = consuming.ok(&["status", "--relations"]);
    for part in ["local  admin/state.app", "web:in", "app:out"] {
        assert!(table.contains(part), "{table}");
    }

    // The end.
    consuming.ok(&["remove-relation", "web", "app"]);
    offering.until_event("app/0", &format!("out-relation-broken {remote}"));
    consuming.until_event("web/1", "in-relation-broken app");
    offering.until("the relation is gone", || connected(&offering).is_null());
    let found = refused("web/1", &read);
    assert!(found.contains("permission denied"), "{found}");

    check_destruction(&offering, &consuming, remote);
}
