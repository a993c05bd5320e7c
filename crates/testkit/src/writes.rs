//! Shared code of all clients that write in tests: the written values, queries to Sentinels, and the check of the
//! writes.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use super::{
    model::SENTINEL_PORT,
    names::PodNames,
    wire::{Reply, Wire},
};

/// Number of keys that are read in one request.
const BATCH: usize = 500;

/// Result of looking up a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// The key has the value that was written.
    Right,
    /// The key has another value.
    Wrong(String),
    /// The key does not exist.
    Missing,
}

/// Returns the value for a key. It is derived from the key, so that a wrong or incomplete value is detected.
pub fn payload(key: &str) -> String {
    // FNV-1a, 64 bit.
    let sum = key.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
        (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    format!("{key}={sum:016x}")
}

/// Looks up keys on a server. The results are in the same order.
///
/// # Panics
///
/// If the server does not answer.
pub fn find_keys(wire: &mut Wire, keys: &[String]) -> Vec<Found> {
    let mut found = Vec::with_capacity(keys.len());
    for batch in keys.chunks(BATCH) {
        let command: Vec<&str> = ["MGET"]
            .into_iter()
            .chain(batch.iter().map(String::as_str))
            .collect();
        let values = wire.call(&command).expect("cannot read what was written");
        assert_eq!(values.list().len(), batch.len(), "MGET: {values}");
        found.extend(
            batch
                .iter()
                .zip(values.list())
                .map(|(key, value)| match value {
                    Reply::Text(text) if *text == payload(key) => Found::Right,
                    Reply::Text(text) => Found::Wrong(text.clone()),
                    _ => Found::Missing,
                }),
        );
    }
    found
}

/// Returns the longest time between two acknowledgements since `since`, including the time since the last one.
pub fn longest_gap(acknowledged: impl Iterator<Item = Instant>, since: Instant) -> Duration {
    let mut previous = since;
    let mut longest = Duration::ZERO;
    for at in acknowledged.filter(|at| *at >= since) {
        longest = longest.max(at.duration_since(previous));
        previous = at;
    }
    longest.max(previous.elapsed())
}

/// Returns whether a server reports itself as the primary.
///
/// # Errors
///
/// If the server does not answer.
pub fn is_primary(wire: &mut Wire) -> io::Result<bool> {
    let role = wire.call(&["ROLE"])?;
    Ok(role.list().first().and_then(Reply::text).as_deref() == Some("master"))
}

/// Creates a regular user and logs in as that user, because the charm treats connections of its internal users
/// differently.
///
/// # Errors
///
/// If the server refuses a command.
pub fn act_as_client(wire: &mut Wire, user: &str) -> io::Result<()> {
    let make = [
        "ACL", "SETUSER", user, "reset", "on", ">client", "~*", "+@all",
    ];
    for command in [&make[..], &["AUTH", user, "client"]] {
        match wire.call(command)? {
            Reply::Text(text) if text == "OK" => {}
            other => return Err(io::Error::other(format!("cannot act as a client: {other}"))),
        }
    }
    Ok(())
}

/// Asks a Sentinel for the address of the primary, like Sentinel's clients. Resolves the address if it is a host
/// name.
///
/// # Errors
///
/// If the Sentinel does not answer in time or names no primary.
pub fn ask_sentinel(
    address: IpAddr,
    password: &str,
    patience: Duration,
    names: Option<&PodNames>,
) -> io::Result<IpAddr> {
    let address = SocketAddr::new(address, SENTINEL_PORT);
    let mut wire = Wire::connect(address, "charmed-sentinel-operator", password, patience)?;
    let reply = wire.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "primary"])?;
    let host = reply.list().first().and_then(Reply::text);
    let host = host.ok_or_else(|| io::Error::other(format!("{address} names no primary")))?;
    match (host.parse(), names) {
        (Ok(address), _) => Ok(address),
        (Err(_), Some(names)) => names.resolve(&host),
        (Err(error), None) => Err(io::Error::other(format!("{address} names {host}: {error}"))),
    }
}

/// Locks a mutex, even if a writer's thread has panicked while it held it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
