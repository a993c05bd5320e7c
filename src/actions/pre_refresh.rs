//! Action `pre-refresh-check`: says whether a refresh is safe now, and in which order the units would restart.

use serde::Serialize;

use kubernetes::pod_of_host;
use planner::{
    Observation, UnitName,
    peer_data::LockPurpose,
    refresh::{self, Standing},
};

use super::{
    answer::Answer,
    probe::Probes,
    switchover::busy,
    table,
    verify::{Verdict, assess},
};

/// Whether a refresh is safe now, and what would happen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Readiness {
    /// Whether a refresh is safe now.
    pub safe: bool,
    /// Why it is not safe, as texts for people.
    pub reasons: Vec<String>,
    /// What to consider before the refresh.
    pub notes: Vec<String>,
    /// Order in which the servers restart, if the refresh changes something that they read at their start.
    pub order: Vec<UnitName>,
    /// The next primary, which takes over before the current one restarts.
    pub hands_over_to: Option<UnitName>,
    /// What happens, step by step.
    pub steps: Vec<String>,
    /// The command that returns to what runs now.
    pub way_back: Option<String>,
}

/// Checks whether a refresh is safe now.
#[must_use]
pub fn judge(seen: &Observation, probes: &Probes) -> Readiness {
    let mut reasons: Vec<String> = busy(seen).into_iter().collect();
    let members = seen.members();
    // `verify` always reports problems with fewer than three units, but a refresh is possible.
    let few = members.len() < 3;
    let findings = assess(seen, probes).findings;
    reasons.extend(
        findings
            .into_iter()
            .filter(|finding| finding.verdict == Verdict::Fail || !few)
            .map(|finding| finding.text),
    );
    if few {
        reasons.extend(refresh::obstacle(seen).map(|reason| reason.to_string()));
    }
    reasons.extend(refresh::downgrade(seen).map(|reason| reason.to_string()));
    let primary = seen.primary();
    let mut order = members.clone();
    let are_pods = pod_of_host(seen.me.application(), &seen.local.address).is_some();
    if are_pods {
        order.reverse();
    } else {
        order.retain(|unit| Some(unit) != primary.as_ref());
        order.extend(primary.clone());
    }
    let mut hands_over_to = None;
    match (&primary, members.len()) {
        (_, 0) => reasons.push("no unit has joined yet".to_owned()),
        (Some(_), 1) => reasons.push(
            "this is the only unit: clients can neither read nor write while its server restarts"
                .to_owned(),
        ),
        (Some(primary), _) => match seen.takeover_target(primary) {
            Ok(to) => hands_over_to = Some(to),
            Err(why) => reasons.push(format!("no unit can take over from {primary}: {why}")),
        },
        (None, _) => {}
    }
    reasons.dedup();
    Readiness {
        safe: reasons.is_empty(),
        reasons,
        notes: notes(seen, &members),
        steps: if are_pods {
            steps_of_pods(&order)
        } else {
            steps(&order, primary.as_ref(), hands_over_to.as_ref())
        },
        order,
        hands_over_to,
        way_back: None,
    }
}

/// Returns what to consider before the refresh.
fn notes(seen: &Observation, members: &[UnitName]) -> Vec<String> {
    let mut notes = Vec::new();
    if members.len() == 2 {
        notes.push("two units: while one restarts, the other has the only copy of the data, and no unit could take over from it".to_owned());
    }
    let versions: Vec<String> = members
        .iter()
        .filter_map(|unit| Some(format!("{unit} runs {}", seen.version_of(unit)?)))
        .collect();
    let found = seen.local.server_version.as_deref();
    let mixed = members
        .iter()
        .any(|unit| refresh::standing(seen.version_of(unit), found) != Standing::Same);
    if mixed {
        notes.push(format!(
            "versions differ: {}; {} is installed here",
            versions.join(", "),
            found.unwrap_or("none")
        ));
    }
    for (unit, known) in &seen.units {
        if known.data.lock.wants == Some(LockPurpose::Restart) {
            notes.push(format!("{unit} is waiting for a restart already"));
        }
    }
    notes
}

/// Describes what happens on Kubernetes.
fn steps_of_pods(order: &[UnitName]) -> Vec<String> {
    let step = |unit| {
        format!(
            "{unit}: switches over if it is the primary; its new pod copies the writes it missed"
        )
    };
    order.iter().map(step).collect()
}

/// Describes what happens on machines.
fn steps(order: &[UnitName], primary: Option<&UnitName>, to: Option<&UnitName>) -> Vec<String> {
    let mut steps = vec![
        "all units: the charm and its watcher are replaced; Valkey only restarts if its program, its service or a setting that requires a restart has changed".to_owned(),
    ];
    for unit in order {
        steps.push(match (Some(unit) == primary, to) {
            (true, Some(to)) => {
                format!("{unit}: switches over to {to} and restarts as a replica, then its Sentinel restarts")
            }
            (true, None) => format!("{unit}: restarts as the primary, then its Sentinel restarts"),
            (false, _) => format!("{unit}: restarts and copies the writes it missed, then its Sentinel restarts"),
        });
    }
    steps
}

/// Renders the result. The action fails if a refresh is not safe, so that a script stops there.
///
/// # Errors
///
/// When the result cannot be written as JSON.
pub fn answer(readiness: &Readiness) -> anyhow::Result<Answer> {
    let verdict = if readiness.safe {
        "SAFE: refresh\n"
    } else {
        "NOT SAFE now: refresh\n"
    };
    let mut text = verdict.to_owned();
    text.push_str(&table::list("Reasons:", &readiness.reasons));
    text.push_str(&table::list("Notes:", &readiness.notes));
    text.push_str(&table::list("Steps, one after another:", &readiness.steps));
    text.push_str(&table::list("To go back:", readiness.way_back.as_slice()));
    let answer = Answer::new(text, readiness)?;
    Ok(if readiness.safe {
        answer
    } else {
        answer.failed(readiness.reasons.join("; "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use planner::fixture::seen;

    #[test]
    fn a_refresh_requires_healthy_units_and_lists_their_order() {
        for (case, expected) in [
            (
                "me=1 0:P 1:R 2:R",
                "safe: valkey/1 valkey/2 valkey/0 by valkey/1",
            ),
            (
                "me=0 1:P 0:R 2:R",
                "safe: valkey/0 valkey/2 valkey/1 by valkey/0",
            ),
            (
                "me=0 bin=9.1.2 0:P 1:Rn 2:R",
                "safe: valkey/1 valkey/2 valkey/0 by valkey/2",
            ),
            ("me=0 0:P 1:R", "safe: valkey/1 valkey/0 by valkey/1"),
            ("me=0 0:P", "this is the only unit"),
            ("me=1 0:P 1:R 2:X", "valkey/2"),
            ("me=1 0:P 1:R 2:Ro", "valkey/2"),
            ("me=1 0:P 1:R 2:Rz", "valkey/2"),
            ("me=1 restart=2 0:P 1:R 2:R", "valkey/2 is restarting"),
            (
                "me=1 lease=valkey/2 0:P 1:R 2:R",
                "valkey/2 is joining or departing",
            ),
            ("me=1 0:Pn 1:Rn 2:Rn", "cannot use valkey-server 8.0.1"),
        ] {
            let readiness = judge(&seen(case), &Probes::default());
            let shown = if readiness.safe {
                let order: Vec<&str> = readiness.order.iter().map(UnitName::as_str).collect();
                let to = readiness
                    .hands_over_to
                    .as_ref()
                    .map_or("-", UnitName::as_str);
                format!("safe: {} by {to}", order.join(" "))
            } else {
                readiness.reasons.join("; ")
            };
            assert!(shown.contains(expected), "{case}: {shown}");
            assert_eq!(readiness.safe, expected.starts_with("safe"), "{case}");
        }
    }
}
