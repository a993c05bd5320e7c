//! One writer: it finds the primary in its own way, writes, and records what it was told.

use std::{
    io,
    net::{IpAddr, Shutdown, SocketAddr, TcpStream},
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use super::{content::Write, lock};
use crate::{
    model::{SENTINEL_PORT, SERVER_PORT},
    names::PodNames,
    wire::{Reply, Wire},
};

/// Pause after a failure.
const RETRY: Duration = Duration::from_millis(5);
/// Timeout of a write. The client then connects again.
const PATIENCE: Duration = Duration::from_secs(1);
/// The same for a client that keeps its connection: longer than any fault lasts.
const STUBBORN: Duration = Duration::from_secs(60);
/// Timeout of a connection, a login, and a question to a Sentinel. A frozen machine still accepts connections.
const ASKING: Duration = Duration::from_millis(300);
/// How long the replicas get to confirm a write, in milliseconds.
const CONFIRM: &str = "100";

/// How a client finds the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Asks the Sentinels, and again after each failure.
    FollowsSentinel,
    /// Does the same, and asks after each write whether two replicas have it (`WAIT`).
    Confirms,
    /// Asks all servers in turn, and again after each failure.
    Polls,
    /// Keeps its connection as long as it is open, even if writes are refused. Asks the Sentinels only to reconnect.
    Stays,
    /// Does the same with this address only, for example that of a load balancer.
    Knows(SocketAddr),
    /// Connects to the gateway of any unit, and to that of the next one after each failure.
    Gateway,
    /// Keeps this server, and its connection even if the server is silent.
    Insists(IpAddr),
}

/// An acknowledged write.
#[derive(Debug, Clone, Copy)]
pub struct Acknowledged {
    pub write: Write,
    /// When it was sent.
    pub sent: Instant,
    /// When the acknowledgement came.
    pub at: Instant,
    /// The address that acknowledged it.
    pub server: IpAddr,
    /// How many replicas had confirmed it, if the writer asked.
    pub confirmed: i64,
}

/// How clients reach an application.
#[derive(Debug)]
pub struct Access {
    /// Addresses of the units.
    pub addresses: Mutex<Vec<IpAddr>>,
    /// DNS resolver, if units have host names. Names are then resolved for every connection.
    pub names: Option<PodNames>,
    pub server_password: String,
    pub sentinel_password: String,
}

/// A writer, shared between its thread and the test.
#[derive(Debug)]
pub(super) struct Client {
    pub kind: Kind,
    pub acknowledged: Mutex<Vec<Acknowledged>>,
    /// Writes that were refused or not answered. A server may have all of one, or nothing.
    pub doubtful: Mutex<Vec<Write>>,
    stop: AtomicBool,
    /// Held during each write, and by whoever wants the client to rest.
    writing: Mutex<()>,
    /// The current connection, so that waiting for an answer can be interrupted.
    current: Mutex<Option<TcpStream>>,
}

impl Client {
    pub fn new(kind: Kind) -> Self {
        Self {
            kind,
            acknowledged: Mutex::default(),
            doubtful: Mutex::default(),
            stop: AtomicBool::new(false),
            writing: Mutex::default(),
            current: Mutex::default(),
        }
    }

    /// Waits for the current write, and holds back the next one until the result is dropped.
    pub fn rest(&self) -> MutexGuard<'_, ()> {
        lock(&self.writing)
    }

    /// Makes [`Client::write`] return.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
        if let (Kind::Insists(_), Some(stream)) = (self.kind, lock(&self.current).take()) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Writes until it is stopped. No write is repeated, even if it fails.
    pub fn write(&self, writer: usize, access: &Access, pause: Duration) {
        let mut write = Write::first(writer);
        let mut turn = writer;
        while self.runs() {
            turn += 1;
            if let Ok((server, mut wire)) = self.connect(access, turn) {
                write = self.write_on(server, &mut wire, write, pause);
            }
            thread::sleep(RETRY);
        }
    }

    fn runs(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    /// Writes as long as this kind of client keeps a connection. Returns the next write.
    fn write_on(
        &self,
        server: IpAddr,
        wire: &mut Wire,
        mut write: Write,
        pause: Duration,
    ) -> Write {
        let stays = matches!(self.kind, Kind::Stays | Kind::Knows(_) | Kind::Insists(_));
        while self.runs() {
            let writing = lock(&self.writing);
            let sent = Instant::now();
            let answer = write.send(wire);
            drop(writing);
            if matches!(answer, Ok(true)) {
                let at = Instant::now();
                let confirmed = self.confirm(wire);
                lock(&self.acknowledged).push(Acknowledged {
                    write,
                    sent,
                    at,
                    server,
                    confirmed: *confirmed.as_ref().unwrap_or(&0),
                });
                write = write.next(confirmed.is_ok());
                // A late answer would be taken for that to the next write.
                if confirmed.is_err() {
                    break;
                }
                thread::sleep(pause);
                continue;
            }
            lock(&self.doubtful).push(write);
            write = write.next(false);
            // After a refusal, the server is no longer the primary, or its write fence is engaged.
            if answer.is_err() || !stays {
                break;
            }
            thread::sleep(RETRY);
        }
        write
    }

    /// Returns how many of two replicas have all writes of a connection, if this kind of client asks.
    fn confirm(&self, wire: &mut Wire) -> io::Result<i64> {
        if self.kind != Kind::Confirms {
            return Ok(0);
        }
        Ok(match wire.call(&["WAIT", "2", CONFIRM])? {
            Reply::Number(replicas) => replicas,
            _ => 0,
        })
    }

    fn connect(&self, access: &Access, turn: usize) -> io::Result<(IpAddr, Wire)> {
        let server = |address| SocketAddr::new(address, SERVER_PORT);
        let (address, patience) = match self.kind {
            Kind::Knows(address) => (address, PATIENCE),
            Kind::Gateway => (
                SocketAddr::new(access.units(turn)?[0], crate::gateway::PORT),
                PATIENCE,
            ),
            Kind::Insists(address) => (server(address), STUBBORN),
            Kind::Polls => (server(access.units(turn)?[0]), PATIENCE),
            Kind::FollowsSentinel | Kind::Confirms | Kind::Stays => {
                (server(access.primary(turn)?), PATIENCE)
            }
        };
        let stream = crate::socket::connect(address, ASKING)?;
        // The kernel would go on sending a write that the client has given up, and deliver it while the data is compared.
        rustix::net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO))?;
        if matches!(self.kind, Kind::Insists(_)) {
            *lock(&self.current) = Some(stream.try_clone()?);
        }
        if !self.runs() {
            return Err(io::Error::other("told to stop"));
        }
        let mut wire = Wire::over(stream, "charmed-operator", &access.server_password, ASKING)?;
        let checks_role = !matches!(self.kind, Kind::Knows(_) | Kind::Gateway | Kind::Insists(_));
        if checks_role && !wire.is_primary()? {
            return Err(io::Error::other(format!("{address} is not the primary")));
        }
        act_as_client(&mut wire)?;
        wire.set_timeout(patience)?;
        Ok((address.ip(), wire))
    }
}

impl Access {
    /// Returns the addresses of the units, beginning with another one at each turn.
    fn units(&self, turn: usize) -> io::Result<Vec<IpAddr>> {
        let mut addresses = match &self.names {
            Some(names) => names.all_addresses()?,
            None => lock(&self.addresses).clone(),
        };
        let first = turn.checked_rem(addresses.len());
        addresses.rotate_left(first.ok_or_else(|| io::Error::other("there is no unit"))?);
        Ok(addresses)
    }

    /// Returns the primary that the first reachable Sentinel names.
    fn primary(&self, turn: usize) -> io::Result<IpAddr> {
        let mut units = self.units(turn)?.into_iter();
        let named = units.find_map(|address| self.ask_sentinel(address).ok());
        named.ok_or_else(|| io::Error::other("no Sentinel names a primary"))
    }

    fn ask_sentinel(&self, address: IpAddr) -> io::Result<IpAddr> {
        let address = SocketAddr::new(address, SENTINEL_PORT);
        let mut wire = Wire::connect(
            address,
            "charmed-sentinel-operator",
            &self.sentinel_password,
            ASKING,
        )?;
        let reply = wire.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "primary"])?;
        let host = reply.list().first().and_then(Reply::text);
        let host = host.ok_or_else(|| io::Error::other(format!("{address} names no primary")))?;
        match (host.parse(), &self.names) {
            (Ok(address), _) => Ok(address),
            (Err(_), Some(names)) => names.resolve(&host),
            (Err(error), None) => Err(io::Error::other(format!("{address} names {host}: {error}"))),
        }
    }
}

/// Creates a regular user and logs in as that user, because the charm treats connections of its internal users
/// differently.
fn act_as_client(wire: &mut Wire) -> io::Result<()> {
    let user = "e2e-client";
    let make = [
        "ACL", "SETUSER", user, "reset", "on", ">client", "~*", "+@all",
    ];
    for command in [&make[..], &["AUTH", user, "client"]] {
        if let Some(why) = wire.call(command)?.refusal() {
            return Err(io::Error::other(format!("cannot act as a client: {why}")));
        }
    }
    Ok(())
}
