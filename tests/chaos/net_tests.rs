//! Tests of the test network: if it did not block packets, every case would pass.

use std::{
    fs, io,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use crate::net::{
    ADMIN, ADMIN_ADDRESS, Action, CLIENT, CLIENT_ADDRESS, Direction, Net, remove_leftovers,
};

/// How long to wait for a packet, which takes microseconds.
const ARRIVAL: Duration = Duration::from_millis(400);

/// Sends a packet from one namespace to another; returns whether it arrives, or the error that the sender gets.
fn passes(net: &Net, from: (&str, Ipv4Addr), to: (&str, Ipv4Addr)) -> io::Result<bool> {
    let (sender, receiver) = (net.namespace(from.0), net.namespace(to.0));
    let bound = thread::spawn(move || {
        receiver.enter();
        UdpSocket::bind((to.1, 5000))
    });
    let receiver = bound.join().expect("the receiver is there")?;
    receiver.set_read_timeout(Some(ARRIVAL))?;
    let sent = thread::spawn(move || -> io::Result<()> {
        sender.enter();
        let socket = UdpSocket::bind((from.1, 0))?;
        socket.connect(SocketAddr::from((to.1, 5000)))?;
        socket.set_read_timeout(Some(ARRIVAL / 4))?;
        socket.send(b"x")?;
        match socket.recv(&mut [0; 1]) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            Err(error) => Err(error),
            Ok(_) => Err(io::Error::other("an answer that nobody sent")),
        }
    });
    let result = sent.join().expect("the sender is there");
    let arrived = receiver.recv(&mut [0; 1]).is_ok();
    result.map(|()| arrived)
}

#[test]
fn the_router_drops_and_rejects_the_given_packets() {
    let net = Net::new();
    let (here, there) = ((ADMIN, ADMIN_ADDRESS), (CLIENT, CLIENT_ADDRESS));
    for (direction, action, out, back) in [
        (Direction::Both, Action::Drop, "lost", "lost"),
        (Direction::Out, Action::Drop, "lost", "passes"),
        (Direction::In, Action::Drop, "passes", "lost"),
        (Direction::Both, Action::Reject, "rejected", "rejected"),
        (Direction::Out, Action::Reject, "rejected", "passes"),
        (Direction::In, Action::Reject, "passes", "rejected"),
    ] {
        let seen = |from, to| match passes(&net, from, to) {
            Ok(true) => "passes".to_owned(),
            Ok(false) => "lost".to_owned(),
            Err(error) if error.kind() == io::ErrorKind::HostUnreachable => "rejected".to_owned(),
            Err(error) => error.to_string(),
        };
        net.cut(here.1, &[there.1], direction, action);
        assert_eq!(
            (seen(here, there).as_str(), seen(there, here).as_str()),
            (out, back),
            "{direction:?} {action:?}"
        );
        net.heal();
        assert_eq!(
            (seen(here, there).as_str(), seen(there, here).as_str()),
            ("passes", "passes"),
            "healed after {direction:?} {action:?}"
        );
    }
}

/// A process that is killed when the test ends.
struct Sleeper(Child);

impl Drop for Sleeper {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn leftovers_of_crashed_runs_are_removed_and_networks_in_use_are_kept() {
    let net = Net::new();
    let _sweep = testkit::writers::lock(&crate::net::SWEEP);
    // No process has the ID 0, so this owner counts as gone.
    let orphan = format!("vochaos-0-1-{}", std::process::id());
    let space = format!("{orphan}-u0");
    let folder = std::env::temp_dir().join(format!("{orphan}-folder"));
    fs::create_dir_all(&folder).unwrap();
    let made = Command::new("ip").args(["netns", "add", &space]).status();
    assert!(made.unwrap().success());
    let mut sleeper = Sleeper(
        Command::new("nsenter")
            .arg(format!("--net=/run/netns/{space}"))
            .args(["sleep", "300"])
            .stdin(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let deadline = Instant::now() + Duration::from_secs(10);
    let comm = format!("/proc/{}/comm", sleeper.0.id());
    while fs::read_to_string(&comm).unwrap().trim() != "sleep" {
        assert!(Instant::now() < deadline, "the process does not start");
        thread::sleep(Duration::from_millis(10));
    }
    remove_leftovers();
    let ended = loop {
        if let Some(status) = sleeper.0.try_wait().unwrap() {
            break status;
        }
        assert!(Instant::now() < deadline, "the process still runs");
        thread::sleep(Duration::from_millis(10));
    };
    assert!(!ended.success());
    assert!(!fs::exists(format!("/run/netns/{space}")).unwrap());
    assert!(!folder.exists());
    assert!(
        fs::exists(format!("/run/netns/{}-router", net.name())).unwrap(),
        "the network of the current run is kept"
    );
}
