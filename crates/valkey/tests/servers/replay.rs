//! A server that starts from its append-only file.

use std::{fs, time::Duration};

use valkey::configuration::{for_replay, server_users};

use testkit::{
    programs::newest_valkey,
    valkey_cluster::{Cluster, eventually, server_program},
};

/// While it loads, a server answers after every 1,024 commands. These last for all requests of the test.
const TRANSACTIONS: u64 = 10_000;

#[tokio::test]
async fn transactions_are_replayed_even_if_users_change_meanwhile() {
    for program in [server_program(), newest_valkey()] {
        let mut cluster = Cluster::empty_of(program);
        cluster.add_node();
        cluster.start_server(0, None);
        cluster.serving(0).await;
        let mut writes = redis::pipe();
        for key in 0..TRANSACTIONS {
            writes.cmd("MULTI").set(key, "").set(key, key).cmd("EXEC");
        }
        // Otherwise a busy disk delays the writing of the log.
        let client = cluster.server(0).await;
        client.config_set(&[("appendfsync", "no")]).await.unwrap();
        writes
            .exec_async(&mut cluster.connection(0).await)
            .await
            .unwrap();
        cluster.nodes[0].server_process = None;

        let users = server_users(&cluster.credentials, None);
        let directory = &cluster.nodes[0].dir;
        fs::write(directory.join("users.acl"), for_replay(&users)).unwrap();
        let file = directory.join("valkey.conf");
        fs::write(
            &file,
            fs::read_to_string(&file).unwrap() + "key-load-delay 100\n",
        )
        .unwrap();
        cluster.run_server(0);
        let client = eventually("the server answers", Duration::from_secs(20), || {
            cluster.try_server(0)
        })
        .await;
        client.set_users(&users).await.unwrap();
        assert!(
            client.info().await.unwrap().loading.is_some(),
            "it loaded too fast for this test"
        );
        client.config_set(&[("key-load-delay", "0")]).await.unwrap();
        cluster.serving(0).await;
        assert_eq!(
            client.key_count().await.unwrap(),
            TRANSACTIONS,
            "{}",
            cluster.version
        );
    }
}
