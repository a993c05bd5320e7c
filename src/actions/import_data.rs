//! The actions that bring the data of another server here: `import-data`, and `complete-import` and `cancel-import` for
//! a live import.

mod copy;
mod file;
pub(super) mod live;
mod replaced;
mod request;
mod room;

use anyhow::{Context as _, ensure};
use serde_json::{Map, Value};

use crate::{
    daemons::transfer::source::Source,
    data::{import_files::read_secret, memory},
    observe,
    unit::{connections::server_client, context::Context, secrets::unknown_key},
};
use planner::{Intent, Observation};
use valkey::{
    ServerClient,
    import::{DataClient, Reached, SECRET_KEYS, Source as Server},
};
use workload::Workload;

use self::request::ImportRequest;
use super::answer::Answer;

/// The context of errors that the source causes.
const UNREADABLE: &str = "cannot read the other server";

/// This unit as the primary.
struct Primary<'a> {
    ctx: &'a Context,
    seen: Observation,
    workload: &'a Workload,
    server: ServerClient,
    /// A second connection, because an import switches between databases.
    writer: ServerClient,
    target: DataClient,
}

/// Imports the data of another server, or of a file.
///
/// # Errors
///
/// When the import is not possible, with what to do. The application's data is unchanged then.
pub async fn run(ctx: &mut Context, parameters: &Map<String, Value>) -> anyhow::Result<Answer> {
    let request = ImportRequest::read(parameters).map_err(anyhow::Error::msg)?;
    memory::limit_values();
    let primary = Primary::of(ctx, "import-data").await?;
    let secret = request.secret.as_deref();
    match &request.source {
        Source::Server(server) => {
            let reached = primary.reach(server, secret).await?;
            Box::pin(copy::from_server(&primary, &request, &reached.client)).await
        }
        Source::Stream(server) => {
            let reached = primary.reach(server, secret).await?;
            Box::pin(live::begin(&primary, &request, server, &reached)).await
        }
        Source::File(_) | Source::Object(_) => Box::pin(file::import(&primary, &request)).await,
    }
}

impl<'a> Primary<'a> {
    /// Checks that this unit is the primary.
    async fn of(ctx: &'a Context, action: &str) -> anyhow::Result<Self> {
        let seen = observe::observe(ctx, Intent::Observe).await;
        let primary = seen
            .primary()
            .context("there is no primary: check with show-topology")?;
        ensure!(
            primary == seen.me,
            "only the primary imports data: juju run {primary} {action} …"
        );
        let credentials = ctx
            .credentials
            .as_ref()
            .context("the internal users' passwords have not been created yet")?;
        let writer = server_client(&ctx.juju.address, credentials).await?;
        let server = server_client(&ctx.juju.address, credentials).await?;
        // A large value on the other connection makes the server close all that it can.
        server.exempt_from_eviction().await?;
        Ok(Self {
            ctx,
            seen,
            workload: ctx.workload.as_ref().context("there is no storage")?,
            server,
            target: DataClient::of_server(&writer),
            writer,
        })
    }

    /// Logs in to the other server, and checks that it is not one of this application.
    async fn reach(&self, source: &Server, secret: Option<&str>) -> anyhow::Result<Reached> {
        let content = read_secret(self.ctx, secret).await?;
        if let Some(unknown) = unknown_key(&content, &SECRET_KEYS) {
            self.ctx
                .tools
                .action_log(&format!("Parameter `secret`: {unknown}"))
                .await?;
        }
        if let Some(unit) = source.hosts.iter().find_map(|host| self.seen.unit_at(host)) {
            anyhow::bail!("{unit} is a unit of this application, which has its data already");
        }
        let reached = source.reach(&content.0).await?;
        let theirs = reached.client.standing().await.context(UNREADABLE)?;
        ensure!(
            theirs.history != self.target.standing().await?.history,
            "{source} has the data of this application already"
        );
        Ok(reached)
    }

    async fn databases(&self) -> anyhow::Result<u64> {
        let settings = self.server.config_get(&["databases"]).await?;
        Ok(settings
            .get("databases")
            .and_then(|it| it.parse().ok())
            .unwrap_or(1))
    }

    /// Adds a line to the action's log.
    async fn tell(&self, line: &str) {
        if let Err(error) = self.ctx.tools.action_log(line).await {
            tracing::warn!(error = %error, "Cannot report the progress of the import");
        }
    }
}
