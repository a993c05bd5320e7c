//! Action `import-data`: copies the data set of another server into this application.

use std::{fmt::Write as _, time::Instant};

use anyhow::Context as _;
use serde::Serialize;
use serde_json::{Map, Value};
use tracing::warn;

use crate::unit::secrets::unknown_key;
use crate::{
    daemons::backups::memory_of,
    observe,
    unit::{
        connections::server_client,
        context::Context,
        limits::{IMPORT_LEASE_PATIENCE, IMPORT_SAVE_LIMIT, LEASE_TTL, POLL_MAX},
    },
};
use juju::{
    SecretId,
    hook_tools::{SecretRead, SecretRef},
};
use planner::{Intent, Observation, bytes};
use valkey::{
    Endpoint, Login, ServerClient,
    import::{DataClient, DataFacts, Import, InPlace, WRITES_SAMPLE, took_writes},
    limits::{IMPORT_CALL_LIMIT, SERVER_PORT},
};
use workload::{Keep, Workload, limits::FREE_SPACE_MARGIN_BYTES};

use super::answer::Answer;

/// Label of the data set that an import replaced.
const LABEL: &str = "before-import";

/// The parameters of the action.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ImportRequest {
    from: Endpoint,
    secret: Option<String>,
    replace: bool,
    missing_writes: bool,
}

/// The result of the action.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Imported {
    /// The other server.
    from: String,
    /// Number of keys that were copied.
    keys: u64,
    /// Duration of the import, in seconds.
    seconds: u64,
    /// Whether the other server accepted writes during the import, some of which are missing.
    writes_missing: bool,
    /// Where the replaced data is preserved.
    replaced: Option<String>,
    /// Why functions were not copied, if they were not.
    functions: Option<String>,
}

impl ImportRequest {
    fn read(parameters: &Map<String, Value>) -> Result<Self, String> {
        let text = |name: &str| {
            let value = parameters
                .get(name)
                .and_then(Value::as_str)
                .map(input::bare);
            value.filter(|value| !value.is_empty())
        };
        let is = |name: &str| parameters.get(name) == Some(&Value::Bool(true));
        let port = match parameters.get("port") {
            None | Some(Value::Null) => SERVER_PORT,
            Some(port) => port
                .as_u64()
                .and_then(|port| u16::try_from(port).ok())
                .filter(|port| *port > 0)
                .ok_or("parameter `port` must be a number from 1 to 65535")?,
        };
        let host = text("host").ok_or("parameter `host` is missing")?;
        Ok(Self {
            from: Endpoint::new(host, port).map_err(|error| {
                format!("parameter `host` must be an address or a name: {error}")
            })?,
            secret: text("secret").map(str::to_owned),
            replace: is("replace"),
            missing_writes: is("allow-missing-writes"),
        })
    }
}

/// Imports the data of another server.
///
/// # Errors
///
/// When the import is not possible, with what to do. The application's data is unchanged then.
pub async fn run(ctx: &mut Context, parameters: &Map<String, Value>) -> anyhow::Result<Answer> {
    let begun = Instant::now();
    let request = ImportRequest::read(parameters).map_err(anyhow::Error::msg)?;
    let seen = observe::observe(ctx, Intent::Observe).await;
    let (workload, server) = primary(ctx, &seen, &request).await?;
    let login = login(ctx, request.secret.as_deref()).await?;
    let from = &request.from;
    let source = DataClient::connect(from, &login)
        .await
        .context("cannot read the other server")?;
    // Use a separate connection, because the import switches between databases.
    let target = DataClient::of_server(&own_server(ctx).await?);
    let before = source
        .facts()
        .await
        .context("cannot read the other server")?;
    // The remains of an interrupted copy would count as used memory.
    InPlace::claim(&target, false).await?;
    let ours = target.facts().await?;
    check(&request, &before, &ours, &workload).await?;
    if !request.missing_writes {
        tokio::time::sleep(WRITES_SAMPLE).await;
        let now = source
            .facts()
            .await
            .context("cannot read the other server")?;
        anyhow::ensure!(!took_writes(&before, &now), "{}", writes_continue(from));
    }
    let databases = server.config_get(&["databases"]).await?;
    let databases = databases.get("databases").and_then(|it| it.parse().ok());
    let limit = memory_of(&ours, workload.memory_bytes()).beside_limit_bytes();
    let import =
        Import::begin_within(&source, &target, &before, databases.unwrap_or(1), limit).await?;
    let done = copy_and_switch(ctx, &seen, &request, &source, &server, &before, &import).await;
    if done.is_err()
        && let Err(error) = import.clear().await
    {
        warn!(
            error = format!("{error:#}"),
            "Cannot delete the remains of a failed import; the next import deletes them"
        );
    }
    let (keys, writes_missing) = done?;
    // Only save the replaced data now, because it has every write that was made here during the copy.
    let replaced = match preserve_replaced(&workload, &server, &import).await {
        Ok(replaced) => replaced,
        Err(error) => Some(format!(
            "the highest databases of this application, because it could not be saved: {error:#}"
        )),
    };
    let functions = import.copy_functions().await.err();
    let outcome = Imported {
        from: from.to_string(),
        keys,
        seconds: begun.elapsed().as_secs(),
        writes_missing,
        replaced,
        functions: functions.map(|error| format!("{:#}", anyhow::Error::new(error))),
    };
    Answer::new(describe(&outcome), &outcome)
}

fn describe(outcome: &Imported) -> String {
    let Imported {
        from,
        keys,
        seconds,
        writes_missing,
        replaced,
        functions,
    } = outcome;
    let mut text = format!("{keys} keys of {from} imported in {seconds} s\n");
    if *writes_missing {
        text.push_str(
            "The other server accepted writes during the import, some of which are missing here\n",
        );
    }
    if let Some(path) = replaced {
        let _ = writeln!(text, "The previous data is preserved in {path}");
    }
    if let Some(why) = functions {
        let _ = writeln!(text, "Functions were not copied: {why}");
    }
    text
}

fn writes_continue(from: &Endpoint) -> String {
    format!(
        "{from} accepts writes, and those made during the copy would be missing: stop its clients and run this again, or add allow-missing-writes=true for a trial"
    )
}

/// Copies the data and puts the copy in place. Returns the number of keys, and whether writes are missing.
async fn copy_and_switch(
    ctx: &Context,
    seen: &Observation,
    request: &ImportRequest,
    source: &DataClient,
    server: &ServerClient,
    before: &DataFacts,
    import: &Import<'_>,
) -> anyhow::Result<(u64, bool)> {
    let total = before.total();
    let keys = import
        .copy(async |copied| {
            let line = format!("{copied} of {total} keys copied");
            if let Err(error) = ctx.tools.action_log(&line).await {
                warn!(error = %error, "Cannot report the progress of the import");
            }
        })
        .await?;
    // No unit may join or depart while the data changes.
    let token = seen.me.as_str();
    let begun = Instant::now();
    while !server.lease_take(token, LEASE_TTL).await?.is_mine() {
        anyhow::ensure!(
            begun.elapsed() < IMPORT_LEASE_PATIENCE,
            "another unit is joining or departing: run this again when it has finished"
        );
        tokio::time::sleep(POLL_MAX).await;
    }
    let checked = check_again(request, source, before, import).await;
    let switched = match checked {
        // The check may have taken longer than the lease lasts.
        Ok(missing) if server.lease_take(token, LEASE_TTL).await?.is_mine() => {
            import.switch().await.map(|()| missing).map_err(Into::into)
        }
        Ok(_) => anyhow::bail!(
            "another unit is joining or departing: run this again when it has finished"
        ),
        Err(error) => Err(error),
    };
    // If this fails, the lease expires.
    let _ = server.lease_release(token).await;
    let missing = switched?;
    let replicas = seen.other_members().len();
    // The copy is in place. From here on, nothing makes the import a failure.
    let linked = server
        .wait_replicas(u64::try_from(replicas)?, IMPORT_CALL_LIMIT)
        .await
        .unwrap_or(0);
    if usize::try_from(linked)? < replicas {
        warn!(
            linked,
            replicas, "Not all replicas have the imported data yet"
        );
    }
    Ok((keys, missing))
}

/// Refuses the import if the copy lacks writes, or would replace new ones, without permission. Returns whether it lacks
/// writes.
async fn check_again(
    request: &ImportRequest,
    source: &DataClient,
    before: &DataFacts,
    import: &Import<'_>,
) -> anyhow::Result<bool> {
    let now = source
        .facts()
        .await
        .context("cannot read the other server")?;
    let missing = took_writes(before, &now);
    anyhow::ensure!(
        !missing || request.missing_writes,
        "{}",
        writes_continue(&request.from)
    );
    let ours = import.target().facts().await?.total();
    anyhow::ensure!(
        ours == 0 || request.replace,
        "clients wrote {ours} keys here during the copy, which the import would replace: stop them, delete the keys and run this again, or add replace=true"
    );
    Ok(missing)
}

/// Checks that this unit is the primary, and that the other server is not a unit of this application.
async fn primary(
    ctx: &Context,
    seen: &Observation,
    request: &ImportRequest,
) -> anyhow::Result<(Workload, ServerClient)> {
    let primary = seen
        .primary()
        .context("there is no primary: check with show-topology")?;
    anyhow::ensure!(
        primary == seen.me,
        "only the primary imports data: juju run {primary} import-data …"
    );
    if let Some(unit) = seen.unit_at(request.from.host()) {
        anyhow::bail!("{unit} is a unit of this application, which has its data already");
    }
    let workload = ctx.workload.clone().context("there is no storage")?;
    Ok((workload, own_server(ctx).await?))
}

async fn own_server(ctx: &Context) -> anyhow::Result<ServerClient> {
    let credentials = ctx.credentials.as_ref();
    let credentials =
        credentials.context("the internal users' passwords have not been created yet")?;
    server_client(&ctx.juju.address, credentials).await
}

/// Reads the credentials for the other server.
async fn login(ctx: &Context, secret: Option<&str>) -> anyhow::Result<Login> {
    let Some(uri) = secret else {
        return Ok(Login::default());
    };
    let id: SecretId = uri
        .parse()
        .ok()
        .context("parameter `secret` must be the URI of a secret")?;
    let content = ctx
        .tools
        .secret_get(SecretRef::Id(&id), SecretRead::Peek)
        .await
        .with_context(|| {
            let application = &ctx.juju.application;
            format!("cannot read the secret: run `juju grant-secret {uri} {application}`")
        })?;
    if let Some(unknown) = unknown_key(&content, &["username", "password"]) {
        ctx.tools
            .action_log(&format!("Parameter `secret`: {unknown}"))
            .await?;
    }
    let password = content.0.get("password").cloned();
    let password = password.context("the secret has no key `password`")?;
    Ok(Login::new(content.0.get("username").cloned(), password))
}

/// Checks everything that could stop the import halfway.
async fn check(
    request: &ImportRequest,
    from: &DataFacts,
    ours: &DataFacts,
    workload: &Workload,
) -> anyhow::Result<()> {
    refusal(request, from, ours, workload.memory_bytes())
        .map_or(Ok(()), |why| Err(anyhow::Error::msg(why)))?;
    // The copy needs space in the log, and again when the log is rewritten.
    let log = from.bytes.saturating_mul(2);
    // The replaced data is saved together with the copy.
    let kept = match ours.total() {
        0 => 0,
        _ => from.bytes.saturating_add(ours.bytes),
    };
    let needed = log
        .saturating_add(kept)
        .saturating_add(FREE_SPACE_MARGIN_BYTES);
    let free = workload.free_space_bytes().await?;
    anyhow::ensure!(
        free >= needed,
        "the storage has {} of free space, and {} are required",
        bytes(free),
        bytes(needed)
    );
    Ok(())
}

/// Returns why the import would be wrong or would not fit, if so.
fn refusal(
    request: &ImportRequest,
    from: &DataFacts,
    ours: &DataFacts,
    memory_bytes: Option<u64>,
) -> Option<String> {
    let ImportRequest { from: host, .. } = request;
    if from.in_cluster {
        return Some(format!(
            "{host} is part of a cluster and has only a part of its data"
        ));
    }
    if from.incomplete {
        return Some(format!(
            "{host} does not have all of its data: it is still loading or restoring, or is not connected to its primary"
        ));
    }
    if from.total() == 0 {
        return Some(format!("{host} has no keys"));
    }
    if ours.total() > 0 && !request.replace {
        return Some(format!(
            "this application has {} keys, which the import would replace: add replace=true to allow this",
            ours.total()
        ));
    }
    let room = memory_of(ours, memory_bytes).room_beside_bytes(from.data_bytes());
    (from.data_bytes() > room).then(|| {
        format!(
            "the data of {host} takes {} of memory, but only {} are available: raise option `maxmemory` or use larger machines",
            bytes(from.data_bytes()),
            bytes(room)
        )
    })
}

/// Saves the data that the copy has replaced, and deletes it from the server. Returns where it is preserved.
async fn preserve_replaced(
    workload: &Workload,
    server: &ServerClient,
    import: &Import<'_>,
) -> anyhow::Result<Option<String>> {
    let replaced = import.replaced().await?;
    let kept = if replaced.is_empty() {
        None
    } else {
        let path = preserve_snapshot(workload, server).await?;
        let path = path.context("there is no snapshot to keep")?;
        let moved = replaced
            .iter()
            .map(|(was, is)| format!("{was} as database {is}"));
        let moved = moved.collect::<Vec<_>>().join(", ");
        Some(format!("{path} (database {moved})"))
    };
    import.forget_replaced().await?;
    Ok(kept)
}

/// Preserves a snapshot of all current data on the storage. Returns its path.
async fn preserve_snapshot(
    workload: &Workload,
    server: &ServerClient,
) -> anyhow::Result<Option<String>> {
    let wait = async || {
        let begun = Instant::now();
        while server.info().await?.persistence.rdb_in_progress {
            anyhow::ensure!(
                begun.elapsed() < IMPORT_SAVE_LIMIT,
                "the data was not saved in time"
            );
            tokio::time::sleep(POLL_MAX).await;
        }
        Ok(())
    };
    // A snapshot that is already running may have started too early.
    wait().await?;
    server.bgsave().await?;
    wait().await?;
    anyhow::ensure!(
        server.info().await?.persistence.rdb_last_save_ok,
        "cannot save the current data; see the server's log and the free space"
    );
    let kept = workload.preserve_data(LABEL, Keep::Snapshot).await?;
    Ok(kept.map(|path| path.display().to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn request(parameters: &Value) -> Result<ImportRequest, String> {
        ImportRequest::read(parameters.as_object().unwrap())
    }

    #[test]
    fn parameters_are_read_or_refused() {
        let plain = request(&json!({"host": "10.0.0.9"})).unwrap();
        assert_eq!(plain.from.to_string(), "10.0.0.9:6379");
        assert!(!plain.replace && !plain.missing_writes && plain.secret.is_none());
        for (parameters, expected) in [
            (json!({}), "`host` is missing"),
            (json!({"host": " "}), "`host` is missing"),
            (json!({"host": "a b"}), "must be an address"),
            (json!({"host": "a", "port": 0}), "`port` must be"),
            (json!({"host": "a", "port": 70_000}), "`port` must be"),
        ] {
            let refused = request(&parameters).unwrap_err();
            assert!(refused.contains(expected), "{parameters}: {refused}");
        }
    }

    #[test]
    fn imports_that_would_fail_are_refused_with_advice() {
        let facts = |keys: u64, bytes| DataFacts {
            keys: [(0, keys)]
                .into_iter()
                .filter(|(_, keys)| *keys > 0)
                .collect(),
            bytes,
            ..DataFacts::default()
        };
        let cluster = DataFacts {
            in_cluster: true,
            ..facts(1, 1)
        };
        let copying = DataFacts {
            incomplete: true,
            ..facts(1, 1)
        };
        let limited = DataFacts {
            limit_bytes: 100,
            ..facts(0, 60)
        };
        let with_backlog = DataFacts {
            overhead_bytes: 40,
            ..facts(9, 90)
        };
        let backlog_to_fill = DataFacts {
            backlog_growth_bytes: 20,
            ..facts(0, 10)
        };
        let mut request = request(&json!({"host": "a"})).unwrap();
        for (from, ours, memory, replace, expected) in [
            (facts(9, 50), facts(0, 10), Some(100), false, None),
            (facts(9, 50), facts(0, 10), None, false, None),
            (with_backlog, facts(0, 10), Some(100), false, None),
            (
                facts(9, 50),
                backlog_to_fill,
                Some(100),
                false,
                Some("only 41 B are available"),
            ),
            (cluster, facts(0, 0), None, false, Some("part of a cluster")),
            (copying, facts(0, 0), None, false, Some("does not have all")),
            (facts(0, 0), facts(0, 0), None, false, Some("has no keys")),
            (facts(1, 1), facts(3, 1), None, false, Some("has 3 keys")),
            (facts(1, 1), facts(3, 1), None, true, None),
            (
                facts(1, 95),
                facts(0, 10),
                Some(100),
                false,
                Some("takes 95 B of memory, but only 61 B are available"),
            ),
            (
                facts(1, 50),
                limited,
                Some(1000),
                false,
                Some("only 35 B are available"),
            ),
        ] {
            request.replace = replace;
            let found = refusal(&request, &from, &ours, memory);
            match expected {
                None => assert_eq!(found, None),
                Some(part) => assert!(
                    found.as_ref().is_some_and(|it| it.contains(part)),
                    "{found:?}"
                ),
            }
        }
    }
}
