//! The relations for monitoring: `cos-agent`, `metrics-endpoint`, `grafana-dashboard` and `logging`.
//!
//! They get the address of the metrics, and the rules and the dashboard of the directory `monitoring`. Without them,
//! this calls no hook tool.

mod payloads;

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use tracing::warn;

use crate::{
    settings::listener,
    unit::{
        context::{AGENT, Context, METRICS, shown},
        note::Note,
    },
};
use planner::peer_data::{Databag, changed_keys};
use valkey::Endpoint;
use workload::Workload;

use self::payloads::Topology;

const DASHBOARD: &str = "grafana-dashboard";
const LOGGING: &str = "logging";

/// Brings all relations for monitoring up to date.
///
/// # Errors
///
/// When the leadership was lost. Everything else is shown in the status, and a later hook tries again.
pub async fn reconcile(ctx: &Context) -> anyhow::Result<Option<Note>> {
    let mut first = None;
    for endpoint in [AGENT, METRICS, DASHBOARD, LOGGING] {
        match publish_endpoint(ctx, endpoint).await {
            Ok(()) => {}
            Err(error) if ctx.tools.was_deposed() => return Err(error),
            Err(error) => {
                warn!(
                    endpoint,
                    error = format!("{error:#}"),
                    "Monitoring is incomplete"
                );
                first.get_or_insert(shown(&format!("endpoint {endpoint}: {error:#}")));
            }
        }
    }
    Ok(first.map(|text| Note::problem(text).until_solved()))
}

async fn publish_endpoint(ctx: &Context, endpoint: &str) -> anyhow::Result<()> {
    let relations = match ctx.juju.is_related(endpoint) {
        None => return Ok(()),
        Some(false) => Vec::new(),
        Some(true) => ctx.tools.relation_ids(endpoint).await?,
    };
    // Trouble with one relation does not affect the others.
    let mut result = Ok(());
    for relation in &relations {
        result = result.and(Box::pin(publish(ctx, endpoint, relation)).await);
    }
    if endpoint == LOGGING {
        result = result.and(Box::pin(forward_logs(ctx, &relations)).await);
    }
    result
}

/// Writes the databags of one relation, and fails if the other side rejects them.
async fn publish(ctx: &Context, endpoint: &str, relation: &str) -> anyhow::Result<()> {
    let (tools, topology) = (&ctx.tools, Topology::of(ctx));
    let target = async || {
        let (host, port) = listener(ctx).await.context("this unit serves no metrics")?;
        anyhow::Ok(Endpoint::new(host, port)?)
    };
    let of_unit = match endpoint {
        AGENT => topology.for_agent(&target().await?)?,
        METRICS => topology.scrape_target(&target().await?),
        _ => Databag::new(),
    };
    if !of_unit.is_empty() {
        let known = tools.relation_get(relation, &ctx.env.unit).await?;
        tools
            .relation_set(relation, &changed_keys(&known, &of_unit))
            .await?;
    }
    if !ctx.juju.leads_still() {
        return Ok(());
    }
    let of_application = match endpoint {
        METRICS => topology.for_prometheus(target().await?.port())?,
        DASHBOARD => topology.for_grafana()?,
        LOGGING => topology.for_loki(),
        _ => return Ok(()),
    };
    let known = tools
        .relation_get_app(relation, &ctx.juju.application)
        .await?;
    tools
        .relation_set_app(relation, &changed_keys(&known, &of_application))
        .await?;
    let other = tools.relation_list_app(relation).await?;
    match payloads::complaint(&tools.relation_get_app(relation, &other).await?) {
        Some(complaint) => bail!("{other} reports: {complaint}"),
        None => Ok(()),
    }
}

/// Makes Pebble send the logs of server and Sentinel to the units of these relations, and to no others.
async fn forward_logs(ctx: &Context, relations: &[String]) -> anyhow::Result<()> {
    let pebble = match &ctx.workload {
        Some(Workload::Pebble(pebble)) => pebble.client(),
        Some(_) if !relations.is_empty() => bail!("works only on Kubernetes; use {AGENT}"),
        _ => return Ok(()),
    };
    let mut urls = BTreeMap::new();
    let mut invalid = Vec::new();
    for relation in relations {
        for unit in ctx.tools.relation_list(relation).await? {
            let bag = ctx.tools.relation_get(relation, &unit).await?;
            let Some(text) = bag.get("endpoint") else {
                continue;
            };
            match push_url(text) {
                Some(url) => drop(urls.insert(unit.to_string(), url)),
                None => invalid.push(unit.to_string()),
            }
        }
    }
    let forwarded = pebble
        .forward_logs(&urls, &Topology::of(ctx).log_labels())
        .await;
    // A container that is down forwards nothing, and has an empty plan when it starts.
    if !matches!(
        forwarded,
        Err(workload::pebble::PebbleError::Unreachable { .. })
    ) {
        forwarded?;
    }
    ensure!(
        invalid.is_empty(),
        "expected an HTTP URL in `endpoint` of {}",
        invalid.join(", ")
    );
    Ok(())
}

/// Returns the URL in the value that a unit of Loki publishes, if it is one for HTTP.
fn push_url(text: &str) -> Option<String> {
    let value: Value = serde_json::from_str(text).ok()?;
    let url: hyper::Uri = value["url"].as_str()?.parse().ok()?;
    matches!(url.scheme_str()?, "http" | "https").then(|| url.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_go_only_to_urls_for_http() {
        let url = "https://loki:3100/loki/api/v1/push";
        assert_eq!(push_url(&format!(r#"{{"url": "{url}"}}"#)).unwrap(), url);
        for text in [
            url,
            "[]",
            r#"{"url": 1}"#,
            r#"{"url": "ftp://a/b"}"#,
            r#"{"url": "http://a/\nb: c"}"#,
        ] {
            assert_eq!(push_url(text), None, "{text}");
        }
    }
}
