//! How long a reconcile goes on, and which failure it shows at the end: pure functions.

use std::time::Duration;

use crate::unit::backoff::Backoff;
use crate::unit::limits::{
    LEAVE_LIMIT, POLL_MAX, POLL_MIN, RECONCILE_LIMIT, RECONCILE_LIMIT_OTHERS,
};
use planner::{Intent, Observation, Plan, Reason, invariants, limits::OBSERVATIONS_MAX};

/// Returns what a reconcile leaves open, one line each; nothing when all is as it should be.
///
/// `own` is what the planner does not know of, such as an option that cannot be used.
#[must_use]
pub fn left_open(seen: &Observation, plan: &Plan, own: Vec<String>) -> Option<String> {
    let mut open = own;
    open.extend(match plan {
        Plan::Done => None,
        Plan::Act { why, .. } => Some(why.clone()),
        other => other.reason().map(ToString::to_string),
    });
    open.extend(invariants::violations(seen));
    // Juju announces no change if a value is back to what it was before this unit was last told.
    open.extend(seen.malformed.iter().cloned());
    (!open.is_empty()).then(|| open.join("\n"))
}

/// What became of the steps of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applied {
    /// All of them worked, or there were none.
    All,
    /// One did not work.
    Failed,
}

impl Applied {
    /// Records which step of a plan did not work, if one did not; `failure` is what the reconcile tells a person when it
    /// ends.
    pub fn note<F>(plan: &Plan, failed: Option<F>, failure: &mut Option<F>) -> Self {
        if failed.is_some() {
            // What is put off anyway is tried again by a later hook.
            if !matches!(plan, Plan::ActAndWait { .. }) {
                *failure = failed;
            }
            return Self::Failed;
        }
        if matches!(plan, Plan::Act { .. }) {
            *failure = None;
        }
        Self::All
    }
}

/// What a reconcile does after a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// It observes again at once.
    Observe,
    /// It observes again after a pause.
    Pause(Duration),
    /// It ends; the rest is for a later hook.
    End,
}

/// Keeps the time of one reconcile.
#[derive(Debug, Clone)]
pub struct Pacing {
    leaving: bool,
    limit: Duration,
    backoff: Backoff,
    observations: u32,
}

impl Pacing {
    /// Begins a reconcile.
    #[must_use]
    pub fn new(intent: &Intent) -> Self {
        let leaving = *intent == Intent::Leave;
        Self {
            leaving,
            limit: if leaving {
                LEAVE_LIMIT
            } else {
                RECONCILE_LIMIT
            },
            backoff: Backoff::new(POLL_MIN, POLL_MAX),
            observations: 0,
        }
    }

    /// Returns whether the reconcile has observed as often as it may; a plan that never ends is a fault.
    #[must_use]
    pub const fn exhausted(&self) -> bool {
        self.observations >= OBSERVATIONS_MAX
    }

    /// Returns whether something is awaited within the hook after `plan`.
    #[must_use]
    pub const fn waits(plan: &Plan, applied: Applied) -> bool {
        match plan {
            Plan::Act { .. } => matches!(applied, Applied::Failed),
            Plan::ActAndPoll { .. } | Plan::Poll(_) => true,
            Plan::ActAndWait { .. } | Plan::Wait(_) | Plan::Refuse(_) | Plan::Done => false,
        }
    }

    /// Decides what follows a plan that was applied, `elapsed` after the reconcile began.
    pub fn next(&mut self, plan: &Plan, applied: Applied, elapsed: Duration) -> Next {
        self.observations += 1;
        if Self::waits(plan, applied) {
            if !self.leaving && plan.reason().is_some_and(Reason::needs_another_hook) {
                return Next::End;
            }
            let soon = self.leaving || plan.reason().is_none_or(Reason::comes_soon);
            let limit = if soon {
                self.limit
            } else {
                self.limit.min(RECONCILE_LIMIT_OTHERS)
            };
            let pause = self.backoff.pause();
            if elapsed + pause >= limit {
                return Next::End;
            }

            return Next::Pause(pause);
        }
        match plan {
            Plan::Act { .. } if elapsed < self.limit => {
                self.backoff = Backoff::new(POLL_MIN, POLL_MAX);
                Next::Observe
            }
            _ => Next::End,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_cannot_be_read_is_looked_at_again() {
        let mut seen = planner::fixture::seen("me=0 0:P 1:R 2:R");
        assert_eq!(left_open(&seen, &Plan::Done, Vec::new()), None);
        seen.malformed.push("`state` of valkey/1".to_owned());
        let open = left_open(&seen, &Plan::Done, Vec::new());
        assert_eq!(open.as_deref(), Some("`state` of valkey/1"));
    }

    #[test]
    fn a_failure_is_told_until_a_later_plan_works_and_not_at_all_where_that_waits() {
        let steps = Vec::new;
        let act = || Plan::Act {
            steps: steps(),
            why: String::new(),
        };
        let put_off = || Plan::ActAndWait {
            steps: steps(),
            reason: Reason::NoPrimary,
        };
        for (name, plan, failed, before, expected) in [
            ("works", act(), None, None, (Applied::All, None)),
            ("fails", act(), Some(2), None, (Applied::Failed, Some(2))),
            ("again", act(), Some(2), Some(1), (Applied::Failed, Some(2))),
            ("over", act(), None, Some(1), (Applied::All, None)),
            ("off", put_off(), Some(2), None, (Applied::Failed, None)),
            (
                "kept",
                put_off(),
                Some(2),
                Some(1),
                (Applied::Failed, Some(1)),
            ),
            ("waits", Plan::Done, None, Some(1), (Applied::All, Some(1))),
        ] {
            let mut failure = before;
            let applied = Applied::note(&plan, failed, &mut failure);
            assert_eq!((applied, failure), expected, "{name}");
        }
    }

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn a_pass_waits_longer_for_what_comes_soon_and_ends_when_nothing_is_left() {
        let act = Plan::Act {
            steps: Vec::new(),
            why: String::new(),
        };
        for (name, plan, applied, elapsed, expected) in [
            ("done", act.clone(), Applied::All, ms(0), Next::Observe),
            (
                "done, late",
                act.clone(),
                Applied::All,
                RECONCILE_LIMIT,
                Next::End,
            ),
            ("failed", act, Applied::Failed, ms(0), Next::Pause(POLL_MIN)),
            (
                "soon",
                Plan::Poll(Reason::FailingOver),
                Applied::All,
                RECONCILE_LIMIT_OTHERS,
                Next::Pause(POLL_MIN),
            ),
            (
                "not soon",
                Plan::Poll(Reason::NoPrimary),
                Applied::All,
                RECONCILE_LIMIT_OTHERS,
                Next::End,
            ),
            (
                "a voter is missing",
                Plan::Poll(Reason::NoElection(vec![
                    planner::fixture::seen("me=0 0:P").me,
                ])),
                Applied::All,
                ms(0),
                Next::End,
            ),
            ("settled", Plan::Done, Applied::All, ms(0), Next::End),
        ] {
            let mut pacing = Pacing::new(&Intent::Reconcile);
            assert_eq!(pacing.next(&plan, applied, elapsed), expected, "{name}");
        }
    }

    #[test]
    fn pauses_double_and_begin_again_after_work() {
        let mut pacing = Pacing::new(&Intent::Leave);
        let poll = Plan::Poll(Reason::NoPrimary);
        let pauses: Vec<Next> = (0..6)
            .map(|_| pacing.next(&poll, Applied::All, ms(0)))
            .collect();
        let expected = [50, 100, 200, 400, 500, 500].map(|count| Next::Pause(ms(count)));
        assert_eq!(pauses, expected);
        let act = Plan::Act {
            steps: Vec::new(),
            why: String::new(),
        };
        assert_eq!(pacing.next(&act, Applied::All, ms(0)), Next::Observe);
        assert_eq!(
            pacing.next(&poll, Applied::All, ms(0)),
            Next::Pause(POLL_MIN)
        );
    }
}
