//! The Kubernetes objects that the charm reads and writes, with only the necessary fields.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Wanted;
use crate::limits::{SERVER_PORT, SERVER_TLS_PORT};

/// Label with the name of the application on its pods and Services.
pub const APPLICATION_LABEL: &str = "application-name";

/// Label with the role of a pod.
pub const ROLE_LABEL: &str = "role";

/// Kubernetes' recommended label for the manager of an object.
pub const MANAGER_LABEL: &str = "app.kubernetes.io/managed-by";

/// Name of the charm as a manager. Kubernetes records it for every field that the charm writes.
pub const MANAGER: &str = "valkey-operator";

/// Role of a pod, which Services use in their selector.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PodRole {
    /// Accepts reads and writes.
    Primary,
    /// Accepts reads.
    Replica,
}

impl PodRole {
    /// Both roles.
    pub const ALL: [Self; 2] = [Self::Primary, Self::Replica];

    /// Returns the value of the label.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Replica => "replica",
        }
    }

    /// Returns the name of an application's Service for this role.
    #[must_use]
    pub fn service(self, application: &str) -> String {
        match self {
            Self::Primary => format!("{application}-primary"),
            Self::Replica => format!("{application}-replicas"),
        }
    }
}

/// Metadata of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Metadata {
    /// Name of the object.
    pub name: String,
    /// Version of the object, which changes with every write.
    pub resource_version: String,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Annotations.
    pub annotations: BTreeMap<String, String>,
    /// Unique id of the object.
    pub uid: String,
    /// Rises with each change of the specification.
    pub generation: u64,
    /// Owners. Kubernetes deletes the object with them.
    pub owner_references: Vec<Owner>,
    /// When the object will be deleted, if its deletion has been requested.
    pub deletion_timestamp: Option<String>,
}

/// Reference to the owner of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Owner {
    /// API group and version of the owner.
    pub api_version: String,
    /// Kind of the owner.
    pub kind: String,
    /// Name of the owner.
    pub name: String,
    /// Unique id of the owner. An object that is created again with the same name has another id.
    pub uid: String,
}

/// A pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Pod {
    /// Metadata.
    pub metadata: Metadata,
    /// Specification.
    pub spec: PodSpec,
}

/// Specification of a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodSpec {
    /// Its node, once it has one.
    pub node_name: Option<String>,
    /// Its containers.
    pub containers: Vec<Container>,
}

/// A container of a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Container {
    /// Its name.
    pub name: String,
    /// Its image.
    pub image: String,
}

impl Pod {
    /// Returns the value of the role label.
    #[must_use]
    pub fn role(&self) -> Option<&str> {
        self.metadata.labels.get(ROLE_LABEL).map(String::as_str)
    }

    /// Returns whether the pod has the label of this application.
    #[must_use]
    pub fn belongs_to(&self, application: &str) -> bool {
        self.metadata
            .labels
            .get(APPLICATION_LABEL)
            .map(String::as_str)
            == Some(application)
    }

    /// Returns the `StatefulSet` that owns the pod.
    #[must_use]
    pub fn stateful_set(&self) -> Option<&Owner> {
        self.metadata
            .owner_references
            .iter()
            .find(|owner| owner.kind == "StatefulSet")
    }
}

/// A list of objects.
#[derive(Debug, Deserialize)]
pub struct List<T> {
    /// Metadata, with the version from which changes can be watched.
    pub metadata: Metadata,
    /// The objects.
    pub items: Vec<T>,
}

/// A Service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Service {
    /// Metadata.
    pub metadata: Metadata,
    /// Specification.
    pub spec: ServiceSpec,
}

/// Specification of a Service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServiceSpec {
    /// Labels of the selected pods.
    pub selector: BTreeMap<String, String>,
    /// Ports.
    pub ports: Vec<ServicePort>,
    /// Whether it also leads to pods that are not ready.
    pub publish_not_ready_addresses: bool,
}

/// A port of a Service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServicePort {
    /// Name of the port.
    pub name: String,
    /// Protocol, for example `TCP`.
    pub protocol: String,
    /// Port number.
    pub port: u16,
    /// Number or name of the pod's port.
    pub target_port: Value,
}

impl Service {
    /// Returns the manager of the Service if it is not the charm.
    #[must_use]
    pub fn foreign(&self) -> Option<&str> {
        let manager = self.metadata.labels.get(MANAGER_LABEL)?.as_str();
        // Some versions of Juju put their own name on everything that a charm writes.
        let is_relabelled =
            manager == "juju" && self.metadata.labels.contains_key(APPLICATION_LABEL);
        (manager != MANAGER && !is_relabelled).then_some(manager)
    }

    /// Returns whether the Service selects the right pods and is deleted with the application.
    #[must_use]
    pub fn is_right(&self, wanted: &Wanted, role: PodRole, owner: Option<&Owner>) -> bool {
        let is_owned = owner.is_none_or(|owner| {
            let mut owners = self.metadata.owner_references.iter();
            owners.any(|known| known.uid == owner.uid)
        });
        is_owned
            && self.metadata.labels.contains_key(MANAGER_LABEL)
            && self.spec.publish_not_ready_addresses
            && self.spec.selector == selector(&wanted.application, role)
            && self.spec.ports == ports(wanted, role)
    }
}

/// Returns the ports of the Services. Servers refuse connections to the second one unless TLS is on.
fn ports(wanted: &Wanted, role: PodRole) -> Vec<ServicePort> {
    let gateway = wanted.gateway.filter(|_| role == PodRole::Primary);
    let gateway = gateway
        .into_iter()
        .flat_map(|it| [("gateway", it), ("gateway-tls", it.saturating_add(1))]);
    let all = [("valkey", SERVER_PORT), ("valkey-tls", SERVER_TLS_PORT)]
        .into_iter()
        .chain(gateway);
    all.map(|(name, port)| ServicePort {
        name: name.to_owned(),
        protocol: "TCP".to_owned(),
        port,
        target_port: json!(port),
    })
    .collect()
}

/// Returns the labels that the Service of a role selects.
fn selector(application: &str, role: PodRole) -> BTreeMap<String, String> {
    [(APPLICATION_LABEL, application), (ROLE_LABEL, role.label())]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
}

/// Returns the desired Service of a role.
#[must_use]
pub fn service(wanted: &Wanted, role: PodRole, owner: Option<&Owner>) -> Value {
    let application = &wanted.application;
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": role.service(application),
            "labels": { MANAGER_LABEL: MANAGER, APPLICATION_LABEL: application },
            "ownerReferences": owner.into_iter().collect::<Vec<_>>(),
        },
        "spec": {
            "selector": selector(application, role),
            "ports": ports(wanted, role),
            // A pod is also not ready while Juju's agent has trouble. Only the role decides who gets clients.
            "publishNotReadyAddresses": true,
        },
    })
}

/// Returns a merge patch that corrects a Service. Fields that the charm does not manage stay as they are.
///
/// It only applies to the version of the Service that was read, so that it does not overwrite concurrent changes.
#[must_use]
pub fn service_patch(
    wanted: &Wanted,
    role: PodRole,
    owner: Option<&Owner>,
    found: &Service,
) -> Value {
    let mut patch = service(wanted, role, owner);
    let wanted = selector(&wanted.application, role);
    for name in found
        .spec
        .selector
        .keys()
        .filter(|name| !wanted.contains_key(*name))
    {
        patch["spec"]["selector"][name] = Value::Null;
    }
    // Keep other owners.
    let mut owners: Vec<&Owner> = found.metadata.owner_references.iter().collect();
    if let Some(owner) = owner
        && owners.iter().all(|known| known.uid != owner.uid)
    {
        owners.retain(|known| known.kind != owner.kind || known.name != owner.name);
        owners.push(owner);
    }
    patch["metadata"]["ownerReferences"] = json!(owners);
    patch["metadata"]["resourceVersion"] = json!(found.metadata.resource_version);
    patch
}

/// Returns a merge patch that sets or removes the role label of a pod. Other labels stay as they are.
///
/// It only applies to the version of the pod that was read.
#[must_use]
pub fn role_patch(application: &str, role: Option<PodRole>, resource_version: &str) -> Value {
    let mut labels = json!({ ROLE_LABEL: role.map(PodRole::label) });
    if role.is_some() {
        labels[APPLICATION_LABEL] = json!(application);
    }
    json!({ "metadata": { "resourceVersion": resource_version, "labels": labels } })
}
