//! Table tests, one line per case.

use super::*;
use planner::fixture::seen;

fn detail(case: &str) -> Detail {
    let seen = seen(case);
    let plan = planner::plan(&seen);
    describe(&seen, &plan, "active: primary".to_owned())
}

#[test]
fn facts_explain_the_status() {
    for (case, name, expected) in [
        ("me=0 0:P 1:R 2:R", "Role", "primary"),
        ("me=1 0:P 1:R 2:R", "Role", "replica of valkey/0, link up"),
        ("me=0 0:P 1:R 2:R", "Plan", "done"),
        (
            "me=0 0:P 1:R 2:R lease=valkey/2",
            "Membership lease",
            "held by valkey/2",
        ),
        (
            "me=0 0:P 1:N lock=1",
            "Rolling-ops lock",
            "held by valkey/1",
        ),
        (
            "me=1 0:P 1:N asks",
            "Rolling-ops lock",
            "free; requested by this unit to start",
        ),
        ("me=1 old 0:P 1:R 2:R", "Settings pending", "restart"),
        (
            "me=0 0:P 1:R 2:R",
            "Bootstrap",
            "valkey/0 is the bootstrap unit (decision 1, done)",
        ),
        (
            "me=1 0:P 1:X 2:R",
            "Processes",
            "server stopped, Sentinel stopped, watcher running",
        ),
        (
            "me=1 0:P 1:X 2:R",
            "Position",
            "recorded: offset 100 in history h, epoch 1, as replica, no clean shutdown",
        ),
    ] {
        let detail = detail(case);
        let value = detail
            .facts
            .iter()
            .find(|(fact, _)| *fact == name)
            .map(|(_, value)| value.as_str());
        assert_eq!(value, Some(expected), "{case} {name}");
    }
}

#[test]
fn the_table_shows_internal_state_only_where_it_is_not_idle() {
    let names = |case| {
        let text = answer(&detail(case)).unwrap().text;
        let rows = text.lines().filter_map(|line| line.split_once("  "));
        rows.map(|(name, _)| name).collect::<Vec<_>>().join(", ")
    };
    assert_eq!(
        names("me=0 0:P 1:R 2:R"),
        "Unit, Status, Role, Leader, Server version, Charm version"
    );
    for (case, name) in [
        ("me=0 0:P 1:N lock=1", "Rolling-ops lock"),
        ("me=0 0:P 1:R 2:R lease=valkey/2", "Membership lease"),
        ("me=1 old 0:P 1:R 2:R", "Settings pending"),
        ("me=2 0:X 1:X 2:Rs names=0", "Position, Processes"),
    ] {
        assert!(names(case).contains(name), "{case}: {}", names(case));
    }
}

#[test]
fn the_detail_says_what_the_user_can_do() {
    let waits = detail("me=2 0:X 1:X 2:Rs names=0");
    assert!(!waits.advice.is_empty(), "{waits:?}");
    assert!(!waits.violations.is_empty());
    let settled = detail("me=0 0:P 1:R 2:R");
    assert_eq!(settled.advice, Vec::<String>::new());
    let json = answer(&settled)
        .map(|answer| answer.json)
        .unwrap_or_default();
    assert_eq!(json["facts"]["settings-pending"], "none");
    assert_eq!(
        json["facts"]["lease"], "free",
        "names in the table may change, keys do not"
    );
}

#[test]
fn preserved_data_sets_are_shown_with_the_writes_that_exist_only_there() {
    let set = |about: Option<StalePrimary>| PreservedSet {
        path: "/kept/1".into(),
        about: about.and_then(|about| serde_json::to_vec(&about).ok()),
    };
    let stale_primary = |lost_bytes, lost_writes| {
        Some(StalePrimary {
            lost_bytes,
            lost_writes,
            ..StalePrimary::default()
        })
    };
    assert_eq!(preserved_data(&[]), "none");
    for (about, expected) in [
        (None, "may contain writes that exist nowhere else"),
        (
            stale_primary(None, None),
            "may contain writes that exist nowhere else",
        ),
        (stale_primary(Some(0), Some(0)), "no known lost writes"),
        (
            stale_primary(Some(90), Some(3)),
            "up to about 3 writes exist only here",
        ),
        (
            stale_primary(Some(90), None),
            "90 B of writes exist only here",
        ),
    ] {
        assert_eq!(
            preserved_data(&[set(about)]),
            format!("/kept/1 ({expected})")
        );
    }
}
