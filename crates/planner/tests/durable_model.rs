//! Checks the rule of promotion for durable writes in every order of events, and shows that each of its parts is needed.
//!
//! The model follows one write, because the rule treats all alike. Any unit may stand at any time, and any step may be
//! delayed for ever, which covers all cuts, pauses and killed electors. Votes are compared by the planner's own function.
//! The elector's code as a whole runs in `src/durable/tests.rs` and in the simulation.
//!
//! With `DURABLE_MODEL=large`, this checks the bounds that take minutes in an optimised build: `scripts/test durable`.

#![allow(clippy::panic, reason = "tests panic on failure")]

use planner::{
    durable::{Ballot, Rank, Vote},
    numbers::majority,
};
use stateright::{Checker as _, Model, Property};

/// A part of the rule that a model leaves out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    /// A reply waits for a majority.
    MajorityOfCopies,
    /// Only acknowledgements of voters count.
    OnlyVoters,
    /// Only those of voters that have recorded the term.
    RecordedTerm,
    /// A candidate needs a majority.
    MajorityOfVotes,
    /// A server is detached before it votes.
    DetachFirst,
    /// The candidate has at least the data of each voter.
    CompareData,
    /// A replica has the rank of a term only once it has the data of the earlier ones.
    RankByData,
    /// A server that has crashed cannot say what it has acknowledged.
    CrashedForgets,
    /// It can again only after it has caught up.
    CatchUpFirst,
    /// Promises are on disk.
    PromiseOnDisk,
    /// A unit that has lost its disk takes over the promises of the others.
    LostDiskAsks,
    /// It also asks members that are no voters any more.
    LostDiskAsksAll,
    /// The voters change again only when a majority is in step.
    OneChangeAtATime,
    /// A candidate takes the newest set of voters that it hears of.
    NewestVoters,
}

#[derive(Debug, Clone, Copy)]
struct Rule {
    machines: usize,
    /// How many of them are voters at first.
    voters: usize,
    /// Elections after the first term.
    ballots: u8,
    crashes: u8,
    lost_disks: u8,
    changes: u8,
    without: Option<Part>,
}

/// Sets of voters and ballots are numbered, and each unit has its own bits for them. So units can be sorted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
struct Unit {
    /// The ballots in which it was the candidate.
    owns: u8,
    /// The sets that contain it.
    votes_in: u8,
    /// The set that it knows.
    set: u8,
    promised: u8,
    term: u8,
    has_no_record: bool,
    is_primary: bool,
    /// A ballot of the unit that its server follows; 0 if it is detached.
    follows: u8,
    /// The term of its data, and whether that has the write.
    data: (u8, bool),
    is_whole: bool,
    /// The ballots whose candidate has counted its vote.
    counted_for: u8,
    /// The terms whose primary has its acknowledgement of the write.
    acknowledged: u8,
    /// The sets for which their primary has found it in step.
    in_step: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    /// The machines that do not exist come last.
    units: [Unit; 5],
    /// The ballot that has issued each set. Later sets of a ballot have higher numbers.
    sets: [u8; 8],
    set_count: u8,
    ballots: u8,
    crashes: u8,
    lost_disks: u8,
    changes: u8,
    /// The term of the write; 0 before it.
    written: u8,
    /// The earliest term in which a client was told of it.
    released: Option<u8>,
    /// The latest term that began without it.
    lacking: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Write(usize),
    Release(usize),
    Stand(usize),
    Vote(usize, usize),
    Win(usize),
    Follow(usize, usize),
    Copy(usize, usize),
    Crash(usize),
    LoseDisk(usize),
    Recover(usize),
    Change(usize, usize),
}

const fn bit(number: u8) -> u8 {
    1 << number
}

impl State {
    fn version(&self, set: u8) -> (u8, u8) {
        (self.sets[usize::from(set)], set)
    }

    fn newer(&self, one: u8, other: u8) -> u8 {
        self.version(one).max(self.version(other)).1
    }

    fn count(&self, set: u8, counts: impl Fn(&Unit) -> bool) -> usize {
        let voters = self.units.iter().filter(|it| it.votes_in & bit(set) != 0);
        voters.filter(|it| counts(it)).count()
    }

    fn majority(&self, set: u8) -> usize {
        majority(self.count(set, |_| true))
    }

    /// Lets the primary `by` issue its set anew, with one unit added or removed.
    fn issue(&mut self, by: usize, changed: Option<usize>) {
        let (old, new) = (self.units[by].set, self.set_count);
        for (index, unit) in self.units.iter_mut().enumerate() {
            if (unit.votes_in & bit(old) != 0) != (changed == Some(index)) {
                unit.votes_in |= bit(new);
            }
        }
        self.sets[usize::from(new)] = self.units[by].promised;
        self.set_count += 1;
        self.units[by].set = new;
        self.units[by].in_step |= bit(new);
    }
}

impl Rule {
    fn has(&self, part: Part) -> bool {
        self.without != Some(part)
    }

    fn vote(&self, state: &State, unit: &Unit) -> Vote {
        let ballot = |round: u8| Ballot {
            round: round.into(),
            unit: 0,
        };
        let is_named = !self.has(Part::RankByData) && unit.term > unit.data.0;
        let term = if is_named { unit.term } else { unit.data.0 };
        Vote {
            ballot: None,
            rank: Some(Rank {
                ballot: ballot(term),
                offset: (unit.data == (state.written, true)).into(),
            }),
            // A term that it has not recorded has no rank.
            whole: unit.is_whole && unit.data.0 <= unit.term,
            exact: true,
            led: unit.owns & bit(term) != 0,
            reach: ballot(unit.term),
            fit: true,
        }
    }

    fn is_candidate(unit: &Unit) -> bool {
        unit.owns & bit(unit.promised) != 0 && unit.term < unit.promised
    }

    fn release(&self, state: &mut State, primary: Unit) -> Option<()> {
        let has_it = |it: &Unit| it.acknowledged & bit(primary.term) != 0;
        let copies = if self.has(Part::OnlyVoters) {
            state.count(primary.set, has_it)
        } else {
            state.units.iter().filter(|it| has_it(it)).count()
        };
        let needed = state.majority(primary.set) - usize::from(!self.has(Part::MajorityOfCopies));
        let is_earlier = state.released.is_none_or(|term| primary.term < term);
        (primary.is_primary && primary.data.1 && copies >= needed && is_earlier)
            .then(|| state.released = Some(primary.term))
    }

    fn cast(&self, state: &mut State, voter: usize, candidate: usize) -> Option<()> {
        let (mut unit, of) = (state.units[voter], state.units[candidate]);
        let may = unit.promised <= of.promised && unit.term < of.promised && !unit.has_no_record;
        (Self::is_candidate(&of) && may).then_some(())?;
        unit.promised = of.promised;
        unit.is_primary = false;
        if self.has(Part::DetachFirst) {
            unit.follows = 0;
        }
        let mut theirs = self.vote(state, &unit);
        if !self.has(Part::CompareData) {
            theirs.rank = Some(Rank::default());
        }
        if self.vote(state, &of).covers(&theirs) {
            unit.counted_for |= bit(of.promised);
        }
        unit.set = state.newer(unit.set, of.set);
        state.units[voter] = unit;
        if self.has(Part::NewestVoters) {
            state.units[candidate].set = unit.set;
        }
        Some(())
    }

    fn win(&self, state: &mut State, candidate: usize) -> Option<()> {
        let unit = state.units[candidate];
        let votes = state.count(unit.set, |it| it.counted_for & bit(unit.promised) != 0);
        let needed = state.majority(unit.set) - usize::from(!self.has(Part::MajorityOfVotes));
        let may = unit.is_whole && unit.votes_in & bit(unit.set) != 0;
        (Self::is_candidate(&unit) && may && votes >= needed).then_some(())?;
        state.units[candidate] = Unit {
            term: unit.promised,
            is_primary: true,
            follows: 0,
            data: (unit.promised, unit.data.1),
            acknowledged: unit.acknowledged | u8::from(unit.data.1) << unit.promised,
            ..unit
        };
        if !unit.data.1 {
            state.lacking = state.lacking.max(unit.promised);
        }
        state.issue(candidate, None);
        Some(())
    }

    /// A server copies from the unit that it follows, in whatever term that one is the primary now.
    fn copy(&self, state: &mut State, replica: usize, primary: Unit) -> Option<()> {
        let mut unit = state.units[replica];
        (primary.is_primary && unit.follows > 0 && primary.owns & bit(unit.follows) != 0)
            .then_some(())?;
        unit.data = primary.data;
        let is_recorded = unit.term == primary.term;
        unit.is_whole |= is_recorded;
        if primary.data.1 && (is_recorded || !self.has(Part::RecordedTerm)) {
            unit.acknowledged |= bit(primary.term);
        }
        if is_recorded && unit.promised == primary.term {
            unit.set = state.newer(unit.set, primary.set);
            unit.in_step |= bit(primary.set);
        }
        state.units[replica] = unit;
        Some(())
    }

    fn crash(&self, unit: &mut Unit) {
        unit.is_primary = false;
        unit.follows = 0;
        unit.data = (0, false);
        unit.is_whole = !self.has(Part::CrashedForgets);
        if !self.has(Part::PromiseOnDisk) {
            unit.promised = unit.term;
        }
    }

    fn recover(&self, state: &mut State, index: usize) -> Option<()> {
        state.units[index].has_no_record.then_some(())?;
        let others = || {
            state.units[..self.machines]
                .iter()
                .filter(|it| !it.has_no_record)
        };
        let set = others().map(|it| state.version(it.set)).max()?.1;
        let is_asked = |it: &&Unit| self.has(Part::LostDiskAsksAll) || it.votes_in & bit(set) != 0;
        let heard = others().filter(is_asked).map(|it| it.promised);
        let promised = if self.has(Part::LostDiskAsks) {
            heard.max()
        } else {
            heard.min()
        }?;
        state.units[index] = Unit {
            has_no_record: false,
            promised,
            term: promised,
            set,
            ..state.units[index]
        };
        Some(())
    }

    fn change(&self, state: &mut State, primary: usize, changed: usize) -> Option<()> {
        let unit = state.units[primary];
        let in_step = state.count(unit.set, |it| it.in_step & bit(unit.set) != 0);
        let may = in_step >= state.majority(unit.set) || !self.has(Part::OneChangeAtATime);
        (unit.is_primary && may && state.changes < self.changes).then_some(())?;
        state.changes += 1;
        state.issue(primary, Some(changed));
        Some(())
    }
}

impl Model for Rule {
    type State = State;
    type Action = Event;

    fn init_states(&self) -> Vec<State> {
        let mut units = [Unit::default(); 5];
        for (index, unit) in units[..self.machines].iter_mut().enumerate() {
            *unit = Unit {
                owns: if index == 0 { bit(1) } else { 0 },
                votes_in: (index < self.voters).into(),
                promised: 1,
                term: 1,
                is_primary: index == 0,
                follows: (index > 0).into(),
                data: (1, false),
                is_whole: true,
                in_step: 1,
                ..Unit::default()
            };
        }
        vec![State {
            units,
            sets: [1, 0, 0, 0, 0, 0, 0, 0],
            set_count: 1,
            ballots: 0,
            crashes: 0,
            lost_disks: 0,
            changes: 0,
            written: 0,
            released: None,
            lacking: 0,
        }]
    }

    fn actions(&self, state: &State, events: &mut Vec<Event>) {
        let units = &state.units[..self.machines];
        // Of equal units, one stands for all.
        let distinct = || (0..units.len()).filter(|it| *it == 0 || units[*it] != units[it - 1]);
        for one in distinct() {
            events.extend([
                Event::Stand(one),
                Event::Crash(one),
                Event::LoseDisk(one),
                Event::Recover(one),
            ]);
            let others = distinct().filter(|other| *other != one);
            if units[one].is_primary {
                events.extend([Event::Write(one), Event::Release(one)]);
                events.extend(others.flat_map(|it| {
                    [
                        Event::Follow(it, one),
                        Event::Copy(it, one),
                        Event::Change(one, it),
                    ]
                }));
            } else if Self::is_candidate(&units[one]) {
                events.push(Event::Win(one));
                events.extend(others.map(|it| Event::Vote(it, one)));
            }
        }
    }

    fn next_state(&self, before: &State, event: Event) -> Option<State> {
        let mut state = before.clone();
        match event {
            Event::Write(primary) => {
                (state.written == 0).then_some(())?;
                let unit = &mut state.units[primary];
                (state.written, unit.data.1) = (unit.term, true);
                unit.acknowledged |= bit(unit.term);
            }
            Event::Release(primary) => self.release(&mut state, before.units[primary])?,
            Event::Stand(candidate) => {
                let unit = &mut state.units[candidate];
                (state.ballots < self.ballots && unit.is_whole && !unit.has_no_record)
                    .then_some(())?;
                state.ballots += 1;
                unit.promised = state.ballots + 1;
                unit.owns |= bit(unit.promised);
                self.cast(&mut state, candidate, candidate)?;
            }
            Event::Vote(voter, candidate) => self.cast(&mut state, voter, candidate)?,
            Event::Win(candidate) => self.win(&mut state, candidate)?,
            Event::Follow(replica, primary) => {
                let (unit, term) = (&mut state.units[replica], before.units[primary].term);
                (unit.promised <= term && !unit.has_no_record).then_some(())?;
                (unit.promised, unit.term, unit.follows, unit.is_primary) =
                    (term, term, term, false);
                unit.is_whole |= !self.has(Part::CatchUpFirst);
            }
            Event::Copy(replica, primary) => {
                self.copy(&mut state, replica, before.units[primary])?;
            }
            Event::Crash(index) => {
                (state.crashes < self.crashes).then(|| state.crashes += 1)?;
                self.crash(&mut state.units[index]);
            }
            Event::LoseDisk(index) => {
                (state.lost_disks < self.lost_disks).then(|| state.lost_disks += 1)?;
                let unit = &mut state.units[index];
                self.crash(unit);
                (unit.has_no_record, unit.promised, unit.term, unit.set) = (true, 0, 0, 0);
            }
            Event::Recover(index) => self.recover(&mut state, index)?,
            Event::Change(primary, changed) => self.change(&mut state, primary, changed)?,
        }
        // What only a primary or a candidate knew is gone with its role.
        let roles = |has: fn(&Unit) -> bool, of: fn(&Unit) -> u8| {
            state
                .units
                .iter()
                .filter(|it| has(it))
                .fold(0, |all, it| all | bit(of(it)))
        };
        let (terms, sets) = (
            roles(|it| it.is_primary, |it| it.term),
            roles(|it| it.is_primary, |it| it.set),
        );
        let (ballots, known) = (
            roles(Self::is_candidate, |it| it.promised),
            roles(|it| it.term > 0, |it| it.set),
        );
        for unit in &mut state.units {
            unit.acknowledged &= terms;
            unit.in_step &= sets;
            unit.counted_for &= ballots;
            unit.votes_in &= known;
        }
        state.units[..self.machines].sort_unstable();
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let kept = Property::always(KEPT, |_, state: &State| {
            state.released.is_none_or(|term| state.lacking <= term)
        });
        let taken_over = Property::sometimes(TAKEN_OVER, |_, state: &State| {
            let later = |it: &Unit| it.is_primary && it.owns & bit(1) == 0 && it.data.1;
            state.released == Some(1) && state.units.iter().any(later)
        });
        // A checker ends when it has found an example for each property.
        if self.without.is_some() {
            vec![kept]
        } else {
            vec![kept, taken_over]
        }
    }
}

const KEPT: &str = "every later primary has a released write";
const TAKEN_OVER: &str = "another unit takes over with a released write";

/// `faults` are crashes, lost disks and changes of the voters.
const fn rule(voters: usize, machines: usize, ballots: u8, faults: [u8; 3]) -> Rule {
    let [crashes, lost_disks, changes] = faults;
    Rule {
        machines,
        voters,
        ballots,
        crashes,
        lost_disks,
        changes,
        without: None,
    }
}

#[test]
fn no_order_of_events_loses_a_released_write() {
    let small = [
        rule(3, 3, 2, [1, 0, 0]),
        rule(3, 3, 1, [1, 1, 1]),
        rule(5, 5, 1, [1, 0, 0]),
    ];
    let large = [
        rule(3, 3, 3, [2, 1, 0]),
        rule(3, 3, 2, [1, 1, 2]),
        rule(3, 4, 2, [0, 0, 2]),
        rule(3, 4, 1, [1, 1, 2]),
        rule(3, 5, 1, [0, 0, 2]),
        rule(5, 5, 2, [1, 0, 0]),
        rule(5, 5, 2, [0, 0, 1]),
        rule(5, 5, 1, [1, 1, 1]),
        rule(5, 5, 1, [1, 0, 2]),
    ];
    let is_large = std::env::var("DURABLE_MODEL").is_ok_and(|it| it == "large");
    for rule in if is_large { &large[..] } else { &small } {
        let checked = rule.checker().threads(2).spawn_dfs().join();
        println!("{rule:?}: {} states ", checked.unique_state_count());
        checked.assert_properties();
    }
}

#[test]
fn leaving_out_any_one_part_loses_a_write() {
    let (plain, crash) = (rule(3, 3, 1, [0; 3]), rule(3, 3, 1, [1, 0, 0]));
    for (part, rule) in [
        (Part::MajorityOfCopies, plain),
        (Part::OnlyVoters, rule(3, 4, 1, [0; 3])),
        (Part::RecordedTerm, rule(3, 3, 2, [1, 0, 0])),
        (Part::MajorityOfVotes, plain),
        (Part::DetachFirst, plain),
        (Part::CompareData, plain),
        (Part::RankByData, rule(3, 3, 2, [0; 3])),
        (Part::CrashedForgets, crash),
        (Part::CatchUpFirst, crash),
        (Part::PromiseOnDisk, crash),
        (Part::LostDiskAsks, rule(3, 3, 1, [0, 1, 0])),
        (Part::LostDiskAsksAll, rule(3, 3, 1, [0, 1, 1])),
        (Part::OneChangeAtATime, rule(3, 3, 1, [0, 0, 2])),
        (Part::NewestVoters, rule(3, 3, 1, [0, 0, 2])),
    ] {
        let checked = Rule {
            without: Some(part),
            ..rule
        }
        .checker()
        .spawn_bfs()
        .join();
        let Some(loss) = checked.discovery(KEPT) else {
            panic!("no write is lost without {part:?}");
        };
        println!("without {part:?}: {:?}", loss.into_actions());
    }
}
