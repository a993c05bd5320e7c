//! Backups and restores, with a real S3 server that checks TLS and signatures.

use std::{
    fs,
    net::SocketAddr,
    process::Command,
    sync::{Arc, atomic::Ordering},
    thread,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::{
    hooks::{self, kill, signal},
    model::{A_UNIT, Model, Unit, call},
    pods::Net,
    programs::repository,
    python_charm,
    stores::{
        self, Fields, Relay, SECRET_KEY, Server, act, finish, list_until, now, service_process,
        time_at, with,
    },
    wire::{Reply, Wire, info_field},
    writers::Writers,
};

const UNIT: &str = "valkey/0";
const ONLY_BY_HAND: [(&str, &str); 3] = [
    ("backup-schedule", ""),
    ("backup-verify-schedule", ""),
    ("backup-log-seconds", "0"),
];

fn shows(model: &Model, unit: &str, words: &str) {
    model.wait_until(words, A_UNIT * 2, || {
        let message = model.unit(unit).message;
        message.contains(words).then_some(()).ok_or(message)
    });
}

#[track_caller]
fn refused(model: &Model, action: &str, expected: &str) {
    let error = finish(model, UNIT, action).unwrap_err();
    assert!(error.contains(expected), "{error}");
}

fn backups(list: &Value) -> &[Value] {
    list["backups"].as_array().unwrap()
}

#[test]
fn every_integrator_gives_a_store() {
    let model = Model::deployed(1);
    refused(&model, "create-backup", "there is no store");
    let (s3, azure) = (Server::beside(&model), Server::azure());
    let libraries = ["ops==3.9.0", "object-storage-charmlib==1.0.0"];
    let charm = python_charm::prepare(&repository().join("tests/charms/integrator"), &libraries);
    let python = format!("INTEGRATOR_PYTHON={}", charm.interpreter);
    model.juju(&[
        "deploy",
        charm.place.to_str().unwrap(),
        "integrator",
        "--env",
        &python,
    ]);
    let give = |fields: &Fields| {
        model.juju(&["config", "integrator", &format!("fields={}", json!(fields))])
    };
    let relation = |verb, endpoint| {
        // The previous relation may still be ending.
        model.wait_until(verb, A_UNIT, || {
            let done = model.try_juju(&[verb, "valkey", &format!("integrator:{endpoint}")]);
            done.status.success().then_some(()).ok_or(done.stderr)
        });
    };
    let works_and_ends = |endpoint, path| {
        list_until(&model, UNIT, |it| {
            it["backups"][0]["verified"].is_string()
                && it["store"].as_str().unwrap().ends_with(path)
        });
        relation("remove-relation", endpoint);
        let settings = hooks::agent(&model, UNIT).join("valkey/backup-settings.json");
        model.wait_until("the credentials are gone", A_UNIT, || {
            let left = (service_process(&model, UNIT), settings.exists());
            (left == (None, false))
                .then_some(())
                .ok_or(format!("{left:?}"))
        });
    };

    relation("integrate", "s3");
    shows(&model, UNIT, "waiting for credentials from integrator");
    give(&with(&s3.fields, &[("secret-key", "wrong")]));
    shows(&model, UNIT, "backups: the store denies access");
    give(&s3.fields);
    relation("integrate", "gcs");
    hooks::says(&model, UNIT, &["there are several stores"]);
    relation("remove-relation", "gcs");
    works_and_ends("s3", "/prod");

    give(&with(&s3.fields, &[("path", "/old/")]));
    relation("integrate", "old-s3");
    works_and_ends("old-s3", "/old");

    give(&azure.fields);
    relation("integrate", "azure");
    works_and_ends("azure", "/account/backups/prod");

    give(&s3.fields);
    relation("integrate", "gcs");
    hooks::says(
        &model,
        UNIT,
        &["`secret-key` is not a key for this kind of store"],
    );
    let google = Server::like_google();
    give(&google.fields);
    works_and_ends("gcs", "/prod");
    let log =
        fs::read_to_string(hooks::agent(&model, UNIT).join("valkey/logs/backup.log")).unwrap();
    assert!(!(log + &model.juju(&["debug-log", "-n", "10000"])).contains(SECRET_KEY));
}

#[test]
fn scheduled_backups_come_from_a_replica_are_verified_and_expire() {
    let model = Model::deployed(3);
    let primary = model.settled(3, A_UNIT).primary;
    let snapshots = || {
        info_field(
            &call(&model, &primary, &["INFO"]).text().unwrap(),
            "sync_full",
        )
    };
    let (before, writers, server) = (
        snapshots(),
        Writers::start_usual(&model),
        Server::beside(&model),
    );
    let relay = Relay::to(&server);
    let fields = with(
        &server.fields,
        &[("endpoint", &format!("https://{}", relay.address))],
    );
    let options = [
        ("backup-schedule", "4s"),
        ("backup-verify-schedule", "4s"),
        ("backup-keep", "2"),
        ("backup-keep-days", "0"),
        ("backup-log-seconds", "10"),
        ("metrics-port", "9121"),
    ];
    stores::configure(&model, &fields, &options);
    let first = list_until(&model, UNIT, |it| it["backups"][0]["verified"].is_string())["backups"]
        [0]
    .clone();
    let create = |unit| finish(&model, unit, "create-backup").unwrap();
    let manual = thread::scope(|scope| {
        [UNIT, "valkey/1", "valkey/2"]
            .map(|it| scope.spawn(move || create(it)))
            .map(|it| it.join().unwrap())
    });
    let list = list_until(&model, UNIT, |it| {
        backups(it)
            .iter()
            .all(|it| it["backup-id"] != first["backup-id"])
    });
    assert_eq!(
        backups(&list)
            .iter()
            .filter(|it| it["occasion"] == "manual")
            .count(),
        3,
        "{manual:?}"
    );
    assert_eq!(snapshots(), before);
    assert!(
        Command::new("valkey-check-rdb")
            .arg(server.file(&manual[0]))
            .output()
            .unwrap()
            .status
            .success()
    );

    relay.is_cut.store(true, Ordering::Relaxed);
    relay.allow(0);
    shows(
        &model,
        &primary.name,
        "the scheduled backup is late; the log in the store is behind; backups: cannot reach",
    );
    let page = Command::new("curl")
        .args([
            "-s",
            "--noproxy",
            "*",
            &format!("{}:9121/metrics", primary.address),
        ])
        .output();
    let page = String::from_utf8(page.unwrap().stdout).unwrap();
    for line in [
        "_late 1",
        "_log_late 1",
        "_failing 1",
        "_broken 0",
        "_verified_timestamp_seconds ",
    ] {
        assert!(page.contains(&format!("\nvalkey_backup{line}")), "{line}");
    }
    relay.allow(i64::MAX);
    let back = time_at(now().as_secs());
    // One window: the log has no gap.
    list_until(&model, UNIT, |it| {
        [&it["backups"][0]["backup-id"], &it["windows"][0]["until"]]
            .iter()
            .all(|it| it.as_str() > Some(&back))
    });
    writers.expect_nothing_lost(&model, &primary);

    model.configure(&[("backup-schedule", "sometimes")]);
    hooks::says(&model, UNIT, &["invalid option `backup-schedule`"]);
}

#[test]
fn a_restore_checks_first_and_can_be_undone() {
    let model = Model::deployed(1);
    let (unit, server) = (model.unit(UNIT), Server::beside(&model));
    stores::configure(&model, &server.fields, &ONLY_BY_HAND);
    let value = || call(&model, &unit, &["GET", "key"]).text().unwrap();
    call(&model, &unit, &["SET", "key", "first"]);
    call(&model, &unit, &["SETRANGE", "ballast", "20000000", "x"]);
    let own = finish(&model, UNIT, "create-backup").unwrap();

    // As Canonical's charm makes it.
    let foreign = "2026-11-18T09:30:00Z";
    call(&model, &unit, &["SET", "key", "second"]);
    let mut cli = Command::new("valkey-cli");
    cli.env("REDISCLI_AUTH", &model.passwords().server).args([
        "--user",
        "charmed-operator",
        "-h",
        &unit.host,
        "--rdb",
    ]);
    let mut bytes = cli.arg("-").output().unwrap().stdout;
    fs::write(server.file(foreign), &bytes).unwrap();
    call(&model, &unit, &["SET", "key", "third"]);

    refused(&model, "restore", "give either");
    refused(
        &model,
        "restore backup-id=2020-01-01T00:00:00Z",
        "there is no backup",
    );
    refused(
        &model,
        "restore restore-to-time=2020-01-01T00:00:00Z",
        "no log has",
    );
    fs::write(server.file(&own), &bytes).unwrap();
    refused(
        &model,
        &format!("restore backup-id={own}"),
        "SHA-256 differs",
    );
    let at = bytes.windows(6).position(|it| it == b"second").unwrap();
    bytes[at] ^= 1;
    fs::write(server.file(&own), &bytes).unwrap();
    refused(
        &model,
        &format!("restore backup-id={own}"),
        "its CRC is wrong; the data was not replaced",
    );
    refused(&model, "verify-backup", "its CRC is wrong");
    shows(&model, UNIT, &format!("backup {own} cannot be restored"));
    act(&model, UNIT, &format!("delete-backup backup-id={own}")).unwrap();
    let limit = |bytes: &str| {
        model.configure(&[("maxmemory", bytes)]);
        hooks::hook(&model, UNIT);
    };
    limit("40mb");
    refused(
        &model,
        &format!("restore backup-id={foreign}"),
        "of memory in addition to the present data",
    );
    let drill = act(&model, UNIT, "verify-backup wait=90").unwrap();
    assert!(
        drill["message"]
            .as_str()
            .unwrap()
            .contains("with in-place=true"),
        "{drill}"
    );
    let deleted = act(&model, UNIT, &format!("delete-backup backup-id={foreign}"));
    assert!(deleted.unwrap_err().contains("add source=unknown"));
    limit("");
    assert_eq!(
        (
            value().as_str(),
            backups(&list_until(&model, UNIT, |_| true)).len()
        ),
        ("third", 1)
    );

    call(&model, &unit, &["ACL", "SETUSER", "later", "on"]);
    finish(&model, UNIT, "verify-backup").unwrap();
    let previous = finish(&model, UNIT, &format!("restore backup-id={foreign}")).unwrap();
    assert_eq!(value(), "second");
    assert_ne!(
        call(&model, &unit, &["ACL", "GETUSER", "later"]),
        Reply::Nil
    );
    finish(&model, UNIT, &format!("restore backup-id={previous}")).unwrap();
    assert_eq!(value(), "third");
    act(
        &model,
        UNIT,
        &format!("delete-backup backup-id={foreign} source=unknown"),
    )
    .unwrap();
}

/// Appends numbers to a list for three seconds, and notes when each was sent and when it was acknowledged.
fn write(model: &Model, primary: &Unit, notes: &mut Vec<[Duration; 2]>) -> u64 {
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(3) {
        let sent = now();
        call(
            model,
            primary,
            &["RPUSH", "numbers", &notes.len().to_string()],
        );
        notes.push([sent, now()]);
        thread::sleep(Duration::from_millis(5));
    }
    now().as_secs() - 1
}

/// Returns how many numbers a unit has, which must be the first ones.
fn numbers(model: &Model, unit: &Unit) -> usize {
    let found = call(model, unit, &["LRANGE", "numbers", "0", "-1"]);
    assert!(
        found
            .list()
            .iter()
            .enumerate()
            .all(|(at, it)| it.text() == Some(at.to_string()))
    );
    found.list().len()
}

#[test]
fn every_second_can_be_restored_also_after_the_loss_of_all_units() {
    let model = Model::new().detecting();
    // Its restores use a database that the new application below does not have.
    model.deploy(3, &[("databases", "32")]);
    model.settled(3, A_UNIT * 3);
    let (server, mut notes, mut seconds) = (Server::beside(&model), Vec::new(), Vec::new());
    stores::configure(&model, &server.fields, &[("backup-log-seconds", "10")]);
    let source =
        list_until(&model, UNIT, |it| it["windows"][0].is_object())["windows"][0]["source"].clone();
    let mut primary = model.settled(3, A_UNIT).primary;
    // Replayed as ordinary commands, this key would be gone.
    call(
        &model,
        &primary,
        &[
            "EVAL",
            "redis.call('SET', 'kept', 1, 'PX', 5000) redis.call('PERSIST', 'kept')",
            "0",
        ],
    );
    for event in ["rewrite", "switchover", "crash"] {
        seconds.push(write(&model, &primary, &mut notes));
        match event {
            "rewrite" => drop(call(&model, &primary, &["BGREWRITEAOF"])),
            "switchover" => drop(act(&model, &primary.name, "switchover").unwrap()),
            _ => {
                model.settled(3, A_UNIT);
                kill(model.server_process(primary.address));
            }
        }
        primary = model.settled(3, A_UNIT * 2).primary;
    }
    seconds.push(write(&model, &primary, &mut notes));
    let flushed = time_at(now().as_secs());
    call(&model, &primary, &["FLUSHALL"]);
    list_until(&model, UNIT, |it| {
        it["windows"]
            .as_array()
            .unwrap()
            .iter()
            .any(|it| it["until"].as_str() > Some(&flushed))
    });
    for second in seconds {
        finish(
            &model,
            UNIT,
            &format!("restore restore-to-time={}", time_at(second)),
        )
        .unwrap();
        let [sent, acknowledged] =
            [0, 1].map(|at| notes.iter().filter(|it| it[at].as_secs() <= second).count());
        for unit in model.units() {
            let found = numbers(&model, &unit);
            assert!(
                (acknowledged..=sent).contains(&found),
                "{found}, not {acknowledged} to {sent}"
            );
            assert_eq!(call(&model, &unit, &["DBSIZE"]), Reply::Number(2));
        }
    }

    // The log now also contains the restores.
    notes.truncate(numbers(&model, &primary));
    for _ in 0..4 {
        write(&model, &primary, &mut notes);
    }
    let lost_at = now();
    for unit in model.units() {
        model.handle(&["kill", &unit.name]);
    }
    let site = model.beside();
    site.deploy(1, &[]);
    let unit = site.settled(1, A_UNIT).primary;
    stores::configure(&site, &server.fields, &[]);
    list_until(&site, UNIT, |it| {
        it["windows"]
            .as_array()
            .unwrap()
            .iter()
            .any(|it| it["source"] != source)
    });
    refused(
        &site,
        "restore restore-to-time=latest",
        "several applications",
    );
    finish(
        &site,
        UNIT,
        &format!(
            "restore restore-to-time=latest source={}",
            source.as_str().unwrap()
        ),
    )
    .unwrap();
    let lost = lost_at.saturating_sub(notes[numbers(&site, &unit) - 1][1]);
    println!("the loss of all units cost {lost:?} of writes");
    assert!(lost < Duration::from_secs(10), "{lost:?}");
}

#[test]
fn a_forged_log_runs_no_administrative_command_and_a_failing_one_restores_nothing() {
    let model = Model::deployed(1);
    let server = Server::beside(&model);
    stores::configure(&model, &server.fields, &ONLY_BY_HAND);
    let snapshot = fs::read(server.file(&finish(&model, UNIT, "create-backup").unwrap())).unwrap();
    for (command, expected) in [
        ("MODULE LOAD /bin/true", "Unknown command"),
        ("SELECT 99999", "server ended"),
    ] {
        let writes = redis::Cmd::new()
            .arg(command.split(' ').collect::<Vec<_>>())
            .get_packed_command();
        let mut log = backup::Log {
            window: Some(Default::default()),
            snapshot_parts: 1,
            ..Default::default()
        };
        let mut checksum = backup::Checksum::default();
        fs::create_dir_all(server.file(&log.name())).unwrap();
        for part in [&snapshot, &writes] {
            fs::write(server.file(&log.part(log.parts)), part).unwrap();
            checksum.add(part);
            (log.parts, log.bytes, log.sha256) = (
                log.parts + 1,
                log.bytes + part.len() as u64,
                checksum.to_string(),
            );
        }
        fs::write(
            server.file(&format!("{}.json", log.name())),
            json!(log).to_string(),
        )
        .unwrap();
        refused(&model, "restore restore-to-time=latest", expected);
    }
}

/// Size of each data set below: three parts.
const BYTES: i64 = 20_000_000;

/// Sets 400 keys to values that begin with `name` and cannot be compressed.
fn fill(model: &Model, primary: &Unit, name: &str) {
    let noise: String = std::iter::repeat_with(fastrand::alphanumeric)
        .take(50_000)
        .collect();
    let script = "for i = 1, 400 do redis.call('SET', i, ARGV[1]) end";
    call(
        model,
        primary,
        &["EVAL", script, "0", &format!("{name}{noise}")],
    );
}

/// Waits until the units have nothing but one data set, and returns its name. No unit may ever have a mix.
fn data_set(model: &Model) -> String {
    let script = "local all = '' for i = 1, 400 do all = all .. redis.call('GETRANGE', i, 0, 2) end return all";
    model.wait_until("all units have the same", A_UNIT * 2, || {
        let mut names = Vec::new();
        for unit in model.units() {
            let all = call(model, &unit, &["EVAL_RO", script, "0"])
                .text()
                .unwrap();
            assert!(
                all == "old".repeat(400) || all == "new".repeat(400),
                "{}: {all}",
                unit.name
            );
            let databases = call(model, &unit, &["INFO", "keyspace"]).text().unwrap();
            (databases.matches("keys=").count() == 1)
                .then_some(())
                .ok_or(databases)?;
            names.push(all[..3].to_owned());
        }
        names.dedup();
        if names.len() == 1 {
            Ok(names.remove(0))
        } else {
            Err(names.join(" "))
        }
    })
}

/// Makes the store close all connections for a while. The relay must have stalled.
fn outage(relay: &Relay, length: Duration) {
    relay.is_cut.store(true, Ordering::Relaxed);
    thread::sleep(length);
    relay.allow(i64::MAX);
    relay.is_cut.store(false, Ordering::Relaxed);
}

/// Gives the application a store behind a relay.
fn relayed_store(model: &Model) -> (Server, Arc<Relay>) {
    let server = Server::beside(model);
    let relay = Relay::to(&server);
    let endpoint = format!("https://{}", relay.address);
    stores::configure(
        model,
        &with(&server.fields, &[("endpoint", &endpoint)]),
        &ONLY_BY_HAND,
    );
    (server, relay)
}

/// Starts an action, and waits until so many bytes have gone to the store or come from there.
fn stall(model: &Model, relay: &Relay, unit: &str, action: &str, bytes: i64) {
    relay.allow(bytes);
    act(model, unit, &format!("{action} wait=0")).unwrap();
    model.wait_until("the relay stalls", A_UNIT * 3, || {
        relay.is_stalled().then_some(()).ok_or_else(String::new)
    });
}

fn interrupt_restores(cases: &[(&str, &str)]) {
    let model = Model::new().detecting().with_units(3);
    let (server, relay) = relayed_store(&model);
    fill(&model, &model.settled(3, A_UNIT).primary, "new");
    let id = finish(&model, UNIT, "create-backup").unwrap();
    for &(step, victim) in cases {
        let settled = model.settled(3, A_UNIT * 2);
        let [own, other] = [0, 1].map(|at| &settled.replicas[at]);
        let [primary, replica, slow] =
            [&settled.primary, own, other].map(|it| model.server_process(it.address));
        fill(&model, &settled.primary, "old");
        assert_eq!(data_set(&model), "old");
        // The backup is read, the present data is written, and the backup is read again.
        let bytes = match step {
            "check" => BYTES / 2,
            "preserve" => BYTES * 3 / 2,
            _ => BYTES * 29 / 10,
        };
        stall(
            &model,
            &relay,
            &own.name,
            &format!("restore backup-id={id}"),
            bytes,
        );
        // A hook can run meanwhile.
        shows(&model, &own.name, "restoring backup");
        if step == "switch" {
            signal(slow, Signal::STOP);
            relay.allow(i64::MAX);
            model.wait_until("the primary has switched", A_UNIT, || {
                let name = call(&model, &settled.primary, &["GETRANGE", "1", "0", "2"])
                    .text()
                    .unwrap();
                (name == "new").then_some(()).ok_or(name)
            });
        }
        match victim {
            "service" => kill(service_process(&model, &own.name).unwrap()),
            "primary" => kill(primary),
            "replica" => kill(replica),
            _ => {
                assert_eq!(server.uploads(), usize::from(step == "preserve"));
                outage(&relay, Duration::from_secs(5));
            }
        }
        signal(slow, Signal::CONT);
        relay.allow(i64::MAX);
        let list = list_until(&model, &own.name, |it| {
            !it.to_string().contains("in progress")
        });
        model.settled(3, A_UNIT * 2);
        let (report, found) = (
            list["request"]["message"].as_str().unwrap(),
            data_set(&model),
        );
        println!("{victim} lost at the step {step}: {found} data; {report}");
        assert!(
            victim != "store" || list["request"]["status"] == "finished",
            "{report}"
        );
        if !report.contains("may or may not") {
            assert_eq!(
                found,
                if report.contains("was not replaced") {
                    "old"
                } else {
                    "new"
                },
                "{report}"
            );
        }
        assert_eq!(server.uploads(), 0);
    }
}

#[test]
fn an_interrupted_restore_leaves_the_old_or_the_restored_data_and_nothing_else() {
    interrupt_restores(&[
        ("preserve", "store"),
        ("copy", "service"),
        ("copy", "primary"),
        ("switch", "primary"),
    ]);
}

#[test]
fn a_restore_can_be_interrupted_in_every_other_way() {
    interrupt_restores(&[
        ("check", "store"),
        ("check", "service"),
        ("check", "primary"),
        ("check", "replica"),
        ("preserve", "service"),
        ("preserve", "primary"),
        ("preserve", "replica"),
        ("copy", "store"),
        ("copy", "replica"),
        ("switch", "service"),
        ("switch", "replica"),
    ]);
}

#[test]
fn a_backup_outlasts_a_store_that_is_away_for_a_minute() {
    let model = Model::deployed(1);
    let ((server, relay), unit) = (relayed_store(&model), model.unit(UNIT));
    fill(&model, &unit, "new");
    // More than the parts on their way and the sockets hold, so that the server waits, and ends its snapshot.
    let more = "for i = 401, 1000 do redis.call('COPY', 1, i) end";
    call(&model, &unit, &["EVAL", more, "0"]);
    stall(&model, &relay, UNIT, "create-backup", BYTES / 10);
    outage(&relay, Duration::from_secs(60));
    let list = list_until(&model, UNIT, |it| it["request"]["status"] != "in progress");
    assert_eq!(list["request"]["status"], "finished", "{list}");
    assert_eq!((backups(&list).len(), server.uploads()), (1, 0));
    assert_eq!(list["backups"][0]["keys"], 1000);
    finish(&model, UNIT, "verify-backup").unwrap();
}

/// `maxmemory`, of which a server with a data set of [`fill`] uses more than nine tenths.
const NEARLY_FULL: &str = "28000000";

/// Deploys an application that evicts keys, with a client's user, and makes a backup of the data set `new`.
fn nearly_full() -> (Model, Server, Arc<Relay>, String) {
    let model = Model::new().detecting();
    let options = [
        ("maxmemory", NEARLY_FULL),
        ("maxmemory-policy", "allkeys-lru"),
        ("repl-backlog-size", "1mb"),
        ("databases", "1"),
    ];
    model.deploy(3, &options);
    let primary = model.settled(3, A_UNIT * 3).primary;
    let (server, relay) = relayed_store(&model);
    call(
        &model,
        &primary,
        &["ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all"],
    );
    hooks::hook(&model, &primary.name);
    for unit in model.units() {
        hooks::hook(&model, &unit.name);
    }
    fill_slowly(&model, &primary, "new");
    let id = finish(&model, UNIT, "create-backup").unwrap();
    (model, server, relay, id)
}

/// As [`fill`], without a buffer of the size of all data.
fn fill_slowly(model: &Model, primary: &Unit, name: &str) {
    let noise = std::iter::repeat_with(fastrand::alphanumeric).take(50_000);
    let value: String = name.chars().chain(noise).collect();
    for key in 1..=400 {
        call(model, primary, &["SET", &key.to_string(), &value]);
    }
}

/// Returns what a client gets when it reads.
fn read_as_client(unit: &Unit) -> String {
    let at = SocketAddr::new(unit.address, valkey::limits::SERVER_PORT);
    let reply = Wire::connect(at, "app", "secret", A_UNIT)
        .and_then(|mut it| it.call(&["GETRANGE", "400", "0", "2"]));
    match reply {
        Ok(Reply::Text(text) | Reply::Refused(text)) => text,
        other => format!("{other:?}"),
    }
}

/// Waits until all units have the data set `name`, their limit and their clients back.
fn is_open_with(model: &Model, name: &str) {
    for unit in model.units() {
        model.wait_until("clients have access", A_UNIT * 2, || {
            let found = read_as_client(&unit);
            (found == name).then_some(()).ok_or(found)
        });
    }
    assert_eq!(data_set(model), name);
    for unit in model.units() {
        let limit = call(model, &unit, &["CONFIG", "GET", "maxmemory"]);
        assert_eq!(limit.field("maxmemory").as_deref(), Some(NEARLY_FULL));
        assert_eq!(call(model, &unit, &["DBSIZE"]), Reply::Number(400));
    }
}

/// The backup is read, the present data is written and read, and the backup is read again.
const UNTIL_LOADING: i64 = BYTES * 39 / 10;

#[test]
fn a_nearly_full_application_is_restored_in_place() {
    let (model, _server, relay, id) = nearly_full();
    let settled = model.settled(3, A_UNIT);
    fill_slowly(&model, &settled.primary, "old");
    let info = call(&model, &settled.primary, &["INFO"]).text().unwrap();
    let used: u64 = info_field(&info, "used_memory").unwrap().parse().unwrap();
    println!("the primary uses {used} of {NEARLY_FULL} bytes");
    assert!(used > NEARLY_FULL.parse::<u64>().unwrap() / 10 * 9);
    assert_eq!(data_set(&model), "old");
    let restore = format!("restore backup-id={id}");
    refused(&model, &restore, "add in-place=true");
    finish(&model, UNIT, "verify-backup").unwrap();
    assert_eq!(
        list_until(&model, UNIT, |_| true)["backups"][0]["restore"],
        "in-place"
    );

    let own = &settled.replicas[0].name;
    stall(
        &model,
        &relay,
        own,
        &format!("{restore} in-place=true"),
        UNTIL_LOADING,
    );
    for unit in model.units() {
        shows(&model, &unit.name, "clients are shut out");
        hooks::hook(&model, &unit.name);
        assert!(read_as_client(&unit).starts_with("NOPERM"));
    }
    relay.allow(i64::MAX);
    let list = list_until(&model, own, |it| it["request"]["status"] != "in progress");
    let report = list["request"]["message"].as_str().unwrap();
    assert!(
        report.contains("with 400 keys; the previous data"),
        "{report}"
    );
    is_open_with(&model, "new");

    // An application without data needs no permission.
    call(&model, &settled.primary, &["FLUSHALL", "ASYNC"]);
    let previous = list["request"]["backup-id"].as_str().unwrap();
    finish(&model, UNIT, &format!("restore backup-id={previous}")).unwrap();
    assert_eq!(read_as_client(&settled.primary), "old");
    is_open_with(&model, "old");

    // The data fits, but not together with what a server needs for itself.
    model.configure(&[("maxmemory", "24500000")]);
    hooks::hook(&model, &settled.primary.name);
    let done = act(&model, UNIT, &format!("{restore} in-place=true wait=90")).unwrap();
    assert!(
        done["message"]
            .as_str()
            .unwrap()
            .contains("keys have been evicted since"),
        "{done}"
    );
    model.settled(3, A_UNIT);
}

#[test]
fn an_interrupted_restore_in_place_ends_with_the_previous_data() {
    let (model, _server, relay, id) = nearly_full();
    fill_slowly(&model, &model.settled(3, A_UNIT).primary, "old");
    for (bytes, victim) in [
        (BYTES * 3 / 2, "service"),
        (UNTIL_LOADING, "service"),
        (UNTIL_LOADING, "primary"),
        (UNTIL_LOADING, "all servers"),
    ] {
        let settled = model.settled(3, A_UNIT * 2);
        let own = &settled.replicas[0].name;
        stall(
            &model,
            &relay,
            own,
            &format!("restore backup-id={id} in-place=true"),
            bytes,
        );
        let victims = match victim {
            "service" => vec![service_process(&model, own).unwrap()],
            "primary" => vec![model.server_process(settled.primary.address)],
            _ => hooks::server_processes(&model),
        };
        victims.into_iter().for_each(kill);
        if bytes == UNTIL_LOADING {
            model.wait_until("a unit undoes the restore", A_UNIT * 2, || {
                let messages = model
                    .units()
                    .into_iter()
                    .map(|it| it.message + "\n")
                    .collect::<String>();
                messages
                    .contains("restore is undone")
                    .then_some(())
                    .ok_or(messages)
            });
            for unit in model.units() {
                model.wait_until("clients are shut out", A_UNIT, || {
                    let found = read_as_client(&unit);
                    found.starts_with("NOPERM").then_some(()).ok_or(found)
                });
            }
        }
        relay.allow(i64::MAX);
        model.settled(3, A_UNIT * 2);
        is_open_with(&model, "old");
        let list = list_until(&model, own, |it| !it.to_string().contains("in progress"));
        println!("{victim} lost: {}", list["request"]["message"]);
        assert_eq!(list["request"]["status"], "failed");
    }
}

#[test]
fn pods_that_use_tls_recover_a_deleted_key() {
    stores::programs();
    let _net = Net::enter();
    let model = Model::in_pods();
    model.deploy(2, &[("peer-tls", "true")]);
    model.settled(2, A_UNIT * 3);
    stores::recover_a_deleted_key(&model);
}
