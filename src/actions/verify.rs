//! Action `verify`: checks whether everything works, and reports the problems, worst first.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde::Serialize;

use crate::pods;
use planner::{
    Observation, UnitName, invariants,
    limits::FENCE_ENGAGED,
    numbers::majority,
    observation::{Storage, Users},
    peer_data::UnitState,
};
use valkey::{
    Version,
    configuration::max_lag_seconds,
    vulnerabilities::{LIST_DATE, Warning, is_newer_than_list},
};

use super::{answer::Answer, fault_tolerance::FaultTolerance, probe::Probes, table};

/// Result of the check, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Verdict {
    /// Everything is as it should be.
    Ok,
    /// It works, but with less redundancy than it should have.
    Degraded,
    /// Writes or failover do not work, or data is at risk.
    Fail,
}

impl Verdict {
    /// Returns the exit status of `valkey-operator verify`.
    #[must_use]
    pub const fn exit_status(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Degraded => 1,
            Self::Fail => 2,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Ok => "OK",
            Self::Degraded => "DEGRADED",
            Self::Fail => "FAIL",
        })
    }
}

/// One problem.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Finding {
    /// Its severity.
    pub verdict: Verdict,
    /// Its description for people.
    pub text: String,
    /// Whether a switchover solves the problem, so that the problem must not prevent one.
    #[serde(skip)]
    pub cured_by_switchover: bool,
}

/// Result of the whole check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Verification {
    /// The verdict of the worst finding.
    pub verdict: Verdict,
    /// The primary, if there is one that replicas can follow.
    pub primary: Option<UnitName>,
    /// How many more failures the application tolerates.
    pub fault_tolerance: FaultTolerance,
    /// All problems, worst first.
    pub findings: Vec<Finding>,
    /// The same as `fault_tolerance`, for programs that use its former name.
    pub margin: FaultTolerance,
}

impl Verification {
    /// Adds the findings about labels and Services on Kubernetes.
    #[must_use]
    pub fn with_services(mut self, found: pods::services::Findings) -> Self {
        let wrong = found.wrong.into_iter().map(|it| (Verdict::Degraded, it));
        let advice = found.advice.into_iter().map(|it| (Verdict::Ok, it));
        for (verdict, text) in wrong.chain(advice) {
            self.findings.push(Finding {
                verdict,
                text,
                cured_by_switchover: false,
            });
            self.verdict = self.verdict.max(verdict);
        }
        self.findings
            .sort_by_key(|finding| std::cmp::Reverse(finding.verdict));
        self
    }
}

/// Collects findings.
struct Findings(Vec<Finding>);

impl Findings {
    fn add(&mut self, verdict: Verdict, text: impl Into<String>) {
        let text = text.into();
        if self.0.iter().all(|finding| finding.text != text) {
            self.0.push(Finding {
                verdict,
                text,
                cured_by_switchover: false,
            });
        }
    }
}

/// Evaluates an observation.
#[must_use]
pub fn assess(seen: &Observation, probes: &Probes) -> Verification {
    let mut found = Findings(Vec::new());
    let members = seen.members();
    this_unit(seen, &mut found);
    if members.is_empty() {
        found.add(Verdict::Fail, "no unit has joined yet");
    } else {
        if seen.serving().is_empty() {
            found.add(Verdict::Fail, "no unit accepts writes");
        }
        for text in invariants::grave(seen) {
            found.add(Verdict::Fail, text);
        }
        primary(seen, &mut found);
        failover(seen, probes, &mut found);
        gateways(seen, probes, &mut found);
        for text in invariants::violations(seen) {
            found.add(Verdict::Degraded, text);
        }
        match members.len() {
            1 => found.add(
                Verdict::Degraded,
                "only one unit: there is no copy of the data and no failover",
            ),
            2 => found.add(
                Verdict::Degraded,
                "only two units: there is no automatic failover; add a third unit",
            ),
            _ => {}
        }
    }
    membership(seen, &mut found);
    for problem in &seen.malformed {
        found.add(
            Verdict::Degraded,
            format!("cannot read the peer data: {problem}"),
        );
    }
    let mut findings = found.0;
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.verdict));
    let fault_tolerance = FaultTolerance::of(seen);
    Verification {
        verdict: findings
            .iter()
            .map(|finding| finding.verdict)
            .max()
            .unwrap_or(Verdict::Ok),
        primary: seen.primary(),
        margin: fault_tolerance.clone(),
        fault_tolerance,
        findings,
    }
}

/// Checks the passwords, the storage and the options of this unit.
fn this_unit(seen: &Observation, found: &mut Findings) {
    match &seen.users {
        Users::Ready => {}
        Users::Missing => found.add(
            Verdict::Fail,
            "servers and Sentinels were not checked: the leader has not created the passwords yet",
        ),
        Users::Unreadable(why) => found.add(
            Verdict::Fail,
            format!("servers and Sentinels were not checked: the passwords cannot be read: {why}"),
        ),
    }
    if let Storage::Problem(problem) = &seen.storage {
        found.add(
            Verdict::Degraded,
            format!("{} cannot use its storage: {problem}", seen.me),
        );
    }
    for problem in &seen.settings.problems {
        found.add(Verdict::Degraded, problem.clone());
    }
}

/// Checks whether the primary accepts writes and can save them.
fn primary(seen: &Observation, found: &mut Findings) {
    for unit in seen.members() {
        let Some(server) = seen.server(&unit) else {
            continue;
        };
        let is_primary = seen.serving().contains(&unit);
        if let Some(trouble) = &server.disk_trouble {
            found.0.push(Finding {
                verdict: if is_primary {
                    Verdict::Fail
                } else {
                    Verdict::Degraded
                },
                text: format!("{unit} cannot write its data to disk: {trouble}"),
                cured_by_switchover: is_primary,
            });
        }
        if !is_primary {
            continue;
        }
        let lag_max = seen.settings.runtime.get("min-replicas-max-lag");
        let lag_max = lag_max
            .and_then(|it| it.parse().ok())
            .unwrap_or_else(|| max_lag_seconds(Duration::from_millis(seen.settings.down_after_ms)));
        let good = server
            .replicas
            .iter()
            .filter(|replica| replica.online && replica.lag_s <= lag_max)
            .count();
        let needed = server.min_replicas.unwrap_or(0);
        if needed == FENCE_ENGAGED {
            found.add(
                Verdict::Fail,
                format!("{unit} refuses writes until the Sentinels confirm that it is the primary"),
            );
        } else if u64::try_from(good).unwrap_or(u64::MAX) < needed {
            found.add(
                Verdict::Fail,
                format!("{unit} refuses writes: {good} of {needed} required replicas connected"),
            );
        }
    }
}

/// Checks whether the Sentinels could replace the primary.
fn failover(seen: &Observation, probes: &Probes, found: &mut Findings) {
    let members = seen.members();
    let has_permissions = |unit: &UnitName| {
        probes
            .get(unit)
            .is_none_or(|probe| probe.rights_missing.is_empty())
    };
    if let Some(primary) = seen.primary().filter(|_| members.len() > 2) {
        let possible = members
            .iter()
            .any(|unit| seen.can_take_over(unit, &primary).is_ok() && has_permissions(unit));
        if !possible {
            let why = seen
                .takeover_target(&primary)
                .err()
                .unwrap_or_else(|| "Sentinel's user lacks permissions".to_owned());
            found.add(Verdict::Fail, format!("no replica can take over: {why}"));
        }
    }
    let without: Vec<(&UnitName, &String)> = probes
        .iter()
        .filter_map(|(unit, probe)| Some((unit, probe.no_quorum.as_ref()?)))
        .collect();
    let impaired = |unit: &UnitName| seen.impairment(unit);
    let able = members
        .iter()
        .filter(|unit| impaired(unit).is_none())
        .filter(|unit| {
            probes
                .get(*unit)
                .is_some_and(|probe| probe.no_quorum.is_none())
        })
        .filter(|unit| seen.monitor(unit).is_some())
        .count();
    // Automatic failover needs at least three units. With fewer, another finding says so.
    let fatal = able < majority(members.len()) && members.len() > 2;
    let verdict = if fatal {
        Verdict::Fail
    } else {
        Verdict::Degraded
    };
    for unit in &members {
        if let Some(why) = impaired(unit) {
            found.add(
                verdict,
                format!("Sentinel of {unit} cannot replace the primary: {why}"),
            );
        }
    }
    for (unit, why) in without {
        found.add(
            verdict,
            format!("Sentinel of {unit} cannot replace the primary: {why}"),
        );
    }
    for (unit, probe) in probes {
        if probe.tilted {
            // TILT mode ends within seconds, and does not prevent a switchover.
            found.add(
                Verdict::Degraded,
                format!(
                    "Sentinel of {unit} starts no failover for some seconds (TILT mode): its clock has jumped, or it was blocked"
                ),
            );
        }
        if !probe.rights_missing.is_empty() {
            found.add(
                Verdict::Degraded,
                format!(
                    "Sentinel's user lacks permissions on {unit}: {}",
                    probe.rights_missing.join("; ")
                ),
            );
        }
    }
}

/// Checks whether the gateways answer, and whether the electors could replace the primary.
fn gateways(seen: &Observation, probes: &Probes, found: &mut Findings) {
    for (unit, probe) in probes {
        if let Some(Err(why)) = &probe.gateway {
            found.add(Verdict::Degraded, format!("the gateway of {unit} {why}"));
        }
    }
    let needed = seen.votes_needed();
    if let Some(voters) = seen.available_voters().filter(|it| it.len() < needed) {
        let verdict = if seen.members().len() > 2 {
            Verdict::Fail
        } else {
            Verdict::Degraded
        };
        let text = format!(
            "{} voters are available, an election needs {needed}",
            voters.len()
        );
        found.add(verdict, text);
    }
}

/// Checks whether all units are members.
fn membership(seen: &Observation, found: &mut Findings) {
    for (unit, known) in &seen.units {
        let what = match (known.data.state, known.dying) {
            (UnitState::Left, _) | (UnitState::Member, false) | (UnitState::New, true) => continue,
            (UnitState::Member, true) => "is being removed",
            (UnitState::New, false) => "has not joined yet",
            (UnitState::Detached, _) => "is stopped: its storage was detached",
        };
        found.add(Verdict::Degraded, format!("{unit} {what}"));
    }
}

/// Describes the known vulnerabilities of all units' servers, one text for each version that has some, or of which
/// the charm cannot know them.
///
/// `changes` is the changelog of the local package. All units of an application have the same distribution, so it also
/// tells what was fixed in the packages of the others.
#[must_use]
pub fn vulnerabilities(seen: &Observation, changes: &str) -> Vec<String> {
    let mut units: BTreeMap<Version, Vec<&str>> = BTreeMap::new();
    for unit in seen.units.keys() {
        let running = seen.server(unit).and_then(|server| server.version.as_ref());
        let installed = seen.local.server_version.as_ref();
        let version = running.or_else(|| installed.filter(|_| *unit == seen.me));
        if let Some(version) = version.and_then(|version| version.parse().ok()) {
            units.entry(version).or_default().push(unit.as_str());
        }
    }
    let describe = |(version, units): (Version, Vec<&str>)| {
        let text = match Warning::of(version, changes) {
            Some(warning) => warning.to_string(),
            None if is_newer_than_list(version) => format!(
                "Valkey {version} is newer than the charm's list of vulnerabilities, which ends on {LIST_DATE}: read Valkey's security advisories"
            ),
            None => return None,
        };
        Some(format!("{}: {text}", units.join(", ")))
    };
    units.into_iter().filter_map(describe).collect()
}

/// Renders the result.
///
/// # Errors
///
/// When the result cannot be written as JSON.
pub fn answer(verification: &Verification) -> anyhow::Result<Answer> {
    let Verification {
        verdict,
        primary,
        fault_tolerance,
        findings,
        margin: _,
    } = verification;
    // Notes concern neither writes nor failover, but have to be read.
    let noted = *verdict == Verdict::Ok && !findings.is_empty();
    let mut text = format!("{verdict}{}\n", if noted { ", with notes" } else { "" });
    let line = |finding: &Finding| match finding.verdict {
        Verdict::Ok => format!("NOTE: {}", finding.text),
        verdict => format!("{verdict}: {}", finding.text),
    };
    text.push_str(&table::list(
        if noted {
            "Notes:"
        } else {
            "Problems, worst first:"
        },
        &findings.iter().map(line).collect::<Vec<_>>(),
    ));
    text.push('\n');
    text.push_str(&table::pairs(&[
        (
            "Primary",
            primary
                .as_ref()
                .map_or_else(|| "none".to_owned(), ToString::to_string),
        ),
        ("Fault tolerance", fault_tolerance.text()),
        ("Vulnerabilities", format!("known up to {LIST_DATE}")),
    ]));
    let answer = Answer::new(text, verification)?;
    let Some(worst) = findings
        .first()
        .filter(|finding| finding.verdict == Verdict::Fail)
    else {
        return Ok(answer);
    };
    let more = findings
        .iter()
        .filter(|finding| finding.verdict == Verdict::Fail)
        .count()
        - 1;
    let more = if more == 0 {
        String::new()
    } else {
        format!(" (and {more} more)")
    };
    Ok(answer.failed(format!("FAIL: {}{more}", worst.text)))
}

#[cfg(test)]
mod tests;
