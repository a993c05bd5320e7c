//! The parts of the interface that files, types and help texts show, without a server.

mod commands;
mod library;
mod peers;

use std::{collections::BTreeSet, fs};

use planner::fixture::seen;
use serde_json::Value;
use testkit::programs::repository;
use valkey_operator::{
    actions::{
        failover_history,
        pre_check::{self, Operation},
        pre_refresh,
        probe::Probes,
        topology, verify,
    },
    history::Entry,
};

use crate::list::{self, Found};

fn text(file: &str) -> String {
    fs::read_to_string(repository().join(file)).unwrap()
}

fn yaml(file: &str) -> Value {
    serde_yaml::from_str(&text(file)).unwrap()
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// Returns what a declaration says, without its description and its list of values.
fn properties(declaration: &Value) -> String {
    let properties: BTreeSet<String> = members(declaration)
        .filter(|(key, _)| !["description", "enum"].contains(&key.as_str()))
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    Vec::from_iter(properties).join(" ")
}

#[test]
fn a_change_shows_as_one_entry_that_is_gone_and_one_that_is_new() {
    let set = |entries: [&str; 2]| entries.map(str::to_owned).into();
    assert_eq!(
        list::differences(&set(["same", "port=1"]), &set(["same", "port=2"])),
        ["gone or changed: port=1", "new: port=2"]
    );
}

#[test]
fn options_keep_their_types_and_defaults() {
    let mut found = Found::default();
    for (name, option) in members(&yaml("config.yaml")["options"]) {
        found.add(format!("option {name} {}", properties(option)));
    }
    found.expect("options");
}

#[test]
fn actions_keep_their_parameters() {
    let mut found = Found::default();
    for (action, schema) in members(&yaml("actions.yaml")) {
        let required: Value = elements(&schema["required"]).cloned().collect();
        found.add(format!("action {action} requires {required}"));
        for (name, parameter) in members(&schema["params"]) {
            found.add(format!(
                "parameter {action} {name} {}",
                properties(parameter)
            ));
            for value in elements(&parameter["enum"]) {
                found.add(format!("parameter {action} {name} accepts {value}"));
            }
        }
    }
    found.expect("actions");
}

#[test]
fn endpoints_storage_and_resources_stay() {
    let mut found = Found::default();
    for file in ["metadata.yaml", "kubernetes.yaml"] {
        let metadata = yaml(file);
        for section in [
            "peers",
            "provides",
            "requires",
            "storage",
            "resources",
            "containers",
        ] {
            for (name, declaration) in members(&metadata[section]) {
                found.add(format!("{section} {name} {}", properties(declaration)));
            }
        }
    }
    found.expect("metadata");
}

/// A unit test of the metrics shows that the reference has exactly the names that the code has. The module `running`
/// compares the labels with a real page.
#[test]
fn metrics_and_alerts_keep_their_names_and_labels() {
    let mut found = Found::default();
    let reference = text("docs/reference/metrics.md");
    for row in reference.lines().filter(|row| row.starts_with("| `")) {
        let cells: Vec<&str> = row.trim_matches('|').split(" | ").collect();
        let name = cells[0].trim().trim_matches('`');
        found.add(format!("metric {name}"));
        // Tables without a column for labels have two cells.
        if let [_, labels, _] = cells[..] {
            for label in labels.split('`').skip(1).step_by(2) {
                found.add(format!("metric {name} label {label}"));
            }
        }
    }
    for group in elements(&yaml("monitoring/alerts.yaml")["groups"]) {
        for alert in elements(&group["rules"]).filter_map(|rule| rule["alert"].as_str()) {
            found.add(format!("alert {alert}"));
        }
    }
    found.expect("metrics");
}

/// The fields of the other actions are in the modules `running` and `backups`.
#[test]
fn reports_keep_their_json_fields() {
    let mut found = Found::default();
    // A unit that copies and one that is down fill the fields that a healthy application leaves empty.
    let (seen, probes) = (seen("me=0 leader 0:P 1:R 2:S 3:X"), Probes::default());
    let safety = pre_check::judge(&seen, &probes, Operation::Remove);
    for (action, answer) in [
        (
            "show-topology",
            topology::answer(&topology::describe(&seen, &probes)),
        ),
        ("verify", verify::answer(&verify::assess(&seen, &probes))),
        ("pre-check", pre_check::answer(&safety)),
        (
            "pre-refresh-check",
            pre_refresh::answer(&pre_refresh::judge(&seen, &probes)),
        ),
        (
            "failover-history",
            failover_history::answer(vec![Entry::default()]),
        ),
    ] {
        found.fields(&format!("field {action}"), &answer.unwrap().json);
    }
    found.expect("reports");
}

#[test]
fn former_json_fields_have_the_values_of_the_current_ones() {
    let (seen, probes) = (seen("me=0 0:P 1:R 2:R"), Probes::default());
    let topology = topology::answer(&topology::describe(&seen, &probes))
        .unwrap()
        .json;
    let verification = verify::answer(&verify::assess(&seen, &probes))
        .unwrap()
        .json;
    assert_eq!(topology["naming"], "3 of 3 Sentinels agree on valkey/0");
    assert_eq!(topology["naming"], topology["consensus"]);
    for document in [topology, verification] {
        assert_eq!(document["margin"]["may-be-lost"], 1);
        assert_eq!(document["margin"], document["fault-tolerance"]);
    }
}
