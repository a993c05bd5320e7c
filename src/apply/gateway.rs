//! Starts, configures and stops the gateway, and tells all gateways of a switchover.

use anyhow::Context as _;
use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use tokio::time::{sleep, timeout};
use tracing::{debug, info};

use crate::{
    data::{
        gateway_files::{GatewayFile, GatewayState, read},
        terms,
    },
    unit::{
        connections::server_client,
        context::{Context, PRIVATE},
        limits::{GATEWAY_DRAIN_LIMIT, GATEWAY_REVISION, TARGET_CHECK_LIMIT},
    },
};
use planner::{
    UnitName,
    durable::{Phase, Request, Statement},
};
use valkey::{
    Credentials, ServerClient,
    durable::REQUEST,
    limits::SWITCHOVER_POLL,
    switchover::{self, SwitchoverError, SwitchoverPlan, SwitchoverRecord},
};
use workload::{Backend as _, Service, Stop, Workload, limits::SMALL_STOP_LIMIT, machine};

use super::processes::{record_units, start_charm_service};

/// Gives the gateway its configuration, and starts it unless it runs. A running one is only restarted if it must be.
pub(crate) async fn keep(
    ctx: &Context,
    workload: &Workload,
    file: &GatewayFile,
) -> anyhow::Result<()> {
    let layout = workload.layout();
    let before: Option<GatewayFile> = read(&layout.gateway_file()).await;
    let state: Option<GatewayState> = read(&layout.gateway_state()).await;
    let has_moved = before
        .as_ref()
        .is_some_and(|it| (&it.address, &it.storage) != (&file.address, &file.storage));
    if has_moved || state.is_some_and(|it| it.revision != GATEWAY_REVISION) {
        info!("Restarting the gateway for another address, storage or program");
        stop(ctx).await?;
    } else if before.as_ref() == Some(file) && workload.status(Service::Gateway).await?.is_running()
    {
        return Ok(());
    }
    record_units(ctx).await?;
    workload
        .write(&layout.gateway_file(), &serde_json::to_vec(file)?, PRIVATE)
        .await?;
    start_charm_service(workload, Service::Gateway).await
}

/// Stops the gateway and deletes its files, if it has any.
pub(crate) async fn stop(ctx: &Context) -> anyhow::Result<()> {
    let Some(workload) = &ctx.workload else {
        return Ok(());
    };
    let layout = workload.layout();
    if workload.read(&layout.gateway_file()).await?.is_some() {
        workload
            .stop(Service::Gateway, Stop::surely(SMALL_STOP_LIMIT))
            .await?;
        workload.remove(&layout.gateway_state()).await?;
        workload.remove(&layout.gateway_file()).await?;
    }
    Ok(())
}

/// Switches over to `target` by an election, after the gateways have let their last replies through.
pub(super) async fn switch_over(
    plan: &SwitchoverPlan,
    target: &UnitName,
    credentials: &Credentials,
) -> Result<SwitchoverRecord, SwitchoverError> {
    let id = u64::try_from(machine::unix_time().as_millis()).unwrap_or(0);
    let request = |phase, id| Request {
        phase,
        target: target.number(),
        id,
    };
    let prepare = async |primary: &ServerClient, replicas: &[&ServerClient]| {
        for phase in [Phase::Ready, Phase::Drain] {
            let request = request(phase, id + 1).to_string();
            if primary.config_set(&[(REQUEST, &request)]).await.is_err() {
                return;
            }
            let servers = replicas.iter().chain([&primary]);
            let done = join_all(servers.map(|it| fulfilled(it, &request)));
            if timeout(GATEWAY_DRAIN_LIMIT, done).await.is_err() {
                debug!(request, "Not all gateways have followed the switchover");
            }
        }
    };
    let result = match check_voters(plan, request(Phase::Ready, id), credentials).await {
        Ok(()) => switchover::switch_over_by_election(plan, credentials, prepare).await,
        Err(error) => Err(SwitchoverError::Aborted {
            from: plan.from.clone(),
            reason: format!("{error:#}"),
        }),
    };
    // The gateways ignore it after some seconds anyway.
    if let Ok(old) = server_client(plan.from.host(), credentials).await
        && let Err(error) = old.config_set(&[(REQUEST, "")]).await
    {
        debug!(%error, "Cannot withdraw the request of a switchover");
    }
    result
}

/// Checks that the target and a majority can write to their storage right now. Their statements may be a second old, and
/// once the primary has stepped down, only an election brings one back.
async fn check_voters(
    plan: &SwitchoverPlan,
    request: Request,
    credentials: &Credentials,
) -> anyhow::Result<()> {
    let request = request.to_string();
    let primary = server_client(plan.from.host(), credentials).await?;
    primary.config_set(&[(REQUEST, &request)]).await?;
    let statement_of = async |host: &str| {
        let asked =
            async { fulfilled(&server_client(host, credentials).await.ok()?, &request).await };
        let statement = timeout(TARGET_CHECK_LIMIT, asked).await.ok()??;
        Some(statement).filter(Statement::can_vote)
    };
    let others = plan.others.iter().chain([&plan.from]);
    let mut others: FuturesUnordered<_> = others.map(|it| statement_of(it.host())).collect();
    let record = statement_of(plan.to.host()).await.and_then(|it| it.record);
    let voters = record
        .context("the target cannot vote: check its gateway and its storage")?
        .voters;
    let mut able = 1;
    while able < voters.majority() {
        let statement = others.next().await;
        let statement =
            statement.context("too few units can vote: check their gateways and their storage")?;
        able += usize::from(statement.is_some_and(|it| voters.has(it.unit)));
    }
    Ok(())
}

/// Waits until the gateway next to `server` has fulfilled `request`, and returns its statement; `None` if the server
/// fails or has none.
async fn fulfilled(server: &ServerClient, request: &str) -> Option<Statement> {
    loop {
        let statement = terms::decode(&server.report(&["replication"]).await.ok()?.statement)?;
        if statement.fulfilled.as_deref() == Some(request) {
            return Some(statement);
        }
        sleep(SWITCHOVER_POLL).await;
    }
}
