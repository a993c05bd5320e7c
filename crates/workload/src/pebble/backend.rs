//! Runs server and Sentinel as Pebble services in another container of the pod.
//!
//! The two containers share the network of the pod and the storage, which has the same
//! path in both. They do not share processes, so the services have no pid here. The
//! charm's program is not in the other container, so the watcher runs in the charm's own.
//!
//! Pebble neither starts a service on its own nor restarts one that ended. A
//! stale primary therefore only comes back after the pre-start check of a hook.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::plan::layer;
use super::words::{exit_code, signal_name};
use super::{Client, Current, Exec, PebbleError, ServicesAction};
use crate::limits::{
    KILL_WAIT, PEBBLE_CALL_LIMIT, PEBBLE_LOG_LINES, PEBBLE_POLL, SERVER_VERSION_TIMEOUT,
    SERVICE_POLL, START_SETTLE,
};
use crate::owner::{self, Owner};
use crate::process::ended_at_once;
use crate::server::{self, SERVER_VARIABLE, ServerBinary};
use crate::systemd::LogEntry;
use crate::{
    Backend, Launch, Layout, ProcessWorkload, Running, Service, ServiceStatus, Signal, Stop,
    Stopped, WorkloadError, files, logs, memory,
};

/// Name of the container in `metadata.yaml`.
pub const CONTAINER: &str = "valkey";

/// Id of the user and group that Pebble and its services run as, the same as in `metadata.yaml`.
pub const IMAGE_USER: u32 = 584_792;

/// Directory in which Juju provides the charm with the sockets of its containers.
const CONTAINERS: &str = "/charm/containers";

/// Label of the charm's layer in the plan.
pub(super) const LABEL: &str = "valkey-operator";

/// Runs server and Sentinel through Pebble, and the watcher as a process of this container.
#[derive(Debug, Clone)]
pub struct PebbleWorkload {
    client: Client,
    /// The user that the services run as, if this process may change the owner of files.
    owner: Option<Owner>,
    /// Memory of the other container in bytes, once it has been queried.
    memory_bytes: Option<u64>,
    /// Handles files, data and the watcher, which do not involve Pebble.
    plain: ProcessWorkload,
}

/// The cached version of the server, and the start of Pebble for which it was determined.
#[derive(Serialize, Deserialize)]
struct Cached {
    binary: ServerBinary,
    socket: SocketFact,
}

/// Identifies one start of Pebble, which creates a new socket each time. A new image always means a new start.
#[derive(Serialize, Deserialize, PartialEq, Eq)]
struct SocketFact {
    inode: u64,
    changed_seconds: i64,
    nanoseconds: i64,
}

impl SocketFact {
    #[allow(clippy::disallowed_methods, reason = "a socket that Juju made")]
    fn of(socket: &Path) -> Option<Self> {
        let found = std::fs::metadata(socket).ok()?;
        Some(Self {
            inode: found.ino(),
            changed_seconds: found.ctime(),
            nanoseconds: found.ctime_nsec(),
        })
    }
}

impl PebbleWorkload {
    /// Returns whether this process runs in a pod with the charm's workload container.
    #[must_use]
    pub fn is_possible() -> bool {
        Path::new(CONTAINERS).join(CONTAINER).is_dir()
    }

    /// Uses these paths and the Pebble of the charm's workload container.
    #[must_use]
    pub fn new(layout: Layout) -> Self {
        let socket = Path::new(CONTAINERS).join(CONTAINER).join("pebble.socket");
        Self::with_socket(layout, socket)
    }

    /// Uses these paths and the Pebble that listens on `socket`.
    pub fn with_socket(layout: Layout, socket: impl Into<PathBuf>) -> Self {
        let root = rustix::process::geteuid().is_root();
        Self {
            client: Client::new(socket),
            owner: root.then_some(Owner {
                user: IMAGE_USER,
                group: IMAGE_USER,
            }),
            memory_bytes: None,
            plain: ProcessWorkload::new(layout),
        }
    }

    /// Queries the memory of the other container, whose limit differs from the one of this container.
    #[must_use]
    pub async fn with_memory(mut self) -> Self {
        let read = async |path| {
            let mut text = Vec::new();
            let found = self.client.read_file(path, &mut text).await;
            found.ok().flatten()?;
            String::from_utf8(text).ok()
        };
        let [v2, v1] = memory::OF_CONTAINER;
        let (machine, v2, v1) =
            Box::pin(async { tokio::join!(read(memory::MACHINE), read(v2), read(v1)) }).await;
        self.memory_bytes = memory::least(machine.as_deref(), v2.or(v1).as_deref());
        self
    }

    /// Returns the memory of the other container in bytes, if it was queried successfully.
    #[must_use]
    pub fn memory_bytes(&self) -> Option<u64> {
        self.memory_bytes
    }

    /// Returns the client.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Allows Pebble to stop the server when the pod ends. Until this call, the
    /// end of the pod waits for the charm, for a limited time.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the marker file cannot be removed.
    pub async fn let_pod_end(&self) -> Result<(), WorkloadError> {
        self.remove(&self.layout().pod_waits()).await
    }

    /// Returns whether Kubernetes has begun to end the pod. Juju's hook `stop` may come much later.
    #[must_use]
    pub fn is_ending(&self) -> bool {
        super::grace::is_ending(self.client.socket())
    }

    /// Waits up to `limit` until no other process prepares the end of the pod, and keeps others from doing so while
    /// the result exists. Returns `None` if that fails, or if the time is up.
    pub async fn lock_end(&self, limit: Duration) -> Option<std::fs::File> {
        let file = files::open_append(&self.layout().run().join("pod-end.lock")).ok()?;
        files::lock(file, limit).await.ok()
    }

    /// Returns the lines that the charm's own services have logged since the last call. They have no other way out of
    /// the pod.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if a file cannot be used.
    pub fn new_service_logs(&self) -> Result<Vec<LogEntry>, WorkloadError> {
        let mut said = Vec::new();
        for service in [Service::Watch, Service::Backup, Service::Gateway] {
            let text = logs::unread(&self.layout().log(service))?;
            said.extend(text.lines().filter_map(LogEntry::of_file));
        }
        Ok(said)
    }

    /// Returns the error for a service that does not run after its start.
    async fn start_error(
        &self,
        service: Service,
        launch: &Launch,
        reason: &str,
        since: Timestamp,
    ) -> WorkloadError {
        let program = launch.program.clone();
        if ["executable file not found", "no such file or directory"]
            .iter()
            .any(|words| reason.contains(words))
        {
            return WorkloadError::MissingBinary { program };
        }
        let Some(code) = exit_code(reason) else {
            return if ["permission denied", "exec format error"]
                .iter()
                .any(|words| reason.contains(words))
            {
                let source = io::Error::other(reason.to_owned());
                WorkloadError::NotExecutable { program, source }
            } else {
                let (what, reason) = ("start a service", reason.to_owned());
                PebbleError::Failed { what, reason }.into()
            };
        };
        let log = self.log(service, since, PEBBLE_LOG_LINES).await;
        // Pebble adds 128 to the number of a signal, as a shell does.
        let status = match code {
            129.. => ExitStatus::from_raw(code - 128),
            _ => ExitStatus::from_raw(code << 8),
        };
        ended_at_once(service, status, log)
    }

    /// Returns the last lines that a service has logged since then, on one line.
    pub(crate) async fn log(&self, service: Service, since: Timestamp, lines_max: u32) -> String {
        let lines = self.client.logs(service.name(), lines_max).await;
        let said: Vec<String> = lines
            .unwrap_or_default()
            .into_iter()
            .filter(|line| line.time >= since)
            .map(|line| line.message)
            .collect();
        logs::one_line(&said.join("\n"))
    }

    /// Waits until a service has stopped. Returns whether that happened within `limit`.
    async fn down(&self, service: Service, limit: Duration) -> Result<bool, WorkloadError> {
        let deadline = Instant::now() + limit;
        loop {
            if !self.status(service).await?.is_running() {
                return Ok(true);
            }
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(SERVICE_POLL).await;
        }
    }

    /// Runs the server in the other container to get its version.
    async fn ask_version(&self) -> Result<ServerBinary, WorkloadError> {
        let named = std::env::var(SERVER_VARIABLE).ok();
        let program = named
            .filter(|path| !path.is_empty())
            .unwrap_or_else(|| server::PROGRAM.to_owned());
        let mut exec = Exec::new([program.as_str(), "--version"], SERVER_VERSION_TIMEOUT);
        // The image's user may have no home directory, or no access to the one that Pebble assumes.
        exec.working_dir = Some("/".to_owned());
        let path = PathBuf::from(&program);
        match Box::pin(self.client.exec(&exec, b"")).await {
            Ok(output) => server::parse_version(&String::from_utf8_lossy(&output.stdout))
                .map(|version| ServerBinary {
                    path: path.clone(),
                    version,
                    // A new build comes with a new image, and then all services are restarted anyway.
                    build: None,
                })
                .ok_or_else(|| WorkloadError::Version {
                    program: path,
                    reason: "it printed something else; is it valkey-server?".to_owned(),
                }),
            Err(PebbleError::Refused { message, .. })
                if message.contains("cannot find executable") =>
            {
                Err(WorkloadError::MissingBinary { program: path })
            }
            Err(error) => Err(error.into()),
        }
    }
}

impl Backend for PebbleWorkload {
    fn layout(&self) -> &Layout {
        self.plain.layout()
    }

    async fn make_dirs(&self) -> Result<(), WorkloadError> {
        self.plain.make_dirs().await?;
        match self.owner {
            Some(owner) => owner::change_owner_of_dirs(self.plain.layout(), owner).await,
            None => Ok(()),
        }
    }

    async fn start(&self, service: Service, launch: &Launch) -> Result<Running, WorkloadError> {
        if service.is_charm() {
            return self.plain.start(service, launch).await;
        }
        if let ServiceStatus::Running(running) = self.status(service).await? {
            return Ok(running);
        }
        let mark = self.layout().pod_waits();
        if service == Service::Server {
            self.write(&mark, b"", 0o600).await?;
        }
        if launch.serves.is_some() {
            self.hold_readiness().await?;
        }
        let since = Timestamp::now();
        self.client
            .add_layer(LABEL, &layer(service, launch, &mark)?)
            .await?;
        let change = self
            .client
            .change_services(ServicesAction::Start, &[service.name()])
            .await?;
        // Pebble itself watches a new service for a second, longer than a hook has to wait.
        let mut ended = self.client.settled(&change, START_SETTLE).await?;
        let status = self.status(service).await?;
        if ended.is_none() && !status.is_running() {
            ended = self.client.settled(&change, PEBBLE_CALL_LIMIT).await?;
        }
        if let Some(reason) = ended.and_then(|change| change.err) {
            return Err(self.start_error(service, launch, &reason, since).await);
        }
        match status {
            ServiceStatus::Running(running) => {
                info!(%service, "Started");
                Ok(running)
            }
            ServiceStatus::Stopped => Err(WorkloadError::NotRunning { service }),
        }
    }

    async fn status(&self, service: Service) -> Result<ServiceStatus, WorkloadError> {
        if service.is_charm() {
            return self.plain.status(service).await;
        }
        let found = match self.client.services(&[service.name()]).await {
            // Without Pebble the container, and everything that ran in it, has ended.
            Err(error) if error.is_absent() => return Ok(ServiceStatus::Stopped),
            found => found?,
        };
        Ok(match found.into_iter().next() {
            Some(found) if matches!(found.current, Current::Active | Current::Unknown) => {
                ServiceStatus::Running(Running {
                    pid: None,
                    since: found.current_since.unwrap_or(Timestamp::UNIX_EPOCH),
                })
            }
            Some(_) | None => ServiceStatus::Stopped,
        })
    }

    async fn stop(&self, service: Service, how: Stop) -> Result<Stopped, WorkloadError> {
        if service.is_charm() {
            return self.plain.stop(service, how).await;
        }
        if service == Service::Server {
            // The charm stops the server itself, so the end of the pod has nothing to wait for.
            self.let_pod_end().await?;
        }
        // Not Pebble's own `stop`, which always ends with SIGKILL.
        match self.signal(service, how.signal).await {
            Err(WorkloadError::NotRunning { .. }) => return Ok(Stopped::Before),
            sent => sent?,
        }
        let still_running = |waited: Duration| WorkloadError::StillRunning {
            service,
            pid: None,
            waited,
        };
        let stopped = if self.down(service, how.grace).await? {
            Stopped::Ended
        } else if how.then_kill {
            warn!(%service, grace_s = how.grace.as_secs_f64(), "Killing a service that did not stop in time");
            match self.signal(service, Signal::Kill).await {
                Ok(()) | Err(WorkloadError::NotRunning { .. }) => {}
                Err(error) => return Err(error),
            }
            if !self.down(service, KILL_WAIT).await? {
                return Err(still_running(how.grace + KILL_WAIT));
            }
            Stopped::Killed
        } else {
            return Err(still_running(how.grace));
        };
        info!(%service, "Stopped");
        Ok(stopped)
    }

    async fn signal(&self, service: Service, signal: Signal) -> Result<(), WorkloadError> {
        if service.is_charm() {
            return self.plain.signal(service, signal).await;
        }
        let not_running = WorkloadError::NotRunning { service };
        match self
            .client
            .signal(signal_name(signal), &[service.name()])
            .await
        {
            Ok(()) => Ok(()),
            Err(error) if error.is_absent() => Err(not_running),
            // Pebble refuses a signal if the service does not run, but also for other reasons.
            Err(error @ PebbleError::Refused { .. }) => {
                if self.status(service).await?.is_running() {
                    Err(error.into())
                } else {
                    Err(not_running)
                }
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn exited(&self, service: Service) -> Result<(), WorkloadError> {
        if service.is_charm() {
            return self.plain.exited(service).await;
        }
        while self.status(service).await?.is_running() {
            sleep(PEBBLE_POLL).await;
        }
        Ok(())
    }

    async fn write(&self, path: &Path, bytes: &[u8], mode: u32) -> Result<(), WorkloadError> {
        match self.owner {
            Some(owner) if owner::is_in_service_dirs(self.plain.layout(), path) => {
                owner::write(path, bytes, mode, owner).await
            }
            _ => self.plain.write(path, bytes, mode).await,
        }
    }

    async fn server(&self) -> Result<ServerBinary, WorkloadError> {
        let cache = self.plain.layout().server_version();
        let socket = SocketFact::of(self.client.socket());
        let cached: Option<Cached> =
            files::read(&cache)?.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        if let (Some(cached), Some(socket)) = (cached, &socket)
            && cached.socket == *socket
        {
            return Ok(cached.binary);
        }
        let binary = self.ask_version().await?;
        if let Some(socket) = socket {
            let cached = Cached {
                binary: binary.clone(),
                socket,
            };
            server::write_cache(&cache, &cached);
        }
        Ok(binary)
    }

    async fn bound_logs(&self) -> Result<(), WorkloadError> {
        // The logs of server and Sentinel are managed by Pebble and Kubernetes. Only the watcher's is here.
        self.plain.bound_logs().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_and_paths_match_the_charms_metadata() {
        let read = |text| serde_yaml::from_str::<serde_yaml::Value>(text).unwrap();
        let metadata = read(include_str!("../../../../metadata.yaml"));
        let container = &read(include_str!("../../../../kubernetes.yaml"))["containers"][CONTAINER];
        for key in ["uid", "gid"] {
            assert_eq!(container[key].as_u64(), Some(IMAGE_USER.into()), "{key}");
        }
        let storage = &metadata["storage"]["data"]["location"];
        assert_eq!(
            &container["mounts"][0]["location"], storage,
            "the same path in both"
        );
        assert_eq!(container["mounts"][0]["storage"].as_str(), Some("data"));
    }
}
