//! Scripts of faults, as data and as text that can be pasted into a test.

use std::{fmt, str::FromStr};

use testkit::models::Millis;

/// The simulated version of Juju. The versions differ in when other units learn about a departure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Variant {
    /// The remaining units learn about a removal as soon as it begins.
    Juju36,
    /// The remaining units learn about a removal when the unit is gone. They miss changes that are reverted.
    Juju40,
    /// Like 4.0, but the remaining units never learn about a removal.
    Silent,
}

/// A run: its initial state and its faults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Script {
    /// Seed for all randomness in the run.
    pub seed: u64,
    /// Number of units at the beginning.
    pub units: u8,
    /// The version of Juju.
    pub variant: Variant,
    /// Size of the data in MiB, apart from what the clients write.
    pub mib: u64,
    /// The faults and their times, in order of time.
    pub faults: Vec<(Millis, Fault)>,
}

macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident $word:literal ($($field:ident: $kind:ty),*);)*) => {
        /// A fault. Units are given by number. If a unit does not exist at that time, the fault is skipped. Times are
        /// in milliseconds.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Fault {
            $($(#[$doc])* $name { $(#[allow(missing_docs, reason = "documented on the variant")] $field: $kind),* },)*
        }

        impl fmt::Display for Fault {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$name { $($field),* } => {
                        f.write_str($word)?;
                        $(write!(f, " {}", $field)?;)*
                        Ok(())
                    })*
                }
            }
        }

        impl FromStr for Fault {
            type Err = String;

            #[allow(unused_mut, unused_variables, reason = "some faults have no numbers")]
            fn from_str(text: &str) -> Result<Self, String> {
                let mut words = text.split_whitespace();
                let name = words.next().unwrap_or_default();
                match name {
                    $($word => {
                        $(let $field: $kind = words
                            .next()
                            .and_then(|word| word.parse().ok())
                            .ok_or_else(|| format!("cannot read {text:?}: {} is missing", stringify!($field)))?;)*
                        Ok(Self::$name { $($field),* })
                    })*
                    other => Err(format!("cannot read {text:?}: unknown fault {other:?}")),
                }
            }
        }
    };
}

faults! {
    /// The server of a unit is killed.
    KillServer "kill-server" (unit: u8);
    /// The Sentinel of a unit is killed.
    KillSentinel "kill-sentinel" (unit: u8);
    /// The server, the Sentinel and the watcher of a unit are killed.
    KillUnit "kill-unit" (unit: u8);
    /// The watcher of a unit is killed.
    KillWatcher "kill-watcher" (unit: u8);
    /// The gateway of a unit is killed.
    KillGateway "kill-gateway" (unit: u8);
    /// The gateway of a unit hangs until somebody restarts it.
    HangGateway "hang-gateway" (unit: u8);
    /// Option `aof-appendfsync` is set to `always`.
    SyncAlways "sync-always" ();
    /// The machine shuts down in an orderly way and returns after a time.
    Restart "restart" (unit: u8, duration: Millis);
    /// For a time, the charm cannot write to the storage. The server does not notice, as between two snapshots.
    ReadOnlyDisk "read-only-disk" (unit: u8, duration: Millis);
    /// Somebody pauses the writes of a server for a time.
    PauseWrites "pause-writes" (unit: u8, duration: Millis);
    /// The gateways are switched on, with durable writes or without.
    DurableWrites "durable-writes" (on: bool);
    /// The server of a unit freezes for a time.
    FreezeServer "freeze-server" (unit: u8, duration: Millis);
    /// The Sentinel of a unit freezes for a time.
    FreezeSentinel "freeze-sentinel" (unit: u8, duration: Millis);
    /// The whole machine freezes for a time.
    FreezeMachine "freeze-machine" (unit: u8, duration: Millis);
    /// The machine loses power and returns after a time.
    Reboot "reboot" (unit: u8, duration: Millis);
    /// The same, but its disk is empty afterwards.
    LoseDisk "lose-disk" (unit: u8, duration: Millis);
    /// The machine is lost permanently. A person removes the unit by force after a time.
    LoseMachine "lose-machine" (unit: u8, duration: Millis);
    /// The machine loses power and returns with another address.
    MoveAddress "move-address" (unit: u8, duration: Millis);
    /// All machines lose power together and return one after another, with the interval `apart`.
    RebootAll "reboot-all" (duration: Millis, apart: Millis);
    /// The unit is cut off from all others for a time.
    CutOff "cut-off" (unit: u8, duration: Millis);
    /// Two units are cut off from each other for a time.
    CutPair "cut-pair" (unit: u8, other: u8, duration: Millis);
    /// Packets from one unit to another are lost for a time.
    CutOneWay "cut-one-way" (unit: u8, other: u8, duration: Millis);
    /// The append-only log reaches the disk late for a time.
    SlowDisk "slow-disk" (unit: u8, duration: Millis);
    /// The disk is full for a time.
    FullDisk "full-disk" (unit: u8, duration: Millis);
    /// A replica receives its data late for a time.
    SlowReplication "slow-replication" (unit: u8, delay: Millis, duration: Millis);
    /// Full copies that begin within this time take longer.
    SlowCopies "slow-copies" (longer: Millis, duration: Millis);
    /// From now on, the servers report forks of this duration.
    SlowForks "slow-forks" (took: Millis);
    /// Juju's agent of a unit runs no hooks for a time.
    AgentAway "agent-away" (unit: u8, duration: Millis);
    /// The watcher's calls to Juju are lost for a time.
    LoseWakeups "lose-wakeups" (unit: u8, duration: Millis);
    /// For a time, the unit's commands that change a setting of its server time out, except for the priority.
    LoseSettings "lose-settings" (unit: u8, duration: Millis);
    /// The unit's hook is killed after this number of further commands, which still take effect.
    KillHook "kill-hook" (unit: u8, after: u64);
    /// The answer to a command of the unit is lost, after this number of further ones. The command still takes effect.
    LoseAnswer "lose-answer" (unit: u8, after: u64);
    /// Another unit becomes the leader at once.
    MoveLeader "move-leader" (unit: u8);
    /// A unit is added.
    AddUnit "add-unit" ();
    /// A unit is added with storage that an earlier unit has left behind.
    AddUnitReusing "add-unit-reusing" ();
    /// A unit is removed normally.
    RemoveUnit "remove-unit" (unit: u8);
    /// A unit is removed by force, without any hook, and its machine is stopped.
    ForceRemove "force-remove" (unit: u8);
    /// The unit's storage is detached and attached again after a time.
    DetachStorage "detach-storage" (unit: u8, duration: Millis);
    /// A setting changes that the server reads only at start.
    StartOption "start-option" (value: u64);
    /// After each of its next `starts`, the server of a unit refuses connections for a time.
    SlowStarts "slow-starts" (unit: u8, starts: u8, takes: Millis);
    /// The same, but the server accepts connections and is silent.
    SilentStarts "silent-starts" (unit: u8, starts: u8, takes: Millis);
    /// A client application is related, unless it is already. Number 0 uses version 1 of the interface, the others use
    /// the one without a version, and number 2 belongs to another model.
    Relate "relate" (client: u8);
    /// The relation of a client application is removed normally.
    RemoveRelation "remove-relation" (client: u8);
    /// It is removed by force: at once, and without any hook.
    ForceRemoveRelation "force-remove-relation" (client: u8);
    /// A client application is removed by force. Its relation is gone after a time, but the hooks for its end still run.
    ForceRemoveApplication "force-remove-application" (client: u8, after: Millis);
    /// The secret of option `system-users` gets new passwords. `users` has one bit for each internal user.
    ChangePasswords "change-passwords" (users: u8);
    /// A user runs `FLUSHALL` on the primary.
    FlushAll "flush-all" ();
    /// A user sets `min-replicas-to-write`.
    SetMinReplicas "set-min-replicas" (unit: u8, value: u64);
    /// A user sets `replica-priority`.
    SetPriority "set-priority" (unit: u8, value: u64);
    /// A user runs `SENTINEL RESET` on one Sentinel.
    ResetSentinel "reset-sentinel" (unit: u8);
    /// A user runs `SENTINEL FAILOVER` on one Sentinel.
    PlainFailover "plain-failover" (unit: u8);
}

/// The harm that a fault may do, according to the guarantees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Harm {
    /// The fault is planned, or no failure of a server: it excuses no lost write.
    None,
    /// The fault is unplanned and lasts this many milliseconds: writes that no promotable replica had may be lost.
    Writes(Millis),
}

impl Fault {
    /// Returns how long the fault lasts.
    pub const fn duration(&self) -> Millis {
        match self {
            Self::FreezeServer { duration, .. }
            | Self::FreezeSentinel { duration, .. }
            | Self::FreezeMachine { duration, .. }
            | Self::Reboot { duration, .. }
            | Self::LoseDisk { duration, .. }
            | Self::LoseMachine { duration, .. }
            | Self::MoveAddress { duration, .. }
            | Self::CutOff { duration, .. }
            | Self::CutPair { duration, .. }
            | Self::CutOneWay { duration, .. }
            | Self::SlowDisk { duration, .. }
            | Self::FullDisk { duration, .. }
            | Self::ReadOnlyDisk { duration, .. }
            | Self::PauseWrites { duration, .. }
            | Self::Restart { duration, .. }
            | Self::SlowReplication { duration, .. }
            | Self::AgentAway { duration, .. }
            | Self::LoseWakeups { duration, .. }
            | Self::LoseSettings { duration, .. }
            | Self::DetachStorage { duration, .. } => *duration,
            Self::RebootAll { duration, apart } => *duration + *apart * 8,
            Self::SlowCopies { longer, duration } => *duration + *longer,
            _ => 0,
        }
    }

    /// Returns the harm that the fault may do.
    pub const fn harm(&self) -> Harm {
        match self {
            Self::KillServer { .. }
            | Self::KillUnit { .. }
            | Self::FreezeServer { .. }
            | Self::FreezeMachine { .. }
            | Self::Reboot { .. }
            | Self::LoseDisk { .. }
            | Self::LoseMachine { .. }
            | Self::MoveAddress { .. }
            | Self::RebootAll { .. }
            | Self::CutOff { .. }
            | Self::CutPair { .. }
            | Self::CutOneWay { .. }
            | Self::SlowReplication { .. }
            | Self::ForceRemove { .. }
            | Self::SetMinReplicas { .. }
            | Self::PlainFailover { .. }
            | Self::ReadOnlyDisk { .. }
            | Self::PauseWrites { .. }
            | Self::FullDisk { .. } => Harm::Writes(self.duration()),
            _ => Harm::None,
        }
    }
}

impl fmt::Display for Variant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Juju36 => "3.6",
            Self::Juju40 => "4.0",
            Self::Silent => "silent",
        })
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "seed={} units={} juju={} mib={}",
            self.seed, self.units, self.variant, self.mib
        )?;
        for (at, fault) in &self.faults {
            writeln!(f, "{at} {fault}")?;
        }
        Ok(())
    }
}

impl FromStr for Script {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut lines = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        let head = lines.next().ok_or("cannot read an empty script")?;
        let value = |name: &str| {
            head.split_whitespace()
                .find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
                .ok_or_else(|| format!("cannot read {head:?}: {name} is missing"))
        };
        let number = |name: &str| -> Result<u64, String> {
            value(name)?
                .parse()
                .map_err(|_| format!("cannot read {head:?}: {name} is not a number"))
        };
        let variant = match value("juju")? {
            "3.6" => Variant::Juju36,
            "4.0" => Variant::Juju40,
            "silent" => Variant::Silent,
            other => return Err(format!("cannot read {head:?}: unknown Juju {other}")),
        };
        let mut faults = Vec::new();
        for line in lines {
            let (at, fault) = line
                .split_once(' ')
                .ok_or_else(|| format!("cannot read {line:?}"))?;
            let at = at.parse().map_err(|_| format!("cannot read {line:?}"))?;
            faults.push((at, fault.parse()?));
        }
        faults.sort_by_key(|(at, _)| *at);
        Ok(Self {
            seed: number("seed")?,
            units: u8::try_from(number("units")?).map_err(|_| "too many units".to_owned())?,
            variant,
            mib: value("mib").map_or(Ok(0), |_| number("mib"))?,
            faults,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_read_as_they_are_written() {
        for seed in 0..500 {
            let script = crate::generate::script(seed);
            assert_eq!(script.to_string().parse(), Ok(script));
        }
    }

    #[test]
    fn unreadable_scripts_are_rejected() {
        for text in [
            "",
            "units=3",
            "seed=1 units=3 juju=5",
            "seed=1 units=3 juju=4.0\n5 explode 1",
            "seed=1 units=3 juju=4.0\n5 cut-off 1",
        ] {
            assert!(text.parse::<Script>().is_err(), "{text:?}");
        }
    }
}
