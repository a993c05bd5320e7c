//! Keeps the record of the server's memory limit, and reports trouble with memory.
//!
//! While option `maxmemory` is empty, the record is the limit. [`planner::memory_limit`] chooses it once the server has
//! its data.

use tracing::{info, warn};

use crate::unit::{
    connections::{server_client, within_limit},
    context::{Context, PRIVATE, unix_now},
    note::Note,
};
use planner::{
    Observation, bytes,
    memory_limit::{self, Usage},
    numbers::copies::Memory,
};
use valkey::{
    configuration::{Budget, MemoryLimit},
    import::{self, DataFacts},
};
use workload::{Backend as _, DataPresence, Workload, machine};

use super::{backup_files, last_start::Kills};

/// How long the status names a kill by the kernel, in seconds: until the next working day.
const KILL_SHOWN_S: u64 = 24 * 3600;

/// Describes the memory of a primary on a machine or in a container of this size.
pub(crate) fn memory_of(primary: &DataFacts, machine_bytes: Option<u64>) -> Memory {
    let max_memory = Some(primary.limit_bytes).filter(|it| *it > 0);
    Memory {
        limit_bytes: import::memory_limit(primary.limit_bytes, machine_bytes).unwrap_or(u64::MAX),
        ceiling_bytes: max_memory.or(machine_bytes).unwrap_or(u64::MAX),
        used_bytes: primary.counted_bytes(),
        data_bytes: primary.data_bytes(),
        backlog_growth_bytes: primary.backlog_growth_bytes,
    }
}

/// Limits the values that pass through this process to what its memory can hold.
pub(crate) fn limit_values() {
    if let Some(bytes) = machine::own_memory_bytes() {
        import::limit_values_to(bytes);
    }
}

async fn recorded(workload: &Workload) -> Option<u64> {
    let text = workload
        .read(&workload.layout().memory_limit())
        .await
        .ok()??;
    String::from_utf8_lossy(&text).trim().parse().ok()
}

async fn record(workload: &Workload, limit: u64) -> anyhow::Result<()> {
    let (path, text) = (workload.layout().memory_limit(), limit.to_string());
    Ok(workload.write(&path, text.as_bytes(), PRIVATE).await?)
}

/// Returns the limit that the server should have. Data of unknown size gets none, because a limit could evict it.
pub async fn limit(ctx: &Context) -> MemoryLimit {
    match (ctx.options.max_memory, &ctx.workload) {
        (MemoryLimit::Auto, Some(workload)) => {
            MemoryLimit::Chosen(recorded(workload).await.unwrap_or(0))
        }
        (asked, _) => asked,
    }
}

/// As [`limit`]. A server without data has its limit from the start.
///
/// # Errors
///
/// When the record cannot be written.
pub async fn limit_at_start(
    ctx: &Context,
    workload: &Workload,
    data: &DataPresence,
) -> anyhow::Result<MemoryLimit> {
    let budget = Budget::of(workload.memory_bytes(), &ctx.options);
    if data.is_empty() && budget.whole.is_some() {
        record(workload, budget.data).await?;
    }
    Ok(limit(ctx).await)
}

/// Brings the record up to date. Returns what the status has to say, and whether the server has to get another limit.
pub async fn reconcile(ctx: &Context, seen: &Observation) -> (Vec<Note>, bool) {
    let Some(workload) = ctx.workload.clone() else {
        return (Vec::new(), false);
    };
    let before = limit(ctx).await;
    let mut notes = Vec::new();
    let kills = Kills::read(&workload).await;
    if kills.by_kernel > 0 && unix_now().abs_diff(kills.by_kernel_at) < KILL_SHOWN_S {
        notes.push(Note::cause(
            "the kernel killed the server for lack of memory: add memory or lower `maxmemory`",
        ));
    }
    let budget = Budget::of(workload.memory_bytes(), &ctx.options);
    for (option, gets) in budget.cut_options(&ctx.options) {
        notes.push(Note::problem(format!(
            "option `{option}` is too high for this unit: using {}",
            bytes(gets)
        )));
    }
    match update(ctx, seen, &workload, budget).await {
        Ok(Some(limit)) if limit > budget.data => {
            notes.push(Note::problem(
                "the data leaves little memory for snapshots: add memory",
            ));
        }
        Ok(_) => {}
        Err(error) => warn!(
            error = format!("{error:#}"),
            "Cannot choose the memory limit"
        ),
    }
    (notes, limit(ctx).await != before)
}

/// Returns the limit, if the server is in a state to choose one.
async fn update(
    ctx: &Context,
    seen: &Observation,
    workload: &Workload,
    budget: Budget,
) -> anyhow::Result<Option<u64>> {
    let (Some(most), Some(_), None) = (budget.whole, seen.server(&seen.me), &ctx.option_problem)
    else {
        return Ok(None);
    };
    // A restore in place has lifted the limits, and the servers have only a part of the data.
    if backup_files::is_closed(Some(workload)).await {
        return Ok(None);
    }
    let before = recorded(workload).await;
    let mut limit = budget.data;
    if ctx.options.max_memory == MemoryLimit::Auto {
        let credentials = ctx.require_credentials()?;
        let info = server_client(&ctx.juju.address, credentials)
            .await?
            .info()
            .await?;
        if info.loading.is_some() || info.link.as_ref().is_some_and(|link| !link.up) {
            return Ok(None);
        }
        let mut usage = Usage {
            share: budget.share,
            most,
            limit: before.unwrap_or(0),
            used: info.data_memory_bytes,
            of_primary: None,
        };
        // Most data is so small that the primary's limit makes no difference.
        if let Some(primary) = info
            .link
            .and_then(|link| link.primary)
            .filter(|_| usage.used > usage.share / 2)
        {
            let asked = async {
                Ok(server_client(primary.host(), credentials)
                    .await?
                    .info()
                    .await?)
            };
            usage.of_primary = Some(within_limit(false, asked).await?.max_memory_bytes);
        }
        limit = memory_limit::choose(usage);
    }
    if before != Some(limit) {
        record(workload, limit).await?;
        if ctx.options.max_memory == MemoryLimit::Auto {
            info!(bytes = limit, "Chose the memory limit");
        }
    }
    Ok(Some(limit))
}
