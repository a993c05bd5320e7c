//! What the electors do, line by line. A line with `>` is an event. Each other one is a step of a unit, with the seconds
//! since that event. Unit 0 is the primary at the beginning.

use std::{fmt::Write as _, time::Duration};

use planner::durable::{Act, Ballot, Clock, Memory, Record, Trouble};

use crate::world::World;

/// How often the electors look.
const TICK: Duration = Duration::from_millis(100);

struct Stage {
    world: World,
    /// The pairs of units that do not hear each other.
    cuts: Vec<[usize; 2]>,
    /// How long each unit's disk takes for a record, and until when it is busy.
    disks: Vec<(Duration, Duration)>,
    text: String,
}

impl Stage {
    fn reaches(&self, one: usize, other: usize) -> bool {
        !self.cuts.contains(&[one, other]) && !self.cuts.contains(&[other, one])
    }

    fn happen(&mut self, event: &str) {
        let (what, units) = event.split_once(": ").unwrap_or((event, ""));
        let units: Vec<usize> = units
            .split_whitespace()
            .map(|it| it.parse().unwrap())
            .collect();
        let (world, count) = (&mut self.world, self.disks.len());
        match (what, &units[..]) {
            ("cut", &[one, other]) => self.cuts.push([one, other]),
            ("heal", []) => self.cuts.clear(),
            ("switchover", &[from, to]) => {
                world.units[from].follows = Some(from as u64);
                world.preferred = Some(to as u64);
            }
            ("write", &[primary, ref replicas @ ..]) => {
                world.write(primary);
                for replica in replicas {
                    world.replicate(*replica, 1);
                }
            }
            _ => {
                for &me in &units {
                    match what {
                        "isolate" => self.cuts.extend((0..count).map(|other| [me, other])),
                        "crash" => world.crash(me, false),
                        "power cut" => world.lose_power(me),
                        "restart" => world.restart(me, true),
                        "restart without an id" => world.restart(me, false),
                        "gateway hangs" => world.units[me].hangs = true,
                        "storage is full" => world.units[me].has_full_storage = true,
                        "server cannot write" => {
                            world.units[me].trouble = Some(Trouble::Persistence);
                        }
                        "disk is slow" => self.disks[me].0 = Duration::from_millis(900),
                        _ => panic!("unknown event {event}"),
                    }
                }
            }
        }
    }

    /// Lets a unit hear the others and take a step.
    fn step(&mut self, me: usize, since: Duration) {
        self.world.units[me].heard.clear();
        for other in (0..self.disks.len())
            .filter(|it| self.reaches(me, *it))
            .collect::<Vec<_>>()
        {
            self.world.hear(me, other);
        }
        let (before, follows) = (
            self.world.units[me].record.clone(),
            self.world.units[me].follows,
        );
        let is_linked = follows.is_some_and(|it| self.reaches(me, usize::try_from(it).unwrap()));
        if let Some(act) = self.world.step(me, !is_linked) {
            if matches!(act, Act::Write(_)) {
                self.disks[me].1 = self.world.now + self.disks[me].0;
            }
            if let Some(text) = describe(&act, &before.unwrap()) {
                writeln!(self.text, "{:.1} {me} {text}", since.as_secs_f32()).unwrap();
            }
        } else if is_linked {
            self.world.replicate(me, usize::MAX);
        }
    }

    fn run(&mut self, seconds: u32) {
        for tick in 0..seconds * 10 {
            self.world.now += TICK;
            for me in 0..self.disks.len() {
                if !self.world.units[me].hangs && self.disks[me].1 <= self.world.now {
                    self.step(me, TICK * tick);
                }
            }
            self.world.release();
            assert!(self.world.keeps_released_writes());
        }
    }
}

/// Describes a step; `None` if it only keeps a record up to date.
fn describe(act: &Act, before: &Record) -> Option<String> {
    let ballot = |it: Ballot| format!("ballot {} of {}", it.round, it.unit);
    Some(match act {
        Act::Write(it) if it.promised != before.promised && it.term == before.term => {
            if it.promised.unit == it.unit {
                format!("stands with {}", ballot(it.promised))
            } else {
                format!("promises {}", ballot(it.promised))
            }
        }
        Act::Write(it) if it.reach != before.reach && it.reach.unit == it.unit => {
            let how = if it.voters.since == before.voters.since {
                ""
            } else {
                " with the best copy"
            };
            format!("wins{how}: {}", it.cause.unwrap())
        }
        Act::Write(it) if it.memory == Memory::Kept && before.memory != Memory::Kept => {
            "has caught up".to_owned()
        }
        Act::Write(_) | Act::Forget => return None,
        Act::Detach => "detaches".to_owned(),
        Act::Follow(primary) => format!("follows {primary}"),
        Act::Promote => "promotes".to_owned(),
        Act::StartLog => "starts its log".to_owned(),
    })
}

/// Plays the events of a transcript, and compares all of it. After events that follow each other, 20 s pass.
fn check(units: usize, expected: &str) {
    let mut stage = Stage {
        world: World::new(units),
        cuts: Vec::new(),
        disks: vec![Default::default(); units],
        text: String::new(),
    };
    for (unit, random) in stage.world.units.iter_mut().zip([0, 100, 200, 44, 144]) {
        unit.clock = Some(Clock::new(random));
    }
    let lines: Vec<&str> = expected.trim().lines().map(str::trim).collect();
    for (index, line) in lines.iter().enumerate() {
        let Some(event) = line.strip_prefix("> ") else {
            continue;
        };
        writeln!(stage.text, "{line}").unwrap();
        stage.happen(event);
        if lines
            .get(index + 1)
            .is_none_or(|next| !next.starts_with('>'))
        {
            let length = stage.text.len();
            stage.run(20);
            if stage.text.len() == length {
                stage.text.push_str("nothing happens\n");
            }
        }
    }
    assert!(
        stage.text.trim() == lines.join("\n"),
        "the electors did this:\n{}",
        stage.text
    );
}

#[test]
fn the_replica_with_the_most_data_replaces_a_lost_primary() {
    check(
        3,
        "> write: 0 2
         > isolate: 0
         0.0 2 stands with ballot 2 of 2
         0.1 2 detaches
         0.2 1 promises ballot 2 of 2
         0.3 1 detaches
         0.4 2 wins: the primary did not answer
         0.5 2 promotes
         1.0 1 follows 2
         > heal
         0.0 0 promises ballot 2 of 2
         0.1 0 detaches
         0.3 0 follows 2",
    );
}

#[test]
fn a_minority_disturbs_nobody() {
    check(
        5,
        "> isolate: 3 4
         nothing happens
         > heal
         nothing happens",
    );
}

#[test]
fn a_switchover_elects_its_target() {
    check(
        3,
        "> switchover: 0 2
         0.0 2 stands with ballot 2 of 2
         0.1 2 detaches
         0.2 0 promises ballot 2 of 2
         0.2 1 promises ballot 2 of 2
         0.3 1 detaches
         0.3 2 wins: a switchover
         0.4 2 promotes
         0.9 0 follows 2
         0.9 1 follows 2",
    );
}

#[test]
fn the_loss_of_the_target_after_a_switchover_is_no_switchover() {
    check(
        3,
        "> switchover: 0 2
         0.0 2 stands with ballot 2 of 2
         0.1 2 detaches
         0.2 0 promises ballot 2 of 2
         0.2 1 promises ballot 2 of 2
         0.3 1 detaches
         0.3 2 wins: a switchover
         0.4 2 promotes
         0.9 0 follows 2
         0.9 1 follows 2
         > isolate: 2
         0.1 0 stands with ballot 3 of 0
         0.2 0 detaches
         0.2 1 promises ballot 3 of 0
         0.3 1 detaches
         0.5 0 wins: the primary did not answer
         0.6 0 promotes
         1.0 1 follows 0",
    );
}

#[test]
fn a_target_that_cannot_record_its_ballot_is_passed_over() {
    check(
        3,
        "> storage is full: 2
         > switchover: 0 2
         0.1 1 stands with ballot 2 of 1
         0.2 1 detaches
         0.3 0 promises ballot 2 of 1
         0.4 1 wins: a switchover
         0.5 1 promotes
         1.0 0 follows 1",
    );
}

#[test]
fn a_favourite_whose_gateway_hangs_is_passed_over() {
    check(
        3,
        "> gateway hangs: 2
         > switchover: 0 2
         0.0 1 stands with ballot 2 of 1
         0.1 1 detaches
         0.2 0 promises ballot 2 of 1
         0.3 1 wins: a switchover
         0.4 1 promotes
         0.9 0 follows 1",
    );
}

#[test]
fn a_favourite_that_reaches_no_majority_is_passed_over() {
    check(
        5,
        "> write: 0 1
         > isolate: 0
         > cut: 1 3
         > cut: 1 4
         1.3 3 stands with ballot 2 of 3
         1.4 3 detaches
         1.4 4 promises ballot 2 of 3
         1.5 2 promises ballot 2 of 3
         1.5 4 detaches
         1.6 2 detaches
         1.7 1 promises ballot 2 of 3
         1.7 3 wins: the primary did not answer
         1.8 1 detaches
         1.8 3 promotes
         2.2 4 follows 3
         2.3 2 follows 3",
    );
}

#[test]
fn slow_disks_cause_no_second_election() {
    check(
        3,
        "> disk is slow: 0 1 2
         > switchover: 0 1
         0.1 1 stands with ballot 2 of 1
         1.0 1 detaches
         1.0 2 promises ballot 2 of 1
         1.1 0 promises ballot 2 of 1
         1.9 2 detaches
         2.0 1 wins: a switchover
         2.9 1 promotes
         5.7 2 follows 1
         5.8 0 follows 1",
    );
}

#[test]
fn a_primary_with_a_full_disk_makes_way_only_for_units_that_can_write() {
    check(
        3,
        "> server cannot write: 0
         > storage is full: 0
         4.9 0 detaches
         5.0 1 stands with ballot 2 of 1
         5.1 1 detaches
         5.1 2 promises ballot 2 of 1
         5.2 2 detaches
         5.4 1 wins: the primary could not write to its disk
         5.5 1 promotes
         5.9 2 follows 1",
    );
    check(
        3,
        "> server cannot write: 0 1 2
         > storage is full: 0 1 2
         nothing happens",
    );
}

#[test]
fn a_lone_primary_comes_back_from_a_snapshot_without_a_replication_id() {
    check(
        1,
        "> write: 0
         > restart without an id: 0
         0.1 0 stands with ballot 2 of 0
         0.2 0 wins: the primary restarted or stepped down
         0.3 0 promotes
         0.5 0 starts its log",
    );
}

#[test]
fn a_unit_that_restarts_while_the_election_waits_still_votes() {
    check(
        3,
        "> write: 0 1
         > isolate: 0
         > power cut: 0 1 2
         nothing happens
         > restart without an id: 1
         nothing happens
         > heal
         0.0 0 stands with ballot 2 of 0
         0.1 1 promises ballot 2 of 0
         0.1 2 promises ballot 2 of 0
         0.3 0 wins with the best copy: the primary crashed
         0.4 0 promotes
         0.9 1 follows 0
         0.9 2 follows 0
         1.1 1 has caught up
         1.1 2 has caught up",
    );
}

#[test]
fn after_an_orderly_restart_of_all_units_the_primary_starts_its_log() {
    check(
        3,
        "> write: 0 1 2
         > restart: 0 1 2
         0.0 1 stands with ballot 2 of 1
         0.1 2 promises ballot 2 of 1
         0.2 0 promises ballot 2 of 1
         0.3 1 wins: the primary restarted or stepped down
         0.4 1 promotes
         0.6 1 starts its log
         0.8 2 follows 1
         0.9 0 follows 1",
    );
}

#[test]
fn a_unit_that_has_crashed_cannot_vouch_for_another_replica() {
    check(
        3,
        "> write: 0 1
         > crash: 1
         > isolate: 0
         nothing happens
         > heal
         0.1 1 follows 0
         0.3 1 has caught up",
    );
}

#[test]
fn a_primary_with_a_full_disk_makes_way_for_a_majority_that_it_does_not_reach() {
    check(
        3,
        "> cut: 0 1
         > server cannot write: 0
         > storage is full: 0
         4.9 0 detaches
         5.0 1 stands with ballot 2 of 1
         5.1 1 detaches
         5.1 2 promises ballot 2 of 1
         5.2 2 detaches
         5.4 1 wins: the primary did not answer
         5.5 1 promotes
         5.9 2 follows 1",
    );
}

#[test]
fn of_two_units_only_the_primary_goes_on_alone_and_only_if_it_has_not_crashed() {
    check(
        2,
        "> write: 0 1
         > isolate: 1
         > restart: 0 1
         1.9 0 wins: the primary restarted or stepped down
         2.0 0 promotes
         2.2 0 starts its log
         > heal
         0.0 1 promises ballot 2 of 0
         0.2 1 follows 0
         > isolate: 1
         > crash: 0
         nothing happens",
    );
}
