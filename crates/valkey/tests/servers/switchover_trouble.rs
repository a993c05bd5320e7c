//! Switchovers with problems: refusals, fallbacks, and callers and servers that fail during the switchover.

use std::time::{Duration, Instant};

use valkey::configuration::server_users;
use valkey::hello::Hello;
use valkey::server_info::FailoverState;
use valkey::switchover::{
    SwitchoverError, SwitchoverPath, SwitchoverRecord, complete_hello, promote_best, switch_over,
};
use valkey::{Endpoint, Role};

use crate::switchover::{assert_all_notified, assert_settled_on, plan, wait_for_writes};

use testkit::drills::IN_FLIGHT;
use testkit::timing;
use testkit::valkey_cluster::{Cluster, eventually};
use testkit::writers::Writers;

/// Asserts that the old primary is still active: it accepts writes, and all Sentinels name it.
async fn assert_still_active(cluster: &Cluster, primary: usize, writers: &Writers) {
    wait_for_writes(writers).await;
    assert_settled_on(cluster, primary).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_switchover_pauses_writes_if_the_server_refuses_failover() {
    let cluster = Cluster::without_failovers(3).await;
    for (index, node) in cluster.nodes.iter().enumerate() {
        let users = server_users(&cluster.credentials, None).replace("+@all", "+@all -failover");
        std::fs::write(node.dir.join("users.acl"), &users).unwrap();
        cluster
            .server(index)
            .await
            .apply_users(&users)
            .await
            .unwrap();
    }
    let writers = Writers::on_cluster(&cluster, 4);
    wait_for_writes(&writers).await;
    let mut gaps = Vec::new();
    let mut primary = 0;
    for round in 0..5 {
        let target = (primary + 1 + round % 2) % 3;
        let marked = Instant::now();
        let record = switch_over(&plan(&cluster, primary, target), &cluster.credentials)
            .await
            .unwrap();
        assert_eq!(record.path, SwitchoverPath::PauseAndReplicaof);
        assert!(
            record
                .fallback_reason
                .as_ref()
                .is_some_and(|reason| reason.contains("denies"))
        );
        assert_all_notified(&record, 3);
        wait_for_writes(&writers).await;
        gaps.push(writers.longest_gap(marked));
        primary = target;
        assert_settled_on(&cluster, primary).await;
    }
    gaps.sort();
    writers
        .verify_cluster(&cluster, primary)
        .expect_nothing_lost();
    println!(
        "5 switchovers by pausing writes: gap median {:?} max {:?}",
        gaps[2], gaps[4]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unsafe_switchover_is_refused_before_anything_changes() {
    let mut cluster = Cluster::without_failovers(3).await;
    let writers = Writers::on_cluster(&cluster, 1);
    let credentials = cluster.credentials.clone();
    let refused = |error: SwitchoverError, part: &str| {
        assert!(
            !error.is_promoted() && error.to_string().contains(part),
            "{error}"
        );
    };

    let mut leaving = plan(&cluster, 0, 1);
    leaving.leaving = vec![leaving.to.clone()];
    refused(
        switch_over(&leaving, &credentials).await.unwrap_err(),
        "departing unit",
    );
    refused(
        switch_over(&plan(&cluster, 1, 0), &credentials)
            .await
            .unwrap_err(),
        "not the primary",
    );
    refused(
        promote_best(&plan(&cluster, 0, 1), &credentials)
            .await
            .unwrap_err(),
        "use a switchover instead",
    );

    // A minority of the Sentinels is sufficient only if the caller allows it.
    cluster.nodes[1].sentinel_process = None;
    cluster.nodes[2].sentinel_process = None;
    let mut minority = plan(&cluster, 0, 1);
    let error = switch_over(&minority, &credentials).await.unwrap_err();
    assert!(
        matches!(error, SwitchoverError::NoMajority { needed: 2, .. }),
        "{error}"
    );
    assert_still_active(&cluster, 0, &writers).await;
    minority.allow_minority = true;
    let record = switch_over(&minority, &credentials).await.unwrap();
    assert_eq!(
        (record.tally.notified.len(), record.tally.pending.len()),
        (1, 2)
    );
    assert_settled_on(&cluster, 1).await;
    // The other Sentinels learn of the new primary when they are back.
    cluster.start_sentinel(1, 0, 2);
    cluster.start_sentinel(2, 0, 2);
    eventually(
        "all name the new primary",
        Duration::from_secs(40),
        || async {
            for index in 0..3 {
                let named = cluster
                    .try_sentinel(index)
                    .await?
                    .primary_address()
                    .await
                    .ok()??;
                if named != cluster.nodes[1].server {
                    return None;
                }
            }
            Some(())
        },
    )
    .await;
    writers.verify_cluster(&cluster, 1).expect_nothing_lost();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_switchover_skips_epochs_that_are_in_use() {
    let cluster = Cluster::without_failovers(3).await;
    // Every Sentinel is in a later epoch than the charm can read.
    for index in 0..3 {
        let sentinel = cluster.sentinel(index).await;
        let peer = sentinel.sentinels().await.unwrap().remove(0);
        let primary = cluster.nodes[0].server.clone();
        let hello = Hello {
            sentinel: peer.address,
            sentinel_id: peer.id,
            current_epoch: 50,
            primary,
            config_epoch: 0,
        };
        sentinel.publish_hello(&hello).await.unwrap();
    }
    let record = switch_over(&plan(&cluster, 0, 1), &cluster.credentials)
        .await
        .unwrap();
    assert!(
        record.tally.attempts > 1 && record.tally.epoch > 50,
        "{record:?}"
    );
    assert_all_notified(&record, 3);
    assert_settled_on(&cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_primary_is_replaced_by_the_best_replica() {
    let mut cluster = Cluster::without_failovers(3).await;
    let writers = Writers::on_cluster(&cluster, 4);
    wait_for_writes(&writers).await;
    let marked = Instant::now();
    cluster.nodes[0].server_process.as_mut().unwrap().kill();
    let start = Instant::now();
    let (record, best) = match promoted(&cluster, 1).await {
        Ok(record) => (record, 1),
        Err(refused) => {
            assert!(refused.to_string().contains("same history"), "{refused}");
            (promoted(&cluster, 2).await.unwrap(), 2)
        }
    };
    println!("a dead primary was replaced after {:?}", start.elapsed());
    assert_eq!(record.path, SwitchoverPath::Promotion);
    assert_eq!(record.tally.notified.len(), 3);
    wait_for_writes(&writers).await;
    println!("gap {:?}", writers.longest_gap(marked));
    cluster.nodes[0].server_process = None;
    assert_settled_on(&cluster, best).await;
    writers
        .verify_cluster(&cluster, best)
        .expect_lost_at_most(IN_FLIGHT);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_are_notified_of_an_incomplete_switchover_later() {
    let cluster = Cluster::without_failovers(3).await;
    let writers = Writers::on_cluster(&cluster, 2);
    wait_for_writes(&writers).await;
    let from = cluster.server(0).await;
    from.failover_to(&cluster.nodes[2].server, Duration::from_secs(2))
        .await
        .unwrap();
    eventually(
        "the server has failed over",
        Duration::from_secs(20),
        || async {
            (cluster.server(2).await.replication().await.ok()?.role == Role::Primary).then_some(())
        },
    )
    .await;
    let new: &Endpoint = &cluster.nodes[2].server;
    let wrong = complete_hello(
        &cluster.nodes[1].server,
        &cluster.sentinels(),
        false,
        &cluster.credentials,
    )
    .await;
    assert!(wrong.is_err());
    let tally = complete_hello(new, &cluster.sentinels(), false, &cluster.credentials)
        .await
        .unwrap();
    assert_eq!((tally.notified.len(), tally.pending.len()), (3, 0));
    // A second call has nothing to do.
    complete_hello(new, &cluster.sentinels(), false, &cluster.credentials)
        .await
        .unwrap();
    cluster.server(1).await.replicaof(Some(new)).await.unwrap();
    wait_for_writes(&writers).await;
    assert_settled_on(&cluster, 2).await;
    writers.verify_cluster(&cluster, 2).expect_nothing_lost();
}

async fn promoted(cluster: &Cluster, target: usize) -> Result<SwitchoverRecord, SwitchoverError> {
    promote_best(&plan(cluster, 0, target), &cluster.credentials).await
}

/// Completes an interrupted switchover as the charm would. Returns the primary.
async fn recover(cluster: &Cluster, writers: &Writers) -> usize {
    // A frozen target may wake up as a second primary. Sentinel turns it into a replica.
    let primary = eventually("there is one primary", Duration::from_secs(30), || async {
        let mut primaries = Vec::new();
        for index in 0..cluster.nodes.len() {
            let info = cluster.try_server(index).await?.replication().await.ok()?;
            if info.failover != FailoverState::None {
                return None;
            }
            if info.role == Role::Primary {
                primaries.push(index);
            }
        }
        (primaries.len() == 1).then(|| primaries[0])
    })
    .await;
    let endpoint = &cluster.nodes[primary].server;
    let notified = eventually(
        "all Sentinels are notified",
        Duration::from_secs(30),
        || async {
            complete_hello(endpoint, &cluster.sentinels(), false, &cluster.credentials)
                .await
                .ok()
                .filter(|tally| tally.pending.is_empty())
        },
    )
    .await;
    assert_eq!(notified.notified.len(), 3);
    for index in 0..cluster.nodes.len() {
        if index != primary {
            cluster
                .server(index)
                .await
                .replicaof(Some(endpoint))
                .await
                .unwrap();
        }
        cluster
            .server(index)
            .await
            .config_set(&[("replica-priority", "100")])
            .await
            .unwrap();
    }
    assert_still_active(cluster, primary, writers).await;
    primary
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_switchover_that_is_interrupted_at_any_time_loses_no_write() {
    let cluster = Cluster::without_failovers(3).await;
    let writers = Writers::on_cluster(&cluster, 3);
    wait_for_writes(&writers).await;
    let mut primary = 0;
    let mut moved = 0;
    for millis in [1, 3, 5, 7, 9, 11, 13, 15, 18, 22, 30, 40] {
        let target = (primary + 1) % 3;
        let mut plan = plan(&cluster, primary, target);
        plan.pause_limit = Duration::from_secs(1);
        let call = switch_over(&plan, &cluster.credentials);
        let _ = tokio::time::timeout(Duration::from_millis(millis), call).await;
        let now = recover(&cluster, &writers).await;
        assert!(now == primary || now == target);
        moved += usize::from(now == target);
        primary = now;
    }
    println!("{moved} of 12 interrupted switchovers had changed the primary");
    writers
        .verify_cluster(&cluster, primary)
        .expect_nothing_lost();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_target_that_freezes_at_any_time_causes_no_lost_write() {
    let cluster = Cluster::without_failovers(3).await;
    let writers = Writers::on_cluster(&cluster, 3);
    wait_for_writes(&writers).await;
    let mut primary = 0;
    let mut outcomes = Vec::new();
    for millis in [2, 6, 10, 14, 20] {
        let target = (primary + 1) % 3;
        let mut plan = plan(&cluster, primary, target);
        plan.pause_limit = Duration::from_millis(500);
        let frozen = cluster.nodes[target].server_process.as_ref().unwrap();
        let (result, ()) = tokio::join!(switch_over(&plan, &cluster.credentials), async {
            tokio::time::sleep(Duration::from_millis(millis)).await;
            frozen.signal("STOP");
            tokio::time::sleep(Duration::from_millis(1500)).await;
            frozen.signal("CONT");
        });
        let promoted = match &result {
            Ok(_) => true,
            Err(error) => error.is_promoted(),
        };
        outcomes.push(result.map_or_else(|err| err.to_string(), |_| "done".to_owned()));
        let now = recover(&cluster, &writers).await;
        assert!(!promoted || now == target, "{outcomes:?}");
        primary = now;
    }
    println!("{outcomes:#?}");
    writers
        .verify_cluster(&cluster, primary)
        .expect_nothing_lost();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_aborted_switchover_does_not_delay_a_failover() {
    let mut cluster = Cluster::start(3).await;
    let writers = Writers::on_cluster(&cluster, 2);
    wait_for_writes(&writers).await;
    // Both methods fail after the vote: the primary refuses `FAILOVER` and `CLIENT PAUSE`.
    let rights = "+@all -failover -client|pause";
    let users = server_users(&cluster.credentials, None).replace("+@all", rights);
    cluster.server(0).await.apply_users(&users).await.unwrap();
    let error = switch_over(&plan(&cluster, 0, 1), &cluster.credentials)
        .await
        .unwrap_err();
    assert!(matches!(error, SwitchoverError::Aborted { .. }), "{error}");
    assert_still_active(&cluster, 0, &writers).await;

    let killed = Instant::now();
    cluster.nodes[0].server_process.as_mut().unwrap().kill();
    cluster.nodes[0].server_process = None;
    let named = eventually(
        "all Sentinels name another primary",
        Duration::from_secs(40),
        || async {
            let mut named = Vec::new();
            for index in 0..3 {
                let address = cluster.try_sentinel(index).await?.primary_address().await;
                named.push(address.ok()??);
            }
            let same = named.iter().all(|address| *address == named[0]);
            (same && named[0] != cluster.nodes[0].server).then(|| named.remove(0))
        },
    )
    .await;
    let took = killed.elapsed();

    // Detection takes 1 s, plus the election and the first `INFO`. A Sentinel that had voted would wait for 20 s.
    timing::at_most("failover", took, Duration::from_secs(8));
    wait_for_writes(&writers).await;
    let primary = (1..3).find(|index| cluster.nodes[*index].server == named);
    writers
        .verify_cluster(&cluster, primary.unwrap())
        .expect_lost_at_most(IN_FLIGHT);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn switching_over_to_a_replica_that_just_came_online_loses_no_write() {
    let mut cluster = Cluster::without_failovers(3).await;
    let writers = Writers::on_cluster(&cluster, 2);
    wait_for_writes(&writers).await;
    let target = cluster.add_node();
    let primary = cluster.nodes[0].server.clone();
    cluster.start_server(target, Some(primary));
    let new = cluster.nodes[target].server.clone();
    eventually(
        "the primary reports the replica as online",
        Duration::from_secs(10),
        || async {
            let info = cluster.server(0).await.replication().await.ok()?;
            info.replicas
                .iter()
                .find(|replica| replica.address == new && replica.is_online())
                .map(|replica| println!("online, acknowledged {} bytes", replica.offset))
        },
    )
    .await;
    let mut plan = plan(&cluster, 0, target);
    plan.sentinels.truncate(3);
    switch_over(&plan, &cluster.credentials).await.unwrap();
    wait_for_writes(&writers).await;
    assert_settled_on(&cluster, target).await;
    writers
        .verify_cluster(&cluster, target)
        .expect_nothing_lost();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_the_sentinels_already_name_can_be_promoted() {
    let mut cluster = Cluster::without_failovers(3).await;
    let writers = Writers::on_cluster(&cluster, 2);
    wait_for_writes(&writers).await;
    // The Sentinels name a server that follows an unreachable one. No server is active.
    let gone = cluster.add_node();
    let gone = cluster.nodes.remove(gone).server;
    cluster
        .server(0)
        .await
        .replicaof(Some(&gone))
        .await
        .unwrap();
    let mut plan = plan(&cluster, 0, 0);
    plan.from = gone;
    plan.others = vec![
        cluster.nodes[1].server.clone(),
        cluster.nodes[2].server.clone(),
    ];
    let record = promote_best(&plan, &cluster.credentials).await.unwrap();
    assert_eq!(record.tally.notified.len(), 3, "{record:?}");
    wait_for_writes(&writers).await;
    assert_settled_on(&cluster, 0).await;
    writers.verify_cluster(&cluster, 0).expect_nothing_lost();
}
