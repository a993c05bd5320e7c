//! A `juju-local` model with the charm under test.

use std::{
    env,
    fmt::Write as _,
    fs::{self, File},
    io,
    net::{IpAddr, SocketAddr},
    os::unix::fs::PermissionsExt,
    panic::{self, AssertUnwindSafe},
    path::{Path, PathBuf},
    process::{Command, ExitStatus, Stdio},
    sync::OnceLock,
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;
use tempfile::TempDir;

use super::{
    charm,
    names::PodNames,
    oracles, server_log,
    slots::Slot,
    timing,
    wire::{Reply, Wire, info_field},
};

/// Name of the application under test.
pub const APPLICATION: &str = "valkey";
/// Port of the servers.
pub const SERVER_PORT: u16 = 6379;
/// Port of the servers for connections with TLS.
pub const SERVER_TLS_PORT: u16 = 6380;
/// Port of the Sentinels.
pub const SENTINEL_PORT: u16 = 26379;
/// Timeout for one `juju-local` command. The tests wait for conditions themselves.
const COMMAND: Duration = Duration::from_secs(120);
/// Shortest interval at which conditions are checked.
const POLL: Duration = Duration::from_millis(100);
/// Timeout for an answer of a server or Sentinel.
const ANSWER: Duration = Duration::from_secs(2);

/// The option that says how long a primary may be silent.
const DETECTION: &str = "failure-detection-seconds";
/// Its value for tests that are not about detection, so that a busy machine causes no failover and no write fence.
const PATIENT: &str = "30";
/// Its value for tests that have to wait for a failover. No stall of a working machine is that long either.
const SHORTER: &str = "8";

/// Time limit for adding or removing one unit. It is generous, because the tests share two cores.
pub const A_UNIT: Duration = Duration::from_secs(60);

/// A unit in the output of `status`.
#[derive(Debug, Clone)]
pub struct Unit {
    /// Name, for example `valkey/0`.
    pub name: String,
    /// IP address.
    pub address: IpAddr,
    /// Name that the other units use for it: its IP address, or the host name of its pod.
    pub host: String,
    /// Workload status.
    pub workload: String,
    /// Workload status message.
    pub message: String,
    /// Agent status.
    pub agent: String,
    /// Whether the unit is the leader.
    pub leader: bool,
}

/// Result of an action.
#[derive(Debug, Clone)]
pub struct Ended {
    /// `completed` or `failed`.
    pub status: String,
    /// Error message of a failed action.
    pub message: String,
    /// Results of the action.
    pub results: Value,
}

impl Ended {
    /// Returns whether the action completed.
    pub fn completed(&self) -> bool {
        self.status == "completed"
    }

    /// Returns status, message and results as one text.
    pub fn all(&self) -> String {
        format!("{} {} {}", self.status, self.message, self.results)
    }
}

/// Output and exit status of a command.
#[derive(Debug)]
pub struct CommandOutput {
    /// Exit status.
    pub status: ExitStatus,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

/// Passwords of the internal users that the tests use.
#[derive(Debug)]
pub struct Passwords {
    /// Password of `charmed-operator`, for servers.
    pub server: String,
    /// Password of `charmed-sentinel-operator`, for Sentinels.
    pub sentinel: String,
}

/// A model. It is destroyed when this is dropped, also when the test fails.
#[derive(Debug)]
pub struct Model {
    state: TempDir,
    program: PathBuf,
    charm: PathBuf,
    environment: Vec<String>,
    passwords: OnceLock<Passwords>,
    /// Kubernetes namespace, if units are pods.
    namespace: Option<String>,
    /// Detection time of deployments, unless they keep the charm's own.
    detection: Option<&'static str>,
    /// Whether the test damages files, so that servers log errors when they load them.
    has_damaged_files: bool,
    _slot: Option<Slot>,
}

impl Model {
    /// Creates an empty model that uses the Valkey at `VALKEY_SERVER`, or the system's.
    pub fn new() -> Self {
        Self::with_server(env::var_os("VALKEY_SERVER").map(PathBuf::from))
    }

    /// Creates an empty model that uses the newest Valkey, which `scripts/valkey-newest` downloads.
    pub fn with_newest() -> Self {
        Self::with_server(Some(crate::programs::newest_valkey()))
    }

    /// Creates an empty model that uses the given valkey-server, or the system's.
    pub fn with_server(server: Option<PathBuf>) -> Self {
        // Units in network namespaces have no loopback address, so the charm would use the systemd of this machine.
        let mut environment = vec!["VALKEY_OPERATOR_WORKLOAD=process".to_owned()];
        environment
            .extend(server.map(|server| format!("VALKEY_OPERATOR_SERVER={}", server.display())));
        let program = crate::programs::juju_local();
        let charm =
            env::var_os("TEST_CHARM").map_or_else(|| charm::folder().to_owned(), PathBuf::from);
        Self::placed(program, &env::temp_dir(), charm, environment)
    }

    /// Creates an empty model with the given `juju-local` program and a state directory below `place`.
    ///
    /// The charm selects its service manager itself, as on Juju's machines.
    pub fn on_machines(program: PathBuf, place: &Path, charm: PathBuf) -> Self {
        let model = Self::placed(program, place, charm, Vec::new());
        // Services run as their own users and need access to their storage below this directory.
        fs::set_permissions(model.state(), fs::Permissions::from_mode(0o755))
            .expect("cannot open the state folder");
        model
    }

    /// Creates an empty model whose units are pods. The calling thread must be in its own network namespace.
    pub fn in_pods() -> Self {
        let program = crate::programs::juju_local();
        let place = env::temp_dir();
        let mut model = Self::placed(program, &place, charm::in_pods().to_owned(), Vec::new());
        let name = model.state().file_name().and_then(|name| name.to_str());
        model.namespace = name.map(str::to_lowercase);
        model.handle(&[
            "setting",
            "substrate=kubernetes",
            &format!("pebble={}", crate::programs::pebble().display()),
            "pebble-poll-seconds=1",
            &format!(
                "pebble-layers={}",
                crate::programs::repository().join("image/layers").display()
            ),
        ]);
        model
    }

    fn placed(program: PathBuf, place: &Path, charm: PathBuf, environment: Vec<String>) -> Self {
        Self::with_slot(Some(Slot::take()), program, place, charm, environment)
    }

    fn with_slot(
        slot: Option<Slot>,
        program: PathBuf,
        place: &Path,
        charm: PathBuf,
        environment: Vec<String>,
    ) -> Self {
        // The path has to be short, because it contains the engine's sockets.
        let state = tempfile::Builder::new()
            .prefix("vo-")
            .tempdir_in(place)
            .expect("cannot make a state folder");
        Self {
            state,
            program,
            charm,
            environment,
            passwords: OnceLock::new(),
            namespace: None,
            detection: (!timing::is_tier()).then_some(PATIENT),
            has_damaged_files: false,
            _slot: slot,
        }
    }

    /// Creates an empty model for a few units that relate to applications of this one.
    ///
    /// It takes no slot, so this model has to outlive it.
    #[must_use]
    pub fn beside(&self) -> Self {
        let place = self.state().parent().expect("a state folder has a parent");
        let (program, charm) = (self.program.clone(), self.charm.clone());
        Self::with_slot(None, program, place, charm, self.environment.clone())
    }

    /// Returns the URL of an offer of this model.
    pub fn offer_url(&self, offer: &str) -> String {
        let name = self.state().file_name().expect("a state folder has a name");
        format!("admin/{}.{offer}", name.display())
    }

    /// Uses another charm for later deployments.
    pub fn use_charm(&mut self, charm: PathBuf) {
        self.charm = charm;
    }

    /// Shortens the detection time, for a test that has to wait for a failover but is not about detection.
    #[must_use]
    pub fn awaiting_failover(mut self) -> Self {
        self.detection = self.detection.and(Some(SHORTER));
        self
    }

    /// Keeps the charm's own detection time, for a test of how failures are noticed.
    ///
    /// A stall of the machine can then cause a failover, so the tiers of continuous integration have no such test.
    #[must_use]
    pub fn detecting(mut self) -> Self {
        let tier = env::var("TEST_TIER").unwrap_or_default();
        assert!(
            !["smoke", "e2e", "long"].contains(&tier.as_str()),
            "this test depends on the machine's speed: move it to the tier `faults` in tests/tiers.toml"
        );
        self.detection = None;
        self
    }

    /// Lets servers log errors while they load their files, for a test that damages them.
    #[must_use]
    pub fn with_damaged_files(mut self) -> Self {
        self.has_damaged_files = true;
        self
    }

    /// Creates a model, deploys `units` units and waits until they have settled.
    pub fn deployed(units: usize) -> Self {
        Self::new().with_units(units)
    }

    /// Deploys `units` units and waits until they have settled.
    #[must_use]
    pub fn with_units(self, units: usize) -> Self {
        self.deploy(units, &[]);
        self.settled(units, A_UNIT * u32::try_from(units).unwrap_or(1));
        self
    }

    /// Deploys `units` units with options. Does not wait for them.
    pub fn deploy(&self, units: usize, options: &[(&str, &str)]) {
        self.deploy_as(APPLICATION, units, options);
    }

    /// Deploys the charm with another application name. Does not wait for the units.
    pub fn deploy_as(&self, application: &str, units: usize, options: &[(&str, &str)]) {
        self.deploy_with(application, units, options, &[]);
    }

    /// Deploys one unit with existing storage. Does not wait for the unit.
    pub fn deploy_on(&self, application: &str, storage: &str) {
        self.deploy_with(application, 1, &[], &["--attach-storage", storage]);
    }

    /// Deploys the charm with more arguments for `deploy`. Does not wait for the units.
    pub fn deploy_with(
        &self,
        application: &str,
        units: usize,
        options: &[(&str, &str)],
        more: &[&str],
    ) {
        let charm = self.charm.display().to_string();
        let units = units.to_string();
        let mut arguments: Vec<String> = ["deploy", &charm, application, "-n", &units]
            .map(str::to_owned)
            .to_vec();
        // Older archives for machines also declare the containers for Kubernetes.
        if self.charm.is_file() && !self.are_pods() {
            arguments.push("--force".to_owned());
        }
        for variable in &self.environment {
            arguments.extend(["--env".to_owned(), variable.clone()]);
        }
        let is_set = options.iter().any(|(option, _)| *option == DETECTION);
        let detection = self.detection.filter(|_| !is_set).map(|it| (DETECTION, it));
        for (option, value) in options.iter().chain(&detection) {
            arguments.extend(["--config".to_owned(), format!("{option}={value}")]);
        }
        arguments.extend(more.iter().map(|&argument| argument.to_owned()));
        self.juju(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
    }

    /// Runs `juju-local` and returns its output. Panics if the command fails.
    pub fn juju(&self, arguments: &[&str]) -> String {
        let printed = self.try_juju(arguments);
        assert!(
            printed.status.success(),
            "`juju-local {}` failed ({}): {}{}",
            arguments.join(" "),
            printed.status,
            printed.stderr,
            self.describe()
        );
        printed.stdout
    }

    /// Runs `juju-local` and returns its output and exit status.
    pub fn try_juju(&self, arguments: &[&str]) -> CommandOutput {
        run_bounded(&self.program, self.state.path(), arguments, COMMAND).unwrap_or_else(|error| {
            panic!("cannot run `juju-local {}`: {error}", arguments.join(" "))
        })
    }

    /// Adds units. Does not wait for them.
    pub fn add_units(&self, count: usize) {
        self.juju(&["add-unit", APPLICATION, "-n", &count.to_string()]);
    }

    /// Removes several units at once. Does not wait for that.
    pub fn remove_units(&self, units: &[&str]) {
        self.juju(&[&["remove-unit"], units].concat());
    }

    /// Removes a unit with `--force`. Does not wait for that.
    pub fn force_remove(&self, unit: &str) {
        self.juju(&["remove-unit", unit, "--force", "--no-wait"]);
    }

    /// Sets options of the application.
    pub fn configure(&self, options: &[(&str, &str)]) {
        let mut arguments = vec!["config".to_owned(), APPLICATION.to_owned()];
        arguments.extend(
            options
                .iter()
                .map(|(option, value)| format!("{option}={value}")),
        );
        self.juju(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
    }

    /// Runs a `handle` command, which only `juju-local` has.
    pub fn handle(&self, arguments: &[&str]) {
        self.juju(&[&["handle"], arguments].concat());
    }

    /// Kills the engine like `kill -9`. The next command starts it again.
    pub fn crash_engine(&self) {
        // The engine cannot answer this command, so its exit status does not matter.
        self.try_juju(&["handle", "crash-engine"]);
    }

    /// Runs an action and waits for its result.
    pub fn run(&self, unit: &str, action: &str, parameters: &[&str]) -> Ended {
        let printed = self.try_juju(
            &[
                &["run", "--format", "json", "--wait", "100s", unit, action],
                parameters,
            ]
            .concat(),
        );
        let report: Value = serde_json::from_str(&printed.stdout).unwrap_or_else(|error| {
            panic!(
                "`run {unit} {action}` printed no report ({error}): {}{}",
                printed.stdout, printed.stderr
            )
        });
        let task = report
            .as_object()
            .and_then(|units| units.values().next())
            .unwrap_or(&Value::Null);
        let text = |key: &str| task[key].as_str().unwrap_or_default().to_owned();
        Ended {
            status: text("status"),
            message: text("message"),
            results: task["results"].clone(),
        }
    }

    /// Returns the status as JSON.
    pub fn status(&self) -> Value {
        let text = self.juju(&["status", "--format", "json"]);
        serde_json::from_str(&text)
            .unwrap_or_else(|error| panic!("status is no JSON ({error}): {text}"))
    }

    /// Returns the units of the application that have an address, sorted by number.
    pub fn units(&self) -> Vec<Unit> {
        let status = self.status();
        let units = status["applications"][APPLICATION]["units"].as_object();
        let mut units: Vec<Unit> = units
            .into_iter()
            .flatten()
            .filter_map(|(name, unit)| {
                let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
                let address: IpAddr = unit["public-address"].as_str()?.parse().ok()?;
                Some(Unit {
                    name: name.clone(),
                    address,
                    host: self.host(name, address),
                    workload: text(&unit["workload-status"]["current"]),
                    message: text(&unit["workload-status"]["message"]),
                    agent: text(&unit["juju-status"]["current"]),
                    leader: unit["leader"].as_bool().unwrap_or(false),
                })
            })
            .collect();
        units.sort_by_key(|unit| number(&unit.name));
        units
    }

    /// Returns the name that other units use for a unit.
    fn host(&self, unit: &str, address: IpAddr) -> String {
        let Some(namespace) = &self.namespace else {
            return address.to_string();
        };
        let pod = unit.replace('/', "-");
        format!("{pod}.{APPLICATION}-endpoints.{namespace}.svc.cluster.local")
    }

    /// Returns the DNS resolver of the pods, or `None` if units are not pods.
    ///
    /// # Panics
    ///
    /// If the first pod has no resolver in its configuration.
    pub fn names(&self) -> Option<PodNames> {
        let namespace = self.namespace.as_ref()?;
        let first = self.units().into_iter().next().expect("a unit");
        let text = self.juju(&["exec", "--unit", &first.name, "--", "cat /etc/resolv.conf"]);
        let resolver = text
            .lines()
            .find_map(|line| line.strip_prefix("nameserver "))
            .and_then(|address| address.trim().parse().ok())
            .expect("a pod knows its resolver");
        let all = format!("{APPLICATION}-endpoints.{namespace}.svc.cluster.local");
        Some(PodNames::new(resolver, all))
    }

    /// Returns whether units are pods.
    pub fn are_pods(&self) -> bool {
        self.namespace.is_some()
    }

    /// Returns the log file of a unit's server. The log of a pod is deleted with the pod.
    pub fn server_log(&self, unit: &str) -> PathBuf {
        let tag = format!("unit-{}", unit.replace('/', "-"));
        if self.are_pods() {
            return self.state().join("pods").join(tag).join("valkey.log");
        }
        self.state()
            .join("agents")
            .join(tag)
            .join("valkey/logs/server.log")
    }

    /// Returns one unit.
    pub fn unit(&self, name: &str) -> Unit {
        self.units()
            .into_iter()
            .find(|unit| unit.name == name)
            .unwrap_or_else(|| panic!("{name} does not exist{}", self.describe()))
    }

    /// Clears the cached passwords. Call this after the passwords were changed or the application was deployed again.
    pub fn delete_passwords(&mut self) {
        self.passwords = OnceLock::new();
    }

    /// Returns the passwords of the internal users.
    ///
    /// # Panics
    ///
    /// If the charm has not created them yet.
    pub fn passwords(&self) -> &Passwords {
        self.try_passwords()
            .unwrap_or_else(|error| panic!("{error}{}", self.describe()))
    }

    /// Returns the passwords, if the charm has already created them.
    fn try_passwords(&self) -> io::Result<&Passwords> {
        if let Some(passwords) = self.passwords.get() {
            return Ok(passwords);
        }
        let label = format!("valkey-peers.{APPLICATION}.app.internal_users_secret");
        let printed = self.try_juju(&["show-secret", &label, "--reveal", "--format", "json"]);
        if !printed.status.success() {
            return Err(io::Error::other(format!(
                "no passwords yet: {}",
                printed.stderr.trim()
            )));
        }
        let secret: Value = serde_json::from_str(&printed.stdout)?;
        let password = |user: &str| {
            find_text(&secret, &format!("{user}-password")).ok_or_else(|| {
                io::Error::other(format!("the secret {label} holds no password of {user}"))
            })
        };
        let passwords = Passwords {
            server: password("charmed-operator")?,
            sentinel: password("charmed-sentinel-operator")?,
        };
        Ok(self.passwords.get_or_init(|| passwords))
    }

    /// Connects to the server at an address.
    pub fn server(&self, address: IpAddr) -> io::Result<Wire> {
        let address = SocketAddr::new(address, SERVER_PORT);
        Wire::connect(
            address,
            "charmed-operator",
            &self.try_passwords()?.server,
            ANSWER,
        )
    }

    /// Returns the reply of a server to `INFO replication`. It is empty if the server refuses the command.
    pub fn replication(&self, address: IpAddr) -> io::Result<String> {
        let info = self.server(address)?.call(&["INFO", "replication"])?;
        Ok(info.text().unwrap_or_default())
    }

    /// Connects to the Sentinel at an address.
    pub fn sentinel(&self, address: IpAddr) -> io::Result<Wire> {
        let address = SocketAddr::new(address, SENTINEL_PORT);
        Wire::connect(
            address,
            "charmed-sentinel-operator",
            &self.try_passwords()?.sentinel,
            ANSWER,
        )
    }

    /// Returns the process id of the server at an address.
    pub fn server_process(&self, address: IpAddr) -> i32 {
        process_of(self.server(address))
    }

    /// Returns the process id of the Sentinel at an address.
    pub fn sentinel_process(&self, address: IpAddr) -> i32 {
        process_of(self.sentinel(address))
    }

    /// Waits until `condition` returns `Ok`. An error is the reason why it does not hold yet.
    ///
    /// # Panics
    ///
    /// If the condition does not hold within `limit`. The message has the last reason, the status and the latest
    /// logs.
    pub fn wait_until<T>(
        &self,
        what: &str,
        limit: Duration,
        mut condition: impl FnMut() -> Result<T, String>,
    ) -> T {
        let deadline = Instant::now() + limit;
        loop {
            let asked = Instant::now();
            match condition() {
                Ok(value) => return value,
                Err(reason) if Instant::now() >= deadline => {
                    panic!(
                        "not within {limit:?}: {what}; last reason: {reason}{}",
                        self.describe()
                    )
                }
                // On a busy machine, frequent checks would delay what they wait for.
                Err(_) => thread::sleep((asked.elapsed() * 10).clamp(POLL, POLL * 4)),
            }
        }
    }

    /// Waits until `units` units have settled, as checked by [`oracles::examine`].
    pub fn settled(&self, units: usize, limit: Duration) -> oracles::Settled {
        self.wait_until(&format!("{units} units have settled"), limit, || {
            oracles::examine(self, units)
        })
    }

    /// Returns the status and the latest log lines, for panic messages.
    pub fn describe(&self) -> String {
        let mut text = String::new();
        for arguments in [&["status"][..], &["debug-log", "-n", "80"]] {
            let printed = run_bounded(
                &self.program,
                self.state.path(),
                arguments,
                Duration::from_secs(10),
            );
            if let Some(printed) = printed.ok().filter(|printed| printed.status.success()) {
                let _ = write!(text, "\n--- {}\n{}", arguments.join(" "), printed.stdout);
            }
        }
        text
    }

    /// Returns the state directory of the model.
    pub fn state(&self) -> &Path {
        self.state.path()
    }
}

impl Model {
    /// Asserts that no server has logged an error while it loaded its files.
    fn expect_clean_loads(&self) {
        for (place, log) in [("agents", "valkey/logs/server.log"), ("pods", "valkey.log")] {
            let units = fs::read_dir(self.state().join(place))
                .into_iter()
                .flatten()
                .flatten();
            units.for_each(|unit| server_log::expect_clean_file(&unit.path().join(log)));
        }
    }

    fn destroy(&mut self) {
        if env::var_os("E2E_KEEP").is_some() {
            self.state.disable_cleanup(true);
            eprintln!("kept: juju-local --state {}", self.state.path().display());
            return;
        }
        match run_bounded(
            &self.program,
            self.state.path(),
            &["destroy", "--no-prompt"],
            COMMAND,
        ) {
            Ok(printed) if printed.status.success() => {}
            Ok(printed) => eprintln!("cannot destroy the model: {}", printed.stderr),
            Err(error) => eprintln!("cannot destroy the model: {error}"),
        }
    }
}

impl Drop for Model {
    fn drop(&mut self) {
        let checks = !thread::panicking() && !self.has_damaged_files;
        // The logs go with the model, and the model has to go even if they have errors.
        let checked =
            checks.then(|| panic::catch_unwind(AssertUnwindSafe(|| self.expect_clean_loads())));
        self.destroy();
        if let Some(Err(failure)) = checked {
            panic::resume_unwind(failure);
        }
    }
}

/// Sends a command, and waits until the server accepts it.
pub fn call(model: &Model, unit: &Unit, command: &[&str]) -> Reply {
    model.wait_until(command[0], A_UNIT, || {
        match model
            .server(unit.address)
            .and_then(|mut it| it.call(command))
        {
            Ok(Reply::Refused(why)) => Err(why),
            other => other.map_err(|error| error.to_string()),
        }
    })
}

/// Returns the number of a unit.
pub fn number(unit: &str) -> u32 {
    unit.rsplit_once('/')
        .and_then(|(_, number)| number.parse().ok())
        .unwrap_or(u32::MAX)
}

fn process_of(wire: io::Result<Wire>) -> i32 {
    let info = wire
        .and_then(|mut wire| wire.call(&["INFO", "server"]))
        .expect("cannot ask for the process");
    let info = info.text().expect("INFO is no text");
    info_field(&info, "process_id")
        .and_then(|id| id.parse().ok())
        .expect("INFO names no process")
}

/// Returns the text with the given `key` at any depth.
fn find_text(value: &Value, key: &str) -> Option<String> {
    let map = value.as_object()?;
    map.get(key)
        .and_then(Value::as_str)
        .map(str::to_owned)
        .or_else(|| map.values().find_map(|inner| find_text(inner, key)))
}

/// Runs `juju-local` with a timeout.
fn run_bounded(
    program: &Path,
    state: &Path,
    arguments: &[&str],
    limit: Duration,
) -> io::Result<CommandOutput> {
    // Use files instead of pipes, because a background process of the command could keep a pipe open.
    let output = TempDir::new()?;
    let (stdout, stderr) = (output.path().join("stdout"), output.path().join("stderr"));
    let mut child = Command::new(program)
        .args(arguments)
        .env("JUJU_LOCAL_STATE", state)
        .stdin(Stdio::null())
        .stdout(File::create(&stdout)?)
        .stderr(File::create(&stderr)?)
        .spawn()?;
    let deadline = Instant::now() + limit;
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if Instant::now() >= deadline {
            child.kill()?;
            child.wait()?;
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("no end within {limit:?}"),
            ));
        }
        thread::sleep(Duration::from_millis(5));
    };
    let read = |path| fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    Ok(CommandOutput {
        status,
        stdout: read(&stdout)?,
        stderr: read(&stderr)?,
    })
}
