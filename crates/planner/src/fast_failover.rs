//! When a replica's watcher may replace a primary whose whole machine is silent, before Sentinel would.
//!
//! The rules are the counterpart of [`crate::detection::Contact`]: they hold only if too few replicas and too few
//! Sentinels are left that could have given the primary a proof. Whatever is unusual is left to Sentinel.
//! `docs/explanation/failover.md` has the whole argument.

use std::time::Duration;

use crate::limits::ELECTION_HEAD_START;

/// What a Sentinel reports that names the silent primary, runs no failover and is not in TILT mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Witness {
    /// How long neither the primary nor the Sentinel next to it has answered.
    pub silence: Duration,
    /// Time until it considers the primary down by itself.
    pub down_in: Duration,
    /// Epoch in which the primary was elected.
    pub config_epoch: u64,
    /// Highest epoch in which it knows of a vote.
    pub voted_epoch: u64,
    /// Number of votes that it would need for a failover.
    pub votes_needed: usize,
}

/// What a server reports that follows the silent primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replica {
    /// Its host.
    pub host: String,
    /// Its replication id; `None` while it loads or copies data.
    pub history: Option<String>,
    /// Its offset in bytes.
    pub offset: u64,
    /// Its `replica-priority`.
    pub priority: u64,
}

/// What a replica's watcher knows about a silent primary. `None` stands for a process that does not answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survey {
    /// The silence that the primary has asked for in its last heartbeat.
    pub detection: Duration,
    /// Number of replicas or Sentinels from which the primary needs a proof.
    pub fence: usize,
    /// The local server.
    pub mine: Replica,
    /// How long it has received nothing.
    pub still_for: Duration,
    /// All other replicas.
    pub replicas: Vec<Option<Replica>>,
    /// All Sentinels except the one next to the primary.
    pub witnesses: Vec<Option<Witness>>,
}

impl Survey {
    fn answering(&self) -> impl Iterator<Item = &Witness> {
        self.witnesses.iter().flatten()
    }

    /// Returns how many votes win the election.
    #[must_use]
    pub fn votes_needed(&self) -> usize {
        let needed = self.answering().map(|it| it.votes_needed).max();
        needed.unwrap_or(usize::MAX)
    }

    /// Returns the last epoch that was certainly used before this outage.
    ///
    /// All watchers ask for votes in the epoch after it, and only there, so at most one of them wins.
    #[must_use]
    pub fn epoch_before(&self) -> u64 {
        let early = self.answering().filter(|it| it.silence < self.detection);
        let voted: Vec<u64> = early.map(|it| it.voted_epoch).collect();
        let configured = self.answering().map(|it| it.config_epoch);
        // No watcher asks for votes while a majority still waits.
        let old_votes = Some(voted).filter(|voted| voted.len() >= self.votes_needed());
        configured
            .chain(old_votes.into_iter().flatten())
            .max()
            .unwrap_or(0)
    }

    /// Checks that the local unit may ask for votes in the epoch after `epoch_before`.
    ///
    /// # Errors
    ///
    /// Why it may not.
    pub fn may_stand(&self, epoch_before: u64) -> Result<(), &'static str> {
        if self.answering().any(|it| it.down_in < ELECTION_HEAD_START) {
            return Err("Sentinel is about to start its own election");
        }
        self.may_promote(epoch_before)
    }

    /// Checks that the local server may be promoted. The survey must be newer than the votes of `epoch`.
    ///
    /// # Errors
    ///
    /// Why it may not.
    pub fn may_promote(&self, epoch: u64) -> Result<(), &'static str> {
        if self.answering().any(|it| it.voted_epoch > epoch) {
            return Err("another election has begun");
        }
        let silent = self
            .answering()
            .filter(|it| it.silence >= self.detection)
            .count();
        if silent < self.votes_needed() || self.witnesses.len() - silent >= self.fence {
            return Err("too few Sentinels miss the primary's machine");
        }
        let unknown = self.replicas.iter().filter(|it| it.is_none()).count();
        if self.still_for < self.detection || unknown >= self.fence {
            return Err("replicas may still hear the primary");
        }
        let mine = &self.mine;
        if mine.priority == 0 || mine.history.is_none() {
            return Err("this replica is not promotable");
        }
        let is_better = |other: &Replica| {
            let wins_tie = other.offset == mine.offset
                && other.priority == mine.priority
                && other.host < mine.host;
            let is_preferred = other.priority > 0 && other.priority < mine.priority;
            if other.history == mine.history {
                other.offset > mine.offset || wins_tie || is_preferred
            } else {
                // Offsets of different histories cannot be compared.
                other.history.is_some()
            }
        };
        if self.replicas.iter().flatten().any(is_better) {
            return Err("another replica comes first");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::numbers::{majority, min_replicas_to_write};

    const DETECTION: Duration = Duration::from_secs(2);

    /// Returns the survey of the first of equal replicas, when the primary's machine has just been silent for long enough.
    fn lost(units: usize) -> Survey {
        let replica = |number| Replica {
            host: format!("10.0.0.{number}"),
            history: Some("h".to_owned()),
            offset: 100,
            priority: 100,
        };
        let witness = Witness {
            silence: DETECTION,
            down_in: Duration::from_secs(3),
            config_epoch: 4,
            voted_epoch: 4,
            votes_needed: majority(units),
        };
        Survey {
            detection: DETECTION,
            fence: min_replicas_to_write(units),
            mine: replica(1),
            still_for: DETECTION,
            replicas: (2..units).map(|number| Some(replica(number))).collect(),
            witnesses: vec![Some(witness); units - 1],
        }
    }

    fn other(survey: &mut Survey) -> &mut Replica {
        survey.replicas[0].as_mut().unwrap()
    }

    fn witness(survey: &mut Survey) -> &mut Witness {
        survey.witnesses[0].as_mut().unwrap()
    }

    #[test]
    fn only_the_fullest_replica_stands_and_only_if_the_primary_has_lost_contact() {
        type Change = fn(&mut Survey);
        let cases: &[(usize, Change, &str)] = &[
            (3, |_| {}, "yes"),
            (2, |_| {}, "too few Sentinels"),
            (3, |it| it.witnesses[0] = None, "too few Sentinels"),
            (3, |it| witness(it).silence /= 2, "too few Sentinels"),
            (
                5,
                |it| (it.witnesses[0], it.replicas[0]) = (None, None),
                "yes",
            ),
            // A departing unit has lowered the write fence.
            (
                5,
                |it| (it.witnesses[0], it.fence) = (None, 1),
                "too few Sentinels",
            ),
            (3, |it| it.replicas[0] = None, "replicas may still hear"),
            (3, |it| it.still_for /= 2, "replicas may still hear"),
            (3, |it| witness(it).voted_epoch = 5, "another election"),
            (3, |it| witness(it).down_in /= 10, "Sentinel is about to"),
            (3, |it| it.mine.priority = 0, "this replica is not"),
            (3, |it| other(it).offset += 1, "another replica"),
            (
                3,
                |it| (other(it).offset, other(it).priority) = (101, 0),
                "another replica",
            ),
            (3, |it| other(it).priority = 10, "another replica"),
            (3, |it| other(it).host.clear(), "another replica"),
            (
                3,
                |it| other(it).history = Some("x".to_owned()),
                "another replica",
            ),
            (3, |it| other(it).history = None, "yes"),
        ];
        for (units, change, expected) in cases {
            let mut survey = lost(*units);
            change(&mut survey);
            let found = survey
                .may_stand(survey.epoch_before())
                .err()
                .unwrap_or("yes");
            assert!(found.starts_with(expected), "{found}: {survey:?}");
        }
    }

    #[test]
    fn a_vote_counts_as_old_only_if_no_watcher_can_have_asked_for_it() {
        let mut survey = lost(3);
        witness(&mut survey).voted_epoch = 7;
        witness(&mut survey).silence /= 2;
        assert_eq!(survey.epoch_before(), 4);
        survey.detection *= 2;
        assert_eq!(survey.epoch_before(), 7);
    }
}
