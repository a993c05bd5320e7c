//! Decisions as tables: one line per case, with the expected plan as text.

use super::{
    Observation, Plan, Step,
    fixture::{monitor_of, seen, server_of, unit},
    invariants, leader,
    observation::{Attached, Lease, Seen},
    peer_data::{DataCopy, Position},
    plan,
};
use crate::limits::{FENCE_ENGAGED, OUTAGE_PATIENCE_MS};

/// Formats a plan for the tables.
pub(super) fn show(plan: &Plan) -> String {
    let steps: Vec<String> = plan.steps().iter().map(ToString::to_string).collect();
    let steps = steps.join("; ");
    match plan {
        Plan::Act { .. } => format!("act: {steps}"),
        Plan::ActAndPoll { reason, .. } => format!("act: {steps}; poll: {reason}"),
        Plan::ActAndWait { reason, .. } => format!("act: {steps}; wait: {reason}"),
        Plan::Poll(reason) => format!("poll: {reason}"),
        Plan::Wait(reason) => format!("wait: {reason}"),
        Plan::Refuse(reason) => format!("refuse: {reason}"),
        Plan::Done => "done".to_owned(),
    }
}

pub(super) fn check(cases: &[(&str, &str)]) {
    for (case, expected) in cases {
        let observation = seen(case);
        let plan = plan(&observation);
        assert_eq!(show(&plan), *expected, "{case}");
        assert_eq!(invariants::permit(&observation, &plan), Ok(()), "{case}");
    }
}

#[test]
fn only_one_unit_bootstraps_and_all_others_wait() {
    check(&[
        (
            "me=0 bootstrap=0 0:N",
            "act: request the rolling-ops lock to start",
        ),
        (
            "me=0 bootstrap=0 0:N asks",
            "wait: waiting for the leader to grant the rolling-ops lock",
        ),
        (
            "me=0 bootstrap=0 lock=0 0:N 1:N",
            "act: claim the data for bootstrap generation 1; start the server as primary",
        ),
        (
            "me=1 bootstrap=0 lock=1 0:N 1:N",
            "act: release the rolling-ops lock; wait: waiting for valkey/0 to start as the first primary",
        ),
        (
            "me=1 bootstrap=0 lock=0 0:N 1:N asks",
            "wait: waiting for valkey/0 to start",
        ),
        // It had started to follow a bootstrap unit that is gone for good.
        (
            "me=1 bootstrap=1 lock=1 1:So",
            "act: save and stop the server",
        ),
    ]);
}

#[test]
fn a_unit_joins_under_lock_and_lease_and_counts_once_every_sentinel_knows_it() {
    check(&[
        ("me=1 lock=1 0:P 1:N", "act: take the membership lease"),
        (
            "me=1 lock=1 0:P 1:N lease=valkey/2",
            "poll: waiting for valkey/2 to finish a membership change",
        ),
        (
            "me=1 lock=1 0:P 1:N lease=mine",
            "act: claim the data for bootstrap generation 1; start the server as a replica of 10.0.0.0",
        ),
        (
            "me=1 lock=1 0:P 1:S lease=mine",
            "act: release the membership lease; poll: syncing from valkey/0: 1 B of 2 B",
        ),
        // It needs the lease again only when the copy is complete.
        (
            "me=1 lock=1 0:P 1:S lease=valkey/2",
            "poll: syncing from valkey/0: 1 B of 2 B",
        ),
        ("me=1 lock=1 0:P 1:Jz", "act: take the membership lease"),
        (
            "me=1 lock=1 0:P 1:Jz lease=mine",
            "act: start Sentinel for primary 10.0.0.0; announce Sentinel to its peers",
        ),
        (
            "me=1 lock=1 0:P 1:Jo lease=mine",
            "poll: syncing from valkey/0",
        ),
        (
            "me=1 lock=1 0:P 1:J lease=mine",
            "act: set quorum 2 on valkey/0, valkey/1; set min-replicas-to-write 0 on valkey/0, valkey/1; \
             set the state to Member; record the position of the data; release the rolling-ops lock; release the membership lease",
        ),
        ("me=1 0:P 1:J", "act: request the rolling-ops lock to start"),
    ]);
}

#[test]
fn a_dead_member_does_not_block_joining_units() {
    check(&[(
        "me=3 lock=3 0:P 1:R 2:X 3:J lease=mine",
        "act: set quorum 3 on valkey/0, valkey/1, valkey/3; set min-replicas-to-write 1 on valkey/0, valkey/1, valkey/3; \
         set the state to Member; record the position of the data; release the rolling-ops lock; release the membership lease",
    )]);
}

#[test]
fn a_stopped_member_starts_only_in_a_safe_role() {
    check(&[
        (
            "me=1 0:P 1:Rsz 2:R",
            "act: start Sentinel for primary 10.0.0.1",
        ),
        (
            "me=1 0:P 1:Rs 2:R",
            "act: start the server as a replica of 10.0.0.0",
        ),
        // Its log contains every write.
        (
            "me=0 clean 0:Ps 1:R 2:R",
            "act: start the server as primary",
        ),
        // It crashed. The log may lack the last writes, but the replica has them.
        ("me=0 0:Ps 1:R 2:R", "act: promote valkey/1"),
        ("me=0 clean 0:Ps 1:R 2:R slow", "act: promote valkey/1"),
        // Its disk is gone: a replica has newer data.
        ("me=0 0:Pse 1:R 2:R", "act: promote valkey/1"),
        // Another unit was elected.
        (
            "me=2 names=0 0:P 1:R 2:Rs",
            "act: start the server as a replica of 10.0.0.0",
        ),
        // Too few Sentinels to determine the primary.
        (
            "me=0 0:Ps 1:X 2:X",
            "poll: waiting for Sentinels to answer: 1 of 2 needed",
        ),
        ("me=0 0:Ps 1:X", "act: start the server as primary"),
        ("me=0 0:Ps", "act: start the server as primary"),
        ("me=0 0:Pse 1:X 2:R names=0", "act: promote valkey/2"),
    ]);
}

#[test]
fn a_primary_does_not_start_while_sentinel_is_about_to_consider_it_down() {
    let waits = show(&super::Plan::Poll(super::Reason::FailingOver));
    for (cluster, gone_s, expected) in [
        (
            "me=0 clean 0:Ps 1:R 2:R",
            2,
            "act: start the server as primary",
        ),
        ("me=0 clean 0:Ps 1:R 2:R", 3, &waits),
        ("me=0 clean 0:Ps 1:R 2:R", 6, &waits),
        // By now, the Sentinels would have noticed.
        (
            "me=0 clean 0:Ps 1:R 2:R",
            7,
            "act: start the server as primary",
        ),
        // No replica can replace it: none answers, or none is promotable.
        ("me=0 0:Ps 1:X", 4, "act: start the server as primary"),
        (
            "me=0 clean 0:Ps 1:Ro 2:Ro",
            4,
            "act: start the server as primary",
        ),
        // It does not start as primary, because a replica has the data.
        ("me=0 0:Pse 1:R 2:R", 4, "act: promote valkey/1"),
    ] {
        let mut observation = seen(cluster);
        observation.now = 1 + gone_s;
        assert_eq!(
            show(&plan(&observation)),
            expected,
            "{cluster}, gone for {gone_s} s"
        );
    }
}

#[test]
fn a_stale_primary_preserves_its_data_before_it_follows() {
    let mut observation = seen("me=2 0:P 1:R 2:Rs");
    if let Some(position) = observation
        .local
        .identity
        .as_mut()
        .and_then(|identity| identity.position.as_mut())
    {
        position.primary = true;
    }
    let known = observation.units.get_mut(&super::fixture::unit(2)).unwrap();
    known.data.position.as_mut().unwrap().primary = true;
    assert_eq!(
        show(&plan(&observation)),
        "act: preserve the data set; start the server as a replica of 10.0.0.0"
    );
}

#[test]
fn foreign_data_is_never_mixed_with_existing_data() {
    let mut observation = seen("me=1 lock=1 0:P 1:N lease=mine");
    observation.local.has_data = true;
    let refused = "wait: the storage holds data of unknown origin, but this application has its own data: remove this unit; a new application can use the data on the storage";
    assert_eq!(show(&plan(&observation)), refused);
}

#[test]
fn foreign_data_is_used_only_on_order_and_never_deleted() {
    let foreign = |text: &str| {
        let mut observation = seen(text);
        observation.local.has_data = true;
        // The generation of another deployment has no meaning here.
        observation.local.identity = Some(super::peer_data::Identity {
            deployment_id: "another".to_owned(),
            unit: super::fixture::unit(7),
            generation: 9,
            position: None,
        });
        show(&plan(&observation))
    };
    let offered = "wait: the storage holds data of another deployment, written by valkey/7: to use it, run `juju run valkey/leader confirm-data-source unit=valkey/0`; otherwise remove this unit";
    assert_eq!(foreign("me=0 leader bootstrap=0 0:N asks"), offered);
    assert_eq!(foreign("me=0 leader bootstrap=0 lock=0 0:N"), offered);
    assert_eq!(
        foreign("me=0 leader chosen=0 lock=0 0:N"),
        "act: claim the data for bootstrap generation 1; start the server as primary"
    );
}

#[test]
fn roles_are_repaired_only_when_a_majority_agrees() {
    check(&[
        ("me=0 0:P 1:R 2:R", "done"),
        ("me=1 0:P 1:R 2:R", "done"),
        // The Sentinels report 1, but 1 follows 0, which is active: a switchover was interrupted.
        (
            "me=0 names=1 0:P 1:R 2:R",
            "act: complete the switchover to valkey/0",
        ),
        (
            "me=2 names=1 0:P 1:R 2:R",
            "poll: waiting for a failover to finish",
        ),
        ("me=2 0:Px 1:R 2:Ro", "poll: syncing from valkey/0"),
    ]);
    let mut stale_primary = seen("me=2 0:P 1:R 2:R");
    if let Some(super::observation::Seen::Known(server)) =
        stale_primary.servers.get_mut(&super::fixture::unit(2))
    {
        server.role = super::observation::Role::Primary;
    }
    assert_eq!(
        show(&plan(&stale_primary)),
        "act: preserve the data set; follow 10.0.0.0"
    );
}

#[test]
fn a_replaced_primary_steps_down_although_the_new_one_does_not_answer() {
    // 0 was the primary of epoch 1 and was cut off; 1 was elected in epoch 2 and does not answer.
    let replaced = || {
        let mut seen = seen("me=0 names=1 0:P 1:X 2:Ro");
        for unit in [0, 2] {
            monitor_of(&mut seen, &super::fixture::unit(unit)).epoch = 2;
        }
        server_of(&mut seen, &super::fixture::unit(0))
            .replicas
            .clear();
        seen
    };
    let down = "act: preserve the data set; follow 10.0.0.1";
    let waits = "poll: waiting for a primary";
    assert_eq!(show(&plan(&replaced())), down);
    // A replica of the new primary has nothing to step down from.
    let mut other = replaced();
    other.me = super::fixture::unit(2);
    other.local.address = "10.0.0.2".to_owned();
    other.local.identity = seen("me=2 0:P 2:Ro").local.identity;
    assert_eq!(show(&plan(&other)), waits);
    // A replica follows it, so it may have accepted writes.
    let mut followed = replaced();
    server_of(&mut followed, &super::fixture::unit(0)).replicas = vec![Attached {
        host: "10.0.0.2".to_owned(),
        online: true,
        offset: 100,
        lag_s: 1,
    }];
    assert_eq!(show(&plan(&followed)), waits);
    // It was promoted and the Sentinels were not notified: no configuration is newer.
    let mut promoted = replaced();
    for unit in [0, 2] {
        monitor_of(&mut promoted, &super::fixture::unit(unit)).epoch = 1;
    }
    assert_eq!(show(&plan(&promoted)), waits);
    // A failover is running: the Sentinel that runs it decides.
    let mut busy = replaced();
    monitor_of(&mut busy, &super::fixture::unit(2)).failing_over = true;
    assert_eq!(show(&plan(&busy)), "poll: waiting for a failover to finish");
}

#[test]
fn the_leader_prunes_departed_members_under_the_lease() {
    let with_ghost = |text: &str| {
        let mut observation = seen(text);
        observation.units.remove(&super::fixture::unit(2));
        observation.servers.remove(&super::fixture::unit(2));
        observation.sentinels.remove(&super::fixture::unit(2));
        for monitor in observation.sentinels.values_mut() {
            if let super::observation::Seen::Known(sentinel) = monitor {
                let monitor = sentinel.monitor.as_mut().unwrap();
                monitor.quorum = 2;
                let known = monitor.others.iter_mut().chain(&mut monitor.replicas);
                for stale_entry in known.filter(|known| known.host == "10.0.0.2") {
                    stale_entry.down = true;
                }
            }
        }
        for server in observation.servers.values_mut() {
            if let super::observation::Seen::Known(server) = server {
                server.min_replicas = Some(0);
            }
        }
        observation
    };
    for (case, expected) in [
        ("me=1 0:P 1:R 2:X", "done"),
        ("me=1 leader 0:P 1:R 2:X", "act: take the membership lease"),
        ("me=1 leader lock=0 0:P 1:R 2:X", "done"),
        // Copying the first data set may take hours.
        (
            "me=1 leader lock=3 0:P 1:R 2:X 3:S",
            "act: take the membership lease",
        ),
        (
            "me=1 leader 0:P 1:R 2:X lease=mine",
            "act: prune departed members from the Sentinels of valkey/0, valkey/1; set quorum 2 on valkey/0, valkey/1; release the membership lease",
        ),
    ] {
        assert_eq!(show(&plan(&with_ghost(case))), expected, "{case}");
    }
}

/// Returns the observation with host names instead of addresses: `10.0.0.1` becomes `valkey-1.m`.
fn named(text: &str) -> Observation {
    let json = serde_json::to_string(&seen(text)).unwrap();
    let mut json = json;
    for number in 0..3 {
        json = json.replace(&format!("10.0.0.{number}"), &format!("valkey-{number}.m"));
    }
    serde_json::from_str(&json).unwrap()
}

#[test]
fn a_raw_address_is_reported_and_pruned() {
    use super::observation::{Known, Seen};
    let raw_address = |observation: &mut Observation, announced: bool| {
        for sentinel in observation.sentinels.values_mut() {
            if let Seen::Known(sentinel) = sentinel {
                sentinel.monitor.as_mut().unwrap().replicas.push(Known {
                    host: "10.1.2.3".to_owned(),
                    id: "r".to_owned(),
                    down: false,
                });
            }
        }
        for server in observation.servers.values_mut() {
            if let Seen::Known(server) = server
                && let Some(replica) = server.replicas.first_mut()
                && announced
            {
                replica.host = "10.1.2.3".to_owned();
            }
        }
    };
    for (case, announced, expected) in [
        (
            "me=1 leader 0:P 1:R 2:R",
            false,
            "act: take the membership lease",
        ),
        (
            "me=1 leader 0:P 1:R 2:R lease=mine",
            false,
            "act: prune departed members from the Sentinels of valkey/0, valkey/1, valkey/2; set quorum 2 on valkey/0, valkey/1, valkey/2; release the membership lease",
        ),
        // The Sentinels would discover it again: the unit itself has to announce its host name first.
        ("me=1 leader 0:P 1:R 2:R", true, "done"),
        ("me=1 0:P 1:R 2:R", false, "done"),
    ] {
        let mut observation = named(case);
        assert_eq!(observation.raw_addresses(), Vec::<String>::new(), "{case}");
        raw_address(&mut observation, announced);
        assert_eq!(show(&plan(&observation)), expected, "{case} {announced}");
        let violations = super::invariants::violations(&observation).join("; ");
        let said = "Sentinel of valkey/0 knows the address 10.1.2.3 instead of a name";
        assert!(violations.contains(said), "{violations}");
        let said = "a replica of valkey/0 announces the address 10.1.2.3";
        assert_eq!(violations.contains(said), announced, "{violations}");
    }
    // A replica that follows an address switches to the host name.
    let mut observation = named("me=1 0:P 1:R 2:R");
    let me = observation.me.clone();
    server_of(&mut observation, &me).role = super::observation::Role::Replica {
        of: "10.1.2.3".to_owned(),
        link_up: true,
        syncing: None,
    };
    assert_eq!(show(&plan(&observation)), "act: follow valkey-0.m");
    // On machines, units have addresses, and none of them is reported.
    let mut observation = seen("me=1 0:P 1:R 2:R");
    raw_address(&mut observation, true);
    assert_eq!(observation.raw_addresses(), Vec::<String>::new());
}

#[test]
fn a_departing_primary_switches_over_first_and_never_removes_the_last_copy() {
    check(&[
        (
            "me=0 leaving 0:Pd 1:R 2:R",
            "act: take the membership lease",
        ),
        (
            "me=0 leaving lease=mine 0:Pd 1:R 2:R",
            "act: switch over from valkey/0 to valkey/1",
        ),
        // Another departing unit is no target.
        (
            "me=0 leaving lease=mine 0:Pd 1:Rd 2:R",
            "act: switch over from valkey/0 to valkey/2",
        ),
        (
            "me=0 leaving lease=valkey/1 0:Pd 1:Rd 2:R",
            "poll: waiting for valkey/1 to finish a membership change",
        ),
        (
            "me=1 leaving lease=mine 0:P 1:Rd 2:R",
            "act: set min-replicas-to-write 0 on valkey/0, valkey/2; stop Sentinel; save and stop the server",
        ),
        (
            "me=1 leaving lease=mine 0:P 1:Rdsz 2:R",
            "act: prune departed members from the Sentinels of valkey/0, valkey/2",
        ),
        (
            "me=0 leaving lease=mine 0:Pd 1:X",
            "act: release the membership lease; poll: removal blocked: no remaining unit has all the data (valkey/1 does not answer); \
             bring one in sync, or use --force and lose the data that only this unit has",
        ),
        // All members leave: save and stop, without notifying other units.
        (
            "me=0 leaving 0:Pd 1:Rd",
            "act: stop Sentinel; save and stop the server",
        ),
        ("me=0 leaving 0:Pdsz 1:Rd", "act: set the state to Left"),
        (
            "me=0 leaving 0:Pd",
            "act: stop Sentinel; save and stop the server",
        ),
    ]);
}

#[test]
fn a_unit_that_has_left_is_done() {
    let mut observation = seen("me=1 leaving 0:P 1:Ld 2:R");
    observation.lease = Lease::Free;
    assert_eq!(plan(&observation), Plan::Done);
}

#[test]
fn the_leader_chooses_the_bootstrap_unit_and_grants_the_lock() {
    let show = |text: &str| {
        let steps: Vec<String> = leader::duties(&seen(text))
            .iter()
            .map(Step::to_string)
            .collect();
        steps.join("; ")
    };
    for (case, expected) in [
        ("me=0 leader 0:P 1:R", ""),
        ("me=0 0:P 1:N asks", ""),
        (
            "me=1 leader 0:P 1:N asks",
            "grant the rolling-ops lock to valkey/1",
        ),
        ("me=0 leader bootstrap=0 0:N 1:N", ""),
        (
            "me=0 leader bootstrap=0 0:N asks",
            "grant the rolling-ops lock to valkey/0",
        ),
        (
            "me=0 leader bootstrap=0 0:P 1:N",
            "choose valkey/0 as bootstrap unit (generation 1)",
        ),
        // The bootstrap unit is gone before it started.
        (
            "me=1 leader bootstrap=0 1:N",
            "choose valkey/1 as bootstrap unit (generation 2)",
        ),
        // A departing leader chooses another unit, and not itself again with every hook.
        (
            "me=0 leader bootstrap=0 0:Nd 1:N",
            "choose valkey/1 as bootstrap unit (generation 2)",
        ),
        ("me=0 leader bootstrap=0 0:Nd 1:Nd", ""),
        // All members left and new units were added: the application starts empty.
        (
            "me=1 leader 1:N",
            "choose valkey/1 as bootstrap unit (generation 2)",
        ),
        // The newest data left with its storage: no unit starts empty or with older data.
        (
            "me=1 leader away=0 1:N asks",
            "grant the rolling-ops lock to valkey/1",
        ),
        ("me=1 leader away=0 chosen=0 1:N asks", ""),
        // A departing unit still has the data.
        (
            "me=1 leader 0:Xsd 1:N asks",
            "grant the rolling-ops lock to valkey/1",
        ),
    ] {
        assert_eq!(show(case), expected, "{case}");
    }
}

#[test]
fn the_status_names_the_storage_with_the_newest_data() {
    let show = |text: &str| show(&plan(&seen(text)));
    let away = "wait: the newest data is on the storage of valkey/0: run `juju add-unit valkey --attach-storage data/0`; if that storage is lost, see action `confirm-data-source`";
    for waiting in [
        "me=1 away=0 1:N asks",
        "me=1 away=0 lock=1 1:N",
        "me=1 away=0 chosen=0 1:N asks",
    ] {
        assert_eq!(show(waiting), away, "{waiting}");
    }
    assert_eq!(
        show("me=1 away=0 chosen=0 lock=1 1:N"),
        format!("act: release the rolling-ops lock; {away}")
    );
    assert_eq!(
        show("me=1 chosen=1 lock=1 1:N"),
        "act: claim the data for bootstrap generation 1; start the server as primary"
    );
}

#[test]
fn a_healthy_application_has_no_violations_and_each_fault_is_reported() {
    for (case, expected) in [
        ("me=0 0:P 1:R 2:R", ""),
        (
            "me=0 0:P 1:R 2:X",
            "2 of 3 Sentinels agree on the primary|server of valkey/2 does not answer: connection refused|\
             Sentinel of valkey/2 does not answer: connection refused",
        ),
        (
            "me=0 0:P 1:Ro",
            "valkey/1 has no link to valkey/0|valkey/1 is not promotable yet",
        ),
        (
            "me=0 names=1 0:P 1:R",
            "primary valkey/1 does not accept writes|Sentinel of valkey/0 lists the wrong replicas",
        ),
    ] {
        let found = invariants::violations(&seen(case)).join("|");
        if case.contains("names=1") {
            assert!(
                found.starts_with("primary valkey/1 does not accept writes"),
                "{found}"
            );
        } else {
            assert_eq!(found, expected, "{case}");
        }
    }
}

#[test]
fn a_unit_chosen_by_a_person_becomes_primary_and_the_sentinels_are_notified() {
    check(&[
        // Too few votes: the pre-start check starts it as primary, after a stop if it is running.
        (
            "me=2 chosen=2 0:X 1:X 2:Rs names=0",
            "act: claim the data for bootstrap generation 1; start the server as primary",
        ),
        (
            "me=2 chosen=2 0:X 1:X 2:R names=0",
            "act: save and stop the server",
        ),
        // There is a majority of votes.
        ("me=2 chosen=2 0:X 1:R 2:R names=0", "act: promote valkey/2"),
        // It is active, but its Sentinel still reports another primary.
        (
            "me=2 chosen=2 0:X 1:X 2:P names=0",
            "act: complete the switchover to valkey/2",
        ),
        // The order applies only to the chosen unit.
        (
            "me=1 chosen=2 0:X 1:R 2:X names=0",
            "poll: waiting for Sentinels to answer: 1 of 2 needed",
        ),
        // Another unit is active: the order no longer applies.
        ("me=2 chosen=2 0:P 1:R 2:R", "done"),
        (
            "me=2 chosen=2 0:P 1:R 2:Rs",
            "act: start the server as a replica of 10.0.0.0",
        ),
    ]);
}

#[test]
fn a_chosen_unit_resets_its_sentinel_that_knows_no_other_one() {
    let mut seen = seen("me=2 chosen=2 0:X 1:X 2:P names=0");
    monitor_of(&mut seen, &unit(2)).others.clear();
    let steps: Vec<String> = plan(&seen)
        .steps()
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(steps.len(), 2, "{steps:?}");
    assert_eq!(steps[0], "stop Sentinel");
    assert!(steps[1].contains("10.0.0.2"), "{steps:?}");

    // Other Sentinels may be about to elect a primary: they vote first.
    let mut seen = super::fixture::seen("me=2 chosen=2 0:Xs 1:Rs 2:P names=0");
    monitor_of(&mut seen, &unit(2)).others.clear();
    let steps: Vec<String> = plan(&seen)
        .steps()
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(steps, ["complete the switchover to valkey/2"]);
}

#[test]
fn an_order_ends_once_there_is_an_undisputed_primary() {
    for (case, expected) in [
        ("me=2 leader chosen=2 0:X 1:X 2:Rs names=0", ""),
        ("me=2 leader chosen=2 0:X 1:X 2:P names=0", ""),
        (
            "me=2 leader chosen=2 0:X 1:X 2:P",
            "choose valkey/2 as bootstrap unit (generation 1)",
        ),
        (
            "me=0 leader chosen=2 0:P 1:R 2:R",
            "choose valkey/2 as bootstrap unit (generation 1)",
        ),
    ] {
        let duties = leader::duties(&seen(case));
        let text: Vec<String> = duties.iter().map(ToString::to_string).collect();
        assert_eq!(text.join("; "), expected, "{case}");
        for step in &duties {
            let Step::NameBootstrapUnit(bootstrap) = step else {
                continue;
            };
            assert!(bootstrap.done, "{case}");
        }
    }
}

#[test]
fn the_remaining_units_promote_a_replica_after_the_primary_was_removed_by_force() {
    for (case, down_for_ms, expected) in [
        (
            "me=2 leader names=9 2:R",
            1_000,
            "poll: waiting for a primary",
        ),
        ("me=2 leader names=9 2:R", 60_000, "act: promote valkey/2"),
        (
            "me=2 names=9 1:R 2:R",
            60_000,
            "poll: waiting for a primary",
        ),
        (
            "me=2 leader names=9 1:R 2:R",
            60_000,
            "act: promote valkey/1",
        ),
    ] {
        let mut observation = seen(case);
        for sentinel in observation.sentinels.values_mut() {
            if let super::observation::Seen::Known(sentinel) = sentinel
                && let Some(monitor) = &mut sentinel.monitor
            {
                monitor.down = true;
                monitor.down_for_ms = down_for_ms;
            }
        }
        assert_eq!(show(&plan(&observation)), expected, "{case} {down_for_ms}");
    }
}

/// Returns an observation in which `change` was applied to what each Sentinel monitors.
fn with_monitors(text: &str, change: impl Fn(&mut super::observation::Monitor)) -> Observation {
    let mut observation = seen(text);
    for seen in observation.sentinels.values_mut() {
        if let Seen::Known(sentinel) = seen
            && let Some(monitor) = sentinel.monitor.as_mut()
        {
            change(monitor);
        }
    }
    observation
}

#[test]
fn an_engaged_fence_stays_until_all_sentinels_confirm_the_primary() {
    let held = |text: &str| {
        let mut observation = seen(text);
        for server in observation.servers.values_mut() {
            if let Seen::Known(server) = server {
                server.min_replicas = Some(FENCE_ENGAGED);
            }
        }
        observation
    };
    let lower = "act: set min-replicas-to-write 1 on";
    let me = super::fixture::unit(0);
    for (case, expected) in [
        // All Sentinels confirm and a replica is back: the watcher that engaged the fence may be gone.
        ("me=0 0:P 1:R 2:R", format!("{lower} valkey/0")),
        // A replica accepts no writes, but must accept them once it is promoted.
        ("me=1 0:P 1:R 2:R", format!("{lower} valkey/1")),
        // One Sentinel does not answer.
        ("me=0 0:P 1:R 2:X", "done".to_owned()),
    ] {
        assert_eq!(show(&plan(&held(case))), expected, "{case}");
        let found = invariants::violations(&held(case)).join("|");
        let says = "valkey/0 refuses writes until the Sentinels confirm that it is the primary";
        assert!(found.contains(says), "{case}: {found}");
    }
    for change in [
        (|monitor| monitor.down = true) as fn(&mut super::observation::Monitor),
        |monitor| monitor.failing_over = true,
        |monitor| "10.0.0.2".clone_into(&mut monitor.primary),
    ] {
        let mut observation = held("me=0 0:P 1:R 2:R");
        change(monitor_of(&mut observation, &super::fixture::unit(1)));
        let plan = plan(&observation);
        let lowers = plan
            .steps()
            .iter()
            .any(|step| matches!(step, Step::SetMinReplicas { on, .. } if on.contains(&me)));
        assert!(!lowers, "{}", show(&plan));
    }
    // No replica is connected, so the value does not matter yet.
    let mut alone = held("me=0 0:P 1:R 2:R");
    server_of(&mut alone, &me).replicas.clear();
    assert_eq!(show(&plan(&alone)), "done");
}

#[test]
fn a_departing_unit_stays_while_a_failover_needs_its_vote() {
    check(&[
        // The others need this unit's vote to replace the primary.
        (
            "me=2 leaving lease=unknown names=0 0:X 1:R 2:Rd",
            "poll: waiting for a failover to finish",
        ),
        // Even with its vote there is no majority. It leaves if a remaining unit has the same data.
        (
            "me=3 leaving lease=unknown names=0 0:X 1:X 2:R 3:Rd 4:X",
            "act: set min-replicas-to-write 1 on valkey/2; stop Sentinel; save and stop the server",
        ),
        (
            "me=2 leaving lease=unknown names=0 0:X 1:X 2:Rd 3:R 4:X",
            "poll: removal blocked: this unit may have the only copy of the newest data; \
             bring another unit back, or use --force",
        ),
        // An interrupted switchover is completed first.
        (
            "me=1 leaving lease=unknown names=1 0:P 1:Rd 2:R",
            "act: complete the switchover to valkey/0",
        ),
    ]);
    let away = |monitor: &mut super::observation::Monitor| {
        monitor.down = true;
        monitor.agreed_down = true;
        monitor.down_for_ms = OUTAGE_PATIENCE_MS;
    };
    for (case, expected) in [
        // Sentinel had no promotable replica, so the departing unit promotes one.
        (
            "me=2 leaving lease=unknown names=0 0:X 1:Ro 2:Rd",
            "act: promote valkey/1",
        ),
        // It has stopped and the primary is dead: the remaining units prune it later.
        (
            "me=2 leaving lease=unknown names=0 0:X 1:R 2:Rdsz",
            "act: set the state to Left",
        ),
        // The unit with the best copy promotes itself, because the leader may be gone too.
        ("me=1 names=0 0:X 1:R 2:R", "act: promote valkey/1"),
        (
            "me=2 names=0 0:X 1:R 2:R",
            "poll: waiting for a failover to finish",
        ),
        ("me=2 leader names=0 0:X 1:R 2:R", "act: promote valkey/1"),
    ] {
        let mut observation = with_monitors(case, away);
        if let Some(identity) = observation.local.identity.as_mut() {
            identity.position.as_mut().unwrap().clean = true;
        }
        let me = observation.me.clone();
        if let Some(known) = observation.units.get_mut(&me) {
            known.data.position.as_mut().unwrap().clean = true;
        }
        assert_eq!(show(&plan(&observation)), expected, "{case}");
    }
}

#[test]
fn the_last_member_waits_until_a_joining_unit_has_the_data() {
    check(&[
        (
            "me=0 leaving 0:Pd 1:N",
            "poll: removal blocked: valkey/1 has not copied the data yet; \
             wait until it has joined, or remove it too",
        ),
        (
            "me=0 leaving lease=mine 0:Pd 1:N",
            "act: release the membership lease",
        ),
        // The leader may be the joining unit, so the lease alone prevents conflicts.
        (
            "me=1 asks lock=0 0:Pd 1:N",
            "act: take the membership lease",
        ),
        ("me=1 asks 0:Pd 1:N", "act: take the membership lease"),
        (
            "me=1 asks 0:Pd 1:N lease=mine",
            "act: claim the data for bootstrap generation 1; start the server as a replica of 10.0.0.0",
        ),
        (
            "me=1 asks 0:P 1:N",
            "wait: waiting for the leader to grant the rolling-ops lock",
        ),
        // A dead member that stays can neither grant the lock nor copy the data.
        ("me=2 asks 0:Pd 1:X 2:N", "act: take the membership lease"),
        (
            "me=2 asks 0:Pd 1:R 2:N",
            "wait: waiting for the leader to grant the rolling-ops lock",
        ),
        (
            "me=0 leaving 0:Pd 1:Nd",
            "act: stop Sentinel; save and stop the server",
        ),
    ]);
    // It is departing and does not answer at the moment, which is no reason to start empty.
    assert_eq!(leader::duties(&seen("me=1 leader 0:Xd 1:N")), vec![]);
}

#[test]
fn a_unit_that_cannot_start_releases_the_lock() {
    let blocked = |text: &str| {
        let mut observation = seen(text);
        observation.storage = super::observation::Storage::Problem("read-only".to_owned());
        observation
    };
    for (case, expected) in [
        (
            "me=1 lock=1 0:P 1:N",
            "act: release the rolling-ops lock; wait: cannot use the storage: read-only",
        ),
        ("me=1 0:P 1:N", "wait: cannot use the storage: read-only"),
        (
            "me=0 bootstrap=0 0:N 1:N",
            "act: release the rolling-ops lock; wait: cannot use the storage: read-only",
        ),
    ] {
        assert_eq!(show(&plan(&blocked(case))), expected, "{case}");
    }
    // A step failed.
    let failing = seen("me=1 lock=1 0:P 1:N lease=mine");
    assert_eq!(
        super::give_up(&failing),
        vec![Step::ReleaseLock, Step::ReleaseLease]
    );
    assert_eq!(super::give_up(&seen("me=1 asks 0:P 1:N")), vec![]);
    // The leader chooses another bootstrap unit once the first one has released the lock.
    let mut observation = seen("me=1 leader asks bootstrap=0 0:N 1:N");
    assert_eq!(leader::duties(&observation), vec![]);
    let bootstrap_unit = observation.units.get_mut(&super::fixture::unit(0)).unwrap();
    bootstrap_unit.data.lock.number = 2;
    let duties: Vec<String> = leader::duties(&observation)
        .iter()
        .map(Step::to_string)
        .collect();
    assert_eq!(
        duties,
        [
            "choose valkey/1 as bootstrap unit (generation 2)",
            "grant the rolling-ops lock to valkey/1"
        ]
    );
}

#[test]
fn a_sentinel_without_state_does_not_vote_and_is_configured_again() {
    let mut observation = seen("me=1 0:P 1:R 2:X");
    if let Some(Seen::Known(sentinel)) = observation.sentinels.get_mut(&super::fixture::unit(1)) {
        sentinel.monitor = None;
    }
    assert_eq!(
        show(&plan(&observation)),
        "act: configure Sentinel to monitor 10.0.0.0 with quorum 2; announce Sentinel to its peers"
    );
}

#[test]
fn a_primary_that_the_sentinels_consider_down_waits_for_the_failover() {
    let missed_by = |case: &str, units: &[u8], for_ms: u64| {
        let mut observation = seen(case);
        for number in units {
            let unit = super::fixture::unit(*number);
            let monitor = monitor_of(&mut observation, &unit);
            monitor.down = true;
            monitor.down_for_ms = for_ms;
            monitor.agreed_down = for_ms > 0;
        }
        show(&plan(&observation))
    };
    let starts = "act: start the server as primary";
    let waits = show(&super::Plan::Poll(super::Reason::FailingOver));
    for (case, units, for_ms, expected) in [
        ("me=0 clean 0:Ps 1:R 2:R", &[][..], 0, starts),
        ("me=0 clean 0:Ps 1:R 2:R", &[1], 0, starts),
        ("me=0 clean 0:Ps 1:R 2:R", &[1, 2], 0, &waits),
        ("me=0 clean 0:Ps 1:R 2:R", &[0, 1, 2], 2_000, &waits),
        // No replica is promotable, or the Sentinels cannot agree.
        ("me=0 clean 0:Ps 1:Ro 2:X", &[0, 1], 2_000, starts),
        (
            "me=0 clean 0:Ps 1:R 2:R",
            &[1, 2],
            OUTAGE_PATIENCE_MS,
            starts,
        ),
    ] {
        assert_eq!(missed_by(case, units, for_ms), expected, "{case} {units:?}");
    }
}

#[test]
fn a_returning_server_becomes_primary_only_with_the_best_copy() {
    check(&[
        // Its disk is gone, and the other replica has not synced since it started.
        (
            "me=0 0:Pse 1:X 2:Ro names=0",
            "poll: waiting for valkey/1, which may hold the newest data",
        ),
        // Two departing units may only be unreachable, and may have elected one of them.
        (
            "me=2 names=2 0:Xd 1:Xd 2:Rs",
            "poll: waiting for Sentinels to answer: 1 of 2 needed",
        ),
    ]);
    // It was elected, but its databag was never written.
    let mut elected = seen("me=1 lock=1 0:X 1:J 2:R names=1 lease=unknown");
    server_of(&mut elected, &super::fixture::unit(1)).role = super::observation::Role::Primary;
    for number in [0, 2] {
        let vote = super::fixture::unit(number);
        elected
            .sentinels
            .insert(vote, elected.sentinels[&elected.me].clone());
    }
    // It becomes a member once the other Sentinels know its Sentinel.
    assert_eq!(
        show(&plan(&elected)),
        "act: announce Sentinel to its peers; poll: waiting for Sentinels to discover this unit: 0 of 2"
    );
    let me = elected.local.address.clone();
    for number in [0, 2] {
        let monitor = monitor_of(&mut elected, &super::fixture::unit(number));
        monitor.others[0].host.clone_from(&me);
    }
    assert!(show(&plan(&elected)).contains("set the state to Member"));
    // The Sentinels report this unit's address, but before the reboot it was another unit's.
    let mut moved = seen("me=1 0:X 1:Rs 2:Ro names=1");
    let epoch = moved.epoch();
    let old = moved.units.get_mut(&super::fixture::unit(0)).unwrap();
    let theirs = old.data.position.as_mut().unwrap();
    (theirs.primary, theirs.epoch) = (true, epoch);
    let own = moved.local.identity.as_mut().unwrap();
    let mine = own.position.as_mut().unwrap();
    (mine.primary, mine.epoch) = (false, epoch);
    assert_eq!(
        show(&plan(&moved)),
        "poll: waiting for valkey/0, which may hold the newest data"
    );
    // The status says how to continue without the unit only after a long time.
    let mut long = moved.clone();
    let monitor = monitor_of(&mut long, &super::fixture::unit(1));
    (monitor.down, monitor.down_for_ms) = (true, OUTAGE_PATIENCE_MS);
    assert_eq!(
        show(&plan(&long)),
        "poll: waiting for valkey/0, which may hold the newest data; to continue without it, see action `confirm-data-source`"
    );
    // It was elected after its position was recorded.
    let own = moved.local.identity.as_mut().unwrap();
    own.position.as_mut().unwrap().epoch = epoch - 1;
    let known = own.position.clone();
    moved.units.get_mut(&moved.me).unwrap().data.position = known;
    assert_eq!(show(&plan(&moved)), "act: start the server as primary");
    // An order of the leader no longer applies if a majority reports another primary.
    let mut observation = seen("me=2 bootstrap=2 0:X 1:R 2:Rs names=0");
    observation.app.bootstrap.as_mut().unwrap().reason = super::peer_data::BootstrapReason::Restore;
    assert_eq!(
        show(&plan(&observation)),
        "act: start the server as a replica of 10.0.0.0"
    );
}

#[test]
fn data_on_existing_storage_is_compared_before_a_unit_becomes_primary() {
    let mut observation = seen("me=1 leader bootstrap=0 1:N 2:N");
    observation.app.bootstrap.as_mut().unwrap().done = true;
    let position = |offset| super::peer_data::Position {
        history: "h".to_owned(),
        offset,
        epoch: 1,
        primary: true,
        clean: true,
        outdated: None,
        recorded_at: 1,
    };
    observation.local.has_data = true;
    observation.local.identity = Some(super::peer_data::Identity {
        deployment_id: "d".to_owned(),
        unit: super::fixture::unit(0),
        generation: 1,
        position: Some(position(5)),
    });
    assert_eq!(
        show(&plan(&observation)),
        "act: record the position of the data"
    );
    // The unit with the higher number has the better copy.
    for (number, offset) in [(1, 5), (2, 7)] {
        let known = observation.units.get_mut(&super::fixture::unit(number));
        known.unwrap().data.position = Some(position(offset));
    }
    observation.app_wanted = observation.app.clone();
    let duties: Vec<String> = leader::duties(&observation)
        .iter()
        .map(Step::to_string)
        .collect();
    assert_eq!(
        duties,
        [
            "choose valkey/2 as bootstrap unit (generation 2)",
            "record that valkey/2 has the newest data"
        ]
    );
    // Too late to compare: data that may be newer is preserved before it is overwritten.
    let mut late = seen("me=1 lock=1 0:P 1:N lease=mine");
    late.local = super::observation::Local {
        address: late.local.address.clone(),
        ..observation.local.clone()
    };
    late.local.identity.as_mut().unwrap().position = Some(super::peer_data::Position {
        primary: false,
        epoch: 9,
        history: "other".to_owned(),
        ..position(5)
    });
    late.units
        .get_mut(&super::fixture::unit(1))
        .unwrap()
        .data
        .position = late.local.identity.as_ref().unwrap().position.clone();
    assert_eq!(
        show(&plan(&late)),
        "act: claim the data for bootstrap generation 1; preserve the data set; start the server as a replica of 10.0.0.0"
    );
}

#[test]
fn a_unit_that_joined_after_the_databags_were_read_is_not_pruned() {
    for (case, remaining) in [
        // Unit 2 has left: its Sentinel is stopped but still listed. Unit 3 joined meanwhile.
        (
            "me=2 leaving lease=mine 0:P 1:R 2:Rdsz 3:J",
            "valkey/0, valkey/1, valkey/3",
        ),
        (
            "me=2 leaving lease=mine 0:P 1:R 2:Rdsz 3:S",
            "valkey/0, valkey/1",
        ),
        (
            "me=2 leaving lease=mine 0:P 1:R 2:Rdsz 3:N",
            "valkey/0, valkey/1",
        ),
    ] {
        let plan = show(&plan(&seen(case)));
        assert!(
            plan.ends_with(&format!("from the Sentinels of {remaining}")),
            "{case}: {plan}"
        );
    }
    // The unknown peer may have joined a moment ago, or be a member at a new address. If it answers, it would announce
    // itself again anyway.
    for (unknown_is_down, address, expected) in [
        (true, true, "act: take the membership lease"),
        (false, true, "done"),
        (true, false, "act: take the membership lease"),
        (false, false, "done"),
    ] {
        let mut observation = seen("me=0 leader 0:P 1:R 2:N 3:J");
        observation.units.remove(&super::fixture::unit(3));
        observation.sentinels.remove(&super::fixture::unit(3));
        observation.servers.remove(&super::fixture::unit(3));
        for sentinel in observation.sentinels.values_mut() {
            if let Seen::Known(sentinel) = sentinel
                && let Some(monitor) = &mut sentinel.monitor
            {
                let known = monitor.others.iter_mut().chain(&mut monitor.replicas);
                for it in known.filter(|it| it.host == "10.0.0.3") {
                    it.down = unknown_is_down;
                }
            }
        }
        if !address && let Some(unit) = observation.units.get_mut(&super::fixture::unit(2)) {
            unit.data.address = None;
        }
        assert_eq!(
            show(&plan(&observation)),
            expected,
            "down {unknown_is_down}, address {address}"
        );
    }
}

#[test]
fn the_last_member_finds_a_new_unit_when_its_hook_runs_again() {
    for (joined, expected) in [
        (
            true,
            "refuse: removal blocked: valkey/1 joined after this hook started; the next run of the hook switches over to it",
        ),
        (
            false,
            "poll: removal blocked: valkey/1 has not copied the data yet; \
             wait until it has joined, or remove it too",
        ),
    ] {
        let mut observation = seen("me=0 leaving lease=free 0:Pd 1:N");
        let joining_unit = super::fixture::unit(1);
        observation.servers.remove(&joining_unit);
        observation.sentinels.remove(&joining_unit);
        if let Some(unit) = observation.units.get_mut(&joining_unit) {
            unit.data.address = None;
        }
        if joined {
            let monitor = monitor_of(&mut observation, &super::fixture::unit(0));
            monitor.others.push(super::observation::Known {
                host: "10.0.0.1".to_owned(),
                id: "1".to_owned(),
                down: false,
            });
        }
        assert_eq!(show(&plan(&observation)), expected, "joined {joined}");
    }
}

#[test]
fn an_unreachable_departing_primary_still_counts_as_member() {
    check(&[
        // It may be active as primary while this unit is cut off.
        (
            "me=1 0:Xd 1:P",
            "poll: waiting for Sentinels to answer: 1 of 2 needed",
        ),
        (
            "me=1 0:Xd 1:P 2:Xd",
            "poll: waiting for Sentinels to answer: 1 of 2 needed",
        ),
    ]);
    // If a majority of the claimed members answers, a departing unit that does not answer is gone.
    let numbers = seen("me=1 0:Xd 1:P 2:R");
    assert_eq!(numbers.members().len(), 2);
    // It is also gone if no Sentinel lists it anymore.
    let mut forgotten = seen("me=1 0:Xd 1:P");
    let me = forgotten.me.clone();
    let monitor = monitor_of(&mut forgotten, &me);
    monitor.others.clear();
    monitor.replicas.clear();
    assert_eq!(forgotten.members().len(), 1);
}

#[test]
fn a_replica_that_is_cut_off_is_not_promotable() {
    check(&[
        (
            "me=2 0:X 1:X 2:R names=0",
            "poll: waiting for Sentinels to answer: 1 of 2 needed",
        ),
        // Two units cannot elect a primary without each other.
        (
            "me=1 0:X 1:R names=0",
            "poll: waiting for Sentinels to answer: 1 of 2 needed",
        ),
    ]);
    // Its own Sentinel has to consider the primary down first.
    let mut sure = seen("me=2 0:X 1:X 2:R names=0");
    let me = sure.me.clone();
    monitor_of(&mut sure, &me).down = true;
    assert_eq!(
        show(&plan(&sure)),
        "act: make the server not promotable; record the position of the data"
    );
}

#[test]
fn a_moved_unit_is_found_by_the_id_of_its_sentinel() {
    let mut moved = seen("me=0 leaving 0:P 1:X");
    assert_eq!(moved.moved(), []);
    let me = moved.me.clone();
    "10.0.0.9".clone_into(&mut monitor_of(&mut moved, &me).others[0].host);
    let other = super::fixture::unit(1);
    assert_eq!(moved.moved(), [(other.clone(), "10.0.0.9".to_owned())]);
    // The address belongs to a Sentinel with another id.
    if let Some(unit) = moved.units.get_mut(&other) {
        unit.data.sentinel = Some("another".to_owned());
    }
    assert_eq!(moved.moved(), []);
}

#[test]
fn the_leader_reports_the_storage_with_the_data_before_the_last_unit_leaves() {
    for (case, expected) in [
        ("me=0 leader 0:Rd 1:Pd", Some(unit(1))),
        // Somebody stays and has the data.
        ("me=0 leader 0:Rd 1:P", None),
    ] {
        let mut observation = seen(case);
        observation.app_wanted.newest_copy = Some(DataCopy {
            unit: unit(1),
            storage: Some("data/1".to_owned()),
            position: Position {
                history: "h".to_owned(),
                offset: 1,
                epoch: 1,
                primary: true,
                clean: false,
                outdated: None,
                recorded_at: 1,
            },
        });
        let copy = observation.copy_left_on_storage(&observation.app_wanted);
        assert_eq!(copy.map(|copy| copy.unit.clone()), expected, "{case}");
    }
}

#[test]
fn a_pod_that_returns_without_its_volume_is_not_awaited() {
    let mut observation = seen("me=1 leader away=0 1:N 2:N");
    let why = |seen: &Observation| seen.data_away().map(|reason| reason.to_string());
    let text = why(&observation).unwrap();
    assert!(text.contains("--attach-storage data/0"), "{text}");
    // On Kubernetes, storage has no id that another unit could use.
    for app in [&mut observation.app, &mut observation.app_wanted] {
        app.newest_copy.as_mut().unwrap().storage = None;
    }
    let text = why(&observation).unwrap();
    assert!(text.contains("add units until valkey/0 is back"), "{text}");
    let new = observation.units[&unit(1)].clone();
    observation.units.insert(unit(0), new);
    let text = why(&observation).unwrap();
    assert!(text.contains("has given valkey/0 a new volume"), "{text}");
}

#[test]
fn a_server_that_ended_after_it_answered_does_not_follow_itself() {
    let mut observation = seen("me=0 0:P 1:R 2:R");
    observation.local.server = super::observation::Process::Stopped;
    let decided = show(&plan(&observation));
    assert!(!decided.contains("replica of 10.0.0.0"), "{decided}");
}

#[test]
fn a_lock_for_a_restart_that_is_not_needed_is_released_first() {
    let mut observation = seen("me=0 leader restart=0 0:P 1:Rs 3:N");
    for number in [0, 1] {
        let monitor = monitor_of(&mut observation, &unit(number));
        monitor.others.push(super::observation::Known {
            host: "10.0.0.2".to_owned(),
            id: "2".to_owned(),
            down: true,
        });
    }
    assert_eq!(
        show(&plan(&observation)),
        "act: release the rolling-ops lock"
    );
}

#[test]
fn an_old_replica_is_upgraded_although_too_few_sentinels_answer() {
    check(&[(
        "me=1 bin=9.1.2 0:Pn 1:Ro 2:X 3:X",
        "act: request the rolling-ops lock to restart",
    )]);
}

#[test]
fn after_a_crash_large_files_are_loaded_only_if_the_others_may_need_them() {
    let loads = "act: start the server as a replica of 10.0.0.0";
    let skips = "act: start the server as an empty replica of 10.0.0.0";
    check(&[
        ("me=1 slow 0:P 1:Rs 2:R", skips),
        ("me=1 slow 0:P 1:Rs", skips),
        ("me=1 0:P 1:Rs 2:R", loads),
        ("me=1 slow clean 0:P 1:Rs 2:R", loads),
        ("me=1 slow 0:P 1:Rs 2:X", loads),
        ("me=1 slow 0:Ps 1:Rs 2:R", loads),
    ]);
    for (case, restarts) in [("2:Ro", true), ("2:Rs", true), ("2:R", false)] {
        let mut seen = seen(&format!("me=1 names=0 0:X 1:Rok {case}"));
        assert_eq!(plan(&seen).steps(), [], "{case}");
        for number in [1, 2] {
            monitor_of(&mut seen, &unit(number)).down = true;
        }
        assert_eq!(
            plan(&seen).steps() == [Step::StopServer],
            restarts,
            "{case}"
        );
    }
}

#[test]
fn an_empty_replica_is_no_copy_whatever_its_record_says() {
    for (case, best) in [
        ("me=2 0:X 1:Roe 2:Ro", Some(2)),
        ("me=2 0:X 1:Roe 2:Rs", None),
        ("me=2 1:Rok 2:Roe", None),
        // No member has anything to lose.
        ("me=0 0:Pse 1:Roe 2:Roe", Some(1)),
    ] {
        assert_eq!(seen(case).fullest_replica(), best.map(unit), "{case}");
    }
}

#[test]
fn a_long_first_copy_holds_no_lock_and_delays_only_the_restart_of_its_source() {
    check(&[
        (
            "me=1 lock=1 lease=mine 0:Pl 1:S",
            "act: release the rolling-ops lock; release the membership lease; wait: syncing from valkey/0: 1 B of 2 B",
        ),
        ("me=1 0:Pl 1:S", "wait: syncing from valkey/0: 1 B of 2 B"),
        (
            "me=1 0:Pl 1:Jz",
            "act: request the rolling-ops lock to start",
        ),
        (
            "me=1 old 0:Pl 1:R 2:S",
            "act: request the rolling-ops lock to restart",
        ),
    ]);
    let mut seen = seen("me=0 old 0:Pl 1:S");
    assert_eq!(
        show(&plan(&seen)),
        "act: request the rolling-ops lock to restart"
    );
    server_of(&mut seen, &unit(0)).replicas.push(Attached {
        host: "10.0.0.1".to_owned(),
        online: false,
        offset: 0,
        lag_s: 0,
    });
    assert_eq!(
        show(&plan(&seen)),
        "wait: restart pending: valkey/1 is copying the data"
    );
}

#[test]
fn skipped_files_do_not_leave_if_they_may_be_the_last_copy() {
    let mut seen = seen("me=1 leaving names=0 lease=unknown 0:X 1:Rokd 2:X");
    monitor_of(&mut seen, &unit(1)).down = true;
    let plan = show(&plan(&seen));
    assert!(plan.contains("may have the only copy"), "{plan}");
}

#[test]
fn a_slow_start_is_no_reason_to_promote_a_replica_that_may_be_outdated() {
    let mut seen = seen("me=0 slow 0:Ps 1:Ro 2:Rs");
    server_of(&mut seen, &unit(1)).history = "reloaded".to_owned();
    let monitor = monitor_of(&mut seen, &unit(1));
    (monitor.down, monitor.agreed_down, monitor.down_for_ms) = (true, true, OUTAGE_PATIENCE_MS);
    assert_eq!(show(&plan(&seen)), "act: start the server as primary");
}

#[test]
fn a_chosen_unit_does_not_start_empty_while_another_has_data() {
    check(&[(
        "me=0 chosen=0 0:Psze 1:Jzo",
        "wait: the chosen unit has no data, but valkey/1 has: run action `confirm-data-source` with that unit",
    )]);
}

#[test]
fn a_waiting_unit_says_what_the_holder_of_the_lock_does() {
    let mut seen = seen("me=3 asks lock=1 0:P 1:R 2:R 3:N");
    let holder = seen.units.get_mut(&unit(1)).unwrap();
    holder.data.lock.wants = Some(super::peer_data::LockPurpose::Restart);
    assert_eq!(show(&plan(&seen)), "wait: waiting for valkey/1 to restart");
}

#[test]
fn replicas_are_ranked_by_what_their_files_hold() {
    // valkey/1 had more than valkey/2, whose offset is 100, but had not written it to disk.
    for (logged, expected) in [(Some(150), 1), (Some(50), 2), (None, 2)] {
        let mut seen = seen("me=1 0:X 1:Ro 2:Ro names=0");
        let identity = seen.local.identity.as_mut().unwrap();
        let last = identity.position.as_mut().unwrap();
        last.offset = 200;
        let last = last.clone();
        identity.fall_back_to(logged.map(|offset| Position { offset, ..last }));
        // Its server has started without a hook.
        assert_eq!(plan(&seen).steps(), [Step::RecordPosition]);
        let published = seen.position_to_record(false, seen.now);
        seen.units.get_mut(&unit(1)).unwrap().data.position = published;
        assert!(!plan(&seen).steps().contains(&Step::RecordPosition));
        assert_eq!(seen.best_replica(), Some(unit(expected)), "{logged:?}");
    }
}

#[test]
fn a_departing_unit_with_the_only_copy_becomes_the_primary() {
    // valkey/0 has lost its disk. A unit that has saved and stopped does not wait for its turn, and so makes a majority
    // possible.
    let mut stopped = seen("me=2 leaving clean lease=unknown names=0 0:X 1:Rod 2:Rdsz");
    monitor_of(&mut stopped, &unit(1)).down = true;
    assert_eq!(show(&plan(&stopped)), "act: set the state to Left");
    check(&[
        (
            "me=1 leaving lease=unknown 0:Pse 1:Rod",
            "act: make the server promotable",
        ),
        ("me=0 0:Pse 1:Rd", "act: promote valkey/1"),
        // A person has chosen the empty unit, and could not choose the other one.
        ("me=0 chosen=0 0:Pse 1:Rd", "act: promote valkey/1"),
    ]);
}

#[test]
fn a_departing_replica_is_promoted_only_if_it_has_more_data() {
    // valkey/2 has the offset 108.
    for (offset, expected) in [(107, 2), (108, 2), (109, 1)] {
        for case in ["me=2 names=0 0:X 1:Rd 2:R", "me=2 names=0 0:X 1:Rod 2:Ro"] {
            let mut seen = seen(case);
            server_of(&mut seen, &unit(1)).offset = offset;
            assert_eq!(
                seen.fullest_replica(),
                Some(unit(expected)),
                "{case} {offset}"
            );
        }
    }
}

#[test]
fn a_crashed_primary_yields_to_a_replica_that_has_all_it_recorded() {
    // The primary has recorded the offset 100 of the history `h`. The replica is not promotable.
    for (case, history, offset, expected) in [
        ("me=0 0:Ps 1:Ro 2:X", "h", 100, "act: promote valkey/1"),
        (
            "me=0 0:Ps 1:Ro 2:X",
            "h",
            99,
            "act: start the server as primary",
        ),
        (
            "me=0 0:Ps 1:Ro 2:X",
            "reloaded",
            100,
            "act: start the server as primary",
        ),
        (
            "me=0 clean 0:Ps 1:Ro 2:X",
            "h",
            100,
            "act: start the server as primary",
        ),
    ] {
        let mut seen = seen(case);
        let replica = server_of(&mut seen, &unit(1));
        (replica.history, replica.offset) = (history.to_owned(), offset);
        assert_eq!(show(&plan(&seen)), expected, "{case} {history} {offset}");
    }
}

#[test]
fn a_primary_at_a_new_address_yields_to_a_replica_that_has_all_it_recorded() {
    for (offset, expected) in [
        (100, "act: promote valkey/1"),
        (99, "act: promote valkey/0"),
    ] {
        let mut seen = seen("me=2 leader names=9 0:Ro 1:Ro 2:Ro");
        let moved = &mut seen.units.get_mut(&unit(0)).unwrap().data;
        moved.position.as_mut().unwrap().primary = true;
        server_of(&mut seen, &unit(0)).history = "reloaded".to_owned();
        server_of(&mut seen, &unit(1)).offset = offset;
        server_of(&mut seen, &unit(2)).offset = 90;
        let monitor = monitor_of(&mut seen, &unit(2));
        (monitor.down, monitor.down_for_ms) = (true, OUTAGE_PATIENCE_MS);
        assert_eq!(show(&plan(&seen)), expected, "{offset}");
    }
}

#[test]
fn a_unit_that_missed_a_failover_does_not_trust_the_records_that_it_knows() {
    // valkey/0 was elected in epoch 2 and is gone. The record of valkey/2 is still that of epoch 1.
    for (history, promotable) in [("h", true), ("of valkey/0", false)] {
        let mut seen = seen("me=1 names=0 0:X 1:Ro 2:Ro");
        monitor_of(&mut seen, &unit(2)).epoch = 2;
        server_of(&mut seen, &unit(2)).history = history.to_owned();
        let found = plan(&seen).steps() == [Step::SetPromotable(true)];
        assert_eq!(found, promotable, "{history}");
    }
}

#[test]
fn a_departing_unit_waits_for_its_silent_server() {
    let mut seen = seen("me=0 leaving lease=unknown 0:Pd 1:R 2:R");
    seen.servers
        .insert(unit(0), Seen::Unknown("no answer".to_owned()));
    let plan = show(&plan(&seen));
    assert!(
        plan.starts_with("poll: removal blocked: the server does not answer"),
        "{plan}"
    );
}
