//! The lines of `show-topology` that are about the whole application: durability, backups and certificates.

use jiff::Timestamp;
use serde::Serialize;

use crate::{
    data::backup_files::{File as _, State},
    tls,
    unit::context::Context,
};
use planner::{Observation, UnitName, durable::Promise};

/// The state of durable writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Durability {
    /// Whether writes through the gateways are durable.
    pub holds: bool,
    /// The same in words, with the time or the reason.
    pub text: String,
    /// The round of the latest term that this unit knows.
    pub term: Option<u64>,
    /// The voters. One that is no unit any more is only a number.
    pub voters: Vec<String>,
}

impl Durability {
    pub(super) fn of(seen: &Observation) -> Self {
        let (promise, record) = (seen.promise(), seen.local.term_record.as_ref());
        let name = |voter: &u64| {
            let unit = seen.units.keys().find(|it| it.number() == *voter);
            unit.map_or_else(|| format!("{voter} (removed)"), UnitName::to_string)
        };
        Self {
            holds: matches!(promise, Promise::Holds(_)),
            text: promise.to_string(),
            term: record.and_then(|it| Some(it.term.as_ref()?.ballot.round)),
            voters: record
                .iter()
                .flat_map(|it| &it.voters.units)
                .map(name)
                .collect(),
        }
    }
}

/// What this unit's files say about backups and certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Dates {
    /// Whether there is a store for backups.
    pub has_backup_store: bool,
    /// When the newest backup began.
    pub newest_backup: Option<Timestamp>,
    /// Why the store cannot be read, or scheduled backups fail.
    pub backup_problem: Option<String>,
    /// When the certificate of this unit's server expires.
    pub certificate_ends: Option<Timestamp>,
    /// When the certificate of its authority expires.
    pub authority_ends: Option<Timestamp>,
}

impl Dates {
    pub(crate) async fn read(ctx: &Context) -> Self {
        let Some(workload) = &ctx.workload else {
            return Self::default();
        };
        let backups = State::read(workload).await;
        let [certificate_ends, authority_ends] = tls::certificates(ctx, workload)
            .await
            .map(|it| Timestamp::from_second(it?.ends).ok());
        Self {
            has_backup_store: backups.is_some(),
            newest_backup: backups.as_ref().and_then(|it| Some(it.newest?.0)),
            backup_problem: backups.and_then(|it| it.trouble),
            certificate_ends,
            authority_ends,
        }
    }

    pub(super) fn backup_text(&self) -> String {
        let newest = match self.newest_backup {
            Some(time) => time.to_string(),
            None if self.has_backup_store => "none yet".to_owned(),
            None => "none: there is no store".to_owned(),
        };
        match &self.backup_problem {
            Some(problem) => format!("{newest} ({problem})"),
            None => newest,
        }
    }

    pub(super) fn certificate_text(&self) -> String {
        match (self.certificate_ends, self.authority_ends) {
            (Some(own), Some(authority)) => {
                format!("this unit's ends {own}, its authority's {authority}")
            }
            (Some(own), None) => format!("this unit's ends {own}"),
            (None, _) => "none: TLS is off".to_owned(),
        }
    }
}
