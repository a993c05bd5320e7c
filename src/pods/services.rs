//! Keeps labels and Services on Kubernetes in line with the roles of the servers.

use std::collections::BTreeMap;

use tracing::warn;

use crate::{observe, unit::context::Context};
use kubernetes::{
    self, ApiError, Change, PodRole, Report, Wanted, application_of_unit, pod_of_unit,
};
use planner::{
    Observation, UnitName,
    facts::Consensus,
    observation::{self, Process, Server},
};

/// Returns the desired labels and Services, as far as this observation determines them.
#[must_use]
pub fn wanted(seen: &Observation) -> Wanted {
    let primary = certain_primary(seen);
    let keeper = seen.leader || primary.as_ref() == Some(&seen.me);
    let mut roles = BTreeMap::new();
    for unit in seen.units.keys() {
        let role = if primary.as_ref() == Some(unit) {
            Some(Some(PodRole::Primary))
        } else if *unit == seen.me {
            own_role(seen, primary.is_some())
        } else if keeper {
            primary
                .as_ref()
                .and_then(|primary| role_of(seen, unit, primary))
        } else {
            None
        };
        if let Some(role) = role {
            roles.insert(pod_of_unit(unit.as_str()), role);
        }
    }
    Wanted {
        application: application_of_unit(seen.me.as_str()).to_owned(),
        me: pod_of_unit(seen.me.as_str()),
        roles,
        services: keeper,
    }
}

/// Returns the primary if it is certain enough to direct all clients to it.
///
/// With three or more units, a majority of the Sentinels has to agree on it. A primary that is cut off from them may
/// have been replaced.
pub(crate) fn certain_primary(seen: &Observation) -> Option<UnitName> {
    let agreed = matches!(seen.consensus(), Consensus::Agreed { .. });
    seen.primary()
        .filter(|_| agreed || seen.claimed_members() <= 2)
}

/// Returns whether clients may read from a server.
pub(crate) fn readable(server: &Server) -> bool {
    let syncing = match &server.role {
        observation::Role::Primary => false,
        observation::Role::Replica { syncing, .. } => syncing.is_some(),
    };
    server.loading.is_none() && !syncing
}

#[allow(
    clippy::option_option,
    reason = "unknown, known to have no role, known to have this role"
)]
fn own_role(seen: &Observation, primary_known: bool) -> Option<Option<PodRole>> {
    let Some(server) = seen.server(&seen.me) else {
        return (seen.local.server == Process::Stopped).then_some(None);
    };
    match &server.role {
        observation::Role::Replica { .. } => Some(readable(server).then_some(PodRole::Replica)),
        // Another unit is the primary, so this one is stale.
        observation::Role::Primary => primary_known.then_some(None),
    }
}

#[allow(clippy::option_option, reason = "as in `own_role`")]
fn role_of(seen: &Observation, unit: &UnitName, primary: &UnitName) -> Option<Option<PodRole>> {
    let Some(server) = seen.server(unit) else {
        // If only this unit cannot reach the other one, its role is unknown. If the primary cannot either, it has none.
        let host = seen.host_of(unit)?;
        let replicas = &seen.server(primary)?.replicas;
        let attached = replicas.iter().any(|it| it.host == host && it.online);
        return (!attached).then_some(None);
    };
    match &server.role {
        observation::Role::Replica { .. } => Some(readable(server).then_some(PodRole::Replica)),
        observation::Role::Primary => Some(None),
    }
}

/// Updates labels and Services on Kubernetes. The status shows what could not be updated.
pub async fn keep(ctx: &mut Context, seen: &Observation) {
    let Some(access) = ctx.api_server() else {
        return;
    };
    let intent = seen.intent.clone();
    let result = {
        let ctx = &*ctx;
        let observe_again = async || wanted(&observe::observe(ctx, intent.clone()).await);
        kubernetes::keep(&access, wanted(seen), observe_again).await
    };
    ctx.services_exist = match &result {
        // Clients must not send their passwords to a Service that belongs to somebody else.
        Ok(report) => Some(!report.needs_trust() && report.foreign.is_empty()),
        Err(error) if error.is_forbidden() => Some(false),
        Err(_) => None,
    };
    ctx.services_note = note(&ctx.juju.application, &result);
    if let Some(note) = &ctx.services_note {
        warn!(unit = %seen.me, reason = note, "Labels and Services are not up to date");
    }
}

/// Returns the text for the status if something could not be updated.
fn note(application: &str, result: &Result<Report, ApiError>) -> Option<String> {
    match result {
        Ok(report) if report.is_right() => None,
        Ok(report) if report.needs_trust() => Some(needs_trust(application)),
        Ok(report) => Some(format!("Services: {report}")),
        Err(error) if error.is_forbidden() => Some(needs_trust(application)),
        Err(error) => Some(format!("Services: {error}")),
    }
}

fn needs_trust(application: &str) -> String {
    format!("Services need `juju trust {application} --scope=cluster`")
}

/// What action `verify` reports about labels and Services.
pub struct Findings {
    /// What is wrong.
    pub wrong: Vec<String>,
    /// What the user can do in addition.
    pub advice: Vec<String>,
}

/// Compares labels and Services with the desired state, without changing them.
pub async fn check(ctx: &Context, seen: &Observation) -> Findings {
    let mut found = Findings {
        wrong: Vec::new(),
        advice: Vec::new(),
    };
    let Some(access) = ctx.api_server() else {
        return found;
    };
    // Check the Services, too, even if another unit maintains them.
    let everything = Wanted {
        services: true,
        ..wanted(seen)
    };
    match kubernetes::compare(&access, &everything).await {
        Ok(report) => {
            for (name, manager) in report.foreign {
                found.wrong.push(format!(
                    "Service {name} is managed by {manager}: rename that Service"
                ));
            }
            for change in report.left {
                if let Change::Create(role) = change {
                    let name = role.service(&ctx.juju.application);
                    let advice = needs_trust(&ctx.juju.application);
                    found
                        .advice
                        .push(format!("Service {name} is missing; {advice}"));
                } else {
                    found.wrong.push(format!(
                        "clients may reach the wrong server until the charm has applied this change: {change}"
                    ));
                }
            }
        }
        Err(error) => found.wrong.push(format!("Services: {error}")),
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use planner::fixture::seen;

    fn text(wanted: &Wanted) -> String {
        let roles = wanted.roles.iter().map(|(pod, role)| {
            let number = pod.strip_prefix("valkey-").unwrap();
            format!("{number} {}", role.map_or("-", PodRole::label))
        });
        let mut text = roles.collect::<Vec<_>>().join(", ");
        if wanted.services {
            text.push_str(" +services");
        }
        text
    }

    #[test]
    fn a_unit_only_labels_roles_that_it_knows() {
        for (case, expected) in [
            // A replica labels itself, and the primary that the majority agrees on.
            ("me=1 0:P 1:R 2:R", "0 primary, 1 replica"),
            // The primary and the leader label all units.
            (
                "me=0 0:P 1:R 2:R",
                "0 primary, 1 replica, 2 replica +services",
            ),
            (
                "me=1 leader 0:P 1:R 2:R",
                "0 primary, 1 replica, 2 replica +services",
            ),
            // Clients must not read from a unit that is copying data or joining.
            ("me=0 0:P 1:R 2:S", "0 primary, 1 replica, 2 - +services"),
            ("me=2 0:P 1:R 2:S", "0 primary, 2 -"),
            ("me=2 0:P 1:R 2:N", "0 primary, 2 -"),
            // Neither this unit nor the primary can reach the unit.
            ("me=0 0:P 1:R 2:X", "0 primary, 1 replica, 2 - +services"),
            ("me=1 0:P 1:R 2:X", "0 primary, 1 replica"),
            // The Sentinels agree on another primary than the one that still considers itself the primary.
            ("me=0 0:P 1:R 2:R names=1", ""),
            ("me=2 0:P 1:R 2:R names=1", "2 replica"),
            // This unit is cut off from the majority, so the primary may have been replaced.
            ("me=0 0:P 1:X 2:X", ""),
            ("me=0 leader 0:P 1:X 2:X", " +services"),
            ("me=1 0:X 1:R 2:X", "1 replica"),
            // One or two units have no majority to lose.
            ("me=0 0:P", "0 primary +services"),
            ("me=0 0:P 1:X", "0 primary, 1 - +services"),
            // The server has stopped.
            ("me=0 0:Rs 1:P 2:R", "0 -, 1 primary"),
        ] {
            assert_eq!(text(&wanted(&seen(case))), expected, "{case}");
        }
    }

    #[test]
    fn a_stale_primary_loses_its_label_when_the_new_primary_is_active() {
        let mut case = seen("me=0 0:P 1:R 2:R names=1");
        let other = UnitName::new("valkey/1");
        if let Some(observation::Seen::Known(server)) = case.servers.get_mut(&other) {
            server.role = observation::Role::Primary;
        }
        assert_eq!(text(&wanted(&case)), "0 -, 1 primary");
    }

    #[test]
    fn verify_reports_wrong_labels_and_advice() {
        use crate::actions::{
            probe::Probes,
            verify::{Verdict, assess},
        };
        let healthy = || assess(&seen("me=0 0:P 1:R 2:R"), &Probes::new());
        let texts = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect();
        for (wrong, advice, expected) in [
            (&[][..], &[][..], Verdict::Ok),
            (&[], &["Services need trust"], Verdict::Ok),
            (&["label"], &["Services need trust"], Verdict::Degraded),
        ] {
            let found = Findings {
                wrong: texts(wrong),
                advice: texts(advice),
            };
            let verification = healthy().with_services(found);
            assert_eq!(verification.verdict, expected, "{wrong:?} {advice:?}");
            let texts_found: Vec<&str> = verification
                .findings
                .iter()
                .map(|finding| finding.text.as_str())
                .collect();
            assert_eq!(texts_found, [wrong, advice].concat(), "the worst first");
        }
    }

    #[test]
    fn the_status_says_why_services_are_not_up_to_date() {
        let trust = Some("Services need `juju trust valkey --scope=cluster`");
        let forbidden = Report {
            forbidden: vec![
                Change::Create(PodRole::Primary),
                Change::Create(PodRole::Replica),
            ],
            ..Report::default()
        };
        let foreign = Report {
            foreign: vec![("valkey-primary".to_owned(), "juju".to_owned())],
            ..Report::default()
        };
        let refused = |code| ApiError::Refused {
            what: "list the pods".to_owned(),
            code,
            reason: "no".to_owned(),
        };
        for (result, expected) in [
            (Ok(Report::default()), None),
            (Ok(forbidden), trust),
            (Err(refused(403)), trust),
            (
                Ok(foreign),
                Some("Services: Service valkey-primary belongs to somebody else (juju)"),
            ),
            (
                Err(refused(500)),
                Some("Services: cannot list the pods: the Kubernetes API answers 500: no"),
            ),
        ] {
            assert_eq!(note("valkey", &result).as_deref(), expected);
        }
    }
}
