//! Waits for the watchers, which shut clients out while the data changes in place and let them in afterwards.

use anyhow::ensure;
use tokio::time::{Instant, sleep};

use super::{
    backup_files::{File as _, is_closed},
    import_files::SourceLogin,
};
use crate::unit::{
    connections::server_client,
    context::Context,
    limits::{CLOSURE_POLL, RESTORE_CLOSE_LIMIT, RESTORE_CONFIRM_LIMIT},
};
use valkey::{
    Credentials, ServerClient,
    import::{DataClient, ImportError, access},
};

/// Says that clients are shut out and why, if they are.
pub(crate) async fn reason(ctx: &Context) -> Option<&'static str> {
    let workload = ctx.workload.as_ref()?;
    if !is_closed(Some(workload)).await {
        return None;
    }
    Some(match SourceLogin::read(workload).await {
        Some(_) => "clients are shut out until complete-import or cancel-import",
        None => "clients are shut out during a restore in place",
    })
}

/// Connects to the replicas that follow the primary. Any other one shuts its clients out once it has caught up.
pub(crate) async fn with_replicas(
    primary: &ServerClient,
    credentials: &Credentials,
) -> anyhow::Result<Vec<ServerClient>> {
    let mut servers = vec![primary.clone()];
    for replica in primary.info().await?.replicas {
        if replica.is_streaming() {
            servers.push(server_client(replica.address.host(), credentials).await?);
        }
    }
    Ok(servers)
}

/// Has the clients of these servers shut out. `request` asks for that, and returns whether it had been asked already.
pub(crate) async fn close(
    request: impl AsyncFn() -> Result<bool, ImportError>,
    servers: &[ServerClient],
) -> anyhow::Result<()> {
    let begun = Instant::now();
    loop {
        let mut open = None;
        for server in servers {
            if !server.is_closed().await? {
                open = Some(server);
            }
        }
        if request().await? && open.is_none() {
            return Ok(());
        }
        ensure!(
            begun.elapsed() < RESTORE_CLOSE_LIMIT,
            "{} does not shut its clients out: see the log of its watcher",
            open.unwrap_or(&servers[0]).endpoint()
        );
        sleep(CLOSURE_POLL).await;
    }
}

/// Waits until clients can use the data. A unit that is late is no failure.
pub(crate) async fn await_open(servers: &[ServerClient]) {
    let begun = Instant::now();
    for server in servers {
        while begun.elapsed() < RESTORE_CLOSE_LIMIT
            && (server.acl_list().await).is_ok_and(|users| access::is_restoring(&users))
        {
            sleep(CLOSURE_POLL).await;
        }
    }
}

pub(crate) async fn streaming_replicas(primary: &ServerClient) -> anyhow::Result<usize> {
    let replicas = primary.info().await?.replicas;
    Ok(replicas.iter().filter(|it| it.is_streaming()).count())
}

/// Waits until so many replicas have all that `target` has written.
pub(crate) async fn confirm(target: &DataClient, replicas: usize) -> anyhow::Result<()> {
    let begun = Instant::now();
    while !target.wait(replicas).await? {
        ensure!(
            begun.elapsed() < RESTORE_CONFIRM_LIMIT,
            "not all replicas have confirmed it"
        );
    }
    Ok(())
}
