//! Commands without a reply yet: they wait for a frozen process, for the end of a pause, or for replicas.

use valkey::simulation::Reply;

use super::api::Millis;
use super::cluster::Cluster;
use super::server::{Host, Queued};

/// Longest pause between two looks at whether a command can be executed by now.
const POLL: Millis = 100;

/// A command that somebody waits for.
#[derive(Debug, Clone)]
pub struct Open {
    /// By which the caller knows it.
    pub number: u64,
    pub from: Host,
    pub words: Vec<Vec<u8>>,
    pub wait: Wait,
}

/// What a command that waits for replicas has to know from one look to the next.
#[derive(Debug, Clone, Copy, Default)]
pub struct Wait {
    /// Until when it waits, and for which offset; nothing before the first look.
    pub begun: Option<(Millis, u64)>,
}

impl Cluster {
    /// Notes a command that has no reply yet.
    pub(super) fn open(&mut self, from: Host, words: &[&[u8]], wait: Wait) -> Open {
        self.opened += 1;
        Open {
            number: self.opened,
            from,
            words: words.iter().map(|word| word.to_vec()).collect(),
            wait,
        }
    }

    /// Lets a command wait on a server that works.
    pub(super) fn wait_on(&mut self, host: Host, open: Open) {
        let until = open.wait.begun.map_or(Millis::MAX, |(until, _)| until);
        self.wake_server(host, until.min(self.now + POLL).max(self.now + 1));
        self.hosts[host].server.open.push(open);
    }

    /// Runs the commands that waited, as far as that is possible now.
    pub(super) fn try_open(&mut self, host: Host) {
        for open in std::mem::take(&mut self.hosts[host].server.open) {
            self.try_on_server(host, open);
        }
    }

    /// Hands a reply to whoever waits for it.
    pub(super) fn answer_late(&mut self, number: u64, reply: Reply) {
        self.answered.push((number, reply));
        self.stir_all();
    }

    /// Returns the reply to a command, nothing while it waits.
    pub(super) fn late_reply(&mut self, number: u64) -> Option<Reply> {
        if let Some(at) = self.answered.iter().position(|(known, _)| *known == number) {
            return Some(self.answered.swap_remove(at).1);
        }
        let is_it = |open: &Open| open.number == number;
        let waits = self.hosts.iter().any(|machine| {
            let queued = machine.server.queued.iter().any(|queued| match queued {
                Queued::Command(open) => is_it(open),
                Queued::Write(_) | Queued::ReplicaOf(_) => false,
            });
            let sentinel = machine.sentinel.as_deref();
            queued
                || machine.server.open.iter().any(is_it)
                || sentinel.is_some_and(|sentinel| sentinel.open.iter().any(is_it))
        });
        // The process has ended.
        (!waits).then_some(Reply::Closed(std::time::Duration::ZERO))
    }
}
