//! The actions for backups. Those that take long are requests to the backup service, for which they wait only briefly:
//! no hook of the unit runs while an action does.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use serde_json::{Map, Value, json};
use tokio::time::{sleep, timeout};

use super::{
    answer::Answer,
    table::{self, Table},
};
use crate::{
    apply,
    backups::{File as _, Job, Request, Settings, State, Task},
    context::Context,
    limits::{BACKUP_ACTION_LIMIT, BACKUP_POLL, BACKUP_PROGRESS_PERIOD, BACKUP_REQUEST_LIMIT},
};
use backup::{Backup, Catalog, Moment, Occasion, Store, parse_id};
use planner::{bytes, peer_data::UnitState};
use workload::{Service, Workload, machine::now};

struct Parameters<'a>(&'a Map<String, Value>);

impl Parameters<'_> {
    fn text(&self, name: &str) -> Option<&str> {
        self.0
            .get(name)?
            .as_str()
            .map(str::trim)
            .filter(|it| !it.is_empty())
    }

    fn id(&self) -> anyhow::Result<Option<Timestamp>> {
        let id = self.text("backup-id").map(parse_id);
        id.map(|it| it.context("parameter `backup-id` must look like 2026-12-17T10:15:00Z"))
            .transpose()
    }

    fn restore(&self) -> anyhow::Result<Task> {
        let moment = match (self.id()?, self.text("restore-to-time")) {
            (Some(id), None) => return Ok(Task::Restore(id)),
            (None, Some("latest")) => Moment::Latest,
            (None, Some(time)) => {
                let time: Timestamp = time.parse().ok().context(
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
    let catalog = async || in_time(Catalog::default().update(&store)).await;
    let task = match name {
        "create-backup" => Task::Create,
        "restore" => parameters.restore()?,
        "verify-backup" => {
            let catalog = catalog().await?;
            let any = catalog.backups.iter().find(|it| it.bytes.is_some());
            let newest = settings
                .policy
                .newest(&catalog, now())
                .or(any)
                .map(|it| it.id);
            Task::Verify(parameters.id()?.or(newest).context("there is no backup")?)
        }
        "delete-backup" => {
            let (id, catalog) = (
                parameters
                    .id()?
                    .context("parameter `backup-id` is missing")?,
                catalog().await?,
            );
            in_time(
                catalog
                    .backup(id)
                    .map_err(anyhow::Error::msg)?
                    .delete(&store),
            )
            .await?;
            return Answer::new(
                format!("Deleted backup {id}\n"),
                &json!({ "backup-id": id }),
            );
        }
        _ => {
            let job = State::read(workload).await.and_then(|it| it.job);
            // The last request probably failed for the same reason, and this is where people look for it.
            let catalog = catalog().await.map_err(|error| match &job {
                Some(job) => anyhow::anyhow!("{error:#}. Last request to this unit: {job}"),
                None => error,
            })?;
            let answer = list(&store, &catalog, job.as_ref())?;
            // For scripts that were written for Canonical's charm.
            match parameters.text("output") {
                Some("json") => {
                    ctx.tools
                        .action_set(&[("backups", &answer.json["backups"].to_string())])
                        .await?;
                }
                Some(_) => ctx.tools.action_set(&[("backups", &answer.text)]).await?,
                None => {}
            }
            return Ok(answer);
        }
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
        made: now(),
        awaited: now().checked_add(wait)?,
    };
    report(ctx, &submit(ctx, workload, &request).await?).await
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
                .action_set(&[("backup-id", &id.to_string())])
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

fn list(store: &Store, catalog: &Catalog, job: Option<&Job>) -> anyhow::Result<Answer> {
    let mut table = Table::new([
        "Backup", "Status", "Size", "Keys", "Occasion", "Source", "Verified",
    ]);
    let (mut backups, mut problems) = (Vec::new(), Vec::new());
    for backup @ Backup { id, facts, .. } in &catalog.backups {
        let problem = facts.drill.as_ref().and_then(|it| it.problem.as_ref());
        problems.extend(problem.map(|why| format!("{id}: {why}")));
        let status = match (backup.bytes, problem) {
            (None, _) => "in progress",
            (Some(_), None) => "finished",
            (Some(_), Some(_)) => "broken",
        };
        let occasion = match facts.occasion {
            Occasion::Scheduled => "scheduled",
            Occasion::BeforeRestore => "before-restore",
            Occasion::Manual => "manual",
        };
        let size = backup.bytes.unwrap_or(facts.bytes);
        let keys = facts
            .keys
            .as_ref()
            .map(|it| it.values().copied().fold(0, u64::saturating_add));
        let verified = backup.verified().map(|it| format!("{it:.0}"));
        backups.push(json!({
            "backup-id": id, "backup-status": status, "bytes": size, "keys": keys, "occasion": occasion,
            "source": facts.source, "verified": verified, "problem": problem,
        }));
        let keys = keys.map(|it| it.to_string()).unwrap_or_default();
        table.row([
            id.to_string(),
            status.into(),
            bytes(size),
            keys,
            occasion.into(),
            facts.source.clone(),
            verified.unwrap_or_default(),
        ]);
    }
    let (lines, windows): (Vec<_>, Vec<_>) = (catalog.windows().into_iter())
        .map(|(source, from, until)| {
            (
                format!("{from} to {until} ({source})"),
                json!({ "source": source, "from": from, "until": until }),
            )
        })
        .unzip();
    let text = [
        format!("Store: {}\n\n", store.location()),
        if table.is_empty() {
            "There are no backups.\n".to_owned()
        } else {
            table.render()
        },
        table::list("Cannot be restored", &problems),
        table::list("Times that can be restored", &lines),
        table::list(
            "Last request to this unit",
            &Vec::from_iter(job.map(Job::to_string)),
        ),
    ];
    let document = json!({
        "store": store.location().to_string(), "backups": backups, "windows": windows, "request": job.map(job_as_json),
    });
    Answer::new(text.concat(), &document)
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
