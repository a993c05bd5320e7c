//! Limits the size of a value on its way through this process. On Kubernetes, the watcher and the gateway share a small
//! container with it, and the kernel would kill them all.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::limits::{
    IMPORT_MEMORY_RESERVE_BYTES, IMPORT_VALUE_BYTES_MIN, IMPORT_VALUE_COPIES, RDB_VALUE_BYTES_MAX,
};

static VALUE_BYTES_MAX: AtomicU64 = AtomicU64::new(RDB_VALUE_BYTES_MAX);

/// Makes this process refuse values that would not pass through so much memory.
pub fn limit_values_to(memory_bytes: u64) {
    VALUE_BYTES_MAX.store(largest_value(memory_bytes), Ordering::Relaxed);
}

fn largest_value(memory_bytes: u64) -> u64 {
    (memory_bytes.saturating_sub(IMPORT_MEMORY_RESERVE_BYTES) / IMPORT_VALUE_COPIES)
        .clamp(IMPORT_VALUE_BYTES_MIN, RDB_VALUE_BYTES_MAX)
}

/// Returns the size of the largest value, command or transaction.
pub(crate) fn value_bytes_max() -> usize {
    usize::try_from(VALUE_BYTES_MAX.load(Ordering::Relaxed)).unwrap_or(usize::MAX)
}

/// Says that something is larger than that.
pub(crate) fn too_large(what: &str) -> String {
    format!(
        "{what} of more than {} MiB, which is all that can pass through the charm",
        value_bytes_max() >> 20
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_value_follows_the_memory() {
        for (memory_mib, expected_mib) in [(0, 16), (1024, 138), (65_536, 511)] {
            assert_eq!(largest_value(memory_mib << 20) >> 20, expected_mib);
        }
    }
}
