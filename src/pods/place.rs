//! Publishes on which node and in which zone this unit runs. [`planner::spread`] says what follows from it.

use crate::unit::context::{Context, shown};
use kubernetes::{OwnPod, Session, pod_of_unit};
use planner::peer_data::Place;

/// Updates this unit's place. It stays as it is while Kubernetes does not answer.
pub async fn publish(ctx: &mut Context) {
    let (node, zone) = if ctx.api_server().is_some() {
        let Some(pod) = own_pod(ctx).await else {
            return;
        };
        (pod.node, pod.zone)
    } else {
        // A container has an id such as `3/lxd/1`.
        let machine = ctx
            .env
            .extra("JUJU_MACHINE_ID")
            .and_then(|id| id.split('/').next());
        (
            machine.map(str::to_owned),
            ctx.env.availability_zone.clone(),
        )
    };
    let name = |text: Option<String>| text.filter(|it| !it.is_empty()).map(|it| shown(&it));
    ctx.juju.mine.place = Place {
        node: name(node),
        zone: name(zone),
    };
}

/// Asks Kubernetes about this unit's pod.
pub(crate) async fn own_pod(ctx: &Context) -> Option<OwnPod> {
    let mut session = Box::pin(Session::open(&ctx.api_server()?)).await.ok()?;
    session
        .own_pod(&pod_of_unit(ctx.juju.me.as_str()))
        .await
        .ok()
}
