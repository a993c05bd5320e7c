//! A real Prometheus watches three units under load. Planned operations cause no alert, and each fault exactly its own.

use std::{
    collections::BTreeSet,
    fs,
    time::{Duration, Instant},
};

use rustix::process::Signal;

use crate::{
    net::{Action, Direction},
    world::World,
};
use testkit::{
    charm,
    hooks::signal,
    model::{A_UNIT, number},
    oracles::{self, Settled},
    programs::repository,
    prometheus::{PORT, Prometheus},
};

/// Shorter times for the rules. With them, planned operations have less room than in production.
const FASTER: [(&str, &str); 4] = [
    ("for: 1m", "for: 25s"),
    ("for: 2m", "for: 30s"),
    ("for: 5m", "for: 45s"),
    ("< 900", "< 70"),
];

/// How long a fault lasts at least, so that a wrong alert has the time to fire.
const FAULT: Duration = Duration::from_secs(60);

struct Watched {
    prometheus: Prometheus,
    world: World,
}

impl Watched {
    fn new(case: &'static str) -> Self {
        let world = World::with_disks(case, 3, Some(600));
        world.model.configure(&[("metrics-port", "9121")]);
        let read = |name| fs::read_to_string(repository().join("monitoring").join(name)).unwrap();
        let rules = read("alerts.yaml") + &read("host-alerts.yaml").replace("groups:", "");
        let rules = FASTER.iter().fold(rules, |rules, (slow, fast)| {
            assert!(rules.contains(slow), "{slow}");
            rules.replace(slow, fast)
        });
        Self {
            prometheus: Prometheus::start(&rules),
            world,
        }
    }

    /// Waits until `units` units have settled and report the same last change, and no alert is pending.
    fn calm(&self, units: usize) -> Settled {
        let Self { prometheus, world } = self;
        let settled = world.model.settled(units, A_UNIT * 3);
        let all = world.model.units().into_iter();
        prometheus.watch(all.map(|unit| (unit.name, format!("{}:{PORT}", unit.address))));
        world
            .model
            .wait_until("no alert is pending", A_UNIT * 2, || {
                prometheus.has(&format!("count(valkey_members == {units}) == {units}"))?;
                prometheus.has("count(count_values by (kind) ('at', valkey_last_primary_change_timestamp_seconds)) == 1")?;
                let alerts = prometheus.alerts("ALERTS")?;
                alerts.is_empty().then_some(()).ok_or(format!("{alerts:?}"))
            });
        settled
    }

    fn fired_since(&self, begun: Instant) -> BTreeSet<String> {
        let time = begun.elapsed().as_millis() + 1;
        self.prometheus
            .alerts(&format!("ALERTS{{alertstate='firing'}}[{time}ms]"))
            .unwrap()
    }

    /// Expects exactly these alerts from the start of a fault until all is well again.
    fn expect<T>(
        &mut self,
        alerts: &str,
        fault: impl FnOnce(&mut World, Settled) -> T,
        repair: impl FnOnce(&mut World, T),
    ) {
        let expected: BTreeSet<String> = alerts.split(' ').map(str::to_owned).collect();
        let settled = self.calm(3);
        let begun = Instant::now();
        let broken = fault(&mut self.world, settled);
        self.world.model.wait_until(alerts, FAULT * 2, || {
            std::thread::sleep(Duration::from_secs(1));
            let fired = self.fired_since(begun);
            (fired.is_superset(&expected) && begun.elapsed() > FAULT)
                .then_some(())
                .ok_or(format!("{fired:?}"))
        });
        repair(&mut self.world, broken);
        self.calm(3);
        assert_eq!(self.fired_since(begun), expected);
        println!("fired and ended within {:.0?}: {alerts}", begun.elapsed());
    }
}

#[test]
fn planned_operations_cause_no_alert() {
    let watched = Watched::new("planned_operations_cause_no_alert");
    let model = &watched.world.model;
    watched.calm(3);
    let begun = Instant::now();
    model.switch_over(None);
    watched.calm(3);
    model.juju(&[
        "refresh",
        "valkey",
        "--path",
        charm::folder().to_str().unwrap(),
    ]);
    model.configure(&[("databases", "20")]);
    for unit in model.units() {
        model.wait_until("the unit has restarted", A_UNIT * 3, || {
            let databases = oracles::setting(model, &unit, "databases")?;
            (databases == "20").then_some(()).ok_or(databases)
        });
    }
    watched.calm(3);
    model.add_units(1);
    for units in [4, 3] {
        model.remove_units(&[&watched.calm(units).primary.name]);
    }
    watched.calm(2);
    assert_eq!(watched.fired_since(begun), BTreeSet::new());
    watched
        .prometheus
        .has("max_over_time(valkey_rolling_restart_in_progress[1h]) == 1")
        .unwrap();
}

#[test]
fn a_killed_and_an_isolated_primary_cause_their_alerts() {
    let mut watched = Watched::new("a_killed_and_an_isolated_primary_cause_their_alerts");
    watched.expect(
        "HostDown ValkeyFailover ValkeyRedundancyLost",
        |world, now| {
            world.model.handle(&["kill", &now.primary.name]);
            now.primary
        },
        |world, unit| world.model.handle(&["reboot", &unit.name]),
    );
    watched.expect(
        "ValkeyFailover ValkeyRedundancyLost ValkeySentinelsDisagree",
        |world, now| {
            world.isolate(&now.primary, Direction::Both, Action::Drop);
            now.primary
        },
        |world, unit| world.rejoin(&unit),
    );
}

#[test]
fn isolated_and_frozen_replicas_cause_their_alerts() {
    let mut watched = Watched::new("isolated_and_frozen_replicas_cause_their_alerts");
    watched.expect(
        "ValkeyDown ValkeyRedundancyLost ValkeySentinelDown",
        |world, now| {
            let (model, unit) = (&world.model, now.replicas[0].clone());
            let processes = [
                model.server_process(unit.address),
                model.sentinel_process(unit.address),
            ];
            for process in processes {
                signal(process, Signal::STOP);
            }
            processes
        },
        |_, processes| processes.into_iter().for_each(World::wake),
    );
    watched.expect(
        "HostDown ValkeyNoWritablePrimary ValkeyRedundancyLost ValkeyReplicaDisconnected",
        |world, now| {
            world.model.handle(&["kill", &now.replicas[0].name]);
            world.isolate(&now.replicas[1], Direction::Both, Action::Drop);
            now.replicas
        },
        |world, units| {
            world.rejoin(&units[1]);
            world.model.handle(&["reboot", &units[0].name]);
        },
    );
}

#[test]
fn full_disks_memory_and_connections_cause_their_alerts() {
    let mut watched = Watched::new("full_disks_memory_and_connections_cause_their_alerts");
    watched.expect(
        "ValkeyMemoryAlmostFull ValkeyTooManyConnections",
        |world, now| {
            let connect = |_| world.model.server(now.primary.address).unwrap();
            // These alone are enough for the alert, because the writers come and go while the memory is full.
            let mut clients: Vec<_> = (0..185).map(connect).collect();
            clients[0]
                .call(&["SETRANGE", "large", "16000000", "x"])
                .unwrap();
            world
                .model
                .configure(&[("maxmemory", "16mb"), ("maxclients", "200")]);
            clients
        },
        |world, _| {
            world
                .model
                .configure(&[("maxmemory", ""), ("maxclients", "10000")]);
        },
    );
    watched.expect(
        "ValkeyDiskAlmostFull ValkeyFailover ValkeyPersistenceFailing ValkeyRedundancyLost ValkeyReplicaDisconnected",
        |world, now| {
            let disk = usize::try_from(number(&now.primary.name)).unwrap();
            world.disks[disk].fill();
            disk
        },
        |world, disk| world.disks[disk].clear(),
    );
}
