//! Statuses for `juju status`. That of a unit says whether it serves; the application is `active` only while nothing is
//! wrong with any member.
//!
//! A message says what works, then which unit or thing is missing, then what to do if a person has to act.

use crate::{
    data::last_start::Failure,
    unit::{
        context::Context,
        note::{Note, Recheck, Urgency},
    },
};
use juju::hook_tools::{Status, StatusKind};
use planner::{
    Observation, Plan, Reason, Severity, UnitName,
    durable::Promise,
    invariants,
    numbers::majority,
    observation::{Lease, Role},
    peer_data::{LockPurpose, UnitState},
};
use workload::{Workload, WorkloadError, systemd::kernel_complaints};

/// Returns the unit's status for `plan`, as far as it is known without a reconcile.
#[must_use]
pub fn of_unit(ctx: &Context, seen: &Observation, plan: &Plan) -> Status {
    after_reconcile(ctx, seen, plan, &of_deployment(ctx, seen))
}

/// Returns the unit's status after a reconcile that ended with `plan` and these `notes`.
pub(crate) fn after_reconcile(
    ctx: &Context,
    seen: &Observation,
    plan: &Plan,
    notes: &[Note],
) -> Status {
    if let Some(problem) = &ctx.option_problem {
        return with_role(seen, Status::new(StatusKind::Blocked, problem.clone()));
    }
    let said = |urgency, kind| {
        let texts = notes.iter().filter(|it| it.urgency == urgency);
        let texts: Vec<&str> = texts.map(|it| it.text.as_str()).collect();
        (!texts.is_empty()).then(|| Status::new(kind, texts.join("; ")))
    };
    let own = said(Urgency::Rejected, StatusKind::Blocked)
        .or_else(|| said(Urgency::Progress, StatusKind::Maintenance));
    with_notes(of_observation(seen, plan, own), notes)
}

/// Returns the status of a unit that has no server to run, if the notes say so.
pub(crate) fn without_server(notes: &[Note]) -> Option<Status> {
    notes.iter().find_map(|note| {
        let kind = match note.urgency {
            Urgency::NoServer { blocked: true } => StatusKind::Blocked,
            Urgency::NoServer { blocked: false } => StatusKind::Waiting,
            _ => return None,
        };
        Some(Status::new(kind, note.text.clone()))
    })
}

/// Returns the notes on how the application is set up. What stays for good, only the leader shows.
pub(crate) fn of_deployment(ctx: &Context, seen: &Observation) -> Vec<Note> {
    let mut notes = ctx.option_notes.clone();
    notes.extend(
        ctx.option_problem
            .iter()
            .map(|it| Note::unshown(it, Recheck::Later)),
    );
    if seen.leader {
        let kernel = match &ctx.workload {
            Some(Workload::Systemd(_)) => kernel_complaints(),
            _ => Vec::new(),
        };
        let permanent = [
            (seen.members().len() == 2).then(|| "no automatic failover with two units".to_owned()),
            planner::spread::crowded(seen).map(|it| it.to_string()),
            kernel.first().map(|it| format!("kernel setting {it}")),
        ];
        notes.extend(permanent.into_iter().flatten().map(Note::permanent));
    }
    notes
}

/// Adds notes to a status, the most urgent first.
pub(crate) fn with_notes(mut status: Status, notes: &[Note]) -> Status {
    let added = Urgency::Blocking..=Urgency::Permanent;
    let mut notes: Vec<&Note> = notes
        .iter()
        .filter(|it| added.contains(&it.urgency))
        .collect();
    notes.sort_by_key(|note| note.urgency);
    let is_active = status.kind == StatusKind::Active;
    for note in notes {
        if note.urgency == Urgency::Blocking {
            status.kind = StatusKind::Blocked;
        }
        if is_active {
            status.message = format!("{}; {}", status.message, note.text);
        } else if note.urgency <= Urgency::Cause {
            status.message = format!("{}; {}", note.text, status.message);
        }
    }
    status
}

/// Returns the status for an observation and its plan. `own` is a status that the planner does not know about.
fn of_observation(seen: &Observation, plan: &Plan, own: Option<Status>) -> Status {
    if let Some(reason) = plan.reason() {
        return of_wait(seen, reason);
    }
    let server = seen.server(&seen.me);
    if let Some(trouble) = server.and_then(|server| server.disk_trouble.clone()) {
        return of_wait(seen, &Reason::DiskTrouble(trouble));
    }
    if let Some(problem) = seen.malformed.first() {
        let text = format!(
            "cannot read the peer data: {problem}; waiting for that unit to write it again"
        );
        return of_wait(seen, &Reason::Degraded(text));
    }
    if let Some(own) = own {
        return with_role(seen, own);
    }
    if seen.mine().data.state != UnitState::Member {
        return Status::new(StatusKind::Waiting, "waiting to join");
    }
    let role = match server.map(|server| &server.role) {
        Some(Role::Primary) => "primary",
        Some(Role::Replica { .. }) => "replica",
        None => "server does not answer",
    };
    let Some((health, problems)) = problems(seen) else {
        return Status::new(StatusKind::Active, role);
    };
    let kind = match health {
        _ if !serves(seen) => StatusKind::Waiting,
        Health::UnitDown => StatusKind::Active,
        Health::Changing | Health::Degraded => StatusKind::Maintenance,
    };
    Status::new(kind, format!("{role}; {problems}"))
}

/// Returns the role in which this unit works for clients, if it does.
fn role(seen: &Observation) -> Option<&'static str> {
    let is_member = seen.mine().data.state == UnitState::Member;
    let server = seen.server(&seen.me).filter(|_| is_member)?;
    match server.role {
        _ if server.loading.is_some() => None,
        Role::Primary => (seen.primary().as_ref() == Some(&seen.me)).then_some("primary"),
        Role::Replica { link_up, .. } => link_up.then_some("replica"),
    }
}

/// Returns whether this unit works for clients, and the application accepts writes and can fail over.
fn serves(seen: &Observation) -> bool {
    role(seen).is_some() && invariants::grave(seen).is_empty()
}

/// Puts this unit's role before a message, so that no problem hides which unit is the primary.
#[must_use]
pub fn with_role(seen: &Observation, mut status: Status) -> Status {
    if let Some(role) = role(seen) {
        status.message = format!("{role}; {}", status.message);
    }
    status
}

/// Returns this unit's status while its plan waits. It is not `waiting` as long as the unit serves.
#[must_use]
pub fn of_wait(seen: &Observation, reason: &Reason) -> Status {
    let mut status = with_role(seen, of_reason(reason));
    if status.kind == StatusKind::Waiting && serves(seen) {
        status.kind = StatusKind::Maintenance;
    }
    status
}

/// Why the members are not as they should be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    /// Only because units join, leave or restart as planned.
    Changing,
    /// Units are down, and nothing else is wrong.
    UnitDown,
    /// For another reason.
    Degraded,
}

/// Returns what is wrong with the members; `None` if they are healthy.
///
/// A unit that is down or takes part in a planned change is named instead of the many violations that it causes.
fn problems(seen: &Observation) -> Option<(Health, String)> {
    if invariants::violations(seen).is_empty() {
        return None;
    }
    let members = seen.members();
    let down: Vec<&UnitName> = members.iter().filter(|it| !seen.is_reachable(it)).collect();
    let others = seen.units.keys().filter(|unit| !down.contains(unit));
    let changes: Vec<_> = others
        .filter_map(|unit| Some((unit, planned_change(seen, unit)?)))
        .collect();
    let mut excused = down.clone();
    excused.extend(changes.iter().map(|(unit, _)| unit));
    let found = invariants::violations_except(seen, &excused, !changes.is_empty());

    let mut parts = Vec::new();
    if !down.is_empty() {
        let names: Vec<&str> = down.iter().map(|unit| unit.as_str()).collect();
        let verb = if down.len() == 1 { "is" } else { "are" };
        parts.push(format!("{} {verb} down", names.join(", ")));
    }
    let health = if let Some((first, rest)) = found.split_first() {
        parts.push(match rest.len() {
            0 => format!("degraded: {first}"),
            more => format!("degraded: {first} (and {more} more)"),
        });
        Health::Degraded
    } else if down.is_empty() {
        parts.extend(changes.first().map(|(unit, does)| format!("{unit} {does}")));
        Health::Changing
    } else {
        if members.len() - down.len() <= majority(members.len()) {
            parts.push("no further unit may fail".to_owned());
        }
        Health::UnitDown
    };
    Some((health, parts.join("; ")))
}

/// Returns what a unit does on purpose that the other members notice.
fn planned_change(seen: &Observation, name: &UnitName) -> Option<&'static str> {
    let unit = seen.units.get(name)?;
    let holds_lock = seen.lock_holder() == Some(name);
    // A Sentinel restarts with only the lease.
    let holds_lease = matches!(&seen.lease, Lease::Other(holder) if holder == name.as_str());
    let restarts = holds_lease || holds_lock && unit.data.lock.wants == Some(LockPurpose::Restart);
    match unit.data.state {
        _ if unit.dying => Some("is leaving"),
        UnitState::New => unit.data.foreign.is_none().then_some("is joining"),
        UnitState::Member => restarts.then_some("is restarting"),
        UnitState::Detached | UnitState::Left => None,
    }
}

/// Adds a hint to an active status while this unit has preserved writes that the other units lack.
#[must_use]
pub fn with_preserved(mut status: Status, me: &UnitName, missed: bool) -> Status {
    if status.kind == StatusKind::Active && missed {
        let hint = format!("lost writes may be preserved here: juju run {me} status-detail");
        status.message = match status.message.split_once("; ") {
            Some((role, rest)) => format!("{role}; {hint}; {rest}"),
            None => format!("{}; {hint}", status.message),
        };
    }
    status
}

/// Returns the status for a reason to wait.
#[must_use]
pub fn of_reason(reason: &Reason) -> Status {
    let kind = match reason.severity() {
        Severity::Working => StatusKind::Maintenance,
        Severity::Waiting => StatusKind::Waiting,
        Severity::Blocked => StatusKind::Blocked,
    };
    Status::new(kind, reason.to_string())
}

/// Returns the status for a failed step: a single line, and `blocked` if a person has to act.
#[must_use]
pub fn of_failure(error: &anyhow::Error) -> Status {
    if let Some(failure) = error
        .chain()
        .find_map(|cause| cause.downcast_ref::<Failure>())
    {
        let kind = if failure.cause.needs_person() {
            StatusKind::Blocked
        } else {
            StatusKind::Waiting
        };
        return Status::new(kind, failure.to_string());
    }
    let blocked = error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<WorkloadError>())
        .any(WorkloadError::needs_person);
    let text = format!("{error:#}");
    // Leave out the attached log lines: the text before them says what they mean.
    let text = text.split(WorkloadError::LOG_MARK).next().unwrap_or(&text);
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let kind = if blocked {
        StatusKind::Blocked
    } else {
        StatusKind::Waiting
    };
    Status::new(kind, line)
}

/// Returns the application's status, which the leader sets.
#[must_use]
pub fn of_application(ctx: &Context, seen: &Observation) -> Status {
    of_members(seen, ctx.option_problem.clone())
}

/// Adds to the application's status that clients are shut out. It is `blocked` if a person has to act.
pub(crate) fn while_shut_out(status: &Status, reason: &str, notes: &[Note]) -> Status {
    let kind = match status.kind {
        _ if notes.iter().any(|it| it.urgency == Urgency::Blocking) => StatusKind::Blocked,
        StatusKind::Active => StatusKind::Maintenance,
        other => other,
    };
    Status::new(kind, format!("{}; {reason}", status.message))
}

fn of_members(seen: &Observation, option_problem: Option<String>) -> Status {
    let members = seen.members();
    let refused = || planner::starting::hidden_data(seen).map(|reason| reason.to_string());
    let blocked = option_problem.or_else(refused).or_else(|| {
        members.iter().find_map(|unit| {
            let trouble = seen.server(unit)?.disk_trouble.as_ref()?;
            Some(format!("{unit} cannot write data to disk: {trouble}"))
        })
    });
    let expected = seen.units.values().filter(|unit| !unit.dying).count();
    let mut known = members.iter().filter_map(|unit| seen.units.get(unit));
    let restarts = known.any(|unit| unit.data.lock.wants == Some(LockPurpose::Restart));
    let primary = seen.primary();
    let (kind, rest) = match (blocked, problems(seen)) {
        (Some(problem), _) => (StatusKind::Blocked, Some(problem)),
        (None, problems) if primary.is_none() => {
            match seen.data_away() {
                // Nothing is wrong with an application that is removed, or scaled to zero.
                Some(reason) if expected == 0 => {
                    return Status::new(StatusKind::Waiting, reason.to_string());
                }
                Some(reason) => return of_reason(&reason),
                None => {}
            }
            let problems = problems.filter(|_| !members.is_empty());
            (StatusKind::Waiting, problems.map(|(_, text)| text))
        }
        (None, Some((Health::UnitDown | Health::Degraded, text))) => {
            (StatusKind::Waiting, Some(text))
        }
        _ if members.len() < expected => {
            let text = format!("{} of {expected} units have joined", members.len());
            (StatusKind::Maintenance, Some(text))
        }
        (None, Some((Health::Changing, text))) => (StatusKind::Maintenance, Some(text)),
        (None, None) if restarts => {
            let text = "units restart one at a time".to_owned();
            (StatusKind::Maintenance, Some(text))
        }
        (None, None) => (StatusKind::Active, None),
    };
    let works = primary.map_or_else(|| "no primary".to_owned(), |it| format!("primary {it}"));
    let durable = Some(seen.promise()).filter(|it| *it != Promise::Off && !members.is_empty());
    let parts = [Some(works), rest, durable.map(|it| it.to_string())];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    Status::new(kind, parts.join("; "))
}

/// Returns the application's status when the leader leaves and other units stay.
///
/// It stays if they are removed before Juju elects another leader. So with one unit left, it also says where the data
/// will be.
#[must_use]
pub fn of_application_without_leader(ctx: &Context, seen: &Observation) -> Status {
    let mut status = of_application(ctx, seen);
    let newest = ctx.juju.app_wanted.newest_copy.as_ref();
    let others = seen.units.values().filter(|unit| !unit.dying).count();
    if let Some(storage) = newest
        .and_then(|copy| copy.storage.as_ref())
        .filter(|_| others <= 1)
    {
        let flag = format!("--attach-storage {storage}");
        if !status.message.contains(&flag) {
            status.message = format!(
                "{}; if you remove all units, add the next one with `{flag}`",
                status.message
            );
        }
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use planner::{fixture::seen, observation::Seen};

    #[test]
    fn a_status_says_what_works_and_then_which_unit_is_down() {
        for (case, expected) in [
            ("me=0 0:P 1:R 2:R", "active: primary"),
            (
                "me=0 0:P 1:R 2:X",
                "active: primary; valkey/2 is down; no further unit may fail",
            ),
            (
                "me=1 0:P 1:R 2:R 3:R 4:X",
                "active: replica; valkey/4 is down",
            ),
            (
                "me=0 0:P 1:R 2:R 3:X 4:X",
                "active: primary; valkey/3, valkey/4 are down; no further unit may fail",
            ),
            // Without a majority of Sentinels, the failover does not work.
            (
                "me=0 0:P 1:Rz 2:X",
                "waiting: primary; valkey/2 is down; degraded: 1 of 3 Sentinels available, a failover needs 2 (and 1 more)",
            ),
            (
                "me=0 0:P 1:R 2:R 3:J lock=3",
                "maintenance: primary; valkey/3 is joining",
            ),
            (
                "me=0 0:P 1:Rs 2:R restart=1",
                "maintenance: primary; valkey/1 is restarting",
            ),
            (
                "me=0 0:P 1:R 2:R 3:Rdz",
                "maintenance: primary; valkey/3 is leaving",
            ),
            // A planned change hides no failure.
            (
                "me=0 0:P 1:X 2:R restart=1",
                "active: primary; valkey/1 is down; no further unit may fail",
            ),
            (
                "me=0 0:P 1:Rs 2:R 3:J lock=3",
                "maintenance: primary; degraded: server of valkey/1 does not answer: connection refused",
            ),
        ] {
            let status = of_observation(&seen(case), &Plan::Done, None);
            assert_eq!(shown(&status), expected, "{case}");
        }
    }

    #[test]
    fn notes_are_ordered_by_urgency_and_only_causes_are_added_to_other_trouble() {
        let notes = [
            Note::permanent("old"),
            Note::unshown("soon", Recheck::Later),
            Note::problem("backups"),
            Note::cause("memory"),
        ];
        for (kind, expected) in [
            (StatusKind::Active, "active: primary; memory; backups; old"),
            (StatusKind::Waiting, "waiting: memory; primary"),
        ] {
            assert_eq!(
                shown(&with_notes(Status::new(kind, "primary"), &notes)),
                expected
            );
        }
    }

    fn shown(status: &Status) -> String {
        format!("{}: {}", status.kind.as_str(), status.message)
    }

    #[test]
    fn the_application_waits_after_a_failure_but_not_during_a_planned_change() {
        for (case, expected) in [
            ("me=0 0:P 1:R 2:R", "active: primary valkey/0"),
            (
                "me=0 0:P 1:R 2:R restart=1",
                "maintenance: primary valkey/0; units restart one at a time",
            ),
            (
                "me=0 0:P 1:Rz 2:R lease=valkey/1",
                "maintenance: primary valkey/0; valkey/1 is restarting",
            ),
            ("me=0 0:N 1:N", "waiting: no primary"),
            (
                "me=0 0:P 1:R 2:R 3:J 4:N lock=3",
                "maintenance: primary valkey/0; 3 of 5 units have joined",
            ),
            (
                "me=0 0:P 1:R 2:X 3:N",
                "waiting: primary valkey/0; valkey/2 is down; no further unit may fail",
            ),
        ] {
            assert_eq!(shown(&of_members(&seen(case), None)), expected, "{case}");
        }
    }

    #[test]
    fn no_problem_hides_the_primary() {
        let seen = seen("me=0 0:P 1:R 2:R");
        let application = of_members(&seen, Some("wrong".to_owned()));
        assert_eq!(shown(&application), "blocked: primary valkey/0; wrong");
        let own = Status::new(StatusKind::Blocked, "wrong");
        let unit = of_observation(&seen, &Plan::Done, Some(own));
        assert_eq!(shown(&unit), "blocked: primary; wrong");
        let pending = of_wait(&seen, &Reason::Degraded("pending".to_owned()));
        assert_eq!(shown(&pending), "maintenance: primary; pending");
    }

    #[test]
    fn a_sentinel_that_cannot_reach_a_living_member_is_reported() {
        for (of_sentinel, expected) in [
            (true, "the Sentinel of valkey/0"),
            (false, "the server of valkey/1"),
        ] {
            let mut cut = seen("me=0 0:P 1:R 2:R");
            let Some(Seen::Known(sentinel)) = cut.sentinels.get_mut(&UnitName::new("valkey/2"))
            else {
                panic!("the Sentinel answers");
            };
            let monitor = sentinel.monitor.as_mut().unwrap();
            let listed = if of_sentinel {
                &mut monitor.others
            } else {
                &mut monitor.replicas
            };
            listed[0].down = true;
            assert_eq!(
                shown(&of_observation(&cut, &Plan::Done, None)),
                format!(
                    "maintenance: primary; degraded: Sentinel of valkey/2 cannot reach {expected}"
                )
            );
        }
    }

    #[test]
    fn a_sentinel_that_no_client_can_reach_is_reported() {
        let mut full = seen("me=0 0:P 1:R 2:R");
        let unit = UnitName::new("valkey/1");
        let Some(Seen::Known(sentinel)) = full.sentinels.get_mut(&unit) else {
            panic!("the Sentinel answers");
        };
        sentinel.full = true;
        let status = of_observation(&full, &Plan::Done, None);
        assert_eq!(status.kind, StatusKind::Maintenance);
        assert_eq!(
            status.message,
            "primary; degraded: Sentinel of valkey/1 has reached its client limit"
        );
    }
}
