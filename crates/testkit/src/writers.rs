//! Clients that write continuously, record every acknowledged write, and check all of them at the end.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use super::{
    model::{A_UNIT, Model, SERVER_PORT},
    names::PodNames,
    wire::{Reply, Wire},
    writes::{
        Found, act_as_client, ask_sentinel, find_keys, is_primary, lock, longest_gap, payload,
    },
};

/// Pause after each write. It is short, so that gaps can be measured.
const PAUSE: Duration = Duration::from_millis(2);

/// The same for the default set, which runs in several tests at once. Together, its writers write every 2 ms.
const USUAL_PAUSE: Duration = Duration::from_millis(8);
/// Pause after a failed write.
const RETRY: Duration = Duration::from_millis(5);
/// Timeout of a write. The client then reconnects.
const PATIENCE: Duration = Duration::from_secs(1);
/// Timeout of a query to a Sentinel. The client then asks the next one.
const SENTINEL_PATIENCE: Duration = Duration::from_millis(300);

/// How a client finds the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Queries the Sentinels, and queries them again after a failed write.
    FollowsSentinel,
    /// Keeps its connection as long as it is open, even if writes are refused. Queries the Sentinels only to
    /// reconnect.
    Stays,
    /// Connects to this address only, for example that of a load balancer. Keeps its connection as long as it is open,
    /// even if writes are refused.
    Knows(SocketAddr),
}

/// An acknowledged write.
#[derive(Debug, Clone, Copy)]
struct Acknowledged {
    number: u64,
    at: Instant,
}

/// State that all writers of a test share.
#[derive(Debug)]
struct Shared {
    stop: AtomicBool,
    pause: Duration,
    addresses: Mutex<Vec<IpAddr>>,
    /// DNS resolver, if units have host names. Names are then resolved for every connection.
    names: Option<PodNames>,
    server_password: String,
    sentinel_password: String,
}

/// Number of acknowledged writes without which a check says little.
const ENOUGH: usize = 100;

/// Result of checking the acknowledged writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// Number of acknowledged writes.
    pub acknowledged: usize,
    /// Number of acknowledged writes that are missing.
    pub lost: usize,
    /// Number of acknowledged writes with a wrong value.
    pub corrupt: usize,
    /// The first few missing or wrong writes.
    pub examples: Vec<String>,
}

impl Verdict {
    /// Asserts that every acknowledged write is present with the right value, and that there were enough writes.
    pub fn expect_nothing_lost(&self) {
        assert!(self.acknowledged > ENOUGH, "too few writes: {self:?}");
        assert!(
            self.lost == 0 && self.corrupt == 0,
            "acknowledged writes are lost: {self:?}"
        );
    }

    /// Asserts that at most `most` acknowledged writes are missing and that none has a wrong value.
    ///
    /// An unplanned failover may lose the last writes, because they may not have reached the replicas.
    pub fn expect_lost_at_most(&self, most: usize) {
        assert!(self.acknowledged > ENOUGH, "too few writes: {self:?}");
        assert!(
            self.lost <= most && self.corrupt == 0,
            "more than {most} acknowledged writes are lost: {self:?}"
        );
    }
}

/// Running writers. They stop when this is dropped.
#[derive(Debug)]
pub struct Writers {
    shared: Arc<Shared>,
    logs: Vec<Arc<Mutex<Vec<Acknowledged>>>>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    /// Starts writers of the given kinds.
    pub fn start(model: &Model, kinds: &[Kind]) -> Self {
        Self::paced(model, kinds, PAUSE)
    }

    fn paced(model: &Model, kinds: &[Kind], pause: Duration) -> Self {
        let passwords = model.passwords();
        let shared = Arc::new(Shared {
            stop: AtomicBool::new(false),
            pause,
            addresses: Mutex::new(addresses(model)),
            names: model.names(),
            server_password: passwords.server.clone(),
            sentinel_password: passwords.sentinel.clone(),
        });
        let logs: Vec<_> = kinds
            .iter()
            .map(|_| Arc::new(Mutex::new(Vec::new())))
            .collect();
        let threads = kinds
            .iter()
            .zip(&logs)
            .enumerate()
            .map(|(index, (kind, log))| {
                let (kind, shared, log) = (*kind, Arc::clone(&shared), Arc::clone(log));
                thread::spawn(move || write_on(index, kind, &shared, &log))
            })
            .collect();
        let writers = Self {
            shared,
            logs,
            threads,
        };
        writers.flowing(model);
        writers
    }

    /// Starts the default set: three writers that follow Sentinel and one that keeps its connection.
    pub fn start_usual(model: &Model) -> Self {
        Self::paced(
            model,
            &[
                Kind::FollowsSentinel,
                Kind::FollowsSentinel,
                Kind::FollowsSentinel,
                Kind::Stays,
            ],
            USUAL_PAUSE,
        )
    }

    /// Updates the addresses of the units.
    pub fn refresh(&self, model: &Model) {
        *lock(&self.shared.addresses) = addresses(model);
    }

    /// Waits until every writer has received an acknowledgement since this call.
    pub fn flowing(&self, model: &Model) {
        let since = Instant::now();
        model.wait_until("every writer succeeds", Duration::from_secs(30), || {
            let waiting = self
                .logs
                .iter()
                .filter(|log| lock(log).last().is_none_or(|last| last.at < since))
                .count();
            if waiting == 0 {
                Ok(())
            } else {
                Err(format!("{waiting} writers make no progress"))
            }
        });
    }

    /// Returns the longest time since `since` in which any writer received no acknowledgement.
    pub fn longest_gap(&self, since: Instant) -> Duration {
        self.logs
            .iter()
            .map(|log| longest_gap(lock(log).iter().map(|write| write.at), since))
            .max()
            .unwrap_or_default()
    }

    /// Returns the time from `since` until every writer had received an acknowledgement. Call this after
    /// [`Writers::flowing`].
    pub fn resumed_after(&self, since: Instant) -> Duration {
        let first = |log: &Arc<Mutex<Vec<Acknowledged>>>| {
            let log = lock(log);
            let first = log.iter().find(|write| write.at >= since);
            first.map_or_else(|| since.elapsed(), |write| write.at - since)
        };
        self.logs.iter().map(first).max().unwrap_or_default()
    }

    /// Returns the number of acknowledged writes so far.
    pub fn acknowledged(&self) -> usize {
        self.logs.iter().map(|log| lock(log).len()).sum()
    }

    /// Stops the writers and looks up every acknowledged write on the primary at `address`.
    pub fn verify(mut self, model: &Model, address: IpAddr) -> Verdict {
        model.wait_until("clients have written enough", A_UNIT, || {
            let count = self.acknowledged();
            (count > ENOUGH)
                .then_some(())
                .ok_or_else(|| format!("{count} writes"))
        });
        self.finish();
        let mut verdict = Verdict {
            acknowledged: 0,
            lost: 0,
            corrupt: 0,
            examples: Vec::new(),
        };
        let mut wire = model
            .server(address)
            .expect("cannot connect to the primary to check the writes");
        for (writer, log) in self.logs.iter().enumerate() {
            let log = lock(log);
            verdict.acknowledged += log.len();
            let keys: Vec<String> = log.iter().map(|write| key(writer, write.number)).collect();
            for (key, found) in keys.iter().zip(find_keys(&mut wire, &keys)) {
                let wrong = match found {
                    Found::Right => continue,
                    Found::Wrong(_) => &mut verdict.corrupt,
                    Found::Missing => &mut verdict.lost,
                };
                *wrong += 1;
                if verdict.examples.len() < 5 {
                    verdict.examples.push(format!("{key}: {found:?}"));
                }
            }
        }
        verdict
    }

    /// Waits until all writers succeed, stops them, and asserts that `primary` has every acknowledged write.
    pub fn expect_nothing_lost(self, model: &Model, primary: &super::model::Unit) {
        self.flowing(model);
        self.verify(model, primary.address).expect_nothing_lost();
    }

    /// Waits until all writers succeed, stops them, and asserts that `primary` lacks at most `most` acknowledged
    /// writes.
    pub fn expect_lost_at_most(self, most: usize, model: &Model, primary: &super::model::Unit) {
        self.flowing(model);
        self.verify(model, primary.address)
            .expect_lost_at_most(most);
    }

    fn finish(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.finish();
    }
}

fn addresses(model: &Model) -> Vec<IpAddr> {
    model.units().into_iter().map(|unit| unit.address).collect()
}

fn key(writer: usize, number: u64) -> String {
    format!("w{writer}:{number}")
}

/// Writes until `shared.stop` is set. Every key is written only once, even if the write fails.
fn write_on(writer: usize, kind: Kind, shared: &Shared, log: &Mutex<Vec<Acknowledged>>) {
    let mut connection = None;
    let mut number = 0;
    while !shared.stop.load(Ordering::Relaxed) {
        let Some(wire) = connection.as_mut() else {
            connection = match kind {
                Kind::Knows(address) => connect_to(address, shared),
                Kind::FollowsSentinel | Kind::Stays => {
                    connect(shared, writer + usize::try_from(number).unwrap_or(0))
                }
            }
            .ok();
            if connection.is_none() {
                number += 1;
                thread::sleep(RETRY);
            }
            continue;
        };
        number += 1;
        match write(wire, &key(writer, number), number % 2 == 0) {
            Ok(Reply::Text(text)) if text == "OK" => {
                lock(log).push(Acknowledged {
                    number,
                    at: Instant::now(),
                });
                thread::sleep(shared.pause);
            }
            // The server is no longer the primary, or its write fence is engaged.
            Ok(_) => {
                if kind == Kind::FollowsSentinel {
                    connection = None;
                }
                thread::sleep(RETRY);
            }
            Err(_) => {
                connection = None;
                thread::sleep(RETRY);
            }
        }
    }
}

/// Writes a key, and returns the reply to that write. Servers log, replay and replicate transactions in their own way.
fn write(wire: &mut Wire, key: &str, in_transaction: bool) -> io::Result<Reply> {
    let payload = payload(key);
    let set = vec!["SET", key, &payload];
    if !in_transaction {
        return wire.call(&set);
    }
    // With a single write, the server would pass it on without the transaction.
    let replies = wire.call_all(&[vec!["MULTI"], vec!["SET", key, ""], set, vec!["EXEC"]])?;
    let result = replies.last().and_then(|results| results.list().last());
    Ok(result.cloned().unwrap_or(Reply::Nil))
}

/// Connects to the primary that the first reachable Sentinel names, like Sentinel's clients.
fn connect(shared: &Shared, first: usize) -> io::Result<Wire> {
    let names = shared.names.as_ref();
    let addresses = match names {
        Some(names) => names.all_addresses()?,
        None => lock(&shared.addresses).clone(),
    };
    for turn in 0..addresses.len() {
        let address = addresses[(first + turn) % addresses.len()];
        let password = &shared.sentinel_password;
        let asked = ask_sentinel(address, password, SENTINEL_PATIENCE, names);
        let Ok(primary) = asked else {
            continue;
        };
        let address = SocketAddr::new(primary, SERVER_PORT);
        let password = &shared.server_password;
        let mut wire = Wire::connect(address, "charmed-operator", password, PATIENCE)?;
        if is_primary(&mut wire)? {
            act_as_client(&mut wire, "e2e-client")?;
            return Ok(wire);
        }
    }
    Err(io::Error::other("no Sentinel names a primary"))
}

fn connect_to(address: SocketAddr, shared: &Shared) -> io::Result<Wire> {
    let password = &shared.server_password;
    let mut wire = Wire::connect(address, "charmed-operator", password, PATIENCE)?;
    act_as_client(&mut wire, "e2e-client")?;
    Ok(wire)
}
