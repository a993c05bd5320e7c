//! Measures an application whose primary is saturated, and prints the rows of `docs/benchmarks.md`.
//!
//! ```console
//! $ cargo bench --bench load -- [PART]… [mib=100] [rounds=5] [seconds=30] [units=3,5] [values=single,small,large]
//! ```
//!
//! | part | what it measures |
//! |---|---|
//! | `steady` | false alarms in `seconds` with each load in `values`, while snapshots and rewrites run |
//! | `switchover` | `rounds` switchovers with each load in `values` |
//! | `machine` | `rounds` losses of the primary's unit, and the time until it is a full member again |
//! | `copy` | `rounds` times: the return of a crashed primary, a new unit's first copy, and its removal right afterwards |
//! | `growth` | adding units up to each number in `units`, and one switchover and one lost unit there |
//!
//! Without a part, all run. `mib` is the size of the values on each unit.

#![allow(
    clippy::expect_used,
    clippy::panic,
    reason = "a measurement panics on failure"
)]

use std::{
    thread,
    time::{Duration, Instant},
};

use testkit::{
    load::{Load, Shape, fill},
    model::{Model, Unit},
    oracles, rescue,
};

const PARTS: [&str; 5] = ["steady", "switchover", "machine", "copy", "growth"];
/// The names of the loads; see [`Shape`].
const SHAPES: [&str; 3] = ["single", "small", "large"];

/// How long a load runs before each switchover or failure.
const WARM_UP: Duration = Duration::from_secs(3);
/// Time limit for copying gigabytes to several units.
const SETTLE: Duration = Duration::from_secs(3600);

struct Bench {
    model: Model,
    mib: usize,
    units: usize,
}

fn main() {
    testkit::programs::build_for_benchmark();
    let (mut mib, mut rounds, mut seconds, mut sizes) = (100, 5, 30, vec![3, 5]);
    let (mut parts, mut shapes) = (Vec::new(), SHAPES.join(","));
    let number = |text: &str| text.parse::<usize>().expect("a parameter is a number");
    // Cargo adds flags of its own.
    for argument in std::env::args().skip(1).filter(|it| !it.starts_with('-')) {
        match argument.split_once('=') {
            Some(("mib", value)) => mib = number(value),
            Some(("rounds", value)) => rounds = number(value).max(1),
            Some(("seconds", value)) => seconds = number(value).max(1),
            Some(("units", values)) => sizes = values.split(',').map(number).collect(),
            Some(("values", value)) if value.split(',').all(|it| SHAPES.contains(&it)) => {
                value.clone_into(&mut shapes);
            }
            None if PARTS.contains(&argument.as_str()) => parts.push(argument),
            _ => panic!("unknown argument {argument}; see benches/load.rs"),
        }
    }
    let runs = |part| parts.is_empty() || parts.iter().any(|it| it == part);
    let model = Model::new().detecting();
    model.deploy(3, &[]);
    let mut bench = Bench {
        model,
        mib,
        units: 3,
    };
    fill(&bench.model, bench.primary().address, 2, mib);
    let used = bench.figure(&bench.primary(), "used_memory_human");
    println!("| what, with {mib} MiB of values in {used} of memory | measured |\n|---|---|");
    let loads = [Shape::single(), Shape::small(mib), Shape::large()];
    for (values, shape) in SHAPES.into_iter().zip(loads) {
        if !shapes.contains(values) {
            continue;
        }
        if runs("steady") {
            bench.steady(values, shape.clone(), seconds);
        }
        if runs("switchover") {
            bench.switch_over(values, shape, rounds);
        }
    }
    if runs("machine") {
        bench.lose_machines(rounds);
    }
    if runs("copy") {
        bench.copy(rounds);
    }
    if runs("growth") {
        for units in sizes {
            bench.grow(units);
            bench.switch_over("small", Shape::small(mib), 1);
            bench.lose_machines(1);
        }
    }
}

impl Bench {
    /// Waits until all units agree, and returns the primary.
    fn primary(&self) -> Unit {
        self.model.settled(self.units, SETTLE).primary
    }

    fn row(&self, what: &str, measured: &str) {
        println!("| {} units: {what} | {measured} |", self.units);
    }

    /// Returns a field of a server's `INFO`.
    fn figure(&self, unit: &Unit, name: &str) -> String {
        self.model.wait_until("the server answers", SETTLE, || {
            let server = self.model.server(unit.address);
            let info = server.and_then(|mut it| it.call(&["INFO"]));
            let info = info.map_err(|error| error.to_string())?;
            let text = info.text().unwrap_or_default();
            let mut lines = text.lines();
            let value = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
            Ok(value.expect("the server has this field").to_owned())
        })
    }

    fn epoch(&self) -> u64 {
        let sentinel = self.model.sentinel(self.primary().address);
        let view = sentinel.and_then(|mut it| it.call(&["SENTINEL", "MASTER", "primary"]));
        let epoch = view.expect("Sentinel answers").field("config-epoch");
        epoch.and_then(|it| it.parse().ok()).expect("an epoch")
    }

    fn steady(&self, values: &str, shape: Shape, seconds: usize) {
        let (primary, epoch) = (self.primary(), self.epoch());
        let load = Load::start(&self.model, primary.address, shape);
        let begun = Instant::now();
        let elapsed = || usize::try_from(begun.elapsed().as_secs()).unwrap_or(usize::MAX);
        let commands = ["BGSAVE", "BGREWRITEAOF"].into_iter().cycle();
        for command in commands.take_while(|_| elapsed() < seconds) {
            // The server refuses while the last one runs.
            let _ = self
                .model
                .server(primary.address)
                .and_then(|mut it| it.call(&[command]));
            thread::sleep(Duration::from_secs(1));
        }
        let period = load.period(&self.model);
        let rate = period.writes / elapsed();
        let (lost, all) = load.lost();
        self.row(
            &format!("{seconds} s of {values} values, with snapshots and rewrites"),
            &format!(
                "{rate} writes/s, longest gap {} ms, {} forks since the start, {} elections, {} batches refused, {lost} of {all} lost",
                period.gap.as_millis(),
                self.figure(&primary, "total_forks"),
                self.epoch() - epoch,
                period.refused,
            ),
        );
    }

    fn switch_over(&self, values: &str, shape: Shape, rounds: usize) {
        let load = Load::start(&self.model, self.primary().address, shape);
        let (mut gaps, mut usual, mut refused) = (Vec::new(), Vec::new(), 0);
        let mut changes = Vec::new();
        for _ in 0..rounds {
            thread::sleep(WARM_UP);
            usual.push(load.period(&self.model).gap);
            let ended = self.model.run("valkey/leader", "switchover", &[]);
            if !ended.completed() {
                eprintln!("{}", ended.message);
                refused += 1;
            }
            let period = load.period(&self.model);
            gaps.push(period.gap);
            changes.push(period.change);
        }
        let (lost, all) = load.lost();
        self.row(
            &format!("write gap of {rounds} switchovers, {values} values"),
            &format!("{}, {refused} refused, {lost} of {all} lost", spread(gaps)),
        );
        self.row(
            "the gap at the change of the primary alone",
            &spread(changes),
        );
        self.row(
            "longest gap in the seconds before each of them",
            &spread(usual),
        );
    }

    fn lose_machines(&self, rounds: usize) {
        let (mut gaps, mut returns, mut lost, mut all) = (Vec::new(), Vec::new(), 0, 0);
        for _ in 0..rounds {
            let old = self.primary();
            let load = Load::start(&self.model, old.address, Shape::small(self.mib));
            thread::sleep(WARM_UP);
            load.period(&self.model);
            self.kill(&old);
            gaps.push(load.period(&self.model).gap);
            let counted = load.lost();
            (lost, all) = (lost + counted.0, all + counted.1);
            returns.push(self.reboot(&old));
        }
        self.row(
            &format!("write gap of {rounds} losses of the primary's unit"),
            &format!("{}, {lost} of {all} lost", spread(gaps)),
        );
        self.row("its return until all agree, without load", &spread(returns));
    }

    /// Kills the primary's unit, and waits for another primary.
    fn kill(&self, unit: &Unit) {
        self.model.handle(&["kill", &unit.name]);
        self.model.wait_until("a unit is promoted", SETTLE, || {
            oracles::primaries(&self.model)
                .pop()
                .ok_or_else(String::new)
        });
    }

    /// Starts a killed unit, and returns the time until all agree.
    fn reboot(&self, unit: &Unit) -> Duration {
        let begun = Instant::now();
        self.model.handle(&["reboot", &unit.name]);
        self.primary();
        let took = begun.elapsed();
        // Each round leaves a preserved data set, and all units share one disk.
        for set in rescue::kept(&rescue::storage(&self.model, unit)) {
            std::fs::remove_dir_all(set).expect("a preserved data set can be deleted");
        }
        took
    }

    /// Adds a unit, and returns the time until all agree.
    fn add_unit(&mut self) -> Duration {
        let begun = Instant::now();
        self.model.add_units(1);
        self.units += 1;
        self.primary();
        begun.elapsed()
    }

    /// Waits until no server rewrites its log, which would delay a copy.
    fn rest(&self) {
        for unit in self.model.units() {
            self.model.wait_until("the log is written", SETTLE, || {
                let busy = self.figure(&unit, "aof_rewrite_in_progress");
                (busy == "0").then_some(()).ok_or(busy)
            });
        }
    }

    fn copy(&mut self, rounds: usize) {
        let (mut returns, mut joins, mut removals) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..rounds {
            self.rest();
            let old = self.primary();
            self.kill(&old);
            returns.push(self.reboot(&old));
            self.rest();
            joins.push(self.add_unit());
            let units = self.model.units();
            let new = units
                .iter()
                .max_by_key(|unit| testkit::model::number(&unit.name))
                .expect("a unit");
            let begun = Instant::now();
            self.model.remove_units(&[&new.name]);
            self.units -= 1;
            self.primary();
            removals.push(begun.elapsed());
        }
        self.row("return of a crashed primary", &spread(returns));
        self.row("adding a unit", &spread(joins));
        self.row("removing it right afterwards", &spread(removals));
    }

    fn grow(&mut self, units: usize) {
        let mut times = Vec::new();
        while self.units < units {
            times.push(self.add_unit());
        }
        if !times.is_empty() {
            self.row("adding a unit, without load", &spread(times));
        }
    }
}

/// Returns minimum, median and maximum.
fn spread(mut times: Vec<Duration>) -> String {
    times.sort();
    let [least, median, most] =
        [0, times.len() / 2, times.len() - 1].map(|at| times[at].as_millis());
    format!("{least} / {median} / {most} ms")
}
