//! The records for durable writes that lie next to the data, and the statements in the servers.

use std::path::Path;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::de::DeserializeOwned;

use crate::unit::context::{Context, PRIVATE};
use planner::{
    durable::{Era, Loaded, Record, Start, Statement, Voters, format},
    peer_data::Position,
    starting::Source,
};
use workload::{Backend as _, DataPresence, Workload, machine};

use super::position;

/// Reads the elector's record, or that of the server's last start; `None` if there is no such file.
///
/// # Errors
///
/// When the file exists and cannot be read. That is no sign of a lost disk.
pub(crate) async fn load<T: DeserializeOwned>(path: &Path) -> anyhow::Result<Option<T>> {
    let bytes = workload::read(path).await?;
    Ok(bytes.map(|it| format::decode(&it)).transpose()?)
}

/// Reads a record for somebody who only reports it. The elector says so if it is unreadable.
async fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    load(path).await.ok()?
}

/// Returns the elector's record, unless it is void.
pub(crate) async fn record(ctx: &Context) -> Option<Record> {
    let record: Record = read(&ctx.workload.as_ref()?.layout().term_record()).await?;
    record
        .holds_for(&ctx.juju.me, ctx.juju.app.era())
        .then_some(record)
}

/// Returns the parts of the elector's record that matter to hooks.
pub(crate) async fn summary(workload: &Workload) -> Option<(Era, Voters)> {
    let Record { era, voters, .. } = read(&workload.layout().term_record()).await?;
    let Voters {
        units,
        settled,
        since,
        ..
    } = voters;
    Some((
        era,
        Voters {
            units,
            settled,
            since,
            ..Voters::default()
        },
    ))
}

/// Returns whether electors choose the primary.
pub(crate) async fn is_elected(ctx: &Context) -> bool {
    let units = ctx
        .juju
        .peers
        .values()
        .map(|it| &it.data)
        .chain([&ctx.juju.mine]);
    planner::durable::is_elected(record(ctx).await.as_ref(), &ctx.juju.app, units)
}

/// Tells the elector of a start that is about to happen, unless the server gets its whole memory back.
pub(crate) async fn record_start(
    ctx: &Context,
    workload: &Workload,
    source: Source,
    data: &DataPresence,
) -> anyhow::Result<()> {
    if !ctx.is_elected && !ctx.juju.app.era().is_on() {
        return Ok(());
    }
    let mut identity = position::identity(workload).await;
    if let Some(identity) = &mut identity {
        position::compare_with_files(workload, identity, data, ctx.options.persistence).await;
    }
    let recorded = identity.and_then(|it| it.position);
    if source == Source::Snapshot && recorded.as_ref().is_some_and(|it| it.clean) {
        return Ok(());
    }
    let path = workload.layout().term_start();
    let before = read::<Start>(&path).await;
    let files = recorded.as_ref().map(Position::of_files);
    let has_files = matches!(source, Source::Snapshot | Source::Log);
    // With the time, the number does not repeat after the loss of this file.
    let now = u64::try_from(machine::unix_time().as_millis())?;
    let start = Start {
        crashes: before.map_or(0, |it| it.crashes.saturating_add(1)).max(now),
        loaded: has_files.then(|| Loaded {
            history: files.map(|it| it.history.clone()).unwrap_or_default(),
            offset: files.map_or(0, |it| it.offset),
            is_log: source == Source::Log,
        }),
    };
    Ok(workload
        .write(&path, &format::encode(&start), PRIVATE)
        .await?)
}

/// Returns a statement in the letters that the server's setting takes.
pub(crate) fn encode(statement: &Statement) -> String {
    URL_SAFE_NO_PAD.encode(format::encode(statement))
}

/// Reads a statement from its setting; `None` if the server has no statement.
#[must_use]
pub fn decode(text: &str) -> Option<Statement> {
    format::decode(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

/// The last statement of a server. It is decoded only when its text changes.
#[derive(Default)]
pub(crate) struct StatementCache(String, Option<Statement>);

impl StatementCache {
    /// Returns the statement in the setting's `text`.
    pub(crate) fn read(&mut self, text: &str) -> Option<&Statement> {
        if self.0 != text {
            *self = Self(text.to_owned(), decode(text));
        }
        self.last()
    }

    /// Returns the statement that was read last.
    pub(crate) const fn last(&self) -> Option<&Statement> {
        self.1.as_ref()
    }
}
