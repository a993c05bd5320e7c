//! Runs seeds and scripts, and prints the violations.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use crate::{Deciders, REPLAYED, SEEDS, generate, run, script::Script, shrink, trace::seconds};

/// Returns the number in an environment variable.
pub fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs seeds on all cores. Returns those that failed, each with its first violation.
fn play_seeds(from: u64, count: u64, script_of: fn(u64) -> Script) -> Vec<(u64, String)> {
    let next = AtomicU64::new(from);
    let failed = Mutex::new(Vec::new());
    let observations = AtomicU64::new(0);
    let hooks = AtomicU64::new(0);
    let virtual_ms = AtomicU64::new(0);
    let begun = Instant::now();
    let until = number("SIMULATE_UNTIL_MS").unwrap_or(0);
    let units = number("SIMULATE_UNITS").and_then(|units| u8::try_from(units).ok());
    let most =
        usize::try_from(number("SIMULATE_FAILURES").unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
    std::thread::scope(|scope| {
        let cores = std::thread::available_parallelism().map_or(2, usize::from);
        for _ in 0..cores {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= from + count || failed.lock().unwrap().len() >= most {
                        return;
                    }
                    let mut script = script_of(seed);
                    script.units = units.unwrap_or(script.units);
                    let outcome = std::panic::catch_unwind(|| {
                        run::play(&script, Deciders::real(), false, until)
                    });
                    match outcome {
                        Ok(outcome) => {
                            observations.fetch_add(outcome.observations, Ordering::Relaxed);
                            hooks.fetch_add(outcome.hooks, Ordering::Relaxed);
                            virtual_ms.fetch_add(outcome.ended_at, Ordering::Relaxed);
                            if let Some(violation) = outcome.violations.first() {
                                let what = format!("{}: {}", violation.oracle, violation.what);
                                // A long run shows each failure at once.
                                println!("seed {seed}: {what}");
                                failed.lock().unwrap().push((seed, what));
                            }
                        }
                        Err(_) => failed.lock().unwrap().push((seed, "panic".to_owned())),
                    }
                }
            });
        }
    });
    let elapsed = begun.elapsed().as_secs_f64();
    #[allow(clippy::cast_precision_loss, reason = "approximate figures")]
    let (played, minutes) = (
        count as f64,
        virtual_ms.into_inner() as f64 / 60_000.0 / count as f64,
    );
    println!(
        "{count} seeds in {elapsed:.1} s: {:.1} seeds/s, {minutes:.1} virtual minutes, {} hooks, {} observations each",
        played / elapsed,
        hooks.into_inner() / count.max(1),
        observations.into_inner() / count.max(1)
    );
    let mut failed = failed.into_inner().unwrap();
    failed.sort();
    failed
}

#[test]
fn seeds_keep_every_promise() {
    keep_every_promise(generate::script, number("SIMULATE_SEEDS").unwrap_or(SEEDS));
}

#[test]
fn seeds_with_durable_writes_keep_every_promise() {
    keep_every_promise(
        generate::with_durable_writes,
        number("SIMULATE_DURABLE_SEEDS").unwrap_or(2),
    );
}

fn keep_every_promise(script_of: fn(u64) -> Script, count: u64) {
    if let Some(seed) = number("SIMULATE_SEED") {
        return explain(&script_of(seed));
    }
    if let Ok(path) = std::env::var("SIMULATE_SCRIPT") {
        let text = std::fs::read_to_string(path).unwrap();
        return explain(&text.parse().unwrap());
    }
    let from = number("SIMULATE_FROM").unwrap_or(1);
    let failed = play_seeds(from, count, script_of);
    if let Some((seed, _)) = failed.first().filter(|_| number("SIMULATE_KEEP").is_none()) {
        let (script, what) = shrink::shrink(&script_of(*seed), Deciders::real());
        println!("the first of them, reduced ({what}):\n{script}");
    }
    let seeds: Vec<u64> = failed.iter().map(|it| it.0).collect();
    assert!(seeds.is_empty(), "these seeds failed: {seeds:?}");
}

/// Runs one script and prints everything that happens. If a guarantee is violated, it reduces the script first.
fn explain(script: &Script) {
    let mut script = script.clone();
    let first = run::play(&script, Deciders::real(), false, 0);
    if !first.violations.is_empty() && number("SIMULATE_KEEP").is_none() {
        script = shrink::shrink(&script, Deciders::real()).0;
    }
    let outcome = run::play(&script, Deciders::real(), true, 0);
    for line in &outcome.text {
        println!("{line}");
    }
    println!("{script}");
    for violation in &outcome.violations {
        println!(
            "{:.3} {}: {}",
            seconds(violation.at),
            violation.oracle,
            violation.what
        );
    }
    assert!(outcome.violations.is_empty());
}

#[test]
fn a_seed_repeats_exactly() {
    for seed in 1..=REPLAYED {
        let script = generate::script(seed);
        let once = run::play(&script, Deciders::real(), false, 0);
        let again = run::play(&script, Deciders::real(), true, 0);
        assert_eq!(
            (once.digest, once.ended_at, once.writes),
            (again.digest, again.ended_at, again.writes),
            "seed {seed}"
        );
    }
}
