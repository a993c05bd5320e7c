//! Runs a charm that uses `ops`, the Python library of most charms: `tests/charms/ops`.
//!
//! Needs `python3` with pip or venv, and the package index; the libraries are kept below `target`. Without them the
//! tests fail and say so.

// A test fails by a panic.
#![allow(clippy::unwrap_used, clippy::panic)]

#[path = "shell/local.rs"]
#[allow(dead_code)]
mod local;

use std::fs;

use local::{Local, charm};
use serde_json::Value;
use testkit::python_charm::{PythonCharm, prepare};

/// Version of `ops` that the tests are written for; any of the last years works.
const OPS: &str = "ops==3.9.0";

/// Deploys the charm and waits until it is ready.
fn deployed(variant: &str, units: u32) -> Local {
    let PythonCharm {
        place,
        interpreter: python,
    } = prepare(&charm("ops"), &[OPS]);
    let local = Local::new(variant);
    let env = format!("COUNTER_PYTHON={python}");
    local.ok(&[
        "deploy",
        place.to_str().unwrap(),
        "-n",
        &units.to_string(),
        "--env",
        &env,
    ]);
    local.settle();
    local
}

/// Runs the action `report` and returns its results.
fn report(local: &Local, unit: &str) -> Value {
    let text = local.ok(&["run", unit, "report", "word=back", "--format", "json"]);
    let document: Value = serde_json::from_str(&text).unwrap();
    document.as_object().unwrap().values().next().unwrap()["results"].clone()
}

/// Returns a result that holds JSON.
fn json(results: &Value, key: &str) -> Value {
    serde_json::from_str(results[key].as_str().unwrap()).unwrap()
}

#[test]
fn a_charm_on_ops_starts_sees_its_peers_and_runs_actions() {
    for variant in ["3.6", "4.0"] {
        let local = deployed(variant, 2);
        let unit = local.unit("counter/0");
        assert_eq!(unit["workload-status"]["message"], "hello from counter/0");
        assert_eq!(unit["open-ports"][0], "8080/tcp");
        assert_eq!(
            local.status()["applications"]["counter"]["version"],
            "3.9.0"
        );

        let leader = report(&local, "counter/leader");
        let other = report(&local, "counter/1");
        assert_eq!(
            (&leader["leader"], &other["leader"]),
            (&"True".into(), &"False".into())
        );
        assert_eq!(
            (&leader["token"], &other["token"]),
            (&"first".into(), &"first".into())
        );
        assert_eq!(leader["word"], "back");
        assert_eq!(leader["planned"], "2");
        assert_eq!(
            json(&leader, "greetings"),
            serde_json::json!({"counter/1": "hello"})
        );
        assert_eq!(leader["address"], local.unit("counter/0")["public-address"]);
        let file = json(&leader, "storage")[0].as_str().unwrap().to_owned();
        assert_eq!(fs::read_to_string(file).unwrap(), "data/0");
        let events = json(&leader, "events");
        let events: Vec<&str> = events
            .as_array()
            .unwrap()
            .iter()
            .map(|event| event.as_str().unwrap())
            .collect();
        assert_eq!(
            events[..6],
            [
                "data_storage_attached",
                "install",
                "peers_relation_created",
                "leader_elected",
                "config_changed",
                "start"
            ]
        );
        let failed = local.run(&["run", "counter/0", "fail"]);
        assert!(
            failed.stdout.contains("failed: as asked"),
            "{}",
            failed.stdout
        );
        let log = local.run(&["debug-log", "--level", "WARNING"]).stdout;
        assert!(!log.contains("Traceback"), "{log}");
    }
}

#[test]
fn a_charm_on_ops_reacts_to_changes_and_is_removed_cleanly() {
    let local = deployed("4.0", 2);
    // A unit gets secret-changed hooks only after its first read.
    assert_eq!(report(&local, "counter/1")["token"], "first");
    local.ok(&["config", "counter", "greeting=good day", "limit=11"]);
    local.until("the secret's change reached the other unit", || {
        report(&local, "counter/1")["token"] == "limit-11"
            && json(&report(&local, "counter/1"), "events")
                .to_string()
                .contains("secret_changed")
    });
    assert_eq!(
        local.unit("counter/1")["workload-status"]["message"],
        "good day from counter/1"
    );
    local.ok(&["add-unit", "counter", "--wait"]);
    assert_eq!(
        json(&report(&local, "counter/2"), "greetings")["counter/0"],
        "good day"
    );
    local.ok(&["remove-unit", "counter/0", "--wait=60s"]);
    local.until("another unit leads", || {
        local.unit("counter/1")["leader"] == true || local.unit("counter/2")["leader"] == true
    });
    local.settle();
    assert_eq!(report(&local, "counter/leader")["planned"], "2");
    let PythonCharm {
        place,
        interpreter: _,
    } = prepare(&charm("ops"), &[OPS]);
    local.ok(&["refresh", "counter", "--path", place.to_str().unwrap()]);
    local.until("the upgrade is known", || {
        json(&report(&local, "counter/1"), "events")
            .to_string()
            .contains("upgrade_charm")
    });
    local.settle();
    let log = local.run(&["debug-log", "--level", "WARNING"]).stdout;
    assert!(
        !log.contains("Traceback") && !log.contains("ERROR"),
        "{log}"
    );
}
