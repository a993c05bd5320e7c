//! Switchovers under continuous writes.

use std::time::{Duration, Instant};

use valkey::limits::SWITCHOVER_BEHIND_BYTES;
use valkey::switchover::{SwitchoverPath, SwitchoverPlan, SwitchoverRecord, switch_over};
use valkey::{Endpoint, Role};

use testkit::timing;
use testkit::valkey_cluster::{Cluster, eventually};
use testkit::writers::Writers;

pub fn plan(cluster: &Cluster, from: usize, to: usize) -> SwitchoverPlan {
    let others = (0..cluster.nodes.len())
        .filter(|index| *index != from && *index != to)
        .map(|index| cluster.nodes[index].server.clone())
        .collect();
    let server = |index: usize| cluster.nodes[index].server.clone();
    SwitchoverPlan::new(server(from), server(to), others, cluster.sentinels())
}

/// Asserts the state after every switchover: one primary that all Sentinels name and all replicas follow.
pub async fn assert_settled_on(cluster: &Cluster, primary: usize) {
    let wanted: &Endpoint = &cluster.nodes[primary].server;
    for (index, node) in cluster.nodes.iter().enumerate() {
        if node.server_process.is_some() {
            let what = format!("server {index} has its role");
            eventually(&what, Duration::from_secs(15), || async {
                let info = cluster.try_server(index).await?.info().await.ok()?;
                let right = if index == primary {
                    info.role == Role::Primary
                } else {
                    info.follows() == Some(wanted)
                        && info.is_synced_replica()
                        && info.priority == Some(100)
                };
                right.then_some(())
            })
            .await;
        }
        if node.sentinel_process.is_some() {
            let named = cluster
                .sentinel(index)
                .await
                .primary_address()
                .await
                .unwrap();
            assert_eq!(named.as_ref(), Some(wanted), "Sentinel {index}");
        }
    }
}

pub async fn wait_for_writes(writers: &Writers) {
    let before = writers.acknowledged();
    eventually("writes continue", Duration::from_secs(10), || async {
        (writers.acknowledged() > before + 200).then_some(())
    })
    .await;
}

pub fn assert_all_notified(record: &SwitchoverRecord, sentinels: usize) {
    assert_eq!(
        (record.tally.notified.len(), record.tally.pending.len()),
        (sentinels, 0),
        "{record:?}"
    );
    assert!(record.not_following.is_empty(), "{record:?}");
    assert!(
        record.old_offset.is_none_or(|old| record.new_offset >= old),
        "{record:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_switchovers_lose_no_write_and_interrupt_writes_only_briefly() {
    let cluster = Cluster::without_failovers(3).await;
    for index in 0..3 {
        // As with three units: a primary without replicas refuses writes.
        let fence = [
            ("min-replicas-to-write", "1"),
            ("min-replicas-max-lag", "2"),
        ];
        cluster
            .server(index)
            .await
            .config_set(&fence)
            .await
            .unwrap();
    }
    let writers = Writers::on_cluster(&cluster, 6);
    wait_for_writes(&writers).await;
    let mut gaps = Vec::new();
    let mut totals = Vec::new();
    let mut primary = 0;
    for round in 0..20 {
        let target = (primary + 1 + round % 2) % 3;
        let marked = Instant::now();
        let start = Instant::now();
        let record = switch_over(&plan(&cluster, primary, target), &cluster.credentials)
            .await
            .unwrap_or_else(|err| panic!("round {round}: {err}"));
        totals.push(start.elapsed());
        assert_eq!(record.path, SwitchoverPath::ServerFailover, "{record:?}");
        assert_all_notified(&record, 3);
        wait_for_writes(&writers).await;
        gaps.push(writers.longest_gap(marked));
        primary = target;
        assert_settled_on(&cluster, primary).await;
    }
    writers
        .verify_cluster(&cluster, primary)
        .expect_nothing_lost();
    gaps.sort();
    totals.sort();
    println!(
        "20 switchovers: gap median {:?} max {:?}; whole call median {:?} max {:?}",
        gaps[10], gaps[19], totals[10], totals[19]
    );

    timing::at_most("median gap of writes", gaps[10], timing::MEDIAN_SWITCHOVER);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_slow_down_but_go_on_while_the_target_catches_up() {
    let cluster = Cluster::without_failovers(3).await;
    let writers = Writers::on_cluster(&cluster, 2);
    let target = cluster.server(1).await;
    // It answers, but applies nothing.
    target
        .client_pause_write(Duration::from_secs(60))
        .await
        .unwrap();
    let mut primary = cluster.connection(0).await;
    let value = "x".repeat(usize::try_from(SWITCHOVER_BEHIND_BYTES * 2).unwrap());
    redis::Cmd::set("large", value)
        .exec_async(&mut primary)
        .await
        .unwrap();

    let plan = plan(&cluster, 0, 1);
    let (record, ()) = tokio::join!(switch_over(&plan, &cluster.credentials), async {
        eventually("writes are paused", Duration::from_secs(10), || async {
            let mut info = redis::cmd("INFO");
            let commands: String = info
                .arg("commandstats")
                .query_async(&mut primary.clone())
                .await
                .ok()?;
            commands.contains("client|pause").then_some(())
        })
        .await;
        let before = writers.acknowledged();
        eventually("writes go on", Duration::from_secs(10), || async {
            (writers.acknowledged() > before + 4).then_some(())
        })
        .await;
        target.client_unpause().await.unwrap();
    });
    assert_all_notified(&record.unwrap(), 3);
    wait_for_writes(&writers).await;
    writers.verify_cluster(&cluster, 1).expect_nothing_lost();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_the_old_primary_do_not_wait_for_the_end_of_a_pause() {
    let cluster = Cluster::without_failovers(3).await;
    let mut client = cluster.connection(0).await;
    let primary = cluster.server(0).await;
    let pause = Duration::from_secs(60);
    primary.client_pause_write(pause).await.unwrap();
    let plan = plan(&cluster, 0, 1);
    let plan = SwitchoverPlan {
        close_clients: false,
        ..plan
    };
    switch_over(&plan, &cluster.credentials).await.unwrap();
    let written = redis::Cmd::set("key", 1).exec_async(&mut client).await;
    assert_eq!(written.unwrap_err().code(), Some("READONLY"));
}
