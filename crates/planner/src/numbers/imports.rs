//! Decides whether a live move has all of its source's data, and whether a new copy may replace a complete one.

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

/// Returns whether a source seems to have lost its data, so that only a person may replace the copy with what it has now.
///
/// Within one history, the source's clients have deleted what is missing. A restart begins another history, with or
/// without the data.
#[must_use]
pub const fn source_lost_data(is_same_history: bool, keys_there: u64, keys_of_copy: u64) -> bool {
    !is_same_history && keys_there.saturating_mul(2) < keys_of_copy
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_history_with_less_than_half_of_the_keys_needs_a_person() {
        for (is_same_history, there, here, expected) in [
            (false, 0, 1, true),
            (false, 49, 100, true),
            (false, 50, 100, false),
            (false, 0, 0, false),
            (true, 0, 100, false),
        ] {
            assert_eq!(
                source_lost_data(is_same_history, there, here),
                expected,
                "{there} {here}"
            );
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
