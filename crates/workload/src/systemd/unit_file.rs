//! Renders the systemd units: how each service starts and stops, and what it may access.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use crate::limits::{
    OPEN_FILES_MAX, SENTINEL_MEMORY_MAX_BYTES, SERVER_STOP_LIMIT, SERVICE_RESTART_PAUSE,
    SMALL_STOP_LIMIT, STOP_MARGIN, WATCH_MEMORY_MAX_BYTES, WATCH_SILENCE_MAX,
};
use crate::{Launch, Layout, Service};

use super::Names;

/// How systemd learns that a service is ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    /// The program notifies systemd.
    Notify,
    /// The service counts as ready once its program runs.
    Exec,
}

/// All inputs of a unit file.
#[derive(Debug)]
pub struct UnitFile<'a> {
    /// The names of the Juju unit.
    pub names: &'a Names,
    /// The paths of its files.
    pub layout: &'a Layout,
    /// The service.
    pub service: Service,
    /// The program that it runs.
    pub launch: &'a Launch,
    /// The program that decides before every start whether the server may start.
    pub pre_start: Option<&'a Launch>,
    /// The program that runs when the service stops, before the server gets SIGTERM.
    pub graceful_shutdown: Option<&'a Launch>,
    /// How the service reports that it is ready.
    pub readiness: Readiness,
}

impl UnitFile<'_> {
    /// Returns the text of the unit file.
    #[must_use]
    pub fn render(&self) -> String {
        let mut text = Text::default();
        self.add_unit(&mut text);
        self.add_service(&mut text);
        self.add_limits(&mut text);
        self.add_sandbox(&mut text);
        text.line("");
        text.line("[Install]");
        text.line("WantedBy=multi-user.target");
        text.0
    }

    fn add_unit(&self, text: &mut Text) {
        let unit = self.names.unit();
        let what = match self.service {
            Service::Server => "Valkey server",
            Service::Sentinel => "Valkey Sentinel",
            Service::Watch => "Watcher of the Valkey charm",
            Service::Backup => "Backups of the Valkey charm",
            Service::Gateway => "Gateway of the Valkey charm",
        };
        text.line(format_args!(
            "# Written by the charm of unit {unit}, and written again when it differs."
        ));
        text.line("[Unit]");
        text.line(format_args!("Description={what} of unit {unit}"));
        text.line("Wants=network-online.target");
        text.line("After=network-online.target");
        text.line(format_args!(
            "RequiresMountsFor={}",
            quoted(self.layout.storage().as_os_str())
        ));
        if self.service == Service::Server {
            // The pre-start check asks the local Sentinel first, because Sentinel remembers the last
            // primary. Sentinel is started at boot by its own unit. With `Wants=` here, systemd
            // would also start it for a unit that is just joining, whose server is not a member yet.
            let sentinel = self.names.service(Service::Sentinel);
            text.line(format_args!("After={sentinel}"));
        }
        if self.service == Service::Gateway {
            // At a shutdown it ends after the server, whose switchover may need its vote.
            let server = self.names.service(Service::Server);
            text.line(format_args!("Before={server}"));
        }
        // Retry forever, with a pause: an address or a disk can appear late, and no administrator may be there.
        text.line("StartLimitIntervalSec=0");
    }

    fn add_service(&self, text: &mut Text) {
        text.line("");
        text.line("[Service]");
        text.line(match self.readiness {
            Readiness::Notify => "Type=notify",
            Readiness::Exec => "Type=exec",
        });
        if !self.service.is_charm() {
            text.line(format_args!("User={}", self.names.user()));
            text.line(format_args!("Group={}", self.names.user()));
        }
        text.line(format_args!(
            "WorkingDirectory={}",
            escaped(self.home().as_os_str())
        ));
        for (name, value) in &self.launch.environment {
            let setting = format!("{name}={value}");
            text.line(format_args!("Environment={}", quoted(OsStr::new(&setting))));
        }
        if let Some(pre_start) = self.pre_start {
            // Runs as root, because it reads files of the charm and writes the server's configuration.
            text.line(format_args!("ExecStartPre=+{}", command(pre_start, &[])));
        }
        if self.service == Service::Sentinel {
            // With an emptied file Sentinel would accept every client. The
            // charm restores the file and then starts Sentinel.
            for (begin, file) in [
                ("^aclfile ", self.layout.sentinel_config()),
                ("^user default off ", self.layout.sentinel_users()),
            ] {
                let words = ["--quiet", "--", begin].map(std::ffi::OsString::from);
                let check = Launch::new("/usr/bin/grep", words.into_iter().chain([file.into()]));
                text.line(format_args!("ExecCondition={}", command(&check, &[])));
            }
        }
        let notify = ["--supervised".as_ref(), "systemd".as_ref()];
        let extra: &[&OsStr] = match self.readiness {
            Readiness::Notify => &notify,
            Readiness::Exec => &[],
        };
        text.line(format_args!("ExecStart={}", command(self.launch, extra)));
        if let Some(graceful_shutdown) = self.graceful_shutdown {
            // Runs as root, too. systemd stops the server afterwards, whatever the result.
            text.line(format_args!(
                "ExecStop=-+{}",
                command(graceful_shutdown, &[])
            ));
        }
        // SIGTERM goes only to the main process, which ends its children and saves the data.
        text.line("KillMode=mixed");
        match self.service {
            Service::Server => {
                // A large data set takes minutes to load and to save.
                text.line("TimeoutStartSec=infinity");
                let stop = SERVER_STOP_LIMIT + STOP_MARGIN;
                text.line(format_args!("TimeoutStopSec={}", stop.as_secs()));
                // Not after an orderly stop, which is always on purpose.
                text.line("Restart=on-failure");
                // The kernel should kill this process last when memory is short.
                text.line("OOMScoreAdjust=-900");
            }
            Service::Sentinel => {
                text.line(format_args!(
                    "TimeoutStopSec={}",
                    SMALL_STOP_LIMIT.as_secs()
                ));
                text.line("Restart=on-failure");
                text.line("OOMScoreAdjust=-900");
            }
            Service::Watch => {
                text.line(format_args!(
                    "TimeoutStopSec={}",
                    SMALL_STOP_LIMIT.as_secs()
                ));
                text.line("Restart=always");
                // The watcher reports after each round. Server and Sentinel do not support a watchdog.
                text.line(format_args!("WatchdogSec={}", WATCH_SILENCE_MAX.as_secs()));
                // A child process of the watcher sends the notification.
                text.line("NotifyAccess=all");
            }
            Service::Backup => {
                text.line(format_args!(
                    "TimeoutStopSec={}",
                    SMALL_STOP_LIMIT.as_secs()
                ));
                text.line("Restart=always");
                // The service reports it if the kernel kills its throw-away server.
                text.line("OOMPolicy=continue");
            }
            Service::Gateway => {
                text.line(format_args!(
                    "TimeoutStopSec={}",
                    SMALL_STOP_LIMIT.as_secs()
                ));
                text.line("Restart=always");
                text.line("OOMScoreAdjust=-900");
            }
        }
        text.line(format_args!(
            "RestartSec={}",
            SERVICE_RESTART_PAUSE.as_secs()
        ));
        text.line("UMask=0077");
        text.line(format_args!(
            "SyslogIdentifier={}",
            self.names
                .service(self.service)
                .trim_end_matches(".service")
        ));
    }

    fn add_limits(&self, text: &mut Text) {
        // A core dump would contain data and passwords.
        text.line("LimitCORE=0");
        match self.service {
            Service::Server | Service::Gateway => {
                text.line(format_args!("LimitNOFILE={OPEN_FILES_MAX}"));
            }
            Service::Sentinel => {
                text.line(format_args!("LimitNOFILE={OPEN_FILES_MAX}"));
                text.line(format_args!("MemoryMax={SENTINEL_MEMORY_MAX_BYTES}"));
            }
            Service::Watch => text.line(format_args!("MemoryMax={WATCH_MEMORY_MAX_BYTES}")),
            // No limit for memory: a restore to a point in time loads a whole data set.
            Service::Backup => text.line("CPUWeight=20"),
        }
    }

    fn add_sandbox(&self, text: &mut Text) {
        text.line("NoNewPrivileges=yes");
        text.line(match self.service {
            Service::Server | Service::Sentinel => "CapabilityBoundingSet=",
            // The watcher links files of the server's user, and kills a server that does not respond.
            Service::Watch => "CapabilityBoundingSet=CAP_DAC_OVERRIDE CAP_FOWNER CAP_KILL",
            // It keeps its record next to the data.
            Service::Gateway => "CapabilityBoundingSet=CAP_DAC_OVERRIDE",
            // It reads the server's files, and starts a throw-away server as the server's user.
            Service::Backup => {
                "CapabilityBoundingSet=CAP_DAC_OVERRIDE CAP_CHOWN CAP_SETUID CAP_SETGID"
            }
        });
        text.line("AmbientCapabilities=");
        text.line("ProtectSystem=strict");
        for path in self.writable() {
            text.line(format_args!("ReadWritePaths={}", quoted(path.as_os_str())));
        }
        // Omitted only if the unit's files are in these directories, as on a test machine.
        let needed = self.needed();
        let lies_in = |places: &[&str]| {
            needed
                .iter()
                .any(|path| places.iter().any(|place| path.starts_with(place)))
        };
        if !lies_in(&["/home", "/root", "/run/user"]) {
            text.line("ProtectHome=yes");
        }
        if !lies_in(&["/tmp", "/var/tmp"]) {
            text.line("PrivateTmp=yes");
        }
        for line in [
            "PrivateDevices=yes",
            "ProtectClock=yes",
            "ProtectControlGroups=yes",
            "ProtectHostname=yes",
            "ProtectKernelLogs=yes",
            "ProtectKernelModules=yes",
            "ProtectKernelTunables=yes",
            "RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6",
            "RestrictNamespaces=yes",
            "RestrictRealtime=yes",
            "RestrictSUIDSGID=yes",
            "LockPersonality=yes",
            "MemoryDenyWriteExecute=yes",
            "RemoveIPC=yes",
            "KeyringMode=private",
            "SystemCallArchitectures=native",
            "SystemCallFilter=@system-service",
            "SystemCallFilter=~@privileged",
            "SystemCallErrorNumber=EPERM",
        ] {
            text.line(line);
        }
        if self.service == Service::Backup {
            text.line("SystemCallFilter=@chown @setuid");
        }
        if !self.service.is_charm() {
            // The watcher looks for the processes of the other services.
            text.line("ProtectProc=invisible");
        }
    }

    /// Returns the service's working directory.
    fn home(&self) -> PathBuf {
        match self.service {
            Service::Server => self.layout.data(),
            Service::Sentinel => self.layout.sentinel(),
            Service::Watch | Service::Backup | Service::Gateway => self.layout.run().to_owned(),
        }
    }

    /// Returns the directories to which the service may write.
    fn writable(&self) -> Vec<PathBuf> {
        match self.service {
            // On `CONFIG REWRITE` the server replaces its configuration file.
            Service::Server => vec![self.layout.data(), self.layout.config()],
            Service::Sentinel => vec![self.layout.sentinel()],
            // The watcher records the replication position next to the data.
            Service::Watch | Service::Backup | Service::Gateway => vec![
                self.layout.run().to_owned(),
                self.layout.storage().to_owned(),
            ],
        }
    }

    /// Returns all paths that the service needs.
    fn needed(&self) -> Vec<PathBuf> {
        let mut paths = vec![
            self.layout.storage().to_owned(),
            self.launch.program.clone(),
        ];
        if self.service.is_charm() {
            paths.push(self.layout.run().to_owned());
            for (name, value) in &self.launch.environment {
                if name == "PATH" {
                    paths.extend(std::env::split_paths(value));
                }
            }
        }
        paths
    }
}

#[derive(Default)]
struct Text(String);

impl Text {
    fn line(&mut self, line: impl std::fmt::Display) {
        let _ = writeln!(self.0, "{line}");
    }
}

/// Formats a command line. A doubled `$` prevents systemd from expanding variables.
fn command(launch: &Launch, extra: &[&OsStr]) -> String {
    let mut words = vec![launch.program.as_os_str()];
    words.extend(launch.args.iter().map(std::ffi::OsString::as_os_str));
    words.extend(extra);
    let words: Vec<String> = words
        .into_iter()
        .map(|word| quoted(word).replace('$', "$$"))
        .collect();
    words.join(" ")
}

/// Quotes a word so that systemd reads it literally.
fn quoted(word: &OsStr) -> String {
    format!("\"{}\"", escaped(word))
}

/// Escapes all characters that have a special meaning to systemd.
fn escaped(word: &OsStr) -> String {
    let mut text = String::new();
    for byte in word.as_bytes() {
        match byte {
            b'%' => text.push_str("%%"),
            b'"' | b'\\' => {
                text.push('\\');
                text.push(char::from(*byte));
            }
            b' '..=b'~' => text.push(char::from(*byte)),
            other => {
                let _ = write!(text, "\\x{other:02x}");
            }
        }
    }
    text
}

/// Settings that apply to a running process without a restart, or do not concern the process.
const NOT_OF_PROCESS: [&str; 17] = [
    "Description",
    "Wants",
    "After",
    "RequiresMountsFor",
    "StartLimitIntervalSec",
    "Type",
    "ExecCondition",
    "ExecStartPre",
    "ExecStop",
    "KillMode",
    "TimeoutStartSec",
    "TimeoutStopSec",
    "Restart",
    "RestartSec",
    "MemoryMax",
    "SyslogIdentifier",
    "WantedBy",
];

/// Returns the settings in a unit's text that take effect only when the process is restarted.
///
/// Names and paths of the unit are replaced by placeholders, so that the result
/// is the same for all units of an application.
#[must_use]
pub fn of_process(text: &str, names: &Names, layout: &Layout) -> String {
    let counts = |line: &&str| {
        line.split_once('=')
            .is_some_and(|(name, _)| !name.starts_with('#') && !NOT_OF_PROCESS.contains(&name))
    };
    let lines: Vec<&str> = text.lines().filter(counts).collect();
    let mut own = lines.join("\n");
    for (place, name) in [
        (layout.storage().as_os_str(), "STORAGE"),
        (layout.run().as_os_str(), "RUN"),
        (OsStr::new(&names.user()), "USER"),
    ] {
        own = own.replace(&escaped(place), name);
    }
    own
}
