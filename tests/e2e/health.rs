//! Units report their role over HTTP, and clients that know only the address of `HAProxy` follow the primary.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal};
use tempfile::TempDir;
use testkit::{
    drills::IN_FLIGHT,
    hooks::signal,
    model::{A_UNIT, Model, Unit},
    programs::repository,
    timing,
    wire::Wire,
    writers::{Kind, Writers},
};

use crate::frozen_primary::has_ended;

const PORT: u16 = 8008;

/// Timeout of connections and replies.
const ANSWER: Duration = Duration::from_secs(2);

/// Longest time from a promotion until clients write again: `HAProxy` has to notice it.
const RESUMED: Duration = Duration::from_secs(3);

/// Sends the head of a request and returns the status and the body of the answer.
fn send(address: IpAddr, head: &str) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect_timeout(&SocketAddr::new(address, PORT), ANSWER)?;
    stream.set_read_timeout(Some(ANSWER))?;
    write!(stream, "{head}\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let status = answer.split(' ').nth(1).and_then(|word| word.parse().ok());
    let status = status.ok_or_else(|| io::Error::other(format!("no status: {answer:?}")))?;
    let (_, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    Ok((status, body.to_owned()))
}

/// Returns the status of a health check; 0 if nothing answers.
pub fn check(unit: &Unit, path: &str) -> u16 {
    send(unit.address, &format!("GET {path} HTTP/1.1\r\nhost: x")).map_or(0, |(status, _)| status)
}

/// `HAProxy` with the configuration of its how-to guide.
struct HaProxy {
    process: Child,
    primary: SocketAddr,
    replicas: SocketAddr,
    _directory: TempDir,
}

impl HaProxy {
    fn start(model: &Model) -> Self {
        let guide = fs::read_to_string(repository().join("docs/how-to/haproxy.md")).unwrap();
        let (_, rest) = guide.split_once("```haproxy\n").unwrap();
        let (text, _) = rest.split_once("   ```").unwrap();
        let mut text = text.to_owned();
        let mut replace = |from: &str, to: &str| {
            assert!(text.contains(from), "the guide has no {from}: {text}");
            text = text.replace(from, to);
        };
        for (number, unit) in model.units().iter().enumerate() {
            replace(&format!("10.0.0.1{number}:"), &format!("{}:", unit.address));
        }
        let [primary, replicas] = [6379, 6380].map(|port| {
            let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            let free = free.local_addr().unwrap();
            replace(&format!("bind :{port}"), &format!("bind {free}"));
            free
        });
        let directory = TempDir::new().unwrap();
        let file = directory.path().join("haproxy.cfg");
        fs::write(&file, text).unwrap();
        let process = Command::new("/usr/sbin/haproxy")
            .arg("-db")
            .arg("-f")
            .arg(file)
            .stdin(Stdio::null())
            .spawn()
            .expect("`scripts/setup --clients` installs HAProxy");
        Self {
            process,
            primary,
            replicas,
            _directory: directory,
        }
    }
}

impl Drop for HaProxy {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns when one of `units` becomes a primary, while `change` causes it.
fn promotion(model: &Model, units: &[Unit], change: impl FnOnce()) -> Instant {
    // A failover ends all connections of the new primary.
    let is_promoted = |unit: &Unit| {
        let wire = model.server(unit.address);
        wire.and_then(|mut wire| wire.is_primary()).unwrap_or(false)
    };
    thread::scope(|scope| {
        let watcher = scope.spawn(move || {
            let deadline = Instant::now() + A_UNIT;
            while !units.iter().any(is_promoted) {
                assert!(Instant::now() < deadline, "no replica was promoted");
                thread::sleep(Duration::from_millis(2));
            }
            Instant::now()
        });
        change();
        watcher.join().expect("a replica was promoted")
    })
}

#[test]
fn clients_of_haproxy_follow_the_primary() {
    let model = Model::new().detecting();
    model.deploy(3, &[("health-port", "8008")]);
    let before = model.settled(3, A_UNIT * 3);
    for unit in model.units() {
        let is_primary = unit.name == before.primary.name;
        for (path, passes) in [
            ("/primary", is_primary),
            ("/replica", !is_primary),
            ("/read-only", true),
            ("/health", true),
        ] {
            let expected = if passes { 200 } else { 503 };
            assert_eq!(check(&unit, path), expected, "{path} of {}", unit.name);
        }
    }
    let proxy = HaProxy::start(&model);
    let writers = Writers::start(&model, &[Kind::Knows(proxy.primary); 3]);

    let promoted = promotion(&model, &before.replicas, || {
        model.switch_over(None);
    });
    writers.flowing(&model);
    let resumed = writers.resumed_after(promoted);
    timing::at_most("writes resumed after a switchover", resumed, RESUMED);

    let before = model.settled(3, A_UNIT);
    let promoted = promotion(&model, &before.replicas, || {
        model.handle(&["kill", &before.primary.name]);
    });
    writers.flowing(&model);
    let resumed = writers.resumed_after(promoted);
    timing::at_most("writes resumed after a failover", resumed, RESUMED);

    model.handle(&["reboot", &before.primary.name]);
    let primary = model.settled(3, A_UNIT * 2).primary;
    model.wait_until("clients that only read get a replica", A_UNIT, || {
        let password = &model.passwords().server;
        let wire = Wire::connect(proxy.replicas, "charmed-operator", password, ANSWER);
        match wire.and_then(|mut wire| wire.is_primary()) {
            Ok(false) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    writers.expect_lost_at_most(IN_FLIGHT, &model, &primary);
}

/// Clients that keep the health port of a unit busy until `stop` is set.
fn attack(unit: &Unit, stop: &AtomicBool) {
    let address = SocketAddr::new(unit.address, PORT);
    let mut slow = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        if let Ok(mut stream) = TcpStream::connect_timeout(&address, ANSWER) {
            let _ = stream.write_all(b"GET /primary HTTP/1.1\r\nx: ");
            slow.push(stream);
        }
        slow.truncate(500);
        check(unit, "/primary");
        let _ = send(
            unit.address,
            &format!("GET / HTTP/1.1\r\nx: {}", "x".repeat(100_000)),
        );
    }
}

/// The watcher has to notice the silence of a frozen primary, whatever its HTTP clients do.
#[test]
fn a_frozen_primary_is_unhealthy_and_killed_in_spite_of_hostile_clients() {
    let model = Model::new().detecting().with_units(3);
    model.configure(&[("health-port", "8008")]);
    let frozen = model.settled(3, A_UNIT).primary;
    model.wait_until("the primary is healthy", A_UNIT, || {
        match check(&frozen, "/primary") {
            200 => Ok(()),
            other => Err(other.to_string()),
        }
    });
    let process = model.server_process(frozen.address);
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| attack(&frozen, &stop));
        }
        let _stop = Stop(&stop);
        signal(process, Signal::STOP);
        let stopped = Instant::now();
        model.wait_until("the frozen server is unhealthy", A_UNIT, || {
            match check(&frozen, "/health") {
                503 => Ok(()),
                other => Err(other.to_string()),
            }
        });
        println!("unhealthy {:?} after the freeze", stopped.elapsed());
        model.promoted(&frozen);
        model.wait_until("the frozen server is killed", A_UNIT, || {
            if has_ended(Pid::from_raw(process).expect("a process id")) {
                Ok(())
            } else {
                Err("it still runs".to_owned())
            }
        });
        println!("killed {:?} after the freeze", stopped.elapsed());
    });
    model.settled(3, A_UNIT * 2);
}

/// Ends the attack, also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
