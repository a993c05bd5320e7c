//! The charm in pods under continuous writes: real servers and Sentinels under real Pebble, reached by name, in pods
//! that return with other addresses.
//!
//! Needs root, since `juju-local` builds pods from namespaces. Each test has its own network. The clients resolve all
//! names, as they would in a cluster. Each case prints what it cost; `docs/benchmarks.md` has the figures.

use std::{
    ops::Deref,
    time::{Duration, Instant},
};

use testkit::{
    drills::IN_FLIGHT,
    hooks, large_data,
    model::{A_UNIT, Model, Unit},
    oracles::Settled,
    pods::Net,
    rolling::{Story, watched},
    timing::{self, PLANNED_GAP, SERVER_HUNG},
    writers::Writers,
};

use crate::health::check;

/// The application in pods, and clients that write.
struct Pods {
    // Dropped in this order: the clients, the model, the network.
    writers: Option<Writers>,
    model: Model,
    _net: Net,
}

/// What an event cost.
struct Cost {
    settled: Settled,
    gap: Duration,
    story: Story,
}

impl Deref for Pods {
    type Target = Model;

    fn deref(&self) -> &Model {
        &self.model
    }
}

impl Pods {
    fn deployed(units: usize) -> (Self, Settled) {
        let net = Net::enter();
        let model = Model::in_pods().detecting();
        model.deploy(units, &[("health-port", "8008")]);
        let settled = model.settled(units, A_UNIT * u32::try_from(units).unwrap_or(1));
        let writers = Some(Writers::start_usual(&model));
        let pods = Self {
            writers,
            model,
            _net: net,
        };
        (pods, settled)
    }

    fn writers(&self) -> &Writers {
        self.writers.as_ref().expect("the clients write")
    }

    /// Triggers an event, waits until `units` pods have settled, and returns what it cost.
    fn cost(&self, what: &str, units: usize, event: impl FnOnce()) -> Cost {
        let begun = Instant::now();
        let (settled, story) = watched(&self.model, || {
            event();
            self.writers().flowing(&self.model);
            self.settled(units, A_UNIT * 3)
        });
        let whole = begun.elapsed();
        self.writers().flowing(&self.model);
        let gap = self.writers().longest_gap(begun);
        println!(
            "pods | {what} | writes paused for {} ms | recovered after {:.1} s | {} partial, {} full copies",
            gap.as_millis(),
            whole.as_secs_f64(),
            story.partial,
            story.full,
        );
        Cost {
            settled,
            gap,
            story,
        }
    }

    /// Evicts pods and waits until they have returned with other addresses.
    fn evict(&self, options: &[&str], pods: &[Unit]) {
        let names: Vec<&str> = pods.iter().map(|unit| unit.name.as_str()).collect();
        self.handle(&[&["evict"], options, &names].concat());
        self.wait_until("the pods have returned", A_UNIT * 2, || {
            let now = self.units();
            let returned = |unit: &Unit| {
                now.iter()
                    .any(|one| one.name == unit.name && one.address != unit.address)
            };
            if pods.iter().all(returned) {
                Ok(())
            } else {
                Err(format!("{now:?}"))
            }
        });
    }

    /// Kills a unit's server, as a crash would.
    fn kill_server(&self, unit: &Unit) {
        hooks::exec(
            self,
            &unit.name,
            "PEBBLE_SOCKET=/charm/containers/valkey/pebble.socket /charm/bin/pebble signal SIGKILL server",
        );
    }

    /// Stops the clients and expects that at most `most` acknowledged writes are missing.
    fn expect_lost_at_most(mut self, most: usize, settled: &Settled) {
        let writers = self.writers.take().expect("the clients write");
        let verdict = writers.verify(&self.model, settled.primary.address);
        println!(
            "pods | acknowledged writes lost: {} of {}",
            verdict.lost.len(),
            verdict.acknowledged.len()
        );
        verdict.expect_lost_at_most(most);
    }
}

impl Cost {
    fn expect_gap(&self, most: Duration) -> &Self {
        timing::at_most("gap of writes", self.gap, most);
        self
    }
}

#[test]
fn scaling_pods_up_and_down_loses_nothing() {
    let (pods, _) = Pods::deployed(3);
    pods.cost("3 to 5 units", 5, || {
        pods.juju(&["scale-application", "valkey", "5"]);
    });
    let highest = pods.unit("valkey/4");
    let cost = pods.cost("switchover by action", 5, || {
        pods.switch_over(Some(&highest.name));
    });
    cost.expect_gap(PLANNED_GAP);
    assert_eq!(cost.settled.primary.name, highest.name);
    // The removed pods include the primary's, and they all end at the same time.
    let cost = pods.cost(
        "5 to 2 units, the primary among the removed ones",
        2,
        || {
            pods.juju(&["scale-application", "valkey", "2"]);
            pods.wait_until("the others are gone", A_UNIT * 3, || {
                match pods.units().len() {
                    2 => Ok(()),
                    left => Err(format!("{left} units")),
                }
            });
        },
    );
    cost.expect_gap(PLANNED_GAP);
    // The new pods have the numbers of removed ones and get their storage back.
    let cost = pods.cost("2 to 3 units, with their old storage", 3, || {
        pods.juju(&["scale-application", "valkey", "3"]);
    });
    pods.expect_lost_at_most(0, &cost.settled);
}

#[test]
fn an_evicted_primary_switches_over_and_a_refresh_replaces_one_pod_at_a_time() {
    let (pods, settled) = Pods::deployed(3);
    let primary = settled.primary;
    let cost = pods.cost("the primary's pod is evicted", 3, || {
        pods.evict(&[], std::slice::from_ref(&primary));
    });
    assert_ne!(cost.settled.primary.name, primary.name);
    cost.expect_gap(PLANNED_GAP).story.expect_partial(1);
    let before = pods.units();
    let cost = pods.cost("all pods are replaced by a refresh, one by one", 3, || {
        let charm = testkit::charm::in_pods().display().to_string();
        pods.juju(&["refresh", "valkey", "--path", &charm]);
        pods.wait_until("all pods are new", A_UNIT * 3, || {
            let now = pods.units();
            let same = |unit: &Unit| before.iter().any(|one| one.address == unit.address);
            if now.len() == 3 && !now.iter().any(same) {
                Ok(())
            } else {
                Err(format!("{now:?}"))
            }
        });
    });
    cost.expect_gap(PLANNED_GAP).story.expect_partial(3);
    assert_eq!(cost.story.order(), ["valkey/2", "valkey/1", "valkey/0"]);
    pods.expect_lost_at_most(0, &cost.settled);
}

#[test]
fn crashed_servers_and_containers_restart_and_lose_at_most_writes_in_flight() {
    let (pods, settled) = Pods::deployed(3);
    let restart = |unit: &Unit| pods.handle(&["container-restart", &unit.name, "valkey"]);
    let replica = &settled.replicas[0];
    let cost = pods.cost("a replica's container restarts", 3, || restart(replica));
    assert_eq!(cost.settled.primary.name, settled.primary.name);
    cost.expect_gap(PLANNED_GAP);
    // Which unit is the primary afterwards depends on what is faster: the pre-start check of the restarted server, or
    // the failover.
    let primary = cost.settled.primary.clone();
    let cost = pods.cost("the primary's server is killed", 3, || {
        pods.kill_server(&primary);
    });
    cost.expect_gap(SERVER_HUNG);
    let primary = cost.settled.primary.clone();
    let cost = pods.cost("the primary's container restarts", 3, || restart(&primary));
    cost.expect_gap(SERVER_HUNG);
    let primary = cost.settled.primary.clone();
    let cost = pods.cost(
        "the primary's pod is deleted without a grace period",
        3,
        || {
            pods.evict(&["--now"], std::slice::from_ref(&primary));
        },
    );
    cost.expect_gap(SERVER_HUNG);
    pods.expect_lost_at_most(3 * IN_FLIGHT, &cost.settled);
}

#[test]
fn all_pods_return_at_new_addresses_with_their_data() {
    let (pods, _) = Pods::deployed(3);
    let before = pods.units();
    let cost = pods.cost("all pods are lost at once", 3, || {
        pods.evict(&["--now"], &before);
    });
    pods.wait_until(
        "the primary is healthy at its new address",
        A_UNIT,
        || match check(&cost.settled.primary, "/primary") {
            200 => Ok(()),
            other => Err(other.to_string()),
        },
    );
    pods.expect_lost_at_most(IN_FLIGHT, &cost.settled);
}

#[test]
fn after_scaling_to_zero_a_pod_continues_with_its_volume_or_says_that_it_has_another() {
    let _net = Net::enter();
    for variant in ["3.6", "4.0"] {
        let model = Model::in_pods();
        model.handle(&["variant", variant]);
        model.deploy(1, &[]);
        let ask = |command: &[&str]| {
            let address = model.settled(1, A_UNIT * 2).primary.address;
            let mut wire = model.server(address).expect("the primary answers");
            wire.call(command).expect("an answer").text()
        };
        assert_eq!(ask(&["SET", "survives", "1"]).as_deref(), Some("OK"));
        model.juju(&["scale-application", "valkey", "0"]);
        model.wait_until("the pod is gone", A_UNIT, || {
            let left = model.units().len();
            (left == 0).then_some(()).ok_or(format!("{left} units"))
        });
        model.juju(&["scale-application", "valkey", "1"]);
        if variant == "4.0" {
            // Juju does not attach the former volume.
            let words = ["new volume", "confirm-data-source", "import"];
            hooks::says(&model, "valkey/0", &words);
            let parameters = ["unit=valkey/0", "empty=true"];
            let ended = model.run("valkey/0", "confirm-data-source", &parameters);
            assert!(ended.completed(), "{}", ended.all());
        }
        let expected = (variant == "3.6").then_some("1");
        assert_eq!(ask(&["GET", "survives"]).as_deref(), expected, "{variant}");
    }
}

#[test]
fn a_crashed_replica_with_much_data_starts_without_its_files() {
    let (pods, _) = Pods::deployed(3);
    let (primary, replicas) = large_data::fill(&pods);
    pods.kill_server(&replicas[0]);
    large_data::expect_empty_start(&pods, &replicas[0], &primary);
    let settled = pods.settled(3, A_UNIT);
    pods.expect_lost_at_most(0, &settled);
}
