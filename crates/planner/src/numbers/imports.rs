//! Decides whether a live import has all of its source's data, and whether a new copy may replace a complete one.

use std::collections::{BTreeMap, BTreeSet};

/// What was found while the import had applied everything that the source had sent.
#[derive(Debug, Clone, Default)]
pub struct Comparison {
    /// Whether the source's clients wrote meanwhile.
    pub source_took_writes: bool,
    /// The source's number of keys in each database, before ours were counted.
    pub keys_before: BTreeMap<u64, u64>,
    /// Ours.
    pub keys_here: BTreeMap<u64, u64>,
    /// The source's, afterwards.
    pub keys_after: BTreeMap<u64, u64>,
    /// The keys of a sample whose content differs.
    pub differing: BTreeSet<String>,
}

/// Why an import cannot be completed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Objection {
    /// The source's clients still write.
    Writes,
    /// A database has another number of keys.
    Count {
        /// Its number.
        database: u64,
        /// Keys on the source.
        there: u64,
        /// Keys here.
        here: u64,
    },
    /// This key has another content.
    Content(String),
}

impl Comparison {
    /// Returns what speaks against the completion. Keys go on expiring on the source, so its counts are bounds.
    #[must_use]
    pub fn objection(&self) -> Option<Objection> {
        if self.source_took_writes {
            return Some(Objection::Writes);
        }
        let all = [&self.keys_before, &self.keys_here, &self.keys_after];
        let count = all.iter().flat_map(|it| it.keys()).find_map(|&database| {
            let [before, here, there] = all.map(|it| it.get(&database).copied().unwrap_or(0));
            (!(there..=before).contains(&here)).then_some(Objection::Count {
                database,
                there,
                here,
            })
        });
        count.or_else(|| self.differing.first().cloned().map(Objection::Content))
    }
}

/// What is known when the copy of a live import cannot go on from its position.
#[derive(Debug, Clone, Copy)]
pub struct Break {
    /// Whether the source still has the history of the copy. A restart begins another one, with or without all writes.
    pub is_same_history: bool,
    /// The source's number of keys.
    pub keys_there: u64,
    /// That of the copy.
    pub keys_of_copy: u64,
    /// Whether an earlier copy is preserved because of a restart, and may be the only one with some writes.
    pub has_unique_copy: bool,
}

/// Why only a person may replace the copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doubt {
    /// The source has less than half of the keys.
    LostData,
    /// It has restarted again. Each further copy would push out an earlier one.
    RestartedAgain,
}

impl Break {
    /// Returns what speaks against a new copy. Within one history, the source's clients have deleted what is missing.
    #[must_use]
    pub const fn doubt(self) -> Option<Doubt> {
        if self.is_same_history {
            None
        } else if self.keys_there.saturating_mul(2) < self.keys_of_copy {
            Some(Doubt::LostData)
        } else if self.has_unique_copy {
            Some(Doubt::RestartedAgain)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_that_lost_its_keys_or_restarts_again_needs_a_person() {
        for (is_same_history, keys_there, keys_of_copy, has_unique_copy, expected) in [
            (false, 0, 1, false, Some(Doubt::LostData)),
            (false, 49, 100, true, Some(Doubt::LostData)),
            (false, 50, 100, false, None),
            (false, 50, 100, true, Some(Doubt::RestartedAgain)),
            (false, 0, 0, false, None),
            (true, 0, 100, true, None),
        ] {
            let found = Break {
                is_same_history,
                keys_there,
                keys_of_copy,
                has_unique_copy,
            };
            assert_eq!(found.doubt(), expected, "{found:?}");
        }
    }

    #[test]
    fn only_expiry_on_the_source_excuses_a_difference() {
        let count = |there, here| {
            Some(Objection::Count {
                database: 3,
                there,
                here,
            })
        };
        for (counts, writes, differing, expected) in [
            ([5, 5, 5], false, None, None),
            ([5, 4, 0], false, None, None),
            ([5, 4, 5], false, None, count(5, 4)),
            ([5, 0, 5], false, None, count(5, 0)),
            ([0, 1, 0], false, None, count(0, 1)),
            ([5, 5, 5], true, None, Some(Objection::Writes)),
            (
                [5, 5, 5],
                false,
                Some("a"),
                Some(Objection::Content("a".into())),
            ),
        ] {
            let [keys_before, keys_here, keys_after] =
                counts.map(|it| (it > 0).then_some((3, it)).into_iter().collect());
            let differing = differing.map(String::from).into_iter().collect();
            let found = Comparison {
                source_took_writes: writes,
                keys_before,
                keys_here,
                keys_after,
                differing,
            };
            assert_eq!(found.objection(), expected, "{found:?}");
        }
    }
}
