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
//! Nor one that has been started since the watcher last saw a primary, and is only slow to answer.
//!
//! If the whole machine froze, the watcher froze with it. That counts as silence, too.

use tokio::time::timeout;
use tracing::warn;

use crate::{
    daemons::wake::Waker,
    data::{
        last_start::{Kills, LastStart},
        position,
    },
    observe::sentinels,
    unit::{
        connections::server_client,
        limits::{FROZEN_ASK_LIMIT, FROZEN_SILENCE},
    },
};
use planner::{
    frozen::{self, Silent},
    peer_data::Identity,
    starting::Killer,
};
use valkey::{Credentials, Role};
use workload::{Backend as _, Service, Signal, Workload};

use super::local_server::{Heard, News};

/// Listens to the news from the local server for as long as this future is polled.
pub(super) async fn guard(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
    mut news: News,
    waker: &Waker,
) {
    let mut refused_writes = false;
    loop {
        match news.next().await {
            // A server that is busy with a script resumes like a frozen one.
            Heard::Silence(silent_for) | Heard::Busy(silent_for)
                if silent_for >= FROZEN_SILENCE => {}
            Heard::Answer(answer) => {
                refused_writes = answer.rejects_writes() || answer.info.role == Role::Replica;
                continue;
            }
            Heard::Silence(_) | Heard::Busy(_) | Heard::Ended => continue,
        }
        if let Some(epoch) = epoch_as_primary(workload, refused_writes).await
            && let Some(successor) = replaced_by(workload, address, credentials, epoch).await
            // The questions take time, in which the server may have ended and started again.
            && position::is_of_last_start(workload).await
        {
            kill(workload, &successor, waker).await;
        }
        // Otherwise, an isolated server that answers would seem frozen as long as the Sentinels do not.
        news.catch_up();
    }
}

async fn epoch_as_primary(workload: &Workload, refused_writes: bool) -> Option<u64> {
    let identity = workload.read_identity::<Identity>().await.ok().flatten();
    frozen::epoch_as_primary(Silent {
        watched: position::recorded(workload).await.as_ref(),
        is_same_process: position::is_of_last_start(workload).await,
        recorded: identity.and_then(|it| it.position).as_ref(),
        refused_writes,
    })
}

/// Returns the host of the new primary, if the one of `epoch` has certainly been replaced.
async fn replaced_by(
    workload: &Workload,
    address: &str,
    credentials: &Credentials,
    epoch: u64,
) -> Option<String> {
    let views = sentinels::views(workload, address, credentials).await?;
    let named: Vec<_> = views
        .iter()
        .map(|view| view.as_ref().map(|it| (it.address.host(), it.config_epoch)))
        .collect();
    let successor = frozen::successor(&named, epoch, address)?;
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

/// Kills the server. The pre-start check brings it back as a replica.
async fn kill(workload: &Workload, successor: &str, waker: &Waker) {
    let mark = LastStart::mark(workload).await;
    match workload.signal(Service::Server, Signal::Kill).await {
        Ok(()) => {
            // The record only explains the end, and a disk that hangs may be why the server froze.
            drop(
                timeout(
                    FROZEN_ASK_LIMIT,
                    Kills::add(workload, mark, Killer::Watcher),
                )
                .await,
            );
            warn!(successor, "Killed a frozen primary that had been replaced");
            waker.wake("a frozen primary was killed");
        }
        Err(error) => warn!(
            error = format!("{error:#}"),
            "Cannot kill a frozen primary that was replaced"
        ),
    }
}
