//! Wakes the charm for changes of the local server that no Sentinel announces: its users, its link, its disk.

use std::collections::BTreeSet;

use tokio::time::sleep;

use crate::{daemons::wake::Waker, unit::limits::WATCH_PERIOD, users::added::compared_users};
use valkey::{configuration::added_users, import::access::is_restoring};
use workload::Workload;

use super::local_server::News;

/// Number of checks in a row after which a link counts as down. A replica connects again within a second.
const LINK_DOWN_CHECKS: u32 = 3;

/// Checks once per second, for as long as this future is polled.
pub(super) async fn guard(workload: &Workload, mut news: News, waker: &Waker) {
    let (mut users, mut link_down, mut disk) = (None, 0_u32, (true, true));
    let mut own_users = None;
    loop {
        sleep(WATCH_PERIOD).await;
        let Some(answer) = news.next_answer().await else {
            continue;
        };
        let info = &answer.info;
        let is_down = info
            .link
            .as_ref()
            .is_some_and(|link| !link.up && link.sync.is_none());
        link_down = if is_down && info.loading.is_none() {
            link_down.saturating_add(1)
        } else {
            0
        };
        if link_down == LINK_DOWN_CHECKS {
            waker.wake("the link to the primary is down");
        }
        let works = (
            info.persistence.aof_last_write_ok,
            info.persistence.rdb_last_save_ok,
        );
        if std::mem::replace(&mut disk, works) != works {
            waker.wake("the server can no longer write a file, or can again");
        }
        let listed = answer.client.acl_list().await.ok();
        let Some(listed) = listed.filter(|it| !is_restoring(it)) else {
            continue;
        };
        // Users are not replicated, so a failover would undo a change that no hook has copied yet.
        let unsaved = unsaved_users(workload, &listed).await;
        // Without its rights, Sentinel would notice nothing until it has to promote a replica.
        let internal: String = listed
            .lines()
            .filter(|it| it.starts_with("user charmed-"))
            .collect();
        let before = own_users.replace(internal);
        if unsaved.is_some() && unsaved != users || before.is_some() && before != own_users {
            waker.wake("the users have changed");
        }
        users = unsaved;
    }
}

/// Returns the users that people have added, if they differ from those that the last hook has seen.
async fn unsaved_users(workload: &Workload, running: &str) -> Option<BTreeSet<String>> {
    let added = |text: &str| -> BTreeSet<String> {
        added_users(text).into_iter().map(str::to_owned).collect()
    };
    let compared = compared_users(workload).await;
    Some(added(running)).filter(|running| *running != added(&compared))
}
