//! The recorded position of the local data, which is kept next to the data and published for the other units.

use super::Consensus;
use crate::{
    observation::{Observation, Role},
    peer_data::{Identity, Position},
};

/// Returns the position that the watcher of the unit at `address` records for its server.
///
/// `named` is the primary that the local Sentinel reports, with its epoch; `known` is the previous record. Returns
/// `None` if the previous record is better: while the server loads, and for a replica without its primary, whose offset
/// restarts at 0 with each start.
#[must_use]
pub fn watched(
    server: &Watched<'_>,
    address: &str,
    named: Option<(&str, u64)>,
    known: Option<&Position>,
    now: u64,
) -> Option<Position> {
    if server.loading || server.cut_off {
        return None;
    }
    let epoch = match named {
        // A stale primary that is not a replica yet: its data belongs to the previous configuration.
        Some((host, _)) if server.primary && host != address => known
            .filter(|known| known.primary)
            .map_or(0, |known| known.epoch),
        Some((_, epoch)) => epoch.max(epoch_of_same(known, server.history)),
        None => epoch_of_same(known, server.history),
    };
    Some(Position {
        history: server.history.to_owned(),
        offset: server.offset,
        epoch,
        primary: server.primary,
        clean: false,
        outdated: None,
        recorded_at: now,
    })
}

/// Returns the recorded epoch if the history is the same. Without a Sentinel, or with one that was reset and reports a
/// lower epoch, the data is still as new as it was.
fn epoch_of_same(known: Option<&Position>, history: &str) -> u64 {
    known
        .filter(|known| known.history == history)
        .map_or(0, |known| known.epoch)
}

/// The local server as the watcher sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watched<'a> {
    /// Replication id.
    pub history: &'a str,
    /// Replication offset in bytes.
    pub offset: u64,
    /// Whether it is a primary.
    pub primary: bool,
    /// Whether it is a replica whose link is down.
    pub cut_off: bool,
    /// Whether it is loading its data from disk.
    pub loading: bool,
}

impl Identity {
    /// Replaces the position with the watcher's record if that is newer.
    pub fn take_later(&mut self, recorded: Position) {
        let later = |known: &Position| known.recorded_at < recorded.recorded_at;
        if self.position.as_ref().is_none_or(later) {
            self.position = Some(recorded);
        }
    }

    /// Records that the server ended while it wrote its log again, unless a clean shutdown has saved the data. `logged`
    /// is the last position at which the log was complete; without one, the files may hold nothing.
    pub fn fall_back_to(&mut self, logged: Option<Position>) {
        let unsaved = self.position.as_mut().filter(|position| !position.clean);
        if let Some(position) = unsaved.filter(|position| position.outdated.is_none()) {
            let nothing = || Position {
                offset: 0,
                epoch: 0,
                primary: false,
                recorded_at: 0,
                ..position.clone()
            };
            position.outdated = Some(Box::new(logged.unwrap_or_else(nothing)));
        }
    }
}

impl Position {
    /// Returns the position that a server has after it has loaded its files.
    #[must_use]
    pub fn of_files(&self) -> &Self {
        self.outdated.as_deref().unwrap_or(self)
    }
}

impl Observation {
    /// Returns the position that is recorded next to the local data.
    #[must_use]
    pub fn recorded(&self) -> Option<&Position> {
        self.local.identity.as_ref()?.position.as_ref()
    }

    /// Returns the position of this unit's data, recorded at `now` (seconds since 1970); `None` if its server does not
    /// answer.
    #[must_use]
    pub fn position_to_record(&self, clean: bool, now: u64) -> Option<Position> {
        let server = self.server(&self.me)?;
        let known = self.recorded();
        // The offset of a replica without its primary restarts at 0 with each start; the previous record is still
        // valid.
        let cut_off = matches!(server.role, Role::Replica { link_up: false, .. });
        if let Some(known) = known.filter(|_| cut_off) {
            return Some(Position {
                clean,
                ..known.clone()
            });
        }
        // The data of a stale primary belongs to the previous configuration.
        let is_stale_primary = server.role == Role::Primary
            && matches!(self.consensus(), Consensus::Agreed { host, .. } if host != self.local.address);
        let epoch = if is_stale_primary {
            known.map_or(0, |position| position.epoch)
        } else {
            self.epoch().max(epoch_of_same(known, &server.history))
        };
        Some(Position {
            history: server.history.clone(),
            offset: server.offset,
            epoch,
            primary: server.role == Role::Primary,
            clean,
            outdated: None,
            recorded_at: now,
        })
    }

    /// Returns the identity file for data at `position`; `None` before the deployment has an id.
    #[must_use]
    pub fn identity_at(&self, position: &Position) -> Option<Identity> {
        let bootstrap_generation = || {
            let bootstrap = self.app.bootstrap.as_ref();
            bootstrap.map_or(1, |bootstrap| bootstrap.generation)
        };
        let identity = self.local.identity.as_ref();
        Some(Identity {
            deployment_id: self.app.deployment_id.clone()?,
            unit: self.me.clone(),
            generation: identity.map_or_else(bootstrap_generation, |identity| identity.generation),
            position: Some(position.clone()),
        })
    }
}
