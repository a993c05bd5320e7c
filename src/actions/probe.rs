//! Additional checks of each unit. Only some actions run them, because they cost more than an observation.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;

use crate::unit::{
    connections::{endpoint, sentinel_client, server_client},
    context::Context,
};
use planner::{Observation, UnitName, observation::Impairment};
use valkey::{
    InternalUser, SentinelClient, ValkeyError,
    configuration::names_role_right,
    hello,
    limits::{EPOCH_MAX, SERVER_PORT},
};

use super::gateway;

/// Result of the additional checks of one unit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Probe {
    /// Why the unit's Sentinel reports that no failover is possible, if it does.
    pub no_quorum: Option<String>,
    /// Whether the unit's Sentinel is in TILT mode and starts no failover for some seconds. It still votes for others.
    pub tilted: bool,
    /// Commands that Sentinel needs on the unit's server but is not permitted to use.
    pub rights_missing: Vec<String>,
    /// Whether a request through the unit's gateway is answered, or why not; `None` without a gateway.
    pub gateway: Option<Result<(), String>>,
}

/// Results for all members that answer.
pub type Probes = BTreeMap<UnitName, Probe>;

/// Returns the hosts of the Sentinels whose current epoch is so high that their votes do not count.
async fn damaged_epochs(ctx: &Context, seen: &Observation) -> BTreeSet<String> {
    let members = seen.members();
    let answering = members.iter().filter(|unit| seen.monitor(unit).is_some());
    let hosts = answering.filter_map(|unit| seen.host_of(unit)).collect();
    let (Some(credentials), Ok(server)) =
        (&ctx.credentials, endpoint(&ctx.juju.address, SERVER_PORT))
    else {
        return BTreeSet::new();
    };
    let password = credentials.password(InternalUser::CharmedOperator);
    let epochs = hello::current_epochs(&server, password, &hosts).await;
    let damaged = epochs.into_iter().filter(|(_, epoch)| *epoch > EPOCH_MAX);
    damaged.map(|(host, _)| host).collect()
}

/// Returns why a Sentinel could not replace the primary, if it could not.
async fn no_quorum(client: &SentinelClient) -> Result<Option<String>, ValkeyError> {
    if let Err(why) = client.ckquorum().await? {
        return Ok(Some(why));
    }
    // This asks for its last vote, which changes nothing.
    let voted = match client.primary().await? {
        Some(view) => client.known_epoch(&view).await?,
        None => 0,
    };
    Ok((voted > EPOCH_MAX).then(|| Impairment::Epoch.to_string()))
}

/// Asks every Sentinel whether a failover is possible, and every server whether Sentinel has the permissions for it.
pub async fn probe(ctx: &Context, seen: &Observation) -> Probes {
    let Some(credentials) = &ctx.credentials else {
        return Probes::default();
    };
    let members = seen.members();
    let asked = members.iter().filter_map(|unit| {
        let host = seen.host_of(unit)?;
        Some(async move {
            // Skip a Sentinel that did not answer the observation. It would only cost another time limit.
            let failover = async {
                if seen.monitor(unit).is_none() {
                    return (None, false);
                }
                match sentinel_client(host, credentials).await {
                    Ok(client) => match no_quorum(&client).await {
                        Ok(None) => (None, client.is_tilted().await.unwrap_or(false)),
                        Ok(why) => (why, false),
                        Err(error) => (Some(error.to_string()), false),
                    },
                    Err(error) => (Some(format!("{error:#}")), false),
                }
            };
            let rights_missing = async {
                if seen
                    .server(unit)
                    .is_none_or(|server| server.loading.is_some())
                {
                    return Vec::new();
                }
                let mut missing = match server_client(host, credentials).await {
                    Ok(client) => client
                        .sentinel_rights_missing()
                        .await
                        .unwrap_or_else(|error| vec![error.to_string()]),
                    Err(error) => vec![format!("{error:#}")],
                };
                // With durable writes, Sentinel must not change a server's role.
                missing.retain(|text| !(seen.is_elected() && names_role_right(text)));
                missing
            };
            let ((no_quorum, tilted), rights_missing, gateway) =
                tokio::join!(failover, rights_missing, gateway::probe(ctx, seen, unit));
            let probe = Probe {
                no_quorum,
                tilted,
                rights_missing,
                gateway,
            };
            (unit.clone(), probe)
        })
    });
    let (probes, damaged) = tokio::join!(join_all(asked), damaged_epochs(ctx, seen));
    let mut probes: Probes = probes.into_iter().collect();
    for (unit, probe) in &mut probes {
        if probe.no_quorum.is_none()
            && seen
                .host_of(unit)
                .is_some_and(|host| damaged.contains(host))
        {
            probe.no_quorum = Some(Impairment::Epoch.to_string());
        }
    }
    probes
}
