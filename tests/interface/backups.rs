//! The results of the actions for backups, which need a store.

use testkit::{
    model::Model,
    stores::{self, LOOPBACK, Server},
};

use crate::{
    list::Found,
    running::{PATIENCE, act_with_fields},
};

const UNIT: &str = "valkey/0";

#[test]
fn actions_for_backups_keep_their_results() {
    let store = Server::s3(LOOPBACK, false);
    let model = Model::new();
    model.deploy(1, &[("failure-detection-seconds", "30")]);
    model.settled(1, PATIENCE);
    // Scheduled work would compete with the actions.
    let options = [
        ("backup-schedule", ""),
        ("backup-verify-schedule", ""),
        ("backup-log-seconds", "5"),
    ];
    stores::configure(&model, &store.fields, &options);

    let mut found = Found::default();
    let mut act = |words: &str| act_with_fields(&mut found, &model, UNIT, words);
    let created = act("create-backup wait=90");
    assert_eq!(created["status"], "finished", "{created}");
    let id = created["backup-id"].as_str().unwrap();
    for action in ["verify-backup", "restore"] {
        let done = act(&format!("{action} backup-id={id} wait=90"));
        assert_eq!(done["status"], "finished", "{done}");
    }
    stores::list_until(&model, UNIT, |list| list["windows"][0].is_object());
    act("list-backups output=json");
    act(&format!("delete-backup backup-id={id}"));
    act("status-detail");
    found.expect("backups");
}
