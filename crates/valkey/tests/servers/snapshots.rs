//! Snapshots: received from a server, cut into values, and restored into a primary.

use std::{path::PathBuf, time::Duration};

use bytes::Bytes;
use futures::{TryStreamExt as _, stream};
use redis::{Value, cmd};

use testkit::valkey_cluster::{Cluster, eventually, server_program};
use valkey::{
    Version,
    configuration::{ServerSettings, StartFrom, user_in},
    import::{DataClient, Import, ImportError, InPlace, Restore, Stage, access},
    rdb::{Reader, Summary},
    snapshot,
};

/// Every type in its small form, and with the given number of elements.
const EVERY_TYPE: &str = "
for _, n in ipairs({3, tonumber(ARGV[1])}) do
  for i = 1, n do
    redis.call('RPUSH', 'list' .. n, i, 'x\\0' .. i)
    redis.call('SADD', 'set' .. n, 'm' .. i)
    redis.call('SADD', 'numbers' .. n, i)
    redis.call('HSET', 'hash' .. n, i, 'v' .. i)
    redis.call('ZADD', 'sorted' .. n, i / 7, i, '-inf', 'low')
    redis.call('XADD', 'stream' .. n, i, 'f', i)
    redis.pcall('HSETEX', 'fields' .. n, 'PXAT', '4000000000123', 'FIELDS', 1, i, i)
  end
  redis.call('XGROUP', 'CREATE', 'stream' .. n, 'group', 0)
  redis.call('XREADGROUP', 'GROUP', 'group', 'reader', 'COUNT', 2, 'STREAMS', 'stream' .. n, '>')
  redis.call('PEXPIREAT', 'hash' .. n, '4000000000123')
end
redis.call('SELECT', 5)
for _, key in ipairs({'', '-7', '300', '-70000', string.rep('long name ', 40), '\\255\\r\\n'}) do redis.call('SET', key, key) end
redis.call('PFADD', 'count', 'a', 'b')";

const LIBRARY: &str =
    "#!lua name=library\nredis.register_function('answer', function() return 42 end)";

async fn call(cluster: &Cluster, words: &[&str]) -> Value {
    let mut connection = cluster.connection(0).await;
    connection.set_response_timeout(Duration::from_secs(60));
    cmd(words[0])
        .arg(&words[1..])
        .query_async(&mut connection)
        .await
        .unwrap()
}

async fn with_data(program: PathBuf, elements: &str) -> Cluster {
    let mut cluster = Cluster::empty_of(program);
    cluster.add_node();
    let file = cluster.write_server(0, &cluster.settings(0, None));
    std::fs::write(
        &file,
        std::fs::read_to_string(&file).unwrap() + "enable-debug-command yes\n",
    )
    .unwrap();
    cluster.run_server(0);
    cluster.serving(0).await;
    call(&cluster, &["EVAL", EVERY_TYPE, "0", elements]).await;
    call(&cluster, &["FUNCTION", "LOAD", LIBRARY]).await;
    cluster
}

fn reader(bytes: &[u8]) -> Reader<'_> {
    Reader::new(stream::iter(
        bytes.chunks(61).map(|it| Ok(Bytes::copy_from_slice(it))),
    ))
}

async fn take(cluster: &Cluster) -> (Vec<u8>, Summary) {
    let chunks = snapshot::receive(&cluster.nodes[0].server, &cluster.credentials)
        .await
        .unwrap();
    let bytes = chunks.try_collect::<Vec<_>>().await.unwrap().concat();
    let mut reader = reader(&bytes);
    reader.check().await.unwrap();
    (bytes.clone(), reader.summary)
}

async fn target(cluster: &Cluster) -> DataClient {
    DataClient::of_server(&cluster.server(0).await)
}

#[tokio::test]
async fn every_type_comes_back_exactly() {
    for program in [server_program(), testkit::programs::newest_valkey()] {
        let cluster = with_data(program, "12000").await;
        let is_9 = cluster.version >= Version::new(9, 0, 0);
        let state = async || {
            let mut questions = vec![
                "DEBUG DIGEST",
                "PEXPIRETIME hash3",
                "PEXPIRETIME hash12000",
                "XPENDING stream3 group",
                "FUNCTION DUMP",
            ];
            questions.extend(is_9.then_some("HPEXPIRETIME fields12000 FIELDS 8 1 2 3 4 5 6 7 8"));
            let mut answers = Vec::new();
            for question in questions {
                answers.push(call(&cluster, &question.split(' ').collect::<Vec<_>>()).await);
            }
            answers
        };
        let before = state().await;
        let server = cluster.server(0).await;
        server
            .lease_take("valkey/1", Duration::from_secs(30))
            .await
            .unwrap();
        let (bytes, content) = take(&cluster).await;
        assert_eq!(
            content.keys,
            [(0, if is_9 { 14 } else { 12 }), (5, 7)].into()
        );

        let change = "redis.call('FLUSHALL') redis.call('SET', 'a', 1) redis.call('COPY', 'a', 'a', 'DB', 15)";
        call(&cluster, &["EVAL", change, "0"]).await;
        call(&cluster, &["FUNCTION", "FLUSH"]).await;
        call(
            &cluster,
            &["ACL", "SETUSER", "queue", "on", "nopass", "~*", "+@all"],
        )
        .await;
        let mut queue = cluster.connection(0).await;
        redis::pipe()
            .cmd("AUTH")
            .arg("queue")
            .arg("-")
            .cmd("SELECT")
            .arg(14)
            .exec_async(&mut queue)
            .await
            .unwrap();
        let target = target(&cluster).await;
        let mut restore = Restore::prepare(&target, &content, 16, u64::MAX)
            .await
            .unwrap();
        restore.copy(reader(&bytes)).await.unwrap();
        assert_eq!(
            take(&cluster).await.1.keys,
            [(0, 1), (15, 1)].into(),
            "a backup ignores the copy"
        );
        // Its database was empty, but must not have been taken for the copy.
        cmd("RPUSH")
            .arg("jobs")
            .arg(1)
            .exec_async(&mut queue)
            .await
            .unwrap();
        server
            .lease_take("valkey/2", Duration::from_secs(30))
            .await
            .unwrap();
        restore.switch().await.unwrap();
        assert!(
            server.lease_release("valkey/2").await.unwrap(),
            "the lease has stayed"
        );
        assert_eq!(state().await, before);
    }
}

#[tokio::test]
async fn what_has_expired_since_the_backup_does_not_come_back() {
    let cluster = with_data(testkit::programs::newest_valkey(), "4").await;
    let before = call(&cluster, &["DEBUG", "DIGEST"]).await;
    let brief = "for i = 1, 12000 do
          redis.call('SADD', 'brief', i)
          redis.call('HSETEX', 'brief fields', 'PX', 3000, 'FIELDS', 1, i, i)
        end
        redis.call('PEXPIRE', 'brief', 3000)
        redis.call('SET', 'brief text', 1, 'PX', 3000)";
    call(&cluster, &["DEBUG", "SET-ACTIVE-EXPIRE", "0"]).await;
    call(&cluster, &["EVAL", brief, "0"]).await;
    let (bytes, content) = take(&cluster).await;
    assert_eq!(content.keys[&0], 17);
    call(&cluster, &["DEBUG", "SET-ACTIVE-EXPIRE", "1"]).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let target = target(&cluster).await;
    let mut restore = Restore::prepare(&target, &content, 16, u64::MAX)
        .await
        .unwrap();
    restore.copy(reader(&bytes)).await.unwrap();
    assert!(restore.keys().await.unwrap() < content.keys.values().sum::<u64>() - 1);
    restore.switch().await.unwrap();
    eventually(
        "only the rest is there",
        Duration::from_secs(20),
        || async { (call(&cluster, &["DEBUG", "DIGEST"]).await == before).then_some(()) },
    )
    .await;
}

#[tokio::test]
async fn no_damage_goes_unnoticed() {
    let (bytes, _) = take(&with_data(server_program(), "4").await).await;
    for at in 0..bytes.len() {
        assert!(reader(&bytes[..at]).check().await.is_err(), "cut at {at}");
        for bits in [0x01, 0x80, 0xc3] {
            let mut damaged = bytes.clone();
            damaged[at] ^= bits;
            let error = reader(&damaged).check().await.unwrap_err().to_string();
            assert!(error.contains("is damaged"), "{at}: {error}");
        }
    }
}

#[tokio::test]
async fn what_a_server_loads_is_read_with_the_same_keys() {
    let mut cluster = with_data(server_program(), "4").await;
    let (bytes, _) = take(&cluster).await;
    let (body, mark) = (&bytes[..bytes.len() - 8], [b'a'; 40]);
    for (what, file) in [
        ("the end mark of a transfer", [&bytes[..], &mark].concat()),
        ("anything after the end", [&bytes[..], b"\n"].concat()),
        ("no checksum", [body, &[0; 8]].concat()),
        (
            "no checksum, and the end mark",
            [body, &[0; 8], &mark].concat(),
        ),
        (
            "a format before checksums",
            b"REDIS0004\xfe\x00\x00\x01a\x01b\xff".to_vec(),
        ),
        (
            "an empty set",
            b"REDIS0004\xfe\x00\x02\x01s\x00\x00\x01a\x01b\xff".to_vec(),
        ),
    ] {
        cluster.nodes[0].server_process = None;
        let data = cluster.settings(0, None).data_dir;
        std::fs::write(data.join("dump.rdb"), &file).unwrap();
        let settings = ServerSettings {
            start_from: StartFrom::Snapshot,
            ..cluster.settings(0, None)
        };
        cluster.start_server_with(0, &settings);
        cluster.serving(0).await;
        let target = target(&cluster).await;
        let loaded = target.content().await.unwrap();
        let mut checked = reader(&file);
        checked.check().await.expect(what);
        assert_eq!(checked.summary.keys, loaded.keys, "{what}");
        let mut restore = Restore::prepare(&target, &checked.summary, 16, u64::MAX)
            .await
            .unwrap();
        restore.copy(reader(&file)).await.expect(what);
        assert_eq!(restore.keys().await.unwrap(), loaded.total(), "{what}");
    }
}

/// Sets so many keys to 4 kB that compression all but removes.
async fn fill(cluster: &Cluster, keys: &str) {
    let script = "for i = 1, ARGV[1] do redis.call('SET', i, string.rep('x', 4000)) end";
    call(cluster, &["EVAL", script, "0", keys]).await;
}

#[tokio::test]
async fn no_copy_makes_the_primary_evict_a_key() {
    let (other, cluster) = (
        with_data(server_program(), "4").await,
        with_data(server_program(), "4").await,
    );
    fill(&other, "3000").await;
    fill(&cluster, "2000").await;
    let (bytes, content) = take(&other).await;
    call(
        &cluster,
        &[
            "CONFIG",
            "SET",
            "maxmemory",
            "16000000",
            "maxmemory-policy",
            "allkeys-lru",
        ],
    )
    .await;
    let before = call(&cluster, &["DEBUG", "DIGEST"]).await;
    let (source, target, limit) = (target(&other).await, target(&cluster).await, 15_200_000);
    let from = source.facts().await.unwrap();
    let import = Import::begin_within(&source, &target, &from, 16, limit)
        .await
        .unwrap();
    assert!(matches!(
        import.copy(async |_| {}).await,
        Err(ImportError::NoMemory)
    ));
    let mut restore = Restore::prepare(&target, &content, 16, limit)
        .await
        .unwrap();
    assert!(matches!(
        restore.copy(reader(&bytes)).await,
        Err(ImportError::NoMemory)
    ));
    target.clear_remains().await.unwrap();
    assert_eq!(call(&cluster, &["DEBUG", "DIGEST"]).await, before);

    // Clients can still cause an eviction. Nobody knows whose keys it took.
    call(&cluster, &["CONFIG", "SET", "maxmemory", "0"]).await;
    let import = Import::begin(&source, &target, &from, 16).await.unwrap();
    assert_eq!(import.copy(async |_| {}).await.unwrap(), from.total());
    for setting in [
        ["maxmemory-policy", "volatile-lru"],
        ["maxmemory", "1"],
        ["maxmemory", "0"],
    ] {
        call(&cluster, &["CONFIG", "SET", setting[0], setting[1]]).await;
    }
    let error = import.switch().await.unwrap_err().to_string();
    assert!(error.contains("evicted keys"), "{error}");
}

#[tokio::test]
async fn data_that_is_restored_in_place_says_how_complete_it_is() {
    for program in [server_program(), testkit::programs::newest_valkey()] {
        let cluster = with_data(program, "6000").await;
        let (bytes, content) = take(&cluster).await;
        let before = call(&cluster, &["DEBUG", "DIGEST"]).await;
        let server = cluster.server(0).await;
        call(
            &cluster,
            &[
                "EVAL",
                "redis.call('SELECT', 9) redis.call('SET', 'later', 1)",
                "0",
            ],
        )
        .await;
        server
            .lease_take("valkey/1", Duration::from_secs(60))
            .await
            .unwrap();
        let [first, second, third] = [
            target(&cluster).await,
            target(&cluster).await,
            target(&cluster).await,
        ];

        let claim = InPlace::claim(&first, false).await.unwrap();
        let load = claim.load("previous", &content, Some(reader(&bytes)), u64::MAX);
        assert!(
            load.await.is_err(),
            "nobody has asked to shut the clients out"
        );
        call(&cluster, &["CONFIG", "SET", "maxmemory", "1"]).await;
        assert_eq!(
            [claim.close().await.unwrap(), claim.close().await.unwrap()],
            [false, true]
        );
        call(&cluster, &["CONFIG", "SET", "maxmemory", "0"]).await;
        assert_eq!(server.restore_stage().await.unwrap(), Some(Stage::Closed));
        let cut = Some(reader(&bytes[..bytes.len() / 2]));
        assert!(
            claim
                .load("previous", &content, cut, u64::MAX)
                .await
                .is_err()
        );
        let partial = Some(Stage::Partial("previous".to_owned()));
        assert_eq!(server.restore_stage().await.unwrap(), partial);
        assert!(take(&cluster).await.1.is_partial && second.content().await.unwrap().incomplete);
        assert!(InPlace::take_over(&second).await.unwrap().is_none());
        assert!(matches!(
            InPlace::claim(&second, false).await,
            Err(ImportError::Unfinished)
        ));
        assert!(matches!(
            InPlace::claim(&second, true).await,
            Err(ImportError::Busy)
        ));

        drop(first);
        let undo = eventually("it is taken over", Duration::from_secs(10), || async {
            InPlace::take_over(&second).await.unwrap()
        })
        .await;
        let claim = InPlace::claim(&third, true).await.unwrap();
        assert!(undo.complete().await.is_err(), "a new restore has ended it");
        claim
            .load("previous", &content, Some(reader(&bytes)), u64::MAX)
            .await
            .unwrap();
        assert_eq!(third.content().await.unwrap().keys, content.keys);
        claim.complete().await.unwrap();
        claim.open().await.unwrap();
        assert!(server.lease_release("valkey/1").await.unwrap());
        assert_eq!(call(&cluster, &["DEBUG", "DIGEST"]).await, before);
    }
}

#[tokio::test]
async fn users_who_were_shut_out_get_exactly_their_rights_back() {
    for program in [server_program(), testkit::programs::newest_valkey()] {
        let cluster = with_data(program, "4").await;
        let server = cluster.server(0).await;
        let users = "user all on nopass ~* &* +@all\nuser some on nopass %R~a* +get (~b* +set)";
        server.set_users(users).await.unwrap();
        let before = server.acl_list().await.unwrap();
        let mut client = cluster.connection(0).await;
        cmd("AUTH")
            .arg(&["all", "-"])
            .exec_async(&mut client)
            .await
            .unwrap();
        let open = access::with_access(&before);
        let names: Vec<&str> = open.iter().map(|line| user_in(line)).collect();
        assert_eq!(names, ["all", "default", "some"]);
        server.shut_out(&names).await.unwrap();
        assert!(server.is_closed().await.unwrap());
        for command in [
            "GET a",
            "SET a 1",
            "FLUSHALL",
            "DBSIZE",
            "SWAPDB 0 1",
            "FUNCTION FLUSH",
            "EVAL return 0",
        ] {
            let words: Vec<&str> = command.split(' ').collect();
            let error = cmd(words[0])
                .arg(&words[1..])
                .exec_async(&mut client)
                .await
                .unwrap_err();
            assert_eq!(error.code(), Some("NOPERM"), "{command}");
        }
        cmd("PING").exec_async(&mut client).await.unwrap();
        let closed = server.acl_list().await.unwrap();
        for (now, before) in closed
            .lines()
            .filter(|it| access::was_shut_out(it))
            .zip(open)
        {
            server
                .set_users(&access::with_rights_of(now, before))
                .await
                .unwrap();
        }
        server.delete_user(access::FLAG_USER).await.unwrap();
        let rights = |users: &str| users.replace(" sanitize-payload", "");
        assert_eq!(rights(&server.acl_list().await.unwrap()), rights(&before));
    }
}

#[tokio::test]
async fn a_copy_that_may_be_incomplete_never_replaces_the_data() {
    let cluster = with_data(server_program(), "4").await;
    let (bytes, content) = take(&cluster).await;
    call(&cluster, &["SET", "later", "1"]).await;
    let before = call(&cluster, &["DEBUG", "DIGEST"]).await;
    let (first, second) = (target(&cluster).await, target(&cluster).await);
    for (disturbance, memory, expected) in [
        (
            &[
                "EVAL",
                "redis.call('SELECT', 15) redis.call('FLUSHDB')",
                "0",
            ][..],
            u64::MAX,
            "a client deleted the copy",
        ),
        (
            &["DEBUG", "CHANGE-REPL-ID"],
            u64::MAX,
            "the primary changed",
        ),
        (&["PING"], 1000, "ran out of memory"),
    ] {
        let mut restore = Restore::prepare(&first, &content, 16, memory)
            .await
            .unwrap();
        let copied = restore.copy(reader(&bytes)).await;
        assert_eq!(copied.is_ok(), memory == u64::MAX);
        assert!(matches!(
            second.clear_remains().await,
            Err(ImportError::Busy)
        ));
        assert!(matches!(
            Restore::prepare(&second, &content, 16, memory).await,
            Err(ImportError::Busy)
        ));
        call(&cluster, disturbance).await;
        let error = restore.switch().await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    drop(first);
    eventually("the copy is deleted", Duration::from_secs(10), || async {
        second.clear_remains().await.ok()
    })
    .await;
    assert_eq!(call(&cluster, &["DEBUG", "DIGEST"]).await, before);
}

#[tokio::test]
async fn sentinel_does_not_take_a_backup_for_a_replica() {
    for program in [server_program(), testkit::programs::newest_valkey()] {
        let mut cluster = with_data(program, "5000").await;
        call(&cluster, &["CONFIG", "SET", "rdb-key-save-delay", "900000"]).await;
        let _slow = snapshot::receive(&cluster.nodes[0].server, &cluster.credentials)
            .await
            .unwrap();
        cluster.start_sentinel(0, 0, 1);
        eventually(
            "Sentinel has asked the primary",
            Duration::from_secs(10),
            || async {
                let primary = cluster.try_sentinel(0).await?.primary().await.ok()??;
                (!primary.run_id.is_empty()).then_some(())
            },
        )
        .await;
        let (info, text) = cluster.server(0).await.statistics().await.unwrap();
        assert!(
            text.contains("connected_slaves:1") && info.replicas.is_empty(),
            "{text}"
        );
        assert_eq!(cluster.sentinel(0).await.replicas().await.unwrap(), []);
    }
}
