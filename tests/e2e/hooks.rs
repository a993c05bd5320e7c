//! How often hooks run, what they log, and what happens when Juju refuses a call of a hook tool.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use testkit::{
    hooks::{hook, leader, says},
    model::{A_UNIT, Model},
};

/// Returns a unit's directory below `place`, which is `agents` or `tools`.
fn unit_dir(model: &Model, place: &str, unit: &str) -> PathBuf {
    let tag = format!("unit-{}", unit.replace('/', "-"));
    model.state().join(place).join(tag)
}

/// Returns after how many seconds a unit reconciles again without an event, or nothing if no work is pending.
fn pause(model: &Model, unit: &str) -> Option<u64> {
    let file = unit_dir(model, "agents", unit).join("valkey/wake");
    let text = fs::read_to_string(file).ok()?;
    text.split(' ').nth(1)?.parse().ok()
}

#[test]
fn a_degraded_unit_reconciles_less_often_until_something_changes() {
    let model = Model::new().detecting().with_units(3);
    let settled = model.settled(3, A_UNIT);
    let (lost, left) = (&settled.replicas[0].name, &settled.replicas[1].name);
    model.handle(&["kill", lost]);
    model.wait_until("both reconcile less often", A_UNIT * 2, || {
        let pauses = [left, &settled.primary.name].map(|unit| pause(&model, unit));
        if pauses.iter().all(|pause| *pause >= Some(24)) {
            Ok(())
        } else {
            Err(format!("{pauses:?}"))
        }
    });
    model.handle(&["reboot", lost]);
    model.settled(3, A_UNIT);
    model.wait_until("no unit has work pending", A_UNIT, || {
        let waiting: Vec<_> = model
            .units()
            .into_iter()
            .filter(|unit| pause(&model, &unit.name).is_some())
            .map(|unit| unit.name)
            .collect();
        if waiting.is_empty() {
            Ok(())
        } else {
            Err(format!("{waiting:?}"))
        }
    });
}

#[test]
fn log_lines_have_levels_and_an_idle_hook_logs_nothing() {
    let model = Model::deployed(1);
    model.settled(1, A_UNIT);
    let log = || model.juju(&["debug-log"]);
    let logged = log();
    let is_logged = |level: &str, text: &str| {
        logged
            .lines()
            .any(|line| line.contains(&format!(" {level} ")) && line.contains(text))
    };
    assert!(is_logged("INFO", "juju-log"), "{logged}");
    assert!(logged.contains("Step done"), "{logged}");
    let wrong: Vec<&str> = logged
        .lines()
        .filter(|line| line.contains(" WARNING ") && !line.contains("juju-log"))
        .collect();
    assert!(wrong.is_empty(), "on stderr: {wrong:#?}");
    let before = log().matches("Event handled").count();
    hook(&model, "valkey/0");
    hook(&model, "valkey/0");
    assert_eq!(log().matches("Event handled").count(), before);
}

/// Replaces a hook tool of a unit by one that refuses some calls, until it is dropped.
struct RefusingTool {
    tool: PathBuf,
    real: PathBuf,
    refused: PathBuf,
}

impl RefusingTool {
    /// Makes `tool` fail with `error` if its arguments contain `word`.
    fn new(model: &Model, unit: &str, tool: &str, word: &str, error: &str) -> Self {
        let aside = model.state().join(format!("aside-{tool}"));
        fs::create_dir(&aside).expect("a folder");
        let (real, refused) = (aside.join(tool), aside.join("refused"));
        let tool = unit_dir(model, "tools", unit).join(tool);
        fs::rename(&tool, &real).expect("moved");
        let script = format!(
            "#!/bin/sh\ncase \" $* \" in *'{word}'*) echo x >>'{}'; echo 'ERROR {error}' >&2; exit 1;; esac\nexec '{}' \"$@\"\n",
            refused.display(),
            real.display()
        );
        fs::write(&tool, script).expect("written");
        fs::set_permissions(&tool, fs::Permissions::from_mode(0o755)).expect("chmod");
        Self {
            tool,
            real,
            refused,
        }
    }

    fn wait(&self, model: &Model) {
        let file: &Path = &self.refused;
        model.wait_until("the leader's call is refused", A_UNIT, || {
            file.exists()
                .then_some(())
                .ok_or_else(|| "not yet".to_owned())
        });
    }
}

impl Drop for RefusingTool {
    fn drop(&mut self) {
        // The model may be gone already after a failure.
        let _ = fs::rename(&self.real, &self.tool);
    }
}

#[test]
fn a_leader_that_loses_leadership_while_it_writes_finishes_its_hook() {
    let model = Model::deployed(1);
    let leader_unit = leader(&model);
    // The joining unit needs a grant from the leader.
    let databag = RefusingTool::new(
        &model,
        &leader_unit,
        "relation-set",
        " --app ",
        "cannot write relation settings",
    );
    model.add_units(1);
    databag.wait(&model);
    drop(databag);
    model.settled(2, A_UNIT * 2);

    let secret = RefusingTool::new(
        &model,
        &leader_unit,
        "secret-set",
        "secret:",
        "permission denied",
    );
    model.juju(&["add-secret", "mine", "charmed-stats=chosen-by-a-person-1"]);
    model.juju(&["grant-secret", "mine", "valkey"]);
    let shown = model.juju(&["show-secret", "mine", "--format", "json"]);
    let shown: serde_json::Value = serde_json::from_str(&shown).expect("JSON");
    let id = shown.as_object().and_then(|map| map.keys().next().cloned());
    let id = id.expect("the secret has an id");
    let uri = format!("secret:{}", id.trim_start_matches("secret:"));
    model.configure(&[("system-users", &uri)]);
    secret.wait(&model);
    drop(secret);
    model.settled(2, A_UNIT * 2);

    let log = model.juju(&["debug-log"]);
    let failed: Vec<&str> = log
        .lines()
        .filter(|line| line.contains("Event failed"))
        .collect();
    assert!(failed.is_empty(), "{failed:#?}");
    assert!(log.contains("This unit is no longer the leader"), "{log}");
}

#[test]
fn a_corrected_option_is_noticed_without_a_hook() {
    let model = Model::deployed(1);
    let file = unit_dir(&model, "agents", "valkey/0").join("valkey/wake");
    assert!(!file.exists(), "no work is pending");
    model.configure(&[("maxmemory", "much")]);
    says(&model, "valkey/0", &["maxmemory"]);
    // A unit that is blocked by an option reconciles again after half a minute at the latest.
    assert!(pause(&model, "valkey/0").is_some_and(|pause| pause <= 30));
    model.juju(&["config", "valkey", "--reset", "maxmemory"]);
    model.settled(1, A_UNIT);
}
