//! Authorities of other applications, through the relation `certificate-transfer`.
//!
//! While there are any, the servers refuse a client that shows a certificate from an unknown authority. Sentinels do not
//! check certificates, so a change never restarts them.

use std::{collections::BTreeSet, path::PathBuf};

use serde_json::Value;

use crate::unit::{
    context::{Context, PRIVATE},
    limits::CLIENT_AUTHORITIES_MAX,
    note::Note,
};
use planner::peer_data::Databag;
use workload::{Backend as _, Workload};

use super::{certificate::certificates_in, note, peer_tls};

/// The endpoint in the charm's metadata.
const ENDPOINT: &str = "certificate-transfer";

/// The file with the authorities by which the server checks its clients.
pub struct File {
    /// Its absolute path.
    pub path: PathBuf,
    /// Whether the server has to read it again.
    pub changed: bool,
}

/// Writes the authorities of related applications to a file, together with the application's own. Returns `None` if
/// there are none.
///
/// # Errors
///
/// When a hook tool fails, or the file cannot be written.
pub async fn write_file(
    ctx: &Context,
    workload: &Workload,
    notes: &mut Vec<Note>,
) -> anyhow::Result<Option<File>> {
    let received = received(ctx).await?;
    if received.is_empty() {
        return Ok(None);
    }
    if received.len() > CLIENT_AUTHORITIES_MAX {
        notes.push(note(&format!(
            "only {CLIENT_AUTHORITIES_MAX} of the {} authorities from {ENDPOINT} are trusted",
            received.len()
        )));
    }
    let mut new = match peer_tls::settings(ctx, workload.layout()) {
        Some(peers) => peer_tls::text(workload, &peers.authorities).await,
        None => peer_tls::trusted(ctx).unwrap_or_default(),
    };
    new.extend(received.into_iter().take(CLIENT_AUTHORITIES_MAX));
    let path = workload.layout().client_authorities();
    let changed = peer_tls::text(workload, &path).await != new;
    if changed {
        workload.write(&path, new.as_bytes(), PRIVATE).await?;
    }
    Ok(Some(File { path, changed }))
}

/// Returns the certificates from all related applications. The leader also tells them which format the charm prefers.
async fn received(ctx: &Context) -> anyhow::Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    if ctx.juju.is_related(ENDPOINT) == Some(false) {
        return Ok(found);
    }
    for relation in ctx.tools.relation_ids(ENDPOINT).await? {
        match of_relation(ctx, &relation).await {
            Ok(certificates) => found.extend(certificates),
            // The relation ends.
            Err(error) if error.not_found() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(found)
}

async fn of_relation(
    ctx: &Context,
    relation: &str,
) -> Result<Vec<String>, juju::hook_tools::ToolError> {
    // The application's databag stays readable while the relation is being removed.
    let units = ctx.tools.relation_list(relation).await?;
    if units.is_empty() {
        return Ok(Vec::new());
    }
    let application = ctx.tools.relation_list_app(relation).await?;
    let bag = ctx.tools.relation_get_app(relation, &application).await?;
    // What the units wrote before stays in their databags, even if it is no longer true.
    if let Some(list) = bag.get("certificates") {
        return Ok(decode(list));
    }
    if ctx.juju.leads_still() {
        let version = Databag::from([("version".to_owned(), "1".to_owned())]);
        ctx.tools.relation_set_app(relation, &version).await?;
    }
    let mut found = Vec::new();
    for unit in &units {
        let bag = ctx.tools.relation_get(relation, unit).await?;
        let values = ["ca", "chain"].into_iter().filter_map(|key| bag.get(key));
        found.extend(values.flat_map(|value| decode(value)));
    }
    Ok(found)
}

/// Returns the certificates in a value of a databag. Depending on their library, providers write plain PEM, a JSON string
/// or a JSON list.
fn decode(value: &str) -> Vec<String> {
    match serde_json::from_str(value) {
        Ok(Value::String(text)) => certificates_in(&text),
        Ok(Value::Array(list)) => {
            let texts = list.iter().filter_map(Value::as_str);
            texts.flat_map(certificates_in).collect()
        }
        _ => certificates_in(value),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::tls::certificate::Authority;

    #[test]
    fn only_certificates_reach_the_server_whatever_their_notation() {
        let now = jiff::Timestamp::from_second(1_800_000_000).unwrap();
        let Authority { certificate, key } = Authority::create("a", None, now).unwrap();
        let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
        for value in [
            certificate.trim().to_owned(),
            certificate.replace('\n', "\r\n"),
            format!("{key}{certificate}"),
            json!(certificate).to_string(),
            json!([7, damaged, certificate]).to_string(),
        ] {
            assert_eq!(decode(&value), [certificate.as_str()], "{value}");
        }
        for value in ["", "[]", "null", "{", damaged] {
            assert!(decode(value).is_empty(), "{value}");
        }
    }
}
