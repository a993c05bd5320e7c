//! Decides what a unit does next. Pure functions: no I/O, no clock, no randomness, no `async`.
//!
//! Four questions are asked on every observation, whatever the occasion:
//!
//! 1. What holds? [`facts`]: members, the Sentinels' consensus, active primaries, who has which data.
//! 2. Who should be the primary? `succession`; `takeover` chooses the successor of one that still works. [`shutdown`]
//!    answers for a unit that shuts down, [`data_source`] for the order of a person.
//! 3. What should this unit be? `target`: a member, departed, stopped, or what it is now.
//! 4. Which steps lead there? `steps`. They request and release locks through `locking`.
//!
//! Everything that a decision needs is in the [`Observation`]; what is unknown stays unknown there. A plan ends where
//! its information ends: after a switchover, for example, the unit has to observe the new primary before it can plan
//! further. Every step is safe to repeat, because a hook may be interrupted after any of them.

#![cfg_attr(not(test), warn(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod client_users;
pub mod data_source;
#[cfg(feature = "simulation")]
pub mod decorated;
pub mod detection;
pub mod disruption;
pub mod durable;
pub mod facts;
pub mod fast_failover;
pub mod fence;
mod former_names;
pub mod frozen;
pub mod further_settings;
pub mod invariants;
mod leader;
pub mod limits;
pub mod lock;
mod locking;
pub mod memory_limit;
mod names;
pub mod numbers;
pub mod observation;
pub mod pause;
mod pause_option;
pub mod peer_data;
mod peer_values;
pub mod placement;
mod progress;
mod reason;
pub mod refresh;
pub mod roles;
pub mod rollout;
pub mod rotation;
pub mod shutdown;
pub mod spread;
pub mod starting;
mod step;
mod steps;
pub mod stopping;
mod succession;
mod takeover;
mod target;
pub mod tls;

#[cfg(test)]
mod failover_tests;
#[cfg(any(test, feature = "fixture"))]
pub mod fixture;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod refresh_tests;

#[cfg(test)]
mod tests;
#[cfg(test)]
mod waiting_tests;

use serde::{Deserialize, Serialize};

pub use self::{
    locking::give_up,
    names::UnitName,
    observation::{Intent, Observation},
    peer_values::one_line,
    reason::{Reason, Severity, bytes},
    step::{Load, Step},
    steps::start::foreign_data,
    succession::decided_in,
};

/// What a unit does next.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Plan {
    /// Apply these steps, then observe again.
    Act {
        /// Steps in order; the first failure ends the plan.
        steps: Vec<Step>,
        /// Why, for the log.
        why: String,
    },
    /// Apply these steps, then observe again after a short pause.
    ActAndPoll {
        /// Steps in order.
        steps: Vec<Step>,
        /// What the unit waits for.
        reason: Reason,
    },
    /// Apply these steps; a later hook continues.
    ActAndWait {
        /// Steps in order.
        steps: Vec<Step>,
        /// What the unit waits for.
        reason: Reason,
    },
    /// Observe again after a short pause: the awaited change should come within this hook.
    Poll(Reason),
    /// Nothing to do until something else changes.
    Wait(Reason),
    /// The hook must fail, because going on would lose data.
    Refuse(Reason),
    /// Nothing is left to do.
    Done,
}

impl Plan {
    /// Returns a plan that applies `steps`.
    fn act(steps: Vec<Step>, why: &str) -> Self {
        Self::Act {
            steps,
            why: why.to_owned(),
        }
    }

    /// Returns the steps of the plan.
    #[must_use]
    pub fn steps(&self) -> &[Step] {
        match self {
            Self::Act { steps, .. }
            | Self::ActAndPoll { steps, .. }
            | Self::ActAndWait { steps, .. } => steps,
            Self::Poll(_) | Self::Wait(_) | Self::Refuse(_) | Self::Done => &[],
        }
    }

    /// Returns what the unit waits for, if anything.
    #[must_use]
    pub const fn reason(&self) -> Option<&Reason> {
        match self {
            Self::ActAndPoll { reason, .. }
            | Self::ActAndWait { reason, .. }
            | Self::Poll(reason)
            | Self::Wait(reason)
            | Self::Refuse(reason) => Some(reason),
            Self::Act { .. } | Self::Done => None,
        }
    }
}

/// Decides what this unit does next.
#[must_use]
pub fn plan(seen: &Observation) -> Plan {
    #[cfg(feature = "simulation")]
    if let Some(plan) = decorated::instead(|decider| decider.plan(seen)) {
        return plan;
    }
    match seen.intent {
        Intent::Reconcile | Intent::Leave => steps::plan(seen),
        Intent::Observe => Plan::Done,
    }
}

/// Decides whether the server of a member may start without a hook, and in which role.
///
/// Called before each start that systemd makes: after a reboot or a crash.
#[must_use]
pub fn plan_start(seen: &Observation) -> Plan {
    #[cfg(feature = "simulation")]
    if let Some(plan) = decorated::instead(|decider| decider.plan_start(seen)) {
        return plan;
    }
    steps::start::plan(seen)
}

/// Returns what the leader writes to the application's databag at the end of a reconcile; nothing for other units.
#[must_use]
pub fn duties(seen: &Observation) -> Vec<Step> {
    #[cfg(feature = "simulation")]
    if let Some(steps) = decorated::instead(|decider| decider.duties(seen)) {
        return steps;
    }
    leader::duties(seen)
}
