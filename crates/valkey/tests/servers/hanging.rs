//! A Sentinel's failover hangs if the promoted server dies before the failover is complete.

use std::time::Duration;

use valkey::limits::FAILOVER_TIMEOUT;
use valkey::{Endpoint, PrimaryView, ReplicaView};

use testkit::valkey_cluster::{Cluster, eventually};

const LONG: Duration = Duration::from_secs(40);

/// Returns a Sentinel's view of the primary, and the promoted server with the milliseconds since it went down.
async fn view(cluster: &Cluster, index: usize) -> Option<(PrimaryView, Option<(Endpoint, u64)>)> {
    let client = cluster.try_sentinel(index).await?;
    let primary = client.primary().await.ok()??;
    let replicas = client.replicas().await.ok()?;
    let promoted = ReplicaView::promoted(&primary, &replicas);
    let promoted = promoted.map(|replica| (replica.address.clone(), replica.down_for_ms));
    Some((primary, promoted))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarting_the_sentinel_ends_a_failover_whose_promoted_server_died() {
    let mut cluster = Cluster::start(3).await;
    // The remaining replica cannot follow the promoted one, so the failover takes as long as possible.
    for replica in [1, 2] {
        let server = cluster.server(replica).await;
        let wrong = [("masterauth", "an invalid password")];
        server.config_set(&wrong).await.unwrap();
    }
    let old = cluster.nodes[0].server.clone();
    // Without the third Sentinel, a failover needs both remaining ones.
    cluster.nodes[0].sentinel_process = None;
    cluster.nodes[0].server_process = None;
    let (leader, promoted) = eventually("a replica is promoted", LONG, || async {
        for index in [1, 2] {
            if let Some((_, Some((address, _)))) = view(&cluster, index).await {
                return Some((index, address));
            }
        }
        None
    })
    .await;
    let new = (1..3).find(|index| cluster.nodes[*index].server == promoted);
    let new = new.unwrap();
    cluster.nodes[new].server_process = None;
    // Otherwise the Sentinels sometimes promote the last replica before both are seen to agree on the failure.
    // Sentinel closes the connections of a server when it reconfigures it, which it does about now.
    eventually("the last replica is not promotable", LONG, || async {
        let last = cluster.try_server(3 - new).await?;
        last.config_set(&[("replica-priority", "0")]).await.ok()
    })
    .await;

    let limit_ms = u64::try_from(FAILOVER_TIMEOUT.as_millis()).unwrap();
    let primary = eventually("the failover exceeds its timeout", LONG, || async {
        let (primary, since_down) = view(&cluster, leader).await?;
        let (address, down_ms) = since_down.expect("the failover hangs");
        assert_eq!(address, promoted);
        (down_ms > limit_ms).then_some(primary)
    })
    .await;
    // The Sentinel gives the promoted server to clients, but shows the old primary here.
    assert_eq!(primary.address, old);
    let client = cluster.sentinel(leader).await;
    assert_eq!(
        client.primary_address().await.unwrap(),
        Some(promoted.clone())
    );

    cluster.nodes[leader].sentinel_process = None;
    cluster.start_sentinel(leader, 0, 2);
    eventually(
        "both Sentinels consider the promoted server down",
        LONG,
        || async {
            let (primary, under_way) = view(&cluster, leader).await?;
            let together = primary.flags.has("o_down") && under_way.is_none();
            (together && primary.address == promoted).then_some(())
        },
    )
    .await;
}
