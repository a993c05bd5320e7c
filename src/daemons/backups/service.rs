//! The process: follows its files, runs one job at a time, and ships the log meanwhile.

use std::{
    cell::{OnceCell, RefCell},
    path::Path,
    rc::Rc,
};

use anyhow::{Context as _, ensure};
use jiff::Timestamp;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout},
};
use tracing::{info, warn};

use crate::{
    daemons::{supervise, units, wake::Waker},
    data::backup_files::{File as _, Job, Request, Settings, State, Task},
    unit::{
        connections::{sentinel_client, server_client},
        limits::{
            BACKUP_NICENESS, BACKUP_POLL, BACKUP_REQUEST_LIMIT, BACKUP_TEXT_MAX, BACKUP_TIDY_LIMIT,
        },
        watch_file::WatchFile,
    },
};
use backup::{Catalog, Occasion, Store, StoreError};
use valkey::Network;
use valkey::{Credentials, Role, ServerClient, ServerInfo, import::limit_values_to};
use workload::{
    Layout, Service, Workload,
    machine::{now, own_memory_bytes},
};

use super::{chores, create, drill, import, in_place, restore, shipping};

/// What all parts of the service share. They run on one thread.
pub(super) struct Worker {
    pub workload: Workload,
    pub state: RefCell<State>,
    /// The content of the store when it was last read.
    pub catalog: RefCell<Rc<Catalog>>,
    setup: RefCell<Rc<Setup>>,
    /// The state that is in the file.
    saved: tokio::sync::Mutex<Option<State>>,
}

/// The current configuration. A job keeps the store with which it began.
pub(super) struct Setup {
    pub unit: String,
    pub address: String,
    pub credentials: Credentials,
    pub settings: Settings,
    pub store: Store,
}

/// Runs the service with the watcher's configuration in `file`, until SIGTERM.
///
/// # Errors
///
/// When its configuration cannot be read at the start.
pub async fn run(file: &Path) -> anyhow::Result<()> {
    supervise::run(Service::Backup, file, Box::pin(serve(file))).await
}

async fn serve(path: &Path) -> anyhow::Result<()> {
    // Fails if the priority is lower already.
    let _ = rustix::process::setpriority_process(None, BACKUP_NICENESS);
    if let Some(bytes) = own_memory_bytes() {
        limit_values_to(bytes);
    }
    let mut terminated = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let file = WatchFile::read(path).await?;

    let workload = Workload::new(
        file.workload,
        Layout::new(&file.storage, &file.run),
        &file.unit,
    );
    let waker = Waker::new(&file)?;
    let worker = OnceCell::new();
    let backups = async {
        // An import needs no store.
        while Settings::read(&workload).await.is_none() {
            sleep(BACKUP_POLL).await;
        }
        let setup = Setup::read(&workload, path, None).await?;
        let state = State::read(&workload).await.unwrap_or_default();
        let worker = worker.get_or_init(|| Worker {
            state: RefCell::new(state),
            catalog: RefCell::default(),
            setup: RefCell::new(setup),
            saved: tokio::sync::Mutex::default(),
            workload: workload.clone(),
        });
        // Never continued: hours later, a restore would replace data that people rely on again.
        worker.job(|job| job.finish(Err("it was interrupted".to_owned()), now()));
        tokio::select! {
            () = worker.follow_files(path, &waker) => {}
            () = Box::pin(worker.work()) => {}
            () = Box::pin(shipping::run(worker)) => {}
            () = Box::pin(in_place::recover(worker)) => {}
        }
        anyhow::Ok(())
    };
    tokio::select! {
        _ = terminated.recv() => {}
        () = supervise::orphaned() => warn!("The parent process is gone"),
        () = waker.serve() => {}
        () = Box::pin(import::run(&workload, path, &waker)) => {}
        ended = Box::pin(backups) => ended?,
    }
    if let Some(worker) = worker.get() {
        worker.tidy().await;
    }
    Ok(())
}

impl Setup {
    /// Reads the files. Returns `known` itself if they have not changed.
    async fn read(
        workload: &Workload,
        path: &Path,
        known: Option<Rc<Self>>,
    ) -> anyhow::Result<Rc<Self>> {
        let WatchFile {
            unit,
            address,
            credentials,
            ..
        } = WatchFile::read(path).await?;
        let network = (known.as_ref().filter(|it| it.address == address))
            .map_or_else(|| Network::of_unit(&address), |it| it.credentials.network());
        let credentials = Credentials::from_secret(&credentials)?.within(&network);
        let settings = Settings::read(workload)
            .await
            .context("there is no store")?;
        units::trust(&network, workload, &address).await;
        match known.filter(|it| {
            it.address == address && it.credentials == credentials && it.settings == settings
        }) {
            Some(same) => Ok(same),
            None => Ok(Rc::new(Self {
                store: Store::open(&settings.location)?,
                unit,
                address,
                credentials,
                settings,
            })),
        }
    }
}

/// Returns an error as one line. Parts of it come from the store.
pub(super) fn text_of(error: &anyhow::Error) -> String {
    planner::one_line(&format!("{error:#}"), BACKUP_TEXT_MAX)
}

impl Worker {
    pub fn setup(&self) -> Rc<Setup> {
        Rc::clone(&self.setup.borrow())
    }

    /// Changes the running job. Scheduled work has none.
    pub fn job(&self, change: impl FnOnce(&mut Job)) {
        if let Some(job) = self
            .state
            .borrow_mut()
            .job
            .as_mut()
            .filter(|job| job.end.is_none())
        {
            change(job);
        }
    }

    pub fn progress(&self, text: impl Into<String>) {
        self.job(|job| job.progress = text.into());
    }

    pub async fn save(&self) -> anyhow::Result<()> {
        let mut saved = self.saved.lock().await;
        let state = self.state.borrow().clone();
        if saved.as_ref() != Some(&state) {
            state.write(&self.workload).await?;
            *saved = Some(state);
        }
        Ok(())
    }

    async fn follow_files(&self, path: &Path, waker: &Waker) {
        // What the status says is unknown at first.
        let mut shown = None;
        loop {
            if let Ok(setup) = Setup::read(&self.workload, path, Some(self.setup())).await {
                self.setup.replace(setup);
            }
            let note = {
                let state = self.state.borrow();
                Some((state.note(now()), state.note_while_closed()))
            };
            if self.save().await.is_ok() && note != shown {
                shown = note;
                waker.wake("there is news of backups");
            }
            sleep(BACKUP_POLL).await;
        }
    }

    /// Does what is scheduled, and drops that for each request: a person's restore does not wait for a drill.
    async fn work(&self) {
        let since = now();
        loop {
            tokio::select! {
                request = self.next_request() => {
                    info!(task = %request.task, "Request taken");
                    let progress = "starting".to_owned();
                    let job = Job { request: request.clone(), backup: None, progress, emptied: false, switched: false, end: None };
                    self.state.borrow_mut().job = Some(job);
                    let result = Box::pin(self.handle(&request)).await.map_err(|it| text_of(&it));
                    info!(task = %request.task, ?result, "Request ended");
                    self.tidy().await;
                    self.job(|job| job.finish(result, now()));
                }
                () = Box::pin(chores::run(self, since)) => {}
            }
        }
    }

    async fn next_request(&self) -> Request {
        loop {
            if let Some(request) = Request::read(&self.workload).await
                && Request::remove(&self.workload).await.is_ok()
                && now() < request.made + BACKUP_REQUEST_LIMIT
            {
                // The hook before the action may have changed the store.
                sleep(BACKUP_POLL).await;
                return request;
            }
            sleep(BACKUP_POLL).await;
        }
    }

    async fn handle(&self, request: &Request) -> anyhow::Result<String> {
        let store = Store::open(
            &self
                .setup()
                .settings
                .location
                .with_path(request.path.as_deref()),
        )?;
        let backup = async |id: &Timestamp| {
            let catalog = Catalog::default().update(&store).await?;
            catalog.backup(*id).cloned().map_err(anyhow::Error::msg)
        };
        match &request.task {
            Task::Create => {
                self.survey().await?;
                Ok(format!(
                    "created backup {}",
                    create::run(self, Occasion::Manual).await?
                ))
            }
            Task::Verify(id) => match drill::run(self, &store, &backup(id).await?).await? {
                Ok(verdict) => Ok(format!("backup {id} {verdict}")),
                Err(problem) => Err(anyhow::Error::msg(problem)),
            },
            Task::Restore(id) => {
                let backup = backup(id).await?;
                restore::from_backup(self, &store.patient()?, &backup, request.in_place).await
            }
            Task::Replay(moment, source) => {
                restore::from_log(self, &store, *moment, source.as_deref(), request.in_place).await
            }
        }
    }

    /// Removes at once what a job has left. What this misses is a chore.
    async fn tidy(&self) {
        let abort = async {
            let (setup, catalog) = self.survey().await?;
            chores::abort_uploads(&setup, &catalog).await
        };
        let tidy = async { tokio::join!(abort, chores::clear_primary(self)) };
        let _ = timeout(BACKUP_TIDY_LIMIT, Box::pin(tidy)).await;
    }

    /// Reads the content of the store, and creates the bucket if it is missing.
    pub async fn survey(&self) -> Result<(Rc<Setup>, Rc<Catalog>), StoreError> {
        let (setup, known) = (self.setup(), Rc::clone(&self.catalog.borrow()));
        let catalog = Rc::new(match known.update(&setup.store).await {
            Err(StoreError::NoBucket) => {
                setup.store.create_bucket().await?;
                known.update(&setup.store).await?
            }
            other => other?,
        });
        let (mut state, policy) = (self.state.borrow_mut(), &setup.settings.policy);
        state.newest = policy
            .newest(&catalog, now())
            .and_then(|it| Some((it.id, it.bytes?)));
        state.verified = catalog
            .finished(&policy.source)
            .filter_map(backup::Backup::verified)
            .max();
        state.broken = policy
            .last_drilled(&catalog)
            .filter(|it| it.verified().is_none())
            .map(|it| it.id);
        self.catalog.replace(Rc::clone(&catalog));
        Ok((setup, catalog))
    }

    pub async fn server(&self, host: &str) -> anyhow::Result<ServerClient> {
        server_client(host, &self.setup().credentials).await
    }

    /// Connects to the primary that the local Sentinel names.
    pub async fn primary(&self) -> anyhow::Result<(ServerClient, ServerInfo)> {
        let setup = self.setup();
        let named = sentinel_client(&setup.address, &setup.credentials)
            .await?
            .primary_address()
            .await?;
        let primary = self
            .server(named.context("there is no primary")?.host())
            .await?;
        let info = primary.info().await?;
        ensure!(
            info.role == Role::Primary && info.loading.is_none(),
            "the primary is changing"
        );
        Ok((primary, info))
    }
}

/// Returns whether a server is a primary that, if it has a write fence, has a replica in sync. One that is cut off has none.
pub(super) fn leads(info: &ServerInfo) -> bool {
    info.role == Role::Primary && info.loading.is_none() && info.good_replicas != Some(0)
}
