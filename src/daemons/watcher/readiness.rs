//! Makes the pod ready while its unit could take over. [`planner::disruption::readiness`] decides.

use std::future::pending;

use tokio::time::{Instant, sleep};
use tracing::{debug, info};

use crate::{pods::standing, unit::limits::WATCH_PERIOD};
use planner::{
    disruption::{Readiness, readiness},
    rollout::Standing,
};
use valkey::Credentials;
use workload::Workload;

use super::local_server::News;

/// Does nothing outside of a pod.
pub(super) async fn guard(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
    mut news: News,
) {
    let Workload::Pebble(pebble) = workload else {
        return pending().await;
    };
    let (mut member_at, mut primary_at) = (Instant::now(), Instant::now());
    let mut told = None;
    loop {
        let answer = news.next_answer().await;
        let primary = standing::agreed_primary(address, credentials).await;
        let info = answer.as_ref().map(|answer| &answer.info);
        let mut is_member = info.zip(primary.as_ref()).is_some_and(|(info, primary)| {
            standing::judge(address, info, primary) != Standing::Missing
        });
        // The other units are only asked until the pod is ready.
        if is_member && !matches!(told, Some((Readiness::Member, _))) {
            is_member = standing::of(address, credentials).await != Standing::Missing;
        }
        // A joining unit copies the data before its Sentinel runs.
        let link = info.and_then(|info| info.link.as_ref());
        if primary.is_some() || link.is_some_and(|link| link.up || link.sync.is_some()) {
            primary_at = Instant::now();
        }
        if is_member {
            member_at = Instant::now();
        }
        let missing_for = (!is_member).then(|| member_at.elapsed());
        // Each start of a server makes the pod not ready.
        let wanted = readiness(missing_for, primary_at.elapsed())
            .map(|it| (it, info.map(|it| it.run_id.clone())));
        if let Some((state, _)) = wanted.as_ref().filter(|_| wanted != told) {
            let result = match state {
                Readiness::Member => pebble.set_member(true).await,
                Readiness::Waiting => pebble.set_member(false).await,
                Readiness::NothingToProtect => pebble.pretend_ready().await,
            };
            match result {
                Ok(()) => {
                    info!(?state, "Readiness of the pod");
                    told = wanted;
                }
                Err(error) => debug!(%error, "Cannot set the readiness of the pod"),
            }
        }
        sleep(WATCH_PERIOD).await;
    }
}
