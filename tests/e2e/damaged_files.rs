//! Data files that are corrupt, truncated, empty or replaced after a power loss. A unit never trusts that its files are
//! as it wrote them.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpStream},
    os::unix::fs::{FileExt as _, symlink},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use testkit::{
    drills::IN_FLIGHT,
    model::{A_UNIT, Model},
    rescue::{kept, storage},
    writers::Writers,
};

/// Returns the largest part of the append-only file whose name ends with `end`.
fn part(storage: &Path, end: &str) -> PathBuf {
    let parts = fs::read_dir(storage.join("data/appendonlydir")).expect("there is a log");
    parts
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.to_string_lossy().ends_with(end))
        .max_by_key(|path| path.metadata().map(|found| found.len()).unwrap_or_default())
        .unwrap_or_else(|| panic!("no part ends with {end}"))
}

/// Overwrites a few bytes in the middle of a file with zeros, as a disk that lost power does.
fn punch(path: &Path) {
    let file = fs::OpenOptions::new().write(true).open(path).unwrap();
    let length = file.metadata().unwrap().len();
    let hole = [0; 300];
    assert!(length > 1000, "{} is too small to damage", path.display());
    file.write_all_at(&hole, length / 2).unwrap();
}

/// Returns what a Sentinel or server answers to a client without a password.
fn answer_without_password(address: IpAddr, port: u16) -> String {
    let Ok(mut stream) = TcpStream::connect(SocketAddr::new(address, port)) else {
        return "nothing".to_owned();
    };
    stream
        .set_read_timeout(Some(std::time::Duration::from_secs(2)))
        .unwrap();
    let mut answer = [0; 64];
    let asked = stream
        .write_all(b"PING\r\n")
        .and_then(|()| stream.read(&mut answer));
    String::from_utf8_lossy(&answer[..asked.unwrap_or(0)]).into_owned()
}

type Damage = fn(&Path);

#[test]
fn a_unit_with_unreadable_data_copies_it_from_the_primary() {
    let model = Model::new()
        .awaiting_failover()
        .with_damaged_files()
        .with_units(3);
    let writers = Writers::start_usual(&model);
    let cases: [(&str, Damage); 4] = [
        ("a hole in the log", |storage| {
            punch(&part(storage, ".incr.aof"));
        }),
        ("an empty base", |storage| {
            fs::write(part(storage, ".base.rdb"), "").unwrap();
        }),
        ("an empty manifest", |storage| {
            fs::write(part(storage, ".manifest"), "").unwrap();
        }),
        ("an unreadable identity file", |storage| {
            fs::write(storage.join("identity.json"), "").unwrap();
        }),
    ];
    for (what, damage) in cases {
        writers.flowing(&model);
        let replica = model.settled(3, A_UNIT).replicas.remove(0);
        model.handle(&["kill", &replica.name]);
        damage(&storage(&model, &replica));
        model.handle(&["reboot", &replica.name]);
        let started = std::time::Instant::now();
        model.settled(3, A_UNIT * 2);
        println!("{what}: back after {:?}", started.elapsed());
    }
    // All units lose power, and the copy with the most data is the damaged one.
    let primary = model.settled(3, A_UNIT).primary;
    writers.flowing(&model);
    for unit in model.units() {
        model.handle(&["kill", &unit.name]);
    }
    let folder = storage(&model, &primary);
    punch(&part(&folder, ".incr.aof"));
    for unit in model.units() {
        model.handle(&["reboot", &unit.name]);
    }
    let settled = model.settled(3, A_UNIT * 3);
    assert_ne!(settled.primary.name, primary.name);
    assert!(
        !kept(&folder).is_empty(),
        "the unreadable data set is preserved"
    );
    // Without append-only files, the server loads the snapshot.
    model.configure(&[("persistence", "rdb")]);
    let replica = model.settled(3, A_UNIT).replicas.remove(0);
    let folder = storage(&model, &replica);
    model.wait_until("the unused log is gone", A_UNIT, || {
        let is_there = folder.join("data/appendonlydir").exists();
        (!is_there).then_some(()).ok_or(String::new())
    });
    model.handle(&["kill", &replica.name]);
    let before = kept(&folder).len();
    fs::write(folder.join("data/dump.rdb"), "REDIS0011 and no more").unwrap();
    model.handle(&["reboot", &replica.name]);
    let settled = model.settled(3, A_UNIT * 2);
    assert!(kept(&folder).len() > before, "the snapshot is preserved");
    writers.expect_lost_at_most(IN_FLIGHT, &model, &settled.primary);
}

#[test]
fn the_only_copy_is_left_unchanged_and_the_status_says_how_to_repair_it() {
    let model = Model::new().with_damaged_files().with_units(1);
    let unit = model.settled(1, A_UNIT).primary;
    let mut wire = model.server(unit.address).unwrap();
    for key in 0..200 {
        wire.call(&["SET", &format!("key-{key}"), &"x".repeat(50)])
            .unwrap();
    }
    let folder = storage(&model, &unit);
    // After it is enabled, the append-only file takes a moment to start.
    let log = model.wait_until("the log has the keys", A_UNIT, || {
        let log = part(&folder, ".incr.aof");
        let length = log.metadata().map_or(0, |found| found.len());
        (length > 10_000)
            .then_some(log)
            .ok_or(format!("{length} bytes"))
    });
    model.handle(&["kill", &unit.name]);
    punch(&log);
    let damaged = fs::read(&log).unwrap();
    model.handle(&["reboot", &unit.name]);
    let command = model.wait_until("the status names the repair command", A_UNIT, || {
        let unit = model.unit(&unit.name);
        let command = unit
            .message
            .split('`')
            .find(|text| text.starts_with("valkey-check-aof --fix /"))
            .filter(|_| unit.workload == "blocked" && unit.message.contains("Bad file format"));
        command
            .map(str::to_owned)
            .ok_or(format!("{}: {}", unit.workload, unit.message))
    });
    assert_eq!(
        fs::read(&log).unwrap(),
        damaged,
        "the charm did not change the file"
    );
    let mut repair = Command::new("sh")
        .args(["-c", &command])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    repair.stdin.take().unwrap().write_all(b"y\n").unwrap();
    assert!(repair.wait().unwrap().success(), "{command}");
    // The charm notices the repair by itself.
    model.settled(1, A_UNIT * 2);
    let first = model.server(unit.address).unwrap().call(&["GET", "key-1"]);
    assert_eq!(first.unwrap().text(), Some("x".repeat(50)));
}

#[test]
fn a_sentinel_with_damaged_files_starts_again_with_its_passwords() {
    let model = Model::deployed(3);
    let unit = model.settled(3, A_UNIT).replicas.remove(0);
    let folder = storage(&model, &unit);
    let (file, users) = (
        folder.join("sentinel/sentinel.conf"),
        folder.join("conf/sentinel-users.acl"),
    );
    let identity = || {
        model
            .sentinel(unit.address)
            .and_then(|mut it| it.call(&["SENTINEL", "MYID"]))
    };
    let before = identity().unwrap().text();
    let secret = model.state().join("root-only");
    fs::write(&secret, "nobody else reads this\n").unwrap();
    let cut_short = |path: &Path| {
        let text = fs::read_to_string(path).unwrap();
        // Cuts inside the line after the one with the Sentinel's ID.
        let id = text.find("sentinel myid").unwrap();
        let end = id + text[id..].find('\n').unwrap();
        fs::write(path, &text[..end + 9]).unwrap();
    };
    let cases: [(&str, &dyn Fn()); 4] = [
        ("cut short", &|| cut_short(&file)),
        ("without users", &|| fs::write(&users, "").unwrap()),
        ("a link", &|| {
            fs::remove_file(&file).unwrap();
            symlink(&secret, &file).unwrap();
        }),
        ("empty", &|| fs::write(&file, "").unwrap()),
    ];
    for (what, damage) in cases {
        model.handle(&["kill", &unit.name]);
        damage();
        model.handle(&["reboot", &unit.name]);
        model.settled(3, A_UNIT * 2);
        let answer = answer_without_password(unit.address, 26379);
        assert!(answer.starts_with("-NOAUTH"), "{what}: {answer}");
        if what == "cut short" {
            assert_eq!(
                identity().unwrap().text(),
                before,
                "it is the same Sentinel"
            );
        }
        let text = fs::read_to_string(&file).unwrap();
        assert!(!text.contains("nobody else"), "{what}: {text}");
    }
    // The same change while the Sentinel runs.
    let mut wire = model.sentinel(unit.address).unwrap();
    wire.call(&["ACL", "SETUSER", "default", "on", "nopass", "+@all"])
        .unwrap();
    assert!(answer_without_password(unit.address, 26379).starts_with("+PONG"));
    // Any hook notices it.
    model.configure(&[("log-level", "verbose")]);
    model.wait_until("the Sentinel requires a password again", A_UNIT * 2, || {
        let answer = answer_without_password(unit.address, 26379);
        answer.starts_with("-NOAUTH").then_some(()).ok_or(answer)
    });
    model.settled(3, A_UNIT);
}

#[test]
fn a_pipe_in_place_of_a_data_file_is_reported_and_does_not_hang_the_charm() {
    let model = Model::deployed(1);
    let unit = model.settled(1, A_UNIT).primary;
    let snapshot = storage(&model, &unit).join("data/dump.rdb");
    let _ = fs::remove_file(&snapshot);
    let made = Command::new("mkfifo").arg(&snapshot).status().unwrap();
    assert!(made.success());
    model.configure(&[("io-threads", "2")]);
    model.wait_until("the status names the file", A_UNIT, || {
        let unit = model.unit(&unit.name);
        let named =
            unit.workload == "blocked" && unit.message.contains("dump.rdb: it is not a file");
        named
            .then_some(())
            .ok_or(format!("{}: {}", unit.workload, unit.message))
    });
    fs::remove_file(&snapshot).unwrap();
    model.settled(1, A_UNIT * 2);
}

/// Collects all strings of a JSON document that could be passwords by their length.
fn texts(value: &serde_json::Value, found: &mut Vec<String>) {
    match value {
        serde_json::Value::String(text) if text.len() >= 20 && !text.contains([' ', ':', '.']) => {
            found.push(text.clone());
        }
        serde_json::Value::Array(values) => values.iter().for_each(|it| texts(it, found)),
        serde_json::Value::Object(values) => values.values().for_each(|it| texts(it, found)),
        _ => {}
    }
}

/// Returns the files below a directory that contain one of the texts.
fn holding(directory: &Path, wanted: &[String]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap().flatten() {
        let path = entry.path();
        if path.is_dir() {
            found.extend(holding(&path, wanted));
        } else {
            let text = String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned();
            if wanted.iter().any(|it| text.contains(it)) {
                found.push(path);
            }
        }
    }
    found
}

#[test]
fn detached_storage_contains_no_passwords() {
    let model = Model::deployed(3);
    let label = "valkey-peers.valkey.app.internal_users_secret";
    let secret = model.juju(&["show-secret", label, "--reveal", "--format", "json"]);
    let mut passwords = Vec::new();
    texts(&serde_json::from_str(&secret).unwrap(), &mut passwords);
    let unit = model.settled(3, A_UNIT).replicas.remove(0);
    let folder = storage(&model, &unit);
    assert!(
        !holding(&folder, &passwords).is_empty(),
        "the unit's files contain passwords while it runs"
    );
    let name = model.storage_of(&unit.name);
    model.remove_units(&[&unit.name]);
    model.settled(2, A_UNIT * 2);
    let left = holding(&folder, &passwords);
    assert!(left.is_empty(), "{left:?}");
    model.juju(&["add-unit", "valkey", "--attach-storage", &name]);
    model.settled(3, A_UNIT * 2);
}
