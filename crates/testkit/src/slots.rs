//! Limits how many models run at the same time, across all test programs and threads.

use std::{
    fs::{self, File},
    thread,
    time::{Duration, Instant},
};

use rustix::fs::{FlockOperation, flock};

/// Maximum number of concurrent models. Each has several servers and agents, which wait most of the time, and the test
/// machines have two cores.
const SLOTS: usize = 4;

/// Time limit for waiting for a slot or a lock. It is longer than a run of all end-to-end tests.
const WAIT: Duration = Duration::from_secs(45 * 60);

/// Permission to run one model, or to do something alone. It is released when this is dropped or the process exits.
#[derive(Debug)]
pub struct Slot(#[allow(dead_code, reason = "held for its lock")] File);

impl Slot {
    /// Waits for a free slot.
    pub fn take() -> Self {
        wait(|| (0..SLOTS).find_map(|number| lock(&number.to_string())))
    }

    /// Waits until no other test holds the lock of this name.
    pub fn named(name: &str) -> Self {
        wait(|| lock(name))
    }
}

fn lock(name: &str) -> Option<Slot> {
    let folder = crate::programs::shared().join("slots");
    fs::create_dir_all(&folder).expect("cannot create the directory of the slots");
    let file = File::create(folder.join(name)).expect("cannot open a slot");
    let locked = flock(&file, FlockOperation::NonBlockingLockExclusive);
    locked.ok().map(|()| Slot(file))
}

fn wait(mut ask: impl FnMut() -> Option<Slot>) -> Slot {
    let deadline = Instant::now() + WAIT;
    loop {
        if let Some(given) = ask() {
            return given;
        }
        assert!(
            Instant::now() < deadline,
            "cannot run: no slot became free within {WAIT:?}"
        );
        thread::sleep(Duration::from_millis(100));
    }
}
