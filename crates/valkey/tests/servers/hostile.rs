//! Hostile processes at the address of a server or Sentinel.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::{Duration, Instant};

use futures::future::join_all;
use redis::{IntoConnectionInfo as _, aio::MultiplexedConnection};
use valkey::events::SentinelEvents;
use valkey::hello::{Hello, current_epochs};
use valkey::limits::{ANSWER_BYTES_MAX, COMMAND_TIMEOUT, CONNECT_TIMEOUT, EPOCH_MAX};
use valkey::{Credentials, Endpoint, InternalUser, SentinelClient, ServerClient};

use testkit::valkey_cluster::{Cluster, PATIENCE, eventually};

/// How a hostile process answers.
#[derive(Debug, Clone, Copy)]
enum Behaviour {
    /// An endless text.
    Text,
    /// An endless list of the shortest elements.
    List,
    /// Endless replies without requests.
    Answers,
    /// The header of a list that fits in no memory.
    Huge,
    /// A byte from time to time.
    Drip,
    /// Nothing.
    Silent,
}

impl Behaviour {
    /// Answers on a connection until the client closes it. Returns the number of bytes that were sent.
    fn answer(self, mut stream: TcpStream, accepts_login: bool) -> usize {
        stream
            .set_read_timeout(Some(Duration::from_secs(20)))
            .unwrap();
        let mut question = [0; 4096];
        if accepts_login {
            let _ = stream.read(&mut question);
            let _ = stream.write_all(b"+OK\r\n");
        }
        let _ = stream.read(&mut question);
        let (begin, part, pause) = match self {
            Self::Text => ("$99999999999\r\n", "x".repeat(65_536), Duration::ZERO),
            Self::List => ("*99999999999\r\n", ":1\r\n".repeat(16_384), Duration::ZERO),
            Self::Answers => ("", "+OK\r\n".repeat(13_107), Duration::ZERO),
            Self::Huge => ("*9223372036854775807\r\n", String::new(), Duration::ZERO),
            Self::Drip => ("$1000\r\n", "x".to_owned(), Duration::from_millis(100)),
            Self::Silent => ("", String::new(), Duration::ZERO),
        };
        let mut sent = begin.len();
        if stream.write_all(begin.as_bytes()).is_err() {
            return sent;
        }
        while !part.is_empty() && stream.write_all(part.as_bytes()).is_ok() {
            sent += part.len();
            sleep(pause);
        }
        // Wait until the client closes the connection.
        while stream.read(&mut question).is_ok_and(|read| read > 0) {}
        sent
    }
}

/// Accepts one connection.
fn listen(behaviour: Behaviour, accepts_login: bool) -> (Endpoint, JoinHandle<usize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = Endpoint::from(listener.local_addr().unwrap());
    let answers = spawn(move || behaviour.answer(listener.accept().unwrap().0, accepts_login));
    (endpoint, answers)
}

/// Connects to a hostile process as the charm does. Returns a description if the client misbehaves.
async fn ask(target: &str, behaviour: Behaviour, accepts_login: bool) -> Result<(), String> {
    let credentials = Credentials::generate().unwrap();
    let (endpoint, answers) = listen(behaviour, accepts_login);
    let begun = Instant::now();
    let user = InternalUser::CharmedOperator;
    let password = credentials.password(user);
    let answered = match target {
        "server" => match ServerClient::connect(&endpoint, user, password).await {
            Ok(client) => client.info().await.is_ok(),
            Err(_) => false,
        },
        "Sentinel" => match SentinelClient::connect(&endpoint, user, password).await {
            Ok(client) => client.primary().await.is_ok(),
            Err(_) => false,
        },
        _ => SentinelEvents::subscribe(&endpoint, user, password)
            .await
            .is_ok(),
    };
    let took = begun.elapsed();
    // Without a limit, the process could send gigabytes until the timeout. Some bytes are still in buffers at the
    // end.
    let most = ANSWER_BYTES_MAX + 16 * 1024 * 1024;
    let limit = CONNECT_TIMEOUT + COMMAND_TIMEOUT + Duration::from_secs(5);
    let sent = tokio::task::spawn_blocking(|| answers.join().unwrap());
    let sent = sent.await.unwrap();
    let what =
        format!("{target}, {behaviour:?}, login accepted: {accepts_login}: {sent} bytes, {took:?}");
    // An unrequested reply may look like a valid answer.
    let fits = !answered || matches!(behaviour, Behaviour::Answers);
    let is_late = testkit::timing::is_checked() && took >= limit;
    if fits && !is_late && sent < most {
        Ok(())
    } else {
        Err(what)
    }
}

/// Returns whether `user` may run a command, according to the server or Sentinel itself.
async fn may(admin: &mut MultiplexedConnection, user: &str, command: &[&str]) -> bool {
    let mut dry = redis::cmd("ACL");
    dry.arg("DRYRUN").arg(user).arg(command);
    dry.query_async::<redis::Value>(admin).await.unwrap() == redis::Value::Okay
}

#[tokio::test]
async fn metrics_reveal_no_values_settings_or_commands() {
    let cluster = Cluster::servers(1).await;
    let mut admin = cluster.connection(0).await;
    for (command, expected) in [
        (&["INFO"][..], true),
        (&["SLOWLOG", "LEN"], true),
        (&["LATENCY", "LATEST"], true),
        // The slow log has the arguments of commands, such as values.
        (&["SLOWLOG", "GET"], false),
        (&["COMMANDLOG", "GET", "1", "slow"], false),
        (&["MONITOR"], false),
        (&["GET", "key"], false),
        (&["DUMP", "key"], false),
        (&["CONFIG", "GET", "*"], false),
        (&["ACL", "LIST"], false),
        (&["ACL", "LOG"], false),
    ] {
        // Older servers do not have all of these commands.
        let mut known = redis::cmd("COMMAND");
        let known: redis::Value = known
            .arg("INFO")
            .arg(command[0])
            .query_async(&mut admin)
            .await
            .unwrap();
        if known != redis::Value::Array(vec![redis::Value::Nil]) {
            let found = may(&mut admin, "charmed-stats", command).await;
            assert_eq!(found, expected, "{command:?}");
        }
    }
}

#[tokio::test]
async fn only_sentinels_and_the_charm_can_publish_hello_messages() {
    let cluster = Cluster::without_failovers(1).await;
    let server = (&cluster.nodes[0].server, InternalUser::CharmedOperator);
    let sentinel = (
        &cluster.nodes[0].sentinel,
        InternalUser::CharmedSentinelOperator,
    );
    for ((at, admin), expected) in [
        (server, ["charmed-operator", "charmed-sentinel-valkey"]),
        (
            sentinel,
            ["charmed-sentinel-operator", "charmed-sentinel-peers"],
        ),
    ] {
        let settings = redis::RedisConnectionInfo::default()
            .set_username(admin.name())
            .set_password(cluster.credentials.password(admin).expose())
            .set_skip_set_lib_name();
        let info = (at.host(), at.port()).into_connection_info().unwrap();
        let client = redis::Client::open(info.set_redis_settings(settings)).unwrap();
        let connecting = || async { client.get_multiplexed_async_connection().await.ok() };
        let mut connection = eventually("it answers", PATIENCE, connecting).await;
        connection.set_response_timeout(PATIENCE);
        let mut users = redis::cmd("ACL");
        let users: Vec<String> = users
            .arg("USERS")
            .query_async(&mut connection)
            .await
            .unwrap();
        assert!(users.len() > 2, "{users:?}");
        let mut can = Vec::new();
        for user in users {
            let publish = ["PUBLISH", "__sentinel__:hello", "x"];
            if may(&mut connection, &user, &publish).await {
                can.push(user);
            }
        }
        can.sort();
        assert_eq!(can, expected, "{at}");
    }
}

#[tokio::test]
async fn a_damaged_epoch_is_heard_although_the_primary_has_a_sound_one() {
    let cluster = Cluster::without_failovers(1).await;
    let node = &cluster.nodes[0];
    let password = cluster.credentials.password(InternalUser::CharmedOperator);
    let hosts = BTreeSet::from([node.sentinel.host()]);
    let epoch = async || {
        let heard = current_epochs(&node.server, password, &hosts).await;
        heard.get(node.sentinel.host()).copied()
    };
    assert!(epoch().await.is_some_and(|epoch| epoch <= EPOCH_MAX));
    let sentinel = cluster.sentinel(0).await;
    let forged = Hello {
        sentinel: Endpoint::new("127.0.0.1", 1).unwrap(),
        sentinel_id: "ab".repeat(20),
        current_epoch: u64::MAX,
        primary: node.server.clone(),
        config_epoch: 0,
    };
    sentinel.publish_hello(&forged).await.unwrap();
    eventually("the damage is heard", COMMAND_TIMEOUT * 4, || async {
        (epoch().await == Some(u64::MAX)).then_some(())
    })
    .await;
    let view = sentinel.primary().await.unwrap().unwrap();
    assert!(!view.epoch_damaged, "only the hello messages show it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endless_and_slow_replies_are_limited_in_size_and_time() {
    let behaviours = [
        Behaviour::Text,
        Behaviour::List,
        Behaviour::Answers,
        Behaviour::Huge,
        Behaviour::Drip,
        Behaviour::Silent,
    ];
    let cases = behaviours.into_iter().flat_map(|behaviour| {
        let targets = ["server", "Sentinel", "events"];
        targets.map(|target| [ask(target, behaviour, false), ask(target, behaviour, true)])
    });
    let wrong: Vec<String> = join_all(cases.flatten())
        .await
        .into_iter()
        .filter_map(Result::err)
        .collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}
