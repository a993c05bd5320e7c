//! Imports of append-only files, whole and in parts.

use std::fs;

use testkit::{
    foreign::{Foreign, content, expect_same, run},
    model::{A_UNIT, Model},
    valkey_cluster::server_program,
};

use super::{done, here, refused, rewrite_log};

#[test]
fn a_log_is_imported_whole_in_each_form_and_a_part_of_it_is_refused() {
    let model = Model::deployed(1);
    model.settled(1, A_UNIT);
    for preamble in ["yes", "no"] {
        let settings =
            format!("appendonly yes\naof-timestamp-enabled yes\naof-use-rdb-preamble {preamble}");
        let source = Foreign::start(&model, &server_program(), 6390, &settings);
        let old = &mut source.wire(&model);
        let load = |name: &str| {
            format!("#!lua name={name}\nredis.register_function('{name}', function() return 1 end)")
        };
        old.call(&["FUNCTION", "LOAD", &load("deleted")]).unwrap();
        run(
            old,
            "SET early 1; SET changed 1; SELECT 5; SET flushed 1; SELECT 0",
        );
        rewrite_log(&model, old);
        old.call(&["FUNCTION", "LOAD", &load("kept")]).unwrap();
        run(
            old,
            "FUNCTION DELETE deleted; INCR changed; SET moved 1; MOVE moved 2; COPY early copied DB 3",
        );
        run(old, "SWAPDB 3 4; SELECT 5; FLUSHDB; SET after 1; SELECT 0");
        // By the time of the import, the first expiry is long over.
        run(
            old,
            "MULTI; SET saved 1 PX 1; PEXPIREAT saved 4102444800000; EXEC",
        );

        let folder = source.file("appendonlydir");
        let part = |end: &str| {
            let mut paths = fs::read_dir(&folder).unwrap().map(|it| it.unwrap().path());
            paths.find(|it| it.to_str().unwrap().contains(end)).unwrap()
        };
        let (base, writes) = (part(".2.base."), part(".2.incr."));
        let whole = [fs::read(&base).unwrap(), fs::read(&writes).unwrap()].concat();
        let file = source.file("appendonly.aof");
        fs::write(&file, &whole).unwrap();
        let import =
            |path: &std::path::Path| format!("import-data replace=true file={}", path.display());
        for path in [&file, &folder, &part(".manifest")] {
            run(&mut here(&model), "FLUSHALL; FUNCTION FLUSH");
            assert_eq!(done(&model, &import(path))["keys"], 6);
            expect_same(&model, old);
            assert_eq!(
                run(&mut here(&model), "PEXPIRETIME saved").to_string(),
                "4102444800000"
            );
            assert_eq!(
                run(&mut here(&model), "FUNCTION LIST"),
                run(old, "FUNCTION LIST")
            );
        }

        run(&mut here(&model), "FLUSHALL; SET ours 1");
        let previous = content(&mut here(&model));
        refused(&model, &import(&base), "only a part of an append-only file");
        refused(
            &model,
            &import(&writes),
            "only a part of an append-only file",
        );
        let exec = whole.len() - "*1\r\n$4\r\nEXEC\r\n".len();
        for (size, why) in [
            (
                whole.len() - 3,
                format!("ends within a command; found at byte {exec} of appendonly.aof"),
            ),
            (exec, "ends within a transaction".to_owned()),
        ] {
            fs::write(&file, &whole[..size]).unwrap();
            refused(&model, &import(&file), &why);
        }
        if preamble == "yes" {
            fs::copy(&base, &file).unwrap();
            refused(&model, &import(&file), "only a part of an append-only file");
        }
        fs::remove_file(&writes).unwrap();
        refused(
            &model,
            &import(&folder),
            "which appendonly.aof.manifest lists",
        );
        assert_eq!(content(&mut here(&model)), previous);
    }
}
