//! What people can do about the reason for which a unit waits.

use planner::{Reason, durable::Obstacle};

/// Returns what the user can do about a reason, or `None` if the charm solves it.
pub(super) const fn advice(reason: &Reason) -> Option<&'static str> {
    match reason {
        Reason::NoStorage => {
            Some("wait for the storage; if it is not attached, check `juju storage`")
        }
        Reason::StorageProblem(_) => {
            Some("fix the problem in the message (owner, read-only, full) on the unit's machine")
        }
        Reason::Downgrade { .. } => Some(
            "attach or install the version in the message or a newer one; the charm detects it automatically",
        ),
        Reason::NoServerBinary => {
            Some("install Valkey on the unit's machine; the charm detects it automatically")
        }
        Reason::UsersUnreadable(_) => Some(
            "grant the secret with `juju grant-secret`, or fix the secret that `system-users` names",
        ),
        Reason::ForeignData { needed: false, .. } => Some(
            "use that data with action `confirm-data-source` on the leader, or remove this unit; its storage stays unchanged",
        ),
        Reason::ForeignData { .. } => Some(
            "remove this unit; its storage stays unchanged. To use that data, deploy another application with it (`juju deploy --attach-storage`)",
        ),
        Reason::DataAway { .. } => Some(
            "add a unit with the storage that has the data (`juju storage`, `juju add-unit --attach-storage`); if the storage is lost, start with an empty database with action `confirm-data-source` on the leader",
        ),
        Reason::DataLeftBehind(_) => Some(
            "start with an empty database with action `confirm-data-source` on the leader (`empty=true`). Then start a Valkey server on the former volume, which still exists in Kubernetes, and import its data with action `import-data`",
        ),
        Reason::NoElection(silent) if silent.is_empty() => Some(
            "an election takes seconds; if this persists, check with action `show-topology` on each unit that they all reach each other",
        ),
        Reason::NoElection(_) | Reason::VoterMissing(_) => Some(
            "bring the missing units back, which loses nothing. Only if that is impossible, remove them with `juju remove-unit --force` or choose a unit's data with action `confirm-data-source`, and lose the writes that only they have",
        ),
        Reason::CannotVote(_, Obstacle::Elector) => Some(
            "the watcher restarts that unit's gateway within 10 s; if this persists, check the gateway's log and whether the disk hangs. No data is at risk",
        ),
        Reason::CannotVote(_, Obstacle::Storage) => {
            Some("free disk space on that unit, or repair its disk. No data is at risk")
        }
        Reason::CannotVote(_, Obstacle::Record | Obstacle::NoRecord) => {
            Some("see that unit's status, and check that it reaches all other members")
        }
        Reason::StillVoter => Some(
            "bring the missing units back, or remove them first with `juju remove-unit --force`",
        ),
        Reason::BestCopyMissing(_) => Some(
            "bring the missing unit back; if that is impossible, choose another unit's data with action `confirm-data-source` on the leader",
        ),
        Reason::TooFewSentinels { .. } => Some(
            "bring the missing units back; remove those that will not come back with `juju remove-unit --force`, and see action `confirm-data-source`",
        ),
        Reason::NoPrimary => Some(
            "if this persists, check the Sentinels with action `show-topology`; after a full outage, choose the data with action `confirm-data-source`",
        ),
        Reason::Paused(_) => Some(
            "check the refreshed units; then run action `resume-refresh`, or go back with the command from `pre-refresh-check`",
        ),
        Reason::NoTarget(_) => Some("check with action `show-topology` why no replica is in sync"),
        Reason::LastCopy(_) => Some(
            "add or repair a unit, so that it can copy the data; `juju remove-unit --force` discards the data",
        ),
        Reason::HidesData { .. } => Some(
            "raise option `databases` again, or stop using the higher databases and empty them",
        ),
        Reason::DiskTrouble(_) => {
            Some("free disk space or repair the disk; check the server's log")
        }
        Reason::Detached => Some("attach storage to start the unit again, or remove the unit"),
        Reason::ServerSilent(_) => {
            Some("if this persists, check the server's log on the unit's machine")
        }
        Reason::Lock { .. }
        | Reason::LeaseHeld(_)
        | Reason::CopyAwaited(_)
        | Reason::BootstrapUnitNotReady(_)
        | Reason::LeaseUnavailable => {
            Some("if this persists, check the unit in the message with `juju status`")
        }
        Reason::NoPeerRelation
        | Reason::NotBootstrapped
        | Reason::Loading(_)
        | Reason::Syncing { .. }
        | Reason::Discovery { .. }
        | Reason::FailingOver
        | Reason::Degraded(_)
        | Reason::Leaving => None,
    }
}
