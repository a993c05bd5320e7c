//! A unit's machine: its files, its services and its faults.

use std::{
    any::Any,
    cell::{Cell, RefCell},
    future::Future,
    io,
    panic::{self, AssertUnwindSafe},
    path::{Path, PathBuf},
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use testkit::models::{DiskContent, Millis};
use tokio::{sync::Notify, task::AbortHandle};
use workload::{Layout, Service};

use crate::{process::Process, world::Ctx};

/// Mount point of the storage.
pub const STORAGE: &str = "/storage";

/// Directory of the charm.
pub const CHARM: &str = "/agent/charm";

/// Returns the paths that every unit uses.
pub fn layout() -> Layout {
    Layout::new(STORAGE, "/agent/valkey")
}

/// The machine of a unit.
pub struct Machine {
    /// Its address.
    pub host: String,
    /// Whether it has power.
    pub on: bool,
    /// Stops its processes while the machine is frozen.
    pub gate: Rc<Gate>,
    /// Id of the storage that is mounted, if any.
    pub storage: Option<String>,
    /// Its files, except for the data set and what Sentinel writes.
    pub files: Files,
    /// Whether its storage is full.
    pub full: bool,
    /// Whether the charm cannot write to its storage.
    pub read_only: bool,
    /// Since when its gateway hangs.
    pub gateway_hangs: Option<Millis>,
    /// The graceful shutdown, while it runs.
    pub shutdown: Option<Task>,
    /// Its services, in the order of [`Service::ALL`].
    services: [Unit; Service::ALL.len()],
    /// Time until which a hook's permission to start the server is valid.
    pub permit_until: Millis,
    /// Time until which the watcher's calls are lost.
    pub deaf_until: Millis,
    /// Time until which commands that change a setting other than the priority time out.
    pub loses_settings_until: Millis,
    /// Number of changes until the running hook is killed.
    pub fuse: Option<u64>,
    /// Number of changes until an answer is lost.
    pub lose_answer: Option<u64>,
    /// The next starts of its server that are slow.
    pub slow_starts: Vec<SlowStart>,
    /// When its server last started.
    pub server_started_at: Millis,
    /// When it last booted.
    pub booted_at: Millis,
    /// Notified when something happens on the machine.
    pub news: Arc<Notify>,
}

/// A start after which the server runs for a time without answering.
#[derive(Debug, Clone, Copy)]
pub enum SlowStart {
    /// It does not listen yet.
    Refuses(Millis),
    /// It listens, and requests wait in its sockets.
    Silent(Millis),
}

/// A service, as systemd sees it.
#[derive(Default)]
pub struct Unit {
    /// Whether it starts at boot.
    pub enabled: bool,
    /// The task that keeps it running.
    pub task: Option<Task>,
    /// Number of its failures.
    pub failures: u32,
    /// Whether its program is running. This is used only for the watcher and the gateway, which are not models.
    pub runs: bool,
}

/// Storage that no unit uses.
pub struct Shelved {
    /// Its id.
    pub id: String,
    /// The data set and Sentinel's file.
    pub disk: DiskContent,
    /// The other files.
    pub files: Files,
    /// Number of the unit that had it.
    pub of: u8,
}

impl Machine {
    /// Returns a machine that has just booted.
    pub fn new(host: String, now: Millis) -> Self {
        Self {
            host,
            on: true,
            gate: Rc::default(),
            storage: None,
            files: Files::default(),
            full: false,
            read_only: false,
            gateway_hangs: None,
            shutdown: None,
            services: Default::default(),
            permit_until: 0,
            deaf_until: 0,
            loses_settings_until: 0,
            fuse: None,
            lose_answer: None,
            slow_starts: Vec::new(),
            server_started_at: 0,
            booted_at: now,
            news: Arc::default(),
        }
    }

    /// Returns a service.
    pub fn service(&mut self, service: Service) -> &mut Unit {
        &mut self.services[service as usize]
    }

    /// Returns whether the watcher is running.
    pub fn watches(&self) -> bool {
        self.services[Service::Watch as usize].runs
    }

    /// Returns whether the gateway is running.
    pub fn has_gateway(&self) -> bool {
        self.services[Service::Gateway as usize].runs
    }

    /// Ends the tasks that keep services running.
    pub fn end_services(&mut self) {
        for unit in &mut self.services {
            unit.end();
        }
        self.gateway_hangs = None;
        self.shutdown.take().as_ref().map(Task::kill);
    }
}

impl Unit {
    /// Ends the task that keeps the service running. Returns whether there was one.
    pub fn end(&mut self) -> bool {
        self.runs = false;
        let task = self.task.take();
        task.as_ref().is_some_and(Task::kill)
    }
}

/// Files by path. There are one or two dozen, so a list is fastest.
#[derive(Default)]
pub struct Files(Vec<(PathBuf, Vec<u8>)>);

impl Files {
    fn place(&self, path: &Path) -> Option<usize> {
        let wanted = path.as_os_str();
        self.0
            .iter()
            .position(|(known, _)| known.as_os_str() == wanted)
    }

    /// Returns the content of a file.
    pub fn get(&self, path: &Path) -> Option<&[u8]> {
        self.place(path).map(|at| self.0[at].1.as_slice())
    }

    /// Writes a file.
    pub fn set(&mut self, path: &Path, bytes: &[u8]) {
        match self.place(path) {
            Some(at) => bytes.clone_into(&mut self.0[at].1),
            None => self.0.push((path.to_owned(), bytes.to_owned())),
        }
    }

    /// Removes a file.
    pub fn remove(&mut self, path: &Path) {
        if let Some(at) = self.place(path) {
            self.0.remove(at);
        }
    }

    /// Returns the paths below a directory.
    pub fn below(&self, directory: &Path) -> Vec<PathBuf> {
        let paths = self.0.iter().map(|(path, _)| path);
        let mut below: Vec<PathBuf> = paths
            .filter(|path| path.starts_with(directory))
            .cloned()
            .collect();
        below.sort();
        below
    }

    /// Removes the files below a directory, and returns them.
    pub fn take_below(&mut self, directory: &str) -> Self {
        let (taken, left) = std::mem::take(&mut self.0)
            .into_iter()
            .partition(|(path, _)| path.starts_with(directory));
        self.0 = left;
        Self(taken)
    }

    /// Adds the files of another list.
    pub fn add(&mut self, other: Self) {
        self.0.extend(other.0);
    }
}

/// Returns the error of a disk without space.
pub fn disk_full() -> io::Error {
    io::ErrorKind::StorageFull.into()
}

/// Freezes the processes of a machine.
#[derive(Default)]
pub struct Gate {
    closed: Cell<bool>,
    waiting: RefCell<Vec<Waker>>,
}

impl Gate {
    /// Freezes the processes.
    pub fn close(&self) {
        self.closed.set(true);
    }

    /// Resumes the processes.
    pub fn open(&self) {
        self.closed.set(false);
        for waker in self.waiting.take() {
            waker.wake();
        }
    }

    /// Returns whether the processes are frozen.
    pub const fn is_closed(&self) -> bool {
        self.closed.get()
    }
}

/// A task that is frozen together with its machine.
struct OnMachine {
    gate: Rc<Gate>,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

impl Future for OnMachine {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.gate.is_closed() {
            self.gate.waiting.borrow_mut().push(context.waker().clone());
            return Poll::Pending;
        }
        polled(|| self.future.as_mut().poll(context))
    }
}

thread_local! {
    /// The panic of a task in the current run, if any.
    static PANIC: RefCell<Option<Box<dyn Any + Send>>> = const { RefCell::new(None) };
}

/// Polls a task. If the task panics, it ends, and [`panicked`] returns the panic.
fn polled(poll: impl FnOnce() -> Poll<()>) -> Poll<()> {
    panic::catch_unwind(AssertUnwindSafe(poll)).unwrap_or_else(|why| {
        PANIC.set(Some(why));
        Poll::Ready(())
    })
}

/// Returns the panic of a task, if there was one since the last call.
pub fn panicked() -> Option<Box<dyn Any + Send>> {
    PANIC.take()
}

/// A running program that can be killed.
pub struct Task {
    process: Rc<Process>,
    handle: AbortHandle,
}

impl Task {
    /// Runs `future` as the process `process`.
    pub fn run(process: &Rc<Process>, future: impl Future<Output = ()> + 'static) -> Self {
        let gate = process.gate();
        let own = process.clone();
        let future = Box::pin(own.run(future));
        let handle = tokio::task::spawn_local(OnMachine { gate, future });
        Self {
            process: process.clone(),
            handle: handle.abort_handle(),
        }
    }

    /// Returns whether it is still running.
    pub fn is_running(&self) -> bool {
        !self.process.is_dead() && !self.handle.is_finished()
    }

    /// Kills it. Returns whether it was running.
    pub fn kill(&self) -> bool {
        let ran = self.is_running();
        self.process.kill();
        self.handle.abort();
        ran
    }
}

/// Runs a task that belongs to no machine.
pub fn spawn(future: impl Future<Output = ()> + 'static) {
    let (gate, future) = (Rc::default(), Box::pin(future));
    drop(tokio::task::spawn_local(OnMachine { gate, future }));
}

/// Runs a task on a machine that is not a process of the charm: Juju's agent.
pub fn spawn_on(ctx: &Ctx, unit: u8, future: impl Future<Output = ()> + 'static) -> AbortHandle {
    let gate = ctx.with(|world| world.machines[&unit].gate.clone());
    let future = Box::pin(future);
    tokio::task::spawn_local(OnMachine { gate, future }).abort_handle()
}
