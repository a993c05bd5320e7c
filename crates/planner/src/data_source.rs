//! Whether a person may choose the data of a unit after an outage, with the action `confirm-data-source`.

use crate::{
    Observation, UnitName,
    facts::Consensus,
    observation::Role,
    peer_data::{Bootstrap, BootstrapReason},
};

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

/// Checks an order and returns what to do about it. `empty` orders a start without data.
///
/// # Errors
///
/// Why the order is refused, as a text for people.
pub fn decide(seen: &Observation, unit: &UnitName, empty: bool) -> Result<Order, String> {
    if !seen.leader {
        let application = seen.me.application();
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
        // Only a start loads files that were skipped, and only a new decision ends the era of the electors.
        if !server.skipped_files
            && !seen.is_elected()
            && matches!(seen.consensus(), Consensus::Agreed { .. })
        {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::seen;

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
        crate::fixture::server_of(&mut observation, &follower).role = Role::Replica {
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
