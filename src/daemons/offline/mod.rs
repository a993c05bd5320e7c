//! Runs parts of the charm without Juju. What Juju would report comes from a file with the state of the last hook.
//!
//! Everything else is observed again, and the planner decides as in a hook.

pub mod graceful_shutdown;
pub mod pre_start;
pub mod promotable;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use crate::unit::limits::OFFLINE_OBSERVATIONS;
use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::time::Instant;
use tracing::warn;

use crate::{
    observe,
    unit::{context::Context, juju_state::JujuState},
};
use juju::{Environment, HookTools};
use planner::{
    Intent, Observation, UnitName,
    observation::{Storage, Unit, Users},
    peer_data::{AppData, UnitData, UnitState},
};
use valkey::UsersSecret;
use workload::{self, Backend as _, Kind, Layout, Workload};

/// Juju's state during the last hook. Only root can read the file.
#[derive(Serialize, Deserialize)]
pub(super) struct Known {
    unit: UnitName,
    application: String,
    charm_dir: PathBuf,
    storage: PathBuf,
    run: PathBuf,
    #[serde(default)]
    is_pod: bool,
    address: String,
    config: Map<String, Value>,
    #[serde(default)]
    redis_relations: Vec<String>,
    app: AppData,
    mine: UnitData,
    peers: BTreeMap<UnitName, Unit>,
    credentials: BTreeMap<String, String>,
}

/// Writes the state that is needed to run without a hook.
///
/// # Errors
///
/// When the file cannot be written. The older file stays, and may lack some units.
pub async fn note(ctx: &Context) -> anyhow::Result<()> {
    let (Some(workload), Some(credentials)) = (&ctx.workload, &ctx.credentials) else {
        return Ok(());
    };
    if workload.kind() == Kind::Process {
        return Ok(());
    }
    let layout = workload.layout();
    let known = Known {
        unit: ctx.juju.me.clone(),
        application: ctx.juju.application.clone(),
        charm_dir: ctx.env.charm_dir.clone(),
        storage: layout.storage().to_owned(),
        run: layout.run().to_owned(),
        is_pod: workload.kind().is_pod(),
        address: ctx.juju.address.clone(),
        config: ctx.juju.config.clone(),
        redis_relations: ctx.juju.redis_relations.clone(),
        app: AppData {
            // A user that this hook creates must survive a reboot before the next hook.
            client_users: ctx.juju.app_wanted.client_users.clone(),
            declared_users: ctx.juju.app_wanted.declared_users.clone(),
            ..ctx.juju.app.clone()
        },
        mine: ctx.juju.mine.clone(),
        peers: ctx.juju.peers.clone(),
        // During a password rotation, this includes the other passwords that are accepted.
        credentials: ctx
            .users_secret
            .as_ref()
            .map_or_else(|| credentials.to_secret(), UsersSecret::to_content),
    };
    let bytes = serde_json::to_vec(&known)?;
    let path = layout.offline_state_file();
    if workload.read(&path).await?.as_deref() != Some(bytes.as_slice()) {
        workload.write(&path, &bytes, 0o600).await?;
    }
    Ok(())
}

/// Reads the state that the last hook has written.
///
/// # Errors
///
/// When the file does not exist or is invalid.
pub(super) async fn read(file: &Path) -> anyhow::Result<Known> {
    let bytes = workload::read(file)
        .await?
        .with_context(|| format!("{} does not exist", file.display()))?;
    serde_json::from_slice(&bytes).context("cannot parse the state of the last hook")
}

impl Known {
    /// Returns the services of the unit.
    pub(super) fn workload(&self) -> Workload {
        let layout = Layout::new(&self.storage, &self.run);
        let kind = if self.is_pod {
            Kind::Pebble
        } else {
            Kind::Systemd
        };
        Workload::new(kind, layout, self.unit.as_str())
    }

    /// Builds the context that a hook would have.
    ///
    /// # Errors
    ///
    /// When the unit is not a member, because then only a hook decides what it does. Also when the machine has a new
    /// address, because another machine may answer at the old one.
    pub(super) fn context(self, workload: Workload) -> anyhow::Result<Context> {
        anyhow::ensure!(
            self.mine.state == UnitState::Member,
            "{} is not a member; a hook starts its server when it joins",
            self.unit
        );
        anyhow::ensure!(
            observe::is_of_this_machine(&self.address),
            "this machine no longer has the address {}; waiting for Juju to report the new one",
            self.address
        );
        let env = Environment::from_vars([
            ("JUJU_UNIT_NAME".to_owned(), self.unit.to_string()),
            (
                "JUJU_CHARM_DIR".to_owned(),
                self.charm_dir.to_string_lossy().into_owned(),
            ),
        ])?;
        let secret =
            UsersSecret::from_content(&self.credentials).context("cannot use the passwords")?;
        let mut app = self.app;
        if let Some(bootstrap) = &mut app.bootstrap {
            // Only a hook may apply a pending decision, because the decision may have been revoked since.
            bootstrap.done = true;
        }
        let juju = JujuState {
            me: self.unit,
            application: self.application,
            relation: None,
            leader: false,
            leader_asked: Instant::now(),
            config: self.config,
            redis_relations: self.redis_relations,
            app_bag: BTreeMap::new(),
            app_wanted: app.clone(),
            app,
            app_damaged: false,
            app_written: false,
            unit_bag: BTreeMap::new(),
            mine: self.mine,
            dying: false,
            complete: false,
            peers: self.peers,
            malformed: Vec::new(),
            related: None,
            client_relations: None,
            storage: Storage::Ready,
            location: Some(self.storage),
            address: self.address,
            users: Users::Ready,
            credentials_generation: secret.number,
            credentials_generations: BTreeMap::new(),
            app_credentials_generation: secret.number,
        };
        let mut ctx = Context::new(env, HookTools::new(), juju);
        let secret = secret.within(&ctx.network);
        ctx.credentials = Some(secret.current.clone());
        ctx.workload = Some(workload);
        ctx.users_secret = Some(secret);
        Ok(ctx)
    }
}

/// Observes the application.
///
/// # Errors
///
/// Why the observation is incomplete: there are members about which too little is known.
pub(super) async fn observe_all(ctx: &mut Context) -> Result<Observation, String> {
    for _ in 0..OFFLINE_OBSERVATIONS {
        let seen = observe::observe(ctx, Intent::Reconcile).await;
        if !add_new_members(ctx, &seen) {
            return Ok(seen);
        }
    }
    Err("the Sentinels keep reporting new members".to_owned())
}

/// Adds members that have joined since the file was written, according to the Sentinels. Returns whether there were
/// any.
///
/// If some members were missing, a minority of the votes would look like a majority. These members only count for the
/// majority. The charm does not log in to them, because only Juju knows which hosts are units.
fn add_new_members(ctx: &mut Context, seen: &Observation) -> bool {
    let mut added = false;
    for host in unknown_hosts(seen) {
        let name = UnitName::new(format!("{}/at-{host}", ctx.juju.application));
        if ctx.juju.peers.contains_key(&name) {
            continue;
        }
        added = true;
        warn!(
            host,
            "A Sentinel reports a member that the charm did not know"
        );
        let unit = Unit {
            data: UnitData {
                state: UnitState::Member,
                ..UnitData::default()
            },
            dying: false,
        };
        ctx.juju.peers.insert(name, unit);
    }
    added
}

/// Returns the hosts of Sentinels that do not belong to any known unit.
fn unknown_hosts(seen: &Observation) -> Vec<String> {
    let mut hosts: Vec<String> = seen
        .sentinels
        .values()
        .filter_map(|sentinel| sentinel.known()?.monitor.as_ref())
        .flat_map(|monitor| &monitor.others)
        .map(|other| other.host.clone())
        .filter(|host| seen.unit_at(host).is_none())
        .collect();
    hosts.sort();
    hosts.dedup();
    hosts
}

#[cfg(test)]
mod tests {
    use super::*;
    use planner::fixture::{seen, unit};

    #[test]
    fn new_members_are_found_through_the_sentinels() {
        let mut observation = seen("me=0 0:Ps 1:R 2:R");
        assert!(unknown_hosts(&observation).is_empty());
        observation.units.remove(&unit(2));
        assert_eq!(unknown_hosts(&observation), ["10.0.0.2"]);
    }
}
