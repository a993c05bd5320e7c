//! The charm in pods under continuous writes: real servers and Sentinels under real Pebble, reached by name, in pods
//! that return with other addresses.
//!
//! Needs root, since `juju-local` builds pods from namespaces. Each test has its own network. The clients resolve all
//! names, as they would in a cluster. Each case prints what it cost; `docs/benchmarks.md` has the figures.

use std::{fs, time::Duration};

use testkit::{
    drills::IN_FLIGHT,
    gateway, hooks, large_data,
    model::{A_UNIT, Model, Unit},
    pods::{Net, Pods},
    programs,
    timing::{PLANNED_GAP, SERVER_HUNG},
    writers::{Kind, Writers},
};

use crate::health::check;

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
fn a_move_goes_on_when_the_primary_is_evicted() {
    let _net = Net::enter();
    let model = Model::in_pods().with_units(3);
    testkit::foreign::move_in(&model, 3, |primary| {
        model.handle(&["evict", &primary.name]);
        model.promoted(primary);
    });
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
    // Without trust, only the pod's readiness holds the refresh, for longer than an ending pod would wait.
    pods.handle(&["setting", "start-delay-seconds=30"]);
    let cost = pods.cost("a refresh without trust, 30 s for each start", 3, || {
        let before = pods.units();
        pods.refresh();
        pods.await_new(&before);
    });
    assert_eq!(cost.story.most_down, 1);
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

#[test]
fn a_stop_that_comes_late_or_only_in_the_next_pod_costs_no_copy() {
    let (pods, mut settled) = Pods::deployed(3);
    // Pebble waits 13 s for the charm.
    pods.handle(&["setting", "stop-delay-seconds=17"]);
    for what in ["`stop` comes after 17 s", "`stop` is cut off"] {
        let primary = settled.primary;
        let cost = pods.cost(what, 3, || pods.evict(&[], std::slice::from_ref(&primary)));
        assert_ne!(cost.settled.primary.name, primary.name, "{what}");
        cost.expect_gap(PLANNED_GAP).story.expect_partial(1);
        settled = cost.settled;
        pods.handle(&["setting", "stop-delay-seconds=0", "retry-seconds=1"]);
        let hangs = r#"sed -i '2i [ "$JUJU_DISPATCH_PATH" != hooks/stop ] || sleep 600' dispatch"#;
        hooks::exec(&pods, &settled.primary.name, hangs);
    }
    pods.expect_lost_at_most(0, &settled);
}

#[test]
fn the_pebble_of_the_oldest_juju_runs_the_pods() {
    let net = Net::enter();
    let model = Model::in_pods();
    let pebble = format!("pebble={}", programs::oldest_pebble().display());
    model.handle(&["setting", &pebble]);
    let (pods, settled) = Pods::of(net, model, 2);
    let cost = pods.cost("an eviction with the oldest Pebble", 2, || {
        pods.evict(&[], std::slice::from_ref(&settled.primary));
    });
    assert_ne!(cost.settled.primary.name, settled.primary.name);
    pods.await_ready();
    pods.expect_lost_at_most(0, &cost.settled);
}

#[test]
fn logs_show_valkey_and_the_watcher_and_the_status_names_dns() {
    let _net = Net::enter();
    let model = Model::in_pods().with_units(1);
    hooks::rests(&model, "valkey/0");
    let requests = || {
        let log = fs::read_to_string(model.server_log("valkey/0")).unwrap();
        log.matches("GET /v1/services").count()
    };
    let before = requests();
    assert!(before > 0, "Pebble logs each request");
    std::thread::sleep(Duration::from_secs(10));
    // The watcher asks twice a minute for each of two services.
    assert!(requests() - before <= 4, "{} requests", requests() - before);

    hooks::hook(&model, "valkey/0");
    let log = model.juju(&["debug-log", "-n", "1000"]);
    let line = log.lines().find(|line| line.contains("watcher: Watching"));
    assert!(line.is_some_and(|line| line.contains(r#"at="20"#)), "{log}");

    for trouble in ["names-delay-seconds=2", "names-silent=true"] {
        model.handle(&["setting", trouble]);
        hooks::hook(&model, "valkey/0");
        hooks::notes(&model, "valkey/0", "the cluster's DNS does not answer");
        model.handle(&["setting", "names-delay-seconds=0", "names-silent=false"]);
        model.wait_until("the status is back by itself", A_UNIT, || {
            let message = model.unit("valkey/0").message;
            if message.contains("DNS") {
                Err(message)
            } else {
                Ok(())
            }
        });
    }
}

#[test]
fn pods_without_plain_ports_restart_a_killed_server() {
    let model = Model::in_pods();
    model.deploy(2, &[("tls-only", "true")]);
    let closed = || {
        model.wait_until("the plain ports are closed", A_UNIT * 3, || {
            let is_open = |unit: &testkit::model::Unit| {
                [6379, 26379]
                    .iter()
                    .any(|port| std::net::TcpStream::connect((unit.address, *port)).is_ok())
            };
            model
                .units()
                .into_iter()
                .find(is_open)
                .map_or(Ok(()), |unit| Err(format!("{unit:?}")))
        });
        model.settled(2, A_UNIT * 2)
    };
    model.settled(2, A_UNIT * 3);
    let replica = closed().replicas.remove(0);
    // The server ends without an answer.
    let _ = model
        .server(replica.address)
        .unwrap()
        .call(&["SHUTDOWN", "NOSAVE"]);
    closed();
    model.switch_over(None);
    closed();
}

#[test]
fn durable_writes_go_on_through_an_eviction_a_crash_and_a_refresh() {
    let (mut pods, _) = Pods::deployed(3);
    pods.stop_writers();
    pods.configure(&gateway::DURABLE);
    let primary = gateway::durable(&pods, 3).primary;
    let writers = Writers::start(&pods, &[Kind::Gateway; 3]);
    pods.evict(&[], &[primary]);
    pods.kill_server(&gateway::durable(&pods, 3).primary);
    writers.flowing(&pods);
    gateway::durable(&pods, 3);
    let before = pods.units();
    pods.refresh();
    pods.await_new(&before);
    writers.expect_nothing_lost(&pods, &gateway::durable(&pods, 3).primary);
}

#[test]
fn a_gateway_that_hangs_in_a_pod_is_restarted() {
    let (mut pods, _) = Pods::deployed(1);
    pods.stop_writers();
    pods.configure(&gateway::DURABLE);
    let unit = gateway::durable(&pods, 1).primary;
    // The pod has process ids of its own.
    let parent = || {
        let file = hooks::exec(&pods, &unit.name, "cat ../valkey/gateway.pid");
        serde_json::from_str::<serde_json::Value>(&file).unwrap()["pid"].to_string()
    };
    let hung = parent();
    let stop = format!("kill -STOP {hung} $(cat /proc/{hung}/task/{hung}/children)");
    hooks::exec(&pods, &unit.name, &stop);
    gateway::through(&pods, &unit, &["SET", "k", "v"]);
    assert_ne!(parent(), hung);
}
