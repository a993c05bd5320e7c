//! A load generator: many connections write as fast as the primary lets them, and follow it when it changes.
//!
//! The writes replace a fixed set of keys, so the data does not grow. Each batch of them is a transaction that also
//! sets one bit in a ledger. A batch whose bit is missing in the end was lost.

use std::{
    io::{self, ErrorKind},
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use crate::{
    model::{A_UNIT, Model, SENTINEL_PORT, SERVER_PORT},
    wire::{Reply, Wire},
};

/// Size of the values that [`fill`] writes.
const FILL_BYTES: usize = 1024;
/// Timeout for an answer. It is longer than any pause of a healthy server.
const ANSWER: Duration = Duration::from_secs(20);
/// Pause of a connection after an error, unless a Sentinel announces another primary.
const RETRY: Duration = Duration::from_millis(10);
/// How often a thread that listens to a Sentinel checks whether the load has ended.
const LISTEN: Duration = Duration::from_millis(500);

/// What a load consists of.
#[derive(Debug, Clone)]
pub struct Shape {
    /// Number of connections.
    pub connections: usize,
    /// Writes that a connection sends at once.
    pub batch: usize,
    /// Sizes of the values.
    pub value_bytes: RangeInclusive<usize>,
    /// Number of keys that are replaced, from the first one of [`fill`].
    pub keys: usize,
}

impl Shape {
    /// 50 connections that each wait for one write of 100 bytes at a time, like most applications.
    pub const fn single() -> Self {
        Self {
            connections: 50,
            batch: 1,
            value_bytes: 100..=100,
            keys: 1024,
        }
    }

    /// 50 connections that replace values of 1 KiB all over `mib` MiB of data.
    pub fn small(mib: usize) -> Self {
        Self {
            connections: 50,
            batch: 8,
            value_bytes: FILL_BYTES..=FILL_BYTES,
            keys: mib.max(1) * 1024,
        }
    }

    /// 20 connections with values of 100 KB to 1 MB.
    pub const fn large() -> Self {
        Self {
            connections: 20,
            batch: 1,
            value_bytes: 100_000..=1_000_000,
            keys: 100,
        }
    }
}

/// What clients saw in a period.
#[derive(Debug, Clone, Copy, Default)]
pub struct Period {
    /// Acknowledged writes.
    pub writes: usize,
    /// Batches that a write fence refused.
    pub refused: usize,
    /// Longest time in which no connection had a write acknowledged.
    pub gap: Duration,
    /// Time from the last acknowledgement of one primary to the first one of the next.
    pub change: Duration,
}

struct Shared {
    shape: Shape,
    /// Beginning of the names of this load's ledgers.
    ledger: String,
    password: String,
    primary: Mutex<IpAddr>,
    announced: Condvar,
    /// The current period, and when and by whom the last write was acknowledged.
    period: Mutex<(Period, Instant, IpAddr)>,
    stop: AtomicBool,
}

/// A running load. It stops when this is dropped.
pub struct Load {
    shared: Arc<Shared>,
    /// Each returns for all its batches whether they were acknowledged.
    writers: Vec<JoinHandle<Vec<bool>>>,
}

impl Load {
    /// Starts a load on units that have addresses rather than names, and waits for its first write.
    pub fn start(model: &Model, primary: IpAddr, shape: Shape) -> Self {
        let shared = Arc::new(Shared {
            shape,
            ledger: format!("ledger:{}", fastrand::u64(..)),
            password: model.passwords().server.clone(),
            primary: Mutex::new(primary),
            announced: Condvar::new(),
            period: Mutex::new((Period::default(), Instant::now(), primary)),
            stop: AtomicBool::new(false),
        });
        for unit in model.units() {
            let (shared, password) = (shared.clone(), model.passwords().sentinel.clone());
            thread::spawn(move || {
                while shared.runs() && shared.listen(unit.address, &password).is_err() {
                    thread::sleep(LISTEN);
                }
            });
        }
        let writers = (0..shared.shape.connections).map(|number| {
            let shared = shared.clone();
            thread::spawn(move || shared.write(number))
        });
        let load = Self {
            writers: writers.collect(),
            shared,
        };
        load.period(model);
        load
    }

    /// Waits for the next acknowledged write, and returns what happened since the last call.
    pub fn period(&self, model: &Model) -> Period {
        let asked = Instant::now();
        model.wait_until("a write is acknowledged", A_UNIT * 5, || {
            let (period, last, _) = &mut *self.shared.period.lock().unwrap();
            if *last > asked {
                Ok(std::mem::take(period))
            } else {
                Err(format!("{period:?}"))
            }
        })
    }

    /// Stops the load. Returns how many acknowledged writes the primary lacks, and how many there were.
    pub fn lost(mut self) -> (usize, usize) {
        self.shared.stop.store(true, Ordering::Relaxed);
        let logs: Vec<_> = self
            .writers
            .drain(..)
            .map(|it| it.join().unwrap())
            .collect();
        let mut wire =
            connect(self.shared.primary(), &self.shared.password).expect("the primary answers");
        let (mut lost, mut all) = (0, 0);
        for (number, log) in logs.iter().enumerate() {
            let ledger = format!("{}:{number}", self.shared.ledger);
            for (word, batches) in log.chunks(32).enumerate() {
                let reply = wire.call(&["BITFIELD_RO", &ledger, "GET", "u32", &format!("#{word}")]);
                let reply = reply.expect("the primary answers");
                let [Reply::Number(bits)] = reply.list() else {
                    panic!("cannot read {ledger}: {reply}");
                };
                for (place, _) in batches
                    .iter()
                    .enumerate()
                    .filter(|(_, acknowledged)| **acknowledged)
                {
                    all += 1;
                    lost += usize::from(bits & (1 << (31 - place)) == 0);
                }
            }
        }
        (
            lost * self.shared.shape.batch,
            all * self.shared.shape.batch,
        )
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn runs(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    fn primary(&self) -> IpAddr {
        *self.primary.lock().unwrap()
    }

    /// Follows what one Sentinel announces.
    fn listen(&self, sentinel: IpAddr, password: &str) -> io::Result<()> {
        let address = SocketAddr::new(sentinel, SENTINEL_PORT);
        let mut wire = Wire::connect(address, "charmed-sentinel-operator", password, LISTEN)?;
        wire.call(&["SUBSCRIBE", "+switch-master"])?;
        while self.runs() {
            let message = match wire.receive() {
                Err(error) if error.kind() == ErrorKind::WouldBlock => continue,
                message => message?,
            };
            let text = message.list().last().and_then(Reply::text);
            if let Some(new) = text.and_then(|text| text.split(' ').nth(3)?.parse().ok()) {
                *self.primary.lock().unwrap() = new;
                self.announced.notify_all();
            }
        }
        Ok(())
    }

    fn write(&self, number: usize) -> Vec<bool> {
        let ledger = format!("{}:{number}", self.ledger);
        let noise = noise(*self.shape.value_bytes.end());
        let mut log = Vec::new();
        while self.runs() {
            let server = self.primary();
            if let Ok(mut wire) = connect(server, &self.password) {
                while self.runs() {
                    let acknowledged = self
                        .batch(server, &mut wire, &noise, &ledger, log.len())
                        .is_ok();
                    log.push(acknowledged);
                    if !acknowledged {
                        break;
                    }
                }
            }
            let primary = self.primary.lock().unwrap();
            drop(
                self.announced
                    .wait_timeout_while(primary, RETRY, |primary| *primary == server),
            );
        }
        log
    }

    fn batch(
        &self,
        server: IpAddr,
        wire: &mut Wire,
        noise: &str,
        ledger: &str,
        number: usize,
    ) -> io::Result<()> {
        let shape = &self.shape;
        let keys: Vec<String> = (0..shape.batch)
            .map(|_| key(fastrand::usize(..shape.keys)))
            .collect();
        let (value, bit) = (
            &noise[..fastrand::usize(shape.value_bytes.clone())],
            number.to_string(),
        );
        let mut commands = vec![vec!["MULTI"]];
        commands.extend(keys.iter().map(|key| vec!["SET", key, value]));
        commands.extend([vec!["SETBIT", ledger, &bit, "1"], vec!["EXEC"]]);
        let replies = wire.call_all(&commands)?;
        let (period, last, last_server) = &mut *self.period.lock().unwrap();
        if let Some(refusal) = refusal(&replies) {
            period.refused += usize::from(refusal.contains("NOREPLICAS"));
            return Err(io::Error::other(refusal));
        }
        period.writes += shape.batch;
        period.gap = period.gap.max(last.elapsed());
        if *last_server != server {
            period.change = period.change.max(last.elapsed());
        }
        (*last, *last_server) = (Instant::now(), server);
        Ok(())
    }
}

/// Writes `mib` MiB of values that cannot be compressed, no faster than the primary's `replicas` follow.
pub fn fill(model: &Model, primary: IpAddr, replicas: usize, mib: usize) {
    let mut wire = connect(primary, &model.passwords().server).expect("the primary answers");
    let (noise, replicas) = (noise(FILL_BYTES * 1024), replicas.to_string());
    for block in 0..mib {
        let keys: Vec<String> = (0..1024).map(|at| key(block * 1024 + at)).collect();
        let values = (0..1024).map(|at| &noise[at * FILL_BYTES..][..FILL_BYTES]);
        let mut commands: Vec<_> = keys
            .iter()
            .zip(values)
            .map(|(key, value)| vec!["SET", key, value])
            .collect();
        commands.push(vec!["WAIT", &replicas, "5000"]);
        model.wait_until("the primary accepts the data", A_UNIT, || {
            let replies = wire.call_all(&commands).expect("the primary answers");
            refusal(&replies).map_or(Ok(()), |why| Err(why.to_owned()))
        });
    }
}

fn connect(server: IpAddr, password: &str) -> io::Result<Wire> {
    Wire::connect(
        SocketAddr::new(server, SERVER_PORT),
        "charmed-operator",
        password,
        ANSWER,
    )
}

fn refusal(replies: &[Reply]) -> Option<&str> {
    replies.iter().find_map(Reply::refusal)
}

fn key(number: usize) -> String {
    format!("load:{number}")
}

fn noise(bytes: usize) -> String {
    std::iter::repeat_with(fastrand::alphanumeric)
        .take(bytes)
        .collect()
}
