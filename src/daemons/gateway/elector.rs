//! The elector: with durable writes, only it makes the local server follow another one or take over.
//!
//! It looks at the server, publishes its statement there, and takes the one step that [`planner::durable`] names. All of
//! that goes over one connection, so a step never reaches another process than the one that was looked at.

use std::cell::Cell;

use anyhow::{Context as _, anyhow};
use tokio::time::{Instant, sleep};
use tracing::{debug, error, info};

use crate::{
    data::{
        gateway_files::{GatewayFile, read},
        terms::{self, StatementCache},
    },
    unit::{
        connections::{endpoint, server_client},
        context::{PRIVATE, unix_now},
        limits::{ELECTOR_STEPS_MAX, GATEWAY_PERIOD, GATEWAY_REQUEST_LASTS},
    },
};
use planner::durable::{
    Act, Clock, Follows, Loaded, Log, Orders, Peer, Phase, Record, Request, Route, Server, Start,
    Statement, Trouble, View, format,
};
use valkey::{
    Role, ServerClient, ServerInfo, ValkeyError, durable::STATEMENT, limits::SERVER_PORT,
};
use workload::Backend as _;

use super::{
    Gateway, announce,
    checkup::Checkup,
    detection::Silence,
    survey::{self, Survey},
};

/// Runs the elector for as long as this future is polled. It asks nobody before the option was ever on.
pub(super) async fn run(gateway: &Gateway) {
    let (survey, silence, checkup) = (Survey::default(), Silence::new(), Checkup::default());
    let established = Cell::new(false);
    let mut elector = Elector {
        gateway,
        survey: &survey,
        silence: &silence,
        checkup: &checkup,
        established: &established,
        record: None,
        is_unreadable: false,
        local: None,
        statement: StatementCache::default(),
        request: None,
        clock: Clock::new(random()),
        begun: Instant::now(),
        trouble: None,
    };
    elector.read_record().await;
    if elector.record.is_none() && gateway.file().orders.era.switches == 0 {
        set_route(gateway, Route::BySentinel);
        let _ = gateway
            .file
            .subscribe()
            .wait_for(|it| it.orders.era.switches > 0)
            .await;
    }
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
        () = Box::pin(checkup.run(gateway)) => {}
        () = Box::pin(announce::run(gateway, &established)) => {}
    }
}

/// Returns a random number. Without one, the order of the units still separates the candidates.
fn random() -> u8 {
    let mut byte = [0];
    valkey::random::fill(&mut byte).map_or(0, |()| byte[0])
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

/// The request of a switchover, as this elector has seen it last.
#[derive(Clone, Copy)]
struct Requested {
    request: Request,
    /// Whether the server that has it is still the primary.
    is_of_primary: bool,
    /// When one of the two changed.
    at: Instant,
}

struct Elector<'a> {
    gateway: &'a Gateway,
    survey: &'a Survey,
    silence: &'a Silence,
    checkup: &'a Checkup,
    established: &'a Cell<bool>,
    record: Option<Record>,
    /// Whether there is a record that it cannot read. It may have promised anything, so it takes no step.
    is_unreadable: bool,
    local: Option<Local>,
    statement: StatementCache,
    request: Option<Requested>,
    clock: Clock,
    /// When that clock started.
    begun: Instant,
    /// The last error, which is logged once.
    trouble: Option<String>,
}

impl Elector<'_> {
    async fn read_record(&mut self) {
        let path = self.gateway.workload.layout().term_record();
        let (record, why) = match terms::load(&path).await {
            Ok(record) => (record, None),
            // With the option off, the record is void whatever it says.
            Err(_) if !self.gateway.file().orders.era.is_on() => {
                drop(self.gateway.workload.remove(&path).await);
                (None, None)
            }
            Err(error) => (None, Some(format!("{error:#}"))),
        };
        if let Some(why) = why.as_ref().filter(|_| !self.is_unreadable) {
            error!(path = %path.display(), error = why, "Cannot read the elector's record");
        }
        (self.record, self.is_unreadable) = (record, why.is_some());
        self.gateway.state.borrow_mut().unreadable_record = why;
    }

    /// Looks once. Returns whether it has taken a step.
    async fn look(&mut self) -> bool {
        if self.is_unreadable {
            self.read_record().await;
        }
        let (gateway, survey) = (self.gateway, self.survey);
        let (record, is_unreadable) = (self.record.clone(), self.is_unreadable);
        let own = Cell::new(None);
        // Clients reach the primary through this unit also while its own server or its disk is silent.
        let keep_routing = async {
            loop {
                sleep(GATEWAY_PERIOD).await;
                let me = own.take();
                route(gateway, survey, record.as_ref(), is_unreadable, me.as_ref());
                own.set(me);
            }
        };
        let result = tokio::select! {
            biased;
            result = Box::pin(self.step(&own)) => result,
            never = keep_routing => never,
        };
        result.unwrap_or_else(|error| {
            self.established.set(false);
            self.route(own.take().as_ref());
            gateway.state.borrow_mut().available_voters = None;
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

    /// Takes one step, if there is one. It puts the local server into `own` as soon as that has answered.
    async fn step(&mut self, own: &Cell<Option<Peer>>) -> anyhow::Result<bool> {
        let file = self.gateway.file();
        let Local {
            client,
            since,
            start,
        } = self.connect(&file).await?;
        let report = client
            .report(&["server", "replication", "persistence"])
            .await?;
        anyhow::ensure!(
            report.info.loading.is_none(),
            "the server is loading its data"
        );
        self.clock.looks(self.begun.elapsed());
        let me = survey::peer(&file.address, &report, &mut self.statement);
        self.route(Some(&me));
        own.set(Some(me));
        if self.is_unreadable {
            // What it has said before stays true. Without an era, a new statement counts for nothing else.
            let statement = Statement {
                vote: None,
                confirmed: false,
                trouble: Some(Trouble::Record),
                ..self.statement.last().cloned().unwrap_or_default()
            };
            return self
                .publish(&client, statement, &report.info)
                .await
                .map(|()| false);
        }
        let server = self.server(&client, &file, &report.info).await?;
        let fulfilled = self.obey(Request::read(&report.request), &server);
        let peers = self.survey.peers(Some(since));
        let link_up = report.info.link.as_ref().is_some_and(|it| it.up);
        let is_lost = (self.silence).is_lost(self.gateway, self.survey, &server, link_up);
        let requested = self
            .request
            .filter(|it| it.at.elapsed() < GATEWAY_REQUEST_LASTS);
        let view = View {
            orders: &file.orders,
            record: self.record.as_ref(),
            start: &start,
            server: &server,
            peers: &peers,
            waited: (self.clock).waited(is_lost, self.silence.detection(self.gateway).server),
            preferred: requested.map(|it| it.request.target),
            now: unix_now(),
        };
        let (mut statement, act) = (view.statement(), view.next());
        let permitted = act.as_ref().map_or(Ok(()), |act| view.permit(act));
        self.established.set(view.is_established());
        self.gateway.state.borrow_mut().available_voters = Some(view.available_voters());
        self.clock.concludes(&view, &statement);
        statement.fulfilled = fulfilled.map(|it| it.to_string());
        self.publish(&client, statement, &report.info).await?;
        permitted.map_err(|it| anyhow!("refused to break an invariant: {it}"))?;
        let has_act = act.is_some();
        if let Some(act) = act {
            self.apply(&client, &file, &server, act).await?;
        }
        self.trouble = None;
        Ok(has_act)
    }

    async fn publish(
        &self,
        client: &ServerClient,
        mut statement: Statement,
        info: &ServerInfo,
    ) -> anyhow::Result<()> {
        statement.pulse = Some(info.uptime_s);
        let before = self.statement.last();
        if before != Some(&statement) {
            let text = terms::encode(&statement);
            client.config_set(&[(STATEMENT, &text)]).await?;
            if !survey::says_the_same(before, Some(&statement)) {
                self.gateway.hurry();
            }
        }
        Ok(())
    }

    async fn connect(&mut self, file: &GatewayFile) -> anyhow::Result<Local> {
        if let Some(local) = &self.local {
            return Ok(local.clone());
        }
        let client = server_client(&file.address, &self.gateway.credentials()).await?;
        // It was written before this process started.
        let start = match terms::load(&self.gateway.workload.layout().term_start()).await {
            // A crash is the worst that it can have said.
            Err(error) if error.is::<format::Unreadable>() => Start {
                crashes: u64::MAX,
                loaded: Some(Loaded::default()),
            },
            start => start?.unwrap_or_default(),
        };
        let local = Local {
            client,
            since: Instant::now(),
            start,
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
        let (is_primary, logs) = (info.role == Role::Primary, info.persistence.aof_enabled);
        let syncs_always = is_primary && client.syncs_always().await?;
        let is_recorded = (self.record.as_ref()).is_some_and(|it| it.logged == Some(it.promised));
        let online = info.replicas.iter().filter(|it| it.is_streaming());
        // A replica that has begun a full copy reports the offset 1. It has its data until a complete copy replaces that.
        let awaits_copy = info.offset <= 1 && info.stream_offset > 1;
        let trouble = [
            (
                self.checkup
                    .is_paused(self.begun + self.clock.looks_since()),
                Trouble::Paused,
            ),
            (info.persistence.is_failing(), Trouble::Persistence),
        ];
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
            offset: if awaits_copy && !client.keyspace().await?.is_empty() {
                info.stream_offset
            } else {
                info.offset
            },
            earlier: (info.replid2.clone()).zip(
                info.second_repl_offset
                    .map(|next| next.saturating_sub(1).max(1)),
            ),
            acknowledged: online
                .filter_map(|it| Some((unit_at(it.address.host())?, it.offset)))
                .collect(),
            trouble: trouble.into_iter().find(|it| it.0).map(|it| it.1),
            can_record: !self.checkup.storage_fails.get(),
            logs,
            syncs_always,
            has_whole_log: syncs_always && logs && (is_recorded || client.has_whole_log().await?),
        })
    }

    fn route(&self, me: Option<&Peer>) {
        let record = self.record.as_ref();
        route(self.gateway, self.survey, record, self.is_unreadable, me);
    }

    /// Does what a switchover asks, on the `local` server or on another one. Returns its request once that is done.
    fn obey(&mut self, local: Option<Request>, server: &Server) -> Option<Request> {
        let local = local.map(|it| (it, server.follows == Follows::Nobody));
        let requests = self.survey.requests().into_iter().chain(local);
        let latest = requests.max_by_key(|(request, is_of_primary)| (*is_of_primary, request.id));
        if let Some((request, is_of_primary)) = latest
            && latest != self.request.map(|it| (it.request, it.is_of_primary))
        {
            self.request = Some(Requested {
                request,
                is_of_primary,
                at: Instant::now(),
            });
        }
        let current = self.request.filter(|it| {
            latest.is_some() && it.is_of_primary && it.at.elapsed() < GATEWAY_REQUEST_LASTS
        });
        let drains = current.is_some_and(|it| it.request.phase == Phase::Drain);
        self.gateway.hub.drain(drains);
        let Requested { request, at, .. } = current?;
        self.gateway.hurry();
        let is_done = match request.phase {
            Phase::Drain => self.gateway.hub.is_drained(),
            Phase::Ready => self.checkup.has_checked_storage_since(at),
        };
        is_done.then_some(request)
    }

    async fn apply(
        &mut self,
        client: &ServerClient,
        file: &GatewayFile,
        server: &Server,
        act: Act,
    ) -> anyhow::Result<()> {
        let (workload, layout) = (&self.gateway.workload, self.gateway.workload.layout());
        match act {
            Act::Write(record) => self.write(*record).await?,
            Act::Forget => {
                workload.remove(&layout.term_record()).await?;
                self.record = None;
                info!("Sentinel and the hooks choose the primary again");
            }
            Act::Detach => {
                let own = endpoint(&file.address, SERVER_PORT)?;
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
                let cause = self.record.as_ref().and_then(|it| it.cause);
                let reason = cause.map(|it| it.to_string());
                info!(offset = server.offset, reason, "Elected as the primary");
            }
            Act::StartLog => {
                // A hook that switches the log off writes this file first.
                let now = read::<GatewayFile>(&layout.gateway_file()).await;
                let log = now.map_or(file.orders.log, |it| it.orders.log);
                anyhow::ensure!(log == file.orders.log, "the options are changing");
                if log == Log::Always {
                    let always = [
                        ("appendfsync", "always"),
                        ("no-appendfsync-on-rewrite", "no"),
                    ];
                    client.config_set(&always).await?;
                }
                client.config_set(&[("appendonly", "yes")]).await?;
                info!("Switched the primary's append-only file on");
            }
        }
        Ok(())
    }

    async fn write(&mut self, record: Record) -> anyhow::Result<()> {
        let workload = &self.gateway.workload;
        let path = workload.layout().term_record();
        let written = workload
            .write(&path, &format::encode(&record), PRIVATE)
            .await;
        self.checkup.storage_fails.set(written.is_err());
        written.context("cannot write the record")?;
        let before = self.record.as_ref();
        let is_promise = before.is_none_or(|it| it.promised != record.promised);
        self.clock.wrote(self.begun.elapsed(), is_promise, random());
        if is_promise {
            info!(
                round = record.promised.round,
                candidate = record.promised.unit,
                "Promised a ballot"
            );
        }
        if before.is_none_or(|it| it.voters.units != record.voters.units) {
            info!(voters = ?record.voters.units, "These units count for durable writes");
        }
        debug!(?record, "Recorded");
        self.record = Some(record);
        Ok(())
    }
}

/// Tells the rest of the gateway where clients go, and which voters there are.
fn route(
    gateway: &Gateway,
    survey: &Survey,
    record: Option<&Record>,
    is_unreadable: bool,
    me: Option<&Peer>,
) {
    let (peers, file) = (survey.peers(None), gateway.file());
    let orders = Orders {
        settled: file.orders.settled || is_unreadable,
        ..file.orders.clone()
    };
    let units = peers.values().chain(me);
    set_route(gateway, Route::of(&orders, record, units.clone()));
    let records = units.filter_map(|it| it.statement.as_ref()?.record.as_ref());
    let current = records.chain(record).filter(|it| it.era >= orders.era);
    let voters = current.map(|it| &it.voters).max_by_key(|it| it.version);
    let mut state = gateway.state.borrow_mut();
    state.voters = voters.cloned().unwrap_or_default();
    state.term = voters.map(|it| it.version.0.round);
    state.durable = state.voters.since.is_some();
}
