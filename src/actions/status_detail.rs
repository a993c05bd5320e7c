//! Action `status-detail`: shows the details behind this unit's status.

mod advice;

use serde::Serialize;

use crate::{
    data::stale_primary::StalePrimary, settings, status, unit::context::Context, users::server_file,
};
use planner::{
    self, Observation, UnitName, invariants,
    observation::{Lease, Process, Role, Storage, Users},
    peer_data::{BootstrapReason, LockPurpose, UnitState},
    refresh::{self, Work},
};
use valkey::configuration::{added_users, user_in};
use workload::PreservedSet;

use self::advice::advice;
use super::{answer::Answer, table};

/// The details behind a status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Detail {
    /// This unit.
    pub unit: UnitName,
    /// The current status.
    pub status: String,
    /// Names and values of all other details, in the order in which they are shown.
    #[serde(serialize_with = "as_map")]
    pub facts: Vec<(&'static str, String)>,
    /// Names of the details that have nothing to tell now. Only the JSON contains them.
    #[serde(skip)]
    pub idle: Vec<&'static str>,
    /// The next steps of this unit.
    pub next_steps: Vec<String>,
    /// Conditions that should hold but do not.
    pub violations: Vec<String>,
    /// What the user can do.
    pub advice: Vec<String>,
}

/// The name of the fact with what was refused to programs.
pub(super) const REFUSED: &str = "Refused lately";

/// The value of a list without entries.
const NONE: &str = "none";

/// Keys in the JSON that differ from the names in the table. Programs use them, so they have to stay.
const KEYS: [(&str, &str); 4] = [
    ("Rolling-ops lock", "turn"),
    ("Membership lease", "lease"),
    ("Bootstrap", "founding"),
    ("Preserved data", "kept-aside"),
];

fn key(name: &str) -> String {
    let stable = KEYS.into_iter().find(|(shown, _)| *shown == name);
    stable.map_or_else(
        || name.to_lowercase().replace(' ', "-"),
        |(_, key)| key.to_owned(),
    )
}

fn as_map<S: serde::Serializer>(
    facts: &[(&'static str, String)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_map(facts.iter().map(|(name, value)| (key(name), value)))
}

/// Describes this unit. `seen` must have been observed with the intent to reconcile.
#[must_use]
pub async fn of(ctx: &Context, seen: &Observation, preserved: &[PreservedSet]) -> Detail {
    let plan = planner::plan(seen);
    let status = status::of_unit(ctx, seen, &plan);
    let mut detail = describe(
        seen,
        &plan,
        format!("{}: {}", status.kind.as_str(), status.message),
    );
    if seen.members().len() > 2 {
        detail
            .facts
            .push(("Failure detection", detection(ctx).await));
    }
    detail
        .facts
        .push(("Preserved data", preserved_data(preserved)));
    let backups = super::backups::detail(ctx).await;
    detail.facts.extend(backups.map(|it| ("Backups", it)));
    detail.facts.push(("Users", client_users(ctx).await));
    let (refused, advice) = super::refusals::describe(ctx, seen).await;
    detail.facts.push((
        REFUSED,
        if refused.is_empty() {
            NONE.to_owned()
        } else {
            refused.join("; ")
        },
    ));
    detail.advice.extend(advice);
    detail
}

/// Says after which silence the primary is replaced, and why if that is later than the option asks for.
async fn detection(ctx: &Context) -> String {
    let times = settings::detection(ctx).await;
    let why = |raised: bool, why| if raised { why } else { "" };
    format!(
        "{} s for a silent machine{}, {} s for a silent server{}",
        times.machine.as_secs(),
        why(
            times.machine > ctx.options.machine_detection,
            " (raised: the primary paused recently)"
        ),
        times.server.as_secs(),
        why(
            times.server > ctx.options.detection,
            " (raised: the primary's forks take long)"
        ),
    )
}

/// Lists the users of programs, where they come from and which keys they may use.
async fn client_users(ctx: &Context) -> String {
    let app = &ctx.juju.app;
    let mut users: Vec<String> = Vec::new();
    let channels = |all: &str| {
        if all.is_empty() {
            String::new()
        } else {
            format!(", channels {all}")
        }
    };
    for (name, user) in &app.declared_users {
        users.push(format!(
            "{name} ({}, keys {}{})",
            user.role,
            user.keys,
            channels(&user.channels)
        ));
    }
    for (name, user) in &app.client_users {
        let (application, keys) = (&user.application, &user.resource);
        users.push(format!(
            "{name} (application {application}, keys {keys}{})",
            channels(&user.channels)
        ));
    }
    let file = server_file::read_server_users(ctx)
        .await
        .unwrap_or_default();
    let added = added_users(&file).into_iter().map(user_in);
    users.extend(added.map(|name| format!("{name} (created by hand)")));
    if users.is_empty() {
        users.push(NONE.to_owned());
    }
    users.join("; ")
}

/// Describes the preserved data sets on this unit.
fn preserved_data(preserved: &[PreservedSet]) -> String {
    let sets: Vec<String> = preserved
        .iter()
        .map(|set| {
            let stale_primary = set
                .about
                .as_deref()
                .and_then(|about| serde_json::from_slice::<StalePrimary>(about).ok());
            let lost = match stale_primary
                .map(|stale_primary| (stale_primary.lost_writes, stale_primary.lost_bytes))
            {
                Some((_, Some(0))) => "no known lost writes".to_owned(),
                Some((Some(writes), _)) => {
                    format!("up to about {writes} writes exist only here")
                }
                Some((None, Some(lost))) => {
                    format!("{} of writes exist only here", planner::bytes(lost))
                }
                Some((None, None)) | None => {
                    "may contain writes that exist nowhere else".to_owned()
                }
            };
            format!("{} ({lost})", set.path.display())
        })
        .collect();
    if sets.is_empty() {
        NONE.to_owned()
    } else {
        sets.join("; ")
    }
}

fn describe(seen: &Observation, plan: &planner::Plan, status: String) -> Detail {
    let mut advice: Vec<String> = plan
        .reason()
        .and_then(self::advice)
        .map(str::to_owned)
        .into_iter()
        .collect();
    if !seen.settings.problems.is_empty() {
        advice.push(
            "fix the option with `juju config`; until then running processes keep their settings"
                .to_owned(),
        );
    }
    let mut next_steps: Vec<String> = plan.steps().iter().map(ToString::to_string).collect();
    next_steps.extend(
        planner::duties(seen)
            .iter()
            .map(|step| format!("as leader: {step}")),
    );
    Detail {
        unit: seen.me.clone(),
        status,
        facts: facts(seen, plan),
        idle: idle(seen),
        next_steps,
        violations: invariants::violations(seen),
        advice,
    }
}

fn facts(seen: &Observation, plan: &planner::Plan) -> Vec<(&'static str, String)> {
    let mine = &seen.mine().data;
    let server = seen.server(&seen.me);
    let state = match (mine.state, seen.mine().dying) {
        (UnitState::New, _) => "new: has not joined yet",
        (UnitState::Member, false) => "member",
        (UnitState::Member, true) => "member, being removed",
        (UnitState::Detached, _) => "storage detached",
        (UnitState::Left, _) => "departed",
    };
    let role = match server.map(|server| &server.role) {
        Some(Role::Primary) => "primary".to_owned(),
        Some(Role::Replica { of, link_up, .. }) => format!(
            "replica of {}, link {}",
            seen.show_host(of),
            if *link_up { "up" } else { "down" }
        ),
        None => "unknown: the server does not answer".to_owned(),
    };
    let plan_text = match plan.reason() {
        Some(reason) => reason.to_string(),
        None if plan.steps().is_empty() => "done".to_owned(),
        None => "steps to apply".to_owned(),
    };
    vec![
        ("State", state.to_owned()),
        ("Role", role),
        ("Leader", yes(seen.leader)),
        ("Plan", plan_text),
        ("Rolling-ops lock", lock(seen)),
        ("Membership lease", lease(seen)),
        ("Bootstrap", bootstrap(seen)),
        ("Position", position(seen)),
        ("Processes", processes(seen)),
        ("Storage", storage(seen)),
        ("Passwords", users(seen)),
        ("Settings pending", settings_pending(seen)),
        ("Option problems", seen.settings.problems.join("; ")),
        ("Unreadable peer data", seen.malformed.join("; ")),
        (
            "Disk",
            server
                .and_then(|server| server.disk_trouble.clone())
                .unwrap_or_else(|| "no known problem".to_owned()),
        ),
        ("Server version", versions(seen)),
        ("Charm version", env!("CARGO_PKG_VERSION").to_owned()),
        (
            "Deployment",
            seen.app.deployment_id.clone().unwrap_or_default(),
        ),
    ]
}

/// Returns the names of the facts that are as they always are on a healthy unit.
fn idle(seen: &Observation) -> Vec<&'static str> {
    let (mine, local) = (seen.mine(), &seen.local);
    let server = seen.server(&seen.me);
    let is_member = mine.data.state == UnitState::Member && !mine.dying;
    let unlocked = seen.lock_holder().is_none() && mine.data.lock.wants.is_none();
    let bootstrap = seen.app.bootstrap.as_ref();
    let run = [local.server, local.sentinel, local.watch] == [Process::Running; 3];
    let all = [
        ("State", is_member),
        // The status and the next steps say the same.
        ("Plan", true),
        ("Rolling-ops lock", unlocked),
        ("Membership lease", seen.lease == Lease::Free),
        ("Bootstrap", bootstrap.is_some_and(|it| it.done)),
        // People compare positions to choose a copy after an outage.
        ("Position", seen.primary().is_some()),
        (
            "Processes",
            run && server.is_some_and(|it| it.loading.is_none()),
        ),
        ("Storage", is_member && seen.storage == Storage::Ready),
        ("Passwords", seen.users == Users::Ready),
        ("Disk", server.is_none_or(|it| it.disk_trouble.is_none())),
        ("Deployment", is_member),
    ];
    let idle = all.into_iter().filter(|(_, is_idle)| *is_idle);
    idle.map(|(name, _)| name).collect()
}

fn yes(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

fn lock(seen: &Observation) -> String {
    let mine = match seen.mine().data.lock.wants {
        Some(LockPurpose::Start) => "; requested by this unit to start",
        Some(LockPurpose::Restart) => "; requested by this unit to restart",
        None => "",
    };
    match seen.lock_holder() {
        Some(holder) => format!("held by {holder}{mine}"),
        None => format!("free{mine}"),
    }
}

fn lease(seen: &Observation) -> String {
    match &seen.lease {
        Lease::Unknown => "unknown: cannot ask a primary".to_owned(),
        Lease::Free => "free".to_owned(),
        Lease::Mine => "held by this unit".to_owned(),
        Lease::Other(holder) => format!("held by {holder}"),
    }
}

fn bootstrap(seen: &Observation) -> String {
    let Some(bootstrap) = &seen.app.bootstrap else {
        return "not decided yet".to_owned();
    };
    let why = match bootstrap.reason {
        BootstrapReason::Initial => "is the bootstrap unit",
        BootstrapReason::Restore => "has the most complete copy",
        BootstrapReason::Override => "was chosen with confirm-data-source",
    };
    let done = if bootstrap.done {
        "done"
    } else {
        "not applied yet"
    };
    format!(
        "{} {why} (decision {}, {done})",
        bootstrap.unit, bootstrap.generation
    )
}

fn position(seen: &Observation) -> String {
    let recorded = seen.recorded().or(seen.mine().data.position.as_ref());
    match (seen.server(&seen.me), recorded) {
        (Some(server), _) => format!(
            "offset {} in history {}, epoch {}",
            server.offset,
            server.history,
            seen.epoch()
        ),
        (None, Some(position)) => format!(
            "recorded: offset {} in history {}, epoch {}, as {}, {}",
            position.offset,
            position.history,
            position.epoch,
            if position.primary {
                "primary"
            } else {
                "replica"
            },
            if position.clean {
                "clean shutdown"
            } else {
                "no clean shutdown"
            }
        ),
        (None, None) => NONE.to_owned(),
    }
}

fn processes(seen: &Observation) -> String {
    let state = |process: Process| match process {
        Process::Running => "running",
        Process::Stopped => "stopped",
    };
    let mut text = format!(
        "server {}, Sentinel {}, watcher {}",
        state(seen.local.server),
        state(seen.local.sentinel),
        state(seen.local.watch)
    );
    if let Some(progress) = seen.server(&seen.me).and_then(|server| server.loading) {
        text.push_str("; loading ");
        text.push_str(&progress.to_string());
    }
    text
}

fn storage(seen: &Observation) -> String {
    match &seen.storage {
        Storage::Ready if seen.local.has_data => "attached, has data".to_owned(),
        Storage::Ready => "attached, empty".to_owned(),
        Storage::Missing => "not attached".to_owned(),
        Storage::Problem(problem) => format!("cannot be used: {problem}"),
    }
}

fn users(seen: &Observation) -> String {
    match &seen.users {
        Users::Ready => "ready".to_owned(),
        Users::Missing => "not created yet".to_owned(),
        Users::Unreadable(why) => format!("cannot be read: {why}"),
    }
}

/// Returns the names of the settings that differ. Their values may be secret.
fn settings_pending(seen: &Observation) -> String {
    let mut pending: Vec<String> = seen
        .settings
        .runtime
        .iter()
        .filter(|(name, value)| {
            seen.local
                .runtime
                .get(*name)
                .is_some_and(|current| current != *value)
        })
        .map(|(name, _)| name.clone())
        .collect();
    let restart = seen
        .server(&seen.me)
        .and_then(|server| refresh::pending(seen, server));
    match restart {
        Some(Work::Settings) => pending.push("restart".to_owned()),
        Some(Work::Version) => pending.push("restart with another version".to_owned()),
        Some(Work::Sentinel) => pending.push("restart of Sentinel".to_owned()),
        None => {}
    }
    if pending.is_empty() {
        NONE.to_owned()
    } else {
        pending.join(", ")
    }
}

fn versions(seen: &Observation) -> String {
    let found = seen.local.server_version.as_deref();
    let runs = seen.server(&seen.me).and_then(|it| it.version.as_deref());
    let mine = match (runs, found) {
        (Some(runs), Some(found)) if runs != found => format!("{runs}, {found} is installed"),
        (Some(version), _) | (None, Some(version)) => version.to_owned(),
        (None, None) => "valkey-server not found".to_owned(),
    };
    let others: Vec<String> = seen
        .units
        .iter()
        .filter(|(unit, _)| **unit != seen.me)
        .filter_map(|(unit, _)| {
            let version = seen.version_of(unit)?;
            (runs.or(found) != Some(version)).then(|| format!("{unit} runs {version}"))
        })
        .collect();
    if others.is_empty() {
        mine
    } else {
        format!("{mine} ({})", others.join(", "))
    }
}

/// Renders the details.
///
/// # Errors
///
/// When the result cannot be written as JSON.
pub fn answer(detail: &Detail) -> anyhow::Result<Answer> {
    let mut pairs = vec![
        ("Unit", detail.unit.to_string()),
        ("Status", detail.status.clone()),
    ];
    pairs.extend(detail.facts.iter().cloned());
    pairs.retain(|(name, value)| {
        !detail.idle.contains(name) && !["", NONE].contains(&value.as_str())
    });
    let mut text = table::pairs(&pairs);
    text.push_str(&table::list("Next steps:", &detail.next_steps));
    text.push_str(&table::list("Problems:", &detail.violations));
    text.push_str(&table::list("What you can do:", &detail.advice));
    Answer::new(text, detail)
}

#[cfg(test)]
mod tests;
