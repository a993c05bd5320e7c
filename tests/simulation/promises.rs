//! What a stable application owes to related applications and to the person who chooses its passwords.

use std::collections::BTreeSet;

use testkit::models::{Millis, Users};
use valkey::{
    InternalUser, Password,
    limits::{SENTINEL_PORT, SERVER_PORT},
};

use crate::{
    juju::{
        Life,
        relations::{ENDPOINT, Relation},
    },
    world::World,
};

/// How long a promise may stay open while the application is stable and nothing disturbs it.
///
/// That is enough for two of the longest pauses between scheduled reconciles, but not for `update-status`.
const LIMIT: Millis = 90_000;

/// The state of the promises.
pub enum State {
    /// All are kept.
    Kept,
    /// A relation has ended, and no hook has told a leader yet. The others are kept.
    Unannounced,
    /// One is not kept yet.
    Open,
}

/// A promise that is not kept: its name, and what is wrong.
type Open = (&'static str, String);

/// Since when a promise has been open without a fault that could explain it.
#[derive(Default)]
pub struct Patience {
    /// The number of faults that were still to come, and that time.
    since: Option<(usize, Millis)>,
}

impl Patience {
    /// Checks the promises of an application that is stable, and reports one that stays open for too long.
    pub fn check(&mut self, world: &mut World, script_now: Millis) -> State {
        let before = self.since.take();
        let is_away = world
            .juju
            .units
            .values()
            .any(|it| it.away_until > world.now);
        let (oracle, what) = match check(world) {
            // Skipped time does not bring an agent back.
            Ok(State::Unannounced) if is_away => return State::Open,
            Ok(state) => return state,
            Err(open) => open,
        };
        let (now, faults) = (world.now, world.script.faults.iter());
        let to_come = faults.filter(|(at, _)| *at > script_now).count();
        let disturbed = world.pending_faults > to_come
            || world.juju.leader.is_none()
            || is_away
            || world.machines.values().any(|it| it.deaf_until > now);
        if !disturbed {
            let before = before.filter(|(then, _)| *then == to_come);
            let (_, since) = *self.since.insert(before.unwrap_or((to_come, now)));
            if now >= since + LIMIT {
                world.report(oracle, what);
            }
        }
        State::Open
    }
}

/// A server or a Sentinel.
struct Listener<'a> {
    unit: u8,
    kind: &'static str,
    users: &'a Users,
    /// The internal users that it has.
    internal: &'static [InternalUser],
    /// As whom it logs in elsewhere, and with which password.
    logins: Vec<(InternalUser, Option<&'a str>)>,
}

impl std::fmt::Display for Listener<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the {} of valkey/{}", self.kind, self.unit)
    }
}

fn listeners(world: &World) -> Vec<Listener<'_>> {
    use InternalUser::{
        CharmedOperator, CharmedReplication, CharmedSentinelOperator, CharmedSentinelPeers,
        CharmedSentinelValkey, CharmedStats,
    };
    let mut all = Vec::new();
    for unit in world.juju.alive() {
        let (cluster, host) = (&world.cluster, &world.machines[&unit].host);
        all.push(Listener {
            unit,
            kind: "server",
            users: cluster.server_users(host),
            internal: &[
                CharmedOperator,
                CharmedSentinelValkey,
                CharmedReplication,
                CharmedStats,
            ],
            logins: vec![(CharmedReplication, Some(cluster.replication_password(host)))],
        });
        all.extend(
            cluster
                .sentinel_logins(host)
                .map(|(users, logins)| Listener {
                    unit,
                    kind: "Sentinel",
                    users,
                    internal: &[CharmedSentinelPeers, CharmedSentinelOperator],
                    logins: vec![
                        (CharmedSentinelValkey, logins.servers.as_deref()),
                        (CharmedSentinelPeers, logins.peers.as_deref()),
                    ],
                }),
        );
    }
    all
}

fn check(world: &World) -> Result<State, Open> {
    let listeners = listeners(world);
    if listeners.is_empty() {
        return Ok(State::Kept);
    }
    for listener in &listeners {
        has_passwords(world, listener).map_err(|what| ("passwords", what))?;
    }
    let mut state = State::Kept;
    for (id, relation) in &world.juju.relations {
        let of_relation = |what| format!("{ENDPOINT}:{id} {what}");
        if relation.life == Life::Alive {
            is_served(world, relation, &listeners).map_err(|what| ("client", of_relation(what)))?;
        } else if let Some(listener) = listeners.iter().find(|it| has_user_of(it, *id)) {
            // A user whose password no client ever got can wait for any later hook.
            if relation.noticed && relation.login.is_some() {
                let what = format!("has ended, but {listener} has its user");
                return Err(("revoked", of_relation(what)));
            }
            state = State::Unannounced;
        }
    }
    Ok(state)
}

/// Checks that a process uses the latest passwords, and accepts no others.
fn has_passwords(world: &World, listener: &Listener<'_>) -> Result<(), String> {
    let juju = &world.juju;
    let generated = juju
        .app
        .users_secret
        .as_ref()
        .and_then(|id| juju.secret(id));
    let (_, generated) = generated.ok_or("no secret has the passwords")?;
    let generated = valkey::Credentials::from_secret(&generated.content).unwrap();
    let password = |user: InternalUser| {
        let chosen = juju
            .chosen
            .as_ref()
            .and_then(|it| it.content.get(user.name()));
        chosen.map_or_else(
            || generated.password(user).clone(),
            |it| Password::new(it).unwrap(),
        )
    };
    for user in listener.internal {
        let (name, latest) = (user.name(), password(*user).sha256_hex());
        let accepted = listener.users.hashes(name);
        if !accepted.contains(&latest.as_str()) {
            return Err(format!("{listener} refuses the password of {name}"));
        }
        if accepted.len() > 1 {
            return Err(format!("{listener} accepts another password of {name}"));
        }
    }
    for (user, used) in &listener.logins {
        if *used != Some(password(*user).expose()) {
            return Err(format!(
                "{listener} uses a wrong password of {}",
                user.name()
            ));
        }
    }
    Ok(())
}

/// Checks that a client has the current addresses, and that the login that it got first works everywhere.
fn is_served(world: &World, relation: &Relation, listeners: &[Listener<'_>]) -> Result<(), String> {
    let (user, password) = relation.login.as_ref().ok_or("has no login")?;
    if relation.offered_login(&world.juju) != relation.login {
        return Err("can no longer read its login".to_owned());
    }
    if let Some(listener) = listeners
        .iter()
        .find(|it| !it.users.accepts(user, password))
    {
        return Err(format!("cannot log in to {listener}"));
    }
    let alive = world.juju.alive();
    let hosts = alive.iter().map(|unit| world.machines[unit].host.as_str());
    let (primary, replicas): (Vec<&str>, Vec<&str>) = hosts
        .clone()
        .partition(|host| world.cluster.is_primary(host));
    let gateway = world.juju.durable.map(|_| testkit::gateway::PORT);
    let gateways = hosts.clone().filter(|_| gateway.is_some()).collect();
    for (field, hosts, port) in [
        ("endpoints", primary, gateway.unwrap_or(SERVER_PORT)),
        ("gateway-endpoints", gateways, testkit::gateway::PORT),
        ("read-only-endpoints", replicas, SERVER_PORT),
        ("sentinel-endpoints", hosts.collect(), SENTINEL_PORT),
    ] {
        let right: BTreeSet<String> = hosts.iter().map(|host| format!("{host}:{port}")).collect();
        let text = relation.field(field).unwrap_or_default();
        let named: BTreeSet<String> = text.split_terminator(',').map(str::to_owned).collect();
        if named != right {
            return Err(format!("has {field} {named:?} in place of {right:?}"));
        }
    }
    Ok(())
}

/// Returns whether a process has a user of the relation with this number.
fn has_user_of(listener: &Listener<'_>, id: u32) -> bool {
    listener.users.all().any(|(name, _)| {
        let rest = name.strip_prefix("relation-");
        rest.and_then(|rest| rest.split('-').next()?.parse().ok()) == Some(id)
    })
}
