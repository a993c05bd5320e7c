//! The backend that a unit uses.

use std::path::Path;

use serde::{Deserialize, Serialize};

#[cfg(feature = "simulation")]
use crate::simulation;
use crate::{
    Backend, Build, Launch, Layout, PebbleWorkload, ProcessWorkload, Running, ServerBinary,
    Service, ServiceStatus, Signal, Stop, Stopped, SystemdWorkload, WorkloadError, memory,
};

/// The ways in which processes are run.
#[derive(Debug, Clone)]
#[allow(
    clippy::large_enum_variant,
    reason = "a process has one or two of them, never a list"
)]
pub enum Workload {
    /// Plain processes with pid files.
    Process(ProcessWorkload),
    /// systemd services.
    Systemd(SystemdWorkload),
    /// Pebble services in another container of the same pod.
    Pebble(PebbleWorkload),
    /// The model of a machine.
    #[cfg(feature = "simulation")]
    Simulated(simulation::SimulatedWorkload),
}

/// The kind of a [`Workload`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Plain processes with pid files.
    #[default]
    Process,
    /// systemd services.
    Systemd,
    /// Pebble services in another container of the same pod.
    Pebble,
}

impl Kind {
    /// Returns whether the units are Kubernetes pods.
    #[must_use]
    pub const fn is_pod(self) -> bool {
        match self {
            Self::Process | Self::Systemd => false,
            Self::Pebble => true,
        }
    }
}

/// Forwards a call to the backend in use.
macro_rules! each {
    ($self:ident, $backend:ident => $call:expr) => {
        match $self {
            Workload::Process($backend) => $call,
            Workload::Systemd($backend) => $call,
            Workload::Pebble($backend) => $call,
            #[cfg(feature = "simulation")]
            Workload::Simulated($backend) => $call,
        }
    };
}

impl Backend for Workload {
    fn layout(&self) -> &Layout {
        each!(self, backend => backend.layout())
    }

    async fn make_dirs(&self) -> Result<(), WorkloadError> {
        each!(self, backend => backend.make_dirs().await)
    }

    async fn start(&self, service: Service, launch: &Launch) -> Result<Running, WorkloadError> {
        each!(self, backend => backend.start(service, launch).await)
    }

    async fn status(&self, service: Service) -> Result<ServiceStatus, WorkloadError> {
        each!(self, backend => backend.status(service).await)
    }

    async fn stop(&self, service: Service, how: Stop) -> Result<Stopped, WorkloadError> {
        each!(self, backend => backend.stop(service, how).await)
    }

    async fn signal(&self, service: Service, signal: Signal) -> Result<(), WorkloadError> {
        each!(self, backend => backend.signal(service, signal).await)
    }

    async fn exited(&self, service: Service) -> Result<(), WorkloadError> {
        each!(self, backend => backend.exited(service).await)
    }

    async fn write(&self, path: &Path, bytes: &[u8], mode: u32) -> Result<(), WorkloadError> {
        each!(self, backend => backend.write(path, bytes, mode).await)
    }

    async fn remove(&self, path: &Path) -> Result<(), WorkloadError> {
        each!(self, backend => backend.remove(path).await)
    }

    async fn server(&self) -> Result<ServerBinary, WorkloadError> {
        each!(self, backend => backend.server().await)
    }

    async fn fingerprint(
        &self,
        service: Service,
        build: &Build,
        launch: &Launch,
    ) -> Result<String, WorkloadError> {
        each!(self, backend => backend.fingerprint(service, build, launch).await)
    }

    async fn bound_logs(&self) -> Result<(), WorkloadError> {
        each!(self, backend => backend.bound_logs().await)
    }
}

impl Workload {
    /// Creates the workload of the Juju unit `unit`.
    #[must_use]
    pub fn new(kind: Kind, layout: Layout, unit: &str) -> Self {
        #[cfg(feature = "simulation")]
        if simulation::machine(|_| ()).is_some() {
            return Self::Simulated(simulation::SimulatedWorkload::new(layout));
        }
        match kind {
            Kind::Process => Self::Process(ProcessWorkload::new(layout)),
            Kind::Systemd => Self::Systemd(SystemdWorkload::new(layout, unit)),
            Kind::Pebble => Self::Pebble(PebbleWorkload::new(layout)),
        }
    }

    /// Returns the kind of this workload.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::Process(_) => Kind::Process,
            Self::Systemd(_) => Kind::Systemd,
            Self::Pebble(_) => Kind::Pebble,
            // The model stands for a machine with systemd.
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => Kind::Systemd,
        }
    }

    /// Returns the memory in bytes to which a percentage in the option `maxmemory` refers; `None` if it is unknown.
    ///
    /// This is the machine's memory, or the limit of the control group if that is smaller.
    #[must_use]
    pub fn memory_bytes(&self) -> Option<u64> {
        match self {
            Self::Process(_) | Self::Systemd(_) => memory::here(),
            Self::Pebble(pebble) => pebble.memory_bytes(),
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => None,
        }
    }

    /// Allows the server's pod to end without waiting for the charm any longer. Does nothing outside of a pod.
    ///
    /// # Errors
    ///
    /// [`WorkloadError::File`] if the marker file cannot be removed.
    pub async fn let_pod_end(&self) -> Result<(), WorkloadError> {
        match self {
            Self::Process(_) | Self::Systemd(_) => Ok(()),
            Self::Pebble(pebble) => pebble.let_pod_end().await,
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => Ok(()),
        }
    }

    /// Uses up a hook's permission to start the server. Returns whether there was a valid one, which only systemd needs.
    #[must_use]
    pub fn take_permit(&self) -> bool {
        match self {
            Self::Systemd(systemd) => systemd.take_permit(),
            Self::Process(_) | Self::Pebble(_) => false,
            #[cfg(feature = "simulation")]
            Self::Simulated(_) => {
                simulation::machine(|machine| machine.take_permit()).unwrap_or(false)
            }
        }
    }
}
