//! Action `switchover`: makes another unit the primary, or says why that is not possible.

use anyhow::Context as _;
use serde::Serialize;
use tokio::time::Instant;

use crate::unit::backoff::Backoff;
use crate::{
    apply, observe,
    relations::peers,
    unit::{
        context::Context,
        limits::{
            POLL_MAX, POLL_MIN, SWITCHOVER_BUSY_LIMIT, SWITCHOVER_READY_LIMIT,
            SWITCHOVER_SETTLE_LIMIT,
        },
    },
};
use juju::hook_tools::LogLevel;
use planner::{
    Intent, Observation, Plan, Step, UnitName, facts::Consensus, invariants, observation::Lease,
    peer_data::LockPurpose,
};
use valkey::switchover::SwitchoverError;

use super::{
    answer::{Answer, with_unit_names},
    probe::{Probes, probe},
    table,
    verify::{Verdict, assess},
};

/// The old and the new primary of a switchover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice {
    /// The current primary.
    pub from: UnitName,
    /// The next primary.
    pub to: UnitName,
}

/// The result of the action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Switched {
    /// Whether the primary has changed.
    done: bool,
    /// The old primary.
    from: Option<UnitName>,
    /// The new primary.
    to: Option<UnitName>,
    /// How the role moved.
    path: Option<String>,
    /// How long writes were paused, in milliseconds.
    pause_ms: Option<u64>,
    /// Last offset of the old primary, in bytes.
    old_offset: Option<u64>,
    /// Offset from which the new primary continued, in bytes.
    new_offset: Option<u64>,
    /// Epoch of the new configuration.
    epoch: Option<u64>,
    /// Whether the Sentinels agree on the new primary.
    sentinels: Option<String>,
    /// Why the switchover was refused or aborted, or what is incomplete.
    reasons: Vec<String>,
}

impl Switched {
    const fn refused(reasons: Vec<String>) -> Self {
        Self {
            done: false,
            from: None,
            to: None,
            path: None,
            pause_ms: None,
            old_offset: None,
            new_offset: None,
            epoch: None,
            sentinels: None,
            reasons,
        }
    }
}

/// Returns which operation is in progress, if any. A restart has to wait for it.
#[must_use]
pub fn busy(seen: &Observation) -> Option<String> {
    operation(seen, seen.lock_holder().or(seen.copying().first()))
}

/// Returns which operation forbids a change of the roles or of the members, if any.
///
/// The first copy of a joining unit does not: it can take hours, and nothing depends on that unit yet.
#[must_use]
pub fn changing(seen: &Observation) -> Option<String> {
    operation(seen, seen.lock_holder().filter(|it| !seen.is_copying(it)))
}

fn operation(seen: &Observation, lock_holder: Option<&UnitName>) -> Option<String> {
    if seen.failing_over() {
        return Some("a failover is in progress; try again when it has finished".to_owned());
    }
    if let Some(holder) = lock_holder {
        let wants = seen.units.get(holder).and_then(|unit| unit.data.lock.wants);
        let what = match wants {
            Some(LockPurpose::Restart) => "is restarting",
            Some(LockPurpose::Start) | None => "is starting",
        };
        return Some(format!("{holder} {what}; try again when it has finished"));
    }
    match &seen.lease {
        Lease::Other(holder) => Some(format!(
            "{holder} is joining or departing; try again when it has finished"
        )),
        Lease::Mine => Some(format!(
            "{} is joining or departing; try again when it has finished",
            seen.me
        )),
        Lease::Free | Lease::Unknown => None,
    }
}

/// Chooses the next primary, or says why a switchover is not possible now.
///
/// # Errors
///
/// All reasons, as texts for people.
pub fn choose(
    seen: &Observation,
    probes: &Probes,
    target: Option<&UnitName>,
) -> Result<Choice, Vec<String>> {
    if let Some(target) = target
        && !seen.units.contains_key(target)
    {
        return Err(vec![format!("{target} is not a unit of this application")]);
    }
    let fatal = || -> Vec<String> {
        assess(seen, probes)
            .findings
            .into_iter()
            .filter(|finding| finding.verdict == Verdict::Fail && !finding.cured_by_switchover)
            .map(|finding| finding.text)
            .collect()
    };
    let Some(from) = seen.primary() else {
        let mut reasons = fatal();
        if reasons.is_empty() {
            reasons.push("there is no primary".to_owned());
        }
        return Err(reasons);
    };
    if target == Some(&from) {
        return Err(vec![format!("{from} is the primary already")]);
    }
    let mut reasons: Vec<String> = changing(seen).into_iter().collect();
    let to = match target {
        Some(target) => seen
            .can_take_over(target, &from)
            .map(|_| target.clone())
            .map_err(|why| format!("{target} {why}")),
        None => seen.takeover_target(&from),
    };
    let to = to.and_then(|to| match seen.follows_closely(&to, &from) {
        Ok(()) => Ok(to),
        Err(why) => Err(format!("{to} {why}")),
    });
    let to = match to {
        Ok(to) => Some(to),
        Err(why) => {
            reasons.push(why);
            None
        }
    };
    // Without a target, these findings only repeat the other reasons.
    if to.is_some() {
        reasons.extend(fatal());
    }
    match to {
        Some(to) if reasons.is_empty() => Ok(Choice { from, to }),
        _ => Err(reasons),
    }
}

/// Switches over.
///
/// # Errors
///
/// When a hook tool fails. A refused switchover is an answer, not an error.
pub async fn run(ctx: &mut Context, target: Option<&UnitName>) -> anyhow::Result<Answer> {
    let (seen, choice) = match observe_and_choose(ctx, target).await {
        (seen, Ok(choice)) => (seen, choice),
        (_, Err(reasons)) => return refusal(reasons),
    };
    let step = Step::Switchover {
        from: choice.from.clone(),
        to: choice.to.clone(),
        leaving: false,
    };
    let plan = Plan::Act {
        steps: vec![step.clone()],
        why: "requested with action `switchover`".to_owned(),
    };
    if let Err(breach) = invariants::permit(&seen, &plan) {
        return refusal(vec![breach]);
    }
    ctx.tools
        .juju_log(LogLevel::Info, &format!("Action switchover: {step}"))
        .await?;
    let mut reasons = Vec::new();
    let entry = apply::step(ctx, &seen, &step)
        .await
        .unwrap_or_else(|error| {
            let why = error
                .chain()
                .find_map(|cause| cause.downcast_ref::<SwitchoverError>())
                .map_or_else(|| format!("{error:#}"), ToString::to_string);
            reasons.push(with_unit_names(&seen, &why));
            None
        });
    let after = wait_for_agreement(ctx, &choice.to).await;
    let done = after.serving().contains(&choice.to);
    peers::flush(ctx).await?;
    if !done {
        return refusal(reasons);
    }
    let consensus = match after.consensus() {
        Consensus::Agreed { host, votes, .. } => format!(
            "{votes} of {} agree on {}",
            after.members().len(),
            after.show_host(&host)
        ),
        Consensus::Conflicting | Consensus::Unconfigured | Consensus::NoMajority { .. } => {
            "no agreement yet".to_owned()
        }
    };
    if !all_agree_on(&after, &choice.to) {
        reasons.push(format!(
            "not all Sentinels agree on {} yet; check with show-topology",
            choice.to
        ));
    }
    let outcome = Switched {
        done: true,
        from: Some(choice.from),
        to: Some(choice.to),
        path: entry.as_ref().map(|entry| entry.path.clone()),
        pause_ms: entry.as_ref().and_then(|entry| entry.pause_ms),
        old_offset: entry.as_ref().and_then(|entry| entry.old_offset),
        new_offset: entry.as_ref().and_then(|entry| entry.new_offset),
        epoch: entry.as_ref().map(|entry| entry.epoch),
        sentinels: Some(consensus),
        reasons,
    };
    let line = serde_json::to_string(&outcome).context("cannot write the outcome")?;
    ctx.tools
        .juju_log(
            LogLevel::Info,
            &format!("Action switchover: completed {line}"),
        )
        .await?;
    Answer::new(render(&outcome), &outcome)
}

/// Observes and chooses the next primary. Waits a moment if the primary is only busy, or has not heard from a replica
/// yet.
async fn observe_and_choose(
    ctx: &Context,
    target: Option<&UnitName>,
) -> (Observation, Result<Choice, Vec<String>>) {
    let begun = Instant::now();
    loop {
        let seen = observe::observe(ctx, Intent::Observe).await;
        let probes = probe(ctx, &seen).await;
        let choice = choose(&seen, &probes, target);
        let next = begun.elapsed() + POLL_MAX;
        let waits = next < SWITCHOVER_READY_LIMIT && is_ready_soon(&seen, target)
            || next < SWITCHOVER_BUSY_LIMIT && is_primary_only_busy(&seen);
        if choice.is_ok() || !waits {
            return (seen, choice);
        }
        tokio::time::sleep(POLL_MAX).await;
    }
}

/// Returns whether the primary did not answer in time, although its own Sentinel hears it.
fn is_primary_only_busy(seen: &Observation) -> bool {
    seen.primary_or_named().is_some_and(|unit| {
        seen.server(&unit).is_none() && seen.monitor(&unit).is_some_and(|it| !it.down)
    })
}

/// Returns whether a replica could take over, but the primary does not know yet that it is in sync.
///
/// Replicas acknowledge once per second, so this happens in the first second after a switchover.
fn is_ready_soon(seen: &Observation, target: Option<&UnitName>) -> bool {
    let Some(from) = seen.primary() else {
        return false;
    };
    let members = seen.members();
    let mut units = members.iter().filter(|unit| match target {
        Some(target) => *unit == target,
        None => **unit != from,
    });
    units.any(|unit| {
        seen.can_take_over(unit, &from).is_ok() && seen.follows_closely(unit, &from).is_err()
    })
}

fn refusal(mut reasons: Vec<String>) -> anyhow::Result<Answer> {
    if reasons.is_empty() {
        reasons.push("the target did not become the primary".to_owned());
    }
    let text = reasons.join("; ");
    // The errors of a failed switchover are complete sentences already.
    let why = if text.starts_with("cannot ") {
        text
    } else {
        format!("cannot switch over: {text}")
    };
    Ok(Answer::new(String::new(), &Switched::refused(reasons))?.failed(why))
}

/// Returns whether all Sentinels that answer agree on `unit` as the primary.
fn all_agree_on(seen: &Observation, unit: &UnitName) -> bool {
    seen.primary().as_ref() == Some(unit)
        && seen
            .host_of(unit)
            .is_some_and(|host| seen.votes_for(host) == seen.answering_sentinels())
}

/// Observes until all Sentinels that answer agree on the new primary, or until the time limit.
async fn wait_for_agreement(ctx: &Context, to: &UnitName) -> Observation {
    let end = Instant::now() + SWITCHOVER_SETTLE_LIMIT;
    let mut backoff = Backoff::new(POLL_MIN, POLL_MAX);
    loop {
        let pause = backoff.pause();
        let seen = observe::observe(ctx, Intent::Observe).await;
        // If another server is still active as the primary, the switchover has failed, and waiting does not help.
        let unchanged = !seen.serving().is_empty() && !seen.serving().contains(to);
        if all_agree_on(&seen, to) || unchanged || Instant::now() + pause >= end {
            return seen;
        }
        tokio::time::sleep(pause).await;
    }
}

fn render(outcome: &Switched) -> String {
    let number = |value: Option<u64>, unit: &str| {
        value.map_or_else(String::new, |value| format!("{value}{unit}"))
    };
    let unit =
        |unit: &Option<UnitName>| unit.as_ref().map_or_else(String::new, ToString::to_string);
    let mut text = table::pairs(&[
        ("From", unit(&outcome.from)),
        ("To", unit(&outcome.to)),
        ("Path", outcome.path.clone().unwrap_or_default()),
        ("Writes paused", number(outcome.pause_ms, " ms")),
        (
            "Last offset of the old primary",
            number(outcome.old_offset, ""),
        ),
        (
            "First offset of the new primary",
            number(outcome.new_offset, ""),
        ),
        ("Epoch", number(outcome.epoch, "")),
        ("Sentinels", outcome.sentinels.clone().unwrap_or_default()),
    ]);
    text.push_str(&table::list("Incomplete:", &outcome.reasons));
    text
}

#[cfg(test)]
mod tests;
