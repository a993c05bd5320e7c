//! Clients, configuration files and permissions with real processes.

use std::time::Duration;

use valkey::configuration::{Persistence, declared_user, is_declared, user_in};
use valkey::events::{SentinelEvent, SentinelEvents};
use valkey::lease::LeaseOutcome;
use valkey::limits::LEASE_KEY;
use valkey::sentinel::SentinelPeriod;
use valkey::server::ShutdownSave;
use valkey::server_info::RoleReply;
use valkey::{Endpoint, InternalUser, Password, Role, SentinelClient, ServerClient, ValkeyError};

use testkit::valkey_cluster::{Cluster, eventually};

#[tokio::test]
async fn servers_accept_the_configuration_and_report_their_state() {
    let cluster = Cluster::servers(2).await;
    let (primary, replica) = (cluster.server(0).await, cluster.server(1).await);

    let info = primary.info().await.unwrap();
    assert_eq!(
        (info.role, info.version),
        (Role::Primary, Some(cluster.version))
    );
    assert_eq!(info.replicas.len(), 1);
    assert_eq!(info.replicas[0].address, cluster.nodes[1].server);
    assert!(info.persistence.aof_enabled);
    let info = replica.info().await.unwrap();
    assert_eq!(info.follows(), Some(&cluster.nodes[0].server));
    assert!(info.is_synced_replica());
    assert_eq!(info.priority, Some(100));
    assert!(matches!(
        primary.role().await.unwrap(),
        RoleReply::Primary { .. }
    ));
    assert!(matches!(
        replica.role().await.unwrap(),
        RoleReply::Replica { .. }
    ));

    // The server reports the settings from its configuration file.
    let settings = cluster.settings(1, None);
    let names: Vec<&str> = settings.run_time().iter().map(|(name, _)| *name).collect();
    let current = replica.config_get(&names).await.unwrap();
    assert_eq!(settings.differing(&current), []);

    // Changed options are detected and can be applied.
    let mut changed = settings.clone();
    changed.options.max_clients = 500;
    changed.options.persistence = Persistence::Rdb;
    changed.options.backlog_bytes = Some(1 << 30);
    let differing = changed.differing(&current);
    assert_eq!(
        differing.iter().map(|(name, _)| *name).collect::<Vec<_>>(),
        [
            "appendonly",
            "save",
            "stop-writes-on-bgsave-error",
            "maxclients",
            "repl-backlog-size",
            "client-output-buffer-limit"
        ]
    );
    let texts: Vec<(&str, &str)> = differing.iter().map(|(n, v)| (*n, v.as_str())).collect();
    replica.config_set(&texts).await.unwrap();
    assert_eq!(
        changed.differing(&replica.config_get(&names).await.unwrap()),
        []
    );

    assert_eq!(
        primary.sentinel_rights_missing().await.unwrap(),
        Vec::<String>::new()
    );
    assert_eq!(primary.key_count().await.unwrap(), 0);
    primary.bgsave().await.unwrap();
    eventually(
        "a snapshot is complete",
        Duration::from_secs(20),
        || async {
            let info = primary.info().await.unwrap();
            (info.persistence.rdb_last_save_at_s > 0 && !info.persistence.rdb_in_progress)
                .then_some(())
        },
    )
    .await;
    replica
        .shutdown(ShutdownSave::Save, Duration::from_secs(12))
        .await
        .unwrap();
    assert!(cluster.try_server(1).await.is_none());
}

#[tokio::test]
async fn the_lease_has_one_holder_and_expires() {
    let cluster = Cluster::servers(2).await;
    let (primary, replica) = (cluster.server(0).await, cluster.server(1).await);
    let ttl = Duration::from_secs(30);
    let (a, b, c) = ("valkey/1", "valkey/2", "valkey/10");
    assert_eq!(primary.lease_holder().await.unwrap(), None);
    assert_eq!(
        primary.lease_take(a, ttl).await.unwrap(),
        LeaseOutcome::Taken
    );
    assert_eq!(
        primary.lease_renew(a, ttl).await.unwrap(),
        LeaseOutcome::Renewed
    );
    let LeaseOutcome::HeldBy(holder) = primary.lease_take(b, ttl).await.unwrap() else {
        panic!("two holders");
    };
    assert_eq!(holder.token, a);
    assert!((1..=30_000).contains(&holder.ttl_ms));
    assert!(
        primary
            .lease_confirm(a, ttl, 1, Duration::from_secs(2))
            .await
            .unwrap()
    );
    assert!(
        !primary
            .lease_confirm(a, ttl, 2, Duration::from_millis(50))
            .await
            .unwrap()
    );
    assert!(
        !primary
            .lease_confirm(b, ttl, 1, Duration::from_millis(50))
            .await
            .unwrap()
    );
    assert_eq!(replica.lease_holder().await.unwrap().unwrap().token, a);
    assert!(matches!(
        replica.lease_take(a, ttl).await,
        Err(ValkeyError::ReadOnly { .. })
    ));
    assert!(!primary.lease_release(b).await.unwrap());
    assert!(primary.lease_release(a).await.unwrap());
    assert!(
        primary
            .lease_take(b, Duration::from_millis(50))
            .await
            .unwrap()
            .is_mine()
    );
    eventually("the lease expires", Duration::from_secs(20), || async {
        primary
            .lease_holder()
            .await
            .unwrap()
            .is_none()
            .then_some(())
    })
    .await;

    // The lease can be acquired when the memory is full, but not when a replica is missing.
    primary.config_set(&[("maxmemory", "1")]).await.unwrap();
    assert!(primary.lease_take(c, ttl).await.unwrap().is_mine());
    primary
        .config_set(&[("maxmemory", "0"), ("min-replicas-to-write", "2")])
        .await
        .unwrap();
    assert!(matches!(
        primary.lease_take(c, ttl).await,
        Err(ValkeyError::NoReplicas { .. })
    ));
}

/// Clients with write access to all keys can write the key of the lease.
#[tokio::test]
async fn an_invalid_lease_is_ignored_and_replaced() {
    let cluster = Cluster::servers(1).await;
    let primary = cluster.server(0).await;
    let ttl = Duration::from_secs(30);
    let (me, other) = ("valkey/1", "valkey/2");
    let client = cluster.connection(0).await;
    let write = async |script: &str| {
        let mut eval = redis::cmd("EVAL");
        eval.arg(script).arg(1).arg(LEASE_KEY);
        let mut client = client.clone();
        eval.query_async::<()>(&mut client).await.unwrap();
    };
    let ours = |value: &str| {
        let text = "redis.call('SET', KEYS[1], VALUE, 'PX', 30000)";
        text.replace("VALUE", value)
    };
    for (what, written) in [
        (
            "no time to live",
            "redis.call('SET', KEYS[1], 'valkey/2')".to_owned(),
        ),
        (
            "a time to live of one day",
            "redis.call('SET', KEYS[1], 'valkey/2', 'EX', 86400)".to_owned(),
        ),
        ("control characters", ours("'\\27[31mvalkey/2\\n'")),
        ("invalid UTF-8", ours("'valkey/\\255'")),
        ("nothing", ours("''")),
        ("a large text", ours("string.rep('valkey/2', 100000)")),
        (
            "a list",
            "redis.call('RPUSH', KEYS[1], 'valkey/2')".to_owned(),
        ),
        (
            "a hash",
            "redis.call('HSET', KEYS[1], 'valkey/2', 1)".to_owned(),
        ),
        (
            "a list with a valid time to live",
            "redis.call('RPUSH', KEYS[1], 'a') redis.call('PEXPIRE', KEYS[1], 30000)".to_owned(),
        ),
    ] {
        write(&written).await;
        assert_eq!(primary.lease_holder().await.unwrap(), None, "{what}");
        assert!(!primary.lease_release(me).await.unwrap(), "{what}");
        assert_eq!(
            primary.lease_take(me, ttl).await.unwrap(),
            LeaseOutcome::Taken,
            "{what}"
        );
        assert_eq!(
            primary.lease_renew(me, ttl).await.unwrap(),
            LeaseOutcome::Renewed,
            "{what}"
        );
        assert!(primary.lease_release(me).await.unwrap(), "{what}");
    }
    // A lease that the previous version wrote is valid.
    write(&ours("'valkey/2'")).await;
    let holder = primary.lease_holder().await.unwrap().unwrap();
    assert_eq!(holder.token, other);
    assert!(!primary.lease_take(me, ttl).await.unwrap().is_mine());
}

#[tokio::test]
async fn each_kind_of_failure_has_its_own_error() {
    let mut cluster = Cluster::servers(1).await;
    let endpoint = cluster.nodes[0].server.clone();
    let user = InternalUser::CharmedOperator;
    let wrong = ServerClient::connect(&endpoint, user, &Password::new("wrong").unwrap()).await;
    assert!(matches!(wrong.err(), Some(ValkeyError::Auth { .. })));
    let nobody = Endpoint::new(endpoint.host(), 1).unwrap();
    let password = cluster.credentials.password(user).clone();
    let dead = ServerClient::connect(&nobody, user, &password).await;
    assert!(matches!(dead.err(), Some(ValkeyError::Unreachable { .. })));
    let stats = cluster
        .credentials
        .password(InternalUser::CharmedStats)
        .clone();
    let stats = ServerClient::connect(&endpoint, InternalUser::CharmedStats, &stats)
        .await
        .unwrap();
    stats.info().await.unwrap();
    let denied = stats.config_get(&["primaryauth"]).await;
    assert!(
        matches!(denied, Err(ValkeyError::NoPermission { .. })),
        "{denied:?}"
    );
    let server = cluster.server(0).await;
    let refused = server.config_set(&[("maxclients", "none")]).await;
    assert!(
        matches!(refused, Err(ValkeyError::Refused { .. })),
        "{refused:?}"
    );
    let target = Endpoint::new(endpoint.host(), 2).unwrap();
    let refused = server
        .failover_to(&target, Duration::from_secs(1))
        .await
        .unwrap_err();
    assert!(refused.refusal().is_some(), "{refused}");
    server.failover_abort().await.unwrap();

    cluster.nodes[0]
        .server_process
        .as_ref()
        .unwrap()
        .signal("STOP");
    let frozen = server.ping().await;
    assert!(
        matches!(frozen, Err(ValkeyError::Timeout { .. })),
        "{frozen:?}"
    );
    let frozen = ServerClient::connect(&endpoint, user, &password).await;
    assert!(matches!(
        frozen.err(),
        Some(ValkeyError::Unreachable { .. })
    ));
    cluster.nodes[0].server_process.as_mut().unwrap().kill();
}

#[tokio::test]
async fn sentinels_report_their_view_and_announce_a_failover() {
    let mut cluster = Cluster::start(3).await;
    let sentinel = cluster.sentinel(1).await;
    let view = sentinel.primary().await.unwrap().unwrap();
    assert_eq!(view.address, cluster.nodes[0].server);
    assert_eq!(
        (view.quorum, view.other_sentinels, view.replicas),
        (2, 2, 2)
    );
    assert_eq!(
        (view.down_after_ms, view.failover_timeout_ms),
        (1000, 10_000)
    );
    assert!(!view.flags.is_down());
    assert_eq!(
        sentinel.primary_address().await.unwrap().unwrap(),
        view.address
    );
    assert!(sentinel.ckquorum().await.unwrap().is_ok());
    assert_eq!(sentinel.myid().await.unwrap().len(), 40);
    assert!(!sentinel.is_tilted().await.unwrap());
    assert_eq!(sentinel.known_epoch(&view).await.unwrap(), 0);
    sentinel.set_quorum(3).await.unwrap();
    assert_eq!(sentinel.primary().await.unwrap().unwrap().quorum, 3);
    sentinel.set_quorum(2).await.unwrap();
    sentinel
        .set_period(SentinelPeriod::Info, Duration::from_secs(1))
        .await
        .unwrap();

    let user = InternalUser::CharmedSentinelOperator;
    let password = cluster.credentials.password(user).clone();
    let mut events = SentinelEvents::subscribe(&cluster.nodes[1].sentinel, user, &password)
        .await
        .unwrap();
    assert!(events.is_alive().await);
    cluster.nodes[0].server_process.as_mut().unwrap().kill();
    let to = tokio::time::timeout(Duration::from_secs(60), async {
        loop {
            let event = events.next().await.expect("the subscription is open");
            if let SentinelEvent::SwitchPrimary { from, to } = event {
                assert_eq!(from, cluster.nodes[0].server);
                break to;
            }
        }
    })
    .await
    .expect("a failover is announced");
    assert!(cluster.nodes[1..].iter().any(|node| node.server == to));

    sentinel.remove().await.unwrap();
    sentinel.remove().await.unwrap();
    assert_eq!(sentinel.primary().await.unwrap(), None);
    assert_eq!(sentinel.primary_address().await.unwrap(), None);
    assert_eq!(sentinel.replicas().await.unwrap(), []);
    sentinel.shutdown().await.unwrap();
    let gone = SentinelClient::connect(&cluster.nodes[1].sentinel, user, &password).await;
    assert!(matches!(gone.err(), Some(ValkeyError::Unreachable { .. })));
    // Events from before the shutdown are still delivered. Then the stream ends.
    let ended = async { while events.next().await.is_some() {} };
    tokio::time::timeout(Duration::from_secs(5), ended)
        .await
        .expect("the stream ends");
}

#[tokio::test]
async fn declared_users_have_the_rights_of_their_role_and_keep_their_mark() {
    const DATA: [&str; 5] = ["GET a:1", "SCAN 0", "EVAL x 0", "SUBSCRIBE a:1", "INFO"];
    const WRITES: [&str; 4] = ["SET a:1 x", "DEL a:1", "PUBLISH a:1 x", "SCRIPT LOAD x"];
    const ALL_KEYS: [&str; 4] = ["FLUSHALL", "KEYS *", "SET b x", "FUNCTION FLUSH"];
    const INSIGHT: [&str; 4] = [
        "SLOWLOG GET",
        "LATENCY LATEST",
        "MEMORY STATS",
        "SCRIPT KILL",
    ];
    // These would break replication, the failover or the charm's own users, or reveal internal passwords.
    const NEVER: [&str; 26] = [
        "REPLICAOF NO ONE",
        "FAILOVER",
        "SHUTDOWN",
        "ACL SETUSER x",
        "ACL LIST",
        "CONFIG SET a b",
        "CONFIG GET *",
        "MODULE LOAD x",
        "DEBUG SLEEP 1",
        "MONITOR",
        "SAVE",
        "BGSAVE",
        "BGREWRITEAOF",
        "CLIENT KILL x",
        "CLIENT PAUSE 1",
        "CLIENT UNPAUSE",
        "PSYNC a 1",
        "REPLCONF a",
        "CLUSTER RESET",
        "SWAPDB 0 1",
        "MIGRATE a 1 a 0 1",
        "SET __valkey-operator__:leave-lease x",
        "DEL __valkey-operator__:leave-lease",
        "PUBLISH __sentinel__:hello x",
        "SPUBLISH __sentinel__:hello x",
        "CONFIG REWRITE",
    ];
    let cluster = Cluster::servers(1).await;
    let server = cluster.server(0).await;
    let mut client = cluster.connection(0).await;
    let hash = [Password::new("secret").unwrap().sha256_hex()];
    for (name, role, keys, allowed) in [
        ("viewer", "read-only", "*", &[&DATA[..], &["KEYS *"]][..]),
        ("part", "read-only", "a:* c:*", &[&DATA[..]][..]),
        (
            "shop",
            "read-write",
            "a:* c:*",
            &[&DATA[..], &WRITES, &["SET c:1 x"]][..],
        ),
        (
            "full",
            "read-write",
            "*",
            &[&DATA[..], &WRITES, &ALL_KEYS][..],
        ),
        (
            "default",
            "admin",
            "*",
            &[&DATA[..], &WRITES, &ALL_KEYS, &INSIGHT][..],
        ),
    ] {
        let line = declared_user(name, &hash, role, keys).unwrap();
        server.set_users(&line).await.unwrap();
        let listed = server.acl_list().await.unwrap();
        let listed = listed.lines().find(|line| user_in(line) == name);
        assert!(listed.is_some_and(is_declared), "{name}: {listed:?}");
        let allowed = allowed.concat();
        for command in [&DATA[..], &WRITES, &ALL_KEYS, &INSIGHT, &NEVER].concat() {
            let mut dry = redis::cmd("ACL");
            dry.arg("DRYRUN").arg(name);
            dry.arg(command.split(' ').collect::<Vec<_>>());
            let answer: String = dry.query_async(&mut client).await.unwrap();
            let expected = allowed.contains(&command);
            assert_eq!(answer == "OK", expected, "{name}: {command}: {answer}");
        }
    }
}
