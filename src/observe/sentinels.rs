//! Asks all Sentinels directly, for decisions that need more than the local server's answer.

use std::time::Duration;

use anyhow::Context as _;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use crate::unit::{connections::sentinel_client, limits::FROZEN_ASK_LIMIT};
use planner::{
    fence::Opinion,
    limits::{FENCE_CONFIRMED_FOR, HEARD_WITHIN},
};
use valkey::{Credentials, PrimaryView, SentinelClient, SentinelPeer};
use workload::{Backend as _, Workload};

/// Asks the local Sentinel, and all Sentinels that it has ever known, for the primary. All are asked in parallel.
///
/// Returns one answer for each Sentinel, or `None` if it is unknown which Sentinels exist.
pub(crate) async fn views(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
) -> Option<Vec<Option<PrimaryView>>> {
    ask_all(workload, address, credentials, async |client| {
        client.primary().await.ok()?
    })
    .await
}

/// Like [`views`], for any question.
pub(crate) async fn ask_all<T>(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
    question: impl AsyncFn(&SentinelClient) -> Option<T>,
) -> Option<Vec<Option<T>>> {
    let mut sentinels = known(workload).await?;
    sentinels.push(address.to_owned());
    let asked = sentinels
        .iter()
        .map(|host| ask(host, credentials, &question));
    Some(join_all(asked).await)
}

async fn ask<T>(
    host: &str,
    credentials: &Credentials,
    question: &impl AsyncFn(&SentinelClient) -> Option<T>,
) -> Option<T> {
    let answer = async { question(&sentinel_client(host, credentials).await.ok()?).await };
    timeout(FROZEN_ASK_LIMIT, answer).await.ok()?
}

/// Asks the Sentinel at `host` whether it hears the machine at `address`.
pub(crate) async fn hears(host: &str, address: &str, credentials: &Credentials) -> bool {
    let report = ask(host, credentials, &async |client| {
        Report::of(client).await.ok()
    })
    .await;
    report.is_some_and(|report| report.hears(address))
}

/// What one Sentinel knows about the primary and the other Sentinels.
pub(crate) struct Report {
    pub(crate) view: PrimaryView,
    pub(crate) peers: Vec<SentinelPeer>,
}

impl Report {
    async fn of(client: &SentinelClient) -> anyhow::Result<Self> {
        let (view, peers) = tokio::try_join!(client.primary(), client.sentinels())?;
        let view = view.context("Sentinel monitors no primary")?;
        Ok(Self { view, peers })
    }

    /// Asks for a report, and for the highest epoch in which the Sentinel knows of a vote.
    pub(crate) async fn with_votes(client: &SentinelClient) -> anyhow::Result<(Self, u64)> {
        let before = client
            .primary()
            .await?
            .context("Sentinel monitors no primary")?;
        let voted_epoch = client.known_epoch(&before).await?;
        // A Sentinel that has switched in between reports no vote, so the report has to be the later answer.
        Ok((Self::of(client).await?, voted_epoch))
    }

    /// Returns how long neither a primary nor a Sentinel at `host` has answered; `None` if none is known there.
    pub(crate) fn silence_of(&self, host: &str) -> Option<Duration> {
        let peers = self.peers.iter().map(|it| (&it.address, it.silence_ms));
        peers
            .chain([(&self.view.address, self.view.silence_ms)])
            .filter(|(address, _)| address.host() == host)
            .map(|(_, silence_ms)| Duration::from_millis(silence_ms))
            .min()
    }

    /// Returns whether the machine at `host` answers this Sentinel.
    pub(crate) fn hears(&self, host: &str) -> bool {
        self.silence_of(host).is_some_and(|it| it < HEARD_WITHIN)
    }
}

/// Returns the hosts of the other Sentinels that the local one has ever known.
///
/// They come from Sentinel's configuration file, which can be read even while Sentinel is frozen. Returns `None` if
/// there is no such file.
pub(crate) async fn known(workload: &Workload) -> Option<Vec<String>> {
    let path = workload.layout().sentinel_config();
    let bytes = workload.read(&path).await.ok().flatten()?;
    Some(others_in(&String::from_utf8_lossy(&bytes)))
}

/// Returns whether `id` is the ID of a Sentinel that the local one has ever known.
pub(crate) async fn is_known(workload: &Workload, id: &str) -> bool {
    let path = workload.layout().sentinel_config();
    let bytes = workload.read(&path).await.ok().flatten();
    bytes.is_some_and(|bytes| {
        let file = String::from_utf8_lossy(&bytes);
        known_in(&file).any(|words| words.get(3) == Some(&id))
    })
}

/// Returns the other Sentinels in a configuration file: for each one, the name of the primary, its host, port and ID.
fn known_in(file: &str) -> impl Iterator<Item = Vec<&str>> {
    file.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let known = words.next() == Some("sentinel") && words.next() == Some("known-sentinel");
        known.then(|| words.collect())
    })
}

fn others_in(file: &str) -> Vec<String> {
    let mut hosts: Vec<String> = known_in(file)
        .filter_map(|words| words.get(1).map(|host| (*host).to_owned()))
        .collect();
    hosts.sort();
    hosts.dedup();
    hosts
}

/// Asks all Sentinels for their opinion on the local server.
pub(crate) async fn opinions(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
) -> Vec<Opinion> {
    let reports = ask_all(workload, address, credentials, async |client| {
        Report::with_votes(client).await.ok()
    });
    let opinion = |answer: Option<(Report, u64)>| {
        answer.map_or(Opinion::Silent, |(report, voted_epoch)| {
            opinion_of(&report, voted_epoch, address)
        })
    };
    reports
        .await
        .unwrap_or_default()
        .into_iter()
        .map(opinion)
        .collect()
}

fn opinion_of(report: &Report, voted_epoch: u64, address: &str) -> Opinion {
    let view = &report.view;
    let opinion = Opinion::of(
        view.address.host() == address,
        view.flags.is_down(),
        view.flags.failover_in_progress(),
    );
    if opinion == Opinion::Confirms && (voted_epoch > view.config_epoch || !report.hears(address)) {
        return Opinion::Hesitates;
    }
    opinion
}

/// Waits for the end of another watcher's election, if one may be running. For hooks that lift the write fence: their
/// observation shows only Sentinel's own failovers.
///
/// # Errors
///
/// When the local server is being replaced.
pub(crate) async fn outwait_election(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
) -> anyhow::Result<()> {
    let mut said = opinions(workload, address, credentials).await;
    if said.contains(&Opinion::Hesitates) {
        sleep(FENCE_CONFIRMED_FOR).await;
        said = opinions(workload, address, credentials).await;
    }
    anyhow::ensure!(
        !said.contains(&Opinion::Denies),
        "a Sentinel reports another primary"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_sentinels_are_read_from_the_configuration_file() {
        let file = "port 26379\nsentinel monitor primary 10.0.0.1 6379 2\n\
            sentinel known-replica primary 10.0.0.2 6379\n\
            sentinel known-sentinel primary 10.0.0.3 26379 ab\n\
            sentinel known-sentinel primary valkey-2.m 26379 cd\n\
            sentinel known-sentinel primary\nsentinel\n";
        assert_eq!(others_in(file), ["10.0.0.3", "valkey-2.m"]);
        assert!(others_in("").is_empty());
        let ids: Vec<_> = known_in(file)
            .filter_map(|words| words.get(3).copied())
            .collect();
        assert_eq!(ids, ["ab", "cd"]);
    }
}
