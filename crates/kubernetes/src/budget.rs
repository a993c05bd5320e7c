//! The disruption budget, which lets a drain evict one member at a time.
//!
//! A new pod is ready before its charm has run. The budget therefore counts only pods with a label, which each pod
//! gives itself once it could take over. A pod without it can always be evicted, so the budget of a charm that has been
//! replaced ends with the pods of that charm.

use std::collections::BTreeMap;

use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    ApiError, Session, SetPod, StatefulSet,
    objects::{APPLICATION_LABEL, List, MANAGER, MANAGER_LABEL, Metadata},
};

/// The label of pods that have been members since they started. Its value is the name of the application.
pub(crate) const MEMBER_LABEL: &str = "valkey-operator/member-of";

const KIND: &str = "poddisruptionbudgets";

/// A disruption budget.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Budget {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

/// The budgets that concern an application.
#[derive(Debug, Clone)]
pub struct Budgets {
    /// The charm's own.
    pub own: Option<Budget>,
    /// Name of somebody else's budget for the same pods. Kubernetes never evicts a pod that has two.
    pub foreign: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    min_available: Value,
    selector: Option<Selector>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Selector {
    match_labels: BTreeMap<String, String>,
    match_expressions: Vec<Expression>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
struct Expression {
    key: String,
    operator: String,
    values: Vec<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    observed_generation: u64,
    current_healthy: u32,
    conditions: Vec<Condition>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Condition {
    r#type: String,
    status: String,
    last_transition_time: String,
}

impl Selector {
    fn of(application: &str) -> Self {
        Self {
            match_labels: [(MEMBER_LABEL.to_owned(), application.to_owned())].into(),
            match_expressions: Vec::new(),
        }
    }

    fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        let holds = |it: &Expression| {
            let value = labels.get(&it.key);
            let is_listed = value.is_some_and(|value| it.values.contains(value));
            match it.operator.as_str() {
                "In" => is_listed,
                "NotIn" => !is_listed,
                "Exists" => value.is_some(),
                _ => value.is_none(),
            }
        };
        let mut wanted = self.match_labels.iter();
        wanted.all(|(name, value)| labels.get(name) == Some(value))
            && self.match_expressions.iter().all(holds)
    }
}

impl Budget {
    /// Returns the number of pods that have to stay; `None` if somebody has made it something else.
    #[must_use]
    pub fn min_available(&self) -> Option<u32> {
        self.spec.min_available.as_u64()?.try_into().ok()
    }

    /// Returns the number of counted pods that are ready.
    #[must_use]
    pub const fn healthy(&self) -> u32 {
        self.status.current_healthy
    }

    /// Returns since when no pod may be evicted, in the notation of RFC 3339.
    #[must_use]
    pub fn blocked_since(&self) -> Option<&str> {
        let mut conditions = self.status.conditions.iter();
        let allowed = conditions.find(|it| it.r#type == "DisruptionAllowed")?;
        let is_observed = self.status.observed_generation >= self.metadata.generation;
        (is_observed && allowed.status == "False").then_some(&allowed.last_transition_time)
    }
}

fn name_of(set: &StatefulSet) -> String {
    format!("{}-members", set.metadata.name)
}

#[allow(
    clippy::missing_errors_doc,
    reason = "each request can fail with any `ApiError`"
)]
impl Session {
    /// Reads the budgets for the pods of a `StatefulSet`.
    pub async fn budgets(&mut self, set: &StatefulSet) -> Result<Budgets, ApiError> {
        let all: List<Budget> = self.get("list the disruption budgets", KIND).await?;
        let name = name_of(set);
        let (own, others): (Vec<_>, Vec<_>) = all.items.into_iter().partition(|it| {
            it.metadata.name == name && it.metadata.labels.contains_key(APPLICATION_LABEL)
        });
        let foreign = others.into_iter().find(|it| {
            let mut pods = set.pods.values();
            let selector = it.spec.selector.as_ref();
            it.metadata.name == name
                || pods.any(|pod| selector.is_some_and(|it| it.selects(&pod.0.labels)))
        });
        Ok(Budgets {
            own: own.into_iter().next(),
            foreign: foreign.map(|it| it.metadata.name),
        })
    }

    /// Creates or corrects the charm's budget, unless it is as wanted. Deletes it if `min_available` is `None`.
    pub async fn keep_budget(
        &mut self,
        set: &StatefulSet,
        found: Option<&Budget>,
        min_available: Option<u32>,
    ) -> Result<(), ApiError> {
        let (application, name) = (&set.metadata.name, name_of(set));
        let Some(min_available) = min_available else {
            if found.is_some() {
                let (what, path) = (
                    format!("delete the budget {name}"),
                    format!("{KIND}/{name}"),
                );
                self.call(what, Method::DELETE, &path, None).await?;
            }
            return Ok(());
        };
        let selector = Selector::of(application);
        // A pod that is not ready may only have an agent in trouble, so it is protected like the others.
        let unready = if min_available == 0 {
            "AlwaysAllow"
        } else {
            "IfHealthyBudget"
        };
        let mut budget = json!({
            "metadata": {
                "name": name,
                "labels": { MANAGER_LABEL: MANAGER, APPLICATION_LABEL: application },
                "ownerReferences": [set.as_owner()],
            },
            "spec": {
                "minAvailable": min_available,
                "selector": { "matchLabels": selector.match_labels },
                "unhealthyPodEvictionPolicy": unready,
            },
        });
        let (method, path) = match found {
            None => (Method::POST, KIND.to_owned()),
            Some(found)
                if found.min_available() == Some(min_available)
                    && found.spec.selector == Some(selector) =>
            {
                return Ok(());
            }
            Some(found) => {
                budget["metadata"]["resourceVersion"] = json!(found.metadata.resource_version);
                (Method::PUT, format!("{KIND}/{name}"))
            }
        };
        let (what, path) = (
            format!("write the budget {name}"),
            format!("{path}?fieldManager={MANAGER}"),
        );
        let body = Some(("application/json", &budget));
        self.call(what, method, &path, body).await.map(drop)
    }

    /// Makes the budget count a pod, unless another one has taken its name since it was read.
    pub async fn count(&mut self, set: &StatefulSet, pod: &SetPod) -> Result<(), ApiError> {
        let labels = json!({ MEMBER_LABEL: set.metadata.name });
        let patch =
            json!({ "metadata": { "resourceVersion": pod.0.resource_version, "labels": labels } });
        self.patch("pods", &pod.0.name, &patch).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_work_as_in_kubernetes() {
        let labels = [("app".to_owned(), "valkey".to_owned())].into();
        let expression = |key: &str, operator: &str, value: &str| json!({ "matchExpressions": [{ "key": key, "operator": operator, "values": [value] }] });
        for (selector, expected) in [
            (json!({}), true),
            (json!({ "matchLabels": { "app": "valkey" } }), true),
            (
                json!({ "matchLabels": { "app": "valkey", "role": "primary" } }),
                false,
            ),
            (expression("app", "In", "valkey"), true),
            (expression("app", "In", "other"), false),
            (expression("role", "NotIn", "primary"), true),
            (expression("role", "Exists", ""), false),
            (expression("app", "DoesNotExist", ""), false),
        ] {
            let parsed: Selector = serde_json::from_value(selector.clone()).unwrap();
            assert_eq!(parsed.selects(&labels), expected, "{selector}");
        }
    }
}
