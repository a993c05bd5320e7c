//! The backup service: a process on each unit that runs backups, restores and live imports, so that no hook waits for a
//! store or a source. It runs one job at a time, and ships the log meanwhile.

use std::{cell::OnceCell, path::Path};

use anyhow::Context as _;
use jiff::Timestamp;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout},
};
use tracing::{info, warn};

use crate::{
    data::{
        backup_files::{File as _, Job, Request, Settings, Task},
        memory,
    },
    unit::{
        limits::{BACKUP_NICENESS, BACKUP_POLL, BACKUP_REQUEST_LIMIT, BACKUP_TIDY_LIMIT},
        watch_file::WatchFile,
    },
};
use backup::{Catalog, Occasion, Store};
use workload::{Layout, Service, Workload, machine::now};

use super::{
    backups::{
        chores, create, drill, shipping,
        worker::{Worker, text_of},
    },
    supervise,
    transfer::{
        live,
        restore::{self, in_place, point_in_time},
    },
    wake::Waker,
};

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
    memory::limit_values();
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
        let new = Worker::new(&workload, path).await?;
        let worker = worker.get_or_init(|| new);
        // Never continued: hours later, a restore would replace data that people rely on again.
        worker.job(|job| job.finish(Err("it was interrupted".to_owned()), now()));
        tokio::select! {
            () = worker.follow_files(path, &waker) => {}
            () = Box::pin(work(worker)) => {}
            () = Box::pin(shipping::run(worker)) => {}
            () = Box::pin(in_place::recover(worker)) => {}
        }
        anyhow::Ok(())
    };
    tokio::select! {
        _ = terminated.recv() => {}
        () = supervise::orphaned() => warn!("The parent process is gone"),
        () = waker.serve() => {}
        () = Box::pin(live::run(&workload, path, &waker)) => {}
        ended = Box::pin(backups) => ended?,
    }
    if let Some(worker) = worker.get() {
        tidy(worker).await;
    }
    Ok(())
}

/// Does what is scheduled, and drops that for each request: a person's restore does not wait for a drill.
async fn work(worker: &Worker) {
    let since = now();
    loop {
        tokio::select! {
            request = next_request(worker) => {
                info!(task = %request.task, "Request taken");
                let progress = "starting".to_owned();
                let job = Job { request: request.clone(), backup: None, progress, emptied: false, switched: false, end: None };
                worker.state.borrow_mut().job = Some(job);
                let result = Box::pin(handle(worker, &request)).await.map_err(|it| text_of(&it));
                info!(task = %request.task, ?result, "Request ended");
                tidy(worker).await;
                worker.job(|job| job.finish(result, now()));
            }
            () = Box::pin(chores::run(worker, since)) => {}
        }
    }
}

async fn next_request(worker: &Worker) -> Request {
    loop {
        if let Some(request) = Request::read(&worker.workload).await
            && Request::remove(&worker.workload).await.is_ok()
            && now() < request.made + BACKUP_REQUEST_LIMIT
        {
            // The hook before the action may have changed the store.
            sleep(BACKUP_POLL).await;
            return request;
        }
        sleep(BACKUP_POLL).await;
    }
}

async fn handle(worker: &Worker, request: &Request) -> anyhow::Result<String> {
    let store = Store::open(
        &worker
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
            worker.survey().await?;
            Ok(format!(
                "created backup {}",
                create::run(worker, Occasion::Manual).await?
            ))
        }
        Task::Verify(id) => match drill::run(worker, &store, &backup(id).await?).await? {
            Ok(verdict) => Ok(format!("backup {id} {verdict}")),
            Err(problem) => Err(anyhow::Error::msg(problem)),
        },
        Task::Restore(id) => {
            let backup = backup(id).await?;
            restore::from_backup(worker, &store.patient()?, &backup, request.in_place).await
        }
        Task::Replay(moment, source) => {
            point_in_time::restore(worker, &store, *moment, source.as_deref(), request.in_place)
                .await
        }
    }
}

/// Removes at once what a job has left. What this misses is a chore.
async fn tidy(worker: &Worker) {
    let abort = async {
        let (setup, catalog) = worker.survey().await?;
        chores::abort_uploads(&setup, &catalog).await
    };
    let tidy = async { tokio::join!(abort, chores::clear_primary(worker)) };
    let _ = timeout(BACKUP_TIDY_LIMIT, Box::pin(tidy)).await;
}
