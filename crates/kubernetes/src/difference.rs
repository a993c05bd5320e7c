//! Compares the desired labels and Services with the actual ones. Pure functions.

use std::{collections::BTreeMap, fmt};

use super::objects::{Pod, PodRole, Service};

/// The desired labels and Services, as far as they are known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    /// Name of the application.
    pub application: String,
    /// Name of this unit's pod.
    pub me: String,
    /// Role of each pod, where known. Other pods stay as they are, but none of them may have the label of a second
    /// primary.
    pub roles: BTreeMap<String, Option<PodRole>>,
    /// Whether this unit also manages the Services.
    pub services: bool,
    /// The first of the gateway's two ports, which the primary's Service has too.
    pub gateway: Option<u16>,
}

impl Wanted {
    /// Returns the pod of the primary, if known.
    #[must_use]
    pub fn primary(&self) -> Option<&str> {
        self.roles
            .iter()
            .find(|(_, role)| **role == Some(PodRole::Primary))
            .map(|(pod, _)| pod.as_str())
    }
}

/// The actual labels and Services.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Actual {
    /// This unit's pod, the primary's pod, and all pods with the application's label.
    pub pods: Vec<Pod>,
    /// The existing Services.
    pub services: BTreeMap<PodRole, Service>,
}

/// A required change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Set or remove the role label of a pod.
    Label {
        /// Name of the pod.
        pod: String,
        /// Version of the pod on which the change is based.
        resource_version: String,
        /// The role, or `None` to remove the label.
        role: Option<PodRole>,
    },
    /// Create the Service of a role.
    Create(PodRole),
    /// Correct the Service of a role.
    Repair(PodRole),
}

impl Change {
    /// Returns whether both change the same object in the same way, even if the object has changed in the meantime.
    #[must_use]
    pub fn is_equivalent(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Label { pod, role, .. },
                Self::Label {
                    pod: of, role: to, ..
                },
            ) => (pod, role) == (of, to),
            (one, other) => one == other,
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Label {
                pod,
                role: Some(role),
                ..
            } => write!(formatter, "label {pod} as {}", role.label()),
            Self::Label {
                pod, role: None, ..
            } => write!(formatter, "remove the role of {pod}"),
            Self::Create(role) => write!(formatter, "create the Service of role {}", role.label()),
            Self::Repair(role) => write!(formatter, "repair the Service of role {}", role.label()),
        }
    }
}

/// Required changes and conflicts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Difference {
    /// Required changes in order. The old primary's label is removed before the new primary gets it.
    pub changes: Vec<Change>,
    /// Services that are managed by somebody else: their name and the manager.
    pub foreign: Vec<(String, String)>,
}

/// Returns the changes that make labels and Services correct.
#[must_use]
pub fn difference(wanted: &Wanted, actual: &Actual) -> Difference {
    let labels = actual
        .pods
        .iter()
        .filter_map(|pod| label_change(wanted, pod));
    let mut found = Difference {
        changes: labels.collect(),
        ..Difference::default()
    };
    found.changes.sort_by_key(|change| {
        matches!(
            change,
            Change::Label {
                role: Some(PodRole::Primary),
                ..
            }
        )
    });
    if wanted.services {
        services(wanted, actual, &mut found);
    }
    found
}

/// Returns the change of a pod's labels, if they are known to be wrong.
fn label_change(wanted: &Wanted, pod: &Pod) -> Option<Change> {
    let role = match wanted.roles.get(&pod.metadata.name) {
        Some(role) => *role,
        // The role of this pod is unknown, but another pod is the primary.
        None if wanted.primary().is_some() && pod.role() == Some(PodRole::Primary.label()) => None,
        None => return None,
    };
    let labelled = pod.role() == role.map(PodRole::label);
    let right = labelled && (role.is_none() || pod.belongs_to(&wanted.application));
    (!right).then(|| Change::Label {
        pod: pod.metadata.name.clone(),
        resource_version: pod.metadata.resource_version.clone(),
        role,
    })
}

fn services(wanted: &Wanted, actual: &Actual, found: &mut Difference) {
    let me = actual
        .pods
        .iter()
        .find(|pod| pod.metadata.name == wanted.me);
    let owner = me.and_then(Pod::stateful_set);
    for role in PodRole::ALL {
        let Some(service) = actual.services.get(&role) else {
            found.changes.push(Change::Create(role));
            continue;
        };
        if let Some(manager) = service.foreign() {
            let name = role.service(&wanted.application);
            found.foreign.push((name, manager.to_owned()));
        } else if service.metadata.deletion_timestamp.is_none()
            && !service.is_right(wanted, role, owner)
        {
            found.changes.push(Change::Repair(role));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::objects::{
        APPLICATION_LABEL, Metadata, Owner, ROLE_LABEL, service, service_patch,
    };
    use super::*;

    const APP: &str = "valkey";

    /// Parses pods. `0 primary` is pod 0 with this role label, `0 -` has no role label, `0 primary@other` belongs to
    /// another application.
    fn pods(text: &str) -> Vec<Pod> {
        text.split(',')
            .map(str::trim)
            .filter(|pod| !pod.is_empty())
            .map(|pod| {
                let (number, label) = pod.split_once(' ').unwrap();
                let (role, application) = label.split_once('@').unwrap_or((label, APP));
                let mut labels = BTreeMap::new();
                if role != "-" {
                    labels.insert(ROLE_LABEL.to_owned(), role.to_owned());
                    labels.insert(APPLICATION_LABEL.to_owned(), application.to_owned());
                }
                Pod {
                    metadata: Metadata {
                        name: format!("valkey-{number}"),
                        labels,
                        owner_references: vec![owner()],
                        ..Metadata::default()
                    },
                    ..Pod::default()
                }
            })
            .collect()
    }

    fn owner() -> Owner {
        Owner {
            api_version: "apps/v1".to_owned(),
            kind: "StatefulSet".to_owned(),
            name: APP.to_owned(),
            uid: "u1".to_owned(),
        }
    }

    fn wanted(roles: &str) -> Wanted {
        let roles = roles
            .split(',')
            .map(str::trim)
            .filter(|role| !role.is_empty())
            .map(|role| {
                let (number, role) = role.split_once(' ').unwrap();
                let role = PodRole::ALL.into_iter().find(|known| known.label() == role);
                (format!("valkey-{number}"), role)
            });
        Wanted {
            gateway: None,
            application: APP.to_owned(),
            me: "valkey-0".to_owned(),
            roles: roles.collect(),
            services: false,
        }
    }

    fn text(changes: &[Change]) -> String {
        changes
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(", ")
    }

    #[test]
    fn only_pods_with_a_known_role_are_relabelled() {
        for (known, labels, expected) in [
            (
                "0 primary, 1 replica",
                "0 -, 1 -",
                "label valkey-1 as replica, label valkey-0 as primary",
            ),
            ("0 primary, 1 replica", "0 primary, 1 replica", ""),
            // After a failover, the old primary loses the label before the new one gets it.
            (
                "1 primary, 0 replica",
                "0 primary, 1 replica",
                "label valkey-0 as replica, label valkey-1 as primary",
            ),
            // The old primary is down. Its role is unknown, but it is not the primary.
            (
                "1 primary",
                "0 primary, 1 replica",
                "remove the role of valkey-0, label valkey-1 as primary",
            ),
            (
                "1 primary, 0 -",
                "0 primary, 1 primary",
                "remove the role of valkey-0",
            ),
            // If the primary is unknown, no label is removed.
            ("", "0 primary, 1 replica", ""),
            (
                "2 replica",
                "0 primary, 1 primary, 2 -",
                "label valkey-2 as replica",
            ),
            // This pod is known to be a replica.
            ("0 replica", "0 primary", "label valkey-0 as replica"),
            ("0 -", "0 replica", "remove the role of valkey-0"),
            // A label of another application or of an administrator.
            ("0 primary", "0 primary@other", "label valkey-0 as primary"),
            (
                "0 primary",
                "0 leader, 7 primary",
                "remove the role of valkey-7, label valkey-0 as primary",
            ),
            // Replicas with an unknown role keep their label.
            ("0 primary", "0 primary, 1 replica, 2 odd", ""),
        ] {
            let actual = Actual {
                pods: pods(labels),
                ..Actual::default()
            };
            let found = difference(&wanted(known), &actual);
            assert_eq!(text(&found.changes), expected, "{known} | {labels}");
        }
    }

    fn found(value: serde_json::Value) -> Service {
        let mut value = value;
        value["metadata"]["resourceVersion"] = serde_json::json!("7");
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn services_are_created_and_repaired_but_foreign_ones_stay_unchanged() {
        type Edit = fn(&mut serde_json::Value);
        let edits: [(&str, Edit, &str); 10] = [
            ("nothing", |_| {}, ""),
            (
                "a selector",
                |it| it["spec"]["selector"]["role"] = "x".into(),
                "repair",
            ),
            (
                "one more selector",
                |it| it["spec"]["selector"]["x"] = "y".into(),
                "repair",
            ),
            (
                "the port",
                |it| it["spec"]["ports"][0]["port"] = 6380.into(),
                "repair",
            ),
            (
                "the target",
                |it| it["spec"]["ports"][0]["targetPort"] = "web".into(),
                "repair",
            ),
            (
                "its owner",
                |it| it["metadata"]["ownerReferences"][0]["uid"] = "u0".into(),
                "repair",
            ),
            (
                "no labels",
                |it| it["metadata"]["labels"] = serde_json::json!({}),
                "repair",
            ),
            (
                "an annotation and a type",
                |it| {
                    it["metadata"]["annotations"]["x"] = "y".into();
                    it["spec"]["type"] = "LoadBalancer".into();
                },
                "",
            ),
            (
                "with the name of Juju",
                |it| {
                    it["metadata"]["labels"]["app.kubernetes.io/managed-by"] = "juju".into();
                },
                "",
            ),
            (
                "of another Juju application",
                |it| {
                    it["metadata"]["labels"] =
                        serde_json::json!({ "app.kubernetes.io/managed-by": "juju" });
                },
                "foreign",
            ),
        ];
        let wanted = Wanted {
            services: true,
            ..wanted("0 primary")
        };
        for (name, edit, expected) in edits {
            let services = PodRole::ALL.into_iter().map(|role| {
                let mut value = service(&wanted, role, Some(&owner()));
                if role == PodRole::Primary {
                    edit(&mut value);
                }
                (role, found(value))
            });
            let actual = Actual {
                pods: pods("0 primary"),
                services: services.collect(),
            };
            let difference = difference(&wanted, &actual);
            let done = match (difference.changes.as_slice(), difference.foreign.as_slice()) {
                ([], []) => "",
                ([Change::Repair(PodRole::Primary)], []) => "repair",
                ([], [(name, manager)]) if name == "valkey-primary" && manager == "juju" => {
                    "foreign"
                }
                _ => "another result",
            };
            assert_eq!(done, expected, "{name}");
        }
        let actual = Actual {
            pods: pods("0 primary"),
            ..Actual::default()
        };
        let both = [
            Change::Create(PodRole::Primary),
            Change::Create(PodRole::Replica),
        ];
        assert_eq!(difference(&wanted, &actual).changes, both);
        let labels_only = Wanted {
            services: false,
            ..wanted
        };
        assert_eq!(difference(&labels_only, &actual), Difference::default());
    }

    #[test]
    fn a_patch_removes_extra_selectors_and_keeps_other_owners() {
        let mut value = service(&wanted(""), PodRole::Primary, None);
        value["spec"]["selector"]["x"] = "y".into();
        value["metadata"]["ownerReferences"] = serde_json::json!([
            {"apiVersion": "v1", "kind": "ConfigMap", "name": "other", "uid": "o"},
            {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": APP, "uid": "before"},
        ]);
        let patch = service_patch(&wanted(""), PodRole::Primary, Some(&owner()), &found(value));
        assert_eq!(patch["spec"]["selector"]["x"], serde_json::Value::Null);
        assert_eq!(patch["metadata"]["resourceVersion"], "7");
        let owners: Vec<&str> = patch["metadata"]["ownerReferences"]
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|owner| owner["uid"].as_str())
            .collect();
        assert_eq!(owners, ["o", "u1"]);
    }

    fn apply(pods: &mut [Pod], change: &Change) {
        let Change::Label { pod, role, .. } = change else {
            return;
        };
        let pod = pods.iter_mut().find(|it| it.metadata.name == *pod).unwrap();
        pod.metadata.labels.remove(ROLE_LABEL);
        if let Some(role) = role {
            pod.metadata
                .labels
                .insert(ROLE_LABEL.to_owned(), role.label().to_owned());
            pod.metadata
                .labels
                .insert(APPLICATION_LABEL.to_owned(), APP.to_owned());
        }
    }

    fn primaries(pods: &[Pod]) -> usize {
        pods.iter()
            .filter(|pod| pod.role() == Some("primary"))
            .count()
    }

    proptest! {
        /// Starting from any labels, no change increases the number of primaries above one. At the end exactly the
        /// desired pod is labelled as the primary, and nothing is left to do.
        #[test]
        fn any_labels_converge_to_one_primary(
            labels in prop::collection::vec(0_usize..4, 1..6),
            known in prop::collection::vec(0_usize..4, 1..6),
        ) {
            let names = ["-", "primary", "replica", "odd"];
            let text = labels.iter().enumerate().map(|(at, it)| format!("{at} {}", names[*it]));
            let mut pods = pods(&text.collect::<Vec<_>>().join(", "));
            let mut has_primary = false;
            let mut roles = BTreeMap::new();
            for (at, kind) in known.iter().enumerate() {
                let role = match kind {
                    0 => continue,
                    1 if has_primary => None,
                    1 => { has_primary = true; Some(PodRole::Primary) }
                    2 => Some(PodRole::Replica),
                    _ => None,
                };
                roles.insert(format!("valkey-{at}"), role);
            }
            let wanted = Wanted { roles, ..wanted("") };
            let actual = Actual { pods: pods.clone(), ..Actual::default() };
            for change in difference(&wanted, &actual).changes {
                let before = primaries(&pods);
                apply(&mut pods, &change);
                prop_assert!(primaries(&pods) <= before.max(1));
            }
            let there = wanted.primary().is_some_and(|it| pods.iter().any(|pod| pod.metadata.name == it));
            if there {
                prop_assert_eq!(primaries(&pods), 1);
            }
            let actual = Actual { pods, ..Actual::default() };
            prop_assert_eq!(difference(&wanted, &actual), Difference::default());
        }
    }
}
