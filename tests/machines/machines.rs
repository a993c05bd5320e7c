//! The machines of one test: their network, their driver, and how tests control them from outside.
//!
//! All names contain the owner's process ID and start time. The next run recognises the leftovers of a crashed one by
//! them and removes them.

use std::{
    fs::{self, File},
    io,
    os::{fd::AsFd, unix::fs::PermissionsExt},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    thread,
    time::{Duration, Instant},
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use testkit::{
    model::{Model, number},
    owners::{is_orphaned, own_name},
};

/// Prefix of all names that these tests create.
const MARK: &str = "vomachine";
/// Directory of all machines. Hardened services get private directories for temporary files, so it is not below one of
/// those.
const MACHINES_DIR: &str = "/var/lib";
/// Longest until the services of a machine answer after a boot.
const BOOT: Duration = Duration::from_secs(180);
/// Time limit for a command on a machine that only reads.
const QUERY: Duration = Duration::from_secs(10);
/// Time limit for any other command on a machine.
const COMMAND: Duration = Duration::from_secs(60);

/// The machines of one test; removed on drop. Drop the model first.
#[derive(Debug)]
pub struct Machines {
    prefix: String,
    folder: PathBuf,
}

impl Machines {
    /// Creates the machines' network and moves the calling thread into it, with everything that it starts from now on.
    /// Removes leftovers of crashed runs first.
    ///
    /// # Panics
    ///
    /// When a prerequisite is missing: root, systemd-nspawn, the root file system.
    pub fn new() -> Self {
        Self::with_release(chosen_release().as_deref())
    }

    /// Like [`Machines::new`], with machines of the given release, as `scripts/machine-root` names it. Without one they
    /// have this system's own.
    ///
    /// # Panics
    ///
    /// As [`Machines::new`].
    pub fn with_release(release: Option<&str>) -> Self {
        assert!(
            rustix::process::geteuid().is_root(),
            "the tests on booted machines start containers and need root: run them as root"
        );
        for tool in ["systemd-nspawn", "nsenter", "ip"] {
            let found = std::env::var_os("PATH")
                .is_some_and(|path| std::env::split_paths(&path).any(|at| at.join(tool).exists()));
            assert!(
                found,
                "the tests on booted machines need `{tool}`: run scripts/setup"
            );
        }
        remove_leftovers();
        let root = root_file_system(release);
        let prefix = own_name(MARK);
        let folder = Path::new(MACHINES_DIR).join(&prefix);
        fs::create_dir(&folder).expect("cannot make a folder for machines");
        let machines = Self { prefix, folder };
        // Copied to a place that hardened services can see, too: they get private directories for temporary files.
        fs::copy(testkit::programs::juju_local(), machines.juju_local())
            .expect("cannot copy juju-local");
        let write = |name: &str, text: String| {
            fs::write(machines.folder.join(name), text).expect("cannot write the driver's files");
        };
        write("driver", include_str!("driver").to_owned());
        write("prefix", format!("{}\n", machines.prefix));
        write(
            "settings",
            format!(
                "root_file_system='{}'\nspace='{}'\nshared=('{}' '{}')\n",
                root.display(),
                machines.space(),
                machines.state().display(),
                machines.juju_local().display(),
            ),
        );
        fs::create_dir(machines.state()).expect("cannot make a folder for the model");
        fs::set_permissions(machines.driver(), fs::Permissions::from_mode(0o755))
            .expect("cannot make the machine driver a program");
        machines.drive(&["begin"]);
        let space = Path::new("/run/netns").join(machines.space());
        let space = File::open(space).expect("cannot open the network namespace");
        move_into_link_name_space(space.as_fd(), Some(LinkNameSpaceType::Network))
            .expect("cannot enter the network namespace");
        machines
    }

    /// Sets a shell script that runs on each new machine before anything else.
    pub fn prepare(&self, script: &str) {
        fs::write(self.folder.join("prepare"), script).expect("cannot write a machine's script");
    }

    /// Makes an empty model whose units get machines.
    pub fn model(&self, charm: PathBuf) -> Model {
        let model = Model::on_machines(self.juju_local(), &self.state(), charm).detecting();
        model.handle(&[
            "setting",
            &format!("machine-driver={}", self.driver().display()),
        ]);
        model
    }

    /// Returns the prefix of all names that belong to this test.
    pub fn name(&self) -> &str {
        &self.prefix
    }

    fn space(&self) -> String {
        format!("{}-net", self.prefix)
    }

    fn driver(&self) -> PathBuf {
        self.folder.join("driver")
    }

    fn juju_local(&self) -> PathBuf {
        self.folder.join("juju-local")
    }

    /// Folder of the models, which machines see under the same path.
    fn state(&self) -> PathBuf {
        self.folder.join("state")
    }

    /// Folder of a unit's machine.
    fn of(&self, unit: &str) -> PathBuf {
        self.folder.join(format!("u{}", number(unit)))
    }

    fn try_drive(&self, arguments: &[&str]) -> io::Result<Output> {
        Command::new(self.driver())
            .args(arguments)
            // Commands run in the directory of the same name on the machine.
            .current_dir("/")
            .stdin(Stdio::null())
            .output()
    }

    fn drive(&self, arguments: &[&str]) -> String {
        let output = self
            .try_drive(arguments)
            .unwrap_or_else(|error| panic!("cannot call the machine driver: {error}"));
        assert!(
            output.status.success(),
            "machine driver {arguments:?} ({}): {}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs a shell command that only reads on a unit's machine; returns its output, or the error.
    pub fn try_on(&self, unit: &str, command: &str) -> Result<String, String> {
        self.run_on(unit, command, QUERY)
    }

    /// Runs a shell command on a unit's machine, for `limit` at most.
    ///
    /// A machine that shuts down stops all its processes for a moment. A process that entered the machine from outside
    /// then stays stopped forever, and keeps the machine from ending.
    fn run_on(&self, unit: &str, command: &str, limit: Duration) -> Result<String, String> {
        let seconds = limit.as_secs().to_string();
        let output = Command::new("timeout")
            .args(["--signal=KILL", &seconds])
            .arg(self.driver())
            .args(["run", unit, "--", "sh", "-c", command])
            // Commands run in the directory of the same name on the machine.
            .current_dir("/")
            .stdin(Stdio::null())
            .output()
            .map_err(|error| format!("cannot call the machine driver: {error}"))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(format!(
                "`{command}` on {unit} ({}): {}{}",
                output.status,
                text(&output.stdout),
                text(&output.stderr)
            ))
        }
    }

    /// Runs a shell command that must succeed on a unit's machine; returns its output.
    pub fn on(&self, unit: &str, command: &str) -> String {
        self.run_on(unit, command, COMMAND)
            .unwrap_or_else(|error| panic!("{error}"))
    }

    /// Sets the last octet of the address that a unit's machine has from its next boot on.
    pub fn set_next_address(&self, unit: &str, host: u8) {
        fs::write(
            self.of(unit).join("next-address"),
            format!("10.78.0.{host}\n"),
        )
        .expect("cannot set a machine's next address");
    }

    /// Makes the next reboot of a unit's machine begin with a shutdown by systemd instead of a power cut.
    pub fn shut_down_next(&self, unit: &str) {
        fs::write(self.of(unit).join("orderly"), "").expect("cannot ask for a shutdown");
    }

    /// Keeps Juju's agent from starting after the next boot, until the returned value is dropped.
    pub fn hold_agent(&self, unit: &str) -> Hold {
        let file = self.of(unit).join("hold");
        fs::write(&file, "").expect("cannot hold the agent");
        Hold(file)
    }

    /// Repeats a command until it succeeds on a machine that may be booting; returns its output.
    pub fn until(&self, unit: &str, command: &str) -> String {
        let deadline = Instant::now() + BOOT;
        loop {
            match self.try_on(unit, command) {
                Ok(printed) => return printed,
                Err(error) => assert!(Instant::now() < deadline, "not within {BOOT:?}: {error}"),
            }
            thread::sleep(Duration::from_millis(50));
        }
    }

    /// Returns how often a unit's machine has booted.
    pub fn boots(&self, unit: &str) -> usize {
        fs::read_to_string(self.of(unit).join("boots")).map_or(0, |lines| lines.lines().count())
    }

    /// Waits until a unit's machine has booted more often than `before`.
    pub fn wait_for_boot(&self, unit: &str, before: usize) {
        let deadline = Instant::now() + BOOT;
        while self.boots(unit) <= before {
            assert!(Instant::now() < deadline, "{unit} does not come up");
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Returns the content of a file that a removed unit's machine changed, or nothing if it is as on a fresh machine.
    pub fn left_in(&self, unit: &str, path: &str) -> String {
        let root = self.folder.join("left").join(format!("u{}", number(unit)));
        fs::read_to_string(root.join(path)).unwrap_or_default()
    }

    /// Returns the files below the given directories in which a removed unit's machine differs from a fresh one. Waits
    /// until the machine is gone.
    pub fn left_by(&self, unit: &str, below: &[&str]) -> Vec<String> {
        let deadline = Instant::now() + BOOT;
        while self.of(unit).exists() {
            assert!(
                Instant::now() < deadline,
                "the machine of {unit} is not removed"
            );
            thread::sleep(Duration::from_millis(50));
        }
        let root = self.folder.join("left").join(format!("u{}", number(unit)));
        let mut found = Vec::new();
        for folder in below {
            list(&root.join(folder), &mut found);
        }
        found
            .iter()
            .filter_map(|path| path.strip_prefix(&root).ok())
            .map(|path| path.display().to_string())
            .collect()
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if std::env::var_os("E2E_KEEP").is_some() {
            eprintln!("kept: {}", self.folder.display());
            return;
        }
        clear(&self.folder);
    }
}

/// Keeps Juju's agent away from a machine that has booted.
#[derive(Debug)]
pub struct Hold(PathBuf);

impl Drop for Hold {
    fn drop(&mut self) {
        // The machine may be gone with all of its files.
        let _ = fs::remove_file(&self.0);
    }
}

/// Returns the release that `MACHINES_RELEASE` names.
pub fn chosen_release() -> Option<String> {
    std::env::var("MACHINES_RELEASE").ok()
}

/// Returns the root file system of a release, and builds it if necessary.
pub fn root_file_system(release: Option<&str>) -> PathBuf {
    let script = testkit::programs::repository().join("scripts/machine-root");
    let output = Command::new(script)
        .args(release)
        .stdin(Stdio::null())
        .output()
        .expect("cannot run scripts/machine-root");
    assert!(
        output.status.success(),
        "scripts/machine-root failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    PathBuf::from(String::from_utf8_lossy(&output.stdout).trim())
}

/// Collects all files below a folder.
fn list(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if fs::symlink_metadata(&path).is_ok_and(|data| data.is_dir()) {
            list(&path, found);
        } else {
            found.push(path);
        }
    }
}

/// Stops and removes everything that belongs to a run, by its folder.
fn clear(folder: &Path) {
    for state in fs::read_dir(folder.join("state"))
        .into_iter()
        .flatten()
        .flatten()
    {
        // A model is left only if the run crashed.
        if state.path().join("model.json").exists() {
            let _ = Command::new(folder.join("juju-local"))
                .arg("--state")
                .arg(state.path())
                .args(["destroy", "--no-prompt"])
                .stdin(Stdio::null())
                .output();
        }
    }
    match Command::new(folder.join("driver")).arg("end").output() {
        Ok(output) if output.status.success() => {
            if let Err(error) = fs::remove_dir_all(folder) {
                eprintln!("cannot remove {}: {error}", folder.display());
            }
        }
        Ok(output) => eprintln!(
            "cannot end machines: {}",
            String::from_utf8_lossy(&output.stderr)
        ),
        Err(error) => eprintln!("cannot end machines: {error}"),
    }
}

/// Removes the leftovers of runs whose process is gone.
fn remove_leftovers() {
    for entry in fs::read_dir(MACHINES_DIR).into_iter().flatten().flatten() {
        if entry
            .file_name()
            .to_str()
            .is_some_and(|name| is_orphaned(name, MARK))
        {
            clear(&entry.path());
        }
    }
}
