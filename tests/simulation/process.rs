//! A process of the charm. The models answer its calls to Juju, to the network and to its machine.

use std::{
    cell::{Cell, RefCell},
    ffi::OsString,
    future::Future,
    io,
    net::IpAddr,
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::ExitStatus,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use juju::{UnitName as JujuUnit, simulation::Answer};
use testkit::models::{Millis, protocol};
use tokio::sync::{Notify, oneshot};
use valkey::{
    Endpoint,
    simulation::{Closed, Reply},
};
use workload::{
    DataPresence, FileFact, Running, Service, ServiceStatus, Signal, Stop, Stopped, WorkloadError,
    simulation::Pending,
};

use crate::{
    injected,
    juju::{Hook, tools},
    machine::{Gate, disk_full, layout},
    oracles, services,
    world::{Ctx, World, ms},
};

/// The purpose of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// It runs in one of Juju's hooks.
    Hook(Hook),
    /// It runs outside of hooks: the watcher, or a check before a start.
    Service,
    /// It only observes, for an oracle: nothing takes time, nothing changes, and databags are current.
    Spectator,
}

/// A process of the charm.
pub struct Process {
    pub ctx: Ctx,
    /// Number of its unit.
    pub unit: u8,
    /// Address of its machine.
    pub host: String,
    pub purpose: Purpose,
    /// The changes that it has passed to Juju so far.
    pub staged: RefCell<tools::Staged>,
    /// Notified when the process is killed.
    pub killed: Notify,
    dead: Cell<bool>,
}

tokio::task_local! {
    static CURRENT: Rc<Process>;
}

/// A delay that nobody waits for until its end.
const FOREVER: Duration = Duration::from_secs(1_000_000);

/// How long an elector's record takes to reach a slow disk.
const SLOW_WRITE: std::ops::Range<Millis> = 100..700;

impl Process {
    /// Returns a new process on the machine of a unit.
    pub fn new(ctx: &Ctx, unit: u8, purpose: Purpose) -> Rc<Self> {
        let host = ctx.with(|world| world.host(unit).unwrap_or_default().to_owned());
        Rc::new(Self {
            ctx: ctx.clone(),
            unit,
            host,
            purpose,
            staged: RefCell::default(),
            killed: Notify::new(),
            dead: Cell::new(false),
        })
    }

    /// Runs `future` in this process.
    pub async fn run<F: Future>(self: Rc<Self>, future: F) -> F::Output {
        let future = valkey::simulation::within(self.clone(), future);
        let future = juju::simulation::within(self.clone(), future);
        let future = workload::simulation::within(self.clone(), future);
        CURRENT.scope(self, future).await
    }

    /// Returns the current process.
    pub fn current() -> Option<Rc<Self>> {
        CURRENT.try_with(Rc::clone).ok()
    }

    /// Kills the process. Whatever it still does has no effect.
    pub fn kill(&self) {
        self.dead.set(true);
        self.killed.notify_one();
    }

    /// Returns whether it was killed.
    pub const fn is_dead(&self) -> bool {
        self.dead.get()
    }

    /// Returns the gate that freezes its machine.
    pub fn gate(&self) -> Rc<Gate> {
        self.ctx.with(|world| {
            let machine = world.machines.get(&self.unit);
            machine
                .map(|machine| machine.gate.clone())
                .unwrap_or_default()
        })
    }

    /// Marks a point at which a hook can be killed: it has just changed something.
    pub fn changed(&self) {
        if !matches!(self.purpose, Purpose::Hook(_)) {
            return;
        }
        let killed = self.ctx.with(|world| {
            let Some(machine) = world.machines.get_mut(&self.unit) else {
                return false;
            };
            let Some(left) = &mut machine.fuse else {
                return false;
            };
            *left = left.saturating_sub(1);
            *left == 0 && machine.fuse.take().is_some()
        });
        if killed {
            self.kill();
        }
    }

    /// Returns whether the answer to the hook's last command is lost.
    fn loses_answer(&self) -> bool {
        matches!(self.purpose, Purpose::Hook(_))
            && self.ctx.with(|world| {
                let machine = world.machines.get_mut(&self.unit);
                machine.is_some_and(|machine| match &mut machine.lose_answer {
                    Some(0) => machine.lose_answer.take().is_some(),
                    Some(left) => {
                        *left -= 1;
                        false
                    }
                    None => false,
                })
            })
    }

    /// Returns whether a command changes a setting and does not reach the server.
    fn loses_setting(&self, command: &[&[u8]]) -> bool {
        matches!(command, [b"CONFIG", b"SET", name, ..] if *name != b"replica-priority")
            && self.ctx.with(|world| {
                let machine = world.machines.get(&self.unit);
                let lost = machine.is_some_and(|it| it.loses_settings_until > world.now);
                if lost {
                    world.note_of(self.unit, 71, || {
                        format!("a setting of valkey/{} times out", self.unit)
                    });
                }
                lost
            })
    }

    fn is_spectator(&self) -> bool {
        self.purpose == Purpose::Spectator
    }

    /// Runs `act` on the machine, if the machine is on and the process is alive.
    fn on_machine<T>(&self, act: impl FnOnce(&mut World) -> T) -> Option<T> {
        if self.dead.get() {
            return None;
        }
        self.ctx.with(|world| {
            let there = world
                .machines
                .get(&self.unit)
                .is_some_and(|machine| machine.on && machine.host == self.host);
            there.then(|| act(world))
        })
    }
}

/// Returns whether a command changes something.
fn changes(words: &[&[u8]]) -> bool {
    match words {
        [b"INFO" | b"PING" | b"DBSIZE" | b"WAIT" | b"REPLCONF", ..] => false,
        [b"CONFIG", what, ..] => *what == b"SET",
        [b"ACL", what, ..] => *what == b"SETUSER" || *what == b"DELUSER",
        [b"CLIENT", what, ..] => *what == b"PAUSE" || *what == b"UNPAUSE",
        [b"EVAL", script, ..] => !script.starts_with(b"#!lua flags=no-writes\n"),
        [b"SENTINEL", what, ..] => matches!(
            *what,
            b"SET" | b"RESET" | b"MONITOR" | b"REMOVE" | b"IS-MASTER-DOWN-BY-ADDR"
        ),
        _ => true,
    }
}

impl valkey::simulation::Network for Process {
    fn connect(&self, to: &Endpoint) -> Reply {
        if self.dead.get() {
            return Reply::Silence;
        }
        let reply = self
            .ctx
            .with(|world| protocol::connect(&mut world.cluster, &self.host, to));
        self.at_once(reply)
    }

    fn log_in(&self, to: &Endpoint, user: &str, password: &str) -> Reply {
        if self.dead.get() {
            return Reply::Silence;
        }
        let reply = self
            .ctx
            .with(|world| protocol::log_in(&mut world.cluster, &self.host, to, user, password));
        self.at_once(reply)
    }

    fn is_open(&self, to: &Endpoint, greeting: &redis::Value) -> bool {
        self.ctx
            .with(|world| protocol::is_open(&world.cluster, &self.host, to, greeting))
    }

    fn ask(&self, to: &Endpoint, command: &[&[u8]]) -> Reply {
        if self.dead.get() || self.loses_setting(command) {
            return Reply::Silence;
        }
        let changes = changes(command);
        if changes {
            self.ctx
                .with(|world| oracles::before(world, self.unit, to, command));
            if let Some(reply) = injected::instead(self, to, command) {
                return reply;
            }
        }
        let reply = self.ctx.with(|world| {
            let reply = protocol::ask(&mut world.cluster, &self.host, to, command);
            if changes {
                oracles::after(world, self.unit, command, &reply);
            }
            reply
        });
        if changes {
            let lost = self.loses_answer();
            self.changed();
            if lost || self.dead.get() {
                return Reply::Silence;
            }
        }
        self.at_once(reply)
    }

    fn reply(&self, number: u64) -> Option<Reply> {
        self.ctx
            .with(|world| protocol::late_reply(&mut world.cluster, number))
    }

    fn next_message(
        &self,
        to: &Endpoint,
        heard: &mut Option<u64>,
    ) -> Result<Option<(String, String)>, Closed> {
        self.ctx
            .with(|world| protocol::next_message(&mut world.cluster, &self.host, to, heard))
    }

    fn news(&self) -> Arc<Notify> {
        self.ctx.with(|world| {
            let machine = world.machines.get(&self.unit);
            machine
                .map(|machine| machine.news.clone())
                .unwrap_or_default()
        })
    }

    fn hellos(&self, to: &Endpoint) -> Vec<String> {
        self.ctx
            .with(|world| protocol::hellos(&world.cluster, &self.host, to))
    }

    fn fill(&self, bytes: &mut [u8]) -> bool {
        self.ctx.with(|world| world.rng.fill(bytes));
        true
    }
}

impl Process {
    /// Removes the delay from a reply to a spectator.
    fn at_once(&self, reply: Reply) -> Reply {
        match reply {
            Reply::Value(_, value) if self.is_spectator() => Reply::Value(Duration::ZERO, value),
            Reply::Closed(_) if self.is_spectator() => Reply::Closed(Duration::ZERO),
            reply => reply,
        }
    }
}

impl juju::simulation::Controller for Process {
    fn run(&self, tool: &str, arguments: &[&str], stdin: Option<&[u8]>) -> Answer {
        if self.dead.get() {
            return Answer {
                after: FOREVER,
                result: Ok(Vec::new()),
            };
        }
        let result = self
            .ctx
            .with(|world| tools::run(world, self, tool, arguments, stdin));
        let after = match tool {
            _ if self.is_spectator() => 0,
            "goal-state" => 40,
            "relation-set" | "status-set" | "secret-add" | "secret-set" => 10,
            _ => 0,
        };
        if tool == "relation-set" {
            self.changed();
        }
        Answer {
            after: Duration::from_millis(after),
            result,
        }
    }

    fn exec(&self, _unit: &JujuUnit, _command: &str) -> oneshot::Receiver<i32> {
        let (sender, ended) = oneshot::channel();
        self.on_machine(|world| {
            let deaf = world
                .machines
                .get(&self.unit)
                .is_none_or(|machine| machine.deaf_until > world.now);
            if let Some(known) = world.juju.units.get_mut(&self.unit).filter(|_| !deaf) {
                known.exec.push(sender);
                world.wake_agents();
            }
        });
        ended
    }
}

impl workload::simulation::Machine for Process {
    fn unix_time(&self) -> Duration {
        self.ctx.with(|world| world.unix_time())
    }

    fn running_time(&self) -> Duration {
        self.ctx.with(|world| {
            let machine = world.machines.get(&self.unit);
            let booted = machine.map_or(0, |machine| machine.booted_at);
            Duration::from_millis(world.now - booted)
        })
    }

    fn has_address(&self, address: IpAddr) -> bool {
        self.host.parse() == Ok(address)
    }

    fn run(&self, arguments: Vec<OsString>) -> Pending<ExitStatus> {
        let own = Self::new(&self.ctx, self.unit, Purpose::Service);
        Box::pin(async move {
            let [mode, _, file] = arguments.as_slice() else {
                panic!("unexpected arguments: {arguments:?}");
            };
            assert_eq!(mode, "promotable", "the watcher runs nothing else");
            let run = valkey_operator::offline::promotable::run(Path::new(file));
            ExitStatus::from_raw(i32::from(Box::pin(own.run(run)).await.is_err()) << 8)
        })
    }

    fn read(&self, path: &Path) -> Option<Vec<u8>> {
        self.on_machine(|world| {
            let machine = world.machines.get(&self.unit)?;
            let file = machine.files.get(path)?;
            if path != layout().sentinel_config() {
                return Some(file.to_owned());
            }
            let written = String::from_utf8_lossy(file);
            Some(
                world
                    .cluster
                    .sentinel_file(&self.host, &written)
                    .into_bytes(),
            )
        })?
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        if self.is_spectator() {
            return Ok(());
        }
        self.on_machine(|world| {
            let Some(machine) = world.machines.get_mut(&self.unit) else {
                return Err(io::ErrorKind::NotFound.into());
            };
            if path.starts_with(layout().storage()) {
                if machine.storage.is_none() {
                    return Err(io::ErrorKind::NotFound.into());
                }
                if machine.full {
                    return Err(disk_full());
                }
                if machine.read_only {
                    return Err(io::ErrorKind::ReadOnlyFilesystem.into());
                }
            }
            machine.files.set(path, bytes);
            if path == layout().sentinel_config() {
                world.cluster.delete_sentinel_file(&self.host);
            }
            Ok(())
        })
        .unwrap_or(Ok(()))
    }

    fn remove(&self, path: &Path) {
        if !self.is_spectator() {
            self.on_machine(|world| {
                if let Some(machine) = world.machines.get_mut(&self.unit) {
                    machine.files.remove(path);
                }
                if path.ends_with(workload::Layout::SNAPSHOT) {
                    world.cluster.delete_snapshot(&self.host);
                } else if path.ends_with(workload::Layout::APPEND_ONLY_DIR) {
                    world.cluster.delete_log(&self.host);
                }
            });
        }
    }

    fn write_time(&self, path: &Path) -> Duration {
        let slow = self.on_machine(|world| {
            let is_slow = path == layout().term_record() && world.cluster.has_slow_disk(&self.host);
            is_slow.then(|| world.rng.u64(SLOW_WRITE))
        });
        Duration::from_millis(slow.flatten().unwrap_or(0))
    }

    fn files(&self, directory: &Path) -> Vec<PathBuf> {
        let below = self.on_machine(|world| {
            let machine = world.machines.get(&self.unit);
            machine.map(|machine| machine.files.below(directory))
        });
        below.flatten().unwrap_or_default()
    }

    fn data(&self) -> DataPresence {
        let data = self.on_machine(|world| {
            let facts = world.cluster.local(&self.host);
            let saved = world.cluster.saved(&self.host);
            DataPresence {
                snapshot: saved.map(|(_, _, at)| FileFact {
                    bytes: facts.data_bytes,
                    modified: jiff::Timestamp::from_millisecond(unix_ms(world, at)).ok(),
                }),
                append_only: facts.has_log,
                log_is_outdated: world.cluster.log_is_outdated(&self.host),
                append_only_bytes: if facts.has_log { facts.data_bytes } else { 0 },
            }
        });
        data.unwrap_or_default()
    }

    fn data_files(&self) -> Option<u64> {
        self.on_machine(|world| world.cluster.data_files(&self.host))?
    }

    fn remove_data(&self) {
        self.on_machine(|world| {
            oracles::set_aside(world, self.unit);
            world.cluster.preserve_data(&self.host, true);
        });
    }

    fn saved_position(&self) -> Option<(String, u64)> {
        let saved = self.on_machine(|world| {
            let has_id = world.cluster.snapshot_has_id(&self.host);
            world.cluster.saved(&self.host).filter(|_| has_id)
        })?;
        saved.map(|(history, offset, _)| (history, offset))
    }

    fn take_permit(&self) -> bool {
        let taken = self.on_machine(|world| {
            let machine = world.machines.get_mut(&self.unit)?;
            Some(std::mem::take(&mut machine.permit_until) > world.now)
        });
        taken.flatten().unwrap_or(false)
    }

    fn status(&self, service: Service) -> ServiceStatus {
        let since = self.on_machine(|world| services::runs(world, self.unit, service));
        if since.unwrap_or(false) {
            ServiceStatus::Running(running())
        } else {
            ServiceStatus::Stopped
        }
    }

    fn start(&self, service: Service) -> Pending<Result<Running, WorkloadError>> {
        let (ctx, unit, dead) = (self.ctx.clone(), self.unit, self.dead.get());
        Box::pin(async move {
            if dead {
                std::future::pending::<()>().await;
            }
            services::start(&ctx, unit, service).await?;
            Ok(running())
        })
    }

    fn stop(&self, service: Service, how: Stop) -> Pending<Result<Stopped, WorkloadError>> {
        let (ctx, unit, dead) = (self.ctx.clone(), self.unit, self.dead.get());
        Box::pin(async move {
            if dead {
                std::future::pending::<()>().await;
            }
            services::stop(&ctx, unit, service, how).await
        })
    }

    fn signal(&self, service: Service, signal: Signal) -> bool {
        if (service, signal) == (Service::Gateway, Signal::Kill) && !self.dead.get() {
            self.ctx
                .with(|world| oracles::gateway_killed(world, self.unit));
            services::kill(&self.ctx, self.unit, service);
            return true;
        }
        assert_eq!(
            (service, signal),
            (Service::Server, Signal::Kill),
            "the watcher sends nothing else"
        );
        let killed = self.on_machine(|world| {
            let runs = services::runs(world, self.unit, service);
            if runs {
                world.note_of(self.unit, 70, || {
                    format!("valkey/{} kills its server", self.unit)
                });
                oracles::killed(world, self.unit);
                world.cluster.kill_server(&self.host);
            }
            runs
        });
        killed.unwrap_or(false)
    }

    fn exited(&self, service: Service) -> Pending<()> {
        let (ctx, unit) = (self.ctx.clone(), self.unit);
        Box::pin(async move { services::ended(&ctx, unit, service).await })
    }
}

/// The facts about a running process. The charm needs no others.
const fn running() -> Running {
    Running {
        pid: None,
        since: jiff::Timestamp::UNIX_EPOCH,
    }
}

fn unix_ms(world: &World, at: Millis) -> i64 {
    let now = ms(world.unix_time());
    i64::try_from(now - (world.now - at)).unwrap_or(i64::MAX)
}
