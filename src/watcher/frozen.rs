//! Kills a primary that froze and was replaced, before it can resume and acknowledge the requests that wait in its
//! sockets.
//!
//! Valkey counts its replicas once per second, and it handles its sockets before its timers. A server that resumes
//! after a long freeze therefore acknowledges all waiting writes in spite of its write fence, and all of them are lost.
//! A frozen process can be killed without resuming first.
//!
//! The watcher does not kill a server on suspicion. A majority of all Sentinels, asked directly, has to name another
//! primary with a later configuration, and that server has to confirm that it is the primary.
//!
//! Nor does it kill a server whose write fence was engaged when it last answered: that one rejects the waiting writes,
//! and its data may not be on disk.
//!
//! If the whole machine froze, the watcher froze with it. That counts as silence, too.

use tokio::time::timeout;
use tracing::warn;

use crate::{
    clients::server_client,
    limits::{FROZEN_ASK_LIMIT, FROZEN_SILENCE},
    position,
};
use planner::peer_data::{Identity, Position};
use valkey::{Credentials, Role};
use workload::{Backend as _, Service, Signal, Workload};

use super::{
    local_server::{Heard, News},
    sentinels,
    wake::Waker,
};

/// Listens to the news from the local server for as long as this future is polled.
pub(super) async fn guard(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
    mut news: News,
    waker: &Waker,
) {
    let mut fenced = false;
    loop {
        match news.next().await {
            // A server that is busy with a script resumes like a frozen one.
            Heard::Silence(silent_for) | Heard::Busy(silent_for)
                if silent_for >= FROZEN_SILENCE && !fenced => {}
            Heard::Answer(answer) => {
                fenced = answer.rejects_writes();
                continue;
            }
            Heard::Silence(_) | Heard::Busy(_) => continue,
            Heard::Ended => {
                fenced = false;
                continue;
            }
        }
        if let Some(successor) = replaced_by(workload, address, credentials).await {
            kill(workload, &successor, waker).await;
        }
        // Otherwise, an isolated server that answers would seem frozen as long as the Sentinels do not.
        news.catch_up();
    }
}

/// Returns the host of the new primary, if the local server was the primary and has certainly been replaced.
async fn replaced_by(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
) -> Option<String> {
    // A replica does not acknowledge writes when it resumes.
    let last = position::recorded(workload)
        .await
        .filter(|last| last.primary)?;
    // After a switchover, a server that shuts down is silent while it saves its data.
    let recorded = workload.read_identity::<Identity>().await.ok().flatten();
    if let Some(since) = recorded.and_then(|recorded| recorded.position)
        && became_replica(&last, &since)
    {
        return None;
    }
    let views = sentinels::views(workload, address, credentials).await?;
    let all = views.len();
    let named: Vec<String> = views
        .into_iter()
        .flatten()
        .filter(|view| view.config_epoch > last.epoch)
        .map(|view| view.address.host().to_owned())
        .collect();
    let successor = majority(&named, all).filter(|host| *host != address)?;
    let info = timeout(FROZEN_ASK_LIMIT, async {
        server_client(successor, credentials)
            .await
            .ok()?
            .replication()
            .await
            .ok()
    });
    let is_primary = info
        .await
        .ok()
        .flatten()
        .is_some_and(|info| info.role == Role::Primary);
    is_primary.then(|| successor.to_owned())
}

/// Returns whether a hook has recorded since `last` that the server became a replica.
fn became_replica(last: &Position, since: &Position) -> bool {
    !since.primary && since.epoch > last.epoch
}

/// Returns the host that more than half of `all` Sentinels name.
fn majority(named: &[String], all: usize) -> Option<&str> {
    named
        .iter()
        .find(|host| named.iter().filter(|other| other == host).count() > all / 2)
        .map(String::as_str)
}

/// Kills the server. The pre-start check brings it back as a replica.
async fn kill(workload: &Workload, successor: &str, waker: &Waker) {
    match workload.signal(Service::Server, Signal::Kill).await {
        Ok(()) => {
            warn!(successor, "Killed a frozen primary that had been replaced");
            waker.wake("a frozen primary was killed");
        }
        Err(error) => warn!(
            error = format!("{error:#}"),
            "Cannot kill a frozen primary that was replaced"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_majority_is_of_all_sentinels() {
        for (named, all, expected) in [
            ("a a", 3, Some("a")),
            ("a", 3, None),
            ("a b", 3, None),
            ("a a b", 3, Some("a")),
            ("a a", 4, None),
            ("a a b b b", 5, Some("b")),
            ("", 1, None),
            ("a", 1, Some("a")),
        ] {
            let hosts: Vec<String> = named.split_whitespace().map(str::to_owned).collect();
            assert_eq!(majority(&hosts, all), expected, "{named} of {all}");
        }
    }

    #[test]
    fn only_a_later_configuration_makes_a_primary_a_replica() {
        let at = |primary, epoch| Position {
            history: "h".to_owned(),
            offset: 1,
            epoch,
            primary,
            clean: false,
            outdated: None,
            recorded_at: 1,
        };
        for (last, since, expected) in [
            (at(true, 3), at(false, 4), true),
            // Recorded before the server was promoted.
            (at(true, 4), at(false, 3), false),
            (at(true, 3), at(false, 3), false),
            (at(true, 3), at(true, 4), false),
        ] {
            assert_eq!(
                became_replica(&last, &since),
                expected,
                "{last:?} {since:?}"
            );
        }
    }
}
