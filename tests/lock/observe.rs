//! Converts the part of the model that a unit can see into the planner's observation.

use std::collections::BTreeMap;

use planner::{
    UnitName,
    limits::OUTAGE_PATIENCE_MS,
    observation::{
        Attached, Intent, Known, Lease, Local, Monitor, Observation, Process, Progress, Role, Seen,
        Sentinel, SentinelFile, Server, Settings, Storage, Unit, Users,
    },
    peer_data::{AppData, Bootstrap, Grant, Identity, LockRequest, Position, UnitData},
};

use crate::world::{App, Bag, Copying, Hook, Id, State, Units, World};

pub fn name(id: Id) -> UnitName {
    UnitName::new(format!("valkey/{id}"))
}

pub fn id_of(name: &UnitName) -> Id {
    name.as_str()[7..].parse().expect("a unit of the model")
}

fn host(id: Id) -> String {
    format!("10.0.0.{id}")
}

fn position(world: &World, id: Id) -> Position {
    let unit = world.unit(id);
    Position {
        history: "h".to_owned(),
        offset: 100,
        epoch: 1,
        primary: world.leads(id),
        clean: !unit.server && unit.clean,
        outdated: None,
        recorded_at: 1,
    }
}

/// Returns the name of the deployment that `id` named.
fn deployment(id: Id) -> String {
    format!("d{id}")
}

fn app(app: App) -> AppData {
    AppData {
        durable_switches: 0,
        deployment_id: app.deployment.map(deployment),
        bootstrap: app.bootstrap_unit.map(|bootstrap_unit| Bootstrap {
            unit: name(bootstrap_unit.unit),
            generation: u64::from(bootstrap_unit.generation),
            reason: bootstrap_unit.reason.into(),
            done: bootstrap_unit.done,
        }),
        lock: app.lock.map(|(holder, number)| Grant {
            holder: name(holder),
            number: u64::from(number),
        }),
        users_secret: app.deployment.map(|id| format!("secret:{id}")),
        system_users: None,
        newest_copy: None,
        options: None,
        client_users: BTreeMap::new(),
        declared_users: BTreeMap::new(),
        tls: None,
        publisher: None,
    }
}

fn data(world: &World, id: Id, bag: &Bag, address: bool) -> UnitData {
    UnitData {
        address: (bag.written || address).then(|| host(id)),
        state: bag.state.into(),
        lock: LockRequest {
            number: u64::from(bag.number),
            wants: bag.wants.map(Into::into),
            asked_at: 0,
        },
        position: (bag.state == State::Member).then(|| position(world, id)),
        settings: (bag.settings > 0).then(|| bag.settings.to_string()),
        server_version: Some("8.0.1".to_owned()),
        sentinel: bag.written.then(|| format!("id{id}")),
        ..UnitData::default()
    }
}

fn server(world: &World, viewer: Id, id: Id) -> Seen<Server> {
    if !world.unit(id).server || !world.cut.reaches(viewer, id) {
        return Seen::Unknown("connection refused".to_owned());
    }
    let primary = world.leads(id);
    let copies = |id| world.unit(id).copying == Copying::Runs;
    // A primary that does not know about its replacement has no replicas.
    let replicas = world.ids().filter(|other| {
        world.primary == id
            && !world.leads(*other)
            && world.unit(*other).server
            && world.cut.reaches(*other, id)
    });
    Seen::Known(Server {
        role: if primary {
            Role::Primary
        } else {
            Role::Replica {
                of: host(world.primary),
                link_up: world.answers(id, Some(world.primary)) && !copies(id),
                syncing: copies(id).then_some(Progress {
                    done: 1,
                    total: None,
                }),
            }
        },
        loading: None,
        history: "h".to_owned(),
        earlier: None,
        offset: 100,
        priority: 100,
        min_replicas: None,
        replicas: replicas
            .map(|other| Attached {
                host: host(other),
                online: !copies(other),
                offset: 100,
                lag_s: 0,
            })
            .collect(),
        disk_trouble: None,
        last_database: None,
        keys: 1,
        skipped_files: false,
        elector: None,
        // Only long copies take time in this model.
        large: world.ids().any(copies),
        version: None,
        full: false,
    })
}

/// Returns the primary and the units that the Sentinel of `id` reports.
fn view(world: &World, id: Id) -> (Id, Units) {
    match world.stale_primary {
        Some(old) if old.unit == id => (id, old.listed),
        _ => (world.primary, world.listed),
    }
}

/// Returns whether the Sentinel of `id` cannot reach the primary that it reports.
fn misses(world: &World, id: Id) -> bool {
    !world.answers(id, Some(view(world, id).0))
}

fn sentinel(world: &World, viewer: Id, id: Id) -> Seen<Sentinel> {
    let reaches = |from, to| world.cut.reaches(from, to);
    if !world.unit(id).sentinel || !reaches(viewer, id) {
        return Seen::Unknown("connection refused".to_owned());
    }
    let (named, listed) = view(world, id);
    let known = |other: Id| Known {
        host: host(other),
        id: format!("id{other}"),
        down: !world.unit(other).sentinel || !reaches(id, other),
    };
    let introduced = listed.has(id);
    let down = misses(world, id);
    let quorum = usize::from(world.unit(id).quorum);
    let agreeing = listed.ids().filter(|other| {
        world.unit(*other).sentinel && reaches(id, *other) && misses(world, *other)
    });
    let listed = || listed.ids().filter(move |_| introduced);
    // The primary reports all of its replicas, whether or not their units are members.
    let copying = world
        .ids()
        .filter(|other| introduced && world.unit(*other).copying != Copying::No);
    Seen::Known(Sentinel {
        id: format!("id{id}"),
        full: false,
        monitor: Some(Monitor {
            primary: host(named),
            epoch: 1,
            down,
            // A wait for a lost machine may take as long as necessary, so it is over already.
            down_for_ms: if world.primary_is_gone() {
                OUTAGE_PATIENCE_MS
            } else {
                0
            },
            agreed_down: down && (world.cut.is_none() || agreeing.count() >= quorum),
            failing_over: false,
            impaired: None,
            promoted: false,
            quorum,
            down_after_ms: 5000,
            others: listed().filter(|other| *other != id).map(known).collect(),
            replicas: listed()
                .filter(|other| *other != named)
                .map(known)
                .chain(copying.map(|other| Known {
                    down: false,
                    ..known(other)
                }))
                .collect(),
        }),
    })
}

/// Returns what `me` observes. `mine` is its databag with the changes of its hook.
pub fn observation(world: &World, me: Id, hook: &Hook, mine: &Bag) -> Observation {
    let own = world.unit(me);
    let mut units = BTreeMap::new();
    let mut servers = BTreeMap::new();
    let mut sentinels = BTreeMap::new();
    for id in hook.present.ids() {
        let bag = if id == me {
            mine
        } else {
            &own.cache[usize::from(id)]
        };
        let known = data(world, id, bag, id == me);
        if known.address.is_some() {
            servers.insert(name(id), server(world, me, id));
            sentinels.insert(name(id), sentinel(world, me, id));
        }
        let dying = hook.dying.has(id);
        units.insert(name(id), Unit { data: known, dying });
    }
    let process = |runs| {
        if runs {
            Process::Running
        } else {
            Process::Stopped
        }
    };
    let mut seen = Observation {
        me: name(me),
        intent: if hook.leaves {
            Intent::Leave
        } else {
            Intent::Reconcile
        },
        leader: hook.leader,
        app: app(hook.app),
        app_wanted: app(hook.app),
        units,
        malformed: Vec::new(),
        settings: Settings {
            databases: None,
            down_after_ms: 5000,
            start_digest: world.settings.to_string(),
            ..Settings::default()
        },
        users: if hook.app.deployment.is_some() {
            Users::Ready
        } else {
            Users::Missing
        },
        storage: if world.broken_storage.has(me) {
            Storage::Problem("no such device".to_owned())
        } else {
            Storage::Ready
        },
        local: Local {
            term_record: None,
            outdated_data: false,
            address: host(me),
            server: process(own.server),
            sentinel: process(own.sentinel),
            watch: Process::Running,
            identity: own.mark.map(|mark| Identity {
                deployment_id: deployment(mark.deployment),
                unit: name(me),
                generation: u64::from(mark.generation),
                position: (mine.state == State::Member).then(|| position(world, me)),
            }),
            has_data: own.data,
            complete_data: own.data,
            slow_to_load: false,
            has_sentinel_file: mine.state == State::Member,
            sentinel_file: SentinelFile::default(),
            server_version: Some("8.0.1".to_owned()),
            sentinel_version: None,
            program: None,
            sentinel_differs: false,
            sentinel_tls_differs: false,
            needs_more_databases: false,
            runtime: BTreeMap::new(),
        },
        servers,
        sentinels,
        lease: Lease::Unknown,
        now: 1,
    };
    seen.lease = lease(world, me, hook, &seen);
    seen
}

/// Returns the holder of the lease as the charm observes it: according to the primary that the unit sees.
fn lease(world: &World, me: Id, hook: &Hook, seen: &Observation) -> Lease {
    let Some(primary) = seen.primary().filter(|_| !hook.refused) else {
        return Lease::Unknown;
    };
    match world.unit(id_of(&primary)).lease {
        None => Lease::Free,
        Some(holder) if holder == me => Lease::Mine,
        Some(holder) => Lease::Other(name(holder).to_string()),
    }
}
