//! Imports of a `dump.rdb`, on the unit or in the store.

use std::fs;

use testkit::{
    foreign::{Foreign, content, expect_same, run},
    model::{A_UNIT, Model},
    stores::{self, Server},
    valkey_cluster::server_program,
};

use super::{done, here, refused, write_large_values};

#[test]
fn a_damaged_file_is_refused_with_the_place_and_changes_nothing() {
    let model = Model::deployed(1);
    model.settled(1, A_UNIT);
    run(&mut here(&model), "SET ours 1");
    let previous = content(&mut here(&model));
    let source = Foreign::start(&model, &server_program(), 6390, "");
    run(
        &mut source.wire(&model),
        "SET first 1; SELECT 2; SET last a-value-that-is-cut; SAVE",
    );
    let (whole, file) = (
        fs::read(source.file("dump.rdb")).unwrap(),
        source.file("copy"),
    );
    let import = format!("import-data replace=true file={}", file.display());
    refused(&model, &import, "cannot read");
    let (cut, mut flipped) = (whole.len() - 12, whole.clone());
    flipped[cut] ^= 1;
    for (bytes, why) in [
        (
            &whole[..cut],
            format!(
                "ends too early; found at byte {cut}, in or after the key `last` of database 2"
            ),
        ),
        (&flipped, "its CRC is wrong".to_owned()),
        (
            b"key,value\r\na,1\r\n",
            "does not begin with REDIS or VALKEY".to_owned(),
        ),
    ] {
        fs::write(&file, bytes).unwrap();
        refused(&model, &import, &why);
        assert_eq!(content(&mut here(&model)), previous);
    }
    fs::write(&file, whole).unwrap();
    refused(
        &model,
        &import.replace("replace=true ", ""),
        "add replace=true",
    );
    assert_eq!(done(&model, &import)["keys"], 2);
    expect_same(&model, &mut source.wire(&model));
}

#[test]
fn a_damaged_value_never_reaches_the_data() {
    let model = Model::deployed(1);
    model.settled(1, A_UNIT);
    let source = Foreign::start(&model, &server_program(), 6390, "rdbchecksum no");
    run(&mut source.wire(&model), "HSET odd field value; SAVE");
    let mut bytes = fs::read(source.file("dump.rdb")).unwrap();
    let at = bytes.windows(5).position(|it| it == b"field").unwrap();
    // The entry now claims more bytes than its collection has.
    bytes[at - 1] ^= 0x20;
    fs::write(source.file("dump.rdb"), &bytes).unwrap();
    // A client's value has no file around it: the type, the collection with its size, the format, and the checksum.
    let mut payload = [&[16], &bytes[at - 8..at + 14], &[11, 0]].concat();
    payload.extend(crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Redis, &payload).to_le_bytes());
    let escaped: Vec<String> = payload.iter().map(|byte| format!("\\{byte}")).collect();
    let script = format!(
        "return redis.call('RESTORE', 'odd', 0, '{}')",
        escaped.concat()
    );
    let reply = here(&model).call(&["EVAL", &script, "0"]).unwrap();
    assert!(reply.to_string().contains("Bad data format"), "{reply}");
    refused(
        &model,
        &format!("import-data file={}", source.file("dump.rdb").display()),
        "refused RESTORE for the key `odd` (ERR Bad data format): the value is damaged",
    );
    assert!(content(&mut here(&model)).is_empty());
}

#[test]
fn an_object_of_any_name_is_imported_and_a_move_works_beside_backups() {
    let model = Model::deployed(2);
    model.settled(2, A_UNIT);
    refused(&model, "import-data object=dump.rdb", "there is no store");
    let store = Server::beside(&model);
    stores::configure(&model, &store.fields, &[]);
    let source = Foreign::start(&model, &server_program(), 6390, "");
    let old = &mut source.wire(&model);
    write_large_values(old);
    run(old, "SAVE");
    let place = store.file("../elsewhere/dump.rdb");
    fs::create_dir_all(place.parent().unwrap()).unwrap();
    fs::copy(source.file("dump.rdb"), &place).unwrap();
    refused(
        &model,
        "import-data object=none.rdb",
        "cannot find none.rdb",
    );
    done(&model, "import-data object=elsewhere/dump.rdb");
    expect_same(&model, old);

    run(old, "CONFIG SET appendonly yes");
    super::rewrite_log(&model, old);
    run(old, "SET later 1");
    let folder = store.file("../elsewhere/appendonlydir");
    fs::create_dir(&folder).unwrap();
    for part in fs::read_dir(source.file("appendonlydir")).unwrap() {
        let part = part.unwrap();
        fs::copy(part.path(), folder.join(part.file_name())).unwrap();
    }
    done(
        &model,
        "import-data object=elsewhere/appendonlydir replace=true",
    );
    expect_same(&model, old);

    // The services of all units look for interrupted restores, and must leave this alone.
    done(&model, &source.import("follow=true replace=true"));
    super::in_sync(&model, old);
    assert!(stores::finish(&model, "valkey/leader", "create-backup").is_err());
    model.switch_over(None);
    super::in_sync(&model, old);
    assert_eq!(testkit::foreign::info(old, "sync_full"), "1");
    done(&model, "complete-import");
    expect_same(&model, old);
    stores::finish(&model, "valkey/leader", "create-backup").unwrap();
}
