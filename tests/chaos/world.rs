//! An application in a network of its own, under writers, with the faults that a case can inject.

use std::{
    collections::BTreeSet,
    fs,
    net::Ipv4Addr,
    path::Path,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{
    net::{ADMIN, Action, CLIENT, CLIENT_ADDRESS, Direction, Net, SmallDisk, v4},
    preserved,
    report::Report,
    writers::{self, FOLLOWS, POLLS},
};
use testkit::{
    model::{A_UNIT, Model, Unit, number},
    oracles,
    writers::{Acknowledged, Verdict, Writers},
};

/// Longest from a fault to the promotion of a replica, with slack for busy cores.
const FAILOVER: Duration = Duration::from_secs(30);

/// Everything that belongs to one case. Fields are dropped in this order.
pub struct World {
    /// The case's name.
    case: &'static str,
    writers: Option<Writers>,
    /// Small disks of the units by number, if the case uses them.
    pub disks: Vec<SmallDisk>,
    /// The model.
    pub model: Model,
    /// The network.
    pub net: Net,
    /// The primary before the fault.
    pub primary: Unit,
    /// The replicas before the fault.
    pub replicas: Vec<Unit>,
    /// When the fault began.
    began: Option<Instant>,
    /// When a partition began to block packets.
    in_force: Option<Instant>,
    /// Whether writes still reach the server while its acknowledgements are blocked and arrive late.
    mute: bool,
    /// When the fault ended.
    ended: Option<Instant>,
    /// Whether writes may wait in a frozen server and be executed when it wakes.
    pub frozen: bool,
}

impl World {
    /// Deploys three units and starts writers: one of each kind on the clients' side, and one of each kind next to the
    /// primary.
    pub fn new(case: &'static str) -> Self {
        Self::with_disks(case, 3, None)
    }

    /// Like [`Self::new`], with another number of units, and with small disks of `disk_mib` MiB.
    pub fn with_disks(case: &'static str, units: usize, disk_mib: Option<u32>) -> Self {
        let mut world = Self::quiet(case, units, disk_mib, &[]);
        world.writers = Some(writers::start(
            &world.model,
            world.primary.address,
            &world.net.namespace(CLIENT),
            &world.net.namespace_of(number(&world.primary.name)),
        ));
        world
    }

    /// Like [`Self::with_disks`], with options and without writers.
    pub fn quiet(
        case: &'static str,
        units: usize,
        disk_mib: Option<u32>,
        options: &[(&str, &str)],
    ) -> Self {
        let model = Model::new().detecting();
        let net = Net::new();
        net.record_state(model.state());
        net.namespace(ADMIN).enter();
        let driver = format!("machine-driver={}", net.driver().display());
        model.handle(&["setting", &driver]);
        let disks = disk_mib.map_or_else(Vec::new, |size| {
            (0..units)
                .map(|unit| {
                    let folder = model.state().join(format!("storage/data-{unit}"));
                    SmallDisk::over(&folder, size, &net)
                })
                .collect()
        });
        model.deploy(units, options);
        let settled = model.settled(units, A_UNIT * u32::try_from(units).unwrap_or(3));
        let primary = settled.primary;
        Self {
            case,
            writers: None,
            disks,
            model,
            net,
            primary,
            replicas: settled.replicas,
            began: None,
            in_force: None,
            mute: false,
            ended: None,
            frozen: false,
        }
    }

    /// Returns the writers.
    pub fn writers(&self) -> &Writers {
        self.writers.as_ref().expect("the writers are running")
    }

    /// Waits until writes flow, so that the fault hits a busy application, and marks its beginning.
    pub fn begin(&mut self) -> Instant {
        self.writers().flowing(&self.model);
        let now = Instant::now();
        self.began = Some(now);
        self.ended = None;
        now
    }

    /// Marks the end of the fault.
    pub fn end(&mut self) {
        self.ended = Some(Instant::now());
    }

    /// Returns the addresses of all units but one, and the clients'.
    pub fn others(&self, unit: &Unit) -> Vec<Ipv4Addr> {
        self.replicas
            .iter()
            .chain([&self.primary])
            .map(|other| v4(other.address))
            .filter(|address| *address != v4(unit.address))
            .chain([CLIENT_ADDRESS])
            .collect()
    }

    /// Isolates a unit from all other units and the clients, and its agent from the controller.
    pub fn isolate(&mut self, unit: &Unit, direction: Direction, action: Action) {
        self.cut(unit, direction, action);
        self.model.handle(&["cut", &unit.name]);
    }

    /// Isolates a unit from all other units and the clients; its agent is not affected.
    pub fn cut(&mut self, unit: &Unit, direction: Direction, action: Action) {
        self.net
            .cut(v4(unit.address), &self.others(unit), direction, action);
        self.in_force.get_or_insert_with(Instant::now);
        self.mute = direction == Direction::Out;
    }

    /// Reverts [`Self::isolate`].
    pub fn rejoin(&mut self, unit: &Unit) {
        self.net.heal();
        self.end();
        self.model.handle(&["heal", &unit.name]);
    }

    /// Waits until a unit other than `old` is a primary; returns it.
    pub fn wait_for_failover(&self, old: &Unit) -> Unit {
        self.model.wait_until(
            &format!("another unit than {} is primary", old.name),
            FAILOVER,
            || {
                let primaries = oracles::primaries(&self.model);
                primaries
                    .iter()
                    .find(|unit| unit.name != old.name)
                    .cloned()
                    .ok_or_else(|| format!("primaries: {primaries:?}"))
            },
        )
    }

    /// Waits until `until` has passed since the fault began.
    pub fn hold_until(&self, until: Duration) {
        let began = self.began.expect("a fault has begun");
        std::thread::sleep(until.saturating_sub(began.elapsed()));
    }

    /// Waits for full redundancy, stops the writers and measures.
    pub fn report(&mut self, units: usize) -> Report {
        let began = self.began.expect("a fault has begun");
        let over = self.ended.unwrap_or(began);
        let mut missing = String::new();
        let settled = self.model.wait_until("full redundancy", A_UNIT * 2, || {
            oracles::examine(&self.model, units).inspect_err(|reason| {
                if *reason != missing {
                    println!("{:>6} ms: {reason}", over.elapsed().as_millis());
                    missing.clone_from(reason);
                }
            })
        });
        let redundancy = over.elapsed();
        let writers = self.writers.take().expect("the writers are running");
        writers.flowing_among(&self.model, |writer| [FOLLOWS, POLLS].contains(&writer));
        let gap_follows = writers.longest_gap_of(FOLLOWS, began);
        let gap_polls = writers.longest_gap_of(POLLS, began);
        let Verdict { acknowledged, lost } = writers.verify(&self.model, settled.primary.address);
        let old = self.primary.address;
        let in_force = self.in_force.unwrap_or(began);
        // A server executes a write when it arrives. The acknowledgement may have to be sent again for a long time.
        let taken = |write: &Acknowledged| if self.mute { write.sent } else { write.at };
        let stale: Vec<&Acknowledged> = acknowledged
            .iter()
            .filter(|write| write.server == old && write.at >= began)
            // A write that was accepted before the partition may be acknowledged only after it, which is not the
            // server's fault.
            .filter(|write| self.frozen || write.sent >= in_force)
            .filter(|_| settled.primary.address != old)
            .collect();
        let latest = stale.iter().map(|write| taken(write)).max();
        let not_preserved = preserved::not_preserved(&self.model, &lost);
        let report = Report {
            case: self.case,
            acknowledged: acknowledged.len(),
            lost: lost.len(),
            lost_confirmed: lost.iter().filter(|write| write.confirmed > 0).count(),
            lost_everywhere: lost.iter().filter(|write| write.confirmed > 1).count(),
            lost_not_preserved: not_preserved.len(),
            stale_writes: stale.len(),
            stale_writes_for: latest.map_or(Duration::ZERO, |at| at.duration_since(began)),
            stale_writes_after_heal: stale
                .iter()
                .filter(|write| self.ended.is_some_and(|end| taken(write) > end))
                .count(),
            gap_follows,
            gap_polls,
            redundancy,
            note: String::new(),
        };
        if let Some(first) = not_preserved.first() {
            println!(
                "not preserved: {} of {:?}, first {} {:?} after the fault, last {:?}; preserved data sets: {:?}",
                not_preserved.len(),
                not_preserved
                    .iter()
                    .map(|write| write.server)
                    .collect::<BTreeSet<_>>(),
                first.write.key(),
                first.at.saturating_duration_since(began),
                not_preserved
                    .iter()
                    .map(|write| write.at.saturating_duration_since(began))
                    .max(),
                preserved::sets(&self.model),
            );
        }
        report
    }

    /// Returns the process ID in a unit's pid file, if it is a Valkey process of this model.
    pub fn process(&self, unit: &Unit, service: &str) -> Option<i32> {
        let tag = unit.name.replace('/', "-");
        let run = format!("agents/unit-{tag}/valkey");
        let run = self.model.state().join(run);
        let text = fs::read_to_string(run.join(format!("{service}.pid"))).ok()?;
        let file: serde_json::Value = serde_json::from_str(&text).ok()?;
        let pid = i32::try_from(file["pid"].as_i64()?).ok()?;
        let log = fs::read_link(format!("/proc/{pid}/fd/1")).ok()?;
        log.starts_with(&run).then_some(pid)
    }

    /// Returns the processes of a unit's watcher: the parent, which restarts it, and the child.
    pub fn watcher_processes(&self, unit: &Unit) -> Vec<i32> {
        let found = self.processes(unit, "watch");
        assert!(!found.is_empty(), "{} has no watcher", unit.name);
        found
    }

    /// Returns the processes of any service of a unit.
    pub fn processes(&self, unit: &Unit, service: &str) -> Vec<i32> {
        if ["server", "sentinel"].contains(&service) {
            return Vec::from_iter(self.process(unit, service));
        }
        let mark = self
            .model
            .state()
            .join(format!("agents/unit-{}", unit.name.replace('/', "-")));
        let mark = mark.display().to_string();
        let entries = fs::read_dir("/proc").expect("cannot list the processes");
        let mut found: Vec<i32> = entries
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok())
            .filter(|pid| {
                let line = fs::read(Path::new("/proc").join(pid.to_string()).join("cmdline"))
                    .unwrap_or_default();
                let line = String::from_utf8_lossy(&line).replace('\0', " ");
                line.contains(&format!(" {service} ")) && line.contains(&mark)
            })
            .collect();
        // The parent comes first, so that it cannot restart the child. Its id may be the higher one, since ids start over.
        let children: String = found
            .iter()
            .filter_map(|it| fs::read_to_string(format!("/proc/{it}/task/{it}/children")).ok())
            .collect();
        found.sort_by_key(|pid| children.split(' ').any(|it| it == pid.to_string()));
        found
    }
}

impl World {
    /// Resumes a stopped process, if it still exists.
    pub fn wake(process: i32) {
        let process = Pid::from_raw(process).expect("a process id");
        // The watcher may have killed it, which is fine, too.
        let _ = kill_process(process, Signal::CONT);
    }
}

/// Sends a signal to a process, if it still exists.
pub fn signal_if_there(process: Option<i32>, what: Signal) {
    if let Some(process) = process.and_then(Pid::from_raw) {
        let _ = kill_process(process, what);
    }
}
