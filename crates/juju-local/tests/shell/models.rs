//! Where models are, and what they need of their directory.

use std::fs;
use std::process::Command;

use serde_json::Value;

use super::local::{Local, finish, install};

#[test]
fn all_builds_of_a_clone_use_one_model_and_another_clone_has_its_own() {
    let home = tempfile::tempdir().unwrap();
    let at = |path: &str| home.path().join(path);
    install(&at("bin/juju-local"));
    for clone in ["a/My.Charm", "b/My.Charm"].map(at) {
        for build in ["target/debug", "target/try"].map(|it| clone.join(it)) {
            fs::create_dir_all(&build).unwrap();
            fs::hard_link(at("bin/juju-local"), build.join("juju-local")).unwrap();
        }
        fs::write(clone.join("Cargo.lock"), "").unwrap();
    }
    std::os::unix::fs::symlink(at("a/My.Charm/target/try/juju-local"), at("link")).unwrap();
    let model = |program: &str| {
        let ended = finish(
            Command::new(at(program))
                .args(["models", "--format", "json"])
                .current_dir(at("b/My.Charm"))
                .env_clear()
                .env("HOME", home.path()),
        );
        let shown: Value = serde_json::from_str(&ended.stdout).unwrap();
        shown["current-model"].as_str().unwrap().to_owned()
    };
    let first = model("a/My.Charm/target/debug/juju-local");
    assert!(first.starts_with("my-charm-"), "{first}");
    assert_eq!(model("link"), first);
    assert_ne!(model("b/My.Charm/target/debug/juju-local"), first);
    assert_eq!(model("bin/juju-local"), "default");
}

#[test]
fn models_are_listed_without_being_started_and_chosen_by_name() {
    let local = Local::new("4.0");
    local.deploy("app", 1);
    let _other = local.beside("other", "4.0");
    local.ok(&["-m", "other", "handle", "crash-engine"]);
    let listed = local
        .ok(&["models"])
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ");
    assert!(listed.contains("other stopped 0 /"), "{listed}");
    assert!(listed.contains("state* available 1 app /"), "{listed}");
    assert!(
        local
            .refused(&["status", "-m", ".."])
            .contains("not a name")
    );
}

/// A small file system in memory, which is unmounted when it is dropped.
struct Disk(std::path::PathBuf);

impl Drop for Disk {
    fn drop(&mut self) {
        finish(Command::new("umount").arg("--lazy").arg(&self.0));
    }
}

#[test]
fn a_full_disk_is_named_and_changes_are_saved_when_there_is_space_again() {
    let outer = Local::new("4.0");
    let disk = Disk(outer.scratch().join("disk"));
    fs::create_dir(&disk.0).unwrap();
    let mounted = finish(
        Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=4m", "tmpfs"])
            .arg(&disk.0),
    );
    assert!(
        mounted.status.success(),
        "this test needs root: {}",
        mounted.stderr
    );
    let local = outer.beside("disk/state", "4.0");
    // Without units, nothing else makes the engine save the model.
    local.deploy("app", 0);
    assert_eq!(local.run(&["status"]).stderr, "");
    let filler = disk.0.join("filler");
    let fill = || fs::write(&filler, vec![1; 5 << 20]).unwrap_err();
    fill();
    let charm = super::local::charm("shell");
    for (command, expected) in [
        (&["status"][..], "disk/state is full"),
        (&["config", "app", "message=kept"], "changes are not saved"),
        (&["wait-for", "app/0"], "cannot wait with a full disk"),
        (&["deploy", charm.to_str().unwrap()], "choose another disk"),
    ] {
        let said = local.run(command).stderr;
        assert!(said.contains(expected), "{command:?}: {said}");
    }
    fs::remove_file(&filler).unwrap();
    local.until("the change is saved", || {
        fs::read_to_string(local.state().join("model.json"))
            .unwrap()
            .contains("\"kept\"")
    });

    local.ok(&["handle", "crash-engine"]);
    fill();
    local.ok(&["destroy", "--no-prompt"]);
    assert!(!local.state().exists());
}
