//! Compares what the writers were told with what the servers have.

use std::{
    thread,
    time::{Duration, Instant},
};

use super::{
    client::Acknowledged,
    content::{Found, Write, find},
};
use crate::{
    model::A_UNIT,
    wire::{Wire, info_field},
};

/// Number of acknowledged writes without which a check says little.
pub(super) const ENOUGH: usize = 100;

/// Result of the comparison.
#[derive(Debug, Clone)]
pub struct Verdict {
    /// All acknowledged writes.
    pub acknowledged: Vec<Acknowledged>,
    /// Those of them that the primary lacks.
    pub lost: Vec<Acknowledged>,
}

impl Verdict {
    /// Looks up all writes on the primary and on each named replica. No client may write any more.
    ///
    /// # Panics
    ///
    /// For what no fault excuses: a write is there in part or with other content, or a replica differs from the primary.
    pub fn of(
        acknowledged: Vec<Acknowledged>,
        doubtful: &[Write],
        mut primary: Wire,
        replicas: Vec<(String, Wire)>,
    ) -> Self {
        let writes = acknowledged
            .iter()
            .map(|it| it.write)
            .chain(doubtful.iter().copied());
        let writes: Vec<Write> = writes.collect();
        let found = find_whole(&mut primary, &writes);
        let end = offset(&mut primary);
        for (name, mut replica) in replicas {
            let deadline = Instant::now() + A_UNIT;
            while offset(&mut replica) < end {
                assert!(
                    Instant::now() < deadline,
                    "{name} does not catch up with the primary"
                );
                thread::sleep(Duration::from_millis(10));
            }
            let copies = find(&mut replica, &writes);
            for ((write, original), copy) in writes.iter().zip(&found).zip(copies) {
                assert_eq!(
                    copy,
                    *original,
                    "{} on {name} and on the primary",
                    write.key()
                );
            }
        }
        let lost = missing_among(&acknowledged, &found);
        Self { acknowledged, lost }
    }

    /// Asserts that every acknowledged write is there, and that there were enough writes.
    pub fn expect_nothing_lost(&self) {
        self.expect_lost_at_most(0);
    }

    /// Asserts that at most `most` acknowledged writes are missing, and that there were enough writes.
    ///
    /// An unplanned failover may lose the last writes, because they may not have reached the replicas.
    pub fn expect_lost_at_most(&self, most: usize) {
        let (lost, all) = (self.lost.len(), self.acknowledged.len());
        assert!(all > ENOUGH, "only {all} writes were acknowledged");
        let examples: Vec<String> = self.lost.iter().take(5).map(|it| it.write.key()).collect();
        assert!(
            lost <= most,
            "{lost} of {all} acknowledged writes are lost, at most {most} may be: {examples:?}"
        );
    }
}

/// Returns the writes that a server lacks.
///
/// # Panics
///
/// If it has one in part or with other content.
pub fn missing(wire: &mut Wire, acknowledged: &[Acknowledged]) -> Vec<Acknowledged> {
    let writes: Vec<Write> = acknowledged.iter().map(|it| it.write).collect();
    missing_among(acknowledged, &find_whole(wire, &writes))
}

fn missing_among(acknowledged: &[Acknowledged], found: &[Found]) -> Vec<Acknowledged> {
    let pairs = acknowledged.iter().zip(found);
    let missing = pairs.filter(|(_, found)| **found == Found::Missing);
    missing.map(|(write, _)| *write).collect()
}

fn find_whole(wire: &mut Wire, writes: &[Write]) -> Vec<Found> {
    let found = find(wire, writes);
    let wrong: Vec<&Found> = found
        .iter()
        .filter(|it| matches!(it, Found::Wrong(_)))
        .collect();
    assert!(
        wrong.is_empty(),
        "{} writes are damaged: {:?}",
        wrong.len(),
        &wrong[..wrong.len().min(5)]
    );
    found
}

/// Returns how far a server is in the history that it shares with the others.
fn offset(wire: &mut Wire) -> u64 {
    let info = wire
        .call(&["INFO", "replication"])
        .expect("the server answers");
    let offset = info_field(&info.to_string(), "master_repl_offset");
    offset
        .and_then(|text| text.parse().ok())
        .expect("an offset")
}
