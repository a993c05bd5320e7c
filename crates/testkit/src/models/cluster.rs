//! All hosts with their servers and Sentinels: time, machines, processes, network.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use planner::observation::Process;
use valkey::Version;
use valkey::simulation::Reply;

use super::announcements::Said;
use super::api::{Acknowledged, Disk, LocalFacts, Millis, SentinelStart, ServerStart, Timings};
use super::data::{Branch, Data, Histories};
use super::mail::Letter;
use super::network::Network;
use super::sentinel::{Sentinel, SentinelFile};
use super::server::{Addr, Follow, Host, Link, Server, VERSION, second_before};
use super::truth::Takeover;

/// Time between two `fsync` of the log on a disk that is slow.
const SLOW_FSYNC: Millis = 5_000;

/// How long a server delays writes to its log while such a disk syncs it.
const LOG_DELAY_MAX: Millis = 2_000;

/// A machine with what is on it.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Machine {
    pub(super) addr: Addr,
    pub(super) on: bool,
    pub(super) gone: bool,
    /// Whether the whole machine is paused: not even its ports answer.
    pub(super) paused: bool,
    pub(super) booted_at: Millis,
    /// Version of the programs on it; what runs is of the one that it was started with.
    pub(super) version: Version,
    pub(super) server: Server,
    /// Taken out while it runs its timer.
    pub(super) sentinel: Option<Box<Sentinel>>,
    pub(super) disk: DiskContent,
    pub(super) slow_disk: bool,
    pub(super) full_disk: bool,
    pub(super) replication_delay: Millis,
    /// How much later than usual its next server listens.
    pub(super) start_delay: Millis,
    /// What its server had sent to its replicas when it ended.
    pub(super) last_stream: Option<Data>,
    /// When its server was a primary last, before it was told to follow.
    pub(super) was_primary_until: Option<Millis>,
    pub(super) said: Vec<Said>,
    pub(super) said_in_all: usize,
    /// Whether its server ended as it was told, and not by a failure.
    pub(super) ended_well: bool,
}

impl Machine {
    /// Returns whether its system answers packets, if only with a refusal.
    pub(super) const fn answers_packets(&self) -> bool {
        self.on && !self.gone && !self.paused
    }
}

/// What is on a disk.
#[derive(Debug, Clone, Default)]
pub struct DiskContent {
    /// The append-only file.
    pub(super) log: Option<Data>,
    /// Whether the server ended before it had written that file again.
    pub(super) log_is_outdated: bool,
    /// The snapshot, with the branch before and the first offset that is not part of it.
    pub(super) snapshot: Option<(Data, Option<(Branch, u64)>)>,
    /// Whether the snapshot lacks its replication id and offset.
    pub(super) snapshot_lacks_id: bool,
    pub(super) sentinel: Option<SentinelFile>,
    /// Preserved data sets, oldest first.
    pub(super) kept: Vec<Data>,
    /// When the snapshot was written.
    pub(super) saved_at: Millis,
    /// Changes when the files of the data set are replaced by others.
    pub(super) files: u32,
}

/// Machines on which something happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stirred(u128);

impl Stirred {
    /// Returns whether nothing happened anywhere.
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// Who is there when somebody is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Contact {
    /// It answers.
    Answers(Host),
    /// Nothing comes back.
    Silent,
    /// Its machine says that nobody listens.
    Refused,
}

/// Everything that is modelled.
#[derive(Debug)]
pub struct Cluster {
    pub(super) timings: Timings,
    /// How much longer a full copy takes that begins now.
    pub(super) copy_takes: Millis,
    /// How long the latest fork of every server took.
    pub(super) fork_took: Millis,
    pub(super) now: Millis,
    pub(super) random: fastrand::Rng,
    pub(super) names: Vec<String>,
    /// Which machine is at an address now.
    pub(super) at: Vec<Option<Host>>,
    pub(super) hosts: Vec<Machine>,
    pub(super) net: Network,
    pub(super) histories: Histories,
    pub(super) mail: BinaryHeap<Reverse<(Millis, u64, Letter)>>,
    pub(super) mailed: u64,
    pub(super) processes: u32,
    pub(super) acknowledged: Vec<Acknowledged>,
    pub(super) takeovers: Vec<Takeover>,
    pub(super) took: Millis,
    /// Rises with every announcement, start and end of a process.
    pub(super) stirred: u64,
    /// On which machines that was since somebody asked last, one bit each.
    pub(super) stirred_on: u128,
    pub(super) resyncs_partial: u64,
    pub(super) resyncs_full: u64,
    /// Number of the last command whose reply had to wait.
    pub(super) opened: u64,
    /// Late replies that nobody has taken yet.
    pub(super) answered: Vec<(u64, Reply)>,
    /// Ids that are no numbers: of callers who ask for votes.
    pub(super) ids: Vec<String>,
}

impl Cluster {
    /// Makes an empty world; equal seeds give equal runs.
    pub fn new(timings: Timings, seed: u64) -> Self {
        Self {
            timings,
            copy_takes: 0,
            fork_took: 0,
            now: 0,
            random: fastrand::Rng::with_seed(seed),
            names: Vec::new(),
            at: Vec::new(),
            hosts: Vec::new(),
            net: Network::default(),
            histories: Histories::default(),
            mail: BinaryHeap::new(),
            mailed: 0,
            processes: 0,
            acknowledged: Vec::new(),
            takeovers: Vec::new(),
            took: 0,
            stirred: 0,
            stirred_on: 0,
            resyncs_partial: 0,
            resyncs_full: 0,
            opened: 0,
            answered: Vec::new(),
            ids: Vec::new(),
        }
    }

    /// Returns the present.
    pub const fn now(&self) -> Millis {
        self.now
    }

    /// Returns the times by which everything lives.
    pub const fn timings(&self) -> &Timings {
        &self.timings
    }

    /// Lets everything happen that happens by itself until `to`, and at `to`.
    pub fn advance(&mut self, to: Millis) {
        loop {
            let next = self.next_tick();
            if next > to {
                break;
            }
            self.now = self.now.max(next);
            self.happen();
        }
        self.now = self.now.max(to);
    }

    /// Returns when something may happen by itself next; until then nothing changes by itself.
    pub fn next_tick(&self) -> Millis {
        let mail = self
            .mail
            .peek()
            .map_or(Millis::MAX, |Reverse((at, ..))| *at);
        self.hosts.iter().fold(mail, |first, machine| {
            let sentinel = machine
                .sentinel
                .as_ref()
                .map_or(Millis::MAX, |sentinel| sentinel.wake);
            first.min(machine.server.wake).min(sentinel)
        })
    }

    /// What is due now.
    fn happen(&mut self) {
        while let Some(Reverse((at, ..))) = self.mail.peek()
            && *at <= self.now
        {
            if let Some(Reverse((.., letter))) = self.mail.pop() {
                self.deliver(letter);
            }
        }
        for host in 0..self.hosts.len() {
            if self.hosts[host].server.wake <= self.now {
                self.server_tick(host);
            }
            let due = self.hosts[host]
                .sentinel
                .as_ref()
                .is_some_and(|s| s.wake <= self.now);
            if due {
                self.sentinel_tick(host);
            }
        }
    }

    /// Returns how long the answer to the last command took, in milliseconds.
    pub const fn took(&self) -> Millis {
        self.took
    }

    pub(super) fn random_id(&mut self) -> u64 {
        self.random.u64(1..)
    }

    pub(super) fn next_process(&mut self) -> u32 {
        self.processes += 1;
        self.processes
    }

    /// Writes down what flowed, makes a change, and lets everybody see it.
    pub(super) fn disturb<T>(&mut self, change: impl FnOnce(&mut Self) -> T) -> T {
        self.settle();
        let result = change(self);
        self.relink();
        for host in 0..self.hosts.len() {
            let soon = self.now + self.random.u64(1..100);
            if let Some(sentinel) = &mut self.hosts[host].sentinel {
                sentinel.wake_by(soon);
            }
        }
        self.react();
        result
    }

    // --- Machines ---

    /// Returns the number of an address, new or known.
    pub(super) fn addr(&mut self, name: &str) -> Addr {
        if let Some(addr) = self.number(name) {
            return addr;
        }
        self.names.push(name.to_owned());
        self.at.push(None);
        self.names.len() - 1
    }

    /// Returns the number of the machine that has this address now.
    ///
    /// # Panics
    ///
    /// When there is none: the test is wrong.
    pub(super) fn host(&self, name: &str) -> Host {
        self.find(name)
            .unwrap_or_else(|| panic!("no machine has the address {name}"))
    }

    pub(super) fn find(&self, name: &str) -> Option<Host> {
        self.at[self.number(name)?]
    }

    /// Returns the number of a known address.
    pub(super) fn number(&self, name: &str) -> Option<Addr> {
        // Addresses differ in their last digit most of the time, and this is asked for every command.
        let last = name.as_bytes().last();
        self.names
            .iter()
            .position(|known| known.as_bytes().last() == last && known == name)
    }

    /// Adds a machine with an empty disk, at an address that nobody has.
    pub fn add_host(&mut self, name: &str) {
        let addr = self.addr(name);
        assert!(self.at[addr].is_none(), "{name} is taken");
        self.at[addr] = Some(self.hosts.len());
        self.net.add();
        self.hosts.push(Machine {
            addr,
            on: true,
            gone: false,
            paused: false,
            booted_at: self.now,
            version: VERSION,
            server: Server::stopped(),
            sentinel: Some(Box::new(Sentinel::stopped())),
            disk: DiskContent::default(),
            slow_disk: false,
            full_disk: false,
            replication_delay: 0,
            start_delay: 0,
            last_stream: None,
            was_primary_until: None,
            said: Vec::new(),
            said_in_all: 0,
            ended_well: false,
        });
    }

    /// Takes a machine away for good, with its disk. Its address is free again.
    pub fn remove_host(&mut self, name: &str) {
        let host = self.host(name);
        self.power_off(name, Disk::Lost);
        let addr = self.hosts[host].addr;
        self.at[addr] = None;
        self.hosts[host].gone = true;
    }

    /// Gives a machine another address, as a restart with a new one does: its processes are
    /// stopped by `kill -9` and the caller starts them again.
    pub fn move_host(&mut self, old: &str, new: &str) {
        let host = self.host(old);
        self.kill_server(old);
        self.stop_sentinel(old);
        let to = self.addr(new);
        assert!(self.at[to].is_none(), "{new} is taken");
        self.disturb(|all| {
            let from = all.hosts[host].addr;
            all.at[from] = None;
            all.at[to] = Some(host);
            all.hosts[host].addr = to;
        });
    }

    /// Returns the name of a machine by its number in [`Acknowledged::by`].
    pub fn host_name(&self, number: usize) -> &str {
        &self.names[self.hosts[number].addr]
    }

    /// Ends all processes of a machine as a power cut does, and starts it again without them. What
    /// had not reached the disk is lost: the last second of the log.
    pub fn reboot(&mut self, name: &str, disk: Disk) {
        self.power_off(name, disk);
        self.power_on(name);
    }

    /// As [`Self::reboot`], but the machine stays off until [`Self::power_on`].
    pub fn power_off(&mut self, name: &str, disk: Disk) {
        let host = self.host(name);
        self.disturb(|all| {
            all.end_server(host, true);
            all.end_sentinel(host);
            let machine = &mut all.hosts[host];
            machine.on = false;
            machine.paused = false;
            if disk == Disk::Lost {
                machine.disk = DiskContent::default();
            }
        });
    }

    /// Starts a machine, without processes.
    pub fn power_on(&mut self, name: &str) {
        let host = self.host(name);
        self.disturb(|all| {
            all.hosts[host].on = true;
            all.hosts[host].booted_at = all.now;
        });
    }

    /// Pauses a machine: nothing there runs or answers until [`Self::thaw_host`].
    pub fn freeze_host(&mut self, name: &str) {
        self.freeze_server(name);
        self.freeze_sentinel(name);
        let host = self.host(name);
        self.disturb(|all| all.hosts[host].paused = true);
    }

    /// Lets a paused machine go on.
    pub fn thaw_host(&mut self, name: &str) {
        let host = self.host(name);
        self.disturb(|all| all.hosts[host].paused = false);
        self.thaw_server(name);
        self.thaw_sentinel(name);
    }

    /// Puts another version of the programs onto a machine; what runs goes on as it is.
    pub fn install(&mut self, name: &str, version: Version) {
        let host = self.host(name);
        self.hosts[host].version = version;
    }

    // --- Disk ---

    /// Keeps a copy of the data set aside, and deletes the data set itself if `then_delete`.
    pub fn preserve_data(&mut self, name: &str, then_delete: bool) {
        let host = self.host(name);
        let held = self.held(host);
        let disk = &mut self.hosts[host].disk;
        disk.kept.extend(held);
        if then_delete {
            disk.log = None;
            disk.snapshot = None;
        }
    }

    /// Returns whether the server last ended before it had written its append-only file again.
    pub fn log_is_outdated(&self, name: &str) -> bool {
        self.hosts[self.host(name)].disk.log_is_outdated
    }

    /// Deletes the snapshot.
    pub fn delete_snapshot(&mut self, name: &str) {
        let host = self.host(name);
        self.hosts[host].disk.snapshot = None;
    }

    /// Deletes the append-only file.
    pub fn delete_log(&mut self, name: &str) {
        let host = self.host(name);
        self.hosts[host].disk.log = None;
    }

    /// Takes the disk out of a machine whose processes are stopped.
    pub fn detach_disk(&mut self, name: &str) -> DiskContent {
        let host = self.host(name);
        std::mem::take(&mut self.hosts[host].disk)
    }

    /// Puts a disk into a machine.
    pub fn attach_disk(&mut self, name: &str, disk: DiskContent) {
        let host = self.host(name);
        self.hosts[host].disk = disk;
    }

    /// Deletes Sentinel's file.
    pub fn delete_sentinel_file(&mut self, name: &str) {
        let host = self.host(name);
        self.hosts[host].disk.sentinel = None;
    }

    /// Makes what is written reach the disk seconds later, and Sentinel's votes slow; or not.
    pub fn set_slow_disk(&mut self, name: &str, slow: bool) {
        let host = self.host(name);
        self.hosts[host].slow_disk = slow;
    }

    /// Makes every write to disk fail (`MISCONF`), or not.
    pub fn fill_disk(&mut self, name: &str, full: bool) {
        let host = self.host(name);
        self.disturb(|all| {
            let server = &all.hosts[host].server;
            let runs = server.process.is_some() && !server.is_loading();
            let newly = full && !all.hosts[host].full_disk;
            // What was written until now is on the disk, and stays.
            if newly && runs && server.append_only {
                all.hosts[host].disk.log = Some(server.data);
            }
            all.hosts[host].full_disk = full;
        });
    }

    // --- Network ---

    /// Cuts the way of packets from one host to another.
    pub fn cut(&mut self, from: &str, to: &str) {
        let (from, to) = (self.host(from), self.host(to));
        self.disturb(|all| all.net.cut(from, to, all.now));
    }

    /// Cuts a host off from all others, both ways.
    pub fn cut_off(&mut self, name: &str) {
        let host = self.host(name);
        self.disturb(|all| {
            for other in (0..all.hosts.len()).filter(|other| *other != host) {
                all.net.cut(host, other, all.now);
                all.net.cut(other, host, all.now);
            }
        });
    }

    /// Heals the way of packets from one host to another.
    pub fn heal(&mut self, from: &str, to: &str) {
        let (from, to) = (self.host(from), self.host(to));
        self.disturb(|all| all.net.heal(from, to, all.now, &mut all.random));
    }

    /// Heals all ways.
    pub fn heal_all(&mut self) {
        self.disturb(|all| {
            for from in 0..all.hosts.len() {
                for to in 0..all.hosts.len() {
                    all.net.heal(from, to, all.now, &mut all.random);
                }
            }
        });
    }

    /// Returns whether a question from one host gets to another, and its answer back.
    pub fn reaches(&self, from: &str, to: &str) -> bool {
        self.find(from)
            .zip(self.find(to))
            .is_some_and(|(from, to)| self.net.open(from, to) && self.hosts[to].answers_packets())
    }

    /// Delays what the replica on `host` receives from its primary by this much.
    pub fn slow_replication(&mut self, name: &str, delay: Millis) {
        let host = self.host(name);
        self.disturb(|all| all.hosts[host].replication_delay = delay);
    }

    /// Makes every full copy that begins from now on take this much longer; 0 ends that.
    pub fn slow_copies(&mut self, longer: Millis) {
        self.copy_takes = longer;
    }

    /// Makes every server report that its latest fork took this long.
    pub const fn report_forks(&mut self, took: Millis) {
        self.fork_took = took;
    }

    /// Returns who answers at an address for a server.
    pub(super) fn contact_server(&self, from: Host, to: Addr) -> Contact {
        let Some(host) = self.reached(from, to) else {
            return Contact::Silent;
        };
        let server = &self.hosts[host].server;
        match (server.process, server.frozen_at) {
            (None, _) => Contact::Refused,
            (Some(_), Some(_)) => Contact::Silent,
            (Some(_), None) if self.now < server.up_from => Contact::Refused,
            (Some(_), None) => Contact::Answers(host),
        }
    }

    /// Returns who answers at an address for a Sentinel.
    pub(super) fn contact_sentinel(&self, from: Host, to: Addr) -> Contact {
        let Some(host) = self.reached(from, to) else {
            return Contact::Silent;
        };
        match self.hosts[host].sentinel.as_deref() {
            Some(sentinel) if sentinel.process.is_none() => Contact::Refused,
            Some(sentinel) if sentinel.frozen_at.is_some() => Contact::Silent,
            // Nothing there: it runs its timer right now.
            None | Some(_) => Contact::Answers(host),
        }
    }

    /// Returns the machine at an address, if packets get there and back.
    pub(super) fn reached(&self, from: Host, to: Addr) -> Option<Host> {
        let host = self.at[to]?;
        (self.net.open(from, host) && self.hosts[host].answers_packets()).then_some(host)
    }

    // --- Processes ---

    /// Starts the server; what is on disk decides what it holds.
    ///
    /// # Panics
    ///
    /// When it runs already or the machine is off.
    pub fn start_server(&mut self, name: &str, start: &ServerStart) {
        let server = Server {
            priority: start.priority,
            min_replicas: start.min_replicas,
            max_lag: self.timings.max_lag,
            append_only: self.timings.append_only,
            ..Server::stopped()
        };
        let from_snapshot = start.from_snapshot || !server.append_only;
        self.begin_server(name, server, start.follow.as_deref(), from_snapshot);
    }

    /// Makes the next server of a machine refuse connections for this much longer after its start.
    pub fn delay_start(&mut self, name: &str, delay: Millis) {
        let host = self.host(name);
        self.hosts[host].start_delay = delay;
    }

    /// Starts a server with its settings.
    pub(super) fn begin_server(
        &mut self,
        name: &str,
        mut server: Server,
        follow: Option<&str>,
        from_snapshot: bool,
    ) {
        let host = self.host(name);
        assert!(self.hosts[host].on, "{name} is off");
        assert!(
            self.hosts[host].server.process.is_none(),
            "the server of {name} runs"
        );
        let of = follow.map(|follow| self.addr(follow));
        let (process, run_id, new_id) = (self.next_process(), self.random_id(), self.random_id());
        let phase = self.random.u64(0..1_000);
        let disk = &self.hosts[host].disk;
        let snapshot = disk.snapshot.filter(|_| from_snapshot);
        let log = disk.log.filter(|_| server.append_only);
        let resumable = snapshot.is_some() && !disk.snapshot_lacks_id;
        match (snapshot, log) {
            (Some((data, _)), _) if !resumable => server.data = self.histories.reload(data, new_id),
            (Some((data, earlier)), _) => {
                if of.is_some() {
                    server.data = data;
                    server.earlier = earlier;
                } else {
                    server.backlog_from = Some(data.offset + 1);
                    server.data = self.histories.promote(data, new_id);
                    server.earlier = Some((data.branch, data.offset + 1));
                }
            }
            (None, Some(data)) => server.data = self.histories.reload(data, new_id),
            (None, None) => {
                server.data = self.histories.root(new_id);
                self.replace_files(host);
            }
        }
        self.stir(host);
        server.process = Some(process);
        server.run_id = run_id;
        server.phase = phase;
        server.up_from =
            self.now + self.timings.start + std::mem::take(&mut self.hosts[host].start_delay);
        let load = self.load_time(server.data);
        server.loading_until = Some(server.up_from + load);
        server.version = self.hosts[host].version;
        server.wake = server.up_from + load;
        server.follow = of.map(|of| Follow {
            of,
            link: Link::Connect(server.wake),
            down_since: None,
            resumable,
        });
        let data = server.data;
        if of.is_none() {
            self.record_takeover(host, data);
        }
        self.disturb(|all| {
            let machine = &mut all.hosts[host];
            machine.server = server;
            machine.last_stream = None;
            if machine.server.append_only {
                machine.disk.log = Some(data);
            }
        });
        let wake = self.hosts[host].server.loading_until.unwrap_or(self.now);
        self.wake_server(host, wake);
    }

    /// Kills the server (`kill -9`); what it gave to the system is on disk. On a slow disk, that is not all.
    pub fn kill_server(&mut self, name: &str) {
        let host = self.host(name);
        self.disturb(|all| all.end_server(host, false));
    }

    /// Ends a server's process; `power` says that what had not reached the disk is lost.
    pub(super) fn end_server(&mut self, host: Host, power: bool) {
        let slow = self.hosts[host].slow_disk;
        if self.hosts[host].server.process.is_none() {
            return;
        }
        self.stir_all();
        let server = &self.hosts[host].server;
        // Until the log is written again after a copy, the disk holds the one from before.
        let settled = !server.is_loading()
            && server.log_busy_until <= self.now
            && !self.hosts[host].full_disk;
        if server.append_only && settled {
            let mut held = server.data;
            let last = match (power, slow) {
                _ if server.settings.get("appendfsync") == Some("always") => None,
                (true, true) => Some(self.now.saturating_sub(SLOW_FSYNC)),
                (true, false) => Some(second_before(self.now, server.phase)),
                // The server does not write to its log while the system syncs it.
                (false, true) => Some(self.now.saturating_sub(LOG_DELAY_MAX)),
                (false, false) => None,
            };
            if let Some(last) = last {
                held.offset = held.offset.min(self.histories.offset_at(held.branch, last));
            }
            self.hosts[host].disk.log = Some(held);
        }
        // A kill leaves what was sent on its way; a machine without power does not.
        let sent = (!power).then_some(self.hosts[host].server.data);
        let machine = &mut self.hosts[host];
        machine.last_stream = sent;
        machine.disk.log_is_outdated = machine.server.log_busy_until > self.now;
        machine.ended_well = false;
        let stopped = Server {
            data: machine.server.data,
            ..Server::stopped()
        };
        machine.server = stopped;
    }

    /// Freezes the server (`SIGSTOP`).
    pub fn freeze_server(&mut self, name: &str) {
        let host = self.host(name);
        self.disturb(|all| {
            let now = all.now;
            let server = &mut all.hosts[host].server;
            if server.process.is_some() {
                server.frozen_at = server.frozen_at.or(Some(now));
            }
        });
    }

    /// Lets a frozen server go on: first it does what waits in its connections.
    pub fn thaw_server(&mut self, name: &str) {
        let host = self.host(name);
        if self.hosts[host].server.frozen_at.is_none() {
            return;
        }
        self.settle();
        self.wake_up(host);
        self.disturb(|_| ());
    }

    /// Starts Sentinel; nothing if it runs.
    pub fn start_sentinel(&mut self, name: &str, start: &SentinelStart) {
        let host = self.host(name);
        assert!(self.hosts[host].on, "{name} is off");
        self.begin_sentinel(host, start);
    }

    /// Stops Sentinel, in order or by `kill -9`: its file is always up to date.
    pub fn stop_sentinel(&mut self, name: &str) {
        let host = self.host(name);
        self.disturb(|all| all.end_sentinel(host));
    }

    /// Freezes Sentinel.
    pub fn freeze_sentinel(&mut self, name: &str) {
        let host = self.host(name);
        let now = self.now;
        if let Some(sentinel) = &mut self.hosts[host].sentinel {
            sentinel.freeze(now);
        }
    }

    /// Lets a frozen Sentinel go on; after more than 2 s it goes into TILT.
    pub fn thaw_sentinel(&mut self, name: &str) {
        let host = self.host(name);
        self.unfreeze_sentinel(host);
    }

    /// Returns what is on and runs on a machine.
    pub fn local(&self, name: &str) -> LocalFacts {
        let machine = &self.hosts[self.host(name)];
        let (server, sentinel) = self.processes_on(name);
        let held = if machine.server.process.is_some() {
            Some(machine.server.data)
        } else {
            machine
                .disk
                .log
                .or_else(|| machine.disk.snapshot.map(|(data, _)| data))
        };
        LocalFacts {
            server,
            sentinel,
            has_data: machine.disk.log.is_some() || machine.disk.snapshot.is_some(),
            has_log: machine.disk.log.is_some(),
            has_snapshot: machine.disk.snapshot.is_some(),
            data_bytes: held.map_or(0, |data| self.data_bytes(data)),
            has_sentinel_file: machine.disk.sentinel.is_some(),
            booted_at: machine.booted_at,
        }
    }

    /// Returns what a machine holds, in memory or on disk.
    pub(super) fn held(&self, host: Host) -> Option<Data> {
        let machine = &self.hosts[host];
        if machine.server.process.is_some() {
            return Some(machine.server.data);
        }
        machine
            .disk
            .log
            .or_else(|| machine.disk.snapshot.map(|(data, _)| data))
    }

    /// Returns whether a machine is among those on which something happened.
    pub fn is_stirred(&self, name: &str, stirred: Stirred) -> bool {
        self.find(name)
            .is_some_and(|host| stirred.0 & (1 << (host % 128)) != 0)
    }

    /// Returns a number that rises when something is announced and when a process starts or ends.
    pub const fn stirred(&self) -> u64 {
        self.stirred
    }

    /// Notes that something happened on a machine that somebody there may wait for.
    pub(super) const fn stir(&mut self, host: Host) {
        self.stirred += 1;
        self.stirred_on |= 1 << (host % 128);
    }

    /// Notes that something happened that anybody may wait for.
    pub(super) const fn stir_all(&mut self) {
        self.stirred += 1;
        self.stirred_on = u128::MAX;
    }

    /// Returns on which machines something was announced, or a process started or ended, since the last call.
    pub fn take_stirred(&mut self) -> Stirred {
        Stirred(std::mem::take(&mut self.stirred_on))
    }

    /// Returns whether the last server of a machine ended as it was told.
    pub fn ended_well(&self, name: &str) -> bool {
        self.hosts[self.host(name)].ended_well
    }

    /// Tells a server to end (SIGTERM): it saves its data first, and goes on if it cannot.
    ///
    /// Returns false while it is frozen and does not hear that.
    pub fn terminate_server(&mut self, name: &str) -> bool {
        let host = self.host(name);
        let server = &self.hosts[host].server;
        if server.frozen_at.is_some() {
            return false;
        }
        // A refusal is in its log only.
        if server.process.is_some() && server.log_busy_until <= self.now {
            let save = !server.is_loading();
            let _ = self.do_server(host, &super::api::ServerCommand::Shutdown { save });
        }
        true
    }

    /// Notes that the files of a data set were replaced by others.
    pub(super) fn replace_files(&mut self, host: Host) {
        self.hosts[host].disk.files = self.next_process();
    }

    /// Returns a number that changes when the files of the data set are replaced by others; nothing without data.
    pub fn data_files(&self, name: &str) -> Option<u64> {
        let disk = &self.hosts[self.host(name)].disk;
        (disk.log.is_some() || disk.snapshot.is_some()).then_some(disk.files.into())
    }

    /// Writes the snapshot of a running server.
    pub(super) fn save_snapshot(&mut self, host: Host) {
        let Machine { server, disk, .. } = &mut self.hosts[host];
        disk.snapshot = Some((server.data, server.earlier));
        disk.snapshot_lacks_id = !server.saves_its_id();
        disk.saved_at = self.now;
        self.replace_files(host);
    }

    /// Returns whether the snapshot has a replication id and an offset.
    pub fn snapshot_has_id(&self, name: &str) -> bool {
        !self.hosts[self.host(name)].disk.snapshot_lacks_id
    }

    /// Returns whether the disk of a machine is slow.
    pub fn has_slow_disk(&self, name: &str) -> bool {
        self.hosts[self.host(name)].slow_disk
    }

    /// Returns replication id and offset of the snapshot, and when it was written.
    pub fn saved(&self, name: &str) -> Option<(String, u64, Millis)> {
        let disk = &self.hosts[self.host(name)].disk;
        let (data, _) = disk.snapshot?;
        Some((self.histories.id(data.branch), data.offset, disk.saved_at))
    }

    /// Returns whether the server and Sentinel run on a machine.
    pub fn processes_on(&self, name: &str) -> (Process, Process) {
        let machine = &self.hosts[self.host(name)];
        let process = |runs| {
            if runs {
                Process::Running
            } else {
                Process::Stopped
            }
        };
        let sentinel = machine.sentinel.as_ref();
        (
            process(machine.server.process.is_some()),
            process(sentinel.is_none_or(|s| s.process.is_some())),
        )
    }
}
