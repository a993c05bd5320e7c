//! Makes Pebble send the output of its services to Loki.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Client, PebbleError};

/// Label of the layer, and start of the names of its targets. An image can have targets of its own.
const LABEL: &str = "valkey-operator-logs";

/// The section of a plan or layer with the targets.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Section {
    log_targets: BTreeMap<String, Target>,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Target {
    r#override: String,
    r#type: String,
    location: String,
    services: Vec<String>,
    labels: BTreeMap<String, String>,
}

impl Client {
    /// Sends the output of all services to these `urls`, each of which has a name, and stops sending it to those of
    /// earlier calls. This starts and stops no service.
    ///
    /// # Errors
    ///
    /// [`PebbleError`] if Pebble does not answer or refuses a target.
    pub async fn forward_logs(
        &self,
        urls: &BTreeMap<String, String>,
        labels: &BTreeMap<String, String>,
    ) -> Result<(), PebbleError> {
        let plan: Section =
            serde_yaml::from_str(&self.plan().await?).map_err(|error| PebbleError::Shape {
                what: "read Pebble's plan",
                source: serde::de::Error::custom(error),
            })?;
        let mut log_targets = plan.log_targets.clone();
        log_targets.retain(|name, _| name.starts_with(LABEL));
        // A target cannot be deleted from a plan.
        for target in log_targets.values_mut() {
            target.services.clear();
        }
        for (name, url) in urls {
            let target = Target {
                r#override: "replace".to_owned(),
                r#type: "loki".to_owned(),
                location: url.clone(),
                services: vec!["all".to_owned()],
                labels: labels.clone(),
            };
            log_targets.insert(format!("{LABEL}-{name}"), target);
        }
        log_targets.retain(|name, target| plan.log_targets.get(name) != Some(target));
        if log_targets.is_empty() {
            return Ok(());
        }
        self.add_to_plan(LABEL, &Section { log_targets }).await
    }
}
