//! Keeps the gateway running as the options ask, and takes this unit into durable writes and out of them.

use std::collections::BTreeMap;

use anyhow::Context as _;
use tokio::time::{Instant, sleep};

use crate::{
    apply,
    data::gateway_files::{GatewayFile, GatewayState, read},
    settings,
    unit::{
        connections::server_client,
        context::Context,
        limits::{GATEWAY_START_LIMIT, POLL_MIN},
        note::{Note, Recheck},
    },
};
use juju::hook_tools::PortRange;
use planner::{
    Intent, Observation,
    durable::{self, Log, Orders, Promise, Voter, Voters},
    observation::{Storage, Unit},
    peer_data::{UnitData, UnitState},
};
use tracing::warn;
use valkey::configuration::has_role_rights;
use workload::{Backend as _, Workload};

/// Runs before the planner: with durable writes, no server gets a role without the gateway.
pub(super) async fn prepare(ctx: &Context, intent: &Intent) -> Option<Note> {
    let error = configure(ctx, intent, None).await.err()?;
    Some(Note::problem(format!("cannot run the gateway: {error:#}")).until_solved())
}

/// Tells the gateway of a unit that leaves which units have come, gone or moved since its hook began. No later hook does.
pub(super) async fn pass_on_units(ctx: &mut Context, seen: &Observation) {
    let Some(workload) = ctx.workload.as_ref().filter(|_| is_wanted(ctx)) else {
        return;
    };
    let file = read::<GatewayFile>(&workload.layout().gateway_file()).await;
    for (unit, known) in &mut ctx.juju.peers {
        if let Some(host) = seen.host_of(unit) {
            known.data.address = Some(host.to_owned());
        }
    }
    let has_news = file.is_none_or(|it| it.hosts != hosts(ctx));
    if has_news && let Err(error) = configure(ctx, &Intent::Leave, None).await {
        warn!(error = format!("{error:#}"), "Cannot configure the gateway");
    }
}

/// Runs after the users are up to date.
pub(super) async fn reconcile(ctx: &mut Context, seen: &Observation) -> anyhow::Result<Vec<Note>> {
    let record = seen.local.term_record.as_ref();
    if ctx.juju.leads_still() && ctx.juju.relation.is_some() && ctx.option_problem.is_none() {
        ctx.juju.app_wanted.durable_switches =
            durable::switches(&ctx.juju.app_wanted, record, ctx.options.durable_writes);
    }
    let era = ctx.juju.app.era();
    let was_settled = ctx.juju.mine.settled == Some(era);
    ctx.juju.mine.settled =
        (was_settled || record.is_some_and(|it| it.voters.settled)).then_some(era);

    let mut notes = Vec::new();
    let is_ready = is_ready(ctx).await;
    // `prepare` has already reported this error.
    let _ = configure(ctx, &Intent::Reconcile, is_ready).await;
    let state = await_state(ctx).await;
    let trouble = state.as_ref().and_then(|it| it.trouble.as_ref());
    notes.extend(trouble.map(|it| Note::blocking(format!("the gateway {it}")).until_solved()));
    let unreadable = state.as_ref().and_then(|it| it.unreadable_record.as_ref());
    notes.extend(unreadable.map(|why| {
        let text = format!(
            "cannot read term.json on the storage: {why}; repair it, or delete it to rejoin once all members answer"
        );
        Note::blocking(text).until_solved()
    }));
    let is_member = ctx.juju.mine.state == UnitState::Member;
    let port = state
        .as_ref()
        .and_then(|it| it.port)
        .filter(|_| is_member && trouble.is_none());
    let has_news = publish_port(ctx, port).await? && seen.leader;
    if has_news || is_wanted(ctx) && is_member && !was_member(ctx) {
        notes.push(Note::unshown("the gateway has changed", Recheck::AtOnce));
    }
    if is_member && ctx.options.gateway_port != port {
        notes.push(Note::unshown("the gateway", Recheck::Later));
    }
    if ctx.juju.app_wanted.durable_switches != era.switches {
        notes.push(Note::unshown(
            "durable writes were switched",
            Recheck::AtOnce,
        ));
    }
    if is_member {
        notes.extend(of_promise(seen));
    }
    Ok(notes)
}

/// Returns whether this unit was a member before this hook.
fn was_member(ctx: &Context) -> bool {
    UnitData::from_databag(&ctx.juju.unit_bag).0.state == UnitState::Member
}

fn is_wanted(ctx: &Context) -> bool {
    let is_asked =
        ctx.options.gateway_port.is_some() || ctx.juju.app.era().is_on() || ctx.is_elected;
    is_asked && ctx.juju.mine.state != UnitState::Left && ctx.juju.storage != Storage::Missing
}

/// Returns the hosts of all units that have an address.
fn hosts(ctx: &Context) -> BTreeMap<Voter, String> {
    let peers = ctx.juju.peers.iter();
    let peers = peers.filter_map(|(name, it)| Some((name.number(), it.data.address.clone()?)));
    let me = (ctx.juju.me.number(), ctx.juju.address.clone());
    peers.chain([me]).collect()
}

/// Starts, configures or stops the gateway. Without `is_ready`, the elector keeps what an earlier hook has told it.
async fn configure(ctx: &Context, intent: &Intent, is_ready: Option<bool>) -> anyhow::Result<()> {
    if !is_wanted(ctx) {
        return apply::gateway::stop(ctx).await;
    }
    let (Some(workload), Some(credentials)) = (&ctx.workload, &ctx.credentials) else {
        return Ok(());
    };
    let (layout, juju) = (workload.layout(), &ctx.juju);
    let mine = Unit {
        data: juju.mine.clone(),
        dying: juju.dying,
    };
    let mut units = juju.peers.clone();
    units.insert(juju.me.clone(), mine);
    let unknown = Voters::default();
    let mut orders = Orders::of(
        &juju.me,
        intent,
        &juju.app,
        &units,
        if juju.complete { &ctx.voters } else { &unknown },
    );
    // A voter must be a member even if this hook fails.
    if !was_member(ctx) && orders.standing == durable::Standing::Member {
        orders.standing = durable::Standing::Joining;
    }
    let before = read::<GatewayFile>(&layout.gateway_file()).await;
    let was_ready = before.is_some_and(|it| it.orders.ready && it.orders.era == orders.era);
    orders.ready = ctx.is_elected && is_ready.unwrap_or(was_ready);
    orders.log = Log::of(&settings::wanted(ctx).await.runtime);
    let file = GatewayFile {
        unit: juju.me.to_string(),
        address: juju.address.clone(),
        storage: layout.storage().to_owned(),
        run: layout.run().to_owned(),
        workload: workload.kind(),
        port: ctx.options.gateway_port,
        tls_only: ctx.closes_plain_ports(),
        connections_max: ctx.options.max_clients,
        hosts: hosts(ctx),
        machine_detection: ctx.options.machine_detection,
        server_detection: ctx.options.detection,
        orders,
        credentials: credentials.to_secret(),
    };
    apply::gateway::keep(ctx, workload, &file).await
}

/// Returns whether Sentinel has lost the right to change the local server's role; `None` if that is unknown.
async fn is_ready(ctx: &Context) -> Option<bool> {
    let credentials = ctx.credentials.as_ref().filter(|_| ctx.is_elected)?;
    let server = server_client(&ctx.juju.address, credentials).await.ok()?;
    Some(!has_role_rights(&server.acl_list().await.ok()?))
}

/// Returns the gateway's state, once it has tried the port of the option.
async fn await_state(ctx: &Context) -> Option<GatewayState> {
    let workload: &Workload = ctx
        .workload
        .as_ref()
        .filter(|_| is_wanted(ctx) && ctx.credentials.is_some())?;
    let deadline = Instant::now() + GATEWAY_START_LIMIT;
    loop {
        let state = read::<GatewayState>(&workload.layout().gateway_state()).await;
        let state = state.filter(|it| it.port == ctx.options.gateway_port);
        if state.is_some() || Instant::now() >= deadline {
            return state;
        }
        sleep(POLL_MIN).await;
    }
}

/// Tells Juju and the other units on which port the gateway listens. Returns whether that has changed.
async fn publish_port(ctx: &mut Context, port: Option<u16>) -> anyhow::Result<bool> {
    let both = |port: Option<u16>| {
        port.into_iter()
            .flat_map(|it| [it, it.saturating_add(1)])
            .map(PortRange::tcp)
    };
    let has_changed = ctx.juju.mine.gateway != port;
    if has_changed {
        for old in both(ctx.juju.mine.gateway) {
            ctx.tools
                .close_port(old)
                .await
                .context("cannot close the gateway's port")?;
        }
        for new in both(port) {
            ctx.tools
                .open_port(new)
                .await
                .context("cannot open the gateway's port")?;
        }
        ctx.juju.mine.gateway = port;
    }
    Ok(has_changed)
}

/// Returns what the status says about durable writes. The leader says it for all units.
fn of_promise(seen: &Observation) -> Option<Note> {
    let promise = seen.promise();
    // The watcher tells of what the electors do, unless it is being restarted.
    let is_changing = matches!(promise, Promise::Awaits(_)) || !seen.voters_are_members();
    let note = match promise {
        Promise::Off => return None,
        _ if !seen.leader => Note::unshown("durable writes", Recheck::Never),
        Promise::Holds(_) => Note::permanent(promise.to_string()),
        _ => Note::problem(promise.to_string()),
    };
    Some(if is_changing {
        note.until_solved()
    } else {
        note
    })
}
