//! Action `create-support-bundle`: one text with what somebody else needs to understand a problem, and no secrets.

use std::fmt::Write as _;

use serde_json::json;

use crate::{
    data::history,
    observe,
    unit::{
        connections::server_client,
        context::{Context, PRIVATE},
    },
};
use planner::Intent;
use valkey::{InternalUser, ServerClient};
use workload::{Backend as _, Service, machine};

use super::{answer::Answer, failover_history, probe, status_detail, topology, verify};

/// Parts of the names of the server's settings whose values may be secret. Modules add settings of their own.
const SECRET_NAMES: [&str; 4] = ["auth", "pass", "secret", "token"];

const HIDDEN: &str = "<hidden>";

/// Writes the bundle. A part that cannot be collected says why.
pub(super) async fn run(ctx: &Context) -> anyhow::Result<Answer> {
    let workload = ctx.require_workload()?;
    let seen = observe::observe(ctx, Intent::Reconcile).await;
    let probes = probe::probe(ctx, &seen).await;
    let preserved = workload.preserved_sets().await.unwrap_or_default();
    let mut detail = status_detail::of(ctx, &seen, &preserved).await;
    detail.idle.clear();
    // It has names of keys.
    detail
        .facts
        .retain(|(name, _)| *name != status_detail::REFUSED);
    let server = async || server_client(&ctx.juju.address, ctx.require_credentials()?).await;
    let mut options = ctx.juju.config.clone();
    // A line that was refused may be a password. The server's settings show the others.
    options.remove("server-settings");

    let mut text = format!(
        "Support bundle of {} at {:.0}\n",
        ctx.juju.me,
        machine::now()
    );
    let mut add = |title: &str, part: anyhow::Result<String>| {
        let part = part.unwrap_or_else(|error| format!("not available: {error:#}"));
        // Writing to a string cannot fail.
        let _ = write!(text, "\n===== {title}\n{}\n", part.trim_end());
    };
    add(
        "status-detail",
        status_detail::answer(&detail).map(|it| it.text),
    );
    add(
        "show-topology",
        topology::answer(&topology::describe_with_dates(ctx, &seen, &probes).await)
            .map(|it| it.text),
    );
    add(
        "verify",
        verify::answer(&verify::assess(&seen, &probes)).map(|it| it.text),
    );
    add(
        "failover-history",
        failover_history::answer(history::update(&workload, &seen).await.changes).map(|it| it.text),
    );
    add(
        "options",
        serde_json::to_string_pretty(&options).map_err(Into::into),
    );
    add(
        "INFO of the server",
        async { Ok(server().await?.info_text().await?) }.await,
    );
    add(
        "settings of the server",
        async { settings(&server().await?).await }.await,
    );
    for service in Service::ALL {
        add(
            &format!("log of the service {service}"),
            Ok(workload.recent_log(service).await.replace(" | ", "\n")),
        );
    }

    // A server that cannot start repeats the line of its file.
    let all = ctx.credentials.iter().chain(ctx.accepted_credentials());
    for password in all.flat_map(|it| InternalUser::ALL.map(|user| it.password(user))) {
        text = text.replace(password.expose(), HIDDEN);
    }
    let path = workload.layout().support_bundle();
    workload
        .write(&path, without_hashes(&text).as_bytes(), PRIVATE)
        .await?;
    let (unit, path) = (&ctx.juju.me, path.display());
    let how = format!(
        "Written. Get it with:\n  juju exec --unit {unit} -- cat {path} > support-bundle.txt\n"
    );
    Answer::new(how, &json!({ "path": path.to_string() }))
}

async fn settings(server: &ServerClient) -> anyhow::Result<String> {
    let all = server.config_get(&["*"]).await?;
    let lines = all.iter().map(|(name, value)| {
        let is_secret = SECRET_NAMES.iter().any(|part| name.contains(part)) && !value.is_empty();
        format!("{name} {}", if is_secret { HIDDEN } else { value })
    });
    Ok(lines.collect::<Vec<_>>().join("\n"))
}

/// Hides the hashes of passwords, as a log has them for a line of an ACL file.
fn without_hashes(text: &str) -> String {
    let parts = text.split('#').map(|part| match part.split_at_checked(64) {
        Some((hash, rest)) if hash.bytes().all(|it| it.is_ascii_hexdigit()) => {
            [HIDDEN, rest].concat()
        }
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("#")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_of_passwords_are_hidden() {
        let log = format!("# user a on #{} ~*", "0f".repeat(32));
        assert_eq!(without_hashes(&log), "# user a on #<hidden> ~*");
    }
}
