//! Crashes of the engine, and machines that hang, disappear and reboot.

use std::fs;
use std::process::Command;

use super::local::{Local, finish, install};

/// Returns whether a process runs. A zombie does not count.
fn lives(pid: &str) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.trim())).unwrap_or_default();
    stat.rsplit_once(") ")
        .is_some_and(|(_, rest)| !rest.starts_with('Z'))
}

#[test]
fn an_engine_that_is_killed_during_a_hook_retries_the_hook() {
    let local = Local::deployed("4.0", 2);
    let gate = local.scratch().join("gate");
    let script = format!(
        "relation-set -r $(relation-ids peers) half=1; touch {0}.in; while [ ! -e {0} ]; do sleep 0.05; done",
        gate.display()
    );
    local.on("app/0", "config-changed", &script);
    // A workload that the charm has started outlives the engine.
    local.exec(
        "app/1",
        "setsid sleep 300 >/dev/null 2>&1 </dev/null & echo $! >$SHELL_CHARM/workload",
    );
    let workload = fs::read_to_string(local.notes().join("workload")).unwrap();
    let before = local.events("app/0").len();
    let others = local.events("app/1").len();
    local.ok(&["config", "app", "count=5"]);
    let inside = local.scratch().join("gate.in");
    local.until("the hook runs", || inside.exists());
    local.until("the other unit is done", || {
        local
            .trace("app/1")
            .last()
            .is_some_and(|line| line == "end config-changed")
    });
    local.ok(&["handle", "crash-engine"]);
    fs::write(&gate, "").unwrap();
    assert!(lives(&workload));
    // The next command starts the engine again. The interrupted hook counts as failed and is retried.
    local.until("the hook ran again", || {
        local.run(&["status"]);
        local.since("app/0", before).len() >= 2
    });
    local.settle();
    assert_eq!(
        local.since("app/0", before),
        ["config-changed", "config-changed"]
    );
    let heard = local.since("app/1", others);
    assert_eq!(
        heard,
        ["config-changed", "peers-relation-changed app/0"],
        "committed hooks are not repeated"
    );
    assert!(
        local
            .exec("app/1", "relation-get -r $(relation-ids peers) half app/0")
            .contains('1')
    );
    assert!(local.run(&["debug-log"]).stdout.contains("config-changed"));
}

#[test]
fn an_idle_engine_that_is_killed_loses_no_state_and_repeats_no_hook() {
    let local = Local::deployed("4.0", 2);
    local.exec("app/0", "relation-set -r $(relation-ids peers) --app plan=1; state-set kept=yes; open-port 80; secret-add --label s a-key=b");
    local.settle();
    let before = [local.events("app/0").len(), local.events("app/1").len()];
    for _ in 0..3 {
        local.ok(&["handle", "crash-engine"]);
        local.settle();
    }
    assert_eq!(local.since("app/0", before[0]), Vec::<String>::new());
    assert_eq!(local.since("app/1", before[1]), Vec::<String>::new());
    assert_eq!(
        local.exec(
            "app/1",
            "relation-get -r $(relation-ids peers) --app plan app"
        ),
        "1\n"
    );
    assert_eq!(
        local.exec(
            "app/0",
            "state-get kept; is-leader; opened-ports; secret-get --label s"
        ),
        "yes\nTrue\n80/tcp\na-key: b\n"
    );
}

#[test]
fn a_rebooted_machine_starts_again_with_or_without_its_disk() {
    let local = Local::deployed("4.0", 1);
    local.exec("app/0", "echo data >$(storage-get -s data/0 location)/file; setsid sleep 300 >/dev/null 2>&1 </dev/null & echo $! >$SHELL_CHARM/workload");
    let workload = fs::read_to_string(local.notes().join("workload")).unwrap();
    let before = local.events("app/0").len();
    local.ok(&["handle", "reboot", "app/0"]);
    local.until("it has started", || {
        local.since("app/0", before) == ["start"]
    });
    local.settle();
    assert!(!lives(&workload));
    assert_eq!(
        local.exec("app/0", "ls $(storage-get -s data/0 location)"),
        "file\n"
    );
    local.ok(&["handle", "reboot", "app/0", "--lose-disk"]);
    local.until("it has started", || {
        local.since("app/0", before) == ["start", "start"]
    });
    local.settle();
    assert_eq!(
        local.exec("app/0", "ls $(storage-get -s data/0 location)"),
        ""
    );
}

#[test]
fn a_frozen_unit_does_nothing_until_it_is_thawed() {
    let local = Local::deployed("4.0", 2);
    local.ok(&["handle", "freeze", "app/1"]);
    let before = local.events("app/1").len();
    local.exec("app/0", "relation-set -r $(relation-ids peers) n=1");
    local.ok(&["config", "app", "count=5"]);
    local.until("the other one has heard", || {
        local
            .events("app/0")
            .last()
            .is_some_and(|event| event == "config-changed")
    });
    assert_eq!(local.since("app/1", before), Vec::<String>::new());
    local.ok(&["handle", "thaw", "app/1"]);
    local.until("it catches up", || local.since("app/1", before).len() >= 2);
    local.settle();
}

#[test]
fn a_unit_whose_machine_disappeared_can_only_be_removed_by_force() {
    let local = Local::deployed("4.0", 2);
    local.ok(&["handle", "kill", "app/1"]);
    local.ok(&["remove-unit", "app/1"]);
    assert_eq!(
        local.exec("app/0", "relation-list -r $(relation-ids peers)"),
        "app/1\n"
    );
    local.ok(&["remove-unit", "app/1", "--force", "--no-wait", "--wait=60s"]);
    local.until_gone("app/1");
}

#[test]
fn units_that_lost_their_processes_with_the_engine_are_not_active_until_they_have_started() {
    let local = Local::deployed("4.0", 2);
    let start = "setsid sleep 300 >/dev/null 2>&1 </dev/null & echo $!";
    let workload = local.exec("app/0", start);
    local.exec("app/1", start);
    local.exec("app/leader", "status-set --application active");
    local.settle();
    local.on(
        "all",
        "start",
        "while [ ! -e $SHELL_CHARM/gate ]; do sleep 0.05; done",
    );
    let starts = || {
        ["app/0", "app/1"].map(|unit| {
            local
                .events(unit)
                .iter()
                .filter(|it| *it == "start")
                .count()
        })
    };

    local.ok(&["handle", "crash-engine"]);
    testkit::hooks::kill(workload.trim().parse().unwrap());
    local.until("the workload has ended", || !lives(&workload));
    let app = &local.status()["applications"]["app"];
    assert_eq!(app["application-status"]["current"], "maintenance");
    assert_eq!(
        app["units"]["app/0"]["workload-status"]["current"],
        "maintenance"
    );
    assert_eq!(
        app["units"]["app/1"]["workload-status"]["current"],
        "active"
    );
    fs::write(local.notes().join("gate"), "").unwrap();
    local.settle();
    assert_eq!(starts(), [2, 1]);

    // A reboot of this machine also concerns units without processes.
    local.ok(&["handle", "crash-engine"]);
    let path = local.state().join("model.json");
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    let saved = fs::read_to_string(&path).unwrap();
    fs::write(&path, saved.replace(boot.trim(), "earlier")).unwrap();
    local.settle();
    assert_eq!(starts(), [3, 2]);
}

#[test]
fn hook_tools_work_when_the_program_that_started_the_engine_is_deleted() {
    let local = Local::deployed("4.0", 1);
    local.ok(&["handle", "crash-engine"]);
    let program = local.scratch().join("target/juju-local");
    install(&program);
    let ended = finish(
        Command::new(&program)
            .args(["status", "--state"])
            .arg(local.state()),
    );
    assert!(ended.status.success(), "{}", ended.stderr);
    fs::remove_file(program).unwrap();
    assert_eq!(local.exec("app/0", "config-get count"), "3\n");
}
