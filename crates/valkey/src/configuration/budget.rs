//! Divides the memory of a unit. Equal units reach a limit together, so no part may be able to use up the whole.

use super::{MemoryLimit, Options};
use crate::limits::{
    CLIENTS_MEMORY_MIN_BYTES, REPL_BACKLOG_DEFAULT_MAX_BYTES, REPL_BACKLOG_DEFAULT_MIN_BYTES,
    REPL_BACKLOG_MIN_BYTES, SENTINEL_CLIENTS_MEMORY_BYTES,
};

/// Memory for Sentinel and for the code of both processes. Each has about 12 MiB resident when it is idle.
const PROGRAMS_BYTES: u64 = 32 * 1024 * 1024;

/// The parts of a unit's memory, in bytes. What they leave is for a fork, and for the allocator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// What all parts together may use; `None` if the unit's memory is unknown.
    pub whole: Option<u64>,
    /// What the data gets if the option is empty; 0 if the unit's memory is unknown.
    pub share: u64,
    /// The limit of the data, which includes the backlog; 0 for none.
    pub data: u64,
    /// The backlog for partial resynchronisations.
    pub backlog: u64,
    /// The writes that replicas have not received yet. They share one buffer with the backlog.
    pub replicas: u64,
    /// The buffers of the server's clients. The allocator can make them cost 2.4 times as much.
    pub clients: u64,
    /// The buffers of Sentinel's clients.
    pub sentinel_clients: u64,
}

impl Budget {
    /// Divides `total_bytes`, the memory of the unit if that is known.
    #[must_use]
    pub fn of(total_bytes: Option<u64>, options: &Options) -> Self {
        let whole = total_bytes.map(|total| total - PROGRAMS_BYTES.min(total / 2));
        // In whole MiB, because a machine reports a little more or less memory with each boot.
        let share = whole.map_or(0, |whole| (whole / 5 * 3) >> 20 << 20);
        let data = match options.max_memory {
            MemoryLimit::Auto => share,
            MemoryLimit::Chosen(bytes) => bytes,
            asked => asked.bytes(total_bytes).min(whole.unwrap_or(u64::MAX)),
        };
        let expected = if data > 0 { data } else { share };
        let of_data = |part: u64| match expected {
            0 => u64::MAX,
            _ => (expected / part).max(REPL_BACKLOG_MIN_BYTES),
        };
        // A limit that leaves next to nothing must not keep clients and replicas from working.
        let of_rest = |part: u64| {
            whole.map_or(u64::MAX, |whole| {
                whole.saturating_sub(expected).max(whole / 4) / part
            })
        };
        let backlog = match options.backlog_bytes {
            // It counts towards the limit, so it would evict the keys or stop the writes.
            Some(asked) => asked.min(of_data(2)),
            // About one minute of writes at 1 to 17 MB/s.
            None => (expected / 32)
                .clamp(
                    REPL_BACKLOG_DEFAULT_MIN_BYTES,
                    REPL_BACKLOG_DEFAULT_MAX_BYTES,
                )
                .min(of_data(20)),
        };
        Self {
            whole,
            share,
            data,
            backlog,
            replicas: super::replica_buffer_bytes(backlog)
                .min(of_rest(4))
                .max(backlog),
            clients: (expected / 4).max(CLIENTS_MEMORY_MIN_BYTES).min(of_rest(8)),
            sentinel_clients: SENTINEL_CLIENTS_MEMORY_BYTES
                .min(whole.map_or(u64::MAX, |it| it / 64)),
        }
    }

    /// Returns the options that ask for more than they get, each with the bytes that it gets.
    #[must_use]
    pub fn cut_options(&self, options: &Options) -> Vec<(&'static str, u64)> {
        let data = matches!(options.max_memory, MemoryLimit::Bytes(asked) if asked > self.data);
        let backlog = options.backlog_bytes > Some(self.backlog);
        [
            data.then_some(("maxmemory", self.data)),
            backlog.then_some(("repl-backlog-size", self.backlog)),
        ]
        .into_iter()
        .flatten()
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(total: Option<u64>, max_memory: MemoryLimit, backlog_bytes: Option<u64>) -> Budget {
        let options = Options {
            max_memory,
            backlog_bytes,
            ..Options::default()
        };
        Budget::of(total, &options)
    }

    #[test]
    fn no_part_exceeds_the_whole_at_any_size() {
        for total in (26..=40).flat_map(|bits| [1_u64 << bits, 3 << (bits - 1)]) {
            let chosen = budget(Some(total), MemoryLimit::Auto, None);
            let buffers = chosen.replicas + (chosen.clients + chosen.sentinel_clients) * 12 / 5;
            let for_fork = chosen.whole.unwrap() - chosen.data - buffers;
            assert!(for_fork >= chosen.data / 5, "{chosen:?}");
            assert!(
                chosen.data >= total / 4 && chosen.backlog <= chosen.data / 16,
                "{chosen:?}"
            );
            for limit in [
                MemoryLimit::Auto,
                MemoryLimit::None,
                MemoryLimit::Percent(1),
                MemoryLimit::Percent(95),
                MemoryLimit::Bytes(16 << 20),
                MemoryLimit::Bytes(1 << 50),
            ] {
                for backlog in [None, Some(1 << 20), Some(1 << 50)] {
                    let found = budget(Some(total), limit, backlog);
                    let others = [
                        found.backlog,
                        found.replicas,
                        found.clients,
                        found.sentinel_clients,
                    ];
                    assert!(found.data < total, "{found:?}");
                    assert!(
                        others.iter().all(|it| (1..=total / 2).contains(it)),
                        "{found:?}"
                    );
                    assert_eq!(found.data == 0, limit == MemoryLimit::None, "{found:?}");
                }
            }
        }
    }

    #[test]
    fn the_parts_depend_on_memory_and_options() {
        // In MiB: data, backlog, replicas, clients.
        for (total, limit, backlog, expected) in [
            (None, MemoryLimit::Auto, None, [0, 64, 512, 128]),
            (Some(256), MemoryLimit::Auto, None, [134, 6, 22, 11]),
            (Some(8192), MemoryLimit::Auto, None, [4896, 153, 612, 408]),
            (Some(8192), MemoryLimit::None, None, [0, 153, 612, 408]),
            (
                Some(8192),
                MemoryLimit::Bytes(40 << 20),
                None,
                [40, 2, 512, 128],
            ),
            (
                Some(8192),
                MemoryLimit::Bytes(40 << 20),
                Some(5),
                [40, 5, 512, 128],
            ),
            (
                Some(8192),
                MemoryLimit::Bytes(40 << 20),
                Some(64),
                [40, 20, 512, 128],
            ),
            (
                Some(256),
                MemoryLimit::Bytes(1 << 30),
                None,
                [224, 11, 14, 7],
            ),
            (
                None,
                MemoryLimit::Bytes(4 << 30),
                None,
                [4096, 128, 512, 1024],
            ),
        ] {
            let found = budget(
                total.map(|it: u64| it << 20),
                limit,
                backlog.map(|it: u64| it << 20),
            );
            let parts = [found.data, found.backlog, found.replicas, found.clients];
            assert_eq!(
                parts.map(|it| it >> 20),
                expected,
                "{total:?} {limit:?} {backlog:?}"
            );
        }
    }
}
