//! Users for programs outside of Juju, which people declare in the secret of option `users`.

use std::{
    io::Write as _,
    process::{Command, Stdio},
    time::Duration,
};

use testkit::{
    declared::{declare, everywhere},
    hooks::{hook, kill, leader, says},
    model::{A_UNIT, Model, SENTINEL_PORT, SERVER_PORT},
    programs::repository,
    python_charm,
    wire::{Reply, Wire},
};

/// The library of the program that knows only the Sentinels and a password.
const LIBRARIES: [&str; 1] = ["redis==6.4.0"];

const SHOP: &str = "shop-0123456789abcdef";
const NEXT: &str = "next-0123456789abcdef";
const VIEWER: &str = "view-0123456789abcdef";
const ADMIN: &str = "admin-0123456789abcdef";
const DEFAULT: &str = "plain-0123456789abcdef";

fn check(model: &Model, user: &str, password: &str, cases: &[(&str, bool)]) {
    let primary = model
        .settled(model.units().len(), A_UNIT * 3)
        .primary
        .address;
    let at = (primary, SERVER_PORT).into();
    let mut wire = Wire::connect(at, user, password, Duration::from_secs(5)).expect("a login");
    for (command, allowed) in cases {
        let words: Vec<&str> = command.split(' ').collect();
        let reply = wire.call(&words).expect("an answer");
        let denied = matches!(&reply, Reply::Refused(why) if why.starts_with("NOPERM"));
        assert_eq!(!denied, *allowed, "{user}: {command}: {reply}");
    }
}

/// Runs a program that uses the Sentinels and sends no user name.
fn write_through_sentinel(model: &Model) {
    let program = repository().join("tests/programs/sentinel-client");
    let program = python_charm::prepare(&program, &LIBRARIES);
    let sentinels = model
        .units()
        .into_iter()
        .map(|unit| format!("{}:{SENTINEL_PORT}", unit.address));
    let mut client = Command::new(&program.interpreter)
        .arg(program.place.join("client.py"))
        .args(sentinels)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("python3 starts");
    writeln!(client.stdin.take().expect("a pipe"), "{DEFAULT}").expect("it reads");
    let output = client.wait_with_output().expect("it ends");
    let replicas = model.units().len() - 1;
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        format!("1 {replicas}\n")
    );
}

#[test]
#[allow(clippy::too_many_lines, reason = "one life of an application")]
fn declared_users_exist_everywhere_until_their_declaration_ends() {
    let model = Model::deployed(3);
    let shop = format!("password={SHOP} keys=shop:*");
    let viewer = format!("password={VIEWER} role=read-only");
    let admin = format!("password={ADMIN} role=admin");
    let default = format!("password={DEFAULT}");
    let all = [
        ("shop", shop.as_str()),
        ("viewer", &viewer),
        ("admin", &admin),
        ("default", &default),
    ];
    let wrong = [
        ("typo", "password=short"),
        ("charmed-stats", default.as_str()),
    ];
    let uri = declare(&model, "add-secret", &[&all[..], &wrong].concat());
    model.configure(&[("users", &uri)]);
    says(
        &model,
        &leader(&model),
        &["option `users`", "juju grant-secret"],
    );
    model.juju(&["grant-secret", "app-users", "valkey"]);

    // Two entries are wrong. They are named, and the others work.
    let unit = says(
        &model,
        &leader(&model),
        &["user typo: ", "user charmed-stats: "],
    );
    assert!(
        !unit.message.contains("short") && !unit.message.contains(DEFAULT),
        "{}",
        unit.message
    );
    for (user, password) in [
        ("shop", SHOP),
        ("viewer", VIEWER),
        ("admin", ADMIN),
        ("default", DEFAULT),
    ] {
        everywhere(&model, user, password, true);
    }
    declare(&model, "update-secret", &all);
    check(
        &model,
        "shop",
        SHOP,
        &[
            ("SET shop:1 x", true),
            ("SET other x", false),
            ("FLUSHALL", false),
        ],
    );
    check(
        &model,
        "viewer",
        VIEWER,
        &[
            ("GET shop:1", true),
            ("SET shop:1 x", false),
            ("SLOWLOG GET", false),
        ],
    );
    check(
        &model,
        "admin",
        ADMIN,
        &[
            ("SET other x", true),
            ("SLOWLOG GET", true),
            ("CONFIG GET *", false),
        ],
    );
    write_through_sentinel(&model);
    let detail = model.run("valkey/0", "status-detail", &[]);
    assert!(
        detail.all().contains("shop (read-write, keys shop:*)"),
        "{}",
        detail.all()
    );

    // A restart, a switchover, a failed primary, and a new unit.
    let settled = model.settled(3, A_UNIT);
    kill(model.server_process(settled.replicas[0].address));
    model.switch_over(None);
    let primary = model.settled(3, A_UNIT * 2).primary;
    kill(model.sentinel_process(primary.address));
    kill(model.server_process(primary.address));
    model.add_units(1);
    check(
        &model,
        "shop",
        SHOP,
        &[("SET shop:1 y", true), ("SET other x", false)],
    );
    everywhere(&model, "shop", SHOP, true);
    write_through_sentinel(&model);

    // The password changes without a moment in which the program cannot log in. Nothing changes while the secret cannot
    // be read.
    let both = format!("password={NEXT} {shop}");
    declare(&model, "update-secret", &[("shop", &both), all[3]]);
    everywhere(&model, "shop", NEXT, true);
    everywhere(&model, "shop", SHOP, true);
    everywhere(&model, "viewer", VIEWER, false);
    model.juju(&["revoke-secret", "app-users", "valkey"]);
    hook(&model, &leader(&model));
    says(
        &model,
        &leader(&model),
        &["option `users`", "juju grant-secret"],
    );
    everywhere(&model, "shop", NEXT, true);
    model.juju(&["grant-secret", "app-users", "valkey"]);

    // A unit that is down when a user ends does not bring it back, even as the next primary.
    let settled = model.settled(4, A_UNIT * 2);
    let leads = leader(&model);
    let down = settled
        .replicas
        .iter()
        .find(|unit| unit.name != leads)
        .expect("a replica");
    model.handle(&["kill", &down.name]);
    declare(&model, "update-secret", &[("viewer", &viewer)]);
    model.wait_until("the primary has deleted the user", A_UNIT, || {
        let at = (settled.primary.address, SERVER_PORT).into();
        let tried = Wire::connect(at, "shop", NEXT, Duration::from_secs(2));
        tried.map_or(Ok(()), |_| Err("it can log in".to_owned()))
    });
    model.handle(&["reboot", &down.name]);
    model.settled(4, A_UNIT * 3);
    everywhere(&model, "shop", NEXT, false);
    everywhere(&model, "default", DEFAULT, false);
    everywhere(&model, "viewer", VIEWER, true);
    model.switch_over(Some(&down.name));
    model.settled(4, A_UNIT * 2);
    model
        .units()
        .iter()
        .for_each(|unit| hook(&model, &unit.name));
    everywhere(&model, "shop", NEXT, false);
    everywhere(&model, "viewer", VIEWER, true);
}
