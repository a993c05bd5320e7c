//! The paths of a unit's files and directories.

use std::path::{Path, PathBuf};

use super::Service;

/// All paths of a unit.
///
/// Files that belong to the data are on the storage and move with it. Files of
/// running processes are in the run directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    storage: PathBuf,
    run: PathBuf,
}

impl Layout {
    /// Name of the snapshot file in the data directory.
    pub const SNAPSHOT: &'static str = "dump.rdb";
    /// Name of the directory of the append-only file in the data directory.
    pub const APPEND_ONLY_DIR: &'static str = "appendonlydir";

    /// Builds all paths from the storage's mount point and the run directory.
    #[must_use]
    pub fn new(storage: impl Into<PathBuf>, run: impl Into<PathBuf>) -> Self {
        Self {
            storage: storage.into(),
            run: run.into(),
        }
    }

    /// Returns the mount point of the storage.
    #[must_use]
    pub fn storage(&self) -> &Path {
        &self.storage
    }

    /// Returns the run directory: pid files, wake file, logs.
    #[must_use]
    pub fn run(&self) -> &Path {
        &self.run
    }

    /// Returns the server's working directory.
    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.storage.join("data")
    }

    /// Returns the snapshot file.
    #[must_use]
    pub fn snapshot(&self) -> PathBuf {
        self.data().join(Self::SNAPSHOT)
    }

    /// Returns the directory of the append-only file.
    #[must_use]
    pub fn append_only_dir(&self) -> PathBuf {
        self.data().join(Self::APPEND_ONLY_DIR)
    }

    /// Returns the manifest, which lists the parts of the append-only file. The
    /// server does not load the parts without it.
    #[must_use]
    pub fn append_only_manifest(&self) -> PathBuf {
        self.append_only_dir().join("appendonly.aof.manifest")
    }

    /// Returns Sentinel's working directory.
    #[must_use]
    pub fn sentinel(&self) -> PathBuf {
        self.storage.join("sentinel")
    }

    /// Returns Sentinel's configuration. Sentinel rewrites this file itself after its first start.
    #[must_use]
    pub fn sentinel_config(&self) -> PathBuf {
        self.sentinel().join("sentinel.conf")
    }

    /// Returns the directory of the rendered configuration.
    #[must_use]
    pub fn config(&self) -> PathBuf {
        self.storage.join("conf")
    }

    /// Returns the server's configuration.
    #[must_use]
    pub fn server_config(&self) -> PathBuf {
        self.config().join("valkey.conf")
    }

    /// Returns the server's ACL file.
    #[must_use]
    pub fn server_users(&self) -> PathBuf {
        self.config().join("users.acl")
    }

    /// Returns Sentinel's ACL file.
    #[must_use]
    pub fn sentinel_users(&self) -> PathBuf {
        self.config().join("sentinel-users.acl")
    }

    /// Returns the file with the server's key and certificates for TLS.
    #[must_use]
    pub fn server_certificate(&self) -> PathBuf {
        self.config().join("server.pem")
    }

    /// Returns the file with the certificates of the authorities that servers and Sentinels trust.
    #[must_use]
    pub fn trusted_authorities(&self) -> PathBuf {
        self.config().join("authorities.pem")
    }

    /// Returns the file with the certificates of the authorities by which the server checks its clients.
    #[must_use]
    pub fn client_authorities(&self) -> PathBuf {
        self.config().join("client-authorities.pem")
    }

    /// Returns the file with the key and the certificate that the server and Sentinel show to other units as clients.
    #[must_use]
    pub fn client_certificate(&self) -> PathBuf {
        self.config().join("client.pem")
    }

    /// Returns the record of the certificates with which Sentinel was started.
    #[must_use]
    pub fn sentinel_tls(&self) -> PathBuf {
        self.run.join("sentinel.tls")
    }

    /// Returns the file with this unit's request for a certificate, and the key for it.
    #[must_use]
    pub fn certificate_request(&self) -> PathBuf {
        self.config().join("certificate-request.json")
    }

    /// Returns the marker file that delays the end of a pod: while it exists, the charm still has to prepare for it.
    #[must_use]
    pub fn pod_waits(&self) -> PathBuf {
        self.config().join("pod-waits")
    }

    /// Returns the file with the names of the further settings that the running server got from the charm.
    #[must_use]
    pub fn further_settings(&self) -> PathBuf {
        self.config().join("further-settings.json")
    }

    /// Returns the file that action `create-support-bundle` writes.
    #[must_use]
    pub fn support_bundle(&self) -> PathBuf {
        self.run.join("support-bundle.txt")
    }

    /// Returns the directory of the preserved data sets.
    #[must_use]
    pub fn kept(&self) -> PathBuf {
        self.storage.join("kept")
    }

    /// Returns the document that identifies the data's deployment and replication position.
    #[must_use]
    pub fn identity(&self) -> PathBuf {
        self.storage.join("identity.json")
    }

    /// Returns a service's pid file.
    #[must_use]
    pub fn pid_file(&self, service: Service) -> PathBuf {
        self.run.join(format!("{service}.pid"))
    }

    /// Returns the file that a hook touches to wake the watcher.
    #[must_use]
    pub fn wake(&self) -> PathBuf {
        self.run.join("wake")
    }

    /// Returns the watcher's configuration.
    #[must_use]
    pub fn watch_file(&self) -> PathBuf {
        self.run.join("watch.json")
    }

    /// Returns the file in which the watcher records the detection times that the primary asks for.
    #[must_use]
    pub fn detection(&self) -> PathBuf {
        self.run.join("detection")
    }

    /// Returns the file in which the watcher records when the server became the primary.
    #[must_use]
    pub fn promotion(&self) -> PathBuf {
        self.run.join("promotion.json")
    }

    /// Returns the gateway's configuration, which it reads again and again.
    #[must_use]
    pub fn gateway_file(&self) -> PathBuf {
        self.run.join("gateway.json")
    }

    /// Returns the file with the gateway's counters and its trouble.
    #[must_use]
    pub fn gateway_state(&self) -> PathBuf {
        self.run.join("gateway-state.json")
    }

    /// Returns the elector's record of promises and terms.
    #[must_use]
    pub fn term_record(&self) -> PathBuf {
        self.storage.join("term.json")
    }

    /// Returns the file with which the elector finds out whether the storage takes writes.
    #[must_use]
    pub fn term_probe(&self) -> PathBuf {
        self.storage.join("term.probe")
    }

    /// Returns the record that tells the elector whether the server has crashed.
    #[must_use]
    pub fn term_start(&self) -> PathBuf {
        self.storage.join("term-start.json")
    }

    /// Returns the file with what only hooks know of the metrics.
    #[must_use]
    pub fn metrics_file(&self) -> PathBuf {
        self.run.join("metrics.json")
    }

    /// Returns the file that maps hosts to units.
    #[must_use]
    pub fn units_file(&self) -> PathBuf {
        self.run.join("units.json")
    }

    /// Returns the record of hosts outside of the application to which Sentinel may have revealed passwords.
    #[must_use]
    pub fn exposure(&self) -> PathBuf {
        self.run.join("exposure.json")
    }

    /// Returns the state that the pre-start check needs, because it runs without Juju.
    #[must_use]
    pub fn offline_state_file(&self) -> PathBuf {
        self.run.join("gate.json")
    }

    /// Returns the cache of the server binary's version.
    #[must_use]
    pub fn server_version(&self) -> PathBuf {
        self.run.join("server-version.json")
    }

    /// Returns the record of what a service was last started with.
    #[must_use]
    pub fn started(&self, service: Service) -> PathBuf {
        self.run.join(format!("{service}.started"))
    }

    /// Returns the record of the server's last start.
    #[must_use]
    pub fn last_start(&self) -> PathBuf {
        self.run.join("server-start.json")
    }

    /// Returns the record of who has killed the server.
    #[must_use]
    pub fn kills(&self) -> PathBuf {
        self.run.join("server-kills.json")
    }

    /// Returns the record of the server's memory limit. It depends on the data, and moves with it.
    #[must_use]
    pub fn memory_limit(&self) -> PathBuf {
        self.storage.join("memory-limit")
    }

    /// Returns the ACL file with which the server has refused to start, until its users have been tried one by one.
    #[must_use]
    pub fn refused_users(&self) -> PathBuf {
        self.config().join("refused-users.acl")
    }

    /// Returns the record of the data set that the server tried to load last.
    #[must_use]
    pub fn loading(&self) -> PathBuf {
        self.run.join("loading.json")
    }

    /// Returns the record of the settings that the running server had when it was first seen.
    #[must_use]
    pub fn server_settings(&self) -> PathBuf {
        self.run.join("server.settings")
    }

    /// Returns the record of secrets that were granted to applications in hooks that have not succeeded yet.
    #[must_use]
    pub fn grants(&self) -> PathBuf {
        self.run.join("grants.json")
    }

    /// Returns the record of whether this unit had the primary when it last read the users that people created.
    #[must_use]
    pub fn users_led(&self) -> PathBuf {
        self.run.join("users.led")
    }

    /// Returns the record of the users that people had created when a hook last compared them with the other units.
    #[must_use]
    pub fn compared_users(&self) -> PathBuf {
        self.run.join("users.compared")
    }

    /// Returns the directory of the throw-away server.
    #[must_use]
    pub fn scratch(&self) -> PathBuf {
        self.storage.join("scratch")
    }

    /// Returns a file through which hooks and actions talk to the backup service.
    #[must_use]
    pub fn backup_file(&self, name: &str) -> PathBuf {
        self.run.join(format!("backup-{name}.json"))
    }

    /// Returns the directory of the logs.
    #[must_use]
    pub fn logs(&self) -> PathBuf {
        self.run.join("logs")
    }

    /// Returns a service's log file.
    #[must_use]
    pub fn log(&self, service: Service) -> PathBuf {
        self.logs().join(format!("{service}.log"))
    }

    /// Returns all directories, parents first.
    #[must_use]
    pub fn directories(&self) -> Vec<PathBuf> {
        let run = self.run.clone();
        vec![
            self.data(),
            self.sentinel(),
            self.config(),
            self.kept(),
            run,
            self.logs(),
        ]
    }
}
