//! Clients that write continuously, as applications do, and compare every unit with what they were told at the end.

mod client;
mod content;
mod verdict;

use std::{
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use valkey::InternalUser;

use crate::{
    model::{A_UNIT, Model, SERVER_PORT, Unit},
    valkey_cluster::Cluster,
    wire::{Reply, Wire},
};
use client::Client;
pub use client::{Access, Acknowledged, Kind};
pub use content::{Found, Write, find};
use verdict::ENOUGH;
pub use verdict::{Verdict, missing};

/// Pause after each write. It is short, so that gaps can be measured.
const PAUSE: Duration = Duration::from_millis(2);

/// The same for the default set, which runs in several tests at once. Together, its writers write every 2 ms.
const USUAL_PAUSE: Duration = Duration::from_millis(8);

/// Running writers. They stop when this is dropped.
#[derive(Debug)]
pub struct Writers {
    access: Arc<Access>,
    clients: Vec<Arc<Client>>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    /// Starts writers of the given kinds, and waits until they succeed.
    pub fn start(model: &Model, kinds: &[Kind]) -> Self {
        Self::paced(model, kinds, PAUSE)
    }

    /// Starts the default set: three writers that follow Sentinel and one that keeps its connection.
    pub fn start_usual(model: &Model) -> Self {
        let follows = Kind::FollowsSentinel;
        Self::paced(
            model,
            &[follows, follows, follows, Kind::Stays],
            USUAL_PAUSE,
        )
    }

    fn paced(model: &Model, kinds: &[Kind], pause: Duration) -> Self {
        let mut writers = Self::none(model);
        for kind in kinds {
            writers.add(*kind, pause, || {});
        }
        writers.flowing(model);
        writers
    }

    /// Starts `count` writers that follow the Sentinels of servers without a charm.
    pub fn on_cluster(cluster: &Cluster, count: usize) -> Self {
        let password = |user| cluster.credentials.password(user).expose().to_owned();
        let addresses = (0..cluster.nodes.len()).map(|index| cluster.address(index));
        let mut writers = Self::with_access(Access {
            addresses: Mutex::new(addresses.collect()),
            names: None,
            server_password: password(InternalUser::CharmedOperator),
            sentinel_password: password(InternalUser::CharmedSentinelOperator),
        });
        for _ in 0..count {
            writers.add(Kind::FollowsSentinel, PAUSE, || {});
        }
        writers
    }

    /// Starts writers on a server outside of the application, which has the user `charmed-operator` with its password.
    pub fn on_server(model: &Model, server: SocketAddr) -> Self {
        Self::start(model, &[Kind::Knows(server); 2])
    }

    /// Returns a set without writers; see [`Writers::add`].
    pub fn none(model: &Model) -> Self {
        let passwords = model.passwords();
        Self::with_access(Access {
            addresses: Mutex::new(addresses(model)),
            names: model.names(),
            server_password: passwords.server.clone(),
            sentinel_password: passwords.sentinel.clone(),
        })
    }

    fn with_access(access: Access) -> Self {
        Self {
            access: Arc::new(access),
            clients: Vec::new(),
            threads: Vec::new(),
        }
    }

    /// Starts one more writer. Its thread runs `prepare` first, for example to enter a network namespace.
    pub fn add(&mut self, kind: Kind, pause: Duration, prepare: impl FnOnce() + Send + 'static) {
        // Writers that follow one another on the same servers must not share keys.
        static NUMBERS: AtomicUsize = AtomicUsize::new(0);
        let number = NUMBERS.fetch_add(1, Ordering::Relaxed);
        let (client, access) = (Arc::new(Client::new(kind)), Arc::clone(&self.access));
        self.clients.push(Arc::clone(&client));
        self.threads.push(thread::spawn(move || {
            prepare();
            client.write(number, &access, pause);
        }));
    }

    /// Updates the addresses of the units.
    pub fn refresh(&self, model: &Model) {
        *lock(&self.access.addresses) = addresses(model);
    }

    /// Waits until every writer has received an acknowledgement since this call.
    pub fn flowing(&self, model: &Model) {
        self.flowing_among(model, |_| true);
    }

    /// Does the same for the writers that are chosen by the order in which they were started.
    pub fn flowing_among(&self, model: &Model, chosen: impl Fn(usize) -> bool) {
        let since = Instant::now();
        model.wait_until("the writers succeed", A_UNIT, || {
            let clients = self.clients.iter().enumerate();
            let stalled: Vec<_> = clients
                .filter(|(index, _)| chosen(*index))
                .filter(|(_, client)| {
                    lock(&client.acknowledged)
                        .last()
                        .is_none_or(|last| last.sent < since)
                })
                .map(|(index, client)| (index, client.kind))
                .collect();
            stalled
                .is_empty()
                .then_some(())
                .ok_or(format!("stalled: {stalled:?}"))
        });
    }

    /// Waits until the writers have written each form many times since this call.
    pub fn write_enough(&self, model: &Model) {
        self.wait_for_count(model, self.acknowledged() + ENOUGH);
    }

    fn wait_for_count(&self, model: &Model, exceeded: usize) {
        model.wait_until("clients have written enough", A_UNIT, || {
            let count = self.acknowledged();
            (count > exceeded)
                .then_some(())
                .ok_or(format!("{count} writes"))
        });
    }

    /// Runs `body` while the writers rest, and every unit has all their writes on its disk. No failure may then lose one.
    pub fn paused_on_disk(&self, model: &Model, body: impl FnOnce()) {
        let _resting: Vec<_> = self.clients.iter().map(|client| client.rest()).collect();
        let settled = model.settled(model.units().len(), A_UNIT);
        let replicas = settled.replicas.len().to_string();
        model.wait_until("all writes are on all disks", A_UNIT, || {
            // `WAITAOF` waits for the writes up to the last one of its own connection.
            let commands = [
                vec!["SET", "on-disk", "1"],
                vec!["WAITAOF", "1", &replicas, "1500"],
            ];
            let replies = model
                .server(settled.primary.address)
                .and_then(|mut it| it.call_all(&commands));
            let replies = replies.map_err(|error| error.to_string())?;
            let disks: Vec<String> = replies[1].list().iter().map(Reply::to_string).collect();
            let is_on_disk = replies[0].refusal().is_none() && disks == ["1", replicas.as_str()];
            is_on_disk.then_some(()).ok_or(format!("{replies:?}"))
        });
        body();
    }

    /// Returns the longest time since `since` in which any writer received no acknowledgement.
    pub fn longest_gap(&self, since: Instant) -> Duration {
        let gaps = (0..self.clients.len()).map(|index| self.longest_gap_of(index, since));
        gaps.max().unwrap_or_default()
    }

    /// Does the same for one writer. The time since its last acknowledgement counts, too.
    pub fn longest_gap_of(&self, index: usize, since: Instant) -> Duration {
        let (mut previous, mut longest) = (since, Duration::ZERO);
        let log = lock(&self.clients[index].acknowledged);
        for write in &log[log.partition_point(|write| write.at < since)..] {
            longest = longest.max(write.at - previous);
            previous = write.at;
        }
        longest.max(previous.elapsed())
    }

    /// Returns the time from `since` until every writer had received an acknowledgement. Call this after
    /// [`Writers::flowing`].
    pub fn resumed_after(&self, since: Instant) -> Duration {
        let first = |client: &Arc<Client>| {
            let log = lock(&client.acknowledged);
            let first = log.iter().find(|write| write.at >= since);
            first.map_or_else(|| since.elapsed(), |write| write.at - since)
        };
        self.clients.iter().map(first).max().unwrap_or_default()
    }

    /// Returns the number of acknowledged writes so far.
    pub fn acknowledged(&self) -> usize {
        let counts = self.clients.iter().map(|it| lock(&it.acknowledged).len());
        counts.sum()
    }

    /// Stops the writers and looks up every write on the primary at `address` and on all other units.
    pub fn verify(self, model: &Model, address: IpAddr) -> Verdict {
        self.wait_for_count(model, ENOUGH);
        let replicas = addresses(model).into_iter().filter(|it| *it != address);
        let replicas: Vec<IpAddr> = replicas.collect();
        self.compare(&model.passwords().server, address, &replicas)
    }

    /// Does the same for the running servers of a cluster.
    pub fn verify_cluster(self, cluster: &Cluster, primary: usize) -> Verdict {
        let running =
            (0..cluster.nodes.len()).filter(|index| cluster.nodes[*index].server_process.is_some());
        let replicas = running.filter(|index| *index != primary);
        let replicas: Vec<IpAddr> = replicas.map(|index| cluster.address(index)).collect();
        let password = self.access.server_password.clone();
        self.compare(&password, cluster.address(primary), &replicas)
    }

    fn compare(mut self, password: &str, primary: IpAddr, replicas: &[IpAddr]) -> Verdict {
        self.finish();
        let connect = |address| {
            let at = SocketAddr::new(address, SERVER_PORT);
            Wire::connect(at, "charmed-operator", password, A_UNIT)
                .unwrap_or_else(|error| panic!("cannot check the writes on {address}: {error}"))
        };
        let (mut acknowledged, mut doubtful) = (Vec::new(), Vec::new());
        for client in &self.clients {
            acknowledged.append(&mut lock(&client.acknowledged));
            doubtful.append(&mut lock(&client.doubtful));
        }
        let replicas = replicas.iter().map(|it| (it.to_string(), connect(*it)));
        Verdict::of(
            acknowledged,
            &doubtful,
            connect(primary),
            replicas.collect(),
        )
    }

    /// Waits until all writers succeed, stops them, and asserts that all units have every acknowledged write.
    pub fn expect_nothing_lost(self, model: &Model, primary: &Unit) {
        self.expect_lost_at_most(0, model, primary);
    }

    /// Waits until all writers succeed, stops them, and asserts that the units lack at most `most` acknowledged writes.
    pub fn expect_lost_at_most(self, most: usize, model: &Model, primary: &Unit) {
        self.flowing(model);
        self.verify(model, primary.address)
            .expect_lost_at_most(most);
    }

    /// Stops the writers. What they were told can be verified later.
    pub fn finish(&mut self) {
        self.clients.iter().for_each(|client| client.stop());
        for thread in self.threads.drain(..) {
            let ended = thread.join();
            assert!(
                ended.is_ok() || thread::panicking(),
                "a writer has panicked"
            );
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

/// Locks a mutex, even if a thread has panicked while it held it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
