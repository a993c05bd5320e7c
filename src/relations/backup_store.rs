//! The store for backups: the relations `s3-credentials`, `azure-credentials` and `gcs-credentials`, or the option
//! `backup-store`. While there is one, or an import, the backup service runs. No hook talks to the store itself.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, bail};
use serde_json::json;
use tracing::warn;

use crate::{
    apply,
    data::{
        backup_files::{Closure, File as _, Settings, State},
        import_files::SourceLogin,
    },
    unit::{context::Context, note::Note, secrets},
};
use backup::{Location, Policy, Provider, Proxies, Store};
use juju::{
    ToolError,
    hook_tools::{SecretRead, SecretRef},
};
use planner::peer_data::{Databag, UnitState, changed_keys};
use valkey::configuration::Persistence;
use workload::{Service, Workload, machine};

const OPTION: &str = "backup-store";

const ENDPOINTS: [(&str, Provider); 3] = [
    ("s3-credentials", Provider::S3),
    ("azure-credentials", Provider::Azure),
    ("gcs-credentials", Provider::Gcs),
];

/// What Juju says about the store.
enum Given {
    Nothing,
    /// Juju has not reported the relations, or this unit has not entered one yet.
    Unknown,
    /// This application has no credentials to give yet.
    Awaited(String),
    Fields(Provider, BTreeMap<String, String>),
}

/// Brings the relation and the service up to date. While the settings are invalid, the service keeps its last ones.
///
/// # Errors
///
/// When the leadership was lost. Everything else is shown in the status.
pub async fn reconcile(ctx: &Context) -> anyhow::Result<Vec<Note>> {
    let mut notes = Vec::new();
    let Some(workload) = ctx.workload.clone() else {
        return Ok(notes);
    };
    let configured = Box::pin(configure(ctx, &workload, &mut notes)).await;
    let mut note = None;
    let mut started = Ok(());
    let imports = SourceLogin::read(&workload).await.is_some();
    if (imports || Settings::read(&workload).await.is_some())
        && ctx.juju.mine.state == UnitState::Member
        && !ctx.juju.dying
    {
        started = apply::start_charm_service(&workload, Service::Backup).await;
        note = State::read(&workload)
            .await
            .and_then(|it| it.note(machine::now()));
    }
    match started.and(configured) {
        Ok(awaited) => {
            note = awaited
                .map(|it| format!("backups: waiting for credentials from {it}"))
                .or(note);
        }
        Err(error)
            if ctx.tools.was_deposed()
                && error.chain().any(<dyn std::error::Error>::is::<ToolError>) =>
        {
            return Err(error);
        }
        Err(error) => {
            warn!(error = format!("{error:#}"), "Cannot configure backups");
            notes.push(Note::rejected(format!(
                "cannot configure backups: {error:#}"
            )));
        }
    }
    if imports {
        note = None;
    } else if Closure::read(&workload).await.is_some() {
        let state = State::read(&workload).await.unwrap_or_default();
        note = Some(state.note_while_closed());
    }
    notes.extend(note.map(Note::work));
    Ok(notes)
}

/// Writes or removes the service's settings. Returns the application whose credentials are missing, if any.
async fn configure(
    ctx: &Context,
    workload: &Workload,
    notes: &mut Vec<Note>,
) -> anyhow::Result<Option<String>> {
    let known = Settings::read(workload).await;
    let (provider, fields) = match given(ctx, notes).await? {
        Given::Nothing if known.is_some() => {
            apply::stop_backup(ctx).await?;
            State::remove(workload).await?;
            return Settings::remove(workload).await.map(|()| None);
        }
        Given::Nothing | Given::Unknown => return Ok(None),
        Given::Awaited(application) => return Ok(Some(application)),
        Given::Fields(provider, fields) => (provider, fields),
    };
    let Some(deployment) = &ctx.juju.app.deployment_id else {
        return Ok(None);
    };
    let source = format!("{}-{deployment:.8}", ctx.juju.application);
    let mut policy = Policy::read(source, &ctx.juju.config).map_err(anyhow::Error::msg)?;
    notes.extend(
        policy
            .doubt()
            .filter(|_| ctx.juju.leader)
            .map(Note::problem),
    );
    policy
        .log_lag_max
        .take_if(|_| ctx.options.persistence != Persistence::Aof);
    let proxies = Proxies {
        http: ctx.env.extra("JUJU_CHARM_HTTP_PROXY"),
        https: ctx.env.extra("JUJU_CHARM_HTTPS_PROXY"),
        except: ctx.env.extra("JUJU_CHARM_NO_PROXY"),
    };
    let location = Location::read(provider, &fields, &default_path(ctx), proxies)
        .map_err(anyhow::Error::msg)?;
    let memory_bytes = workload
        .memory_bytes()
        .or(known.as_ref().and_then(|it| it.memory_bytes));
    let settings = Settings {
        location,
        policy,
        databases: ctx.options.databases,
        modules: ctx.options.further.module_lines(),
        memory_bytes,
    };
    if known.as_ref() != Some(&settings) {
        Store::open(&settings.location)?;
        settings.write(workload).await?;
    }
    Ok(None)
}

fn default_path(ctx: &Context) -> String {
    format!("{}/{}", ctx.env.model_name, ctx.juju.application)
}

async fn given(ctx: &Context, notes: &mut Vec<Note>) -> anyhow::Result<Given> {
    if ctx.juju.related.is_none() {
        return Ok(Given::Unknown);
    }
    let mut related = ENDPOINTS
        .into_iter()
        .filter(|(endpoint, _)| ctx.juju.is_related(endpoint) == Some(true));
    match (
        secrets::read_named(ctx, OPTION).await?,
        related.next(),
        related.next(),
    ) {
        (None, None, _) => Ok(Given::Nothing),
        (None, Some((endpoint, provider)), None) => of_relation(ctx, endpoint, provider).await,
        (Some(secret), None, _) => {
            let provider = json!(input::keyword(
                secret.0.get("provider").map_or("s3", String::as_str)
            ));
            let provider: Provider = serde_json::from_value(provider)
                .map_err(|_| anyhow!("`provider` must be s3, azure or gcs"))?;
            // It explains the errors that follow from it, such as those of Amazon for a store that was meant to be another one.
            let unknown =
                secrets::unknown_key(&secret, provider.keys()).filter(|_| ctx.juju.leader);
            notes.extend(unknown.map(|it| Note::cause(format!("option `{OPTION}`: {it}"))));
            Ok(Given::Fields(provider, secret.0))
        }
        _ => bail!("there are several stores: keep one relation, or the option `{OPTION}`"),
    }
}

async fn of_relation(ctx: &Context, endpoint: &str, provider: Provider) -> anyhow::Result<Given> {
    let tools = &ctx.tools;
    // Juju reports a relation until the last unit has left it, and sends no event then.
    if matches!(ctx.env.event(), juju::Event::RelationBroken(it) if it.endpoint == endpoint) {
        return Ok(Given::Nothing);
    }
    let Some(relation) = tools.relation_ids(endpoint).await?.pop() else {
        return Ok(Given::Unknown);
    };
    let application = tools.relation_list_app(&relation).await?;
    let mut fields = tools.relation_get_app(&relation, &application).await?;
    if ctx.juju.leads_still() {
        let known = tools
            .relation_get_app(&relation, &ctx.juju.application)
            .await?;
        let wanted = request(ctx, provider, &relation, &fields);
        tools
            .relation_set_app(&relation, &changed_keys(&known, &wanted))
            .await?;
    }
    if let Some(uri) = fields.get("secret-extra") {
        let id = uri
            .parse()
            .ok()
            .context("`secret-extra` is not the URI of a secret")?;
        fields.extend(
            tools
                .secret_get(SecretRef::Id(&id), SecretRead::Refresh)
                .await?
                .0,
        );
    }
    Ok(if fields.contains_key("secret-key") {
        Given::Fields(provider, fields)
    } else {
        Given::Awaited(application)
    })
}

/// Returns this application's databag, given that of the integrator.
fn request(ctx: &Context, provider: Provider, relation: &str, answer: &Databag) -> Databag {
    let (secrets, bucket) = match provider {
        Provider::S3 => (r#"["access-key", "secret-key"]"#, "bucket"),
        Provider::Azure => (r#"["secret-key"]"#, "container"),
        Provider::Gcs => (r#"["secret-key"]"#, "bucket"),
    };
    let mut fields = vec![
        ("requested-secrets", secrets.to_owned()),
        ("version", "1".to_owned()),
        ("path", default_path(ctx)),
    ];
    // An integrator of the first generation answers only once it has a name. A later one would create that bucket.
    if answer.contains_key("data") && !answer.contains_key("version") {
        let number = relation.rsplit(':').next().unwrap_or_default();
        fields.push((bucket, format!("relation-{number}")));
    }
    fields
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}
