//! The scripts that run on the models and on real processes.

use crate::script::Cond::{
    AllName, Down, Follows, Lists, Names, OtherPrimary, Primary, Replica, SeesPriority, Streams,
    View,
};
use crate::script::Do::{
    self, Copies, CutOff, Epoch, Failover, FailoverTo, Freeze, FreezeSentinel, GetAck, Heal,
    Heartbeat, Hello, Id, Is, Kill, MinReplicas, Misses, Missing, Priority, Quorum, ReplicaOf,
    Reset, Shutdown, Start, StartEmpty, StartSentinel, StartSnapshot, StopSentinel, Thaw,
    ThawSentinel, Until, Votes, Wait, Write, WriteLater, WriteUntilRefused, Writes,
};

/// Makes Sentinel prefer unit 1 in a failover.
const PREFER_1: [Do; 2] = [Priority(1, 10), Until(SeesPriority(2, 10), 15_000)];

/// Prevents failovers: on a busy machine a restart may take longer than the detection time.
const NO_FAILOVER: [Do; 3] = [Quorum(0, 4), Quorum(1, 4), Quorum(2, 4)];

/// Restarts a server as with durable writes, as a replica of itself, and records whether it keeps its replication id.
const fn restart_detached(unit: usize) -> [Do; 4] {
    [
        Shutdown(unit),
        StartSnapshot(unit, Some(unit)),
        Until(Replica(unit), 10_000),
        Id(unit),
    ]
}

/// All scripts, each with its name.
#[allow(clippy::too_many_lines, reason = "a table")]
pub fn all() -> Vec<(&'static str, Vec<Do>)> {
    let preferred = |steps: &[Do]| PREFER_1.iter().chain(steps).copied().collect::<Vec<_>>();
    let without_failover =
        |steps: &[Do]| NO_FAILOVER.iter().chain(steps).copied().collect::<Vec<_>>();
    vec![
        (
            "a killed primary is replaced by the preferred replica and becomes a replica when it returns",
            preferred(&[
                Writes(0, 50),
                Kill(0),
                Until(Down(2), 10_000),
                Until(Primary(1), 20_000),
                Until(AllName(1), 20_000),
                Epoch,
                Missing(1),
                Until(Follows(2, 1), 20_000),
                Copies(1),
                Start(0, None),
                Until(Replica(0), 30_000),
                Until(Follows(0, 1), 20_000),
                Copies(1),
            ]),
        ),
        (
            "a snapshot has a replication id only after a link, or with a backlog",
            [
                &[
                    StopSentinel(0),
                    StopSentinel(1),
                    StopSentinel(2),
                    Writes(0, 5),
                    Id(1),
                ][..],
                &restart_detached(1),
                // It is promoted without a backlog, and so copies everything to its first replica.
                &[ReplicaOf(1, None), Id(1)],
                &restart_detached(1),
                &[ReplicaOf(1, None), Copies(1), Id(1), ReplicaOf(0, Some(1))],
                &[Until(Follows(0, 1), 20_000), Copies(1), Id(1)],
                &restart_detached(1),
                // A server that has loaded its log has never had a link.
                &[Kill(2), Start(2, Some(2)), Until(Replica(2), 10_000), Id(2)],
                &restart_detached(2),
            ]
            .concat(),
        ),
        (
            "a replica with priority 0 is never promoted",
            vec![
                Priority(1, 0),
                Until(SeesPriority(2, 0), 15_000),
                Kill(0),
                Until(Primary(2), 20_000),
                Is(Primary(1)),
                Missing(2),
            ],
        ),
        (
            "a frozen primary is replaced and engages its write fence",
            preferred(&[
                MinReplicas(1),
                Write(0),
                Freeze(0),
                WriteLater(0),
                Until(Primary(1), 20_000),
                Until(Follows(2, 1), 20_000),
                Wait(1_000),
                Thaw(0),
                Wait(200),
                Write(0),
                Until(Follows(0, 1), 30_000),
            ]),
        ),
        (
            "the write fence engages when the replicas freeze",
            vec![
                MinReplicas(1),
                Write(0),
                Freeze(1),
                Freeze(2),
                WriteUntilRefused(0, 20_000),
                Thaw(1),
                Wait(2_500),
                Write(0),
            ],
        ),
        (
            "heartbeats pass the write fence, and only replicas that run acknowledge them",
            without_failover(&[
                Until(Streams(0, 2), 20_000),
                MinReplicas(9_999),
                Write(0),
                Heartbeat(0, 1),
                Freeze(2),
                Heartbeat(0, 1),
            ]),
        ),
        (
            "Sentinel tells a silent server from a silent machine",
            without_failover(&[
                Misses(1),
                Freeze(0),
                Wait(3_500),
                Misses(1),
                StopSentinel(0),
                Wait(3_500),
                Misses(1),
            ]),
        ),
        (
            "an empty primary empties its replicas",
            without_failover(&[
                Writes(0, 20),
                Kill(0),
                StartEmpty(0),
                Wait(4_000),
                Is(Primary(0)),
                Missing(1),
                Missing(2),
            ]),
        ),
        (
            "a fast restart from the log keeps the data and needs full copies",
            without_failover(&[
                Writes(0, 20),
                Kill(0),
                Start(0, None),
                Until(Streams(0, 2), 20_000),
                Missing(0),
                Missing(1),
                Copies(0),
                Is(OtherPrimary(0)),
            ]),
        ),
        (
            "a restart from the snapshot continues from the old offset",
            without_failover(&[
                Writes(0, 20),
                Shutdown(0),
                StartSnapshot(0, None),
                Until(Streams(0, 2), 20_000),
                Missing(0),
                Missing(1),
                Copies(0),
            ]),
        ),
        (
            "a replica restarts from the log and from its snapshot",
            vec![
                Writes(0, 20),
                Copies(0),
                Kill(1),
                Start(1, Some(0)),
                Until(Follows(1, 0), 20_000),
                Copies(0),
                Shutdown(1),
                StartSnapshot(1, Some(0)),
                Until(Follows(1, 0), 20_000),
                Copies(0),
                Missing(1),
            ],
        ),
        (
            "a second primary becomes a replica",
            vec![
                ReplicaOf(2, None),
                Until(Replica(2), 30_000),
                Until(Follows(2, 0), 20_000),
                Epoch,
                Is(Primary(0)),
            ],
        ),
        (
            "a replica that follows the wrong server is corrected",
            vec![
                ReplicaOf(2, Some(1)),
                Until(Follows(2, 1), 10_000),
                Until(Follows(2, 0), 40_000),
            ],
        ),
        (
            "one Sentinel is reset",
            vec![
                Reset(1),
                Is(View(1, 2, 2)),
                Until(View(1, 2, 2), 20_000),
                Epoch,
            ],
        ),
        (
            "all Sentinels are reset, then the primary dies",
            vec![
                Reset(0),
                Reset(1),
                Reset(2),
                Kill(0),
                Wait(6_000),
                Is(OtherPrimary(0)),
            ],
        ),
        (
            "the plain failover while the old primary goes on",
            preferred(&[
                Writes(0, 20),
                Failover(2),
                Until(Primary(1), 20_000),
                Until(AllName(1), 20_000),
                Epoch,
                Until(Follows(0, 1), 30_000),
            ]),
        ),
        (
            "without a promotable replica there is no failover",
            vec![
                Priority(1, 0),
                Priority(2, 0),
                Wait(2_500),
                Failover(1),
                Kill(0),
                Wait(6_000),
                Is(OtherPrimary(0)),
            ],
        ),
        (
            "a switchover by votes, failover and hello",
            vec![
                Writes(0, 20),
                Votes(0),
                FailoverTo(0, 1),
                GetAck(1),
                Until(Primary(1), 5_000),
                Hello(1),
                Until(AllName(1), 2_000),
                ReplicaOf(2, Some(1)),
                Until(Follows(0, 1), 10_000),
                Until(Follows(2, 1), 10_000),
                Missing(1),
                Copies(1),
                Epoch,
                Wait(3_000),
                Is(AllName(1)),
                Kill(1),
                Until(OtherPrimary(1), 20_000),
            ],
        ),
        (
            "votes alone delay the Sentinels' own failover",
            vec![
                Votes(0),
                Votes(3),
                Kill(0),
                Wait(10_000),
                Is(OtherPrimary(0)),
                Until(OtherPrimary(0), 40_000),
            ],
        ),
        (
            "a planned failover to a frozen target is aborted",
            vec![
                MinReplicas(0),
                Freeze(1),
                Write(0),
                FailoverTo(0, 1),
                Wait(4_000),
                Write(0),
                Thaw(1),
                Until(Follows(1, 0), 20_000),
                Is(Primary(0)),
                Missing(1),
            ],
        ),
        (
            "a quorum that cannot be met prevents the failover",
            vec![
                Quorum(0, 3),
                Quorum(1, 3),
                Quorum(2, 3),
                StopSentinel(0),
                Kill(0),
                Wait(6_000),
                Is(OtherPrimary(0)),
                StartSentinel(0),
                Until(OtherPrimary(0), 45_000),
            ],
        ),
        (
            "a Sentinel that was down learns of the new primary",
            preferred(&[
                StopSentinel(0),
                Wait(1_500),
                Kill(0),
                Until(Primary(1), 25_000),
                StartSentinel(0),
                Until(Names(0, 1), 20_000),
                Epoch,
            ]),
        ),
        (
            "dead units stay listed until a reset",
            vec![
                Kill(2),
                StopSentinel(2),
                Wait(4_000),
                Is(Lists(1, 2, 2)),
                Reset(1),
                Until(View(1, 1, 1), 15_000),
                Wait(1_500),
                Is(Lists(1, 1, 1)),
                Is(Lists(0, 2, 2)),
                Epoch,
            ],
        ),
        (
            "a frozen replica returns to the list, since its primary still counts it",
            vec![
                Freeze(2),
                Wait(1_500),
                Reset(1),
                Until(View(1, 2, 1), 15_000),
                Wait(1_500),
                Is(Lists(1, 2, 2)),
                Thaw(2),
                Until(View(1, 2, 2), 15_000),
            ],
        ),
        (
            "a replica of a replica continues when its own primary is promoted",
            preferred(&[
                ReplicaOf(2, Some(1)),
                Until(Follows(2, 1), 10_000),
                Writes(0, 20),
                Kill(0),
                Until(Primary(1), 20_000),
                Until(Follows(2, 1), 10_000),
                Missing(2),
                Copies(1),
            ]),
        ),
        (
            "Sentinels that were frozen decide nothing for ten seconds, and then elect",
            vec![
                FreezeSentinel(0),
                FreezeSentinel(1),
                FreezeSentinel(2),
                Wait(3_500),
                ThawSentinel(0),
                ThawSentinel(1),
                ThawSentinel(2),
                Kill(0),
                Wait(6_000),
                Is(OtherPrimary(0)),
                Until(OtherPrimary(0), 25_000),
                Missing(1),
            ],
        ),
    ]
}

/// Scripts that cut units off from each other.
pub fn with_cuts() -> Vec<(&'static str, Vec<Do>)> {
    let preferred = |steps: &[Do]| PREFER_1.iter().chain(steps).copied().collect::<Vec<_>>();
    vec![
        (
            "an isolated primary engages its write fence, is replaced, and becomes a replica when it is back",
            preferred(&[
                MinReplicas(1),
                Writes(0, 50),
                CutOff(0),
                Until(Down(2), 10_000),
                Until(Primary(1), 20_000),
                WriteUntilRefused(0, 20_000),
                Until(Follows(2, 1), 20_000),
                Epoch,
                Is(Primary(0)),
                Is(Names(0, 0)),
                Heal(0),
                Until(Replica(0), 40_000),
                Until(Follows(0, 1), 20_000),
                Until(AllName(1), 40_000),
                Copies(1),
                Missing(1),
            ]),
        ),
        (
            "a primary that is isolated for less than the detection time stays the primary",
            vec![
                Writes(0, 50),
                Epoch,
                CutOff(0),
                Wait(400),
                Heal(0),
                Wait(3_000),
                Is(Primary(0)),
                Is(AllName(0)),
                Epoch,
                Until(Streams(0, 2), 20_000),
                Copies(0),
                Write(0),
            ],
        ),
        (
            "the heartbeats of an isolated primary reach nobody, and Sentinel misses its machine",
            vec![
                Quorum(1, 4),
                Quorum(2, 4),
                CutOff(0),
                Heartbeat(0, 1),
                Wait(2_000),
                Misses(1),
                Heal(0),
            ],
        ),
        (
            "a replica that was isolated continues from its old offset",
            vec![
                Writes(0, 50),
                Copies(0),
                CutOff(2),
                Writes(0, 50),
                Wait(4_000),
                Is(Primary(0)),
                Until(View(1, 1, 1), 10_000),
                Heal(2),
                Until(View(1, 2, 2), 40_000),
                Wait(4_000),
                Missing(2),
                Copies(0),
            ],
        ),
        (
            "a minority of Sentinels never starts a failover, however long it is isolated",
            vec![
                CutOff(2),
                Until(Down(2), 10_000),
                Wait(5_000),
                Is(Primary(0)),
                Is(Names(2, 0)),
                Is(Replica(2)),
                Heal(2),
                Until(View(2, 2, 2), 40_000),
                Is(AllName(0)),
                Epoch,
            ],
        ),
    ]
}
