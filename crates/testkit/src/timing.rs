//! Limits on time. They hold for the release build on an idle machine, so only the tier `timing` checks them.
//!
//! The same test may run in another tier for what else it shows. There, it only prints its times.

use std::{env, time::Duration};

/// How `scripts/test` runs this test: `checked` in the tier `timing`, `elsewhere` if that tier has it too, or `none`.
const VARIABLE: &str = "LIMITS_ON_TIME";

/// Longest interruption of writes when the primary's machine is lost or cut off, as the README states it.
pub const MACHINE_LOST: Duration = Duration::from_secs(3);

/// Longest interruption of writes when only the primary's server hangs, as the README states it.
pub const SERVER_HUNG: Duration = Duration::from_secs(7);

/// Interruption of writes by the median switchover under light load, as the README states it.
pub const MEDIAN_SWITCHOVER: Duration = Duration::from_millis(50);

/// Longest interruption of writes by any planned operation, while hooks and starts share the cores with the clients.
pub const PLANNED_GAP: Duration = Duration::from_secs(1);

/// Returns whether this run checks limits on time.
pub fn is_checked() -> bool {
    let mode = env::var(VARIABLE).unwrap_or_default();
    assert_ne!(
        mode, "none",
        "this test has a limit on time that nothing checks: add it to the tier `timing` in tests/tiers.toml"
    );
    mode == "checked"
}

/// Returns whether the tier `timing` runs this test, whether or not the test has a limit.
pub(crate) fn is_tier() -> bool {
    env::var(VARIABLE).is_ok_and(|mode| mode == "checked")
}

/// Prints how long something took, and asserts in the tier `timing` that it was no longer than `limit`.
#[track_caller]
pub fn at_most(what: &str, took: Duration, limit: Duration) {
    println!("{what}: {took:?} (limit {limit:?})");
    assert!(
        !is_checked() || took <= limit,
        "{what}: {took:?}, but the limit is {limit:?}"
    );
}
