//! The files of a live import: hooks write the [`SourceLogin`], and the backup service writes the
//! [`ImportState`]. Everything else is in the [record](Move), which is a part of the data.

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use super::backup_files::File;
use crate::unit::{
    context::Context,
    limits::{IMPORT_LAG_SHOWN, IMPORT_REASON_MAX, IMPORT_STATE_LASTS},
};
use juju::{
    SecretId,
    hook_tools::{SecretContent, SecretRead, SecretRef},
};
use valkey::import::{Move, Phase, Secret};
use workload::{Workload, machine};

/// The login for the source. Each unit has this file during the import, so that any of them can go on as the primary.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceLogin {
    /// The secret that it comes from.
    pub uri: Option<String>,
    pub secret: Secret,
}

impl File for SourceLogin {
    const NAME: &str = "source-login";
}

/// Reads the secret of an import. Without one, there is no login.
pub(crate) async fn read_secret(ctx: &Context, uri: Option<&str>) -> anyhow::Result<SecretContent> {
    let Some(uri) = uri else {
        return Ok(SecretContent::default());
    };
    let id: SecretId = uri
        .parse()
        .ok()
        .context("parameter `secret` must be the URI of a secret")?;
    let content = ctx
        .tools
        .secret_get(SecretRef::Id(&id), SecretRead::Peek)
        .await;
    content.with_context(|| {
        format!(
            "cannot read the secret: run `juju grant-secret {uri} {}`",
            ctx.juju.application
        )
    })
}

/// What the service on the primary knows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ImportState {
    /// During the copy: the number of keys so far.
    pub copied_keys: Option<u64>,
    /// The number of keys that the source had when the attempt began.
    pub source_keys: Option<u64>,
    /// After the copy: how much of the source's writes is missing, and the age of the oldest missing one.
    pub lag_bytes: Option<u64>,
    pub lag_s: Option<u64>,
    /// While it is being completed: the percentage of keys that have their times back.
    pub released_percent: Option<u64>,
    /// Why the import does not advance.
    pub trouble: Option<String>,
    /// When the service wrote this, in seconds since the machine's boot.
    pub at: Option<u64>,
}

impl File for ImportState {
    const NAME: &str = "import-state";
}

impl ImportState {
    /// Reads the state. If the service has not renewed it lately, that is all that it says.
    pub async fn current(workload: &Workload) -> Option<Self> {
        let state = Self::read(workload).await?;
        let now = machine::running_time().as_secs();
        // After a reboot, the time is that of the earlier boot.
        let is_stale = (state.at).is_some_and(|at| now.abs_diff(at) > IMPORT_STATE_LASTS.as_secs());
        if !is_stale {
            return Some(state);
        }
        Some(Self {
            trouble: Some(
                "the backup service does not report; it hangs or has ended, or its disk is full"
                    .to_owned(),
            ),
            ..Self::default()
        })
    }

    /// Returns what the status says about the progress. Each change runs a hook, so the steps are coarse.
    pub fn progress(&self) -> String {
        if let Some(percent) = self.released_percent {
            return format!("{} % of the keys have their expiry back", percent / 10 * 10);
        }
        match (&self.trouble, self.copied_keys, self.lag_s) {
            (Some(why), ..) => format!(
                "trying again: {}",
                planner::one_line(why, IMPORT_REASON_MAX)
            ),
            (None, Some(copied), _) => {
                let tenths = copied
                    .saturating_mul(10)
                    .checked_div(self.source_keys.unwrap_or(0));
                format!("{} % copied", tenths.unwrap_or(0).min(9) * 10)
            }
            (None, None, Some(lag)) if lag < IMPORT_LAG_SHOWN.as_secs() => {
                "in sync; stop its writers and run complete-import".to_owned()
            }
            (None, None, Some(lag)) => format!("over {} s behind", 1_u64 << lag.ilog2()),
            (None, None, None) => "connecting".to_owned(),
        }
    }
}

/// Returns what a unit's status says during an import. Only the primary has a `state`.
pub(crate) fn describe(record: &Move, state: Option<&ImportState>) -> String {
    let source = &record.source;
    let again = match &record.preserved {
        Some(copy) if copy.may_be_unique => format!(
            " (started again: it has restarted, and may have lost writes that {} has in {})",
            copy.unit, copy.path
        ),
        _ if record.copies > 1 => {
            " (started again: the copy could not go on from its position)".to_owned()
        }
        _ => String::new(),
    };
    if let Some(why) = record.stopped().filter(|_| record.is_complete()) {
        return format!(
            "the import has stopped; complete-import force=true opens its copy, cancel-import preserves it: {why}"
        );
    }
    match (&record.phase, state) {
        (Phase::Failed(why), _) => format!("the import failed, run cancel-import: {why}"),
        (Phase::Completing, Some(state))
            if state.released_percent.is_some() || state.trouble.is_some() =>
        {
            format!("completing the import from {source}: {}", state.progress())
        }
        (Phase::Completing, _) => format!("completing the import from {source}"),
        (Phase::Copying | Phase::Following(_), Some(state)) => {
            format!("importing from {source}: {}{again}", state.progress())
        }
        _ => format!("clients are shut out during the import from {source}"),
    }
}
