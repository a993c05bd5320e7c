//! Further settings of the servers, and a cache without the write fence.

use testkit::{
    hooks::{notes, says, server_processes},
    model::{A_UNIT, Model, call},
    oracles::setting,
};

fn all_have(model: &Model, expected: &[(&str, &str)]) {
    model.wait_until(
        &format!("all servers have {expected:?}"),
        A_UNIT * 2,
        || {
            for unit in model.units() {
                let mut server = model.server(unit.address).map_err(|it| it.to_string())?;
                for (name, value) in expected {
                    let found = server
                        .call(&["CONFIG", "GET", name])
                        .ok()
                        .and_then(|it| it.field(name));
                    if !found.as_ref().is_some_and(|found| {
                        found.ends_with(value) && found.is_empty() == value.is_empty()
                    }) {
                        return Err(format!("{}: {name} is {found:?}", unit.name));
                    }
                }
            }
            Ok(())
        },
    );
}

#[test]
fn settings_reach_all_units_outlast_restarts_and_are_reset() {
    let model = Model::deployed(2);
    let primary = model.settled(2, A_UNIT).primary;
    let processes = server_processes(&model);
    let lines = "slowlog-max-len 7; save 60 5\nclient-output-buffer-limit pubsub 64mb 0 0";
    let given = [
        ("slowlog-max-len", "7"),
        ("save", "60 5"),
        ("client-output-buffer-limit", "pubsub 67108864 0 0"),
        ("notify-keyspace-events", "xE"),
        ("appendfsync", "always"),
    ];
    model.configure(&[
        ("server-settings", lines),
        ("notify-keyspace-events", "Ex"),
        ("aof-appendfsync", "always"),
    ]);
    all_have(&model, &given);
    assert_eq!(server_processes(&model), processes);

    model.configure(&[("server-settings", "replica-priority 0")]);
    says(
        &model,
        &primary.name,
        &["replica-priority", "the charm owns"],
    );
    all_have(&model, &given);

    // A setting that needs a restart shows that the others are in the file, too.
    model.configure(&[("server-settings", &format!("{lines}; tcp-backlog 600"))]);
    all_have(&model, &[("tcp-backlog", "600")]);
    let primary = model.settled(2, A_UNIT * 2).primary;
    all_have(&model, &given);

    call(&model, &primary, &["CONFIG", "SET", "hz", "20"]);
    model.configure(&[
        ("server-settings", "tcp-backlog 600"),
        ("notify-keyspace-events", ""),
        ("aof-appendfsync", ""),
    ]);
    let defaults = [
        ("slowlog-max-len", "128"),
        ("save", "3600 1"),
        ("client-output-buffer-limit", "pubsub 33554432 8388608 60"),
        ("notify-keyspace-events", ""),
        ("appendfsync", "everysec"),
    ];
    all_have(&model, &defaults);
    notes(&model, &primary.name, "next start: hz");
    assert_eq!(setting(&model, &primary, "hz").unwrap(), "20");
}

#[test]
fn a_cache_accepts_writes_while_all_replicas_are_down() {
    let model = Model::deployed(3);
    let settled = model.settled(3, A_UNIT);
    let writes = |expected: bool| {
        model.wait_until(
            &format!("the primary accepts writes: {expected}"),
            A_UNIT,
            || {
                let reply = model
                    .server(settled.primary.address)
                    .and_then(|mut it| it.call(&["SET", "page", "1"]))
                    .map_err(|it| it.to_string())?;
                (reply.refusal().is_none() == expected)
                    .then_some(())
                    .ok_or(reply.to_string())
            },
        );
    };
    for replica in &settled.replicas {
        model.handle(&["kill", &replica.name]);
    }
    writes(false);
    model.configure(&[("write-fence", "false")]);
    writes(true);
    for replica in &settled.replicas {
        model.handle(&["reboot", &replica.name]);
    }
    all_have(&model, &[("min-replicas-to-write", "0")]);
    model.configure(&[("write-fence", "true")]);
    let settled = model.settled(3, A_UNIT * 2);
    assert_eq!(
        call(&model, &settled.primary, &["GET", "page"])
            .text()
            .as_deref(),
        Some("1")
    );
}
