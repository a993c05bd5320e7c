//! Modules are loaded on all units, and their keys come back from backups.

use std::{net::SocketAddr, process::Command, thread, time::Duration};

use testkit::{
    declared::{declare, everywhere},
    hooks::{says, server_processes},
    model::{A_UNIT, Model, SERVER_PORT, call},
    programs::repository,
    stores::{Server, configure, finish, list_until, now, time_at},
    wire::Wire,
};

const PASSWORD: &str = "0123456789abcdef-0123";

fn wait_for_module(model: &Model, expected: bool) {
    model.wait_until(
        &format!("all servers have the module: {expected}"),
        A_UNIT * 3,
        || {
            for unit in model.units() {
                let found = model
                    .server(unit.address)
                    .and_then(|mut it| it.call(&["COMMAND", "INFO", "counter.add"]));
                let found = found.map_err(|it| it.to_string())?;
                if found
                    .list()
                    .first()
                    .is_none_or(|it| it.list().is_empty() == expected)
                {
                    return Err(format!("{}: {}", unit.name, unit.message));
                }
            }
            Ok(())
        },
    );
}

#[test]
fn a_module_is_checked_loaded_restored_and_kept_while_keys_may_need_it() {
    let model = Model::deployed(2);
    let first = model.settled(2, A_UNIT).primary;
    let processes = server_processes(&model);
    let path = model.state().join("counter.so").display().to_string();
    model.configure(&[("server-settings", &format!("loadmodule {path}"))]);
    for unit in model.units() {
        says(&model, &unit.name, &["cannot load the modules"]);
    }
    assert_eq!(server_processes(&model), processes);

    let source = repository().join("tests/programs/module/counter.c");
    let mut compile = Command::new("cc");
    compile
        .args([
            "-shared", "-fPIC", "-Wall", "-Wextra", "-Werror", "-o", &path,
        ])
        .arg(source);
    assert!(compile.status().unwrap().success());
    wait_for_module(&model, true);
    let secret = declare(
        &model,
        "add-secret",
        &[("shop", &format!("password={PASSWORD} keys=shop:*"))],
    );
    model.juju(&["grant-secret", "app-users", "valkey"]);
    model.configure(&[("users", &secret)]);
    everywhere(&model, "shop", PASSWORD, true);
    let primary = model.settled(2, A_UNIT * 2).primary;
    let add = |amount| call(&model, &primary, &["COUNTER.ADD", "shop:n", amount]).to_string();
    assert_eq!(add("5"), "5");
    let at = SocketAddr::new(primary.address, SERVER_PORT);
    let mut shop = Wire::connect(at, "shop", PASSWORD, Duration::from_secs(10)).unwrap();
    assert_eq!(
        shop.call(&["COUNTER.ADD", "shop:n", "0"])
            .unwrap()
            .to_string(),
        "5"
    );
    assert!(
        shop.call(&["COUNTER.ADD", "blog:n", "0"])
            .unwrap()
            .refusal()
            .is_some()
    );

    let store = Server::beside(&model);
    configure(&model, &store.fields, &[("backup-log-seconds", "10")]);
    list_until(&model, &primary.name, |it| {
        it["backups"][0]["verified"].is_string() && it["windows"][0].is_object()
    });
    assert_eq!(add("1"), "6");
    let time = time_at(now().as_secs());
    // The log has one time for each second.
    thread::sleep(Duration::from_millis(1200));
    assert_eq!(add("1"), "7");
    list_until(&model, &primary.name, |it| {
        it["windows"][0]["until"].as_str() > Some(&time)
    });
    finish(&model, &primary.name, "restore backup-id=LATEST").unwrap();
    assert_eq!(add("0"), "5");
    finish(
        &model,
        &primary.name,
        &format!("restore restore-to-time={time}"),
    )
    .unwrap();
    assert_eq!(add("0"), "6");

    model.configure(&[("server-settings", "")]);
    says(&model, &first.name, &["keys may need the module"]);
    call(&model, &primary, &["DEL", "shop:n"]);
    call(&model, &primary, &["SET", "other", "1"]);
    model.configure(&[("server-settings", &format!("unloadmodule {path}"))]);
    wait_for_module(&model, false);
    let primary = model.settled(2, A_UNIT * 2).primary;
    assert_eq!(call(&model, &primary, &["GET", "other"]).to_string(), "1");
    let why = finish(&model, &primary.name, "restore backup-id=latest").unwrap_err();
    assert!(why.contains("keys of a module"), "{why}");
}
