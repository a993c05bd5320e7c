//! Table tests, one line per case.

use crate::actions::probe::Probe;
use planner::{fixture::seen, observation::Seen};

use super::*;

fn show(verification: &Verification) -> String {
    let texts: Vec<&str> = verification
        .findings
        .iter()
        .map(|finding| finding.text.as_str())
        .collect();
    format!("{}: {}", verification.verdict, texts.join("; "))
}

#[test]
fn the_worst_finding_is_the_verdict() {
    for (case, expected) in [
        ("me=0 0:P 1:R 2:R", "OK: "),
        ("me=0 0:P 1:R 2:R 3:R 4:R", "OK: "),
        (
            "me=0 0:P",
            "DEGRADED: only one unit: there is no copy of the data and no failover",
        ),
        (
            "me=0 0:P 1:R",
            "DEGRADED: only two units: there is no automatic failover; add a third unit",
        ),
        (
            "me=0 0:P 1:R 2:R 3:N",
            "DEGRADED: valkey/3 has not joined yet",
        ),
        ("me=0 0:P 1:R 2:Rd", "DEGRADED: valkey/2 is being removed"),
        (
            "me=0 0:P 1:R 2:X",
            "DEGRADED: 2 of 3 Sentinels agree on the primary; server of valkey/2 does not answer: connection refused; Sentinel of valkey/2 does not answer: connection refused",
        ),
        (
            "me=0 0:N",
            "FAIL: no unit has joined yet; valkey/0 has not joined yet",
        ),
    ] {
        assert_eq!(
            show(&assess(&seen(case), &Probes::default())),
            expected,
            "{case}"
        );
    }
}

#[test]
fn broken_writes_or_failover_are_a_failure() {
    for (case, expected) in [
        ("me=1 0:X 1:R 2:R names=0", "no unit accepts writes"),
        (
            "me=1 0:X 1:R 2:R names=0",
            "primary valkey/0 does not accept writes",
        ),
        (
            "me=0 0:P 1:P 2:R",
            "more than one unit accepts writes: valkey/0, valkey/1",
        ),
        (
            "me=0 0:P 1:Rz 2:X",
            "1 of 3 Sentinels available, a failover needs 2",
        ),
        (
            "me=0 0:P 1:Rs 2:Rs",
            "valkey/0 refuses writes: 0 of 1 required replicas connected",
        ),
        (
            "me=0 0:P 1:Ro 2:Rs",
            "no replica can take over: valkey/1 is not in sync with the primary, valkey/2 does not answer",
        ),
    ] {
        let verification = assess(&seen(case), &Probes::default());
        let text = show(&verification);
        assert_eq!(verification.verdict, Verdict::Fail, "{case}: {text}");
        assert!(
            verification
                .findings
                .iter()
                .any(|finding| finding.text == expected && finding.verdict == Verdict::Fail),
            "{case}: {expected}: {text}"
        );
    }
}

#[test]
fn the_additional_checks_count() {
    let unit = |number: u8| UnitName::new(format!("valkey/{number}"));
    let probe = |no_quorum: Option<&str>, rights: &[&str]| Probe {
        no_quorum: no_quorum.map(str::to_owned),
        tilted: false,
        rights_missing: rights.iter().map(|text| (*text).to_owned()).collect(),
        gateway: None,
    };
    for (probes, expected) in [
        (
            vec![probe(None, &[]), probe(None, &[]), probe(None, &[])],
            Verdict::Ok,
        ),
        (
            vec![
                probe(None, &[]),
                probe(Some("NOQUORUM"), &[]),
                probe(None, &[]),
            ],
            Verdict::Degraded,
        ),
        (
            vec![
                probe(None, &[]),
                probe(Some("NOQUORUM"), &[]),
                probe(Some("NOQUORUM"), &[]),
            ],
            Verdict::Fail,
        ),
        (
            vec![
                probe(None, &[]),
                probe(None, &["no slaveof"]),
                probe(None, &[]),
            ],
            Verdict::Degraded,
        ),
        (
            vec![
                probe(None, &[]),
                probe(None, &["no slaveof"]),
                probe(None, &["no slaveof"]),
            ],
            Verdict::Fail,
        ),
    ] {
        let probes: Probes = probes
            .into_iter()
            .zip(0..)
            .map(|(probe, number)| (unit(number), probe))
            .collect();
        let verification = assess(&seen("me=0 0:P 1:R 2:R"), &probes);
        assert_eq!(verification.verdict, expected, "{}", show(&verification));
    }
}

#[test]
fn a_broken_disk_is_a_failure_only_on_the_primary() {
    for (unit, expected) in [("valkey/0", Verdict::Fail), ("valkey/1", Verdict::Degraded)] {
        let mut seen = seen("me=0 0:P 1:R 2:R");
        if let Some(Seen::Known(server)) = seen.servers.get_mut(&UnitName::new(unit)) {
            server.disk_trouble = Some("full".to_owned());
        }
        assert_eq!(
            assess(&seen, &Probes::default()).verdict,
            expected,
            "{unit}"
        );
    }
}

#[test]
fn the_action_fails_with_the_worst_finding() {
    let failed = answer(&assess(
        &seen("me=1 0:X 1:R 2:R names=0"),
        &Probes::default(),
    ));
    let failure = failed
        .ok()
        .and_then(|answer| answer.failure)
        .unwrap_or_default();
    assert!(
        failure.starts_with("FAIL: no unit accepts writes (and "),
        "{failure}"
    );
    let fine = answer(&assess(&seen("me=0 0:P 1:R 2:R"), &Probes::default()));
    let fine = fine
        .map(|answer| (answer.text, answer.failure))
        .unwrap_or_default();
    assert_eq!(
        fine,
        (
            "OK

Primary          valkey/0
Fault tolerance  1 more failure
Vulnerabilities  known up to 2026-07-21
"
            .to_owned(),
            None
        )
    );
}

#[test]
fn known_vulnerabilities_of_all_units_are_reported() {
    // Unit 2 has version 9.1.2, the others have 8.0.1.
    let seen = seen("me=0 0:P 1:R 2:Rn 3:X");
    let found = vulnerabilities(&seen, "");
    let [text, unknown] = found.as_slice() else {
        panic!("{found:?}");
    };
    let expected = "valkey/0, valkey/1: Valkey 8.0.1 has known vulnerabilities: update it to ";
    assert!(text.starts_with(expected), "{text}");
    let newer = "valkey/2: Valkey 9.1.2 is newer than the charm's list of vulnerabilities, which ends on 2026-";
    assert!(unknown.starts_with(newer), "{unknown}");
    let fixed = "CVE-2025-49844, CVE-2026-23479, CVE-2026-56684, CVE-2026-63639";
    assert_eq!(vulnerabilities(&seen, fixed), [unknown.as_str()]);

    let healthy = assess(
        &planner::fixture::seen("me=0 0:P 1:R 2:R"),
        &Probes::default(),
    );
    let services = pods::services::Findings {
        wrong: Vec::new(),
        advice: found,
    };
    let answer = answer(&healthy.with_services(services)).unwrap();
    let begin = format!("OK, with notes\n\nNotes:\n- NOTE: {expected}");
    assert!(answer.text.starts_with(&begin), "{}", answer.text);
}

#[test]
fn verify_reports_wrong_labels_and_advice() {
    let healthy = || assess(&planner::fixture::seen("me=0 0:P 1:R 2:R"), &Probes::new());
    let texts = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect();
    for (wrong, advice, expected) in [
        (&[][..], &[][..], Verdict::Ok),
        (&[], &["Services need trust"], Verdict::Ok),
        (&["label"], &["Services need trust"], Verdict::Degraded),
    ] {
        let found = pods::services::Findings {
            wrong: texts(wrong),
            advice: texts(advice),
        };
        let verification = healthy().with_services(found);
        assert_eq!(verification.verdict, expected, "{wrong:?} {advice:?}");
        let texts_found: Vec<&str> = verification
            .findings
            .iter()
            .map(|finding| finding.text.as_str())
            .collect();
        assert_eq!(texts_found, [wrong, advice].concat(), "the worst first");
    }
}
