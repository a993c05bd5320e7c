//! Asks the servers of the other units for their state and their statements. Each has a task of its own, so one that is
//! silent delays nothing.

use std::{cell::RefCell, collections::BTreeMap};

use futures::future::join_all;
use tokio::{sync::Notify, time::Instant};

use crate::{
    data::terms::StatementCache,
    unit::{
        connections::server_client,
        limits::{GATEWAY_ANSWER_LASTS, GATEWAY_ASK_LIMIT},
    },
};
use planner::durable::{Elector, Peer, Request, Statement, Voter};
use valkey::{Role, ValkeyError, durable::Report};

use super::Gateway;

/// What is known of another unit's server.
#[derive(Default)]
struct Heard {
    /// Its last answer, unless the connection has ended since.
    answer: Option<Answer>,
    answered_at: Option<Instant>,
    /// Whether its machine has refused the last connection.
    refuses: bool,
}

struct Answer {
    asked_at: Instant,
    peer: Peer,
    request: Option<Request>,
}

/// The latest answers of the other units.
#[derive(Default)]
pub(super) struct Survey {
    heard: RefCell<BTreeMap<Voter, Heard>>,
    /// Notified when a unit says something else than before.
    pub news: Notify,
}

impl Survey {
    /// Asks for as long as this future is polled.
    pub(super) async fn run(&self, gateway: &Gateway) {
        let mut file = gateway.file.subscribe();
        loop {
            let known = gateway.file();
            self.heard.take();
            let others = known.hosts.iter().filter(|it| *it.0 != known.orders.unit);
            let asked: Vec<_> = others
                .map(|(unit, host)| self.ask(gateway, *unit, host))
                .collect();
            let has_others = !asked.is_empty();
            tokio::select! {
                biased;
                _ = file.wait_for(|it| it.hosts != known.hosts) => {}
                _ = join_all(asked), if has_others => {}
            }
        }
    }

    async fn ask(&self, gateway: &Gateway, unit: Voter, host: &str) {
        let note = |change: &mut dyn FnMut(&mut Heard) -> bool| {
            if change(self.heard.borrow_mut().entry(unit).or_default()) {
                gateway.hurry();
                self.news.notify_one();
            }
        };
        loop {
            let begun = Instant::now();
            let client = server_client(host, &gateway.credentials()).await;
            let refuses = client.is_err() && begun.elapsed() < GATEWAY_ASK_LIMIT;
            note(&mut |it| std::mem::replace(&mut it.refuses, refuses) != refuses);
            let mut cache = StatementCache::default();
            while let Ok(client) = &client {
                let asked_at = Instant::now();
                match client.report(&["server", "replication"]).await {
                    Ok(report) => note(&mut |it| {
                        let answer = Answer {
                            asked_at,
                            peer: peer(host, &report, &mut cache),
                            request: Request::read(&report.request),
                        };
                        let is_news = it.answer.as_ref().is_none_or(|old| {
                            (old.peer.primary, old.request) != (answer.peer.primary, answer.request)
                                || !says_the_same(
                                    old.peer.statement.as_ref(),
                                    answer.peer.statement.as_ref(),
                                )
                        });
                        (it.answer, it.answered_at) = (Some(answer), Some(Instant::now()));
                        is_news
                    }),
                    Err(ValkeyError::Unreachable { .. }) => {
                        note(&mut |it| it.answer.take().is_some());
                        break;
                    }
                    // After a cut, a new connection works sooner than the old one.
                    Err(ValkeyError::Timeout { .. }) => break,
                    Err(_) => {}
                }
                gateway.pause().await;
            }
            gateway.pause().await;
        }
    }

    /// Returns the units that have answered lately, to a question that was not asked before `since`.
    pub(super) fn peers(&self, since: Option<Instant>) -> BTreeMap<Voter, Peer> {
        let heard = self.heard.borrow();
        let answers = heard.iter().filter_map(|(unit, it)| {
            let answer = it.answer.as_ref().filter(|it| Some(it.asked_at) >= since)?;
            (it.answered_at?.elapsed() < GATEWAY_ANSWER_LASTS).then(|| (*unit, answer.peer.clone()))
        });
        answers.collect()
    }

    /// Returns the requests of switchovers on the other servers, each with whether that server is a primary.
    pub(super) fn requests(&self) -> Vec<(Request, bool)> {
        let heard = self.heard.borrow();
        let answers = heard.values().filter_map(|it| it.answer.as_ref());
        answers
            .filter_map(|it| Some((it.request?, it.peer.primary)))
            .collect()
    }

    /// Returns when the server of `unit` last answered, and whether its machine refuses connections to it.
    pub(super) fn contact(&self, unit: Voter) -> (Option<Instant>, bool) {
        let heard = self.heard.borrow();
        heard
            .get(&unit)
            .map_or((None, false), |it| (it.answered_at, it.refuses))
    }
}

/// Returns a server as the planner sees it.
pub(super) fn peer(host: &str, report: &Report, cache: &mut StatementCache) -> Peer {
    let statement = cache.read(&report.statement);
    Peer {
        host: host.to_owned(),
        primary: report.info.role == Role::Primary,
        history: report.info.replid.clone(),
        offset: report.info.offset,
        hangs: Elector::of(statement, report.info.uptime_s).is_some_and(|it| it.hangs),
        statement: statement.cloned(),
    }
}

/// Returns whether two statements differ in their pulse at most.
pub(super) fn says_the_same(one: Option<&Statement>, other: Option<&Statement>) -> bool {
    let without_pulse = |it: &Statement| Statement {
        pulse: None,
        ..it.clone()
    };
    one == other || one.map(without_pulse) == other.map(without_pulse)
}
