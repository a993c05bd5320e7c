//! What the jobs of the backup service share: its configuration, its state, and the content of the store.

use std::{cell::RefCell, path::Path, rc::Rc};

use anyhow::{Context as _, ensure};
use tokio::time::sleep;

use crate::{
    daemons::{units, wake::Waker},
    data::backup_files::{File as _, Job, Settings, State},
    unit::{
        connections::{sentinel_client, server_client},
        limits::{BACKUP_POLL, BACKUP_TEXT_MAX},
        watch_file::WatchFile,
    },
};
use backup::{Catalog, Store, StoreError};
use valkey::{Credentials, Network, Role, ServerClient, ServerInfo};
use workload::{Workload, machine::now};

/// What all parts of the service share. They run on one thread.
pub(crate) struct Worker {
    pub workload: Workload,
    pub state: RefCell<State>,
    /// The content of the store when it was last read.
    pub catalog: RefCell<Rc<Catalog>>,
    setup: RefCell<Rc<Setup>>,
    /// The state that is in the file.
    saved: tokio::sync::Mutex<Option<State>>,
}

/// The current configuration. A job keeps the store with which it began.
pub(crate) struct Setup {
    pub unit: String,
    pub address: String,
    pub credentials: Credentials,
    pub settings: Settings,
    pub store: Store,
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
pub(crate) fn text_of(error: &anyhow::Error) -> String {
    planner::one_line(&format!("{error:#}"), BACKUP_TEXT_MAX)
}

impl Worker {
    /// Reads the files. `path` is the watcher's configuration.
    pub async fn new(workload: &Workload, path: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            setup: RefCell::new(Setup::read(workload, path, None).await?),
            state: RefCell::new(State::read(workload).await.unwrap_or_default()),
            catalog: RefCell::default(),
            saved: tokio::sync::Mutex::default(),
            workload: workload.clone(),
        })
    }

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

    pub async fn follow_files(&self, path: &Path, waker: &Waker) {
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
pub(crate) fn leads(info: &ServerInfo) -> bool {
    info.role == Role::Primary && info.loading.is_none() && info.good_replicas != Some(0)
}
