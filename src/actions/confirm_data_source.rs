//! Action `confirm-data-source`: a person decides whose data the application uses after an outage.
//!
//! This is the only order that may discard data on purpose. It is therefore refused as long as the charm can continue
//! without it, and it is logged.

use serde::Serialize;

use crate::{
    apply,
    context::{Context, unix_now},
    integrations::peers,
    observe,
};
use juju::hook_tools::LogLevel;
use planner::{
    Intent, Observation, Step, UnitName,
    facts::Consensus,
    observation::{Process, Role},
    peer_data::{Bootstrap, BootstrapReason},
};
use workload::Backend as _;

use super::answer::{Answer, with_unit_names};

/// What to do about the decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Order {
    /// A majority of the Sentinels is available: promote the unit now.
    Promote(UnitName),
    /// Write the decision to the databag. The unit applies it.
    Write(Bootstrap),
    /// The decision is in the databag already.
    Written(Bootstrap),
}

/// The result of the action.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Outcome<'a> {
    /// Unit whose data the application uses.
    unit: &'a UnitName,
    /// `promoted`, `decided` or `refused`.
    result: &'static str,
    /// What happens next, or why the decision was refused.
    text: String,
}

/// Checks an order and returns what to do about it. `empty` orders a start without data.
///
/// # Errors
///
/// Why the order is refused, as a text for people.
pub fn decide(seen: &Observation, unit: &UnitName, empty: bool) -> Result<Order, String> {
    if !seen.leader {
        let application = seen
            .me
            .as_str()
            .split_once('/')
            .map_or("valkey", |(application, _)| application);
        return Err(format!(
            "only the leader can record the decision: juju run {application}/leader confirm-data-source unit={unit}"
        ));
    }
    let Some(known) = seen.units.get(unit) else {
        return Err(format!("{unit} is not a unit of this application"));
    };
    if known.dying {
        return Err(format!("{unit} is being removed"));
    }
    let foreign = known.data.foreign.as_ref();
    if let Some(found) = foreign
        && let Some(other) = other_unit_with_data(seen, unit)
    {
        return Err(format!(
            "its storage holds {found}, but {other} has data of this application, which must not be discarded: remove {unit} and deploy another application with that storage (`juju deploy --attach-storage`)"
        ));
    }
    if foreign.is_some()
        && let Some(copy) = seen.copy_elsewhere(&seen.app_wanted, unit)
    {
        return Err(format!("its storage holds other data, and {}", copy.away()));
    }
    if let Some(serving) = seen.serving().first() {
        return Err(format!(
            "{serving} accepts writes, so no decision is needed"
        ));
    }
    let silent = seen.units.keys().filter(|unit| seen.server(unit).is_none());
    for silent in silent {
        if let Some(follower) = seen.follower_of(silent) {
            return Err(format!(
                "{follower} is still connected to {silent}, which is therefore active although it does not answer the charm"
            ));
        }
    }
    if seen.failing_over() {
        return Err("a failover is in progress; try again when it has finished".to_owned());
    }
    let Some(current) = &seen.app_wanted.bootstrap else {
        return Err("the application has no data yet, so no decision is needed".to_owned());
    };
    if foreign.is_none() || empty {
        check_data(seen, unit, empty)?;
    }
    if let Some(server) = seen.server(unit) {
        if let Some(progress) = server.loading {
            return Err(format!(
                "{unit} is loading its data ({progress}); try again when it has finished"
            ));
        }
        if matches!(
            server.role,
            Role::Replica {
                syncing: Some(_),
                ..
            }
        ) {
            return Err(format!(
                "{unit} is still copying the data, so its data is incomplete"
            ));
        }
        // Only a start loads files that were skipped.
        if !server.skipped_files && matches!(seen.consensus(), Consensus::Agreed { .. }) {
            return Ok(Order::Promote(unit.clone()));
        }
    }
    if current.reason == BootstrapReason::Override && !current.done && current.unit == *unit {
        return Ok(Order::Written(current.clone()));
    }
    Ok(Order::Write(Bootstrap {
        unit: unit.clone(),
        generation: current.generation.saturating_add(1),
        reason: BootstrapReason::Override,
        done: false,
    }))
}

/// Returns a unit other than `unit` that has data of this application.
fn other_unit_with_data<'a>(seen: &'a Observation, unit: &UnitName) -> Option<&'a UnitName> {
    let has = |name: &&UnitName| {
        let serves = seen
            .server(name)
            .is_some_and(|server| server.role == Role::Primary);
        serves || seen.units[*name].data.position.is_some()
    };
    seen.units.keys().filter(|name| *name != unit).find(has)
}

/// Checks that `unit` has data, or that `empty` is set and no unit has any.
fn check_data(seen: &Observation, unit: &UnitName, empty: bool) -> Result<(), String> {
    if seen.lacks_data(unit)
        && seen
            .server(unit)
            .is_some_and(|server| !server.skipped_files)
    {
        let has_some = |other: &&UnitName| {
            seen.server(other)
                .is_some_and(|it| it.keys > 0 || it.skipped_files || it.loading.is_some())
        };
        return match seen.units.keys().find(has_some) {
            Some(other) => Err(format!("{unit} has no data, but {other} has")),
            None if empty => Ok(()),
            None => Err(format!(
                "{unit} has no data; only if that of all other units is lost, add `empty=true` to start with an empty database"
            )),
        };
    }
    let holds = |name: &UnitName| {
        let known = seen.units.get(name);
        seen.server(name).is_some_and(|server| server.keys > 0)
            || known.is_some_and(|known| known.data.position.is_some())
    };
    let foreign = seen
        .units
        .get(unit)
        .is_some_and(|known| known.data.foreign.is_some());
    if holds(unit) || foreign {
        return if empty {
            Err(format!("{unit} has data; omit `empty` to use it"))
        } else {
            Ok(())
        };
    }
    if let Some(other) = seen.units.keys().find(|other| holds(other)) {
        return Err(format!("{unit} has no known data, but {other} has"));
    }
    match seen.copy_away(&seen.app_wanted) {
        None => Err("the application has no data yet, so no decision is needed".to_owned()),
        Some(_) if empty => Ok(()),
        Some(copy) => Err(format!(
            "{unit} has no data, and the newest data is on the storage of {}{}: add a unit with that storage; only if the storage is lost, add `empty=true` to start with an empty database",
            copy.unit,
            copy.storage
                .as_ref()
                .map_or_else(String::new, |id| format!(", {id}"))
        )),
    }
}

/// Runs the action.
///
/// # Errors
///
/// When a hook tool fails.
pub async fn run(ctx: &mut Context, unit: &UnitName, empty: bool) -> anyhow::Result<Answer> {
    let seen = observe::observe(ctx, Intent::Observe).await;
    let order = match decide(&seen, unit, empty) {
        Ok(order) => order,
        Err(why) => return refusal(unit, why),
    };
    let decision = if empty {
        format!("{unit} starts with an empty database")
    } else {
        format!("the application uses the data of {unit}")
    };
    let line = format!(
        "Action confirm-data-source: {decision}; data that only missing units have is discarded"
    );
    ctx.tools.juju_log(LogLevel::Warning, &line).await?;
    let (result, text) = match order {
        Order::Promote(to) => {
            let step = Step::Promote { to };
            if let Err(error) = apply::step(ctx, &seen, &step).await {
                return refusal(unit, with_unit_names(&seen, &format!("{error:#}")));
            }
            ("promoted", format!("{unit} is now the primary"))
        }
        Order::Write(bootstrap) => {
            apply::step(ctx, &seen, &Step::NameBootstrapUnit(bootstrap)).await?;
            ("decided", next_steps(&seen, unit))
        }
        Order::Written(_) => ("decided", next_steps(&seen, unit)),
    };
    peers::flush(ctx).await?;
    if *unit == seen.me {
        schedule_hook(ctx, &seen).await?;
    }
    let document = Outcome {
        unit,
        result,
        text: text.clone(),
    };
    Answer::new(format!("{text}\n"), &document)
}

/// Makes the watcher run a hook after this action. Juju does not notify a unit of its own changes.
async fn schedule_hook(ctx: &mut Context, seen: &Observation) -> anyhow::Result<()> {
    if let Some(workload) = &ctx.workload {
        let now = unix_now().to_string();
        let path = workload.layout().wake();
        workload.write(&path, now.as_bytes(), 0o600).await?;
    }
    if seen.local.watch == Process::Stopped {
        apply::step(ctx, seen, &Step::StartWatch).await?;
    }
    Ok(())
}

/// Describes what happens next, and what the user may have to do.
fn next_steps(seen: &Observation, unit: &UnitName) -> String {
    let there = seen.server(unit).is_some() || seen.sentinel(unit).is_some();
    let mut text = if there {
        format!("decided: {unit} becomes the primary within seconds")
    } else {
        format!(
            "decided: {unit} starts as the primary: within seconds if its machine is up, otherwise when it is back"
        )
    };
    let members = seen.members();
    let fence = planner::numbers::min_replicas_to_write(members.len());
    if fence > 0 {
        use std::fmt::Write as _;
        // Writing to a `String` cannot fail.
        let _ = write!(
            text,
            "; it accepts writes when {fence} of the other {} units are in sync with it: remove units that will not come back with `juju remove-unit --force`",
            members.len().saturating_sub(1)
        );
    }
    text
}

fn refusal(unit: &UnitName, why: String) -> anyhow::Result<Answer> {
    let failure = format!("cannot use the data of {unit}: {why}");
    let document = Outcome {
        unit,
        result: "refused",
        text: why,
    };
    Ok(Answer::new(String::new(), &document)?.failed(failure))
}

#[cfg(test)]
mod tests {
    use super::*;
    use planner::fixture::seen;

    #[test]
    #[allow(clippy::too_many_lines, reason = "a table")]
    fn a_decision_is_accepted_only_if_it_is_needed() {
        for (case, unit, expected) in [
            (
                "me=0 0:P 1:R 2:R",
                "valkey/1",
                "no: only the leader can record the decision: juju run valkey/leader confirm-data-source unit=valkey/1",
            ),
            (
                "me=0 leader 0:P 1:R 2:R",
                "valkey/9",
                "no: valkey/9 is not a unit of this application",
            ),
            (
                "me=0 leader 0:P 1:R 2:R",
                "valkey/1",
                "no: valkey/0 accepts writes, so no decision is needed",
            ),
            (
                "me=2 leader 0:X 1:X 2:Rs names=0",
                "valkey/2",
                "write: valkey/2 generation 2",
            ),
            (
                "me=2 leader 0:X 1:Xd 2:Rs names=0",
                "valkey/1",
                "no: valkey/1 is being removed",
            ),
            (
                "me=2 leader 0:X 1:R 2:R names=0",
                "valkey/1",
                "promote valkey/1",
            ),
            (
                "me=2 leader 0:X 1:Roe 2:Ro names=0",
                "valkey/1",
                "no: valkey/1 has no data, but valkey/2 has",
            ),
            (
                "me=2 leader 0:X 1:Roe 2:Rs names=0",
                "valkey/1",
                "no: valkey/1 has no data; only if that of all other units is lost, add `empty=true` to start with an empty database",
            ),
            (
                "me=2 leader 0:X 1:Rok 2:Rs names=0",
                "valkey/1",
                "write: valkey/1 generation 2",
            ),
            // There are too few Sentinels for a promotion, so the unit itself applies the decision.
            (
                "me=2 leader 0:X 1:X 2:R names=0",
                "valkey/2",
                "write: valkey/2 generation 2",
            ),
            (
                "me=2 leader 0:X 1:N 2:Rs names=0",
                "valkey/1",
                "no: valkey/1 has no known data, but valkey/0 has",
            ),
            (
                "me=1 leader away=0 1:N 2:N",
                "valkey/2",
                "no: valkey/2 has no data, and the newest data is on the storage of valkey/0, data/0: add a unit with that storage; only if the storage is lost, add `empty=true` to start with an empty database",
            ),
            (
                "me=1 leader away=0 1:N 2:N",
                "valkey/2 empty",
                "write: valkey/2 generation 2",
            ),
            (
                "me=1 leader away=0 1:N 2:Rs",
                "valkey/2 empty",
                "no: valkey/2 has data; omit `empty` to use it",
            ),
            (
                "me=1 leader chosen=0 1:N 2:Rs",
                "valkey/1",
                "no: valkey/1 has no known data, but valkey/2 has",
            ),
            (
                "me=0 leader bootstrap=0 0:N 1:N",
                "valkey/0 foreign",
                "write: valkey/0 generation 2",
            ),
            (
                "me=0 leader 0:P 1:N",
                "valkey/1 foreign",
                "no: its storage holds data of another deployment, but valkey/0 has data of this application, which must not be discarded: remove valkey/1 and deploy another application with that storage (`juju deploy --attach-storage`)",
            ),
            (
                "me=0 leader bootstrap=0 0:N 1:N",
                "valkey/0",
                "no: the application has no data yet, so no decision is needed",
            ),
        ] {
            let mut observation = seen(case);
            // The unit's storage holds data of another deployment.
            let unit = unit
                .strip_suffix(" foreign")
                .inspect(|unit| {
                    let known = observation.units.get_mut(&UnitName::new(*unit));
                    let data = &mut known.expect("a unit").data;
                    data.foreign = Some("data of another deployment".to_owned());
                })
                .unwrap_or(unit);
            let (unit, empty) = unit
                .strip_suffix(" empty")
                .map_or((unit, false), |it| (it, true));
            let text = match decide(&observation, &UnitName::new(unit), empty) {
                Ok(Order::Promote(unit)) => format!("promote {unit}"),
                Ok(Order::Write(bootstrap)) => {
                    format!(
                        "write: {} generation {}",
                        bootstrap.unit, bootstrap.generation
                    )
                }
                Ok(Order::Written(_)) => "written".to_owned(),
                Err(why) => format!("no: {why}"),
            };
            assert_eq!(text, expected, "{case} {unit}");
        }
    }

    #[test]
    fn a_decision_is_refused_while_a_replica_is_connected_to_the_silent_primary() {
        let mut observation = seen("me=2 leader 0:X 1:R 2:R names=0");
        let silent = observation.host_of(&UnitName::new("valkey/0"));
        let silent = silent.expect("an address").to_owned();
        let follower = UnitName::new("valkey/1");
        planner::fixture::server_of(&mut observation, &follower).role = Role::Replica {
            of: silent,
            link_up: true,
            syncing: None,
        };
        for unit in ["valkey/1", "valkey/2"] {
            let why = decide(&observation, &UnitName::new(unit), false).unwrap_err();
            let expected = "valkey/1 is still connected to valkey/0, which is therefore active";
            assert!(why.starts_with(expected), "{why}");
        }
    }
}
