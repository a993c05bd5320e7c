//! Action `pre-check`: says whether an operation on this unit is safe now. The planner that would run it decides.

use serde::Serialize;

use planner::{
    self, Intent, Observation, Plan, Step, UnitName, invariants,
    numbers::majority,
    observation::{Lease, Role},
    peer_data::UnitState,
};

use super::{
    answer::Answer,
    probe::Probes,
    switchover::{busy, changing, choose},
    table,
};

/// An operation that can be checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    /// Another unit becomes the primary.
    Switchover,
    /// This unit is removed.
    Remove,
    /// This unit's server restarts.
    Restart,
}

impl Operation {
    /// Parses the parameter `operation`.
    ///
    /// # Errors
    ///
    /// When it names no operation.
    pub fn parse(text: Option<&str>) -> Result<Self, String> {
        match text {
            None | Some("switchover") => Ok(Self::Switchover),
            Some("remove") => Ok(Self::Remove),
            Some("restart") => Ok(Self::Restart),
            Some(_) => {
                Err("parameter `operation` must be `switchover`, `remove` or `restart`".to_owned())
            }
        }
    }
}

/// Result of the check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Safety {
    /// The operation.
    pub operation: Operation,
    /// The unit concerned.
    pub unit: UnitName,
    /// Whether the operation is safe now.
    pub safe: bool,
    /// What the charm would do.
    pub would: Option<String>,
    /// Why the operation is not safe now.
    pub reasons: Vec<String>,
    /// What to consider before running the operation.
    pub notes: Vec<String>,
}

/// Findings about one operation.
#[derive(Default)]
struct Assessment {
    would: Option<String>,
    reasons: Vec<String>,
    notes: Vec<String>,
}

/// Checks an operation.
#[must_use]
pub fn judge(seen: &Observation, probes: &Probes, operation: Operation) -> Safety {
    let assessment = match operation {
        Operation::Switchover => switchover(seen, probes),
        Operation::Remove => remove(seen, probes),
        Operation::Restart => restart(seen, probes),
    };
    Safety {
        operation,
        unit: seen.me.clone(),
        safe: assessment.reasons.is_empty(),
        would: assessment.would,
        reasons: assessment.reasons,
        notes: assessment.notes,
    }
}

fn is_primary(seen: &Observation) -> bool {
    seen.server(&seen.me)
        .is_some_and(|server| server.role == Role::Primary)
}

fn switchover(seen: &Observation, probes: &Probes) -> Assessment {
    let mut assessment = Assessment::default();
    match choose(seen, probes, None) {
        Ok(choice) => {
            assessment.would = Some(format!("switch over from {} to {}", choice.from, choice.to));
        }
        Err(reasons) => assessment.reasons = reasons,
    }
    if let Some(primary) = seen.primary().filter(|primary| *primary != seen.me) {
        assessment.notes.push(format!(
            "{} is not the primary; the switchover would replace {primary}",
            seen.me
        ));
    }
    assessment
}

fn remove(seen: &Observation, probes: &Probes) -> Assessment {
    let mut assessment = Assessment::default();
    if seen.mine().data.state != UnitState::Member {
        assessment.would = Some("stop this unit, which is not a member".to_owned());
        return assessment;
    }
    let remaining: Vec<UnitName> = seen
        .other_members()
        .into_iter()
        .filter(|unit| seen.units.get(unit).is_some_and(|known| !known.dying))
        .collect();
    if remaining.is_empty() {
        assessment.reasons.push(
            "no other member remains: the application would end, and its data would only exist on this unit's storage".to_owned(),
        );
        return assessment;
    }
    assessment.reasons.extend(changing(seen));
    // Plan a real departure, as if this unit had the lease.
    let mut departure = seen.clone();
    departure.intent = Intent::Leave;
    if let Some(unit) = departure.units.get_mut(&departure.me) {
        unit.dying = true;
    }
    if departure.lease == Lease::Free {
        departure.lease = Lease::Mine;
    }
    let plan = planner::plan(&departure);
    if let Err(breach) = invariants::permit(&departure, &plan) {
        assessment.reasons.push(breach);
    }
    match &plan {
        Plan::Act { steps, .. } => {
            let target = steps.iter().find_map(|step| match step {
                Step::Switchover { to, .. } => Some(to),
                _ => None,
            });
            assessment.would = Some(target.map_or_else(
                || "stop this unit and remove it from the members".to_owned(),
                |to| {
                    format!(
                        "switch over to {to}, then stop this unit and remove it from the members"
                    )
                },
            ));
            if target.is_some()
                && let Err(reasons) = choose(seen, probes, None)
            {
                assessment.reasons.extend(reasons);
            }
        }
        Plan::Done => assessment.would = Some("nothing: this unit has departed already".to_owned()),
        Plan::ActAndPoll { reason, .. }
        | Plan::ActAndWait { reason, .. }
        | Plan::Poll(reason)
        | Plan::Wait(reason)
        | Plan::Refuse(reason) => assessment.reasons.push(reason.to_string()),
    }
    check_remaining_units(seen, &remaining, &mut assessment);
    assessment.reasons.dedup();
    assessment
}

/// Checks what the remaining units could still do without this one.
fn check_remaining_units(seen: &Observation, remaining: &[UnitName], assessment: &mut Assessment) {
    let count = remaining.len();
    let votes = remaining
        .iter()
        .filter(|unit| seen.monitor(unit).is_some())
        .count();
    if votes < majority(count) {
        assessment.reasons.push(format!(
            "{votes} of the {count} remaining Sentinels answer, {} are required for a failover",
            majority(count)
        ));
    }
    let primary = seen.primary();
    let incomplete: Vec<&str> = remaining
        .iter()
        .filter(|unit| {
            primary.as_ref() != Some(*unit)
                && primary
                    .as_ref()
                    .is_none_or(|primary| seen.can_take_over(unit, primary).is_err())
        })
        .map(UnitName::as_str)
        .collect();
    let copies = count - incomplete.len();
    // One of them is or becomes the primary. The others count for its write fence.
    if copies < seen.settings.fence(count) + 1 || (count > 1 && copies < 2) {
        assessment.reasons.push(format!(
            "{copies} of the {count} remaining units would have all data; first bring back {}",
            incomplete.join(", ")
        ));
    }
    match count {
        1 => assessment
            .notes
            .push("one unit remains: there is no copy of the data and no failover".to_owned()),
        2 => assessment
            .notes
            .push("two units remain: there is no automatic failover".to_owned()),
        _ if count.is_multiple_of(2) => assessment.notes.push(format!(
            "{count} units remain, which tolerate no more failures than {}",
            count - 1
        )),
        _ => {}
    }
}

fn restart(seen: &Observation, probes: &Probes) -> Assessment {
    let mut assessment = Assessment {
        reasons: busy(seen).into_iter().collect(),
        ..Assessment::default()
    };
    if seen.mine().data.state != UnitState::Member {
        assessment
            .reasons
            .push(format!("{} has not joined yet", seen.me));
        return assessment;
    }
    if seen.members().len() == 1 {
        assessment.reasons.push(
            "this is the only unit: clients can neither read nor write until it is back".to_owned(),
        );
    }
    if let Some(reason) = planner::refresh::obstacle(seen) {
        assessment.reasons.push(reason.to_string());
    }
    if is_primary(seen) && seen.members().len() > 1 {
        match choose(seen, probes, None) {
            Ok(choice) => {
                assessment.would = Some(format!(
                    "switch over to {}, then restart as a replica",
                    choice.to
                ));
            }
            Err(reasons) if assessment.reasons.is_empty() => assessment.reasons = reasons,
            Err(_) => {}
        }
    } else {
        assessment.would = Some("restart".to_owned());
    }
    assessment
}

/// Renders the result.
///
/// # Errors
///
/// When the result cannot be written as JSON.
pub fn answer(safety: &Safety) -> anyhow::Result<Answer> {
    let what = match safety.operation {
        Operation::Switchover => "switchover".to_owned(),
        Operation::Remove => format!("removing {}", safety.unit),
        Operation::Restart => format!("restarting the server of {}", safety.unit),
    };
    let mut text = if safety.safe {
        format!("SAFE: {what}\n")
    } else {
        format!("NOT SAFE now: {what}\n")
    };
    if safety.safe
        && let Some(would) = &safety.would
    {
        text.push_str(&table::list("Steps:", std::slice::from_ref(would)));
    }
    text.push_str(&table::list("Reasons:", &safety.reasons));
    text.push_str(&table::list("Notes:", &safety.notes));
    Answer::new(text, safety)
}

#[cfg(test)]
mod tests {
    use super::*;
    use planner::fixture::seen;

    fn check(operation: Operation, cases: &[(&str, &str)]) {
        for (assessment, expected) in cases {
            let safety = judge(&seen(assessment), &Probes::default(), operation);
            let text = if safety.safe {
                format!("yes: {}", safety.would.unwrap_or_default())
            } else {
                format!("no: {}", safety.reasons.join("; "))
            };
            assert_eq!(text, *expected, "{operation:?} {assessment}");
        }
    }

    #[test]
    fn a_switchover_is_checked_as_it_would_run() {
        check(
            Operation::Switchover,
            &[
                (
                    "me=0 0:P 1:R 2:R",
                    "yes: switch over from valkey/0 to valkey/1",
                ),
                (
                    "me=2 0:P 1:R 2:R",
                    "yes: switch over from valkey/0 to valkey/1",
                ),
                ("me=0 0:P", "no: no other unit is a member"),
            ],
        );
    }

    #[test]
    fn a_removal_is_checked_for_its_effect_on_the_remaining_units() {
        check(
            Operation::Remove,
            &[
                (
                    "me=2 0:P 1:R 2:R",
                    "yes: stop this unit and remove it from the members",
                ),
                (
                    "me=0 0:P 1:R 2:R",
                    "yes: switch over to valkey/1, then stop this unit and remove it from the members",
                ),
                (
                    "me=3 0:P 1:R 2:R 3:N",
                    "yes: stop this unit, which is not a member",
                ),
                (
                    "me=0 0:P",
                    "no: no other member remains: the application would end, and its data would only exist on this unit's storage",
                ),
                (
                    "me=1 0:P 1:R 2:X",
                    "no: 1 of the 2 remaining Sentinels answer, 2 are required for a failover; 1 of the 2 remaining units would have all data; first bring back valkey/2",
                ),
                (
                    "me=1 0:P 1:R 2:R lease=valkey/2",
                    "no: valkey/2 is joining or departing; try again when it has finished; waiting for valkey/2 to finish a membership change",
                ),
                (
                    "me=1 0:P 1:R",
                    "yes: stop this unit and remove it from the members",
                ),
                (
                    "me=4 0:P 1:R 2:R 3:R 4:R",
                    "yes: stop this unit and remove it from the members",
                ),
            ],
        );
        let two = judge(
            &seen("me=2 0:P 1:R 2:R"),
            &Probes::default(),
            Operation::Remove,
        );
        assert_eq!(
            two.notes,
            ["two units remain: there is no automatic failover"]
        );
    }

    #[test]
    fn a_restart_requires_the_other_units() {
        check(
            Operation::Restart,
            &[
                ("me=1 0:P 1:R 2:R", "yes: restart"),
                (
                    "me=0 0:P 1:R 2:R",
                    "yes: switch over to valkey/1, then restart as a replica",
                ),
                ("me=1 0:P 1:R 2:X", "no: valkey/2 does not answer"),
                ("me=1 0:P 1:R 2:Ro", "no: valkey/2 is not in sync"),
                (
                    "me=0 0:P",
                    "no: this is the only unit: clients can neither read nor write until it is back",
                ),
                ("me=1 0:P 1:N", "no: valkey/1 has not joined yet"),
            ],
        );
    }
}
