//! Makes a replica that is in sync promotable, if no hook does.

use std::path::Path;

use anyhow::Context as _;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{info, warn};

use crate::unit::limits::{PROMOTABLE_LIMIT, PROMOTABLE_PERIOD};
use valkey::limits::PRIORITY_NEVER;
use workload::{Backend as _, Workload, machine};

use super::local_server::News;

/// Checks periodically, and lets the planner's rules decide.
///
/// The decision is made in a separate process, because it needs the state of the last hook.
pub(super) async fn guard(workload: &Workload, mut news: News) {
    let mut clock = interval(PROMOTABLE_PERIOD);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let state_file = workload.layout().offline_state_file();
    let mut found_before = false;
    loop {
        clock.tick().await;
        let found = is_unpromotable(&mut news).await
            && matches!(workload.read(&state_file).await, Ok(Some(_)));
        if found
            && found_before
            && let Err(error) = make_promotable(&state_file).await
        {
            warn!(
                error = format!("{error:#}"),
                "The server is in sync but not promotable yet"
            );
        }
        found_before = found;
    }
}

/// Returns whether the local server is a replica that is in sync but not promotable.
async fn is_unpromotable(news: &mut News) -> bool {
    news.next_answer().await.is_some_and(|answer| {
        answer.info.is_synced_replica() && answer.info.priority == Some(u64::from(PRIORITY_NEVER))
    })
}

async fn make_promotable(state_file: &Path) -> anyhow::Result<()> {
    info!("A replica is in sync but not promotable, and no hook has run");
    let run = machine::run_charm(vec![
        "promotable".into(),
        "--file".into(),
        state_file.into(),
    ]);
    let status = timeout(PROMOTABLE_LIMIT, run)
        .await
        .context("the decision took too long")?
        .context("cannot run the charm's program")?;
    anyhow::ensure!(
        status.success(),
        "the planner's rules do not allow it ({status})"
    );
    Ok(())
}
