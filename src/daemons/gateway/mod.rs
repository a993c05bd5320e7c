//! The gateway: it leads each client to the primary, and with durable writes holds each reply until a majority of the
//! units has what it reflects.
//!
//! It needs no hook, and reads its configuration again and again, so that nothing but a new
//! [`GATEWAY_REVISION`] has to restart it. All parts run in one thread.
//!
//! | part | its job |
//! |---|---|
//! | `listen` | accepts clients, and lets them wait for a primary |
//! | `relay` | passes the bytes of one connection on |
//! | `hub` | what the connections share with the session |
//! | `session` | keeps to one primary, and passes its barriers |
//! | `route` | asks the Sentinels for the primary |
//! | `survey` | asks the other units' servers |
//! | `detection` | notices that the primary is silent |
//! | `checkup` | finds out whether the storage takes writes, and whether the server is paused |
//! | `elector` | applies [`planner::durable`] to the local server |
//! | `announce` | tells the Sentinels of an elected primary |

mod announce;
mod checkup;
mod detection;
mod elector;
mod hub;
mod listen;
mod relay;
mod route;
mod session;
mod survey;

use std::{
    cell::{Cell, RefCell},
    path::Path,
    rc::Rc,
    time::Duration,
};

use anyhow::Context as _;
use tokio::{
    sync::{Notify, watch},
    task::LocalSet,
    time::{Instant, sleep},
};
use tracing::{debug, info, warn};

use crate::{
    data::gateway_files::{GatewayFile, GatewayState, read},
    unit::{
        context::PRIVATE,
        limits::{
            GATEWAY_HURRIED_PERIOD, GATEWAY_HURRY, GATEWAY_PERIOD, GATEWAY_REVISION, WATCH_PERIOD,
        },
    },
};
use planner::durable::Route;
use valkey::{Credentials, Network};
use workload::{Backend as _, Layout, Service, Workload, machine};

use self::hub::Hub;
use super::{supervise, units};

/// What all parts of a gateway share.
struct Gateway {
    workload: Workload,
    network: Network,
    file: watch::Sender<Rc<GatewayFile>>,
    credentials: RefCell<Credentials>,
    /// Where clients go. Until the elector has looked, nobody knows whether replies have to be held.
    route: watch::Sender<Route>,
    hub: Hub,
    state: RefCell<GatewayState>,
    news_at: Cell<Option<Instant>>,
    hurried: Notify,
}

/// Runs the gateway with the configuration in `file` until SIGTERM.
///
/// # Errors
///
/// When it cannot be started at all.
pub async fn run(file: &Path) -> anyhow::Result<()> {
    let serve = async {
        let gateway = Rc::new(Gateway::open(file).await?);
        tokio::select! {
            biased;
            () = Box::pin(session::keep(&gateway)) => {}
            () = listen::serve(&gateway) => {}
            // As a task of its own it is not polled for each barrier.
            _ = tokio::task::spawn_local(Rc::clone(&gateway).observe(file.to_owned())) => {}
        }
        Ok(())
    };
    supervise::run(
        Service::Gateway,
        file,
        LocalSet::new().run_until(Box::pin(serve)),
    )
    .await
}

/// Runs a gateway without its ports, for as long as `clients` runs. That takes the place of their connections.
///
/// # Errors
///
/// When the configuration in `file` cannot be read.
pub async fn run_for(file: &Path, clients: impl AsyncFnOnce(&Door)) -> anyhow::Result<()> {
    let door = Door(Rc::new(Gateway::open(file).await?));
    tokio::select! {
        biased;
        () = Box::pin(session::keep(&door.0)) => {}
        () = Box::pin(Rc::clone(&door.0).observe(file.to_owned())) => {}
        () = clients(&door) => {}
    }
    Ok(())
}

/// What a connection asks of its gateway.
pub struct Door(Rc<Gateway>);

impl Door {
    /// Waits until a connection may lead to a primary, and returns its host.
    pub async fn admit(&self) -> Rc<str> {
        self.0.hub.confirmed_primary().await
    }

    /// Returns whether a connection to `primary` may send a request now; `None` if it was closed.
    #[must_use]
    pub fn may_send(&self, primary: &Rc<str>) -> Option<bool> {
        self.0
            .hub
            .is_current(primary)
            .then(|| !self.0.hub.is_draining())
    }

    /// Holds a reply that has just come from `primary`. Returns whether it goes to the client.
    pub async fn release(&self, primary: &Rc<str>) -> bool {
        !self.0.hub.holds.get() || self.0.hub.await_barrier(primary).await
    }
}

impl Gateway {
    async fn open(path: &Path) -> anyhow::Result<Self> {
        let file: GatewayFile = read(path)
            .await
            .with_context(|| format!("cannot read {}", path.display()))?;
        let network = Network::of_unit(&file.address);
        let credentials =
            Credentials::from_secret(&file.credentials).context("cannot use the passwords")?;
        let workload = Workload::new(
            file.workload,
            Layout::new(&file.storage, &file.run),
            &file.unit,
        );
        units::trust(&network, &workload, &file.address).await;
        info!(unit = file.unit, "The gateway runs");
        Ok(Self {
            workload,
            credentials: RefCell::new(credentials.within(&network)),
            network,
            file: watch::Sender::new(Rc::new(file)),
            route: watch::Sender::new(Route::Elected(None)),
            hub: Hub::new(),
            state: RefCell::default(),
            news_at: Cell::new(None),
            hurried: Notify::new(),
        })
    }

    async fn observe(self: Rc<Self>, path: std::path::PathBuf) {
        tokio::select! {
            biased;
            () = Box::pin(self.follow_file(&path)) => {}
            () = Box::pin(elector::run(&self)) => {}
            () = self.report() => {}
            () = supervise::orphaned() => warn!("The parent process is gone"),
        }
    }

    fn file(&self) -> Rc<GatewayFile> {
        Rc::clone(&self.file.borrow())
    }

    fn credentials(&self) -> Credentials {
        self.credentials.borrow().clone()
    }

    /// Makes all parts look more often for a moment.
    fn hurry(&self) {
        self.news_at.set(Some(Instant::now()));
        self.hurried.notify_waiters();
    }

    /// Waits until it is time to look again. The older the last news, the longer that takes.
    async fn pause(&self) {
        let begun = Instant::now();
        let age = || self.news_at.get().map(|at| at.elapsed());
        let wait = || {
            age()
                .filter(|age| *age < GATEWAY_HURRY)
                .map_or(GATEWAY_PERIOD, |age| age / 4)
        };
        // News cannot end this part, so that two parts never wake each other without a pause.
        if wait() < GATEWAY_PERIOD {
            sleep(GATEWAY_HURRIED_PERIOD).await;
        }
        let Some(rest) = wait().checked_sub(begun.elapsed()) else {
            return;
        };
        tokio::select! {
            biased;
            () = sleep(rest) => {}
            () = self.hurried.notified() => {}
        }
    }

    /// Takes up what hooks write. A file that cannot be read changes nothing.
    async fn follow_file(&self, path: &Path) {
        let (mut known, mut trusted_at) = (None, Instant::now());
        loop {
            let bytes = workload::read(path).await.ok().flatten();
            let is_new = bytes != known;
            if is_new || trusted_at.elapsed() >= WATCH_PERIOD {
                units::trust(&self.network, &self.workload, &self.file().address).await;
                trusted_at = Instant::now();
            }
            let file = bytes
                .as_deref()
                .filter(|_| is_new)
                .map(serde_json::from_slice::<GatewayFile>);
            if let Some(Ok(file)) = file {
                if let Ok(credentials) = Credentials::from_secret(&file.credentials) {
                    self.credentials.replace(credentials.within(&self.network));
                }
                self.file.send_replace(Rc::new(file));
            }
            known = bytes;
            sleep(GATEWAY_PERIOD).await;
        }
    }

    /// Writes the state whenever it has changed. Its time changes once a second, and brings the counters along.
    async fn report(&self) {
        let mut written: Option<GatewayState> = None;
        loop {
            // The ports are tried first.
            let port = self.file().port;
            sleep(GATEWAY_PERIOD).await;
            let state = GatewayState {
                revision: GATEWAY_REVISION,
                port,
                has_primary: self.hub.primary().is_some()
                    && self.hub.confirmed_at.get().elapsed() < self.file().server_detection,
                holds: self.hub.holds.get(),
                counters: *self.hub.counters.borrow(),
                at: Some(machine::running_time().as_secs()),
                wants_durable: self.file().orders.era.is_on(),
                ..self.state.borrow().clone()
            };
            let is_due = written.as_ref().is_none_or(|last| {
                let counters = state.counters;
                GatewayState {
                    counters,
                    ..last.clone()
                } != state
            });
            if is_due {
                let (path, bytes) = (
                    self.workload.layout().gateway_state(),
                    serde_json::to_vec(&state),
                );
                match self
                    .workload
                    .write(&path, &bytes.unwrap_or_default(), PRIVATE)
                    .await
                {
                    Ok(()) => written = Some(state),
                    Err(error) => {
                        debug!(%error, "Cannot write the gateway's state");
                        sleep(WATCH_PERIOD).await;
                    }
                }
            }
        }
    }
}

/// Returns an answer if it comes within `limit`.
async fn within<T, E>(limit: Duration, answer: impl Future<Output = Result<T, E>>) -> Option<T> {
    tokio::time::timeout(limit, answer).await.ok()?.ok()
}
