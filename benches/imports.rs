//! Measures a live import, and prints a row of `docs/benchmarks.md`.
//!
//! ```console
//! $ cargo bench --bench imports -- [keys=1000000] [units=1] [expiring=PERCENT]
//! ```

#![allow(clippy::expect_used, reason = "a measurement panics on failure")]

use std::time::{Duration, Instant};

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

fn main() {
    testkit::programs::build_for_benchmark();
    let (keys, units, expiring) = (
        argument("keys", 1_000_000),
        argument("units", 1),
        argument("expiring", 0),
    );
    let model = Model::new().detecting().with_units(units);
    let primary = model.settled(units, LIMIT).primary;
    let source = Foreign::start(&model, &server_program(), 6390, "");
    let old = &mut source.wire(&model);
    for first in (0..keys).step_by(10_000) {
        let filled = old.call(&["EVAL", FILL, "0", &first.to_string(), &expiring.to_string()]);
        assert_eq!(filled.expect("an answer").refusal(), None);
    }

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
    says(&model, &primary.name, &["in sync"]);
    let peak = peak_mib(&model, &primary);
    writers.write_enough(&model);
    writers.finish();
    let begun = Instant::now();
    act(&model, &primary.name, "complete-import").expect("it completes");
    let stop = begun.elapsed();
    let verdict = writers.verify(&model, primary.address);
    println!(
        "| {keys} | {expiring} % | {units} | {plain:.1?} | {copy:.1?} | {:.1} | {stop:.1?} | {peak} MiB | {} of {} |",
        copy.div_duration_f64(plain),
        verdict.lost.len(),
        verdict.acknowledged.len()
    );
}
