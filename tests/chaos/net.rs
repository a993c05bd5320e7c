//! A network of namespaces: one for each unit, one for the clients, one for the administrator, and a router between
//! them that drops or rejects packets on request.
//!
//! All names contain the owner's process ID and start time. The next run recognises the leftovers of a crashed one by
//! them and removes them.

use std::{
    fs::{self, File},
    io,
    net::{IpAddr, Ipv4Addr},
    os::{fd::AsFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Mutex,
};

use rustix::{
    process::{Pid, Signal, kill_process},
    thread::{LinkNameSpaceType, move_into_link_name_space},
};
use tempfile::TempDir;

use testkit::{
    owners::{is_orphaned, own_name},
    writers::lock,
};

/// Held by whoever removes leftovers, or makes some on purpose.
pub static SWEEP: Mutex<()> = Mutex::new(());

/// Prefix of all names that these tests create.
const MARK: &str = "vochaos";
/// Directory of the named network namespaces.
const NAMESPACES: &str = "/run/netns";
/// Preference of the tests' rules on the router: before its ordinary ones.
const RULE: &str = "100";

/// Namespace of the administrator, which no fault affects: the tests and the engine run there.
pub const ADMIN: &str = "admin";
/// Namespace of the ordinary clients.
pub const CLIENT: &str = "client";
/// Address of the clients.
pub const CLIENT_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 3);
/// Address of the administrator.
pub const ADMIN_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);

/// What the router does with a packet that it must not forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Drops it silently.
    Drop,
    /// Rejects it: the sender gets an error.
    Reject,
}

/// The direction of a unit's packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// Both directions.
    Both,
    /// Packets that it sends.
    Out,
    /// Packets that it receives.
    In,
}

/// The network of one test; removed on drop.
#[derive(Debug)]
pub struct Net {
    prefix: String,
    folder: TempDir,
    rules: Mutex<Vec<String>>,
}

impl Net {
    /// Creates the router and the namespaces of clients and administrator, after removing leftovers of crashed runs.
    ///
    /// # Panics
    ///
    /// When a prerequisite is missing: root, `ip` with network namespaces, and `nsenter`.
    pub fn new() -> Self {
        assert!(
            rustix::process::geteuid().is_root(),
            "the chaos tests make network namespaces and need root: run them as root"
        );
        for tool in ["ip", "nsenter", "mount", "umount"] {
            assert!(
                Command::new(tool)
                    .arg("-V")
                    .stdout(Stdio::null())
                    .stderr(Stdio::null())
                    .status()
                    .is_ok(),
                "the chaos tests need `{tool}`: install iproute2, util-linux and mount"
            );
        }
        {
            let _sweep = lock(&SWEEP);
            remove_leftovers();
        }
        let prefix = own_name(MARK);
        let folder = tempfile::Builder::new()
            .prefix(&format!("{prefix}-"))
            .tempdir()
            .expect("cannot make a folder for the network");
        let net = Self {
            prefix: prefix.clone(),
            folder,
            rules: Mutex::new(Vec::new()),
        };
        let driver = net.driver();
        fs::write(&driver, include_str!("driver")).expect("cannot write the machine driver");
        fs::set_permissions(&driver, fs::Permissions::from_mode(0o755))
            .expect("cannot make the machine driver a program");
        fs::write(net.folder.path().join("prefix"), format!("{prefix}\n"))
            .expect("cannot write the prefix");
        net.drive(&["begin"]);
        net.drive(&["attach", ADMIN, &ADMIN_ADDRESS.to_string()]);
        net.drive(&["attach", CLIENT, &CLIENT_ADDRESS.to_string()]);
        net
    }

    /// Returns the machine driver that puts each unit into a namespace of this network.
    pub fn driver(&self) -> PathBuf {
        self.folder.path().join("driver")
    }

    fn drive(&self, arguments: &[&str]) {
        run(Command::new(self.driver()).args(arguments))
            .unwrap_or_else(|error| panic!("cannot make the network: {error}"));
    }

    /// Returns the name under which this test mounts file systems.
    pub fn name(&self) -> &str {
        &self.prefix
    }

    /// Returns a namespace that threads can enter later.
    pub fn namespace(&self, place: &str) -> Namespace {
        Namespace(Path::new(NAMESPACES).join(format!("{}-{place}", self.prefix)))
    }

    /// Returns the namespace of a unit, by the unit's number.
    pub fn namespace_of(&self, unit: u32) -> Namespace {
        self.namespace(&format!("u{unit}"))
    }

    /// Blocks the packets from `from` to `to`.
    pub fn block(&self, from: Ipv4Addr, to: Ipv4Addr, action: Action) {
        let route_type = match action {
            Action::Drop => "blackhole",
            Action::Reject => "prohibit",
        };
        let rule = format!("pref {RULE} from {from} to {to} {route_type}");
        self.rule("add", &rule)
            .unwrap_or_else(|error| panic!("cannot block packets: {error}"));
        lock(&self.rules).push(rule);
    }

    /// Blocks the packets between one address and each of the others.
    pub fn cut(&self, one: Ipv4Addr, others: &[Ipv4Addr], direction: Direction, action: Action) {
        for other in others {
            if direction != Direction::In {
                self.block(one, *other, action);
            }
            if direction != Direction::Out {
                self.block(*other, one, action);
            }
        }
    }

    /// Removes all blocks.
    pub fn heal(&self) {
        let rules = std::mem::take(&mut *lock(&self.rules));
        for rule in rules {
            self.rule("del", &rule)
                .unwrap_or_else(|error| panic!("cannot heal: {error}"));
        }
    }

    fn rule(&self, verb: &str, rule: &str) -> io::Result<()> {
        let mut command = Command::new("ip");
        command.args(["-n", &format!("{}-router", self.prefix), "rule", verb]);
        run(command.args(rule.split(' ')))
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        for name in names() {
            if name.starts_with(&format!("{}-", self.prefix)) {
                remove(&name);
            }
        }
    }
}

/// A network namespace that threads can enter.
#[derive(Debug, Clone)]
pub struct Namespace(PathBuf);

impl Namespace {
    /// Moves the calling thread, and all that it starts from now on, into the namespace.
    pub fn enter(&self) {
        let file = File::open(&self.0)
            .unwrap_or_else(|error| panic!("cannot open {}: {error}", self.0.display()));
        move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))
            .unwrap_or_else(|error| panic!("cannot enter {}: {error}", self.0.display()));
    }
}

/// A small file system over a folder; unmounted on drop.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts a file system of `size_mib` MiB over a folder.
    pub fn over(folder: &Path, size_mib: u32, net: &Net) -> Self {
        fs::create_dir_all(folder).expect("cannot make a folder for a disk");
        run(Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={size_mib}m,mode=755")])
            .arg(net.name())
            .arg(folder))
        .unwrap_or_else(|error| panic!("cannot mount a small disk: {error}"));
        Self(folder.to_owned())
    }

    /// Writes a file until the disk is full.
    pub fn fill(&self) {
        let mut file = File::create(self.0.join("ballast")).expect("cannot begin to fill a disk");
        let mut size = 1024 * 1024;
        while size > 0 {
            if io::Write::write_all(&mut file, &vec![0; size]).is_err() {
                size /= 16;
            }
        }
    }

    /// Removes what [`Self::fill`] wrote.
    pub fn clear(&self) {
        fs::remove_file(self.0.join("ballast")).expect("cannot clear a disk");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily, since processes that are about to end may still use the disk.
        if let Err(error) = run(Command::new("umount").arg("-l").arg(&self.0)) {
            eprintln!("cannot unmount {}: {error}", self.0.display());
        }
    }
}

/// Runs a program to its end; its standard error becomes the error.
fn run(command: &mut Command) -> io::Result<()> {
    let output = command.stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(io::Error::other(format!(
        "{command:?} ({}): {stderr}",
        output.status
    )))
}

fn names() -> Vec<String> {
    let entries = fs::read_dir(NAMESPACES).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect()
}

/// Kills the processes in a namespace of these tests, and removes the namespace.
fn remove(name: &str) {
    let inside = Command::new("ip").args(["netns", "pids", name]).output();
    let own = std::process::id().cast_signed();
    for pid in String::from_utf8_lossy(&inside.map(|output| output.stdout).unwrap_or_default())
        .lines()
        .filter_map(|line| line.trim().parse::<i32>().ok())
        .filter(|pid| *pid != own)
        .filter_map(Pid::from_raw)
    {
        let _ = kill_process(pid, Signal::KILL);
    }
    // Another test may remove the same leftover.
    let _ = run(Command::new("ip").args(["netns", "del", name]));
}

/// Removes mounts, namespaces and folders of runs whose process is gone.
pub fn remove_leftovers() {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    for line in mounts.lines() {
        let mut fields = line.split(' ');
        if let (Some(source), Some(place)) = (fields.next(), fields.next())
            && is_orphaned(source, MARK)
        {
            let _ = run(Command::new("umount").args(["-l", place]));
        }
    }
    for name in names().iter().filter(|name| is_orphaned(name, MARK)) {
        remove(name);
    }
    let folders = fs::read_dir(std::env::temp_dir())
        .into_iter()
        .flatten()
        .flatten();
    for folder in folders {
        if folder
            .file_name()
            .to_str()
            .is_some_and(|name| is_orphaned(name, MARK))
        {
            // The model of such a run has no processes any more, since its namespaces were just removed.
            if let Ok(state) = fs::read_to_string(folder.path().join("state")) {
                let _ = fs::remove_dir_all(state);
            }
            let _ = fs::remove_dir_all(folder.path());
        }
    }
}

impl Net {
    /// Records where the test's model is, so that the next run can remove it after a crash.
    pub fn record_state(&self, state: &Path) {
        fs::write(
            self.folder.path().join("state"),
            state.display().to_string(),
        )
        .expect("cannot record the model's folder");
    }
}

/// Returns an IPv4 address, which all units have here.
pub fn v4(address: IpAddr) -> Ipv4Addr {
    match address {
        IpAddr::V4(address) => address,
        IpAddr::V6(address) => panic!("{address} is of version 6"),
    }
}
