//! Asks the servers of the other units for their state and their statements. Each has a task of its own, so one that is
//! silent delays nothing.

use std::{cell::RefCell, collections::BTreeMap};

use futures::future::join_all;
use tokio::{sync::Notify, time::Instant};

use crate::{
    data::terms,
    unit::{
        connections::server_client,
        limits::{GATEWAY_ANSWER_LASTS, GATEWAY_ASK_LIMIT},
    },
};
use planner::durable::{Peer, Request, Statement, Voter};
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
            let mut said = Said::default();
            while let Ok(client) = &client {
                let asked_at = Instant::now();
                match client.report(&["replication"]).await {
                    Ok(report) => note(&mut |it| {
                        let (is_news, peer) = said.peer(host, &report);
                        let request = Request::read(&report.request);
                        let old = it.answer.replace(Answer {
                            asked_at,
                            peer,
                            request,
                        });
                        it.answered_at = Some(Instant::now());
                        let is_primary = report.info.role == Role::Primary;
                        is_news
                            || old.is_none_or(|old| {
                                (old.peer.primary, old.request) != (is_primary, request)
                            })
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

    /// Returns the request of a switchover on the server of `unit`.
    pub(super) fn request(&self, unit: Voter) -> Option<Request> {
        self.heard.borrow().get(&unit)?.answer.as_ref()?.request
    }

    /// Returns when the server of `unit` last answered, and whether its machine refuses connections to it.
    pub(super) fn contact(&self, unit: Voter) -> (Option<Instant>, bool) {
        let heard = self.heard.borrow();
        heard
            .get(&unit)
            .map_or((None, false), |it| (it.answered_at, it.refuses))
    }
}

/// The last statement of a server, which is decoded only when it changes.
#[derive(Default)]
pub(super) struct Said(String, Option<Statement>);

impl Said {
    /// Returns whether the statement in `report` is new, and the server as the planner sees it.
    pub(super) fn peer(&mut self, host: &str, report: &Report) -> (bool, Peer) {
        let is_new = self.0 != report.statement;
        if is_new {
            *self = Self(report.statement.clone(), terms::decode(&report.statement));
        }
        let peer = Peer {
            host: host.to_owned(),
            primary: report.info.role == Role::Primary,
            history: report.info.replid.clone(),
            offset: report.info.offset,
            statement: self.1.clone(),
        };
        (is_new, peer)
    }
}
