//! Units whose memory is limited by a control group, or whose disk hangs. These tests need root.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use testkit::{
    foreign::{self, Foreign, info},
    hooks::{hook, notes, says},
    model::{A_UNIT, Model, Unit},
    rescue::storage,
    stores::{act, service_process},
    valkey_cluster::server_program,
};

/// A control group for this process and all that it starts. Each test of its tier has a process of its own.
struct Group {
    before: PathBuf,
    own: PathBuf,
    /// The file with the limit.
    limit: &'static str,
}

impl Group {
    fn enter(mib: u64) -> Self {
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap();
        let find = |mark| {
            groups
                .lines()
                .find_map(|line| Some(line.split_once(mark)?.1))
        };
        let name = format!("valkey-test-{}", std::process::id());
        let (before, own, limit) = if let Some(group) = find(":memory:") {
            let before = PathBuf::from(format!("/sys/fs/cgroup/memory{group}"));
            (before.clone(), before.join(name), "memory.limit_in_bytes")
        } else {
            // With version 2, a group that has processes cannot limit groups below it.
            let before = PathBuf::from(format!("/sys/fs/cgroup{}", find("0::").unwrap()));
            (before.clone(), before.with_file_name(name), "memory.max")
        };
        fs::create_dir(&own).expect("a new control group");
        let group = Self { before, own, limit };
        group.set(mib);
        fs::write(
            group.own.join("cgroup.procs"),
            std::process::id().to_string(),
        )
        .unwrap();
        group
    }

    /// Takes a process out of the group.
    fn release(&self, process: impl Into<i64>) {
        fs::write(self.before.join("cgroup.procs"), process.into().to_string()).unwrap();
    }

    fn set(&self, mib: u64) {
        fs::write(self.own.join(self.limit), (mib << 20).to_string()).unwrap();
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = fs::write(
            self.before.join("cgroup.procs"),
            std::process::id().to_string(),
        );
        let _ = fs::remove_dir(&self.own);
    }
}

fn limit_mib(model: &Model, unit: &Unit) -> u64 {
    let reply = model
        .server(unit.address)
        .unwrap()
        .call(&["CONFIG", "GET", "maxmemory"])
        .unwrap();
    reply.field("maxmemory").unwrap().parse::<u64>().unwrap() >> 20
}

fn wait_for_limit(model: &Model, unit: &Unit, expected: std::ops::RangeInclusive<u64>) {
    model.wait_until(&format!("the limit is {expected:?} MiB"), A_UNIT, || {
        let found = limit_mib(model, unit);
        expected
            .contains(&found)
            .then_some(())
            .ok_or(found.to_string())
    });
}

/// Adds values of 4 MiB, which take next to no space in the log, until one is not acknowledged.
fn fill(model: &Model, unit: &Unit, values: std::ops::Range<u32>) -> Result<(), String> {
    let mut wire = model.server(unit.address).unwrap();
    wire.set_timeout(A_UNIT).unwrap();
    for value in values {
        let reply = wire.call(&["SETRANGE", &format!("value:{value}"), "4190000", "x"]);
        if let Some(why) = reply.map_err(|it| it.to_string())?.refusal() {
            return Err(why.to_owned());
        }
    }
    Ok(())
}

#[test]
fn the_default_limit_follows_the_control_group_and_a_kill_by_the_kernel_is_named() {
    let group = Group::enter(1056);
    let model = Model::new();
    model.deploy(1, &[("metrics-port", "9121")]);
    let unit = model.settled(1, A_UNIT).primary;
    assert_eq!(limit_mib(&model, &unit), 614);
    let refused = fill(&model, &unit, 0..400).unwrap_err();
    assert!(refused.starts_with("OOM"), "{refused}");
    hook(&model, &unit.name);
    assert_eq!(limit_mib(&model, &unit), 614, "a full server gets no more");

    // An application that had no limit keeps its data, and can go on writing.
    model.configure(&[("maxmemory", "0"), ("maxmemory-policy", "allkeys-lru")]);
    wait_for_limit(&model, &unit, 0..=0);
    fill(&model, &unit, 0..165).unwrap();
    model.configure(&[("maxmemory", "")]);
    wait_for_limit(&model, &unit, 800..=900);
    let keys = model
        .server(unit.address)
        .unwrap()
        .call(&["DBSIZE"])
        .unwrap();
    assert_eq!(keys.text().as_deref(), Some("165"));
    notes(&model, &unit.name, "little memory for snapshots");

    model.configure(&[("maxmemory", "0")]);
    wait_for_limit(&model, &unit, 0..=0);
    fill(&model, &unit, 165..400).unwrap_err();
    group.set(4096);
    notes(
        &model,
        &unit.name,
        "the kernel killed the server for lack of memory",
    );
    let unit = model.settled(1, A_UNIT * 2).primary;
    let page = testkit::prometheus::scrape(unit.address).unwrap();
    let kills = page
        .lines()
        .find_map(|line| line.strip_prefix("valkey_memory_kills_total "));
    assert!(kills.is_some_and(|it| it != "0"), "{page}");
    assert!(testkit::rescue::kept(&storage(&model, &unit)).is_empty());
}

fn run(program: &str, arguments: &[&str], path: &Path) {
    let status = Command::new(program)
        .args(arguments)
        .arg(path)
        .status()
        .unwrap();
    assert!(status.success(), "{program} {arguments:?}");
}

/// A file system that can be frozen.
struct Disk(PathBuf);

impl Drop for Disk {
    fn drop(&mut self) {
        // It may not be frozen.
        let _ = Command::new("fsfreeze").arg("-u").arg(&self.0).output();
        let _ = Command::new("umount").arg("-l").arg(&self.0).output();
    }
}

#[test]
fn a_leader_whose_disk_hangs_does_not_stay_active() {
    let model = Model::new();
    model.handle(&["setting"]);
    let (image, place) = (
        model.state().join("disk"),
        model.state().join("storage/data-0"),
    );
    fs::create_dir_all(&place).unwrap();
    fs::File::create(&image)
        .unwrap()
        .set_len(300 << 20)
        .unwrap();
    run("mkfs.ext4", &["-q"], &image);
    run("mount", &["-o", "loop", image.to_str().unwrap()], &place);
    let disk = Disk(place);
    fs::remove_dir(disk.0.join("lost+found")).unwrap();
    model.deploy(1, &[]);
    let unit = model.settled(1, A_UNIT).primary;
    assert_eq!(storage(&model, &unit), disk.0);

    run("fsfreeze", &["-f"], &disk.0);
    model.configure(&[("log-level", "verbose")]);
    assert_eq!(
        says(&model, &unit.name, &["the storage does not respond"]).workload,
        "blocked"
    );
    model.wait_until("the application is not active", A_UNIT, || {
        let status = model.status()["applications"]["valkey"]["application-status"].clone();
        (status["current"] == "waiting")
            .then_some(())
            .ok_or(status.to_string())
    });
    run("fsfreeze", &["-u"], &disk.0);
    model.settled(1, A_UNIT);
}

#[test]
fn an_import_passes_its_largest_value_through_a_small_container_and_refuses_a_larger_one() {
    // As in a pod, only the charm's processes share the limit.
    let group = Group::enter(1024);
    let model = Model::new();
    model.deploy(1, &[("maxmemory", "900mb")]);
    let unit = model.settled(1, A_UNIT).primary;
    group.release(model.server_process(unit.address));
    group.release(std::process::id());
    let settings = "rdbcompression no\nclient-output-buffer-limit replica 0 0 0";
    let source = Foreign::start(&model, &server_program(), 6390, settings);
    let old = &mut source.wire(&model);
    let value = |key: &str, mib: u64| format!("SETRANGE {key} {} x", (mib << 20) - 1);
    let has = |key: &str| {
        model.wait_until(&format!("{key} has arrived"), A_UNIT * 2, || {
            let length = model
                .server(unit.address)
                .and_then(|mut it| it.call(&["STRLEN", key]));
            let length = length.map_err(|it| it.to_string())?.to_string();
            (length == (137 << 20).to_string())
                .then_some(())
                .ok_or(length)
        });
    };
    let write = |key: &str, mib: usize| {
        let mut wire = source.wire(&model);
        wire.set_timeout(A_UNIT).unwrap();
        let reply = wire.call(&["SET", key, &"x".repeat(mib << 20)]);
        assert_eq!(reply.unwrap().refusal(), None);
    };
    foreign::run(old, &value("copied", 137));
    act(&model, &unit.name, &source.import("")).unwrap();
    has("copied");
    foreign::run(&mut model.server(unit.address).unwrap(), "DEL copied");

    act(&model, &unit.name, &source.import("follow=true")).unwrap();
    says(&model, &unit.name, &["in sync"]);
    has("copied");
    let service = service_process(&model, &unit.name);
    write("followed", 137);
    has("followed");
    write("huge", 139);
    says(&model, &unit.name, &["has stopped", "138 MiB", "huge"]);
    assert_eq!(service_process(&model, &unit.name), service);
    assert_eq!(info(old, "sync_full"), "1");
    act(&model, &unit.name, "cancel-import force=true").unwrap();

    foreign::run(old, "DEL copied followed");
    let refused = act(&model, &unit.name, &source.import("")).unwrap_err();
    assert!(
        refused.contains("138 MiB") && refused.contains("huge"),
        "{refused}"
    );
}
