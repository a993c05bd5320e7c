//! Peer databags are read key by key, whatever a unit of another version, or a broken one, wrote.

use std::collections::BTreeMap;

use planner::UnitName;
use planner::peer_data::{
    AppData, Bootstrap, BootstrapReason, ClientUser, DataCopy, Databag, DeclaredUser, Grant,
    LockPurpose, LockRequest, Malformed, Position, Tls, UnitData, UnitState,
};
use proptest::prelude::*;

use testkit::mutate::{config, hostile_text};

/// Values as this charm writes them, by key.
const VALUES: &[(&str, &[&str])] = &[
    ("deployment-id", &["5f0c2e7a9b1d4c3e"]),
    (
        "founding",
        &[r#"{"unit":"valkey/3","generation":2,"reason":"restore","done":true}"#],
    ),
    (
        "turn",
        &[
            r#"{"holder":"valkey/1","number":7}"#,
            r#"{"number":4,"wants":"restart","asked_at":1790000000}"#,
        ],
    ),
    ("users-secret", &["secret:9m4e2mr0ui3e8a215n4g"]),
    ("system-users", &["secret:9m4e2mr0ui3e8a215n4h"]),
    (
        "newest-copy",
        &[
            r#"{"unit":"valkey/2","storage":"data/2","position":{"history":"8371b4fb1155b71f4a04d3e1bc3e18c4a990aeeb","offset":4711,"epoch":3,"primary":true,"clean":true,"recorded_at":1790000000}}"#,
        ],
    ),
    ("storage", &["data/2"]),
    (
        "foreign-data",
        &["data of another deployment, written by other/0"],
    ),
    (
        "address",
        &["10.1.2.3", "valkey-0.valkey-endpoints.m.svc.cluster.local"],
    ),
    (
        "state",
        &[r#""member""#, r#""left""#, r#""new""#, r#""detached""#],
    ),
    (
        "position",
        &[
            r#"{"history":"8371b4fb1155b71f4a04d3e1bc3e18c4a990aeeb","offset":4711,"epoch":3,"primary":true,"clean":false,"recorded_at":1790000000}"#,
        ],
    ),
    ("settings", &["databases=16 io-threads=1"]),
    (
        "tls",
        &[
            r#"{"authority":"-----BEGIN CERTIFICATE-----\nMIIB\n","secret":"secret:1","others":"","announced":null}"#,
            "true",
        ],
    ),
    (
        "client-users",
        &[
            r#"{"relation-7-ab12":{"application":"web","relation":"valkey-client:7","resource":"app:*","passwords":["00"],"secret":"secret:1","tls_secret":"secret:2"}}"#,
        ],
    ),
    (
        "declared-users",
        &[r#"{"shop":{"role":"read-write","keys":"shop:*","passwords":["00"]}}"#],
    ),
    ("server-version", &["8.0.1"]),
    ("sentinel", &["0f6c9e3a1b7d4258c0e9f8a7b6d5c4e3f2a1b0c9"]),
    (
        "last-change",
        &[
            r#"{"at":1790000000,"from":"valkey/0","to":"valkey/1","planned":true,"path":"server","epoch":4}"#,
        ],
    ),
];

fn databag() -> impl Strategy<Value = Databag> {
    let one = |(key, values): &(&'static str, &'static [&'static str])| {
        let (key, values) = (*key, *values);
        prop_oneof![
            4 => proptest::sample::select(values).prop_map(|value| Some(value.to_owned())),
            1 => Just(None),
            2 => hostile_text(values).prop_map(Some),
        ]
        .prop_map(move |value| Some((key.to_owned(), value?)))
    };
    let each: Vec<_> = VALUES.iter().map(one).collect();
    each.prop_map(|pairs| pairs.into_iter().flatten().collect())
}

/// Checks a text from a databag that goes into a status, and so becomes an argument of a program.
fn assert_shown(shown: &str) {
    assert!(
        !shown.contains(char::is_control),
        "control characters reach a status: {shown:?}"
    );
    assert!(shown.len() < 1000, "{} bytes reach a status", shown.len());
}

fn assert_named(problems: &[Malformed]) {
    for problem in problems {
        assert!(!problem.problem.is_empty());
        assert_shown(&problem.to_string());
    }
}

fn position() -> impl Strategy<Value = Position> {
    (
        "[0-9a-f]{40}",
        0..u64::MAX / 4,
        any::<u32>(),
        any::<bool>(),
        any::<bool>(),
        any::<u32>(),
    )
        .prop_map(
            |(history, offset, epoch, primary, clean, recorded_at)| Position {
                history,
                offset,
                epoch: epoch.into(),
                primary,
                clean,
                outdated: None,
                recorded_at: recorded_at.into(),
            },
        )
}

fn client_users() -> impl Strategy<Value = BTreeMap<String, ClientUser>> {
    let word = || "[!-~]{1,40}";
    let user = (
        word(),
        proptest::collection::vec(word(), 0..3),
        word(),
        word(),
    )
        .prop_map(|(resource, passwords, secret, tls_secret)| ClientUser {
            channels: String::new(),
            application: "web".to_owned(),
            relation: "valkey-client:7".to_owned(),
            resource,
            passwords,
            secret,
            tls_secret,
            encrypted: None,
        });
    proptest::collection::btree_map(word(), user, 0..3)
}

fn declared_users() -> impl Strategy<Value = BTreeMap<String, DeclaredUser>> {
    let user = ("[a-z]{1,9}", "[!-~]{1,40}").prop_map(|(role, keys)| DeclaredUser {
        channels: String::new(),
        role,
        keys,
        passwords: vec!["00".repeat(32)],
    });
    proptest::collection::btree_map("[a-z]{1,9}", user, 0..3)
}

fn unit_data() -> impl Strategy<Value = UnitData> {
    let state = proptest::sample::select(vec![
        UnitState::New,
        UnitState::Member,
        UnitState::Detached,
        UnitState::Left,
    ]);
    let wants = proptest::option::of(proptest::sample::select(vec![
        LockPurpose::Start,
        LockPurpose::Restart,
    ]));
    let text = || proptest::option::of("[!-~][ -~]{0,40}");
    (
        text(),
        state,
        0..u64::MAX / 4,
        wants,
        proptest::option::of(position()),
        text(),
        text(),
        (text(), text(), text(), text(), text()),
        (any::<bool>(), text(), text(), any::<bool>()),
    )
        .prop_map(
            |(
                address,
                state,
                number,
                wants,
                position,
                settings,
                server_version,
                (sentinel, last_change, history, storage, foreign),
                (tls, issued_by, trusts, uses_tls),
            )| {
                UnitData {
                    address,
                    state,
                    lock: LockRequest {
                        number,
                        wants,
                        asked_at: 5,
                    },
                    position,
                    settings,
                    server_version,
                    sentinel,
                    last_change,
                    history,
                    storage,
                    foreign,
                    tls,
                    issued_by,
                    trusts,
                    uses_tls,
                    ..UnitData::default()
                }
            },
        )
}

fn app_data() -> impl Strategy<Value = AppData> {
    let unit = || (0_u32..500).prop_map(|number| UnitName::new(format!("valkey/{number}")));
    let reason = proptest::sample::select(vec![
        BootstrapReason::Initial,
        BootstrapReason::Restore,
        BootstrapReason::Override,
    ]);
    let bootstrap = (unit(), 0..u64::MAX / 4, reason, any::<bool>()).prop_map(
        |(unit, generation, reason, done)| Bootstrap {
            unit,
            generation,
            reason,
            done,
        },
    );
    let copy = (
        unit(),
        proptest::option::of("[a-z]{1,9}/[0-9]{1,4}"),
        position(),
    )
        .prop_map(|(unit, storage, position)| DataCopy {
            unit,
            storage,
            position,
        });
    let lock = (unit(), 0..u64::MAX / 4).prop_map(|(holder, number)| Grant { holder, number });
    let text = || proptest::option::of("[!-~][ -~]{0,40}");
    let tls = (
        "[ -~\n]{0,90}",
        "secret:[a-z0-9]{1,20}",
        "[ -~\n]{0,90}",
        text(),
        any::<bool>(),
    )
        .prop_map(|(authority, secret, others, announced, members)| Tls {
            only: false,
            authority,
            secret,
            others,
            announced,
            members,
        });
    (
        text(),
        proptest::option::of(bootstrap),
        proptest::option::of(lock),
        text(),
        text(),
        proptest::option::of(copy),
        text(),
        (client_users(), declared_users()),
        proptest::option::of(tls),
    )
        .prop_map(
            |(
                deployment_id,
                bootstrap,
                lock,
                users_secret,
                system_users,
                newest_copy,
                options,
                (client_users, declared_users),
                tls,
            )| {
                AppData {
                    durable_switches: 0,
                    deployment_id,
                    bootstrap,
                    lock,
                    users_secret,
                    system_users,
                    newest_copy,
                    options,
                    client_users,
                    declared_users,
                    tls,
                    publisher: None,
                }
            },
        )
}

#[test]
fn written_databag_values_are_understood() {
    for at in 0..2 {
        let bag: Databag = VALUES
            .iter()
            .map(|(key, values)| {
                (
                    (*key).to_owned(),
                    values[at.min(values.len() - 1)].to_owned(),
                )
            })
            .collect();
        // Both databags have a key `turn`: a unit's request for the rolling-ops lock, and the application's grant.
        let problems = if at == 0 {
            AppData::from_databag(&bag).1
        } else {
            UnitData::from_databag(&bag).1
        };
        assert_eq!(problems, []);
    }
}

/// A unit's databag must not break the hooks of its peers: a status with a NUL byte cannot be set.
#[test]
fn a_databag_cannot_put_control_characters_into_a_status() {
    for (key, value) in [
        ("state", r#""\u0000""#),
        ("state", r#""\u001b[31m""#),
        ("turn", r#"{"holder":"valkey/1\u0000","number":1}"#),
        (
            "founding",
            r#"{"unit":"\n","generation":1,"reason":"found","done":false}"#,
        ),
        (
            "position",
            r#"{"history":"a\u0000b","offset":1,"epoch":1,"primary":true,"clean":true,"recorded_at":1}"#,
        ),
    ] {
        let bag = Databag::from([(key.to_owned(), value.to_owned())]);
        let (app, mut problems) = AppData::from_databag(&bag);
        let (unit, more) = UnitData::from_databag(&bag);
        problems.extend(more);
        assert!(!problems.is_empty(), "{value} was taken");
        assert_named(&problems);
        assert!(!format!("{app:?}{unit:?}").contains("\\0"));
    }
}

/// A counter that only rises must not be at its maximum, because the next value would be the smallest.
#[test]
fn a_counter_at_its_maximum_is_refused() {
    let largest = u64::MAX;
    for (key, value) in [
        (
            "founding",
            format!(r#"{{"unit":"valkey/1","generation":{largest},"reason":"found","done":true}}"#),
        ),
        (
            "turn",
            format!(r#"{{"holder":"valkey/1","number":{largest}}}"#),
        ),
        (
            "turn",
            format!(r#"{{"number":{largest},"wants":null,"asked_at":1}}"#),
        ),
    ] {
        let bag = Databag::from([(key.to_owned(), value.clone())]);
        let problems = [
            AppData::from_databag(&bag).1,
            UnitData::from_databag(&bag).1,
        ]
        .concat();
        assert!(!problems.is_empty(), "{value} was taken");
        let (app, unit) = (
            AppData::from_databag(&bag).0,
            UnitData::from_databag(&bag).0,
        );
        assert!(
            app.bootstrap.is_none() && app.lock.is_none() && unit.lock.number == 0,
            "{value}"
        );
    }
}

proptest! {
    #![proptest_config(config(2000))]

    #[test]
    fn any_databag_is_read_and_its_errors_are_reported(bag in databag()) {
        let (app, problems) = AppData::from_databag(&bag);
        assert_named(&problems);
        let (unit, problems) = UnitData::from_databag(&bag);
        assert_named(&problems);
        // Everything that was understood is written, and is then understood in the same way.
        prop_assert_eq!(AppData::from_databag(&app.to_databag()), (app, vec![]));
        prop_assert_eq!(UnitData::from_databag(&unit.to_databag()), (unit, vec![]));
    }

    #[test]
    fn unit_data_survives_a_round_trip(data in unit_data()) {
        prop_assert_eq!(UnitData::from_databag(&data.to_databag()), (data, vec![]));
    }

    #[test]
    fn application_data_survives_a_round_trip(data in app_data()) {
        prop_assert_eq!(AppData::from_databag(&data.to_databag()), (data, vec![]));
    }
}
