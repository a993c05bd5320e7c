//! The watchers of real servers and Sentinels label the new primary after a failover, without any hook.

use std::{
    fs,
    net::Ipv4Addr,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use valkey_operator::context::WatchFile;
use workload::Kind;

use crate::{cluster::Cluster, namespace::Namespace, proxy::State};
use testkit::{
    namespace::{Resolver, inside},
    valkey_cluster::eventually,
};

/// Longest that anything may take, on a busy machine.
const LONG: Duration = Duration::from_secs(60);

fn name(index: usize) -> String {
    format!("valkey-{index}.valkey-endpoints.m.svc.cluster.local")
}

/// A watcher; killed on drop.
struct Watcher(Child);

impl Drop for Watcher {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn watch(
    pods: &testkit::valkey_cluster::Cluster,
    index: usize,
    namespace: &Namespace,
    dir: &Path,
) -> Watcher {
    let node = &pods.nodes[index];
    let run = dir.join(format!("run-{index}"));
    fs::create_dir_all(&run).unwrap();
    let file = WatchFile {
        unit: format!("valkey/{index}"),
        charm_dir: run.clone(),
        address: node.server.host().to_owned(),
        storage: node.dir.clone(),
        run: run.clone(),
        workload: Kind::Process,
        kubernetes: Some(namespace.access()),
        detection: None,
        health_port: None,
        metrics: None,
        credentials: pods.credentials.to_secret(),
    };
    let path = run.join("watch.json");
    fs::write(&path, serde_json::to_vec(&file).unwrap()).unwrap();
    let log = fs::File::create(run.join("watch.log")).unwrap();
    let child = Command::new(testkit::programs::charm())
        .arg("watch")
        .arg("--file")
        .arg(path)
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn()
        .unwrap();
    Watcher(child)
}

async fn three_pods(resolver: &Resolver) -> testkit::valkey_cluster::Cluster {
    let mut pods = testkit::valkey_cluster::Cluster::empty();
    for index in 0..3 {
        let last = u8::try_from(index).unwrap() + 1;
        resolver.set(&name(index), Ipv4Addr::new(127, 1, 1, last));
        pods.add_node_at(&name(index));
        let primary = (index > 0).then(|| pods.nodes[0].server.clone());
        pods.start_server(index, primary);
        pods.serving(index).await;
    }
    for index in 0..3 {
        pods.start_sentinel(index, 0, 2);
    }
    for index in 0..3 {
        eventually("the Sentinel answers", LONG, || async {
            pods.try_sentinel(index).await?.shorten_periods().await.ok()
        })
        .await;
    }
    // As in a deployment, so that a busy machine causes no failover of its own.
    pods.set_detection(Duration::from_secs(5)).await;
    pods.settle_sentinels(2, 2).await;
    pods
}

/// Waits until exactly these roles are labelled; returns how long it took.
async fn labelled(namespace: &Namespace, expected: &str) -> Duration {
    let began = Instant::now();
    eventually(expected, LONG, || async {
        (namespace.roles() == expected).then_some(())
    })
    .await;
    began.elapsed()
}

/// Kills the processes of a pod; returns the new primary as soon as the Sentinel of pod `ask` names one.
async fn fail(pods: &mut testkit::valkey_cluster::Cluster, dead: usize, ask: usize) -> usize {
    let node = &mut pods.nodes[dead];
    node.server_process.take().unwrap().kill();
    node.sentinel_process.take().unwrap().kill();
    eventually("another primary is named", LONG, || async {
        let named = pods
            .try_sentinel(ask)
            .await?
            .primary_address()
            .await
            .ok()??;
        (0..3).find(|index| *index != dead && pods.nodes[*index].server == named)
    })
    .await
}

fn expected(primary: usize, replicas: &[usize]) -> String {
    let mut roles: Vec<String> = replicas
        .iter()
        .map(|index| format!("valkey-{index} replica"))
        .chain([format!("valkey-{primary} primary")])
        .collect();
    roles.sort();
    roles.join(", ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_watchers_label_the_new_primary_without_a_hook() {
    let test = "failover::the_watchers_label_the_new_primary_without_a_hook";
    let Some(resolver) = inside(test) else {
        return;
    };
    let cluster = Cluster::shared();
    let namespace = cluster.namespace();
    namespace.trust(true);
    let mut pods = three_pods(&resolver).await;
    let dir = tempfile::tempdir().unwrap();
    let mut watchers: Vec<Option<Watcher>> = (0..3)
        .map(|index| Some(watch(&pods, index, &namespace, dir.path())))
        .collect();
    labelled(&namespace, &expected(0, &[1, 2])).await;
    eventually("the Services are there", LONG, || async {
        namespace.get("services/valkey-primary")?;
        namespace.get("services/valkey-replicas")
    })
    .await;

    // A pod's processes die with its watcher. Its label is still there.
    watchers[0] = None;
    let first = fail(&mut pods, 0, 1).await;
    let other = 3 - first;
    let elapsed = labelled(&namespace, &expected(first, &[other])).await;
    println!("labels are right {elapsed:?} after a Sentinel named the new primary");

    // The pod returns as a replica.
    let follow = pods.nodes[first].server.clone();
    pods.start_server(0, Some(follow));
    pods.start_sentinel(0, 0, 2);
    watchers[0] = Some(watch(&pods, 0, &namespace, dir.path()));
    eventually("the replica may be promoted", LONG, || async {
        let client = pods.try_server(0).await?;
        client.config_set(&[("replica-priority", "100")]).await.ok()
    })
    .await;
    eventually("the Sentinel answers", LONG, || async {
        pods.try_sentinel(0).await?.shorten_periods().await.ok()
    })
    .await;
    pods.settle_sentinels(2, 2).await;

    // The pod has no label for as long as its Sentinel still names it as the primary.
    labelled(&namespace, &expected(first, &[0, other])).await;

    // While the API server is down, labels cannot change. They are corrected once it is back.
    namespace.proxy.set(State::Closed);
    watchers[first] = None;
    let second = fail(&mut pods, first, other).await;
    let last = 3 - first - second;
    // The previous primary still has its label, which is what has to be corrected.
    assert_eq!(namespace.roles(), expected(first, &[0, other]));
    namespace.proxy.set(State::Up);
    let elapsed = labelled(&namespace, &expected(second, &[last])).await;
    println!("labels are right {elapsed:?} after the API server came back");

    // An administrator deletes a Service, and the watcher of the primary creates it again.
    namespace.delete("services/valkey-replicas");
    eventually("the Service is back", LONG, || async {
        namespace.get("services/valkey-replicas")
    })
    .await;
}
