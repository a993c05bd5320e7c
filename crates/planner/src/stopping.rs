//! The stop of a server: what it saves, and which file is discarded.

/// A server that is about to be stopped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "facts that are independent of each other"
)]
pub struct Running {
    /// Whether it skipped its files and does not have the primary's data yet.
    pub awaits_first_copy: bool,
    /// Whether it is loading data.
    pub loading: bool,
    /// Whether it writes an append-only file.
    pub logs: bool,
    /// Whether it is rewriting that file.
    pub rewrites: bool,
    /// Whether its unit leaves, and other units have the same data.
    pub replicated: bool,
    /// Whether it has more databases than the option says, and those are empty.
    pub has_surplus_databases: bool,
}

/// What happens to the append-only file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Log {
    /// It stays as it is.
    Keep,
    /// It is rewritten first, because its old commands may name databases that the next server lacks.
    Rewrite,
    /// It is switched off first, and deleted once the snapshot is saved. After a full sync, the server would refuse to
    /// exit until it has written all data twice.
    Abandon,
    /// It is deleted once the snapshot is saved. It is outdated, and a primary would prefer it to the snapshot.
    Discard,
}

/// How a server stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// It leaves its files as they are. An empty snapshot would take their place.
    WithoutSaving,
    /// It saves a snapshot.
    Save(Log),
}

/// Decides how a server stops.
#[must_use]
pub const fn how(server: Running) -> Stop {
    if server.awaits_first_copy {
        return Stop::WithoutSaving;
    }
    Stop::Save(if server.replicated && server.rewrites {
        Log::Abandon
    } else if server.loading {
        Log::Keep
    } else if !server.logs {
        Log::Discard
    } else if server.has_surplus_databases && !server.replicated {
        Log::Rewrite
    } else {
        Log::Keep
    })
}

/// Returns whether the append-only file of a running server is deleted. If the option asks for it again and the server
/// crashes before it has rewritten it, it would be loaded instead of a snapshot that is months younger.
#[must_use]
pub const fn discards_unused_log(wants_log: bool, logs: bool, snapshot_is_newer: bool) -> bool {
    !wants_log && !logs && snapshot_is_newer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_discarded_only_for_a_newer_one() {
        for (facts, expected) in [
            ("logs", Stop::Save(Log::Keep)),
            ("", Stop::Save(Log::Discard)),
            ("loading", Stop::Save(Log::Keep)),
            ("first-copy", Stop::WithoutSaving),
            ("first-copy replicated loading", Stop::WithoutSaving),
            ("logs rewrites", Stop::Save(Log::Keep)),
            ("logs rewrites replicated", Stop::Save(Log::Abandon)),
            ("logs surplus", Stop::Save(Log::Rewrite)),
            ("logs surplus replicated", Stop::Save(Log::Keep)),
            ("surplus", Stop::Save(Log::Discard)),
        ] {
            let server = Running {
                awaits_first_copy: facts.contains("first-copy"),
                loading: facts.contains("loading"),
                logs: facts.contains("logs"),
                rewrites: facts.contains("rewrites"),
                replicated: facts.contains("replicated"),
                has_surplus_databases: facts.contains("surplus"),
            };
            assert_eq!(how(server), expected, "{facts}");
        }
        assert!(discards_unused_log(false, false, true));
        for (wants_log, logs, newer) in [
            (true, false, true),
            (false, true, true),
            (false, false, false),
        ] {
            assert!(!discards_unused_log(wants_log, logs, newer));
        }
    }
}
