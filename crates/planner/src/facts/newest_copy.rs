//! Records which unit and storage have the newest data, even when no unit is left.
//!
//! The application's databag outlives its units, so the leader keeps this record there. Units that are added later wait
//! for that storage. They neither start empty nor with an older copy, unless a person orders it.

use super::{Consensus, compare};
use crate::{
    limits::EPOCH_MAX,
    names::UnitName,
    observation::Observation,
    peer_data::{AppData, DataCopy, Position, UnitData, UnitState},
    reason::Reason,
};

impl DataCopy {
    /// Returns the reason to wait for this copy.
    #[must_use]
    pub fn away(&self) -> Reason {
        Reason::DataAway {
            unit: self.unit.clone(),
            storage: self.storage.clone(),
        }
    }

    /// Returns whether `unit` has this copy, or one that is at least as new.
    fn is_held_by(&self, unit: &UnitData) -> bool {
        let Some(position) = &unit.position else {
            return false;
        };
        let same_storage = self.storage.is_some() && self.storage == unit.storage;
        // After a clean shutdown there are no further writes: a replica at the same offset has everything.
        let all_of_it = self.position.clean
            && position.outdated.is_none()
            && position.history == self.position.history
            && position.offset >= self.position.offset;
        same_storage || all_of_it || compare(Some(position), Some(&self.position)).is_ge()
    }
}

impl Observation {
    /// Returns the newest known copy of the data, for the leader to record.
    #[must_use]
    pub fn newest_copy(&self) -> Option<DataCopy> {
        let known = self.app_wanted.newest_copy.as_ref();
        if let Consensus::Agreed { .. } = self.consensus()
            && let Some(primary) = self.primary()
        {
            return self.copy_of_primary(&primary, known);
        }
        let copies = self.units.iter().filter_map(|(name, unit)| {
            Some(DataCopy {
                unit: name.clone(),
                storage: unit.data.storage.clone(),
                position: unit.data.position.clone()?,
            })
        });
        let rank = |one: &DataCopy, other: &DataCopy| {
            let (one, other) = (&one.position, &other.position);
            compare(Some(one), Some(other)).then_with(|| one.clean.cmp(&other.clean))
        };
        // `max_by` returns the last of equal copies, so the recorded one stays until there is a newer one.
        copies.chain(known.cloned()).max_by(rank)
    }

    /// Returns the copy of the primary that a majority reports.
    ///
    /// Its offset changes all the time, so the known record stays while the server, storage, history and epoch are the
    /// same.
    fn copy_of_primary(&self, primary: &UnitName, known: Option<&DataCopy>) -> Option<DataCopy> {
        let server = self.server(primary)?;
        let copy = DataCopy {
            unit: primary.clone(),
            storage: self.units.get(primary)?.data.storage.clone(),
            position: Position {
                history: server.history.clone(),
                offset: server.offset,
                epoch: self.epoch(),
                primary: true,
                clean: false,
                outdated: None,
                recorded_at: self.now,
            },
        };
        let same = known.filter(|known| {
            let (old, new) = (&known.position, &copy.position);
            known.unit == copy.unit
                && known.storage == copy.storage
                && old.history == new.history
                && old.epoch == new.epoch
                && old.primary
                && !old.clean
        });
        Some(same.cloned().unwrap_or(copy))
    }

    /// Returns the first configuration epoch for the Sentinels of an application that starts again; 0 if there is no
    /// known copy.
    ///
    /// It is higher than the epoch of every known copy, so that all of them count as older from then on.
    #[must_use]
    pub fn next_epoch(&self) -> u64 {
        let published = self
            .units
            .values()
            .filter_map(|unit| unit.data.position.as_ref());
        let recorded = self.app.newest_copy.iter().map(|copy| &copy.position);
        let known = published.chain(recorded).chain(self.recorded());
        let epochs = known.map(|position| position.epoch);
        let highest = epochs.filter(|epoch| *epoch <= EPOCH_MAX).max();
        highest.map_or(0, |highest| highest.max(self.epoch()).saturating_add(1))
    }

    /// Returns the newest copy of the data if no remaining unit has it, or one that is as new.
    ///
    /// No unit may become primary then without an order, neither empty nor with an older copy.
    #[must_use]
    pub fn copy_away<'a>(&self, app: &'a AppData) -> Option<&'a DataCopy> {
        let copy = app.newest_copy.as_ref()?;
        // While there are members, their servers show what they have. The record matters only without members.
        if !self.members().is_empty() || !self.serving().is_empty() || !self.keeps_data() {
            return None;
        }
        let mut staying = self.units.values().filter(|unit| !unit.dying);
        let here =
            staying.any(|unit| unit.data.state != UnitState::Left && copy.is_held_by(&unit.data));
        (!here).then_some(copy)
    }

    /// Returns the newest copy if the removal of this unit, and of all others that are being removed, leaves none that
    /// has the data.
    ///
    /// The leader can be removed before the last unit, and Juju elects no other one then. So it says already where the
    /// data will be.
    #[must_use]
    pub fn copy_left_on_storage<'a>(&self, app: &'a AppData) -> Option<&'a DataCopy> {
        if self.keeps_data() && self.units.values().all(|unit| unit.dying) {
            return app.newest_copy.as_ref();
        }
        self.copy_away(app)
    }

    /// Returns the newest copy if it is away and not on the storage of `unit`, which may have lost its identity file.
    #[must_use]
    pub fn copy_elsewhere<'a>(&self, app: &'a AppData, unit: &UnitName) -> Option<&'a DataCopy> {
        let known = self.units.get(unit);
        let storage = known.and_then(|known| known.data.storage.as_ref());
        self.copy_away(app).filter(|copy| match &copy.storage {
            Some(id) => Some(id) != storage,
            None => copy.unit != *unit,
        })
    }

    /// Returns whether the servers keep their data on disk, according to option `persistence`.
    pub(crate) fn keeps_data(&self) -> bool {
        let is = |name: &str, value: &str| {
            let found = self.settings.runtime.get(name);
            found.is_some_and(|found| found == value)
        };
        !(is("appendonly", "no") && is("save", ""))
    }

    /// Returns the reason to wait for data on storage that no unit has, if that is the case.
    #[must_use]
    pub fn data_away(&self) -> Option<Reason> {
        let bootstrap = self.app.bootstrap.as_ref()?;
        // A unit was already chosen: one that has the data, or one that a person chose.
        if !bootstrap.done && self.units.contains_key(&bootstrap.unit) {
            return None;
        }
        let copy = self.copy_away(&self.app)?;
        let unit = self.units.get(&copy.unit);
        // Without storage ids, a pod's storage is known by the pod. This one has returned, with other storage.
        let is_back = unit.is_some_and(|unit| !unit.dying && unit.data.address.is_some());
        Some(match &copy.storage {
            None if is_back => Reason::DataLeftBehind(copy.unit.clone()),
            _ => copy.away(),
        })
    }
}
