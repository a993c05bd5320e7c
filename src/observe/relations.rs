//! Finds out which relations with other applications exist.
//!
//! No hook tool says that alone. `goal-state` leaves out relations on endpoints that are offered to another model.
//! `relation-ids` still lists a relation in its `relation-broken`, and after a forced removal until the agent restarts.
//! So this asks once in each run, and makes `relation_ids` answer with the result from then on.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use futures::future::join_all;
use tracing::warn;

use crate::unit::{
    context::{CLIENTS, Context, REDIS},
    juju_state::Relation,
};
use juju::{Event, ToolError};
use workload::{Backend as _, Workload};

/// The endpoints for other applications, except [`CLIENTS`] and [`REDIS`]. Most runs need not ask for them.
const OTHERS: [&str; 9] = [
    "azure-credentials",
    "certificate-transfer",
    "client-certificates",
    "cos-agent",
    "gcs-credentials",
    "grafana-dashboard",
    "logging",
    "metrics-endpoint",
    "s3-credentials",
];

/// Returns the file that names the endpoints which had a relation in the last hook, one in each line.
pub(crate) fn related_endpoints_file(workload: &Workload) -> PathBuf {
    workload.layout().run().join("related-endpoints")
}

/// Reads the relations. `redis` are those that Juju lists for the endpoint of that name.
pub(super) async fn read(ctx: &mut Context, redis: Vec<String>) {
    let mut endpoints = worth_asking(ctx).await;
    if ctx.juju.leader {
        endpoints.push(CLIENTS);
    }
    let asked = endpoints.iter().map(|endpoint| async {
        let listed = ctx.tools.relation_ids(endpoint).await?;
        Ok::<_, ToolError>(examine(ctx, endpoint, listed).await)
    });
    let (answers, redis) = tokio::join!(join_all(asked), examine(ctx, REDIS, redis));
    ctx.juju.redis_relations = existing(&redis);
    for (endpoint, answer) in endpoints.into_iter().zip(answers) {
        let relations = match answer {
            Ok(relations) => relations,
            Err(error) => {
                warn!(endpoint, %error, "Cannot list the relations");
                ctx.juju.related = None;
                continue;
            }
        };
        ctx.tools.pin_relation_ids(endpoint, existing(&relations));
        if let Some(related) = &mut ctx.juju.related {
            let names = relations.iter().filter_map(|(id, it)| match it {
                Relation::Open { application, .. } => Some(application.clone()),
                Relation::Unreadable(_) => Some(id.clone()),
                Relation::Broken | Relation::Gone => None,
            });
            let known = related.entry(endpoint.to_owned()).or_default();
            known.extend(names);
        }
        if endpoint == CLIENTS {
            ctx.juju.client_relations = Some(relations);
        }
    }
}

/// Returns those of [`OTHERS`] that may have a relation. Each relation begins with a hook, so the last hook and this
/// one's event tell what the goal state leaves out.
async fn worth_asking(ctx: &Context) -> Vec<&'static str> {
    let remembered = match &ctx.workload {
        // Another version of the charm may have handled hooks since the file was written.
        Some(_) if matches!(ctx.env.event(), Event::UpgradeCharm) => None,
        Some(workload) => {
            let read = workload.read(&related_endpoints_file(workload)).await;
            read.ok().flatten()
        }
        None => None,
    };
    let remembered = remembered.and_then(|bytes| String::from_utf8(bytes).ok());
    let of_event = ctx.env.relation.as_ref().map(|it| it.endpoint.as_str());
    let may_have = |endpoint: &&str| {
        let had = |text: &String| text.lines().any(|line| line == *endpoint);
        ctx.juju.is_related(endpoint) != Some(false)
            || of_event == Some(*endpoint)
            || remembered.as_ref().is_none_or(had)
    };
    OTHERS.into_iter().filter(may_have).collect()
}

fn existing(relations: &BTreeMap<String, Relation>) -> Vec<String> {
    let exists = |it: &Relation| matches!(it, Relation::Open { .. } | Relation::Unreadable(_));
    let found = relations.iter().filter(|(_, relation)| exists(relation));
    found.map(|(id, _)| id.clone()).collect()
}

/// Finds out what the relations are that Juju lists for an endpoint.
async fn examine(
    ctx: &Context,
    endpoint: &str,
    mut ids: Vec<String>,
) -> BTreeMap<String, Relation> {
    let broken = match ctx.env.event() {
        Event::RelationBroken(it) if it.endpoint == endpoint => Some(it.id),
        _ => None,
    };
    ids.retain(|id| Some(id) != broken.as_ref());
    let read = join_all(ids.iter().map(|id| open(ctx, id))).await;
    let mut relations: BTreeMap<String, Relation> = ids.into_iter().zip(read).collect();
    // Juju finds databags by the names of the endpoints. So a relation that is gone shows those of its successor, and
    // only `network-get` goes by the id.
    for id in with_same_application(&relations) {
        let network = ctx.tools.network_get(endpoint, Some(&id)).await;
        if network.is_err_and(|error| error.relation_gone()) {
            relations.insert(id, Relation::Gone);
        }
    }
    relations.extend(broken.map(|id| (id, Relation::Broken)));
    relations
}

async fn open(ctx: &Context, id: &str) -> Relation {
    let read = async {
        let application = ctx.tools.relation_list_app(id).await?;
        let bag = ctx.tools.relation_get_app(id, &application).await?;
        Ok::<_, ToolError>(Relation::Open { application, bag })
    };
    match read.await {
        Ok(relation) => relation,
        Err(error) if error.relation_gone() => Relation::Gone,
        Err(error) => Relation::Unreadable(error.to_string()),
    }
}

/// Returns the ids of the relations whose application has another one, too.
fn with_same_application(relations: &BTreeMap<String, Relation>) -> BTreeSet<String> {
    let mut ids: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
    for (id, relation) in relations {
        if let Relation::Open { application, .. } = relation {
            ids.entry(application).or_default().push(id);
        }
    }
    let several = ids.into_values().filter(|ids| ids.len() > 1);
    several.flatten().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unit::context::PEERS;

    #[test]
    fn every_endpoint_of_the_metadata_is_asked_for() {
        let metadata = include_str!("../../metadata.yaml");
        let lines: Vec<&str> = metadata.lines().collect();
        let declared: BTreeSet<&str> = lines
            .windows(2)
            .filter(|pair| pair[1].trim().starts_with("interface:"))
            .map(|pair| pair[0].trim().trim_end_matches(':'))
            .collect();
        let known = OTHERS.into_iter().chain([CLIENTS, REDIS, PEERS]);
        assert_eq!(declared, known.collect());
    }
}
