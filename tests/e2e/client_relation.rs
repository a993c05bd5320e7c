//! Applications that are related through `valkey-client` get a user of their own and follow the primary.

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf, time::Instant};

use serde_json::Value;
use testkit::{
    hooks::{exec, hook, kill, leader, server_processes},
    logins,
    model::{A_UNIT, Model, SENTINEL_PORT, SERVER_PORT},
    related::{Given, deploy, deploy_from, given, wait_for_login, wait_until_idle},
    wire::{Reply, Wire},
};

/// Returns the password of a user, as its owner reads it from the secrets.
fn password_in_secret(model: &Model, user: &str) -> String {
    let read = "for id in $(secret-ids --format json | tr ',' ' ' | tr -d '[]\"'); do secret-get $id --refresh --format json; echo; done";
    let printed = exec(model, &leader(model), read);
    let secrets: Vec<Value> = printed
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|secret| secret["username"] == user)
        .collect();
    assert_eq!(secrets.len(), 1, "secrets with {user}: {printed}");
    secrets[0]["password"].as_str().unwrap().to_owned()
}

/// Replaces a hook tool of a unit with a shell script. Returns the paths of the script and of the real tool.
pub fn replace_tool(model: &Model, unit: &str, name: &str, script: &str) -> (PathBuf, PathBuf) {
    let tools = format!("tools/unit-{}", unit.replace('/', "-"));
    let tool = model.state().join(tools).join(name);
    let (real, fresh) = (tool.with_extension("real"), tool.with_extension("new"));
    fs::hard_link(&tool, &real).unwrap();
    fs::write(&fresh, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(&fresh, fs::Permissions::from_mode(0o755)).unwrap();
    fs::rename(fresh, &tool).unwrap();
    (tool, real)
}

#[test]
fn a_hook_tool_that_fails_once_leaves_one_secret_with_a_valid_password() {
    let model = Model::deployed(1);
    let fail_once = |tool| replace_tool(&model, "valkey/0", tool, r#"mv "$0.real" "$0"; exit 1"#).1;
    let pending = fail_once("secret-grant");
    deploy(&model, "old", &["flat=true", "resource=*"]);
    let old = wait_for_login(&model, "old");
    assert!(!pending.exists());
    assert_eq!(password_in_secret(&model, &old.user), old.password);

    for tool in ["secret-set", "relation-set"] {
        model.settled(1, A_UNIT);
        let pending = fail_once(tool);
        let ended = model.run("valkey/0", "rotate-client-passwords", &[]);
        assert!(!ended.completed() && !pending.exists(), "{}", ended.all());
        hook(&model, "valkey/0");
        assert_eq!(password_in_secret(&model, &old.user), old.password);
        wait_until(&model, &[&old], true);
        let users = client_users(model.server(model.unit("valkey/0").address)).unwrap();
        assert_eq!(users.concat().matches(" #").count(), 1, "{tool}: {users:?}");
    }
}

/// Waits until all servers and Sentinels accept the logins, or refuse them.
pub fn wait_until(model: &Model, logins: &[&Given], accepted: bool) {
    let ports = [SERVER_PORT, SENTINEL_PORT];
    let logins: Vec<[&str; 2]> = logins.iter().map(|it| [&*it.user, &*it.password]).collect();
    logins::wait(model, A_UNIT, &ports, &logins, accepted);
}

fn is_denied(wire: &mut Wire, command: &[&str]) -> bool {
    matches!(wire.call(command), Ok(Reply::Refused(why)) if why.starts_with("NOPERM"))
}

/// Checks that an application may use its own keys, and do nothing that harms others.
fn check_rights(web: &Given, old: &Given) {
    let mut wire = web.primary().unwrap();
    assert_eq!(
        wire.call(&["SET", "app:1", "x"]).unwrap().text().as_deref(),
        Some("OK")
    );
    let mut answers = (0..20).map(|_| wire.call(&["WAIT", "2", "500"]).unwrap());
    assert!(answers.any(|it| it.text().as_deref() == Some("2")));
    for command in [
        &["SET", "other", "x"][..],
        &["FLUSHALL"],
        &["CONFIG", "GET", "*"],
        &["ACL", "LIST"],
        &["PUBLISH", "__sentinel__:hello", "x"],
        &["REPLICAOF", "NO", "ONE"],
    ] {
        assert!(is_denied(&mut wire, command), "{command:?}");
    }
    let mut wire = old.primary().unwrap();
    assert_eq!(
        wire.call(&["SET", "other", "x"]).unwrap().text().as_deref(),
        Some("OK")
    );
    assert_eq!(
        wire.call(&["PUBLISH", "news", "x"])
            .unwrap()
            .text()
            .as_deref(),
        Some("0")
    );
    for command in [
        &["PUBLISH", "__sentinel__:hello", "x"][..],
        &[
            "EVAL",
            "return redis.call('PUBLISH', '__sentinel__:hello', 'x')",
            "0",
        ],
        &["SET", "__valkey-operator__:leave-lease", "x"],
        &["SHUTDOWN"],
    ] {
        let denied = is_denied(&mut wire, command);
        assert!(
            denied || command[0] == "EVAL" && matches!(wire.call(command), Ok(Reply::Refused(_))),
            "{command:?}"
        );
    }
}

/// Checks that every server and every Sentinel knows the user.
fn check_sentinels(model: &Model, web: &Given) {
    for unit in model.units() {
        web.connect((unit.address, SERVER_PORT).into()).unwrap();
        let mut sentinel = web.connect((unit.address, SENTINEL_PORT).into()).unwrap();
        let named = sentinel
            .call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "primary"])
            .unwrap();
        let named = named.list()[0].text().unwrap();
        assert!(
            web.endpoints.starts_with(&named),
            "{named} {}",
            web.endpoints
        );
        assert!(is_denied(&mut sentinel, &["SENTINEL", "RESET", "*"]));
    }
}

/// Uses up numbers of relations, with an application that has so many peer relations and no unit.
fn skip_relation_numbers(model: &Model, count: usize) {
    let charm = tempfile::tempdir().unwrap();
    let peers: Vec<String> = (0..count)
        .map(|it| format!("p{it}: {{interface: p}}"))
        .collect();
    let metadata = format!(
        "name: filler\nsummary: s\ndescription: d\npeers: {{{}}}",
        peers.join(", ")
    );
    fs::write(charm.path().join("metadata.yaml"), metadata).unwrap();
    model.juju(&["deploy", charm.path().to_str().unwrap(), "-n", "0"]);
}

#[test]
fn applications_get_users_of_their_own_and_follow_the_primary() {
    let model = Model::deployed(3);
    deploy(&model, "web", &[]);
    skip_relation_numbers(&model, 8);
    deploy(&model, "old", &["flat=true", "resource=*"]);
    let (web, old) = (wait_for_login(&model, "web"), wait_for_login(&model, "old"));
    // One number begins with the other, which must not matter when the first relation is removed.
    assert!(web.user.starts_with("relation-1-"), "{}", web.user);
    assert_eq!(old.user, "relation-10");
    assert_eq!((web.tls.as_str(), old.tls.as_str()), ("false", "false"));

    check_rights(&web, &old);
    check_sentinels(&model, &web);

    // The endpoints follow a switchover and a failover.
    let follows = |before: &Given, begun: Instant, what: &str| {
        let now = model.wait_until(what, A_UNIT, || {
            let now = given(&model, "web")?;
            (now.endpoints != before.endpoints)
                .then_some(now)
                .ok_or_else(|| "the endpoints are the old ones".to_owned())
        });
        println!("{what} after {:?}", begun.elapsed());
        // After a failover, the write fence is engaged until a replica follows.
        model.wait_until("that unit accepts writes", A_UNIT, || {
            match now
                .primary()
                .and_then(|mut it| it.call(&["SET", "app:1", "y"]))
            {
                Ok(reply) if reply.text().as_deref() == Some("OK") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        now
    };
    wait_until_idle(&model, "web");
    model.switch_over(None);
    let switched = follows(
        &web,
        Instant::now(),
        "a related application knows the next primary",
    );
    assert_eq!(switched.password, web.password);
    let primary = model.settled(3, A_UNIT).primary;
    let begun = Instant::now();
    kill(model.sentinel_process(primary.address));
    kill(model.server_process(primary.address));
    follows(
        &switched,
        begun,
        "a related application knows the promoted unit",
    );

    // The new password is in the secret, and the old one stays valid.
    let ended = model.run(
        "valkey/leader",
        "rotate-client-passwords",
        &["application=web"],
    );
    assert!(ended.completed(), "{}", ended.all());
    let renewed = Given {
        password: password_in_secret(&model, &web.user),
        ..web.clone()
    };
    assert_ne!(renewed.password, web.password);
    wait_until(&model, &[&web, &renewed], true);

    let status = model.status();
    let web_unit = &status["applications"]["web"]["units"]["web/0"];
    assert_ne!(
        web_unit["workload-status"]["current"], "error",
        "{web_unit}"
    );

    // A unit that joins later has the users before it can be promoted.
    model.add_units(1);
    model.settled(4, A_UNIT * 3);
    for unit in model.units() {
        web.connect((unit.address, SERVER_PORT).into()).unwrap();
    }

    // The leader sees its relations disappear before it is gone, but the users stay.
    let first_leader = leader(&model);
    model.remove_units(&[&first_leader]);
    model.settled(3, A_UNIT * 3);
    for unit in model.units() {
        web.connect((unit.address, SERVER_PORT).into()).unwrap();
        web.connect((unit.address, SENTINEL_PORT).into()).unwrap();
    }
    let failed_over = model.wait_until("the answer names a unit that is there", A_UNIT, || {
        let now = given(&model, "web")?;
        now.primary().map_err(|error| error.to_string())?;
        Ok(now)
    });
    assert_eq!(failed_over.user, web.user);

    // The user ends with the relation, and that of the other application stays.
    model.juju(&["remove-relation", "web:valkey", "valkey:valkey-client"]);
    wait_until(&model, &[&failed_over], false);
    wait_until(&model, &[&old], true);
    assert_eq!(password_in_secret(&model, &old.user), old.password);
    given(&model, "old").unwrap().primary().unwrap();
}

/// Returns the ACL lines of related applications on a server or Sentinel.
fn client_users(wire: std::io::Result<Wire>) -> Result<Vec<String>, String> {
    let reply = wire
        .and_then(|mut wire| wire.call(&["ACL", "LIST"]))
        .map_err(|error| error.to_string())?;
    let lines = reply.list().iter().filter_map(Reply::text);
    Ok(lines
        .filter(|line| line.starts_with("user relation-"))
        .collect())
}

/// Waits until `pair` has a user for each of its two requests, and no other login of an application exists.
fn wait_for_pair(model: &Model) -> [Given; 2] {
    let pair = model.wait_until("both requests have a user", A_UNIT * 2, || {
        let now = given(model, "pair")?;
        let both = now.of_request("a:*").zip(now.of_request("b:*"));
        let pair: [Given; 2] = both.ok_or("an answer is missing")?.into();
        // The library asks again under other ids when a new unit leads, after it has shown the previous answers.
        let asked = exec(
            model,
            "pair/leader",
            "relation-get -r $(relation-ids valkey) --app requests pair",
        );
        let is_current = |it: &Given| asked.contains(it.user.rsplit('-').next().unwrap());
        pair.iter()
            .all(is_current)
            .then_some(pair)
            .ok_or(asked.clone())
    });
    wait_until(model, &pair.each_ref(), true);
    model.wait_until("only these two logins exist", A_UNIT, || {
        for unit in model.units() {
            for wire in [model.server(unit.address), model.sentinel(unit.address)] {
                let users = client_users(wire)?;
                if users.concat().matches(" #").count() != 2 {
                    return Err(format!("{} has {users:?}", unit.name));
                }
            }
        }
        Ok(())
    });
    pair
}

/// Relates `pair`, and kills the leader's machine when the servers have a user that no databag knows yet.
fn relate_and_lose_the_leader(model: &Model) {
    let primary = model.settled(3, A_UNIT).primary;
    let lost = model
        .units()
        .into_iter()
        .find(|unit| unit.name != primary.name)
        .unwrap()
        .name;
    model.handle(&["leader", &lost]);
    let hang = r#"touch "$0.called"; exec sleep 600"#;
    let (tool, real) = replace_tool(model, &lost, "secret-grant", hang);
    deploy(model, "pair", &["resource=a:*,b:*"]);
    model.wait_until("the leader shares the first password", A_UNIT * 2, || {
        fs::metadata(tool.with_extension("called")).map_err(|error| error.to_string())
    });
    model.handle(&["kill", &lost]);
    assert_eq!(
        client_users(model.server(primary.address)).unwrap().len(),
        1
    );
    assert!(given(model, "pair").is_err());

    model.handle(&["leader", &primary.name]);
    wait_for_login(model, "pair").primary().unwrap();
    fs::rename(real, tool).unwrap();
    model.handle(&["reboot", &lost]);
    model.settled(3, A_UNIT * 2);
}

#[test]
fn each_request_has_one_login_after_a_lost_leader_and_a_client_without_units() {
    let model = Model::deployed(3);
    relate_and_lose_the_leader(&model);
    let pair = wait_for_pair(&model);
    for (login, [own, other]) in pair.iter().zip([["a:1", "b:1"], ["b:1", "a:1"]]) {
        let mut wire = login.primary().unwrap();
        assert_eq!(
            wire.call(&["SET", own, "x"]).unwrap().text().as_deref(),
            Some("OK")
        );
        assert!(is_denied(&mut wire, &["GET", other]));
    }

    // The users stay while the application has no unit, and its next unit finds the data on another primary.
    model.juju(&["remove-unit", "pair/0"]);
    model.wait_until("the application has no unit", A_UNIT, || {
        let units = &model.status()["applications"]["pair"]["units"];
        units
            .is_null()
            .then_some(())
            .ok_or_else(|| units.to_string())
    });
    model.switch_over(None);
    let primary = model.settled(3, A_UNIT).primary;
    wait_until(&model, &pair.each_ref(), true);
    model.juju(&["add-unit", "pair"]);
    let [back, _] = wait_for_pair(&model);
    assert_eq!(back.endpoints, format!("{}:{SERVER_PORT}", primary.address));
    let read = back.primary().unwrap().call(&["GET", "a:1"]).unwrap();
    assert_eq!(read.text().as_deref(), Some("x"));
}

#[test]
fn an_application_of_another_model_gets_a_user_and_follows_the_primary() {
    let model = Model::deployed(3);
    model.juju(&["offer", "valkey:valkey-client"]);
    let shop = model.beside();
    let offer = model.offer_url("valkey");
    deploy_from(&shop, "web", &[], &offer);
    deploy_from(&shop, "old", &["flat=true"], &offer);
    let (web, old) = (wait_for_login(&shop, "web"), wait_for_login(&shop, "old"));
    old.primary().unwrap();
    let mut wire = web.primary().unwrap();
    assert_eq!(
        wire.call(&["SET", "app:1", "x"]).unwrap().text().as_deref(),
        Some("OK")
    );
    check_sentinels(&model, &web);

    model.switch_over(None);
    let switched = model.wait_until("the application knows the next primary", A_UNIT, || {
        let now = given(&shop, "web")?;
        (now.endpoints != web.endpoints)
            .then_some(now)
            .ok_or_else(|| "the endpoints are the old ones".to_owned())
    });
    assert_eq!(
        (&switched.user, &switched.password),
        (&web.user, &web.password)
    );
    let mut wire = switched.primary().unwrap();
    assert_eq!(
        wire.call(&["GET", "app:1"]).unwrap().text().as_deref(),
        Some("x")
    );

    shop.juju(&["remove-relation", "web", "valkey"]);
    wait_until(&model, &[&switched], false);
    old.primary().unwrap();
}

/// Checks that clients in another space get the servers' real addresses, and that the remedy in the status works.
fn check_other_space(model: &Model, client: &Given) {
    let advises = |expected: bool| {
        model.wait_until(
            &format!("the status advises to bind: {expected}"),
            A_UNIT,
            || {
                let unit = model.unit(&leader(model));
                let advice = unit.message.contains("`juju bind valkey valkey-client=");
                (unit.workload == "active" && advice == expected)
                    .then_some(())
                    .ok_or(unit.message)
            },
        );
    };
    model.settled(3, A_UNIT * 3);
    advises(true);
    wait_until(model, &[client], true);
    let servers = server_processes(model);
    model.juju(&["bind", "valkey", "valkey-client=alpha"]);
    advises(false);
    assert_eq!(server_processes(model), servers);
}

#[test]
fn applications_can_be_related_before_valkey_runs_and_wait_for_nobody_that_is_down() {
    let model = Model::new();
    model.juju(&["add-space", "public"]);
    model.deploy_with("valkey", 3, &[], &["--bind", "valkey-client=public"]);
    deploy(&model, "early", &[]);
    let early = wait_for_login(&model, "early");
    early.primary().unwrap();
    check_other_space(&model, &early);

    // A unit that is down gets the user when it returns.
    let settled = model.settled(3, A_UNIT * 3);
    let units = model.units();
    let leads = leader(&model);
    let down = units
        .iter()
        .find(|unit| unit.name != leads && unit.address != settled.primary.address)
        .unwrap();
    kill(model.sentinel_process(down.address));
    kill(model.server_process(down.address));
    deploy(&model, "late", &["resource=_*"]);
    let late = wait_for_login(&model, "late");
    model.settled(3, A_UNIT * 2);
    wait_until(&model, &[&late], true);
    let mut wire = late.primary().unwrap();
    assert!(is_denied(&mut wire, &["SET", "__valkey-operator__:x", "x"]));
    assert_eq!(
        wire.call(&["SET", "_x", "x"]).unwrap().text().as_deref(),
        Some("OK")
    );

    // What cannot be granted is said, and the others are not affected.
    deploy(&model, "greedy", &["resource=?*"]);
    model.wait_until("the status names the application", A_UNIT, || {
        let unit = model.unit(&leader(&model));
        let told = unit.message.contains("greedy gets no user");
        told.then_some(()).ok_or(unit.message)
    });
    early.primary().unwrap();
}

#[test]
fn a_leader_whose_server_crashed_publishes_the_next_primary_before_it_copies_the_data() {
    let model = Model::deployed(3);
    deploy(&model, "web", &[]);
    let before = wait_for_login(&model, "web");
    let settled = model.settled(3, A_UNIT);
    model.handle(&["leader", &settled.primary.name]);
    model.settled(3, A_UNIT);
    let delay_copies = |seconds| {
        for unit in &settled.replicas {
            let command = ["CONFIG", "SET", "repl-diskless-sync-delay", seconds];
            model.server(unit.address).unwrap().call(&command).unwrap();
        }
    };
    delay_copies("600");
    kill(model.server_process(settled.primary.address));
    // A hook that waits for the copy ends only at its limit.
    let limit = valkey_operator::limits::RECONCILE_LIMIT * 9 / 10;
    model.wait_until("the application knows the next primary", limit, || {
        let now = given(&model, "web")?.endpoints;
        (now != before.endpoints).then_some(()).ok_or(now)
    });
    delay_copies("0");
    model.settled(3, A_UNIT);
}
