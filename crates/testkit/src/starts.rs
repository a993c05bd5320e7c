//! Checks that units start one at a time: a server starts only when all earlier units are members.

use std::{
    net::{IpAddr, SocketAddr, TcpStream},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use super::{
    meanwhile::meanwhile,
    model::{Model, SERVER_PORT},
};

/// Interval at which new servers are detected.
const POLL: Duration = Duration::from_millis(40);

/// Runs `body` and observes which servers start meanwhile.
///
/// # Panics
///
/// If a server started before the Sentinels of all earlier units listed each other.
pub fn one_at_a_time<T>(model: &Model, body: impl FnOnce() -> T) -> T {
    let (result, violations) = meanwhile(|done| watch(model, done), body);
    assert!(
        violations.is_empty(),
        "units did not start one at a time: {violations:?}"
    );
    result
}

fn watch(model: &Model, done: &AtomicBool) -> Vec<String> {
    let reachable = |model: &Model| -> Vec<IpAddr> {
        model
            .units()
            .into_iter()
            .map(|unit| unit.address)
            .filter(|address| is_reachable(*address))
            .collect()
    };
    let mut members = reachable(model);
    let mut violations = Vec::new();
    while !done.load(Ordering::Relaxed) {
        let fresh: Vec<IpAddr> = reachable(model)
            .into_iter()
            .filter(|address| !members.contains(address))
            .collect();
        if fresh.len() > 1 {
            violations.push(format!("{fresh:?} started together"));
        }
        for joining_unit in &fresh {
            for member in &members {
                violations.extend(too_early(model, *member, members.len(), *joining_unit));
            }
        }
        members.extend(fresh);
        thread::sleep(POLL);
    }
    violations
}

fn is_reachable(address: IpAddr) -> bool {
    TcpStream::connect_timeout(
        &SocketAddr::new(address, SERVER_PORT),
        Duration::from_millis(200),
    )
    .is_ok()
}

/// Returns an error text if `joining_unit` started before the Sentinel of `member` listed all other members.
fn too_early(
    model: &Model,
    member: IpAddr,
    members: usize,
    joining_unit: IpAddr,
) -> Option<String> {
    let known = model
        .sentinel(member)
        .and_then(|mut wire| wire.call(&["SENTINEL", "MASTER", "primary"]))
        .ok()
        .and_then(|view| view.field("num-other-sentinels")?.parse::<usize>().ok());
    (known.is_none_or(|known| known + 1 < members)).then(|| {
        format!("{joining_unit} started while the Sentinel of {member} listed {known:?} others of {members} members")
    })
}
