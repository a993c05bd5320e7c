//! Tables for single rules. `tests/durable_model/` runs the electors as a whole.

use std::collections::BTreeMap;

use super::*;
use crate::{Plan, fixture::seen, observation::Seen};

/// A record as the charm wrote it before its format had a number.
const RECORD_0: &str = r#"{"era":{"generation":1,"switches":1},"unit":0,"promised":{"round":2,"unit":0},"reach":{"round":2,"unit":0},"term":{"ballot":{"round":2,"unit":0},"history":"b","start":5},"before":{"history":"a","offset":5,"rank":{"ballot":{"round":1,"unit":1},"offset":5}},"memory":"kept","crashes":7,"logged":{"round":2,"unit":0},"voters":{"version":[{"round":2,"unit":0},4],"units":[0,1,2],"grown":[{"round":1,"unit":1},2],"from":5,"settled":true,"since":1700000000}}"#;

/// The same for a statement, with `RECORD` in place of its record.
const STATEMENT_0: &str = r#"{"era":{"generation":1,"switches":1},"unit":0,"standing":"member","ready":true,"record":RECORD,"vote":{"ballot":null,"rank":{"ballot":{"round":2,"unit":0},"offset":9},"whole":true,"exact":true,"led":true,"reach":{"round":2,"unit":0},"fit":true},"serves":true,"counted":["10.0.0.1"],"fulfilled":null}"#;

/// The same for the record of a start.
const START_0: &str = r#"{"crashes":7,"loaded":{"history":"a","offset":3,"is_log":true}}"#;

fn record() -> Record {
    format::decode(RECORD_0.as_bytes()).unwrap()
}

/// Reads a document and writes it again.
fn rewritten<T: Serialize + serde::de::DeserializeOwned>(text: &str) -> String {
    String::from_utf8(format::encode(
        &format::decode::<T>(text.as_bytes()).unwrap(),
    ))
    .unwrap()
}

/// An elector of format 0 ignores fields that it does not know, so it reads everything that only adds to its own.
#[test]
fn format_1_is_format_0_with_more_fields() {
    let with = |text: &str, more: &str| format!("{}{more}}}", &text[..text.len() - 1]);
    let numbered = |text: &str| text.replacen('{', r#"{"version":1,"#, 1);
    let record = with(RECORD_0, r#","cause":null"#);
    assert_eq!(rewritten::<Record>(RECORD_0), numbered(&record));
    assert_eq!(rewritten::<Start>(START_0), numbered(START_0));
    let more = r#","confirmed":false,"trouble":null,"pulse":null,"could_replace":false"#;
    let statement = numbered(&with(&STATEMENT_0.replace("RECORD", &record), more));
    assert_eq!(
        rewritten::<Statement>(&STATEMENT_0.replace("RECORD", RECORD_0)),
        statement
    );

    let filled = (statement.replace(r#""cause":null"#, r#""cause":"switchover""#)).replace(
        r#""trouble":null,"pulse":null"#,
        r#""trouble":"storage","pulse":12"#,
    );
    assert_eq!(rewritten::<Statement>(&filled), filled);
    let later = filled
        .replace("switchover", "later")
        .replace("storage", "later");
    let later: Statement =
        format::decode(later.replacen('{', r#"{"new":1,"#, 1).as_bytes()).unwrap();
    assert_eq!(later.trouble, Some(Trouble::Unknown));
}

#[test]
fn a_damaged_or_newer_record_is_an_error() {
    let decode = |text: &str| {
        format::decode::<Record>(text.as_bytes())
            .unwrap_err()
            .to_string()
    };
    let newer = RECORD_0.replacen('{', r#"{"version":2,"#, 1);
    assert_eq!(decode(&newer), "a newer charm has written it, in format 2");
    for damaged in [
        "",
        "{}",
        &RECORD_0[..100],
        &RECORD_0.replace("promised", "promise"),
    ] {
        assert!(decode(damaged).starts_with("it is damaged"), "{damaged}");
    }
}

#[test]
fn only_three_voters_hold_replies() {
    for (units, since, expected) in [
        (1, None, 1),
        (2, None, 1),
        (2, Some(1), 2),
        (3, None, 2),
        (5, Some(1), 3),
    ] {
        let voters = Voters {
            units: (0..units).collect(),
            since,
            ..Voters::default()
        };
        assert_eq!(voters.copies_needed(), expected, "{units} {since:?}");
    }
}

#[test]
fn a_step_that_breaks_an_invariant_is_refused() {
    let (record, ballot) = (record(), |round, unit| Ballot { round, unit });
    let server = Server {
        follows: Follows::Nobody,
        history: "b".to_owned(),
        offset: 9,
        earlier: None,
        acknowledged: BTreeMap::new(),
        trouble: None,
        can_record: true,
        logs: true,
        syncs_always: false,
        has_whole_log: false,
    };
    let view = View {
        orders: &Orders::default(),
        record: Some(&record),
        start: &Start::default(),
        server: &server,
        peers: &BTreeMap::new(),
        waited: Waited::default(),
        preferred: None,
        now: 0,
    };
    let changed = |change: &dyn Fn(&mut Record)| {
        let mut next = record.clone();
        change(&mut next);
        Act::from(next)
    };
    for (act, expected) in [
        (Act::Promote, "only the detached server"),
        (Act::Follow(1), "a server only follows"),
        (
            changed(&|it| it.reach = ballot(3, 1)),
            "a unit has promised",
        ),
        (
            changed(&|it| (it.term, it.reach) = (None, ballot(1, 1))),
            "promises never",
        ),
        (
            changed(&|it| it.voters.version.1 = 3),
            "the set of voters never",
        ),
        (
            changed(&|it| it.voters.units = [0].into()),
            "a primary changes one",
        ),
        (
            changed(&|it| it.term.as_mut().unwrap().history.clear()),
            "only a detached candidate",
        ),
    ] {
        assert!(
            view.permit(&act).unwrap_err().starts_with(expected),
            "{expected}"
        );
    }
    assert_eq!(view.permit(&record.promising(ballot(3, 1)).into()), Ok(()));
}

/// Observes three voters, with one letter for each one's elector: it `w`orks, `h`angs, has a `f`ull storage, or its
/// server has `c`rashed.
fn with_electors(case: &str, electors: &str) -> crate::Observation {
    let mut seen = seen(case);
    seen.app.durable_switches = 1;
    seen.local.term_record = Some(record());
    for (server, letter) in seen.servers.values_mut().zip(electors.chars()) {
        if let Seen::Known(server) = server {
            server.elector = Some(Elector {
                hangs: letter == 'h',
                trouble: (letter == 'f').then_some(Trouble::Storage),
                era: Some(record().era),
                ordered: record().era,
                has_crashed: letter == 'c',
            });
        }
    }
    seen
}

#[test]
fn data_is_called_possibly_lost_only_if_nothing_milder_holds_up_the_election() {
    for (electors, expected) in [
        ("-ww", ""),
        (
            "-wh",
            ": valkey/2 cannot vote: its gateway does not respond",
        ),
        (
            "-wf",
            ": valkey/2 cannot vote: its storage is full or read-only",
        ),
        ("-wc", ": valkey/0 may have the newest durable writes"),
    ] {
        let plan: Plan = crate::plan(&with_electors("me=1 0:X 1:R 2:R", electors));
        let expected = format!("waiting for the election of a primary{expected}");
        assert_eq!(plan.reason().unwrap().to_string(), expected);
    }
}

#[test]
fn a_long_hook_leaves_its_era_only_when_every_member_has() {
    let is_elected = |electors: &str, with_record: usize| {
        let mut seen = with_electors("me=0 0:P 1:R 2:R", electors);
        let era = seen.app.era();
        seen.local.term_record = None;
        for unit in seen.units.values_mut() {
            unit.data.settled = Some(era);
        }
        for (index, server) in seen.servers.values_mut().enumerate() {
            if let Seen::Known(server) = server {
                let elector = server.elector.as_mut().unwrap();
                elector.ordered = era;
                elector.ordered.switches += u64::from(index > 0);
                elector.era = (index == with_record).then_some(era);
            }
        }
        seen.is_elected()
    };
    assert!(!is_elected("www", 3));
    assert!(is_elected("www", 2));
    assert!(is_elected("wwh", 3));
}

#[test]
fn a_switchover_needs_a_target_and_a_majority_that_can_vote() {
    for (electors, expected) in [
        ("wfw", Ok("valkey/2")),
        ("wwh", Ok("valkey/1")),
        (
            "whf",
            Err(
                "valkey/1 has a gateway that does not respond, valkey/2 cannot write to its storage",
            ),
        ),
        (
            "fwh",
            Err("valkey/1 would get too few votes, valkey/2 has a gateway that does not respond"),
        ),
    ] {
        let seen = with_electors("me=0 0:P 1:R 2:R", electors);
        let target = seen.takeover_target(&seen.me).map(|it| it.to_string());
        assert_eq!(target.as_deref().map_err(String::as_str), expected);
    }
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
    let record = record();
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
            history: "b".to_owned(),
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
