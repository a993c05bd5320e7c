//! Observes all servers and Sentinels in parallel. A dead one delays the observation by its time limit at most.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join, join_all};
use tracing::info;

use crate::{
    data::terms,
    settings,
    tls::peer_tls,
    unit::{
        connections::{sentinel_client, server_client, within_limit},
        context::{Context, unix_now},
        limits::{CLOCK_BACK_MIN, SLOW_TO_LOAD_BYTES},
    },
};
use planner::{
    UnitName,
    durable::Elector,
    facts::Consensus,
    observation::{
        Attached, Impairment, Intent, Known, Lease, Monitor, Observation, Progress, Role, Seen,
        Sentinel, Server, Unit,
    },
};
use valkey::{
    Credentials, PrimaryView, ReplicaView, ServerClient, ServerInfo,
    configuration::{SERVE_STALE, TLS_REPLICATION},
    connection_limit::Connections,
    durable::STATEMENT,
    server_info::Role as ServerRole,
};

use super::machine;

/// Observes everything that may change during a hook. Repeats this if units have a new address since the databags were
/// read.
pub async fn observe(ctx: &Context, intent: Intent) -> Observation {
    let seen = ask(ctx, intent.clone(), &ctx.juju.peers, &BTreeSet::new()).await;
    let mut moved = Vec::new();
    for (unit, host) in seen.moved() {
        if has_logged_in(ctx, &seen, &host).await {
            moved.push((unit, host));
        }
    }
    if moved.is_empty() {
        return seen;
    }
    let mut peers = ctx.juju.peers.clone();
    for (unit, host) in moved {
        if let Some(known) = peers.get_mut(&unit) {
            info!(%unit, address = host, "A unit has a new address");
            known.data.address = Some(host);
        }
    }
    ask(ctx, intent, &peers, &BTreeSet::new()).await
}

/// Observes without asking the other units at the hosts in `skipped`. They count as not answering.
pub(crate) async fn observe_without(
    ctx: &Context,
    intent: Intent,
    skipped: &BTreeSet<String>,
) -> Observation {
    ask(ctx, intent, &ctx.juju.peers, skipped).await
}

/// Returns whether a Sentinel at `host` has logged in to that of a known unit.
///
/// Anybody who can publish on the Sentinels' channel can claim to be a unit at another address. Only a unit knows the
/// passwords, and the charm must not reveal them to find out.
async fn has_logged_in(ctx: &Context, seen: &Observation, host: &str) -> bool {
    let Some(credentials) = &ctx.credentials else {
        return false;
    };
    let known = seen
        .units
        .keys()
        .filter(|unit| seen.sentinel(unit).is_some());
    let asked = known.filter_map(|unit| seen.host_of(unit)).map(|known| {
        within_limit(false, async move {
            let client = sentinel_client(known, credentials).await?;
            Ok(client.has_peer_at(host).await?)
        })
    });
    join_all(asked)
        .await
        .into_iter()
        .any(|it| it.unwrap_or(false))
}

/// Lets the charm log in to these units, except at the hosts in `skipped`, and to nobody else.
pub(crate) async fn trust_units(
    ctx: &Context,
    peers: &BTreeMap<UnitName, Unit>,
    skipped: &BTreeSet<String>,
) {
    let others = peers.iter().filter(|(unit, _)| **unit != ctx.juju.me);
    let mut known: BTreeMap<String, bool> = others
        .filter_map(|(_, unit)| {
            Some((
                unit.data.address.clone()?,
                peer_tls::is_used_to(ctx, &unit.data),
            ))
        })
        .filter(|(host, _)| !skipped.contains(host))
        .collect();
    // What stays on the machine is not encrypted.
    known.insert(ctx.juju.address.clone(), false);
    peer_tls::connect_only_to(
        &ctx.network,
        known,
        ctx.workload.as_ref(),
        peer_tls::trusted(ctx),
    )
    .await;
}

/// Observes all units, at the addresses in `peers`.
async fn ask(
    ctx: &Context,
    intent: Intent,
    peers: &BTreeMap<UnitName, Unit>,
    skipped: &BTreeSet<String>,
) -> Observation {
    let juju = &ctx.juju;
    let mut units = peers.clone();
    units.insert(
        juju.me.clone(),
        Unit {
            data: juju.mine.clone(),
            dying: juju.dying,
        },
    );
    let hosts: Vec<(UnitName, String)> = units
        .iter()
        .filter_map(|(unit, known)| {
            let host = if *unit == juju.me {
                Some(juju.address.clone())
            } else {
                known.data.address.clone()
            };
            Some((unit.clone(), host?))
        })
        .filter(|(unit, host)| *unit == juju.me || !skipped.contains(host))
        .collect();
    trust_units(ctx, peers, skipped).await;
    let wanted = settings::wanted(ctx).await;
    let mut servers = BTreeMap::new();
    let mut sentinels = BTreeMap::new();
    let mut runtime = BTreeMap::new();
    let mut sentinel_version = None;
    if let Some(credentials) = &ctx.credentials {
        let names: Vec<&str> = wanted.runtime.keys().map(String::as_str).collect();
        let asked = hosts.iter().map(|(unit, host)| {
            let own = *unit == juju.me;
            let extra = if own { names.as_slice() } else { &[] };
            unit_answers(own, host, credentials, extra)
        });
        let (answers, own) = join(
            join_all(asked),
            own_sentinel_version(&juju.address, credentials),
        )
        .await;
        sentinel_version = own;
        for ((unit, _), (server, sentinel)) in hosts.iter().zip(answers) {
            let server = match server {
                Ok((server, settings)) => {
                    if *unit == juju.me {
                        runtime = settings;
                    }
                    Seen::Known(server)
                }
                Err(error) => Seen::Unknown(error.to_string()),
            };
            servers.insert(unit.clone(), server);
            sentinels.insert(
                unit.clone(),
                sentinel.map_or_else(|error| Seen::Unknown(error.to_string()), Seen::Known),
            );
        }
    }
    let mut seen = Observation {
        me: juju.me.clone(),
        intent,
        leader: juju.leader,
        app: juju.app.clone(),
        app_wanted: juju.app_wanted.clone(),
        units,
        malformed: juju.malformed.clone(),
        settings: wanted,
        users: juju.users.clone(),
        storage: juju.storage.clone(),
        local: machine::observe(ctx, runtime, sentinel_version).await,
        servers,
        sentinels,
        lease: Lease::Unknown,
        now: unix_now(),
    };
    seen.lease = lease(ctx, &seen).await;
    seen
}

/// Asks a unit's server, also for `settings`, and its Sentinel in parallel.
async fn unit_answers(
    own: bool,
    host: &str,
    credentials: &Credentials,
    settings: &[&str],
) -> (
    anyhow::Result<(Server, BTreeMap<String, String>)>,
    anyhow::Result<Sentinel>,
) {
    join(
        within_limit(own, server(host, credentials, settings)),
        within_limit(own, sentinel(host, credentials)),
    )
    .await
}

async fn server(
    host: &str,
    credentials: &Credentials,
    settings: &[&str],
) -> anyhow::Result<(Server, BTreeMap<String, String>)> {
    let client = server_client(host, credentials).await?;
    let info = client.info().await?;
    let loading = info.loading.is_some();
    let mut asked = vec![
        "min-replicas-to-write",
        "replica-priority",
        SERVE_STALE,
        STATEMENT,
    ];
    asked.extend(settings.iter().filter(|name| **name != SERVE_STALE));
    // A server that is loading its data only answers `INFO`.
    let mut values: BTreeMap<String, String> = if loading {
        BTreeMap::new()
    } else {
        client.config_get(&asked).await?.into_iter().collect()
    };
    let mut number = |name: &str| values.remove(name).and_then(|value| value.parse().ok());
    let min_replicas = number("min-replicas-to-write");
    let priority = number("replica-priority");
    // A replica that looks for its primary on the other port has applied only half of the change.
    if let Some(link) = &info.link
        && let Some(tls) = values.get_mut(TLS_REPLICATION)
        && !link.has_right_port(client.endpoint(), tls == "yes")
    {
        "interrupted".clone_into(tls);
    }
    let keyspace = if loading {
        BTreeMap::new()
    } else {
        client.keyspace().await?
    };
    let keys = keyspace.values().copied().fold(0, u64::saturating_add);
    let statement = values.remove(STATEMENT).and_then(|it| terms::decode(&it));
    let elector = Elector::of(statement.as_ref(), info.uptime_s);
    let mut summary = summary(info, keys);
    summary.elector = elector;
    summary.last_database = keyspace.into_keys().next_back();
    summary.skipped_files = values.get(SERVE_STALE).is_some_and(|it| it == "no");
    summary.min_replicas = min_replicas;
    // `INFO` shows the priority of replicas only, but a primary needs the right one for when it becomes a replica.
    summary.priority = priority.unwrap_or(summary.priority);
    Ok((summary, values))
}

fn summary(info: ServerInfo, keys: u64) -> Server {
    let link = info.link.as_ref();
    let role = match info.role {
        ServerRole::Primary => Role::Primary,
        ServerRole::Replica => Role::Replica {
            of: link
                .and_then(|link| link.primary.as_ref())
                .map(|of| of.host().to_owned())
                .unwrap_or_default(),
            link_up: link.is_some_and(|link| link.up),
            syncing: link.and_then(|link| link.sync).map(|sync| Progress {
                done: sync.done_bytes,
                total: Some(sync.total_bytes).filter(|total| *total > 0),
            }),
        },
    };
    let persistence = info.persistence;
    let disk_trouble = if persistence.aof_enabled && !persistence.aof_last_write_ok {
        Some("the last write to the append-only file failed; see the server's log and the free space".to_owned())
    } else if persistence.is_failing() {
        Some("the last snapshot failed; see the server's log and the free space".to_owned())
    } else {
        None
    };
    Server {
        role,
        loading: info.loading.map(|loading| Progress {
            done: loading.done_bytes,
            total: Some(loading.total_bytes).filter(|total| *total > 0),
        }),
        history: info.replid,
        earlier: info.replid2.zip(info.second_repl_offset),
        offset: info.offset,
        priority: info.priority.unwrap_or(100),
        min_replicas: None,
        replicas: info
            .replicas
            .iter()
            .map(|replica| Attached {
                host: replica.address.host().to_owned(),
                // The primary can report a replica as online before it sends any writes to it.
                online: replica.is_streaming(),
                offset: replica.offset,
                lag_s: replica.lag_s,
            })
            .collect(),
        disk_trouble,
        keys,
        last_database: None,
        large: info.used_memory_bytes > SLOW_TO_LOAD_BYTES,
        skipped_files: false,
        elector: None,
        version: info.version.map(|version| version.to_string()),
        full: info.connections.is_some_and(Connections::is_full),
    }
}

/// Returns the version of the local Sentinel, if it reports one.
async fn own_sentinel_version(host: &str, credentials: &Credentials) -> Option<String> {
    let client = sentinel_client(host, credentials).await.ok()?;
    let version = client.version().await.ok()??;
    Some(version.to_string())
}

async fn sentinel(host: &str, credentials: &Credentials) -> anyhow::Result<Sentinel> {
    let client = sentinel_client(host, credentials).await?;
    let (view, id, connections) =
        tokio::join!(client.primary(), client.myid(), client.connections());
    let (id, full) = (id?, connections?.is_full());
    let Some(view) = view? else {
        let monitor = None;
        return Ok(Sentinel { id, monitor, full });
    };
    let (replicas, others) = tokio::join!(client.replicas(), client.sentinels());
    let replicas = replicas?;
    let promoted = ReplicaView::promoted(&view, &replicas);
    let (address, flags, down_for_ms) = match promoted {
        Some(replica) => (&replica.address, &replica.flags, replica.down_for_ms),
        None => (&view.address, &view.flags, view.down_for_ms),
    };
    Ok(Sentinel {
        id,
        full,
        monitor: Some(Monitor {
            primary: address.host().to_owned(),
            epoch: view.config_epoch,
            down: flags.is_down(),
            down_for_ms,
            agreed_down: flags.has("o_down"),
            failing_over: view.flags.failover_in_progress(),
            impaired: impairment(&view),
            promoted: promoted.is_some(),
            quorum: usize::try_from(view.quorum).unwrap_or(usize::MAX),
            down_after_ms: view.down_after_ms,
            others: others?
                .into_iter()
                .map(|other| Known {
                    host: other.address.host().to_owned(),
                    id: other.id,
                    down: other.flags.is_down(),
                })
                .collect(),
            replicas: replicas
                .into_iter()
                .map(|replica| Known {
                    host: replica.address.host().to_owned(),
                    id: replica.run_id,
                    down: replica.flags.is_down(),
                })
                .collect(),
        }),
    })
}

/// Returns why a Sentinel with this view cannot replace the primary.
fn impairment(view: &PrimaryView) -> Option<Impairment> {
    let back_ms = view.clock_back_ms;
    if view.epoch_damaged {
        Some(Impairment::Epoch)
    } else {
        let matters = u128::from(back_ms) >= CLOCK_BACK_MIN.as_millis();
        matters.then_some(Impairment::Clock { back_ms })
    }
}

/// Asks the primary which unit holds the membership lease.
async fn lease(ctx: &Context, seen: &Observation) -> Lease {
    let Some(credentials) = &ctx.credentials else {
        return Lease::Unknown;
    };
    // If the Sentinels disagree, the charm may ask the wrong primary.
    if seen.consensus() == Consensus::Conflicting {
        return Lease::Unknown;
    }
    let Some(primary) = seen.primary() else {
        return Lease::Unknown;
    };
    let Some(host) = seen.host_of(&primary) else {
        return Lease::Unknown;
    };
    let asked = async {
        anyhow::Ok(
            server_client(host, credentials)
                .await?
                .lease_holder()
                .await?,
        )
    };
    let holder = match within_limit(primary == seen.me, asked).await {
        Ok(Some(holder)) => unit_of_lease(ctx, &holder.token).await,
        Ok(None) => None,
        Err(_) => return Lease::Unknown,
    };
    match holder {
        // A primary whose write fence is engaged cannot grant the lease.
        None if ctx.lease_refused.as_deref() == Some(host) => Lease::Unknown,
        None => Lease::Free,
        Some(unit) if unit == seen.me => Lease::Mine,
        Some(unit) => Lease::Other(unit.to_string()),
    }
}

/// Returns the unit that holds the membership lease according to `server`.
///
/// # Errors
///
/// When the server does not answer.
pub async fn lease_owner(ctx: &Context, server: &ServerClient) -> anyhow::Result<Option<UnitName>> {
    Ok(match server.lease_holder().await? {
        Some(holder) => unit_of_lease(ctx, &holder.token).await,
        None => None,
    })
}

/// Returns the unit that a lease's token names, or `None` if Juju knows no such unit.
///
/// Every client that can write keys can write this one, and its value is shown to people.
pub async fn unit_of_lease(ctx: &Context, token: &str) -> Option<UnitName> {
    let named = UnitName::new(token.to_owned());
    if named == ctx.juju.me || ctx.juju.peers.contains_key(&named) {
        return Some(named);
    }
    let unit: juju::UnitName = token.parse().ok()?;
    if unit.application() != ctx.juju.application {
        return None;
    }
    // The unit may have been added since this hook began. If Juju does not answer, the lease ends by itself.
    match ctx.tools.goal_state().await {
        Ok(goal) => goal.units.contains_key(&unit).then_some(named),
        Err(_) => Some(named),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read as _, Write as _},
        net::{Ipv4Addr, TcpListener, TcpStream},
        time::Instant,
    };

    use super::*;
    use crate::unit::limits::PEER_OBSERVE_LIMIT;
    use valkey::limits::{COMMAND_TIMEOUT, SERVER_PORT};

    /// Answers as a server does, but each question only just before the client gives up.
    fn answer_just_in_time(mut stream: TcpStream) {
        let mut question = [0; 4096];
        while let Ok(length @ 1..) = stream.read(&mut question) {
            let question = String::from_utf8_lossy(&question[..length]).into_owned();
            let is = |command: &str| question.contains(command);
            let answer = if is("AUTH") {
                "+OK\r\n"
            } else if is("INFO") {
                "$13\r\nrole:master\r\n\r\n"
            } else if is("DBSIZE") {
                ":1\r\n"
            } else {
                "*2\r\n$16\r\nreplica-priority\r\n$3\r\n100\r\n"
            };
            if !is("AUTH") {
                std::thread::sleep(COMMAND_TIMEOUT * 9 / 10);
            }
            if stream.write_all(answer.as_bytes()).is_err() {
                return;
            }
        }
    }

    #[tokio::test]
    async fn a_unit_that_is_slow_at_every_question_delays_a_hook_only_once() {
        // An address of its own, since the port is always the same.
        let [.., high, low] = std::process::id().to_be_bytes();
        let host = Ipv4Addr::new(127, 251, high, low);
        let listener = TcpListener::bind((host, SERVER_PORT)).unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                std::thread::spawn(|| answer_just_in_time(stream));
            }
        });
        let credentials = Credentials::generate().unwrap();
        let host = host.to_string();
        let begun = Instant::now();
        // Nobody waits for other units, so the local server may take longer.
        let (own, other) = tokio::join!(
            unit_answers(true, &host, &credentials, &[]),
            unit_answers(false, &host, &credentials, &[])
        );
        assert!(own.0.is_ok(), "each answer is in time: {:?}", own.0.err());
        assert!(begun.elapsed() > PEER_OBSERVE_LIMIT);
        let error = other.0.unwrap_err().to_string();
        assert_eq!(error, "no complete answer within 4 s");
    }

    #[test]
    fn an_online_replica_counts_only_after_it_was_sent_writes() {
        for (line, online) in [
            ("state=online,offset=28,lag=0", true),
            ("state=online,offset=0,lag=1", false),
            ("state=send_bulk,offset=0,lag=0", false),
            ("state=wait_bgsave,offset=28,lag=0", false),
        ] {
            let text = format!("role:master\r\nslave0:ip=10.0.0.2,port=6379,{line}\r\n");
            let info = ServerInfo::parse(&text).unwrap();
            let attached = summary(info, 0).replicas;
            assert_eq!(attached.len(), 1, "{line}");
            assert_eq!(attached[0].online, online, "{line}");
        }
    }
}
