//! `juju refresh` under continuous writes: to another revision of the charm and to another version of Valkey.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::process::Signal;
use tempfile::TempDir;
use testkit::{
    charm,
    drills::IN_FLIGHT,
    gateway, hooks,
    model::{A_UNIT, Model, Unit},
    oracles,
    programs::{self, newest_valkey},
    rolling::{self, all_run, newest_version},
    timing::{self, PLANNED_GAP},
    wire::info_field,
    writers::{Kind, Writers},
};

/// The system's server.
const SYSTEM_SERVER: &str = "/usr/bin/valkey-server";

/// Values of the large data set, in number and in bytes.
const LARGE: (usize, usize) = (240, 1_000_000);

/// The server binary of a model's units. It can be replaced, as an upgrade of its package would do.
struct Program {
    folder: TempDir,
}

impl Program {
    fn new(server: &Path) -> Self {
        let folder = tempfile::tempdir().expect("cannot make a folder");
        let program = Self { folder };
        program.replace_with(server);
        program
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join("valkey-server")
    }

    fn replace_with(&self, server: &Path) {
        let fresh = self.folder.path().join("fresh");
        symlink(server, &fresh).expect("cannot make a link");
        fs::rename(&fresh, self.path()).expect("cannot put a link in place");
    }
}

/// Deploys three units that run the system's server, with `charm` or the charm under test. Also returns the primary.
fn deployed(charm: Option<PathBuf>) -> (Program, Model, Unit) {
    let program = Program::new(Path::new(SYSTEM_SERVER));
    let mut model = Model::with_server(Some(program.path()));
    if let Some(charm) = charm {
        model.use_charm(charm);
    }
    model.deploy(3, &[]);
    let primary = model.settled(3, A_UNIT * 3).primary;
    (program, model, primary)
}

/// Refreshes three units to the charm under test and to the newest server, whose version is `newest`, and expects that
/// `primary` restarts last. Returns the restarts.
fn upgrade(program: &Program, model: &Model, primary: &Unit, newest: &str) -> rolling::Story {
    let ((), story) = rolling::watched(model, || {
        program.replace_with(&newest_valkey());
        refresh(model);
        all_run(model, newest);
        wait_until_refreshed(model, 3);
    });
    story.expect_rolled(3, &primary.name);
    story
}

/// Prints how long `what` took since `begun`, and expects that writes paused for less than `most` meanwhile.
fn expect_gap(what: &str, writers: &Writers, begun: Instant, most: Duration) {
    println!("{what}: {:?}", begun.elapsed());
    timing::at_most("gap of writes", writers.longest_gap(begun), most);
}

/// Refreshes to the charm under test.
fn refresh(model: &Model) {
    let path = charm::folder().display().to_string();
    model.juju(&["refresh", "valkey", "--path", &path]);
}

/// Waits until the watchers of all units are those of the new charm and all units have settled.
fn wait_until_refreshed(model: &Model, units: usize) -> oracles::Settled {
    model.wait_until("the watchers are those of the new charm", A_UNIT, || {
        for unit in model.units() {
            let agent = hooks::agent(model, &unit.name);
            let (runs, there) = (
                watcher(&agent)?,
                identity(&agent.join("charm/bin/valkey-operator"))?,
            );
            if runs != there {
                return Err(format!("the watcher of {} is the old one", unit.name));
            }
        }
        Ok(())
    });
    model.settled(units, A_UNIT * 3)
}

/// Returns device and inode of the binary that an agent's watcher runs.
fn watcher(agent: &Path) -> Result<(u64, u64), String> {
    let text =
        fs::read_to_string(agent.join("valkey/watch.pid")).map_err(|error| error.to_string())?;
    let file: serde_json::Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    identity(Path::new(&format!("/proc/{}/exe", file["pid"])))
}

fn identity(path: &Path) -> Result<(u64, u64), String> {
    use std::os::unix::fs::MetadataExt as _;
    let found = fs::metadata(path).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok((found.dev(), found.ino()))
}

/// Fills the primary with values that do not compress.
fn fill(model: &Model) {
    let primary = model.settled(3, A_UNIT).primary;
    let mut wire = model.server(primary.address).expect("the primary answers");
    let mut random = fastrand::Rng::with_seed(1);
    let (count, bytes) = LARGE;
    for number in 0..count {
        let value: String = std::iter::repeat_with(|| random.alphanumeric())
            .take(bytes)
            .collect();
        let reply = wire.call(&["SET", &format!("large:{number}"), &value]);
        assert_eq!(
            reply.expect("the primary answers").text().as_deref(),
            Some("OK")
        );
    }
    model.settled(3, A_UNIT);
}

/// Returns the process IDs of all servers and Sentinels.
fn processes(model: &Model) -> Vec<i32> {
    let units = model.units();
    let sentinels = units
        .iter()
        .map(|unit| model.sentinel_process(unit.address));
    let mut all: Vec<i32> = sentinels.collect();
    all.extend(hooks::server_processes(model));
    all
}

#[test]
fn a_refresh_of_the_charm_alone_restarts_only_the_watchers() {
    let model = Model::deployed(3);
    let writers = Writers::start_usual(&model);
    for unit in model.units() {
        let ended = model.run(&unit.name, "pre-refresh-check", &["format=json"]);
        assert!(ended.completed(), "{}", ended.all());
        assert!(ended.all().contains("switches over to"), "{}", ended.all());
    }
    let before = processes(&model);
    refresh(&model);
    let settled = wait_until_refreshed(&model, 3);
    assert_eq!(
        processes(&model),
        before,
        "no server or Sentinel was restarted"
    );
    writers.expect_nothing_lost(&model, &settled.primary);
}

#[test]
fn new_settings_and_a_new_charm_cause_one_rolling_restart_without_full_copies() {
    for large in [false, true] {
        let model = Model::deployed(3);
        if large {
            fill(&model);
        }
        let primary = model.settled(3, A_UNIT).primary;
        let writers = Writers::start_usual(&model);
        let begun = Instant::now();
        let ((), story) = rolling::watched(&model, || {
            model.configure(&[("databases", "32")]);
            refresh(&model);
            model.wait_until("the servers have 32 databases", A_UNIT * 5, || {
                for unit in model.units() {
                    let value = oracles::setting(&model, &unit, "databases")?;
                    if value != "32" {
                        return Err(format!("{}: databases is {value}", unit.name));
                    }
                }
                Ok(())
            });
            wait_until_refreshed(&model, 3);
        });
        story.expect_rolled(3, &primary.name);
        writers.flowing(&model);
        let what = format!("large {large}, order {:?}", story.order());
        expect_gap(&what, &writers, begun, PLANNED_GAP);
        let settled = model.settled(3, A_UNIT);
        assert_ne!(
            settled.primary.name, primary.name,
            "a switchover took place"
        );
        writers
            .verify(&model, settled.primary.address)
            .expect_nothing_lost();
    }
}

#[test]
fn a_valkey_upgrade_restarts_replicas_first_and_downgrades_are_refused() {
    let (program, model, primary) = deployed(None);
    let old = version_of(&model, &primary);
    let writers = Writers::start_usual(&model);
    let begun = Instant::now();
    let newest = newest_version();
    let story = upgrade(&program, &model, &primary, &newest);
    assert!(story.restarts.iter().all(|it| it.version == newest));
    writers.flowing(&model);
    let what = format!("{old} to {newest}, order {:?}", story.order());
    expect_gap(&what, &writers, begun, PLANNED_GAP);
    let shown = model.status()["applications"]["valkey"]["version"].clone();
    assert_eq!(
        shown.as_str(),
        Some(newest.as_str()),
        "Juju shows the running version"
    );

    // An older version is refused, whatever else would restart the servers.
    let before = processes(&model);
    program.replace_with(Path::new(SYSTEM_SERVER));
    refresh(&model);
    let words = ["cannot use valkey-server", &old, &newest, "or newer"];
    for unit in model.units() {
        hooks::says(&model, &unit.name, &words);
    }
    assert_eq!(processes(&model), before, "nothing was restarted");
    program.replace_with(&newest_valkey());
    for unit in model.units() {
        hooks::hook(&model, &unit.name);
    }
    let settled = model.settled(3, A_UNIT * 2);
    assert_eq!(processes(&model), before, "nothing was restarted");
    writers
        .verify(&model, settled.primary.address)
        .expect_nothing_lost();
}

#[test]
fn the_first_release_is_refreshed_under_writes_and_survives_an_outage() {
    refresh_from("997b822");
}

#[test]
fn the_second_release_is_refreshed_under_writes_and_survives_an_outage() {
    refresh_from("6ae5203");
}

#[test]
fn the_third_release_elects_together_with_this_one_and_survives_a_power_cut() {
    let mut model = Model::new();
    model.use_charm(programs::released("13c9772"));
    model.deploy(
        3,
        &[&gateway::DURABLE[..], &[("aof-appendfsync", "always")]].concat(),
    );
    let before = gateway::durable(&model, 3);
    let since = gateway::state(&model, &before.primary.name)["voters"]["since"].take();
    let mut writers = Writers::start(&model, &[Kind::Gateway; 3]);
    let (old, file) = (&before.replicas[0], model.state().join("held"));
    let revision = |unit: &Unit| gateway::state(&model, &unit.name)["revision"].take();
    std::thread::scope(|scope| {
        scope.spawn(|| hooks::hold(&model, &old.name, &file));
        hooks::await_held(&model, &file);
        refresh(&model);
        for unit in [&before.primary, &before.replicas[1]] {
            model.wait_until("its gateway is the new one", A_UNIT, || {
                let state = gateway::state(&model, &unit.name);
                (state["available_voters"] == 3)
                    .then_some(())
                    .ok_or(state.to_string())
            });
        }
        writers.flowing(&model);
        // The election needs the votes of an old elector and of a new one.
        model.handle(&["kill", &before.primary.name]);
        gateway::through(&model, old, &["PING"]);
        writers.flowing(&model);
        assert_eq!([old, &before.replicas[1]].map(revision), [1, 2]);
        fs::remove_file(&file).unwrap();
    });
    model.handle(&["reboot", &before.primary.name]);
    wait_until_refreshed(&model, 3);
    gateway::durable(&model, 3);
    writers.flowing(&model);

    for server in hooks::server_processes(&model) {
        hooks::signal(server, Signal::STOP);
    }
    model.lose_power();
    let after = gateway::durable(&model, 3);
    assert_eq!(
        gateway::state(&model, &after.primary.name)["voters"]["since"],
        since
    );
    writers.flowing(&model);
    writers.finish();
    writers
        .verify(&model, after.primary.address)
        .expect_lost_at_most(0);
}

/// Shows that this charm understands what a released one wrote into databags, secrets and files.
fn refresh_from(commit: &str) {
    let (program, model, _) = deployed(Some(programs::released(commit)));
    let writers = Writers::start_usual(&model);
    writers.write_enough(&model);
    let before = processes(&model);
    refresh(&model);
    wait_until_refreshed(&model, 3);
    assert_eq!(processes(&model), before, "nothing was restarted");
    writers.write_enough(&model);

    // The servers start from logs that began under the released charm.
    writers.paused_on_disk(&model, || model.lose_power());
    let settled = model.settled(3, A_UNIT * 3);
    writers.flowing(&model);

    upgrade(&program, &model, &settled.primary, &newest_version());
    let verified = model.run("valkey/leader", "verify", &[]);
    assert!(verified.completed(), "{}", verified.all());
    model.add_units(1);
    let settled = model.settled(4, A_UNIT * 2);
    writers.expect_nothing_lost(&model, &settled.primary);
}

#[test]
fn a_primary_killed_during_a_refresh_does_not_stop_it() {
    let (program, model, primary) = deployed(None);
    let old = version_of(&model, &primary);
    let writers = Writers::start_usual(&model);
    let newest = newest_version();
    let begun = Instant::now();
    program.replace_with(&newest_valkey());
    refresh(&model);
    model.wait_until("one replica runs the new version", A_UNIT * 3, || {
        let units = model.units();
        let new = units.iter().find(|unit| {
            model
                .server(unit.address)
                .and_then(|mut wire| wire.call(&["INFO", "server"]))
                .ok()
                .and_then(|info| info_field(&info.text()?, "valkey_version"))
                .is_some_and(|version| version == newest)
        });
        new.map(|_| ()).ok_or_else(|| "none is".to_owned())
    });
    assert_eq!(
        version_of(&model, &primary),
        old,
        "the primary restarts last"
    );
    hooks::kill(model.server_process(primary.address));
    all_run(&model, &newest);
    let settled = wait_until_refreshed(&model, 3);
    writers.flowing(&model);
    expect_gap(
        "primary killed during the refresh",
        &writers,
        begun,
        timing::MACHINE_LOST,
    );
    writers
        .verify(&model, settled.primary.address)
        .expect_lost_at_most(IN_FLIGHT);
}

/// Returns the version that a unit's server reports.
fn version_of(model: &Model, unit: &Unit) -> String {
    let info = model
        .server(unit.address)
        .and_then(|mut wire| wire.call(&["INFO", "server"]))
        .expect("the server answers");
    info_field(&info.text().unwrap_or_default(), "valkey_version").expect("it has a version")
}

#[test]
fn an_upgrade_of_valkey_pauses_goes_back_and_is_resumed() {
    let (program, model, primary) = deployed(None);
    // The older version tries the files of the newer one first.
    let model = model.with_damaged_files();
    let (old, newest) = (version_of(&model, &primary), newest_version());
    let writers = Writers::start_usual(&model);
    let check = model.run(&primary.name, "pre-refresh-check", &[]).all();
    assert!(
        check.contains(&format!("provide valkey-server {old} again")),
        "{check}"
    );
    model.configure(&[("pause-after-unit-refresh", "first")]);
    let pause = || {
        program.replace_with(&newest_valkey());
        refresh(&model);
        let message = hooks::says(&model, &primary.name, &["refresh paused"]).message;
        let next = model
            .units()
            .into_iter()
            .find(|it| message.contains(&format!("run {} ", it.name)));
        let next = next.unwrap_or_else(|| panic!("{message}"));
        assert_eq!(
            hooks::says(&model, &next.name, &["refresh paused"]).workload,
            "blocked"
        );
        let mut upgraded = model.units();
        upgraded.retain(|unit| version_of(&model, unit) == newest);
        assert!(
            matches!(&upgraded[..], [one] if one.name != primary.name),
            "{upgraded:?}"
        );
        hooks::rests(&model, &upgraded[0].name);
        (upgraded.remove(0), next)
    };

    let (first, _) = pause();
    let refused = model.run(&first.name, "resume-refresh", &[]);
    assert!(
        refused.message.contains("waits for no refresh"),
        "{}",
        refused.all()
    );
    let ((), story) = rolling::watched(&model, || {
        program.replace_with(Path::new(SYSTEM_SERVER));
        refresh(&model);
        all_run(&model, &old);
        model.settled(3, A_UNIT * 2);
    });
    assert_eq!(story.order(), [first.name.as_str()]);

    let (_, next) = pause();
    let resumed = model.run(&next.name, "resume-refresh", &[]);
    assert!(resumed.completed(), "{}", resumed.all());
    all_run(&model, &newest);
    writers.expect_nothing_lost(&model, &model.settled(3, A_UNIT * 2).primary);
}
