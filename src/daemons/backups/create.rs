//! Makes a backup: streams a server's snapshot to the store, and checks it on the way.

use std::{io, pin::pin};

use anyhow::{Context as _, bail, ensure};
use futures::{TryStreamExt as _, stream};
use jiff::Timestamp;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::unit::limits::{
    BACKUP_ID_TRIES, BACKUP_POLL, BACKUP_PROGRESS_PERIOD, BACKUP_REPLICA_LAG_MAX,
    BACKUP_SNAPSHOT_TRIES,
};
use backup::{Checksum, Facts, Occasion, Store, StoreError, Upload};
use valkey::{
    ServerClient, ServerInfo,
    import::{DataClient, ImportError, Stage},
    limits::REPL_TIMEOUT,
    rdb::{RdbError, Reader, Summary},
    snapshot,
};
use workload::machine::now;

use super::worker::{Worker, leads};

/// Returns the hosts that may give a snapshot, sorted: the replicas in sync, or the primary if it has none at all.
pub(crate) fn sources(primary: &ServerClient, info: &ServerInfo) -> Vec<String> {
    let replicas = info.replicas.iter().filter(|it| it.is_streaming());
    if info.replicas.is_empty() {
        return vec![primary.endpoint().host().to_owned()];
    }
    let in_sync = replicas.filter(|it| it.lag_s <= BACKUP_REPLICA_LAG_MAX.as_secs());
    let mut hosts: Vec<_> = in_sync.map(|it| it.address.host().to_owned()).collect();
    hosts.sort();
    hosts
}

/// Chooses the server, the local one if possible, and waits until it has every write that was acknowledged before.
async fn source(worker: &Worker, occasion: Occasion) -> anyhow::Result<(ServerClient, ServerInfo)> {
    let (client, primary) = worker.primary().await?;
    // It may have been replaced. Its backup would count as the newest.
    ensure!(
        leads(&primary) || occasion != Occasion::Scheduled,
        "the primary has lost its replicas"
    );
    if let Some(Stage::Partial(_)) = client.restore_stage().await? {
        bail!(ImportError::Unfinished);
    }
    let hosts = sources(&client, &primary);
    let host = hosts
        .iter()
        .find(|it| **it == worker.setup().address)
        .or(hosts.first());
    let server = worker
        .server(host.context("no replica is in sync: see show-topology")?)
        .await?;
    let begun = Instant::now();
    loop {
        let info = server.info().await?;
        if info.replid == primary.replid && info.offset >= primary.offset {
            return Ok((server, info));
        }
        ensure!(
            begun.elapsed() < BACKUP_REPLICA_LAG_MAX,
            "the replica lags behind: see show-topology"
        );
        tokio::time::sleep(BACKUP_POLL).await;
    }
}

/// Takes the first second that no other backup has.
async fn claim(store: &Store, facts: &Facts) -> anyhow::Result<Timestamp> {
    for second in (now().as_second()..).take(BACKUP_ID_TRIES) {
        let id = Timestamp::from_second(second)?;
        if store.claim(&id.to_string(), facts).await? {
            return Ok(id);
        }
    }
    bail!("too many backups are beginning at once")
}

/// A backup on its way to the store.
struct Transfer {
    store: Store,
    name: String,
    facts: Facts,
    upload: Upload,
    checksum: Checksum,
    /// Whether the store has kept the server waiting for so long that it may have ended the snapshot.
    was_stalled: bool,
}

impl Transfer {
    async fn begin(
        store: &Store,
        id: Timestamp,
        facts: Facts,
        expected_bytes: u64,
    ) -> Result<Self, StoreError> {
        let name = id.to_string();
        let upload = store.upload(&name, expected_bytes).await?;
        let facts = Facts {
            upload: Some(upload.id.clone()),
            touched: now(),
            ..facts
        };
        store.describe(&name, &facts).await?;
        Ok(Self {
            store: store.clone(),
            name,
            facts,
            upload,
            checksum: Checksum::default(),
            was_stalled: false,
        })
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        // After a failure of the store itself, another snapshot would not help.
        let (begun, was_stalled) = (Instant::now(), std::mem::take(&mut self.was_stalled));
        self.checksum.add(bytes);
        self.facts.bytes += bytes.len() as u64;
        if now() > self.facts.touched + BACKUP_PROGRESS_PERIOD {
            self.facts.touched = now();
            self.store.describe(&self.name, &self.facts).await?;
        }
        self.upload.write(bytes).await?;
        self.was_stalled = was_stalled || begun.elapsed() > REPL_TIMEOUT / 2;
        Ok(())
    }

    /// Passes a server's snapshot on. Returns its content, and whether the charm understands all of that.
    async fn pass_on(
        &mut self,
        worker: &Worker,
        server: &ServerClient,
    ) -> anyhow::Result<(Summary, bool)> {
        let setup = worker.setup();
        let chunks = snapshot::receive(server.endpoint(), &setup.credentials).await;
        let chunks = pin!(chunks.context("cannot get a snapshot")?);
        let id = self.name.clone();
        let mut reader = Reader::new(stream::try_unfold(
            (chunks, self),
            |(mut chunks, transfer)| async move {
                let Some(chunk) = chunks.try_next().await? else {
                    return Ok(None);
                };
                transfer.write(&chunk).await.map_err(io::Error::other)?;
                let done = planner::bytes(transfer.facts.bytes);
                worker.progress(format!("{done} uploaded as {}", transfer.name));
                Ok(Some((chunk, (chunks, transfer))))
            },
        ));
        let is_understood = match reader.check().await {
            // A server can still load it from a file. The drill reports that the charm cannot.
            Err(error @ RdbError::Unsupported(_)) => {
                warn!(id, %error, "The charm will not be able to restore this backup");
                false
            }
            other => other.map(|()| true)?,
        };
        ensure!(!reader.summary.is_partial, ImportError::Unfinished);
        Ok((std::mem::take(&mut reader.summary), is_understood))
    }
}

/// Makes a backup and returns its id. After a failure, `chores` aborts the upload.
pub(crate) async fn run(worker: &Worker, occasion: Occasion) -> anyhow::Result<Timestamp> {
    let (mut server, mut info) = source(worker, occasion).await?;
    let setup = worker.setup();
    let store = setup.store.patient()?;
    let facts = Facts {
        source: setup.settings.policy.source.clone(),
        unit: setup.unit.clone(),
        occasion,
        touched: now(),
        ..Facts::default()
    };
    let id = claim(&store, &facts).await?;
    worker.job(|job| job.backup = Some(id));
    let mut tries = 1;
    let (transfer, (found, is_understood)) = loop {
        let mut transfer =
            Transfer::begin(&store, id, facts.clone(), info.used_memory_bytes).await?;
        transfer.facts.overhead_bytes =
            Some(DataClient::of_server(&server).overhead_bytes().await?);
        match transfer.pass_on(worker, &server).await {
            Err(error) if transfer.was_stalled && tries < BACKUP_SNAPSHOT_TRIES => {
                warn!(%id, error = format!("{error:#}"), "The store was away for too long; taking another snapshot");
                let upload = transfer.upload.abandon().await;
                store.abort(&id.to_string(), &upload).await?;
                (server, info) = source(worker, occasion).await?;
                tries += 1;
            }
            other => break (transfer, other?),
        }
    };
    let facts = Facts {
        sha256: Some(transfer.checksum.to_string()),
        version: found.version,
        history: found.history,
        offset: found.offset,
        keys: is_understood.then_some(found.keys),
        ..transfer.facts
    };
    store.describe(&transfer.name, &facts).await?;
    transfer.upload.finish().await?;
    info!(%id, bytes = facts.bytes, from = %server.endpoint(), "Backup created");
    Ok(id)
}
