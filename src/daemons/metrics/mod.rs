//! The metrics of a unit in the text format of Prometheus; `docs/reference/metrics.md` lists them.
//!
//! Names that begin with `redis_` are those of `redis_exporter`, with its labels, so that existing dashboards and alerts
//! work. Names that begin with `valkey_` are the charm's own. What is unknown is left out.
//!
//! No label contains anything that a client can choose. Hosts appear only if they are units.

mod backups;
mod facts;
pub(crate) mod gateway;
pub(crate) mod import;
mod page;
mod sentinel;
mod server;
#[cfg(test)]
mod tests;

use jiff::Timestamp;

pub use self::{facts::Facts, sentinel::Sentinel, server::Server};

/// What was measured for one scrape.
pub struct Sample {
    /// The local server, if it answers.
    pub server: Option<Server>,
    /// The local Sentinel, if it answers.
    pub sentinel: Option<Sentinel>,
    /// Free space of the storage.
    pub free_bytes: Option<u64>,
    /// What the backup service knows, if there is a store.
    pub backups: Option<crate::data::backup_files::State>,
    /// With durable writes, how many more voters may fail.
    pub spare_voters: Option<usize>,
    /// Time of the scrape.
    pub now: Timestamp,
}

/// Returns the page for a scrape.
pub fn render(sample: &Sample, facts: &Facts) -> String {
    let mut page = page::Page::default();
    let server = sample.server.as_ref();
    page.flag("redis_up", "Whether the server answers.", server.is_some());
    page.flag(
        "valkey_accepts_writes",
        "Whether the server is a primary that is not fenced, paused, loading or unable to write its data.",
        server.is_some_and(Server::accepts_writes),
    );
    if let Some(server) = server {
        server.write(&mut page, facts);
    }
    page.flag(
        "valkey_sentinel_up",
        "Whether Sentinel answers.",
        sample.sentinel.is_some(),
    );
    if let Some(sentinel) = &sample.sentinel {
        sentinel.write(&mut page, facts, sample.spare_voters);
    }
    page.known(
        "valkey_storage_free_bytes",
        "Free space of the storage.",
        sample.free_bytes,
    );
    facts.write(&mut page, sample.now);
    if let Some(state) = &sample.backups {
        backups::write(&mut page, state, sample.now);
    }
    page.into_text()
}
