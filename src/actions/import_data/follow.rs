//! Begins, completes and cancels an import that follows its source. The backup service does the work in between.

use std::{collections::BTreeSet, fmt::Write as _, time::Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::json;
use tokio::time::sleep;

use crate::{
    actions::answer::Answer,
    daemons::backups::{finish_import, memory_of},
    data::{
        backup_files::File as _,
        import_files::{ImportState, describe},
        shut_out,
    },
    unit::{
        context::Context,
        limits::{CLOSURE_POLL, IMPORT_CATCH_UP_LIMIT, IMPORT_QUIET},
    },
};
use planner::numbers::imports::{Comparison, Objection};
use valkey::{
    ServerClient,
    import::{
        DataClient, InPlace, Move, Phase, Reached, Source, Standing, check_followable, took_writes,
    },
};

use super::{Primary, UNREADABLE, replaced::preserve_snapshot, request::ImportRequest, room};

const NONE: &str = "no import follows its source: begin one with import-data follow=true";

impl Primary<'_> {
    async fn with_replicas(&self) -> anyhow::Result<Vec<ServerClient>> {
        let credentials = self
            .ctx
            .credentials
            .as_ref()
            .context("there are no passwords")?;
        shut_out::with_replicas(&self.server, credentials).await
    }
}

/// Shuts clients out, keeps the present data, and leaves the rest to the service.
pub(super) async fn begin(
    primary: &Primary<'_>,
    request: &ImportRequest,
    source: &Source,
    reached: &Reached,
) -> anyhow::Result<Answer> {
    let theirs = reached.client.content().await.context(UNREADABLE)?;
    leads(source, &reached.client).await?;
    ensure!(
        theirs.left_behind.is_empty() && !theirs.is_restoring,
        "{source} is in the middle of a restore or an import"
    );
    check_followable(reached).await?;
    let claim = InPlace::claim(&primary.target, false).await?;
    let ours = primary.target.content().await?;
    room::check(request, &theirs, &ours, primary.workload).await?;
    let databases = primary.databases().await?;
    if let Some(highest) = theirs.keys.keys().last().filter(|it| **it >= databases) {
        bail!(
            "{source} uses database {highest}: raise option `databases` to {}",
            highest + 1
        );
    }
    let mut record = Move {
        source: source.clone(),
        secret: request.secret.clone(),
        databases,
        memory_limit_bytes: memory_of(&ours, primary.workload.memory_bytes()).limit_bytes,
        replaced: None,
        copies: 0,
        has_field_expiry: false,
        phase: Phase::Closing,
    };
    let prepare = async {
        shut_out::close(
            async || claim.close_for(&record).await,
            &primary.with_replicas().await?,
        )
        .await?;
        // Clients could write until now.
        let ours = primary.target.content().await?;
        if ours.total() == 0 && !ours.has_functions {
            return Ok(None);
        }
        ensure!(
            request.replace,
            "this application has keys or functions, which the import would replace: add replace=true to allow this"
        );
        let kept = preserve_snapshot(primary.workload, &primary.server).await?;
        kept.context("there is no snapshot to keep").map(Some)
    };
    match claim.holding(Box::pin(prepare)).await {
        Ok(replaced) => (record.replaced, record.phase) = (replaced, Phase::Copying),
        Err(error) => {
            // Otherwise the service ends it.
            let _ = claim.end_move(&record).await;
            return Err(error);
        }
    }
    claim.record(&record).await?;
    let mut text = format!(
        "Copying {} keys of {source}, and then following its writes. Clients are shut out here meanwhile\n\
         When the status says `in sync`, stop its writers and run complete-import on the primary\n",
        theirs.total()
    );
    tell_replaced(&mut text, &record);
    Answer::new(
        text,
        &json!({ "from": source.to_string(), "keys": theirs.total(), "following": true, "replaced": record.replaced }),
    )
}

fn tell_replaced(text: &mut String, record: &Move) {
    if let Some(path) = &record.replaced {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "The previous data is preserved in {path}");
    }
}

/// Returns where the source stands. A replica's offset would prove nothing.
async fn leads(source: &Source, client: &DataClient) -> anyhow::Result<Standing> {
    let standing = client.standing().await.context(UNREADABLE)?;
    ensure!(
        standing.is_primary,
        "{source} is a replica: follow its primary, or give `sentinel` so that the import finds it"
    );
    Ok(standing)
}

/// Action `complete-import`.
pub(crate) async fn complete(ctx: &Context) -> anyhow::Result<Answer> {
    let begun = Instant::now();
    let primary = Primary::of(ctx, "complete-import").await?;
    let record = primary.server.current_move().await?.context(NONE)?;
    let source = &record.source;
    let proof = match record.phase {
        Phase::Following(_) => {
            let reached = primary.reach(source, record.secret.as_deref()).await?;
            Some(Box::pin(prove(&primary, &record, &reached.client)).await?)
        }
        Phase::Completing => None,
        _ => bail!("{}", not_ready(&primary, &record).await),
    };
    // This ends the link to the source.
    let claim = InPlace::claim(&primary.target, true).await?;
    let last = claim.current_move().await?.context(NONE)?;
    let is_same_copy = last.copies == record.copies
        && matches!(last.phase, Phase::Following(_) | Phase::Completing);
    ensure!(is_same_copy, "{}", not_ready(&primary, &last).await);
    let servers = primary.with_replicas().await?;
    finish_import(&claim, &primary.writer, &last)
        .await
        .context("the data is complete, and the unit goes on opening the application")?;
    shut_out::await_open(&servers).await;

    let keys = primary.target.content().await?.total();
    let seconds = begun.elapsed().as_secs_f64();
    let mut text = format!(
        "The import of {keys} keys from {source} is complete after {seconds:.1} s; clients have access\n"
    );
    if let Some((offset, sampled)) = proof {
        let _ = writeln!(
            text,
            "All writes up to its offset {offset} are applied; the numbers of keys and a sample of {sampled} agree"
        );
    }
    tell_replaced(&mut text, &last);
    let (offset, sampled) = proof.unzip();
    Answer::new(
        text,
        &json!({
            "from": source.to_string(), "keys": keys, "offset": offset, "sampled": sampled, "replaced": last.replaced,
        }),
    )
}

async fn not_ready(primary: &Primary<'_>, record: &Move) -> String {
    let state = ImportState::read(primary.workload).await;
    format!(
        "the import is not in sync: {}",
        describe(record, state.as_ref())
    )
}

/// Shows that the source takes no writes, and that its data is here. Returns its offset, and the size of the sample.
async fn prove(
    primary: &Primary<'_>,
    record: &Move,
    theirs: &DataClient,
) -> anyhow::Result<(u64, usize)> {
    let (ours, source) = (&primary.target, &record.source);
    let before = theirs.facts().await.context(UNREADABLE)?;
    let quiet_since = Instant::now();
    catch_up(primary, source, theirs).await?;
    let keys_here = ours.content().await?.keys;
    let (mut sampled, mut differing) = (0, BTreeSet::new());
    for database in keys_here.keys() {
        let keys = ours.sample(*database).await?;
        sampled += keys.len();
        let mut found = ours.differing(theirs, *database, &keys).await?;
        if !found.is_empty() {
            // The deletion of what has just expired there may be on its way.
            catch_up(primary, source, theirs).await?;
            found = &found & &ours.differing(theirs, *database, &keys).await?;
        }
        differing.append(&mut found);
    }
    sleep(IMPORT_QUIET.saturating_sub(quiet_since.elapsed())).await;
    let after = theirs.facts().await.context(UNREADABLE)?;
    ensure!(
        !after.is_restoring,
        "{source} is in the middle of a restore: wait for its end"
    );
    let comparison = Comparison {
        source_took_writes: took_writes(&before, &after),
        keys_before: before.keys,
        keys_here,
        keys_after: after.keys,
        differing,
    };
    let again = "if that stays so, run cancel-import and import again";
    match comparison.objection() {
        None => Ok((catch_up(primary, source, theirs).await?, sampled)),
        Some(Objection::Writes) => bail!(
            "{source} still accepts writes, and the import goes on following: stop its writers and run this again"
        ),
        Some(Objection::Count {
            database,
            there,
            here,
        }) => bail!("database {database} has {there} keys on {source}, but {here} here: {again}"),
        Some(Objection::Content(key)) => bail!("{key} differs from that of {source}: {again}"),
    }
}

/// Waits until everything that the source has written so far is applied here. Returns that offset.
async fn catch_up(
    primary: &Primary<'_>,
    source: &Source,
    theirs: &DataClient,
) -> anyhow::Result<u64> {
    let (wanted, begun) = (leads(source, theirs).await?, Instant::now());
    loop {
        let record = primary.server.current_move().await?.context(NONE)?;
        match &record.phase {
            Phase::Following(at) if at.history == wanted.history && at.offset >= wanted.offset => {
                return Ok(wanted.offset);
            }
            Phase::Following(_) if begun.elapsed() < IMPORT_CATCH_UP_LIMIT => {
                sleep(CLOSURE_POLL).await;
            }
            _ => bail!("{}", not_ready(primary, &record).await),
        }
    }
}

/// Action `cancel-import`.
pub(crate) async fn cancel(ctx: &Context) -> anyhow::Result<Answer> {
    let primary = Primary::of(ctx, "cancel-import").await?;
    primary.server.current_move().await?.context(NONE)?;
    let claim = InPlace::claim(&primary.target, true).await?;
    let record = claim.current_move().await?.context(NONE)?;
    ensure!(
        record.phase != Phase::Completing,
        "the import is being completed: wait for that"
    );
    claim.end_move(&record).await?;
    shut_out::await_open(&primary.with_replicas().await?).await;
    let mut text = format!(
        "The import from {} is cancelled and its data deleted; clients have access\n",
        record.source
    );
    tell_replaced(&mut text, &record);
    Answer::new(
        text,
        &json!({ "from": record.source.to_string(), "replaced": record.replaced }),
    )
}
