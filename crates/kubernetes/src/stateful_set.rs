//! The application's `StatefulSet` and its pods, as far as a rolling update depends on them.

use std::{collections::BTreeMap, time::Duration};

use serde::Deserialize;
use serde_json::json;

use crate::{
    ApiError, Session,
    budget::MEMBER_LABEL,
    objects::{List, Metadata, Owner, Pod},
    session::segment,
};

/// Beginning of the names of the charm's annotations. Juju patches the object, so they outlast a refresh.
const PREFIX: &str = "valkey-operator/";

/// The label in which Kubernetes records the template of a pod.
const REVISION_LABEL: &str = "controller-revision-hash";

/// The `StatefulSet` of an application.
#[derive(Debug, Clone)]
pub struct StatefulSet {
    /// Number of pods that should exist.
    pub units: u32,
    /// Pods with a lower number keep their template.
    pub partition: u32,
    /// Name of the newest template; `None` until Kubernetes has looked at the latest change.
    pub revision: Option<String>,
    /// The pods that exist, by number.
    pub pods: BTreeMap<u32, SetPod>,
    pub(crate) metadata: Metadata,
    /// Version of the cluster's state when this was read.
    read_at: String,
}

/// A pod of a [`StatefulSet`].
#[derive(Debug, Clone)]
pub struct SetPod(pub(crate) Metadata);

impl SetPod {
    /// Returns whether it was made from the template with this name.
    #[must_use]
    pub fn is_of(&self, revision: &str) -> bool {
        self.0
            .labels
            .get(REVISION_LABEL)
            .is_some_and(|it| it == revision)
    }

    /// Returns whether it is being deleted.
    #[must_use]
    pub const fn is_ending(&self) -> bool {
        self.0.deletion_timestamp.is_some()
    }

    /// Returns whether a Service leads to it.
    #[must_use]
    pub fn has_role(&self) -> bool {
        self.0.labels.contains_key(crate::objects::ROLE_LABEL)
    }

    /// Returns whether the disruption budget counts it.
    #[must_use]
    pub fn is_counted(&self) -> bool {
        self.0.labels.contains_key(MEMBER_LABEL)
    }
}

impl StatefulSet {
    /// Returns one of the charm's annotations.
    #[must_use]
    pub fn note(&self, name: &str) -> Option<&str> {
        let found = self.metadata.annotations.get(&format!("{PREFIX}{name}"));
        found.map(String::as_str)
    }

    pub(crate) fn as_owner(&self) -> Owner {
        Owner {
            api_version: "apps/v1".to_owned(),
            kind: "StatefulSet".to_owned(),
            name: self.metadata.name.clone(),
            uid: self.metadata.uid.clone(),
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Object {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    replicas: u32,
    update_strategy: Strategy,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Strategy {
    rolling_update: RollingUpdate,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RollingUpdate {
    partition: u32,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    observed_generation: u64,
    update_revision: Option<String>,
}

fn named(application: &str) -> Result<String, ApiError> {
    let name = segment(application)?;
    Ok(format!("statefulsets?fieldSelector=metadata.name%3D{name}"))
}

#[allow(
    clippy::missing_errors_doc,
    reason = "each request can fail with any `ApiError`"
)]
impl Session {
    /// Reads the `StatefulSet` of an application and then its pods; `None` if it is gone or being deleted.
    pub async fn stateful_set(
        &mut self,
        application: &str,
    ) -> Result<Option<StatefulSet>, ApiError> {
        let List::<Object> { metadata, items } = self
            .get("read the StatefulSet", &named(application)?)
            .await?;
        let mut alive = items.into_iter();
        let Some(found) = alive.find(|it| it.metadata.deletion_timestamp.is_none()) else {
            return Ok(None);
        };
        let selected = format!("pods?labelSelector=app.kubernetes.io/name%3D{application}");
        let pods: List<Pod> = self.get("list the pods", &selected).await?;
        let numbered = pods.items.into_iter().filter_map(|pod| {
            let number = pod
                .metadata
                .name
                .strip_prefix(application)?
                .strip_prefix('-')?;
            Some((number.parse().ok()?, SetPod(pod.metadata)))
        });
        let is_observed = found.status.observed_generation >= found.metadata.generation;
        Ok(Some(StatefulSet {
            units: found.spec.replicas,
            partition: found.spec.update_strategy.rolling_update.partition,
            revision: found.status.update_revision.filter(|_| is_observed),
            pods: numbered.collect(),
            metadata: found.metadata,
            read_at: metadata.resource_version,
        }))
    }

    /// Sets the partition, and sets or removes annotations of the charm, unless all is as wanted.
    ///
    /// The API server refuses it if the object has changed since it was read.
    pub async fn steer(
        &mut self,
        set: &StatefulSet,
        partition: u32,
        notes: &[(&str, Option<String>)],
    ) -> Result<(), ApiError> {
        let changed = notes
            .iter()
            .filter(|(name, value)| set.note(name) != value.as_deref());
        let annotations: BTreeMap<_, _> = changed
            .map(|(name, value)| (format!("{PREFIX}{name}"), value))
            .collect();
        if annotations.is_empty() && partition == set.partition {
            return Ok(());
        }
        let patch = json!({
            "metadata": { "resourceVersion": set.metadata.resource_version, "annotations": annotations },
            "spec": { "updateStrategy": { "rollingUpdate": { "partition": partition } } },
        });
        self.patch("statefulsets", &set.metadata.name, &patch).await
    }

    /// Returns when the `StatefulSet` has changed since it was read, or after `limit`.
    pub async fn await_change(
        mut self,
        set: &StatefulSet,
        limit: Duration,
    ) -> Result<(), ApiError> {
        let (named, since) = (named(&set.metadata.name)?, segment(&set.read_at)?);
        let path = format!("{named}&watch=1&resourceVersion={since}");
        let watched = tokio::time::timeout(limit, self.watch(&path)).await;
        watched.unwrap_or(Ok(()))
    }
}
