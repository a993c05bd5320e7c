//! The charm can connect to servers and Sentinels that are flooded with connections, with and without a password.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use valkey::connection_limit::Room;
use valkey::limits::{CLIENTS_RESERVED, SENTINEL_CLIENTS_MEMORY_BYTES};
use valkey::{Endpoint, ServerClient};

use testkit::valkey_cluster::{Cluster, eventually};

/// Interval between two checks, as in the watcher.
const PERIOD: Duration = Duration::from_secs(1);

/// Maximum number of clients in these tests.
const CLIENTS: u32 = 20;

/// Duration of an attack before the checks start.
const A_WHILE: Duration = Duration::from_secs(4);

/// Timeout of checks that need no luck, on a busy machine.
const SOON: Duration = Duration::from_secs(20);

/// Time in which somebody gets a connection during an attack. The attackers connect again at once, so that chance decides
/// who is first each time that the charm closes connections, once a second.
const ADMITTED: Duration = Duration::from_secs(20);

/// Attacking threads, which stop when this is dropped.
struct Attack {
    stopped: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Attack {
    /// Keeps `count` connections open and sends `hello` on each.
    fn with_connections(at: &Endpoint, count: usize, hello: &'static str) -> Self {
        let at = address(at);
        Self::run(move |stopped| {
            let mut held: Vec<TcpStream> = Vec::new();
            while !stopped.load(Ordering::Relaxed) {
                held.retain(is_open);
                while held.len() < count {
                    let Ok(mut stream) = TcpStream::connect(at) else {
                        break;
                    };
                    let _ = stream.write_all(hello.as_bytes());
                    let _ = stream.set_nonblocking(true);
                    held.push(stream);
                }
                std::thread::sleep(Duration::from_millis(5));
            }
        })
    }

    /// Sends requests without a password and reads no replies.
    fn with_requests(at: &Endpoint) -> Self {
        let at = address(at);
        Self::run(move |stopped| {
            let requests = "PING\r\n".repeat(4096);
            while !stopped.load(Ordering::Relaxed) {
                let Ok(mut stream) = TcpStream::connect(at) else {
                    continue;
                };
                let _ = stream.set_write_timeout(Some(Duration::from_millis(200)));
                while !stopped.load(Ordering::Relaxed)
                    && stream.write_all(requests.as_bytes()).is_ok()
                {}
            }
        })
    }

    fn run(harm: impl FnOnce(&AtomicBool) + Send + 'static) -> Self {
        let stopped = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&stopped);
        let threads = vec![std::thread::spawn(move || harm(&stop))];
        Self { stopped, threads }
    }
}

impl Drop for Attack {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

fn address(of: &Endpoint) -> SocketAddr {
    SocketAddr::new(of.address().unwrap(), of.port())
}

/// Returns whether the other side has not closed a connection, whatever it has sent before.
fn is_open(mut stream: &TcpStream) -> bool {
    let mut replies = [0; 512];
    loop {
        match stream.read(&mut replies) {
            Ok(0) => return false,
            Ok(_) => {}
            Err(error) => return error.kind() == ErrorKind::WouldBlock,
        }
    }
}

/// Keeps connections available as the watcher does. Never returns.
async fn keep(mut room: Room) {
    loop {
        tokio::time::sleep(PERIOD).await;
        room.keep().await.unwrap();
    }
}

/// Starts a primary and its Sentinel with low connection limits.
async fn small_cluster() -> Cluster {
    let mut cluster = Cluster::empty();
    cluster.options.max_clients = CLIENTS;
    cluster.add_node();
    cluster.start_server(0, None);
    cluster.serving(0).await;
    cluster.start_sentinel(0, 0, 1);
    eventually("the Sentinel answers", SOON, || cluster.try_sentinel(0)).await;
    // A low limit for Sentinel too, instead of Valkey's default of 10,000, because the test then needs fewer
    // resources.
    cluster.nodes[0].sentinel_process = None;
    let file = cluster.nodes[0].dir.join("sentinel.conf");
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(
        &file,
        format!("{text}\nmaxclients {}\n", CLIENTS + CLIENTS_RESERVED),
    )
    .unwrap();
    cluster.start_sentinel(0, 0, 1);
    eventually("the Sentinel answers", SOON, || cluster.try_sentinel(0)).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_without_a_password_neither_lock_out_others_nor_exhaust_memory() {
    let cluster = small_cluster().await;
    let node = &cluster.nodes[0];
    let (server, sentinel) = (cluster.server(0).await, cluster.sentinel(0).await);
    let everything = usize::try_from(CLIENTS + CLIENTS_RESERVED).unwrap();
    let counters = (server.clone(), sentinel.clone());
    let attacks = [&node.server, &node.sentinel].map(|at| {
        let connections = Attack::with_connections(at, everything, "");
        (connections, Attack::with_requests(at))
    });
    let guards = tokio::spawn(async move {
        tokio::join!(
            keep(Room::of_server(&server)),
            keep(Room::of_sentinel(&sentinel))
        )
    });
    tokio::time::sleep(A_WHILE).await;

    let mut unread_bytes = 0;
    for _ in 0..8 {
        let begun = Instant::now();
        eventually("a client can connect to the server", ADMITTED, || {
            cluster.try_server(0)
        })
        .await;
        eventually("a client can connect to Sentinel", ADMITTED, || {
            cluster.try_sentinel(0)
        })
        .await;
        println!("connected to both after {:?}", begun.elapsed());
        unread_bytes = unread_bytes.max(counters.1.connections().await.unwrap().unread_bytes);
    }
    // These are the peaks that the processes count. What is resident depends on when the allocator returns freed pages.
    let limit = counters.0.config_get(&["maxmemory-clients"]).await.unwrap();
    let limit: u64 = limit["maxmemory-clients"].parse().unwrap();
    let (_, info) = counters.0.statistics().await.unwrap();
    let used: u64 = testkit::wire::info_field(&info, "used_memory_peak")
        .unwrap()
        .parse()
        .unwrap();
    for (peak, limit) in [(used, limit), (unread_bytes, SENTINEL_CLIENTS_MEMORY_BYTES)] {
        assert!(
            (1 << 20..limit + (8 << 20)).contains(&peak),
            "{peak} of {limit} bytes"
        );
    }
    guards.abort();
    drop(attacks);
}

#[tokio::test(flavor = "multi_thread")]
async fn leaked_connections_are_closed_and_the_charm_can_always_connect() {
    let cluster = small_cluster().await;
    let server = cluster.server(0).await;
    server
        .set_users("user app on >secret ~* +@all\n")
        .await
        .unwrap();
    let everything = usize::try_from(CLIENTS + CLIENTS_RESERVED).unwrap();
    let at = &cluster.nodes[0].server;
    let leaked = Attack::with_connections(at, everything, "AUTH app secret\r\n");
    eventually("the server is full", SOON, || async {
        cluster.try_server(0).await.is_none().then_some(())
    })
    .await;

    let guard = tokio::spawn(keep(Room::of_server(&server)));
    for _ in 0..20 {
        let begun = Instant::now();
        eventually("the charm can connect", ADMITTED, || cluster.try_server(0)).await;
        println!("connected after {:?}", begun.elapsed());
    }
    drop(leaked);
    guard.abort();
}

#[tokio::test]
async fn a_full_server_is_not_reported_as_a_wrong_password() {
    let cluster = small_cluster().await;
    let server = cluster.server(0).await;
    let node = &cluster.nodes[0];
    let user = valkey::InternalUser::CharmedOperator;
    let password = cluster.credentials.password(user);
    let mut held = Vec::new();
    let refused = loop {
        match ServerClient::connect(&node.server, user, password).await {
            Ok(client) => held.push(client),
            Err(refused) => break refused,
        }
        assert!(held.len() <= usize::try_from(CLIENTS + CLIENTS_RESERVED).unwrap());
    };
    assert!(
        refused.to_string().contains("takes no more connections"),
        "{refused}"
    );
    // Existing connections stay open, and the charm can use them to raise the limit.
    server.config_set(&[("maxclients", "1000")]).await.unwrap();
    assert!(cluster.try_server(0).await.is_some());
}
