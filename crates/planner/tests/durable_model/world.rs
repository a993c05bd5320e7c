//! A world of units in which the electors' own code runs. Only servers and the network are modelled.

use std::{collections::BTreeMap, time::Duration};

use planner::durable::{
    Act, Ballot, Clock, Era, Follows, Loaded, Log, Memory, Orders, Peer, Record, Server, Standing,
    Start, Statement, Trouble, Verdict, View, Voter, Waited, verdict,
};

const ERA: Era = Era {
    generation: 1,
    switches: 1,
};

/// How long a server has to take no writes to count as lost.
const DETECTION: Duration = Duration::from_secs(5);

/// A fault in the world's machinery, to show that the checks can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Flaw {
    /// A reply does not wait for any replica.
    NoCopies,
    /// A server that its elector has detached goes on acknowledging.
    DetachDoesNothing,
    /// Votes understate their data.
    VotesHideData,
    /// The vote of a server that has crashed claims that it has not.
    CrashIsHidden,
    /// A candidate counts votes that were given before its ballot.
    EarlyVotesCount,
    /// A crash takes the last promise back.
    PromiseIsLost,
}

/// A unit. Its data is a list of writes, and its offset their number plus 2.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Unit {
    pub record: Option<Record>,
    pub start: Start,
    pub statement: Option<Statement>,
    /// `None` for a primary, and its own number while it is detached.
    pub follows: Option<Voter>,
    pub history: String,
    pub earlier: Option<(String, u64)>,
    /// The offset of its data when it got its replication id, if that id counts from the beginning again.
    pub restarted_at: u64,
    pub data: Vec<u64>,
    pub acknowledged: BTreeMap<Voter, u64>,
    /// The last answers of the others, however old.
    pub heard: BTreeMap<Voter, Peer>,
    pub standing: Standing,
    pub trouble: Option<Trouble>,
    pub has_full_storage: bool,
    pub hangs: bool,
    pub lacks_log: bool,
    /// Without a clock, every wait is over.
    pub clock: Option<Clock>,
    /// With [`Flaw::DetachDoesNothing`], the unit that it still copies from.
    pub copies_from: Option<Voter>,
}

impl Unit {
    pub fn offset(&self) -> u64 {
        self.data.len() as u64 + 2
    }

    /// Returns the offset that its server reports.
    fn reported_offset(&self) -> u64 {
        if self.restarted_at == 0 {
            self.offset()
        } else {
            1
        }
    }

    fn server(&self, me: Voter) -> Server {
        Server {
            follows: match self.follows {
                None => Follows::Nobody,
                Some(it) if it == me => Follows::Itself,
                Some(it) => Follows::Unit(it),
            },
            history: self.history.clone(),
            offset: self.reported_offset(),
            earlier: self.earlier.clone(),
            acknowledged: self.acknowledged.clone(),
            trouble: self.trouble,
            can_record: !self.has_full_storage,
            logs: !self.lacks_log,
            syncs_always: false,
            has_whole_log: false,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct World {
    pub units: Vec<Unit>,
    pub writes: u64,
    /// The writes that clients were told of, each with the ballot in which that first happened.
    pub released: BTreeMap<u64, Ballot>,
    pub preferred: Option<Voter>,
    pub now: Duration,
    pub flaw: Option<Flaw>,
}

impl World {
    /// Returns `count` voters that follow unit 0.
    pub fn new(count: usize) -> Self {
        let unit = |index| Unit {
            follows: (index > 0).then_some(0),
            history: "first".to_owned(),
            standing: Standing::Member,
            ..Unit::default()
        };
        let mut world = Self {
            units: (0..count).map(unit).collect(),
            ..Self::default()
        };
        world.calm_down();
        for unit in &mut world.units {
            unit.heard.clear();
        }
        world.now = Duration::ZERO;
        world
    }

    pub fn hear(&mut self, me: usize, other: usize) {
        let unit = &self.units[other];
        let mut peer = Peer {
            host: other.to_string(),
            primary: unit.follows.is_none(),
            history: unit.history.clone(),
            offset: unit.reported_offset(),
            statement: unit.statement.clone(),
            hangs: unit.hangs,
        };
        if let Some(vote) = peer.statement.as_mut().and_then(|it| it.vote.as_mut()) {
            match self.flaw {
                Some(Flaw::VotesHideData) => vote.rank = Some(planner::durable::Rank::default()),
                Some(Flaw::CrashIsHidden) => vote.whole = true,
                Some(Flaw::EarlyVotesCount) => {
                    vote.ballot = self.units[me].record.as_ref().map(|it| it.promised);
                }
                _ => {}
            }
        }
        if me != other {
            self.units[me].heard.insert(other as u64, peer);
        }
    }

    /// Lets an elector publish its statement and take one step, which it returns.
    pub fn step(&mut self, me: usize, primary_is_lost: bool) -> Option<Act> {
        let (count, now) = (self.units.len() as u64, self.now);
        let unit = &mut self.units[me];
        let orders = Orders {
            era: ERA,
            unit: me as u64,
            standing: unit.standing,
            ready: true,
            members: (0..count).collect(),
            log: Log::On,
            ..Orders::default()
        };
        let long = Duration::from_secs(3_600);
        let mut waited = Waited {
            primary_is_lost,
            without_primary: long,
            electable: long,
            since_promise: long,
            ..Waited::default()
        };
        if let Some(clock) = &mut unit.clock {
            clock.looks(now);
            waited = clock.waited(primary_is_lost, DETECTION);
        }
        let view = View {
            orders: &orders,
            record: unit.record.as_ref(),
            start: &unit.start,
            server: &unit.server(me as u64),
            peers: &unit.heard,
            waited,
            preferred: self.preferred,
            now: 1,
        };
        let (statement, act) = (view.statement(), view.next());
        if let Some(clock) = &mut unit.clock {
            clock.concludes(&view, &statement);
        }
        if let Some(act) = &act {
            assert_eq!(view.permit(act), Ok(()), "{act:?} of {unit:?}");
        }
        unit.statement = Some(statement);
        self.apply(me, act.clone()?);
        act
    }

    fn apply(&mut self, me: usize, act: Act) {
        let unit = &mut self.units[me];
        match act {
            Act::Write(record) => {
                assert!(!unit.has_full_storage, "unit {me} writes to a full storage");
                let is_promise =
                    unit.record.as_ref().map(|it| it.promised) != Some(record.promised);
                if let Some(clock) = &mut unit.clock {
                    clock.wrote(self.now, is_promise, u8::try_from(me * 100 % 256).unwrap());
                }
                unit.record = Some(*record);
            }
            Act::Forget => panic!("unit {me} gives up its record"),
            Act::Detach => {
                let before = unit.follows.replace(me as u64);
                unit.copies_from = before.filter(|_| self.flaw == Some(Flaw::DetachDoesNothing));
                unit.acknowledged.clear();
            }
            Act::Follow(primary) => (unit.follows, unit.copies_from) = (Some(primary), None),
            Act::Promote => {
                let round = unit.record.as_ref().unwrap().promised.round;
                let id = format!("{}+{me}.{round}", unit.history);
                let offset = unit.reported_offset();
                unit.earlier = Some((std::mem::replace(&mut unit.history, id), offset));
                (unit.follows, unit.copies_from, unit.restarted_at) = (None, None, 0);
            }
            Act::StartLog => unit.lacks_log = false,
        }
    }

    /// Lets a replica receive up to `most` writes. One that cannot resume copies everything.
    pub fn replicate(&mut self, me: usize, most: usize) {
        let source = self.units[me].copies_from.or(self.units[me].follows);
        let source = source.map(|it| usize::try_from(it).unwrap());
        let Some(source) = source.filter(|it| self.units[*it].follows.is_none()) else {
            return;
        };
        let [unit, from] = self.units.get_disjoint_mut([me, source]).unwrap();
        let is_earlier =
            |(id, until): &(String, u64)| *id == unit.history && unit.offset() <= *until;
        let mut length = unit.data.len().saturating_add(most);
        if unit.history != from.history {
            let can_resume =
                unit.restarted_at == 0 && from.earlier.as_ref().is_some_and(is_earlier);
            unit.earlier = can_resume.then(|| (unit.history.clone(), unit.offset()));
            length = if can_resume { length } else { usize::MAX };
        }
        unit.data = from.data.iter().copied().take(length).collect();
        unit.history.clone_from(&from.history);
        unit.restarted_at = 0;
        from.acknowledged.insert(me as u64, unit.offset());
    }

    pub fn write(&mut self, me: usize) {
        if self.units[me].follows.is_none() {
            self.writes += 1;
            self.units[me].data.push(self.writes);
        }
    }

    /// Passes every barrier that can pass. Its marker is the primary's last write.
    pub fn release(&mut self) {
        for unit in self.units.iter().filter(|it| it.follows.is_none()) {
            let Some((statement, term)) =
                (unit.statement.as_ref()).and_then(|it| Some((it, it.office()?)))
            else {
                continue;
            };
            let has_marker =
                |offset: &u64| *offset >= unit.offset() || self.flaw == Some(Flaw::NoCopies);
            let having = unit.acknowledged.iter().filter(|it| has_marker(it.1));
            let having: Vec<String> = having.map(|it| it.0.to_string()).collect();
            let having: Vec<&str> = having.iter().map(String::as_str).collect();
            let is_durable = statement
                .record
                .as_ref()
                .is_some_and(|it| it.voters.since.is_some());
            if unit.offset() > term.start
                && is_durable
                && verdict(statement, (ERA, term.ballot), &unit.history, &having)
                    == Verdict::Release
            {
                for write in &unit.data {
                    let first = self.released.entry(*write).or_insert(term.ballot);
                    *first = term.ballot.min(*first);
                }
            }
        }
    }

    /// Returns whether a majority of every known set of voters would still have its data after a crash of `me`.
    pub fn may_crash(&self, me: usize) -> bool {
        let is_whole = |index: &&Voter| {
            let unit = &self.units[usize::try_from(**index).unwrap()];
            let record = unit.record.as_ref();
            **index != me as u64
                && record.is_some_and(|it| {
                    it.crashes == unit.start.crashes
                        && it.memory == Memory::Kept
                        && it.is_whole(&unit.history, unit.reported_offset())
                })
        };
        let records = self.units.iter().filter_map(|it| it.record.as_ref());
        let mut sets = records.map(|it| &it.voters);
        sets.all(|it| it.units.iter().filter(is_whole).count() >= it.majority())
    }

    /// Crashes a server. It starts again empty, and its unit may have lost its disk.
    pub fn crash(&mut self, me: usize, with_disk: bool) {
        let old = std::mem::take(&mut self.units[me]);
        let crashes = old.start.crashes + 1;
        let mut record = old.record.filter(|_| !with_disk);
        if let Some(record) = record
            .as_mut()
            .filter(|_| self.flaw == Some(Flaw::PromiseIsLost))
        {
            record.promised = record.reach;
        }
        self.units[me] = Unit {
            record,
            start: Start {
                crashes,
                loaded: None,
            },
            follows: Some(me as u64),
            history: format!("crash {crashes} of {me}"),
            standing: old.standing,
            clock: old.clock,
            ..Unit::default()
        };
    }

    /// Cuts the power of a unit. Its server starts again from its log, which has its data but no replication id.
    pub fn lose_power(&mut self, me: usize) {
        let old = self.units[me].clone();
        self.crash(me, false);
        let unit = &mut self.units[me];
        unit.start.loaded = Some(Loaded {
            offset: old.offset(),
            history: old.history,
            is_log: true,
        });
        unit.data = old.data;
        unit.restarted_at = unit.offset();
    }

    /// Restarts a server from the snapshot of an orderly shutdown. That lacks the replication id unless `has_id`.
    pub fn restart(&mut self, me: usize, has_id: bool) {
        let unit = &mut self.units[me];
        if !has_id {
            (unit.history, unit.restarted_at) = (format!("{}'", unit.history), unit.offset());
        }
        (unit.follows, unit.earlier, unit.statement, unit.lacks_log) =
            (Some(me as u64), None, None, true);
        unit.acknowledged.clear();
        unit.heard.clear();
    }

    /// One round in which the units of `side` hear each other. Returns whether an elector has taken a step.
    pub fn round(&mut self, side: u8, primary_is_lost: bool) -> bool {
        let inside: Vec<usize> = (0..self.units.len())
            .filter(|it| side >> it & 1 == 1)
            .collect();
        let mut has_acted = false;
        self.now += Duration::from_millis(100);
        for &me in &inside {
            self.units[me].heard.clear();
            for other in &inside {
                self.hear(me, *other);
            }
            has_acted |= self.step(me, primary_is_lost).is_some();
            if self.units[me].follows.is_some_and(|it| side >> it & 1 == 1) {
                self.replicate(me, 1);
            }
        }
        has_acted
    }

    /// Lets all units hear each other, for a minute or until nothing happens for ten seconds.
    pub fn calm_down(&mut self) {
        let had_clocks = self.units[0].clock.is_some();
        for unit in &mut self.units {
            unit.clock.get_or_insert_default();
        }
        let mut quiet = 0;
        for _ in 0..600 {
            quiet = if self.round(u8::MAX, false) {
                0
            } else {
                quiet + 1
            };
            (0..self.units.len()).for_each(|me| self.replicate(me, usize::MAX));
            if quiet >= 100 || quiet >= 3 && self.has_recovered() {
                break;
            }
        }
        for unit in self.units.iter_mut().filter(|_| !had_clocks) {
            unit.clock = None;
        }
    }

    /// Returns whether every primary has what was released in its term and before.
    pub fn keeps_released_writes(&self) -> bool {
        let mut primaries = self.units.iter().filter(|it| it.follows.is_none());
        primaries.all(|unit| {
            let term = unit.record.as_ref().and_then(Record::office);
            let mut due = self
                .released
                .iter()
                .filter(|it| term.is_some_and(|term| *it.1 <= term.ballot));
            due.all(|(write, _)| unit.data.contains(write))
        })
    }

    /// Returns whether one primary has every released write and its log, and all other units follow it.
    pub fn has_recovered(&self) -> bool {
        let Some(index) = self.units.iter().position(|it| it.follows.is_none()) else {
            return false;
        };
        let primary = &self.units[index];
        let follows =
            |unit: &&Unit| unit.follows == Some(index as u64) && unit.data == primary.data;
        primary
            .statement
            .as_ref()
            .is_some_and(|it| it.serves && it.confirmed)
            && !primary.lacks_log
            && self.released.keys().all(|it| primary.data.contains(it))
            && self.units.iter().filter(follows).count() == self.units.len() - 1
    }
}
