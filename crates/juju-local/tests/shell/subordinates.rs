//! Subordinate charms: their units come and go with the units of other applications.

use std::fs;

use serde_json::Value;

use super::local::{Local, charm};

/// Deploys the shell charm as a subordinate one that goes along with any application.
fn deploy_helper(local: &Local) {
    let place = local.scratch().join("helper");
    fs::create_dir(&place).unwrap();
    for file in ["dispatch", "manifest.yaml", "config.yaml"] {
        fs::copy(charm("shell").join(file), place.join(file)).unwrap();
    }
    let metadata = "name: helper\nsummary: s\ndescription: d\nsubordinate: true\n\
        requires:\n  host:\n    interface: juju-info\n    scope: container\n";
    fs::write(place.join("metadata.yaml"), metadata).unwrap();
    let env = format!("SHELL_CHARM={}", local.notes().display());
    local.ok(&["deploy", place.to_str().unwrap(), "--env", &env]);
}

/// Returns the subordinate units of a unit.
fn helpers(local: &Local, unit: &str) -> Vec<String> {
    let status = local.status();
    let found = status["applications"]["app"]["units"][unit]["subordinates"].as_object();
    found
        .into_iter()
        .flatten()
        .map(|(name, _)| name.clone())
        .collect()
}

#[test]
fn each_principal_unit_has_its_own_subordinate_one() {
    let local = Local::deployed("3.6", 2);
    deploy_helper(&local);
    assert!(
        local
            .refused(&["add-unit", "helper"])
            .contains("application is a subordinate")
    );
    local.ok(&["integrate", "helper", "app"]);
    local.ok(&["add-unit", "app"]);
    let mut all = Vec::new();
    for unit in ["app/0", "app/1", "app/2"] {
        local.until("the subordinate unit is there", || {
            helpers(&local, unit).len() == 1
        });
        all.extend(helpers(&local, unit));
    }
    local.settle();
    for (unit, helper) in ["app/0", "app/1", "app/2"].iter().zip(&all) {
        // It shares the machine, and sees nobody else through the relation.
        let asked = "echo $JUJU_PRINCIPAL_UNIT $JUJU_MACHINE_ID $(unit-get private-address) $(relation-list -r $(relation-ids host))";
        let expected = format!("echo {unit} $JUJU_MACHINE_ID $(unit-get private-address) {unit}");
        assert_eq!(local.exec(helper, asked), local.exec(unit, &expected));
        assert_eq!(
            local
                .exec(unit, "relation-list -r $(relation-ids juju-info)")
                .trim(),
            helper
        );
    }
    let table = local.ok(&["status"]);
    assert!(table.contains(&format!("\n  {}", all[1])), "{table}");

    // A reboot of the machine concerns both.
    let before = local.events(&all[1]).len();
    local.ok(&["handle", "reboot", "app/1"]);
    local.until("the subordinate unit starts again", || {
        local.since(&all[1], before).contains(&"start".to_owned())
    });

    // It goes before its principal does; the others stay.
    assert!(
        local
            .refused(&["remove-unit", &all[0]])
            .contains("to remove use remove-relation")
    );
    local.ok(&["remove-unit", "app/0", "--wait"]);
    assert_eq!(local.events(&all[0]).last().unwrap(), "remove");
    assert_eq!(local.exec(&all[2], "echo here"), "here\n");
    local.ok(&["remove-relation", "helper", "app"]);
    local.until("all subordinate units are gone", || {
        helpers(&local, "app/1").is_empty() && helpers(&local, "app/2").is_empty()
    });
    local.settle();
    assert_eq!(local.unit("app/1")["workload-status"]["current"], "active");
    assert_ne!(local.status()["applications"]["helper"], Value::Null);
}

#[test]
fn in_4_0_all_units_of_a_container_relation_see_each_other() {
    let local = Local::deployed("4.0", 2);
    deploy_helper(&local);
    local.ok(&["integrate", "helper", "app"]);
    for helper in ["helper/0", "helper/1"] {
        local.until_event("app/0", &format!("juju-info-relation-joined {helper}"));
        local.until_event(helper, "host-relation-joined app/0");
    }
}

#[test]
fn a_container_relation_needs_a_subordinate_charm() {
    let local = Local::new("4.0");
    let place = local.scratch().join("alone");
    fs::create_dir(&place).unwrap();
    fs::copy(
        charm("shell").join("manifest.yaml"),
        place.join("manifest.yaml"),
    )
    .unwrap();
    let metadata = "name: alone\nsummary: s\ndescription: d\n\
        requires:\n  host:\n    interface: juju-info\n    scope: container\n";
    fs::write(place.join("metadata.yaml"), metadata).unwrap();
    for name in ["one", "other"] {
        local.ok(&["deploy", place.to_str().unwrap(), name, "-n", "0"]);
    }
    let why = local.refused(&["integrate", "one:host", "other:juju-info"]);
    assert!(
        why.contains("requires at least one subordinate application"),
        "{why}"
    );
}
