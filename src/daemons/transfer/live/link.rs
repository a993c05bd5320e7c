//! Follows the source of a live import, and keeps a complete copy safe when that cannot go on.

use anyhow::{Context as _, ensure};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::{
    daemons::{backups::worker::text_of, transfer::preserve},
    unit::limits::{IMPORT_COPIES_MAX, IMPORT_PRESERVE_PAUSE},
};
use planner::numbers::imports::{Break, Doubt};
use valkey::{
    import::{DataClient, ImportError, InPlace, Move, Phase, Preserved, Progress, Reached, Secret},
    rdb::RdbError,
};
use workload::Workload;

use super::{Report, lag::measure};

/// One attempt to follow the source.
pub(super) struct Link<'a> {
    pub workload: &'a Workload,
    pub unit: &'a str,
    pub target: &'a DataClient,
    pub claim: &'a InPlace<'a>,
    pub secret: &'a Secret,
    pub report: &'a Report,
}

impl Link<'_> {
    /// Ends without an error if the record has changed: the import has stopped for good, or its copy is preserved.
    pub async fn run(&self, record: Move) -> anyhow::Result<()> {
        let source = record.source.reach(self.secret).await?;
        // The source may lose its data between the check for the last copy and the end of the next one.
        if let Some(last) = record
            .preserved
            .as_ref()
            .filter(|_| !record.needs_preserving())
            && let Some(why) = doubt(&source, assess(&source, last, false).await?)
        {
            return self.stop(record, why).await;
        }
        info!(source = %source.endpoint, phase = ?record.phase, "Following the source of the import");
        let progress = &self.report.progress;
        let Err(error) = tokio::select! {
            ended = Box::pin(self.claim.follow(&source, record.clone(), progress)) => ended,
            Err(error) = Box::pin(measure(&record, self.secret, &source, self.report)) => return Err(error),
        };
        let was_copying = matches!(progress.get(), Progress::Copied(_));
        let is_lasting = error.is_lasting();
        let error = match error {
            ImportError::CopyNeeded => return self.preserve(record, &source).await,
            ImportError::Link(_) | ImportError::Snapshot(RdbError::Source(_)) if was_copying => {
                anyhow::Error::new(error).context(
                    "the copy broke off; if that recurs, raise `client-output-buffer-limit` for replicas on the source",
                )
            }
            _ => error.into(),
        };
        ensure!(is_lasting || was_copying, error);
        match self.claim.current_move().await {
            // Each copy costs the source a snapshot.
            Ok(Some(current)) if is_lasting || current.copies >= IMPORT_COPIES_MAX => {
                self.stop(current, text_of(&error)).await
            }
            _ => Err(error),
        }
    }

    /// Notes that the import cannot go on. A complete copy stays.
    async fn stop(&self, mut record: Move, why: String) -> anyhow::Result<()> {
        warn!(why, "The import has stopped");
        if record.is_complete() {
            record.halted = Some(why);
        } else {
            record.phase = Phase::Failed(why);
        }
        Ok(self.claim.record(&record).await?)
    }

    /// Preserves the copy so that a new one may replace it, unless the source has lost its data.
    async fn preserve(&self, mut record: Move, source: &Reached) -> anyhow::Result<()> {
        let mut copy = Preserved {
            path: String::new(),
            may_be_unique: false,
            unit: self.unit.to_owned(),
            keys: self.target.content().await?.total(),
            position: record
                .position()
                .context("there is no copy to preserve")?
                .clone(),
        };
        let has_unique_copy = record.preserved.as_ref().is_some_and(|it| it.may_be_unique);
        let found = assess(source, &copy, has_unique_copy).await?;
        if let Some(why) = doubt(source, found) {
            return self.stop(record, why).await;
        }
        copy.may_be_unique = !found.is_same_history;
        copy.path = match preserve::live_copy(self.workload, self.target, &record).await {
            Ok(path) => path,
            Err(error) => {
                let error = error.context("cannot preserve the copy before it is made again");
                self.report.change(|it| it.trouble = Some(text_of(&error)));
                sleep(IMPORT_PRESERVE_PAUSE).await;
                return Err(error);
            }
        };
        record.preserved = Some(copy);
        Ok(self.claim.record(&record).await?)
    }
}

/// Compares the source with a complete copy.
async fn assess(
    source: &Reached,
    copy: &Preserved,
    has_unique_copy: bool,
) -> anyhow::Result<Break> {
    let theirs = source.client.content().await?;
    ensure!(
        !theirs.incomplete,
        "{} does not have all of its data yet",
        source.endpoint
    );
    Ok(Break {
        is_same_history: source.client.standing().await?.history == copy.position.history,
        keys_there: theirs.total(),
        keys_of_copy: copy.keys,
        has_unique_copy,
    })
}

/// Says why the source may not replace the copy, if it may not.
fn doubt(source: &Reached, found: Break) -> Option<String> {
    let (endpoint, there, here) = (&source.endpoint, found.keys_there, found.keys_of_copy);
    found.doubt().map(|doubt| match doubt {
        Doubt::LostData => format!(
            "{endpoint} has restarted or was replaced, and has {there} keys instead of {here}"
        ),
        Doubt::RestartedAgain => {
            format!("{endpoint} has restarted again, and may have lost writes each time")
        }
    })
}
