//! Servers and Sentinels that use host names, as in pods whose addresses change.
//!
//! `VALKEY_MEASURE=1 cargo test --package valkey --test servers names -- --nocapture` also prints measurements that
//! the tests do not check.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use valkey::limits::CONNECT_TIMEOUT;
use valkey::switchover::{promote_best, switch_over};
use valkey::{Endpoint, InternalUser, Role, ServerClient, ValkeyError};

use crate::switchover::{assert_all_notified, assert_settled_on, plan};
use testkit::namespace::{Resolver, inside};
use testkit::{
    programs::newest_valkey,
    valkey_cluster::{Cluster, DETECTION, eventually, server_program},
};

const LONG: Duration = Duration::from_secs(60);

fn name(index: usize) -> String {
    format!("valkey-{index}.valkey-endpoints.m.svc.cluster.local")
}

/// Units in pods.
struct Pods {
    cluster: Cluster,
    resolver: Resolver,
    /// How often each pod was created.
    generation: Vec<u8>,
}

impl Pods {
    /// Starts three units with the first one as the primary.
    async fn start(program: PathBuf, resolver: &Resolver) -> Self {
        let mut pods = Self {
            cluster: Cluster::empty_of(program),
            resolver: resolver.clone(),
            generation: vec![0; 3],
        };
        for index in 0..3 {
            pods.cluster.add_node_at(&name(index));
            pods.place(index);
            let primary = (index > 0).then(|| pods.cluster.nodes[0].server.clone());
            pods.cluster.start_server(index, primary);
            pods.cluster.serving(index).await;
        }
        for index in 0..3 {
            pods.cluster.start_sentinel(index, 0, 2);
            pods.shorten_periods(index).await;
        }
        pods.cluster.settle_sentinels(2, 2).await;
        pods
    }

    /// Assigns a new address to a pod.
    fn place(&mut self, index: usize) -> Ipv4Addr {
        self.generation[index] += 1;
        let last = u8::try_from(index).unwrap() + 1;
        let address = Ipv4Addr::new(127, 1, self.generation[index], last);
        self.resolver.set(&name(index), address);
        address
    }

    async fn shorten_periods(&self, index: usize) {
        eventually("the Sentinel answers", LONG, || async {
            let client = self.cluster.try_sentinel(index).await?;
            client.shorten_periods().await.ok()
        })
        .await;
    }

    /// Deletes a pod: its processes and its DNS name disappear.
    fn delete(&mut self, index: usize) {
        let node = &mut self.cluster.nodes[index];
        node.server_process.take().unwrap().kill();
        node.sentinel_process.take().unwrap().kill();
        self.resolver.forget(&name(index));
    }

    /// Recreates a pod with another address and the same storage.
    async fn recreate(&mut self, index: usize, follow: Option<usize>) {
        self.place(index);
        let follow = follow.map(|primary| self.cluster.nodes[primary].server.clone());
        self.cluster.start_server(index, follow);
        self.cluster.start_sentinel(index, 0, 2);
        self.shorten_periods(index).await;
    }

    /// Returns the server that the `asked` Sentinels agree on, once it is not `old`.
    async fn new_primary(&self, asked: &[usize], old: usize) -> usize {
        let server = |index: usize| self.cluster.nodes[index].server.clone();
        eventually("the Sentinels agree on another primary", LONG, || async {
            let mut named = Vec::new();
            for index in asked {
                let client = self.cluster.try_sentinel(*index).await?;
                named.push(client.primary_address().await.ok()??);
            }
            let new = (0..3).find(|index| server(*index) == named[0])?;
            (new != old && named.iter().all(|other| *other == named[0])).then_some(new)
        })
        .await
    }

    /// Asserts that all hosts in replies and configuration files are names, not addresses.
    async fn assert_only_names(&self) {
        let named = |at: &str, endpoint: &Endpoint| {
            assert_eq!(
                endpoint.address(),
                None,
                "{at} contains an address: {endpoint}"
            );
        };
        for index in 0..3 {
            let node = &self.cluster.nodes[index];
            if node.server_process.is_none() {
                continue;
            }
            let info = self.cluster.server(index).await.info().await.unwrap();
            if let Some(primary) = info.follows() {
                named("INFO of a replica", primary);
            }
            for replica in &info.replicas {
                named("INFO of the primary", &replica.address);
            }
            let sentinel = self.cluster.sentinel(index).await;
            named(
                "SENTINEL MASTER",
                &sentinel.primary().await.unwrap().unwrap().address,
            );
            for replica in sentinel.replicas().await.unwrap() {
                named("SENTINEL REPLICAS", &replica.address);
                if let Some(primary) = &replica.primary {
                    named("a replica's primary", primary);
                }
            }
            for other in sentinel.sentinels().await.unwrap() {
                named("SENTINEL SENTINELS", &other.address);
            }
            for file in ["valkey.conf", "sentinel.conf"] {
                let text = std::fs::read_to_string(node.dir.join(file)).unwrap();
                let leaked = text.lines().find(|line| line.contains("127."));
                assert_eq!(leaked, None, "{file} of {index} contains an address");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_keep_their_names_when_their_addresses_change() {
    let Some(resolver) = inside("names::pods_keep_their_names_when_their_addresses_change") else {
        return;
    };
    for program in [server_program(), newest_valkey()] {
        let mut pods = Pods::start(program, &resolver).await;
        println!("{}", pods.cluster.version);
        pods.cluster.prevent_failovers().await;
        pods.assert_only_names().await;
        let asked = resolver.asked();
        tokio::time::sleep(Duration::from_secs(2)).await;
        println!("{} DNS queries in 2 s", resolver.asked() - asked);

        // Recreate the pod of a replica.
        pods.delete(1);
        pods.recreate(1, Some(0)).await;
        let start = Instant::now();
        pods.cluster.serving(1).await;
        pods.cluster.settle_sentinels(2, 2).await;
        println!(
            "pod of a replica recreated: complete view after {:?}",
            start.elapsed()
        );
        assert_settled_on(&pods.cluster, 0).await;

        // A switchover works with host names, including votes and hello messages.
        let record = switch_over(&plan(&pods.cluster, 0, 1), &pods.cluster.credentials)
            .await
            .unwrap();
        assert_all_notified(&record, 3);
        assert_settled_on(&pods.cluster, 1).await;
        pods.assert_only_names().await;

        // Recreate the primary's pod so quickly that no Sentinel considers it down.
        pods.cluster.nodes[1]
            .sentinel_process
            .as_mut()
            .unwrap()
            .kill();
        pods.cluster.nodes[1]
            .server_process
            .as_mut()
            .unwrap()
            .kill();
        pods.recreate(1, None).await;
        let start = Instant::now();
        pods.cluster.settle_sentinels(2, 2).await;
        println!(
            "pod of the primary recreated: complete view after {:?}",
            start.elapsed()
        );
        pods.cluster.serving(1).await;
        assert_settled_on(&pods.cluster, 1).await;

        // Delete the primary's pod and its name. Sentinel fails over.
        pods.cluster.set_detection(DETECTION).await;
        let start = Instant::now();
        pods.delete(1);
        let new = pods.new_primary(&[0, 2], 1).await;
        println!(
            "failover without the primary's name after {:?}",
            start.elapsed()
        );
        pods.recreate(1, Some(new)).await;
        pods.cluster.serving(1).await;
        pods.new_primary(&[0, 1, 2], 1).await;
        pods.cluster.settle_sentinels(2, 2).await;
        assert_settled_on(&pods.cluster, new).await;
        pods.assert_only_names().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_name_prevents_neither_a_start_nor_a_promotion() {
    let Some(resolver) = inside("names::a_deleted_name_prevents_neither_a_start_nor_a_promotion")
    else {
        return;
    };
    for program in [server_program(), newest_valkey()] {
        let mut pods = Pods::start(program, &resolver).await;
        println!("{}", pods.cluster.version);
        pods.cluster.prevent_failovers().await;
        // Delete the pod of a replica and restart the other Sentinels, which have its name in their files.
        pods.delete(2);
        for index in 0..2 {
            pods.cluster.nodes[index]
                .sentinel_process
                .as_mut()
                .unwrap()
                .kill();
            pods.cluster.start_sentinel(index, 0, 2);
            pods.shorten_periods(index).await;
        }
        // Start a server as a replica of a name that does not exist.
        let gone = pods.cluster.nodes[2].server.clone();
        let mut process = pods.cluster.nodes[1].server_process.take().unwrap();
        process.kill();
        pods.cluster.start_server(1, Some(gone));
        let client = eventually("the server answers", LONG, || pods.cluster.try_server(1)).await;
        assert_eq!(client.info().await.unwrap().role, Role::Replica);
        let primary = pods.cluster.nodes[0].server.clone();
        // A server that still loads its data refuses the command.
        eventually("the server follows the primary", LONG, || async {
            client.replicaof(Some(&primary)).await.ok()
        })
        .await;
        pods.cluster.serving(1).await;
        for index in 0..2 {
            eventually(
                "each Sentinel lists the other one and the replica",
                LONG,
                || async {
                    let seen = pods
                        .cluster
                        .try_sentinel(index)
                        .await?
                        .replicas()
                        .await
                        .ok()?;
                    let good = seen.iter().any(|replica| {
                        replica.is_promotable() && replica.address.host() == name(1)
                    });
                    good.then_some(())
                },
            )
            .await;
        }
        // The primary fails too. The charm promotes the last server, with a vote about a primary whose name does not
        // exist.
        pods.cluster.nodes[0].server_process.take().unwrap().kill();
        pods.resolver.forget(&name(0));
        let mut plan = plan(&pods.cluster, 0, 1);
        plan.sentinels = vec![pods.cluster.nodes[1].sentinel.clone()];
        plan.allow_minority = true;
        let start = Instant::now();
        let record = promote_best(&plan, &pods.cluster.credentials)
            .await
            .unwrap();
        println!("promoted by the charm after {:?}", start.elapsed());
        assert_eq!(record.tally.notified.len(), 1, "{record:?}");
        let client = pods.cluster.server(1).await;
        assert_eq!(client.info().await.unwrap().role, Role::Primary);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unresponsive_resolver_delays_the_charm_for_one_timeout() {
    let Some(resolver) = inside("names::an_unresponsive_resolver_delays_the_charm_for_one_timeout")
    else {
        return;
    };
    let silent = Endpoint::new(name(7), 6379).unwrap();
    resolver.silence(&name(7), true);
    let credentials = valkey::Credentials::generate().unwrap();
    let user = InternalUser::CharmedOperator;
    let threads = || std::fs::read_dir("/proc/self/task").unwrap().count();
    let before = threads();
    for _ in 0..3 {
        let start = Instant::now();
        let asked =
            (0..100).map(|_| ServerClient::connect(&silent, user, credentials.password(user)));
        for refused in futures::future::join_all(asked).await {
            let refused = refused.err().unwrap();
            assert!(
                matches!(refused, ValkeyError::Unreachable { .. }),
                "{refused}"
            );
            assert!(
                refused.to_string().contains("name is not resolved within"),
                "{refused}"
            );
        }
        testkit::timing::at_most("giving up", start.elapsed(), CONNECT_TIMEOUT * 2);
    }
    // However many connections are attempted, one name needs only one thread.
    assert!(
        threads() <= before + 1,
        "{before} threads, now {}",
        threads()
    );
    // When the resolver is back, the next attempt gets an answer.
    resolver.silence(&name(7), false);
    eventually("the resolver answers", LONG, || async {
        let refused = ServerClient::connect(&silent, user, credentials.password(user)).await;
        let text = refused.err().unwrap().to_string();
        (!text.contains("within")).then_some(())
    })
    .await;
}
