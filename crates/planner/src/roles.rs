//! Who gets the clients. Hooks and watchers know different things, and both decide with [`clients`].

use std::collections::BTreeMap;

use crate::{
    Observation, UnitName,
    facts::Consensus,
    observation::{Process, Role, Server},
};

/// What is known about a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// It acts as a primary.
    Primary,
    /// It is a replica with a whole data set.
    Replica,
    /// It is stopped or lost, or it loads or copies its data.
    Unusable,
    /// It does not answer this unit, but may answer others.
    Unknown,
}

/// The clients that a server gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clients {
    /// Those that write.
    Writers,
    /// Those that only read.
    Readers,
    /// None.
    Nobody,
}

/// Decides which clients a server gets; `None` leaves them as they are.
///
/// `is_named` says whether the Sentinels name this server or another one as the primary, if that is certain.
#[must_use]
pub const fn clients(state: State, is_named: Option<bool>) -> Option<Clients> {
    match (state, is_named) {
        (State::Primary, Some(true)) => Some(Clients::Writers),
        // Sentinel may name a server that is not promoted yet.
        (State::Replica, _) => Some(Clients::Readers),
        (State::Primary, Some(false)) | (State::Unusable, _) => Some(Clients::Nobody),
        (State::Primary, None) | (State::Unknown, _) => None,
    }
}

/// Returns the primary if it is certain enough to direct all clients to it.
///
/// With three or more units, a majority of the Sentinels has to agree on it. A primary that is cut off from them may have
/// been replaced.
#[must_use]
pub fn certain_primary(seen: &Observation) -> Option<UnitName> {
    let agreed = matches!(seen.consensus(), Consensus::Agreed { .. });
    seen.primary()
        .filter(|_| agreed || seen.claimed_members() <= 2)
}

/// Returns whether clients may read from a server.
#[must_use]
pub const fn is_readable(server: &Server) -> bool {
    server.loading.is_none()
        && !matches!(
            server.role,
            Role::Replica {
                syncing: Some(_),
                ..
            }
        )
}

/// Returns whether this unit decides for all units, and not only for itself and the primary.
#[must_use]
pub fn speaks_for_all(seen: &Observation) -> bool {
    seen.leader || certain_primary(seen).as_ref() == Some(&seen.me)
}

/// Returns the clients of each unit, as far as this observation determines them.
#[must_use]
pub fn of_units(seen: &Observation) -> BTreeMap<UnitName, Clients> {
    let primary = certain_primary(seen);
    let for_all = primary.is_some() && speaks_for_all(seen);
    let decided = seen.units.keys().filter_map(|unit| {
        let is_named = primary.as_ref().map(|primary| primary == unit);
        if !for_all && *unit != seen.me && is_named != Some(true) {
            return None;
        }
        Some((
            unit.clone(),
            clients(state(seen, unit, primary.as_ref()), is_named)?,
        ))
    });
    decided.collect()
}

fn state(seen: &Observation, unit: &UnitName, primary: Option<&UnitName>) -> State {
    let is_lost = || {
        let replicas = &seen.server(primary?)?.replicas;
        let host = seen.host_of(unit)?;
        Some(!replicas.iter().any(|it| it.host == host && it.online))
    };
    match seen.server(unit) {
        Some(server) if !is_readable(server) => State::Unusable,
        Some(server) if server.role == Role::Primary => State::Primary,
        Some(_) => State::Replica,
        None if *unit == seen.me && seen.local.server == Process::Stopped => State::Unusable,
        // The primary cannot reach it either.
        None if *unit != seen.me && is_lost() == Some(true) => State::Unusable,
        None => State::Unknown,
    }
}
