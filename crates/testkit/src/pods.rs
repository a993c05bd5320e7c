//! The charm in pods under continuous writes, in a network namespace of their own.

use std::fs::{self, File};
use std::ops::Deref;
use std::os::fd::AsFd as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::{
    charm, hooks,
    model::{A_UNIT, Model, Unit},
    oracles::Settled,
    rolling::{Story, watched},
    timing,
    writers::Writers,
};

/// Timeout for creating the network.
const PATIENCE: Duration = Duration::from_secs(20);

/// A network namespace that exists as long as this value. The thread that creates it is inside, with all processes
/// that it starts.
#[derive(Debug)]
pub struct Net(Child);

impl Net {
    /// Creates a network with a loopback device and moves the calling thread into it.
    pub fn enter() -> Self {
        let holder = Command::new("unshare")
            .args(["--net", "--", "sleep", "infinity"])
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        let net = Self(holder);
        let place = format!("/proc/{}/ns/net", net.0.id());
        let own = fs::read_link("/proc/thread-self/ns/net").unwrap();
        let begin = Instant::now();
        while fs::read_link(&place).ok().as_ref() == Some(&own) {
            assert!(
                begin.elapsed() < PATIENCE,
                "cannot create a network namespace: run this test as root"
            );
            std::thread::sleep(Duration::from_millis(2));
        }
        let file = File::open(&place).unwrap();
        move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        let up = Command::new("ip")
            .args(["link", "set", "lo", "up"])
            .status();
        assert!(up.unwrap().success());
        net
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The application in pods, and clients that write.
pub struct Pods {
    // Dropped in this order: the clients, the model, the network.
    writers: Option<Writers>,
    model: Model,
    _net: Net,
}

/// What an event cost.
pub struct Cost {
    /// The application afterwards.
    pub settled: Settled,
    gap: Duration,
    /// The restarts.
    pub story: Story,
}

impl Deref for Pods {
    type Target = Model;

    fn deref(&self) -> &Model {
        &self.model
    }
}

impl Pods {
    /// Deploys pods in a new network.
    pub fn deployed(units: usize) -> (Self, Settled) {
        let net = Net::enter();
        Self::of(net, Model::in_pods().detecting(), units)
    }

    /// Deploys pods into an empty model in this network.
    pub fn of(net: Net, model: Model, units: usize) -> (Self, Settled) {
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

    /// Stops the usual clients, for a test that has its own.
    pub fn stop_writers(&mut self) {
        let mut writers = self.writers.take().expect("the clients write");
        writers.finish();
        let primary = self.settled(self.units().len(), A_UNIT).primary;
        crate::model::call(self, &primary, &["FLUSHALL"]);
    }

    fn writers(&self) -> &Writers {
        self.writers.as_ref().expect("the clients write")
    }

    /// Triggers an event, waits until `units` pods have settled, and returns what it cost.
    pub fn cost(&self, what: &str, units: usize, event: impl FnOnce()) -> Cost {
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
    pub fn evict(&self, options: &[&str], pods: &[Unit]) {
        let names: Vec<&str> = pods.iter().map(|unit| unit.name.as_str()).collect();
        self.handle(&[&["evict"], options, &names].concat());
        self.await_new(pods);
    }

    /// Waits until these pods have returned with other addresses.
    pub fn await_new(&self, pods: &[Unit]) {
        let limit = A_UNIT * 3 * u32::try_from(pods.len()).unwrap_or(1);
        self.wait_until("the pods have returned", limit, || {
            let now = self.units();
            let returned = |unit: &Unit| {
                now.iter()
                    .any(|it| it.name == unit.name && it.address != unit.address)
            };
            if pods.iter().all(returned) {
                Ok(())
            } else {
                Err(format!("{now:?}"))
            }
        });
    }

    /// Waits until all pods are ready.
    pub fn await_ready(&self) {
        self.wait_until("all pods are ready", A_UNIT, || {
            let pods = self.juju(&["handle", "pods"]);
            if pods.contains("false") {
                Err(pods)
            } else {
                Ok(())
            }
        });
    }

    /// Gives the application another revision of the charm.
    pub fn refresh(&self) {
        let charm = charm::in_pods().display().to_string();
        self.juju(&["refresh", "valkey", "--path", &charm]);
    }

    /// Kills a unit's server, as a crash would.
    pub fn kill_server(&self, unit: &Unit) {
        hooks::exec(
            self,
            &unit.name,
            "PEBBLE_SOCKET=/charm/containers/valkey/pebble.socket /charm/bin/pebble signal SIGKILL server",
        );
    }

    /// Stops the clients and expects that at most `most` acknowledged writes are missing.
    pub fn expect_lost_at_most(mut self, most: usize, settled: &Settled) {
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
    /// Expects that writes paused for at most so long, in the tier that checks times.
    pub fn expect_gap(&self, most: Duration) -> &Self {
        timing::at_most("gap of writes", self.gap, most);
        self
    }
}
