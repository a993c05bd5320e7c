//! Begins, completes and cancels a live import. The backup service does the work in between.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    time::Instant,
};

use anyhow::{Context as _, bail, ensure};
use jiff::Timestamp;
use serde_json::{Map, Value, json};
use tokio::time::sleep;

use crate::{
    actions::answer::Answer,
    daemons::transfer::{live::completion, preserve},
    data::{
        import_files::{ImportState, describe},
        memory::memory_of,
        shut_out,
    },
    unit::{
        context::Context,
        limits::{CLOSURE_POLL, IMPORT_CATCH_UP_LIMIT, IMPORT_QUIET},
    },
};
use planner::numbers::imports::{Comparison, Objection};
use valkey::{
    ServerClient, ValkeyError,
    import::{
        DataClient, InPlace, Move, Phase, Reached, Source, Standing, check_followable,
        has_import_mode, took_writes,
    },
};
use workload::machine;

use super::{
    Primary, UNREADABLE,
    request::{ImportRequest, is},
    room,
};

const NONE: &str = "there is no live import: begin one with import-data follow=true";

impl Primary<'_> {
    async fn with_replicas(&self) -> anyhow::Result<Vec<ServerClient>> {
        let credentials = self
            .ctx
            .credentials
            .as_ref()
            .context("there are no passwords")?;
        shut_out::with_replicas(&self.server, credentials).await
    }

    /// Waits until clients have access. A replica that cannot be asked lets them in by itself.
    async fn await_open(&self) {
        let servers = self.with_replicas().await;
        shut_out::await_open(&servers.unwrap_or_else(|_| vec![self.server.clone()])).await;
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
    let memory_limit_bytes = memory_of(&ours, primary.workload.memory_bytes()).limit_bytes;
    let mut record = Move::new(
        source.clone(),
        request.secret.clone(),
        databases,
        memory_limit_bytes,
    );
    let servers = primary.with_replicas().await?;
    let mut all_have_import_mode = true;
    for server in &servers {
        all_have_import_mode &= has_import_mode(server.info().await?.version);
    }
    record.import_mode = all_have_import_mode.then(BTreeMap::new);
    let mut expired = BTreeMap::new();
    let prepare = async {
        shut_out::close(async || claim.close_for(&record).await, &servers).await?;
        for server in &servers {
            expired.extend([DataClient::of_server(server).expired().await?]);
        }
        // Clients could write until now.
        let ours = primary.target.content().await?;
        if ours.total() == 0 && !ours.has_functions {
            return Ok(None);
        }
        ensure!(
            request.replace,
            "this application has keys or functions, which the import would replace: add replace=true to allow this"
        );
        preserve::before_import(primary.workload, &primary.target)
            .await
            .map(Some)
    };
    match claim.holding(Box::pin(prepare)).await {
        Ok(replaced) => (record.replaced, record.phase) = (replaced, Phase::Copying),
        Err(error) => {
            // Otherwise the service ends it.
            let _ = claim.end_move(&record).await;
            return Err(error);
        }
    }
    record.import_mode = all_have_import_mode.then_some(expired);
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

/// Returns where the last complete copy is that a new one has replaced.
fn earlier_copy(record: &Move) -> Option<String> {
    let copy = record.preserved.as_ref()?;
    Some(format!(
        "An earlier copy of {} keys is preserved on {} in {}",
        copy.keys, copy.unit, copy.path
    ))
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
pub(crate) async fn complete(
    ctx: &Context,
    parameters: &Map<String, Value>,
) -> anyhow::Result<Answer> {
    let (begun, is_forced) = (Instant::now(), is(parameters, "force"));
    let primary = Primary::of(ctx, "complete-import").await?;
    let record = primary.server.current_move().await?.context(NONE)?;
    let source = &record.source;
    let proof = match record.phase {
        Phase::Following(_) if is_forced => None,
        Phase::Following(_) if record.halted.is_none() => {
            let reached = primary.reach(source, record.secret.as_deref()).await;
            let reached = reached.map_err(|error| {
                anyhow::anyhow!(
                    "{error:#}; if it is gone for good, force=true opens the copy as it is"
                )
            })?;
            Some(Box::pin(prove(&primary, &record, &reached.client)).await?)
        }
        Phase::Completing => None,
        _ => bail!("{}", not_ready(&primary, &record).await),
    };
    // This ends the link to the source.
    let claim = InPlace::claim(&primary.target, true).await?;
    let last = claim.current_move().await?.context(NONE)?;
    let is_same_copy = last.copies == record.copies && last.is_complete();
    ensure!(is_same_copy, "{}", not_ready(&primary, &last).await);
    let show = async |percent| {
        primary
            .tell(&format!("{percent} % of the keys have their expiry back"))
            .await;
    };
    completion::finish(&claim, &primary.writer, &last, show)
        .await
        .context("the data is complete, and the unit goes on opening the application")?;
    primary.await_open().await;

    let keys = primary.target.content().await?.total();
    let seconds = begun.elapsed().as_secs_f64();
    let mut text = format!(
        "The import of {keys} keys from {source} is complete after {seconds:.1} s; clients have access\n"
    );
    let (mut offset, sampled) = proof.unzip();
    let mut current_at = None;
    if let Some((offset, sampled)) = proof {
        let _ = writeln!(
            text,
            "All writes up to its offset {offset} are applied; the numbers of keys and a sample of {sampled} agree"
        );
    } else if let Some(position) = last.position() {
        offset = Some(position.offset);
        current_at = last
            .current_at_ms
            .and_then(|it| Timestamp::from_millisecond(it).ok());
        tell_forced(&mut text, &last, position.offset, current_at);
    }
    text.extend(earlier_copy(&last).map(|it| it + "\n"));
    tell_replaced(&mut text, &last);
    Answer::new(
        text,
        &json!({
            "from": source.to_string(), "keys": keys, "offset": offset, "sampled": sampled, "replaced": last.replaced,
            "current-at": current_at, "preserved": last.preserved.as_ref().map(|it| &it.path),
        }),
    )
}

/// Says how old a copy is that was not compared with its source.
fn tell_forced(text: &mut String, record: &Move, offset: u64, current_at: Option<Timestamp>) {
    let _ = write!(
        text,
        "It was not compared. It has the writes up to its offset {offset}"
    );
    if let Some(at) = current_at {
        let age_s = machine::now().duration_since(at).as_secs();
        let _ = write!(
            text,
            ", and all that were made before {at:.0}, {age_s} s ago"
        );
    }
    text.push_str("; later ones are missing\n");
    if let Some(why) = &record.halted {
        let _ = writeln!(text, "It had stopped: {why}");
    }
}

async fn not_ready(primary: &Primary<'_>, record: &Move) -> String {
    let state = ImportState::current(primary.workload).await;
    let earlier = earlier_copy(record).map(|it| format!(". {it}"));
    format!(
        "the import is not in sync: {}{}",
        describe(record, state.as_ref()),
        earlier.unwrap_or_default()
    )
}

/// Shows that the source takes no writes, and that its data is here. Returns its offset, and the size of the sample.
async fn prove(
    primary: &Primary<'_>,
    record: &Move,
    theirs: &DataClient,
) -> anyhow::Result<(u64, usize)> {
    let (ours, source) = (&primary.target, &record.source);
    if record.import_mode.is_some() {
        // The server counts keys whose time is over, so the comparison has to see them.
        ours.see_expired().await?;
    }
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
pub(crate) async fn cancel(
    ctx: &Context,
    parameters: &Map<String, Value>,
) -> anyhow::Result<Answer> {
    let is_forced = is(parameters, "force");
    let primary = Primary::of(ctx, "cancel-import").await?;
    let read = async || match primary.server.current_move().await {
        Err(ValkeyError::Shape { .. }) if is_forced => {
            let unknown = Move::new(Source::default(), None, primary.databases().await?, 0);
            Ok(Move {
                phase: Phase::Copying,
                ..unknown
            })
        }
        Err(error @ ValkeyError::Shape { .. }) => {
            bail!("{error}: add force=true to delete the import's data")
        }
        other => other?.context(NONE),
    };
    read().await?;
    let claim = InPlace::claim(&primary.target, true).await?;
    let mut record = read().await?;
    let mut preserved = None;
    if record.is_complete() && !is_forced && primary.target.content().await?.total() > 0 {
        let path = claim
            .holding(preserve::live_copy(
                primary.workload,
                &primary.target,
                &record,
            ))
            .await;
        preserved = Some(path.context("the import goes on, because its copy cannot be preserved; force=true deletes it all the same")?);
    }
    if record.is_complete() {
        record.phase = Phase::Copying;
    }
    claim.end_move(&record).await?;
    primary.await_open().await;
    let mut text = format!(
        "The import from {} is cancelled and its data deleted; clients have access\n",
        record.source
    );
    if let Some(path) = &preserved {
        let _ = writeln!(text, "Its copy is preserved in {path}");
        record.preserved.take_if(|it| !it.may_be_unique);
    }
    text.extend(earlier_copy(&record).map(|it| it + "\n"));
    tell_replaced(&mut text, &record);
    let preserved = preserved.or(record.preserved.map(|it| it.path));
    Answer::new(
        text,
        &json!({ "from": record.source.to_string(), "replaced": record.replaced, "preserved": preserved }),
    )
}
