//! A live import, through everything that can happen meanwhile.

use rustix::process::Signal;
use serde_json::json;
use testkit::{
    declared::{declare, everywhere},
    foreign::{Foreign, content, expect_same, info, run, secret},
    hooks::{hook, kill, says, signal},
    model::{A_UNIT, Model, SERVER_PORT},
    prometheus::scrape,
    stores::{act, service_process},
    valkey_cluster::server_program,
    wire::{Reply, Wire},
    writers::Writers,
};

use super::{done, here, in_sync, primary, refused, write_large_values};

const PASSWORD: &str = "0123456789abcdef-0123";

/// Returns whether a program can write on the primary.
fn is_open(model: &Model) -> bool {
    let at = (model.unit(&primary(model)).address, SERVER_PORT).into();
    let reply = Wire::connect(at, "shop", PASSWORD, A_UNIT)
        .unwrap()
        .call(&["DEL", "none"])
        .unwrap();
    reply
        .refusal()
        .inspect(|why| assert!(why.starts_with("NOPERM"), "{why}"))
        .is_none()
}

fn with_user(model: &Model) {
    let users = declare(
        model,
        "add-secret",
        &[("shop", &format!("password={PASSWORD}"))],
    );
    model.juju(&["grant-secret", "app-users", "valkey"]);
    model.configure(&[("users", &users)]);
    everywhere(model, "shop", PASSWORD, true);
}

#[test]
fn a_move_goes_on_after_a_broken_link_and_a_switchover_and_loses_nothing() {
    move_through_interruptions(&Model::deployed(2));
}

#[test]
fn the_newest_valkey_does_so_with_true_times() {
    let model = Model::with_newest().with_units(2);
    move_through_interruptions(&model);
    for unit in model.units() {
        let mode = run(
            &mut model.server(unit.address).unwrap(),
            "CONFIG GET import-mode",
        );
        assert_eq!(mode.field("import-mode").unwrap(), "no");
    }
}

#[test]
fn true_times_survive_a_crash_of_the_primary() {
    let model = Model::with_newest().awaiting_failover().with_units(3);
    model.settled(3, A_UNIT * 2);
    let source = Foreign::start(&model, &server_program(), 6390, "");
    let old = &mut source.wire(&model);
    let mut writers = Writers::on_server(&model, source.address);
    done(&model, &source.import("follow=true"));
    in_sync(&model, old);

    // The key has its first time here while the units change roles. The write that extends it arrives afterwards.
    let lost = model.unit(&primary(&model));
    run(old, "SET saved 1 PX 3000");
    model.wait_until("the replicas have the key", A_UNIT, || {
        let have = model.units().into_iter().all(|unit| {
            run(&mut model.server(unit.address).unwrap(), "EXISTS saved") == Reply::Number(1)
        });
        have.then_some(()).ok_or(String::new())
    });
    model.handle(&["kill", &lost.name]);
    assert_eq!(run(old, "PEXPIRE saved 90000000"), Reply::Number(1));
    model.promoted(&lost);
    model.handle(&["reboot", &lost.name]);
    in_sync(&model, old);
    let expiry = "PEXPIRETIME saved";
    assert_eq!(run(&mut here(&model), expiry), run(old, expiry));

    writers.finish();
    done(&model, "complete-import");
    let settled = model.settled(3, A_UNIT * 2);
    expect_same(&model, old);
    assert_eq!(info(old, "sync_full"), "1");
    writers
        .verify(&model, settled.primary.address)
        .expect_nothing_lost();
    hook(&model, &lost.name);
    let message = model.unit(&lost.name).message;
    assert!(!message.contains("import-mode"), "{message}");
}

#[test]
fn a_service_that_hangs_is_reported_and_restarted() {
    let model = Model::deployed(1);
    let source = Foreign::start(&model, &server_program(), 6390, "");
    let old = &mut source.wire(&model);
    done(&model, &source.import("follow=true"));
    in_sync(&model, old);
    let service = service_process(&model, "valkey/0").unwrap();
    let status = std::fs::read_to_string(format!("/proc/{service}/status")).unwrap();
    let parent = status.lines().find_map(|it| it.strip_prefix("PPid:"));
    let parent = parent.unwrap().trim().parse().unwrap();
    signal(parent, Signal::STOP);
    signal(service, Signal::STOP);
    run(old, "SET late 1");
    model.wait_until("verify names the service", A_UNIT, || {
        let said = model.run("valkey/0", "verify", &[]).all();
        said.contains("does not report").then_some(()).ok_or(said)
    });
    signal(parent, Signal::CONT);
    in_sync(&model, old);
    done(&model, "complete-import");
    expect_same(&model, old);
}

fn move_through_interruptions(model: &Model) {
    with_user(model);
    model.settled(2, A_UNIT);
    let source = Foreign::start(model, &server_program(), 6390, "");
    let old = &mut source.wire(model);
    write_large_values(old);
    let mut writers = Writers::on_server(model, source.address);
    refused(model, "complete-import", "there is no live import");
    done(model, &source.import("follow=true"));
    assert!(!is_open(model));
    refused(
        model,
        &source.import("follow=true"),
        "a live import is running",
    );
    in_sync(model, old);
    refused(model, "complete-import", "still accepts writes");

    // The key gets more time before its end, but both writes arrive after that.
    let service = service_process(model, &primary(model)).unwrap();
    signal(service, Signal::STOP);
    run(
        old,
        "MULTI; SET saved 1 PX 100; PEXPIRE saved 90000000; SET ended 1 PX 100; EXEC",
    );
    model.wait_until("the time is over", A_UNIT, || {
        (run(old, "EXISTS ended") == Reply::Number(0))
            .then_some(())
            .ok_or("not yet".to_owned())
    });
    signal(service, Signal::CONT);
    // None of this may touch the charm's keys in database 0.
    run(
        old,
        "SELECT 2; SET two 2; SWAPDB 2 3; SWAPDB 0 4; SWAPDB 4 0; SET gone 1; FLUSHDB; SELECT 0",
    );
    run(
        old,
        "PUBLISH __sentinel__:hello 10.9.9.9,26379,a,99,primary,10.9.9.9,6379,99; CLIENT KILL TYPE replica",
    );
    in_sync(model, old);
    kill(service);
    in_sync(model, old);
    model.switch_over(None);
    in_sync(model, old);
    assert!(!is_open(model));
    assert_eq!(info(old, "sync_full"), "1");
    assert_eq!(
        run(old, "SET waited 1; WAIT 1 500"),
        Reply::Number(0),
        "the import is no replica to rely on"
    );

    // With `import-mode`, completing has nothing to do for each key.
    let expiry = "PEXPIRETIME saved";
    let has_import_mode = !run(&mut here(model), "CONFIG GET import-mode")
        .list()
        .is_empty();
    assert_eq!(
        run(&mut here(model), expiry) == run(old, expiry),
        has_import_mode
    );

    writers.write_enough(model);
    writers.finish();
    let completed = done(model, "complete-import");
    assert!(is_open(model), "{completed}");
    expect_same(model, old);
    assert_eq!(run(&mut here(model), expiry), run(old, expiry));
    let settled = model.settled(2, A_UNIT);
    writers
        .verify(model, settled.primary.address)
        .expect_nothing_lost();
    model.wait_until("no service is left", A_UNIT, || {
        let left = model
            .units()
            .iter()
            .find_map(|unit| service_process(model, &unit.name));
        left.map_or(Ok(()), |process| Err(format!("process {process}")))
    });
}

#[test]
fn a_move_that_differs_is_not_completed_and_cancelling_it_keeps_the_previous_data() {
    let model = Model::new();
    model.deploy(1, &[("metrics-port", "9121")]);
    with_user(&model);
    let unit = model.settled(1, A_UNIT).primary;
    run(&mut here(&model), "SET ours 1; SELECT 7; RPUSH ours 1 2");
    let previous = content(&mut here(&model));
    let mut source = Foreign::start(
        &model,
        &server_program(),
        6390,
        "databases 32\nenable-debug-command yes",
    );
    let old = &mut source.wire(&model);
    run(old, "SELECT 3; SET only right");
    refused(&model, &source.import("follow=true"), "add replace=true");
    assert!(is_open(&model));
    let begun = done(&model, &source.import("follow=true replace=true"));
    in_sync(&model, old);
    assert!(
        scrape(unit.address)
            .unwrap()
            .contains("\nvalkey_import_lag_seconds ")
    );

    run(&mut here(&model), "SELECT 3; SET only wrong");
    refused(
        &model,
        "complete-import",
        "the key `only` of database 3 differs",
    );
    run(&mut here(&model), "SELECT 3; DEL only");
    refused(&model, "complete-import", "database 3 has 1 keys");

    // A source without its history makes the import start again.
    run(old, "DEBUG CHANGE-REPL-ID; SAVE");
    source.process.kill();
    says(&model, &unit.name, &["trying again", "cannot reach"]);
    assert!(
        scrape(unit.address)
            .unwrap()
            .contains("\nvalkey_import_failing 1")
    );
    let settings = format!("databases 32\ndir {}", source.file("").display());
    let restarted = Foreign::start(&model, &server_program(), 6390, &settings);
    let old = &mut restarted.wire(&model);
    in_sync(&model, old);
    says(&model, &unit.name, &["started again"]);
    run(old, "FLUSHALL; SET round 20");
    in_sync(&model, old);
    assert!(!is_open(&model));

    run(old, "SELECT 20; SET far 1");
    let failed = says(
        &model,
        &unit.name,
        &["has stopped", "raise option `databases` to 21"],
    );
    assert_eq!(failed.workload, "blocked");
    refused(&model, "complete-import", "the import has stopped");
    let cancelled = done(&model, "cancel-import");
    assert!(is_open(&model) && content(&mut here(&model)).is_empty());
    // Two copies have been preserved since, and have not pushed it out.
    assert_eq!(cancelled["replaced"], begun["replaced"]);
    done(
        &model,
        &format!(
            "import-data file={}/dump.rdb",
            begun["replaced"].as_str().unwrap()
        ),
    );
    assert_eq!(content(&mut here(&model)), previous);
    model.settled(1, A_UNIT);
}

#[test]
fn a_move_from_another_application_with_tls_survives_a_failover_on_each_side() {
    let model = Model::new().awaiting_failover().with_units(3);
    let other = model.beside().awaiting_failover();
    other.deploy(3, &[("tls", "true"), ("peer-tls", "true")]);
    let hosts: Vec<String> = other
        .units()
        .iter()
        .map(|it| it.address.to_string())
        .collect();
    other.wait_until("the Sentinels name the port with TLS", A_UNIT * 4, || {
        let named = other.units().into_iter().map(|unit| {
            let reply = other.sentinel(unit.address)?.call(&[
                "SENTINEL",
                "GET-MASTER-ADDR-BY-NAME",
                "primary",
            ])?;
            Ok(format!("{reply:?}"))
        });
        let named = named
            .collect::<std::io::Result<Vec<String>>>()
            .map_err(|it| it.to_string())?;
        named
            .iter()
            .all(|it| it.contains("6380"))
            .then_some(())
            .ok_or(format!("{named:?}"))
    });
    other.settled(3, A_UNIT * 2);
    model.settled(3, A_UNIT);
    let authority = act(&other, "valkey/leader", "get-ca-certificate").unwrap();
    let login = secret(
        &model,
        "old",
        &json!({
            "username": "charmed-operator", "password": other.passwords().server,
            "sentinel-username": "charmed-sentinel-operator", "sentinel-password": other.passwords().sentinel,
            "tls-ca-chain": authority["ca-certificate"],
        }),
    );
    let mut writers = Writers::start_usual(&other);
    let import = format!(
        "import-data host={} sentinel-port=26380 tls=true follow=true {login}",
        hosts.join(",")
    );
    refused(
        &model,
        &format!("{import} sentinel=mymaster"),
        "knows no primary `mymaster`",
    );
    done(&model, &format!("{import} sentinel=primary"));
    in_sync(&model, &mut here(&other));

    other.switch_over(None);
    writers.flowing(&other);
    in_sync(&model, &mut here(&other));
    for side in [&model, &other] {
        let lost = side.unit(&primary(side));
        side.handle(&["kill", &lost.name]);
        side.promoted(&lost);
        side.handle(&["reboot", &lost.name]);
        // A new primary accepts writes only once it has a replica.
        writers.flowing(&other);
        in_sync(&model, &mut here(&other));
    }
    writers.finish();
    done(&model, "complete-import");
    model.settled(3, A_UNIT * 2);
    expect_same(&model, &mut here(&other));
}
