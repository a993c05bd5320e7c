//! The copy of a live import may be the last one.

use rustix::process::Signal;
use testkit::{
    foreign::{Foreign, content, expect_same, info, run},
    hooks::{says, signal},
    model::{A_UNIT, Model},
    stores::{act, service_process},
    valkey_cluster::server_program,
};

use super::{done, here, in_sync, primary, refused};

#[test]
fn a_source_that_comes_back_empty_leaves_the_copy_and_cancelling_preserves_it() {
    let model = Model::deployed(1);
    let unit = model.settled(1, A_UNIT).primary;
    let mut source = Foreign::start(&model, &server_program(), 6390, "");
    let old = &mut source.wire(&model);
    run(
        old,
        "SET session 1 PXAT 4102444800000; SELECT 3; RPUSH queue a b",
    );
    done(&model, &source.import("follow=true"));
    in_sync(&model, old);
    let copied = content(old);
    let verdict = act(&model, &unit.name, "verify").unwrap().to_string();
    assert!(
        verdict.contains("clients are shut out until complete-import"),
        "{verdict}"
    );

    source.process.kill();
    refused(&model, "complete-import", "force=true opens the copy");
    let _empty = Foreign::start(&model, &server_program(), 6390, "");
    let status = says(
        &model,
        &unit.name,
        &["has stopped", "has 0 keys instead of 3"],
    );
    assert_eq!(status.workload, "blocked");
    model.wait_until("the application says it, too", A_UNIT, || {
        let status = model.juju(&["status"]);
        let is_line = |line: &str| {
            line.contains("blocked") && line.contains("primary valkey/0; clients are shut out")
        };
        status
            .lines()
            .any(is_line)
            .then_some(())
            .ok_or(status.clone())
    });
    refused(&model, "complete-import", "has stopped");

    let cancelled = done(&model, "cancel-import");
    assert!(content(&mut here(&model)).is_empty());
    let path = cancelled["preserved"].as_str().unwrap();
    done(&model, &format!("import-data file={path}/dump.rdb"));
    assert_eq!(content(&mut here(&model)), copied);
    assert_eq!(
        run(&mut here(&model), "PEXPIRETIME session").to_string(),
        "4102444800000"
    );
    model.settled(1, A_UNIT);
}

#[test]
fn a_source_that_crashes_twice_does_not_push_out_the_writes_that_it_has_lost() {
    let model = Model::deployed(1);
    let unit = model.settled(1, A_UNIT).primary;
    let mut first = Foreign::start(&model, &server_program(), 6390, "");
    let old = &mut first.wire(&model);
    run(old, "MSET a 1 b 2 c 3; SAVE");
    done(&model, &first.import("follow=true"));
    run(old, "SET lost 1");
    in_sync(&model, old);
    first.process.kill();
    let settings = format!("dir {}", first.file("").display());
    let mut second = Foreign::start(&model, &server_program(), 6390, &settings);
    says(&model, &unit.name, &["in sync", "may have lost writes"]);
    second.process.kill();
    let _third = Foreign::start(&model, &server_program(), 6390, &settings);
    says(&model, &unit.name, &["has stopped", "restarted again"]);
    let verdict = act(&model, &unit.name, "verify").unwrap().to_string();
    assert!(verdict.contains("restarted again"), "{verdict}");

    let record = run(&mut here(&model), &format!("GET {}", valkey::import::MOVE)).to_string();
    let earlier = serde_json::from_str::<valkey::import::Move>(&record)
        .unwrap()
        .preserved
        .unwrap();
    done(&model, "cancel-import");
    done(
        &model,
        &format!("import-data file={}/dump.rdb", earlier.path),
    );
    assert_eq!(run(&mut here(&model), "GET lost").to_string(), "1");
}

#[test]
fn with_durable_writes_a_forced_completion_has_every_write_up_to_its_position() {
    let model = Model::new();
    model.deploy(3, &testkit::gateway::DURABLE);
    model.settled(3, A_UNIT * 3);
    let mut source = Foreign::start(&model, &server_program(), 6391, "");
    let old = &mut source.wire(&model);
    run(old, "SET session 1 PXAT 4102444800000");
    done(&model, &source.import("follow=true"));
    in_sync(&model, old);
    // Each write with the source's offset after it.
    let mut offsets: Vec<u64> = Vec::new();
    let mut write = |count| {
        for _ in 0..count {
            run(old, &format!("RPUSH log {}", offsets.len()));
            offsets.push(info(old, "master_repl_offset").parse().unwrap());
        }
    };
    write(500);
    model.wait_until("these have arrived", A_UNIT, || {
        let length = run(&mut here(&model), "LLEN log").to_string();
        (length == "500").then_some(()).ok_or(length)
    });
    write(500);
    // The last writes never arrive, and the service hangs in addition.
    let service = service_process(&model, &primary(&model)).unwrap();
    signal(service, Signal::STOP);
    write(500);
    source.process.kill();

    let completed = done(&model, "complete-import force=true");
    signal(service, Signal::CONT);
    let reported = completed["offset"].as_u64().unwrap();
    let promised = offsets.iter().filter(|it| **it <= reported).count();
    assert!((500..1500).contains(&promised), "{promised}: {completed}");
    assert!(completed["current-at"].is_string(), "{completed}");
    model.settled(3, A_UNIT * 3);
    for unit in model.units() {
        let server = &mut model.server(unit.address).unwrap();
        let log = run(server, "LRANGE log 0 -1");
        let found: Vec<usize> = log
            .list()
            .iter()
            .map(|it| it.to_string().parse().unwrap())
            .collect();
        assert!(
            found.len() >= promised && found.iter().copied().eq(0..found.len()),
            "{}",
            unit.name
        );
        assert_eq!(
            run(server, "PEXPIRETIME session").to_string(),
            "4102444800000"
        );
    }
}

#[test]
fn a_key_that_has_expired_here_without_import_mode_is_copied_again() {
    let model = Model::with_newest().with_units(1);
    let unit = model.settled(1, A_UNIT).primary;
    let source = Foreign::start(&model, &server_program(), 6390, "");
    let old = &mut source.wire(&model);
    run(old, "SET session 1 EX 90000");
    done(&model, &source.import("follow=true"));
    in_sync(&model, old);
    // This is what a restarted server does before its watcher has set the mode again.
    run(
        &mut here(&model),
        "MULTI; PEXPIREAT session 1; CONFIG SET import-mode no; GET session; CLIENT KILL TYPE normal; EXEC",
    );
    says(&model, &unit.name, &["in sync", "started again"]);
    done(&model, "complete-import");
    expect_same(&model, old);
}

#[test]
fn a_move_whose_record_is_damaged_can_be_cancelled() {
    let model = Model::deployed(1);
    model.settled(1, A_UNIT);
    let source = Foreign::start(&model, &server_program(), 6390, "");
    done(&model, &source.import("follow=true"));
    in_sync(&model, &mut source.wire(&model));
    drop(source);
    says(&model, &primary(&model), &["trying again"]);
    run(
        &mut here(&model),
        &format!("SET {} garbage", valkey::import::MOVE),
    );
    refused(&model, "cancel-import", "add force=true");
    done(&model, "cancel-import force=true");
    model.settled(1, A_UNIT);
}
