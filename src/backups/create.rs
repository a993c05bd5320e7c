//! Makes a backup: streams a server's snapshot to the store, and checks it on the way.

use std::{io, pin::pin};

use anyhow::{Context as _, bail, ensure};
use futures::{TryStreamExt as _, stream};
use jiff::Timestamp;
use tracing::{info, warn};

use super::service::{Worker, leads};
use crate::limits::{BACKUP_ID_TRIES, BACKUP_POLL, BACKUP_PROGRESS_PERIOD, BACKUP_REPLICA_LAG_MAX};
use backup::{Checksum, Facts, Occasion, Store, Upload};
use valkey::{
    ServerClient, ServerInfo,
    rdb::{RdbError, Reader},
    snapshot,
};
use workload::machine::now;

/// Returns the hosts that may give a snapshot, sorted: the replicas in sync, or the primary if it has none at all.
pub(super) fn sources(primary: &ServerClient, info: &ServerInfo) -> Vec<String> {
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
    let hosts = sources(&client, &primary);
    let host = hosts
        .iter()
        .find(|it| **it == worker.setup().address)
        .or(hosts.first());
    let server = worker
        .server(host.context("no replica is in sync: see show-topology")?)
        .await?;
    let begun = tokio::time::Instant::now();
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
}

impl Transfer {
    async fn write(&mut self, bytes: &[u8]) -> Result<(), backup::StoreError> {
        self.checksum.add(bytes);
        self.facts.bytes += bytes.len() as u64;
        if now() > self.facts.touched + BACKUP_PROGRESS_PERIOD {
            self.facts.touched = now();
            self.store.describe(&self.name, &self.facts).await?;
        }
        self.upload.write(bytes).await
    }
}

/// Makes a backup and returns its id. After a failure, `chores` aborts the upload.
pub(super) async fn run(worker: &Worker, occasion: Occasion) -> anyhow::Result<Timestamp> {
    let (server, info) = source(worker, occasion).await?;
    let setup = worker.setup();
    let (store, source) = (setup.store.clone(), setup.settings.policy.source.clone());
    let mut facts = Facts {
        source,
        unit: setup.unit.clone(),
        occasion,
        touched: now(),
        ..Facts::default()
    };
    let id = claim(&store, &facts).await?;
    worker.job(|job| job.backup = Some(id));
    let name = id.to_string();
    let upload = store.upload(&name, info.used_memory_bytes).await?;
    facts.upload = Some(upload.id.clone());
    store.describe(&name, &facts).await?;
    let mut transfer = Transfer {
        store,
        name,
        facts,
        upload,
        checksum: Checksum::default(),
    };

    let chunks = snapshot::receive(server.endpoint(), &setup.credentials).await;
    let chunks = pin!(chunks.context("cannot get a snapshot")?);
    let mut reader = Reader::new(stream::try_unfold(
        (chunks, &mut transfer),
        |(mut chunks, transfer)| async move {
            let Some(chunk) = chunks.try_next().await? else {
                return Ok(None);
            };
            transfer.write(&chunk).await.map_err(io::Error::other)?;
            worker.progress(format!(
                "{} uploaded as {id}",
                planner::bytes(transfer.facts.bytes)
            ));
            Ok(Some((chunk, (chunks, transfer))))
        },
    ));
    let is_understood = match reader.check().await {
        // A server can still load it from a file. The drill reports that the charm cannot.
        Err(error @ RdbError::Unsupported(_)) => {
            warn!(%id, %error, "The charm will not be able to restore this backup");
            false
        }
        other => other.map(|()| true)?,
    };
    let found = std::mem::take(&mut reader.summary);
    drop(reader);

    let facts = Facts {
        sha256: Some(transfer.checksum.to_string()),
        version: found.version,
        history: found.history,
        offset: found.offset,
        keys: is_understood.then_some(found.keys),
        ..transfer.facts
    };
    transfer.store.describe(&transfer.name, &facts).await?;
    transfer.upload.finish().await?;
    info!(%id, bytes = facts.bytes, from = %server.endpoint(), "Backup created");
    Ok(id)
}
