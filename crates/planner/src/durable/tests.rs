//! Runs the electors' own code in random orders, with old answers, cuts and crashes, and tables for single rules.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::limits::BALLOT_PATIENCE;

const ERA: Era = Era {
    generation: 1,
    switches: 1,
};

/// A unit. Its data is a list of writes, and its offset their number plus 2.
#[derive(Clone, Default)]
struct Unit {
    record: Option<Record>,
    start: Start,
    statement: Option<Statement>,
    /// `None` for a primary, and its own number while it is detached.
    follows: Option<Voter>,
    history: u64,
    earlier: Option<(u64, usize)>,
    data: Vec<u64>,
    acknowledged: BTreeMap<Voter, u64>,
    /// The last answers of the others, however old.
    heard: BTreeMap<Voter, Peer>,
    standing: Standing,
    /// Its steps since its last promise. They are its clock.
    steps: u32,
}

impl Unit {
    fn offset(&self) -> u64 {
        self.data.len() as u64 + 2
    }
}

#[derive(Default)]
struct World {
    units: Vec<Unit>,
    ids: u64,
    released: BTreeSet<u64>,
    /// The latest ballot in which something was released.
    released_in: Ballot,
    elections: usize,
}

impl World {
    fn new(count: usize) -> Self {
        let unit = |index| Unit {
            follows: (index > 0).then_some(0),
            standing: Standing::Member,
            ..Unit::default()
        };
        let mut world = Self {
            units: (0..count).map(unit).collect(),
            ..Self::default()
        };
        world.calm_down();
        world.elections = 0;
        world
    }

    fn id(&mut self) -> u64 {
        self.ids += 1;
        self.ids
    }

    fn hear(&mut self, me: usize, other: usize) {
        let unit = &self.units[other];
        let peer = Peer {
            host: other.to_string(),
            primary: unit.follows.is_none(),
            history: unit.history.to_string(),
            offset: unit.offset(),
            statement: unit.statement.clone(),
        };
        if me != other {
            self.units[me].heard.insert(other as u64, peer);
        }
    }

    fn step(&mut self, me: usize, primary_is_lost: bool) {
        let (id, count) = (self.id(), self.units.len() as u64);
        let unit = &mut self.units[me];
        let orders = Orders {
            era: ERA,
            unit: me as u64,
            standing: unit.standing,
            ready: true,
            members: (0..count).collect(),
            ..Orders::default()
        };
        let server = Server {
            follows: match unit.follows {
                None => Follows::Nobody,
                Some(it) if it == me as u64 => Follows::Itself,
                Some(it) => Follows::Unit(it),
            },
            history: unit.history.to_string(),
            offset: unit.offset(),
            has_earlier: unit.earlier.is_some(),
            acknowledged: unit.acknowledged.clone(),
            fit: true,
            syncs_always: false,
            has_whole_log: false,
        };
        unit.steps += 1;
        let without_primary = BALLOT_PATIENCE;
        let since_promise = BALLOT_PATIENCE * if primary_is_lost { 20 } else { unit.steps } / 20;
        let view = View {
            orders: &orders,
            record: unit.record.as_ref(),
            start: &unit.start,
            server: &server,
            peers: &unit.heard,
            waited: Waited {
                primary_is_lost,
                disk_is_lost: false,
                without_primary,
                since_promise,
            },
            preferred: None,
            now: 1,
        };
        let (statement, act) = (view.statement(), view.next());
        unit.statement = Some(statement);
        match act {
            None => {}
            Some(Act::Write(record)) => {
                if unit.record.as_ref().map(|it| it.promised) != Some(record.promised) {
                    unit.steps = 0;
                }
                unit.record = Some(*record);
            }
            Some(Act::Forget) => panic!("unit {me} gives up its record"),
            Some(Act::Detach) => unit.follows = Some(me as u64),
            Some(Act::Follow(primary)) => unit.follows = Some(primary),
            Some(Act::Promote) => {
                unit.earlier = Some((unit.history, unit.data.len()));
                (unit.follows, unit.history) = (None, id);
                unit.acknowledged.clear();
                self.elections += 1;
            }
        }
    }

    /// Lets a replica receive up to `most` writes. One that cannot resume copies everything.
    fn replicate(&mut self, me: usize, most: usize) {
        let source = self.units[me]
            .follows
            .map(|it| usize::try_from(it).unwrap());
        let Some(source) = source.filter(|it| self.units[*it].follows.is_none()) else {
            return;
        };
        let (from, unit) = (self.units[source].clone(), &mut self.units[me]);
        let can_resume = unit.history == from.history
            || from
                .earlier
                .is_some_and(|(id, until)| id == unit.history && unit.data.len() <= until);
        let length = if can_resume {
            unit.data.len().saturating_add(most)
        } else {
            usize::MAX
        };
        (unit.data, unit.history) = (
            from.data.iter().copied().take(length).collect(),
            from.history,
        );
        let offset = unit.offset();
        self.units[source].acknowledged.insert(me as u64, offset);
    }

    fn write(&mut self, me: usize) {
        let id = self.id();
        if self.units[me].follows.is_none() {
            self.units[me].data.push(id);
        }
    }

    /// Passes a barrier whose marker is the last write.
    fn release(&mut self, me: usize) {
        let unit = &self.units[me];
        let said = unit.statement.as_ref().filter(|_| unit.follows.is_none());
        let Some((statement, term)) = said.and_then(|it| Some((it, it.office()?))) else {
            return;
        };
        let having = unit.acknowledged.iter().filter(|it| *it.1 >= unit.offset());
        let having: Vec<String> = having.map(|it| it.0.to_string()).collect();
        let having: Vec<&str> = having.iter().map(String::as_str).collect();
        let is_marked = unit.offset() > term.start;
        if is_marked
            && verdict(
                statement,
                (ERA, term.ballot),
                &unit.history.to_string(),
                &having,
            ) == Verdict::Release
        {
            self.released.extend(&unit.data);
            self.released_in = self.released_in.max(term.ballot);
        }
    }

    /// Crashes a server, if a majority of every known set of voters keeps its memory, and has a record of its data.
    fn crash(&mut self, me: usize, with_disk: bool) {
        let is_whole = |index: &&Voter| {
            let unit = &self.units[usize::try_from(**index).unwrap()];
            let record = unit
                .record
                .as_ref()
                .filter(|it| it.crashes == unit.start.crashes);
            **index != me as u64
                && record.is_some_and(|it| {
                    it.memory == Memory::Kept
                        && it.is_whole(&unit.history.to_string(), unit.offset())
                })
        };
        let mut sets = self
            .units
            .iter()
            .filter_map(|it| Some(&it.record.as_ref()?.voters));
        if sets.all(|it| it.units.iter().filter(is_whole).count() >= it.majority()) {
            let (id, old) = (self.id(), std::mem::take(&mut self.units[me]));
            self.units[me] = Unit {
                record: old.record.filter(|_| !with_disk),
                start: Start {
                    crashes: id,
                    loaded: None,
                },
                follows: Some(me as u64),
                history: id,
                standing: old.standing,
                ..Unit::default()
            };
        }
    }

    /// One round in which the units of `side` hear each other.
    fn round(&mut self, side: u8, primary_is_lost: bool) {
        let inside: Vec<usize> = (0..self.units.len())
            .filter(|it| side >> it & 1 == 1)
            .collect();
        for &me in &inside {
            self.units[me].heard.clear();
            for other in &inside {
                self.hear(me, *other);
            }
            self.step(me, primary_is_lost);
            if self.units[me].follows.is_some_and(|it| side >> it & 1 == 1) {
                self.replicate(me, 1);
            }
        }
    }

    fn calm_down(&mut self) {
        for _ in 0..60 {
            self.round(u8::MAX, false);
            (0..self.units.len()).for_each(|me| self.replicate(me, usize::MAX));
        }
    }

    fn check(&self) {
        for unit in self.units.iter().filter(|it| it.follows.is_none()) {
            let term = unit.record.as_ref().and_then(Record::office);
            if term.is_some_and(|it| it.ballot >= self.released_in) {
                assert!(
                    self.released.iter().all(|it| unit.data.contains(it)),
                    "a released write is lost"
                );
            }
        }
    }

    fn play(&mut self, (kind, one, other): (u8, u8, u8)) {
        let [me, peer] = [one, other].map(|it| usize::from(it) % self.units.len());
        match kind {
            0..8 => self.step(me, other % 2 == 0),
            8..12 => self.hear(me, peer),
            12 => drop(self.units[me].heard.remove(&(peer as u64))),
            13..16 => self.replicate(me, usize::from(other % 3)),
            16 | 17 => (0..self.units.len()).for_each(|it| self.write(it)),
            18 => self.crash(me, other % 4 == 0),
            19 if other % 3 == 0 => self.units[me].standing = Standing::Leaving,
            19 => self.units[me].standing = Standing::Member,
            // Anybody may detach a server, as a switchover does.
            20 => self.units[me].follows = Some(me as u64),
            _ => (0..other % 8).for_each(|_| self.round(one, true)),
        }
        (0..self.units.len()).for_each(|it| self.release(it));
        self.check();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_released_write_is_lost_and_a_primary_comes_back(
        count in prop::sample::select(vec![3, 3, 4, 5]),
        events in prop::collection::vec((0..28_u8, any::<u8>(), any::<u8>()), 0..150),
    ) {
        let mut world = World::new(count);
        for event in events {
            world.play(event);
        }
        for unit in &mut world.units {
            unit.standing = Standing::Member;
        }
        world.calm_down();
        let primaries: Vec<&Unit> = world.units.iter().filter(|it| it.follows.is_none()).collect();
        prop_assert_eq!(primaries.len(), 1);
        prop_assert!(world.released.iter().all(|it| primaries[0].data.contains(it)));
        prop_assert!(world.units.iter().all(|it| it.data == primaries[0].data));
        prop_assert_eq!(primaries[0].record.as_ref().unwrap().voters.units.len(), count);
    }
}

#[test]
fn a_majority_elects_without_the_primary_and_a_minority_disturbs_nobody() {
    let mut world = World::new(5);
    (0..30).for_each(|_| world.round(0b11000, true));
    world.calm_down();
    assert_eq!(world.elections, 0);
    (0..30).for_each(|_| world.round(0b11100, true));
    assert_eq!(world.elections, 1);
    world.write(2);
    world.write(0);
    (0..3).for_each(|_| world.round(0b11100, false));
    (0..3).for_each(|_| world.round(0b00011, false));
    world.release(0);
    assert!(world.released.is_empty());
    world.release(2);
    assert_eq!(world.released.len(), 1);
}

#[test]
fn nobody_stands_against_a_winner_that_is_being_promoted() {
    let mut world = World::new(3);
    (0..2).for_each(|_| world.round(0b110, true));
    world.step(2, true);
    world.calm_down();
    assert_eq!(world.elections, 1);
}

#[test]
fn a_winner_that_is_detached_right_after_its_promotion_keeps_its_rank() {
    let mut world = World::new(3);
    for _ in 0..30 {
        if world.elections == 0 {
            world.round(0b110, true);
        }
    }
    world.units[1].follows = Some(1);
    world.step(1, true);
    let unit = &world.units[1];
    let record = unit.record.as_ref().unwrap();
    assert!(record.is_whole(&unit.history.to_string(), unit.offset()));
}

/// Reads votes such as `0:2.5L`: unit 0 has offset 5 of round 2 and has led it. `?` has lost its memory, `~` has only a
/// record of its files, `!` cannot write, and `-` has no rank.
fn votes(text: &str) -> BTreeMap<Voter, Vote> {
    let vote = |word: &str| {
        let digit = |at: usize| u64::from(word.as_bytes()[at] - b'0');
        let ballot = Ballot {
            round: digit(2),
            unit: 0,
        };
        let vote = Vote {
            ballot: None,
            rank: (!word.contains('-')).then_some(Rank {
                ballot,
                offset: digit(4),
            }),
            whole: !word.contains(['?', '~', '-']),
            exact: !word.contains('~'),
            led: word.contains('L'),
            reach: ballot,
            fit: !word.contains('!'),
        };
        (digit(0), vote)
    };
    text.split(' ').map(vote).collect()
}

#[test]
fn the_choice_among_three_voters() {
    let voters = Voters {
        units: [0, 1, 2].into(),
        ..Voters::default()
    };
    for (given, gone, expected) in [
        ("1:1.5", &[][..], "nobody"),
        ("1:1.5 7:1.5", &[], "nobody"),
        ("1:1.5 2:1.6", &[], "2"),
        ("1:2.1 2:1.6", &[], "1"),
        ("0:1.5L 1:1.5 2:1.5", &[], "1"),
        ("0:1.7L! 1:1.5 2:1.6", &[], "2"),
        ("1:1.5 2:1.6!", &[], "2"),
        ("1:1.5 2:1.0?", &[], "nobody"),
        ("0:1.5L 2:1.0?", &[], "0"),
        ("0:1.5L 2:2.0?", &[], "nobody"),
        ("1:2.5 2:1.0?", &[], "1"),
        ("1:1.5 2:1.0?", &[0], "1 at best"),
        ("0:1.4~L 1:1.5 2:1.0?", &[], "1 at best"),
        ("0:1.6~L 1:1.5 2:1.0?", &[], "0 at best"),
        ("0:1.4~L 1:1.5~ 2:1.6~", &[], "0 at best"),
        ("0:1.4~L 1:1.5 2:1.0-", &[], "nobody"),
    ] {
        let chosen = choose(&voters, &votes(given), gone, None).map_or("nobody".to_owned(), |it| {
            format!("{}{}", it.unit, if it.certain { "" } else { " at best" })
        });
        assert_eq!(chosen, expected, "{given}");
    }
    let preferred = |given| choose(&voters, &votes(given), &[], Some(2)).unwrap().unit;
    assert_eq!((preferred("1:1.5 2:1.5"), preferred("1:1.6 2:1.5")), (2, 1));
}

#[test]
fn only_a_primary_whose_log_had_every_write_keeps_its_memory_through_a_crash() {
    let record = World::new(3).units[0].record.clone().unwrap();
    for (logged, is_log, kept) in [
        (true, true, true),
        (true, false, false),
        (false, true, false),
    ] {
        let record = Record {
            logged: logged.then_some(record.promised),
            ..record.clone()
        };
        let loaded = Loaded {
            history: "0".to_owned(),
            offset: 7,
            is_log,
        };
        let after = record.after_crash(
            &Start {
                crashes: 1,
                loaded: Some(loaded),
            },
            "new",
            1,
        );
        let vote = Vote::of(&after, "new", 1, true, true);
        assert_eq!((vote.whole, vote.led), (kept, true));
        assert_eq!(vote.rank.unwrap().offset, if kept { u64::MAX } else { 7 });
    }
}

#[test]
fn the_number_of_switches_never_goes_back() {
    let app = |durable_switches| crate::peer_data::AppData {
        durable_switches,
        ..Default::default()
    };
    let record = Record {
        era: Era {
            generation: 1,
            switches: 3,
        },
        ..Record::default()
    };
    assert_eq!([false, true].map(|on| switches(&app(0), None, on)), [0, 1]);
    assert_eq!([false, true].map(|on| switches(&app(1), None, on)), [2, 1]);
    assert_eq!(
        [false, true].map(|on| switches(&app(0), Some(&record), on)),
        [4, 3]
    );
}
