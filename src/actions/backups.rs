//! The actions for backups. Those that take long are requests to the backup service, for which they wait only briefly:
//! no hook of the unit runs while an action does.

mod list;

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use serde_json::{Map, Value, json};
use tokio::time::{sleep, timeout};

use crate::{
    apply,
    data::backup_files::{File as _, Job, Request, Settings, State, Task, is_closed},
    unit::{
        context::Context,
        limits::{
            BACKUP_ACTION_LIMIT, BACKUP_POLL, BACKUP_PROGRESS_PERIOD, BACKUP_REASON_MAX,
            BACKUP_REQUEST_LIMIT,
        },
    },
};
use backup::{Catalog, Moment, Store};
use planner::{one_line, peer_data::UnitState};
use workload::{Service, Workload, machine::now};

use super::answer::Answer;

/// Stands for the source of a backup that has no description.
const UNKNOWN_SOURCE: &str = "unknown";

struct Parameters<'a>(&'a Map<String, Value>);

impl Parameters<'_> {
    fn text(&self, name: &str) -> Option<&str> {
        self.0
            .get(name)?
            .as_str()
            .map(input::bare)
            .filter(|it| !it.is_empty())
    }

    fn is_latest(&self, name: &str) -> bool {
        self.text(name)
            .is_some_and(|it| matches!(input::keyword(it).as_str(), "latest" | "newest"))
    }

    fn id(&self) -> anyhow::Result<Option<Timestamp>> {
        self.time("backup-id")
    }

    fn time(&self, name: &str) -> anyhow::Result<Option<Timestamp>> {
        let id = self
            .text(name)
            .map(|it| input::time(it).filter(|time| time.subsec_nanosecond() == 0));
        id.map(|it| {
            it.with_context(|| format!("parameter `{name}` must look like 2026-12-17T10:15:00Z"))
        })
        .transpose()
    }

    fn restore(&self, id: Option<Timestamp>) -> anyhow::Result<Task> {
        let moment = match (id, self.text("restore-to-time")) {
            (Some(id), None) => return Ok(Task::Restore(id)),
            (None, Some(_)) if self.is_latest("restore-to-time") => Moment::Latest,
            (None, Some(time)) => {
                let time = input::time(time).context(
                    "parameter `restore-to-time` must be `latest` or a time with its zone, such as 2026-12-17T10:15:00Z",
                )?;
                Moment::At(Timestamp::from_second(time.as_second())?)
            }
            _ => bail!("give either `backup-id` or `restore-to-time`; list-backups shows both"),
        };
        Ok(Task::Replay(moment, self.text("source").map(str::to_owned)))
    }
}

/// Runs one of the actions.
///
/// # Errors
///
/// When there is no store, a parameter is invalid, or the work fails.
pub async fn run(
    ctx: &Context,
    name: &str,
    parameters: &Map<String, Value>,
) -> anyhow::Result<Answer> {
    let parameters = Parameters(parameters);
    let workload = ctx.workload.as_ref().context("the unit has no storage")?;
    let settings = Settings::read(workload).await.context(
        "there is no store for backups: integrate s3-credentials, azure-credentials or gcs-credentials, or set option `backup-store`",
    )?;
    let store = Store::open(&settings.location.with_path(parameters.text("path")))?;
    let task = match name {
        "create-backup" => Task::Create,
        "restore" | "verify-backup" => {
            let is_restore = name == "restore";
            let wants_newest = parameters.is_latest("backup-id")
                || !is_restore && parameters.text("backup-id").is_none();
            let id = if wants_newest {
                Some(newest(&store, &settings).await?)
            } else {
                parameters.id()?
            };
            match id {
                Some(id) if !is_restore => Task::Verify(id),
                id => parameters.restore(id)?,
            }
        }
        "delete-backup" => {
            ensure!(
                !is_closed(Some(workload)).await,
                "a restore in place has not ended, and may need this backup: wait for that"
            );
            return delete(&store, &settings.policy.source, &parameters).await;
        }
        _ => return list(ctx, workload, &store, &parameters).await,
    };
    let wait = Duration::from_secs(
        parameters
            .0
            .get("wait")
            .and_then(Value::as_u64)
            .unwrap_or(0),
    );
    let path = parameters.text("path").map(str::to_owned);
    let request = Request {
        task,
        path,
        in_place: parameters.0.get("in-place") == Some(&Value::Bool(true)),
        made: now(),
        awaited: now().checked_add(wait)?,
    };
    report(ctx, &submit(ctx, workload, &request).await?).await
}

/// Returns the application's newest backup, or that of another one if it has none.
async fn newest(store: &Store, settings: &Settings) -> anyhow::Result<Timestamp> {
    let catalog = in_time(Catalog::default().update(store)).await?;
    let any = catalog.backups.iter().find(|it| it.bytes.is_some());
    let newest = settings.policy.newest(&catalog, now()).or(any);
    Ok(newest.context("there is no backup")?.id)
}

async fn in_time<T>(
    request: impl Future<Output = Result<T, backup::StoreError>>,
) -> anyhow::Result<T> {
    Ok(timeout(BACKUP_ACTION_LIMIT, request)
        .await
        .ok()
        .context("the store does not answer in time")??)
}

/// Passes a request to the service, and returns its job when that has ended or the time to wait is up.
async fn submit(ctx: &Context, workload: &Workload, request: &Request) -> anyhow::Result<Job> {
    ensure!(
        ctx.juju.mine.state == UnitState::Member && !ctx.juju.dying,
        "this unit is not a member: use another one"
    );
    apply::start_charm_service(workload, Service::Backup).await?;
    if let Some(job) = State::read(workload)
        .await
        .as_ref()
        .and_then(State::running)
    {
        bail!("this unit is still {job}");
    }
    request.write(workload).await?;
    let mut told = request.made;
    loop {
        sleep(BACKUP_POLL).await;
        let job = State::read(workload)
            .await
            .and_then(|it| it.job)
            .filter(|it| it.request == *request);
        // By then, the service no longer takes the request.
        let is_overdue = now() > request.made + BACKUP_REQUEST_LIMIT * 2;
        let Some(job) = job else {
            ensure!(
                !is_overdue,
                "the backup service does not answer: see its log"
            );
            continue;
        };
        let lacks_id = request.task == Task::Create && job.backup.is_none() && !is_overdue;
        // Two polls later, the file has a failure that the status would not show.
        if job.end.is_some() || now() > request.awaited + BACKUP_POLL * 2 && !lacks_id {
            return Ok(job);
        }
        if now() > told + BACKUP_PROGRESS_PERIOD {
            told = now();
            ctx.tools.action_log(&job.to_string()).await?;
        }
    }
}

fn job_as_json(job: &Job) -> Value {
    let status = match &job.end {
        None => "in progress",
        Some((_, Ok(_))) => "finished",
        Some((_, Err(_))) => "failed",
    };
    json!({ "status": status, "message": job.to_string(), "backup-id": job.backup })
}

async fn report(ctx: &Context, job: &Job) -> anyhow::Result<Answer> {
    let text = match &job.end {
        Some((_, Err(_))) => bail!("{job}"),
        Some((_, Ok(_))) => format!("Finished: {job}\n"),
        None => format!(
            "Not finished yet: {job}\nFollow it with: juju run {} list-backups\n",
            ctx.juju.me
        ),
    };
    // The results of Canonical's charm.
    match (&job.request.task, job.backup) {
        (Task::Create, Some(id)) => {
            ctx.tools
                .action_set(&[
                    ("backup-id", &id.to_string()),
                    (
                        "status",
                        if job.end.is_some() {
                            "finished"
                        } else {
                            "in progress"
                        },
                    ),
                ])
                .await?;
        }
        (Task::Restore(id), _) if job.end.is_none() => {
            ctx.tools
                .action_set(&[("restore", &format!("initiated for {id}"))])
                .await?;
        }
        (Task::Restore(id), _) => {
            ctx.tools
                .action_set(&[("restore", &format!("finished for {id}"))])
                .await?;
        }
        _ => {}
    }
    Answer::new(text, &job_as_json(job))
}

async fn delete(store: &Store, own: &str, parameters: &Parameters<'_>) -> anyhow::Result<Answer> {
    let id = parameters
        .id()?
        .context("parameter `backup-id` is missing")?;
    let catalog = in_time(Catalog::default().update(store)).await?;
    let backup = catalog.backup(id).map_err(anyhow::Error::msg)?;
    let source = match backup.facts.source.as_str() {
        "" => UNKNOWN_SOURCE.to_owned(),
        other => one_line(other, BACKUP_REASON_MAX),
    };
    match parameters.text("source") {
        None => ensure!(
            backup.facts.source == own,
            "this application did not make backup {id}: to delete it all the same, add source={source}"
        ),
        Some(named) => ensure!(named == source, "the source of backup {id} is {source}"),
    }
    in_time(backup.delete(store)).await?;
    Answer::new(
        format!("Deleted backup {id}\n"),
        &json!({ "backup-id": id }),
    )
}

async fn list(
    ctx: &Context,
    workload: &Workload,
    store: &Store,
    parameters: &Parameters<'_>,
) -> anyhow::Result<Answer> {
    let (before, output) = (parameters.time("before")?, parameters.text("output"));
    let job = State::read(workload).await.and_then(|it| it.job);
    let catalog = in_time(Catalog::default().update(store)).await;
    // The last request probably failed for the same reason, and this is where people look for it.
    let catalog = catalog.map_err(|error| match &job {
        Some(job) => anyhow::anyhow!("{error:#}. Last request to this unit: {job}"),
        None => error,
    })?;
    let is_result = output.is_some() || parameters.text("format") == Some("json");
    let answer = list::list(
        &store.location().to_string(),
        &catalog,
        job.as_ref(),
        before,
        is_result,
    )?;
    // For scripts that were written for Canonical's charm.
    let backups = match output {
        Some("json") => answer.json["backups"].to_string(),
        Some(_) => answer.text.clone(),
        None => return Ok(answer),
    };
    ctx.tools.action_set(&[("backups", &backups)]).await?;
    let omitted = answer.json["omitted"].to_string();
    ctx.tools.action_set(&[("omitted", &omitted)]).await?;
    Ok(answer)
}

/// Describes the backups for `status-detail`.
pub(super) async fn detail(ctx: &Context) -> Option<String> {
    let state = State::read(ctx.workload.as_ref()?).await?;
    let time =
        |time: Option<Timestamp>| time.map_or_else(|| "never".to_owned(), |it| format!("{it:.0}"));
    let mut parts = vec![format!(
        "last made {}, last verified {}",
        time(state.newest.map(|it| it.0)),
        time(state.verified)
    )];
    parts.extend(state.log_until.map(|it| format!("log shipped up to {it}")));
    parts.extend(state.note(now()));
    Some(parts.join("; "))
}
