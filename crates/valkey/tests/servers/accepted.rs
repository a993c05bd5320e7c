//! A real server starts from the files for any options and users that the charm accepts, and has the data that it had.

use std::fs;

use proptest::{
    collection::vec, prelude::*, sample::select, strategy::ValueTree as _, test_runner::TestRunner,
};
use serde_json::{Map, Value, json};
use valkey::{
    configuration::{Options, StartFrom, client_user, declared_user, for_replay, server_users},
    server::ShutdownSave,
};

use testkit::{model::A_UNIT, valkey_cluster::Cluster};

const CASES: usize = 40;

fn options() -> impl Strategy<Value = Map<String, Value>> {
    let texts = |all: &'static str| select(all.split('|').map(Value::from).collect::<Vec<_>>());
    let numbers = |all: &[u64]| select(all.iter().copied().map(Value::from).collect::<Vec<_>>());
    let values = (
        texts("|0|16mb|1%|95%|3gb|4000tb"),
        texts("noeviction|allkeys-lru|allkeys-random|volatile-ttl"),
        texts("aof|rdb|none"),
        texts("|1mb|1gb|4000tb"),
        texts("debug|warning"),
        numbers(&[2, 5, 300]),
        numbers(&[10, 10_000, 1_000_000]),
        numbers(&[1, 2, 128]),
        numbers(&[2, 16, 10_000]),
    );
    values.prop_map(|(limit, policy, persistence, backlog, level, detection, clients, threads, databases)| {
        let all = json!({
            "maxmemory": limit, "maxmemory-policy": policy, "persistence": persistence, "repl-backlog-size": backlog,
            "log-level": level, "failure-detection-seconds": detection, "maxclients": clients, "io-threads": threads,
            "databases": databases,
        });
        all.as_object().unwrap().clone()
    })
}

/// Roles with patterns that overlap, repeat, come close to the charm's own names, or have any printable character.
fn users() -> impl Strategy<Value = Vec<(&'static str, Vec<String>)>> {
    let usual = select(vec![
        "*", "**", "cache:*", "cache:a*", "_*", "__*", "__s*", "?", "[a-", "allkeys",
    ]);
    let pattern = prop_oneof![3 => usual.prop_map(str::to_owned), 1 => "[!-~]{1,6}"];
    vec(
        (
            select(vec!["read-only", "read-write", "admin"]),
            vec(pattern, 1..4),
        ),
        12,
    )
}

#[tokio::test]
async fn a_server_starts_with_any_accepted_options_and_users_and_has_its_data() {
    let mut cluster = Cluster::empty();
    cluster.add_node();
    cluster.start_server(0, None);
    cluster.serving(0).await;
    let mut writes = redis::pipe();
    writes
        .set("owner", "zero")
        .cmd("SELECT")
        .arg(1)
        .cmd("MULTI")
        .rpush("list", "one")
        .cmd("EXEC");
    writes
        .exec_async(&mut cluster.connection(0).await)
        .await
        .unwrap();

    let memory = select(vec![None, Some(64_u64 << 20), Some(8 << 30), Some(1 << 40)]);
    let cases = (
        options(),
        users(),
        memory,
        select(vec![StartFrom::Log, StartFrom::Snapshot]),
    );
    let (mut runner, mut accepted) = (TestRunner::deterministic(), 0);
    let hashes = ["a".repeat(64)];
    for _ in 0..CASES {
        let (config, users, memory, from) = cases.new_tree(&mut runner).unwrap().current();
        println!("{config:?} {users:?} {memory:?} {from:?}");
        cluster
            .server(0)
            .await
            .shutdown(ShutdownSave::Save, A_UNIT)
            .await
            .unwrap();
        cluster.nodes[0].server_process = None;

        let mut lines = Vec::new();
        for (number, (role, keys)) in users.iter().enumerate() {
            lines.extend(declared_user(
                &format!("user-{number}"),
                &hashes,
                role,
                &keys.join(" "),
            ));
            lines.extend(client_user(
                &format!("relation-{number}"),
                &hashes,
                &keys[0],
            ));
        }
        accepted += lines.len();
        let mut settings = cluster.settings(0, None);
        settings.options = Options::from_config(&config).unwrap();
        (settings.memory_total_bytes, settings.start_from) = (memory, from);
        cluster.write_server(0, &settings);
        let file = server_users(&cluster.credentials, None) + &lines.join("\n") + "\n";
        fs::write(cluster.nodes[0].dir.join("users.acl"), for_replay(&file)).unwrap();
        cluster.run_server(0);
        cluster.serving(0).await;

        let mut reads = redis::pipe();
        reads
            .get("owner")
            .cmd("SELECT")
            .arg(1)
            .ignore()
            .lrange("list", 0, -1);
        let found: (Option<String>, Vec<String>) = reads
            .query_async(&mut cluster.connection(0).await)
            .await
            .unwrap();
        assert_eq!(found, (Some("zero".to_owned()), vec!["one".to_owned()]));
    }
    assert!(accepted > CASES * 8, "only {accepted} users were accepted");
}
