//! Tables for units that could wait for each other: which one continues.

use super::{
    Observation, Plan, Step,
    fixture::{monitor_of, seen, server_of, unit},
    invariants,
    observation::{Known, Progress, Role, Seen},
    plan,
    tests::show,
};
use crate::limits::FOLLOW_LIMIT;

/// Makes a unit request the lock to start, with data that it had as primary.
fn returns_with_data(seen: &mut Observation, number: u8) {
    let primary = super::fixture::seen("me=0 0:P")
        .mine()
        .data
        .position
        .clone();
    if let Some(known) = seen.units.get_mut(&unit(number)) {
        known.data.position = primary;
        known.data.lock.number = 1;
        known.data.lock.wants = Some(super::peer_data::LockPurpose::Start);
    }
}

#[test]
fn a_unit_with_no_primary_to_join_releases_the_lock_to_one_with_newer_data() {
    let yields = "act: release the rolling-ops lock; \
                  wait: waiting for valkey/0, which may hold the newest data";
    let waits = "wait: waiting for a primary";
    for (case, returns, expected) in [
        ("me=2 lock=2 0:N 1:X 2:N", true, yields),
        // No unit with data requests the lock.
        ("me=2 lock=2 0:N 1:X 2:N", false, waits),
        // It is being removed and starts nothing anymore.
        ("me=2 lock=2 0:Nd 1:X 2:N", true, waits),
        // There is an active primary.
        (
            "me=2 lock=2 0:N 1:P 2:N",
            true,
            "act: take the membership lease",
        ),
    ] {
        let mut observation = seen(case);
        if returns {
            returns_with_data(&mut observation, 0);
        }
        assert_eq!(show(&plan(&observation)), expected, "{case}, {returns}");
    }
    // The unit with the newer data keeps the lock, so they do not release it to each other.
    let mut fuller = seen("me=0 lock=0 0:N 1:X 2:N");
    returns_with_data(&mut fuller, 0);
    if let Some(other) = fuller.units.get_mut(&unit(2)) {
        other.data.lock.number = 1;
        other.data.lock.wants = Some(super::peer_data::LockPurpose::Start);
    }
    assert_eq!(show(&plan(&fuller)), waits);
    // After an unclean shutdown, this unit may have the newest data.
    for (clean, expected) in [(false, waits), (true, yields)] {
        let mut unsure = seen("me=2 lock=2 0:N 1:X 2:N");
        returns_with_data(&mut unsure, 0);
        unsure.local.has_data = true;
        unsure.local.identity = seen("me=0 0:R").local.identity;
        if let Some(identity) = &mut unsure.local.identity {
            identity.unit = unit(2);
            if let Some(position) = &mut identity.position {
                position.clean = clean;
            }
            if let Some(known) = unsure.units.get_mut(&unit(2)) {
                known.data.position = identity.position.clone();
            }
        }
        assert_eq!(show(&plan(&unsure)), expected, "clean {clean}");
    }
}

#[test]
fn a_joining_unit_releases_the_lock_only_to_one_that_has_all_its_data() {
    let yields = "act: release the rolling-ops lock; \
                  wait: waiting for valkey/0, which may hold the newest data";
    let keeps = "poll: waiting for a primary to grant the membership lease";
    // The other unit recorded offset 100 of history h.
    for (history, offset, keys, expected) in [
        ("own", 0, 0, yields),
        // After a restart, the offset begins at 0, whatever the server has.
        ("own", 0, 5, keeps),
        ("h", 99, 5, yields),
        ("h", 100, 5, yields),
        ("h", 101, 5, keeps),
        ("own", 7, 5, keeps),
    ] {
        let mut observation = seen("me=2 lock=2 lease=unknown 0:N 1:X 2:Jzo");
        let server = server_of(&mut observation, &unit(2));
        history.clone_into(&mut server.history);
        (server.offset, server.keys) = (offset, keys);
        returns_with_data(&mut observation, 0);
        assert_eq!(
            show(&plan(&observation)),
            expected,
            "{history} {offset} {keys}"
        );
    }
}

#[test]
fn the_last_member_stays_active_until_a_unit_has_joined() {
    let case = "me=0 leaving lease=unknown names=7 0:Rd 1:N";
    let waits = "poll: removal blocked: valkey/1 has not copied the data yet; \
                 wait until it has joined, or remove it too";
    for (down_for_ms, expected) in [(10_000, waits), (60_000, "act: promote valkey/0")] {
        let mut observation = seen(case);
        let monitor = monitor_of(&mut observation, &unit(0));
        monitor.down = true;
        monitor.down_for_ms = down_for_ms;
        assert_eq!(show(&plan(&observation)), expected, "{down_for_ms}");
    }
    // It had already stopped its Sentinel to leave as a replica of a primary that is gone by now.
    assert_eq!(
        show(&plan(&seen("me=0 leaving lease=unknown names=7 0:Rdz 1:N"))),
        "act: start Sentinel for primary 10.0.0.0"
    );
    // While a member with the same data stays, no departing unit is promoted.
    let mut others = seen("me=1 names=7 0:Rd 1:R");
    crate::fixture::server_of(&mut others, &unit(1)).offset = 110;
    for number in 0..2 {
        let monitor = monitor_of(&mut others, &unit(number));
        monitor.down = true;
        monitor.down_for_ms = 60_000;
    }
    assert_eq!(show(&plan(&others)), "act: promote valkey/1");
}

#[test]
fn a_single_member_recognizes_its_previous_address() {
    for (alone, expected) in [
        (true, "act: start the server as primary"),
        // The unit without a known address may be the reported primary.
        (
            false,
            "act: preserve the data set; start the server as a replica of 10.0.0.9",
        ),
    ] {
        let mut observation = seen("me=0 leaving lease=unknown names=9 0:Pds 1:N");
        if let Some(joining_unit) = observation.units.get_mut(&unit(1)) {
            joining_unit.data.address = None;
        }
        let monitor = monitor_of(&mut observation, &unit(0));
        monitor.others.clear();
        if !alone {
            monitor.others.push(super::observation::Known {
                host: "10.0.0.9".to_owned(),
                id: "id9".to_owned(),
                down: true,
            });
        }
        assert_eq!(show(&plan(&observation)), expected, "alone {alone}");
    }
}

#[test]
fn a_departing_unit_stays_until_joined_units_know_about_the_switchover() {
    // Unit 1 joined after the databags were read, and is the primary now.
    let handed_over = |named: &str| {
        let mut observation = seen("me=0 leaving lease=mine names=1 0:Rd 1:J");
        let other = server_of(&mut observation, &unit(1));
        other.role = Role::Primary;
        if let Role::Replica { of, .. } = &mut server_of(&mut observation, &unit(0)).role {
            "10.0.0.1".clone_into(of);
        }
        named.clone_into(&mut monitor_of(&mut observation, &unit(1)).primary);
        observation
    };
    for (named, expected) in [
        ("10.0.0.0", "poll: waiting for a failover to finish"),
        ("10.0.0.1", "act: stop Sentinel; save and stop the server"),
    ] {
        assert_eq!(show(&plan(&handed_over(named))), expected, "{named}");
    }
    // It is notified, and its vote counts.
    assert_eq!(
        handed_over("10.0.0.0").member_hosts(),
        ["10.0.0.0", "10.0.0.1"]
    );
}

#[test]
fn a_unit_that_has_joined_no_longer_blocks_a_departing_one() {
    for (case, expected) in [
        (
            "me=0 leaving lease=unknown lock=2 names=1 0:Rdsz 1:R 2:J",
            "act: set the state to Left",
        ),
        (
            "me=0 leaving lease=unknown lock=2 names=1 0:Rdsz 1:R 2:S",
            "poll: waiting for valkey/2 to finish a membership change",
        ),
    ] {
        let mut observation = seen(case);
        for number in 0..3 {
            if observation.monitor(&unit(number)).is_some() {
                let monitor = monitor_of(&mut observation, &unit(number));
                monitor.others.retain(|other| other.host != "10.0.0.0");
                monitor.replicas.retain(|other| other.host != "10.0.0.0");
            }
        }
        let shown = show(&plan(&observation));
        assert!(shown.starts_with(expected), "{case}: {shown}");
    }
}

#[test]
fn the_replica_with_the_newest_data_is_promoted_although_another_is_promotable() {
    let mut observation = seen("me=0 leader names=7 0:R 1:R 2:R");
    for number in 0..3 {
        let monitor = monitor_of(&mut observation, &unit(number));
        monitor.down = true;
        monitor.down_for_ms = 60_000;
        // In the fixture, a higher unit number means a lower offset.
        server_of(&mut observation, &unit(number)).priority = u64::from(number == 2) * 100;
    }
    assert_eq!(observation.best_replica(), Some(unit(2)));
    assert_eq!(plan(&observation).steps(), [Step::Promote { to: unit(0) }]);
    // Offsets of different histories are not comparable.
    "other".clone_into(&mut server_of(&mut observation, &unit(2)).history);
    assert_eq!(plan(&observation).steps(), [Step::Promote { to: unit(2) }]);
}

/// Adds a unit's server to the replicas that the Sentinels list, as happens as soon as it connects.
fn listed(mut observation: Observation, number: u8) -> Observation {
    for member in 0..3 {
        if observation.monitor(&unit(member)).is_some() {
            let monitor = monitor_of(&mut observation, &unit(member));
            monitor.replicas.push(Known {
                host: format!("10.0.0.{number}"),
                id: format!("id{number}"),
                down: false,
            });
        }
    }
    observation
}

#[test]
fn a_unit_that_copies_the_data_does_not_block_others() {
    for (case, expected) in [
        // A replica or the primary leaves while a new unit copies its first data set.
        (
            "me=1 leaving lock=3 0:P 1:Rd 2:R 3:S",
            "act: take the membership lease",
        ),
        (
            "me=0 leaving lease=mine lock=3 0:Pd 1:R 2:R 3:S",
            "act: switch over from valkey/0 to valkey/1",
        ),
        (
            "me=1 leaving lease=mine lock=3 0:P 1:Rdsz 2:R 3:S",
            "act: prune departed members from the Sentinels of valkey/0, valkey/2",
        ),
        // The new unit has the data only when the copy is complete.
        (
            "me=0 leaving lock=1 0:Pd 1:S",
            "poll: removal blocked: valkey/1 is still copying the data (1 B of 2 B); \
             wait until it has joined, or remove it too",
        ),
    ] {
        let observation = listed(seen(case), if case.contains("3:S") { 3 } else { 1 });
        assert_eq!(show(&plan(&observation)), expected, "{case}");
        assert_eq!(observation.copying().len(), 1, "{case}");
    }
    // Meanwhile, the members are healthy.
    let calm = listed(seen("me=0 lock=3 0:P 1:R 2:R 3:S"), 3);
    assert_eq!(invariants::violations(&calm), Vec::<String>::new());
    assert_eq!(plan(&calm), Plan::Done);
    // A member that makes a new full copy, for example after an upgrade, also releases the lease.
    let mut copying = seen("me=1 lease=mine 0:P 1:R 2:R");
    let server = server_of(&mut copying, &unit(1));
    server.priority = 0;
    if let Role::Replica { syncing, .. } = &mut server.role {
        *syncing = Some(Progress {
            done: 1,
            total: None,
        });
    }
    assert_eq!(
        show(&plan(&copying)),
        "act: release the membership lease; poll: syncing from valkey/0: 1 B"
    );
}

#[test]
fn a_departing_primary_waits_briefly_until_a_replica_follows_the_new_one() {
    // Unit 0 switched over to unit 1 and has stopped; unit 2 does not follow yet.
    let mut turning = seen("me=0 leaving lease=mine names=1 0:Rdsz 1:P 2:R");
    server_of(&mut turning, &unit(1)).replicas.clear();
    assert_eq!(
        show(&plan(&turning)),
        "poll: waiting for a replica to follow the primary"
    );
    // The leader prunes later if no replica follows in time, makes a full copy, or does not answer.
    let mut long = turning.clone();
    long.now += FOLLOW_LIMIT.as_secs();
    let mut copies = turning.clone();
    if let Role::Replica { syncing, .. } = &mut server_of(&mut copies, &unit(2)).role {
        *syncing = Some(Progress {
            done: 1,
            total: None,
        });
    }
    let mut silent = turning;
    silent
        .servers
        .insert(unit(2), Seen::Unknown("no answer in time".to_owned()));
    for observation in [long, copies, silent] {
        let left = "act: set the state to Left; release the membership lease";
        assert_eq!(show(&plan(&observation)), left);
    }
}
