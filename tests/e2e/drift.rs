//! Changes that are not replicated and that no Sentinel announces.

use std::{collections::BTreeSet, fs, process::Command};

use testkit::{
    hooks::rests,
    logins,
    model::{A_UNIT, Model, SERVER_PORT},
    rescue::storage,
    wire::info_field,
};

const PASSWORD: &str = "0123456789abcdef-0123";

#[test]
fn users_and_the_login_for_replication_are_kept_without_any_event() {
    let model = Model::deployed(2);
    let settled = model.settled(2, A_UNIT);
    let (primary, replica) = (&settled.primary, &settled.replicas[0]);
    let rule = format!(">{PASSWORD}");
    for (command, accepted) in [
        (&["ACL", "SETUSER", "job", "on", &rule, "+ping"][..], true),
        (&["ACL", "DELUSER", "job"], false),
    ] {
        rests(&model, &primary.name);
        // This makes the primary's file look as if a hook had seen the change.
        let commands = [command.to_vec(), vec!["ACL", "SAVE"]];
        model
            .server(primary.address)
            .unwrap()
            .call_all(&commands)
            .unwrap();
        logins::wait(
            &model,
            A_UNIT,
            &[SERVER_PORT],
            &[["job", PASSWORD]],
            accepted,
        );
        model.wait_until(
            "the replica would start with the same users",
            A_UNIT,
            || {
                let file =
                    fs::read_to_string(storage(&model, replica).join("conf/users.acl")).unwrap();
                (file.contains("user job ") == accepted)
                    .then_some(())
                    .ok_or(file)
            },
        );
    }

    rests(&model, &replica.name);
    let mut wire = model.server(replica.address).unwrap();
    wire.call(&[
        "ACL",
        "SETUSER",
        "charmed-sentinel-valkey",
        "-slaveof",
        "-replicaof",
    ])
    .unwrap();
    model.wait_until("Sentinel may promote the replica again", A_UNIT, || {
        let reply = wire
            .call(&[
                "ACL",
                "DRYRUN",
                "charmed-sentinel-valkey",
                "SLAVEOF",
                "NO",
                "ONE",
            ])
            .unwrap();
        (reply.text().as_deref() == Some("OK"))
            .then_some(())
            .ok_or(reply.to_string())
    });

    rests(&model, &replica.name);
    wire.call(&["CONFIG", "SET", "masterauth", "wrong"])
        .unwrap();
    wire.call(&["CLIENT", "KILL", "TYPE", "master"]).unwrap();
    model.wait_until("the link is up again", A_UNIT, || {
        let info = model
            .replication(replica.address)
            .map_err(|it| it.to_string())?;
        (info_field(&info, "master_link_status").as_deref() == Some("up"))
            .then_some(())
            .ok_or(info)
    });
}

#[test]
fn a_unit_with_a_copy_of_another_disk_gets_a_sentinel_of_its_own() {
    let model = Model::deployed(3);
    let settled = model.settled(3, A_UNIT);
    let clone = &settled.replicas[0];
    let (from, to) = (storage(&model, &settled.primary), storage(&model, clone));
    model.handle(&["kill", &clone.name]);
    for part in ["sentinel/sentinel.conf", "conf", "identity.json"] {
        let mut copy = Command::new("cp");
        copy.arg("-aT").arg(from.join(part)).arg(to.join(part));
        assert!(copy.status().unwrap().success(), "{part}");
    }
    model.handle(&["reboot", &clone.name]);
    model.settled(3, A_UNIT * 2);
    let ids: BTreeSet<_> = model
        .units()
        .iter()
        .map(|unit| {
            model
                .sentinel(unit.address)
                .unwrap()
                .call(&["SENTINEL", "MYID"])
                .unwrap()
                .text()
        })
        .collect();
    assert_eq!(ids.len(), 3, "{ids:?}");
}
