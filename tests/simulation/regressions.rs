//! Scripts that once violated a guarantee. The comments describe the faults, which are fixed.

use crate::{Deciders, run};

/// Runs a script and expects no violation.
fn holds(script: &str) {
    let script = script.parse().unwrap();
    let outcome = run::play(&script, Deciders::real(), true, 0);
    let text = outcome.text.join("\n");
    assert!(
        outcome.violations.is_empty(),
        "{text}\n{script}\n{:?}",
        outcome.violations
    );
}

/// Runs a script and expects no violation, and that every acknowledged write is kept.
fn loses_nothing(script: &str) {
    let outcome = run::play(&script.parse().unwrap(), Deciders::real(), true, 0);
    let text = outcome.text.join("\n");
    assert_eq!(outcome.violations, [], "{text}\n{script}");
    assert_eq!(outcome.lost.first(), None, "{text}\n{script}");
}

/// The unit waited as a replica of its own earlier address, and its Sentinel never learned the new one.
#[test]
fn a_single_unit_is_active_at_its_new_address() {
    holds(
        "seed=104 units=1 juju=silent
         20000 move-address 0 552",
    );
}

/// The hook waited five minutes for a server that had already reported that it could not save.
#[test]
fn no_hook_waits_for_a_server_that_refuses_to_stop() {
    holds(
        "seed=158 units=1 juju=silent
         10000 full-disk 0 750
         10000 start-option 3",
    );
}

/// While a departing unit waited in its hook, another unit joined. The departing unit took it for a stale entry, and
/// reset every Sentinel again and again.
#[test]
fn a_departing_unit_knows_a_unit_that_joined_while_it_waited() {
    holds(
        "seed=874 units=5 juju=4.0
         66000 freeze-server 4 963
         66000 remove-unit 3
         67000 add-unit-reusing",
    );
}

/// The same with a unit whose storage returned.
#[test]
fn a_departing_unit_knows_a_unit_that_returned_while_it_waited() {
    holds(
        "seed=1749 units=5 juju=4.0
         30000 detach-storage 4 52000
         80000 reboot 2 17000
         90000 remove-unit 0",
    );
}

/// A departing unit switched over to a unit that it did not know as a member yet, and stopped without notifying that
/// unit's Sentinel. The new primary waited forever for the old one's vote, and the old one for the new one to finish
/// joining.
#[test]
fn a_departing_unit_notifies_the_sentinel_of_a_unit_that_has_just_joined() {
    for script in [
        "seed=12019 units=1 juju=3.6
         139000 add-unit
         139633 cut-pair 0 1 1322
         140000 remove-unit 0",
        "seed=43501 units=1 juju=4.0
         22671 remove-unit 0
         37000 add-unit
         51000 add-unit
         52538 remove-unit 1",
    ] {
        holds(script);
    }
}

/// A new unit held the rolling-ops lock and found no primary to join, while the unit with the data waited for the lock.
#[test]
fn a_joining_unit_does_not_keep_the_lock_from_the_unit_with_the_data() {
    for script in [
        "seed=14081 units=2 juju=4.0
         65000 cut-pair 0 1 1000
         65000 detach-storage 0 833
         70000 add-unit",
        "seed=47421 units=2 juju=4.0
         71815 add-unit
         72841 force-remove 1
         80000 detach-storage 0 788",
    ] {
        holds(script);
    }
}

/// The last member was departing and not active. It waited for a joining unit, which waited for a primary.
#[test]
fn the_last_member_is_active_for_the_joining_unit_that_it_waits_for() {
    for script in [
        "seed=19387 units=1 juju=3.6
         20000 move-address 0 544
         20000 add-unit
         20000 remove-unit 0",
        "seed=25395 units=2 juju=silent
         70000 force-remove 0
         70000 add-unit
         90000 remove-unit 1",
        "seed=25395 units=2 juju=silent
         74617 remove-unit 1
         74653 remove-unit 1
         74778 force-remove 0
         74960 add-unit",
    ] {
        holds(script);
    }
}

/// The promotable replica had less data than two that had been cut off. It was to be promoted, and each attempt was
/// refused.
#[test]
fn a_promotable_replica_with_less_data_does_not_prevent_a_promotion() {
    holds(
        "seed=37327 units=5 juju=3.6
         130000 remove-unit 4
         165000 freeze-server 3 7000
         165000 detach-storage 3 541
         170000 lose-machine 2 5000",
    );
}

/// The leader took a member with a new address for a stale entry, and reset Sentinels for minutes.
#[test]
fn a_member_with_a_new_address_is_no_stale_entry() {
    holds(
        "seed=1281 units=3 juju=4.0
         70000 move-address 2 870
         70000 add-unit
         70000 move-address 1 734",
    );
    holds(
        "seed=677 units=3 juju=4.0
         260000 add-unit-reusing
         320000 reboot 1 750
         320000 move-address 3 738",
    );
}

/// The last member left with the newest data while a unit waited for its older storage.
#[test]
fn the_newest_data_stays_while_older_storage_is_due_to_return() {
    holds(
        "seed=1243 units=3 juju=silent
         80000 remove-unit 0
         130000 detach-storage 1 10000
         139000 remove-unit 2",
    );
}

/// The last departing unit waited ten minutes for a unit that had joined long before, because it had read that unit's
/// databag earlier.
#[test]
fn the_last_departing_unit_does_not_wait_for_a_unit_that_has_joined() {
    holds(
        "seed=1 units=1 juju=3.6
         60000 add-unit
         60000 remove-unit 0",
    );
}

/// A unit held the rolling-ops lock before another one was chosen as the first primary, and each waited for the other.
#[test]
fn the_holder_of_the_lock_makes_way_for_the_first_primary() {
    holds(
        "seed=2 units=3 juju=3.6
         60000 remove-unit 2
         110000 remove-unit 0
         120000 remove-unit 1
         150000 add-unit-reusing
         150000 add-unit-reusing
         150000 add-unit-reusing",
    );
}

/// A Sentinel counted as complete before any replica was attached. Then the next one was reset, and for a moment no
/// Sentinel knew any replica.
#[test]
fn no_sentinel_is_reset_while_another_knows_no_replica() {
    holds(
        "seed=1257 units=3 juju=silent
         39719 reboot-all 29119 693
         50000 remove-unit 1",
    );
}

/// A Sentinel was cut off right after its reset. When it was back, the next one was reset before the first knew any
/// replica.
#[test]
fn no_sentinel_is_reset_while_one_that_was_reset_is_unreachable() {
    holds(
        "seed=46000 units=3 juju=3.6
         65000 remove-unit 1
         65944 cut-off 0 4000",
    );
}

/// The storage of the only member was to be detached. Its hook waited for a joining unit, which waited for the leader,
/// and the leader was the only member.
#[test]
fn a_unit_that_loses_only_its_storage_waits_for_no_joining_unit() {
    holds(
        "seed=2332 units=1 juju=silent
         100910 detach-storage 0 691
         100968 add-unit",
    );
}

/// A unit waited ten minutes for another one to take over, whose storage had been detached meanwhile.
#[test]
fn storage_is_released_when_no_other_unit_answers() {
    holds(
        "seed=1948 units=3 juju=3.6
         130000 detach-storage 0 750
         130000 remove-unit 1
         130000 detach-storage 2 3000",
    );
}

/// Hooks of a unit were killed while others departed and rebooted, and a unit waited forever.
#[test]
fn killed_hooks_during_departures_keep_no_unit_waiting() {
    holds(
        "seed=1 units=4 juju=4.0
         60000 reboot 2 90000
         61000 remove-unit 1
         62000 kill-hook 1 3
         70000 kill-hook 1 6",
    );
}

/// The primary was removed alone with its storage, and returned with it. Meanwhile, another unit had returned as its
/// replica, and each waited for the other.
#[test]
fn a_primary_that_returns_with_its_storage_is_active_for_waiting_replicas() {
    holds(
        "seed=951 units=3 juju=4.0
         50000 lose-machine 1 972
         140000 kill-unit 0
         230000 detach-storage 2 743",
    );
    holds(
        "seed=6034 units=2 juju=4.0
         50000 kill-unit 0
         80000 detach-storage 1 909",
    );
    holds(
        "seed=1948 units=3 juju=3.6
         10000 full-disk 1 29200
         132918 detach-storage 0 839
         134326 detach-storage 2 882
         134512 remove-unit 1",
    );
}

/// A member was cut off, and assumed that the departing primary was gone. It formed a majority of its own: there were
/// two active primaries, and writes were lost.
#[test]
fn a_unit_that_is_cut_off_still_counts_a_departing_primary() {
    holds(
        "seed=4777 units=3 juju=silent
         30000 cut-off 1 52000
         30000 remove-unit 2
         70000 remove-unit 0",
    );
}

/// A replica that had been cut off for long returned during a failover, and its own Sentinel promoted it.
#[test]
fn a_replica_that_was_cut_off_is_not_promoted_before_it_is_in_sync() {
    holds(
        "seed=3952 units=3 juju=3.6
         90000 cut-off 0 22000
         100000 move-address 2 6000",
    );
    holds(
        "seed=8815 units=3 juju=3.6
         10495 cut-off 2 19990
         25270 freeze-server 0 5519",
    );
}

/// A machine was frozen while one unit joined and another one departed. When it resumed, it knew none of the current
/// units.
#[test]
fn a_unit_that_was_frozen_during_membership_changes_learns_the_primary() {
    holds(
        "seed=6570 units=2 juju=4.0
         20000 freeze-machine 0 43000
         20000 add-unit
         40000 remove-unit 1",
    );
}

/// A replica was attached between the observation and the reset. For a moment, no Sentinel knew any replica.
#[test]
fn no_sentinel_is_reset_at_the_moment_when_a_replica_returns() {
    holds(
        "seed=2937 units=3 juju=4.0
         75000 freeze-server 2 9615
         76000 remove-unit 0",
    );
    holds(
        "seed=4409 units=3 juju=3.6
         68000 freeze-server 0 11000
         70000 remove-unit 0
         90000 lose-disk 0 875
         90000 freeze-server 2 7000",
    );
    holds(
        "seed=1474 units=3 juju=4.0
         32578 cut-pair 0 2 7635
         60000 kill-server 2
         115301 start-option 2
         115500 detach-storage 2 763",
    );
}

/// A Sentinel was killed right after its reset. It returned without its previous knowledge while the next one was
/// reset.
#[test]
fn no_sentinel_is_reset_while_a_restarted_one_knows_no_replica() {
    holds(
        "seed=2090 units=5 juju=4.0
         66190 remove-unit 2
         66333 kill-sentinel 0",
    );
}

/// A departing unit did not know a member's new address, took it for a stale entry, and reset Sentinels forever.
#[test]
fn a_departing_unit_does_not_prune_a_member_with_an_unknown_address() {
    for script in [
        "seed=5867 units=5 juju=3.6
         50000 reboot 4 49000
         50000 remove-unit 4
         80000 move-address 3 701",
        "seed=6096 units=5 juju=4.0
         80000 add-unit
         110000 move-address 5 978
         110000 remove-unit 1",
        "seed=6644 units=5 juju=3.6
         10000 move-address 2 10000
         17000 detach-storage 1 790",
        "seed=7399 units=3 juju=3.6
         50000 add-unit-reusing
         136000 move-address 3 4000
         140000 remove-unit 0",
        "seed=9333 units=5 juju=4.0
         40000 move-address 4 750
         40000 remove-unit 1",
    ] {
        holds(script);
    }
}

/// One of two units lost its disk with its Sentinel's file. Without that Sentinel's vote, no unit could be promoted.
#[test]
fn a_unit_that_lost_its_disk_votes_again() {
    holds(
        "seed=5738 units=3 juju=4.0
         40000 remove-unit 1
         60000 lose-disk 0 786
         80000 add-unit
         80000 add-unit-reusing",
    );
}

/// A departing unit had stopped its Sentinel when the only other unit lost its disk.
#[test]
fn a_departing_unit_with_the_last_copy_votes_again() {
    holds(
        "seed=2352 units=2 juju=4.0
         60180 detach-storage 0 580
         60337 lose-disk 1 971",
    );
}

/// The last member was removed right after a reboot, before its server was running again, and a joining unit started
/// empty.
#[test]
fn the_last_member_is_active_once_more_for_a_joining_unit() {
    holds(
        "seed=9969 units=1 juju=4.0
         130000 reboot 0 12000
         140000 add-unit
         140000 remove-unit 0",
    );
}

/// The primary was lost and removed by force while the leader was a unit that waited to join. No unit was promoted.
#[test]
fn the_best_copy_is_promoted_although_the_leader_has_not_joined() {
    holds(
        "seed=16323 units=2 juju=3.6
         80000 lose-machine 1 6000
         87449 add-unit",
    );
    holds(
        "seed=21350 units=3 juju=silent
         100000 force-remove 1
         100000 lose-machine 0 3000
         100000 add-unit",
    );
}

/// A departing replica without a running server started and stopped its Sentinel again and again until its time was up.
#[test]
fn a_departing_replica_without_a_server_starts_no_sentinel() {
    holds(
        "seed=29860 units=2 juju=4.0
         10000 kill-unit 0
         10000 remove-unit 1
         10000 kill-server 1",
    );
}

/// Two units that had to restart switched over to each other again and again, because each kept the lease from the
/// other.
#[test]
fn a_unit_that_releases_the_lock_also_releases_the_lease() {
    holds(
        "seed=26607 units=3 juju=silent
         5000 add-unit
         5000 start-option 2
         5230 detach-storage 2 47000",
    );
}

/// A departing unit did not know the new address of the unit that was to take over, and waited forever.
#[test]
fn a_departing_unit_finds_a_unit_with_a_new_address() {
    for script in [
        "seed=5245 units=3 juju=4.0
         50000 remove-unit 0
         51000 move-address 2 520
         57000 remove-unit 1",
        "seed=11390 units=2 juju=4.0
         50000 move-address 1 9000
         60000 remove-unit 0",
        "seed=15270 units=2 juju=4.0
         50000 move-address 0 665
         50000 remove-unit 1",
        "seed=22767 units=1 juju=3.6
         120000 add-unit
         160000 move-address 0 3000
         170000 remove-unit 1",
    ] {
        holds(script);
    }
}

/// The last member's storage was detached and attached again, and then the member was removed. A unit that waited to
/// join started empty.
#[test]
fn no_unit_starts_empty_while_a_departing_unit_has_the_data() {
    holds(
        "seed=37052 units=2 juju=4.0
         80000 remove-unit 0
         100000 detach-storage 1 994
         100000 add-unit
         101000 remove-unit 1",
    );
}

/// The last member was removed while its storage with the data was detached. A unit that waited to join started empty.
#[test]
fn no_unit_starts_empty_because_the_data_is_detached() {
    holds(
        "seed=25503 units=2 juju=3.6
         10000 agent-away 0 80000
         10000 add-unit
         20000 remove-unit 1
         90000 detach-storage 0 13000
         100000 remove-unit 0",
    );
}

/// A hook failed because a primary with a full disk did not delete the lease, which would have expired anyway.
#[test]
fn a_lease_that_cannot_be_released_fails_no_hook() {
    holds(
        "seed=42427 units=5 juju=3.6
         0 lose-disk 1 527
         5000 full-disk 4 7000",
    );
}

/// A primary that had been cut off or frozen returned just after the new one had failed. A Sentinel that does not know
/// whether a server with the role of a primary is promotable chose it over a replica that had more data.
#[test]
fn a_stale_primary_is_not_promoted_over_a_replica_with_more_data() {
    for script in [
        "seed=11197 units=3 juju=silent
         90000 freeze-machine 1 23000
         100000 lose-disk 0 539",
        "seed=21049 units=3 juju=3.6
         39000 cut-off 2 51000
         80000 freeze-machine 1 29000",
        "seed=37328 units=3 juju=4.0
         5000 freeze-machine 0 29000
         20000 kill-unit 1",
        "seed=41098 units=3 juju=3.6
         80000 cut-off 2 27000
         100000 reboot 1 2851",
    ] {
        holds(script);
    }
}

/// `SENTINEL FAILOVER` does not pause writes. The writes that the promoted server had not received are lost, but no
/// others.
#[test]
fn a_manual_failover_loses_no_more_than_documented() {
    for script in [
        "seed=19279 units=3 juju=4.0
         45692 plain-failover 1
         45799 freeze-machine 2 7000",
        "seed=35688 units=3 juju=3.6
         62000 cut-off 1 3000
         62000 plain-failover 1",
    ] {
        holds(script);
    }
}

/// A promoted server failed. Its pre-start check waited for the end of the failover, and Sentinel waited for the
/// server.
#[test]
fn a_promoted_server_restarts_although_the_failover_has_not_ended() {
    for script in [
        "seed=25983 units=3 juju=4.0
         11000 lose-machine 2 735
         18000 kill-server 0",
        "seed=38598 units=3 juju=4.0
         18636 lose-machine 1 622
         25000 kill-server 0",
        "seed=45245 units=3 juju=3.6
         60000 set-priority 2 0
         68000 reboot 1 7000
         74576 kill-server 0",
    ] {
        holds(script);
    }
}

/// A Sentinel waited forever for the server that it had promoted, and no other one was promoted in its place.
#[test]
fn a_failover_ends_although_the_promoted_server_is_lost() {
    holds(
        "seed=10103 units=3 juju=silent
         60000 plain-failover 2
         60432 lose-machine 0 617
         60550 cut-off 2 3042",
    );
}

/// One Sentinel promoted a server that the others were just replacing. They reported different primaries in the same
/// configuration epoch.
#[test]
fn sentinels_do_not_report_different_primaries_forever() {
    holds(
        "seed=43213 units=5 juju=4.0
         24337 plain-failover 1
         27000 kill-unit 2",
    );
    holds(
        "seed=54479 units=3 juju=4.0
         71000 cut-off 0 5913
         73318 full-disk 2 13000",
    );
}

/// One of two units lost its disk, with its Sentinel. The other one was promoted, but no Sentinel was notified.
#[test]
fn a_promoted_unit_is_active_although_the_other_of_two_lost_its_disk() {
    holds(
        "seed=34487 units=3 juju=silent
         82256 remove-unit 1
         157881 plain-failover 2
         158057 lose-disk 2 829",
    );
    holds(
        "seed=55146 units=3 juju=silent
         70000 remove-unit 2
         110000 lose-disk 0 750
         110000 reset-sentinel 1",
    );
}

/// A unit that was elected before it had joined counted itself and raised the quorum before any other unit knew its
/// Sentinel.
#[test]
fn a_unit_that_is_elected_before_it_has_joined_is_known_before_it_counts() {
    holds(
        "seed=142733 units=3 juju=silent
         40000 cut-pair 1 0 2000
         40000 remove-unit 2
         40000 detach-storage 0 736
         40000 reset-sentinel 1",
    );
}

/// The only unit returned with another address while it was being removed. Its successor looked for it at the old
/// address, because a failing hook writes nothing.
#[test]
fn a_unit_that_cannot_depart_yet_is_found_at_its_new_address() {
    holds(
        "seed=19387 units=1 juju=3.6
         19963 remove-unit 0
         20000 move-address 0 544
         20000 add-unit",
    );
}

/// A unit got its storage back and started as the primary, while the last other member left. Nobody was there to elect it,
/// so its Sentinel never started.
#[test]
fn a_unit_that_returned_as_the_primary_needs_no_other_member() {
    holds(
        "seed=5481 units=1 juju=3.6
         40000 add-unit
         43000 remove-unit 0
         43828 add-unit
         104107 detach-storage 1 954
         104148 remove-unit 2",
    );
}

/// A server exited for a restart, but the hook did not see its connection close, and waited for five minutes.
#[test]
fn a_restart_goes_on_when_the_answer_to_the_shutdown_is_lost() {
    holds(
        "seed=1399 units=3 juju=4.0
         74195 lose-answer 2 119
         74209 add-unit-reusing
         110000 start-option 2",
    );
}

/// A joining unit kept the lock while it waited for a primary, which needed the lock to start.
#[test]
fn a_unit_that_is_chosen_during_the_first_copy_of_another_gets_the_lock() {
    holds(
        "seed=163 units=3 juju=4.0 mib=500
         7765 lose-machine 0 675",
    );
}

/// The only member lost its disk, and started empty although the joining units had copied its data.
#[test]
fn the_copy_of_a_joining_unit_replaces_the_lost_disk_of_the_only_member() {
    holds(
        "seed=2265 units=3 juju=3.6 mib=500
         6000 lose-disk 2 806",
    );
}

/// A replica lost power before its copy was on disk. It kept the position of that copy, and was promoted with its old
/// files instead of the replica that had everything. In the second script, the servers start before any hook.
#[test]
fn a_replica_whose_copy_was_not_on_disk_does_not_replace_newer_data() {
    for agents in ["", "68900 agent-away 0 30000\n68900 agent-away 1 30000\n"] {
        let script = format!(
            "seed=1 units=3 juju=4.0 mib=500
             60000 kill-server 0
             {agents}69000 reboot 0 5000
             69000 reboot 1 5000
             69000 lose-machine 2 200000"
        );
        let outcome = run::play(&script.parse().unwrap(), Deciders::real(), true, 0);
        let text = outcome.text.join("\n");
        assert!(outcome.violations.is_empty(), "{text}");
        assert!(text.contains("the primary did not come back"), "{text}");
        // A power failure costs the last second.
        let failed_at = outcome.harmed_at.last().unwrap();
        let early = outcome.lost.iter().find(|it| it.at + 1_500 < *failed_at);
        assert!(early.is_none(), "{text}\n{early:?}");
    }
}

/// A replica that recovered without Juju became promotable before its other settings timed out. The watcher saw no
/// reason to try again, so the server could become the primary without an append-only file.
#[test]
fn a_replica_that_recovers_without_juju_is_promotable_only_with_its_settings() {
    let script = "seed=1 units=3 juju=4.0 mib=500
         0 move-leader 0
         60000 agent-away 1 120000
         61000 lose-settings 1 40000
         61000 kill-server 1";
    let outcome = run::play(&script.parse().unwrap(), Deciders::real(), true, 0);
    let text = outcome.text.join("\n");
    assert!(outcome.violations.is_empty(), "{text}");
    let (_, rest) = text.split_once("a setting of valkey/1 times out").unwrap();
    let before_hooks = rest.split("valkey/1 begins").next().unwrap();
    assert!(
        before_hooks.contains("valkey/1 makes 10.0.0.2 promotable"),
        "{text}"
    );
}

/// The only unit that stayed lost its disk. One departing unit had the data and could not be promoted, and the other
/// one waited for it and kept it from a majority.
#[test]
fn a_departing_unit_passes_the_only_copy_to_the_unit_that_stays() {
    loses_nothing(
        "seed=9353 units=3 juju=4.0
         78455 remove-unit 2
         78733 full-disk 0 32626
         78770 lose-disk 0 5319
         84461 remove-unit 1",
    );
}

/// A replica was left without a majority and was no longer promotable. The primary returned first, started from files
/// that lacked its last second, and overwrote the replica. In the last script it returns at another address.
#[test]
fn a_primary_that_lost_power_does_not_overwrite_a_replica_that_kept_running() {
    for script in [
        "seed=2042 units=3 juju=silent
         23362 reboot 0 12849
         23522 reboot 1 7593",
        "seed=2617 units=3 juju=4.0
         76546 kill-server 2
         76775 cut-pair 2 0 18889
         130945 reboot 1 12025
         131061 cut-off 2 23293",
        "seed=1825 units=3 juju=silent mib=500
         8136 reboot 0 4267
         27100 move-address 2 7880
         27151 reboot 0 51516",
    ] {
        holds(script);
    }
}

/// The hook failed at once because its server was just starting, or was about to be replaced.
#[test]
fn a_departing_unit_waits_for_its_silent_server() {
    for script in [
        "seed=398 units=3 juju=silent
         83010 kill-server 1
         83036 remove-unit 1
         83146 reboot 0 52303",
        "seed=2 units=3 juju=3.6
         0 move-leader 0
         60000 freeze-server 0 5901
         60277 remove-unit 0",
    ] {
        holds(script);
    }
}

/// A replica was promoted right after its copy, before any hook had switched its append-only file on.
#[test]
fn a_replica_that_was_never_promotable_gets_its_log_before_it_is_promoted() {
    holds(
        "seed=2350 units=3 juju=4.0 mib=500
         89809 freeze-server 0 7365
         90088 detach-storage 2 48128
         90160 remove-unit 2
         103156 kill-server 1",
    );
}

/// The leader created the first two users in one hook, and recorded only one. The other application lost its login.
#[test]
fn two_applications_keep_the_users_that_they_got_in_one_hook() {
    holds(
        "seed=780 units=2 juju=4.0
         5000 relate 1
         5717 relate 2
         6964 detach-storage 0 14000",
    );
}

/// The charm asked for its address in the name of the hook's relation, which was gone.
#[test]
fn no_hook_fails_after_a_related_application_was_removed_by_force() {
    holds(
        "seed=1 units=3 juju=4.0
         50000 relate 0
         70000 force-remove-application 0 0",
    );
}

/// The charm took a relation that was gone for one that it could not read at the moment, and kept its user.
#[test]
fn a_user_ends_with_a_relation_that_was_removed_by_force() {
    for client in 0..3 {
        holds(&format!(
            "seed=1 units=3 juju=4.0
             50000 relate {client}
             70000 force-remove-relation {client}"
        ));
    }
}

/// The watcher took the new process of a former primary for the frozen old one, and killed it after each start.
#[test]
fn a_former_primary_may_start_slowly() {
    for how in ["slow", "silent"] {
        holds(&format!(
            "seed=2 units=3 juju=3.6
             0 move-leader 0
             60000 {how}-starts 0 7 3000
             60000 reboot 0 20000"
        ));
    }
}

/// The leader changed the passwords while a new unit was in the hook that started its server. That server kept the old
/// ones, and the charm could never log in to it again.
#[test]
fn a_change_of_passwords_waits_for_a_unit_that_starts_its_server() {
    holds(
        "seed=1 units=3 juju=3.6
         60000 add-unit
         60000 slow-starts 3 1 9000
         65000 change-passwords 63",
    );
}

/// The leader gave the user to a unit that had no hook until the relation had ended. That unit never deleted it.
#[test]
fn a_user_ends_on_a_unit_that_has_missed_its_relation() {
    holds(
        "seed=1 units=3 juju=3.6
         0 move-leader 0
         50000 agent-away 1 30000
         51000 relate 1
         65000 remove-relation 1",
    );
}

/// The only member had lost its disk and ran as an empty replica. Its Sentinel waited for a primary, and the order that
/// made it one was never applied.
#[test]
fn an_order_is_applied_by_a_unit_that_has_no_sentinel() {
    holds(
        "seed=2352 units=2 juju=4.0 mib=0
         60180 detach-storage 0 37123
         60337 lose-disk 1 3884
         60337 silent-starts 1 1 2096
         60701 full-disk 0 6397",
    );
}

/// The unit that was cut off heard of the departure from Juju, and its Sentinel did not. It counted the members, took
/// itself for a majority with the one that was left, and began a second primary.
#[test]
fn a_unit_that_is_cut_off_during_a_removal_starts_no_second_primary() {
    holds(
        "seed=16 units=3 juju=4.0 mib=0
         0 durable-writes false
         30000 add-unit
         30000 cut-off 2 28000
         30000 remove-unit 0
         30000 kill-server 2",
    );
}

/// Its link was down, so its record was as old as that of a replica that had been off for ten seconds.
#[test]
fn a_replica_that_kept_running_is_compared_by_its_offset() {
    holds(
        "seed=365 units=3 juju=3.6 mib=0
         0 durable-writes true
         80000 reboot 1 22000
         90000 lose-disk 0 5000
         90000 durable-writes false",
    );
}

/// The new leader had not heard of the end of the relation. It gave the servers a user again, and Juju refused its hook.
#[test]
fn a_user_of_a_failed_hook_ends_on_all_units() {
    holds(
        "seed=470 units=3 juju=4.0 mib=0
         0 durable-writes true
         12705 relate 1
         20405 lose-answer 1 83
         21555 relate 2
         21624 cut-one-way 2 1 46417
         22674 reboot 2 35541
         31800 remove-relation 2
         33093 freeze-machine 0 6446
         35322 remove-unit 0
         35966 durable-writes false
         45997 move-leader 2
         47279 durable-writes true",
    );
}

/// The only voter came back empty and elected itself. Two units that were joining then gave up their copies.
#[test]
fn an_empty_voter_does_not_replace_the_copy_of_a_joining_unit() {
    holds(
        "seed=642 units=3 juju=3.6 mib=500
         0 durable-writes true
         1288 relate 0
         8600 lose-disk 1 7178",
    );
}

/// The leader answered right after a switchover, when a slow replica had not attached yet. It has to look again.
#[test]
fn a_replica_that_attaches_late_reaches_the_clients() {
    holds(
        "seed=60 units=3 juju=silent mib=500
         0 sync-always
         0 durable-writes true
         818 relate 1
         6391 detach-storage 0 31911
         6513 lose-answer 1 79
         9757 cut-one-way 2 0 5994
         18343 slow-replication 0 386 55823
         52029 agent-away 1 53918",
    );
}

/// The primary's unit had not heard of the new address. It started its server while the Sentinels promoted the other one.
#[test]
fn a_primary_does_not_start_beside_a_replica_at_an_address_that_it_does_not_know() {
    holds(
        "seed=108 units=2 juju=3.6 mib=0
         0 durable-writes true
         5714 relate 2
         5771 move-address 1 1864
         20487 move-leader 1
         23163 durable-writes false
         31898 kill-unit 0
         31929 durable-writes true
         34452 relate 2
         42630 force-remove-relation 2
         46170 restart 0 1821
         46170 restart 1 1821
         46170 agent-away 0 7286
         46170 agent-away 1 7286",
    );
}

/// The hook that removes a unit has ended its watcher, so it has to restart a hung gateway itself.
#[test]
fn a_gateway_that_hangs_while_its_unit_leaves_is_restarted() {
    holds(
        "seed=539 units=2 juju=silent mib=0
         0 durable-writes true
         34186 remove-unit 0
         34408 add-unit
         34434 hang-gateway 0
         35876 change-passwords 5
         36987 change-passwords 14",
    );
}

/// Hooks that polled for an election held up those that bring the new address of a voter.
#[test]
fn no_hook_waits_for_a_voter_whose_address_the_next_hook_brings() {
    holds(
        "seed=593 units=3 juju=4.0 mib=0
         0 durable-writes true
         48624 move-address 1 3559
         48689 kill-server 2
         48986 restart 0 4386
         48986 restart 1 4386
         48986 restart 2 4386
         48986 agent-away 0 17546
         48986 agent-away 1 17546
         48986 agent-away 2 17546",
    );
}

/// The hook of the leaving unit found the new address, but its elector kept the old one and never voted.
#[test]
fn the_elector_of_a_leaving_unit_learns_where_a_voter_has_moved() {
    holds(
        "seed=942 units=2 juju=silent mib=0
         0 sync-always
         0 durable-writes true
         52592 change-passwords 63
         54251 change-passwords 63
         56168 remove-unit 1
         56416 remove-unit 1
         56433 move-address 0 43731
         57569 relate 2
         59325 reboot 1 6029
         66676 remove-relation 2
         66762 kill-server 0",
    );
}

/// The hook of the leaving primary still had the databag from before the other unit joined, and did not count its vote.
#[test]
fn a_primary_that_leaves_counts_the_vote_of_a_unit_that_has_joined_meanwhile() {
    holds(
        "seed=1240 units=2 juju=3.6 mib=500
         0 durable-writes true
         5556 relate 2
         6965 remove-unit 0
         6989 agent-away 1 13660
         19853 reboot-all 1757 4694
         19853 silent-starts 2 7 7356
         19945 move-leader 1
         20377 freeze-server 0 16471
         23438 add-unit",
    );
}

/// The other unit cannot start. No reply had waited for it.
#[test]
fn the_primary_of_two_units_comes_back_alone_after_an_orderly_restart() {
    holds(
        "seed=1300 units=3 juju=4.0 mib=0
         0 durable-writes true
         53653 remove-unit 1
         63816 kill-server 0
         67035 change-passwords 8
         128294 change-passwords 55
         129097 freeze-server 1 4628
         129097 slow-starts 1 1 1071
         129140 restart 0 14907
         129140 restart 1 14907
         129140 restart 2 14907
         129140 agent-away 0 59630
         129140 agent-away 1 59630
         129140 agent-away 2 59630
         129757 slow-disk 0 54021
         129757 slow-disk 1 54021
         129757 slow-disk 2 54021
         131171 read-only-disk 0 55862",
    );
}

/// The primary heard only one replica, so it saw no majority that could take over.
#[test]
fn a_primary_with_a_full_disk_steps_down_although_a_replica_is_cut_off_from_it() {
    holds(
        "seed=1608 units=3 juju=4.0 mib=0
         0 durable-writes true
         25371 freeze-machine 2 2320
         78069 cut-one-way 1 0 35509
         78160 full-disk 0 47015",
    );
}

/// The elector of the leaving primary waited for a voter that was gone, and could not admit its successor.
#[test]
fn the_elector_of_a_leaving_unit_learns_that_a_voter_is_gone() {
    holds(
        "seed=2011 units=3 juju=4.0 mib=500
         0 durable-writes true
         74038 change-passwords 5
         76519 remove-unit 1
         80314 remove-unit 0
         80410 reboot-all 56534 6566
         80561 add-unit
         81886 slow-disk 0 12039
         81886 slow-disk 1 12039
         81886 slow-disk 2 12039
         81926 relate 0
         110098 remove-unit 2
         114691 restart 2 11994
         114819 move-leader 0",
    );
}

/// The hook woke up beside a replaced primary, and took the expired lease there again.
#[test]
fn a_hook_that_was_frozen_for_longer_than_its_lease_does_not_renew_it() {
    holds(
        "seed=2117 units=3 juju=3.6 mib=0
         0 durable-writes true
         31762 relate 0
         31766 freeze-machine 2 50985
         51612 remove-unit 2
         69423 add-unit
         69423 slow-starts 5 7 12453
         77483 force-remove-relation 0
         77513 freeze-machine 0 58188",
    );
}
