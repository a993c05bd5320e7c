//! Table tests, one line per case.

use super::*;
use planner::fixture::{seen, server_of};

fn show(choice: Result<Choice, Vec<String>>) -> String {
    match choice {
        Ok(choice) => format!("{} to {}", choice.from, choice.to),
        Err(reasons) => format!("no: {}", reasons.join("; ")),
    }
}

fn target(text: &str) -> Option<UnitName> {
    (!text.is_empty()).then(|| UnitName::new(text))
}

#[test]
fn only_a_safe_switchover_is_chosen() {
    for (case, wanted, expected) in [
        // The fixture's replicas are one byte apart: the lower number is further along.
        ("me=2 0:P 1:R 2:R", "", "valkey/0 to valkey/1"),
        ("me=0 0:P 1:R 2:R", "valkey/2", "valkey/0 to valkey/2"),
        (
            "me=0 0:P 1:R 2:R",
            "valkey/9",
            "no: valkey/9 is not a unit of this application",
        ),
        (
            "me=0 0:P 1:R 2:R",
            "other/0",
            "no: other/0 is not a unit of this application",
        ),
        (
            "me=0 0:P 1:R 2:R",
            "valkey/0",
            "no: valkey/0 is the primary already",
        ),
        (
            "me=0 0:P 1:R 2:X",
            "valkey/2",
            "no: valkey/2 does not answer",
        ),
        ("me=0 0:P 1:R 2:X", "", "valkey/0 to valkey/1"),
        (
            "me=0 0:P 1:R 2:Ro",
            "valkey/2",
            "no: valkey/2 is not in sync with the primary",
        ),
        ("me=0 0:P 1:R 2:Rd", "valkey/2", "no: valkey/2 is leaving"),
        ("me=0 0:P 1:Rd 2:R", "", "valkey/0 to valkey/2"),
        // A newer primary could not be followed by an older replica.
        ("me=0 0:P 1:Rn 2:R 3:R", "", "valkey/0 to valkey/2"),
        ("me=0 0:P 1:Rn 2:Rn", "", "valkey/0 to valkey/1"),
        ("me=0 0:P 1:R", "", "valkey/0 to valkey/1"),
        ("me=0 0:P", "", "no: no other unit is a member"),
        (
            "me=0 0:P 1:R 2:R 3:N lock=3",
            "",
            "no: valkey/3 is starting; try again when it has finished",
        ),
        (
            "me=0 old 0:P 1:R 2:R lock=2",
            "",
            "no: valkey/2 is restarting; try again when it has finished",
        ),
        (
            "me=0 0:P 1:R 2:R lease=valkey/2",
            "",
            "no: valkey/2 is joining or departing; try again when it has finished",
        ),
        (
            "me=0 0:P 1:X 2:X",
            "",
            "no: valkey/1 does not answer, valkey/2 does not answer",
        ),
        (
            "me=1 0:X 1:R 2:R",
            "",
            "no: no unit accepts writes; primary 10.0.0.99 does not accept writes",
        ),
    ] {
        let choice = choose(&seen(case), &Probes::default(), target(wanted).as_ref());
        assert_eq!(show(choice), expected, "{case} {wanted}");
    }
}

#[test]
fn a_lagging_replica_is_rejected_as_target_and_never_chosen() {
    let mut seen = seen("me=0 0:P 1:R 2:R");
    let me = seen.me.clone();
    server_of(&mut seen, &me).replicas[0].lag_s = 7;
    let probes = Probes::default();
    assert_eq!(
        show(choose(&seen, &probes, target("valkey/1").as_ref())),
        "no: valkey/1 lags behind: it has acknowledged nothing for 7 s"
    );
    assert_eq!(show(choose(&seen, &probes, None)), "valkey/0 to valkey/2");
}

#[test]
fn a_switchover_waits_only_for_replicas_that_are_ready_soon() {
    let mut attached = seen("me=0 0:P 1:R 2:R");
    let me = attached.me.clone();
    server_of(&mut attached, &me).replicas[0].online = false;
    assert!(is_ready_soon(&attached, target("valkey/1").as_ref()));
    assert!(is_ready_soon(&attached, None));
    assert!(!is_ready_soon(&attached, target("valkey/2").as_ref()));
    for (case, wanted) in [
        ("me=0 0:P 1:R 2:R", ""),
        ("me=0 0:P 1:R 2:X", "valkey/2"),
        ("me=0 0:P 1:R 2:Ro", "valkey/2"),
        ("me=0 0:P 1:R 2:R", "valkey/0"),
        ("me=1 0:X 1:R 2:R", ""),
    ] {
        assert!(
            !is_ready_soon(&seen(case), target(wanted).as_ref()),
            "{case}"
        );
    }
}

#[test]
fn a_primary_that_cannot_write_to_disk_can_switch_over() {
    let mut seen = seen("me=0 0:P 1:R 2:R");
    let me = seen.me.clone();
    server_of(&mut seen, &me).disk_trouble = Some("full".to_owned());
    assert_eq!(
        show(choose(&seen, &Probes::default(), None)),
        "valkey/0 to valkey/1"
    );
}

#[test]
fn a_switchover_asks_a_busy_primary_again_but_not_a_lost_one() {
    let mut busy = seen("me=1 0:P 1:R 2:R");
    assert!(!is_primary_only_busy(&busy));
    busy.servers.remove(&UnitName::new("valkey/0"));
    assert!(is_primary_only_busy(&busy));
    assert!(!is_primary_only_busy(&seen("me=1 names=0 0:X 1:R 2:R")));
}
