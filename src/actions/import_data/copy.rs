//! Copies a data set beside the application's data, and puts it in place in one step.

use std::{fmt::Write as _, time::Instant};

use anyhow::{Context as _, ensure};
use serde::Serialize;
use tracing::warn;

use crate::{
    actions::answer::Answer,
    data::memory::memory_of,
    unit::limits::{IMPORT_LEASE_PATIENCE, LEASE_TTL, POLL_MAX},
};
use valkey::{
    import::{DataClient, DataFacts, Import, ImportError, InPlace, WRITES_SAMPLE, took_writes},
    limits::IMPORT_CALL_LIMIT,
};

use super::{Primary, UNREADABLE, replaced::preserve_replaced, request::ImportRequest, room};

const CHANGING: &str = "another unit is joining or departing: run this again when it has finished";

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

/// One import, from its checks to its result.
pub(super) struct Copy<'a> {
    primary: &'a Primary<'a>,
    request: &'a ImportRequest,
    begun: Instant,
    /// The facts of the application's data.
    pub ours: DataFacts,
}

/// Imports the data of another server.
pub(super) async fn from_server(
    primary: &Primary<'_>,
    request: &ImportRequest,
    source: &DataClient,
) -> anyhow::Result<Answer> {
    let before = source.facts().await.context(UNREADABLE)?;
    let copy = Copy::new(primary, request).await?;
    room::check(request, &before, &copy.ours, primary.workload).await?;
    let misses_writes = async || {
        let missing = took_writes(&before, &source.facts().await.context(UNREADABLE)?);
        ensure!(
            !missing || request.missing_writes,
            "{} accepts writes, and those made during the copy would be missing: stop its clients and run this again, or add follow=true, or allow-missing-writes=true for a trial",
            request.source
        );
        Ok(missing)
    };
    if !request.missing_writes {
        tokio::time::sleep(WRITES_SAMPLE).await;
        misses_writes().await?;
    }
    let databases = primary.databases().await?;
    let import = Import::begin_within(
        source,
        &primary.target,
        &before,
        databases,
        copy.limit_bytes(),
    )
    .await?;
    let total = before.total();
    let keys = import
        .copy(async |copied| {
            primary
                .tell(&format!("{copied} of {total} keys copied"))
                .await;
        })
        .await;
    Box::pin(copy.finish(&import, keys, misses_writes(), import.copy_functions())).await
}

impl<'a> Copy<'a> {
    pub async fn new(primary: &'a Primary<'a>, request: &'a ImportRequest) -> anyhow::Result<Self> {
        // The remains of an interrupted copy would count as used memory.
        InPlace::claim(&primary.target, false).await?;
        Ok(Self {
            primary,
            request,
            begun: Instant::now(),
            ours: primary.target.facts().await?,
        })
    }

    /// Returns the used memory at which the copy gives up.
    pub fn limit_bytes(&self) -> u64 {
        memory_of(&self.ours, self.primary.workload.memory_bytes()).beside_limit_bytes()
    }

    /// Puts a copy of so many `keys` in place, or deletes one that has failed. `misses_writes` is the source's last check.
    pub async fn finish<Source>(
        &self,
        import: &Import<'_, Source>,
        keys: Result<u64, ImportError>,
        misses_writes: impl Future<Output = anyhow::Result<bool>>,
        functions: impl Future<Output = Result<(), ImportError>>,
    ) -> anyhow::Result<Answer> {
        let done = async { anyhow::Ok((keys?, self.switch(import, misses_writes).await?)) }.await;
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
        let replaced = preserve_replaced(self.primary.workload, import).await;
        let replaced = replaced.unwrap_or_else(|error| {
            Some(format!("the highest databases of this application, because it could not be saved: {error:#}"))
        });
        let outcome = Imported {
            from: self.request.source.to_string(),
            keys,
            writes_missing,
            replaced,
            functions: functions
                .await
                .err()
                .map(|error| format!("{:#}", anyhow::Error::new(error))),
            seconds: self.begun.elapsed().as_secs(),
        };
        Answer::new(describe(&outcome), &outcome)
    }

    /// Swaps the copy and the data. Returns whether the copy lacks writes.
    async fn switch<Source>(
        &self,
        import: &Import<'_, Source>,
        misses_writes: impl Future<Output = anyhow::Result<bool>>,
    ) -> anyhow::Result<bool> {
        let Primary {
            seen,
            server,
            target,
            ..
        } = self.primary;
        // No unit may join or depart while the data changes.
        let (token, begun) = (seen.me.as_str(), Instant::now());
        while !server.lease_take(token, LEASE_TTL).await?.is_mine() {
            ensure!(begun.elapsed() < IMPORT_LEASE_PATIENCE, CHANGING);
            tokio::time::sleep(POLL_MAX).await;
        }
        let switched = async {
            let missing = misses_writes.await?;
            let ours = target.facts().await?.total();
            ensure!(
                ours == 0 || self.request.replace,
                "clients wrote {ours} keys here during the copy, which the import would replace: stop them, delete the keys and run this again, or add replace=true"
            );
            // The checks may have taken longer than the lease lasts.
            ensure!(server.lease_take(token, LEASE_TTL).await?.is_mine(), CHANGING);
            import.switch().await?;
            Ok(missing)
        }.await;
        // If this fails, the lease expires.
        let _ = server.lease_release(token).await;
        let missing = switched?;
        let replicas = u64::try_from(seen.other_members().len())?;
        // The copy is in place. From here on, nothing makes the import a failure.
        let linked = server
            .wait_replicas(replicas, IMPORT_CALL_LIMIT)
            .await
            .unwrap_or(0);
        if linked < replicas {
            warn!(
                linked,
                replicas, "Not all replicas have the imported data yet"
            );
        }
        Ok(missing)
    }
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
