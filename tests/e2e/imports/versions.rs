//! Each kind of import from each version, with the real servers.

use std::path::Path;

use testkit::{
    foreign::{Foreign, expect_same, run},
    hooks::says,
    model::{A_UNIT, Model},
    programs::{newest_valkey, redis},
    wire::Wire,
    writers::Writers,
};

use super::{done, here, in_sync, primary, refused, rewrite_log, write_large_values};

/// Follows a server while clients and `meanwhile` write, and then copies it and imports its files. `check` follows each.
fn each_way(
    model: &Model,
    program: &Path,
    meanwhile: impl Fn(&mut Wire, &str),
    check: impl Fn(&mut Wire, &str),
) {
    let unit = model.settled(1, A_UNIT).primary;
    let source = Foreign::start(model, program, 6390, "appendonly yes");
    let old = &mut source.wire(model);
    write_large_values(old);
    meanwhile(old, "copied");
    rewrite_log(model, old);
    let mut writers = Writers::on_server(model, source.address);
    writers.write_enough(model);
    done(model, &source.import("follow=true"));
    in_sync(model, old);
    meanwhile(old, "followed");
    writers.write_enough(model);
    writers.finish();
    done(model, "complete-import");
    writers.verify(model, unit.address).expect_nothing_lost();
    run(old, "SAVE");
    let files = ["dump.rdb", "appendonly.aof", "appendonlydir"].map(|it| source.file(it));
    let files = files.iter().filter(|it| it.exists());
    let files: Vec<_> = files
        .map(|it| Some(format!("import-data file={}", it.display())))
        .collect();
    assert_eq!(files.len(), 2);
    for import in [None, Some(source.import(""))].into_iter().chain(files) {
        if let Some(import) = import {
            run(&mut here(model), "FLUSHALL; FUNCTION FLUSH");
            assert!(done(model, &import)["functions"].is_null());
        }
        expect_same(model, old);
        for prefix in ["copied", "followed"] {
            check(&mut here(model), prefix);
        }
    }
}

/// Runs commands in which `%` stands for a prefix of keys, and returns the last reply.
fn with(wire: &mut Wire, prefix: &str, commands: &str) -> String {
    run(wire, &commands.replace('%', prefix)).to_string()
}

/// What old versions pass on with durations instead of times.
fn durations(wire: &mut Wire, prefix: &str) {
    with(
        wire,
        prefix,
        "SETEX %:a 90000 1; SET %:b 1 PX 90000000; SET %:c 1; EXPIRE %:c 90000; COPY %:c %:d DB 2",
    );
}

fn have_their_time(wire: &mut Wire, prefix: &str) {
    for commands in ["TTL %:a", "TTL %:b", "TTL %:c", "SELECT 2; TTL %:d"] {
        let left: u64 = with(wire, prefix, commands).parse().unwrap();
        assert!((89_000..=90_000).contains(&left), "{commands}: {left}");
    }
}

fn expiring_fields(wire: &mut Wire, prefix: &str) {
    let long = "x".repeat(200);
    with(
        wire,
        prefix,
        &format!("HSET %:small a 1 b -5000 c text; HSET %:large a 1 b {long}; HSET %:was a 1"),
    );
    with(
        wire,
        prefix,
        "HGETEX %:small PXAT 4102444800000 FIELDS 1 a; HSETEX %:large PXAT 4102444800007 FIELDS 1 c 3",
    );
    with(
        wire,
        prefix,
        "HPEXPIREAT %:large 4102444800000 FIELDS 1 a; HEXPIRE %:was 900 FIELDS 1 a; HPERSIST %:was FIELDS 1 a",
    );
    with(
        wire,
        prefix,
        "COPY large:hash %:huge; HPEXPIREAT %:huge 4102444800000 FIELDS 2 field1 field11999",
    );
}

fn fields_have_their_time(wire: &mut Wire, prefix: &str) {
    for (commands, expected) in [
        (
            "HPEXPIRETIME %:small FIELDS 2 a b",
            vec!["4102444800000", "-1"],
        ),
        (
            "HPEXPIRETIME %:large FIELDS 3 a b c",
            vec!["4102444800000", "-1", "4102444800007"],
        ),
        (
            "HPEXPIRETIME %:huge FIELDS 3 field1 field2 field11999",
            vec!["4102444800000", "-1", "4102444800000"],
        ),
    ] {
        let times = run(wire, &commands.replace('%', prefix));
        assert_eq!(
            times
                .list()
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>(),
            expected,
            "{prefix}"
        );
    }
}

#[test]
fn redis_6_is_imported_in_each_way() {
    each_way(
        &Model::deployed(1),
        &redis("6.2.6"),
        durations,
        have_their_time,
    );
}

#[test]
fn the_redis_of_the_distribution_is_imported_in_each_way() {
    each_way(
        &Model::deployed(1),
        &redis("distribution"),
        durations,
        have_their_time,
    );
}

#[test]
fn valkey_9_is_imported_in_each_way_by_an_older_one() {
    each_way(
        &Model::deployed(1),
        &newest_valkey(),
        durations,
        have_their_time,
    );
}

#[test]
fn redis_8_is_imported_in_each_way_with_its_own_commands_and_encodings() {
    let own = |wire: &mut Wire, prefix: &str| {
        with(
            wire,
            prefix,
            "SET %:a 0; SET %:a 1 IFEQ 0 EX 90000; MSETEX 2 %:b 1 %:c 1 EX 90000; COPY %:c %:d DB 2",
        );
        with(
            wire,
            prefix,
            "HSET %:hash a 1; HINCRBYFLOAT %:hash a 0.5; XADD %:once IDMP shop 7 * a 1; XADD %:once IDMPAUTO blog * a 2",
        );
        with(
            wire,
            prefix,
            "XADD %:s 1-1 a 1; XADD %:s 1-2 a 1; XADD %:s 1-3 a 1; XADD %:s 1-4 a 1; XGROUP CREATE %:s g 0",
        );
        with(
            wire,
            prefix,
            "XREADGROUP GROUP g c STREAMS %:s >; XADD %:s KEEPREF 1-5 a 1; XDELEX %:s IDS 1 1-1; XACKDEL %:s g IDS 2 1-2 1-5",
        );
        if prefix == "copied" {
            with(
                wire,
                prefix,
                "XNACK %:s g FAIL IDS 1 1-3; HEXPIRE %:hash 900 FIELDS 1 a; HPERSIST %:hash FIELDS 1 a",
            );
        }
    };
    each_way(&Model::deployed(1), &redis("8.8.0"), own, |wire, prefix| {
        let claimed = run(
            wire,
            &format!("XCLAIM {prefix}:s g other 0 1-2 1-3 1-4 JUSTID"),
        );
        let claimed: Vec<String> = claimed.list().iter().map(ToString::to_string).collect();
        assert_eq!(claimed, ["1-3", "1-4"]);
        have_their_time(wire, prefix);
    });
}

#[test]
fn fields_that_expire_keep_their_time_on_valkey_9() {
    for program in [redis("8.8.0"), newest_valkey()] {
        each_way(
            &Model::with_newest().with_units(1),
            &program,
            expiring_fields,
            fields_have_their_time,
        );
    }
}

#[test]
fn what_cannot_be_kept_is_named_with_its_key_and_nothing_changes() {
    let model = Model::deployed(1);
    model.settled(1, A_UNIT);
    let source = Foreign::start(&model, &redis("8.8.0"), 6390, "");
    let old = &mut source.wire(&model);
    let file = format!(
        "import-data replace=true file={}",
        source.file("dump.rdb").display()
    );
    let mut cases = vec![
        (
            "VADD odd VALUES 2 1 2 e",
            "the key `odd` of database 0 has the type `vectorset` of a module",
        ),
        (
            "ARSET odd 0 a",
            "(type 28, format 14) in the key `odd` of database 0",
        ),
    ];
    if testkit::valkey_cluster::server_version() < valkey::Version::new(9, 0, 0) {
        cases.push((
            "HSETEX odd EX 900 FIELDS 1 a 1",
            "the key `odd` of database 0 has fields that expire",
        ));
    }
    run(&mut here(&model), "SET ours 1");
    for (command, why) in &cases {
        run(old, &format!("FLUSHALL; SET plain 1; {command}; SAVE"));
        refused(
            &model,
            &source.import("replace=true allow-missing-writes=true"),
            why,
        );
        refused(&model, &file, why);
        assert_eq!(
            run(&mut here(&model), "INFO keyspace")
                .to_string()
                .matches("keys=1,")
                .count(),
            1
        );
        assert_eq!(run(&mut here(&model), "GET ours").to_string(), "1");
    }
    done(&model, &source.import("follow=true replace=true"));
    says(
        &model,
        &primary(&model),
        &["run cancel-import", "the key `odd`"],
    );
    done(&model, "cancel-import");
    run(old, "DEL odd");
    done(&model, &source.import("follow=true"));
    in_sync(&model, old);
    run(old, "BITOP DIFF odd plain plain2");
    says(
        &model,
        &primary(&model),
        &["has stopped", "BITOP with DIFF for the key `odd`"],
    );
}
