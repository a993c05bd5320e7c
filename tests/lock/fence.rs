//! The write fence of a primary is engaged before a watcher promotes a replica, and stays engaged.
//!
//! The planner's own rules run for three units in steps of a quarter of a second. The way to each replica breaks and
//! heals at any step, a last proof may follow a cut, and the candidate takes any time between its steps. The server's own count
//! of its replicas never helps. The primary's watcher runs at every step, which is later than it asks for.

use std::time::Duration;

use planner::{
    detection::Contact,
    fast_failover::{Replica, Survey, Witness},
    fence::{Guard, Next, Opinion, Sample},
    limits::{FENCE_ENGAGED, HEARD_WITHIN, HEARTBEAT_PERIOD as STEP, PROMOTION_LIMIT},
};
use stateright::{Checker as _, Model, Property};
use valkey::limits::DETECTION_MIN;

/// Length of a run: a cut, the detection time, and the longest wait of a primary that finds votes.
const END: Duration = Duration::from_secs(6);

/// How often the network changes in a run.
const CHANGES: u8 = 3;

const EXCLUSIVE: &str = "the old primary refuses writes once another one is promoted";

/// A rule that is deliberately left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Without {
    Nothing,
    Contact,
    LookAtVotes,
    CheckAfterVotes,
    PromotionLimit,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Candidate {
    Waiting,
    Elected,
    Checked(Duration),
    Promoted,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    now: Duration,
    /// How long each replica's unit has been cut off from the primary, up to the detection time.
    cut_for: [Option<Duration>; 2],
    changes: u8,
    contact: Contact,
    guard: Guard,
    setting: u64,
    candidate: Candidate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    /// The ways to these replicas break or heal.
    Toggle([bool; 2]),
    /// Time passes, and the primary's watcher runs. With `late`, a Sentinel that is cut off gives a last proof.
    Step {
        late: bool,
    },
    Candidate,
}

impl State {
    fn survey(&self) -> Survey {
        let silences = self.cut_for.map(Option::unwrap_or_default);
        let replica = |index: usize| Replica {
            host: index.to_string(),
            history: Some(String::new()),
            offset: u64::try_from(END.saturating_sub(silences[index]).as_millis()).unwrap(),
            priority: 100,
        };
        let witness = |silence| {
            Some(Witness {
                silence,
                down_in: END,
                config_epoch: 0,
                voted_epoch: u64::from(self.candidate != Candidate::Waiting),
                votes_needed: 2,
            })
        };
        Survey {
            detection: DETECTION_MIN,
            fence: 1,
            mine: replica(0),
            still_for: silences[0],
            replicas: vec![Some(replica(1))],
            witnesses: silences.map(witness).to_vec(),
        }
    }

    fn step(&mut self, late: bool, without: Without) {
        self.now += STEP;
        let now = self.now;
        for cut_for in self.cut_for.iter_mut().flatten() {
            *cut_for = (*cut_for + STEP).min(DETECTION_MIN);
        }
        if self
            .cut_for
            .iter()
            .any(|cut| cut.is_none_or(|it| late && it < HEARD_WITHIN))
        {
            self.contact.prove(now, now);
        }
        self.contact.check(now);
        let sample = Sample {
            primary: true,
            setting: self.setting,
            good: 2,
        };
        let next = self.guard.observe(now, sample, 1);
        if self.contact.take_lapse(now) && without != Without::Contact {
            self.guard.lost_contact();
        } else if next == Next::Ask {
            let [one, other] = self.cut_for.map(|cut| match self.candidate {
                _ if cut.is_some() => Opinion::Silent,
                Candidate::Promoted => Opinion::Denies,
                Candidate::Waiting => Opinion::Confirms,
                _ if without == Without::LookAtVotes => Opinion::Confirms,
                Candidate::Elected | Candidate::Checked(_) => Opinion::Hesitates,
            });
            self.guard.heard(now, &[Opinion::Confirms, one, other]);
        }
        self.setting = self.guard.order().unwrap_or(self.setting);
    }
}

impl Model for Without {
    type State = State;
    type Action = Event;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            now: Duration::ZERO,
            cut_for: [None; 2],
            changes: 0,
            contact: Contact::new(Duration::ZERO, DETECTION_MIN),
            guard: Guard::default(),
            setting: 1,
            candidate: Candidate::Waiting,
        }]
    }

    fn actions(&self, state: &State, events: &mut Vec<Event>) {
        events.push(Event::Candidate);
        if state.now < END {
            events.extend([false, true].map(|late| Event::Step { late }));
        }
        if state.changes < CHANGES {
            events.extend([[true, true], [true, false], [false, true]].map(Event::Toggle));
        }
    }

    fn next_state(&self, state: &State, event: Event) -> Option<State> {
        let mut next = state.clone();
        match event {
            Event::Toggle(which) => {
                next.changes += 1;
                for (cut_for, _) in next.cut_for.iter_mut().zip(which).filter(|(_, it)| *it) {
                    *cut_for = cut_for.xor(Some(Duration::ZERO));
                }
            }
            Event::Step { late } => next.step(late, *self),
            Event::Candidate => {
                next.candidate = match state.candidate {
                    Candidate::Waiting if state.survey().may_stand(0).is_ok() => Candidate::Elected,
                    Candidate::Elected
                        if *self == Self::CheckAfterVotes
                            || state.survey().may_promote(1).is_ok() =>
                    {
                        Candidate::Checked(state.now)
                    }
                    Candidate::Checked(at)
                        if *self == Self::PromotionLimit || state.now < at + PROMOTION_LIMIT =>
                    {
                        Candidate::Promoted
                    }
                    _ => return None,
                };
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(EXCLUSIVE, |_, it: &State| {
                it.candidate != Candidate::Promoted || it.setting == FENCE_ENGAGED
            }),
            Property::sometimes("a replica is promoted", |_, it: &State| {
                it.candidate == Candidate::Promoted
            }),
            Property::sometimes("the primary outlasts an election", |_, it: &State| {
                it.candidate == Candidate::Elected && it.setting != FENCE_ENGAGED
            }),
        ]
    }
}

#[test]
fn the_write_fence_is_engaged_before_a_watcher_promotes_a_replica() {
    let checker = Without::Nothing.checker().spawn_bfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn each_rule_of_the_fast_failover_is_needed() {
    for without in [
        Without::Contact,
        Without::LookAtVotes,
        Without::CheckAfterVotes,
        Without::PromotionLimit,
    ] {
        let checker = without.checker().spawn_dfs().join();
        assert!(checker.discovery(EXCLUSIVE).is_some(), "{without:?}");
    }
}
