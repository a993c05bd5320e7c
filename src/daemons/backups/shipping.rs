//! Copies the primary's append-only file to the store while it grows. The server does nothing for that.
//!
//! A log begins with the snapshot of the file's last rewrite, and goes on through later rewrites for as long as it is
//! certain that no write is missing in between. A new primary begins a new log; so does one whose log has become long.
//! The previous log continues until the new one has caught up.

use std::{cell::RefCell, collections::VecDeque, rc::Rc, time::Duration};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::{
    StreamExt as _,
    future::{AbortHandle, abortable},
    stream::{self, FuturesUnordered},
};
use jiff::Timestamp;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use tracing::{debug, info, warn};

use crate::unit::limits::{
    BACKUP_PAUSE_MIN, BACKUP_POLL, BACKUP_REPLICA_LAG_MAX, BACKUP_SURVEY_PERIOD, LOG_AGE_MAX,
    LOG_BYTES_LONG, LOG_FILES_MAX, LOGS_AT_ONCE,
};
use backup::{Checksum, Log, Store, StoreError, limits::PART_BYTES};
use valkey::{
    Role, ServerClient, ServerInfo,
    aof::{Manifest, Status, TIMESTAMPS, Times},
    rdb::Reader,
};
use workload::{Backend as _, DataFile, machine::now};

use super::worker::{Worker, leads};

const PART: u64 = PART_BYTES as u64;

/// The append-only file at one moment.
struct Sample {
    status: Status,
    base: (String, DataFile),
    increments: Vec<Increment>,
    /// The last second of which the files have all writes, if that is known.
    complete: Option<i64>,
}

#[derive(Clone)]
struct Increment {
    number: u64,
    file: DataFile,
    /// Its size at a moment after which the same server still ran. After a crash, a server cuts its file off.
    bytes: u64,
}

/// What is waiting to be uploaded to one log.
struct Feed {
    log: Log,
    /// The folder to which it belongs.
    location: String,
    base_name: String,
    base_bytes: u64,
    base: Option<DataFile>,
    increments: VecDeque<Increment>,
    /// How much of the first increment has been taken.
    taken: u64,
    status: Status,
    complete: Option<i64>,
    /// Whether the server has been a replica since the log began.
    demoted: bool,
    /// Whether nothing will be added.
    ended: bool,
}

impl Feed {
    /// Adds what the server has written since the last sample, or ends the log if something may be missing.
    fn follow(&mut self, sample: &Sample) {
        let (Some(last), Some(first), false) = (
            self.increments.back_mut(),
            sample.increments.first(),
            self.ended,
        ) else {
            return;
        };
        let listed = sample.increments.iter().find(|it| it.number == last.number);
        let rewritten =
            first.number == last.number + 1 && sample.status.has_logged_all_since(&self.status);
        let size = listed.map_or(last.file.bytes().unwrap_or(0), |it| it.bytes);
        if sample.status.info.run_id != self.status.info.run_id || size < last.bytes {
            self.ended = true;
            return;
        }
        last.bytes = size;
        self.ended = listed.is_none() && !rewritten;
        if !self.ended {
            let number = last.number;
            self.increments.extend(
                sample
                    .increments
                    .iter()
                    .filter(|it| it.number > number)
                    .cloned(),
            );
            self.complete = self.complete.max(sample.complete);
            self.demoted |= sample.status.info.role == Role::Replica;
            self.status = sample.status.clone();
        }
    }

    fn waiting_bytes(&self) -> u64 {
        self.increments.iter().map(|it| it.bytes).sum::<u64>() - self.taken
    }

    /// Takes the next part: its file, start and size.
    fn take(&mut self) -> Option<(DataFile, u64, u64)> {
        while self.increments.len() > 1 && self.increments[0].bytes == self.taken {
            self.increments.pop_front();
            self.taken = 0;
        }
        let (first, start) = (self.increments.front()?, self.taken);
        self.taken = first.bytes.min(start + PART);
        (self.taken > start).then(|| (first.file.clone(), start, self.taken - start))
    }

    fn held_bytes(&self) -> u64 {
        self.increments
            .iter()
            .map(|it| &it.file)
            .chain(&self.base)
            .map(DataFile::held_bytes)
            .sum()
    }

    /// Returns whether a new log would make restores faster, and let this one expire.
    fn is_long(&self, free_bytes: u64) -> bool {
        // A restore has to store the whole log.
        let usual = LOG_BYTES_LONG.min(free_bytes / 4);
        let is_large = self.log.bytes > usual.max(self.base_bytes.saturating_mul(3));
        self.log.has_caught_up() && (is_large || now() > self.log.started + LOG_AGE_MAX)
    }
}

/// A running upload. Dropping this ends it.
struct Shipment(Rc<RefCell<Feed>>, AbortHandle);

impl Drop for Shipment {
    fn drop(&mut self) {
        self.1.abort();
    }
}

/// Ships logs until the future is dropped.
pub(crate) async fn run(worker: &Worker) {
    let (start, mut started) = mpsc::unbounded_channel();
    let uploads = async {
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(upload) = started.recv() => running.push(upload),
                Some(result) = running.next() => if let Ok(Err(error)) = result {
                    warn!(error = format!("{error:#}"), "Cannot ship the log");
                },
            }
        }
    };
    let samples = async {
        let mut shipper = Shipper {
            worker,
            server: None,
            shipments: Vec::new(),
            not_before: Instant::now(),
            was_behind: true,
        };
        loop {
            match shipper.step().await {
                Ok(Some(feed)) => {
                    let feed = Rc::new(RefCell::new(feed));
                    let (upload, handle) = abortable(Box::pin(upload(worker, Rc::clone(&feed))));
                    shipper.shipments.push(Shipment(feed, handle));
                    // The receiver lives as long as this loop.
                    let _ = start.send(upload);
                }
                Ok(None) => {}
                Err(error) => debug!(
                    error = format!("{error:#}"),
                    "Cannot read the append-only file"
                ),
            }
            sleep(BACKUP_POLL).await;
        }
    };
    tokio::join!(uploads, samples);
}

struct Shipper<'a> {
    worker: &'a Worker,
    server: Option<ServerClient>,
    /// Oldest first.
    shipments: Vec<Shipment>,
    /// When the next rewrite may be requested. It costs the server a snapshot, and may fail each time.
    not_before: Instant,
    /// Whether the server may have lagged behind a primary when it was last asked.
    was_behind: bool,
}

impl Shipper<'_> {
    /// Passes new writes on to the uploads. Returns a log to begin, if one is needed.
    async fn step(&mut self) -> anyhow::Result<Option<Feed>> {
        let setup = self.worker.setup();
        let Some(lag_max) = setup.settings.policy.log_lag_max else {
            self.shipments.clear();
            self.worker.state.borrow_mut().timely_since = None;
            self.report(None);
            return Ok(None);
        };
        let free = self.worker.workload.free_space_bytes().await?;
        self.retire(free);
        let server = match self.server.take() {
            Some(server) => server,
            None => self.worker.server(&setup.address).await?,
        };
        let (asked, status) = (now(), server.log_status().await?);
        self.server = Some(server.clone());
        self.record_lag(&status.info);
        let is_primary = leads(&status.info);
        self.report(is_primary.then_some(lag_max));
        if !is_primary && self.shipments.is_empty() {
            return Ok(None);
        }
        let sample = self.sample(&server, status, asked).await?;
        for shipment in &self.shipments {
            shipment.0.borrow_mut().follow(&sample);
        }
        let current = self.shipments.last().and_then(|it| {
            let feed = it.0.borrow();
            (!feed.ended && !feed.demoted)
                .then(|| (feed.is_long(free), feed.base_name == sample.base.0))
        });
        match current {
            _ if !is_primary || !sample.status.info.persistence.aof_enabled => Ok(None),
            Some((true, true)) if Instant::now() > self.not_before => {
                self.not_before = Instant::now() + BACKUP_SURVEY_PERIOD;
                server.rewrite_log().await?;
                Ok(None)
            }
            // During the first rewrite after a start, the files are those of an earlier time.
            None | Some((true, false)) if sample.status.is_on_disk => {
                self.begin(&server, sample).await.map(Some)
            }
            None | Some(_) => Ok(None),
        }
    }

    /// A replica notes when it receives a write. Until it has caught up, that says nothing about when it was made.
    fn record_lag(&mut self, info: &ServerInfo) {
        let since = &mut self.worker.state.borrow_mut().timely_since;
        let is_behind = info.link.as_ref().is_some_and(|link| {
            !info.is_synced_replica() || link.last_io_s > Some(BACKUP_REPLICA_LAG_MAX.as_secs())
        });
        let has_caught_up = info.role == Role::Replica && self.was_behind && !is_behind;
        if has_caught_up || since.is_none() {
            *since = Some(now());
        }
        self.was_behind = is_behind;
    }

    async fn sample(
        &self,
        server: &ServerClient,
        status: Status,
        asked: Timestamp,
    ) -> anyhow::Result<Sample> {
        let layout = self.worker.workload.layout();
        let manifest = self
            .worker
            .workload
            .read(&layout.append_only_manifest())
            .await?;
        let manifest = manifest.and_then(|it| Manifest::parse(str::from_utf8(&it).ok()?));
        let manifest = manifest
            .filter(|it| it.increments.len() <= LOG_FILES_MAX)
            .context("there is no manifest")?;
        let open = |name: &str| DataFile::open(&layout.append_only_dir().join(name));
        let base = (manifest.base.clone(), open(&manifest.base)?);
        let mut increments = Vec::new();
        for (number, name) in manifest.increments {
            let file = open(&name)?;
            increments.push(Increment {
                number,
                bytes: file.bytes()?,
                file,
            });
        }
        ensure!(
            server.log_status().await?.is_unchanged_since(&status),
            "the server changed meanwhile"
        );
        let silent_s = match &status.info.link {
            None => leads(&status.info).then_some(0),
            Some(link) => link
                .last_io_s
                .filter(|_| status.info.is_synced_replica())
                .map(|it| it + 1),
        };
        let complete = silent_s
            .filter(|_| status.is_on_disk)
            .map(|it| (asked.as_second() - 1).saturating_sub_unsigned(it));
        Ok(Sample {
            status,
            base,
            increments,
            complete,
        })
    }

    async fn begin(&self, server: &ServerClient, sample: Sample) -> anyhow::Result<Feed> {
        let setup = self.worker.setup();
        let (named, _) = self.worker.primary().await?;
        ensure!(
            named.endpoint() == server.endpoint(),
            "Sentinel names another primary"
        );
        let stamps = server.config_get(&[TIMESTAMPS]).await?;
        if !stamps.values().any(|it| it == "yes") {
            self.worker.state.borrow_mut().timely_since = None;
            anyhow::bail!("the server notes no times");
        }
        let log = Log {
            source: setup.settings.policy.source.clone(),
            started: now(),
            ..Log::default()
        };
        info!(name = log.name(), "Beginning a log");
        Ok(Feed {
            log,
            location: setup.settings.location.to_string(),
            base_name: sample.base.0,
            base_bytes: sample.base.1.bytes()?,
            base: Some(sample.base.1),
            increments: sample.increments.into(),
            taken: 0,
            status: sample.status,
            complete: sample.complete,
            demoted: false,
            ended: false,
        })
    }

    /// Ends the logs that a later one has replaced, and gives up those that would fill the storage.
    fn retire(&mut self, free: u64) {
        let (setup, catalog) = (self.worker.setup(), self.worker.catalog.borrow());
        let caught_up = |log: &Log| {
            (log.has_caught_up() && log.source == setup.settings.policy.source)
                .then_some(log.started)
        };
        let here = self
            .shipments
            .iter()
            .filter_map(|it| caught_up(&it.0.borrow().log))
            .max();
        let anywhere = catalog.logs.iter().find_map(caught_up);
        let location = setup.settings.location.to_string();
        self.shipments.retain(|Shipment(feed, _)| {
            let is_running = Rc::strong_count(feed) > 1;
            let mut feed = feed.borrow_mut();
            feed.ended |= here.max(anywhere.filter(|_| feed.demoted)) > Some(feed.log.started);
            let fits = feed.held_bytes() <= free / 2 && feed.increments.len() <= LOG_FILES_MAX;
            if !fits {
                warn!(
                    name = feed.log.name(),
                    "Giving up a log that the store does not take fast enough"
                );
            }
            is_running && fits && feed.location == location
        });
        self.shipments
            .drain(..self.shipments.len().saturating_sub(LOGS_AT_ONCE));
    }

    /// Records how far the store is. `lag_max` is `None` if this unit is not responsible for that.
    fn report(&self, lag_max: Option<Duration>) {
        let mut state = self.worker.state.borrow_mut();
        let until = self
            .shipments
            .iter()
            .filter_map(|it| Some(it.0.borrow().log.window?.1))
            .max();
        state.log_until = lag_max.and(until.max(state.log_until));
        state.log_late_at = lag_max.map(|lag| {
            let known = state.log_late_at.unwrap_or(now() + lag);
            until.map_or(known, |until| known.max(until + lag).min(now() + lag))
        });
    }
}

/// Repeats a request with the current credentials until it succeeds. The `Shipper` ends an upload that waits too long.
async fn retry_upload(
    worker: &Worker,
    feed: &RefCell<Feed>,
    request: impl AsyncFn(&Store) -> Result<(), StoreError>,
) {
    let mut reported = false;
    loop {
        let store = worker.setup().store.clone();
        if store.location().to_string() == feed.borrow().location {
            let Err(error) = request(&store).await else {
                return;
            };
            if !std::mem::replace(&mut reported, true) {
                warn!(%error, "Cannot ship the log; trying again");
            }
        }
        sleep(BACKUP_PAUSE_MIN).await;
    }
}

async fn upload(worker: &Worker, feed: Rc<RefCell<Feed>>) -> anyhow::Result<()> {
    let result = upload_all(worker, &feed).await;
    if result.is_err() {
        // The next log would probably fail in the same way, after uploading the same snapshot.
        sleep(BACKUP_SURVEY_PERIOD).await;
    }
    result
}

async fn upload_all(worker: &Worker, feed: &RefCell<Feed>) -> anyhow::Result<()> {
    let (mut log, mut checksum) = (feed.borrow().log.clone(), Checksum::default());
    let timely_since = worker
        .state
        .borrow()
        .timely_since
        .unwrap_or(log.started)
        .as_second();
    let mut add = async |log: &mut Log, part: Bytes| {
        retry_upload(worker, feed, async |store| {
            store.write(&log.part(log.parts), part.clone()).await
        })
        .await;
        checksum.add(&part);
        log.sha256 = checksum.to_string();
        log.parts += 1;
        log.bytes += part.len() as u64;
    };
    let describe = async |log: &Log| {
        retry_upload(worker, feed, async |store| {
            store.describe(&log.name(), log).await
        })
        .await;
        feed.borrow_mut().log = log.clone();
    };

    let (base, size) = (
        feed.borrow().base.clone().context("no snapshot")?,
        feed.borrow().base_bytes,
    );
    let created = created_s(&base, size)
        .await
        .context("it does not begin with a snapshot")?;
    describe(&log).await;
    for start in (0..size).step_by(PART_BYTES) {
        add(
            &mut log,
            base.read(start, (size - start).min(PART)).await?.into(),
        )
        .await;
    }
    log.snapshot_parts = log.parts;
    drop((base, feed.borrow_mut().base.take()));

    let from = created.max(timely_since);
    let (mut times, mut until, mut described) = (Times::default(), None, Instant::now());
    loop {
        let (next, complete, is_all, ended) = {
            let mut feed = feed.borrow_mut();
            (
                feed.take(),
                feed.complete,
                feed.waiting_bytes() == 0,
                feed.ended,
            )
        };
        if let Some((file, start, count)) = next {
            let part = file.read(start, count).await?;
            times.read(&part, |second, _| {
                until = until.max(Some(second.saturating_sub(1)));
            })?;
            add(&mut log, part.into()).await;
        }
        // The clock may have been set back.
        until = until
            .max(complete.filter(|_| is_all))
            .min(Some(now().as_second()));

        if let Some(until) = until.filter(|until| *until >= from) {
            log.window = Some((
                Timestamp::from_second(from)?,
                Timestamp::from_second(until)?,
            ));
        }
        // Google accepts one change of an object per second.
        let is_last = is_all && ended;
        if is_last || described.elapsed() >= Duration::from_secs(1) {
            describe(&log).await;
            described = Instant::now();
        }
        if is_last {
            return Ok(());
        }
        // A third of the limit leaves time for the upload, and for repeating it.
        let pause = || match worker.setup().settings.policy.log_lag_max {
            Some(lag) if feed.borrow().log.has_caught_up() => lag / 3,
            _ => BACKUP_PAUSE_MIN,
        };
        while is_all
            && described.elapsed() < pause()
            && !feed.borrow().ended
            && feed.borrow().waiting_bytes() < PART
        {
            sleep(BACKUP_POLL).await;
        }
    }
}

/// Reads from the head of a snapshot when it was made, in seconds since 1970.
async fn created_s(snapshot: &DataFile, size: u64) -> Option<i64> {
    let mut head = Reader::new(stream::iter([snapshot
        .read(0, size.min(1024))
        .await
        .map(Bytes::from)]));
    // It ends too early, of course.
    let _ = head.check().await;
    head.summary.created_s
}
