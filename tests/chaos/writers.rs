//! Clients on both sides of a fault that write continuously and record which server acknowledged each write, and when.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpStream},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use crate::net::Namespace;
use testkit::{
    model::{Model, SERVER_PORT},
    wire::{Reply, Wire},
    writes::{
        Found, act_as_client, ask_sentinel, find_keys, is_primary, lock, longest_gap, payload,
    },
};

/// Pause after each write; limits the load on two cores.
const PAUSE: Duration = Duration::from_millis(4);
/// Pause after a failure.
const RETRY: Duration = Duration::from_millis(10);
/// How long most clients wait for an answer before they try another server.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long a client that keeps its connection waits for an answer: longer than any fault lasts.
const STUBBORN: Duration = Duration::from_secs(60);
/// How long a client waits for a connection, a Sentinel, or the role of a server.
const ASKING: Duration = Duration::from_millis(300);
/// How long the replicas get to confirm a write, in milliseconds.
const CONFIRM: &str = "100";

/// How a client finds the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Asks the Sentinels, and again after each failure; has each write confirmed by the replicas (`WAIT`).
    Follows,
    /// Asks all servers in turn and uses the first that reports itself as the primary.
    Polls,
    /// Keeps its first server and its first connection, whatever happens.
    Stays,
}

/// One acknowledged write.
#[derive(Debug, Clone, Copy)]
pub struct Acknowledged {
    /// Number of the writer. The key consists of it and the number of the write.
    pub writer: usize,
    /// Number of the write.
    pub number: u64,
    /// When it was sent.
    pub sent: Instant,
    /// When the acknowledgement came.
    pub at: Instant,
    /// The server that acknowledged.
    pub server: IpAddr,
    /// How many replicas had confirmed it, if the writer asked.
    pub confirmed: i64,
}

#[derive(Debug)]
struct Shared {
    stop: AtomicBool,
    addresses: Vec<IpAddr>,
    first: IpAddr,
    server_password: String,
    sentinel_password: String,
}

#[derive(Debug)]
struct Writer {
    kind: Kind,
    /// Whether it is on the clients' side.
    outside: bool,
    log: Arc<Mutex<Vec<Acknowledged>>>,
    /// The current connection, so that waiting for an answer can be interrupted.
    current: Arc<Mutex<Option<TcpStream>>>,
    thread: Option<JoinHandle<()>>,
}

/// Running writers; stopped on drop.
#[derive(Debug)]
pub struct Writers {
    shared: Arc<Shared>,
    writers: Vec<Writer>,
}

impl Writers {
    /// Starts one writer of each kind in each of two namespaces.
    pub fn start(model: &Model, primary: IpAddr, outside: &Namespace, inside: &Namespace) -> Self {
        let passwords = model.passwords();
        let shared = Arc::new(Shared {
            stop: AtomicBool::new(false),
            addresses: model.units().into_iter().map(|unit| unit.address).collect(),
            first: primary,
            server_password: passwords.server.clone(),
            sentinel_password: passwords.sentinel.clone(),
        });
        let kinds = [Kind::Follows, Kind::Polls, Kind::Stays];
        let sides = [(outside, true), (inside, false)];
        let writers = sides
            .iter()
            .flat_map(|(namespace, outside)| kinds.map(|kind| (*namespace, *outside, kind)))
            .enumerate()
            .map(|(number, (namespace, outside, kind))| {
                let log = Arc::new(Mutex::new(Vec::new()));
                let current = Arc::new(Mutex::new(None));
                let client = Client {
                    number,
                    kind,
                    shared: Arc::clone(&shared),
                    log: Arc::clone(&log),
                    current: Arc::clone(&current),
                };
                let namespace = namespace.clone();
                let thread = thread::spawn(move || {
                    namespace.enter();
                    client.write_until_stopped();
                });
                Writer {
                    kind,
                    outside,
                    log,
                    current,
                    thread: Some(thread),
                }
            })
            .collect();
        let writers = Self { shared, writers };
        writers.flowing(model, |_, _| true);
        writers
    }

    /// Waits until every chosen writer has an acknowledgement newer than this call.
    pub fn flowing(&self, model: &Model, chosen: impl Fn(Kind, bool) -> bool) {
        let since = Instant::now();
        model.wait_until("the writers write", Duration::from_secs(40), || {
            let waiting: Vec<_> = self
                .writers
                .iter()
                .filter(|writer| chosen(writer.kind, writer.outside))
                .filter(|writer| lock(&writer.log).last().is_none_or(|last| last.at < since))
                .map(|writer| (writer.kind, writer.outside))
                .collect();
            if waiting.is_empty() {
                Ok(())
            } else {
                Err(format!("writers are stalled (kind, outside): {waiting:?}"))
            }
        });
    }

    /// Returns the longest time since `since` in which the outside writer of a kind got no acknowledgement.
    pub fn gap(&self, kind: Kind, since: Instant) -> Duration {
        self.writers
            .iter()
            .filter(|writer| writer.kind == kind && writer.outside)
            .map(|writer| longest_gap(lock(&writer.log).iter().map(|write| write.at), since))
            .max()
            .unwrap_or_default()
    }

    /// Returns all acknowledgements so far.
    pub fn acknowledged(&self) -> Vec<Acknowledged> {
        self.writers
            .iter()
            .flat_map(|writer| lock(&writer.log).clone())
            .collect()
    }

    /// Stops the writers; returns all acknowledged writes.
    pub fn finish(&mut self) -> Vec<Acknowledged> {
        self.shared.stop.store(true, Ordering::Relaxed);
        for writer in &mut self.writers {
            if let Some(stream) = lock(&writer.current).take() {
                let _ = stream.shutdown(Shutdown::Both);
            }
            if let Some(thread) = writer.thread.take() {
                thread.join().expect("a writer ended in a panic");
            }
        }
        self.acknowledged()
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for writer in &mut self.writers {
            if let Some(stream) = lock(&writer.current).take() {
                let _ = stream.shutdown(Shutdown::Both);
            }
            let _ = writer.thread.take().map(JoinHandle::join);
        }
    }
}

/// Returns the writes that are missing on a server.
pub fn missing(wire: &mut Wire, writes: &[Acknowledged]) -> Vec<Acknowledged> {
    let keys: Vec<String> = writes.iter().map(key).collect();
    let found = find_keys(wire, &keys);
    writes
        .iter()
        .zip(found)
        .filter_map(|(write, found)| match found {
            Found::Right => None,
            Found::Wrong(value) => panic!("{} holds a wrong value: {value}", key(write)),
            Found::Missing => Some(*write),
        })
        .collect()
}

/// Returns the addresses that acknowledged a write.
pub fn servers(writes: &[Acknowledged]) -> BTreeSet<IpAddr> {
    writes.iter().map(|write| write.server).collect()
}

/// Returns the key of a write.
pub fn key(write: &Acknowledged) -> String {
    key_of(write.writer, write.number)
}

fn key_of(writer: usize, number: u64) -> String {
    format!("c{writer}:{number}")
}

/// One writer in its thread.
struct Client {
    number: usize,
    kind: Kind,
    shared: Arc<Shared>,
    log: Arc<Mutex<Vec<Acknowledged>>>,
    current: Arc<Mutex<Option<TcpStream>>>,
}

impl Client {
    /// Writes until told to stop. Every key is written once, whether it was acknowledged or not.
    fn write_until_stopped(&self) {
        let mut connection: Option<(IpAddr, Wire)> = None;
        let mut number = 0;
        let mut tries = self.number;
        while !self.shared.stop.load(Ordering::Relaxed) {
            let Some((server, wire)) = connection.as_mut() else {
                tries += 1;
                connection = self.connect(tries).ok();
                if connection.is_none() {
                    thread::sleep(RETRY);
                }
                continue;
            };
            number += 1;
            let key = key_of(self.number, number);
            let sent = Instant::now();
            match wire.call(&["SET", &key, &payload(&key)]) {
                Ok(Reply::Text(text)) if text == "OK" => {
                    let (at, server) = (Instant::now(), *server);
                    let confirmed = if self.kind == Kind::Follows {
                        confirm(wire)
                    } else {
                        0
                    };
                    lock(&self.log).push(Acknowledged {
                        writer: self.number,
                        number,
                        sent,
                        at,
                        server,
                        confirmed,
                    });
                    thread::sleep(PAUSE);
                }
                // Refused: the server is no longer the primary, or it is fenced.
                Ok(_) => {
                    if self.kind != Kind::Stays {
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

    fn connect(&self, tries: usize) -> io::Result<(IpAddr, Wire)> {
        match self.kind {
            Kind::Stays => self.connect_to(self.shared.first, STUBBORN),
            Kind::Polls => self.poll(tries),
            Kind::Follows => {
                let addresses = &self.shared.addresses;
                for turn in 0..addresses.len() {
                    let sentinel = addresses[(tries + turn) % addresses.len()];
                    let password = &self.shared.sentinel_password;
                    if let Ok(primary) = ask_sentinel(sentinel, password, ASKING, None) {
                        return self.connect_to_primary(primary);
                    }
                }
                Err(io::Error::other("no Sentinel names a primary"))
            }
        }
    }

    fn poll(&self, tries: usize) -> io::Result<(IpAddr, Wire)> {
        let addresses = &self.shared.addresses;
        self.connect_to_primary(addresses[tries % addresses.len()])
    }

    fn connect_to_primary(&self, address: IpAddr) -> io::Result<(IpAddr, Wire)> {
        let (address, mut wire) = self.connect_to(address, PATIENCE)?;
        if is_primary(&mut wire)? {
            Ok((address, wire))
        } else {
            Err(io::Error::other("not a primary"))
        }
    }

    /// Connects to a server and makes the connection look like a client's, since the charm treats its own connections
    /// differently.
    fn connect_to(&self, address: IpAddr, patience: Duration) -> io::Result<(IpAddr, Wire)> {
        let stream = TcpStream::connect_timeout(&SocketAddr::new(address, SERVER_PORT), ASKING)?;
        *lock(&self.current) = Some(stream.try_clone()?);
        if self.shared.stop.load(Ordering::Relaxed) {
            return Err(io::Error::other("told to stop"));
        }
        let password = &self.shared.server_password;
        let mut wire = Wire::over(stream, "charmed-operator", password, patience)?;
        act_as_client(&mut wire, "chaos-client")?;
        Ok((address, wire))
    }
}

/// Returns how many of the two replicas have confirmed all writes of a connection.
fn confirm(wire: &mut Wire) -> i64 {
    match wire.call(&["WAIT", "2", CONFIRM]) {
        Ok(Reply::Number(replicas)) => replicas,
        _ => 0,
    }
}

/// Returns an IPv4 address, which all units have here.
pub fn v4(address: IpAddr) -> Ipv4Addr {
    match address {
        IpAddr::V4(address) => address,
        IpAddr::V6(address) => panic!("{address} is of version 6"),
    }
}
