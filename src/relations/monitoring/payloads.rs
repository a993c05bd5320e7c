//! What the databags for monitoring contain. The same input gives the same text, because every change runs hooks on the
//! other side.

use std::{collections::BTreeMap, io::Write as _};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use lzma_rust2::{XzOptions, XzWriter};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::unit::context::Context;
use planner::peer_data::Databag;
use valkey::{Endpoint, credentials::hexadecimal};

/// Name of the charm in `metadata.yaml`.
const CHARM: &str = "valkey";

const RULES: [&str; 2] = [
    include_str!("../../../monitoring/alerts.yaml"),
    include_str!("../../../monitoring/host-alerts.yaml"),
];

const DASHBOARD: &str = include_str!("../../../monitoring/dashboard.json");

/// Where a unit is in Juju.
pub(super) struct Topology<'a> {
    model: &'a str,
    uuid: &'a str,
    application: &'a str,
    unit: &'a str,
}

impl<'a> Topology<'a> {
    pub(super) fn of(ctx: &'a Context) -> Self {
        Self {
            model: &ctx.env.model_name,
            uuid: &ctx.env.model_uuid,
            application: &ctx.juju.application,
            unit: ctx.juju.me.as_str(),
        }
    }

    /// Returns a unit's databag for `cos_agent`.
    pub(super) fn for_agent(&self, target: &Endpoint) -> anyhow::Result<Databag> {
        let mut job = job(&target.to_string());
        job["job_name"] = format!(
            "{}_default_{}",
            self.application,
            digest(&job.to_string(), 4)
        )
        .into();
        let config = json!({
            "metrics_alert_rules": self.rules()?,
            "log_alert_rules": {"groups": []},
            "dashboards": [dashboard()?],
            "metrics_scrape_jobs": [job],
            "log_slots": [],
            "subordinate": null,
            "tracing_protocols": null,
        });
        Ok(map([("config", config)]))
    }

    /// Returns a unit's databag for `prometheus_scrape`.
    pub(super) fn scrape_target(&self, target: &Endpoint) -> Databag {
        let name = target.address().map_or(target.host(), |_| "");
        map([
            ("prometheus_scrape_unit_address", target.host()),
            ("prometheus_scrape_unit_fqdn", name),
            ("prometheus_scrape_unit_name", self.unit),
        ])
    }

    /// Returns the application's databag for `prometheus_scrape`.
    pub(super) fn for_prometheus(&self, port: u16) -> anyhow::Result<Databag> {
        Ok(map([
            ("scrape_metadata", self.metadata()),
            ("scrape_jobs", json!([job(&format!("*:{port}"))])),
            ("alert_rules", self.rules()?),
        ]))
    }

    /// Returns the application's databag for `grafana_dashboard`.
    pub(super) fn for_grafana(&self) -> anyhow::Result<Databag> {
        let template = json!({
            "charm": CHARM,
            "content": dashboard()?,
            "juju_topology": self.place(),
            "inject_dropdowns": true,
            "dashboard_alt_uid": digest(CHARM, 8),
        });
        // Grafana's charm loads the dashboard again when this changes.
        let mut uuid = digest(DASHBOARD, 16);
        for place in [8, 13, 18, 23] {
            uuid.insert(place, '-');
        }
        Ok(map([(
            "dashboards",
            json!({"templates": {"file:valkey": template}, "uuid": uuid}),
        )]))
    }

    /// Returns the application's databag for `loki_push_api`. All alerts come from metrics.
    pub(super) fn for_loki(&self) -> Databag {
        map([("metadata", self.metadata()), ("alert_rules", json!({}))])
    }

    /// Returns the labels of this unit's log lines.
    pub(super) fn log_labels(&self) -> BTreeMap<String, String> {
        map([
            ("product", "Juju"),
            ("charm", CHARM),
            ("juju_model", self.model),
            ("juju_model_uuid", self.uuid),
            ("juju_application", self.application),
            ("juju_unit", self.unit),
            ("job", &format!("juju_{}", self.identifier())),
        ])
    }

    /// Returns a name for the application that no other one has, in any model.
    fn identifier(&self) -> String {
        format!("{}_{:.8}_{}", self.model, self.uuid, self.application)
    }

    fn place(&self) -> Value {
        json!({"model": self.model, "model_uuid": self.uuid, "application": self.application, "unit": self.unit})
    }

    fn metadata(&self) -> Value {
        let mut metadata = self.place();
        metadata["charm_name"] = CHARM.into();
        metadata
    }

    /// Returns the alert rules. The other side restricts their expressions to the labels that they get here.
    fn rules(&self) -> anyhow::Result<Value> {
        let mut groups = Vec::new();
        for file in RULES {
            let file: BTreeMap<String, Vec<Value>> = serde_yaml::from_str(file)?;
            groups.extend(file.into_values().flatten());
        }
        for group in &mut groups {
            let name = group["name"].as_str().unwrap_or_default();
            group["name"] = format!("{}_{name}_rules", self.identifier())
                .replace('-', "_")
                .into();
            for rule in group["rules"].as_array_mut().into_iter().flatten() {
                let labels = &mut rule["labels"];
                labels["juju_model"] = self.model.into();
                labels["juju_model_uuid"] = self.uuid.into();
                labels["juju_application"] = self.application.into();
                labels["juju_charm"] = CHARM.into();
            }
        }
        Ok(json!({ "groups": groups }))
    }
}

/// Returns the first error that the other application reports in its databag.
pub(super) fn complaint(bag: &Databag) -> Option<String> {
    let event: Value = serde_json::from_str(bag.get("event")?).ok()?;
    let places = [
        &event["errors"],
        &event["errors"][0]["error"],
        &event["scrape_job_errors"],
    ];
    let mut texts = places.into_iter().filter_map(Value::as_str);
    texts.find(|text| !text.is_empty()).map(str::to_owned)
}

fn job(target: &str) -> Value {
    json!({"metrics_path": "/metrics", "static_configs": [{"targets": [target]}]})
}

/// Returns the dashboard as base64 of xz.
fn dashboard() -> anyhow::Result<String> {
    let mut dashboard: Value = serde_json::from_str(DASHBOARD)?;
    // Grafana's charm adds variables of the same names.
    dashboard["templating"]["list"] = json!([]);
    let mut packed = XzWriter::new(Vec::new(), XzOptions::with_preset(0))?;
    packed.write_all(&serde_json::to_vec(&dashboard)?)?;
    Ok(BASE64_STANDARD.encode(packed.finish()?))
}

/// Returns the first bytes of a text's hash in hexadecimal digits.
fn digest(text: &str, bytes: usize) -> String {
    hexadecimal(&Sha256::digest(text)[..bytes])
}

fn map<const N: usize>(pairs: [(&str, impl ToString); N]) -> BTreeMap<String, String> {
    pairs
        .map(|(key, value)| (key.to_owned(), value.to_string()))
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_prometheus_and_of_grafana_are_understood() {
        for (event, expected) in [
            (r#"{"errors": "rule"}"#, Some("rule")),
            (r#"{"errors": "", "scrape_job_errors": "job"}"#, Some("job")),
            (
                r#"{"errors": [{"dashboard_id": "a", "error": "panel"}]}"#,
                Some("panel"),
            ),
            (r#"{"errors": [], "valid": true}"#, None),
            ("[", None),
        ] {
            assert_eq!(
                complaint(&map([("event", event)])).as_deref(),
                expected,
                "{event}"
            );
        }
    }
}
