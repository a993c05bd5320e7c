//! How soon a primary stops and another one starts, and when none is replaced.

use testkit::models::Millis;

use crate::{Deciders, run, script::Script};

/// What clients saw after the last fault that may cost writes, in milliseconds from its start.
#[derive(Debug)]
struct Course {
    /// The last write of the old primary.
    old_until: Millis,
    /// The first write of another one.
    new_from: Option<Millis>,
    /// The longest time without a write.
    gap: Millis,
}

/// Runs faults on an application whose first primary is unit 0. No write of the old primary may follow one of the new.
fn play(units: u8, faults: &str) -> Course {
    let text = format!("seed=2 units={units} juju=3.6\n0 move-leader 0\n{faults}");
    let script: Script = text.parse().unwrap();
    let outcome = run::play(&script, Deciders::real(), false, 0);
    assert_eq!(outcome.violations, [], "{script}");
    let began = *outcome.harmed_at.last().unwrap();
    let before = outcome.acknowledged.partition_point(|it| it.at < began);
    let writes = &outcome.acknowledged[before - 1..];
    let old = writes[0].by;
    let course = Course {
        old_until: writes
            .iter()
            .rfind(|it| it.by == old)
            .unwrap()
            .at
            .saturating_sub(began),
        new_from: writes
            .iter()
            .find(|it| it.by != old)
            .map(|it| it.at - began),
        gap: writes
            .windows(2)
            .map(|two| two[1].at - two[0].at)
            .max()
            .unwrap(),
    };
    assert!(
        course.new_from.is_none_or(|from| course.old_until < from),
        "{script}{course:?}"
    );
    course
}

#[test]
fn a_lost_machine_stops_within_a_second_and_is_replaced_before_sentinel_would() {
    for (units, faults) in [
        (3, "60000 cut-off 0 12000"),
        (3, "60000 reboot 0 12000"),
        (5, "60000 cut-off 0 12000\n60000 cut-off 1 12000"),
    ] {
        let course = play(units, faults);
        // Clients wait for a second after each attempt without an answer.
        let in_time = course
            .new_from
            .is_some_and(|from| (2_000..4_000).contains(&from));
        assert!(course.old_until <= 1_000 && in_time, "{faults}: {course:?}");
    }
}

#[test]
fn a_primary_that_returns_during_the_election_never_writes_next_to_the_new_one() {
    let cuts = (1_500..2_800).step_by(150);
    let replaced: Vec<bool> = cuts
        .map(|cut| {
            play(3, &format!("60000 cut-off 0 {cut}"))
                .new_from
                .is_some()
        })
        .collect();
    assert!(
        replaced.contains(&true) && replaced.contains(&false),
        "{replaced:?}"
    );
    // A unit that boots promotes a replica, too.
    for off in [1_900, 2_100, 2_300] {
        play(3, &format!("60000 reboot 0 {off}"));
    }
    // Slow votes make the election last for seconds.
    for cut in [3_000, 4_500, 6_000] {
        play(
            3,
            &format!("59000 slow-disk 2 15000\n60000 cut-off 0 {cut}"),
        );
    }
}

#[test]
fn slow_replicas_do_not_engage_the_write_fence() {
    let course = play(
        3,
        "60000 slow-replication 1 1500 10000\n60000 slow-replication 2 1500 10000",
    );
    assert!(course.gap <= 100, "{course:?}");
}

#[test]
fn a_silent_server_gets_more_time_than_a_silent_machine_and_more_after_slow_forks() {
    for (faults, replaced) in [
        ("60000 freeze-server 0 4000", false),
        ("60000 freeze-server 0 8000", true),
        ("50000 slow-forks 3000\n60000 freeze-server 0 8000", false),
    ] {
        let course = play(3, faults);
        assert!(course.gap > 3_000, "{faults}: {course:?}");
        assert_eq!(course.new_from.is_some(), replaced, "{faults}: {course:?}");
    }
}

#[test]
fn a_machine_that_has_paused_gets_more_time() {
    let cut = "60000 cut-off 0 2800";
    assert!(play(3, cut).new_from.is_some());
    let course = play(3, &format!("50000 freeze-machine 0 1700\n{cut}"));
    assert_eq!(course.new_from, None);
}
