//! No option, user or slow start costs data when a server starts again.

use std::{
    fs,
    io::Write as _,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use testkit::{
    declared::{declare, everywhere},
    drills::IN_FLIGHT,
    hooks::{kill, notes, says},
    model::{A_UNIT, Model, SERVER_PORT, Unit},
    rescue::{kept, storage},
    valkey_cluster::server_program,
    wire::info_field,
    writers::Writers,
};

const PASSWORD: &str = "0123456789abcdef-0123";

/// Runs commands on one connection, and returns the last reply as text.
fn call(model: &Model, unit: &Unit, commands: &str) -> Result<String, String> {
    let mut wire = model.server(unit.address).map_err(|it| it.to_string())?;
    let mut last = String::new();
    for command in commands.split("; ") {
        let words: Vec<&str> = command.split(' ').collect();
        let reply = wire.call(&words).map_err(|it| it.to_string())?;
        if let Some(why) = reply.refusal() {
            return Err(format!("{command}: {why}"));
        }
        last = reply
            .field("databases")
            .or(reply.text())
            .unwrap_or_default();
    }
    Ok(last)
}

fn expect(model: &Model, unit: &Unit, commands: &str, expected: &str) {
    model.wait_until(&format!("{commands} gives {expected}"), A_UNIT * 2, || {
        let found = call(model, unit, commands)?;
        (found == expected).then_some(()).ok_or(found)
    });
}

/// Writes, and waits until the append-only file has it.
fn write(model: &Model, unit: &Unit, commands: &str) {
    let mut wire = model.server(unit.address).unwrap();
    wire.set_timeout(A_UNIT).unwrap();
    for command in commands.split("; ").chain(["WAITAOF 1 0 0"]) {
        let reply = wire.call(&command.split(' ').collect::<Vec<_>>()).unwrap();
        assert_eq!(reply.refusal(), None, "{command}");
    }
}

fn one_unit(model: Model) -> (Model, Unit, PathBuf) {
    let model = model.with_units(1);
    let unit = model.settled(1, A_UNIT).primary;
    let folder = storage(&model, &unit);
    (model, unit, folder)
}

fn append_to_log(folder: &Path, commands: &str) {
    let parts = testkit::files::below(vec![folder.join("data/appendonlydir")], "aof");
    let mut log = fs::OpenOptions::new()
        .append(true)
        .open(parts.iter().max().unwrap())
        .unwrap();
    for command in commands.split("; ") {
        write!(log, "*{}\r\n", command.split(' ').count()).unwrap();
        for word in command.split(' ') {
            write!(log, "${}\r\n{word}\r\n", word.len()).unwrap();
        }
    }
}

#[test]
fn fewer_databases_are_refused_while_they_have_keys_and_then_cost_nothing() {
    let (model, unit, folder) = one_unit(Model::new());
    write(
        &model,
        &unit,
        "SET owner zero; SELECT 9; SET owner nine; SELECT 12; SET old 1; FLUSHDB",
    );
    model.configure(&[("databases", "8")]);
    let refused = says(&model, &unit.name, &["databases=8", "database 9 has keys"]);
    assert_eq!(refused.workload, "blocked");

    // A crash does not apply the option either.
    kill(model.server_process(unit.address));
    expect(&model, &unit, "SELECT 9; GET owner", "nine");
    expect(&model, &unit, "GET owner", "zero");

    // The log still names both databases, and their `FLUSHDB` would hit database 0.
    write(&model, &unit, "SELECT 9; FLUSHDB");
    expect(&model, &unit, "CONFIG GET databases", "8");
    expect(&model, &unit, "GET owner", "zero");
    model.settled(1, A_UNIT);
    model.lose_power();
    expect(&model, &unit, "GET owner", "zero");
    assert!(kept(&folder).is_empty());
}

#[test]
fn a_new_unit_gets_the_databases_that_a_refused_option_would_remove() {
    let (model, primary, _) = one_unit(Model::new());
    write(&model, &primary, "SELECT 9; SET owner nine");
    model.configure(&[("databases", "8")]);
    says(&model, &primary.name, &["database 9 has keys"]);
    model.add_units(1);
    let new = model.wait_until("the new unit is there", A_UNIT, || {
        model.units().into_iter().nth(1).ok_or(String::new())
    });
    expect(&model, &new, "SELECT 9; GET owner", "nine");
    model.configure(&[("databases", "16")]);
    model.settled(2, A_UNIT * 2);
}

#[test]
fn no_error_in_the_log_is_ignored() {
    let (model, unit, folder) = one_unit(Model::new().with_damaged_files());
    write(&model, &unit, "SET owner zero");
    // As on storage from an application with more databases.
    model.handle(&["kill", &unit.name]);
    append_to_log(&folder, "SELECT 40; SET owner forty; SELECT 0");
    model.handle(&["reboot", &unit.name]);
    says(&model, &unit.name, &["database 40 has keys"]);
    expect(&model, &unit, "GET owner", "zero");
    expect(&model, &unit, "SELECT 40; GET owner", "forty");

    model.handle(&["kill", &unit.name]);
    append_to_log(&folder, "RPUSH owner x");
    model.handle(&["reboot", &unit.name]);
    let blocked = says(&model, &unit.name, &["cannot read its data", "WRONGTYPE"]);
    assert_eq!(blocked.workload, "blocked");
    assert!(kept(&folder).is_empty());
}

#[test]
fn a_change_of_persistence_never_makes_a_server_load_the_older_file() {
    let (model, unit, folder) = one_unit(Model::new());
    write(&model, &unit, "SET state old; SAVE; SET state new");
    model.handle(&["kill", &unit.name]);
    model.configure(&[("persistence", "rdb")]);
    model.handle(&["reboot", &unit.name]);
    expect(&model, &unit, "GET state", "new");

    model.wait_until("the unused log is gone", A_UNIT, || {
        let is_there = folder.join("data/appendonlydir").exists();
        (!is_there).then_some(()).ok_or(String::new())
    });
    call(&model, &unit, "SET state newest; SAVE").unwrap();
    model.handle(&["kill", &unit.name]);
    model.configure(&[("persistence", "aof")]);
    model.handle(&["reboot", &unit.name]);
    expect(&model, &unit, "GET state", "newest");
}

#[test]
fn no_user_keeps_a_server_from_starting() {
    let (model, unit, folder) = one_unit(Model::new());
    let overlapping = format!("password={PASSWORD} keys=* keys=cache:*");
    let plain = format!("password={PASSWORD}");
    let secret = declare(
        &model,
        "add-secret",
        &[("app", &overlapping), ("zed", &plain)],
    );
    model.juju(&["grant-secret", "app-users", "valkey"]);
    model.configure(&[("users", &secret)]);
    for user in ["app", "zed"] {
        everywhere(&model, user, PASSWORD, true);
    }
    write(
        &model,
        &unit,
        &format!("ACL SETUSER added on >{PASSWORD} +ping; SET order paid"),
    );
    let file = folder.join("conf/users.acl");
    model.wait_until("the added user is in the file", A_UNIT, || {
        let text = fs::read_to_string(&file).unwrap();
        text.contains("user added ").then_some(()).ok_or(text)
    });

    // As if another version of the server had accepted it.
    model.handle(&["kill", &unit.name]);
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, text + "user odd on +no-such-command\n").unwrap();
    model.handle(&["reboot", &unit.name]);
    expect(&model, &unit, "GET order", "paid");
    let logins = ["app", "zed", "added"].map(|user| [user, PASSWORD]);
    testkit::logins::wait(&model, A_UNIT, &[SERVER_PORT], &logins, true);
    model.settled(1, A_UNIT);
    assert!(kept(&folder).is_empty());
}

/// Returns a model whose servers run the shell commands in the returned file before they start.
fn with_prelude(place: &Path) -> (Model, PathBuf) {
    let (program, prelude) = (place.join("valkey-server"), place.join("prelude"));
    fs::write(&prelude, "").unwrap();
    let script = format!(
        "#!/bin/sh\ncase $* in *valkey.conf) . '{}' ;; esac\nexec '{}' \"$@\"\n",
        prelude.display(),
        server_program().display()
    );
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    (Model::with_server(Some(program)), prelude)
}

#[test]
fn a_previous_primary_that_starts_slowly_is_not_killed() {
    let place = tempfile::tempdir().unwrap();
    let (model, prelude) = with_prelude(place.path());
    let model = model.awaiting_failover().with_units(3);
    let old = model.settled(3, A_UNIT).primary;
    let writers = Writers::start_usual(&model);
    writers.flowing(&model);
    model.handle(&["kill", &old.name]);
    model.promoted(&old);
    let starts = place.path().join("starts");
    fs::write(&prelude, format!("echo >>'{}'; sleep 3", starts.display())).unwrap();
    model.handle(&["reboot", &old.name]);
    let settled = model.settled(3, A_UNIT * 2);
    assert_eq!(fs::read_to_string(&starts).unwrap().lines().count(), 1);
    writers.expect_lost_at_most(IN_FLIGHT, &model, &settled.primary);
}

#[test]
fn starts_that_fail_for_another_reason_leave_the_data_and_a_correction_is_tried_at_once() {
    let place = tempfile::tempdir().unwrap();
    let (model, prelude) = with_prelude(place.path());
    let model = model.with_units(2);
    let settled = model.settled(2, A_UNIT);
    let replica = &settled.replicas[0];
    let folder = storage(&model, replica);
    // The server refuses this one value of an option, and says so only after the hook has seen it run.
    let refuse = r#"if grep -q '^loglevel notice' "$1"; then sleep 0.5; set -- "$1" --no-such-setting 1; fi"#;
    fs::write(&prelude, refuse).unwrap();
    kill(model.server_process(replica.address));
    let blocked = says(&model, &replica.name, &["it refuses its configuration"]);
    assert_eq!(blocked.workload, "blocked");
    model.configure(&[("log-level", "verbose")]);
    model.settled(2, A_UNIT);
    assert!(kept(&folder).is_empty());
}

#[test]
fn the_unfinished_files_of_a_killed_server_are_deleted() {
    let (model, unit, folder) = one_unit(Model::new());
    write(
        &model,
        &unit,
        "SET key value; CONFIG SET rdb-key-save-delay 100000000; BGSAVE",
    );
    let unfinished = model.wait_until("the snapshot is begun", A_UNIT, || {
        let files = testkit::files::below(vec![folder.join("data")], "rdb");
        let mut files = files.into_iter();
        files
            .find(|it| it.to_string_lossy().contains("/temp-"))
            .ok_or(String::new())
    });
    model.lose_power();
    expect(&model, &unit, "GET key", "value");
    assert!(!unfinished.exists());
}

#[test]
fn a_failed_snapshot_is_reported_and_stops_no_write() {
    let (model, unit, _) = one_unit(Model::new());
    write(
        &model,
        &unit,
        "SET key value; CONFIG SET rdb-key-save-delay 100000000; BGSAVE",
    );
    let server = model.server_process(unit.address);
    let children = fs::read_to_string(format!("/proc/{server}/task/{server}/children")).unwrap();
    kill(children.trim().parse().unwrap());
    model.wait_until("the snapshot has failed", A_UNIT, || {
        let info = call(&model, &unit, "INFO persistence")?;
        (info_field(&info, "rdb_last_bgsave_status").as_deref() == Some("err"))
            .then_some(())
            .ok_or(info)
    });
    write(
        &model,
        &unit,
        "SET key other; CONFIG SET rdb-key-save-delay 0",
    );
    notes(&model, &unit.name, "snapshots fail");
    call(&model, &unit, "BGSAVE").unwrap();
    model.wait_until("the status is clear again", A_UNIT, || {
        let message = model.unit(&unit.name).message;
        (!message.contains("snapshots fail"))
            .then_some(())
            .ok_or(message)
    });
}
