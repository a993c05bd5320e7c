//! The elector: with durable writes, only it makes the local server follow another one or take over.
//!
//! It looks at the server, publishes its statement there, and takes the one step that [`planner::durable`] names. All of
//! that goes over one connection, so a step never reaches another process than the one that was looked at.

use std::{cell::Cell, time::Duration};

use anyhow::Context as _;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use crate::{
    data::{gateway_files::GatewayFile, terms},
    unit::{
        connections::{endpoint, sentinel_client, server_client},
        context::{PRIVATE, unix_now},
        limits::{
            ELECTOR_STEPS_MAX, GATEWAY_ASK_LIMIT, GATEWAY_PERIOD, GATEWAY_REQUEST_LASTS,
            WATCH_PERIOD,
        },
    },
};
use planner::durable::{
    Act, Follows, Peer, Phase, Record, Request, Route, Server, Start, View, Waited,
};
use valkey::{
    Role, ServerClient, ServerInfo, ValkeyError,
    durable::STATEMENT,
    limits::{SENTINEL_PORT, SERVER_PORT},
    switchover,
};
use workload::Backend as _;

use super::{
    Gateway,
    detection::Silence,
    survey::{Said, Survey},
    within,
};

/// Runs the elector for as long as this future is polled. It asks nobody before the option was ever on.
pub(super) async fn run(gateway: &Gateway) {
    let record = loop {
        match read::<Record>(&gateway.workload.layout().term_record()).await {
            Ok(record) => break record,
            Err(error) => warn!(
                error = format!("{error:#}"),
                "Cannot read the elector's record"
            ),
        }
        sleep(WATCH_PERIOD).await;
    };
    if record.is_none() && gateway.file().orders.era.switches == 0 {
        set_route(gateway, Route::BySentinel);
        let _ = gateway
            .file
            .subscribe()
            .wait_for(|it| it.orders.era.switches > 0)
            .await;
    }
    let (survey, silence, established) = (Survey::default(), Silence::new(), Cell::new(false));
    let now = Instant::now();
    let mut elector = Elector {
        gateway,
        survey: &survey,
        silence: &silence,
        established: &established,
        record,
        local: None,
        said: Said::default(),
        request: None,
        had_primary: now,
        promised_at: now,
        was_fit: now,
        trouble: None,
    };
    let elect = async {
        loop {
            for _ in 0..ELECTOR_STEPS_MAX {
                if !elector.look().await {
                    break;
                }
            }
            tokio::select! { biased; () = survey.news.notified() => {} () = gateway.pause() => {} }
        }
    };
    tokio::select! {
        biased;
        () = survey.run(gateway) => {}
        () = Box::pin(elect) => {}
        () = silence.ask_machine(gateway) => {}
        () = Box::pin(proclaim(gateway, &established)) => {}
    }
}

/// Reads a record; `None` if it is missing or damaged, which counts as a lost disk.
async fn read<T: serde::de::DeserializeOwned>(path: &std::path::Path) -> anyhow::Result<Option<T>> {
    let bytes = workload::read(path).await?;
    Ok(bytes.and_then(|it| serde_json::from_slice(&it).ok()))
}

fn set_route(gateway: &Gateway, route: Route) {
    gateway.hub.holds.set(route != Route::BySentinel);
    if gateway.route.send_replace(route) != *gateway.route.borrow() {
        gateway.hurry();
    }
}

/// The connection to the local server.
#[derive(Clone)]
struct Local {
    client: ServerClient,
    since: Instant,
    start: Start,
}

struct Elector<'a> {
    gateway: &'a Gateway,
    survey: &'a Survey,
    silence: &'a Silence,
    established: &'a Cell<bool>,
    record: Option<Record>,
    local: Option<Local>,
    said: Said,
    /// The last request of a switchover, and when it came.
    request: Option<(Request, Instant)>,
    had_primary: Instant,
    promised_at: Instant,
    was_fit: Instant,
    /// The last error, which is logged once.
    trouble: Option<String>,
}

impl Elector<'_> {
    /// Looks once. Returns whether it has taken a step.
    async fn look(&mut self) -> bool {
        let (gateway, survey) = (self.gateway, self.survey);
        let record = self.record.clone();
        // Clients reach the primary through this unit also while its own server is silent.
        let route_without_server = async {
            loop {
                sleep(GATEWAY_PERIOD).await;
                set_route(
                    gateway,
                    Route::of(
                        &gateway.file().orders,
                        record.as_ref(),
                        survey.peers(None).values(),
                    ),
                );
            }
        };
        let result = tokio::select! {
            biased;
            result = Box::pin(self.step()) => result,
            never = route_without_server => never,
        };
        result.unwrap_or_else(|error| {
            self.established.set(false);
            self.route(None);
            if matches!(error.downcast_ref(), Some(ValkeyError::Unreachable { .. })) {
                self.local = None;
            }
            let error = format!("{error:#}");
            if self.trouble.replace(error.clone()).as_ref() != Some(&error) {
                info!(reason = error, "The elector waits");
            }
            false
        })
    }

    async fn step(&mut self) -> anyhow::Result<bool> {
        let (gateway, file) = (self.gateway, self.gateway.file());
        let Local {
            client,
            since,
            start,
        } = self.connect(&file).await?;
        let report = client.report(&["replication", "persistence"]).await?;
        anyhow::ensure!(
            report.info.loading.is_none(),
            "the server is loading its data"
        );
        let (_, me) = self.said.peer(&file.address, &report);
        let server = self.server(&client, &file, &report.info).await?;
        self.route(Some(&me));
        let request = match server.follows {
            Follows::Nobody => Request::read(&report.request),
            Follows::Unit(unit) => self.survey.request(unit).filter(|_| {
                self.survey
                    .peers(None)
                    .get(&unit)
                    .is_some_and(|it| it.primary)
            }),
            Follows::Itself | Follows::Other => None,
        };
        let fulfilled = self.obey(request);
        let peers = self.survey.peers(Some(since));
        let view = View {
            orders: &file.orders,
            record: self.record.as_ref(),
            start: &start,
            server: &server,
            peers: &peers,
            waited: self.waited(&server, &report.info),
            preferred: self
                .request
                .filter(|it| it.1.elapsed() < GATEWAY_REQUEST_LASTS)
                .map(|it| it.0.target),
            now: unix_now(),
        };
        let (mut statement, act) = (view.statement(), view.next());
        self.established.set(view.is_established());
        statement.fulfilled = fulfilled.map(|it| it.to_string());
        if statement.vote.is_none() {
            self.had_primary = Instant::now();
        }
        if server.fit {
            self.was_fit = Instant::now();
        }
        if me.statement.as_ref() != Some(&statement) {
            client
                .config_set(&[(STATEMENT, &terms::encode(&statement))])
                .await?;
            gateway.hurry();
        }
        let has_act = act.is_some();
        if let Some(act) = act {
            self.apply(&client, &file, &server, act).await?;
        }
        self.trouble = None;
        Ok(has_act)
    }

    async fn connect(&mut self, file: &GatewayFile) -> anyhow::Result<Local> {
        if let Some(local) = &self.local {
            return Ok(local.clone());
        }
        let client = server_client(&file.address, &self.gateway.credentials()).await?;
        // It was written before this process started.
        let start = read(&self.gateway.workload.layout().term_start()).await?;
        let local = Local {
            client,
            since: Instant::now(),
            start: start.unwrap_or_default(),
        };
        Ok(self.local.insert(local).clone())
    }

    async fn server(
        &self,
        client: &ServerClient,
        file: &GatewayFile,
        info: &ServerInfo,
    ) -> anyhow::Result<Server> {
        let unit_at = |host: &str| file.hosts.iter().find(|it| it.1 == host).map(|it| *it.0);
        let is_primary = info.role == Role::Primary;
        let logged = self.record.as_ref().and_then(|it| it.logged);
        let is_logging = info.persistence.aof_enabled || !is_primary;
        let syncs_always =
            (is_primary || logged.is_some()) && is_logging && client.syncs_always().await?;
        let is_recorded = logged.is_some() && logged == self.record.as_ref().map(|it| it.promised);
        let online = info.replicas.iter().filter(|it| it.is_streaming());
        Ok(Server {
            follows: match info.follows() {
                None if is_primary => Follows::Nobody,
                Some(it) if it.host() == file.address => Follows::Itself,
                Some(it) if it.port() == SERVER_PORT => {
                    unit_at(it.host()).map_or(Follows::Other, Follows::Unit)
                }
                _ => Follows::Other,
            },
            history: info.replid.clone(),
            offset: info.offset,
            has_earlier: info.replid2.is_some(),
            acknowledged: online
                .filter_map(|it| Some((unit_at(it.address.host())?, it.offset)))
                .collect(),
            fit: !info.persistence.is_failing(),
            syncs_always,
            has_whole_log: syncs_always
                && is_primary
                && (is_recorded || client.has_whole_log().await?),
        })
    }

    fn waited(&self, server: &Server, info: &ServerInfo) -> Waited {
        let link_up = info.link.as_ref().is_some_and(|it| it.up);
        Waited {
            primary_is_lost: self
                .silence
                .is_lost(self.gateway, self.survey, server, link_up),
            disk_is_lost: !server.fit
                && self.was_fit.elapsed() >= self.silence.detection(self.gateway).server,
            without_primary: self.had_primary.elapsed(),
            since_promise: self.promised_at.elapsed(),
        }
    }

    /// Tells the rest of the gateway where clients go, and which voters there are.
    fn route(&self, me: Option<&Peer>) {
        let (peers, orders) = (self.survey.peers(None), &self.gateway.file().orders);
        let route = Route::of(orders, self.record.as_ref(), peers.values().chain(me));
        let records = peers
            .values()
            .filter_map(|it| it.statement.as_ref()?.record.as_ref());
        let current = records
            .chain(&self.record)
            .filter(|it| it.era >= orders.era);
        let voters = current.map(|it| &it.voters).max_by_key(|it| it.version);
        let mut state = self.gateway.state.borrow_mut();
        state.voters = voters.cloned().unwrap_or_default();
        state.durable = state.voters.since.is_some();
        set_route(self.gateway, route);
    }

    /// Does what a switchover asks. Returns its request once that is done.
    fn obey(&mut self, request: Option<Request>) -> Option<Request> {
        if request.is_some() && request != self.request.map(|it| it.0) {
            self.request = request.map(|it| (it, Instant::now()));
        }
        let current = self
            .request
            .filter(|it| it.1.elapsed() < GATEWAY_REQUEST_LASTS);
        let request = request.filter(|_| current.is_some());
        if request.is_some() {
            self.gateway.hurry();
        }
        let drains = request.is_some_and(|it| it.phase == Phase::Drain);
        self.gateway.hub.drain(drains);
        request.filter(|_| !drains || self.gateway.hub.is_drained())
    }

    async fn apply(
        &mut self,
        client: &ServerClient,
        file: &GatewayFile,
        server: &Server,
        act: Act,
    ) -> anyhow::Result<()> {
        let (workload, own) = (
            &self.gateway.workload,
            endpoint(&file.address, SERVER_PORT)?,
        );
        let path = workload.layout().term_record();
        match act {
            Act::Write(record) => {
                let is_promise = self
                    .record
                    .as_ref()
                    .is_none_or(|it| it.promised != record.promised);
                if let Err(error) = workload
                    .write(&path, &serde_json::to_vec(&record)?, PRIVATE)
                    .await
                {
                    // A primary with a full disk must still make way.
                    if is_promise && self.record.is_some() && server.follows == Follows::Nobody {
                        client.replicaof(Some(&own)).await?;
                    }
                    return Err(error).context("cannot write the record");
                }
                if is_promise {
                    self.promised_at = Instant::now();
                    info!(
                        round = record.promised.round,
                        candidate = record.promised.unit,
                        "Promised a ballot"
                    );
                }
                if self
                    .record
                    .as_ref()
                    .is_none_or(|it| it.voters.units != record.voters.units)
                {
                    info!(voters = ?record.voters.units, "These units count for durable writes");
                }
                debug!(?record, "Recorded");
                self.record = Some(*record);
            }
            Act::Forget => {
                workload.remove(&path).await?;
                self.record = None;
                info!("Sentinel and the hooks choose the primary again");
            }
            Act::Detach => {
                client.replicaof(Some(&own)).await?;
                info!(offset = server.offset, "Detached the server");
            }
            Act::Follow(unit) => {
                let host = file
                    .hosts
                    .get(&unit)
                    .context("the primary has no address")?;
                client
                    .replicaof(Some(&endpoint(host, SERVER_PORT)?))
                    .await?;
                info!(primary = host, "Following the elected primary");
            }
            Act::Promote => {
                client.replicaof(None).await?;
                info!(offset = server.offset, "Elected as the primary");
            }
        }
        Ok(())
    }
}

/// Tells the Sentinels of the local server while it is the `established` primary, for as long as this future is polled.
///
/// Not earlier: the watcher kills a frozen primary that the Sentinels have replaced, and that must not cost a copy.
async fn proclaim(gateway: &Gateway, established: &Cell<bool>) {
    let mut due = Instant::now();
    loop {
        gateway.pause().await;
        if !established.get() {
            due = Instant::now();
        }
        if !established.get() || Instant::now() < due {
            continue;
        }
        let (file, credentials) = (gateway.file(), gateway.credentials());
        let named = within(GATEWAY_ASK_LIMIT, async {
            anyhow::Ok(
                sentinel_client(&file.address, &credentials)
                    .await?
                    .primary_address()
                    .await?,
            )
        });
        let mut pause: Duration = WATCH_PERIOD;
        if let Ok(own) = endpoint(&file.address, SERVER_PORT)
            && named.await.flatten().as_ref() != Some(&own)
        {
            let sentinels: Vec<_> = file
                .hosts
                .values()
                .filter_map(|it| endpoint(it, SENTINEL_PORT).ok())
                .collect();
            if let Err(error) = switchover::proclaim(&own, &sentinels, &credentials).await {
                debug!(%error, "Cannot tell the Sentinels of the elected primary");
                pause = GATEWAY_ASK_LIMIT;
            }
        }
        due = Instant::now() + pause;
    }
}
