//! Measures the gateway beside a direct connection, `HAProxy`, and clients that send `WAIT` themselves. Prints the rows
//! of `docs/benchmarks.md`.
//!
//! ```console
//! $ cargo bench --bench gateway
//! ```

#![allow(
    clippy::expect_used,
    clippy::cast_precision_loss,
    reason = "a measurement panics on failure"
)]

use std::{
    collections::BTreeMap,
    fs,
    net::{SocketAddr, TcpStream},
    path::Path,
    time::{Duration, Instant},
};

use redis::{cmd, pipe};
use rustix::process::{Resource, getrlimit, setrlimit};
use testkit::{
    gateway::{self, PORT},
    hooks,
    model::{A_UNIT, Model, SERVER_PORT, Unit},
    valkey_cluster::Process,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Number of times that each way is measured, in turns, because the speed of a machine changes.
const ROUNDS: usize = 9;

/// Duration of one measurement.
const TIME: Duration = Duration::from_millis(1200);

/// Connections, and the commands that each has on their way.
const LOADS: [(usize, usize); 3] = [(1, 1), (50, 1), (50, 16)];

const HAPROXY_PORT: u16 = 7379;

/// Idle connections, if the limit of open files allows that many. The gateway needs two files for each.
const IDLE: u64 = 10_000;

fn main() {
    testkit::programs::build_for_benchmark();
    let model = Model::new();
    model.deploy(3, &[gateway::RELAY[0], ("maxclients", "11000")]);
    let settled = gateway::relaying(&model, 3);
    let (primary, via) = (&settled.primary, &settled.replicas[0]);
    let direct = SocketAddr::new(primary.address, SERVER_PORT);
    let [gateway, haproxy] = [PORT, HAPROXY_PORT].map(|port| SocketAddr::new(via.address, port));
    let _haproxy = start_haproxy(&model, haproxy, direct);

    // For each load and way, the rate and that of the direct connection just before.
    let mut measured = BTreeMap::<_, Vec<[f64; 2]>>::new();
    let mut measure = |ways: &[(&'static str, SocketAddr, bool)]| {
        for load in LOADS {
            let base = rate(&model, direct, load, false);
            measured
                .entry((load, "direct"))
                .or_default()
                .push([base, base]);
            for (way, address, waits) in ways {
                let pair = [rate(&model, *address, load, *waits), base];
                measured.entry((load, *way)).or_default().push(pair);
            }
        }
    };
    for _ in 0..ROUNDS {
        measure(&[("HAProxy", haproxy, false), ("gateway", gateway, false)]);
    }
    model.configure(&gateway::DURABLE);
    gateway::durable(&model, 3);
    for _ in 0..ROUNDS {
        measure(&[
            ("own WAIT", direct, true),
            ("own WAIT, HAProxy", haproxy, true),
            ("durable", gateway, false),
        ]);
    }
    println!(
        "| connections × pipeline | way | writes a second | to direct | ms more |\n|---|---|---|---|---|"
    );
    for (((connections, pipeline), way), pairs) in measured {
        let median = |value: &dyn Fn(&[f64; 2]) -> f64| {
            let mut values: Vec<f64> = pairs.iter().map(value).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        };
        let (rate, ratio) = (median(&|it| it[0]), median(&|it| it[0] / it[1]));
        let more =
            median(&|it| (connections * pipeline) as f64 * 1000.0 * (1.0 / it[0] - 1.0 / it[1]));
        println!("| {connections} × {pipeline} | {way} | {rate:.0} | {ratio:.2} | {more:.2} |");
    }
    idle(&model, via);
}

fn start_haproxy(model: &Model, address: SocketAddr, server: SocketAddr) -> Process {
    let file = model.state().join("haproxy.cfg");
    let timeouts = "timeout connect 1s\n timeout client 1m\n timeout server 1m";
    let text = format!(
        "listen valkey\n mode tcp\n {timeouts}\n bind {address}\n server primary {server}\n"
    );
    fs::write(&file, text).expect("a file");
    let arguments = ["-f", file.to_str().expect("a path")];
    let process = Process::start(
        Path::new("/usr/sbin/haproxy"),
        &arguments,
        &model.state().join("haproxy.log"),
    );
    model.wait_until("HAProxy listens", A_UNIT, || {
        TcpStream::connect(address).map_err(|it| it.to_string())
    });
    process
}

/// Returns how many `SET` of 100 bytes are acknowledged in a second. A client that `waits` sends `WAIT 1` with each batch.
fn rate(
    model: &Model,
    address: SocketAddr,
    (connections, pipeline): (usize, usize),
    waits: bool,
) -> f64 {
    let login = cmd("AUTH")
        .arg("charmed-operator")
        .arg(&model.passwords().server)
        .get_packed_command();
    let client = async |number: usize, login: Vec<u8>| {
        let mut batch = pipe();
        for key in 0..pipeline {
            batch.set(format!("key:{number}:{key}"), "x".repeat(100));
        }
        if waits {
            batch.cmd("WAIT").arg(1).arg(0);
        }
        let batch = batch.get_packed_pipeline();
        let mut replies = vec![0; "+OK\r\n".len() * pipeline + ":1\r\n".len() * usize::from(waits)];
        let mut stream = tokio::net::TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        stream.write_all(&login).await?;
        stream.read_exact(&mut replies[..5]).await?;
        let (begun, mut count) = (Instant::now(), 0);
        while begun.elapsed() < TIME {
            stream.write_all(&batch).await?;
            stream.read_exact(&mut replies).await?;
            assert!(
                replies.starts_with(b"+OK"),
                "{}",
                String::from_utf8_lossy(&replies)
            );
            count += pipeline;
        }
        std::io::Result::Ok(count as f64 / begun.elapsed().as_secs_f64())
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let all =
        futures::future::join_all((0..connections).map(|number| client(number, login.clone())));
    let rates = runtime.expect("a runtime").block_on(all);
    rates
        .into_iter()
        .map(|it| it.expect("the connection works"))
        .sum()
}

/// Prints the memory of a gateway with many connections that have each had one reply.
fn idle(model: &Model, unit: &Unit) {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("more files");
    let file = fs::read_to_string(hooks::agent(model, &unit.name).join("valkey/gateway.pid"))
        .expect("a pid file");
    let parent = serde_json::from_str::<serde_json::Value>(&file).expect("JSON")["pid"].to_string();
    let child =
        fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).expect("a child");
    let memory_mib = || {
        let resident = |pid: &str| {
            let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("a process");
            let line = status
                .lines()
                .find_map(|it| it.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB"));
            line.and_then(|it| it.parse::<f64>().ok())
                .expect("its memory")
                / 1024.0
        };
        resident(&parent) + resident(child.trim())
    };
    let before = memory_mib();
    let allowed = limit.maximum.map_or(IDLE, |it| it / 2 - 100);
    let open: Vec<_> = (0..IDLE.min(allowed))
        .map(|_| gateway::connect(model, unit, A_UNIT).expect("a connection"))
        .collect();
    println!(
        "\nBoth processes: {before:.0} MiB, and {:.0} MiB with {} idle connections",
        memory_mib(),
        open.len()
    );
}
