//! Sentinels that drop or refuse the charm's hello messages, and take only each other's.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy};
use tokio::net::{TcpListener, TcpStream};
use valkey::Endpoint;
use valkey::configuration::sentinel_users;
use valkey::membership::{Membership, Unproven, announce, prune};
use valkey::switchover::{SwitchoverPlan, complete_hello, promote_best, switch_over};

use testkit::valkey_cluster::{Cluster, eventually};
use testkit::writers::Writers;

use crate::switchover::{assert_all_notified, assert_settled_on, plan, wait_for_writes};

/// Returns other ports of the Sentinels, at which they drop hello messages without a word: on their way, the messages
/// get the name of a primary that no Sentinel monitors.
async fn dropping(cluster: &Cluster) -> Vec<Endpoint> {
    let mut ports = Vec::new();
    for sentinel in cluster.sentinels() {
        let listener = TcpListener::bind((sentinel.host(), 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        ports.push(Endpoint::new(sentinel.host(), port).unwrap());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, sentinel.clone()));
            }
        });
    }
    ports
}

async fn relay(mut client: TcpStream, sentinel: Endpoint) -> std::io::Result<()> {
    let mut sentinel = TcpStream::connect((sentinel.host(), sentinel.port())).await?;
    let ((mut questions, mut back), (mut answers, mut on)) = (client.split(), sentinel.split());
    let ask = async {
        let mut buffer = vec![0; 4096];
        while let length @ 1.. = questions.read(&mut buffer).await? {
            let text = String::from_utf8_lossy(&buffer[..length]);
            let text = text.replace(",primary,", ",ignored,");
            on.write_all(text.as_bytes()).await?;
        }
        on.shutdown().await
    };
    tokio::try_join!(ask, copy(&mut answers, &mut back)).map(drop)
}

/// Makes a Sentinel refuse the charm's hello messages.
async fn refuse(cluster: &Cluster, index: usize) {
    let users = sentinel_users(&cluster.credentials, None).replace("+@all", "+@all -publish");
    let sentinel = eventually("the Sentinel answers", Duration::from_secs(20), || {
        cluster.try_sentinel(index)
    });
    sentinel.await.set_users(&users).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_that_drop_hellos_adopt_the_target_of_a_switchover_and_no_write_is_lost() {
    let cluster = Cluster::without_failovers(3).await;
    let sentinels = dropping(&cluster).await;
    let writers = Writers::on_cluster(&cluster, 3);
    wait_for_writes(&writers).await;
    for (from, to) in [(0, 1), (1, 2), (2, 1), (1, 0)] {
        let plan = SwitchoverPlan {
            sentinels: sentinels.clone(),
            ..plan(&cluster, from, to)
        };
        let record = switch_over(&plan, &cluster.credentials).await.unwrap();
        println!("the Sentinels took {} ms", record.phases.notify_ms);
        assert_all_notified(&record, 3);
        assert_settled_on(&cluster, to).await;
        wait_for_writes(&writers).await;
    }
    writers.verify_cluster(&cluster, 0).expect_nothing_lost();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_that_refuse_hellos_adopt_a_promoted_replica() {
    let mut cluster = Cluster::without_failovers(3).await;
    for index in 0..3 {
        refuse(&cluster, index).await;
    }
    cluster.nodes[0].server_process.take().unwrap().kill();
    let offset = async |index| cluster.server(index).await.info().await.unwrap().offset;
    let best = if offset(1).await > offset(2).await {
        1
    } else {
        2
    };
    let record = promote_best(&plan(&cluster, 0, best), &cluster.credentials).await;
    assert_all_notified(&record.unwrap(), 3);
    assert_settled_on(&cluster, best).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_switchover_is_completed_although_hellos_are_dropped() {
    let cluster = Cluster::without_failovers(3).await;
    let sentinels = dropping(&cluster).await;
    let new = &cluster.nodes[2].server;
    cluster.server(2).await.replicaof(None).await.unwrap();
    for index in 0..2 {
        let server = cluster.server(index).await;
        server.replicaof(Some(new)).await.unwrap();
    }
    // By their offsets, Sentinel would now prefer the other replica.
    cluster.fill(2, 1_000).await;
    let tally = complete_hello(new, &sentinels, false, &cluster.credentials).await;
    assert_eq!(tally.unwrap().notified, sentinels);
    assert_settled_on(&cluster, 2).await;
}

#[tokio::test]
async fn a_sentinel_joins_and_is_pruned_although_hellos_are_refused() {
    let mut cluster = Cluster::without_failovers(3).await;
    let new = cluster.add_node();
    let primary = cluster.nodes[0].server.clone();
    cluster.start_sentinel(new, 0, 3);
    for index in 0..4 {
        refuse(&cluster, index).await;
    }
    let replicas = [1, 2].map(|index| cluster.nodes[index].server.clone());
    let mut members = Membership::new(primary, replicas.to_vec(), cluster.sentinels());
    let joining = &cluster.nodes[new].sentinel;
    let report = announce(joining, &members, &cluster.credentials).await;
    assert_eq!(report.unwrap().settled.len(), 4);

    cluster.nodes[new].sentinel_process.take().unwrap().kill();
    members.sentinels.pop();
    let report = prune(&members, &cluster.credentials, &mut Unproven::default()).await;
    assert_eq!(report.unwrap().reset, members.sentinels);
    cluster.settle_sentinels(2, 2).await;
}
