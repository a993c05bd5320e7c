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

/// Time limit for waiting for a slot. It is longer than a run of all end-to-end tests.
const WAIT: Duration = Duration::from_secs(45 * 60);

/// Permission to run one model. It is released when this is dropped or the process exits.
#[derive(Debug)]
pub struct Slot(#[allow(dead_code, reason = "held for their locks")] [File; 2]);

/// Whoever wants to run alone holds this lock exclusively while it waits, so that no other model starts.
const DOOR: &str = "door";

/// Every model that runs holds this lock: shared, or exclusively to run alone.
const RUNNING: &str = "running";

impl Slot {
    /// Waits for a free slot.
    pub fn take() -> Self {
        wait(|| {
            let _open = lock(DOOR, FlockOperation::NonBlockingLockShared)?;
            let running = lock(RUNNING, FlockOperation::NonBlockingLockShared)?;
            let slot = (0..SLOTS).find_map(|number| {
                lock(
                    &number.to_string(),
                    FlockOperation::NonBlockingLockExclusive,
                )
            })?;
            Some(Self([running, slot]))
        })
    }

    /// Waits until no other model runs, and keeps others from starting. For tests that use the whole machine.
    pub fn take_all() -> Self {
        let door = wait(|| lock(DOOR, FlockOperation::NonBlockingLockExclusive));
        let running = wait(|| lock(RUNNING, FlockOperation::NonBlockingLockExclusive));
        Self([running, door])
    }
}

fn lock(name: &str, operation: FlockOperation) -> Option<File> {
    let folder = crate::programs::shared().join("slots");
    fs::create_dir_all(&folder).expect("cannot create the directory of the slots");
    let file = File::create(folder.join(name)).expect("cannot open a slot");
    flock(&file, operation).ok().map(|()| file)
}

fn wait<T>(mut ask: impl FnMut() -> Option<T>) -> T {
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
