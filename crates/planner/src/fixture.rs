//! A small language for observations, so that a test case fits on one line.
//!
//! `me=1 leader 0:P 1:R 2:X` means: observed by unit 1, which is the leader; unit 0 is the primary, unit 1 a replica in
//! sync, unit 2 a member that does not answer.
//!
//! Kinds of units:
//! - `P` primary
//! - `R` replica
//! - `S` replica during its first sync
//! - `N` new unit without processes
//! - `J` joining replica that is in sync and whose Sentinel runs
//! - `X` dead member
//! - `L` unit that has left
//!
//! Marks after the kind:
//! - `d` is being removed
//! - `s` its server is stopped
//! - `z` its Sentinel is stopped
//! - `e` its data is gone
//! - `l` its data set is large
//! - `k` its server has skipped its files
//! - `o` has no link to its primary
//! - `n` its server has version 9.1.2 instead of 8.0.1
//!
//! Other words:
//! - `lock=1` unit 1 holds the rolling-ops lock to start, `restart=1` to restart; `asks` this unit requests it
//! - `lease=free`, `lease=mine`, `lease=unknown`, `lease=valkey/2` the membership lease
//! - `names=2` all Sentinels report unit 2 as primary
//! - `old` settings need a restart
//! - `bootstrap=0` unit 0 is the bootstrap unit and has not started yet
//! - `chosen=1` a person chose the data of unit 1
//! - `away=0` the newest data is on the storage of unit 0, which is gone
//! - `leaving` this unit's storage is being detached
//! - `slow` loading the data takes long, `clean` this unit's server was shut down cleanly
//! - `bin=9.1.2` installed version, `voter=9.1.2` version of this unit's Sentinel
//! - `rebuilt` a restart would start another build of Sentinel, `certified` one with other certificates or ports

#![allow(
    clippy::panic,
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    clippy::unwrap_used,
    reason = "a test stops at an invalid description"
)]

use std::collections::BTreeMap;

use super::{
    UnitName,
    numbers::{min_replicas_to_write, sentinel_quorum},
    observation::{
        Attached, Intent, Known, Lease, Local, Monitor, Observation, Process, Progress, Role, Seen,
        Sentinel, SentinelFile, Server, Settings, Storage, Unit, Users,
    },
    peer_data::{
        AppData, Bootstrap, BootstrapReason, DataCopy, Grant, Identity, LockPurpose, LockRequest,
        Position, UnitData, UnitState,
    },
};

/// Returns what a unit's Sentinel monitors.
pub fn monitor_of<'a>(seen: &'a mut Observation, unit: &UnitName) -> &'a mut Monitor {
    match seen.sentinels.get_mut(unit) {
        Some(Seen::Known(Sentinel {
            monitor: Some(monitor),
            ..
        })) => monitor,
        other => panic!("Sentinel of {unit} monitors no primary: {other:?}"),
    }
}

/// Returns the state of a unit's server.
pub fn server_of<'a>(seen: &'a mut Observation, unit: &UnitName) -> &'a mut Server {
    match seen.servers.get_mut(unit) {
        Some(Seen::Known(server)) => server,
        other => panic!("server of {unit} does not answer: {other:?}"),
    }
}

/// Returns the name of the unit with this number.
#[must_use]
pub fn unit(number: u8) -> UnitName {
    UnitName::new(format!("valkey/{number}"))
}

fn host(number: u8) -> String {
    format!("10.0.0.{number}")
}

#[derive(Clone, Copy)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "marks of the fixture language"
)]
struct Kind {
    number: u8,
    letter: char,
    dying: bool,
    server_stopped: bool,
    sentinel_stopped: bool,
    empty: bool,
    no_link: bool,
    new: bool,
    large: bool,
    skipped: bool,
}

impl Kind {
    fn parse(word: &str) -> Option<Self> {
        let (number, marks) = word.split_once(':')?;
        let letter = marks.chars().next()?;
        let has = |mark| marks.chars().skip(1).any(|other| other == mark);
        let absent = matches!(letter, 'N' | 'X' | 'L');
        Some(Self {
            number: number.parse().ok()?,
            letter,
            dying: has('d'),
            server_stopped: absent || has('s'),
            sentinel_stopped: absent || letter == 'S' || has('z'),
            empty: has('e') || letter == 'N',
            no_link: has('o'),
            new: has('n'),
            large: has('l'),
            skipped: has('k'),
        })
    }

    fn version(self) -> String {
        if self.new { "9.1.2" } else { "8.0.1" }.to_owned()
    }

    fn member(self) -> bool {
        matches!(self.letter, 'P' | 'R' | 'X')
    }
}

fn position(primary: bool) -> Position {
    Position {
        history: "h".to_owned(),
        offset: 100,
        epoch: 1,
        primary,
        clean: false,
        outdated: None,
        recorded_at: 1,
    }
}

/// Creates an observation from its description.
#[allow(clippy::too_many_lines, reason = "one literal, field by field")]
pub fn seen(text: &str) -> Observation {
    let words: Vec<&str> = text.split_whitespace().collect();
    let value = |name: &str| {
        words
            .iter()
            .find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
    };
    let number = |name: &str| value(name).map(|text| text.parse::<u8>().unwrap());
    let flag = |name: &str| words.contains(&name);
    let kinds: Vec<Kind> = words.iter().filter_map(|word| Kind::parse(word)).collect();
    let me = number("me").unwrap_or(0);
    let mine = *kinds.iter().find(|kind| kind.number == me).unwrap();
    let members: Vec<Kind> = kinds.iter().copied().filter(|kind| kind.member()).collect();
    let primary = kinds
        .iter()
        .find(|kind| kind.letter == 'P')
        .map(|kind| kind.number);
    let named = number("names").or(primary).unwrap_or(99);
    let holder = number("lock").or(number("restart"));
    let bootstrap_unit = number("bootstrap");
    let asks = flag("asks") || holder == Some(me);
    let wants = if flag("old") || number("restart").is_some() {
        LockPurpose::Restart
    } else {
        LockPurpose::Start
    };

    let recorded = |kind: Kind| Position {
        clean: flag("clean") && kind.number == me,
        ..position(kind.letter == 'P')
    };

    let mut units = BTreeMap::new();
    let mut servers = BTreeMap::new();
    let mut sentinels = BTreeMap::new();
    for kind in &kinds {
        let asking = if kind.number == me {
            asks
        } else {
            holder == Some(kind.number)
        };
        let data = UnitData {
            address: Some(host(kind.number)),
            state: match kind.letter {
                'P' | 'R' | 'X' => UnitState::Member,
                'L' => UnitState::Left,
                _ => UnitState::New,
            },
            lock: LockRequest {
                number: u64::from(asking),
                wants: asking.then_some(wants),
                asked_at: 0,
            },
            position: kind.member().then(|| recorded(*kind)),
            settings: kind
                .member()
                .then(|| if flag("old") { "old" } else { "new" }.to_owned()),
            server_version: Some(kind.version()),
            sentinel: Some(format!("id{}", kind.number)),
            ..UnitData::default()
        };
        units.insert(
            unit(kind.number),
            Unit {
                data,
                dying: kind.dying,
            },
        );
        servers.insert(unit(kind.number), server(*kind, primary, &members));
        sentinels.insert(unit(kind.number), sentinel(*kind, named, &kinds, &members));
    }
    let app = AppData {
        durable_switches: 0,
        deployment_id: Some("d".to_owned()),
        bootstrap: Some(Bootstrap {
            unit: unit(bootstrap_unit.or(number("chosen")).unwrap_or(0)),
            generation: 1,
            reason: if number("chosen").is_some() {
                BootstrapReason::Override
            } else {
                BootstrapReason::Initial
            },
            done: bootstrap_unit.or(number("chosen")).is_none(),
        }),
        lock: holder.map(|holder| Grant {
            holder: unit(holder),
            number: 1,
        }),
        users_secret: Some("secret:1".to_owned()),
        system_users: None,
        newest_copy: number("away").map(|number| DataCopy {
            unit: unit(number),
            storage: Some(format!("data/{number}")),
            position: position(true),
        }),
        options: None,
        client_users: BTreeMap::new(),
        declared_users: BTreeMap::new(),
        tls: None,
        publisher: None,
    };
    let mut observation = Observation {
        me: unit(me),
        intent: if flag("leaving") {
            Intent::Leave
        } else {
            Intent::Reconcile
        },
        leader: flag("leader"),
        app: app.clone(),
        app_wanted: app,
        units,
        malformed: Vec::new(),
        settings: Settings {
            databases: None,
            down_after_ms: 5000,
            start_digest: "new".to_owned(),
            ..Settings::default()
        },
        users: Users::Ready,
        storage: Storage::Ready,
        local: Local {
            term_record: None,
            outdated_data: false,
            program: None,
            address: host(me),
            server: if mine.server_stopped {
                Process::Stopped
            } else {
                Process::Running
            },
            sentinel: if mine.sentinel_stopped {
                Process::Stopped
            } else {
                Process::Running
            },
            watch: Process::Running,
            identity: (!mine.empty).then(|| Identity {
                deployment_id: "d".to_owned(),
                unit: unit(me),
                generation: 1,
                position: mine.member().then(|| recorded(mine)),
            }),
            has_data: !mine.empty,
            complete_data: !mine.empty,
            slow_to_load: flag("slow"),
            has_sentinel_file: mine.member() && !mine.empty,
            sentinel_file: SentinelFile::default(),
            server_version: Some(value("bin").unwrap_or("8.0.1").to_owned()),
            sentinel_version: Some(value("voter").unwrap_or("8.0.1").to_owned()),
            sentinel_differs: flag("rebuilt"),
            sentinel_tls_differs: flag("certified"),
            needs_more_databases: false,
            runtime: BTreeMap::new(),
        },
        servers,
        sentinels,
        lease: match value("lease") {
            None | Some("free") => Lease::Free,
            Some("mine") => Lease::Mine,
            Some("unknown") => Lease::Unknown,
            Some(holder) => Lease::Other(holder.to_owned()),
        },
        now: 10,
    };
    // The leader has already recorded the newest copy.
    observation.app.newest_copy = observation.newest_copy();
    observation
        .app_wanted
        .newest_copy
        .clone_from(&observation.app.newest_copy);
    observation
}

fn server(kind: Kind, primary: Option<u8>, members: &[Kind]) -> Seen<Server> {
    if kind.server_stopped {
        return Seen::Unknown("connection refused".to_owned());
    }
    let syncing = kind.letter == 'S';
    let role = if kind.letter == 'P' {
        Role::Primary
    } else {
        Role::Replica {
            of: host(primary.unwrap_or(99)),
            link_up: !syncing && !kind.no_link,
            syncing: syncing.then_some(Progress {
                done: 1,
                total: Some(2),
            }),
        }
    };
    let attached = members
        .iter()
        .filter(|member| member.letter == 'R' && !member.server_stopped && kind.letter == 'P')
        .map(|member| Attached {
            host: host(member.number),
            online: true,
            offset: 110,
            lag_s: 0,
        })
        .collect();
    Seen::Known(Server {
        role,
        loading: None,
        history: "h".to_owned(),
        earlier: None,
        offset: if kind.empty || kind.skipped {
            1
        } else {
            110 - u64::from(kind.number)
        },
        priority: if matches!(kind.letter, 'S') || kind.no_link {
            0
        } else {
            100
        },
        min_replicas: u64::try_from(min_replicas_to_write(members.len())).ok(),
        replicas: attached,
        disk_trouble: None,
        last_database: None,
        keys: if kind.empty || kind.skipped { 0 } else { 5 },
        large: kind.large,
        skipped_files: kind.skipped,
        elector: None,
        version: Some(kind.version()),
        full: false,
    })
}

fn sentinel(kind: Kind, named: u8, kinds: &[Kind], members: &[Kind]) -> Seen<Sentinel> {
    if kind.sentinel_stopped {
        return Seen::Unknown("connection refused".to_owned());
    }
    let known = |number: u8| Known {
        host: host(number),
        id: format!("id{number}"),
        down: false,
    };
    let vote = |other: &&Kind| other.member() || (other.letter == 'J' && !other.no_link);
    let others = kinds
        .iter()
        .filter(vote)
        .filter(|other| other.number != kind.number);
    let replicas = kinds
        .iter()
        .filter(vote)
        .filter(|other| other.number != named);
    Seen::Known(Sentinel {
        id: format!("id{}", kind.number),
        full: false,
        monitor: Some(Monitor {
            primary: host(named),
            epoch: 1,
            down: false,
            down_for_ms: 0,
            agreed_down: false,
            failing_over: false,
            impaired: None,
            promoted: false,
            quorum: sentinel_quorum(members.len()),
            down_after_ms: 5000,
            others: others.map(|other| known(other.number)).collect(),
            replicas: replicas.map(|other| known(other.number)).collect(),
        }),
    })
}
