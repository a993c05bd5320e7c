//! Tables of what restarts, and when.

use super::{
    UnitName,
    fixture::{monitor_of, seen, unit},
    observation::Role,
    peer_data::{LockPurpose, UnitState},
    plan,
    step::Step,
    tests::{check, show},
};

#[test]
fn units_restart_one_at_a_time_replicas_first_and_never_as_primary() {
    check(&[
        (
            "me=1 old 0:P 1:R 2:R",
            "act: request the rolling-ops lock to restart",
        ),
        (
            "me=0 old 0:P 1:R 2:R",
            "wait: restart pending: valkey/1, valkey/2 must restart first",
        ),
        (
            "me=1 old 0:P 1:R 2:X",
            "wait: restart pending: valkey/2 does not answer",
        ),
        (
            "me=1 old lock=1 0:P 1:R 2:X",
            "act: release the rolling-ops lock; wait: restart pending: valkey/2 does not answer",
        ),
        (
            "me=1 old lease=mine lock=1 0:P 1:R 2:R",
            "act: save and stop the server; start the server as a replica of 10.0.0.0; release the rolling-ops lock",
        ),
        (
            "me=0 old lease=mine lock=0 0:P 1:R 2:R",
            "act: switch over from valkey/0 to valkey/1",
        ),
        (
            "me=0 old lock=0 0:P",
            "act: save and stop the server; start the server as primary; release the rolling-ops lock",
        ),
    ]);
}

#[test]
fn no_unit_restarts_while_another_one_leaves() {
    check(&[
        (
            "me=1 old lock=1 0:P 1:R 2:R",
            "act: take the membership lease",
        ),
        (
            "me=1 old lock=1 lease=valkey/2 0:P 1:R 2:R",
            "poll: waiting for valkey/2 to finish a membership change",
        ),
        // The primary may need a joining unit before it can grant the lease, and that unit needs the lock.
        (
            "me=1 old lock=1 lease=unknown 0:P 1:R 2:R",
            "act: release the rolling-ops lock; wait: waiting for a primary to grant the membership lease",
        ),
        (
            "me=0 old lock=0 lease=valkey/2 0:P",
            "poll: waiting for valkey/2 to finish a membership change",
        ),
        (
            "me=1 lease=mine 0:P 1:R 2:R",
            "act: release the membership lease",
        ),
    ]);
}

#[test]
fn an_outdated_databag_does_not_make_a_member_skip_the_lease() {
    let mut observation = seen("me=1 old lock=1 0:P 1:R");
    observation.units.entry(unit(0)).or_default().data.state = UnitState::New;
    monitor_of(&mut observation, &unit(1)).quorum = 1;
    assert_eq!(show(&plan(&observation)), "act: take the membership lease");
}

#[test]
fn a_member_without_a_recorded_start_digest_restarts() {
    let mut observation = seen("me=1 0:P 1:R");
    if let Some(unit) = observation.units.get_mut(&unit(1)) {
        unit.data.settings = None;
    }
    assert_eq!(
        show(&plan(&observation)),
        "act: request the rolling-ops lock to restart"
    );
}

#[test]
fn another_version_is_rolled_out_like_settings_and_sentinel_follows_its_server() {
    check(&[
        (
            "me=1 bin=9.1.2 0:P 1:R 2:R",
            "act: request the rolling-ops lock to restart",
        ),
        (
            "me=0 bin=9.1.2 0:P 1:Rn 2:R",
            "wait: restart pending: valkey/2 must restart first",
        ),
        // The missing unit reports its version once it is back; nothing restarts meanwhile.
        (
            "me=0 bin=9.1.2 0:P 1:Rn 2:X",
            "wait: restart pending: valkey/2 does not answer",
        ),
        (
            "me=0 bin=9.1.2 0:P 1:Rn 2:Rn",
            "act: request the rolling-ops lock to restart",
        ),
        // Sentinel restarts under the same lock, once the server is back in sync.
        (
            "me=1 bin=9.1.2 lease=mine restart=1 0:P 1:R 2:R",
            "act: save and stop the server; start the server as a replica of 10.0.0.0",
        ),
        (
            "me=1 bin=9.1.2 lease=mine restart=1 0:P 1:Rn 2:R",
            "act: stop Sentinel; start Sentinel for primary 10.0.0.0; release the rolling-ops lock",
        ),
        (
            "me=1 bin=9.1.2 voter=9.1.2 lease=mine restart=1 0:P 1:R 2:R",
            "act: save and stop the server; start the server as a replica of 10.0.0.0; release the rolling-ops lock",
        ),
        (
            "me=1 bin=9.1.2 voter=9.1.2 restart=1 0:P 1:Rn 2:R",
            "act: release the rolling-ops lock",
        ),
        (
            "me=0 bin=9.1.2 lease=mine restart=0 0:P 1:Rn 2:Rn",
            "act: switch over from valkey/0 to valkey/1",
        ),
        // If only Sentinel is outdated, it needs the lock too, but the primary does not wait for other units.
        (
            "me=0 bin=9.1.2 0:Pn 1:Rn",
            "act: request the rolling-ops lock to restart",
        ),
        ("me=1 bin=9.1.2 voter=9.1.2 0:P 1:Rn 2:R", "done"),
    ]);
}

#[test]
fn another_build_is_rolled_out_and_sentinel_follows_its_server() {
    check(&[
        // Another build changes the start digest, just like a setting.
        (
            "me=1 old rebuilt lease=mine lock=1 0:P 1:R 2:R",
            "act: save and stop the server; start the server as a replica of 10.0.0.0",
        ),
        (
            "me=1 rebuilt lease=mine restart=1 0:P 1:R 2:R",
            "act: stop Sentinel; start Sentinel for primary 10.0.0.0; release the rolling-ops lock",
        ),
        (
            "me=1 rebuilt 0:P 1:R 2:R",
            "act: request the rolling-ops lock to restart",
        ),
        (
            "me=1 rebuilt 0:P 1:R 2:X",
            "wait: restart pending: valkey/2 does not answer",
        ),
    ]);
}

#[test]
fn sentinels_change_to_tls_one_after_another_even_if_a_unit_is_down() {
    check(&[
        (
            "me=1 certified 0:P 1:R 2:X",
            "act: take the membership lease",
        ),
        (
            "me=1 certified lease=valkey/0 0:P 1:R 2:R",
            "poll: waiting for valkey/0 to finish a membership change",
        ),
        (
            "me=1 certified lease=mine 0:P 1:R 2:X",
            "act: stop Sentinel; start Sentinel for primary 10.0.0.1; release the membership lease",
        ),
        // They have to change before they can replace a primary that is lost meanwhile.
        (
            "me=1 certified names=0 0:X 1:Ro 2:Ro",
            "act: stop Sentinel; start Sentinel for primary 10.0.0.1",
        ),
    ]);
}

#[test]
fn a_replica_on_the_wrong_port_returns_to_its_primary() {
    let mut seen = seen("me=1 0:P 1:Ro 2:R");
    let name = || "tls-replication".to_owned();
    seen.settings.runtime.insert(name(), "yes".to_owned());
    for (current, expected) in [("interrupted", true), ("yes", false)] {
        seen.local.runtime.insert(name(), current.to_owned());
        let steps = plan(&seen).steps().to_vec();
        assert_eq!(steps == [Step::ApplySettings], expected, "{steps:?}");
    }
}

#[test]
fn a_setting_that_needs_a_restart_does_not_block_the_restart() {
    for (case, expected) in [
        ("me=1 0:P 1:R 2:R", "act: apply the settings"),
        (
            "me=1 old 0:P 1:R 2:R",
            "act: request the rolling-ops lock to restart",
        ),
        (
            "me=1 old lease=mine lock=1 0:P 1:R 2:R",
            "act: save and stop the server; start the server as a replica of 10.0.0.0; release the rolling-ops lock",
        ),
        // Until the unit gets the lock, it applies what the running server accepts.
        (
            "me=1 old asks lock=2 0:P 1:R 2:R",
            "act: apply the settings",
        ),
        ("me=1 old 0:P 1:R 2:X", "act: apply the settings"),
    ] {
        let mut observation = seen(case);
        for (settings, value) in [
            (&mut observation.settings.runtime, "10000"),
            (&mut observation.local.runtime, "4064"),
        ] {
            settings.insert("maxclients".to_owned(), value.to_owned());
        }
        assert_eq!(show(&plan(&observation)), expected, "{case}");
    }
}

#[test]
fn sentinel_does_not_restart_while_another_one_is_missing() {
    check(&[
        (
            "me=1 bin=9.1.2 restart=1 0:P 1:Rn 2:Rz",
            "act: release the rolling-ops lock; wait: restart pending: Sentinel of valkey/2 does not answer",
        ),
        (
            "me=1 bin=9.1.2 restart=1 0:P 1:Rn 2:Ro",
            "act: release the rolling-ops lock; wait: restart pending: valkey/2 is not in sync",
        ),
    ]);
    for (case, expected) in [
        (
            "down",
            "wait: restart pending: Sentinel of valkey/2 cannot reach the primary",
        ),
        ("failing over", "poll: waiting for a failover to finish"),
        (
            "loading",
            "wait: restart pending: valkey/2 is loading its data",
        ),
    ] {
        let mut observation = seen("me=1 bin=9.1.2 0:P 1:Rn 2:R");
        let monitor = monitor_of(&mut observation, &unit(2));
        monitor.down = case == "down";
        monitor.failing_over = case == "failing over";
        if let Some(super::observation::Seen::Known(server)) = observation.servers.get_mut(&unit(2))
        {
            server.loading = (case == "loading").then_some(super::observation::Progress {
                done: 1,
                total: None,
            });
        }
        assert_eq!(show(&plan(&observation)), expected, "{case}");
    }
}

#[test]
fn an_older_version_never_replaces_a_newer_one() {
    let refused = "cannot use valkey-server 8.0.1: the data is from 9.1.2; provide 9.1.2 or newer";
    check(&[
        ("me=1 voter=9.1.2 0:Pn 1:Rn", &format!("wait: {refused}")),
        // Neither for settings that need a restart, nor after a crash.
        (
            "me=1 voter=9.1.2 old 0:Pn 1:Rn",
            &format!("wait: {refused}"),
        ),
        ("me=1 0:Pn 1:Rns", &format!("wait: {refused}")),
        (
            "me=1 restart=1 0:Pn 1:Rns",
            &format!("act: release the rolling-ops lock; wait: {refused}"),
        ),
        // The older version can copy the data of a primary that has not been upgraded.
        (
            "me=1 0:P 1:Rn",
            "act: request the rolling-ops lock to restart",
        ),
        (
            "me=1 0:P 1:Rns",
            "act: start the server as a replica of 10.0.0.0",
        ),
        ("me=1 0:X 1:Rns", &format!("wait: {refused}")),
        ("me=0 voter=9.1.2 0:Pn 1:R", &format!("wait: {refused}")),
        // Without data, there is nothing that the older version could not read.
        ("me=1 lock=1 0:Pn 1:N", "act: take the membership lease"),
    ]);
}

#[test]
fn a_newer_unit_takes_over_before_older_replicas_only_if_there_is_no_choice() {
    for (case, expected) in [
        ("me=0 leaving lease=mine 0:Pd 1:Rn 2:R", "valkey/2"),
        ("me=0 leaving lease=mine 0:Pd 1:Rn 2:R 3:Rn", "valkey/2"),
        ("me=0 leaving lease=mine 0:Pd 1:Rn 2:Rn", "valkey/1"),
        // The older replica is departing too, or cannot take over.
        ("me=0 leaving lease=mine 0:Pd 1:Rn 2:Rd", "valkey/1"),
        ("me=0 leaving lease=mine 0:Pd 1:Rn 2:Ro", "valkey/1"),
    ] {
        let observation = seen(case);
        let target: Result<UnitName, String> = observation.takeover_target(&unit(0));
        assert_eq!(
            target.as_ref().map(UnitName::as_str),
            Ok(expected),
            "{case}"
        );
    }
}

#[test]
fn a_replica_that_is_too_old_for_its_primary_restarts_although_others_are_missing() {
    // `o` means without a link to the primary.
    check(&[
        (
            "me=1 bin=9.1.2 0:Pn 1:Ro 2:Ro",
            "act: request the rolling-ops lock to restart",
        ),
        (
            "me=1 bin=9.1.2 restart=1 0:Pn 1:Ro 2:Ro",
            "act: save and stop the server; start the server as a replica of 10.0.0.0",
        ),
        // No newer version is installed, so a restart would not help.
        ("me=1 0:Pn 1:Ro 2:Ro", "poll: syncing from valkey/0"),
        // A replica that its primary can serve only waits.
        ("me=1 bin=9.1.2 0:P 1:Ro 2:R", "poll: syncing from valkey/0"),
    ]);
    let mut syncing = seen("me=1 bin=9.1.2 0:Pn 1:Ro 2:R");
    if let Some(super::observation::Seen::Known(server)) = syncing.servers.get_mut(&unit(1))
        && let Role::Replica { syncing, .. } = &mut server.role
    {
        *syncing = Some(super::observation::Progress {
            done: 1,
            total: None,
        });
    }
    assert!(show(&plan(&syncing)).starts_with("poll: syncing"));
    let request = seen("me=1 bin=9.1.2 restart=2 asks 0:Pn 1:Ro 2:Ro");
    assert_eq!(
        request.mine().data.lock.wants,
        Some(LockPurpose::Restart),
        "the fixture asks"
    );
    assert_eq!(
        show(&plan(&request)),
        "wait: waiting for valkey/2 to restart"
    );
}
