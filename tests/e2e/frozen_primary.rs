//! A primary that freezes and wakes must not acknowledge the writes that wait in its sockets.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use testkit::{
    drills::IN_FLIGHT,
    hooks::signal,
    model::{A_UNIT, Model, SERVER_PORT},
    rescue::{Rescue, kept, missing, storage},
    wire::{Reply, Wire},
    writers::Writers,
};

/// Connections with writes that wait in the sockets of the frozen server.
const CONNECTIONS: usize = 20;

/// Writes on each connection, sent without waiting for replies.
const QUEUED: usize = 50;

/// Connections with writes that wait in the sockets of a frozen server.
struct Queued(Vec<Wire>);

impl Queued {
    fn connect(model: &Model, address: IpAddr) -> Self {
        let password = &model.passwords().server;
        let connect = |_| {
            Wire::connect(
                SocketAddr::new(address, SERVER_PORT),
                "charmed-operator",
                password,
                Duration::from_secs(15),
            )
            .expect("the primary answers")
        };
        Self((0..CONNECTIONS).map(connect).collect())
    }

    fn send(&mut self) {
        for (connection, wire) in self.0.iter_mut().enumerate() {
            for number in 0..QUEUED {
                let key = format!("queued:{connection}:{number}");
                wire.send(&["SET", &key, "1"]).expect("the socket takes it");
            }
        }
    }

    /// Reads the replies until the connections end; returns the acknowledged keys.
    fn acknowledged(self) -> Vec<String> {
        let readers: Vec<_> = self
            .0
            .into_iter()
            .enumerate()
            .map(|(connection, mut wire)| {
                thread::spawn(move || {
                    (0..QUEUED)
                        .map_while(|number| wire.receive().ok().map(|reply| (number, reply)))
                        .filter(|(_, reply)| *reply == Reply::Text("OK".to_owned()))
                        .map(|(number, _)| format!("queued:{connection}:{number}"))
                        .collect::<Vec<_>>()
                })
            })
            .collect();
        readers
            .into_iter()
            .flat_map(|reader| reader.join().expect("a reader"))
            .collect()
    }
}

#[test]
fn a_frozen_primary_that_was_replaced_is_killed_before_it_wakes() {
    let model = Model::new().detecting().with_units(3);
    let writers = Writers::start_usual(&model);
    let frozen = model.settled(3, A_UNIT).primary;
    let mut queued = Queued::connect(&model, frozen.address);
    let process = model.server_process(frozen.address);
    signal(process, Signal::STOP);
    queued.send();
    let stopped = Instant::now();
    model.promoted(&frozen);
    let since = Instant::now();
    println!("promoted {:?} after the freeze", stopped.elapsed());
    model.wait_until("the frozen server is stopped", A_UNIT, || {
        let process = Pid::from_raw(process).expect("a process id");
        match test_kill_process(process) {
            Err(rustix::io::Errno::SRCH) => Ok(()),
            Ok(()) if has_ended(process) => Ok(()),
            other => Err(format!("it still runs: {other:?}")),
        }
    });
    println!("stopped {:?} after the promotion", since.elapsed());
    // Has no effect: the process is gone.
    let _ = kill_process(Pid::from_raw(process).expect("a process id"), Signal::CONT);
    assert_eq!(queued.acknowledged(), Vec::<String>::new());
    let settled = model.settled(3, A_UNIT * 2);
    assert_ne!(settled.primary.name, frozen.name);
    writers.expect_lost_at_most(IN_FLIGHT, &model, &settled.primary);
}

/// Returns whether a process has ended, even if its parent has not collected it yet.
pub fn has_ended(process: Pid) -> bool {
    std::fs::read_to_string(format!("/proc/{}/stat", process.as_raw_nonzero()))
        .map_or(true, |stat| stat.contains(") Z"))
}

#[test]
fn a_server_that_freezes_briefly_keeps_running() {
    let model = Model::new().detecting().with_units(3);
    let primary = model.settled(3, A_UNIT).primary;
    let process = model.server_process(primary.address);
    // Shorter than the detection time, and longer than the watcher takes to notice the silence.
    signal(process, Signal::STOP);
    thread::sleep(Duration::from_secs(3));
    signal(process, Signal::CONT);
    let settled = model.settled(3, A_UNIT);
    assert_eq!(settled.primary.name, primary.name);
    assert_eq!(model.server_process(primary.address), process);
}

#[test]
fn a_frozen_primary_that_was_not_replaced_keeps_running() {
    let model = Model::new().detecting().with_units(3);
    let settled = model.settled(3, A_UNIT);
    let process = model.server_process(settled.primary.address);
    // Without a majority of Sentinels no replica is promoted, so the frozen server has the only current copy.
    for replica in &settled.replicas {
        model.handle(&["freeze", &replica.name]);
    }
    signal(process, Signal::STOP);
    thread::sleep(Duration::from_secs(10));
    signal(process, Signal::CONT);
    for replica in &settled.replicas {
        model.handle(&["thaw", &replica.name]);
    }
    model.settled(3, A_UNIT * 2);
}

#[test]
fn a_frozen_unit_becomes_a_replica_when_it_wakes() {
    let model = Model::new().detecting().with_units(3);
    let writers = Writers::start_usual(&model);
    let frozen = model.settled(3, A_UNIT).primary;
    let mut queued = Queued::connect(&model, frozen.address);
    model.handle(&["freeze", &frozen.name]);
    queued.send();
    model.promoted(&frozen);
    writers.flowing(&model);
    model.handle(&["thaw", &frozen.name]);
    let acknowledged = queued.acknowledged();
    let settled = model.settled(3, A_UNIT * 2);
    assert_ne!(settled.primary.name, frozen.name);
    let all = acknowledged.len();
    let lost = {
        let mut wire = model
            .server(settled.primary.address)
            .expect("the primary answers");
        missing(&mut wire, &acknowledged)
    };
    println!(
        "{all} of {} queued writes were acknowledged on waking, {} of them are lost",
        CONNECTIONS * QUEUED,
        lost.len()
    );
    // When the whole unit wakes, the server executes what waits in its sockets before anything else can act. No more
    // than these writes can be lost, and they are preserved.
    if !lost.is_empty() {
        let sets = kept(&storage(&model, &frozen));
        let newest = sets.last().expect("a data set is preserved");
        let not_preserved = Rescue::of(newest, Path::new("valkey-server")).missing(&model, &lost);
        assert_eq!(not_preserved, Vec::<String>::new());
    }
    writers.expect_lost_at_most(4 * IN_FLIGHT, &model, &settled.primary);
}

#[test]
fn a_primary_that_is_replaced_during_a_script_loses_no_acknowledged_write() {
    let model = Model::new().detecting().with_units(3);
    let writers = Writers::start_usual(&model);
    let busy = model.settled(3, A_UNIT).primary;
    let address = SocketAddr::new(busy.address, SERVER_PORT);
    let password = &model.passwords().server;
    let mut wire =
        Wire::connect(address, "charmed-operator", password, A_UNIT).expect("the primary answers");
    let reply = wire.call(&["EVAL", "redis.call('SET', 'x', 1) while true do end", "0"]);
    println!("the script ended: {reply:?}");
    // A script that has written ends only with its server. Every acknowledged write must still exist.
    model.promoted(&busy);
    let settled = model.settled(3, A_UNIT * 2);
    writers.expect_nothing_lost(&model, &settled.primary);
}

/// These need the whole machine, so only the tier `timing` has them.
mod alone {
    use super::*;

    /// Connections that keep a healthy primary busy with large values.
    const BUSY_CONNECTIONS: usize = 20;

    /// How long they write as fast as they can.
    const BUSY_FOR: Duration = Duration::from_secs(6);

    /// Time between the writes of each connection after that: a load that replicas on a small machine can follow.
    const PAUSE: Duration = Duration::from_millis(100);

    /// How long they write more slowly before the switchover.
    const CALM: Duration = Duration::from_secs(3);

    /// Writes large values until the server is no longer the primary. Returns how many writes it accepted, and when it
    /// refused others.
    fn write_large_values(mut wire: Wire, number: usize, begun: Instant) -> (usize, Vec<Instant>) {
        // 100 KB to 1 MB, another size on each connection.
        let value = "x".repeat(100_000 + number * 900_000 / BUSY_CONNECTIONS);
        let key = format!("busy:{number}");
        let (mut taken, mut refused) = (0, Vec::new());
        let deadline = Instant::now() + A_UNIT * 2;
        while Instant::now() < deadline {
            if begun.elapsed() > BUSY_FOR {
                thread::sleep(PAUSE);
            }
            match wire.call(&["SET", &key, &value]) {
                Ok(Reply::Text(_)) => taken += 1,
                Ok(Reply::Refused(why)) if why.starts_with("NOREPLICAS") => {
                    refused.push(Instant::now());
                }
                // The switchover makes this server a replica and closes the connections of clients.
                _ => break,
            }
        }
        (taken, refused)
    }

    /// Returns whether the server had good replicas both before and after `at`, according to its own answers.
    fn was_healthy(answers: &[(Instant, bool)], at: Instant) -> bool {
        let after = answers.partition_point(|(answered, _)| *answered < at);
        let around = answers[after.saturating_sub(1)..].iter().take(2);
        around.filter(|(_, good)| *good).count() == 2
    }

    #[test]
    fn a_busy_primary_keeps_accepting_writes() {
        let model = Model::new().detecting();
        model.deploy(3, &[]);
        let primary = model.settled(3, A_UNIT * 3).primary;
        let password = &model.passwords().server;
        let connect = || {
            let address = SocketAddr::new(primary.address, SERVER_PORT);
            Wire::connect(address, "charmed-operator", password, A_UNIT)
                .expect("the primary answers")
        };
        // One value that is larger than the backlog for replicas.
        let mut asking = connect();
        let stored = asking.call(&["SET", "large", &"x".repeat(150_000_000)]);
        let stored = stored.expect("an answer");
        assert_eq!(stored.text().as_deref(), Some("OK"), "{stored}");
        let copies = asking.call(&["WAIT", "2", "30000"]).expect("an answer");
        assert_eq!(copies, Reply::Number(2), "replicas that have the value");

        let begun = Instant::now();
        let writers: Vec<_> = (0..BUSY_CONNECTIONS)
            .map(|number| (connect(), number))
            .map(|(wire, number)| thread::spawn(move || write_large_values(wire, number, begun)))
            .collect();
        let mut answers = Vec::new();
        while begun.elapsed() < BUSY_FOR + CALM {
            let info = asking.call(&["INFO", "replication"]).expect("an answer");
            // On a machine that is too small for this load, the server itself loses contact with its replicas.
            let good = !info.to_string().contains("min_slaves_good_slaves:0");
            answers.push((Instant::now(), good));
            thread::sleep(Duration::from_millis(20));
        }
        model.switch_over(None);
        let (mut taken, mut refused) = (0, Vec::new());
        for writer in writers {
            let (accepted, others) = writer.join().expect("a writer");
            taken += accepted;
            refused.extend(others);
        }
        let unfounded = refused.iter().filter(|at| was_healthy(&answers, **at));
        let unfounded = unfounded.count();
        println!(
            "{taken} writes, {} refused, {unfounded} of them by a healthy primary; {} of {} answers with good replicas",
            refused.len(),
            answers.iter().filter(|(_, good)| *good).count(),
            answers.len()
        );
        assert!(taken > 100, "hardly anything was written");
        assert_eq!(unfounded, 0, "a healthy primary refused writes");
        let after = model.settled(3, A_UNIT * 2).primary;
        assert_ne!(after.name, primary.name);
    }
}
