//! Reduces a failing script to a short one.

use crate::{Deciders, run, script::Script};
use testkit::models::Millis;

/// Maximum number of runs for one reduction.
const RUNS_MAX: usize = 400;

/// Returns the first oracle that reports a violation, if any, and the violation.
fn fails(script: &Script, deciders: Deciders) -> Option<(&'static str, String)> {
    let script = script.clone();
    let played = std::panic::catch_unwind(|| run::play(&script, deciders, false, 0));
    match played {
        Ok(outcome) => outcome
            .violations
            .into_iter()
            .next()
            .map(|violation| (violation.oracle, violation.what)),
        Err(_) => Some(("panic", String::new())),
    }
}

/// Returns the shortest script found that violates the same guarantee, and the violation.
pub fn shrink(script: &Script, deciders: Deciders) -> (Script, String) {
    let mut best = script.clone();
    let Some((oracle, mut what)) = fails(&best, deciders) else {
        return (best, "it does not fail".to_owned());
    };
    let mut runs = 0;
    loop {
        let mut improved = false;
        for candidate in candidates(&best) {
            runs += 1;
            if runs > RUNS_MAX {
                return (best, format!("{oracle}: {what}"));
            }
            if let Some((broken, how)) = fails(&candidate, deciders)
                && broken == oracle
            {
                best = candidate;
                what = how;
                improved = true;
                break;
            }
        }
        if !improved {
            return (best, format!("{oracle}: {what}"));
        }
    }
}

/// Returns simpler scripts, the simplest first.
fn candidates(script: &Script) -> Vec<Script> {
    let mut found = Vec::new();
    for index in 0..script.faults.len() {
        let mut simpler = script.clone();
        simpler.faults.remove(index);
        found.push(simpler);
    }
    if script.units > 3 {
        let mut simpler = script.clone();
        simpler.units = 3;
        found.push(simpler);
    }
    for index in 0..script.faults.len() {
        // Round times are easier to read, and shorter durations show what is necessary.
        let (at, fault) = &script.faults[index];
        let text = fault.to_string();
        for round in [10_000, 1_000] {
            let rounded: Millis = at / round * round;
            if rounded != *at {
                let mut simpler = script.clone();
                simpler.faults[index].0 = rounded;
                simpler.faults.sort_by_key(|(at, _)| *at);
                found.push(simpler);
            }
        }
        let words: Vec<&str> = text.split(' ').collect();
        let last: Option<u64> = words.last().and_then(|word| word.parse().ok());
        if let Some(last) = last.filter(|last| words.len() > 2 && *last > 1_000) {
            for shorter in [last / 2, last / 1_000 * 1_000] {
                let changed = format!("{} {shorter}", words[..words.len() - 1].join(" "));
                if let Ok(fault) = changed.parse()
                    && shorter != last
                {
                    let mut simpler = script.clone();
                    simpler.faults[index].1 = fault;
                    found.push(simpler);
                }
            }
        }
    }
    found
}
