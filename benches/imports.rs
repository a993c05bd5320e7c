//! Measures a live import, and prints each round and then a row of `docs/benchmarks.md`.
//!
//! ```console
//! $ cargo bench --bench imports -- [keys=1000000] [units=1] [expiring=100] [rounds=5]
//! ```

#![allow(clippy::expect_used, reason = "a measurement panics on failure")]

use std::{
    path::Path,
    time::{Duration, Instant},
};

use testkit::{
    foreign::{Foreign, info, run},
    hooks::says,
    model::Model,
    stores::{act, peak_mib},
    valkey_cluster::server_program,
    writers::Writers,
};

const LIMIT: Duration = Duration::from_secs(1800);

const FILL: &str = "for i = ARGV[1], ARGV[1] + 9999 do
  redis.call('SET', 'key:' .. i, redis.sha1hex(i) .. redis.sha1hex(-i))
  if i % 100 < tonumber(ARGV[2]) then redis.call('EXPIRE', 'key:' .. i, 90000) end
end";

fn argument(name: &str, default: usize) -> usize {
    let value =
        std::env::args().find_map(|it| it.strip_prefix(name)?.strip_prefix('=')?.parse().ok());
    value.unwrap_or(default)
}

/// What one round has measured. Times are in seconds.
#[derive(Debug)]
struct Round {
    plain_s: f64,
    copy_s: f64,
    stop_s: f64,
    peak_mib: u64,
    lost: usize,
    acknowledged: usize,
}

fn main() {
    testkit::programs::build_for_benchmark();
    let (keys, units) = (argument("keys", 1_000_000), argument("units", 1));
    let snapshot = tempfile::tempdir().expect("a directory");
    let mut rounds = Vec::new();
    for _ in 0..argument("rounds", 5) {
        let round = measure(keys, units, snapshot.path());
        println!("{round:.2?}");
        rounds.push(round);
    }
    let range = |of: fn(&Round) -> f64| {
        let mut all: Vec<f64> = rounds.iter().map(of).collect();
        all.sort_by(f64::total_cmp);
        let (least, median, most) = (all[0], all[all.len() / 2], all[all.len() - 1]);
        format!("{median:.1} ({least:.1} to {most:.1})")
    };
    println!(
        "| {keys} | {units} | {} | {} | {} | {} | {} MiB | {} of {} |",
        rounds.len(),
        range(|it| it.copy_s),
        range(|it| it.copy_s / it.plain_s),
        range(|it| it.stop_s),
        rounds.iter().map(|it| it.peak_mib).max().unwrap_or(0),
        rounds.iter().map(|it| it.lost).sum::<usize>(),
        rounds.iter().map(|it| it.acknowledged).sum::<usize>(),
    );
}

/// Starts a source with so many keys. The first one leaves a `snapshot` from which the later ones start.
fn source_with(model: &Model, keys: usize, snapshot: &Path) -> Foreign {
    let settings = format!("dir {}", snapshot.display());
    let source = Foreign::start(model, &server_program(), 6390, &settings);
    let old = &mut source.wire(model);
    old.set_timeout(LIMIT).expect("a timeout");
    if !snapshot.join("dump.rdb").exists() {
        let expiring = argument("expiring", 100).to_string();
        for first in (0..keys).step_by(10_000) {
            let filled = old.call(&["EVAL", FILL, "0", &first.to_string(), &expiring]);
            assert_eq!(filled.expect("an answer").refusal(), None);
        }
        run(old, "SAVE");
    }
    model.wait_until("the source has its keys", LIMIT, || {
        let loading = info(old, "loading");
        (loading == "0").then_some(()).ok_or(loading)
    });
    source
}

fn measure(keys: usize, units: usize, snapshot: &Path) -> Round {
    let model = Model::new().detecting().with_units(units);
    let primary = model.settled(units, LIMIT).primary;
    let source = source_with(&model, keys, snapshot);

    let replica = Foreign::start(&model, &server_program(), 6391, "");
    let (mut plain, begun) = (replica.wire(&model), Instant::now());
    run(
        &mut plain,
        &format!("REPLICAOF {} 6390", source.address.ip()),
    );
    model.wait_until("the plain replica has all", LIMIT, || {
        let link = info(&mut plain, "master_link_status");
        (link == "up").then_some(()).ok_or(link)
    });
    let plain = begun.elapsed();
    drop(replica);

    let mut writers = Writers::on_server(&model, source.address);
    let begun = Instant::now();
    act(&model, &primary.name, &source.import("follow=true")).expect("it begins");
    let mut here = model.server(primary.address).expect("the primary answers");
    model.wait_until("the copy has ended", LIMIT, || {
        let record = run(&mut here, &format!("GET {}", valkey::import::MOVE)).to_string();
        record.contains("following").then_some(()).ok_or(record)
    });
    let copy = begun.elapsed();
    run(&mut source.wire(&model), "SET marker 1");
    model.wait_until(
        "the writes from during the copy have arrived",
        LIMIT,
        || {
            let found = run(&mut here, "EXISTS marker").to_string();
            (found == "1").then_some(()).ok_or(found)
        },
    );
    says(&model, &primary.name, &["in sync"]);
    let peak = peak_mib(&model, &primary);
    writers.write_enough(&model);
    writers.finish();
    let begun = Instant::now();
    act(&model, &primary.name, "complete-import").expect("it completes");
    let stop = begun.elapsed();
    let verdict = writers.verify(&model, primary.address);
    Round {
        plain_s: plain.as_secs_f64(),
        copy_s: copy.as_secs_f64(),
        stop_s: stop.as_secs_f64(),
        peak_mib: peak,
        lost: verdict.lost.len(),
        acknowledged: verdict.acknowledged.len(),
    }
}
