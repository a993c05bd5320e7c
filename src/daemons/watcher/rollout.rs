//! Steers the rolling update and keeps the disruption budget, without waiting for a hook.
//!
//! Nothing is held while no update runs. The watcher hears of a new template at once, and holds the second pod while the
//! first one is still ending.

use std::future::pending;

use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::{
    daemons::wake::Waker,
    pods::{disruption_budget, rolling_update::Pods, standing},
    unit::{
        limits::{POLL_MAX, ROLLOUT_PERIOD, ROLLOUT_SWITCHOVER_PATIENCE, SERVICES_PERIOD},
        watch_file::WatchFile,
    },
};
use kubernetes::{ApiError, Session, application_of_unit};
use planner::rollout::{Hold, Standing, Verdict};
use valkey::Credentials;
use workload::Workload;

use super::pod_end;

/// Does nothing if there is no API server.
pub(super) async fn guard(
    file: &WatchFile,
    credentials: &Credentials,
    workload: &Workload,
    waker: &Waker,
) {
    let Some(access) = file.kubernetes.clone() else {
        return pending().await;
    };
    let mut guard = Guard {
        pods: Pods {
            access,
            application: application_of_unit(&file.unit),
            address: &file.address,
            credentials,
        },
        unit: &file.unit,
        workload,
        waker,
        hold: None,
    };
    let mut logged = None;
    loop {
        let error = Box::pin(guard.round()).await.err();
        // Without trust there is nothing to do, and the status says so.
        let forbidden = error.as_ref().is_some_and(ApiError::is_forbidden);
        let problem = error
            .filter(|_| !forbidden)
            .map(|it| format!("{:#}", anyhow::Error::new(it)));
        if let Some(reason) = problem.as_ref().filter(|_| problem != logged) {
            warn!(reason, "Cannot protect the majority of the pods");
        }
        sleep(match problem {
            _ if forbidden => SERVICES_PERIOD,
            Some(_) => ROLLOUT_PERIOD,
            None => POLL_MAX,
        })
        .await;
        logged = problem;
    }
}

struct Guard<'a> {
    pods: Pods<'a>,
    unit: &'a str,
    workload: &'a Workload,
    waker: &'a Waker,
    /// Why the update is held, and since when.
    hold: Option<(Hold, Instant)>,
}

impl Guard<'_> {
    /// Corrects everything once, and returns when it is time to look again.
    async fn round(&mut self) -> Result<(), ApiError> {
        let mut session = Session::open(&self.pods.access).await?;
        let overdue = matches!(&self.hold, Some((Hold::Switchover(_), since)) if since.elapsed() >= ROLLOUT_SWITCHOVER_PATIENCE);
        let steered = self
            .pods
            .steer(&mut session, |it| it.switchover_overdue = overdue);
        let Some((set, verdict)) = steered.await? else {
            sleep(ROLLOUT_PERIOD).await;
            return Ok(());
        };
        let hold = match &verdict {
            Verdict::Hold(_, hold) => Some(hold),
            Verdict::Idle | Verdict::Release(_) => None,
        };
        if hold != self.hold.as_ref().map(|(hold, _)| hold) {
            self.hold = hold.map(|it| (it.clone(), Instant::now()));
            self.waker.wake("the rolling update has moved");
        }
        if matches!(hold, Some(Hold::Switchover(unit)) if unit.as_str() == self.unit) {
            pod_end::run_offline(self.workload, "hand-over").await;
        }

        let number = self.unit.rsplit('/').next().and_then(|it| it.parse().ok());
        let uncounted = number
            .and_then(|it| set.pods.get(&it))
            .filter(|pod| !pod.is_counted());
        if let Some(pod) = uncounted
            && standing::of(self.pods.address, self.pods.credentials).await != Standing::Missing
        {
            match session.count(&set, pod).await {
                Err(error) if error.is_conflict() => {}
                other => other?,
            }
        }
        disruption_budget::update(&mut session, &set).await?;

        // Nothing announces that a unit could take over.
        let is_quiet = matches!(verdict, Verdict::Idle | Verdict::Hold(_, Hold::Paused(_)));
        let limit = if is_quiet && uncounted.is_none() {
            SERVICES_PERIOD
        } else {
            ROLLOUT_PERIOD
        };
        session.await_change(&set, limit).await
    }
}
