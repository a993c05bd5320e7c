//! What a charm sees of a relation that ends, with and without `--force`.

use std::fs;

use super::local::Local;

/// Prints what the tools say about the relation of the endpoint `in`, one line each.
const ASK: &str = r#"r=$(relation-ids in); echo "ids $r"
for tool in "relation-list -r $r" "relation-list -r $r --app" "relation-get -r $r --app - far" "relation-get -r $r --app - app" \
    "network-get peers --bind-address" "network-get peers --bind-address -r $(relation-ids peers)"; do
    if said=$($tool 2>&1); then echo "ok ${said%%.*}"; else echo "$said"; fi
done"#;

const NOT_FOUND: &str = "ERROR getting regular relation by key: relation not found";
const DENIED: &str = "ERROR permission denied (unauthorized access)";

fn related() -> Local {
    let local = Local::deployed("4.0", 1);
    local.deploy("far", 1);
    local.ok(&["integrate", "app:in", "far:out", "--wait"]);
    local.until_event("app/0", "in-relation-changed far/0");
    local.settle();
    let script = format!("({ASK}) >$SHELL_CHARM/said; mv $SHELL_CHARM/said $SHELL_CHARM/broken");
    local.on("app/0", "in-relation-broken", &script);
    local
}

fn said_when_broken(local: &Local) -> Vec<String> {
    let path = local.notes().join("broken");
    local.until("the relation is broken", || path.exists());
    let said = fs::read_to_string(path).unwrap();
    said.lines().map(|line| line.trim().to_owned()).collect()
}

#[test]
fn a_relation_can_be_read_in_its_last_hook_even_if_its_application_is_removed() {
    for removal in [
        &["remove-relation", "app:in", "far"][..],
        &["remove-application", "far"],
    ] {
        let local = related();
        local.ok(removal);
        let said = said_when_broken(&local);
        assert_eq!(said[..3], ["ids in:2", "ok", "ok far"]);
        assert!(said[3..].iter().all(|it| it.starts_with("ok")), "{said:?}");
    }
}

#[test]
fn a_relation_that_is_removed_by_force_stays_listed_and_runs_no_hook() {
    let local = related();
    let before = ["app/0", "far/0"].map(|unit| local.events(unit));
    local.ok(&["remove-relation", "app:in", "far", "--force"]);
    let said = local.exec("app/0", ASK);
    assert_eq!(
        said.lines().collect::<Vec<_>>(),
        [
            "ids in:2", "ok far/0", "ok far", NOT_FOUND, DENIED, "ok 127", "ok 127"
        ]
    );
    assert!(!local.exec("app/0", "goal-state").contains("far"));
    local.ok(&["handle", "agent-restart", "app/0"]);
    assert_eq!(local.exec("app/0", "relation-ids in").trim(), "");
    local.settle();
    assert_eq!(["app/0", "far/0"].map(|unit| local.events(unit)), before);
}

#[test]
fn after_a_forced_removal_of_the_other_application_hooks_run_for_a_relation_that_is_gone() {
    let local = related();
    local.ok(&["remove-application", "far", "--force", "--no-wait"]);
    assert_eq!(
        said_when_broken(&local),
        [
            "ids in:2", "ok", "ok far", NOT_FOUND, DENIED, DENIED, "ok 127"
        ]
    );
    local.settle();
    assert_eq!(local.exec("app/0", "relation-ids in").trim(), "");
}
