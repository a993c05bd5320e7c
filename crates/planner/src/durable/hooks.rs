//! What durable writes mean for hooks: they leave the roles of the servers to the electors.

use std::collections::BTreeMap;

use super::{Era, Log, Orders, Record, Standing, Voter, Voters};
use crate::{
    UnitName,
    limits::DURABLE_UNITS_MIN,
    observation::{Intent, Observation, Unit},
    peer_data::{AppData, UnitData, UnitState},
};

impl AppData {
    /// Returns the era of durable writes.
    #[must_use]
    pub fn era(&self) -> Era {
        Era {
            generation: self.bootstrap.as_ref().map_or(0, |it| it.generation),
            switches: self.durable_switches,
        }
    }
}

/// Returns the number of switches that the leader writes when the option is `wanted` or not. It never goes back, even
/// if the databag has lost it.
#[must_use]
pub fn switches(app: &AppData, record: Option<&Record>, wanted: bool) -> u64 {
    let recorded = record.map_or(0, |it| it.era.switches);
    let switches = app.durable_switches.max(recorded);
    switches.saturating_add(u64::from((switches % 2 == 1) != wanted))
}

/// Returns whether electors choose the primary. A unit that has lost its `record` learns that from the databags.
pub fn is_elected<'a>(
    record: Option<&Record>,
    app: &AppData,
    mut units: impl Iterator<Item = &'a UnitData>,
) -> bool {
    record.is_some() || units.any(|it| it.settled == Some(app.era()))
}

impl Record {
    /// Returns whether it holds for `unit`, whose databags say `era`.
    #[must_use]
    pub fn holds_for(&self, unit: &UnitName, era: Era) -> bool {
        self.unit == unit.number() && self.era >= era
    }
}

impl Orders {
    /// Returns the orders for the elector of `me`, which is among `units`. `voters` were read before Juju was asked for
    /// the units, so one that is missing there is certainly gone.
    #[must_use]
    pub fn of(
        me: &UnitName,
        intent: &Intent,
        app: &AppData,
        units: &BTreeMap<UnitName, Unit>,
        voters: &Voters,
    ) -> Self {
        let era = app.era();
        let state = |voter: Voter| {
            let found = units.iter().find(|(name, _)| name.number() == voter);
            found.map(|(_, unit)| unit.data.state)
        };
        let has_left = |voter: &Voter| {
            let is_here = matches!(state(*voter), Some(UnitState::New | UnitState::Member));
            !is_here && *voter != me.number()
        };
        let members = units
            .iter()
            .filter(|it| it.1.data.state == UnitState::Member);
        Self {
            era,
            unit: me.number(),
            standing: match state(me.number()) {
                _ if *intent == Intent::Leave => Standing::Leaving,
                Some(UnitState::New) => Standing::Joining,
                Some(UnitState::Member) => Standing::Member,
                Some(UnitState::Detached | UnitState::Left) | None => Standing::Leaving,
            },
            ready: false,
            settled: units.iter().any(|(_, it)| it.data.settled == Some(era)),
            members: members.map(|(name, _)| name.number()).collect(),
            gone: voters.units.iter().copied().filter(has_left).collect(),
            gone_from: voters.version,
            log: Log::Off,
        }
    }
}

impl Log {
    /// Returns what the server's `settings` ask of the append-only file.
    #[must_use]
    pub fn of(settings: &BTreeMap<String, String>) -> Self {
        let is = |name: &str, value: &str| settings.get(name).is_some_and(|it| it == value);
        if !is("appendonly", "yes") {
            Self::Off
        } else if is("appendfsync", "always") && !is("no-appendfsync-on-rewrite", "yes") {
            Self::Always
        } else {
            Self::On
        }
    }
}

/// How far the guarantee of durable writes has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Promise {
    /// The option is off.
    Off,
    /// There are too few members.
    TooFewUnits,
    /// It does not hold yet. These members are awaited, as far as this unit knows.
    Awaits(Vec<UnitName>),
    /// It holds since this time, in seconds since 1970.
    Holds(u64),
}

impl std::fmt::Display for Promise {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Off => f.write_str("writes are not durable"),
            Self::TooFewUnits => f.write_str("writes are not durable yet: that needs three units"),
            Self::Awaits(silent) if silent.is_empty() => {
                f.write_str("writes are not durable yet: the units are preparing")
            }
            Self::Awaits(silent) => {
                let names: Vec<&str> = silent.iter().map(UnitName::as_str).collect();
                write!(
                    f,
                    "writes are not durable yet: waiting for {}",
                    names.join(", ")
                )
            }
            Self::Holds(since) => {
                let at = i64::try_from(*since)
                    .ok()
                    .and_then(|it| jiff::Timestamp::from_second(it).ok());
                write!(f, "durable writes since {}", at.unwrap_or_default())
            }
        }
    }
}

impl Observation {
    /// Returns whether electors choose the primary. Hooks and Sentinel then change no server's role.
    #[must_use]
    pub fn is_elected(&self) -> bool {
        let units = self.units.values().map(|it| &it.data);
        is_elected(self.local.term_record.as_ref(), &self.app, units) && !self.era_is_over()
    }

    /// Returns whether the vote of `unit` counts, as far as this unit knows.
    #[must_use]
    pub fn is_voter(&self, unit: &UnitName) -> bool {
        let record = self.local.term_record.as_ref();
        record.is_some_and(|it| it.voters.has(unit.number()))
    }

    /// Returns how far the promise of durable writes has come.
    #[must_use]
    pub fn promise(&self) -> Promise {
        let since = self
            .local
            .term_record
            .as_ref()
            .and_then(|it| it.voters.since);
        match since {
            _ if !self.app.era().is_on() => Promise::Off,
            _ if self.members().len() < DURABLE_UNITS_MIN => Promise::TooFewUnits,
            Some(since) => Promise::Holds(since),
            None => Promise::Awaits(self.silent_members()),
        }
    }

    /// Returns whether the voters are settled, and are exactly the members.
    #[must_use]
    pub fn voters_are_members(&self) -> bool {
        let members = self.members();
        let voters = self.local.term_record.as_ref().map(|it| &it.voters);
        voters.is_some_and(|it| {
            it.settled
                && members
                    .iter()
                    .map(UnitName::number)
                    .eq(it.units.iter().copied())
        })
    }
}
