//! Reads Juju's state once, with as few hook tool calls as possible, and as many of them in parallel as possible.

use std::{collections::BTreeMap, path::PathBuf};

use anyhow::Context as _;
use futures::future::{join, join_all};
use tokio::time::Instant;
use tracing::warn;

use crate::unit::{
    context::{Context, PEERS, REDIS, STORAGE},
    juju_state::JujuState,
    limits::GOAL_STATE_TRIES,
    limits::POLL_MAX,
};
use juju::{
    Databag, Environment, HookTools, ToolError, UnitName as JujuUnit,
    hook_tools::{GoalState, GoalStatus},
    pod,
};
use planner::{
    UnitName,
    observation::{Storage, Unit, Users},
    peer_data::{AppData, Malformed, UnitData},
    rotation::NUMBER_KEY,
};
use workload::PebbleWorkload;

use super::{damaged_databags, machine, relations};

/// Converts a unit name from Juju's type to the planner's.
fn name(unit: &JujuUnit) -> UnitName {
    UnitName::new(unit.to_string())
}

/// Returns whether this unit is the leader. If so, also reads the status of the application.
async fn leadership(tools: &HookTools) -> anyhow::Result<bool> {
    let leads = tools
        .is_leader()
        .await
        .context("cannot ask for the leadership")?;
    // The hook tools skip a status that is already set. If the current one cannot be read, the charm sets it anyway.
    if leads {
        drop(tools.status_get_app().await);
    }
    Ok(leads)
}

/// Reads Juju's state, and finds the workload. [`read_rest`] follows once the storage is prepared.
///
/// # Errors
///
/// When a hook tool fails, because the state is unknown then. Juju runs the hook again.
pub(crate) async fn read_juju(
    env: Environment,
    tools: HookTools,
) -> anyhow::Result<(Context, Rest)> {
    let me = env.unit.clone();
    let leader_asked = Instant::now();
    let relation = Box::pin(async {
        let ids = tools
            .relation_ids(PEERS)
            .await
            .context("cannot find the peer relation")?;
        let relation = ids.into_iter().next();
        let address = unit_address(&env, &tools, relation.as_deref()).await?;
        anyhow::Ok((relation, address))
    });
    let storage = storage_location(&tools);
    let leader = leadership(&tools);
    let status = async { drop(tools.status_get().await) };
    let config = async {
        tools
            .config_get()
            .await
            .context("cannot read the configuration")
    };
    let redis_relations = async {
        let ids = tools.relation_ids(REDIS).await;
        ids.context("cannot list the relations")
    };
    let goal = Box::pin(goal_state(&tools));

    let (relation, leader, config, redis_relations, goal, location, ()) = tokio::join!(
        relation,
        leader,
        config,
        redis_relations,
        goal,
        storage,
        status
    );
    let (relation, address) = relation?;
    let redis_relations = redis_relations?;
    let config = config?;
    let related = goal.as_ref().ok().map(|goal| {
        let relations = goal.relations.iter();
        relations
            .map(|(endpoint, others)| (endpoint.clone(), others.keys().cloned().collect()))
            .collect()
    });
    let (relation, bags) = read_peers(&tools, relation, &me, goal).await?;
    let attached = location?;
    // Keep the last known storage if none is attached, because other units may have to wait for it.
    // The storage of a pod always returns with the pod's number and cannot be attached to another unit.
    let storage = attached
        .as_ref()
        .filter(|_| !PebbleWorkload::is_possible())
        .map(|(id, _)| id.clone());
    let mut peers = bags.peers;
    discard_stale_addresses(&mut peers, &address);
    let juju = JujuState {
        me: name(&me),
        application: me.application().to_owned(),
        // If Juju did not report all units, an unknown one may hold the lock. The leader must not grant anything
        // then.
        leader: leader? && bags.complete,
        leader_asked,
        config,
        client_relations: None,
        redis_relations: Vec::new(),
        storage: if attached.is_some() {
            Storage::Ready
        } else {
            Storage::Missing
        },
        location: attached.map(|(_, location)| location),
        address: address.clone(),
        users: Users::Missing,
        credentials_generation: generation(&bags.unit_bag),
        credentials_generations: bags.credentials_generations,
        app_credentials_generation: generation(&bags.app_bag),
        relation,
        app: bags.app.clone(),
        app_wanted: bags.app,
        app_damaged: false,
        app_written: false,
        app_bag: bags.app_bag,
        unit_bag: bags.unit_bag,
        mine: UnitData {
            address: Some(address),
            storage: storage.or(bags.mine.storage),
            ..bags.mine
        },
        dying: bags.dying,
        complete: bags.complete,
        peers,
        malformed: bags.malformed,
        related,
    };
    let mut ctx = Context::new(env, tools, juju);
    machine::open(&mut ctx).await;
    let rest = Rest {
        own_problems: bags.own_problems,
        app_problems: bags.app_problems,
        redis_relations,
    };
    Ok((ctx, rest))
}

/// What Juju has reported, and what can only be judged with the files on the storage.
pub(crate) struct Rest {
    own_problems: Vec<Malformed>,
    app_problems: Vec<Malformed>,
    redis_relations: Vec<String>,
}

/// Substitutes damaged values of the databags, and reads the relations and the passwords.
pub(crate) async fn read_rest(ctx: &mut Context, rest: Rest) {
    damaged_databags::repair(ctx, &rest.own_problems, &rest.app_problems).await;
    Box::pin(relations::read(ctx, rest.redis_relations)).await;
    ctx.juju.mine.foreign = machine::foreign(ctx).await;
    crate::users::internal::read(ctx).await;
}

/// Returns the address at which the other units reach this one: the address of its binding, or the DNS name of its pod.
///
/// A pod gets a new address each time it is created, and the ingress address that Juju reports is shared by all units.
///
/// `peers` is the id of the peer relation. Without one, Juju takes the relation of the hook, which may be gone.
#[allow(clippy::disallowed_methods, reason = "a file of the container's own")]
pub(crate) async fn unit_address(
    env: &Environment,
    tools: &HookTools,
    peers: Option<&str>,
) -> anyhow::Result<String> {
    if PebbleWorkload::is_possible() {
        let resolv_conf = tokio::fs::read_to_string(pod::RESOLV_CONF)
            .await
            .unwrap_or_default();
        return Ok(pod::pod_name(&env.unit, &env.model_name, &resolv_conf));
    }
    let network = match tools.network_get(PEERS, peers).await {
        // This unit has no peers that would have to reach it.
        Err(error) if error.relation_gone() => {
            let address = tools.private_address().await;
            return address.context("cannot find the unit's address");
        }
        network => network.context("cannot find the unit's address")?,
    };
    network
        .bind_address()
        .or_else(|| network.ingress_address())
        .map(str::to_owned)
        .context("cannot find the unit's address: Juju reports none for the peer relation")
}

/// Reads which units exist and which are being removed. Retries, because the call can fail while a unit disappears.
async fn goal_state(tools: &HookTools) -> Result<GoalState, ToolError> {
    for _ in 1..GOAL_STATE_TRIES {
        if let Ok(goal) = tools.goal_state().await {
            return Ok(goal);
        }
        tokio::time::sleep(POLL_MAX).await;
    }
    tools.goal_state().await
}

/// Returns the ID of this unit's storage and its mount point, if storage is attached.
async fn storage_location(tools: &HookTools) -> anyhow::Result<Option<(String, PathBuf)>> {
    let ids = tools
        .storage_list(Some(STORAGE))
        .await
        .context("cannot list the storage")?;
    let Some(id) = ids.first() else {
        return Ok(None);
    };
    match tools.storage_get(id).await {
        Ok(info) => Ok(Some((id.clone(), info.location))),
        Err(error) if error.not_found() => Ok(None),
        Err(error) => Err(anyhow::Error::new(error).context("cannot find the storage")),
    }
}

/// Updates which units are being removed, are gone or are new, if Juju answers. Everything else stays unchanged.
pub async fn refresh_departing(ctx: &mut Context) {
    let Ok(goal) = ctx.tools.goal_state().await else {
        return;
    };
    let dying: BTreeMap<UnitName, bool> = goal
        .units
        .iter()
        .map(|(unit, status)| (name(unit), status.is_dying()))
        .collect();
    ctx.juju.peers.retain(|unit, _| dying.contains_key(unit));
    for (unit, known) in &mut ctx.juju.peers {
        known.dying = dying.get(unit).copied().unwrap_or(known.dying);
    }
    let Some(relation) = ctx.juju.relation.clone() else {
        return;
    };
    // Units that were added in the meantime join while this unit waits to leave.
    for (unit, status) in &goal.units {
        let other = name(unit);
        if other == ctx.juju.me || ctx.juju.peers.contains_key(&other) {
            continue;
        }
        if let Ok(bag) = ctx.tools.relation_get(&relation, unit).await {
            let (data, _) = UnitData::from_databag(&bag);
            let dying = status.is_dying();
            ctx.juju.peers.insert(other, Unit { data, dying });
        }
    }
}

/// Discards addresses that several units claim, except for this unit's own.
///
/// Machines that reboot at the same time can come back with each other's addresses. One of two units with the same
/// address has not published its new one yet. If the charm confused them, it would confuse whose data is whose.
fn discard_stale_addresses(peers: &mut BTreeMap<UnitName, Unit>, own: &str) {
    let mut claims: BTreeMap<String, usize> = BTreeMap::from([(own.to_owned(), 1)]);
    for address in peers.values().filter_map(|unit| unit.data.address.clone()) {
        *claims.entry(address).or_default() += 1;
    }
    for (unit, known) in peers {
        if let Some(address) = &known.data.address
            && claims.get(address).is_some_and(|claims| *claims > 1)
        {
            warn!(%unit, address, "Ignoring the address of a unit, because another unit has it now");
            known.data.address = None;
        }
    }
}

/// Returns the credentials generation in a databag.
fn generation(bag: &Databag) -> u64 {
    bag.get(NUMBER_KEY)
        .and_then(|text| text.parse().ok())
        .unwrap_or(0)
}

/// Contents of the databags of the peer relation.
#[derive(Default)]
struct Bags {
    app_bag: Databag,
    app: AppData,
    unit_bag: Databag,
    mine: UnitData,
    dying: bool,
    /// Whether Juju reported which units exist and which of them are being removed.
    complete: bool,
    peers: BTreeMap<UnitName, Unit>,
    credentials_generations: BTreeMap<UnitName, u64>,
    malformed: Vec<String>,
    own_problems: Vec<Malformed>,
    app_problems: Vec<Malformed>,
}

/// Reads the databags of the peer relation. Returns its id only if it still exists.
async fn read_peers(
    tools: &HookTools,
    relation: Option<String>,
    me: &JujuUnit,
    goal: Result<GoalState, ToolError>,
) -> anyhow::Result<(Option<String>, Bags)> {
    let own = goal.as_ref().ok().map(|goal| goal.units.get(me));
    let without_peers = Bags {
        complete: true,
        dying: own.flatten().is_some_and(GoalStatus::is_dying),
        ..Bags::default()
    };
    let stays = own.flatten().is_some() && !without_peers.dying;
    let Some(id) = &relation else {
        return Ok((None, without_peers));
    };
    match read_bags(tools, id, me, goal).await {
        Ok(bags) => Ok((relation, bags)),
        // Only a forced removal of the application takes the relation from a unit that has not left it.
        Err(error) => {
            let own = tools.relation_get_app(id, me.application()).await;
            if stays || !own.is_err_and(|error| error.relation_gone()) {
                return Err(error);
            }
            Ok((None, without_peers))
        }
    }
}

async fn read_bags(
    tools: &HookTools,
    relation: &str,
    me: &JujuUnit,
    goal: Result<GoalState, ToolError>,
) -> anyhow::Result<Bags> {
    let complete = goal.is_ok();
    let goal: BTreeMap<JujuUnit, bool> = match goal {
        Ok(goal) => goal
            .units
            .iter()
            .map(|(unit, status)| (unit.clone(), status.is_dying()))
            .collect(),
        // Without the goal state, the members of the relation are the best answer available.
        Err(error) => {
            warn!(error = %error, "Cannot read the goal state");
            let list = tools
                .relation_list(relation)
                .await
                .context("cannot list the peers")?;
            list.into_iter().map(|unit| (unit, false)).collect()
        }
    };
    let others: Vec<JujuUnit> = goal.keys().filter(|unit| *unit != me).cloned().collect();
    let own = join(
        tools.relation_get(relation, me),
        tools.relation_get_app(relation, me.application()),
    );
    let peers = join_all(others.iter().map(|unit| tools.relation_get(relation, unit)));
    let ((unit_bag, app_bag), peer_bags) = join(own, peers).await;
    let unit_bag = unit_bag.context("cannot read this unit's databag")?;
    let app_bag = app_bag.context("cannot read the application's databag")?;
    let (mine, own_problems) = UnitData::from_databag(&unit_bag);
    let mut malformed: Vec<String> = own_problems
        .iter()
        .map(|problem| format!("{problem} of {me}"))
        .collect();
    let (app, app_problems) = AppData::from_databag(&app_bag);
    malformed.extend(
        app_problems
            .iter()
            .map(|problem| format!("{problem} of the application")),
    );
    // If the databag of the lock's holder cannot be read, the lock stays granted. A default value would release it.
    let mut peers = BTreeMap::new();
    let mut credentials_generations = BTreeMap::new();
    for (unit, bag) in others.iter().zip(peer_bags) {
        let bag = match bag {
            Ok(bag) => bag,
            Err(error) => no_bag(tools, relation, unit, error).await?,
        };
        credentials_generations.insert(name(unit), generation(&bag));
        let (data, problems) = UnitData::from_databag(&bag);
        malformed.extend(
            problems
                .iter()
                .map(|problem| format!("{problem} of {unit}")),
        );
        let dying = goal.get(unit).copied().unwrap_or(false);
        peers.insert(name(unit), Unit { data, dying });
    }
    let dying = goal.get(me).copied().unwrap_or(false);
    Ok(Bags {
        app_bag,
        app,
        unit_bag,
        mine,
        dying,
        complete,
        peers,
        credentials_generations,
        malformed,
        own_problems,
        app_problems,
    })
}

/// Returns an empty databag for a unit that has not entered the relation yet.
///
/// # Errors
///
/// When the unit has entered the relation. With an empty databag it would look new, and the others would remove it from
/// the members.
async fn no_bag(
    tools: &HookTools,
    relation: &str,
    unit: &JujuUnit,
    error: ToolError,
) -> anyhow::Result<Databag> {
    let refused = matches!(error, ToolError::Failed { .. });
    if refused
        && !tools
            .relation_list(relation)
            .await
            .context("cannot list the peers")?
            .contains(unit)
    {
        return Ok(Databag::default());
    }
    Err(anyhow::Error::new(error).context(format!("cannot read the databag of {unit}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use planner::peer_data::UnitData;

    #[test]
    fn an_address_that_two_units_claim_is_ignored_unless_it_is_this_units_own() {
        let unit = |address: &str| Unit {
            data: UnitData {
                address: Some(address.to_owned()),
                ..UnitData::default()
            },
            dying: false,
        };
        for (own, others, expected) in [
            ("1", ["2", "3"], [Some("2"), Some("3")]),
            ("1", ["1", "3"], [None, Some("3")]),
            ("1", ["2", "2"], [None, None]),
        ] {
            let mut peers: BTreeMap<UnitName, Unit> = others
                .iter()
                .zip(["valkey/1", "valkey/2"])
                .map(|(address, name)| (UnitName::new(name.to_owned()), unit(address)))
                .collect();
            discard_stale_addresses(&mut peers, own);
            let found: Vec<Option<&str>> = peers
                .values()
                .map(|unit| unit.data.address.as_deref())
                .collect();
            assert_eq!(found, expected, "{own} {others:?}");
        }
    }
}
