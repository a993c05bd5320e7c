//! Runs the same scripts on the models and on real processes, and compares the results.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::modelled::Modelled;
use crate::real::Real;
use crate::script::{Do, Value, run};
use crate::scripts;
use testkit::pods::Net;

/// Number of simulated runs that together stand for everything that can happen.
const SEEDS: u64 = 40;

/// How much longer than the slowest simulated run a real one may take on a busy machine.
const SLACK_MS: u64 = 2_500;

/// What the models return for one step.
enum Expected {
    Texts(BTreeSet<String>),
    Range(u64, u64),
}

async fn expected(name: &str, steps: &[Do]) -> Vec<(Do, Expected)> {
    let mut all: Vec<(Do, Expected)> = Vec::new();
    for seed in 0..SEEDS {
        let results = run(name, &mut Modelled::new(seed), steps).await;
        for (index, (step, value)) in results.into_iter().enumerate() {
            if all.len() <= index {
                all.push((
                    step,
                    match &value {
                        Value::Text(_) => Expected::Texts(BTreeSet::new()),
                        Value::Took(ms) => Expected::Range(*ms, *ms),
                    },
                ));
            }
            match (&mut all[index].1, value) {
                (Expected::Texts(texts), Value::Text(text)) => {
                    texts.insert(text);
                }
                (Expected::Range(low, high), Value::Took(ms)) => {
                    *low = ms.min(*low);
                    *high = ms.max(*high);
                }
                _ => unreachable!("a step always returns the same kind of value"),
            }
        }
    }
    all
}

/// A script, and what the models return for its steps.
struct Case {
    name: &'static str,
    steps: Vec<Do>,
    expected: Vec<(Do, Expected)>,
}

/// Runs a script on real processes, prints all results, and returns the differences.
async fn compare(program: &Path, case: &Case) -> Vec<String> {
    let Case {
        name,
        steps,
        expected,
    } = case;
    let mut real = Real::new(program.to_owned()).await;
    let seen = run(name, &mut real, steps).await;
    let mut wrong = Vec::new();
    println!("## {name}");
    for ((step, expected), (_, value)) in expected.iter().zip(&seen) {
        let (fits, modelled) = match (expected, value) {
            (Expected::Texts(texts), Value::Text(text)) => {
                let modelled: Vec<&str> = texts.iter().map(String::as_str).collect();
                (texts.contains(text), modelled.join(" or "))
            }
            (Expected::Range(low, high), Value::Took(ms)) => (
                low / 2 <= ms + 500 && *ms <= high * 2 + SLACK_MS,
                format!("{low}–{high} ms"),
            ),
            _ => (false, "another kind of answer".to_owned()),
        };
        println!(
            "{} {step:?}: {value}, models {modelled}",
            if fits { " " } else { "!" }
        );
        if !fits {
            wrong.push(format!(
                "{name}: {step:?}: real processes {value}, models {modelled}"
            ));
        }
    }
    wrong
}

/// Compares a script; a step that does not come about in time counts as a difference, too.
async fn attempt(program: &Path, case: &Case) -> Vec<String> {
    use futures::FutureExt as _;
    let played = std::panic::AssertUnwindSafe(compare(program, case)).catch_unwind();
    played.await.unwrap_or_else(|panic| {
        let message = panic
            .downcast_ref::<String>()
            .map_or("it ended early", String::as_str);
        vec![format!("{}: {message}", case.name)]
    })
}

/// Runs the scripts whose names contain `CONFORMANCE_ONLY`, or all if it is not set, a few at a time.
async fn compare_all(program: PathBuf, scripts: Vec<(&'static str, Vec<Do>)>) {
    use futures::StreamExt as _;
    const AT_A_TIME: usize = 5;
    let only = std::env::var("CONFORMANCE_ONLY").unwrap_or_default();
    let scripts = scripts.into_iter().filter(|(name, _)| name.contains(&only));
    // The models never yield, so they would hold up the scripts that run in real time.
    let mut cases = Vec::new();
    for (name, steps) in scripts {
        let expected = expected(name, &steps).await;
        cases.push(Case {
            name,
            steps,
            expected,
        });
    }
    let runs = cases.iter().map(|case| attempt(&program, case));
    let wrong: Vec<String> = futures::stream::iter(runs)
        .buffer_unordered(AT_A_TIME)
        .collect::<Vec<_>>()
        .await
        .concat();
    assert!(
        wrong.is_empty(),
        "the models differ from the real processes:\n{}",
        wrong.join("\n")
    );
}

#[tokio::test]
async fn the_models_match_the_installed_valkey() {
    compare_all(testkit::valkey_cluster::server_program(), scripts::all()).await;
}

#[tokio::test]
async fn the_models_match_the_newest_valkey() {
    compare_all(testkit::programs::newest_valkey(), scripts::all()).await;
}

#[tokio::test]
async fn the_models_match_the_installed_valkey_during_partitions() {
    let _net = Net::enter();
    compare_all(
        testkit::valkey_cluster::server_program(),
        scripts::with_cuts(),
    )
    .await;
}

#[tokio::test]
async fn the_models_match_the_newest_valkey_during_partitions() {
    let _net = Net::enter();
    compare_all(testkit::programs::newest_valkey(), scripts::with_cuts()).await;
}
