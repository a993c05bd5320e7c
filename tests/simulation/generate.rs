//! Generates scripts from seeds.

use crate::script::{Fault, Script, Variant};
use testkit::models::Millis;

/// Earliest time of the first fault. The deployment is complete by then, or nearly so.
const FIRST: Millis = 5_000;

/// Returns the script of a seed.
pub fn script(seed: u64) -> Script {
    let mut rng = fastrand::Rng::with_seed(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x51a1);
    let units = match rng.u8(0..10) {
        0 => 1,
        1 => 2,
        2 | 3 => 5,
        _ => 3,
    };
    let variant = match rng.u8(0..5) {
        0 | 1 => Variant::Juju36,
        2 | 3 => Variant::Juju40,
        _ => Variant::Silent,
    };
    let mut faults = Vec::new();
    let count = rng.u8(1..7);
    let mood = rng.u8(0..4);
    let mut at = rng.u64(FIRST..90_000);
    let mut known = units;
    for _ in 0..count {
        let fault = match mood {
            0 => planned(&mut rng, &mut known),
            1 => unplanned(&mut rng, known),
            _ => {
                if rng.bool() {
                    planned(&mut rng, &mut known)
                } else {
                    unplanned(&mut rng, known)
                }
            }
        };
        // The next fault comes at the same time, soon after, or when the application is stable again.
        let end = at + fault.duration();
        faults.push((at, fault));
        at = match rng.u8(0..4) {
            0 => at + rng.u64(0..300),
            1 => at + rng.u64(300..15_000),
            _ => end + rng.u64(10_000..80_000),
        };
    }
    let added = additions(seed, &faults, known);
    faults.extend(added);
    faults.sort_by_key(|(at, _)| *at);
    Script {
        seed,
        units,
        variant,
        // Loading and copying that much takes seconds.
        mib: if rng.u8(0..4) == 0 { 500 } else { 0 },
        faults,
    }
}

/// Returns the script of a seed for durable writes: mostly three units or more, and more faults that overlap.
pub fn with_durable_writes(seed: u64) -> Script {
    let rng = &mut fastrand::Rng::with_seed(seed.wrapping_mul(0x2545_f491_4f6c_dd1d) ^ 0xd07a);
    let mut script = script(seed);
    if rng.u8(0..3) > 0 {
        script.units = script.units.max(3);
    }
    let times: Vec<Millis> = script.faults.iter().map(|(at, _)| *at).collect();
    let near = |rng: &mut fastrand::Rng| {
        let within = [100, 3_000, 12_000][rng.usize(0..3)];
        times[rng.usize(0..times.len())] + rng.u64(0..within)
    };
    for _ in 0..rng.u8(1..5) {
        let at = near(rng);
        let faults = of_electors(rng, script.units);
        script.faults.extend(faults.into_iter().map(|it| (at, it)));
    }
    if rng.u8(0..4) == 0 {
        script.faults.push((0, Fault::SyncAlways {}));
    }
    // A client that deletes everything is no failure.
    script
        .faults
        .retain(|(_, fault)| *fault != Fault::FlushAll {});
    let switch = |at, on| (at, Fault::DurableWrites { on });
    let (one, other) = (near(rng), near(rng));
    script.faults.extend(match rng.u8(0..8) {
        0 => vec![
            switch(0, false),
            switch(one.saturating_sub(rng.u64(0..4_000)), true),
        ],
        1 => vec![
            switch(0, true),
            switch(one.min(other), false),
            switch(one.max(other) + 1, true),
        ],
        _ => vec![switch(0, true)],
    });
    script.faults.sort_by_key(|(at, _)| *at);
    script
}

/// Returns faults that matter to electors. They all begin at the same time.
fn of_electors(rng: &mut fastrand::Rng, units: u8) -> Vec<Fault> {
    let (unit, duration) = (rng.u8(0..units), rng.u64(2_000..60_000));
    let all = |fault: &dyn Fn(u8) -> Fault| (0..units).map(fault).collect::<Vec<_>>();
    let restart = |unit| Fault::Restart {
        unit,
        duration: duration / 4,
    };
    match rng.u8(0..20) {
        0 => vec![Fault::KillGateway { unit }],
        1 | 2 => vec![Fault::HangGateway { unit }],
        3 | 4 => vec![restart(unit)],
        5 | 6 => vec![Fault::ReadOnlyDisk { unit, duration }],
        7 => vec![Fault::PauseWrites { unit, duration }],
        8 => all(&|unit| Fault::FullDisk { unit, duration }),
        9 => all(&|unit| Fault::SlowDisk { unit, duration }),
        10 => all(&|unit| Fault::AgentAway { unit, duration }),
        11 => [
            all(&restart),
            all(&|unit| Fault::AgentAway { unit, duration }),
        ]
        .concat(),
        _ => vec![unplanned(rng, units)],
    }
}

/// Returns client relations, changes of passwords and slow starts. They come close to the other `faults`, so that they
/// meet those, and the run hardly gets longer.
fn additions(seed: u64, faults: &[(Millis, Fault)], known: u8) -> Vec<(Millis, Fault)> {
    let rng = &mut fastrand::Rng::with_seed(seed.wrapping_mul(0xc2b2_ae3d_27d4_eb4f) ^ 0xadd5);
    let near = |rng: &mut fastrand::Rng| {
        let (at, fault) = &faults[rng.usize(0..faults.len())];
        match rng.u8(0..3) {
            0 => at.saturating_sub(rng.u64(0..4_000)),
            1 => at + rng.u64(0..4_000),
            _ => at + rng.u64(0..=fault.duration() + 10_000),
        }
    };
    let mut added = Vec::new();
    for _ in 0..[0, 0, 0, 1, 1, 2][rng.usize(0..6)] {
        let client = rng.u8(0..3);
        let begin = if rng.bool() {
            rng.u64(0..faults[0].0)
        } else {
            near(rng)
        };
        added.push((begin, Fault::Relate { client }));
        let end = near(rng).max(begin + rng.u64(0..10_000));
        let after = if rng.bool() { 0 } else { rng.u64(0..1_000) };
        match rng.u8(0..6) {
            0 => added.push((end, Fault::RemoveRelation { client })),
            1 => added.push((end, Fault::ForceRemoveRelation { client })),
            2 => added.push((end, Fault::ForceRemoveApplication { client, after })),
            _ => {}
        }
    }
    for _ in 0..[0, 0, 0, 0, 0, 0, 1, 2][rng.usize(0..8)] {
        let users = if rng.bool() { 63 } else { rng.u8(1..64) };
        added.push((near(rng), Fault::ChangePasswords { users }));
    }
    for (at, fault) in faults {
        if let Some(unit) = restarted(rng, fault, known).filter(|_| rng.u8(0..3) == 0) {
            let (starts, takes) = ([1, 1, 2, 7][rng.usize(0..4)], rng.u64(1_000..15_000));
            let slow = if rng.bool() {
                Fault::SlowStarts {
                    unit,
                    starts,
                    takes,
                }
            } else {
                Fault::SilentStarts {
                    unit,
                    starts,
                    takes,
                }
            };
            added.push((*at, slow));
        }
    }
    added
}

/// Returns a unit whose server may start because of a fault.
fn restarted(rng: &mut fastrand::Rng, fault: &Fault, known: u8) -> Option<u8> {
    match *fault {
        Fault::KillServer { unit }
        | Fault::KillUnit { unit }
        | Fault::FreezeServer { unit, .. }
        | Fault::FreezeMachine { unit, .. }
        | Fault::Reboot { unit, .. }
        | Fault::LoseDisk { unit, .. }
        | Fault::MoveAddress { unit, .. }
        | Fault::DetachStorage { unit, .. } => Some(unit),
        Fault::RebootAll { .. } | Fault::StartOption { .. } => Some(rng.u8(0..known)),
        Fault::AddUnit {} | Fault::AddUnitReusing {} => Some(known - 1),
        _ => None,
    }
}

fn planned(rng: &mut fastrand::Rng, known: &mut u8) -> Fault {
    let unit = rng.u8(0..*known);
    match rng.u8(0..14) {
        0..=2 => {
            *known += 1;
            Fault::AddUnit {}
        }
        3 => {
            *known += 1;
            Fault::AddUnitReusing {}
        }
        4..=6 => Fault::RemoveUnit { unit },
        7 => Fault::StartOption {
            value: rng.u64(1..4),
        },
        8 => Fault::MoveLeader { unit },
        9 => Fault::KillHook {
            unit,
            after: rng.u64(0..120),
        },
        10 => Fault::LoseAnswer {
            unit,
            after: rng.u64(0..120),
        },
        11 => Fault::AgentAway {
            unit,
            duration: rng.u64(1_000..60_000),
        },
        12 => Fault::DetachStorage {
            unit,
            duration: rng.u64(10_000..60_000),
        },
        _ => match rng.u8(0..4) {
            0 => Fault::KillSentinel { unit },
            1 => Fault::KillWatcher { unit },
            2 => Fault::ResetSentinel { unit },
            _ => Fault::LoseWakeups {
                unit,
                duration: rng.u64(1_000..60_000),
            },
        },
    }
}

fn unplanned(rng: &mut fastrand::Rng, known: u8) -> Fault {
    let unit = rng.u8(0..known);
    let other = (unit + rng.u8(1..known.max(2))) % known.max(2);
    let short = rng.u64(500..8_000);
    let long = rng.u64(2_000..60_000);
    let duration = if rng.bool() { short } else { long };
    match rng.u8(0..20) {
        0..=2 => Fault::KillServer { unit },
        3 => Fault::KillUnit { unit },
        4 => Fault::FreezeServer { unit, duration },
        5 => Fault::FreezeMachine { unit, duration },
        6 => Fault::FreezeSentinel { unit, duration },
        7 => Fault::Reboot { unit, duration },
        8 => Fault::LoseDisk { unit, duration },
        9 => Fault::MoveAddress { unit, duration },
        10 => Fault::RebootAll {
            duration,
            apart: rng.u64(0..10_000),
        },
        11 | 12 => Fault::CutOff { unit, duration },
        13 => Fault::CutPair {
            unit,
            other,
            duration,
        },
        14 => Fault::CutOneWay {
            unit,
            other,
            duration,
        },
        15 => Fault::SlowDisk { unit, duration },
        16 => Fault::FullDisk { unit, duration },
        17 => Fault::SlowReplication {
            unit,
            delay: rng.u64(100..3_000),
            duration,
        },
        18 => Fault::LoseMachine {
            unit,
            duration: rng.u64(1_000..40_000),
        },
        _ => match rng.u8(0..5) {
            0 => Fault::FlushAll {},
            1 => Fault::SetMinReplicas {
                unit,
                value: rng.u64(0..3),
            },
            2 => Fault::SetPriority {
                unit,
                value: rng.u64(0..2) * 50,
            },
            3 => Fault::PlainFailover { unit },
            _ => Fault::ForceRemove { unit },
        },
    }
}
