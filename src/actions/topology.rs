//! Action `show-topology`: the one screen for a person on call.

mod overview;

use serde::Serialize;

use crate::unit::context::Context;
use planner::{
    Observation, UnitName, bytes,
    facts::Consensus,
    observation::{Progress, Role, Seen},
    peer_data::UnitState,
};

pub use self::overview::{Dates, Durability};
use super::{
    answer::Answer,
    fault_tolerance::FaultTolerance,
    probe::Probes,
    table::{self, Table},
    verify::assess,
};

/// The whole application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Topology {
    /// The primary, if there is one that replicas can follow.
    pub primary: Option<UnitName>,
    /// Whether the Sentinels agree on it.
    pub consensus: String,
    /// All units.
    pub units: Vec<UnitRow>,
    /// The Sentinels of the members.
    pub sentinels: Vec<SentinelRow>,
    /// How many more failures the application tolerates.
    pub fault_tolerance: FaultTolerance,
    /// The state of durable writes.
    pub durability: Durability,
    /// The newest backup, and the ends of the certificates.
    #[serde(flatten)]
    pub dates: Dates,
    /// Problems that need attention.
    pub attention: Vec<String>,
    /// The same as `consensus`, for programs that use its former name.
    pub naming: String,
    /// The same as `fault_tolerance`, for programs that use its former name.
    pub margin: FaultTolerance,
}

/// One unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct UnitRow {
    /// Its name.
    pub unit: UnitName,
    /// Its address or name.
    pub address: Option<String>,
    /// Its state according to its own databag.
    pub state: UnitState,
    /// Whether it is being removed.
    pub leaving: bool,
    /// `primary`, `replica`, `loading` or `down`.
    pub role: &'static str,
    /// Unit or host that it replicates from.
    pub follows: Option<String>,
    /// Whether its replication link is up.
    pub link_up: Option<bool>,
    /// Bytes of the primary's writes that it has not acknowledged yet.
    pub behind_bytes: Option<u64>,
    /// Seconds since its last acknowledgement.
    pub behind_seconds: Option<u64>,
    /// Progress of copying or loading its data.
    pub progress: Option<Progress>,
    /// `replica-priority`. A server with 0 is never promoted.
    pub priority: Option<u64>,
    /// Keys in its first database.
    pub keys: Option<u64>,
    /// `ok` if a request through its gateway is answered, or what happens instead; `None` without gateways.
    pub gateway: Option<String>,
    /// With durable writes: `yes` if it could vote now, or why it could not.
    pub votes: Option<String>,
    /// Why nothing is known about it.
    pub problem: Option<String>,
}

/// The view of one Sentinel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct SentinelRow {
    /// Unit that it runs on.
    pub unit: UnitName,
    /// The primary that it monitors.
    pub primary: Option<String>,
    /// Epoch of that configuration.
    pub epoch: Option<u64>,
    /// Its quorum.
    pub quorum: Option<usize>,
    /// Other Sentinels that it knows.
    pub others: Option<usize>,
    /// Number of those that it can reach.
    pub others_up: Option<usize>,
    /// Replicas that it knows.
    pub replicas: Option<usize>,
    /// Number of those that it can reach.
    pub replicas_up: Option<usize>,
    /// `ok`, or the problem that it sees or has.
    pub sees: String,
}

/// Describes an observation.
#[must_use]
pub fn describe(seen: &Observation, probes: &Probes) -> Topology {
    let primary = seen.primary();
    let consensus = match seen.consensus() {
        Consensus::Agreed { host, votes, .. } => format!(
            "{votes} of {} Sentinels agree on {}",
            seen.members().len(),
            seen.show_host(&host)
        ),
        Consensus::Conflicting => "the Sentinels disagree".to_owned(),
        Consensus::Unconfigured => "the Sentinels monitor no primary".to_owned(),
        Consensus::NoMajority { answering, needed } => {
            format!(
                "{answering} of {} Sentinels answer, {needed} are required",
                seen.members().len()
            )
        }
    };
    let fault_tolerance = FaultTolerance::of(seen);
    Topology {
        naming: consensus.clone(),
        consensus,
        units: seen
            .units
            .keys()
            .map(|unit| UnitRow {
                gateway: (probes.get(unit).and_then(|it| it.gateway.clone()))
                    .map(|answer| answer.map_or_else(|why| why, |()| "ok".to_owned())),
                votes: votes(seen, unit),
                ..unit_row(seen, unit, primary.as_ref())
            })
            .collect(),
        sentinels: seen
            .units
            .keys()
            .filter(|unit| seen.members().contains(unit) || seen.sentinel(unit).is_some())
            .map(|unit| sentinel_row(seen, unit))
            .collect(),
        margin: fault_tolerance.clone(),
        fault_tolerance,
        durability: Durability::of(seen),
        dates: Dates::default(),
        attention: assess(seen, probes)
            .findings
            .into_iter()
            .map(|finding| finding.text)
            .collect(),
        primary,
    }
}

/// Describes an observation, together with what this unit's files say.
pub(super) async fn describe_with_dates(
    ctx: &Context,
    seen: &Observation,
    probes: &Probes,
) -> Topology {
    Topology {
        dates: Dates::read(ctx).await,
        ..describe(seen, probes)
    }
}

fn votes(seen: &Observation, unit: &UnitName) -> Option<String> {
    Some(match seen.obstacle(unit) {
        _ if seen.available_voters()?.contains(unit) => "yes".to_owned(),
        Some(obstacle) => format!("no: {obstacle}"),
        None if seen.has_crashed(unit) => {
            "no: it has crashed, and has not caught up yet".to_owned()
        }
        None if seen.is_paused(unit) => "no: its writes are paused".to_owned(),
        None => "no".to_owned(),
    })
}

fn unit_row(seen: &Observation, unit: &UnitName, primary: Option<&UnitName>) -> UnitRow {
    let known = seen.units.get(unit);
    let mut row = UnitRow {
        unit: unit.clone(),
        address: seen.host_of(unit).map(str::to_owned),
        state: known.map_or(UnitState::New, |known| known.data.state),
        leaving: known.is_some_and(|known| known.dying),
        role: "down",
        follows: None,
        link_up: None,
        behind_bytes: None,
        behind_seconds: None,
        progress: None,
        priority: None,
        keys: None,
        gateway: None,
        votes: None,
        problem: None,
    };
    let server = match seen.servers.get(unit) {
        Some(Seen::Known(server)) => server,
        Some(Seen::Unknown(why)) => {
            row.problem = Some(why.clone());
            return row;
        }
        None => {
            row.problem = Some("was not asked".to_owned());
            return row;
        }
    };
    row.priority = Some(server.priority);
    if let Some(progress) = server.loading {
        row.role = "loading";
        row.progress = Some(progress);
        return row;
    }
    row.keys = Some(server.keys);
    let Role::Replica {
        of,
        link_up,
        syncing,
    } = &server.role
    else {
        row.role = "primary";
        return row;
    };
    row.role = "replica";
    row.follows = Some(seen.show_host(of));
    row.link_up = Some(*link_up);
    row.progress = *syncing;
    if let Some(head) = primary.and_then(|primary| seen.server(primary)) {
        let attached = head
            .replicas
            .iter()
            .find(|replica| Some(replica.host.as_str()) == seen.host_of(unit));
        // The primary's figures are from the same moment. The answers of two servers are not.
        let has = attached
            .map(|replica| replica.offset)
            .or((head.history == server.history).then_some(server.offset));
        row.behind_bytes = has.map(|has| head.offset.saturating_sub(has));
        row.behind_seconds = attached.map(|replica| replica.lag_s);
    }
    row
}

fn sentinel_row(seen: &Observation, unit: &UnitName) -> SentinelRow {
    let mut row = SentinelRow {
        unit: unit.clone(),
        primary: None,
        epoch: None,
        quorum: None,
        others: None,
        others_up: None,
        replicas: None,
        replicas_up: None,
        sees: "was not asked".to_owned(),
    };
    let sentinel = match seen.sentinels.get(unit) {
        Some(Seen::Known(sentinel)) => sentinel,
        Some(Seen::Unknown(why)) => {
            row.sees.clone_from(why);
            return row;
        }
        None => return row,
    };
    let Some(monitor) = &sentinel.monitor else {
        "monitors no primary".clone_into(&mut row.sees);
        return row;
    };
    let up =
        |known: &[planner::observation::Known]| known.iter().filter(|other| !other.down).count();
    row.primary = Some(seen.show_host(&monitor.primary));
    row.epoch = Some(monitor.epoch);
    row.quorum = Some(monitor.quorum);
    row.others = Some(monitor.others.len());
    row.others_up = Some(up(&monitor.others));
    row.replicas = Some(monitor.replicas.len());
    row.replicas_up = Some(up(&monitor.replicas));
    row.sees = if monitor.failing_over {
        "failover in progress".to_owned()
    } else if monitor.agreed_down {
        format!(
            "the primary has been down for {} s, as other Sentinels confirm",
            monitor.down_for_ms / 1000
        )
    } else if monitor.down {
        format!(
            "has not reached the primary for {} s",
            monitor.down_for_ms / 1000
        )
    } else {
        "ok".to_owned()
    };
    row
}

fn shown<T: ToString>(value: Option<&T>) -> String {
    value.map_or_else(String::new, ToString::to_string)
}

fn of_all(up: Option<usize>, all: Option<usize>) -> String {
    match (up, all) {
        (Some(up), Some(all)) => format!("{up} of {all}"),
        _ => String::new(),
    }
}

/// Renders the topology.
///
/// # Errors
///
/// When the result cannot be written as JSON.
pub fn answer(topology: &Topology) -> anyhow::Result<Answer> {
    let units = units_table(&topology.units);
    let mut sentinels = Table::new([
        "Sentinel", "Primary", "Epoch", "Quorum", "Others", "Replicas", "Status",
    ]);
    for row in &topology.sentinels {
        sentinels.row([
            row.unit.to_string(),
            row.primary.clone().unwrap_or_default(),
            shown(row.epoch.as_ref()),
            shown(row.quorum.as_ref()),
            of_all(row.others_up, row.others),
            of_all(row.replicas_up, row.replicas),
            row.sees.clone(),
        ]);
    }
    let (primary, durability) = (topology.primary.as_ref(), &topology.durability);
    let mut head = vec![
        (
            "Primary",
            format!(
                "{} ({})",
                primary.map_or("none", UnitName::as_str),
                topology.consensus
            ),
        ),
        ("Fault tolerance", topology.fault_tolerance.text()),
        ("Durability", durability.text.clone()),
    ];
    if let Some(term) = durability.term {
        head.push((
            "Term",
            format!("{term}, with the voters {}", durability.voters.join(", ")),
        ));
    }
    head.push(("Newest backup", topology.dates.backup_text()));
    head.push(("Certificates", topology.dates.certificate_text()));
    let head = table::pairs(&head);
    let attention = table::list("Needs attention:", &topology.attention);
    // While nothing is wrong, the first line says all about the Sentinels.
    let text = if attention.is_empty() {
        format!("{head}\n{units}")
    } else {
        format!("{head}\n{units}\n{}{attention}", sentinels.render())
    };
    Answer::new(text, topology)
}

/// Renders the units, and their gateways if there are any.
fn units_table(rows: &[UnitRow]) -> String {
    let cells = |row: &UnitRow| {
        let behind = match (row.behind_bytes, row.behind_seconds) {
            (Some(count), Some(seconds)) => format!("{}, {seconds} s", bytes(count)),
            (Some(count), None) => bytes(count),
            (None, _) => String::new(),
        };
        let link = row.link_up.map_or("", |up| if up { "up" } else { "down" });
        [
            row.unit.to_string(),
            shown(row.address.as_ref()),
            row.role.to_owned(),
            shown(row.follows.as_ref()),
            link.to_owned(),
            behind,
            shown(row.keys.as_ref()),
            note(row),
        ]
    };
    let mut units = Table::new([
        "Unit", "Address", "Role", "Follows", "Link", "Behind", "Keys", "Note",
    ]);
    let mut gateways = Table::new(["Unit", "Gateway", "Votes"]);
    for row in rows {
        units.row(cells(row));
        gateways.row([
            row.unit.to_string(),
            shown(row.gateway.as_ref()),
            shown(row.votes.as_ref()),
        ]);
    }
    if rows
        .iter()
        .any(|it| it.gateway.is_some() || it.votes.is_some())
    {
        format!("{}\n{}", units.render(), gateways.render())
    } else {
        units.render()
    }
}

fn note(row: &UnitRow) -> String {
    let mut notes = Vec::new();
    if row.leaving {
        notes.push("being removed".to_owned());
    }
    match row.state {
        UnitState::Member => {}
        UnitState::New => notes.push("not joined yet".to_owned()),
        UnitState::Detached => notes.push("storage detached".to_owned()),
        UnitState::Left => notes.push("departed".to_owned()),
    }
    match (row.role, row.progress) {
        ("loading", Some(progress)) => notes.push(format!("loaded {progress}")),
        (_, Some(progress)) => notes.push(format!("syncing: {progress}")),
        (_, None) => {}
    }
    if row.role != "down" && row.priority == Some(0) {
        notes.push("not promotable".to_owned());
    }
    notes.extend(row.problem.clone());
    notes.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use planner::fixture::seen;

    fn text(case: &str) -> String {
        answer(&describe(&seen(case), &Probes::default()))
            .map(|answer| answer.text)
            .unwrap_or_default()
    }

    #[test]
    fn a_healthy_topology_shows_the_servers() {
        assert_eq!(
            text("me=1 0:P 1:R 2:R"),
            "\
Primary          valkey/0 (3 of 3 Sentinels agree on valkey/0)
Fault tolerance  1 more failure
Durability       writes are not durable
Newest backup    none: there is no store
Certificates     none: TLS is off

Unit      Address   Role     Follows   Link  Behind    Keys  Note
valkey/0  10.0.0.0  primary  -         -     -         5     -
valkey/1  10.0.0.1  replica  valkey/0  up    0 B, 0 s  5     -
valkey/2  10.0.0.2  replica  valkey/0  up    0 B, 0 s  5     -
"
        );
    }

    #[test]
    fn problems_are_shown_at_their_unit_and_in_a_list() {
        for (case, expected) in [
            ("me=0 0:P 1:R 2:X", "valkey/2  10.0.0.2  down"),
            ("me=0 0:P 1:R 2:X", "connection refused"),
            ("me=0 0:P 1:R 2:X", "Sentinel  Primary   Epoch  Quorum"),
            (
                "me=0 0:P 1:R 2:X",
                "Needs attention:\n- 2 of 3 Sentinels agree on the primary\n- server of valkey/2",
            ),
            (
                "me=0 0:P 1:S",
                "not joined yet, syncing: 1 B of 2 B, not promotable",
            ),
            ("me=0 0:P 1:Rd 2:R", "being removed"),
            ("me=0 0:P 1:R 2:Ro", "not promotable"),
            (
                "me=0 0:X 1:X 2:R names=0",
                "Primary          none (1 of 3 Sentinels answer, 2 are required)",
            ),
        ] {
            let text = text(case);
            assert!(text.contains(expected), "{case}: {expected}\n{text}");
        }
    }
}
