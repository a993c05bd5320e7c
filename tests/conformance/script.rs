//! A small language for steps on a group of servers and Sentinels and for what is observed afterwards. The same script
//! runs on the models and on real processes.

use std::fmt;

/// One step. The numbers are units, and the first one is 0.
#[derive(Debug, Clone, Copy)]
pub enum Do {
    /// `kill -9` of a server.
    Kill(usize),
    /// Starts a server with its data from the log, as a replica of another one or as a primary.
    Start(usize, Option<usize>),
    /// Deletes a server's data and starts it as a primary.
    StartEmpty(usize),
    /// Starts a server from its snapshot, as a replica of another one or as a primary.
    StartSnapshot(usize, Option<usize>),
    /// `SHUTDOWN SAVE`.
    Shutdown(usize),
    /// `SIGSTOP` of a server.
    Freeze(usize),
    /// `SIGCONT` of a server.
    Thaw(usize),
    /// `SIGSTOP` of a Sentinel.
    FreezeSentinel(usize),
    /// `SIGCONT` of a Sentinel.
    ThawSentinel(usize),
    /// Kills a Sentinel.
    StopSentinel(usize),
    /// Starts a Sentinel with its old file, and shortens its periods.
    StartSentinel(usize),
    /// `REPLICAOF` another unit, or `NO ONE`.
    ReplicaOf(usize, Option<usize>),
    /// Plain `SENTINEL FAILOVER` on a Sentinel; records its answer.
    Failover(usize),
    /// `SENTINEL RESET`.
    Reset(usize),
    /// `SENTINEL SET quorum`.
    Quorum(usize, usize),
    /// `replica-priority`.
    Priority(usize, u64),
    /// `min-replicas-to-write` on all servers.
    MinReplicas(u64),
    /// Asks all Sentinels for their votes in an epoch that is higher than the highest known one by 1 and this number;
    /// records how many were given.
    Votes(u64),
    /// `FAILOVER TO` from a primary to a replica.
    FailoverTo(usize, usize),
    /// `REPLCONF GETACK` to a replica.
    GetAck(usize),
    /// Sends a heartbeat from a primary; records how many replicas acknowledge it, and whether a replica hears it.
    Heartbeat(usize, usize),
    /// Records whether a Sentinel has missed the primary, and the Sentinel of unit 0, for two seconds.
    Misses(usize),
    /// Publishes to all Sentinels, in the epoch of the last votes, that this unit is the primary.
    Hello(usize),
    /// Writes one key to a server; records its answer.
    Write(usize),
    /// Writes that many keys to a server and ignores its answers.
    Writes(usize, u32),
    /// Sends one write to a frozen server and does not wait for the answer.
    WriteLater(usize),
    /// Isolates a unit from the others by dropping packets.
    CutOff(usize),
    /// Ends an isolation.
    Heal(usize),
    /// Lets time pass, in milliseconds.
    Wait(u64),
    /// Waits until a condition holds, for at most that many milliseconds; records how long it took.
    Until(Cond, u64),
    /// Records whether a condition holds.
    Is(Cond),
    /// Records whether a server lacks acknowledged writes: `none` or `some`.
    Missing(usize),
    /// Records whether the Sentinels' epoch rose since the last such step.
    Epoch,
    /// Records which kinds of copies a server's process has sent since the last such step: `partial`, `full`.
    Copies(usize),
    /// Records whether a server has `the same` replication id as at the last such step, or `another`.
    Id(usize),
    /// Writes to a server without pause until it refuses; records how long that took.
    WriteUntilRefused(usize, u64),
}

/// A condition.
#[derive(Debug, Clone, Copy)]
pub enum Cond {
    /// A server reports itself as a primary.
    Primary(usize),
    /// A server reports itself as a replica.
    Replica(usize),
    /// A server follows another, and the link is up.
    Follows(usize, usize),
    /// Any other unit is a primary.
    OtherPrimary(usize),
    /// All Sentinels that answer name this unit.
    AllName(usize),
    /// A Sentinel names this unit.
    Names(usize, usize),
    /// A Sentinel considers the primary down.
    Down(usize),
    /// A Sentinel knows that many other Sentinels and promotable replicas.
    View(usize, usize, usize),
    /// A Sentinel lists that many other Sentinels and replicas, including those that are down.
    Lists(usize, usize, usize),
    /// A Sentinel lists a replica with this priority.
    SeesPriority(usize, u64),
    /// A server streams its writes to that many replicas.
    Streams(usize, usize),
}

/// The state of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerState {
    pub id: String,
    pub follows: Option<usize>,
    pub link_up: bool,
    pub streams: usize,
    pub copies: (u64, u64),
}

/// The state of a Sentinel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SentinelState {
    pub names: usize,
    pub epoch: u64,
    pub down: bool,
    pub others: usize,
    /// Promotable replicas.
    pub replicas: usize,
    pub priorities: Vec<u64>,
    /// Other Sentinels and replicas, including those that are down.
    pub listed: (usize, usize),
}

/// What a step recorded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A text, which has to be the same on both sides.
    Text(String),
    /// A duration in milliseconds.
    Took(u64),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Took(ms) => write!(f, "{ms} ms"),
        }
    }
}

/// Something that can run a script: three units that know each other, with unit 0 as the primary.
pub trait World {
    /// Performs a step that changes something; returns the answer if it matters.
    async fn act(&mut self, act: Do) -> Option<String>;
    /// Lets time pass.
    async fn wait(&mut self, ms: u64);
    /// Returns the time in milliseconds.
    fn now(&self) -> u64;
    /// Returns the state of a server, if it answers.
    async fn server(&mut self, unit: usize) -> Option<ServerState>;
    /// Returns the state of a Sentinel, if it answers.
    async fn sentinel(&mut self, unit: usize) -> Option<SentinelState>;
    /// Writes a new key; returns the answer in one word.
    async fn write(&mut self, unit: usize) -> String;
    /// Counts the acknowledged writes that a server lacks.
    async fn missing(&mut self, unit: usize) -> usize;
    /// Returns how many units there are.
    fn units(&self) -> usize;
}

async fn holds(world: &mut impl World, cond: Cond) -> bool {
    match cond {
        Cond::Primary(unit) => world
            .server(unit)
            .await
            .is_some_and(|state| state.follows.is_none()),
        Cond::Replica(unit) => world
            .server(unit)
            .await
            .is_some_and(|state| state.follows.is_some()),
        Cond::Follows(unit, of) => {
            let state = world.server(unit).await;
            state.is_some_and(|state| state.follows == Some(of) && state.link_up)
        }
        Cond::OtherPrimary(unit) => {
            for other in (0..world.units()).filter(|other| *other != unit) {
                if world
                    .server(other)
                    .await
                    .is_some_and(|state| state.follows.is_none())
                {
                    return true;
                }
            }
            false
        }
        Cond::AllName(unit) => {
            for at in 0..world.units() {
                if world
                    .sentinel(at)
                    .await
                    .is_some_and(|state| state.names != unit)
                {
                    return false;
                }
            }
            true
        }
        Cond::Names(at, unit) => world
            .sentinel(at)
            .await
            .is_some_and(|state| state.names == unit),
        Cond::Down(at) => world.sentinel(at).await.is_some_and(|state| state.down),
        Cond::View(at, others, replicas) => {
            let state = world.sentinel(at).await;
            state.is_some_and(|state| state.others == others && state.replicas == replicas)
        }
        Cond::Lists(at, others, replicas) => {
            let state = world.sentinel(at).await;
            state.is_some_and(|state| state.listed == (others, replicas))
        }
        Cond::SeesPriority(at, priority) => {
            let state = world.sentinel(at).await;
            state.is_some_and(|state| state.priorities.contains(&priority))
        }
        Cond::Streams(unit, count) => world
            .server(unit)
            .await
            .is_some_and(|state| state.streams == count),
    }
}

async fn epoch(world: &mut impl World) -> u64 {
    let mut highest = 0;
    for unit in 0..world.units() {
        highest = highest.max(world.sentinel(unit).await.map_or(0, |state| state.epoch));
    }
    highest
}

/// Runs a script; returns what each step recorded.
///
/// # Panics
///
/// When a condition does not hold in time.
pub async fn run(name: &str, world: &mut impl World, steps: &[Do]) -> Vec<(Do, Value)> {
    let mut results = Vec::new();
    let mut last_epoch = epoch(world).await;
    let (mut copies, mut last_id) = (Vec::new(), None);
    for unit in 0..world.units() {
        copies.push(
            world
                .server(unit)
                .await
                .map_or((0, 0), |state| state.copies),
        );
    }
    for step in steps {
        let text = |text: &str| Some(Value::Text(text.to_owned()));
        let value = match *step {
            Do::Wait(ms) => {
                world.wait(ms).await;
                None
            }
            Do::Write(unit) => Some(Value::Text(world.write(unit).await)),
            Do::Writes(unit, count) => {
                for _ in 0..count {
                    world.write(unit).await;
                }
                None
            }
            Do::Until(cond, within) => {
                let start = world.now();
                while !holds(world, cond).await {
                    let waited = world.now() - start;
                    assert!(
                        waited < within,
                        "{name}: {step:?} does not hold after {waited} ms; before: {results:?}"
                    );
                    world.wait(10).await;
                }
                Some(Value::Took(world.now() - start))
            }
            Do::WriteUntilRefused(unit, within) => {
                let start = world.now();
                while world.write(unit).await == "ok" {
                    assert!(
                        world.now() - start < within,
                        "{name}: {step:?}: writes are still accepted"
                    );
                    world.wait(10).await;
                }
                Some(Value::Took(world.now() - start))
            }
            Do::Is(cond) => text(if holds(world, cond).await {
                "yes"
            } else {
                "no"
            }),
            Do::Id(unit) => {
                let id = world.server(unit).await.map(|state| state.id);
                let is_same = std::mem::replace(&mut last_id, id) == last_id;
                text(if is_same { "the same" } else { "another" })
            }
            Do::Missing(unit) => text(if world.missing(unit).await == 0 {
                "none"
            } else {
                "some"
            }),
            Do::Epoch => {
                let now = epoch(world).await;
                let rose = now > last_epoch;
                last_epoch = now;
                text(if rose { "rose" } else { "same" })
            }
            Do::Copies(unit) => {
                let now = world
                    .server(unit)
                    .await
                    .map_or((0, 0), |state| state.copies);
                let (partial, full) = (
                    now.0.saturating_sub(copies[unit].0),
                    now.1.saturating_sub(copies[unit].1),
                );
                copies[unit] = now;
                let many = |count| if count > 0 { "yes" } else { "no" };
                Some(Value::Text(format!(
                    "partial {}, full {}",
                    many(partial),
                    many(full)
                )))
            }
            act => {
                if let Do::Kill(unit) | Do::Shutdown(unit) = act {
                    copies[unit] = (0, 0);
                }
                world.act(act).await.map(Value::Text)
            }
        };
        results.extend(value.map(|value| (*step, value)));
    }
    results
}
