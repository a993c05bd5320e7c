//! Waits for units.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use super::Done;
use super::arguments::WaitFor;
use super::connect::Model;
use super::progress::Progress;
use super::status::{fetch, unit_message};
use crate::limits::{BLOCKED_PATIENCE, SETTLED, WAIT_POLL};
use crate::report::{StatusReport, UnitReport};

/// The condition to wait for.
#[derive(Debug, Clone)]
pub enum Goal {
    /// These applications or units are active and idle; an empty list means every application.
    Ready(Vec<String>),
    /// These applications or units are gone.
    Gone(Vec<String>),
}

/// The evaluation of a status with regard to a goal.
#[derive(Debug, PartialEq, Eq)]
enum Check {
    /// Reached.
    Reached,
    /// Not yet, and why.
    NotYet(String),
    /// No progress, and the user has to do something.
    Stuck(String),
}

/// Does what `wait-for` says.
///
/// # Errors
///
/// Like [`wait`].
pub fn wait_for(model: &Model, given: &WaitFor) -> Done {
    // `juju wait-for` requires the kind of an entity, which is clear from the name here.
    let kinds = ["application", "unit", "model"];
    let names = match given.names.split_first() {
        Some((first, rest)) if kinds.contains(&first.as_str()) && !rest.is_empty() => rest.to_vec(),
        _ => given.names.clone(),
    };
    wait(model, &Goal::Ready(names), given.timeout)?;
    Ok(ExitCode::SUCCESS)
}

/// Waits for the goal and prints progress to standard error.
///
/// # Errors
///
/// If the time is over, nothing moves any more, or the engine cannot be asked; the text says what is missing.
pub fn wait(model: &Model, goal: &Goal, longest: Duration) -> Result<()> {
    let begin = Instant::now();
    let mut progress = Progress::new(begin);
    let ended = poll(model, goal, longest, &mut progress);
    progress.summarise();
    ended
}

fn poll(model: &Model, goal: &Goal, longest: Duration, progress: &mut Progress) -> Result<()> {
    let begin = Instant::now();
    let (Goal::Ready(names) | Goal::Gone(names)) = goal;
    let (mut reached_since, mut stuck_since) = (None::<Instant>, None::<Instant>);
    loop {
        let report = fetch(model)?;
        let units = report
            .units()
            .filter(|(application, unit, _)| covers(names, application, unit));
        progress.show(units.map(|(_, name, unit)| (name, unit)));
        let missing = match check(goal, &report) {
            Check::Reached => {
                stuck_since = None;
                let settled = matches!(goal, Goal::Gone(_))
                    || reached_since.get_or_insert_with(Instant::now).elapsed() >= SETTLED;
                if settled {
                    return Ok(());
                }
                "it has not settled yet".to_owned()
            }
            Check::NotYet(missing) => {
                (reached_since, stuck_since) = (None, None);
                missing
            }
            Check::Stuck(missing) => {
                reached_since = None;
                if stuck_since.get_or_insert_with(Instant::now).elapsed() >= BLOCKED_PATIENCE {
                    bail!("cannot wait any longer: {missing}");
                }
                missing
            }
        };
        // A removal frees space, so it is worth waiting for.
        if matches!(goal, Goal::Ready(_)) && reached_since.is_none() && model.full_disk().is_some()
        {
            bail!("cannot wait with a full disk: {missing}");
        }
        if begin.elapsed() >= longest {
            bail!("timed out after {} s: {missing}", longest.as_secs());
        }
        std::thread::sleep(WAIT_POLL);
    }
}

/// Returns whether `name` of a goal means the unit.
fn covers(names: &[String], application: &str, unit: &str) -> bool {
    names.is_empty() || names.iter().any(|name| name == application || name == unit)
}

/// Evaluates a status. Pure.
fn check(goal: &Goal, report: &StatusReport) -> Check {
    let units = || report.units();
    let names = match goal {
        Goal::Ready(names) => names,
        Goal::Gone(names) => {
            let there = |name: &&String| {
                report.applications.contains_key(*name) || units().any(|(_, unit, _)| unit == *name)
            };
            let Some(first) = names.iter().find(there) else {
                return Check::Reached;
            };
            let failed = units().find(|(application, unit, report)| {
                covers(names, application, unit) && report.workload_status.current == "error"
            });
            return Check::NotYet(match failed {
                Some((_, unit, report)) => {
                    format!("{unit} is in error: {}", report.workload_status.message)
                }
                None => format!("{first} is still there"),
            });
        }
    };
    for name in names {
        if !report.applications.contains_key(name) && !units().any(|(_, unit, _)| unit == name) {
            return Check::NotYet(format!("{name} is not there"));
        }
    }
    let wanted: Vec<_> = units()
        .filter(|(application, unit, _)| covers(names, application, unit))
        .collect();
    let Some((_, unit, lacking)) = wanted.iter().find(|(_, _, report)| !is_ready(report)) else {
        return Check::Reached;
    };
    // A blocked unit only ends the wait when no other unit is busy.
    let resting = |report: &UnitReport| report.juju_status.current == "idle";
    let blocked = wanted
        .iter()
        .find(|(_, _, report)| report.workload_status.current == "blocked");
    match blocked {
        Some((_, unit, report)) if wanted.iter().all(|(_, _, report)| resting(report)) => {
            Check::Stuck(format!(
                "{unit} is blocked: {}",
                report.workload_status.message
            ))
        }
        _ => Check::NotYet(format!(
            "{unit} is {}/{} {}",
            lacking.workload_status.current,
            lacking.juju_status.current,
            unit_message(lacking)
        )),
    }
}

/// Returns whether a unit is done with starting. A charm that never sets a status stays `unknown`.
fn is_ready(unit: &UnitReport) -> bool {
    unit.juju_status.current == "idle"
        && matches!(unit.workload_status.current.as_str(), "active" | "unknown")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{ApplicationReport, StatusText};

    /// Builds a report from lines such as `a/0 active idle`.
    fn report(lines: &str) -> StatusReport {
        let mut report = StatusReport::default();
        for line in lines.split(", ").filter(|line| !line.is_empty()) {
            let words: Vec<&str> = line.split(' ').collect();
            let text = |current: &str| StatusText {
                current: current.into(),
                message: "m".into(),
                ..StatusText::default()
            };
            let unit = UnitReport {
                workload_status: text(words[1]),
                juju_status: text(words[2]),
                ..UnitReport::default()
            };
            let application = words[0].split('/').next().unwrap();
            let application = report
                .applications
                .entry(application.into())
                .or_insert_with(ApplicationReport::default);
            application.units.insert(words[0].into(), unit);
        }
        report
    }

    #[test]
    fn the_check_of_a_goal_reports_what_is_missing() {
        for (goal, lines, expected) in [
            ("ready", "a/0 active idle, a/1 unknown idle", "Reached"),
            (
                "ready",
                "a/0 active executing",
                "NotYet(\"a/0 is active/executing m\")",
            ),
            (
                "ready",
                "a/0 blocked idle, a/1 active idle",
                "Stuck(\"a/0 is blocked: m\")",
            ),
            (
                "ready",
                "a/0 blocked idle, a/1 waiting executing",
                "NotYet(\"a/0 is blocked/idle m\")",
            ),
            ("ready a", "b/0 active idle", "NotYet(\"a is not there\")"),
            ("ready a/1", "a/0 waiting idle, a/1 active idle", "Reached"),
            (
                "gone a/1",
                "a/0 waiting idle, a/1 active idle",
                "NotYet(\"a/1 is still there\")",
            ),
            (
                "gone a/1",
                "a/1 error idle",
                "NotYet(\"a/1 is in error: m\")",
            ),
            ("gone a/1", "a/0 active idle", "Reached"),
            ("gone a", "a/0 active idle", "NotYet(\"a is still there\")"),
            ("gone a", "", "Reached"),
        ] {
            let mut words = goal.split(' ').map(str::to_owned);
            let kind = words.next().unwrap();
            let goal = if kind == "ready" {
                Goal::Ready(words.collect())
            } else {
                Goal::Gone(words.collect())
            };
            assert_eq!(
                format!("{:?}", check(&goal, &report(lines))),
                expected,
                "{kind}: {lines}"
            );
        }
    }
}
