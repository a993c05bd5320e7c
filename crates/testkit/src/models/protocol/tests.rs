//! The clients that ship, on the models, in virtual time.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use valkey::configuration::{Options, ServerSettings, StartFrom, server_users};
use valkey::events::{InstanceEvent, InstanceKind, SentinelEvent, SentinelEvents};
use valkey::lease::LeaseOutcome;
use valkey::limits::{SENTINEL_PORT, SERVER_PORT};
use valkey::membership::{self, Membership, Unproven};
use valkey::server::ShutdownSave;
use valkey::simulation::{Closed, Network, Reply, within};
use valkey::switchover::{self, SwitchoverPath, SwitchoverPlan};
use valkey::{
    Credentials, Endpoint, InternalUser, Role, SentinelClient, ServerClient, ValkeyError, Version,
};

use crate::models::{
    self, Cluster, Millis, SentinelStart, ServerCommand, ServerStart, Timings, protocol,
};

/// The models, and whoever waits for them.
struct World {
    cluster: RefCell<Cluster>,
    begun: Instant,
    news: Arc<Notify>,
    stirred: Cell<u64>,
}

impl World {
    /// Returns the models as they are now.
    fn present(&self) -> RefMut<'_, Cluster> {
        let mut cluster = self.cluster.borrow_mut();
        let now = self.begun.elapsed().as_millis();
        cluster.advance(Millis::try_from(now).unwrap());
        cluster
    }

    /// Acts on the models, and wakes whoever waits for news.
    fn with<T>(&self, act: impl FnOnce(&mut Cluster) -> T) -> T {
        let mut cluster = self.present();
        let result = act(&mut cluster);
        if self.stirred.replace(cluster.stirred()) != cluster.stirred() {
            self.news.notify_waiters();
        }
        result
    }

    /// Lets everything happen that happens by itself.
    async fn live(&self) {
        loop {
            // Somebody may change what comes next meanwhile.
            let next = self.with(|all| all.next_tick().min(all.now() + 10));
            sleep_until(self.begun + Duration::from_millis(next)).await;
        }
    }
}

/// The models as one machine reaches them.
struct Machine {
    world: Rc<World>,
    host: &'static str,
}

impl Network for Machine {
    fn connect(&self, to: &Endpoint) -> Reply {
        self.world.with(|all| protocol::connect(all, self.host, to))
    }

    fn is_open(&self, to: &Endpoint, greeting: &redis::Value) -> bool {
        let is_open = |all: &mut Cluster| protocol::is_open(all, self.host, to, greeting);
        self.world.with(is_open)
    }

    fn ask(&self, to: &Endpoint, command: &[&[u8]]) -> Reply {
        let ask = |all: &mut Cluster| protocol::ask(all, self.host, to, command);
        self.world.with(ask)
    }

    fn reply(&self, number: u64) -> Option<Reply> {
        self.world.with(|all| protocol::late_reply(all, number))
    }

    fn next_message(
        &self,
        to: &Endpoint,
        heard: &mut Option<u64>,
    ) -> Result<Option<(String, String)>, Closed> {
        let next = |all: &mut Cluster| protocol::next_message(all, self.host, to, heard);
        self.world.with(next)
    }

    fn news(&self) -> Arc<Notify> {
        self.world.news.clone()
    }
}

const HOSTS: [&str; 4] = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"];

fn server(unit: usize) -> Endpoint {
    Endpoint::new(HOSTS[unit], SERVER_PORT).unwrap()
}

fn sentinel(unit: usize) -> Endpoint {
    Endpoint::new(HOSTS[unit], SENTINEL_PORT).unwrap()
}

/// What the caller on the first machine has at hand.
struct Caller {
    world: Rc<World>,
    credentials: Credentials,
}

impl Caller {
    async fn server(&self, unit: usize) -> Result<ServerClient, ValkeyError> {
        let user = InternalUser::CharmedOperator;
        ServerClient::connect(&server(unit), user, self.credentials.password(user)).await
    }

    async fn sentinel(&self, unit: usize) -> Result<SentinelClient, ValkeyError> {
        let user = InternalUser::CharmedSentinelOperator;
        SentinelClient::connect(&sentinel(unit), user, self.credentials.password(user)).await
    }
}

/// Plays `act` on the first of so many machines: a primary with replicas, each with a Sentinel.
fn play<F: Future<Output = ()>>(units: usize, act: impl FnOnce(Caller) -> F) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        let world = Rc::new(World {
            cluster: RefCell::new(Cluster::new(Timings::charm(), 7)),
            begun: Instant::now(),
            news: Arc::default(),
            stirred: Cell::new(0),
        });
        let machine = Machine {
            world: world.clone(),
            host: HOSTS[0],
        };
        let caller = Caller {
            world: world.clone(),
            credentials: Credentials::generate().unwrap(),
        };
        let begin = async {
            for (unit, host) in HOSTS.into_iter().enumerate().take(units) {
                let start = ServerStart {
                    follow: (unit > 0).then(|| HOSTS[0].to_owned()),
                    ..ServerStart::default()
                };
                world.with(|all| {
                    all.add_host(host);
                    all.start_server(host, &start);
                });
                sleep(Duration::from_secs(3)).await;
                let server = caller.server(unit).await.unwrap();
                server
                    .config_set(&[("replica-priority", "100")])
                    .await
                    .unwrap();
            }
            for (unit, host) in HOSTS.into_iter().enumerate().take(units) {
                let start = SentinelStart {
                    monitor: HOSTS[0].to_owned(),
                    quorum: units / 2 + 1,
                    fresh: false,
                    epoch: 0,
                };
                world.with(|all| all.start_sentinel(host, &start));
                caller
                    .sentinel(unit)
                    .await
                    .unwrap()
                    .shorten_periods()
                    .await
                    .unwrap();
            }
            sleep(Duration::from_secs(5)).await;
            act(caller).await;
        };
        let limit = timeout(Duration::from_secs(600), within(Rc::new(machine), begin));
        tokio::select! {
            biased;
            done = limit => done.expect("it ends"),
            () = world.live() => {}
        }
    });
}

#[test]
fn a_primary_with_replicas_and_sentinels_is_observed() {
    play(3, async |caller| {
        caller.world.with(|all| {
            let write = ServerCommand::Write { client: 1 };
            all.server_command(HOSTS[0], HOSTS[0], &write).unwrap();
        });
        let primary = caller.server(0).await.unwrap();
        let replica = caller.server(2).await.unwrap();
        let (old, new) = tokio::join!(primary.info(), replica.info());
        let (old, new) = (old.unwrap(), new.unwrap());
        assert_eq!((old.role, new.role), (Role::Primary, Role::Replica));
        assert_eq!(old.version, Some(Version::new(8, 0, 1)));
        assert!(new.is_synced_replica() && old.loading.is_none());
        assert_eq!(new.follows(), Some(&server(0)));
        assert_eq!((&old.replid, old.offset), (&new.replid, new.offset));
        let attached: Vec<_> = old
            .replicas
            .iter()
            .map(|it| (&it.address, it.is_streaming()))
            .collect();
        assert_eq!(attached, [(&server(1), true), (&server(2), true)]);
        assert!(old.connections.is_some_and(|it| !it.is_full()));
        assert_eq!(primary.key_count().await.unwrap(), 1);
        let settings = replica
            .config_get(&["replica-priority", "maxmemory"])
            .await
            .unwrap();
        let values: Vec<_> = settings.values().collect();
        assert_eq!(values, ["0", "100"]);

        for unit in 0..3 {
            let client = caller.sentinel(unit).await.unwrap();
            let view = client.primary().await.unwrap().unwrap();
            assert_eq!((&view.address, view.quorum), (&server(0), 2));
            assert!(!view.flags.is_down() && view.info_age_ms < 2_000);
            assert_eq!((view.clock_back_ms, view.epoch_damaged), (0, false));
            let replicas = client.replicas().await.unwrap();
            assert_eq!(replicas.iter().filter(|it| it.is_promotable()).count(), 2);
            let peers = client.sentinels().await.unwrap();
            let ids = peers.iter().map(|peer| &peer.id);
            assert_eq!(ids.collect::<BTreeSet<_>>().len(), 2);
            assert!(!ids_of(&peers).contains(&client.myid().await.unwrap()));
            assert!(!client.is_tilted().await.unwrap());
            assert!(client.ckquorum().await.unwrap().is_ok());
            assert_eq!(client.primary_address().await.unwrap(), Some(server(0)));
        }
    });
}

fn ids_of(peers: &[valkey::SentinelPeer]) -> Vec<String> {
    peers.iter().map(|peer| peer.id.clone()).collect()
}

#[test]
fn the_role_of_the_primary_is_switched_over_without_a_lost_write() {
    play(3, async |caller| {
        let plan = SwitchoverPlan::new(
            server(0),
            server(2),
            vec![server(1)],
            (0..3).map(sentinel).collect(),
        );
        let record = switchover::switch_over(&plan, &caller.credentials)
            .await
            .unwrap();
        assert_eq!(record.path, SwitchoverPath::ServerFailover);
        assert_eq!(record.tally.votes, 2);
        assert!(record.phases.pause_ms < 100, "{record:?}");
        for unit in 0..3 {
            let info = caller
                .server(unit)
                .await
                .unwrap()
                .replication()
                .await
                .unwrap();
            assert_eq!(info.role == Role::Primary, unit == 2);
            let client = caller.sentinel(unit).await.unwrap();
            assert_eq!(client.primary_address().await.unwrap(), Some(server(2)));
        }
    });
}

#[test]
fn a_switchover_waits_for_a_busy_disk_but_not_for_long_and_not_in_one_pause() {
    for (busy_ms, expected_ms) in [(0, 0..200), (700, 700..900), (60_000, 2000..2200)] {
        play(3, async |caller| {
            caller
                .world
                .with(|all| all.hosts[1].server.fsync_until = all.now + busy_ms);
            let sentinels = (0..3).map(sentinel).collect();
            let plan = SwitchoverPlan::new(server(0), server(2), vec![server(1)], sentinels);
            let begun = Instant::now();
            let record = switchover::switch_over(&plan, &caller.credentials).await;
            let (took_ms, record) = (begun.elapsed().as_millis(), record.unwrap());
            assert!(expected_ms.contains(&took_ms), "{busy_ms}: {took_ms} ms");
            assert!(record.phases.pause_ms < 100, "{record:?}");
        });
    }
}

#[test]
fn sentinels_are_reset_until_they_know_exactly_the_members() {
    play(4, async |caller| {
        caller.world.with(|all| {
            all.kill_server(HOSTS[3]);
            all.stop_sentinel(HOSTS[3]);
        });
        let membership = Membership::new(
            server(0),
            vec![server(1), server(2)],
            (0..3).map(sentinel).collect(),
        );
        let mut unproven = Unproven::default();
        let pruned = membership::prune(&membership, &caller.credentials, &mut unproven);
        assert_eq!(pruned.await.unwrap().reset.len(), 3);
        for unit in 0..3 {
            let peers = caller
                .sentinel(unit)
                .await
                .unwrap()
                .sentinels()
                .await
                .unwrap();
            assert_eq!(peers.len(), 2);
        }
    });
}

#[test]
fn a_failover_is_heard_of() {
    play(3, async |caller| {
        let user = InternalUser::CharmedSentinelOperator;
        let password = caller.credentials.password(user);
        let at = sentinel(1);
        let events = SentinelEvents::subscribe(&at, user, password).await;
        let mut events = events.unwrap();
        caller.world.with(|all| all.kill_server(HOSTS[0]));
        let mut agreed = false;
        loop {
            match events.next().await.unwrap() {
                SentinelEvent::Instance {
                    what: InstanceEvent::ObjectivelyDown,
                    kind: InstanceKind::Primary,
                    address,
                } => agreed = address == server(0),
                SentinelEvent::SwitchPrimary { from, to } => {
                    assert_eq!(from, server(0));
                    let new = caller.server(if to == server(1) { 1 } else { 2 });
                    let info = new.await.unwrap().replication().await.unwrap();
                    assert_eq!(info.role, Role::Primary);
                    break;
                }
                _ => {}
            }
        }
        assert!(agreed || caller.world.begun.elapsed() > Duration::from_secs(5));
        caller.world.with(|all| all.stop_sentinel(HOSTS[1]));
        while events.next().await.is_some() {}
    });
}

#[test]
fn the_lease_is_taken_once_and_confirmed_by_replicas() {
    play(3, async |caller| {
        let (ttl, limit) = (Duration::from_secs(30), Duration::from_secs(1));
        let primary = caller.server(0).await.unwrap();
        assert_eq!(primary.lease_holder().await.unwrap(), None);
        let confirmed = primary.lease_confirm("valkey/1", ttl, 1, limit).await;
        assert!(confirmed.unwrap());
        let other = primary.lease_take("valkey/2", ttl).await.unwrap();
        assert!(matches!(other, LeaseOutcome::HeldBy(holder) if holder.token == "valkey/1"));
        let renewed = primary.lease_renew("valkey/1", ttl).await;
        assert_eq!(renewed.unwrap(), LeaseOutcome::Renewed);
        let replica = caller.server(1).await.unwrap();
        assert!(replica.lease_holder().await.unwrap().is_some());
        let refused = replica.lease_take("valkey/2", ttl).await;
        assert!(matches!(refused, Err(ValkeyError::ReadOnly { .. })));
        // Too few replicas: it is waited for them as long as said.
        caller.world.with(|all| {
            all.freeze_server(HOSTS[1]);
            all.freeze_server(HOSTS[2]);
        });
        let begun = Instant::now();
        let confirmed = primary.lease_confirm("valkey/1", ttl, 1, limit).await;
        assert!(!confirmed.unwrap() && begun.elapsed() >= limit);
        assert!(primary.lease_release("valkey/1").await.unwrap());
        assert_eq!(primary.lease_holder().await.unwrap(), None);
        let fence = primary.config_set(&[("min-replicas-to-write", "1")]);
        fence.await.unwrap();
        sleep(Duration::from_secs(5)).await;
        let fenced = primary.lease_take("valkey/2", ttl).await;
        assert!(matches!(fenced, Err(ValkeyError::NoReplicas { .. })));
    });
}

#[test]
fn what_waits_for_a_frozen_or_paused_server_is_done_when_it_goes_on() {
    play(3, async |caller| {
        let second = Duration::from_secs(1);
        let primary = caller.server(0).await.unwrap();
        caller.world.with(|all| all.freeze_server(HOSTS[0]));
        let thaw = async {
            sleep(second).await;
            caller.world.with(|all| all.thaw_server(HOSTS[0]));
        };
        let begun = Instant::now();
        let settings = [("min-replicas-to-write", "9")];
        let (set, ()) = tokio::join!(primary.config_set(&settings), thaw);
        set.unwrap();
        assert_eq!(begun.elapsed(), second);
        primary
            .config_set(&[("min-replicas-to-write", "0")])
            .await
            .unwrap();

        primary.client_pause_write(second).await.unwrap();
        let begun = Instant::now();
        assert!(
            primary
                .lease_take("valkey/1", second)
                .await
                .unwrap()
                .is_mine()
        );
        assert_eq!(begun.elapsed(), second);

        // A connection ends with the process, whoever is there by then.
        caller.world.with(|all| all.kill_server(HOSTS[0]));
        let start = ServerStart::default();
        caller.world.with(|all| all.start_server(HOSTS[0], &start));
        sleep(second).await;
        assert!(matches!(
            primary.ping().await,
            Err(ValkeyError::Unreachable { .. })
        ));
        let primary = caller.server(0).await.unwrap();
        primary.ping().await.unwrap();
        primary.shutdown(ShutdownSave::Save, second).await.unwrap();
        let refused = caller.server(0).await.err();
        assert!(matches!(refused, Some(ValkeyError::Unreachable { .. })));
    });
}

#[test]
fn a_server_has_the_settings_and_users_of_its_files() {
    play(2, async |caller| {
        let replication = InternalUser::CharmedReplication;
        let mut settings = ServerSettings {
            version: Version::new(8, 0, 1),
            endpoint: server(1),
            data_dir: "/data".into(),
            users_file: "/users".into(),
            replication_password: caller.credentials.password(replication).clone(),
            replicaof: Some(server(0)),
            min_replicas_to_write: 1,
            start_from: StartFrom::Persistence,
            memory_total_bytes: None,
            options: Options::default(),
            tls_file: None,
            peer_tls: None,
        };
        let users = server_users(&caller.credentials, None);
        caller.world.with(|all| {
            all.kill_server(HOSTS[1]);
            all.start_server_from(HOSTS[1], &settings.render().unwrap(), &users);
        });
        sleep(Duration::from_secs(3)).await;
        let client = caller.server(1).await.unwrap();
        let names: Vec<&str> = settings.run_time().iter().map(|(name, _)| *name).collect();
        let found = client.config_get(&names).await.unwrap();
        assert_eq!(
            (found.len(), settings.differing(&found)),
            (names.len(), vec![])
        );
        assert!(client.info().await.unwrap().is_synced_replica());
        let before = client.acl_list().await.unwrap();
        client.set_users(&users).await.unwrap();
        assert_eq!(client.acl_list().await.unwrap(), before);
        assert_eq!(
            client.acl_users().await.unwrap().len(),
            before.lines().count()
        );
        // Stopped in order it goes on from its snapshot, and begins its log when told to.
        client
            .shutdown(ShutdownSave::Save, Duration::from_secs(9))
            .await
            .unwrap();
        settings.start_from = StartFrom::Snapshot;
        let copies = caller.world.with(|all| all.resyncs().1);
        caller.world.with(|all| {
            all.start_server_from(HOSTS[1], &settings.render().unwrap(), &users);
        });
        sleep(Duration::from_secs(3)).await;
        let client = caller.server(1).await.unwrap();
        assert!(!client.info().await.unwrap().persistence.aof_enabled);
        client.config_set(&[("appendonly", "yes")]).await.unwrap();
        assert!(client.info().await.unwrap().persistence.aof_enabled);
        assert_eq!(caller.world.with(|all| all.resyncs().1), copies);
    });
}

#[test]
fn a_replica_that_dies_right_after_a_copy_starts_with_what_it_had_before() {
    play(1, async |caller| {
        let write = |host: &str| {
            let write = ServerCommand::Write { client: 1 };
            let written = caller
                .world
                .with(|all| all.server_command(host, host, &write));
            let Ok(models::Reply::Written(write)) = written else {
                panic!("{written:?}")
            };
            write
        };
        caller.world.with(|all| {
            all.add_host(HOSTS[1]);
            all.start_server(HOSTS[1], &ServerStart::default());
        });
        sleep(Duration::from_secs(1)).await;
        let (theirs, own) = (write(HOSTS[0]), write(HOSTS[1]));
        let replica = caller.server(1).await.unwrap();
        replica.replicaof(Some(&server(0))).await.unwrap();
        while !replica.info().await.unwrap().is_synced_replica() {
            sleep(Duration::from_millis(1)).await;
        }
        let has = |write| caller.world.with(|all| all.contains(HOSTS[1], write));
        assert_eq!((has(theirs), has(own)), (true, false));
        assert!(
            replica
                .info()
                .await
                .unwrap()
                .persistence
                .aof_rewrite_in_progress
        );
        caller.world.with(|all| all.kill_server(HOSTS[1]));
        assert_eq!((has(theirs), has(own)), (false, true));
    });
}
