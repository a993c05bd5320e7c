//! The charm deployed on machines, under continuous writes.

use std::{
    path::PathBuf,
    process::Command,
    sync::OnceLock,
    thread,
    time::{Duration, Instant},
};

use crate::machines::{Hold, Machines};
use testkit::{
    model::{A_UNIT, Model, Unit, number},
    oracles::{self, Settled},
    server_log,
    wire::info_field,
    writers::{Verdict, Writers},
};

pub use testkit::drills::{FAILOVER, IN_FLIGHT};

/// Longest until systemd has started a server without Juju: boot, pre-start check, loading.
pub const WITHOUT_JUJU: Duration = Duration::from_secs(40);
/// The services of each unit.
pub const SERVICES: [&str; 3] = ["server", "sentinel", "watch"];

/// Creates additional users on the machine of unit 3, so that files from another machine belong to nobody there.
const PREPARE: &str = "
if [ \"$(hostname)\" = u3 ]; then
    useradd --system somebody
    useradd --system somebody-else
fi
";

/// Everything that belongs to one test. Fields are dropped in this order.
pub struct World {
    writers: Option<Writers>,
    /// The model.
    pub model: Model,
    /// Its machines.
    pub machines: Machines,
}

impl World {
    /// Deploys units and starts the usual writers once the units have settled.
    pub fn new(units: usize) -> Self {
        Self::on(Machines::new(), units)
    }

    /// Like [`Self::new`], on the given machines.
    pub fn on(machines: Machines, units: usize) -> Self {
        machines.prepare(PREPARE);
        let model = machines.model(archive());
        let started = Instant::now();
        model.deploy(units, &[]);
        model.settled(units, A_UNIT * u32::try_from(units).unwrap_or(3));
        println!("{units} units settled after {:?}", started.elapsed());
        let writers = Some(Writers::start_usual(&model));
        Self {
            writers,
            model,
            machines,
        }
    }

    /// Returns the writers.
    pub fn writers(&self) -> &Writers {
        self.writers.as_ref().expect("the writers are running")
    }

    /// Waits until `units` units have settled and every writer writes; returns the units by role.
    pub fn settled(&self, units: usize) -> Settled {
        let settled = self.model.settled(units, A_UNIT * 2);
        self.writers().refresh(&self.model);
        self.writers().flowing(&self.model);
        settled
    }

    /// Stops the writers and checks what they wrote.
    pub fn verify(&mut self, primary: &Unit) -> Verdict {
        let writers = self.writers.take().expect("the writers are running");
        let verdict = writers.verify(&self.model, primary.address);
        for unit in self.model.units() {
            let server = service_of(&unit.name, "server");
            let log = format!("journalctl --no-pager --output=cat --unit={server}");
            server_log::expect_clean(&unit.name, &self.machines.on(&unit.name, &log));
        }
        println!(
            "{} writes acknowledged, {} lost",
            verdict.acknowledged.len(),
            verdict.lost.len()
        );
        verdict
    }

    /// Waits until a unit other than `lost` is the only primary.
    pub fn wait_for_failover(&self, lost: &Unit) -> Unit {
        let what = format!("another unit than {} is the primary", lost.name);
        self.model.wait_until(&what, FAILOVER, || {
            match &oracles::primaries(&self.model)[..] {
                [one] if one.name != lost.name => Ok(one.clone()),
                others => Err(format!("primaries: {others:?}")),
            }
        })
    }

    /// Kills a service's main process.
    pub fn kill_service(&self, unit: &str, service: &str) {
        let service = service_of(unit, service);
        self.machines.on(
            unit,
            &format!("systemctl kill --kill-who=main --signal=KILL {service}"),
        );
    }

    /// Returns the ID of a service's main process as its machine counts it, or 0 if there is none.
    pub fn process(&self, unit: &str, service: &str) -> String {
        let service = service_of(unit, service);
        let shown = self.machines.on(
            unit,
            &format!("systemctl show --property=MainPID --value {service}"),
        );
        shown.trim().to_owned()
    }

    /// Expects that all services of a unit run and start at boot, and that server and Sentinel do not run as root.
    pub fn expect_services(&self, unit: &str) {
        for service in SERVICES {
            let name = service_of(unit, service);
            let is = |what: &str| {
                let result = self
                    .machines
                    .try_on(unit, &format!("systemctl {what} {name}"));
                assert!(result.is_ok(), "{what}: {result:?}{}", self.journal(unit));
            };
            is("is-active");
            is("is-enabled");
            let process = self.process(unit, service);
            let user = self
                .machines
                .on(unit, &format!("stat --format=%U /proc/{process}"));
            assert_eq!(
                user.trim() == "root",
                service == "watch",
                "{name} runs as {user}"
            );
        }
    }

    /// Waits until a unit's server is a primary, or a replica with its link up; returns the role.
    pub fn wait_for_role(&self, unit: &Unit, limit: Duration) -> String {
        let what = format!("{} has a role", unit.name);
        self.model.wait_until(&what, limit, || {
            let info = self
                .model
                .replication(unit.address)
                .map_err(|error| error.to_string())?;
            let role = info_field(&info, "role").unwrap_or_default();
            let link = info_field(&info, "master_link_status");
            match link.as_deref() {
                None | Some("up") if !role.is_empty() => Ok(role),
                other => Err(format!("{role:?}, link {other:?}")),
            }
        })
    }

    /// Waits until a unit's server may be promoted.
    pub fn wait_until_promotable(&self, unit: &Unit, limit: Duration) {
        let what = format!("{} is promotable", unit.name);
        self.model.wait_until(&what, limit, || {
            let asked = ["CONFIG", "GET", "replica-priority"];
            let answer = self
                .model
                .server(unit.address)
                .and_then(|mut wire| wire.call(&asked))
                .map_err(|error| error.to_string())?;
            match answer.field("replica-priority").as_deref() {
                Some("100") => Ok(()),
                other => Err(format!("priority {other:?}")),
            }
        });
    }

    /// Waits until Juju's log contains what a unit's programs logged while no hook ran.
    pub fn wait_for_juju_log(&self, unit: &Unit, messages: &[&str]) {
        self.model
            .wait_until("Juju's log contains the messages", WITHOUT_JUJU, || {
                let log = self.model.juju(&["debug-log", "--include", &unit.name]);
                let logged: Vec<&str> = log
                    .lines()
                    .filter(|line| line.contains("watcher: "))
                    .collect();
                if messages
                    .iter()
                    .all(|text| logged.iter().any(|line| line.contains(text)))
                {
                    Ok(())
                } else {
                    Err(format!("{logged:#?}"))
                }
            });
    }

    /// Returns how many full copies all running servers have sent.
    pub fn full_copies(&self) -> u64 {
        let units = self.model.units();
        let copies = units.iter().filter_map(|unit| {
            let mut wire = self.model.server(unit.address).ok()?;
            let info = wire.call(&["INFO", "stats"]).ok()?.text()?;
            info_field(&info, "sync_full")?.parse::<u64>().ok()
        });
        copies.sum()
    }

    /// Reboots machines at the same time without Juju's agents, runs `meanwhile`, and then lets the agents start.
    pub fn reboot_without_agents(&self, units: &[&str], meanwhile: impl FnOnce(&Self)) {
        let holds: Vec<Hold> = units
            .iter()
            .map(|unit| self.machines.hold_agent(unit))
            .collect();
        let before: Vec<usize> = units.iter().map(|unit| self.machines.boots(unit)).collect();
        thread::scope(|scope| {
            for unit in units {
                scope.spawn(|| self.model.handle(&["reboot", unit]));
            }
            // The scope waits for the reboots, so the holds must also be dropped when `meanwhile` panics.
            let _holds = holds;
            for (unit, before) in units.iter().zip(before) {
                self.machines.wait_for_boot(unit, before);
            }
            meanwhile(self);
        });
    }

    /// Reboots machines at the same time.
    pub fn reboot(&self, units: &[&str]) {
        thread::scope(|scope| {
            for unit in units {
                scope.spawn(|| self.model.handle(&["reboot", unit]));
            }
        });
    }

    /// Returns the last log lines of a unit's machine, for the message of a failure.
    pub fn journal(&self, unit: &str) -> String {
        let command = "journalctl --no-pager --lines=60 --unit='valkey-*'";
        match self.machines.try_on(unit, command) {
            Ok(text) | Err(text) => format!("\n--- journal of {unit}\n{text}"),
        }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if thread::panicking() {
            for unit in self.model.units() {
                eprintln!("{}", self.journal(&unit.name));
                let asked = ["SENTINEL", "SENTINELS", "primary"];
                let known = self
                    .model
                    .sentinel(unit.address)
                    .and_then(|mut wire| wire.call(&asked));
                for other in known.as_ref().map_or(&[][..], |known| known.list()) {
                    let field = |name: &str| other.field(name).unwrap_or_default();
                    eprintln!(
                        "Sentinel of {} knows {} at {}: {}",
                        unit.name,
                        field("runid"),
                        field("name"),
                        field("flags")
                    );
                }
            }
        }
    }
}

/// Returns the name of a unit's systemd service.
pub fn service_of(unit: &str, service: &str) -> String {
    format!("valkey-{}-{service}.service", number(unit))
}

/// Returns the charm's archive with this test run's program; it is packed once.
pub fn archive() -> PathBuf {
    static ARCHIVE: OnceLock<PathBuf> = OnceLock::new();
    let pack = || {
        let output = Command::new("scripts/build-charm")
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .arg("--program")
            .arg(testkit::programs::charm())
            .arg("--to")
            .arg(testkit::charm::place("archives"))
            .output()
            .expect("cannot run scripts/build-charm");
        assert!(
            output.status.success(),
            "cannot pack the charm: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        // One for machines and one for Kubernetes.
        let made = String::from_utf8_lossy(&output.stdout);
        let machine = made.lines().find(|path| path.contains("valkey_machine"));
        PathBuf::from(machine.expect("an archive for machines"))
    };
    ARCHIVE.get_or_init(pack).clone()
}
