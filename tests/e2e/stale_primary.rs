//! Writes that only a stale primary has are preserved, even if Sentinel turns it into a replica before any hook runs.
//!
//! Needs root and a tool that can drop traffic.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use testkit::{
    drills::FAILOVER,
    model::{A_UNIT, Model, Unit},
    programs::newest_valkey,
    rescue::{Rescue, kept, storage},
    wire::Reply,
};

/// Writes to an isolated primary until it refuses; returns the keys that it acknowledged.
fn write_until_refused(model: &Model, unit: &Unit, since: Instant) -> Vec<String> {
    let mut wire = model
        .connect_inside(unit)
        .expect("the server answers on the isolated side");
    let mut keys = Vec::new();
    for number in 0.. {
        assert!(
            since.elapsed() < FAILOVER,
            "the isolated primary never stopped accepting writes"
        );
        let key = format!("inside:{number}");
        match wire.call(&["SET", &key, "1"]) {
            Ok(Reply::Text(text)) if text == "OK" => keys.push(key),
            Ok(Reply::Refused(_)) => break,
            other => panic!("unexpected answer {other:?}"),
        }
        thread::sleep(Duration::from_millis(1));
    }
    keys
}

/// A former primary that another unit replaced.
struct StalePrimary {
    unit: Unit,
    /// Keys that it acknowledged while it was isolated.
    keys: Vec<String>,
    /// Whether the watcher stopped its server.
    ended: bool,
}

/// Isolates the primary under writes until another unit is promoted. Then heals the network and waits until Sentinel
/// has turned the old primary into a replica. The unit's agent is busy all the time, so that no hook runs.
fn isolate_without_hooks(model: &Model) -> StalePrimary {
    let lost = model.settled(3, A_UNIT).primary;
    model.passwords();
    let done = model.state().join("replaced");
    let (keys, ended) = thread::scope(|scope| {
        let (unit, state) = (lost.name.clone(), model);
        // No hook of the unit runs as long as this command does.
        let busy_until_done = format!(
            "for _ in $(seq 900); do [ -e '{}' ] && exit; sleep 0.1; done",
            done.display()
        );
        let busy = scope.spawn(move || {
            state.try_juju(&[
                "exec",
                "--unit",
                &unit,
                "--wait",
                "100s",
                "--",
                &busy_until_done,
            ])
        });
        model.wait_until("the agent is busy", A_UNIT, || {
            let agent = model.unit(&lost.name).agent;
            if agent == "executing" {
                Ok(())
            } else {
                Err(agent)
            }
        });
        let cut = Instant::now();
        model.handle(&["cut", &lost.name]);
        let keys = write_until_refused(model, &lost, cut);
        println!(
            "{} writes accepted while isolated, refused after {:?}",
            keys.len(),
            cut.elapsed()
        );
        model.promoted(&lost);
        model.handle(&["heal", &lost.name]);
        let healed = Instant::now();
        // Sentinel takes up to 15 s to notice that a connection which it opened during the partition is dead. On a
        // machine so busy that the server seems frozen, the watcher is faster: it stops the server, and the next hook
        // starts a replica.
        let ended = model.wait_until("the old primary is a replica or stopped", A_UNIT, || {
            let info = match model.replication(lost.address) {
                Ok(info) => info,
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => return Ok(true),
                Err(error) => return Err(error.to_string()),
            };
            if info.contains("role:slave") && info.contains("master_link_status:up") {
                Ok(false)
            } else {
                Err("not a replica yet".to_owned())
            }
        });
        let how = if ended { "stopped" } else { "a replica" };
        println!("{how} {:?} after healing", healed.elapsed());
        assert!(!busy.is_finished(), "a hook may have run");
        fs::write(&done, "").expect("the file that ends the command");
        let _ = busy.join();
        (keys, ended)
    });
    StalePrimary {
        unit: lost,
        keys,
        ended,
    }
}

#[test]
fn writes_of_an_isolated_primary_are_preserved_without_a_hook() {
    let model = Model::new().detecting();
    expect_preserved_without_a_hook(&model, Path::new("valkey-server"));
}

#[test]
fn writes_of_an_isolated_primary_are_preserved_by_the_newest_valkey_too() {
    let model = Model::with_newest().detecting();
    expect_preserved_without_a_hook(&model, &newest_valkey());
}

fn expect_preserved_without_a_hook(model: &Model, program: &Path) {
    model.deploy(3, &[]);
    model.settled(3, A_UNIT * 3);
    let StalePrimary { unit, keys, ended } = isolate_without_hooks(model);
    assert!(
        keys.len() > 100,
        "hardly anything was written while isolated"
    );
    let folder = storage(model, &unit);
    let set = model.wait_until("one data set is preserved", A_UNIT, || {
        match &kept(&folder)[..] {
            [set] => Ok(set.clone()),
            sets => Err(format!("{sets:?}")),
        }
    });
    assert_eq!(
        Rescue::of(&set, program).missing(model, &keys),
        Vec::<String>::new()
    );
    // The number of lost writes is unknown if the watcher was too busy to record the last offset before it stopped the
    // server.
    let known = model.wait_until("the preserved data set is described", A_UNIT, || {
        let about = fs::read_to_string(set.join("about.json")).unwrap_or_default();
        let described: serde_json::Value = serde_json::from_str(&about).unwrap_or_default();
        match described["lost-writes"].as_u64() {
            None if !ended => Err(about),
            writes => Ok(writes),
        }
    });
    if let Some(writes) = known {
        let written = u64::try_from(keys.len()).expect("a count");
        // A replica may have received the first of them, and the charm writes a few keys itself.
        assert!(
            writes <= written + 10 && writes * 10 >= written * 5,
            "{writes} lost of {written} written while isolated"
        );
    }
    // The status names the command that shows how much was lost.
    model.wait_until("the status names the command", A_UNIT, || {
        let message = model.unit(&unit.name).message;
        let command = format!("juju run {} status-detail", unit.name);
        if message.contains(&command) {
            Ok(())
        } else {
            Err(message)
        }
    });
    model.wait_until(
        "`status-detail` and the history report the loss",
        A_UNIT,
        || {
            let detail = model.run(&unit.name, "status-detail", &[]).all();
            let history = model
                .run(&unit.name, "failover-history", &["format=json"])
                .all();
            let how_much = detail.contains("exist only here")
                || ended && detail.contains("may contain writes that exist nowhere else");
            let reported = how_much
                && detail.contains("former-primary")
                && history.contains("-former-primary");
            if reported {
                Ok(())
            } else {
                Err(format!("{detail} {history}"))
            }
        },
    );
    assert!(
        !folder.join("kept/.held").exists(),
        "no provisional copy is left"
    );
}

#[test]
fn writes_of_an_isolated_primary_are_preserved_without_a_log_too() {
    let model = Model::new().detecting();
    model.deploy(3, &[("persistence", "rdb")]);
    model.settled(3, A_UNIT * 3);
    let StalePrimary { unit, keys, .. } = isolate_without_hooks(&model);
    model.settled(3, A_UNIT * 2);
    let folder = storage(&model, &unit);
    // The watcher preserves it once the replica is in sync.
    let newest = model.wait_until("a data set is preserved", A_UNIT, || {
        kept(&folder).pop().ok_or_else(|| "none".to_owned())
    });
    assert_eq!(
        Rescue::of(&newest, Path::new("valkey-server")).missing(&model, &keys),
        Vec::<String>::new()
    );
}

#[test]
fn without_lost_writes_no_data_set_is_preserved() {
    let model = Model::new().detecting().with_units(3);
    let settled = model.settled(3, A_UNIT);
    // Shorter than the detection time: the primary is fenced for a moment and continues.
    for replica in &settled.replicas {
        model.handle(&["freeze", &replica.name]);
    }
    thread::sleep(Duration::from_secs(4));
    for replica in &settled.replicas {
        model.handle(&["thaw", &replica.name]);
    }
    model.wait_until("both acknowledge again", A_UNIT, || {
        let fenced = model
            .replication(settled.primary.address)
            .map_err(|error| error.to_string())?;
        if fenced.contains("min_slaves_good_slaves:2") {
            Ok(())
        } else {
            Err(fenced)
        }
    });
    let after = model.settled(3, A_UNIT);
    // A planned switchover loses nothing either, even if the old primary restarts right after it.
    let target = after.replicas[0].name.clone();
    model.switch_over(Some(&target));
    model.configure(&[("databases", "17")]);
    model.wait_until("all have restarted", A_UNIT * 3, || {
        for unit in model.units() {
            let databases = model
                .server(unit.address)
                .and_then(|mut wire| wire.call(&["CONFIG", "GET", "databases"]))
                .map_err(|error| error.to_string())?;
            if databases.field("databases").as_deref() != Some("17") {
                return Err(format!("{}: {databases}", unit.name));
            }
        }
        Ok(())
    });
    let settled = model.settled(3, A_UNIT * 2);
    for unit in model.units() {
        let folder = storage(&model, &unit);
        assert_eq!(kept(&folder), Vec::<PathBuf>::new(), "{}", unit.name);
        let held = folder.join("kept/.held");
        let primary = unit.name == settled.primary.name;
        model.wait_until("only the primary has a provisional copy", A_UNIT, || {
            if held.exists() == primary {
                Ok(())
            } else {
                Err(format!("{}: provisional copy {}", unit.name, held.exists()))
            }
        });
    }
}
