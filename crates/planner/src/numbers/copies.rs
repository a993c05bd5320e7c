//! Decides whether another data set fits into the primary's memory: beside the present data, or only in its place.

use serde::{Deserialize, Serialize};

/// Share of the limit that two data sets may fill. The rest is for clients, which go on writing.
pub const BESIDE_PERCENT: u64 = 95;

/// Share of the limit that a data set of another application may be expected to fill. Its size is only an estimate.
const FOREIGN_PERCENT: u64 = 105;

/// Share of the limit at which a restore in place gives up. The same keys take a little more or less on each server.
const IN_PLACE_PERCENT: u64 = 110;

/// How a data set can replace the present one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Way {
    /// It is copied while clients use the present data.
    Beside,
    /// The present data has to go first.
    InPlace,
    /// It does not fit.
    TooLarge,
}

/// The memory of a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Memory {
    /// What the server should use at most.
    pub limit_bytes: u64,
    /// What it can use at most: more than the limit if it has no `maxmemory`.
    pub ceiling_bytes: u64,
    /// What counts towards the limit now.
    pub used_bytes: u64,
    /// The part of that which holds the data.
    pub data_bytes: u64,
    /// By how much the replication backlog can still grow.
    pub backlog_growth_bytes: u64,
}

fn share(bytes: u64, percent: u64) -> u64 {
    u64::try_from(u128::from(bytes) * u128::from(percent) / 100).unwrap_or(u64::MAX)
}

impl Memory {
    /// Returns what the server needs for itself once its backlog is full.
    fn overhead_bytes(&self) -> u64 {
        self.used_bytes
            .saturating_sub(self.data_bytes)
            .saturating_add(self.backlog_growth_bytes)
    }

    /// Estimates the memory for the data of a snapshot.
    ///
    /// A snapshot notes all that its server `used`, with the backlog. If the `overhead` in that is unknown, it is taken to
    /// be the same as here. The data then takes at least its `plain` size, without compression.
    #[must_use]
    pub fn data_of(&self, used: Option<u64>, overhead: Option<u64>, plain: u64) -> u64 {
        match (used, overhead) {
            (Some(used), Some(overhead)) => used.saturating_sub(overhead),
            (Some(used), None) => used.saturating_sub(self.overhead_bytes()).max(plain),
            (None, _) => plain,
        }
    }

    /// Returns the used memory at which a copy beside the present data gives up.
    #[must_use]
    pub fn beside_limit_bytes(&self) -> u64 {
        share(self.limit_bytes, BESIDE_PERCENT)
    }

    /// Returns the used memory at which a restore of `data_bytes` in place gives up.
    #[must_use]
    pub fn in_place_limit_bytes(&self, data_bytes: u64) -> u64 {
        share(self.limit_bytes.max(data_bytes), IN_PLACE_PERCENT)
            .saturating_add(self.overhead_bytes())
    }

    /// Returns the memory that is available for a copy of `data_bytes` beside the present data.
    #[must_use]
    pub fn room_beside_bytes(&self, data_bytes: u64) -> u64 {
        // The commands that make the copy fill the backlog. Those for tiny keys are larger than the keys.
        let growth = self.backlog_growth_bytes.min(data_bytes.saturating_mul(2));
        self.beside_limit_bytes()
            .saturating_sub(self.used_bytes)
            .saturating_sub(growth)
    }

    /// Returns the memory that is available for data in place of the present data. Data that `is_own` has been in these
    /// servers, however little room it left them.
    #[must_use]
    pub fn room_in_place_bytes(&self, is_own: bool) -> u64 {
        let usual = share(self.limit_bytes, FOREIGN_PERCENT).saturating_sub(self.overhead_bytes());
        usual.max(if is_own { self.ceiling_bytes } else { 0 })
    }

    /// Returns the memory that is available for a live import. Nothing may be evicted at its end.
    #[must_use]
    pub fn room_to_follow_bytes(&self, data_bytes: u64) -> u64 {
        let emptied = Self {
            used_bytes: self.used_bytes.saturating_sub(self.data_bytes),
            data_bytes: 0,
            ..*self
        };
        emptied.room_beside_bytes(data_bytes)
    }

    /// Decides how `data_bytes` can replace the present data.
    #[must_use]
    pub fn way(&self, data_bytes: u64, is_own: bool) -> Way {
        if data_bytes <= self.room_beside_bytes(data_bytes) {
            Way::Beside
        } else if data_bytes <= self.room_in_place_bytes(is_own) {
            Way::InPlace
        } else {
            Way::TooLarge
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Way::*, *};

    /// A server with a limit of 100, that needs 2 for itself and has a backlog of 25.
    fn memory(data: u64, backlog: u64, unit: u64) -> Memory {
        Memory {
            limit_bytes: 100 * unit,
            ceiling_bytes: 100 * unit,
            used_bytes: (2 + data + backlog) * unit,
            data_bytes: data * unit,
            backlog_growth_bytes: (25 - backlog) * unit,
        }
    }

    #[test]
    fn the_backlog_counts_once_whether_it_is_full_or_not() {
        for (present, backlog, data, is_own, expected) in [
            (25, 25, 25, true, Beside),
            (0, 25, 60, true, Beside),
            (0, 0, 68, false, Beside),
            (0, 0, 69, false, InPlace),
            (0, 25, 69, false, InPlace),
            (60, 25, 60, true, InPlace),
            // A small copy does not fill the backlog.
            (80, 0, 4, true, Beside),
            (80, 0, 5, true, InPlace),
            (0, 0, 79, false, TooLarge),
            (90, 0, 90, true, InPlace),
            (98, 0, 98, true, InPlace),
            (0, 0, 101, true, TooLarge),
        ] {
            for unit in [640_000, 10_000_000_000] {
                assert_eq!(
                    memory(present, backlog, unit).way(data * unit, is_own),
                    expected,
                    "{present} {backlog} {data} {is_own}"
                );
            }
        }
    }

    #[test]
    fn a_server_without_a_limit_takes_back_all_that_it_had() {
        let memory = Memory {
            ceiling_bytes: 133,
            ..memory(0, 25, 1)
        };
        assert_eq!(memory.way(120, true), InPlace);
        assert!(memory.in_place_limit_bytes(120) > 120 + 27);
        let unknown = Memory {
            limit_bytes: u64::MAX,
            ..memory
        };
        assert_eq!(unknown.way(1 << 60, false), Beside);
    }

    #[test]
    fn the_data_of_a_snapshot_is_what_its_server_used_less_the_overhead() {
        for (used, overhead, plain, expected) in [
            (Some(70), Some(10), 5, 60),
            (Some(70), None, 5, 43),
            (Some(20), None, 5, 5),
            (None, Some(10), 5, 5),
        ] {
            let found = memory(9, 4, 1).data_of(used, overhead, plain);
            assert_eq!(found, expected, "{used:?} {overhead:?}");
        }
    }
}
