//! Keeps labels and Services on Kubernetes in line with the roles of the servers.

use tracing::warn;

use crate::unit::{context::Context, note::Note};
use kubernetes::{
    self, ApiError, Change, PodRole, Report, Wanted, application_of_unit, pod_of_unit,
};
use planner::{
    Observation,
    roles::{self, Clients},
};

/// Returns the desired labels and Services, as far as this observation determines them.
#[must_use]
pub fn wanted(seen: &Observation) -> Wanted {
    let roles = roles::of_units(seen).into_iter();
    Wanted {
        application: application_of_unit(seen.me.as_str()).to_owned(),
        me: pod_of_unit(seen.me.as_str()),
        roles: roles
            .map(|(unit, role)| (pod_of_unit(unit.as_str()), label(role)))
            .collect(),
        services: roles::speaks_for_all(seen),
        gateway: seen.settings.gateway_port,
    }
}

/// Returns the label of a pod that gets these clients.
pub(crate) const fn label(clients: Clients) -> Option<PodRole> {
    match clients {
        Clients::Writers => Some(PodRole::Primary),
        Clients::Readers => Some(PodRole::Replica),
        Clients::Nobody => None,
    }
}

/// Whether related applications can use the Services.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Services {
    /// They exist, and are the charm's.
    Usable,
    /// They do not exist, or belong to somebody else, who must not get the clients' passwords.
    Unusable,
    /// Kubernetes was not asked, or did not answer.
    Unknown,
}

impl Services {
    pub(crate) fn exist(self) -> Option<bool> {
        (self != Self::Unknown).then_some(self == Self::Usable)
    }
}

/// Updates labels and Services on Kubernetes. Before it changes one, it decides from what `observe_again` returns.
pub async fn reconcile(
    ctx: &Context,
    seen: &Observation,
    observe_again: impl AsyncFn() -> Observation,
) -> (Services, Option<Note>) {
    let Some(access) = ctx.api_server() else {
        return (Services::Unknown, None);
    };
    let result = kubernetes::keep(&access, wanted(seen), async || {
        wanted(&observe_again().await)
    })
    .await;
    let services = match &result {
        Ok(report) if !report.needs_trust() && report.foreign.is_empty() => Services::Usable,
        Err(error) if !error.is_forbidden() => Services::Unknown,
        _ => Services::Unusable,
    };
    let trouble = note(&ctx.juju.application, &result);
    if let Some(reason) = &trouble {
        warn!(unit = %seen.me, reason, "Labels and Services are not up to date");
    }
    (services, trouble.filter(|_| seen.leader).map(Note::problem))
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
    use planner::{UnitName, observation};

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
