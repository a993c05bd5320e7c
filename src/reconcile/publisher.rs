//! Gets the address of a new primary to related applications soon, on machines. On Kubernetes, a Service does that.
//!
//! Juju passes it on only when the hook ends, and only the leader can write it. So the hook that publishes it waits for
//! nothing else, and the leader does not stay the primary.

use std::collections::BTreeSet;

use tracing::{debug, info, warn};

use crate::{
    apply,
    data::history,
    observe,
    pods::services::Services,
    relations::{endpoints, peers, publish},
    unit::{
        connections::sentinel_client,
        context::{Context, PRIVATE, unix_now},
        juju_state::Relation,
        schedule::ScheduledReconcile,
    },
};
use planner::{
    Intent, Observation, Plan, invariants,
    observation::Process,
    placement::{self, Past},
};
use workload::Backend as _;

fn is_on_machine(ctx: &Context) -> bool {
    ctx.workload.as_ref().is_some_and(|it| !it.kind().is_pod())
}

/// Records, as the leader, whether applications depend on this unit for the primary's address.
pub(super) fn claim(ctx: &mut Context) {
    let Some(relations) = &ctx.juju.client_relations else {
        return;
    };
    if !ctx.juju.leads_still() || ctx.juju.relation.is_none() || ctx.juju.dying {
        return;
    }
    let is_open = |relation: &Relation| matches!(relation, Relation::Open { .. });
    let related = ctx.is_open() || relations.values().any(is_open);
    ctx.juju.app_wanted.publisher = (related && is_on_machine(ctx)).then(|| ctx.juju.me.clone());
}

/// Moves the primary to another unit if the planner says so. Returns whether that was tried.
pub(super) async fn move_primary(ctx: &mut Context, seen: &Observation) -> bool {
    let is_due = placement::has_both_roles(seen) && ctx.juju.leads_still();
    let Some(workload) = ctx.workload.clone().filter(|_| is_due) else {
        return false;
    };
    let changes = history::update(&workload, seen).await.changes;
    let promoted_at = match changes.last() {
        Some(last) if last.to == seen.me.as_str() => (!last.from.is_empty()).then_some(last.at),
        // The change is so new that nobody has recorded it.
        _ => Some(seen.now),
    };
    let path = workload.layout().run().join("primary-move-tried");
    let tried = workload.read(&path).await.ok().flatten();
    let past = Past {
        promoted_at,
        tried_at: tried.and_then(|text| String::from_utf8(text).ok()?.parse().ok()),
    };
    let step = match placement::separate(seen, past) {
        Ok(step) => step,
        Err(reason) => {
            debug!(reason, "The primary stays on the leader");
            return false;
        }
    };
    let why = "related applications hear of a failover sooner if the primary is not the leader";
    let plan = Plan::Act {
        steps: vec![step.clone()],
        why: why.to_owned(),
    };
    let moved = async {
        invariants::permit(seen, &plan).map_err(anyhow::Error::msg)?;
        // First, so that an attempt counts even if this hook is interrupted.
        let now = seen.now.to_string();
        workload.write(&path, now.as_bytes(), PRIVATE).await?;
        info!(unit = %seen.me, reason = why, steps = 1, "Plan");
        apply::step(ctx, seen, &step).await
    };
    if let Err(error) = Box::pin(moved).await {
        warn!(
            error = format!("{error:#}"),
            "Cannot move the primary away from the leader"
        );
    }
    true
}

/// The host that related applications have as the primary, while this hook may publish another one early.
pub(super) struct Published(Option<String>);

impl Published {
    pub(super) async fn read(ctx: &Context, intent: &Intent) -> Self {
        if *intent != Intent::Reconcile || !is_on_machine(ctx) {
            return Self(None);
        }
        Self(publish::published_host(ctx).await)
    }

    /// Publishes a new primary without waiting for the old one, or for units that are down. If it did, it returns its
    /// observation: the hook has to end then, and the watcher starts the next one at once.
    ///
    /// # Errors
    ///
    /// When the peer relation cannot be written.
    pub(super) async fn update(
        &mut self,
        ctx: &mut Context,
    ) -> anyhow::Result<Option<Observation>> {
        let Some(old) = &self.0 else {
            return Ok(None);
        };
        let Some(silent) = silent_after_change(ctx, old).await else {
            return Ok(None);
        };
        let seen = observe::observe_without(ctx, Intent::Reconcile, &silent).await;
        if seen.local.watch != Process::Running
            || endpoints::primary_host(ctx, &seen, Services::Unknown).is_none()
        {
            return Ok(None);
        }
        let old = self.0.take();
        publish::answer_all(ctx, &seen).await;
        // An answer that cannot be changed must not keep every hook from its other work.
        if publish::published_host(ctx).await == old {
            return Ok(None);
        }
        let workload = ctx.require_workload()?;
        let wake = ScheduledReconcile::at_once(None, "a new primary was published", unix_now());
        let (path, wake) = (workload.layout().wake(), wake.to_string());
        if workload
            .write(&path, wake.as_bytes(), PRIVATE)
            .await
            .is_err()
        {
            return Ok(None);
        }
        peers::flush(ctx).await?;
        info!("Published the new primary first; the next hook does the rest");
        Ok(Some(seen))
    }
}

/// Returns the hosts that may not answer, if the local Sentinel names another primary than `old`.
async fn silent_after_change(ctx: &Context, old: &str) -> Option<BTreeSet<String>> {
    let client = sentinel_client(&ctx.juju.address, ctx.credentials.as_ref()?);
    let client = client.await.ok()?;
    let (view, replicas) = tokio::join!(client.primary(), client.replicas());
    let (view, replicas) = (view.ok()??, replicas.ok()?);
    // During its own failover, a Sentinel still monitors the old primary.
    let promoted = valkey::ReplicaView::promoted(&view, &replicas);
    if promoted.map_or(&view.address, |it| &it.address).host() == old {
        return None;
    }
    let down = replicas.iter().filter(|it| it.flags.is_down());
    let hosts = down.map(|it| it.address.host()).chain([old]);
    Some(hosts.map(str::to_owned).collect())
}
